"""Which conditions replace the default check of the status, against real servers of each kind."""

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
@pytest.mark.parametrize(("status", "has_hint"), [(401, True), (404, True), (500, False), (503, False)])
def test_a_time_limit_accepts_no_error_status(scheme: str, status: int, has_hint: bool) -> None:
    """Somebody may expect a client error, so its reason has the condition for that."""
    result = _answering(scheme, status, expect=FAST)
    assert (result.opinion, result.kind) == (DOWN, ResultKind.STATUS)
    assert f"HTTP {status}" in result.text
    assert result.text.endswith(f"; if that is intended, expect `status == {status}`") is has_hint
    assert _answering(scheme, status, expect=[FAST, f"status == {status}"]).opinion is UP


@pytest.mark.parametrize("status", [404, 503])
def test_the_reason_of_an_error_page_is_its_status(status: int) -> None:
    assert _answering("http", status, expect="body contains Welcome").text == f"HTTP {status}"


def test_the_status_of_a_step_counts() -> None:
    async def run(*expect: str) -> Result:
        async with HttpServer({"/": http(200, b"ok"), "/login": http(403, b"ok")}) as server:
            url = f"http://127.0.0.1:{server.port}/"
            return await _probe(url, before=[{"url": f"{url}login", "expect": list(expect)}])

    hint = "if that is intended, expect `status == 403`"
    assert asyncio.run(run("body == ok")).text == f"step 1, GET /login: HTTP 403; {hint}"
    assert asyncio.run(run("body == ok", "status == 403")).opinion is UP


@pytest.mark.parametrize(
    ("keys", "opinion"),
    [
        ({"expect": ["time.first_byte < 5m", "ip in 127.0.0.0/8 or not time.connect > 5m"]}, DOWN),
        ({"expect": FAST, "warn": "body contains other"}, DOWN),
        ({"warn": "status == 200"}, DOWN),
        ({"expect": FAST, "warn": "status == 200"}, DEGRADED),
        ({"expect": [FAST, "status == 503"]}, UP),
        ({"expect": [FAST, "body == ok"]}, DOWN),
        ({"expect": "header.content-length exists"}, DOWN),
        ({"expect": f"status == 200 or {FAST}"}, UP),
    ],
)
def test_only_a_condition_on_the_status_replaces_its_check(keys: dict[str, Any], opinion: Opinion) -> None:
    """The server answers 503."""
    assert _answering("http", 503, **keys).opinion is opinion


def test_a_condition_on_the_certificate(tmp_path: Path) -> None:
    authority, keys = Authority(tmp_path), {"verify": "false", "expect": "cert.expires > 1s"}
    assert [_answering("https", status, authority, **keys).opinion for status in (200, 401)] == [UP, DOWN]


@pytest.mark.parametrize(
    ("rcode", "expect", "opinion"),
    [
        ("SERVFAIL", FAST, DOWN),
        ("REFUSED", FAST, DOWN),
        ("NOTIMP", FAST, DOWN),
        ("NXDOMAIN", FAST, DOWN),
        ("NXDOMAIN", "not answers contains 192.0.2.1", DOWN),
        ("NXDOMAIN", "not answers exists", UP),
        ("NXDOMAIN", "dns.rcode == NXDOMAIN", UP),
        ("NOERROR", FAST, DOWN),
        ("NOERROR", "dns.rcode == NOERROR", UP),
        ("REFUSED", "dns.rcode == REFUSED", UP),
    ],
)
def test_dns_response_codes(rcode: str, expect: str, opinion: Opinion) -> None:
    async def run() -> Result:
        async with DnsServer({"a.example": dns.rcode.from_text(rcode)}) as server:
            return await _probe(f"dns://{server.address}/a.example", expect=expect)

    result = asyncio.run(run())
    assert (result.opinion, result.facts["dns.rcode"]) == (opinion, rcode)


def test_grpc_statuses() -> None:
    """NOT_SERVING comes with the code OK, so a condition on the code does not accept it."""
    wanted = {"SERVING": UP, "NOT_SERVING": DOWN, "UNKNOWN": DOWN, "SERVICE_UNKNOWN": DOWN}
    with grpc_server({status: status for status in wanted}) as port:
        url = f"grpc://127.0.0.1:{port}"
        assert {name: probe_url(f"{url}/{name}", expect=FAST).opinion for name in wanted} == wanted
        assert probe_url(f"{url}/NOT_SERVING", expect="grpc.code in OK UNIMPLEMENTED").opinion is DOWN
        assert probe_url(f"{url}/NOT_SERVING", expect="grpc.status != UNKNOWN").opinion is UP


@pytest.mark.parametrize("code", ["UNAVAILABLE", "UNIMPLEMENTED"])
def test_grpc_codes(code: str) -> None:
    with grpc_server(servicer=Aborting(grpc.StatusCode[code], "no")) as port:
        url = f"grpc://127.0.0.1:{port}"
        assert probe_url(url, expect=FAST).opinion is DOWN
        assert probe_url(url, expect=f"grpc.code in OK {code}").opinion is UP


def test_a_program_that_reports_a_failure() -> None:
    """Only a condition on `exit` replaces the exit code."""
    assert probe_url("exec:/bin/sh -c 'exit 2'", expect=FAST).opinion is DOWN
