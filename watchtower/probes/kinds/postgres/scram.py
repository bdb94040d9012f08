"""SCRAM (RFC 5802, 7677) as PostgreSQL implements it. MongoDB's probe uses it too.

The server is untrusted: it must prove that it knows the password too, and may not demand more than ROUNDS_MAX
rounds. docs/internals/probing.md says why no library does this.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import hashlib
import hmac
import ssl
import stringprep
import unicodedata
from functools import lru_cache
from typing import Final, Literal

from watchtower.probes.failures import LocalError, ProtocolError, RefusalError
from watchtower.probes.net.certificates import read

ROUNDS_MAX: Final = 100_000
"""PostgreSQL's default is 4,096; a hundred thousand take about 40 ms."""
_SALT_BYTES_MAX: Final = 1_024
_KEYS_KEPT: Final = 1_024
_PROHIBITED: Final = (
    stringprep.in_table_a1, stringprep.in_table_c21_c22, stringprep.in_table_c3, stringprep.in_table_c4,
    stringprep.in_table_c6, stringprep.in_table_c7, stringprep.in_table_c8, stringprep.in_table_c9,
)  # fmt: skip


class Exchange:
    """The client side of one SCRAM exchange: `first()`, `proof()`, then `check()`."""

    def __init__(
        self,
        password: str,
        nonce: str,
        binding: bytes = b"",
        *,
        user: str = "",
        digest: Literal["sha1", "sha256"] = "sha256",
        rounds_min: int = 1,
    ) -> None:
        self.mechanism = f"SCRAM-SHA-{digest.removeprefix('sha')}" + ("-PLUS" if binding else "")
        self._digest = digest
        self._rounds_min = rounds_min
        self._header = b"p=tls-server-end-point,," if binding else b"n,,"
        self._binding = base64.b64encode(self._header + binding).decode()
        self._password = saslprep(password)
        self._nonce = nonce
        self._bare = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={nonce}"
        self._signature = b""

    def first(self) -> bytes:
        """The client-first message. PostgreSQL takes the user name from the startup message instead."""
        return self._header + self._bare.encode()

    def proof(self, challenge: bytes) -> bytes:
        """The answer to the server's challenge. Raises ProtocolError, LocalError."""
        fields = _attributes(challenge)
        try:
            salt, rounds = base64.b64decode(fields.get("s", ""), validate=True), int(fields.get("i", ""))
        except (binascii.Error, ValueError):
            raise ProtocolError("invalid SCRAM challenge") from None
        nonce = fields.get("r", "")
        if not nonce.startswith(self._nonce) or nonce == self._nonce or len(salt) > _SALT_BYTES_MAX:
            raise ProtocolError("invalid nonce or salt in the SCRAM challenge")
        if rounds < self._rounds_min:
            raise ProtocolError("invalid SCRAM iteration count")
        if rounds > ROUNDS_MAX:
            raise LocalError(
                f"requires {fields['i'][:20]} SCRAM iterations; the probe's limit is {ROUNDS_MAX}"
            )
        client_key, server_key = _keys(self._password, salt, rounds, self._digest)
        bare = f"c={self._binding},r={nonce}"
        whole = b",".join((self._bare.encode(), challenge, bare.encode()))
        self._signature = hmac.digest(server_key, whole, self._digest)
        mask = hmac.digest(hashlib.new(self._digest, client_key).digest(), whole, self._digest)
        proven = bytes(left ^ right for left, right in zip(client_key, mask, strict=True))
        return f"{bare},p={base64.b64encode(proven).decode()}".encode()

    def check(self, last: bytes) -> None:
        """Raise ProtocolError unless the server has proven that it knows the password as well."""
        try:
            proven = base64.b64decode(_attributes(last).get("v", ""), validate=True)
        except binascii.Error:
            proven = b""
        if not self._signature or not hmac.compare_digest(proven, self._signature):
            raise ProtocolError("invalid SCRAM server signature: the server may be an impostor")


@lru_cache(maxsize=_KEYS_KEPT)
def _keys(password: bytes, salt: bytes, rounds: int, digest: str) -> tuple[bytes, bytes]:
    """The client and server keys, cached because they dominate the cost of a login and rarely change."""
    salted = hashlib.pbkdf2_hmac(digest, password, salt, rounds)
    return hmac.digest(salted, b"Client Key", digest), hmac.digest(salted, b"Server Key", digest)


def _attributes(data: bytes) -> dict[str, str]:
    pieces = data.decode("utf-8", "replace").split(",")
    return {piece[0]: piece[2:] for piece in pieces if piece[1:2] == "="}


def saslprep(password: str) -> bytes:
    """The password after SASLprep (RFC 4013); an invalid one is used unchanged, as in libpq."""
    if password.isascii():
        return password.encode()
    mapped = "".join(
        " " if stringprep.in_table_c12(char) else char
        for char in password
        if stringprep.in_table_c12(char) or not stringprep.in_table_b1(char)
    )
    # Unlike the RFC, PostgreSQL checks the characters before it normalizes them.
    is_refused = not mapped or any(is_in(char) for char in mapped for is_in in _PROHIBITED)
    right_to_left = list(map(stringprep.in_table_d1, mapped))
    if any(right_to_left):
        is_refused |= not (right_to_left[0] and right_to_left[-1]) or any(map(stringprep.in_table_d2, mapped))
    return (password if is_refused else unicodedata.normalize("NFKC", mapped)).encode()


def channel_binding_hash(secured: ssl.SSLObject | None) -> bytes:
    """The hash of the server's certificate, which binds a login to it (RFC 5929). Raises RefusalError."""
    if secured is not None and (der := secured.getpeercert(binary_form=True)):
        with contextlib.suppress(ValueError):
            algorithm = read(der).signature
            return hashlib.new("sha256" if algorithm in ("md5", "sha1") else algorithm, der).digest()
    raise RefusalError("login refused: channel binding needs TLS, with a certificate signed by RSA or ECDSA")
