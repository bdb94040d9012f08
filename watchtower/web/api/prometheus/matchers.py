"""Alertmanager's API v2: conversion of matchers, and the parameters that its listings share."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

from aiohttp import web
from msgspec import Struct

from watchtower.core.formatting import HIDDEN, is_line, shown_key
from watchtower.core.model import POSTED_MATCHERS_MAX, Matcher, Syntax
from watchtower.core.records.prometheus import ALERT_PREFIX
from watchtower.core.rules.matching import PATTERN_MAX, PATTERNS_MAX
from watchtower.core.schema import label_matchers
from watchtower.core.schema.globs import WILDCARDS, NoGlobsError, globs_of
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.web.routes import BadBody, BadQuery, Param

FILTER: Final = Param("filter", "Matchers that must all match.", list[str], ['team="web"'])
_SPECIAL: Final = frozenset("\\.*+?()[]{}^$|")


class LabelMatcher(Struct, frozen=True, rename="camel"):
    """A matcher as Alertmanager writes it."""

    name: str
    value: str
    is_regex: bool = False
    is_equal: bool = True


def flag(request: web.Request, name: str) -> bool:
    """A parameter that is true by default. Raises BadQuery."""
    text = (request.query.get(name) or "true").lower()
    if text not in ("true", "false", "1", "0"):
        raise BadQuery(f"{name} must be true or false")
    return text in ("true", "1")


def filters(request: web.Request, name: str, key: bytes = b"") -> tuple[Matcher, ...]:
    """The matchers in a parameter that may be repeated. Raises BadQuery."""
    found: list[Matcher] = []
    for text in filter(None, request.query.getall(name, [])):
        try:
            found += map(_of_subject, label_matchers.parse_typed(text, key))
        except NoMatcher as error:
            raise BadQuery(f"{name}: {error}") from None
        if len(found) > POSTED_MATCHERS_MAX:
            raise BadQuery(f"{name} may have at most {POSTED_MATCHERS_MAX} matchers")
    return tuple(found)


def to_matcher(matcher: LabelMatcher, key: bytes = b"") -> Matcher:
    """Convert an Alertmanager matcher. `key` hashes a value that contains a password. Raises BadBody."""
    operator = (("!=", "="), ("!~", "=~"))[matcher.is_regex][matcher.is_equal]
    try:
        return _of_subject(label_matchers.make(matcher.name, operator, matcher.value, key))
    except NoMatcher as error:
        raise BadBody(f"matcher `{shown_key(matcher.name)}`: {error}") from None


def _of_subject(matcher: Matcher) -> Matcher:
    """`service="alert/…"` names the subject of an incident, which only globs see."""
    if matcher.label == "service" and matcher.patterns[0].startswith(ALERT_PREFIX):
        with suppress(BadBody):
            return _matcher(from_matcher(matcher))
    return matcher


def _matcher(matcher: LabelMatcher) -> Matcher:
    if not matcher.name or not is_line(matcher.name + matcher.value):
        raise BadBody("a matcher must have a name and no control characters")
    if not matcher.value:  # an empty label is a missing one
        return Matcher(label=matcher.name, patterns=("*",), is_not=matcher.is_equal)
    if not matcher.is_regex and "*" in matcher.value.replace(HIDDEN, ""):
        raise BadBody(
            f"{shown_key(matcher.name)}: a literal * cannot be matched; for any text write =~ and .*"
        )
    patterns = _globs(matcher) if matcher.is_regex else (matcher.value,)
    if max(map(len, patterns)) > PATTERN_MAX:
        raise BadBody(f"{shown_key(matcher.name)}: a value may have at most {PATTERN_MAX} characters")
    return Matcher(label=matcher.name, patterns=patterns, is_not=not matcher.is_equal)


def _globs(matcher: LabelMatcher) -> tuple[str, ...]:
    try:
        globs = globs_of(matcher.value, PATTERNS_MAX)
    except NoGlobsError:
        works = f"text, (a|b), [1-3], a?, ., .* and .+ work here, with up to {PATTERNS_MAX} alternatives"
        raise BadBody(f"{shown_key(matcher.name)}: in regular expressions, only {works}") from None
    if not all(glob.strip("*") for glob in globs):
        raise BadBody(f'{shown_key(matcher.name)}: it also matches a missing label; use ="" for that')
    return globs


def from_matcher(matcher: Matcher) -> LabelMatcher:
    """Globs and lists of values become a regular expression."""
    first = matcher.patterns[0]
    if matcher.syntax:
        return LabelMatcher(matcher.label, first, matcher.syntax is Syntax.REGEX, not matcher.is_not)
    is_regex = len(matcher.patterns) > 1 or "*" in first or "?" in first
    value = "|".join(map(_regex, matcher.patterns)) if is_regex else first
    return LabelMatcher(matcher.label, value, is_regex, not matcher.is_not)


def _regex(glob: str) -> str:
    wild = {written: regex for regex, written in WILDCARDS.items()}
    parts = re.findall(r"\?\*|.", glob if glob.strip("*") else "?*")
    return "".join(wild.get(part, f"\\{part}" if part in _SPECIAL else part) for part in parts)
