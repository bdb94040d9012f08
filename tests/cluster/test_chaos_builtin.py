"""The built-in experiments on three real peers, typed as a user types them and counted at the receiver."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from support.cli.commands import Done
from support.cluster.processes import ADMIN_TOKEN, Cluster, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(400)

LATE = "FAILED. Expected: a new incident is sent within 5 s"


@contextmanager
def peers(folder: Path, *, has_fallback: bool = False, extra: str = "") -> Iterator[tuple[Cluster, HttpSink]]:
    """A healthy cluster without `chaos:`, and the receiver of its alerts."""
    with HttpSink() as sink:
        url = f"json://127.0.0.1:{sink.port}/"
        notify = f"hook: {{url: '{url}', fallback: spare}}\nspare: {url}2" if has_fallback else f"hook: {url}"
        with running(
            Cluster(folder, services=f"db: tcp://127.0.0.1:{sink.port}", notify=notify, extra=extra)
        ) as cluster:
            for name in cluster.names:
                cluster.wait_verdict(f"peer/{name}", "up")
                # Two votes make a verdict, but an experiment starts only when all three peers have reported.
                wait_for(partial(may_start, cluster, name), 20, f"{name} would start an experiment")
            yield cluster, sink


def may_start(cluster: Cluster, peer: str) -> bool:
    """Whether the peer would let any of the three be frozen."""
    plans = (cluster.get(peer, f"/api/v1/chaos/builtin/kill-peer?target={name}") for name in cluster.names)
    return all(plan and plan.get("refusal") == "" for plan in plans)


def run(cluster: Cluster, name: str) -> Done:
    """With the address of the alerter only, which is the worst one to know."""
    url = f"http://127.0.0.1:{cluster.http[cluster.alerter()]}"
    command = [sys.executable, "-m", "watchtower", "chaos", "run", name, "--url", url, "--token", ADMIN_TOKEN]
    done = subprocess.run(
        command, cwd=cluster.folder, input="test\n", capture_output=True, text=True, check=False
    )
    sys.stdout.write(done.stdout + done.stderr)
    return done


def kinds(sink: HttpSink, prefix: str) -> list[str]:
    """What has arrived about the subjects with this prefix."""
    return [one.json["kind"] for one in sink.received if one.json["incident"]["service"].startswith(prefix)]


@pytest.mark.full
def test_kill_alerter_fails_when_the_alert_is_late(tmp_path: Path) -> None:
    """The receiver alone takes longer than guarantee 14 allows."""
    with peers(tmp_path) as (cluster, sink):
        alerter = cluster.alerter()
        sink.late_s = 5.1
        sink.set_mode("late")
        done = run(cluster, "freeze-alerter")
        assert done.returncode == 1
        subject = "[TEST] test outage (only a test by the experiment kill-alerter)"
        assert any(one.json["title"].startswith(subject) for one in sink.received)
        assert f"{alerter} frozen" in done.stdout
        assert re.search(rf"test outage delivered by [^{alerter}] +once", done.stdout)
        assert LATE in done.stdout


@pytest.mark.parametrize(
    "name",
    [
        "kill-alerter",
        pytest.param("kill-peer", marks=pytest.mark.full),
        pytest.param("cut-network", marks=pytest.mark.full),
    ],
)
def test_the_loss_of_a_peer_is_survived(tmp_path: Path, name: str, is_timed: bool) -> None:
    """Two alerts and two recoveries arrive. The experiment also judges times, and alerts if it fails."""
    with peers(tmp_path) as (cluster, sink):
        done = run(cluster, name)
        is_only_late = LATE in done.stdout and done.stdout.count("NOT MET") == 1
        assert done.returncode == 0 or (is_only_late and not is_timed)
        assert "s after detection" in done.stdout
        assert kinds(sink, "peer/") == kinds(sink, "chaos/") == ["firing", "resolved"]
        failures = ["firing"] if is_only_late else []
        wait_for(lambda: kinds(sink, "experiment/") == failures, 20, "the alert about the failed experiment")
        assert len(sink.received) == 4 + len(failures)


@pytest.mark.full
@pytest.mark.parametrize("has_fallback", [False, True])
def test_a_broken_channel_loses_nothing(tmp_path: Path, *, has_fallback: bool) -> None:
    """The alert goes to the fallback, and to the channel once it is repaired."""
    with peers(tmp_path, has_fallback=has_fallback) as (cluster, sink):
        assert run(cluster, "break-channel").returncode == 0
        assert kinds(sink, "chaos/").count("firing") == 1 + has_fallback


def test_a_real_alert_repairs_the_channel_without_a_runner(tmp_path: Path) -> None:
    """The fault has opened every breaker by then, and each would stay open for minutes."""
    extra = "prometheus: {}\nbreakers: {volume: 5, window: 2m, reset: 5m}"
    with peers(tmp_path, has_fallback=True, extra=extra) as (cluster, sink):
        planned = cluster.get("a", "/api/v1/chaos/builtin/break-channel")["run"]
        cluster.act("a", "/api/v1/chaos/runs", planned | {"id": "1"})
        wait_for(
            lambda: all("breaker of channel hook" in cluster.log(one) for one in cluster.names),
            50,
            "every breaker is open",
        )
        cluster.act("a", "/api/v2/alerts", [{"labels": {"alertname": "DiskFull", "severity": "warning"}}])
        wait_for(
            lambda: any("DiskFull" in one.body and one.path == "/" for one in sink.received), 30, "the alert"
        )
        assert cluster.get("a", "/api/v1/chaos/runs/1")["abort"].startswith(
            "a real alert about alert DiskFull"
        )


def test_a_frozen_peer_thaws_when_everything_else_is_dead(tmp_path: Path) -> None:
    """There is no runner, and the other peers are killed."""
    with peers(tmp_path) as (cluster, _):
        planned = cluster.get("a", "/api/v1/chaos/builtin/kill-alerter")["run"]
        frozen = planned["target"]
        cluster.act("a", "/api/v1/chaos/runs", planned | {"id": "0123abcd"})
        wait_for(lambda: not cluster.is_true(frozen, "/livez"), 15, "the peer is frozen")
        cluster.kill(*(name for name in cluster.names if name != frozen))
        wait_for(lambda: cluster.is_true(frozen, "/livez"), 35, "the peer is back")


@pytest.mark.full
def test_an_abort_waits_for_the_frozen_peer(tmp_path: Path) -> None:
    """That it is not back at once is no failed restore, and pages nobody."""
    with peers(tmp_path) as (cluster, sink), ThreadPoolExecutor() as pool:
        alerter, done = cluster.alerter(), pool.submit(run, cluster, "kill-peer")
        wait_for(lambda: kinds(sink, "chaos/"), 60, "the test outage")
        (active,) = cluster.get(alerter, "/api/v1/chaos/runs")["runs"]
        cluster.act(alerter, f"/api/v1/chaos/runs/{active['id']}/abort", {})
        assert done.result().returncode == 3
        assert kinds(sink, "restore/") == []
