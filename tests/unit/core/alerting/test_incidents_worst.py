"""An incident from its first failure to its end, decided by the real alerter: what is remembered of it."""

from __future__ import annotations

import msgspec
import pytest
from support.core.builders import PEERS, WALL, Book, for_people, service, settings

from watchtower.core import commands as c
from watchtower.core.model import Incident, Level, NoticeKind, Opinion, Outcome, Severity, Vote
from watchtower.notify.messages.render import render

CONFIG = for_people(settings(service("web")))


def outage(*steps: str) -> Book:
    """The ledger after each step, which has the votes of a, b and c. Steps are five minutes apart."""
    book = Book()
    for number, step in enumerate(steps, 1):
        for peer, word in zip(PEERS, step.split(), strict=True):
            vote = Vote(
                opinion=Opinion(word), text=f"{word} in step {number}", since_wall=WALL + number * 300
            )
            book.report(peer, {"web": vote})
        for command in book.decided(CONFIG, number * 300 + 200)[0]:
            book.must("a", command)
        for item in book.items(1):
            if not item.stage.finished and book.claim(item).ok:
                book.settle(item, Outcome.ACCEPTED)
    return book


def summary(incident: Incident) -> tuple[Level, Severity, str, str]:
    """Level, severity, reason and what a saw."""
    return incident.level, incident.severity, incident.reason, incident.evidence[0].text


DOWN, SLOW, UP = "down down down", "degraded degraded degraded", "up up up"


@pytest.mark.parametrize(
    ("steps", "seen"),
    [
        ((DOWN, SLOW, UP), "down in step 1"),
        ((SLOW, DOWN, SLOW, UP), "down in step 2"),
        ((DOWN, SLOW, DOWN, UP, UP), "down in step 3"),
    ],
    ids=["eases", "worsens and eases", "down twice"],
)
def test_it_is_resolved_at_its_worst(steps: tuple[str, ...], seen: str) -> None:
    """The ledger and the recovery have level, severity, reason and evidence of when it was last down."""
    book = outage(*steps)
    incident, recovery = book.state.incidents[1], book.items(1)[-1]
    assert summary(incident) == (Level.DOWN, Severity.CRITICAL, "3 of 3 peers see it down", seen)
    assert (recovery.kind, recovery.notice.severity) == (NoticeKind.RESOLVED, Severity.CRITICAL)
    facts = dict(render(recovery, book.state, CONFIG).facts)
    assert (facts["Was"], facts["Last error"]) == ("3 of 3 peers see it down", seen)
    assert b"worst" not in msgspec.json.encode(book.state), "a resolved incident holds its evidence once"


def test_while_it_is_open_it_has_its_current_level() -> None:
    """Routing, reminders and the next `worsened` go by that."""
    incident = outage(DOWN, SLOW).state.incidents[1]
    assert summary(incident)[:2] == (Level.DEGRADED, Severity.WARNING)


def test_the_highest_severity_may_be_of_a_lower_level() -> None:
    """What one peer saw down and none saw up was critical, and so is the recovery."""
    book = outage("down unknown unknown", SLOW, UP)
    assert summary(book.state.incidents[1])[:2] == (Level.DEGRADED, Severity.CRITICAL)


def test_a_flapping_incident_is_not_remembered_as_up() -> None:
    """It follows every status, so it is up when it settles."""
    book = outage(DOWN)
    book.must("a", book.shifting(Level.UP, is_flapping=True))
    book.closed()
    assert summary(book.state.incidents[1])[::3] == (Level.DOWN, "down in step 1")


def test_the_next_incident_begins_after_the_recovery() -> None:
    """The vote of the peer that keeps failing is as old as the first incident."""
    book = Book()
    book.fails("web", PEERS)
    book.opened()
    book.recovers("web", ("a", "b"))
    book.closed()
    (command,) = (one for one in book.decided(CONFIG, 600.0)[0] if isinstance(one, c.Open))
    assert (command.level, command.since_wall) == (Level.PARTIAL, book.state.incidents[1].closed_wall)
