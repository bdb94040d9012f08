"""The headers of a mail, valid whatever the names and texts are (RFC 5322, 2047 and 2919).

Every attempt has the same Message-ID and References, so mail clients thread an incident and can drop a
repeat. The lines are written here because the library decodes RFC 2047 words in a value, line breaks
included, and encodes long ids.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Callable, Sequence
from email.utils import formatdate, quote
from itertools import groupby
from typing import Final

from watchtower.core import formatting
from watchtower.core.statuspage.post_text import clean_line
from watchtower.notify.message import Message
from watchtower.notify.providers.mail.addresses import Addresses, Mailbox

OWN_HEADERS: Final = frozenset(
    ("message-id", "date", "from", "to", "subject", "references", "in-reply-to", "auto-submitted", "list-id",
     "mime-version", "content-type", "content-transfer-encoding", "x-watchtower-delivery-id")
)  # fmt: skip
DELIVERY_HEADER: Final = "X-Watchtower-Delivery-Id"
_LINE_MAX: Final = 76
"""The maximum length of a header line with an encoded word (RFC 2047 section 2)."""
_WORD_BYTES_MAX: Final = 39
"""This many bytes fit after `Reply-To: ` once they are encoded."""
_NOT_IN_ID: Final = re.compile(r"[^A-Za-z0-9_.-]+")
_STRAY_DOT: Final = re.compile(r"^\.|\.$|(?<=\.)\.")
_ATOM: Final = re.compile(r"[A-Za-z0-9!#$%&'*+/=?^_`{|}~-]+")
_LABEL_MAX: Final = 63


def header_lines(message: Message, subject: str, addresses: Addresses, to: Sequence[Mailbox] = ()) -> bytes:
    """All headers but those of MIME. They are ASCII unless an address is not (RFC 6532)."""
    headers = {
        "Subject": _words(clean_subject(subject, message), _is_plain_word),
        "From": _mailboxes([sender_of(message, addresses)]),
        "To": _mailboxes(to or addresses.recipients),
        **({"Reply-To": _mailboxes(addresses.reply_to)} if addresses.reply_to else {}),
        "Date": [formatdate(message.at_wall or None, usegmt=True)],
        "Message-ID": [message_id(message)],
        "In-Reply-To": [thread_id(message)],
        "References": [thread_id(message)],
        "Auto-Submitted": ["auto-generated"],  # RFC 3834: no out-of-office answers
        "List-Id": [f"<alerts.{_domain(message)}>"],
        DELIVERY_HEADER: [delivery_id(message)],
    }
    return "".join(_folded(name, words) for name, words in headers.items()).encode()


def clean_subject(subject: str, message: Message) -> str:
    """The subject as one line."""
    return (clean_line if message.page else formatting.clean)(subject, 200)


def sender_of(message: Message, addresses: Addresses) -> Mailbox:
    """The sender, with the name from the URL or else from the message."""
    sender = addresses.sender
    return Mailbox(sender.address, sender.name or formatting.clean(message.sender_name, 80))


def delivery_id(message: Message) -> str:
    """The value of DELIVERY_HEADER."""
    return _id(message.delivery_id)


def message_id(message: Message) -> str:
    """The Message-ID, which is the same for every attempt from every peer."""
    return f"<{delivery_id(message)}@{_domain(message)}>"


def thread_id(message: Message) -> str:
    """The id of a mail that does not exist, to which all mails of a thread reply."""
    return f"<{_id(message.thread)}@{_domain(message)}>"


def _id(text: str) -> str:
    return _STRAY_DOT.sub("-", _NOT_IN_ID.sub("-", text)[:200]) or "-"


def _domain(message: Message) -> str:
    """A domain like `prod.watchtower.invalid`, unique to the cluster and never a real host (RFC 2606)."""
    name = re.sub(r"[^a-z0-9-]+", "-", message.cluster.lower()).strip("-") or "cluster"
    if len(name) > _LABEL_MAX:
        name = name[: _LABEL_MAX - 8] + hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{name}.watchtower.invalid"


def _folded(name: str, words: Sequence[str]) -> str:
    lines = [f"{name}:"]
    for index, word in enumerate(words):
        if index and len(lines[-1]) + 1 + len(word) > _LINE_MAX:
            lines.append("")
        lines[-1] += f" {word}"
    return "\r\n".join(lines) + "\r\n"


def _mailboxes(mailboxes: Sequence[Mailbox]) -> list[str]:
    words: list[str] = []
    for one in mailboxes:
        words += [*_phrase(one.name), f"<{one.address}>,"] if one.name else [f"{one.address},"]
    return [*words[:-1], words[-1].removesuffix(",")]


def _phrase(name: str) -> list[str]:
    if _is_plain_word(name) and not all(map(_is_atom, name.split())):
        return [f'"{quote(name)}"']
    return _words(name, _is_atom)


def _words(text: str, is_plain_word: Callable[[str], bool]) -> list[str]:
    """The words that a mail client shows as `text`, whatever that contains."""
    words: list[str] = []
    for is_plain, run in groupby(text.split(), is_plain_word):
        some = list(run)
        words += some if is_plain else _encoded_words(" ".join(some))
    return words


def _is_atom(word: str) -> bool:
    return _is_plain_word(word) and _ATOM.fullmatch(word) is not None


def _is_plain_word(word: str) -> bool:
    """False if `word` is not ASCII, does not fit on a line, or could be mistaken for an encoded word."""
    return word.isascii() and len(word) <= _LINE_MAX - len("Subject: ") and "=?" not in word


def _encoded_words(text: str) -> list[str]:
    """RFC 2047 words, each with whole characters. A reader drops the spaces between them."""
    pieces = [b""]
    for character in map(str.encode, text):
        if len(pieces[-1]) + len(character) > _WORD_BYTES_MAX:
            pieces.append(b"")
        pieces[-1] += character
    return [f"=?utf-8?b?{base64.b64encode(piece).decode()}?=" for piece in pieces]
