"""ICMP echo: one socket per address family for the whole process, and matching of replies to probes.

An unprivileged socket (`ping_group_range`) is tried first, then a raw one (CAP_NET_RAW). A reply counts if
its sequence number, random payload and sender match.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import secrets
import socket
import struct
import sys
from typing import Any, Final, Self

from msgspec import Struct

from watchtower.core.status import Clock

PERMISSION: Final = (
    "set `sysctl -w net.ipv4.ping_group_range='0 2147483647'`, also in /etc/sysctl.d, "
    "or in systemd AmbientCapabilities=CAP_NET_RAW"
)
"""How to permit pinging, for both families."""

_TOKEN_BYTES: Final = 8
_AT_ONCE: Final = 64
"""Datagrams read in one go, so that a flood does not hold up the loop."""
_DATAGRAM_BYTES: Final = 2_048
_NO_PERMISSION: Final = (errno.EACCES, errno.EPERM, errno.EPROTONOSUPPORT, errno.ESOCKTNOSUPPORT)
_UNREACHABLE: Final = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETDOWN)
# The values are from linux/icmp.h and linux/icmpv6.h. A set bit in a filter blocks that type.
_ICMP_FILTER: Final = (255, 1, struct.pack("=I", ~(1 << 0 | 1 << 3 | 1 << 11) & 0xFFFFFFFF))
_ICMP6_TYPES: Final = (1, 3, 129)
_ICMP6_FILTER: Final = (
    socket.IPPROTO_ICMPV6,
    1,
    struct.pack(
        "=8I",
        *(~sum(1 << kind % 32 for kind in _ICMP6_TYPES if kind // 32 == n) & 0xFFFFFFFF for n in range(8)),
    ),
)
RECVERR: Final[dict[int, tuple[int, int]]] = {
    socket.AF_INET: (socket.IPPROTO_IP, 11),
    socket.AF_INET6: (socket.IPPROTO_IPV6, 25),
}
"""By family, the level and number of IP_RECVERR, which has ICMP errors queued on a socket."""
MSG_ERRQUEUE: Final = 0x2000
_IS_LINUX: Final = sys.platform == "linux"
"""On macOS there are none of these options, and an unprivileged socket receives what a raw one does."""


class EchoReply(Struct, frozen=True, kw_only=True):
    """An echo reply: its sender, its round-trip time, and the number of requests sent so far."""

    ip: str
    round_trip_s: float
    sent: int


class NotPermittedError(Exception):
    """This process may not ping. PERMISSION says what to change."""


class _Family(Struct, frozen=True, kw_only=True):
    """The values that differ between ICMP and ICMPv6."""

    protocol: int
    request: int
    reply: int
    unreachable: tuple[int, ...]
    filter: tuple[int, int, bytes]
    error_option: tuple[int, int]
    ip_header_bytes: int


_FAMILIES: Final = {
    int(socket.AF_INET): _Family(
        protocol=socket.IPPROTO_ICMP,
        request=8,
        reply=0,
        unreachable=(3, 11),
        filter=_ICMP_FILTER,
        error_option=RECVERR[socket.AF_INET],
        ip_header_bytes=20,
    ),
    int(socket.AF_INET6): _Family(
        protocol=socket.IPPROTO_ICMPV6,
        request=128,
        reply=129,
        unreachable=(1, 3),
        filter=_ICMP6_FILTER,
        error_option=RECVERR[socket.AF_INET6],
        ip_header_bytes=40,
    ),
}


def open_socket(family: int) -> socket.socket:
    """Open an ICMP socket. Raises NotPermittedError, or OSError if the family is unavailable."""
    icmp = _FAMILIES[family]
    for kind in (socket.SOCK_DGRAM, socket.SOCK_RAW):
        try:
            sock = socket.socket(family, kind, icmp.protocol)
        except OSError as error:
            if error.errno in _NO_PERMISSION:
                continue
            raise
        sock.setblocking(False)
        if _IS_LINUX:
            sock.setsockopt(*((*icmp.error_option, 1) if kind == socket.SOCK_DGRAM else icmp.filter))
        return sock
    raise NotPermittedError


def may_ping() -> bool:
    """Whether this process may open an ICMP socket for IPv4."""
    try:
        open_socket(socket.AF_INET).close()
    except NotPermittedError:
        return False
    except OSError:
        return True  # a transient error, which the probes will report
    return True


class Pinger:
    """Owns the ICMP sockets, which are opened on first use."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self._sockets: dict[int, _IcmpSocket] = {}

    def ping(self, size: int) -> Ping:
        """A context manager for the echo requests of one probe, each with `size` bytes of payload."""
        return Ping(self, size)

    def socket_for(self, family: int) -> _IcmpSocket:
        """The socket of this family. Raises like `open_socket`."""
        if family not in self._sockets:
            self._sockets[family] = _IcmpSocket(family, self.clock)
        return self._sockets[family]

    def close(self) -> None:
        """Close the sockets."""
        for sock in self._sockets.values():
            sock.close()
        self._sockets.clear()


class Ping:
    """The echo requests of one probe. The first reply to any of them completes it."""

    def __init__(self, pinger: Pinger, size: int) -> None:
        self._pinger = pinger
        self.token = secrets.token_bytes(_TOKEN_BYTES)
        self._data = self.token + bytes(size - _TOKEN_BYTES)
        self._sent: list[tuple[_IcmpSocket, int]] = []
        self._settled: asyncio.Future[EchoReply] = asyncio.get_running_loop().create_future()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        for sock, sequence in self._sent:
            sock.forget(sequence)
        if not self._settled.cancel():
            self._settled.exception()  # retrieve a late error, or asyncio logs it

    @property
    def sent(self) -> int:
        """The number of requests sent."""
        return len(self._sent)

    def send(self, family: int, address: tuple[Any, ...]) -> None:
        """Send one echo request. Raises OSError or NotPermittedError."""
        sock = self._pinger.socket_for(family)
        if self._settled.done():
            self._settled = asyncio.get_running_loop().create_future()
        waiting = _Waiting(ping=self, ip=_bare(address[0]), sent_boot=self._pinger.clock.now().boot)
        self._sent.append((sock, sock.send(waiting, self._data, address)))

    async def answer(self, within_s: float) -> EchoReply | None:
        """The reply, or None after `within_s`. Raises OSError with an unreachable address as `filename`."""
        try:
            async with asyncio.timeout(within_s):
                return await asyncio.shield(self._settled)
        except TimeoutError:
            return None

    def settle(self, answer: EchoReply | OSError) -> None:
        """Complete with a reply or an ICMP error."""
        if self._settled.done():
            return
        if isinstance(answer, OSError):
            self._settled.set_exception(answer)
        else:
            self._settled.set_result(answer)


class _Waiting(Struct, frozen=True, kw_only=True):
    """An outstanding echo request."""

    ping: Ping
    ip: str
    sent_boot: float


class _IcmpSocket:
    """One ICMP socket and its outstanding requests by sequence number."""

    def __init__(self, family: int, clock: Clock) -> None:
        self._icmp = _FAMILIES[family]
        self.clock = clock
        self._socket = open_socket(family)
        self._is_raw = self._socket.type == socket.SOCK_RAW or not _IS_LINUX
        self._has_ip_header = self._is_raw and family == socket.AF_INET
        self._ident = secrets.randbits(16)
        self._sequence = secrets.randbits(16)
        self._waiting: dict[int, _Waiting] = {}
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._socket, self._on_readable)

    def send(self, waiting: _Waiting, data: bytes, address: tuple[Any, ...]) -> int:
        """Send an echo request and return its sequence number. Raises OSError."""
        if len(self._waiting) > 0xFFFF // 2:
            raise OSError(errno.ENOBUFS, "too many echoes in flight")
        while (sequence := self._sequence) in self._waiting:
            self._sequence = (self._sequence + 1) & 0xFFFF
        self._sequence = (sequence + 1) & 0xFFFF
        self._send_packet(_packet(self._icmp.request, self._ident, sequence, data), address)
        self._waiting[sequence] = waiting
        return sequence

    def _send_packet(self, packet: bytes, address: tuple[Any, ...]) -> None:
        # The kernel reports the error of an earlier request once, on the next send.
        for is_last in (False, False, True):
            try:
                self._socket.sendto(packet, address)
            except BlockingIOError:
                raise OSError(errno.ENOBUFS, "the socket's buffer is full") from None
            except OSError as error:
                if is_last or error.errno not in _UNREACHABLE:
                    raise
                self._read_errors()
            else:
                return

    def forget(self, sequence: int) -> None:
        self._waiting.pop(sequence, None)

    def close(self) -> None:
        self._loop.remove_reader(self._socket)
        self._socket.close()

    def _on_readable(self) -> None:
        now_boot = self.clock.now().boot
        for _ in range(_AT_ONCE):
            try:
                packet, sender = self._socket.recvfrom(_DATAGRAM_BYTES)
            except OSError:
                break  # nothing to read, or an error that is in the error queue
            if self._has_ip_header and packet:
                packet = packet[(packet[0] & 15) * 4 :]
            self._take(packet, _bare(sender[0]), now_boot)
        self._read_errors()

    def _take(self, packet: bytes, sender: str, now_boot: float) -> None:
        if len(packet) < 8:
            return
        kind, _, _, ident, sequence = struct.unpack_from("!BBHHH", packet)
        if self._is_raw and kind in self._icmp.unreachable:
            self._on_error(self._inner(packet[8:]), errno.EHOSTUNREACH)
            return
        waiting = self._waiting.get(sequence)
        if waiting is None or kind != self._icmp.reply or (self._is_raw and ident != self._ident):
            return
        if waiting.ip == sender and packet[8 : 8 + _TOKEN_BYTES] == waiting.ping.token:
            took_s = max(now_boot - waiting.sent_boot, 0.0)
            waiting.ping.settle(EchoReply(ip=sender, round_trip_s=took_s, sent=waiting.ping.sent))

    def _inner(self, packet: bytes) -> bytes:
        """The request quoted in an ICMP error, without its IP header."""
        length = (packet[0] & 15) * 4 if self._has_ip_header and packet else self._icmp.ip_header_bytes
        return packet[length:]

    def _on_error(self, echo: bytes, number: int) -> None:
        """Fail the request that an ICMP error refers to."""
        if len(echo) < 8 or echo[0] != self._icmp.request:
            return
        _, _, _, ident, sequence = struct.unpack_from("!BBHHH", echo)
        waiting = self._waiting.get(sequence)
        if waiting is not None and (not self._is_raw or ident == self._ident):
            waiting.ping.settle(OSError(number, "unreachable", waiting.ip))

    def _read_errors(self) -> None:
        """Drain the error queue, through which an unprivileged socket receives ICMP errors."""
        if self._is_raw:
            return
        for _ in range(_AT_ONCE):
            with contextlib.suppress(OSError):
                echo, extra, _, _ = self._socket.recvmsg(_DATAGRAM_BYTES, 512, MSG_ERRQUEUE)
                for _, kind, data in extra:
                    if kind == self._icmp.error_option[1] and len(data) >= 4:
                        self._on_error(echo, struct.unpack_from("=I", data)[0])
                continue
            return


def _bare(address: str) -> str:
    return str(address).partition("%")[0]


def _packet(kind: int, ident: int, sequence: int, data: bytes) -> bytes:
    head = struct.pack("!BBHHH", kind, 0, 0, ident, sequence)
    return struct.pack("!BBHHH", kind, 0, _checksum(head + data), ident, sequence) + data


def _checksum(packet: bytes) -> int:
    """The checksum of RFC 1071. For ICMPv6 and unprivileged sockets, the kernel overwrites it."""
    even = packet + b"\0" * (len(packet) % 2)
    total: int = sum(struct.unpack(f"!{len(even) // 2}H", even))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
