"""What a message without a majority says about its subjects. No decision depends on this file."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from watchtower.core.alerting.incidents import GONE, PAUSED
from watchtower.core.ledger import outbox
from watchtower.core.model import (
    Incident,
    Level,
    Step,
)
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.outages import with_own_vote
from watchtower.core.quorum_loss.placement import unprobed
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.prometheus import alert_summary
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert
from watchtower.core.verdicts.prometheus import EXPIRED, RESOLVED


def with_details(step: StepContext, message: Outgoing, alerts: Iterable[UnconfirmedAlert]) -> Outgoing:
    """Add to the message its incidents, the rest of their group, and why there is no majority."""
    channel, skipped = message.alerts[0].channel, {CLUSTER_SUBJECT, *message.goes_on}
    subjects = dict.fromkeys(subject for subject in message.subjects if subject not in skipped)
    keys = {step.group(subject, channel) for subject in subjects}
    key = keys.pop() if len(keys) == 1 else ""
    rest = [subject for subject in step.unmuted() if step.group(subject, channel) == key] if key else []
    is_end = message.content in (Content.RESOLVED, Content.MISSED)
    ledger = step.context.state
    foreign = (alert for alert in message.alerts if alert.by != step.settings.me and not alert.replaces)
    alerted_wall = {subject: alert.at_wall for alert in foreign for subject in alert.subjects}
    return replace(
        message,
        incidents=tuple(
            described(
                step,
                subject,
                alerted_wall=alerted_wall.get(subject, 0.0),
                has_ended=is_end and (message.content is Content.RESOLVED or subject not in step.own.down),
            )
            for subject in subjects
        ),
        state=ledger if step.status.has_quorum else step.incidents.shown_state(ledger, step.own),
        seen_by={name: peer for name, peer in step.own.seen_by.items() if name in subjects},
        unprobed=unprobed(step.context, step.turns) if message.content is Content.NO_MAJORITY else (),
        thread=_thread(step, message, alerts),
        group=key,
        rest=tuple(described(step, subject) for subject in rest if subject not in subjects),
        obstacles=step.turns.obstacles(step.status, step.own, step.boot),
    )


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


def described(
    step: StepContext, subject: str, *, has_ended: bool = False, alerted_wall: float = 0.0
) -> Incident:
    """Like `StepContext.incident`, with all that this peer has seen of the outage, for a message.

    `alerted_wall` is the time of another peer's alert. An outage that had ended by then is not its own.
    """
    bare, seen = step.incident(subject), step.incidents.outages.latest(subject)
    if has_ended:
        end = Step(at_wall=step.context.now.wall, level=Level.UP, reason=_end_reason(step, bare))
        bare = replace(bare, closed_wall=end.at_wall, timeline=(end,))
    if bare.alert:
        reason = bare.reason or alert_summary(bare.alert)
        return replace(
            bare,
            reason=reason,
            is_flapping=step.incidents.is_flapping(subject),
            ack=seen.ack if seen else None,
        )
    if seen is None or 0 < seen.closed_wall < alerted_wall:
        is_unknown = has_ended and not is_posted(subject)
        return replace(bare, since_wall=0.0) if is_unknown else with_own_vote(bare, step.own, step.settings)
    if has_ended:
        return replace(
            seen,
            severity=bare.severity,
            closed_wall=seen.closed_wall or bare.closed_wall,
            timeline=bare.timeline,
        )
    return replace(seen, level=bare.level, severity=bare.severity, closed_wall=0.0)


def _end_reason(step: StepContext, incident: Incident) -> str:
    if is_posted(incident.service):
        return RESOLVED if incident.alert and incident.alert.is_resolved else EXPIRED
    if incident.service in step.settings.services:
        return ""
    return PAUSED if incident.service in step.settings.paused else GONE
