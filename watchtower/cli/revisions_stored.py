"""The revision that a peer on this host runs in place of a file, for the commands that read that file.

It is read from the data folder, so no token is needed. If that cannot be read, the file is used.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from watchtower import installed
from watchtower.cli.options import read_settings
from watchtower.cli.output import note
from watchtower.cluster.storage.folder import located
from watchtower.cluster.storage.revisions import TextStore
from watchtower.config.access import load_access, load_rules
from watchtower.config.masking import InvalidConfig
from watchtower.core.rules.access import under_rules
from watchtower.core.settings import Settings
from watchtower.core.values import NAME
from watchtower.errors import ConfigError


def running_settings(path: Path) -> Settings:
    """The settings of the stored revision, else those of the file. Raises ConfigError."""
    return _with_rules_in_force(path, _load_running(path, lambda text: read_settings(path, revision=text)))


def running_access(path: Path) -> Settings:
    """Like `running_settings`, but only with what `load_access` reads."""
    return _with_rules_in_force(path, _load_running(path, lambda text: load_access(path, os.environ, text)))


def _with_rules_in_force(path: Path, settings: Settings) -> Settings:
    """The tokens and the ping key that the peer on this host accepts."""
    store = _newest_store(path, settings)
    settings = _with_newer_rules(path, settings, store)
    if not store.current().latest[1]:
        return settings
    tokens = store.current().file_tokens.limited(settings.http.tokens)
    return replace(settings, http=replace(settings.http, tokens=tokens))


def _with_newer_rules(path: Path, settings: Settings, store: TextStore) -> Settings:
    """Take them from a newer revision that the peer cannot run, as the peer does."""
    if (newer := store.current().newer) is None:
        return settings
    _, text_hash = newer
    with suppress(ConfigError):
        if not text_hash:  # the revision returns the peers to their own files
            return under_rules(settings, load_rules(path, os.environ, None))
        if (text := store.read(text_hash)) is not None:
            return under_rules(settings, load_rules(path, os.environ, text.decode()))
    return settings


def _load_running(path: Path, read: Callable[[str | None], Settings]) -> Settings:
    try:
        local = read(None)
    except ConfigError:
        with suppress(ConfigError):  # the error may be in a part that the revision replaces
            number, text = _stored_revision(path, read(""))
            if number:
                return read(text)
        raise
    number, text = _stored_revision(path, local)
    if not number:
        return local
    try:
        revised = read(text)
    except ConfigError as error:
        why = error.summary if isinstance(error, InvalidConfig) else str(error)
        note(f"revision {number} cannot be loaded here, so {path} is used: {why}")
        return local
    # A fault can still be restored after a revision has removed its experiment.
    return replace(revised, chaos=local.chaos | revised.chaos)


def note_only_file(path: Path, local: Settings, why: str) -> None:
    """Say that a command examines a file, which need not be what the peers run."""
    number = stored_number(path, local)
    other = f": the peer on this host runs revision {number}" if number else ""
    note(f"this reads only the file {path}, not the configuration in force{other}; {why}")


def stored_number(path: Path, local: Settings) -> int:
    """The revision that a peer on this host runs; 0 if none is known."""
    return _stored_revision(path, local)[0]


def stored_text(path: Path, peer: str, number: int) -> str:
    """The text of revision `number` with its secrets, if `peer` or another one runs it on this host."""
    for file, local in _files_of_cluster(path):
        # An emptied file names no peers.
        for name in filter(NAME.fullmatch, (*local.cluster.peer_names, peer)):
            store = TextStore(located(replace(local, me=name), file))
            latest, text_hash = store.current().latest
            if latest == number and (text := store.read(text_hash)):
                return text.decode()
    return ""


def has_readable_data(path: Path) -> bool:
    """Whether this user can read a data folder of the cluster that the file describes."""
    return any(peers_on_host(file, local) for file, local in _files_of_cluster(path))


def _files_of_cluster(path: Path) -> Iterator[tuple[Path, Settings]]:
    """The files that may lead to a data folder, with their local keys: `path`, then the installed one."""
    cluster = ""
    with suppress(ConfigError):
        local = load_access(path, os.environ, "")
        cluster = local.cluster.name if local.cluster.peers else ""
        yield path, local
    with suppress(ConfigError, OSError):
        local = load_access(installed.CONFIG, installed.read_variables(installed.VARIABLES), "")
        if cluster in ("", local.cluster.name):
            yield installed.CONFIG, local


def peers_on_host(path: Path, local: Settings) -> list[Settings]:
    """`local` as each peer that has its data folder on this host."""
    peers = (located(replace(local, me=name), path) for name in local.cluster.peer_names)
    return [one for one in peers if os.access(Path(one.storage_path, one.me), os.W_OK)]


def data_owner(path: Path) -> tuple[int, int] | None:
    """The user and group of a peer's data folder on this host."""
    with suppress(ConfigError):
        for peer in peers_on_host(path, load_access(path, os.environ, "")):
            status = Path(peer.storage_path, peer.me).stat()
            return status.st_uid, status.st_gid
    return None


def _stored_revision(path: Path, local: Settings) -> tuple[int, str]:
    """The number and text of the revision that runs on this host, or 0 and an empty text."""
    store = _newest_store(path, local)
    current = store.current()
    text = store.read(current.text_hash)
    return (0, "") if text is None else (current.number, text.decode())


def _newest_store(path: Path, local: Settings) -> TextStore:
    """The store with the latest revision. Commands do not know which peer this host is, so all are tried."""
    stores = [TextStore(located(replace(local, me=name), path)) for name in local.cluster.peer_names]
    return max(stores, key=lambda store: (store.current().latest[0], store.current().number))
