"""A walk of three real `Claims` over the real outbox: no message is late, repeated or out of order.

Proposals are delayed, lost or duplicated. A peer may crash, act on an old state, or pause for longer than a
claim lasts, even just before the first byte. An oracle opens and closes incidents and assigns senders.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from msgspec import Struct
from support.core.builders import WALL, Book, settings
from support.walks.driver import PEERS, Inbox, Log, Walk

from watchtower.core import commands as c
from watchtower.core.commands import Claim, Entry, Settle
from watchtower.core.model import Instant, Notification, Outcome, Stage
from watchtower.notify.delivery.claims import Claims, Found, Sending, Trace
from watchtower.notify.delivery.recorder import Ending

ORACLE: Final = "o"
CONFIG: Final = settings(peers=(ORACLE, *PEERS))
TURNS: Final = 500
ANSWER_S: Final = 2.0
SEND_MAX_S: Final = 9.5
PAUSES_S: Final = (6.0, 20.0, 40.0)
LATE_S: Final = (3.0, 12.0, 30.0)
DEAF_S: Final = (3.0, 8.0)


class Flying(Struct, kw_only=True):
    """An entry that has been proposed but not yet appended."""

    entry: Entry
    due: float


class Attempt(Struct, kw_only=True):
    """A message in flight: ordered, perhaps on the wire, perhaps arrived. Times are real ones."""

    order: Sending
    begins: float
    takes_s: float
    fate: str
    has_begun: bool = False
    has_arrived: bool = False


class Actor:
    """One peer with its Claims; `boot` changes with every process."""

    def __init__(self, name: str, rate: float) -> None:
        self.name = name
        self.rate = rate
        self.boots = count(1)
        self.ids = count(1)
        self.at = 0
        self.paused_until = 0.0
        self.deaf_until = 0.0
        self.begin()

    def begin(self) -> None:
        """A new process that knows nothing but the log."""
        self.boot_id = f"{self.name}{next(self.boots)}"
        self.sender = Claims(self.name, lambda: f"{self.boot_id}.{next(self.ids)}")
        self.waiting: list[tuple[int, Claim | Settle, float]] = []
        self.attempts: list[Attempt] = []

    def now(self, real: float) -> Instant:
        """This machine's clocks at a real time."""
        return Instant(wall=WALL + real, boot=1000.0 + real * self.rate)


class ClaimsWalk(Walk):
    """The log, the network, the channel, and three actors."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.book = Book(peers=(ORACLE, *PEERS))
        self.log = Log(self.book.state)
        self.actors = {name: Actor(name, self.random.choice((0.9995, 1.0, 1.0005))) for name in PEERS}
        self.flying: list[Flying] = []
        self.numbers = count(1)
        self.real = 0.0
        self.rights: dict[str, tuple[str, float]] = {}
        self.unsettled: dict[str, str] = {}
        self.inbox = Inbox(self.log)
        self.wire: list[Attempt] = []

    def run(self) -> None:
        """In each turn time passes, entries and messages arrive, and every peer that runs acts."""
        for _ in range(TURNS):
            self.real += self.random.choice((0.05, 0.2, 0.2, 0.7, 1.5))
            self._deliver()
            self._oracle()
            for actor in self.actors.values():
                self._trouble(actor)
                if self.real >= actor.paused_until:
                    self._act(actor)
            self._arrivals()
            self._expiries()

    # ---- the log

    def _propose(self, actor: Actor, command: c.Command) -> int:
        row = self.log.states[actor.at].row(actor.name)
        session = row.session if row.boot_id == actor.boot_id else 0
        seq = next(self.numbers)
        entry = Entry(v=1, by=actor.name, boot=actor.boot_id, seq=seq, session=session, command=command)
        luck = self.random.random()
        for _ in range(0 if luck < 0.05 else 2 if luck < 0.12 else 1):
            late = self.random.random() < 0.12
            delay_s = self.random.choice(LATE_S) if late else self.random.uniform(0.01, 0.3)
            self.flying.append(Flying(entry=entry, due=self.real + delay_s))
        return seq

    def _deliver(self) -> None:
        due = [one for one in self.flying if one.due <= self.real]
        self.flying = [one for one in self.flying if one.due > self.real]
        for one in sorted(due, key=lambda one: one.due):
            self.log.append(one.entry)

    # ---- what should be notified, and by whom

    def _oracle(self) -> None:
        self.book.state, seen = self.log.head, len(self.book.entries)
        item = self._somebody_elses()
        luck = self.random.random()
        if luck < 0.1 and not self.log.head.service("web").open:
            self.book.do(ORACLE, self.book.opening())
        elif luck < 0.08 and self.log.head.service("web").open:
            self.book.do(ORACLE, self.book.closing())
        elif item is not None:
            wanted = self.random.choice(PEERS)
            self.book.do(ORACLE, c.Assign(epoch=self.log.head.lease.epoch, id=item.id, sender=wanted))
        for entry in self.book.entries[seen:]:
            self.log.append(entry)

    def _somebody_elses(self) -> Notification | None:
        """The notifications whose sender will not act, and occasionally any that are waiting."""
        for item in self.log.head.notifications.values():
            idle = item.sender == ORACLE or self.real < self.actors[item.sender].paused_until
            if not item.stage.finished and (idle or self.random.random() < 0.02):
                return item
        return None

    # ---- what an actor does

    def _trouble(self, actor: Actor) -> None:
        luck = self.random.random()
        if luck < 0.004:
            begun = [attempt for attempt in actor.attempts if attempt.has_begun]
            held = {attempt.order.item.id for attempt in begun} | set(self._unsettled_of(actor))
            self.inbox.may_repeat |= held
            actor.begin()
        elif luck < 0.02:
            actor.paused_until = self.real + self.random.choice(PAUSES_S)
        elif luck < 0.03:
            actor.deaf_until = self.real + self.random.choice(DEAF_S)

    def _unsettled_of(self, actor: Actor) -> list[str]:
        return [item for claim_id, item in self.unsettled.items() if claim_id.startswith(f"{actor.boot_id}.")]

    def _act(self, actor: Actor) -> None:
        self._apply(actor)
        now, state = actor.now(self.real), self.log.states[actor.at]
        row = state.row(actor.name)
        if row.boot_id != actor.boot_id:
            join = c.Join(boot_id=actor.boot_id, version="", command_version=1, at_wall=now.wall)
            self._propose(actor, join)
            return
        orders = actor.sender.step(state, row.session, CONFIG, now)
        for claim in orders.claims:
            self._submit(actor, claim)
            self.rights[claim.claim_id] = (actor.name, now.boot + claim.hold_ms / 1000)
        for settle in orders.settles:
            self._submit(actor, settle)
        for search in orders.searches:
            actor.sender.end_search(search, Found(trace=Trace.UNKNOWN))
        for order in orders.sends:
            self._order(actor, order)
        self._progress(actor)

    def _submit(self, actor: Actor, command: Claim | Settle) -> None:
        """Propose, and wait a while for the answer."""
        actor.waiting.append((self._propose(actor, command), command, self.real + ANSWER_S))

    def _apply(self, actor: Actor) -> None:
        """Apply some or all of the log, and answer this process's proposals."""
        last = len(self.log.states) - 1 if self.real >= actor.deaf_until else actor.at
        upto = last if self.random.random() < 0.8 else self.random.randint(actor.at, last)
        answers = {
            entry.seq: answer
            for entry, answer in self.log.applied[actor.at : upto]
            if entry.boot == actor.boot_id
        }
        actor.at = upto
        still = []
        for seq, command, deadline in actor.waiting:
            if seq in answers or self.real >= deadline:
                actor.sender.note_answer(command, answers.get(seq), actor.now(self.real))
            else:
                still.append((seq, command, deadline))
        actor.waiting = still

    def _order(self, actor: Actor, order: Sending) -> None:
        fates = ("accepted",) * 6 + ("lost", "ambiguous", "refused", "refused")
        attempt = Attempt(
            order=order,
            begins=self.real + self.random.uniform(0.0, 0.1),
            takes_s=self.random.choice((0.1, 0.1, 1.0, 4.0, SEND_MAX_S)),
            fate=self.random.choice(fates),
        )
        actor.attempts.append(attempt)
        if self.random.random() < 0.05:
            actor.paused_until = self.real + self.random.choice(PAUSES_S)

    def _progress(self, actor: Actor) -> None:
        """Send first bytes through the fence, and report the attempts that have ended."""
        now, state = actor.now(self.real), self.log.states[actor.at]
        session = state.row(actor.name).session
        for attempt in tuple(actor.attempts):
            order = attempt.order
            if not attempt.has_begun and self.real >= attempt.begins:
                if not actor.sender.may_send(state, session, order, now.boot):
                    actor.attempts.remove(attempt)
                    actor.sender.end_attempt(order, Ending(outcome=Outcome.NOT_SENT, detail=""), now)
                    continue
                attempt.has_begun, attempt.begins = True, self.real
                self.wire.append(attempt)
                self.unsettled[order.item.claim_id] = order.item.id
                if attempt.fate in ("lost", "ambiguous"):
                    self.inbox.may_repeat.add(order.item.id)
            elif attempt.has_begun and self.real >= attempt.begins + attempt.takes_s:
                actor.attempts.remove(attempt)
                outcomes = {"accepted": Outcome.ACCEPTED, "refused": Outcome.REJECTED}
                outcome = outcomes.get(attempt.fate, Outcome.AMBIGUOUS)
                actor.sender.end_attempt(order, Ending(outcome=outcome, detail=""), now)

    # ---- what arrives, and what must hold

    def _arrivals(self) -> None:
        for attempt in tuple(self.wire):
            arrival = attempt.begins + attempt.takes_s
            if self.real < arrival:
                continue
            self.wire.remove(attempt)
            if attempt.fate in ("accepted", "lost"):
                self._receive(attempt.order, arrival)
            else:
                self.unsettled.pop(attempt.order.item.claim_id, None)

    def _receive(self, order: Sending, arrival: float) -> None:
        item = order.item
        # The applied claim determines the right to send, regardless of what the sender believed.
        name, until_boot = self.rights[item.claim_id]
        self.inbox.receive(item, (item,), has_claim=self.actors[name].now(arrival).boot <= until_boot)

    def _expiries(self) -> None:
        """A repeat is allowed if a used claim expired before its outcome reached the log."""
        for claim_id, identifier in tuple(self.unsettled.items()):
            name, until_boot = self.rights[claim_id]
            item = self.log.head.notifications.get(identifier)
            if item is None or item.claim_id != claim_id or item.stage is not Stage.CLAIMED:
                # It was settled or taken over. A takeover is valid only if the claim had already expired.
                self.unsettled.pop(claim_id)
            elif self.actors[name].now(self.real).boot > until_boot:
                self.inbox.may_repeat.add(identifier)
