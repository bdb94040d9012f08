"""What a channel shows of an incident, or will show once its queue is sent.

It is derived from the notifications in the ledger, and never stored. The choice of the next message, the keys
of pages, the summaries of missed outages and a peer without a majority all read this one value.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter

from msgspec import Struct

from watchtower.core.alerting import restored, routing
from watchtower.core.alerting.context import Context
from watchtower.core.ledger import outbox, pagers
from watchtower.core.model import Incident, Notification, State


class Shown(Struct, gc=False):
    """What these `messages` show. Each property judges them one by one, so they may be of several channels.

    `shown_on` adds the rest, for one channel. `latest`: the last alert that still holds, which may have gone
    to the previous person on call. `is_withdrawn`: an alert was withdrawn, retracted, or made outdated by a
    restore. `is_removed`: the channel has had an alert, and has left the configuration since.
    """

    state: State
    messages: list[Notification]
    latest: Notification | None = None
    is_withdrawn: bool = False
    is_removed: bool = False

    @property
    def maybe_delivered(self) -> list[Notification]:
        """The alerts that may have arrived, and so need a recovery."""
        return [item for item in self.messages if outbox.may_be_delivered(self.state, item)]

    @property
    def delivered(self) -> list[Notification]:
        """The alerts that have certainly arrived."""
        alerts = (item for item in self.messages if not (item.kind.is_end or item.is_retracted))
        return [item for item in alerts if outbox.is_delivered(self.state, item)]

    @property
    def paged(self) -> list[Notification]:
        """The alerts that have opened or joined a page, or will."""
        return [item for item in self.messages if pagers.opening_key(self.state, [item]) is not None]

    @property
    def ends(self) -> list[Notification]:
        """The recoveries that were sent or will be."""
        ends = (item for item in self.messages if item.kind.is_end)
        return [item for item in ends if not outbox.is_withdrawn(self.state, item)]

    @property
    def last_end(self) -> Notification | None:
        """The recovery that no alert has followed, if the messages are those of one channel, oldest first."""
        standing = (item for item in reversed(self.messages) if not outbox.is_withdrawn(self.state, item))
        last = next(standing, None)
        return last if last and last.kind.is_end else None

    @property
    def readable(self) -> list[Notification]:
        """The messages of any kind that have arrived or will, even if they were retracted since."""
        state = self.state
        return [
            item
            for item in self.messages
            if not outbox.is_withdrawn(state, item) or outbox.is_delivered(state, item)
        ]

    def has_message(self, id_: str) -> bool:
        """True if that notification was made already."""
        return any(outbox.is_same_id(item.id, id_) for item in self.messages)


def by_channel(state: State, items: Iterable[Notification]) -> dict[str, Shown]:
    """What each channel shows of the incident that has these notifications, oldest first."""
    found: dict[str, Shown] = {}
    for item in sorted(items, key=attrgetter("order")):
        found.setdefault(item.channel, Shown(state, [])).messages.append(item)
    return found


def shown_on(context: Context, incident: Incident, items: list[Notification]) -> dict[str, Shown]:
    """`by_channel` for an open incident, after handovers, a restore and changes of the configuration."""
    state, found = context.state, by_channel(context.state, items)
    outdated = restored.to_repeat(context, incident, items)
    for item in sorted(items, key=attrgetter("order")):
        is_standing = outbox.is_standing_alert(state, item)
        in_charge = [
            found.setdefault(name, Shown(state, [])) for name in routing.in_charge(context, incident, item)
        ]
        if item.is_retracted or item.id in outdated or (item.kind.is_news and not is_standing):
            for shown in in_charge:
                shown.is_withdrawn = True
        if is_standing and _is_on_removed_channel(context, item):
            found[item.channel].is_removed = True
        elif is_standing and item.id not in outdated:
            for shown in (found[item.channel], *in_charge):
                shown.latest = item
    return found


def _is_on_removed_channel(context: Context, item: Notification) -> bool:
    is_removed = item.channel not in context.settings.alert_channels
    return is_removed and not outbox.is_unfinished(context.state, item)
