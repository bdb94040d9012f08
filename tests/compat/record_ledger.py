"""Runs with the code and the tests of a release: writes logs, and the hash of the state after each entry.

The logs are those that the release's own tests apply, its samples of commands, and walks of commands drawn at
random. A log that does not begin with an empty ledger has its first state in a line that starts with `=`.
"""

from __future__ import annotations

import lzma
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import get_args

import hypothesis
import msgspec
import pytest
from compat.release import Release
from hypothesis import strategies as st
from support.core.builders import WALL, Book
from support.core.strategies import deed_of, entry_of, wild_entries
from unit.core.test_commands import SAMPLES

from watchtower.cluster.raft.replica import hash_of
from watchtower.core import commands as c
from watchtower.core.commands import COMMAND_VERSION, Answer, Entry
from watchtower.core.ledger import state_machine
from watchtower.core.model import Note, State
from watchtower.core.records.oncall import Swap

SOURCE = "tests/unit/core"
OPTIONS = (
    *("-q", "-rf", "--tb=no", "--timeout=0", "-Wignore::pytest.PytestAssertRewriteWarning"),
    # These take long, and the walks below already give random commands.
    *("-m", "not slow and not hypothesis"),
)
INCIDENTS_MAX = 250
"""Enough to see pruning. The state is hashed after each entry, which is slow in a larger storm."""
ENTRIES_MAX = 400
"""Of each test. Longer ones take minutes and repeat themselves, in renewals of the lease above all."""
STATE_BYTES_MAX = 50_000
"""Larger first states are those of the tests of limits, which are not worth their room."""
WALKS = 6

Effect = tuple[object, ...]
"""What an entry did: command version in force, kind of command, answer, and the parts that changed."""


class Log:
    """Entries that were applied one after the other."""

    def __init__(self, name: str, first: State) -> None:
        self.name, self.first, self.last = name, first, first
        self.entries: list[Entry] = []

    def replay(self) -> tuple[list[str], set[Effect]]:
        """Its lines and effects, from the wire forms alone; nothing if a test made up what has none."""
        lines, effects = [], set[Effect]()
        try:
            stored = msgspec.json.encode(self.first)
            state = msgspec.json.decode(stored, type=State)
            texts = [c.encode(c.decode(c.encode(entry))) for entry in self.entries]
        except (TypeError, ValueError, c.NewerVersion):
            return [], effects
        if len(stored) > STATE_BYTES_MAX:
            return [], effects
        if state != State():
            lines.append(f"= {stored.decode()}")
        for text in texts:
            entry = c.decode(text)
            after, answer = state_machine.apply(state, entry)
            if after.gate > COMMAND_VERSION:  # from here on no peer of the release is left to agree with
                break
            changed = [
                name for name in State.__struct_fields__ if getattr(state, name) != getattr(after, name)
            ]
            reason = re.sub(r"\d+", "N", answer.reason)
            effects.add((state.gate, tag_of(type(entry.command)), answer.ok, reason, *changed))
            lines.append(f"{hash_of(after)[:8]} {text}")
            state = after
        return lines, effects


class Collector:
    """A plugin of pytest that collects the logs which tests apply."""

    def __init__(self) -> None:
        self.logs: list[Log] = []
        self._test, self._applied = "", 0
        self._apply = state_machine.apply

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Logs are named after their test."""
        self._test = re.sub(r"\W+", "_", item.name.removeprefix("test_")).strip("_")[:70]
        self._applied = 0

    def apply(self, state: State, entry: Entry) -> tuple[State, Answer]:
        """Apply the entry, and append it to the log that led to `state`, or to a new one."""
        self._applied += 1
        if self._applied > ENTRIES_MAX or len(state.incidents) > INCIDENTS_MAX:
            pytest.xfail("the rest is not recorded")
        after, answer = self._apply(state, entry)
        if not self.logs or self.logs[-1].last is not state:
            self.logs.append(Log(self._test, state))
        self.logs[-1].entries.append(entry)
        self.logs[-1].last = after
        return after, answer


def logs_of_tests() -> list[Log]:
    """Run the release's tests of the core."""
    collector, apply = Collector(), state_machine.apply
    state_machine.apply = collector.apply
    try:
        code = pytest.main([*OPTIONS, SOURCE], [collector])
    finally:
        state_machine.apply = apply
    assert code in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), code
    return collector.logs


def tag_of(kind: type) -> str:
    """The name of a kind of command on the wire."""
    return str(kind.__struct_config__.tag)


def upgraded() -> Book:
    """A cluster in which the release's command version is in force."""
    book = Book()
    book.state = msgspec.structs.replace(book.state, gate=COMMAND_VERSION)
    return book


def samples() -> Iterator[Log]:
    """The release's sample of each command, and what its tests do without the log."""
    swap = Swap(id="1", rotation="web", person="bob", starts_wall=WALL, ends_wall=WALL + 60, reason="dentist")
    swapped = [c.AddSwap(swap=swap, at_wall=WALL), c.EndSwap(id="1", at_wall=WALL + 30)]
    edited = [command for command in SAMPLES if isinstance(command, (c.AddPost, c.EditPost))]
    for commands in (swapped, edited, *([command] for command in SAMPLES)):
        book = upgraded()
        log = Log("sample", book.state)
        log.entries = [book.entry("a", command) for command in commands]
        yield log


def walk(seed: int, wild: Iterator[Entry]) -> Log:
    """A cluster that runs, and then whatever the dice say; a command with any fields now and then."""
    dice = Random(seed)  # noqa: S311 - a walk is repeated by its seed
    book = upgraded()
    log = Log(f"walk_{seed}", book.state)
    for _ in range(ENTRIES_MAX):
        throw = dice.random()
        entry = next(wild) if throw < 0.15 else entry_of(book.state, deed_of(dice.randrange(2**32)))
        if throw > 0.98:
            old = tuple(book.state.silences)[:1]
            entry = book.entry(book.state.lease.holder, c.Sweep(epoch=book.state.lease.epoch, silences=old))
        elif throw > 0.97:
            note = Note(by="Jane", text="rolled back", at_wall=WALL)
            entry = book.entry("a", c.AddNote(incident=book.state.last_incident, note=note))
        log.entries.append(entry)
        book.state, _ = state_machine.apply(book.state, entry)
    return log


def wild(seed: int, count: int) -> list[Entry]:
    """Entries with any fields, the same in each run."""
    found: list[Entry] = []

    @hypothesis.seed(seed)
    @hypothesis.settings(
        max_examples=count,
        database=None,
        deadline=None,
        derandomize=False,
        phases=[hypothesis.Phase.generate],
        suppress_health_check=[hypothesis.HealthCheck.too_slow],
    )
    @hypothesis.given(st.lists(wild_entries, min_size=1, max_size=3))
    def draw(entries: list[Entry]) -> None:
        found.extend(entries)

    draw()
    return found


def main(release: Release) -> None:
    """Write each log that shows an effect which no shorter one has shown."""
    logs = sorted(logs_of_tests(), key=lambda log: (len(log.entries), log.name))
    drawn = iter(wild(1, WALKS * ENTRIES_MAX // 4))
    logs += [*samples(), *(walk(seed, drawn) for seed in range(WALKS))]
    seen, kept = set[Effect](), list[str]()
    for number, log in enumerate(logs):
        lines, effects = log.replay()
        if effects - seen:
            kept += [f"# {log.name}_{number}", *lines]
            seen |= effects
    kinds = {tag_of(kind) for kind in get_args(c.Command)}
    missing = kinds - {tag for _, tag, is_ok, *_ in seen if is_ok}
    assert not missing, f"these have no effect in any log: {', '.join(sorted(missing))}"
    release.ledger.write_bytes(lzma.compress("".join(f"{line}\n" for line in kept).encode(), preset=9))
    release.note(command_kinds=len(kinds), ledger_entries=sum(line[0] not in "#=" for line in kept))


if __name__ == "__main__":
    main(Release(Path(sys.argv[1])))
