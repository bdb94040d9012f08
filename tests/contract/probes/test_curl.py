"""The engine with the real libcurl: its cache of addresses stays small, however many hosts are probed."""

import asyncio
import contextlib
import os
import socket

import pycurl
from support.cluster.processes import Target

from watchtower.probes.net.curl import USES_MAX, Easy, Engine


def test_only_one_handle_remembers_an_address_and_not_for_long():
    asyncio.run(_mislead_one_handle())


async def _mislead_one_handle():
    async def connects(easy):
        code, _ = await engine.run(easy, "", lambda: None)
        engine.release(easy)
        return code != pycurl.E_COULDNT_CONNECT

    with contextlib.closing(Target()) as target, contextlib.closing(Engine()) as engine:
        options = [(pycurl.URL, f"http://localhost:{target.port}/"), (pycurl.PROXY, "")]
        assert await connects(engine.take(options))
        misled = engine.take([*options, (pycurl.RESOLVE, [f"+localhost:{target.port}:127.0.0.2"])])
        other = engine.take(options)
        assert not await connects(misled)
        assert await engine.run(other, "", lambda: None) == (0, "")
        outcomes = [await connects(engine.take(options)) for _ in range(USES_MAX)]
        assert outcomes == [False] * (USES_MAX - 2) + [True] * 2


def test_the_reused_descriptor_of_a_failed_attempt_is_not_a_connection():
    easy = Easy()
    easy.sockets = []
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as attempt:
        easy.note_socket(attempt.fileno(), 0)
        assert not easy.is_connected()
        attempt.connect(server.getsockname())
        assert easy.is_connected()
        with socket.create_connection(server.getsockname()) as of_another_probe:
            os.dup2(of_another_probe.fileno(), attempt.fileno())
            assert not easy.is_connected()
