"""The votes that a peer may alert on without a majority. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final

from watchtower.core.dependencies.causes import dependencies_of
from watchtower.core.model import (
    Basis,
    Opinion,
    Result,
    ResultKind,
)
from watchtower.core.rules.reachability import may_be_unreachable
from watchtower.core.settings import Settings
from watchtower.core.status import OwnVotes
from watchtower.core.targets import PeerTarget
from watchtower.outbound.proxies import is_loopback
from watchtower.probes.track import Track

_ANSWERED: Final = (
    ResultKind.OK,
    ResultKind.CONDITION,
    ResultKind.STATUS,
    ResultKind.TLS,
    ResultKind.PROTOCOL,
)
"""Results that prove a response from the other side, good or bad."""
CONTROL_PROBES: Final = 3
"""How many services get an extra probe to check that the network works."""
UNPROVABLE_PROBES: Final = 50
"""How many failures get an extra probe before anything has responded. Thousands would displace the regular
probes, without which the peer can conclude nothing."""


class Proof:
    """Decides which failures this peer may alert on while no other peer can confirm them.

    A failure may be caused by this peer's own network. It counts once something else has responded during it:
    a configured reference target, or any service except the other peers. If nothing responds, the peer
    reports that it is cut off. A response over loopback confirms only the failures of other loopback
    services, and of what those need if nothing else responds.
    """

    def __init__(self) -> None:
        self._answered_boot = self._local_answer_boot = -math.inf
        self._local: set[str] = set()
        self._proven: dict[str, float] = {}

    def note_answer(self, boot: float) -> None:
        """Record that the network worked at `boot`."""
        self._answered_boot = max(boot, self._answered_boot)

    def has_answer_since(self, boot: float) -> bool:
        """Whether anything outside this machine has responded at or after `boot`."""
        return self._answered_boot >= boot

    def is_proven(self, service: str) -> bool:
        """Whether something else has responded while `service` was failing."""
        return service in self._proven

    def take(self, result: Result, track: Track, now_boot: float) -> None:
        """Record a result that `track` has already taken."""
        target = track.service.target
        host = str(result.facts.get("ip") or (target.endpoint() or ("", 0))[0])
        is_near = is_loopback(host)
        is_local = is_near and not target.is_proxied()
        (self._local.add if is_local else self._local.discard)(result.service)
        if result.kind in _ANSWERED and target.proves_network and result.basis is not Basis.ABSENCE:
            # A proxy on this machine may have generated the error page itself.
            if is_local or (is_near and result.opinion is Opinion.DOWN):
                self._local_answer_boot = now_boot
            else:
                self.note_answer(now_boot)
        since_boot = track.down_since_boot
        if not since_boot:
            self._proven.pop(result.service, None)
        elif self._is_provable(result.service, since_boot):
            # The service still fails after something else has responded.
            self._proven[result.service] = since_boot

    def _is_provable(self, service: str, since_boot: float) -> bool:
        """Whether the next failed probe proves a failure that began at `since_boot`."""
        has_local_answer = service in self._local and self._local_answer_boot >= since_boot
        return has_local_answer or self._answered_boot >= since_boot

    def votes(
        self,
        settings: Settings,
        tracks: Mapping[str, Track],
        notable: Iterable[str],
        asked: Iterable[str],
        now_boot: float,
    ) -> OwnVotes:
        """The votes to alert on. `notable` are the services not simply up; for `asked` see OwnVotes."""
        up = frozenset(name for name in asked if name in tracks and tracks[name].is_plain)
        down = {
            name: vote
            for name in notable
            if not isinstance(tracks[name].service.target, PeerTarget)
            and (vote := tracks[name].vote(now_boot)).opinion is Opinion.DOWN
            and not vote.suspect
        }
        proven = {name: vote for name, vote in down.items() if name in self._proven}
        if len(proven) == len(down):
            return OwnVotes(down=down, up=up)
        unproven = [name for name in down if name not in proven]
        useless = self._local if self._local.isdisjoint(unproven) else set()
        watched = {
            name: one
            for name, one in tracks.items()
            if name not in useless
            and one.service.target.proves_network
            and not may_be_unreachable(one.service)
        }
        is_proof_near = any(self.has_answer_since(tracks[name].down_since_boot) for name in unproven)
        if not is_proof_near and all(track.is_failing or track.is_inconclusive for track in watched.values()):
            # No proof can come. A failure on this machine needs none, and vouches for its causes.
            local = useless.intersection(proven)
            certain = frozenset(down.keys() & {*local, *dependencies_of(settings, *local)})
            again = tuple(islice((name for name in down if name not in local), CONTROL_PROBES))
            return OwnVotes(down=down, up=up, is_cut_off=True, proven=certain, probe_again=again)
        controls = (name for name, track in watched.items() if track.is_plain)
        first, rest = unproven[:UNPROVABLE_PROBES], unproven[UNPROVABLE_PROBES:]
        provable = (name for name in rest if self._is_provable(name, tracks[name].down_since_boot))
        again = (*islice(controls, CONTROL_PROBES), *first, *provable)
        return OwnVotes(down=proven, up=up, probe_again=again)
