"""One service of the configuration. Each change is a revision, and is answered when that is in force.

The ledger takes one revision at a time. Requests therefore queue at each peer, and one that loses against
another peer is worked out again from the new text. All are idempotent, so a client may repeat them anywhere.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.records.revisions import Revision, RevisionStage, base_of, by_id, in_force, pending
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
from watchtower.errors import ConfigError, UnconfirmedError
from watchtower.web.api.revisions import CONFIG, ConfigApi, RevisionDoc, revision_doc
from watchtower.web.auth import Access, Scope, author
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
    """The service after a request; null if there is none. `revision` is null if nothing was applied."""

    service: ServiceEntry | None
    changes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    revision: RevisionDoc | None = None


class ServiceConfigApi(Resource):
    """Handlers for the entry of one service."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], control: Control, config: ConfigApi, access: Access
    ) -> None:
        super().__init__(snapshot, control)
        self._config = config
        self._access = access
        self._queue = asyncio.Lock()
        self._waiting = 0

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
        _name(request)
        # Whoever guesses this parameter must not get a real change.
        if request.query.get(_DRY_RUN.name, "false").lower() not in ("false", "0", "no"):
            body = replace(body, dry_run=True)
        await self._require_writable()
        with self._config.editor() as editor:
            attempt = partial(self._attempt, request, body, edit, editor)
        async with self._turn() as deadline_s:
            while True:
                base = await self._next_base(request, deadline_s)
                try:
                    return await attempt(base)
                except UnconfirmedError as error:
                    raise HttpError(503, "no majority", str(error)) from None
                except ConfigError as error:
                    if not self._is_outdated(base):
                        raise HttpError(409, "refused", error.summary) from None

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[float]:
        """Wait for the earlier requests at this peer. Yields the loop's time at which to give up."""
        if self._waiting >= WAITING_MAX:
            raise _busy()
        deadline_s = asyncio.get_running_loop().time() + TURN_WITHIN_S
        self._waiting += 1
        try:
            async with asyncio.timeout_at(deadline_s):
                await self._queue.acquire()
        except TimeoutError:
            raise _busy() from None
        finally:
            self._waiting -= 1
        try:
            yield deadline_s
        finally:
            self._queue.release()

    async def _next_base(self, request: web.Request, deadline_s: float) -> int:
        """Wait until a revision can be proposed, and return the number that it is based on."""
        while True:
            await self._require_writable()
            # A client that has left may have sent a newer change since, which this one must not overwrite.
            if request.transport is None or asyncio.get_running_loop().time() > deadline_s:
                raise _busy()
            snap = self._snapshot()
            if not pending(snap.state.revisions) and self._control.knowledge() is not Knowledge.CHANGING:
                break
            await asyncio.sleep(_POLL_S)  # noqa: TID251 - a snapshot has no event
        self._access.admit(request, Scope.ADMIN)  # a revision may have revoked the token meanwhile
        # A new cluster compares the hash of the whole file for its first moments.
        state, own = snap.state, ("", snap.settings.config_hash, snap.settings.file_hash)
        if not in_force(state.revisions) and state.config.hash not in own:
            detail = "the local file of this peer is not the one in force: send it to another peer"
            raise HttpError(503, "file differs", detail)
        return base_of(state.revisions)

    def _is_outdated(self, base: int) -> bool:
        revisions = self._snapshot().state.revisions
        return pending(revisions) is not None or base_of(revisions) != base

    async def _attempt(
        self, request: web.Request, body: RemovalBody, edit: _Edit, editor: Editor, base: int
    ) -> web.Response:
        """Raises ConfigError if the change is invalid, or another revision has come first."""
        name = _name(request)
        old = await editor.entry(name)
        draft = await _draft(editor, name, old, edit(old))
        # As RFC 9110 allows, a request whose result is already there succeeds whatever its conditions are.
        if draft is None:
            return _response(ServiceOutcome(old), old)
        _check_conditions(request, old)
        change = ChangeBody(text=draft.text, base=base)
        await self._config.validate(change)
        warnings = [] if in_force(self._snapshot().state.revisions) else [_OVERRIDES_FILES]
        if body.dry_run:
            plan = await editor.plan(change)
            if plan.refusal:
                raise ConfigError(plan.refusal)
            return _response(ServiceOutcome(old, draft.changes, (*warnings, *plan.warnings)), old)
        revision = await self._applied(await editor.propose(change, author(request, body.author)))
        snap = self._snapshot()
        if (service := snap.settings.services.get(name)) and (warning := unchecked_status_warning(service)):
            warnings.append(warning)
        outcome = ServiceOutcome(draft.entry, draft.changes, tuple(warnings), revision_doc(snap, revision))
        return _response(outcome, draft.entry, 200 if old else 201)

    async def _applied(self, revision: Revision) -> Revision:
        """Wait until this peer runs the revision. Raises HttpError if it is refused or stays undecided."""
        with suppress(TimeoutError):
            async with asyncio.timeout(OUTCOME_WITHIN_S):
                while True:
                    snap = self._snapshot()
                    revision = by_id(snap.state.revisions, revision.id) or revision
                    if revision.stage is RevisionStage.REFUSED:
                        raise HttpError(409, "refused", revision.refusal)
                    if snap.revision.number >= revision.number or not snap.cluster.can_write:
                        break
                    await asyncio.sleep(_POLL_S)  # noqa: TID251 - a snapshot has no event
        if revision.stage is not RevisionStage.APPLIED:
            detail = f"no majority has decided on revision {revision.number} yet: repeat the request"
            raise HttpError(503, "not known", detail)
        return revision


async def _draft(
    editor: Editor, name: str, old: ServiceEntry | None, keys: ServiceKeys | None
) -> ServiceDraft | None:
    """None if nothing would change."""
    if keys == ({} if old else None):
        return None
    if keys is None and (dependents := await editor.dependents(name)):
        raise HttpError(409, "still needed", still_needed(dependents))
    draft = await editor.with_service(name, keys)
    # A secret that is sent again differs from its placeholder, but changes nothing.
    return None if draft.entry == old else draft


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
