"""Judges a cell by what channel and watchdog have received. Times count from the start of the outage."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from host_faults.hosts import HEALTHY, PING_EVERY_S
from host_faults.table import ALL, ONE, Cell

ALERT_S = 60.0
CAUSE_S = 90.0
LAST_PING_S = 120.0
"""The product waits a minute before it calls a channel dead."""
SILENCE_S = 3.0 * PING_EVERY_S
"""Pings have stopped when none has come for so long."""
WATCH_S = 45.0
"""A second alert, or a false one, would come after the 30 s of `cluster.without_quorum.after`."""
_ERROR_NUMBER = re.compile(r"errno|\bE(AI_[A-Z]+|IO|MFILE|NOMEM|AGAIN|PIPE|CONN[A-Z]+)\b", re.IGNORECASE)
_ALARMS = ("firing", "worsened", "missed")


@dataclass(frozen=True)
class Message:
    """What the webhook has received."""

    at_s: float
    body: dict[str, Any]

    @property
    def lines(self) -> list[str]:
        """Subject and text."""
        return [self.body["title"], *self.body["message"].splitlines()]

    @property
    def alarms(self) -> set[str]:
        """The subjects of which it says that they are in trouble."""
        found = {one["service"] for one in self.body["members"] if one["kind"] in _ALARMS}
        if self.body["incident"] and self.body["kind"] in _ALARMS:
            found.add(self.body["incident"]["service"])
        return found

    @property
    def is_unconfirmed(self) -> bool:
        """Whether it was sent without a majority."""
        return self.body["kind"] == "notice"


@dataclass(frozen=True)
class Seen:
    """All that is known of a cell at `now_s`."""

    now_s: float
    leader: str
    far: str
    failing: Sequence[str]
    messages: Sequence[Message]
    pings_s: Sequence[float]
    around_proxy: int = 0
    """How many messages and pings did not come through the configured proxy."""


@dataclass
class Result:
    """An entry of the table. The cell has passed if it has no violations."""

    alert_s: float | None = None
    """When the last of the failing services was alerted."""
    is_unconfirmed: bool = False
    last_ping_s: float | None = None
    """Set if the pings have stopped."""
    cause: str = ""
    violations: list[str] = field(default_factory=list)


def judge(cell: Cell, seen: Seen, *, is_quick: bool = False) -> Result | None:
    """The result; None while it can still change.

    A peer that sends a message about the monitoring is hindered, so the cause must be named. A quick cell
    does not conclude that, as a busy machine hinders peers too, and does not wait for a second alert.
    """
    firsts = [next((one for one in seen.messages if name in one.alarms), None) for name in seen.failing]
    result = Result(cause=_cause(cell, seen), violations=list(_violations(cell, seen)))
    last_ping_s = max(seen.pings_s, default=0.0)
    if seen.now_s - last_ping_s >= SILENCE_S:
        result.last_ping_s = max(last_ping_s, 0.0)
        if cell.where == ONE and not is_quick:
            result.violations.append("the pings stop although two peers are healthy")
    if all(firsts):
        result.alert_s = max(one.at_s for one in firsts)
        result.is_unconfirmed = any(one.is_unconfirmed for one in firsts)
    if result.alert_s is not None and result.alert_s <= ALERT_S:
        watch_s = 0.0 if is_quick else WATCH_S
        if not result.cause and (cell.expected.hinders or (not is_quick and _about_monitoring(seen))):
            result.violations.append("no message names the cause")
            watch_s = CAUSE_S
        return result if seen.now_s >= watch_s else None
    if seen.now_s <= ALERT_S:
        return None
    if cell.expected.has_way_out:
        result.violations.append(f"no alert within {ALERT_S:.0f} s")
    elif last_ping_s > LAST_PING_S:
        result.violations.append("no alert in time, and the pings go on")
    elif result.last_ping_s is None:
        return None
    return result


def _about_monitoring(seen: Seen) -> list[Message]:
    """The notices without a majority, and the alerts about peers, the cluster and channels."""
    services = {*seen.failing, *HEALTHY}
    return [one for one in seen.messages if one.is_unconfirmed or one.alarms - services]


def _cause(cell: Cell, seen: Seen) -> str:
    """The first line that names the fault. The alert of a healthy service names none truly."""
    pattern = cell.expected.cause.format(leader=seen.leader, far=seen.far)
    lines = (line for one in _about_monitoring(seen) for line in one.lines)
    return next((line.strip() for line in lines if re.search(pattern, line, re.IGNORECASE)), "")


def _violations(cell: Cell, seen: Seen) -> Iterator[str]:
    if false := sorted({name for one in seen.messages for name in one.alarms if name in HEALTHY}):
        yield f"false alarm about {' and '.join(false)}"
    if _has_second_alert(cell, seen):
        yield "a second alert"
    if seen.around_proxy:
        yield "sent around the proxy"
    if any(_ERROR_NUMBER.search(line) for one in seen.messages for line in one.lines):
        yield "a raw error number"


def _has_second_alert(cell: Cell, seen: Seen) -> bool:
    """With a healthy majority none is allowed. Else a marked repeat is, and one unconfirmed.

    Peers that all reach no other send one unconfirmed alert each.
    """
    is_strict = cell.where == ONE and not cell.expected.is_isolated
    is_apart = cell.where == ALL and cell.expected.is_isolated
    counts = Counter(
        (name, is_strict or one.is_unconfirmed, is_apart and one.body["delivery"]["peer"])
        for one in seen.messages
        if is_strict or not one.body["delivery"]["may_repeat"]
        for name in one.alarms.intersection(seen.failing)
    )
    return any(count > 1 for count in counts.values())
