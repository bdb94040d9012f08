"""Readers of values with a grammar of their own: cluster secrets, templates, active hours, dependencies.

Each raises InvalidValue. The common types are in core/values.py.
"""

from __future__ import annotations

import re
from datetime import datetime
from itertools import pairwise
from typing import Final

from watchtower.core.formatting import is_line, shown_key, suggestion
from watchtower.core.keys import InvalidValue, JsonSchema, Type
from watchtower.core.rules.schedules import DAYS, EVERY_DAY
from watchtower.core.schema.hours import Hours
from watchtower.core.schema.parts import Need
from watchtower.core.secret import Secret
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.core.values import line, parse_count, read_name, read_timezone

BITS_MIN: Final = 128
_GENERATE_FIX: Final = "generate one with `watchtower init` or `openssl rand -hex 32`"
_COMMON_WORDS: Final = re.compile(
    r"changeme|change-me|password|passwort|passphrase|watchtower|example|letmein|qwert|secret", re.IGNORECASE
)
_RUN_MAX: Final = 2 / 3
"""Fewer than one in a billion random secrets of 32 hex digits exceed this (see `_adjacent_share`)."""
_DISTINCT_MIN: Final = 8

_WHOLE_LINE: Final = 400

_HOURS_FIX: Final = "write it like mon-fri 08:00-18:00 Europe/Berlin"
_TIMES: Final = re.compile(r"(?P<from>\d{1,2}:\d\d)-(?P<until>\d{1,2}:\d\d)", re.ASCII)
_DAY_NAMES: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_WORD: Final = re.compile(r"[^\s,\u2013-]+(?:\s*[,\u2013-]\s*[^\s,\u2013-]+)*")
"""One part of active hours. Blanks around a dash or comma, and en dashes, are accepted."""
_DAY_LENGTH: Final = 3
_MIDNIGHT: Final = 24 * 60

GROUPS_MAX: Final = 20
MEMBERS_MAX: Final = 20
DEGRADED_MAX: Final = 120
_NEED_FIX: Final = (
    "write `db`, {any_of: [a, b]}, {k_of: {2: [a, b, c]}} or {service: db, degraded: no sessions}"
)
NEED_FORMS: Final = ("service", "any_of", "k_of")


def check_secret(secret: str) -> None:
    """Refuse a guessable secret: the cluster's keys are derived from it alone."""
    if why := weakness(secret, BITS_MIN):
        raise InvalidValue(f"the secret {why}", _GENERATE_FIX)


def weakness(secret: str, bits_min: int) -> str:
    """Why `secret` seems to have fewer than `bits_min` bits, as in `repeats itself`; else ""."""
    bits = int(len(secret) * _bits_per_character(secret))
    if bits < bits_min:
        return f"is too weak: about {bits} bits, but {bits_min} are required"
    if _COMMON_WORDS.search(secret):
        return "contains a common word; it must be random"
    if len(set(secret)) < _DISTINCT_MIN or _is_periodic(secret) or _adjacent_share(secret) > _RUN_MAX:
        return "repeats itself; it must be random"
    return ""


def _bits_per_character(secret: str) -> float:
    if re.fullmatch(r"\d*", secret, re.ASCII):
        return 3.3
    if re.fullmatch(r"[0-9a-f]*|[0-9A-F]*", secret):
        return 4.0
    if re.fullmatch(r"[A-Za-z]?[a-z\s_.,-]*|[A-Z\s_.,-]*", secret):
        # Words have about two and a half bits per letter, even when chosen at random.
        return 2.3
    return 6.0


def _is_periodic(secret: str) -> bool:
    return secret in (secret + secret)[1:-1]


def _adjacent_share(secret: str) -> float:
    """The share of characters that equal the previous one or are next to it in the alphabet."""
    near = sum(abs(ord(left) - ord(right)) <= 1 for left, right in pairwise(secret))
    return near / max(1, len(secret) - 1)


def read_service_name(text: str) -> str:
    """The name of a service: `cluster` and `peer/...` are subjects of the cluster's own incidents."""
    if text == CLUSTER_SUBJECT or text.startswith(PEER_PREFIX):
        raise InvalidValue(
            "this name is reserved for incidents about the cluster and its peers", "choose another name"
        )
    try:
        return read_name(text)
    except InvalidValue as error:
        raise InvalidValue(
            "not a valid name for a service", f"{error.fix}; use `title:` for a display name"
        ) from None


def read_secret(text: str) -> Secret:
    """A cluster secret of at least 128 bits."""
    check_secret(text)
    return Secret(text)


def read_storage_path(text: str) -> str:
    """The path of a folder, not yet expanded."""
    if not text or not text.isprintable():
        raise InvalidValue("not a valid path", "name a folder, as in /var/lib/watchtower")
    return text


def read_local_time(text: str) -> datetime:
    """A local date and time, without a zone."""
    if not re.fullmatch(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d(:\d\d)?", text, re.ASCII):
        raise InvalidValue("not a valid time", "write it like 2026-12-01 22:00; set the time zone with `tz:`")
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        raise InvalidValue("there is no such day or time", "as in 2026-12-01 22:00") from None


def read_template(text: str) -> str:
    """A valid Jinja template for messages."""
    from watchtower import templating  # noqa: PLC0415 - Jinja is slow to import, and rarely needed

    try:
        templating.check(text)
    except templating.InvalidTemplate as error:
        lines = text.splitlines(keepends=True)[: error.line - 1]
        raise InvalidValue(error.what, error.fix, start=sum(map(len, lines)), width=_WHOLE_LINE) from None
    return text


def read_hours(text: str) -> Hours:
    """Parse `mon-fri 08:00-18:00 Europe/Berlin`. Each part is optional; `timezone` is then ""."""
    words = [(match.start(), match[0]) for match in _WORD.finditer(text)]
    days, times, timezone = EVERY_DAY, (0, 0), ""
    seen = ""
    for start, written in words:
        word = re.sub(r"\s+", "", written).replace("\u2013", "-")
        kind = _kind(word)
        if kind in seen:
            raise InvalidValue(
                "days, times and zone may each be given only once",
                _HOURS_FIX,
                start=start,
                width=len(written),
            )
        seen += kind
        try:
            if kind == "d":
                days = _days(word)
            elif kind == "t":
                times = _times(word)
            else:
                timezone = read_timezone(word)
        except InvalidValue as error:
            raise InvalidValue(error.what, error.fix, start=start, width=len(written)) from None
    if not {"d", "t"} & set(seen):
        raise InvalidValue("days or times are required", _HOURS_FIX)
    return Hours(days=days, from_minute=times[0], until_minute=times[1], timezone=timezone)


def _kind(word: str) -> str:
    """`d` for days, `t` for times, `z` for a time zone."""
    if any(char.isdigit() for char in word) and "/" not in word:
        return "t"
    # CET and EST are zones; days are mostly in lower case.
    is_zone = "/" in word or (word.isupper() and word.lower()[:_DAY_LENGTH] not in DAYS)
    return "z" if is_zone else "d"


def _days(word: str) -> tuple[int, ...]:
    days: set[int] = set()
    for part in word.lower().split(","):
        first, dash, last = part.partition("-")
        start, end = _day(first), _day(last if dash else first)
        days |= {(start + step) % 7 for step in range((end - start) % 7 + 1)}
    return tuple(sorted(days))


def _day(word: str) -> int:
    name = word[:_DAY_LENGTH]
    if name not in DAYS or not _DAY_NAMES[DAYS.index(name)].startswith(word):
        raise InvalidValue("not a day of the week", suggestion(word, DAYS))
    return DAYS.index(name)


def _times(word: str) -> tuple[int, int]:
    match = _TIMES.fullmatch(word)
    if match is None:
        raise InvalidValue(
            "not a valid time range", "write it like 08:00-18:00, or 22:00-06:00 across midnight"
        )
    start, end = _minute(match["from"]), _minute(match["until"])
    if start in {_MIDNIGHT, end}:
        raise InvalidValue("this time range is empty", "leave it out for the whole day")
    return start, end % _MIDNIGHT


def _minute(clock: str) -> int:
    hour, _, minute = clock.partition(":")
    total = int(hour) * 60 + int(minute)
    if int(minute) >= 60 or total > _MIDNIGHT:
        raise InvalidValue("there is no such time of day", "times go from 00:00 to 24:00")
    return total


class NeedType(Type):
    """One entry of `needs:`."""

    label = "name or group"

    def parse(self, content: object, *_: object) -> Need:
        """The entry as a Need."""
        return read_need(content)

    def json_schema(self) -> JsonSchema:
        """A name, or a mapping in one of the three forms."""
        text = line().json_schema()
        names = {"type": "array", "items": text}
        forms = {"service": text, "any_of": names, "k_of": {"type": "object", "additionalProperties": names}}
        return {
            "anyOf": [
                text,
                {"type": "object", "properties": {**forms, "degraded": text}, "additionalProperties": False},
            ]
        }


def read_need(value: object) -> Need:
    """One entry: a name, or a mapping with one of service, any_of, k_of, and degraded."""
    if isinstance(value, str):
        return Need(names=(value,))
    if not isinstance(value, dict):
        raise InvalidValue("not a valid entry of `needs`", _NEED_FIX)
    unknown = [key for key in value if key not in (*NEED_FORMS, "degraded")]
    if unknown:
        raise InvalidValue(
            f"unknown key `{shown_key(unknown[0])}`", suggestion(unknown[0], (*NEED_FORMS, "degraded"))
        )
    kinds = [key for key in NEED_FORMS if key in value]
    if len(kinds) != 1:
        raise InvalidValue("exactly one of service, any_of and k_of is required", _NEED_FIX)
    names, at_least = _group(kinds[0], value[kinds[0]])
    return Need(names=names, at_least=at_least, degraded=_degraded(value.get("degraded", "")))


def _group(kind: str, content: object) -> tuple[tuple[str, ...], int]:
    """The names, and how many of them are needed."""
    if kind == "service":
        if not isinstance(content, str):
            raise InvalidValue("`service` must name one service", "for several, use any_of or k_of")
        return (content,), 1
    at_least = 1
    if kind == "k_of":
        if not isinstance(content, dict) or len(content) != 1:
            raise InvalidValue(
                "`k_of` must map one number to a list of services", "write {k_of: {2: [a, b, c]}}"
            )
        ((number, content),) = content.items()
        at_least = parse_count(number)
    if not isinstance(content, list) or not content or not all(isinstance(name, str) for name in content):
        raise InvalidValue(f"`{kind}` needs a list of services", _NEED_FIX)
    if len(content) > MEMBERS_MAX:
        raise InvalidValue("too many services in one group", f"at most {MEMBERS_MAX}")
    if len(set(content)) < len(content):
        raise InvalidValue("a service is in this group twice", "name each once")
    if not 1 <= at_least <= len(content):
        raise InvalidValue(
            f"there are {len(content)} services in this group", f"require 1 to {len(content)} of them"
        )
    return tuple(content), at_least


def _degraded(text: object) -> str:
    if not isinstance(text, str):
        raise InvalidValue("`degraded` must be a short text that describes the effect", "as in `no sessions`")
    if len(text) > DEGRADED_MAX:
        raise InvalidValue("`degraded` is too long", f"at most {DEGRADED_MAX} characters")
    if not is_line(text):
        raise InvalidValue("line breaks or control characters in `degraded`", "write one plain line")
    return text
