"""Protects what peers exchange on HTTP routes that need no login (Fernet: AES-128-CBC and HMAC-SHA256)."""

from __future__ import annotations

import base64
import zlib
from typing import Final, TypeVar

import msgspec
from cryptography.fernet import Fernet, InvalidToken, MultiFernet
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.records.prometheus import Alert as PostedAlert
from watchtower.core.schema.prometheus import alert_severity
from watchtower.core.settings import ClusterSettings
from watchtower.core.status import (
    PinnedVotes,
    UnconfirmedAlert,
    Unsent,
)

SHARED_BYTES_MAX: Final = 750_000
"""The limit for compressed Prometheus alerts, so that they fit into an answer beside the sent alerts."""

_T = TypeVar("_T")


class Posted(Struct, frozen=True, kw_only=True):
    """The state of Prometheus alerts. It is saved and shared separately."""

    alerts: tuple[UnconfirmedAlert, ...] = ()
    kept: dict[str, PostedAlert] = {}
    unsent: tuple[Unsent, ...] = ()


class Seal:
    """Encrypts and authenticates with the cluster secret. Each `purpose` has its own keys."""

    def __init__(self, cluster: ClusterSettings, purpose: str = "unconfirmed alerts") -> None:
        keys = [
            HKDF(SHA256(), 32, b"watchtower", f"{purpose}/{cluster.name}".encode()).derive(
                secret.reveal().encode()
            )
            for secret in cluster.secrets
        ]
        self._fernet = MultiFernet([Fernet(base64.urlsafe_b64encode(key)) for key in keys]) if keys else None

    def seal(self, content: bytes) -> bytes:
        """The token for `content`; empty without a secret."""
        return self._fernet.encrypt(content) if self._fernet else b""

    def unseal(self, token: bytes) -> bytes:
        """The content of a token; empty if it is not from a peer of this cluster."""
        try:
            return self._fernet.decrypt(token) if self._fernet else b""
        except InvalidToken:
            return b""

    def encrypt(self, items: tuple[UnconfirmedAlert, ...] | tuple[str, ...]) -> str:
        """Return the alerts or names as a token; "" if there are none."""
        return self.seal(msgspec.json.encode(items)).decode() if items else ""

    def decrypt_names(self, text: str) -> tuple[str, ...]:
        """Return the names in a token; none if it is not from a peer of this cluster."""
        return self._decoded(text, tuple[str, ...]) or ()

    def decrypt(self, text: str) -> tuple[UnconfirmedAlert, ...]:
        """Return the alerts in a token; none if it is not from a peer of this cluster."""
        return self._decoded(text, tuple[UnconfirmedAlert, ...]) or ()

    def encrypt_posted(self, posted: Posted) -> str:
        """Return a token, or "" if empty. At the size limit, texts are dropped, then less severe alerts."""
        if not (posted.alerts or posted.kept):
            return ""
        while len(packed := zlib.compress(msgspec.json.encode(posted), 1)) > SHARED_BYTES_MAX and posted.kept:
            pairs = sorted(posted.kept.items(), key=lambda pair: alert_severity(pair[1]).rank)
            bare = {name: replace(one, annotations={}, url="") for name, one in pairs}
            posted = replace(posted, kept=bare if bare != posted.kept else dict(pairs[: len(pairs) // 2]))
        return self.seal(packed).decode()

    def decrypt_posted(self, text: str) -> Posted:
        """Return the content of such a token; it is empty if it is not from a peer of this cluster."""
        return self._decoded(text, Posted, is_compressed=True) or Posted()

    def encrypt_votes(self, votes: PinnedVotes) -> str:
        """Return a token, or "" if empty. At the size limit, the kinds of failure replace their texts."""
        if not (votes.down or votes.up):
            return ""
        if len(packed := zlib.compress(msgspec.json.encode(votes), 1)) > SHARED_BYTES_MAX:
            bare = {name: replace(vote, text=vote.kind, latency_ms=0.0) for name, vote in votes.down.items()}
            packed = zlib.compress(msgspec.json.encode(replace(votes, down=bare)), 1)
        return self.seal(packed).decode()

    def decrypt_votes(self, text: str) -> PinnedVotes:
        """Return the votes in such a token; none if it is not from a peer of this cluster."""
        return self._decoded(text, PinnedVotes, is_compressed=True) or PinnedVotes()

    def _decoded(self, text: str, kind: type[_T], *, is_compressed: bool = False) -> _T | None:
        try:
            content = self.unseal(text.encode())
            return msgspec.json.decode(zlib.decompress(content) if is_compressed else content, type=kind)
        except (ValueError, RecursionError, zlib.error):
            return None
