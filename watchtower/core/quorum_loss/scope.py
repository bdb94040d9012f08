"""What a peer without a majority reports: whatever no majority can judge, as long as it is a member.

A service is *stranded* if other peers have a majority, but none of them may probe it.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import State
from watchtower.core.settings import Service, Settings
from watchtower.core.status import OwnVotes, PeerState


class Scope(Struct, frozen=True, kw_only=True):
    """`elsewhere` names the other peers that are known to have a majority, if this one has none.

    `stranded` is known on both sides. The majority neither takes over nor retracts their alerts, because it
    would do so by an outdated incident.
    """

    elsewhere: tuple[str, ...] = ()
    stranded: frozenset[str] = frozenset()

    def covers(self, subject: str) -> bool:
        """True if the subject is not left to a majority elsewhere."""
        return not self.elsewhere or subject in self.stranded

    def narrowed(self, own: OwnVotes) -> OwnVotes:
        """The votes without the failures that must not mute a stranded service.

        The majority may see such a cause up, and then nobody would report either.
        """
        if not self.stranded:
            return own
        down = {name: vote for name, vote in own.down.items() if name in self.stranded}
        return replace(own, down=down, suspects=own.suspects & self.stranded)


def beside(elsewhere: tuple[str, ...], settings: Settings, unfit: frozenset[str] = frozenset()) -> Scope:
    """The scope while these peers have a majority, of which the `unfit` ones may be unable to vote.

    In doubt a service is stranded, which costs a repeat.
    """
    others = set(settings.cluster.peer_names) - {settings.me}

    def is_stranded(service: Service) -> bool:
        voters = set(service.voters) - unfit
        # A majority that needs one of the voters has one, even if that does not answer.
        return voters.isdisjoint(elsewhere) and len(others - voters) >= settings.majority

    stranded = filter(is_stranded, settings.pinned if elsewhere else ())
    return Scope(elsewhere=elsewhere, stranded=frozenset(service.name for service in stranded))


def stranded_in(state: State, settings: Settings) -> frozenset[str]:
    """The services of which the ledger has lost all peers. Those may be alerting of them on their own."""
    absent = {peer for peer in state.members if not state.row(peer).boot_id}
    pinned = settings.pinned if absent else ()
    return frozenset(service.name for service in pinned if absent.issuperset(service.voters))


def is_excluded(me: str, answers: Iterable[PeerState], *, was_excluded: bool) -> bool:
    """True if the majority no longer lists this peer. One that was removed while cut off learns it so."""
    lists = [answer.members for answer in answers if answer.has_quorum and answer.members]
    return all(me not in members for members in lists) if lists else was_excluded
