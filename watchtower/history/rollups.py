"""Packed samples and their rollups: counts, time up and down, and a sparse latency histogram.

Pure. Rollups can be merged in any order. Histogram buckets grow by 10 %, so percentiles are within 5 %.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec import Struct

from watchtower.core.model import Opinion, ResultKind
from watchtower.core.status import Figures, Sample

RATIO: Final = 1.1
BUCKET_MAX: Final = 255
_LOWEST_MS: Final = 0.01
_LOG_RATIO: Final = math.log(RATIO)
_LONGEST_MS: Final = 1e9
_LINE_MS: Final = (*(_LOWEST_MS * RATIO ** (bucket + 0.5) for bucket in range(BUCKET_MAX)), None)

SAMPLE_BYTES: Final = 4
TICKS_PER_S: Final = 10
TICKS_MAX: Final = 2**13 - 1
"""The longest chunk: 819 s."""
OPINIONS: Final = (Opinion.UP, Opinion.DEGRADED, Opinion.DOWN, Opinion.UNKNOWN)
KINDS: Final = (
    ResultKind.OK,
    ResultKind.CONDITION,
    ResultKind.STATUS,
    ResultKind.REFUSED,
    ResultKind.TIMEOUT,
    ResultKind.RESET,
    ResultKind.UNREACHABLE,
    ResultKind.DNS,
    ResultKind.TLS,
    ResultKind.PROTOCOL,
    ResultKind.INCONCLUSIVE,
    ResultKind.PENDING,
)
"""Position is the code; a new kind goes to the end, at most 15 of them."""
OTHER: Final = "other"

_OTHER_CODE: Final = 15
_OPINION_CODES: Final = {str(opinion): code for code, opinion in enumerate(OPINIONS)}
_KIND_CODES: Final = {str(kind): code for code, kind in enumerate(KINDS)}
_KIND_NAMES: Final = {code: name for name, code in _KIND_CODES.items()}
_SHORTEST_MS: Final = 0.001
_SAMPLE_LONGEST_MS: Final = 1_000_000.0
_LATENCY_MAX: Final = 2**13 - 1
_STEP: Final = math.log(_SAMPLE_LONGEST_MS / _SHORTEST_MS) / (_LATENCY_MAX - 1)

BUCKET_S: Final = 300


class Rollup(Struct, gc=False):
    """The aggregate of the samples of one period.

    `n` counts conclusive probes, `ok` those that were up or degraded, `unknown` the inconclusive ones. Sum,
    maximum and histogram cover only `ok` probes: the time to fail is not a latency.
    """

    n: int = 0
    ok: int = 0
    unknown: int = 0
    up_ms: int = 0
    down_ms: int = 0
    sum_us: int = 0
    max_us: int = 0
    histogram: dict[int, int] = {}

    def add(self, opinion: str, latency_ms: float) -> None:
        """Count one sample."""
        if opinion == Opinion.UNKNOWN:
            self.unknown += 1
            return
        self.n += 1
        if opinion == Opinion.DOWN:
            return
        self.ok += 1
        micros = round(min(max(latency_ms, 0.0), _LONGEST_MS) * 1000)
        self.sum_us += micros
        self.max_us = max(self.max_us, micros)
        bucket = bucket_of(micros / 1000)
        self.histogram[bucket] = self.histogram.get(bucket, 0) + 1

    def add_time(self, opinion: str, lasted_ms: int) -> None:
        """Count time as up or down. Time with an unknown opinion is not counted."""
        if opinion == Opinion.DOWN:
            self.down_ms += lasted_ms
        elif opinion != Opinion.UNKNOWN:
            self.up_ms += lasted_ms

    def merge(self, other: Rollup) -> None:
        """Add `other` to this rollup."""
        self.n += other.n
        self.ok += other.ok
        self.unknown += other.unknown
        self.up_ms += other.up_ms
        self.down_ms += other.down_ms
        self.sum_us += other.sum_us
        self.max_us = max(self.max_us, other.max_us)
        for bucket, count in other.histogram.items():
            self.histogram[bucket] = self.histogram.get(bucket, 0) + count

    @property
    def is_empty(self) -> bool:
        """True when nothing was counted."""
        return not (self.n or self.unknown or self.up_ms or self.down_ms)


def merged(rollups: Iterable[Rollup]) -> Rollup:
    """The sum of `rollups`."""
    total = Rollup()
    for rollup in rollups:
        total.merge(rollup)
    return total


def bucket_of(latency_ms: float) -> int:
    """The histogram's bucket of a latency."""
    if latency_ms <= _LOWEST_MS:
        return 0
    return min(BUCKET_MAX, int(math.log(latency_ms / _LOWEST_MS) / _LOG_RATIO))


def line_point(opinion: str, latency_ms: float) -> bytes:
    """A probe as one byte of a latency line: its bucket, or the last if it failed. Empty if inconclusive."""
    if opinion == Opinion.UNKNOWN:
        return b""
    return bytes((BUCKET_MAX if opinion == Opinion.DOWN else bucket_of(min(_SAMPLE_LONGEST_MS, latency_ms)),))


def line_of(points: bytes) -> tuple[float | None, ...]:
    """The milliseconds of each point; None for a failed probe."""
    return tuple(map(_LINE_MS.__getitem__, points))


def percentile_ms(rollup: Rollup, share: float) -> float | None:
    """The latency that `share` of the successful probes do not exceed; None if there are none."""
    if not rollup.ok:
        return None
    left = max(1, math.ceil(share * rollup.ok))
    for bucket in sorted(rollup.histogram):
        left -= rollup.histogram[bucket]
        if left <= 0:
            middle_ms = _LOWEST_MS * math.pow(RATIO, bucket + 0.5)
            return min(middle_ms, rollup.max_us / 1000)
    return rollup.max_us / 1000


def figures(rollup: Rollup, from_wall: float, to_wall: float) -> Figures:
    """Uptime and latency figures. Time counted twice after a clock was set back is scaled to the window."""
    window_s = max(0.0, to_wall - from_wall)
    known_s = (rollup.up_ms + rollup.down_ms) / 1000
    scale = min(1.0, window_s / known_s) / 1000 if known_s else 0.0
    return Figures(
        from_wall=from_wall,
        to_wall=to_wall,
        up_s=rollup.up_ms * scale,
        down_s=rollup.down_ms * scale,
        samples=rollup.n,
        failed=rollup.n - rollup.ok,
        unknown=rollup.unknown,
        mean_ms=rollup.sum_us / rollup.ok / 1000 if rollup.ok else None,
        p50_ms=percentile_ms(rollup, 0.5),
        p95_ms=percentile_ms(rollup, 0.95),
        p99_ms=percentile_ms(rollup, 0.99),
        max_ms=rollup.max_us / 1000 if rollup.ok else None,
    )


def encode(histogram: dict[int, int]) -> bytes:
    """The histogram as bytes: bucket, then its count, seven bits a byte."""
    out = bytearray()
    for bucket in sorted(histogram):
        out.append(bucket)
        count = histogram[bucket]
        while count > 0x7F:
            out.append(count & 0x7F | 0x80)
            count >>= 7
        out.append(count)
    return bytes(out)


def decode(data: bytes) -> dict[int, int]:
    """The inverse of `encode`. A truncated last entry is dropped."""
    histogram: dict[int, int] = {}
    place = 0
    while place < len(data):
        bucket, count, shift, place = data[place], 0, 0, place + 1
        while place < len(data):
            byte = data[place]
            count |= (byte & 0x7F) << shift
            shift, place = shift + 7, place + 1
            if byte < 0x80:
                histogram[bucket] = count
                break
    return histogram


# Samples. Each takes four bytes; the codes are part of the file format and must not change.
#
#   bits 31..19  time since the start of the chunk, in 0.1 s
#   bits 18..17  opinion
#   bits 16..13  kind
#   bits 12..0   latency, logarithmic: within 0.13 % from 1 us to 1,000 s, clamped outside


def ticks(wall: float) -> int:
    """Unix seconds as tenths of a second."""
    return round(wall * TICKS_PER_S)


def pack(offset: int, opinion: str, kind: str, latency_ms: float) -> bytes:
    """One sample, `offset` ticks (0 to TICKS_MAX) after the beginning of its chunk."""
    code = _OPINION_CODES[opinion] << 4 | _KIND_CODES.get(kind, _OTHER_CODE)
    return struct.pack("<I", offset << 19 | code << 13 | _latency_code(latency_ms))


def unpack(start: int, data: bytes) -> Iterator[Sample]:
    """The samples of a chunk that began at tick `start`, in the order they came."""
    whole = len(data) // SAMPLE_BYTES * SAMPLE_BYTES
    for (word,) in struct.iter_unpack("<I", memoryview(data)[:whole]):
        yield Sample(
            (start + (word >> 19)) / TICKS_PER_S,
            OPINIONS[word >> 17 & 0b11],
            _KIND_NAMES.get(word >> 13 & 0b1111, OTHER),
            _latency_ms(word & _LATENCY_MAX),
        )


def _latency_code(latency_ms: float) -> int:
    """0 means no latency; the other codes are equal steps of its logarithm."""
    if not latency_ms > 0:
        return 0
    bounded = min(max(latency_ms, _SHORTEST_MS), _SAMPLE_LONGEST_MS)
    return 1 + round(math.log(bounded / _SHORTEST_MS) / _STEP)


def _latency_ms(code: int) -> float:
    return _SHORTEST_MS * math.exp((code - 1) * _STEP) if code else 0.0


# Accumulating


class Chunk(NamedTuple):
    """Packed samples of one service from tick `start` on."""

    service: int
    start: int
    data: bytes


class Bucket(NamedTuple):
    """The rollup of one service for the five minutes from Unix second `start`."""

    service: int
    start: int
    rollup: Rollup


class Tally:
    """The open chunk and bucket of one service. Methods return the ones that they close.

    A result holds until the next one, at most for `hold_s`; later time is not counted. If the clock steps
    back, a new chunk starts and time is counted from there.
    """

    def __init__(self, service: int, *, hold_s: float, chunk_s: float) -> None:
        self.service = service
        self.hold_s = hold_s
        self._chunk_ticks = min(TICKS_MAX, int(chunk_s * TICKS_PER_S))
        self._chunk_start = 0
        self._chunk = bytearray()
        self._bucket_start = 0
        self._bucket = Rollup()
        self._last_wall = 0.0
        self._last_opinion: str = Opinion.UNKNOWN
        self._counted_ms = 0

    def add(
        self, at_wall: float, opinion: str, kind: str, latency_ms: float
    ) -> tuple[list[Chunk], list[Bucket]]:
        """Add a sample."""
        chunks = self._pack(at_wall, opinion, kind, latency_ms)
        buckets: list[Bucket] = []
        at_ms = round(at_wall * 1000)
        if at_wall < self._last_wall:
            self._counted_ms = at_ms
        else:
            self._count(at_ms, buckets)
            self._counted_ms = max(self._counted_ms, at_ms)
        self._turn(at_ms, buckets)
        self._bucket.add(opinion, latency_ms)
        self._last_wall, self._last_opinion = at_wall, opinion
        return chunks, buckets

    def advance(self, to_wall: float) -> list[Bucket]:
        """Close the buckets that ended by `to_wall`."""
        closed: list[Bucket] = []
        end_ms = int(to_wall) // BUCKET_S * BUCKET_S * 1000
        self._count(end_ms, closed)
        if self._bucket_start * 1000 < end_ms:
            self._turn(end_ms, closed)
        return closed

    def close(self, now_wall: float) -> tuple[list[Chunk], list[Bucket]]:
        """Close everything, when the peer stops or the service is removed."""
        buckets: list[Bucket] = []
        self._count(round(now_wall * 1000), buckets)
        self._close_bucket(buckets)
        return self.overdue(float("inf")), buckets

    def overdue(self, now_wall: float) -> list[Chunk]:
        """Close the chunk when it is old enough."""
        if not self._chunk or now_wall * TICKS_PER_S < self._chunk_start + self._chunk_ticks:
            return []
        closed = Chunk(self.service, self._chunk_start, bytes(self._chunk))
        self._chunk = bytearray()
        return [closed]

    def open_chunk(self) -> Chunk:
        """A copy of what is not written yet."""
        return Chunk(self.service, self._chunk_start, bytes(self._chunk))

    def open_bucket(self, now_wall: float) -> list[Bucket]:
        """The buckets that `close` would return now, without changing anything."""
        kept = (self._bucket_start, self._bucket, self._counted_ms)
        self._bucket = Rollup()
        self._bucket.merge(kept[1])
        seen: list[Bucket] = []
        self._count(round(now_wall * 1000), seen)
        self._close_bucket(seen)
        self._bucket_start, self._bucket, self._counted_ms = kept
        return seen

    def _pack(self, at_wall: float, opinion: str, kind: str, latency_ms: float) -> list[Chunk]:
        at, closed = ticks(at_wall), []
        if self._chunk and not 0 <= at - self._chunk_start < self._chunk_ticks:
            closed = self.overdue(float("inf"))
        if not self._chunk:
            self._chunk_start = at
        self._chunk += pack(at - self._chunk_start, opinion, kind, latency_ms)
        return closed

    def _count(self, to_ms: int, closed: list[Bucket]) -> None:
        """Count the time until `to_ms` for the latest result, bucket by bucket."""
        end_ms = min(to_ms, round((self._last_wall + self.hold_s) * 1000))
        if self._last_opinion == Opinion.UNKNOWN:
            return
        while self._counted_ms < end_ms:
            self._turn(self._counted_ms, closed)
            until_ms = min(end_ms, (self._bucket_start + BUCKET_S) * 1000)
            self._bucket.add_time(self._last_opinion, until_ms - self._counted_ms)
            self._counted_ms = until_ms

    def _turn(self, at_ms: int, closed: list[Bucket]) -> None:
        """Open the bucket that contains `at_ms`."""
        start = at_ms // 1000 // BUCKET_S * BUCKET_S
        if start != self._bucket_start:
            self._close_bucket(closed)
            self._bucket_start = start

    def _close_bucket(self, closed: list[Bucket]) -> None:
        if not self._bucket.is_empty:
            closed.append(Bucket(self.service, self._bucket_start, self._bucket))
        self._bucket = Rollup()
