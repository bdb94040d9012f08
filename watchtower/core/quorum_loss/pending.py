"""The messages still to send without a majority: the notice of its loss, then outages and escalations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting.groups import is_in_group_wait, route_of
from watchtower.core.model import Level
from watchtower.core.quorum_loss.context import Situation
from watchtower.core.quorum_loss.groups import LocalGroups
from watchtower.core.quorum_loss.incidents import Due
from watchtower.core.quorum_loss.missed import UnsentOutages
from watchtower.core.quorum_loss.unconfirmed import Sent
from watchtower.core.records.prometheus import is_posted
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert


class Wanted(Struct, frozen=True, kw_only=True):
    """A message that a channel still needs.

    `is_forwarded` means that another channel has received it as a last resort.
    """

    content: Content
    channel: str
    subjects: tuple[str, ...] = ()
    step: int = 0
    is_again: bool = False
    is_forwarded: bool = False
    has_posted: bool = False
    is_apart: bool = False
    """True if the message is about a single group. Such messages have their own rate limit."""


def wanted(
    now: Situation, alerts: Iterable[UnconfirmedAlert], unsent: UnsentOutages, groups: LocalGroups
) -> Iterator[Wanted]:
    """Yield the messages that `alerts` do not cover yet.

    Each outage is also recorded in `unsent`, in case it ends before its alert is sent.
    """
    standing = now.standing
    if not (now.is_sender() or now.reported):
        return
    sent = Sent(now.context, alerts, standing.doubted)
    notice = CLUSTER_SUBJECT, now.first
    # The notice says where alerts come from, so it waits while that is known only from an earlier round.
    is_known = all(peer == standing.alerter or standing.others.is_current(peer) for peer in now.elsewhere)
    if now.is_sender() and is_known and notice not in sent.steps and notice not in sent.forwarded:
        yield Wanted(
            content=Content.NO_MAJORITY,
            channel=now.first,
            subjects=(CLUSTER_SUBJECT,),
            is_again=notice in sent.perhaps,
        )
    lacking: dict[Wanted, dict[str, None]] = {}
    for due in _due(now, sent):
        subject, key = due.incident.service, (due.incident.service, due.channel)
        is_announced = now.ledger.covers(due)
        if sent.steps.get(key, -1) >= due.step or (is_announced and not standing.is_behind):
            continue
        is_again = is_announced or key in sent.perhaps
        if not (is_again or key in sent.forwarded) and would_be_missed(now, due):
            unsent.wait(*key, (due.incident.since_wall, now.context.now.wall))
        kind = Wanted(
            content=Content.DOWN,
            channel=due.channel,
            step=due.step,
            is_again=is_again or now.ledger.may_cover(due),
            is_forwarded=key in sent.forwarded,
            has_posted=is_posted(subject),
        )
        lacking.setdefault(kind, {})[subject] = None
    for kind in sorted(
        lacking,
        key=lambda one: (one.channel != now.first, one.is_forwarded, one.step, one.is_again, one.channel),
    ):
        for group, some in groups.messages(now, kind.channel, lacking[kind], may_wait=not kind.step).items():
            yield replace(kind, subjects=tuple(some), is_apart=bool(group))


def without_unsent(now: Situation, message: Outgoing, alerts: Iterable[UnconfirmedAlert]) -> Outgoing:
    """Limit the rest of the group to alerts that the channel was sent, as only they get a recovery."""
    channel = message.alerts[0].channel
    if not message.rest or message.content is Content.FEED:
        return message
    sent = {
        one
        for alert in alerts
        if channel in (alert.taken_by, *alert.maybe_delivered)
        for one in alert.subjects
    }
    sent |= {items[0].service for name, _, items in now.ledger.unended() if name == channel}
    return replace(message, rest=tuple(one for one in message.rest if one.service in sent))


def with_news(now: Situation, end: Outgoing, lacking: Iterable[Wanted]) -> Outgoing:
    """Add the new alerts of its group to a recovery in Alertmanager's JSON.

    That format lists everything that fires in the group, so the new alerts need no second message.
    """
    channel = end.channels[0]
    if not (end.group and now.is_alertmanager(channel)):
        return end
    first = (one for one in lacking if one.channel == channel and one.has_posted and not one.step)
    news = tuple(name for one in first for name in one.subjects if now.group(name, channel) == end.group)
    rest = {one.service: one for one in (*end.rest, *map(now.incident, news))}
    return replace(end, news=news, rest=tuple(rest.values()))


def would_be_missed(now: Situation, due: Due) -> bool:
    """True if the outage belongs in a summary, should it end before its alert is sent.

    In a group, the summary takes the place of a recovery, and outages shorter than `group_wait` are ignored.
    """
    subject = due.incident.service
    route = route_of(now.group(subject, due.channel), now.settings)
    if is_in_group_wait(route, now.incidents.changed_wall(subject), now.context.now.wall):
        return False
    return not (route or now.is_alertmanager(due.channel)) or now.wants_end(subject, due.channel)


def _due(now: Situation, sent: Sent) -> Iterator[Due]:
    """Yield the steps that are due on each channel.

    The primary channel also gets every outage that was not announced before the majority was lost.
    """
    reported = now.reported
    for due in now.incidents.due(now.own, sent.first_wall) if reported else ():
        incident = due.incident
        if is_posted(incident.service) not in reported or now.settings.is_switch(due.channel):
            continue
        is_new = now.standing.is_behind or incident.number not in now.ledger.incidents
        # As in Alertmanager, a group goes only to its receivers, and they get only their groups.
        is_bound = incident.alert and (
            now.group(incident.service, due.channel) or now.is_alertmanager(now.first)
        )
        if is_new and incident.level is Level.DOWN and not is_bound:
            yield Due(incident, now.first, 0)
        yield due
