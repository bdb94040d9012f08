"""The layout of a Message, which is the same in mail, Slack, Markdown and plain text.

It arranges the message's `Outline`. The fields of an outline are chosen where the message is worded: for an
alert, in incidents.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import Opinion
from watchtower.core.schema.statuspage import StatusPage
from watchtower.notify.message import (
    DURATION,
    LINE_MAX,
    Fact,
    Group,
    Link,
    LinkKind,
    Message,
    Outline,
    PeerEvidence,
    filled,
)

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
    """Arrange `message` for a human reader.

    Each page is linked once, and the first link that acknowledges is the button. Empty facts are left out.
    """
    if message.body:
        return _of_body(message)
    outline = _outline_of(message)
    links, spare_links = _first_and_spare(_offered_links(message, outline))
    button = next((link for link in links if link.kind.acknowledges), None)
    other_links = [link for link in links if link is not button]
    other_links.sort(key=lambda link: link.kind is not LinkKind.RUNBOOK)
    return Layout(
        headline=outline.headline,
        address=outline.address,
        text=outline.text,
        facts=filled(*outline.facts),
        button=button,
        notes=message.notes,
        groups=outline.groups,
        peers=_results(message.evidence),
        details=filled(*outline.details),
        links=tuple(other_links),
        spare_peer=spare_links[0].peer if spare_links else "",
        spare_links=tuple(replace(link, peer="") for link in spare_links),
        footer=message.footer,
    )


def _of_body(message: Message) -> Layout:
    """The layout of a post or of a template's output. No template can remove the caveat."""
    text = message.body
    if message.caveat not in text[:LINE_MAX]:
        text = f"{message.caveat}\n{text}"
    links_in_text = () if message.page else tuple(link for link in message.links if link.url in text)
    return Layout(
        headline=message.subject,
        text=text,
        notes=message.notes,
        footer=message.footer,
        links_in_text=links_in_text,
    )


def _outline_of(message: Message) -> Outline:
    outline = message.outline
    if outline is None:
        return Outline(
            headline=message.subject, text=message.summary, facts=message.facts, groups=message.groups
        )
    if message.has_custom_subject:
        return replace(outline, headline=message.subject, text=f"{outline.headline}. {outline.text}".strip())
    return outline


def _offered_links(message: Message, outline: Outline) -> Sequence[Link]:
    links = message.links if outline.links is None else outline.links
    if outline.is_acknowledged:
        return [link for link in links if link.kind is not LinkKind.ACKNOWLEDGE]
    return links


def post_layout(message: Message, page: StatusPage) -> Layout:
    """Arrange a post as its status page does: a text that only repeats the title is left out."""
    headline = message.subject if message.has_custom_subject else message.title
    text = (message.body or message.summary).removesuffix(f"\n\n{page.url}")
    first, _, rest = text.partition("\n")
    button = Link(kind=LinkKind.STATUS_PAGE, name="View the status page", url=page.url)
    return Layout(
        headline=headline,
        text=rest.strip() if first == headline else text,
        button=button if page.url else None,
        notes=message.notes,
        footer=message.footer,
    )


def _first_and_spare(links: Sequence[Link]) -> tuple[list[Link], list[Link]]:
    """The first link of each name, without its peer, and those that lead to the same page at another peer."""
    first: dict[str, Link] = {}
    spare = []
    can_silence = any(link.kind is LinkKind.SILENCE for link in links)
    for link in links:
        if link.name not in first:
            first[link.name] = replace(link, peer="")
            continue
        spare.append(link)
        if link.kind is LinkKind.ACKNOWLEDGE and can_silence:
            spare.append(link.to_silence())
    return list(first.values()), spare


def _results(evidence: Sequence[PeerEvidence]) -> tuple[str, ...]:
    """What the peers saw: one line if they agree, and else one for each."""
    if not _agree(evidence):
        return tuple(_result_of(vote) for vote in evidence)
    *others, last = (vote.peer for vote in evidence)
    who = f"{', '.join(others)} and {last} see" if others else f"{last} sees"
    return (f"{who} it {evidence[0].opinion}",)


def _agree(evidence: Sequence[PeerEvidence]) -> bool:
    """True if all peers are sure, and only the times that they measured differ."""
    results = set()
    for vote in evidence:
        if vote.suspect or vote.opinion == Opinion.UNKNOWN:
            return False
        text = "" if vote.opinion == Opinion.UP else DURATION.sub("", vote.text)
        results.add((vote.opinion, text))
    return len(results) == 1


def _result_of(vote: PeerEvidence) -> str:
    zone = f" ({vote.zone})" if vote.zone else ""
    return f"{vote.peer}{zone} {vote.label}"
