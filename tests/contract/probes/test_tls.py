"""TLS probes, alone and inside HTTPS, at real handshakes: why a certificate is distrusted, and which one."""

from __future__ import annotations

import asyncio
import re
import ssl
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.probes.probing import PATIENCE_S, at_deadline, condition, probe_once
from support.servers.chains import below_intermediate, weak_key
from support.servers.targets import (
    Authority,
    HttpServer,
    Listener,
    after_words,
    hang,
    hang_up,
    http,
    say,
)

from watchtower.clock import SystemClock
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.settings import Service
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.tls import TlsTarget
from watchtower.probes.prober import Prober

DAY_S = 86_400


def see(context: ssl.SSLContext, *, kind: str = "tls", host: str = "localhost", **fields: Any) -> Result:
    """One probe of a server with this context, as `tls` or as `https`."""

    async def run() -> Result:
        async with HttpServer({"/": http(200)}, context) as server:
            trusting = {"verify": bool(fields.pop("verify", True)), "ca": str(fields.pop("ca", ""))}
            if kind == "https":
                return await probe_once(HttpTarget(url=server.url(host=host), **trusting), **fields)
            target = TlsTarget(
                host=host, port=server.port, server_name=str(fields.pop("name", "")), **trusting
            )
            return await probe_once(target, **fields)

    return asyncio.run(run())


@pytest.mark.parametrize("kind", ["tls", "https"])
def test_a_trusted_certificate_is_up(authority: Authority, kind: str) -> None:
    """A certificate for this name from a known authority is good, and its end and issuer are kept."""
    result = see(authority.context("localhost", ends_days=30.5), kind=kind)
    assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK)
    assert {"resolve", "connect", "tls"} <= set(result.phases_ms)
    ends = float(result.facts["cert.expires_at"])
    assert abs(ends - result.at_wall - 30.5 * DAY_S) < 60
    assert result.facts["cert.issuer"] == "CN=Test Authority"
    if kind == "tls":
        assert re.fullmatch(r"TLSv1\.3 in \d+ ms, certificate valid for 3[01] days", result.text)


@pytest.mark.parametrize("kind", ["tls", "https"])
@pytest.mark.parametrize(
    ("names", "validity", "text"),
    [
        (
            ("localhost",),
            {"begins_days": -9, "ends_days": -3},
            r"certificate expired 3 days ago, on 20\d\d-.* UTC",
        ),
        (("localhost",), {"begins_days": 2}, r"certificate is not valid yet, only from 20\d\d-.* UTC"),
        (("a.example", "b.example"), {}, r"certificate is not for localhost but for a\.example, b\.example"),
        (("localhost",), {"self_signed": True}, r"certificate is self-signed \(for localhost\)"),
    ],
    ids=["expired", "not yet", "wrong host", "self-signed"],
)
def test_a_bad_certificate_is_named(
    authority: Authority, kind: str, names: tuple[str, ...], validity: dict[str, Any], text: str
) -> None:
    """Every reason to distrust has its own message, with what a second probe saw of the certificate."""
    result = see(authority.context(*names, **validity), kind=kind)
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TLS)
    assert re.fullmatch(text, result.text), result.text
    assert "cert.expires_at" in result.facts


@pytest.mark.parametrize(
    ("names", "fault"),
    [
        (("a.example",), {"begins_days": -9, "ends_days": -3}),
        (("a.example",), {"begins_days": 2}),
        (("a.example",), {"self_signed": True}),
        (("a.example",), {"common_name_only": True}),
        (("localhost",), {"self_signed": True, "ends_days": -3, "begins_days": -9}),
    ],
    ids=["old and of another", "young and of another", "own and of another", "old style", "own and old"],
)
def test_all_kinds_report_the_same_of_one_server(
    authority: Authority, names: tuple[str, ...], fault: dict[str, Any]
) -> None:
    """The first fault in OpenSSL's order is reported, whichever library made the handshake."""
    context = authority.context(*names, **fault)
    tls, https = (see(context, kind=kind) for kind in ("tls", "https"))
    assert (tls.opinion, tls.kind) == (Opinion.DOWN, ResultKind.TLS)
    assert (tls.opinion, tls.kind, tls.text) == (https.opinion, https.kind, https.text)
    assert {key: tls.facts[key] for key in ("cert.names", "cert.chain")}.items() <= https.facts.items()


def test_a_certificate_of_ours_that_has_expired() -> None:
    """The server's refusal of our certificate is not taken for ours of the server's."""
    alert = after_words(say(b"\x15\x03\x03\x00\x02\x02\x2d"))

    async def run() -> list[str]:
        async with Listener(alert) as server:
            targets = (
                TlsTarget(host="127.0.0.1", port=server.port),
                HttpTarget(url=f"https://127.0.0.1:{server.port}/"),
            )
            return [(await probe_once(target)).text for target in targets]

    said = "TLS failed: the server says that our certificate has expired (SSLV3_ALERT_CERTIFICATE_EXPIRED)"
    assert asyncio.run(run()) == [said, said]


@pytest.mark.parametrize("kind", ["tls", "https"])
def test_a_configured_ca_is_trusted(authority: Authority, tmp_path: Path, kind: str) -> None:
    """`ca` may name an intermediate authority, whose root is not there."""
    context = below_intermediate(authority, tmp_path)
    sent = x509.load_pem_x509_certificates((tmp_path / "below.pem").read_bytes())
    (tmp_path / "middle.pem").write_bytes(sent[1].public_bytes(Encoding.PEM))
    assert see(context, kind=kind, ca=str(tmp_path / "middle.pem")).opinion is Opinion.UP


@pytest.mark.parametrize("kind", ["tls", "https"])
def test_an_unknown_issuer_is_named(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    (tmp_path / "other").mkdir()
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(tmp_path / "other", "Other").ca_file))
    result = see(authority.context("localhost"), kind=kind)
    assert result.kind is ResultKind.TLS
    assert result.text == (
        "certificate has an unknown issuer: CN=Test Authority (not trusted here, no intermediate was sent)"
    )


@pytest.mark.parametrize(
    ("middle", "text", "chain"),
    [
        ({"is_sent": True}, None, None),
        (
            {"is_sent": False},
            r"certificate has an unknown issuer: CN=Middle \(not trusted here, no intermediate was sent\)",
            "CN=localhost",
        ),
        (
            {"ends_days": -2},
            r"CA certificate CN=Middle expired on 20\d\d-.* UTC",
            "CN=localhost < CN=Middle",
        ),
        (
            {"begins_days": 3},
            r"CA certificate CN=Middle is valid only from 20\d\d-.* UTC",
            "CN=localhost < CN=Middle",
        ),
    ],
    ids=["complete", "missing", "expired", "not yet"],
)
def test_the_intermediate_is_named(
    authority: Authority, tmp_path: Path, middle: dict[str, Any], text: str | None, chain: str | None
) -> None:
    for kind in ("tls", "https"):
        result = see(below_intermediate(authority, tmp_path, **middle), kind=kind)
        if text is None:
            assert result.opinion is Opinion.UP, result.text
            continue
        assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TLS)
        assert re.fullmatch(text, result.text), result.text
        assert result.facts["cert.chain"] == chain


def test_a_chain_to_an_authority_that_is_not_trusted(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With an intermediate the end of the chain is named."""
    context = below_intermediate(authority, tmp_path)
    (tmp_path / "other").mkdir()
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(tmp_path / "other", "Other").ca_file))
    assert see(context).text == "certificate chains to CN=Middle, whose issuer CN=Test Authority is unknown"


@pytest.mark.parametrize("kind", ["tls", "https"])
def test_a_weak_key_is_named(authority: Authority, tmp_path: Path, kind: str) -> None:
    """An RSA key of 1024 bits is reported with its size."""
    result = see(weak_key(authority, tmp_path), kind=kind)
    assert (result.kind, result.text) == (ResultKind.TLS, "certificate's key is too weak: RSA 1024 bits")
    assert result.facts["cert.names"] == "localhost"


def test_garbage_instead_of_tls(authority: Authority) -> None:

    async def run() -> list[Result]:
        results = []
        for handler in (say(b"220 hello\r\n"), say(bytes(range(256)) * 200), say(b"\x16\x03\x03", hang_up)):
            async with Listener(handler) as server:
                results.append(await probe_once(TlsTarget(host="127.0.0.1", port=server.port)))
        return results

    plain, random, cut = asyncio.run(run())
    assert plain.text == "TLS failed: this port does not speak TLS (WRONG_VERSION_NUMBER)"
    assert (random.kind, random.text[:10]) == (ResultKind.TLS, "TLS failed")
    assert cut.kind in (ResultKind.TLS, ResultKind.RESET)
    assert "handshake" in cut.text


def test_a_hostile_name_in_a_certificate_is_cleaned(authority: Authority) -> None:
    """Control characters in a certificate are removed."""
    context = authority.context("x\x1b[31m\u202eevil", self_signed=True, common_name_only=True)
    text = see(context).text
    assert text == "certificate is self-signed (for x[31mevil)"


@pytest.mark.parametrize("kind", ["tls", "https"])
def test_verify_off_accepts_and_still_reads(authority: Authority, kind: str) -> None:
    """With `verify: false` an expired certificate is accepted, and its end can still be judged."""
    expired = authority.context("a.example", begins_days=-9, ends_days=-3)
    assert see(expired, kind=kind, verify=False).opinion is Opinion.UP
    valid = condition("cert.expires > 0s", "cert.expires", ">", 0.0)
    judged = see(expired, kind=kind, verify=False, expect=(valid,))
    assert (judged.opinion, judged.kind) == (Opinion.DOWN, ResultKind.CONDITION)


def test_a_certificate_that_ends_soon_warns(authority: Authority) -> None:
    """`cert.expires` counts the seconds that are left."""
    soon = condition("cert.expires > 21d", "cert.expires", ">", 21.0 * DAY_S)
    assert see(authority.context("localhost", ends_days=20), warn=(soon,)).opinion is Opinion.DEGRADED
    assert see(authority.context("localhost", ends_days=22), warn=(soon,)).opinion is Opinion.UP


def test_server_name_is_asked_for_and_checked(authority: Authority) -> None:
    """The name in SNI picks the certificate, and it is the name that is checked."""
    asked: list[str | None] = []
    default, shop = authority.context("localhost"), authority.context("shop.example")

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _context: ssl.SSLContext) -> None:
        asked.append(name)
        if name == "shop.example":
            connection.context = shop

    default.sni_callback = choose
    assert see(default, host="127.0.0.1", name="shop.example").opinion is Opinion.UP
    assert asked == ["shop.example"]


def test_a_wrong_server_name_is_reported_by_that_name(authority: Authority) -> None:
    """When the certificate is not for the configured `server_name`, that is the name in the text."""
    text = see(authority.context("localhost"), host="localhost", name="shop.example").text
    assert text == "certificate is not for shop.example but for localhost"


def test_an_address_is_checked_as_an_address(authority: Authority) -> None:
    """A certificate for 127.0.0.1 is good for https://127.0.0.1, one for localhost is not."""
    assert see(authority.context("127.0.0.1"), kind="https", host="127.0.0.1").opinion is Opinion.UP
    wrong = see(authority.context("localhost"), kind="https", host="127.0.0.1")
    assert wrong.text == "certificate is not for 127.0.0.1 but for localhost"


def test_the_second_probe_stays_within_the_deadline(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A server that answers the second probe with silence costs time, but never the deadline."""
    monkeypatch.setattr("watchtower.probes.probe.DIAGNOSIS_MAX_S", 600.0)  # only the time left limits it
    probes = 0
    bad = authority.context("a.example")

    async def run(timeout_s: float) -> Result:
        nonlocal probes
        probes = 0
        async with Listener(hang) as silent, HttpServer({"/": http(200)}, bad) as server:

            async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                nonlocal probes
                probes += 1
                port = server.port if probes == 1 else silent.port
                inner = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(_pump(reader, inner[1]), _pump(inner[0], writer))

            async with Listener(relay) as front:
                return await probe_once(TlsTarget(host="localhost", port=front.port), timeout_s=timeout_s)

    result = at_deadline(lambda timeout_s: asyncio.run(run(2 * timeout_s)))
    assert probes == 2
    assert (result.kind, result.text) == (ResultKind.TLS, "certificate is not for localhost")


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(4096):
            writer.write(data)
    finally:
        writer.close()


def test_only_the_web_is_offered_http(authority: Authority) -> None:
    """Strict mail servers reject an ALPN offer of HTTP; one prober alternates between both kinds."""
    offered: list[str | None] = []
    all_noted = asyncio.Event()

    async def note(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        offered.append(writer.get_extra_info("ssl_object").selected_alpn_protocol())
        if len(offered) == 3:
            all_noted.set()
        await say(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", hang_up)(_reader, writer)

    async def run() -> None:
        context = authority.context("localhost")
        context.set_alpn_protocols(["http/1.1"])
        prober = Prober(SystemClock(), "a", lambda _: True)
        async with Listener(note, context) as server:
            port = server.port
            tls, https = TlsTarget(host="localhost", port=port), HttpTarget(url=f"https://localhost:{port}/")
            for target in (tls, https, tls):
                service = Service(name="web", target=target, voters=("a",))
                result = await prober.probe(service, SystemClock().now().boot + PATIENCE_S)
                assert result.opinion is Opinion.UP, result.text
            await asyncio.wait_for(all_noted.wait(), PATIENCE_S)
        await prober.close()

    asyncio.run(run())
    assert offered == [None, "http/1.1", None]


DEVICES = {
    "a negative serial number": (b"\2\2\x12\x34", b"\2\2\x92\x34", "CN=ilo_1,O=Acme"),
    "a long country": (b"\x55\4\x0a\x0c", b"\x55\4\6\x0c", "CN=ilo_1,C=Acme"),
    "a duplicate extension": (b"\6\3\x2a\3\2", b"\6\3\x2a\3\1", "CN=ilo_1,O=Acme"),
    "CA:FALSE written out": (b"\x30\3\1\1\xff", b"\x30\3\1\1\0", "CN=ilo_1,O=Acme"),
    "a name in Latin-1": (b"\x0c\4Acme", b"\x14\4Acm\xe9", ""),
    "an underscore in a PrintableString": (b"\x0c\5ilo_1", b"\x13\5ilo_1", ""),
    "critical:FALSE written out": (b"\1\1\xff\4\5", b"\1\1\0\4\5", ""),
}
"""What OpenSSL accepts although it breaks RFC 5280: the bytes to replace, and the issuer that is shown."""


@pytest.mark.parametrize("kind", ["tls", "https"])
@pytest.mark.parametrize("flaw", DEVICES)
def test_the_expiry_of_a_flawed_certificate_is_seen(tmp_path: Path, kind: str, flaw: str) -> None:
    right, wrong, issuer = DEVICES[flaw]
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=ilo_1,O=Acme")
    begins, ends = datetime(2020, 1, 2, tzinfo=UTC), datetime(2090, 3, 4, tzinfo=UTC)
    der = (
        x509.CertificateBuilder(name, name, key.public_key(), 0x1234, begins, ends)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.1"), b""), critical=False)
        .add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.2"), b""), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
        .public_bytes(Encoding.DER)
    )
    assert right in der
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    (file := tmp_path / "device.pem").write_text(
        ssl.DER_cert_to_PEM_cert(der.replace(right, wrong)) + private
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    result = see(
        context,
        kind=kind,
        verify=False,
        expect=(condition("cert.expires > 14d", "cert.expires", ">", 14.0 * DAY_S),),
    )
    assert result.opinion is Opinion.UP, result.text
    assert (result.facts["cert.expires_at"], result.facts["cert.issuer"]) == (ends.timestamp(), issuer)
