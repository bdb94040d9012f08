"""The alerter's policy for the rows of heartbeats: only pausing and removing take a job's deadline away.

The deadlines are in the ledger, so that no restart or failover postpones them.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from watchtower.core.alerting.context import Context, per_pass
from watchtower.core.commands import Arm, Command
from watchtower.core.ledger import arming, peers
from watchtower.core.model import service_of
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts.heartbeats import is_given_up

NAMES_MAX: Final = 200
"""The limit for each list of one command, so that long names still fit into one entry."""


def changes(context: Context, *, is_agreed: bool) -> Iterator[Command]:
    """The command that updates the rows, if any. A pause counts once the configuration `is_agreed`."""
    state, settings, now_wall = context.state, context.settings, context.now.wall
    rows, renamed = state.heartbeats, _renamed(context)
    unarmed = (
        name for name in settings.heartbeats if arming.armed(row := rows.get(name), now_wall) is not row
    )
    armed = [name for name in unarmed if name not in renamed and not peers.ping_refusal(state, name)]
    paused = [name for name in settings.paused if name in rows and arming.paused(rows[name]) != rows[name]]
    command = Arm(
        epoch=state.lease.epoch,
        gen=state.config.gen,
        at_wall=now_wall,
        armed=tuple(armed[:NAMES_MAX]),
        paused=tuple(paused[:NAMES_MAX]) if is_agreed else (),
        renamed=dict(islice(renamed.items(), NAMES_MAX)),
    )
    if command.armed or command.paused or command.renamed:
        yield command


@per_pass
def _renamed(context: Context) -> dict[str, str]:
    """The heartbeats that have yet to take over the row of a former name, each with that name."""
    rows, settings = context.state.heartbeats, context.settings
    return {
        name: former
        for name, formerly in settings.former_names.items()
        for former in formerly
        if arming.is_newer(rows.get(former), rows.get(name)) and _heartbeat_called(context, name)
    }


def _heartbeat_called(context: Context, name: str) -> str:
    """The name of the heartbeat, paused or not, that has or had this name; "" if there is none."""
    service = context.settings.service_called(name)
    return service.name if service and isinstance(service.target, HeartbeatTarget) else ""


def is_needed(context: Context, name: str) -> bool:
    """True if `name` has a row in `State.heartbeats` that must not be deleted."""
    state, targets = context.state, context.settings.heartbeats
    row = state.heartbeats.get(name)
    if row is None or name in targets:
        return row is not None
    if job := service_of(name):
        is_running = job in targets and bool(row.started_wall)
        return is_running and not is_given_up(row, state.heartbeats.get(job), targets[job])
    if (current := _heartbeat_called(context, name)) == name:  # it is paused
        return row.has_pinged
    if current:
        return current in _renamed(context)
    # While a new file is rolled out, the first peer that has it already accepts the pings of its new jobs.
    return row.latest_wall > state.config.at_wall and any(
        peer.config_hash not in ("", state.config.hash) for peer in state.peers.values()
    )
