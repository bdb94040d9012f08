"""Makes large responses cheap to poll, with individually rebuilt documents and reusable bodies."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Generic, TypeVar, TypeVarTuple

import msgspec
from aiohttp import web
from isal import isal_zlib

from watchtower.core.settings import Settings

LARGE: Final = 3_000
REUSE_S: Final = 0.7
"""Statuses are computed every 0.25 s, so those in a reused response are less than a second old."""
REUSE_FROM_BYTES: Final = 131_072
"""A smaller response is cheap enough to rebuild for every request."""
_GZIP: Final = re.compile(r"\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))", re.IGNORECASE)
_Key = TypeVar("_Key")
_Doc = TypeVar("_Doc")
_Inputs = TypeVarTuple("_Inputs")


def is_large(settings: Settings) -> bool:
    """Whether building an answer about all services from nothing could block the loop for 0.2 s."""
    return len(settings.services) - len(settings.cluster.peers) > LARGE


async def in_thread_if_large(
    settings: Settings, build: Callable[[*_Inputs], _Doc], *inputs: *_Inputs
) -> _Doc:
    """Build something about all services, from inputs that the loop does not change meanwhile."""
    return await asyncio.to_thread(build, *inputs) if is_large(settings) else build(*inputs)


class DocumentList(Generic[_Key, _Doc]):
    """A list of documents with their JSON, of which only those with changed inputs are built again."""

    def __init__(self) -> None:
        self._context: object = None
        self._entries: dict[_Key, tuple[object, _Doc, msgspec.Raw]] = {}

    def update(
        self,
        context: object,
        inputs: Iterable[tuple[_Key, object]],
        build: Callable[[_Key, _Doc | None], _Doc],
    ) -> list[_Doc]:
        """The document of each key. It may depend only on that key's input and on `context`.

        `build` also gets the outdated document, if that has the same context.
        """
        before = self._entries if context == self._context else {}
        entries = {}
        for key, given in inputs:
            entry = before.get(key)
            if entry is None or entry[0] != given:
                doc = build(key, entry[1] if entry else None)
                entry = (given, doc, msgspec.Raw(msgspec.json.encode(doc)))
            entries[key] = entry
        self._context, self._entries = context, entries
        return [entry[1] for entry in entries.values()]

    def encoded(self) -> list[msgspec.Raw]:
        """The JSON of each document of the latest update."""
        return [entry[2] for entry in self._entries.values()]


class PolledBody:
    """The body of an answer that programs request again and again; it is compressed at most once.

    ISA-L takes less than a millisecond for a megabyte, where zlib takes ten, so no thread is needed.
    """

    def __init__(self, parts: Sequence[bytes], built_boot: float) -> None:
        self._parts = parts
        self._built_boot = built_boot
        self._gzipped = b""

    def is_reusable(self, asked_boot: float) -> bool:
        """True if the body is large, and its data is recent enough for a request that arrived then."""
        return asked_boot - self._built_boot < REUSE_S and sum(map(len, self._parts)) >= REUSE_FROM_BYTES

    def response(
        self, request: web.Request, content_type: str, headers: dict[str, str] | None = None
    ) -> web.Response:
        """The body, with gzip if the client accepts that."""
        defaults = {"Content-Type": content_type, "Cache-Control": "no-store", "Vary": "Accept-Encoding"}
        headers = defaults | (headers or {})
        if not _GZIP.search(request.headers.get("Accept-Encoding", "")):
            self._parts = [b"".join(self._parts)]
            return web.Response(body=self._parts[0], headers=headers)
        if not self._gzipped:
            packer = isal_zlib.compressobj(level=1, wbits=16 + isal_zlib.MAX_WBITS)
            self._gzipped = b"".join([*map(packer.compress, self._parts), packer.flush()])
        return web.Response(body=self._gzipped, headers=headers | {"Content-Encoding": "gzip"})
