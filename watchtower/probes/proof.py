"""The failures that count although this peer has lost the majority, or its reference targets. Pure."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from itertools import islice
from typing import Final

from msgspec import Struct

from watchtower.core.dependencies.causes import dependencies_of
from watchtower.core.model import (
    Basis,
    Opinion,
    Result,
    ResultKind,
    Vote,
)
from watchtower.core.rules.reachability import may_be_unreachable
from watchtower.core.settings import Settings
from watchtower.core.status import OwnVotes
from watchtower.core.targets import PeerTarget
from watchtower.probes.health import Reach
from watchtower.probes.track import Track
from watchtower.probes.uplink import Scope, scope_of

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
_REJECTIONS: Final = (ResultKind.REFUSED, ResultKind.RESET, ResultKind.TLS, ResultKind.PROTOCOL)
"""Failures that something has sent: the service, or else a firewall or a captive portal."""


class _Rejection(Struct):
    """Consecutive probes of one service that have ended with the same kind of `_REJECTIONS`."""

    kind: ResultKind
    scope: Scope
    since_boot: float
    is_proven: bool = False


class Proof:
    """Decides which failures this peer may alert on while no other peer can confirm them.

    A failure may be caused by this peer's own network. It counts once something else has responded during it:
    a configured reference target, or any service except the other peers. If nothing responds, the peer
    reports that it is cut off. A response over loopback confirms only the failures of other loopback
    services, and of what those need if nothing else responds.

    With a majority, it decides which failures count while no reference target can be reached. The uplink is
    then probably lost, so a missing answer never counts. A refusal or a wrong answer does, once another
    service has answered well during it, from the `_scope_needed`.
    """

    def __init__(self) -> None:
        self._answered_boot = self._local_answer_boot = -math.inf
        self._local: set[str] = set()
        self._proven: dict[str, float] = {}
        self._rejections: dict[str, _Rejection] = {}
        # For each scope, the start of the latest good probe of a service that far away, or farther.
        self._reached_boot = [-math.inf] * len(Scope)
        # The scope that each service has shown to be reachable with its latest good answer.
        self._scopes: dict[str, Scope] = {}
        self._checked_boot = -math.inf
        self._reach = Reach.REACHED

    def note_check(self, reach: Reach, began_boot: float) -> None:
        """Record the outcome of a reference check."""
        self._reach, self._checked_boot = reach, began_boot

    def is_rejected_by_service(self, service: str) -> bool:
        """Whether the service itself refuses or answers wrongly, whatever has become of the uplink."""
        return service in self._rejections and self._rejections[service].is_proven

    def probes_for_rejections(self, tracks: Mapping[str, Track]) -> list[str]:
        """The probes that can prove a rejection: of itself after an answer, and of a few others before."""
        provable, awaited = [], set[Scope]()
        for name, rejection in self._rejections.items():
            if rejection.is_proven:
                continue
            if self._is_rejection_provable(rejection):
                provable.append(name)
            else:
                awaited.add(self._scope_needed(rejection))
        for needed in sorted(awaited):
            far_enough = (name for name, scope in self._scopes.items() if scope >= needed)
            provable += islice((name for name in far_enough if tracks[name].is_plain), CONTROL_PROBES)
        return provable

    def forget(self, service: str) -> None:
        """Forget a service that is gone, or is now probed otherwise."""
        self._rejections.pop(service, None)
        self._scopes.pop(service, None)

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
        scope = scope_of(host)
        is_near = scope is Scope.HOST
        is_local = is_near and not target.is_proxied()
        if is_local:
            self._local.add(result.service)
        else:
            self._local.discard(result.service)
        if result.kind in _ANSWERED and target.proves_network and result.basis is not Basis.ABSENCE:
            # A proxy on this machine may have generated the error page itself.
            if is_local or (is_near and result.opinion is Opinion.DOWN):
                self._local_answer_boot = now_boot
            else:
                self.note_answer(now_boot)
        if target.proves_network:
            self._note_good_answer(result, track, scope, now_boot)
            self._note_rejection(result, track, scope, now_boot)
        since_boot = track.down_since_boot
        if not since_boot:
            self._proven.pop(result.service, None)
        elif self._is_provable(result.service, since_boot):
            # The service still fails after something else has responded.
            self._proven[result.service] = since_boot

    def _note_good_answer(self, result: Result, track: Track, scope: Scope, now_boot: float) -> None:
        if result.opinion not in (Opinion.UP, Opinion.DEGRADED) or result.basis is Basis.ABSENCE:
            return
        # A firewall that rejects new connections may still pass pings, lookups and those of a proxy.
        if "connect" not in result.phases_ms or track.service.target.is_proxied():
            scope = Scope.HOST
        self._scopes[result.service] = scope
        began_boot = now_boot - result.duration_ms / 1000
        for nearer in range(scope + 1):
            self._reached_boot[nearer] = max(self._reached_boot[nearer], began_boot)

    def _note_rejection(self, result: Result, track: Track, scope: Scope, now_boot: float) -> None:
        name = result.service
        if result.opinion is not Opinion.DOWN:
            if track.opinion is not Opinion.DOWN and result.opinion is not Opinion.UNKNOWN:
                self._rejections.pop(name, None)
            return
        # A proxy that has lost its uplink fails in any of these ways.
        if result.kind not in _REJECTIONS or track.service.target.is_proxied():
            self._rejections.pop(name, None)
            return
        rejection = self._rejections.get(name)
        if rejection is None or (rejection.kind, rejection.scope) != (result.kind, scope):
            rejection = self._rejections[name] = _Rejection(result.kind, scope, now_boot)
        rejection.is_proven = rejection.is_proven or self._is_rejection_provable(rejection)

    def _is_rejection_provable(self, rejection: _Rejection) -> bool:
        """Whether the next such result proves it. Only a check since its start tells what a firewall does."""
        if self._checked_boot < rejection.since_boot:
            return False
        if self._reach is Reach.REACHED:
            return True
        return self._reached_boot[self._scope_needed(rejection)] >= rejection.since_boot

    def _scope_needed(self, rejection: _Rejection) -> Scope:
        """From how far away another service must answer, so that nothing on the way can have sent this."""
        # If the reference is refused or was not tried, a firewall may reject every connection.
        if self._reach is not Reach.UNREACHED:
            return rejection.scope
        may_be_portal = rejection.scope is Scope.PUBLIC and rejection.kind is not ResultKind.REFUSED
        return Scope.PUBLIC if may_be_portal else Scope.HOST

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
        """The votes to alert on. `notable` are the services not simply up; for `asked` see OwnVotes.

        Invariant: `down` has an unproven failure only together with `is_cut_off`. While a proof can still
        come, such a failure is left out, and probes are requested that could bring the proof.
        """
        up = frozenset(name for name in asked if name in tracks and tracks[name].is_plain)
        down = _down_votes(tracks, notable, now_boot)
        unproven = [name for name in down if name not in self._proven]
        if not unproven:
            return OwnVotes(down=down, up=up)

        proven = {name: vote for name, vote in down.items() if name in self._proven}
        # A response over loopback proves nothing about the failure of another host.
        ignored = self._local if self._local.isdisjoint(unproven) else set()
        controls = _controls(tracks, ignored)
        if self._may_get_proof(unproven, tracks, controls):
            probe_again = self._probes_for_proof(unproven, tracks, controls)
            return OwnVotes(down=proven, up=up, probe_again=probe_again)

        # A failure on this machine needs no proof of the network, and vouches for its causes.
        local = ignored.intersection(proven)
        certain = frozenset(down.keys() & {*local, *dependencies_of(settings, *local)})
        remote = (name for name in down if name not in local)
        probe_again = tuple(islice(remote, CONTROL_PROBES))
        return OwnVotes(down=down, up=up, is_cut_off=True, proven=certain, probe_again=probe_again)

    def _may_get_proof(
        self, unproven: list[str], tracks: Mapping[str, Track], controls: Mapping[str, Track]
    ) -> bool:
        """Whether something has responded during one of these failures, or may yet respond."""
        if any(self.has_answer_since(tracks[name].down_since_boot) for name in unproven):
            return True
        return not all(track.is_failing or track.is_inconclusive for track in controls.values())

    def _probes_for_proof(
        self, unproven: list[str], tracks: Mapping[str, Track], controls: Mapping[str, Track]
    ) -> tuple[str, ...]:
        """A few services that should respond, and then the failures that have to be seen again after that."""
        healthy = (name for name, track in controls.items() if track.is_plain)
        beyond_limit = unproven[UNPROVABLE_PROBES:]
        provable = (name for name in beyond_limit if self._is_provable(name, tracks[name].down_since_boot))
        return (*islice(healthy, CONTROL_PROBES), *unproven[:UNPROVABLE_PROBES], *provable)


def _down_votes(tracks: Mapping[str, Track], names: Iterable[str], now_boot: float) -> dict[str, Vote]:
    """The votes on these services that are down and not suspect. The other peers do not count as services."""
    down = {}
    for name in names:
        track = tracks[name]
        if isinstance(track.service.target, PeerTarget):
            continue
        vote = track.vote(now_boot)
        if vote.opinion is Opinion.DOWN and not vote.suspect:
            down[name] = vote
    return down


def _controls(tracks: Mapping[str, Track], ignored: Collection[str]) -> dict[str, Track]:
    """The services whose response would show that the network works."""
    return {
        name: track
        for name, track in tracks.items()
        if name not in ignored
        and track.service.target.proves_network
        and not may_be_unreachable(track.service)
    }
