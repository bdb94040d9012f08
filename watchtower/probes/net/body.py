"""The body of an HTTP response: decompressed as it arrives, kept up to a limit, and searched beyond it."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from msgspec import Struct

from watchtower.core.probing.conditions import Clause, Condition
from watchtower.core.probing.excerpts import Match
from watchtower.core.probing.text_search import TextSearch
from watchtower.probes.net.charsets import Decoder
from watchtower.probes.net.compression import CompressionError, Decompressor, codings_of
from watchtower.probes.probe import ConditionTimeoutError, cpu_limit

BODY_BYTES_MAX: Final = 65_536
EVALUATED_BYTES_MAX: Final = 1_048_576
"""How much is kept if a condition reads the body."""
SEARCHED_BYTES_MAX: Final = 32 * 1_048_576
SEARCH_MAX_S: Final = 2.0
"""CPU time for searching one long body."""


class Body(Struct, frozen=True, kw_only=True):
    """A response body. `cut` says why `raw` is incomplete, or is "".

    A truncated body cannot prove that a text is absent. For a long body, `searched` says where the value of
    each clause was found, that it was not, or why that is not known.
    """

    raw: bytes
    cut: str = ""
    searched: Mapping[Clause, Match | bool | str] = {}


class BodyReader:
    """Receives one body in chunks, and keeps up to `kept_max` bytes of it."""

    def __init__(
        self, encodings: list[str], content_type: str, kept_max: int, lines: Sequence[Condition]
    ) -> None:
        self._content_type, self._kept_max, self._lines = content_type, kept_max, lines
        self._codings = codings_of(encodings) if encodings else encodings
        self._decompressor: Decompressor | None = None
        self._kept: list[bytes] = []
        self._undecoded = bytearray()
        """The raw input, kept until decompression yields a byte. It may turn out to be uncompressed, and
        can then still be searched."""
        self._received_bytes = self._bytes = 0
        self._search: _BodySearch | None = None
        self._damage = ""
        self.is_done = False
        """No more of the body is wanted."""

    def feed(self, data: bytes) -> None:
        """Process the next bytes received from the network."""
        self._received_bytes += len(data)
        if not self._codings or self._damage:
            self._take(data)
            return
        if not self._bytes:
            self._undecoded += data
        try:
            self._decompressor = self._decompressor or Decompressor(self._codings, SEARCHED_BYTES_MAX)
            for piece in self._decompressor.feed(data):
                self._take(piece)
                if self.is_done:
                    return
        except CompressionError:
            self._note_damage()
        # Compressed data can go on for ever without yielding a byte.
        self.is_done |= self._received_bytes > 2 * (SEARCHED_BYTES_MAX if self._search else self._kept_max)

    @property
    def is_unfinished(self) -> bool:
        """Whether the compression shows that more data must follow."""
        return not self._damage and self._decompressor is not None and not self._decompressor.is_finished

    def body(self, *, is_whole: bool) -> Body:
        """The body so far. `is_whole` is False if the transfer was stopped because it took too long."""
        cut = self._damage or ("" if is_whole else "the response did not end")
        if self._bytes > SEARCHED_BYTES_MAX:
            cut = f"only its first {SEARCHED_BYTES_MAX // 1_048_576} MiB are searched"
        elif not cut and (self.is_done or self.is_unfinished):
            cut = "it cannot be fully decompressed"
        searched = self._search.results(cut) if self._search else {}
        if self._bytes >= self._kept_max:
            cut = f"only its first {self._kept_max // 1024} KiB are read"
        raw = b"".join(self._kept) if self._bytes or not cut else bytes(self._undecoded)
        return Body(raw=raw[: self._kept_max], cut=cut, searched=searched)

    def _note_damage(self) -> None:
        self._damage = f"it is declared as {', '.join(self._codings)[:20]}, but cannot be decompressed"
        if self._bytes:
            self.is_done = True
        else:
            self._take(bytes(self._undecoded))

    def _take(self, piece: bytes) -> None:
        self._bytes += len(piece)
        if self._search is not None:
            self._search.feed(piece)
        else:
            self._kept.append(piece)
            if self._bytes < self._kept_max:
                return
            if any(map(_searched_clauses, self._lines)):
                self._search = _BodySearch(self._lines, Decoder(b"".join(self._kept), self._content_type))
                for kept in self._kept:
                    self._search.feed(kept)
        self.is_done = self._search is None or self._search.is_done or self._bytes > SEARCHED_BYTES_MAX


class _BodySearch:
    """The search of a long body, within limits of CPU time."""

    def __init__(self, lines: Sequence[Condition], decoder: Decoder) -> None:
        self._lines = list(map(_searched_clauses, lines))
        self._clauses = [clause for line in self._lines for clause in line]
        self._search, self._decoder = TextSearch(self._clauses), decoder
        self._left_s = SEARCH_MAX_S

    @property
    def is_done(self) -> bool:
        """Whether the time is up, or the rest of the body cannot change the outcome of any condition."""
        found = self._search.found
        return self._left_s <= 0 or all(
            all(one in found for one in line) or any(one in found and not one.negated for one in line)
            for line in self._lines
        )

    def feed(self, piece: bytes) -> None:
        if not self.is_done:
            with self._limited():
                self._search.feed(self._decoder.feed(piece))

    def results(self, cut: str) -> dict[Clause, Match | bool | str]:
        known = self._search.found
        if not self.is_done:
            with self._limited():
                known = self._search.results(is_whole=not cut)
        why = "the search takes too long" if self._left_s <= 0 else cut or "a match may be longer than 64 KiB"
        return {clause: known.get(clause, why) for clause in self._clauses}

    @contextmanager
    def _limited(self) -> Iterator[None]:
        began_s = time.thread_time()
        try:
            with cpu_limit("the search"):
                yield
        except ConditionTimeoutError:
            self._left_s = 0.0
        self._left_s -= time.thread_time() - began_s


def _searched_clauses(line: Condition) -> list[Clause]:
    return [clause for clause in line.clauses if clause.field == "body" and clause.op in ("contains", "~")]
