"""A fault plan: what happens to the simulated cluster and when, drawn from a seed or kept in a text file.

A line such as `12.50 pause alerter for 6.00` gives the time, the fault, its target, and optionally a duration
and an amount. The target may be a role (`alerter`, `leader`, `follower`), which is resolved when the fault
occurs. injector.py applies the faults.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

FAULTS_S: Final = 60.0
IDEAL_FAULTS_S: Final = 30.0
"""Runs on the ideal log are shorter."""
HEALING_S: Final = 60.0
TRIES: Final = 10
FIRST_S: Final = 5.0
"""Faults start after the cluster has been founded, because founding is not under test."""
ROLES: Final = ("alerter", "alerter", "leader", "follower", "sender")
SERVICES: Final = ("web", "api", "db", "cache")
CHANNELS: Final = ("chat", "hook", "mail")
NODES: Final = tuple(f"node{number}" for number in range(1, 8))
PODS: Final = tuple(f"pod{number}" for number in range(1, 7))
"""With `features all`: services that are alike, and what Prometheus watches."""
LONG_OUTAGES: Final = ("search", "store", "orders")
"""With `outages long`: a service on its own, a cause, and its dependent. Only `outage` breaks them."""
FAILURES: Final = ("refuses", "hangs")


class Fault(Struct, frozen=True, kw_only=True):
    """One fault. It is instantaneous if `for_s` is 0. `much` is its amount, such as seconds or a rate."""

    at: float
    kind: str
    who: tuple[str, ...] = ()
    for_s: float = 0.0
    much: float = 0.0

    def line(self) -> str:
        """The fault as a line of text."""
        parts = [f"{self.at:.2f}", self.kind, *self.who]
        if self.for_s:
            parts += ["for", f"{self.for_s:.2f}"]
        if self.much:
            parts += ["much", f"{self.much:g}"]
        return " ".join(parts)


class Shape(Struct, frozen=True, kw_only=True):
    """The kind of cluster that a plan runs on.

    - `witness`: the peer that is a witness.
    - `profile`: the timing profile.
    - `reference`: what each peer checks its network against, a target `outside` or the other `peers`.
    - `hourly`: the hourly message limit of a channel, or 0 for none.
    - `partial`: how long a minority must see a failure before it is notified.
    - `repeat`: the reminder interval, or 0 for the default.
    - `heartbeat`: the probed service that the fault `config` turns into a heartbeat.
    - `features`: `all` adds dependencies, pagers, an escalation, a rotation and Prometheus; `groups` also
      adds the features of grouping.py; `ordinary` is the file of ordinary/file.py instead.
    - `placed`: how many peers probe each service (placement.py), or 0 for all.
    - `timers`: `short`, `default`, or the name of a mixture such as `mixed-17` (timers.py).
    - `outages`: `long` adds the services of LONG_OUTAGES, and the time to judge them.
    - `steps`: with `features all`, `pagers` makes the nodes escalate on their pager and to a second one.
    - `acks`: `pagers` passes acknowledgements on to the pagers.
    - `closed`: the service that is well while it cannot be reached.
    - `busy`: the most seconds that a job of the thread for alerting without a majority takes.
    - `services`: with `features ordinary`, the file has this many services of a history (histories/) instead.
    """

    witness: str = ""
    profile: str = "lan"
    reference: str = "outside"
    hourly: int = 0
    partial: int = 8
    repeat: int = 0
    heartbeat: str = ""
    features: str = ""
    placed: int = 0
    timers: str = "short"
    outages: str = "short"
    steps: str = ""
    acks: str = ""
    closed: str = ""
    busy: float = 0.0
    services: int = 0

    @property
    def has_groups(self) -> bool:
        """True with `features groups`."""
        return self.features == "groups"

    @property
    def is_ordinary(self) -> bool:
        """True with `features ordinary`."""
        return self.features == "ordinary"

    @property
    def has_all_features(self) -> bool:
        """True with `features all` or `features groups`."""
        return self.features in ("all", "groups")


class Plan(Struct, frozen=True, kw_only=True):
    """A seed, the number of peers, the faults in order of time. `expects`: which checker it once failed."""

    seed: int
    peers: int
    faults: tuple[Fault, ...]
    expects: str = ""
    without: tuple[str, ...] = ()
    """The faults of tests/planted/faults.py that are planted for this run."""
    needs: tuple[str, ...] = ()
    """The exemptions without which it fails."""
    shape: Shape = Shape()
    level: str = "raft"
    """`raft`, or `ideal` for the ideal log."""
    lasts: float = 0.0
    """For how many seconds faults are injected, or 0 for the default."""

    @property
    def faults_s(self) -> float:
        """The time of the healing."""
        return self.lasts or (FAULTS_S if self.level == "raft" else IDEAL_FAULTS_S)

    def text(self) -> str:
        """The plan as a readable file."""
        head = [f"seed {self.seed}", f"peers {self.peers}"]
        head += [f"level {self.level}"] if self.level != "raft" else []
        head += [f"lasts {self.lasts:g}"] if self.lasts else []
        usual = Shape()
        head += [
            f"{name} {value}"
            for name in Shape.__struct_fields__
            if (value := getattr(self.shape, name)) != getattr(usual, name)
        ]
        head += [f"without {' '.join(self.without)}"] if self.without else []
        head += [f"needs {' '.join(self.needs)}"] if self.needs else []
        head += [f"expects {self.expects}"] if self.expects else []
        return "\n".join([*head, *(fault.line() for fault in self.faults)]) + "\n"


def parse(text: str) -> Plan:
    """The plan that `Plan.text` wrote; lines that begin with # are comments."""
    head: dict[str, list[str]] = {}
    faults: list[Fault] = []
    for line in text.splitlines():
        words = line.split()
        if not words or words[0].startswith("#"):
            continue
        if words[0][0].isdigit():
            faults.append(_fault(words))
        else:
            head[words[0]] = words[1:]
    shape = {name: head[name][0] for name in Shape.__struct_fields__ if name in head}
    return Plan(
        seed=int(head["seed"][0]),
        peers=int(head["peers"][0]),
        faults=tuple(faults),
        expects=" ".join(head.get("expects", [])),
        without=tuple(head.get("without", [])),
        needs=tuple(head.get("needs", [])),
        level=head.get("level", ["raft"])[0],
        lasts=float(head.get("lasts", ["0"])[0]),
        shape=msgspec.convert(shape, Shape, strict=False),
    )


def _fault(words: list[str]) -> Fault:
    numbers = {"for": 0.0, "much": 0.0}
    rest = words[2:]
    while len(rest) >= 2 and rest[-2] in numbers:
        numbers[rest[-2]] = float(rest[-1])
        rest = rest[:-2]
    return Fault(
        at=float(words[0]), kind=words[1], who=tuple(rest), for_s=numbers["for"], much=numbers["much"]
    )


def load(path: Path) -> Plan:
    """The plan in a file."""
    return parse(path.read_text())


def tries(plan: Plan) -> tuple[Plan, ...]:
    """The plan with its own seed and the next ones.

    Whether a planted fault shows depends on the schedule, which any change to the product can alter.
    """
    return tuple(replace(plan, seed=plan.seed + number) for number in range(TRIES))


# ---- drawing


class Draw:
    """The random choices of one plan."""

    def __init__(self, random: Random, peers: tuple[str, ...]) -> None:
        self.random = random
        self.peers = peers

    def role(self) -> str:
        """A random target, usually a role."""
        return self.random.choice((*ROLES, *self.peers))

    def pair(self) -> tuple[str, ...]:
        """Two different peers."""
        return tuple(self.random.sample(self.peers, 2))

    def span(self, short_s: float, long_s: float) -> float:
        """A duration, more often short than long."""
        return round(short_s * float((long_s / short_s) ** self.random.random()), 2)

    def kind(self, kind: str, at: float) -> Fault:
        """One fault of a kind at a time."""
        return replace(KINDS[kind](self), at=round(at, 2), kind=kind)


def _on(who: tuple[str, ...] = (), for_s: float = 0.0, much: float = 0.0) -> Fault:
    return Fault(at=0.0, kind="", who=who, for_s=for_s, much=round(much, 4))


KINDS: Final[dict[str, Callable[[Draw], Fault]]] = {
    "reset": lambda d: _on(d.pair()),
    "lossy": lambda d: _on(d.pair(), d.span(2, 12)),
    "one-way": lambda d: _on(d.pair(), d.span(0.5, 12)),
    "delay": lambda d: _on(d.pair(), d.span(2, 20), d.span(0.02, 0.9)),
    "isolate": lambda d: _on((d.role(),), d.span(0.8, 25)),
    "split": lambda d: _on(tuple(d.random.sample(d.peers, len(d.peers) // 2)), d.span(0.8, 20)),
    "deaf": lambda d: _on((d.role(),), d.span(0.8, 15)),
    "mute": lambda d: _on((d.role(),), d.span(0.8, 15)),
    "ring": lambda d: _on((), d.span(2, 20)),
    "islands": lambda d: _on((), d.span(2, 20)),
    "leader-only": lambda d: _on(("leader", "follower"), d.span(2, 20)),
    "crash": lambda d: _on((d.role(),), d.span(0.3, 12)),
    "crash-in-write": lambda d: _on((d.role(),), d.span(0.3, 8), d.random.randint(1, 12)),
    "power-cut": lambda d: _on((), d.span(0.3, 3)),
    "majority-lost": lambda d: _on((d.role(),), d.span(2, 20)),
    "switch-off": lambda d: _on((d.role(),), d.span(2, 20)),
    "pause": lambda d: _on((d.role(),), d.span(0.5, 20)),
    "app-blocked": lambda d: _on((d.role(),), d.span(0.5, 9)),
    "slow-disk": lambda d: _on((d.role(),), d.span(2, 15), d.span(0.005, 1.0)),
    "full-disk": lambda d: _on((d.role(),), d.span(0.5, 12)),
    "sync-error": lambda d: _on((d.role(),), d.span(0.3, 8)),
    "clock-step": lambda d: _on((d.role(),), d.span(3, 20), d.random.choice((-3600, -20, -2, 2, 20, 3600))),
    "drift": lambda d: _on((d.role(),), 0.0, d.random.uniform(-5e-4, 5e-4)),
    "wipe": lambda d: _on((d.role(),), d.span(0.3, 6)),
    "damage": lambda d: _on((d.role(),), d.span(0.3, 6)),
    "drain": lambda d: _on((d.role(),), d.span(4, 20)),
    "transfer": lambda d: _on(("leader",)),
    "resize": lambda d: _on((d.random.choice(d.peers),), d.span(6, 25), d.random.choice((0, 1))),
    "compact": lambda d: _on((d.role(),)),
    "restart": lambda d: _on((d.role(),), d.span(0.3, 4)),
    "rolling-restart": lambda d: _on((), d.span(0.3, 2), d.span(2, 6)),
    "config": lambda d: _on((), 0.0, d.span(0.5, 6)),
    "own-file": lambda d: _on((d.role(),), d.span(2, 30)),
    "refuse": lambda d: _on(_channel(d), d.span(1, 20)),
    "forbid": lambda d: _on(_channel(d), d.span(1, 12)),
    "hang": lambda d: _on(_channel(d), d.span(1, 15)),
    "swallow": lambda d: _on(_channel(d), d.span(1, 15)),
    "lose-answer": lambda d: _on(_channel(d), d.span(0.5, 8)),
    "rate-limit": lambda d: _on(_channel(d), d.span(1, 10), d.random.choice((3, 8, 20))),
    "no-way-out": lambda d: _on((*_channel(d)[:1], d.role()), d.span(2, 20)),
    "drop": lambda d: _on(_channel(d), d.span(1, 20)),
    "fail": lambda d: _on((d.random.choice(SERVICES), d.random.choice(FAILURES)), d.span(4, 40)),
    "degrade": lambda d: _on((d.random.choice(SERVICES),), d.span(4, 40)),
    "worsen": lambda d: _on((d.random.choice(SERVICES),), d.span(10, 40)),
    "flap": lambda d: _on((d.random.choice(SERVICES),), d.span(5, 30), d.span(0.7, 6)),
    "sick": lambda d: _on((d.role(), d.random.choice(SERVICES)), d.span(5, 40)),
    "sick-all": lambda d: _on((d.role(),), d.span(5, 30), d.random.choice((0, 1))),
    "no-beat": lambda d: _on((), d.span(5, 30)),
}
"""Every kind of fault, and how to generate one.

Revisions are added by `with_revisions`, `slow-lookups` separately, and other user actions by together.py.
"""

HOST_KINDS: Final[dict[str, Callable[[Draw], Fault]]] = {
    "slow-disk": lambda d: _on((d.role(),), much=d.span(0.3, 8)),
    "slow-disks": lambda d: _on(much=d.span(0.2, 4)),
    "far-apart": lambda d: _on(much=d.span(0.2, 1.6)),
    "loses-large": lambda d: _on(d.random.choice(((), (), ("leader",), (d.role(),))), much=_size(d)),
    "sends-small": lambda d: _on((d.role(),), much=_size(d)),
}
"""Faults that slow the peers down without partitioning them."""
TROUBLED_HOSTS: Final = 0.2

WITNESSES: Final = 0.15
FAR_APART: Final = 0.08
"""The shares of plans with a witness among the peers, and with the timing of peers far apart."""
STORMS: Final = 0.15
"""The share of plans in which fault follows upon fault."""
SLOW_LOOKUPS: Final = 0.25
"""The share of plans with a slow resolver."""
TIMERS: Final = ("short", "default", "short", "mixed", "short")
"""The seeds take these in turn, so that any five in a row have all."""
STRETCHED_S: Final = 150.0
"""With other timers than the short ones, faults take three times as long, or this long in all."""
TARGET_KINDS: Final = ("fail", "degrade", "worsen", "flap", "sick")
DELIVERY_KINDS: Final = ("refuse", "hang", "swallow", "lose-answer", "rate-limit", "forbid", "no-way-out")
ALERTER_KINDS: Final = ("crash", "isolate", "pause", "restart", "crash-in-write", "mute", "deaf", "full-disk")


def _size(draw: Draw) -> int:
    """Heartbeats and renewals are smaller, reports and decisions often larger."""
    return draw.random.choice((450, 600, 900))


def _channel(draw: Draw) -> tuple[str, ...]:
    """A channel, for everybody or (one time in four) for some peer only."""
    channel = draw.random.choice(CHANNELS)
    return (channel, draw.role()) if draw.random.random() < 0.25 else (channel,)


def draw_plan(seed: int, peers: int, level: str = "raft") -> Plan:
    """The plan of a seed."""
    plan = with_long_outages(with_timers(short_plan(seed, peers, level)))
    return replace(plan, shape=replace(plan.shape, closed="api")) if seed % 4 == 3 else plan


def short_plan(seed: int, peers: int, level: str = "raft") -> Plan:
    """The faults of a seed, with short timers and without long outages. A search for a race needs no more."""
    return with_troubled_hosts(usual_plan(seed, peers, level))


def with_timers(plan: Plan) -> Plan:
    """The plan with the timers of its seed. Its faults are stretched, or slower probes would miss most."""
    timers = TIMERS[plan.seed % len(TIMERS)]
    if timers == "short":
        return plan
    # A route that groups has timers of its own.
    if timers == "mixed" or plan.shape.has_groups:
        shape = replace(plan.shape, timers=f"mixed-{plan.seed}", repeat=0)
    else:
        shape = replace(plan.shape, timers=timers, repeat=0, hourly=0, profile="lan")
    factor = min(3.0, STRETCHED_S / plan.faults_s)
    faults = tuple(_stretched(fault, factor) for fault in plan.faults)
    return replace(plan, shape=shape, faults=faults, lasts=round(plan.faults_s * factor))


def _stretched(fault: Fault, factor: float) -> Fault:
    much = round(fault.much * factor, 2) if fault.kind == "flap" else fault.much
    return replace(fault, at=round(fault.at * factor, 2), for_s=round(fault.for_s * factor, 2), much=much)


def with_long_outages(plan: Plan) -> Plan:
    """The plan with outages that begin among its faults, and outlast every allowance of the checkers.

    A cause that hangs has a dependent that refuses, and the reverse: one is confirmed long before the other.
    """
    random = Random(f"long outages {plan.seed}")  # noqa: S311 - a plan is repeated by its seed
    single, cause, dependent = LONG_OUTAGES
    single_at, cause_at = (round(random.uniform(FIRST_S, plan.faults_s - 2), 2) for _ in range(2))
    of_cause, of_dependent = random.sample(FAILURES, 2)
    of_single = random.choice(FAILURES)
    # Some causes end at about the time that it takes to confirm them.
    is_brief = plan.shape.timers == "default" and random.random() < 0.5
    kind, for_s = ("fail", round(random.uniform(5, 35), 2)) if is_brief else ("outage", 0.0)
    outages = (
        Fault(at=single_at, kind="outage", who=(single, of_single)),
        Fault(at=cause_at, kind=kind, who=(cause, of_cause), for_s=for_s),
        Fault(at=cause_at, kind=kind, who=(dependent, of_dependent), for_s=for_s),
    )
    ordered = tuple(sorted((*plan.faults, *outages), key=lambda fault: fault.at))
    return replace(plan, faults=ordered, shape=replace(plan.shape, outages="long"))


def usual_plan(seed: int, peers: int, level: str = "raft") -> Plan:
    """Incidents, the same few kinds again and again, and faults of the sender."""
    faults_s = FAULTS_S if level == "raft" else IDEAL_FAULTS_S
    random = Random(f"plan {seed} {peers}")  # noqa: S311 - a plan is repeated by its seed
    draw = Draw(random, names(peers))
    faults = [
        draw.kind(random.choice(TARGET_KINDS), random.uniform(FIRST_S, faults_s * 0.75)) for _ in range(3)
    ]
    # Each plan concentrates on a few kinds, so that a fault recurs while its effects last.
    dwelt = random.sample(sorted(KINDS), 5)
    count = random.randint(4, 10) if random.random() > STORMS else random.randint(12, 25)
    faults += [draw.kind(random.choice(dwelt), random.uniform(FIRST_S, faults_s - 2)) for _ in range(count)]
    kinds = sorted(KINDS)
    # One kind is chosen round-robin, so that a long series of seeds covers all kinds.
    extra = [*random.choices(kinds, k=random.randint(1, 3)), random.choice(RARE), kinds[seed % len(kinds)]]
    faults += [draw.kind(kind, random.uniform(FIRST_S, faults_s - 2)) for kind in extra]
    if random.random() < 0.7:
        faults += _blow(draw, random, faults_s)
    if random.random() < 0.25:
        faults += _left_behind(draw, random, faults_s)
    if random.random() < 0.2:
        faults += _forgotten(draw, random, faults_s)
    shape = Shape(
        witness=draw.peers[-1] if random.random() < WITNESSES else "",
        profile="wan" if random.random() < FAR_APART else "lan",
    )
    faults += _slow_lookups(Draw(Random(f"lookups {seed}"), draw.peers), faults_s)  # noqa: S311 - as above
    ordered = tuple(sorted(faults, key=lambda one: one.at))
    return Plan(seed=seed, peers=peers, faults=ordered, shape=shape, level=level)


def with_troubled_hosts(plan: Plan) -> Plan:
    """The plan, or in TROUBLED_HOSTS of the seeds a longer one with fewer faults and one of HOST_KINDS.

    These leave links and leader in place, and last long enough for an alert to be overdue.
    """
    random = Random(f"hosts {plan.seed}")  # noqa: S311 - a plan is repeated by its seed
    if random.random() >= TROUBLED_HOSTS:
        return plan
    draw, kind = Draw(random, names(plan.peers)), random.choice(sorted(HOST_KINDS))
    at = round(random.uniform(FIRST_S, 25.0), 2)
    trouble = replace(HOST_KINDS[kind](draw), at=at, kind=kind, for_s=round(random.uniform(20, 110), 2))
    service = random.choice(SERVICES)
    outage = Fault(
        at=round(at + random.uniform(0, 10), 2), kind="fail", who=(service, "refuses"), for_s=100.0
    )
    of_peers = KINDS.keys() - {*TARGET_KINDS, "no-beat"}
    others = [one for one in plan.faults if one.kind not in of_peers or random.random() < 0.3]
    ordered = tuple(sorted((*others, trouble, outage), key=lambda one: one.at))
    return replace(plan, faults=ordered, lasts=max(plan.lasts, FAULTS_S, round(at + trouble.for_s + 5)))


def with_revisions(plan: Plan) -> Plan:
    """The plan with some revisions, each close to one of its faults."""
    random = Random(f"revisions {plan.seed}")  # noqa: S311 - a plan is repeated by its seed
    draw = Draw(random, names(plan.peers))
    added = [
        Fault(
            at=round(max(FIRST_S, random.choice(plan.faults).at + random.uniform(-0.3, 0.1)), 2),
            kind=kind,
            who=(draw.role(),),
            for_s=draw.span(1, 10) if kind == "lack" else 0.0,
            much=random.choice((0, 1)) if kind == "revise" else 0,
        )
        for kind in ("revise", "revise", "revise", "revise", "release", "lack")
    ]
    return replace(plan, faults=tuple(sorted((*plan.faults, *added), key=lambda one: one.at)))


def _slow_lookups(draw: Draw, faults_s: float) -> list[Fault]:
    """The resolver of one peer or of all is slow. Its own random numbers leave the other faults alone."""
    random = draw.random
    if random.random() >= SLOW_LOOKUPS:
        return []
    fault = _on(random.choice(((), (draw.role(),))), draw.span(3, 40), random.choice((0.7, 5, 5)))
    return [replace(fault, at=round(random.uniform(FIRST_S, faults_s * 0.75), 2), kind="slow-lookups")]


def _blow(draw: Draw, random: Random, faults_s: float) -> list[Fault]:
    """A service fails while its channel is failing, and the alerter is hit before the alert is sent."""
    at = random.uniform(FIRST_S, faults_s * 0.6)
    service = random.choice(SERVICES)
    news = Fault(at=round(at, 2), kind="fail", who=(service, "refuses"), for_s=draw.span(15, 30))
    trouble = draw.kind(random.choice(DELIVERY_KINDS), at + 0.5)
    trouble = replace(
        trouble, who=(CHANNEL_OF[service],), for_s=max(trouble.for_s, 12.0), much=trouble.much or 8
    )
    if trouble.kind == "no-way-out":
        trouble = replace(trouble, who=(CHANNEL_OF[service], "alerter"))
    strike = replace(draw.kind(random.choice(ALERTER_KINDS), at + random.uniform(4, 9)), who=("alerter",))
    return [news, trouble, replace(strike, for_s=max(strike.for_s, 6.0))]


def _left_behind(draw: Draw, random: Random, faults_s: float) -> list[Fault]:
    """The leader is cut off with entries that nobody else has, and comes back to a log that was compacted."""
    at = round(random.uniform(FIRST_S, faults_s * 0.5), 2)
    lost = replace(draw.kind(random.choice(("isolate", "mute", "pause")), at), who=("leader",))
    lost = replace(lost, for_s=random.uniform(8, 16))
    return [lost, *(Fault(at=round(at + s, 2), kind="compact", who=("leader",)) for s in (4.0, 7.0))]


def _forgotten(draw: Draw, random: Random, faults_s: float) -> list[Fault]:
    """A peer comes back with an empty disk while another one, which it needs, has a fault of its own."""
    at = random.uniform(FIRST_S, faults_s * 0.7)
    one, other = draw.pair()
    wiped = replace(draw.kind(random.choice(("wipe", "damage")), at), who=(one,))
    trouble = draw.kind(random.choice(TROUBLES), max(FIRST_S, at + random.uniform(-3, 2)))
    return [wiped, replace(trouble, who=(other,))]


TROUBLES: Final = (
    "full-disk",
    "sync-error",
    "slow-disk",
    "pause",
    "mute",
    "deaf",
    "crash",
    "restart",
    "drain",
)
RARE: Final = (
    "config",
    "rolling-restart",
    "ring",
    "no-beat",
    "wipe",
    "damage",
    "drain",
    "transfer",
    "resize",
)
"""Kinds that occur at most once in a plan, or are often skipped, get an extra draw."""
CHANNEL_OF: Final = {"web": "chat", "api": "hook", "db": "mail", "cache": "chat"}


def names(peers: int) -> tuple[str, ...]:
    """The names of this many peers."""
    return tuple("abcde"[:peers])
