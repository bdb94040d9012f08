"""How the loss of a peer affects the status of a service that only some peers probe.

If too few named peers are left for a majority, waiting would bring no further vote. The rest decide, and the
status says that it is unconfirmed. A mere change of the voters neither worsens an incident nor ends it.
A drained peer goes on probing, and counts for the services that have no other peer left.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import joined
from watchtower.core.meanings import Meaning, StatusCause
from watchtower.core.model import (
    Awaited,
    Incident,
    Instant,
    Level,
    Opinion,
    State,
    Verdict,
    Vote,
)
from watchtower.core.rules import placement
from watchtower.core.rules.switching import is_switching
from watchtower.core.settings import PEER_PREFIX, Service
from watchtower.core.verdicts import quorum
from watchtower.core.view import View, is_clock_off

HOLD_UNPROBED_S: Final = 10.0
"""How long a service keeps its last status when none of its named peers is left."""
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)
_FIRST_VOTE_S: Final = 30.0


def missing_peers(state: State, view: View, now: Instant) -> tuple[str, ...]:
    """The members from which no vote can be expected soon. One that is merely late is not among them."""
    if not view.has_quorum:
        return ()
    # A peer with a link is about to join when the cluster is new, or has just regained its majority.
    is_early = quorum.is_resuming(view, now) or 0 <= now.wall - state.founded_wall < quorum.FRESH_S

    def is_missing(peer: str) -> bool:
        row = state.row(peer)
        if not row.boot_id:
            return not (is_early and view.links.get(peer, True))
        is_unfit = row.distrusts_probes or is_clock_off(peer, view)
        return is_unfit or bool(row.leaving_until_wall)

    return tuple(filter(is_missing, state.members))


def drained_peers(state: State, view: View, now: Instant) -> dict[str, quorum.Ineligible | None]:
    """The peers that are drained and still run, each with why it would be ineligible without the drain."""
    return {
        peer: quorum.ineligible_by_reports(state, peer, view, now)
        for peer, row in state.peers.items()
        if row.leaving_until_wall and row.boot_id and not is_clock_off(peer, view)
        # A peer that stops is leaving too, but it closes its links and reports no more.
        if view.links.get(peer, True)
        or view.reported_boot.get(peer, 0.0) > view.left_boot.get(peer, now.boot)
    }


def needs_drained(state: State, service: Service, missing: Sequence[str]) -> bool:
    """True if every voter of the service is drained or `missing`. Peers are watched by their reports too."""
    return not service.name.startswith(PEER_PREFIX) and all(
        peer in missing or state.row(peer).leaving_until_wall for peer in placement.voters(state, service)
    )


def ineligible_for(
    service: Service, state: State, peer: str, view: View, now: Instant
) -> quorum.Ineligible | None:
    """Why the vote of `peer` on this service is not eligible; None when it is."""
    why = quorum.ineligible(state, peer, view, now)
    if why is quorum.Ineligible.LEAVING and needs_drained(state, service, missing_peers(state, view, now)):
        return drained_peers(state, view, now).get(peer, why)
    if why and quorum.runs_another_file(state, peer, view, now) and is_switching(state, peer, now):
        earlier = view.earlier_voters
        has_switched = state.row(peer).config_hash in earlier or state.config.hash in earlier
        if has_switched and not any(service.name in changes for changes in earlier.values()):
            return None
    return why


def counted_votes(state: State, service: Service, peers: Iterable[str]) -> dict[str, Vote]:
    """The votes of these voters.

    While a usual peer sees an incident go on, a substitute that did not vote for it cannot vote up. It may
    never have been affected, and the incident would open again as soon as the replaced peer is back.
    """
    votes = {peer: placement.vote(state, peer, service) for peer in peers}
    incident = state.open_incident(service.name) if service.ranking else None
    if incident and any(state.row(peer).vote(service.name).opinion in _FAILING for peer in service.voters):
        involved = {*service.voters, *(one.peer for one in incident.evidence if one.opinion in _FAILING)}
        return {peer: one for peer, one in votes.items() if peer in involved or one.opinion is not Opinion.UP}
    return votes


def by_the_rest(
    verdict: Verdict, votes: Mapping[str, Vote], service: Service, state: State, unavailable: Sequence[str]
) -> Verdict:
    """The unanimous status of the named peers that are left, if they are no majority; otherwise `verdict`."""
    voters = placement.voters(state, service)
    # An unhealthy peer still votes on what its trouble cannot explain.
    cast = {peer: vote for peer, vote in votes.items() if vote.opinion is not Opinion.UNKNOWN}
    missing = [peer for peer in voters if peer in unavailable and peer not in cast]
    left = len(voters) - len(missing)
    if not left:
        reason = f"no peer is left to probe it: waiting for {joined(missing)}"
        return Verdict(level=None, reason=reason, awaits=Awaited.NAMED_PEER)
    if left > len(voters) // 2 or len(cast) < left:
        return verdict
    if (level := _agreed_level(cast, state, state.open_incident(service.name))) is None:
        return verdict
    reason = quorum.reason_for(level, verdict.counts, len(voters))
    reason += "; unconfirmed without " + joined(missing)
    return replace(verdict, level=level, reason=reason, meaning=Meaning(status=StatusCause.UNCONFIRMED))


def _agreed_level(votes: Mapping[str, Vote], state: State, incident: Incident | None) -> Level | None:
    opinions = {vote.opinion for vote in votes.values()}
    if opinions == {Opinion.UP}:
        is_over = incident is None or any(_has_recovered(*pair, state, incident) for pair in votes.items())
        return Level.UP if is_over else None
    is_partial = incident is not None and incident.level is Level.PARTIAL
    known = {one.peer: one.opinion for one in incident.evidence} if incident and is_partial else {}
    if Opinion.UP in opinions or all(
        known.get(peer) in (Opinion.DOWN, votes[peer].opinion) for peer in votes
    ):
        return None
    return Level.DOWN if opinions == {Opinion.DOWN} else Level.DEGRADED


def _has_recovered(peer: str, vote: Vote, state: State, incident: Incident) -> bool:
    """False if the peer may have seen the service up throughout the incident."""
    was_up = any(
        one.peer == peer and one.opinion is Opinion.UP and not one.suspect for one in incident.evidence
    )
    return not vote.suspect and (has_changed_during(peer, vote, state, incident) or not was_up)


def has_changed_during(peer: str, vote: Vote, state: State, incident: Incident) -> bool:
    """True if the peer has come to this opinion since the outage began."""
    # The first vote after a start or a reload is new too, without any change.
    begun_wall = max(state.row(peer).joined_wall, state.config.at_wall)
    return vote.since_wall >= incident.since_wall and not 0 <= vote.since_wall - begun_wall < _FIRST_VOTE_S


def is_unprobed(verdict: Verdict) -> bool:
    """True if none of the service's named peers is left."""
    return verdict.level is None and verdict.awaits is Awaited.NAMED_PEER
