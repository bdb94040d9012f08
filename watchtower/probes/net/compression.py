"""Decodes a Content-Encoding as the body arrives, in chunks of bounded size."""

from __future__ import annotations

import sys
import zlib
from collections.abc import Callable, Iterator
from typing import Any, Final

PIECE_BYTES: Final = 65_536
_CODINGS_MAX: Final = 3
_FRAMES_MAX: Final = 10_000
"""The limit on zstd frames or gzip members. An empty one costs time, but counts towards no other limit."""
_GZIP: Final = b"\x1f\x8b"
_UNCOMPRESSED: Final = frozenset({"", "identity", "none", "utf-8", "utf8", "binary", "8bit", "aws-chunked"})
"""Only `identity` is standard, but servers send the others, and browsers ignore them."""


class CompressionError(Exception):
    """The coding is unknown, or the data is not in that coding."""


class Decompressor:
    """Decodes `codings`, given in the order in which they were applied. Raises CompressionError."""

    def __init__(self, codings: list[str], bytes_max: int) -> None:
        if len(codings) > _CODINGS_MAX or not _DECODERS.keys() >= set(codings):
            raise CompressionError
        self._decoders = [_DECODERS[name]() for name in reversed(codings)]
        self._inner_bytes_left = bytes_max

    @property
    def is_finished(self) -> bool:
        """Whether the data may end here."""
        return all(decoder.is_finished for decoder in self._decoders)

    def feed(self, data: bytes, depth: int = 0) -> Iterator[bytes]:
        """The pieces that `data` completes."""
        for piece in filter(None, self._decoders[depth].feed(data)):
            if depth + 1 == len(self._decoders):
                yield piece
                continue
            self._inner_bytes_left -= len(piece)  # the caller never sees these, so it cannot limit them
            if self._inner_bytes_left < 0:
                raise CompressionError
            yield from self.feed(piece, depth + 1)


def codings_of(values: list[str]) -> list[str]:
    """The compressions that the Content-Encoding headers name."""
    names = (name.strip().lower() for value in values for name in value.split(","))
    return [name for name in names if name not in _UNCOMPRESSED]


class _Deflate:
    """A decoder for gzip and zlib, which servers mix up. Some also send raw `deflate`, without a header."""

    def __init__(self, *, may_be_bare: bool = False) -> None:
        self._may_be_bare = may_be_bare
        self._stream: Any = None
        self._head = b""
        self._members = 0

    @property
    def is_finished(self) -> bool:
        return self._stream is None and self._members > 0

    def feed(self, data: bytes) -> Iterator[bytes]:
        while True:
            if self._stream is None:
                data = self._head + data
                self._head = data[:2]
                # Like browsers, ignore padding after the end.
                if len(data) < len(_GZIP) or (self._members and self._head != _GZIP):
                    return
                self._begin()
            try:
                piece = self._stream.decompress(data, PIECE_BYTES)
            except zlib.error:
                raise CompressionError from None
            yield piece
            if self._stream.eof:
                data, self._stream = self._stream.unused_data, None
            elif not (data := self._stream.unconsumed_tail) and len(piece) < PIECE_BYTES:
                return

    def _begin(self) -> None:
        self._members += 1
        if self._members > _FRAMES_MAX:
            raise CompressionError
        head, self._head = self._head, b""
        is_zlib = head[0] & 0x0F == zlib.DEFLATED and int.from_bytes(head) % 31 == 0  # RFC 1950, 2.2
        is_bare = self._may_be_bare and not is_zlib and head != _GZIP
        self._stream = zlib.decompressobj(-zlib.MAX_WBITS if is_bare else 32 + zlib.MAX_WBITS)


class _Brotli:
    def __init__(self) -> None:
        import brotli  # noqa: PLC0415 - few servers send it unasked

        self._stream, self._error = brotli.Decompressor(), brotli.error

    @property
    def is_finished(self) -> bool:
        return bool(self._stream.is_finished())

    def feed(self, data: bytes) -> Iterator[bytes]:
        try:
            while piece := self._stream.process(data, output_buffer_limit=PIECE_BYTES):
                yield piece
                data = b""
        except self._error:
            raise CompressionError from None


class _Zstd:
    def __init__(self) -> None:
        if sys.version_info >= (3, 14):
            from compression import zstd  # noqa: PLC0415 - few servers send it unasked
        else:
            from backports import zstd  # noqa: PLC0415 - as above

        self._stream, self._error = zstd.ZstdDecompressor(), zstd.ZstdError
        self._frames = 1

    @property
    def is_finished(self) -> bool:
        return self._stream.eof

    def feed(self, data: bytes) -> Iterator[bytes]:
        while data or not (self._stream.eof or self._stream.needs_input):
            if self._stream.eof:
                self._frames += 1
                if self._frames > _FRAMES_MAX:
                    raise CompressionError
                self._stream = type(self._stream)()
            try:
                yield self._stream.decompress(data, PIECE_BYTES)
            except self._error:
                raise CompressionError from None
            data = self._stream.unused_data


_DECODERS: Final[dict[str, Callable[[], _Deflate | _Brotli | _Zstd]]] = {
    "gzip": _Deflate,
    "x-gzip": _Deflate,
    "deflate": lambda: _Deflate(may_be_bare=True),
    "br": _Brotli,
    "zstd": _Zstd,
}
