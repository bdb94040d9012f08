"""A Message as the payload of a Slack message, within Slack's limits.

This module decides how things look, and not which fields a message has. It reads only the Message, whose
outline notify/formats/layout.py has put in order. To add a field to an alert, follow the steps at the top of
notify/messages/incidents.py; nothing changes here. The order of the blocks is in `_arranged`, and
tests/unit/notify/golden/ has the expected payloads.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any, Final, Literal, NamedTuple

from msgspec.structs import replace

from watchtower.core.alerting.mentions import EVERYBODY
from watchtower.core.schema.statuspage import StatusPage
from watchtower.notify.formats.dialects import CHAT_MARKUP
from watchtower.notify.formats.layout import PEERS, Layout, layout_of, post_layout
from watchtower.notify.formats.shortening import shortened
from watchtower.notify.formats.text_formats import UNLIMITED, at_links, plain_within
from watchtower.notify.message import LINE_MAX, Fact, Group, Link, Message, Tone, with_harmless_at_signs
from watchtower.notify.providers.catalog import utf16_units
from watchtower.notify.providers.slack.buttons import buttons_of

SLACK_EVENT: Final = "watchtower_delivery"
"""Type of the metadata by which a message of ours is found in a channel's history."""
HEADER_MAX: Final = 150
SECTION_MAX: Final = 3_000
CONTEXT_MAX: Final = 2_000
BUTTON_MAX: Final = 75
URL_MAX: Final = 3_000
TEXT_MAX: Final = 3_500
BLOCKS_MAX: Final = 48
"""These values are within Slack's limits: https://docs.slack.dev/reference/block-kit/blocks"""
BLOCKS_SIZE_MAX: Final = 12_000
"""The maximum size of the blocks as JSON.

Slack documents no total, but refuses about 13,000 characters (slackapi/bolt-js#2509).
"""

_MARK: Final = {
    Tone.FAILURE: "\N{LARGE RED CIRCLE}",
    Tone.WARNING: "\N{LARGE ORANGE CIRCLE}",
    Tone.SUCCESS: "\N{LARGE GREEN CIRCLE}",
    Tone.INFO: "\N{LARGE BLUE CIRCLE}",
}

_ELEMENT: Final = re.compile(r".{1,1400}(?:\s|\Z)|.{1,1400}", re.DOTALL)
"""Slack documents no limit for an element of rich text, so each stays within that of a section."""

Json = dict[str, Any]


class _Span(NamedTuple):
    """A piece of a line as it is to be read: unescaped, in one style, and a link if it has a `url`."""

    text: str
    style: Literal["", "bold", "code"] = ""
    url: str = ""


_Line = list[_Span]


def slack_payload(message: Message, *, is_bot: bool) -> Json:
    """The body of a webhook post or of chat.postMessage: preview text and blocks within Slack's limits.

    A bot also sends the delivery id as message metadata, by which a message can be found again.
    """
    payload: Json = {
        "text": _preview(message),
        "blocks": _blocks(message),
        "unfurl_links": False,
        "unfurl_media": False,
    }
    if CHAT_MARKUP.search(message.subject):
        payload["mrkdwn"] = False
    return payload | ({"metadata": _metadata(message)} if is_bot else {})


def _blocks(message: Message) -> list[Json]:
    """The blocks of as much of `message` as Slack takes."""
    whole = _post(message, message.page) if message.page else layout_of(message)
    return shortened(whole, lambda layout: _arranged(message, layout), _is_small)


def _is_small(blocks: list[Json]) -> bool:
    return (
        len(blocks) <= BLOCKS_MAX and utf16_units(json.dumps(blocks, ensure_ascii=False)) <= BLOCKS_SIZE_MAX
    )


def _post(message: Message, page: StatusPage) -> Layout:
    """The layout of a post, headed by its subject, which names the page and the status.

    Customers get a link instead of a button, because a link needs no Slack app.
    """
    layout = post_layout(message, page)
    return replace(
        layout, headline=message.subject, button=None, links=(layout.button,) if layout.button else ()
    )


def _arranged(message: Message, layout: Layout) -> list[Json]:
    """The blocks from top to bottom. An empty part gets no block."""
    blocks = [_header(message, layout.headline)]
    if message.mentions:
        blocks.append({"type": "section", "text": _mrkdwn(_mentions(message))})
    blocks += _section([[_Span(layout.address, "code")], _with_links(layout.text, message)])
    # Slack folds a long section behind "Show more", so the facts have one of their own.
    blocks += _section(_facts(layout.facts))
    blocks += _actions(message, layout.button)
    blocks += _section([_Span(note)] for note in layout.notes)
    for group in layout.groups:
        blocks += _section(_group(group))
    blocks += _section(_peers(layout.peers))
    blocks += _section(_facts(layout.details))
    blocks += _context(_link_lines(message, layout))
    blocks += _context([[_Span(layout.footer)]])
    return blocks


def _header(message: Message, headline: str) -> Json:
    # The subject appears only in the preview, so the header must distinguish production from staging.
    cluster = "" if headline == message.subject else slack_text(f" - {message.cluster}", 70)
    start = slack_text(f"{_MARK[message.colour]} {headline}", HEADER_MAX - len(cluster))
    return {"type": "header", "text": _plain_text(start + cluster)}


def _with_links(text: str, message: Message) -> _Line:
    """`text`, in which only the message's own links are links."""
    return [_Span(piece, url=piece if is_link else "") for piece, is_link in at_links(text, message)]


def _peers(results: tuple[str, ...]) -> list[_Line]:
    if len(results) > 1:
        return _group(Group(title=PEERS, lines=results))
    return _facts((PEERS, result) for result in results)


def _link_lines(message: Message, layout: Layout) -> list[_Line]:
    """A line with the links, and one with the same links at a second peer."""
    links = layout.links
    if layout.button and message.is_interactive:
        # The link stays, for when no peer is connected to Slack.
        links = (layout.button, *links)
    lines = [_links(links)]
    if layout.spare_links:
        lines.append([_Span(f"Via peer {layout.spare_peer}: "), *_links(layout.spare_links)])
    return lines


def _facts(facts: Iterable[Fact]) -> list[_Line]:
    return [[_Span(f"{label}:", "bold"), _Span(f" {text}")] for label, text in facts]


def _group(group: Group) -> list[_Line]:
    rows = (
        [_Span(f"• {line} "), _Span(address, "code")] if address else [_Span(f"• {line}")]
        for line, address in group.rows
    )
    return [[_Span(group.title, "bold")], *rows]


def _links(links: Iterable[Link]) -> _Line:
    return _joined(([_Span(link.label, url=link.url)] for link in links), " \N{MIDDLE DOT} ")


def _joined(lines: Iterable[_Line], joint: str) -> _Line:
    """The spans of `lines` with `joint` between them, without the empty ones, which Slack refuses."""
    spans: _Line = []
    for line in lines:
        if filled := [span._replace(text=with_harmless_at_signs(span.text)) for span in line if span.text]:
            spans += [_Span(joint), *filled] if spans else filled
    return spans


def _actions(message: Message, link: Link | None) -> list[Json]:
    """The buttons that act inside Slack, or else one that opens `link`."""
    buttons = []
    if message.is_interactive:
        buttons = list(buttons_of(message))
    elif link and len(link.url) <= URL_MAX:
        buttons = [(link.label, {"url": link.url, "style": "primary"})]
    elements = [
        {"type": "button", "text": _plain_text(slack_text(label, BUTTON_MAX)), **fields}
        for label, fields in buttons
    ]
    return [{"type": "actions", "elements": elements}] if elements else []


def _plain_text(text: str) -> Json:
    return {"type": "plain_text", "text": text, "emoji": False}


def _mrkdwn(text: str) -> Json:
    """A mrkdwn object. `verbatim` stops Slack from turning names and addresses into links and mentions."""
    return {"type": "mrkdwn", "text": text, "verbatim": True}


def _section(lines: Iterable[_Line]) -> list[Json]:
    """A section, or rich text if a section cannot show the lines as they are."""
    spans = _joined(lines, "\n")
    text = _as_mrkdwn(spans, SECTION_MAX)
    return [{"type": "section", "text": _mrkdwn(text)}] if text else _rich_text(spans)


def _context(lines: Iterable[_Line]) -> list[Json]:
    """Like `_section`, in small type, which rich text does not have."""
    spans = _joined(lines, "\n")
    text = _as_mrkdwn(spans, CONTEXT_MAX)
    return [{"type": "context", "elements": [_mrkdwn(text)]}] if text else _rich_text(spans)


def _as_mrkdwn(spans: _Line, limit: int) -> str:
    """The spans as mrkdwn, or "" if that would change them or exceed `limit`.

    It is preferred because rich text spends much of BLOCKS_SIZE_MAX on its own structure.
    """
    written = ""
    for text, style, url in spans:
        if CHAT_MARKUP.search(text) or "|" in url:
            return ""
        if url:
            written += f"<{slack_text(url)}>" if text == url else f"<{slack_text(url)}|{slack_text(text)}>"
        else:
            mark = {"": "", "bold": "*", "code": "`"}[style]
            written += f"{mark}{slack_text(text)}{mark}"
    return written if utf16_units(written) <= limit else ""


def _rich_text(spans: _Line) -> list[Json]:
    """A block in which Slack interprets nothing, or no block if there are no spans."""
    elements: list[Json] = []
    for text, style, url in spans:
        if url:
            elements.append({"type": "link", "url": url} | ({} if text == url else {"text": text}))
        else:
            styled = {"style": {style: True}} if style else {}
            elements += ({"type": "text", "text": piece, **styled} for piece in _ELEMENT.findall(text))
    section = {"type": "rich_text_section", "elements": elements}
    return [{"type": "rich_text", "elements": [section]}] if elements else []


def slack_text(text: str, limit: int = UNLIMITED) -> str:
    """`text` with `& < >` escaped, at most `limit` characters, never cut inside an escape.

    The three characters are all of Slack's control sequences (`<!channel>`, `<@U1>`, `<url|label>`):
    https://docs.slack.dev/messaging/formatting-message-text
    """
    escaped = text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    limit = max(limit, 0)
    shown = escaped[:limit]
    # Slack does not say how it counts. In UTF-16, an emoji is two characters.
    while (excess := utf16_units(shown) - limit) > 0:
        shown = shown[: -max(excess // 2, 1)]
    before, ampersand, rest = shown.rpartition("&")
    return before if ampersand and ";" not in rest else shown


def slack_bare(message: Message, *, is_bot: bool) -> Json:
    """The payload as plain text, for a server that rejects the blocks."""
    # The footer is never left out: without metadata, the search finds the delivery id there.
    footer = slack_text(message.footer, LINE_MAX)
    preview = _preview(message)
    room = TEXT_MAX - len(preview) - len(footer)
    text = plain_within(replace(message, footer=""), lambda one: utf16_units(slack_text(one)) <= room)
    payload: Json = {
        "text": f"{preview}\n{slack_text(text)}\n\n{footer}",
        "mrkdwn": False,
        "unfurl_links": False,
    }
    return payload | ({"metadata": _metadata(message)} if is_bot else {})


def _preview(message: Message) -> str:
    subject = slack_text(f"{_MARK[message.colour]} {message.subject}", CONTEXT_MAX)
    return f"{subject} {_mentions(message)}".rstrip()


def _mentions(message: Message) -> str:
    """The mentions. They need no escaping: the configuration allows only ids, `here` and `channel`."""
    return " ".join(_mention(who) for who in message.mentions)


def _mention(who: str) -> str:
    if who in EVERYBODY:
        return f"<!{who}>"
    is_user_group = who.startswith("S")
    return f"<!subteam^{who}>" if is_user_group else f"<@{who}>"


def _metadata(message: Message) -> Json:
    return {
        "event_type": SLACK_EVENT,
        "event_payload": {
            "delivery_id": message.delivery_id,
            "attempt": message.attempt,
            "incident": message.incident,
        },
    }
