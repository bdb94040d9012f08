"""UDP: sends a datagram, and succeeds when the same address and port answer. Silence is never up.

The datagram is repeated with growing pauses, because it or its answer may be lost. The addresses of a host
are tried as for TCP: the next one after a short delay, while the earlier ones may still answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import re
import socket
import sys
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec import Struct

from watchtower.core.addresses import host_and_port
from watchtower.core.formatting import milliseconds
from watchtower.core.keys import Key, Value
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.excerpts import SECRET_MIN
from watchtower.core.secret import Secret
from watchtower.core.targets import Target
from watchtower.probes.attempts import ip_of
from watchtower.probes.failures import LOCAL_ERRORS, LocalError
from watchtower.probes.kind import BANNER, IP, REACHABLE, Field, ProbeKind, times
from watchtower.probes.kinds.tcp import read_send
from watchtower.probes.net.connection import NEXT_ADDRESS_AFTER_S, AddressInfo, excerpt, quoted, readable
from watchtower.probes.net.ping import MSG_ERRQUEUE, RECVERR
from watchtower.probes.probe import Failure, Observation, ProbeRun, format_address

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

RESEND_S: Final = 1.0
"""The first pause, unless that is more than a quarter of the timeout. Each is twice as long as the last."""
_DATAGRAM_BYTES_MAX: Final = 65_535
_SPARE_S: Final = 0.1
"""The time before the deadline at which a probe ends if it has more to say than `timeout`."""
_IS_LINUX: Final = sys.platform == "linux"
_SOCKETS_MAX: Final = 8
_NO_PORT: Final = LOCAL_ERRORS[errno.EADDRNOTAVAIL]
_TEXT: Final = re.compile(rb"[!-~]+")

_Address = tuple[Any, ...]


class UdpTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="udp"):
    """A UDP port."""

    host: str
    port: int
    send: Annotated[
        Secret | None,
        Key(Value(read_send, "text, up to 4 KiB"), "the datagram, with the escapes of tcp", required=True),
    ] = None

    may_ignore_probes = True

    def datagram(self) -> bytes:
        """The bytes to send."""
        return self.send.reveal().encode("latin-1") if self.send else b""

    def secrets(self) -> Iterator[str]:
        """The datagram and the words in it, also as `hex`. SNMP, for one, echoes only its community."""
        datagram = self.datagram()
        for part in (datagram, *_TEXT.findall(datagram)):
            yield part.decode("utf-8", "replace")
            if len(part) >= SECRET_MIN:
                yield part.hex()


class _Answer(Struct, frozen=True):
    data: bytes
    address: _Address
    sent: int


def parse_udp_target(text: str) -> UdpTarget:
    """Parse `udp://host:port`."""
    host, port = host_and_port(text, None)
    return UdpTarget(host=host, port=port)


async def probe(target: UdpTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Send until the first answer."""
    addresses = await tools.resolver.lookup(target.host, target.port)
    run.enter("first_byte")
    exchange = _Exchange(target.datagram(), run)
    answer = await exchange.first_answer(addresses)
    if answer is None:
        failure = Failure(Opinion.DOWN, ResultKind.TIMEOUT, exchange.misdirected)
        return Observation(text=failure.text, kept={"ip": run.ip}, failure=failure)
    run.enter("")
    run.address = format_address(answer.address)
    run.is_reached = True
    run.attempts.clear()
    banner = answer.data.decode("utf-8", "replace").rstrip("\r\n")
    shown = quoted(answer.data) if answer.data else "empty answer"
    repeated = f", sent {answer.sent} times" if answer.sent > 1 else ""
    return Observation(
        text=f"{shown} in {milliseconds(run.elapsed_s())}{repeated}",
        facts={"ip": run.ip, "banner": banner, "hex": answer.data.hex(), **run.times()},
        kept={"ip": run.ip, "banner": excerpt(banner)},
    )


class _Exchange:
    """The datagrams of one probe. `misdirected` describes an answer from an address that was not asked."""

    def __init__(self, datagram: bytes, run: ProbeRun) -> None:
        self._datagram = datagram
        self._run = run
        self.misdirected = ""

    async def first_answer(self, addresses: Sequence[AddressInfo]) -> _Answer | None:
        """None at the deadline if an answer was `misdirected`. Raises OSError if all addresses fail."""
        untried = list(addresses)
        tasks: list[asyncio.Task[_Answer]] = []
        try:
            while True:
                if untried:
                    tasks.append(asyncio.create_task(self._ask(untried.pop(0))))
                wait_s = NEXT_ADDRESS_AFTER_S if untried else self._run.left_s() - _SPARE_S
                waiting = [task for task in tasks if not task.done()]
                await asyncio.wait(
                    waiting, timeout=wait_s if wait_s > 0 else None, return_when=asyncio.FIRST_COMPLETED
                )
                ended = [task for task in tasks if task.done()]
                for task in ended:
                    if not isinstance(task.exception(), OSError):
                        return task.result()
                if len(ended) == len(addresses):
                    return ended[-1].result()
                if self.misdirected and self._run.left_s() <= _SPARE_S:
                    return None
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _ask(self, info: AddressInfo) -> _Answer:
        """The answer of one address. Raises OSError, which is also recorded as its attempt."""
        family, _, _, _, address = info
        try:
            for _ in range(_SOCKETS_MAX):
                with self._run.open_socket(family, socket.SOCK_DGRAM, 0, address) as sock:
                    _prepare(sock, address)
                    self._send(sock, address)
                    # A socket that got the port of a stopped server on this machine would answer itself.
                    if sock.getsockname()[1] != address[1]:
                        return await self._repeat(sock, address)
        except OSError as error:
            self._run.attempts[ip_of(address)] = error.errno or 0
            raise
        raise LocalError(_NO_PORT)

    async def _repeat(self, sock: socket.socket, address: _Address) -> _Answer:
        pause_s = min(RESEND_S, self._run.budget_s / 4)
        sent = 1
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    return _Answer(await self._receive(sock, address), address, sent)
            self._send(sock, address)
            sent += 1
            pause_s *= 2

    def _send(self, sock: socket.socket, address: _Address) -> None:
        try:
            if _IS_LINUX:
                sock.sendto(self._datagram, address)
            else:
                sock.send(self._datagram)
        except BlockingIOError:
            raise LocalError(_NO_PORT) from None

    async def _receive(self, sock: socket.socket, address: _Address) -> bytes:
        while True:
            await readable(sock)
            try:
                data, sender = sock.recvfrom(_DATAGRAM_BYTES_MAX)
            except OSError as error:
                # After "fragmentation needed" the kernel splits the next datagram.
                if error.errno not in (errno.EAGAIN, errno.EMSGSIZE):
                    raise
                _drop_error(sock)
                continue
            if sender[:2] == address[:2]:
                return data
            self.misdirected = (
                f"no answer from {format_address(address)}; one from {format_address(sender)} does not count"
            )


def _prepare(sock: socket.socket, address: _Address) -> None:
    """Have ICMP errors reported. Only Linux can without `connect`, which hides answers from elsewhere."""
    sock.setblocking(False)
    if _IS_LINUX:
        sock.setsockopt(*RECVERR[sock.family], 1)
    else:
        sock.connect(address)


def _drop_error(sock: socket.socket) -> None:
    """The socket stays readable while an error is queued."""
    if _IS_LINUX:
        with contextlib.suppress(OSError):
            sock.recvmsg(1, 0, MSG_ERRQUEUE)


KIND: Final = ProbeKind(
    target=UdpTarget,
    probe=probe,
    schemes=("udp",),
    parse_url=parse_udp_target,
    fields=(*times("dns"), IP, REACHABLE, BANNER, Field("hex", "text")),
    cost_ms=0.25,
    syntax=("udp://host:port",),
    succeeds="an answer to `send`",
)
