"""Pages: the alerts that an on-call service keeps open under a key until it is told to close them.

An incident's first alert on a channel chooses its page there. That is its own, or that of the digest which
carried the alert. Later messages go under the same key, unless they name an extra page (alerting/pagers.py).
An outage and a warning of one incident have separate pages, as if they were two incidents.
Each page has a recovery of its own. One that several incidents share is closed by the last of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from watchtower.core import indexes
from watchtower.core.ledger import outbox
from watchtower.core.ledger.outbox import About
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import Arrival, Notification, State


class Pages:
    """The pages of all incidents in one state. Those of each are derived when they are first asked for."""

    def __init__(self, state: State) -> None:
        self._state = indexes.indexed(state)
        self._own: dict[int, str] = {}
        self._keys: dict[tuple[About, str], str] = {}
        self._open: set[tuple[About, str]] = set()
        self._extra: dict[tuple[About, str], list[str]] = {}

    def _derive(self, incident: int) -> None:
        if incident in self._own:
            return
        state = self._state
        self._own[incident] = outbox.incident_key(state, incident)
        for item in outbox.page_openers(state, indexes.of_incidents(state, (incident,))):
            place = item.about, item.channel
            if extra := outbox.extra_page_of(state, item):
                self._extra.setdefault(place, []).extend(() if item.is_retracted else (extra,))
                continue
            # After a retraction, a follow-up that was sent before it still has the old key.
            self._keys[place] = written_key(state, item) or self._keys.get(place, self._own[item.incident])
            self._open |= set() if item.is_retracted else {place}

    def opened(self, about: About, channel: str) -> str:
        """The key of the page, other than an extra one, that may be open for it on the channel, or ""."""
        self._derive(about[0])
        return self._keys[about, channel] if (about, channel) in self._open else ""

    def all_opened(self, about: About, channel: str) -> list[str]:
        """The keys of all pages that are or may be open for it on the channel."""
        return list(filter(None, (self.opened(about, channel), *self._extra.get((about, channel), ()))))

    def key(self, item: Notification) -> str:
        """The key under which a notification about one incident is sent."""
        if extra := outbox.extra_page_of(self._state, item):
            return extra
        return self.opened(item.about, item.channel) or item.notice.page or self._own[item.incident]


def stays_open(transaction: Transaction, about: About, channel: str) -> bool:
    """True if what has ended shares its page on the channel with something that has not."""
    state = transaction.state
    mine = (item for item in transaction.notifications_about(about) if item.channel == channel)
    keys = filter(None, (shared_key(state, item) for item in mine))
    return any(_is_in_use(transaction, channel, key) for key in keys)


def extra_to_close(transaction: Transaction, about: About) -> list[tuple[str, str]]:
    """The channels and keys of the extra pages that end with it, the latest first."""
    state = transaction.state
    items = sorted(transaction.notifications_about(about), key=lambda item: -item.order)
    places = dict.fromkeys(
        outbox.recovery_place_of(state, item) for item in items if outbox.may_be_delivered(state, item)
    )
    return [(channel, key) for _, channel, key in places if key and not _is_in_use(transaction, channel, key)]


def is_overtaken(state: State, item: Notification) -> bool:
    """True for the recovery of an extra page that another incident has joined since, and will close."""
    key = outbox.extra_page_of(state, item) if item.kind.is_end else ""
    return bool(key) and _is_in_use(Transaction(state), item.channel, key)


def _is_in_use(transaction: Transaction, channel: str, key: str) -> bool:
    """True if an open incident is on a page that several may share.

    A batch sends nothing and reopens no incident, so an alert that does not keep the page open now will not
    later in the batch. Each search therefore continues where the previous one has stopped.
    """
    state, searches = transaction.state, transaction.open_on_page
    found, rest = searches.get((channel, key)) or (None, _keeping_open(state, channel, key))
    if found is None or not outbox.is_problem_open(state, found):
        found = next((item for item in rest if outbox.is_problem_open(state, item)), None)
        searches[channel, key] = found, rest
    return found is not None


def _keeping_open(state: State, channel: str, key: str) -> Iterator[Notification]:
    """The alerts of open incidents on a shared page, from the latest message on."""
    for one in reversed(indexes.with_page(state, key) if is_shared(key) else ()):
        for item in chain((one,), outbox.members_carried_by(state, one)) if one.channel == channel else ():
            if outbox.is_problem_open(state, item) and _has_joined(state, item, one, key):
                yield item


def _has_joined(state: State, item: Notification, message: Notification, key: str) -> bool:
    """Whether the alert counts for the page. One that never arrives gets no recovery to close it with."""
    if outbox.is_extra_page(key):
        has_arrived = message.arrival is not Arrival.NO and outbox.may_be_delivered(state, item)
        return has_arrived and written_key(state, item) == key
    # The flush of a group's recovery waits for the outcome of an alert that is still being sent.
    return shared_key(state, item) == key and not (is_of_group(key) and outbox.is_unfinished(state, item))


def shared_key(state: State, item: Notification) -> str:
    """The key of the digest's page that `item` has or may have opened, or "". Extra pages do not count."""
    key = "" if outbox.extra_page_of(state, item) else written_key(state, item)
    return (
        key if is_shared(key) and not item.is_retracted and outbox.may_have_opened_page(state, item) else ""
    )


def opening_key(state: State, items: Iterable[Notification]) -> str | None:
    """The key written in the first of these alerts that has opened a page or is going to; None if none is."""
    alerts = (item for item in items if item.kind.is_alert and not item.is_retracted)
    standing = [
        one for one in alerts if outbox.may_have_opened_page(state, one) or outbox.is_unfinished(state, one)
    ]
    return written_key(state, min(standing, key=lambda item: item.order)) if standing else None


def is_shared(key: str) -> bool:
    """True for the key of a digest's page, or of one of its extra pages."""
    return key.startswith(outbox.digest_page(""))


def group_page(first_id: str) -> str:
    """The key of the page that a route's group opens with this alert. Later ones may join it."""
    return outbox.digest_page(f"group-{first_id}")


def is_of_group(key: str) -> bool:
    """True for a `group_page`."""
    return key.startswith(group_page(""))


def written_key(state: State, item: Notification) -> str:
    """The key in the message that carries the item, or ""."""
    return outbox.message_of(state, item).notice.page or ""
