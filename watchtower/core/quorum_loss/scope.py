"""What a peer without a majority reports: whatever no majority can judge, as long as it is a member.

A service is *stranded* if other peers have a majority, but none of them may probe it.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import State
from watchtower.core.settings import Settings
from watchtower.core.status import OwnVotes, PeerState


class Scope(Struct, frozen=True, kw_only=True):
    """`elsewhere` names the other peers that are known to have a majority."""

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


def beside(elsewhere: tuple[str, ...], settings: Settings) -> Scope:
    """The scope while these peers have a majority. In doubt a service is stranded, which costs a repeat."""
    others = set(settings.cluster.peer_names) - {settings.me}
    stranded = (
        service.name
        for service in (settings.pinned if elsewhere else ())
        if set(elsewhere).isdisjoint(service.voters)
        # Otherwise the majority must include one of its peers, even if that does not answer.
        if len(others.difference(service.voters)) >= settings.majority
    )
    return Scope(elsewhere=elsewhere, stranded=frozenset(stranded))


def has_stranded(state: State, settings: Settings) -> bool:
    """True if the ledger has lost all peers of a service. They may be alerting of it on their own."""
    absent = {peer for peer in state.members if not state.row(peer).boot_id}
    return bool(absent) and any(absent.issuperset(service.voters) for service in settings.pinned)


def is_excluded(me: str, answers: Iterable[PeerState], *, was_excluded: bool) -> bool:
    """True if the majority no longer lists this peer. One that was removed while cut off learns it so."""
    lists = [answer.members for answer in answers if answer.has_quorum and answer.members]
    return all(me not in members for members in lists) if lists else was_excluded
