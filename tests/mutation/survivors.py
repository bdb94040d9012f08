"""Reads the list of explained survivors, and compares it with the survivors of a run.

A mutant is identified by its function and its change, because mutmut's numbers shift with every edit. The run
fails if a survivor is not listed, or if a listed mutant is killed or no longer exists.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

LIST: Final = Path(__file__).with_name("survivors.txt")
BECOMES: Final = " => "
BECAUSE: Final = " ## "

Change = tuple[str, str, str]
"""The function, the line that was changed, and what it became."""


def read(text: str) -> dict[Change, str]:
    """The reason of each explained survivor; ValueError names the line that is not understood."""
    reasons: dict[Change, str] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line or line.startswith("#"):
            continue
        told, because, reason = line.rpartition(BECAUSE)
        place, colon, change = told.partition(": ")
        was, becomes, now = change.partition(BECOMES)
        if not (because and colon and becomes and reason.strip()):
            raise ValueError(f"line {number} is not `function: was{BECOMES}now{BECAUSE}reason`: {line}")
        reasons[place, was, now] = reason
    return reasons


def line_of(change: Change, reason: str) -> str:
    """A survivor as the list holds it."""
    place, was, now = change
    return f"{place}: {was}{BECOMES}{now}{BECAUSE}{reason}"


def violations(alive: Sequence[Change], reasons: Mapping[Change, str]) -> Iterable[str]:
    """The differences between the survivors of a run and the list."""
    for change in alive:
        if change not in reasons:
            yield f"survives without a reason:\n  {line_of(change, '')}"
    for change in reasons.keys() - set(alive):
        yield f"listed, but dead or gone:\n  {line_of(change, reasons[change])}"
