"""Whether the votes still support an open incident. Nothing new is sent about one that they do not."""

from __future__ import annotations

from typing import Final

from watchtower.core.alerting.context import Context
from watchtower.core.model import Incident, Level, Opinion, Vote
from watchtower.core.rules import placement
from watchtower.core.settings import Service
from watchtower.core.verdicts import other_configs, quorum, unknown
from watchtower.core.verdicts.placement import has_changed_during

UNKNOWN_WAIT_S: Final = 120.0
"""An incident whose subject is unknown for longer is notified with its last known status."""
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)


def is_supported(context: Context, incident: Incident) -> bool:
    """True if the current votes support the incident.

    They do not if it is about to close, or if there are no votes yet after a restart or a lost majority.
    """
    held = context.view.held_verdicts.get(incident.service)
    if held is None or incident.awaits_end:
        return False
    if held.level is Level.UNKNOWN:
        return context.now.boot - held.since_boot > UNKNOWN_WAIT_S
    if held.verdict.level is None and quorum.is_resuming(context.view, context.now):
        return False
    if incident.outage_number and held.level is Level.DEGRADED:
        return False
    return held.level is not Level.UP


def no_longer_fails(context: Context, incident: Incident) -> bool:
    """True if the incident is open only for lack of a proven recovery. A login page can prove none."""
    held = context.view.held_verdicts.get(incident.service)
    return (held is not None and unknown.is_behind_login(held.verdict)) or _is_only_seen_up(context, incident)


def _is_only_seen_up(context: Context, incident: Incident) -> bool:
    """True if too few peers have seen the recovery to end the incident, but none sees it fail.

    A peer that is drained or has a wrong clock keeps the incident open, so what it sees counts here too.
    """
    held = context.view.held_verdicts.get(incident.service)
    service = context.settings.services.get(incident.service)
    if held is None or service is None:
        return False
    if held.verdict.level is not None or not held.verdict.counts.get(Opinion.UP):
        return False
    votes = _votes_of_reporting_peers(context, service)
    if any(vote.opinion in _FAILING for vote in votes.values()):
        return False
    up = (peer for peer, vote in votes.items() if vote.opinion is Opinion.UP)
    return any(_has_seen_recovery(context, incident, service, peer, votes[peer]) for peer in up)


def _votes_of_reporting_peers(context: Context, service: Service) -> dict[str, Vote]:
    state = context.state
    votes = {
        peer: placement.vote(state, peer, service)
        for peer, reported_boot in context.view.reported_boot.items()
        if context.now.boot - reported_boot <= quorum.FRESH_S
    }
    with_unknown_config = other_configs.with_unknown_config(state, context.settings, context.view)
    return other_configs.checked(votes, service.name, state, context.view, with_unknown_config)


def _has_seen_recovery(context: Context, incident: Incident, service: Service, peer: str, up: Vote) -> bool:
    """False if the peer never saw the failure: it may be on the other side of a broken link."""
    if any(seen.peer == peer and seen.opinion in _FAILING for seen in incident.evidence):
        return True
    # The evidence omits a failure that a voter saw only before or after the incident opened.
    if peer in service.voters and has_changed_during(peer, up, context.state, incident):
        return True
    # A substitute counts if no usual voter has disputed the failure.
    is_disputed = any(
        seen.peer in service.voters and seen.opinion is Opinion.UP and not seen.suspect
        for seen in incident.evidence
    )
    return bool(service.ranking) and not is_disputed
