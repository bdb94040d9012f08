"""openapi.json follows the handlers and the configuration."""

from __future__ import annotations

import asyncio
import inspect
import re
from typing import Any

from support.web.world import READ, bearer, serving, world


def _document(base_path: str = "", **http: object) -> dict[str, Any]:
    async def ask() -> dict[str, Any]:
        async with serving(world(base_path=base_path, **http)) as (_, session):
            return await (await session.get(f"{base_path}/openapi.json", headers=bearer(READ))).json()

    return asyncio.run(ask())


def test_it_follows_the_base_path_and_anonymous_read() -> None:
    closed, public = _document("/watch", anonymous_read=False), _document(anonymous_read=True)
    assert (closed["servers"], public["servers"]) == ([{"url": "/watch"}], [{"url": "/"}])
    assert closed["paths"]["/metrics"]["get"]["security"] == [{"token": ["read"]}]
    assert public["paths"]["/metrics"]["get"]["security"] == [{"token": ["read"]}, {}]
    assert public["paths"]["/-/drain"]["post"]["security"] == [{"token": ["admin"]}]


def test_names_are_fit_for_generated_clients() -> None:
    """Two Structs of the same name would be named after their modules."""
    doc = _document()
    ids = [one["operationId"] for path in doc["paths"].values() for one in path.values()]
    assert len(ids) == len(set(ids))
    assert [name for name in doc["components"]["schemas"] if not name.isalnum()] == []


def test_handlers_of_the_api_declare_what_they_read() -> None:
    """Generated requests cannot find a parameter or a body that the document lacks."""
    for route in world().web_server().routes():
        if route.path.startswith(("/api/", "/-/", "/ping/", "/badge/")):
            source = inspect.getsource(route.handler)
            read = re.findall(r'query(?:\.get\(|\.getall\(|\[)"(\w+)"', source)
            assert set(read) <= {param.name for param in route.query}, route.path
            assert set(re.findall(r"json_body\(request, (\w+)", source)) <= {
                getattr(route.body, "__name__", "")
            }, route.path
