"""The shared history over real servers and files: exchange, merged latencies, the API, a failing disk."""

from __future__ import annotations

import asyncio
import dataclasses
import shutil
import zlib
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace
from support.history.builders import SetClock, Stepped
from support.history.incidents import ended
from support.web.world import NOW, http_service, world

from watchtower.core.history.spans import DAY_S, PAGE_SPANS, Cursor, Layer
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.model import Opinion
from watchtower.core.secret import Secret
from watchtower.core.settings import PeerSettings, Slo
from watchtower.core.status import EXCHANGE_PATH, HistoryStats, Snapshot
from watchtower.errors import ClusterError
from watchtower.history import shared
from watchtower.history.backup import unpack
from watchtower.history.files import ArchiveFile, SpanFile
from watchtower.history.recording import STEP_S
from watchtower.history.shared import SharedHistory
from watchtower.peer.other_peers import OtherPeers
from watchtower.peer.seal import Seal
from watchtower.web.server import WebServer

OUTAGES = 2 * PAGE_SPANS + 1


class Side:
    """The history and the server of one peer. `replies` are those that it received."""

    def __init__(self, folder: Path, me: str, *secrets: str, **http: Any) -> None:
        self.made = made = world(http_service("shop", slo=Slo(0.999, 30 * DAY_S)), **http)
        cluster = replace(made.snap.settings.cluster, secrets=tuple(map(Secret, secrets or ("ours",))))
        self.settings = replace(made.snap.settings, me=me, storage_path=str(folder), cluster=cluster)
        made.snap = replace(made.snap, settings=self.settings)
        self.me = cluster.peer(me)
        self.stepped = Stepped(self.settings, SetClock(NOW - 1_000))
        history = self.stepped.history
        self.shared = SharedHistory(
            self.settings, made.snapshot, history, Seal(cluster, "history"), self._post
        )
        control = dataclasses.replace(made.control(), share_history=self.shared.answer)
        self.server = WebServer(self.settings, self.snapshot, control, history)
        self.urls: dict[str, str] = {}
        self.replies: list[bytes] = []
        self.replayed = b""

    async def _post(self, peer: PeerSettings, token: bytes) -> bytes:
        if peer.name not in self.urls:
            return b""
        self.replies.append(
            await OtherPeers().ask_history(replace(peer, http_url=self.urls[peer.name]), token)
        )
        return self.replayed or self.replies[-1]

    def snapshot(self) -> Snapshot:
        """What handlers see."""
        return self.shared.added_to(self.made.snap)

    def fill(self) -> None:
        """Ten days, with more outages of a second than fit on two pages."""
        outages = [(Status.DOWN, NOW - 100 * ago, NOW - 100 * ago + 1) for ago in range(1, OUTAGES + 1)]
        self.shared.spans.merge(
            sample_spans({"shop": outages}, NOW - 10 * DAY_S, NOW).page(Cursor(), 10**6)[0]
        )

    def down_s(self) -> int:
        """As shown."""
        return self.snapshot().uptime.window("shop", 30 * DAY_S).down_s

    async def ask(self, path: str, data: object = None) -> tuple[int, Any]:
        """Status and document."""
        method = "GET" if data is None else "POST"
        async with aiohttp.request(method, self.urls[self.me.name] + path, data=data) as answer:
            return answer.status, await answer.json()


@asynccontextmanager
async def serving(*sides: Side) -> AsyncIterator[None]:
    """All of them listen on loopback and know each other."""
    async with AsyncExitStack() as stack:
        for side in sides:
            await side.shared.load()
            await side.server.start()
            stack.callback(side.stepped.finish)
            for end in (side.stepped.history.stop, side.shared.close, side.server.stop):
                stack.push_async_callback(end)
        for side in sides:
            side.urls = {one.me.name: f"http://127.0.0.1:{one.server.port}" for one in sides}
        yield


def test_a_peer_is_refilled_in_pages_and_then_gets_only_changes(tmp_path: Path) -> None:
    """Also below a base path, without anonymous reading, during a rotation, and after the other restarts."""

    async def main() -> None:
        a = Side(tmp_path, "a", "old", "new")
        b = Side(tmp_path, "b", "new", "old", base_path="/watch", anonymous_read=False)
        async with serving(a):
            async with serving(b):
                a.urls |= b.urls
                b.fill()
                b.shared.spans.add(Layer.DOWN, "gone", [(1, 2)])
                assert a.down_s() == 0
                await a.shared.pull(b.me)
                assert (a.down_s(), len(a.replies)) == (OUTAGES, 3)
                b.shared.spans.add(Layer.DOWN, "shop", [(int(NOW) - 50, int(NOW) - 45)])
                await a.shared.pull(b.me)
                assert a.down_s() == OUTAGES + 5
                assert len(a.replies[-1]) < 500
                b.shared.spans.add(Layer.DOWN, "shop", [(int(NOW) - 40, int(NOW) - 38)])
            again = Side(tmp_path, "b", "new", "old")
            async with serving(again):
                a.urls |= again.urls
                await a.shared.pull(b.me)
                assert a.down_s() == again.down_s() == OUTAGES + 7

    asyncio.run(main())


def test_only_peers_get_an_answer_and_only_a_fresh_answer_counts(tmp_path: Path) -> None:
    """Another secret, a plain body, and an earlier reply."""

    async def main() -> None:
        a, b, c = Side(tmp_path, "a"), Side(tmp_path, "b"), Side(tmp_path, "c", "theirs")
        async with serving(a, b, c):
            b.fill()
            await c.shared.pull(b.me)
            assert c.replies == [b""]
            for body in (b"", b"\xff", b'{"type": "Question", "nonce": ""}', {"a": "form"}):
                assert (await b.ask(EXCHANGE_PATH, body))[0] == 403
            await b.shared.pull(b.me)
            a.replayed = b.replies[-1]
            await a.shared.pull(b.me)
            assert a.shared.spans.count == 0

    asyncio.run(main())


@pytest.mark.parametrize("window", ["1h", "24h", "90d"])
def test_percentiles_are_of_all_probes_together(tmp_path: Path, window: str) -> None:
    """The median of 90 fast and 10 slow probes is fast; the mean of two medians would not be."""

    async def main() -> None:
        a, b = Side(tmp_path, "a"), Side(tmp_path, "b")
        for side, count, latency_ms in ((a, 90, 10.0), (b, 10, 1_000.0)):
            for _ in range(count):
                side.stepped.probe("shop", duration_ms=latency_ms)
                side.stepped.turn(10)
        a.stepped.probe("shop", Opinion.DOWN, duration_ms=5_000.0)
        a.stepped.probe("shop", Opinion.UNKNOWN)
        a.stepped.turn()
        async with serving(a, b):
            _, doc = await a.ask(f"/api/v1/latency/shop?window={window}")
        expected = {"samples": 100, "mean_ms": 109, "p50_ms": 10, "p95_ms": 1e3, "p99_ms": 1e3, "max_ms": 1e3}
        assert doc["merged"] == pytest.approx(expected, rel=0.05)
        assert [(one["peer"], one["samples"]) for one in doc["peers"]] == [("a", 90), ("b", 10)]
        assert max(filter(None, doc["peers"][1]["medians_ms"])) == pytest.approx(1_000, rel=0.05)
        assert doc["missing"] == ["c"]
        assert a.shared.line("shop") == (*[pytest.approx(10, rel=0.05)] * 39, None)

    asyncio.run(main())


def test_a_paused_service_keeps_its_latencies(tmp_path: Path) -> None:
    async def main() -> None:
        a, b = Side(tmp_path, "a"), Side(tmp_path, "b")
        for side in (a, b):
            side.stepped.probe("shop", duration_ms=10.0)
            side.stepped.turn(10)
            paused = {"shop": side.settings.services["shop"]}
            settings = replace(side.settings, services={}, paused=("shop",), paused_services=paused)
            side.made.snap = replace(side.made.snap, settings=settings)
        async with serving(a, b):
            _, doc = await a.ask("/api/v1/latency/shop")
        assert [(one["peer"], one["samples"]) for one in doc["peers"]] == [("a", 1), ("b", 1)]

    asyncio.run(main())


def test_the_api_and_its_refusals(tmp_path: Path) -> None:
    """The list and the detail agree."""

    async def main() -> None:
        a = Side(tmp_path, "a")
        async with serving(a):
            a.fill()
            (listed,) = (await a.ask("/api/v1/uptime"))[1]["services"]
            _, one = await a.ask("/api/v1/uptime/shop?limit=3")
            assert listed == {key: one[key] for key in listed}
            assert (one["windows"]["30d"]["percent"], one["slo"]["left_s"]) == ("99.53 %", 2_592 - OUTAGES)
            assert (len(one["days"]), len(one["outages"])) == (90, 3)
            assert sum(day["down_s"] for day in one["days"]) == OUTAGES
            _, earlier = await a.ask(f"/api/v1/uptime/shop?at={one['outages'][1]['to_at']}")
            assert earlier["outages"][0] == {**one["outages"][1], "ongoing": True}
            assert (await a.ask("/api/v1/uptime/shop?limit=3&at=9999-12-31T00:00Z"))[1] == one
            for query in ("window=91d", "window=1h,", "at=today", "at=2026-01-01", "at=0001-01-01T00:00Z"):
                assert (await a.ask(f"/api/v1/uptime?{query}"))[0] == 400
            assert "did you mean `shop`" in (await a.ask("/api/v1/uptime/shp"))[1]["detail"]
            a.made.turn(history=HistoryStats(off="it is off"))
            assert await a.ask("/api/v1/uptime") == (404, {"error": "no history", "detail": "it is off"})

    asyncio.run(main())


@pytest.mark.parametrize("fault", ["damaged", "deleted"])
def test_a_lost_file_is_written_again(tmp_path: Path, fault: str) -> None:
    """The trouble is shown until then. What has expired leaves the file too."""
    a = Side(tmp_path, "a")
    file = SpanFile(a.settings)
    if fault == "damaged":
        file.path.parent.mkdir(parents=True)
        file.path.write_bytes(b"not a database" * 1_000)

    async def main() -> None:
        async with serving(a):
            a.fill()
            if fault == "deleted":
                await a.shared.save()
                shutil.rmtree(file.path.parent)
                a.shared.spans.add(Layer.DOWN, "other", [(int(NOW) - 1, int(NOW))])
                await a.shared.save()
            assert "uptime.sqlite3" in a.snapshot().history.trouble
            await a.shared.save()
            assert not a.snapshot().history.trouble
            a.shared.spans.trim(spans_max=0)

    asyncio.run(main())
    with closing(file):
        period = Uptime(file.read(), NOW).window("shop", 10 * DAY_S)
    assert (period.down_s, period.no_data_s) == (OUTAGES, DAY_S)
    assert file.path.with_name("uptime.damaged.sqlite3").exists() == (fault == "damaged")


def test_incidents_are_refilled_in_pages_saved_and_expired(tmp_path: Path) -> None:
    """A deleted file is written again although no incident has changed."""
    a, b = Side(tmp_path, "a"), Side(tmp_path, "b")
    file = ArchiveFile(a.settings)

    async def main() -> None:
        async with serving(a, b):
            b.shared.take(tuple(ended(n, f"s{n}", NOW - n) for n in range(1, 2_001)))
            await a.shared.pull(b.me)
            assert (len(a.shared.archive.numbers()), len(a.replies)) == (2_000, 3)
            b.shared.archive.trim(0, (1_999, 0))
            await a.shared.pull(b.me)
            assert len(a.shared.archive.numbers()) == 1_999
            assert len(a.replies[-1]) < 500
            await a.shared.save()
            shutil.rmtree(file.path.parent)
            await a.shared.save()
            assert file.path.exists()
            a.shared.archive.trim(int(NOW) - 1_500)

    asyncio.run(main())
    with closing(file):
        assert file.read().numbers() == list(range(1, 1_500))


def test_the_backup_of_an_empty_peer_is_whole_or_says_so(tmp_path: Path) -> None:
    """It fetches what the others have first. A page that cannot be read is refused."""

    async def main() -> None:
        a, b, c = Side(tmp_path, "a"), Side(tmp_path, "b"), Side(tmp_path, "c")
        async with serving(a, b, c):
            b.fill()
            c.shared.take((ended(7),))
            pages, gap = await a.shared.backup()
            spans, archive = unpack(pages)
            assert (spans.count, archive.numbers(), gap) == (b.shared.spans.count, [7], "")
            del a.urls["c"]
            assert (await a.shared.backup())[1] == "it received no history from c"
        for page in (pages[0][:99], b"text", zlib.compress(b" " * 2**23 + b"{}")):
            with pytest.raises(ClusterError, match="cannot be read"):
                unpack([page])

    asyncio.run(main())


def test_pulls_are_rare_while_many_incidents_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared, "STORM_RECORDS", 1)
    monkeypatch.setattr(shared, "STORM_PULL_EVERY_STEPS", 4)

    async def pulls(side: Side, numbers: Iterable[int]) -> int:
        side.replies.clear()
        for number in numbers:
            snap = side.made.snap
            state = replace(snap.state, incidents={number: ended(number)}) if number else snap.state
            side.made.turn(state=state, now=replace(snap.now, wall=snap.now.wall + STEP_S))
            await side.shared._turn(side.made.snap)
            await asyncio.gather(*side.shared._pulls.values())
        return len(side.replies)

    async def main() -> None:
        a, b = Side(tmp_path, "a"), Side(tmp_path, "b")
        async with serving(a, b):
            assert [await pulls(a, some) for some in ([1], range(2, 10), [0, 0])] == [1, 2, 2]

    asyncio.run(main())
