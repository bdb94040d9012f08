"""The WebSocket probe: a handshake, and then a message or the answer to a ping.

With `send` or a condition on messages, the probe reads messages until one meets the conditions or the server
pauses. Redirects are not followed, so that no header reaches another origin. All probes of a process share
one aiohttp session, which reports its phases to the running probe.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from functools import partial
from socket import AF_UNSPEC, AI_NUMERICHOST, AddressFamily
from typing import Any, Final, Literal

import aiohttp
from aiohttp import hdrs
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean, milliseconds
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.conditions import Clause, is_negative
from watchtower.probes.attempts import ip_of
from watchtower.probes.failures import (
    FAILURES,
    ProtocolError,
    RefusalError,
    TruncatedError,
    headers_too_large,
)
from watchtower.probes.kinds.http import SERVER_ERRORS
from watchtower.probes.kinds.ws import WsTarget
from watchtower.probes.net import tls
from watchtower.probes.net.certificates import pems_of
from watchtower.probes.net.connection import (
    NEXT_ADDRESS_AFTER_S,
    SHOWN_MAX,
    AddressInfo,
    Resolver,
    excerpt,
    quoted,
    read_unless_idle,
)
from watchtower.probes.net.curl import HEAD_BYTES_MAX
from watchtower.probes.probe import (
    CURRENT,
    Failure,
    Observation,
    ProbeRun,
    json_facts,
    socket_factory,
    unmet,
)
from watchtower.probes.tools import Tools

HEADERS_MAX: Final = 5_000
READ_BUFFER_BYTES: Final = 65_536
MESSAGE_BYTES_MAX: Final = 65_536
FRAMES_MAX: Final = 100
"""The most pings and pongs that are skipped before a message."""
MESSAGES_MAX: Final = 20
"""The most messages that conditions are tried on."""
_SWITCHED: Final = 101

Socket = aiohttp.ClientWebSocketResponse[Literal[True]]


async def probe(target: WsTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Perform the handshake and wait for a message or a pong."""
    try:
        return await _exchange(target, tools, run)
    except aiohttp.ClientError as error:
        found = _translate_error(error)
        if isinstance(found, OSError | EOFError) and run.ssl_object and run.phase == "first_byte":
            # The refusal of a client certificate is lost when the server closes at once.
            _, refused = await tls.diagnose_client_refusal(
                URL(target.url).raw_host or "", pems_of(target), tools, run
            )
            found = ssl.SSLError(1, refused) if refused else found
        raise found from None


async def _exchange(target: WsTarget, tools: Tools, run: ProbeRun) -> Observation:
    url = URL(target.url)
    if is_address(url.host or ""):
        run.enter("connect")  # for a name, _ResolverAdapter enters this phase after resolving
    try:
        socket = await _open(target, url, tools)
    except aiohttp.ClientConnectorCertificateError as error:
        pems = pems_of(target)
        server = tls.TlsEndpoint(host=error.host, port=error.port or 443, name=error.host, pems=pems)
        return await tls.observe_rejected_certificate(error.certificate_error, server, tools, run)
    except aiohttp.WSServerHandshakeError as error:
        return _not_upgraded(error, tools, run)
    try:
        message = await _receive(target, socket, run)
        run.enter("")
        summary = "connected" if message is None else quoted(message)
        return _observation(summary, _SWITCHED, tools, run, message=message)
    finally:
        # Send the close frame without waiting for the reply, which would count as response time.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0):
                await socket.close()


async def _open(target: WsTarget, url: URL, tools: Tools) -> Socket:
    """Open the socket. The caller answers pings and closes it."""
    configured = {name.title(): value.reveal() for name, value in target.headers}
    return await tools.session(_session).ws_connect(
        url,
        headers={hdrs.USER_AGENT: tools.user_agent, **configured},
        ssl=tools.trust(verify=target.verify, pems=pems_of(target)),
        autoping=False,
        autoclose=False,
        max_msg_size=MESSAGE_BYTES_MAX,
    )


async def _receive(target: WsTarget, socket: Socket, run: ProbeRun) -> str | None:
    """The message to evaluate; None if only a pong arrived. Raises FAILURES.

    That is the first to meet the conditions, because many servers greet before they reply. If all conditions
    are negative, it is the first to violate one. Otherwise it is the last message.
    """
    run.enter("transfer")
    lines = [line for line in run.conditions if any(map(_is_of_message, line.clauses))]
    if target.send is not None:
        await socket.send_str(target.send.reveal())
    elif not lines:
        await socket.ping()
    message = await _message(socket, awaited=target.send is not None or bool(lines))
    if message is None or not lines:
        return message
    is_open = all(is_negative(clause) for line in lines for clause in line.clauses if _is_of_message(clause))
    unclear = None
    for _ in range(MESSAGES_MAX):
        failed = unmet(lines, {"message": message, **json_facts(message)})
        if any(one.is_certain for one in failed) if is_open else not failed:
            return message
        if is_open and failed:
            unclear = message  # a later one may still be a certain violation
        try:
            more = await read_unless_idle(
                partial(_message, socket, awaited=True), run, is_awaited=not is_open
            )
        except FAILURES:  # closed or timed out: evaluate the last message
            break
        if more is None:
            break
        message = more
    return unclear or message


def _is_of_message(clause: Clause) -> bool:
    return clause.field.startswith(("message", "json"))


async def _message(socket: Socket, *, awaited: bool) -> str | None:
    """The next message; None for the answer to our ping, unless a message is awaited."""
    for _ in range(FRAMES_MAX):
        frame = await socket.receive()
        match frame.type:
            case aiohttp.WSMsgType.TEXT:
                return str(frame.data)
            case aiohttp.WSMsgType.BINARY:
                return bytes(frame.data).decode("utf-8", "replace")
            case aiohttp.WSMsgType.PING:
                await socket.pong(frame.data)
            case aiohttp.WSMsgType.PONG if not awaited:
                return None
            case aiohttp.WSMsgType.PONG:
                continue
            case _:
                raise _frame_error(frame)
    raise ProtocolError(f"more than {FRAMES_MAX} pings and pongs, and no message")


def _frame_error(frame: aiohttp.WSMessage) -> Exception:
    """The error for a frame that is not a message, ping or pong."""
    if frame.type is aiohttp.WSMsgType.CLOSE:
        code, reason = frame.data or "no code", f": {quoted(frame.extra)}" if frame.extra else ""
        return RefusalError(f"closed the connection with {code}{reason}")
    if not isinstance(frame.data, aiohttp.WebSocketError):
        return EOFError()
    if frame.data.code == aiohttp.WSCloseCode.MESSAGE_TOO_BIG:
        return ProtocolError(f"a message of more than {MESSAGE_BYTES_MAX} bytes")
    return ProtocolError(f"WebSocket protocol error: {clean(str(frame.data), SHOWN_MAX)}")


def _not_upgraded(error: aiohttp.WSServerHandshakeError, tools: Tools, run: ProbeRun) -> Observation:
    if error.status == _SWITCHED:
        raise ProtocolError(f"no WebSocket handshake: {error.message.lower()}") from error
    summary = f"answers HTTP {error.status} instead of the handshake"
    default = Failure(Opinion.DOWN, ResultKind.STATUS, summary)
    return _observation(summary, error.status, tools, run, default=default)


def _observation(
    summary: str,
    status: int,
    tools: Tools,
    run: ProbeRun,
    *,
    message: str | None = None,
    default: Failure | None = None,
) -> Observation:
    validity, cert_facts, cert_kept = tls.certificate_facts(tools, run) if run.ssl_object else ("", {}, {})
    facts: dict[str, Any] = {"status": status, "ip": run.ip, **run.times(), **cert_facts}
    kept: dict[str, float | str] = {"status": float(status), "ip": run.ip, **cert_kept}
    if message is not None:
        facts |= {"message": message, **json_facts(message)}
        kept["message"] = excerpt(message)
    text = f"{summary} in {milliseconds(run.elapsed_s())}{validity}"
    return Observation(
        text=text, facts=facts, kept=kept, default=default, is_server_error=status in SERVER_ERRORS
    )


# The session


def _session(resolver: Resolver) -> aiohttp.ClientSession:
    """A session of this event loop: no cookies, no proxy, no reuse, no cache, no decoding."""
    # Hooks that report connection phases to the running probe.
    tracing = aiohttp.TraceConfig()
    tracing.on_connection_create_start.append(_connecting)
    tracing.on_connection_create_end.append(_connected)
    tracing.on_request_redirect.append(_redirected)
    return aiohttp.ClientSession(
        connector=_Connector(
            limit=0,
            force_close=True,
            use_dns_cache=False,
            resolver=_ResolverAdapter(resolver),
            happy_eyeballs_delay=NEXT_ADDRESS_AFTER_S,
            socket_factory=socket_factory,
        ),
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=None),
        trace_configs=[tracing],
        read_bufsize=READ_BUFFER_BYTES,
        max_line_size=HEAD_BYTES_MAX,
        max_field_size=HEAD_BYTES_MAX,
        max_headers=HEADERS_MAX,
        response_class=_BoundedResponse,
    )


def _translate_error(error: aiohttp.ClientError) -> Exception:
    """The underlying socket or TLS error, or its equivalent among the common probe errors."""
    inner = getattr(error, "certificate_error", None) or getattr(error, "os_error", None)
    inner = error.__cause__ if isinstance(error.__cause__, ssl.SSLError) else inner
    if isinstance(inner, Exception):
        return inner
    match error:
        case OSError():
            return error
        case aiohttp.ServerDisconnectedError():
            return EOFError()
        case aiohttp.ClientPayloadError():
            return TruncatedError("the response was truncated")
        case aiohttp.ClientResponseError():
            # After the colon comes the repr of the received bytes.
            return ProtocolError(f"invalid HTTP response: {error.message.partition(':')[0].lower()}")
        case _:
            return ProtocolError(f"{type(error).__name__}: {error}")


class _BoundedResponse(aiohttp.ClientResponse):
    """Limits all headers together. aiohttp limits only their number and the size of each."""

    async def start(self, connection: aiohttp.connector.Connection) -> aiohttp.ClientResponse:
        """Read the headers. Raises FAILURES if they are too large."""
        protocol: Any = connection.protocol
        parse, left_bytes = protocol.data_received, HEAD_BYTES_MAX
        start = bytearray()

        def too_large() -> Exception:
            status = start.partition(b" ")[2]
            return headers_too_large(int(status) if status.isdigit() else 0)

        def count(data: bytes) -> None:
            nonlocal left_bytes
            start.extend(data[: len("HTTP/1.1 200") - len(start)])
            if left_bytes < 0:
                protocol.set_exception(too_large())
            else:
                left_bytes -= len(data)
                parse(data)

        protocol.data_received = count
        try:
            return await super().start(connection)
        except aiohttp.ClientResponseError as error:
            if error.message.lower().startswith(("too many headers", "got more than")):
                raise too_large() from None
            raise
        finally:
            del protocol.data_received


class _Connector(aiohttp.TCPConnector):
    """Tries the addresses once. aiohttp would try again with fewer, and report only the last error."""

    async def _wrap_create_connection(self, *args: Any, addr_infos: list[Any], **more: Any) -> Any:
        try:
            return await super()._wrap_create_connection(*args, addr_infos=addr_infos, **more)
        finally:
            addr_infos.clear()


class _ResolverAdapter(AbstractResolver):
    """Adapts the shared resolver to aiohttp, and starts the phase `connect`."""

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver

    async def resolve(
        self, host: str, port: int = 0, family: AddressFamily = AF_UNSPEC
    ) -> list[ResolveResult]:
        """The addresses of `host`, best first."""
        found = await self._resolver.lookup(host, port, family)
        run = CURRENT.get()
        if run is not None:
            run.enter("connect")
        return [_result(host, info) for info in found]

    async def close(self) -> None:
        """The shared resolver stays open."""


def _result(name: str, info: AddressInfo) -> ResolveResult:
    family, _, proto, _, address = info
    return ResolveResult(
        hostname=name,
        host=ip_of(address),
        port=address[1],
        family=family,
        proto=proto,
        flags=AI_NUMERICHOST,
    )


async def _redirected(_client: object, _context: object, params: aiohttp.TraceRequestRedirectParams) -> None:
    """Refuse the redirect: aiohttp would follow it with all headers."""
    answer = params.response
    answer.close()
    raise aiohttp.WSServerHandshakeError(answer.request_info, (), status=answer.status)


async def _connecting(*_: object) -> None:
    run = CURRENT.get()
    if run is not None:
        run.new_connection()


async def _connected(*_: object) -> None:
    run = CURRENT.get()
    if run is not None:
        run.connected()
        run.is_reached = True
        run.enter("first_byte")
