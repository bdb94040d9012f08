"""The texts of revisions. The ledger holds only their hashes, so peers store and exchange them here."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncGenerator, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import Final

import msgspec
from isal import isal_zlib
from msgspec import Struct
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.cluster.net.calls import Calls
from watchtower.cluster.net.frames import CALL_BYTES_MAX
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.disk import reason
from watchtower.cluster.storage.revisions import Current, TextStore, hash_of_text
from watchtower.config.document import Parse
from watchtower.config.placeholders import mask_for_backup
from watchtower.core.records.revisions import (
    Revision,
    RevisionStage,
    in_force,
)
from watchtower.core.settings import (
    Settings,
)
from watchtower.errors import ConfigError
from watchtower.revisions.changes import changes
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.overwrites import unapplied
from watchtower.revisions.secret_files import changed_pulled

PART_BYTES: Final = CALL_BYTES_MAX
"""A text is sent one part at a time, so that Raft's messages can pass between the parts."""
TEXT_BYTES_MAX: Final = 32 * 2**20
PART_TIMEOUT_S: Final = 5.0
RETRY_S: Final = 0.5
COPY_EVERY_S: Final = 300.0


class MissingTextError(ConfigError):
    """Neither this peer nor one that it reaches has a text."""


class PartRequest(Struct, frozen=True, tag="part"):
    """The reply is up to PART_BYTES of the text. A shorter part is the last."""

    text_hash: str
    offset: int
    compress: bool = False
    """Ask for a part of the compressed text."""


class RevisionTexts:
    """Stores and fetches texts. A text of None means the local file. Methods raise ConfigError."""

    def __init__(
        self, file: HostFile, settings: Callable[[], Settings], cluster: Cluster, calls: Calls
    ) -> None:
        self.parse = file.parse
        self._file = file
        self._settings = settings
        self._me = settings().me
        self._cluster = cluster
        self._calls = calls
        self._store = TextStore(settings())
        self._offered: list[tuple[str, bytes]] = []
        self._compressed = lru_cache(maxsize=1)(isal_zlib.compress)
        self._exchanged: tuple[str, bytes] | None = None
        """The last text that was sent or received, by its hash. Each of its parts is a request, and the
        text of a plan is needed again for its revision."""

    async def text(self, revision: Revision | None) -> str:
        """The text of a revision, with its secrets. Raises MissingTextError."""
        if revision is None or revision.is_release:
            return await asyncio.to_thread(self._file.text)
        return await self.fetch(revision.text_hash, revision.peer)

    async def running_text(self) -> str:
        """The local file as this peer runs it, without the edits since it was loaded."""
        return await asyncio.to_thread(self._file.text_as_loaded, self._settings())

    async def loaded_text(self) -> str:
        """The local file as it was last loaded, even if a revision overrides it."""
        return await asyncio.to_thread(self._file.text_as_loaded)

    async def earlier(self, since: int) -> AsyncGenerator[str]:
        """The texts that a file may stem from, newest first. One that has had revision `since` is no older.

        Only the history counts. The file that this peer started with may be the only copy of a change, as
        after a restore or on a new host.
        """
        revisions = self._cluster.state.revisions
        if in_force(revisions) is None:  # edits of the local files leave no history
            return
        hashes: list[str] = []
        for one in reversed(revisions or ()):
            if one.stage is RevisionStage.APPLIED and one.number >= since:
                hashes += (one.text_hash, (one.local_hash or "") if one.number > since else "")
        for text_hash in filter(None, dict.fromkeys(hashes)):
            with suppress(MissingTextError):
                yield await self.fetch(text_hash, self._me)

    def changed_pulled(self, text: str | None) -> tuple[str, ...]:
        """The files of `config pull` that have changed since `text` came into force. Blocks."""
        revision = in_force(self._cluster.state.revisions)
        return changed_pulled(self._file.path.parent, text, revision.at_wall) if revision else ()

    async def backup(self) -> bytes:
        """A backup of the state, with the masked text of the revision in force."""
        revision, masked = None, ""
        while revision != (latest := in_force(self._cluster.state.revisions)):
            revision, masked = latest, ""
            with suppress(ConfigError):  # the restore says that the text is missing
                masked = (
                    await asyncio.to_thread(
                        mask_for_backup, await self.text(revision), revision.id, self.parse
                    )
                    if revision
                    else ""
                )
        return await self._cluster.backup(masked)

    # ---- In the data folder

    async def keep(self, text: str) -> None:
        """Store a text durably."""
        try:
            await asyncio.to_thread(self._store.keep, text.encode())
        except OSError as error:
            raise self._unwritable(error) from error

    async def prune(self, kept: Collection[str]) -> None:
        """Remove the stored texts with other hashes."""
        await asyncio.to_thread(self._store.prune, {*kept, *dict(self._offered)})

    async def record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        """Make `current` what this peer starts with. Returns it and the local edits that it overrides."""
        try:
            return await asyncio.to_thread(self._record, current, text)
        except OSError as error:
            raise self._unwritable(error) from error

    def _record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        edits: tuple[str, ...] = ()
        self._file.note_added_tokens()
        current = replace(current, file_tokens=self._file.tokens)
        if not current.text_hash:
            current = replace(current, local_hash="")
        if text is not None:
            previous = self._store.read(self._store.current().text_hash)
            self._store.keep(text.encode())
            self._store.set_current(current)  # at once: comparing large texts takes seconds
            try:
                if not current.local_hash:
                    loaded = self._file.text_as_loaded().encode()
                    current = replace(current, local_hash=self._store.keep(loaded))
                local = self._file.text()
                edits = overridden_edits(self._store, current, text, local, self.parse)
                if edits and previous and not changes(previous.decode(), local, self.parse):
                    edits = ()  # the file was pulled just before this revision
                if not edits:
                    current = replace(current, local_hash=self._store.keep(local.encode()))
            except ConfigError:
                edits = ("the file has errors, see `watchtower check`",)
        self._store.set_current(current)
        return current, edits

    async def overridden(self, local: str) -> tuple[str, ...]:
        """The edits for which a reload would fail, if the local file had this text."""
        if (revision := in_force(self._cluster.state.revisions)) is None:
            return ()
        text, current = await self.text(revision), await asyncio.to_thread(self._store.current)
        return await asyncio.to_thread(overridden_edits, self._store, current, text, local, self.parse)

    def _unwritable(self, error: OSError) -> ConfigError:
        return ConfigError(f"{self._store.path} cannot be written: {reason(error)}")

    # ---- Between peers

    @contextmanager
    def offering(self, text: str | None) -> Iterator[str]:
        """Let peers fetch a text that is not stored. Yields its hash."""
        offer = ("", b"") if text is None else (hash_of_text(text.encode()), text.encode())
        self._offered.append(offer)
        try:
            yield offer[0]
        finally:
            self._offered.remove(offer)

    async def part(self, request: PartRequest) -> bytes:
        """The reply to another peer; it is empty if this peer does not have the text."""
        raw = await self._read(request.text_hash)
        if raw is None:
            return b""
        self._exchanged = request.text_hash, raw
        if request.compress:
            raw = await asyncio.to_thread(self._compressed, raw)
        return raw[request.offset : request.offset + PART_BYTES]

    async def fetch(self, text_hash: str, first: str) -> str:
        """The text from this peer, else from `first` or any other member. Raises MissingTextError."""
        raw = await self._read(text_hash)
        for peer in dict.fromkeys((first, *self._cluster.state.members)):
            if raw is None and peer != self._me:
                raw = await self._download(peer, text_hash)
        if raw is None:
            raise MissingTextError("no reachable peer has the text of the revision")
        return raw.decode()

    async def copy_history(self, changed: asyncio.Event) -> None:
        """Fetch the texts of applied revisions that this peer has missed, until cancelled.

        Otherwise none could be rolled back to once the peers that accepted it have been replaced.
        """
        await changed.wait()
        wait_s = RETRY_S
        while True:
            changed.clear()
            wait_s = COPY_EVERY_S if await self._copy_missing() else min(2 * wait_s, COPY_EVERY_S)
            if await wait_event(changed, wait_s):
                wait_s = RETRY_S

    async def _copy_missing(self) -> bool:
        """Return False if a text is still missing. After a restore, no peer has the earlier texts."""
        proposers = {
            one.text_hash: one.peer
            for one in reversed(self._cluster.state.revisions or ())
            if one.stage is RevisionStage.APPLIED and not one.is_release
        }
        if not proposers or not self._cluster.session:
            return True
        with suppress(OSError):  # the follower reports a disk that fails
            for text_hash in await asyncio.to_thread(self._store.missing, proposers):
                with suppress(ConfigError):
                    await self.keep(await self.fetch(text_hash, proposers[text_hash]))
            return not await asyncio.to_thread(self._store.missing, proposers)
        return False

    async def _read(self, text_hash: str) -> bytes | None:
        if self._exchanged and self._exchanged[0] == text_hash:
            return self._exchanged[1]
        offered = dict(self._offered).get(text_hash)
        return offered if offered is not None else await asyncio.to_thread(self._store.read, text_hash)

    async def _download(self, peer: str, text_hash: str) -> bytes | None:
        raw = bytearray()
        while len(raw) <= TEXT_BYTES_MAX:
            request = msgspec.json.encode(PartRequest(text_hash, len(raw), compress=True))
            part = await self._calls.call(peer, request, PART_TIMEOUT_S)
            raw += part
            if len(part) < PART_BYTES:
                break
        if (text := await asyncio.to_thread(_verified, bytes(raw), text_hash)) is not None:
            self._exchanged = text_hash, text
        return text


def overridden_edits(
    store: TextStore, current: Current, text: str, local: str, parse: Parse
) -> tuple[str, ...]:
    """The edits of the `local` file that are not in `text`. A file that is only outdated has none."""
    before = store.read(current.local_hash)
    return (
        () if before is None or before == local.encode() else unapplied(before.decode(), local, text, parse)
    )


def _verified(received: bytes, text_hash: str) -> bytes | None:
    """The decompressed text, if it has this hash."""
    try:
        text = zlib.decompressobj().decompress(received, TEXT_BYTES_MAX)
    except zlib.error:
        return None
    return text if hash_of_text(text) == text_hash else None
