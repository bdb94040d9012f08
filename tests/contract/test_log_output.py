"""The log of a real process, on a pipe that is not read."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

LINES = 20_000
START = """
import logging, os, sys
from watchtower.cli.run import log_to_stderr
from watchtower.log_output import dropped_lines
log_to_stderr("info", "text")
log = logging.getLogger("watchtower")
"""
FLOOD = f"""
for number in range({LINES}):
    log.info("line %d %s", number, "x" * 100)
print(dropped_lines(), flush=True)
"""
CRASH = "raise RuntimeError('the end')"


def started(code: str) -> subprocess.Popen[str]:
    """A process that logs as a peer does."""
    command = [sys.executable, "-c", START + code]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)


@pytest.mark.parametrize("setup", ["", "os.set_blocking(2, False)"])
def test_lines_are_dropped_counted_and_announced(setup: str) -> None:
    """Each line is written or counted, also where another process has made the pipe non-blocking."""
    with started(setup + FLOOD + "input()") as process:
        assert process.stdout
        assert process.stderr
        dropped = int(process.stdout.readline())
        written = [process.stderr.readline() for _ in range(LINES - dropped)]
        assert dropped > 0
        assert all(re.search(r" line \d+ x{100}$", line) for line in written)
        assert f"dropped {dropped} log lines" in process.stderr.readline().replace(",", "")
        process.communicate("\n")


@pytest.mark.parametrize(("end", "code"), [("", 0), (CRASH, 1)])
def test_a_blocked_pipe_does_not_hold_the_exit(end: str, code: int) -> None:
    """Not even the traceback of a crash waits for it."""
    with started(FLOOD + end) as process:
        assert process.wait(60) == code


def test_nothing_is_lost_at_a_crash() -> None:
    """The lines before it come first, then the traceback."""
    with started(f"[log.info('line %d', number) for number in range(3000)]\n{CRASH}") as process:
        _, written = process.communicate()
    assert re.findall(r"line (\d+)\n", written) == list(map(str, range(3000)))
    assert written.endswith("RuntimeError: the end\n")


def test_a_reader_that_is_gone_stops_nothing() -> None:
    """The lines count as dropped."""
    with started("input()\nlog.info('one')\nsys.stderr.drain()\nprint(dropped_lines())") as process:
        assert process.stdin
        assert process.stdout
        assert process.stderr
        process.stderr.close()
        print(file=process.stdin, flush=True)
        assert (process.stdout.read(), process.wait(60)) == ("1\n", 0)
