"""The failover probe: queries every nameserver for the name, then probes every address of every side.

DNS comes first, so that a side which fails in between is not taken for a failover without a cause.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean, listed
from watchtower.core.model import Layout, Opinion, Result, ResultKind, Side
from watchtower.core.probing import route53
from watchtower.core.probing.conditions import Condition
from watchtower.core.probing.route53 import (
    PRIMARY,
    SECONDARY,
    FailoverJudgement,
    Finding,
    Memory,
    Seen,
    SideResult,
)
from watchtower.probes.failures import LocalError
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.kinds.route53.sides import probe_address
from watchtower.probes.kinds.tcp import TcpTarget, parse_tcp_target
from watchtower.probes.net import authoritative
from watchtower.probes.net.authoritative import Nameserver
from watchtower.probes.net.dns import question
from watchtower.probes.net.nameservers import UnresolvableError
from watchtower.probes.probe import Failure, Observation, ProbeRun, auxiliary_run
from watchtower.probes.tools import Tools

WITHIN_S: Final = 150.0
"""The duration of a failover with Route 53's defaults: three checks 30 s apart, and a TTL of 60 s."""
ADDRESSES_MAX: Final = 8
"""The most addresses probed for one host name, and for answers of no side. Route 53 never returns more."""
ROTATION_S: Final = 600.0
"""Load balancers change addresses, so an address belongs to its side for this long after it was last seen."""
_STEP_SHARE: Final = 0.25
"""The share of the remaining time that each DNS step may use."""
_WORST_FIRST: Final = (Opinion.DOWN, Opinion.UNKNOWN, Opinion.DEGRADED, Opinion.UP)
_HEALTH: Final = {None: "", True: "; healthy for Route 53", False: "; unhealthy for Route 53"}


class _ProbeHistory(Struct):
    """The state kept between probes. `owners` maps each address to its side and when it was last seen."""

    memory: Memory | None = None
    owners: dict[str, tuple[str, float]] = {}
    has_worked: bool = False
    was_answered: bool = False


class _Answers(Struct, frozen=True):
    """The addresses or CNAME targets from `servers`. If DNS could not be queried, `note` says why."""

    values: tuple[str, ...] = ()
    servers: tuple[Nameserver, ...] = ()
    note: str = ""


async def probe(target: Route53Target, tools: Tools, run: ProbeRun) -> Observation:
    """Probe the name and all its sides. The service's conditions apply to each side."""
    layout = target.layout
    if target.primary:
        sides = (Side(name=PRIMARY, values=target.primary), Side(name=SECONDARY, values=target.secondary))
        layout = Layout(sides=sides, is_pair=True, type="AAAA" if ":" in target.primary[0] else "A")
    if layout is None:
        raise LocalError("its sides have not been read from AWS yet")
    return await _Probe(target, layout, tools, run).observe()


class _Probe:
    """One probe of one name."""

    def __init__(self, target: Route53Target, layout: Layout, tools: Tools, run: ProbeRun) -> None:
        self._target, self._layout, self._tools, self._run = target, layout, tools, run
        self._type = target.type or ("AAAA" if layout.type == "AAAA" else "A")
        self._finder = tools.finder(target.dns)
        # Services that differ only in their conditions see different sides fail.
        pasts = tools.memory(replace(target, layout=None), dict[tuple[Condition, ...], _ProbeHistory])
        self._past = pasts.setdefault(run.conditions, _ProbeHistory())
        self._answers = _Answers()

    async def observe(self) -> Observation:
        """Query DNS, probe the sides, and evaluate the results."""
        self._run.enter("resolve")
        answers = await self._ask()
        if isinstance(answers, Failure):
            return self._observation(FailoverJudgement(answers.opinion, Finding.NO_ANSWER, answers.text), ())
        self._answers, sides = answers, self._layout.sides
        values = list(dict.fromkeys(value for side in sides for value in side.values))
        values += [value for value in answers.values if value not in values][:ADDRESSES_MAX]
        resolved = dict(zip(values, await asyncio.gather(*map(self._resolve, values)), strict=True))
        self._run.enter("")
        served, foreign = self._attribute(resolved)
        if foreign:
            sides = (*sides, Side(name="other", values=foreign))
        results = await asyncio.gather(*(self._side(side, resolved, served) for side in sides))
        if not self._layout.sides:
            return self._observation(self._without_sides(results), results)
        known = tuple(results[: len(self._layout.sides)])
        return self._observation(self._evaluate(known, results[-1] if foreign else None), results)

    # ---- Which side DNS returns

    def _step_s(self) -> float:
        return self._run.left_s() * _STEP_SHARE

    async def _ask(self) -> _Answers | Failure:
        target = self._target
        if target.servers:
            servers = await self._finder.named(target.servers, self._step_s())
        elif self._layout.is_private and not target.dns.roots:
            return await self._ask_resolver("the zone is private")
        else:
            try:
                servers = (await self._finder.find(target.name, self._step_s())).servers
            except LocalError as error:
                return await self._ask_resolver(str(error))
        return await self._ask_servers(servers)

    async def _ask_servers(self, servers: Sequence[Nameserver]) -> _Answers | Failure:
        target = self._target
        kind = "CNAME" if self._layout.type == "CNAME" else self._type
        replies = await authoritative.ask_all(servers, target.name, kind, self._step_s())
        if not any(reply.answer for reply in replies):  # they may only be slow, so allow the remaining time
            replies = await authoritative.ask_all(servers, target.name, kind, self._run.left_s() * 0.9)
        if failure := authoritative.outage(replies):
            if self._layout.is_private and failure.kind is ResultKind.DNS:
                return await self._unless_private(failure)
            return failure if failure.opinion is Opinion.DOWN else _Answers(note=failure.text)
        answers = [reply.answer for reply in replies if reply.answer]
        values = {value.lower() for answer in answers for value in answer.records or (answer.alias,) if value}
        if not values:
            if not self._layout.sides and not target.type and answers[0].rcode != "NXDOMAIN":
                if kind == "A":  # a guess, because AWS was never read
                    self._type = "AAAA"
                    return await self._ask_servers(servers)
                kind = "A or AAAA"
            what = "does not exist (NXDOMAIN)" if answers[0].rcode == "NXDOMAIN" else f"has no {kind} record"
            return await self._unless_private(Failure(Opinion.DOWN, ResultKind.DNS, f"{target.name} {what}"))
        self._past.was_answered = True
        answering = tuple(reply.server for reply in replies if reply.answer)
        return _Answers(tuple(sorted(values)), answering, authoritative.failing_servers_text(replies))

    async def _unless_private(self, failure: Failure) -> _Answers | Failure:
        """Return `failure`, unless the name is in a private zone that these nameservers have never served."""
        if self._past.was_answered:
            return failure
        if self._layout.is_private:
            return await self._ask_resolver("the zone is private")
        is_public = bool(self._layout.sides) and not self._target.primary
        if is_public or self._target.servers:
            return failure
        answers = await self._ask_resolver("the name is not in public DNS")
        return answers if answers.values else failure

    async def _ask_resolver(self, why: str) -> _Answers:
        """Query the system's resolver. It may be outside the name's network, so a miss proves nothing."""
        found = () if self._target.dns.roots else await self._resolve(self._target.name)
        if isinstance(found, Failure) or not found:
            hint = (
                "only its VPCs resolve it" if self._layout.is_private else "name the nameservers in `servers`"
            )
            return _Answers(note=f"{why.partition('; ')[0]}; {hint}")
        return _Answers(found, note=f"used the system's resolver: {why}")

    async def _resolve(self, host: str) -> tuple[str, ...] | Failure:
        if is_address(host):
            return (host,)
        try:
            found, problem = await self._look_up(host), "its name has no address"
        except UnresolvableError as error:
            found, problem = (), str(error)
        except (OSError, UnicodeError, LocalError):
            found, problem = (), ""
        if found:
            return found[:ADDRESSES_MAX]
        if problem and self._answers.values:
            return Failure(Opinion.DOWN, ResultKind.DNS, problem)
        return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"this peer cannot resolve {host}")

    async def _look_up(self, host: str) -> tuple[str, ...]:
        try:
            with auxiliary_run(self._tools.clock, self._step_s()) as run:
                async with asyncio.timeout(run.budget_s):
                    return await self._addresses(host, run)
        except OSError:
            # A resolver fails in the same way for a dead zone and for its own problems. This query raises
            # UnresolvableError only for a dead zone.
            if self._answers.servers and not self._layout.is_private:
                await self._finder.resolve(host, self._type, self._step_s())
            raise

    async def _addresses(self, host: str, run: ProbeRun) -> tuple[str, ...]:
        """Resolve `host`, first at the configured nameservers: in a closed network only they may know it."""
        if self._target.servers and self._answers.servers:
            query = question(host, self._type, mode="direct")
            answer = (
                await authoritative.ask_first(self._answers.servers[:1], query, run.left_s() / 2)
            ).answer
            if answer and answer.records:
                return answer.records
        if self._target.dns.roots:
            return (await self._finder.resolve(host, self._type, run.left_s())).records
        family = socket.AF_INET6 if self._type == "AAAA" else socket.AF_INET
        try:
            return tuple(str(info[4][0]) for info in await self._tools.resolver.lookup(host, 0, family))
        except socket.gaierror as error:
            if error.errno != socket.EAI_NONAME:
                raise
            return ()

    def _attribute(self, resolved: dict[str, tuple[str, ...] | Failure]) -> tuple[set[str], tuple[str, ...]]:
        """The sides that are served, and the answers that belong to none."""
        sides, now_boot = self._layout.sides, self._run.begun.boot
        if not self._answers.values and self._layout.is_pair and sides[0].is_healthy is not None:
            # Without a DNS answer, apply Route 53's failover rule to the state of its health checks.
            return {PRIMARY if sides[0].is_healthy or sides[1].is_healthy is False else SECONDARY}, ()
        aliases = {
            value: (value,) if isinstance(found, Failure) else (value, *found)
            for value, found in resolved.items()
        }
        owners = {one: seen for one, seen in self._past.owners.items() if now_boot - seen[1] < ROTATION_S}
        for side in reversed(sides):
            owners |= {one: (side.name, now_boot) for value in side.values for one in aliases[value]}
        self._past.owners = owners
        served = {
            value: next((owners[one][0] for one in aliases[value] if one in owners), "")
            for value in self._answers.values
            if value in aliases
        }
        return set(served.values()), tuple(value for value, name in served.items() if not name)

    # ---- Whether the sides work

    async def _side(
        self, side: Side, resolved: dict[str, tuple[str, ...] | Failure], served: set[str]
    ) -> SideResult:
        """Probe a side. It is down if all its addresses are down, and degraded if some are."""
        found = [resolved[value] for value in side.values]
        addresses = [address for some in found if not isinstance(some, Failure) for address in some]
        results: list[Result | Failure] = [one for one in found if isinstance(one, Failure)]
        results += await asyncio.gather(*(self._address(side, address) for address in addresses))
        worst = min(results, key=lambda one: _WORST_FIRST.index(one.opinion))
        opinion, text = worst.opinion, worst.text
        down = sum(one.opinion is Opinion.DOWN for one in results)
        if 0 < down < len(results):
            where = f"{worst.service}: " if isinstance(worst, Result) else ""
            opinion, text = Opinion.DEGRADED, f"{down} of {len(results)} addresses down, {where}{text}"
        return SideResult(
            name=side.name,
            address=clean(listed(side.values, 1), 50),
            opinion=opinion,
            kind=worst.kind,
            text=text,
            is_served=side.name in served,
            is_healthy=side.is_healthy,
            fallbacks=side.fallbacks,
        )

    async def _address(self, side: Side, address: str) -> Result:
        """Probe one address of a side.

        Without `check`, this requests the health check's path and also `/`, which that check may not cover.
        """
        if self._target.check:
            return await self._request(self._target.check, address)
        like = next((one for one in (side, *self._layout.sides) if one.scheme), None)
        origin = (
            f"{like.scheme}://{self._target.name}:{like.port}" if like else f"https://{self._target.name}"
        )
        if like and like.scheme == "tcp":
            return await self._request(origin, address)
        if not like or not like.path or like.path == "/":
            is_guess = not (like and like.path)
            return await self._request(f"{origin}/", address, is_guess=is_guess)
        checked, root = await asyncio.gather(
            self._request(origin + like.path, address),
            self._request(f"{origin}/", address, is_guess=True, has_conditions=False),
        )
        if root.opinion is Opinion.DOWN and checked.opinion is not Opinion.DOWN:
            return replace(root, text=f"{root.text} on /")
        return checked

    async def _request(
        self, url: str, address: str, *, is_guess: bool = False, has_conditions: bool = True
    ) -> Result:
        run = self._run
        expect, warn = (run.expect, run.warn) if has_conditions else ((), ())
        within_s = run.left_s() * 0.85
        result = await probe_address(
            self._request_of(url), address, self._tools, within_s, expect=expect, warn=warn
        )
        if result.kind is ResultKind.TIMEOUT and within_s < run.budget_s * _STEP_SHARE:
            return replace(result, opinion=Opinion.UNKNOWN, text="DNS took most of the timeout")
        # An API that works may well answer 401 or 404 for a path that we have guessed.
        if is_guess and result.kind is ResultKind.STATUS and float(result.facts.get("status", 500)) < 500:
            return replace(result, opinion=Opinion.UP, kind=ResultKind.OK)
        return result

    def _request_of(self, url: str) -> HttpTarget | TcpTarget:
        if url.startswith("tcp:"):
            return parse_tcp_target(url)
        own = self._target
        return HttpTarget(
            url=url, headers=own.headers, verify=own.verify, ca=own.ca, cert=own.cert, key=own.key,
            legacy_tls=own.legacy_tls,
        )  # fmt: skip

    # ---- The result

    def _evaluate(self, sides: tuple[SideResult, ...], other: SideResult | None) -> FailoverJudgement:
        layout, has_dns = self._layout, bool(self._answers.values)
        has_hosts = any(not is_address(value) for side in layout.sides for value in side.values)
        if other and not other.is_down and has_hosts:
            other = None  # a CDN returns different addresses for each query
        within_s = self._target.failover_within_s or layout.within_s or WITHIN_S
        seen = Seen(
            sides=sides,
            other=other,
            is_pair=layout.is_pair,
            provider="DNS" if self._target.primary else "Route 53",
            within_s=within_s if has_dns else within_s + route53.METRICS_LAG_S,
            now_boot=self._run.begun.boot,
        )
        found, self._past.memory = route53.judge(seen, self._past.memory)
        is_known = any(side.is_served for side in sides)
        if found.opinion is Opinion.UP and layout.is_pair and not is_known:
            found = replace(found, text="both sides work; cannot tell which one DNS answers with")
            if not has_dns:
                return FailoverJudgement(
                    Opinion.UNKNOWN, Finding.UNKNOWN, f"{found.text}: {self._answers.note}"
                )
        return found if has_dns else replace(found, text=f"{found.text}; DNS could not be queried")

    def _without_sides(self, results: Sequence[SideResult]) -> FailoverJudgement:
        """Evaluate the addresses that DNS returns, when the sides have never been read from AWS.

        A failure may be inconclusive, because a guessed port may be closed on purpose.
        """
        if not results:
            return FailoverJudgement(Opinion.UNKNOWN, Finding.UNKNOWN, self._answers.note)
        (one,) = results
        text = f"DNS answers with {one.address}: {one.text}"
        self._past.has_worked |= one.opinion is Opinion.UP
        is_certain = self._target.check or self._past.has_worked or one.kind is ResultKind.STATUS
        opinion = one.opinion if is_certain else Opinion.UNKNOWN
        findings = {Opinion.DOWN: Finding.ANSWER_DOWN, Opinion.DEGRADED: Finding.SIDE_DEGRADED}
        return FailoverJudgement(opinion, findings.get(opinion, Finding.UNKNOWN), text)

    def _observation(self, found: FailoverJudgement, sides: Sequence[SideResult]) -> Observation:
        kept: dict[str, float | str] = {
            "finding": str(found.finding),
            "advice": route53.advice(found.finding),
            "serving": ", ".join(side.name for side in sides if side.is_served),
            "dns.answers": clean(", ".join(self._answers.values)),
            "dns.note": clean(self._answers.note, 300),
        }
        for side in sides:
            kept[f"side.{side.name}"] = (
                f"{side.opinion}: {side.address}, {side.text}{_HEALTH[side.is_healthy]}"
            )
        kind = next((side.kind for side in sides if side.opinion is not Opinion.UP), ResultKind.DNS)
        kind = {Opinion.UP: ResultKind.OK, Opinion.UNKNOWN: ResultKind.INCONCLUSIVE}.get(found.opinion, kind)
        # Even a success is passed as final, because the conditions were evaluated for each side.
        return Observation(text=found.text, kept=kept, failure=Failure(found.opinion, kind, found.text))
