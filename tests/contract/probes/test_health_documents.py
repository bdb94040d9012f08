"""Health documents, from the response to the reason. The samples follow the documentation of each format."""

from __future__ import annotations

import asyncio
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.probes.probing import probe_once
from support.servers.targets import HttpServer, http

from watchtower.config.conditions import parse_condition
from watchtower.config.loader import service_from_url
from watchtower.core.keys import InvalidValue
from watchtower.core.probing import health, health_formats
from watchtower.core.probing.route53 import SideResult
from watchtower.notify.messages.wording import short_reason
from watchtower.probes.kinds.http.health import REUSED_MAX
from watchtower.probes.track import Track


def _probes(answers, *, path="/", sent=None, **keys):
    """The results of one service that gives these answers in turn, with the headers `sent`."""

    async def run():
        results = []
        async with HttpServer({}) as server:
            service = service_from_url(f"http://127.0.0.1:{server.port}{path}", options=keys)
            for status, body in answers:
                text = body if isinstance(body, str) else json.dumps(body)
                server.answers[path] = http(status, text.encode(), **(sent or {}))
                results.append(await probe_once(service.target, expect=service.expect, warn=service.warn))
        return results

    return asyncio.run(run())


def _probe(status, body, **keys):
    return _probes([(status, body)], **keys)[0]


def _named(**states):
    return {name: {"status": state, "error": "hunter2"} for name, state in states.items()}


def _spring(status, **states):
    return {"status": status, "components": _named(**states)}


def _check(name, status, **fields):
    return {
        "Node": "n1",
        "CheckID": f"id-{name}",
        "Name": name,
        "Status": status,
        "Output": "hunter2",
        **fields,
    }


def _product(name, status, group=None, **fields):
    return {"id": f"{group}-{name}", "name": name, "status": status, "group_id": group, **fields}


def _statuspage(indicator, *components):
    status = {"status": {"indicator": indicator, "description": "hunter2"}} if indicator else {}
    return {
        "page": {"id": "p1", "name": "Pay"},
        **status,
        **({"components": components} if components else {}),
    }


def _regions(europe, america, outside="operational"):
    return _statuspage(
        "major",
        _product("Europe", europe, id="eu", group_id=None) | {"group": True},
        _product("America", america, id="us", group_id=None) | {"group": True},
        _product("Card  payments ", europe, "eu"),
        _product("Card payments", america, "us"),
        _product("API", america, "us"),
        _product("API", outside),
        _product("Dashboard", "major_outage"),
    )


def _airflow(scheduler="healthy", **others):
    optional = {"triggerer": None, "dag_processor": None, **others}
    return _named(metadatabase="healthy", scheduler=scheduler, **optional)


def _laravel(**states):
    checks = [
        {"name": name, "label": f"The {name}", "notificationMessage": "hunter2", "status": state}
        for name, state in states.items()
    ]
    return {"finishedAt": 1767226080, "checkResults": checks}


def _dropwizard(*, is_critical=True, **flags):
    return [
        {"name": name, "healthy": flag, "type": "READY", "critical": is_critical}
        for name, flag in flags.items()
    ]


CHECKS = [_check("db", "passing"), _check("redis", "critical")]
SAMPLES = {
    "Spring": _spring("DOWN", db="UP", redis="DOWN"),
    "Spring with a BOM": "\ufeff\n" + json.dumps(_spring("DOWN", db="UP", redis="DOWN"), indent=2),
    "Spring with its own status": _spring("FATAL", db="UP", redis="FATAL"),
    "Spring 2.0": {"status": "OUT_OF_SERVICE", "details": _named(db="UP", redis="OUT_OF_SERVICE")},
    "Spring 1": {"status": "DOWN", **_named(db="UP", redis="DOWN")},
    "MicroProfile": {
        "status": "DOWN",
        "checks": [{"name": "db", "status": "UP"}, {"name": "redis", "status": "DOWN"}],
    },
    "MicroProfile 1": {
        "outcome": "DOWN",
        "checks": [{"name": "db", "state": "UP"}, {"name": "redis", "state": "DOWN"}],
    },
    "ASP.NET": {"status": "Unhealthy", "results": _named(db="Healthy", redis="Unhealthy")},
    "ASP.NET's report": {
        "Status": "Unhealthy",
        "Entries": {"db": {"Status": "Healthy"}, "redis": {"Status": "Unhealthy"}},
    },
    "health+json": {
        "status": "fail",
        "checks": {
            "db": [{"status": "pass"}],
            "redis": [{"status": "pass"}, {"status": "fail"}],
            "uptime": [{"observedValue": 3}],
        },
    },
    "Terminus": {"status": "error", "info": _named(db="up"), "details": _named(db="up", redis="down")},
    "Terminus with data of its own": {
        "status": "error",
        "details": {**_named(db="up"), "redis": {"status": "down", "details": _named(hunter2="down")}},
    },
    "Elasticsearch's report": {"status": "red", "indicators": _named(db="green", redis="red")},
    "readyz": "[+]db ok\r\n[+]log excluded: ok\r\n[-]redis failed: hunter2\r\nreadyz check failed\r\n",
    "etcd's readyz": "[+]db ok\n[-]redis failed: etcdserver: hunter2\n\n",
    "Consul's checks": CHECKS,
    "Consul's instances": [{"Node": {"Node": "n1"}, "Checks": CHECKS}],
    "Consul's instance": {"AggregatedStatus": "critical", "Checks": CHECKS},
    "Consul's agent": {one["CheckID"]: one for one in CHECKS},
    "Statuspage's summary": _statuspage(
        "major", _product("db", "operational"), _product("redis", "major_outage")
    ),
    "Statuspage's components": _statuspage(
        "", _product("db", "operational"), _product("redis", "major_outage")
    ),
    "Laravel": _laravel(db="ok", redis="failed"),
    "Laravel's crash": _laravel(db="ok", redis="crashed"),
    "Laravel's sorted list": {
        "finishedAt": 1,
        "checkResults": {"1": {"name": "db", "status": "ok"}, "0": {"name": "redis", "status": "failed"}},
    },
    "Vert.x": {
        "checks": [{"id": "db", "status": "UP"}, {"id": "redis", "status": "DOWN"}],
        "outcome": "DOWN",
    },
    "Dropwizard's map": {
        "db": {"healthy": True},
        "redis": {"healthy": False, "message": "hunter2", "pool": 3},
    },
    "Dropwizard's list": _dropwizard(db=True, redis=False),
    "Elasticsearch": {"cluster_name": "logs", "status": "red", "indices": _named(db="green", redis="red")},
}
BOTH = {"expect": "health != down", "warn": "health == up"}
GROUPED = {"status": "DOWN", "components": {"db": _spring("DOWN", main="UP", replica="DOWN")}}


@pytest.mark.parametrize("name", SAMPLES)
def test_each_format_names_the_component_and_nothing_else(name):
    result = _probe(503, SAMPLES[name])
    assert result.text == "HTTP 503: redis is down (1 other component is up)"
    assert [(one.name, one.state) for one in health.components_of(result.facts)] == [
        ("redis", "down"),
        ("db", "up"),
    ]
    assert "hunter2" not in repr(result)
    assert _probe(200, SAMPLES[name], expect=["health == down", "health.DB == up"]).opinion == "up"


@pytest.mark.parametrize(
    "body",
    [
        {"status": "error", "message": "no such user"},
        {"status": "ok", "results": [{"name": "job", "status": "error"}]},
        {"status": 503, "error": "Service Unavailable"},
        {"status": "red"},
        {"status": "fail", "data": {"title": "is required"}},
        {"name": "eth0", "state": "down"},
        {"status": "shipped", "checks": [{"name": "ann", "status": "fail"}]},
        [{"name": "ann", "status": "down"}],
        [{"name": "rex", "healthy": False}],
        {"rex": {"healthy": False, "age": 3}},
        {"healthy": False},
        {"page": 1, "components": [{"name": "pump", "status": "failed"}]},
        {"page": {"id": 7}, "components": [{"name": "hero", "status": "draft"}]},
        {"page": {"id": "p1"}, "incidents": [{"name": "Errors", "status": "resolved", "impact": "critical"}]},
        {"status": {"indicator": "critical"}},
        {"scheduler": {"status": "unhealthy"}},
        {"checkResults": [{"name": "credit", "status": "failed"}]},
        "error",
        "<html>Unhealthy",
        '{"status": "DOWN", "components": {',
        pytest.param("[" * 50_000, id="deep"),
    ],
)
def test_other_responses_are_not_health_documents(body):
    result = _probe(503, body)
    assert (result.text, result.facts.get("health")) == ("HTTP 503", None)


@pytest.mark.parametrize(
    ("body", "condition", "opinion"),
    [
        ("ok\n", "health == up", "up"),
        ({"status": "ok"}, "health == UP", "up"),
        ("Degraded", "health != down", "up"),
        ("<html>Log in", "health != down", "down"),
        ("", "not health == down", "down"),
        ([], "not health == down", "down"),
        (_spring("UP", db="UP"), "not health.bd == down", "down"),
        (_spring("UP", db="UP"), "health.bd != down", "down"),
        (_spring("UP", db="UP", mq="UNKNOWN"), "health == up", "up"),
        ({"status": "ON_FIRE"}, "health != down", "unknown"),
        ({"status": "ON_FIRE"}, "health == up", "down"),
        ({"status": "UNKNOWN"}, "health in up unknown", "up"),
        ({"status": "failed"}, "health != down", "down"),
        (_spring("UP", mq="UNKNOWN"), "health.mq in up unknown", "up"),
        ({"status": "UP", "components": {"mq": _spring("UP", a="UNKNOWN", b="UP")}}, "health.mq == up", "up"),
        ({"status": "UP", "checks": [{}] * 20_000}, "health == up", "unknown"),
        pytest.param("[+]a ok\n" * 20_000, "health == up", "unknown", id="many lines"),
        (GROUPED, "health.db.main == up", "up"),
        (GROUPED, "health.db == up", "down"),
        (_spring("UP", **{"disk or space": "UP"}), 'health["disk or space"] == up', "up"),
        ({"status": "warn", "checks": {"db:pool": [{"status": "warn"}]}}, "health.db == degraded", "up"),
        (CHECKS, "health.id-db == up", "up"),
        ({"status": "UP", "trace": "x" * 100_000}, "health == up", "up"),
        ({"status": "UP", "trace": "x" * 2_000_000}, "health == up", "unknown"),
    ],
)
def test_conditions(body, condition, opinion):
    assert _probe(200, body, expect=condition).opinion == opinion


@pytest.mark.parametrize(
    ("body", "state"),
    [
        (_statuspage("none"), "up"),
        (_statuspage("minor"), "degraded"),
        (_statuspage("maintenance"), "degraded"),
        (_statuspage("major"), "down"),
        (_statuspage("critical"), "down"),
        (_statuspage("apocalyptic"), "unknown"),
        (_statuspage("", _product("API", "operational")), "up"),
        (_statuspage("", _product("API", "degraded_performance")), "degraded"),
        (_statuspage("", _product("API", "partial_outage")), "degraded"),
        (_statuspage("", _product("API", "under_maintenance")), "degraded"),
        (_statuspage("", _product("API", "full_outage")), "down"),
        (_airflow(), "up"),
        (_named(metadatabase="healthy", scheduler="healthy"), "up"),
        (_airflow(dag_processor="unhealthy"), "down"),
        (_airflow(None), "unknown"),
        (_laravel(db="ok", backups="skipped"), "up"),
        (_laravel(db="warning", backups="skipped"), "degraded"),
        (_laravel(backups="skipped"), "unknown"),
        (_laravel(), "unknown"),
        ({"deadlocks": {"healthy": True, "duration": 0}}, "up"),
        (_dropwizard(db=True), "up"),
        (_dropwizard(db=True) + _dropwizard(mail=False, is_critical=False), "degraded"),
        (_dropwizard(db=False) + _dropwizard(mail=False, is_critical=False), "down"),
    ],
)
def test_the_state_is_read_with_and_without_a_condition(body, state):
    plain = _probe(200, body)
    assert (plain.opinion, plain.facts["health"]) == ("degraded" if state == "down" else "up", state)
    assert bool(health.ignored_health_warning(plain)) is (state == "degraded")
    assert _probe(200, body, expect=f"health == {state}").opinion == "up"


@pytest.mark.parametrize(
    ("body", "condition", "opinion"),
    [
        (_airflow(), "health.triggerer != down", "down"),
        (_laravel(db="ok", backups="skipped"), "health.backups != down", "unknown"),
        (_laravel(db="ok", backups="failed"), 'health["the db"] == up', "up"),
        ({"healthy": True}, "health == up", "up"),
        ({"healthy": False}, "health != down", "down"),
        ({"healthy": True, "db": {"healthy": False}}, "health != down", "down"),
        ({"healthy": False, "components": [{"name": "db", "status": "up"}]}, "health != down", "down"),
        ({"pool": {"healthy": True, "idle": 3}}, "health == up", "up"),
        ({}, "health != down", "down"),
    ],
)
def test_conditions_on_documents_without_a_status(body, condition, opinion):
    assert _probe(200, body, expect=condition).opinion == opinion


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("Europe.Card payments", ""),
        ("europe", ""),
        ("eu-Card  payments ", ""),
        ("API", ""),
        ("America.API", "America.API is down"),
        ("Card payments", "America.Card payments is down (1 other component is up)"),
        ("America", "America.API and America.Card payments are down"),
        ("Cards", 'health["Cards"] is missing (expected anything but down)'),
    ],
)
def test_only_the_named_component_of_a_status_page_counts(name, reason):
    result = _probe(200, _regions("operational", "major_outage"), expect=f'health["{name}"] != down')
    assert result.opinion == ("down" if reason else "up")
    assert result.text == reason or not reason
    assert "Dashboard" not in result.text
    assert not health.ignored_health_warning(result)
    assert ("Dashboard" in result.facts[health.LIST_FACT]) is ("missing" in reason)


def test_the_last_component_of_the_largest_status_page_is_found():
    others = (_product(f"City {n}", "partial_outage", description="x" * 400) for n in range(1_099))
    page = _statuspage("minor", *others, _product("Zurich", "major_outage"))
    assert _probe(200, page, expect="health.Zurich != down").text.startswith("Zurich is down")


DENY = {"X-Consul-Default-Acl-Policy": "deny"}
TOKEN = {"headers": {"X-Consul-Token": "0123456789"}}


@pytest.mark.parametrize(
    ("path", "status", "keys", "opinion"),
    [
        ("/v1/health/state/critical", 200, {}, "up"),
        ("/consul/v1/health/state/warning?dc=eu", 200, {}, "up"),
        ("/v1/health/state/critical", 500, {}, "down"),
        ("/v1/health/state/passing", 200, {}, "down"),
        ("/v1/health/service/shop?passing", 200, {}, "down"),
        ("/v1/health/checks/critical", 200, {}, "down"),
        ("/v1/health/state/critical", 200, {"sent": DENY}, "unknown"),
        ("/v1/health/state/critical", 200, {"sent": DENY, **TOKEN}, "up"),
        (
            "/v1/health/state/critical",
            200,
            {"sent": {"X-Consul-Results-Filtered-By-ACLs": "true"}, **TOKEN},
            "unknown",
        ),
    ],
)
def test_consuls_empty_list_is_up_only_where_it_means_no_failure(path, status, keys, opinion):
    assert _probe(status, "[]\n", path=path, expect="health != down", **keys).opinion == opinion


def test_consuls_list_fills_and_empties():
    answers = [(200, []), (200, CHECKS[1:]), (200, [])]
    results = _probes(answers, path="/v1/health/state/critical", expect="health != down")
    assert [one.opinion for one in results] == ["up", "down", "up"]


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("jdbc:sqlserver://db;user=sa;password=hunter2", "jdbc:sqlserver:***"),
        ("jdbc:sqlserver://db;password={a?b@hunter2}", "jdbc:sqlserver:***"),
        ("jdbc:oracle:thin:scott/hunter2@localhost:1521:xe", "jdbc:oracle:***"),
        ("jdbc:teradata://db/USER=sa,PASSWORD=hunter2", "jdbc:teradata:***"),
        ("jdbc:mysql://db/shop?password=a hunter2", "jdbc:mysql://db/shop?***"),
        ("amqp://app:hunter2/#?x@mq", "amqp://***"),
        (f"redis://app:{'hunter2' * 50}@cache", "redis://***"),
        ("Server=db;Uid=sa;Pwd=hunter2", "***"),
        ("host=db password = 'hunter2'", "***"),
        ("cache:6379,password=hunter2", "***"),
        ("app:hunter2@tcp(db:3306)/shop", "***"),
        ('{"password": "hunter2"}', "***"),
        ("https://hooks.example.com/in/hunter2hunter2", "https://hooks.example.com/in/***"),
        *(
            (name, name)
            for name in ("jdbc:postgresql://db:5432/shop", "rabbit@mq1", "Password reset", "topic=orders")
        ),
    ],
)
def test_a_name_that_could_hold_a_password_is_not_shown(name, shown):
    body = {"status": "DOWN", "details": {"jdbc": {"status": "DOWN", "details": _named(**{name: "DOWN"})}}}
    grouped, alone = _probe(503, body), _probe(503, [_check(name, "critical")])
    assert (grouped.text, alone.text) == (f"HTTP 503: jdbc.{shown} is down", f"HTTP 503: {shown} is down")
    assert _probe(200, body, expect=f"""health["jdbc.{shown}"] == down""").opinion == "up"
    by_path = _probe(200, body, expect="json.details.jdbc.details[*].status == UP")
    assert "hunter2" not in repr((grouped, alone, by_path))


@pytest.mark.parametrize("condition", ["health == green", "health.* == up", "healthy == up", "health > 1"])
def test_mistaken_conditions_are_refused(condition):
    with pytest.raises(InvalidValue):
        parse_condition(condition, "http")


@pytest.mark.parametrize(
    ("status", "body", "keys", "text"),
    [
        (503, GROUPED, {}, "HTTP 503: db.replica is down (1 other component is up)"),
        (503, {"status": "OUT_OF_SERVICE", "details": {"status": "red"}}, {}, "HTTP 503"),
        (503, {"status": "DOWN", "checks": [{}] * 20_000}, {"expect": "health != down"}, "HTTP 503"),
        (503, {"status": "DOWN"}, {}, "HTTP 503"),
        (200, {"status": "DOWN"}, BOTH, "health is down (expected anything but down)"),
        (
            200,
            {"n": 9},
            {"expect": "json.n < 8", "warn": ["json.n < 5", "status == 204"]},
            "json.n is 9 (limit 8); status 200 (expected 204)",
        ),
        (
            200,
            _spring("DOWN", db="DOWN"),
            {"expect": "health.DB != down", "warn": "health.DB == up"},
            "db is down",
        ),
        (
            200,
            _spring("DOWN", db="DOWN"),
            {"expect": "health.b == up"},
            "db is down; health.b is missing (expected up)",
        ),
        (503, {"status": "DOWN", "checks": [{"status": "DOWN"}]}, {}, "HTTP 503"),
        (
            503,
            {
                "outcome": "DOWN",
                "checks": [{"id": "db", "status": "DOWN", "checks": [{"id": "eu", "status": "DOWN"}]}],
            },
            {},
            "HTTP 503: db.eu is down",
        ),
        (
            200,
            _airflow("unhealthy"),
            {"expect": "health != down"},
            "scheduler is down (1 other component is up)",
        ),
        (503, {"status": "ON_FIRE"}, {"expect": "health != down"}, "HTTP 503"),
        (502, "<html>Bad gateway", {"expect": "health.db == up"}, "HTTP 502"),
        (503, _spring("DOWN", **{"http://pay/?k=s3c": "DOWN"}), {}, "HTTP 503: http://pay/?*** is down"),
        (
            503,
            _spring("DOWN", **{"x" * 76 + "s3cret-token": "DOWN"}),
            {"auth": {"bearer": "s3cret-token"}},
            f"HTTP 503: {'x' * 76}*** is down",
        ),
        (503, _spring("DOWN", b="DOWN", a="DOWN", c="WARN"), {}, "HTTP 503: a and b are down, c is degraded"),
        (
            503,
            [
                _check("alive", "critical", ServiceName="web"),
                _check("alive", "passing", ServiceName="api", Node="n2"),
            ],
            {},
            "HTTP 503: alive of web on n1 is down (1 other component is up)",
        ),
        (
            503,
            _spring("DOWN", db="DOWN"),
            {"expect": "status == 200"},
            "db is down; status 503 (expected 200)",
        ),
        (
            200,
            _spring("DEGRADED", db="DOWN"),
            {"warn": "health == up"},
            "db is down",
        ),
        (
            200,
            _spring("UP", mail="DOWN"),
            {"expect": "status == 204"},
            "status 200 (expected 204); mail is down",
        ),
        (503, _spring("DOWN", **{"a\n\x1b\u202eb": "DOWN"}), {}, "HTTP 503: a b is down"),
        (
            503,
            _spring("DOWN", **{"as s3cret-token": "DOWN"}),
            {"auth": {"bearer": "s3cret-token"}},
            "HTTP 503: as *** is down",
        ),
    ],
)
def test_reasons(status, body, keys, text):
    result = _probe(status, body, **keys)
    assert result.text == text
    assert "s3c" not in repr(result)


@pytest.mark.parametrize(
    ("condition", "opinion"),
    [
        ("not body contains Fatal", "unknown"),
        ("not body ~ Fatal", "unknown"),
        ("body != Fatal", "unknown"),
        ("body contains Welcome", "down"),
        ("body ~ Welcome", "down"),
        ("not json.error exists", "down"),
        ("health != down", "down"),
    ],
)
def test_a_response_to_head_proves_nothing_about_the_body(condition, opinion):
    results = _probes([(200, ""), (503, "")], method="HEAD", expect=["status == 200", condition])
    assert [one.opinion for one in results] == [opinion, "down"]
    assert "a response to HEAD has no body" in results[0].text


def test_the_failing_component_is_found_among_many():
    result = _probe(503, _spring("DOWN", **{f"c{n}": "UP" for n in range(999)}, zoo="DOWN"))
    listed = health.components_of(result.facts)
    assert result.text == "HTTP 503: zoo is down (999 other components are up)"
    assert (listed[0].name, len(listed), result.facts["health.unlisted"]) == ("zoo", 200, 800)


@pytest.mark.parametrize(
    ("path", "body", "opinion"),
    [
        ("/", {"status": "DOWN"}, "degraded"),
        ("/", {"status": "DOWN", "groups": ["liveness"]}, "degraded"),
        ("/", {"cluster_name": "logs", "status": "red", "number_of_nodes": 3}, "degraded"),
        ("/", "Unhealthy", "degraded"),
        ("/healthz", {"status": "error", "db": "refused"}, "degraded"),
        ("/api/health?full=1", {"healthy": False}, "degraded"),
        ("/health/ready", "DOWN\n", "degraded"),
        ("/monitoring/health_check", {"healthy": False, "issues": ["mail"]}, "degraded"),
        ("/monitoring/health_check", {"healthy": True, "issues": []}, "up"),
        ("/health", {"status": "DOWN", "trace": "x" * 100_000}, "degraded"),
        ("/v1/health/service/shop?passing", [], "degraded"),
        ("/v1/health/state/critical", [], "up"),
        ("/health", {"status": "starting"}, "up"),
        ("/health", "<h1>Down</h1>", "up"),
        ("/health/claims/7", {"status": "failed"}, "up"),
        ("/ports/1", {"name": "eth0", "status": "down"}, "up"),
        ("/ports/1", {"id": 1, "status": "down", "link": {"status": "down"}}, "up"),
        ("/builds/7", {"status": "failed", "checks": [{"name": "lint", "status": "failed"}]}, "up"),
        ("/search", {"status": "fail", "message": "the query is missing"}, "up"),
        ("/orders/7", {"status": "error"}, "up"),
    ],
)
def test_a_health_document_that_says_down_degrades_and_another_api_does_not(path, body, opinion):
    assert _probes([(200, body)], path=path)[0].opinion == opinion


@pytest.mark.parametrize(
    ("keys", "opinion"),
    [
        ({"expect": ["status == 200", "time < 1m"]}, "degraded"),
        ({"warn": "time < 1m"}, "degraded"),
        ({"warn": "health.db == up"}, "up"),
        ({"warn": "health in up degraded down unknown"}, "up"),
        ({"expect": "json.components.db.status == UP"}, "up"),
        ({"expect": "body contains db"}, "up"),
    ],
)
def test_only_a_condition_on_the_document_overrules_it(keys, opinion):
    result = _probe(200, _spring("DOWN", db="UP", mail="DOWN"), **keys)
    assert result.opinion == opinion
    reason = "its health document says down: mail is down (1 other component is up)"
    assert (result.text == reason) is (opinion == "degraded")


@pytest.mark.parametrize(
    ("good", "bad"),
    [
        ({"health": "true"}, {"health": "false"}),
        ({"padding": "x" * 2_000, "status": "UP"}, {"padding": "x" * 2_000, "status": "DOWN"}),
    ],
)
def test_the_first_document_that_says_down_is_noticed(good, bad):
    """The request ids make the probe compare only the states."""
    answers = [
        (200, one | {"request": name}) for name, one in zip("abcd", (good, good, good, bad), strict=True)
    ]
    assert [one.opinion for one in _probes(answers, path="/health")] == ["up", "up", "up", "degraded"]


def test_the_health_document_of_a_step_does_not_fail_the_login():
    async def run():
        async with HttpServer({"/": http(200), "/health": http(200, b"Unhealthy")}) as server:
            service = service_from_url(server.url(), options={"before": [{"url": server.url("/health")}]})
            return await probe_once(service.target)

    assert asyncio.run(run()).opinion == "up"


@pytest.mark.parametrize(
    ("body", "key", "line", "opinion"),
    [
        ("Degraded", "warn", "health == up", "degraded"),
        ({"id": "eth0", "status": "down"}, "expect", "health != down", "down"),
        (_spring("UP", **{"mail server": "DOWN"}), "warn", 'health["mail server"] == up', "degraded"),
    ],
)
def test_a_service_keeps_its_status_until_the_suggested_line_is_added(body, key, line, opinion):
    before, after = _probe(200, body), _probe(200, body, **{key: line})
    assert (before.opinion, after.opinion) == ("up", opinion)
    assert health.ignored_health_warning(before).endswith(f"add `{line}` to `{key}`")
    assert not health.ignored_health_warning(after)


@pytest.mark.parametrize(
    "name", ['queue "a"', "ann's", "a  b", "x" * 100, "http://pay/?k=1", "a[0] == b", "a\\b c"]
)
def test_the_suggested_line_works_for_any_name(name):
    broken, healthy = (_spring("UP", **{name: state}) for state in ("DOWN", "UP"))
    line = health.ignored_health_warning(_probe(200, broken)).split("`")[1]
    assert [one.opinion for one in _probes([(200, broken), (200, healthy)], warn=line)] == ["degraded", "up"]


@pytest.mark.parametrize(
    ("name", "short"),
    [
        ("redis", "HTTP 503: redis is down"),
        ("Database connections health check", "Database connections health check is down"),
    ],
)
def test_a_short_reason_keeps_the_component(name, short):
    path, body = "/" + "long" * 30, json.dumps(_spring("DOWN", db="UP", **{name: "DOWN"})).encode()

    async def run():
        async with HttpServer({"/": http(302, Location=path), path: http(503, body)}) as server:
            return [await probe_once(service_from_url(server.url(one)).target) for one in (path, "/")]

    direct, redirected = asyncio.run(run())
    assert "after a redirect" in redirected.text
    assert short_reason(direct.text) == short_reason(redirected.text) == short
    side = SideResult(name="primary", address="", opinion=direct.opinion, text=direct.text)
    assert side.reason.endswith(short)


def test_a_changed_state_shows_in_the_next_probe():
    padded = {"components": _named(**{f"c{n}": "UP" for n in range(50)})}
    bodies = [
        {**padded, "status": "UP"},
        {**padded, "status": "DOWN"},
        "Healthy",
        "Degraded",
        "[+]a ok\n",
        "[+]a ok\n[-]b failed\n",
        {},
    ]
    results = _probes([(200, body) for body in bodies])
    assert [one.facts.get("health") for one in results] == [
        "up",
        "down",
        "up",
        "degraded",
        "up",
        "down",
        None,
    ]


@pytest.mark.parametrize(
    ("condition", "later"),
    [
        ("health == up", json.dumps(_spring("UP", db1="UP"))[:-1]),
        ("health == up", {"cached": _spring("UP", db1="UP")}),
        ("health.db1 == up", _spring("UP", db2="UP")),
    ],
)
def test_a_condition_never_passes_on_an_earlier_document(condition, later):
    results = _probes([(200, _spring("UP", db1="UP")), (200, later)], expect=condition)
    assert [one.opinion for one in results] == ["up", "down"]


def test_a_changed_state_shows_at_once_among_changing_ids():
    states = {"a": "UP", "b": "UP", "c": "UP", "d": "DOWN"}
    results = _probes([(200, {**_spring("UP", db=state), "id": key}) for key, state in states.items()])
    assert [health.components_of(one.facts)[0].state for one in results] == ["up", "up", "up", "down"]


@pytest.mark.parametrize(
    ("healthy", "broken"),
    [
        (_statuspage("none"), _statuspage("major")),
        ({"db": {"healthy": True}}, {"db": {"healthy": False}}),
    ],
)
def test_a_changed_flag_or_indicator_shows_at_once_among_changing_texts(healthy, broken):
    def with_text(body, text):
        return 200, {name: {**member, "message": text} for name, member in body.items()}

    results = _probes([*(with_text(healthy, text) for text in "abc"), with_text(broken, "d")])
    assert [one.facts["health"] for one in results] == ["up", "up", "up", "down"]


def test_a_renamed_component_shows_in_the_end():
    results = _probes([(200, _spring("UP", db1="UP")), *[(200, _spring("UP", db2="UP"))] * (REUSED_MAX + 1)])
    assert health.components_of(results[-1].facts)[0].name == "db2"


def test_the_vote_follows_the_failing_component_without_more_probes():
    redis, db = _probes([(503, _spring("DOWN", redis="DOWN")), (503, _spring("DOWN", db="DOWN"))])
    track = Track(service_from_url("http://127.0.0.1/"), 0.0)
    track.take(redis, 1.0)
    track.take(redis, 2.0)
    first = track.vote(2.0)
    assert track.take(db, 3.0) is None
    assert (first.text, track.vote(3.0).text) == ("HTTP 503: redis is down", "HTTP 503: db is down")
    assert first.finding != track.vote(3.0).finding


KEYS = st.sampled_from(["status", "Status", "components", "checks", "Checks", "CheckID", "name", "Node", ""])
VALUES = st.recursive(
    st.none() | st.integers() | st.sampled_from(["UP", "DOWN", "warn"]) | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=20,
)


@given(VALUES)
def test_any_components_give_a_short_line(value):
    document = health_formats.of_json({"status": "DOWN", "components": value}, is_declared=True)
    text = health.summary(document.worst_first())
    assert "\n" not in text
    assert len(text) < 3 * health.NAME_MAX


FORMAT_KEYS = st.sampled_from(
    [
        "page",
        "id",
        "status",
        "indicator",
        "components",
        "group",
        "group_id",
        "name",
        "metadatabase",
        "scheduler",
        "checkResults",
        "healthy",
    ]
)


@given(
    st.recursive(
        st.none() | st.booleans() | st.sampled_from(["", "a", "major", "major_outage", "skipped"]),
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(FORMAT_KEYS, inner, max_size=6),
    )
)
def test_any_json_is_read_without_an_error(value):
    for whole in (value, {"page": {"id": 1}, "components": value}, {"checkResults": value}):
        health_formats.of_json(whole, is_declared=True)
