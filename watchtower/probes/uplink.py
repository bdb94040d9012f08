"""Whether this peer has lost its way to the internet, if `cluster.reference` names no target. Pure.

The reference is then the hosts of the channels (peer/uplink_check.py). They may fail by themselves, so their
silence alone proves nothing. Invariant: the uplink counts as lost only while they are silent, a service at a
public address has stopped answering since they last answered, and no such service has answered since.

For example, the chat provider and the shop fall silent together: the uplink is lost. If the blog then
answers, it is the provider that is down. It counts for nothing until it is back, and the shop's failure does.
"""

from __future__ import annotations

import math
import re
from enum import IntEnum
from functools import lru_cache
from typing import Final

from watchtower.core.model import UNANSWERED, Basis, Opinion, Result
from watchtower.core.settings import Service
from watchtower.outbound.proxies import is_loopback

_PRIVATE: Final = re.compile(
    r"(10|192\.168|169\.254|172\.(1[6-9]|2\d|3[01])|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7]))\.[\d.]+"
    r"|(f[cd]\w\w|fe80):.*"
)
_BEFORE_CONNECTED: Final = frozenset(("resolve", "connect"))


class Scope(IntEnum):
    """How far away an address is. An answer from there shows that nearer ones can be reached too."""

    HOST = 0
    PRIVATE = 1
    PUBLIC = 2


@lru_cache(maxsize=16_384)
def scope_of(host: str) -> Scope:
    """The scope of an address. A name is not resolved, and counts as public."""
    return Scope.HOST if is_loopback(host) else Scope.PRIVATE if _PRIVATE.fullmatch(host) else Scope.PUBLIC


class Uplink:
    """Combines the checks of the channels' hosts with the results of probes."""

    def __init__(self) -> None:
        self.answering: dict[str, None] = {}
        """The services at public addresses that have answered their latest probe."""
        self.returned_boot = -math.inf
        """When the uplink last ceased to count as lost."""
        self._inside: set[str] = set()
        self._reached_boot: float | None = None
        """The start of the latest check that got an answer; None while the hosts count for nothing."""
        self._silent_boot = math.inf
        self._checked_boot = self._answered_boot = self._stopped_boot = self._failed_boot = -math.inf

    @property
    def is_silent(self) -> bool:
        """Whether the hosts count, and none has answered the latest check."""
        return self._silent_boot < math.inf

    @property
    def is_lost(self) -> bool:
        """Whether a lost uplink explains the failures of services that are not `is_inside`."""
        return self._reached_boot is not None and self.is_silent and self._stopped_boot >= self._reached_boot

    @property
    def known_boot(self) -> float:
        """A failure that began later waits for a check."""
        return math.inf if self._reached_boot is None else max(self._checked_boot, self._answered_boot)

    @property
    def is_check_due(self) -> bool:
        """Whether a failure waits for a check."""
        return self._failed_boot > self.known_boot

    def is_inside(self, service: str) -> bool:
        """Whether the service was last probed at a private or loopback address, which needs no uplink."""
        return service in self._inside

    def note_check(self, began_boot: float, now_boot: float, *, is_reached: bool) -> None:
        """Record whether any host has answered a check that began at `began_boot`."""
        self._checked_boot = began_boot
        if is_reached:
            self.forget_hosts(now_boot)
            self._reached_boot = began_boot
        elif self._reached_boot is not None:
            self._silent_boot = min(self._silent_boot, began_boot)

    def forget_hosts(self, now_boot: float) -> None:
        """Let the hosts count for nothing until one answers."""
        if self.is_lost:
            self.returned_boot = now_boot
        self._reached_boot, self._silent_boot = None, math.inf

    def forget(self, service: str) -> None:
        """Forget a service that is gone, or is now probed otherwise."""
        self.answering.pop(service, None)
        self._inside.discard(service)

    def note_failing(self, since_boot: float) -> None:
        """Record that a service has been failing since then."""
        self._failed_boot = max(self._failed_boot, since_boot)

    def take(self, result: Result, service: Service, now_boot: float) -> None:
        """Record what a result shows about the way to its service."""
        name, target = result.service, service.target
        # The address of a proxy or a nameserver does not say where the request ends.
        if result.opinion is Opinion.UNKNOWN or service.kind.startswith("dns") or target.is_proxied():
            return
        if address := str(result.facts.get("ip", "")):
            if scope_of(address) is not Scope.PUBLIC:
                self._inside.add(name)
                self.answering.pop(name, None)
                return
            self._inside.discard(name)
        if not _is_answer(result):
            if name in self.answering:
                del self.answering[name]
                self._stopped_boot = now_boot
        elif address and target.proves_network:
            self.answering[name] = None
            self._answered_boot = max(self._answered_boot, now_boot - result.duration_ms / 1000)
            if self._answered_boot >= self._silent_boot:
                self.forget_hosts(now_boot)


def _is_answer(result: Result) -> bool:
    """Whether anything came back. A server that accepts a connection and then hangs has answered."""
    if result.kind not in UNANSWERED:
        return result.basis is not Basis.ABSENCE
    return "connect" in result.phases_ms and not _BEFORE_CONNECTED.issuperset(result.phases_ms)
