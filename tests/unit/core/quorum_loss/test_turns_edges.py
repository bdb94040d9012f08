"""The rules by which peer b takes its turn, one at a time. Alerts are due after 30 s without a majority."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, down, instant, settings, view
from support.core.lone_peer import ALONE, WELL
from support.core.records import record

from watchtower.core.alerting.context import Context
from watchtower.core.model import State
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.settings import WithoutQuorum
from watchtower.core.status import Obstacles, OwnVotes, PeerState, Stall

UNFIT, MAJORITY = PeerState(has_quorum=False), PeerState(has_quorum=True)
ABLE, RESERVE = replace(UNFIT, can_notify=True), replace(UNFIT, is_reserve=True)
HEALTHY, UNHEALTHY = OwnVotes(), OwnVotes(up=frozenset({"web"}), unhealthy_reason="overloaded")


class Peer:
    """Peer b, whose process has started at time 0, without an absence."""

    def __init__(self, status=WELL, *, peers="abc", witness="", after_s=30.0, stepped_wall=WALL) -> None:
        usual = settings(me="b", peers=tuple(peers))
        members = tuple(replace(peer, witness=peer.name == witness) for peer in usual.cluster.peers)
        self.cluster = replace(usual.cluster, peers=members, without_quorum=WithoutQuorum(after_s=after_s))
        self.settings = replace(usual, cluster=self.cluster)
        self.turns = SenderTurns("b", stepped_wall, None)
        self.boot, self.entries = 0.0, 0
        self.step(0, status)

    def step(self, after_s, status=ALONE, own=HEALTHY) -> Peer:
        self.boot += after_s
        self.context = Context(State(entries=self.entries), self.settings, view(), instant(self.boot))
        self.turns.observe(self.context, status, own, ["m"])
        return self

    def live(self, seconds, status=ALONE, own=HEALTHY, *, entries_per_s=0) -> Peer:
        for _ in range(seconds):
            self.entries += entries_per_s
            self.step(1, status, own)
        return self

    def poll(self, **answers: PeerState) -> Peer:
        assert self.turns.start_poll_if_due(instant(self.boot))
        self.turns.complete_round(answers, self.boot)
        return self

    def has_turn(self, *alert, **kind) -> bool:
        return self.turns.is_my_turn(self.boot, *alert, **kind)


@pytest.mark.parametrize(
    ("gaps_s", "without_s", "is_behind"),
    [([15], 15, False), ([16], 0, False), ([18], 0, False), ([19], 0, True), ([15, 9], 15, True)],
)
def test_ten_seconds_of_work_are_no_absence(gaps_s, without_s, is_behind) -> None:
    peer = Peer(ALONE)
    peer.turns.note_busy(4)
    peer.turns.note_busy(6)
    for gap_s in gaps_s:
        peer.step(gap_s)
    assert (peer.turns.majority.without_s, peer.turns.is_behind) == (without_s, is_behind)


def test_a_long_step_takes_the_turn_only_from_a_sender_that_stops_answering() -> None:
    peer = Peer(ALONE).live(60).poll(a=PeerState(has_quorum=False, can_notify=True)).live(4)
    peer.turns.note_busy(9)
    assert not peer.step(10).has_turn()
    assert peer.poll().has_turn()


def test_work_before_the_first_step_does_not_shorten_a_restart() -> None:
    turns = SenderTurns("b", WALL - 9, None)
    turns.note_busy(5)
    turns.observe(Peer().context, ALONE, HEALTHY, ["m"])
    assert turns.is_behind


# Roles


def test_before_its_first_step_a_peer_offers_nothing_and_knows_nothing() -> None:
    turns = SenderTurns("b", WALL, ("m",))
    assert (turns.answer(), turns.alerter, turns.is_behind, turns.is_informed) == (UNFIT, "", True, False)


@pytest.mark.parametrize(
    ("seconds", "status", "own", "answer"),
    [
        (14, ALONE, HEALTHY, UNFIT),
        (15, ALONE, HEALTHY, ABLE),
        (1, WELL, HEALTHY, replace(MAJORITY, can_notify=True)),
        (15, replace(ALONE, had_quorum=False), HEALTHY, UNFIT),
        (15, replace(ALONE, quarantine="empty disk"), HEALTHY, UNFIT),
        (14, ALONE, UNHEALTHY, UNFIT),
        (15, ALONE, UNHEALTHY, RESERVE),
        (15, ALONE, OwnVotes(unhealthy_reason="overloaded", down={"web": down()}), RESERVE),
        (15, ALONE, OwnVotes(unhealthy_reason="overloaded"), UNFIT),
    ],
)
def test_what_a_peer_offers(seconds, status, own, answer) -> None:
    assert Peer().live(seconds, status, own).turns.answer() == answer


def test_a_witness_offers_nothing_and_comes_after_a_reserve() -> None:
    peer = Peer(witness="b").live(30).poll(c=RESERVE)
    assert (peer.turns.answer(), peer.has_turn()) == (UNFIT, False)


def test_a_peer_that_the_majority_does_not_list_is_removed_until_it_has_a_majority() -> None:
    assert not Peer(ALONE).turns.is_removed
    peer = Peer().live(5).poll(a=replace(MAJORITY, members=("a", "b")))
    assert not peer.live(5).turns.is_removed
    assert peer.poll(a=replace(MAJORITY, members=("a", "c"))).live(5).poll().live(1).turns.is_removed
    assert not peer.live(1, WELL).live(1).turns.is_removed


@pytest.mark.parametrize(
    ("alert", "is_mine"),
    [
        (None, False),
        (record(), False),
        (record(by="b"), True),
        (record(attempts={"b": 1}), True),
        (record(by="b", key="page"), False),
        (record(by="b", replaces=("n",)), False),
    ],
)
def test_a_removed_peer_closes_only_what_it_has_opened(alert, is_mine) -> None:
    assert Peer(replace(ALONE, is_removed=True)).has_turn(alert) is is_mine


# Turns


@pytest.mark.parametrize(
    ("seconds", "answers", "is_mine"),
    [
        (30, {"a": ABLE}, False),
        (30, {"c": ABLE}, True),
        (29, {"c": ABLE}, False),
        (30, {"a": replace(MAJORITY, can_notify=True)}, True),
        (15, {"a": RESERVE}, True),
        (15, {"a": UNFIT}, True),
        (14, {"a": UNFIT}, True),
    ],
)
def test_the_first_peer_that_has_been_able_for_long_enough_sends(seconds, answers, is_mine) -> None:
    peer = Peer().live(seconds)
    assert not peer.has_turn()
    assert peer.poll(**answers).has_turn() is is_mine


@pytest.mark.parametrize(("kept", "is_mine"), [(None, True), ({}, False)])
def test_prometheus_alerts_are_not_left_to_a_release_that_does_not_send_them(kept, is_mine) -> None:
    turns = Peer().live(30).poll(a=replace(ABLE, kept=kept)).turns
    assert [turns.is_sender(30, 30, of_posted=kind) for kind in (False, True)] == [False, is_mine]


@pytest.mark.parametrize(("status", "is_mine"), [(WELL, False), (ALONE, True)])
def test_a_majority_leaves_the_recovery_to_a_sender_that_is_still_cut_off(status, is_mine) -> None:
    assert Peer().live(30, status).poll(c=UNFIT).has_turn(record(by="c")) is is_mine


@pytest.mark.parametrize(("held_s", "waits"), [(9, False), (10, True)])
def test_after_a_stable_majority_a_healed_peer_waits_for_a_reserve_again(held_s, waits) -> None:
    peer = Peer().live(15, ALONE, UNHEALTHY).live(held_s, WELL).live(15, ALONE, UNHEALTHY).live(1)
    assert peer.poll(a=RESERVE).has_turn() is not waits


@pytest.mark.parametrize(
    ("seconds", "status", "awaits"), [(44, ALONE, True), (45, ALONE, False), (1, WELL, False)]
)
def test_a_sender_is_awaited_until_a_handover_after_alerts_are_due(seconds, status, awaits) -> None:
    peer = Peer().live(seconds, status)
    assert peer.turns.awaits_sender(peer.cluster) is awaits


@pytest.mark.parametrize(
    ("other", "kept", "witness", "is_first"),
    [
        ("a", {}, "", False),
        ("a", None, "", True),
        ("a", {}, "a", True),
        ("c", {}, "", True),
        ("c", {}, "b", False),
    ],
)
def test_the_first_peer_that_buffers_alerts(other, kept, witness, is_first) -> None:
    peer = Peer(witness=witness).poll(**{other: replace(UNFIT, kept=kept)})
    assert peer.turns.is_first(0, peer.cluster) is is_first


# Polling


@pytest.mark.parametrize(("seconds", "asks"), [(4, False), (5, True)])
@pytest.mark.parametrize("status", [WELL, ALONE])
def test_rounds_are_five_seconds_apart(status, seconds, asks) -> None:
    peer = Peer(status)
    assert peer.turns.start_poll_if_due(instant(0))
    assert peer.live(seconds, status).turns.start_poll_if_due(instant(seconds)) is asks


@pytest.mark.parametrize(("lost_s", "must_ask"), [(14, False), (15, True)])
def test_after_a_long_loss_the_others_are_asked_at_once(lost_s, must_ask) -> None:
    peer = Peer().poll().live(lost_s).poll().live(1, WELL)
    assert (peer.turns.is_informed, peer.turns.start_poll_if_due(instant(peer.boot))) == (
        not must_ask,
        must_ask,
    )


def test_a_round_that_began_before_the_majority_returned_does_not_inform() -> None:
    peer = Peer(ALONE)
    assert peer.turns.start_poll_if_due(instant(0))
    peer.live(1, WELL).turns.complete_round({}, 1)
    assert not peer.turns.is_informed
    assert peer.poll().turns.is_informed


@pytest.mark.parametrize(("peers", "is_asking"), [("b", False), ("ab", True)])
def test_a_single_peer_has_nobody_to_ask(peers, is_asking) -> None:
    assert Peer(peers=peers).turns.is_asking is is_asking


@pytest.mark.parametrize(
    ("answering", "seconds", "is_asking"), [("ac", 0, False), ("a", 60, True), ("a", 61, False)]
)
def test_a_silent_peer_is_asked_for_a_minute(answering, seconds, is_asking) -> None:
    assert Peer().poll(**dict.fromkeys(answering, MAJORITY)).live(seconds, WELL).turns.is_asking is is_asking


@pytest.mark.parametrize(("lost_s", "counts"), [(2, False), (3, True)])
def test_answers_from_just_after_the_loss_do_not_count(lost_s, counts) -> None:
    peer = Peer().step(1).live(lost_s).poll(a=MAJORITY)
    assert (peer.turns.has_asked_since_loss, peer.turns.elsewhere(peer.context)) == (counts, ("a",) * counts)


@pytest.mark.parametrize(("after_s", "still_s"), [(30, 8), (10, 5)])
def test_a_peer_without_a_majority_is_informed_while_its_log_advances(after_s, still_s) -> None:
    assert not Peer(ALONE).poll().turns.is_informed
    peer = Peer(ALONE, after_s=after_s).live(1, entries_per_s=1).poll().live(1, entries_per_s=1)
    assert peer.live(still_s).turns.is_informed
    assert not peer.live(1).turns.is_informed


@pytest.mark.parametrize(
    ("answers", "elsewhere"), [({}, ("a",)), ({"a": UNFIT}, ()), ({"c": MAJORITY}, ("c",))]
)
def test_the_alerter_in_the_log_stands_for_a_majority_unless_it_answers(answers, elsewhere) -> None:
    peer = Peer(replace(ALONE, alerter="a")).poll(**answers)
    assert peer.turns.elsewhere(peer.context) == elsewhere
    assert peer.live(1, replace(WELL, alerter="a")).turns.alerter == ""


@pytest.mark.parametrize(
    ("leader", "has_link", "stall"), [("a", False, "slow"), ("", True, "slow"), ("", False, "")]
)
def test_the_obstacles_are_those_of_all_peers(leader, has_link, stall) -> None:
    links = {"a": True, "c": has_link}
    status = replace(ALONE, leader=leader, links=links, stall=Stall(reason="slow", for_s=1), trouble="full")
    peer = Peer(status).poll(a=replace(UNFIT, sync_s=0.25, foreign_data="of c"))
    assert peer.turns.obstacles(status, UNHEALTHY, 0) == Obstacles(
        missing=() if has_link else ("c",),
        disk_errors={"b": "full"},
        slow_disks={"a": 0.25},
        foreign_data={"a": "of c"},
        unhealthy_reason="overloaded",
        stall=stall,
    )


# Time


@pytest.mark.parametrize(("away_s", "outdated"), [(-1, ("m",)), (0, None), (8, None), (9, ("m",))])
def test_alerts_may_be_outdated_after_a_long_restart_or_one_of_unknown_length(away_s, outdated) -> None:
    peer = Peer(stepped_wall=WALL - away_s)
    assert peer.live(2, WELL).turns.maybe_outdated == outdated
    assert not peer.live(1, WELL).turns.is_behind


@pytest.mark.parametrize(("gap_s", "without_s"), [(5, 5), (6, 0)])
def test_a_suspension_does_not_count_as_time_without_a_majority(gap_s, without_s) -> None:
    assert Peer().step(gap_s).turns.majority.without_s == without_s


@pytest.mark.parametrize(("lost_s", "stable_s"), [(4, 7), (5, 3)])
def test_an_election_leaves_the_majority_stable(lost_s, stable_s) -> None:
    peer = Peer().live(lost_s).live(3, WELL)
    assert peer.turns.stable_s(peer.boot, "a") == stable_s


def test_a_suspension_or_a_loss_at_the_sender_ends_a_stable_time() -> None:
    turns = Peer().step(20, WELL).live(5, WELL).poll(a=UNFIT, c=MAJORITY).turns
    assert [turns.stable_s(30, sender) for sender in "ac"] == [5, 10]


def test_setting_the_clock_of_a_running_peer_is_no_absence() -> None:
    peer = Peer()
    ahead = replace(instant(1), wall=WALL + 3_600)
    peer.turns.observe(Context(State(), peer.settings, view(), ahead), ALONE, HEALTHY, ())
    assert (peer.turns.is_behind, peer.turns.majority.without_s) == (False, 1)


@pytest.mark.parametrize(("peers", "seconds"), [("b", 0), ("abc", 61)])
def test_a_round_may_end_when_no_answer_is_awaited(peers, seconds) -> None:
    assert not Peer(peers=peers).poll().live(seconds + 5, WELL).poll().turns.is_asking


def test_only_a_peer_with_a_majority_counts_as_unfit_to_alert_for_it() -> None:
    peer = Peer(ALONE, peers="abcde").poll(a=MAJORITY, c=UNFIT, d=replace(MAJORITY, can_notify=True))
    assert peer.turns.unfit(0) == {"a"}


@pytest.mark.parametrize(("status", "boot"), [(ALONE, 12), (WELL, 0)])
def test_a_peer_without_a_majority_remembers_when_it_last_knew_of_one(status, boot) -> None:
    assert Peer(status).poll(a=MAJORITY).live(20, status).turns.elsewhere_boot == boot
