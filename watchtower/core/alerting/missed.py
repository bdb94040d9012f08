"""Summaries of outages that ended before their alert was sent, so that every outage is mentioned.

A summary needs no action. It goes to chats, mail and webhooks, and opens no page.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import UNSET

from watchtower.core.alerting import routing
from watchtower.core.alerting.context import Context, is_full, narrowed, per_pass
from watchtower.core.alerting.shown import Shown
from watchtower.core.commands import Command, Draft, Enqueue
from watchtower.core.ledger import outbox
from watchtower.core.meanings import Meaning, SummaryCause
from watchtower.core.model import (
    DRILL_PREFIX,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Severity,
    Stage,
    State,
)
from watchtower.core.rules.channels import read_by_people
from watchtower.core.settings import Settings

MISSED_MAX: Final = 500
"""The limit of alerts in one summary, so that it fits into an entry. Further ones go into the next."""
WAITED_S: Final = 5.0
"""An alert that has waited less than this does not count as missed if another channel got the outage."""


def missed_summaries(context: Context) -> Iterator[Command]:
    """Queue for each channel one summary of the outages that it has missed.

    It is retried like any notification, and replaced by a longer one for as long as it waits.
    """
    state = context.state
    for (name, group), missed in _missed(context).items():
        if is_full(context, name):
            continue
        latest = _latest_summaries(context).get((name, group))
        before = (
            [state.notifications[key] for key in latest.members if key in state.notifications]
            if latest
            else []
        )
        room = MISSED_MAX - len(before) if latest and outbox.is_waiting_unsent(latest) else 0
        if latest and room:
            yield context.drop(latest, "replaced by a longer summary")
            yield _summary(context, name, [*before, *missed[:room]], latest)
        for begin in range(room, len(missed), MISSED_MAX):
            yield _summary(context, name, missed[begin : begin + MISSED_MAX], None)


@per_pass
def _latest_summaries(context: Context) -> dict[tuple[str, str], Notification]:
    summaries = sorted(outbox.summaries_of(context.state), key=_order)
    return {(item.channel, item.notice.group or ""): item for item in summaries}


def summary_channel(settings: Settings, channel: str, *, is_mentioned: bool) -> str:
    """The channel that gets the summary of an outage that `channel` has missed, or "".

    A pager or phone hands it to a channel that is read later, unless the outage `is_mentioned` elsewhere.
    Without such a channel a phone gets it after all; a pager cannot, without opening a page.
    """
    channels = settings.alert_channels
    own = channels.get(channel)
    if settings.traits(channel).shows_nothing:
        return ""
    if own is not None and own.traits.is_read_later:
        return channel
    if is_mentioned:
        return ""
    others = (own.fallback if own else "", *read_by_people(settings))
    read_later = (name for name in others if name in channels and channels[name].traits.is_read_later)
    # A receiver of Alertmanager's JSON would take it for the recovery of another receiver's alert.
    read_later = (name for name in read_later if not channels[name].traits.takes_summary_for_recovery)
    return next(read_later, channel if own is not None and not own.traits.shows_only_alerts else "")


def _order(item: Notification) -> int:
    return item.order


def _missed(context: Context) -> dict[tuple[str, str], list[Notification]]:
    """One alert for each incident that is in no summary yet, by the channel and group of its summary."""
    state, settings = narrowed(context), context.settings
    since_wall = context.now.wall - outbox.MISSED_KEPT_S
    unsent = [
        item
        for item in outbox.alerts_ended_unsent(state)
        if outbox.problem_ended_wall(state, item) > since_wall
        and not item.service.startswith(DRILL_PREFIX)
        and not _is_declined(context, item)
    ]
    if not unsent:
        return {}
    mentions = _notified_channels(state, settings)
    # A recovery may have been given up to let the alert pass. Only a summary can then say that all is well.
    recoveries = (item for item in state.notifications.values() if item.kind.is_end)
    unended = {item.lane for item in recoveries if outbox.message_of(state, item).stage is Stage.DEAD}
    missed: dict[tuple[str, str], list[Notification]] = {}
    # Channels that are read later come first: their summaries make those for pagers needless.
    for item in sorted(
        unsent, key=lambda item: (not summary_channel(settings, item.channel, is_mentioned=True), item.order)
    ):
        known = mentions.setdefault(item.about, set())
        name = summary_channel(settings, item.channel, is_mentioned=bool(known))
        made_wall = item.notice.at_wall if item.flush else item.created_wall  # a flush redates it
        has_waited = made_wall <= outbox.problem_ended_wall(state, item) - WAITED_S
        is_unknown = not _is_known(context, item, known)
        if name and name not in known and (has_waited or is_unknown or item.lane in unended):
            known.add(name)
            missed.setdefault((name, _group(settings, item, name)), []).append(item)
    return missed


def _is_known(context: Context, item: Notification, notified: set[str]) -> bool:
    """True if the `notified` channels can stand for the item's. A webhook gets what people still wait for."""
    channels = context.settings.channels
    if item.channel in channels and channels[item.channel].traits.is_for_people:
        return any(name not in channels or channels[name].traits.is_for_people for name in notified)
    return bool(notified)


def _counts_as_recovery(settings: Settings, item: Notification) -> bool:
    """True if the item's summary counts as a recovery message.

    It does if the item was only held for its group, or if the channel's format has no summaries.
    """
    return bool(item.is_held) or settings.traits(item.channel).takes_summary_for_recovery


def _is_declined(context: Context, item: Notification) -> bool:
    incident = context.state.incidents[item.incident]
    return _counts_as_recovery(context.settings, item) and not routing.wants_recovery(
        context, incident, item.channel, item.notice
    )


def _group(settings: Settings, item: Notification, channel: str) -> str:
    """The group that the item's summary on `channel` waits for, or ""."""
    return item.notice.group or "" if item.channel == channel and _counts_as_recovery(settings, item) else ""


def _notified_channels(state: State, settings: Settings) -> dict[outbox.About, set[str]]:
    """The channels that were or will be notified of each problem. Closing a page does not count."""
    found: dict[outbox.About, set[str]] = {}
    for item in Shown(state, list(state.notifications.values())).readable:
        if item.kind is NoticeKind.MISSED:
            for member in filter(None, map(state.notifications.get, item.members)):
                found.setdefault(member.about, set()).add(item.channel)
        elif item.incident and not (item.kind.is_end and settings.traits(item.channel).shows_only_alerts):
            found.setdefault(item.about, set()).add(item.channel)
    return found


def _summary(
    context: Context, channel: str, missed: list[Notification], replaced: Notification | None
) -> Enqueue:
    """Queue a summary. It inherits the waiting time and the count of alerts from the one it `replaced`."""
    state, now_wall = context.state, context.now.wall
    members = tuple(item.id for item in missed)
    new = [item for item in missed if replaced is None or item.id not in replaced.members]
    has_failed = all(item.channel == channel for item in new) and (
        any(item.failures for item in new) or _is_failing(state, channel)
    )
    earlier_cause = replaced.notice.meaning.summary_cause if replaced else None
    was_busy = not has_failed or earlier_cause is SummaryCause.CHANNEL_BUSY
    cause = SummaryCause.CHANNEL_BUSY if was_busy else SummaryCause.CHANNEL_FAILED
    notice = Notice(
        level=Level.UP,
        reason="they ended before their alerts could be sent"
        if was_busy
        else "the channel did not work at that time",
        stored_meaning=Meaning(summary_cause=cause),
        since_wall=(replaced or missed[0]).notice.since_wall,
        at_wall=now_wall,
        severity=Severity.INFO,
        step=len(new) + (replaced.notice.step if replaced else 0),
        group=_group(context.settings, missed[-1], channel) or UNSET,
    )
    # The id must differ from that of any withdrawn summary.
    identifier = outbox.notification_id(
        state, "", NoticeKind.MISSED, f"{state.last_order}.{members[-1]}", channel
    )
    draft = Draft(
        id=identifier,
        channel=channel,
        kind=NoticeKind.MISSED,
        sender=state.lease.holder,
        notice=notice,
        members=members,
    )
    created_wall = min(replaced.created_wall, now_wall) if replaced else now_wall
    return Enqueue(
        epoch=state.lease.epoch, incident=0, draft=draft, at_wall=created_wall, policy_rev=state.policy_rev
    )


def _is_failing(state: State, channel: str) -> bool:
    """True if the latest attempt at the channel failed, or a peer's breaker is open."""
    row = state.channels.get(channel)
    has_failed = row is not None and row.settled_wall > row.accepted_wall
    return has_failed or any(channel in state.row(peer).paths for peer in state.members)
