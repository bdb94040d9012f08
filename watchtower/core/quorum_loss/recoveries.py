"""Recoveries sent without a majority that may be a channel's latest message about a service.

Such a recovery may have arrived after an alert from the ledger that this peer did not know of. That alert
must then be sent again.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from typing import Final

from watchtower.core.model import Instant, State
from watchtower.core.quorum_loss import retraction
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, Recovery

JUMP_S: Final = 1.0
"""If the wall clock moves more than this against the boot clock in one step, it was set."""


class SentRecoveries:
    """The recoveries that this peer has sent. `recovered_wall` has their times by service and channel."""

    def __init__(self, saved: Iterable[Recovery]) -> None:
        self.recovered_wall = {(recovery.service, recovery.channel): recovery.at_wall for recovery in saved}
        self._recovering: dict[str, dict[tuple[str, str], float]] = {}
        """Recoveries in flight, by their message's first channel."""
        self._retracted: set[tuple[str, str]] = set()
        """The recoveries that the ledger has learned of."""
        self._stepped: Instant | None = None

    @property
    def saved(self) -> tuple[Recovery, ...]:
        """The recoveries to save for a restart."""
        known = (self.recovered_wall, *self._recovering.values())
        return tuple(Recovery(*pair, at_wall) for some in known for pair, at_wall in some.items())

    def follow_clock(self, now: Instant) -> None:
        """Shift the times of the recoveries when the wall clock jumps, as when the majority corrects it."""
        before, self._stepped = self._stepped or now, now
        jump_s = (now.wall - before.wall) - (now.boot - before.boot)
        if abs(jump_s) > JUMP_S:
            self.recovered_wall = {pair: at + jump_s for pair, at in self.recovered_wall.items()}

    def record_attempt(self, message: Outgoing, channels: list[str]) -> None:
        """Record that these channels may get the message."""
        if _is_recovery(message) and self._stepped:
            ends = dict.fromkeys(_pairs(message, channels), self._stepped.wall)
            self._recovering.setdefault(message.channels[0], {}).update(ends)

    def record_outcome(
        self, message: Outgoing, taken_by: list[str], perhaps: list[str], now: Instant
    ) -> None:
        """Record which channels have received the message, and which may have."""
        self._recovering.pop(message.channels[0], None)
        if _is_recovery(message):
            ended = _pairs(message, taken_by + perhaps)
            self.recovered_wall |= dict.fromkeys(ended, now.wall)
            self._retracted.difference_update(ended)
        elif message.content is Content.DOWN:
            for pair in _pairs(message, taken_by):
                self.recovered_wall.pop(pair, None)

    def crossed(
        self, state: State, known: AbstractSet[str], *, is_final: bool
    ) -> dict[tuple[str, float], list[str]]:
        """Apply `retraction.crossed` to the recoveries, and forget them after the final comparison."""
        self._retracted = (self._retracted | retraction.retracted(state, known)) & set(self.recovered_wall)
        found = retraction.crossed(state, self.recovered_wall, known, self._retracted)
        if is_final:
            self.recovered_wall.clear()
        return found


def _is_recovery(message: Outgoing) -> bool:
    """The message with which a removed peer closes its own alerts leaves those of the majority standing."""
    return message.content is Content.RESOLVED and not message.is_removed


def _pairs(message: Outgoing, channels: list[str]) -> list[tuple[str, str]]:
    return [
        (subject, name) for subject in message.subjects if subject != CLUSTER_SUBJECT for name in channels
    ]
