"""The texts of revisions on simulated hosts, under the real RevisionFollower.

A text is the name of a version in configuration.py, and is its own hash.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field

from support.raft.sim_disk import SimDisk

from watchtower.cluster.storage.revisions import Current
from watchtower.core.records.revisions import Revision
from watchtower.core.rules.access import AccessRules
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError
from watchtower.revisions.texts import MissingTextError


@dataclass
class Stored:
    """What a host's data folder holds. `lacks`: why the host refuses proposals now, or ""."""

    texts: set[str] = field(default_factory=set)
    current: Current = field(default_factory=Current)
    lacks: str = ""


@dataclass
class SimTexts:
    """Replaces RevisionTexts and RevisionChecks. `reachable` gives the folders of the peers that answer."""

    stored: Stored
    disk: SimDisk
    settings: Callable[[str | None], Settings]
    reachable: Callable[[], Iterable[Stored]]

    async def text(self, revision: Revision | None) -> str:
        """The text, if this peer or one that it reaches has it."""
        assert revision is not None
        if not any(revision.text_hash in one.texts for one in (self.stored, *self.reachable())):
            raise MissingTextError("no reachable peer has the text")
        return revision.text_hash

    async def load(self, text: str | None, *, is_in_force: bool) -> Settings:
        """The settings of a text or of the local file."""
        assert is_in_force
        return self.settings(text)

    async def rules(self, _current: Current, _text: str | None) -> AccessRules:
        """A simulated host fails to run a revision only if it lacks the text, and then grants nothing."""
        return AccessRules()

    async def without_removed_tokens(self) -> None:
        """No simulated file loses a token."""

    async def keep(self, text: str) -> None:
        """Store a text."""
        self._keep(text)

    async def accept(self, text: str | None) -> Settings:
        """Check and store a proposed text."""
        if self.stored.lacks:
            raise ConfigError(self.stored.lacks)
        self._keep(text)
        return self.settings(text)

    async def record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        """Store what to start with."""
        self._keep(text)
        self.stored.current = current
        return current, ()

    async def prune(self, kept: Collection[str]) -> None:
        """Remove the other texts."""
        self.stored.texts &= set(kept)

    def _keep(self, text: str | None) -> None:
        if self.disk.full or self.disk.sync_error:
            raise ConfigError("the data folder cannot be written")
        if text is not None:
            self.stored.texts.add(text)
