"""Real data folders on one volume: swapped, or shared on purpose."""

from __future__ import annotations

import os
from pathlib import Path

from msgspec.structs import replace
from support.core.builders import settings

from watchtower.cluster.storage.folder import Folder, Storage, open_folder
from watchtower.cluster.storage.foreign_data import ForeignData

SETTINGS = settings()


def opened(volume: Path, peer: str, cluster: str = SETTINGS.cluster.name) -> Folder:
    """The folder of a running peer."""
    folder = open_folder(str(volume), peer)
    Storage(folder.disk, cluster=cluster, peer=peer, alone=False, new_id=lambda: "disk")
    return folder


def started(volume: Path) -> ForeignData:
    """Peer a starts, and gets a journal."""
    watch = ForeignData(replace(SETTINGS, storage_path=str(volume)))
    opened(volume, "a").close()
    return watch


def test_the_folder_of_another_peer_is_named_until_it_is_gone(tmp_path: Path) -> None:
    """A restart does not end it, although the peer then has a journal of its own."""
    opened(tmp_path, "b").close()
    assert str(tmp_path / "b") in started(tmp_path).check()
    again = started(tmp_path)
    assert str(tmp_path / "b") in again.check()
    (tmp_path / "b").rename(tmp_path / "b.old")
    assert again.check() == ""


def test_a_running_neighbour_shows_that_the_volume_is_shared(tmp_path: Path) -> None:
    """Another one may be stopped, and so may both at the next start."""
    opened(tmp_path, "c").close()
    running = opened(tmp_path, "b")
    assert started(tmp_path).check() == ""
    running.close()
    assert started(tmp_path).check() == ""


def test_a_neighbour_that_writes_later_ends_the_finding(tmp_path: Path) -> None:
    """Its lock need not be visible."""
    opened(tmp_path, "b").close()
    watch = started(tmp_path)
    assert watch.check().endswith(". Start peer b if it shares this volume, else put the volumes back")
    os.utime(tmp_path / "b" / "journal", (1.0, 1.0))
    assert (watch.check(), started(tmp_path).check()) == ("", "")


def test_other_clusters_and_rubbish_are_ignored(tmp_path: Path) -> None:
    """Only an intact identity of this cluster counts."""
    opened(tmp_path, "b", "another").close()
    (tmp_path / "c").mkdir()
    (tmp_path / "c" / "identity.json").write_bytes(b"[" * 100_000)
    assert started(tmp_path).check() == ""
