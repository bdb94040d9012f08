"""The decision table for a name that several sides can serve: what a probe of it means, and what to do.

A probe is evaluated with the `Memory` of earlier probes, because a failover takes time: the same answers are
normal for a minute and an outage after five.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import clean, listed, rounded_duration
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.health import abridged
from watchtower.core.probing.sides import CheckView, Flaw

PRIMARY: Final = "primary"
SECONDARY: Final = "secondary"
PROPAGATION_S: Final = 60.0
"""Route 53 spreads a change to all its nameservers within this time."""
METRICS_LAG_S: Final = 240.0
"""With CloudWatch's delay and our polling, its values may show a failure for this long after it ended."""
SETTINGS_LAG_S: Final = 420.0
"""The settings of health checks are read about every five minutes, so they may be this old."""
_REASON_MAX: Final = 60


class Finding(StrEnum):
    """A row of the table."""

    OK = "ok"
    UNKNOWN = "unknown"
    STANDBY_DOWN = "standby_down"
    FAILING_OVER = "failing_over"
    FAILED_OVER = "failed_over"
    NOT_NOTICED = "not_noticed"
    UNSEEN_FAULT = "unseen_fault"
    NEEDLESS_FAILOVER = "needless_failover"
    SERVING_DEAD_STANDBY = "serving_dead_standby"
    ALL_DOWN = "all_down"
    NO_FALLBACK = "no_fallback"
    SIDES_DOWN = "sides_down"
    SIDE_DEGRADED = "side_degraded"
    CHECK_FAILS = "check_fails"
    CHECK_DISABLED = "check_disabled"
    CHECK_DIFFERS = "check_differs"
    NO_STANDBY = "no_standby"
    MIXED = "mixed"
    OTHER_ADDRESS = "other_address"
    ANSWER_DOWN = "answer_down"
    NO_ANSWER = "no_answer"


ON_SECONDARY: Final = (
    Finding.FAILED_OVER,
    Finding.UNSEEN_FAULT,
    Finding.NEEDLESS_FAILOVER,
    Finding.SERVING_DEAD_STANDBY,
)
_FIREWALL: Final = "look at its health check, and at whether a firewall blocks the health checkers"
_ALIGN: Final = "Make Route 53 see that side as users do. For details, run: watchtower route53 audit"
_ADVICE: Final[dict[str, str]] = {
    Finding.STANDBY_DOWN: "Repair the standby. Until then a failure of the primary is an outage.",
    Finding.FAILING_OVER: "Repair the primary. Users get errors until DNS moves them; a message follows.",
    Finding.FAILED_OVER: "Repair the primary; DNS then moves back by itself. There is no standby until then.",
    Finding.NOT_NOTICED: "Move the traffic by hand, then find out why the health check did not. "
    "For Route 53, run: watchtower route53 audit",
    Finding.UNSEEN_FAULT: f"If nobody took the primary out on purpose, {_FIREWALL}.",
    Finding.SERVING_DEAD_STANDBY: f"Move the traffic back to the primary by hand, then {_FIREWALL}.",
    Finding.ALL_DOWN: "Repair any side. DNS has nowhere to send users.",
    Finding.NO_FALLBACK: "Repair that side, or move its traffic by hand. Then run: watchtower route53 audit",
    Finding.SIDES_DOWN: "Repair the sides that are down, and check that the others can carry the load.",
    Finding.SIDE_DEGRADED: "Repair that side before it fails altogether.",
    Finding.CHECK_FAILS: f"Route 53 would not move users to that side: {_FIREWALL}.",
    Finding.CHECK_DISABLED: "Enable the health check. Until then Route 53 ignores the state of that side.",
    Finding.CHECK_DIFFERS: _ALIGN,
    Finding.NEEDLESS_FAILOVER: _ALIGN,
    Finding.NO_STANDBY: "Add a second record. For details, run: watchtower route53 audit",
    Finding.MIXED: "Check whether the health check is flapping, and the status page of the DNS provider.",
    Finding.OTHER_ADDRESS: "Find out who changed the record. If it is right, update the service's sides.",
    Finding.ANSWER_DOWN: "Repair it, or move the traffic by hand. The other sides are unknown without AWS.",
    Finding.NO_ANSWER: "Check the record and the nameservers of its zone.",
}


class SideResult(Struct, frozen=True, kw_only=True):
    """Our probe of one side. `is_served`: DNS answered with it. `is_healthy`: Route 53's view, if known."""

    name: str
    address: str
    opinion: Opinion
    kind: ResultKind = ResultKind.OK
    text: str = ""
    is_served: bool = False
    is_healthy: bool | None = None
    fallbacks: tuple[int, ...] | None = None
    is_standby: bool = False
    forced_health: bool | None = None
    target_fault: str = ""
    """These four are the same as in `Side`."""
    failed_check: CheckView | None = None
    """How its health check fails when we send it."""
    inner: FailoverJudgement | None = None
    """The result of the routed records that it leads to."""
    is_partly_down: bool = False
    conditions: tuple[str, ...] = ()
    """The names of the `warn` conditions that fail."""

    @property
    def fails_users(self) -> bool:
        """Whether DNS sends users to an address of this side that is down."""
        return self.is_served and (self.is_down or self.is_partly_down)

    @property
    def objection(self) -> str:
        """Why Route 53 would take it for unhealthy, or "" if no reason is known."""
        if self.forced_health is False:
            return "its health check is disabled and inverted"
        return f"its health check {self.failed_check.text}" if self.failed_check else self.target_fault

    @property
    def is_inverted(self) -> bool:
        """Whether its health check fails only because it is inverted."""
        return self.forced_health is False or bool(
            self.failed_check and self.failed_check.flaw is Flaw.INVERTED
        )

    @property
    def is_down(self) -> bool:
        """True if none of its addresses works."""
        return self.opinion is Opinion.DOWN

    @property
    def reason(self) -> str:
        """`text`, short enough to be part of a vote."""
        return clean(abridged(self.text, _REASON_MAX), _REASON_MAX)


class Memory(Struct, frozen=True, kw_only=True):
    """What earlier probes saw. The dictionaries are by side.

    `worked`: sides that were ever seen working. `down_boot`: since when a side is down. `failed_boot`: when
    it last was. `missed`: sides that DNS served too long after their failure, and when it last did.
    `odd_boot`: since when the answers are mixed or foreign. `took_s`: how long the current failover took.
    `back_boot`: when DNS last returned to the primary.
    """

    worked: tuple[str, ...] = ()
    down_boot: dict[str, float] = {}
    failed_boot: dict[str, float] = {}
    missed: dict[str, float] = {}
    odd_boot: float | None = None
    serving: str = ""
    took_s: float | None = None
    back_boot: float = float("-inf")


class Seen(Struct, frozen=True, kw_only=True):
    """One probe. `other` covers answers that belong to no side, `provider` is `Route 53` or `DNS`.

    `within_s` is the time that a failover may take.
    """

    sides: tuple[SideResult, ...]
    other: SideResult | None = None
    is_pair: bool
    provider: str
    within_s: float
    now_boot: float

    @property
    def serving(self) -> str:
        """The side of a pair that all nameservers answer with, or ""."""
        served = [side.name for side in self.sides if side.is_served]
        return served[0] if self.is_pair and len(served) == 1 else ""

    @property
    def is_mixed(self) -> bool:
        """True if both sides of a pair are in the answers."""
        return self.is_pair and all(side.is_served for side in self.sides)


class FailoverJudgement(Struct, frozen=True):
    """A row of the table with its message. `finding` is a Finding, optionally with a colon and its sides."""

    opinion: Opinion
    finding: str
    text: str
    has_failed_back: bool = False


def advice(finding: str) -> str:
    """What to do about a finding; "" if there is nothing to say."""
    return _ADVICE.get(finding.partition(":")[0], "")


def judge(seen: Seen, before: Memory | None) -> tuple[FailoverJudgement, Memory]:
    """Evaluate a probe. Without `before`, the age of a failure is unknown and no grace period applies."""
    memory = _remember(seen, before)
    found = _nested_outage(seen) or _outage(seen, memory) or _warning(seen, memory)
    return found or _fine(seen, memory), memory


def with_ipv6(first: FailoverJudgement, ipv6: FailoverJudgement) -> FailoverJudgement:
    """The result of a name with both address families. IPv6 counts only where it is certainly worse."""
    ranks = {Opinion.DEGRADED: 1, Opinion.DOWN: 2}
    if ipv6.finding == Finding.NO_STANDBY or ranks.get(ipv6.opinion, 0) <= ranks.get(first.opinion, 0):
        return first
    return replace(ipv6, text=f"IPv6: {ipv6.text}", has_failed_back=False)


def _remember(seen: Seen, before: Memory | None) -> Memory:
    old, now_boot = before or Memory(odd_boot=float("-inf")), seen.now_boot
    worked, down_boot, failed_boot, missed = [], {}, {}, {}
    for side in seen.sides:
        name, works = side.name, side.opinion in (Opinion.UP, Opinion.DEGRADED)
        if works or name in old.worked:
            worked.append(name)
        if side.is_down or name in old.failed_boot:
            failed_boot[name] = now_boot if side.is_down else old.failed_boot[name]
        if side.is_down or (not works and name in old.down_boot):
            down_boot[name] = old.down_boot.get(name, now_boot)
        if not side.is_down:
            continue
        if side.is_served and (name not in worked or now_boot - down_boot[name] > seen.within_s):
            missed[name] = now_boot
        elif not seen.is_pair and name in old.missed and now_boot - old.missed[name] <= seen.within_s:
            missed[name] = old.missed[name]  # weighted answers are random: absence once proves nothing
    odd_boot = now_boot if old.odd_boot is None else old.odd_boot
    memory = replace(
        old,
        worked=tuple(worked),
        down_boot=down_boot,
        failed_boot=failed_boot,
        missed=missed,
        odd_boot=odd_boot if seen.is_mixed or seen.other else None,
        serving=seen.serving or old.serving,
    )
    if (old.serving, seen.serving) == (PRIMARY, SECONDARY):
        is_timed = PRIMARY in old.down_boot and PRIMARY in old.worked
        return replace(memory, took_s=now_boot - old.down_boot[PRIMARY] if is_timed else None)
    if (old.serving, seen.serving) == (SECONDARY, PRIMARY):
        return replace(memory, back_boot=now_boot)
    return memory


def _nested_outage(seen: Seen) -> FailoverJudgement | None:
    """A side in use whose own records send users to a dead address. They have had their time to fail over."""
    for side in seen.sides:
        serves_others = not seen.is_pair and not side.is_standby and side.is_healthy is not False
        is_used = side.is_served or serves_others
        if (
            is_used
            and side.inner
            and side.inner.opinion is Opinion.DOWN
            and side.inner.finding != Finding.ALL_DOWN
        ):
            return replace(side.inner, text=f"{side.name}: {side.inner.text}")
    return None


def _outage(seen: Seen, memory: Memory) -> FailoverJudgement | None:
    """The rows in which users get errors, and waiting will not end that."""
    other, sides = seen.other, seen.sides
    if other and other.is_down:
        text = f"DNS answers with {other.address}; it belongs to no side, and is down ({other.reason})"
        return FailoverJudgement(Opinion.DOWN, Finding.OTHER_ADDRESS, text)
    if not other and all(side.is_down for side in sides):
        which = {1: "the only side is", 2: "both sides are"}.get(len(sides), f"all {len(sides)} sides are")
        rule = "; DNS answers with the primary when both fail" if seen.serving == PRIMARY else ""
        return FailoverJudgement(Opinion.DOWN, Finding.ALL_DOWN, f"{which} down; {_reasons(sides)}{rule}")
    if seen.serving == SECONDARY and sides[1].is_down:
        text = f"failed over to a secondary that is down; {sides[1].address}: {sides[1].reason}"
        return FailoverJudgement(Opinion.DOWN, Finding.SERVING_DEAD_STANDBY, text)
    for one in sides:
        if one.is_down and one.fallbacks is not None and all(sides[at].is_down for at in one.fallbacks):
            text = f"{one.name} is down ({one.reason}), and Route 53 moves its users to no side that works"
            return FailoverJudgement(Opinion.DOWN, Finding.NO_FALLBACK, text)
    side = next((side for side in sides if side.name in memory.missed), None)
    if side is None or seen.is_mixed:
        return None
    what = "has not failed over" if side.is_healthy is False else "has not noticed"
    text = f"{seen.provider} {what}; it still answers with {side.name}, which is down ({side.reason})"
    return FailoverJudgement(Opinion.DOWN, Finding.NOT_NOTICED, text)


def _warning(seen: Seen, memory: Memory) -> FailoverJudgement | None:
    down = tuple(side for side in seen.sides if side.is_down)
    if memory.odd_boot is not None and seen.now_boot - memory.odd_boot > min(PROPAGATION_S, seen.within_s):
        if seen.other:
            text = f"DNS answers with {seen.other.address}; it works, but belongs to no side"
            return _degraded(Finding.OTHER_ADDRESS, text)
        text = "the nameservers disagree; some answer with the primary, some with the secondary"
        return _degraded(Finding.MIXED, f"{text}; {_reasons(down)}" if down else text)
    if (seen.serving or seen.is_mixed) and (found := _of_pair(seen, memory)):
        return found
    if down:
        which = sum(1 << at for at, side in enumerate(seen.sides) if side.is_down)
        text = f"{len(down)} of {len(seen.sides)} sides down; {_reasons(down)}"
        return _degraded(f"{Finding.SIDES_DOWN}:{which:x}", text)
    return _of_working_sides(seen, memory)


def _of_pair(seen: Seen, memory: Memory) -> FailoverJudgement | None:
    """The warning for a pair. While the nameservers disagree, the side they last agreed on is serving."""
    primary, standby = seen.sides
    if memory.serving == SECONDARY:
        after = f" after {rounded_duration(memory.took_s)}" if memory.took_s is not None else ""
        moved = f"failed over to secondary{after}; the primary {primary.address}"
        if primary.opinion is not Opinion.UP:
            return _degraded(Finding.FAILED_OVER, f"{moved} is {primary.opinion} ({primary.reason})")
        if _has_failed(primary, seen, memory, seen.within_s):
            return _degraded(Finding.FAILED_OVER, f"{moved} works again, waiting for the failback")
        return _of_working_primary(primary)
    if primary.is_down:
        text = f"primary is down, waiting for the failover; {primary.address}: {primary.reason}"
        return _degraded(Finding.FAILING_OVER, text)
    if standby.is_down and primary.opinion is not Opinion.UNKNOWN:
        text = f"primary answers; the standby {standby.address} does not ({standby.reason})"
        return _with_failback(_degraded(Finding.STANDBY_DOWN, text), seen, memory)
    return None


def _of_working_primary(primary: SideResult) -> FailoverJudgement:
    """The warning for a failover away from a primary that works. People invert a check to cause that."""
    if primary.objection and not primary.is_inverted:
        text = f"failed over without need; the primary works, but {primary.objection}"
        return _degraded(Finding.NEEDLESS_FAILOVER, text)
    text = f"failed over for a fault that we cannot see; the primary {primary.address} works from here"
    if primary.is_inverted:
        text += ", but its check is inverted"
    return _degraded(Finding.UNSEEN_FAULT, text)


def _of_working_sides(seen: Seen, memory: Memory) -> FailoverJudgement | None:
    for at, side in enumerate(seen.sides):
        if side.opinion is Opinion.UNKNOWN:
            return FailoverJudgement(
                Opinion.UNKNOWN, Finding.UNKNOWN, f"{side.name} was not probed: {side.text}"
            )
        if side.opinion is Opinion.DEGRADED:
            finding = f"{side.inner.finding.partition(':')[0]}:{at}" if side.inner else Finding.SIDE_DEGRADED
            return _degraded(finding, f"{side.name} is degraded; {side.text}")
        if found := _of_differing_views(side, seen, memory):
            return found
    if len(seen.sides) == 1:
        return _degraded(Finding.NO_STANDBY, f"there is no standby; only {seen.sides[0].address} answers")
    if alone := [side.name for side in seen.sides if side.fallbacks == ()]:
        return _degraded(
            Finding.NO_STANDBY, f"there is no standby for {listed(alone, 3)}; add a default record"
        )
    return None


def _of_differing_views(side: SideResult, seen: Seen, memory: Memory) -> FailoverJudgement | None:
    """The warning for a side that works for users, if Route 53 sees it otherwise or does not look at it."""
    if side.forced_health:
        text = f"the health check of {side.name} is disabled, so always healthy"
        return _degraded(Finding.CHECK_DISABLED, text if side.is_standby else f"will not fail over; {text}")
    is_recovering = _has_failed(side, seen, memory, seen.within_s + METRICS_LAG_S)
    # DNS is more recent than what AWS reports, but only in a pair does an answer say anything about health.
    is_current = not is_recovering and not (seen.is_pair and side.is_served)
    if is_current and (side.is_healthy is False or side.target_fault):
        text = f"Route 53 sees {side.name} unhealthy"
        if side.objection:
            return _degraded(Finding.CHECK_DIFFERS, f"{text}; it works for users, but {side.objection}")
        return _degraded(Finding.CHECK_FAILS, f"{text}; {side.address} works from here")
    if side.is_inverted and side.is_served and seen.now_boot - memory.back_boot <= SETTINGS_LAG_S:
        return None  # The failback shows that a drill is over before the settings do.
    if side.failed_check or side.forced_health is False:
        is_stuck = side.is_standby or all(one.objection for one in seen.sides)
        effect = "will not fail over" if is_stuck else "will fail over without need"
        return _degraded(Finding.CHECK_DIFFERS, f"{effect}; {side.name} works, but {side.objection}")
    return None


def _fine(seen: Seen, memory: Memory) -> FailoverJudgement:
    if not seen.serving:
        text = f"all {len(seen.sides)} sides work: {listed([side.name for side in seen.sides], 5)}"
        return FailoverJudgement(Opinion.UP, Finding.OK, text)
    text = f"primary answers; the standby {seen.sides[1].address} works too"
    return _with_failback(FailoverJudgement(Opinion.UP, Finding.OK, text), seen, memory)


def _with_failback(found: FailoverJudgement, seen: Seen, memory: Memory) -> FailoverJudgement:
    if seen.now_boot - memory.back_boot > seen.within_s:
        return found
    return replace(found, text="failed back: " + found.text, has_failed_back=True)


def _has_failed(side: SideResult, seen: Seen, memory: Memory, within_s: float) -> bool:
    return seen.now_boot - memory.failed_boot.get(side.name, float("-inf")) <= within_s


def _reasons(sides: tuple[SideResult, ...]) -> str:
    return listed([f"{side.name}: {side.reason}" for side in sides], 2)


def _degraded(finding: str, text: str) -> FailoverJudgement:
    return FailoverJudgement(Opinion.DEGRADED, finding, text)
