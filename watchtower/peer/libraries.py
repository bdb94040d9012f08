"""Loads the libraries of a peer at its start, without the parts that would only take memory."""

from __future__ import annotations

import ssl
import sys
import warnings
from importlib import import_module
from typing import Any, Final

from watchtower.core.schema.label_matchers import load_re2

_CHARSET_DETECTORS: Final = frozenset(("chardet", "charset_normalizer"))


def load_libraries() -> None:
    """Call this before the rest of the peer is imported, which then reuses the memory that is freed."""
    _load_aiohttp()
    _load_requests()
    load_re2()  # a silence may need it at any time, also when the disk hangs


def _load_aiohttp() -> None:
    """Drop the second copy of the system's CAs that aiohttp keeps for `ssl=False`, which needs none."""
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    connector: Any = import_module("aiohttp.connector")
    connector._SSL_CONTEXT_UNVERIFIED = unverified  # noqa: SLF001 - there is no option


def _load_requests() -> None:
    """Hide two megabytes of charset detection. requests then reads an undeclared charset as UTF-8."""
    hidden: dict[str, Any] = dict.fromkeys(_CHARSET_DETECTORS - sys.modules.keys())
    sys.modules.update(hidden)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Unable to find acceptable character detection")
        import_module("requests")
    for name in hidden:
        del sys.modules[name]
