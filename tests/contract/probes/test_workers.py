"""Probe workers as real processes: killed, stopped, starved, hung, grown, reloaded; nothing is ever down."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import http.server
import os
import re
import resource
import select
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.cluster.processes import wait_for
from support.core.builders import HASH, service, settings
from support.probes.probing import condition
from support.probes.vantage import DOWN, UNKNOWN, UP

from watchtower.clock import SystemClock
from watchtower.core.model import Instant, Result, ResultKind
from watchtower.core.secret import Secret
from watchtower.core.settings import ProbeSettings, Service, Settings
from watchtower.probes import supervisor
from watchtower.probes.kinds.exec import ExecTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.supervisor import Workers

pytestmark = pytest.mark.timeout(600)

Web = Callable[[str], HttpTarget]


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A worker that is slow because the machine is busy is neither replaced nor reported."""
    for name in ("UNRESPONSIVE_S", "STARTUP_S", "REMEMBERED_S", "PAUSED_S"):
        monkeypatch.setattr(supervisor, name, 600.0)
    monkeypatch.setattr(supervisor, "LATE_S", 6_000.0)


class Clock(SystemClock):
    """The supervisor's clock, which a test can put forward."""

    ahead_s = 0.0

    def now(self) -> Instant:
        """The machine's time, `ahead_s` later."""
        now = super().now()
        return Instant(wall=now.wall + self.ahead_s, boot=now.boot + self.ahead_s)


class Rig:
    """Running workers and everything they saw."""

    def __init__(self, *services: Service, count: int = 1, **probe: Any) -> None:
        self._probe = {"workers": count, "per_host": 50, **probe}
        self.results: list[Result] = []
        self.first: tuple[str, ...] = ()
        self.links: tuple[str, ...] = ()
        self.unanswered: list[str] = []
        self._news = asyncio.Event()
        self.clock = Clock()
        self.workers = Workers(
            self.settings(*services),
            self.clock,
            self._on_result,
            first=lambda: self.first,
            links=lambda: self.links,
            on_unanswered=self.unanswered.append,
        )

    def settings(self, *services: Service) -> Settings:
        """Settings with these services and this rig's limits."""
        return settings(*services, probe=ProbeSettings(**self._probe))

    def _on_result(self, found: Result, _age_s: float) -> None:
        self.results.append(found)
        self._news.set()

    @property
    def pids(self) -> list[int]:
        """Of the processes that live now."""
        return [one.pid for one in self.workers.stats.workers if one.pid]

    async def until(self, holds: Callable[[], object], what: str, within_s: float = 60.0) -> None:
        """Wait until `holds`; fails naming `what` when it takes too long."""
        try:
            async with asyncio.timeout(within_s):
                while not holds():
                    with contextlib.suppress(TimeoutError):
                        await asyncio.wait_for(self._news.wait(), 0.02)
                    self._news.clear()
        except TimeoutError:
            stats, trouble = self.workers.stats, self.workers.trouble()
            pytest.fail(f"not within {within_s} s: {what}; {stats}, {trouble}, {self.results[-3:]}")

    async def until_seen(self, *names: str) -> None:
        """Until a new result of each of these has come."""
        self.results.clear()
        await self.until(lambda: {one.service for one in self.results} >= set(names), f"results of {names}")

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Rig]:
        """Run them for the length of a block; no process is left afterwards."""
        task = asyncio.create_task(self.workers.run())
        try:
            yield self
            assert not task.done()
        finally:
            last = self.pids
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        assert not [pid for pid in last if is_alive(pid)]


class _Echo(http.server.BaseHTTPRequestHandler):
    """Answers `/x` with a body of 8,192 x."""

    def do_GET(self) -> None:
        body = self.path.removeprefix("/").encode() * 8_192
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Say nothing."""


@pytest.fixture
def web() -> Iterator[Web]:
    """An HTTP server on loopback; a target for each text it is to answer with."""
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Echo)
    server.socket.listen(128)
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    yield lambda text: HttpTarget(url=f"http://127.0.0.1:{server.server_address[1]}/{text}")
    server.shutdown()
    server.server_close()


def on_a_loop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run a test that is a coroutine, with its fixtures."""

    @functools.wraps(test)
    def run(**fixtures: Any) -> None:
        asyncio.run(test(**fixtures))

    return run


def often(name: str, target: HttpTarget | TcpTarget, **fields: Any) -> Service:
    """A service that is probed five times a second."""
    return service(name, target, **{"interval_s": 0.2, "timeout_s": 30.0, **fields})


@on_a_loop
async def test_a_probe_that_waits_long_is_reported_while_it_waits() -> None:
    """A worker that lags in the first second reports nothing. A changed service then gets a new probe."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        target = HttpTarget(url=f"http://127.0.0.1:{silent.getsockname()[1]}/")
        versions = [often("hanging", target, interval_s=600.0, timeout_s=300.0 + n) for n in range(20)]
        async with Rig(versions[0]).running() as rig:
            for version in versions:
                rig.workers.reload(rig.settings(version))
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(rig.until(lambda: rig.unanswered, "the first word of it"), 5)
                    break
            assert rig.unanswered == ["hanging"]
            assert "hanging" not in {one.service for one in rig.results}


@on_a_loop
async def test_services_are_shared_out_and_each_is_probed_once_an_interval(web: Web) -> None:
    services = [often(f"s{number}", web("x")) for number in range(12)]
    async with Rig(*services, count=3).running() as rig:
        await rig.until_seen(*(one.name for one in services))
        assert len(set(rig.pids)) == 3
        begun, results, begun_s = rig.workers.stats.started_total, len(rig.results), time.monotonic()
        await rig.until(lambda: len(rig.results) >= results + 60, "five results of each")
        started = rig.workers.stats.started_total - begun
        assert abs(started - (len(rig.results) - results)) <= len(services), (
            "one probe of each may be running"
        )
        # Load can only make them fewer. The first count may have been some intervals old.
        assert started <= len(services) * ((time.monotonic() - begun_s) / services[0].interval_s + 4)
        assert {one.opinion for one in rig.results} == {UP}


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSEGV])
@on_a_loop
async def test_a_killed_worker_is_reported_at_once_and_replaced(web: Web, number: signal.Signals) -> None:
    """Unhealthy for a while after the next worker's first batch; `is_stalled` until that batch."""
    async with Rig(often("web", web("x"))).running() as rig:
        await rig.until_seen("web")
        first = rig.pids
        os.kill(first[0], number)
        await rig.until(lambda: rig.workers.trouble().is_stalled, "stalled")
        assert rig.workers.trouble().reason == f"its probe worker was killed by signal {number.value}"
        await rig.until(lambda: rig.pids not in ([], first), "another process")
        await rig.until_seen("web")
        assert not rig.workers.trouble().is_stalled
        assert "signal" in rig.workers.trouble().reason
        assert rig.workers.stats.workers[0].restarts_total == 1
        assert {one.opinion for one in rig.results} == {UP}
        rig.clock.ahead_s = supervisor.REMEMBERED_S
        await rig.until(lambda: not rig.workers.trouble().reason, "no trouble any more")


@on_a_loop
async def test_a_stopped_worker_is_replaced(web: Web) -> None:
    """SIGSTOP: no batch comes, it is killed, the next one probes; counters do not go back."""
    async with Rig(often("web", web("x"))).running() as rig:
        await rig.until_seen("web")
        first, started = rig.pids, rig.workers.stats.started_total
        os.kill(first[0], signal.SIGSTOP)
        with impatient():
            await rig.until(lambda: rig.workers.trouble().is_stalled, "stalled")
        assert re.search(r"has not responded for \d+ s", rig.workers.trouble().reason)
        await rig.until_seen("web")
        assert not is_alive(first[0])
        assert rig.workers.stats.started_total >= started
        assert {one.opinion for one in rig.results} == {UP}


@pytest.mark.parametrize("was_killed", [False, True])
@on_a_loop
async def test_a_lag_has_an_end_unless_it_follows_a_restart(
    web: Web, monkeypatch: pytest.MonkeyPatch, was_killed: bool
) -> None:
    """Only trouble without an end is reported for as long as it is remembered."""
    async with Rig(often("web", web("x"))).running() as rig:
        await rig.until_seen("web")
        if was_killed:
            os.kill(rig.pids[0], signal.SIGKILL)
            await rig.until(lambda: rig.workers.stats.workers[0].restarts_total, "a restart")
            await rig.until_seen("web")
        monkeypatch.setattr(supervisor, "LATE_S", 0.3)
        os.kill(rig.pids[0], signal.SIGSTOP)
        asyncio.get_running_loop().call_later(1.5, os.kill, rig.pids[0], signal.SIGCONT)
        await rig.until(lambda: rig.workers.trouble().is_late, "the lag")
        assert (rig.workers.trouble().ended_boot is None) == was_killed


@on_a_loop
async def test_a_worker_imports_its_kinds_before_it_probes(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy host, an import would make every new worker late."""
    monkeypatch.setattr(supervisor, "COMMAND", (sys.executable, "-c", IMPORTS_SLOWLY))
    monkeypatch.setattr(supervisor, "LATE_S", 3.0)
    async with Rig(often("web", web("x"))).running() as rig:
        await rig.until_seen("web")
        assert not rig.workers.trouble().reason


@on_a_loop
async def test_a_worker_without_descriptors_says_so_and_is_well_again_with_them(web: Web) -> None:
    async with Rig(often("web", web("x"))).running() as rig:
        await rig.until_seen("web")
        resource.prlimit(rig.pids[0], resource.RLIMIT_NOFILE, (3, 4096))
        await rig.until(lambda: rig.workers.trouble().reason, "trouble")
        assert "no free file descriptor" in rig.workers.trouble().reason
        assert not rig.workers.trouble().is_stalled
        rig.results.clear()
        await rig.until(
            lambda: any(one.opinion is UNKNOWN for one in rig.results), "looks that prove nothing"
        )
        assert {one.opinion for one in rig.results} <= {UP, UNKNOWN}
        resource.prlimit(rig.pids[0], resource.RLIMIT_NOFILE, (1024, 4096))
        await rig.until(lambda: rig.results[-1].opinion is UP, "good again")
        assert rig.workers.stats.workers[0].restarts_total == 0


@on_a_loop
async def test_an_endless_expression_costs_its_own_service_and_nobody_else(web: Web) -> None:
    """Its probes are aborted and inconclusive; the worker survives and probes the others on time."""
    endless = condition("body ~ endless", "body", "~", "a*a*a*a*a*b")
    services = [often("bad", web("a"), expect=(endless,)), often("good", web("a"))]
    async with Rig(*services).running() as rig:
        await rig.until_seen("bad", "good")
        pids = rig.pids
        rig.results.clear()
        await rig.until(lambda: sum(one.service == "good" for one in rig.results) >= 10, "ten good looks")
        bad = [one for one in rig.results if one.service == "bad"]
        assert {(one.opinion, one.kind) for one in bad} == {(UNKNOWN, ResultKind.INCONCLUSIVE)}
        assert bad[0].text == "its condition did not finish within 100 ms: body ~ endless"
        assert rig.pids == pids


@on_a_loop
async def test_a_stuck_worker_prints_its_stack(
    web: Web, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(supervisor, "COMMAND", (sys.executable, "-c", STANDS_STILL_ON_SIGUSR1))
    monkeypatch.setattr(supervisor, "STACK_DUMP_S", 600.0)
    printed: list[str] = []

    def has_printed(text: str) -> bool:
        printed.append(capfd.readouterr().err)
        return text in "".join(printed)

    async with Rig(often("web", web("x"))).running() as rig:
        await rig.until_seen("web")
        os.kill(rig.pids[0], signal.SIGUSR1)
        await rig.until(lambda: has_printed("standing still"), "the endless loop")
        with impatient():
            await rig.until(lambda: has_printed("in stand_still"), "its stack")


@on_a_loop
async def test_programs_of_a_worker_that_is_killed_end_with_it() -> None:
    program = ExecTarget(program="/bin/sleep", arguments=(Secret("600"),))
    async with Rig(service("job", program, interval_s=60.0, timeout_s=60.0)).running() as rig:
        await rig.until(lambda: rig.workers.stats.started_total and grandchildren(rig.pids[0]), "a program")
        first, (started,) = rig.pids, grandchildren(rig.pids[0])
        os.kill(first[0], signal.SIGSTOP)
        with impatient():
            await rig.until(lambda: not is_alive(first[0]) and has_ended(started), "both ended")


@on_a_loop
async def test_a_worker_that_grows_is_replaced(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    async with Rig(often("web", web("x")), concurrency=1).running() as rig:
        await rig.until_seen("web")
        assert 20 << 20 < rig.workers.stats.workers[0].rss_bytes < 150 << 20
        usual = supervisor.RSS_BYTES_MAX
        monkeypatch.setattr(supervisor, "RSS_BYTES_MAX", 10 << 20)
        await rig.until(lambda: rig.workers.stats.workers[0].restarts_total >= 1, "a restart")
        monkeypatch.setattr(supervisor, "RSS_BYTES_MAX", usual)
        assert re.search(r"has grown to \d+ MiB, over its 10 MiB", rig.workers.trouble().reason)
        await rig.until_seen("web")


@on_a_loop
async def test_a_reload_reaches_the_worker(web: Web) -> None:
    """New services are probed, gone ones are not, in the same process."""
    async with Rig(often("old", web("x")), often("both", web("x"))).running() as rig:
        await rig.until_seen("old", "both")
        pids = rig.pids
        rig.workers.reload(rig.settings(often("both", web("x")), often("new", web("x"))))
        await rig.until_seen("new")
        await rig.until_seen("new", "both")
        assert {one.service for one in rig.results} == {"new", "both"}
        assert rig.pids == pids


@on_a_loop
@pytest.mark.parametrize("config_hash", [HASH, "other"])
async def test_a_reload_discards_only_the_results_of_changed_services(config_hash: str) -> None:
    """A lost result would take its recheck with it. New values of variables leave the hash as it is."""
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        up, down = (TcpTarget(host="127.0.0.1", port=one.getsockname()[1]) for one in (listening, refusing))
        kept, old, new = (
            service(*one, interval_s=86_400.0) for one in (("kept", up), ("moved", up), ("moved", down))
        )
        async with Rig(kept, old).running() as rig:
            await rig.until_seen("kept", "moved")
            rig.workers.probe_now(("kept", "moved"))
            await asyncio.sleep(0)  # noqa: TID251 - the request is sent in the next turn
            # This loop stands still until both results are in the pipe.
            pipe = rig.workers._supervisors[0]._process.pipe._socket

            def are_sent() -> bool:
                waiting = pipe.recv(2**16, socket.MSG_PEEK) if select.select([pipe], [], [], 0)[0] else b""
                return b"kept" in waiting and b"moved" in waiting

            wait_for(are_sent, 60, "both results")
            rig.workers.reload(replace(rig.settings(kept, new), config_hash=config_hash))
            await rig.until_seen("kept", "moved")
    assert [(one.service, one.opinion) for one in rig.results] == [
        ("kept", UP),
        ("moved", DOWN),
    ]


@on_a_loop
async def test_failing_services_are_probed_first(web: Web) -> None:
    services = [service(f"s{number}", web("x"), interval_s=60.0) for number in range(300)]
    rig = Rig(*services, concurrency=1)
    rig.first = ("s7", "s150", "s299")
    async with rig.running():
        await rig.until(lambda: len(rig.results) >= 5, "five results")
        assert {one.service for one in rig.results[:5]} >= set(rig.first)


@on_a_loop
async def test_a_probe_out_of_turn_reaches_the_worker(web: Web) -> None:
    """`probe_now` does not wait for the interval."""
    async with Rig(service("web", web("x"), interval_s=600.0)).running() as rig:
        await rig.until_seen("web")
        rig.workers.probe_now(("web", "nobody"))
        await rig.until_seen("web")


@on_a_loop
async def test_a_worker_ends_with_its_peer(web: Web) -> None:
    """Closing the pipe is enough, even for a stopped worker, and nothing is left to reap."""
    async with Rig(often("web", web("x")), count=2).running() as rig:
        await rig.until(lambda: len(rig.pids) == 2, "two processes")


@on_a_loop
async def test_starting_and_stopping_at_any_moment_leaves_nothing(web: Web) -> None:
    before = open_files()
    for delay_s in (0.0, 0.001, 0.05, 0.3, 0.9, 1.2):
        rig = Rig(often("web", web("x")))
        task = asyncio.create_task(rig.workers.run())
        await asyncio.wait([task], timeout=delay_s)
        for pid in rig.pids[: int(delay_s * 10) % 2]:
            os.kill(pid, signal.SIGKILL)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert children() == []
    assert open_files() <= before


def test_a_worker_imports_only_what_probing_needs() -> None:
    """No web server, configuration loader, notification or Raft code."""
    program = "import sys, watchtower.probes.kinds.http.probe; from watchtower.probes import prober, worker"
    program += "; print(*sys.modules)"
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True, text=True)
    loaded = set(run.stdout.split())
    unwanted = {
        *("aiohttp", "apprise", "jinja2", "rich", "click", "pysyncobj", "prometheus_client"),
        *("re2", "ruamel", "sqlite3", "watchtower.config", "watchtower.cluster", "watchtower.notify"),
        *(
            "watchtower.history",
            "watchtower.web",
            "watchtower.peer",
            "watchtower.app",
            "watchtower.probes.votes",
        ),
    }
    assert loaded & unwanted == set()


IMPORTS_SLOWLY = """
import sys, time
from watchtower.probes import worker
class Slow:
    def find_spec(self, name, *_):
        time.sleep(4 if name == "watchtower.probes.kinds.http.probe" else 0)
sys.meta_path.insert(0, Slow())
worker.main()
"""
STANDS_STILL_ON_SIGUSR1 = """
import signal, sys
from watchtower.probes import worker
def stand_still(*_):
    print("standing still", file=sys.stderr, flush=True)
    while True: pass
signal.signal(signal.SIGUSR1, stand_still)
worker.main()
"""


@contextlib.contextmanager
def impatient() -> Iterator[None]:
    """The supervisor gives a silent worker little time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(supervisor, "UNRESPONSIVE_S", 0.6)
        yield


def is_alive(pid: int) -> bool:
    """Whether the process exists, zombies included."""
    return Path(f"/proc/{pid}").exists()


def grandchildren(pid: int) -> list[int]:
    """What this process has started."""
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def has_ended(pid: int) -> bool:
    """Whether the process is gone, or is a zombie that its new parent has still to reap."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def open_files() -> int:
    """Descriptors of this process."""
    return sum(1 for _ in Path("/proc/self/fd").iterdir())


def children() -> list[str]:
    """Processes whose parent is this one, dead ones included."""
    return Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
