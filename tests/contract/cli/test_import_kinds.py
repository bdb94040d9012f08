"""Imported services are probed at real servers, and have the status that they had in the other tool."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from support.cli.kuma import Rows, imported
from support.cluster.manual import blocks, section
from support.ports import free_port
from support.probes.probing import PATIENCE_S, probe_once
from support.servers import mongodb, mosquitto, udp
from support.servers.docker_engine import proxied_engine
from support.servers.snmpd import COMMUNITY, UPS, USER, snmpd
from support.servers.targets import Authority

from watchtower.cli.main import main
from watchtower.config.loader import load
from watchtower.core.model import Result

Cases = dict[str, dict[str, Any]]
"""Monitors by name. A name begins with the expected status."""


def probed(path: Path, **trust: str) -> dict[str, Result]:
    """Probe each service of a file. Those that must not be down get more time, for a busy machine."""
    services = load(path, peer=None, environ={}).services

    async def probe_all() -> list[Result]:
        return await asyncio.gather(
            *(
                probe_once(
                    replace(one.target, **trust) if name.endswith("trusted") else one.target,
                    expect=one.expect,
                    warn=one.warn,
                    timeout_s=one.timeout_s if name.startswith("down") else PATIENCE_S,
                )
                for name, one in services.items()
            )
        )

    results = dict(zip(services, asyncio.run(probe_all()), strict=True))
    assert not {name: one.text for name, one in results.items() if not name.startswith(one.opinion)}
    return results


def from_kuma(
    folder: Path, shared: dict[str, Any], cases: Cases, ca: str = "", **tables: Rows
) -> tuple[dict[str, Result], str]:
    """The results and the report."""
    monitors = [{"name": name, **shared, **own} for name, own in cases.items()]
    config, report = imported(folder, monitors, **tables)
    assert list(config["services"]) == list(cases), report
    return probed(folder / "out.yaml", ca=ca), report


def partly(report: str) -> set[str]:
    """The monitors of which something is reported as lost."""
    return {line.split('"')[1] for line in report.splitlines() if line.startswith('- monitor "')}


def condition(variable: str, operator: str, value: str) -> dict[str, str]:
    entry = {"variable": variable, "operator": operator, "value": value}
    return {"conditions": json.dumps([entry]), "json_path": "level", "mqtt_success_message": "unused"}


def test_mqtt(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    broker = mosquitto.mosquitto(tmp_path, authority)
    login = {"mqtt_username": "probe", "mqtt_password": mosquitto.PASSWORD}
    shared = {"type": "mqtt", "hostname": "127.0.0.1", "port": broker.port, "interval": 3, **login}
    shared |= {"mqtt_topic": "pump/state", "mqtt_check_type": "keyword"}
    query = {"mqtt_check_type": "json-query", "json_path": "on", "json_path_operator": "!="}
    tls = {"hostname": "mqtts://localhost", "port": broker.tls_port}
    cases: Cases = {
        "up-any": {},
        "up-wildcard": {"mqtt_topic": "pump/#"},
        "up-keyword": {"mqtt_success_message": '"on": true'},
        "down-keyword": {"mqtt_success_message": "false"},
        "down-silent": {"mqtt_topic": "other"},
        "down-password": {"mqtt_password": "mistyped"},
        "up-query": query | {"expected_value": "true"},
        "down-query": query | {"expected_value": "false"},
        "up-lost-query": query | {"json_path": "$sum(level)", "expected_value": "7"},
        "up-level": condition("json_value", "gt", "5"),
        "down-level": condition("json_value", "lt", "5"),
        "up-message": condition("message", "not_contains", "error"),
        "down-message": condition("message", "starts_with", "on"),
        "up-lost-topic": condition("topic", "equals", "pump/state"),
        "up-trusted": tls,
        "down-certificate": tls,
        "up-lost-ws": {
            "hostname": "ws://127.0.0.1",
            "port": broker.websocket_port,
            "mqtt_websocket_path": "mqtt",
        },
        "down-lost-ws": {"hostname": "ws://127.0.0.1"},
    }
    with broker.running(), broker.device() as device:
        device.retain("pump/state", '{"on": true, "level": 7}')
        results, report = from_kuma(tmp_path, shared, cases, ca=str(authority.ca_file))
        # Kuma 1 compares the whole message.
        del shared["mqtt_check_type"]
        whole = {"mqtt_success_message": '{"on": true, "level": 7}'}
        (tmp_path / "old").mkdir()
        from_kuma(tmp_path / "old", shared, {"up-whole": whole, "down-part": {"mqtt_success_message": "on"}})
    assert partly(report) == {name for name in cases if "lost" in name}
    assert mosquitto.PASSWORD not in report + repr(results)


def test_snmp(tmp_path: Path) -> None:
    def value(number: int, operator: str, expected: str) -> dict[str, str]:
        return {"snmp_oid": f"{UPS}.{number}.0", "json_path_operator": operator, "expected_value": expected}

    values = {
        f"{UPS}.1.0": "integer 2",
        f"{UPS}.2.0": 'octet_str "10.42"',
        f"{UPS}.3.0": 'octet_str "on line"',
    }
    cases: Cases = {
        "up-number": {},
        "up-v1": {"snmp_version": "1"},
        "up-v3": {"snmp_version": "3", "snmp_v3_username": USER},
        "down-v3": {"snmp_version": "3", "snmp_v3_username": "other"},
        "down-number": value(1, "==", "3"),
        "up-not": value(1, "!=", "3"),
        "up-load": value(2, ">", "3"),
        "down-load": value(2, "<", "3"),
        "up-load-exactly": value(2, "==", "10.42"),
        "up-text": value(3, "==", "on line"),
        "down-text": value(3, "!=", "on line"),
        "up-part": value(3, "contains", "line"),
        "down-missing": value(9, "!=", "off"),
        "down-missing-v1": value(9, "!=", "off") | {"snmp_version": "1"},
        "up-uptime": value(0, ">=", "0") | {"snmp_oid": "1.3.6.1.2.1.1.3.0"},
        "up-oid": value(0, "==", "1.3.6.1.4.1.8072.3.2.10") | {"snmp_oid": "1.3.6.1.2.1.1.2.0"},
        "up-lost-query": {"json_path": "$ / 10"},
        "up-lost-text": value(3, "!=", "Störung"),
        "down-upside-down": {"upside_down": 1},
        "up-upside-down": value(1, "==", "3") | {"upside_down": 1},
    }
    with snmpd(tmp_path, values) as port:
        shared = {"type": "snmp", "hostname": "127.0.0.1", "port": port, "radius_password": COMMUNITY}
        shared |= {"json_path": "$", "timeout": 20, **value(1, "==", "2")}
        results, report = from_kuma(tmp_path, shared, cases)
        (tmp_path / "silent").mkdir()
        wrong = {"down-community": value(3, "==", "on line") | {"radius_password": "mistyped", "timeout": 3}}
        silent, _ = from_kuma(tmp_path / "silent", shared, wrong)
    assert silent["down-community"].text.startswith("Timeout: No Response from")
    assert partly(report) == {name for name in cases if "lost" in name}
    assert COMMUNITY not in report + repr(results)


def test_docker(tmp_path: Path) -> None:
    names = ("up-healthy", "degraded-between-crashes", "down-paused", "down-removed")
    cases = {name: {"docker_container": name.partition("-")[2]} for name in names}
    with proxied_engine(tmp_path) as proxy:
        hosts = [{"docker_type": "tcp", "docker_daemon": f"tcp://{proxy}"}]
        from_kuma(tmp_path, {"type": "docker", "docker_host": 1}, cases, docker_host=hosts)
    (tmp_path / "recipe.yaml").write_text(*blocks(section("guide/probes.md", "Docker containers"), "yaml"))
    recipe = load(tmp_path / "recipe.yaml", peer=None, environ={}).services["shop-container"]
    service = load(tmp_path / "out.yaml", peer=None, environ={}).services["up-healthy"]
    assert (service.expect, service.warn) == (recipe.expect, recipe.warn)


@pytest.mark.full
def test_mongodb(tmp_path: Path) -> None:
    with mongodb.replica_set({"priority": 0}) as (primary, secondary):
        url = mongodb.url_of(secondary, primary, options="replicaSet=rs0")
        cases: Cases = {
            "up-set": {"json_path": "$", "database_query": '{"ping": 1}'},
            "up-lost-command": {"database_query": '{"dbStats": 1}'},
            "up-lost-member": {
                "database_connection_string": mongodb.url_of(secondary, options="directConnection=true")
            },
            "down-password": {"database_connection_string": url.replace(mongodb.PASSWORD, "mistyped")},
        }
        results, report = from_kuma(tmp_path, {"type": "mongodb", "database_connection_string": url}, cases)
    assert partly(report) == {name for name in cases if "lost" in name}
    assert mongodb.PASSWORD not in report + repr(results)


def test_ntp_and_games(tmp_path: Path) -> None:
    answers = {
        b"\x1b" + bytes(47): b"\x1c\x04" + bytes(46),
        b"\xff\xff\xff\xffTSource Engine Query\0": b"\xff\xff\xff\xffA\1\2\3\4",
    }
    with udp.server(answers.get) as url, udp.server(lambda data: data) as echo:
        shared = {"hostname": "127.0.0.1", "port": int(url.rpartition(":")[2]), "game": "rust"}
        shared |= {"gamedig_given_port_only": 1}
        other = {"port": int(echo.rpartition(":")[2])}
        cases: Cases = {
            "up-lost-ntp": {"type": "ntp"},
            "down-lost-stratum": {"type": "ntp", "ntp_stratum_threshold": 4},
            "down-lost-echo": {"type": "ntp", **other},
            "up-game": {"type": "gamedig"},
            "down-echo": {"type": "gamedig", **other},
            "down-closed": {"type": "gamedig", "port": free_port()},
        }
        _, report = from_kuma(tmp_path, shared, cases)
    assert partly(report) == {name for name in cases if "lost" in name}


def test_udp_of_gatus(tmp_path: Path) -> None:
    body = "pïng \\ hunter2\n"
    with udp.server({body.encode(): b"pong 1\n"}.get) as url:
        cases = {
            "up-answer": {},
            "up-body": {"conditions": ["[BODY] == pat(pong*)", "[BODY] == pong 1"]},
            "down-body": {"conditions": ["[BODY] == ready"]},
            "down-silent": {"body": "other", "client": {"timeout": "1s"}},
            "empty": {"body": ""},
            "inverted": {"conditions": ["[CONNECTED] == false"]},
        }
        shared = {"url": url, "body": body, "conditions": ["[CONNECTED] == true"]}
        endpoints = [{"name": name, **shared, **own} for name, own in cases.items()]
        (tmp_path / "gatus.yaml").write_text(json.dumps({"endpoints": endpoints}))
        result = CliRunner().invoke(main, ["import", "gatus", str(tmp_path / "gatus.yaml")])
        (tmp_path / "out.yaml").write_bytes(result.stdout_bytes)
        assert list(probed(tmp_path / "out.yaml")) == list(cases)[:4]
    assert partly(result.stderr) == {"empty", "inverted"}
    assert "hunter2" not in result.stderr
