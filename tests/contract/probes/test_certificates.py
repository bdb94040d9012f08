"""The message for each certificate problem, over every protocol that uses TLS."""

from __future__ import annotations

import asyncio
import re
import ssl
import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.probes.probing import PATIENCE_S, at_deadline, condition, probe_all, probe_once, probe_server
from support.servers.chains import below_intermediate, cross_signed
from support.servers.targets import Authority, HttpServer, after_words, http, say
from support.servers.tls import PROTOCOLS, tls_server

from watchtower.clock import SystemClock
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.tls import TlsTarget
from watchtower.probes.net.connection import IDLE_S
from watchtower.probes.prober import Prober

FAULTS: dict[str, tuple[dict[str, Any], str]] = {
    "expired": (
        {"begins_days": -9, "ends_days": -3},
        r"certificate expired 3 days ago, on 20\d\d-\d\d-\d\d \d\d:\d\d UTC",
    ),
    "not yet valid": (
        {"begins_days": 2},
        r"certificate is not valid yet, only from 20\d\d-\d\d-\d\d \d\d:\d\d UTC",
    ),
    "unknown authority": (
        {"authority": "Stranger"},
        r"certificate has an unknown issuer: CN=Stranger \(not trusted here, no intermediate was sent\)",
    ),
    "self-signed": ({"self_signed": True}, r"certificate is self-signed \(for localhost\)"),
    "wrong name": ({"name": "shop.example"}, r"certificate is not for localhost but for shop\.example"),
    "only a common name": (
        {"common_name_only": True},
        r"certificate is not for localhost: it has only a common name, localhost",
    ),
    "expired a moment ago": (
        {"begins_days": -9, "ends_days": -10 / 1_440},
        r"certificate expired 10 min ago, on 20\d\d-\d\d-\d\d \d\d:\d\d UTC",
    ),
    "expired authority": (
        {"middle_ends_days": -3},
        r"CA certificate CN=Middle expired on 20\d\d-\d\d-\d\d \d\d:\d\d UTC",
    ),
}


def see(context: ssl.SSLContext, ca: str = "", cert: str = "") -> dict[str, Result]:
    """What is seen of a server with this context over every protocol, all at the same time."""
    servers = {protocol: tls_server(protocol, context) for protocol in PROTOCOLS}
    ports = {protocol: server.__enter__() for protocol, server in servers.items()}
    try:
        targets = {
            protocol: replace(PROTOCOLS[protocol][1](port, ca), cert=cert) for protocol, port in ports.items()
        }
        with pytest.MonkeyPatch.context() as patch:  # so many second handshakes at once can take long
            patch.setattr("watchtower.probes.probe.DIAGNOSIS_MAX_S", PATIENCE_S)
            return asyncio.run(probe_all(targets))
    finally:
        for server in servers.values():
            server.__exit__(None, None, None)


@pytest.mark.parametrize("fault", FAULTS)
def test_each_fault_has_its_message_over_every_protocol(
    authority: Authority, tmp_path: Path, fault: str
) -> None:
    """Every protocol gives the same message and is down."""
    how, payload = dict(FAULTS[fault][0]), FAULTS[fault][1]
    signed_by = authority
    if "authority" in how:
        (tmp_path / "other").mkdir()
        signed_by = Authority(tmp_path / "other", how.pop("authority"))
    if "middle_ends_days" in how:
        context = below_intermediate(authority, tmp_path, ends_days=how["middle_ends_days"])
    else:
        context = signed_by.context(how.pop("name", "localhost"), **how)
    found = see(context, str(authority.ca_file))
    assert {protocol: (one.opinion, one.kind) for protocol, one in found.items()} == dict.fromkeys(
        PROTOCOLS, (Opinion.DOWN, ResultKind.TLS)
    )
    assert {one.text for one in found.values()} == {found["tls"].text}
    assert re.fullmatch(payload, found["tls"].text), found["tls"].text


VERSIONS = pytest.mark.parametrize(
    "version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"]
)


@VERSIONS
@pytest.mark.parametrize(
    ("is_known", "payload"),
    [
        (False, "the server does not accept our client certificate (TLSV1_ALERT_UNKNOWN_CA)"),
        (True, "the server says that our certificate has expired (SSLV3_ALERT_CERTIFICATE_EXPIRED)"),
    ],
    ids=["unknown authority", "expired"],
)
def test_our_own_certificate_is_refused(
    authority: Authority, tmp_path: Path, version: ssl.TLSVersion, is_known: bool, payload: str
) -> None:
    """The alert is detected over every protocol, during or after the handshake."""
    context = authority.context("localhost")
    context.minimum_version = context.maximum_version = version
    context.verify_mode = ssl.CERT_REQUIRED
    context.set_alpn_protocols(["h2", "http/1.1"])
    context.load_verify_locations(authority.ca_file)
    (tmp_path / "other").mkdir()
    signed_by = authority if is_known else Authority(tmp_path / "other", "Stranger")
    ours = signed_by.pem("probe", begins_days=-9, ends_days=-3 if is_known else 3)
    found = see(context, str(authority.ca_file), str(ours))
    assert {protocol: (one.opinion, one.text) for protocol, one in found.items()} == dict.fromkeys(
        PROTOCOLS, (Opinion.DOWN, f"TLS failed: {payload}")
    )


def test_our_own_certificate_is_accepted(authority: Authority) -> None:
    """The idle wait after the handshake does not count as response time."""
    context = authority.context("localhost")
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority.ca_file)
    with tls_server("tls", context) as port:
        target = TlsTarget(
            host="localhost", port=port, ca=str(authority.ca_file), cert=str(authority.pem("probe"))
        )
        began_s = time.monotonic()
        result = asyncio.run(probe_once(target))
        whole_s = time.monotonic() - began_s
    assert result.opinion is Opinion.UP, result.text
    assert whole_s - result.duration_ms / 1000 >= IDLE_S


def test_a_fault_behind_a_redirect(authority: Authority) -> None:
    """The configured URL is plain HTTP, so the message must name the certificate's host."""

    async def run() -> Result:
        expired = authority.context("localhost", begins_days=-9, ends_days=-3)
        async with HttpServer({"/": http(200)}, expired) as last:
            leads = http(302, Location=last.url(host="localhost"))
            async with HttpServer({"/": leads}) as first:
                return await probe_once(HttpTarget(url=first.url()))

    payload = FAULTS["expired"][1] + r", after a redirect to https://localhost:\d+/"
    result = asyncio.run(run())
    assert re.fullmatch(payload, result.text), result.text


@VERSIONS
def test_a_server_that_requires_a_client_certificate(authority: Authority, version: ssl.TLSVersion) -> None:
    """Probes that need a session report the missing certificate; a tls probe checks only the server's."""
    context = authority.context("localhost")
    context.minimum_version = context.maximum_version = version
    context.verify_mode = ssl.CERT_REQUIRED
    context.set_alpn_protocols(["h2", "http/1.1"])
    context.load_verify_locations(authority.ca_file)
    found = see(context)
    at_certificates = {protocol for protocol in PROTOCOLS if protocol.startswith("tls")}
    served = {protocol: one for protocol, one in found.items() if protocol not in at_certificates}
    assert {protocol: (one.opinion, one.kind, one.text) for protocol, one in served.items()} == dict.fromkeys(
        served, (Opinion.DOWN, ResultKind.TLS, "TLS failed: the server requires a client certificate")
    )
    for protocol in at_certificates:
        assert found[protocol].opinion is Opinion.UP, found[protocol].text
        assert "certificate valid for 30 days" in found[protocol].text
        assert re.match(r"TLS(v1\.3)? in ", found[protocol].text)
        assert "cert.expires_at" in found[protocol].facts


def left_days(context: ssl.SSLContext) -> dict[str, float]:
    """For how long the certificates of this server are good, as https and tls report it."""

    async def run() -> dict[str, Result]:
        async with HttpServer({"/": http(200)}, context) as server:
            port = server.port
            return {
                "https": await probe_once(HttpTarget(url=f"https://localhost:{port}/")),
                "tls": await probe_once(TlsTarget(host="localhost", port=port)),
            }

    found = asyncio.run(run())
    assert {one.opinion for one in found.values()} == {Opinion.UP}, found
    return {
        kind: round((float(one.facts["cert.expires_at"]) - one.at_wall) / 86_400, 1)
        for kind, one in found.items()
    }


def test_the_first_expiry_in_the_chain_counts(authority: Authority, tmp_path: Path) -> None:
    """The certificate is valid for 5 days and its CA for 3, after which every client rejects it."""
    assert left_days(below_intermediate(authority, tmp_path, ends_days=3)) == {"https": 3.0, "tls": 3.0}


def test_the_certificate_that_expires_first_is_named(authority: Authority, tmp_path: Path) -> None:
    """Otherwise users would renew the wrong certificate."""
    long = condition("cert.expires > 21d", "cert.expires", ">", 21 * 86_400.0)

    async def run() -> set[str]:
        context = below_intermediate(authority, tmp_path, ends_days=3)
        async with HttpServer({"/": http(200)}, context) as server:
            targets = (
                HttpTarget(url=server.url(host="localhost")),
                TlsTarget(host="localhost", port=server.port),
            )
            return {(await probe_once(target, warn=(long,))).text for target in targets}

    assert asyncio.run(run()) == {"certificate of CN=Middle expires in 2.9 days (minimum 21 days)"}


@pytest.mark.parametrize("ends_days", [-30, 2], ids=["expired", "ends soon"])
def test_an_unneeded_certificate_in_the_chain_is_ignored(
    authority: Authority, tmp_path: Path, ends_days: float
) -> None:
    """An old root has signed an authority that clients trust by itself, as with Let's Encrypt in 2021."""
    context = cross_signed(authority, tmp_path, ends_days=ends_days)
    assert left_days(context) == {"https": 5.0, "tls": 5.0}


def test_every_host_in_a_redirect_chain_counts(authority: Authority) -> None:

    async def run(*days: float) -> float:
        last = HttpServer({"/": http(200)}, authority.context("localhost", ends_days=days[2]))
        async with last:
            to_last = http(302, Location=last.url(host="localhost"))
            middle = HttpServer({"/": to_last}, authority.context("localhost", ends_days=days[1]))
            async with middle:
                to_middle = http(302, Location=middle.url(host="localhost"))
                async with HttpServer(
                    {"/": to_middle}, authority.context("localhost", ends_days=days[0])
                ) as first:
                    result = await probe_once(HttpTarget(url=first.url(host="localhost")))
        assert result.text.endswith("after 2 redirects"), result.text
        return round((float(result.facts["cert.expires_at"]) - result.at_wall) / 86_400, 1)

    for days in ((3, 30, 20), (30, 3, 20), (30, 20, 3)):
        assert asyncio.run(run(*days)) == 3.0, days


def test_a_kept_connection_keeps_the_facts_of_its_handshake(authority: Authority) -> None:
    """Later probes have a certificate as well, and a time for the phases that they skip."""
    wanted = (
        condition("time.connect >= 0s", "time.connect", ">=", 0.0),
        condition("time.tls >= 0s", "time.tls", ">=", 0.0),
        condition("time.dns >= 0s", "time.dns", ">=", 0.0),
    )

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            writer.write(http(200))
            await reader.readuntil(b"\r\n\r\n")

    async def run() -> tuple[list[Result], int]:
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: True)
        async with HttpServer({"/": serve}, authority.context("127.0.0.1")) as server:
            target = HttpTarget(url=server.url(), connection="reuse")
            probed = service("web", target, expect=wanted)
            results = [await prober.probe(probed, clock.now().boot + PATIENCE_S) for _ in range(4)]
            await prober.close()
            return results, len(server.heads)

    results, connections = asyncio.run(run())
    assert [one.text for one in results if one.opinion is not Opinion.UP] == []
    assert len({one.facts["cert.expires_at"] for one in results}) == 1
    assert connections == 1


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1 is deprecated")  # the server's, which is old
@pytest.mark.parametrize("protocol", ["https", "tls", "rediss", "smtp"])
def test_legacy_tls_allows_old_protocols_and_weak_keys(authority: Authority, protocol: str) -> None:
    context = authority.context("localhost")
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1
    context.set_ciphers("ALL:@SECLEVEL=0")

    def seen(*, is_legacy: bool) -> Result:
        with tls_server(protocol, context) as port:
            target = replace(PROTOCOLS[protocol][1](port, ""), legacy_tls=is_legacy)
            # After the handshake this server says nothing.
            return at_deadline(
                lambda timeout_s: asyncio.run(probe_once(target, timeout_s=timeout_s)),
                ".* while (waiting|reading|logging) .*",
            )

    assert seen(is_legacy=False).kind is ResultKind.TLS
    spoken_to = seen(is_legacy=True)
    assert "tls" in spoken_to.phases_ms, spoken_to.text
    assert spoken_to.kind is not ResultKind.TLS, spoken_to.text


@pytest.mark.parametrize("protocol", ["https", "tls", "rediss", "postgres", "mysql"])
def test_legacy_tls_needs_a_certificate_unless_none_is_verified(protocol: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("aNULL:@SECLEVEL=0")

    def seen(*, verify: bool) -> Result:
        with tls_server(protocol, context) as port:
            target = replace(PROTOCOLS[protocol][1](port, ""), legacy_tls=True, verify=verify)
            return asyncio.run(probe_once(target, timeout_s=5.0))

    refused = seen(verify=True)
    assert (refused.opinion, refused.kind) == (Opinion.DOWN, ResultKind.TLS), refused.text
    if protocol == "tls":
        assert seen(verify=False).opinion is Opinion.UP


@pytest.mark.parametrize(
    ("protocol", "says", "text"),
    [
        ("xmpp", b"<stream:stream id='1'><stream:features></stream:features>", "does not offer STARTTLS"),
        (
            "xmpp",
            b"<stream:stream id='1'><stream:error><host-unknown/></stream:error>",
            "rejected the connection: .*host-unk.*",
        ),
        ("xmpp", b"220 mail.example ESMTP\r\n", "not XMPP: received .*"),
        (
            "ldap",
            b"\x30\x0c\x02\x01\x01\x78\x07\x0a\x01\x02\x04\x00\x04\x00",
            "does not offer STARTTLS: result code 2",
        ),
        ("ldap", b"220 mail.example ESMTP\r\n", "not LDAP: received .*"),
    ],
)
def test_a_refused_starttls_is_reported(protocol: str, says: bytes, text: str) -> None:
    """A server that refuses is distinguished from one of another protocol."""
    result = probe_server(
        after_words(say(says)),
        lambda port: TlsTarget(host="localhost", port=port, starttls=protocol),
    )
    assert result.opinion is Opinion.DOWN
    assert re.fullmatch(text, result.text), result.text


def warned(result: Result) -> list[str]:
    """The names of the verified certificates in a result whose warning is due."""
    seen = (one for chain in result.certificates.values() for one in chain)
    return [one.name for one in seen if result.is_verified and one.warns_wall <= time.time()]


CHAINS = {
    "a leaf with ten days left": (
        lambda authority, _: authority.context("localhost", begins_days=-80, ends_days=10),
        ["localhost"],
    ),
    "an authority with ten days left above a leaf with five": (
        partial(below_intermediate, begins_days=-900),
        ["Middle"],
    ),
    "an authority of a week that outlasts its last leaf": (
        partial(below_intermediate, begins_days=-6, ends_days=1, leaf_ends_days=0.3),
        [],
    ),
    "a root that clients do not need": (partial(cross_signed, ends_days=3), []),
    "no end": (lambda authority, _: authority.context("localhost", ends_days=2_900_000), []),
}


@pytest.mark.parametrize("chain", CHAINS)
def test_a_result_has_the_certificates_that_expire_soon(tmp_path: Path, chain: str) -> None:
    authority, (make, names) = Authority(tmp_path), CHAINS[chain]
    ca = str(authority.ca_file)

    async def run() -> dict[str, Result]:
        async with HttpServer({"/": http(200)}, make(authority, tmp_path)) as server:
            by_curl = HttpTarget(url=server.url(host="localhost"), ca=ca)
            return await probe_all(
                {"http": by_curl, "tls": TlsTarget(host="localhost", port=server.port, ca=ca)}
            )

    for protocol, result in asyncio.run(run()).items():
        assert (result.opinion, warned(result)) == (Opinion.UP, names), protocol


def test_a_rejected_certificate_is_known_but_not_verified(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    context = authority.context("localhost", begins_days=-90, ends_days=-1)
    for protocol, result in see(context, ca=str(authority.ca_file)).items():
        assert (len(result.certificates), result.is_verified) == (1, False), protocol


@pytest.mark.parametrize("verify", [True, False])
def test_a_host_that_redirects_is_not_hidden_by_a_brief_certificate(tmp_path: Path, *, verify: bool) -> None:
    authority = Authority(tmp_path)
    first = authority.context("localhost", begins_days=-80, ends_days=10)
    last = authority.context("127.0.0.1", begins_days=-1, ends_days=5)

    async def run() -> Result:
        async with (
            HttpServer({"/": http(200)}, last) as shop,
            HttpServer({"/": http(302, Location=shop.url())}, first) as old,
        ):
            ca = str(authority.ca_file) * verify
            return await probe_once(HttpTarget(url=old.url(host="localhost"), ca=ca, verify=verify))

    result = asyncio.run(run())
    assert (len(result.certificates), warned(result)) == (2, ["localhost"] * verify)
