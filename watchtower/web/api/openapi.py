"""The OpenAPI 3.1 document, generated from the declarations and types of the routes."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Final

import msgspec
from aiohttp import web
from msgspec import Struct

from watchtower.core.status import Snapshot
from watchtower.web.api.service_health import HEALTH_PATH
from watchtower.web.auth import Scope
from watchtower.web.routes import (
    JSON,
    Content,
    ErrorDoc,
    Param,
    Positive,
    Route,
    is_text_error,
    large_response,
    route,
)

_Json = dict[str, Any]
_Schemas = dict[object, _Json]
_MEDIA_TYPE: Final = re.compile(r"(?!text/html)[a-z]+/[\w.+-]+")
_VARIABLE: Final = re.compile(r"\{(\w+)(?::[^{}]*)?\}")
"""`{name}` or `{name:pattern}` in a path."""
_LINK: Final = re.compile(r"\[([^]]+)\]\([^)]+\)")
_ERRORS: Final = {
    400: "A parameter or the body is invalid.",
    401: "The token is missing or unknown.",
    403: "The token's scope is too low, or the request comes from a page on another site.",
    404: "The request names something that does not exist.",
    408: "The body did not arrive in time.",
    409: "The current state does not allow this.",
    412: "The condition in `If-Match` or `If-None-Match` does not hold.",
    413: "The body is too large.",
    503: "This peer cannot do it now, or the outcome is unknown; `detail` says which.",
}


class SchemaApi:
    """Serves the document, which is generated at the first request."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], routes: Callable[[], list[Route]], base_path: str
    ) -> None:
        self._snapshot = snapshot
        self._routes = routes
        self._base_path = base_path
        self._encoded: dict[bool | None, bytes] = {}

    @route("GET", "/openapi.json", Scope.READ, "application/json")
    @route("GET", "/api/v1/openapi.json", Scope.READ, "application/json")
    async def document(self, _request: web.Request) -> web.Response:
        """This API as an OpenAPI 3.1 document."""
        snap = self._snapshot()
        is_open = snap.settings.http.anonymous_read
        if is_open not in self._encoded:
            doc = _document(self._routes(), snap.version, self._base_path, anonymous_read=is_open)
            self._encoded[is_open] = msgspec.json.encode(doc)
        return large_response(self._encoded[is_open], JSON)


def _document(routes: list[Route], version: str, base_path: str, *, anonymous_read: bool | None) -> _Json:
    routes = [one for one in routes if _is_for_programs(one)]
    used = [kind for one in routes for kind in (one.answer, one.body, *(param.type for param in one.query))]
    types = [kind for kind in dict.fromkeys((ErrorDoc, Positive, *used)) if not isinstance(kind, str)]
    found, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas: _Schemas = dict(zip(types, found, strict=True))
    paths: dict[str, _Json] = {}
    for one in routes:
        path = _VARIABLE.sub(r"{\1}", one.path)
        security: list[_Json] = [{"token": [one.scope.name.lower()]}] if one.scope else []
        is_open = one.path == HEALTH_PATH if anonymous_read is None else anonymous_read
        if is_open and one.scope is Scope.READ:
            security.append({})
        paths.setdefault(path, {})[one.method.lower()] = _operation(one, path, schemas) | {
            "security": security
        }
    scopes = "One of `http.tokens`. Its scope is read, write or admin; each includes those before it."
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "watchtower",
            "version": version,
            "description": "Every peer serves every read. Later versions may add fields to the responses.",
        },
        "servers": [{"url": base_path or "/"}],
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": scopes}},
        },
    }


def _is_for_programs(one: Route) -> bool:
    """False for pages with their forms, files and fragments, and for what only peers send to each other."""
    if one.path.startswith(("/fragment/", "/peer/")):
        return False
    return not isinstance(one.answer, str) or bool(_MEDIA_TYPE.fullmatch(one.answer))


def _operation(one: Route, path: str, schemas: _Schemas) -> _Json:
    # The links of a docstring lead into the manual, which is not served.
    summary, _, more = _LINK.sub(r"\1", inspect.cleandoc(one.summary)).partition("\n\n")
    # Generated clients name their methods after the id, so it follows the path and not our handler.
    words = re.findall(r"[a-z0-9]+", path.replace("{", "by_"))
    operation: _Json = {
        "operationId": "_".join((one.method.lower(), *words)),
        "tags": [one.handler.__qualname__.partition(".")[0].removesuffix("Api")],
        "summary": summary,
        "parameters": [
            *(_in_path(name, schemas) for name in _VARIABLE.findall(one.path)),
            *(_in_query(param, schemas) for param in one.query),
        ],
        "responses": _responses(one, schemas),
    }
    if more:
        operation["description"] = more
    if one.body:
        operation["requestBody"] = {
            "required": _is_required(one.body),
            "content": _content(one.body, schemas),
        }
    return operation


def _is_required(body: Content) -> bool:
    if isinstance(body, type) and issubclass(body, Struct):
        return any(field.required for field in msgspec.structs.fields(body))
    return not isinstance(body, str)


def _in_path(name: str, schemas: _Schemas) -> _Json:
    schema = schemas[Positive] if name == "number" else {"type": "string", "minLength": 1}
    return {"name": name, "in": "path", "required": True, "schema": schema}


def _in_query(param: Param, schemas: _Schemas) -> _Json:
    return {
        "name": param.name,
        "in": "query",
        "description": param.help,
        "required": param.is_required,
        "schema": schemas[param.type],
        **({} if param.example is None else {"example": param.example}),
    }


def _responses(one: Route, schemas: _Schemas) -> _Json:
    errors = {400, 503, *one.errors}
    errors.update((408, 413) if one.method != "GET" else ())
    errors.update((401, 403) if one.scope else ())
    errors.update((404,) if "{" in one.path else ())
    answers = {one.status, *one.also}
    responses = {}
    for status in sorted(errors | answers):
        description, content = (
            HTTPStatus(status).phrase,
            _content(ErrorDoc, schemas) if status in errors else {},
        )
        if is_text_error(one.method, one.path, status):
            content = {"application/json": {"schema": {"anyOf": [{"type": "string"}, schemas[ErrorDoc]]}}}
        if status not in answers:
            description = _ERRORS.get(status, description)
        elif status not in (204, 304):
            for media, body in _content(one.answer, schemas).items():
                error = content.get(media)
                content[media] = {"schema": {"anyOf": [body["schema"], error["schema"]]}} if error else body
        responses[str(status)] = {"description": description, **({"content": content} if content else {})}
    return responses


def _content(kind: Content, schemas: _Schemas) -> _Json:
    if not isinstance(kind, str):
        return {"application/json": {"schema": schemas[kind]}}
    if kind == "text/plain":
        return {kind: {"schema": {"type": "string"}}}
    return {kind: {"schema": {"type": "object"}} if kind.endswith("json") else {}}
