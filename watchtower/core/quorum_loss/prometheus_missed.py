"""Prometheus alerts that begin and end after the majority is lost, but before any peer may send.

Every peer records them, because any peer may become the sender. The sender adds them to its summary
(missed.py). If the majority returns first, the first peer by name among those that had lost it does so.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from watchtower.core.alerting import routing
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.incidents import DueStep
from watchtower.core.quorum_loss.missed import MissedOutages, Period
from watchtower.core.quorum_loss.pending import would_be_missed
from watchtower.core.quorum_loss.progress import PAUSED_S
from watchtower.core.records.prometheus import is_posted
from watchtower.core.status import UnconfirmedAlert, Unsent


class MissedAlerts:
    """The alerts that were due while no peer could send. Call `follow` in every step."""

    def __init__(self) -> None:
        self._periods: dict[tuple[str, str], Period] = {}
        self._is_first = False
        self.saved: tuple[Unsent, ...] = ()
        """The alerts that have ended. After a restart this peer summarizes them."""

    @property
    def subjects(self) -> list[str]:
        """The subjects that may still need a summary."""
        return [subject for subject, _ in self._periods]

    def follow(self, step: StepContext, alerts: Iterable[UnconfirmedAlert], unsent: MissedOutages) -> None:
        """Record the due alerts that `alerts` do not cover, or pass the ended ones on to `unsent`."""
        cluster = step.settings.cluster
        if step.status.has_quorum and not step.is_back:
            return  # the ledger may still lag
        ended = {pair: period for pair, period in self._periods.items() if pair[0] not in step.own.down}
        self._periods, self.saved = {}, ()
        if not step.may_alert_alone(of_posted=True):
            return
        if step.is_sender(of_posted=True) or (step.is_back and self._is_first):
            known = step.context.state.incidents.values() if step.is_back else ()
            seen_wall = {
                incident.service: incident.closed_wall or step.context.now.wall for incident in known
            }
            for (subject, channel), period in ended.items():
                if seen_wall.get(subject, 0.0) < period[0]:
                    unsent.wait(subject, channel, period)
        elif step.turns.awaits_sender(cluster):
            self._is_first = step.turns.is_first(step.boot, cluster)
            sent = {subject for alert in alerts for subject in alert.subjects}
            noted = ended | dict(_unannounced(step))
            self._periods = {pair: period for pair, period in noted.items() if pair[0] not in sent}
            unsummarized = (pair for pair in ended if pair in self._periods)
            self.saved = tuple(Unsent(*pair, *ended[pair], has_ended=False) for pair in unsummarized)


def _unannounced(step: StepContext) -> Iterator[tuple[tuple[str, str], Period]]:
    context, turns = step.context, step.turns
    # Other peers may have sent and resolved the alerts that this peer knew before an absence.
    since_wall = context.now.wall - turns.majority.without_s - PAUSED_S if turns.is_behind else 0.0
    for incident in filter(None, map(step.incidents.opened, filter(is_posted, step.unmuted()))):
        alert = (context.state.alerts or {})[incident.service]
        if incident.number in step.ledger.incidents or alert.received_wall < since_wall:
            continue
        for call in routing.of(context, incident).calls:
            due = DueStep(incident, call.channel, 0)
            if not call.after_s and would_be_missed(step, due):
                yield (incident.service, call.channel), (incident.since_wall, context.now.wall)
