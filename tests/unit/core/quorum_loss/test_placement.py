"""Which peers probe everything without a majority, and whose votes the sender adopts."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, down, instant, service, settings, view

from watchtower.core.alerting.context import Context
from watchtower.core.model import (
    State,
)
from watchtower.core.quorum_loss.placement import AdoptedVotes, must_cover, to_share, unprobed
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.settings import Settings, WithoutQuorum
from watchtower.core.status import (
    ClusterStatus,
    OwnVotes,
    PeerState,
    PinnedVotes,
)

ABLE, UNABLE = PeerState(has_quorum=False, can_notify=True), PeerState(has_quorum=False)
CONFIG = settings(
    service("web"),
    service("db", voters=("a", "b"), is_pinned=True),
    service("lan", voters=("a", "c"), is_pinned=True),
    me="c",
    peers=tuple("abcde"),
)


def after(
    seconds: int, answers: dict[str, PeerState], config: Settings = CONFIG
) -> tuple[Context, SenderTurns]:
    """Peer c, when it has been without a majority for so long and has just got these answers."""
    turns = SenderTurns("c", WALL, None)
    for boot in range(seconds + 1):
        context = Context(State(), config, view("c"), instant(boot))
        turns.observe(context, ClusterStatus(had_quorum=True), OwnVotes(), ())
    turns.others.complete_round(answers, seconds)
    return context, turns


def voting(**opinions: str) -> tuple[Context, SenderTurns]:
    """The peers see db "up" or "down", or are "unsure". The text of a vote is the name of its peer."""
    votes = {
        peer: PinnedVotes(
            down={"db": down(text=peer)} if opinion == "down" else {}, up=("db",) if opinion == "up" else ()
        )
        for peer, opinion in opinions.items()
    }
    return after(0, {peer: replace(ABLE, votes=votes[peer]) for peer in votes})


@pytest.mark.parametrize(
    ("policy", "seconds", "covers"),
    [
        (WithoutQuorum(), 4, False),
        (WithoutQuorum(), 5, True),
        (WithoutQuorum(after_s=5), 2, False),
        (WithoutQuorum(after_s=5), 3, True),
        (WithoutQuorum(policy="hold"), 30, False),
    ],
)
def test_probing_begins_before_alerts_are_due(policy: WithoutQuorum, seconds: int, *, covers: bool) -> None:
    config = replace(CONFIG, cluster=replace(CONFIG.cluster, without_quorum=policy))
    assert must_cover(*after(seconds, {}, config)) is covers


@pytest.mark.parametrize(
    ("seconds", "answers", "covers"),
    [
        (30, {"a": ABLE, "b": ABLE}, False),
        (30, {"a": ABLE, "d": ABLE}, True),
        (30, {"a": ABLE, "a-removed": ABLE}, True),
        (30, {"a": ABLE, "b": UNABLE}, True),
        (29, {"a": ABLE, "b": UNABLE}, False),
        (30, {"d": PeerState(has_quorum=True)}, False),
    ],
)
def test_only_the_sender_and_its_successor_probe_everything(
    seconds: int, answers: dict[str, PeerState], *, covers: bool
) -> None:
    assert must_cover(*after(seconds, answers)) is covers


def test_only_votes_on_services_that_name_their_peers_are_shared() -> None:
    own = OwnVotes(down={"web": down(), "db": down()}, up=frozenset({"lan", "other"}))
    assert to_share(own, CONFIG) == PinnedVotes(down={"db": down()}, up=("lan",))


def seen_down(peer: str) -> OwnVotes:
    return OwnVotes(down={"db": down(text=peer)}, seen_by={"db": peer})


def seen_up(peer: str) -> OwnVotes:
    return OwnVotes(up=frozenset({"db"}), seen_by={"db": peer})


SUSPECT = OwnVotes(suspects=frozenset({"db"}))


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        ({}, {"b": "down", "a": "down"}, seen_down("a")),
        ({}, {"a": "down", "b": "up"}, seen_down("a")),
        ({}, {"a": "up", "b": "down"}, seen_up("a")),
        ({}, {"a": "unsure", "b": "down"}, seen_down("b")),
        ({}, {"a": "unsure"}, SUSPECT),
        ({}, {"d": "unsure"}, OwnVotes()),
        ({"a": "down", "b": "up"}, {"b": "up"}, SUSPECT),
        ({"a": "down", "b": "down"}, {"b": "up"}, seen_up("b")),
        ({"b": "down"}, {"a": "up", "b": "down"}, seen_down("b")),
    ],
)
def test_the_first_vote_is_adopted_but_only_an_affected_peer_ends_an_outage(
    before: dict[str, str], now: dict[str, str], expected: OwnVotes
) -> None:
    adopted = AdoptedVotes()
    adopted.added_to(OwnVotes(), *voting(**before))
    assert adopted.added_to(OwnVotes(), *voting(**now)) == expected


def test_no_vote_is_adopted_on_an_unknown_service_or_one_that_this_peer_probes() -> None:
    own = OwnVotes(down={"web": down()}, up=frozenset({"lan"}), suspects=frozenset({"web"}))
    answer = replace(ABLE, votes=PinnedVotes(down={"lan": down(), "unknown": down()}))
    assert AdoptedVotes().added_to(own, *after(0, {"d": answer})) == own


@pytest.mark.parametrize(("peer", "names"), [("b", ()), ("d", ("db",))])
def test_a_service_is_unprobed_if_none_of_its_peers_answers(peer: str, names: tuple[str, ...]) -> None:
    assert unprobed(*after(0, {peer: ABLE})) == names
