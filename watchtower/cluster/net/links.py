"""Links between peers: one WebSocket over mutual TLS 1.3 per pair. The higher name dials the lower.

A caller is authenticated before anything it sent is parsed, and the name in its certificate must be another
configured peer. Handshakes, connections, frames and queues are limited; violations are counted, logged and
disconnected.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
import ssl
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol
from weakref import WeakSet

import aiohttp
from aiohttp import WSMsgType, web
from msgspec import Struct
from yarl import URL

from watchtower.cluster.net import frames
from watchtower.cluster.net.frames import FRAME_BYTES_MAX, FrameError, Message
from watchtower.cluster.net.trust import Trust
from watchtower.core.settings import LAN, PeerSettings
from watchtower.errors import ClusterError
from watchtower.outbound.sessions import Resolver
from watchtower.outbound.sockets import is_own_address
from watchtower.supervision import TaskSupervisor

_log = logging.getLogger(__name__)

_REPEAT_AFTER_S: Final = 10.0
_CALLERS_MAX: Final = 256
_BROKE_OFF: Final = (
    "it aborted the TLS handshake: it is not a peer, or has another cluster secret or cluster name"
)
_REASONS: Final = {
    "CERTIFICATE_VERIFY_FAILED": "its certificate does not come from our cluster secret and cluster name",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it presented no certificate",
    "TLSV1_ALERT_UNKNOWN_CA": "it does not trust our certificate: another cluster secret or cluster name",
    "TLSV1_ALERT_DECRYPT_ERROR": "it does not trust our certificate: another cluster secret or cluster name",
}

HANDSHAKE_S: Final = 2.0
HELLO_S: Final = 2.0
CONNECTIONS_MAX: Final = 64
_PAUSE_S: Final = 0.2
_LOGGED_EVERY_S: Final = 60.0

Answer = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

HEADER: Final = "Watchtower-Process"
QUESTION: Final = "?"
ASK_EVERY_S: Final = 15.0
"""This is longer than a broken link can appear to be up at its other end."""
DUPLICATE_TTL_S: Final = 40.0
"""A running duplicate is detected repeatedly; one that was not seen for this long has stopped."""
CALLERS_KEPT: Final = 8

PROTOCOL: Final = "watchtower-raft-1"
PATH: Final = "/raft"
_DIAL_S: Final = 2.0
_REDIAL_S: Final = 0.5
_CLOSE_S: Final = 0.02
_BACKLOG_BYTES_MAX: Final = 64 * 2**20
_BACKLOG_FRAMES_MAX: Final = 10_000

Socket = web.WebSocketResponse | aiohttp.ClientWebSocketResponse


class Receiver(Protocol):
    """Receives the events of the links."""

    def connected(self, peer: str) -> None:
        """A link to `peer` is up."""

    def disconnected(self, peer: str) -> None:
        """The link to `peer` is gone."""

    def received(self, peer: str, message: Message) -> None:
        """`peer` sent `message`."""


class Links:
    """All links of peer `me`. Belongs to the loop that starts it; any thread may read its state."""

    def __init__(
        self, me: str, peers: tuple[PeerSettings, ...], trust: Trust, silence_s: float = LAN.connection_s
    ) -> None:
        self._me = me
        # An idle link is pinged after this time, and closed after half as long again.
        self._ask_after_s = silence_s / 1.5
        self._trust = trust
        self._partners = {peer.name: peer for peer in peers if peer.name != me}
        self._rejections = Rejections()
        self._duplicates = Duplicates()
        own = next(peer for peer in peers if peer.name == me)
        self._listener = Listener(own.raft_host, own.raft_port, trust.server, self._answer, self._rejections)
        self._resolver = Resolver(is_tls=True)
        self._session: aiohttp.ClientSession | None = None
        self._links: dict[str, _Link] = {}
        self._dialling: dict[str, asyncio.Task[None]] = {}
        self._tasks = TaskSupervisor()
        self._cut_until_s = 0.0

    @property
    def namesakes(self) -> dict[str, str]:
        """The address of the duplicate, for each peer that has one."""
        return self._duplicates.known(time.monotonic())

    @property
    def up(self) -> dict[str, bool]:
        """Each partner, and whether a link to it is up."""
        return {name: name in self._links for name in self._partners}

    @property
    def rejected(self) -> int:
        """Connections refused so far."""
        return self._rejections.count

    def is_linked(self, peer: str) -> bool:
        """Whether a link to `peer` is up."""
        return peer in self._links

    async def start(self, receiver: Receiver) -> None:
        """Listen, and begin to dial. Raises ClusterError when this peer's address cannot be bound."""
        self._receiver = receiver
        await self._listener.start()
        connector = aiohttp.TCPConnector(
            ssl=self._trust.client, resolver=self._resolver, force_close=True, ttl_dns_cache=5, limit=0
        )
        self._session = aiohttp.ClientSession(connector=connector, trust_env=False)
        self._dial_all(self._session)
        self._tasks.restarted("looking for duplicate peers", partial(self._ask_who_is_linked, self._session))

    def relink(self, peers: tuple[PeerSettings, ...]) -> None:
        """Apply new peer addresses, and close the links of peers that moved or were removed."""
        before, self._partners = self._partners, {peer.name: peer for peer in peers if peer.name != self._me}
        for name in [name for name, peer in before.items() if self._partners.get(name) != peer]:
            if name in self._dialling:
                self._dialling.pop(name).cancel()
            self.drop(name)
        if self._session is not None:
            self._dial_all(self._session)

    def drop(self, peer: str) -> None:
        """End the link to `peer`, if there is one. It is dialled again."""
        if peer in self._links:
            self._links[peer].abandon()

    def cut(self, for_s: float) -> None:
        """Close every link and make no new one for this long, as an experiment."""
        self._cut_until_s = asyncio.get_running_loop().time() + for_s
        for link in self._links.values():
            link.abandon()

    def _is_cut(self) -> bool:
        return asyncio.get_running_loop().time() < self._cut_until_s

    def _dial_all(self, session: aiohttp.ClientSession) -> None:
        """Dial the peers with lower names, so that each pair has one link."""
        for name, peer in self._partners.items():
            if name < self._me and name not in self._dialling:
                dial = partial(self._keep_dialling, session, peer)
                self._dialling[name] = self._tasks.restarted(f"connecting to peer {name}", dial, _REDIAL_S)

    async def stop(self) -> None:
        """Close every link and the listener."""
        await self._tasks.stop()
        for link in list(self._links.values()):
            await link.close()
        await self._listener.stop()
        if self._session is not None:
            await self._session.close()
            await asyncio.sleep(_CLOSE_S)  # noqa: TID251 - the loop must still see the sockets end

    def send(self, peer: str, message: Message) -> bool:
        """Queue `message` for `peer`; False when there is no link."""
        link = self._links.get(peer)
        return link is not None and link.queue(frames.encode(message))

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        """Serve one authenticated caller until its link ends."""
        if self._is_cut():
            return web.Response(status=503)
        transport = request.transport
        tls = transport.get_extra_info("ssl_object") if transport is not None else None
        peer = self._trust.peer_name(tls)
        process, now_s = request.headers.get(HEADER, ""), asyncio.get_running_loop().time()
        if peer is not None and process == QUESTION:
            link = self._links.get(peer)
            if link is not None and now_s - link.since_s > ASK_EVERY_S:
                self._duplicates.found(peer, str(request.remote), now_s)
            return web.Response(status=204)
        refusal = self._refusal(request, peer)
        if refusal or peer is None:
            self._rejections.record(f"a caller from {request.remote} named {peer!r}", refusal)
            return web.Response(status=403)
        answer = web.WebSocketResponse(
            protocols=(PROTOCOL,),
            heartbeat=self._ask_after_s,
            max_msg_size=FRAME_BYTES_MAX,
            compress=False,
            timeout=_REDIAL_S,
        )
        try:
            await answer.prepare(request)
        except ConnectionError:  # the caller has given up, as it does while this peer is frozen
            return web.Response(status=408)
        self._listener.welcome(transport)
        self._duplicates.called(peer, process, str(request.remote), now_s)
        await self._run(peer, answer)
        return answer

    def _refusal(self, request: web.BaseRequest, peer: str | None) -> str:
        """Why this caller gets no link; "" when it does."""
        if peer == self._me:
            return "it has the name of this peer: two peers run under one name, or a peer connects to itself"
        if peer not in self._partners:
            return "it is not a peer of this configuration"
        if request.path != PATH or PROTOCOL not in request.headers.get("Sec-WebSocket-Protocol", ""):
            return "it speaks another version of the protocol between peers"
        return ""

    async def _keep_dialling(self, session: aiohttp.ClientSession, peer: PeerSettings) -> None:
        """Keep a link to `peer` until cancelled."""
        logged = ""
        while True:
            trouble = "cut by an experiment" if self._is_cut() else await self._dial(session, peer)
            if trouble and trouble != logged:
                _log.info("link to peer %s: %s", peer.name, trouble)
            logged = trouble
            await asyncio.sleep(_REDIAL_S)  # noqa: TID251 - redialling paces itself

    async def _ask_who_is_linked(self, session: aiohttp.ClientSession) -> None:
        """Query peers that should have dialled by now. One with a link to our name has found a duplicate."""
        missing: set[str] = set()
        while True:
            await asyncio.sleep(ASK_EVERY_S)  # noqa: TID251 - asking paces itself
            before, missing = missing, {name for name in self._partners if name > self._me} - set(self._links)
            for name in sorted(before & missing):
                peer = self._partners[name]
                url = URL.build(scheme="https", host=peer.raft_host, port=peer.raft_port, path=PATH)
                with suppress(aiohttp.ClientError, OSError, TimeoutError, ValueError):
                    async with asyncio.timeout(_DIAL_S), session.get(url, headers={HEADER: QUESTION}):
                        pass

    async def _dial(self, session: aiohttp.ClientSession, peer: PeerSettings) -> str:
        """Connect once and serve the link until it ends. Returns why there was none, else ""."""
        url = URL.build(scheme="https", host=peer.raft_host, port=peer.raft_port, path=PATH)
        try:
            async with asyncio.timeout(_DIAL_S):
                answer = await session.ws_connect(
                    url,
                    protocols=(PROTOCOL,),
                    headers={HEADER: self._duplicates.process},
                    heartbeat=self._ask_after_s,
                    max_msg_size=FRAME_BYTES_MAX,
                    timeout=aiohttp.ClientWSTimeout(ws_close=_REDIAL_S),
                )
        except aiohttp.ClientConnectorCertificateError as error:
            return self._wrong_host(peer, handshake_reason(error.certificate_error))
        except aiohttp.ClientConnectorSSLError as error:
            return self._wrong_host(peer, handshake_reason(error.os_error))
        except aiohttp.WSServerHandshakeError as error:
            return f"it refused the connection (HTTP {error.status}); its log says why"
        except (aiohttp.ClientError, OSError, TimeoutError, ValueError) as error:
            why = self._resolver.why(error, url.raw_host or "")
            return f"not reachable at {peer.raft_host}:{peer.raft_port} ({why})"
        return await self._serve_dialled(peer, answer)

    async def _serve_dialled(self, peer: PeerSettings, answer: aiohttp.ClientWebSocketResponse) -> str:
        name = self._trust.peer_name(answer.get_extra_info("ssl_object"))
        if name != peer.name:
            await answer.close()
            return self._wrong_host(peer, f"it is peer {name!r}")
        if answer.protocol != PROTOCOL:
            await answer.close()
            return self._wrong_host(peer, "it speaks another version of the protocol between peers")
        await self._run(peer.name, answer)
        return ""

    def _wrong_host(self, peer: PeerSettings, why: str) -> str:
        self._rejections.record(
            f"the host at {peer.raft_host}:{peer.raft_port}, dialled as peer {peer.name}", why
        )
        return why

    async def _run(self, peer: str, answer: Socket) -> None:
        """Serve one link from its first frame to its last. A newer link ends an older one."""
        older = self._links.get(peer)
        if older is not None:
            _log.warning("peer %s connected again while its link was up; the older link is closed", peer)
            self._ended(peer, older)
            older.abandon()
        link = _Link(answer)
        self._links[peer] = link
        _log.info("link to peer %s connected", peer)
        try:
            self._receiver.connected(peer)
            await link.serve(lambda frame: self._on_frame(peer, link, frame))
        except FrameError as error:
            self._rejections.record(f"a frame of peer {peer}", str(error))
        except aiohttp.ClientConnectionResetError:
            _log.debug("link to peer %s broke off", peer)
        except Exception:  # noqa: BLE001 - the root of a link: one bad message ends the link, not the peer
            _log.exception("link to peer %s failed", peer)
        finally:
            self._ended(peer, link)
            await link.close()

    def _on_frame(self, peer: str, link: _Link, frame: bytes) -> None:
        """Deliver a frame, unless its link has been replaced."""
        if self._links.get(peer) is link:
            self._receiver.received(peer, frames.decode(frame))

    def _ended(self, peer: str, link: _Link) -> None:
        if self._links.get(peer) is link:
            del self._links[peer]
            _log.info("link to peer %s lost", peer)
            self._receiver.disconnected(peer)


class _Link:
    """One open WebSocket with its queue of outgoing frames."""

    def __init__(self, answer: Socket) -> None:
        self._answer = answer
        self._socket = answer.get_extra_info("socket")
        self._frames: deque[bytes] = deque()
        self._bytes = 0
        self._wake = asyncio.Event()
        self._closed = False
        self.since_s = asyncio.get_running_loop().time()

    def queue(self, frame: bytes) -> bool:
        """Queue one frame; a link that cannot keep up is closed."""
        if self._closed:
            return False
        if self._bytes > _BACKLOG_BYTES_MAX or len(self._frames) >= _BACKLOG_FRAMES_MAX:
            _log.warning("a link with %d bytes to send is too slow; it is closed", self._bytes)
            self.abandon()
            return False
        self._frames.append(frame)
        self._bytes += len(frame)
        self._wake.set()
        return True

    async def serve(self, on_frame: Callable[[bytes], None]) -> None:
        """Write what is queued and hand over what arrives, until either side ends. Raises FrameError."""
        writer = asyncio.create_task(self._write())
        try:
            async for message in self._answer:
                if message.type is WSMsgType.ERROR:
                    _raise_for_bad_frame(message.data)
                    return
                if message.type is not WSMsgType.BINARY:
                    raise FrameError("not a binary message")
                on_frame(message.data)
        finally:
            writer.cancel()
            await asyncio.gather(writer, return_exceptions=True)

    def abandon(self) -> None:
        """End the link without waiting for the other side."""
        self._closed = True
        self._wake.set()

    async def close(self) -> None:
        """Close the link: gracefully within half a second, then by force."""
        self._closed = True
        await self._answer.close()
        # TLS would wait 30 s for the other side's close_notify.
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    async def _write(self) -> None:
        while not self._closed:
            while self._frames:
                frame = self._frames.popleft()
                self._bytes -= len(frame)
                await self._answer.send_bytes(frame)
            self._wake.clear()
            await self._wake.wait()
        await self._answer.close()


def _raise_for_bad_frame(error: object) -> None:
    """Raise FrameError if the link ended because of invalid data rather than a broken connection."""
    if not isinstance(error, aiohttp.WebSocketError):
        return
    if error.code == aiohttp.WSCloseCode.MESSAGE_TOO_BIG:
        raise FrameError(f"longer than {FRAME_BYTES_MAX} bytes")
    raise FrameError("broken WebSocket framing")


class Listener:
    """The Raft port: accepts and authenticates callers, then passes their request to `answer`.

    At CONNECTIONS_MAX the oldest unfinished handshake is dropped, so idle connections cannot lock out a peer.
    """

    def __init__(
        self, host: str, port: int, tls: ssl.SSLContext, answer: Answer, rejections: Rejections
    ) -> None:
        self._host = host
        self._port = port
        self._tls = tls
        self._answer = answer
        self._rejections = rejections
        self._handshakes: dict[asyncio.Task[None], socket.socket] = {}
        self._open: WeakSet[asyncio.Transport] = WeakSet()
        self._welcome: set[asyncio.BaseTransport] = set()
        self._accepting, self._admitting = TaskSupervisor(), TaskSupervisor()
        self._sockets: list[socket.socket] = []

    async def start(self) -> None:
        """Bind and accept. Raises ClusterError when the address is taken or not allowed."""
        try:
            self._sockets = _sockets(self._host, self._port)
        except OSError as error:
            raise ClusterError(
                f"cannot listen for other peers on {self._host}:{self._port}: {error.strerror or error}. "
                "Is another process using the port? `raft:` of this peer names host and port."
            ) from error
        self._server = web.Server(self._answer, access_log=None)
        for listening in self._sockets:
            self._accepting.restarted("accepting peers", partial(self._accept, listening), _PAUSE_S)

    async def stop(self) -> None:
        """Stop accepting and close what is open."""
        await self._accepting.stop()
        for listening in self._sockets:
            listening.close()
        while self._handshakes:
            self._give_up_oldest()
        await self._admitting.wait()
        if self._sockets:
            await self._server.shutdown(timeout=1.0)
        for transport in self._open:
            # On Python 3.11.2 (Debian 12) aborting a TLS transport that was closed twice raises this.
            with suppress(AttributeError):
                transport.abort()

    def welcome(self, transport: asyncio.BaseTransport | None) -> None:
        """Exempt an established link from the HELLO_S timeout."""
        if transport is not None:
            self._welcome.add(transport)

    async def _accept(self, listening: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        silent_until = loop.time()
        while True:
            try:
                caller, address = listening.accept()
            except BlockingIOError:
                await _until_readable(listening)
                continue
            except OSError as error:  # too many open files: wait until some are closed
                if loop.time() >= silent_until:
                    silent_until = loop.time() + _LOGGED_EVERY_S
                    _log.warning("Cannot accept a connection from a peer: %s.", error.strerror)
                await asyncio.sleep(_PAUSE_S)  # noqa: TID251 - the accept pump paces itself
                continue
            if not self._make_room():
                self._rejections.record(f"a caller from {address[0]}", "too many connections are open")
                caller.close()
                continue
            caller.setblocking(False)
            task = self._admitting.once("a handshake with a peer", self._admit(caller, str(address[0])))
            self._handshakes[task] = caller
            task.add_done_callback(self._handshake_done)

    def _make_room(self) -> bool:
        """Make room for one more connection. False if none can be dropped."""
        if len(self._handshakes) + len(self._server.connections) < CONNECTIONS_MAX:
            return True
        if not self._handshakes:
            return False
        self._give_up_oldest()
        return True

    def _give_up_oldest(self) -> None:
        """Shut down the oldest unfinished handshake. Its task then fails and cleans up."""
        # Cancelling its task instead could leak the socket.
        task, caller = next(iter(self._handshakes.items()))
        del self._handshakes[task]
        with suppress(OSError):
            caller.shutdown(socket.SHUT_RDWR)

    def _handshake_done(self, task: asyncio.Task[None]) -> None:
        self._handshakes.pop(task, None)

    async def _admit(self, caller: socket.socket, address: str) -> None:
        """Authenticate one caller. Not a byte is parsed before that, and none at all if it fails."""
        loop = asyncio.get_running_loop()
        try:
            transport, _ = await loop.connect_accepted_socket(
                self._server,
                caller,
                ssl=self._tls,
                ssl_handshake_timeout=HANDSHAKE_S,
                ssl_shutdown_timeout=0.5,
            )
        except (OSError, TimeoutError) as error:  # ssl.SSLError is an OSError
            self._rejections.record(f"a caller from {address}", handshake_reason(error))
        else:
            self._open.add(transport)
            loop.call_later(HELLO_S, self._cut_off_silent, transport, address)

    def _cut_off_silent(self, transport: asyncio.Transport, address: str) -> None:
        if transport in self._welcome:
            self._welcome.discard(transport)
        elif not transport.is_closing():
            self._rejections.record(f"a caller from {address}", "it did not send its request in time")
            transport.abort()


async def _until_readable(listening: socket.socket) -> None:
    """Wait for a caller. `loop.sock_accept` would leak one that arrives just before it is cancelled."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(listening, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(listening)


def _sockets(host: str, port: int) -> list[socket.socket]:
    """Bind `host` if it is a local address, else all interfaces: a name may mean 127.0.1.1 only here."""
    literal = "127.0.0.1" if host == "localhost" else host.strip("[]")
    if is_own_address(literal):
        family = socket.AF_INET6 if ":" in literal else socket.AF_INET
        return [_listening((literal, port), family=family)]
    if socket.has_dualstack_ipv6():
        return [_listening(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)]
    return [_listening(("0.0.0.0", port), family=socket.AF_INET)]  # noqa: S104 - peers call from anywhere; TLS decides


def _listening(address: tuple[str, int], **options: Any) -> socket.socket:
    listening = socket.create_server(address, backlog=CONNECTIONS_MAX, **options)
    listening.setblocking(False)
    return listening


class Rejections:
    """Counts and logs rejected connections. The data that they sent is never logged.

    Each caller and reason gets one line per ten seconds: a scanner can neither flood the log nor hide.
    """

    def __init__(self) -> None:
        self.count = 0
        self._logged: dict[str, float] = {}
        self._unlogged = 0

    def record(self, who: str, why: str) -> None:
        """Record one rejection. `who` is an address or a quoted peer name."""
        self.count += 1
        now = time.monotonic()
        key = f"{who}: {why}"
        if now - self._logged.get(key, -_REPEAT_AFTER_S) < _REPEAT_AFTER_S:
            self._unlogged += 1
            return
        if len(self._logged) >= _CALLERS_MAX:
            self._logged = {known: at for known, at in self._logged.items() if now - at < _REPEAT_AFTER_S}
        if len(self._logged) >= _CALLERS_MAX:
            self._unlogged += 1
            return
        self._logged[key] = now
        _log.warning("Refused %s: %s (%d more not logged).", who, why, self._unlogged)
        self._unlogged = 0


def handshake_reason(error: Exception) -> str:
    """Why a TLS handshake failed, without any text from the other side."""
    if isinstance(error, ssl.SSLError):
        return _REASONS.get(error.reason or "", f"incompatible TLS ({error.reason or 'broken off'})")
    if isinstance(error, ConnectionAbortedError | TimeoutError):
        return "it did not finish the TLS handshake in time"
    return _BROKE_OFF


class _Seen(Struct, frozen=True):
    address: str
    at_s: float


class Duplicates:
    """Detects two processes with the same peer name, as from a copied unit file or a replaced host.

    Each process sends its random `process` id when it dials. After a restart only the new id appears; with
    two processes, an earlier id returns. A peer that only accepts links, and has none, sends QUESTION
    instead: the receiver knows whether it has a link to another process of that name. Times are monotonic.
    """

    def __init__(self) -> None:
        self.process = secrets.token_hex(8)
        self._callers: dict[str, dict[str, str]] = {}
        self._latest: dict[str, str] = {}
        self._seen: dict[str, _Seen] = {}

    def called(self, peer: str, process: str, address: str, now_s: float) -> None:
        """Record that a process of `peer` has dialled."""
        callers = self._callers.setdefault(peer, {})
        is_back = process in callers and self._latest[peer] != process
        self._latest[peer] = process
        callers.setdefault(process, address)
        if is_back:  # report the newest caller: it is the unexpected one
            self.found(peer, [*callers.values()][-1], now_s)
        if len(callers) > CALLERS_KEPT:
            del callers[next(iter(callers))]

    def found(self, peer: str, address: str, now_s: float) -> None:
        """Record a duplicate of `peer` at `address`."""
        if peer not in self.known(now_s):
            _log.error(
                "two peers run under the name %s; the other is at %s: stop one of them.", peer, address
            )
        self._seen[peer] = _Seen(address, now_s)

    def known(self, now_s: float) -> dict[str, str]:
        """The address of the duplicate, for each peer that has one."""
        seen = self._seen.copy()
        return {peer: one.address for peer, one in seen.items() if now_s - one.at_s < DUPLICATE_TTL_S}
