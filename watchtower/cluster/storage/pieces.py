"""The JSON of a state in pieces, so that Raft can work between two of them.

When thousands of services fail, encoding the ledger in one call takes as long as an election timeout, and no
other thread runs meanwhile. A state never changes, so its encoding can be spread over any time.
Decoding is divided too, so that the event loop runs meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec import UNSET, Raw, Struct
from msgspec.json import Decoder, Encoder
from msgspec.structs import asdict

from watchtower.core.model import Incident, Notification, PeerRow, State

PIECE_BYTES: Final = 8 * 2**20
"""Encoding this much takes about 20 ms, and writing it to a slow disk 100 ms."""
_ROWS: Final = 500


class RawState(State, frozen=True, kw_only=True):
    """A state in which the rows of the large tables are still JSON."""

    peers: dict[str, Raw] = {}  # type: ignore[assignment] # until they are decoded
    incidents: dict[int, Raw] = {}  # type: ignore[assignment] # as above
    notifications: dict[str, Raw] = {}  # type: ignore[assignment] # as above

    def decoded(self) -> State:
        """Decode row by row. Raises what msgspec does."""
        fields = asdict(self)
        for name, kind in (("peers", PeerRow), ("incidents", Incident), ("notifications", Notification)):
            decode = Decoder(kind).decode
            fields[name] = {key: decode(row) for key, row in fields[name].items()}
        return State(**fields)


def json_pieces(*values: object, is_sorted: bool = False) -> Iterator[tuple[bytes, bool]]:
    """The bytes that msgspec encodes for the values, each piece with whether it is the last."""
    encoder = Encoder(order="deterministic" if is_sorted else None)
    parts, size_bytes = list[bytes](), 0
    for value in values:
        for part in _parts(value, encoder):
            if size_bytes >= PIECE_BYTES:
                yield b"".join(parts), False
                parts, size_bytes = [], 0
            parts.append(part)
            size_bytes += len(part)
    yield b"".join(parts), True


def _parts(value: Any, encoder: Encoder) -> Iterable[bytes]:
    if isinstance(value, Struct) and _is_plain(value):
        fields = (getattr(value, name) for name in value.__struct_fields__)
        return _members(zip(value.__struct_encode_fields__, fields, strict=True), encoder)
    if not isinstance(value, dict | list) or not value:
        return (encoder.encode(value),)
    starts = range(0, len(value), _ROWS)
    if isinstance(value, list):
        return _joined((value[at : at + _ROWS] for at in starts), encoder, b"]")
    keys = sorted(value) if encoder.order else list(value)
    if isinstance(value[keys[0]], PeerRow):  # few rows, each with a large table
        return _members(((key, value[key]) for key in keys), encoder)
    return _joined(({key: value[key] for key in keys[at : at + _ROWS]} for at in starts), encoder, b"}")


def _is_plain(value: Struct) -> bool:
    """Whether it is encoded as an object of exactly its fields."""
    config = value.__struct_config__
    return config.tag is None and not (config.omit_defaults or config.array_like)


def _members(pairs: Iterable[tuple[str, object]], encoder: Encoder) -> Iterator[bytes]:
    yield b"{"
    for place, (name, value) in enumerate(pair for pair in pairs if pair[1] is not UNSET):
        yield (b",%s:" if place else b"%s:") % encoder.encode(name)
        yield from _parts(value, encoder)
    yield b"}"


def _joined(slices: Iterable[object], encoder: Encoder, end: bytes) -> Iterator[bytes]:
    for place, raw in enumerate(map(encoder.encode, slices)):
        yield b"," + memoryview(raw)[1:-1] if place else raw[:-1]
    yield end
