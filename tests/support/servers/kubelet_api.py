"""The two routes of a kubelet by which the API server serves `kubectl logs` and `kubectl exec`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
import threading
from asyncio.subprocess import PIPE
from collections.abc import Callable, Iterator
from pathlib import Path

from aiohttp import web

_STDIN, _STDOUT, _STDERR, _STATUS, _CLOSE = b"\0", b"\1", b"\2", b"\3", b"\xff"

InPod = Callable[[str, list[str]], tuple[list[str], dict[str, str]]]
"""From the name of a pod and the words for it, to a command and its variables."""


@contextlib.contextmanager
def kubelet_api(host: str, port: int, tls: ssl.SSLContext, logs: Path, in_pod: InPod) -> Iterator[None]:
    """Serve in a thread. `logs` has a file for each pod."""

    async def log(request: web.Request) -> web.Response:
        return web.Response(body=(logs / f"{request.match_info['pod']}.log").read_bytes())

    async def execute(request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse(protocols=["v5.channel.k8s.io"])
        await socket.prepare(request)
        command, environ = in_pod(request.match_info["pod"], request.query.getall("command"))
        code = await _run(socket, command, environ, has_input="input" in request.query)
        details = {"causes": [{"reason": "ExitCode", "message": str(code)}]}
        failure = {"status": "Failure", "reason": "NonZeroExitCode", "details": details}
        await socket.send_bytes(_STATUS + json.dumps(failure if code else {"status": "Success"}).encode())
        return socket

    app = web.Application()
    app.router.add_get("/containerLogs/{namespace}/{pod}/{container}", log)
    app.router.add_get("/exec/{namespace}/{pod}/{container}", execute)
    runner = web.AppRunner(app, shutdown_timeout=1)
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(runner.setup())
        loop.run_until_complete(web.TCPSite(runner, host, port, ssl_context=tls).start())
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            yield
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            # An orderly end of TLS waits for the client, and so would outlive the loop.
            for connection in runner.server.connections:
                if connection.transport:
                    connection.transport.abort()
            loop.run_until_complete(runner.cleanup())


async def _run(
    socket: web.WebSocketResponse, command: list[str], environ: dict[str, str], *, has_input: bool
) -> int:
    """The exit code of a command whose streams are the channels of `socket`."""
    process = await asyncio.create_subprocess_exec(
        *command, env=environ, stdin=PIPE, stdout=PIPE, stderr=PIPE
    )
    if not has_input:
        process.stdin.close()

    async def receive() -> None:
        async for message in socket:  # this also answers kubectl's pings
            if message.data.startswith(_STDIN):
                process.stdin.write(message.data[1:])
            elif message.data == _CLOSE + _STDIN:
                process.stdin.close()

    async def send(channel: bytes, stream: asyncio.StreamReader) -> None:
        while data := await stream.read(32_768):
            await socket.send_bytes(channel + data)

    async with asyncio.TaskGroup() as tasks:
        receiving = tasks.create_task(receive())
        await asyncio.gather(send(_STDOUT, process.stdout), send(_STDERR, process.stderr))
        receiving.cancel()
    process.stdin.close()
    return await process.wait()
