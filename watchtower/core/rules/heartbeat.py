"""When and where the job of a heartbeat service must ping, for the commands and the pages."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

from watchtower.core.formatting import duration_text, one_line
from watchtower.core.rules.outline import HeartbeatOutline, ping_addresses
from watchtower.core.settings import Settings
from watchtower.core.targets import HeartbeatTarget


def schedule_text(target: HeartbeatTarget | HeartbeatOutline) -> str:
    """When pings are due: `every 1m`, `15 3 * * * Europe/Berlin`."""
    return f"{target.cron} {target.timezone}" if target.cron else f"every {duration_text(target.period_s)}"


def ping_urls(settings: Settings, service: str) -> list[str]:
    """Where a ping of `service` may go: every peer, or the public address alone. Empty without a ping key."""
    if settings.http.ping_key is None:
        return []
    return urls_at(ping_addresses(settings), settings.http.ping_key.reveal(), service)


def urls_at(addresses: Iterable[str], key: str, service: str) -> list[str]:
    """The URL of a ping at each address."""
    return [one_line(f"{address}/ping/{key}/{service}") for address in addresses]


def curl_line(urls: list[str]) -> str:
    """A shell line that calls the first of `urls` that answers."""
    calls = [f"curl -fsS -m 10 --retry 2 -o /dev/null {shlex.quote(url)}" for url in urls]
    return " || ".join(calls)
