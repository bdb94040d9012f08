"""What all handlers share: route declarations, errors, responses, and parsing of queries and bodies.

A handler is a method with `@route`. Its docstring is its summary in docs/reference/http.md. It returns a
Struct, which is sent as JSON, or a complete response, and it refuses a request by raising HttpError.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final, TypeVar, get_type_hints

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from watchtower.core import upgrade
from watchtower.core.commands import Answer, Command
from watchtower.core.dependencies.inferred import Inferences
from watchtower.core.diagnostics.doctor import Examiner
from watchtower.core.formatting import clean
from watchtower.core.records.prometheus import Alert
from watchtower.core.revisions.editing import Editor
from watchtower.core.rules.access import HostToken, Knowledge
from watchtower.core.settings import Channel
from watchtower.core.status import Snapshot, Submit
from watchtower.core.verdicts.selfcheck import JOINING
from watchtower.core.view import clock_error_s, is_clock_off
from watchtower.web.auth import ALERTMANAGER_PATH, Scope

NAME: Final = r"{name:(?:peer/)?[^/]+}"
"""A service name in a path: the reserved prefix `peer/` is the only slash that may be in it."""
JSON: Final = "application/json; charset=utf-8"
COMPRESS_IN_THREAD_BYTES: Final = 32_768
BODY_BYTES_MAX: Final = 32_768
"""This fits the longest post. A character takes up to 12 bytes in a form, or escaped in JSON."""
GATE_S: Final = 8.0
GATE_STEP_S: Final = 0.05
BODY_S: Final = 30.0
PROPOSE_S: Final = 5.0
NOT_KNOWN: Final = "not known"
CLOCK_IS_OFF: Final = "clock is off"
PAGE_MAX: Final = 200

Content = type[Struct] | type[list[Any]] | str
"""A document, a list of documents, or a media type."""
ShortText = Annotated[str, Meta(max_length=200)]
LongText = Annotated[str, Meta(max_length=500)]
Positive = Annotated[int, Meta(ge=1)]
_Body = TypeVar("_Body", bound=Struct)
_Handler = TypeVar("_Handler", bound=Callable[..., Awaitable[Struct | web.StreamResponse]])


class Param(Struct, frozen=True):
    """A parameter of the query, for the OpenAPI document. A list type means that it may be repeated."""

    name: str
    help: str
    type: Any = str
    example: object = None
    is_required: bool = False


CURSOR: Final = Param("cursor", "The `next` value of the previous page.")
LIMIT: Final = Param("limit", f"By default 50; at most {PAGE_MAX} are returned.", Positive)


class Route(Struct, frozen=True, kw_only=True):
    """A declaration made with `route`, bound to its handler."""

    method: str
    path: str
    scope: Scope | None
    summary: str
    answer: Content
    status: int
    query: tuple[Param, ...]
    body: Content
    also: tuple[int, ...]
    errors: tuple[int, ...]
    is_priority: bool
    bytes_max: int
    handler: Callable[[web.Request], Awaitable[Struct | web.StreamResponse]]


def route(
    method: str,
    path: str,
    scope: Scope | None,
    answer: Content = "",
    *,
    status: int = 200,
    query: tuple[Param, ...] = (),
    body: Content = "",
    also: tuple[int, ...] = (),
    errors: tuple[int, ...] = (),
    is_priority: bool = False,
    bytes_max: int = BODY_BYTES_MAX,
) -> Callable[[_Handler], _Handler]:
    """Declare a method as the handler of a path.

    Args:
        method: GET includes HEAD.
        path: Relative to `http.base_path`.
        scope: What the caller needs; None if the path is open to everybody.
        answer: The document or media type of the response; by default the handler's return type.
        status: The status that a returned Struct is sent with.
        query: The parameters that the handler reads.
        body: The document or media type that the handler reads.
        also: Further statuses that come with the same kind of answer, and 304.
        errors: Statuses of the handler's HttpErrors. Implied are 400 and 503, 401 and 403 with a scope,
            and 404 with a parameter in the path.
        is_priority: The route is exempt from the limit on concurrent requests, and reads its own body.
        bytes_max: The largest body. It is read only after the caller is admitted.
    """

    def declare(handler: _Handler) -> _Handler:
        unbound = partial(
            Route,
            method=method,
            path=path,
            scope=scope,
            summary=handler.__doc__ or "",
            answer=answer or get_type_hints(handler)["return"],
            status=status,
            query=query,
            body=body,
            also=also,
            errors=errors,
            is_priority=is_priority,
            bytes_max=bytes_max,
        )
        vars(handler).setdefault("routes", []).insert(0, unbound)
        return handler

    return declare


def routes_of(resource: object) -> list[Route]:
    """The routes that the class of `resource` declares, in the order of the source."""
    return [
        unbound(handler=getattr(resource, name))
        for name, member in vars(type(resource)).items()
        for unbound in getattr(member, "routes", ())
    ]


async def _keep_nothing(_sent: dict[str, Alert]) -> bool:
    return True


async def _no_inferences() -> Inferences:
    return Inferences()


@dataclass(frozen=True, kw_only=True)
class Control:
    """The operations of a peer that handlers may call. A returned string is a refusal, "" means success.

    `probe_now` takes service names, `transfer` a peer name, `drain` seconds.
    """

    submit: Submit
    reload: Callable[[], Awaitable[str]]
    probe_now: Callable[[tuple[str, ...]], None]
    transfer: Callable[[str], Awaitable[str]]
    backup: Callable[[], Awaitable[bytes]]
    drain: Callable[[float], Awaitable[str]]
    undrain: Callable[[], Awaitable[str]]
    share_history: Callable[[bytes], Awaitable[bytes]] | None = None
    keep_alerts: Callable[[dict[str, Alert]], Awaitable[bool]] = _keep_nothing
    examiner: Examiner | None = None
    editor: Editor | None = None
    audit: Callable[[Snapshot], Struct] | None = None
    infer: Callable[[], Awaitable[Inferences]] = _no_inferences
    can_mention: Callable[[Channel], bool] = lambda _: False
    knowledge: Callable[[], Knowledge] = lambda: Knowledge.KNOWN
    is_last_resort: Callable[[], Awaitable[bool]] | None = None
    host_token: Callable[[], Awaitable[HostToken | None]] | None = None


async def await_gate(snapshot: Callable[[], Snapshot]) -> None:
    """A new cluster has a leader a moment before it takes writes, and Prometheus does not try again."""
    for _ in range(round(GATE_S / GATE_STEP_S)):
        snap = snapshot()
        if not snap.cluster.can_write or upgrade.write_refusal(snap.state, snap.view, snap.now) != JOINING:
            return
        await asyncio.sleep(GATE_STEP_S)  # noqa: TID251 - a snapshot has no event


class Resource:
    """Base of the handler classes that can change something."""

    def __init__(self, snapshot: Callable[[], Snapshot], control: Control) -> None:
        self._snapshot = snapshot
        self._control = control

    async def _require_writable(self) -> None:
        """Raises HttpError if a write should go to another peer."""
        snap = self._snapshot()
        if not snap.cluster.can_write:
            detail = "this peer has no majority and cannot write: send it to another peer"
            raise HttpError(503, "no majority", detail)
        if reason := upgrade.write_refusal(snap.state, snap.view, snap.now):
            raise HttpError(503, "not ready", reason)
        if is_clock_off(snap.view.me, snap.view):
            off_s = abs(clock_error_s(snap.view.me, snap.view))
            detail = f"the clock of this peer is off by {off_s:.0f} s: send it to another peer"
            raise HttpError(503, CLOCK_IS_OFF, detail)

    async def _propose(self, command: Command, error: str) -> Answer:
        """Propose a command once. Raises HttpError if it is refused or its outcome is unknown."""
        await self._require_writable()
        answer = await self._control.submit(command, timeout_s=PROPOSE_S)
        if answer is None:
            detail = "not confirmed in time, but it may have succeeded: check before you try again"
            raise HttpError(503, NOT_KNOWN, detail)
        if not answer.ok:
            raise HttpError(409, error, answer.reason)
        return answer


class Counters(Struct):
    """The server's own counters, exported by `/metrics`."""

    requests_total: int = 0
    refused_total: int = 0
    failed_total: int = 0
    crowded_out_total: int = 0


# Errors and responses


class ErrorDoc(Struct, frozen=True):
    """A refusal. `error` is a short code, `detail` says what to do.

    A refusal of access has `is_undecided`: true if this peer does not know the tokens yet.
    """

    error: str
    detail: str
    is_undecided: bool | UnsetType = UNSET


class HttpError(Exception):
    """Ends a request with an error response: `error` is a short code, `detail` says what to do."""

    def __init__(self, status: int, error: str, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.error = error
        self.detail = detail


class NotFound(HttpError):  # noqa: N818 - named after its response
    """The request names something that does not exist."""

    def __init__(self, detail: str) -> None:
        super().__init__(404, "not found", detail)


class BadQuery(HttpError):  # noqa: N818 - named after its response
    """A parameter of the query or the path is invalid."""

    def __init__(self, detail: str) -> None:
        super().__init__(400, "bad query", detail)


class BadBody(HttpError):  # noqa: N818 - named after its response
    """The request body is invalid."""

    def __init__(self, detail: str) -> None:
        super().__init__(400, "bad body", detail)


def json_response(doc: Any, *, status: int = 200, content_type: str = "application/json") -> web.Response:
    """`doc` as JSON, not to be cached."""
    return web.Response(
        body=msgspec.json.encode(doc),
        status=status,
        content_type=content_type,
        headers={"Cache-Control": "no-store"},
    )


def large_response(body: bytes, content_type: str, headers: dict[str, str] | None = None) -> web.Response:
    """A body that grows with the number of services; compressed if the client accepts that."""
    response = web.Response(
        body=body,
        headers={"Content-Type": content_type, **(headers or {"Cache-Control": "no-store"})},
        zlib_executor_size=COMPRESS_IN_THREAD_BYTES,
    )
    response.enable_compression()
    return response


def is_text_error(method: str, path: str, status: int) -> bool:
    """True where Alertmanager's API describes an error as a JSON string. amtool reads no other form."""
    return path.startswith(ALERTMANAGER_PATH) and (status in (400, 500) or (method, status) == ("POST", 404))


def error_response(
    status: int, error: str, detail: str, headers: dict[str, str] | None = None
) -> web.Response:
    """The JSON form of every error."""
    response = json_response(ErrorDoc(error, detail), status=status)
    response.headers.update(headers or {})
    return response


# Queries and bodies


def whole_number(text: str) -> int | None:
    """The value of up to 15 ASCII digits; None for any other text."""
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 15 else None


def parse_number(text: str, name: str) -> int:
    """The value of the parameter `name`. Raises BadQuery."""
    number = whole_number(text)
    if number is None:
        raise BadQuery(f"{name} must be a whole number")
    return number


def page_size(text: str) -> int:
    """The `limit` of a query, at most PAGE_MAX; 50 when there is none. Raises BadQuery."""
    return limit_of(text, PAGE_MAX) if text else 50


def limit_of(text: str, most: int) -> int:
    """An explicit `limit`, capped at `most`. Raises BadQuery."""
    number = parse_number(text, "limit")
    if number < 1:
        raise BadQuery("limit must be at least 1")
    return min(number, most)


async def receive_body(request: web.Request) -> None:
    """Buffer the whole body, so that `post` and `read` do not wait. Raises as `reading_body` does."""
    async with reading_body("the body cannot be read: a form must be UTF-8 and match its Content-Type"):
        # `post` first: a multipart body can be read only once.
        await request.post()
        await request.read()


@asynccontextmanager
async def reading_body(detail: str) -> AsyncIterator[None]:
    """Turn a slow body into HTTPRequestTimeout, and an unreadable one into BadBody."""
    try:
        async with asyncio.timeout(BODY_S):
            yield
    except TimeoutError:
        raise web.HTTPRequestTimeout from None
    except web.HTTPException:
        raise
    except Exception as error:  # aiohttp raises many types for a malformed body
        raise BadBody(detail) from error


async def json_body(request: web.Request, kind: type[_Body]) -> _Body:
    """Decode the body as `kind`; an empty body counts as `{}`. Raises BadBody."""
    fields = ", ".join(kind.__struct_encode_fields__)
    if request.content_type == "multipart/form-data":
        raise BadBody(f"the body must be a JSON object with {fields}, not a form")
    try:
        return msgspec.json.decode(await request.read() or b"{}", type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        # The error may quote the request, for example an unknown key.
        raise BadBody(f"the body must be a JSON object with {fields}: {clean(str(error))}") from None
    except RecursionError:
        raise BadBody("the body is nested too deeply") from None
