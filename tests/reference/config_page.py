"""The tables of config.md, from the declarations of keys and kinds."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from reference.pages import table

from watchtower.config.conditions import OPERATORS
from watchtower.config.schema import FILE
from watchtower.config.services import DEFAULTS, ServiceType, forms
from watchtower.core.keys import ListOf, MapOf, Section, Type
from watchtower.probes import kinds
from watchtower.probes.kind import Field

Row = tuple[str, ...]


def blocks() -> dict[str, str]:
    """The tables of keys, kinds and condition fields."""
    return {
        "keys": table(("key", "type", "default", "meaning"), _without_repeats(_key_rows(FILE, ""))),
        "kinds": table(("kind", "written as", "by default it succeeds with"), _kind_rows()),
        "fields": table(("field", "kinds", "compares with", "type"), _field_rows()),
        "operators": table(
            ("type", "operators"), ((name, f"`{' '.join(allowed)}`") for name, allowed in OPERATORS.items())
        ),
    }


def _key_rows(declared: Type, prefix: str) -> Iterator[Row]:
    match declared:
        case Section():
            for name, key in declared.keys.items():
                if key.doc or not isinstance(key.type, Section):
                    default = f"`{key.default}`" if key.default else key.unset or "none"
                    yield (
                        f"`{prefix}{name}`",
                        key.type.label,
                        "required" if key.required else default,
                        key.doc,
                    )
                yield from _key_rows(key.type, f"{prefix}{name}.")
        case ListOf():
            yield from _key_rows(declared.item, prefix)
        case MapOf():
            yield from _key_rows(declared.item, f"{prefix}<{declared.noun}>.")
        case ServiceType():
            yield from _service_rows(prefix)


def _without_repeats(rows: Iterable[Row]) -> Iterator[Row]:
    """Refer to a service's key where `defaults` or a component has one with the same meaning."""
    meanings: dict[str, str] = {}
    for key, label, default, doc in rows:
        section, name = re.fullmatch(r"`(\w+)(?:\.<\w+>)?\.?(.*)`", key).groups()
        if section == "services":
            meanings[name] = doc.removeprefix("probed: ")
        is_repeat = section in ("defaults", "components") and meanings.get(name) == doc
        yield key, label, default, "as for services" if is_repeat else doc


def _service_rows(prefix: str) -> Iterator[Row]:
    """One row for each key, however many kinds have it; the most common keys first."""
    by_key: dict[str, dict[str, Row]] = defaultdict(dict)
    for form in forms():
        for key, *cells in _key_rows(form, ""):
            by_key[key.strip("`")][form.kind.name] = tuple(cells)
    selectors = dict.fromkeys(form.selector for form in forms())
    probed = [kind.name for kind in kinds.every() if kind.probe]
    with_tls = list(by_key["verify"])
    for key in sorted(by_key, key=lambda key: (key not in selectors, len(by_key[key]) < len(probed))):
        rows = by_key[key]
        label, default, doc = (
            _cell({kind: row[column] for kind, row in rows.items()}) for column in range(3)
        )
        if key.partition(".")[0] in DEFAULTS.keys:
            default = f"`defaults.{key}`"
        if key == "url":
            default = f"one of {', '.join(selectors)}"
        elif key in selectors:
            default = "none"
            doc = f"instead of `url`: {doc}"
        elif key != "verify" and list(rows) == with_tls:
            doc = f"the kinds with `verify`: {doc}"
        elif len(rows) < len(kinds.REGISTRY) and len({row[2] for row in rows.values()}) == 1:
            doc = f"{'probed' if list(rows) == probed else ', '.join(rows)}: {doc}"
        yield f"`{prefix}{key}`", label, default, doc


def _kind_rows() -> Iterator[Row]:
    for kind in kinds.every():
        extra = f" (extra `{kind.requires[0]}`)" if kind.requires else ""
        yield kind.name + extra, ", ".join(f"`{form}`" for form in kind.syntax), kind.succeeds


def _field_rows() -> Iterator[Row]:
    by_name: dict[str, dict[str, Field]] = defaultdict(dict)
    for kind in kinds.every():
        for field in kind.fields:
            by_name[field.name][kind.name] = field
    for name, fields in by_name.items():
        docs = {kind: field.doc for kind, field in fields.items()}
        types = {kind: field.type for kind, field in fields.items()}
        yield f"`{name}`", " ".join(fields), _cell(docs), _cell(types)


def _cell(by_kind: Mapping[str, str]) -> str:
    """The text that all kinds share, or each text with the kinds that it applies to."""
    by_text: dict[str, list[str]] = defaultdict(list)
    for kind, text in by_kind.items():
        by_text[text].append(kind)
    return "; ".join(
        f"{', '.join(names)}: {text}" if len(by_text) > 1 else text for text, names in by_text.items()
    )
