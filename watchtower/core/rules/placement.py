"""Which peers probe a service, given `confirm.peers` and the peers that the ledger lists as replaced.

A service with a number of peers has a ranking of all peers, by rendezvous hashing. Its voters are the first
peer of each zone, then the second of each, and so on. Taking a peer away moves only the places that it had.
The peer that fills such a place is a *substitute*.

The hash is part of the protocol: peers that ranked differently would count votes that nobody has cast.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from watchtower.core.model import Opinion, ResultKind, State, Vote
from watchtower.core.settings import Candidate, Service, Settings
from watchtower.core.targets import HeartbeatTarget

_NOT_PROBED: Final = Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.PENDING)


def ranked(service: str, candidates: Iterable[Candidate]) -> tuple[Candidate, ...]:
    """The candidates in the order in which `service` prefers them."""

    def weight(candidate: Candidate) -> bytes:
        return hashlib.blake2b(f"{service}\x1f{candidate.peer}".encode(), digest_size=8).digest()

    return tuple(sorted(candidates, key=weight))


def choose(ranking: Sequence[Candidate], count: int) -> tuple[str, ...]:
    """The first `count` peers, in as many zones as possible, sorted by name."""
    zones = [candidate.zone for candidate in ranking]
    # A peer without a zone shares it with no other.
    rounds = [zones[:rank].count(zone) if zone else 0 for rank, zone in enumerate(zones)]
    first = sorted(range(len(ranking)), key=rounds.__getitem__)[:count]
    return tuple(sorted(ranking[rank].peer for rank in first))


def voters(state: State, service: Service) -> tuple[str, ...]:
    """The members whose votes make the service's status.

    Dead or unhealthy ones count until they are replaced, so the majority never shrinks.
    """
    usual = tuple(name for name in service.voters if name in state.members)
    count, replaced = len(service.voters), state.replaced or ()
    if not service.ranking or (len(usual) == count and set(usual).isdisjoint(replaced)):
        return usual or service.voters
    left = [one for one in service.ranking if one.peer in state.members]
    for peer in replaced:
        if len(left) > count:
            left = [one for one in left if one.peer != peer]
    return choose(left, count) or service.voters


def vote(state: State, peer: str, service: Service) -> Vote:
    """The vote of a peer. The default of its row covers only the services that it always probes."""
    row = state.row(peer)
    return row.vote(service.name) if peer in service.voters else row.votes.get(service.name, _NOT_PROBED)


def substitutions(state: State, settings: Settings) -> dict[str, str]:
    """The services for which this peer is a substitute, each with the peer whose place it has."""
    found = {}
    for service in settings.spread:
        if settings.me not in service.voters and settings.me in (now := voters(state, service)):
            absent = (peer for peer in service.voters if peer not in now)
            substitutes = (peer for peer in now if peer not in service.voters)
            found[service.name] = dict(zip(substitutes, absent, strict=False))[settings.me]
    return found


def services_by_peer(state: State, settings: Settings) -> Counter[str]:
    """How many of the file's services each peer votes on at present."""
    return settings.cached(_count_services, State(members=state.members, replaced=state.replaced))


def _count_services(settings: Settings, state: State) -> Counter[str]:
    probed = (one for one in settings.watched if not isinstance(one.target, HeartbeatTarget))
    return Counter(peer for service in probed for peer in voters(state, service))
