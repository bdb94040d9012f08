"""Rendezvous hashing over zones, and the substitutes of replaced peers."""

from __future__ import annotations

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st
from support.core.builders import service

from watchtower.core.model import Opinion, PeerRow, State, Vote
from watchtower.core.rules import placement
from watchtower.core.settings import Candidate

NAMES = tuple("abcdefghi")


def placed(name, zones, count=3):
    ranking = placement.ranked(name, map(Candidate, NAMES, zones))
    return service(name, voters=placement.choose(ranking, count), ranking=ranking)


def test_the_ranking_is_the_same_in_every_release() -> None:
    assert "".join(one.peer for one in placed("shop", [""] * 9).ranking) == "ebdicfgha"


def test_similar_names_are_spread_evenly() -> None:
    loads = Counter(peer for n in range(9_000) for peer in placed(f"host-{n}", "xxxyyyzzz").voters)
    assert all(2_850 < loads[peer] < 3_150 for peer in NAMES)


@given(
    st.text("abc", max_size=6),
    st.lists(st.sampled_from(["", "x", "y", "z"]), min_size=9, max_size=9),
    st.integers(1, 8),
    st.lists(st.sampled_from(NAMES), unique=True, max_size=4),
)
def test_only_the_places_of_replaced_peers_move(name, zones, count, replaced) -> None:
    one, dropped = placed(name, zones, count), replaced[: 9 - count]
    voters = placement.voters(State(members=NAMES, replaced=tuple(replaced)), one)
    assert len(voters) == count
    assert set(one.voters) - set(voters) == set(one.voters) & set(dropped)
    zone_of = {peer: zone or peer for peer, zone in zip(NAMES, zones, strict=True) if peer not in dropped}
    assert len({zone_of[peer] for peer in voters}) == min(count, len(set(zone_of.values())))


@given(st.text("abc", max_size=6))
def test_a_new_peer_takes_at_most_one_place_and_only_as_a_member(name) -> None:
    before, after = placed(name, "xyzxyzxy"), placed(name, "xyzxyzxyz")
    assert placement.voters(State(members=NAMES[:8]), after) == before.voters
    assert set(after.voters) - set(before.voters) <= {"i"}


def test_a_substitute_has_no_default_vote() -> None:
    one, other = placed("shop", "xyzxy"), placed("cart", "xyzxy")
    row = PeerRow(default=Opinion.UP, votes={"cart": Vote(opinion=Opinion.UP)})
    state = State(peers=dict.fromkeys(NAMES, row))
    assert (
        tuple(peer for peer in NAMES if placement.vote(state, peer, one).opinion is Opinion.UP) == one.voters
    )
    assert {placement.vote(state, peer, other).opinion for peer in NAMES} == {Opinion.UP}
