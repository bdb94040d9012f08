"""The ledger of each release: today's code makes the same state of the same log.

Each peer replays its own journal from its own snapshot. One field more, or one command that does something
else, and their ledgers differ after an upgrade.
"""

from __future__ import annotations

import json
import lzma
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
import pytest
from compat.release import RELEASES, Release
from compat.state_after import state_after

from watchtower.cluster.raft.replica import hash_of
from watchtower.core.commands import decode, encode
from watchtower.core.ledger import state_machine
from watchtower.core.model import State

DIFFERENCES_MAX = 10


@dataclass
class Log:
    """The state at its beginning, and each entry after the first letters of the hash that it leads to."""

    first: str = "{}"
    entries: list[tuple[str, str]] = field(default_factory=list)


@cache
def recorded(release: Release) -> dict[str, Log]:
    """The logs of a release by their names."""
    logs: dict[str, Log] = {}
    for line in lzma.decompress(release.ledger.read_bytes()).splitlines():
        what, _, rest = line.decode().partition(" ")
        if what == "#":
            logs[rest] = log = Log()
        elif what == "=":
            log.first = rest
        else:
            log.entries.append((what, rest))
    return logs


@pytest.mark.parametrize(
    ("release", "name"), [(release, name) for release in RELEASES for name in recorded(release)], ids=str
)
def test_every_entry_leads_to_the_state_of_the_release(release: Release, name: str, tmp_path: Path) -> None:
    """Bytes of entries and hashes of states are those that the release wrote, entry by entry."""
    log = recorded(release)[name]
    state, lines = msgspec.json.decode(log.first, type=State), [log.first]
    for number, (known, text) in enumerate(log.entries, 1):
        lines.append(text)
        try:
            entry = decode(text)
        except msgspec.ValidationError as error:
            pytest.fail(
                f"entry {number} of {name} cannot be read, keep its names on the wire: {error}\n{text}"
            )
        assert encode(entry) == text, f"entry {number} of {name} is written with other bytes"
        state, _ = state_machine.apply(state, entry)
        if hash_of(state)[: len(known)] != known:
            shown = "\n".join(differences(release, lines, tmp_path))
            pytest.fail(
                f"after entry {number} of {name} the state is not that of the release: {text}\n{shown}"
            )
    assert state.gate <= release.command_version


def differences(release: Release, lines: list[str], folder: Path) -> Iterator[str]:
    """Where the states of the release and of today differ after a first state and entries."""
    if not release.code.exists():
        yield f"to see the fields, save `git archive {release.name} watchtower | xz` as {release.code}"
        return
    command = [sys.executable, "-P", str(Path(__file__).with_name("state_after.py"))]
    environ = {**os.environ, "PYTHONPATH": str(release.unpack_code(folder))}
    done = subprocess.run(
        command, env=environ, input="\n".join(lines).encode(), capture_output=True, check=True
    )
    ours = json.loads(msgspec.json.encode(state_after(*lines)))
    found = list(compared(json.loads(done.stdout), ours, "state"))
    yield from found[:DIFFERENCES_MAX]
    yield (
        f"differences in all: {len(found)}" if found else "no field differs: the hash is made in another way"
    )


def compared(old: Any, new: Any, place: str) -> Iterator[str]:
    """Every place below `place` at which two JSON values differ."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in [*old, *(key for key in new if key not in old)]:
            yield from compared(old.get(key, "nothing"), new.get(key, "nothing"), f"{place}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for number, pair in enumerate(zip(old, new, strict=True)):
            yield from compared(*pair, f"{place}[{number}]")
    elif old != new:
        yield f"{place}: {json.dumps(old)[:200]} in the release, {json.dumps(new)[:200]} now"


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_the_logs_hold_what_the_ledger_does(release: Release) -> None:
    """Each kind of command that the release had is there, and no entry is left out."""
    entries = [text for log in recorded(release).values() for _, text in log.entries]
    assert len({json.loads(text)["command"]["type"] for text in entries}) == release.about["command_kinds"]
    assert len(entries) == release.about["ledger_entries"]
