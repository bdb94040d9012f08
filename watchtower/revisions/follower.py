"""Compares the ledger with what this peer runs: answers a proposed revision, and switches to one in force."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final, Protocol

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.revisions import Current
from watchtower.core.commands import AnswerRevision
from watchtower.core.model import State
from watchtower.core.records.oncall import Swaps
from watchtower.core.records.revisions import (
    PeerAnswer,
    Revision,
    RevisionStage,
    base_of,
    in_force,
    pending,
    to_answer,
)
from watchtower.core.revisions.rerouting import channels_to_notify, rerouted
from watchtower.core.rules.access import AccessRules, Knowledge, grant_hashes, under_rules
from watchtower.core.settings import Settings, sharing_services
from watchtower.core.status import Clock, RunningRevision
from watchtower.errors import ConfigError
from watchtower.revisions.host_file import HostFile, Start, cannot_run, in_one_line
from watchtower.revisions.texts import RETRY_S, MissingTextError

log = logging.getLogger(__name__)

FETCH_FOR_S: Final = 10.0
"""A peer that cannot get a proposed text for this long refuses the revision."""
REVIEW_EVERY_S: Final = 30.0
RECORD_EVERY_S: Final = 300.0
"""Looking for local edits reads the file and its includes."""

_COMPARED_AT_ONCE: Final = 100


class Texts(Protocol):
    """The part of `RevisionTexts` that the follower uses. The simulation replaces it."""

    async def text(self, revision: Revision | None) -> str:
        """The text of a revision."""

    async def keep(self, text: str) -> None:
        """Store a text."""

    async def record(self, current: Current, text: str | None) -> tuple[Current, tuple[str, ...]]:
        """Store what to start with, and find the overridden local edits."""

    async def prune(self, kept: Collection[str]) -> None:
        """Remove the other texts."""


class Checks(Protocol):
    """The part of `RevisionChecks` that the follower uses. The simulation replaces it."""

    async def load(self, text: str | None, *, is_in_force: bool) -> Settings:
        """The settings that this peer would run."""

    async def rules(self, current: Current, text: str | None) -> AccessRules:
        """The access rules of a revision that this peer cannot run."""

    async def without_removed_tokens(self) -> Settings | None:
        """The running settings without the tokens that have left the local file; None if none has."""

    async def accept(self, text: str | None) -> Settings:
        """Check a proposed text and store it."""


async def _channels_to_notify(old: Settings, new: Settings, swaps: Swaps, at_wall: float) -> tuple[str, ...]:
    """Compare the routing in steps, because many routes and thousands of services take seconds."""
    steps = []
    for step in rerouted(old, new):
        steps.append(step)
        if len(steps) % _COMPARED_AT_ONCE == 0:
            await asyncio.sleep(0)  # noqa: TID251 - only lets the other tasks run
    return channels_to_notify(old, new, swaps, at_wall, steps)


class RevisionFollower:
    """Answers proposed revisions and runs the one in force. `text` is what runs; None for the local file."""

    def __init__(
        self,
        start: Start,
        texts: Texts,
        checks: Checks,
        cluster: Cluster,
        clock: Clock,
        *,
        settings: Callable[[], Settings],
        use: Callable[[Settings], None],
        is_withdrawn: Callable[[Revision], bool],
    ) -> None:
        self._texts = texts
        self._checks = checks
        self._is_withdrawn = is_withdrawn
        self._cluster = cluster
        self._clock = clock
        self._settings = settings
        self._use = use
        self._current = start.current
        self._record_boot = 0.0
        self._had_revision = bool(start.current.latest[0])
        self._has_joined = False
        self._rules = start.rules
        self._seen: tuple[object, int] = (UNSET, 0)
        self._wake = asyncio.Event()
        self._switching = asyncio.Lock()
        self._accepted: tuple[str, str | None, Settings] | None = None
        self._asked: tuple[str, float] = ("", 0.0)
        self.changed = asyncio.Event()
        """This wakes `RevisionTexts.copy_history`, which runs separately so as not to delay a switch."""
        self.text = start.text
        self.running = RunningRevision(number=0 if start.text is None else start.current.number)
        self._note_trouble(start.trouble)

    def on_state(self, state: State) -> None:
        """Wake the loop if the revisions have changed, or this peer has joined."""
        self._has_joined |= bool(self._cluster.session)
        if state.revisions is not self._seen[0] or self._cluster.session != self._seen[1]:
            self._seen = (state.revisions, self._cluster.session)
            self._wake.set()
            self.changed.set()

    @property
    def has_ledger(self) -> bool:
        """Whether the ledger is usable. A peer that began empty replays old revisions until it joins."""
        return self._has_joined or self._had_revision or bool(self._cluster.had_ledger)

    def knowledge(self) -> Knowledge:
        """Whether the settings that run have the last access rules that this peer has heard of."""
        cluster = self._cluster
        if base_of(cluster.state.revisions) > self._current.latest[0]:
            return Knowledge.CHANGING
        if self.has_ledger:
            return Knowledge.KNOWN
        is_alone = len(self._settings().cluster.peers) == 1
        is_near = is_alone or cluster.had_ledger is None or cluster.status().can_write
        return Knowledge.JOINING if is_near else Knowledge.NO_LEDGER

    def load(self, file: HostFile) -> Settings:
        """The settings for a reload. Blocks."""
        settings = sharing_services(self._settings(), file.reload(self.text, self._settings()))
        return file.without_ended_tokens(under_rules(settings, self._rules)) if self._rules else settings

    async def reload(self, reload_peer: Callable[[], Awaitable[str]]) -> str:
        """Run a reload, which calls `load`, between two switches. Returns its refusal or "".

        Removed tokens end first, so that no error can keep them valid.
        """
        async with self._switching:
            self._accepted = None
            if settings := await self._checks.without_removed_tokens():
                with suppress(ConfigError):  # the reload then fails in the same way
                    self._use(settings)
            await self._follow()
            refusal = await reload_peer()
            unwritable = await self._record()
            if refusal or self.text is None:
                return refusal
            refusal = unwritable or self.running.overridden_text
            if refusal:
                ended = ", and the removed tokens have ended on it" if settings else ""
                refusal += f". This peer has read its own keys and secret files{ended}"
            self.running = replace(self.running, reload_error=refusal)
        if refusal:
            log.error("reload failed: %s", refusal)
        else:
            log.info("revision %d stays in force", self.running.number)
        return refusal

    async def run(self) -> None:
        """Follow the ledger until cancelled. Without revisions it only waits."""
        if not self._cluster.state.cluster:
            await self._wake.wait()  # the data folder is locked from then on
        while True:
            self._wake.clear()
            if not self._cluster.state.revisions and not self._current.latest[0]:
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
        if number < self._current.latest[0] and not self._cluster.session:
            return True
        wanted = replace(
            self._current, number=number, text_hash=revision.text_hash if revision else "", newer=None
        )
        if wanted == self._current and not self.running.trouble:
            return True
        text = None
        try:
            if revision and self._accepted and self._accepted[0] == revision.id:
                _, text, settings = self._accepted
            else:
                text = await self._texts.text(revision) if revision else None
                settings = await self._checks.load(text, is_in_force=True)
            self._use(settings)
        except ConfigError as error:
            self._note_trouble(cannot_run(number, in_one_line(error)))
            await self._follow_rules(wanted.latest, text)
            return not isinstance(error, MissingTextError)
        self._current, self.text, self._rules, self._record_boot = wanted, text, None, 0.0
        self.running = RunningRevision(
            number=number if revision else 0, reload_error=self.running.reload_error
        )
        log.info("this peer runs %s", f"revision {number}" if revision else "its local file")
        return True

    async def _follow_rules(self, wanted: tuple[int, str], text: str | None) -> None:
        """Take only the access rules from a revision, also for a restart without a majority."""
        is_new = wanted != (self._current.number, self._current.text_hash)
        current = replace(self._current, newer=wanted if is_new else None)
        self._rules = await self._checks.rules(current, text)
        if (settings := under_rules(self._settings(), self._rules)).http != self._settings().http:
            self._use(settings)
        if current != self._current:
            self._current, self._record_boot = current, 0.0
        if text is not None:
            with suppress(ConfigError):  # without the text, the peer starts with no access at all
                await self._texts.keep(text)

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
                self._accepted = (revision.id, text, await self._checks.accept(text))
                if local := revision.local_file:
                    with suppress(ConfigError):  # only `config diff` needs it
                        await self._texts.keep(await self._texts.text(local))
            new, swaps, now = self._accepted[2], self._cluster.state.swaps, self._clock.now()
            answer = PeerAnswer(notify=await _channels_to_notify(self._settings(), new, swaps, now.wall))
        except ConfigError as error:
            if isinstance(error, MissingTextError) and self._clock.now().boot < self._asked[1] + FETCH_FOR_S:
                return False
            answer = PeerAnswer(lacks=in_one_line(error))
        except Exception:  # a text that trips a bug must not stop every peer that checks it
            log.exception("internal error while checking revision %d", revision.number)
            answer = PeerAnswer(lacks="checking it failed, see the log of this peer")
        if self._is_withdrawn(revision):
            answer = PeerAnswer(lacks="the request for it has failed, so it is withdrawn")
        outcome = await self._cluster.submit(AnswerRevision(number=revision.number, answer=answer))
        return outcome is not None and outcome.ok

    async def _record(self) -> str:
        """Store what runs, also into a data folder that was deleted, and report overridden edits.

        Returns why that has failed, or "".
        """
        if not self.has_ledger or not (self._current.latest[0] or self._had_revision):
            return ""
        current = self._current
        if not self.running.trouble:
            current = replace(current, token_hashes=grant_hashes(self._settings().http))
        try:
            self._current, overridden = await self._texts.record(current, self.text)
        except ConfigError as error:
            log.warning(
                "a restart without a majority would not find revision %d: %s", self._current.number, error
            )
            return str(error)
        self._record_boot = self._clock.now().boot + RECORD_EVERY_S
        before = self.running
        self.running = replace(
            before, overridden=overridden, reload_error=before.reload_error if overridden else ""
        )
        if overridden and self.running != before:
            log.warning("%s", self.running.warning)
        return ""

    async def _prune(self) -> None:
        if self._cluster.session:
            revisions = self._cluster.state.revisions or ()
            kept = {
                text_hash
                for one in revisions
                if one.stage is not RevisionStage.REFUSED
                for text_hash in (one.text_hash, one.local_hash or "")
            }
            await self._texts.prune(
                {*kept, self._current.text_hash, self._current.local_hash, self._current.latest[1]}
            )

    def _note_trouble(self, trouble: str) -> None:
        before, self.running = self.running, replace(self.running, trouble=trouble)
        if self.running != before:
            log.error("%s", self.running.warning)
