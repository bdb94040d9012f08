"""The pages that an on-call service is to acknowledge, on the channels that have `acknowledge: true`.

A page is acknowledged only while every open incident on it is, including those whose alert is still on its
way there. That is never undone: when an acknowledgement ends, core/alerting/pagers.py opens another page.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from watchtower.core.ledger import outbox
from watchtower.core.ledger.pagers import Pages, written_key
from watchtower.core.model import Arrival, Incident, NoticeKind, Notification, State
from watchtower.core.status import UnconfirmedAlert
from watchtower.notify.amendments import Amendment, Remark, acknowledged
from watchtower.notify.message import Opened


def of_ledger(state: State, channels: Collection[str]) -> Iterator[Amendment]:
    """The acknowledgements of the ledger's pages, whether or not they have been sent."""
    acked = {one.number: one for one in state.incidents.values() if one.ack and one.is_open}
    if not acked:
        return
    pages = Pages(outbox.narrowed(state, {one.service for one in acked.values()}))
    alerts: dict[tuple[str, str], list[Notification]] = {}
    for item in state.notifications.values():
        if item.channel in channels and _is_on_page(state, item):
            # Of the other incidents only shared pages matter, whose keys are written.
            key = pages.key(item) if item.incident in acked else written_key(state, item)
            alerts.setdefault((item.channel, key), []).append(item)
    for (channel, key), items in alerts.items():
        firsts = {item.incident: item for item in sorted(items, key=lambda item: -item.order)}
        if not all(_is_covered(item, state.incidents[number]) for number, item in firsts.items()):
            continue
        messages = (outbox.message_of(state, item) for item in items)
        if sent_walls := [one.settled_wall for one in messages if one.arrival is not Arrival.NO]:
            yield _amendment(channel, key, [acked[number] for number in firsts], max(sent_walls))


def _is_on_page(state: State, item: Notification) -> bool:
    if item.is_retracted or not outbox.is_open(state, item):
        return False
    return outbox.may_have_opened(state, item) or outbox.is_unfinished(state, item)


def _is_covered(first: Notification, incident: Incident) -> bool:
    """True if the incident is acknowledged, and did not come to the page by getting worse after that."""
    is_news = first.kind in (NoticeKind.WORSENED, NoticeKind.CHANGED)
    return incident.ack is not None and not (is_news and first.notice.at_wall > incident.ack.at_wall)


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
