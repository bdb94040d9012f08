"""An imported file of kube-prometheus' shape, with Debian's Prometheus, while peers die and return."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import requests
from ruamel.yaml import YAML
from support.cluster.processes import ADMIN_TOKEN, Cluster, running, wait_for
from support.servers.prometheus import alerting_config, serving, set_targets
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(400)

ALERTMANAGER = """
route:
  receiver: default
  group_by: [namespace]
  group_wait: 2s
  group_interval: 2s
  repeat_interval: 12h
  routes:
    - {matchers: [alertname = Watchdog], receiver: watchdog, repeat_interval: 2s}
    - {matchers: [alertname = InfoInhibitor], receiver: "null"}
    - {matchers: [severity = critical], receiver: critical}
inhibit_rules:
  - source_matchers: [severity = critical]
    target_matchers: [severity =~ warning|info]
    equal: [namespace, alertname]
  - source_matchers: [severity = warning]
    target_matchers: [severity = info]
    equal: [namespace, alertname]
  - source_matchers: [alertname = InfoInhibitor]
    target_matchers: [severity = info]
    equal: [namespace]
receivers:
  - {name: watchdog, webhook_configs: [{url: "HOOK/watchdog"}]}
  - {name: default, webhook_configs: [{url: "HOOK/default"}]}
  - {name: critical, webhook_configs: [{url: "HOOK/critical"}]}
  - {name: "null"}
"""
RULES = [
    {"alert": "Watchdog", "expr": "count(count_over_time(up[1h]))", "labels": {"severity": "none"}},
    {
        "alert": "InfoInhibitor",
        "expr": 'count by (namespace) (up{namespace="quiet"})',
        "labels": {"severity": "none"},
    },
    {
        "alert": "PodCrashes",
        "expr": "count by (namespace, pod, severity) (up)",
        "annotations": {"summary": "{{ $labels.pod }} crashes"},
    },
]


def _imported(folder: Path, hook: HttpSink) -> Cluster:
    source = folder / "alertmanager.yml"
    source.write_text(ALERTMANAGER.replace("HOOK", f"http://127.0.0.1:{hook.port}"))
    command = [sys.executable, "-m", "watchtower", "import", "alertmanager", str(source)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60, cwd=folder)
    file = YAML(typ="safe").load(done.stdout)
    sections = (name for name in file if name not in ("notify", "services", "http"))
    return Cluster(
        folder,
        services="{}",
        notify=json.dumps(file["notify"]),
        extra="\n".join(f"{name}: {json.dumps(file[name])}" for name in sections),
        cluster_extra="without_quorum: {after: 5s}",
    )


def _crash(cluster: Cluster, *pods: str) -> None:
    """Each is `namespace pod severity`."""
    labels = (dict(zip(("namespace", "pod", "severity"), one.split(), strict=True)) for one in pods)
    set_targets(cluster, "c", labels)


def _bodies(hook: HttpSink, alertname: str) -> list[Any]:
    return [one.json for one in hook.log.items if one.json["commonLabels"].get("alertname") == alertname]


def _told(hook: HttpSink) -> list[str]:
    """`default shop firing: +web -db`: the receiver, the group and its status, what fires and has ended."""
    return [
        f"{body['receiver']} {body['groupLabels']['namespace']} {body['status']}: "
        + " ".join("-+"[one["status"] == "firing"] + one["labels"]["pod"] for one in body["alerts"])
        for body in _bodies(hook, "PodCrashes")
    ]


def test_the_receivers_get_each_change_once_with_three_peers_two_one_and_three(tmp_path: Path) -> None:
    """Groups, inhibitions and the switch work the same throughout. The majority confirms what it missed."""
    with HttpSink() as hook, running(_imported(tmp_path, hook), timeout_s=90) as cluster:
        expected: list[str] = []

        def expect(*more: str) -> None:
            expected.extend(more)
            wait_for(lambda: len(_told(hook)) >= len(expected), 90, f"{more} are sent")
            # Meanwhile their delivery is recorded. A peer that dies before that causes a repeat.
            fed = len(_bodies(hook, "Watchdog"))
            wait_for(lambda: len(_bodies(hook, "Watchdog")) >= fed + 2, 60, "the switch is fed")
            assert sorted(_told(hook)) == sorted(expected)

        _crash(cluster)
        with serving("prometheus", tmp_path, alerting_config(cluster, RULES)) as prometheus:
            # What fires before it knows the peers is posted only a minute later.
            wait_for(lambda: prometheus.api("alertmanagers")["activeAlertmanagers"], 60, "it knows the peers")
            _crash(cluster, "shop web warning", "shop cart info", "quiet cron info")
            expect("default shop firing: +web")

            cluster.kill("a")
            _crash(cluster, "shop web warning", "shop cart info", "shop api warning", "mail smtp warning")
            expect("default shop firing: +api +web", "default mail firing: +smtp")

            cluster.kill("b")
            wait_for(lambda: _bodies(hook, "WatchtowerNotice"), 60, "the notice of the loss")
            lasting = (
                "shop api warning",
                "shop cart info",
                "bank db critical",
                "bank ui warning",
                "quiet job info",
            )
            _crash(cluster, *lasting, "lab gpu info")
            expect(
                "default shop firing: +api -web",
                "default mail resolved: -smtp",
                "critical bank firing: +db",
                "default lab firing: +gpu",
            )
            url = f"http://127.0.0.1:{cluster.http['c']}/api/v2/alerts"
            headers = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
            assert requests.post(url, json=[], headers=headers, timeout=30).status_code == 503
            listed = requests.get(f"{url}?filter=alertname=PodCrashes", headers=headers, timeout=30).json()
            assert {one["labels"]["pod"]: one["status"]["state"] for one in listed} == {
                **dict.fromkeys(("api", "db", "gpu"), "active"),
                **dict.fromkeys(("cart", "ui", "job"), "suppressed"),
            }

            cluster.start("a", "b")
            wait_for(lambda: _bodies(hook, "WatchtowerNotice")[-1]["status"] == "resolved", 90, "a majority")
            expect("critical bank firing: +db", "default lab firing: +gpu")  # now confirmed
            _crash(cluster, *lasting)
            expect("default lab resolved: -gpu")
    pods = _bodies(hook, "PodCrashes")
    assert len({one["groupKey"] for one in pods}) == len({one["groupLabels"]["namespace"] for one in pods})
    for alert in (alert for body in pods for alert in body["alerts"]):
        assert alert["annotations"] == {"summary": f"{alert['labels']['pod']} crashes"}
    switch = [one.json for one in hook.log.items if one.json["receiver"] == "watchdog"]
    assert switch == _bodies(hook, "Watchdog")
    assert {(one["status"], one["groupKey"]) for one in switch} == {("firing", switch[0]["groupKey"])}
    assert not _bodies(hook, "InfoInhibitor")
