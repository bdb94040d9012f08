"""What each peer needs when three peers probe each service, and whether a cluster carries 25,000 of them.

    python -m tests.benchmarks placement [peers] [large] [simulated]

`peers` and `large` run real processes, which share the cores of this machine. `simulated` gives each of nine
peers a core in virtual time (simulation/capacity.py).
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from benchmarks.figures import Meter, machine, tree_rss_mb
from benchmarks.probe_sides import rest
from benchmarks.storm import BODY_BYTES_MAX, PORTS, Listeners
from benchmarks.table import CURRENT, Build
from simulation.capacity import INTERVAL_S, MEASURED_MIN, PEERS, LargeWorld
from support.cluster.processes import Cluster, wait_for
from support.estate import Estate
from support.ports import free_ports
from support.sinks.http import HttpSink

from watchtower.core.settings import SERVICES_MAX

LIMIT_S = 600.0
SETTLE_S = 5.0
"""After the last status, the peers still withdraw the votes of their first round."""
ANSWER_S = 60.0


class RealPeers:
    """A running cluster whose TCP services can fail at once. `notified` counts by kind and service."""

    def __init__(
        self, cluster: Cluster, estate: Estate, sink: HttpSink, listeners: Listeners, ports: list[int]
    ) -> None:
        self.estate = estate
        self.cluster = cluster
        self.fail = lambda: listeners.refuse(ports)
        self.recover = lambda: listeners.accept(ports)
        self.notified: dict[str, Counter[str]] = defaultdict(Counter, firing=Counter(), resolved=Counter())
        self.sink = sink
        self.phase_limit_s = LIMIT_S
        self._messages = 0

    def count_up(self) -> int:
        """The number of services that are up."""
        path = "/api/v1/status?match=level=partial"  # the summary without a long list
        return int((self.cluster.get("a", path, timeout_s=ANSWER_S) or {}).get("summary", {}).get("up", 0))

    def measure(self, for_s: float, until: Callable[[], bool] = lambda: False) -> tuple[str, ...]:
        """The cells of MEASURED. The peers get no request meanwhile."""
        pids = {peer: process.pid for peer, process in self.cluster.processes.items()}
        term, meter, rss_mb = self._term(), Meter(pids), dict.fromkeys(pids, 0.0)
        while meter.took_s < for_s and not until():
            self.wait_a_second()
            rss_mb = {peer: max(rss_mb[peer], tree_rss_mb(pid)) for peer, pid in pids.items()}
        cells = f"{meter.took_s:.0f}", _spread(meter.percent().values(), 1), _spread(rss_mb.values())
        return *cells, f"{meter.others_percent():.0f}", str(self._term() - term)

    def wait_a_second(self) -> None:
        """Wait, and count what has arrived meanwhile."""
        rest(1.0)
        self.cluster.check_alive()
        self._read_messages()

    def has_sent(self, kind: str, names: set[str]) -> bool:
        """Whether a notification of this kind has arrived about each of the services."""
        return self.notified[kind].keys() >= names

    def _term(self) -> int:
        return int(self.cluster.get("a", "/api/v1/cluster", timeout_s=ANSWER_S)["term"])

    def _read_messages(self) -> None:
        for message in self.sink.received[self._messages :]:
            self._messages += 1
            body = message.json
            for one in body["members"] or [{**(body["incident"] or {}), "kind": body["kind"]}]:
                if one.get("service", "").startswith("service"):
                    self.notified[one["kind"]][one["service"]] += 1


MEASURED = ("s", "CPU of a peer, %", "highest RSS, MB", "other load, %", "elections")


def numbered(services: int) -> list[str]:
    """The names of so many services."""
    return [f"service{number:05}" for number in range(services)]


@contextlib.contextmanager
def real_peers(
    folder: Path,
    estate: Estate,
    interval_s: int,
    *,
    peers: int = 3,
    probing: str = "3",
    profile: str = "lan",
    build: Build = CURRENT,
    program: list[str] | None = None,
) -> Iterator[RealPeers]:
    """Start a cluster with `confirm.peers: probing`, and wait until all services are up."""
    ports, services = free_ports(PORTS), len(estate.names)
    with (
        HttpSink(body_bytes_max=BODY_BYTES_MAX) as sink,
        contextlib.closing(Listeners()) as listeners,
    ):
        listeners.accept(ports)
        cluster = Cluster(
            folder,
            services="\n".join(
                estate.line(n, f"tcp://127.0.0.1:{ports[n % PORTS]}") for n in range(services)
            ),
            notify=f"hook: json://127.0.0.1:{sink.port}/",
            extra=f"defaults: {{interval: {interval_s}s, confirm: {{peers: {probing}}}}}\n"
            + estate.routes("hook"),
            cluster_extra=f"profile: {profile}",
            names=PEERS[:peers],
        )
        cluster.program = program or cluster.program
        with build.running(cluster, timeout_s=LIMIT_S):
            real = RealPeers(cluster, estate, sink, listeners, ports)
            wait_for(lambda: real.count_up() == services, LIMIT_S, "all services are up", every_s=3.0)
            rest(SETTLE_S)
            yield real


def by_peers(options: argparse.Namespace) -> Iterator[str]:
    """The same healthy services on 3, 5 and 9 peers. Like the other parts, it yields what went wrong."""
    size = options.services or 3_000
    _begin(f"Real processes: {size:,} TCP services, every {INTERVAL_S} s", "peers", "probed by", *MEASURED)
    for peers, probing in ((3, "all"), (5, "3"), (5, "all"), (9, "3"), (9, "all")):  # of three, 3 are all
        with (
            tempfile.TemporaryDirectory() as folder,
            real_peers(
                Path(folder),
                Estate(numbered(size)),
                INTERVAL_S,
                peers=peers,
                probing=probing,
                profile=options.profile,
            ) as real,
        ):
            _row(peers, probing, *real.measure(options.seconds))
            if any(real.notified.values()):
                yield f"{peers} peers have sent a false alert"


def large(options: argparse.Namespace) -> Iterator[str]:
    """All services are up, fail and recover."""
    size, interval_s = options.services or SERVICES_MAX, options.interval
    title = f"Real processes: {size:,} TCP services, every {interval_s} s by 3 of {options.peers} peers"
    _begin(f"{title}, profile {options.profile}", "phase", *MEASURED)
    with (
        tempfile.TemporaryDirectory() as folder,
        real_peers(
            Path(folder), Estate(numbered(size)), interval_s, peers=options.peers, profile=options.profile
        ) as real,
    ):
        notified = real.notified
        _row("all are up", *real.measure(options.seconds))
        real.fail()
        _row(
            "all fail, until each is alerted", *real.measure(LIMIT_S, lambda: len(notified["firing"]) == size)
        )
        real.recover()
        cells = real.measure(LIMIT_S, lambda: len(notified["resolved"]) == size)
        _row("all recover, until each is notified", *cells)
    for kind, counts in notified.items():
        if not len(counts) == counts.total() == size * (kind in ("firing", "resolved")):
            yield f"{counts.total():,} notifications `{kind}` about {len(counts):,} services"


def simulated(options: argparse.Namespace) -> Iterator[str]:
    """All services fail and recover on nine simulated peers, of which one is lost in between."""
    size = options.services or SERVICES_MAX
    _begin(
        f"Simulation: {size:,} services, every {INTERVAL_S} s by 3 of 9 peers ({options.measured} measured)",
        *("phase", "virtual s", "CPU of a peer, %", "longest turn of the loop, s", "of Raft, s"),
        *("ledger, MB", "elections", "new alerters"),
    )
    world = LargeWorld(size, options.measured, are_related=options.related)
    for one in world.run():
        times = f"{one.took_s:.0f}", _spread(one.cpu_percent), f"{one.loop_s:.2f}", f"{one.raft_s:.2f}"
        _row(one.name, *times, round(one.ledger_bytes / 1e6), one.elections, one.takeovers)
    yield from world.problems()


def _spread(figures: Iterable[float], digits: int = 0) -> str:
    """The median of the peers, and their range."""
    ordered = sorted(figures)
    return f"{statistics.median(ordered):.{digits}f} ({ordered[0]:.{digits}f} to {ordered[-1]:.{digits}f})"


def _begin(title: str, *columns: str) -> None:
    sys.stdout.write(f"{title}\n\n")
    _row(*columns)
    _row(*["---"] * len(columns))


def _row(*cells: object) -> None:
    sys.stdout.write(f"| {' | '.join(map(str, cells))} |\n")
    sys.stdout.flush()


PARTS = {"peers": by_peers, "large": large, "simulated": simulated}


def main(arguments: list[str]) -> int:
    """Run the chosen parts. Returns 1 if a notification was false, missing or repeated."""
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks placement")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; by default all")
    parser.add_argument("--services", type=int, help="by default 3,000 for `peers`, else 25,000")
    parser.add_argument(
        "--seconds", type=float, default=30.0, help="how long healthy real peers are measured"
    )
    parser.add_argument("--peers", type=int, choices=range(3, 10), default=3, help="of `large`")
    parser.add_argument("--interval", type=int, default=60, help="of `large`, in seconds")
    parser.add_argument(
        "--measured", type=int, choices=range(MEASURED_MIN, 10), default=MEASURED_MIN, help="of `simulated`"
    )
    parser.add_argument(
        "--related", action="store_true", help="`simulated` with dependencies, groups and reminders"
    )
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="of real peers")
    options = parser.parse_args(arguments)
    if unknown := set(options.parts) - PARTS.keys():
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    has_failed = False
    for name in options.parts or PARTS:
        began = time.monotonic()
        problems = list(PARTS[name](options))
        has_failed |= bool(problems)
        result = "FAILED: " + "; ".join(problems) if problems else "No alert was false, missing or repeated"
        sys.stdout.write(f"\n{result}. This took {time.monotonic() - began:.0f} s; {machine()}.\n\n")
    return int(has_failed)
