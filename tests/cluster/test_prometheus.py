"""Scrape job, rules and dashboard in deploy/, with promtool and a Prometheus that scrapes real peers."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
from functools import partial
from pathlib import Path

import pytest
import requests
from ruamel.yaml import YAML
from support.cluster.processes import ADMIN_TOKEN, TESTS, Cluster, Target, running, wait_for
from support.cluster.wire_targets import TlsTarget
from support.servers.prometheus import Server, serving
from support.sinks.http import HttpSink

DEPLOY = TESTS.parent / "deploy"
RULES_FILE = DEPLOY / "prometheus/rules.yml"
RULES = {rule["alert"]: rule for rule in YAML(typ="safe").load(RULES_FILE)["groups"][0]["rules"]}
DASHBOARD = json.loads((DEPLOY / "grafana/watchtower.json").read_text())
CASES = {
    # The alert: a series of one of two peers, its good and its bad values, and whether both have them.
    "Absent": ("up", "1x30", "_x30", True),
    "Down": ("up", "1x30", "0x30", True),
    "PeerDown": ("up", "1x30", "0x30", False),
    "Blind": ("watchtower_has_quorum", "1x30", "0x30", True),
    "NobodyAlerts": ("watchtower_is_alerter", "1x30", "0x30", True),
    "Undelivered": ("watchtower_notifications_undelivered", "0x30", "1x30", True),
    "DrillMissed": ("watchtower_drill_missed", "0x30", "1x30", True),
    "ChannelBroken": ("watchtower_channel_trouble", "0x30", "1x30", True),
    "OutboxStuck": ("watchtower_outbox_oldest_seconds", "290x30", "0+60x30", True),
    "PeerWithoutVote": ("watchtower_peer_eligible", "1x30", "0x30", True),
    "PeerUnhealthy": ("watchtower_self_doubt", "0x30", "1x30", False),
    "CrashLooping": ("process_start_time_seconds", "1x20 2x10", "0+60x30", False),
    "DiskTrouble": ("watchtower_disk_trouble", "0x30", "1x30", False),
    "DiskSlow": ("watchtower_disk_sync_seconds", "0.01x30", "0.4x30", False),
    "Quarantined": ("watchtower_quarantined", "0x30", "1x30", False),
    "ProbesSkipped": ("watchtower_probes_skipped_total", "7x30", "0+1x30", False),
    "ReloadRefused": ("watchtower_config_last_reload_successful", "1x30", "0x30", False),
    "ConfigDrift": ("watchtower_config_hash_info", "_x30", "1x30", False),
    "ErrorBudgetSpent": ("watchtower_slo_budget_left_ratio", "0.1x30", "-0.1x30", True),
}


def _promtool(*arguments: str | Path, text: str = "") -> None:
    done = subprocess.run(["promtool", *arguments], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def _rule_test(alert: str, changed: dict[tuple[str, str], str]) -> dict[str, object]:
    good = {name: values for name, values, _, _ in CASES.values()} | {"watchtower_probes_stale_total": "0x30"}
    series = {(name, peer): values for name, values in good.items() for peer in "ab"} | changed
    firing = [{"labels": f'{{alertname="Watchtower{alert}"}}', "value": 1}] if alert else []
    query = 'count by (alertname) (ALERTS{alertstate="firing"})'
    return {
        "interval": "1m",
        "input_series": [
            {"series": f'{name}{{job="watchtower",instance="{peer}",in_force="false"}}', "values": values}
            for (name, peer), values in series.items()
        ],
        "promql_expr_test": [{"expr": query, "eval_time": "25m", "exp_samples": firing}],
    }


def _shipped_config(folder: Path):
    """With the token and the rules where this test has them."""
    config = YAML(typ="safe").load(DEPLOY / "prometheus/prometheus.yml")
    (folder / "token").write_text(f"{ADMIN_TOKEN}\n")
    config["scrape_configs"][0]["authorization"]["credentials_file"] = str(folder / "token")
    return config | {"rule_files": [str(RULES_FILE)]}


def test_each_problem_fires_its_alert_once_and_no_other(tmp_path: Path) -> None:
    """Nothing fires for healthy peers, nor for the outdated state of a peer that is cut off."""
    assert {f"Watchtower{name}" for name in CASES} == set(RULES)
    outdated = {("watchtower_has_quorum", "a"): "0x30", ("watchtower_channel_trouble", "a"): "1x30"}
    tests = [_rule_test("", {}), _rule_test("", outdated)]
    for alert, (name, _, bad, is_shared) in CASES.items():
        tests.append(_rule_test(alert, {(name, peer): bad for peer in ("ab" if is_shared else "a")}))
    (tmp_path / "tests.json").write_text(json.dumps({"rule_files": [str(RULES_FILE)], "tests": tests}))
    (tmp_path / "prometheus.yml").write_text(json.dumps(_shipped_config(tmp_path)))
    _promtool("check", "config", tmp_path / "prometheus.yml")
    _promtool("test", "rules", tmp_path / "tests.json")


def _filled(query: str) -> str:
    return query.replace("$job", "watchtower").replace("$service", ".*").replace("$__rate_interval", "1m")


def _wait_alert(prometheus: Server, name: str) -> None:
    wait_for(partial(prometheus.query, f'ALERTS{{alertname="Watchtower{name}"}}'), 60, name, 0.25)


def _check_queries(prometheus: Server) -> None:
    panels = {
        one["title"]: _filled(target["expr"])
        for one in DASHBOARD["panels"]
        for target in one.get("targets", ())
    }
    of_rules = {
        name for one in RULES.values() for name in re.findall(r"(?:watchtower|process)_\w+", one["expr"])
    }
    for query in (*panels.values(), *of_rules):
        wait_for(partial(prometheus.query, query), 90, query, 0.25)
    for variable in DASHBOARD["templating"]["list"][1:]:
        series, label = re.fullmatch(r"label_values\((.+), (\w+)\)", _filled(variable["query"])).groups()
        assert prometheus.api(f"label/{label}/values", **{"match[]": series})

    def shows(query: str, *values: str) -> None:
        def found() -> list[str]:
            return sorted(one["value"][1] for one in prometheus.query(query))

        try:
            wait_for(lambda: found() == [*values], 60, query, 0.25)
        except AssertionError as error:
            error.add_note(f"Prometheus has {prometheus.query(query)}")
            raise

    shows(panels["Down"], "1")
    shows(panels["Status"], "0", "4")
    shows(panels["Roles"], "2", "2", "3")
    shows('probe_success{service="shop"}', "0", "0", "0")
    # Whether a peer is too busy for its probes depends on the machine.
    shows('ALERTS{alertname!="WatchtowerProbesSkipped"}')


@pytest.mark.timeout(300)
def test_every_query_has_data_and_lost_peers_raise_alerts(tmp_path: Path) -> None:
    """The job is the shipped one, with other targets and a shorter interval."""
    with (
        HttpSink() as sink,
        contextlib.closing(Target()) as shop,
        contextlib.closing(TlsTarget(tmp_path)) as www,
    ):
        shop.status = 503
        services = (
            f"shop: {{url: '{shop.url}', interval: 2s, slo: 99.9% over 30d}}\n"
            f"www: {{url: 'tls://127.0.0.1:{www.port}', interval: 2s, verify: false}}"
        )
        cluster = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")
        config = _shipped_config(tmp_path)
        config["global"] = dict.fromkeys(config["global"], "1s")
        config["scrape_configs"][0]["static_configs"] = [
            {"targets": [f"127.0.0.1:{port}" for port in cluster.http.values()]}
        ]
        with (
            serving("prometheus", tmp_path, json.dumps(config)) as prometheus,
            running(cluster, timeout_s=60),
        ):
            cluster.act("a", "/api/v1/drills")
            _check_queries(prometheus)
            for path in ("metrics", "metrics?view=cluster"):
                text = requests.get(f"http://127.0.0.1:{cluster.http['a']}/{path}", timeout=30).text
                _promtool("check", "metrics", text=text)
            for peer, alert in (("c", "PeerDown"), ("b", "Blind"), ("a", "Down")):
                cluster.kill(peer)
                _wait_alert(prometheus, alert)
            assert {rule["health"] for rule in prometheus.api("rules")["groups"][0]["rules"]} == {"ok"}
