"""The events of a run with their true times, recorded for the checkers.

The World and its processes write here while they run; nobody reads before the end. The trace is part of one
hash, so that two runs of a seed can be compared; its lines are kept only when asked for.
"""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Callable
from itertools import groupby, pairwise

from msgspec import Struct
from simulation.channels import Amended, Receipt
from simulation.exemptions import Exemptions, Span
from simulation.plans import Shape
from simulation.receivers import Delivery

from watchtower.core.commands import Answer, Entry
from watchtower.core.ledger import state_machine as ledger_apply
from watchtower.core.model import Incident, Level, State
from watchtower.peer import quorum_loss


def cell(current: Level | None, verdict: Level) -> str:
    """The name of a cell of the incident table."""
    return f"{current.value if current is not None else 'none'} > {verdict.value}"


class Applied(Struct, frozen=True, kw_only=True):
    """One log entry: its index, its content, when it was first applied, and its effect."""

    number: int
    entry: Entry
    at: float
    process: str
    ok: bool


class Ack(Struct, frozen=True, kw_only=True):
    """A proposal that was answered: `text` is the entry, `applied` what its proposer had applied by then."""

    at: float
    process: str
    text: str


class Proposal(Struct, frozen=True, kw_only=True):
    """Something a process proposed, and its own boot clock then."""

    at: float
    boot: float
    process: str
    text: str


class Tenure(Struct, kw_only=True):
    """A period in which a process considered itself the alerter. `until` may have been cut short."""

    process: str
    peer: str
    since: float
    until: float


class Let(Struct, frozen=True, kw_only=True):
    """A record of who sent the first byte of a notification, and when by which clock."""

    at: float
    boot: float
    process: str
    peer: str
    channel: str
    delivery_id: str
    is_after_tenure: bool = False
    """The sender's lease had run out, as far as it could know."""


class Outage(Struct, frozen=True, kw_only=True):
    """One second in which a service fails.

    The service `cluster` is the monitoring itself, which fails when nobody has a majority; `peer/a` fails
    when peer a runs another file than the alerter. `notifiers`: peers that probe it, know the cluster and
    reach one of its channels. `untroubled`: when nobody can notify, the places that still look healthy
    (signs.py).
    """

    at: float
    service: str
    notifiers: tuple[str, ...]
    untroubled: tuple[str, ...] = ()


class Second(Struct, frozen=True, kw_only=True):
    """One second of the world.

    `down`: what every probe finds down, or should be alerted by its job or Prometheus. `failing`: also what
    is slow, or looks broken to some peer. `accepting`: the channels that accept messages from any peer.
    `senders`: the peers that see the services and may vote on them; `needed`: how many of them can end any
    incident. `is_steady`: all that run are such peers, and have been for a while, with or without a majority.
    `entries`: how much of the log each running peer has applied.
    """

    at: float
    down: frozenset[str]
    failing: frozenset[str]
    accepting: frozenset[str]
    has_majority: bool
    senders: tuple[str, ...]
    needed: int
    is_steady: bool
    entries: dict[str, int]

    @property
    def watchers(self) -> int:
        """How many peers see the services."""
        return len(self.senders)


class Spell(Struct, kw_only=True):
    """A period such as a fault, a pause or a loss of the majority. `until` is infinite while it lasts."""

    what: str
    who: str
    since: float
    until: float = float("inf")
    id: str = ""


class LifeSpan(Struct, kw_only=True):
    """One process from birth to death."""

    id: str
    peer: str
    born: float
    died: float = float("inf")
    how: str = ""


class Published(Struct, frozen=True, kw_only=True):
    """What customers read of one service at the end of a run: its outages, and its downtime."""

    outages: tuple[Span, ...]
    down_s: int


class History:
    """The facts of one run."""

    def __init__(self, *, keeps_trace: bool = False) -> None:
        self.now: Callable[[], float] = lambda: 0.0
        self.shape = Shape()
        self.log: dict[int, Applied] = {}
        self.clashes: list[str] = []
        self.acks: list[Ack] = []
        self.proposals: list[Proposal] = []
        self.tenures: list[Tenure] = []
        self.receipts: list[Receipt] = []
        self.amended: list[Amended] = []
        self.deliveries: list[Delivery] = []
        self.seconds: list[Second] = []
        self.accepted_unconfirmed: list[tuple[float, str, str]] = []
        """What peers recorded as accepted outside the ledger: when, by which channel, and the delivery id."""
        self.exemptions = Exemptions()
        self.lets: list[Let] = []
        self.spells: list[Spell] = []
        self.outages: list[Outage] = []
        self.processes: dict[str, LifeSpan] = {}
        self.truth: list[tuple[float, str, str]] = []
        """Each actual change of a service: the time, the service and its new condition."""
        self.pods: dict[str, str] = {}
        """The pod of each alert from Prometheus by its subject, even if it never reached the ledger."""
        self.misled: list[tuple[str, str, float, float]] = []
        """Who saw which service wrongly, from when to when."""
        self.first_success: dict[str, float] = {}
        self.first_up: dict[str, float] = {}
        """By service, when a probe first succeeded, and when a peer first showed it as up."""
        self.swallowed: list[Receipt] = []
        """Messages that were not delivered, although their senders cannot know that."""
        self.rejected: list[Receipt] = []
        self.unsearched: list[tuple[float, str, str]] = []
        """(time, process, delivery id) of searches that a channel did not answer."""
        self.asked: list[tuple[float, str, str, float]] = []
        """A channel asked to wait: when, which process, for which delivery, for how long."""
        self.members: tuple[str, ...] = ()
        """The members after the newest entry that anybody has applied."""
        self.terms = 0
        self.slower_s = 0.0
        """How much longer than in production detection may take, because the loops run less often."""
        self.step_s = quorum_loss.STEP_EVERY_S
        """How often a peer decides what to send without a majority. It is longer on the ideal log."""
        self.sync_s = 0.0
        """The longest sync while all disks were slow."""
        self.pause_s = 0.0
        """How long users may wait for a critical alert because a channel is slowed down."""
        self.calm_service = ""
        self.calm_at = 0.0
        """The service that fails after the healing, and when it fails."""
        self.published: dict[str, Published] = {}
        self.certificate: tuple[float, float, float] | None = None
        """From when the sites have a certificate that expires soon, when it is renewed, and its expiry."""
        self.problems: list[str] = []
        self.finals: dict[str, State] = {}
        self.final_conditions: dict[str, str] = {}
        self.statuses: dict[str, str] = {}
        self.peaks: Counter[str] = Counter()
        self.cells: Counter[str] = Counter()
        self.faults: Counter[str] = Counter()
        self.refused_faults: Counter[str] = Counter()
        self.healed_at = 0.0
        self.clock_set_at = 0.0
        """When a wall clock last jumped: the peer is unhealthy for half a minute after it."""
        self.ended_at = 0.0
        self.trace: list[str] | None = [] if keeps_trace else None
        self._hash = 0

    @property
    def trace_hash(self) -> str:
        """A hash that is equal for identical runs."""
        return f"{self._hash:08x}"

    def note(self, line: str) -> None:
        """One line of the trace."""
        text = f"{self.now():10.4f} {line}"
        self._hash = zlib.crc32(text.encode(), self._hash)
        if self.trace is not None:
            self.trace.append(text)

    def problem(self, what: str) -> None:
        """Record a problem that fails the run regardless of the checkers."""
        self.note(f"PROBLEM {what}")
        self.problems.append(f"{self.now():.2f} {what}")

    def peak(self, what: str, value: float) -> None:
        """Record the maximum of a size."""
        self.peaks[what] = max(self.peaks[what], round(value))

    def begin(self, what: str, who: str) -> None:
        """A spell begins, unless it lasts already."""
        if not any(spell.until == float("inf") for spell in self.of(what, who)):
            self.spells.append(Spell(what=what, who=who, since=self.now()))

    def end(self, what: str, who: str) -> None:
        """A spell is over, if there is one."""
        for spell in self.of(what, who):
            spell.until = min(spell.until, self.now())

    def of(self, what: str, who: str) -> list[Spell]:
        """All spells of one kind of one peer."""
        return [spell for spell in self.spells if (spell.what, spell.who) == (what, who)]

    def is_during(self, what: str, who: str, at: float) -> bool:
        """Whether such a spell lasted at that time."""
        return any(spell.since <= at <= spell.until for spell in self.of(what, who))

    def spans(self, what: str, *who: str) -> list[Span]:
        """The times of such spells of these peers, channels or services; if none is named, of all."""
        spells = (spell for spell in self.spells if spell.what == what)
        return [(spell.since, spell.until) for spell in spells if not who or spell.who in who]

    def when(self, holds: Callable[[Second], object]) -> list[Span]:
        """The times in which something was true of each second."""
        runs = groupby(self.seconds, lambda second: bool(holds(second)))
        periods = (list(seconds) for is_true, seconds in runs if is_true)
        return [(seconds[0].at, seconds[-1].at) for seconds in periods]

    def hindrances(self, *channels: str) -> list[Span]:
        """The faults of peers, links and these channels."""
        return self.spans("fault", "", *channels)

    def cuts(self, peer: str, other: str) -> list[Span]:
        """The times in which packets between two peers were lost, in either direction."""
        return self.spans("cut", f"{peer} {other}", f"{other} {peer}")

    def is_cut(self, peer: str, other: str, at: float) -> bool:
        """Whether packets between two peers were lost then."""
        return any(since <= at <= until for since, until in self.cuts(peer, other))

    def absences(self, peer: str) -> list[Span]:
        """The times between the processes of a peer."""
        lives = [life for life in self.processes.values() if life.peer == peer]
        return [(life.died, following.born) for life, following in pairwise(lives)]

    def starts_with_wrong_clock(self, *processes: str) -> list[Span]:
        """From the start of these processes, or of any, under a wrong clock until that was set right."""
        lives = [self.processes[name] for name in processes or self.processes]
        return [
            (life.born, until)
            for life in lives
            for since, until in self.spans("clock", life.peer)
            if since <= life.born <= until
        ]

    def wrong_clocks(self) -> list[Span]:
        """The times in which a host had a wrong clock, or a peer still went by one."""
        return [*self.spans("clock"), *self.spans("wrong time")]

    def permanent_errors(self, *channels: str) -> list[Span]:
        """The moments at which one of the channels answered with an error that a person must mend."""
        errors = (answer for answer in self.rejected if answer.mode == "forbids")
        return [(answer.at, answer.at) for answer in errors if answer.channel in channels]

    def running(self, at: float) -> set[str]:
        """The peers that had a process then."""
        return {one.peer for one in self.processes.values() if one.born <= at < one.died}

    def majority_beside(self, peer: str, at: float) -> set[str]:
        """The peers with a majority that this one could ask then, if it ran and had none itself."""
        awake = {name for name in self.running(at) if not self.is_during("paused", name, at)}
        majority = {name for name in awake if not self.is_during("no quorum", name, at)}
        return {name for name in majority if peer in awake - majority and not self.is_cut(peer, name, at)}

    def later_notices(self) -> list[Delivery]:
        """The notices of a lost majority that follow the end of another."""
        ended_at = min((one.at for one in self.deliveries if one.ends_notice), default=float("inf"))
        return [one for one in self.deliveries if one.is_notice and one.at > ended_at]

    def mutes(self, service: str) -> list[Spell]:
        """The silences and maintenance that were asked for, whether or not they reached the log."""
        return [*self.of("silence", service), *self.of("maintenance", service)]

    def failures(self, service: str) -> list[tuple[float, float]]:
        """The periods in which the service was unhealthy."""
        spans: list[tuple[float, float]] = []
        for at, condition in ((at, condition) for at, name, condition in self.truth if name == service):
            is_failing = bool(spans) and spans[-1][1] == float("inf")
            if is_failing and condition == "well":
                spans[-1] = spans[-1][0], at
            elif not is_failing and condition != "well":
                spans.append((at, float("inf")))
        return spans

    def seen_failing(self, service: str) -> list[Span]:
        """The times in which the service was unhealthy, or some peer saw it wrongly."""
        failures = [(since, min(until, self.ended_at)) for since, until in self.failures(service)]
        return failures + [(since, until) for _, name, since, until in self.misled if name == service]

    def applier(self, process: str) -> Callable[[State, Entry], tuple[State, Answer]]:
        """The ledger's apply for one process: it applies, and notes what was applied where."""

        def apply(state: State, entry: Entry) -> tuple[State, Answer]:
            after, answer = ledger_apply.apply(state, entry)
            if after.entries not in self.log:
                self.members = after.members
                self._check_archived(state, after, answer)
            self.applied(process, after.entries, entry, ok=answer.ok)
            return after, answer

        return apply

    def _check_archived(self, before: State, after: State, answer: Answer) -> None:
        """Exactly the incidents that leave the ledger go to the archive, and only when they have ended."""
        if before.incidents is not after.incidents:
            left = before.incidents.keys() - after.incidents.keys()
            if left != {
                one.number for one in answer.for_archive if isinstance(one, Incident) and not one.is_open
            }:
                self.clash(f"entry {after.entries}: the archive does not get incidents {sorted(left)}")

    def applied(self, process: str, number: int, entry: Entry, *, ok: bool) -> None:
        """Record that a process applied an entry at an index."""
        known = self.log.get(number)
        if known is None:
            self.log[number] = Applied(number=number, entry=entry, at=self.now(), process=process, ok=ok)
            self.note(f"entry {number} {type(entry.command).__name__} of {entry.by} {ok}")
        elif known.entry != entry or known.ok != ok:
            self.clash(
                f"entry {number}: {process} applied {entry.command}, "
                f"{known.process} had {known.entry.command}"
            )

    def clash(self, text: str) -> None:
        """Two computations that must agree do not."""
        if len(self.clashes) < 20:
            self.clashes.append(f"{self.now():.2f} {text}")
