"""The common types of configuration values: durations, numbers, names, URLs, time zones.

Each reader takes the text as it was written, so YAML's guesses (`012`, `off`, `23:00`) never apply, and
raises InvalidValue.
"""

from __future__ import annotations

import ipaddress
import re
import unicodedata
import zoneinfo
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from watchtower.core.addresses import parse_base_url, parse_dns_name, parse_http_url, parse_server
from watchtower.core.formatting import duration_text, is_line, suggestion
from watchtower.core.keys import InvalidValue, JsonSchema, ListOf, Value
from watchtower.core.secret import Secret

NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}")
_NAME_RULE: Final = "names match [a-z0-9][a-z0-9._-]{0,62}"
_LABEL: Final = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]{0,62}")
_HEADER: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,80}")
_UNITS_S: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0, "w": 604800.0}
_UNIT_NAMES: Final = {
    **{unit: unit for unit in _UNITS_S},
    **dict.fromkeys(("msec", "msecs", "millisecond", "milliseconds"), "ms"),
    **dict.fromkeys(("sec", "secs", "second", "seconds"), "s"),
    **dict.fromkeys(("min", "mins", "minute", "minutes"), "m"),
    **dict.fromkeys(("hr", "hrs", "hour", "hours"), "h"),
    **dict.fromkeys(("day", "days"), "d"),
    **dict.fromkeys(("week", "weeks"), "w"),
}
"""The accepted spellings of each unit."""
_PART: Final = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)\s?([a-z]{1,12})\s?")
_NUMBER: Final = re.compile(r"\d{1,9}(?:\.\d{1,3})?", re.ASCII)
_TIMEZONE_FIX: Final = "write it like Europe/Berlin or UTC"
_ABBREVIATIONS: Final = {
    "CEST": "Europe/Berlin",
    "MEZ": "Europe/Berlin",
    "MESZ": "Europe/Berlin",
    "EEST": "Europe/Helsinki",
    "WEST": "Europe/Lisbon",
    "BST": "Europe/London",
    "MSK": "Europe/Moscow",
    "EDT": "America/New_York",
    "ET": "America/New_York",
    "CST": "America/Chicago, or Asia/Shanghai",
    "CDT": "America/Chicago",
    "CT": "America/Chicago",
    "MDT": "America/Denver",
    "PST": "America/Los_Angeles",
    "PDT": "America/Los_Angeles",
    "PT": "America/Los_Angeles",
    "IST": "Asia/Kolkata, Asia/Jerusalem or Europe/Dublin",
    "JST": "Asia/Tokyo",
    "KST": "Asia/Seoul",
    "SGT": "Asia/Singapore",
    "AEST": "Australia/Sydney",
    "AEDT": "Australia/Sydney",
    "NZST": "Pacific/Auckland",
    "NZDT": "Pacific/Auckland",
    "BRT": "America/Sao_Paulo",
}
"""Abbreviations that are not zones in the tz database, and the zones to suggest."""
_OFFSET: Final = re.compile(r"(?:UTC|GMT)?\s?([+-])(\d{1,2})(?::?(\d\d))?", re.ASCII | re.IGNORECASE)
_DS: Final = re.compile(
    r"(?:(\S+) (?:\d+ )?(?:IN )?DS )?(\d{1,5}) (\d{1,3}) ([124]) ([0-9A-F ]+)", re.ASCII | re.IGNORECASE
)
_DIGEST_LENGTHS: Final = {"1": 40, "2": 64, "4": 96}
ARGUMENTS_MAX: Final = 64
ARGUMENT_MAX: Final = 4_096
BASE_URL: Final = Value(parse_base_url, "http(s) URL")
DNS_SERVER: Final = Value(parse_server, "host or host:port")


def duration(low_s: float, high_s: float) -> Value:
    """A duration within bounds, in seconds."""
    form = {"type": "string", "pattern": r"^([0-9.]+\s?[A-Za-z]+\s?)+$"}
    return _bounded(parse_duration, duration_text, (low_s, high_s), "duration, ", form)


def count(low: int, high: int) -> Value:
    """A whole number within bounds."""
    form = {"type": ["integer", "string"], "minimum": low, "maximum": high, "pattern": "^[0-9]+$"}
    return _bounded(parse_count, str, (low, high), "", form)


def percentage(low: float, high: float, *, whole: int = 1) -> Value:
    """A percentage within bounds, as a part of `whole`."""

    def parse(text: str) -> float:
        if not text.endswith("%") or not _NUMBER.fullmatch(text[:-1].rstrip()):
            raise InvalidValue("not a valid percentage", "write it like 10%")
        return float(text[:-1]) / (100 / whole)

    form = {"type": "string", "pattern": "%$"}
    return _bounded(parse, lambda part: f"{part / whole:.0%}", (low, high), "percentage, ", form)


def _bounded(
    parse: Callable[[str], float],
    show: Callable[[float], str],
    bounds: tuple[float, float],
    noun: str,
    form: JsonSchema,
) -> Value:
    low, high = bounds
    span = f"{show(low)} to {show(high)}"

    def read(text: str) -> float:
        number = parse(text)
        if not low <= number <= high:
            raise InvalidValue("out of range", f"from {span}")
        return number

    return Value(read, noun + span, form, show=show)


def line(longest: int = 200, label: str = "") -> Value:
    """One printable line of at most `longest` characters."""

    def read(text: str) -> str:
        if len(text) > longest:
            raise InvalidValue("too long", f"at most {longest} characters")
        if not is_line(text):
            raise InvalidValue("line breaks or control characters", "write one plain line")
        # Editors on macOS write an umlaut as two code points.
        return unicodedata.normalize("NFC", text)

    return Value(read, label or f"text, up to {longest}")


def one_of(*choices: str) -> Value:
    """One of a few words, in any case."""
    known = {choice.casefold(): choice for choice in choices}

    def read(text: str) -> str:
        if text.casefold() not in known:
            raise InvalidValue("this value is not allowed here", suggestion(text, choices))
        return known[text.casefold()]

    numbers = [float(choice) for choice in choices if _NUMBER.fullmatch(choice)]
    return Value(read, ", ".join(choices), {"enum": [*choices, *numbers]}, any_case(choices))


def any_case(choices: Iterable[str], then: str = "$") -> JsonSchema:
    """The schema of text that begins with one of `choices`; JSON Schema has no flag to ignore case."""
    pattern = "|".join("".join(f"[{char.lower()}{char.upper()}]" for char in choice) for choice in choices)
    return {"type": "string", "pattern": f"^({pattern}){then}"}


def parse_duration(text: str) -> float:
    """Seconds of `800ms`, `30s`, `1h30m`, `21d`, also as `30 sec` or `1h 30min`."""
    lower = text.lower()
    parts = _PART.findall(lower)
    if parts and not _PART.sub("", lower) and all(unit in _UNIT_NAMES for _, unit in parts):
        return sum(float(number) * _UNITS_S[_UNIT_NAMES[unit]] for number, unit in parts)
    if _NUMBER.fullmatch(text):
        raise InvalidValue("a duration needs a unit", "write it like 800ms, 30s, 2m, 1h or 1d")
    raise InvalidValue("not a valid duration", "write it like 800ms, 30s, 2m, 1h or 1d")


def parse_count(text: str) -> int:
    """A whole number of at most nine digits."""
    if re.fullmatch(r"\d{1,9}", text, re.ASCII):
        return int(text)
    raise InvalidValue("not a whole number", "write it like 3")


def parse_flag(text: str) -> bool:
    """`true` and `false`, in any case: Python and Ansible print `True`."""
    if text.lower() in {"true", "false"}:
        return text.lower() == "true"
    raise InvalidValue("not a boolean", "write true or false")


def _read_repeat(text: str) -> float:
    return 0.0 if text.lower() in {"0", "never"} else float(duration(1, 366 * 86_400).convert(text))


def read_name(text: str) -> str:
    """The name of a peer, channel, token or cluster."""
    if not NAME.fullmatch(text):
        close = re.sub(r"[^a-z0-9._-]+", "-", text.lower()).strip("-._")[:63]
        can_suggest = NAME.fullmatch(close) is not None and "://" not in text
        raise InvalidValue("not a valid name", f"{_NAME_RULE}; try `{close}`" if can_suggest else _NAME_RULE)
    return text


def read_label_name(text: str) -> str:
    """A label name by the rules of Prometheus."""
    if not _LABEL.fullmatch(text):
        raise InvalidValue("not a valid label name", "letters, digits and _, as in `team`")
    return text


def read_header_name(text: str) -> str:
    """The name of an HTTP header."""
    if not _HEADER.fullmatch(text):
        raise InvalidValue("not a valid header name", "write it like Accept or X-Api-Version")
    return text


def read_header_value(text: str) -> Secret:
    """The value of an HTTP header; any header may be a credential."""
    if len(text) > 4096 or re.search(r"[\x00-\x08\x0a-\x1f\x7f]", text):
        raise InvalidValue("too long, or a control character", "write one line of at most 4096 characters")
    return Secret(text)


def read_argument(text: str) -> str:
    """One word of a command."""
    if len(text) > ARGUMENT_MAX or "\0" in text:
        raise InvalidValue(
            "too long, or a null character", f"an argument may have at most {ARGUMENT_MAX} characters"
        )
    return text


def read_network(text: str) -> str:
    """An IP address, or a network of them."""
    try:
        return str(ipaddress.ip_network(text, strict=False))
    except ValueError:
        fix = "write it like 10.0.1.5, or 10.0.1.0/24 for all of a network"
        raise InvalidValue("not an IP address or network", fix) from None


def read_root_server(text: str) -> str:
    """An IP address with an optional port. A name would need the root servers to be resolved."""
    for address in (text, text.rpartition(":")[0].strip("[]")):
        with suppress(ValueError):
            ipaddress.ip_address(address)
            break
    else:
        raise InvalidValue("a root server must be an IP address", "write it like 10.0.0.53 or 10.0.0.53:5353")
    parse_server(text)
    return text


def read_trust_anchor(text: str) -> str:
    """A DS record as `zone tag algorithm type digest`; without a name it is that of the root."""
    match = _DS.fullmatch(" ".join(text.split()))
    digest = match[5].replace(" ", "") if match else ""
    if not match or len(digest) != _DIGEST_LENGTHS[match[4]] or int(match[2]) > 65_535 or int(match[3]) > 255:
        raise InvalidValue("not a valid DS record", "write it like `. DS 20326 8 2 E06D44B8...`, in full")
    return f"{parse_dns_name(match[1] or '.')} {match[2]} {match[3]} {match[4]} {digest}"


def read_token(text: str) -> Secret:
    """A bearer token."""
    if not re.fullmatch(r"[!-~]{16,200}", text):
        raise InvalidValue(
            "a token must have 16 to 200 characters and no spaces", "`openssl rand -hex 24` makes one"
        )
    return Secret(text)


def read_app_token(text: str) -> Secret:
    """The app-level token of a Slack app."""
    if not re.fullmatch(r"xapp-[!-~]{1,250}", text.strip()):
        fix = "create one with the scope connections:write under Basic Information in the app's settings"
        raise InvalidValue("not an app-level token, which begins with xapp-", fix)
    return Secret(text.strip())


def read_ping_key(text: str) -> Secret:
    """The key in the URLs that heartbeats call."""
    if not re.fullmatch(r"[A-Za-z0-9_-]{16,128}", text):
        fix = "it becomes part of a URL: `openssl rand -hex 16` makes one"
        raise InvalidValue("a ping key must have 16 to 128 letters, digits, - or _", fix)
    return Secret(text)


def read_base_path(text: str) -> str:
    """The path under which everything is served, without the final slash."""
    if text in {"", "/"}:
        return ""
    if not re.fullmatch(r"(/[A-Za-z0-9._~-]+)+/?", text):
        raise InvalidValue("not a valid path", "write it like /watchtower")
    return text.rstrip("/")


def read_link(text: str) -> str:
    """An http(s) URL that is shown publicly."""
    if parse_http_url(text)[1] is not None:
        raise InvalidValue("this link is public, so it must not contain credentials", "remove them")
    return text


def similar_name(text: str) -> str:
    """A valid name that resembles `text`, such as `my-blog` for `My Blog`; "" if nothing of it is left."""
    letters = (
        one for one in unicodedata.normalize("NFKD", text.casefold()) if not unicodedata.combining(one)
    )
    return re.sub(r"[^a-z0-9._]+", "-", "".join(letters)).strip("-._")[:63]


def read_origin(text: str) -> str:
    """Scheme, host and port of a site, spelled as browsers send them."""
    match = re.fullmatch(r"(https?)://([a-z0-9._-]+|\[[0-9a-f:]+\])(?::([0-9]{1,5}))?/?", text.lower())
    if match is None or int(match[3] or 0) > 65_535:
        fix = "write it like https://dash.example.com:3000, in ASCII, without a path or a wildcard"
        raise InvalidValue("not an origin", fix)
    is_usual = match[3] in (None, "443" if match[1] == "https" else "80")
    return f"{match[1]}://{match[2]}" + ("" if is_usual else f":{int(match[3])}")


def read_secret_url(text: str) -> Secret:
    """An http(s) URL that is a secret, as those of dead man's switches are."""
    parse_http_url(text)
    return Secret(text)


def read_file(text: str) -> str:
    """The path of a PEM file."""
    if not text.startswith("/") or not text.isprintable() or len(text) > 400:
        raise InvalidValue("not an absolute path", "name a PEM file, as in /etc/watchtower/ca.pem")
    return text


def read_timezone(text: str) -> str:
    """The name of a zone in the tz database, in any case. Offsets are refused: they have no DST rules."""
    if _is_timezone(text):
        return text
    if text.upper() == "Z":
        return "UTC"
    names = zoneinfo.available_timezones()
    meant = next((name for name in names if name.casefold() == text.casefold().replace(" ", "_")), "")
    if meant and _is_timezone(meant):
        return meant
    raise InvalidValue("unknown time zone", _timezone_hint(text, names))


def _is_timezone(name: str) -> bool:
    try:
        zoneinfo.ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        return False
    return True


def _timezone_hint(text: str, names: set[str]) -> str:
    if place := _ABBREVIATIONS.get(text.upper()):
        return f"{text.upper()} is not a time zone name: write {place}"
    if offset := _OFFSET.fullmatch(text):
        # The tz database inverts the sign: Etc/GMT-1 is an hour ahead.
        fixed = f"Etc/GMT{'-' if offset[1] == '+' else '+'}{int(offset[2])}"
        always = (
            f", or {fixed} for this offset all year" if fixed in names and offset[3] in (None, "00") else ""
        )
        return f"an offset does not say when clocks change: write a place like Europe/Berlin{always}"
    cities = {name.rpartition("/")[2].casefold(): name for name in sorted(names) if "/" in name}
    if city := cities.get(text.casefold().replace(" ", "_")):
        return f"did you mean `{city}`?"
    close = suggestion(text, names) if "/" in text else ""
    return close if close.startswith("did") else _TIMEZONE_FIX


FLAG: Final = Value(
    parse_flag,
    "true, false",
    {"type": "boolean"},
    any_case(("true", "false")),
    show=lambda flag: str(flag).lower(),
)
CHANNEL: Final = line(label="channel")
RECEIVERS: Final = ListOf(line(label="channel or escalation"), 20)
REPEAT: Final = Value(_read_repeat, "duration, 1s to 366d, or never", show=duration_text)
TIMEZONE: Final = Value(read_timezone, "time zone")
LINK: Final = Value(read_link, "http(s) URL")
SECRET_URL: Final = Value(read_secret_url, "http(s) URL")
HEADER_VALUE: Final = Value(read_header_value, "text, up to 4096 characters")
PEM_FILE: Final = Value(read_file, "absolute path")
