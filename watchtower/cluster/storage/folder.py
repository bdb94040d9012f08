"""A peer's data folder: finding it, locking it, and checking and repairing its files at start.

The peer resumes only from files that provably hold everything it ever acknowledged: the newest snapshot and
journal, or those joined with their predecessors. Otherwise the damaged files are renamed, never treated as
empty, and the peer starts from the best valid snapshot in quarantine: it does not vote until it has caught
up. Damage on a sole member, and files of another peer or a newer version, are errors.
"""

from __future__ import annotations

import errno
import fcntl
import os
import time
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from watchtower import installed
from watchtower.cluster.storage import journal, snapshot
from watchtower.cluster.storage.disk import Disk, FolderDisk, reason
from watchtower.cluster.storage.journal import (
    BAD_JSON,
    JOURNAL,
    JOURNAL_NEW,
    JOURNAL_PREVIOUS,
    MARK,
    OLD,
    DamageError,
    Head,
    Journal,
    LogEntry,
    Mark,
    Reading,
)
from watchtower.cluster.storage.snapshot import (
    SNAPSHOT,
    SNAPSHOT_NEW,
    SNAPSHOT_PREVIOUS,
    Content,
    SnapshotStore,
)
from watchtower.core.settings import Settings
from watchtower.errors import ClusterError

EMPTY: Final = "its data folder is empty"
WITHOUT_OTHERS: Final = (
    "restore a backup (`watchtower cluster restore`), "
    "or start from the remaining data (`watchtower cluster rescue`)"
)
"""The hint for damage when there is no peer to recover from."""

IDENTITY: Final = "identity.json"
FORMAT: Final = 2
LOCK: Final = "lock"
_LOCK_AGAIN_S: Final = 0.1
_COPY: Final = "copy.new"
_OURS: Final = (IDENTITY, JOURNAL, JOURNAL_PREVIOUS, SNAPSHOT, SNAPSHOT_PREVIOUS)
_UNREADABLE: Final = (errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO), errno.EFBIG)
"""Errors that indicate damage, such as a bad sector, rather than missing permissions."""
_MISSING: Final = "is missing"
_NO_MARK: Final = Mark()
_T = TypeVar("_T")


class _Source(Struct, frozen=True):
    """A snapshot file ("" for none) and a log that continues from it without a gap."""

    name: str
    content: Content | None
    entries: list[LogEntry]


class Storage:
    """The verified journal and snapshots of one peer.

    Raises ClusterError with a hint if the folder belongs to another peer, cluster or version, cannot be used,
    or is damaged while there is no peer to recover from (`alone`).
    """

    journal: Journal
    snapshots: SnapshotStore

    def __init__(
        self, disk: Disk, *, cluster: str, peer: str, alone: bool, new_id: Callable[[], str]
    ) -> None:
        self._disk = disk
        self._cluster, self._peer = cluster, peer
        self._alone = alone
        self._new_id = new_id
        self._findings: list[str] = []
        self._problems: dict[str, str] = {}
        self._intact: dict[str, list[LogEntry]] = {}
        self.loss = ""
        """The damage that could not be repaired, or ""."""
        self.salvaged: list[LogEntry] = []
        """The entries between the snapshot and that damage. Raft gets none: the lost end may replace them."""
        try:
            self._open()
        except OSError as error:
            raise ClusterError(
                f"the data folder {disk.place} cannot be used: {reason(error)}. "
                "`storage.path` must name a folder that this user can write to, with free space."
            ) from error

    @property
    def findings(self) -> tuple[str, ...]:
        """The problems found and repairs made, as sentences for the log."""
        return tuple(self._findings)

    @property
    def disk_id(self) -> str:
        """The disk id, which changes whenever the peer may have lost data."""
        return self.journal.disk_id

    def rewrite(self) -> None:
        """Rewrite journal and identity from memory, after they were deleted under a running peer.

        Raises OSError on failure; the journal then has `trouble` until it heals.
        """
        self.journal.rewrite()
        self._write_identity()
        finding = "The data folder was deleted or moved away while this peer ran: it was recreated."
        self._findings = [*(one for one in self._findings if one != finding), finding]

    # Recovery

    def _open(self) -> None:
        names = self._disk.names()
        identity = None
        if any(name in names for name in _OURS):
            self._finish_renames(names)
            identity = self._load(IDENTITY, self._parse_identity)
            if identity is None:
                self._findings.append(
                    f"{IDENTITY} {self._problems.get(IDENTITY, _MISSING)}: it was recreated."
                )
            self._resume(identity.disk_id if identity is not None else "")
        else:
            self._begin(None, "" if self._alone else EMPTY)
        if identity is None or identity.disk_id != self.disk_id:
            self._write_identity()

    def _resume(self, disk_id: str) -> None:
        """Resume from the files of an earlier run, which must have `disk_id` unless that is empty."""
        reading = self._read_journal(disk_id)
        content = self._read_snapshot(SNAPSHOT)
        if reading is None:
            self._forget(content)
        elif SNAPSHOT not in self._problems and self._fits(content, reading.entries):
            self._take(reading, content, reading.entries[0][1] if reading.entries else 0)
        elif (source := next(self._sources(content, reading.entries), None)) is not None:
            self._repair(reading, source)
        else:
            self._forget(content)
        if reading is not None and reading.is_torn:
            self._findings.append(
                "A crash left a torn write at the end of the journal. "
                "It was never acknowledged and was removed."
            )

    def _fits(self, content: Content | None, entries: list[LogEntry]) -> bool:
        """True if the log continues from the snapshot or from index 1. Otherwise records the problem."""
        first = entries[0][1] if entries else 1
        if content is None and first > 1:
            self._problems[SNAPSHOT] = f"is missing, but the journal begins at entry {first}"
        elif content is not None and first > content.before[1]:
            self._problems[SNAPSHOT] = f"ends at entry {content.last[1]}, but the journal begins at {first}"
        return SNAPSHOT not in self._problems

    def _sources(self, content: Content | None, entries: list[LogEntry]) -> Iterator[_Source]:
        """Other combinations of files that hold everything acknowledged, best first."""
        previous = self._read_snapshot(SNAPSHOT_PREVIOUS)
        logs = [entries]
        older = self._load(JOURNAL_PREVIOUS, self._parse_journal)
        if older is not None and (joined := _joined(older.entries, entries)):
            logs.append(joined)
        for name, base in ((SNAPSHOT, content), (SNAPSHOT_PREVIOUS, previous)):
            if base is not None:
                yield from (_Source(name, base, log) for log in logs if _place_in(log, base) >= 0)
        yield from (_Source("", None, log) for log in logs if log and log[0][1] == 1)

    def _repair(self, reading: Reading, source: _Source) -> None:
        """Recover from `source` without loss."""
        damage = self._damage()
        reading.entries = source.entries
        self._take(reading, source.content, 0)
        if source.name != SNAPSHOT:
            self._keep_damaged(SNAPSHOT)
        if source.name == SNAPSHOT_PREVIOUS:
            self._disk.rename(SNAPSHOT_PREVIOUS, SNAPSHOT)
        self._disk.sync_folder()
        self._findings.append(f"{damage}; repaired from the previous files, nothing is lost.")

    def _forget(self, content: Content | None) -> None:
        """Start in quarantine, since acknowledged data may be lost. Raises ClusterError on a sole member."""
        damage = self._damage()
        if self._alone:
            raise ClusterError(
                f"{damage} (in {self._disk.place}), and there is no other peer to copy from: {WITHOUT_OTHERS}"
            )
        best = content
        self._keep_damaged(JOURNAL)
        if best is None:
            self._keep_damaged(SNAPSHOT)
            best = self._read_snapshot(SNAPSHOT_PREVIOUS)
            if best is not None:
                self._disk.rename(SNAPSHOT_PREVIOUS, SNAPSHOT)
        self._begin(best, damage)
        self.loss, self.salvaged = damage, _after(self._intact.get(JOURNAL, []), best)
        start = f"its snapshot up to entry {best.last[1]}" if best is not None else "nothing"
        self._findings.append(
            f"{damage}; set aside as *.damaged. This peer starts from {start} and does not vote until the "
            "others have refilled it."
        )

    def _begin(self, content: Content | None, quarantine: str) -> None:
        """Start a new journal with a new disk id."""
        head = Head(cluster=self._cluster, peer=self._peer, disk_id=self._new_id(), generation=0, count=0)
        term = content.last[2] if content is not None else 0
        self._take(Reading(head=head, term=term, quarantine=quarantine), content, 0)
        self.journal.flush()

    def _take(self, reading: Reading, content: Content | None, first_on_disk: int) -> None:
        if content is not None:
            reading.entries = _from_snapshot(reading.entries, content)
        known = content.last[1] if content is not None else 1
        last = reading.entries[-1][1] if reading.entries else 1
        reading.commit_index = min(max(reading.commit_index, known), last)
        self.journal = Journal(self._disk, reading, first_on_disk=first_on_disk)
        self.snapshots = SnapshotStore(self._disk, self._cluster, self.journal, exists=content is not None)

    # Files

    def _finish_renames(self, names: tuple[str, ...]) -> None:
        """Complete a replacement that crashed between its two renames, and delete other `.new` files."""
        if JOURNAL_NEW in names:
            new = self._load(JOURNAL_NEW, self._parse_journal)
            old = self._load(JOURNAL_PREVIOUS, self._parse_journal)
            is_next = new is not None and old is not None and new.head.follows(old.head)
            self._name_or_remove(JOURNAL_NEW, JOURNAL, is_due=is_next and JOURNAL not in names)
        if SNAPSHOT_NEW in names:
            is_due = SNAPSHOT not in names and self._read_snapshot(SNAPSHOT_NEW) is not None
            self._name_or_remove(SNAPSHOT_NEW, SNAPSHOT, is_due=is_due)

    def _name_or_remove(self, new: str, name: str, *, is_due: bool) -> None:
        raw = self._disk.read(new) if is_due else None
        if raw is not None:
            # Copy instead of renaming: the process may have died before the sync, leaving the content only in
            # the page cache.
            self._put(name, raw)
        self._disk.remove(new)

    def _put(self, name: str, raw: bytes) -> None:
        """Replace a file atomically and durably."""
        self._disk.create(_COPY, raw)
        self._disk.sync(_COPY)
        self._disk.rename(_COPY, name)
        self._disk.sync_folder()

    def _load(self, name: str, parse: Callable[[bytes], _T]) -> _T | None:
        """Parse a file. None if it is missing or damaged; damage is recorded in `_problems`."""
        try:
            raw = self._disk.read(name)
            return None if raw is None else parse(raw)
        except DamageError as error:
            self._problems[name], self._intact[name] = str(error), error.intact
        except ClusterError as error:
            raise ClusterError(f"{self._disk.place}/{name} {error}") from error
        except OSError as error:
            if error.errno not in _UNREADABLE:
                raise
            self._problems[name] = f"cannot be read ({reason(error)})"
        return None

    def _read_journal(self, disk_id: str) -> Reading | None:
        """Read the journal and check it against its mark and `disk_id`."""
        mark = self._load(MARK, journal.read_mark) or Mark()
        reading = self._load(JOURNAL, lambda raw: self._parse_journal(raw, mark))
        if reading is None:
            self._problems.setdefault(JOURNAL, f"{_MISSING}, but this peer has run before")
        elif disk_id not in ("", reading.head.disk_id) and not reading.quarantine:
            self._problems[JOURNAL] = "is from before this peer lost its data"
            return None
        return reading

    def _read_snapshot(self, name: str) -> Content | None:
        return self._load(name, lambda raw: snapshot.decode(raw, self._cluster))

    def _parse_journal(self, raw: bytes, mark: Mark = _NO_MARK) -> Reading:
        reading = journal.read(raw, mark)
        self._check_owner(reading.head.cluster, reading.head.peer)
        return reading

    def _parse_identity(self, raw: bytes) -> Identity:
        found = decode(raw)
        self._check_owner(found.cluster, found.peer)
        return found

    def _check_owner(self, cluster: str, peer: str) -> None:
        if (cluster, peer) != (self._cluster, self._peer):
            raise ClusterError(
                f"belongs to peer {peer!r} of cluster {cluster!r}, this is peer {self._peer!r} of cluster "
                f"{self._cluster!r}: use another `storage.path`, or move the folder away"
            )

    def _write_identity(self) -> None:
        identity = Identity(cluster=self._cluster, peer=self._peer, disk_id=self.disk_id)
        self._put(IDENTITY, encode(identity))

    def _keep_damaged(self, name: str) -> None:
        """Keep a damaged file for inspection. The last two are kept."""
        names = self._disk.names()
        if name in names:
            if f"{name}.damaged" in names:
                self._disk.rename(f"{name}.damaged", f"{name}.damaged.older")
            self._disk.rename(name, f"{name}.damaged")

    def _damage(self) -> str:
        return " and ".join(
            f"{name} {self._problems[name]}" for name in (JOURNAL, SNAPSHOT) if name in self._problems
        )


def _from_snapshot(entries: list[LogEntry], content: Content) -> list[LogEntry]:
    """The log from the snapshot's last entries on. pysyncobj would discard any other log.

    A log without those entries is shorter or has diverged: the peer crashed between installing a leader's
    snapshot and resetting the log.
    """
    place = _place_in(entries, content)
    return entries[place:] if place >= 0 else [content.before, content.last]


def _after(entries: list[LogEntry], content: Content | None) -> list[LogEntry]:
    """The entries that follow the snapshot, or the empty state, without a gap."""
    if content is not None:
        return _from_snapshot(entries, content)[2:]
    return entries if entries and entries[0][1] == 1 else []


def _place_in(entries: list[LogEntry], content: Content) -> int:
    """Position of the snapshot's last two entries in the log; -1 if absent."""
    place = content.before[1] - entries[0][1] if entries else -1
    return place if place >= 0 and entries[place : place + 2] == [content.before, content.last] else -1


def _joined(older: list[LogEntry], newer: list[LogEntry]) -> list[LogEntry] | None:
    """Join two logs; None unless they share an entry (Raft's log matching)."""
    if not older or not newer:
        return None
    place = newer[0][1] - older[0][1]
    if not 0 <= place < len(older) or older[place] != newer[0]:
        return None
    return older[:place] + newer


# Identity


class _Format(Struct, frozen=True):
    format: int


class Identity(Struct, frozen=True, kw_only=True):
    """The owner of a folder. Unlike the journal's head, it proves an earlier run when the journal is gone.

    `check` is a checksum, so that a flipped bit does not change the owner.
    """

    format: int = FORMAT
    cluster: str
    peer: str
    disk_id: str
    check: int = 0

    def checked(self) -> Identity:
        """A copy with the correct checksum."""
        fields = f"{self.format} {self.cluster} {self.peer} {self.disk_id}"
        return replace(self, check=zlib.crc32(fields.encode()))


def encode(identity: Identity) -> bytes:
    """The content of identity.json."""
    return msgspec.json.encode(identity.checked())


def decode(raw: bytes) -> Identity:
    """Parse identity.json. Raises DamageError, or ClusterError if another version wrote it."""
    try:
        version = msgspec.json.decode(raw, type=_Format).format
        if version != FORMAT and not _is_ours_but_for_its_format(raw):
            raise ClusterError(
                OLD if version < FORMAT else f"has format {version}, this watchtower knows format {FORMAT}"
            )
        identity = msgspec.json.decode(raw, type=Identity)
    except BAD_JSON as error:
        raise DamageError(f"is damaged ({error})") from error
    if identity != identity.checked():
        raise DamageError("is damaged: its checksum does not match")
    return identity


def _is_ours_but_for_its_format(raw: bytes) -> bool:
    """True if only the format number is corrupt: the checksum matches our format."""
    try:
        identity = msgspec.json.decode(raw, type=Identity)
    except BAD_JSON:
        return False
    ours = replace(identity, format=FORMAT)
    return ours == ours.checked()


def disk_name(made_wall: float, unique: str) -> str:
    """A disk id. It sorts after the peer's earlier ids, which voids their votes and acknowledgements."""
    return f"{max(0, round(made_wall * 1000)):013x}-{unique}"


# Locking


class Folder:
    """An open data folder: locked, and accessible only to this user."""

    def __init__(self, disk: FolderDisk, lock: int) -> None:
        self.disk = disk
        self._lock = lock

    @property
    def is_in_place(self) -> bool:
        """False if the folder or its lock was deleted or moved, so that further writes would be lost."""
        try:
            return self._lock >= 0 and os.path.samestat((self.disk.path / LOCK).stat(), os.fstat(self._lock))
        except FileNotFoundError:
            return False
        except OSError:
            return True  # the journal reports disk errors

    def recreate(self) -> None:
        """Recreate the folder. Raises OSError, or ClusterError if another process has it."""
        self.close()
        self._lock = _lock_folder(self.disk.path)

    def close(self) -> None:
        """Let another process use the folder."""
        self.disk.close()
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1


def open_folder(storage_path: str, peer: str) -> Folder:
    """The folder `<storage_path>/<peer>`, made if need be. Raises ClusterError when it cannot be used."""
    path = Path(storage_path) / peer
    try:
        return Folder(FolderDisk(path), _lock_folder(path))
    except OSError as error:
        raise ClusterError(
            f"the data folder {path} cannot be used: {reason(error)}. "
            "`storage.path` must name a folder that this user can write to."
        ) from error


def _lock_folder(path: Path) -> int:
    """Create and lock the folder. Returns the lock's descriptor, which the kernel releases on exit."""
    path.mkdir(parents=True, exist_ok=True)
    path.chmod(0o700)
    FolderDisk(path.parent).sync_folder()
    descriptor = os.open(path / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        _lock(descriptor)
    except BlockingIOError as error:
        owner = os.read(descriptor, 20).decode("ascii", "replace").strip()
        os.close(descriptor)
        raise ClusterError(
            f"the data folder {path} is in use by another watchtower (process {owner or 'unknown'}): "
            "stop it, or give this peer its own `storage.path`"
        ) from error
    os.ftruncate(descriptor, 0)
    os.write(descriptor, b"%d\n" % os.getpid())
    return descriptor


def _lock(descriptor: int) -> None:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        time.sleep(_LOCK_AGAIN_S)  # a neighbour holds it for a moment in `is_locked`
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def is_locked(path: Path) -> bool:
    """Whether a process has the data folder `path` open."""
    try:
        with (path / LOCK).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


# Location


def located(settings: Settings, config_path: Path) -> Settings:
    """The settings with an absolute `storage_path`, and a `storage_warning` if two folders hold a journal.

    A relative path is tried in the working directory, as in earlier releases, then beside the configuration
    file; the first with this peer's journal wins. `~` is the home folder, but earlier releases took it
    literally, so that is tried too.
    """
    folders = _candidates(Path(settings.storage_path), config_path)
    held = [folder for folder in folders if holds_journal(folder, settings)]
    new = next((folder for folder in reversed(folders) if _is_writable(folder / settings.me)), folders[0])
    chosen, *others = held or [new]
    warning = ""
    if others:
        warning = (
            f"two folders hold a journal of peer {settings.me}: {chosen / settings.me}, which is used, and "
            f"{others[0] / settings.me}. Move the unwanted one away"
        )
    return replace(settings, storage_path=str(chosen), storage_warning=warning)


def holds_journal(storage_path: Path, settings: Settings) -> bool:
    """True when this peer has run with this `storage.path`."""
    disk = FolderDisk(storage_path / settings.me)
    try:
        if not {IDENTITY, JOURNAL, SNAPSHOT}.intersection(disk.names()):
            return False
        found = decode(disk.read(IDENTITY) or b"")
    except (FileNotFoundError, NotADirectoryError):
        return False
    except (OSError, ValueError, ClusterError):
        return True  # unreadable, damaged or of another version: opening it reports which
    return (found.cluster, found.peer) == (settings.cluster.name, settings.me)


def _candidates(written: Path, config_path: Path) -> list[Path]:
    """The possible locations of `storage.path`, in order."""
    if written.is_absolute():
        return [written]
    folders = _relative(written, config_path)
    is_installed = config_path.absolute() == installed.CONFIG and os.access(installed.DATA, os.X_OK)
    if is_installed and (installed.DATA / written).resolve() not in map(Path.resolve, folders):
        # The unit's working directory. After `sudo -u`, that of a command is often closed to it.
        reachable = (one for one in folders if os.access(one, os.F_OK))
        folders = [*reachable, installed.DATA / written]
    home = Path(os.path.expanduser(written))  # noqa: PTH111 - Path.expanduser raises for a user without a home
    return [*folders, home] if home.is_absolute() else folders


def _relative(written: Path, config_path: Path) -> list[Path]:
    beside = config_path.parent.resolve() / written
    try:
        here = Path.cwd() / written
    except FileNotFoundError:  # the working directory was deleted; a reload must still work
        return [beside]
    return [here] if here.resolve() == beside.resolve() or not _has_folder(config_path) else [here, beside]


def _has_folder(config_path: Path) -> bool:
    """False for a pipe or a file that is mounted by itself: in a container, its folder is ephemeral."""
    return config_path.is_file() and config_path.lstat().st_dev == config_path.parent.stat().st_dev


def _is_writable(folder: Path) -> bool:
    """True when the folder can be written, or made."""
    there = next(place for place in (folder, *folder.parents) if place.exists())
    return there.is_dir() and os.access(there, os.W_OK | os.X_OK)
