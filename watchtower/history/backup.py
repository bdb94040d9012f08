"""Uptime and resolved incidents in a backup, and in the data folder of a peer that is restored or rescued.

A backup holds the pages in which peers exchange them, each compressed. They name no peer as their owner, and
are not encrypted, so they fit any peer with any secret.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Iterable
from contextlib import closing
from typing import Final

import msgspec
from msgspec import Struct

from watchtower.core.commands import ForArchive
from watchtower.core.history.archive import INCIDENTS_MAX, NOISE_MAX, Archive, Change
from watchtower.core.history.spans import SPANS_MAX, Cursor, SpanRow, Spans
from watchtower.core.settings import Settings
from watchtower.errors import ClusterError
from watchtower.history.files import ArchiveFile, SpanFile, pages_of

PAGE_BYTES_MAX: Final = 4 * 2**20
"""The limit for an unpacked page. One that ends with the largest incident needs a quarter of it."""


class _Page(Struct, frozen=True, omit_defaults=True):
    spans: list[SpanRow] = []
    incidents: list[Change] = []


def is_overfull(spans: Spans, archive: Archive, times: int) -> bool:
    """Whether the spans or the archive exceed their limit by the factor `times`."""
    return spans.count > times * SPANS_MAX or archive.units > times * (INCIDENTS_MAX + NOISE_MAX)


async def pack(spans: Spans, archive: Archive) -> list[bytes]:
    """Pack the spans and the archive. They may change meanwhile, as the event loop runs between pages."""
    packed = [await _packed(_Page(spans=rows)) for rows, _ in pages_of(spans, Cursor())]
    return packed + [await _packed(_Page(incidents=rows)) for rows, _ in pages_of(archive, Cursor())]


async def _packed(page: _Page) -> bytes:
    return await asyncio.to_thread(zlib.compress, msgspec.json.encode(page))


def unpack(pages: Iterable[bytes]) -> tuple[Spans, Archive]:
    """The inverse of `pack`. Raises ClusterError."""
    spans, archive = Spans(), Archive()
    for packed in pages:
        try:
            page = msgspec.json.decode(zlib.decompressobj().decompress(packed, PAGE_BYTES_MAX), type=_Page)
        except (zlib.error, ValueError, RecursionError) as error:
            raise ClusterError("the history in this backup cannot be read; use another one") from error
        spans.merge(page.spans)
        archive.merge(page.incidents)
        if is_overfull(spans, archive, times=3):
            raise ClusterError("this backup has more history than a peer can hold; use another one")
    return spans, archive


def restore(settings: Settings, spans: Spans, archive: Archive) -> int:
    """Add to the files of a stopped peer. Returns the highest incident number. Raises HistoryError."""
    with closing(SpanFile(settings)) as span_file, closing(ArchiveFile(settings)) as archive_file:
        # The operator may have kept the history of the old folder, which is newer than the backup.
        for records, _ in pages_of(archive_file.read(), Cursor()):
            archive.merge(records)
        span_file.write_all(spans)
        archive_file.write_all(archive)
    return max(archive.numbers(), default=0)


def rescue(settings: Settings, replayed: ForArchive) -> int:
    """Add what the journal has left, which is not replayed again. Returns and raises as `restore` does."""
    if not settings.history.is_on:
        return 0
    with closing(ArchiveFile(settings)) as file:
        archive = file.read()
        version = archive.version
        archive.take(replayed)
        file.write_all(archive, version)
    return max(archive.numbers(), default=0)
