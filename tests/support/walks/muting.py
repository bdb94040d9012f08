"""A walk of random scenarios: outages, silences, acknowledgements and failing channels.

Nothing muted is sent, every open incident is notified in the end, every notified incident is resolved, order
is kept, and `decide` never repeats a command that was applied.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any, Final

from msgspec import Struct
from scenarios.script import Event, Script
from scenarios.world import LONG_STEP_S, Process, World
from support.walks.driver import PEERS, Walk

from watchtower.core.commands import Command
from watchtower.core.decide import decide
from watchtower.core.ledger.incidents import Move, move
from watchtower.core.model import Incident, Level, MuteReason, NoticeKind, Notification, Outcome, Silence

CONFIG: Final = """\
notify:
  chat: {url: "json://192.0.2.9/", fallback: sms}
  mail: json://192.0.2.10/
  pager: json://192.0.2.11/
  sms: json://192.0.2.12/
escalation:
  oncall: [{notify: chat}, {after: 20s, notify: pager}]
services:
  web: {url: "https://web.example.com", interval: 1s, timeout: 1s, alert: [oncall, mail]}
  db: {url: "https://db.example.com", interval: 1s, timeout: 1s, alert: mail}
  shop: {url: "https://shop.example.com", interval: 1s, timeout: 1s, alert: chat, needs: [db]}
alerting: {hold: 2s, suppress: 30s}
"""
SERVICES: Final = ("web", "db", "shop")
CHANNELS: Final = ("chat", "mail", "pager", "sms")
MODES: Final = ("accepts", "accepts", "refuses", "loses answers", "is unreachable")
BEGINS_S, HEALS_S, RESTS_S = 5, 60, 140
UNANSWERED_MAX, REPEATED_AFTER_S = 3, 300
"""The limit on repeats of guarantee 12, with the figures of docs/reference/config.md."""
FOLLOW_UPS: Final = (NoticeKind.REMINDER, NoticeKind.ESCALATION)
WORSE_WHILE_SILENCED: Final = ("degrades", "silences", "fails")
SEQUENCES: Final = ((), WORSE_WHILE_SILENCED, (*("fails", "recovers") * 3, "silences", "fails"))
"""Events of one service that would seldom follow each other by chance."""


class MutingWalk(Walk):
    """Draws a script and runs it."""

    def run(self) -> None:
        """A minute of events. Then all channels work, and some services stay down."""
        random = self.random
        peers = PEERS if random.random() < 0.25 else PEERS[:1]
        sequence = list(self._sequence())
        down = {name for name in SERVICES if random.random() < 0.5} | {event.subject for event in sequence}
        turns = ("fails", "fails", "degrades", "recovers")
        events = [
            *(self._event(turns, SERVICES) for _ in range(random.randint(1, 8))),
            *sequence,
            *(self._action() for _ in range(random.randint(0, 6))),
            *(self._event(MODES, CHANNELS) for _ in range(random.randint(0, 5))),
        ]
        if len(peers) > 1 and random.random() < 0.5:
            events.append(Event(at_s=30.0, what="dies", subject="a"))
        world = CheckedWorld(peers, sorted(events, key=lambda event: event.at_s), down)
        self.steps = world.trace
        world.run()
        world.check_rest()

    def _event(self, kinds: tuple[str, ...], subjects: tuple[str, ...], **fields: Any) -> Event:
        at_s = self.random.randrange(BEGINS_S * 4, HEALS_S * 4) / 4
        return Event(
            at_s=at_s, what=self.random.choice(kinds), subject=self.random.choice(subjects), **fields
        )

    def _action(self) -> Event:
        choice = self.random.choice
        actions = {
            "silences": (choice((5.0, 20.0, 40.0)), (f"service={choice(SERVICES)}:", "known")),
            "maintains": (15.0, ("service=d*,w*:", "disks")),
            "ends": (0.0, (choice(("s1", "s2")),)),
            "acknowledges": (0.0, (choice("123"),)),
            "withdraws": (0.0, (choice("123"),)),
        }
        what, (number, args) = choice(list(actions.items()))
        return self._event((what,), ("ops",), number=number, args=args)

    def _sequence(self) -> Iterator[Event]:
        name, at_s = self.random.choice(SERVICES), self.random.randint(BEGINS_S, HEALS_S - 35)
        for what in self.random.choice(SEQUENCES):
            at_s += self.random.randint(2, 14) / 4
            fields = {"number": 10.0, "args": (f"service={name}:", "known")} if what == "silences" else {}
            yield Event(at_s=at_s, what=what, subject=name, **fields)


class Receipt(Struct, frozen=True, kw_only=True):
    """One notification that a channel received, alone or in a digest."""

    at_s: float
    channel: str
    item: Notification


class CheckedWorld(World):
    """The world of the scenarios, checked after every step."""

    def __init__(self, peers: tuple[str, ...], events: list[Event], down: set[str]) -> None:
        heal = [Event(at_s=HEALS_S, what="accepts", subject=name) for name in CHANNELS]
        ends = {name: "fails" if name in down else "recovers" for name in SERVICES}
        last = [Event(at_s=HEALS_S, what=what, subject=name) for name, what in ends.items()]
        script = Script(name="walk", text="", golden="", peers=peers, until_s=RESTS_S, config=CONFIG)
        script.events = [*events, *heal, *last]
        super().__init__(script)
        self.down = down
        self.got: list[Receipt] = []
        self.applied: list[Command] = []
        self._counted = dict.fromkeys(CHANNELS, 0)

    def submit(self, process: Process, command: Command) -> Any:
        answer = super().submit(process, command)
        if answer is not None and answer.ok:
            self.applied.append(command)
        return answer

    def step(self, process: Process) -> None:
        self.applied = []
        super().step(process)
        again = decide(process.state, process.settings, process.view, self.instant(process.name))
        repeated = [command for command in again if command in self.applied]
        assert not repeated, f"{self.now_s}: decided again although it is applied: {repeated}"
        for got in self._news():
            self.got.append(got)
            self._check_muted(got)

    def _news(self) -> Iterator[Receipt]:
        for name, channel in self.channels.items():
            for item in channel.received[self._counted[name] :]:
                if item.kind is NoticeKind.MISSED:  # it lists outages that have ended, and alerts none
                    continue
                for key in item.members or (item.id,):
                    told = self.state.notifications[key]
                    if told.kind.is_of_incident:
                        yield Receipt(at_s=self.now_s, channel=name, item=told)
            self._counted[name] = len(channel.received)

    def _check_muted(self, got: Receipt) -> None:
        """Silenced incidents get no notification, and acknowledged ones get no reminder."""
        incident = self.state.incidents[got.item.incident]
        if got.item.kind is NoticeKind.RESOLVED:
            return
        on = [one for one in self.state.silences.values() if self._is_on(one, incident.service)]
        assert not on, f"{got} although {on}"
        assert not (got.item.kind in FOLLOW_UPS and incident.ack), f"{got} although it is acknowledged"

    def _is_on(self, silence: Silence, service: str) -> bool:
        now_wall = self.instant().wall
        letters = {pattern[0] for matcher in silence.matchers for pattern in matcher.patterns}
        return silence.starts_wall <= now_wall < silence.ends_wall and service[0] in letters

    # ---- at rest

    def check_rest(self) -> None:
        """Check the final state. Only a lane whose repeats are limited gets more time, until its next one."""
        late = [item for item in self.state.notifications.values() if _awaits_repeat(item)]
        if late:
            parts = [self.state.notifications[key] for item in late for key in (item.id, *item.members)]
            self._check_lanes(but={(part.service, part.channel) for part in parts})
            due_s = max(item.settled_wall for item in late) + REPEATED_AFTER_S - self.instant().wall
            self.script.events, self.script.until_s = [], self.now_s + due_s + 2 * LONG_STEP_S
            self.run()
        self._check_lanes()

    def _check_lanes(self, but: Collection[tuple[str, str]] = ()) -> None:
        """What users must know once everything has healed, except on these (service, channel) lanes."""
        opened = {incident.service for incident in self.state.incidents.values() if incident.is_open}
        assert opened & set(SERVICES) == self.down, f"open is {opened}, down {self.down}"
        waiting = [item for item in self.state.notifications.values() if not item.stage.finished]
        waiting = [item for item in waiting if (item.service, item.channel) not in but]
        assert not waiting, f"unfinished at rest: {waiting}"
        for incident in self.state.incidents.values():
            for channel in CHANNELS:
                heard = [
                    got.item
                    for got in self.got
                    if (got.channel, got.item.incident) == (channel, incident.number)
                ]
                if (incident.service, channel) not in but:
                    _check_received(incident, channel, heard)
            if incident.is_open:
                self._check_notified(incident)

    def _check_notified(self, incident: Incident) -> None:
        """Every open incident is notified, unless it is grouped under an open cause."""
        why = incident.muted
        if why is not None and why.why is MuteReason.SUPPRESSED:
            assert self.state.incidents[why.root].is_open, f"folded into what is over: {incident}"
        elif why is None:
            heard = [got.item for got in self.got if got.item.incident == incident.number]
            assert heard, f"nobody knows of {incident}"
        else:
            raise AssertionError(f"still withheld: {incident}")


def _awaits_repeat(item: Notification) -> bool:
    outcomes = [attempt.outcome for attempt in item.attempts[-UNANSWERED_MAX:]]
    return not item.stage.finished and outcomes == [Outcome.AMBIGUOUS] * UNANSWERED_MAX


def _check_received(incident: Incident, channel: str, heard: list[Notification]) -> None:
    """A channel's messages about an incident must be in order, up to date, and include any recovery."""
    # A fallback that received one message is not guaranteed later updates.
    news = [item for item in heard if item.kind not in FOLLOW_UPS and not item.notice.instead_of]
    orders = [item.order for item in heard]
    assert orders == sorted(orders), f"{channel} heard of {incident} out of order: {heard}"
    ends = [index for index, item in enumerate(heard) if item.kind is NoticeKind.RESOLVED]
    if incident.is_open or not heard:
        assert not ends, f"{channel} heard the end of what is open: {incident}"
    else:
        assert ends, f"{channel} was told of {incident} and never that it is over: {heard}"
        assert ends[0] > 0 or heard[0].arrival, f"{channel} heard of the end only: {incident}"
        assert all(heard[index].kind is NoticeKind.RESOLVED for index in range(ends[0], len(heard)))
    if news and incident.is_open and not incident.is_flapping and not incident.muted:
        assert news[-1].kind is not NoticeKind.FLAPPING, f"{channel} was not told how it settled: {incident}"
        is_worse = move(news[-1].notice.level, incident.level) is Move.WORSENED
        assert not is_worse, f"{channel} does not know that it is worse: {incident}, {news[-1]}"
        assert news[-1].notice.level is not Level.UP
