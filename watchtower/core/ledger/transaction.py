"""Several changes to incidents and notifications, at the price of one.

State is immutable, so a change copies the table that it touches. A transaction copies each table once and
then writes to its own copy. Nobody else may see its `state` before the last write.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from watchtower.core.model import UNFINISHED, Incident, NoticeKind, Notification, ServiceRow, State


class Transaction:
    """A series of writes to the state.

    `closing` are the incidents that it may close. Their notifications are found in a single search.
    """

    def __init__(self, state: State, closing: AbstractSet[int] = frozenset()) -> None:
        self.state = self._before = state
        self._by_page: dict[str, list[Notification]] | None = None
        self._queued: Counter[str] | None = None
        self._ids: dict[int, list[str]] = {number: [] for number in closing}
        for item in state.notifications.values() if closing else ():
            if item.incident in closing:
                self._ids[item.incident].append(item.id)

    @property
    def queued(self) -> Counter[str]:
        """The current `queue_lengths`."""
        if self._queued is None:
            self._queued = queue_lengths(self.state.queued())
        return self._queued

    def with_page(self, page: str) -> list[Notification]:
        """The messages with this page key. Only unsent ones can be outdated: a batch sends nothing."""
        if self._by_page is None:
            self._by_page = {}
            for item in self.state.notifications.values():
                if item.notice.page:
                    self._by_page.setdefault(item.notice.page, []).append(item)
        return self._by_page.get(page, [])

    def notifications_of(self, incident: int) -> list[Notification]:
        """The notifications of an incident in `closing`."""
        return [self.state.notifications[key] for key in self._ids[incident]]

    def put_incident(self, incident: Incident) -> None:
        """Add or replace an incident."""
        if self.state.incidents is self._before.incidents:
            self.state = replace(self.state, incidents=dict(self.state.incidents))
        self.state.incidents[incident.number] = incident

    def put_service(self, name: str, row: ServiceRow) -> None:
        """Add or replace the row of a service."""
        if self.state.services is self._before.services:
            self.state = replace(self.state, services=dict(self.state.services))
        self.state.services[name] = row

    def put_notification(self, item: Notification) -> None:
        """Add or replace a notification."""
        if self.state.notifications is self._before.notifications:
            self.state = replace(self.state, notifications=dict(self.state.notifications))
        old = self.state.notifications.get(item.id)
        self.state.notifications[item.id] = item
        if old is None and item.incident in self._ids:
            self._ids[item.incident].append(item.id)
        if self._queued is not None and item.kind is not NoticeKind.TEST:
            was_queued = old is not None and old.stage in UNFINISHED and not old.is_held
            self._queued[item.channel] += (item.stage in UNFINISHED and not item.is_held) - was_queued


def queue_lengths(queued: Iterable[Notification]) -> Counter[str]:
    """The queue length of each channel. Tests do not count, so that they cannot displace alerts."""
    return Counter(item.channel for item in queued if item.kind is not NoticeKind.TEST)
