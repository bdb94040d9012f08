"""The part of MQTT 3.1.1 that the probe needs, with limits. Brokers of version 5 speak it too.

Section numbers are those of the OASIS standard.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from watchtower.probes.failures import LocalError, ProtocolError, RefusalError
from watchtower.probes.net.connection import ANSWER_BYTES_MAX, Connection, quoted

DISCONNECT: Final = b"\xe0\0"
PACKETS_MAX: Final = 2_000
BYTES_MAX: Final = 8 * 2**20
"""The limit for all packets of a subscription together."""

_CONNECT, _CONNACK, _PUBLISH, _PUBACK, _SUBSCRIBE, _SUBACK = 0x10, 0x20, 0x30, 0x40, 0x82, 0x90
_TYPE_BITS, _QOS_BITS, _QOS_1, _RETAIN = 0xF0, 0x06, 0x02, 0x01
_HAS_USER, _HAS_PASSWORD, _CLEAN_SESSION = 0x80, 0x40, 0x02
_VERSION: Final = b"\0\4MQTT\4"
_SUBSCRIBE_ID, _PUBLISH_ID = b"\0\1", b"\0\2"
_FAILURE: Final = 0x80
_NOT_AUTHORIZED: Final = 5
_REFUSALS: Final = {
    1: "the broker does not accept MQTT 3.1.1",
    2: "the broker does not accept the client id",
    3: "the broker is unavailable",
    4: "wrong user name or password",
    _NOT_AUTHORIZED: "wrong user name or password, or not authorized",
}
"""By return code (3.2.2.3). Mosquitto answers a wrong password with 5."""


class Message(Struct, frozen=True, kw_only=True):
    """A published message. `payload` is only the beginning of one that is larger than ANSWER_BYTES_MAX."""

    topic: str
    payload: bytes
    size_bytes: int
    is_retained: bool


async def log_in(connection: Connection, client_id: str, user: str, password: str, keep_alive_s: int) -> None:
    """Begin a session that the broker forgets at its end. Raises RefusalError, ProtocolError."""
    flags = _CLEAN_SESSION | (_HAS_USER if user else 0) | (_HAS_PASSWORD if password else 0)
    names = b"".join(_string(text) for text in (client_id, user, password) if text)
    await connection.send(_packet(_CONNECT, _VERSION + bytes([flags]) + keep_alive_s.to_bytes(2) + names))
    head = await connection.exactly(2)
    # A broker that speaks only version 5 refuses in its own format, which is longer.
    if head[0] != _CONNACK or head[1] not in (2, 3):
        raise ProtocolError(f"not MQTT: received {quoted(head + connection.unread)}")
    code = (await connection.exactly(head[1]))[1]
    if code == _NOT_AUTHORIZED and not user:
        raise RefusalError(f"login refused: not authorized without a user (code {code})")
    if code:
        raise RefusalError(f"login refused: {_REFUSALS.get(code, 'no known reason')} (code {code})")


class Client:
    """One subscription, and at most one published message, on a connection that is logged in."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._packets = 0
        self._announced_bytes = 0
        self._unread_bytes = 0
        self.request = ""
        """The latest request, in words."""
        self.is_acknowledged = False

    async def subscribe(self, topic: str) -> None:
        """Ask for the messages of `topic`, at QoS 0, so that the broker awaits no acknowledgements."""
        self.request = "the subscription"
        await self._connection.send(_packet(_SUBSCRIBE, _SUBSCRIBE_ID + _string(topic) + b"\0"))

    async def publish(self, topic: str, payload: bytes) -> None:
        """Publish at QoS 1, so that a broker that has acknowledged it is known not to hang."""
        self.request = "the published message"
        self.is_acknowledged = False
        await self._connection.send(_packet(_PUBLISH | _QOS_1, _string(topic) + _PUBLISH_ID + payload))

    async def receive(self) -> Message | None:
        """The next message, or None for an acknowledgement. Messages may come before it (3.8.4).

        Raises RefusalError, ProtocolError, and LocalError beyond the limits.
        """
        first, size_bytes, body = await self._read_packet()
        if first & _TYPE_BITS == _PUBLISH:
            return _message(first, size_bytes, body)
        is_suback = (first, body[:2], size_bytes) == (_SUBACK, _SUBSCRIBE_ID, 3)
        is_puback = (first, body) == (_PUBACK, _PUBLISH_ID)
        if self.is_acknowledged or not (is_suback or is_puback):
            raise ProtocolError(f"unexpected MQTT packet of type {first >> 4}")
        if is_suback and body[2] >= _FAILURE:
            raise RefusalError("the broker refuses the subscription; check the user's permissions")
        self.is_acknowledged = True
        return None

    async def _read_packet(self) -> tuple[int, int, bytes]:
        """Its first byte, its size and its beginning. The rest is read only to get to the next packet."""
        if self._packets >= PACKETS_MAX or self._announced_bytes > BYTES_MAX:
            raise LocalError(f"the probe reads at most {PACKETS_MAX:,} messages or {BYTES_MAX // 2**20} MiB")
        await self._connection.beginning_of(self._unread_bytes)
        first = (await self._connection.exactly(1))[0]
        size_bytes = await self._read_size()
        body = await self._connection.exactly(min(size_bytes, ANSWER_BYTES_MAX))
        self._packets += 1
        self._announced_bytes += size_bytes
        self._unread_bytes = size_bytes - len(body)
        return first, size_bytes, body

    async def _read_size(self) -> int:
        size_bytes = 0
        for shift in (0, 7, 14, 21):
            byte = (await self._connection.exactly(1))[0]
            size_bytes |= (byte & 0x7F) << shift
            if byte < 0x80:
                return size_bytes
        raise ProtocolError("malformed MQTT packet: invalid length")


def _message(first: int, size_bytes: int, body: bytes) -> Message:
    topic_end = 2 + int.from_bytes(body[:2])
    payload_start = topic_end + (2 if first & _QOS_BITS else 0)
    if payload_start > len(body):
        raise ProtocolError("malformed MQTT packet: the topic is longer than the message")
    return Message(
        topic=body[2:topic_end].decode("utf-8", "replace"),
        payload=body[payload_start:],
        size_bytes=size_bytes - payload_start,
        is_retained=bool(first & _RETAIN),
    )


def _packet(first: int, body: bytes) -> bytes:
    """The size takes seven bits of each byte, lowest first (2.2.3)."""
    head = bytearray([first])
    size_bytes = len(body)
    while size_bytes >= 0x80:
        head.append(size_bytes & 0x7F | 0x80)
        size_bytes >>= 7
    return bytes([*head, size_bytes]) + body


def _string(text: str) -> bytes:
    encoded = text.encode()
    return len(encoded).to_bytes(2) + encoded
