"""The alerter's policy for replacing peers in the services that have a number of `confirm.peers`.

A replacement costs only probes, so it comes early and ends late. A replaced peer goes on probing its own
services, and has a vote on each of them by the time it gets its places back.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from watchtower.core.alerting.context import Context
from watchtower.core.commands import Command, Replace
from watchtower.core.ledger import peers
from watchtower.core.verdicts import quorum
from watchtower.core.view import REPORT_EVERY_S, is_clock_off

STEADY_S: Final = 30.0
"""A peer gets its places back after this long without trouble. Its first probes take up to 20 s to start."""
OTHER_CONFIG_S: Final = 60.0
"""A peer may take this long to follow a change of the configuration."""


def replacements(context: Context) -> Iterator[Command]:
    """The command that brings `State.replaced` up to date, if it is not."""
    state = context.state
    seen, wanted = state.replaced or (), _to_replace(context) if context.settings.spread else ()
    if wanted != seen:
        yield Replace(epoch=state.lease.epoch, seen=seen, peers=wanted)


def _to_replace(context: Context) -> tuple[str, ...]:
    """The peers to replace, the least useful first. They are a minority, which bounds the others' load."""
    state, view, now = context.state, context.view, context.now
    most = len(state.members) - peers.majority(state)
    names = [name for name in context.settings.cluster.voter_names if name in state.members]
    absent = [name for name in names if _is_absent(context, name)]
    absent.sort(key=lambda name: view.links.get(name, True))  # one with a link may join again at once
    unfit = [name for name in names if name not in absent and _is_unfit(context, name)]
    if len(absent) + len(unfit) > most:
        # What so many peers have in common may be overload, which more probes would make worse.
        unfit = [name for name in unfit if name in (state.replaced or ())]
    returning = [
        name
        for name in state.replaced or ()
        if name in names and now.boot - view.steady_boot.get(name, now.boot) < STEADY_S
    ]
    return tuple(dict.fromkeys((*absent, *unfit, *returning)))[:most]


def _is_absent(context: Context, peer: str) -> bool:
    """True if the peer has left, has no session, or has lost its link and missed a report."""
    row, view, now = context.state.row(peer), context.view, context.now
    if row.leaving_until_wall:
        return True
    if not view.links.get(peer, True):
        return not row.boot_id or quorum.silent_s(peer, view, now) > REPORT_EVERY_S
    # After a loss of the majority, the sessions of live peers end too.
    return not row.boot_id and not quorum.is_resuming(view, now)


def _is_unfit(context: Context, peer: str) -> bool:
    """True if the peer runs, but may be unable to confirm a failure."""
    view, now = context.view, context.now
    return (
        context.state.row(peer).distrusts_probes
        or is_clock_off(peer, view)
        or now.boot - view.differs_boot.get(peer, now.boot) > OTHER_CONFIG_S
    )
