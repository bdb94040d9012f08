"""What a message keeps when its channel cannot take all of it. The order is the same in every format.

The Layout is shortened, never the written text, so no escape, tag or link is cut in half.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator
from enum import Enum, auto
from typing import Final, TypeVar

from msgspec.structs import replace

from watchtower.notify.formats.layout import Layout
from watchtower.notify.message import LINE_MAX, Group, Link, LinkKind

_HALF_A_URL: Final = re.compile(r"https?://\S*…\Z")


class _Part(Enum):
    """The parts other than links. Lines and names are counted in each group."""

    HEADLINE_LENGTH = auto()
    TEXT_LENGTH = auto()
    DETAIL_LENGTH = auto()
    ADDRESS = auto()
    NOTES = auto()
    FACTS = auto()
    FOOTER = auto()
    GROUPS = auto()
    LINES = auto()
    NAMES = auto()
    GROUP_ADDRESSES = auto()
    DETAILS = auto()
    PEERS = auto()


_Amounts = Counter[_Part | Link]
_T = TypeVar("_T")


def shortened(layout: Layout, write: Callable[[Layout], _T], fits: Callable[[_T], bool]) -> _T:
    """As much of `layout` as `fits`, after `write` has put it into the channel's markup."""
    whole = replace(layout, groups=tuple(one.shown(len(one.lines), len(one.names)) for one in layout.groups))
    if fits(written := write(whole)):
        return written
    # What is kept always fits. It starts empty, and each part in turn grows as far as it can.
    kept: _Amounts = Counter({_Part.DETAIL_LENGTH: LINE_MAX})

    def grow(part: _Part | Link, wanted: int) -> None:
        def overflows(amount: int) -> bool:
            return not fits(write(_reduced(layout, Counter({**kept, part: amount}))))

        if wanted <= kept[part]:
            return
        if overflows(wanted):
            kept[part] += bisect_left(range(kept[part] + 1, wanted + 1), 1, key=overflows)
        else:
            kept[part] = wanted

    for part, wanted in _by_importance(layout):
        grow(part, wanted)
    return write(_reduced(layout, kept))


def _by_importance(layout: Layout) -> Iterator[tuple[_Part | Link, int]]:
    """Each part and how much of it is wanted. The start of a part may matter more than its rest."""
    links = (*layout.links, *layout.links_in_text)
    yield _Part.HEADLINE_LENGTH, len(layout.headline)
    yield _Part.TEXT_LENGTH, min(len(layout.text), LINE_MAX)
    yield _Part.NOTES, len(layout.notes)
    yield from ((link, 1) for link in links if link.kind is LinkKind.RUNBOOK)
    yield _Part.GROUPS, min(len(layout.groups), 1)
    yield _Part.LINES, 1
    yield _Part.FACTS, 2
    yield _Part.FOOTER, 1
    if layout.button:
        yield layout.button, 1
    yield _Part.ADDRESS, 1
    yield _Part.FACTS, len(layout.facts)
    # A link that holds a whole query would displace much else, so it comes later.
    yield from ((link, 1) for link in links if len(link.url) <= LINE_MAX)
    yield _Part.TEXT_LENGTH, len(layout.text)
    yield _Part.GROUPS, len(layout.groups)
    yield _Part.NAMES, max((len(group.names) for group in layout.groups), default=0)
    yield _Part.LINES, max((len(group.lines) for group in layout.groups), default=0)
    yield _Part.DETAILS, len(layout.details)
    yield from ((link, 1) for link in links)
    yield _Part.PEERS, 1
    yield from ((link, 1) for link in layout.spare_links)
    yield _Part.DETAIL_LENGTH, max((len(text) for _, text in layout.details), default=0)
    yield _Part.GROUP_ADDRESSES, 1


def _reduced(layout: Layout, kept: _Amounts) -> Layout:
    text = cut(layout.text, kept[_Part.TEXT_LENGTH])
    if text != layout.text:
        text = _HALF_A_URL.sub("…", text)
    cut_off = [link for link in layout.links_in_text if link.url not in text]
    details = layout.details[: kept[_Part.DETAILS]]
    return replace(
        layout,
        headline=cut(layout.headline, kept[_Part.HEADLINE_LENGTH]),
        address=layout.address if kept[_Part.ADDRESS] else "",
        text=text,
        facts=layout.facts[: kept[_Part.FACTS]],
        button=layout.button if layout.button and kept[layout.button] else None,
        notes=layout.notes[: kept[_Part.NOTES]],
        groups=_reduced_groups(layout.groups, kept),
        # Some of the votes would look like all of them.
        peers=layout.peers if kept[_Part.PEERS] else (),
        details=tuple((label, cut(detail, kept[_Part.DETAIL_LENGTH])) for label, detail in details),
        links=tuple(link for link in (*layout.links, *cut_off) if kept[link]),
        spare_links=tuple(link for link in layout.spare_links if kept[link]),
        footer=layout.footer if kept[_Part.FOOTER] else "",
    )


def _reduced_groups(groups: tuple[Group, ...], kept: _Amounts) -> tuple[Group, ...]:
    reduced = []
    for group in groups[: kept[_Part.GROUPS]]:
        shown = group.shown(kept[_Part.LINES], kept[_Part.NAMES])
        reduced.append(shown if kept[_Part.GROUP_ADDRESSES] else replace(shown, addresses=()))
    return tuple(reduced)


def cut(text: str, limit: int) -> str:
    """`text` of at most `limit` characters, with an ellipsis where something is missing."""
    if len(text) <= limit:
        return text
    return text[: limit - 1].rstrip() + "…" if limit > 0 else ""


def cut_until(text: str, fits: Callable[[str], bool]) -> str:
    """The longest start of `text` that `fits`, with an ellipsis where something is missing."""
    if fits(text):
        return text
    return cut(text, bisect_left(range(1, len(text)), 1, key=lambda length: not fits(cut(text, length))))
