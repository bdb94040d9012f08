"""SMTP and IMAP: the server's greeting, in clear text, over TLS, or followed by STARTTLS.

It succeeds with a valid greeting and, over TLS, a trusted certificate. There is no login. The certificate
that a clear-text service offers by STARTTLS decides nothing, but is warned of before it expires.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

from msgspec.structs import replace

from watchtower.core.addresses import host_and_port
from watchtower.core.formatting import milliseconds
from watchtower.core.keys import Key
from watchtower.core.records.certificates import Validity
from watchtower.core.targets import Conflict, Keys, ServerName, Trusting
from watchtower.core.values import FLAG
from watchtower.probes.failures import FAILURES, RefusalError
from watchtower.probes.kind import BANNER, CERTIFICATE, IP, REACHABLE, TLS_TIMES, ProbeKind
from watchtower.probes.net import tls
from watchtower.probes.net.banners import (
    GOODBYES,
    Greet,
    greet_imap,
    greet_smtp,
    starttls_imap,
    starttls_smtp,
)
from watchtower.probes.net.certificates import Pems, pems_of
from watchtower.probes.net.connection import Connection, excerpt, quoted
from watchtower.probes.probe import Observation, ProbeRun, auxiliary_run

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_GREET: Final[dict[str, Greet]] = {"smtp": greet_smtp, "imap": greet_imap}
_STARTTLS: Final[dict[str, Greet]] = {"smtp": starttls_smtp, "imap": starttls_imap}
GOODBYE_S: Final = 1.0
OFFER_EVERY_S: Final = 300.0
"""How often the certificate of a clear-text service is fetched, by a connection of its own."""


class MailTarget(Trusting, frozen=True, kw_only=True):
    """A mail server; `tls` means TLS from the first byte."""

    host: str
    port: int
    tls: bool = False
    starttls: Annotated[
        bool | None,
        Key(FLAG, "require TLS after the greeting", unset="only warn before an offered certificate expires"),
    ] = None
    server_name: ServerName = ""

    tls_hint = "set `starttls: true`, or write smtps:// or imaps://"

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report `starttls` on a connection that already uses TLS."""
        if self.tls and keys.get("starttls"):
            what = "smtps:// and imaps:// already use TLS, so STARTTLS does not apply"
            yield "starttls", what, "remove it, or write smtp:// or imap://"
        yield from super().conflicts(keys)

    def uses_tls(self) -> bool:
        """Whether TLS is used, from the start or after STARTTLS."""
        return self.tls or bool(self.starttls)


class SmtpTarget(MailTarget, frozen=True, kw_only=True, tag="smtp"):
    """An SMTP server."""


class ImapTarget(MailTarget, frozen=True, kw_only=True, tag="imap"):
    """An IMAP server."""


def parse_smtp_target(text: str) -> SmtpTarget:
    """Parse `smtp://host[:25]` or `smtps://host[:465]`."""
    over_tls = text.lower().startswith("smtps:")
    host, port = host_and_port(text, 465 if over_tls else 25)
    return SmtpTarget(host=host, port=port, tls=over_tls)


def parse_imap_target(text: str) -> ImapTarget:
    """Parse `imap://host[:143]` or `imaps://host[:993]`."""
    over_tls = text.lower().startswith("imaps:")
    host, port = host_and_port(text, 993 if over_tls else 143)
    return ImapTarget(host=host, port=port, tls=over_tls)


async def probe(target: SmtpTarget | ImapTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Read the greeting, and perform the TLS handshake if configured."""
    protocol = "smtp" if isinstance(target, SmtpTarget) else "imap"
    name = target.server_name or target.host
    starttls = _STARTTLS[protocol] if target.starttls and not target.tls else None
    pems = pems_of(target)
    server = tls.TlsEndpoint(host=target.host, port=target.port, name=name, starttls=starttls, pems=pems)
    try:
        over_tls = target.uses_tls()
        connection, banner = await tls.connect(server, tools, run, over_tls=over_tls, verify=target.verify)
    except ssl.SSLCertVerificationError as error:
        return await tls.observe_rejected_certificate(error, server, tools, run)
    try:
        if banner:
            # The reply is the first thing to read after STARTTLS, and may be the refusal of our certificate.
            async with connection.ending(GOODBYE_S):
                await connection.send(GOODBYES[protocol])
                await connection.take()
            await connection.shut_down()
        else:
            banner = await _GREET[protocol](connection)
            await connection.shut_down(GOODBYES[protocol])
    finally:
        connection.hang_up()
    if target.starttls is None and not target.tls:
        run.enter("")
        if offered := await tools.shared(_Offers).certificate(server, protocol, run):
            run.note_certificate("", offered, is_verified=True)  # it gets a warning, whoever has signed it
    validity, facts, kept = tls.certificate_facts(tools, run) if run.ssl_object else ("", {}, {})
    version = f", {kept['tls.version']}" if kept else ""
    return Observation(
        text=f"{quoted(banner)} in {milliseconds(run.elapsed_s())}{version}{validity}",
        facts={"ip": run.ip, **run.times(), "banner": banner, **facts},
        kept={"ip": run.ip, "banner": excerpt(banner), **kept},
    )


class _Offers:
    """The certificates that clear-text services offer by STARTTLS. Fetching one never fails a probe."""

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._known: dict[tls.TlsEndpoint, tuple[Validity, ...]] = {}
        self._due_boot: dict[tls.TlsEndpoint, float] = {}

    async def certificate(
        self, server: tls.TlsEndpoint, protocol: str, run: ProbeRun
    ) -> tuple[Validity, ...]:
        """The one that was last seen, with those of its authorities that expire sooner; () without any."""
        now_boot = self._tools.clock.now().boot
        if now_boot < self._due_boot.get(server, 0.0):
            return self._known.get(server, ())
        self._due_boot[server] = now_boot + OFFER_EVERY_S
        budget_s = run.diagnosis_budget_s()
        with auxiliary_run(self._tools.clock, budget_s) as auxiliary, suppress(*FAILURES):
            async with asyncio.timeout(budget_s):
                await self._fetch(server, protocol, auxiliary)
        run.overhead_s += auxiliary.elapsed_s()
        return self._known.get(server, ())

    async def _fetch(self, server: tls.TlsEndpoint, protocol: str, run: ProbeRun) -> None:
        lenient = replace(server, starttls=partial(_start_or_leave, protocol), pems=Pems(is_legacy=True))
        try:
            connection, _ = await tls.handshake(lenient, self._tools, run, verify=False)
        except RefusalError:
            self._known.pop(server, None)
            return
        try:
            tls.certificate_facts(self._tools, run)
            self._known[server] = run.certificates.get("", ())
            await connection.shut_down(GOODBYES[protocol])
        finally:
            connection.hang_up()

    async def close(self) -> None:
        """There is nothing to close."""


async def _start_or_leave(protocol: str, connection: Connection) -> str:
    """Ask for STARTTLS. A server that does not offer it gets a goodbye, or it would log a lost connection."""
    try:
        return await _STARTTLS[protocol](connection)
    except RefusalError:
        await connection.shut_down(GOODBYES[protocol])
        raise


SMTP: Final = ProbeKind(
    target=SmtpTarget,
    probe=probe,
    schemes=("smtp", "smtps"),
    parse_url=parse_smtp_target,
    fields=(*TLS_TIMES, BANNER, *CERTIFICATE, IP, REACHABLE),
    syntax=("smtp://host[:25]", "smtps://host[:465]"),
    succeeds="a greeting, and a valid certificate where TLS is configured",
    article="an",
)
IMAP: Final = replace(
    SMTP,
    target=ImapTarget,
    schemes=("imap", "imaps"),
    parse_url=parse_imap_target,
    syntax=("imap://host[:143]", "imaps://host[:993]"),
)
