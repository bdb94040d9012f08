"""Who probes what without a majority, when the log cannot name substitutes.

There is still one sender, so that its rules for dependencies, groups and repeats see all outages. It probes
every service that it may. For a service that names other peers, it adopts the vote of one of them.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.quorum_loss.majority import LOST_S
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.settings import Settings
from watchtower.core.status import OwnVotes, PinnedVotes

COVERING_PEERS: Final = 2
"""The sender and its successor. If overload has stopped the log, the other peers should not add to it."""
LEAD_S: Final = 25.0
"""Probing begins this long before alerts are due, because first probes are spread over up to 20 s."""


def must_cover(context: Context, turns: SenderTurns) -> bool:
    """True if this peer may soon be the sender, and so needs its own result for every service."""
    cluster, me = context.settings.cluster, context.settings.me
    policy = cluster.without_quorum
    if (
        turns.majority.is_held
        or policy.policy != "alert"
        or turns.majority.without_s < max(LOST_S, policy.after_s - LEAD_S)
    ):
        return False
    is_early = (
        turns.majority.without_s < policy.after_s
    )  # the others may not have said yet whether they can notify
    ahead = sum(
        peer < me and peer in cluster.voter_names and (is_early or reply.answer.can_notify)
        for peer, reply in turns.others.present(context.now.boot).items()
    )
    return ahead < COVERING_PEERS and not (turns.is_removed or turns.elsewhere(context))


def to_share(own: OwnVotes, settings: Settings) -> PinnedVotes:
    """The votes that another sender cannot get by probing."""
    names = [service.name for service in settings.pinned]
    down = {name: own.down[name] for name in names if name in own.down}
    return PinnedVotes(down=down, up=tuple(name for name in names if name in own.up))


class AdoptedVotes:
    """The votes on the services that this peer may not probe, during one loss of the majority."""

    def __init__(self) -> None:
        self._affected: dict[str, set[str]] = {}
        """For each service whose down vote was adopted, the peers that have seen it down since."""

    def added_to(self, own: OwnVotes, context: Context, turns: SenderTurns) -> OwnVotes:
        """Add the vote of the first named peer that has one. Only an affected peer can end an outage."""
        services, me = context.settings.services, context.settings.me
        down, up, seen_by = {}, set(), dict[str, str]()
        present = turns.others.present(context.now.boot)
        for peer, reply in sorted(present.items()):
            votes = reply.answer.votes
            names = (name for name in (*votes.down, *votes.up) if name in services)
            for name in (name for name in names if not services[name].allows(me)):
                if name in votes.down and name not in up:
                    self._affected.setdefault(name, set()).add(peer)
                    if seen_by.setdefault(name, peer) == peer:
                        down[name] = votes.down[name]
                elif name not in seen_by and peer in self._affected.get(name, (peer,)):
                    seen_by[name] = peer
                    up.add(name)
        # A named peer lists a service on neither side while it is confirming a change, or sees it degraded.
        unlisted = (one for one in context.settings.pinned if not one.allows(me) and one.name not in seen_by)
        suspects = own.suspects | {one.name for one in unlisted if present.keys() & one.voters}
        return replace(own, down={**own.down, **down}, up=own.up | up, suspects=suspects, seen_by=seen_by)


def unprobed(context: Context, turns: SenderTurns) -> tuple[str, ...]:
    """The services of whose named peers none is this one or answers it."""
    present = {context.settings.me, *turns.others.present(context.now.boot)}
    return tuple(service.name for service in context.settings.pinned if present.isdisjoint(service.voters))
