"""The texts of revisions in the data folder: `revisions/<SHA-256>.yaml`, and `current.json`.

Texts may hold secrets, so only the peer's user can read them. Every method blocks.
"""

from __future__ import annotations

import hashlib
import logging
import re
import threading
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from watchtower.cluster.storage.disk import FolderDisk
from watchtower.core.rules.file_tokens import FileTokens
from watchtower.core.settings import Settings

_log = logging.getLogger(__name__)

_CURRENT: Final = "current.json"
_DRAFT: Final = "restored.yaml"
_HASH: Final = re.compile(r"[0-9a-f]{64}")


class Current(Struct, frozen=True, kw_only=True):
    """The latest applied revision that a peer has run. Without `text_hash` it runs its local file.

    `local_hash` names the text of the local file before the edits that the revision overrides.
    `token_hashes` are the hashes of what the revision grants over HTTP, or None until it has run here.
    `newer`: the number and text hash of a later revision that is in force, and that the peer could not run.
    `file_tokens` keeps a token that was removed from the local file from working again after a restart.
    """

    number: int = 0
    text_hash: str = ""
    local_hash: str = ""
    token_hashes: tuple[str, ...] | None = None
    newer: tuple[int, str] | None = None
    file_tokens: FileTokens = FileTokens()

    @property
    def latest(self) -> tuple[int, str]:
        """The number and text hash of the revision whose access rules count."""
        return self.newer or (self.number, self.text_hash)


def hash_of_text(text: bytes) -> str:
    """The name of a text in the log and on disk."""
    return hashlib.sha256(text).hexdigest()


class TextStore:
    """One peer's texts. The folder is made with the first one. What is damaged counts as missing."""

    def __init__(self, settings: Settings) -> None:
        self.path = Path(settings.storage_path) / settings.me / "revisions"
        self._lock = threading.Lock()

    def read(self, text_hash: str) -> bytes | None:
        """The text with this hash, if it is here."""
        text = self._read(f"{text_hash}.yaml") if _HASH.fullmatch(text_hash) else None
        return text if text is not None and hash_of_text(text) == text_hash else None

    def missing(self, hashes: Collection[str]) -> list[str]:
        """The hashes that have no file. No text is read. Raises OSError."""
        present = {file.stem for file in self.path.glob("*.yaml")}
        return [one for one in hashes if one not in present]

    def keep(self, text: bytes) -> str:
        """Store a text durably and return its hash. Raises OSError."""
        text_hash = hash_of_text(text)
        self._write(f"{text_hash}.yaml", text)
        return text_hash

    def keep_draft(self, text: bytes) -> Path:
        """Store a text that an operator must complete, and return where. Raises OSError."""
        self._write(_DRAFT, text)
        return self.path / _DRAFT

    def current(self) -> Current:
        """What to start with, before the log is read."""
        try:
            return msgspec.json.decode(self._read(_CURRENT) or b"{}", type=Current)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return Current()

    def set_current(self, current: Current) -> None:
        """Record what to start with. Raises OSError.

        The number falls if the ledger has lost entries. The newer text may be the only copy, so it is saved.
        """
        number, text_hash = self.current().latest
        if number > current.latest[0] and (text := self.read(text_hash)) is not None:
            name = f"lost-{number}.yaml"
            self._write(name, text)
            _log.error(
                "the cluster has lost revision %d, which this peer ran: `watchtower apply %s` brings it back",
                number,
                self.path / name,
            )
        self._write(_CURRENT, msgspec.json.encode(current))

    def prune(self, kept: Collection[str]) -> None:
        """Remove the texts with other hashes."""
        with suppress(OSError):  # only frees space
            for file in self.path.glob("*.yaml"):
                if _HASH.fullmatch(file.stem) and file.stem not in kept:
                    file.unlink()

    def _read(self, name: str) -> bytes | None:
        try:
            return FolderDisk(self.path).read(name)
        except OSError:
            return None

    def _write(self, name: str, content: bytes) -> None:
        with self._lock:
            if self._read(name) != content:
                self.path.mkdir(mode=0o700, exist_ok=True)
                FolderDisk(self.path.parent).sync_folder()
                FolderDisk(self.path).replace(name, content, through="new")
