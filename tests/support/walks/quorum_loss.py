"""A walk of the real `QuorumLoss` while peers die and the network is partitioned.

One peer of each partition notifies, nothing is sent twice, every alert is resolved, and every record follows
the transition table. There is no log without a majority, so `Partitions` stands in for it, second by second.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import combinations

from msgspec.structs import replace
from support.core.builders import WALL, down, instant, service, settings
from support.walks.driver import PEERS, Walk

from watchtower.core.alerting.context import Context
from watchtower.core.model import (
    Incident,
    Level,
    Notice,
    NoticeKind,
    Notification,
    ServiceRow,
    Stage,
    State,
    Verdict,
)
from watchtower.core.quorum_loss.flapping import STABLE_S
from watchtower.core.quorum_loss.majority import LOST_S
from watchtower.core.quorum_loss.peer_answers import PRESENT_S
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.quorum_loss.turns import ASK_EVERY_S, AWAY_S, HANDOVER_S
from watchtower.core.settings import CLUSTER_SUBJECT, WithoutQuorum
from watchtower.core.status import ClusterStatus, Content, Outgoing, OwnVotes, UnconfirmedAlert
from watchtower.core.view import HeldVerdict, View

SERVICES = ("web", "db")
ALERTS = (Content.NO_MAJORITY, Content.DOWN)
SETTLED_S = 2
"""A vote changes this long after the service does."""
ANSWERED_S = 1
SENT_S = 2
SHARED_S = int(ASK_EVERY_S) + 3
"""A peer learns of the alerts of another that it reaches within this time."""
KNOWN_S = int(LOST_S) + SHARED_S
"""A peer that has just lost the majority needs this long to learn that one exists elsewhere."""
AGREED_S = int(PRESENT_S + HANDOVER_S) + SHARED_S
"""Peers that have reached each other for this long agree on the sender."""


class QuorumLossWalk(Walk):
    """With `is_impaired`, the Raft of a peer may also be stuck, or its channels unreachable."""

    def __init__(self, seed: int, names: tuple[str, ...] = PEERS, *, is_impaired: bool = False) -> None:
        super().__init__(seed)
        self.names = names
        self.is_impaired = is_impaired

    def run(self) -> None:
        """Up to 25 events, then heal."""
        self.play([self._event() for _ in range(self.random.randint(1, 25))])

    def _event(self) -> tuple[str, object, int]:
        peer, name = self.random.choice(self.names), self.random.choice(SERVICES)
        groups = [self.random.randint(0, 2) for _ in self.names]
        events = [("kill", peer), ("start", peer), ("part", groups), ("fail", name), ("recover", name)]
        if self.is_impaired:
            events += [("stuck", peer), ("mute", peer)]
        return *self.random.choice(events), self.random.randint(1, self.random.choice((5, 90, 90)))

    def play(self, script: list[tuple[str, object, int]]) -> None:
        """Run and check a script: what happens, to what, and how many seconds pass after it."""
        self.steps = [str(event) for event in script]
        world = Partitions(self.names)
        world.run(20)
        for act, what, seconds in script:
            if act == "part":
                world.groups = dict(zip(self.names, what, strict=True))
            elif act in ("stuck", "mute"):
                getattr(world, act).symmetric_difference_update({what})
            elif act != "start" or what in world.dead:
                getattr(world, act)(what)
            world.run(seconds)
        world.heal()
        world.run(200)
        if not all(machine.is_idle for machine in world.machines.values()):
            world.run(int(STABLE_S))
        if self.is_impaired:
            check_defers_to_majority(world)
        else:
            check_sent_once_and_resolved(world)
        left = [alert for machine in world.machines.values() for alert in machine.alerts if alert.subjects]
        assert not left, f"open after healing: {left}"


@dataclass(frozen=True)
class Message:
    """One message that users got."""

    at: int
    by: str
    content: Content
    subjects: tuple[str, ...]
    alerts: tuple[str, ...]
    channel: str
    may_repeat: bool


@dataclass
class Partitions:
    """`groups` says who reaches whom, `dead` who does not run, `mute` who reaches no channel."""

    names: tuple[str, ...]
    after_s: float = 30.0
    policy: str = "alert"
    channels: dict[str, str] = field(default_factory=lambda: {"chat": ""})
    now: int = 0
    groups: dict[str, int] = field(default_factory=dict)
    dead: set[str] = field(default_factory=set)
    stuck: set[str] = field(default_factory=set)
    mute: set[str] = field(default_factory=set)
    failing: dict[str, int] = field(default_factory=dict)
    recovered: dict[str, int] = field(default_factory=dict)
    told: list[Message] = field(default_factory=list)
    ledger: dict[str, int] = field(default_factory=dict)
    """What the ledger has notified, and when it was resolved; 0 while it is open."""
    resolved: list[tuple[str, int]] = field(default_factory=list)
    """Every resolution by the ledger: the service and the time."""
    failed: list[tuple[str, int]] = field(default_factory=list)
    """The start of every outage: the service and the time."""
    absences: list[tuple[str, int]] = field(default_factory=list)
    """Who started when, without knowing that its file was up to date."""
    together: list[frozenset[frozenset[str]]] = field(default_factory=list)
    """The groups of running peers in each second."""
    governed: list[frozenset[str]] = field(default_factory=list)
    """The peers that had a majority in each second."""

    def __post_init__(self) -> None:
        self._numbers = itertools.count(1)
        quorum = WithoutQuorum(after_s=self.after_s, policy=self.policy, notify=next(iter(self.channels)))
        watched = tuple(map(service, SERVICES))
        made = (settings(*watched, me=name, peers=self.names, channels=self.channels) for name in self.names)
        self._configs = {
            one.me: replace(one, cluster=replace(one.cluster, without_quorum=quorum)) for one in made
        }
        self.machines: dict[str, QuorumLossSender] = {}
        self._files: dict[str, tuple[UnconfirmedAlert, ...]] = dict.fromkeys(self.names, ())
        self._stepped_wall = dict.fromkeys(self.names, 0.0)
        self._outdated: dict[str, tuple[str, ...] | None] = dict.fromkeys(self.names)
        self._due: list[tuple[int, str, QuorumLossSender, object]] = []
        self.groups = self.groups or dict.fromkeys(self.names, 0)
        for name in self.names:
            self.start(name)

    # ---- what happens

    def start(self, name: str) -> None:
        """A process of the peer starts, with what its file says."""
        self.dead.discard(name)
        self.machines[name] = QuorumLossSender(
            name,
            lambda: f"m{next(self._numbers)}",
            self._files[name],
            self._stepped_wall[name],
            maybe_outdated=self._outdated[name],
        )
        if WALL + self.now - self._stepped_wall[name] > AWAY_S:
            self.absences.append((name, self.now))

    def kill(self, name: str) -> None:
        """Kill the peer. Its messages and requests in flight are lost."""
        self.dead.add(name)

    def fail(self, name: str) -> None:
        """A service goes down."""
        if name not in self.failing:
            self.failing[name] = self.now
            self.failed.append((name, self.now))

    def recover(self, name: str) -> None:
        """It is up again."""
        if self.failing.pop(name, None) is not None:
            self.recovered[name] = self.now

    def part(self, *groups: Iterable[str]) -> None:
        """From now on only those of one group reach each other."""
        self.groups = {name: number for number, group in enumerate(groups) for name in group}

    def heal(self) -> None:
        """Restart and reconnect all peers, and repair all channels and services."""
        self.part(self.names)
        self.mute.clear()
        self.stuck.clear()
        for name in tuple(self.dead):
            self.start(name)
        for name in tuple(self.failing):
            self.recover(name)

    def run(self, seconds: int) -> None:
        """Let time pass."""
        for _ in range(seconds):
            self.now += 1
            living = [name for name in self.names if name not in self.dead]
            self.together.append(
                frozenset(
                    frozenset(name for name in living if self.groups[name] == number)
                    for number in set(self.groups.values())
                )
            )
            self.governed.append(frozenset(name for name in living if self.has_quorum(name)))
            self._write_ledger()
            for at, name, machine, what in [one for one in self._due if one[0] <= self.now]:
                self._due.remove((at, name, machine, what))
                if name not in self.dead and self.machines[name] is machine:
                    self._ended(name, machine, what)
            for name in living:
                self._step(name, self.machines[name])

    # ---- one peer

    def reached(self, name: str) -> list[str]:
        """The others that answer it over HTTP."""
        return [
            one
            for one in self.names
            if one != name and one not in self.dead and self.groups[one] == self.groups[name]
        ]

    def has_quorum(self, name: str) -> bool:
        """Whether Raft has a majority around this peer."""
        if name in self.stuck or name in self.dead:
            return False
        linked = 1 + sum(one not in self.stuck for one in self.reached(name))
        return 2 * linked > len(self.names)

    def _step(self, name: str, machine: QuorumLossSender) -> None:
        now = instant(float(self.now))
        up = [one not in self.stuck and name not in self.stuck for one in self.reached(name)]
        status = ClusterStatus(
            leader="a" if self.has_quorum(name) else "",
            links={one: one in self.reached(name) for one in self.names if one != name} if all(up) else {},
            had_quorum=True,
        )
        if self.has_quorum(name):  # links of stuck peers do not count
            status = replace(status, links=dict.fromkeys((one for one in self.names if one != name), True))
        elif name in self.stuck:
            status = replace(status, links=dict.fromkeys((one for one in self.names if one != name), False))
        settled = {one: since for one, since in self.failing.items() if self.now - since >= SETTLED_S}
        own = OwnVotes(
            down={one: down(WALL + since) for one, since in settled.items()},
            up=frozenset(
                one
                for one in SERVICES
                if one not in self.failing and self.now - self.recovered.get(one, -99) >= SETTLED_S
            ),
        )
        context = Context(self._state(), self._configs[name], self._view(name), now)
        for outgoing in machine.step(context, status, own):
            self._due.append((self.now + SENT_S, name, machine, outgoing))
        assert not machine.illegal_move, f"states.TRANSITIONS lacks a move: {machine.illegal_move}"
        self._files[name] = machine.alerts
        self._stepped_wall[name] = machine.stepped_wall
        self._outdated[name] = machine.maybe_outdated
        asking = any(isinstance(what, dict) and who == name for _, who, _, what in self._due)
        if not asking and machine.start_poll_if_due(now):
            answers = {one: self.machines[one].answer() for one in self.reached(name)}
            self._due.append((self.now + ANSWERED_S, name, machine, answers))

    def _ended(self, name: str, machine: QuorumLossSender, what: object) -> None:
        now = instant(float(self.now))
        if isinstance(what, dict):
            machine.on_answers(what, now)
            return
        assert isinstance(what, Outgoing)
        taken_by = "" if name in self.mute else what.channels[0]
        machine.sending.record_outcome(what, taken_by, now)
        self._files[name] = machine.alerts
        if taken_by:
            alerts = tuple(alert.id for alert in what.alerts)
            is_retry = what.is_retry(taken_by)
            self.told.append(Message(self.now, name, what.content, what.subjects, alerts, taken_by, is_retry))

    # ---- with a majority, the ledger sends alerts and recoveries

    def _write_ledger(self) -> None:
        if not any(map(self.has_quorum, self.names)):
            return
        for name, since in self.failing.items():
            if self.now - since > SETTLED_S:
                self.ledger[name] = 0
        for name, ended in self.ledger.items():
            if not ended and name not in self.failing:
                self.ledger[name] = self.now
                self.resolved.append((name, self.now))

    def _state(self) -> State:
        incidents, items = {}, {}
        for number, (name, ended) in enumerate(self.ledger.items(), 1):
            said = Notice(level=Level.DOWN, reason="", since_wall=WALL, at_wall=WALL + ended)
            incidents[number] = Incident(
                number=number,
                service=name,
                level=Level.DOWN,
                reason="",
                since_wall=WALL,
                opened_wall=WALL,
                closed_wall=WALL + ended if ended else 0.0,
            )
            items[name] = Notification(
                id=name,
                order=number,
                incident=number,
                service=name,
                kind=NoticeKind.RESOLVED if ended else NoticeKind.FIRING,
                channel="chat",
                lane=name,
                sender="a",
                notice=said,
                stage=Stage.DELIVERED,
            )
        rows = {one.service: ServiceRow(incident=one.number, open=one.is_open) for one in incidents.values()}
        return State(incidents=incidents, notifications=items, services=rows, last_incident=len(incidents))

    def _view(self, name: str) -> View:
        held_verdicts = {}
        for one in SERVICES:
            level = Level.DOWN if one in self.failing else Level.UP
            verdict = Verdict(level=level, reason="")
            held_verdicts[one] = HeldVerdict(verdict=verdict, level=level, since_boot=0.0, held_boot=0.0)
        return View(me=name, started_boot=0.0, held_verdicts=held_verdicts)


# ---- invariants


def check_sent_once_and_resolved(world: Partitions) -> None:
    """Two peers send the same alert only if neither could know of the other. Every alert is resolved."""
    # Use the first recovery. A later one may belong to another alert about the same service.
    ends = {
        (alert, one): told
        for told in reversed(world.told)
        if told.content is Content.RESOLVED
        for alert in told.alerts
        for one in told.subjects
    }
    for (subject, first), (same, second) in combinations(news(world), 2):
        ended = ends.get((first.alerts[0], subject))
        is_marked = second.may_repeat and first.alerts == second.alerts
        if subject != same or is_marked or (ended is not None and ended.at <= second.at):
            continue
        if is_new_outage(world, subject, first, second):
            continue
        # A peer that was away cannot know whether the others have reported an end meanwhile.
        if any(who == second.by and first.at - SENT_S <= at <= second.at for who, at in world.absences):
            continue
        assert first.by != second.by, (first, second)  # also after a quick restart
        assert not could_know(world, first, second), (first, second)
    for subject, told in news(world):
        is_taken_over = subject != CLUSTER_SUBJECT and subject in world.ledger
        assert (told.alerts[0], subject) in ends or is_taken_over, told


def check_defers_to_majority(world: Partitions) -> None:
    """While a majority answers, a peer outside it sends nothing about services."""
    for told in world.told:
        if told.content is Content.DOWN or (
            told.content is Content.RESOLVED and CLUSTER_SUBJECT not in told.subjects
        ):
            assert not knew_of_majority(world, told), told


def is_new_outage(world: Partitions, subject: str, first: Message, second: Message) -> bool:
    """Whether the ledger or a peer sent a recovery, and the service then failed again (guarantees 31, 32)."""
    ends = (told for told in world.told if told.content is Content.RESOLVED)
    recoveries = [*world.resolved, *((one, told.at) for told in ends for one in told.subjects)]
    return any(
        one == other == subject and first.at < resolved <= failed < second.at
        for one, resolved in recoveries
        for other, failed in world.failed
    )


def longest(world: Partitions, first: str, second: str, since: int, until: int) -> int:
    """The longest stretch of that time in which `second` reached `first` and had a reason to query it."""
    found, run, spell = 0, 0, slice(max(since, 0), until)
    for groups, governed in zip(world.together[spell], world.governed[spell], strict=True):
        is_reached = any({first, second} <= group for group in groups)
        run = run + 1 if is_reached and second not in governed else 0
        found = max(found, run)
    return found


def could_know(world: Partitions, first: Message, second: Message) -> bool:
    """Whether the second sender had time to learn of the first, or to agree with it on who sends."""
    heard = longest(world, first.by, second.by, first.at, second.at) >= SHARED_S
    return heard or longest(world, first.by, second.by, first.at - AGREED_S, first.at) >= AGREED_S


def news(world: Partitions) -> list[tuple[str, Message]]:
    """All new alerts, by subject."""
    return [(one, told) for told in world.told if told.content in ALERTS for one in told.subjects]


def knew_of_majority(world: Partitions, told: Message) -> bool:
    """Whether a peer without a majority could reach one with a majority the whole time before it sent."""
    began = told.at - SENT_S
    spell = list(zip(world.together, world.governed, strict=True))[began - KNOWN_S : began]
    return all(
        told.by not in governed and any(told.by in group and group & governed for group in groups)
        for groups, governed in spell
    )
