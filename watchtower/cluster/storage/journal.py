"""Raft's persistent state in one checksummed file: log, term, vote, commit index and quarantine.

The file is a line with magic and format, a HEAD record, then records in the order of events. A record is
checksum, length, kind and payload. The checksum also covers the record's offset and file, so stale or moved
bytes fail it. Every batch begins with a MARK, written only after everything before it was synced. A bad
record before a MARK is therefore damage; without a later MARK it is a torn write that was never acknowledged
(Alagappan et al., Protocol-Aware Recovery for Consensus-Based Storage, FAST 2018, section 3.3).

After any OSError the file is not appended to again, since a failed fsync may have dropped data (Rebello et
al., Can Applications Recover from fsync Failures?, ATC 2020): `heal` writes a new one from memory. So does
the first flush after a start, because what was read may have been only in the page cache.
"""

from __future__ import annotations

import errno
import struct
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import IntEnum
from typing import Final, overload

import msgspec
from msgspec import Struct

from watchtower.cluster.storage.disk import Disk, reason
from watchtower.errors import ClusterError

_FRAME: Final = struct.Struct("<IIB")
_PLACE: Final = struct.Struct("<QIB")
_MARK_PAYLOAD: Final = b"\xf5synced\xf5"

JOURNAL: Final = "journal"
JOURNAL_NEW: Final = "journal.new"
JOURNAL_PREVIOUS: Final = "journal.previous"
MARK: Final = "journal.mark"
FORMAT: Final = 1

OLD: Final = (
    "was written by a pre-release version of watchtower: move the folder away and start again, "
    "while a majority of the other peers runs"
)

_MAGIC: Final = b"watchtower-journal "
_FIRST_LINE: Final = _MAGIC + b"%d\n" % FORMAT
_HEAD_SALT: Final = zlib.crc32(_FIRST_LINE)
"""The head's checksum covers the first line, which distinguishes a corrupt format number from a newer one."""
_FIRST_LINE_MAX: Final = 64
_OLD_MAGIC: Final = b"PYSYNCOBJ\0"
_ENTRY: Final = struct.Struct("<QQ")
_NUMBER: Final = struct.Struct("<Q")
_MARK: Final = struct.Struct("<IQQ")
RECORD_BYTES: Final = 9
"""The overhead of a record."""
_NUMBER_MAX: Final = 2**53
_COMMANDS: Final = (b"\0", b"\1")
"""First byte of pysyncobj's regular command and of its no-op; the other kinds are never ours."""

BAD_JSON: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""Everything msgspec raises for invalid input."""
LogEntry = tuple[bytes, int, int]
"""Command, index, term: pysyncobj's layout."""


class Journal:
    """pysyncobj's journal: a sequence of (command, index, term). Changes are buffered until `flush`.

    `trouble` is "" or why the disk is not writable; until `heal` succeeds, every flush raises OSError.
    `quarantine` is "" or why this peer must not vote until it has caught up.
    `defers_flush`: a growing commit index does not flush. Whoever sets it flushes before an entry is applied.
    """

    def __init__(self, disk: Disk, reading: Reading, *, first_on_disk: int = 0) -> None:
        self._disk = disk
        self._head = reading.head
        self._entries = reading.entries
        self._term, self._voted_for = reading.term, reading.voted_for
        self._commit_index = self._written_commit = reading.commit_index
        self.quarantine = reading.quarantine
        self.trouble = ""
        self.defers_flush = False
        self._pending: list[Note] = []
        self._needs_rewrite = True
        self._first_on_disk = first_on_disk
        self._salt = self._end = self._synced_index = 0
        self._size = self._measure()

    # Called by pysyncobj

    def __len__(self) -> int:
        return len(self._entries)

    @overload
    def __getitem__(self, place: int) -> LogEntry: ...

    @overload
    def __getitem__(self, place: slice) -> list[LogEntry]: ...

    def __getitem__(self, place: int | slice) -> LogEntry | list[LogEntry]:
        return self._entries[place]

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append one entry. Raises ValueError for one that does not follow the last."""
        if self._entries and idx != self._entries[-1][1] + 1:
            raise ValueError(f"entry {idx} does not follow entry {self._entries[-1][1]}")
        entry = (bytes(command), idx, term)
        self._entries.append(entry)
        self._note(entry_note(entry))

    def clear(self) -> None:
        """Drop the whole log; a snapshot replaces it."""
        self._entries = []
        self._schedule_rewrite()

    def deleteEntriesFrom(self, entryFrom: int) -> None:  # noqa: N802, N803 - pysyncobj's names
        """Drop the entries from position `entryFrom` on."""
        if entryFrom < len(self._entries):
            self._note(cut_note(self._entries[entryFrom][1]))
            self._synced_index = min(self._synced_index, self._entries[entryFrom][1] - 1)
            del self._entries[entryFrom:]

    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803 - pysyncobj's names
        """Drop the entries before position `entryTo`; a snapshot holds them."""
        if entryTo > 0:
            self._entries = self._entries[entryTo:]
            self._schedule_rewrite()

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803 - pysyncobj's names
        """Set the commit index, flushing first if it grows beyond what is durable. Raises OSError.

        The index itself is written with the next batch: it is only a hint for the next start.
        """
        is_durable = raftCommitIndex <= self._synced_index and not self._needs_rewrite
        if raftCommitIndex > self._commit_index and not (is_durable or self.defers_flush):
            self.flush()
        self._commit_index = raftCommitIndex

    def getRaftCommitIndex(self) -> int:  # noqa: N802 - pysyncobj's name
        """Index of the last entry known to be committed."""
        return self._commit_index

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803 - pysyncobj's names
        """Set term and vote. They are durable after the next flush."""
        self._term, self._voted_for = term, votedForNodeId or ""
        self._note(vote_note(self._term, self._voted_for))

    def getCurrentTerm(self) -> int:  # noqa: N802 - pysyncobj's name
        """The latest term this peer has seen."""
        return self._term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802 - pysyncobj's name
        """Whom this peer has voted for in that term."""
        return self._voted_for or None

    def onOneSecondTimer(self) -> None:  # noqa: N802 - pysyncobj's name
        """Do nothing: there are no periodic writes."""

    def _destroy(self) -> None:
        """Flush, including the commit index, on a best-effort basis."""
        if not self.trouble:
            with suppress(OSError):
                self._note_commit()
                self.flush()

    # Our additions

    @property
    def is_dirty(self) -> bool:
        """True if there are unflushed changes."""
        return self._needs_rewrite or bool(self._pending)

    @property
    def size_bytes(self) -> int:
        """Length of the file, or what it will be after the next flush."""
        return self._size

    @property
    def disk_id(self) -> str:
        """The id of this disk. A peer with a new id has forgotten its votes and acknowledgements."""
        return self._head.disk_id

    def set_quarantine(self, why: str) -> None:
        """Set why this peer must not vote, or "". Durable after the next flush."""
        if why != self.quarantine:
            self.quarantine = why
            self._note(quarantine_note(why))

    def flush(self) -> None:
        """Make all changes durable. On failure, sets `trouble` and raises OSError."""
        if self.trouble:
            raise OSError(errno.EIO, self.trouble)
        if self.is_dirty:
            self._write()

    def rewrite(self) -> None:
        """The file is gone: write all of it again. Raises OSError, with `trouble` set, as `flush` does."""
        self._first_on_disk = 0
        self._schedule_rewrite()
        self._write()

    def heal(self) -> bool:
        """Try to recover from a write error with a new file. True if the journal is writable."""
        if self.trouble:
            with suppress(OSError):
                self._write()
        return not self.trouble

    def _note(self, note: Note) -> None:
        self._pending.append(note)
        self._size += len(note[1]) + RECORD_BYTES

    def _note_commit(self) -> None:
        if self._commit_index != self._written_commit:
            self._note(commit_note(self._commit_index))

    def _schedule_rewrite(self) -> None:
        self._needs_rewrite = True
        self._size = self._measure()

    def _measure(self) -> int:
        return sum(len(entry_note(entry)[1]) + RECORD_BYTES for entry in self._entries)

    def _write(self) -> None:
        try:
            if self._needs_rewrite:
                self._replace()
            else:
                self._append()
        except OSError as error:
            self._needs_rewrite = True
            self.trouble = reason(error)
            raise
        self._pending.clear()
        self._written_commit = self._commit_index
        self._first_on_disk = self._entries[0][1] if self._entries else 0
        self._synced_index = self._entries[-1][1] if self._entries else 0
        self._needs_rewrite, self.trouble = False, ""
        # An unsynced hint that lets a later start detect a truncated journal.
        with suppress(OSError):
            self._disk.create(MARK, mark_file(self._head, self._size))

    def _append(self) -> None:
        begin = self._end
        batch = bytearray(mark(begin, self._salt))
        self._note_commit()
        for kind, payload in self._pending:
            batch += frame(kind, payload, begin + len(batch), self._salt)
        self._disk.append(JOURNAL, bytes(batch))
        self._disk.sync(JOURNAL)
        self._size = self._end = begin + len(batch)

    def _replace(self) -> None:
        """Write a new file. The old one is kept as journal.previous if its log begins earlier."""
        reading = Reading(
            head=self._head,
            entries=self._entries,
            term=self._term,
            voted_for=self._voted_for,
            commit_index=self._commit_index,
            quarantine=self.quarantine,
        )
        raw, head, salt = image(reading, self._head.generation + 1)
        first = self._entries[0][1] if self._entries else 0
        try:
            self._disk.create(JOURNAL_NEW, raw)
            self._disk.sync(JOURNAL_NEW)
        except OSError:
            with suppress(OSError):  # only frees space
                self._disk.remove(JOURNAL_NEW)
            raise
        if 0 < self._first_on_disk < first:
            # Sync the new name first, or a power cut could persist only the rename of the old file.
            self._disk.sync_folder()
            self._disk.rename(JOURNAL, JOURNAL_PREVIOUS)
            self._first_on_disk = 0
        self._disk.rename(JOURNAL_NEW, JOURNAL)
        self._disk.sync_folder()
        self._head, self._salt = head, salt
        self._size = self._end = len(raw)


# Records


class Kind(IntEnum):
    """The type of a record."""

    HEAD = 1
    ENTRY = 2
    CUT = 3
    VOTE = 4
    COMMIT = 5
    QUARANTINE = 6
    MARK = 7


class Record(Struct, frozen=True):
    """One valid record; `end` is the offset after it."""

    kind: int
    payload: bytes
    end: int


def frame(kind: Kind, payload: bytes, at: int, salt: int = 0) -> bytes:
    """The bytes of one record at offset `at` of the file that `salt` stands for."""
    checksum = _checksum(kind, payload, at, salt)
    return _FRAME.pack(checksum, len(payload), kind) + payload


def mark(at: int, salt: int) -> bytes:
    """The record that states that everything before offset `at` is durable."""
    return frame(Kind.MARK, _MARK_PAYLOAD, at, salt)


def checksum_of(record: bytes) -> int:
    """The checksum that `record` begins with."""
    return int(_FRAME.unpack_from(record)[0])


def record_at(raw: bytes, at: int, salt: int = 0) -> Record | None:
    """The record at offset `at`; None if it is incomplete or corrupt."""
    if at + _FRAME.size > len(raw):
        return None
    checksum, length, kind = _FRAME.unpack_from(raw, at)
    begin = at + _FRAME.size
    if length > len(raw) - begin:
        return None
    payload = raw[begin : begin + length]
    if checksum != _checksum(kind, payload, at, salt):
        return None
    return Record(kind, payload, begin + length)


def scan(raw: bytes, at: int, salt: int) -> Iterator[Record]:
    """The records from offset `at` up to the first invalid one."""
    while (record := record_at(raw, at, salt)) is not None:
        yield record
        at = record.end


def is_synced(raw: bytes, at: int, salt: int) -> bool:
    """True if a MARK after offset `at` proves that the bytes there had been synced."""
    place = raw.find(_MARK_PAYLOAD, at)
    while place >= 0:
        record = record_at(raw, place - _FRAME.size, salt)
        if record is not None and record.kind == Kind.MARK:
            return True
        place = raw.find(_MARK_PAYLOAD, place + 1)
    return False


def _checksum(kind: int, payload: bytes, at: int, salt: int) -> int:
    return zlib.crc32(payload, zlib.crc32(_PLACE.pack(at, len(payload), kind), salt))


# The file


Note = tuple[Kind, bytes]
"""Kind and payload of a record that is not framed yet."""


class DamageError(ValueError):
    """A corrupt file. The message continues after the file's name: "is empty".

    `intact` are the entries of a journal up to the damage.
    """

    def __init__(self, message: str, intact: Iterable[LogEntry] = ()) -> None:
        super().__init__(message)
        self.intact = list(intact)


class Head(Struct, frozen=True, kw_only=True):
    """The owner of a journal. The first `count` records were synced before it was renamed into place."""

    cluster: str
    peer: str
    disk_id: str
    generation: int
    count: int

    def follows(self, other: Head) -> bool:
        """True if this file is the direct successor of the one with head `other`."""
        return (self.disk_id, self.generation) == (other.disk_id, other.generation + 1)


class Mark(Struct, frozen=True):
    """The synced size of one generation of the journal. `disk` is a hash of the disk id."""

    disk: int = 0
    generation: int = 0
    size: int = 0


class Reading(Struct, kw_only=True):
    """The content of a journal file. `is_torn`: a torn write at its end was dropped."""

    head: Head
    entries: list[LogEntry] = []
    term: int = 0
    voted_for: str = ""
    commit_index: int = 1
    quarantine: str = ""
    is_torn: bool = False


def entry_note(entry: LogEntry) -> Note:
    """The record that appends `entry`."""
    command, index, term = entry
    return Kind.ENTRY, _ENTRY.pack(index, term) + command


def cut_note(index: int) -> Note:
    """The record that truncates the log from `index` on."""
    return Kind.CUT, _NUMBER.pack(index)


def vote_note(term: int, voted_for: str) -> Note:
    """The record of the current term and vote."""
    return Kind.VOTE, _NUMBER.pack(term) + voted_for.encode()


def commit_note(index: int) -> Note:
    """The record of the commit index."""
    return Kind.COMMIT, _NUMBER.pack(index)


def quarantine_note(why: str) -> Note:
    """Why this peer must not vote; "" when it may."""
    return Kind.QUARANTINE, why.encode()


def image(reading: Reading, generation: int) -> tuple[bytes, Head, int]:
    """Encode `reading` as a whole file. Returns its bytes, its head and the salt of its records."""
    body = [
        vote_note(reading.term, reading.voted_for),
        commit_note(reading.commit_index),
        quarantine_note(reading.quarantine),
        *map(entry_note, reading.entries),
    ]
    head = msgspec.structs.replace(reading.head, generation=generation, count=len(body))
    raw = bytearray(_FIRST_LINE)
    first = frame(Kind.HEAD, msgspec.json.encode(head), len(raw), _HEAD_SALT)
    salt = checksum_of(first)
    raw += first
    for kind, payload in body:
        raw += frame(kind, payload, len(raw), salt)
    return bytes(raw), head, salt


def mark_file(head: Head, size: int) -> bytes:
    """The content of journal.mark."""
    return frame(Kind.MARK, _MARK.pack(_number_of(head), head.generation, size), 0)


def _number_of(head: Head) -> int:
    return zlib.crc32(head.disk_id.encode())


def read_mark(raw: bytes | None) -> Mark:
    """Parse journal.mark. It is never synced, so a missing or torn file gives an empty Mark."""
    record = record_at(raw or b"", 0)
    if record is None or record.kind != Kind.MARK or len(record.payload) != _MARK.size:
        return Mark()
    return Mark(*_MARK.unpack(record.payload))


def read(raw: bytes, mark: Mark) -> Reading:
    """Parse a journal file.

    Raises DamageError if it has lost synced data or holds an impossible entry, and ClusterError if another
    version of watchtower wrote it.
    """
    at = _begin(raw)
    record = record_at(raw, at, _HEAD_SALT)
    if record is None or record.kind != Kind.HEAD:
        raise DamageError("is damaged in its first record")
    salt = checksum_of(raw[at : record.end])
    try:
        head = msgspec.json.decode(record.payload, type=Head)
    except BAD_JSON as error:
        raise DamageError(f"is damaged in its first record: {error}") from error
    reading = Reading(head=head)
    end, count = _replay(reading, scan(raw, record.end, salt), record.end)
    if count < head.count or end < _synced_size(head, mark) or is_synced(raw, end, salt):
        raise DamageError(
            f"{'is damaged' if end < len(raw) else 'was cut off'} at byte {end}", reading.entries
        )
    reading.is_torn = end < len(raw)
    return reading


def _begin(raw: bytes) -> int:
    """Where the first record begins."""
    line, newline, _ = raw[:_FIRST_LINE_MAX].partition(b"\n")
    if not raw:
        raise DamageError("is empty")
    if raw.startswith(_OLD_MAGIC):
        raise ClusterError(OLD)
    version = line.removeprefix(_MAGIC)
    if version == line or not newline or not version.isdigit():
        raise DamageError("is not a watchtower journal")
    begin = len(line) + 1
    if int(version) != FORMAT:
        if record_at(raw, begin, _HEAD_SALT) is not None:
            raise DamageError("is damaged in its first line")
        raise ClusterError(f"has format {int(version)}, this watchtower knows format {FORMAT}")
    return begin


def _synced_size(head: Head, mark: Mark) -> int:
    """How many bytes of the file with this head were synced, according to `mark`."""
    if mark.disk != _number_of(head) or mark.generation < head.generation:
        return 0
    if mark.generation > head.generation:
        raise DamageError("is older than the one that was last written here")
    return mark.size


def _replay(reading: Reading, found: Iterable[Record], end: int) -> tuple[int, int]:
    """Apply the records to `reading`. Returns their end offset and their count."""
    count = 0
    for record in found:
        try:
            _apply(reading, record.kind, record.payload)
        except (struct.error, UnicodeDecodeError) as error:
            raise DamageError(f"is damaged before byte {record.end}: {error}") from error
        end, count = record.end, count + 1
    return end, count


def _apply(reading: Reading, kind: int, payload: bytes) -> None:
    if kind == Kind.ENTRY:
        index, term = _ENTRY.unpack_from(payload)
        entries = reading.entries
        entry = (payload[_ENTRY.size :], index, term)
        if not is_ours(entry) or (entries and (index != entries[-1][1] + 1 or term < entries[-1][2])):
            raise DamageError(f"contains an invalid entry {index}")
        entries.append(entry)
    elif kind == Kind.CUT:
        (index,) = _NUMBER.unpack(payload)
        if reading.entries:
            del reading.entries[max(0, index - reading.entries[0][1]) :]
    elif kind == Kind.VOTE:
        reading.term = _NUMBER.unpack_from(payload)[0]
        reading.voted_for = payload[_NUMBER.size :].decode()
    elif kind == Kind.COMMIT:
        reading.commit_index = _NUMBER.unpack(payload)[0]
    elif kind == Kind.QUARANTINE:
        reading.quarantine = payload.decode()
    elif kind != Kind.MARK:
        raise DamageError(f"holds a record of unknown kind {kind}")


def is_ours(entry: LogEntry) -> bool:
    """True if pysyncobj can apply the entry. Any other would stop this peer permanently."""
    command, index, term = entry
    return command[:1] in _COMMANDS and 1 <= index <= _NUMBER_MAX and 0 <= term <= _NUMBER_MAX
