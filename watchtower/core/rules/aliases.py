"""Finds the service that a user means by a name or title, in upper or lower case."""

from __future__ import annotations

from collections.abc import Iterable, Mapping


class Aliases:
    """An index of names, each with its aliases."""

    def __init__(self, aliases: Mapping[str, Iterable[str]]) -> None:
        self._exact = frozenset(aliases)
        self._by_alias: dict[str, set[str]] = {}
        for name, others in aliases.items():
            for alias in filter(None, (name, *others)):
                self._by_alias.setdefault(alias.casefold(), set()).add(name)

    def resolve(self, text: str) -> str | None:
        """The name that `text` refers to, or None if it is unknown or ambiguous. An exact name wins."""
        if text in self._exact:
            return text
        names = self._by_alias.get(text.casefold(), ())
        return next(iter(names)) if len(names) == 1 else None
