"""The failover probe: queries every nameserver for the name, then probes every address of every side.

DNS comes first, so that a side which fails in between is not taken for a failover without a cause. Nested
records and the records for IPv6 are probed in the same way, each with a history of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean, listed
from watchtower.core.model import OF_THE_PROBE, CheckRequest, Layout, Opinion, ResultKind, Side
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
from watchtower.core.probing.sides import CheckView, Flaw, Page, Response, Visit, failing_check
from watchtower.probes.evaluation import CONDITIONS_MAX
from watchtower.probes.failures import FAILURES, LocalError
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.kinds.route53.sides import User, send_check
from watchtower.probes.net import authoritative
from watchtower.probes.net.authoritative import Nameserver, NameserverReply
from watchtower.probes.net.dns import question
from watchtower.probes.net.nameservers import Finder, UnresolvableError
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
_REQUEST_SHARE: Final = 0.85
_HTTPS: Final = Side(name="", values=(), scheme="https", port=443)
"""What users are assumed to request if no side has a health check."""
_WORST_FIRST: Final = (Opinion.DOWN, Opinion.UNKNOWN, Opinion.DEGRADED, Opinion.UP)
_NO_SEARCH_STRING: Final = "the health check's search string is missing"
_HEALTH: Final = {None: "", True: "; healthy for Route 53", False: "; unhealthy for Route 53"}


class _ProbeHistory(Struct):
    """The state kept between probes. `owners` maps each address to its side and when it was last seen."""

    memory: Memory | None = None
    owners: dict[str, tuple[str, float]] = {}
    has_worked: bool = False
    was_answered: bool = False
    was_reached: bool = False
    """Whether an address of any side has ever answered this peer, other than to lock it out."""
    page: Page | None = None
    """What the primary served at `/` when it last worked."""
    parts: dict[str, _ProbeHistory] = {}
    """The histories of nested records, by side."""
    ipv6: _ProbeHistory | None = None


class _Answers(Struct, frozen=True):
    """The addresses or CNAME targets from `servers`. If DNS could not be queried, `note` says why."""

    values: tuple[str, ...] = ()
    servers: tuple[Nameserver, ...] = ()
    note: str = ""


class _Outcome(Struct, frozen=True):
    """The result for one group of records, and what it rests on."""

    found: FailoverJudgement
    sides: tuple[SideResult, ...] = ()
    answers: _Answers = _Answers()
    nested_serving: tuple[str, ...] = ()

    @property
    def kind(self) -> ResultKind:
        """The kind of the first failure."""
        kind = next((side.kind for side in self.sides if side.opinion is not Opinion.UP), ResultKind.DNS)
        return {Opinion.UP: ResultKind.OK, Opinion.UNKNOWN: ResultKind.INCONCLUSIVE}.get(
            self.found.opinion, kind
        )


_NOT_REACHED: Final = _Outcome(
    FailoverJudgement(Opinion.UNKNOWN, Finding.UNKNOWN, "no address answers this peer")
)
_Resolved = dict[str, tuple[str, ...] | Failure]


async def probe(target: Route53Target, tools: Tools, run: ProbeRun) -> Observation:
    """Probe the name and all its sides. The service's conditions apply to each side."""
    layout = target.layout
    if target.primary:
        sides = (Side(name=PRIMARY, values=target.primary), Side(name=SECONDARY, values=target.secondary))
        layout = Layout(sides=sides, is_pair=True, type="AAAA" if ":" in target.primary[0] else "A")
    if layout is None:
        raise LocalError("its sides have not been read from AWS yet")
    # Services that differ only in their conditions see different sides fail.
    pasts = tools.memory(replace(target, layout=None), dict[tuple[Condition, ...], _ProbeHistory])
    past = pasts.setdefault(run.conditions, _ProbeHistory())
    family = target.type or ("AAAA" if layout.type == "AAAA" else "A")
    first = _Probe(target=target, layout=layout, tools=tools, run=run, family=family, past=past)
    run.enter("resolve")
    if layout.ipv6 is None:
        return _observation(await first.outcome())
    past.ipv6 = past.ipv6 or _ProbeHistory()
    second = replace(
        first, layout=layout.ipv6, family="AAAA", past=past.ipv6, lenders=layout.sides, is_second_family=True
    )
    return _observation(*await asyncio.gather(first.outcome(), _second_family(second)))


async def _second_family(second: _Probe) -> _Outcome:
    """The outcome for IPv6, which is unknown until an address has answered this peer.

    A route proves nothing, because many hosts have one that leads nowhere.
    """
    try:
        outcome = await second.outcome()
    except FAILURES:
        return _NOT_REACHED
    return outcome if outcome.sides and second.past.was_reached else _NOT_REACHED


class _Probe(Struct, kw_only=True):
    """One probe of one group of records, for the addresses of the record type `family`."""

    target: Route53Target
    layout: Layout
    tools: Tools
    run: ProbeRun
    family: str
    past: _ProbeHistory
    is_second_family: bool = False
    lenders: tuple[Side, ...] = ()
    """Sides outside the layout whose health check a side without one may borrow, nearest first."""
    outer_page: Page | None = None
    """The page of the primary, if the whole layout is its standby."""
    answers: _Answers = _Answers()
    has_dns: bool = False
    """Whether DNS has answered for the name, so that a failed lookup is not this peer's fault."""

    @property
    def _finder(self) -> Finder:
        return self.tools.finder(self.target.dns)

    async def outcome(self) -> _Outcome:
        """Query DNS, probe the sides, and evaluate the results."""
        answers = await self._ask()
        if isinstance(answers, Failure):
            return _Outcome(FailoverJudgement(answers.opinion, Finding.NO_ANSWER, answers.text))
        return await self.outcome_of(answers)

    async def outcome_of(self, answers: _Answers) -> _Outcome:
        """Probe the sides, and evaluate the results together with what DNS has answered."""
        self.has_dns |= bool(answers.values)
        self.answers, sides = answers, self.layout.sides
        values = list(dict.fromkeys(value for side in sides for value in side.values))
        values += [value for value in answers.values if value not in values][:ADDRESSES_MAX]
        resolved = dict(zip(values, await asyncio.gather(*map(self._resolve, values)), strict=True))
        self.run.enter("")
        served, foreign = self._attribute(resolved)
        if foreign:
            sides = (*sides, Side(name="other", values=foreign))
        results = await self._sides(sides, resolved, served)
        if not self.layout.sides:
            return _Outcome(self._without_sides(results), results, answers)
        known = results[: len(self.layout.sides)]
        found = self._evaluate(known, results[-1] if foreign else None)
        return _Outcome(found, results, answers, tuple(_nested_serving(self.layout, self.past)))

    # ---- Which side DNS returns

    def _step_s(self) -> float:
        return self.run.left_s() * _STEP_SHARE

    async def _ask(self) -> _Answers | Failure:
        target = self.target
        if target.servers:
            servers = await self._finder.named(target.servers, self._step_s())
        elif self.layout.is_private and not target.dns.roots:
            return await self._ask_resolver("the zone is private")
        else:
            try:
                servers = (await self._finder.find(target.name, self._step_s())).servers
            except LocalError as error:
                return await self._ask_resolver(str(error))
        return await self._ask_servers(servers)

    async def _ask_servers(self, servers: Sequence[Nameserver]) -> _Answers | Failure:
        target = self.target
        kind = "CNAME" if self.layout.type == "CNAME" else self.family
        replies = await authoritative.ask_all(servers, target.name, kind, self._step_s())
        if not any(reply.answer for reply in replies):  # they may only be slow, so allow the remaining time
            replies = await authoritative.ask_all(servers, target.name, kind, self.run.left_s() * 0.9)
        if failure := authoritative.outage(replies):
            if self.layout.is_private and failure.kind is ResultKind.DNS:
                return await self._unless_private(failure)
            return failure if failure.opinion is Opinion.DOWN else _Answers(note=failure.text)
        answers = [reply.answer for reply in replies if reply.answer]
        values = _values(replies)
        if not values:
            if not self.layout.sides and not target.type and answers[0].rcode != "NXDOMAIN":
                if kind == "A":  # a guess, because AWS was never read
                    self.family = "AAAA"
                    return await self._ask_servers(servers)
                kind = "A or AAAA"
            what = "does not exist (NXDOMAIN)" if answers[0].rcode == "NXDOMAIN" else f"has no {kind} record"
            return await self._unless_private(Failure(Opinion.DOWN, ResultKind.DNS, f"{target.name} {what}"))
        self.past.was_answered = True
        answering = tuple(reply.server for reply in replies if reply.answer)
        return _Answers(values, answering, authoritative.failing_servers_text(replies))

    async def _unless_private(self, failure: Failure) -> _Answers | Failure:
        """Return `failure`, unless the name is in a private zone that these nameservers have never served."""
        if self.past.was_answered:
            return failure
        if self.layout.is_private:
            return await self._ask_resolver("the zone is private")
        is_public = bool(self.layout.sides) and not self.target.primary
        if is_public or self.target.servers:
            return failure
        answers = await self._ask_resolver("the name is not in public DNS")
        return answers if answers.values else failure

    async def _ask_resolver(self, why: str) -> _Answers:
        """Query the system's resolver. It may be outside the name's network, so a miss proves nothing."""
        found = () if self.target.dns.roots else await self._resolve(self.target.name)
        if isinstance(found, Failure) or not found:
            hint = (
                "only its VPCs resolve it" if self.layout.is_private else "name the nameservers in `servers`"
            )
            return _Answers(note=f"{why.partition('; ')[0]}; {hint}")
        return _Answers(found, note=f"used the system's resolver: {why}")

    async def _ask_nested(self, side: Side, layout: Layout, resolved: _Resolved) -> _Answers:
        """Query the records behind a side. The name itself shows only the side that serves this peer."""
        if layout.name and self.answers.servers:
            kind = "CNAME" if layout.type == "CNAME" else self.family
            replies = await authoritative.ask_all(self.answers.servers, layout.name, kind, self._step_s())
            if values := _values(replies):
                return replace(self.answers, values=values)
        # Regions that fall back on each other share addresses, which then identify neither.
        shared = {value for one in self.layout.sides if one is not side for value in one.values}
        values = tuple(value for value in side.values if value not in shared)
        own = {*values, *_addresses_of(values, resolved)}
        return replace(self.answers, values=tuple(one for one in self.answers.values if one in own))

    async def _resolve(self, host: str, kind: str = "") -> tuple[str, ...] | Failure:
        if is_address(host):
            return (host,)
        try:
            found, problem = await self._look_up(host, kind or self.family), "its name has no address"
        except UnresolvableError as error:
            found, problem = (), str(error)
        except (OSError, UnicodeError, LocalError):
            found, problem = (), ""
        if found:
            return found[:ADDRESSES_MAX]
        # Clients use the first family if a side has no address of the second.
        if problem and self.has_dns and not self.is_second_family:
            return Failure(Opinion.DOWN, ResultKind.DNS, problem)
        return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"this peer cannot resolve {host}")

    async def _look_up(self, host: str, kind: str) -> tuple[str, ...]:
        try:
            with auxiliary_run(self.tools.clock, self._step_s()) as run:
                async with asyncio.timeout(run.budget_s):
                    return await self._addresses(host, kind, run)
        except OSError:
            # A resolver fails in the same way for a dead zone and for its own problems. This query raises
            # UnresolvableError only for a dead zone.
            if self.answers.servers and not (self.layout.is_private or self.is_second_family):
                await self._finder.resolve(host, kind, self._step_s())
            raise

    async def _addresses(self, host: str, kind: str, run: ProbeRun) -> tuple[str, ...]:
        """Resolve `host`, first at the configured nameservers: in a closed network only they may know it."""
        if self.target.servers and self.answers.servers:
            query = question(host, kind, mode="direct")
            answer = (await authoritative.ask_first(self.answers.servers[:1], query, run.left_s() / 2)).answer
            if answer and answer.records:
                return answer.records
        if self.target.dns.roots:
            return (await self._finder.resolve(host, kind, run.left_s())).records
        family = socket.AF_INET6 if kind == "AAAA" else socket.AF_INET
        try:
            return tuple(str(info[4][0]) for info in await self.tools.resolver.lookup(host, 0, family))
        except socket.gaierror as error:
            if error.errno != socket.EAI_NONAME:
                raise
            return ()

    def _attribute(self, resolved: _Resolved) -> tuple[set[str], tuple[str, ...]]:
        """The sides that are served, and the answers that belong to none."""
        sides, now_boot = self.layout.sides, self.run.begun.boot
        if not self.answers.values and self.layout.is_pair and sides[0].is_healthy is not None:
            # Without a DNS answer, apply Route 53's failover rule to the state of its health checks.
            return {PRIMARY if sides[0].is_healthy or sides[1].is_healthy is False else SECONDARY}, ()
        aliases = {
            value: (value,) if isinstance(found, Failure) else (value, *found)
            for value, found in resolved.items()
        }
        owners = {one: seen for one, seen in self.past.owners.items() if now_boot - seen[1] < ROTATION_S}
        for side in reversed(sides):
            owners |= {one: (side.name, now_boot) for value in side.values for one in aliases[value]}
        self.past.owners = owners
        served = {
            value: next((owners[one][0] for one in aliases[value] if one in owners), "")
            for value in self.answers.values
            if value in aliases
        }
        return set(served.values()), tuple(value for value, name in served.items() if not name)

    # ---- Whether the sides work

    async def _sides(
        self, sides: Sequence[Side], resolved: _Resolved, served: set[str]
    ) -> tuple[SideResult, ...]:
        """Probe all sides.

        A standby is compared with the page that the primary last served, so the first probe begins with that.
        """
        has_active_result = asyncio.Event()

        async def in_turn(side: Side) -> SideResult:
            if self.past.memory is None and _is_standby(side, self.layout):
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(has_active_result.wait(), self._step_s())
            result = await self._side(side, resolved)
            if side in self.layout.sides:
                has_active_result.set()
            return replace(result, is_served=side.name in served)

        return tuple(await asyncio.gather(*map(in_turn, sides)))

    async def _side(self, side: Side, resolved: _Resolved) -> SideResult:
        """Probe a side as its users and as Route 53. A missing search string fails it for both."""
        users = self._nested(side, side.inner, resolved) if side.inner else self._as_users(side, resolved)
        result, failed = await asyncio.gather(users, self._as_checkers(side))
        if failed and failed.flaw is Flaw.SEARCH and not result.is_down:
            return replace(result, opinion=Opinion.DOWN, kind=ResultKind.CONDITION, text=_NO_SEARCH_STRING)
        return replace(result, failed_check=failed)

    async def _nested(self, side: Side, layout: Layout, resolved: _Resolved) -> SideResult:
        inner = replace(
            self,
            layout=layout,
            past=self.past.parts.setdefault(side.name, _ProbeHistory()),
            lenders=(side, *self.layout.sides, *self.lenders),
            outer_page=self._page_for(side),
        )
        outcome = await inner.outcome_of(await self._ask_nested(side, layout, resolved))
        self.past.was_reached |= inner.past.was_reached
        if not _is_standby(side, self.layout):
            self.past.page = inner.past.page
        found = outcome.found
        if found.opinion is Opinion.UNKNOWN and all(one.opinion is Opinion.UP for one in outcome.sides):
            found = FailoverJudgement(Opinion.UP, Finding.OK, "both sides work")
        result = self._result(side, found.opinion, outcome.kind, found.text)
        return replace(result, inner=found, is_partly_down=any(one.fails_users for one in outcome.sides))

    async def _as_users(self, side: Side, resolved: _Resolved) -> SideResult:
        """A side is down if all its addresses are down, and degraded if some are."""
        addresses = _addresses_of(side.values, resolved)
        responses = await asyncio.gather(*(self._visit(side, address) for address in addresses))
        results: list[tuple[str, Response | Failure]] = [
            ("", one) for value in side.values if isinstance(one := resolved[value], Failure)
        ]
        results += [(f"{address}: ", one) for address, one in zip(addresses, responses, strict=True)]
        where, worst = min(results, key=lambda one: _WORST_FIRST.index(one[1].opinion))
        down = sum(one.opinion is Opinion.DOWN for _, one in results)
        if 0 < down < len(results):
            text = f"{down} of {len(results)} addresses down, {where}{worst.text}"
            return replace(self._result(side, Opinion.DEGRADED, worst.kind, text), is_partly_down=True)
        warned = (one for _, one in results if one.opinion is Opinion.DEGRADED)
        conditions = tuple(sorted({name for one in warned for name in one.conditions}))
        return replace(self._result(side, worst.opinion, worst.kind, worst.text), conditions=conditions)

    async def _visit(self, side: Side, address: str) -> Response:
        target, run = self.target, self.run
        within_s = run.left_s() * _REQUEST_SHARE
        like = HttpTarget(
            url="", headers=target.headers, verify=target.verify, ca=target.ca, cert=target.cert,
            key=target.key, legacy_tls=target.legacy_tls,
        )  # fmt: skip
        deadline_boot = self.tools.clock.now().boot + within_s
        user = User(
            tools=self.tools, deadline_boot=deadline_boot, like=like, expect=run.expect, warn=run.warn
        )
        if target.check:
            response = await user.request(target.check, address)
            response = response.accepted() if response.is_redirect_to_login else response
        else:
            response = await user.visit(self._visit_of(side, address))
        self.past.was_reached |= response.is_answered and not response.depends_on_client
        is_active = side in self.layout.sides and not _is_standby(side, self.layout)
        if is_active and response.opinion in (Opinion.UP, Opinion.DEGRADED):
            self.past.page = response.page
        if response.kind is ResultKind.TIMEOUT and within_s < run.budget_s * _STEP_SHARE:
            return replace(response, opinion=Opinion.UNKNOWN, text="DNS took most of the timeout")
        return response

    def _visit_of(self, side: Side, address: str) -> Visit:
        like = next((one for one in (side, *self.layout.sides, *self.lenders) if one.scheme), _HTTPS)
        return Visit(
            name=self.target.name,
            address=address,
            scheme=like.scheme,
            port=like.port,
            path=like.path,
            is_borrowed=like is not side,
            is_primary=side.name == PRIMARY,
            primary_page=self._page_for(side),
        )

    def _page_for(self, side: Side) -> Page | None:
        """The page of the primary that this side stands in for."""
        return (_is_standby(side, self.layout) and self.past.page) or self.outer_page

    async def _as_checkers(self, side: Side) -> CheckView | None:
        """The failure of the side's health check when it is sent from here, if any."""
        requests = list(dict.fromkeys(side.checks))
        views = dict(zip(requests, await asyncio.gather(*map(self._send_check, requests)), strict=True))
        return failing_check(
            [view for one in side.checks if (view := views[one])], side.tolerated, is_healthy=side.is_healthy
        )

    async def _send_check(self, request: CheckRequest) -> CheckView | None:
        found = await self._resolve(request.endpoint, "A")  # The checkers resolve a name only to IPv4.
        if isinstance(found, Failure):
            return None
        return await send_check(request, found[0], self.tools, self.run.left_s() * _REQUEST_SHARE)

    def _result(self, side: Side, opinion: Opinion, kind: ResultKind, text: str) -> SideResult:
        return SideResult(
            name=side.name,
            address=clean(listed(side.values, 1), 50),
            opinion=opinion,
            kind=kind,
            text=text,
            is_healthy=side.is_healthy,
            fallbacks=side.fallbacks,
            is_standby=_is_standby(side, self.layout),
            forced_health=side.forced_health,
            target_fault=side.target_fault,
        )

    # ---- The result

    def _evaluate(self, sides: tuple[SideResult, ...], other: SideResult | None) -> FailoverJudgement:
        layout, has_dns = self.layout, bool(self.answers.values)
        has_hosts = any(not is_address(value) for side in layout.sides for value in side.values)
        if other and not other.is_down and has_hosts:
            other = None  # a CDN returns different addresses for each query
        within_s = self.target.failover_within_s or layout.within_s or WITHIN_S
        seen = Seen(
            sides=sides,
            other=other,
            is_pair=layout.is_pair,
            provider="DNS" if self.target.primary else "Route 53",
            within_s=within_s if has_dns else within_s + route53.METRICS_LAG_S,
            now_boot=self.run.begun.boot,
        )
        found, self.past.memory = route53.judge(seen, self.past.memory)
        is_known = any(side.is_served for side in sides)
        if found.opinion is Opinion.UP and layout.is_pair and not is_known:
            found = replace(found, text="both sides work; cannot tell which one DNS answers with")
            if not has_dns:
                return FailoverJudgement(
                    Opinion.UNKNOWN, Finding.UNKNOWN, f"{found.text}: {self.answers.note}"
                )
        return found if has_dns else replace(found, text=f"{found.text}; DNS could not be queried")

    def _without_sides(self, results: Sequence[SideResult]) -> FailoverJudgement:
        """Evaluate the addresses that DNS returns, when the sides have never been read from AWS.

        A failure may be inconclusive, because a guessed port may be closed on purpose.
        """
        if not results:
            return FailoverJudgement(Opinion.UNKNOWN, Finding.UNKNOWN, self.answers.note)
        (one,) = results
        text = f"DNS answers with {one.address}: {one.text}"
        self.past.has_worked |= one.opinion is Opinion.UP
        is_certain = self.target.check or self.past.has_worked or one.kind is ResultKind.STATUS
        opinion = one.opinion if is_certain else Opinion.UNKNOWN
        findings = {Opinion.DOWN: Finding.ANSWER_DOWN, Opinion.DEGRADED: Finding.SIDE_DEGRADED}
        return FailoverJudgement(opinion, findings.get(opinion, Finding.UNKNOWN), text)


def _is_standby(side: Side, layout: Layout) -> bool:
    """Sides from the file or from an older peer show this only by their name."""
    return side.is_standby or (layout.is_pair and side.name == SECONDARY)


def _nested_serving(layout: Layout, past: _ProbeHistory) -> Iterator[str]:
    """The side that DNS last chose in each nested pair, such as `eu/primary`.

    Pairs behind a standby are left out, because their failover moves no users.
    """
    for side in layout.sides:
        inner = past.parts.get(side.name)
        if side.inner and inner and inner.memory and not _is_standby(side, layout):
            names = (inner.memory.serving, *_nested_serving(side.inner, inner))
            yield from (f"{side.name}/{name}" for name in names if name)


def _values(replies: Sequence[NameserverReply]) -> tuple[str, ...]:
    answers = (reply.answer for reply in replies if reply.answer)
    values = (value for one in answers for value in one.records or (one.alias,) if value)
    # dnspython spells some IPv6 addresses differently from the sides.
    return tuple(
        sorted({str(ipaddress.ip_address(one)) if is_address(one) else one.lower() for one in values})
    )


def _addresses_of(values: Sequence[str], resolved: _Resolved) -> list[str]:
    found = (resolved[value] for value in values)
    return [address for some in found if not isinstance(some, Failure) for address in some]


def _observation(outcome: _Outcome, ipv6: _Outcome | None = None) -> Observation:
    found = route53.with_ipv6(outcome.found, ipv6.found) if ipv6 else outcome.found
    kind = ipv6.kind if ipv6 and found is not outcome.found else outcome.kind
    kept: dict[str, float | str] = {
        "finding": str(found.finding),
        "advice": route53.advice(found.finding),
        "serving": ", ".join(side.name for side in outcome.sides if side.is_served),
        "dns.answers": clean(", ".join(outcome.answers.values)),
        "dns.note": clean(outcome.answers.note, 300),
    }
    for side in outcome.sides:
        objection = f"; {side.objection}" if side.objection else ""
        kept[f"side.{side.name}"] = (
            f"{side.opinion}: {side.address}, {side.text}{_HEALTH[side.is_healthy]}{objection}"
        )
    if outcome.nested_serving:
        kept["serving.nested"] = ", ".join(outcome.nested_serving)
    if failing := [side.name for side in outcome.sides if side.fails_users]:
        kept["serving.failing"] = ", ".join(failing)
    if ipv6:
        kept["ipv6"] = clean(f"{ipv6.found.opinion}: {ipv6.found.text}", 300)
    # Even a success is passed as final, because the conditions were evaluated for each side.
    sides = (*outcome.sides, *(ipv6.sides if ipv6 else ()))
    conditions = _failing_conditions(sides) if found.finding == Finding.SIDE_DEGRADED else ()
    result = Failure(found.opinion, kind, found.text, conditions=conditions)
    return Observation(text=found.text, kept=kept, failure=result, has_failed_back=found.has_failed_back)


def _failing_conditions(sides: Sequence[SideResult]) -> tuple[str, ...]:
    """The `warn` conditions that fail at any side, and OF_THE_PROBE if one is degraded for another reason."""
    degraded = (side for side in sides if side.opinion is Opinion.DEGRADED)
    names = {name for side in degraded for name in side.conditions or (OF_THE_PROBE,)}
    return tuple(sorted(names))[:CONDITIONS_MAX]
