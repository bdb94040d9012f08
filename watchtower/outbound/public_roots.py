"""Detects environment variables that replace the public certificate authorities."""

from __future__ import annotations

import os
import ssl
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Final

from requests.utils import DEFAULT_CA_BUNDLE_PATH

from watchtower.outbound import files

_SYSTEM: Final = ssl.get_default_verify_paths()
_PUBLIC: Final = ((DEFAULT_CA_BUNDLE_PATH,), (_SYSTEM.openssl_cafile, _SYSTEM.openssl_capath))
"""The paths that requests and OpenSSL each trust when the variables are not set."""


def warnings(environ: Mapping[str, str]) -> Iterator[str]:
    """A warning for each pair of variables that leaves the public authorities out. Reads their files."""
    # OpenSSL trusts both the file and the folders.
    names = [name for name in ("SSL_CERT_FILE", "SSL_CERT_DIR") if environ.get(name)]
    folders = environ.get("SSL_CERT_DIR", "").split(os.pathsep)
    if names and not _has_public(environ.get("SSL_CERT_FILE", ""), *folders):
        yield _warning(names, "healthy public services can count as down, and mail and pings can fail")
    # requests takes the first that is set.
    names = [name for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE") if environ.get(name)]
    lacking = [name for name in names if not _has_public(environ[name])]
    if names and names[0] in lacking:
        yield _warning(lacking, "Slack and other public HTTPS channels are not trusted")


def _has_public(*paths: str) -> bool:
    """Whether `paths` contain at least half of the public roots.

    Half is enough, because the lists of browsers and systems differ and change over the years.
    """
    trusted = files.certificates(*paths)
    lists = map(_public, _PUBLIC)
    return any(public and 2 * len(public & trusted) >= len(public) for public in lists)


@cache
def _public(places: tuple[str, ...]) -> set[bytes]:
    return files.certificates(*places)


def _warning(names: list[str], effect: str) -> str:
    verb, them = ("replaces", "it") if len(names) == 1 else ("replace", "them")
    return (
        f"{' and '.join(names)} {verb} the public certificate authorities: {effect}. Unset {them} and name "
        "your authority with `ca:` in each channel or service that needs it, or use a bundle that includes "
        "the public ones."
    )
