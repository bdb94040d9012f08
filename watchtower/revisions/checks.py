"""Checks whether a peer can run a text: on this host, or as a dry run on all members.

A peer's reason to refuse a revision arises here. follower.py writes it to the log, and core/rollout.py then
refuses the revision for the whole cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from secrets import token_hex
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from watchtower.cluster.net.calls import Calls
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.revisions import Current
from watchtower.core.chaos.restores import revision_refusal
from watchtower.core.formatting import clean, listed
from watchtower.core.model import Result
from watchtower.core.records.revisions import (
    LACKS_MAX,
)
from watchtower.core.rules.access import AccessRules, new_grants
from watchtower.core.settings import (
    Settings,
    reload_refusal,
    sharing_services,
    waits_for_start,
)
from watchtower.errors import ConfigError
from watchtower.probes.permissions import missing_programs, unreadable_files
from watchtower.revisions import secret_files
from watchtower.revisions.host_file import HostFile, in_one_line
from watchtower.revisions.texts import PartRequest, RevisionTexts

CHECK_TIMEOUT_S: Final = 30.0
TRY_TIMEOUT_S: Final = 50.0


class _DryRunRequest(Struct, frozen=True, tag="check"):
    """A dry run of a text that the caller has ("" for the local file), with one probe of `service`."""

    text_hash: str
    service: str
    nonce: str = ""


class DryRun(Struct, frozen=True):
    """What a text would mean for one peer: who gains access, and which keys need a restart."""

    lacks: str = ""
    result: Result | None = None
    grants: tuple[str, ...] | None = None
    """This and `secrets` are None if there is a `result`, or the peer `lacks` something."""
    restart: tuple[str, ...] = ()
    secrets: secret_files.SecretsReport | None = None
    is_outdated: bool = False
    """Whether a local key or a logo has changed on its disk, so that even the same text has an effect."""


class RevisionChecks:
    """Loads and checks texts. A text of None means the local file. Methods raise ConfigError."""

    def __init__(
        self,
        file: HostFile,
        texts: RevisionTexts,
        settings: Callable[[], Settings],
        cluster: Cluster,
        calls: Calls,
    ) -> None:
        self._file = file
        self._texts = texts
        self._settings = settings
        self._started = replace(settings(), services={})
        self._me = settings().me
        self._cluster = cluster
        self._calls = calls
        self._parsing = asyncio.Lock()
        calls.handler = self._reply

    async def load(self, text: str | None, *, is_in_force: bool = False) -> Settings:
        """The settings that this peer would run."""
        async with self._parsing:  # a large text takes much memory
            new = await asyncio.to_thread(
                self._file.load, text, is_in_force=is_in_force, running=self._settings()
            )
        # Unlike a file, a revision is not empty by accident: its changes were confirmed.
        if refusal := reload_refusal(replace(self._settings(), services={}), new):
            raise ConfigError(refusal)
        return await asyncio.to_thread(sharing_services, self._settings(), new)

    async def rules(self, current: Current, text: str | None) -> AccessRules:
        """The access rules of a revision that this peer cannot run."""
        return await asyncio.to_thread(self._file.rules, current, text, self._settings())

    async def without_removed_tokens(self) -> Settings | None:
        """The running settings without the tokens that have left the local file; None if none has."""
        await asyncio.to_thread(self._file.end_removed_tokens)
        settings = self._file.without_ended_tokens(self._settings())
        return None if settings is self._settings() else settings

    async def accept(self, text: str | None) -> Settings:
        """Check a proposed text on this host and store it durably."""
        new = await self._load_proposed(text)
        if text is not None:
            await self._texts.keep(text)
        return new

    async def _load_proposed(self, text: str | None) -> Settings:
        """Like `load`, but also refuse a text that newly names a missing program or certificate."""
        running, new = self._settings(), await self.load(text)
        if refusal := revision_refusal(self._cluster.state, running, new):
            raise ConfigError(refusal)

        def newly_missing() -> list[str]:
            changed = {
                name: one for name, one in new.services.items() if one is not running.services.get(name)
            }
            before = {name: running.services[name] for name in changed if name in running.services}
            sides = replace(running, services=before), replace(new, services=changed)
            now, then = ({*missing_programs(one), *unreadable_files(one)} for one in sides)
            return sorted(then - now)

        if text is not None and (missing := await asyncio.to_thread(newly_missing)):
            raise ConfigError(listed(missing, 3))
        return new

    # ---- Dry runs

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

    async def _ask_all(self, text: str | None, service: str) -> dict[str, DryRun | None]:
        state = self._cluster.state
        with self._texts.offering(text) as text_hash:
            request = _DryRunRequest(text_hash, service, token_hex(16))
            answers = await asyncio.gather(*(self._ask(peer, request) for peer in state.members))
        return dict(zip(state.members, answers, strict=True))

    async def _ask(self, peer: str, request: _DryRunRequest) -> DryRun | None:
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
        request: PartRequest | _DryRunRequest = msgspec.json.decode(body, type=PartRequest | _DryRunRequest)
        if isinstance(request, _DryRunRequest):
            return msgspec.json.encode(await self._dry_run(peer, request))
        return await self._texts.part(request)

    async def _dry_run(self, caller: str, request: _DryRunRequest) -> DryRun:
        try:
            text = await self._texts.fetch(request.text_hash, caller) if request.text_hash else None
            new = await self._load_proposed(text)
        except ConfigError as error:
            return DryRun(in_one_line(error))
        if not request.service:
            grants = tuple(new_grants(self._settings().http, new.http))
            secrets = secret_files.report(self._settings(), new, request.nonce) if request.nonce else None
            return DryRun(
                grants=grants,
                restart=waits_for_start(self._started, new),
                secrets=secrets,
                is_outdated=_from_disk(new) != _from_disk(self._settings()),
            )
        service = next((one for one in new.allowed_for(self._me) if one.name == request.service), None)
        if service is None:
            return DryRun("it does not probe this service")
        from watchtower.probes.once import probe_once  # noqa: PLC0415 - a peer with workers saves this memory

        try:
            async with asyncio.timeout(TRY_TIMEOUT_S):
                return DryRun(result=replace(await probe_once(service), facts={}))
        except TimeoutError:
            return DryRun(f"the probe takes longer than {TRY_TIMEOUT_S:.0f} s")


def _from_disk(settings: Settings) -> object:
    return settings.cluster.peers, settings.probe, settings.history, settings.status_pages
