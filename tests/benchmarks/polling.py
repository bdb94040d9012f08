"""Compares the cost of status and metrics requests with that in Prometheus and Alertmanager.

Real peers probe real HTTP services. First all are up; then some fail and recover all the time, so that 100
statuses change each second. Each path is requested often, as by many dashboards, and rarely, as by a scraper
that never meets a cached answer. Prometheus holds the series of one scrape of that peer, and Alertmanager an
alert for each service; their data does not change. All requests accept gzip and reuse their connection.

    python -m tests.benchmarks polling [--services 1000] [--changes 100] [--peers 3] [--rounds 3]
"""

from __future__ import annotations

import argparse
import contextlib
import http.server
import statistics
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import requests
from benchmarks.figures import machine
from benchmarks.probe_sides import rest, summary
from benchmarks.prometheus import ALERTMANAGER, PROMETHEUS, require
from support.cluster.processes import PEERS, Cluster, running, wait_for
from support.servers.prometheus import serving
from support.sinks.http import HttpSink

PATHS = ("/api/v1/status", "/metrics", "/metrics?view=cluster")
FLIP_S = 3
RARELY_S = 15.0
RATES = (10, 50)
METER = struct.Struct("dd")
HEADER = (
    "| request | status changes, 1/s | CPU ms at 50/s | at 10/s | every 15 s "
    "| kB, with gzip | same answer, s |\n"
    "|---|---|---|---|---|---|---|"
)


class Services(http.server.HTTPServer):
    """`/N` fails half of the time if N is below `flapping`; `/metrics` is the text `scraped`."""

    request_queue_size = 4096
    flapping = 0
    scraped = b""

    def finish_request(self, request, _address) -> None:
        """Answer without parsing headers, to leave the CPU to the peers."""
        with contextlib.suppress(OSError, IndexError):
            path = request.recv(4096).split()[1][1:]
            is_flapping = path.isdigit() and int(path) < self.flapping
            is_down = is_flapping and (time.monotonic() / FLIP_S + 2 * int(path) / self.flapping) % 2 < 1
            head = b"HTTP/1.0 %d -\r\nContent-Type: text/plain\r\n\r\n" % (503 if is_down else 200)
            request.sendall(head + (self.scraped if path == b"metrics" else b"ok"))


class Poller:
    """Requests one URL, and reads the CPU seconds of its server before and after."""

    def __init__(self, name: str, url: str, cpu_s: Callable[[], float]) -> None:
        self.name, self._url, self._cpu_s = name, url, cpu_s
        self._session = requests.Session()
        self._session.headers["Accept-Encoding"] = "gzip"
        self.same_s = 0.0
        """The longest time from receiving an answer to sending a request that got it again."""
        self.kb = f"{len(self._session.get(url).content) / 1000:,.0f}, {len(self._get()) / 1000:,.0f}"

    def _get(self) -> bytes:
        answer = self._session.get(self._url, stream=True, timeout=30)
        answer.raise_for_status()
        return answer.raw.read()

    def cost_ms(self, rate: float = 50, for_s: float = 0.0) -> float:
        """The mean of requests at `rate` a second, or as fast as they are answered; by default of one."""
        before_s, began, count = self._cpu_s(), time.monotonic(), 0
        last, since = b"", began
        while not count or time.monotonic() < began + for_s:
            asked, body = time.monotonic(), self._get()
            if body != last:
                last, since = body, time.monotonic()
            self.same_s = max(self.same_s, asked - since)
            count += 1
            rest(max(0.0, began + count / rate - time.monotonic()))
        self._rate = count / (time.monotonic() - began)
        rest(0.05)  # the server counts after it has sent
        return 1000 * (self._cpu_s() - before_s) / count

    def cell(self, rate: float, for_s: float) -> str:
        """The cost, with the real rate if the server was slower: fewer requests share a cached answer."""
        cost = f"{self.cost_ms(rate, for_s):.1f}"
        return cost if self._rate > 0.9 * rate else f"{cost} ({self._rate:.0f}/s)"


def measure(pollers: list[Poller], options: argparse.Namespace) -> dict[Poller, str]:
    """The cells of cost and size. Rare requests are spread over their interval."""
    cells = {one: [one.cell(rate, options.seconds) for rate in reversed(RATES)] for one in pollers}
    rare: dict[Poller, list[float]] = {one: [] for one in pollers}
    for one in pollers * options.rounds:
        rest(RARELY_S / len(pollers))
        rare[one].append(one.cost_ms())
    return {one: " | ".join([*cells[one], f"{statistics.median(rare[one]):.1f}", one.kb]) for one in pollers}


def ours(folder: Path, services: Services, options: argparse.Namespace) -> Iterator[str]:
    """Rows for a calm cluster, then for one whose statuses change."""
    flapping, meter = options.changes * FLIP_S, folder / "meter"
    meter.write_bytes(bytes(METER.size))
    fast = "interval: 1s, timeout: 900ms, confirm: {failures: 1}"
    lines = "\n".join(
        f"service{n:04}: {{url: 'http://127.0.0.1:{services.server_port}/{n}', "
        f"{fast if n < flapping else 'interval: 10s'}}}"
        for n in range(options.services)
    )

    def count(index: int) -> float:
        return METER.unpack(meter.read_bytes())[index]

    with HttpSink() as sink:
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        cluster = Cluster(folder, services=lines, notify=notify, names=PEERS[: options.peers])
        cluster.program, cluster.environ = ["-m", "benchmarks.metered_peer"], {"a": {"WT_METER": str(meter)}}
        url = f"http://127.0.0.1:{cluster.http['a']}"
        with running(cluster, timeout_s=120):
            wait_for(lambda: summary(cluster, "a").get("up") == options.services, 120, "all are up", 1.0)
            for services.flapping in (0, flapping):
                rest(10)
                services.scraped = requests.get(f"{url}/metrics", timeout=30).content
                pollers = [Poller(f"`{path}`", url + path, partial(count, 0)) for path in PATHS]
                began, before = time.monotonic(), count(1)
                rows = measure(pollers, options)
                rate = (count(1) - before) / (time.monotonic() - began)
                for one, cells in rows.items():
                    same = f"{one.same_s:.2f}" if services.flapping else ""
                    yield f"| {one.name} | {rate:.0f} | {cells} | {same} |"


def theirs(folder: Path, services: Services, options: argparse.Namespace) -> Iterator[str]:
    """Rows for Alertmanager and Prometheus, by the CPU time of their otherwise idle processes."""
    target = f"static_configs: [{{targets: ['127.0.0.1:{services.server_port}']}}]"
    scrape = f"scrape_configs: [{{job_name: peer, honor_labels: true, scrape_interval: 15s, {target}}}]"
    with (
        serving(PROMETHEUS, folder, scrape) as prometheus,
        serving(ALERTMANAGER, folder, "{route: {receiver: none}, receivers: [{name: none}]}") as manager,
    ):
        alerts = [
            {"labels": {"alertname": "Down", "service": f"service{n:04}"}, "endsAt": "2100-01-01T00:00:00Z"}
            for n in range(options.services)
        ]
        requests.post(f"{manager.url}/api/v2/alerts", json=alerts, timeout=30).raise_for_status()
        wait_for(lambda: prometheus.query("count(probe_success)"), 60, "the first scrape", 0.5)
        asked = (
            ("Alertmanager: all alerts", manager, "/api/v2/alerts"),
            ("Prometheus: query of `probe_success`", prometheus, "/api/v1/query?query=probe_success"),
            ("Prometheus: `/federate` of the same series", prometheus, '/federate?match[]={job="peer"}'),
        )
        pollers = [Poller(name, one.url + path, partial(_process_s, one.pid)) for name, one, path in asked]
        for one, cells in measure(pollers, options).items():
            yield f"| {one.name} | 0 | {cells} | |"


def _process_s(pid: int) -> float:
    """CPU time from clock_getcpuclockid(3), because /proc counts in steps of 10 ms."""
    return time.clock_gettime((~pid << 3) | 2)


def main(arguments: list[str]) -> int:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks polling")
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--changes", type=int, default=100, help="status changes a second")
    parser.add_argument("--peers", type=int, choices=(1, 3), default=3)
    parser.add_argument("--seconds", type=float, default=6.0, help="for each path and rate")
    parser.add_argument("--rounds", type=int, default=3, help="of requests every 15 s")
    options = parser.parse_args(arguments)
    require(PROMETHEUS, ALERTMANAGER)
    with tempfile.TemporaryDirectory() as folder, Services(("127.0.0.1", 0), None) as services:
        threading.Thread(target=services.serve_forever, daemon=True).start()
        sys.stdout.write(f"{HEADER}\n")
        for side in (ours, theirs):
            sys.stdout.writelines(f"{row}\n" for row in side(Path(folder), services, options))
        services.shutdown()
    sys.stdout.write(f"\n{options.services} services, {options.peers} peers; {machine()}.\n")
    return 0
