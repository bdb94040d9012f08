"""The messages still to send without a majority: the notice of its loss, then outages and escalations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting.groups import is_in_group_wait, route_of
from watchtower.core.history.downtime import status_since_wall
from watchtower.core.model import Level
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.details import described
from watchtower.core.quorum_loss.groups import LocalGroups
from watchtower.core.quorum_loss.incidents import DueStep
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.unconfirmed import SentAlerts
from watchtower.core.records.prometheus import is_posted
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert


class PendingMessage(Struct, frozen=True, kw_only=True):
    """A message that a channel still needs.

    `is_forwarded` means that another channel has received it as a last resort.
    """

    content: Content
    channel: str
    subjects: tuple[str, ...] = ()
    step: int = 0
    is_forwarded: bool = False
    has_posted: bool = False
    is_proven: bool = False
    """True for outages in `OwnVotes.proven`, which must not get lost in a count of unreachable services."""
    is_apart: bool = False
    """True if the message is about a single group. Such messages have their own rate limit."""


def pending_messages(
    step: StepContext, alerts: Iterable[UnconfirmedAlert], unsent: MissedOutages, groups: LocalGroups
) -> Iterator[PendingMessage]:
    """Yield the messages that `alerts` do not cover yet.

    Each outage is also recorded in `unsent`, in case it ends before its alert is sent.
    """
    turns = step.turns
    if not (step.is_sender() or step.reported_kinds):
        return
    outdated = frozenset((*(turns.maybe_outdated or ()), *_outdated_notices(step, alerts)))
    sent = SentAlerts(step.context, alerts, outdated, step.incidents.rung_walls())
    notice = CLUSTER_SUBJECT, step.primary
    # The notice says where alerts come from, so it waits while that is known only from an earlier round.
    is_known = all(peer == turns.alerter or turns.others.is_current(peer) for peer in step.scope.elsewhere)
    has_lost = step.is_sender() and step.status.had_quorum
    if has_lost and is_known and notice not in sent.steps and notice not in sent.forwarded:
        yield PendingMessage(content=Content.NO_MAJORITY, channel=step.primary, subjects=(CLUSTER_SUBJECT,))
    if step.may_alert_alone(of_posted=False) and step.is_sender():
        for due in (due for due in step.incidents.missed if step.scope.covers(due.incident.service)):
            unsent.wait(
                due.incident.service, due.channel, (status_since_wall(due.incident), step.context.now.wall)
            )
    needed: dict[PendingMessage, dict[str, None]] = {}
    for due in _due(step, sent):
        subject, key = due.incident.service, (due.incident.service, due.channel)
        is_announced = step.ledger.covers(due)
        if sent.steps.get(key, -1) >= due.step or (is_announced and not turns.is_behind):
            continue
        if not is_announced and would_be_missed(step, due):
            unsent.wait(*key, (status_since_wall(due.incident), step.context.now.wall))
        kind = PendingMessage(
            content=Content.DOWN,
            channel=due.channel,
            step=due.step,
            is_forwarded=key in sent.forwarded,
            has_posted=is_posted(subject),
            is_proven=subject in step.own.proven,
        )
        needed.setdefault(kind, {})[subject] = None
    for kind in sorted(
        needed,
        key=lambda entry: (entry.channel != step.primary, entry.is_forwarded, entry.step, entry.channel),
    ):
        for group, some in groups.messages(step, kind.channel, needed[kind], may_wait=not kind.step).items():
            yield replace(kind, subjects=tuple(some), is_apart=bool(group))


def _outdated_notices(step: StepContext, alerts: Iterable[UnconfirmedAlert]) -> Iterator[str]:
    """The ids of the notices that no longer stand for this loss of the majority."""
    have_all_lost = step.boot - step.turns.elsewhere_boot > step.settings.cluster.without_quorum.after_s
    # A peer without a network begins with a notice, or its outdated failures would leave when that is back.
    is_offline = step.own.is_cut_off and step.turns.is_notice_undelivered
    return (one.id for one in alerts if (one.is_partial and have_all_lost) or (one.is_notice and is_offline))


def without_unsent(step: StepContext, message: Outgoing, alerts: Iterable[UnconfirmedAlert]) -> Outgoing:
    """Limit the rest of the group to alerts that the channel was sent, as only they get a recovery."""
    channel = message.alerts[0].channel
    if not message.rest or message.content is Content.FEED:
        return message
    sent = _alerted(step, channel, alerts)
    return replace(message, rest=tuple(incident for incident in message.rest if incident.service in sent))


def for_summary(
    step: StepContext, channel: str, missed: Iterable[str], alerts: Iterable[UnconfirmedAlert]
) -> list[str]:
    """The missed subjects that a summary in Alertmanager's JSON can list now.

    One that fails again is listed as firing. It waits for its alert or its end, or nothing would resolve it.
    """
    sent = _alerted(step, channel, alerts)
    return [subject for subject in missed if subject in sent or not step.is_failing(subject)]


def _alerted(step: StepContext, channel: str, alerts: Iterable[UnconfirmedAlert]) -> set[str]:
    received = (alert for alert in alerts if channel in (alert.taken_by, *alert.maybe_delivered))
    confirmed = {items[0].service for name, _, items in step.ledger.unended() if name == channel}
    return confirmed | {subject for alert in received for subject in alert.subjects}


def with_new_alerts(step: StepContext, end: Outgoing, needed: Iterable[PendingMessage]) -> Outgoing:
    """Add the new alerts of its group to a recovery in Alertmanager's JSON.

    That format lists everything that fires in the group, so the new alerts need no second message.
    """
    channel = end.channels[0]
    if not (end.group and step.settings.traits(channel).lists_whole_group):
        return end
    alerts = (entry for entry in needed if entry.content is Content.DOWN)
    first = (entry for entry in alerts if entry.channel == channel and not entry.step)
    news = tuple(name for entry in first for name in entry.subjects if step.group(name, channel) == end.group)
    rest = {incident.service: incident for incident in (*end.rest, *(described(step, one) for one in news))}
    return replace(end, news=news, rest=tuple(rest.values()))


def would_be_missed(step: StepContext, due: DueStep) -> bool:
    """True if the outage belongs in a summary, should it end before its alert is sent.

    In a group, the summary takes the place of a recovery, and outages shorter than `group_wait` are ignored.
    """
    subject = due.incident.service
    route = route_of(step.group(subject, due.channel), step.settings)
    if is_in_group_wait(route, step.incidents.changed_wall(subject), step.context.now.wall):
        return False
    counts_as_recovery = route or step.settings.traits(due.channel).takes_summary_for_recovery
    return not counts_as_recovery or step.wants_recovery(subject, due.channel)


def _due(step: StepContext, sent: SentAlerts) -> Iterator[DueStep]:
    """Yield the steps that are due on each channel.

    The primary channel also gets every outage that was not announced before the majority was lost.
    """
    kinds = step.reported_kinds
    announced = set() if step.turns.is_behind else step.ledger.incidents
    for due in step.incidents.due(step.scope.narrowed(step.own), sent.first_wall) if kinds else ():
        incident = due.incident
        if is_posted(incident.service) not in kinds or step.settings.traits(due.channel).must_be_fed:
            continue
        is_new = incident.number not in announced
        # As in Alertmanager, a group goes only to its receivers, and they get only their groups.
        is_bound = incident.alert and (
            step.group(incident.service, due.channel) or step.settings.traits(step.primary).tracks_groups
        )
        if is_new and incident.level is Level.DOWN and not is_bound:
            yield DueStep(incident, step.primary, 0)
        yield due
