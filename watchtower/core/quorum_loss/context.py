"""The inputs of one step of sender.py, and what they imply for a service or a Prometheus alert."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core.alerting import groups, routing
from watchtower.core.alerting.context import Context, severity_now
from watchtower.core.alerting.problems import cause_of
from watchtower.core.meanings import PLAIN
from watchtower.core.model import (
    Incident,
    Level,
    Notice,
    Opinion,
    Severity,
    Verdict,
    Vote,
)
from watchtower.core.quorum_loss.incidents import DueStep, LedgerAlerts, LocalIncidents
from watchtower.core.quorum_loss.scope import Scope
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import is_posted
from watchtower.core.rules import placement
from watchtower.core.schema.prometheus import alert_level
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.status import ClusterStatus, OwnVotes, UnconfirmedAlert
from watchtower.core.verdicts.quorum import FRESH_S
from watchtower.core.verdicts.unknown import stays_behind_login
from watchtower.core.view import are_votes_arriving

WITHHELD_S: Final = 12.0
"""For this long after a freeze, a peer does not count the timeouts of its probes (probes/health.py)."""


def with_posted(own: OwnVotes, verdicts: Mapping[str, Verdict]) -> OwnVotes:
    """Add the Prometheus alerts to this peer's votes: firing alerts as down, the others as up."""
    firing = {
        name: Vote(opinion=Opinion.DOWN, text=verdict.reason, since_wall=verdict.since_wall)
        for name, verdict in verdicts.items()
        if verdict.level is not Level.UP
    }
    return replace(own, down={**own.down, **firing}, up=own.up | (verdicts.keys() - firing.keys()))


class StepContext(Struct, frozen=True, kw_only=True):
    """The inputs of one step. All of them include the buffered Prometheus alerts.

    `primary` is the primary channel. `is_unstable` is true while the all-clear waits for a flapping majority.
    """

    context: Context
    status: ClusterStatus
    own: OwnVotes
    ledger: LedgerAlerts
    incidents: LocalIncidents
    turns: SenderTurns
    primary: str
    scope: Scope
    is_unstable: bool
    keys: dict[tuple[str, str], str] = {}
    """Caches the results of `group`."""

    @property
    def settings(self) -> Settings:
        """This peer's configuration."""
        return self.context.settings

    @property
    def boot(self) -> float:
        """The time of the step."""
        return self.context.now.boot

    @property
    def is_back(self) -> bool:
        """True once the majority has returned and is stable."""
        return self.turns.majority.is_stable

    def is_sender(self, *, of_posted: bool = False) -> bool:
        """True if it is this peer's turn to send new messages."""
        after_s = self.settings.cluster.without_quorum.after_s
        return self.turns.is_sender(self.boot, after_s, of_posted=of_posted)

    def may_alert_alone(self, *, of_posted: bool) -> bool:
        """True if the policy is to alert without a majority, and some subjects of that kind are in scope."""
        is_allowed = self.settings.cluster.without_quorum.policy == "alert" and not self.turns.is_removed
        return is_allowed and (not self.scope.elsewhere or (bool(self.scope.stranded) and not of_posted))

    @property
    def reported_kinds(self) -> list[bool]:
        """The kinds of subject that this peer reports: False for services, True for Prometheus alerts."""
        allowed = (kind for kind in (False, True) if self.may_alert_alone(of_posted=kind))
        return [kind for kind in allowed if self.is_sender(of_posted=kind)]

    def is_ongoing(self, subject: str) -> bool:
        """True while this peer may still send an alert about the subject."""
        may_send = not (self.is_back or self.turns.is_removed)
        return may_send and (subject == CLUSTER_SUBJECT or subject in self.own.down)

    def is_failing(self, subject: str) -> bool:
        """True if this peer sees the subject down, or its majority has an open incident."""
        is_confirmed = self.status.has_quorum and self.context.state.service(subject).open
        return (is_confirmed and self.warning(subject) is None) or subject in self.own.down

    def is_agreed_up(self, subject: str) -> bool:
        """True if the majority sees no outage, unless a buffered resend says that it still fires."""
        if subject == CLUSTER_SUBJECT or (is_posted(subject) and subject in self.own.down):
            return False
        held = self.context.view.held_verdicts.get(subject)
        if held is None:
            return is_posted(subject) and subject in self.own.up
        if not is_posted(subject) and are_votes_arriving(self.context.view, self.context.now):
            return False
        has_ended = held.level is held.verdict.level is Level.UP or self.warning(subject) is not None
        return has_ended and not self._awaits_confirmation(subject)

    def warning(self, subject: str) -> str | None:
        """What is wrong with a service that has a warning, and no outage."""
        if not self.status.has_quorum:
            return self.own.warned[subject].text if subject in self.own.warned else None
        held, incident = (
            self.context.view.held_verdicts.get(subject),
            self.context.state.open_incident(subject),
        )
        if held is None or incident is None or incident.alert or incident.outage_number:
            return None
        level, counts = held.verdict.level, held.verdict.counts
        if level is Level.PARTIAL and counts.get(Opinion.DOWN) and not counts.get(Opinion.UP):
            return None  # an outage, although the ledger may not report it again
        return cause_of(incident) if {level, incident.level} <= {Level.DEGRADED, Level.PARTIAL} else None

    def _awaits_confirmation(self, subject: str) -> bool:
        """True if a peer may see the service down, and those that have just returned may yet confirm it.

        Until then their up votes can date from before the outage.
        """
        service, state = self.settings.services.get(subject), self.context.state
        if service is None:
            return False
        # The probe that is under way when a peer stops withholding failures may not count.
        probes_s = (service.confirm.failures + 1) * (service.timeout_s + service.confirm.recheck_s)
        if self.turns.majority.held_s(self.boot) >= WITHHELD_S + probes_s:
            return False
        if subject in self.own.down:
            return True
        if any(row.vote(subject).opinion is Opinion.DOWN for row in state.peers.values()):
            return True
        # A peer has no vote until it has joined again, while it alone sees most services down, and on a
        # service that it has probed only for lack of a majority.
        running = (self.settings.me, *self.turns.others.present(self.boot))
        opinions = (placement.vote(state, peer, service).opinion for peer in running if service.allows(peer))
        return Opinion.UNKNOWN in opinions

    def has_status_from_before(self, subject: str, alert: UnconfirmedAlert) -> bool:
        """True if the votes may predate a recent alert, whose sender answers and would report its end."""
        held, age_s = self.context.view.held_verdicts.get(subject), self.context.now.wall - alert.at_wall
        is_older = held is not None and 0 <= age_s < min(FRESH_S, self.boot - held.since_boot)
        return is_older and not self.is_back and alert.by in self.turns.others.present(self.boot)

    def is_behind_login(self, subject: str) -> bool:
        """True if the majority's probes of the service keep ending at a login."""
        return self.status.has_quorum and stays_behind_login(self.context.view.held_verdicts.get(subject))

    def is_resolved(self, subject: str) -> bool:
        """True if the subject has recovered, has only a warning left, was deleted, or is behind a login.

        A stable majority decides this. Without a majority, this peer's own probes do. A peer that was
        removed from the cluster has nothing left to follow.
        """
        if self.turns.is_removed:
            return True
        if subject == CLUSTER_SUBJECT:
            return self.is_back and not self.is_unstable
        if self.status.has_quorum:
            is_kept = is_posted(subject) and subject in self.own.down
            is_deleted = subject not in self.context.view.held_verdicts and not is_kept
            is_closed = is_deleted or self.is_behind_login(subject)
            return self.is_back and (is_closed or self.is_agreed_up(subject))
        is_deleted = subject not in self.settings.services and not is_posted(subject)
        is_up = subject in self.own.up and self.incidents.opened(subject) is None
        has_ended = is_up or (subject in self.own.warned and not self.incidents.has_outage(subject))
        return is_deleted or (has_ended and self.scope.covers(subject))

    def is_taken_over(self, subject: str, alert: UnconfirmedAlert) -> bool:
        """True if the ledger has taken over the subject from the alert.

        The other peers must have been polled first, because one of them may have resolved the ledger's alert.
        """
        is_informed = self.status.has_quorum and not self.turns.must_ask
        if not is_informed or subject in self.scope.stranded:
            return False
        return self.ledger.has_taken_over(subject, alert) and not self._may_get_worse(subject, alert)

    def _may_get_worse(self, subject: str, alert: UnconfirmedAlert) -> bool:
        """True if the channel has only a warning from the ledger, which may yet confirm the outage."""
        incident = self.context.state.open_incident(subject)
        if incident is None or self.ledger.covers(DueStep(incident, alert.taken_by, 0)):
            return False
        return self._awaits_confirmation(subject)

    def wants_recovery(self, subject: str, channel: str, instead_of: str = "") -> bool:
        """True if the channel is to be notified when the subject recovers. It may be another's fallback."""
        incident = self.incident(subject)
        at_wall = incident.since_wall
        notice = Notice(
            level=incident.level, reason="", since_wall=at_wall, at_wall=at_wall, severity=incident.severity
        )
        return self.settings.alerting.resolved and routing.wants_recovery(
            self.context, incident, channel, replace(notice, instead_of=instead_of)
        )

    def is_owed_recovery(self, subject: str, alert: UnconfirmedAlert) -> bool:
        """True if the channel that has accepted the alert gets the subject's recovery."""
        if subject == CLUSTER_SUBJECT:
            # The return of the majority is left out only where it would ring, and close no page.
            own = self.settings.channels.get(alert.taken_by)
            return own is None or own.resolved or own.traits.has_pages or own.traits.is_read_later
        return self.wants_recovery(subject, alert.taken_by, alert.channel)

    def takes_recoveries(self, channel: str) -> bool:
        """True if the channel may get recoveries in place of another. A pager would show nothing."""
        own = self.settings.channels.get(channel)
        return own is None or (own.resolved and not own.traits.shows_only_alerts)

    def incident(self, subject: str) -> Incident:
        """The subject's outage as an Incident, the form that routes and groups expect."""
        alert, vote = (self.context.state.alerts or {}).get(subject), self.own.down.get(subject)
        level, now_wall = alert_level(alert) if alert else Level.DOWN, self.context.now.wall
        known = self.context.state.open_incident(subject)
        return Incident(
            number=known.number if known else 0,
            service=subject,
            level=level,
            reason=vote.text if vote else "",
            stored_meaning=PLAIN,
            since_wall=alert.starts_wall if alert else vote.since_wall if vote else now_wall,
            opened_wall=now_wall,
            severity=severity_now(self.context, subject, level),
            alert=alert or UNSET,
        )

    def unmuted(self) -> list[str]:
        """The subjects that fail and are not muted."""
        opened = self.context.state.open_incident if self.status.has_quorum else self.incidents.opened
        return [
            incident.service
            for incident in filter(None, map(opened, self.own.down))
            if incident.muted is None
        ]

    def group(self, subject: str, channel: str) -> str:
        """The key of the subject's group on the channel, or ""."""
        # A receiver of Alertmanager's JSON keeps the group of a route that was deleted.
        may_have_one = self.settings.grouping_routes or self.settings.traits(channel).tracks_groups
        if may_have_one and (subject, channel) not in self.keys:
            self.keys[subject, channel] = groups.of(self.context, self.incident(subject), channel)
        return self.keys.get((subject, channel), "")

    def has_critical(self, subjects: Iterable[str]) -> bool:
        """True if the outage of any of the subjects is critical."""
        return any(
            severity_now(self.context, subject, Level.DOWN) is Severity.CRITICAL for subject in subjects
        )

    def seen(self, subjects: Iterable[str]) -> dict[str, Vote]:
        """This peer's votes on those subjects that are failing."""
        return {subject: self.own.down[subject] for subject in subjects if subject in self.own.down}
