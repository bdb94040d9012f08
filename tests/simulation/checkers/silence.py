"""By the end, every open incident has been alerted, and every alerted recovery has been sent.

What users receive without a majority counts for the incident that the ledger opens later, and also needs a
recovery.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from simulation import audience, delays
from simulation.channels import Receipt
from simulation.configuration import CHANNEL_KINDS, FALLBACKS, ON_CALL, SCHEMAS
from simulation.exemptions import Exemption
from simulation.grouping import INTERVAL_S, NO_ENDS, SWITCH
from simulation.history import History
from simulation.receivers import Word, read
from simulation.replay import Item, Replay

from watchtower.core.alerting.missed import READ_LATER
from watchtower.core.model import NoticeKind, Outcome, Severity, Stage

ENDING_S: Final = 25.0
NOTIFY_S: Final = 5.0
"""The notification of an incident younger than this may still be under way at the end."""
NEWS_S: Final = 10.0
"""Shorter outages need not be reported to a channel that was unreachable."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every incident whose alert or resolution is missing."""
    arrived = {(receipt.channel, receipt.delivery_id) for receipt in history.receipts}
    received = arrived | set(_within_digests(history, replay))
    known = received | set(_known_before(history, replay))
    latest = history.ended_at - NOTIFY_S - INTERVAL_S * history.shape.has_groups
    for number, opened in replay.opened.items():
        closed = replay.closed.get(number)
        items = [item for item in replay.items.values() if item.incident == number]
        if closed is None:
            due_at, channels, what = (
                opened.at,
                _not_notified(items, known),
                "is open, and {} was not notified",
            )
        else:
            # pages.py checks the recoveries that a peer has sent without a majority.
            sent = [
                one for one in items if (one.channel, one.id) in received and one.id not in replay.retracted
            ]
            due_at, channels, what = closed.at, _unended(sent), "has ended: {} got the alert, and no recovery"
        for channel in channels if due_at < latest else ():
            is_replaced = closed is None and _is_left_to_fallback(history, items, known, channel)
            if not (is_replaced or _may_wait(history, replay, number, channel)):
                yield f"incident #{number} of {opened.service} {what.format(channel)}"
    yield from _unended_notices(history, replay)
    yield from _unmentioned(history, replay, latest)


def _is_left_to_fallback(
    history: History, items: list[Item], received: set[tuple[str, str]], channel: str
) -> bool:
    """Whether the channel waits after a permanent error, and its fallback has the alert by its own route."""
    alerts = (
        item for item in items if item.kind is NoticeKind.FIRING and (item.channel, item.id) in received
    )
    has_alert = any(item.channel == FALLBACKS.get(channel) for item in alerts)
    errors = delays.left_to_fallback(history, channel)
    return has_alert and history.exemptions.grant(Exemption.PERMANENT_ERROR, history.ended_at, errors)


def _may_wait(history: History, replay: Replay, number: int, channel: str) -> bool:
    """Whether the latest change of the incident need not have reached the channel by the end."""
    opened, closed = replay.opened[number], replay.closed.get(number)
    grant, at = history.exemptions.grant, history.ended_at
    is_critical = replay.state.incidents[number].severity is Severity.CRITICAL
    slowed_until = (closed or opened).at + NOTIFY_S + (history.pause_s if is_critical else delays.MILD_S)
    if at < slowed_until and grant(Exemption.HOURLY_LIMIT, at, delays.at_limit(history, channel)):
        return True
    if closed:
        errors = delays.left_to_fallback(history, channel)
        return grant(Exemption.PERMANENT_ERROR, at, errors) or _is_overtaken(history, replay, number, channel)
    return any(
        grant(Exemption.CAUSE_FAILS, at, delays.believed_failing(history, promise.cause))
        or grant(Exemption.INHIBITED, at, delays.believed_failing(history, promise.source))
        for promise in audience.promises(history.shape)
        if promise.service == opened.name
    )


def _is_overtaken(history: History, replay: Replay, number: int, channel: str) -> bool:
    """Whether a refused recovery was refused again, or abandoned, during the service's next incident."""
    service, (_, closed_at) = replay.opened[number].service, replay.span(number)
    refusals = (one for one in history.rejected if one.channel == channel and one.mode == "forbids")
    refused_at = [one.at for one in refusals if (service, NoticeKind.RESOLVED) in one.about]
    items = [one for one in replay.items.values() if (one.service, one.channel) == (service, channel)]
    ends = {one.id for one in items if one.incident == number and one.kind is NoticeKind.RESOLVED}
    abandoned_at = [one.at for one in replay.settles if one.id in ends and one.outcome is Outcome.DEAD]
    later = [replay.span(one.incident) for one in items if one.kind is NoticeKind.FIRING]
    spans = [span for span in later if span[0] > closed_at]
    moments = refused_at + abandoned_at if refused_at else []
    return any(history.exemptions.grant(Exemption.REFUSED_RECOVERY, at, spans) for at in moments)


def _known_before(history: History, replay: Replay) -> Iterator[tuple[str, str]]:
    """Firings that were settled without being sent, because their channel knew of the outage."""
    unconfirmed = (delivery for delivery in history.deliveries if not delivery.is_confirmed)
    known = {
        (one.channel, name) for one in unconfirmed for name, word in read(one).items() if word is Word.DOWN
    }
    for item in replay.items.values():
        if item.kind is NoticeKind.FIRING and (item.channel, replay.name_of(item.service)) in known:
            yield item.channel, item.id


def _unended_notices(history: History, replay: Replay) -> Iterator[str]:
    """Services that are up, while the last message on a channel says that one peer sees them down."""
    latest = {(one.channel, subject): (one, kind) for one in history.receipts for subject, kind in one.about}
    changed = {service: at for at, service, _ in history.truth}
    for (channel, service), (last, kind) in latest.items():
        if last.is_confirmed or kind != NoticeKind.FIRING or history.final_conditions.get(service) != "well":
            continue
        if changed[service] > history.ended_at - ENDING_S - audience.found_s(history.shape, service):
            continue
        here = [one for one in history.deliveries if one.channel == channel]
        keys = {one.key for one in here if one.id == last.delivery_id}
        is_closed = any(one.closes and one.key in keys and one.at > last.at for one in here)
        if is_closed and CHANNEL_KINDS[channel] == "merging":
            continue  # the message that closes a page need not name each of its services
        if CHANNEL_KINDS[channel] == "merging" and _stands_for_an_outage(history, last, latest):
            continue
        if any(service in one.withdrawn and one.at > last.at for one in here):
            continue
        wipes = delays.forgotten(history, last.peer, last.at)
        grant, at = history.exemptions.grant, history.ended_at
        # Only a recovery that the ledger has queued waits after a permanent error.
        is_queued = any(
            (item.kind, item.channel, replay.name_of(item.service)) == (NoticeKind.RESOLVED, channel, service)
            and replay.closed[item.incident].at > last.at
            for item in replay.items.values()
        )
        errors = delays.left_to_fallback(history, channel) if is_queued else []
        if not (grant(Exemption.LOST_DISK, at, wipes) or grant(Exemption.PERMANENT_ERROR, at, errors)):
            yield f"{channel} got an unconfirmed alert for {service}, and no recovery"


def _stands_for_an_outage(
    history: History, page: Receipt, latest: Mapping[tuple[str, str], tuple[Receipt, str]]
) -> bool:
    """Whether the page must stay open, as the pager's only word of a service that still fails."""
    return any(
        history.final_conditions.get(service, "well") != "well" and latest[page.channel, service][0] is page
        for service, _ in page.about
    )


def _within_digests(history: History, replay: Replay) -> Iterator[tuple[str, str]]:
    """The notifications that arrived in a digest. A digest does not alert incidents that are already over."""
    receipts = {receipt.delivery_id: receipt for receipt in history.receipts}
    for member, digest_id in replay.digest_of.items():
        item, receipt = replay.items.get(member), receipts.get(digest_id)
        if item is None or receipt is None or member in replay.cancelled:
            continue
        closed = replay.closed.get(item.incident)
        if item.kind is NoticeKind.RESOLVED or closed is None or closed.at > receipt.at:
            yield receipt.channel, member


def _not_notified(items: list[Item], received: set[tuple[str, str]]) -> Iterator[str]:
    wanted = {item.channel for item in items if item.kind is NoticeKind.FIRING and not item.instead_of}
    for channel in sorted(wanted):
        # A swap moves a waiting alert to the other pager.
        same = set(ON_CALL if channel in ON_CALL else (channel,))
        candidates = [item for item in items if same & {item.channel, item.instead_of}]
        if not any((item.channel, item.id) in received for item in candidates):
            yield channel


def _unended(notified: list[Item]) -> list[str]:
    """The channels that lack a recovery. pages.py checks the pagers, whose pages can be shared."""
    announced = {item.channel for item in notified if item.kind is not NoticeKind.RESOLVED}
    resolved = [item for item in notified if item.kind is NoticeKind.RESOLVED]
    ended = {name for item in resolved for name in (item.channel, item.instead_of)}
    ended |= {name for name, way in CHANNEL_KINDS.items() if way == "merging"}
    return sorted(announced - ended - {NO_ENDS, SWITCH})


def _unmentioned(history: History, replay: Replay, latest: float) -> Iterator[str]:
    """Incidents that came and went while a channel was unreachable, and are in no later summary."""
    gone = {let.delivery_id for let in history.lets}
    rows = replay.state.notifications.values()
    # convergence.py checks whether such a summary may still be pending.
    noted = {row.channel for row in rows if row.kind is NoticeKind.MISSED and not row.stage.finished}
    for item in replay.items.values():
        closed, row = replay.closed.get(item.incident), replay.state.notifications.get(item.id)
        if item.kind is not NoticeKind.FIRING or closed is None or row is None or item.id in gone:
            continue
        opened_at, channel = replay.opened[item.incident].at, item.channel
        is_news = opened_at + NEWS_S < closed.at < latest and SCHEMAS[channel] in READ_LATER
        if not is_news or row.stage is not Stage.CANCELLED or row.dropped or not row.failures:
            continue
        received = [one for one in history.receipts if one.channel == channel and one.at > opened_at]
        took_any = any(one.at < closed.at + NOTIFY_S and one.kind != NoticeKind.MISSED for one in received)
        if (
            not took_any
            and channel not in noted
            and not any(one.kind == NoticeKind.MISSED for one in received)
            and not history.exemptions.grant_during(
                Exemption.WRONG_CLOCK, replay.span(item.incident), history.wrong_clocks()
            )
        ):
            yield f"incident #{item.incident} of {item.service} has ended, and {channel} was not notified"
