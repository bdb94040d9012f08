"""Uptime according to the cluster: bars, percentages, outages and error budgets, read from spans.

Degraded and partial count as available. Maintenance, unknown and time without data count neither way.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, time, timedelta
from enum import StrEnum
from itertools import pairwise
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple, replace

from watchtower.core.history.months import Month
from watchtower.core.history.spans import CLUSTER, DAY_S, Layer, Span, Spans, split, union
from watchtower.core.rules.schedules import zone
from watchtower.core.settings import SERVICES_MAX, Service, Slo

DAYS_MAX: Final = 90
WINDOW_MAX_S: Final = DAYS_MAX * DAY_S
BRIDGED_S: Final = 300
"""An outage that continues after its service was paused for at most this long is still the same outage."""
BRIEF_S: Final = 30
"""Peers see an outage begin and end at different times. A milder status this brief beside it is no news."""
_VOTE_S: Final = 5
"""Time for a vote to reach the history."""
_HOUR_S: Final = 3_600
_CACHED_MAX: Final = 5 * SERVICES_MAX
_AXES_MAX: Final = 32
_MONTHS_MAX: Final = 12

Names = str | tuple[str, ...]
"""One service, or several that count as one: at each second the worst of them."""


class Status(StrEnum):
    """What the history says about a second."""

    UP = "up"
    PARTIAL = "partial"
    DEGRADED = "degraded"
    DOWN = "down"
    MAINTENANCE = "maintenance"
    UNKNOWN = "unknown"
    NO_DATA = "no_data"


LAYERS: Final = {
    Status.NO_DATA: Layer.REMOVED,
    Status.MAINTENANCE: Layer.MAINTENANCE,
    Status.DOWN: Layer.DOWN,
    Status.DEGRADED: Layer.DEGRADED,
    Status.PARTIAL: Layer.PARTIAL,
    Status.UNKNOWN: Layer.UNKNOWN,
}
"""Where peers recorded different things for a second, the first of these counts."""
_FAILING: Final = (Status.DOWN, Status.DEGRADED, Status.PARTIAL)
_WORST_FIRST: Final = (*_FAILING, Status.MAINTENANCE, Status.UP, Status.UNKNOWN)
_COLUMNS: Final = {status: column for column, status in enumerate(Status, 2)}
"""The place of each status among the fields of Period."""


class Period(Struct, frozen=True, gc=False, cache_hash=True):
    """A bar or a window: its seconds by status, in the order of Status. They add up to its length."""

    from_wall: int
    to_wall: int
    up_s: int = 0
    partial_s: int = 0
    degraded_s: int = 0
    down_s: int = 0
    maintenance_s: int = 0
    unknown_s: int = 0
    no_data_s: int = 0

    @property
    def status(self) -> Status:
        """The worst status in the period. It is unknown only if there is nothing else to show."""
        seconds = self.down_s, self.degraded_s, self.partial_s, self.maintenance_s, self.up_s, self.unknown_s
        for status, lasted_s in zip(_WORST_FIRST, seconds, strict=True):
            if lasted_s:
                return status
        return Status.NO_DATA

    @property
    def counted_s(self) -> int:
        """The time that the ratio is about."""
        return self.up_s + self.partial_s + self.degraded_s + self.down_s

    @property
    def ratio(self) -> float | None:
        """The share that was not down; None while too little is counted to represent the whole period."""
        length_s, counted_s = self.to_wall - self.from_wall, self.counted_s
        needed_s = min(length_s / 2, _HOUR_S if length_s < 2 * DAY_S else DAY_S)
        return (counted_s - self.down_s) / counted_s if counted_s and counted_s >= needed_s else None

    @property
    def percent(self) -> str:
        """The uptime like `99.98 %`, or `-`. It is rounded down, so `100 %` means that it was never down."""
        return "-" if self.ratio is None else self.percent_so_far

    @property
    def percent_so_far(self) -> str:
        """Like `percent`, however little time is counted; "" if none is."""
        if not self.counted_s:
            return ""
        hundredths = (self.counted_s - self.down_s) * 10_000 // self.counted_s
        return f"{hundredths / 100:.2f} %" if self.down_s else "100 %"


class Outage(Struct, frozen=True):
    """An unbroken time of being down, degraded or partial."""

    from_wall: int
    to_wall: int
    status: Status
    is_ongoing: bool


class MergedOutage(Outage, frozen=True):
    """A time of being down, or one of being degraded or partial, without a recovery in it.

    `unrecovered`: the services that have not been seen better since. If there are none, all were by
    `recovered_wall`. `has_worsened`: it ended because an outage began. `lead_s`: the length of a milder
    status just before it that is too brief to be listed.
    """

    recovered_wall: int
    unrecovered: tuple[str, ...]
    has_worsened: bool = False
    lead_s: int = 0


class Budget(Struct, frozen=True):
    """The downtime that an objective allows in its window, and what is left; negative when overspent."""

    slo: Slo
    period: Period
    allowed_s: float
    left_s: float
    left_ratio: float


class _Axis(Struct):
    """The edges of a row of bars, and the bars that were computed for it."""

    edges: Sequence[int]
    watched: list[Span]
    by_names: dict[Names, tuple[Period, ...]] = {}
    untroubled: dict[tuple[Span, ...], tuple[list[Span], tuple[Period, ...]]] = {}
    """For each set of configured spans: their monitored part, and the bars if the service was always up."""


class Uptime:
    """The history up to `as_of_wall`. It caches its answers: make a new one when the spans have changed."""

    def __init__(
        self,
        spans: Spans | None = None,
        as_of_wall: float = 0,
        timezone: str = "UTC",
        former_names: Mapping[str, tuple[str, ...]] | None = None,
    ) -> None:
        self._spans = spans or Spans()
        self.as_of_wall = int(as_of_wall)
        self.timezone = timezone
        self.former_names = {} if former_names is None else former_names
        """The former names of each service. Their history counts as that of the service."""
        self._axes: dict[tuple[str, int, int], _Axis] = {}
        self._cached = 0
        self._is_public = False

    @property
    def sample_until_wall(self) -> int:
        """The end of the history that was made up for a demo; 0 if there is none."""
        return max((end for _, end in self._spans.within(Layer.SAMPLE, CLUSTER)), default=0)

    def until(self, at_wall: float) -> Uptime:
        """The same history up to an earlier time."""
        return (
            Uptime(self._spans, at_wall, self.timezone, self.former_names)
            if at_wall < self.as_of_wall
            else self
        )

    def for_customers(self) -> Uptime:
        """The same history, in which a service was up while it had only internal warnings."""
        public = Uptime(self._spans, self.as_of_wall, self.timezone, self.former_names)
        public._is_public = True
        return public

    def internal_until_wall(self, name: str) -> int:
        """The end of the latest time in which the service had only internal warnings; 0 if there is none."""
        spans = (span for one in self._recorded_as(name) for span in self._spans.within(Layer.INTERNAL, one))
        return max((end for _, end in spans), default=0)

    def copy(self) -> Uptime:
        """The same history, which another thread may read while this one records."""
        return Uptime(self._spans.copy(), self.as_of_wall, self.timezone, self.former_names)

    @property
    def down_count(self) -> int:
        """How often any service has gone down."""
        return self._spans.count_in(Layer.DOWN)

    def downtime(self, name: str, window_s: float) -> tuple[list[Span], list[Span]]:
        """When a service was down, and all the time that counts neither way, samples and future included."""
        axis = self._window_axis(min(window_s, self.as_of_wall - self.sample_until_wall))
        down, counted = list[Span](), list[Span]()
        for one in self._recorded_as(name):
            down += self._spans.within(Layer.DOWN, one, axis.edges[0], self.as_of_wall)
            known = self._untroubled(one, axis)[0]
            for layer in (Layer.REMOVED, Layer.MAINTENANCE):
                if spans := self._spans.within(layer, one):
                    known = split(known, spans)[1]
            if spans := self._spans.within(Layer.UNKNOWN, one):
                known = split(known, split(spans, union(down))[1])[1]
            counted += known
        if name in self.former_names:
            down, counted = union(down), union(counted)
        return down, split([(0, 2**40)], counted)[1]

    def window(self, names: Names, window_s: float) -> Period:
        """The last `window_s` seconds."""
        return self._bars(names, self._window_axis(window_s))[0]

    def recent(self, names: Names, count: int = 48, step_s: int = 1_800) -> tuple[Period, ...]:
        """Bars of equal length, oldest first. The last one is still growing."""
        key, last = ("recent", count, step_s), (self.as_of_wall - 1) // step_s * step_s
        axis = self._axes.get(key) or self._axis(key, range(last - (count - 1) * step_s, last + 1, step_s))
        return self._bars(names, axis)

    def days(self, names: Names, count: int = DAYS_MAX) -> tuple[Period, ...]:
        """A bar for each calendar day in `timezone`, oldest first. A day may have 23 or 25 hours."""
        key = ("days", count, 0)
        return self._bars(names, self._axes.get(key) or self._axis(key, self._midnights(count)))

    def month(self, names: Names, month: Month) -> Period:
        """A calendar month in `timezone`, as far as it has passed."""
        return self._bars(names, self._months_axis(month, month))[0]

    def is_kept(self, month: Month) -> bool:
        """False once a part of the month has expired. Its figure could then leave out an outage."""
        return month.start_wall(self.timezone) >= self._spans.horizon

    def months(self, current: Month) -> list[Month]:
        """The `current` month, and the earlier ones that have data and are kept whole, newest first."""
        earlier = (current.plus(-ago) for ago in range(1, _MONTHS_MAX))
        return [
            current,
            *(one for one in earlier if self.is_kept(one) and self._months_axis(one, one).watched),
        ]

    def outages(self, names: Names, window_s: float = WINDOW_MAX_S, limit: int = 50) -> tuple[Outage, ...]:
        """The latest outages outside of maintenance, newest first. Each has one status."""
        return self._outages(names, self._window_axis(window_s), limit)

    def outages_in(self, names: Names, first: Month, last: Month, limit: int) -> tuple[Outage, ...]:
        """Like `outages`, cut to these months and those between them."""
        return self._outages(names, self._months_axis(first, last), limit)

    def _outages(self, names: Names, axis: _Axis, limit: int) -> tuple[Outage, ...]:
        by_status = self._worst(names, axis)
        found = sorted(((span, one) for one in _FAILING for span in by_status[one][-limit:]), reverse=True)
        return tuple(Outage(*span, status, span[1] == self.as_of_wall) for span, status in found[:limit])

    def merged_outages(
        self, services: Iterable[Service], window_s: float, limit: int
    ) -> tuple[MergedOutage, ...]:
        """Like `outages`, but merged where they adjoin or where a service was never better in between.

        Being down is never merged with a milder status. Each of the two has its own `limit`, so that
        warnings displace no outage.
        """
        axis = self._window_axis(window_s)
        parts = [one for service in services for one in self._failures(service, axis)]
        down = _joined(one for one in parts if one.status is Status.DOWN)
        milder = _outside(_joined(one for one in parts if one.status is not Status.DOWN), down)
        starts, ends = {one.from_wall for one in down}, {one.to_wall for one in down}
        listed, leads_s = list[MergedOutage](), dict[int, int]()
        for one in milder:
            length_s, has_worsened = one.to_wall - one.from_wall, one.to_wall in starts
            if length_s < BRIEF_S and not one.unrecovered and (has_worsened or one.from_wall in ends):
                leads_s[one.to_wall] = length_s
            else:
                listed.append(replace(one, has_worsened=has_worsened))
        outages = [replace(one, lead_s=leads_s.get(one.from_wall, 0)) for one in down[-limit:]]
        return tuple(sorted((*outages, *listed[-limit:]), key=lambda one: one.from_wall, reverse=True))

    def _failures(self, service: Service, axis: _Axis) -> Iterator[MergedOutage]:
        """The failing spans of one service. Each extends to the next one if that continues it."""
        name = service.name
        recorded = ((LAYERS[status], one) for status in _FAILING for one in self._recorded_as(name))
        if not any(self._spans.within(layer, one, axis.edges[0]) for layer, one in recorded):
            return
        by_status = self._worst(name, axis)
        failing = _without_brief_partials(
            sorted((span, status) for status in _FAILING for span in by_status[status])
        )
        _, paused = split(axis.watched, union(span for spans in by_status.values() for span in spans))
        ups = sorted(self._recoveries(service, axis))
        not_down = sorted((*ups, *(span[0] for span, status in failing if status is not Status.DOWN)))
        for place, ((start, end), status) in enumerate(failing, 1):
            better = not_down if status is Status.DOWN else ups
            after = bisect_left(better, end)
            better_wall = better[after] if after < len(better) else 0
            until, following = end, None
            if place < len(failing):
                (next_start, _), next_status = failing[place]
                paused_s = sum(b - a for a, b in split([(end, next_start)], paused)[0])
                if not 0 < better_wall <= next_start and paused_s <= BRIDGED_S:
                    until, following = next_start, next_status
            if following is Status.DOWN and status is not Status.DOWN:
                better_wall = until  # from here on, the outage says whether the service has recovered
            unrecovered = () if better_wall else (name,)
            yield MergedOutage(start, until, status, end == self.as_of_wall, better_wall, unrecovered)

    def _recoveries(self, service: Service, axis: _Axis) -> Iterator[int]:
        """When the service began to be up.

        After a start, a pause or a new name it counts as up until probes confirm a failure. So it has to stay
        up for as long as that can take.
        """
        unproven_s = detection_s(service)
        for name in self._recorded_as(service.name):
            known = self._untroubled(name, axis)[0]
            troubles, up = self._troubles(name, known, axis)
            starts = [start for start, _ in split(known, troubles.get(Status.NO_DATA, ()))[1]]
            failed_until = {end for status in _FAILING for _, end in troubles.get(status, ())}
            for start, end in up:
                if start in failed_until or end - starts[bisect_right(starts, start) - 1] > unproven_s:
                    yield start

    def _recorded_as(self, names: Names) -> list[str]:
        current = (names,) if isinstance(names, str) else names
        return [one for name in current for one in (name, *self.former_names.get(name, ()))]

    def budget(self, service: Service) -> Budget | None:
        """The error budget; None without an objective, or without any data in its window."""
        if service.slo is None:
            return None
        period = self.window(service.name, service.slo.window_s)
        if not period.counted_s:
            return None
        allowed_s = round((1 - service.slo.target) * service.slo.window_s, 4)
        left_s = round(allowed_s - period.down_s, 4)
        return Budget(service.slo, period, allowed_s, left_s, left_s / allowed_s)

    def _midnights(self, count: int) -> Iterator[int]:
        local = zone(self.timezone)
        today = datetime.fromtimestamp(self.as_of_wall - 1, local).date()
        for ago in reversed(range(count)):
            yield int(datetime.combine(today - timedelta(days=ago), time(), local).timestamp())

    def _window_axis(self, window_s: float) -> _Axis:
        key = ("window", 1, int(window_s))
        return self._axes.get(key) or self._axis(key, [self.as_of_wall - int(window_s)])

    def _months_axis(self, first: Month, last: Month) -> _Axis:
        start, end = first.start_wall(self.timezone), last.plus(1).start_wall(self.timezone)
        key, end = ("months", start, end), max(start, min(end, self.as_of_wall))
        return self._axes.get(key) or self._axis(key, [start], end)

    def _axis(self, key: tuple[str, int, int], starts: Iterable[int], end_wall: int | None = None) -> _Axis:
        if len(self._axes) >= _AXES_MAX or self._cached >= _CACHED_MAX:  # requests choose the windows
            self._axes, self._cached = {}, 0
        edges = (*starts, self.as_of_wall if end_wall is None else end_wall)
        axis = self._axes[key] = _Axis(edges, self._spans.within(Layer.WATCHED, CLUSTER, edges[0], edges[-1]))
        return axis

    def _bars(self, names: Names, axis: _Axis) -> tuple[Period, ...]:
        bars = axis.by_names.get(names)
        if bars is None:
            if isinstance(names, str) and names not in self.former_names:
                known, all_up = self._untroubled(names, axis)
                troubles, _ = self._troubles(names, known, axis)
                bars = _recounted(all_up, axis.edges, troubles, Status.UP)
            else:
                bars = _counted(axis.edges, self._worst(names, axis))
            axis.by_names[names] = bars
            self._cached += 1
        return bars

    def _untroubled(self, name: str, axis: _Axis) -> tuple[list[Span], tuple[Period, ...]]:
        configured = tuple(self._spans.within(Layer.CONFIGURED, name, axis.edges[0], axis.edges[-1]))
        if configured not in axis.untroubled:
            known, _ = split(axis.watched, configured)
            axis.untroubled[configured] = known, _counted(axis.edges, {Status.UP: known})
        return axis.untroubled[configured]

    def _troubles(
        self, name: str, up: list[Span], axis: _Axis
    ) -> tuple[dict[Status, list[Span]], list[Span]]:
        """The parts of `up` in which the service had another status, and the rest."""
        troubles: dict[Status, list[Span]] = {}
        for status, layer in LAYERS.items():
            if spans := self._spans.within(layer, name, axis.edges[0], axis.edges[-1]):
                if self._is_public and status in (Status.DEGRADED, Status.PARTIAL):
                    spans = split(spans, self._spans.within(Layer.INTERNAL, name, axis.edges[0]))[1]
                troubles[status], up = split(up, spans)
        return troubles, up

    def _worst(self, names: Names, axis: _Axis) -> dict[Status, list[Span]]:
        """When each status was the worst among the services."""
        pooled: dict[Status, set[Span]] = {status: set() for status in Status}
        for name in self._recorded_as(names):
            troubles, up = self._troubles(name, self._untroubled(name, axis)[0], axis)
            for status, spans in (*troubles.items(), (Status.UP, up)):
                pooled[status].update(spans)
        worst, left = dict[Status, list[Span]](), axis.watched
        for status in _WORST_FIRST:
            worst[status], left = split(left, union(pooled[status]))
        return worst


def detection_s(service: Service) -> float:
    """The longest time from a failure until the history shows it."""
    confirm = service.confirm
    return service.interval_s + confirm.failures * (service.timeout_s + confirm.recheck_s) + _VOTE_S


def _without_brief_partials(failing: list[tuple[Span, Status]]) -> list[tuple[Span, Status]]:
    """An outage is partial for a moment while most voters start over, as after a revision. It goes on."""
    brief = {
        span
        for (before, first), (span, status), (after, last) in zip(
            failing, failing[1:], failing[2:], strict=False
        )
        if (first, status, last) == (Status.DOWN, Status.PARTIAL, Status.DOWN)
        and after[0] - before[1] < BRIEF_S
    }
    return [(span, status) for span, status in failing if span not in brief]


def _joined(parts: Iterable[MergedOutage]) -> list[MergedOutage]:
    """The parts, merged where they overlap or adjoin, oldest first."""
    runs, until = list[list[MergedOutage]](), -1
    for part in sorted(parts, key=lambda one: one.from_wall):
        if part.from_wall > until:
            runs.append([])
        runs[-1].append(part)
        until = max(until, part.to_wall)
    return [_merged(run) for run in runs]


def _outside(milder: Sequence[MergedOutage], down: Sequence[MergedOutage]) -> Iterator[MergedOutage]:
    """The parts of `milder` in which no other service was down. Both are in order, and without overlaps."""
    starts = [one.from_wall for one in milder]
    spans = [(one.from_wall, one.to_wall) for one in milder]
    for start, end in split(spans, [(one.from_wall, one.to_wall) for one in down])[1]:
        whole = milder[bisect_right(starts, start) - 1]
        if end == whole.to_wall:
            yield replace(whole, from_wall=start)
        else:
            yield MergedOutage(start, end, whole.status, is_ongoing=False, recovered_wall=end, unrecovered=())


def _merged(parts: Sequence[MergedOutage]) -> MergedOutage:
    return MergedOutage(
        from_wall=parts[0].from_wall,
        to_wall=max(one.to_wall for one in parts),
        status=min((one.status for one in parts), key=_FAILING.index),
        is_ongoing=any(one.is_ongoing for one in parts),
        recovered_wall=max(one.recovered_wall for one in parts),
        unrecovered=tuple(dict.fromkeys(name for one in parts for name in one.unrecovered)),
    )


def _counted(edges: Sequence[int], by_status: Mapping[Status, list[Span]]) -> tuple[Period, ...]:
    empty = tuple(Period(start, end, no_data_s=end - start) for start, end in pairwise(edges))
    return _recounted(empty, edges, by_status, Status.NO_DATA)


def _recounted(
    bars: tuple[Period, ...], edges: Sequence[int], by_status: Mapping[Status, list[Span]], before: Status
) -> tuple[Period, ...]:
    """`bars` with the given seconds moved from the status `before` to theirs. Other bars are shared."""
    if not any(by_status.values()):
        return bars
    touched: dict[int, list[int]] = {}
    source = _COLUMNS[before]
    for status, spans in by_status.items():
        column = _COLUMNS[status]
        for start, end in spans:
            at, place = start, bisect_right(edges, start) - 1
            while at < end:
                until = min(end, edges[place + 1])
                fields = touched.get(place) or touched.setdefault(place, list(astuple(bars[place])))
                fields[source] -= until - at
                fields[column] += until - at
                at, place = until, place + 1
    changed = list(bars)
    for place, fields in touched.items():
        changed[place] = Period(*fields)
    return tuple(changed)


def sample_spans(
    troubles: Mapping[str, Iterable[tuple[Status, float, float]]],
    from_wall: float,
    to_wall: float,
    *,
    is_sample: bool = True,
) -> Spans:
    """A made-up history in which each service was up, except from and to the given times."""
    spans, whole = Spans(), [(int(from_wall), int(to_wall))]
    spans.add(Layer.WATCHED, CLUSTER, whole)
    spans.add(Layer.SAMPLE, CLUSTER, whole if is_sample else [])
    for name, listed in troubles.items():
        spans.add(Layer.CONFIGURED, name, whole)
        for status, start, end in sorted(listed):
            spans.add(LAYERS[status], name, [(int(start), int(min(end, to_wall)))])
    return spans
