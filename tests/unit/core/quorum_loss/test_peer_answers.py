"""How long the answer of another peer counts, and which alerts that peer knows."""

from __future__ import annotations

import math

import pytest
from msgspec.structs import replace
from support.core.records import record

from watchtower.core.quorum_loss.peer_answers import PeerAnswers
from watchtower.core.status import (
    PeerState,
    UnconfirmedAlert,
)

ALONE, WELL = PeerState(has_quorum=False), PeerState(has_quorum=True)
UNCERTAIN = record(by="b", taken_by="", maybe_delivered=("chat", "mail"))


def poll(others: PeerAnswers, boot: float, **answers: PeerState) -> PeerAnswers:
    others.asked_boot = boot
    others.complete_round(answers, boot)
    return others


def test_at_first_no_round_has_begun_or_ended() -> None:
    others = PeerAnswers()
    assert others.asked_boot == others.answered_boot == -math.inf


@pytest.mark.parametrize(
    ("boot", "since_boot", "peers"), [(112, 100, ("b", "d")), (112.5, 100, ()), (101, 101, ())]
)
def test_a_claim_of_a_majority_counts_while_it_is_recent(
    boot: float, since_boot: float, peers: tuple[str, ...]
) -> None:
    assert poll(PeerAnswers(), 100, d=WELL, c=ALONE, b=WELL).with_quorum(boot, since_boot) == peers


def test_a_peer_that_misses_a_round_is_present_but_not_current() -> None:
    others = poll(PeerAnswers(), 100, b=ALONE, c=ALONE)
    poll(others, 105, b=ALONE)
    assert {peer: others.is_current(peer) for peer in others.present(105)} == {"b": True, "c": False}


def test_busy_time_since_an_answer_prolongs_it_until_a_round_is_missed() -> None:
    others = poll(PeerAnswers(), 100, b=ALONE, c=ALONE)
    others.note_busy(4)
    others.note_busy(5)
    assert [set(others.present(boot)) for boot in (121, 121.5)] == [{"b", "c"}, set()]
    poll(others, 110, b=ALONE)
    assert [set(others.present(boot)) for boot in (112, 112.5, 122.5)] == [{"b", "c"}, {"b"}, set()]


def test_a_slow_answer_counts_until_a_slow_request_fails() -> None:
    others = PeerAnswers()
    assert others.note_slow("b", WELL, 6, 100)
    poll(others, 200)
    assert (others.with_quorum(200, 100), others.is_current("b"), others.slow_s) == (("b",), True, {"b": 6})
    assert not others.note_slow("b", None, 6, 200)
    assert not others.present(200)


def test_a_peer_that_answers_in_time_is_no_longer_slow() -> None:
    others = PeerAnswers()
    others.note_slow("b", WELL, 6, 100)
    assert poll(others, 105, b=WELL).slow_s == {}


@pytest.mark.parametrize(("took_s", "counts"), [(6, True), (7, False)])
def test_a_slow_answer_replaces_only_one_from_before_its_request(took_s: float, *, counts: bool) -> None:
    others = poll(PeerAnswers(), 100, b=ALONE)
    assert others.note_slow("b", WELL, took_s, 106) is counts
    assert others.present(106)["b"].answer.has_quorum is counts


@pytest.mark.parametrize(
    ("answer", "alert", "knows"),
    [
        (ALONE, UNCERTAIN, {"m"}),
        (WELL, UNCERTAIN, {"m", "m-chat", "m-mail"}),
        (WELL, replace(UNCERTAIN, taken_by="chat"), {"m"}),
        (WELL, replace(UNCERTAIN, subjects=()), set()),
    ],
)
def test_a_peer_knows_its_unresolved_alerts_and_the_copies_it_will_make(
    answer: PeerState, alert: UnconfirmedAlert, knows: set[str]
) -> None:
    assert poll(PeerAnswers(), 100, b=replace(answer, alerts=(alert,))).present(100)["b"].knows == knows


@pytest.mark.parametrize(
    ("alert", "answer", "dropped"),
    [
        (UNCERTAIN, ALONE, {"m"}),
        (UNCERTAIN, replace(ALONE, alerts=(UNCERTAIN,)), set()),
        (replace(UNCERTAIN, taken_by="chat"), ALONE, set()),
        (replace(UNCERTAIN, by="c"), ALONE, set()),
    ],
)
def test_an_undelivered_alert_is_dropped_when_its_sender_omits_it_twice(
    alert: UnconfirmedAlert, answer: PeerState, dropped: set[str]
) -> None:
    others = PeerAnswers()
    assert [poll(others, boot, b=answer).collect_dropped([alert], ["b"]) for boot in (100, 105)] == [
        set(),
        dropped,
    ]
