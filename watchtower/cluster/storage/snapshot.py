"""Snapshots and backups: the replicated state in one checksummed file.

The first line is magic, format, CRC-32 and length; JSON follows. A snapshot holds the cluster name, the last
two log entries (pysyncobj needs both) and the State. An invalid one is never installed or treated as empty. A
backup holds the State, the masked text of the revision in force and the history, and on request the encrypted
secrets. A restored peer starts a new log.
"""

from __future__ import annotations

import zlib
from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Final, TypeVar

import msgspec
from msgspec import Struct, field

from watchtower.cluster.storage.disk import Disk
from watchtower.cluster.storage.journal import BAD_JSON, DamageError, Journal, LogEntry, is_ours
from watchtower.cluster.storage.pieces import RawState, json_pieces
from watchtower.core.indexes import indexed
from watchtower.core.model import State
from watchtower.errors import ClusterError

SNAPSHOT: Final = "snapshot"
SNAPSHOT_NEW: Final = "snapshot.new"
SNAPSHOT_PREVIOUS: Final = "snapshot.previous"
SNAPSHOT_BYTES_MAX: Final = 64 * 2**20
"""The limit for a snapshot from a peer, as it is sent. Compression leaves about a tenth."""
UNPACKED_BYTES_MAX: Final = 512 * 2**20
"""The limit after decompression. What config/capacity.py accepts needs half of it when everything fails."""
FORMAT: Final = 1

_MAGIC: Final = b"watchtower-snapshot"
_FIRST_LINE_MAX: Final = 64

_BACKUP_MAGIC: Final = b"watchtower-backup"
_BACKUP_FORMAT: Final = 1
BYTES_MAX: Final = 512 * 2**20
"""The limit for a backup. The state needs up to half of it, uptime and archive less than that."""

_Part = TypeVar("_Part")


class Content(Struct, frozen=True, kw_only=True):
    """What a snapshot holds. `last` is the newest entry in `state`, `before` the one before it."""

    cluster: str
    last: LogEntry
    before: LogEntry
    state: State


class SnapshotStore:
    """The newest snapshot in a data folder, and the one before it."""

    def __init__(self, disk: Disk, cluster: str, journal: Journal, *, exists: bool) -> None:
        self._disk = disk
        self._cluster = cluster
        self._journal = journal
        self.exists = exists

    def is_in_log(self, entry: LogEntry) -> bool:
        """True if this peer holds `entry` and, by Raft's log matching, all entries before it."""
        if not self._journal:
            return False
        place = entry[1] - self._journal[0][1]
        return place < 0 or (place < len(self._journal) and self._journal[place][2] == entry[2])

    def raw(self) -> bytes | None:
        """The newest snapshot as it is on disk; None when there is none. Raises OSError."""
        return self._disk.read(SNAPSHOT)

    def load(self) -> Content | None:
        """The newest snapshot; None when there is none.

        Raises DamageError or ClusterError when it cannot be used, OSError when it cannot be read.
        """
        raw = self.raw()
        return None if raw is None else decode(raw, self._cluster)

    def write(self, raw: bytes) -> None:
        """Make `raw`, a checked snapshot, the newest one. Raises OSError; then the old one is still there."""
        for _ in self._write_pieces([raw]):
            pass

    def write_in_steps(self, content: Content) -> Generator[None, None, int]:
        """Like `write`, with a pause between two pieces. Returns the size. Drop it if `write` is called."""
        pieces = yield from _encode_in_steps(content)
        yield from self._write_pieces(pieces)
        return sum(map(len, pieces))

    def _write_pieces(self, pieces: list[bytes]) -> Iterator[None]:
        try:
            self._disk.create(SNAPSHOT_NEW, pieces[0])
            self._disk.sync(SNAPSHOT_NEW)
            for piece in pieces[1:]:
                yield
                self._disk.append(SNAPSHOT_NEW, piece)
                self._disk.sync(SNAPSHOT_NEW)  # a single sync at the end would wait for all of them
        except OSError:
            with suppress(OSError):  # only frees space
                self._disk.remove(SNAPSHOT_NEW)
            raise
        if SNAPSHOT in self._disk.names():
            # Sync the new name first, or a power cut could persist only the rename of the old file.
            self._disk.sync_folder()
            self._disk.rename(SNAPSHOT, SNAPSHOT_PREVIOUS)
        self._disk.rename(SNAPSHOT_NEW, SNAPSHOT)
        self._disk.sync_folder()
        self.exists = True


def encode(content: Content) -> bytes:
    """The bytes of a snapshot file."""
    # Not sorted: a restored state must iterate in the same order as the original.
    body = msgspec.json.encode(content)
    return first_line(_MAGIC, FORMAT, body) + b"\n" + body


def _encode_in_steps(content: Content) -> Generator[None, None, list[bytes]]:
    """Returns the pieces of `encode(content)`."""
    pieces, checksum = [], _checksum(_MAGIC, FORMAT, b"")
    for piece, is_last in json_pieces(content):
        pieces.append(piece)
        checksum = zlib.crc32(piece, checksum)
        if not is_last:
            yield
    return [_line(_MAGIC, FORMAT, checksum, sum(map(len, pieces))) + b"\n" + pieces[0], *pieces[1:]]


def decode(raw: bytes, cluster: str) -> Content:
    """The content of a snapshot file.

    Raises DamageError when it is damaged, ClusterError when it is of another cluster or version.
    """
    first, newline, _ = raw[:_FIRST_LINE_MAX].partition(b"\n")
    body = memoryview(raw)[len(first) + 1 :]
    if not newline or first != first_line(_MAGIC, FORMAT, body):
        _refuse(raw, first, body)
    try:
        content = _decode_in_pieces(body)
    except BAD_JSON as error:
        raise ClusterError(f"is incompatible with this version of watchtower: {error}") from error
    if content.cluster != cluster:
        raise ClusterError(f"belongs to cluster {content.cluster!r}, not to {cluster!r}")
    last, before = content.last, content.before
    if not is_ours(last) or not is_ours(before) or last[1] != before[1] + 1:
        raise DamageError("contains invalid entries")
    return content


class _RawContent(Content, frozen=True):
    state: RawState


def _decode_in_pieces(body: memoryview) -> Content:
    raw = msgspec.json.decode(body, type=_RawContent)
    return Content(cluster=raw.cluster, last=raw.last, before=raw.before, state=indexed(raw.state.decoded()))


def first_line(magic: bytes, version: int, body: bytes | memoryview) -> bytes:
    """The header for `body`: magic, format, a CRC-32 of these and the body, and length."""
    return _line(magic, version, _checksum(magic, version, body), len(body))


def _checksum(magic: bytes, version: int, body: bytes | memoryview) -> int:
    return zlib.crc32(body, zlib.crc32(b"%s %d" % (magic, version)))


def _line(magic: bytes, version: int, checksum: int, size_bytes: int) -> bytes:
    return b"%s %d %08x %d" % (magic, version, checksum, size_bytes)


def _refuse(raw: bytes, first: bytes, body: memoryview) -> None:
    """Raise the error for a snapshot whose first line does not match."""
    fields = first.split(b" ")
    if not raw:
        raise DamageError("is empty")
    if fields[0] != _MAGIC or len(fields) != 4:
        raise DamageError("is not a watchtower snapshot")
    is_ours = fields[2:] == first_line(_MAGIC, FORMAT, body).split(b" ")[2:]
    if fields[1].isdigit() and int(fields[1]) != FORMAT and not is_ours:
        raise ClusterError(f"has format {int(fields[1])}, this watchtower knows format {FORMAT}")
    raise DamageError("is damaged: its checksum does not match")


class _Attached(Struct, frozen=True):
    """A key beside those of the State, which ignores it. So earlier releases can verify a backup."""

    revision_text: str = ""


class AttachedHistory(Struct, frozen=True):
    """Further keys beside the State: the pages of history/backup.py, and why they may be incomplete."""

    pages: list[bytes] = field(name="history", default_factory=list)
    gap: str = field(name="history_gap", default="it runs an earlier release")


class _AttachedSecrets(Struct, frozen=True):
    """A further key beside the State: what revisions/backup_secrets.py has encrypted."""

    encrypted_secrets: bytes = b""


def secrets_in_backup(raw: bytes) -> bytes:
    """The encrypted secrets in a backup that `decode_backup` accepts, if it has any. Raises ClusterError."""
    return _decoded(raw.partition(b"\n")[2], _AttachedSecrets).encrypted_secrets


def revision_in_backup(raw: bytes) -> str:
    """The masked text of the revision in a backup that `decode_backup` accepts, or ""."""
    return _decoded(raw.partition(b"\n")[2], _Attached).revision_text


def history_in_backup(raw: bytes) -> AttachedHistory:
    """The history in a backup that `decode_backup` accepts. Raises ClusterError."""
    return _decoded(raw.partition(b"\n")[2], AttachedHistory)


def encode_backup(state: State, revision_text: str = "") -> bytes:
    """The bytes of a backup of `state`."""
    return _backup(b"".join(piece for piece, _ in json_pieces(state)), _Attached(revision_text))


def with_history(raw: bytes, history: AttachedHistory) -> bytes:
    """Add the history to the result of `encode_backup`."""
    return _backup(raw.partition(b"\n")[2], history)


def with_secrets(raw: bytes, encrypted: bytes) -> bytes:
    """Add encrypted secrets to a backup."""
    return _backup(raw.partition(b"\n")[2], _AttachedSecrets(encrypted))


def _backup(body: bytes, attached: Struct) -> bytes:
    body = b",".join((memoryview(body)[:-1], memoryview(msgspec.json.encode(attached))[1:]))
    return first_line(_BACKUP_MAGIC, _BACKUP_FORMAT, body) + b"\n" + body


def decode_backup(raw: bytes) -> State:
    """The state in a backup. Raises ClusterError if the file is not a valid backup."""
    header, _, body = raw.partition(b"\n")
    if not header[:64].startswith(_BACKUP_MAGIC + b" "):
        raise ClusterError("this is not a watchtower backup")
    if header.split(b" ")[1] != b"%d" % _BACKUP_FORMAT:
        raise ClusterError("this backup was written by a newer watchtower: use that version to restore it")
    if header != first_line(_BACKUP_MAGIC, _BACKUP_FORMAT, body):
        raise ClusterError("this backup is damaged: its checksum does not match; use another one")
    return _decoded(body, State)


def _decoded(body: bytes, kind: type[_Part]) -> _Part:
    try:
        return msgspec.json.decode(body, type=kind)
    except BAD_JSON as error:
        raise ClusterError(f"this backup is incompatible with this version of watchtower: {error}") from error
