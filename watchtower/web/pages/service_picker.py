"""Check boxes for services, with a search, so that a form stays small however many services there are."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from watchtower.core.settings import Settings

OFFERED_MAX: Final = 50


class Picker(Struct, frozen=True):
    """The `titles` of the services with a box, found ones first. `more` others match the `search` too."""

    titles: dict[str, str]
    ticked: frozenset[str]
    search: str
    more: int


def picker(settings: Settings, ticked: Sequence[str], search: str, *, tick_up_to: int = 0) -> Picker:
    """The boxes to show. What the search finds is ticked too, until there are `tick_up_to` ticks."""
    chosen, wanted = dict.fromkeys(ticked), search.strip().casefold()
    matches = dict.fromkeys(
        one.name for one in settings.watched if wanted in f"{one.name} {one.title} {one.group}".casefold()
    )
    found = [name for name in matches if name not in chosen]
    room = max(0, tick_up_to - len(chosen))
    chosen, found = chosen | dict.fromkeys(found[:room]), found[room:]
    names = sorted((*chosen, *found[:OFFERED_MAX]), key=lambda name: bool(wanted) and name not in matches)
    titles = {name: title_of(name, settings) for name in names}
    return Picker(titles, frozenset(chosen), search, len(found[OFFERED_MAX:]))


def title_of(name: str, settings: Settings) -> str:
    """What people call a service, paused or not."""
    service = settings.services.get(name) or settings.paused_services.get(name)
    return (service and service.title) or name
