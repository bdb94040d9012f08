"""The gRPC probe: one call of Health/Check, with HTTP/2 by h2 and the two protobuf messages coded here.

The response is untrusted. The connection ends it after 16 KiB, so the flow-control window never grows; h2
checks every frame; and no message over MESSAGE_BYTES_MAX is kept.
"""

from __future__ import annotations

import ssl
from typing import Final
from urllib.parse import unquote_to_bytes

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.exceptions
import h2.settings
from msgspec import Struct

from watchtower.core.formatting import clean, milliseconds
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.kinds.grpc import GRPC_CODES, GRPC_STATUSES, GrpcTarget
from watchtower.probes.net import tls
from watchtower.probes.net.certificates import pems_of
from watchtower.probes.net.connection import READ_BYTES_MAX, Connection, quoted
from watchtower.probes.probe import Failure, Observation, ProbeRun
from watchtower.probes.tools import Tools

MESSAGE_BYTES_MAX: Final = 1_024
HEADERS_BYTES_MAX: Final = 8_192
ERROR_TEXT_MAX: Final = 60
FRAME_HEAD_BYTES: Final = 9
SETTINGS_TYPE: Final = 4
_PREFIX_BYTES: Final = 5
# Protocol buffers: the key of field 1 as a varint, and the fixed-size and length-delimited wire types.
_STATUS_KEY: Final = 0x08
_FIXED_BYTES: Final = {1: 8, 5: 4}
_LENGTH_FIRST: Final = 2
_STREAM: Final = 1
_SERVER_ERRORS: Final = (
    "NOT_SERVING",
    "UNKNOWN",
    "DEADLINE_EXCEEDED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
)
"""The statuses and codes that are server errors. UNIMPLEMENTED is not among them, because a server without
a health service may work well."""


async def probe(target: GrpcTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Call Check. By default, SERVING succeeds."""
    name = target.server_name or target.host
    server = tls.TlsEndpoint(
        host=target.host, port=target.port, name=name, pems=pems_of(target), alpn=("h2",)
    )
    try:
        connection, _ = await tls.connect(server, tools, run, over_tls=target.tls, verify=target.verify)
    except ssl.SSLCertVerificationError as error:
        return await tls.observe_rejected_certificate(error, server, tools, run)
    chosen = run.ssl_object.selected_alpn_protocol() if run.ssl_object else None
    if target.tls and chosen != "h2":
        connection.hang_up()
        raise ProtocolError("does not support HTTP/2 over TLS (ALPN h2 was not accepted)")
    try:
        answer = await check(connection, target, left_s=run.left_s(), user_agent=tools.user_agent)
    finally:
        connection.hang_up()
    run.enter("")
    return _observation(target, answer, tools, run)


def _observation(target: GrpcTarget, answer: HealthCheckResult, tools: Tools, run: ProbeRun) -> Observation:
    suffix, cert_facts, cert_kept = tls.certificate_facts(tools, run) if run.ssl_object else ("", {}, {})
    outcome = answer.status or answer.code
    kept = {"grpc.code": answer.code, **({"grpc.status": answer.status} if answer.status else {})}
    is_good = answer.status == "SERVING"
    return Observation(
        text=f"{outcome} in {milliseconds(run.elapsed_s())}{suffix}",
        facts={"ip": run.ip, **run.times(), **kept, **cert_facts},
        kept={"ip": run.ip, **kept, **cert_kept},
        default=None if is_good else Failure(Opinion.DOWN, ResultKind.STATUS, _reason(target, answer)),
        is_server_error=outcome in _SERVER_ERRORS,
    )


def _reason(target: GrpcTarget, answer: HealthCheckResult) -> str:
    """The status or code, an explanation where it needs one, and the server's message."""
    explanations = {
        "UNIMPLEMENTED": "the server has no health service",
        "NOT_FOUND": f"the server does not know {quoted(target.service)}",
        "SERVICE_UNKNOWN": f"the server does not know {quoted(target.service)}",
    }
    outcome = answer.status or answer.code
    details = [
        part
        for part in (explanations.get(outcome, ""), quoted(answer.message) if answer.message else "")
        if part
    ]
    return outcome + (f": {', '.join(details)}" if details else "")


class HealthCheckResult(Struct, frozen=True, kw_only=True):
    """The outcome of the call: one of GRPC_CODES, its message, and one of GRPC_STATUSES if it succeeded."""

    code: str
    message: str = ""
    status: str = ""


class _Response(Struct, kw_only=True):
    """The part of the response that has arrived."""

    headers: dict[str, str] = {}
    body: bytes = b""
    is_complete: bool = False


async def check(
    connection: Connection, target: GrpcTarget, *, left_s: float, user_agent: str
) -> HealthCheckResult:
    """Send the request and read the whole response.

    Raises ProtocolError if it is not gRPC, RefusalError for a refusal by HTTP/2, EOFError if there is none.
    """
    client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True, header_encoding=None))
    client.local_settings = h2.settings.Settings(
        client=True,
        initial_values={
            h2.settings.SettingCodes.ENABLE_PUSH: 0,
            h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: READ_BYTES_MAX,
            h2.settings.SettingCodes.MAX_HEADER_LIST_SIZE: HEADERS_BYTES_MAX,
        },
    )
    client.initiate_connection()
    client.send_headers(_STREAM, _request_headers(target, left_s, user_agent))
    name = target.service.encode()
    request = b"\x0a" + _varint(len(name)) + name if name else b""  # HealthCheckRequest{service = 1: string}
    client.send_data(_STREAM, b"\0" + len(request).to_bytes(4) + request, end_stream=True)
    await connection.send(client.data_to_send())
    response, first = _Response(), b""
    while not response.is_complete:
        data = await connection.take()
        if not data:
            raise EOFError
        if len(first) < FRAME_HEAD_BYTES:
            first += data
            _check_first(first)
        _receive(client, data, response)
        if (reply := client.data_to_send()) and not response.is_complete:
            await connection.send(reply)
    return _answer(response)


def _request_headers(target: GrpcTarget, left_s: float, user_agent: str) -> list[tuple[str, str]]:
    host = f"[{target.host}]" if ":" in target.host else target.host
    return [
        (":method", "POST"),
        (":scheme", "https" if target.tls else "http"),
        (":path", "/grpc.health.v1.Health/Check"),
        (":authority", f"{host}:{target.port}"),
        ("te", "trailers"),
        ("content-type", "application/grpc"),
        # Add a second to the deadline, so that a timeout is always reported by the probe.
        ("grpc-timeout", f"{round((left_s + 1) * 1000)}m"),
        ("user-agent", user_agent),
    ]


def _check_first(first: bytes) -> None:
    """Raise ProtocolError unless the first frame is SETTINGS, as HTTP/2 requires.

    h2 would take the bytes of another protocol for a frame header, and wait for the rest of that frame.
    """
    if len(first) < FRAME_HEAD_BYTES or (first[0] == 0 and first[3] == SETTINGS_TYPE):
        return
    if first.startswith(b"HTTP/1"):
        raise ProtocolError(f"speaks HTTP/1.1, not HTTP/2: {quoted(first.splitlines()[0])}")
    raise ProtocolError(f"not HTTP/2: begins with {quoted(first)}")


def _receive(client: h2.connection.H2Connection, data: bytes, response: _Response) -> None:
    try:
        events = client.receive_data(data)
    except h2.exceptions.H2Error as error:
        raise ProtocolError(
            f"HTTP/2 protocol error: {clean(str(error), ERROR_TEXT_MAX) or type(error).__name__}"
        ) from error
    for event in events:
        match event:
            case h2.events.ResponseReceived() | h2.events.TrailersReceived():
                response.headers.update(
                    (name.decode("latin-1"), value.decode("latin-1")) for name, value in event.headers or []
                )
            case h2.events.DataReceived():
                response.body += event.data or b""
                if len(response.body) > MESSAGE_BYTES_MAX:
                    raise ProtocolError(f"a message of more than {MESSAGE_BYTES_MAX} bytes")
            case h2.events.StreamEnded():
                response.is_complete = True
            case h2.events.StreamReset():
                raise RefusalError(f"aborted the call: RST_STREAM ({_error_name(event.error_code)})")
            case h2.events.ConnectionTerminated() if (
                not response.is_complete and (event.last_stream_id or 0) < _STREAM
            ):
                suffix = f": {quoted(event.additional_data)}" if event.additional_data else ""
                raise RefusalError(f"not accepting calls: GOAWAY ({_error_name(event.error_code)}){suffix}")
            case _:
                pass


def _error_name(code: h2.errors.ErrorCodes | int | None) -> str:
    return code.name if isinstance(code, h2.errors.ErrorCodes) else str(code)


def _answer(response: _Response) -> HealthCheckResult:
    """Decode the headers, message and trailers. Raises ProtocolError and RefusalError."""
    status, kind = response.headers.get(":status", ""), response.headers.get("content-type", "")
    code = response.headers.get("grpc-status", "")
    if not code and status != "200":
        raise RefusalError(f"answers HTTP {clean(status, 5)}, not gRPC")
    if not code and not kind.startswith("application/grpc"):
        raise ProtocolError(f"not gRPC: answers {quoted(kind) if kind else 'without a content type'}")
    if not code.isdecimal() or len(code) > 3:
        raise ProtocolError(f"the response has no valid grpc-status{f': {quoted(code)}' if code else ''}")
    number = int(code)
    name = GRPC_CODES[number] if number < len(GRPC_CODES) else f"code {number}"
    message = unquote_to_bytes(response.headers.get("grpc-message", "")).decode("utf-8", "replace")
    return HealthCheckResult(
        code=name, message=message, status=_status(_unframed(response.body)) if number == 0 else ""
    )


def _unframed(body: bytes) -> bytes:
    """The one message of a body."""
    message = body[_PREFIX_BYTES:]
    if len(body) < _PREFIX_BYTES or int.from_bytes(body[1:_PREFIX_BYTES], "big") != len(message):
        raise ProtocolError(f"returned OK with {len(body)} bytes that are not exactly one message")
    if body[0]:
        raise ProtocolError("unexpected compressed response")
    return message


def _status(message: bytes) -> str:
    """Decode `HealthCheckResponse{status = 1: enum}`; an absent field is 0. Raises ProtocolError."""
    at, found = 0, 0
    try:
        while at < len(message):
            key, at = _read_varint(message, at)
            value, at = _read_field(message, at, wire_type=key & 7)
            found = value if key == _STATUS_KEY else found
    except (ValueError, IndexError):
        raise ProtocolError("the response is not a HealthCheckResponse") from None
    if at != len(message):
        raise ProtocolError("the HealthCheckResponse is truncated")
    return GRPC_STATUSES[found] if found < len(GRPC_STATUSES) else f"status {found}"


def _read_field(message: bytes, at: int, wire_type: int) -> tuple[int, int]:
    """The value of a varint field, else 0, and the field's end. Raises ValueError, IndexError."""
    if wire_type in _FIXED_BYTES:
        return 0, at + _FIXED_BYTES[wire_type]
    number, at = _read_varint(message, at)
    if wire_type == _LENGTH_FIRST:
        return 0, at + number
    if wire_type:
        raise ValueError(wire_type)
    return number, at


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])


def _read_varint(message: bytes, at: int) -> tuple[int, int]:
    """A number and where it ends. Raises ValueError, IndexError at the end."""
    number = 0
    for shift in range(0, 70, 7):
        byte = message[at]
        at += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, at
    raise ValueError(number)
