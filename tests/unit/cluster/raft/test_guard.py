"""Each workaround of the guard, on the real pysyncobj and without a network."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import structs
from support.raft.guard import Border, append, entries

from watchtower.cluster.net.frames import Message
from watchtower.cluster.raft.guard import Hello, without_known
from watchtower.cluster.storage.disk import FolderDisk
from watchtower.core.model import State

LOG = entries(1, 1, 2, 2, first=5)


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        (append(8, 2, 2), append(8, 2, 2)),
        (append(8, 2), append(8, 2)),
        (append(6, 1, 2, 2, 2), append(8, 2, 2)),
        (append(6, 1, 2), append(7, 2)),
        (append(6, 1, 2, 3), append(7, 2, 3)),
        (append(6, 1, 3, 3), append(6, 1, 3, 3)),
        (append(6, 2, 2, 2), append(6, 2, 2, 2)),
        (append(4, 1, 1), append(4, 1, 1)),
        (append(9, 2, 2), append(9, 2, 2)),
        (append(None, None), append(None, None)),
    ],
    ids=[
        "only news",
        "nothing",
        "known ones, then news",
        "all known",
        "known, then a conflict",
        "a conflict at once",
        "another history before",
        "before the log",
        "after the log",
        "a leader that lost the place",
    ],
)
def test_known_entries_are_taken_off_the_front(message: Message, expected: Message) -> None:
    """Entries that match are dropped from the message, so pysyncobj cuts only what conflicts."""
    assert without_known(LOG, message) == expected


@pytest.fixture
def border(tmp_path: Path) -> Iterator[Border]:
    """A fresh Border that is not in quarantine; its files are closed afterwards."""
    yield from on_disk(tmp_path, amnesia=False)


@pytest.fixture
def blank(tmp_path: Path) -> Iterator[Border]:
    """A Border with an empty disk."""
    yield from on_disk(tmp_path, amnesia=True)


def on_disk(folder: Path, *, amnesia: bool) -> Iterator[Border]:
    """A Border on a real disk."""
    disk = FolderDisk(folder)
    made = Border(disk, amnesia=amnesia)
    yield made
    made.close()
    disk.close()


def test_an_acknowledgement_of_an_earlier_term_commits_nothing(border: Border) -> None:
    """Only an acknowledgement of the current leadership counts towards a majority."""
    border.lead()
    said = {"next_node_idx": 3, "reset": False, "success": True}
    border.hear("b", "next_node_idx", **said, term=0)
    assert (border.inside.commit_index, border.guard.stale_acks) == (1, 1)
    border.hear("b", "next_node_idx", **said, term=1)
    assert border.inside.commit_index == 2


def test_our_acknowledgements_carry_our_term(border: Border) -> None:
    """The leader can tell an old acknowledgement from a new one."""
    border.append(1, 0, 5)
    peer, message = border.sent[-1]
    assert (peer, message["type"], message["term"]) == ("b", "next_node_idx", 5)


def test_the_commit_index_beside_a_snapshot_does_not_commit_our_own_tail(border: Border) -> None:
    """Entries that no leader has verified must not be applied because a snapshot is in flight."""
    border.append(1, 0, 5, 5)
    border.hear("c", "append_entries", term=6, commit_index=3, serialized=None)
    assert border.inside.commit_index == 1


def test_entries_sent_again_do_not_cut_what_came_after_them(border: Border) -> None:
    """A repeat of older entries is acknowledged up to itself and leaves newer ones in the log."""
    border.append(1, 0, 5, 5, 5, commit=4)
    assert border.inside.applied_index == 4
    border.append(1, 0, 5, commit=4)
    assert [index for _, index, _ in border.inside.log] == [1, 2, 3, 4]
    assert border.sent[-1][1]["next_node_idx"] == 3


def test_a_conflicting_tail_is_still_replaced(border: Border) -> None:
    """Entries of another term take the place of ours from the first difference on."""
    border.append(1, 0, 4, 4, 4)
    border.append(1, 0, 4, 5)
    assert [term for _, _, term in border.inside.log] == [0, 4, 5]
    assert border.sent[-1][1]["next_node_idx"] == 4


def test_a_heartbeat_commits_no_more_than_it_verified(border: Border) -> None:
    """A repeat of older entries says nothing about the newer ones that we hold."""
    border.append(1, 0, 4, 4, 4)
    border.append(1, 0, 4, commit=4)
    assert border.inside.commit_index == 2


def test_a_peer_back_from_isolation_waits_for_a_leader_first(border: Border) -> None:
    """Its first link does not set off the election that was due long ago."""
    border.clock_s += 60
    border.guard.connected("b")
    border.consensus.tick()
    assert (border.inside.role, border.inside.term) == ("follower", 0)


def test_a_halted_replica_neither_receives_nor_sends(border: Border) -> None:
    """After a halt no vote and no acknowledgement leaves this peer."""
    border.replica.halt("planned")
    border.hear("b", "request_vote", term=9, last_log_index=9, last_log_term=9)
    assert border.inside.term == 0
    assert not border.sent
    assert not border.guard.send(border.inside.partners["b"], {"type": "timeout_now"})


# ---- PreVote


def test_a_pre_vote_precedes_every_election(border: Border) -> None:
    """A silent leader triggers a pre-vote; only a majority of grants starts a new term."""
    border.greet("b")
    border.kinds()
    border.wait(2.5)
    assert (border.inside.role, border.inside.term) == ("follower", 0)
    assert border.kinds() == ["pre_vote"]
    border.hear("b", "pre_vote_answer", round=1, term=0, granted=True)
    assert (border.inside.role, border.inside.term) == ("candidate", 1)
    assert border.kinds() == ["request_vote"]


def test_a_refused_peer_asks_again_and_disturbs_nobody(border: Border) -> None:
    """Without a majority of grants the term stays; a newer term in an answer is adopted."""
    border.greet("b")
    for _ in range(10):
        border.wait(2.5)
        border.hear("b", "pre_vote_answer", round=1, term=0, granted=False)
    assert border.inside.term == 0
    border.hear("b", "pre_vote_answer", round=1, term=7, granted=False)
    assert (border.inside.role, border.inside.term) == ("follower", 7)


def test_a_peer_with_leader_contact_refuses_an_election(border: Border) -> None:
    """A pre-vote is granted only after the leader was silent for the shortest election timeout."""
    border.append(1, 0, 5)
    question = {"round": 3, "term": 6, "last_log_index": 9, "last_log_term": 5}
    border.hear("c", "pre_vote", **question)
    border.wait(1.0)
    border.hear("c", "pre_vote", **question)
    answers = [message["granted"] for _, message in border.sent if message["type"] == "pre_vote_answer"]
    assert answers == [False, True]


def test_a_leadership_transfer_skips_the_pre_vote(border: Border) -> None:
    """A planned hand-over begins its election at once."""
    border.greet("b")
    border.append(1, 0, 5)
    border.hear("b", "timeout_now", term=5)
    assert (border.inside.role, border.inside.term) == ("candidate", 6)


# ---- a peer that has lost its data


def test_a_peer_without_memory_neither_asks_votes_nor_acknowledges(blank: Border) -> None:
    """It may have promised anything, so it is silent until it has the others' hellos."""
    blank.greet("b", 3)
    blank.kinds()
    blank.wait(5.0)
    blank.hear("b", "request_vote", term=4, last_log_index=9, last_log_term=3)
    blank.hear("b", "pre_vote", round=1, term=5, last_log_index=9, last_log_term=3)
    blank.append(1, 0, 3, commit=2, leads=3)
    assert blank.kinds() == []
    assert blank.inside.tail.index == 1


def test_a_quarantined_peer_accepts_no_leader_older_than_the_hellos(blank: Border) -> None:
    """C knows of term 7, in which a may have acknowledged entries, so b's term 3 is stale."""
    blank.greet("b", 3)
    blank.greet("c", 7)
    blank.kinds()
    blank.append(1, 0, 3, commit=2, leads=3)
    assert blank.kinds() == []
    blank.append(1, 0, 7, commit=1, leads=7)
    assert blank.kinds()[0] == "next_node_idx"


def test_a_quarantined_peer_votes_again_when_it_has_caught_up(blank: Border) -> None:
    """It must hold all that a leader has committed, including an entry of that leader's term."""
    blank.greet("b", 7)
    blank.greet("c", 7)
    blank.append(1, 0, 6, 7, commit=1, leads=7)
    assert blank.guard.waits_for
    blank.append(3, 7, commit=2, leads=7)
    assert blank.guard.waits_for, "entry 2 is of an older term: what that leader commits is not known yet"
    blank.append(3, 7, commit=3, leads=7)
    assert (blank.guard.waits_for, blank.journal.quarantine) == ("", "")
    assert blank.kinds("c")[-1] == "hello", "the others are told"
    blank.hear("c", "request_vote", term=7, last_log_index=9, last_log_term=7)
    assert "response_vote" not in blank.kinds("c"), "in the term it came back in it may have voted"
    blank.hear("c", "request_vote", term=8, last_log_index=9, last_log_term=7)
    assert blank.kinds("c")[0] == "response_vote"


def test_a_new_cluster_begins_when_all_its_peers_are_there(blank: Border) -> None:
    """Three empty disks that see each other have nothing to forget; two of three do not know that."""
    blank.greet("b", blank=True, votes=False)
    assert blank.guard.waits_for == "its data folder is empty; waits for an answer from c"
    blank.greet("c", blank=True, votes=False)
    assert not blank.guard.waits_for


def test_what_a_lost_disk_had_acknowledged_does_not_count(border: Border) -> None:
    """B's acknowledgement is void when b comes back with another disk: nothing is committed by it."""
    border.lead()
    border.greet("c")
    said = {"next_node_idx": 3, "reset": False, "success": True, "term": 1}
    border.guard.received("b", {"type": "next_node_idx", **said})
    border.greet("b", disk="another")
    assert border.inside.commit_index == 1


# ---- the disk


def test_nothing_is_promised_that_is_not_on_the_disk(border: Border, monkeypatch: pytest.MonkeyPatch) -> None:
    """There is no vote or acknowledgement until the disk is writable again."""

    def refuse(*_: object) -> None:
        raise OSError(28, "no space left on device")

    with monkeypatch.context() as full:
        for name in ("append", "create", "sync"):
            full.setattr(border.disk, name, refuse)
        border.guard.received(
            "c", {"type": "request_vote", "term": 3, "last_log_index": 9, "last_log_term": 2}
        )
        border.append_quietly(1, 0, 5)
        assert border.kinds() == border.kinds("c") == []
        assert border.journal.trouble
    assert border.journal.heal()
    border.append(1, 0, 5)
    assert border.kinds() == ["next_node_idx"]


@pytest.mark.parametrize("previous", [40, 90], ids=["another term there", "beyond the end"])
def test_a_refusal_asks_for_all_after_the_commit_index(border: Border, previous: int) -> None:
    """Backing up step by step never gets past an old leader's long tail, because heartbeats reset it."""
    border.append(1, 0, *[5] * 50, commit=3)
    border.append(previous, 6, commit=3, leads=6)
    _, refusal = border.sent[-1]
    assert (refusal["reset"], refusal["next_node_idx"]) == (True, 4)


@pytest.mark.parametrize("is_full", [False, True])
def test_promises_that_share_a_flush_leave_after_it(
    border: Border, monkeypatch: pytest.MonkeyPatch, *, is_full: bool
) -> None:
    border.append(1, 0, 5)
    border.kinds()
    sync, sent_at_sync = border.disk.sync, []

    def noted(name: str) -> None:
        sent_at_sync.append(len(border.sent))
        if is_full:
            raise OSError(28, "no space left on device")
        sync(name)

    monkeypatch.setattr(border.disk, "sync", noted)
    with border.guard.one_flush():
        for previous in (2, 3, 4):
            border.guard.received("b", {**append(previous, 5, 5), "term": 5, "commit_index": previous})
    assert sent_at_sync == [0]
    assert border.kinds() == ([] if is_full else ["next_node_idx"] * 3)


def test_a_link_opened_while_the_disk_was_full_gets_its_hello_later(
    border: Border, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A quarantined peer waits for that hello. Its own hello is received in any case."""

    def refuse(*_: object) -> None:
        raise OSError(28, "no space left on device")

    with monkeypatch.context() as full:
        for name in ("append", "create", "sync"):
            full.setattr(border.disk, name, refuse)
        border.guard.received(
            "c", {"type": "request_vote", "term": 3, "last_log_index": 9, "last_log_term": 2}
        )
        border.guard.connected("b")
        said = Hello(disk="new", term=5, is_blank=True, votes=False)
        border.guard.received("b", {"type": "hello", **structs.asdict(said)})
        assert border.kinds() == []
    assert border.journal.heal()
    border.consensus.tick()
    assert border.kinds() == ["hello"]
    border.consensus.tick()
    assert border.kinds() == []
    assert border.guard.quarantine.hello("b", said) is False, "it was heard"


def test_an_answer_about_what_was_never_sent_is_dropped(border: Border) -> None:
    """Entry 0 and an entry beyond the log's end are invalid for this leader."""
    border.lead()
    for index in (0, 99):
        border.hear("b", "next_node_idx", next_node_idx=index, reset=True, success=True, term=1)
    assert (border.guard.stale_acks, border.inside.commit_index) == (2, 1)


def test_a_peer_that_needs_a_snapshot_is_asked_again_with_the_next_tick(border: Border) -> None:
    """Without one to send, pysyncobj would repeat an empty message until its heartbeat is due."""
    border.lead()
    border.kinds()
    border.hear("b", "next_node_idx", next_node_idx=1, reset=True, success=False, term=1)
    border.wait(0.25)
    assert border.kinds() == []
    border.hear("b", "next_node_idx", next_node_idx=2, reset=True, success=False, term=1)
    border.wait(0.25)
    assert border.kinds() == ["append_entries"]


@pytest.mark.parametrize(
    ("gen", "members", "previous", "answers"),
    [
        (2, ("a", "b", "c", "d"), (1, 0), [False]),
        (2, ("a", "b", "c", "d"), (7, 4), [True]),
        (1, ("a", "b", "c", "d"), (1, 0), []),
        (2, ("b", "c", "d"), (1, 0), []),
        (2, ("a", "b", "c"), (1, 0), []),
    ],
    ids=["became a member", "it has more than we", "no newer members", "we are none", "it is none"],
)
def test_a_leader_that_became_a_member_without_our_seeing_it_is_followed(
    border: Border, gen: int, members: tuple[str, ...], previous: tuple[int, int], answers: list[bool]
) -> None:
    """This peer was cut off while d was added. Only d's own entries show that it may lead."""
    border.replica.state = State(cluster="t", members=("a", "b", "c"), members_gen=1)
    said = Hello(disk="disk-d", term=5, is_blank=False, votes=True, members=members, members_gen=gen)
    border.guard.connected("d")
    border.guard.received("d", {"type": "hello", **structs.asdict(said)})
    border.kinds("d")
    entries = {"entries": [(b"\1", 2, 5)], "prevLogIdx": previous[0], "prevLogTerm": previous[1]}
    border.guard.received("d", {"type": "append_entries", "term": 5, "commit_index": 1, **entries})
    acks = [message for peer, message in border.sent if peer == "d" and message["type"] == "next_node_idx"]
    assert [ack["reset"] for ack in acks] == answers


def test_a_vote_carries_the_disk_ids_that_the_voter_knows(border: Border) -> None:
    """That is how a candidate learns that a counted vote came from a lost disk."""
    border.greet("b", disk="2-b")
    border.hear("c", "request_vote", term=3, last_log_index=9, last_log_term=2)
    votes = [message for _, message in border.sent if message["type"] == "response_vote"]
    assert votes == [{"type": "response_vote", "term": 3, "disks": {"b": "2-b"}}]


def test_an_election_with_the_vote_of_a_lost_disk_is_void(border: Border) -> None:
    """Of five peers, b voted for c and then lost its disk, which d knows."""
    border.consensus.set_members(("a", "b", "c", "d", "e"), "a")
    border.greet("b", disk="1-b")
    border.greet("d", disk="1-d")
    border.wait(2.5)
    for peer in "bd":
        border.hear(peer, "pre_vote_answer", round=1, term=0, granted=True)
    roles = [border.inside.role]
    border.hear("b", "response_vote", term=1, disks={})
    border.hear("d", "response_vote", term=1, disks={"b": "2-b"})
    assert [*roles, border.inside.role] == ["candidate", "follower"]
