"""Mail by SMTP (mailto:// and mailtos://): what the URL means, and the mail that is sent.

apprise's plugin reads server and login from the URL, and knows the servers of large providers.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterator, Sequence
from email.message import EmailMessage
from email.policy import SMTP
from functools import partial
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from msgspec.structs import replace

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.errors import DeliveryError
from watchtower.notify.delivery.hooks import current
from watchtower.notify.delivery.recorder import Ending, Proof, Recorder
from watchtower.notify.message import Message, clean
from watchtower.notify.providers.mail.addresses import (
    Addresses,
    Mailbox,
    MailUrl,
    ascii_domain,
    guesses,
    mailbox,
)
from watchtower.notify.providers.mail.body import LOGO_ID, mail_parts
from watchtower.notify.providers.mail.headers import OWN_HEADERS, header_lines, message_id
from watchtower.notify.providers.mail.smtp import ADD_SSL, TLS_PORT, Server, Session
from watchtower.notify.providers.plugin import Plugin
from watchtower.outbound.proxies import is_loopback

with warnings.catch_warnings():
    # apprise imports a module that was removed in Python 3.13.
    warnings.simplefilter("ignore", DeprecationWarning)
    from apprise.plugins.email.base import NotifyEmail
    from apprise.plugins.email.smtp import SMTPSecureMode

_POLICY: Final = SMTP.clone(cte_type="7bit")
_HEADER_NAME: Final = re.compile("[!-9;-~]+")
_STARTTLS_PORTS: Final = (25, 587)
_BARE_DOMAIN: Final = re.compile(r"(?!(?:smtp|mail|relay|mx)\d*\.)[^.]+\.[^.]+")
_THIS_HOST: Final = ("localhost", "localhost.localdomain")
_MICROSOFT: Final = ("smtp.office365.com", "smtp.outlook.com", "smtp-mail.outlook.com")
_ADD_SENDER: Final = "add from=alerts@example.com"
_NO_SERVER: Final = "the URL names no server; write mailtos://user:password@smtp.example.com/"


class Mail(Plugin, NotifyEmail):  # type: ignore[no-untyped-call] # apprise is untyped
    """Sends one Message as one mail to all recipients."""

    own_options = ("ehlo",)
    ended: Ending | None = None

    @staticmethod
    def parse_url(url: str, *_args: Any, **_kwargs: Any) -> Any:
        """Apprise's arguments and `written`, from which the addresses are read."""
        written = MailUrl.split(url)
        if not (arguments := NotifyEmail.parse_url(written.without("from", "name"))):  # type: ignore[no-untyped-call] # apprise is untyped
            return None
        # apprise drops a host with an underscore or an umlaut. `_` stands for no host.
        host = re.sub(":[0-9]+$", "", urlsplit(url).netloc.rpartition("@")[2])
        if "%40" in host:  # apprise mistakes it for a recipient
            written = replace(written, path=(host, *written.path))
        # With a slash in the password, its start is read as the server and its end as a recipient.
        is_odd = "." not in host and host not in ("_", *_THIS_HOST) and not host.startswith("[")
        may_be_cut = is_odd and ":" in urlsplit(url).netloc and "@" in urlsplit(url).path
        host = arguments["host"] or ascii_domain(host.strip("_"))
        return arguments | {"host": host, "written": written, "may_be_cut": may_be_cut}

    def __init__(self, *, written: MailUrl, targets: list[str], may_be_cut: bool, **arguments: Any) -> None:
        # apprise gets a sender that it can read, or it would refuse the URL.
        super().__init__(**arguments | {"from_addr": "unused@example.invalid", "reply_to": None})  # type: ignore[no-untyped-call] # apprise is untyped
        self.addresses = addresses = Addresses(written, targets, "reply")
        if addresses.is_unreadable:
            raise DeliveryError("the recipient is not a mail address; write to=ops@example.com")
        login = unquote(arguments["user"] or "")
        host = arguments["host"] or self.host
        if mailbox(login) and not login.endswith(f"@{host}"):
            self.user = login  # for some providers apprise removes the domain, or adds a second
        self._sender_shown = ""
        self._may_be_cut = may_be_cut
        if not addresses.sender.address:
            is_domain = arguments["smtp_host"] not in ("", host)
            sender = self._default_sender(login, host, is_domain=is_domain)
            addresses.sender = Mailbox(sender, addresses.sender.name)
        addresses.default_to_sender()
        self._leave_out_unsendable()
        ehlo = arguments["qsd"].get("ehlo", "")
        self._ehlo = ascii_domain(ehlo)
        if ehlo and not self._ehlo:
            raise DeliveryError("ehlo= needs a name like host.example.com, or an address like [192.0.2.1]")

    def _default_sender(self, login: str, host: str, *, is_domain: bool) -> str:
        """The sender if `from=` is missing. With `is_domain`, `host` is a mail domain and not the server."""
        # A server called example.com may take only senders of that domain, whatever the login is.
        may_be_domain = is_domain or (_BARE_DOMAIN.fullmatch(host) and self.smtp_host == host)
        if (own := mailbox(login)) and (not may_be_domain or login.endswith(f"@{host}")):
            return own.address
        made = _built_sender(login, host)
        is_provider = self.user == made.address and self.smtp_host != host
        if login and not (is_provider or (is_domain and not own)):
            self._sender_shown = f"(the user)@{host}"  # at some providers the user is a token
            self.addresses.cautions.append(
                f"the sender is built from the user name and {host}, which servers may refuse; {_ADD_SENDER}"
            )
        return made.address

    def _leave_out_unsendable(self) -> None:
        """Drop, with a warning, the extras for which a server could refuse every alert."""
        addresses = self.addresses
        for one in [one for one in addresses.reply_to if not (self._needs_utf8 or one.address.isascii())]:
            addresses.reply_to.remove(one)
            addresses.cautions.append(
                f"reply={one.address} is ignored, since only servers with SMTPUTF8 would accept the mail; "
                "use an address that has only ASCII before the @"
            )
        for name in list(self.headers):
            if not _HEADER_NAME.fullmatch(name):
                del self.headers[name]
                addresses.cautions.append("a header with an invalid name is ignored; write +X-Name=value")
            elif name.lower() == "reply-to" and addresses.reply_to:
                del self.headers[name]
                addresses.cautions.append("+Reply-To= is ignored, since the URL has reply=; remove one")

    def __len__(self) -> int:
        return 1  # one mail, whatever the number of recipients

    @property
    def _needs_utf8(self) -> bool:
        """True if a server without SMTPUTF8 can deliver to nobody."""
        addresses = self.addresses
        return not (
            addresses.sender.address.isascii() and any(one.address.isascii() for one in addresses.recipients)
        )

    @property
    def is_plaintext(self) -> bool:
        """True if neither the login nor the mail is encrypted in transit."""
        return bool(self.secure_mode == SMTPSecureMode.INSECURE)

    def check(self) -> None:
        """Refuse a URL that would send a password unencrypted, or that sets one of our headers."""
        if self.password and self.is_plaintext and not is_loopback(self.smtp_host):
            raise DeliveryError(
                "the password would be sent unencrypted; use mailtos:// (STARTTLS, or mode=ssl for port 465)"
            )
        if own := sorted(header for header in self.headers if header.lower() in OWN_HEADERS):
            raise DeliveryError(f"watchtower writes the header {own[0]} itself; remove it")

    def cautions(self) -> Iterator[str]:
        """Warn about settings that are not used as written, or are known to fail on most servers."""
        if not self.smtp_host:
            yield _NO_SERVER
            return
        if self._may_be_cut:
            yield "the recipient may be the end of a password: write / in a password as %2F, and use to="
            return
        yield from self.addresses.cautions
        if any(name.lower() in ("cc", "bcc") for name in self.headers):
            yield "the Cc and Bcc headers do not send a copy; add the recipients to to="
        is_ssl = self.secure_mode == SMTPSecureMode.SSL
        if self.port == TLS_PORT and not is_ssl:
            yield ADD_SSL
        if self.port in _STARTTLS_PORTS and is_ssl:
            yield f"port {self.port} expects STARTTLS: write mode=starttls in place of mode=ssl"
        if self.password and self.smtp_host.lower() in _MICROSOFT:
            yield "Microsoft is ending password logins for SMTP; use o365://, which needs no password"

    def addressing(self) -> str:
        """Recipient, sender and server. For large providers the server is not the host in the URL."""
        if not self.smtp_host:
            return "to nobody"
        if self._may_be_cut:
            return "to the address in the path of the URL"
        needs = " (needs SMTPUTF8)" if self._needs_utf8 else ""
        return f"{self.addresses.described(self._sender_shown)}, via {self.smtp_host}:{self.port}{needs}"

    def send(self, *_args: Any, **_kwargs: Any) -> bool:
        """Run one SMTP dialogue and store its result in `ended`. Server failures never raise."""
        recorder = current()
        message = self.message
        addresses = self.addresses
        if message is None or recorder is None:
            return False
        if not self.smtp_host:
            self.ended = Ending(outcome=Outcome.REJECTED, detail=_NO_SERVER, is_permanent=True)
            return False
        server = Server(
            host=self.smtp_host,
            port=int(self.port or 0),
            mode=str(self.secure_mode),
            timeout_s=float(self.socket_read_timeout),
            ehlo=self._ehlo,
            user=self.user or "",
            password=Secret(self.password or ""),
        )
        self.ended = Session(server, recorder).deliver(
            addresses.sender.address,
            addresses.recipients,
            partial(compose, message, self),
            message_id(message),
        )
        return self.ended.outcome is Outcome.ACCEPTED

    def ending(self, recorder: Recorder, *, is_accepted: bool, proof: Proof) -> Ending:
        """The result of the SMTP dialogue, if one took place."""
        return self.ended or super().ending(recorder, is_accepted=is_accepted, proof=proof)


def compose(message: Message, plugin: Mail, to: Sequence[Mailbox] = ()) -> bytes:
    """The mail itself: our headers, those of the URL, a text and an HTML part. `to` defaults to all."""
    parts = mail_parts(message)
    mail = EmailMessage(policy=_POLICY)
    for name, value in plugin.headers.items():
        if name.lower() not in OWN_HEADERS:
            mail[name] = clean(value, 500)
    mail.set_content(_encodable(parts.text), cte="quoted-printable")
    mail.add_alternative(_encodable(parts.html), subtype="html", cte="quoted-printable")
    if parts.logo and (html := mail.get_body(("html",))):
        html.add_related(parts.logo, "image", parts.logo_subtype, cid=f"<{LOGO_ID}>")
    return header_lines(message, parts.subject, plugin.addresses, to) + mail.as_bytes()


def _encodable(text: str) -> str:
    """`text` with `?` for each lone surrogate."""
    return text.encode(errors="replace").decode()


def _built_sender(login: str, host: str) -> Mailbox:
    """The address `user@host`. On this host, the user is root unless the URL names one."""
    user = re.split(r"[\s@]", login)[0]
    if not user and host.lower() in _THIS_HOST:
        user = "root"
    text = f"{user}@{host}"
    sender = mailbox(text) or next(iter(guesses(text)), None)
    if sender is None:
        raise DeliveryError(f"the URL names no sender; {_ADD_SENDER}, with %26 for an & in it")
    return sender
