"""Plans in which a peer is without a majority for long enough to send unconfirmed messages.

Each adds one schedule to the faults of a usual plan, with outages around the loss and the return.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random
from typing import Final

from msgspec.structs import replace
from simulation import audience, configuration, delays, placement, plans, together
from simulation.plans import FAILURES, FIRST_S, SERVICES, Fault, Plan
from simulation.rules import clock

TOGETHER: Final = 0.15
PLACED: Final = 0.12
"""The shares of plans with all features, and with placement. Some have both."""
KEPT: Final = 0.5
"""The share of a plain plan's own faults that stay. With all of them, few losses would take their course."""
BUSY_FROM: Final = 100
BUSY_S: Final = (0.0, 0.1, 0.5, 1.0)
"""From that seed on, plans have one of these as `busy`. The checkers allow no extra time for it."""

Schedule = Callable[[Random, Plan, float], list[Fault]]


def draw_plan(seed: int, peers: int, level: str) -> Plan:
    """The plan of a seed. With placement, it has five peers."""
    random = Random(f"losses {seed}")  # noqa: S311 - a plan is repeated by its seed
    plan = _usual_plan(random, seed, peers, level)
    weights: dict[Schedule, int] = {
        _lost: 16,
        _flapping: 1,
        _refused: 2,
        _stranded: 19 if plan.shape.placed else 0,
        _removed: 19 if level == "raft" else 0,  # the ideal log has fixed members
    }
    (schedule,) = random.choices(list(weights), list(weights.values()))
    at = random.uniform(FIRST_S + 5, 25)
    added = schedule(random, plan, at)
    back_at = max(fault.at + fault.for_s for fault in added)
    added += _outages(random, plan, at, back_at)
    if seed >= BUSY_FROM:
        plan = replace(plan, shape=replace(plan.shape, busy=random.choice(BUSY_S)))
    lasts = max(plan.faults_s, round(back_at + 15))
    spread = [replace(fault, at=round(fault.at * lasts / plan.faults_s, 2)) for fault in plan.faults]
    return replace(plan, faults=tuple(sorted(spread + added, key=lambda fault: fault.at)), lasts=lasts)


def _usual_plan(random: Random, seed: int, peers: int, level: str) -> Plan:
    is_placed = random.random() < PLACED
    peers = placement.PEERS if is_placed else peers
    if random.random() < TOGETHER:
        plan = together.draw_plan(seed, peers, level)
    else:
        plan = plans.with_timers(plans.usual_plan(seed, peers, level))
        plan = replace(plan, faults=tuple(fault for fault in plan.faults if random.random() < KEPT))
    return replace(plan, shape=replace(plan.shape, placed=3)) if is_placed else plan


def _fault(at: float, kind: str, who: tuple[str, ...], for_s: float) -> Fault:
    return Fault(at=round(max(at, FIRST_S), 2), kind=kind, who=who, for_s=round(for_s, 2))


def _outages(random: Random, plan: Plan, lost_at: float, back_at: float) -> Iterator[Fault]:
    """Each begins or ends near the loss, the first unconfirmed messages, or the return."""
    sends_at = lost_at + delays.handover_s(plan.shape)
    moments = (lost_at, sends_at, (sends_at + back_at) / 2, back_at, back_at + 10)
    for service in (name for name in SERVICES if name != "api"):  # the schedules use that one
        since, until = sorted(at + random.uniform(-10, 5) for at in random.sample(moments, 2))
        yield _fault(since, "fail", (service, random.choice(FAILURES)), until - since + 1)


def _overdue_s(plan: Plan) -> float:
    """After this long, the checkers demand a message about `api`, whatever the fault."""
    return audience.found_s(plan.shape, "api") + clock.TROUBLED_S + 15


def _loss(random: Random, plan: Plan, at: float, for_s: float) -> list[Fault]:
    """No peer has a majority. With full disks, they still reach each other over HTTP."""
    kind = random.choice(("switch-off", "switch-off", "full-disk", "islands"))
    if kind == "islands":
        return [_fault(at, kind, (), for_s)]
    lost = random.sample(plans.names(plan.peers), plan.peers // 2 + 1)
    return [_fault(at, kind, (peer,), for_s + random.uniform(0, 5)) for peer in lost]


def _lost(random: Random, plan: Plan, at: float) -> list[Fault]:
    """One loss, with an outage that it does not outlast by much."""
    for_s = delays.handover_s(plan.shape) + random.uniform(5, 45)
    outage = _fault(at + 1, "fail", ("api", "refuses"), for_s * random.uniform(0.6, 1.2))
    return [*_loss(random, plan, at, for_s), outage]


def _flapping(random: Random, plan: Plan, at: float) -> list[Fault]:
    """The same loss three or four times, with time for an all-clear in between."""
    for_s = delays.handover_s(plan.shape)
    loss, every_s = _loss(random, plan, at, for_s), for_s + random.uniform(22, 35)
    return [
        replace(fault, at=round(at + turn * every_s, 2))
        for turn in range(random.choice((3, 4)))
        for fault in loss
    ]


def _refused(random: Random, plan: Plan, at: float) -> list[Fault]:
    """After its notice, the sender reaches no channel. The next peer must report an outage."""
    noticed_s, for_s = delays.handover_s(plan.shape) + random.uniform(0, 10), _overdue_s(plan)
    lost = plans.names(plan.peers)[plan.peers // 2 :]
    channels = configuration.channels(plan.shape)
    return [
        *(_fault(at, "full-disk", (peer,), noticed_s + for_s) for peer in lost),
        *(_fault(at + noticed_s, "no-way-out", (channel, "a"), for_s) for channel in channels),
        _fault(at + noticed_s, "fail", ("api", "refuses"), for_s),
    ]


def _stranded(random: Random, plan: Plan, at: float) -> list[Fault]:
    """The only peers that may probe a failing service are out of the log. It may recover before they do."""
    for_s = _overdue_s(plan)
    out_s = for_s * random.choice((0.9, 1.1, 2.0))
    disks = (_fault(at, "full-disk", (peer,), out_s) for peer in placement.PINNED["api"])
    return [*disks, _fault(at + random.uniform(-10, 10), "fail", ("api", "refuses"), for_s)]


def _removed(random: Random, plan: Plan, at: float) -> list[Fault]:
    """A peer is removed for long. Mostly it is cut off then, and has sent alerts of its own."""
    peer, alone_s = random.choice(plans.names(plan.peers)), delays.handover_s(plan.shape) + 5
    faults = [
        _fault(at + 10, "resize", (peer,), alone_s + random.uniform(25, 40)),
        _fault(at + 1, "fail", ("api", "refuses"), alone_s + random.uniform(-5, 40)),
    ]
    return [*faults, _fault(at, "isolate", (peer,), alone_s)] if random.random() < 0.75 else faults
