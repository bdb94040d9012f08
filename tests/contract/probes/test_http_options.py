"""Options of HTTP probes: CAs, credentials, proxies, resolvers and versions."""

from __future__ import annotations

import asyncio
import json
import ssl
from pathlib import Path
from typing import Any

import pytest
from support.core.builders import service
from support.ports import free_port
from support.probes.probing import PATIENCE_S, at_deadline, condition, probe_once
from support.servers.http2 import answer_http2
from support.servers.proxies import Proxy
from support.servers.targets import Authority, DnsServer, HttpServer, Listener, full_backlog, hang, http

from watchtower.clock import SystemClock
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.secret import Secret
from watchtower.probes.kinds.http import HttpTarget, OAuth2
from watchtower.probes.kinds.http import probe as http_probe
from watchtower.probes.net.curl import sent_certificate
from watchtower.probes.prober import Prober

SAYS_HI = condition("body contains hi", "body", "contains", "hi")


def see(
    context: ssl.SSLContext | None = None, *, host: str = "localhost", answer: bytes = b"", **options: Any
) -> Result:
    """Probe a server with the given options."""

    async def run() -> Result:
        async with HttpServer({"/": answer or http(200, b"hi")}, context) as server:
            return await probe_once(HttpTarget(url=server.url(host=host), **options))

    return asyncio.run(run())


def client_certificate(authority: Authority, folder: Path, name: str) -> str:
    """A PEM file with a certificate of `authority` and its key."""
    before = set(folder.glob("*.pem"))
    authority.context(name)
    return str((set(folder.glob("*.pem")) - before).pop())


def wants_certificate(authority: Authority) -> ssl.SSLContext:
    """A server's context that admits only clients of `authority`."""
    context = authority.context("localhost")
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority.ca_file)
    return context


def test_an_authority_of_its_own(tmp_path: Path) -> None:
    """`ca` is trusted in place of the system's authorities, and only by the service that names it."""
    authority = Authority(tmp_path)
    trusting = see(authority.context("localhost"), ca=str(authority.ca_file))
    assert (trusting.opinion, trusting.facts["cert.issuer"]) == (Opinion.UP, "CN=Test Authority")
    assert see(authority.context("localhost")).kind is ResultKind.TLS


def test_an_authority_is_read_once(tmp_path: Path) -> None:
    """A bundle is not parsed anew for every probe, not even when two take turns: a change counts later."""
    folders = [tmp_path / name for name in ("one", "two")]
    for folder in folders:
        folder.mkdir()
    authorities = [Authority(folder) for folder in folders]

    async def run() -> list[Opinion]:
        prober = Prober(SystemClock(), "a", lambda _: True)
        opinions = []
        servers = [HttpServer({"/": http(200)}, one.context("localhost")) for one in authorities]
        async with servers[0], servers[1]:
            for _ in range(2):
                for server, authority in zip(servers, authorities, strict=True):
                    target = HttpTarget(url=server.url(host="localhost"), ca=str(authority.ca_file))
                    result = await prober.probe(service("web", target), SystemClock().now().boot + PATIENCE_S)
                    opinions.append(result.opinion)
                for authority in authorities:
                    authority.ca_file.write_text("nonsense")
        await prober.close()
        return opinions

    assert asyncio.run(run()) == [Opinion.UP] * 4


def test_our_own_missing_files_say_nothing_about_the_service(authority: Authority, tmp_path: Path) -> None:
    """Authorities or a certificate that this peer cannot read make the probe unknown, not down."""
    context = authority.context("localhost")
    for key in ("ca", "cert"):
        options: dict[str, Any] = {key: str(tmp_path / "no.pem")}
        result = see(context, **options)
        assert (result.opinion, result.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE), result.text
        assert result.text.startswith("this peer cannot ")


def test_mutual_tls(authority: Authority, tmp_path: Path) -> None:
    pem = client_certificate(authority, tmp_path, "watchtower")
    assert see(wants_certificate(authority), cert=pem).opinion is Opinion.UP
    shut_out = see(wants_certificate(authority))
    assert shut_out.opinion is Opinion.DOWN
    assert shut_out.kind in (ResultKind.TLS, ResultKind.RESET), shut_out.text


def test_a_certificate_stays_with_its_origin(authority: Authority, tmp_path: Path) -> None:
    pem = client_certificate(authority, tmp_path, "watchtower")
    shown: list[bool] = []

    async def note(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        shown.append(bool(writer.get_extra_info("ssl_object").getpeercert()))
        await reader.readuntil(b"\r\n\r\n")
        writer.write(http(200))
        await writer.drain()

    def asking() -> ssl.SSLContext:
        context = wants_certificate(authority)
        context.verify_mode = ssl.CERT_OPTIONAL
        return context

    async def run() -> Result:
        async with Listener(note, asking()) as other:
            there = http(302, Location=other.url(host="localhost"))
            async with HttpServer({"/": there}, asking()) as first:
                return await probe_once(HttpTarget(url=first.url(host="localhost"), cert=pem))

    assert asyncio.run(run()).opinion is Opinion.UP
    assert shown == [False]


def test_the_second_probe_finds_the_certificate(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If libcurl discards a rejected certificate, it is fetched again without verification."""
    sent, calls = sent_certificate, []

    def forgetful(easy: Any) -> Any:
        calls.append(easy)
        return sent(easy) if len(calls) > 1 else None

    monkeypatch.setattr(http_probe, "sent_certificate", forgetful)
    result = see(authority.context("a.example"))
    assert result.text == "certificate is not for localhost but for a.example"
    assert len(calls) == 2


def test_another_address_under_the_same_name(authority: Authority) -> None:
    """`address` is connected to; Host, SNI and the certificate stay those of the URL."""
    heads: list[str] = []

    async def run() -> Result:
        async with HttpServer({"/": http(200)}, authority.context("shop.example")) as server:
            url = f"https://shop.example:{server.port}/"
            result = await probe_once(HttpTarget(url=url, address=("127.0.0.1", 0)))
            moved = await probe_once(
                HttpTarget(url="https://shop.example/", address=("localhost", server.port))
            )
            assert moved.opinion is Opinion.UP, moved.text
            heads.extend(server.heads)
            return result

    result = asyncio.run(run())
    assert (result.opinion, result.facts["ip"]) == (Opinion.UP, "127.0.0.1")
    assert "Host: shop.example:" in heads[0]
    assert "Host: shop.example\r\n" in heads[1]


def test_a_resolver_of_its_own() -> None:
    """The configured `resolver` is used, and its failures are DNS failures."""

    async def run(name: str, timeout_s: float = PATIENCE_S) -> Result:
        records = {"shop.example": ["A 127.0.0.1"], "txt.example": ["TXT hi"], "mute.example": None}
        async with DnsServer(dict(records)) as dns, HttpServer({"/": http(200)}) as server:
            target = HttpTarget(url=server.url(host=f"{name}.example"), resolver=dns.address)
            return await probe_once(target, timeout_s=timeout_s)

    shop, txt, none = (asyncio.run(run(name)) for name in ("shop", "txt", "none"))
    mute = asyncio.run(run("mute", 0.5))
    assert (shop.opinion, shop.facts["ip"]) == (Opinion.UP, "127.0.0.1"), shop.text
    assert "resolve" in shop.phases_ms
    assert (txt.kind, txt.text) == (ResultKind.DNS, "name has no address")
    assert (none.kind, none.text) == (ResultKind.DNS, "name does not exist (NXDOMAIN)")
    assert mute.kind in (ResultKind.DNS, ResultKind.TIMEOUT)
    assert mute.opinion is Opinion.DOWN


def test_names_are_asked_anew() -> None:
    """An address that has moved in DNS is the one that the next probe goes to."""

    async def run() -> list[object]:
        records: dict[str, Any] = {"shop.example": ["A 127.0.0.1"]}
        prober, seen = Prober(SystemClock(), "a", lambda _: True), list[object]()
        here = Listener(_hello)
        async with DnsServer(records) as dns, here, Listener(_hello, host="127.0.0.2", port=here.port):
            watched = service("web", HttpTarget(url=here.url(host="shop.example"), resolver=dns.address))
            for address in ("127.0.0.1", "127.0.0.2", "127.0.0.1"):
                records["shop.example"] = [f"A {address}"]
                result = await prober.probe(watched, SystemClock().now().boot + PATIENCE_S)
                seen.append(result.facts["ip"])
        await prober.close()
        return seen

    assert asyncio.run(run()) == ["127.0.0.1", "127.0.0.2", "127.0.0.1"]


def test_one_family_of_addresses() -> None:
    """`ip` chooses among a name's addresses; none of that family is a failure of DNS."""

    async def run() -> list[Result]:
        records = {"shop.example": ["A 127.0.0.1"]}
        async with DnsServer(dict(records)) as dns, HttpServer({"/": http(200)}) as server:
            url = server.url(host="shop.example")
            return [await probe_once(HttpTarget(url=url, resolver=dns.address, ip=ip)) for ip in ("4", "6")]

    four, six = asyncio.run(run())
    assert four.opinion is Opinion.UP
    assert (six.kind, six.text) == (ResultKind.DNS, "name has no address")


def test_the_next_address_is_tried() -> None:
    """Of several addresses a silent one is passed over soon, long before the deadline."""

    async def run() -> Result:
        with full_backlog() as port:
            other = Listener(_hello, host="127.0.0.2", port=port)
            async with other, DnsServer({"shop.example": ["A 127.0.0.1", "A 127.0.0.2"]}) as dns:
                return await probe_once(HttpTarget(url=f"http://shop.example:{port}/", resolver=dns.address))

    result = asyncio.run(run())
    assert (result.opinion, result.facts["ip"]) == (Opinion.UP, "127.0.0.2"), result.text


async def _hello(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.readuntil(b"\r\n\r\n")
    writer.write(http(200, b"hi"))
    await writer.drain()


@pytest.mark.parametrize("over_tls", [False, True])
def test_through_a_proxy(authority: Authority, *, over_tls: bool) -> None:
    """The proxy resolves the name, and only the proxy gets its credentials."""

    async def run() -> tuple[Result, str, str]:
        context = authority.context("shop.example") if over_tls else None
        async with Proxy() as proxy, HttpServer({"/": http(200, b"hi")}, context) as server:
            target = HttpTarget(
                url=server.url(host="shop.example"),
                proxy=Secret(f"http://ann:hunter2@127.0.0.1:{proxy.port}"),
            )
            result = await probe_once(target, expect=(SAYS_HI,))
            return result, proxy.heads[0], server.heads[0]

    result, asked_proxy, asked_server = asyncio.run(run())
    assert result.opinion is Opinion.UP, result.text
    assert "Proxy-Authorization: Basic" in asked_proxy
    assert asked_proxy.startswith("CONNECT shop.example:" if over_tls else "GET http://shop.example:")
    assert "Proxy-Authorization" not in asked_server


@pytest.mark.usefixtures("invalid_names")
def test_a_proxy_failure_names_the_proxy() -> None:
    """A proxy that refuses or is not reached is named as such; its password is in no text."""

    async def through(place: str, timeout_s: float = PATIENCE_S) -> Result:
        target = HttpTarget(url="https://shop.example/", proxy=Secret(f"http://ann:hunter2@{place}"))
        return await probe_once(target, timeout_s=timeout_s)

    async def run() -> list[Result]:
        async with Proxy(status=403) as proxy:
            places = (f"127.0.0.1:{proxy.port}", f"127.0.0.1:{free_port()}", "no-such-proxy.invalid:1")
            return [await through(place) for place in places]

    refused, absent, unnamed = asyncio.run(run())
    with full_backlog() as full:
        silent = at_deadline(
            lambda timeout_s: asyncio.run(through(f"127.0.0.1:{full}", timeout_s)), ".* N s while connecting"
        )
    assert refused.text.startswith("the proxy refused the request: ")
    assert "403" in refused.text
    assert absent.kind is ResultKind.REFUSED
    assert absent.text.startswith("through the proxy: connection refused by 127.0.0.1:")
    assert unnamed.kind is ResultKind.DNS
    assert unnamed.text.startswith("through the proxy: ")
    assert silent.text == "through the proxy: timeout after N s while connecting"
    assert "hunter2" not in f"{refused}{absent}{unnamed}{silent}"


def test_proxy_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "HTTP_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"):
        monkeypatch.setenv(name, f"http://127.0.0.1:{free_port()}")
    assert see(host="127.0.0.1").opinion is Opinion.UP


def test_a_version_that_is_not_spoken(authority: Authority) -> None:
    """A service without the required HTTP/2 is down, and the message names its version."""
    result = see(authority.context("localhost"), http_version="2")
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.PROTOCOL)
    assert result.text == "speaks HTTP/1.1, not HTTP/2"


@pytest.mark.parametrize("over_tls", [False, True])
def test_http_2(authority: Authority, *, over_tls: bool) -> None:
    context = authority.context("localhost") if over_tls else None
    if context is not None:
        context.set_alpn_protocols(["h2"])

    async def run() -> Result:
        async with Listener(answer_http2, context) as server:
            return await probe_once(
                HttpTarget(url=server.url(host="localhost"), http_version="2"), expect=(SAYS_HI,)
            )

    result = asyncio.run(run())
    assert (result.opinion, result.facts["http.version"]) == (Opinion.UP, "2"), result.text


def test_http_3_to_a_closed_port() -> None:
    """A closed UDP port is a refused connection, as with TCP."""
    port = free_port()
    result = asyncio.run(probe_once(HttpTarget(url=f"https://127.0.0.1:{port}/", http_version="3")))
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.REFUSED), result.text
    assert result.text == f"connection refused by 127.0.0.1:{port}"


def test_with_reuse_every_tenth_probe_reconnects() -> None:
    connections = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal connections
        connections += 1
        while True:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(http(200))
            await writer.drain()

    async def run() -> list[Result]:
        prober = Prober(SystemClock(), "a", lambda _: True)
        async with Listener(serve) as server:
            watched = service("web", HttpTarget(url=server.url(), connection="reuse"))
            results = [await prober.probe(watched, SystemClock().now().boot + PATIENCE_S) for _ in range(20)]
        await prober.close()
        return results

    results = asyncio.run(run())
    assert {result.opinion for result in results} == {Opinion.UP}
    assert connections == 2
    assert [("connect" in result.phases_ms) for result in results] == ([True] + [False] * 9) * 2


def with_token(
    answers: list[bytes], probes: int = 1, status: int = 200
) -> tuple[list[Result], list[str], list[str]]:
    """Probes of a service that wants a token, with what the service and the token endpoint were asked."""

    async def run() -> tuple[list[Result], list[str], list[str]]:
        prober = Prober(SystemClock(), "a", lambda _: True)
        async with HttpServer({"/token": answers[0]}) as issuer, HttpServer({"/": http(status)}) as server:
            oauth2 = OAuth2(
                token_url=issuer.url("/token"), client_id="me", client_secret=Secret("hunter2"), scope="a b"
            )
            watched = service("web", HttpTarget(url=server.url(), oauth2=oauth2))
            results = []
            for at in range(probes):
                issuer.answers["/token"] = answers[min(at, len(answers) - 1)]
                results.append(await prober.probe(watched, SystemClock().now().boot + PATIENCE_S))
        await prober.close()
        return results, server.heads, issuer.heads

    return asyncio.run(run())


def grant(token: str, **more: Any) -> bytes:
    """A token endpoint's answer."""
    return http(200, json.dumps({"access_token": token, "token_type": "Bearer", **more}).encode())


def test_a_token_is_fetched_once_and_kept() -> None:
    """The client secret goes to the token endpoint, and the token to the service until it expires."""
    results, asked, issued = with_token([grant("t0k3n", expires_in=3600)], probes=3)
    assert {result.opinion for result in results} == {Opinion.UP}, results[0].text
    assert len(issued) == 1
    assert "Authorization: Basic " in issued[0]
    assert issued[0].startswith("POST /token ")
    assert all("Authorization: Bearer t0k3n\r\n" in head for head in asked)
    assert len(asked) == 3


def test_the_token_request_uses_the_options_of_its_service() -> None:

    async def run() -> tuple[Result, list[str]]:
        async with Proxy() as proxy, HttpServer({"/": http(200), "/token": grant("t0k3n")}) as server:
            oauth2 = OAuth2(
                token_url=server.url("/token", host="id.example"),
                client_id="me",
                client_secret=Secret("hunter2"),
            )
            options = Secret(f"http://127.0.0.1:{proxy.port}")
            target = HttpTarget(url=server.url(host="shop.example"), oauth2=oauth2, proxy=options)
            return await probe_once(target), [head.split(" ")[1].split(":")[1] for head in proxy.heads]

    result, asked = asyncio.run(run())
    assert result.opinion is Opinion.UP, result.text
    assert asked == ["//id.example", "//shop.example"]


def test_a_token_that_expires_is_renewed() -> None:
    _, asked, issued = with_token([grant("one", expires_in=0.01), grant("two")], probes=1)
    assert len(issued) == 1
    _, asked, issued = with_token([grant("one"), grant("two")], probes=3, status=401)
    assert len(issued) == 3
    assert "Bearer one" in asked[0]
    assert "Bearer two" in asked[1]


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (
            http(401, b'{"error": "invalid_client", "error_description": "hunter2"}'),
            "HTTP 401 (invalid_client)",
        ),
        (http(500, b"hunter2"), "HTTP 500"),
        (http(200, b'{"token_type": "Bearer"}'), "the response contains no token"),
        (http(200, b'{"access_token": "a\\r\\nX-Evil: 1"}'), "the response contains an invalid token"),
        (http(200, b"hunter2"), "the response contains no token"),
        (http(302, b"", Location="/elsewhere"), "HTTP 302"),
    ],
)
def test_without_a_token_the_service_is_not_probed(answer: bytes, why: str) -> None:
    """What the token endpoint did is reported as such; the service is unknown, and the secret in no text."""
    (result,), asked, _ = with_token([answer])
    assert (result.opinion, result.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE)
    assert result.text.startswith("no token from http://127.0.0.1:")
    assert result.text.endswith(f"/token: {why}")
    assert asked == []
    assert "hunter2" not in repr(result)


def test_a_silent_token_endpoint_is_not_blamed_on_the_service() -> None:

    async def run() -> list[Result]:
        prober = Prober(SystemClock(), "a", lambda _: True)
        async with Listener(hang) as issuer, HttpServer({"/": http(200)}) as server:
            oauth2 = OAuth2(token_url=issuer.url("/token"), client_id="me", client_secret=Secret("hunter2"))
            watched = service("web", HttpTarget(url=server.url(), oauth2=oauth2), timeout_s=0.5)
            deadline = SystemClock().now().boot + 0.5
            results = await asyncio.gather(*(prober.probe(watched, deadline) for _ in range(5)))
        await prober.close()
        return results

    for result in asyncio.run(run()):
        assert (result.opinion, result.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE), result.text
        assert result.text.startswith("no token from http://127.0.0.1:")


def test_the_hops_are_reported() -> None:
    """Where redirects led is part of the evidence, without user info and within its limit."""

    async def run() -> Result:
        first_hop = "/b?X-Amz-Signature=hunter2&state=hunter2"
        async with HttpServer({first_hop: http(302, Location="/c"), "/c": http(200)}) as server:
            there = f"http://ann:hunter2@127.0.0.1:{server.port}{first_hop}"
            async with HttpServer({"/": http(301, Location=there)}) as first:
                result = await probe_once(HttpTarget(url=first.url()))
                assert "Authorization" not in server.heads[0]
                return result

    result = asyncio.run(run())
    reported = str(result.facts["redirected.to"])
    assert reported.endswith("/c")
    assert reported.count(" > ") == 1
    assert "/b?*** > " in reported
    assert "hunter2" not in reported
