"""Routes and metrics as the code declares them, also those that no peer of these tests gets to use.

`route GET /api/v1/oncall | 200 ?at read`, then a line for each object of its body and answer.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from compat.facts import Facts, merged
from msgspec import inspect
from reference import metrics_page
from support.web.world import world

METRIC = re.compile(r"^\| `(?P<name>\w+)` \| (?P<type>\w+) \|(?P<labels>[^|]*)\|", re.MULTILINE)
PATTERN = re.compile(r"\{(\w+):(?:[^{}]|\{[^{}]*\})*\}")
TYPES = {
    "string": (inspect.StrType, inspect.DateTimeType, inspect.DateType, inspect.EnumType),
    "boolean": (inspect.BoolType,),
    "number": (inspect.IntType, inspect.FloatType),
    "list": (inspect.CollectionType, inspect.TupleType),
    "object": (inspect.DictType, inspect.StructType),
}


def routes() -> Facts:
    """Every route with its status, scope and query parameters, and the fields that it takes and gives."""
    facts: Facts = {}
    for route in world().web_server().routes():
        place = f"route {route.method} " + PATTERN.sub(r"{\1}", route.path)
        scope = route.scope.name.lower() if route.scope else "open"
        facts[place] = {str(route.status), scope, *(f"?{one.name}" for one in route.query)}
        for part, content in (("body", route.body), ("answer", route.answer)):
            if not isinstance(content, str):
                facts |= merged(*_objects(f"{place} {part}", inspect.type_info(content), part))
    return facts


def declared_metrics() -> Facts:
    """Every metric with its type and labels."""
    return {
        f"declared metric {row['name']}": {row["type"], *re.findall(r"\w+", row["labels"])}
        for row in METRIC.finditer("\n".join(metrics_page.blocks().values()))
    }


def _objects(place: str, kind: inspect.Type, part: str) -> Iterator[Facts]:
    """`name:type` for each field; for those of a body also `name?` if it may be left out."""
    for one in _choices(kind):
        if isinstance(one, inspect.CollectionType):
            yield from _objects(f"{place}[]", one.item_type, part)
        elif isinstance(one, inspect.DictType):
            yield from _objects(f"{place} *", one.value_type, part)
        elif isinstance(one, inspect.StructType):
            for field in one.fields:
                optional = {f"{field.encode_name}?"} if part == "body" and not field.required else set()
                yield {place: {f"{field.encode_name}:{word}" for word in _words(field.type)} | optional}
                yield from _objects(f"{place} {field.encode_name}", field.type, part)


def _words(kind: inspect.Type) -> set[str]:
    """The types that a value has in JSON, apart from null."""
    found = {word for one in _choices(kind) for word, kinds in TYPES.items() if isinstance(one, kinds)}
    return found or {"any"}


def _choices(kind: inspect.Type) -> Iterator[inspect.Type]:
    if isinstance(kind, inspect.Metadata):
        yield from _choices(kind.type)
    elif isinstance(kind, inspect.UnionType):
        for one in kind.types:
            yield from _choices(one)
    else:
        yield kind
