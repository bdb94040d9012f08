"""Pages: the alerts that an on-call service keeps open under a key until it is told to close them.

An incident has one page on each channel, chosen by its first alert there. That is its own, or that of the
digest which carried the alert. All later messages about the incident go under the same key, and a page that
several incidents share is closed by the recovery of the last one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from watchtower.core.ledger import outbox
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import Notification, State


class Pages:
    """The pages of all incidents in one state."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._own: dict[int, str] = {}
        self._keys: dict[tuple[int, str], str] = {}
        self._open: set[tuple[int, str]] = set()
        for item in sorted(state.notifications.values(), key=lambda item: item.order):
            if item.incident:
                self._own.setdefault(item.incident, outbox.key_by_first(item))
        for item in outbox.openers(state, state.notifications.values()):
            place = item.incident, item.channel
            # After a retraction, a follow-up that was sent before it still has the old key.
            self._keys[place] = _written_key(state, item) or self._keys.get(place, self._own[item.incident])
            self._open |= set() if item.is_retracted else {place}

    def opened(self, incident: int, channel: str) -> str:
        """The key of the page that the incident has or may have on the channel, or ""."""
        return self._keys[incident, channel] if (incident, channel) in self._open else ""

    def key(self, item: Notification) -> str:
        """The key under which a notification about one incident is sent."""
        key = self.opened(item.incident, item.channel) or item.notice.page or self._own.get(item.incident)
        return key or outbox.incident_key(self._state, item.incident)


def stays_open(transaction: Transaction, incident: int, channel: str) -> bool:
    """True if an incident that has closed shares its page on the channel with one that is still open."""
    state = transaction.state
    mine = (item for item in transaction.notifications_of(incident) if item.channel == channel)
    keys = filter(None, (shared_key(state, item) for item in mine))
    return any(one.channel == channel for key in keys for one in _sharing(transaction, key))


def shared_key(state: State, item: Notification) -> str:
    """The key of the digest's page that `item` has or may have opened, or ""."""
    key = _written_key(state, item)
    return key if is_shared(key) and not item.is_retracted and outbox.may_have_opened(state, item) else ""


def opening_key(state: State, items: Iterable[Notification]) -> str | None:
    """The key written in the first of these alerts that has opened a page or is going to; None if none is."""
    alerts = (item for item in items if item.kind.is_alert and not item.is_retracted)
    standing = [
        one for one in alerts if outbox.may_have_opened(state, one) or outbox.is_unfinished(state, one)
    ]
    return _written_key(state, min(standing, key=lambda item: item.order)) if standing else None


def is_shared(key: str) -> bool:
    """True for the key of a digest's page."""
    return key.startswith(outbox.digest_page(""))


def group_page(first_id: str) -> str:
    """The key of the page that a route's group opens with this alert. Later ones may join it."""
    return outbox.digest_page(f"group-{first_id}")


def is_of_group(key: str) -> bool:
    """True for a `group_page`."""
    return key.startswith(group_page(""))


def _sharing(transaction: Transaction, key: str) -> Iterator[Notification]:
    state, messages = transaction.state, transaction.with_page(key)
    items = (item for one in messages for item in chain((one,), outbox.carried_by(state, one)))
    if is_of_group(key):
        # An alert that is still being sent may never arrive, and then gets no recovery. The flush waits for
        # its outcome.
        items = (item for item in items if not outbox.is_unfinished(state, item))
    return (item for item in items if outbox.is_open(state, item) and shared_key(state, item) == key)


def _written_key(state: State, item: Notification) -> str:
    return outbox.message_of(state, item).notice.page or ""
