"""A majority that comes and goes is one episode, and no service waits for its end."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.lone_peer import ALL_CLEAR, ALONE, LOSS, WELL, Peer, config, restart, with_pager
from support.core.records import record
from support.walks.quorum_loss import Partitions

from watchtower.core.quorum_loss.flapping import follows_all_clear
from watchtower.core.status import Content, PeerState
from watchtower.notify.messages.quorum_loss import UNSTABLE_NOTE, describe

DOWN, RECOVERED = ("chat", Content.DOWN, "web"), ("chat", Content.RESOLVED, "web")


def flapping(wanted=None) -> Peer:
    """A peer that has just sent its second notice."""
    peer = Peer(wanted or config())
    assert peer.live(15) + peer.live(15, WELL) + peer.live(15) == [LOSS, ALL_CLEAR, LOSS]
    return peer


@pytest.mark.parametrize("wanted", [config(), with_pager(config(), "chat")], ids=["chat", "pager"])
def test_the_second_notice_stays_open_until_five_minutes_were_stable(wanted) -> None:
    peer = flapping(wanted)
    assert [one for _ in range(12) for one in peer.live(20, WELL) + peer.live(45)] == []
    assert peer.live(299, WELL) == []
    assert peer.live(1, WELL) == [ALL_CLEAR]
    notes = (describe(one, wanted, WALL, may_repeat=False).notes for _, one in peer.sent)
    assert [UNSTABLE_NOTE in some for some in notes] == [False, False, True, False]


def test_services_do_not_wait() -> None:
    peer = flapping()
    peer.live(20, WELL)
    assert peer.live(10, ALONE, "web") == [DOWN]
    assert peer.live(11, WELL) == [RECOVERED]
    assert peer.loss.notified == {}


def test_a_loss_long_after_another_has_its_all_clear_at_once() -> None:
    peer = Peer(config())
    assert peer.live(15) + peer.live(610, WELL) + peer.live(15) + peer.live(11, WELL) == [LOSS, ALL_CLEAR] * 2


def test_elections_do_not_keep_the_notice_open() -> None:
    peer = flapping()
    assert [one for _ in range(6) for one in peer.live(60, WELL) + peer.live(2)] == [ALL_CLEAR]


def test_a_new_process_begins_the_five_minutes_anew() -> None:
    peer = flapping()
    restart(peer)
    assert peer.live(300, WELL) == []
    assert peer.live(1, WELL) == [ALL_CLEAR]


def test_a_peer_of_the_majority_waits_until_the_sender_is_stable() -> None:
    sender, peer = flapping(replace(config(), me="c")), Peer(config())
    peer.answers = {"c": sender.loss.answer()}
    peer.live(400, WELL)
    peer.answers = {"c": replace(sender.loss.answer(), has_quorum=True)}
    assert peer.live(290, WELL) == []
    assert peer.live(10, WELL) == [ALL_CLEAR]


@pytest.mark.parametrize("survivors", ["aaaaaa", "cccccc", "abcabc", "cbacba"])
def test_six_losses_are_four_messages_whichever_peer_is_left(survivors: str) -> None:
    world = Partitions(("a", "b", "c"))
    world.run(20)
    for survivor in survivors:
        world.dead |= set(world.names) - {survivor}
        world.run(45)
        world.heal()
        world.run(20)
    world.run(300)
    assert [one.content for one in world.told] == [Content.NO_MAJORITY, Content.RESOLVED] * 2


@pytest.mark.parametrize(("broken", "can_notify"), [({"chat"}, True), ({"chat", "mail"}, False)])
def test_a_sender_whose_notice_is_open_gives_way_if_no_channel_takes_its_alerts(broken, can_notify) -> None:
    peer = flapping(config(channels={"chat": "", "mail": ""}))
    peer.answers, peer.broken = {"b": PeerState(has_quorum=False, can_notify=True)}, broken
    peer.live(3, ALONE, "web")
    assert peer.loss.answer().can_notify
    peer.live(30, ALONE, "web")
    assert peer.loss.answer().can_notify is can_notify


def test_failures_from_a_time_without_a_network_do_not_leave_when_it_is_back() -> None:
    peer = flapping()
    peer.broken = {"chat"}
    peer.live(12, ALONE, "web", "db", is_cut_off=True)
    peer.broken = set()
    assert peer.live(10, ALONE, "web", "db", is_cut_off=True) == [LOSS]


@pytest.mark.parametrize(
    ("ago_s", "is_notice", "follows"),
    [(0, True, False), (1, True, True), (600, True, True), (601, True, False), (1, False, False)],
)
def test_only_an_all_clear_of_the_last_ten_minutes_makes_a_loss_flapping(ago_s, is_notice, follows) -> None:
    ended = record(subjects=(), is_notice=is_notice, at_wall=1_000 - ago_s)
    assert follows_all_clear(record(is_notice=True, at_wall=1_000), [ended]) is follows
