"""`watchtower` that counts the CPU time of its HTTP connections, and the statuses that change.

A busy peer's other work is so much more than a request that subtracting it would leave only noise. So every
callback of the event loop that belongs to a connection is timed: receiving, parsing, the handler, compression
and sending, with their system calls and garbage collections. Both counts are in the file WT_METER.
"""

from __future__ import annotations

import asyncio
import contextvars
import mmap
import os
import sys
import time
from pathlib import Path

from watchtower.cli.main import main
from watchtower.web.server import Listener, WebServer

IS_HTTP = contextvars.ContextVar("is_http", default=False)


def install(counts: memoryview) -> None:
    """Add CPU seconds to `counts[0]` and changes to `counts[1]`."""
    run, admit, on_verdicts = asyncio.Handle._run, Listener._admit, WebServer.on_verdicts

    def timed(handle):
        if not handle._context.get(IS_HTTP):
            run(handle)
            return
        began_s = time.thread_time()
        run(handle)
        counts[0] += time.thread_time() - began_s

    async def marked(listener, client):
        IS_HTTP.set(True)
        await admit(listener, client)

    def counted(server, held):
        counts[1] += sum(held.get(name, old).level is not old.level for name, old in server._verdicts.items())
        on_verdicts(server, held)

    asyncio.Handle._run, Listener._admit, WebServer.on_verdicts = timed, marked, counted


if __name__ == "__main__":
    if "WT_METER" in os.environ:
        with Path(os.environ["WT_METER"]).open("r+b") as file:
            install(memoryview(mmap.mmap(file.fileno(), 0)).cast("d"))
    sys.argv[0] = "watchtower"
    main()
