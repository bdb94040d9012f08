"""The record of runs and the schedule, on three real peers."""

from __future__ import annotations

import contextlib
import re
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

RUNS = "/api/v1/chaos/runs"
pytestmark = pytest.mark.timeout(400)


@contextlib.contextmanager
def _peers(folder: Path, chaos: str = "") -> Iterator[tuple[Cluster, HttpSink]]:
    with HttpSink() as sink, contextlib.closing(Target()) as target:
        made = Cluster(
            folder,
            services=f"shop: {{url: '{target.url}', interval: 1s}}",
            notify=f"hook: json://127.0.0.1:{sink.port}/",
            extra=chaos.replace("SINK", sink.url),
        )
        with running(made, timeout_s=60):
            yield made, sink
            assert [peer for peer in made.names if "Traceback" in made.log(peer)] == []


def _restored(cluster: Cluster, number: int) -> Any:
    def found() -> list[Any]:
        answers = (cluster.get(peer, RUNS) for peer in cluster.names)
        runs = next(filter(None, answers), {"runs": []})["runs"]
        return [run for run in runs[number:] if run["restored"] in ("yes", "unchecked")]

    return wait_for(found, 200, "the run is restored", every_s=0.5)[0]


def _text(cluster: Cluster, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster.http['a']}{path}", timeout=30) as answer:
        return str(answer.read().decode())


def test_a_failed_run_is_alerted_and_shown(tmp_path: Path) -> None:
    """Each write is repeated at every peer, as by a runner that got no answer."""
    with _peers(tmp_path) as (cluster, sink):
        run = {"id": "1", "experiment": "redis-down", "deadline_s": 60, "restore": "start <redis>"}
        end = {"rev": 1, "outcome": "failed", "summary": "shop fell", "fell": ["shop"], "restored": "failed"}
        for path, body in ((RUNS, run), (f"{RUNS}/1/abort", {}), (f"{RUNS}/1", end)):
            assert [cluster.act(peer, path, body)["id"] for peer in cluster.names] == ["1"] * 3
        for change, status in (({"id": "2"}, 409), ({"id": "../2"}, 400), ({"deadline_s": 0}, 400)):
            with pytest.raises(urllib.error.HTTPError) as refused:
                cluster.act("b", RUNS, {**run, **change})
            refused.value.close()
            assert refused.value.code == status

        def arrived(text: str) -> None:
            wait_for(lambda: any(text in one.body for one in sink.received), 60, text)

        arrived("experiment failed: single point of failure")
        arrived("[DOWN] restore of redis-down")
        assert "start &lt;redis&gt;" in _text(cluster, "/experiments")
        assert 'watchtower_experiment_held{experiment="redis-down"} 0' in _text(cluster, "/metrics")
        cluster.act("a", "/api/v1/silences", {"matchers": ["service=experiment/redis-down"], "for": "1h"})
        assert cluster.act("a", f"{RUNS}/1/restored", {"checked": False})["restored"] == "unchecked"
        arrived("[RECOVERED] restore of redis-down")


@pytest.mark.full
def test_a_scheduled_run_counts_the_failed_probes_of_every_peer(tmp_path: Path) -> None:
    """Each shop is probed by one peer, and its failures never change its status. No history is kept."""
    with HttpSink() as sink, contextlib.closing(Target()) as target:
        services = "\n".join(
            f"shop-{peer}: {{url: '{target.url}', interval: 1s, confirm: {{peers: [{peer}], failures: 100}}}}"
            for peer in "abc"
        )
        extra = (
            "  history: false\ncomponents: {cache: {needed_by: all}}\n"
            f"chaos: {{cache-off: {{action: 'POST {sink.url}/off', restore: 'POST {sink.url}/on', "
            "expect: [shop-a is up, shop-b is up, shop-c is up], for: 8s, every: '* * * * *'}}"
        )
        cluster = Cluster(
            tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/", extra=extra
        )
        with running(cluster, timeout_s=60):
            wait_for(lambda: any(one.path == "/off" for one in sink.received), 200, "the fault")
            target.status = 500
            run = _restored(cluster, 0)
    assert (run["outcome"], run["proves"]) == ("held", [])
    assert re.findall(r"[1-9]\d* of \d+ probes? of shop-(.) failed", run["summary"]) == list("abc")


def test_a_revision_that_changes_a_running_experiment_is_refused(tmp_path: Path) -> None:
    chaos = "chaos: {flag: {action: 'POST SINK/on', restore: 'POST SINK/redis', expect: [shop is up]}}"
    with _peers(tmp_path, chaos) as (cluster, _):
        cluster.act("a", RUNS, {"id": "1", "experiment": "flag", "deadline_s": 60})
        text = cluster.file("a").read_text().replace("/redis", "/payments")
        assert "it changes the experiment flag" in str(
            cluster.act("a", "/api/v1/config/check", {"text": text})
        )


@pytest.mark.full
def test_another_peer_undoes_what_a_killed_alerter_has_scheduled(tmp_path: Path, is_timed: bool) -> None:
    """The first run holds. In the second, runner and alerter die together."""
    chaos = (
        "chaos: {flag: {action: 'POST SINK/on', restore: 'POST SINK/off', expect: [shop is up], "
        "for: 5s, deadline: 15s, pause: 0s, every: '* * * * *'}}"
    )
    with _peers(tmp_path, chaos) as (cluster, sink):

        def calls(path: str) -> list[float]:
            return [one.at_wall for one in sink.received if one.path == path]

        assert _restored(cluster, 0)["outcome"] == "held"
        wait_for(lambda: calls("/on")[1:], 120, "the second fault")
        cluster.kill(cluster.alerter())
        assert _restored(cluster, 1)["outcome"] == "interrupted"
        assert calls("/on")[1] < calls("/off")[1]
        if is_timed:
            assert calls("/off")[1] - calls("/on")[1] <= 15 + 5


def test_a_scheduled_kill_alerter_is_recorded_by_the_successor(tmp_path: Path, is_timed: bool) -> None:
    """The peer that began it is frozen."""
    with _peers(tmp_path, "chaos: {kill-alerter: {every: '* * * * *'}}") as (cluster, _):
        run = _restored(cluster, 0)
        unmet = [check["expected"] for check in run["checks"] if not check["held"]]
        is_only_late = len(unmet) == 1 and unmet[0].startswith("a new incident is sent within")
        assert run["by"] == "the schedule"
        assert run["outcome"] == "held" or (is_only_late and not is_timed), run
