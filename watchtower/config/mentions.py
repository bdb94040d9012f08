"""The key `mention` of routes and channels. core/alerting/mentions.py applies it."""

from __future__ import annotations

import re
from typing import Any, Final

from watchtower.core.keys import Fault, InvalidValue, Key, KeyPath, KnownValues, ListOf, Section, Value
from watchtower.core.model import Severity
from watchtower.core.schema.routes import Mention

NAMED_MAX: Final = 20
_ID: Final = "(?:[A-Z]{8}|(?=[A-Z]*[0-9])[A-Z0-9]{8,20})"
"""A Slack ID after its type letter. A longer word without a digit is a name in capitals."""
_LABEL: Final = r"(?:\|[^<>]*)?"
_FORMS: Final = re.compile(
    rf"@?(here|channel|[UWS]{_ID})|<(?:!(here|channel)|@([UW]{_ID})|!subteam\^(S{_ID})){_LABEL}>"
)
_WHERE: Final = (
    'for a person choose "Copy member ID" in the menu of the profile (U012ABCDEF), for a user group '
    '"Copy group ID" in the menu of the group (S012ABCDEF); or write "@here" or "@channel"'
)


def read_mention(text: str) -> str:
    """`here`, `channel`, or the ID of a member (U, W) or user group (S)."""
    if found := _FORMS.fullmatch(text.strip()):
        return next(filter(None, found.groups()))
    if all(_FORMS.fullmatch(part) for part in re.split(r"[\s,]+", text.strip())):
        raise InvalidValue("several mentions in one value", 'write a list, as in ["@here", U012ABCDEF]')
    if text.strip("@<!>").lower() in ("everyone", "all"):
        raise InvalidValue("the whole workspace cannot be mentioned", 'write "@channel"')
    if re.fullmatch(f"[CDG]{_ID}", text):
        raise InvalidValue("this is the ID of a conversation, not of a person or user group", _WHERE)
    raise InvalidValue("Slack mentions need an ID, not a name or an address", _WHERE)


class _BySeverity(Section):
    def parse(
        self, content: object, path: KeyPath, faults: list[Fault], known: KnownValues | None = None
    ) -> dict[str, Any]:
        if not isinstance(content, dict):
            raise InvalidValue("the severity is missing", 'write it like {critical: ["@here"]}')
        return super().parse(content, path, faults, known)


def _flat(**by_severity: tuple[str, ...]) -> tuple[Mention, ...]:
    return tuple(Mention(Severity(name), who) for name, named in by_severity.items() for who in named)


_WHO: Final = ListOf(Value(read_mention, "`@here`, `@channel` or Slack ID"), NAMED_MAX)
MENTION: Final = Key(
    _BySeverity(
        None,
        *(
            Key(_WHO, f"whom {one} alerts [mention](routing.md#mentions) in Slack", name=one.value)
            for one in Severity
        ),
        build=_flat,
    ),
    name="mention",
)
