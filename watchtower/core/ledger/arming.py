"""Records that heartbeats were added, paused, resumed or renamed. The policy is in core/arming.py.

A ping may be applied between the decision and its command, so each row is checked again.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.commands import Arm
from watchtower.core.ledger import peers
from watchtower.core.model import Heartbeat, State, zero_if_future
from watchtower.core.versions import ARMING_SINCE


def arm(state: State, command: Arm) -> peers.Applied:
    """Update the rows of the heartbeats. A rename needs no room, because the former row is deleted next."""
    if state.gate < ARMING_SINCE:
        return state, peers.refuse(f"command version {ARMING_SINCE} is not in force")
    if command.gen != state.config.gen:
        return state, peers.refuse("the config in force has changed")
    rows = dict(state.heartbeats)
    for name, former in command.renamed.items():
        if is_newer(rows.get(former), rows.get(name)):
            rows[name] = rows[former]
    for name in command.armed:
        if name in rows or len(rows) < peers.HEARTBEATS_MAX:
            rows[name] = armed(rows.get(name), command.at_wall)
    for name in filter(rows.__contains__, command.paused):
        rows[name] = paused(rows[name])
    return replace(state, heartbeats=rows), peers.DONE


def is_newer(former: Heartbeat | None, own: Heartbeat | None) -> bool:
    """True if the row of a former name is to replace the service's own."""
    return former is not None and (own is None or former.latest_wall > own.latest_wall)


def armed(row: Heartbeat | None, at_wall: float) -> Heartbeat:
    """The row with a deadline. One that runs already is kept, unless a wrong clock has postponed it."""
    row = row or Heartbeat()
    if row.is_paused or (row.resumed_wall and not zero_if_future(row.resumed_wall, at_wall)):
        return replace(row, resumed_wall=at_wall, is_paused=UNSET)
    if row.has_pinged or zero_if_future(row.added_wall or 0.0, at_wall):
        return row
    return replace(row, added_wall=at_wall)


def paused(row: Heartbeat) -> Heartbeat:
    """The row without its deadline, failure and run, if the job has pinged."""
    if not row.has_pinged:
        return row
    return Heartbeat(at_wall=row.at_wall, previous_wall=row.previous_wall, text=row.text, is_paused=True)
