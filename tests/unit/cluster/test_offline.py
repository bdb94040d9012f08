"""Bootstrap, rescue and restore on a stopped peer's folder, and the cases in which each is refused.

The tests use real folders and the real storage; the cluster with real processes is in tests/cluster.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.core.builders import Book
from support.core.builders import settings as some_settings
from support.history.incidents import ended

from watchtower.cluster import offline
from watchtower.cluster.storage import snapshot
from watchtower.cluster.storage.folder import EMPTY, Storage, open_folder
from watchtower.cluster.storage.snapshot import Content
from watchtower.core.alerting import restored
from watchtower.core.commands import Entry, Found, Join, Ping, encode
from watchtower.core.history.archive import Archive
from watchtower.core.history.spans import Spans
from watchtower.core.model import Outcome, State
from watchtower.core.records.revisions import Revision, RevisionStage
from watchtower.core.settings import Settings
from watchtower.errors import ClusterError
from watchtower.history import backup

MEMBERS = ("a", "b", "c")
_numbers = count(1)


def new_id() -> str:
    """A disk id that no other call gave."""
    return f"disk-{next(_numbers)}"


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    """Peer a of three, with its folder in a place of its own."""
    return replace(some_settings(), me="a", storage_path=str(tmp_path / "data"))


def entry(by: str, command: Found | Join | Ping, session: int = 0, v: int = 1) -> bytes:
    """A regular command as it is in pysyncobj's log."""
    return (
        b"\0" + encode(Entry(v=v, by=by, boot=f"boot-{by}", seq=1, session=session, command=command)).encode()
    )


def founding(cluster: str) -> bytes:
    """The first entry of a ledger."""
    return entry("a", Found(cluster=cluster, members=MEMBERS, at_wall=1.0))


def join(peer: str) -> bytes:
    """A session of `peer` begins."""
    return entry(peer, Join(boot_id=f"boot-{peer}", version="1", command_version=1, at_wall=2.0))


def beat(at_wall: float) -> bytes:
    """A heartbeat: an entry whose effect is easy to see."""
    return entry("b", Ping(service="nightly", at_wall=at_wall))


@pytest.fixture
def ran(settings: Settings) -> Callable[..., None]:
    """Give peer a the log of an earlier run: these commands in term 3, all but the last few committed."""

    def fill(*log: bytes, uncertain: int = 0, settings: Settings = settings) -> None:
        with opened(settings) as storage:
            storage.journal.set_quarantine("")
            storage.journal.setCurrentTerm(3, "b")
            for index, command in enumerate((b"\1", *log), start=1):
                storage.journal.add(command, index, 3)
            storage.journal.setRaftCommitIndex(len(log) + 1 - uncertain)
            storage.journal._destroy()

    return fill


class opened:  # noqa: N801 - used as a block
    """The storage of a peer, as it opens it at its start."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    def __enter__(self) -> Storage:
        self._folder = open_folder(self._settings.storage_path, self._settings.me)
        return Storage(
            self._folder.disk,
            cluster=self._settings.cluster.name,
            peer=self._settings.me,
            alone=False,
            new_id=new_id,
        )

    def __exit__(self, *_: object) -> None:
        self._folder.close()


def content_of(settings: Settings) -> Content:
    """The snapshot that the peer will start from; its log begins there, and it may vote."""
    with opened(settings) as storage:
        content = storage.snapshots.load()
        assert content is not None
        assert storage.journal.quarantine == ""
        assert storage.journal[:] == [content.before, content.last]
    return content


# ---- bootstrap


def test_a_bootstrapped_peer_votes(settings: Settings) -> None:
    """A blank peer is in quarantine until it is bootstrapped. Doing that twice changes nothing."""
    with opened(settings) as storage:
        assert storage.journal.quarantine == EMPTY
        before = storage.disk_id
    for _ in range(2):
        assert offline.bootstrap(settings, new_id=new_id) == str(offline.folder_of(settings))
    with opened(settings) as storage:
        assert (storage.journal.quarantine, storage.disk_id) == ("", before)


def test_a_peer_without_a_folder_is_bootstrapped_too(settings: Settings) -> None:
    """It need not have been started before."""
    offline.bootstrap(settings, new_id=new_id)
    with opened(settings) as storage:
        assert storage.journal.quarantine == ""


def test_a_peer_that_has_run_is_not_bootstrapped(settings: Settings, ran: Callable[..., None]) -> None:
    """Neither is one that has lost its data: both may have promised something."""
    ran(founding(settings.cluster.name), join("a"))
    with pytest.raises(ClusterError, match=r"is not blank.*cluster rescue"):
        offline.bootstrap(settings, new_id=new_id)


def test_a_damaged_peer_is_not_bootstrapped(settings: Settings, ran: Callable[..., None]) -> None:
    """Its journal is gone, so it looks blank, but its quarantine has another reason."""
    ran(founding(settings.cluster.name))
    (offline.folder_of(settings) / "journal").write_bytes(b"")
    with pytest.raises(ClusterError, match="is not blank"):
        offline.bootstrap(settings, new_id=new_id)


# ---- rescue


def test_a_survivor_becomes_the_cluster_with_all_that_it_has(
    settings: Settings, ran: Callable[..., None]
) -> None:
    """It keeps even uncommitted entries. The others are removed, but their session numbers stay used."""
    ran(founding(settings.cluster.name), join("a"), join("b"), beat(5.0), beat(9.0), uncertain=2)
    begun = offline.rescue(settings, new_id=new_id)
    assert begun.uncertain == 2
    content = content_of(settings)
    state = content.state
    assert (state.members, state.members_gen, sorted(state.peers)) == (("a",), 1_002, ["a"])
    assert state.heartbeats["nightly"].at_wall == 9.0
    assert state.session_base == 1
    assert state == begun.state
    assert content.last[1:] == (8, 1003)
    folder = offline.folder_of(settings)
    assert [name for name in begun.kept_as if not (folder / name).exists()] == []
    assert begun.kept_as == ("journal.before-rescue1",)


def test_a_rescue_assigns_a_new_disk_id(settings: Settings, ran: Callable[..., None]) -> None:
    """Nobody who knew the old one counts on what it promised."""
    ran(founding(settings.cluster.name), join("a"))
    with opened(settings) as storage:
        before = storage.disk_id
    offline.rescue(settings, new_id=new_id)
    with opened(settings) as storage:
        assert storage.disk_id != before
        assert storage.findings == ()
        assert storage.journal.getCurrentTerm() == 1003


def test_a_rescue_goes_on_from_a_snapshot(settings: Settings, ran: Callable[..., None]) -> None:
    """A second rescue starts from the first one's snapshot, and keeps both copies."""
    ran(founding(settings.cluster.name), join("a"))
    offline.rescue(settings, new_id=new_id)
    begun = offline.rescue(settings, new_id=new_id)
    assert (begun.state.members, begun.state.members_gen) == (("a",), 2_003)
    assert begun.kept_as == ("journal.before-rescue2", "snapshot.before-rescue2")
    assert content_of(settings).last[1:] == (7, 2003)


def test_a_rescue_of_damaged_files_takes_what_is_left(settings: Settings, ran: Callable[..., None]) -> None:
    """The best remaining snapshot is used, and the loss is reported."""
    ran(founding(settings.cluster.name), join("a"))
    offline.rescue(settings, new_id=new_id)
    (offline.folder_of(settings) / "journal").write_bytes(b"garbage")
    begun = offline.rescue(settings, new_id=new_id)
    assert "journal is not a watchtower journal" in begun.findings[0]
    assert begun.state.members == ("a",)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("is_cut", [False, True])
def test_a_damaged_journal_is_rescued_up_to_the_damage(settings, ran, has_snapshot, is_cut) -> None:
    """A peer that has not written a snapshot yet has nothing else."""
    ran(founding(settings.cluster.name), join("a"))
    if has_snapshot:
        offline.rescue(settings, new_id=new_id)
    pings = [entry("a", Ping(service=name, at_wall=5.0)) for name in ("before", "damaged", "after")]
    with opened(settings) as storage:
        _, last, term = storage.journal[-1]
        for index, ping in enumerate(pings, start=last + 1):
            storage.journal.add(ping, index, term)
            storage.journal.flush()
    file = offline.folder_of(settings) / "journal"
    intact, _, rest = file.read_bytes().partition(b"damaged")
    file.write_bytes(intact if is_cut else intact + b"DAMAGED" + rest)
    begun = offline.rescue(settings, new_id=new_id)
    content = content_of(settings)
    assert list(content.state.heartbeats) == ["before"]
    assert content.last[1:] == (last + 3, term + 1000)
    assert begun.findings[0].endswith("What followed the damage is lost.")


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_rescue_that_finds_nothing_says_how_to_go_on(settings, ran, has_snapshot) -> None:
    """Entries are of no use without the snapshot that they follow. A second attempt says the same."""
    ran(founding(settings.cluster.name))
    file = offline.folder_of(settings) / "journal"
    if has_snapshot:
        offline.rescue(settings, new_id=new_id)
        file.with_name("snapshot").unlink()
    file.write_bytes(file.read_bytes().partition(b"members")[0][:-1])
    for _ in range(2):
        with pytest.raises(ClusterError, match=r"nothing is left to rescue.*Move the folder away"):
            offline.rescue(settings, new_id=new_id)


def test_a_rescue_without_usable_data_is_refused(settings: Settings, ran: Callable[..., None]) -> None:
    """The folder or ledger is missing, or the ledger omits this peer or belongs to another cluster."""
    with pytest.raises(ClusterError, match="there is nothing in"):
        offline.rescue(settings, new_id=new_id)
    assert not offline.folder_of(settings).exists()
    ran()
    with pytest.raises(ClusterError, match="contains no cluster state"):
        offline.rescue(settings, new_id=new_id)


def test_a_non_member_is_not_rescued(settings: Settings, ran: Callable[..., None]) -> None:
    """Its data may be far older than a member's."""
    found = Found(cluster=settings.cluster.name, members=("b", "c", "d"), at_wall=1.0)
    ran(entry("b", found))
    with pytest.raises(ClusterError, match="a is not a member according to its own ledger"):
        offline.rescue(settings, new_id=new_id)


def test_entries_of_a_newer_version_are_not_guessed_at(settings: Settings, ran: Callable[..., None]) -> None:
    """Skipping them would lose the record of sent notifications."""
    ran(founding(settings.cluster.name), entry("a", Ping(service="x", at_wall=1.0), v=99))
    with pytest.raises(ClusterError, match="rescue with the version of watchtower that wrote it"):
        offline.rescue(settings, new_id=new_id)


def test_a_running_peer_is_not_touched(settings: Settings, ran: Callable[..., None]) -> None:
    """All three commands check the folder's lock."""
    ran(founding(settings.cluster.name), join("a"))
    raw = snapshot.encode_backup(State(cluster=settings.cluster.name, members=MEMBERS, members_gen=1))
    with opened(settings):
        for act in (
            lambda: offline.rescue(settings, new_id=new_id),
            lambda: offline.bootstrap(settings, new_id=new_id),
            lambda: offline.restore(settings, raw, new_id=new_id),
        ):
            with pytest.raises(
                ClusterError, match=rf"in use by another watchtower \(process {os.getpid()}\)"
            ):
                act()


def test_a_folder_of_another_user_is_not_touched(
    settings: Settings, ran: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer could not read what root writes."""
    ran(founding(settings.cluster.name), join("a"))
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    with pytest.raises(ClusterError, match=r"belongs to another user.*sudo -u"):
        offline.rescue(settings, new_id=new_id)


# ---- restore


@pytest.fixture
def saved(settings: Settings) -> Iterator[bytes]:
    """A backup of the cluster after 40 entries."""
    state = State(entries=40, cluster=settings.cluster.name, members=MEMBERS, members_gen=4, last_incident=7)
    return snapshot.encode_backup(state)  # type: ignore[return-value] # a fixture gives what it returns


def test_a_backup_is_restored_into_an_empty_folder(settings: Settings, saved: bytes) -> None:
    """This peer becomes the only member, and the indexes continue from the backup."""
    offline.restore(settings, saved, new_id=new_id)
    content = content_of(settings)
    assert (content.state.members, content.state.members_gen, content.state.last_incident) == (
        ("a",),
        1_005,
        7,
    )
    assert content.last[1:] == (42, 1040)


def test_a_restore_needs_only_the_group_of_the_volume(
    settings: Settings, saved: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in the image, under a user id that the platform assigns."""
    (volume := Path(settings.storage_path)).mkdir(0o750)
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    with pytest.raises(ClusterError, match="belongs to another user"):
        offline.restore(settings, saved, new_id=new_id)
    volume.chmod(0o770)
    assert offline.restore(settings, saved, new_id=new_id).state.members == ("a",)


def test_a_restore_outdates_the_alerts_of_open_incidents(settings: Settings) -> None:
    """That includes the backups of the first release, whose ids have no mark."""
    book = Book()
    (alert,) = book.opened()
    book.claim(alert)
    book.settle(alert, Outcome.ACCEPTED)
    state = offline.restore(settings, snapshot.encode_backup(book.state), new_id=new_id).state
    assert restored.outdated(state, state.incidents[1], book.items(1)) == {alert.id}


def test_a_restore_overwrites_nothing(settings: Settings, saved: bytes, ran: Callable[..., None]) -> None:
    ran(founding(settings.cluster.name))
    with pytest.raises(ClusterError, match=r"is not empty .*move it away"):
        offline.restore(settings, saved, new_id=new_id)


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda raw: raw[:-1], "is damaged"),
        (lambda raw: raw.replace(b'"last_incident":7', b'"last_incident":8'), "is damaged"),
        (lambda _: b"not a backup", "not a watchtower backup"),
        (lambda _: b"", "not a watchtower backup"),
        (
            lambda _: snapshot.encode_backup(State(cluster="other", members=("a",))),
            "belongs to cluster 'other'",
        ),
        (lambda _: snapshot.encode_backup(State()), "contains no cluster state"),
        (lambda _: snapshot.encode_backup(State(cluster="prod", gate=99)), "newer watchtower"),
    ],
)
def test_an_invalid_or_foreign_backup_is_refused(
    settings: Settings, saved: bytes, spoil: Callable[[bytes], bytes], words: str
) -> None:
    """The folder stays empty, so that the right one can follow."""
    named = replace(settings, cluster=replace(settings.cluster, name="prod"))
    with pytest.raises(ClusterError, match=words):
        offline.restore(named, spoil(saved), new_id=new_id)
    folder = offline.folder_of(settings)
    assert not folder.exists() or [path.name for path in folder.iterdir()] == ["lock"]


@pytest.mark.parametrize("stage", [RevisionStage.CHECKING, RevisionStage.ANNOUNCING])
def test_a_restore_refuses_a_pending_revision(settings: Settings, stage: RevisionStage) -> None:
    """Its text is not in the backup, so no peer could run it."""
    one = Revision(number=1, id="1", text_hash="t", by="jane", peer="a", summary="", at_wall=0.0, stage=stage)
    state = State(cluster=settings.cluster.name, members=MEMBERS, revisions=(one,))
    offline.restore(settings, snapshot.encode_backup(state), new_id=new_id)
    assert [kept.stage for kept in content_of(settings).state.revisions or ()] == [RevisionStage.REFUSED]


def test_a_restore_without_its_history_can_be_repeated(settings: Settings, saved: bytes) -> None:
    """It does not look complete. Afterwards no number of the archive is used again."""
    archive, obstacle = Archive(), offline.folder_of(settings) / "history" / "incidents.sqlite3"
    archive.take((ended(9),))
    write = partial(backup.restore, settings, Spans(), archive)
    obstacle.mkdir(parents=True)
    with pytest.raises(ClusterError, match="nothing is restored"):
        offline.restore(settings, saved, new_id=new_id, write_history=write)
    obstacle.rmdir()
    assert offline.restore(settings, saved, new_id=new_id, write_history=write).state.last_incident == 9


def test_a_rescue_goes_on_after_the_archive_or_without_it(
    settings: Settings, ran: Callable[..., None]
) -> None:
    """The archive may know more than a damaged journal. A damaged archive does not prevent the rescue."""
    ran(founding(settings.cluster.name), join("a"))
    keep = partial(backup.rescue, settings)
    keep((ended(9),))
    assert offline.rescue(settings, new_id=new_id, keep_history=keep).state.last_incident == 9
    (offline.folder_of(settings) / "history" / "incidents.sqlite3").write_bytes(b"damaged" * 999)
    assert "may be missing" in offline.rescue(settings, new_id=new_id, keep_history=keep).findings[-1]
