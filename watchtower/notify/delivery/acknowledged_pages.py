"""The pages that an on-call service is to acknowledge, on the channels that have `acknowledge: true`.

A page is acknowledged only while every open incident on it is, including those whose alert is still on its
way there. That is never undone: when an acknowledgement ends, core/alerting/pagers.py opens another page.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from msgspec import Struct

from watchtower.core import indexes
from watchtower.core.changes import changed
from watchtower.core.ledger import outbox
from watchtower.core.ledger.incidents import Move, move
from watchtower.core.ledger.pagers import Pages, is_shared, written_key
from watchtower.core.model import Arrival, Incident, NoticeKind, Notification, State
from watchtower.core.status import UnconfirmedAlert
from watchtower.notify.delivery.amendments import Amendment, Remark, acknowledged
from watchtower.notify.message import Opened

_Page = tuple[str, str]
"""A channel, and the key of a page on it."""


class _Share(Struct, frozen=True, gc=False):
    """An open incident on a page. `sent_wall` is the time of its latest alert that may have arrived there."""

    incident: Incident
    order: int
    is_covered: bool
    sent_wall: float | None


class LedgerPages:
    """The ledger's pages on some channels.

    An incident's share of them follows from its row, its notifications and their digests alone. So only the
    incidents for which one of these has changed are read again.
    """

    def __init__(self, channels: Collection[str]) -> None:
        self.channels = frozenset(channels)
        self._state = State()
        self._unread: dict[int, None] = {}
        self._pages_of: dict[int, tuple[_Page, ...]] = {}
        self._shares: dict[_Page, dict[int, _Share]] = {}
        self._changed: dict[_Page, None] = {}
        self._due: dict[_Page, Amendment] = {}
        self.is_behind = False
        """True if `follow` has left changes unread."""

    def follow(self, state: State, limit: int) -> None:
        """Read up to `limit` of the incidents that have changed, the acknowledged ones first."""
        if not self.channels:
            return
        before = self._state
        self._state = state
        self._unread |= dict.fromkeys(changed(before.incidents, state.incidents))
        ids = changed(before.notifications, state.notifications)
        for version in (before, state):
            items = [
                one for one in map(version.notifications.get, ids) if one and one.channel in self.channels
            ]
            self._unread |= {
                one.incident: None for one in outbox.with_members(version, items) if one.incident
            }
        pages = Pages(state)
        for number in sorted(self._unread, key=self._is_acknowledged, reverse=True)[:limit]:
            self._put(number, dict(self._shares_of(number, pages)))
            del self._unread[number]
        self.is_behind = bool(self._unread)

    def _is_acknowledged(self, number: int) -> bool:
        incident = self._state.incidents.get(number)
        return incident is not None and incident.ack is not None and incident.is_open

    def may_be_outdated(self, amendment: Amendment) -> bool:
        """True if an unread incident may be on the amendment's page. It may be called from any thread."""
        if not (self.is_behind and amendment.page and isinstance(amendment.content, Remark)):
            return False
        incidents = amendment.content.incidents
        return is_shared(amendment.page) or any(one.number in self._unread for one in incidents)

    def amendments(self) -> list[Amendment]:
        """The acknowledgements, whether or not they have been sent. Some `may_be_outdated`."""
        for page in [page for page in self._changed if not (self.is_behind and is_shared(page[1]))]:
            del self._changed[page]
            self._due.pop(page, None)
            shares = self._shares.get(page, {}).values()
            walls = [share.sent_wall for share in shares if share.sent_wall is not None]
            if walls and all(share.is_covered for share in shares):
                incidents = [one.incident for one in sorted(shares, key=lambda one: -one.order)]
                self._due[page] = _amendment(*page, incidents, max(walls))
        return list(self._due.values())

    def _put(self, number: int, shares: dict[_Page, _Share]) -> None:
        for page in self._pages_of.pop(number, ()):
            self._changed[page] = None
            del self._shares[page][number]
            if not self._shares[page]:
                del self._shares[page]
        for page, share in shares.items():
            self._changed[page] = None
            self._shares.setdefault(page, {})[number] = share
        if shares:
            self._pages_of[number] = tuple(shares)

    def _shares_of(self, number: int, pages: Pages) -> Iterator[tuple[_Page, _Share]]:
        state = self._state
        alerts: dict[_Page, list[Notification]] = {}
        incident = state.incidents.get(number)
        if incident is None:
            return
        for item in indexes.of_incidents(state, (number,)):
            if item.channel in self.channels and _is_on_page(state, item):
                # Without an acknowledgement only shared pages matter, whose keys are written.
                key = pages.key(item) if incident.ack else written_key(state, item)
                alerts.setdefault((item.channel, key), []).append(item)
        for page, items in alerts.items():
            messages = (outbox.message_of(state, item) for item in items)
            sent_wall = max(
                (one.settled_wall for one in messages if one.arrival is not Arrival.NO), default=None
            )
            channel, _ = page
            on_channel = (item for (name, _), some in alerts.items() if name == channel for item in some)
            is_covered = _is_covered(items[0], on_channel, incident)
            yield page, _Share(incident, items[-1].order, is_covered, sent_wall)


def _is_on_page(state: State, item: Notification) -> bool:
    if item.is_retracted or not outbox.is_problem_open(state, item):
        return False
    return outbox.may_have_opened_page(state, item) or outbox.is_unfinished(state, item)


def _is_covered(first: Notification, on_channel: Iterable[Notification], incident: Incident) -> bool:
    """True if the incident is acknowledged, and did not come to the page by getting worse after that.

    A worse status ends an acknowledgement. So if one stands, a later message about such a status was only
    delayed, as by a silence.
    """
    if (
        incident.ack is None or first.outage_number != incident.outage_number
    ):  # that of an outage is no warning's
        return False
    is_news = first.kind in (NoticeKind.WORSENED, NoticeKind.CHANGED)
    if not (is_news and first.notice.at_wall > incident.ack.at_wall):
        return True
    earlier = [item.notice.level for item in on_channel if item.order < first.order]
    return bool(earlier) and all(move(level, first.notice.level) is Move.WORSENED for level in earlier)


def of_unconfirmed(
    state: State, channels: Collection[str], alerts: Iterable[UnconfirmedAlert]
) -> Iterator[Amendment]:
    """The same for pages opened without a majority, which stay open until a confirmed alert replaces them."""
    for alert in alerts:
        if alert.taken_by not in channels or alert.replaces:
            continue
        failing = [name for name in alert.subjects if state.service(name).open or name not in alert.ending]
        incidents = filter(None, map(state.open_incident, failing))
        covered = [one for one in incidents if one.ack and one.ack.at_wall >= alert.at_wall]
        if covered and len(covered) == len(failing):
            yield _amendment(alert.taken_by, alert.thread, covered, alert.at_wall)


def _amendment(channel: str, key: str, incidents: list[Incident], sent_wall: float) -> Amendment:
    """It is repeated after each further alert, which may be the one that really opens the page."""
    ack = max((one.ack for one in incidents if one.ack), key=lambda ack: ack.at_wall)
    return Amendment(
        id=f"{channel} {key}",
        channel=channel,
        opened=Opened(delivery_id=key),
        at_wall=ack.at_wall,
        content=Remark(acknowledged(ack), tuple(incidents)),
        version=sent_wall,
        page=key,
    )
