"""Real peers on loopback whose syncs are slow or hang: that is measured, and stops nothing else."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.raft.peers import PATIENCE_S, Trio, until

from watchtower.cluster.net import link_thread
from watchtower.cluster.raft import node
from watchtower.cluster.storage.disk import DiskTimes, FolderDisk
from watchtower.core.commands import Ping


class Disks:
    """Syncs in the folders of the `slow` peers take `sync_s`, or end with `heal`."""

    def __init__(self) -> None:
        self.slow: set[str] = set()
        self.sync_s = PATIENCE_S
        self.syncs = 0
        self._healed = threading.Event()

    def wait(self, peer: str) -> None:
        """The time that a sync of this peer takes."""
        if peer in self.slow:
            self.syncs += 1
            self._healed.wait(self.sync_s)

    def heal(self) -> None:
        """All are fast again."""
        self._healed.set()


@pytest.fixture
def disks(monkeypatch: pytest.MonkeyPatch) -> Iterator[Disks]:
    """The speed of the disks under all peers of this process."""
    made, sync = Disks(), FolderDisk.sync

    def slowly(disk: FolderDisk, name: str) -> None:
        made.wait(disk.path.name)
        sync(disk, name)

    monkeypatch.setattr(FolderDisk, "sync", slowly)
    yield made
    made.heal()


def ping(number: int) -> Ping:
    """A command that every member may propose."""
    return Ping(service="job", at_wall=float(number))


def test_a_leader_whose_disk_hangs_steps_down_keeps_its_links_and_lives_on(
    tmp_path: Path, disks: Disks, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The wait is longer than a link may be silent, and than Raft may stand still."""
    monkeypatch.setattr(node, "_STUCK_CHECKS", 6)
    caplog.set_level("INFO", "watchtower")

    async def scenario() -> None:
        async with Trio(tmp_path) as trio:
            await until(lambda: all(all(one.cluster.status().links.values()) for one in trio.peers.values()))
            old, other = trio.leader, trio.followers[0]
            caplog.clear()
            disks.slow = {old.name}
            assert await old.cluster.submit(ping(1)) is None
            await until(lambda: old.cluster.status().sync_s > 5)
            status = old.cluster.status()
            assert (status.role, status.can_write, old.fatal) == ("follower", False, [])
            assert status.tick_gap_s < status.sync_s - 2
            await other.commit(lambda: other.cluster.submit(ping(2)))
            assert "The disk is slow: a sync takes" in caplog.text
            assert f"link to peer {old.name} lost" not in caplog.text
            disks.heal()
            await until(lambda: trio.equal() and "The disk is fast again." in caplog.text)

    asyncio.run(scenario())


def test_a_follower_with_a_slow_disk_keeps_up(
    tmp_path: Path, disks: Disks, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It syncs once for all that has arrived meanwhile, shows how long that takes, and later reports it."""
    monkeypatch.setattr(node, "SLOW_DISK_REPORTED_AFTER_S", 1.0)

    async def scenario() -> None:
        async with Trio(tmp_path) as trio:
            leader, slow = trio.leader, trio.followers[0]
            disks.slow, disks.sync_s, written = {slow.name}, 0.4, 0
            while disks.syncs < 5:
                written += 1
                await leader.commit(lambda: leader.cluster.submit(ping(written)))  # noqa: B023 - awaited here
            await until(trio.equal)
            assert disks.syncs < 10 < written
            assert slow.cluster.status().disk_warning.startswith("the disk is slow: a sync takes 0.")
            await until(lambda: slow.cluster.slow_disk)

    asyncio.run(scenario())


def test_what_waits_behind_a_disk_that_hangs_is_limited(
    tmp_path: Path, disks: Disks, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rest is dropped, and sent again later."""
    monkeypatch.setattr(link_thread, "INBOX_MAX", 20)

    async def scenario() -> None:
        async with Trio(tmp_path) as trio:
            leader, hung = trio.leader, trio.followers[0]
            disks.slow = {hung.name}
            for number in range(100):
                await leader.commit(lambda: leader.cluster.submit(ping(number)))  # noqa: B023 - awaited here
            assert len(hung.raft._inbox._work) <= 25
            disks.heal()
            await until(trio.equal)

    asyncio.run(scenario())


def test_a_disk_is_not_fast_again_between_two_slow_syncs() -> None:
    """The median needs several syncs to follow."""
    now_s = 0.0
    times = DiskTimes(lambda: now_s)
    for took_s in (3.0, 0.0):
        with times.waiting(is_sync=True):
            now_s += took_s
        assert times.sync_s == took_s
