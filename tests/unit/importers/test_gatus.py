"""Configurations of Gatus are converted, written, and read by the real loader."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

import pytest

from watchtower.config.conditions import parse_condition
from watchtower.config.loader import load
from watchtower.config.sources import expanded
from watchtower.core.probing.conditions import judge
from watchtower.core.rules.reachability import accepts_unreachable
from watchtower.core.rules.response_status import is_left_to_conditions
from watchtower.importers import gatus
from watchtower.importers.gatus.conditions import translate
from watchtower.importers.result import CannotImport, Result
from watchtower.importers.text import escape
from watchtower.importers.validation import remove_invalid
from watchtower.importers.writer import write

WEB = 'url: "https://a.test", conditions: ["[STATUS] == 200"]'
SLACK = "webhook-url: https://hooks.slack.com/services/T1/B2/C3"


def imported(folder: Path, text: str, **environ: str) -> Result:
    """The result of importing `text`; the written file must load with `environ`."""
    (folder / "gatus.yaml").write_text(text)
    result = gatus.convert([folder])
    remove_invalid(result)
    (folder / "written").write_text(write(result))
    load(folder / "written", peer=None, environ=environ, is_peer=False)
    return result


def holds(condition: str, answer: str | int) -> bool:
    """Whether the translated condition accepts a status or a body."""
    facts: dict[str, object] = {"status": answer, "body": answer}
    with suppress(ValueError):
        facts["json"] = json.loads(str(answer))
    lines = translate(condition, "http", [])
    return all(judge(parse_condition(line, "http", is_strict=True), facts) is None for line in lines)


@pytest.mark.parametrize(
    ("condition", "good", "bad"),
    [
        ("[STATUS] == any(200, 429)", 429, 201),
        ("[STATUS] == any(200, 999)", 999, 429),
        ("[STATUS] < 600", 599, 999),
        ("[STATUS] != pat(5*)", 404, 503),
        ("300 > [STATUS]", 299, 300),
        ('[BODY] == pat(*a" or body exists*)', 'xa" or body exists', "a"),
        ('[BODY] == pat(*"a" or *b.?)', '"a" or \nb.c\n', '"a" or bxc'),
        ("[BODY] == pat(v[0-9]*)", "v1x", "xv1"),
        ("[BODY] > 5", "6", "5"),
        ("[BODY].a != down", "{}", '{"a": "down"}'),
        ("[BODY].a == true", '{"a": "true"}', '{"a": false}'),
        ("[BODY].a == true", '{"a": true}', "{}"),
        ("[BODY][0].a b == any(x y, 1)", '[{"a b": "x y"}]', '[{"a b": "x"}]'),
        ("[BODY].a == []", '{"a": []}', '{"a": [1]}'),
        ("[BODY].a != []", '{"a": [1]}', '{"a": []}'),
        ("[BODY]['a.b'] != 1", '{"a.b": 2}', '{"a.b": 1}'),
        ('[BODY].a["b.c"] == 1', '{"a": {"b.c": 1}}', '{"a": {"b": {"c": 1}}}'),
        ("has([BODY].error) == false", '{"error": null}', '{"error": false}'),
        ("has([BODY].leader) == true", '{"leader": 0}', '{"leader": null}'),
        ("has([BODY].leader) == true", '{"leader": {}}', "{}"),
        ("has([BODY].errors) == false", "{}", '{"errors": []}'),
        ("[BODY].a == pat(U*)", '{"a": "UP"}', '{"a": ["UP"]}'),
        ("[BODY].a == pat(*P)", '{"a": "UP"}', '{"a": {"db": "DOWN", "disk": "UP"}}'),
        ("has([BODY]) == true", "x", " "),
        ("[BODY].a != pat(*DOWN*)", '{"a": {"db": {"s": "UP"}}}', '{"a": {"db": {"s": "DOWN"}}}'),
        ('[BODY].a == pat(*"s":"UP"*)', '{"a": {"s": "UP"}}', '{"a": {"t": "UP"}}'),
        ("[BODY].a != pat(*s:DOWN*)", '{"a": [{"t": "DOWN"}]}', '{"a": [{"s": "DOWN"}]}'),
        ("[BODY].a.s != pat(*DOWN*)", '{"a": {"t": "DOWN"}}', '{"a": [{"s": "DOWN"}]}'),
        ('[BODY].a == {"b":1}', '{"a": {"b": 1}}', '{"a": {"b": 2}}'),
        ("len([BODY].a) > 2", '{"a": {"b": 1}}', '{"a": {}}'),
        ("len([BODY].a) <= 7", '{"a": {"b": 1}}', '{"a": {"b": 12}}'),
        ("len([BODY].a) < 1", "{}", '{"a": 5}'),
        ("len([BODY].a) == 0", '{"a": []}', '{"a": null}'),
        ("len([BODY].a) != 1", '{"a": [1, 2]}', '{"a": [1]}'),
        ("len([BODY].a) == any(1, 3)", '{"a": [1]}', '{"a": [1, 2]}'),
        ("len([BODY].a) > 0", '{"a": [""]}', '{"a": null}'),
    ],
)
def test_conditions_find_the_same_faults(condition: str, good: str | int, bad: str | int) -> None:
    """Each accepts and refuses the answers that Gatus does."""
    assert holds(condition, good)
    assert not holds(condition, bad)


@pytest.mark.parametrize(
    "condition",
    ["[BODY].a == [1 2]", "[BODY].a != pat(*db*DOWN*)", "[BODY].a[-1] != x", "len([BODY].a) != 2"],
)
def test_a_condition_that_may_change_its_meaning_is_reported(tmp_path: Path, condition: str) -> None:
    result = imported(
        tmp_path, f"endpoints: [{{name: a, url: 'http://a.test', conditions: ['{condition}']}}]"
    )
    assert condition in result.lost[0].text


@pytest.mark.parametrize(
    ("conditions", "passing"),
    [
        (["[CONNECTED] == false", "[RESPONSE_TIME] < 500"], [0]),
        (["[CONNECTED] != true"], [0]),
        (["[STATUS] == 0"], [0]),
        (["[STATUS] != 0"], [200, 403]),
        (["[STATUS] == any(0, 403)"], [0, 403]),
        (["[STATUS] < 200"], [0]),
        (["[STATUS] <= 0"], [0]),
        (["[STATUS] <= 200"], [200]),
        (["[STATUS] != 200"], [0, 403]),
        (["[STATUS] != 200", "[STATUS] != 302", "[RESPONSE_TIME] < 500"], [0, 403]),
        (["[STATUS] == any(0, 403)", "[BODY] != pat(*admin*)"], [0, 403]),
        (["[STATUS] != 200", "[BODY] == denied"], [403]),
        (["[STATUS] != any(0, 200)"], [403]),
        (["[STATUS] != 200", "[CONNECTED] == true"], [403]),
    ],
)
def test_endpoints_that_must_be_closed(tmp_path: Path, conditions: list[str], passing: list[int]) -> None:
    """The status 0 stands for no connection, as in Gatus."""
    result = imported(tmp_path, f"endpoints: [{{name: a, url: 'http://a.test', conditions: {conditions}}}]")
    lines = [parse_condition(line, "http") for line in result.services["a"]["expect"]]
    assert {accepts_unreachable(line) for line in lines} == {0 in passing}
    for status in (200, 403):
        facts = {"reachable": True, "status": status, "time": 0.1, "body": "denied"}
        assert all(judge(line, facts) is None for line in lines) == (status in passing)


@pytest.mark.parametrize("limit", [1, 2, 3])
@pytest.mark.parametrize("size", range(5))
def test_len_counts_lists_and_texts(limit: int, size: int) -> None:
    """The length of an item is not taken for that of its list."""
    for op, wanted in {"<": size < limit, "==": size == limit, ">": size > limit}.items():
        for value in ("x" * size, ["long item"] * size):
            assert holds(f"len([BODY].a) {op} {limit}", json.dumps({"a": value})) == wanted
            assert (
                holds(f"len([BODY]) {op} {limit}", value if isinstance(value, str) else json.dumps(value))
                == wanted
            )


@pytest.mark.parametrize(
    ("endpoint", "key", "value"),
    [
        ('url: "http://a.test", conditions: ["[CONNECTED] == true"]', "expect", ["status >= 100"]),
        ('url: "http://a.test/a b"', "url", "http://a.test/a%20b"),
        ('url: "starttls://a.test:587"', "starttls", True),
        ('url: "icmp://2001:db8::1"', "url", "icmp://[2001:db8::1]"),
        (r'url: "tcp://a.test:1", body: "a\\b\n"', "send", r"a\\b\n"),
        ("url: 192.0.2.1, dns: {query-name: a.test., query-type: MX}", "servers", ["192.0.2.1"]),
        (WEB + ", interval: 5s, client: {timeout: 1m}", "timeout", "5s"),
        (WEB + ", client: {dns-resolver: 'udp://192.0.2.1:53'}", "resolver", "192.0.2.1:53"),
        (WEB + ", graphql: true, body: '{[ENDPOINT_NAME]}'", "body", '{"query": "{a}"}'),
        (WEB + ", headers: {Host: b.test}", "headers", {"Host": "b.test"}),
        (WEB + ", enabled: false", "enabled", False),
    ],
)
def test_endpoints(tmp_path: Path, endpoint: str, key: str, value: object) -> None:
    """These convert without a loss."""
    result = imported(tmp_path, f"endpoints: [{{name: a, {endpoint}}}]")
    assert result.skipped == result.lost == []
    assert result.services["a"][key] == value


DNS = "url: 192.0.2.1, dns: {query-name: a.test., query-type: A}"
FAST, CONNECTED = "[RESPONSE_TIME] < 500", "[CONNECTED] == true"
NOT_SERVING = {"grpc.code": "OK", "grpc.status": "NOT_SERVING"}


@pytest.mark.parametrize(
    ("target", "conditions", "error", "is_up"),
    [
        ("url: https://a.test", [FAST], {"status": 503}, True),
        ("url: https://a.test", ["[CERTIFICATE_EXPIRATION] > 48h", CONNECTED], {"status": 503}, True),
        ("url: https://a.test", [CONNECTED, "[DOMAIN_EXPIRATION] > 720h"], {"status": 503}, True),
        ("url: https://a.test", ["[BODY] == ok"], {"status": 503, "body": "ok"}, True),
        ("url: https://a.test", [FAST, "[STATUS] == 200"], {"status": 503}, False),
        ("url: https://a.test", [FAST, "[STATUS] == [BODY].code"], {"status": 503}, False),
        ("url: ws://a.test", [FAST], {"status": 503}, True),
        ("url: ws://a.test", [FAST, CONNECTED], {"status": 503}, False),
        (
            "url: https://a.test",
            ["[BODY] == ok", "[BODY].a == [BODY].b"],
            {"status": 503, "body": "ok"},
            False,
        ),
        (DNS, [FAST], {"dns.rcode": "SERVFAIL"}, True),
        (DNS, ["[BODY] != 192.0.2.9"], {"dns.rcode": "NXDOMAIN", "answers": ()}, True),
        ("url: 'grpc://a.test:1'", [FAST], NOT_SERVING, True),
        (DNS, [CONNECTED], {"dns.rcode": "REFUSED"}, True),
        ("url: 'grpc://a.test:1'", [FAST], {"grpc.code": "UNAVAILABLE"}, True),
        ("url: 'grpc://a.test:1'", [FAST, CONNECTED], NOT_SERVING, True),
        ("url: 'grpc://a.test:1'", [FAST, CONNECTED], {"grpc.code": "UNAVAILABLE"}, False),
    ],
)
def test_a_server_error_counts_as_in_gatus(
    tmp_path: Path, target: str, conditions: list[str], error: dict[str, object], is_up: bool
) -> None:
    """Gatus checks no status by default. A check of it that cannot be converted accepts no server error."""
    imported(tmp_path, f"endpoints: [{{name: a, {target}, conditions: {json.dumps(conditions)}}}]")
    service = load(tmp_path / "written", peer=None, environ={}, is_peer=False).services["a"]
    facts = {"time": 0.1, "cert.expires": 1e7, **error}
    are_met = all(judge(one, facts) is None for one in service.expect)
    assert (are_met and is_left_to_conditions(service, facts)) == is_up


@pytest.mark.parametrize(
    "provider",
    [
        "custom: {url: 'https://a.test/x?k=1', method: PUT, headers: {X-Key: a b}}",
        "discord: {webhook-url: 'https://discord.com/api/webhooks/123/abc'}",
        "email: {from: a@example.com, password: 'p/#', host: a.test, port: 465, to: b@example.com}",
        "googlechat: {webhook-url: 'https://chat.googleapis.com/v1/spaces/A/messages?key=k&token=t'}",
        "gotify: {server-url: 'https://a.test/', token: abc}",
        "ilert: {integration-key: il1api0123456789abcdef}",
        "incident-io: {url: 'https://api.incident.io/v2/alert_events/http/01ABC', auth-token: abc}",
        "matrix: {access-token: abc, internal-room-id: '!r:a.test'}",
        "mattermost: {webhook-url: 'http://a.test:8065/hooks/abc', channel: ops, insecure: true}",
        "n8n: {webhook-url: 'https://a.test/x'}",
        "ntfy: {topic: t, token: tk_a, priority: 5}",
        "opsgenie: {api-key: abc, priority: P2, tags: [a]}",
        "pagerduty: {integration-key: '*****'}",
        "pushover: {application-token: abc, user-key: def, priority: -1}",
        "signal: {api-url: 'http://a.test', number: '+15550000001', recipients: ['+15550000002']}",
        "signl4: {team-secret: abc}",
        "teams-workflows: {webhook-url: 'https://a.logic.azure.com:443/workflows/ab/triggers/manual/paths/invoke?sig=c'}",
        "telegram: {token: '123456:abc', id: -100123, topic-id: 7}",
        "twilio: {sid: AC12, token: ab, from: '+1-555-000-0001', to: '+1-555-000-0002'}",
    ],
)
def test_providers_become_valid_channels(tmp_path: Path, provider: str) -> None:
    """The URL passes the validation of `check`."""
    kind = provider.partition(":")[0]
    result = imported(
        tmp_path, f"alerting: {{{provider}}}\nendpoints: [{{name: a, {WEB}, alerts: [type: {kind}]}}]"
    )
    assert result.skipped == []
    assert result.services["a"]["alert"] == [kind]


def test_who_is_notified_and_when(tmp_path: Path) -> None:
    """Defaults, overrides, thresholds and reminders apply; an invalid channel costs no service."""
    result = imported(
        tmp_path,
        f"""
        alerting:
          slack: {{{SLACK}, overrides: [{{group: core, {SLACK}4}}]}}
          pagerduty: {{integration-key: {"a" * 32}, default-alert: {{failure-threshold: 5}}}}
          telegram: {{token: invalid, id: 1}}
        maintenance: {{start: 23:00, duration: 1h, every: [Monday]}}
        endpoints:
        - &web {{name: quiet, {WEB}}}
        - {{<<: *web, name: both, alerts: [type: pagerduty, type: slack, type: telegram]}}
        - {{<<: *web, name: db, group: core, alerts: [{{type: slack, minimum-reminder-interval: 1h}}]}}
        external-endpoints: [{{name: job, token: t, alerts: [{{type: slack, enabled: false}}]}}]
        """,
    )
    assert result.services["quiet"]["alert"] == result.services["job"]["alert"] == []
    assert result.services["both"]["confirm"] == {"failures": 3, "recheck": "1m"}
    [name] = result.services["both"]["alert"]
    assert result.sections["escalation"][name] == [
        {"notify": ["slack", "telegram"]},
        {"after": "2m", "notify": ["pagerduty"]},
    ]
    assert result.sections["routes"] == [
        {"match": {"service": ["db"]}, "notify": ["slack-core"], "repeat": "1h"}
    ]
    assert result.sections["maintenance"][0]["cron"] == "0 23 * * mon"


@pytest.mark.parametrize(
    ("written", "sent"),
    [("$A ${A}b", "1 1b"), ("$${A}", "${A}"), ("$$$A", "$1"), ("a${file:x}", "a"), ("$$$1{A}$A", "${A}1")],
)
def test_only_variables_of_gatus_are_expanded(tmp_path: Path, written: str, sent: str) -> None:
    """`$$` stays a dollar sign, and no text can make a peer read a file."""
    result = imported(tmp_path, f"endpoints: [{{name: a, {WEB}, method: POST, body: '{written}'}}]", A="1")
    assert expanded(escape(result.services["a"]["body"]), {"A": "1"}) == sent


def test_what_is_missing_is_listed_without_secrets(tmp_path: Path) -> None:
    """The report names keys, not their values."""
    result = imported(
        tmp_path,
        f"""
        security: {{basic: {{password: hunter2}}}}
        suites: [{{name: steps}}]
        endpoints:
        - {{name: a, {WEB}, client: {{new-key: hunter2}}}}
        - {{name: closed, {DNS}, conditions: ["[CONNECTED] == false"]}}
        - {{name: domain, url: "https://192.0.2.1", conditions: ["[DOMAIN_EXPIRATION] > 1h"]}}
        - {{name: shape, url: [hunter2]}}
        """,
    )
    assert [one.name for one in result.skipped] == ["closed", "domain", "shape", "steps", "security"]
    assert [one.text for one in result.lost] == ["`client.new-key` is left out"]
    assert "hunter2" not in write(result)


def test_files_and_config_maps_are_merged(tmp_path: Path) -> None:
    """A byte order mark and CRLF change nothing, and equal names get their group."""
    text = f"kind: ConfigMap\r\ndata:\r\n  config.yaml: |\r\n    endpoints: [{{name: a, group: x, {WEB}}}]"
    (tmp_path / "a.yml").write_text(text, encoding="utf-8-sig")
    result = imported(tmp_path, f"config: {{endpoints: [{{name: a, group: y, {WEB}}}]}}")
    assert list(result.services) == ["x-a", "y-a"]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "nothing to import"),
        ("a: [", "not valid YAML"),
        ("a:\n\t- b", "at line 2: YAML does not allow tabs"),
        ("a: 'b", "the quote opened on line 1 is not closed"),
        ("a: &a [*a]", "contains itself"),
        ("a: 1\na: 2", "duplicate"),
        ("- a", "expected a mapping"),
    ],
)
def test_unusable_files_are_refused(tmp_path: Path, text: str, reason: str) -> None:
    """The error names the cause."""
    with pytest.raises(CannotImport, match=reason):
        imported(tmp_path, text)


def test_the_expiry_of_a_domain_becomes_one_service(tmp_path: Path) -> None:
    """Several hosts below a domain must not alert for it several times."""
    expiry = '"[DOMAIN_EXPIRATION] > 720h"'
    result = imported(
        tmp_path,
        f"""
        endpoints:
        - {{name: shop, url: "https://a:b@x.example.co.uk:81/a", conditions: [{expiry}, "[STATUS] == 200"]}}
        - {{name: api, url: "tls://api.example.co.uk:443", conditions: [{expiry}, "[CONNECTED] == true"]}}
        - {{name: alone, url: "https://www.example.org", interval: 1h, conditions: [{expiry}]}}
        - {{name: variable, url: "https://www.${{DOMAIN}}/", conditions: [{expiry}]}}
        """,
        DOMAIN="example.net",
    )
    domains = [one.get("domain") for one in result.services.values()]
    assert domains[:4] == [None, "example.co.uk", None, "example.org"]
    assert "www.${DOMAIN}" in write(result)
    assert result.services["alone"] == {"domain": "example.org", "expect": ["domain.expires > 30d"]}
    assert result.services["shop"]["expect"] == ["status == 200"]
    assert not result.lost + result.skipped


def test_the_dashboard_becomes_a_status_page(tmp_path: Path) -> None:
    """This includes a dashboard in Helm values, but not one that required a login."""
    endpoints = f"endpoints: [{{name: Shop, group: Web, {WEB}}}, {{name: old, enabled: false, {WEB}}}]"
    config = f"ui: {{header: Ours, link: 'https://a.test/', logo: a.png}}, {endpoints}"
    result = imported(tmp_path, f"gatus: {{config: {{{config}}}}}")
    page = {"title": "Ours", "website": "https://a.test/", "services": {"shop": "Shop"}}
    assert result.sections["status_pages"] == {"main": page | {"headings": {"Web": ["Shop"]}}}
    assert "`ui.logo`" in result.lost[0].text
    assert "status_pages" not in imported(tmp_path, f"{{{config}, security: {{basic: x}}}}").sections


@pytest.mark.parametrize("written", ["$${API_KEY}", "${OTHER:=1}", "{{ .API_KEY }}"])
def test_variables_of_the_deployment(tmp_path: Path, written: str) -> None:
    """Flux and an ExternalSecret replace them before Gatus reads the file."""
    text = f"endpoints: [{{name: a, {WEB}, method: POST, body: '{written}'}}]"
    wrapper = f"apiVersion: v1\nkind: ExternalSecret\ndata:\n  config.yaml: |\n    {text}"
    result = imported(tmp_path, wrapper, API_KEY="1")
    assert expanded(escape(result.services["a"]["body"]), {"API_KEY": "1"}) == "1"


@pytest.mark.parametrize("is_wanted", [True, False])
def test_recoveries_are_sent_if_an_alert_requests_them(tmp_path: Path, is_wanted: bool) -> None:
    """By default Gatus sends none."""
    result = imported(
        tmp_path,
        f"""
        alerting: {{slack: {{{SLACK}}}}}
        endpoints:
          - {{name: a, {WEB}, alerts: [{{type: slack}}]}}
          - {{name: b, {WEB}, alerts: [{{type: slack, send-on-resolved: {is_wanted}}}]}}
        """,
    )
    assert result.channel("slack").get("resolved", True) is is_wanted
    assert "send-on-resolved" in "".join(result.report())


@pytest.mark.parametrize(
    ("top", "own", "is_open"),
    [("", "", None), ("security: {basic: {username: a}}", "", False), ("", "hide-url: true", False)],
)
def test_what_gatus_hid_needs_a_token(tmp_path: Path, top: str, own: str, is_open: bool | None) -> None:
    """The page of a service shows its address."""
    imported(tmp_path, f"{top}\nendpoints: [{{name: a, {WEB}, ui: {{{own}}}}}]")
    assert load(tmp_path / "written", peer=None, environ={}, is_peer=False).http.anonymous_read is is_open


@pytest.mark.parametrize(("period", "grace"), [("24h", "12h"), ("15s", "8s")])
def test_a_job_may_end_later_than_last_time(tmp_path: Path, period: str, grace: str) -> None:
    result = imported(tmp_path, f"external-endpoints: [{{name: job, heartbeat: {{interval: {period}}}}}]")
    assert result.services["job"]["grace"] == grace


def test_a_default_beyond_a_limit_is_reported(tmp_path: Path) -> None:
    report = imported(tmp_path, f"endpoints: [{{name: a, interval: 5s, {WEB}}}]").report()
    assert "- a: `timeout` is 5s (it cannot exceed the interval) instead of 10s" in report


@pytest.mark.parametrize(
    ("name", "target", "key"),
    [("Магазин", "url: 'https://u:p@b.test:1'", "b-test"), ("商店 2", DNS, "a-test-2"), ("404", WEB, "404")],
)
def test_a_name_in_another_script_gives_way_to_the_host(
    tmp_path: Path, name: str, target: str, key: str
) -> None:
    services = imported(tmp_path, f"endpoints: [{{name: {name}, {target}}}]").services
    assert services[key].get("title", key) == name


@pytest.mark.parametrize(
    ("condition", "remark"),
    [
        ("[BODY].a == pat(*${WORD}*)", "its variable is read as a regular expression"),
        ("len([BODY].items.id) > 0", "a: a path through a list needs an index"),
        ("[DOMAIN_EXPIRATION] > 720h", "a: its interval, timeout and thresholds are the defaults"),
    ],
)
def test_other_differences_are_reported(tmp_path: Path, condition: str, remark: str) -> None:
    text = f"endpoints: [{{name: a, url: 'http://example.com', conditions: ['{condition}']}}]"
    assert remark in "".join(imported(tmp_path, text, WORD="x").report())


def test_the_client_certificate_also_goes_to_the_token_endpoint(tmp_path: Path) -> None:
    text = """
endpoints:
  - name: api
    url: https://api.test/
    conditions: ["[STATUS] == 200"]
    client:
      tls: {certificate-file: /etc/cert.pem, private-key-file: /etc/key.pem}
      oauth2: {token-url: "https://id.test/token", client-id: me, client-secret: hunter22}
"""
    oauth2 = imported(tmp_path, text).services["api"]["auth"]["oauth2"]
    assert (oauth2["cert"], oauth2["key"]) == ("/etc/cert.pem", "/etc/key.pem")


SUITE = """
alerting: {slack: {webhook-url: "https://hooks.slack.com/services/T1/B2/C3"}}
suites:
- name: checkout
  group: shop
  context: {user: {name: probe}}
  endpoints:
  - name: enter
    url: https://a.test/api/login
    method: POST
    body: '{"user": "[CONTEXT].user.name", "password": "$PASSWORD"}'
    conditions: ["[STATUS] == 200"]
    store: {auth.token: "[BODY].data.token", id: "[BODY].id", unused: "[STATUS]"}
    alerts: [{type: slack}]
  - name: orders
    url: https://a.test/users/[CONTEXT].id/orders
    headers: {Authorization: "Bearer [CONTEXT].auth.token"}
    conditions: ["[BODY].user == [CONTEXT].user.name", "[BODY].id == pat(*[CONTEXT].id*)"]
  - {name: leave, url: "https://a.test/logout", method: POST, always-run: true}
"""


def test_a_suite_that_logs_in_becomes_one_service(tmp_path: Path) -> None:
    result = imported(tmp_path, SUITE, PASSWORD="hunter2")
    assert list(result.services) == ["checkout"]
    service = load(tmp_path / "written", peer=None, environ={"PASSWORD": "hunter2"}).services["checkout"]
    target, (step,) = service.target, service.target.before
    assert (service.interval_s, service.timeout_s, service.group, service.alert) == (
        600,
        20,
        "shop",
        ("slack",),
    )
    assert (target.url, target.headers[0][1].reveal()) == (
        "https://a.test/users/{{id}}/orders",
        "Bearer {{auth_token}}",
    )
    assert json.loads(step.body.reveal()) == {"user": "probe", "password": "hunter2"}
    assert {name: source.field for name, source in step.keep} == {
        "auth_token": "json.data.token",
        "id": "json.id",
    }
    assert [line.text for line in (*step.expect, *service.expect)] == ["status == 200", "json.user == probe"]
    assert [one.text.partition(":")[0] for one in result.lost if one.name == "checkout"] == [
        "`[BODY].id == pat(*[CONTEXT].id*)` is not checked",
        "the logout `leave`",
    ]


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("api/login", "api/items", "`enter` may change data"),
        ("/logout", "/items/1", "`leave` has `always-run`"),
        ("https://a.test/api/login", "ws://a.test/login", "only HTTP requests"),
        ("method: POST\n", "client: {insecure: true}\n", "`enter` has a `client` of its own"),
        ("users/[CONTEXT].id", "users[CONTEXT].id", "a stored value in a URL seems to be a path"),
        ('id: "[BODY].id"', 'id: "[IP]"', "`[IP]` cannot be kept"),
        ("[CONTEXT].auth.token", "[CONTEXT].token", "`[CONTEXT].token` is neither stored"),
    ],
)
def test_a_suite_that_does_not_fit_is_reported(tmp_path: Path, old: str, new: str, reason: str) -> None:
    result = imported(tmp_path, SUITE.replace(old, new))
    (skipped,) = result.skipped
    assert (result.services, skipped.name) == ({}, "checkout")
    assert skipped.text.startswith(reason)


@pytest.mark.parametrize("encoding", ["utf-16", "latin-1"])
def test_a_file_in_another_encoding_is_refused_with_the_cause(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "a.yml").write_text(f"endpoints: [{{name: Größe, {WEB}}}]", encoding=encoding)
    with pytest.raises(CannotImport, match=r"a\.yml is not UTF-8 text; save it as UTF-8"):
        imported(tmp_path, "")
