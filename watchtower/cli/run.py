"""`watchtower run`: one peer in the foreground, with its log and its limit of open files.

The log is plain text on a terminal and logfmt elsewhere. Messages are limited in length, and untrusted text
in them can neither start a new line nor move the cursor. Libraries log from WARNING upwards.
"""

from __future__ import annotations

import asyncio
import logging
import os
import resource
import signal
import sys
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click

from watchtower import log_output
from watchtower.cli.options import config_option, is_typed, peer_option
from watchtower.core.addresses import parse_listen
from watchtower.core.formatting import clean, redact
from watchtower.core.keys import InvalidValue
from watchtower.core.schema.label_matchers import load_re2
from watchtower.process import end_with, switch_threads_often

MESSAGE_MAX: Final = 2_000
TRACE_MAX: Final = 8_000
OPEN_FILES_MAX: Final = 65_536
"""The programs of `exec:` services inherit the limit, and some close every descriptor up to it at start."""
MACOS_OPEN_MAX: Final = 10_240
"""macOS reports no hard limit, but may refuse more than this."""


def _checked_listen(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> tuple[str, int] | None:
    try:
        return None if text is None else parse_listen(text)
    except InvalidValue as error:
        raise click.BadParameter(f"{error.what}; {error.fix}") from None


@click.command
@config_option
@peer_option
@click.option(
    "--all", "is_all", is_flag=True, help="Run all peers of the file on this machine, to try it out."
)
@click.option(
    "--listen", metavar="HOST:PORT", callback=_checked_listen, help="Use this in place of http.listen."
)
@click.option(
    "--log-level",
    type=click.Choice(("debug", "info", "warning", "error"), case_sensitive=False),
    default="info",
    show_default=True,
    help="Log level.",
)
@click.option(
    "--log-format",
    type=click.Choice(("auto", "text", "logfmt"), case_sensitive=False),
    default="auto",
    show_default=True,
    help="text, logfmt (key=value), or auto: text on a terminal, else logfmt.",
)
@click.option("--no-history", is_flag=True, help="Do not store probe results, regardless of storage.history.")
@click.option("--end-with-parent", is_flag=True, hidden=True, help="Stop when the starting process dies.")
@click.option("--parent-pid", type=int, hidden=True, help="PID of that process, which may have died already.")
def run(
    *,
    config_path: Path,
    peer: str | None,
    is_all: bool,
    listen: tuple[str, int] | None,
    log_level: str,
    log_format: str,
    no_history: bool,
    end_with_parent: bool,
    parent_pid: int | None,
) -> None:
    """Run one peer in the foreground. Logs go to stderr.

    SIGTERM and SIGINT stop it, SIGHUP reloads the configuration file.
    """
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # it would end the process, which reads its file anyway
    if is_all and (is_typed("peer") or listen):
        raise click.UsageError("--peer and --listen are for one peer: leave them out, or --all")
    log_format = log_to_stderr(log_level, log_format)
    if end_with_parent:
        end_with(parent_pid or os.getppid())
    if is_all:
        from watchtower.cli.local_peers import LocalPeers  # noqa: PLC0415 - as below

        options = ["--log-level", log_level, "--log-format", log_format]
        if no_history:
            options.append("--no-history")
        if (peers := LocalPeers(config_path, options, is_logfmt=log_format == "logfmt")).count > 1:
            raise click.exceptions.Exit(asyncio.run(peers.run()))
    load_re2()  # a silence may need it at any time, also when the disk hangs
    from watchtower.app import run_peer  # noqa: PLC0415 - slow, and `check` imports this module

    raise_open_files_limit()
    switch_threads_often()
    running = run_peer(config_path, peer, os.environ, keep_history=not no_history, listen=listen)
    raise click.exceptions.Exit(asyncio.run(running))


def open_files_limit() -> int:
    """The limit that a peer started from here would have."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    ceiling = OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES_MAX)
    return ceiling if soft != resource.RLIM_INFINITY and soft < ceiling else soft


def raise_open_files_limit() -> None:
    """Raise the soft limit, often 1024, for this process and its children."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = open_files_limit()
    for limit in (wanted, max(soft, min(wanted, MACOS_OPEN_MAX))):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return


def log_to_stderr(level: str, style: str) -> str:
    """Send the log to stderr. `style` is `text`, `logfmt` or `auto`; returns the one in use."""
    log_output.install()
    if style == "auto":
        style = "text" if sys.stderr.isatty() else "logfmt"
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(TextFormatter() if style == "text" else LogfmtFormatter())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(logging.WARNING)
    logging.getLogger("watchtower").setLevel(level.upper())
    return style


class TextFormatter(logging.Formatter):
    """Time, level unless it is INFO, and message."""

    def format(self, record: logging.LogRecord) -> str:
        """One line, followed by the traceback if there is one."""
        at = datetime.fromtimestamp(record.created, UTC).strftime("%H:%M:%S UTC")
        level = "" if record.levelno == logging.INFO else f"{record.levelname}: "
        text = f"{at}  {level}{clean(record.getMessage(), MESSAGE_MAX)}"
        trace = _trace(record)
        return f"{text}\n{trace}" if trace else text


class LogfmtFormatter(logging.Formatter):
    """Pairs of the form `at=... level=... from=... msg="..."`."""

    def format(self, record: logging.LogRecord) -> str:
        """One line, with a traceback escaped into `trace="..."`."""
        at = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        pairs = {
            "at": at.replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "from": record.name,
            "msg": _quoted(clean(record.getMessage(), MESSAGE_MAX)),
        }
        if trace := _trace(record):
            pairs["trace"] = _quoted(trace)
        return " ".join(f"{key}={value}" for key, value in pairs.items())


def _trace(record: logging.LogRecord) -> str:
    """The end of the traceback, or "". A record that has been redacted has only `exc_text`."""
    text = record.exc_text or ""
    if record.exc_info and not text:
        text = logging.Formatter().formatException(record.exc_info)
    lines = redact(text[-TRACE_MAX:])
    return "".join(char if char.isprintable() or char == "\n" else "?" for char in lines)


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    if not escaped.isprintable():
        escaped = "".join(char if char.isprintable() else "?" for char in escaped)
    return f'"{escaped}"'
