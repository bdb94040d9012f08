"""Quarantine: which hellos a peer needs before it accepts a leader, and when a new cluster starts."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from watchtower.cluster.raft.guard import Hello, Quarantine


def hello(term: int = 1, **said: Any) -> Hello:
    """What a peer says on a new link."""
    usual = {"disk": "d1", "is_blank": False, "votes": True, "disks": {"a": "mine", "d": "mine"}}
    return Hello(**{**usual, "term": term, **said})


@pytest.mark.parametrize(("size", "needed"), [(2, 1), (3, 2), (4, 2), (5, 3)])
def test_it_needs_a_hello_from_every_majority_it_was_part_of(size: int, needed: int) -> None:
    """Every majority with this peer must contain one of the senders. They determine the minimum term."""
    others = tuple("bcdef"[: size - 1])
    majority = size // 2 + 1
    for heard in itertools.combinations(others, needed):
        quarantine = Quarantine("a", others, "empty", "mine")
        for term, peer in enumerate(heard, start=5):
            assert quarantine.floor is None
            quarantine.hello(peer, hello(term))
        assert quarantine.floor == 4 + needed
        for company in itertools.combinations(others, majority - 1):
            assert set(company) & set(heard), "a majority that nobody told of"


def test_quarantined_peers_and_non_members_do_not_count() -> None:
    """Only other members that vote themselves know what was promised."""
    quarantine = Quarantine("a", "bcd", "empty", "mine")
    quarantine.hello("b", hello(3))
    quarantine.hello("c", hello(9, votes=False))
    quarantine.hello("x", hello(9))
    assert (quarantine.floor, quarantine.missing) == (None, "an answer from d")
    quarantine.hello("d", hello(4, votes=False))
    assert (quarantine.floor, quarantine.missing) == (None, "more peers that have voted before")
    quarantine.hello("c", hello(4))
    assert (quarantine.floor, quarantine.missing) == (4, "a leader to send the missing entries")


def test_the_members_that_others_name_count_not_the_file() -> None:
    """A new peer of a cluster that was rescued as {a} and has just taken in d: a alone knows everything."""
    quarantine = Quarantine("d", "ae", "empty", "mine")
    quarantine.hello("a", hello(7, members=("a",), members_gen=4))
    assert (quarantine.floor, quarantine.missing) == (
        None,
        "admission to the cluster: `watchtower cluster resize`",
    )
    quarantine.hello("a", hello(7, members=("a", "d"), members_gen=5))
    assert quarantine.floor == 7
    quarantine.hello("e", hello(1, members=("a", "d", "e"), members_gen=6, votes=False, is_blank=True))
    assert quarantine.floor == 7


def test_a_peer_that_has_not_applied_a_membership_change_does_not_count() -> None:
    """Before losing its data, this peer may have formed a majority with a member unknown to that one."""
    quarantine = Quarantine("d", "ae", "empty", "mine")
    quarantine.hello("a", hello(7, members=("a", "d"), members_gen=5, is_resizing=True))
    assert quarantine.floor is None
    quarantine.hello("a", hello(7, members=("a", "d", "e"), members_gen=6))
    assert quarantine.floor is None
    quarantine.hello("e", hello(8, members=("a", "d", "e"), members_gen=6))
    assert quarantine.floor == 8


def test_a_cluster_begins_when_all_are_there_and_none_has_run() -> None:
    """One that is missing, or that has anything in its log, keeps a blank peer waiting."""
    quarantine = Quarantine("a", "bc", "empty", "mine")
    quarantine.hello("b", hello(is_blank=True, votes=False))
    assert not quarantine.all_begin({"b", "c"})
    quarantine.hello("c", hello(is_blank=False))
    assert not quarantine.all_begin({"b", "c"})
    quarantine.hello("c", hello(is_blank=True))
    assert not quarantine.all_begin({"b"})
    assert quarantine.all_begin({"b", "c"})


def test_another_disk_under_the_same_name_is_noticed() -> None:
    """What the peer promised with its earlier disk is void; the same disk on a new link is fine."""
    quarantine = Quarantine("a", "bc", "", "mine")
    assert not quarantine.hello("b", hello())
    assert not quarantine.hello("b", hello(term=7))
    assert quarantine.hello("b", hello(disk="d2"))


def test_a_peer_that_does_not_know_our_new_disk_does_not_count() -> None:
    """It may still give a vote that completes a majority with a vote from our lost disk."""
    quarantine = Quarantine("a", "bc", "empty", "mine")
    quarantine.hello("b", hello(3))
    quarantine.hello("c", hello(3, disks={"a": "the one before"}))
    floors = [quarantine.floor]
    quarantine.hello("c", hello(4))
    assert [*floors, quarantine.floor] == [None, 4]
    assert quarantine.disks == {"b": "d1", "c": "d1"}
