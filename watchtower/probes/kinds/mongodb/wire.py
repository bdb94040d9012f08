"""Commands over MongoDB's wire protocol (OP_MSG, from server 3.6 on). pymongo's `bson` does the encoding.

No command has a session id or opens a cursor, so the server keeps nothing after the connection is closed.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from datetime import datetime
from typing import Annotated, Any, Final, TypeVar

import bson
import msgspec
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.errors import BSONError
from msgspec import Meta, Struct

from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.net.connection import ANSWER_BYTES_MAX, Connection, excerpt, quoted

UNAUTHORIZED: Final = 13
_OP_MSG: Final = 2013
_HEADER: Final = struct.Struct("<iiii")
"""The length, the id, the id of the request that is answered, and the opcode."""
_REQUEST_ID: Final = 1
_PREFIX: Final = bytes(5)
"""No flags, and one section with the body."""
_HAS_CHECKSUM: Final = 1
_CODEC: Final[CodecOptions[dict[str, Any]]] = CodecOptions(
    tz_aware=True,
    datetime_conversion=DatetimeConversion.DATETIME_CLAMP,
    unicode_decode_error_handler="replace",
)
Date = Annotated[datetime, Meta(tz=True)]
_Reply = TypeVar("_Reply", bound=Struct)


class CommandError(RefusalError):
    """The server has answered a command with an error."""

    def __init__(self, text: str, code: int = 0) -> None:
        super().__init__(text)
        self.code = code


class Reply(Struct, frozen=True):
    """What every reply has."""

    ok: float | bool
    code: int = 0
    errmsg: str = ""


async def run_command(
    connection: Connection, command: Mapping[str, Any], shape: type[_Reply], database: str = "admin"
) -> _Reply:
    """Send a command, and return its reply as `shape`. Raises CommandError and the other FAILURES."""
    body = _PREFIX + bson.encode({**command, "$db": database})
    await connection.send(_HEADER.pack(_HEADER.size + len(body), _REQUEST_ID, 0, _OP_MSG) + body)
    try:
        document = bson.decode(await _read_body(connection), _CODEC)
        reply = msgspec.convert(document, Reply)
        if not reply.ok:
            raise CommandError(excerpt(reply.errmsg) or f"error {reply.code}", reply.code)
        # Servers choose freely between whole and floating-point numbers.
        return msgspec.convert(document, shape, strict=False)
    except (BSONError, msgspec.ValidationError):
        raise ProtocolError(f"invalid reply to {next(iter(command))}") from None


async def _read_body(connection: Connection) -> bytes:
    # The buffer is checked as it fills, because another kind of server may say less than a header.
    while len(connection.unread) < _HEADER.size and await connection.more():
        if len(connection.unread) >= 4 and connection.unread[3]:
            raise ProtocolError(f"not a MongoDB server: {quoted(connection.unread)}")
    header = await connection.exactly(_HEADER.size)
    length, _, answered, opcode = _HEADER.unpack(header)
    if (answered, opcode) != (_REQUEST_ID, _OP_MSG) or length <= _HEADER.size + len(_PREFIX):
        raise ProtocolError(f"not a MongoDB server: {quoted(header + connection.unread)}")
    if length > ANSWER_BYTES_MAX:
        raise ProtocolError(f"a reply of {length} bytes where a short one was expected")
    # Each reply has its own limit, because the status of a large set may be read several times.
    with connection.long_result():
        message = await connection.exactly(length - _HEADER.size)
    return message[len(_PREFIX) : -4 if message[0] & _HAS_CHECKSUM else None]
