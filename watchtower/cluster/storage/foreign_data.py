"""Notices that a peer has started on the volume of another peer.

It then finds no journal of its own, but the folder of another peer of its cluster, which nobody uses. Peers
that share a volume on purpose use their folders. The finding is kept in a file, because after the first start
the peer has a journal, and an unused folder beside it may be that of a neighbour that is stopped.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchtower.cluster.storage.folder import IDENTITY, decode, holds_journal, is_locked
from watchtower.cluster.storage.journal import JOURNAL
from watchtower.core.settings import Settings
from watchtower.errors import ClusterError

log = logging.getLogger(__name__)

FILE: Final = "began-beside-foreign-data"
CHECK_EVERY_S: Final = 1.0
_IDENTITY_BYTES_MAX: Final = 4_096


class ForeignData:
    """Watches for the data of another peer. Create it before this peer opens its folder."""

    def __init__(self, settings: Settings) -> None:
        self._volume = Path(settings.storage_path)
        self._file = self._volume / settings.me / FILE
        self._cluster = settings.cluster.name
        self._written: dict[str, int] = {}
        is_noted = os.path.exists(self._file)  # noqa: PTH110 - Path.exists raises without permission
        if is_noted or not holds_journal(self._volume, settings):
            others = (name for name in settings.cluster.peer_names if name != settings.me)
            self._written = {name: self._written_ns(name) for name in others if self._is_folder_of(name)}
        self._is_suspect = is_noted or bool(self._written)

    def check(self) -> str:
        """Return the finding. It stays "" once the folders are gone or one is in use. Blocks on the disk."""
        self._written = {name: at for name, at in self._written.items() if self._is_folder_of(name)}
        # A network file system may not show the lock of another host, but it shows the writes.
        if any(
            is_locked(self._volume / name) or self._written_ns(name) != at
            for name, at in self._written.items()
        ):
            self._written = {}
        with suppress(OSError):  # the folder is not there yet, or the journal reports the disk
            if not self._written:
                self._file.unlink(missing_ok=True)
            elif not self._file.exists():
                self._file.touch(0o600)
        if not self._written:
            return ""
        folders = ", ".join(str(self._volume / name) for name in self._written)
        # It may be the good data of a neighbour that is stopped, so never advise to remove it.
        advice = (
            f"Start peer {' or '.join(self._written)} if it shares this volume, else put the volumes back"
        )
        return f"its volume holds another peer's data: {folders}, and had none of its own. {advice}"

    async def watch(self, on_change: Callable[[str], None]) -> None:
        """Log the finding and pass it on, until it has ended."""
        before = ""
        while True:
            finding = await asyncio.to_thread(self.check) if self._is_suspect else ""
            if finding != before:
                log.warning("%s", finding or "the data of the other peer is gone, or in use again")
                on_change(before := finding)
            if not finding:
                return
            await asyncio.sleep(CHECK_EVERY_S)  # noqa: TID251 - a periodic task

    def _is_folder_of(self, peer: str) -> bool:
        try:
            with (self._volume / peer / IDENTITY).open("rb") as file:
                found = decode(file.read(_IDENTITY_BYTES_MAX))
        except (OSError, ValueError, ClusterError):
            return False
        return (found.cluster, found.peer) == (self._cluster, peer)

    def _written_ns(self, peer: str) -> int:
        try:
            return (self._volume / peer / JOURNAL).stat().st_mtime_ns
        except OSError:
            return 0
