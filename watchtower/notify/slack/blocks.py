"""A Message as the payload of a Slack message, within Slack's limits."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec.structs import replace

from watchtower.core.alerting.mentions import EVERYBODY
from watchtower.core.schema.statuspage import StatusPage
from watchtower.notify.layout import PEERS, Layout, layout_of, post_layout
from watchtower.notify.message import LINE_MAX, Fact, Group, Link, Message, Tone
from watchtower.notify.text_formats import FEWER_LINES, UNLIMITED, around_links, plain, with_details_cut

SLACK_EVENT: Final = "watchtower_delivery"
"""Type of the metadata by which a message of ours is found in a channel's history."""
HEADER_MAX: Final = 150
SECTION_MAX: Final = 3_000
CONTEXT_MAX: Final = 2_000
BUTTON_MAX: Final = 75
URL_MAX: Final = 3_000
TEXT_MAX: Final = 3_500
"""These values are within Slack's limits: https://docs.slack.dev/reference/block-kit/blocks"""
GROUPS_MAX: Final = 20
"""Each group is a block, and a message may have 50 blocks."""
BLOCKS_SIZE_MAX: Final = 11_000
"""The maximum size of the blocks as JSON.

Slack documents no total, but refuses about 13,000 characters (slackapi/bolt-js#2509).
"""

_MARK: Final = {
    Tone.FAILURE: "\N{LARGE RED CIRCLE}",
    Tone.WARNING: "\N{LARGE ORANGE CIRCLE}",
    Tone.SUCCESS: "\N{LARGE GREEN CIRCLE}",
    Tone.INFO: "\N{LARGE BLUE CIRCLE}",
}

Json = dict[str, Any]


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
    return payload | ({"metadata": _metadata(message)} if is_bot else {})


def _blocks(message: Message) -> list[Json]:
    """The blocks of `message`. A digest that is too large for Slack shows fewer lines."""
    whole = _post(message, message.page) if message.page else layout_of(message)
    whole = with_details_cut(whole, lambda one: _is_small(_arranged(message, one)))
    blocks = _arranged(message, whole)
    for count in (*FEWER_LINES, 0):
        if _is_small(blocks):
            break
        blocks = _arranged(
            message, replace(whole, groups=tuple(one.shortened(count) for one in whole.groups))
        )
    return blocks


def _is_small(blocks: list[Json]) -> bool:
    return len(json.dumps(blocks, ensure_ascii=False)) <= BLOCKS_SIZE_MAX


def _post(message: Message, page: StatusPage) -> Layout:
    """The layout of a post, headed by its subject, which names the page and the status.

    Customers get a link instead of a button, because a link needs no Slack app.
    """
    layout = post_layout(message, page)
    return replace(
        layout, headline=message.subject, button=None, links=(layout.button,) if layout.button else ()
    )


def _arranged(message: Message, layout: Layout) -> list[Json]:
    # The subject appears only in the preview, so the header must distinguish production from staging.
    cluster = "" if layout.headline == message.subject else slack_text(f" - {message.cluster}", 70)
    header = slack_text(f"{_MARK[message.colour]} {layout.headline}", HEADER_MAX - len(cluster)) + cluster
    peers = [f"*{PEERS}:* {slack_text(line)}" for line in layout.peers]
    if len(peers) > 1:
        peers = _group(Group(title=PEERS, lines=layout.peers))
    spare = _links(layout.spare_links)
    # Slack folds a long section behind "Show more", so the facts have one of their own.
    return [
        {"type": "header", "text": _plain_text(header)},
        *_section([_mentions(message)]),
        *_section([_code(layout.address), _text(layout.text, message)]),
        *_section(_facts(layout.facts)),
        *_button(layout.button),
        *_section(map(slack_text, layout.notes)),
        *(block for group in layout.groups[:GROUPS_MAX] for block in _section(_group(group))),
        *_section(peers),
        *_details(layout.details),
        *_context([_links(layout.links), spare and f"Via peer {slack_text(layout.spare_peer)}: {spare}"]),
        *_context([slack_text(layout.footer, 900)]),
    ]


def _text(text: str, message: Message) -> str:
    linked = around_links(text, message, slack_text, lambda url: f"<{_slack_url(url)}>")
    # A truncated link would be shown as raw text, so a text that is too long gets no links.
    return linked if len(linked) <= SECTION_MAX else slack_text(text, SECTION_MAX)


def _code(address: str) -> str:
    return address and f"`{slack_text(address)}`"


def _facts(facts: Iterable[Fact]) -> list[str]:
    return [f"*{slack_text(label)}:* {slack_text(text, 700)}" for label, text in facts]


def _details(details: Iterable[Fact]) -> list[Json]:
    """The details, in as many sections as the description of an alert needs."""
    text = "\n".join(f"*{slack_text(label)}:* {slack_text(text)}" for label, text in details)
    blocks = []
    while text:
        piece = text.encode("utf-16-le")[: 2 * SECTION_MAX].decode("utf-16-le", "ignore")
        if piece != text:  # between words if possible, and never within an escape
            piece = re.sub(r"(?<=\s)\S{1,200}\Z|&\w{0,3}\Z", "", piece)
        blocks += _section([piece.strip()])
        text = text[len(piece) :]
    return blocks


def _group(group: Group) -> list[str]:
    """The group's title and lines, each limited to its share of a section."""
    share = SECTION_MAX // (len(group.lines) + 1) - len("•  \n")
    rows = ((slack_text(line, share), _code(address)) for line, address in group.rows)
    return [f"*{slack_text(group.title, share)}*", *(f"• {_joined(row, ' ', share)}" for row in rows)]


def _links(links: Iterable[Link]) -> str:
    marked = (f"<{_slack_url(link.url)}|{slack_text(link.label, 80)}>" for link in links)
    return _joined(marked, " \N{MIDDLE DOT} ", CONTEXT_MAX)


def _joined(pieces: Iterable[str], joint: str, limit: int) -> str:
    """The pieces that fit whole: half a link would be shown as its raw text."""
    shown = ""
    for piece in filter(None, pieces):
        longer = f"{shown}{joint}{piece}" if shown else piece
        shown = longer if len(longer) <= limit else shown
    return shown


def _button(link: Link | None) -> list[Json]:
    if link is None or len(link.url) > URL_MAX:
        return []
    text = _plain_text(slack_text(link.label, BUTTON_MAX))
    return [
        {
            "type": "actions",
            "elements": [{"type": "button", "text": text, "url": link.url, "style": "primary"}],
        }
    ]


def _plain_text(text: str) -> Json:
    return {"type": "plain_text", "text": text, "emoji": False}


def _mrkdwn(text: str) -> Json:
    """A mrkdwn object. `verbatim` stops Slack from turning names and addresses into links and mentions."""
    return {"type": "mrkdwn", "text": text, "verbatim": True}


def _section(lines: Iterable[str]) -> list[Json]:
    """A section, or nothing without lines: Slack refuses an empty text."""
    text = _joined(lines, "\n", SECTION_MAX)
    return [{"type": "section", "text": _mrkdwn(text)}] if text else []


def _context(lines: Iterable[str]) -> list[Json]:
    """A context block, which is shown in small type, or nothing if there are no lines."""
    text = _joined(lines, "\n", CONTEXT_MAX)
    return [{"type": "context", "elements": [_mrkdwn(text)]}] if text else []


def slack_text(text: str, limit: int = UNLIMITED) -> str:
    """`text` with `& < >` escaped, at most `limit` characters, never cut inside an escape.

    The three characters are all of Slack's control sequences (`<!channel>`, `<@U1>`, `<url|label>`):
    https://docs.slack.dev/messaging/formatting-message-text
    """
    escaped = text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    limit = max(limit, 0)
    shown = escaped[:limit]
    # Slack does not say how it counts. In UTF-16, an emoji is two characters.
    while (excess := len(shown.encode("utf-16-le", "surrogatepass")) // 2 - limit) > 0:
        shown = shown[: -max(excess // 2, 1)]
    before, ampersand, rest = shown.rpartition("&")
    return before if ampersand and ";" not in rest else shown


def _slack_url(url: str) -> str:
    return url.replace("&", "&amp;").replace("<", "%3C").replace(">", "%3E").replace("|", "%7C")


def slack_bare(message: Message, *, is_bot: bool) -> Json:
    """The payload as plain text, for a server that rejects the blocks."""
    # The footer is never left out: without metadata, the search finds the delivery id there.
    preview, footer = _preview(message), slack_text(message.footer, LINE_MAX)
    room = TEXT_MAX - len(preview) - len(footer)
    # Escaping lengthens the text. Shorten it until all of it fits.
    text = next(fit for fit in _ever_shorter(message, room) if slack_text(fit) == slack_text(fit, room))
    payload: Json = {
        "text": f"{preview}\n{slack_text(text)}\n\n{footer}",
        "mrkdwn": False,
        "unfurl_links": False,
    }
    return payload | ({"metadata": _metadata(message)} if is_bot else {})


def _ever_shorter(message: Message, room: int) -> Iterator[str]:
    while room > 50:
        yield plain(replace(message, footer=""), room)
        room = room * 4 // 5
    yield ""


def _preview(message: Message) -> str:
    subject = slack_text(f"{_MARK[message.colour]} {message.subject}", CONTEXT_MAX)
    return f"{subject} {_mentions(message)}".rstrip()


def _mentions(message: Message) -> str:
    """The mentions. They need no escaping: the configuration allows only ids, `here` and `channel`."""
    return " ".join(
        f"<!{who}>" if who in EVERYBODY else f"<!subteam^{who}>" if who.startswith("S") else f"<@{who}>"
        for who in message.mentions
    )


def _metadata(message: Message) -> Json:
    return {
        "event_type": SLACK_EVENT,
        "event_payload": {
            "delivery_id": message.delivery_id,
            "attempt": message.attempt,
            "incident": message.incident,
        },
    }
