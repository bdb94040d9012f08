"""A storm of independent failures: few messages, every service in one of them, at little cost.

The tests use the real `decide`, the real ledger and the real Claims of the alerter; the channel accepts
everything at once.
"""

from __future__ import annotations

import time
from typing import Final

import pytest
from msgspec.structs import replace
from support.core.builders import (
    NEVER_FLAPS,
    PEERS,
    Book,
    down,
    for_people,
    instant,
    peer_services,
    service,
    settings,
    view,
)

from watchtower.core.commands import encode
from watchtower.core.decide import decide
from watchtower.core.ledger import outbox
from watchtower.core.model import HOUR_S, ChannelRow, NoticeKind, Notification, Outcome, Vote
from watchtower.core.settings import Alerting, Settings
from watchtower.core.verdicts import evaluate
from watchtower.notify.delivery.claims import Claims
from watchtower.notify.delivery.recorder import Ending

MANY: Final = 500
PASS_S: Final = 0.25
STEP_S: Final = 0.05


class Storm:
    """Services that fail together, their alerter, and what its channel gets."""

    def __init__(self, many: int = MANY) -> None:
        self.names = [f"site-{number:05}" for number in range(many)]
        services = (*map(service, self.names), *peer_services())
        self.config: Settings = settings(*services, alerting=Alerting(flap=NEVER_FLAPS))
        self.book = Book()
        numbers = iter(range(1_000_000))
        self.sender = Claims("a", lambda: f"claim-{next(numbers)}")
        self.boot = 100.0
        self.view = view("a", 90.0)
        self.messages: list[Notification] = []
        self.notified: list[Notification] = []
        self.notified_boots: list[float] = []
        self.steps_s: list[float] = []
        self.passes_s: list[float] = []

    def fail(self, vote: Vote | None) -> None:
        """Set what every peer sees of all services."""
        for peer in PEERS:
            for begin in range(0, len(self.names), 200):
                part = dict.fromkeys(self.names[begin : begin + 200], vote)
                self.book.report(peer, part, full=False)

    def run(self, seconds: float, step_s: float = STEP_S) -> None:
        """Passes four times a second, steps of the sender in between."""
        for turn in range(round(seconds / step_s)):
            if turn % round(PASS_S / step_s) == 0:
                self._pass()
            self._step()
            self.boot += step_s

    def _pass(self) -> None:
        heard = replace(self.view, reported_boot=dict.fromkeys(PEERS, self.boot))
        held_verdicts = evaluate.observe(self.book.state, self.config, heard, instant(self.boot))
        self.view = replace(heard, held_verdicts=held_verdicts)
        began = time.thread_time()
        commands = decide(self.book.state, self.config, self.view, instant(self.boot))
        self.passes_s.append(time.thread_time() - began)
        for command in commands:
            encode(self.book.entry("a", command))
            self.book.must("a", command)

    def _step(self) -> None:
        """Everything that is ordered is done at once."""
        for _ in range(10):
            state, now = self.book.state, instant(self.boot)
            began = time.thread_time()
            orders = self.sender.step(state, state.row("a").session, self.config, now)
            self.steps_s.append(time.thread_time() - began)
            for claim in orders.claims:
                self.sender.note_answer(claim, self.book.do("a", claim), now)
            for settle in orders.settles:
                self.sender.note_answer(settle, self.book.do("a", settle), now)
            for order in orders.sends:
                self.messages.append(order.item)
                is_one = order.item.kind.is_of_incident
                self.notified += [order.item] if is_one else outbox.listed_members(state, order.item)
                self.notified_boots += [self.boot] * (len(self.notified) - len(self.notified_boots))
                self.sender.end_attempt(order, Ending(outcome=Outcome.ACCEPTED, detail=""), now)
            if not (orders.claims or orders.settles or orders.sends):
                return


@pytest.mark.slow
def test_five_hundred_at_once_are_few_messages() -> None:
    """The first alert is immediate and the rest take seconds. Each service is alerted and resolved once."""
    storm = Storm()
    storm.run(1.0)
    storm.fail(down())
    began = storm.boot
    storm.run(1.0)
    assert storm.messages, "the first alert leaves within a second"
    storm.run(9.0)
    assert {item.service for item in storm.notified} == set(storm.names)
    assert len(storm.notified) == MANY
    assert len(storm.messages) <= 10
    assert not any(outbox.is_unfinished(storm.book.state, x) for x in storm.book.state.notifications.values())
    before = len(storm.messages)
    storm.fail(None)
    storm.run(9.0)
    ends = [item.service for item in storm.notified if item.kind is NoticeKind.RESOLVED]
    assert sorted(ends) == storm.names
    assert len(storm.messages) - before <= 10
    assert storm.boot - began < 40.0


@pytest.mark.slow
def test_ninety_outages_after_a_busy_hour_are_all_notified(full: bool) -> None:
    """The channel has had its 120 messages, no fallback is there: each outage is notified within a minute."""
    count = 90 if full else 30  # thirty also last for several of the slowed messages
    storm = Storm(count)
    storm.config = for_people(storm.config)
    storm.run(0.5)
    full = ChannelRow(hour=int(instant(storm.boot).wall // HOUR_S), hour_sent=120)
    storm.book.state = replace(storm.book.state, channels={"chat": full})
    everybody, began = storm.names, {}
    for name in everybody:
        storm.names, began[name] = [name], storm.boot
        storm.fail(down())
        storm.run(6.5, step_s=PASS_S)
    storm.run(60.0, step_s=PASS_S)
    assert {item.service for item in storm.notified} >= set(everybody)
    notified_boot = {
        item.service: boot for item, boot in zip(storm.notified, storm.notified_boots, strict=True)
    }
    assert max(notified_boot[name] - began[name] for name in everybody) < 60.0
    assert len(storm.messages) <= count * 6.5 / 45.0 + 3


@pytest.mark.slow
def test_two_thousand_that_wait_cost_little() -> None:
    """The channel is failing. The backlog is merged into digests, so passes and steps stay fast."""
    storm = Storm(2_000)
    storm.run(0.5)
    rest = ChannelRow(retry_at_wall=instant(storm.boot).wall + 900.0, retry_after_s=900.0)
    storm.book.state = replace(storm.book.state, channels={"chat": rest})
    storm.fail(down())
    storm.run(8.0)
    assert storm.messages == []
    waiting = [item for item in storm.book.state.notifications.values() if not item.stage.finished]
    assert {item.kind for item in waiting} == {NoticeKind.DIGEST}
    assert sum(len(item.members) for item in waiting) == 2_000
    assert storm.book.state.shed == 0
    # Measured at 0.002 s a step; a step that compares every pair of them would take seconds.
    assert sorted(storm.steps_s)[len(storm.steps_s) // 2] < 0.1
