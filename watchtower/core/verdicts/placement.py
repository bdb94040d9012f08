"""The status of a service that names its peers, when too few of them are left for a majority.

No other peer may probe it, so waiting would bring no further vote. The peers that are left decide, and the
status says that it is unconfirmed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import joined
from watchtower.core.model import Incident, Instant, Level, Opinion, State, Verdict, Vote, distrusts_probes
from watchtower.core.verdicts import quorum
from watchtower.core.view import View

_UNCONFIRMED: Final = "; unconfirmed without "
_UNPROBED: Final = "no peer is left to probe it: "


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
        is_unfit = distrusts_probes(row.unhealthy_reason) or quorum.is_clock_off(peer, view)
        return is_unfit or bool(row.leaving_until_wall)

    return tuple(filter(is_missing, state.members))


def by_the_rest(
    verdict: Verdict, votes: Sequence[Vote], n: int, missing: Sequence[str], incident: Incident | None
) -> Verdict:
    """The status if the `missing` peers leave no majority of `n`; otherwise `verdict`.

    The rest must be unanimous. `votes` are theirs.
    """
    left = n - len(missing)
    if left > n // 2:
        return verdict
    if not left:
        return Verdict(level=None, reason=f"{_UNPROBED}waiting for {joined(missing)}")
    level = _agreed_level([vote for vote in votes if vote.opinion is not Opinion.UNKNOWN], left, incident)
    if level is None:
        return verdict
    reason = quorum.reason_for(level, verdict.counts, n)
    return replace(verdict, level=level, reason=f"{reason}{_UNCONFIRMED}{joined(missing)}")


def _agreed_level(votes: Sequence[Vote], left: int, incident: Incident | None) -> Level | None:
    """The level that `left` votes agree on. Losing a peer that disagreed does not change an incident."""
    opinions = {vote.opinion for vote in votes}
    if len(votes) < left:
        return None
    if opinions == {Opinion.UP}:
        return Level.UP if incident is None or _has_recovered(votes, incident) else None
    if Opinion.UP in opinions or (incident is not None and incident.level is Level.PARTIAL):
        return None
    return Level.DOWN if opinions == {Opinion.DOWN} else Level.DEGRADED


def _has_recovered(votes: Iterable[Vote], incident: Incident) -> bool:
    """False if these peers have seen the service up throughout the incident."""
    return any(not vote.suspect and vote.since_wall >= incident.since_wall for vote in votes)


def is_unconfirmed(reason: str) -> bool:
    """True for the reason of a status that rests on fewer peers than a majority of the named ones."""
    return _UNCONFIRMED in reason


def is_unprobed(verdict: Verdict) -> bool:
    """True if none of the service's named peers is left."""
    return verdict.level is None and verdict.reason.startswith(_UNPROBED)
