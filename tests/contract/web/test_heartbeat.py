"""Heartbeat pings against a fake log: 200 only after the commit, and names cannot be guessed."""

from __future__ import annotations

import asyncio
import re
import tracemalloc
from collections.abc import AsyncIterator

import aiohttp
import pytest
from msgspec.structs import replace
from support.repo.source import ROOT
from support.web.world import PING_KEY, eventually, serving, world

from watchtower.core.commands import Answer, Ping
from watchtower.core.ledger import peers
from watchtower.core.model import Heartbeat, Signal, State
from watchtower.web.api.heartbeat import MESSAGE_MAX

PATH = f"/ping/{PING_KEY}/nightly"


@pytest.mark.parametrize("method", ["GET", "POST", "HEAD"])
def test_a_ping_is_accepted_by_every_method(method: str) -> None:
    async def main() -> None:
        made = world(anonymous_read=False)
        async with serving(made) as (_, http), http.request(method, PATH) as answer:
            assert answer.status == 200
        assert made.submitted == [Ping(service="nightly", at_wall=made.snap.now.wall)]

    asyncio.run(main())


QUERIES = {
    "?success=false&error=disk+full": (Signal.FAIL, 0, "disk full"),
    "?success=False": (Signal.FAIL, 0, ""),
    "?status=error&msg=disk+full": (Signal.FAIL, 0, "disk full"),
    "?status=DOWN": (Signal.FAIL, 0, ""),
    "?status=fail": (Signal.FAIL, 0, ""),
    "?status=up&status=failed": (Signal.FAIL, 0, ""),
    "/0?success=false": (Signal.FAIL, 0, ""),
    "/3?status=down": (Signal.FAIL, 3, ""),
    "/fail?status=up": (Signal.FAIL, 0, ""),
    "/start?status=down": (Signal.START, 0, ""),
    "?status=up&msg=OK&ping=": (Signal.SUCCESS, 0, "OK"),
    "?success=true&error=": (Signal.SUCCESS, 0, ""),
    "?status=failover&success=0": (Signal.SUCCESS, 0, ""),
}


def test_a_query_can_report_a_failure() -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (_, http):
            for query, expected in QUERIES.items():
                async with http.post(PATH + query):
                    ping = made.submitted.pop()
                assert (ping.signal, ping.exit, ping.text) == expected, query

    asyncio.run(main())


def test_a_job_may_ping_under_a_former_name() -> None:
    async def main() -> None:
        made = world()
        renamed = replace(made.snap.settings.services["nightly"], name="backup", formerly=("nightly",))
        made.turn(settings=replace(made.snap.settings, services={"backup": renamed}))
        async with serving(made) as (_, http), http.get(PATH):
            assert [ping.service for ping in made.submitted] == ["backup"]

    asyncio.run(main())


def test_200_comes_only_after_the_commit() -> None:
    async def main() -> None:
        made = world()
        made.gate = asyncio.Event()
        async with serving(made) as (_, http):
            call = asyncio.create_task(http.get(PATH))
            await eventually(lambda: bool(made.submitted))
            done, _ = await asyncio.wait([call], timeout=0.2)
            assert not done
            made.gate.set()
            assert (await call).status == 200

    asyncio.run(main())


@pytest.mark.parametrize("answer", [None, Answer(ok=False, reason="no majority")])
def test_what_is_not_surely_in_the_log_is_503(answer: Answer | None) -> None:
    """The response has Retry-After, so that `curl --retry` tries again."""

    async def main() -> None:
        made = world()
        made.answer = answer
        async with serving(made) as (_, http), http.post(PATH) as response:
            assert response.status == 503
            assert response.headers["Retry-After"]
            assert "again" in (await response.json())["detail"]

    asyncio.run(main())


@pytest.mark.parametrize(("path", "again"), [("", 1), ("/fail", 1), ("?rid=7", 2), ("/start", 0)])
def test_a_refused_ping_is_recorded_when_the_log_is_back(path: str, again: int) -> None:
    async def main() -> None:
        made = world()
        made.answer = None
        async with serving(made) as (server, http), http.post(PATH + path) as response:
            assert response.status == 503
            made.submitted.clear()
            made.answer, at_wall = Answer(ok=True), made.snap.now.wall
            for index in range(3):
                server.on_state(made.snap.state, index)
                await eventually(lambda: not server._heartbeats.refused._tasks)
        assert [one.at_wall for one in made.submitted] == [at_wall] * again
        for ping in made.submitted:
            before, after = (
                State(heartbeats={ping.service: Heartbeat(started_wall=at_wall + s)}) for s in (-1, 1)
            )
            assert peers.ping(before, None, ping)[0] != before
            assert peers.ping(after, None, ping)[0] == after

    asyncio.run(main())


def test_a_ping_that_the_ledger_cannot_store_is_refused_permanently(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peers, "HEARTBEATS_MAX", 0)

    async def main() -> None:
        made = world()
        made.turn(state=replace(made.snap.state, heartbeats={}))
        async with serving(made) as (_, http), http.post(PATH) as response:
            assert response.status == 503
            assert "Retry-After" not in response.headers
            assert (await response.json())["detail"].endswith("sending it again does not help")
        assert made.submitted == []

    asyncio.run(main())


def test_wrong_key_unknown_service_and_other_kinds_look_the_same() -> None:
    async def main() -> None:
        made = world()
        seen = set()
        async with serving(made) as (_, http):
            for path in (
                "/ping/wrong/nightly", "/ping/wrong/nope", f"/ping/{PING_KEY}/nope", f"/ping/{PING_KEY}/shop",
                f"/ping/{PING_KEY}/peer/b", f"/ping/{PING_KEY}x/nightly", "/ping/%E2%98%83/nightly",
            ):  # fmt: skip
                async with http.get(path) as answer:
                    seen.add((answer.status, await answer.text()))
        assert len(seen) == 1
        assert seen.pop()[0] == 404
        assert made.submitted == []

    asyncio.run(main())


def test_without_a_ping_key_there_are_no_heartbeats() -> None:
    async def main() -> None:
        made = world(ping_key=None)
        async with serving(made) as (_, http):
            for path in ("/ping//nightly", "/ping/x/nightly", "/ping/%20/nightly"):
                async with http.get(path) as answer:
                    assert answer.status == 404

    asyncio.run(main())


def test_concurrent_pings_share_one_entry() -> None:
    async def main() -> None:
        made = world()
        made.gate = asyncio.Event()
        async with serving(made) as (_, http):
            calls = [asyncio.create_task(http.get(PATH)) for _ in range(20)]
            await eventually(lambda: bool(made.submitted))
            made.gate.set()
            answers = await asyncio.gather(*calls)
            assert {answer.status for answer in answers} == {200}
        assert len(made.submitted) < 20

    asyncio.run(main())


def test_a_ping_repeated_within_a_second_counts_once() -> None:
    """A runaway job does not flood the log; a second later it counts again."""

    async def main() -> None:
        made = world()
        async with serving(made) as (_, http):
            beat = Heartbeat(at_wall=made.snap.now.wall - 0.5)
            made.snap = replace(made.snap, state=replace(made.snap.state, heartbeats={"nightly": beat}))
            async with http.get(PATH) as answer:
                assert answer.status == 200
            assert made.submitted == []
            made.turn()
            async with http.get(PATH) as answer:
                assert answer.status == 200
            assert len(made.submitted) == 1

    asyncio.run(main())


@pytest.mark.parametrize("compress", [None, "gzip"])
def test_a_failure_counts_with_a_long_log_which_is_not_held_in_memory(compress: str | None) -> None:
    async def log() -> AsyncIterator[bytes]:
        for _ in range(1_000):
            yield b"x" * 65_536
        yield b" disk full"

    async def main() -> None:
        made = world()
        async with serving(made) as (_, http):
            tracemalloc.start()
            try:
                async with http.post(f"{PATH}/23", data=log(), compress=compress) as answer:
                    assert answer.status == 200
                assert tracemalloc.get_traced_memory()[1] < 16 * 2**20
            finally:
                tracemalloc.stop()
        assert [(ping.exit, ping.text[-11:]) for ping in made.submitted] == [(23, "x disk full")]

    asyncio.run(main())


@pytest.mark.parametrize("hangs_up", [True, False], ids=["the job gives up", "the time is over"])
def test_a_failure_counts_if_its_log_does_not_arrive_whole(
    monkeypatch: pytest.MonkeyPatch, *, hangs_up: bool
) -> None:
    monkeypatch.setattr("watchtower.web.routes.BODY_S", 30 if hangs_up else 0.1)

    async def main() -> None:
        made = world()
        async with serving(made) as (server, _):
            _, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(f"POST {PATH}/23 HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000\r\n\r\nlog".encode())
            if hangs_up:
                writer.close()
            await eventually(lambda: bool(made.submitted))
            writer.close()
        assert [(ping.signal, ping.exit) for ping in made.submitted] == [(Signal.FAIL, 23)]

    asyncio.run(main())


@pytest.mark.parametrize(
    ("word", "signal", "code"),
    [
        ("", Signal.SUCCESS, 0),
        ("/start", Signal.START, 0),
        ("/fail", Signal.FAIL, 0),
        ("/log", Signal.LOG, 0),
        ("/0", Signal.SUCCESS, 0),
        ("/00", Signal.SUCCESS, 0),
        ("/1", Signal.FAIL, 1),
        ("/255", Signal.FAIL, 255),
        ("/start?create=1", Signal.START, 0),
    ],
)
def test_the_last_path_segment_is_the_signal(word: str, signal: Signal, code: int) -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (_, http), http.post(PATH + word, data="all\nwell") as answer:
            assert answer.status == 200
        now_wall = made.snap.now.wall
        assert made.submitted == [
            Ping(service="nightly", at_wall=now_wall, signal=signal, exit=code, text="all well")
        ]

    asyncio.run(main())


@pytest.mark.parametrize("word", ["stop", "256", "-1", "1000", "START", "start/now", "%00", "0x1", ""])
def test_unknown_signals_are_not_found(word: str) -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (_, http), http.get(f"{PATH}/{word}") as answer:
            assert answer.status == 404
        assert made.submitted == []

    asyncio.run(main())


def test_the_end_of_a_long_body_is_kept_without_secrets() -> None:
    """What went wrong comes last; the ping key, passwords in URLs and escapes do not stay."""

    async def main() -> None:
        made = world()
        body = b"x" * 100_000 + f"\ncurl /ping/{PING_KEY}/x\n\x1b[31mhttps://me:hunter2@db/ gone\xff".encode(
            "latin-1"
        )
        async with serving(made) as (_, http), http.post(f"{PATH}/3", data=body) as answer:
            assert answer.status == 200
        (seen,) = made.submitted
        assert isinstance(seen, Ping)
        assert seen.text.endswith("x curl /ping/***/x [31mhttps://***@db/ gone\ufffd")
        assert len(seen.text) == MESSAGE_MAX

    asyncio.run(main())


def test_an_end_right_after_a_start_counts() -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (_, http):
            wall = made.snap.now.wall
            for beat, word, is_new in (
                (Heartbeat(at_wall=wall - 0.3, started_wall=wall - 0.1), "", True),
                (Heartbeat(at_wall=wall - 0.3, started_wall=wall - 0.1), "/start", False),
                (Heartbeat(at_wall=wall - 0.3), "/start", True),
                (Heartbeat(at_wall=wall - 0.3), "/0", False),
                (Heartbeat(at_wall=wall - 0.3), "/2", True),
                (Heartbeat(at_wall=wall - 0.3, failed_wall=wall - 0.1), "/2", True),
                (Heartbeat(at_wall=wall - 0.3, failed_wall=wall - 0.1), "", True),
            ):
                made.submitted.clear()
                made.snap = replace(made.snap, state=replace(made.snap.state, heartbeats={"nightly": beat}))
                async with http.get(PATH + word) as answer:
                    assert answer.status == 200
                assert bool(made.submitted) is is_new, (beat, word)

    asyncio.run(main())


def test_a_disconnect_does_not_cancel_a_shared_proposal() -> None:
    """The proposal goes on although the first of those who share it is gone."""

    async def main() -> None:
        made = world()
        made.gate = asyncio.Event()
        async with serving(made) as (server, http):
            async with aiohttp.ClientSession() as hasty:
                first = asyncio.create_task(hasty.get(f"http://127.0.0.1:{server.port}{PATH}"))
                await eventually(lambda: bool(made.submitted))
                second = asyncio.create_task(http.get(PATH))
                first.cancel()
            made.gate.set()
            assert (await second).status == 200

    asyncio.run(main())


def test_overlapping_runs_are_tracked_separately() -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (_, http):
            for word, run in (("/start", "a1"), ("", "a1"), ("/2", "b2"), ("/start", "no id")):
                async with http.get(PATH + word, params={"rid": run}) as answer:
                    assert answer.status == 200
        said = [(one.service, one.signal, one.exit) for one in made.submitted]
        assert said == [
            ("nightly/a1", Signal.START, 0),
            ("nightly/a1", Signal.SUCCESS, 0),
            ("nightly", Signal.SUCCESS, 0),
            ("nightly/b2", Signal.SUCCESS, 0),
            ("nightly", Signal.FAIL, 2),
            ("nightly", Signal.START, 0),
        ]

    asyncio.run(main())


@pytest.mark.parametrize(
    ("query", "signal", "text"),
    [
        ({"status": "up", "msg": "OK", "ping": "7"}, Signal.SUCCESS, "OK"),
        ({"status": "down", "msg": "no disk"}, Signal.FAIL, "no disk"),
    ],
)
def test_push_monitors_of_uptime_kuma_work(query: dict[str, str], signal: Signal, text: str) -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (_, http), http.get(PATH, params=query) as answer:
            assert answer.status == 200
        (seen,) = made.submitted
        assert (seen.signal, seen.text) == (signal, text)

    asyncio.run(main())


def test_the_script_of_the_guide_reports_a_job_with_much_output() -> None:
    guide = (ROOT / "docs/guide/probes.md").read_text()
    (script,) = re.findall(r"(?s)```sh\n(#!/bin/sh\n.*?)```", guide)
    script = script.replace("/usr/local/bin/backup", "(seq 100000; echo disk is full; exit 23)")

    async def main() -> None:
        made = world()
        async with serving(made) as (server, _):
            text = re.sub(r"(?m)^ping=.*", f"ping=http://127.0.0.1:{server.port}{PATH}", script)
            assert await (await asyncio.create_subprocess_exec("sh", "-c", text)).wait() == 0
        start, end = made.submitted
        assert (start.signal, end.signal, end.exit) == (Signal.START, Signal.FAIL, 23)
        assert end.text.endswith("100000 disk is full")

    asyncio.run(main())
