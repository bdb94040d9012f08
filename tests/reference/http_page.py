"""docs/reference/http.md: the tables of routes, and the documents that they return."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import get_args

from msgspec import Struct
from msgspec.structs import fields
from reference.pages import BLOCK, PAGES, table
from support.web.world import world

from watchtower.web.routes import NAME, Route


def blocks() -> dict[str, str]:
    """The routes of the handler classes that each marker names, and one table of all documents."""
    routes = world().web_server().routes()
    rows = defaultdict(list)
    for route in routes:
        rows[type(route.handler.__self__).__name__].append(route_row(route))
    header = ("method", "path", "scope", "answer", "summary")
    found = {struct for route in routes for struct in documents(route.answer)}
    markers = [
        name for name in BLOCK.findall(PAGES["http"].read_text(encoding="utf-8")) if name != "documents"
    ]
    # A class that no marker names gets a block of its own, which `fill` reports as missing from the page.
    markers += rows.keys() - {name for marker in markers for name in marker.split()}
    return {
        **{
            marker: table(header, without_repeats([row for name in marker.split() for row in rows[name]]))
            for marker in markers
            if rows.keys() >= set(marker.split())
        },
        "documents": table(
            ("document", "fields", "meaning"), sorted({document_row(struct, found) for struct in found})
        ),
    }


def route_row(route: Route) -> tuple[str, ...]:
    """The cells for one route."""
    answer = route.answer
    if not isinstance(answer, str):
        answer = f"{'list of ' if get_args(answer) else ''}[{structs(answer)[0].__name__}](#documents)"
    return (
        route.method,
        f"`{route.path.replace(NAME, '{name}')}`",
        route.scope.name.lower() if route.scope else "open",
        answer if route.status == 200 else f"{route.status} {answer}",
        route.summary,
    )


def without_repeats(rows: list[tuple[str, ...]]) -> Iterator[tuple[str, ...]]:
    """Give the summary of a handler with several routes once."""
    previous = ""
    for *cells, summary in rows:
        yield (*cells, "As above." if summary == previous else summary)
        previous = summary


def documents(annotation: object) -> Iterator[type[Struct]]:
    """Each Struct in a type, and those in its fields."""
    for struct in structs(annotation):
        for field in fields(struct):
            yield from documents(field.type)
        yield struct


def document_row(struct: type[Struct], listed: set[type[Struct]]) -> tuple[str, str, str]:
    """The cells for one document. Fields that it inherits from a `listed` one are not repeated."""
    names = field_names(struct)
    if (base := struct.__base__) in listed:
        inherited = field_names(base)
        names = [f"those of {base.__name__}", *(name for name in names if name not in inherited)]
    return struct.__name__, ", ".join(names), struct.__doc__


def field_names(struct: type[Struct]) -> list[str]:
    """The names in JSON, each with the documents that it holds."""
    return [
        f"`{field.encode_name}`" + "".join(f" ({nested.__name__})" for nested in structs(field.type))
        for field in fields(struct)
    ]


def structs(annotation: object) -> list[type[Struct]]:
    """The Structs in a type such as `list[VoteDoc] | None`."""
    if isinstance(annotation, type) and issubclass(annotation, Struct):
        return [annotation]
    return [one for argument in get_args(annotation) for one in structs(argument)]
