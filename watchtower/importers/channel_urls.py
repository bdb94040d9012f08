"""The URLs of channels that several importers write."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, urlencode

from watchtower.core.settings import PLACEHOLDER_SCHEMA
from watchtower.importers.text import host_port, slug, user_info

NTFY_PRIORITIES: Final = {1: "min", 2: "low", 4: "high", 5: "max"}
PUSHOVER_PRIORITIES: Final = {-2: "low", -1: "moderate", 1: "high", 2: "emergency"}


def with_options(url: str, /, **options: object) -> str:
    """`url` with the options that have a value."""
    query = urlencode({name: value for name, value in options.items() if value}, quote_via=quote)
    return f"{url}{'&' if '?' in url else '?'}{query}" if query else url


def placeholder(kind: str) -> str:
    """The placeholder URL for a channel that was not converted."""
    return f"{PLACEHOLDER_SCHEMA}://{slug(kind) or 'channel'}"


def slack_compatible(url: str, channel: str = "") -> str:
    """The channel URL for a Slack-compatible webhook of Discord, Mattermost or Rocket.Chat, or ""."""
    if found := re.fullmatch(
        r"https://(?:\w+\.)?discord(?:app)?\.com/api/webhooks/(\w+/[\w-]+)/slack/?", url
    ):
        return f"discord://{found[1]}"
    if found := re.fullmatch(r"http(s?://[^?#]+)/hooks/(\w+)/?", url):
        return with_options(f"mmost{found[1]}/{found[2]}", channel=channel.removeprefix("#"))
    if found := re.fullmatch(r"http(s?://)([^/?#@]+)/hooks/(\w+/\w+)/?", url):
        return with_options(f"rocket{found[1]}{found[2]}/", webhook=found[3], to=channel)
    return ""


def mail_url(
    host: str, port: int | str | None, *, security: str, user: str, password: str, sender: str, to: str
) -> str:
    """The URL of a channel for one recipient. `security` is `tls`, `starttls` or `none`."""
    # Without `smtp`, apprise replaces the server and the port of providers that it knows.
    options = {"smtp": host, "from": sender, "to": to, "mode": "ssl" if security == "tls" else ""}
    query = urlencode({key: value for key, value in options.items() if value}, safe="@", quote_via=quote)
    scheme = "mailto" if security == "none" else "mailtos"
    return f"{scheme}://{user_info(user, password)}{host_port(host, port)}/?{query}"
