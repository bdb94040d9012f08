"""The keys `mention` of routes and channels, and `slack_id`. core/alerting/mentions.py applies them."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any, Final
from urllib.parse import unquote

from watchtower.core.alerting.mentions import EVERYBODY
from watchtower.core.formatting import listed
from watchtower.core.keys import Fault, InvalidValue, Key, KeyPath, KnownValues, ListOf, Section, Value
from watchtower.core.model import Severity
from watchtower.core.schema.routes import Mention
from watchtower.core.secret import Secret
from watchtower.core.values import NAME

NAMED_MAX: Final = 20
_ID: Final = "(?:[A-Z]{8}|(?=[A-Z]*[0-9])[A-Z0-9]{8,20})"
"""A Slack ID after its type letter. A longer word without a digit is a name in capitals."""
_LABEL: Final = r"(?:\|[^<>]*)?"
_FORMS: Final = re.compile(
    rf"@?(here|channel|[UWS]{_ID})|<(?:!(here|channel)|@([UW]{_ID})|!subteam\^(S{_ID})){_LABEL}>"
)
_DIRECT_MESSAGE: Final = re.compile(
    r"(?i:slack)://(?=.*xox[a-z][.-]).*(?:/|[?&;]to=)[@+]?([UW](?=[A-Z]*[0-9])[A-Z0-9]{8,20})/?(?:[?&;:].*)?"
)
_WHERE: Final = (
    'for a person choose "Copy member ID" in the menu of the profile (U012ABCDEF), for a user group '
    '"Copy group ID" in the menu of the group (S012ABCDEF); or write "@here", "@channel" or a rotation'
)


def read_mention(text: str) -> str:
    """`here`, `channel`, the ID of a member (U, W) or user group (S), or a name that must be a rotation's."""
    if found := _FORMS.fullmatch(text.strip()):
        return next(filter(None, found.groups()))
    if all(_FORMS.fullmatch(part) for part in re.split(r"[\s,]+", text.strip())):
        raise InvalidValue("several mentions in one value", 'write a list, as in ["@here", U012ABCDEF]')
    if text.strip("@<!>").lower() in ("everyone", "all"):
        raise InvalidValue("the whole workspace cannot be mentioned", 'write "@channel"')
    if re.fullmatch(f"[CDG]{_ID}", text):
        raise InvalidValue("this is the ID of a conversation, not of a person or user group", _WHERE)
    if NAME.fullmatch(name := text.strip().removeprefix("@")):
        return name
    raise InvalidValue("Slack mentions need an ID, not a name or an address", _WHERE)


def unknown_rotation(who: str, rotations: Collection[str]) -> InvalidValue | None:
    """The error for a mention that is a name, but not that of a rotation."""
    if who in (*EVERYBODY, *rotations) or not NAME.fullmatch(who):
        return None
    known = f" ({listed([*filter(NAME.fullmatch, rotations)], 5)})" if rotations else ""
    return InvalidValue("there is no such rotation, and other Slack mentions need an ID", _WHERE + known)


def _read_slack_id(text: str) -> str:
    if _FORMS.fullmatch(text.strip()) and (who := read_mention(text)) not in EVERYBODY:
        return who
    fix = 'choose "Copy member ID" in the menu of the profile (U012ABCDEF)'
    raise InvalidValue("not the ID of a Slack member or user group", fix)


def direct_recipient(url: Secret) -> str:
    """The ID of the member to whom a Slack bot with this URL writes, or ""."""
    found = _DIRECT_MESSAGE.fullmatch(unquote(url.reveal()))
    return found[1] if found else ""


class _BySeverity(Section):
    def parse(
        self, content: object, path: KeyPath, faults: list[Fault], known: KnownValues | None = None
    ) -> dict[str, Any]:
        if not isinstance(content, dict):
            raise InvalidValue("the severity is missing", 'write it like {critical: ["@here"]}')
        return super().parse(content, path, faults, known)


def _flat(**by_severity: tuple[str, ...]) -> tuple[Mention, ...]:
    return tuple(Mention(Severity(name), who) for name, named in by_severity.items() for who in named)


_WHO: Final = ListOf(Value(read_mention, "`@here`, `@channel`, Slack ID or rotation"), NAMED_MAX)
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
SLACK_ID: Final = Key(
    Value(_read_slack_id, "Slack ID"),
    "for a person in a rotation: the member ID by which Slack [mentions](routing.md#mentions) them",
    name="slack_id",
    unset="a Slack bot's recipient",
)
