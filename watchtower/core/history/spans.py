"""Sets of seconds that only grow: the form in which peers keep and exchange the cluster's uptime history.

Merging is set union, so peers that have received the same spans hold the same history, in whatever order and
however often they came. core/history/uptime.py reads it.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from enum import IntEnum
from itertools import islice, takewhile
from typing import Annotated, Final

from msgspec import Meta, Struct

DAY_S: Final = 86_400
KEPT_S: Final = 92 * DAY_S
"""This counts monitored time, so that a clock that jumps years ahead deletes nothing."""
SPANS_MAX: Final = 2_000_000
"""A span takes 24 bytes. Beyond this the oldest days are dropped."""
PAGE_SPANS: Final = 2_000
CLUSTER: Final = ""
"""The name in the layers that are not about one service."""

Second = Annotated[int, Meta(ge=0, le=2**40)]
Span = tuple[Second, Second]
"""A range of Unix seconds that includes its start and excludes its end."""


class Layer(IntEnum):
    """What a span says. A service is up where it is CONFIGURED and WATCHED, and in none of the layers before.

    The numbers are stored and sent. Pages come in this order, so a transfer that breaks off leaves time
    without data, and not an outage that looks like uptime.
    """

    REMOVED = 0
    MAINTENANCE = 1
    DOWN = 2
    DEGRADED = 3
    PARTIAL = 4
    UNKNOWN = 5
    SAMPLE = 6
    CONFIGURED = 7
    WATCHED = 8
    INTERNAL = 9
    """Of the time in DEGRADED or PARTIAL, that which customers could not notice."""


class SpanRow(Struct, frozen=True, array_like=True):
    """Consecutive spans of one layer and service."""

    layer: Layer
    name: Annotated[str, Meta(max_length=200)]
    spans: list[Span]


class Cursor(Struct, frozen=True):
    """A reader has everything up to version `since`.

    Between two pages, `until` is the version at the first page, and `after` the layer, name and start of the
    last span sent. The archive of incidents has only a version there, in place of the start.
    """

    since: int = 0
    until: int = 0
    after: tuple[int, str, int] | None = None


class Spans:
    """Spans by layer and service. `version` counts the changes; nothing before `horizon` is kept."""

    def __init__(self) -> None:
        self.version = 0
        self.horizon = 0
        self.count = 0
        # Start, end and version of each span, flat. Versions ascend within an array, and by their last one
        # from array to array, so finding what changed costs nothing for what did not.
        self._layers: dict[Layer, dict[str, array[int]]] = {layer: {} for layer in Layer}
        self._sorted: dict[Layer, list[str]] = {}
        """All names of a layer, until one is added or dropped."""

    def add(self, layer: Layer, name: str, spans: Sequence[Span]) -> None:
        """Add seconds. The version stays if all of them were known."""
        named = self._layers[layer]
        flat = named.get(name) or array("q")
        if flat and len(spans) == 1 and flat[-3] <= spans[0][0] <= flat[-2]:
            # Every failing service extends its last span in each step, here and by the rows of each peer.
            if spans[0][1] <= flat[-2]:
                return
            flat[-2], flat[-1] = spans[0][1], self.version + 1
        else:
            new = union((max(start, self.horizon), end) for start, end in spans)
            if not new:
                return
            first = 3 * bisect_left(memoryview(flat)[1::3], new[0][0])
            old = _pairs(flat[first:])
            merged = union(old + new) if old else new
            if merged == old:
                return
            self.count += len(merged) - len(old)
            flat[first:] = array("q", [number for span in merged for number in (*span, self.version + 1)])
        self.version += 1
        if named.pop(name, None) is None:
            self._sorted.pop(layer, None)
        named[name] = flat

    def copy(self) -> Spans:
        """A copy for another thread: an array that is being read cannot grow."""
        other = copy(self)
        other._sorted = {}  # noqa: SLF001 - of this class
        other._layers = {  # noqa: SLF001 - of this class
            layer: {name: flat[:] for name, flat in named.items()} for layer, named in self._layers.items()
        }
        return other

    def merge(self, rows: Iterable[SpanRow]) -> None:
        """Add the rows of another peer, or of the file."""
        for row in rows:
            self.add(row.layer, row.name, row.spans)

    def within(self, layer: Layer, name: str, start: int = 0, end: int = 2**40) -> list[Span]:
        """The spans between two times, cut to fit."""
        flat = self._layers[layer].get(name)
        if flat is None or end <= start or flat[-2] <= start:
            return []
        if len(flat) == 3:  # the most common case, queried for every service on a page
            return [(max(flat[0], start), min(flat[1], end))] if flat[0] < end else []
        view = memoryview(flat)
        found = _pairs(flat[3 * bisect_right(view[1::3], start) : 3 * bisect_left(view[::3], end)])
        if found:
            found[0] = (max(found[0][0], start), found[0][1])
            found[-1] = (found[-1][0], min(found[-1][1], end))
        return found

    def count_in(self, layer: Layer) -> int:
        """The number of spans in one layer."""
        return sum(map(len, self._layers[layer].values())) // 3

    def changed(self, layer: Layer, since: int) -> Iterator[str]:
        """The names whose spans changed after version `since`."""
        named = self._layers[layer]
        return takewhile(lambda name: named[name][-1] > since, reversed(named))

    def page(self, cursor: Cursor, limit: int = PAGE_SPANS) -> tuple[list[SpanRow], Cursor]:
        """At most `limit` spans that the reader may be missing, and its next cursor."""
        until = cursor.until if cursor.after else self.version
        after = cursor.after or (-1, "", 0)
        rows: list[SpanRow] = []
        for layer in (layer for layer in Layer if layer >= after[0]):
            names = self._names_to_page(layer, cursor.since)
            for name in names[bisect_left(names, after[1]) if layer == after[0] else 0 :]:
                flat = self._layers[layer][name]
                if flat[-1] <= cursor.since:
                    continue
                first = bisect_right(memoryview(flat)[2::3], cursor.since)
                if (layer, name) == after[:2]:
                    first = max(first, bisect_right(memoryview(flat)[::3], after[2]))
                if spans := _pairs(flat[3 * first : 3 * (first + limit)]):
                    rows.append(SpanRow(layer, name, spans))
                    limit -= len(spans)
                    if not limit:
                        return rows, Cursor(cursor.since, until, (layer, name, spans[-1][0]))
        return rows, Cursor(until)

    def _names_to_page(self, layer: Layer, since: int) -> list[str]:
        """Sorted names that include the `changed` ones. Many pages of them share one list of all names."""
        names = list(islice(self.changed(layer, since), PAGE_SPANS))
        if len(names) < PAGE_SPANS:
            return sorted(names)
        if layer not in self._sorted:
            self._sorted[layer] = sorted(self._layers[layer])
        return self._sorted[layer]

    def trim(self, spans_max: int = SPANS_MAX) -> None:
        """Drop the days beyond KEPT_S, or else the oldest one if there are too many spans."""
        watched = self.within(Layer.WATCHED, CLUSTER)
        horizon, left_s = self.horizon, KEPT_S
        for start, end in reversed(watched):
            if end - start >= left_s:
                horizon = (end - left_s) // DAY_S * DAY_S
                break
            left_s -= end - start
        if watched and self.count > spans_max:
            # Search all layers, because during a refill the WATCHED spans have not arrived yet.
            oldest = min(flat[0] for named in self._layers.values() for flat in named.values())
            horizon = max(horizon, min(oldest + DAY_S, watched[-1][1]))
        if horizon > self.horizon:
            self._drop_before(horizon)

    def _drop_before(self, horizon: int) -> None:
        self.horizon = horizon
        self._sorted = {}
        self.version += 1
        for named in self._layers.values():
            for name, flat in list(named.items()):
                expired = bisect_right(memoryview(flat)[1::3], horizon)
                self.count -= expired
                del flat[: 3 * expired]
                if flat:
                    flat[0] = max(flat[0], horizon)
                else:
                    del named[name]


def _pairs(flat: array[int]) -> list[Span]:
    if len(flat) == 3:  # the latest span of a failing service, for each reader in each step
        return [(flat[0], flat[1])]
    return list(zip(flat[::3], flat[1::3], strict=True))


def union(spans: Iterable[Span]) -> list[Span]:
    """The same seconds as sorted spans that do not touch."""
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            if end > merged[-1][1]:
                merged[-1] = (merged[-1][0], end)
        elif start < end:
            merged.append((start, end))
    return merged


def split(spans: Sequence[Span], by: Sequence[Span]) -> tuple[list[Span], list[Span]]:
    """The parts of `spans` inside and outside of `by`. All four are sorted and without overlaps."""
    inside: list[Span] = []
    outside: list[Span] = []
    place, count = 0, len(by)
    for start, end in spans:
        at = start
        while place < count and by[place][0] < end:
            low, high = by[place]
            if low > at:
                outside.append((at, low))
                at = low
            if high > end:
                inside.append((at, end))
                at = end
                break
            if high > at:
                inside.append((at, high))
                at = high
            place += 1
        if at < end:
            outside.append((at, end))
    return inside, outside
