"""`watchtower status --watch` against the real web server with a fake cluster."""

from __future__ import annotations

import asyncio
import io
import json
import sys

import pytest
from rich.console import Console
from support.cli.commands import asked, refusing_address
from support.web.world import http_service, serving, world

from watchtower.cli.status import Reading, screen, summarize
from watchtower.core.model import Level, Opinion


def test_a_pipe_gets_a_line_for_each_change() -> None:

    async def main() -> None:
        made = world()
        async with asyncio.timeout(60), serving(made) as (server, _):
            urls = ("--url", refusing_address(), "--url", f"127.0.0.1:{server.port}")
            command = (sys.executable, "-m", "watchtower", "status", "--watch", *urls)
            process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
            assert process.stdout
            lines = [await process.stdout.readline()]
            made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
            lines.append(await process.stdout.readline())
        try:
            lines.append(await asyncio.wait_for(process.stdout.readline(), 60))
        finally:
            process.terminate()
        assert (await process.communicate(), process.returncode) == ((b"", None), 0)
        assert b" UTC WATCHTOWER OK - 3 services up" in lines[0]
        assert b" UTC WATCHTOWER CRITICAL - 1 of 3 services not up: shop down" in lines[1]
        assert b" UTC WATCHTOWER UNKNOWN - " in lines[2]

    asyncio.run(main())


@pytest.mark.parametrize(("width", "height"), [(80, 24), (50, 12), (200, 50)])
def test_the_screen_has_the_failing_first_and_counts_the_rest(width: int, height: int) -> None:
    made = world(*(http_service(f"s{number}") for number in range(100)))
    made.vote("a", "s99", Opinion.DOWN, "[red]\x1b[2J" + "long " * 30)
    made.judge("s99", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
    made.judge("s50", Level.DEGRADED, "slow")
    (done,) = asked(made, lambda url: ("status", "--json", "--url", url))
    doc, out = json.loads(done.stdout)["status"], io.StringIO()
    terminal = Console(file=out, width=width, height=height, force_terminal=False)
    terminal.print(screen(Reading(*summarize(doc), doc), terminal))
    lines = out.getvalue().splitlines()
    rows = [line.split() for line in lines if line.startswith(("  down", "  degraded", "  up"))]
    assert height - 2 <= len(lines) <= height
    assert max(map(len, lines)) <= width
    assert [row[1] for row in rows] == ["s99", "s50", *(f"s{n}" for n in range(len(rows) - 2))]
    assert "[red]" in out.getvalue()
    assert "\x1b" not in out.getvalue()
    assert lines[-1] == f"and {100 - len(rows)} more: {100 - len(rows)} up"
