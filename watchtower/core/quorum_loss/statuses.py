"""What one peer knows and its ledger does not, for the pages to which its messages link.

A subject is failing while this peer sees it fail, or while an unconfirmed alert about it has had no recovery.
The second rule covers a peer that has just restarted, and one whose probes differ from the sender's.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from watchtower.core.dependencies.causes import Causes
from watchtower.core.model import Level
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.incidents import is_outage
from watchtower.core.quorum_loss.states import ABANDONED, IN_DOUBT, OPEN, subjects_in
from watchtower.core.status import Recovery, UnconfirmedAlert, UnconfirmedStatus


def unconfirmed_statuses(
    step: StepContext, alerts: Iterable[UnconfirmedAlert], recoveries: Iterable[Recovery]
) -> dict[str, UnconfirmedStatus]:
    """The outages and recoveries by subject. With a majority, only alerts that have no incident yet."""
    if step.turns.is_removed:
        return {}
    state, is_alone = step.context.state, step.status.is_quorum_lost
    alerted = _first_alerts(step, alerts)
    subjects = dict.fromkeys((*alerted, *(step.scope.narrowed(step.own).down if is_alone else ())))
    failing = {subject: _failing(step, subject, alerted.get(subject)) for subject in subjects}
    causes = Causes(step.settings.graph, {subject: one.level for subject, one in failing.items()})
    found = {subject: _recovered(step, subject) for subject in _ended(step, recoveries)} if is_alone else {}
    for subject, status in failing.items():
        incident = state.open_incident(subject)
        is_in_ledger = incident is not None and incident.level is status.level
        if not is_in_ledger or (is_alone and subject in alerted):
            found[subject] = replace(status, causes=causes.roots(subject, status.level))
    return found


def _first_alerts(step: StepContext, alerts: Iterable[UnconfirmedAlert]) -> dict[str, UnconfirmedAlert]:
    """The earliest alert of each monitored subject that has had no recovery."""
    posted = step.context.state.alerts or {}
    return {
        subject: alert
        for alert in sorted(alerts, key=lambda alert: -alert.at_wall)
        if not alert.replaces
        for subject in subjects_in(alert, IN_DOUBT, ABANDONED, OPEN)
        if subject in step.settings.services or subject in posted
    }


def _failing(step: StepContext, subject: str, alert: UnconfirmedAlert | None) -> UnconfirmedStatus:
    status = _as_seen(step, subject)
    if alert is None:
        return status
    if subject not in step.own.down:
        reason = "an alert was sent, and no recovery yet"
        return replace(status, reason=reason, since_wall=alert.at_wall, seen_by=alert.by)
    # After a restart, the vote is younger than the outage.
    return replace(status, since_wall=min(status.since_wall, alert.at_wall))


def _ended(step: StepContext, recoveries: Iterable[Recovery]) -> list[str]:
    """The subjects that are up after this peer has sent their recovery, or has seen their incident end."""
    state, me = step.context.state, step.settings.me
    subjects = [recovery.service for recovery in recoveries]
    subjects += [
        incident.service
        for incident in state.incidents.values()
        if incident.is_open and is_outage(incident.service, incident.level)
        if step.incidents.has_seen_failing(incident, state, step.own.seen_by.get(incident.service, me))
    ]
    return [subject for subject in subjects if subject in step.own.up and step.is_resolved(subject)]


def _recovered(step: StepContext, subject: str) -> UnconfirmedStatus:
    return replace(_as_seen(step, subject), level=Level.UP, since_wall=0.0)


def _as_seen(step: StepContext, subject: str) -> UnconfirmedStatus:
    incident, local = step.incident(subject), step.incidents.opened(subject)
    return UnconfirmedStatus(
        level=incident.level,
        severity=incident.severity,
        reason=incident.reason,
        since_wall=incident.since_wall,
        seen_by=step.own.seen_by.get(subject, step.settings.me),
        muted=local.muted.why if local and local.muted else None,  # its text has private incident numbers
        alert=incident.alert or None,
    )
