"""Hostile servers in every phase of the protocols other than HTTP: classified, in bounded time and memory."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import Final

import pytest
from support.probes.probing import (
    PATIENCE_S,
    all_at_deadline,
    condition,
    ending_with,
    probe_all,
    probe_once,
    traced,
)
from support.servers.targets import Authority, Handler, Listener, endless, hang, hang_up, reset, say

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.targets import Target
from watchtower.probes.kinds.mail import ImapTarget, SmtpTarget
from watchtower.probes.kinds.ssh import SshTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.kinds.tls import TlsTarget

DIALOGUES: Final = {
    "smtp": (b"220 hi\r\n", b"250-hi\r\n250 STARTTLS\r\n", b"220 go\r\n"),
    "imap": (b"* OK hi\r\n", b"a OK go\r\n"),
    "pop3": (b"+OK hi\r\n", b"+OK go\r\n"),
    "ftp": (b"220 hi\r\n", b"234 go\r\n"),
}
"""All that a server says in the clear before TLS begins, an answer to each of our lines after the first."""
STAGES: Final = [(name, said) for name, payload in DIALOGUES.items() for said in range(len(payload) + 1)]


def until(name: str, said: int, then: Handler) -> Handler:
    """Follow the protocol for some responses, read the next command, and continue as `then`."""

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for payload in DIALOGUES[name][:said]:
            writer.write(payload)
            await writer.drain()
            await (reader.read(65_536) if payload == DIALOGUES[name][-1] else reader.readline())
        await then(reader, writer)

    return handler


def at_every_stage(then: Handler, timeout_s: float = PATIENCE_S) -> dict[tuple[str, int], Result]:
    """What a probe with STARTTLS sees of each protocol when the server turns to `then` at each stage."""

    async def run() -> dict[tuple[str, int], Result]:
        async with contextlib.AsyncExitStack() as stack:
            targets = {}
            for name, said in STAGES:
                server = await stack.enter_async_context(Listener(until(name, said, then)))
                targets[name, said] = TlsTarget(host="127.0.0.1", port=server.port, starttls=name)
            return await probe_all(targets, timeout_s)

    return asyncio.run(run())


def doing(name: str, said: int) -> str:
    """The phase of a stage, as worded in messages."""
    if said == len(DIALOGUES[name]):
        return "in the TLS handshake"
    return "reading the answer" if said else "waiting for the answer"


def test_silence_at_every_stage() -> None:
    texts = {stage: f"timeout after N s while {doing(*stage)}" for stage in STAGES}
    for stage, result in all_at_deadline(partial(at_every_stage, hang), texts).items():
        assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TIMEOUT), stage
        assert result.text == texts[stage], stage


def test_a_drip_at_every_stage() -> None:
    """A slow drip does not extend the deadline."""
    for stage, result in at_every_stage(endless(b"\x16", 0.02), 0.6).items():
        assert result.kind in (ResultKind.TIMEOUT, ResultKind.TLS), (stage, result.text)


def test_a_reset_at_every_stage() -> None:
    for stage, result in at_every_stage(reset).items():
        assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.RESET), stage
        assert result.text == f"connection reset while {doing(*stage)}", stage


def test_a_close_at_every_stage() -> None:
    """The message names the phase. A close during the handshake is a TLS failure."""
    for stage, result in at_every_stage(hang_up).items():
        if doing(*stage) == "in the TLS handshake":
            assert result.kind in (ResultKind.TLS, ResultKind.RESET), stage
            assert "handshake" in result.text, stage
            continue
        assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.RESET), stage
        assert result.text == f"connection closed while {doing(*stage)}", stage


@pytest.mark.parametrize(
    "payload",
    [b"\x00\xff\xfe\x80\n", b"\r\n", b"999999 x\r\n", b"HTTP/1.1 400 Bad Request\r\n\r\n"],
    ids=["binary", "empty line", "odd code", "http"],
)
def test_garbage_at_every_stage(payload: bytes) -> None:
    """Garbage is a protocol error, or a TLS error after STARTTLS."""
    # Fewer bytes than the head of a TLS record are waited for.
    waits = {stage: ".*handshake" for stage in STAGES if doing(*stage) == "in the TLS handshake"}
    for stage, result in all_at_deadline(partial(at_every_stage, say(payload)), waits).items():
        in_handshake = doing(*stage) == "in the TLS handshake"
        wanted = (
            (ResultKind.TLS, ResultKind.TIMEOUT) if in_handshake else (ResultKind.PROTOCOL, ResultKind.STATUS)
        )
        assert (result.opinion, result.kind in wanted) == (Opinion.DOWN, True), (stage, result.text)
        assert len(result.text) <= 160
        assert result.text.isprintable()


@pytest.mark.parametrize(
    "flood",
    [b"x" * 65_536, b"220-x\r\n* x\r\n" * 5_000, b"\n" * 65_536, b"\x00" * 65_536],
    ids=["one line", "many lines", "empty lines", "zeros"],
)
def test_a_flood_at_every_stage(flood: bytes) -> None:
    with traced() as taken:
        found = at_every_stage(endless(flood))
    for stage, result in found.items():
        assert result.opinion is Opinion.DOWN, stage
        assert result.kind in (ResultKind.PROTOCOL, ResultKind.STATUS, ResultKind.TLS), (stage, result.text)
        assert len(result.text) <= 160, stage
    assert taken.peak_bytes < 20_000_000


def record(kind: int, content: bytes) -> bytes:
    """A TLS record."""
    return bytes([kind, 3, 3]) + len(content).to_bytes(2, "big") + content


ENDLESS_HELLO = record(0x16, b"\x02\xff\xff\xff" + b"\x03" * 16_000)
"""A server's hello that says it is 16 MB long."""
WARNINGS = record(0x15, b"\x01\x5a") * 1_000


@pytest.mark.parametrize(
    "payload",
    [
        ENDLESS_HELLO + record(0x16, b"\x03" * 16_000),
        WARNINGS,
        record(0x16, b"") * 1_000,
        record(0x17, b"x" * 16_000),
        record(0x14, b"\x01") * 1_000,
        b"\x16\x03\x03\xff\xff" + b"\x02" * 65_535,
        bytes(range(256)) * 256,
    ],
    ids=["endless hello", "warnings", "empty records", "data", "change of cipher", "long record", "bytes"],
)
def test_endless_handshakes_are_bounded_in_time_and_memory(payload: bytes) -> None:

    async def run() -> Result:
        async with Listener(endless(payload)) as server:
            return await probe_once(TlsTarget(host="127.0.0.1", port=server.port))

    with traced() as taken:
        result = asyncio.run(run())
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TLS), result.text
    assert result.text.startswith("TLS failed: ")
    assert taken.peak_bytes < 10_000_000


@pytest.mark.parametrize("make", [SmtpTarget, ImapTarget])
@pytest.mark.parametrize(
    ("ending", "outcome"),
    [
        (hang, ResultKind.TIMEOUT),
        (hang_up, ResultKind.RESET),
        (reset, ResultKind.RESET),
        (say(b"\x00\xff\xfe\x80\n"), ResultKind.PROTOCOL),
        (endless(b"x" * 65_536), ResultKind.PROTOCOL),
        (endless(b"2", 0.02), ResultKind.TIMEOUT),
    ],
    ids=["silent", "hung up", "reset", "binary", "flood", "drip"],
)
def test_greetings_over_tls(
    authority: Authority, make: type[SmtpTarget | ImapTarget], ending: Handler, outcome: ResultKind
) -> None:
    """TLS in front changes neither outcomes nor limits."""

    async def run(timeout_s: float) -> Result:
        async with Listener(ending, authority.context("localhost")) as server:
            return await probe_once(make(host="localhost", port=server.port, tls=True), timeout_s=timeout_s)

    text = "timeout after N s while .* the answer" if outcome is ResultKind.TIMEOUT else ""
    result = ending_with(text, lambda timeout_s: asyncio.run(run(timeout_s)))
    assert (result.opinion, result.kind) == (Opinion.DOWN, outcome), result.text


def bytewise(port: int) -> Handler:
    """Passes on to `port` what comes, and what comes back in single bytes."""

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)

        async def forth() -> None:
            while data := await reader.read(65_536):
                far_writer.write(data)

        onward = asyncio.create_task(forth())
        try:
            while byte := await far_reader.read(1):
                writer.write(byte)
                await writer.drain()
        finally:
            onward.cancel()
            far_writer.close()

    return handler


@pytest.mark.parametrize("kind", ["tls", "smtps", "imap", "ssh", "tcp"])
def test_single_bytes(authority: Authority, kind: str) -> None:
    context = authority.context("localhost") if kind in ("tls", "smtps") else None
    greeting = {"imap": b"* OK slow\r\n", "ssh": b"SSH-2.0-slow\r\n"}.get(kind, b"220 slow\r\n")

    def target(port: int) -> Target:
        match kind:
            case "tls":
                return TlsTarget(host="localhost", port=port)
            case "smtps":
                return SmtpTarget(host="localhost", port=port, tls=True)
            case "imap":
                return ImapTarget(host="localhost", port=port)
            case "ssh":
                return SshTarget(host="localhost", port=port)
            case _:
                return TcpTarget(host="localhost", port=port)

    async def run() -> Result:
        slow = condition("banner contains slow", "banner", "contains", "slow")
        async with (
            Listener(say(greeting), context) as server,
            Listener(bytewise(server.port)) as front,
        ):
            return await probe_once(target(front.port), expect=() if kind == "tls" else (slow,))

    result = asyncio.run(run())
    assert result.opinion is Opinion.UP, result.text
