"""User-written message templates: a subset of Jinja, validated on load and bounded when rendered.

A template has variables, filters, conditions and loops over the lists of a message. It has no calls,
arithmetic, includes or arbitrary attributes, so it terminates and cannot reach into the process. Channels
escape its output.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from itertools import islice
from typing import Any, Final

from jinja2 import StrictUndefined, Template, nodes
from jinja2.exceptions import TemplateError, TemplateSyntaxError
from jinja2.sandbox import ImmutableSandboxedEnvironment

from watchtower.core.formatting import shown_key, suggestion

SOURCE_MAX: Final = 8_000
OUTPUT_MAX: Final = 16_000
RENDER_MAX_S: Final = 0.5
DEPTH_MAX: Final = 2
NODES_MAX: Final = 2_000
_NESTING_MAX: Final = 40
_TEXT_MAX: Final = 4_000
_ITEMS_MAX: Final = 100

VARIABLES: Final = (
    "subject", "summary", "state", "kind", "level", "severity", "service", "title", "reason", "since", "at",
    "duration", "cluster", "peer", "incident", "delivery_id", "attempt", "acknowledge", "silence", "runbook",
    "dashboard", "status", "standard",
)  # fmt: skip
"""The variables of a template: text or numbers. docs/reference/templates.md describes them."""
LISTS: Final[Mapping[str, tuple[str, ...]]] = {
    "evidence": ("peer", "zone", "opinion", "text", "latency_ms", "suspect"),
    "facts": ("label", "value"),
    "groups": ("title", "lines"),
    "links": ("label", "url"),
    "notes": ("text",),
}
"""The lists that a template may loop over, and the fields of their items."""

_ALLOWED_NODES: Final = (
    nodes.Template, nodes.Output, nodes.TemplateData, nodes.If, nodes.Const, nodes.CondExpr, nodes.And,
    nodes.Or, nodes.Not, nodes.Compare, nodes.Operand, nodes.Concat, nodes.Keyword,
)  # fmt: skip
_LOOP: Final = ("index", "first", "last", "length")

SAMPLE: Final[Mapping[str, Any]] = {
    **dict.fromkeys(VARIABLES, "sample"),
    "incident": 42,
    "attempt": 1,
    "evidence": [dict.fromkeys(LISTS["evidence"], "sample") | {"latency_ms": 81.4}],
    "facts": [dict.fromkeys(LISTS["facts"], "sample")],
    "groups": [{"title": "sample", "lines": ["sample"]}],
    "links": [dict.fromkeys(LISTS["links"], "sample")],
    "notes": [{"text": "sample"}],
}
"""A message with every field set, for test rendering."""


class InvalidTemplate(ValueError):  # noqa: N818 - reads better without the suffix
    """An error in a template, with its line and a hint."""

    def __init__(self, what: str, fix: str = "", line: int | None = 1) -> None:
        super().__init__(what)
        self.what = what
        self.fix = fix
        self.line = line or 1


class TooMuch(Exception):  # noqa: N818 - it is a limit, not a fault
    """A template exceeded the output or time limit."""


def check(source: str) -> None:
    """Parse and validate `source`, and render it with a sample message. Raises InvalidTemplate."""
    if len(source) > SOURCE_MAX:
        raise InvalidTemplate(f"a template has at most {SOURCE_MAX} characters", "shorten it")
    try:
        tree = _environment().parse(source)
    except TemplateSyntaxError as error:
        what = (error.message or "it cannot be read").rstrip(".")
        fix = "see docs/reference/templates.md for the supported syntax"
        raise InvalidTemplate(f"invalid template: {what}", fix, error.lineno) from None
    except RecursionError:
        raise InvalidTemplate("it is nested too deeply", "simplify it") from None
    _Validator().visit(tree, {}, 0, 0)
    try:
        render(source, SAMPLE)
    except (TooMuch, TemplateError, TypeError, ValueError) as error:
        raise InvalidTemplate(f"it cannot be rendered: {error}", "see docs/reference/templates.md") from None


def uses(source: str, *names: str) -> bool:
    """Whether a template that has passed `check` reads one of these variables."""
    return any(node.name in names for node in _environment().parse(source).find_all(nodes.Name))


def render(source: str, values: Mapping[str, Any]) -> str:
    """Render a template that has passed `check`.

    Raises TooMuch, jinja2.TemplateError, TypeError or ValueError; the caller then uses the standard text.
    """
    until = time.monotonic() + RENDER_MAX_S
    written: list[str] = []
    size = 0
    for piece in _compiled(source).generate(**values):
        size += len(piece)
        if size > OUTPUT_MAX:
            raise TooMuch(f"it writes more than {OUTPUT_MAX} characters")
        if time.monotonic() > until:
            raise TooMuch(f"it takes longer than {RENDER_MAX_S:g} s")
        written.append(piece)
    return "".join(written)


# ---- Filters, none of which can make a text grow


def _text(value: object) -> str:
    return str(value)[:_TEXT_MAX]


def _join(items: Iterable[object], separator: str = "") -> str:
    return _text(_text(separator)[:20].join(map(_text, islice(items, _ITEMS_MAX))))


def _first(items: Iterable[object], count: int = 1) -> list[object]:
    return list(items)[: max(0, min(int(count), _ITEMS_MAX))]


def _default(value: object, other: object = "") -> object:
    return value or other


def _cut(value: object, length: int = 80) -> str:
    text, room = _text(value), max(1, min(int(length), _TEXT_MAX))
    return text if len(text) <= room else f"{text[: room - 1].rstrip()}…"


FILTERS: Final[Mapping[str, Callable[..., Any]]] = {
    "upper": lambda value: _text(value).upper(),
    "lower": lambda value: _text(value).lower(),
    "capitalize": lambda value: _text(value).capitalize(),
    "trim": lambda value: _text(value).strip(),
    "default": _default,
    "length": len,
    "join": _join,
    "first": _first,
    "cut": _cut,
    "round": lambda value: round(float(value)),
}


@lru_cache(maxsize=1)
def _environment() -> ImmutableSandboxedEnvironment:
    environment = ImmutableSandboxedEnvironment(
        undefined=StrictUndefined, autoescape=False, trim_blocks=True, lstrip_blocks=True
    )
    environment.globals.clear()
    environment.tests.clear()
    environment.filters.clear()
    environment.filters.update(FILTERS)
    return environment


@lru_cache(maxsize=200)
def _compiled(source: str) -> Template:
    return _environment().from_string(source)


# ---- Validation


class _Validator:
    """Checks that a template uses only allowed nodes and known names."""

    def __init__(self) -> None:
        self._count = 0

    def visit(self, node: nodes.Node, scope: Mapping[str, tuple[str, ...]], loops: int, depth: int) -> None:
        self._count += 1
        if depth > _NESTING_MAX or self._count > NODES_MAX:
            raise InvalidTemplate("it is too large or nested too deeply", "simplify it", node.lineno)
        if isinstance(node, nodes.For):
            self._loop(node, scope, loops, depth)
            return
        if isinstance(node, nodes.Getattr | nodes.Getitem):
            self._attribute(node, scope)
            return
        if isinstance(node, nodes.Name):
            _check_name(node, scope)
        elif isinstance(node, nodes.Filter):
            _check_filter(node)
        elif not isinstance(node, _ALLOWED_NODES):
            raise InvalidTemplate(*_refused(node), node.lineno)
        for child in node.iter_child_nodes():
            self.visit(child, scope, loops, depth + 1)

    def _loop(self, node: nodes.For, scope: Mapping[str, tuple[str, ...]], loops: int, depth: int) -> None:
        fields = _items_of(node.iter, scope)
        if fields is None and isinstance(node.iter, nodes.Name):
            what = f"there is no list `{shown_key(node.iter.name)}`"
            raise InvalidTemplate(what, suggestion(node.iter.name, LISTS), node.lineno)
        if fields is None or not isinstance(node.target, nodes.Name):
            fix = f"write {{% for item in evidence %}}; lists are {', '.join(LISTS)} and the lines of a group"
            raise InvalidTemplate("a loop must iterate over one of the message's lists", fix, node.lineno)
        if loops >= DEPTH_MAX or node.recursive:
            raise InvalidTemplate(f"loops can be nested at most {DEPTH_MAX} deep", "flatten it", node.lineno)
        inner = {**scope, node.target.name: fields, "loop": _LOOP}
        for child in (*node.body, *node.else_, *([node.test] if node.test else [])):
            self.visit(child, inner, loops + 1, depth + 1)

    def _attribute(self, node: nodes.Getattr | nodes.Getitem, scope: Mapping[str, tuple[str, ...]]) -> None:
        owner = node.node.name if isinstance(node.node, nodes.Name) else ""
        if isinstance(node, nodes.Getitem) or owner not in scope:
            fix = "write {% for item in evidence %}{{ item.peer }}{% endfor %}"
            raise InvalidTemplate("only the items of a loop have attributes", fix, node.lineno)
        if node.attr not in scope[owner]:
            what = f"`{shown_key(owner)}` has no `{shown_key(node.attr)}`"
            raise InvalidTemplate(what, suggestion(node.attr, scope[owner]), node.lineno)


def _items_of(node: nodes.Node, scope: Mapping[str, tuple[str, ...]]) -> tuple[str, ...] | None:
    """The fields of a list's items; None if `node` is not a list of the message."""
    if isinstance(node, nodes.Filter) and node.name == "first" and node.node is not None:
        _check_filter(node)
        return _items_of(node.node, scope)
    if isinstance(node, nodes.Name):
        return LISTS.get(node.name)
    is_lines = isinstance(node, nodes.Getattr) and node.attr == "lines" and isinstance(node.node, nodes.Name)
    return () if is_lines and "lines" in scope.get(getattr(node.node, "name", ""), ()) else None  # type: ignore[attr-defined] # a Getattr, as is_lines says


def _check_name(node: nodes.Name, scope: Mapping[str, tuple[str, ...]]) -> None:
    known = {*VARIABLES, *LISTS, *scope}
    if node.name not in known:
        what = f"there is no variable `{shown_key(node.name)}`"
        raise InvalidTemplate(what, suggestion(node.name, sorted(known)), node.lineno)


def _check_filter(node: nodes.Filter) -> None:
    if node.name not in FILTERS:
        what = f"there is no filter `{shown_key(node.name)}`"
        raise InvalidTemplate(what, suggestion(node.name, FILTERS), node.lineno)
    if any(not isinstance(argument, nodes.Const) for argument in node.args) or node.kwargs:
        raise InvalidTemplate(
            "the arguments of a filter must be constants",
            f"as in {{{{ title|{node.name}(20) }}}}",
            node.lineno,
        )


def _refused(node: nodes.Node) -> tuple[str, str]:
    feature = {
        "Call": "calls",
        "Include": "including other files",
        "Extends": "extending other files",
        "Import": "importing",
        "FromImport": "importing",
        "Macro": "macros",
        "Assign": "setting variables",
        "AssignBlock": "setting variables",
        "Mul": "arithmetic",
        "Pow": "arithmetic",
    }.get(type(node).__name__, f"`{type(node).__name__.lower()}`")
    return f"{feature} cannot be used in a template", "use only variables, filters, if and for"
