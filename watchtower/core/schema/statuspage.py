"""The settings of a public status page."""

from __future__ import annotations

import re
from typing import Annotated, Final

from msgspec import Struct

from watchtower.core.keys import InvalidValue, Key, ListOf, MapOf, Value
from watchtower.core.values import CHANNEL, LINK, duration, line, read_origin

ROWS_MAX: Final = 2_000
_TITLE: Final = line(120)


def _read_title(text: str) -> str:
    if not text.strip():
        raise InvalidValue("this name is empty", "write what customers should read")
    return str(_TITLE.convert(text.strip()))


def _read_colour(text: str) -> str:
    match = re.fullmatch(r"#?([0-9a-f]{3}|[0-9a-f]{6})", text.lower())
    if match is None:
        raise InvalidValue("not a colour", 'write it like "#0b6bcb", with the quotes')
    return "#" + (match[1] if len(match[1]) == 6 else "".join(2 * digit for digit in match[1]))


def _read_embedding_origin(text: str) -> str:
    origin = read_origin(text)
    if not re.fullmatch(r"https?://[a-z0-9-]+(\.[a-z0-9-]+)*(:\d+)?", origin):
        what = "a Content-Security-Policy cannot name this host"
        raise InvalidValue(what, "use a host name without `_`, and no IPv6 address")
    return origin


def colour_on(accent: str) -> str:
    """The colour of text on the accent: black or white, whichever has more contrast according to WCAG."""
    parts = (byte / 255 for byte in bytes.fromhex(accent[1:]))
    red, green, blue = (one / 12.92 if one <= 0.04045 else ((one + 0.055) / 1.055) ** 2.4 for one in parts)
    return "#000" if 0.2126 * red + 0.7152 * green + 0.0722 * blue > 0.179 else "#fff"


_PUBLIC_NAME: Final = Value(_read_title, _TITLE.label)
_ROWS: Final = MapOf(_PUBLIC_NAME, ROWS_MAX, build=lambda rows: tuple(rows.items()))
_HEADINGS: Final = MapOf(
    ListOf(_PUBLIC_NAME, ROWS_MAX),
    ROWS_MAX,
    check_name=_read_title,
    build=lambda headings: tuple(headings.items()),
)


class Logo(Struct, frozen=True):
    """An image, and the name under which it is published: `logo.png`."""

    file: str
    content: bytes


class StatusPage(Struct, frozen=True, kw_only=True):
    """What is published at `/status/<name>`. `logo` is None if there is none or it cannot be read."""

    name: str = ""
    title: Annotated[str, Key(_PUBLIC_NAME, "heading of the page, as in `Example Shop`")]
    services: Annotated[
        tuple[tuple[str, str], ...],
        Key(_ROWS, "by service, the name that customers read; services with the same name share a row"),
    ] = ()
    groups: Annotated[
        tuple[tuple[str, str], ...],
        Key(_ROWS, "by `group:`, the name of one row that represents all services of that group"),
    ] = ()
    headings: Annotated[
        tuple[tuple[str, tuple[str, ...]], ...],
        Key(_HEADINGS, "by heading, the names of the rows under it, as in `Shop: [Checkout, Login]`"),
    ] = ()
    notify: Annotated[
        tuple[str, ...],
        Key(ListOf(CHANNEL, 20), "channels that get what people post on the page, and never an alert"),
    ] = ()
    url: Annotated[str, Key(LINK, "address at which customers open the page, for messages and the feed")] = ""
    website: Annotated[str, Key(LINK, "where the heading links to")] = ""
    subscribe_url: Annotated[
        str, Key(LINK, "where *Subscribe* links to, such as the form of a mailing list", name="subscribe")
    ] = ""
    accent: Annotated[str, Key(Value(_read_colour, "colour"), "colour of the top edge and the button")] = (
        "#2563eb"
    )
    logo_path: Annotated[
        str,
        Key(
            line(400, "file"),
            "SVG, PNG, JPEG or WebP of up to 256 KiB, relative to the main file",
            name="logo",
        ),
    ] = ""
    stale_after_s: Annotated[
        float, Key(duration(30, 30 * 86_400), 'age of its data at which the page shows "No recent data"')
    ] = 300.0
    embed_origins: Annotated[
        tuple[str, ...],
        Key(
            ListOf(Value(_read_embedding_origin, "origin"), 20),
            "sites that may show the page in an `iframe`, as in `https://www.example.com`",
        ),
    ] = ()
    logo: Logo | None = None
