"""Several changes to incidents and notifications, at the price of one.

State is immutable, so a change copies the table that it touches. A transaction copies each table once and
then writes to its own copy. Nobody else may see its `state` before the last write.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.model import UNFINISHED, Incident, NoticeKind, Notification, ServiceRow, State
from watchtower.core.tables import Table


class Transaction:
    """A series of writes to the state."""

    def __init__(self, state: State) -> None:
        self.state = self._before = state
        self.open_on_page: dict[tuple[str, str], tuple[Notification | None, Iterator[Notification]]] = {}
        """By channel and key, an alert that kept a page open, and the rest of the search (pagers.py)."""
        self._queued: Counter[str] | None = None

    @property
    def queued(self) -> Counter[str]:
        """The current `queue_lengths`."""
        if self._queued is None:
            self._queued = queue_lengths(self.state.queued())
        return self._queued

    def notifications_of(self, incident: int) -> list[Notification]:
        """The notifications of an incident."""
        return indexes.of_incidents(self.state, (incident,))

    def notifications_about(self, about: tuple[int, int]) -> list[Notification]:
        """Those of one of its outages, or the others (`Notification.about`)."""
        return [item for item in self.notifications_of(about[0]) if item.about == about]

    def put_incident(self, incident: Incident) -> None:
        """Add or replace an incident."""
        if self.state.incidents is self._before.incidents:
            self.state = replace(self.state, incidents=Table(self.state.incidents))
        self.state.incidents[incident.number] = incident

    def put_service(self, name: str, row: ServiceRow) -> None:
        """Add or replace the row of a service."""
        if self.state.services is self._before.services:
            self.state = replace(self.state, services=Table(self.state.services))
        self.state.services[name] = row

    def put_notification(self, item: Notification) -> None:
        """Add or replace a notification."""
        if self.state.notifications is self._before.notifications:
            self.state = replace(self.state, notifications=indexes.writable(self.state.notifications))
        old = self.state.notifications.get(item.id)
        self.state.notifications[item.id] = item
        if self._queued is not None and item.kind is not NoticeKind.TEST:
            was_queued = old is not None and old.stage in UNFINISHED and not old.is_held
            self._queued[item.channel] += (item.stage in UNFINISHED and not item.is_held) - was_queued


def with_notifications(state: State, items: Iterable[Notification]) -> State:
    """The state with these notifications added or replaced."""
    transaction = Transaction(state)
    for item in items:
        transaction.put_notification(item)
    return transaction.state


def queue_lengths(queued: Iterable[Notification]) -> Counter[str]:
    """The queue length of each channel. Tests do not count, so that they cannot displace alerts."""
    return Counter(item.channel for item in queued if item.kind is not NoticeKind.TEST)
