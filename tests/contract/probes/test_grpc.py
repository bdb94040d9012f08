"""gRPC health probes against grpcio and against misbehaving servers."""

from __future__ import annotations

import asyncio
import contextlib
import random
import ssl
from typing import Any

import grpc
import pytest
from hyperframe.frame import ContinuationFrame, Frame, GoAwayFrame, HeadersFrame, PingFrame, RstStreamFrame
from support.probes.probing import PATIENCE_S, assert_timeout, condition, ending_with, probe_all, probe_once
from support.servers.rpc import (
    OK_HEAD,
    SERVING,
    Aborting,
    Hanging,
    answering,
    asked,
    data,
    frames,
    grpc_server,
    head,
    settings,
)
from support.servers.targets import (
    Authority,
    Handler,
    HttpServer,
    Listener,
    endless,
    hang,
    hang_up,
    http,
    reset,
    say,
)

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.grpc import GrpcTarget


def see_port(port: int, **fields: Any) -> Result:
    """One probe of a port; `service`, `tls` and `verify` are those of the target, the rest the service's."""
    host = str(fields.pop("host", "127.0.0.1"))
    own = {key: fields.pop(key) for key in ("service", "tls", "verify", "server_name") if key in fields}
    return asyncio.run(probe_once(GrpcTarget(host=host, port=port, **own), **fields))


def see(handler: Handler, context: ssl.SSLContext | None = None, **fields: Any) -> Result:
    """One probe of a server that runs `handler`, over TLS when there is a context."""

    async def run() -> Result:
        async with Listener(handler, context) as server:
            target = GrpcTarget(host="localhost", port=server.port, tls=context is not None)
            return await probe_once(target, **fields)

    return asyncio.run(run())


def test_each_serving_status_is_reported() -> None:
    """SERVING is up; any other status is down and is named, as is an unknown service."""
    statuses = {
        "": "SERVING",
        "shop.Cart": "NOT_SERVING",
        "shop.New": "UNKNOWN",
        "shop.Gone": "SERVICE_UNKNOWN",
    }
    with grpc_server(statuses) as port:
        up = see_port(port)
        assert (up.opinion, up.kind, up.text.partition(" in ")[0]) == (Opinion.UP, ResultKind.OK, "SERVING")
        assert up.facts == {"ip": "127.0.0.1", "grpc.code": "OK", "grpc.status": "SERVING"}
        assert set(up.phases_ms) == {"connect", "first_byte", "transfer"}
        texts = {
            "shop.Cart": "NOT_SERVING",
            "shop.New": "UNKNOWN",
            "shop.Gone": 'SERVICE_UNKNOWN: the server does not know "shop.Gone"',
            "shop.Nobody": 'NOT_FOUND: the server does not know "shop.Nobody"',
        }
        for service, text in texts.items():
            down = see_port(port, service=service)
            assert (down.opinion, down.kind, down.text) == (Opinion.DOWN, ResultKind.STATUS, text)
        wanted = condition("grpc.status == NOT_SERVING", "grpc.status", "==", "NOT_SERVING")
        assert see_port(port, service="shop.Cart", expect=(wanted,)).opinion is Opinion.UP
        unmet = see_port(port, expect=(wanted,))
        assert (unmet.kind, unmet.text) == (
            ResultKind.CONDITION,
            'grpc.status is "SERVING" (expected NOT_SERVING)',
        )


@pytest.mark.parametrize(
    ("code", "said", "text"),
    [
        (grpc.StatusCode.UNAVAILABLE, "draining", 'UNAVAILABLE: "draining"'),
        (grpc.StatusCode.UNAUTHENTICATED, "nobody: 100 % no", 'UNAUTHENTICATED: "nobody: 100 % no"'),
        (grpc.StatusCode.DEADLINE_EXCEEDED, "", "DEADLINE_EXCEEDED"),
        (grpc.StatusCode.INTERNAL, "käputt\n\x1b[31m at ann:s3cret@db", 'INTERNAL: "käputt'),
    ],
)
def test_each_status_code_is_reported(code: grpc.StatusCode, said: str, text: str) -> None:
    servicer = Aborting(code, said)
    with grpc_server(servicer=servicer) as port:
        result = see_port(port)
    assert PATIENCE_S / 2 < servicer.left_s <= PATIENCE_S + 1.5, (
        "the server knows how long we wait, and a second more"
    )
    assert "(peer=a)" in servicer.who
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.STATUS)
    assert result.text.startswith(text)
    assert result.text.isprintable()
    assert "s3cret" not in result.text


def test_a_server_without_a_health_service() -> None:
    """UNIMPLEMENTED says what it means, and can be what is expected."""
    with grpc_server() as port:
        result = see_port(port)
        assert result.kind is ResultKind.STATUS
        assert result.text.startswith("UNIMPLEMENTED: the server has no health service")
        wanted = condition("grpc.code == UNIMPLEMENTED", "grpc.code", "==", "UNIMPLEMENTED")
        assert see_port(port, expect=(wanted,)).opinion is Opinion.UP


def test_a_health_service_that_hangs() -> None:
    """The server speaks HTTP/2, the call is not answered: a timeout while reading, at our deadline."""
    servicer = Hanging()
    with grpc_server(servicer=servicer) as port:
        try:
            assert_timeout("reading the answer", lambda timeout_s: see_port(port, timeout_s=timeout_s))
        finally:
            servicer.go_on.set()


def test_over_tls(authority: Authority) -> None:
    """Conditions apply to a trusted certificate; an expired one fails unless verification is off."""
    with grpc_server({"": "SERVING"}, pem=authority.pem("localhost")) as port:
        up = see_port(port, host="localhost", tls=True)
        assert up.opinion is Opinion.UP, up.text
        assert "certificate valid for" in up.text
        assert "tls" in up.phases_ms
        soon = condition("cert.expires > 40d", "cert.expires", ">", 40 * 86_400.0)
        assert see_port(port, host="localhost", tls=True, warn=(soon,)).opinion is Opinion.DEGRADED
        wrong = see_port(port, host="127.0.0.1", tls=True)
        assert (wrong.kind, wrong.text) == (
            ResultKind.TLS,
            "certificate is not for 127.0.0.1 but for localhost",
        )
        assert see_port(port, host="127.0.0.1", tls=True, server_name="localhost").opinion is Opinion.UP
    with grpc_server({"": "SERVING"}, pem=authority.pem("localhost", begins_days=-9, ends_days=-3)) as port:
        expired = see_port(port, host="localhost", tls=True)
        assert (expired.opinion, expired.kind) == (Opinion.DOWN, ResultKind.TLS)
        assert expired.text.startswith("certificate expired 3 days ago, on ")
        assert see_port(port, host="localhost", tls=True, verify=False).opinion is Opinion.UP


def test_tls_and_no_tls_mistaken_for_each_other(authority: Authority) -> None:
    context = authority.context("localhost")
    no_h2 = see(hang, context)
    assert (no_h2.kind, no_h2.text) == (
        ResultKind.PROTOCOL, "does not support HTTP/2 over TLS (ALPN h2 was not accepted)"
    )  # fmt: skip
    with grpc_server({"": "SERVING"}) as port:
        assert see_port(port, host="localhost", tls=True).kind in (ResultKind.TLS, ResultKind.RESET)


def test_an_http1_server() -> None:

    async def run() -> Result:
        async with HttpServer({"*": http(400)}) as server:
            return await probe_once(GrpcTarget(host="127.0.0.1", port=server.port))

    result = asyncio.run(run())
    assert (result.kind, result.text) == (
        ResultKind.PROTOCOL,
        'speaks HTTP/1.1, not HTTP/2: "HTTP/1.1 400 X"',
    )


UNAVAILABLE = (("grpc-status", "14"), ("grpc-message", "back%20soon"))
HTML = ((":status", "200"), ("content-type", "text/html"))
RESET, BROKEN = RstStreamFrame(1, 7), RstStreamFrame(1, 2)
CALM = GoAwayFrame(0, 0, 11, b"too many")
NONSENSE = HeadersFrame(1, b"\xff\xff\xff", flags=["END_HEADERS"])


def ending(*headers: tuple[str, str]) -> Frame:
    """Headers as gRPC sends them, with which the answer ends: trailers only."""
    return head(*OK_HEAD, *headers, ends=True)


@pytest.mark.parametrize(
    ("said", "kind", "text"),
    [
        ((ending(*UNAVAILABLE),), ResultKind.STATUS, 'UNAVAILABLE: "back soon"'),
        ((head(*OK_HEAD), head(*UNAVAILABLE, ends=True)), ResultKind.STATUS, 'UNAVAILABLE: "back soon"'),
        ((ending(("grpc-status", "77")),), ResultKind.STATUS, "code 77"),
        ((head((":status", "503"), ends=True),), ResultKind.STATUS, "answers HTTP 503, not gRPC"),
        ((head(*HTML, ends=True),), ResultKind.PROTOCOL, 'not gRPC: answers "text/html"'),
        (
            (head((":status", "200"), ends=True),),
            ResultKind.PROTOCOL,
            "not gRPC: answers without a content type",
        ),
        (
            (head(*OK_HEAD), data(SERVING, ends=True)),
            ResultKind.PROTOCOL,
            "the response has no valid grpc-status",
        ),
        (
            (ending(("grpc-status", "no")),),
            ResultKind.PROTOCOL,
            'the response has no valid grpc-status: "no"',
        ),
        (
            (ending(("grpc-status", "0")),),
            ResultKind.PROTOCOL,
            "returned OK with 0 bytes that are not exactly one message",
        ),
        ((RESET,), ResultKind.STATUS, "aborted the call: RST_STREAM (REFUSED_STREAM)"),
        ((head(*OK_HEAD), BROKEN), ResultKind.STATUS, "aborted the call: RST_STREAM (INTERNAL_ERROR)"),
        ((CALM,), ResultKind.STATUS, 'not accepting calls: GOAWAY (ENHANCE_YOUR_CALM): "too many"'),
        ((NONSENSE,), ResultKind.PROTOCOL, "HTTP/2 protocol error: "),
    ],
)
def test_unexpected_responses_are_classified(said: tuple[Frame, ...], kind: ResultKind, text: str) -> None:
    """Each HTTP/2 failure has its own message."""
    result = see(answering(*said))
    assert (result.opinion, result.kind) == (Opinion.DOWN, kind), result.text
    assert result.text.startswith(text), result.text


OK_TAIL = head(("grpc-status", "0"), ends=True)


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b"\x01" + SERVING[1:], "unexpected compressed response"),
        (b"\0\0\0\0\x09\x08\x01", "returned OK with 7 bytes that are not exactly one message"),
        (b"\0\xff\xff\xff\xff\x08\x01", "returned OK with 7 bytes that are not exactly one message"),
        (SERVING * 2, "returned OK with 14 bytes that are not exactly one message"),
        (b"\0\0\0\0\x02\x08\xff", "the response is not a HealthCheckResponse"),
        (b"\0\0\0\0\x02\x0f\x01", "the response is not a HealthCheckResponse"),
        (b"\0\0\0\0\x0c\x08" + b"\xff" * 11, "the response is not a HealthCheckResponse"),
        (b"\0\0\0\0\x02\x12\x7f", "the HealthCheckResponse is truncated"),
        (b"\0" * 1025, "a message of more than 1024 bytes"),
    ],
)
def test_malformed_messages_are_rejected(body: bytes, text: str) -> None:
    result = see(answering(head(*OK_HEAD), data(body), OK_TAIL))
    assert (result.kind, result.text) == (ResultKind.PROTOCOL, text)


@pytest.mark.parametrize(
    ("message", "word"),
    [
        (b"", "UNKNOWN"),
        (b"\x08\x01\x08\x02", "NOT_SERVING"),
        (b"\x12\x02hi\x08\x01\x19" + b"x" * 8 + b"\x25four", "SERVING"),
        (b"\x08\x63", "status 99"),
    ],
)
def test_messages_follow_the_rules_of_protobuf(message: bytes, word: str) -> None:
    """An absent field is zero, the last value wins, and unknown fields and numbers are tolerated."""
    body = b"\0" + len(message).to_bytes(4, "big") + message
    result = see(answering(head(*OK_HEAD), data(body), OK_TAIL))
    assert result.facts["grpc.status"] == word


def test_segmentation_does_not_matter() -> None:
    whole = frames(settings(), PingFrame(0, b"12345678"), head(*OK_HEAD), data(SERVING), OK_TAIL)

    async def bytewise(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for byte in whole:
            writer.write(bytes([byte]))
            await writer.drain()
        await reader.read()

    assert see(bytewise).opinion is Opinion.UP


CUT = answering(head(*OK_HEAD), then=asked(hang_up))
NO_ANSWER = "connection closed while "


@pytest.mark.parametrize(
    ("handler", "kind", "text"),
    [
        (answering(), ResultKind.TIMEOUT, "timeout after N s while reading the answer"),
        (answering(head(*OK_HEAD)), ResultKind.TIMEOUT, "timeout after N s while reading the answer"),
        (answering(then=reset), ResultKind.RESET, "connection reset while "),
        (asked(hang_up), ResultKind.RESET, f"{NO_ANSWER}waiting for the answer"),
        (CUT, ResultKind.RESET, f"{NO_ANSWER}reading the answer"),
        (say(b"SSH-2.0-OpenSSH_9\r\n"), ResultKind.PROTOCOL, 'not HTTP/2: begins with "SSH-2.0-OpenSSH_9"'),
        (say(b"\xff" * 64), ResultKind.PROTOCOL, "not HTTP/2: begins with 64 bytes of binary data"),
    ],
)
def test_a_failure_names_its_phase(handler: Handler, kind: ResultKind, text: str) -> None:
    result = ending_with(text, lambda timeout_s: see(handler, timeout_s=timeout_s))
    assert (result.opinion, result.kind) == (Opinion.DOWN, kind), result.text
    assert result.text.startswith(text), result.text


@pytest.mark.parametrize(
    "flood",
    [
        frames(PingFrame(0, b"12345678")) * 500,
        frames(settings()) * 500,
        frames(ContinuationFrame(1, b"x" * 100)),
        frames(data(b"x" * 4000)),
    ],
    ids=["pings", "settings", "continuations", "data"],
)
def test_floods_end_soon(flood: bytes) -> None:

    async def pour(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(frames(settings(), head(*OK_HEAD)))
        await endless(flood)(reader, writer)

    result = see(pour)
    assert result.kind is ResultKind.PROTOCOL, result.text


def test_a_drip_ends_at_the_deadline() -> None:
    drip = endless(frames(settings()), 0.02)
    assert_timeout("reading the answer", lambda timeout_s: see(drip, timeout_s=timeout_s))


def test_a_header_compression_bomb_is_rejected() -> None:
    # One entry of 4000 bytes for the dynamic table (0x40: name and value follow), then it 4000 times over.
    block = b"\x88\x40\x01a\x7f" + b"\xa1\x1e" + b"x" * 4000 + b"\xbe" * 4000
    result = see(answering(HeadersFrame(1, block, flags=["END_HEADERS"])))
    assert result.kind is ResultKind.PROTOCOL
    assert result.text.startswith("HTTP/2 protocol error: "), result.text


def test_random_responses_are_always_classified() -> None:
    chance = random.Random(4)  # noqa: S311 - a fixed stream of garbage
    pieces: list[Frame] = [
        head(*OK_HEAD),
        data(SERVING),
        OK_TAIL,
        PingFrame(0, b"12345678"),
        RstStreamFrame(1, 2),
    ]

    def nonsense() -> bytes:
        said = bytearray(frames(settings(), *chance.choices(pieces, k=4)))
        for _ in range(chance.randrange(4)):
            said[chance.randrange(len(said))] = chance.randrange(256)
        return bytes(said)

    async def run() -> list[Result]:
        async with contextlib.AsyncExitStack() as stack:
            targets = {}
            for number in range(60):
                server = await stack.enter_async_context(Listener(say(nonsense(), hang_up)))
                targets[number] = GrpcTarget(host="127.0.0.1", port=server.port)
            return list((await probe_all(targets)).values())

    results = asyncio.run(run())
    assert {result.kind for result in results} >= {ResultKind.PROTOCOL, ResultKind.RESET}
    assert all(result.text.isprintable() and len(result.text) <= 160 for result in results)
