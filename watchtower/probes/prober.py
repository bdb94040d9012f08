"""Runs a probe of any kind against its deadline, and builds its result without secrets.

No behaviour of a target raises an exception; one that escapes is a bug, which the scheduler reports.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import re
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.formatting import clean
from watchtower.core.keys import InvalidValue
from watchtower.core.model import OF_THE_PROBE, Opinion, Result, ResultKind
from watchtower.core.probing import health
from watchtower.core.probing.excerpts import SECRET_MIN, mask_secrets
from watchtower.core.rules import reachability
from watchtower.core.settings import PEERS_MAX, SERVICES_MAX, Service
from watchtower.core.status import Clock
from watchtower.core.targets import Target
from watchtower.outbound.threads import NoThreadError, Threads
from watchtower.probes import kinds, redundancy
from watchtower.probes.evaluation import (
    LOGIN_FACT,
    failure_at_login,
    failure_of,
    success_at_login,
    with_cause,
)
from watchtower.probes.failures import FAILURES, failure
from watchtower.probes.kind import Probe
from watchtower.probes.kinds.packages import IMPORT_MAX_S, PackedTarget
from watchtower.probes.probe import (
    CURRENT,
    SLOW_LOOKUP_S,
    ConditionTimeoutError,
    Failure,
    Observation,
    ProbeRun,
    Resources,
)
from watchtower.probes.reachability import with_reachability
from watchtower.probes.tools import Tools

if TYPE_CHECKING:
    from watchtower.probes.package_probes import PackageProbes

_BETWEEN: Final = re.compile(r"[\s=;,&\"']+")
_NO_ADDRESS: Final = (
    ResultKind.DNS,
    ResultKind.REFUSED,
    ResultKind.UNREACHABLE,
    ResultKind.INCONCLUSIVE,
)
"""How a probe ends if its lookup got no answer. A `dns:` probe reports the errors of the nameserver."""

FIND_S: Final = 1.0


class Prober:
    """Probes services from the peer `me`. It must be used and closed in one event loop."""

    def __init__(self, clock: Clock, me: str, link_up: Callable[[str], bool], storage_path: str = "") -> None:
        self._clock = clock
        self._new_tools = partial(Tools, clock, me, link_up, storage_path)
        self._tools = self._new_tools()
        self._packages: dict[str, Future[PackageProbes]] = {}
        self._probes: dict[type[Target], Probe] = {}

    def prepare(self, services: Iterable[Service]) -> None:
        """Import the kinds of `services` in advance, because that can block the loop for seconds."""
        for service in {type(one.target): one for one in services}.values():
            if kinds.is_built_in(service.kind):
                self._preload(service)

    async def probe(self, service: Service, deadline_boot: float) -> Result:
        """Probe once, and return by `deadline_boot`."""
        target_type = type(service.target)
        if target_type not in self._probes:
            if not kinds.is_built_in(service.kind):
                return await self._probe_by_package(service, deadline_boot)
            deadline_boot += self._preload(service)
        # A second attempt to import is part of the probe, so that its error becomes the result.
        probe = self._probes.get(target_type) or (
            lambda target, _, run: self._load(service)(target, self._tools, run)
        )
        return await run_probe(probe, service, self._tools, deadline_boot)

    @property
    def resources(self) -> Resources:
        """The local shortages that probes have run into."""
        return self._tools.resources

    def report_programs(self, on_change: Callable[[tuple[int, ...]], None]) -> None:
        """Call `on_change` with the running process groups whenever a program starts or exits."""
        self._tools.children.on_change = on_change

    async def find(self, host: str, port: int) -> str:
        """The first address of `host`, or "" if it does not resolve within FIND_S."""
        try:
            async with asyncio.timeout(FIND_S):
                observed = await self._tools.resolver.lookup(host, port)
        except (OSError, UnicodeError):
            return ""
        return str(observed[0][4][0]) if observed else ""

    async def close(self) -> None:
        """Close connections and stop resolving."""
        for loading in self._packages.values():
            if loading.done() and loading.exception() is None:
                await loading.result().close()
        await self._tools.close()

    async def _probe_by_package(self, service: Service, deadline_boot: float) -> Result:
        """Probe a kind from another package. The time for its import is added to the deadline."""
        began, target = self._clock.now(), service.target
        name = target.name if isinstance(target, PackedTarget) else service.kind
        try:
            async with asyncio.timeout(IMPORT_MAX_S):
                probes = await asyncio.wrap_future(self._package(name))
            if isinstance(target, PackedTarget):
                service = replace(service, target=target.unpacked())
        except InvalidValue as error:
            why = f"{error.what} ({error.fix})"
        except (TimeoutError, NoThreadError):
            why = f"the kind `{name}` is not imported yet"
        else:
            deadline_boot += self._clock.now().boot - began.boot
            return await run_probe(probes.probe, service, self._tools, deadline_boot, keeps_deadline=True)
        return Result(
            service=service.name,
            opinion=Opinion.UNKNOWN,
            kind=ResultKind.INCONCLUSIVE,
            text=clean(why),
            at_wall=began.wall,
            duration_ms=0.0,
        )

    def _package(self, name: str) -> Future[PackageProbes]:
        """Import a kind in a thread. After a failure it is tried again: it may have been installed since."""
        from watchtower.probes.package_probes import PackageProbes  # noqa: PLC0415 - few files need it

        loading = self._packages.get(name)
        if loading is None or (loading.done() and loading.exception()):
            loading = Threads("import").submit(partial(PackageProbes, name, self._new_tools))
            self._packages[name] = loading
        return loading

    def _preload(self, service: Service) -> float:
        """Import the kind before the probe is timed. Returns how long that took."""
        began_boot = self._clock.now().boot
        with contextlib.suppress(Exception):  # the probe tries again, and then fails with that reason
            self._load(service)
        return self._clock.now().boot - began_boot

    def _load(self, service: Service) -> Probe:
        declared = kinds.get(service.kind).probe
        if declared is None:
            raise ValueError(f"{service.name} is a {service.kind}: it sends pings and is not probed")
        probe: Probe = importlib.import_module(declared).probe if isinstance(declared, str) else declared
        self._probes[type(service.target)] = probe
        return probe


async def run_probe(
    probe: Probe, service: Service, tools: Tools, deadline_boot: float, *, keeps_deadline: bool = False
) -> Result:
    """Run `probe` on the target of `service`, and return by `deadline_boot`, which it may keep itself.

    Invariant: whatever the target does, there is one result, and no secret of the target is in it.
    """
    run = ProbeRun(tools.clock, deadline_boot, service.expect, service.warn)
    run.service = service
    run.secrets = secrets_of(service.target)
    observed = await _observe(probe, service, tools, run, None if keeps_deadline else run.budget_s)
    run.enter("")
    if run.local_error and run.is_shortage_shared:
        tools.resources.note_shortage(run.local_error, tools.clock.now().boot)
    if run.conditions and reachability.is_tested(service):
        observed = with_reachability(service, observed, run)
    result = _result(service, observed, run)
    tools.certificates.note(result, run)
    if result.opinion is not Opinion.UP and (run.is_lookup_unanswered or run.lookup_s >= SLOW_LOOKUP_S):
        return _with_lookup_discounted(service, observed, run, result)
    return result


async def _observe(
    probe: Probe, service: Service, tools: Tools, run: ProbeRun, limit_s: float | None
) -> Observation:
    """What the probe sees within its deadline. An error or a timeout is an observation too."""
    token = CURRENT.set(run)
    try:
        async with asyncio.timeout(limit_s):
            await tools.check_files(service.target, run)
            return await probe(service.target, tools, run)
    except FAILURES as error:
        return _failed(service, failure(error, run), run)
    except ConditionTimeoutError as error:
        return _failed(service, _timed_out(error), run)
    finally:
        CURRENT.reset(token)


def _with_lookup_discounted(service: Service, observed: Observation, run: ProbeRun, result: Result) -> Result:
    """`result` with its `without_lookup`, which counts instead if this peer's resolver proves faulty."""
    discounted = _without_lookup(service, observed, run, result)
    if run.local_error and discounted and discounted.opinion is Opinion.UNKNOWN:  # the lookup got no thread
        result = discounted = replace(discounted, text=clean(run.local_error))
    return replace(result, without_lookup=discounted)


def _without_lookup(service: Service, observed: Observation, run: ProbeRun, result: Result) -> Result | None:
    """The result without the effect of a slow or unanswered lookup; None if it would be the same."""
    has_no_address = run.is_lookup_unanswered and result.kind in _NO_ADDRESS
    if has_no_address or result.kind is ResultKind.TIMEOUT:
        return replace(result, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE)
    if result.kind is not ResultKind.CONDITION:
        return None
    times = {
        field: max(0.0, observed.facts[field] - run.lookup_s)
        for field in ("time", "time.dns")
        if field in observed.facts
    }
    faster = _result(service, replace(observed, facts={**observed.facts, **times}), run)
    return None if faster.opinion is result.opinion else faster


def _result(service: Service, observed: Observation, run: ProbeRun) -> Result:
    """Check an observation against the conditions, choose the facts to keep, and mask the secrets."""
    secrets = run.secrets
    kept = observed.kept
    is_login_unknown = run.login_host and getattr(service.target, "login_page", "") == "unknown"
    reason: Failure | None
    try:
        if "replicas" in observed.facts or "failover" in observed.facts or "lag" in observed.facts:
            kept = redundancy.merged(redundancy.kept_facts(run.conditions, observed.facts), kept)
        if is_login_unknown:
            reason = failure_at_login(service, run.login_host, observed, run.begun.wall, secrets)
        else:
            reason = failure_of(service, observed, run.begun.wall, secrets)
    except ConditionTimeoutError as error:
        reason = _timed_out(error)
    if run.login_host and (reason is None or (is_login_unknown and reason.opinion is Opinion.UNKNOWN)):
        kept = {**kept, LOGIN_FACT: clean(run.login_host)}
        reason = reason or success_at_login(observed, run.login_host)
    if reason is None:
        reason = Failure(Opinion.UP, ResultKind.OK, observed.text)
    if observed.cause is not None and reason.opinion in (Opinion.DOWN, Opinion.DEGRADED):
        reason = with_cause(reason, observed.cause)
        kept = {**kept, "finding": health.finding(observed.cause.text)}
    if reason.kind is ResultKind.CONDITION and not reason.text.startswith(observed.source):
        reason = replace(reason, text=f"{observed.source}: {reason.text}")
    if reason.unmet:
        kept = {**kept, "unmet": reason.unmet}
    return Result(
        service=service.name,
        opinion=reason.opinion,
        kind=observed.unmet_kind if reason.kind is ResultKind.CONDITION else reason.kind,
        # Cleaning can cut a secret in two, and can join the parts of one.
        text=mask_secrets(clean(mask_secrets(reason.text, secrets)), secrets),
        at_wall=run.begun.wall,
        duration_ms=round(run.elapsed_s() * 1e6) / 1000,
        phases_ms=run.phases_ms(),
        facts=_masked(kept, secrets) if secrets else dict(kept),
        basis=reason.basis,
        conditions=reason.conditions or ((OF_THE_PROBE,) if reason.opinion is Opinion.DEGRADED else ()),
        certificates=run.certificates,
        is_verified=run.is_verified,
        has_failed_back=observed.has_failed_back or UNSET,
    )


def _masked(facts: Mapping[str, float | str], secrets: tuple[str, ...]) -> dict[str, float | str]:
    return {
        name: mask_secrets(fact, secrets) if isinstance(fact, str) else fact for name, fact in facts.items()
    }


def _failed(service: Service, reason: Failure, run: ProbeRun) -> Observation:
    prefix = service.target.failure_prefix if reason.opinion is Opinion.DOWN else ""
    text = clean(prefix + reason.text) if prefix else reason.text
    kept: dict[str, float | str] = {"ip": run.ip} if run.ip else {}
    return Observation(text=text, kept=kept, failure=replace(reason, text=text))


def _timed_out(error: ConditionTimeoutError) -> Failure:
    return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"its condition {error}")


@lru_cache(maxsize=SERVICES_MAX + PEERS_MAX)
def secrets_of(target: Target) -> tuple[str, ...]:
    """The strings to mask in the results of `target`, longest first: services echo what they are sent."""
    parts = {part for value in target.secrets() for part in _BETWEEN.split(value)}
    return tuple(sorted((part for part in parts if len(part) >= SECRET_MIN), key=len, reverse=True))
