"""When the gate is raised, and what a peer writes and says until then."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, settings, view

from watchtower.core import commands as c
from watchtower.core import upgrade
from watchtower.core.model import COMMAND_VERSION, State
from watchtower.core.upgrade import PREVIOUS_COMMAND_VERSION as PREVIOUS

NOW = instant(100.0)
HELD, FREE, LONG_FREE = 101.0, 99.0, 96.0
"""When the lease expires or was released."""


def mixed(new: str, peers: str = "abc", gate: int = PREVIOUS) -> Book:
    """The peers `new` are upgraded, and the last peer holds the lease."""
    book = Book(peers=tuple(peers), gate=gate)
    for peer in new:
        book.must(peer, c.Join(boot_id="new", version="9", command_version=COMMAND_VERSION, at_wall=WALL))
    book.lease(peers[-1])
    return book


def is_due(book: Book, linked: str, free_boot: float, *, witness: str = "", **fields) -> bool:
    wanted = settings(peers=book.peers)
    peers = tuple(replace(one, witness=one.name == witness) for one in wanted.cluster.peers)
    wanted = replace(wanted, cluster=replace(wanted.cluster, peers=peers))
    seen = view(links={name: name in linked for name in book.peers[1:]}, free_boot=free_boot, **fields)
    has_joined = bool(book.state.row("a").boot_id)
    return upgrade.due(book.state, wanted, seen, NOW, has_joined=has_joined) is not None


@pytest.mark.parametrize(
    ("new", "peers", "linked", "free_boot", "expected"),
    [
        pytest.param("a", "a", "", HELD, True, id="a single peer"),
        pytest.param("abc", "abc", "bc", HELD, True, id="all are upgraded"),
        pytest.param("a", "ab", "", LONG_FREE, False, id="one of two"),
        pytest.param("a", "abc", "bc", LONG_FREE, False, id="a minority, although nobody alerts"),
        pytest.param("ab", "abcde", "be", LONG_FREE, False, id="two of five"),
        pytest.param("ab", "abc", "bc", HELD, False, id="the old peer alerts"),
        pytest.param("ab", "abc", "b", HELD, False, id="its link is down, but its lease lasts"),
        pytest.param("ab", "abc", "bc", FREE, False, id="it may be about to renew"),
        pytest.param("ab", "abc", "b", FREE, True, id="it is gone"),
        pytest.param("ab", "abc", "bc", LONG_FREE, True, id="it hangs"),
        pytest.param("ab", "abc", "c", LONG_FREE, False, id="the majority needs the old peer"),
        pytest.param("abc", "abcde", "bcd", FREE, False, id="another old peer may claim"),
    ],
)
def test_at_the_previous_release(new: str, peers: str, linked: str, free_boot: float, expected: bool) -> None:
    assert is_due(mixed(new, peers), linked, free_boot) is expected


def test_an_old_peer_that_has_released_the_lease_may_finish_its_stop() -> None:
    book = mixed("ab")
    assert is_due(book, "bc", 98.0)
    book.must("c", c.Release(epoch=book.state.lease.epoch))
    assert (is_due(book, "bc", 98.0), is_due(book, "bc", LONG_FREE)) == (False, True)


def test_nobody_waits_for_an_old_peer_that_declines_the_lease() -> None:
    book = mixed("ab")
    assert is_due(book, "bc", FREE, witness="c")
    book.report("c", unhealthy_reason="its event loop lags")
    assert is_due(book, "bc", FREE)


def test_an_old_peer_gets_its_time_anew_after_an_election() -> None:
    assert not is_due(mixed("ab"), "bc", LONG_FREE, unwritable_boot=99.0)


def test_a_drained_peer_counts_only_if_no_old_peer_would_be_stopped_for_it() -> None:
    book = mixed("ab")
    book.must("b", c.Leaving(for_s=60.0, at_wall=WALL))
    assert (is_due(book, "bc", LONG_FREE), is_due(book, "b", LONG_FREE)) == (False, True)


def test_an_absent_member_that_is_too_old_is_named_until_it_is_upgraded() -> None:
    """It has kept the gate low, although b runs the previous release."""
    book = mixed("a", gate=PREVIOUS - 1)
    previous = c.Join(boot_id="next", version="0.20.0", command_version=PREVIOUS, at_wall=WALL)
    book.must("b", previous)
    book.must("c", c.Gone(epoch=book.state.lease.epoch, peer="a", peer_session=book.state.row("a").session))
    assert "(c runs 1)" in upgrade.write_refusal(book.state, view(reporting="b"), NOW)
    book.must("c", previous)
    assert not upgrade.is_shut_out(book.state, "a"), "the old alerter raises the gate once it has joined"


def test_an_alerter_of_an_older_release_is_not_waited_for() -> None:
    """It would get no votes from the majority."""
    assert (is_due(mixed("a", gate=18), "bc", HELD), is_due(mixed("ab", gate=18), "bc", HELD)) == (
        False,
        True,
    )


@pytest.mark.parametrize(("gate", "is_shut_out"), [(PREVIOUS - 1, True), (PREVIOUS, False)])
def test_a_peer_that_cannot_vote_does_not_join_again_but_raises_the_gate(
    gate: int, is_shut_out: bool
) -> None:
    book = mixed("ab", gate=gate)
    book.must("c", c.Gone(epoch=book.state.lease.epoch, peer="a", peer_session=book.state.row("a").session))
    assert upgrade.is_shut_out(book.state, "a") is is_shut_out
    assert is_due(book, "b", LONG_FREE) is is_shut_out
    book.must("a", c.Upgrade(version=COMMAND_VERSION), session=0)
    assert not upgrade.is_shut_out(book.state, "a")
    assert not book.do("b", c.Upgrade(version=COMMAND_VERSION)).ok


@pytest.mark.parametrize(
    ("gate", "versions", "may_alert"),
    [
        (1, [1, 1, None, COMMAND_VERSION], False),
        (PREVIOUS - 1, [PREVIOUS - 1, PREVIOUS - 1, None, COMMAND_VERSION], False),
        (PREVIOUS, [PREVIOUS, PREVIOUS, PREVIOUS, COMMAND_VERSION], False),
        (COMMAND_VERSION, [COMMAND_VERSION] * 4, True),
    ],
)
def test_what_is_written_at_each_gate(gate: int, versions: list[int | None], may_alert: bool) -> None:
    commands = (
        c.Found(cluster="test", members=("a",), at_wall=WALL),
        c.Join(boot_id="1", version="9", command_version=COMMAND_VERSION, at_wall=WALL),
        c.Ping(service="job", at_wall=WALL),
        c.Upgrade(version=COMMAND_VERSION),
    )
    state = State(gate=gate)
    assert [upgrade.entry_version(state, command) for command in commands] == versions
    assert (not upgrade.lease_refusal(state)) is may_alert


@pytest.mark.parametrize(
    ("gate", "reporting", "reason"),
    [
        (18, "c", "this peer cannot work beside releases before 0.20.0 (b runs 1, c runs 1): stop all"),
        pytest.param(18, "", "joining", id="all were stopped"),
        (PREVIOUS, "bc", ""),
    ],
)
def test_only_an_old_peer_that_reports_is_a_mix(gate: int, reporting: str, reason: str) -> None:
    refusal = upgrade.write_refusal(mixed("a", gate=gate).state, view(reporting=reporting), NOW)
    assert (refusal.startswith(reason), bool(refusal)) == (True, bool(reason))
