"""A channel that asked to wait is left alone by every sender, for every message, for as long as it asked."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import Book, instant, service, settings
from support.notify.claims_bench import BUSY, Bench

from watchtower.core.model import ChannelRow, Outcome, Stage, State
from watchtower.notify.delivery.claims import Orders
from watchtower.notify.delivery.recorder import Ending


@pytest.mark.parametrize("is_over", [False, True])
@pytest.mark.parametrize("skew_s", [0.0, 3_600.0, -3_600.0])
def test_a_new_sender_honours_what_the_channel_asked_of_the_old_one(is_over: bool, skew_s: float) -> None:
    """It holds for other peers and other messages, even after the rejected message has ended.

    Clocks may differ by an hour: a peer that observed the rejection counts on its own clock.
    """
    book = Book()
    old, new = Bench(book, "a"), Bench(book, "b")
    book.report("b", at_wall=instant(new.boot).wall)
    new.step()
    (rejected,) = book.opened("web")
    new.step(5.0)
    book.claim(rejected)
    book.settle(rejected, Outcome.REJECTED, retry_after_s=30.0, at_wall=instant(old.boot + 5.0 + skew_s).wall)
    (other,) = book.opened("api")
    if is_over:
        book.closed("web")
        assert book.item(rejected).stage is Stage.CANCELLED
    book.assign(other, "b")
    assert new.step(0.1).claims == ()
    assert new.step(24.5).claims == ()
    assert new.step().wake_boot <= new.boot + 5.5
    assert [claim.id for claim in new.step(5.5).claims] == [other.id]


@pytest.mark.parametrize("late_s", [0.0, 20.0, 40.0])
@pytest.mark.parametrize("must_catch_up", [False, True])
def test_a_restarted_sender_waits_for_the_remaining_time(late_s: float, must_catch_up: bool) -> None:
    """It knows only the other sender's wall time, and waits exactly for the remainder of the pause."""
    book = Book()
    (rejected,) = book.opened("web")
    book.claim(rejected)
    book.settle(rejected, Outcome.REJECTED, retry_after_s=30.0, at_wall=instant(100.0).wall)
    (other,) = book.opened("api")
    book.assign(other, "b")
    new = Bench(book, "b")
    if must_catch_up:
        new.sender.step(State(), 0, settings(), instant(new.boot + late_s))
    claims = new.step(late_s).claims
    assert [claim.id for claim in claims] == ([other.id] if late_s > 30.0 else [])
    if not claims:
        assert new.step(29.9 - late_s).claims == ()
        assert [claim.id for claim in new.step(0.2).claims] == [other.id]


def test_a_pause_does_not_begin_anew_for_a_peer_that_was_cut_off() -> None:
    """It learns of the rejection 20 s late, and waits for the remaining 10 s."""
    bench = Bench(me="b")
    book = bench.book
    book.report("b", at_wall=instant(bench.boot).wall)
    bench.step()
    bench.step(60.0)
    (rejected,) = book.opened("web")
    book.claim(rejected)
    book.settle(rejected, Outcome.REJECTED, retry_after_s=30.0, at_wall=instant(bench.boot - 20.0).wall)
    book.assign(rejected, "b")
    assert bench.step().claims == ()
    assert bench.step(9.9).claims == ()
    assert [claim.id for claim in bench.step(0.2).claims] == [rejected.id]


def test_retry_after_pauses_the_whole_channel() -> None:
    """What the channel asked of one message holds for every message on it, and no other channel."""
    wanted = settings(service("web"), service("api"), service("db"), channels={"chat": "", "mail": ""})
    bench = Bench(wanted=wanted)
    bench.book.opened("web")
    order = bench.claimed()
    bench.book.opened("api")
    bench.book.opened("db", ("mail",))
    bench.sender.end_attempt(order, BUSY, instant(bench.boot))
    orders = bench.step()
    bench.apply(orders.settles[0])
    assert on_channels(bench, orders) == ["mail"]
    assert on_channels(bench, bench.step(29.9)) == []
    assert on_channels(bench, bench.step(0.2)) == ["chat"]


def on_channels(bench: Bench, orders: Orders) -> list[str]:
    """The channels of the claims, in order."""
    return [bench.book.state.notifications[claim.id].channel for claim in orders.claims]


def test_a_message_that_the_channel_cannot_take_does_not_block_the_others() -> None:
    """A channel in trouble has one trial every five minutes: each is for what failed longest ago."""
    wanted = settings(service("bad"), service("good"), channels={"chat": "mail", "mail": ""})
    bench = Bench(wanted=wanted)
    bad, good = bench.book.opened("bad")[0], bench.book.opened("good")[0]
    bench.book.state = replace(bench.book.state, channels={"chat": ChannelRow(trouble="HTTP 404")})
    tried = []
    for _ in range(3):
        order = bench.claimed(301.0)
        tried.append(order.item.id)
        bench.apply(bench.ended(order, Ending(outcome=Outcome.REJECTED, detail="HTTP 500")))
    assert tried == [bad.id, good.id, bad.id]
