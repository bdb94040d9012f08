"""`http.groups`: the scopes of the groups that a proxy with a login names in a header."""

from __future__ import annotations

import unicodedata
from typing import Annotated, Any, Final

from msgspec import Struct

from watchtower.core.keys import InvalidValue, Key, MapOf, Section, Value
from watchtower.core.values import LINK, line, one_of, read_header_name

SCOPE: Final = one_of("read", "write", "admin")


def _check_group(text: str) -> None:
    if not text or text != text.strip():
        raise InvalidValue("the name of a group is empty, or has spaces around it", "remove them")
    line().convert(text)


class ProxyGroups(Struct, frozen=True, kw_only=True):
    """How to read the header, and what each group may do."""

    header: Annotated[
        str,
        Key(Value(read_header_name, "header name"), "header with the user's groups, as in `X-Remote-Groups`"),
    ]
    scopes: Annotated[
        tuple[tuple[str, str], ...],
        Key(
            MapOf(SCOPE, 100, noun="group", check_name=_check_group),
            "the scope of each group; a user gets the highest. Names are case-sensitive",
        ),
    ]
    separator: Annotated[
        str, Key(line(1, "character"), "character that separates the groups in the header")
    ] = ","
    logout_url: Annotated[str, Key(LINK, "where *Log out* leads these users")] = ""

    def named_in(self, header: str) -> list[tuple[str, str]]:
        """The `scopes` whose group is in this value of the header."""
        sent = {one.strip(" \t") for one in unicodedata.normalize("NFC", header).split(self.separator)}
        return [one for one in self.scopes if unicodedata.normalize("NFC", one[0]) in sent]


def _checked(**fields: Any) -> ProxyGroups:
    groups = ProxyGroups(**fields)
    if not groups.separator:
        raise InvalidValue("the separator is empty", 'write one character, as in "|"')
    if any(groups.separator in name for name, _ in groups.scopes):
        fix = "let the proxy send short names, or set another `separator`"
        raise InvalidValue("the name of a group has the separator in it, so it would never match", fix)
    return groups


GROUPS: Final = Section(ProxyGroups, build=_checked)
