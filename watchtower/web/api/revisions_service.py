"""The routes that change one service of the configuration, or all services of a source."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from aiohttp import web
from msgspec import Struct
from msgspec.structs import asdict, replace

from watchtower.core.records.revisions import (
    in_force,
)
from watchtower.core.revisions.editing import (
    Editor,
    ServiceDraft,
    ServiceEntry,
    ServiceKeys,
    SyncReport,
    SyncRequest,
)
from watchtower.core.revisions.service_keys import merging, replacing, still_needed
from watchtower.core.settings import SERVICES_MAX
from watchtower.core.status import Snapshot
from watchtower.core.values import NAME
from watchtower.web.api.revisions import CONFIG, TEXT_BYTES_MAX, ConfigApi, RevisionDoc
from watchtower.web.api.revisions_queue import DRY_RUN, Edit, EditQueue
from watchtower.web.auth import Scope
from watchtower.web.routes import (
    BadBody,
    BadQuery,
    Control,
    HttpError,
    NotFound,
    Resource,
    ShortText,
    json_body,
    json_response,
    route,
)

SERVICE: Final = CONFIG + "/services/{name}"
SERVICE_BYTES_MAX: Final = 1_048_576
"""A request body of 64 KiB is escaped, and a form sends it twice."""
SOURCE: Final = CONFIG + "/sources/{name}"
_DEPTH_MAX: Final = 8
_TOO_DEEP: Final = f"the keys are nested more than {_DEPTH_MAX} levels deep"
_ERRORS: Final = (409, 412)
_RUNS_FILES: Final = (
    "the peers run their local files, which a sync would override. "
    "Add --override-files, or write the services to a file that `include:` names"
)

_KeysToSet = Callable[[ServiceEntry | None], ServiceKeys | None]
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


class SyncBody(RemovalBody, frozen=True, kw_only=True):
    """All `services` of a source. `prune` removes its others. `override_files` allows the first revision.

    Services at or below one of `unconverted`, such as `shop.example.com/api`, are kept.
    `alternatives`: by service, its other names with their URLs.
    """

    services: dict[str, Any]
    unconverted: tuple[str, ...] = ()
    prune: bool = False
    override_files: bool = False
    alternatives: dict[str, dict[str, str]] = {}


class SyncOutcome(SyncReport, frozen=True):
    """The result of a sync. `gone`, `monitored_by` and `skipped` name the services that it left alone."""

    changes: tuple[str, ...]
    warnings: tuple[str, ...]
    revision: RevisionDoc | None


class _ServiceEdit(Edit):
    def __init__(self, request: web.Request, keys_to_set: _KeysToSet) -> None:
        self.service = _name(request)
        self._request = request
        self._keys_to_set = keys_to_set
        self._old: ServiceEntry | None = None

    async def draft(self, editor: Editor, after: ServiceDraft | None) -> ServiceDraft | None:
        """As RFC 9110 allows, a request that changes nothing succeeds whatever its conditions are."""
        old = self._old = await editor.entry(self.service)
        keys = self._keys_to_set(old)
        if keys == ({} if old else None):
            return None
        if keys is None and (dependents := await editor.dependents(self.service, after)):
            raise HttpError(409, "still needed", still_needed(dependents))
        draft = await editor.with_service(self.service, keys, after)
        if draft.entry == old:  # a secret that is sent again differs from its placeholder
            return None
        _check_conditions(self._request, old)
        return draft

    def response(
        self, draft: ServiceDraft | None, warnings: tuple[str, ...], revision: RevisionDoc | None
    ) -> web.Response:
        entry = draft.entry if draft and revision else self._old
        outcome = ServiceOutcome(entry, draft.changes if draft else (), warnings, revision)
        return _response(outcome, entry, 201 if revision and not self._old else 200)


class _SourceEdit(Edit):
    _report: SyncReport

    def __init__(self, source: str, body: SyncBody, snapshot: Callable[[], Snapshot]) -> None:
        self._source = source
        self._body = body
        self._snapshot = snapshot

    async def draft(self, editor: Editor, _after: ServiceDraft | None) -> ServiceDraft | None:
        body = self._body
        # This is checked in each turn, because `config use-files` may have been ahead in the queue.
        if not body.override_files and not in_force(self._snapshot().state.revisions):
            raise HttpError(409, "local files", _RUNS_FILES)
        request = SyncRequest(self._source, body.services, body.unconverted, body.prune, body.alternatives)
        draft, self._report = await editor.with_source(request)
        return draft if draft.changes else None

    def response(
        self, draft: ServiceDraft | None, warnings: tuple[str, ...], revision: RevisionDoc | None
    ) -> web.Response:
        changes = draft.changes if draft else ()
        outcome = SyncOutcome(**asdict(self._report), changes=changes, warnings=warnings, revision=revision)
        return json_response(outcome)


class ServiceConfigApi(Resource):
    """Handlers for the entries of services."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], control: Control, config: ConfigApi, queue: EditQueue
    ) -> None:
        super().__init__(snapshot, control)
        self._config = config
        self._queue = queue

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
        query=(DRY_RUN,),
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
        query=(DRY_RUN,),
        bytes_max=SERVICE_BYTES_MAX,
    )
    async def patch_entry(self, request: web.Request) -> web.Response:
        """Set some keys of a service. Null removes a key, and `enabled: false` pauses. Takes `If-Match`."""
        body = await _body(request)
        return await self._change(request, body, lambda old: merging(_existing(request, old).keys, body.keys))

    @route("DELETE", SERVICE, Scope.ADMIN, ServiceOutcome, body=RemovalBody, errors=_ERRORS, query=(DRY_RUN,))
    async def delete_entry(self, request: web.Request) -> web.Response:
        """Remove a service, if it exists. Takes `If-Match`."""
        return await self._change(request, await json_body(request, RemovalBody), lambda _: None)

    @route(
        "PUT",
        SOURCE,
        Scope.ADMIN,
        SyncOutcome,
        body=SyncBody,
        errors=(409,),
        query=(DRY_RUN,),
        bytes_max=TEXT_BYTES_MAX,
    )
    async def sync_source(self, request: web.Request) -> web.Response:
        """Make the services of a source match `services`, in one revision."""
        body = await json_body(request, SyncBody)
        if not 1 <= len(body.services) <= SERVICES_MAX:
            raise BadBody(f"a sync takes 1 to {SERVICES_MAX:,} services, not {len(body.services):,}")
        edit = _SourceEdit(_name(request, "source"), body, self._snapshot)
        return await self._queue.submit(request, edit, body.author, dry_run=body.dry_run)

    async def _change(self, request: web.Request, body: RemovalBody, keys_to_set: _KeysToSet) -> web.Response:
        edit = _ServiceEdit(request, keys_to_set)
        return await self._queue.submit(request, edit, body.author, dry_run=body.dry_run)


def _name(request: web.Request, noun: str = "service") -> str:
    if not NAME.fullmatch(name := request.match_info["name"]):
        raise BadQuery(f"the name of a {noun} must match {NAME.pattern}")
    return name


async def _body(request: web.Request) -> ServiceBody:
    body = await json_body(request, ServiceBody)
    return replace(body, keys=_as_written(body.keys))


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


def _response(doc: Struct, entry: ServiceEntry | None, status: int = 200) -> web.Response:
    response = json_response(doc, status=status)
    response.etag = entry.etag if entry else None
    return response
