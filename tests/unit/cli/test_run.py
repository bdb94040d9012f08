"""The log formats and the limit of open files of `watchtower run`."""

from __future__ import annotations

import io
import logging
import shlex
import subprocess
import sys

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from support.web.world import PING_KEY, settings

from watchtower.cli.run import MESSAGE_MAX, TRACE_MAX, LogfmtFormatter, TextFormatter
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify.channels import Redactor


def fail(what: str = "two\nlines") -> None:
    """Raise an exception."""
    raise ValueError(what)


def record(message: str, *, failed: bool = False, level: int = logging.INFO) -> logging.LogRecord:
    """An event, with a traceback when something failed."""
    trace = None
    if failed:
        try:
            fail()
        except ValueError:
            trace = sys.exc_info()
    return logging.LogRecord("watchtower.peer", level, "peer.py", 1, "%s", (message,), trace)


@given(st.text(max_size=3 * MESSAGE_MAX))
@example('a backslash \\" before a quote')
@example("at the end \\")
def test_a_logfmt_line_is_one_line_of_pairs(message: str) -> None:
    shown = LogfmtFormatter().format(record(message))
    assert shown.isprintable()
    assert len(shown) < 2 * MESSAGE_MAX + 200
    # shlex knows quotes and backslashes the way readers of logfmt do.
    keys = [pair.partition("=")[0] for pair in shlex.split(shown)]
    assert keys == ["at", "level", "from", "msg"]


def test_a_traceback_is_part_of_the_line() -> None:
    shown = LogfmtFormatter().format(record("it broke", failed=True, level=logging.ERROR))
    assert shown.isprintable()
    assert "level=error" in shown
    assert 'trace="Traceback' in shown
    assert "ValueError: two\\nlines" in shown
    assert len(shown) < 2 * TRACE_MAX


def test_text_format_omits_the_info_level() -> None:
    assert TextFormatter().format(record("all is well")).endswith("  all is well")
    assert TextFormatter().format(record("careful", level=logging.WARNING)).endswith("  WARNING: careful")
    assert "\x1b" not in TextFormatter().format(record("\x1b[2Jgone"))


@pytest.mark.parametrize("style", [TextFormatter, LogfmtFormatter])
def test_a_traceback_reaches_the_log_without_secrets(style: type[logging.Formatter]) -> None:
    """Redaction runs before formatting, as in a peer."""
    secret = "T0/B0/a-token-of-slack"
    config = settings(ping_key=Secret(PING_KEY))
    channel = Channel(name="chat", url=Secret(f"slack://{secret}"), schema="slack")
    stream = io.StringIO()
    handler = logging.StreamHandler(stream)
    handler.setFormatter(style())
    handler.addFilter(Redactor([channel], config))
    try:
        fail(f"{PING_KEY} {secret} ftp://u:hunter2@h/?token=hunter3 \x1b[2J")
    except ValueError:
        failed = record("it broke")
        failed.exc_info = sys.exc_info()
    handler.handle(failed)
    shown = stream.getvalue()
    assert "it broke" in shown
    assert "Traceback (most recent call last)" in shown
    assert "ValueError: *** " in shown
    for hidden in (PING_KEY, "a-token-of-slack", "hunter2", "hunter3", "\x1b"):
        assert hidden not in shown


CODE = """
import resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, tuple(map(int, sys.argv[1:])))
from watchtower.cli import run
before = run.open_files_limit()
run.raise_open_files_limit()
print(before, *resource.getrlimit(resource.RLIMIT_NOFILE))
"""


@pytest.mark.parametrize(("soft", "hard", "given"), [(256, 1024, 1024), (512, 512, 512)])
def test_soft_limit_is_raised_to_the_hard_limit(soft: int, hard: int, given: int) -> None:
    words = [sys.executable, "-c", CODE, str(soft), str(hard)]
    output = subprocess.run(words, capture_output=True, check=True, text=True).stdout
    assert output.split() == [str(given), str(given), str(hard)]
