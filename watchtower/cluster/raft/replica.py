"""pysyncobj's wrapper around the ledger: one State, changed by one replicated method.

A bad entry never raises. Two things halt the peer instead, because skipping the entry would make replicas
diverge: an entry from a newer watchtower, and running out of memory.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable, Iterator
from typing import Final

import msgspec
from pysyncobj import SyncObjConsumer, replicated

from watchtower.cluster.storage.pieces import json_pieces
from watchtower.core import commands
from watchtower.core.commands import Answer, Entry, ForArchive, NewerVersion
from watchtower.core.ledger import state_machine
from watchtower.core.model import Checkpoint, State

_log = logging.getLogger(__name__)

_REGULAR: Final = b"\0"
"""pysyncobj's first byte of a command that is applied; a no-op has another."""
CHECK_EVERY: Final = 512
"""Number of entries between two hashes of the state."""

Apply = Callable[[State, Entry], tuple[State, Answer]]


class HaltedError(RuntimeError):
    """This replica must not apply anything more."""


class Replica(SyncObjConsumer):  # type: ignore[misc] # pysyncobj is untyped
    """Holds the replicated State; `state` is replaced as a whole, so other threads may read it any time.

    `halted` is "" or why nothing may be applied any more; `failures` counts entries on which `apply`
    itself failed, a bug whose entry is then a no-op on every peer; `checkpoint` is the latest hash of the
    state, which peers compare. `on_archive` gets what an entry leaves to the archive, and must not block.
    """

    def __init__(self, apply: Apply = state_machine.apply) -> None:
        self.apply = apply
        self.halted = ""
        self.failures = 0
        self.checkpoint: Checkpoint | None = None
        self._hashing: tuple[int, Iterator[str]] | None = None
        self.on_archive: Callable[[ForArchive], None] = lambda _items: None
        super().__init__()
        self.state = State()

    @replicated  # type: ignore[untyped-decorator] # pysyncobj is untyped
    def apply_entry(self, text: str) -> Answer:
        """Apply one entry of the log. Raises HaltedError when this peer must stop."""
        if self.halted:
            raise HaltedError(self.halted)
        if len(text) > commands.ENTRY_BYTES_MAX:
            return Answer(ok=False, reason="not an entry")
        try:
            entry = commands.decode(text)
        except NewerVersion as newer:
            self.halt(f"{newer}: upgrade this peer")
            raise HaltedError(self.halted) from newer
        except (msgspec.DecodeError, RecursionError):
            return Answer(ok=False, reason="not an entry")
        return self._apply(entry)

    def halt(self, reason: str) -> None:
        """Apply nothing from now on; the thread that ticks sees it and stops the peer."""
        self.halted = self.halted or reason

    def _apply(self, entry: Entry) -> Answer:
        try:
            self.state, answer = self.apply(self.state, entry)
        except MemoryError:
            self.halt("out of memory while applying an entry")
            raise
        except Exception:  # noqa: BLE001 - an exception here would stop every peer permanently
            self.failures += 1
            _log.exception(
                "Applying a %s of peer %s failed; it is ignored.", type(entry.command).__name__, entry.by
            )
            return Answer(ok=False, reason="applying it failed")
        if answer.for_archive:
            self.on_archive(answer.for_archive)
        if self.state.entries % CHECK_EVERY == 0:
            self._hashing = self.state.entries, _hash_steps(self.state)
            self.continue_hash()
        return answer

    @property
    def is_hashing(self) -> bool:
        """True while the next checkpoint needs further calls of `continue_hash`."""
        return self._hashing is not None

    def continue_hash(self) -> None:
        """Hash one more piece of the state of the next checkpoint."""
        if self._hashing is None:
            return
        entries, steps = self._hashing
        try:
            if found := next(steps):
                self.checkpoint, self._hashing = Checkpoint(entries=entries, hash=found), None
        except Exception:  # noqa: BLE001 - as above; peers then have no hash to compare
            self.failures, self._hashing = self.failures + 1, None
            _log.exception("The state at entry %d could not be hashed.", entries)


def state_after(
    state: State, command: bytes, on_archive: Callable[[ForArchive], None] | None = None
) -> State:
    """The state after one log command; unchanged if that is invalid or fails. Raises NewerVersion."""
    text = command[1:].decode("utf-8", "replace")
    if command[:1] != _REGULAR or len(text) > commands.ENTRY_BYTES_MAX:
        return state
    try:
        entry = commands.decode(text)
    except (msgspec.DecodeError, RecursionError):
        return state
    try:
        state, answer = state_machine.apply(state, entry)
    except Exception:  # noqa: BLE001 - a no-op, as in a replica
        _log.exception(
            "Applying a %s of peer %s failed; it is ignored.", type(entry.command).__name__, entry.by
        )
        return state
    if on_archive:
        on_archive(answer.for_archive)
    return state


def hash_of(state: State) -> str:
    """A hash of the state that does not depend on insertion order."""
    return "".join(_hash_steps(state))


def _hash_steps(state: State) -> Iterator[str]:
    """Yield "" after each piece of the state, and the hash after the last."""
    # Incidents are keyed by numbers, which msgspec does not put in order; everything else is keyed by text.
    rest, incidents = msgspec.structs.replace(state, incidents={}), sorted(state.incidents.items())
    digest = hashlib.sha256()
    for piece, is_last in json_pieces(rest, incidents, is_sorted=True):
        digest.update(piece)
        yield digest.hexdigest()[:16] if is_last else ""
