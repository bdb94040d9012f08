"""Three peers in place of an Alertmanager cluster, with Debian's Prometheus and amtool."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import requests
from support.cluster.processes import ADMIN_TOKEN, Cluster, running, wait_for
from support.servers.prometheus import alerting_config, serving, set_targets
from support.sinks.http import HttpSink

from watchtower.cli.status import summarize

pytestmark = pytest.mark.timeout(300)

ROUTES = """
prometheus: {labels: [team]}
routes:
  - {match: {team: db, severity: warning}, notify: hook}
  - {notify: []}
"""


@pytest.fixture
def hook() -> Iterator[HttpSink]:
    """The webhook that is notified."""
    with HttpSink() as sink:
        yield sink


def _cluster(folder: Path, hook: HttpSink, names: str) -> Cluster:
    notify = f"hook: {{url: 'json://127.0.0.1:{hook.port}/', rate: {{every: 100ms, burst: 10}}}}"
    return Cluster(folder, services="{}", notify=notify, extra=ROUTES, names=tuple(names))


def _post(cluster: Cluster, body: object, token: str = ADMIN_TOKEN) -> requests.Response:
    url = f"http://127.0.0.1:{cluster.http['a']}/api/v2/alerts"
    return requests.post(url, json=body, headers={"Authorization": f"Bearer {token}"}, timeout=60)


def _amtool(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    file = cluster.folder / "amtool.yml"
    file.write_text(f"basic_auth: {{username: any, password: {ADMIN_TOKEN}}}")
    url = f"http://127.0.0.1:{cluster.http[cluster.alerter()]}"
    command = [
        "amtool",
        "--no-version-check",
        f"--alertmanager.url={url}",
        f"--http.config.file={file}",
        *arguments,
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == code, done.stderr
    return (done.stdout + done.stderr).strip()


def _prometheus_config(cluster: Cluster) -> str:
    """An alert fires for each value of `disk` among the targets in targets.json."""
    rule = {
        "alert": "DiskFull",
        "expr": 'label_replace(count by (disk) (up), "instance", "$1", "disk", "(.*)")',
        "labels": {"team": "db", "severity": "warning"},
        "annotations": {"summary": "{{ $labels.disk }} is full"},
    }
    return alerting_config(cluster, [rule])


def _fire(cluster: Cluster, *disks: str) -> None:
    set_targets(cluster, "a", ({"disk": disk} for disk in disks))


def _wait_delivered(cluster: Cluster, count: int) -> None:
    def stages() -> list[str]:
        listed = cluster.get(cluster.alerter(), "/api/v1/notifications", timeout_s=30)
        return [one["stage"] for one in listed["notifications"]]

    wait_for(lambda: stages() == ["delivered"] * count, 120, f"{count} delivered", 0.25)


def test_one_message_per_alert_and_per_end_although_the_alerter_dies(tmp_path: Path, hook: HttpSink) -> None:
    """The next alerter unmutes, resolves and expires what the first one has opened."""
    with running(_cluster(tmp_path, hook, "abc"), timeout_s=90) as cluster:
        silence = _amtool(
            cluster, "silence", "add", "DiskFull", "instance=~two|x.*", "-c", "known", "-a", "ann"
        )
        _fire(cluster, "one", "two")
        with serving("prometheus", tmp_path, _prometheus_config(cluster)):
            _wait_delivered(cluster, 1)
            wait_for(lambda: "two is full" in _amtool(cluster, "alert", "query", "-s"), 90, "silenced", 0.5)
            listed = _amtool(cluster, "alert", "query", "team=db")
            assert "one is full" in listed
            assert "two is full" not in listed
            ends = (datetime.now(UTC) + timedelta(seconds=15)).isoformat()
            _amtool(cluster, "alert", "add", "Once", "team=db", "severity=minor", f"--end={ends}")
            _wait_delivered(cluster, 2)

            cluster.kill(cluster.alerter())
            assert 'instance=~"two|x.*"' in _amtool(cluster, "silence", "query")
            _amtool(cluster, "silence", "update", silence, "--duration=2h")
            _amtool(cluster, "silence", "expire", silence)
            wait_for(lambda: any("two is" in one.json["title"] for one in hook.log.items), 60, "unmuted")
            _fire(cluster)
            _wait_delivered(cluster, 6)
            assert _amtool(cluster, "alert", "-o", "json") == "[]"
    assert sorted((one.json["incident"]["title"], one.json["state"]) for one in hook.log.items) == [
        ("DiskFull on one", "FIRING"),
        ("DiskFull on one", "RESOLVED"),
        ("DiskFull on two", "FIRING"),
        ("DiskFull on two", "RESOLVED"),
        ("Once", "EXPIRED"),
        ("Once", "FIRING"),
    ]
    assert hook.log.items[0].json["incident"]["labels"]["disk"] == "one"


def test_invalid_large_and_repeated_requests(tmp_path: Path, hook: HttpSink) -> None:
    """Valid alerts pass beside invalid ones, text stays text, and only the first resend is written."""
    with running(_cluster(tmp_path, hook, "a"), timeout_s=90) as cluster:
        good = {"labels": {"team": "db", "severity": "warn", "a": "<script>"}, "generatorURL": "javascript:1"}
        assert _post(cluster, [good], "wrong").status_code == 401
        assert _post(cluster, good).status_code == 400
        assert "1 invalid alert" in _post(cluster, [{"labels": {}}, good]).json()
        _wait_delivered(cluster, 1)
        wait_for(
            lambda: (doc := cluster.status("a")) and summarize(doc)[1].startswith("1 alert firing"),
            30,
            "the alert in the cached status",
        )
        page = requests.get(f"http://127.0.0.1:{cluster.http['a']}/incidents/1", timeout=30).text
        assert "a=&lt;script&gt;" in page
        assert "javascript:" not in page
        assert "empty string" in _amtool(cluster, "silence", "add", "a=~[0-9]*", "-c", "x", "-a", "x", code=1)
        assert "ready" in _amtool(cluster, "cluster", "show")
        for check in ("ready", "healthy"):
            assert requests.get(f"http://127.0.0.1:{cluster.http['a']}/-/{check}", timeout=30).text == "OK"

        many = [{"labels": {"n": str(n)}, "annotations": {"text": "x " * 20_000}} for n in range(100)]
        assert [_post(cluster, many).json()["written"] for _ in range(3)] == [100, 100, 0]
        assert _post(cluster, many + many[:5]).status_code == 413


def test_a_placeholder_swallows_no_alert(tmp_path: Path, hook: HttpSink) -> None:
    """Its fallback gets the alert, and hears that the channel does not work."""
    notify = f"{{hook: {{url: 'todo://sns', fallback: chat}}, chat: 'json://127.0.0.1:{hook.port}/'}}"
    with running(
        Cluster(tmp_path, services="{}", notify=notify, extra=ROUTES, names=("a",)), timeout_s=90
    ) as cluster:
        assert _post(cluster, [{"labels": {"alertname": "DiskFull", "team": "db", "severity": "warning"}}]).ok
        wanted = ("DiskFull", "channel/hook", "still a placeholder")
        wait_for(
            lambda: all(text in str([one.json for one in hook.log.items]) for text in wanted),
            60,
            "both messages",
        )
