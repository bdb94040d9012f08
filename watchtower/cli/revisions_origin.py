"""Remembers the revision that a file was last pulled from or applied as.

By its content alone, a file in which that revision was undone by hand looks merely out of date.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any, Literal

from watchtower.cli.client import Peers, RefusedError
from watchtower.cli.files import state_file, write_state

Event = Literal["pulled", "applied"]


def remember(file: Path, event: Event, revision: dict[str, Any]) -> None:
    """Raises OSError."""
    if record := _record(file, event):
        write_state(record, [revision["number"], revision["at"]])


def recall(peers: Peers, file: Path, event: Event) -> int:
    """The revision's number, or 0. Its time tells it from that of another cluster. Raises NoAnswerError."""
    try:
        if record := _record(file, event):
            number, at = json.loads(record.read_bytes())
            if peers.get(f"/api/v1/config/revisions/{number:d}")["at"] == at:
                return int(number)
    except RefusedError as error:
        if error.status != 404:
            raise
    except (OSError, ValueError, TypeError):  # the record is missing or damaged
        pass
    return 0


def _record(file: Path, event: Event) -> Path | None:
    return state_file(event, [os.path.realpath(file)]) if file.is_file() else None
