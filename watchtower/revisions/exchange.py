"""Revisions on a running peer: proposing them, and exchanging their texts and dry runs with the others."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.cluster.net.calls import Calls
from watchtower.cluster.net.frames import CALL_BYTES_MAX
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.disk import reason
from watchtower.cluster.storage.revisions import Current, TextStore, hash_of_text
from watchtower.config.placeholders import mask_for_backup
from watchtower.config.sources import normalized
from watchtower.core.chaos.restores import revision_refusal
from watchtower.core.commands import ProposeRevision
from watchtower.core.formatting import clean, listed
from watchtower.core.ledger.revisions import proposal_refusal
from watchtower.core.model import Result
from watchtower.core.records.revisions import (
    LACKS_MAX,
    SUMMARY_MAX,
    Handovers,
    Revision,
    RevisionStage,
    by_id,
    in_force,
)
from watchtower.core.rules.access import AccessRules, new_grants
from watchtower.core.settings import (
    Settings,
    reload_refusal,
    sharing_services,
    waits_for_start,
)
from watchtower.core.status import Clock
from watchtower.core.versions import REVISIONS_SINCE
from watchtower.errors import ConfigError
from watchtower.probes.permissions import missing_programs, unreadable_files
from watchtower.revisions.changes import changes
from watchtower.revisions.host_file import HostFile, in_one_line

PART_BYTES: Final = CALL_BYTES_MAX
"""One part of a text is under way at a time, so Raft's messages pass between them."""
TEXT_BYTES_MAX: Final = 32 * 2**20
PART_TIMEOUT_S: Final = 5.0
CHECK_TIMEOUT_S: Final = 30.0
TRY_TIMEOUT_S: Final = 50.0
PROPOSE_FOR_S: Final = 10.0
RETRY_S: Final = 0.5
COPY_EVERY_S: Final = 300.0
_WITHDRAWN_KEPT: Final = 100


class MissingTextError(ConfigError):
    """Neither this peer nor one that it reaches has a text."""


class _GetPart(Struct, frozen=True, tag="part"):
    """The reply is up to PART_BYTES of the text. A shorter part is the last."""

    text_hash: str
    offset: int


class _Check(Struct, frozen=True, tag="check"):
    """A dry run of a text that the caller has ("" for the local file), with one probe of `service`."""

    text_hash: str
    service: str


class DryRun(Struct, frozen=True):
    """What a text would mean for one peer: whom it lets in anew, and which keys wait for a restart."""

    lacks: str = ""
    result: Result | None = None
    grants: tuple[str, ...] | None = None
    """None from a peer of an earlier release."""
    restart: tuple[str, ...] = ()


class Revisions:
    """Texts and dry runs. A text of None means the local file. Methods raise ConfigError with the reason."""

    def __init__(
        self,
        file: HostFile,
        settings: Callable[[], Settings],
        cluster: Cluster,
        calls: Calls,
        *,
        clock: Clock,
        new_id: Callable[[], str],
    ) -> None:
        self.parse = file.parse
        self._file = file
        self._settings = settings
        self._started = replace(settings(), services={})
        self._me = settings().me
        self._withdrawn: deque[str] = deque(maxlen=_WITHDRAWN_KEPT)
        self._cluster = cluster
        self._calls = calls
        self._clock = clock
        self._new_id = new_id
        self._store = TextStore(settings())
        self._offered: list[tuple[str, bytes]] = []
        self._parsing = asyncio.Lock()
        calls.handler = self._reply

    async def text(self, revision: Revision | None) -> str:
        """The text of a revision, with its secrets. Raises MissingTextError."""
        if revision is None or revision.is_release:
            return await asyncio.to_thread(self._file.text)
        return await self._fetch(revision.text_hash, revision.peer)

    async def running_text(self) -> str:
        """The local file as this peer runs it, without the edits since it was loaded."""
        return await asyncio.to_thread(self._file.text_as_loaded, self._settings())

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

    async def load(self, text: str | None, *, is_in_force: bool = False) -> Settings:
        """The settings that this peer would run."""
        async with self._parsing:  # a large text takes much memory
            new = await asyncio.to_thread(self._file.load, text, is_in_force=is_in_force)
        # Unlike a file, a revision is not empty by accident: its changes were confirmed.
        if refusal := reload_refusal(replace(self._settings(), services={}), new):
            raise ConfigError(refusal)
        return sharing_services(self._settings(), new)

    async def rules(self, current: Current, text: str | None) -> AccessRules:
        """The rules of access of a revision that this peer cannot run."""
        return await asyncio.to_thread(self._file.rules, current, text, self._settings())

    def is_withdrawn(self, revision: Revision) -> bool:
        """Whether this peer has answered the request for this revision with an error."""
        return revision.id in self._withdrawn

    async def accept(self, text: str | None) -> Settings:
        """Check a proposed text on this host and store it durably."""
        new = await self._runnable(text)
        if text is not None:
            await self.keep(text)
        return new

    async def check(self, text: str | None) -> dict[str, DryRun | None]:
        """The answer of each member; None if it gives none."""
        return await self._ask_all(text, "")

    async def try_service(self, text: str, name: str) -> dict[str, Result | str]:
        """One probe of a service of `text` from each member, or why there is none."""
        answers = await self._ask_all(text, name)
        return {
            peer: (one.result or clean(one.lacks, LACKS_MAX)) if one else "it does not answer"
            for peer, one in answers.items()
        }

    async def propose(
        self, text: str | None, *, base: int, by: str, summary: str, local: str | None, handovers: Handovers
    ) -> Revision:
        """Propose a revision, and return as soon as the ledger has it. See Revision for the arguments."""
        text = text and normalized(text)  # as masking does, so that a restored text has the same hash
        with self._offering(text) as text_hash, self._offering(local) as local_hash:
            now = self._clock.now()
            command = ProposeRevision(
                id=self._new_id(),
                base=base,
                text_hash=text_hash,
                by=by,
                summary=summary[:SUMMARY_MAX],
                at_wall=now.wall,
                local_hash=local_hash or UNSET,
                handovers=handovers if handovers.text else UNSET,
            )
            while (made := by_id(self._cluster.state.revisions, command.id)) is None:
                if refusal := proposal_refusal(self._cluster.state, command):
                    raise ConfigError(refusal)
                if self._clock.now().boot > now.boot + PROPOSE_FOR_S:
                    self._withdrawn.append(command.id)  # the entry may still be committed
                    raise ConfigError(
                        "a majority of the peers has not confirmed the revision, so it is withdrawn. "
                        "Apply it again when there is a quorum"
                    )
                for kept in filter(None, (text, local)):
                    await self.keep(kept)
                answer = await self._cluster.submit(command)
                if answer is None or not answer.ok:
                    await asyncio.sleep(RETRY_S)  # noqa: TID251 - an election or a join takes a moment
            return made

    async def record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        """Make `current` what this peer starts with. Returns it and the local edits that it overrides."""
        try:
            return await asyncio.to_thread(self._record, current, text)
        except OSError as error:
            raise self._unwritable(error) from error

    async def keep(self, text: str) -> None:
        """Store a text durably."""
        try:
            await asyncio.to_thread(self._store.keep, text.encode())
        except OSError as error:
            raise self._unwritable(error) from error

    async def prune(self, kept: Collection[str]) -> None:
        """Remove the stored texts with other hashes."""
        await asyncio.to_thread(self._store.prune, {*kept, *dict(self._offered)})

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
        """False if one is still missing. After a restore, no peer has the earlier ones."""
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
                    await self.keep(await self._fetch(text_hash, proposers[text_hash]))
            return not await asyncio.to_thread(self._store.missing, proposers)
        return False

    def _record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        edits: tuple[str, ...] = ()
        if not current.text_hash:
            current = replace(current, local_hash="")
        if text is not None:
            self._store.keep(text.encode())
            self._store.set_current(current)  # at once: comparing large texts takes seconds
            try:
                if not current.local_hash:
                    loaded = self._file.text_as_loaded().encode()
                    current = replace(current, local_hash=self._store.keep(loaded))
                local = self._file.text()
                edits = self._overridden(current, text, local)
                if not edits:
                    current = replace(current, local_hash=self._store.keep(local.encode()))
            except ConfigError:
                edits = ("the file has errors, see `watchtower check`",)
        self._store.set_current(current)
        return current, edits

    def _overridden(self, current: Current, text: str, local: str) -> tuple[str, ...]:
        """The edits of the local file that `text` lacks. A file that merely fell behind has none."""
        before = self._store.read(current.local_hash)
        if before is None or before == local.encode():
            return ()
        edited = {change.path for change in changes(before.decode(), local, self.parse)}
        return tuple(change.path for change in changes(text, local, self.parse) if change.path in edited)

    async def _runnable(self, text: str | None) -> Settings:
        """As `load`, but a program or certificate that only the new text misses is an error too."""
        running, new = self._settings(), await self.load(text)
        if refusal := revision_refusal(self._cluster.state, running, new):
            raise ConfigError(refusal)

        def newly_missing() -> list[str]:
            now, then = ({*missing_programs(one), *unreadable_files(one)} for one in (running, new))
            return sorted(then - now)

        if text is not None and (missing := await asyncio.to_thread(newly_missing)):
            raise ConfigError(listed(missing, 3))
        return new

    def _unwritable(self, error: OSError) -> ConfigError:
        return ConfigError(f"{self._store.path} cannot be written: {reason(error)}")

    # ---- Between peers

    @contextmanager
    def _offering(self, text: str | None) -> Iterator[str]:
        """Let peers fetch a text that is not stored. Yields its hash."""
        offer = ("", b"") if text is None else (hash_of_text(text.encode()), text.encode())
        self._offered.append(offer)
        try:
            yield offer[0]
        finally:
            self._offered.remove(offer)

    async def _held(self, text_hash: str) -> bytes | None:
        offered = dict(self._offered).get(text_hash)
        return offered if offered is not None else await asyncio.to_thread(self._store.read, text_hash)

    async def _fetch(self, text_hash: str, first: str) -> str:
        raw = await self._held(text_hash)
        for peer in dict.fromkeys((first, *self._cluster.state.members)):
            if raw is None and peer != self._me:
                raw = await self._download(peer, text_hash)
        if raw is None:
            raise MissingTextError("no reachable peer has the text of the revision")
        return raw.decode()

    async def _download(self, peer: str, text_hash: str) -> bytes | None:
        raw = bytearray()
        while len(raw) <= TEXT_BYTES_MAX:
            request = msgspec.json.encode(_GetPart(text_hash, len(raw)))
            part = await self._calls.call(peer, request, PART_TIMEOUT_S)
            raw += part
            if len(part) < PART_BYTES:
                break
        return bytes(raw) if hash_of_text(bytes(raw)) == text_hash else None

    async def _ask_all(self, text: str | None, service: str) -> dict[str, DryRun | None]:
        state = self._cluster.state
        if state.gate < REVISIONS_SINCE:
            raise ConfigError("revisions need every member to have joined with this version of watchtower")
        with self._offering(text) as text_hash:
            request = _Check(text_hash, service)
            answers = await asyncio.gather(*(self._ask(peer, request) for peer in state.members))
        return dict(zip(state.members, answers, strict=True))

    async def _ask(self, peer: str, request: _Check) -> DryRun | None:
        if peer == self._me:
            return await self._dry_run(peer, request)
        timeout_s = CHECK_TIMEOUT_S + (TRY_TIMEOUT_S if request.service else 0.0)
        reply = await self._calls.call(peer, msgspec.json.encode(request), timeout_s)
        try:
            return msgspec.json.decode(reply, type=DryRun)
        except msgspec.DecodeError:
            return None

    async def _reply(self, peer: str, body: bytes) -> bytes:
        if peer not in self._cluster.state.members:
            return b""
        request: _GetPart | _Check = msgspec.json.decode(body, type=_GetPart | _Check)
        if isinstance(request, _Check):
            return msgspec.json.encode(await self._dry_run(peer, request))
        raw = await self._held(request.text_hash)
        return b"" if raw is None else raw[request.offset : request.offset + PART_BYTES]

    async def _dry_run(self, caller: str, request: _Check) -> DryRun:
        try:
            text = await self._fetch(request.text_hash, caller) if request.text_hash else None
            new = await self._runnable(text)
        except ConfigError as error:
            return DryRun(in_one_line(error))
        if not request.service:
            grants = tuple(new_grants(self._settings().http, new.http))
            return DryRun(grants=grants, restart=waits_for_start(self._started, new))
        service = next((one for one in new.probed_by(self._me) if one.name == request.service), None)
        if service is None:
            return DryRun("it does not probe this service")
        from watchtower.probes.once import probe_once  # noqa: PLC0415 - a peer with workers saves this memory

        try:
            async with asyncio.timeout(TRY_TIMEOUT_S):
                return DryRun(result=replace(await probe_once(service), facts={}))
        except TimeoutError:
            return DryRun(f"the probe takes longer than {TRY_TIMEOUT_S:.0f} s")
