"""The cases in which a checker accepts what its rule forbids.

Invariant: an exemption applies only from the beginning of a recorded cause until `after_s` past its end. A
checker asks for it only when the rule is broken, so its count says how often it was used. Each is needed by a
plan in seeds/, which names it in a line `needs`.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, unique

from msgspec import Struct

Span = tuple[float, float]


@unique
class Exemption(Enum):
    """For how many seconds each outlasts its cause, and that cause."""

    # A message may be late.
    PERMANENT_ERROR = 300, "a channel with a fallback has answered with a permanent error"
    HOURLY_LIMIT = 3600, "the channel has reached its hourly limit: a minute if critical, otherwise five"
    TOO_FEW_PEERS = 0, "too few healthy peers may probe the service"
    SLOW_RESOLVER = 0, "slow lookups make the probes of a name inconclusive"
    OLD_CLAIM = 60, "an earlier message was claimed by a peer that died, or before the sender restarted"

    # A message may be missing.
    FLAPPING = 0, "the service may keep failing, so that its end waits"
    UNCERTAIN_ALERT = 60, "a fault during the outage leaves it unknown whether its alert has arrived"
    LOST_DISK = 3600, "the peer that alone knew of an outage or a message has lost its disk"
    UNCERTAIN_REPLY = 60, "after a fault, a bot that cannot read its channel does not repeat a reply"
    REJECTED_EDIT = 0, "the channel answers an edit or a reply with a permanent error"

    # A message may be repeated.
    LOST_MAJORITY = 30, "a peer had no majority, so the ledger may not know what the channel shows"
    LOST_ANSWER = 150, "the channel's answer to the earlier copy was lost"
    UNRECORDED_DELIVERY = 150, "a fault kept the earlier sender from recording the delivery"
    FAILED_SEARCH = 10, "the channel did not answer the search for the earlier copy"

    # A message or an incident may be unwanted.
    UNKNOWN_CAUSE = 30, "a fault of a peer can keep the cause from being confirmed, or alerted"
    LAST_RESORT = 60, "the first channel fails, so any other may get its unconfirmed messages"
    FALSE_RECOVERY = 150, "a peer without a majority saw a recovery, which ends an acknowledgement"
    WRONG_CLOCK = 40, "a wall clock is wrong, or a peer still goes by it"
    STARTED_WITH_WRONG_CLOCK = 70, "a peer has started with a wrong clock, and is not outvoted yet"
    LATE_COMMIT = 15, "the opening of an incident was proposed in time, and a fault delays its commit"
    ALERTER_IS_UNHEALTHY = 10, "the alerter's own probes or host have a fault"
    CRASH_LOOP = 600, "the peer has started often enough to be reported as crashing"

    def __init__(self, after_s: float, cause: str) -> None:
        self.after_s = after_s
        self.cause = cause

    @property
    def label(self) -> str:
        """Its name in plans and reports."""
        return self.name.lower().replace("_", "-")


BY_LABEL = {exemption.label: exemption for exemption in Exemption}


class Delay(Struct, frozen=True):
    """Up to `limit_s` of the seconds that an exemption covers do not count towards a deadline."""

    exemption: Exemption
    causes: Sequence[Span]
    limit_s: float = math.inf


class Exemptions:
    """Grants the exemptions of one run, except those with the labels in `denied`, and counts them."""

    def __init__(self, denied: Iterable[str] = ()) -> None:
        self._denied = {BY_LABEL[label] for label in denied}
        self.counts: Counter[str] = Counter()

    def grant(self, exemption: Exemption, at: float, causes: Iterable[Span]) -> bool:
        """Count the exemption if one of its causes covers the time `at`, and return whether one does."""
        return self.grant_during(exemption, (at, at), causes)

    def grant_during(self, exemption: Exemption, period: Span, causes: Iterable[Span]) -> bool:
        """Like `grant`, for something that has happened at an unknown time within the period."""
        is_covered = self._covers(exemption, period, causes)
        if is_covered:
            self.counts[exemption.label] += 1
        return is_covered

    def overdue_at(self, seconds: Sequence[float], allowed_s: float, delays: Iterable[Delay]) -> float | None:
        """The second that exceeds `allowed_s`, if any, after the delays have been granted in their order."""
        delays = iter(delays)
        while len(seconds) > allowed_s:
            delay = next(delays, None)
            if delay is None:
                return seconds[int(allowed_s)]
            covered = [at for at in seconds if self._covers(delay.exemption, (at, at), delay.causes)]
            if granted := set(covered[: round(min(len(covered), delay.limit_s))]):
                self.counts[delay.exemption.label] += 1
                seconds = [at for at in seconds if at not in granted]
        return None

    def _covers(self, exemption: Exemption, period: Span, causes: Iterable[Span]) -> bool:
        if exemption in self._denied:
            return False
        for since, until in causes:
            if until == math.inf:
                raise ValueError(f"a cause of {exemption.label} never ends")
            if since <= period[1] and period[0] <= until + exemption.after_s:
                return True
        return False


def report(counts: Sequence[Mapping[str, int]]) -> Iterator[str]:
    """How often each exemption has applied in these runs, and in how many of them."""
    for label in BY_LABEL:
        if used := [run[label] for run in counts if label in run]:
            seeds = f" in {len(used)} of {len(counts)} seeds" if len(counts) > 1 else ""
            yield f"  exemption {label}: {sum(used)}{seeds}"


def longer(spans: Iterable[Span], by_s: float) -> list[Span]:
    """The spans with later ends, for a cause whose end the peers need that long to see."""
    return [(since, until + by_s) for since, until in spans]
