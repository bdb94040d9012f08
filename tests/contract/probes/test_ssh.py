"""Probes of SSH servers: a real sshd of this test, and what else may answer on its port."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from functools import partial
from pathlib import Path

import pytest
from support.cluster.processes import wait_for
from support.probes.probing import PATIENCE_S, assert_timeout, at_deadline, condition, ending_with, probe_once
from support.servers.daemons import stopped
from support.servers.sshd import sshd
from support.servers.targets import Handler, Listener, hang_up, say

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.ssh import SshTarget


def test_a_real_sshd(tmp_path: Path) -> None:
    """Its version line is the evidence, and its log speaks of a client that left, not of garbage."""
    openssh = condition("banner ~ ^SSH-2.0-OpenSSH_", "banner", "~", "^SSH-2.0-OpenSSH_")
    with sshd(tmp_path) as (port, _):
        result = asyncio.run(probe_once(SshTarget(host="localhost", port=port), expect=(openssh,)))
        assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK), result.text
        assert result.text.startswith('"SSH-2.0-OpenSSH_')
        assert set(result.phases_ms) == {"resolve", "connect", "first_byte", "transfer"}
        log = tmp_path / "sshd.log"
        wait_for(lambda: "[preauth]" in log.read_text(), 30, "a line of sshd about us")
        reported = [line for line in log.read_text().splitlines() if "onnection closed by" in line]
        assert all("kex_exchange" not in line for line in reported[-1:]), reported
    refused = asyncio.run(probe_once(SshTarget(host="127.0.0.1", port=port)))
    assert refused.kind is ResultKind.REFUSED


def test_an_sshd_that_has_no_room_or_stands_still(tmp_path: Path) -> None:
    """Too many pending logins are reported with sshd's message; no response is a timeout."""

    def see(port: int, timeout_s: float) -> Result:
        return asyncio.run(probe_once(SshTarget(host="127.0.0.1", port=port), timeout_s=timeout_s))

    with sshd(tmp_path, "MaxStartups=1") as (port, process), contextlib.ExitStack() as stack:

        def is_let_in() -> bool:
            waiting = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            return waiting.recv(4) == b"SSH-"

        wait_for(is_let_in, 30, "room for one who does not log in")
        full = see(port, PATIENCE_S)
        assert (full.opinion, full.kind) == (Opinion.DOWN, ResultKind.PROTOCOL)
        assert full.text == 'not SSH: "Exceeded MaxStartups", then closed'
        with stopped(process.pid):
            assert_timeout("waiting for the answer", partial(see, port))


def see(handler: Handler, timeout_s: float = PATIENCE_S) -> Result:
    """One probe of a server that runs `handler`."""

    async def run() -> Result:
        async with Listener(handler) as server:
            return await probe_once(SshTarget(host="127.0.0.1", port=server.port), timeout_s=timeout_s)

    return asyncio.run(run())


def test_lines_before_the_version_are_allowed() -> None:
    """RFC 4253 lets a server say something first."""
    result = see(say(b"Authorised use only\r\nSSH-2.0-Test_1\r\n"))
    assert (result.opinion, result.facts["banner"]) == (Opinion.UP, "SSH-2.0-Test_1")


@pytest.mark.parametrize(
    ("handler", "outcome", "text"),
    [
        (say(b"SSH-1.5-Old\r\n"), ResultKind.PROTOCOL, 'speaks SSH 1.5, not 2.0: "SSH-1.5-Old"'),
        (say(b"220 mail\r\n" * 30), ResultKind.PROTOCOL, 'not SSH: begins with "220 mail"'),
        (say(b"220 mail\r\n"), ResultKind.PROTOCOL, 'not SSH: "220 mail", then silence'),
        (say(b"MaxStartups\r\n", hang_up), ResultKind.PROTOCOL, 'not SSH: "MaxStartups", then closed'),
        (say(b"\xff" * 5000), ResultKind.PROTOCOL,
         "a line of more than 4096 bytes: 5000 bytes of binary data"),
        (say(b"SSH-2.0-"), ResultKind.TIMEOUT, "timeout after N s while reading the answer"),
    ],
)  # fmt: skip
def test_unexpected_responses_are_classified(handler: Handler, outcome: ResultKind, text: str) -> None:
    """Each failure has its own kind and message."""
    probe = partial(see, handler)
    result = at_deadline(probe) if text.endswith("then silence") else ending_with(text, probe)
    assert (result.opinion, result.kind, result.text) == (Opinion.DOWN, outcome, text)
