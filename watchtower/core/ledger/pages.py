"""Pages: the alerts that an on-call service keeps open under a key until it is told to close them.

An incident has one page on each channel, chosen by its first alert there. That is its own, or that of the
digest which carried the alert. All later messages about the incident go under the same key, and a page that
several incidents share is closed by the recovery of the last one.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from watchtower.core.ledger import outbox
from watchtower.core.model import Arrival, Notification, Stage, State

PAGES_SINCE: Final = 5
"""The first command version in which a digest has a page of its own."""


class Pages:
    """The pages of all incidents in one state."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._first: dict[tuple[int, str], Notification] = {}
        self._retracted: dict[tuple[int, str], int] = {}
        for item in sorted(state.notifications.values(), key=lambda item: item.order):
            if item.is_retracted:
                self._retracted[item.incident, item.channel] = item.order
            elif item.incident and _may_have_opened(state, item):
                self._first.setdefault((item.incident, item.channel), item)

    def opened(self, incident: int, channel: str) -> str:
        """The key of the page that the incident has or may have on the channel, or ""."""
        first = self._first.get((incident, channel))
        return "" if first is None else _shared_key(self._state, first) or self._own(first)

    def key(self, item: Notification) -> str:
        """The key under which a notification about one incident is sent."""
        return self.opened(item.incident, item.channel) or item.notice.page or self._own(item)

    def _own(self, item: Notification) -> str:
        """A retracted page is closed by a peer outside the ledger, at any time: its key is not used again."""
        key = outbox.incident_key(self._state, item.incident)
        retracted = self._retracted.get((item.incident, item.channel))
        return f"{key}-{retracted}" if retracted else key


def stays_open(state: State, incident: int, channel: str) -> bool:
    """True if the incident shares its page on the channel with another one that is still open."""
    sharing = list(_sharing(state, channel))
    keys = {key for key, item in sharing if item.incident == incident}
    return any(
        key in keys and item.incident != incident and outbox.is_open(state, item) for key, item in sharing
    )


def shared_key(state: State, item: Notification) -> str:
    """The key of the digest's page that `item` has or may have opened, or ""."""
    return _shared_key(state, item) if _may_have_opened(state, item) else ""


def _sharing(state: State, channel: str) -> Iterator[tuple[str, Notification]]:
    for item in state.notifications.values():
        if item.channel == channel and item.incident and (key := shared_key(state, item)):
            yield key, item


def _shared_key(state: State, item: Notification) -> str:
    return outbox.message_of(state, item).notice.page or ""


def _may_have_opened(state: State, item: Notification) -> bool:
    message = outbox.message_of(state, item)
    is_refused = message.stage is Stage.DEAD and message.arrival is Arrival.NO
    return outbox.has_left(state, item) and not is_refused
