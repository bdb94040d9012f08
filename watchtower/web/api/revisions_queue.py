"""The queue of requests that edit services. A request is answered when its revision is in force.

The ledger takes one revision at a time, so requests queue at each peer. The first in the queue makes the next
revision, and takes along those behind it that concern other services. Invariant: a request is refused for its
content only when it is tried alone, so it never gets the error of another.

A revision that loses against another peer's is worked out again from the new text. All requests are
idempotent, so a client may repeat them anywhere.
"""

from __future__ import annotations

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.core.formatting import clean, listed
from watchtower.core.model import AUTHOR_MAX
from watchtower.core.records.revisions import (
    SHARE_TEXT_MAX,
    SHARES_MAX,
    Revision,
    RevisionStage,
    Share,
    base_of,
    in_force,
    pending,
)
from watchtower.core.revisions.editing import (
    ChangeBody,
    Editor,
    ServiceDraft,
)
from watchtower.core.rules.access import Knowledge
from watchtower.core.status import Snapshot
from watchtower.errors import ConfigError, UnconfirmedError
from watchtower.web.api.revisions import POLL_S, ConfigApi, RevisionDoc, revision_doc
from watchtower.web.auth import Access, Denied, Scope, author
from watchtower.web.routes import (
    Control,
    HttpError,
    Param,
    Resource,
)

WAITING_MAX: Final = 100
TURN_WITHIN_S: Final = 120.0
OUTCOME_WITHIN_S: Final = 100.0
"""The peers have a minute to accept a revision, and half a minute to announce it."""
_DEADLINE_EVERY_S: Final = 1.0
DRY_RUN: Final = Param("dry_run", "The same as in the body.", bool)
_OVERRIDES_FILES: Final = (
    "a revision overrides the local files, so editing them has no effect. "
    "`watchtower config pull` writes it into a file. `watchtower config use-files` "
    "returns to them, without this change"
)


class Edit(ABC):
    """What one request wants to change. Only an edit of one `service` can share a revision."""

    service = ""

    @abstractmethod
    async def draft(self, editor: Editor, after: ServiceDraft | None, /) -> ServiceDraft | None:
        """The text with this edit; None if nothing would change. Raises HttpError or ConfigError."""

    @abstractmethod
    def response(
        self, draft: ServiceDraft | None, warnings: tuple[str, ...], revision: RevisionDoc | None, /
    ) -> web.Response:
        """The answer for the latest draft. There is no `revision` if nothing was applied."""


@dataclass(eq=False)
class _Waiting:
    """A request in the queue. It joins a revision of at most `shares_max` changes."""

    request: web.Request
    edit: Edit
    author: str
    dry_run: bool
    deadline_s: float
    shares_max: int
    is_taken: bool = False
    """Whether the first request is working on it. It may then be applied, so it must not give up."""
    answer: web.Response | HttpError | None = None
    wake: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def has_given_up(self) -> bool:
        # A client that has left may have sent a newer change since, which this one must not overwrite.
        return self.request.transport is None or asyncio.get_running_loop().time() > self.deadline_s


class _Drafted(Struct, frozen=True):
    """A request with its `draft`, which includes the changes that are before it."""

    waiting: _Waiting
    draft: ServiceDraft

    @property
    def share(self) -> Share:
        by = author(self.waiting.request, self.waiting.author)
        return Share(by, self.waiting.edit.service, clean("; ".join(self.draft.changes), SHARE_TEXT_MAX))


class _CannotRunError(ConfigError):
    """Another peer has refused the text."""


class EditQueue(Resource):
    """Turns the edits that reach this peer into revisions."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], control: Control, config: ConfigApi, access: Access
    ) -> None:
        super().__init__(snapshot, control)
        self._config = config
        self._access = access
        self._queue = list[_Waiting]()

    async def submit(self, request: web.Request, edit: Edit, by: str, *, dry_run: bool) -> web.Response:
        """Wait for the outcome of an edit. Raises HttpError."""
        # Whoever guesses this parameter must not get a real change.
        dry_run |= request.query.get(DRY_RUN.name, "false").lower() not in ("false", "0", "no")
        await self._require_writable()
        if len(self._queue) > WAITING_MAX:
            raise _busy()
        deadline_s = asyncio.get_running_loop().time() + TURN_WITHIN_S
        shares_max = SHARES_MAX if edit.service and not dry_run else 1
        own = _Waiting(request, edit, by, dry_run, deadline_s, shares_max)
        self._queue.append(own)
        try:
            while own.answer is None:
                await (self._take_turn(own) if own is self._queue[0] else _wait(own))
        finally:
            self._queue.remove(own)
            if self._queue:
                self._queue[0].wake.set()
        if isinstance(own.answer, HttpError):
            raise own.answer
        return own.answer

    async def _take_turn(self, first: _Waiting) -> None:
        """Try once to make a revision. Requests that get no answer stay in the queue. Raises HttpError."""
        base = await self._next_base(first)
        batch: list[_Drafted] = []
        with self._config.editor() as editor:
            try:
                await self._attempt(first, batch, editor, base)
            except UnconfirmedError as error:
                _fail(batch, HttpError(503, "no majority", str(error)))
            except ConfigError as error:
                if self._is_outdated(base) and not isinstance(error, _CannotRunError):
                    # Many changes take longer to work out, and would always lose against single ones.
                    first.shares_max = ((len(batch) if batch[1:] else first.shares_max) + 1) // 2
                elif batch[1:]:
                    _separate([one.waiting for one in batch], str(error))
                else:
                    raise HttpError(409, "refused", error.summary) from None
            finally:
                for one in self._queue:
                    one.is_taken = False
                    one.wake.set()

    async def _next_base(self, first: _Waiting) -> int:
        """Wait until a revision can be proposed, and return the number that it is based on."""
        while True:
            await self._require_writable()
            if first.has_given_up:
                raise _busy()
            snap = self._snapshot()
            if not pending(snap.state.revisions) and self._control.knowledge() is not Knowledge.CHANGING:
                break
            await asyncio.sleep(POLL_S)  # noqa: TID251 - a snapshot has no event
        self._access.admit(first.request, Scope.ADMIN)  # a revision may have revoked the token meanwhile
        state, own = snap.state, ("", snap.settings.config_hash)
        if not in_force(state.revisions) and state.config.hash not in own:
            detail = "the local file of this peer is not the one in force: send it to another peer"
            raise HttpError(503, "file differs", detail)
        return base_of(state.revisions)

    def _is_outdated(self, base: int) -> bool:
        revisions = self._snapshot().state.revisions
        return pending(revisions) is not None or base_of(revisions) != base

    async def _attempt(self, first: _Waiting, batch: list[_Drafted], editor: Editor, base: int) -> None:
        """Fill `batch` and answer it. Raises ConfigError if it is invalid, or another revision came first."""
        drafted = await self._drafted(first, editor, None)
        if drafted is None:
            first.answer = first.edit.response(None, (), None)
            return
        warnings = () if in_force(self._snapshot().state.revisions) else (_OVERRIDES_FILES,)
        if first.dry_run:
            plan = await editor.plan(ChangeBody(text=drafted.draft.text, base=base))
            if plan.refusal:
                raise ConfigError(plan.refusal)
            first.answer = first.edit.response(drafted.draft, warnings + plan.warnings, None)
            return
        batch.append(drafted)
        await self._take_along(batch, editor, base)
        if any(one.waiting.request.transport is None for one in batch):
            return  # the next turn leaves out the change of the client that has left
        change, shares = ChangeBody(text=batch[-1].draft.text, base=base), tuple(one.share for one in batch)
        revision = await editor.propose(change, _authors(shares), shares=shares if shares[1:] else ())
        try:
            revision = await self._applied(revision)
        except HttpError as error:
            _fail(batch, error)
            return
        snap = self._snapshot()
        for one in batch:
            own = await editor.warnings_about(one.waiting.edit.service)
            one.waiting.answer = _success(one, snap, revision, warnings + own)

    async def _take_along(self, batch: list[_Drafted], editor: Editor, base: int) -> None:
        """Add the requests that can share a revision. The others get their answers in their own turns."""
        names, shares_max = {batch[0].waiting.edit.service}, batch[0].waiting.shares_max
        for one in self._queue[1:]:
            is_next_of_its_name = one.edit.service not in names
            names.add(one.edit.service)
            has_room = len(batch) < min(shares_max, one.shares_max)
            if one.answer is not None or one.has_given_up or not (is_next_of_its_name and has_room):
                continue
            if self._is_outdated(base):
                return
            one.is_taken = True
            with suppress(Denied, HttpError, ConfigError):
                self._access.admit(one.request, Scope.ADMIN)
                if drafted := await self._drafted(one, editor, batch[-1].draft):
                    batch.append(drafted)
                    shares_max = min(shares_max, one.shares_max)

    async def _drafted(
        self, waiting: _Waiting, editor: Editor, after: ServiceDraft | None
    ) -> _Drafted | None:
        draft = await waiting.edit.draft(editor, after)
        if draft is None:
            return None
        await self._config.validate(ChangeBody(text=draft.text))
        return _Drafted(waiting, draft)

    async def _applied(self, revision: Revision) -> Revision:
        """Wait until this peer runs the revision. Raises _CannotRunError, or HttpError on other failures."""
        revision = await self._config.outcome(revision, OUTCOME_WITHIN_S)
        if revision.stage is RevisionStage.REFUSED:
            raise _refusal(revision)
        if revision.stage is not RevisionStage.APPLIED:
            detail = f"no majority has decided on revision {revision.number} yet: repeat the request"
            raise HttpError(503, "not known", detail)
        return revision


async def _wait(waiting: _Waiting) -> None:
    """Wait until a request may have its answer or its turn. Raises HttpError."""
    if waiting.has_given_up and not waiting.is_taken:
        raise _busy()
    await wait_event(waiting.wake, _DEADLINE_EVERY_S)
    waiting.wake.clear()


def _refusal(revision: Revision) -> Exception:
    """A revision that has expired is not the fault of any of its changes, so it fails them all."""
    if any(one.lacks for one in revision.answers.values()):
        return _CannotRunError(revision.refusal)
    return HttpError(409, "refused", revision.refusal)


def _separate(batch: list[_Waiting], refusal: str) -> None:
    """Have the requests that the refusal names tried alone, or else all of them in halves."""
    named = [one for one in batch if re.search(rf"services\.{re.escape(one.edit.service)}(?![\w-])", refusal)]
    for one in named or batch:
        one.shares_max = 1 if named else (len(batch) + 1) // 2


def _fail(batch: list[_Drafted], error: HttpError) -> None:
    for one in batch:
        one.waiting.answer = error


def _success(one: _Drafted, snap: Snapshot, revision: Revision, warnings: tuple[str, ...]) -> web.Response:
    if revision.shares:
        revision = replace(revision, by=one.share.by, summary=one.share.summary)
    return one.waiting.edit.response(one.draft, warnings, revision_doc(snap, revision))


def _authors(shares: tuple[Share, ...]) -> str:
    """As many of the authors as fit into the place of one."""
    names = list(dict.fromkeys(one.by for one in shares))
    texts = (listed(names, count) for count in range(len(names), 0, -1))
    return next((text for text in texts if len(text) <= AUTHOR_MAX), f"{len(names)} authors")


def _busy() -> HttpError:
    return HttpError(503, "too busy", "other changes are ahead of this one: try again")
