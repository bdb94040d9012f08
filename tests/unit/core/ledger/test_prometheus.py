"""Alerts from Prometheus: resends, ends, limits, matching and escalation."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, settings

from watchtower.core import commands as c
from watchtower.core.ledger import prometheus as ledger
from watchtower.core.model import Level, ServiceRow, Severity, State, Watch
from watchtower.core.records.prometheus import Alert, merged
from watchtower.core.rules import matching
from watchtower.core.schema.routes import Route
from watchtower.core.settings import EscalationStep
from watchtower.core.verdicts.prometheus import alert_verdict

SUBJECT = "alert/A/1"


def _sent(at_s: float, *, ends_s: float = 0, starts_s: float = 0) -> Alert:
    return Alert(
        labels={"team": "db", "service": "api", "severity": "page"},
        starts_wall=WALL + starts_s,
        ends_wall=WALL + (ends_s or at_s + 240),
        received_wall=WALL + at_s,
    )


def test_resends() -> None:
    """Every third is written, and the alert never expires before the sender said."""
    known, written = _sent(0), 0
    for sent in (_sent(at_s) for at_s in range(60, 3601, 60) for _ in "abc"):
        if new := merged(known, sent):
            known, written = new, written + 1
        assert sent.ends_wall <= known.expires_wall <= sent.ends_wall + 120
    assert written == 20


@pytest.mark.parametrize(
    ("later", "is_resolved"),
    [
        ([_sent(50, ends_s=50)], True),
        ([_sent(50, ends_s=53)], True),
        ([_sent(50, ends_s=50), _sent(49)], True),
        ([_sent(50, ends_s=50), _sent(55, starts_s=55), _sent(56, ends_s=50)], False),
        ([_sent(50, ends_s=50), _sent(100), _sent(110, ends_s=50)], False),
        ([_sent(3_660, ends_s=300), _sent(120)], False),
    ],
    ids=["end", "clock ahead", "late copy", "fires again", "second sender still fires", "peer ahead"],
)
def test_order_of_arrival(later: list[Alert], *, is_resolved: bool) -> None:
    """Copies that overtake each other neither reopen nor end an alert."""
    known = _sent(0)
    for sent in later:
        known = merged(known, sent) or known
    assert known.is_resolved is is_resolved


@pytest.mark.parametrize(("gate", "is_resolved"), [(4, True), (5, False)])
def test_a_peer_whose_clock_is_ahead_ends_no_alert(gate: int, *, is_resolved: bool) -> None:
    """It fires until the end that was sent. Peers that write version 4 keep what they store."""
    state = State(gate=gate)
    for sent in (_sent(0), _sent(3_660, ends_s=300), _sent(120)):
        state, _ = ledger.put(state, c.PutAlerts(alerts={SUBJECT: sent}))
        assert alert_verdict(state, SUBJECT, Watch(), WALL + 120).level is Level.DOWN
    assert state.alerts[SUBJECT].is_resolved is is_resolved


def test_gate_and_limit() -> None:
    """A full ledger still resolves alerts, which makes room."""
    many = c.PutAlerts(alerts={f"alert/A/{n}": _sent(0) for n in range(ledger.ALERTS_MAX)})
    assert ledger.put(State(gate=3), many)[0] == State(gate=3)
    state, _ = ledger.put(State(gate=4), many)
    command = c.PutAlerts(alerts={"alert/B/1": _sent(9), SUBJECT: _sent(9, ends_s=9)})
    for reason in (ledger.FULL, ""):
        state, answer = ledger.put(state, command)
        assert (answer.reason, len(state.alerts)) == (reason, ledger.ALERTS_MAX)
    assert "alert/B/1" in state.alerts


@pytest.mark.parametrize(
    ("since_s", "last_s", "level"), [(0, 999, Level.UP), (0, 9, Level.DOWN), (900, 999, Level.DOWN)]
)
def test_expiry(since_s: float, last_s: float, level: Level) -> None:
    state = State(alerts={SUBJECT: _sent(0)}, services={SUBJECT: ServiceRow(open=True)})
    watch = Watch(since_wall=WALL + since_s, last_wall=WALL + last_s)
    assert alert_verdict(state, SUBJECT, watch, WALL + 1000).level is level


@pytest.mark.parametrize("text", ["service=api", f"service={SUBJECT}", "severity=page", "severity=critical"])
def test_both_values_match(text: str) -> None:
    facts = matching.facts(SUBJECT, Level.DOWN, Severity.CRITICAL, settings(), _sent(0))
    rows = map(matching.read_text, (text, text.replace("=", "!=")))
    assert matching.Index(rows).fitting(facts) == [0]


def test_escalated_then_forgotten() -> None:
    """Its labels choose the escalation, and after its end it leaves the ledger."""
    steps = (EscalationStep(after_s=0, notify=("chat",)), EscalationStep(after_s=60, notify=("boss",)))
    routes = (Route(match=matching.read_text("team=db"), notify=("up",)),)
    wanted = settings(channels={"chat": "", "boss": ""}, routes=routes, escalations={"up": steps})
    book, now_s = Book(), instant(100).wall - WALL
    book.state = replace(book.state, gate=4)

    def passes(*boots: float) -> None:
        for boot in boots:
            for command in book.decided(wanted, boot)[0]:
                book.do("a", command)

    book.must("b", c.PutAlerts(alerts={SUBJECT: _sent(now_s)}))
    passes(100, 161, 162)
    assert [(one.kind, one.channel) for one in book.items(1)] == [("firing", "chat"), ("escalation", "boss")]
    book.must("b", c.PutAlerts(alerts={SUBJECT: _sent(now_s + 70, ends_s=now_s + 70)}))
    passes(171, 3_700)
    assert SUBJECT in book.state.services  # for as long as it may count towards flapping
    passes(3_900, 3_901)
    assert book.state.alerts == {}
    assert SUBJECT not in book.state.services
