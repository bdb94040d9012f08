"""Probes of mail servers: aiosmtpd and a small IMAP server, plain, over TLS and with STARTTLS."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import Any

import pytest
from support.probes.probing import PATIENCE_S, assert_timeout, condition, ending_with, probe_once
from support.servers.chains import below_intermediate
from support.servers.mail import imap, smtp_server
from support.servers.targets import (
    Authority,
    Handler,
    Listener,
    endless,
    hang,
    hang_up,
    reset,
    say,
)

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.targets import Target
from watchtower.probes.kinds.mail import ImapTarget, SmtpTarget
from watchtower.probes.kinds.tls import TlsTarget


def see_smtp(
    context: ssl.SSLContext | None = None,
    *,
    over_tls: bool = False,
    service: dict[str, Any] | None = None,
    **fields: Any,
) -> Result:
    """One probe of aiosmtpd; `fields` are those of the target, `service` those of the service."""

    async def run() -> Result:
        async with smtp_server(context, over_tls=over_tls) as port:
            target = SmtpTarget(host="localhost", port=port, tls=over_tls, **fields)
            return await probe_once(target, **(service or {}))

    return asyncio.run(run())


def see_imap(handler: Handler, context: ssl.SSLContext | None = None, **fields: Any) -> Result:
    """One probe of a server that runs `handler`, over TLS from the first byte on when there is a context."""

    async def run() -> Result:
        async with Listener(handler, context) as server:
            return await probe_once(ImapTarget(host="localhost", port=server.port, **fields))

    return asyncio.run(run())


def see(handler: Handler, kind: str = "smtp", *, timeout_s: float = PATIENCE_S, **fields: Any) -> Result:
    """One probe of a kind at a server that runs `handler`."""

    async def run() -> Result:
        async with Listener(handler) as server:
            made: dict[str, type[SmtpTarget | ImapTarget | TlsTarget]] = {
                "smtp": SmtpTarget,
                "imap": ImapTarget,
                "tls": TlsTarget,
            }
            target: Target = made[kind](host="127.0.0.1", port=server.port, **fields)
            return await probe_once(target, timeout_s=timeout_s)

    return asyncio.run(run())


def test_smtp_in_the_clear() -> None:
    wanted = condition("banner contains Python", "banner", "contains", "Python")
    result = see_smtp(service={"expect": (wanted,)})
    assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK)
    assert result.text.startswith('"220 mail.example Python SMTP')
    assert str(result.facts["banner"]).startswith("220 mail.example Python SMTP")
    assert set(result.phases_ms) == {"resolve", "connect", "first_byte", "transfer"}
    other = condition("banner contains Postfix", "banner", "contains", "Postfix")
    unmet = see_smtp(service={"expect": (other,)})
    assert unmet.kind is ResultKind.CONDITION
    assert unmet.text.startswith('banner is "220 mail.example Python SMTP')


@pytest.mark.parametrize("over_tls", [True, False], ids=["smtps", "starttls"])
def test_smtp_over_tls(authority: Authority, over_tls: bool) -> None:
    """With a trusted certificate both transports are up, and conditions apply to it."""
    soon = condition("cert.expires > 40d", "cert.expires", ">", 40 * 86_400.0)
    context = authority.context("localhost")
    result = see_smtp(context, over_tls=over_tls, starttls=not over_tls, service={"warn": (soon,)})
    assert (result.opinion, result.text[:22]) == (Opinion.DEGRADED, "certificate expires in")
    assert result.facts["tls.version"] == "TLSv1.3"
    assert result.facts["cert.issuer"] == "CN=Test Authority"
    assert {"connect", "first_byte", "tls"} <= set(result.phases_ms)
    up = see_smtp(context, over_tls=over_tls, starttls=not over_tls)
    assert up.opinion is Opinion.UP
    assert "TLSv1.3, certificate valid for" in up.text


@pytest.mark.parametrize("over_tls", [True, False], ids=["smtps", "starttls"])
def test_smtp_with_a_bad_certificate(authority: Authority, over_tls: bool) -> None:
    """The diagnostic connection uses the same protocol to fetch the rejected certificate."""
    expired = authority.context("localhost", begins_days=-9, ends_days=-3)
    result = see_smtp(expired, over_tls=over_tls, starttls=not over_tls)
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TLS)
    assert result.text.startswith("certificate expired 3 days ago, on ")
    assert result.facts["cert.names"] == "localhost"
    assert see_smtp(expired, over_tls=over_tls, starttls=not over_tls, verify=False).opinion is Opinion.UP


def test_an_offered_certificate_is_watched_and_decides_nothing(authority: Authority) -> None:
    expired = authority.context("relay.internal", begins_days=-9, ends_days=-3)
    for result in (see_smtp(expired), see_imap(imap(expired))):
        assert (result.opinion, result.is_verified) == (Opinion.UP, True)
        assert result.certificates[""][0].expires_wall < result.at_wall
        assert "tls" not in result.phases_ms
    for result in (see_smtp(expired, starttls=False), see_smtp()):
        assert (result.opinion, result.certificates) == (Opinion.UP, {})


def test_a_server_that_hangs_after_its_greeting_stays_up() -> None:
    async def greet_and_hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 ready\r\n")
        if await reader.readline() != b"QUIT\r\n":
            await reader.read()

    assert see(greet_and_hang, timeout_s=2.0).opinion is Opinion.UP


def test_smtp_without_starttls() -> None:
    result = see_smtp(starttls=True)
    assert (result.opinion, result.kind, result.text) == (
        Opinion.DOWN,
        ResultKind.STATUS,
        "does not offer STARTTLS",
    )


def test_imap_in_the_clear_over_tls_and_with_starttls(authority: Authority) -> None:
    """All three transports are up, with the greeting as evidence."""
    context = authority.context("localhost")
    for result in (
        see_imap(imap()),
        see_imap(imap(), context, tls=True),
        see_imap(imap(context), starttls=True),
    ):
        assert result.opinion is Opinion.UP, result.text
        assert result.facts["banner"] == "* OK [CAPABILITY IMAP4rev1] Test IMAP ready."
    none = see_imap(imap(), starttls=True)
    assert (none.kind, none.text) == (
        ResultKind.STATUS,
        'does not offer STARTTLS: received "a BAD Unknown command."',
    )


def test_the_name_of_a_missing_intermediate(authority: Authority, tmp_path: Path) -> None:
    result = see_imap(imap(below_intermediate(authority, tmp_path, is_sent=False)), starttls=True)
    assert result.text == (
        "certificate has an unknown issuer: CN=Middle (not trusted here, no intermediate was sent)"
    )


@pytest.mark.parametrize(
    ("protocol", "payload"),
    [
        ("smtp", None),
        ("imap", None),
        ("pop3", (b"+OK ready\r\n", b"STLS", b"+OK begin\r\n")),
        ("ftp", (b"220-hello\r\n220 ready\r\n", b"AUTH TLS", b"234 go on\r\n")),
    ],
)
def test_tls_after_starttls_of_a_protocol(
    authority: Authority, protocol: str, payload: tuple[bytes, bytes, bytes] | None
) -> None:
    """`starttls` of a tls service speaks the protocol first and then judges the certificate."""
    context = authority.context("localhost")

    async def scripted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert payload is not None
        writer.write(payload[0])
        assert (await reader.readline()).strip() == payload[1]
        writer.write(payload[2])
        await writer.drain()
        await writer.start_tls(context)
        await reader.read()

    async def run() -> Result:
        if protocol == "smtp":
            async with smtp_server(context) as port:
                return await probe_once(TlsTarget(host="localhost", port=port, starttls="smtp"))
        async with Listener(imap(context) if payload is None else scripted) as server:
            return await probe_once(TlsTarget(host="localhost", port=server.port, starttls=protocol))

    result = asyncio.run(run())
    assert result.opinion is Opinion.UP, result.text
    assert "certificate valid for" in result.text


@pytest.mark.parametrize(
    ("kind", "handler", "outcome", "text"),
    [
        (
            "smtp",
            say(b"554 no service\r\n"),
            ResultKind.STATUS,
            'rejected the connection with "554 no service"',
        ),
        (
            "smtp",
            say(b"421 busy, user:pw@host\r\n"),
            ResultKind.STATUS,
            'rejected the connection with "421 busy, ***@host"',
        ),
        (
            "imap",
            say(b"* BYE too many\r\n"),
            ResultKind.STATUS,
            'rejected the connection with "* BYE too many"',
        ),
        ("smtp", say(b"SSH-2.0-OpenSSH\r\n"), ResultKind.PROTOCOL, 'not SMTP: received "SSH-2.0-OpenSSH"'),
        ("imap", say(b"220 hello\r\n"), ResultKind.PROTOCOL, 'not IMAP: unexpected greeting "220 hello"'),
        (
            "smtp",
            say(b"\x00\xff\xfe\x80\n"),
            ResultKind.PROTOCOL,
            "not SMTP: received 4 bytes of binary data",
        ),
        ("smtp", say(b"220-a\r\n221 b\r\n"), ResultKind.PROTOCOL, 'not SMTP: received "221 b"'),
        ("smtp", say(b"220 cut", hang_up), ResultKind.PROTOCOL, 'closed in the middle of a line: "220 cut"'),
        ("smtp", hang_up, ResultKind.RESET, "connection closed while waiting for the answer"),
        ("smtp", reset, ResultKind.RESET, "connection reset while waiting for the answer"),
        ("smtp", hang, ResultKind.TIMEOUT, "timeout after N s while waiting for the answer"),
        ("smtp", say(b"220-x\r\n"), ResultKind.TIMEOUT, "timeout after N s while reading the answer"),
    ],
)
def test_unexpected_responses_are_classified(
    kind: str, handler: Handler, outcome: ResultKind, text: str
) -> None:
    """Each failure has its own kind and message, credentials hidden."""
    result = ending_with(text, lambda timeout_s: see(handler, kind, timeout_s=timeout_s))
    assert (result.opinion, result.kind, result.text) == (Opinion.DOWN, outcome, text)


def test_garbage_where_tls_begins(authority: Authority) -> None:
    plain = see(say(b"220 hi\r\n"), tls=True)
    assert plain.kind is ResultKind.TLS
    assert plain.text == "TLS failed: this port does not speak TLS (WRONG_VERSION_NUMBER)"
    closed = see(hang_up, tls=True)
    assert closed.kind in (ResultKind.RESET, ResultKind.TLS)
    assert "handshake" in closed.text
    injected = see(say(b"+OK hi\r\n+OK go\r\n+OK LOGGED IN\r\n"), "tls", starttls="pop3")
    assert injected.kind is ResultKind.PROTOCOL
    assert injected.text == 'unexpected plaintext before the TLS handshake: "+OK LOGGED IN"'


def test_hostile_greetings_end_in_time() -> None:
    flood = see(endless(b"x" * 65_536))
    assert (flood.kind, flood.text[:33]) == (ResultKind.PROTOCOL, 'a line of more than 4096 bytes: "')
    assert len(flood.text) <= 160
    many = see(endless(b"220-x\r\n" * 1000))
    assert (many.kind, many.text) == (ResultKind.PROTOCOL, 'a reply of more than 50 lines: "220-x"')
    assert_timeout("reading the answer", lambda timeout_s: see(endless(b"2", 0.02), timeout_s=timeout_s))


def test_a_greeting_in_single_bytes_is_received() -> None:

    async def bytewise(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for byte in b"220 slow but sure\r\n":
            writer.write(bytes([byte]))
            await writer.drain()
        await reader.read()

    assert see(bytewise).facts["banner"] == "220 slow but sure"
