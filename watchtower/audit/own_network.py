"""Finds the outages that may have been those of the peers' own network. Pure.

The history does not say why a probe failed. But when the peers lose their network, every service behind it
fails at once and returns at once. One service that stays up, or that returns later, shows another cause.
A brief outage is seen only by the probes that happen to fall into it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from statistics import median_low
from typing import Final, NamedTuple
from zlib import crc32

from watchtower.audit.hosts import Hosts
from watchtower.audit.outages import BACKENDS, Record, beginning_at, overlapping
from watchtower.core.history.spans import Span, union
from watchtower.core.settings import Settings

SERVICES_MIN: Final = 5
"""Fewer services fail all at once for many reasons."""
SHARE: Final = 0.9
"""Of many services, a few are always in an outage of their own that hides the common one."""
_FAILED_SHARE_MIN: Final = 0.05
"""An outage is found if this part of today's services existed at the time and saw it."""
_EXPECTED_SHARE_MIN: Final = 0.5
"""A brief outage is often over before the probe that fell into it is confirmed."""
_CONFIRMED_S: Final = 30
"""A failure may be recorded this long after it has ended."""
_SAMPLE_MAX: Final = 500
"""This many services, picked by a hash of their names, show what nearly all have done."""
_MAY_BE_NEEDED: Final = BACKENDS | {"tcp", "udp"}


def exclude_network_outages(records: Mapping[str, Record], settings: Settings, hosts: Hosts) -> list[Span]:
    """Take these outages out of the records, and return when they were."""
    times: list[Span] = []
    for names in _behind_one_network(records, settings, hosts):
        group = [one for one in records.values() if one.name in names]
        backends = [one for one in records.values() if one.kind in _MAY_BE_NEEDED and one.name not in names]
        found = [
            outage
            for outage in _general_outages(group, hosts)
            # All public sites also fail with their private database, which no uplink takes down.
            if not any(_has_outage(one, outage) for one in backends)
        ]
        if found:
            _exclude(group, union(found))
        times += found
    return union(times)


def _has_outage(record: Record, outage: Span) -> bool:
    own = beginning_at(record.outages, outage[0], record.margin_s)
    return own is not None and abs(own[1] - outage[1]) <= record.margin_s


def _behind_one_network(
    records: Mapping[str, Record], settings: Settings, hosts: Hosts
) -> list[frozenset[str]]:
    """All services, those that name the same peers, and of both those behind an uplink or a resolver."""
    sites = defaultdict[tuple[str, ...], set[str]](set)
    for name in records:
        sites[()].add(name)
        if (service := settings.services[name]).is_pinned:
            sites[service.voters].add(name)
    groups = (
        frozenset(names & behind)
        for names in sites.values()
        for behind in (names, hosts.remote, hosts.public, hosts.named)
    )
    return [names for names in dict.fromkeys(groups) if len(names) >= SERVICES_MIN]


class _Failure(NamedTuple):
    record: Record
    start: int
    end: int


class _Event(NamedTuple):
    """An outage that fits the network. It `is_certain` if too many saw it for any other cause."""

    span: Span
    is_certain: bool


def _general_outages(group: Sequence[Record], hosts: Hosts) -> list[Span]:
    sample = sorted(group, key=lambda one: crc32(one.name.encode()))[:_SAMPLE_MAX]
    events = [event for moment in _busy_moments(sample) if (event := _event_at(sample, moment, hosts))]
    # What only a few probes saw is put down to the network only if that is known to fail.
    return [event.span for event in events] if any(event.is_certain for event in events) else []


def _busy_moments(group: Sequence[Record]) -> set[int]:
    """The times at which several services failed. Short steps tell the failures of a flapping link apart."""
    moments, needed = set[int](), max(2, _FAILED_SHARE_MIN * len(group))
    starts = [start for one in group for start in _failure_starts(one)]
    margins = {one.margin_s for one in group}
    for step_s in {min(margins), max(margins)}:
        counts = Counter(start // step_s for start in starts)
        busy = {step: list[int]() for step, count in counts.items() if count + counts[step + 1] >= needed}
        for start in starts if busy else ():
            for step in (start // step_s, start // step_s - 1):
                if step in busy:
                    busy[step].append(start)
        moments.update(map(median_low, busy.values()))
    return moments


def _failure_starts(record: Record) -> list[int]:
    """When it failed in the outages that count."""
    if len(record.failures) == len(record.down):
        return [start for start, _ in record.outages]
    return [start for start, _ in record.failures if overlapping(record.outages, start, start)]


def _event_at(group: Sequence[Record], moment: int, hosts: Hosts) -> _Event | None:
    """The outage at `moment`, if nearly all that must have seen it failed and returned with it."""
    failed, stayed_up = list[_Failure](), list[Record]()
    earliest = moment - max(one.margin_s for one in group)
    for one in group:
        span = overlapping(one.failures, moment, moment) or beginning_at(one.failures, moment, one.margin_s)
        if span and span[0] >= earliest:
            failed.append(_Failure(one, *span))
        elif not span and not overlapping(one.excluded, moment, moment):
            stayed_up.append(one)
    ends = sorted(one.end for one in failed if one.end >= moment)
    if len(ends) < 2:
        return None
    end = ends[int((1 - SHARE) * len(ends))]
    # A rare probe may have missed this outage, and seen the next one.
    stayed_up += (one.record for one in failed if one.start > end + _CONFIRMED_S)
    failed = [one for one in failed if one.start <= end + _CONFIRMED_S]
    returned = [one for one in failed if one.end <= end + one.record.margin_s]
    length_s = _least_length_s(returned, end)
    missed = [one for one in stayed_up if length_s < one.detection_s]
    if len(returned) < SHARE * (len(failed) + len(stayed_up) - len(missed)):
        return None
    seeing = [one.record for one in returned]
    expected = sum(min(1, length_s / one.interval_s) for one in (*seeing, *missed))
    if len(seeing) < _EXPECTED_SHARE_MIN * expected:
        return None
    # What is all on one host fails with that host far more often than with the network.
    if len(hosts.on_one_host([one.name for one in seeing])) == len(seeing):
        return None
    return _Event((moment, max(end, moment + 1)), is_certain=len(seeing) >= max(SERVICES_MIN, len(missed)))


def _least_length_s(failures: Sequence[_Failure], end: int) -> float:
    """The time from the first failed probe to the last. Rare probes may join two outages, and are omitted."""
    interval_s = median_low(one.record.interval_s for one in failures)
    exact = [one for one in failures if one.record.interval_s <= interval_s]
    last = max(one.end - one.record.interval_s for one in exact)
    return max(0, min(last, end) - min(one.start for one in exact))


def _exclude(group: Sequence[Record], times: list[Span]) -> None:
    for record in group:
        margin_s = record.margin_s
        record.outages = [
            one for one in record.outages if not overlapping(times, one[0] - margin_s, one[0] + margin_s)
        ]
        record.excluded = union((*record.excluded, *times))
