"""Which conditions replace a server's own report of failure, against real servers of each kind."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import dns.rcode
import grpc
import pytest
from support.probes.probing import probe_once, probe_url
from support.servers.rpc import Aborting, grpc_server
from support.servers.targets import Authority, DnsServer, HttpServer, http

from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result, ResultKind

UP, DEGRADED, DOWN = Opinion.UP, Opinion.DEGRADED, Opinion.DOWN
FAST = "time < 5m"


async def _probe(url: str, **keys: Any) -> Result:
    service = service_from_url(url, options=keys)
    return await probe_once(service.target, expect=service.expect, warn=service.warn)


def _answering(scheme: str, status: int, authority: Authority | None = None, **keys: Any) -> Result:
    async def run() -> Result:
        context = authority.context("localhost") if authority else None
        async with HttpServer({"/": http(status, b"ok")}, context) as server:
            return await _probe(f"{scheme}://localhost:{server.port}/", **keys)

    return asyncio.run(run())


@pytest.mark.parametrize("scheme", ["http", "ws"])
@pytest.mark.parametrize(
    ("status", "opinion"), [(401, UP), (404, UP), (499, UP), (500, DOWN), (503, DOWN), (599, DOWN)]
)
def test_a_time_limit_accepts_every_status_but_5xx(scheme: str, status: int, opinion: Opinion) -> None:
    """The failure is reported as it is without conditions."""
    result = _answering(scheme, status, expect=FAST)
    assert (result.opinion, result.kind) == (opinion, ResultKind.OK if opinion is UP else ResultKind.STATUS)
    assert f"HTTP {status}" in result.text


@pytest.mark.parametrize(
    ("keys", "opinion"),
    [
        ({"expect": ["time.first_byte < 5m", "ip in 127.0.0.0/8 or not time.connect > 5m"]}, DOWN),
        ({"expect": FAST, "warn": "body contains other"}, DOWN),
        ({"warn": "status == 200"}, DOWN),
        ({"expect": FAST, "warn": "status == 200"}, DEGRADED),
        ({"expect": [FAST, "status == 503"]}, UP),
        ({"expect": [FAST, "body == ok"]}, UP),
        ({"expect": "header.content-length exists"}, UP),
        ({"expect": f"status == 200 or {FAST}"}, UP),
    ],
)
def test_conditions_on_the_response_decide_alone(keys: dict[str, Any], opinion: Opinion) -> None:
    """The server answers 503."""
    assert _answering("http", 503, **keys).opinion is opinion


def test_a_condition_on_the_certificate(tmp_path: Path) -> None:
    """A page behind a login stays up."""
    authority, keys = Authority(tmp_path), {"verify": "false", "expect": "cert.expires > 1s"}
    assert [_answering("https", status, authority, **keys).opinion for status in (401, 502)] == [UP, DOWN]


@pytest.mark.parametrize(
    ("rcode", "expect", "opinion"),
    [
        ("SERVFAIL", FAST, DOWN),
        ("REFUSED", FAST, DOWN),
        ("NOTIMP", FAST, DOWN),
        ("NXDOMAIN", FAST, UP),
        ("NOERROR", FAST, UP),
        ("REFUSED", "dns.rcode == REFUSED", UP),
    ],
)
def test_dns_response_codes(rcode: str, expect: str, opinion: Opinion) -> None:
    """That a name has no record is an answer, and no failure of the server."""

    async def run() -> Result:
        async with DnsServer({"a.example": dns.rcode.from_text(rcode)}) as server:
            return await _probe(f"dns://{server.address}/a.example", expect=expect)

    result = asyncio.run(run())
    assert (result.opinion, result.facts["dns.rcode"]) == (opinion, rcode)


def test_grpc_statuses() -> None:
    """A service that the server does not know is like HTTP 404."""
    wanted = {"SERVING": UP, "NOT_SERVING": DOWN, "UNKNOWN": DOWN, "SERVICE_UNKNOWN": UP}
    with grpc_server({status: status for status in wanted}) as port:
        url = f"grpc://127.0.0.1:{port}"
        assert {name: probe_url(f"{url}/{name}", expect=FAST).opinion for name in wanted} == wanted
        assert probe_url(f"{url}/NOT_SERVING", expect="grpc.code == OK").opinion is UP


@pytest.mark.parametrize(
    ("code", "opinion"),
    [("UNAVAILABLE", DOWN), ("INTERNAL", DOWN), ("UNIMPLEMENTED", UP), ("UNAUTHENTICATED", UP)],
)
def test_grpc_codes(code: str, opinion: Opinion) -> None:
    """A server that has no health service, or wants a login for it, may work well."""
    with grpc_server(servicer=Aborting(grpc.StatusCode[code], "no")) as port:
        result = probe_url(f"grpc://127.0.0.1:{port}", expect=FAST)
    assert (result.opinion, result.facts["grpc.code"]) == (opinion, code)


def test_a_program_that_reports_a_failure() -> None:
    """Only a condition on `exit` replaces the exit code."""
    assert probe_url("exec:/bin/sh -c 'exit 2'", expect=FAST).opinion is DOWN
