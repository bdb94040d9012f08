"""The private incidents as messages may show them. No decision depends on this file, and nothing is saved.

Private incidents have the ledger's stale votes as evidence, and numbers that the ledger will give to other
incidents. Here the evidence is this peer's, and `Incident.number` is 0 unless the ledger has given it.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.meanings import VOTE_COUNT
from watchtower.core.model import Evidence, Incident, Level, State
from watchtower.core.probing.health import notified_finding
from watchtower.core.settings import Settings
from watchtower.core.status import OwnVotes


class SeenOutages:
    """The ongoing outage of each subject, and the last one of each service that has ended."""

    def __init__(self) -> None:
        self._open: dict[str, Incident] = {}
        self._ended: dict[str, Incident] = {}

    def follow(self, private: State, context: Context, own: OwnVotes) -> None:
        """Record the open incidents of `private`, and end the others. `context` has the ledger."""
        before, self._open = self._open, {}
        for incident in private.incidents.values():
            if not incident.is_open:
                continue
            known = before.pop(incident.service, incident)
            number = incident.number if incident.number <= context.state.last_incident else 0
            shown = replace(
                incident,
                number=number,
                reason=known.reason,
                stored_meaning=known.stored_meaning,
                evidence=known.evidence,
            )
            self._open[incident.service] = with_own_vote(shown, own, context.settings)
        for subject, incident in before.items():
            if subject in context.settings.services:
                self._ended[subject] = replace(incident, closed_wall=context.now.wall)

    def latest(self, subject: str) -> Incident | None:
        """The subject's ongoing outage, or else its last one."""
        return self._open.get(subject) or self._ended.get(subject)

    def as_state(self, private: State, ledger: State, own: OwnVotes) -> State:
        """The state from which a message takes causes, dependents, risks and the previous incident.

        What this peer does not see down is left out, so that it is not named as a cause.
        """
        history = {number: one for number, one in ledger.incidents.items() if not one.is_open}
        ongoing = {
            private.service(subject).incident: incident
            for subject, incident in self._open.items()
            if subject in own.down or incident.level is not Level.DOWN
        }
        ended = dict(enumerate(self._ended.values(), private.last_incident + 1))
        return replace(
            ledger,
            incidents=history | ongoing | ended,
            services=private.services,
            last_incident=private.last_incident,
            peers={},
        )


def with_own_vote(incident: Incident, own: OwnVotes, settings: Settings) -> Incident:
    """The incident with this peer's vote as its evidence, if that is a vote against a service."""
    vote, service = own.down.get(incident.service), settings.services.get(incident.service)
    if vote is None or service is None:
        return incident
    seen = Evidence(
        peer=own.seen_by.get(service.name, settings.me),
        opinion=vote.opinion,
        text=vote.text,
        latency_ms=vote.latency_ms,
        finding=notified_finding(vote.finding or "") or UNSET,
        stored_meaning=None,
    )
    reason = f"1 of {len(service.voters)} peers see it down"
    return replace(incident, reason=reason, stored_meaning=VOTE_COUNT, evidence=(seen,))
