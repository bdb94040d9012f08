"""The failed probes of one service, from which the votes show that it fails some of its requests. Pure.

The invariant: a failure counts once, and only if nothing else accounts for it. Consecutive failed probes are
one failure, and so are those that begin within half an interval, as during a restart. A confirmed outage
accounts for the probes that fail during it, and so does a silence. Example, with `x` for a failed probe:

    . x . . x x . . x . . x     four separate failures; with a majority of such peers, the service is partial
    . . x x x x x x x . . .     one failure, or none once the cluster has confirmed it
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET, Struct, UnsetType

from watchtower.core.alerting.flapping import first_wait_s
from watchtower.core.model import FAILURE_TEXT_MAX, UNANSWERED, Opinion, RecentFailures, Result

COUNTED_PROBES: Final = 10
"""A vote says how many of this many probes have failed, and counts the failures of as many intervals."""
_WHOLLY: Final = "xxx"
"""An outage that goes on after these is no run of bad luck. Its repair may mend the earlier failures too."""


class _Failure(Struct, gc=False):
    began_boot: float
    began_wall: float
    is_muted: bool
    last: Result
    last_boot: float


class FailedProbes:
    """Takes each conclusive result. `is_in_outage` is true during a confirmed outage."""

    __slots__ = ("_failures", "_latest", "is_in_outage", "is_muted", "recent")

    def __init__(self) -> None:
        self._latest = ""
        """The latest results, oldest first: `x` for down, and a space for any other."""
        self._failures: tuple[_Failure, ...] = ()
        self.is_in_outage = False
        self.is_muted = False
        """Whether a silence, maintenance or an experiment covers a failure that begins now."""
        self.recent: RecentFailures | UnsetType = UNSET
        """What the vote says of them, as of the latest result."""

    def __bool__(self) -> bool:
        """True while further successes would change what the vote says."""
        return bool(self._failures)

    @property
    def counted(self) -> tuple[int, int] | UnsetType:
        """How many of how many probes have failed, if three failures are separate, or two are close."""
        is_by_turns = len(self._latest.split()) > 2 or "x x" in self._latest or "x  x" in self._latest
        return (self._latest.count("x"), len(self._latest)) if is_by_turns else UNSET

    def take(self, result: Result, interval_s: float, now_boot: float) -> None:
        """Record a result of a service with that probe interval."""
        is_down = result.opinion is Opinion.DOWN
        if is_down and not self.is_in_outage:
            self._note_failure(result, interval_s, now_boot)
        elif is_down and self._latest.endswith(_WHOLLY):
            self._failures, self.recent = (), UNSET
        self._latest = (self._latest + ("x" if is_down else " "))[-COUNTED_PROBES:]
        if self._failures:
            self._sum_up(interval_s, now_boot)

    def _note_failure(self, result: Result, interval_s: float, now_boot: float) -> None:
        last = self._failures[-1] if self._failures else None
        is_next = self._latest.endswith("x")
        if last and (is_next or now_boot - last.began_boot < interval_s / 2):
            last.last, last.last_boot = result, now_boot
        elif not is_next:  # or it is the rest of an outage
            if last and last.is_muted and not self.is_muted:
                self._latest = self._latest.replace("x", " ")
            self._failures += (_Failure(now_boot, result.at_wall, self.is_muted, result, now_boot),)

    def _sum_up(self, interval_s: float, now_boot: float) -> None:
        last = self._failures[-1]
        # Half an interval more, because probes are jittered.
        within_s = (COUNTED_PROBES + 0.5) * interval_s
        self._failures = tuple(one for one in self._failures if now_boot - one.last_boot < within_s)
        counted = [one for one in self._failures if not one.is_muted]
        self.recent = RecentFailures(
            count=len(counted),
            since_wall=counted[0].began_wall if counted else 0.0,
            last_wall=last.last.at_wall,
            text=last.last.text[:FAILURE_TEXT_MAX],
            is_answered=last.last.kind not in UNANSWERED,
            is_ongoing=now_boot - last.last_boot < first_wait_s(interval_s),
        )

    def follow_outage(self, interval_s: float, now_boot: float, *, is_down: bool) -> None:
        """Record whether an outage is confirmed. The failure that has led to that is the outage's."""
        if is_down and not self.is_in_outage:
            is_failing, earlier = self._latest.endswith("x"), self._failures
            is_part = earlier and (is_failing or now_boot - earlier[-1].last_boot < interval_s / 2)
            self._failures, self.recent = earlier[:-1] if is_part else earlier, UNSET
            if self._failures:
                self._sum_up(interval_s, now_boot)
        self.is_in_outage = is_down

    def forget(self) -> None:
        """Drop all failures so far. One that goes on is not counted either."""
        ongoing = len(self._latest) - len(self._latest.rstrip("x"))
        self._latest = ("x" * ongoing).rjust(len(self._latest))
        self._failures, self.recent = (), UNSET
