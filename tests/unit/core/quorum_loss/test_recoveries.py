"""Which recoveries a peer remembers, because they may be a channel's latest message."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.records import attempted, in_digest, item, ledger

from watchtower.core.model import Arrival, Instant, Stage
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import (
    Content,
    Outgoing,
    Recovery,
)

NOW = Instant(wall=100, boot=10)
WEB = Recovery("web", "chat", 100)


def message(content: Content, *subjects: str, channel: str = "chat") -> Outgoing:
    return Outgoing(id="m", content=content, channels=(channel,), alerts=(), subjects=subjects)


def running(*saved: Recovery) -> SentRecoveries:
    recoveries = SentRecoveries(saved)
    recoveries.follow_clock(NOW)
    return recoveries


@pytest.mark.parametrize(("jump_s", "at_wall"), [(0, 100), (1, 100), (1.5, 101.5), (-60, 40)])
def test_the_times_follow_a_clock_that_is_set(jump_s: float, at_wall: float) -> None:
    recoveries = running(WEB)
    recoveries.follow_clock(Instant(wall=105 + jump_s, boot=15))
    assert recoveries.saved == (Recovery("web", "chat", at_wall),)


@pytest.mark.parametrize(("content", "saved"), [(Content.RESOLVED, (WEB,)), (Content.DOWN, ())])
def test_a_recovery_in_flight_is_saved_until_it_has_failed(
    content: Content, saved: tuple[Recovery, ...]
) -> None:
    recoveries, outgoing = running(), message(content, "web", CLUSTER_SUBJECT)
    recoveries.record_attempt(outgoing, ["chat"])
    assert recoveries.saved == saved
    recoveries.record_outcome(outgoing, [], [], NOW)
    assert recoveries.saved == ()


def test_a_recovery_counts_wherever_it_may_have_arrived() -> None:
    recoveries, end = running(WEB), message(Content.RESOLVED, "db")
    recoveries.record_outcome(end, ["mail"], ["pager"], NOW)
    assert recoveries.saved == (WEB, Recovery("db", "mail", 100), Recovery("db", "pager", 100))


def test_the_closing_message_of_a_removed_peer_is_no_recovery() -> None:
    recoveries, closure = running(), replace(message(Content.RESOLVED, "web"), is_removed=True)
    recoveries.record_attempt(closure, ["chat"])
    assert recoveries.saved == ()
    recoveries.record_outcome(closure, ["chat"], [], NOW)
    assert recoveries.saved == ()


@pytest.mark.parametrize(
    ("content", "taken_by", "perhaps", "is_kept"),
    [
        (Content.DOWN, ["chat"], [], False),
        (Content.DOWN, ["mail"], ["chat"], True),
        (Content.MISSED, ["chat"], [], True),
    ],
)
def test_only_an_accepted_alert_outdates_a_recovery(
    content: Content, taken_by: list[str], perhaps: list[str], *, is_kept: bool
) -> None:
    recoveries = running(WEB)
    recoveries.record_outcome(message(content, "web"), taken_by, perhaps, NOW)
    assert (WEB in recoveries.saved) is is_kept


@pytest.mark.parametrize("is_final", [False, True])
def test_recoveries_are_kept_for_the_final_comparison(*, is_final: bool) -> None:
    recoveries = running(WEB)
    assert recoveries.crossed(ledger(item()), set(), is_final=is_final) == {("chat", 100): ["n"]}
    assert (WEB in recoveries.saved) is not is_final


def after_retraction(channel: str = "chat") -> SentRecoveries:
    recoveries = running(WEB)
    assert not recoveries.crossed(ledger(item(channel=channel, is_retracted=True)), {"n"}, is_final=False)
    return recoveries


def crosses(recoveries: SentRecoveries, created_wall: float, left_wall: float) -> bool:
    next_alert = replace(attempted(left_wall), id="next", created_wall=created_wall)
    return bool(recoveries.crossed(ledger(next_alert), set(), is_final=False))


@pytest.mark.parametrize(
    ("channel", "created_wall", "left_wall", "is_crossed"),
    [
        pytest.param("chat", 90, 91, False, id="the clock of the recovery was ahead"),
        pytest.param("mail", 90, 91, True, id="the retraction was on another channel"),
        pytest.param("chat", 105, 80, True, id="an older peer took an earlier unconfirmed alert for it"),
        pytest.param("chat", 105, 101, False, id="it took one from after the recovery"),
    ],
)
def test_the_alert_after_a_retraction(channel, created_wall, left_wall, is_crossed) -> None:
    assert crosses(after_retraction(channel), created_wall, left_wall) is is_crossed


def test_the_alert_after_a_retraction_is_not_crossed_while_it_is_sent() -> None:
    sending = item(id="next", stage=Stage.CLAIMED, arrival=Arrival.NO, attempts=(), created_wall=90)
    assert not after_retraction().crossed(ledger(sending), set(), is_final=False)
    assert after_retraction("mail").crossed(ledger(sending), set(), is_final=False)


def test_an_alert_in_flight_hides_no_crossed_one_in_a_digest() -> None:
    sending = item(id="next", stage=Stage.CLAIMED, arrival=Arrival.NO, attempts=())
    settled = in_digest(replace(attempted(80), id="settled", created_wall=105))
    found = after_retraction().crossed(ledger(sending, *settled), set(), is_final=False)
    assert found == {("chat", 100): ["settled"]}


def test_an_earlier_retraction_says_nothing_about_the_next_recovery() -> None:
    recoveries = after_retraction()
    recoveries.record_outcome(message(Content.RESOLVED, "web"), ["chat"], [], NOW)
    assert crosses(recoveries, 90, 91)
