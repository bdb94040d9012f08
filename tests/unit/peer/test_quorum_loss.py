"""The small file that outlives a peer without a majority: whole or old, and never a reason to be silent."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace
from support.core.builders import WALL, down, instant, service, settings, view

from watchtower.cluster.storage import disk, quorum_loss
from watchtower.cluster.storage.quorum_loss import FILE, AlertFile
from watchtower.core.model import Outcome, Severity, State
from watchtower.core.status import ClusterStatus, OwnVotes, PeerState, UnconfirmedAlert
from watchtower.peer.quorum_loss import FORMAT, QuorumDoc, QuorumLossNotices, SavedAlerts, parse_alert_file

ALERT = UnconfirmedAlert(id="m1", by="a", channel="chat", subjects=("web",), at_wall=1.0, taken_by="chat")
WHOLE = msgspec.json.encode(SavedAlerts(format=FORMAT, cluster="test", alerts=(ALERT,)))


def file_in(folder: Path) -> AlertFile:
    """The file of peer a."""
    (folder / "a").mkdir(exist_ok=True)
    return AlertFile(replace(settings(), storage_path=str(folder)))


def test_what_was_saved_is_there_after_a_restart(tmp_path: Path) -> None:
    """The latest counts; before there is any the file is empty."""

    async def main() -> tuple[bytes, bytes]:
        file = file_in(tmp_path)
        before = await file.load()
        await asyncio.gather(*(file.save(str(number).encode()) for number in range(20)))
        return before, await file_in(tmp_path).load()

    assert asyncio.run(main()) == (b"", b"19")
    assert [path.name for path in (tmp_path / "a").iterdir()] == [FILE]


def notices_of_b(clock, file, *, own=OwnVotes, leader="", ask_patiently=None) -> QuorumLossNotices:
    """Peer b, to which no other answers in time."""
    config = settings(service("web"), service("minor", severity=Severity.WARNING), me="b")
    return QuorumLossNotices(
        clock,
        lambda: "m2",
        lambda: config,
        lambda: view("b", 100.0),
        cluster=Mock(state=State(), status=lambda: ClusterStatus(had_quorum=True, leader=leader)),
        dispatcher=Mock(),
        vantage=Mock(own_votes=lambda *_: own(), without_older_successes=lambda votes, _: votes),
        probe_now=Mock(),
        cover=lambda _: None,
        others=Mock(
            ask=AsyncMock(return_value={}),
            ask_patiently=ask_patiently or AsyncMock(return_value=None),
            unanswered_when_large=AsyncMock(return_value=frozenset()),
        ),
        file=file,
    )


async def step(notices: QuorumLossNotices) -> None:
    """One step, and all that it begins."""
    async with asyncio.TaskGroup() as group:
        await notices._step(group)


@pytest.mark.parametrize(
    ("takes_s", "stepped"), [(0.1, [100, 101, 102, 103, 104, 105]), (0.9, [100, 103, 104])]
)
def test_long_steps_are_spread_out_except_for_a_critical_outage(takes_s: float, stepped: list[int]) -> None:
    """A warning fails at 101, and a critical service at 104."""
    clock = Mock(now=lambda: instant(clock.boot), boot=100)

    def own() -> OwnVotes:
        clock.boot += takes_s
        return OwnVotes(
            down={name: down(0.0) for name, at in (("minor", 101), ("web", 104)) if at < clock.boot}
        )

    notices = notices_of_b(clock, AsyncMock(), own=own)
    notices._loss.step = Mock(wraps=notices._loss.step)
    with asyncio.Runner() as runner:
        for clock.boot in range(100, 106):
            runner.run(step(notices))
    assert [call.args[0].now.boot for call in notices._loss.step.call_args_list] == stepped


@asynccontextmanager
async def during_a_step(notices: QuorumLossNotices) -> AsyncIterator[None]:
    """A step lasts as long as the block, which could not run if the step held the loop."""
    begun, ended, statuses = threading.Event(), threading.Event(), notices._loss.statuses

    def slow_statuses():
        begun.set()
        assert ended.wait(30)
        return statuses()

    notices._loss.statuses = slow_statuses
    stepping = asyncio.create_task(step(notices))
    await asyncio.to_thread(begun.wait, 30)
    try:
        yield
    finally:
        ended.set()
        await stepping


@pytest.mark.parametrize(("seen_at", "maybe_outdated"), [((104, 108, 112), ()), ((112,), ("m1",))])
def test_a_long_step_is_an_absence_only_if_the_loop_stood_still(seen_at, maybe_outdated, monkeypatch) -> None:
    """After an absence, every alert is repeated."""
    monkeypatch.setattr("watchtower.peer.quorum_loss.STEP_EVERY_S", 0.001)
    was_read = asyncio.Event()
    clock = Mock(now=lambda: was_read.set() or instant(clock.boot), boot=99)
    notices = notices_of_b(clock, AsyncMock())

    async def main() -> None:
        await step(notices)
        notices._loss.on_answers({"a": PeerState(has_quorum=False, alerts=(ALERT,))}, clock.now())
        clock.boot = 100
        async with during_a_step(notices):
            for clock.boot in seen_at:
                was_read.clear()
                await was_read.wait()
        await step(notices)

    asyncio.run(main())
    assert notices._loss.maybe_outdated == maybe_outdated


async def about_to_alert(clock, file) -> QuorumLossNotices:
    """Peer b alone, whose next step alerts `web`. The channel accepts what passes the fence."""
    failing = {}
    notices = notices_of_b(clock, file, own=lambda: OwnVotes(down=failing))
    notices._new_id = map(str, range(100)).__next__
    notices._dispatcher.notify = AsyncMock(
        side_effect=lambda _channel, _message, fence: Outcome.ACCEPTED if fence() else Outcome.NOT_SENT
    )
    file.load.return_value = b""
    await notices._load()
    for clock.boot in range(100, 160, 4):
        await step(notices)
    failing["web"] = down(0.0)
    notices._dispatcher.notify.reset_mock()
    return notices


def takers(file) -> list[str]:
    """The channels that have accepted the saved alerts about `web`; "" for one in doubt."""
    alerts = parse_alert_file(file.save.await_args.args[0], "test").alerts
    return [alert.taken_by for alert in alerts if "web" in alert.subjects]


@pytest.mark.parametrize(("leader", "expected"), [("", ["chat"]), ("c", [])])
def test_a_majority_that_comes_and_goes_during_a_step_stops_its_alert(leader, expected, monkeypatch) -> None:
    monkeypatch.setattr("watchtower.peer.quorum_loss.STEP_EVERY_S", 0.001)
    was_read, file = asyncio.Event(), AsyncMock()
    clock = Mock(now=lambda: was_read.set() or instant(clock.boot), boot=100)

    async def main() -> None:
        notices = await about_to_alert(clock, file)
        async with during_a_step(notices):
            for one in (leader, ""):
                notices._cluster.status = Mock(return_value=ClusterStatus(had_quorum=True, leader=one))
                clock.boot += 1
                was_read.clear()
                await was_read.wait()
        notices._dispatcher.notify.assert_awaited()

    asyncio.run(main())
    assert takers(file) == expected


def test_a_first_attempt_is_saved_and_made_without_the_lock() -> None:
    clock, file = Mock(now=lambda: instant(clock.boot), boot=100), AsyncMock()

    async def main() -> None:
        notices, saved = await about_to_alert(clock, file), asyncio.Queue()
        notices._dispatcher.notify.side_effect = lambda *_: saved.put_nowait(takers(file)) or Outcome.ACCEPTED
        async with asyncio.timeout(30), asyncio.TaskGroup() as group, notices._lock:
            await notices._step_if_due(group)
            assert await saved.get() == [""]

    asyncio.run(main())


@pytest.mark.parametrize(("is_stuck", "expected"), [(False, ["chat"]), (True, [""])])
def test_a_stop_waits_a_while_for_the_record_of_an_accepted_alert(is_stuck, expected, monkeypatch) -> None:
    monkeypatch.setattr("watchtower.peer.quorum_loss.FINISH_S", 0.01 if is_stuck else 30)
    clock, file = Mock(now=lambda: instant(clock.boot), boot=100), AsyncMock()

    async def stop(notices: QuorumLossNotices) -> list[str]:
        await notices.finish()
        return takers(file)

    async def main() -> None:
        notices, has_arrived = await about_to_alert(clock, file), asyncio.Event()
        notices._dispatcher.notify.side_effect = lambda *_: has_arrived.set() or Outcome.ACCEPTED
        async with asyncio.timeout(30), asyncio.TaskGroup() as group, notices._lock:
            await notices._step_if_due(group)
            await has_arrived.wait()
            stopping = group.create_task(stop(notices))
            if is_stuck:
                await stopping
        assert stopping.result() == expected

    asyncio.run(main())


def test_a_peer_that_cannot_start_a_thread_alerts_all_the_same(monkeypatch) -> None:
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("can't start new thread")))
    clock, file = Mock(now=lambda: instant(clock.boot), boot=100), AsyncMock()

    async def main() -> None:
        notices = await about_to_alert(clock, file)
        await step(notices)
        assert takers(file) == ["chat"]
        monkeypatch.undo()
        assert (await notices._in_thread(threading.current_thread)).name == "quorum-loss"

    asyncio.run(main())


def test_the_new_majority_learns_the_alerts_of_a_peer_that_answers_slowly() -> None:
    """The peer that has reported a storm alone is the busiest."""
    clock = Mock(now=lambda: instant(clock.boot), boot=100)

    async def ask_patiently(_peer) -> QuorumDoc:
        clock.boot += 3
        return QuorumDoc(status="pass", alerts=notices._seal.encrypt((ALERT,)))

    notices = notices_of_b(clock, AsyncMock(), leader="c", ask_patiently=ask_patiently)
    asyncio.run(step(notices))
    notices._dispatcher.on_notified.assert_called_with({("web", "chat"): ALERT.at_wall})


def test_the_alerts_of_other_peers_are_saved_once_for_each_change() -> None:
    """Otherwise a peer that restarts alone repeats them, or takes a new outage for the old one."""
    file = AsyncMock()
    notices = notices_of_b(Mock(now=lambda: instant(100.0)), file)
    resolved = replace(ALERT, subjects=())

    async def main() -> None:
        for alerts in ((), (ALERT,), (ALERT,), (resolved,), (resolved,)):
            notices._loss.on_answers({"a": PeerState(has_quorum=False, alerts=alerts)}, instant(100.0))
            await step(notices)

    asyncio.run(main())
    assert [parse_alert_file(call.args[0], "test").alerts for call in file.save.await_args_list] == [
        (ALERT,),
        (resolved,),
    ]


@pytest.mark.parametrize(
    ("before", "maybe_outdated"),
    [
        pytest.param({"stepped_wall": WALL + 98}, None, id="quick"),
        pytest.param({"current_wall": WALL + 98}, None, id="quick, from an older release"),
        pytest.param({"stepped_wall": WALL + 98, "maybe_outdated": ()}, (), id="still behind"),
        pytest.param({"stepped_wall": WALL + 90}, ("m1",), id="slow"),
        pytest.param({"stepped_wall": WALL + 102}, ("m1",), id="clock set back"),
    ],
)
def test_what_a_restart_leaves_in_doubt(before: dict, maybe_outdated) -> None:
    """The file is read at 95 and the first step is at 100. A save after a pause must not hide that pause."""
    clock = Mock(now=lambda: instant(clock.boot), boot=95)
    file = AsyncMock()
    file.load.return_value = msgspec.json.encode(replace(parse_alert_file(WHOLE, "test"), **before))
    notices = notices_of_b(clock, file)

    async def main() -> None:
        await notices._load()
        clock.boot = 100
        await step(notices)
        clock.boot = 130
        notices._encode()
        await notices._save()

    asyncio.run(main())
    saved = parse_alert_file(file.save.await_args.args[0], "test")
    assert saved.stepped_wall == WALL + 100
    assert (saved.maybe_outdated, saved.current_wall) == (maybe_outdated, msgspec.UNSET)


def test_a_disk_that_takes_nothing_is_reported_once_and_costs_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A full disk or a missing folder does not prevent notifications."""

    async def main() -> None:
        file = AlertFile(replace(settings(), storage_path=str(tmp_path / "gone")))
        await file.save(b"x")
        await file.save(b"y")
        assert await file.load() == b""

    asyncio.run(main())
    assert [record.levelname for record in caplog.records] == ["WARNING"]


def test_a_disk_that_hangs_is_not_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`save` returns after two seconds, and the file is written when the disk recovers."""
    monkeypatch.setattr(quorum_loss, "WAIT_S", 0.1)
    os.mkfifo(tmp_path / "slow")

    class Slow(disk.FolderDisk):
        def sync(self, name: str) -> None:
            if not (self.path / FILE).exists():
                (tmp_path / "slow").read_bytes()  # until somebody writes
            super().sync(name)

    monkeypatch.setattr(quorum_loss, "FolderDisk", Slow)

    async def main() -> None:
        file = file_in(tmp_path)
        threads = threading.active_count()
        async with asyncio.timeout(30):
            for content in (b"late", b"later", b"late"):
                await file.save(content)
        assert threading.active_count() <= threads
        assert not (tmp_path / "a" / FILE).exists()
        (tmp_path / "slow").write_bytes(b"go")
        async with asyncio.timeout(30):
            while not await file.load():
                pass

    asyncio.run(main())


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        WHOLE[:-9],
        b"\xff" * 100,
        b"[" * 100_000,
        WHOLE.replace(b'"format":1', b'"format":2'),
        WHOLE.replace(b'"cluster":"test"', b'"cluster":"other"'),
        WHOLE.replace(b'"subjects"', b'"objects"'),
    ],
)
def test_a_file_that_cannot_be_used_is_as_none(content: bytes) -> None:
    """Torn, rotten, of a newer release or of another cluster: the peer starts, and speaks."""
    assert parse_alert_file(content, "test").alerts == ()
    assert parse_alert_file(WHOLE, "test").alerts == (ALERT,)
