"""Recognizes the documents of health endpoints, and takes the names and states of their components.

Nothing else is taken, because descriptions hold connection strings and stack traces. The source of each
format is listed in docs/reference/health-endpoints.md.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import one_line
from watchtower.core.model import Opinion
from watchtower.core.probing.excerpts import NAME_READ_MAX
from watchtower.core.probing.health import Component, HealthDocument, worst

DEPTH_MAX: Final = 5
"""A group that is nested more deeply counts as one component."""
_STATES: Final = {
    word: state
    for state, words in (
        (Opinion.UP, "up healthy pass passing ok green operational"),
        (Opinion.DEGRADED, "degraded warn warning yellow"),
        (Opinion.DEGRADED, "degraded_performance partial_outage under_maintenance"),
        (Opinion.DOWN, "down out_of_service fatal unhealthy fail failed error crashed shutting_down"),
        (Opinion.DOWN, "critical maintenance red major_outage full_outage"),
    )
    for word in words.split()
}
_INDICATORS: Final = {
    "none": Opinion.UP,
    "minor": Opinion.DEGRADED,
    "maintenance": Opinion.DEGRADED,
    "major": Opinion.DOWN,
    "critical": Opinion.DOWN,
}
"""The states of a whole Statuspage. One component with a major outage is enough for `major`."""
_AIRFLOW_REQUIRED: Final = ("metadatabase", "scheduler")
_DROPWIZARD_KEYS: Final = frozenset({"healthy", "message", "error", "duration", "timestamp"})
_SPRING: Final = ("up", "down", "out_of_service")
_ASP_NET: Final = ("healthy", "degraded", "unhealthy")
_READYZ_LINE: Final = re.compile(r"^\[([+-])\](.{1,200}?) (ok\b|failed\b|excluded:)", re.MULTILINE)


class _Shape(Struct, frozen=True):
    """An object whose status is one of `words`, with its components under one of `keys`, or directly for "".

    If other APIs use these words too, the object needs components or the key `marker`.
    """

    words: tuple[str, ...]
    keys: tuple[str, ...]
    marker: str = ""
    has_groups: bool = False


_SHAPES: Final = {
    "Spring Actuator": _Shape(_SPRING, ("components", "details"), has_groups=True),
    "MicroProfile and Vert.x": _Shape(("up", "down"), ("checks",)),
    "Spring Actuator 1": _Shape(_SPRING, ("",), has_groups=True),
    "ASP.NET Core": _Shape(_ASP_NET, ("entries", "results", "checks")),
    "health+json": _Shape(("pass", "warn", "fail"), ("checks", "details")),
    "NestJS Terminus": _Shape(("ok", "degraded", "error", "shutting_down"), ("details",), marker="info"),
    "Elasticsearch": _Shape(("green", "yellow", "red"), ("indices", "indicators"), marker="cluster_name"),
}
_KEYS_WITH_ANY_STATUS: Final = ("components", "checks")
"""Spring lets an application invent statuses, and health+json has aliases."""
_OWN_KEYS: Final = frozenset(
    (
        "status", "outcome", "components", "checks", "details", "groups", "description", "message", "output",
        "notes", "links", "version", "releaseid", "serviceid", "timestamp", "uptime",
    )
)  # fmt: skip
"""What a health document without components says about its service."""
_FREE_FORM_KEYS: Final = ("details", "data")
"""What a single check says about itself. It may have a `status`, but is not a component."""


def of_json(value: object, *, is_declared: bool) -> HealthDocument | None:
    """The health document in a JSON value, if it is one.

    `is_declared`: the URL, the content type or a condition says that it is, so a status alone is enough.
    """
    if checks := list(_consul_checks(value)):
        return _without_own_state(_consul_components(checks))
    if isinstance(value, dict) and value.get("health") in ("true", "false"):  # etcd's /health
        return HealthDocument(Opinion.UP if value["health"] == "true" else Opinion.DOWN)
    if isinstance(value, list):
        return _dropwizard_list(value, is_declared=is_declared)
    if not isinstance(value, dict):
        return None
    if word := _status(value):
        return _with_status(value, word, is_declared=is_declared)
    return (
        _statuspage(value, is_declared=is_declared)
        or _airflow(value)
        or _laravel(value, is_declared=is_declared)
        or _dropwizard_map(value, is_declared=is_declared)
        or (_flag(value) if is_declared else None)
    )


def _flag(value: dict[str, Any]) -> HealthDocument | None:
    """`{"healthy": false}`, as Laravel and Zammad write it. A member's own flag may contradict `true`."""
    if not _has_flag(value) or (value["healthy"] and any(map(_has_flag, value.values()))):
        return None
    return HealthDocument(_flag_state(value))


def _with_status(value: dict[str, Any], word: str, *, is_declared: bool) -> HealthDocument | None:
    """A document of one of the _SHAPES, whose status is `word`."""
    shapes = [shape for shape in _SHAPES.values() if word in shape.words]
    if not (is_declared or word in _STATES or isinstance(value.get("components"), dict)):
        return None
    # JSend's `{"status": "fail", "data": ...}` refuses a request, and anything can have a `state`.
    is_other_api = (word == "fail" and "data" in value) or not _text(value, "status", "Status", "outcome")
    is_marked = any(not shape.marker or shape.marker in value for shape in shapes)
    is_document = is_declared or (is_marked and not is_other_api)
    for key in dict.fromkeys((*(key for shape in shapes for key in shape.keys), *_KEYS_WITH_ANY_STATUS)):
        has_groups = key in _KEYS_WITH_ANY_STATUS or any(shape.has_groups for shape in shapes)
        components = tuple(_components(value, key, "", DEPTH_MAX if has_groups else 1))
        is_certain = is_document and key in _KEYS_WITH_ANY_STATUS
        if any(is_certain or one.state is not Opinion.UNKNOWN for one in components):
            may_be_other = not is_declared and (is_other_api or not shapes or "id" in value)
            return HealthDocument(_state(value), components, may_be_other_api=may_be_other)
    if not is_document:
        return None
    return HealthDocument(_state(value), may_be_other_api=not (is_declared or _is_unmistakable(value, word)))


def _is_unmistakable(value: dict[str, Any], word: str) -> bool:
    """Whether a status without components is that of the service. Many APIs refuse a request with `fail`."""
    if any(word in shape.words and shape.marker in value for shape in _SHAPES.values() if shape.marker):
        return True
    is_refusal = word == "fail" and "message" in value
    return not is_refusal and _OWN_KEYS.issuperset(map(str.lower, value))


def of_text(text: str, *, is_declared: bool) -> HealthDocument | None:
    """The health document in plain text: the lines of `readyz`, or a single word."""
    if text.startswith(("[+]", "[-]")):
        return _without_own_state(
            Component(name, Opinion.UP if sign == "+" else Opinion.DOWN)
            for sign, name, outcome in _READYZ_LINE.findall(text)
            if outcome != "excluded:"
        )
    word = text.strip().lower()
    return HealthDocument(_STATES[word]) if word in (_STATES if is_declared else _ASP_NET) else None


def _without_own_state(found: Iterable[Component]) -> HealthDocument | None:
    components = tuple(found)
    return HealthDocument(worst(components), components) if components else None


def _components(parent: dict[str, Any], key: str, prefix: str, depth: int) -> Iterator[Component]:
    """The components below `parent`. A group stands for itself unless a member has its state."""
    for own_name, member in _members((parent.get(key) or parent.get(key.title())) if key else parent):
        if not own_name or not _status(member) or (not key and own_name in _FREE_FORM_KEYS):
            continue
        if not key and own_name in _KEYS_WITH_ANY_STATUS and isinstance(parent[own_name], list):
            continue  # a list of checks that have no names
        name, state = prefix + own_name[:NAME_READ_MAX], _state(member)
        inner = list(_components(member, key, f"{name}.", depth - 1)) if depth > 1 else []
        for one in inner:
            # For Spring, a group with an unknown member can be up.
            is_ignored = one.state is Opinion.UNKNOWN and state is not Opinion.UNKNOWN
            yield one if is_ignored else replace(one, aliases=(*one.aliases, name))
        if not any(one.state is state for one in inner):
            # health+json writes `component:measurement`.
            yield Component(name, state, (name.partition(":")[0],))


def _members(container: object) -> Iterator[tuple[str, dict[str, Any]]]:
    """The named objects in a list or an object. health+json has several under one name."""
    if isinstance(container, dict):
        yield from ((name, one) for name, value in container.items() for one in _objects(value))
    else:
        yield from ((_text(one, "name", "Name", "key", "Key", "id"), one) for one in _objects(container))


def _consul_checks(value: object) -> Iterator[dict[str, Any]]:
    """Consul returns checks or instances that have checks: in a list, by their ids, or alone."""
    by_id = _objects(list(value.values())) if isinstance(value, dict) else []
    for item in (*_objects(value), *by_id):
        yield from (one for one in _objects(item.get("Checks", item)) if "CheckID" in one and "Status" in one)


def _consul_components(checks: list[dict[str, Any]]) -> Iterator[Component]:
    """The names of checks repeat, so each gets its service and node where these differ."""
    services, nodes = ({_text(one, key) for one in checks} - {""} for key in ("ServiceName", "Node"))
    for check in checks:
        title, service = _text(check, "Name", "CheckID"), _text(check, "ServiceName")
        name = f"{title} of {service}" if len(services) > 1 and service not in title else title
        name += f" on {_text(check, 'Node')}" if len(nodes) > 1 else ""
        yield Component(name, _state(check), (title, service, _text(check, "CheckID")))


def _statuspage(value: dict[str, Any], *, is_declared: bool) -> HealthDocument | None:
    """status.json has the indicator, components.json the components, and summary.json both."""
    page, status, listed = value.get("page"), value.get("status"), value.get("components")
    indicator = _text(status, "indicator") if isinstance(status, dict) else ""
    if not (isinstance(page, dict) and "id" in page) and not (is_declared and indicator):
        return None
    components = tuple(_statuspage_components(_objects(listed))) if isinstance(listed, list) else ()
    if indicator:
        state = _INDICATORS.get(indicator.lower(), Opinion.UNKNOWN)
    elif any(one.state is not Opinion.UNKNOWN for one in components):
        state = worst(components)
    else:
        return None
    return HealthDocument(state, components, is_status_page=True)


def _statuspage_components(items: list[dict[str, Any]]) -> Iterator[Component]:
    """The list is flat: a member has the id of its group. Names repeat in different groups."""
    groups = {_text(one, "id"): one for one in items if one.get("group") is True and _text(one, "id")}
    outermost = {_title(one).casefold() for one in items if _text(one, "group_id") not in groups}
    member_states = {(_text(one, "group_id"), _state(one)) for one in items}
    for item in items:
        title, own_id, state = _title(item), _text(item, "id"), _state(item)
        if not title or (own_id in groups and (own_id, state) in member_states):
            continue
        group_id = _text(item, "group_id")
        if group_id not in groups:
            yield Component(title, state, (own_id,))
            continue
        group = _title(groups[group_id])
        # A component outside the groups has no longer name, so it must not share its name with a member.
        short = () if title.casefold() in outermost else (title,)
        yield Component(f"{group}.{title}", state, (own_id, group, group_id, *short))


def _title(item: dict[str, Any]) -> str:
    """A name that was typed into a form, with the stray spaces that a browser does not show."""
    return one_line(_text(item, "name"))


def _airflow(value: dict[str, Any]) -> HealthDocument | None:
    """The status of a triggerer or DAG processor is null if none is deployed."""
    if not all(isinstance(value.get(name), dict) and "status" in value[name] for name in _AIRFLOW_REQUIRED):
        return None
    return _without_own_state(
        Component(name[:NAME_READ_MAX], _state(member))
        for name, member in _members(value)
        if _status(member) or name in _AIRFLOW_REQUIRED
    )


def _laravel(value: dict[str, Any], *, is_declared: bool) -> HealthDocument | None:
    """A check is skipped whenever its schedule is not due, which says nothing about the service."""
    results = value.get("checkResults")
    if not isinstance(results, (dict, list)) or not (is_declared or "finishedAt" in value):
        return None
    # PHP writes a list as an object once it has been sorted.
    checks = _objects(list(results.values()) if isinstance(results, dict) else results)
    if not all(_text(one, "name") and _status(one) for one in checks):
        return None
    components = tuple(Component(_text(one, "name"), _state(one), (_text(one, "label"),)) for one in checks)
    ran = [one for one, check in zip(components, checks, strict=True) if _status(check) != "skipped"]
    return HealthDocument(worst(ran) if ran else Opinion.UNKNOWN, components)


def _dropwizard_map(value: dict[str, Any], *, is_declared: bool) -> HealthDocument | None:
    """/healthcheck of the admin port. A check may add keys of its own."""
    if not all(map(_has_flag, value.values())):
        return None
    if not (is_declared or any(_DROPWIZARD_KEYS.issuperset(check) for check in value.values())):
        return None
    return _without_own_state(
        Component(name[:NAME_READ_MAX], _flag_state(one)) for name, one in value.items()
    )


def _dropwizard_list(checks: list[Any], *, is_declared: bool) -> HealthDocument | None:
    """/health-check. The application stays healthy while only checks fail that are not critical."""
    if not checks or not all(_has_flag(one) and _text(one, "name") for one in checks):
        return None
    if not (is_declared or all("critical" in one for one in checks)):
        return None
    components = tuple(Component(_text(one, "name"), _flag_state(one)) for one in checks)
    failing = [one for one in checks if not one["healthy"]]
    is_tolerated = failing and all(one.get("critical") is False for one in failing)
    return HealthDocument(Opinion.DEGRADED if is_tolerated else worst(components), components)


def _has_flag(check: object) -> bool:
    return isinstance(check, dict) and isinstance(check.get("healthy"), bool)


def _flag_state(check: dict[str, Any]) -> Opinion:
    return Opinion.UP if check["healthy"] else Opinion.DOWN


def _objects(value: object) -> list[dict[str, Any]]:
    return [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, dict)]


def _state(item: dict[str, Any]) -> Opinion:
    return _STATES.get(_status(item), Opinion.UNKNOWN)


def _status(item: dict[str, Any]) -> str:
    """The word for the state. MicroProfile 1.0 has `outcome` and `state`."""
    return _text(item, "status", "Status", "outcome", "state").lower()


def _text(item: dict[str, Any], *keys: str) -> str:
    for key in keys:
        if isinstance(value := item.get(key), str) and value:
            return value[:NAME_READ_MAX]
    return ""
