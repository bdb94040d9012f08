"""When subjects must be evaluated again although nothing about them has changed."""

from __future__ import annotations

import heapq
import math
from typing import Final

from watchtower.core.model import Instant

EARLY_S: Final = 0.001
"""Deadlines fire this much early, so that rounding cannot make them late."""


class Deadlines:
    """One deadline per subject. Time follows the faster of the wall and boot clocks, so none is late."""

    def __init__(self) -> None:
        self._now: Instant | None = None
        self._elapsed_s = 0.0
        self._due_s: dict[str, float] = {}
        self._heap: list[tuple[float, str]] = []
        self.setbacks = 0
        """How often the wall clock was set back. What was past may then lie ahead."""

    def advance(self, now: Instant) -> list[str]:
        """Remove and return the subjects that are due."""
        before, self._now = self._now or now, now
        self._elapsed_s += max(now.wall - before.wall, now.boot - before.boot)
        self.setbacks += now.wall < before.wall
        due = []
        while self._heap and self._heap[0][0] <= self._elapsed_s + EARLY_S:
            due_s, subject = heapq.heappop(self._heap)
            if self._due_s.get(subject) == due_s:
                del self._due_s[subject]
                due.append(subject)
        return due

    def set(self, subject: str, in_s: float) -> None:
        """Replace the deadline of `subject`, counted from the last `advance`; infinity removes it."""
        if in_s == math.inf:
            self._due_s.pop(subject, None)
            return
        self._due_s[subject] = self._elapsed_s + in_s
        heapq.heappush(self._heap, (self._due_s[subject], subject))
        if len(self._heap) > 2 * len(self._due_s):  # most have been replaced
            self._heap = [(due_s, name) for name, due_s in self._due_s.items()]
            heapq.heapify(self._heap)
