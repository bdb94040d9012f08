"""Plans in which all features meet under the faults of the usual plans, and how often each pair has met."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from random import Random
from typing import Final

from msgspec.structs import replace
from simulation import grouping, plans
from simulation.history import History
from simulation.plans import FAILURES, FAULTS_S, FIRST_S, NODES, PODS, Draw, Fault, Plan

LONG_LOSSES: Final = 0.2
"""The share of plans that have no majority for most of LONG_S."""
LONG_S: Final = 150.0
SLOWED: Final = 0.15
"""The share of plans whose channels soon reach their hourly limit."""
SPARED: Final = 0.25
"""The share of plans in which one peer sees a recovery that the others do not."""
FILTERED: Final = 0.35
"""The share of plans in which a channel refuses some messages for their content."""
GROUPED: Final = 0.5
GROUPED_FROM: Final = 100
"""The share of plans with `features groups`, from this seed on. Lower ones keep the plans that CI runs."""
ESCALATED: Final = 0.5
"""The share of the other plans from that seed on with `steps pagers`."""
HANDLED_FROM: Final = 200
HANDLED: Final = 0.3
"""The share of the plans from that seed on with `acks pagers`."""
NEEDS: Final = {"shop": "db", "login": "db", "cart": "cache"}
FEATURES: Final = (
    "dependencies", "silences", "maintenance", "acknowledgements", "rotations", "heartbeats", "alerts",
    "digests", "revisions", "experiments", "no majority", "groups", "inhibitions",
)  # fmt: skip
BRIEF_S: Final = 5.0
"""A digest or a revision counts as going on for this long before and after."""


def draw_plan(seed: int, peers: int, level: str) -> Plan:
    """The usual plan of the seed, with outages of many services and all that people do about them."""
    random = Random(f"together {seed} {peers}")  # noqa: S311 - a plan is repeated by its seed
    draw, plan = Draw(random, plans.names(peers)), plans.usual_plan(seed, peers)
    lasts = LONG_S if random.random() < LONG_LOSSES else FAULTS_S
    faults = [replace(one, at=round(one.at * lasts / FAULTS_S, 2)) for one in plan.faults]
    if lasts == LONG_S:
        lost = tuple(random.sample(draw.peers, peers // 2 + 1))
        kind, who = random.choice((("switch-off", lost), ("switch-off", lost), ("islands", ())))
        faults = random.sample(faults, len(faults) // 2)
        faults.append(_at(random.uniform(15, 45), kind, who, random.uniform(60, 120)))
    faults += _dependents(random, lasts) + _waves(random, lasts) + _others(draw, random, lasts)
    faults += _spared(Random(f"spared {seed}"), draw.peers, faults)  # noqa: S311 - as above
    faults += _filtered(Random(f"filtered {seed}"), faults)  # noqa: S311 - as above
    faults += _posts(Random(f"posts {seed}"), lasts)  # noqa: S311 - as above
    of_groups = _of_groups(Random(f"groups {seed}"), lasts) * (seed >= GROUPED_FROM)  # noqa: S311 - as above
    is_ungrouped = seed >= GROUPED_FROM and not of_groups
    worsening = _worsening(Random(f"worsening {seed}"), faults) * is_ungrouped  # noqa: S311 - as above
    handled = _handled(Random(f"handled {seed}"), faults) * (seed >= HANDLED_FROM)  # noqa: S311 - as above
    faults += of_groups + worsening + handled
    shape = replace(
        plan.shape,
        features="groups" if of_groups else "all",
        steps="pagers" if worsening else "",
        acks="pagers" if handled else "",
        hourly=random.choice((2, 4, 8)) if random.random() < SLOWED else 0,
        repeat=random.choice((0, 0, 40)),
    )
    ordered = tuple(sorted(faults, key=lambda one: one.at))
    plan = plans.with_troubled_hosts(replace(plan, faults=ordered, shape=shape, level=level, lasts=lasts))
    plan = plans.with_long_outages(plans.with_timers(plan))
    return plans.with_revisions(plan) if random.random() < 0.4 else plan


def _at(at: float, kind: str, who: tuple[str, ...] = (), for_s: float = 0.0, much: float = 0.0) -> Fault:
    return Fault(at=round(at, 2), kind=kind, who=who, for_s=round(for_s, 2), much=much)


def _dependents(random: Random, lasts: float) -> list[Fault]:
    """A cause fails with its dependents, and is muted or acknowledged."""
    faults = []
    for cause in sorted(set(NEEDS.values())):
        at, for_s = random.uniform(FIRST_S + 3, lasts * 0.5), random.uniform(15, lasts * 0.8)
        faults.append(_at(at, "fail", (cause, random.choice(FAILURES)), for_s))
        for name in (name for name, needed in NEEDS.items() if needed == cause):
            later_s = random.choice((0.0, 0.0, random.uniform(0, for_s)))
            longer_s = random.choice((0.0, 0.0, random.uniform(0, 40)))
            who = name, random.choice(FAILURES)
            faults.append(_at(at + later_s, "fail", who, for_s - later_s + longer_s + 0.1))
        kinds = (kind for kind in ("maintenance", "silence") if random.random() < 0.35)
        faults += (_at(max(FIRST_S, at + random.uniform(-8, 15)), kind, (cause,), for_s) for kind in kinds)
        if random.random() < 0.4:
            faults.append(_at(at + random.uniform(5, 20), "acknowledge", (cause,)))
    if random.random() < 0.6:
        at = random.uniform(FIRST_S, lasts * 0.6)
        faults.append(_at(at, "fail", ("shop", "refuses"), random.uniform(25, lasts)))
        faults.append(_at(at + random.uniform(6, 25), "acknowledge", ("shop",)))
    return faults


def _waves(random: Random, lasts: float) -> list[Fault]:
    """Many services and pods fail at once and recover one by one, while the next wave may begin."""
    faults = []
    for names in (NODES, NODES, PODS):
        at, for_s = random.uniform(FIRST_S, lasts - 10), random.uniform(10, 50)
        for name in random.sample(names, random.randint(len(names) - 2, len(names))):
            own_s = random.choice((for_s, random.uniform(6, for_s + 20)))
            faults.append(_at(at + random.uniform(0, 1), "fail", (name, "refuses"), own_s))
    return faults


def _worsening(random: Random, faults: list[Fault]) -> list[Fault]:
    """Most nodes are slow before they first fail."""
    if random.random() >= ESCALATED:
        return []
    outages = (one for one in faults if one.kind == "fail" and one.who[0] in NODES)
    first_at = {one.who[0]: one.at for one in sorted(outages, key=lambda one: -one.at)}
    return [
        _at(FIRST_S, "fail", (name, "slow"), max(at - FIRST_S - 0.02, 0.01))
        for name, at in first_at.items()
        if random.random() < 0.8
    ]


def _handled(random: Random, faults: list[Fault]) -> list[Fault]:
    """Outages that page are acknowledged, singly or by digest. Some of that is withdrawn and given again."""
    if random.random() >= HANDLED:
        return []
    found = []
    for outage in (one for one in faults if one.kind == "fail" and one.who[0] in (*NODES, *PODS, "shop")):
        at = outage.at + 5
        for kind in ("acknowledge", "withdraw", "acknowledge")[: random.randint(0, 3)]:
            at += random.uniform(0.2, 12)
            found.append(_at(at, kind, outage.who[:1]))
    of_nodes = [one for one in faults if one.kind == "fail" and one.who[0] in NODES]
    return found + [
        _at(one.at + random.uniform(6, 25), "acknowledge-all", one.who[:1])
        for one in random.sample(of_nodes, 3)
    ]


def _spared(random: Random, peers: Sequence[str], faults: list[Fault]) -> list[Fault]:
    """One peer, which is mostly cut off, reaches a service again while its outage goes on."""
    outages = [one for one in faults if one.kind == "fail" and one.who[0] not in PODS and one.for_s > 30]
    if not outages or random.random() >= SPARED:
        return []
    outage, peer = random.choice(outages), random.choice(peers)
    service, cut_at = outage.who[0], outage.at + random.uniform(0, 10)
    at, for_s = cut_at + random.uniform(5, 20), random.uniform(8, 25)
    wanted = (
        (1.0, _at(at, "spared", (peer, service), for_s)),
        (0.8, _at(cut_at, "isolate", (peer,), at - cut_at + for_s * random.uniform(0.7, 1.3))),
        (0.5, _at(at + random.uniform(0, for_s), "acknowledge", (service,))),
    )
    return [fault for share, fault in wanted if random.random() < share]


def _filtered(random: Random, faults: list[Fault]) -> list[Fault]:
    """A channel refuses what names one service of a wave, as that begins or ends."""
    outage = random.choice([one for one in faults if one.kind == "fail" and one.who[0] in NODES])
    at, who = (
        outage.at + random.choice((0, 0, outage.for_s)),
        (random.choice(("chat", "pager")), outage.who[0]),
    )
    return [_at(at, "filter", who, random.uniform(10, 25))] if random.random() < FILTERED else []


def _posts(random: Random, lasts: float) -> list[Fault]:
    """A post is published and corrected. All ledgers must stay equal, also after snapshots."""
    times = sorted(random.uniform(FIRST_S, lasts) for _ in range(2))
    faults = [_at(at, kind, ("shop",)) for at, kind in zip(times, ("post", "edit-post"), strict=True)]
    return faults if random.random() < 0.4 else []


def _of_groups(random: Random, lasts: float) -> list[Fault]:
    """A target fails during or before its source, members come late, and the added channels have troubles."""
    if random.random() >= GROUPED:
        return []
    target, source = random.choice(sorted(grouping.SOURCE_OF.items()))
    at = random.uniform(FIRST_S + 5, lasts - 35)
    faults = [
        _at(at, "fail", (source, "refuses"), random.uniform(25, 50)),
        _at(at + random.uniform(-5, 25), "fail", (target, "refuses"), random.uniform(10, 50)),
    ]
    faults += (
        _at(random.uniform(FIRST_S, lasts - 5), "fail", (name, "refuses"), random.uniform(4, 30))
        for name in random.sample(sorted(grouping.GROUP_OF), 3)
    )
    for channel in (one for one in grouping.CHANNELS if random.random() < 0.3):
        kind = random.choice(plans.DELIVERY_KINDS)
        faults.append(_at(random.uniform(FIRST_S, lasts - 15), kind, (channel,), random.uniform(2, 20), 8))
    return faults


def _others(draw: Draw, random: Random, lasts: float) -> list[Fault]:
    """The remaining features, and troubles of the pagers."""
    some = (*NODES, *PODS, "web", "shop")
    pagers = ("pager", "pager", "standby")
    wanted = (
        (0.5, "silence", (random.choice(some),), random.uniform(5, 40), 0),
        (0.5, "maintenance", (random.choice(some),), random.uniform(5, 40), 0),
        (0.3, "acknowledge", (random.choice(some),), 0, 0),
        (0.6, "swap", (random.choice(pagers),), random.uniform(5, 40), 0),
        (0.5, "no-beat", (), random.uniform(15, 40), 0),
        (0.4, "experiment", (random.choice(("web", "db", NODES[0])),), random.uniform(5, 20), 0),
        (0.2, "no-prometheus", (), random.uniform(25, 50), 0),
        (0.5, "slow", ("pager",), lasts, random.choice((0.3, 1.5))),
        (0.6, random.choice(plans.DELIVERY_KINDS), (random.choice(pagers),), draw.span(2, 20), 8),
    )
    return [
        _at(random.uniform(FIRST_S, lasts - 15), *fault)
        for share, *fault in wanted
        if random.random() < share
    ]


def pairs(history: History) -> list[str]:
    """The pairs of features that were active at the same time in a run."""
    spans: dict[str, list[tuple[float, float]]] = {feature: [] for feature in FEATURES}
    for feature, since, until in _spans(history):
        spans[feature].append((since, until))
    return [
        f"{one} + {other}"
        for one, other in combinations(FEATURES, 2)
        if any(a < d and c < b for a, b in spans[one] for c, d in spans[other])
    ]


def _spans(history: History) -> Iterator[tuple[str, float, float]]:
    named = {
        "silence": "silences",
        "maintenance": "maintenance",
        "acknowledged": "acknowledgements",
        "swap": "rotations",
        "experiment": "experiments",
    }
    yield from ((named[one.what], one.since, one.until) for one in history.spells if one.what in named)
    yield from (("heartbeats", *span) for span in history.failures("nightly"))
    yield from (("alerts", *span) for pod in PODS for span in history.failures(pod))
    linked = [("dependencies", *pair) for pair in NEEDS.items()]
    if history.shape.has_groups:
        linked += [("inhibitions", *pair) for pair in grouping.SOURCE_OF.items()]
        yield from (("groups", *span) for name in grouping.GROUP_OF for span in history.failures(name))
    for feature, name, cause in linked:
        both = ((max(a, c), min(b, d)) for a, b in history.failures(name) for c, d in history.failures(cause))
        yield from ((feature, since, until) for since, until in both if since < until)
    yield from (("no majority", one.at - 1, one.at) for one in history.seconds[5:] if not one.has_majority)
    digests = (one.at for one in history.deliveries if one.subject.startswith("[DIGEST]"))
    yield from (("digests", at - BRIEF_S, at + BRIEF_S) for at in digests)
    revised = (one.at for one in history.log.values() if "Revision" in type(one.entry.command).__name__)
    yield from (("revisions", at - BRIEF_S, at + BRIEF_S) for at in revised)
