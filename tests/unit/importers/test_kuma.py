"""`watchtower import kuma` on small databases; each result is read by the real loader."""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from support.cli.kuma import imported

from watchtower.cli.main import main
from watchtower.config.conditions import parse_condition
from watchtower.config.loader import load, service_from_url
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.conditions import judge
from watchtower.probes.evaluation import failure_of
from watchtower.probes.kinds.mqtt import accepts_retained
from watchtower.probes.probe import Failure, Observation

HOOK = {"name": "hook", "config": json.dumps({"type": "webhook", "webhookURL": "https://hook.test/"})}


def json_query(text: str) -> dict[str, Any]:
    """The monitor for `QUERY OPERATOR VALUE`."""
    query, operator, value = text.rsplit(" ", 2)
    return {"type": "json-query", "json_path": query, "json_path_operator": operator, "expected_value": value}


def is_up(service: Any, status: int | None, body: str) -> bool:
    """Whether the conditions accept an answer. Without a status there is no connection."""
    facts = {"reachable": bool(status), "status": status, "body": body}
    with suppress(ValueError):
        facts["json"] = json.loads(body)
    return all(
        judge(parse_condition(one, "http", is_strict=True), facts) is None for one in service["expect"]
    )


def dns(record_type: str, value: str) -> dict[str, str]:
    """A DNS monitor that expects one record."""
    conditions = json.dumps([{"operator": "equals", "value": value}])
    return {"type": "dns", "hostname": "a.test", "dns_resolve_type": record_type, "conditions": conditions}


@pytest.mark.parametrize(
    ("monitor", "field", "good", "bad"),
    [
        ({"accepted_statuscodes_json": '["200-299", "401"]'}, "status", 204, 302),
        ({"type": "keyword", "keyword": "a or b"}, "body", "x a or b", "a"),
        ({"type": "keyword", "keyword": "Error", "invert_keyword": 1}, "body", "fine", "Error"),
        ({"type": "keyword", "keyword": '"db":"up"'}, "body", '{"db": "up"}', '{"db": "down"}'),
        (
            {"type": "json-query", "json_path": "$.a[0]", "expected_value": "true"},
            "json",
            {"a": [True]},
            {"a": [0]},
        ),
        (
            {"type": "json-query", "json_path": "`a b`", "expected_value": "1"},
            "json",
            {"a b": "1"},
            {"a b": 2},
        ),
        ({"type": "keyword", "keyword": '"a","b"'}, "body", '["a", "b"]', '["a"]'),
        ({"type": "keyword", "keyword": '"a":"b",' * 12}, "body", '"a":"b",' * 13, "{}"),
        ({"type": "keyword", "keyword": "Stör/", "invert_keyword": 1}, "body", "Stor/", r'"St\u00F6r\/"'),
        ({"type": "keyword", "keyword": "Stör/", "invert_keyword": 1}, "body", "Stör", "Stör/"),
        ({"type": "keyword", "keyword": "läuft/😀"}, "body", r'"l\u00e4uft\/\ud83d\ude00"', "lauft/😀"),
        ({"type": "keyword", "keyword": "a&b's+>"}, "body", r'"a\u0026b\u0027s\u002B\u003e"', "ab's+>"),
        ({"type": "keyword", "keyword": r"ä\x27\&'"}, "body", r"ä\x27\&'", "ä'&'"),
        ({"type": "keyword", "keyword": "<b>", "invert_keyword": 1}, "body", "b", r'"\u003cb\u003e"'),
        ({"type": "keyword", "keyword": '{"error"', "invert_keyword": 1}, "body", "{}", '{\n "error": 1}'),
        ({"type": "keyword", "keyword": '"a":"' + "я" * 40}, "body", '"a": "' + "я" * 40, "{}"),
        ({"type": "port", "hostname": "a.test", "port": 22, "upside_down": 1}, "reachable", False, True),
        (dns("A", "192.0.2.1") | {"upside_down": 1}, "answers", (), ("192.0.2.1",)),
        (dns("MX", "mx.test"), "answers", ("5 b.test", "10 mx.test"), ("10 old-mx.test",)),
        (dns("A", "192.0.2.1"), "answers", ("192.0.2.9", "192.0.2.1"), ("192.0.2.10",)),
    ],
)
def test_conditions_keep_their_meaning(tmp_path: Path, monitor: Any, field: str, good: Any, bad: Any) -> None:
    """The condition accepts what Kuma accepts, and refuses what Kuma refuses."""
    service = imported(tmp_path, [monitor])[0]["services"]["shop"]
    condition = parse_condition(service["expect"][-1], "dns" if "dns" in service else "http")
    assert judge(condition, {field: good}) is None
    assert judge(condition, {field: bad}) is not None


@pytest.mark.parametrize(
    ("query", "good", "bad"),
    [
        ("a != true", '{"a": false}', '{"a": "true"}'),
        ("a != true", '{"a": "false"}', '{"a": null}'),
        ("a != down", '{"a": "up"}', '{"a": null}'),
        ("a contains 20", '{"a": 200}', '{"a": 500}'),
        ("a contains true", '{"a": true}', '{"a": false}'),
        ("$contains(a, '/v2/') == true", '{"a": "/v2/x"}', '{"a": "v2"}'),
        ("a[n='x or y'].s == 1", '{"a": [{"s": 2}, {"n": "x or y", "s": 1}]}', '{"a": [{"s": 1}]}'),
        ("$[n='a/b'].stars >= 500", '[{"n": "a/b", "stars": 500}]', '[{"n": "a/b", "stars": 4}]'),
        ("$[n=1].[s='up'] == true", '[{"n": 1, "s": "up"}]', '[{"n": 1, "s": "down"}]'),
        ("$[n=1].(s='down') == false", '[{"n": 1, "s": "up"}]', '[{"n": 2, "s": "up"}]'),
        ("a.($not($exists(error))) == true", '{"a": {}}', "{}"),
        ("a contains up", '{"a": "is up"}', '{"a": {"error": "upstream"}}'),
        ("a[n=1].s contains up", '{"a": [{"n": 1, "s": "up"}]}', '{"a": [{"n": 1, "s": ["up"]}]}'),
        ("$contains(a, 'up') == true", '{"a": "is up"}', '{"a": {"error": "upstream"}}'),
        ("a[-1] == 2", '{"a": [1, 2]}', '{"a": [2, 1]}'),
        ("$count(a) == 0", "{}", '{"a": [1]}'),
        ("$count(a) > 1 == true", '{"a": [1, 2]}', "{}"),
        ("$count(a[s!='up']) == 0", '{"a": [{"s": "up"}, {}]}', '{"a": [{"s": "down"}]}'),
        ("$count(a[s=1 or s>5]) < 1", '{"a": null}', '{"a": [{"s": 6}]}'),
        ("$count(*[s='up']) >= 1", '{"db": {"s": "up"}}', '{"db": {"s": "down"}}'),
        ("$exists($[s=0]) == false", '[{"s": 1}]', '[{"s": 1}, {"s": 0}]'),
        ("$not($contains(a, 'x y')) == true", '{"a": "x"}', "{}"),
        ("a > 5 == false", '{"a": 5}', "{}"),
        ("a = 1 and b < 2 or c = true == true", '{"c": true}', '{"a": 1, "b": 2}'),
        ("$length(a) > 1 ? 'ok' : 'bad' != bad", '{"a": "xy"}', '{"a": "x"}'),
        ("$ contains 200", "code 200", "code 500"),
        ("$ == ok", '"ok"', "not ok"),
        ("$ == ok", "ok", '"no"'),
        ("$ == true", "true", "false"),
        ("$ != down", "up", '"down"'),
    ],
)
def test_json_queries_compare_text(tmp_path: Path, query: str, good: str, bad: str) -> None:
    """The type of the value does not matter, and null fails. Upside down, the two answers change places."""
    config, report = imported(tmp_path, [json_query(query), json_query(query) | {"upside_down": 1}])
    seen = [is_up(service, 200, body) for service in config["services"].values() for body in (good, bad)]
    assert seen == [True, False, False, True], report


@pytest.mark.parametrize(
    ("query", "bad"),
    [
        ("$exists(a.error) == false", '{"a": [{"error": 1}]}'),
        ("a.s[0] = 'down' == false", '{"a": [{"s": "down"}]}'),
        ("$count(error) == 0", '[{"error": 1}]'),
        ("$count(a[s=0]) == 0", '{"a": {"s": 0}}'),
        ("$count(a) > 2", '{"a": "error"}'),
    ],
)
def test_another_shape_hides_no_failure(tmp_path: Path, query: str, bad: str) -> None:
    assert not is_up(imported(tmp_path, [json_query(query)])[0]["services"]["shop"], 200, bad)


@pytest.mark.parametrize("query", ["$sum(a)", "a[", "a + 1", "**.a", "'a'", "a[b]", "(" * 500])
def test_other_queries_are_reported(tmp_path: Path, query: str) -> None:
    config, report = imported(tmp_path, [json_query(f"{query} == 1")])
    assert config["services"]["shop"]["expect"] == ["status == 2xx"]
    assert f"`{query}` is not checked" in report


def test_a_query_beyond_the_length_of_a_condition_is_reported(tmp_path: Path) -> None:
    query = "a" * 2_000
    config, report = imported(tmp_path, [json_query(f"{query} == 1")])
    assert config["services"]["shop"]["expect"] == ["status == 2xx"]
    assert f"`{query[:100]}" in report


@pytest.mark.parametrize("monitor", [{}, {"type": "keyword"}, {"type": "keyword", "invert_keyword": 1}])
def test_upside_down_is_the_opposite(tmp_path: Path, monitor: Any) -> None:
    both = [monitor | {"keyword": "a or b", "upside_down": flag} for flag in (0, 1)]
    plain, flipped = imported(tmp_path, both)[0]["services"].values()
    for answer in ((None, ""), (200, "a"), (200, "a or b"), (403, "a or b"), (503, "")):
        assert is_up(plain, *answer) != is_up(flipped, *answer)


def test_the_request_is_that_of_kuma(tmp_path: Path) -> None:
    client = {"token_url": "https://id.test/", "client_id": "a", "client_secret": "b"}
    client |= {"audience": "api", "auth_method": "client_secret_post"}
    monitor = {"auth_method": "oauth2-cc"} | {f"oauth_{key}": value for key, value in client.items()}
    service = imported(tmp_path, [monitor])[0]["services"]["shop"]
    assert service["auth"] == {"oauth2": client}
    assert service["headers"]["Accept"].startswith("text/html,")


@pytest.mark.parametrize(
    ("monitor", "keys"),
    [
        ({"maxretries": 3, "retry_interval": 20}, {"confirm": {"failures": 4, "recheck": "20s"}}),
        ({"interval": 20, "timeout": 30}, {"interval": "20s", "timeout": "20s"}),
        ({"url": "http://a.test/", "ignore_tls": 1, "expiry_notification": 1}, {"url": "http://a.test/"}),
        ({"body": "${HOME}", "method": "POST"}, {"body": "$${HOME}"}),
        ({"headers": '{"accept": "a/b"}'}, {"headers": {"accept": "a/b"}}),
        ({"headers": '{"Accept": null}'}, {"headers": None}),
        ({"maxredirects": 10}, {"follow_redirects": 10}),
        ({"type": "keyword", "keyword": "</html>"}, {"expect": ["status == 2xx", 'body contains "</html>"']}),
        ({"body": "{}", "method": "GET"}, {"body": "{}"}),
        (
            {"auth_method": "basic", "basic_auth_user": "key"},
            {"auth": {"basic": {"user": "key", "password": ""}}},
        ),
        ({"type": "port", "hostname": "::1", "port": 22}, {"url": "tcp://[::1]:22"}),
        ({"type": "mqtt", "hostname": "a.test", "mqtt_topic": "a", "timeout": 5}, {"timeout": "48s"}),
        ({"type": "mqtt", "hostname": "a.test", "mqtt_topic": "$share/all/a/#"}, {"topic": "a/#"}),
        ({"type": "mqtt", "hostname": "mqtts://a.test", "mqtt_topic": "a#"}, {"url": "mqtts://a.test:8883"}),
        ({"type": "mqtt", "hostname": "a.test", "mqtt_password": "p"}, {"url": "tcp://a.test:1883"}),
        ({"type": "push", "maxretries": 2, "retry_interval": 60}, {"heartbeat": "1m", "grace": "2m"}),
        (
            {"type": "postgres", "database_connection_string": "postgres://db/a?sslmode=require"},
            {"url": "postgres://db/a?sslmode=verify-full"},
        ),
        (
            {"type": "sqlserver", "database_connection_string": "Server=db,14;Password=p"},
            {"url": "tcp://db:14"},
        ),
    ],
)
def test_settings_are_carried_over(tmp_path: Path, monitor: Any, keys: Any) -> None:
    """The service has the keys that correspond to the monitor's columns."""
    config, report = imported(tmp_path, [monitor])
    assert {key: config["services"].get("shop", {}).get(key) for key in keys} == keys, report


@pytest.mark.parametrize(
    "odd",
    [
        {"upside_down": 1, "type": "push"},
        {"upside_down": 1, "type": "json-query", "json_path": "$sum(a)"},
        {"upside_down": 1, "type": "mqtt", "hostname": "a.test"},
        {"upside_down": 1, "type": "mqtt", "hostname": "a.test", "mqtt_topic": "a"},
        {"upside_down": 1, "type": "gamedig", "game": "rust", "hostname": "a.test", "port": 1},
        {"type": "gamedig", "game": "rust", "hostname": "a.test", "port": 1, "gamedig_given_port_only": 0},
        {"type": "gamedig", "game": "quake3", "hostname": "a.test", "port": 1},
        {"type": "snmp", "hostname": "a.test", "snmp_oid": "-h", "radius_password": "hunter2"},
        {"type": "docker", "docker_container": "shop"},
        {"type": "new"},
        {"headers": "{hunter2"},
        {"interval": "x"},
        {"url": "https://u:hunter2@"},
    ],
)
def test_an_odd_monitor_spoils_nothing_else(tmp_path: Path, odd: Any) -> None:
    """It is listed without its secrets, and the page and the window keep the other monitor."""
    config, report = imported(
        tmp_path,
        [{"name": "odd", **odd}, {}],
        status_page=[{"slug": "all", "title": "All", "published": 1}],
        group=[{"status_page_id": 1, "public": 1, "name": "Web"}],
        monitor_group=[{"group_id": 1, "monitor_id": id_} for id_ in (1, 2)],
        maintenance=[
            {"title": "Night", "active": 1, "strategy": "cron", "cron": "0 3 * * *", "duration": 60}
        ],
        monitor_maintenance=[{"maintenance_id": 1, "monitor_id": id_} for id_ in (1, 2)],
    )
    assert report.splitlines()[0] == (
        "1 monitor, 0 channels, 1 status page; not converted: 1 monitor; converted in part: 1 status page"
    )
    assert '- status page "all": the row `odd` has no service' in report
    assert '- monitor "odd": ' in report
    assert "hunter2" not in report
    assert config["status_pages"]["all"]["services"] == {"shop": "shop"}
    assert config["status_pages"]["all"]["headings"] == {"Web": ["shop"]}
    assert config["maintenance"][0]["match"] == {"service": ["shop"]}


@pytest.mark.parametrize(
    ("written", "url", "remark"),
    [
        ("mongodb://u:hunter2@a,b/shop?replicaSet=rs0", "", ""),
        ("mongodb+srv://u:hunter2@db.example.test/?retryWrites=true&w=majority", "", ""),
        ("mongodb://a", "", "if the server requires a login"),
        ("mongodb://u:hunter2@a/?readPreference=nearest", "", "a secondary was enough"),
        ("mongodb://u:hunter2@a/?tls=true&tlsCAFile=/ca.pem", "", "copy them to each peer"),
        ("mongodb://a/?tls=true&hunter2=1", "mongodb://a/?tls=true", "unsupported options"),
        ("mongodb://u:hunter2@a/?directConnection=true", "tcp://a:27017", "may be a secondary"),
        ("mongodb://u:hunter2@a/?authMechanism=PLAIN", "tcp://a:27017", "does not support"),
        ("mongodb+srv://u:hunter2@db.example.test/?authMechanism=MONGODB-AWS", None, "does not support"),
    ],
)
def test_connection_strings_of_mongodb(tmp_path: Path, written: str, url: str | None, remark: str) -> None:
    """An empty `url` stands for the connection string itself."""
    config, report = imported(tmp_path, [{"type": "mongodb", "database_connection_string": written}])
    assert config["services"].get("shop", {}).get("url") == (written if url == "" else url)
    assert remark in report if remark else '- monitor "' not in report
    assert "hunter2" not in report


def test_mongodb_without_its_extra(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection is still checked, and the report says how to get more."""
    monkeypatch.setitem(sys.modules, "pymongo", None)
    config, report = imported(tmp_path, [{"type": "mongodb", "database_connection_string": "mongodb://a"}])
    assert config["services"]["shop"]["url"] == "tcp://a:27017"
    assert "watchtower-ha[mongodb]" in report


def test_members_follow_their_group(tmp_path: Path) -> None:
    """They are paused with it and use its channels, in as many routes as their number takes."""
    members = [{"parent": 1, "resend_interval": 5}] * 25
    config, _ = imported(
        tmp_path,
        [{"name": "Web", "type": "group", "active": 0}, *members],
        notification=[HOOK],
        monitor_notification=[{"monitor_id": 1, "notification_id": 1}],
    )
    assert {(one["group"], one["enabled"]) for one in config["services"].values()} == {("Web", False)}
    routes = [(len(one["match"]["service"]), one["notify"], one["repeat"]) for one in config["routes"]]
    assert routes == [(20, ["hook"], "5m"), (5, ["hook"], "5m")]


@pytest.mark.parametrize(
    ("config", "count"),
    [
        (
            {
                "type": "smtp",
                "smtpHost": "mx.example.com",
                "smtpSecure": True,
                "smtpFrom": "K <k@example.com>",
                "smtpTo": "a@example.com",
                "smtpCC": "b@example.com",
            },
            2,
        ),
        (
            {
                "type": "gotify",
                "gotifyserverurl": "http://g.test/",
                "gotifyapplicationToken": "A1",
                "gotifyPriority": 8,
            },
            1,
        ),
        (
            {
                "type": "mattermost",
                "mattermostWebhookUrl": "https://m.test/hooks/abc",
                "mattermostchannel": "ops",
            },
            1,
        ),
        ({"type": "Opsgenie", "opsgenieApiKey": "abc", "opsgenieRegion": "eu", "opsgeniePriority": 2}, 1),
        ({"type": "ntfy", "ntfyserverurl": "https://ntfy.sh", "ntfytopic": "ops"}, 1),
        (
            {
                "type": "telegram",
                "telegramBotToken": "123:abc",
                "telegramChatID": -1,
                "telegramMessageThreadID": 2,
            },
            1,
        ),
        (
            {
                "type": "GoogleChat",
                "googleChatWebhookURL": "https://chat.googleapis.com/v1/spaces/A/messages?key=k&token=t",
            },
            1,
        ),
        (
            {
                "type": "teams",
                "webhookUrl": "https://a.logic.azure.com:443/workflows/ab/triggers/manual/paths/invoke"
                "?api-version=2016-06-01&sp=%2Ftriggers%2Fmanual%2Frun&sv=1.0&sig=c",
            },
            1,
        ),
        ({"type": "apprise", "appriseURL": "unknown://a"}, 0),
        ({"type": "unknown"}, 0),
    ],
)
def test_notifications_become_usable_channels(tmp_path: Path, config: Any, count: int) -> None:
    """A notification is converted or listed, and its monitor stays in both cases."""
    written, report = imported(
        tmp_path,
        [{}],
        notification=[{"name": "ops", "config": json.dumps(config)}],
        monitor_notification=[{"monitor_id": 1, "notification_id": 1}],
    )
    urls = [written["notify"][name] for name in written["services"]["shop"]["alert"]]
    assert [url.startswith("todo://") for url in urls] == ([False] * count or [True]), report
    assert ("not converted: 1 channel" in report) == (count == 0)


@pytest.mark.parametrize("content", [b"", b'{"version": "1.23"}'])
def test_another_file_is_refused(tmp_path: Path, content: bytes) -> None:
    """The message says which file is needed, and no configuration is printed."""
    (tmp_path / "backup").write_bytes(content)
    result = CliRunner().invoke(main, ["import", "kuma", str(tmp_path / "backup")])
    assert (result.exit_code, result.stdout) == (1, "")
    assert "pass kuma.db" in result.stderr


def test_ntfy_keeps_the_priority_of_failures(tmp_path: Path) -> None:
    """It is one above the chosen one. The phone call is listed as lost."""
    config = {"type": "ntfy", "ntfyserverurl": "https://a.test", "ntfytopic": "ops", "ntfyCall": "yes"}
    row = {"name": "ops", "config": json.dumps({**config, "ntfyPriority": 3})}
    written, report = imported(tmp_path, [{}], notification=[row])
    assert written["notify"]["ops"] == "ntfys://a.test/ops?mode=private&priority=high"
    assert "no phone call" in report


def test_a_name_without_records_fails_a_negated_condition(tmp_path: Path) -> None:
    """Kuma's query fails before it looks at its conditions."""
    monitor = dns("A", "") | {"conditions": json.dumps([{"operator": "not_equals", "value": "192.0.2.1"}])}
    lines = imported(tmp_path, [monitor])[0]["services"]["shop"]["expect"]
    for answers, is_up in ((("192.0.2.9",), True), (("192.0.2.1",), False), ((), False)):
        assert (
            all(judge(parse_condition(line, "dns"), {"answers": answers}) is None for line in lines) == is_up
        )


def test_each_public_domain_gets_one_service(tmp_path: Path) -> None:
    """Kuma sets the flag by default, also for addresses and for names that no registry knows."""
    hosts = ("www.example.com.br", "api.example.com.br", "nas.lan", "nas.home.arpa", "192.0.2.1", "printer")
    monitors = [{"url": f"https://{host}/", "domain_expiry_notification": 1} for host in hosts]
    setting = [{"key": "domainExpiryNotifyDays", "value": "[7, 45]"}]
    services = imported(tmp_path, [*monitors, {"url": "https://example.org/"}], setting=setting)[0][
        "services"
    ]
    assert [(one["domain"], one["warn"]) for one in services.values() if "domain" in one] == [
        ("example.com.br", "domain.expires > 45d")
    ]


@pytest.mark.parametrize(
    ("written", "url", "remark"),
    [
        ("postgres://u:p@a:1,[::1]:2/x?target_session_attrs=primary&options=-c%20a%3D1", "", ""),
        ("postgres:///x?user=u&password=a%26b&host=a,b", "postgres:///x?host=a,b&user=u&password=a%26b", ""),
        ("postgres://a?sslmode=no-verify&hunter2=1", "postgres://a?sslmode=require", "left out"),
        ("postgres://a?sslmode=prefer&uselibpqcompat=true", "postgres://a?sslmode=prefer", ""),
        ("postgres://a?sslkey=/k&sslcert=/c", "postgres://a?sslcert=/c&sslkey=/k", "copy them"),
        ("mysql://a,b/x?ssl=Amazon RDS&charset=utf8", "mysql://a,b/x?sslmode=verify-full&charset=utf8", ""),
        ("mysql://a/x?ssl-mode=REQUIRED", "", ""),
        ("redis://a:1,b:2?db=3", "", ""),
    ],
)
def test_options_and_hosts_of_databases(tmp_path: Path, written: str, url: str, remark: str) -> None:
    """They are kept, with Kuma's TLS verification. An unknown option is dropped without the others."""
    monitor = {"type": written.partition(":")[0], "database_connection_string": written}
    config, report = imported(tmp_path, [monitor])
    assert config["services"]["shop"]["url"] == (url or written)
    assert remark in report if remark else "in part" not in report
    assert "hunter2" not in report


def test_rows_of_one_name_stay_apart_under_their_headings(tmp_path: Path) -> None:
    """Merged, each would show the outages of the others."""
    config, report = imported(
        tmp_path,
        [{"name": "API"}] * 3,
        status_page=[{"slug": "all", "title": "All", "published": 1}],
        group=[
            {"status_page_id": 1, "public": 1, "name": name, "weight": weight}
            for name, weight in (("Asia", 2), ("${EU}", 1), ("Empty", 3))
        ],
        monitor_group=[{"group_id": group, "monitor_id": id_} for id_, group in enumerate((1, 1, 2), 1)],
    )
    assert list(config["status_pages"]["all"]["headings"].items()) == [
        ("${EU}", ["API ($${EU})"]),
        ("Asia", ["API (Asia)", "API (Asia) (2)"]),
    ]
    assert "status page all: rows with the same name" in report


@pytest.mark.parametrize(
    ("monitor", "change"),
    [
        ({"timeout": 48}, "`timeout` is 10s (the default) instead of 48s, Kuma's default"),
        ({"timeout": 48, "interval": 5}, "`timeout` is 5s (it cannot exceed the interval) instead of 48s"),
        ({"timeout": 90}, "`timeout` is 1m (it cannot exceed the interval) instead of 90s"),
        ({"maxretries": 1, "interval": 600}, "`confirm.recheck` is 5m (the maximum) instead of 10m"),
        ({"maxredirects": 30}, "`follow_redirects` is 20 (the maximum) instead of 30"),
        ({"type": "push"}, "`grace` is 5s (a job is never exactly on time) instead of 1s"),
        ({"type": "keyword", "keyword": "я" * 40}, "too long to ignore escapes in a JSON body"),
        (json_query("a.b == 1"), "add `[*]` after each list in the path"),
        ({"name": "x" * 121}, "`title` is cut to 120 characters"),
    ],
)
def test_changed_values_are_reported(tmp_path: Path, monitor: Any, change: str) -> None:
    assert change in imported(tmp_path, [monitor])[1]


def test_a_blank_name_does_not_cost_the_page(tmp_path: Path) -> None:
    config, _ = imported(
        tmp_path,
        [{"name": " "}],
        status_page=[{"slug": "all", "title": " ", "published": 1}],
        group=[{"status_page_id": 1, "public": 1, "name": " "}],
        monitor_group=[{"group_id": 1, "monitor_id": 1}],
    )
    assert config["status_pages"] == {"all": {"title": "Status", "services": {"shop-test": "shop-test"}}}


def test_a_keyword_with_head_is_reported(tmp_path: Path) -> None:
    monitor = {"type": "keyword", "keyword": "Fatal", "invert_keyword": 1, "method": "HEAD"}
    assert "shop: a response to HEAD has no body" in imported(tmp_path, [monitor])[1]


@pytest.mark.parametrize(
    ("state", "opinion"),
    [
        ({}, "up"),
        ({"Health": None}, "up"),
        ({"Health": {"Status": "none"}}, "up"),
        ({"Health": {"Status": ""}}, "up"),
        ({"Health": {"Status": "healthy"}}, "up"),
        ({"Health": {"Status": "starting"}}, "degraded"),
        ({"Health": {"Status": "unhealthy"}}, "down"),
        ({"Status": "restarting", "Restarting": True}, "down"),
        ({"Status": "restarting", "Restarting": True, "Health": {"Status": "starting"}}, "down"),
        ({"Status": "paused", "Paused": True, "Health": {"Status": "healthy"}}, "down"),
        ({"Status": "exited", "Running": False}, "down"),
    ],
)
def test_the_states_of_a_container(tmp_path: Path, state: dict[str, Any], opinion: str) -> None:
    """Docker calls a container `Running` while it is paused, and between the crashes of a loop."""
    monitor = {"type": "docker", "docker_host": 1, "docker_container": "shop"}
    hosts = [{"docker_type": "tcp", "docker_daemon": "tcp://docker.test:2375"}]
    imported(tmp_path, [monitor, monitor | {"name": "gone", "upside_down": 1}], docker_host=hosts)
    services = load(tmp_path / "out.yaml", peer=None, environ={}).services
    running = {"Status": "running", "Running": True, "Paused": False, "Restarting": False}
    answer = Observation(
        text="",
        facts={"reachable": True, "status": 200, "json": {"State": running | state, "RestartCount": 0}},
    )

    def opinion_of(name: str) -> str:
        failure = failure_of(services[name], answer, 0.0, ())
        return failure.opinion if failure else "up"

    assert (opinion_of("shop"), opinion_of("gone")) == (opinion, "up" if opinion == "down" else "down")


def test_what_kuma_accepts_stays_up(tmp_path: Path) -> None:
    """Kuma reads no health document, takes a retained message, and upside down accepts a missing name."""
    monitors = [
        {"url": "https://a.test/actuator/health"},
        {"url": "https://a.test/"},
        {"type": "mqtt", "hostname": "a.test", "mqtt_topic": "a"},
        dns("A", "192.0.2.1") | {"upside_down": 1},
    ]
    health, page, device, name = imported(tmp_path, monitors)[0]["services"].values()
    for facts in ({"health": "down"}, {"health.error": "no document"}):
        assert judge(parse_condition(health["warn"][-1], "http"), {"time": 0.1, **facts}) is None
    assert "warn" not in page
    assert accepts_retained("a", [parse_condition(one, "mqtt") for one in device["expect"]])
    service = service_from_url("dns:a.test", options={"expect": name["expect"]})
    missing = Failure(Opinion.DOWN, ResultKind.DNS, "NXDOMAIN")
    observed = Observation(text="", facts={"dns.rcode": "NXDOMAIN", "answers": ()}, default=missing)
    assert failure_of(service, observed, 0.0, ()) is None
