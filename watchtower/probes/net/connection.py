"""TCP connections of probes: name resolution, connecting, TLS and bounded reading.

All input is untrusted. Lines and total size are limited, memory is allocated for received bytes and never for
announced ones, and the probe's deadline ends every wait.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from errno import EAGAIN, EINPROGRESS, EISCONN
from functools import lru_cache, partial
from typing import Any, Final, TypeVar

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean
from watchtower.core.probing.excerpts import masked
from watchtower.outbound.missing_names import NO_SUCH_NAME, hides_ipv4, is_gone
from watchtower.probes.attempts import ADDRESSES_MAX, Attempts, ip_of
from watchtower.probes.failures import LocalError, ProtocolError
from watchtower.probes.net.late_verification import verify_late
from watchtower.probes.probe import CURRENT, ProbeRun

_CHUNK_BYTES: Final = 16_384

LINE_BYTES_MAX: Final = 4_096
READ_BYTES_MAX: Final = 16_384
ANSWER_BYTES_MAX: Final = 262_144
"""This replaces READ_BYTES_MAX after `Connection.begin`, for the login and our own queries together."""
RESULT_BYTES_MAX: Final = 16 * 2**20
"""The limit for the result of the user's query, which is counted but not kept."""
MESSAGES_MAX: Final = 200_000
"""Each row is a message, and takes some microseconds."""
SHOWN_MAX: Final = 80
IDLE_S: Final = 0.5
"""A response without a terminator is complete after this long without data."""
_IDLE_SHARE: Final = 0.25
"""The largest share of the timeout that is spent on the wait of IDLE_S."""
_SPARE_SHARE: Final = 0.05
"""A long wait leaves this much of the timeout, or a busy peer would turn an unmet `warn` into a timeout."""
_SPARE_S: Final = 0.1

Read = TypeVar("Read")

THREADS: Final = 128
"""Threads are started as needed. If the first nameserver is dead, they manage 25 lookups a second."""
THREAD_WAIT_S: Final = 1.0
"""With a longer wait, each probe would get its thread too late for the lookup, and none would succeed."""
_CACHE_SIZE: Final = 4_096

AddressInfo = tuple[int, int, int, str, tuple[Any, ...]]
"""Family, type, protocol, canonical name and socket address, as getaddrinfo gives them."""

NO_ANSWER: Final = (socket.EAI_AGAIN, socket.EAI_FAIL)
"""The errors of a lookup that got no response, or SERVFAIL."""
_FAILED: Final = (socket.EAI_AGAIN, "Temporary failure in name resolution")

NEXT_ADDRESS_AFTER_S: Final = 0.25
"""The delay before the next address of a host is tried (RFC 8305)."""


class Connection:
    """Buffered, bounded reading and writing on a connected socket, with or without TLS."""

    def __init__(
        self, connected: socket.socket, run: ProbeRun, secured: TlsStream | None = None, name: str = ""
    ) -> None:
        self.name = name
        """The server name, for protocols that send it before TLS starts."""
        self._socket = connected
        self._run = run
        self._tls = secured
        self._pending = b""
        self._read_bytes = 0
        self._phase = ""
        self._messages = 0
        self._result_bytes = 0
        self._is_in_result = False

    def begin(self, phase: str) -> None:
        """Attribute further time to `phase` instead of `first_byte` and `transfer`."""
        self._phase = phase
        self._run.enter(phase)

    @contextlib.contextmanager
    def long_result(self) -> Iterator[None]:
        """Allow RESULT_BYTES_MAX for a result that the caller does not keep. It uses up no other limit."""
        before, self._is_in_result = self._read_bytes, True
        try:
            yield
        finally:
            self._result_bytes += self._read_bytes - before
            self._is_in_result = False

    @contextlib.asynccontextmanager
    async def ending(self, limit_s: float) -> AsyncIterator[None]:
        """For an exchange that only ends the session. It does not count as response time.

        Raises SSLError, since TLS 1.3 refuses a client certificate this late. Other errors are ignored.
        """
        self._phase = "ending"
        self._run.enter("")
        began_s = self._run.elapsed_s()
        try:
            async with asyncio.timeout(min(limit_s, self._run.left_s() / 2)):
                yield
        except ssl.SSLError:
            raise
        except (OSError, EOFError, ProtocolError):
            pass
        finally:
            self._run.overhead_s += self._run.elapsed_s() - began_s

    def count_message(self) -> None:
        """Count a message. Raises LocalError beyond MESSAGES_MAX."""
        self._messages += 1
        if self._messages > MESSAGES_MAX:
            raise LocalError(f"the probe reads at most {MESSAGES_MAX:,} rows: narrow the query")

    @property
    def is_secured(self) -> bool:
        """Whether the connection uses TLS."""
        return self._tls is not None

    @property
    def unread(self) -> bytes:
        """Received bytes that have not been consumed."""
        return self._pending

    @property
    def local_ip(self) -> str:
        """Our own address on this connection."""
        return str(self._socket.getsockname()[0])

    def left_s(self) -> float:
        """Seconds until the probe's deadline."""
        return self._run.left_s()

    async def line(self) -> str:
        """Read a line without its terminator. Raises ProtocolError beyond the limits, EOFError at the end."""
        while b"\n" not in self._pending:
            if len(self._pending) > LINE_BYTES_MAX:
                raise ProtocolError(f"a line of more than {LINE_BYTES_MAX} bytes: {quoted(self._pending)}")
            if not await self.more():
                raise EOFError if not self._pending else _truncated(self._pending)
        line, _, self._pending = self._pending.partition(b"\n")
        if len(line) > LINE_BYTES_MAX:
            raise ProtocolError(f"a line of more than {LINE_BYTES_MAX} bytes: {quoted(line)}")
        return line.rstrip(b"\r").decode("utf-8", "replace")

    def check_room(self, count: int) -> None:
        """Raise if `count` more bytes are beyond the limit: LocalError in a query, else ProtocolError."""
        if self._read_bytes - len(self._pending) + count > self._limit():
            raise self._limit_error()

    async def beginning_of(self, count: int) -> bytes:
        """Read `count` bytes, and return up to ANSWER_BYTES_MAX of them."""
        if count <= ANSWER_BYTES_MAX:
            return await self.exactly(count)
        self.check_room(count)
        kept = await self.exactly(ANSWER_BYTES_MAX)
        for at in range(len(kept), count, _CHUNK_BYTES):
            await self.exactly(min(count - at, _CHUNK_BYTES))
        return kept

    async def exactly(self, count: int) -> bytes:
        """Read `count` bytes. Raises as `check_room`, and EOFError at the end."""
        self.check_room(count)
        while len(self._pending) < count:
            if not await self.more():
                raise EOFError if not self._pending else _truncated(self._pending, "message")
        taken, self._pending = self._pending[:count], self._pending[count:]
        return taken

    async def more(self) -> bytes:
        """Wait for more data and return the whole buffer; b"" at the end."""
        chunk = await self.take()
        self._pending += chunk
        return self._pending if chunk else b""

    async def take(self) -> bytes:
        """Read a chunk, bypassing the buffer; b"" at the end. Raises as `check_room`."""
        if self._read_bytes >= self._limit():
            raise self._limit_error()
        if not self._phase and not self._read_bytes:
            self._run.enter("first_byte")
        if self._read_bytes > READ_BYTES_MAX:
            # Reading buffered data never yields, so a flood would starve other probes.
            await asyncio.sleep(0)  # noqa: TID251 - yields to the event loop
        self._run.is_reading = True
        if self._tls is not None:
            chunk = await self._tls.receive(LINE_BYTES_MAX)
        else:
            chunk = await asyncio.get_running_loop().sock_recv(self._socket, LINE_BYTES_MAX)
        self._run.is_reading = False
        if chunk and not self._phase:
            self._run.enter("transfer")
        self._read_bytes += len(chunk)
        return chunk

    async def wait_for_alert(self) -> None:
        """Raise if the server rejects our certificate, which TLS 1.3 does after the handshake."""
        if self._tls is not None:
            with contextlib.suppress(TimeoutError):
                await read_unless_idle(partial(self._tls.receive, 1), self._run)

    async def send_line(self, line: str) -> None:
        """Send `line` and CRLF."""
        await self.send(line.encode() + b"\r\n")

    async def send(self, data: bytes) -> None:
        """Send all of `data`."""
        if self._tls is not None:
            await self._tls.send(data)
        else:
            await asyncio.get_running_loop().sock_sendall(self._socket, data)

    def close_with_line(self, line: str) -> None:
        """Call `close_with` with `line` and CRLF."""
        self.close_with(line.encode() + b"\r\n")

    def close_with(self, data: bytes) -> None:
        """Send a logout if that does not block, so that the server logs no error; then close."""
        self._run.enter("")
        with contextlib.suppress(OSError):
            if self._tls is not None:
                self._tls.send_now(data)
            else:
                self._socket.send(data)
        self.hang_up()

    async def shut_down(self, goodbye: bytes = b"") -> None:
        """Send a logout and read its reply, end TLS, and wait briefly for the server to close.

        Servers log an error if TLS is cut off, or if the kernel resets a connection that has unread data.
        """
        with contextlib.suppress(ssl.SSLError):
            async with self.ending(IDLE_S):
                if goodbye:
                    await self.send(goodbye)
                    await self.take()
                if self._tls is not None:
                    await self._tls.notify_close()
                self._socket.shutdown(socket.SHUT_WR)
                while await self.take():
                    pass

    def duplicate(self) -> socket.socket:
        """A socket that keeps the connection open until the caller closes it. Raises OSError."""
        return self._socket.dup()

    def hang_up(self) -> None:
        """Close the connection, whatever state it is in."""
        self._socket.close()

    def check_drained(self) -> None:
        """Raise ProtocolError if plaintext is buffered where TLS is to begin (CVE-2011-0411)."""
        if self._pending:
            raise ProtocolError(f"unexpected plaintext before the TLS handshake: {quoted(self._pending)}")

    def _limit(self) -> int:
        if self._is_in_result:
            return RESULT_BYTES_MAX
        return ANSWER_BYTES_MAX + self._result_bytes if self._phase else READ_BYTES_MAX

    def _limit_error(self) -> Exception:
        if self._is_in_result:
            return LocalError(f"the probe reads at most {RESULT_BYTES_MAX // 2**20} MiB: narrow the query")
        if self._phase == "query":
            return LocalError(f"the probe reads at most {ANSWER_BYTES_MAX // 1024} KiB of a server's status")
        return ProtocolError(f"more than {self._limit()} bytes where a short response was expected")


async def read_unless_idle(
    read: Callable[[], Awaitable[Read]], run: ProbeRun, *, is_awaited: bool = False
) -> Read | None:
    """Return the result of `read`, or None if no data arrives. Raises TimeoutError near the deadline.

    With `is_awaited`, the wait lasts until just before the deadline. A wait that yields no data does not
    count towards the response time.
    """
    idle_s, left_s = min(IDLE_S, run.budget_s * _IDLE_SHARE), run.left_s() - _SPARE_S
    if is_awaited:
        idle_s = min(left_s, run.left_s() - run.budget_s * _SPARE_SHARE)
    began_s = run.elapsed_s()
    try:
        async with asyncio.timeout(min(idle_s, max(left_s, 0.0))):
            return await read()
    except TimeoutError:
        if left_s < idle_s:
            raise
        run.overhead_s += run.elapsed_s() - began_s
        return None


def quoted(data: bytes | str) -> str:
    """Quote untrusted data as one short line. Binary data is described by its size."""
    text = data.decode("utf-8", "replace") if isinstance(data, bytes) else data
    unprintable = sum((not char.isprintable() and not char.isspace()) or char == "\ufffd" for char in text)
    if unprintable * 4 > len(text):
        return f"{len(data)} bytes of binary data"
    return f'"{excerpt(text)}"'


def excerpt(text: str) -> str:
    """The beginning of untrusted text, without the secrets of the current probe and the queries of URLs."""
    run = CURRENT.get()
    return clean(masked(text, run.secrets if run else ()), SHOWN_MAX)


def _truncated(pending: bytes, what: str = "line") -> ProtocolError:
    return ProtocolError(f"closed in the middle of a {what}: {quoted(pending)}")


# ---- TLS


class TlsStream:
    """TLS on a connected socket, through memory BIOs. The caller closes the socket.

    asyncio's transports and streams would double the cost of a handshake.
    """

    def __init__(self, connected: socket.socket, context: ssl.SSLContext, name: str) -> None:
        self._socket = connected
        self._loop = asyncio.get_running_loop()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._ssl = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)

    def verify(self, context: ssl.SSLContext) -> None:
        """Verify the certificate after a handshake that did not. Raises SSLError."""
        verify_late(self._ssl, context)

    async def handshake(self) -> None:
        """Perform the handshake. Raises OSError, including ssl.SSLError."""
        while True:
            try:
                self._ssl.do_handshake()
            except ssl.SSLWantReadError:
                await self._flush()
                await self._fill()
            except ssl.SSLError:
                with contextlib.suppress(OSError):  # send our alert, so that the server can log the reason
                    self._socket.send(self._outgoing.read())
                raise
            else:
                await self._flush()
                return

    async def receive(self, limit: int) -> bytes:
        """Read up to `limit` bytes; b"" at the end of the stream, with or without close_notify."""
        while True:
            try:
                return self._ssl.read(limit)
            except ssl.SSLWantReadError:
                await self._flush()
                await self._fill()
            except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
                return b""

    async def send(self, data: bytes) -> None:
        """Send all of `data`."""
        self._ssl.write(data)
        await self._flush()

    async def notify_close(self) -> None:
        """Send close_notify. The server's own is left to `receive`."""
        with contextlib.suppress(ssl.SSLWantReadError):
            self._ssl.unwrap()
        await self._flush()

    def send_now(self, data: bytes) -> None:
        """Send what can be sent without waiting. Raises OSError."""
        self._ssl.write(data)
        self._socket.send(self._outgoing.read())

    async def _flush(self) -> None:
        if self._outgoing.pending:
            try:
                await self._loop.sock_sendall(self._socket, self._outgoing.read())
            except ConnectionError:
                self._read_alert()
                raise

    def _read_alert(self) -> None:
        """Raise the alert that the server sent before it closed the connection, if any."""
        with contextlib.suppress(OSError):
            self._incoming.write(self._socket.recv(_CHUNK_BYTES))
        with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError, ssl.SSLEOFError):
            self._ssl.read(1)

    async def _fill(self) -> None:
        received = await self._loop.sock_recv(self._socket, _CHUNK_BYTES)
        if received:
            self._incoming.write(received)
        else:
            self._incoming.write_eof()


# ---- Name resolution


class Resolver:
    """Resolves names with `getaddrinfo`, which honours /etc/hosts, search domains and nsswitch.

    It blocks, so it runs in a dedicated thread pool. A probe that gets no thread within THREAD_WAIT_S is
    inconclusive. Names are not cached, so a DNS failover is seen at once.
    """

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="resolve")

    async def lookup(self, host: str, port: int, family: int = socket.AF_UNSPEC) -> list[AddressInfo]:
        """Up to ADDRESSES_MAX addresses of `host`, best first. Timed as the phase `resolve`.

        Raises socket.gaierror if there are none, UnicodeError for an invalid name.
        """
        if is_address(host):
            # Scoped addresses (fe80::1%eth0) are not cached: an interface index may change.
            parse = _getaddrinfo if "%" in host else _getaddrinfo_cached
            return parse(host, port, family, socket.AI_NUMERICHOST).copy()
        run = CURRENT.get()
        if run is None:
            return (await asyncio.wrap_future(self._submit(host, port, family)))[:ADDRESSES_MAX]
        run.enter("resolve")
        began_s, future = run.elapsed_s(), self._submit(host, port, family)
        try:
            found = await _result_if_started(future)
        except (asyncio.CancelledError, TimeoutError):
            if future.cancel():  # it was still waiting for a thread
                run.local_error = f"all {THREADS} resolver threads of this peer are busy"
                run.is_shortage_shared = False
            run.is_lookup_unanswered = True
            raise
        except socket.gaierror as error:
            run.is_lookup_unanswered = error.errno in NO_ANSWER
            raise
        finally:
            run.lookup_s += run.elapsed_s() - began_s
        run.enter("")
        run.resolved = [ip_of(info[4]) for info in found]
        return found[:ADDRESSES_MAX]

    def _submit(self, host: str, port: int, family: int) -> Future[list[AddressInfo]]:
        try:
            return self._threads.submit(_getaddrinfo, host, port, family)
        except RuntimeError:  # how Python reports that no thread can be started
            raise OSError(EAGAIN, os.strerror(EAGAIN)) from None

    async def close(self) -> None:
        """Shut down without waiting for hanging lookups."""
        self._threads.shutdown(wait=False, cancel_futures=True)


async def _result_if_started(future: Future[list[AddressInfo]]) -> list[AddressInfo]:
    """Wait for the result of a lookup. Raises TimeoutError if it gets no thread in time."""
    loop = asyncio.get_running_loop()
    woken: asyncio.Future[None] = loop.create_future()

    def wake(_future: object) -> None:
        with contextlib.suppress(RuntimeError):  # a lookup that hangs may outlast the event loop
            loop.call_soon_threadsafe(_wake, woken)

    future.add_done_callback(wake)
    timer = loop.call_later(THREAD_WAIT_S, future.cancel)  # this has no effect once it has a thread
    try:
        await woken
    finally:
        timer.cancel()
    if future.cancelled():
        raise TimeoutError
    return future.result()


def _getaddrinfo(host: str, port: int, family: int, flags: int = 0) -> list[AddressInfo]:
    try:
        found = socket.getaddrinfo(host, port, family, socket.SOCK_STREAM, socket.IPPROTO_TCP, flags)
    except OSError as error:
        # Without a free descriptor getaddrinfo reports an unknown name. Raise the real error instead.
        socket.socket().close()
        if error.errno in NO_SUCH_NAME and not flags and not is_gone(host, error, family):
            raise socket.gaierror(*_FAILED) from None
        raise
    if not (flags or family) and hides_ipv4(host, [info[4] for info in found]):
        raise socket.gaierror(*_FAILED)
    return [(int(af), int(kind), proto, name, address) for af, kind, proto, name, address in found]


_getaddrinfo_cached: Final = lru_cache(_CACHE_SIZE)(_getaddrinfo)


# ---- Connecting


async def dial(info: AddressInfo, run: ProbeRun) -> socket.socket:
    """Connect a non-blocking socket, which the caller closes. Raises OSError.

    This is the fast path for hosts with one address: it needs no task, timer or transport.
    """
    family, kind, proto, _, address = info
    sock = run.open_socket(family, kind, proto, address)
    try:
        await connect(sock, address)
    except BaseException:  # including cancellation
        sock.close()
        raise
    return sock


async def try_each(ips: Sequence[str], port: int, attempts: Attempts) -> None:
    """Connect to all addresses at once, and record how each attempt ends: EISCONN if it is accepted."""

    async def attempt(ip: str) -> None:
        attempts[ip] = 0
        try:
            family, kind, proto, _, address = socket.getaddrinfo(
                ip, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
            )[0]
            with socket.socket(family, kind, proto) as sock:
                await connect(sock, address)
        except OSError as error:
            attempts[ip] = error.errno or 0
        else:
            attempts[ip] = EISCONN

    await asyncio.gather(*map(attempt, ips))


async def connect(sock: socket.socket, address: tuple[Any, ...]) -> None:
    """Make `sock` non-blocking and connect it. Raises OSError."""
    sock.setblocking(False)
    code = sock.connect_ex(address)
    if code == EINPROGRESS:
        loop = asyncio.get_running_loop()
        await _ready(sock, loop.add_writer, loop.remove_writer)
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code:
        raise OSError(code, os.strerror(code))


async def readable(sock: socket.socket) -> None:
    """Wait until the socket is readable or has failed."""
    loop = asyncio.get_running_loop()
    await _ready(sock, loop.add_reader, loop.remove_reader)


async def _ready(sock: socket.socket, watch: Callable[..., None], unwatch: Callable[[int], bool]) -> None:
    woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    # Pass the descriptor: for a socket object asyncio builds a repr, which costs two system calls.
    fd = sock.fileno()
    watch(fd, _wake, woken)
    try:
        await woken
    finally:
        unwatch(fd)


def _wake(woken: asyncio.Future[None]) -> None:
    if not woken.done():
        woken.set_result(None)
