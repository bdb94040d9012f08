"""What the up vote of a peer with another configuration says about a service in ours.

A row lists only exceptions, so its default seems to cover services that its peer has never probed. If this
process has run that configuration, it knows which services differ. If not, the configuration is *unknown*:
its defaults are no votes, and can only confirm what a probe has shown. Failing votes always count.

The hash of a configuration leaves out the values of variables and secrets, so no row says which it has used.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from watchtower.core.changes import written
from watchtower.core.formatting import joined
from watchtower.core.model import Incident, Instant, Level, Opinion, ResultKind, State, Verdict, Vote
from watchtower.core.rules import placement
from watchtower.core.settings import Service, Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import quorum
from watchtower.core.view import HeldVerdict, View

NOT_PROBED: Final = Vote(
    opinion=Opinion.UNKNOWN, kind=ResultKind.PENDING, text="not probed with this configuration"
)
_UNDECIDED: Final = Verdict(level=None, reason=NOT_PROBED.text)
_QUESTION: Final = attrgetter("target", "expect", "warn")
"""What a probe asks. A success remains one if only its timers change."""
WITHDRAWN_WITHIN_S: Final = 2.0
"""For this long after a reload, a row may still have the votes from before it."""
OWN_PROBE_AWAITED_S: Final = 60.0
"""After this, the majority decides as usual: the values may differ between hosts on purpose."""


def after_reload(view: View, state: State, before: Settings, after: Settings, now: Instant) -> View:
    """The view with the differences from earlier configurations, and without the statuses that they void."""
    old_hash, new_hash = before.config_hash, after.config_hash
    changes = _changes(before, after)
    unknown = HeldVerdict(verdict=_UNDECIDED, level=Level.UNKNOWN, since_boot=now.boot, held_boot=now.boot)
    voided = {
        name: unknown
        for name, voters in changes.items()
        if _was_up(name, view) and set(voters).isdisjoint(after.services[name].voters)
    }
    view = replace(view, held_verdicts=view.held_verdicts | voided)
    if old_hash == new_hash:
        waiting = {name: boot for name, boot in view.new_values_boot.items() if _is_void(name, view)}
        return replace(view, new_values_boot=waiting | dict.fromkeys(voided, now.boot))
    in_use = {state.config.hash, *(row.config_hash for row in state.peers.values())} - {new_hash}
    earlier = {key: _combined(old, changes) for key, old in view.earlier_voters.items() if key in in_use}
    return replace(view, earlier_voters=earlier | {old_hash: changes})


def under_new_values(verdict: Verdict, service: Service, state: State, view: View, now: Instant) -> Verdict:
    """The status, unless it is up by votes that may predate a change of the service's variables."""
    is_early = verdict.level is Level.UP and new_values_wait_s(service, state, view, now)
    return _UNDECIDED if is_early else verdict


def new_values_wait_s(service: Service, state: State, view: View, now: Instant) -> float:
    """For how many more seconds up votes may be about earlier values of the service's variables, or 0."""
    if service.name not in view.new_values_boot or not _is_void(service.name, view):
        return 0.0
    is_unseen = view.me in service.voters and state.row(view.me).vote(service.name).opinion is not Opinion.UP
    wait_s = OWN_PROBE_AWAITED_S if is_unseen else WITHDRAWN_WITHIN_S
    return max(0.0, view.new_values_boot[service.name] + wait_s - now.boot)


def _is_void(name: str, view: View) -> bool:
    """True if the service has had no status since its variables changed."""
    held = view.held_verdicts.get(name)
    return held is not None and held.level is Level.UNKNOWN and held.held_boot == view.new_values_boot[name]


def _changes(before: Settings, after: Settings) -> dict[str, tuple[str, ...]]:
    """For each service that is new, changed or placed otherwise, the peers that probed the same before."""
    found: dict[str, tuple[str, ...]] = {}
    for name in written(before.services, after.services):
        old, new = before.services.get(name), after.services[name]
        if old and isinstance(old.target, HeartbeatTarget) and isinstance(new.target, HeartbeatTarget):
            continue
        if old is None or _QUESTION(old) != _QUESTION(new):
            found[name] = ()
        elif old.voters != new.voters:
            found[name] = old.voters
    return found


def _combined(
    first: dict[str, tuple[str, ...]], second: dict[str, tuple[str, ...]]
) -> dict[str, tuple[str, ...]]:
    """The result of two successive `_changes`."""
    return first | {name: voters and first.get(name, voters) for name, voters in second.items()}


def differing(view: View) -> list[str]:
    """The services that were probed otherwise under one of the configurations that peers may still run."""
    return [name for changes in view.earlier_voters.values() for name in changes]


def with_unknown_config(state: State, settings: Settings, view: View) -> tuple[str, ...]:
    """The peers that report a configuration which this process cannot compare with its own."""
    known = ("", settings.config_hash, *view.earlier_voters)
    return tuple(peer for peer, row in state.peers.items() if row.config_hash not in known)


def checked(
    votes: Mapping[str, Vote], name: str, state: State, view: View, unknown: Collection[str]
) -> dict[str, Vote]:
    """The votes on a service, with NOT_PROBED for each up vote that rests on no probe of it."""

    def is_probed(peer: str) -> bool:
        row = state.row(peer)
        voters = view.earlier_voters.get(row.config_hash, {}).get(name)
        if name in row.votes:
            return voters != () or _has_opened_incident(peer, name, state)
        return peer not in unknown and (voters is None or peer in voters)

    return {
        peer: vote if vote.opinion is not Opinion.UP or is_probed(peer) else NOT_PROBED
        for peer, vote in votes.items()
    }


def votes_of_others(
    peers: Collection[str], service: Service, state: State, view: View, unknown: Collection[str]
) -> dict[str, Vote]:
    """The votes of peers whose configuration is not in force, with the defaults of one just replaced.

    Such a default may be older than an outage, so it ends only an incident that its peer has seen.
    """
    if not peers:
        return {}
    incident = state.open_incident(service.name)

    def counts(peer: str, vote: Vote) -> bool:
        if service.name in state.row(peer).votes:
            return True
        is_up = bool(state.config.hash) and vote.opinion is Opinion.UP
        return is_up and (incident is None or _has_seen(peer, incident))

    votes = {peer: placement.vote(state, peer, service) for peer in peers}
    return {
        peer: vote
        for peer, vote in checked(votes, service.name, state, view, unknown).items()
        if counts(peer, vote)
    }


def _has_opened_incident(peer: str, name: str, state: State) -> bool:
    """True if the peer's failing vote was counted under the present configuration, so its recovery is too."""
    incident = state.open_incident(name)
    if incident is None or state.row(peer).config_hash == state.config.hash:
        return False
    return incident.opened_wall >= state.config.at_wall and _has_seen(peer, incident)


def _has_seen(peer: str, incident: Incident) -> bool:
    failing = (one.peer for one in incident.evidence if one.opinion in (Opinion.DOWN, Opinion.DEGRADED))
    return peer in failing


def under_unknown_config(
    verdict: Verdict, votes: Mapping[str, Vote | None], service: Service, state: State, view: View
) -> Verdict:
    """The status while an unknown configuration is in force. `votes` has all voters, None if not counted.

    A service is up if the majority reports no failure, and either this peer's probe succeeds or it was up
    already. So the services that are the same in both configurations keep their status.
    """
    name, mine = service.name, state.row(view.me)
    is_seen_up = _was_up(name, view)
    if view.me in votes and name in mine.votes:
        own = checked({view.me: mine.votes[name]}, name, state, view, ())[view.me]
        is_seen_up = own.opinion is Opinion.UP
    if verdict.level is Level.UP and view.me in votes and not is_seen_up:
        return verdict.because(None, "only peers with another configuration see it up")
    if verdict.level is not None or not is_seen_up or state.service(name).open:
        return verdict
    is_placed_elsewhere = any(
        peer not in votes and name in row.votes and row.votes[name].opinion is not Opinion.UP
        for peer, row in state.peers.items()
    )
    silent = [
        peer
        for peer, vote in votes.items()
        if vote is NOT_PROBED and state.row(peer).config_hash == state.config.hash and not service.is_pinned
    ]
    ups = verdict.counts.get(Opinion.UP, 0)
    if is_placed_elsewhere or not silent or len(silent) + ups <= len(votes) // 2:
        return verdict
    seen = f"{quorum.reason_for(Level.UP, verdict.counts, len(votes))}; " if ups else ""
    reason = f"{seen}no failure is reported by {joined(silent)}, with another configuration"
    return replace(verdict.because(Level.UP, reason), awaits=None)


def _was_up(name: str, view: View) -> bool:
    held = view.held_verdicts.get(name)
    return held is not None and held.level is Level.UP
