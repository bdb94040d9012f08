"""Reads the file of a private certificate authority, in any of the common formats."""

from __future__ import annotations

import base64
import re
import ssl
import stat
from pathlib import Path
from typing import Final

from watchtower.outbound.failures import CaFileError

BYTES_MAX: Final = 2_097_152
_LABEL: Final = "(?:CERTIFICATE|X509 CERTIFICATE|PKCS7)"
_BEGIN: Final = re.compile(f"-----BEGIN {_LABEL}-----")
_BODY: Final = re.compile(f"([^-]*)-----END {_LABEL}-----")
_OTHER_CONTENT: Final = {
    "TRUSTED CERTIFICATE-----": "it has OpenSSL's trust settings; convert it with `openssl x509 -in FILE`",
    " KEY-----": "it holds a key, not the certificate of the authority",
    " REQUEST-----": "it holds a signing request, not the certificate of the authority",
    "\0".join("-----BEGIN"): "it is not UTF-8 text; save it as UTF-8",
}


def read(path: str) -> list[bytes]:
    """The certificates in a PEM, DER or PKCS #7 file, as DER. Raises CaFileError with the cause."""
    content = _content(Path(path))
    text = content.decode("ascii", "ignore")
    blocks = _BEGIN.split(text)[1:]
    try:
        return [
            certificate for der in [*map(_decoded, blocks)] or [content] for certificate in _certificates(der)
        ]
    except ValueError:
        if blocks:
            raise CaFileError("a certificate in it is damaged or truncated") from None
        causes = (cause for mark, cause in _OTHER_CONTENT.items() if mark in text)
        raise CaFileError(next(causes, "it holds no certificate as PEM, DER or PKCS #7")) from None


def _content(path: Path) -> bytes:
    try:
        # Opening a pipe would block.
        is_file = stat.S_ISREG(path.stat().st_mode)
        if is_file:
            with path.open("rb") as file:
                content = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise CaFileError((error.strerror or type(error).__name__).lower()) from error
    if not is_file:
        raise CaFileError("it is a folder or a device, not a file")
    if len(content) > BYTES_MAX:
        raise CaFileError(f"it is larger than {BYTES_MAX >> 20} MiB")
    return content


def _decoded(block: str) -> bytes:
    if (body := _BODY.match(block)) is None:
        raise ValueError("the block has no end")
    return base64.b64decode(body[1])


def _certificates(der: bytes) -> list[bytes]:
    """One certificate, or those of a chain as Windows exports it. Raises ValueError."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=der)
    except ssl.SSLError:
        from cryptography.exceptions import UnsupportedAlgorithm  # noqa: PLC0415 - few files need it
        from cryptography.hazmat.primitives.serialization import Encoding, pkcs7  # noqa: PLC0415 - as above

        try:
            return [one.public_bytes(Encoding.DER) for one in pkcs7.load_der_pkcs7_certificates(der)]
        except UnsupportedAlgorithm:
            raise ValueError("it is not a chain") from None
    return [der]
