"""libcurl on the asyncio event loop, and bounded buffering of its responses.

Handles are pooled and reset between uses. Their sockets are in a private selector (epoll or kqueue) that the
event loop watches as one descriptor, so one wake-up serves all ready sockets. Requests are built in http.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import select
import selectors
import socket
from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol

import pycurl
from msgspec import Struct

from watchtower.core.probing.conditions import Condition
from watchtower.probes.net.body import BODY_BYTES_MAX, Body, BodyReader
from watchtower.probes.net.certificates import CHAIN_MAX, Certificate, ders_in, read_chain

HEAD_BYTES_MAX: Final = 300 * 1_024
"""All header lines of one response, including 1xx responses and trailers. libcurl takes no more."""
STOP: Final = -1
"""What a callback returns to end the transfer."""

POOLED_MAX: Final = 256
"""Idle handles kept. The scheduler limits how many are in use."""
USES_MAX: Final = 50
"""A handle is then replaced, which is the only way to empty its cache of addresses."""
CONNECTIONS_MAX: Final = 256
"""Idle connections of services with `connection: reuse`, per CA file."""
_EVENTS: Final = {
    pycurl.POLL_IN: select.POLLIN,
    pycurl.POLL_OUT: select.POLLOUT,
    pycurl.POLL_INOUT: select.POLLIN | select.POLLOUT,
}
_SELECTOR_EVENTS: Final = ((select.POLLIN, selectors.EVENT_READ), (select.POLLOUT, selectors.EVENT_WRITE))
SLOW_AFTER_S: Final = 0.25
ENOUGH: Final = -1
"""The result code of a transfer stopped by `Engine.end`; not a code of libcurl."""
Option = tuple[int, Any]


class Easy(pycurl.Curl):
    """An easy handle with its response buffer and completion future."""

    response: ResponseBuffer
    uses: int
    done: asyncio.Future[tuple[int, str]] | None
    sockets: list[tuple[int, int]]
    """The descriptor and the inode of each socket that the transfer has opened."""
    was_connected: bool
    """TCP was connected when the transfer was cancelled. libcurl only reports this for its own timeouts."""

    def note_socket(self, fd: int, _purpose: int) -> int:
        """The sockopt callback of libcurl: records a new socket."""
        self.sockets.append((fd, os.fstat(fd).st_ino))
        return pycurl.SOCKOPT_OK

    def is_connected(self) -> bool:
        """Whether TCP is connected on one of the sockets, before libcurl closes them."""
        for fd, inode in self.sockets:
            with contextlib.suppress(OSError):
                if os.fstat(fd).st_ino != inode:  # the attempt failed, and its descriptor is in use again
                    continue
                with socket.socket(fileno=os.dup(fd)) as same:
                    same.getpeername()
                    return same.type == socket.SOCK_STREAM
        return False


def _new_easy() -> Easy:
    """A handle with a cache of addresses of its own.

    libcurl scans that cache after each transfer. A common one would hold every host of the last minute,
    which for 10,000 hosts costs as much as the rest of an HTTP probe.
    """
    addresses = pycurl.CurlShare()
    addresses.setopt(pycurl.SH_SHARE, pycurl.LOCK_DATA_DNS)
    easy = Easy()
    easy.setopt(pycurl.SHARE, addresses)  # this option outlasts `reset`
    easy.response, easy.uses = ResponseBuffer(), 0
    return easy


class Engine:
    """Runs transfers on the event loop in which it was created."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._selector = select.epoll() if hasattr(select, "epoll") else _PortableEpoll()
        self._multis: dict[str, _Multi] = {}
        self._by_fd: dict[int, _Multi] = {}
        self._idle: list[Easy] = []
        self._certificates: dict[tuple[int, str, int], Certificate] = {}
        # The transfers that are not slow yet, oldest first. They share one timer.
        self._young: dict[Easy, tuple[float, Callable[[], None]]] = {}
        self._slow_timer: asyncio.TimerHandle | None = None
        self._loop.add_reader(self._selector.fileno(), self._on_ready)

    def take(self, options: Iterable[Option]) -> Easy:
        """Get a handle with these options. Return it with `release`."""
        easy = self._idle.pop() if self._idle else _new_easy()
        easy.uses += 1
        easy.sockets, easy.was_connected = [], False
        setopt = easy.setopt
        setopt(pycurl.SOCKOPTFUNCTION, easy.note_socket)
        setopt(pycurl.WRITEFUNCTION, easy.response.take_body)
        setopt(pycurl.HEADERFUNCTION, easy.response.take_line)
        for option, value in options:
            setopt(option, value)
        return easy

    def release(self, easy: Easy) -> None:
        """Reset a handle and return it to the pool."""
        if len(self._idle) < POOLED_MAX and easy.uses < USES_MAX:
            easy.reset()
            easy.response.clear()
            self._idle.append(easy)
        else:
            easy.close()

    async def run(self, easy: Easy, ca_file: str, on_slow: Callable[[], None]) -> tuple[int, str]:
        """Run a transfer and return libcurl's code and message, (0, "") on success. Safe to cancel.

        `on_slow` is called if it still runs after SLOW_AFTER_S.
        libcurl caches one CA file per multi handle, so there is a multi handle for each `ca_file`.
        """
        owner = self._multis.get(ca_file)
        if owner is None:
            try:
                owner = self._multis[ca_file] = _Multi(self._loop, self._selector, self._by_fd)
            except pycurl.error as error:  # how libcurl reports a lack of descriptors
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE)) from error
        done: asyncio.Future[tuple[int, str]] = self._loop.create_future()
        easy.done = done
        owner.multi.add_handle(easy)
        self._young[easy] = (self._loop.time() + SLOW_AFTER_S, on_slow)
        if self._slow_timer is None:
            self._slow_timer = self._loop.call_later(SLOW_AFTER_S, self._note_slow)
        try:
            return await done
        finally:
            self._young.pop(easy, None)
            if self._slow_timer is not None and not self._young:
                self._slow_timer.cancel()
                self._slow_timer = None
            if easy.done is not None:  # cancelled or ended early
                easy.done = None
                easy.was_connected = easy.is_connected()
                owner.multi.remove_handle(easy)

    def _note_slow(self) -> None:
        self._slow_timer = None
        while self._young:
            easy, (slow_at, on_slow) = next(iter(self._young.items()))
            if slow_at > self._loop.time():
                self._slow_timer = self._loop.call_at(slow_at, self._note_slow)
                return
            del self._young[easy]
            on_slow()

    def end(self, easy: Easy) -> None:
        """Stop a transfer early; `run` returns ENOUGH."""
        if easy.done is not None and not easy.done.done():
            easy.done.set_result((ENOUGH, ""))

    def remember(self, easy: Easy, certificate: Certificate | None) -> Certificate | None:
        """Store or recall the certificate of a reused connection: libcurl only reports it on a handshake."""
        key = (
            easy.getinfo(pycurl.LOCAL_PORT),
            easy.getinfo(pycurl.PRIMARY_IP),
            easy.getinfo(pycurl.PRIMARY_PORT),
        )
        if certificate is None:
            return self._certificates.get(key)
        self._certificates.pop(key, None)
        self._certificates[key] = certificate
        if len(self._certificates) > CONNECTIONS_MAX:
            del self._certificates[next(iter(self._certificates))]
        return certificate

    def close(self) -> None:
        """Drop every connection."""
        self._loop.remove_reader(self._selector.fileno())
        for owner in self._multis.values():
            owner.close()
        for easy in self._idle:
            easy.close()
        self._selector.close()

    def _on_ready(self) -> None:
        served: dict[_Multi, None] = {}
        for fd, events in self._selector.poll(0):
            owner = self._by_fd.get(fd)
            if owner is not None:
                # An error or a hang-up counts as both, and libcurl finds out which it is.
                mask = (pycurl.CSELECT_IN if events & ~select.POLLOUT else 0) | (
                    pycurl.CSELECT_OUT if events & ~select.POLLIN else 0
                )
                owner.multi.socket_action(fd, mask)
                served[owner] = None
        for owner in served:
            owner.collect()


class _Selector(Protocol):
    """What a multi handle needs of `select.epoll`, which only Linux has."""

    def register(self, fd: int, events: int, /) -> None: ...
    def modify(self, fd: int, events: int, /) -> None: ...
    def unregister(self, fd: int, /) -> object: ...


class _PortableEpoll:
    """An emulation of epoll for systems without it. Elsewhere, `selectors` would only add overhead."""

    def __init__(self) -> None:
        self._selector = selector = selectors.DefaultSelector()
        self.fileno, self.unregister, self.close = selector.fileno, selector.unregister, selector.close

    def register(self, fd: int, events: int) -> None:
        self._selector.register(fd, sum(theirs for ours, theirs in _SELECTOR_EVENTS if events & ours))

    def modify(self, fd: int, events: int) -> None:
        self.unregister(fd)
        self.register(fd, events)

    def poll(self, timeout_s: float) -> list[tuple[int, int]]:
        return [
            (key.fd, sum(ours for ours, theirs in _SELECTOR_EVENTS if events & theirs))
            for key, events in self._selector.select(timeout_s)
        ]


class _Multi:
    """One multi handle: its sockets in the shared selector, and its one timer."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        selector: _Selector,
        by_fd: dict[int, _Multi],
    ) -> None:
        self._loop = loop
        self._selector = selector
        self._by_fd = by_fd
        self._timer: asyncio.TimerHandle | None = None
        self._soon: asyncio.Handle | None = None
        self.multi = pycurl.CurlMulti()
        self.multi.setopt(pycurl.M_SOCKETFUNCTION, self._on_socket)
        self.multi.setopt(pycurl.M_TIMERFUNCTION, self._on_timer)
        self.multi.setopt(pycurl.M_MAXCONNECTS, CONNECTIONS_MAX)

    def collect(self) -> None:
        """Resolve the futures of completed transfers."""
        left = 1
        while left:
            left, good, bad = self.multi.info_read()
            for easy in good:
                self._end(easy, 0, "")
            for easy, code, message in bad:
                self._end(easy, code, message)

    def close(self) -> None:
        for call in (self._timer, self._soon):
            if call is not None:
                call.cancel()
        self.multi.close()

    def _end(self, easy: pycurl.Curl, code: int, message: str) -> None:
        assert isinstance(easy, Easy)  # noqa: S101 - nothing else is ever added
        self.multi.remove_handle(easy)
        done, easy.done = easy.done, None
        if done is not None and not done.done():
            done.set_result((code, message))

    def _on_socket(self, what: int, fd: int, _multi: object, _data: object) -> None:
        events = _EVENTS.get(what)
        if events is None:
            if self._by_fd.pop(fd, None) is not None:
                with contextlib.suppress(KeyError, OSError):  # it may be closed already
                    self._selector.unregister(fd)
        elif fd in self._by_fd:
            self._selector.modify(fd, events)
        else:
            self._selector.register(fd, events)
            self._by_fd[fd] = self

    def _on_timer(self, in_ms: int) -> None:
        """The timer callback of libcurl. An early call is harmless, so a pending timer is never postponed."""
        if in_ms == 0:
            if self._soon is None:
                self._soon = self._loop.call_soon(self._call)
        elif in_ms < 0:  # libcurl needs no timer
            if self._timer is not None:
                self._timer.cancel()
                self._timer = None
        else:
            at = self._loop.time() + in_ms / 1000
            if self._timer is None or self._timer.when() > at:
                if self._timer is not None:
                    self._timer.cancel()
                self._timer = self._loop.call_at(at, self._on_time)

    def _on_time(self) -> None:
        self._timer = None
        self._act()

    def _call(self) -> None:
        self._soon = None
        self._act()

    def _act(self) -> None:
        self.multi.socket_action(pycurl.SOCKET_TIMEOUT, 0)
        self.collect()


# ---- Responses


class Headers(Struct, frozen=True):
    """Header fields by lowercase name. They are parsed on demand, because most probes need none."""

    lines: list[bytes]

    def get(self, name: str) -> str:
        """The value of the last field with this name, or ""."""
        return (self.all(name) or [""])[-1]

    def all(self, name: str) -> list[str]:
        """The values of all fields with this name."""
        wanted = name.encode()
        if wanted not in b"".join(self.lines).lower():
            return []
        likely = Headers([line for line in self.lines if wanted in line.lower()])
        return [value for found, value in likely.items() if found == name]

    def location(self) -> str:
        """The Location header, or "". Invalid UTF-8 is kept as surrogates."""
        return dict(self.items("surrogates")).get("location", "")

    def items(self, read_as: str = "utf-8") -> list[tuple[str, str]]:
        """The name and value of every field."""
        fields = (_decode_line(line, read_as).partition(":") for line in self.lines)
        return [(name.strip().lower(), value.strip()) for name, _, value in fields]


class ResponseBuffer:
    """Collects a response, and stops the transfer at HEAD_BYTES_MAX (an error) or with enough of the body."""

    __slots__ = (
        "_grown",
        "_head",
        "_head_bytes",
        "_reader",
        "body_max",
        "conditions",
        "has_head",
        "pieces",
        "too_long",
    )

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Reset for the next response."""
        self._head: list[bytes] = []
        self._head_bytes = 0
        self._reader: BodyReader | None = None
        self.conditions: tuple[Condition, ...] = ()
        self.body_max = BODY_BYTES_MAX
        self.pieces = 0
        """The number of body chunks received."""
        self._grown = (0, 0.0)
        self.has_head = False
        """The headers are complete. Later header lines are trailers and are ignored."""
        self.too_long = False
        """The headers exceeded HEAD_BYTES_MAX."""

    @property
    def is_untouched(self) -> bool:
        """Whether nothing has been received."""
        return not self._head_bytes and not self.pieces

    @property
    def is_full(self) -> bool:
        """Whether no more of the body is wanted."""
        return self._reader is not None and self._reader.is_done

    @property
    def may_end_by_closing(self) -> bool:
        """Whether the response has no length (RFC 9112, 6.3), and nothing shows that it is incomplete."""
        if not self.has_head or not self._head or self._head[0].startswith((b"HTTP/2", b"HTTP/3")):
            return False
        headers = self.headers()
        if headers.all("content-length") or "chunked" in ",".join(headers.all("transfer-encoding")).lower():
            return False
        return self._reader is None or not self._reader.is_unfinished

    def is_growing(self, age_s: float) -> bool:
        """Whether the body grew in the second half of the `age_s` seconds since the request."""
        if self.pieces != self._grown[0]:
            self._grown = (self.pieces, age_s)
        return self._grown[1] > age_s / 2

    def take_line(self, line: bytes) -> int | None:
        """The header callback of libcurl."""
        self._head_bytes += len(line)
        if self._head_bytes > HEAD_BYTES_MAX:
            self.too_long = True
            return STOP
        if self.has_head and line.startswith(b"HTTP/"):
            # The previous response was an authentication challenge, which libcurl has answered.
            self.has_head = False
            self._head.clear()
        elif self.has_head:
            return None
        if line.rstrip(b"\r\n"):
            self._head.append(line)
        elif self._head and self._head[0].partition(b" ")[2].startswith(b"1"):
            self._head.clear()  # 1xx: the final response follows
        else:
            self.has_head = True
        return None

    def take_body(self, piece: bytes) -> int | None:
        """The write callback of libcurl."""
        if self._reader is None:
            headers = self.headers()
            content_type = headers.get("content-type") if self.conditions else ""
            self._reader = BodyReader(
                headers.all("content-encoding"), content_type, self.body_max, self.conditions
            )
        self._reader.feed(piece)
        self.pieces += 1
        return STOP if self._reader.is_done else None

    def headers(self) -> Headers:
        """The header fields so far."""
        return Headers(self._head[1:])

    def body(self, *, is_whole: bool = True) -> Body:
        """The decompressed body, up to `body_max` bytes."""
        return (self._reader or BodyReader([], "", self.body_max, ())).body(is_whole=is_whole)


def _decode_line(line: bytes, read_as: str) -> str:
    if read_as == "surrogates":
        return line.decode("utf-8", "surrogateescape")
    try:
        return line.decode()
    except UnicodeDecodeError:  # the historical encoding of headers
        return line.decode("latin-1")


# ---- Certificates


def sent_certificate(easy: Easy) -> Certificate | None:
    """The server's certificate with its chain; None if it is missing or malformed."""
    sent = [dict(fields) for fields in easy.getinfo_raw(pycurl.INFO_CERTINFO)[: CHAIN_MAX + 1]]
    ders = list(ders_in(b"".join(one.get(b"Cert", b"") for one in sent)))
    return read_chain(ders, lambda at: (sent[at][b"Start date"].decode(), sent[at][b"Expire date"].decode()))
