"""One service of the configuration. A change is answered when its revision is in force.

The ledger takes one revision at a time, so requests queue at each peer. The first in the queue makes the next
revision, and takes along those behind it that concern other services. Invariant: a request is refused for its
content only when it is tried alone, so it never gets the error of another.

A revision that loses against another peer's is worked out again from the new text. All requests are
idempotent, so a client may repeat them anywhere.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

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
    by_id,
    in_force,
    pending,
)
from watchtower.core.revisions.editing import (
    ChangeBody,
    Editor,
    ServiceDraft,
    ServiceEntry,
    ServiceKeys,
)
from watchtower.core.revisions.service_keys import merging, replacing, still_needed
from watchtower.core.rules.access import Knowledge
from watchtower.core.rules.response_status import unchecked_status_warning
from watchtower.core.status import Snapshot
from watchtower.core.values import NAME
from watchtower.core.versions import SHARED_REVISIONS_SINCE
from watchtower.errors import ConfigError, UnconfirmedError
from watchtower.web.api.revisions import CONFIG, ConfigApi, RevisionDoc, revision_doc
from watchtower.web.auth import Access, Denied, Scope, author
from watchtower.web.routes import (
    BadBody,
    BadQuery,
    Control,
    HttpError,
    NotFound,
    Param,
    Resource,
    ShortText,
    json_body,
    json_response,
    route,
)

SERVICE: Final = CONFIG + "/services/{name}"
SERVICE_BYTES_MAX: Final = 1_048_576
"""A request body of 64 KiB is escaped, and a form sends it twice."""
WAITING_MAX: Final = 100
TURN_WITHIN_S: Final = 120.0
OUTCOME_WITHIN_S: Final = 100.0
"""The peers have a minute to accept a revision, and half a minute to announce it."""
_POLL_S: Final = 0.05
_DEADLINE_EVERY_S: Final = 1.0
_DEPTH_MAX: Final = 8
_TOO_DEEP: Final = f"the keys are nested more than {_DEPTH_MAX} levels deep"
_DRY_RUN: Final = Param("dry_run", "The same as in the body.", bool)
_ERRORS: Final = (409, 412)
_OVERRIDES_FILES: Final = (
    "a revision overrides the local files, so editing them has no effect. "
    "`watchtower config pull` writes it into a file. `watchtower config use-files` "
    "returns to them, without this change"
)

_Edit = Callable[[ServiceEntry | None], ServiceKeys | None]
"""From a service as it is, the keys to set in it; None to remove it."""


class RemovalBody(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """With `dry_run`, every peer checks the change, but it is not applied."""

    author: ShortText = ""
    dry_run: bool = False


class ServiceBody(RemovalBody, frozen=True, kw_only=True):
    """The `keys` of a service, as in the file. With `dry_run` they are checked, but not applied."""

    keys: ServiceKeys


class ServiceOutcome(Struct, frozen=True):
    """The service after a request; null if there is none. `revision` is null if nothing was applied.

    Its `by` and `summary` are those of this request, even if others share it.
    """

    service: ServiceEntry | None
    changes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    revision: RevisionDoc | None = None


@dataclass(eq=False)
class _Waiting:
    """A request in the queue. It joins a revision of at most `shares_max` changes."""

    request: web.Request
    name: str
    body: RemovalBody
    edit: _Edit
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
    """A request with its service as it was. `draft` includes the changes that are before it."""

    waiting: _Waiting
    old: ServiceEntry | None
    draft: ServiceDraft

    @property
    def share(self) -> Share:
        by = author(self.waiting.request, self.waiting.body.author)
        return Share(by, self.waiting.name, clean("; ".join(self.draft.changes), SHARE_TEXT_MAX))


class _CannotRunError(ConfigError):
    """Another peer has refused the text."""


class ServiceConfigApi(Resource):
    """Handlers for the entry of one service."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], control: Control, config: ConfigApi, access: Access
    ) -> None:
        super().__init__(snapshot, control)
        self._config = config
        self._access = access
        self._queue = list[_Waiting]()

    @route("GET", SERVICE, Scope.ADMIN, ServiceEntry, errors=(409,))
    async def get_entry(self, request: web.Request) -> web.Response:
        """The keys of a service as they are written, with placeholders for secrets, and its `ETag`."""
        with self._config.editor() as editor:
            entry = _existing(request, await editor.entry(_name(request)))
        return _response(entry, entry)

    @route(
        "PUT",
        SERVICE,
        Scope.ADMIN,
        ServiceOutcome,
        body=ServiceBody,
        also=(201,),
        errors=_ERRORS,
        query=(_DRY_RUN,),
        bytes_max=SERVICE_BYTES_MAX,
    )
    async def put_entry(self, request: web.Request) -> web.Response:
        """Add a service, or replace its keys. Takes `If-Match` and `If-None-Match`."""
        body = await _body(request)
        return await self._change(request, body, lambda old: replacing(old.keys if old else {}, body.keys))

    @route(
        "PATCH",
        SERVICE,
        Scope.ADMIN,
        ServiceOutcome,
        body=ServiceBody,
        errors=_ERRORS,
        query=(_DRY_RUN,),
        bytes_max=SERVICE_BYTES_MAX,
    )
    async def patch_entry(self, request: web.Request) -> web.Response:
        """Set some keys of a service. Null removes a key, and `enabled: false` pauses. Takes `If-Match`."""
        body = await _body(request)
        return await self._change(request, body, lambda old: merging(_existing(request, old).keys, body.keys))

    @route(
        "DELETE", SERVICE, Scope.ADMIN, ServiceOutcome, body=RemovalBody, errors=_ERRORS, query=(_DRY_RUN,)
    )
    async def delete_entry(self, request: web.Request) -> web.Response:
        """Remove a service, if it exists. Takes `If-Match`."""
        return await self._change(request, await json_body(request, RemovalBody), lambda _: None)

    async def _change(self, request: web.Request, body: RemovalBody, edit: _Edit) -> web.Response:
        name = _name(request)
        # Whoever guesses this parameter must not get a real change.
        if request.query.get(_DRY_RUN.name, "false").lower() not in ("false", "0", "no"):
            body = replace(body, dry_run=True)
        await self._require_writable()
        if len(self._queue) > WAITING_MAX:
            raise _busy()
        deadline_s = asyncio.get_running_loop().time() + TURN_WITHIN_S
        own = _Waiting(request, name, body, edit, deadline_s, 1 if body.dry_run else SHARES_MAX)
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
            await asyncio.sleep(_POLL_S)  # noqa: TID251 - a snapshot has no event
        self._access.admit(first.request, Scope.ADMIN)  # a revision may have revoked the token meanwhile
        # A new cluster compares the hash of the whole file for its first moments.
        state, own = snap.state, ("", snap.settings.config_hash, snap.settings.file_hash)
        if not in_force(state.revisions) and state.config.hash not in own:
            detail = "the local file of this peer is not the one in force: send it to another peer"
            raise HttpError(503, "file differs", detail)
        return base_of(state.revisions)

    def _is_outdated(self, base: int) -> bool:
        revisions = self._snapshot().state.revisions
        return pending(revisions) is not None or base_of(revisions) != base

    async def _attempt(self, first: _Waiting, batch: list[_Drafted], editor: Editor, base: int) -> None:
        """Fill `batch` and answer it. Raises ConfigError if it is invalid, or another revision came first."""
        old = await editor.entry(first.name)
        drafted = await self._drafted(first, old, editor, None)
        if drafted is None:
            first.answer = _response(ServiceOutcome(old), old)
            return
        warnings = () if in_force(self._snapshot().state.revisions) else (_OVERRIDES_FILES,)
        if first.body.dry_run:
            plan = await editor.plan(ChangeBody(text=drafted.draft.text, base=base))
            if plan.refusal:
                raise ConfigError(plan.refusal)
            first.answer = _response(
                ServiceOutcome(old, drafted.draft.changes, warnings + plan.warnings), old
            )
            return
        batch.append(drafted)
        if self._snapshot().state.gate >= SHARED_REVISIONS_SINCE:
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
            one.waiting.answer = _success(one, snap, revision, warnings)

    async def _take_along(self, batch: list[_Drafted], editor: Editor, base: int) -> None:
        """Add the requests that can share a revision. The others get their answers in their own turns."""
        names, shares_max = {batch[0].waiting.name}, batch[0].waiting.shares_max
        for one in self._queue[1:]:
            is_next_of_its_name = one.name not in names
            names.add(one.name)
            has_room = len(batch) < min(shares_max, one.shares_max)
            if one.answer is not None or one.has_given_up or not (is_next_of_its_name and has_room):
                continue
            if self._is_outdated(base):
                return
            one.is_taken = True
            with suppress(Denied, HttpError, ConfigError):
                self._access.admit(one.request, Scope.ADMIN)
                if drafted := await self._drafted(one, await editor.entry(one.name), editor, batch[-1].draft):
                    batch.append(drafted)
                    shares_max = min(shares_max, one.shares_max)

    async def _drafted(
        self, waiting: _Waiting, old: ServiceEntry | None, editor: Editor, after: ServiceDraft | None
    ) -> _Drafted | None:
        """None if nothing would change. As RFC 9110 allows, that succeeds whatever the conditions are."""
        keys = waiting.edit(old)
        if keys == ({} if old else None):
            return None
        if keys is None and (dependents := await editor.dependents(waiting.name, after)):
            raise HttpError(409, "still needed", still_needed(dependents))
        draft = await editor.with_service(waiting.name, keys, after)
        if draft.entry == old:  # a secret that is sent again differs from its placeholder
            return None
        _check_conditions(waiting.request, old)
        await self._config.validate(ChangeBody(text=draft.text))
        return _Drafted(waiting, old, draft)

    async def _applied(self, revision: Revision) -> Revision:
        """Wait until this peer runs the revision. Raises _CannotRunError, or HttpError on other failures."""
        with suppress(TimeoutError):
            async with asyncio.timeout(OUTCOME_WITHIN_S):
                while True:
                    snap = self._snapshot()
                    revision = by_id(snap.state.revisions, revision.id) or revision
                    if revision.stage is RevisionStage.REFUSED:
                        raise _refusal(revision)
                    if snap.revision.number >= revision.number or not snap.cluster.can_write:
                        break
                    await asyncio.sleep(_POLL_S)  # noqa: TID251 - a snapshot has no event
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
    named = [one for one in batch if re.search(rf"services\.{re.escape(one.name)}(?![\w-])", refusal)]
    for one in named or batch:
        one.shares_max = 1 if named else (len(batch) + 1) // 2


def _fail(batch: list[_Drafted], error: HttpError) -> None:
    for one in batch:
        one.waiting.answer = error


def _success(one: _Drafted, snap: Snapshot, revision: Revision, warnings: tuple[str, ...]) -> web.Response:
    if (service := snap.settings.services.get(one.waiting.name)) and (
        warning := unchecked_status_warning(service)
    ):
        warnings += (warning,)
    if revision.shares:
        revision = replace(revision, by=one.share.by, summary=one.share.summary)
    outcome = ServiceOutcome(one.draft.entry, one.draft.changes, warnings, revision_doc(snap, revision))
    return _response(outcome, one.draft.entry, 200 if one.old else 201)


def _authors(shares: tuple[Share, ...]) -> str:
    """As many of the authors as fit into the place of one."""
    names = list(dict.fromkeys(one.by for one in shares))
    texts = (listed(names, count) for count in range(len(names), 0, -1))
    return next((text for text in texts if len(text) <= AUTHOR_MAX), f"{len(names)} authors")


def _name(request: web.Request) -> str:
    if not NAME.fullmatch(name := request.match_info["name"]):
        raise BadQuery(f"the name of a service must match {NAME.pattern}")
    return name


async def _body(request: web.Request) -> ServiceBody:
    try:
        body = await json_body(request, ServiceBody)
        return replace(body, keys=_as_written(body.keys))
    except RecursionError:
        raise BadBody(_TOO_DEEP) from None


def _as_written(value: Any, depth: int = 0) -> Any:
    """A JSON value with every scalar as text, and "" for null. Raises BadBody."""
    if depth > _DEPTH_MAX:
        raise BadBody(_TOO_DEEP)
    if isinstance(value, dict):
        return {key: _as_written(one, depth + 1) for key, one in value.items()}
    if isinstance(value, list):
        return [_as_written(one, depth + 1) for one in value]
    if isinstance(value, bool):
        return str(value).lower()
    return "" if value is None else str(value)


def _existing(request: web.Request, entry: ServiceEntry | None) -> ServiceEntry:
    if entry is None:
        raise NotFound(f"the configuration has no service {_name(request)}")
    return entry


def _check_conditions(request: web.Request, entry: ServiceEntry | None) -> None:
    def matches(header: str) -> bool:
        # A proxy that compresses turns "tag" into W/"tag" or "tag-gzip", and a shell drops the quotes.
        sent = ",".join(request.headers.getall(header, ())).split(",")
        tags = (one.strip().removeprefix("W/").strip('"').partition("-")[0] for one in sent)
        return entry is not None and any(tag in ("*", entry.etag) for tag in tags)

    if "If-Match" in request.headers and not matches("If-Match"):
        what = "has changed since you read it: read it again" if entry else "does not exist"
        raise HttpError(412, "changed", f"{_name(request)} {what}")
    if matches("If-None-Match"):
        raise HttpError(412, "exists", f"{_name(request)} already exists with different keys")


def _busy() -> HttpError:
    return HttpError(503, "too busy", "other changes are ahead of this one: try again")


def _response(doc: Struct, entry: ServiceEntry | None, status: int = 200) -> web.Response:
    response = json_response(doc, status=status)
    response.etag = entry.etag if entry else None
    return response
