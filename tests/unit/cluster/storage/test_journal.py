"""The journal behind pysyncobj's interface: what a flush promises, and how disk errors are handled."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.raft.sim_disk import SimDisk
from support.raft.storage import Memory, command, history, open_storage, used_disk

from watchtower.cluster.storage import journal as cluster_journal
from watchtower.cluster.storage.journal import DamageError, Journal, Mark, Reading
from watchtower.errors import ClusterError


@pytest.fixture
def disk() -> SimDisk:
    """An empty simulated disk."""
    return SimDisk()


@pytest.fixture
def journal(disk: SimDisk) -> Journal:
    """A new journal with three entries, on the disk."""
    journal = open_storage(disk, alone=True).journal
    for entry in history(3):
        journal.add(*entry)
    journal.setCurrentTerm(1, "a")
    journal.flush()
    return journal


def on_disk(disk: SimDisk) -> Reading:
    """What a start would read."""
    return cluster_journal.read(
        disk.content("journal"), cluster_journal.read_mark(disk.content("journal.mark"))
    )


def test_nothing_is_written_before_a_flush_and_all_of_it_by_one(disk: SimDisk, journal: Journal) -> None:
    """Entries, cuts, votes and the commit index leave as one batch with one sync."""
    before, syncs = disk.operations, disk.syncs
    journal.setCurrentTerm(2, None)
    journal.deleteEntriesFrom(2)
    journal.add(command(3, 2), 3, 2)
    journal.setCurrentTerm(2, "b")
    journal.set_quarantine("why")
    assert disk.operations == before
    assert journal.is_dirty
    journal.flush()
    assert (journal.is_dirty, disk.syncs) == (False, syncs + 1)
    found = on_disk(disk)
    assert found.entries == [*history(2), (command(3, 2), 3, 2)]
    assert (found.term, found.voted_for, found.quarantine) == (2, "b", "why")
    journal.flush()
    assert disk.syncs == syncs + 1


def test_it_is_a_sequence_as_pysyncobj_expects(journal: Journal) -> None:
    """Indexes and slices work, and entries are tuples of bytes, index and term."""
    assert (len(journal), journal[0], journal[-1]) == (3, history(1)[0], history(3)[-1])
    assert journal[1:3] == history(3)[1:]
    assert journal[7:] == []
    with pytest.raises(ValueError, match="entry 7 does not follow entry 3"):
        journal.add(b"\0", 7, 1)


def test_the_commit_index_waits_for_what_it_may_rest_on(disk: SimDisk, journal: Journal) -> None:
    """A leader counts itself: its own entry is on the disk before it is committed."""
    journal.add(command(4, 1), 4, 1)
    disk.full = True
    with pytest.raises(OSError, match="No space left"):
        journal.setRaftCommitIndex(4)
    assert journal.getRaftCommitIndex() == 1
    disk.full = False
    assert journal.heal()
    syncs = disk.syncs
    journal.setRaftCommitIndex(4)
    assert (journal.getRaftCommitIndex(), disk.syncs) == (4, syncs)


def test_a_commit_syncs_only_for_its_own_entries(disk: SimDisk, journal: Journal) -> None:
    """An entry that has replaced a durable one is not durable."""
    journal.add(command(4, 1), 4, 1)
    journal.setRaftCommitIndex(2)
    assert journal.is_dirty
    journal.deleteEntriesFrom(2)
    journal.add(command(3, 2), 3, 2)
    journal.setRaftCommitIndex(3)
    assert on_disk(disk).entries[-1] == (command(3, 2), 3, 2)


def test_the_commit_index_goes_with_the_next_batch_or_the_end(disk: SimDisk, journal: Journal) -> None:
    """It is a hint and costs no sync of its own."""
    journal.setRaftCommitIndex(2)
    assert not journal.is_dirty
    journal.add(command(4, 1), 4, 1)
    journal.flush()
    assert on_disk(disk).commit_index == 2
    journal.setRaftCommitIndex(4)
    journal.onOneSecondTimer()
    journal._destroy()
    assert on_disk(disk).commit_index == 4


@pytest.mark.parametrize("fault", ["full", "sync_error"])
def test_after_a_disk_error_it_keeps_everything_and_abandons_the_file(
    disk: SimDisk, journal: Journal, fault: str
) -> None:
    """A failed sync is never tried again on the same file: a new one is written from memory."""
    journal.add(command(4, 1), 4, 1)
    setattr(disk, fault, True)
    with pytest.raises(OSError, match=r".+"):
        journal.flush()
    words = {"full": "no space left on device", "sync_error": "input/output error"}[fault]
    assert (journal.trouble, journal.is_dirty, len(journal)) == (words, True, 4)
    content, operations = disk.content("journal"), disk.operations
    with pytest.raises(OSError, match=words):
        journal.flush()
    assert (disk.content("journal"), disk.operations) == (content, operations)
    assert not journal.heal()
    assert disk.names() == ("identity.json", "journal", "journal.mark"), "a part takes no room"
    setattr(disk, fault, False)
    journal.add(command(5, 1), 5, 1)
    assert journal.heal()
    assert (journal.trouble, journal.is_dirty) == ("", False)
    assert on_disk(disk).entries == history(5)


def test_a_batch_that_was_torn_by_a_full_disk_is_no_damage(disk: SimDisk, journal: Journal) -> None:
    """What was acknowledged before it is found."""
    journal.add(command(4, 1), 4, 1)
    disk.full = True
    with pytest.raises(OSError, match=r".+"):
        journal.flush()
    found = on_disk(disk)
    assert (found.entries, found.is_torn) == (history(3), True)


def test_shortening_writes_a_new_file_and_keeps_the_old_one(disk: SimDisk, journal: Journal) -> None:
    """Only compaction keeps the old file. A rewrite after a disk error replaces it."""
    old = disk.content("journal")
    journal.deleteEntriesTo(1)
    journal.flush()
    assert disk.content("journal.previous") == old
    assert on_disk(disk).entries == history(3)[1:]
    assert journal.size_bytes == len(disk.content("journal"))
    disk.sync_error = True
    journal.add(command(4, 1), 4, 1)
    with pytest.raises(OSError, match=r".+"):
        journal.flush()
    disk.sync_error = False
    assert journal.heal()
    assert disk.content("journal.previous") == old


def test_its_size_is_reported_before_the_flush_too(disk: SimDisk, journal: Journal) -> None:
    """Compaction by size need not wait for the disk."""
    size = journal.size_bytes
    assert size == len(disk.content("journal"))
    journal.add(b"\0" + b"x" * 1000, 4, 1)
    assert journal.size_bytes > size + 1000
    journal.deleteEntriesTo(3)
    assert journal.size_bytes > 1000


# ---- reading


def test_every_flipped_bit_of_what_was_synced_is_found(disk: SimDisk, journal: Journal) -> None:
    """The file has several batches, and the mark file covers the last one."""
    journal.add(command(4, 1), 4, 1)
    journal.flush()
    raw, mark = disk.content("journal"), cluster_journal.read_mark(disk.content("journal.mark"))
    assert cluster_journal.read(raw, mark).entries == history(4)
    for place in range(len(raw)):
        for bit in (0, 7):
            damaged = bytearray(raw)
            damaged[place] ^= 1 << bit
            with pytest.raises((DamageError, ClusterError)):
                cluster_journal.read(bytes(damaged), mark)


def test_every_shortened_file_is_found(disk: SimDisk, journal: Journal) -> None:
    """This includes cuts between records and batches, where the file alone looks whole."""
    journal.add(command(4, 1), 4, 1)
    journal.flush()
    raw, mark = disk.content("journal"), cluster_journal.read_mark(disk.content("journal.mark"))
    for size in range(len(raw)):
        with pytest.raises(DamageError, match=r"is empty|not a watchtower journal|cut off|damaged"):
            cluster_journal.read(raw[:size], mark)


def test_without_the_mark_beside_it_only_the_last_batch_may_count_as_torn(
    disk: SimDisk, journal: Journal
) -> None:
    """Each batch proves that the previous one was synced, but nothing proves that of the last."""
    ends = [len(disk.content("journal"))]
    for index in (4, 5):
        journal.add(command(index, 1), index, 1)
        journal.flush()
        ends.append(len(disk.content("journal")))
    raw = disk.content("journal")
    for place in range(ends[0], ends[1]):
        with pytest.raises(DamageError):
            cluster_journal.read(flipped(raw, place), Mark())
    for place in range(ends[1], ends[2]):
        found = cluster_journal.read(flipped(raw, place), Mark())
        assert (found.entries, found.is_torn) == (history(4), True)


def test_a_rewritten_file_counts_what_it_held(disk: SimDisk, journal: Journal) -> None:
    """Before its first batch, and without the mark file, only the count shows a truncation."""
    journal.deleteEntriesTo(1)
    journal.flush()
    raw = disk.content("journal")
    assert cluster_journal.read(raw, Mark()).entries == history(3)[1:]
    for place in range(len(raw)):
        for damaged in (flipped(raw, place), raw[:place]):
            with pytest.raises((DamageError, ClusterError)):
                cluster_journal.read(damaged, Mark())


def flipped(raw: bytes, place: int) -> bytes:
    """With one bit flipped."""
    return raw[:place] + bytes([raw[place] ^ 4]) + raw[place + 1 :]


@pytest.mark.parametrize(
    ("change", "error", "words"),
    [
        (lambda _: b"", DamageError, "is empty"),
        (lambda _: b"x" * 200, DamageError, "is not a watchtower journal"),
        (lambda raw: bytes(len(raw)), DamageError, "is not a watchtower journal"),
        (lambda raw: raw.replace(b"journal 1", b"journal 2", 1), DamageError, "damaged in its first line"),
        (lambda _: b"watchtower-journal 2\n" + bytes(90), ClusterError, "has format 2.*knows format 1"),
        (lambda raw: raw.replace(b"journal 1", b"journal x", 1), DamageError, "is not a watchtower journal"),
        (lambda raw: raw[:40], DamageError, "damaged in its first record"),
        (
            lambda _: b"PYSYNCOBJ\0" + bytes(90),
            ClusterError,
            "pre-release version of watchtower: move the folder away",
        ),
    ],
)
def test_the_error_describes_the_damage(
    disk: SimDisk,
    journal: Journal,
    change: Callable[[bytes], bytes],
    error: type[Exception],
    words: str,
) -> None:
    """The text continues a sentence that begins with the file's name."""
    with pytest.raises(error, match=words):
        cluster_journal.read(change(disk.content("journal")), Mark())


def test_an_older_copy_of_the_journal_is_found(disk: SimDisk, journal: Journal) -> None:
    """Somebody put one back: it has forgotten what was acknowledged since."""
    older = disk.content("journal")
    journal.deleteEntriesTo(1)
    journal.flush()
    with pytest.raises(DamageError, match="older than the one that was last written"):
        cluster_journal.read(older, cluster_journal.read_mark(disk.content("journal.mark")))


@pytest.mark.parametrize(
    "entries",
    [
        [(b"\0x", 1, 0), (b"\0x", 3, 0)],
        [(b"\0x", 1, 5), (b"\0x", 2, 4)],
        [(b"\2membership", 1, 0)],
        [(b"", 1, 0)],
        [(b"\0x", 0, 0)],
        [(b"\0x", 2**60, 0)],
    ],
)
def test_entries_that_would_stop_pysyncobj_are_damage(
    disk: SimDisk, journal: Journal, entries: list[cluster_journal.LogEntry]
) -> None:
    raw, _, _ = cluster_journal.image(Reading(head=on_disk(disk).head, entries=entries), 1)
    with pytest.raises(DamageError, match="contains an invalid entry"):
        cluster_journal.read(raw, Mark())


def test_restoring_equals_replaying() -> None:
    """The state from the snapshot and the log's tail is byte-identical to that from the whole history."""
    disk, entries = used_disk()
    memory = Memory(disk)
    whole = Memory(SimDisk())
    for entry in entries[1:]:
        whole.journal.add(*entry)
    assert memory.storage.snapshots.exists
    assert not whole.storage.snapshots.exists
    assert memory.replay() == whole.replay()
