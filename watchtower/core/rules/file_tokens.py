"""The tokens of a peer's local file, and those that were taken out of it.

Invariant: a token that has left the file does not work on that peer, and one whose scope was lowered there
has no higher one, whatever a revision says. Only the file can give either back.

    the file has jane and ci, a revision has jane, ci and bob  ->  jane is removed  ->  ci and bob work
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.settings import Token

LIMITS_MAX: Final = 10_000
"""Beyond this the oldest are forgotten."""
_SCOPES: Final = ("", "read", "write", "admin")


class Grant(Struct, frozen=True):
    """The name of a token and its scope, which is "" if it has ended."""

    name: str
    scope: str


class FileTokens(Struct, frozen=True):
    """By the hash of each value: what the file has `listed`, and the `limits` of what it has reduced."""

    listed: dict[str, Grant] = {}
    limits: dict[str, Grant] = {}

    @property
    def ended_names(self) -> frozenset[str]:
        """The names that the ended tokens had."""
        return frozenset(one.name for one in self.limits.values() if not one.scope)

    def with_added(self, tokens: Iterable[Token]) -> FileTokens:
        """After the file was seen with these tokens. Nothing ends, since somebody may be editing it."""
        listed, limits = dict(self.listed), dict(self.limits)
        for token in tokens:
            key = _hash(token)
            if _rank(token) >= _rank(listed.get(key)):
                listed[key] = Grant(token.name, token.scope)
            if _rank(token) > _rank(limits.get(key)):
                limits.pop(key, None)
        return FileTokens(listed, limits)

    def after_reload(self, tokens: Collection[Token], unreadable: Collection[str]) -> FileTokens:
        """After the file was loaded with only these tokens, and with errors in the `unreadable` ones."""
        listed = {key: one for key, one in self.listed.items() if one.name in unreadable}
        listed |= FileTokens().with_added(tokens).listed
        limits = self.with_added(tokens).limits
        for key, before in self.listed.items():
            if _rank(listed.get(key)) < _rank(before):
                limits[key] = listed.get(key, Grant(before.name, ""))
        return FileTokens(listed, dict(list(limits.items())[-LIMITS_MAX:]))

    def limited(self, tokens: Iterable[Token]) -> tuple[Token, ...]:
        """What is left of the tokens of any text."""
        left = []
        for token in tokens:
            limit = self.limits.get(_hash(token))
            if limit is None or _rank(token) <= _rank(limit):
                left.append(token)
            elif limit.scope:
                left.append(replace(token, scope=limit.scope))
        return tuple(left)


def _rank(holder: Token | Grant | None) -> int:
    return _SCOPES.index(holder.scope) if holder else 0


def _hash(token: Token) -> str:
    return hashlib.sha256(token.token.reveal().encode()).hexdigest()
