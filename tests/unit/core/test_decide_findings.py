"""Findings and readings from AWS: when they enter the ledger, and what is notified because of them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, service, settings
from support.probes.vantage import DEGRADED, DOWN, Watch, result

from watchtower.core import commands as c
from watchtower.core.model import (
    Acknowledgement,
    Level,
    Matcher,
    Opinion,
    Outcome,
    Reading,
    Silence,
    SilenceKind,
    Vote,
)
from watchtower.core.probing import health
from watchtower.probes.kinds.route53 import Route53Target

CONFIG = settings(service("api", Route53Target(name="api.example.com")))


@pytest.fixture
def book() -> Book:
    return Book()


def notified(
    book: Book, peers: str, finding: str, opinion: Opinion = DEGRADED, boot: float = 100.0
) -> list[str]:
    """The kinds of all notifications after these peers have voted."""
    for peer in peers:
        book.report(peer, {"api": Vote(opinion=opinion, since_wall=WALL, finding=finding)})
    for _ in range(4):
        for command in book.decided(CONFIG, boot)[0]:
            book.must("a", command)
    return [item.kind for item in book.items(1)]


def test_another_finding_of_a_majority_is_notified_once(book: Book) -> None:
    """It also ends the acknowledgement, which was for another problem."""
    notified(book, "abc", "standby_down")
    ack = Acknowledgement(by="jane", note="", at_wall=WALL)
    book.must("a", c.Acknowledge(incident=1, ack=ack, by="jane", at_wall=WALL))
    assert notified(book, "a", "failed_over") == ["firing"]
    assert notified(book, "b", "unseen_fault") == ["firing"]
    assert notified(book, "b", "failed_over") == ["firing", "changed"]
    assert notified(book, "c", "failed_over") == ["firing", "changed"]
    assert book.state.incidents[1].ack is None


def test_other_failing_components_keep_the_acknowledgement(book: Book) -> None:
    notified(book, "abc", health.finding("redis is down"))
    ack = Acknowledgement(by="jane", note="", at_wall=WALL)
    book.must("a", c.Acknowledge(incident=1, ack=ack, by="jane", at_wall=WALL))
    assert notified(book, "abc", health.finding("db is down"), boot=200.0) == ["firing"]
    assert book.state.incidents[1].ack == ack


def test_findings_that_alternate_are_notified_once_they_last(book: Book) -> None:
    """An hour of it pages five times and can be acknowledged. A new finding does not wait."""
    ack = Acknowledgement(by="jane", note="", at_wall=WALL)
    for minute in range(2, 62):
        kinds = notified(book, "abc", ("standby_down", "side_degraded")[minute % 2], boot=60.0 * minute)
        if minute == 10:
            book.must("a", c.Acknowledge(incident=1, ack=ack, by="jane", at_wall=WALL))
    assert kinds == ["firing", *["changed"] * 4]
    assert book.state.incidents[1].ack == ack
    assert notified(book, "abc", "side_degraded", boot=4_400.0).count("changed") == 5
    assert notified(book, "abc", "failed_over", boot=4_410.0).count("changed") == 6


def test_changes_under_a_silence_are_notified_once_after_it(book: Book) -> None:
    notified(book, "abc", "standby_down")
    silence = Silence(
        id="s",
        kind=SilenceKind.SILENCE,
        matchers=(Matcher(label="service", patterns=("api",)),),
        author="jane",
        reason="work",
        starts_wall=WALL,
        ends_wall=WALL + 200,
        created_wall=WALL,
    )
    book.must("a", c.SetSilence(silence=silence))
    assert notified(book, "abc", "failing_over") == notified(book, "abc", "failed_over") == ["firing"]
    assert len(notified(book, "abc", "failed_over", boot=900.0)) == 2
    assert book.items(1)[-1].notice.evidence[0].finding == "failed_over"


def test_a_late_failover_is_notified(book: Book) -> None:
    notified(book, "abc", "not_noticed", DOWN)
    (alert,) = book.items(1)
    book.claim(alert)
    book.settle(alert, Outcome.ACCEPTED)
    notified(book, "abc", "failed_over")
    assert notified(book, "abc", "failed_over", boot=140.0) == ["firing", "eased", "firing"]
    assert book.items(1)[-1].notice.evidence[0].finding == "failed_over"


def test_trouble_with_aws_is_unknown_and_hides_nothing(book: Book) -> None:
    """Only the alerter stores readings."""
    command = c.SetReadings(epoch=1, readings={"api.example.com": Reading(error="throttled")})
    assert not book.do("b", command).ok
    book.must("a", command)
    assert book.decided(CONFIG, 100.0)[1].held_verdicts["api"].level is Level.UNKNOWN
    assert notified(book, "ab", "all_down", DOWN) == ["firing"]


def test_findings_wait_for_a_second_probe() -> None:
    watch = Watch("api")

    def see(*findings: str) -> object:
        for finding in findings:
            watch.vantage.take(replace(result("api", DEGRADED), facts={"finding": finding}), watch.now)
        return watch.vote("api").finding

    see("standby_down", "standby_down")
    assert see("failed_over") == "standby_down"
    assert see("failed_over") == "failed_over"
