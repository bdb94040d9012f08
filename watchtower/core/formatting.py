"""Text for display: sanitizing, suggestions, durations, times, counts and lists.

Untrusted text (from a probed service, a peer, a webhook, an exception) goes through `clean` once, where it
enters. Markup is not touched: escaping is up to the renderer.
"""

from __future__ import annotations

import difflib
import re
import unicodedata
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from itertools import pairwise
from typing import Final
from urllib.parse import unquote
from zoneinfo import ZoneInfo

from watchtower.core.model import EVIDENCE_TEXT_MAX

_BLANK_GLYPHS: Final = "\u034f\u115f\u1160\u2800\u3164\ufe0e\ufe0f\uffa0"
"""Characters that Unicode counts as printable, but that are invisible."""
HIDDEN: Final = "***"
_READ_MAX: Final = 16_384
"""Longer text is cut before any work is done on it."""
_JOINERS: Final = "\u200c\u200d"
_BIDI: Final = "\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069"
"""Embeddings, overrides and isolates, which reorder the displayed text."""
NO_DIGEST: Final = r"(?!sha\d+:)"
"""A lookahead after the at sign of credentials, so that an image like `api:1.4@sha256:…` is not masked."""
# Each part of a pattern begins at a token's edge, so that a long hostile text costs linear time.
_URL_CREDENTIALS: Final = re.compile(r"(?<=://)[^\s/?#]*@" + NO_DIGEST)
_BARE_CREDENTIALS: Final = re.compile(r"(?<![^\s/:@'\"(])[^\s/:@'\"(]+:[^\s/@]+@" + NO_DIGEST)
_QUERY_SECRETS: Final = re.compile(
    r"([?&](?:[a-z0-9]+[_-]){0,4}"
    r"(?:token|key|apikey|secret|password|passwd|pwd|sig|signature|credential|session|ticket|code|jwt)=)[^&#\s]+",
    re.IGNORECASE,
)
_ORIGIN: Final = re.compile(r"(?:\w+://)?[^/]*")
_TOKEN: Final = re.compile(
    r"""
    (?=[A-Za-z]{0,11}\d)[A-Za-z\d]{12} | [A-Za-z]{24}  # a long run
    | [\da-fA-F]{8}-[\da-fA-F]{4}-  # a UUID
    | ^(?=.*[a-z])(?=.+[A-Z])(?:.{16}|(?=.*\d).{8})  # mixed case
    | [=:]  # a key with its value
    """,
    re.VERBOSE,
)
"""What makes a segment of a path look like a token."""
_KEY_SHOWN_MAX: Final = 64
_STAGE_WORDS: Final = {
    "pending": "waiting",
    "claimed": "sending",
    "uncertain": "unconfirmed",
    "dead": "failed",
    "digested": "grouped",
}
_LISTED_MAX: Final = 20
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def is_line(text: str) -> bool:
    """True for a single line without control or bidi characters.

    Joiners are allowed (family emoji, Persian), as are characters newer than this Python's Unicode tables.
    """
    return text.isprintable() or not any(map(_is_control, text))


def _is_control(character: str) -> bool:
    return unicodedata.category(character) in ("Cc", "Cs", "Zl", "Zp") or character in _BIDI


def clean(text: str, limit: int = EVIDENCE_TEXT_MAX) -> str:
    """`text` on one line without control or bidi characters, credentials hidden, cut to `limit`.

    Runs of whitespace become one space. `user:pass@` and secrets in a query become `***`. A text that
    had to be cut ends in an ellipsis, which counts towards `limit` characters.
    """
    line = redact(one_line(text))
    return line if len(line) <= limit else line[: max(limit - 1, 0)].rstrip() + "…"


def one_line(text: str) -> str:
    """`text` without control or bidi characters, and with one space for each run of whitespace."""
    text = text[:_READ_MAX]
    # Fast path, taken several times a probe: printable text has no class C and no whitespace but spaces.
    visible = text if text.isprintable() else "".join(map(_visible, text))
    return " ".join(visible.split())


def redact(text: str) -> str:
    """`text` with the credentials of URLs hidden."""
    if "@" in text:
        text = _URL_CREDENTIALS.sub(f"{HIDDEN}@", text)
        text = _BARE_CREDENTIALS.sub(f"{HIDDEN}@", text)
    return _QUERY_SECRETS.sub(rf"\g<1>{HIDDEN}", text) if "=" in text else text


def without_secrets(address: str, hidden: Iterable[str]) -> str:
    """`address` without the segments of its path that hold a part of `hidden`, or look like a token.

    The host stays: resolvers and the texts of errors know it anyway.
    """
    path = _ORIGIN.sub("", address, count=1)
    parts = {part for value in hidden for part in re.split("[/?#;]", unquote(value)) if part}

    def shown(segment: str) -> str:
        return (
            HIDDEN
            if looks_like_token(segment) or any(part in unquote(segment) for part in parts)
            else segment
        )

    return address.removesuffix(path) + "/".join(map(shown, path.partition(";")[0].split("/")))


def looks_like_token(segment: str) -> bool:
    """Whether a segment of a URL's path may be a secret."""
    return _TOKEN.search(unquote(segment)) is not None


def _visible(character: str) -> str:
    """The character itself, a space for whitespace, nothing for what cannot be seen."""
    if character.isspace():
        return " "
    # Category C includes format characters (bidi overrides, zero width), private use and unassigned ones.
    is_hidden = unicodedata.category(character)[0] == "C" and character not in _JOINERS
    return "" if is_hidden else character


def vote_text(opinion: str, text: str, *, is_suspect: bool) -> str:
    """A peer's vote, like `down: timeout after 10 s`.

    The `text` of a suspect vote that is still up is that of the failed probe.
    """
    if is_suspect and text and opinion not in ("down", "degraded"):
        return f"{opinion}, but the latest probe failed: {text}"
    line = f"{opinion}: {text}" if text else opinion
    return f"{line} (probing again)" if is_suspect else line


def is_mail_id(receipt: str) -> bool:
    """True if a receipt is the Message-ID of a mail, which people would take for an address."""
    return receipt.startswith("<") and receipt.endswith(".invalid>")


def delivery_text(receipt: str, detail: str, *, is_partial: bool) -> str:
    """What is shown of a delivered notification: the channel's receipt or answer."""
    if is_mail_id(receipt):
        return detail if is_partial else "accepted by the mail server"
    return receipt or detail


def kind_text(kind: str) -> str:
    """The kind of a notification, explained where its name does not say it."""
    return f"{kind} (outage ended)" if kind == "eased" else kind


def stage_word(stage: str) -> str:
    """What pages and commands call a stage of a notification."""
    return _STAGE_WORDS.get(stage, stage)


def stage_called(word: str) -> str:
    """The stage in the API, for either of its names."""
    word = word.lower()
    return next((stage for stage, shown in _STAGE_WORDS.items() if shown == word), word)


def endpoint_text(host: str, port: int) -> str:
    """Format an address like `192.0.2.1:80` or `[2001:db8::1]:80`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def shown_key(key: str) -> str:
    """A key made safe to print: no control characters, no credentials, limited length."""
    if "://" in key:
        return key.partition("://")[0][:16] + "://***"
    clean = "".join(char if char.isprintable() else "?" for char in key)
    return clean if len(clean) <= _KEY_SHOWN_MAX else clean[:_KEY_SHOWN_MAX] + "…"


def suggestion(word: str, known: Iterable[str]) -> str:
    """A hint for a misspelled word: the closest known one, or else the list of them."""
    words = list(known)
    by_casefold = {candidate.casefold(): candidate for candidate in words}
    close = difflib.get_close_matches(word.casefold(), by_casefold, n=1, cutoff=0.6)
    if close:
        return f"did you mean `{shown_key(by_casefold[close[0]])}`?"
    if not words:
        return "there are none"
    allowed = ", ".join(shown_key(candidate) for candidate in words[:_LISTED_MAX])
    return f"allowed: {allowed}" + (", ..." if len(words) > _LISTED_MAX else "")


# Durations


def duration(seconds: float) -> str:
    """Format a duration like `3 min 12 s` or `2 d 4 h`: at most two adjacent units, rounded down."""
    whole = max(0, int(seconds))
    for (size, unit), (next_size, next_unit) in pairwise(_UNITS):
        if whole >= size:
            rest = whole % size // next_size
            return f"{whole // size} {unit}" + (f" {rest} {next_unit}" if rest else "")
    return f"{whole} s"


def rounded_duration(seconds: float) -> str:
    """Like `duration`, but rounded to the nearest second."""
    return duration(round(seconds))


def coarse_duration(seconds: float) -> str:
    """Format a duration like `90 s`, `3 min` or `26 h`, in the largest unit that fits twice."""
    size, unit = next((pair for pair in _UNITS if seconds >= 2 * pair[0]), _UNITS[-1])
    return f"{max(0.0, seconds) / size:.0f} {unit}"


def duration_text(seconds: float) -> str:
    """Format a duration for the configuration, in the largest unit that divides it: `90s`, `2m`, `250ms`."""
    total_ms = round(seconds * 1000)
    for size_s, unit in _UNITS:
        size = size_s * 1000
        if total_ms >= size and total_ms % size == 0:
            return f"{total_ms // size}{unit[0]}"
    return f"{total_ms}ms" if total_ms else "0s"


def span(seconds: float) -> str:
    """A measured time of any magnitude: `4.2 ms`, `539 ms`, `2.31 s`, `12 min`, `3 hours`."""
    if seconds >= 120:
        return lifetime(seconds) if seconds >= 7200 else f"{seconds / 60:.0f} min"
    if seconds >= 1:
        return f"{seconds:.3g} s"
    return f"{seconds * 1000:.0f} ms" if seconds >= 0.01 else f"{seconds * 1000:.2g} ms"


def lifetime(seconds: float) -> str:
    """Format a duration like `10 days` or `5 hours`. It is never rounded up."""
    count, unit = (seconds / 86_400, "day") if seconds >= 172_800 else (seconds / 3600, "hour")
    text = f"{count:.0f}" if count == int(count) else f"{int(count * 10) / 10:g}"
    return f"{text} {unit}" if text == "1" else f"{text} {unit}s"


def milliseconds(seconds: float) -> str:
    """A response time: `81 ms`, `2.31 s`."""
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{seconds:.2f} s"


# Times


def to_datetime(wall: float) -> datetime | None:
    """A wall time as a UTC datetime; None for 0 (never) and if out of range."""
    return datetime.fromtimestamp(wall, UTC) if 0 < wall < 1e11 else None


def local_time(at_wall: float, timezone: str) -> str:
    """Format a time like `Mon 2026-03-30 09:00 Europe/Berlin`."""
    return f"{datetime.fromtimestamp(at_wall, ZoneInfo(timezone)):%a %Y-%m-%d %H:%M} {timezone}"


def zoned_time(at_wall: float, timezone: str) -> str:
    """Format a time like `2026-03-30 09:00 Europe/Berlin`; in UTC if this host does not know the zone."""
    try:
        return f"{datetime.fromtimestamp(at_wall, ZoneInfo(timezone)):%Y-%m-%d %H:%M} {timezone}"
    except (KeyError, ValueError, OSError):
        return utc(at_wall, "%Y-%m-%d %H:%M")


def utc(at_wall: float, pattern: str = "%Y-%m-%d %H:%M:%S") -> str:
    """Format a time like `2026-01-31 09:16:04 UTC`."""
    return f"{datetime.fromtimestamp(at_wall, UTC):{pattern}} UTC"


def utc_and_local(at_wall: float, timezone: str = "UTC") -> str:
    """Format a time like `2026-01-31 09:16:04 UTC = 10:16:04 CET`, with the local time only if it differs."""
    at = datetime.fromtimestamp(at_wall, UTC)
    try:
        local = at.astimezone(ZoneInfo(timezone))
    except (KeyError, ValueError, OSError):
        # The file may have been checked on another host. A missing zone must not stop an alert.
        return utc(at_wall)
    if local.utcoffset() == at.utcoffset():
        return utc(at_wall)
    pattern = "%H:%M:%S %Z" if local.date() == at.date() else "%Y-%m-%d %H:%M:%S %Z"
    return f"{utc(at_wall)} = {local:{pattern}}"


def rfc3339(at_wall: float) -> str | None:
    """Format a time like `2026-01-31T09:16:04Z`; None for 0 (never)."""
    return datetime.fromtimestamp(at_wall, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if at_wall else None


# Counts and lists


def plural(count: int, noun: str, nouns: str = "") -> str:
    """Format a count like `1 alert` or `2 alerts`. `nouns` is an irregular plural."""
    return f"1 {noun}" if count == 1 else f"{count} {nouns or noun + 's'}"


def listed(names: Sequence[str], limit: int, total: int | None = None) -> str:
    """The first `limit` names: `a, b and 3 more`. Pass `total` if `names` is already truncated."""
    shown = names[:limit]
    more = (len(names) if total is None else total) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more > 0 else "")


def joined(names: Iterable[str]) -> str:
    """Join names like `a, b and c`, without duplicates."""
    *first, last = [*dict.fromkeys(names)] or [""]
    return f"{', '.join(first)} and {last}" if first else last


def with_more(lines: Sequence[str], total: int) -> tuple[str, ...]:
    """`lines`, followed by a line `and 3 more` if they are fewer than `total`."""
    return (*lines, f"and {total - len(lines)} more") if total > len(lines) else tuple(lines)


def invisible(text: str) -> str:
    """Describes the first character that looks like a blank or like nothing; "" if there is none."""
    for column, char in enumerate(text, 1):
        if char != "\t" and (not char.isprintable() or char in _BLANK_GLYPHS):
            name = unicodedata.name(char, "")
            return f"an invisible character in column {column} ({f'U+{ord(char):04X} {name}'.rstrip()})"
    return ""
