"""The files that a connection needs: certificate authorities and `~/.netrc`.

Libraries read them for each request, and fail or hang with them. Here a thread looks at the file for each
request, and what was last read serves if the file is gone, damaged or slower than a second.
"""

from __future__ import annotations

import logging
import os
import ssl
from collections.abc import Callable
from concurrent import futures
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Generic, NamedTuple, TypeVar
from urllib.parse import urlsplit

from requests.utils import get_netrc_auth
from urllib3.util import create_urllib3_context

from watchtower.outbound.failures import CaFileError
from watchtower.outbound.threads import Jobs

log = logging.getLogger(__name__)

FIRST_READ_S: Final = 10.0
_SYSTEM_FILE: Final = ssl.get_default_verify_paths().openssl_cafile

_T = TypeVar("_T")


class _LastGood(Generic[_T]):
    """The latest value for each file or configured host. `read` gets the old one; None keeps that."""

    def __init__(self, read: Callable[[str, _T | None], _T | None]) -> None:
        self._read = read
        self._values: dict[str, _T] = {}
        self._jobs = Jobs("files", self._refresh)

    def get(self, key: str, first_s: float = 0.0) -> _T | None:
        """The value. If there is none yet, wait `first_s` for it."""
        self._jobs.threads.keep(1)
        job = self._jobs.join(key)
        futures.wait([job.future], max(job.fresh_for_s, 0.0 if key in self._values else first_s))
        return self._values.get(key)

    def _refresh(self, key: str) -> None:
        if (value := self._read(key, self._values.get(key))) is not None:
            self._values[key] = value


class _Loaded(NamedTuple):
    version: object
    context: ssl.SSLContext


def _reload(load: Callable[[str], ssl.SSLContext], path: str, old: _Loaded | None) -> _Loaded | None:
    version = _version(path)
    if old is not None and old.version == version:
        return None
    with suppress(OSError):
        context = load(path)
        # OpenSSL loads the system's authorities without a word if their file is missing.
        if old is None or context.cert_store_stats()["x509"]:
            _unreadable.discard(path)
            return _Loaded(version, context)
    if path not in _unreadable:
        _unreadable.add(path)
        log.warning("the CA file %s cannot be read%s", path, "; its last content is used" if old else "")
    return None


def _files(path: str) -> list[Path]:
    """The file, or those in a folder that OpenSSL would read during a handshake: they are named by a hash."""
    if not Path(path).is_dir():
        return [Path(path)]
    return sorted(file for file in Path(path).glob(f"{'?' * 8}.[0-9]*") if file.exists())


def _version(path: str) -> object:
    try:
        return [(one.st_ino, one.st_size, one.st_ctime_ns) for one in map(Path.stat, _files(path))]
    except OSError:
        return None


def _load_bundle(path: str) -> ssl.SSLContext:
    context = create_urllib3_context()
    for file in _files(path):
        context.load_verify_locations(file)
    return context


_unreadable: Final = set[str]()
_bundles: Final = _LastGood[_Loaded](partial(_reload, _load_bundle))
_system: Final = _LastGood[_Loaded](partial(_reload, lambda _: ssl.create_default_context()))
_logins: Final = _LastGood[tuple[str, str]](lambda host, _: get_netrc_auth(f"//{host}"))


def authorities(bundle: str | None = None) -> ssl.SSLContext:
    """A context that trusts the file or folder `bundle`, else what the system trusts. Raises CaFileError."""
    kept, path = (_bundles, bundle) if bundle else (_system, os.environ.get("SSL_CERT_FILE", _SYSTEM_FILE))
    if (found := kept.get(path, FIRST_READ_S)) is None:
        raise CaFileError
    return found.context


def netrc_login(url: str) -> tuple[str, str] | None:
    """The user and password that `~/.netrc` has for the host of `url`. Blocks for a second at most."""
    return _logins.get(urlsplit(url).netloc.rpartition("@")[2])
