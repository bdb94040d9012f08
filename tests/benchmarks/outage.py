"""The rows of the `speed` table for an outage of the largest configuration, on three real peers.

A story is a generator that acts on the peers, and yields each phase once it has ended.
"""

from __future__ import annotations

import re
import shutil
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks import timed_peer
from benchmarks.figures import tree_cpu_s
from benchmarks.placement import ANSWER_S, LIMIT_S, RealPeers, numbered, real_peers
from benchmarks.table import CURRENT, Build, Over, Row, Run
from support.estate import Estate

INTERVAL_S = 60
"""The peers share this machine."""
WATCHED_S = 20.0
"""The length of a phase whose end does not show outside the peers."""
BASELINE_LIMIT_S = 120.0
RECOVERY = "all recover, until each is notified"


@dataclass(frozen=True)
class Phase:
    """`cpu_s` is the sum of all peers and workers. The turns are those of `timed_peer.take_longest_s`."""

    name: str
    took_s: float
    cpu_s: float
    turn_s: float
    turn_with_threads_s: float


Story = Callable[[RealPeers], Iterator[Phase]]


def plain(run: Run) -> Iterator[Row]:
    """Independent services fail and recover, as in `placement large`."""
    estate = Estate(numbered(run.options.outage))
    return rows(run, f"{len(estate.names):,} services", estate, _fail_and_recover, {RECOVERY: 0.5})


def related(run: Run) -> Iterator[Row]:
    """The same with dependencies, groups and reminders, a takeover, acknowledgements and a silence."""
    estate = Estate(numbered(run.options.outage), are_related=True)
    return rows(run, f"{len(estate.names):,} related services", estate, _long_outage, {})


def rows(run: Run, title: str, estate: Estate, story: Story, times: dict[str, float]) -> Iterator[Row]:
    """Run the story with both builds. `times` has the targets for the lengths of its phases.

    Without any, only the turns are compared, so the baseline need not finish its phases.
    """
    old, new = run.both(
        partial(_measure, estate, story, baseline_limit_s=LIMIT_S if times else BASELINE_LIMIT_S)
    )
    for before, now in zip(old or [None] * len(new), new, strict=True):
        took_s = before and before.took_s
        yield Row(f"{title}: {now.name}", "s", took_s, now.took_s, times=times.get(now.name))
        yield Row("- CPU of all peers", "s", before and before.cpu_s, now.cpu_s)
        yield Row("- longest turn", "s", before and before.turn_s, now.turn_s)
    for work, field, target in (
        (f"{title}: longest turn of the event loop", "turn_s", 0.2),
        ("- with the CPU time of the other threads", "turn_with_threads_s", None),
    ):
        old_s, new_s = (phases and max(getattr(one, field) for one in phases) for phases in (old, new))
        yield Row(work, "s", old_s, new_s, times=target)


def _measure(
    estate: Estate, story: Story, build: Build, folder: Path, *, baseline_limit_s: float
) -> list[Phase]:
    with real_peers(folder, estate, INTERVAL_S, build=build, program=timed_peer.PROGRAM) as real:
        _take_longest_s(real)  # a peer loads its file before it takes part
        real.phase_limit_s = LIMIT_S if build is CURRENT else baseline_limit_s
        return list(story(real))


def phase(real: RealPeers, name: str, is_over: Callable[[], bool] | None = None) -> Phase:
    """Wait until it `is_over`, or else for WATCHED_S. Its turns count from the end of the previous phase."""
    began, cpu_s = time.monotonic(), _cpu_s(real)
    ends = began + (real.phase_limit_s if is_over else WATCHED_S)
    while time.monotonic() < ends and not (is_over and is_over()):
        real.wait_a_second()
    took_s = time.monotonic() - began
    shown_s = Over(took_s) if took_s >= real.phase_limit_s else took_s
    return Phase(name, shown_s, _cpu_s(real) - cpu_s, *_take_longest_s(real))


def _cpu_s(real: RealPeers) -> float:
    return sum(tree_cpu_s(process.pid) for process in real.cluster.processes.values())


def _take_longest_s(real: RealPeers) -> tuple[float, ...]:
    of_peers = [timed_peer.take_longest_s(real.cluster.disk(peer)) for peer in real.cluster.processes]
    return tuple(map(max, zip(*of_peers, strict=True)))


# ---- Stories


def _fail_and_recover(real: RealPeers) -> Iterator[Phase]:
    yield _fail(real)
    yield _recover(real)


def _long_outage(real: RealPeers) -> Iterator[Phase]:
    cluster = real.cluster
    yield _fail(real)
    yield phase(real, "until each is reminded of", partial(real.has_sent, "reminder", real.estate.reminded))
    lost = cluster.alerter()
    cluster.kill(lost)
    yield phase(real, "the alerter dies")
    shutil.rmtree(cluster.disk(lost))
    cluster.start(lost)
    while not cluster.get(lost, "/healthz"):
        real.wait_a_second()
    timed_peer.take_longest_s(cluster.disk(lost))  # it has loaded its file
    yield phase(real, "it returns with an empty disk", partial(cluster.is_true, lost, "/readyz"))
    _acknowledge_all(real)
    yield phase(real, "every digest is acknowledged")
    _insist(real, partial(cluster.act, lost, "/api/v1/silences", {"matchers": ["service=s*"], "for": "1h"}))
    yield phase(real, "all are silenced")
    yield _recover(real)


def _fail(real: RealPeers) -> Phase:
    real.fail()
    is_over = partial(real.has_sent, "firing", real.estate.alerted)
    return phase(real, "all fail, until each is alerted", is_over)


def _recover(real: RealPeers) -> Phase:
    real.recover()
    return phase(real, RECOVERY, partial(real.has_sent, "resolved", real.estate.alerted))


def _acknowledge_all(real: RealPeers) -> None:
    """Follow the link in each digest of first alerts."""
    alerts = (one.body for one in real.sink.received if '"kind": "firing"' in one.body)
    links = [found[0] for body in alerts if (found := re.search(r"http://[\d.:]+/a/digest/\w+/[\w-]+", body))]
    assert links, "no digest has a link"
    for link in links:
        _insist(real, lambda url=link: urllib.request.urlopen(url, b"by=Jane", ANSWER_S).close())  # noqa: S310 - it begins with http


def _insist(real: RealPeers, request: Callable[[], object]) -> None:
    """Repeat a request while the peers are too busy for it."""
    ends = time.monotonic() + LIMIT_S
    while True:
        try:
            request()
        except OSError:
            if time.monotonic() > ends:
                raise
            real.wait_a_second()
        else:
            return
