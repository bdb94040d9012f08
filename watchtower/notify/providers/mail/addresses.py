"""The recipients, the sender and the reply addresses of a mail channel, read as its URL has them.

apprise searches a text for anything that resembles an address, and so finds `neill@` in `pat.o'neill@`. Its
result is used only if the text is not a valid address, and then with a warning.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from email.policy import SMTP
from typing import Final
from unicodedata import category
from urllib.parse import unquote

from apprise.utils.parse import is_email, parse_emails
from msgspec import Struct
from yarl import URL

from watchtower.core.formatting import clean, listed
from watchtower.errors import DeliveryError

ADDRESS_MAX: Final = 254
"""The maximum length in bytes (RFC 5321 section 4.5.3.1.3)."""
NAME_MAX: Final = 200
RECIPIENTS_MAX: Final = 50
"""Amazon SES takes no more in one mail. Other servers must take 100 (RFC 5321 section 4.5.3.1.8)."""
_SHOWN_MAX: Final = 5
_QUOTED: Final = r'"(?:[^"\\]|\\.)*"'
_ATOM: Final = r'[^\s"(),.:;<>@\[\\\]]+'
_ADDRESS: Final = rf"(?P<local>{_ATOM}(?:\.{_ATOM})*|{_QUOTED})@(?P<domain>[^\s<>@()]+)"
_FORMS: Final = (
    re.compile(rf'(?P<name>(?:{_QUOTED}|[^"<>@])*)< *{_ADDRESS} *>'),
    re.compile(rf"{_ADDRESS}(?: *\((?P<name>[^()@]*)\))?"),
    re.compile(rf'(?P<name>[^"<>@:]*): *{_ADDRESS}'),  # apprise's own
)
_ENTRY: Final = re.compile(rf"(?:[^,;@.\"<>]+,(?=[^,;@\"<>]*\w[. ]*<))?(?:{_QUOTED}|[^,;])+")
"""One entry of a list. The comma of `Doe, Jane <jane@example.com>` does not end it."""
_UP_TO_ADDRESS: Final = re.compile(rf'(?:{_QUOTED}|[^"@])*@[^\s<>]*(?: *>| *\([^()@]*\))?|.+')
_DOMAIN: Final = re.compile(r"[\w-]{1,63}(?:\.[\w-]{1,63})*|\[(?i:IPv6:[0-9a-f:.]+|[0-9.]+)\]", re.ASCII)
_ESCAPES: Final = re.compile(r"(?:%[0-9A-Fa-f]{2})+")
_FORM: Final = "write ops@example.com or Name <ops@example.com>"


class Mailbox(Struct, frozen=True):
    """An address, with its domain in ASCII, and a display name. Either may be empty."""

    address: str = ""
    name: str = ""


def mailbox(text: str) -> Mailbox | None:
    """Parse all of `text` as a mailbox (RFC 5321 section 4.1.2, RFC 6531). Return None if it is invalid."""
    if len(text) > ADDRESS_MAX + 2 * NAME_MAX:
        return None
    found = next(filter(None, (form.fullmatch(text.strip()) for form in _FORMS)), None)
    if found is None or not (domain := ascii_domain(found["domain"])):
        return None
    address = f"{found['local']}@{domain}"
    if not address.isprintable() or len(address.encode()) > ADDRESS_MAX:
        return None
    return Mailbox(address, _name(found["name"] or ""))


def ascii_domain(text: str) -> str:
    """A domain or an address literal as every server reads it; "" if `text` is neither."""
    # Only letters, marks and digits are allowed, because a pasted quotation mark would be encoded too.
    if not text.isascii() and all(one in ".-" or category(one)[0] in "LMN" for one in text):
        with suppress(ValueError):
            # The `idna` codec is not used, because it turns a domain with a sharp s into a different domain.
            text = URL.build(host=text).raw_host or ""
    return text if len(text) <= ADDRESS_MAX and _DOMAIN.fullmatch(text) else ""


def _name(text: str) -> str:
    """A display name without the quotes around it, and with RFC 2047 words decoded."""
    text = text.strip(" ,")
    if re.fullmatch(rf"{_QUOTED}|'.*'", text):
        text = re.sub(r"\\(.)", r"\1", text[1:-1])
    return clean(str(SMTP.header_factory("Subject", text)), NAME_MAX)


def entries(text: str) -> list[str]:
    """The entries of a list of mailboxes, between commas, semicolons, line breaks or blanks."""
    found = (entry.strip() for line in text.splitlines() for entry in _ENTRY.findall(line))
    return [one for entry in found if entry for one in _split_at_blanks(entry)]


def _split_at_blanks(entry: str) -> list[str]:
    """The mailboxes in `a@example.com Bob <b@example.com>`. Any other text stays whole."""
    parts = [part.strip() for part in _UP_TO_ADDRESS.findall(entry)]
    return parts if all(map(mailbox, parts)) else [entry]


def guesses(texts: str | Sequence[str]) -> list[Mailbox]:
    """What apprise finds in `texts`."""
    return list(filter(None, map(_guess, parse_emails(texts))))  # type: ignore[no-untyped-call] # apprise is untyped


def _guess(text: str) -> Mailbox | None:
    found = is_email(text)  # type: ignore[no-untyped-call] # apprise is untyped
    return Mailbox(found["full_email"], _name(found["name"])) if found else None


def decoded(text: str) -> str:
    """Decode a part of a URL. `+` is kept, and so is the `%de` in `ops%dept@`, which is not valid UTF-8."""

    def decode(run: re.Match[str]) -> str:
        try:
            return unquote(run[0], errors="strict")
        except UnicodeDecodeError:
            return run[0].replace("%40", "@")

    return _ESCAPES.sub(decode, text).strip()


class MailUrl(Struct, frozen=True):
    """A URL split where apprise splits it, with nothing decoded or dropped."""

    origin: str
    path: Sequence[str]
    options: Sequence[str]

    @classmethod
    def split(cls, url: str) -> MailUrl:
        """The parts of `url`."""
        place, _, query = url.partition("?")
        scheme, _, rest = place.partition("://")
        authority, *path = rest.lstrip("/").split("/")
        return cls(f"{scheme}://{authority}", path, re.split("[&;]", query))

    def values(self, name: str) -> list[str]:
        """Every value of the option `name`, decoded."""
        values = (decoded(one.partition("=")[2]) for one in self.options if _key(one) == name)
        return list(filter(None, values))

    def without(self, *names: str) -> str:
        """The URL without these options."""
        query = "&".join(one for one in self.options if _key(one) not in names)
        return "/".join((self.origin, *self.path)) + (f"?{query}" if query else "")


def _key(option: str) -> str:
    return unquote(option.partition("=")[0]).strip().lower()


class Addresses:
    """The addresses in a URL. Any that the URL omits are empty. Raises DeliveryError.

    `targets` are the recipients as apprise's `parse_url` returns them. `is_unreadable` means that the URL
    names recipients, but none is a valid address.
    """

    def __init__(self, url: MailUrl, targets: Sequence[str], reply_option: str) -> None:
        self._url = url
        self.cautions: list[str] = []
        self.sender = self._sender()
        self.recipients = self._recipients(guesses(targets))
        self.is_unreadable = not self.recipients and bool(parse_emails(targets))  # type: ignore[no-untyped-call] # apprise is untyped
        self.reply_to = self._reply_to(reply_option)

    def default_to_sender(self) -> None:
        """Let the sender get the mail if the URL names no recipient."""
        if not self.recipients and not self.is_unreadable:
            self.recipients = [Mailbox(self.sender.address)] if self.sender.address else []
            who = "only the sender" if self.sender.address else "nobody"
            self.cautions.append(
                f"the URL names no recipient, so {who} gets the mail; add to=ops@example.com"
            )

    def described(self, sender: str = "") -> str:
        """`to ops@example.com, from Alerts <alerts@example.com>`. `sender` replaces the sender's address."""

        def shown(one: Mailbox) -> str:
            address = sender if sender and one.address == self.sender.address else one.address
            return f"{one.name} <{address}>" if one.name else address

        to = " and ".join(map(shown, self.recipients)) or "nobody"
        replies = f", replies to {' and '.join(map(shown, self.reply_to))}" if self.reply_to else ""
        return f"to {to}, from {shown(self.sender)}{replies}"

    def _sender(self) -> Mailbox:
        text = self._last("from")
        name = self._last("name")
        # apprise takes a whole mailbox in either option.
        in_from = mailbox(text)
        in_name = mailbox(name)
        if in_name is None and in_from is None:
            in_name = _guess(name)
        if in_name and (in_name.name or not text):
            if in_from and in_from.address != in_name.address:
                self.cautions.append("the address in name= is used in place of from=; remove one of them")
            return self._read_sender(name)
        sender = self._read_sender(text)
        return Mailbox(sender.address, _name(name) or sender.name)

    def _read_sender(self, text: str) -> Mailbox:
        """`text` as a mailbox, or else the address that apprise finds in it, or else as a name alone."""
        if sender := mailbox(text):
            return sender
        if sender := _guess(unquote(text)):
            self.cautions.append(f"from= is not a mail address and is read as {sender.address}; {_FORM}")
            return sender
        if parse_emails(text, store_unparseable=False):  # type: ignore[no-untyped-call] # apprise is untyped
            raise DeliveryError(f"from= must be a single mail address; {_FORM}")
        if re.search(r"@|^\S+\.\w+$", text):
            self.cautions.append(f"from= is not a mail address and is used as the sender's name; {_FORM}")
        return Mailbox(name=_name(text))

    def _last(self, option: str) -> str:
        values = self._url.values(option)
        if len(set(values)) > 1:
            self.cautions.append(f"only the last {option}= of the URL is used; remove the others")
        return values[-1].strip(" ,") if values else ""

    def _recipients(self, guessed: list[Mailbox]) -> list[Mailbox]:
        """Each recipient once, with a warning for each other entry. apprise has found the `guessed` ones."""
        written = self._written_recipients()
        found = list(filter(None, map(mailbox, written)))
        unreadable = [label for text, label in written.items() if mailbox(text) is None]
        if unreadable or not found:
            # apprise reports `pat.o'neill@` as `neill@`.
            found += [
                guess for guess in guessed if not any(one.address.endswith(guess.address) for one in found)
            ]
        recipients = _distinct(found)
        if len(recipients) > RECIPIENTS_MAX:
            raise DeliveryError(f"the URL has more than {RECIPIENTS_MAX} recipients; use a mailing list")
        names = listed([one.address for one in recipients], _SHOWN_MAX)
        outcome = f"mail goes only to {names}" if recipients else "is ignored"
        self.cautions += [f"{label} is not a mail address, and {outcome}; {_FORM}" for label in unreadable]
        return recipients

    def _written_recipients(self) -> dict[str, str]:
        """Each entry of the path and of `to=`, with the words for it in a warning."""
        labels: dict[str, str] = {}
        for part in self._url.path:
            # The path is not quoted: a password with a slash ends up there.
            labels |= dict.fromkeys(entries(decoded(part)), "a part of the path")
        for value in self._url.values("to"):
            labels |= {text: _quoted("to", text) for text in entries(value)}
        return labels

    def _reply_to(self, option: str) -> list[Mailbox]:
        found: list[Mailbox] = []
        for text in (one for value in self._url.values(option) for one in entries(value)):
            some = [one] if (one := mailbox(text)) else guesses(text)
            if one is None:
                outcome = f"read as {', '.join(each.address for each in some)}" if some else "ignored"
                self.cautions.append(
                    f"{_quoted(option, text)} is not a mail address and is {outcome}; {_FORM}"
                )
            found += some
        return list(dict.fromkeys(found))


def _distinct(mailboxes: Sequence[Mailbox]) -> list[Mailbox]:
    """The first mailbox with each address."""
    by_address: dict[str, Mailbox] = {}
    for one in mailboxes:
        by_address.setdefault(one.address.lower(), one)
    return list(by_address.values())


def _quoted(option: str, text: str) -> str:
    """Quote a value for a warning, without what may be the password.

    That is an option after a mistyped `&`, or a text that is neither a name nor a mistyped address.
    """
    shown = re.sub(r"(?s)([?;, ]\w+=).*", r"\1***", text)
    if "@" not in shown and re.search(r"\d|[a-z][A-Z]", shown):
        shown = "***"
    return f"`{clean(shown, 80)}` in {option}="
