"""What a message without a majority says about its subjects. No decision depends on this file."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator

from msgspec.structs import replace

from watchtower.core.ledger import outbox
from watchtower.core.meanings import CLOSE_REASONS, CloseCause, Meaning
from watchtower.core.model import Incident, Level, Step
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.outages import with_own_vote
from watchtower.core.quorum_loss.placement import unprobed
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.prometheus import alert_summary
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert
from watchtower.core.verdicts.prometheus import RESOLVED


def with_details(step: StepContext, message: Outgoing, alerts: Iterable[UnconfirmedAlert]) -> Outgoing:
    """Add to the message its incidents, the rest of their group, and why there is no majority."""
    channel, skipped = message.alerts[0].channel, {CLUSTER_SUBJECT, *message.goes_on}
    subjects = dict.fromkeys(subject for subject in message.subjects if subject not in skipped)
    keys = {step.group(subject, channel) for subject in subjects}
    key = keys.pop() if len(keys) == 1 else ""
    ledger = step.context.state
    return replace(
        _with_warnings(step, message, subjects),
        incidents=tuple(_incidents(step, message, subjects)),
        state=ledger if step.status.has_quorum else step.incidents.shown_state(ledger, step.own),
        seen_by={name: peer for name, peer in step.own.seen_by.items() if name in subjects},
        unprobed=unprobed(step.context, step.turns) if message.content is Content.NO_MAJORITY else (),
        thread=_thread(step, message, alerts),
        group=key,
        rest=tuple(_rest(step, channel, key, subjects)) if key else (),
        obstacles=step.turns.obstacles(step.status, step.own, step.boot),
    )


def _rest(step: StepContext, channel: str, key: str, subjects: Container[str]) -> Iterator[Incident]:
    """The other outages of the group. Alertmanager's JSON resolves a group in which nothing is left to fire.

    The ledger's outages count too, because this peer may not probe their services.
    """

    def is_other_member(subject: str) -> bool:
        return subject not in subjects and step.group(subject, channel) == key

    yield from (described(step, subject) for subject in filter(is_other_member, step.unmuted()))
    opened = step.context.state.open_incident if step.status.has_quorum else step.incidents.opened
    alerted = dict.fromkeys(items[0].service for name, _, items in step.ledger.unended() if name == channel)
    for subject in alerted:
        if subject in step.own.down or is_posted(subject) or not is_other_member(subject):
            continue
        incident = opened(subject)
        if incident and incident.level is Level.DOWN and incident.muted is None:
            yield incident


def _with_warnings(step: StepContext, message: Outgoing, subjects: Iterable[str]) -> Outgoing:
    """A recovery in Alertmanager's JSON must also say what becomes of the ledger's warnings."""
    state, channel = step.context.state, message.channels[0]
    if message.content is not Content.RESOLVED or not step.settings.traits(channel).lists_whole_group:
        return message
    latest = (state.incidents.get(state.service(subject).incident) for subject in subjects)
    warnings = tuple(one for one in latest if one and one.course and one.course.warning)
    owed = (items[0] for name, _, items in step.ledger.unended() if name == channel) if warnings else ()
    warned = frozenset(
        item.incident for item in owed if not item.outage_number and outbox.is_problem_open(state, item)
    )
    return replace(message, warnings=warnings, warned=warned)


def _thread(step: StepContext, message: Outgoing, alerts: Iterable[UnconfirmedAlert]) -> str:
    """The mail thread of the first alert, for an escalation of one subject or a recovery."""
    if len(message.subjects) > 1:
        return ""
    if not message.is_escalation:
        return next((alert.key for alert in message.alerts if alert.key), "")
    subject, channel, state = message.subjects[0], message.channels[0], step.context.state
    own = (alert for alert in alerts if alert.taken_by == channel and subject in alert.subjects)
    number = described(step, subject).number
    if number and step.ledger.sent_wall(subject, channel):
        return outbox.incident_key(state, number)
    return next((alert.thread for alert in own), "")


def described(step: StepContext, subject: str) -> Incident:
    """Like `StepContext.incident`, with all that this peer has seen of the outage."""
    return _as_open(step, subject, step.incidents.outages.latest(subject))


def _incidents(step: StepContext, message: Outgoing, subjects: Iterable[str]) -> Iterator[Incident]:
    """The outage of each subject, open or closed as the message reports it."""
    foreign = (alert for alert in message.alerts if alert.by != step.settings.me and not alert.replaces)
    alerted_wall = {subject: alert.at_wall for alert in foreign for subject in alert.subjects}
    for subject in subjects:
        seen = step.incidents.outages.latest(subject)
        if seen and not seen.is_open and subject in alerted_wall and seen.closed_wall < alerted_wall[subject]:
            seen = None  # another peer has alerted of a later outage
        is_over = message.content is Content.MISSED and not step.is_failing(subject)
        if is_over or message.content is Content.RESOLVED:
            yield _as_closed(step, subject, seen)
        else:
            yield _as_open(step, subject, seen)


def _as_open(step: StepContext, subject: str, seen: Incident | None) -> Incident:
    """`seen` may have ended, because an alert that is in doubt is repeated with all its subjects."""
    current = step.incident(subject)
    if current.alert:
        current = replace(current, reason=current.reason or alert_summary(current.alert))
        return (
            replace(current, is_flapping=seen.is_flapping, ack=seen.ack, course=seen.course)
            if seen
            else current
        )
    if seen is None:
        return with_own_vote(current, step.own, step.settings)
    return replace(seen, level=current.level, severity=current.severity, closed_wall=0.0)


def _as_closed(step: StepContext, subject: str, seen: Incident | None) -> Incident:
    """Its start is unknown unless this peer has seen the outage, or has the alert from Prometheus.

    Its last step has the warning that remains, if any.
    """
    incident = _as_open(step, subject, seen)
    closed_wall = seen.closed_wall if seen and not seen.is_open else step.context.now.wall
    warning = step.warning(subject)
    reason, cause = _end_reason(step, incident) if warning is None else (warning, CloseCause.RECOVERED)
    level = Level.UP if warning is None else Level.DEGRADED
    end = Step(at_wall=closed_wall, level=level, reason=reason, stored_meaning=Meaning(close_cause=cause))
    return replace(
        incident,
        since_wall=incident.since_wall if seen or incident.alert else 0.0,
        closed_wall=closed_wall,
        timeline=(end,),
    )


def _end_reason(step: StepContext, incident: Incident) -> tuple[str, CloseCause]:
    subject = incident.service
    if is_posted(subject):
        is_resolved = incident.alert and incident.alert.is_resolved
        return (
            (RESOLVED, CloseCause.RECOVERED)
            if is_resolved
            else (CLOSE_REASONS[CloseCause.EXPIRED], CloseCause.EXPIRED)
        )
    if subject in step.settings.services:
        if step.is_behind_login(subject):
            return CLOSE_REASONS[CloseCause.BEHIND_LOGIN], CloseCause.BEHIND_LOGIN
        return "", CloseCause.RECOVERED
    if subject in step.settings.paused:
        return CLOSE_REASONS[CloseCause.PAUSED], CloseCause.PAUSED
    return CLOSE_REASONS[CloseCause.REMOVED], CloseCause.REMOVED
