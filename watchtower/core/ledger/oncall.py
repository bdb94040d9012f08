"""Swaps of on-call rotations in the ledger. Past ones are kept: they say who was on call for an alert."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.model import AUTHOR_MAX, REASON_MAX, State
from watchtower.core.versions import SWAPS_SINCE

SWAPS_MAX: Final = 300


def swap_refusal(state: State, command: c.AddSwap) -> str:
    """Why the swap cannot be added, or ""."""
    swaps = state.swaps or ()
    if state.gate < SWAPS_SINCE:
        return "swaps need this release on all peers: finish the upgrade"
    if any(one.id == command.swap.id for one in swaps):
        return "this swap is there already"
    if sum(one.ends_wall > command.at_wall for one in swaps) >= SWAPS_MAX:
        return f"there are {SWAPS_MAX} swaps already: end some"
    return ""


def add_swap(state: State, command: c.AddSwap) -> Applied:
    """Append a swap. At the limit, the one that ended first makes room."""
    if refusal := swap_refusal(state, command):
        return state, refuse(refusal)
    swaps, swap = list(state.swaps or ()), command.swap
    if len(swaps) >= SWAPS_MAX:
        swaps.remove(min(swaps, key=lambda one: one.ends_wall))
    swaps.append(replace(swap, author=swap.author[:AUTHOR_MAX], reason=swap.reason[:REASON_MAX]))
    return replace(state, swaps=tuple(swaps), policy_rev=state.policy_rev + 1), DONE


def end_swap(state: State, command: c.EndSwap) -> Applied:
    """End a swap now. One that has not begun is deleted."""
    swaps = state.swaps or ()
    if not any(one.id == command.id and one.ends_wall > command.at_wall for one in swaps):
        return state, refuse("it has ended already")
    changed = (replace(one, ends_wall=command.at_wall) if one.id == command.id else one for one in swaps)
    kept = tuple(one for one in changed if one.starts_wall < one.ends_wall)
    return replace(state, swaps=kept, policy_rev=state.policy_rev + 1), DONE
