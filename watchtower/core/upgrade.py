"""When a peer raises the gate to its own command version, and what it may do until then.

The invariant: a peer is the alerter only at its own command version, and writes only at that version or at
the previous release's. So code that decides or renders need not look at the gate.

    gate                   this peer                                  the gate rises
    its own                does everything
    the previous release   votes, takes pings, answers and sends      when no older peer can alert
    an older one           joins, and nothing else                    at once

In both cases a majority of the members must run this release, because `Upgrade` stops every older peer.
Example: a, b and c are upgraded in this order. While b restarts, a and c vote and c alerts. When c stops,
a or b raises the gate and takes the lease.
"""

from __future__ import annotations

from typing import Final

from watchtower.core.commands import Command, Found, Join, Upgrade
from watchtower.core.formatting import listed
from watchtower.core.ledger.peers import majority
from watchtower.core.model import COMMAND_VERSION, Instant, State
from watchtower.core.settings import Settings
from watchtower.core.verdicts.quorum import FRESH_S
from watchtower.core.verdicts.selfcheck import JOINING
from watchtower.core.view import UNCLAIMED_SHARE, View

PREVIOUS_RELEASE: Final = "0.20.0"
PREVIOUS_COMMAND_VERSION: Final = 23
"""Whatever a peer writes without the lease must mean the same to that release."""


def entry_version(state: State, command: Command) -> int | None:
    """The command version of the entry for `command`; None if it must not be written yet."""
    if isinstance(command, Upgrade):
        return command.version  # an older peer would skip an unknown command of its own version, and diverge
    return state.gate if _allows_writes(state) or isinstance(command, Found | Join) else None


def lease_refusal(state: State) -> str:
    """Why this peer must not take the lease at this gate, or ""."""
    return "" if state.gate >= COMMAND_VERSION else "an older command version is in force"


def is_shut_out(state: State, me: str) -> bool:
    """True if an alerter of a release that is too old has ended this peer's session.

    Joining again would keep the older peers waiting for votes that never come, instead of replacing this one.
    """
    row = state.row(me)
    return not row.boot_id and row.command_version == COMMAND_VERSION and bool(_too_old(state))


def due(state: State, settings: Settings, view: View, now: Instant, *, has_joined: bool) -> Upgrade | None:
    """The command that raises the gate, if it is time. Until it `has_joined`, its state may be old."""
    if state.gate >= COMMAND_VERSION or not (has_joined or is_shut_out(state, view.me)):
        return None
    # A row outlives its process. Stopping an older peer for a dead or leaving one would end the majority.
    present = [state.row(name) for name in state.members if name == view.me or view.links.get(name)]
    upgraded = [row for row in present if row.command_version >= COMMAND_VERSION]
    if len(upgraded) < len(present):
        upgraded = [row for row in upgraded if not row.leaving_until_wall]
    if len(upgraded) < majority(state):
        return None
    if _allows_writes(state) and _may_older_peer_alert(state, settings, view, now):
        return None
    return Upgrade(version=COMMAND_VERSION)


def _may_older_peer_alert(state: State, settings: Settings, view: View, now: Instant) -> bool:
    """True while an older member holds the lease, may be about to claim it, or is finishing its stop."""
    older = [name for name in state.members if state.row(name).command_version < COMMAND_VERSION]
    if older and now.boot < view.free_boot:
        return True
    # A witness or an unhealthy peer leaves the lease to the upgraded ones.
    candidates = (
        name
        for name in older
        if view.links.get(name)
        and name not in settings.cluster.witness_names
        and not state.row(name).distrusts_probes
    )
    # A peer that stops sends what it has claimed and hands Raft over, which takes longer than a claim.
    patience_s = (1.0 if state.lease.released else UNCLAIMED_SHARE) * state.lease.length_ms / 1000
    return any(candidates) and now.boot < max(view.free_boot, view.unwritable_boot) + patience_s


def write_refusal(state: State, view: View, now: Instant) -> str:
    """Why this peer can write nothing at this gate, or ""."""
    return "" if _allows_writes(state) else mixed_releases(state, view, now) or JOINING


def mixed_releases(state: State, view: View, now: Instant) -> str:
    """The way out if this peer runs beside peers that are too old for that, or ""."""
    is_older_reporting = any(
        state.row(name).command_version < COMMAND_VERSION and now.boot - reported_boot <= FRESH_S
        for name, reported_boot in view.reported_boot.items()
        if name != view.me
    )
    too_old = [f"{name} runs {state.row(name).version}" for name in _too_old(state) if name != view.me]
    if not (too_old and is_older_reporting):
        return ""
    return (
        f"this peer cannot work beside releases before {PREVIOUS_RELEASE} ({listed(too_old, 5)}): "
        "stop all peers, upgrade them, then start them"
    )


def _too_old(state: State) -> list[str]:
    """The members that keep the gate below the previous release's, going by their latest join."""
    versions = {name: state.row(name).command_version for name in state.members}
    behind = (name for name, version in versions.items() if 0 < version < PREVIOUS_COMMAND_VERSION)
    return [] if _allows_writes(state) else list(behind)


def _allows_writes(state: State) -> bool:
    """True if every peer that follows the log can read what this release writes."""
    return state.gate >= PREVIOUS_COMMAND_VERSION
