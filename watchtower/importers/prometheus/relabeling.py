"""Applies `relabel_configs`, which select the target and module that the exporter probes."""

from __future__ import annotations

import re
from collections.abc import Iterable
from hashlib import md5
from typing import Final

from watchtower.importers.prometheus.patterns import python_pattern
from watchtower.importers.result import CannotImport
from watchtower.importers.section import Section
from watchtower.probes.probe import cpu_limit

VALUE_MAX: Final = 65536
LIMIT_S: Final = 2.0
"""The CPU limit for one target. A pattern that Go matches in linear time can take hours in Python."""


def relabel(labels: dict[str, str], rules: Iterable[Section]) -> dict[str, str]:
    """The labels after all rules, in the spelling of Prometheus or of its operator."""
    with cpu_limit(LIMIT_S, "simplify its `regex`"):
        for rule in rules:
            labels = {name: value for name, value in _apply(rule, labels).items() if value}
    return labels


def _apply(rule: Section, labels: dict[str, str]) -> dict[str, str]:
    try:
        pattern = re.compile(python_pattern(rule.text("regex", "(.*)")), re.DOTALL | re.ASCII)
    except (re.error, OverflowError):
        raise CannotImport("a `regex` of its relabeling cannot be read") from None
    sources = rule.texts("source_labels", "sourceLabels")
    value = rule.text("separator", ";").join(labels.get(name, "") for name in sources)
    action, replacement = rule.text("action", "replace").lower(), rule.text("replacement", "$1")
    target, found = rule.text("target_label") or rule.text("targetLabel"), pattern.fullmatch(value)
    changes = {}
    if action == "replace":
        changes = {_expand(target, found): _expand(replacement, found)} if found else {}
    elif action in {"keep", "drop", "keepequal", "dropequal"}:
        is_hit = value == labels.get(target, "") if action.endswith("equal") else bool(found)
        if is_hit != action.startswith("keep"):
            raise CannotImport("relabeling drops it, so Prometheus does not probe it either")
    elif action in {"lowercase", "uppercase"}:
        changes = {target: value.lower() if action == "lowercase" else value.upper()}
    elif action == "labelmap":
        hits = filter(None, map(pattern.fullmatch, labels))
        changes = {_expand(replacement, hit): labels[hit.string] for hit in hits}
    elif action in {"labeldrop", "labelkeep"}:
        changes = {name: "" for name in labels if bool(pattern.fullmatch(name)) == (action == "labeldrop")}
    elif action == "hashmod" and re.fullmatch(r"[1-9]\d{0,18}", rule.text("modulus")):
        digest = md5(value.encode(), usedforsecurity=False).digest()
        changes = {target: str(int.from_bytes(digest[8:], "big") % int(rule.text("modulus")))}
    else:
        raise CannotImport(f"the relabeling action `{action}` is not known")
    if any(len(text) > VALUE_MAX for text in changes.values()):
        raise CannotImport(f"relabeling produces a value of more than {VALUE_MAX} characters")
    return labels | changes


def _expand(template: str, found: re.Match[str]) -> str:
    """Expand as Go does: `$1x` is the group `1x`, and a group that does not exist is empty."""
    numbered = {str(number): text for number, text in enumerate((found[0], *found.groups()))}
    groups = {**numbered, **found.groupdict(), "$": "$"}
    return re.sub(r"\$(?:\{(\w+)\}|(\w+|\$))", lambda name: groups.get(name[1] or name[2]) or "", template)
