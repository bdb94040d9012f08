"""The SMTP dialogue that hands one mail to a server.

The fence is checked after DATA is granted, since a server discards an unterminated message. An error reply is
a rejection, no reply after the message is ambiguous, and any earlier failure is "not sent".

A mail that one recipient gets is accepted, and its detail names those who were refused. Those refused for
now are tried again in the same dialogue. The outbox does not retry for them: it knows only whole messages, so
one full mailbox would hold back the later messages of the others, and repeat this one to them.
"""

from __future__ import annotations

import base64
import contextlib
import re
import smtplib
import socket
import ssl
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import listed
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.notify.delivery.claims import CONNECT_TIMEOUT_S
from watchtower.notify.delivery.failures import phrase
from watchtower.notify.delivery.recorder import DETAIL_MAX, SLOW, Ending, Recorder, with_remedy
from watchtower.notify.formats.shortening import cut
from watchtower.notify.providers.mail.addresses import Mailbox, ascii_domain
from watchtower.notify.providers.mail.errors import SET_EHLO, USE_GRAPH, Step, smtp_refusal
from watchtower.outbound import files
from watchtower.outbound.failures import is_timeout

HOSTS: Final = Path("/etc/hosts")
QUIT_TIMEOUT_S: Final = 1.0
SLOW_S: Final = 5.0
"""If the dialogue took longer than this, a timeout is reported as a slow server."""
TLS_PORT: Final = 465
ADD_SSL: Final = f"port {TLS_PORT} expects TLS from the start: add mode=ssl to the URL"
REPLY_MAX: Final = 65_536
_REPLY_LINE: Final = re.compile(rb"(?P<code>[2-5][0-9]{2})(?P<more>-?)(?P<text>.*)", re.DOTALL)
_LEADING_DOT: Final = re.compile(rb"(?m)^\.")
_BY_VERIFY_CODE: Final = {
    **dict.fromkeys((9, 10), "it has expired, or this host's clock is wrong"),
    **dict.fromkeys((62, 64), "write the server's name as it appears in the certificate"),
}
"""Remedies by OpenSSL's code: the certificate is outside its validity period, or for another name."""
_CLOSING: Final = 421
_NOT_ABOUT_LOGIN: Final = (_CLOSING, 500, 501, 502, 504)
"""Replies to AUTH that are less informative than an earlier reply to another method."""
_NO_UTF8: Final = "the server does not offer SMTPUTF8"
_ADDRESS: Final = re.compile(r"[^\s<>(),;:@]{1,64}@[\w.-]{0,253}\w")
_NAMED_MAX: Final = 3

Compose = Callable[[Sequence[Mailbox]], bytes]
"""Writes the mail for these recipients."""


class Server(Struct, frozen=True, kw_only=True):
    """How to reach a mail server. `mode` is `insecure`, `starttls` or `ssl`; `timeout_s` is per reply."""

    host: str
    port: int
    mode: str
    timeout_s: float
    ehlo: str
    user: str
    password: Secret


class Utf8(str):
    """A login that always encodes as UTF-8 (RFC 7617, RFC 4616); requests uses Latin-1, smtplib ASCII."""

    __slots__ = ()

    def encode(self, _encoding: str = "utf-8", errors: str = "strict") -> bytes:
        """The text in UTF-8."""
        return super().encode("utf-8", errors)


def as_utf8(plugin: Any) -> None:
    """Make the plugin send a non-ASCII user name or password as UTF-8."""
    for name in ("user", "password"):
        value = getattr(plugin, name, None)
        if isinstance(value, str) and not value.isascii():
            setattr(plugin, name, Utf8(value))


class _UnusableError(smtplib.SMTPException):
    """The dialogue cannot go on, although the server has refused nothing. The text may be shown."""

    def __init__(self, why: str, remedy: str = "", *, is_permanent: bool = False) -> None:
        super().__init__(with_remedy(why, remedy))
        self.is_permanent = is_permanent


class Session(smtplib.SMTP):
    """One dialogue. Where smtplib tries something else after a refusal, this keeps the server's reason."""

    def __init__(self, server: Server, recorder: Recorder) -> None:
        # Without a name, smtplib queries the resolver, and no mail can be sent while that hangs.
        name = server.ehlo or ascii_domain(own_domain(socket.gethostname(), HOSTS))
        super().__init__(local_hostname=name, timeout=server.timeout_s)
        self._server, self._recorder, self._step = server, recorder, Step.CONNECT
        self._host = server.host.strip("[]")  # what smtplib verifies after STARTTLS
        self.user, self.password = Utf8(server.user), Utf8(server.password.reveal())
        self.command_encoding = "utf-8"
        self._left_out: dict[str, str] = {}
        self._deferred: list[Mailbox] = []

    def deliver(self, sender: str, recipients: Sequence[Mailbox], compose: Compose, receipt: str) -> Ending:
        """Connect, send and disconnect. Failures of the server or the network never raise."""
        compose(recipients)  # here, an error in the message cannot be mistaken for one of the network
        self._recorder.begin()
        began_s = time.monotonic()
        with contextlib.closing(self):
            try:
                self._open()
                self._hand_over(sender, recipients, compose)
                while True:  # each round reaches somebody, or is the last
                    ending = self._acceptance(receipt)
                    self._recorder.settled = ending  # however long the rest takes
                    if not (self._deferred and self._send_to_deferred(sender, compose)):
                        break
            except smtplib.SMTPResponseException as error:
                ending = self._refused(error)
            except OSError as error:
                # Not even QUIT may follow: a partial message must never be terminated.
                return self._failed(error, time.monotonic() - began_s)
            with contextlib.suppress(OSError):
                if self.sock is not None:
                    self.sock.settimeout(QUIT_TIMEOUT_S)
                self.quit()
        return ending

    def _open(self) -> None:
        """Connect, encrypt and log in, as the URL says."""
        server = self._server
        tls = None if server.mode == "insecure" else files.authorities(also=self._recorder.ca_file)
        connect_s = min(CONNECT_TIMEOUT_S, server.timeout_s)
        self.sock = self._recorder.dialler.connect(
            server.host, server.port, connect_s, is_verified=tls is not None
        )
        self.local_hostname = self.local_hostname or _address_literal(self.sock.getsockname()[0])
        if tls is not None and server.mode == "ssl":
            self._step = Step.TLS
            self.sock = tls.wrap_socket(self.sock, server_hostname=self._host)
        self.sock.settimeout(server.timeout_s)
        self._step = Step.GREETING
        _expect(2, self.getreply())
        has_login = bool(self.user and self.password)
        if server.mode == "starttls":
            self._hello(needs_extensions=True)
            self._step = Step.STARTTLS
            if not self.has_extn("starttls"):
                # This is not permanent, because a firewall on this peer's path may have stripped the offer.
                raise _UnusableError(
                    "the server does not offer STARTTLS",
                    "check the port, or use mailto:// for a relay without TLS",
                )
            self.starttls(context=tls)
        self._hello(needs_extensions=has_login)
        if has_login:
            self._log_in()

    def _hello(self, *, needs_extensions: bool) -> None:
        self._step = Step.EHLO
        reply = self.ehlo()
        if reply[0] >= 400 and reply[0] != _CLOSING and not needs_extensions:
            with contextlib.suppress(OSError):
                older = self.helo()
                # The refusal of EHLO has the reason, unless the server does not know that command.
                reply = older if older[0] < 300 or reply[0] in (500, 502) else reply
        _expect(2, reply)

    def _log_in(self) -> None:
        """Try each method that both sides have: servers offer some that fail for every user."""
        self._step = Step.AUTH
        ours = {"CRAM-MD5": self.auth_cram_md5, "PLAIN": self.auth_plain, "LOGIN": self.auth_login}
        offered = self.esmtp_features.get("auth", "").upper().replace("=", " ").split()
        refusal = None
        for method in filter(offered.__contains__, ours):
            try:
                code, _ = self.auth(method, ours[method])
            except smtplib.SMTPResponseException as error:
                refusal = refusal if refusal and error.smtp_code in _NOT_ABOUT_LOGIN else error
            except ValueError:
                raise _UnusableError("the server's login challenge cannot be read") from None
            except OSError as error:
                raise (refusal or error) from None
            else:
                # smtplib treats 503 as "already logged in", which is wrong after a refusal.
                if code < 300 or refusal is None:
                    return
        raise refusal or self._no_login(" ".join(dict.fromkeys(offered)))

    def _no_login(self, offered: str) -> _UnusableError:
        if not offered:
            remedy = "use mailtos://" if self.has_extn("starttls") else "check the port, or remove the login"
            return _UnusableError("the server does not offer a login", remedy, is_permanent=True)
        remedy = "watchtower needs PLAIN, LOGIN or CRAM-MD5" + (
            f"; {USE_GRAPH}" if "OAUTH" in offered else ""
        )
        why = f"the server offers a login only by {self._recorder.shown(offered.encode())}"
        return _UnusableError(why, remedy, is_permanent=True)

    def _hand_over(self, sender: str, recipients: Sequence[Mailbox], compose: Compose) -> None:
        """Send the mail to those of the recipients whom the server takes."""
        if not self.has_extn("smtputf8") and any(one.address.isascii() for one in recipients):
            self._left_out |= {one.address: _NO_UTF8 for one in recipients if not one.address.isascii()}
        while True:  # each round leaves out somebody
            remaining = self._remaining(recipients)
            try:
                return self._transact(sender, remaining, compose)
            except OSError as error:
                if self._leave_out_blamed(error, sender, self._remaining(recipients)):
                    self._recorder.last.has_left = False
                elif not (self._is_hang_up(error) and 0 < len(self._remaining(recipients)) < len(remaining)):
                    raise
            self.close()
            self._step = Step.CONNECT
            self._open()

    def _send_to_deferred(self, sender: str, compose: Compose) -> bool:
        """True if a further mail reaches some, as after "too many recipients" (RFC 5321 4.5.3.1.10)."""
        waiting, self._deferred = self._deferred, []
        for one in waiting:
            del self._left_out[one.address]
        try:
            self._transact(sender, waiting, compose)
        except OSError:
            self.close()  # a partial message must never be terminated
            return False
        return True

    def _is_hang_up(self, error: OSError) -> bool:
        """True if the server has left before the message, as some do after a refused recipient."""
        is_closing = isinstance(error, smtplib.SMTPResponseException) and error.smtp_code == _CLOSING
        has_closed = is_closing or isinstance(error, smtplib.SMTPServerDisconnected | ConnectionError)
        return has_closed and self._step in (Step.RCPT, Step.DATA)

    def _leave_out_blamed(self, error: OSError, sender: str, recipients: Sequence[Mailbox]) -> bool:
        """True if the whole mail was refused at its end for only some recipients, as Amazon does."""
        if not isinstance(error, smtplib.SMTPResponseException) or self._step is not Step.MESSAGE:
            return False
        named = _ADDRESS.findall(_text_of(error).decode(errors="replace").lower())
        blamed = [one.address for one in recipients if one.address.lower() in named and one.address != sender]
        if error.smtp_code < 500 or not 0 < len(blamed) < len(recipients):
            return False
        self._left_out |= dict.fromkeys(blamed, self._refused(error).detail)
        return True

    def _remaining(self, recipients: Sequence[Mailbox]) -> list[Mailbox]:
        return [one for one in recipients if one.address not in self._left_out]

    def _acceptance(self, receipt: str) -> Ending:
        """The result of a delivery: who did not get it, and why the first of them did not."""
        if not self._left_out:
            return Ending(outcome=Outcome.ACCEPTED, detail="accepted", receipt=receipt)
        why = next(iter(self._left_out.values()))
        detail = cut(f"not delivered to {listed([*self._left_out], _NAMED_MAX)}: {why}", DETAIL_MAX)
        cause = AttemptCause(is_partial=True)
        return Ending(outcome=Outcome.ACCEPTED, detail=detail, cause=cause, receipt=receipt)

    def _name_recipients(self, recipients: Sequence[Mailbox]) -> None:
        """RCPT for each. Raises if the server takes none, with a temporary refusal if there is one."""
        refusals = []
        for recipient in recipients:
            try:
                _expect(2, self.docmd(f"RCPT TO:<{recipient.address}>"))
            except smtplib.SMTPResponseException as error:
                if error.smtp_code == _CLOSING:
                    raise
                refusals.append(error)
                self._left_out[recipient.address] = self._refused(error).detail
                if error.smtp_code < 500:
                    self._deferred.append(recipient)
        if len(refusals) == len(recipients):
            raise min(refusals, key=lambda refusal: refusal.smtp_code // 100)

    def _transact(self, sender: str, recipients: Sequence[Mailbox], compose: Compose) -> None:
        """MAIL, RCPT, DATA and the message (RFC 5321 section 3.3)."""
        mail = compose(recipients)
        options = ""
        if not mail.isascii():
            if not self.has_extn("smtputf8"):
                remedy = "use addresses that have only ASCII before the @"
                raise _UnusableError(_NO_UTF8, remedy, is_permanent=True)
            options = " SMTPUTF8 BODY=8BITMIME" if self.has_extn("8bitmime") else " SMTPUTF8"
        # smtplib's own commands would parse the addresses again.
        self._step = Step.MAIL
        _expect(2, self.docmd(f"MAIL FROM:<{sender}>{options}"))
        self._step = Step.RCPT
        self._name_recipients(recipients)
        self._step = Step.DATA
        _expect(3, self.docmd("DATA"))
        self._step = Step.MESSAGE
        body = _LEADING_DOT.sub(b"..", mail).removesuffix(b"\r\n") + b"\r\n.\r\n"
        self._recorder.pass_fence(self.sock)
        # A server may refuse and hang up before the end. Its reply can still be read.
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
            self._socket.sendall(body)
        _expect(2, self.getreply())

    @property
    def _socket(self) -> socket.socket:
        if self.sock is None:
            raise smtplib.SMTPServerDisconnected
        return self.sock

    def getreply(self) -> tuple[int, bytes]:
        """Read the code and text of a reply, up to REPLY_MAX bytes. A refusal counts even if truncated."""
        self._recorder.watch(self._socket)
        self.file = self.file or self._socket.makefile("rb")
        code, texts, room = 0, list[bytes](), REPLY_MAX
        try:
            while line := self.file.readline(room):
                room -= len(line)
                if not room or not (found := _REPLY_LINE.fullmatch(line)):
                    raise _UnusableError(f"the answer is not SMTP: {self._shown(line)}")
                code = int(found["code"])
                texts.append(found["text"].strip())
                if not found["more"]:
                    return code, b"\n".join(texts)
        except OSError:
            if code < 400:
                raise
        self.close()
        if code < 400:
            raise smtplib.SMTPServerDisconnected
        return code, b"\n".join(texts)

    def auth_plain(self, challenge: Any = None) -> str:
        """The PLAIN response of smtplib, in UTF-8."""
        return Utf8(super().auth_plain(challenge))

    def auth_cram_md5(self, challenge: Any = None) -> Any:
        """The CRAM-MD5 response of smtplib, in UTF-8. None requests a challenge first."""
        answer = super().auth_cram_md5(challenge)
        return answer and Utf8(answer)

    def _shown(self, text: bytes) -> str:
        """The server's reply with the credentials masked, since the server may echo them."""
        for secret in (self.auth_plain(), self.password) if self.password else ():
            text = text.replace(base64.b64encode(secret.encode()), b"***")
        # Each line of a reply repeats the enhanced status code.
        return self._recorder.shown(re.sub(rb"\n[245]\.[0-9]+\.[0-9]+", b" ", text))

    def _refused(self, error: smtplib.SMTPResponseException) -> Ending:
        text = _text_of(error)
        return smtp_refusal(self._step, error.smtp_code, text.decode(errors="replace"), self._shown(text))

    def _failed(self, error: OSError, took_s: float) -> Ending:
        if isinstance(error, _UnusableError) and error.is_permanent:
            return Ending(outcome=Outcome.REJECTED, detail=str(error), is_permanent=True)
        advice = self._advice(error)
        self._recorder.last.note_error(error, advice or _reason(error))
        ending = self._recorder.ending(is_accepted=False)
        is_out_of_time = ending.is_fenced or (is_timeout(error) and not advice)
        if is_out_of_time and took_s > SLOW_S:
            return replace(ending, detail=SLOW, cause=AttemptCause())
        return ending

    def _advice(self, error: OSError) -> str:
        """The reason with its remedy, or "" if this step of the dialogue suggests none."""
        why = _reason(error)
        if isinstance(error, ssl.SSLCertVerificationError):
            remedy = _BY_VERIFY_CODE.get(error.verify_code, "name a private CA in the channel's `ca`")
            return with_remedy(why, remedy)
        if self._step is Step.TLS:
            return with_remedy(why, "if this port expects STARTTLS, write mode=starttls in place of mode=ssl")
        if self._step is Step.GREETING and self._server.mode != "ssl":
            if self._server.port == TLS_PORT:
                return with_remedy(why, ADD_SSL)
            if is_timeout(error):
                return (
                    "the mail server sent no greeting in time; raise the channel's `timeout`, or add "
                    "mode=ssl if this port expects TLS from the start"
                )
        if self._step is Step.EHLO and isinstance(error, smtplib.SMTPServerDisconnected | ConnectionError):
            return with_remedy(f"{why} after EHLO {self.local_hostname}", SET_EHLO)
        return ""


def _text_of(error: smtplib.SMTPResponseException) -> bytes:
    return error.smtp_error if isinstance(error.smtp_error, bytes) else error.smtp_error.encode()


def _reason(error: OSError) -> str:
    return str(error) if isinstance(error, _UnusableError) else phrase(error)


def _expect(first_digit: int, reply: tuple[int, bytes]) -> None:
    if reply[0] >= 400:
        raise smtplib.SMTPResponseException(*reply)
    if reply[0] // 100 != first_digit:
        raise _UnusableError(f"the server gave the unexpected reply {reply[0]}")


def own_domain(hostname: str, hosts: Path) -> str:
    """This machine's fully qualified name from its host name or hosts file, or "" if neither has one."""
    if "." in hostname:
        return hostname
    with contextlib.suppress(OSError), hosts.open(encoding="ascii", errors="ignore") as lines:
        for line in lines:
            if hostname in (names := line.partition("#")[0].split()[1:]):
                return next((name for name in names if "." in name), "")
    return ""


def _address_literal(address: str) -> str:
    """The address literal that EHLO sends instead of a domain (RFC 5321 section 4.1.3)."""
    return f"[IPv6:{address.partition('%')[0]}]" if ":" in address else f"[{address}]"
