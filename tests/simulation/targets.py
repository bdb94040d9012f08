"""The monitored services: their actual condition, and how each peer sees them.

A service has one true condition; an unhealthy vantage point sees something else. `look` is the probe function
of one peer's scheduler: it takes its time on that peer's loop and answers by the condition at its end.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable
from random import Random
from typing import Final

from msgspec.structs import replace
from simulation.clocks import TrueTime

from watchtower.core.model import Basis, Opinion, Result, ResultKind
from watchtower.core.records.certificates import Validity
from watchtower.core.rules.reachability import may_be_unreachable
from watchtower.core.settings import Service
from watchtower.core.status import Clock
from watchtower.core.targets import PeerTarget
from watchtower.probes.evaluation import LOGIN_FACT

POLL_S: Final = 0.02
NAMED: Final = ("web", "cache")
"""Probes of these, and of the peers, begin with a lookup. The other services are given by address."""
TIME_LIMIT_S: Final = 0.5
"""The named services have a condition on time, which a slower lookup fails."""

CONDITIONS: Final = {
    "well": (Opinion.UP, ResultKind.OK, "answers"),
    "refuses": (Opinion.DOWN, ResultKind.REFUSED, "connection refused"),
    "hangs": (Opinion.DOWN, ResultKind.TIMEOUT, "no answer in time"),
    "slow": (Opinion.DEGRADED, ResultKind.CONDITION, "answers slowly"),
    "expires": (Opinion.DEGRADED, ResultKind.CONDITION, "the certificate expires in 12 days"),
    "errs": (Opinion.DOWN, ResultKind.STATUS, "HTTP 503"),
    "unlinked": (Opinion.DEGRADED, ResultKind.UNREACHABLE, "the cluster link is down"),
    "login": (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "redirects to sso.example, probably a login"),
}
FACTS: Final = {"unready": {"status": 503.0}, "login": {LOGIN_FACT: "sso.example"}}
OUTAGES: Final = ("hangs", "refuses", "errs")
WARNINGS: Final = ("slow", "expires")
PARTLY: Final = {"alternates": 0.5, "half": 0.5, "every-third": 1 / 3, "third": 1 / 3, "twentieth": 0.05}
"""The conditions in which this share of the requests fails.

They fail in turn with `alternates`, in turn for each peer with `every-third`, and otherwise at random.
"""
TROUBLES: Final = (*OUTAGES, *PARTLY, *WARNINGS)
"""The conditions that a service can have at the same time, the worst first."""

LookAtPeer = Callable[[str, str], str]
"""(who probes, whom) -> a condition, or `unready`."""


class Targets:
    """Every watched service. `history` holds each true change, as (when, service, condition)."""

    def __init__(self, time: TrueTime, services: tuple[str, ...], probe_peer: LookAtPeer) -> None:
        self._time = time
        self._probe_peer = probe_peer
        self._true = dict.fromkeys(services, "well")
        self._seen: dict[tuple[str, str], str] = {}
        self.history: list[tuple[float, str, str]] = [(0.0, name, "well") for name in services]
        self._misled: dict[tuple[str, str], float] = {}
        self.lookup_s: dict[str, float] = {}
        """By peer: how long each of its lookups takes."""
        self.offline: set[str] = set()
        """The peers that reach neither the services nor the reference."""
        self.misled: list[tuple[str, str, float, float]] = []
        self._troubles = defaultdict[str, Counter[str]](Counter)
        self._requests = Counter[str]()
        self.certificates: dict[str, Validity] = {}
        """What each service shows to a probe that gets an answer."""

    def become(self, service: str, condition: str) -> None:
        """The service itself changes."""
        if self._true[service] != condition:
            self._true[service] = condition
            self.history.append((self._time.now, service, condition))

    def add(self, service: str, condition: str, count: int) -> None:
        """One more trouble begins, or with -1 ends. The service has the worst of those that remain."""
        self._troubles[service][condition] += count
        self.become(service, self._worst(service, (*TROUBLES, "login")))

    def _worst(self, service: str, conditions: tuple[str, ...]) -> str:
        return next((condition for condition in conditions if self._troubles[service][condition]), "well")

    def mislead(self, peer: str, service: str, condition: str) -> None:
        """Set what only `peer` sees of the service. An empty string ends that."""
        if condition:
            self._seen[peer, service] = condition
            self._misled.setdefault((peer, service), self._time.now)
        elif self._seen.pop((peer, service), None):
            self.misled.append((peer, service, self._misled.pop((peer, service)), self._time.now))

    def true(self, service: str) -> str:
        """The true condition now."""
        return self._true[service]

    def is_down(self, service: str) -> bool:
        """Whether every probe of it fails now. Heartbeats are not probed, so they do not count."""
        return service != "nightly" and self._true[service] in OUTAGES

    @property
    def doubted(self) -> set[str]:
        """The services that some peer sees wrongly now."""
        return {service for _, service in self._seen}

    @property
    def names(self) -> tuple[str, ...]:
        """All services."""
        return tuple(self._true)

    async def look_up(self, me: str, _name: str) -> bool:
        """One lookup of `me`."""
        await asyncio.sleep(self.lookup_s.get(me, 0.0))  # noqa: TID251 - a lookup takes its time
        return True

    async def look(self, me: str, clock: Clock, service: Service, deadline_boot: float) -> Result:
        """One probe of `me`."""
        is_peer = isinstance(service.target, PeerTarget)
        lookup_s = self.lookup_s.get(me, 0.0) if is_peer or service.name in NAMED else 0.0
        if not lookup_s:
            return await self._ask(me, clock, service, deadline_boot)
        began = clock.now()
        await asyncio.sleep(min(lookup_s, deadline_boot - began.boot))  # noqa: TID251 - a lookup takes its time
        found = await self._ask(me, clock, service, deadline_boot)
        found = replace(found, at_wall=began.wall, duration_ms=(clock.now().boot - began.boot) * 1000)
        if began.boot + lookup_s >= deadline_boot or found.kind is ResultKind.TIMEOUT:
            unknown = replace(found, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, facts={})
            return replace(unknown, opinion=Opinion.DOWN, kind=ResultKind.TIMEOUT, without_lookup=unknown)
        if is_peer or found.opinion is Opinion.DOWN or lookup_s < TIME_LIMIT_S:
            return found
        slow = replace(found, opinion=Opinion.DOWN, kind=ResultKind.CONDITION, basis=Basis.TRANSPORT)
        return replace(slow, without_lookup=found)

    async def _ask(self, me: str, clock: Clock, service: Service, deadline_boot: float) -> Result:
        began = clock.now()
        await asyncio.sleep(POLL_S)  # noqa: TID251 - a probe takes its time
        condition = self._condition(me, service)
        if condition == "hangs":
            await asyncio.sleep(max(0.0, deadline_boot - clock.now().boot))  # noqa: TID251 - as above
        opinion, kind, text = CONDITIONS.get(
            condition, (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "not ready")
        )
        basis = Basis.CONTENT
        if may_be_unreachable(service) and (condition == "well" or me in self.offline):
            opinion, kind, text, basis = Opinion.UP, ResultKind.OK, "not reachable", Basis.ABSENCE
        shown = self.certificates.get(service.name) if condition not in ("hangs", "refuses") else None
        return Result(
            certificates={"": (shown,)} if shown else {},
            is_verified=bool(shown),
            basis=basis,
            service=service.name,
            opinion=opinion,
            kind=kind,
            text=text,
            at_wall=began.wall,
            duration_ms=20.0,
            facts=FACTS.get(condition, {}),
            conditions=self._failing_conditions(service.name, condition)
            if opinion is Opinion.DEGRADED
            else (),
        )

    def _failing_conditions(self, service: str, worst: str) -> tuple[str, ...]:
        return tuple(sorted({worst, *(name for name in WARNINGS if self._troubles[service][name])}))

    def _condition(self, me: str, service: Service) -> str:
        if isinstance(service.target, PeerTarget):
            return self._probe_peer(me, service.target.peer)
        condition = self._seen.get((me, service.name)) or self._true[service.name]
        return self._of_one_request(me, service.name, condition) if condition in PARTLY else condition

    def _of_one_request(self, me: str, service: str, condition: str) -> str:
        if condition == "every-third":
            self._requests[f"{service} {me}"] += 1
            return self._worst(service, WARNINGS) if self._requests[f"{service} {me}"] % 3 else "errs"
        self._requests[service] += 1
        number = self._requests[service]
        chance = number % 2 if condition == "alternates" else Random(f"{service} {number}").random()  # noqa: S311 - a run is repeated
        return "errs" if chance < PARTLY[condition] else self._worst(service, WARNINGS)
