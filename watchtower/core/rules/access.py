"""Who may do what over HTTP, apart from the rest of a configuration.

A peer that cannot run the revision in force keeps probing with older settings, but under that revision's
rules of access. It denies whatever it cannot verify.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator
from enum import Enum, auto
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import listed
from watchtower.core.schema.proxy_groups import ProxyGroups
from watchtower.core.secret import Secret
from watchtower.core.settings import HttpSettings, Settings, Token

SEND_TOKEN: Final = "send 'Authorization: Bearer <token>'"  # noqa: S105 - not a secret
"""The advice to a caller without a token. The command line replaces it by its own."""
PEER_HEADER: Final = "X-Watchtower-Peer"
"""Marks the responses of a peer, in every release. A client sends a token only after it has seen this."""
HOST_TOKEN_PREFIX: Final = "host-"  # noqa: S105 - only tells the peer when to look for one
_STATUS_URL_HASH: Final = hashlib.sha256(b"read ").hexdigest()
"""Stored for every text that does not say `anonymous_read: false`."""
_READING_HASH: Final = hashlib.sha256(b"read everything ").hexdigest()


class Knowledge(Enum):
    """What a peer knows of the rules in force."""

    KNOWN = auto()
    CHANGING = auto()
    """Its ledger has a revision that it has not read yet."""
    JOINING = auto()
    """It has no ledger, and is about to get it."""
    NO_LEDGER = auto()


class AccessRules(Struct, frozen=True, kw_only=True):
    """The keys of `http` that grant something, and the services and groups of each status page."""

    tokens: tuple[Token, ...] = ()
    anonymous_read: bool | None = False
    ping_key: Secret | None = None
    trusted_proxies: tuple[str, ...] = ()
    user_header: str = ""
    groups: ProxyGroups | None = None
    cors_origins: tuple[str, ...] = ()
    route53: tuple[str, ...] = ()
    pages: dict[str, tuple[frozenset[str], frozenset[str]]] = {}


class HostToken(Struct, frozen=True):
    """An admin token for one peer, which an operator on its host has put into the data folder."""

    token: str
    until_wall: float


def under_rules(settings: Settings, rules: AccessRules) -> Settings:
    """`settings` with other rules. Its status pages stay, or their channels would get alerts."""
    hidden = tuple(
        name
        for name, page in settings.status_pages.items()
        if (public := rules.pages.get(name)) is None
        or not (public[0].issuperset(dict(page.services)) and public[1].issuperset(dict(page.groups)))
    )
    http = replace(
        settings.http,
        tokens=rules.tokens,
        anonymous_read=rules.anonymous_read,
        has_local_read=False,
        ping_key=rules.ping_key,
        trusted_proxies=rules.trusted_proxies,
        user_header=rules.user_header,
        groups=rules.groups,
        cors_origins=rules.cors_origins,
        route53=rules.route53,
        hidden_pages=hidden,
    )
    return replace(settings, http=http)


def grant_hashes(http: HttpSettings) -> tuple[str, ...]:
    """What a peer stores of its rules, in case their text is lost."""
    return (
        *(_hash(one.scope, one.token) for one in http.tokens),
        *([_hash("ping", http.ping_key)] if http.ping_key else []),
        *([_STATUS_URL_HASH] if http.anonymous_read is not False else []),
        *([_READING_HASH] if http.anonymous_read else []),
        *_group_hashes(http).values(),
        *(_hash(f"origin {one}", None) for one in http.cors_origins),
    )


def recalled(http: HttpSettings, hashes: Collection[str]) -> AccessRules:
    """Those grants of `http` that are among the `grant_hashes` of other settings."""
    scopes = tuple(one for one, digest in _group_hashes(http).items() if digest in hashes)
    return AccessRules(
        tokens=tuple(one for one in http.tokens if _hash(one.scope, one.token) in hashes),
        anonymous_read=_recalled_reading(http, hashes),
        ping_key=http.ping_key if _hash("ping", http.ping_key) in hashes else None,
        trusted_proxies=http.trusted_proxies if scopes else (),
        user_header=http.user_header if scopes else "",
        groups=replace(http.groups, scopes=scopes) if http.groups and scopes else None,
        cors_origins=tuple(one for one in http.cors_origins if _hash(f"origin {one}", None) in hashes),
        route53=http.route53,  # a health path: a failover must not depend on the text
    )


def new_grants(old: HttpSettings, new: HttpSettings) -> Iterator[str]:
    """The names of the grants that `new` has and `old` does not."""
    kept = recalled(new, grant_hashes(old))
    yield from (f"token {one.name} ({one.scope})" for one in new.tokens if one not in kept.tokens)
    if new.ping_key and not kept.ping_key:
        yield "a ping key"
    if new.anonymous_read and not kept.anonymous_read:
        yield "reading without a token"
    elif new.anonymous_read is None and kept.anonymous_read is False:
        yield "the status URL without a token"
    for group, scope in _group_hashes(new):
        if not kept.groups or (group, scope) not in kept.groups.scopes:
            yield f"group {group} ({scope}) from {listed(new.trusted_proxies, 5)}"
    yield from (f"reading by pages of {one}" for one in new.cors_origins if one not in kept.cors_origins)


def _recalled_reading(http: HttpSettings, hashes: Collection[str]) -> bool | None:
    if http.anonymous_read is False or _STATUS_URL_HASH not in hashes:
        return False
    return True if http.anonymous_read and _READING_HASH in hashes else None


def _group_hashes(http: HttpSettings) -> dict[tuple[str, str], str]:
    """The hashes by group and scope. The same group from another proxy or header is a different grant."""
    if http.groups is None or not http.trusted_proxies:
        return {}
    headers = (http.groups.header.lower(), http.groups.separator, http.user_header.lower())
    source = (*headers, *sorted(http.trusted_proxies))
    return {one: _hash("\n".join(("group", *one, *source)), None) for one in http.groups.scopes}


def _hash(scope: str, secret: Secret | None) -> str:
    return hashlib.sha256(f"{scope} {secret.reveal() if secret else ''}".encode()).hexdigest()
