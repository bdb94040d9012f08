"""`import prometheus` and `import alertmanager`, with their output validated by the real loader."""

from __future__ import annotations

import json
import re
from itertools import product
from pathlib import Path
from random import Random
from typing import Any

import pytest

from watchtower.config.loader import load
from watchtower.core.alerting import routing
from watchtower.core.model import Level
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules import matching
from watchtower.core.schema.prometheus import alert_severity
from watchtower.core.settings import Settings
from watchtower.importers.prometheus import alertmanager, blackbox
from watchtower.importers.prometheus.relabeling import relabel
from watchtower.importers.result import CannotImport, Result
from watchtower.importers.section import Section
from watchtower.importers.validation import remove_invalid
from watchtower.importers.writer import write

JOB = """
scrape_configs:
- job_name: probes
  metrics_path: /probe
  params: {module: [m]}
  file_sd_configs: [{files: [/nowhere/*.json]}]
  relabel_configs:
  - {source_labels: [__address__], regex: 'old[.].*', action: drop}
  - {source_labels: [__address__], target_label: __param_target}
"""
MAIL = {"smtp_smarthost": "mail.test:587", "smtp_from": "Alerts <from@mail.test>"}
VALUES = ("", "a", "ab", "b")


def probes(folder: Path, module: str, *targets: str) -> Result:
    """Import one module with its targets."""
    (folder / "prometheus.yml").write_text(JOB)
    (folder / "targets.json").write_text(json.dumps([{"targets": targets}]))
    (folder / "blackbox.yml").write_text(f"modules: {{m: {{prober: {module.split(':', 1)[0]}, {module}}}}}")
    result = blackbox.convert([folder])
    remove_invalid(result)
    return result


def alerts(folder: Path, route: dict[str, Any], **rest: object) -> Result:
    """Import a tree of routes, with the receivers p to u."""
    receivers = [{"name": name, "email_configs": [{"to": f"{name}@mail.test"}]} for name in "pqrstu"]
    receivers.append({"name": "null"})
    content = {"global": MAIL, "receivers": receivers, "route": {"receiver": "p", **route}, **rest}
    (folder / "alertmanager.yml").write_text(json.dumps(content))
    return alertmanager.convert([folder / "alertmanager.yml"])


def loaded(folder: Path, result: Result) -> Settings:
    """The settings of the written file."""
    (folder / "out.yaml").write_text(write(result))
    return load(folder / "out.yaml", peer=None, environ={}, is_peer=False)


def notified(settings: Settings, labels: dict[str, str], at_wall: float = 0) -> set[str]:
    """The channels of an alert; an empty label is a missing one."""
    sent = {key: one for key, one in labels.items() if one}
    alert = Alert(labels=sent, starts_wall=0, ends_wall=1, received_wall=0)
    facts = matching.facts("alert/a/1", Level.DOWN, alert_severity(alert), settings, alert)
    return set(routing.by_routes(facts, settings, at_wall).at_once)


@pytest.mark.parametrize(
    ("module", "keys"),
    [
        ("http: {headers: {host: b.test}}", {"url": "http://b.test", "address": "a.test:81"}),
        ("http: {no_follow_redirects: yes, body: '${X}'}", {"follow_redirects": False, "body": "${X}"}),
        (
            "http: {fail_if_matches_regexp: [it's a or b]}",
            {"expect": ["status == 2xx", r"not body ~ 'it\x27s a or b'"]},
        ),
        (
            "tcp: {query_response: [{send: PING}, {expect: ^PONG$}]}",
            {"send": r"PING\n", "expect": [r"banner ~ (?m)^PONG\r?$"]},
        ),
        ("tcp: {query_response: [{send: !!binary /wA=}, {expect: a}]}", {"send": r"\xff\x00\n"}),
        ("tcp: {query_response: [{send: STLS}, {starttls: true}]}", {"starttls": "pop3"}),
        ("http: {enable_http3: true}", {"url": "https://a.test:81", "http_version": 3}),
        ("http: {bearer_token_file: /run/t}", {"auth": {"bearer_file": "/run/t"}}),
        ("http: {authorization: {credentials_file: /run/t}}", {"auth": {"bearer_file": "/run/t"}}),
        ("grpc: {service: cart, tls: true}", {"url": "grpcs://a.test:81/cart"}),
        ("dns: {query_name: b.test, query_type: MX}", {"dns": "b.test", "servers": ["a.test:81"]}),
    ],
)
def test_a_module_becomes_keys(tmp_path: Path, module: str, keys: dict[str, object]) -> None:
    """Nothing is lost, and the loader accepts the keys."""
    result = probes(tmp_path, module, "a.test:81")
    assert result.skipped + result.lost == []
    (service,) = result.services.values()
    assert {key: service[key] for key in keys} == keys


def test_an_at_sign_in_a_query(tmp_path: Path) -> None:
    """The text after it is not a host, and appears in neither the service name nor a remark."""
    result = probes(tmp_path, "http: {novel: 1}", "http://a.test/?e=a@b&token=hunter2", "http://u:hunter2?@b")
    assert list(result.services) == ["a-test"]
    assert "hunter2" not in "".join(result.report())


def test_what_is_missing_is_listed_without_secrets(tmp_path: Path) -> None:
    """A dropped target, an invalid one and an unknown option are each named."""
    result = probes(
        tmp_path,
        "http: {novel: hunter2}",
        "old.test",
        "http://u:hunter2@[",
        "http://u:hunter2@a.test",
    )
    report = "\n".join(result.report())
    assert (list(result.services), len(result.skipped)) == (["a-test"], 2)
    assert "`http.novel`" in report
    assert "hunter2" not in report


def test_a_service_without_its_file_is_a_comment(tmp_path: Path) -> None:
    """`check` would refuse the whole file otherwise."""
    result = probes(tmp_path, "http: {method: POST, body_file: /nowhere/body}", "a.test")
    assert not result.services
    assert "#   body: '${file:/nowhere/body}'" in write(result)


@pytest.mark.parametrize(
    ("kind", "keys", "start"),
    [
        (
            "email",
            {"to": "A <a@mail.test>", "auth_username": "u", "auth_password": "${/"},
            "mailtos://u:%24%7B%2F@",
        ),
        (
            "email",
            {"to": "o'b@mail.test", "from": "a@mail.test", "smarthost": "mx:25", "hello": "mon.test"},
            "mailtos://mx:25/?smtp=mx&from=a@mail.test&to=o%27b@mail.test&ehlo=mon.test",
        ),
        (
            "slack",
            {"api_url": "https://hooks.slack.com/services/T1/B1/c", "channel": "#ops"},
            "slack://T1/B1/c/%23ops",
        ),
        ("slack", {"app_token": "xoxb-1-2-a", "channel": "ops"}, "slack://xoxb-1-2-a/ops"),
        (
            "pagerduty",
            {"routing_key": "a" * 32, "url": "https://events.eu.pagerduty.com/"},
            f"pagerduty://{'a' * 32}?region=eu",
        ),
        (
            "slack",
            {"api_url": "https://a.test/hooks/key", "channel": "#ops"},
            "mmosts://a.test/key?channel=ops",
        ),
        ("slack", {"api_url": "https://a.test/hooks/id/key"}, "rockets://a.test/?webhook=id%2Fkey"),
        ("slack", {"api_url": "https://discord.com/api/webhooks/1/a-b/slack"}, "discord://1/a-b"),
        ("opsgenie", {"api_key": "key"}, "opsgenie://key/"),
        ("victorops", {"api_key": "key", "routing_key": "ops"}, "victorops://ops@key"),
        ("telegram", {"bot_token": "123:abc", "chat_id": -5}, "tgram://123:abc/-5/"),
        ("pushover", {"user_key": "u", "token": "t"}, "pover://u@t/"),
        ("discord", {"webhook_url": "https://discord.com/api/webhooks/1/a"}, "https://discord.com/"),
        (
            "msteamsv2",
            {
                "webhook_url": "https://a.logic.azure.com:443/workflows/ab/triggers/manual/paths/invoke"
                "?api-version=2016-06-01&sp=%2Ftriggers%2Fmanual%2Frun&sv=1.0&sig=c"
            },
            "https://a.",
        ),
        (
            "webhook",
            {"url": "https://a.test/", "http_config": {"tls_config": {"insecure_skip_verify": True}}},
            "jsons://a.test/",
        ),
        ("webhook", {"url": "https://a.test/in?b=c"}, "jsons://a.test/in?-b=c"),
    ],
)
def test_an_integration_becomes_a_channel(tmp_path: Path, kind: str, keys: object, start: str) -> None:
    """The URL is one that apprise accepts."""
    result = alerts(tmp_path, {}, receivers=[{"name": "p", f"{kind}_configs": [keys]}])
    remove_invalid(result)
    assert [one for one in result.skipped if one.kind == "channel"] == []
    assert result.channel("p")["url"].startswith(start)


def random_route(random: Random, depth: int) -> dict[str, Any]:
    """A route on the labels x and z."""
    op = random.choice(("=", "!=", "=~", "!~"))
    value = random.choice(("a.*", ".+", ".*", "a|b", "b|") if "~" in op else VALUES)
    return {
        "matchers": [f'{random.choice("xz")}{op}"{value}"'],
        "receiver": random.choice(["", "null", *"qrstu"]),
        "continue": random.choice((True, False)),
        "routes": [random_route(random, depth - 1) for _ in range(random.randrange(3) if depth else 0)],
    }


def receivers_of(routes: list[dict[str, Any]], parent: str, labels: dict[str, str]) -> set[str]:
    """The walk that Alertmanager documents."""
    found: set[str] = set()
    for route in routes:
        head, pattern, _ = route["matchers"][0].split('"')
        if bool(re.fullmatch(pattern, labels[head[0]])) != ("!" in head):
            found |= receivers_of(route["routes"], route["receiver"] or parent, labels)
            if not route["continue"]:
                break
    return found or {parent}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_the_list_notifies_whom_the_tree_did(tmp_path: Path, seed: int) -> None:
    random = Random(seed)  # noqa: S311 - test data
    routes = [random_route(random, 2) for _ in range(3)]
    settings = loaded(tmp_path, alerts(tmp_path, {"routes": routes}))
    for x, z in product(VALUES, repeat=2):
        assert notified(settings, {"x": x, "z": z}) == receivers_of(routes, "p", {"x": x, "z": z}) - {"null"}


def test_a_muted_route_keeps_its_alerts(tmp_path: Path) -> None:
    """At night the alert does not fall through to the default receiver."""
    night = {"name": "night", "time_intervals": [{"times": [{"start_time": "00:00", "end_time": "06:00"}]}]}
    route = {"receiver": "q", "match": {"x": "a"}, "mute_time_intervals": ["night"]}
    settings = loaded(tmp_path, alerts(tmp_path, {"routes": [route]}, time_intervals=[night]))
    assert [notified(settings, {"x": "a"}, hour * 3600) for hour in (5, 6, 23)] == [set(), {"q"}, {"q"}]


def test_other_severities_keep_their_own_routes(tmp_path: Path) -> None:
    """`error` is critical here, but must not take the route of `critical`."""
    routes = [{"receiver": to, "match": {"severity": one}} for to, one in (("q", "critical"), ("r", "error"))]
    settings = loaded(tmp_path, alerts(tmp_path, {"routes": routes}))
    assert [notified(settings, {"severity": one}) for one in ("error", "page", "")] == [{"r"}, {"p"}, {"p"}]


def test_a_pattern_that_would_backtrack_for_hours_is_applied(tmp_path: Path) -> None:
    probes(tmp_path, "http: {}", "b.test", "a" * 60 + ".test", "old:80", "c.test")
    (tmp_path / "prometheus.yml").write_text(JOB.replace("old[.].*", "([a-z]+-?)+:80"))
    result = blackbox.convert([tmp_path])
    assert len(result.services) == 3
    assert ["relabeling drops it" in one.text for one in result.skipped] == [True]


@pytest.mark.parametrize("regex", [r"^+(\pL+)\z", r"(?<host>[[:alpha:]]+)", r"^(?i)(\QSHOP\E)", "(.*)|(x)"])
def test_relabeling_has_the_syntax_of_go(regex: str) -> None:
    rule = Section({"source_labels": ["a"], "regex": regex, "target_label": "b", "replacement": "$1$2!"})
    assert relabel({"a": "shop"}, [rule]) == {"a": "shop", "b": "shop!"}


@pytest.mark.parametrize(
    ("rules", "reason"),
    [
        ([{"regex": "(?!a)"}], "cannot be read"),
        ([{"regex": "(?P<host>a)|(?P<host>b)"}], "cannot be read"),
        ([{"action": "labelmap", "replacement": f"${{1}}_{n}"} for n in range(40)], "more than 1000 labels"),
        ([{"action": "labelmap", "replacement": "$1$1"}] * 40, "more than 65536 characters"),
    ],
)
def test_relabeling_that_is_refused(rules: list[dict[str, str]], reason: str) -> None:
    with pytest.raises(CannotImport, match=reason):
        relabel({"a": "shop"}, map(Section, rules))


def test_a_release_of_the_exporter_with_a_probe(tmp_path: Path) -> None:
    """The chart has a module and targets of its own, and a variable stays one."""
    monitor = {"enabled": True, "targets": [{"name": "shop", "url": "https://shop.${DOMAIN}"}]}
    values = {"config": {"modules": {"port": {"prober": "tcp"}}}, "serviceMonitor": monitor}
    spec = {"module": "port", "targets": {"staticConfig": {"static": ["a.test:1"]}}, "sampleLimit": 1}
    objects = [{"kind": "HelmRelease", "spec": {"values": values}}, {"kind": "Probe", "spec": spec}]
    (tmp_path / "all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    result = blackbox.convert([tmp_path])
    assert list(result.services) == ["shop-domain", "a-test-1"]
    assert result.services["shop-domain"]["timeout"] == "5s"
    assert "url: 'https://shop.${DOMAIN}'" in write(result)
    assert ["`spec.sampleLimit`" in one.text for one in result.lost] == [True]


def test_a_vmprobe(tmp_path: Path) -> None:
    """It is a Probe with two other keys."""
    targets = {"staticConfig": {"targets": ["a.test:1"]}}
    spec = {"module": "port", "vmProberSpec": {"url": "b.test"}, "targets": targets}
    objects = [{"modules": {"port": {"prober": "tcp"}}}, {"kind": "VMProbe", "spec": spec}]
    (tmp_path / "all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    assert list(blackbox.convert([tmp_path]).services) == ["a-test-1"]


def test_odd_labels_cost_no_monitor(tmp_path: Path) -> None:
    labels = {"note": "a\tb\nc", "group": "x\n" * 40, "long": "y" * 201} | {f"l{n}": "z" for n in range(20)}
    (tmp_path / "more.json").write_text(json.dumps([{"targets": ["a.test"], "labels": labels}]))
    result = probes(tmp_path, "http: {}")
    assert dict(loaded(tmp_path, result).services["a-test"].labels)["note"] == "a b c"
    for change in ("`note` has spaces", "`group` is cut to 60", "`long` is cut to 200", "only 20 labels"):
        assert change in "".join(result.report())


@pytest.mark.parametrize(
    "login", ["authorization: {type: Token, credentials_file: /t}", "bearer_token_file: t"]
)
def test_a_file_that_is_read_once_is_reported(tmp_path: Path, login: str) -> None:
    assert "after a rotation" in "".join(probes(tmp_path, f"http: {{{login}}}", "a.test").notes)


def test_the_token_endpoint_has_its_own_tls_config(tmp_path: Path) -> None:
    client = {"token_url": "https://id.test/token", "client_id": "me", "client_secret": "hunter22"}
    for tls, keys in (
        ({}, {"ca": "system"}),
        ({"ca_file": "/a.pem", "cert_file": "/b.pem"}, {"ca": "/a.pem", "cert": "/b.pem"}),
    ):
        module = f"http: {{tls_config: {{ca_file: /own.pem}}, oauth2: {client | {'tls_config': tls}}}}"
        assert probes(tmp_path, module, "https://a.test").services["a-test"]["auth"] == {
            "oauth2": client | keys
        }


def test_the_parameters_of_oauth2(tmp_path: Path) -> None:
    client = {"token_url": "https://id.test/", "client_id": "a", "client_secret": "b"}
    known = {"audience": "api", "resource": "https://a.test/"}
    written = json.dumps({**client, "endpoint_params": known | {"other": "1"}})
    result = probes(tmp_path, f"http: {{oauth2: {written}}}", "a.test")
    assert result.services["a-test"]["auth"] == {"oauth2": client | known}
    assert re.search("client_secret_post.*endpoint_params.other", result.lost[0].text)
