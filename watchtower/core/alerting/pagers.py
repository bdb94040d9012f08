"""Chooses the page for an alert to an on-call service, where an event for an open page notifies nobody.

So an alert that must wake somebody gets an extra page: when the incident is more severe than ever before on
that channel, at an escalation step, when a relapse has lasted, and when the incident's key has been used for
another problem or by another channel of the same service. All other alerts go to the latest of the
incident's most severe pages. ledger/pagers.py closes the pages.

A page that watchtower may have acknowledged wakes nobody again. Once that acknowledgement has ended, the page
is *stale*, and the next alert opens another.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.alerting import routing
from watchtower.core.alerting.context import Context, notifications_of, of_problem, per_pass
from watchtower.core.alerting.shown import Shown, by_channel
from watchtower.core.ledger import outbox, pagers, timeline
from watchtower.core.model import Incident, Notice, NoticeKind, Notification, Stage, State

_SAME_SERVICE: Final = {
    "victorops": "splunk",
    "goalerts": "goalert",
    "opsimates": "opsimate",
    "opsgenie": "jira",
}
"""Schemes that can lead to the same account."""


class _Alert(Struct, frozen=True):
    """An alert that was or will be sent. `page` is the key written in it, or "" for the incident's own."""

    channel: str
    page: str
    kind: NoticeKind
    notice: Notice
    is_withdrawn: bool = False


def with_page(context: Context, incident: Incident, channel: str, kind: NoticeKind, notice: Notice) -> Notice:
    """The notice of a new alert, with the key of its page unless the incident's first page applies."""
    if not context.settings.traits(channel).has_pages:
        return notice
    items = sorted(notifications_of(context, incident), key=lambda item: item.order)
    mine = (
        of_problem(incident, items) if notice.outage else [item for item in items if not item.notice.outage]
    )
    new = _Alert(channel, _usual_page(context, incident, channel, mine), kind, notice)
    new = replace(new, page=_page(context, incident, new, items))
    _proposed(context, incident.service).append(new)
    return replace(notice, page=new.page or UNSET)


def is_getting_worse(context: Context, incident: Incident, channel: str) -> bool:
    """True if this pass pages the channel with a severity that the incident does not have yet."""
    mine = (one for one in _proposed(context, incident.service) if one.channel == channel)
    return any(one.notice.severity.rank < incident.severity.rank for one in mine)


def is_stale(context: Context, incident: Incident, channel: str, notice: Notice) -> bool:
    """True if the alert with this notice went to a page that is stale now."""
    return context.settings.acknowledges(channel) and timeline.predates_end_of_acknowledgement(
        incident, notice
    )


def may_be_acknowledged(context: Context, item: Notification) -> bool:
    """True if the item's incident is acknowledged, or has left the item's page stale."""
    incident = context.state.incidents.get(item.incident)
    return incident is not None and bool(
        incident.ack or is_stale(context, incident, item.channel, item.notice)
    )


def left_stale(context: Context, incident: Incident, items: list[Notification]) -> list[Notification]:
    """The latest alert of each channel on which the incident has only stale pages."""
    state, found = context.state, []
    for channel, shown in by_channel(state, items).items():
        alerts = shown.paged if context.settings.acknowledges(channel) else []
        stale = {
            outbox.recovery_place_of(state, one)
            for one in alerts
            if is_stale(context, incident, channel, one.notice)
        }
        usable = (one for one in alerts if outbox.recovery_place_of(state, one) not in stale)
        if alerts and not any(outbox.is_standing_alert(state, one) for one in usable):
            found.append(alerts[-1])
    return found


@per_pass
def _proposed(_context: Context, _subject: str) -> list[_Alert]:
    """The subject's alerts of this pass, which are not in the ledger yet."""
    return []


def _usual_page(context: Context, incident: Incident, channel: str, items: list[Notification]) -> str:
    """The key for an alert that needs no extra page, or "" if none has to be written."""
    state = context.state
    mine = [item for item in items if item.channel == channel]
    if any(item.is_retracted for item in mine):
        if (key := pagers.opening_key(state, mine)) is not None:
            return key  # it must lead to the same page if the first is retracted too
        # The peer that has reported the recovery may close the old page at any time.
        return f"{_own_key(context, incident, items)}-{state.last_order}"
    # A renamed pager still has the page that was opened under its old name.
    removed = (item for item in items if item.channel not in context.settings.alert_channels)
    return next(filter(None, (pagers.shared_key(state, item) for item in removed)), "")


def _page(context: Context, incident: Incident, new: _Alert, items: list[Notification]) -> str:
    """The key for a new alert: a first page, an extra one, or the latest of the most severe pages."""
    all_sent = _opening_alerts(context.state, items)
    sent = [alert for alert in all_sent if alert.notice.outage == new.notice.outage]
    proposed = [
        alert for alert in _proposed(context, incident.service) if alert.notice.outage == new.notice.outage
    ]
    # A proposal may be refused, so it counts only if the channel has nothing else.
    earlier = [alert for alert in sent if alert.channel == new.channel]
    earlier = earlier or [alert for alert in proposed if alert.channel == new.channel]
    if not earlier:
        page = _first_page(context, incident, new, [*sent, *proposed], items)
        all_alerts = [*all_sent, *_proposed(context, incident.service)]
        return page or _page_beside_others(context, incident, new, all_alerts, items)
    stale = {
        _extra_or_first(alert.page)
        for alert in earlier
        if is_stale(context, incident, alert.channel, alert.notice)
    }
    usable = [alert for alert in earlier if _extra_or_first(alert.page) not in stale]
    occasion = _occasion(new, usable or earlier)
    if new.kind is NoticeKind.SETTLED and _is_first_recipient(context, incident, new):
        occasion = "settled"
    if usable and not occasion:
        latest = min(reversed(usable), key=lambda alert: alert.notice.severity.rank)
        return latest.page if outbox.is_extra_page(latest.page) else new.page
    used = {page for _, page in _retracted(context, items)}
    used.update(alert.page for alert in earlier if not alert.is_withdrawn or alert.page in stale)
    first = earlier[0].page or _own_key(context, incident, items)
    return _extra_page(context, incident, first, new, occasion or f"{new.notice.severity}-again", used=used)


def _is_first_recipient(context: Context, incident: Incident, new: _Alert) -> bool:
    return (new.notice.instead_of or new.channel) in routing.channels(context, incident)


def _page_beside_others(
    context: Context, incident: Incident, new: _Alert, sent: list[_Alert], items: list[Notification]
) -> str:
    """The key of a problem's first page if another has the incident's own, or may have had it; or ""."""
    others = (alert for alert in sent if alert.notice.outage != new.notice.outage)
    is_taken = any(_may_share_account(context, alert.channel, new.channel) for alert in others)
    if not (is_taken or (incident.course and incident.course.ended)):
        return ""
    used = {page for _, page in _retracted(context, items)}
    return _extra_page(
        context, incident, _own_key(context, incident, items), new, new.notice.severity, used=used
    )


def _opening_alerts(state: State, items: list[Notification]) -> list[_Alert]:
    """The notifications that have opened a page, or will."""
    return [
        _Alert(
            item.channel,
            pagers.written_key(state, item),
            item.kind,
            item.notice,
            outbox.is_withdrawn(state, item),
        )
        for item in sorted(Shown(state, items).paged, key=lambda item: item.order)
    ]


def _extra_or_first(page: str) -> str:
    """The key of an extra page, or "": not every alert for the first page has its key written in it."""
    return page if outbox.is_extra_page(page) else ""


def _first_page(
    context: Context, incident: Incident, new: _Alert, others: list[_Alert], items: list[Notification]
) -> str:
    """The key for a channel that has no page of the incident, given the alerts of the `others`."""
    first: dict[str, str] = {}
    for one in others:
        first.setdefault(one.channel, one.page)
    known = (*first.items(), *_retracted(context, items))
    taken = {page for name, page in known if _may_share_account(context, name, new.channel)}
    # A renamed pager still has the page that was opened under its old name.
    renamed = {name: page for name, page in first.items() if name not in context.settings.alert_channels}
    extra = {name: page for name, page in renamed.items() if outbox.is_extra_page(page)}
    # Where another problem has the usual key, only a chat that is renamed too can have had it for this one.
    others_at = {item.channel for item in items if item.notice.outage != new.notice.outage}
    for page in (*(extra[name] for name in extra if name in others_at), new.page, *extra.values()):
        if page in renamed.values() and page not in taken:
            return page
    # The step of a digest is one page for the next team too. A group gets its page when it is flushed.
    digest = next(filter(pagers.is_shared, first.values()), "")
    if digest and new.kind is NoticeKind.ESCALATION and not new.notice.group:
        return _extra_page(context, incident, digest, new, _occasion(new, []), used=taken)
    if new.page in taken:
        return _extra_page(context, incident, _own_key(context, incident, items), new, "team", used=taken)
    return new.page


def _retracted(context: Context, items: list[Notification]) -> list[tuple[str, str]]:
    """The channels and keys of the pages that the peer which has reported a recovery may still close."""
    return [(item.channel, pagers.written_key(context.state, item)) for item in items if item.is_retracted]


def _occasion(new: _Alert, earlier: list[_Alert]) -> str:
    """A name for the reason why the alert must notify despite the `earlier` ones on its channel, or ""."""
    severity = new.notice.severity
    steps = [one for one in earlier if one.kind is NoticeKind.ESCALATION]
    if new.kind is NoticeKind.ESCALATION and not any(_is_same_step(new, one) for one in steps):
        return f"{severity}-step{new.notice.step}"
    ranks = [one.notice.severity.rank for one in earlier if not one.is_withdrawn]
    return severity if ranks and severity.rank < min(ranks) else ""


def _is_same_step(new: _Alert, earlier: _Alert) -> bool:
    """True if the step is sent again, is a copy for a fallback, or recurs because the incident has eased.

    The number alone does not prove that, because a route that becomes active renumbers the steps.
    """
    now, then = new.notice, earlier.notice
    if now.severity is then.severity:
        return now.step == then.step and (earlier.is_withdrawn or now.instead_of != then.instead_of)
    return now.severity.rank > then.severity.rank and now.step <= then.step


def _may_share_account(context: Context, one: str, other: str) -> bool:
    """True for channels of the same service. Their URLs do not show whether keys of the two would merge."""
    channels = context.settings.alert_channels
    schemes = [channels[name].schema if name in channels else "" for name in (one, other)]
    return len({_SAME_SERVICE.get(scheme, scheme) for scheme in schemes}) == 1


def _extra_page(
    context: Context, incident: Incident, first: str, new: _Alert, occasion: str, *, used: set[str]
) -> str:
    """The key of an extra page. All incidents of the `first` page get the same, until it is spent."""
    if not pagers.is_shared(first):
        used = used | {
            pagers.written_key(context.state, item) for item in _of_other_problem(context, incident, new)
        }
        # The alerts of an outage that has ended may have been pruned.
        occasion += (
            f"-after{incident.course.ended_count}" if incident.course and incident.course.ended else ""
        )
    keys = (outbox.extra_page(first, new.channel, f"{occasion}-{number}") for number in count(1))
    return next(
        key for key in keys if key not in used and not (pagers.is_shared(first) and _is_spent(context, key))
    )


def _of_other_problem(context: Context, incident: Incident, new: _Alert) -> list[Notification]:
    return [item for item in notifications_of(context, incident) if item.notice.outage != new.notice.outage]


@per_pass
def _is_spent(context: Context, key: str) -> bool:
    """True if an extra page is closed or about to be, or has an incident that somebody has acknowledged."""
    state = context.state
    return any(
        item.is_retracted or item.kind.is_end or may_be_acknowledged(context, item)
        for item in outbox.with_members(state, indexes.with_page(state, key))
        if item.stage is not Stage.CANCELLED and outbox.extra_page_of(state, item) == key
    )


def _own_key(context: Context, incident: Incident, items: list[Notification]) -> str:
    state = replace(context.state, notifications={item.id: item for item in items})
    return outbox.incident_key(state, incident.number)
