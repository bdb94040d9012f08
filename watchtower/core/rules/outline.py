"""What commands need to know of a configuration. It has no secret, and nothing to run or probe."""

from __future__ import annotations

import hashlib

from msgspec import Struct

from watchtower.core.secret import Secret
from watchtower.core.settings import Settings
from watchtower.core.targets import HeartbeatTarget


class HeartbeatOutline(Struct, frozen=True):
    """When the pings of a service are due."""

    service: str
    period_s: float
    cron: str
    timezone: str
    grace_s: float


class Outline(Struct, frozen=True, kw_only=True):
    """The configuration that `peer` runs. Revision 0 is its local file.

    `ping_addresses`: what comes before `/ping/`. `is_ping_key`: whether the caller has the right key.
    """

    cluster: str
    peer: str
    config_hash: str
    timezone: str
    heartbeats: tuple[HeartbeatOutline, ...]
    ping_addresses: tuple[str, ...]
    revision: int = 0
    quorum: bool = True
    is_ping_key: bool = False


def outline_of(settings: Settings) -> Outline:
    """The outline of the settings, without what only a running peer knows."""
    return Outline(
        cluster=settings.cluster.name,
        peer=settings.me,
        config_hash=settings.config_hash,
        timezone=settings.alerting.timezone,
        heartbeats=tuple(
            HeartbeatOutline(name, target.period_s, target.cron, target.timezone, target.grace_s)
            for name, service in settings.services.items()
            if isinstance(target := service.target, HeartbeatTarget)
        ),
        ping_addresses=ping_addresses(settings),
    )


def ping_addresses(settings: Settings) -> tuple[str, ...]:
    """The addresses that accept pings: the public address, or else that of every peer."""
    if settings.http.public_url:
        return (settings.http.public_url.rstrip("/"),)
    base_path = settings.http.base_path.rstrip("/")
    return tuple(peer.http_url.rstrip("/") + base_path for peer in settings.cluster.peers)


def key_hash(key: Secret) -> str:
    """The hash with which a caller checks whether its ping key is still valid."""
    return hashlib.sha256(key.reveal().encode()).hexdigest()
