"""Codes for the links with which the recipient of a notification can acknowledge or silence its incident.

A code is a truncated HMAC of the incident's number and the ledger's mark, under a key derived from a cluster
secret: any peer can verify it and none stores it. The caller decides whether a link has expired.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from typing import Final

from watchtower.core.model import DRILL_PREFIX
from watchtower.core.settings import CHANNEL_PREFIX, Settings

CODE_BYTES: Final = 12
CODE_CHARS: Final = 16
ACTING_SCOPES: Final = ("write", "admin")
_SALT: Final = b"watchtower acting links"


def code(settings: Settings, incident: int, mark: str) -> str:
    """The code for an incident; "" if there is no secret to derive a key from."""
    keys = signing_keys(settings)
    return _code(keys[0], settings.cluster.name, incident, mark) if keys else ""


def is_code(settings: Settings, incident: int, mark: str, presented: str) -> bool:
    """True if `presented` is the incident's code under any current secret, compared in constant time."""
    offered = presented.encode("utf-8", "replace")[: CODE_CHARS + 1]
    found = False
    for key in signing_keys(settings):
        known = _code(key, settings.cluster.name, incident, mark).encode()
        found |= hmac.compare_digest(known, offered)
    return found


def may_silence(subject: str) -> bool:
    """False for drills, which must be confirmed, and for failing channels."""
    return not subject.startswith((DRILL_PREFIX, CHANNEL_PREFIX))


def _code(key: bytes, cluster: str, incident: int, mark: str) -> str:
    text = "\n".join((cluster, str(incident), *([mark] if mark else [])))
    full = hmac.digest(key, text.encode(), "sha256")
    return base64.urlsafe_b64encode(full[:CODE_BYTES]).decode()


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
