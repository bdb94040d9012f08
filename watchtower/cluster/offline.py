"""Operations on the data folder of a stopped peer: bootstrap, rescue and restore.

After `rescue` or `restore` this peer is the only member, with a new disk id and much higher terms. The others
start with empty folders and are added by `watchtower cluster resize`. Running either on two hosts creates two
clusters. The folder's lock proves that the peer is stopped; its previous files are kept as copies.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.cluster.raft.replica import state_after
from watchtower.cluster.storage import snapshot
from watchtower.cluster.storage.disk import Disk, reason
from watchtower.cluster.storage.folder import EMPTY, IDENTITY, Folder, Storage, open_folder
from watchtower.cluster.storage.journal import JOURNAL, JOURNAL_PREVIOUS, Head, Journal, LogEntry, Reading
from watchtower.cluster.storage.snapshot import SNAPSHOT, SNAPSHOT_PREVIOUS, Content, SnapshotStore, encode
from watchtower.core.alerting import restored
from watchtower.core.commands import AddNote, ForArchive, NewerVersion, Resize
from watchtower.core.ledger import peers, revisions
from watchtower.core.model import COMMAND_VERSION, Incident, State
from watchtower.core.settings import Settings
from watchtower.errors import ClusterError, HistoryError

_FILES: Final = (JOURNAL, JOURNAL_PREVIOUS, SNAPSHOT, SNAPSHOT_PREVIOUS)
_TERM_GAP: Final = 1_000
"""The new history starts this many terms above the old one, so that their entries never match."""
_NO_OP: Final = b"\1"

NewId = Callable[[], str]


class Recovery(Struct, frozen=True, kw_only=True):
    """The state that a peer will start from. `uncertain` counts included entries not known to be committed.

    `kept_as` are the copies of the previous files, and `findings` the problems found in them.
    """

    folder: str
    state: State
    uncertain: int = 0
    kept_as: tuple[str, ...] = ()
    findings: tuple[str, ...] = ()


def folder_of(settings: Settings) -> Path:
    """The data folder of the peer that `settings` are for."""
    return (Path(settings.storage_path) / settings.me).absolute()


def bootstrap(settings: Settings, *, new_id: NewId) -> str:
    """Let a blank peer vote before all configured peers are present. Returns its folder.

    A majority of such peers starts the cluster. Raises ClusterError if this peer has run before, since it may
    have forgotten a vote.
    """
    with _folder(settings) as folder:
        storage = _open(folder, settings, new_id)
        journal = storage.journal
        if storage.snapshots.exists or len(journal) > 1 or journal.quarantine not in ("", EMPTY):
            raise ClusterError(
                f"{folder.disk.place} is not blank: this peer has run before. If the other peers are lost "
                "permanently, `watchtower cluster rescue` starts a cluster from this data"
            )
        journal.set_quarantine("")
        journal.flush()
        return folder.disk.place


def rescue(
    settings: Settings, *, new_id: NewId, keep_history: Callable[[ForArchive], int] = lambda _items: 0
) -> Recovery:
    """Make this peer the only member, after the others are lost permanently.

    Entries not known to be committed are applied too, since the others may have acknowledged them, and so are
    those of a damaged journal up to the damage. Raises ClusterError if there is nothing to rescue.
    `keep_history` stores what they leave to the archive, and returns the highest incident number there.
    """
    with _folder(settings, must_exist=True) as folder:
        storage = _open(folder, settings, new_id)
        content, journal = storage.snapshots.load(), storage.journal
        applied = content.last[1] if content is not None else 0
        rest = [entry for entry in journal[:] if entry[1] > applied] or storage.salvaged
        state, for_archive = _replayed(content.state if content is not None else State(), rest)
        if not state.cluster and journal.quarantine not in ("", EMPTY):
            raise ClusterError(
                f"nothing is left to rescue in {folder.disk.place}: {journal.quarantine}. Move the folder "
                "away, then restore a backup (`watchtower cluster restore`) or start without the old data"
            )
        _refuse_unfit(state, settings, folder.disk.place)
        if settings.me not in state.members:
            raise ClusterError(
                f"{settings.me} is not a member according to its own ledger "
                f"(members: {', '.join(state.members)}): run the rescue on a member"
            )
        committed = journal.getRaftCommitIndex()
        uncertain = sum(index > committed for command, index, _ in rest if command[:1] != _NO_OP)
        try:
            last_incident, unsaved = keep_history(for_archive), []
        except HistoryError as error:  # alerting matters more
            last_incident, unsaved = 0, [f"Resolved incidents may be missing: {error}"]
        alone = _alone(state, settings.me, last_incident)
        kept_as = _keep(folder.disk, ".before-rescue")
        _, last_index, last_term = (rest or journal)[-1]
        term = max(last_term, journal.getCurrentTerm())
        _begin(folder.disk, settings, alone, (_NO_OP, last_index, term), new_id)
        # The finding of a start would say that the peer waits for the others.
        lost = f"{storage.loss}; set aside as *.damaged. What followed the damage is lost."
        return Recovery(
            folder=folder.disk.place,
            state=alone,
            uncertain=uncertain,
            kept_as=kept_as,
            findings=(*((lost,) if storage.loss else storage.findings), *unsaved),
        )


def restore(
    settings: Settings,
    raw: bytes,
    *,
    new_id: NewId,
    text_hash: str = "",
    write_history: Callable[[], int] = lambda: 0,
) -> Recovery:
    """Begin with the state of a backup, with this peer as the only member.

    `text_hash` names the text of the revision in force, now that it has the secrets of this host.
    Raises ClusterError when the folder is not empty, or the backup is damaged or of another cluster.
    `write_history` returns the highest incident number in it. It comes first, so that a restore which breaks
    off does not look complete.
    """
    state = snapshot.decode_backup(raw)
    with _folder(settings) as folder:
        names = [name for name in folder.disk.names() if name != "lock"]
        if names:
            raise ClusterError(
                f"{folder.disk.place} is not empty ({', '.join(names[:3])}): move it away first, a restore "
                "overwrites nothing"
            )
        _refuse_unfit(state, settings, "the backup")
        # A backup has only the text in force, and this peer's answer alone would now be a majority.
        state = revisions.without_pending(state, "the cluster was restored from a backup", time.time())
        state = revisions.with_text_in_force(state, text_hash) if text_hash else state
        try:
            alone = _alone(restored.marked(state, time.time()), settings.me, write_history())
        except HistoryError as error:
            raise ClusterError(f"the history cannot be written, so nothing is restored: {error}") from error
        _begin(folder.disk, settings, alone, (_NO_OP, state.entries, state.entries), new_id)
        return Recovery(folder=folder.disk.place, state=alone)


@contextmanager
def _folder(settings: Settings, *, must_exist: bool = False) -> Iterator[Folder]:
    """Lock the data folder. Raises ClusterError with a hint if it cannot be used."""
    path = folder_of(settings)
    if must_exist and not (path / JOURNAL).exists() and not (path / SNAPSHOT).exists():
        raise ClusterError(
            f"there is nothing in {path}: run this on the survivor, as the user and in the folder that its "
            "peer runs in (or with an absolute `storage.path`)"
        )
    # Files of another user could not be read by the peer afterwards.
    owned = next((place for place in (path, path.parent) if place.exists()), None)
    is_shared = owned == path.parent and _is_open_to_own_group(path.parent)
    if owned is not None and not is_shared and owned.stat().st_uid != os.geteuid():
        raise ClusterError(
            f"{owned} belongs to another user, as whom the peer runs: run this as that user "
            f"(sudo -u '#{owned.stat().st_uid}' watchtower cluster ...)"
        )
    folder = open_folder(settings.storage_path, settings.me)
    try:
        yield folder
    except OSError as error:
        raise ClusterError(f"{path} cannot be written: {reason(error)}") from error
    finally:
        folder.close()


def _is_open_to_own_group(folder: Path) -> bool:
    """Whether a user other than root may write there by its group, as one with an assigned id does."""
    status = folder.stat()
    is_member = status.st_gid in (os.getegid(), *os.getgroups())
    return os.geteuid() != 0 and is_member and bool(status.st_mode & stat.S_IWGRP)


def _open(folder: Folder, settings: Settings, new_id: NewId) -> Storage:
    """The files, checked and repaired as at a start."""
    return Storage(folder.disk, cluster=settings.cluster.name, peer=settings.me, alone=False, new_id=new_id)


def _keep(disk: Disk, suffix: str) -> tuple[str, ...]:
    """Copy the files to unused names and return those."""
    names = disk.names()
    number = next(n for n in range(1, 1_000) if not any(f"{name}{suffix}{n}" in names for name in _FILES))
    kept = []
    for name in (name for name in _FILES if name in names):
        copy = f"{name}{suffix}{number}"
        disk.create(copy, disk.read(name) or b"")
        disk.sync(copy)
        kept.append(copy)
    disk.sync_folder()
    return tuple(kept)


def _replayed(state: State, entries: Sequence[LogEntry]) -> tuple[State, ForArchive]:
    """The state after all `entries`, as a replica would apply them. Raises ClusterError for newer ones."""
    left: list[Incident | AddNote] = []
    for command, _, _ in entries:
        try:
            state = state_after(state, command, left.extend)
        except NewerVersion as newer:
            raise ClusterError(f"{newer}: rescue with the version of watchtower that wrote it") from newer
    return state, tuple(left)


def _refuse_unfit(state: State, settings: Settings, where: str) -> None:
    if not state.cluster:
        raise ClusterError(
            f"{where} contains no cluster state: this peer was never a member. Use another peer's data"
        )
    if state.cluster != settings.cluster.name:
        raise ClusterError(
            f"{where} belongs to cluster {state.cluster!r}, but the file names {settings.cluster.name!r}"
        )
    if state.gate > COMMAND_VERSION:
        raise ClusterError(f"{where} was written by a newer watchtower: use that version")


def _alone(state: State, me: str, last_incident: int) -> State:
    """The state with `me` as its only member, in a generation that the old history cannot reach.

    Peers follow whoever has newer members, so the old history must never appear newer. The new `founded_wall`
    gives reused incident numbers different keys (core/ledger/outbox.py). The archive may be ahead of the
    state, so its numbers up to `last_incident` are not used again.
    """
    state = replace(state, last_incident=max(state.last_incident, last_incident))
    alone = peers.resized(state, Resize(members=(me,), members_gen=state.members_gen))
    return replace(alone, members_gen=alone.members_gen + _TERM_GAP, founded_wall=time.time())


def _begin(disk: Disk, settings: Settings, state: State, last: LogEntry, new_id: NewId) -> None:
    """Write `state` as the start of a new history after `last`, and verify it.

    The order of the writes ensures that a crash leaves either the old history or the new state.
    """
    cluster, me = settings.cluster.name, settings.me
    _, index, old_term = last
    term = old_term + _TERM_GAP
    ends = [(_NO_OP, index + 1, term), (_NO_OP, index + 2, term)]
    head = Head(cluster=cluster, peer=me, disk_id=new_id(), generation=0, count=0)
    reading = Reading(head=head, entries=ends, term=term, commit_index=index + 2)
    journal = Journal(disk, reading)
    store = SnapshotStore(disk, cluster, journal, exists=False)
    store.write(encode(Content(cluster=cluster, last=ends[1], before=ends[0], state=state)))
    disk.remove(IDENTITY)
    disk.sync_folder()
    journal.flush()
    for name in (JOURNAL_PREVIOUS, SNAPSHOT_PREVIOUS):
        disk.remove(name)
    disk.sync_folder()
    # Opening the folder as the peer will also writes the new identity.
    storage = Storage(disk, cluster=cluster, peer=me, alone=True, new_id=lambda: "unused")
    content = storage.snapshots.load()
    if content is None or content.state != state or storage.journal.quarantine:
        raise ClusterError(f"the data written to {disk.place} cannot be read back: check the disk")
