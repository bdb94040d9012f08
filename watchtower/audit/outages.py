"""Past outages as evidence: which ones count, and which the map explains. Pure."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain
from statistics import median_low
from typing import Final

from msgspec import Struct

from watchtower.core.dependencies.dependency_map import DependencyMap
from watchtower.core.formatting import listed, utc
from watchtower.core.history.spans import DAY_S, Span, union
from watchtower.core.history.uptime import DAYS_MAX, Uptime, detection_s
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Service, Settings

TOGETHER_MIN: Final = 3
TOGETHER_SHARE: Final = 0.8
"""A service follows another if it shares at least this part of the other's outages, and TOGETHER_MIN."""
FLAP_INTERVALS: Final = 20
"""A service that fails again within this many probes is still in the same outage."""
INTERVAL_MAX_S: Final = 900
"""With rarer probes, the start of an outage is too vague to be compared."""
OUTAGES_MAX: Final = 750_000
"""With more outages, fewer days are read, which bounds time and memory."""
FAILS_LATER_S: Final = 300
"""A service may live on its open connections and caches for this long after its cause has failed."""
BY_CHANCE_MAX: Final = 0.01
"""The number of findings per audit that independent failures may be expected to produce."""
BACKENDS: Final = frozenset(
    {"redis", "postgres", "mysql", "mongodb", "amqp", "mqtt", "rds", "elasticache", "nat", "icmp"}
)
"""The probes of databases, brokers and hosts, which call no application."""
_DATES_MAX: Final = 5
_ABOVE_AVERAGE: Final = 4
_DAYS_MIN: Final = 5
_WEEKS_ENOUGH: Final = 5
_WEEK_S: Final = 7 * DAY_S
_SAME_HOURS_S: Final = 3 * 3_600
"""Recurring work starts within this range, which leaves room for daylight saving time."""
_DAYLIGHT_SAVING_S: Final = 3_600
_SERIES_MAX: Final = 3
"""This many outages within those hours can each recur, as when a job stops a service twice."""
_UNUSUAL_SHARE: Final = 0.1
_ON_TIME_S: Final = 1_200
_TIMES_USUAL: Final = 6
"""An outage belongs to a series if it is off by at most _ON_TIME_S, or this many times what is usual."""


class Record(Struct, kw_only=True, gc=False):
    """The past of one service. All lists are sorted.

    `failures`: all its downtime. `down`: the same, in which flapping is one outage.
    `outages`: those of `down` that were observed from start to end, and not planned.
    `unexplained`: those of them for which no cause is known. `excluded`: the time that says nothing.
    `detection_s`: it may miss a shorter failure.
    `margin_s`: how much later than another service it may show the same event.
    """

    name: str
    kind: str
    interval_s: float
    detection_s: float
    margin_s: int
    observed_s: int
    failures: list[Span]
    down: list[Span]
    outages: list[Span]
    unexplained: list[Span]
    excluded: list[Span]


class Following(Struct, frozen=True):
    """`follower` has failed with another service. `shared` maps the outages of that one to its own."""

    follower: Record
    shared: dict[Span, Span]

    def mark_explained(self) -> None:
        """Keep the follower's shared outages out of further findings."""
        own = set(self.shared.values())
        self.follower.unexplained = [one for one in self.follower.unexplained if one not in own]


def days_read(uptime: Uptime) -> int:
    """How far back the outages are compared."""
    return min(DAYS_MAX, DAYS_MAX * OUTAGES_MAX // max(uptime.down_count, 1))


def records_of(settings: Settings, uptime: Uptime, experiments: list[Span]) -> dict[str, Record]:
    """The record of each service whose outages can be compared. `find_unexplained` completes them."""
    services = [
        one for one in settings.watched if one.kind != "heartbeat" and one.interval_s <= INTERVAL_MAX_S
    ]
    window_s = days_read(uptime) * DAY_S
    return {one.name: _record(one, uptime, experiments, window_s) for one in services}


def find_unexplained(records: dict[str, Record], graph: DependencyMap) -> None:
    """Set `unexplained` to the outages for which the map has no cause."""
    causes = _UnmetNeeds(graph, records)
    for record in records.values():
        record.unexplained = causes.unexplained(record)


def _record(service: Service, uptime: Uptime, experiments: list[Span], window_s: int) -> Record:
    seen_after_s = detection_s(service)
    margin_s = math.ceil(max(2 * service.interval_s, seen_after_s))
    spans, excluded = uptime.downtime(service.name, window_s)
    down = _bridged(spans, FLAP_INTERVALS * service.interval_s)
    observed_s = excluded[-1][1] - sum(end - start for start, end in excluded)
    # Whatever is down when monitoring or maintenance begins or ends would seem to fail at the same moment.
    outages = [
        one
        for one in down
        if not overlapping(excluded, one[0] - margin_s, one[1])
        and not (experiments and overlapping(experiments, one[0] - margin_s, one[0]))
    ]
    return Record(
        name=service.name,
        kind=service.kind,
        interval_s=service.interval_s,
        detection_s=seen_after_s,
        margin_s=margin_s,
        observed_s=observed_s,
        failures=spans,
        down=down,
        outages=_without_restarts(outages, spans, observed_s),
        unexplained=[],
        excluded=excluded,
    )


def _bridged(spans: Iterable[Span], gap_s: float) -> list[Span]:
    merged: list[Span] = []
    for span in spans:
        if merged and span[0] - merged[-1][1] < gap_s:
            merged[-1] = (merged[-1][0], span[1])
        else:
            merged.append(span)
    return merged


def _without_restarts(outages: list[Span], failures: Sequence[Span], observed_s: int) -> list[Span]:
    """Omit the outages that recur each day or each week: maintenance that nobody has declared."""
    days = max(_DAYS_MIN, observed_s // DAY_S // 3)  # a rare probe misses a short restart on many nights
    weeks = max(TOGETHER_MIN, min(_WEEKS_ENOUGH, observed_s // _WEEK_S // 2 + 1))
    others = _without_series(_without_series(outages, DAY_S, days), _WEEK_S, weeks)
    if len(failures) == len(outages) or len(others) == len(outages):
        return others
    # A failure soon after a restart was joined to it. Unless that is usual, it is an outage of its own.
    restarts, after = set(outages).difference(others), []
    for start, end in restarts:
        at = bisect_left(failures, (start + 1,))
        if at < len(failures) and failures[at][0] < end:
            after.append((failures[at][0], end))
    return others if len(after) > max(1, _UNUSUAL_SHARE * len(restarts)) else sorted(others + after)


def _without_series(outages: list[Span], period_s: int, periods: int) -> list[Span]:
    """Omit what begins at the same time in `periods` periods. Other outages at about that hour remain."""
    # A service that fails all the time does so at every hour, so the range has to stand out.
    count = max(periods, _ABOVE_AVERAGE * len(outages) * _SAME_HOURS_S // period_s)
    for _ in range(_SERIES_MAX):
        if len(outages) < count:
            break
        ranges = _at_the_same_hours(outages, count, period_s, periods)
        series = {one for some in ranges for one in _one_a_period(some, period_s)}
        if not series:
            break
        outages = [one for one in outages if one not in series]
    return outages


def _at_the_same_hours(outages: Sequence[Span], count: int, period_s: int, periods: int) -> list[list[Span]]:
    """For each time of the period at which `count` outages in `periods` periods began, those in order."""
    ordered = sorted(outages, key=lambda one: one[0] % period_s)
    times = [start % period_s for start, _ in ordered]
    # The second round is for a range that spans the end of the period.
    ordered, times = ordered * 2, times + [one + period_s for one in times]
    ranges, last_end = list[Span](), 0
    for at in range(len(outages)):
        if times[at + count - 1] - times[at] > _SAME_HOURS_S:
            continue
        end = bisect_right(times, times[at] + _SAME_HOURS_S)
        some = ordered[at:end] if end > last_end else ()
        if len({(start - times[at]) // period_s for start, _ in some}) >= periods:
            ranges.append((at, end))
        last_end = end
    return [ordered[at:end] for at, end in _bridged(ranges, 0)]


def _one_a_period(outages: Sequence[Span], period_s: int) -> Iterator[Span]:
    """The outage of each period that is closest to the usual time, unless it is unusually far from it."""
    usual = outages[len(outages) // 2][0]
    closest: dict[int, tuple[int, int, Span]] = {}
    for one in outages:
        period, rest_s = divmod(one[0] - usual + period_s // 2, period_s)
        off_s = abs(rest_s - period_s // 2)
        entry = min(off_s, abs(off_s - _DAYLIGHT_SAVING_S)), off_s, one
        closest[period] = min(closest.get(period, entry), entry)
    off_max_s = max(_ON_TIME_S, _TIMES_USUAL * median_low(off_s for _, off_s, _ in closest.values()))
    return (one for least_s, _, one in closest.values() if least_s <= off_max_s)


def beginning_at(spans: Sequence[Span], start: int, within_s: int) -> Span | None:
    """The first of the sorted `spans` that begins within `within_s` of `start`."""
    at = bisect_left(spans, (start - within_s,))
    return spans[at] if at < len(spans) and spans[at][0] <= start + within_s else None


def overlapping(spans: Sequence[Span], start: int, end: int) -> Span | None:
    """The last of the sorted `spans` that touches the time from `start` to `end`."""
    at = bisect_left(spans, (end + 1,))
    return spans[at - 1] if at and spans[at - 1][1] >= start else None


def unmet(need: Need, down: Iterable[Sequence[Span]]) -> list[Span]:
    """When too few members of `need` were left, given when each was down."""
    return _covered(down, len(need.names) - need.at_least + 1)


def _covered(lists: Iterable[Sequence[Span]], count: int) -> list[Span]:
    """The seconds that are in at least `count` of the lists."""
    changes = defaultdict[int, int](int)
    for start, end in chain.from_iterable(lists):
        changes[start] += 1
        changes[end] -= 1
    found, depth, since = [], 0, 0
    for second in _sorted_by_day(changes):
        before, depth = depth, depth + changes[second]
        if before < count <= depth:
            since = second
        elif depth < count <= before:
            found.append((since, second))
    return found


def _sorted_by_day(seconds: Iterable[int]) -> Iterator[int]:
    """Sort in pieces: one large sort holds the interpreter's lock, for which a peer's alerts would wait."""
    days = defaultdict[int, list[int]](list)
    for second in seconds:
        days[second // DAY_S].append(second)
    for day in sorted(days):
        yield from sorted(days[day])


class _UnmetNeeds:
    """Finds the outages that began while a service was down that the map says is needed."""

    def __init__(self, graph: DependencyMap, records: dict[str, Record]) -> None:
        self._graph, self._records = graph, records
        self._down: dict[str, list[Span]] = {}
        self._unmet: dict[Need, list[Span]] = {}

    def unexplained(self, record: Record) -> list[Span]:
        """The outages of `record` without such a cause."""
        left, later_s = record.outages, record.margin_s + FAILS_LATER_S
        for need in self._graph.hard_needs(record.name):
            if left and (times := self._times_unmet(need)):
                left = [one for one in left if not overlapping(times, one[0] - later_s, one[0])]
        return left

    def _times_unmet(self, need: Need) -> list[Span]:
        if need not in self._unmet:
            self._unmet[need] = unmet(need, map(self._times_down, need.names))
        return self._unmet[need]

    def _times_down(self, name: str) -> list[Span]:
        if name not in self._down:
            own = _backdated(self._records[name]) if name in self._records else []
            self._down[name] = union(chain(own, *map(self._times_unmet, self._graph.hard_needs(name))))
        return self._down[name]


class SharedCauses:
    """The components, zones, providers and accounts, which have no history.

    One counts as down when nearly all services that require it were. Otherwise one provider for all services
    would explain everything.
    """

    def __init__(self, graph: DependencyMap, records: dict[str, Record]) -> None:
        self._graph = graph
        self._down: dict[str, list[Span]] = {}
        self._dependents = defaultdict[str, list[Record]](list)
        for record in records.values():
            for name in graph.required_by(record.name):
                if name not in records and not name.startswith("person:"):
                    self._dependents[name].append(record)

    def explaining(self, names: Iterable[str], outages: Collection[Span]) -> set[str]:
        """Those that all of `names` require, and that were down in most of their joint `outages`."""
        common = set.intersection(*map(self._graph.required_by, names))
        return {
            cause
            for cause in common
            if cause in self._dependents
            and 2 * sum(bool(overlapping(self._times_down(cause), *one)) for one in outages) > len(outages)
        }

    def _times_down(self, cause: str) -> list[Span]:
        if cause not in self._down:
            records = self._dependents[cause]
            self._down[cause] = _covered(map(_backdated, records), math.ceil(TOGETHER_SHARE * len(records)))
        return self._down[cause]


def _backdated(record: Record) -> list[Span]:
    return _bridged(((start - record.margin_s, end) for start, end in record.down), 1)


def may_overlap_by_chance(first: Record, second: Record, count: int, pairs: int) -> bool:
    """Whether one of `pairs` such pairs might be down together `count` times, though independent."""
    exposed_s = sum(
        len(other.outages) * sum(end - start + one.margin_s for start, end in one.outages)
        for one, other in ((first, second), (second, first))
    )
    mean = exposed_s / max(first.observed_s, second.observed_s, DAY_S)
    # The tail of a Poisson distribution is at most mean^count / count!.
    return count * math.log(mean) - math.lgamma(count + 1) > math.log(BY_CHANCE_MAX / pairs)


def least_count(found: Iterable[Following]) -> str:
    """How many outages each of the followers has shared, as in `at least 3`."""
    counts = {len(one.shared) for one in found}
    return f"at least {min(counts)}" if len(counts) > 1 else str(min(counts))


def dates(walls: Iterable[float]) -> str:
    """The latest of these times, as the evidence of an inference."""
    latest = sorted(walls, reverse=True)
    return listed([utc(wall, "%Y-%m-%d %H:%M") for wall in latest[:_DATES_MAX]], _DATES_MAX, len(latest))
