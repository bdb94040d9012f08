"""The layout of a Message, which is the same in mail, Slack, Markdown and plain text."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import Opinion
from watchtower.core.schema.statuspage import StatusPage
from watchtower.notify.message import DURATION, LINE_MAX, Fact, Group, Link, Message, Outline, PeerEvidence

ACKNOWLEDGE: Final = "Acknowledge"
RUNBOOK: Final = "Runbook"
WHY: Final = "Why"
PEERS: Final = "Peers"


class Layout(Struct, frozen=True, kw_only=True):
    """The parts of a message in the order in which every format shows them. Any but the first may be empty.

    `text` may have several lines and may contain the URLs of the message's links. `peers` is a single line if
    the peers agree. `spare_links` lead to the same pages on `spare_peer`. `links_in_text` are shown as
    `links` only if they are cut off the text.
    """

    headline: str
    address: str = ""
    text: str = ""
    facts: tuple[Fact, ...] = ()
    button: Link | None = None
    notes: tuple[str, ...] = ()
    groups: tuple[Group, ...] = ()
    peers: tuple[str, ...] = ()
    details: tuple[Fact, ...] = ()
    links: tuple[Link, ...] = ()
    spare_peer: str = ""
    spare_links: tuple[Link, ...] = ()
    footer: str = ""
    links_in_text: tuple[Link, ...] = ()


def layout_of(message: Message) -> Layout:
    """Arrange `message` for a human reader."""
    if message.body:
        text = (
            message.body if message.caveat in message.body[:LINE_MAX] else f"{message.caveat}\n{message.body}"
        )
        used = () if message.page else tuple(link for link in message.links if link.url in text)
        return Layout(
            headline=message.subject,
            text=text,
            notes=message.notes,
            footer=message.footer,
            links_in_text=used,
        )
    outline = message.outline or Outline(
        headline=message.subject, text=message.summary, facts=message.facts, groups=message.groups
    )
    if message.has_custom_subject and message.outline:
        outline = replace(
            outline, headline=message.subject, text=f"{outline.headline}. {outline.text}".strip()
        )
    wanted = message.links if outline.links is None else outline.links
    links, spare = _by_peer([one for one in wanted if one.name != ACKNOWLEDGE or not outline.is_acknowledged])
    button = next((link for link in links if link.label.startswith(ACKNOWLEDGE)), None)
    return Layout(
        headline=outline.headline,
        address=outline.address,
        text=outline.text,
        facts=tuple(fact for fact in outline.facts if fact[1]),
        button=button,
        notes=message.notes,
        groups=outline.groups,
        peers=_results(message.evidence),
        details=tuple(fact for fact in outline.details if fact[1]),
        links=tuple(
            sorted((one for one in links if one is not button), key=lambda one: one.label != RUNBOOK)
        ),
        spare_peer=spare[0].peer if spare else "",
        spare_links=tuple(replace(link, label=link.name) for link in spare),
        footer=message.footer,
    )


def post_layout(message: Message, page: StatusPage) -> Layout:
    """Arrange a post as its status page does: a text that only repeats the title is left out."""
    headline = message.subject if message.has_custom_subject else message.title
    text = (message.body or message.summary).removesuffix(f"\n\n{page.url}")
    first, _, rest = text.partition("\n")
    return Layout(
        headline=headline,
        text=rest.strip() if first == headline else text,
        button=Link(label="View the status page", url=page.url) if page.url else None,
        notes=message.notes,
        footer=message.footer,
    )


def _by_peer(links: Sequence[Link]) -> tuple[list[Link], list[Link]]:
    """The first link of each name, and those that lead to the same page at another peer."""
    first: dict[str, Link] = {}
    spare = []
    for link in links:
        if link.name in first:
            spare += [link, link.to_silence()] if link.name == ACKNOWLEDGE and "Silence" in first else [link]
        else:
            first[link.name] = replace(link, label=link.name)
    return list(first.values()), spare


def _results(evidence: Sequence[PeerEvidence]) -> tuple[str, ...]:
    """What the peers saw. They agree if only the times that they measured differ."""
    seen = {
        (one.opinion, "" if one.opinion == Opinion.UP else DURATION.sub("", one.text)) for one in evidence
    }
    if len(seen) != 1 or any(one.suspect or one.opinion == Opinion.UNKNOWN for one in evidence):
        return tuple(f"{one.peer}{f' ({one.zone})' * bool(one.zone)} {one.label}" for one in evidence)
    *others, last = (one.peer for one in evidence)
    who = f"{', '.join(others)} and {last} see" if others else f"{last} sees"
    return (f"{who} it {evidence[0].opinion}",)
