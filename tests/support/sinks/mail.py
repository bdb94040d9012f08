"""An SMTP server that records mails with their time and changes its behaviour at run time.

In a test, use `with MailSink() as sink`. With `tls` it offers STARTTLS, or TLS from the first byte if
`implicit` is set. With `login` it accepts mail only from that user, and only over TLS. `logins` records every
login attempt.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from email import message_from_bytes, policy
from email.message import EmailMessage
from types import TracebackType
from typing import Any, Self

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session
from support.ports import free_port
from support.sinks.records import HANG_S, LATE_S, Log, Memory, Received, hung_up, until

MAIL_MODES = ("ok", "late", "550", "451", "hang", "reset", "refuse")


class MailSink:
    """An SMTP server that records mails and refuses, hangs or resets on demand."""

    def __init__(
        self,
        port: int = 0,
        tls: ssl.SSLContext | None = None,
        *,
        implicit: bool = False,
        login: tuple[str, str] | None = None,
    ) -> None:
        self.log = Log()
        self.logins: list[tuple[str, str]] = []
        self.memory = Memory()
        self.mode = "ok"
        self.late_s = LATE_S
        self.spam = b""
        """A mail that contains this is refused."""
        self.refused: dict[str, str] = {}
        """The reply to RCPT for some addresses. After one that ends in "!" the server hangs up."""
        self.recipients_max = 100
        self.unverified = ""
        """A mail to this address is refused at its end, as at Amazon."""
        self.port = port or free_port()
        self._tls = tls
        self._is_implicit = implicit
        self._login = login
        self._controller: Controller | None = None
        self._released: asyncio.Event | None = None
        self._transports: set[asyncio.BaseTransport] = set()

    @property
    def received(self) -> list[Received]:
        """Every mail whose content arrived completely."""
        return list(self.log.items)

    @property
    def mails(self) -> list[EmailMessage]:
        """The mails, parsed."""
        parsed = [
            message_from_bytes(item.body.encode("latin-1"), policy=policy.default) for item in self.received
        ]
        return [mail for mail in parsed if isinstance(mail, EmailMessage)]

    def set_mode(self, mode: str) -> None:
        """Behave like `mode` from now on; `refuse` closes the port, anything else opens it."""
        if mode not in MAIL_MODES:
            raise ValueError(f"no mode {mode!r}; there are {', '.join(MAIL_MODES)}")
        self.mode = mode
        if mode == "refuse":
            self._close()
        elif self._controller is None:
            self._open()

    def __enter__(self) -> Self:
        self._open()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._close()

    def _open(self) -> None:
        self._controller = Controller(_Hooks(self), hostname="127.0.0.1", port=self.port, **self._options())
        self._controller.start()

    def _options(self) -> dict[str, Any]:
        """The TLS and login options for aiosmtpd."""
        # Without a name aiosmtpd would look up that of this machine.
        options: dict[str, Any] = {"server_hostname": "mail.test", "ready_timeout": 30.0}
        if self._tls:
            options["ssl_context" if self._is_implicit else "tls_context"] = self._tls
            options["require_starttls"] = not self._is_implicit
        if self._login:
            # aiosmtpd does not see TLS that began before it, so whether a login is needed is asked in RCPT.
            options["auth_require_tls"] = bool(self._tls) and not self._is_implicit
            options["authenticator"] = self._admitted
        return options

    def _admitted(
        self, _server: SMTP, _session: Session, _envelope: Envelope, _mechanism: str, given: LoginPassword
    ) -> AuthResult:
        """Whether the user and the password are correct."""
        login = (given.login.decode(), given.password.decode())
        self.logins.append(login)
        return AuthResult(success=login == self._login, handled=False)

    def _close(self) -> None:
        if self._controller is not None:
            asyncio.run_coroutine_threadsafe(self._hang_up(), self._controller.loop).result(5)
            self._controller.stop()
            self._controller = None

    async def _hang_up(self) -> None:
        if self._released is not None:
            self._released.set()
        await hung_up(self._transports)

    # ---- what aiosmtpd calls

    async def addressed(self, server: SMTP, envelope: Envelope, address: str) -> str:
        """Refuse every mailbox in mode 550."""
        if server.transport is not None:
            self._transports.add(server.transport)
        if self._login and not (server.session and server.session.authenticated):
            return "530 Authentication required"
        if self.mode == "550":
            return "550 no such user"
        if reply := self.refused.get(address):
            if reply.endswith("!") and server.transport is not None:
                asyncio.get_running_loop().call_soon(server.transport.close)
            return reply.removesuffix("!")
        if len(envelope.rcpt_tos) >= self.recipients_max:
            return "452 too many recipients"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def sent(self, server: SMTP, envelope: Envelope) -> str:
        """Record the mail, then answer as the mode says."""
        if self.mode == "451":
            return "451 try again later"
        raw, at_wall = envelope.original_content or b"", time.time()
        if self.spam and self.spam in raw:
            return "554 looks like spam"
        if self.unverified in envelope.rcpt_tos:
            return f"554 Message rejected: these identities failed the check: {self.unverified}"
        self.memory.take(str(message_from_bytes(raw, policy=policy.default)["Message-ID"] or ""), at_wall)
        self.log.add(
            Received(
                at_wall=at_wall,
                path=",".join(envelope.rcpt_tos),
                headers={"mail-from": envelope.mail_from or ""},
                body=raw.decode("latin-1"),
                mode=self.mode,
            )
        )
        if self.mode == "reset" and isinstance(server.transport, asyncio.WriteTransport):
            server.transport.abort()
        if self.mode in ("hang", "late"):
            self._released = asyncio.Event()
            await until(self._released, HANG_S if self.mode == "hang" else self.late_s)
        return "250 accepted"


class _Hooks:
    """The hooks that aiosmtpd finds by name.

    They are separate because it reads every attribute for each mail.
    """

    def __init__(self, sink: MailSink) -> None:
        self._sink = sink

    async def handle_RCPT(  # noqa: N802 - the name that is looked for
        self, server: SMTP, _session: Session, envelope: Envelope, address: str, _options: list[str]
    ) -> str:
        return await self._sink.addressed(server, envelope, address)

    async def handle_DATA(self, server: SMTP, _session: Session, envelope: Envelope) -> str:  # noqa: N802 - see above
        return await self._sink.sent(server, envelope)


_USUAL = {
    "": "220 mail.test",
    "EHLO": "250-mail.test\n250-8BITMIME\n250-SMTPUTF8\n250-STARTTLS\n250 AUTH PLAIN LOGIN",
    "AUTH": "235 welcome",
    "DATA": "354 go on",
    "QUIT": "221 bye!",
}


@contextlib.contextmanager
def scripted(replies: dict[str, str]) -> Iterator[tuple[int, list[str]]]:
    """The port of a server that gives these replies, however wrong, and the commands and mails that it gets.

    A key is the first word of a command or its first two, "" the greeting and "." the end of a mail. After a
    reply that ends in "!" the server hangs up.
    """
    heard: list[str] = []
    replies = _USUAL | replies

    def talk(stream: Any) -> None:
        words = [""]
        while words:
            reply = replies.get(" ".join(words[:2]), replies.get(words[0], "250 ok"))
            stream.write("".join(f"{line}\r\n" for line in reply.removesuffix("!").splitlines()).encode())
            stream.flush()
            if reply.endswith("!"):
                return
            lines, is_mail = [stream.readline()], reply.startswith("354")
            while is_mail and lines[-1] not in (b".\r\n", b""):
                lines.append(stream.readline())
            heard.append(b"".join(lines).decode(errors="replace").strip())
            words = lines[-1].decode(errors="replace").upper().split()

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                with (
                    listener.accept()[0] as sock,
                    contextlib.suppress(OSError),
                    sock.makefile("rwb") as stream,
                ):
                    talk(stream)

    with socket.create_server(("127.0.0.1", free_port())) as listener:
        threading.Thread(target=serve, daemon=True).start()
        try:
            yield listener.getsockname()[1], heard
        finally:
            with contextlib.suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)
