"""TLS handshakes for every kind but HTTPS, whose handshakes are libcurl's.

When verification fails, a second, unverified handshake fetches the certificate: OpenSSL discards a rejected
one before it can be read. For a server that counts aborted handshakes, see late_verification.py instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from typing import TYPE_CHECKING

from msgspec import Struct

from watchtower.core.formatting import clean
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.failures import FAILURES, NoTlsError, client_refused
from watchtower.probes.net.banners import Greet, Leave
from watchtower.probes.net.certificates import (
    NO_PEMS,
    Certificate,
    Pems,
    duration_text,
    peer_certificate,
    verification_failure,
    with_weakest,
)
from watchtower.probes.net.connection import Connection, TlsStream
from watchtower.probes.probe import Failure, Observation, ProbeRun, auxiliary_run

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools


class TlsEndpoint(Struct, frozen=True, kw_only=True):
    """Where to connect, and how to start TLS: `name` for SNI, `starttls` as the exchange before it."""

    host: str
    port: int
    name: str
    starttls: Greet | None = None
    pems: Pems = NO_PEMS
    alpn: tuple[str, ...] = ()
    is_optional: bool = False
    """Whether to continue without TLS if the server does not offer it."""
    leave: Leave | None = None
    """Set if the server blocks clients that hang up before the login. No handshake is then aborted."""


async def connect(
    server: TlsEndpoint, tools: Tools, run: ProbeRun, *, over_tls: bool, verify: bool
) -> tuple[Connection, str]:
    """Connect, with a TLS handshake if `over_tls`. Returns and raises as `handshake` does."""
    if over_tls:
        return await handshake(server, tools, run, verify=verify)
    return Connection(await tools.connect(server.host, server.port, run), run), ""


async def handshake(
    server: TlsEndpoint, tools: Tools, run: ProbeRun, *, verify: bool
) -> tuple[Connection, str]:
    """A TLS connection, which the caller closes, and the greeting before the handshake, if any.

    Raises FAILURES, among them SSLCertVerificationError for a rejected certificate.
    """
    if server.leave:  # an unusable PEM file must not leave the server with half a handshake
        tools.trust(verify=verify, pems=server.pems)
    connected = await tools.connect(server.host, server.port, run)
    # Small writes around the handshake must not wait for an acknowledgement.
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    try:
        greeting = ""
        if server.starttls:
            plain = Connection(connected, run, name=server.name)
            try:
                greeting = await server.starttls(plain)
            except NoTlsError as error:
                if server.is_optional:
                    return plain, error.greeting
                if server.leave:
                    await server.leave(plain, error.greeting)
                raise
            plain.check_drained()
        run.alpn = server.alpn
        context = tools.trust(verify=verify and not server.leave, pems=server.pems)
        secured = TlsStream(connected, context, server.name)
        await secured.handshake()
        connection = Connection(connected, run, secured)
        if verify and server.leave:
            try:
                secured.verify(tools.trust(verify=True, pems=server.pems))
            except ssl.SSLError:
                with contextlib.suppress(ssl.SSLError):
                    await server.leave(connection, greeting)
                raise
    except BaseException:  # the caller does not have the socket yet
        connected.close()
        raise
    run.enter("")
    return connection, greeting


def certificate_facts(
    tools: Tools, run: ProbeRun
) -> tuple[str, dict[str, float | str], dict[str, float | str]]:
    """The server's certificate: its validity as text, the facts for conditions, and those to keep."""
    certificate, now_wall = peer_certificate(run.ssl_object), tools.clock.now().wall
    if certificate is not None and run.ssl_object is not None:
        ca_file = getattr(run.ssl_object.context, "ca_file", "")
        certificate = with_weakest(certificate, ca_file, tools.roots)
        is_verified = run.ssl_object.context.verify_mode is not ssl.CERT_NONE
        run.note_certificate("", certificate.validities, is_verified=is_verified)
    version = (run.ssl_object and run.ssl_object.version()) or ""
    facts = certificate.facts(now_wall) if certificate else {}
    kept = certificate.kept() if certificate else {}
    return _validity(certificate, now_wall), facts, {"tls.version": version, **kept}


async def observe_rejected_certificate(
    error: BaseException, server: TlsEndpoint, tools: Tools, run: ProbeRun
) -> Observation:
    """The result for a certificate that failed verification, with its details."""
    run.enter("")
    found = peer_certificate(run.ssl_object) if server.leave else None
    found = found or await _fetch_certificate(server, tools, run)
    if found is not None:
        run.note_certificate("", found.validities, is_verified=False)
    text = clean(verification_failure(error, server.name, found, tools.clock.now().wall))
    return Observation(
        text=text,
        kept={"ip": run.ip, **(found.details() if found else {})},
        failure=Failure(Opinion.DOWN, ResultKind.TLS, text),
    )


async def _fetch_certificate(server: TlsEndpoint, tools: Tools, run: ProbeRun) -> Certificate | None:
    """The certificate that the server presents in an unverified handshake."""
    budget_s = run.diagnosis_budget_s()
    with auxiliary_run(tools.clock, budget_s) as auxiliary, contextlib.suppress(*FAILURES):
        async with asyncio.timeout(budget_s):
            connection, greeting = await handshake(server, tools, auxiliary, verify=False)
        try:
            if server.leave:
                await server.leave(connection, greeting)
            await connection.shut_down()
        finally:
            connection.hang_up()
    return peer_certificate(auxiliary.ssl_object)


async def diagnose_client_refusal(
    name: str, pems: Pems, tools: Tools, run: ProbeRun
) -> tuple[Certificate | None, str]:
    """The certificate of the server of `run`, and the reason if it refuses a client with `pems`.

    Since TLS 1.3 the refusal comes after the handshake; a server that accepts waits for a request.
    """
    server = TlsEndpoint(host=run.ip, port=int(run.address.rpartition(":")[2]), name=name, pems=pems)
    refused, budget_s = "", run.diagnosis_budget_s()
    with auxiliary_run(tools.clock, budget_s) as auxiliary:
        try:
            async with asyncio.timeout(budget_s):
                connection, _ = await handshake(server, tools, auxiliary, verify=False)
                try:
                    await connection.more()
                finally:
                    connection.hang_up()
        except ssl.SSLError as error:
            got_server_cert = peer_certificate(auxiliary.ssl_object) is not None
            refused = client_refused(
                error, got_server_cert=got_server_cert, has_client_cert=bool(server.pems.cert)
            )
        except FAILURES:
            pass
    return peer_certificate(auxiliary.ssl_object), refused


def _validity(certificate: Certificate | None, now_wall: float) -> str:
    if certificate is None:
        return ""
    left_s = certificate.expires_wall - now_wall
    if left_s < 0:
        return f", certificate expired {duration_text(-left_s)} ago"
    first = certificate.weakest
    above = f", its CA {first.label} for {duration_text(first.expires_wall - now_wall)}" if first else ""
    return f", certificate valid for {duration_text(left_s)}{above}"
