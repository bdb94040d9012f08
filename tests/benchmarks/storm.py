"""The storm rows of the `speed` table: all services fail and recover, or thousands of alerts are posted.

Peers, TCP probes and webhooks are real. Measuring must not load the peers, so incidents are counted in their
logs and notifications at the receiver. During a storm they are only asked for /readyz, once a second.
"""

from __future__ import annotations

import contextlib
import json
import math
import re
import selectors
import socket
import statistics
import threading
import time
import urllib.request
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks.figures import tree_cpu_s
from benchmarks.prometheus import ALERTMANAGER, alertmanager_alone, require
from benchmarks.table import CURRENT, Build, Over, Row, Run
from support.cluster.processes import ADMIN_TOKEN, PEERS, Cluster, wait_for
from support.ports import free_ports
from support.sinks.http import HttpSink

LIMIT_S = 120.0
BASELINE_LIMIT_S = 60.0
STEP_S = 0.1
SERVICES_MAX = 10_000
"""In one file of the baseline, with the canaries."""
PORTS = 50
CANARIES = 24
"""They fail in turn, because a single one would count as flapping."""
CANARY_EVERY_S = 4.3
USUAL_SAMPLES = 9
AFTER_CHANGE_S = 12.0
ALERTS_PER_POST = 64
"""The batch size of Prometheus."""
BODY_BYTES_MAX = 2**26
LOGGED = re.compile(rb"incident \d+ (opened|resolved): (storm\d+) ")


# ---- The rows


def one_peer(run: Run) -> Iterator[Row]:
    """A storm on a sole peer, and its CPU beside a storm of a tenth of the size."""
    size = run.options.services
    old, new = run.both(partial(_storm, run, PEERS[:1], size))
    yield from _rows(f"storm of {size:,}, one peer", old, new, within_s=45, canary_times=2)
    small = _storm(run, PEERS[:1], size // 10, CURRENT, run.new_folder())
    ratio = type(new.cpu_s)(new.cpu_s / small.cpu_s)
    yield Row(f"CPU of a storm of {size:,} against one of {size // 10:,}", "times", None, ratio, at_most=12)


def three_peers(run: Run) -> Iterator[Row]:
    """A storm on three peers. The baseline is left out: it does not get through one on a sole peer."""
    size = run.options.services
    new = _storm(run, PEERS, size, CURRENT, run.new_folder())
    yield from _rows(f"storm of {size:,}, three peers", None, new, within_s=75, canary_times=4)


def change(run: Run) -> Iterator[Row]:
    """One service is changed on three peers while all others are down."""
    old, (usual_s, worst_s) = run.both(partial(_change, run))
    yield Row(
        f"a critical alert among {run.options.services:,} healthy services", "s", old and old[0], usual_s
    )
    work = "that alert at worst while one is changed, with all others down"
    yield Row(work, "s", old and old[1], worst_s, at_most=2 * usual_s)


def posted_alerts(run: Run) -> Iterator[Row]:
    """Half as many alerts as a storm has services, posted to a sole peer and to Alertmanager."""
    require(ALERTMANAGER)
    count = run.options.services // 2
    with (
        HttpSink(body_bytes_max=BODY_BYTES_MAX) as sink,
        alertmanager_alone(run.new_folder(), sink.url) as port,
    ):
        took_s = _post(port, count, sink)
    yield Row(
        f"{count:,} alerts posted to Alertmanager (one group), until all are notified", "s", None, took_s
    )
    # A digest has at most 1,000 members, so the default rate alone takes five seconds.
    for work, keys in (("- to a peer", ""), ("- to a peer, without a rate limit", "rate: {every: 0s}")):
        yield Row(work, "s", *run.both(partial(_post_to_peer, count, keys)), at_most=3 * took_s)


def _rows(
    title: str, old: Outcome | None, new: Outcome, *, within_s: float, canary_times: float
) -> Iterator[Row]:
    for work, unit, name, at_most in (
        ("all incidents open", "s", "open_s", within_s),
        ("all services notified", "s", "notified_s", LIMIT_S),
        ("all incidents closed", "s", "closed_s", within_s),
        ("all recoveries notified", "s", "recovery_notified_s", LIMIT_S),
        ("an unrelated critical alert, usually", "s", "usual_s", None),
        ("that alert at worst meanwhile", "s", "worst_s", canary_times * new.usual_s),
        ("elections", "", "elections", 0),
        ("unhealthy peers", "", "unhealthy", 0),
        ("CPU", "s", "cpu_s", None),
    ):
        if (figure := getattr(new, name)) is not None:
            yield Row(f"{title}: {work}", unit, getattr(old, name, None), figure, at_most)


# ---- Services that fail


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """The figures of one storm. The recovery is not measured unless all incidents have opened."""

    open_s: float
    notified_s: float
    closed_s: float | None
    recovery_notified_s: float | None
    usual_s: float
    worst_s: float
    elections: int
    unhealthy: int
    cpu_s: float


def _storm(run: Run, peers: tuple[str, ...], size: int, build: Build, folder: Path) -> Outcome:
    with _prepared(run, peers, size, build, folder) as (storm, listeners, ports):
        return storm.measure(listeners, ports, LIMIT_S if build is CURRENT else BASELINE_LIMIT_S)


def _change(run: Run, build: Build, folder: Path) -> tuple[float, float]:
    with _prepared(run, PEERS, run.options.services, build, folder) as (storm, listeners, ports):
        return storm.measure_change(listeners, ports)


@contextlib.contextmanager
def _prepared(
    run: Run, peers: tuple[str, ...], size: int, build: Build, folder: Path
) -> Iterator[tuple[Storm, Listeners, list[int]]]:
    size = min(size, SERVICES_MAX - CANARIES)
    keys = f"interval: {run.options.interval}s, severity: {run.options.severity}"
    ports = free_ports(PORTS)
    canaries = {f"unrelated{n:02}": port for n, port in enumerate(free_ports(CANARIES))}
    services = [f"storm{n:05}: {{url: 'tcp://127.0.0.1:{ports[n % PORTS]}', {keys}}}" for n in range(size)]
    services += [
        f"{name}: {{url: 'tcp://127.0.0.1:{port}', interval: 2s, timeout: 2s, alert: {name}}}"
        for name, port in canaries.items()
    ]
    with HttpSink(body_bytes_max=BODY_BYTES_MAX) as sink, contextlib.closing(Listeners()) as listeners:
        listeners.accept([*ports, *canaries.values()])
        channels = "\n".join(f"{name}: json://127.0.0.1:{sink.port}/{name}" for name in ("storm", *canaries))
        cluster = Cluster(folder, services="\n".join(services), notify=channels, names=peers)
        with build.running(cluster):
            yield Storm(cluster, sink, Canaries(listeners, canaries), size), listeners, ports


class Storm:
    """Watches a running cluster through one storm of `size` services."""

    def __init__(self, cluster: Cluster, sink: HttpSink, canaries: Canaries, size: int) -> None:
        self._cluster = cluster
        self._sink = sink
        self._canaries = canaries
        self._size = size
        self._logged: dict[str, set[str]] = {"opened": set(), "resolved": set()}
        self._notified: dict[str, set[str]] = {"opened": set(), "resolved": set()}
        self._log_offsets = dict.fromkeys(cluster.names, 0)
        self._messages = 0
        self._unhealthy: set[str] = set()

    def measure(self, listeners: Listeners, ports: list[int], limit_s: float) -> Outcome:
        """Close the ports and open them again, and wait at most `limit_s` for the effect of each."""
        usual_s = self._usual_delay_s()
        wait_for(self._is_calm, 60, "all services are up and all peers are healthy", every_s=3.0)
        term, cpu_s = self._term(), self._cpu_s()
        closed_s = recovery_notified_s = None
        with _repeating(lambda: self._unhealthy.update(self._unhealthy_now()), 1.0):
            listeners.refuse(ports)
            open_s, notified_s = self._until_all("opened", limit_s)
            if not isinstance(open_s, Over):
                listeners.accept(ports)
                closed_s, recovery_notified_s = self._until_all("resolved", limit_s)
        cpu_s = self._cpu_s() - cpu_s
        self._await_canaries(4 * usual_s)
        return Outcome(
            open_s=open_s,
            notified_s=notified_s,
            closed_s=closed_s,
            recovery_notified_s=recovery_notified_s,
            usual_s=usual_s,
            worst_s=max(self._canaries.take_delays_s()),
            elections=self._term() - term,
            unhealthy=len(self._unhealthy),
            cpu_s=Over(cpu_s) if closed_s is None or isinstance(closed_s, Over) else cpu_s,
        )

    def measure_change(self, listeners: Listeners, ports: list[int]) -> tuple[float, float]:
        """The usual delay of a critical alert, and the worst from a change until AFTER_CHANGE_S after it."""
        wait_for(self._is_calm, LIMIT_S, "all services are up and all peers are healthy", every_s=3.0)
        usual_s = self._usual_delay_s()
        listeners.refuse(ports)
        assert not isinstance(self._until_all("opened", 2 * LIMIT_S)[1], Over), "not all were notified"
        self._await_canaries(LIMIT_S)
        self._canaries.take_delays_s()
        with ThreadPoolExecutor(1) as thread:
            changing, ends = thread.submit(self._change_one), math.inf
            while time.monotonic() < ends:
                self._canaries.fail_next(after_s=1.1)
                self._step()
                ends = changing.result() + AFTER_CHANGE_S if changing.done() else ends
        self._await_canaries(LIMIT_S)
        return usual_s, max(self._canaries.take_delays_s())

    def _change_one(self) -> float:
        """Change an interval in the form, and return the time at which all peers run that."""
        cluster = self._cluster
        url = f"http://127.0.0.1:{cluster.http[PEERS[0]]}/config/service?name=storm00000"
        request = urllib.request.Request(
            url, b"act=save&interval=45s", {"Authorization": f"Bearer {ADMIN_TOKEN}"}
        )
        urllib.request.urlopen(request, timeout=LIMIT_S).close()  # noqa: S310 - it begins with http

        def is_running() -> bool:
            return all((cluster.get(peer, "/api/v1/config/revisions") or {}).get("running") for peer in PEERS)

        wait_for(is_running, LIMIT_S, "all peers run the change", every_s=0.5)
        return time.monotonic()

    def _usual_delay_s(self) -> float:
        self._cluster.wait_verdict("unrelated00", "up")
        for _ in range(USUAL_SAMPLES):
            while not self._canaries.fail_next(after_s=1.1):
                self._step()
        self._await_canaries(LIMIT_S)
        return statistics.median(self._canaries.take_delays_s())

    def _await_canaries(self, limit_s: float) -> None:
        until = time.monotonic() + limit_s
        while self._canaries.failed_wall and time.monotonic() < until:
            self._step()

    def _until_all(self, change: str, limit_s: float) -> tuple[float, float]:
        """The time until the change has happened to every service, and until it was notified of each."""
        began, logged_s = time.monotonic(), None
        while time.monotonic() - began < limit_s:
            self._canaries.fail_next(after_s=CANARY_EVERY_S)
            self._step()
            took_s = time.monotonic() - began
            if len(self._logged[change]) == self._size:
                logged_s = logged_s or took_s
            if len(self._notified[change]) == self._size:
                return logged_s or took_s, took_s
        return logged_s or Over(limit_s), Over(limit_s)

    def _step(self) -> None:
        """Wait a moment, and read what is new in the logs and at the receiver."""
        time.sleep(STEP_S)
        self._cluster.check_alive()
        for peer, offset in self._log_offsets.items():
            with (self._cluster.folder / f"{peer}.log").open("rb") as log:
                log.seek(offset)
                lines = log.read().rpartition(b"\n")[0]
            self._log_offsets[peer] += len(lines)
            for change, name in LOGGED.findall(lines):
                self._logged[change.decode()].add(name.decode())
        for message in self._sink.received[self._messages :]:
            self._messages += 1
            body = message.json
            for one in body["members"] or [{**(body["incident"] or {}), "kind": body["kind"]}]:
                self._note(one.get("service", ""), one["kind"], message.at_wall)

    def _note(self, service: str, kind: str, at_wall: float) -> None:
        if service.startswith("storm") and kind in ("firing", "resolved"):
            self._notified["opened" if kind == "firing" else "resolved"].add(service)
        elif kind == "firing":
            self._canaries.notified(service, at_wall)

    def _is_calm(self) -> bool:
        status = self._cluster.get(PEERS[0], "/api/v1/status?match=level=unknown") or {}
        return status.get("summary", {}).get("up") == self._size + CANARIES and not self._unhealthy_now()

    def _unhealthy_now(self) -> list[str]:
        """The peers that report being unhealthy, are not ready, or give no answer."""
        checks = {
            peer: (self._cluster.get(peer, "/readyz") or {}).get("checks") for peer in self._cluster.names
        }
        return [
            peer for peer, one in checks.items() if not one or one["vantage:doubt"][0]["status"] != "pass"
        ]

    def _term(self) -> int:
        return max(
            int(self._cluster.get(peer, "/api/v1/cluster", timeout_s=60)["term"])
            for peer in self._cluster.names
        )

    def _cpu_s(self) -> float:
        return sum(tree_cpu_s(process.pid) for process in self._cluster.processes.values())


class Canaries:
    """Critical services with channels of their own, by name and port. Each is down until that is notified."""

    def __init__(self, listeners: Listeners, ports: dict[str, int]) -> None:
        self._listeners = listeners
        self._ports = ports
        self._up = deque(ports)
        self._latest_wall = -math.inf
        self._delays_s: list[float] = []
        self.failed_wall: dict[str, float] = {}

    def fail_next(self, *, after_s: float) -> bool:
        """Let one fail, unless the one before failed less than `after_s` ago."""
        if not self._up or time.time() < self._latest_wall + after_s:
            return False
        name = self._up.popleft()
        self._listeners.refuse([self._ports[name]])
        self._latest_wall = self.failed_wall[name] = time.time()
        return True

    def notified(self, name: str, at_wall: float) -> None:
        """Record the arrival of an alert."""
        if name in self.failed_wall:
            self._delays_s.append(at_wall - self.failed_wall.pop(name))
            self._listeners.accept([self._ports[name]])
            self._up.append(name)

    def take_delays_s(self) -> list[float]:
        """The delays since the last call, with those of the alerts that have not arrived yet."""
        delays_s, self._delays_s = self._delays_s, []
        return delays_s + [Over(time.time() - wall) for wall in self.failed_wall.values()]


class Listeners:
    """Loopback ports that accept connections and close them, or refuse them."""

    def __init__(self) -> None:
        self._sockets: dict[int, socket.socket] = {}
        self._lock = threading.Lock()
        self._stack = contextlib.ExitStack()
        self._selector = self._stack.enter_context(selectors.DefaultSelector())
        # The kernel completes the handshakes, so the backlogs only have to be emptied now and then.
        self._stack.enter_context(_repeating(self._empty_backlogs, STEP_S))

    def accept(self, ports: Iterable[int]) -> None:
        """Listen on these ports."""
        with self._lock:
            for port in ports:
                listener = self._sockets[port] = socket.create_server(("127.0.0.1", port), backlog=4096)
                listener.setblocking(False)
                self._selector.register(listener, selectors.EVENT_READ, listener)

    def refuse(self, ports: Iterable[int]) -> None:
        """Close these ports."""
        with self._lock:
            for port in ports:
                self._selector.unregister(self._sockets[port])
                self._sockets.pop(port).close()

    def close(self) -> None:
        """Close all ports, and end the thread."""
        self.refuse(tuple(self._sockets))
        self._stack.close()

    def _empty_backlogs(self) -> None:
        with self._lock:
            for key, _ in self._selector.select(0):
                with contextlib.suppress(BlockingIOError, ConnectionError):
                    while True:
                        key.data.accept()[0].close()


@contextlib.contextmanager
def _repeating(work: Callable[[], None], every_s: float) -> Iterator[None]:
    """Repeat `work` in a thread during the block. What it raises is raised at the end."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.wait(every_s):
            work()

    with ThreadPoolExecutor(1) as thread:
        future = thread.submit(repeat)
        try:
            yield
        finally:
            ended.set()
        future.result()


# ---- Alerts that are posted


def _post_to_peer(count: int, keys: str, build: Build, folder: Path) -> float:
    with HttpSink(body_bytes_max=BODY_BYTES_MAX) as sink:
        notify = f"hook: {{url: 'json://127.0.0.1:{sink.port}/', {keys}}}"
        cluster = Cluster(folder, services="{}", notify=notify, extra="prometheus: {}", names=PEERS[:1])
        with build.running(cluster):
            return _post(cluster.http[PEERS[0]], count, sink)


def _post(port: int, count: int, sink: HttpSink) -> float:
    """The time from the first request until the receiver has seen the instance of every alert."""
    missing = {f"host{n:05}" for n in range(count)}
    alerts = [
        {"labels": {"alertname": "DiskFull", "instance": name, "severity": "warning"}}
        for name in sorted(missing)
    ]
    headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
    began_wall, seen = time.time(), 0
    for begin in range(0, count, ALERTS_PER_POST):
        body = json.dumps(alerts[begin : begin + ALERTS_PER_POST]).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{port}/api/v2/alerts", body, headers)
        urllib.request.urlopen(request, timeout=LIMIT_S).close()  # noqa: S310 - it begins with http
    while time.time() - began_wall < LIMIT_S:
        time.sleep(STEP_S)
        for message in sink.received[seen:]:
            seen += 1
            missing.difference_update(re.findall(r"host\d+", message.body))
            if not missing:
                return message.at_wall - began_wall
    return Over(LIMIT_S)
