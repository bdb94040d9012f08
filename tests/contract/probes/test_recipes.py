"""The recipes of the guide for Docker and SNMP, taken from its text."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.cluster.manual import blocks, section
from support.ports import free_port
from support.probes.probing import probe_once, probe_url
from support.servers.docker_engine import SECRET, proxied_engine
from support.servers.snmpd import COMMUNITY, UPS, snmpd

from watchtower.cli.main import main
from watchtower.config.loader import load
from watchtower.core.model import Result

DOCKER, SNMP = "Docker containers", "SNMP"


def follow(folder: Path, heading: str, replaced: dict[str, str], **environ: str) -> Result:
    """Probe the service of a recipe, with the test's addresses in place of the examples."""
    (text,) = blocks(section("guide/probes.md", heading), "yaml")
    for written, own in replaced.items():
        assert written in text
        text = text.replace(written, own)
    (folder / "recipe.yaml").write_text(text)
    (service,) = load(folder / "recipe.yaml", peer=None, environ=environ).services.values()
    return asyncio.run(probe_once(service.target, expect=service.expect, warn=service.warn))


def check(result: Result, opinion: str, pattern: str, secret: str) -> None:
    assert result.opinion == opinion, result.text
    assert re.match(pattern, result.text), result.text
    assert secret not in repr(result)


@pytest.fixture(scope="module")
def proxy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with proxied_engine(tmp_path_factory.mktemp("proxy")) as address:
        yield address


@pytest.mark.parametrize(
    ("name", "opinion", "pattern"),
    [
        ("healthy", "up", "HTTP 200"),
        ("unchecked", "up", "HTTP 200"),
        ("deployed", "up", "HTTP 200"),
        ("recovered", "up", "HTTP 200"),
        ("starting", "degraded", 'json.State.Health.Status is "starting"'),
        ("between-crashes", "degraded", "json.RestartCount is 7"),
        ("unhealthy", "down", 'json.State.Health.Status is "unhealthy"'),
        ("restarting", "down", 'json.State.Status is "restarting"'),
        ("paused", "down", 'json.State.Status is "paused"'),
        ("exited", "down", 'json.State.Status is "exited"'),
        ("removed", "down", "status 404"),
    ],
)
def test_a_container(tmp_path: Path, proxy: str, name: str, opinion: str, pattern: str) -> None:
    result = follow(tmp_path, DOCKER, {"docker.internal:2375": proxy, "/shop/": f"/{name}/"})
    check(result, opinion, pattern, SECRET)
    for options in ([], ["--json"]):
        command = ["probe", "--config", str(tmp_path / "recipe.yaml"), "shop-container", *options]
        printed = CliRunner().invoke(main, command).output
        assert pattern.split(maxsplit=1)[0] in printed
        assert SECRET not in printed


def test_the_proxy_admits_only_the_peers(tmp_path: Path) -> None:
    with proxied_engine(tmp_path, allowed="127.0.0.2") as proxy:
        result = follow(tmp_path, DOCKER, {"docker.internal:2375": proxy, "/shop/": "/healthy/"})
    check(result, "down", "status 403", SECRET)


def test_the_proxy_passes_only_the_inspection(proxy: str) -> None:
    for method, path in (
        ("POST", "healthy/json"),
        ("POST", "healthy/stop"),
        ("GET", "healthy/logs"),
        ("GET", "json"),
    ):
        result = probe_url(f"http://{proxy}/containers/{path}", method=method, expect="status == 403")
        assert result.opinion == "up", result.text


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    values = {
        f"{UPS}.4.0": "integer 100",
        f"{UPS}.5.0": "integer 9",
        f"{UPS}.6.0": f'octet_str "{COMMUNITY}"',
    }
    with snmpd(tmp_path_factory.mktemp("snmpd"), values) as port:
        yield f"127.0.0.1:{port}"


@pytest.mark.parametrize(
    ("replaced", "opinion", "pattern"),
    [
        ({}, "up", "100$"),
        ({".4.0": ".5.0"}, "down", r"json is 9 \(.*50\)$"),
        ({".4.0": ".6.0"}, "down", r'json is "\*\*\*"'),
        ({".4.0": ".99.0"}, "down", 'body is "No Such Object'),
        ({".4.0": ".99.0", ", json >= 50": ""}, "down", 'body is "No Such Object'),
        ({f"{UPS}.4.0": "1.3.6.1.2.1.1.5.1", ", json >= 50": ""}, "down", 'body is "No Such Instance'),
        ({".4.0": ".99.0", "-v2c": "-v1"}, "down", f"Failed object: .{UPS}.99.0; exit is 2"),
        ({"/usr/bin/": "/missing/"}, "unknown", "/missing/snmpget: there is no such program"),
    ],
)
def test_an_oid(tmp_path: Path, agent: str, replaced: dict[str, str], opinion: str, pattern: str) -> None:
    result = follow(tmp_path, SNMP, {"ups.internal": agent, **replaced}, COMMUNITY=COMMUNITY)
    check(result, opinion, pattern, COMMUNITY)


@pytest.mark.parametrize("is_dead", [True, False], ids=["dead agent", "wrong community"])
def test_no_answer(tmp_path: Path, agent: str, *, is_dead: bool) -> None:
    """An agent ignores a request with a wrong community."""
    address, community = (f"127.0.0.1:{free_port()}", COMMUNITY) if is_dead else (agent, "mistyped")
    result = follow(tmp_path, SNMP, {"ups.internal": address}, COMMUNITY=community)
    check(result, "down", f"Timeout: No Response from {address}.; exit is 1", community)
