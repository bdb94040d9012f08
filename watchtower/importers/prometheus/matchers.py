"""Reads, combines and compares the matchers of Alertmanager's routes and inhibitions."""

from __future__ import annotations

from watchtower.core.model import Matcher, Syntax
from watchtower.core.schema.label_matchers import NoMatcher, accepts, make, parse, text_of
from watchtower.importers.result import CannotImport
from watchtower.importers.section import Section
from watchtower.importers.variables import MARKER, shown

Match = tuple[Matcher, ...]


def matchers(section: Section, prefix: str = "") -> Match:
    """The matchers from `match`, `match_re` and `matchers`."""
    found = [matcher(label, "=", value) for label, value in section.pairs(f"{prefix}match").items()]
    found += [matcher(label, "=~", value) for label, value in section.pairs(f"{prefix}match_re").items()]
    for text in section.texts(f"{prefix}matchers"):
        try:
            found += parse(text)
        except NoMatcher as error:
            raise _unreadable(text.partition("=")[0], error) from None
    return tuple(found)


def matcher(label: str, operator: str, value: str) -> Matcher:
    """Build a matcher. Raises CannotImport if it is invalid."""
    try:
        return make(label, operator, value)
    except NoMatcher as error:
        raise _unreadable(label, error) from None


def _unreadable(label: str, error: NoMatcher) -> CannotImport:
    return CannotImport(f"the matcher on {shown(label)[:60]!r} cannot be read: {error}")


def texts(match: Match) -> list[str]:
    """The value of `match`, `source` or `target`."""
    return list(map(text_of, match))


def braced(match: Match) -> str:
    """Matchers as Alertmanager prints them."""
    return "{" + ", ".join(texts(match)) + "}"


def both(first: Match, second: Match) -> list[Match]:
    """The match that requires both, or none if it is certain that they exclude each other."""
    merged = tuple(dict.fromkeys(first + second))
    follows = {term: _follows(term, merged) for term in merged}
    return [] if False in follows.values() else [tuple(term for term in merged if not follows[term])]


def covers(wide: Match, narrow: Match) -> bool:
    """Whether everything that matches `narrow` is certain to match `wide`."""
    return all(term in narrow or _follows(term, narrow) for term in wide)


def _follows(term: Matcher, others: Match) -> bool | None:
    """Whether the matcher holds wherever the others do, or None if they do not determine that."""
    for other in others:
        if other.label != term.label or other == term:
            continue
        if (other.patterns, other.syntax) == (term.patterns, term.syntax):
            return False
        is_value = other.syntax is Syntax.TEXT and not other.is_not
        if is_value and not MARKER.search(term.patterns[0] + other.patterns[0]):
            return accepts(term, other.patterns[0])
    return None
