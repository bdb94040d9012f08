"""Revisions on a running peer: getting their texts, checking them on this host, and switching to them.

`HostFile` makes settings from a text and the local file. `Revisions` exchanges texts and dry runs with the
other peers. `RevisionFollower` compares the ledger with what this peer runs, and answers or switches.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, Protocol

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.cluster.calls import Calls
from watchtower.cluster.disk import reason
from watchtower.cluster.frames import CALL_BYTES_MAX
from watchtower.cluster.raft import Cluster
from watchtower.cluster.storage import located
from watchtower.cluster.texts import Current, TextStore, hash_of_text
from watchtower.config.changes import changes
from watchtower.config.document import TreeCache
from watchtower.config.flatten import flatten_files, read_files
from watchtower.config.loader import Loader
from watchtower.config.masking import InvalidConfig
from watchtower.config.placeholders import mask
from watchtower.config.sources import Source, normalized
from watchtower.core.commands import AnswerRevision, ProposeRevision
from watchtower.core.formatting import clean, listed
from watchtower.core.ledger.revisions import proposal_refusal
from watchtower.core.model import Result, State
from watchtower.core.revisions import (
    LACKS_MAX,
    REVISIONS_SINCE,
    SUMMARY_MAX,
    PeerAnswer,
    Revision,
    RevisionStage,
    base_of,
    by_id,
    in_force,
    pending,
    to_answer,
)
from watchtower.core.rollout import channels_to_notify, rerouted_channels
from watchtower.core.settings import HistorySettings, Settings, Token, reload_refusal, sharing_services
from watchtower.core.status import Clock, RunningRevision
from watchtower.errors import ConfigError
from watchtower.probes.permissions import check_permissions, missing_programs, unreadable_files

log = logging.getLogger(__name__)

PART_BYTES: Final = CALL_BYTES_MAX
"""One part of a text is under way at a time, so Raft's messages pass between them."""
TEXT_BYTES_MAX: Final = 32 * 2**20
PART_TIMEOUT_S: Final = 5.0
CHECK_TIMEOUT_S: Final = 30.0
TRY_TIMEOUT_S: Final = 50.0
FETCH_FOR_S: Final = 10.0
"""A peer that cannot get a proposed text for this long refuses the revision."""
PROPOSE_FOR_S: Final = 10.0
RETRY_S: Final = 0.5
REVIEW_EVERY_S: Final = 30.0
RECORD_EVERY_S: Final = 300.0
"""Looking for local edits reads the file and its includes."""

_COMPARED_AT_ONCE: Final = 100
_LOADED_KEPT: Final = 3
"""The latest file that was read may have been refused."""
_NO_SERVICES: Final = "services: {}\n"


class MissingTextError(ConfigError):
    """Neither this peer nor one that it reaches has a text."""


def _in_one_line(error: ConfigError) -> str:
    return clean(error.summary if isinstance(error, InvalidConfig) else str(error), LACKS_MAX)


class Start(Struct, frozen=True, kw_only=True):
    """What a peer starts with. `text` is None for the local file; `trouble` as in RunningRevision."""

    settings: Settings
    current: Current = Current()
    text: str | None = None
    trouble: str = ""


class HostFile:
    """This host's configuration file and environment. Every method blocks, and raises ConfigError."""

    def __init__(
        self, *, path: Path, peer: str | None, environ: Mapping[str, str], keep_history: bool = True
    ) -> None:
        self.path = path
        self.parse = TreeCache().parse
        self._environ = environ
        self._keep_history = keep_history
        self._loader = Loader(path, peer=peer, environ=environ, parse=self.parse)
        self._loading = threading.Lock()
        self._loaded: dict[str, tuple[Source, ...]] = {}
        self._flattened = lru_cache(maxsize=1)(self._flatten)

    def load(self, text: str | None) -> Settings:
        """The settings of a revision's text on this host, or with None those of the local file."""
        with self._loading:
            loaded, files = self._loader.load(text)
        loaded = located(loaded, self.path)
        check_permissions(loaded)
        if text is None:
            self._loaded.pop(loaded.config_hash, None)
            self._loaded[loaded.config_hash] = files
            for old in list(self._loaded)[:-_LOADED_KEPT]:
                self._loaded.pop(old, None)
        return loaded if self._keep_history else replace(loaded, history=HistorySettings(is_on=False))

    def text(self) -> str:
        """The local file with its includes."""
        files = read_files(self.path, self._environ, self.parse)
        return self._flattened(tuple(replace(one, tree=None) for one in files))

    def text_as_loaded(self, settings: Settings | None = None) -> str:
        """The local file as it was when it gave `settings`, or was last loaded; else as it is now."""
        files = self._loaded.get(settings.config_hash if settings else ["", *self._loaded][-1])
        return self.text() if files is None else self._flattened(files)

    def _flatten(self, files: tuple[Source, ...]) -> str:
        return flatten_files(
            [replace(one, tree=self.parse(one.text, at)[0]) for at, one in enumerate(files)], self.parse
        )

    def start(self) -> Start:
        """The revision that this peer ran last, which needs no quorum; else the local file.

        A peer that cannot run its revision any more still starts: the others may need it for their quorum.
        """
        try:
            local = self.load(None)
        except ConfigError:
            # The error may be in a part that the revision replaces, such as a variable that is gone.
            with suppress(ConfigError):
                start = self._stored(self.load(_NO_SERVICES))
                if start.text is not None:
                    return start
                if start.trouble:
                    log.warning("%s", start.trouble)
            raise
        return self._stored(local)

    def _stored(self, local: Settings) -> Start:
        store = TextStore(local)
        current = store.current()
        if not current.text_hash:
            return Start(settings=local, current=current)
        why = f"its text is missing or damaged in {store.path}"
        if (raw := store.read(current.text_hash)) is not None:
            try:
                return Start(settings=self.load(raw.decode()), current=current, text=raw.decode())
            except ConfigError as error:
                why = _in_one_line(error)
        settings = _without_revoked_tokens(local, current)
        return Start(settings=settings, current=current, trouble=_cannot_run(current.number, why))


def _token_hash(token: Token) -> str:
    return hash_of_text(f"{token.scope} {token.token.reveal()}".encode())


def _without_revoked_tokens(local: Settings, current: Current) -> Settings:
    """A local file that stands in for a revision must not bring back the tokens that were removed."""
    if not current.text_hash or current.token_hashes is None:
        return local
    kept = tuple(token for token in local.http.tokens if _token_hash(token) in current.token_hashes)
    return replace(local, http=replace(local.http, tokens=kept))


def _cannot_run(number: int, why: str) -> str:
    return f"this peer cannot run revision {number}: {why}"


class _GetPart(Struct, frozen=True, tag="part"):
    """The reply is up to PART_BYTES of the text. A shorter part is the last."""

    text_hash: str
    offset: int


class _Check(Struct, frozen=True, tag="check"):
    """A dry run of a text that the caller has ("" for the local file), with one probe of `service`."""

    text_hash: str
    service: str


class _Checked(Struct, frozen=True):
    lacks: str = ""
    result: Result | None = None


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
        self._me = settings().me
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
                    await asyncio.to_thread(mask, await self.text(revision), self.parse) if revision else ""
                )
        return await self._cluster.backup(masked)

    async def load(self, text: str | None) -> Settings:
        """The settings that this peer would run."""
        async with self._parsing:  # a large text takes much memory
            new = await asyncio.to_thread(self._file.load, text)
        # Unlike a file, a revision is not empty by accident: its changes were confirmed.
        if refusal := reload_refusal(replace(self._settings(), services={}), new):
            raise ConfigError(refusal)
        return sharing_services(self._settings(), new)

    async def accept(self, text: str | None) -> Settings:
        """Check a proposed text on this host and store it durably."""
        new = await self._runnable(text)
        if text is not None:
            await self._keep(text)
        return new

    async def check(self, text: str | None) -> dict[str, str | None]:
        """What each member lacks to run a text: "" if nothing, None if it does not answer."""
        answers = await self._ask_all(text, "")
        return {peer: clean(one.lacks, LACKS_MAX) if one else None for peer, one in answers.items()}

    async def try_service(self, text: str, name: str) -> dict[str, Result | str]:
        """One probe of a service of `text` from each member, or why there is none."""
        answers = await self._ask_all(text, name)
        return {
            peer: (one.result or clean(one.lacks, LACKS_MAX)) if one else "it does not answer"
            for peer, one in answers.items()
        }

    async def propose(self, text: str | None, *, base: int, by: str, summary: str) -> Revision:
        """Propose a revision, and return as soon as the ledger has it."""
        text = text and normalized(text)  # as masking does, so that a restored text has the same hash
        with self._offering(text) as text_hash:
            now = self._clock.now()
            command = ProposeRevision(
                id=self._new_id(),
                base=base,
                text_hash=text_hash,
                by=by,
                summary=summary[:SUMMARY_MAX],
                at_wall=now.wall,
            )
            while (made := by_id(self._cluster.state.revisions, command.id)) is None:
                if refusal := proposal_refusal(self._cluster.state, command):
                    raise ConfigError(refusal)
                if self._clock.now().boot > now.boot + PROPOSE_FOR_S:
                    raise ConfigError(
                        "a majority of the peers has not confirmed the revision. When there is a quorum, "
                        "`watchtower config history` shows whether it was applied"
                    )
                if text is not None:
                    await self._keep(text)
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

    async def prune(self, kept: Collection[str]) -> None:
        """Remove the stored texts with other hashes."""
        await asyncio.to_thread(self._store.prune, {*kept, *dict(self._offered)})

    def _record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        edits: tuple[str, ...] = ()
        if text is None:
            current = replace(current, local_hash="")
        else:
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

        def newly_missing() -> list[str]:
            now, then = ({*missing_programs(one), *unreadable_files(one)} for one in (running, new))
            return sorted(then - now)

        if text is not None and (missing := await asyncio.to_thread(newly_missing)):
            raise ConfigError(listed(missing, 3))
        return new

    async def _keep(self, text: str) -> None:
        try:
            await asyncio.to_thread(self._store.keep, text.encode())
        except OSError as error:
            raise self._unwritable(error) from error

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

    async def _ask_all(self, text: str | None, service: str) -> dict[str, _Checked | None]:
        state = self._cluster.state
        if state.gate < REVISIONS_SINCE:
            raise ConfigError("revisions need every member to have joined with this version of watchtower")
        with self._offering(text) as text_hash:
            request = _Check(text_hash, service)
            answers = await asyncio.gather(*(self._ask(peer, request) for peer in state.members))
        return dict(zip(state.members, answers, strict=True))

    async def _ask(self, peer: str, request: _Check) -> _Checked | None:
        if peer == self._me:
            return await self._dry_run(peer, request)
        timeout_s = CHECK_TIMEOUT_S + (TRY_TIMEOUT_S if request.service else 0.0)
        reply = await self._calls.call(peer, msgspec.json.encode(request), timeout_s)
        try:
            return msgspec.json.decode(reply, type=_Checked)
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

    async def _dry_run(self, caller: str, request: _Check) -> _Checked:
        try:
            text = await self._fetch(request.text_hash, caller) if request.text_hash else None
            new = await self._runnable(text)
        except ConfigError as error:
            return _Checked(_in_one_line(error))
        if not request.service:
            return _Checked()
        service = next((one for one in new.probed_by(self._me) if one.name == request.service), None)
        if service is None:
            return _Checked("it does not probe this service")
        from watchtower.probes.once import probe_once  # noqa: PLC0415 - a peer with workers saves this memory

        try:
            async with asyncio.timeout(TRY_TIMEOUT_S):
                return _Checked(result=replace(await probe_once(service), facts={}))
        except TimeoutError:
            return _Checked(f"the probe takes longer than {TRY_TIMEOUT_S:.0f} s")


class Texts(Protocol):
    """What the follower needs of `Revisions`: everything that uses disk, links or threads."""

    async def text(self, revision: Revision | None) -> str:
        """The text of a revision."""

    async def load(self, text: str | None) -> Settings:
        """The settings that this peer would run."""

    async def accept(self, text: str | None) -> Settings:
        """Check a proposed text and store it."""

    async def record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        """Store what to start with, and find the overridden local edits."""

    async def prune(self, kept: Collection[str]) -> None:
        """Remove the other texts."""


async def _channels_to_notify(old: Settings, new: Settings) -> tuple[str, ...]:
    """In steps, because many routes and thousands of services take seconds."""
    rerouted: set[str] = set()
    for count, channels in enumerate(rerouted_channels(old, new), start=1):
        rerouted |= channels
        if count % _COMPARED_AT_ONCE == 0:
            await asyncio.sleep(0)  # noqa: TID251 - only lets the other tasks run
    return channels_to_notify(old, new, [rerouted])


class RevisionFollower:
    """Answers proposed revisions and runs the one in force. `text` is what runs; None for the local file."""

    def __init__(
        self,
        start: Start,
        texts: Texts,
        cluster: Cluster,
        clock: Clock,
        *,
        settings: Callable[[], Settings],
        use: Callable[[Settings], None],
    ) -> None:
        self._texts = texts
        self._cluster = cluster
        self._clock = clock
        self._settings = settings
        self._use = use
        self._current = start.current
        self._record_boot = 0.0
        self._had_revision = bool(start.current.number)
        self._seen: tuple[object, int] = (UNSET, 0)
        self._wake = asyncio.Event()
        self._switching = asyncio.Lock()
        self._accepted: tuple[str, str | None, Settings] | None = None
        self._asked: tuple[str, float] = ("", 0.0)
        self.text = start.text
        self.running = RunningRevision(number=0 if start.text is None else start.current.number)
        self._note_trouble(start.trouble)

    def on_state(self, state: State) -> None:
        """Wake the loop if the revisions have changed, or this peer has joined."""
        if state.revisions is not self._seen[0] or self._cluster.session != self._seen[1]:
            self._seen = (state.revisions, self._cluster.session)
            self._wake.set()

    def load(self, file: HostFile) -> Settings:
        """The settings for a reload. Blocks."""
        settings = sharing_services(self._settings(), file.load(self.text))
        return _without_revoked_tokens(settings, self._current) if self.text is None else settings

    async def reload(self, reload_peer: Callable[[], Awaitable[str]]) -> str:
        """Run a reload, which calls `load`, between two switches. Returns its refusal or ""."""
        async with self._switching:
            self._accepted = None
            await self._follow()
            refusal = await reload_peer()
            await self._record()
        if self.text is not None:
            log.info("revision %d runs: the local file gives only this host's keys", self.running.number)
        return refusal

    async def run(self) -> None:
        """Follow the ledger until cancelled. Without revisions it only waits."""
        await self._wake.wait()  # the data folder is locked from then on
        while True:
            self._wake.clear()
            if not self._cluster.state.revisions and not self._current.number:
                await self._wake.wait()
                continue
            async with self._switching:
                has_text = await self._follow()
                has_answered = await self._answer()
                if self._clock.now().boot >= self._record_boot:
                    await self._record()
                await self._prune()
            await wait_event(self._wake, REVIEW_EVERY_S if has_text and has_answered else RETRY_S)

    async def _follow(self) -> bool:
        """Switch to what is in force. False if its text could not be fetched."""
        revisions = self._cluster.state.revisions
        number, revision = base_of(revisions), in_force(revisions)
        # Until this process has joined, the state may be an old one that is being replayed.
        if number < self._current.number and not self._cluster.session:
            return True
        wanted = replace(self._current, number=number, text_hash=revision.text_hash if revision else "")
        if wanted == self._current and not self.running.trouble:
            return True
        try:
            if revision and self._accepted and self._accepted[0] == revision.id:
                _, text, settings = self._accepted
            else:
                text = await self._texts.text(revision) if revision else None
                settings = await self._texts.load(text)
        except ConfigError as error:
            self._note_trouble(_cannot_run(number, _in_one_line(error)))
            return not isinstance(error, MissingTextError)
        self._use(settings)
        self._current, self.text, self._record_boot = wanted, text, 0.0
        self.running = RunningRevision(number=number if revision else 0)
        log.info("this peer runs %s", f"revision {number}" if revision else "its local file")
        return True

    async def _answer(self) -> bool:
        """Say whether this peer can run the proposed revision. False if that must be tried again."""
        revisions = self._cluster.state.revisions
        if pending(revisions) is None:
            self._accepted = None
        revision = to_answer(revisions, self._settings().me)
        if revision is None or not self._cluster.session:
            return True
        if self._asked[0] != revision.id:
            self._asked = (revision.id, self._clock.now().boot)
        try:
            if self._accepted is None or self._accepted[0] != revision.id:
                text = None if revision.is_release else await self._texts.text(revision)
                self._accepted = (revision.id, text, await self._texts.accept(text))
            new = self._accepted[2]
            answer = PeerAnswer(notify=await _channels_to_notify(self._settings(), new))
        except ConfigError as error:
            if isinstance(error, MissingTextError) and self._clock.now().boot < self._asked[1] + FETCH_FOR_S:
                return False
            answer = PeerAnswer(lacks=_in_one_line(error))
        except Exception:  # a text that trips a bug must not stop every peer that checks it
            log.exception("internal error while checking revision %d", revision.number)
            answer = PeerAnswer(lacks="checking it failed, see the log of this peer")
        outcome = await self._cluster.submit(AnswerRevision(number=revision.number, answer=answer))
        return outcome is not None and outcome.ok

    async def _record(self) -> None:
        """Store what runs, also into a data folder that was deleted, and report overridden edits."""
        if self.running.trouble or not (self._current.number or self._had_revision):
            return
        current = replace(self._current, token_hashes=tuple(map(_token_hash, self._settings().http.tokens)))
        try:
            self._current, overridden = await self._texts.record(current, self.text)
        except ConfigError as error:
            log.warning(
                "a restart without quorum would not find revision %d: %s", self._current.number, error
            )
            return
        self._record_boot = self._clock.now().boot + RECORD_EVERY_S
        before, self.running = self.running, replace(self.running, overridden=overridden)
        if overridden and self.running != before:
            log.warning("%s", self.running.warning)

    async def _prune(self) -> None:
        if self._cluster.session:
            revisions = self._cluster.state.revisions or ()
            kept = {one.text_hash for one in revisions if one.stage is not RevisionStage.REFUSED}
            await self._texts.prune({*kept, self._current.text_hash, self._current.local_hash})

    def _note_trouble(self, trouble: str) -> None:
        before, self.running = self.running, replace(self.running, trouble=trouble)
        if self.running != before:
            log.error("%s", self.running.warning)
