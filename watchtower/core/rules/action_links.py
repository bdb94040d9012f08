"""Codes for the links with which the recipient of a notification can acknowledge or silence its incident.

A code is a truncated HMAC of the incident's number and the ledger's mark, under a key derived from a cluster
secret: any peer can verify it and none stores it. The caller decides whether a link has expired.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from typing import Final

from msgspec import Struct

from watchtower.core.model import DRILL_PREFIX
from watchtower.core.settings import CHANNEL_PREFIX, Settings

CODE_BYTES: Final = 12
CODE_CHARS: Final = 16
ACTING_SCOPES: Final = ("write", "admin")
_SALT: Final = b"watchtower acting links"
_LINK: Final = re.compile(rf"(/a/(?:digest/)?\w+/[\w-]{{{CODE_CHARS}}})(?:#silence)?$")


class Click(Struct, frozen=True, kw_only=True):
    """A click on a button that stands for the path `link`. Without `silence_for`, it acknowledges."""

    link: str
    by: str
    silence_for: str = ""


def of_digest(delivery_id: str) -> str:
    """What a digest's link has in place of an incident's number. The id contains the mark."""
    return f"digest/{delivery_id}"


def link_in(url: str) -> str:
    """The path of an action link, from `/a/` on, or "" for any other URL."""
    return found[1] if (found := _LINK.search(url)) else ""


def code(settings: Settings, subject: int | str, mark: str) -> str:
    """The code for an incident or `of_digest`; "" if there is no secret to derive a key from."""
    keys = _link_keys(settings)
    return _code(keys[0], settings.cluster.name, subject, mark) if keys else ""


def is_code(settings: Settings, subject: int | str, mark: str, presented: str) -> bool:
    """True if `presented` is the subject's code under any current secret, compared in constant time."""
    offered = presented.encode("utf-8", "replace")[: CODE_CHARS + 1]
    found = False
    for key in _link_keys(settings):
        known = _code(key, settings.cluster.name, subject, mark).encode()
        found |= hmac.compare_digest(known, offered)
    return found


def may_silence(subject: str) -> bool:
    """False for drills, which must be confirmed, and for failing channels."""
    return not subject.startswith((DRILL_PREFIX, CHANNEL_PREFIX))


def _code(key: bytes, cluster: str, subject: int | str, mark: str) -> str:
    text = "\n".join((cluster, str(subject), *([mark] if mark else [])))
    full = hmac.digest(key, text.encode(), "sha256")
    return base64.urlsafe_b64encode(full[:CODE_BYTES]).decode()


def _link_keys(settings: Settings) -> list[bytes]:
    """A single peer may have no secret but the token with which it asks for buttons in Slack."""
    tokens = (one.app_token for one in settings.channels.values())
    return signing_keys(settings) or [_derived(token.reveal().encode()) for token in tokens if token]


def signing_keys(settings: Settings) -> list[bytes]:
    """One key per cluster secret, or without any per token that may act. The first one signs."""
    known = [secret.reveal() for secret in settings.cluster.secrets]
    if not known:
        known = [one.token.reveal() for one in settings.http.tokens if one.scope in ACTING_SCOPES]
    return [_derived(secret.encode()) for secret in known]


def label_key(settings: Settings) -> bytes:
    """The key for the hashes of labels that hold a password; empty if there is no secret."""
    return next(iter(signing_keys(settings)), b"")


def _derived(secret: bytes) -> bytes:
    """HKDF-SHA256 (RFC 5869) to one block."""
    extracted = hmac.digest(_SALT, secret, hashlib.sha256)
    return hmac.digest(extracted, b"acting links v1\x01", hashlib.sha256)
