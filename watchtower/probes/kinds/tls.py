"""TLS: a handshake, at once or after the STARTTLS of a protocol.

It succeeds when the server's certificate is accepted.
"""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Annotated, Final

from watchtower.core.addresses import host_and_port
from watchtower.core.formatting import milliseconds
from watchtower.core.keys import Key
from watchtower.core.targets import ServerName, Trusting
from watchtower.core.values import one_of
from watchtower.probes.failures import CLIENT_CERT_REQUIRED, client_refused
from watchtower.probes.kind import CERTIFICATE, IP, REACHABLE, TLS_TIMES, ProbeKind
from watchtower.probes.kinds import mysql, postgres
from watchtower.probes.net.banners import (
    GOODBYES,
    Greet,
    starttls_ftp,
    starttls_imap,
    starttls_ldap,
    starttls_pop3,
    starttls_smtp,
    starttls_xmpp,
)
from watchtower.probes.net.certificates import peer_certificate, pems_of
from watchtower.probes.net.tls import TlsEndpoint, certificate_facts, handshake, observe_rejected_certificate
from watchtower.probes.probe import Observation, ProbeRun

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

STARTTLS: Final[dict[str, Greet]] = {
    "smtp": starttls_smtp,
    "imap": starttls_imap,
    "pop3": starttls_pop3,
    "ftp": starttls_ftp,
    "postgres": postgres.starttls,
    "mysql": mysql.starttls,
    "xmpp": starttls_xmpp,
    "ldap": starttls_ldap,
}
"""The exchange before the handshake, by protocol."""


class TlsTarget(Trusting, frozen=True, kw_only=True, tag="tls"):
    """A port that speaks TLS."""

    host: str
    port: int
    server_name: ServerName = ""
    starttls: Annotated[str, Key(one_of(*STARTTLS), "the protocol to speak before the handshake")] = ""


def parse_tls_target(text: str) -> TlsTarget:
    """Parse `tls://host[:443]`."""
    host, port = host_and_port(text, 443)
    return TlsTarget(host=host, port=port)


async def probe(target: TlsTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Perform the handshake and report the certificate."""
    name = target.server_name or target.host
    pems = pems_of(target)
    server = TlsEndpoint(
        host=target.host,
        port=target.port,
        name=name,
        starttls=STARTTLS.get(target.starttls),
        pems=pems,
        leave=mysql.leave if target.starttls == "mysql" else None,
    )
    try:
        connection, greeting = await handshake(server, tools, run, verify=target.verify)
        try:
            if server.leave:
                await server.leave(connection, greeting)
            elif pems.cert and run.ssl_object is not None and run.ssl_object.version() == "TLSv1.3":
                await connection.wait_for_alert()
            await connection.shut_down(GOODBYES.get(target.starttls, b""))
        finally:
            connection.hang_up()
    except ssl.SSLCertVerificationError as error:
        return await observe_rejected_certificate(error, server, tools, run)
    except ssl.SSLError as error:
        # A server that requires a client certificate has presented its own first, which is enough.
        if pems.cert or not client_refused(
            error, got_server_cert=bool(peer_certificate(run.ssl_object)), has_client_cert=False
        ):
            raise
        wanted = f", {CLIENT_CERT_REQUIRED}"
        run.enter("")
    else:
        wanted = ""
    validity, facts, kept = certificate_facts(tools, run)
    return Observation(
        text=f"{kept['tls.version'] or 'TLS'} in {milliseconds(run.elapsed_s())}{validity}{wanted}",
        facts={"ip": run.ip, **run.times(), **facts},
        kept={"ip": run.ip, **kept},
    )


KIND: Final = ProbeKind(
    target=TlsTarget,
    probe=probe,
    schemes=("tls",),
    parse_url=parse_tls_target,
    fields=(*TLS_TIMES, *CERTIFICATE, IP, REACHABLE),
    cost_ms=0.81,  # assumed to equal HTTPS; not measured
    syntax=("tls://host[:443]",),
    succeeds="a valid certificate",
)
