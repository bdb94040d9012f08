"""Ends a command with one line when a file, a disk or the standard output fails."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import click

_EXIT_CODES: Final = {"status": 3, "probe": 3, "audit": 2, "route53 audit": 2, "chaos run": 2}
"""For these commands, 1 would be a result: WARNING, findings, or a failed experiment."""


@contextmanager
def reported(words: Sequence[str]) -> Iterator[None]:
    """Report the errors of the command whose line begins with `words`, and exit."""
    try:
        yield
    except (OSError, UnicodeError, RuntimeError) as raised:
        # Before Python 3.13, Path.resolve wraps the error for a loop of links.
        error = raised.__context__ if type(raised) is RuntimeError else raised
        if not isinstance(error, (OSError, UnicodeError)):
            raise
        if not isinstance(error, BrokenPipeError):  # the reader has seen enough, as `head` does
            with suppress(OSError):
                click.echo(error_text(error), err=True)
        _drop_unwritable_output()
        sys.exit(_EXIT_CODES.get(" ".join(words[:2])) or _EXIT_CODES.get("".join(words[:1]), 1))


def open_closed_streams() -> None:
    """Python has None for a standard stream that the caller has closed, as with `>&-`."""
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), "r+", encoding="utf-8"))


def error_text(error: OSError | UnicodeError) -> str:
    """The file and what is wrong with it. The content is never quoted."""
    if isinstance(error, UnicodeEncodeError):
        return f"a text cannot be written as {error.encoding}: check the arguments, and use a UTF-8 locale"
    if isinstance(error, UnicodeError):
        return "the input is not valid UTF-8 text"
    is_full = error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
    what = error.filename or ("the output cannot be written" if is_full else "reading or writing failed")
    return f"{what}: {error.strerror or type(error).__name__}"


def _drop_unwritable_output() -> None:
    """Python flushes again when it exits, and would print the error and exit with 120."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
