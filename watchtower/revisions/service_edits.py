"""Edits of entries in the text of a configuration. What an edit does not concern stays byte for byte.

A YAML writer would reformat the whole file, so the text is spliced at the positions of the parser's events.
The result is parsed again, and refused unless it has exactly the intended content.
"""

from __future__ import annotations

import hmac
import json
import re
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from difflib import SequenceMatcher
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final

from yaml import events

from watchtower.config import syntax
from watchtower.config.document import Parse, Sequence, Table, Tree, as_content, as_keys, parse
from watchtower.config.placeholders import mask, masked_values
from watchtower.config.references import dependents_by_name
from watchtower.config.rewriting import BLOCK_COMMENT, double_quoted
from watchtower.config.syntax.events import NULLS, InvalidYaml
from watchtower.core.keys import KeyPath
from watchtower.core.revisions.editing import MAINTENANCE, SERVICES, ServiceEntry, ServiceKeys
from watchtower.core.settings import SERVICES_MAX
from watchtower.errors import ConfigError
from watchtower.revisions.changes import is_ordered
from watchtower.revisions.page_rows import with_new_titles

_PLAIN: Final = re.compile(r"(?!(?:null|Null|NULL)$)\w(?:[\w./@=<>%+ -]|:(?=\S))*(?<! )")
_COMMENT: Final = re.compile(r"(?<!\S)#.*")
_COMMA: Final = re.compile(r"(?P<before>(?:\s|#[^\n]*+)*+), *")
_DASH: Final = re.compile(r"^( *)-(?=\s)", re.MULTILINE)
_SECTIONS: Final = ("services", "notify", "status_pages", "defaults")
_REFUSAL: Final = "this entry cannot be changed on its own as it is written: edit the whole file"

Content = dict[str, Any]
"""A whole configuration as it is written: texts, lists and mappings."""
Edits = Mapping[str, ServiceKeys | None]
"""The keys to set in each entry; None removes the entry."""


class _Null(str):
    __slots__ = ()


NULL: Final = _Null()
"""An empty value that is written as `null`, and not as an empty text."""


@dataclass(slots=True)
class _Node:
    """A value at `start:end`. Unlike in document.Tree, an alias has a position of its own."""

    start: int
    end: int
    content: Any
    children: list[_Node] = field(default_factory=list)
    is_flow: bool = False
    alias_of: _Node | None = None

    def leaves(self) -> Iterator[_Node]:
        if not self.children:
            yield self
        for child in self.children:
            yield from child.leaves()


def service_entry(
    text: str, name: str, secret: str, parse: Parse = parse, section: str = SERVICES
) -> ServiceEntry | None:
    """An entry, or None. Its ETag is keyed with `secret`, so that no password can be guessed from it."""
    tree = _tree(text, parse)
    found = tree.entries.get(section)
    if found is None or not isinstance(found.value, Table) or name not in found.value.entries:
        return None
    node = found.value.entries[name].value
    written = json.dumps(["etag", name, as_keys(as_content(node, empty=""))], sort_keys=True)
    etag = hmac.new(secret.encode(), written.encode(), "sha256").hexdigest()[:16]
    return ServiceEntry(name, as_keys(masked_content(tree, node)), etag)


def masked_content(tree: Table, part: Tree) -> Any:
    """A part of `tree` as it is written, with placeholders for its secrets."""
    masked = masked_values(tree, part)

    def content(node: Tree) -> Any:
        if isinstance(node, Table):
            return {key: content(one.value) for key, one in node.entries.items()}
        if isinstance(node, Sequence):
            return [content(one) for one in node.items]
        return masked.get(node, node.written or "")

    return content(part)


def dependents(text: str, name: str, parse: Parse = parse) -> list[str]:
    """The parts whose entries say that they need `name`."""
    return dependents_by_name(as_content(_tree(text, parse), empty="")).get(name, [])


def with_services(text: str, edits: Edits, parse: Parse = parse) -> str:
    """A valid `text` with services added, changed or removed. Raises ConfigError."""
    tree, _ = parse(text, 0)
    section = tree.entries.get(SERVICES) if isinstance(tree, Table) else None
    present = section.value.entries if section and isinstance(section.value, Table) else {}
    removed = {name for name, keys in edits.items() if keys is None}
    if len({*present, *edits} - removed) > SERVICES_MAX:
        raise ConfigError(f"the cluster has reached its limit of {SERVICES_MAX:,} services: remove one first")

    def edit(content: Content) -> Content:
        return with_entries(with_new_titles(content, edits), SERVICES, edits)

    return edited(text, edit, parse)


def with_entries(content: Content, section: str, edits: Edits) -> Content:
    """`content` with entries of `section` added, changed or removed."""
    entries = dict(content.get(section) or {})
    for name, keys in edits.items():
        if keys is None:
            entries.pop(name, None)
            continue
        old = entries.get(name)
        merged = {key: one for key, one in (as_keys(old or {}) | keys).items() if keys.get(key) != ""}
        entries[name] = merged["url"] if list(merged) == ["url"] and not isinstance(old, dict) else merged
    return content | {section: entries}


def with_windows(content: Content, index: int | None, entries: list[ServiceKeys]) -> Content:
    """`content` with `entries` in place of the maintenance window at `index`, or after all others.

    Each of them keeps the keys of that window which it does not set.
    """
    windows = list(content.get(MAINTENANCE) or ())
    at, old = (len(windows), {}) if index is None else (index, windows[index])
    merged = ({key: one for key, one in (old | keys).items() if keys.get(key) != ""} for keys in entries)
    windows[at : at + 1] = merged
    return content | {MAINTENANCE: windows}


def edited(
    text: str, edit: Callable[[Content], Content], parse: Parse = parse, *, has_secrets: bool = True
) -> str:
    """A valid `text` with the content that `edit` makes of it. Raises ConfigError.

    The result may have placeholders for the secrets of `text`.
    """
    text = text if text.endswith("\n") else text + "\n"
    root = _parse(text)
    wanted = edit(root.content)
    edits = _edits(text, root, wanted)
    starts = sorted(leaf.start for leaf in root.leaves() if leaf.alias_of)
    replaces_alias = any(bisect_left(starts, start) < bisect_left(starts, end) for start, end, _ in edits)
    # A secret must not be written out at a public key. With a placeholder there, `unmask` refuses that.
    if replaces_alias and has_secrets:
        return edited(mask(text, parse), edit, parse, has_secrets=False)
    text = _spliced(text, edits)
    found = as_content(_tree(text, parse), empty="")
    if found | {name: found.get(name) or {} for name in _SECTIONS if wanted.get(name) == {}} != wanted:
        raise ConfigError(_REFUSAL)
    return text


def _tree(text: str, parse: Parse) -> Table:
    tree, problems = parse(text, 0)
    if problems:
        raise ConfigError(f"the result would not be valid: {problems[0].what}; {problems[0].fix}")
    if not isinstance(tree, Table):
        raise ConfigError(_REFUSAL)
    return tree


def _parse(text: str) -> _Node:
    def build(stream: Iterator[Any]) -> _Node:
        nodes = [_node(event, stream, text, {}) for event in stream if isinstance(event, events.NodeEvent)]
        return nodes[0] if nodes else _Node(len(text), len(text), {})

    try:
        root = syntax.read(text, build)
    except InvalidYaml:
        raise ConfigError(_REFUSAL) from None
    if not isinstance(root.content, dict):
        raise ConfigError(_REFUSAL)
    return root


def _node(event: Any, stream: Iterator[Any], text: str, anchors: dict[str, _Node]) -> _Node:
    node = _Node(event.start_mark.index, event.end_mark.index, None)
    if isinstance(event, events.AliasEvent):
        node.alias_of = anchors[event.anchor]
        node.content = node.alias_of.content
        return node
    if event.anchor:
        anchors[event.anchor] = node
    if isinstance(event, events.ScalarEvent):
        node.content = "" if not event.style and event.value in NULLS else event.value
        node.end = node.start + len(text[node.start : node.end].rstrip())
        return node
    while not isinstance(inner := next(stream), events.CollectionEndEvent):
        child = _node(inner, stream, text, anchors)
        if child.start == child.end and node.children:  # no value: its place is after the key's colon
            child.start = child.end = text.find(":", node.children[-1].end) + 1
        node.children.append(child)
    node.is_flow = bool(event.flow_style)
    node.end = inner.end_mark.index if node.is_flow else node.children[-1].end
    items = [child.content for child in node.children]
    is_mapping = isinstance(event, events.MappingStartEvent)
    node.content = dict(zip(items[::2], items[1::2], strict=True)) if is_mapping else items
    return node


_Edit = tuple[int, int, str]
"""Start, end, and what stands there instead."""


def with_content(text: str, wanted: dict[str, Any], parse: Parse = parse) -> str:
    """`text` with the `wanted` content, and the entries of its sections in that order. Raises ConfigError."""
    whole = text if text.endswith("\n") else text + "\n"
    nodes = lru_cache(maxsize=1)(_parse)
    new = _spliced(whole, _edits(whole, nodes(whole), wanted))
    while moves := list(_moves(new, nodes(new), wanted, ())):
        new = _spliced(new, moves)
    found = as_content(_tree(new, parse), empty="")
    if {key: one or "" for key, one in found.items()} != {key: one or "" for key, one in wanted.items()}:
        raise ConfigError(_REFUSAL)
    return text if new == whole else new


def _moves(text: str, node: _Node, wanted: Any, path: KeyPath) -> Iterator[_Edit]:
    """Sort the outermost mappings that are out of order. An entry takes the comments above it along."""
    if not (isinstance(node.content, dict) and isinstance(wanted, dict) and node.children):
        return
    pairs = list(zip(node.children[::2], node.children[1::2], strict=True))
    if node.content.keys() != wanted.keys() or len(pairs) != len(wanted):
        raise ConfigError(_REFUSAL)
    if not is_ordered(path) or list(node.content) == list(wanted):
        for key, value in pairs:
            yield from _moves(text, value, wanted[key.content], (*path, key.content))
        return
    spans = [(key.start, value.end) for key, value in pairs]
    if not node.is_flow:
        start = _line_start(text, pairs[0][0])
        while start and text[(above := text.rfind("\n", 0, start - 1) + 1) : start].lstrip().startswith("#"):
            start = above
        spans = list(pairwise([start, *(_next_line(text, end) for _, end in spans)]))
    written = {name: text[start:end] for name, (start, end) in zip(node.content, spans, strict=True)}
    yield from ((start, end, written[name]) for name, (start, end) in zip(wanted, spans, strict=True))


def _spliced(text: str, edits: list[_Edit]) -> str:
    parts, at = [], 0
    for start, end, instead in sorted(edits, key=lambda edit: edit[:2]):
        parts += [text[at:start], instead]
        at = max(at, end)
    return "".join([*parts, text[at:]])


def _edits(text: str, root: _Node, wanted: dict[str, Any]) -> list[_Edit]:
    """The edits that lead to `wanted`. An alias of something that changes is written out as it was."""
    changed: list[_Node] = []
    edits = list(_mapping_edits(text, root, wanted, changed))

    def is_overwritten(node: _Node) -> bool:
        return any(start <= node.start < end for start, end, _ in edits)

    return edits + [
        (leaf.start, leaf.end, _flow(leaf.content))
        for leaf in root.leaves()
        if leaf.alias_of
        and not is_overwritten(leaf)
        and (is_overwritten(leaf.alias_of) or any(leaf.alias_of is one for one in changed))
    ]


def _mapping_edits(text: str, node: _Node, wanted: dict[str, Any], changed: list[_Node]) -> Iterator[_Edit]:
    if node.content != wanted:
        changed.append(node)
    pairs = list(zip(node.children[::2], node.children[1::2], strict=True))
    for key, value in pairs:
        new = wanted.get(key.content)
        if new is None:
            yield _removal(text, key, value, is_flow=node.is_flow)
        elif new != value.content:
            yield from _value_edits(text, (key, value), new, changed, is_flow=node.is_flow)
    added = {name: value for name, value in wanted.items() if name not in node.content}
    if node.is_flow:
        kept = [value for key, value in pairs if key.content in wanted]
        at = kept[-1].end if kept else node.end - 1
        if added:
            separator = ", " if kept else ""
            yield at, at, separator + _flow(added)[1:-1]
        if kept and kept[-1] is not pairs[-1][1] and (comma := _COMMA.match(text, at)):
            yield at, comma.end(), comma["before"]
    elif added:
        at = _next_line(text, node.end)
        yield at, at, as_yaml(added, _indent(text, pairs[0][0]) if pairs else "")


def _value_edits(
    text: str, pair: tuple[_Node, _Node], new: Any, changed: list[_Node], *, is_flow: bool
) -> Iterator[_Edit]:
    key, value = pair
    if _is_window_list(key.content, new) and value.children and not value.is_flow:
        changed.append(value)
        yield from _item_edits(text, key, value, new, changed)
    elif inner := _inner_mappings(key.content, value, new):
        for mapping, one in inner:
            yield from _mapping_edits(text, mapping, one, changed)
    else:
        yield from _replacement(text, key, value, new, is_flow=is_flow)


def _is_window_list(key: str, value: Any) -> bool:
    """True for maintenance windows, which are written and edited one to a line."""
    return key == MAINTENANCE and isinstance(value, list) and {*map(type, value)} == {dict}


def _item_edits(
    text: str, key: _Node, node: _Node, wanted: list[Any], changed: list[_Node]
) -> Iterator[_Edit]:
    """The edits of a list of mappings in block style. The comments between its items stay."""
    items, ends = node.children, [key.end, *(item.end for item in node.children)]
    dashes = [_DASH.search(text, end, item.start + 1) for end, item in zip(ends, items, strict=False)]
    if not isinstance(node.content, list) or dashes[0] is None or None in dashes:
        raise ConfigError(_REFUSAL)
    starts, indent = [dash.start() for dash in dashes if dash], dashes[0][1]
    matcher = SequenceMatcher(a=list(map(repr, node.content)), b=list(map(repr, wanted)), autojunk=False)
    for _, first, last, start, end in (one for one in matcher.get_opcodes() if one[0] != "equal"):
        new = wanted[start:end]
        for item, item_start in zip(items[first:last], starts[first:last], strict=True):
            instead = new.pop(0) if new else None
            # The first key shares its line with the dash.
            if instead and item.children and (item.is_flow or item.children[0].content in instead):
                yield from _mapping_edits(text, item, instead, changed)
                continue
            kept = _comments(text, item.start, item, _next_line(text, item.end), indent) if instead else ""
            yield (
                item_start,
                _next_line(text, item.end),
                kept + _as_items([instead] if instead else [], indent),
            )
        if new:
            at = _next_line(text, ends[last])
            yield at, at, _as_items(new, indent)


def _as_items(items: list[Any], indent: str) -> str:
    return "".join(f"{indent}- {_flow(item)}\n" for item in items)


def _inner_mappings(key: str, value: _Node, new: Any) -> list[tuple[_Node, Any]]:
    """The mappings of `value` that are edited in place, with their new content; none if it is replaced."""
    pairs = [(value, new)]
    if key in ("routes", MAINTENANCE) and isinstance(new, list) and len(new) == len(value.children):
        pairs = list(zip(value.children, new, strict=True))
    # A block without entries is null, which only for these sections means the same as `{}`.
    can_edit = all(
        isinstance(node.content, dict)
        and node.children
        and isinstance(one, dict)
        and (one or key in _SECTIONS)
        for node, one in pairs
    )
    return pairs if can_edit else []


def _removal(text: str, key: _Node, value: _Node, *, is_flow: bool) -> _Edit:
    if not is_flow:
        return _line_start(text, key), _next_line(text, value.end), ""
    comma = _COMMA.match(text, value.end)
    return (key.start, comma.end(), comma["before"]) if comma else (key.start, value.end, "")


def _replacement(text: str, key: _Node, value: _Node, new: Any, *, is_flow: bool) -> Iterator[_Edit]:
    """Comments inside the old value move above its key."""
    indent, above = _indent(text, key), _line_start(text, key)
    yield above, above, _comments(text, key.end, value, value.end, indent)
    is_list = _is_window_list(key.content, new)
    if (is_list or (new and isinstance(new, dict) and not value.content)) and not is_flow:
        below = _next_line(text, value.end)
        yield key.end, value.end, ":"
        yield below, below, (_as_items if is_list else as_yaml)(new, indent + "  ")
    else:
        yield key.end, value.end, f": {_flow(new)}"


def _comments(text: str, start: int, value: _Node, end: int, indent: str) -> str:
    """The comments within and around `value`, each on a line."""
    bounds = [start, *(at for leaf in value.leaves() for at in (leaf.start, leaf.end)), end]
    gaps = [text[low:high] for low, high in zip(bounds[::2], bounds[1::2], strict=True)]
    headers = (BLOCK_COMMENT.match(text, leaf.start, leaf.end) for leaf in value.leaves())
    gaps += (header[1] for header in headers if header)
    return "".join(f"{indent}{one}\n" for gap in gaps for one in _COMMENT.findall(gap))


def _line_start(text: str, node: _Node) -> int:
    return text.rfind("\n", 0, node.start) + 1


def _next_line(text: str, at: int) -> int:
    return text.find("\n", at) + 1 or len(text)


def _indent(text: str, key: _Node) -> str:
    return " " * (key.start - _line_start(text, key))


def as_yaml(mapping: dict[str, Any], indent: str = "") -> str:
    """`mapping` as lines in block style."""
    return "".join(
        f"{indent}{_flow(key)}:"
        + (
            f"\n{as_yaml(value, indent + '  ')}"
            if value and isinstance(value, dict)
            else f"\n{_as_items(value, indent + '  ')}"
            if _is_window_list(key, value)
            else f" {_flow(value)}\n"
        )
        for key, value in mapping.items()
    )


def _flow(content: Any) -> str:
    """`content` on one line that is valid both inside and outside of brackets."""
    if isinstance(content, dict):
        return "{" + ", ".join(f"{_flow(key)}: {_flow(value)}" for key, value in content.items()) + "}"
    if isinstance(content, list):
        return "[" + ", ".join(map(_flow, content)) + "]"
    if content is NULL:
        return "null"
    if _PLAIN.fullmatch(content):
        return str(content)
    return "'{}'".format(content.replace("'", "''")) if content.isprintable() else double_quoted(content)
