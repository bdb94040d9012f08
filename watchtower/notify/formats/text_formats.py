"""A Message as plain text, Markdown or an SMS, within the limit of its channel."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from watchtower.core import formatting
from watchtower.core.model import NoticeKind
from watchtower.notify.formats.dialects import COMMONMARK, Dialect, backslashed
from watchtower.notify.formats.layout import PEERS, Layout, layout_of
from watchtower.notify.formats.shortening import cut_until, shortened
from watchtower.notify.message import (
    AFFECTED,
    CAUSE,
    MARK,
    UNSEEN_ACKS,
    WHY,
    Fact,
    Group,
    Link,
    LinkKind,
    Message,
    Tone,
    with_harmless_at_signs,
)

UNLIMITED: Final = 1_000_000
_SCHEME: Final = re.compile(r"(?<=[a-z0-9]):(?=//)", re.IGNORECASE)
_WWW: Final = re.compile(r"\b(www)\.", re.IGNORECASE)
_NO_TAG: Final = "\N{SINGLE LEFT-POINTING ANGLE QUOTATION MARK}"
_TAG: Final = re.compile(r"<(?=[!@#&/?a-z])", re.IGNORECASE)

SHORT_MAX: Final = 160
WIDE_MAX: Final = 70
_ROOMY: Final = 120
_BRIEFLY: Final = {UNSEEN_ACKS: "cannot see acks"}
"""With less room than _ROOMY, the whole caveat would displace the name of the service."""
_PLAINER: Final = str.maketrans(
    {
        "\N{HORIZONTAL ELLIPSIS}": "...",
        "\N{EN DASH}": "-",
        "\N{EM DASH}": "-",
        "\N{LEFT DOUBLE QUOTATION MARK}": '"',
        "\N{RIGHT DOUBLE QUOTATION MARK}": '"',
        "\N{LEFT SINGLE QUOTATION MARK}": "'",
        "\N{RIGHT SINGLE QUOTATION MARK}": "'",
        "\N{SINGLE LEFT-POINTING ANGLE QUOTATION MARK}": "(",
        "\N{FULLWIDTH COMMERCIAL AT}": "(at)",
    }
)
_GSM: Final = frozenset(
    "@£$¥èéùìòÇ\nØø\rÅåΔ_ΦΓΛΩΠΨΣΘΞÆæßÉ !\"#¤%&'()*+,-./0123456789:;<=>?¡ABCDEFGHIJKLMNOPQRSTUVWXYZÄÖÑÜ§¿"
    "abcdefghijklmnopqrstuvwxyzäöñüà"
)
_GSM_TWICE: Final = frozenset("^{}\\[~]|€")
"""The GSM 7 alphabet (3GPP TS 23.038), and its characters that count twice."""


# Plain text


def defused(text: str) -> str:
    """`text` with URLs and tags broken against auto-linking: `https[:]//evil.example`."""
    return _without_tags(unlinked(text))


def unlinked(text: str) -> str:
    """Like `defused`, for HTML that is escaped here, in which a tag such as `<nil>` can stay."""
    return _WWW.sub(r"\1[.]", _SCHEME.sub("[:]", text))


def as_data(text: str) -> str:
    """Like `unlinked`, for mail's HTML and fields of JSON, in which an at sign mentions nobody."""
    return with_harmless_at_signs(unlinked(text))


def _without_tags(text: str) -> str:
    return _TAG.sub(_NO_TAG, text)


def defuser(message: Message, *, keeps_tags: bool = False) -> Callable[[str], str]:
    """The function that defuses the subject and text of `message`. A post's URLs stay as written."""
    if keeps_tags:
        return str if message.page else unlinked
    return _without_tags if message.page else defused


def plain(message: Message, limit: int = UNLIMITED) -> str:
    """The message without its subject as plain text, at most `limit` characters."""
    return plain_within(message, lambda text: len(text) <= limit)


def plain_within(message: Message, fits: Callable[[str], bool], *, keeps_tags: bool = False) -> str:
    """As much of the message as `fits`, without its subject, as plain text."""
    write = partial(_plain, message, keeps_tags=keeps_tags)
    return shortened(layout_of(message), write, fits)


def _plain(message: Message, layout: Layout, *, keeps_tags: bool) -> str:
    defuse = unlinked if keeps_tags else defused
    head = (
        defuse(layout.headline) if layout.headline != message.subject else "",
        layout.address,
        around_links(layout.text, message, defuser(message, keeps_tags=keeps_tags), str),
    )
    peers = f"{PEERS}: {layout.peers[0]}" if len(layout.peers) == 1 else _under(f"{PEERS}:", layout.peers)
    return _paragraphs(
        _lines(head),
        defuse(_lines(_plain_facts(layout.facts))),
        _lines(_plain_links([layout.button] if layout.button else [])),
        defuse(_lines(layout.notes)),
        *(_lines([defuse(group.title), *_items(group, defuse, str)]) for group in layout.groups),
        defuse(peers),
        defuse(_lines(_plain_facts(layout.details))),
        _lines(_plain_links(layout.links)),
        _under(f"Via peer {layout.spare_peer}:", _plain_links(layout.spare_links)),
        defuse(layout.footer),
    )


def _plain_facts(facts: Iterable[Fact]) -> list[str]:
    return [f"{label}: {text}".replace("\n", "\n  ") for label, text in facts]


def _plain_links(links: Iterable[Link]) -> list[str]:
    return [f"{defused(link.label)}: {link.url}" for link in links]


def _items(group: Group, escape: Callable[[str], str], code: Callable[[str], str]) -> list[str]:
    items = []
    for line, address in group.rows:
        item = f"- {escape(line)}"
        items.append(f"{item}\n  {code(address)}" if address else item)
    return items


def _under(heading: str, lines: Sequence[str]) -> str:
    return "\n  ".join((heading, *lines)) if lines else ""


def _lines(lines: Iterable[str]) -> str:
    return "\n".join(filter(None, lines))


def _paragraphs(*paragraphs: str) -> str:
    return "\n\n".join(filter(None, paragraphs))


def around_links(
    text: str, message: Message, escape: Callable[[str], str], link: Callable[[str], str]
) -> str:
    """Apply `link` to the URLs of the message's own links in `text`, and `escape` to the rest."""
    return "".join(link(piece) if is_link else escape(piece) for piece, is_link in at_links(text, message))


def at_links(text: str, message: Message) -> list[tuple[str, bool]]:
    """`text` in pieces, each with whether it is the URL of one of the message's own links."""
    urls = sorted({known.url for known in message.links}, key=len, reverse=True)
    pieces = re.split(f"({'|'.join(map(re.escape, urls))})", text) if urls else [text]
    return [(piece, piece in urls) for piece in pieces if piece]


# Markdown: Discord, Mattermost, Teams, Google Chat and others


def markdown_within(message: Message, fits: Callable[[str], bool], dialect: Dialect = COMMONMARK) -> str:
    """As much of subject and body as `fits`, as Markdown."""

    def as_title(subject: str) -> str:
        return dialect.bold(dialect.literal(defuser(message)(subject)))

    title = as_title(cut_until(message.subject, lambda start: fits(as_title(start))))

    def write(layout: Layout) -> str:
        return _paragraphs(title, _markdown(message, layout, dialect))

    return shortened(_below_subject(message), write, fits)


def markdown_below_title(message: Message, fits: Callable[[str], bool], dialect: Dialect) -> str:
    """Like `markdown_within`, for a channel that shows the subject as a title of its own."""
    return shortened(_below_subject(message), partial(_markdown, message, dialect=dialect), fits)


def _below_subject(message: Message) -> Layout:
    """The layout without what the subject says. That replaces the headline, as there is no other preview."""
    layout = layout_of(message)
    # The subject of a digest may name a cause in place of the first alert, or be cut before its labels.
    is_list = message.kind == NoticeKind.DIGEST or len(message.members) > 1
    has_alerts = is_list and message.tone is not Tone.SUCCESS
    facts = [(label, text) for label, text in layout.facts if label != WHY or text not in message.subject]
    return replace(
        layout, headline=layout.headline if has_alerts and layout.facts else "", facts=tuple(facts)
    )


def _markdown(message: Message, layout: Layout, dialect: Dialect) -> str:
    def quoted(text: str) -> str:
        return dialect.literal(defused(text))

    def facts(some: Iterable[Fact]) -> str:
        return _lines(f"{dialect.bold(quoted(label))}: {quoted(text)}" for label, text in some)

    def listing(group: Group) -> str:
        return _lines([dialect.bold(quoted(group.title)), *_items(group, quoted, _code)])

    def links(some: Iterable[Link]) -> str:
        return " | ".join(dialect.link(defused(link.label or link.url), link.url) for link in some)

    defuse = defuser(message)
    text = around_links(layout.text, message, lambda piece: dialect.literal(defuse(piece)), dialect.autolink)
    peers = facts((PEERS, line) for line in layout.peers)
    if len(layout.peers) > 1:
        peers = listing(Group(title=PEERS, lines=layout.peers))
    spare = links(layout.spare_links)
    return _paragraphs(
        _lines((quoted(layout.headline), _code(layout.address), text)),
        facts(layout.facts),
        dialect.bold(links([layout.button] if layout.button else [])),
        _lines(map(quoted, layout.notes)),
        *map(listing, layout.groups),
        peers,
        facts(layout.details),
        links(layout.links),
        spare and f"Via peer {quoted(layout.spare_peer)}: {spare}",
        quoted(layout.footer),
    )


def _code(address: str) -> str:
    """Format an address as code, so that it is neither fetched for a preview nor searched for emoji."""
    return address and f"`{address}`"


def escaped(text: str) -> str:
    """`text` for a Markdown file, defused and escaped."""
    return backslashed(defused(text))


# SMS


def short(message: Message, limit: int = SHORT_MAX) -> str:
    """One SMS: the subject, then its briefs, time, cause and an action link, each only if it fits whole.

    That is 160 characters, or 70 outside GSM 7. A second segment would cost money and might arrive alone.
    """
    text = _sms_text(message.subject, defuser(message))
    room = _room(text, limit)
    text = _cut_with_marks(text, message, room)
    for choices in _sms_extras(message):
        longer = (f"{text} {choice}" for choice in choices)
        text = next((whole for whole in longer if _size(whole) <= _room(whole, limit)), text)
    return text


def _sms_extras(message: Message) -> list[list[str]]:
    """What follows the subject, the most important first. Of each list, the first that fits is taken."""
    briefs = [[_sms_text(f"- {brief}")] for brief in message.briefs]
    if message.body:  # a template has replaced the rest
        return briefs if message.is_list else []
    facts = []
    if since_wall := message.outage_since_wall or message.since_wall:
        facts.append([f"since {formatting.utc(since_wall, '%Y-%m-%d %H:%M')}"])
    for label, text in message.facts:
        if label in (CAUSE, AFFECTED):
            facts.append([_sms_text(f"{label.lower()}: {text}")])
    usual = [link.url for link in message.links if link.kind.acknowledges or link.kind is LinkKind.INCIDENTS]
    # The link that acknowledges a whole digest is long, so the list of incidents may have to do.
    offered = (message.outline and message.outline.links) or ()
    for_all = [link.url for link in offered if link.kind is LinkKind.ACKNOWLEDGE_ALL]
    urls = for_all[:1] + usual[:1]
    asides = [[_sms_text(f"- {message.aside}")]] if message.aside else []
    if briefs or asides:  # these and the link matter more than the time
        return [*briefs, urls, *asides, *facts]
    return [*facts, urls]


def _cut_with_marks(subject: str, message: Message, room: int) -> str:
    """The subject within `room`. It gives way to the mark of an unconfirmed message, and to the caveat."""
    caveat = _BRIEFLY.get(message.caveat, message.caveat) if room < _ROOMY else message.caveat
    tail = caveat and f" ({caveat})"
    text = _cut_to(subject, room - len(tail))
    if message.is_unconfirmed and MARK not in text:
        text = _cut_to(subject, room - len(tail) - len(MARK)) + MARK
    return _cut_to(text + tail, room)


def _sms_text(text: str, defuse: Callable[[str], str] = defused) -> str:
    """`text` simplified and defused, in that order: without its accent `<é>` would be a tag."""
    return _plainer(defuse(_plainer(text)))


def _plainer(text: str) -> str:
    """Replace typographic characters and accents that GSM 7 lacks, where possible."""
    text = text.translate(_PLAINER)
    return "".join(char if _is_gsm(char) else _base(char) for char in text)


def _base(char: str) -> str:
    base = unicodedata.normalize("NFKD", char)[0]
    return base if _is_gsm(base) else char


def _is_gsm(char: str) -> bool:
    return char in _GSM or char in _GSM_TWICE


def _size(text: str) -> int:
    """The room that `text` takes, in the units that `_room` counts."""
    if all(map(_is_gsm, text)):
        return sum(2 if char in _GSM_TWICE else 1 for char in text)
    return len(text.encode("utf-16-le")) // 2


def _room(text: str, limit: int) -> int:
    return min(limit, SHORT_MAX if all(map(_is_gsm, text)) else WIDE_MAX)


def _cut_to(text: str, room: int) -> str:
    """`text` shortened until it fits; the ellipsis is three dots, which GSM 7 has."""
    if _size(text) <= room:
        return text
    for length in range(min(len(text), room), 0, -1):
        shorter = f"{text[:length].rstrip()}..."
        if _size(shorter) <= room:
            return shorter
    return text[: max(room, 0)] if _size(text[: max(room, 0)]) <= room else ""
