"""Whether this peer has a majority, and for how long it has had one or been without."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from watchtower.core.quorum_loss.progress import BACK_S
from watchtower.core.status import ClusterStatus

LOST_S: Final = 3.0
"""For this long after a loss of the majority, other peers may still claim to have one."""


class Majority(Enum):
    """A majority makes AWAITED or LOST into RETURNING, and BACK_S later into STABLE."""

    AWAITED = auto()
    """This process has had none yet."""
    LOST = auto()
    RETURNING = auto()
    """A process that was suspended begins here again, because it has not seen what happened meanwhile."""
    STABLE = auto()


class MajorityTimer:
    """The state of the majority. Call `observe` in every step.

    `since_boot` is when it was lost or has returned. `without_s` adds up the losses since it was last stable,
    so that brief returns do not hold back alerts.
    """

    def __init__(self) -> None:
        self.state = Majority.AWAITED
        self.since_boot = self.without_s = 0.0

    @property
    def is_held(self) -> bool:
        """True if this peer had a majority in the latest step."""
        return self.state in (Majority.RETURNING, Majority.STABLE)

    @property
    def is_stable(self) -> bool:
        """True once it has had one for BACK_S."""
        return self.state is Majority.STABLE

    @property
    def known_lost_boot(self) -> float:
        """Without a majority: from when the answers of the other peers reflect that."""
        return self.since_boot + LOST_S if self.state is Majority.LOST else 0.0

    def held_s(self, boot: float) -> float:
        """For how long this peer has had a majority; 0.0 without one."""
        return boot - self.since_boot if self.is_held else 0.0

    def observe(self, status: ClusterStatus, boot: float, watched_s: float | None) -> None:
        """Follow `status`. `watched_s` is the time since the last step; None if the process did not run."""
        if not status.has_quorum:
            if self.is_held:
                self.state, self.since_boot = Majority.LOST, boot
            self.without_s += watched_s or 0.0
            if status.stall and status.can_write:  # a stall is noticed later than a lost link
                self.without_s = max(self.without_s, status.stall.for_s)
        elif watched_s is None or not self.is_held:
            self.state, self.since_boot = Majority.RETURNING, boot
        elif self.held_s(boot) >= BACK_S:
            self.state, self.without_s = Majority.STABLE, 0.0
