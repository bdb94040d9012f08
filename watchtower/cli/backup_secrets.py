"""The secrets in `watchtower cluster backup`: adding them encrypted, or naming those that no file has."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchtower.cli.client import BACKUP_TIMEOUT_S, Client, NoAnswerError, Peers
from watchtower.cli.output import fail
from watchtower.cli.revisions_pull import compare
from watchtower.cli.revisions_stored import stored_text
from watchtower.cluster.storage import snapshot
from watchtower.config.placeholders import placeholders_in
from watchtower.core.formatting import listed
from watchtower.core.keys import path_text
from watchtower.core.records.revisions import Revision
from watchtower.errors import ConfigError
from watchtower.revisions.backup_secrets import Secrets, collected, encrypted, read_key
from watchtower.revisions.flatten import flatten, read_files
from watchtower.revisions.restored import is_text_of, with_local_secrets

_NAMES_MAX: Final = 10


def with_secrets(
    raw: bytes, revision: Revision | None, key_file: Path | None, client: Client, peer: Peers
) -> tuple[bytes, list[str], str]:
    """The backup to write, the keys whose secrets a restore would lack, and a warning about them."""
    masked = snapshot.revision_in_backup(raw)
    if key_file is None:
        own = client.file if client.settings else None  # with --url, the file may be of another cluster
        missing, warning = _not_in_file(revision, masked, own, peer) if revision else ([], "")
        return raw, missing, warning
    key, secrets, missing = read_key(key_file), Secrets(), []
    if revision and masked:
        text = _unmasked(revision, masked, client.file) if client.file else ""
        if not (client.file and text):
            fail(
                f"backup failed: no peer reveals the secrets of revision {revision.number}, and no data "
                "folder here has them. Use --secrets-key on a running peer's host, as root or as its user."
            )
        secrets, unreadable = collected(text, client.file, os.environ)
        missing = [path_text(at) for at in (*(at for at, _ in placeholders_in(text)), *unreadable)]
    warning = f"the backup lacks the secrets of {listed(missing, _NAMES_MAX)}, which this host lacks too."
    return snapshot.with_secrets(raw, encrypted(secrets, key)), missing, warning


def _not_in_file(revision: Revision, masked: str, file: Path | None, peer: Peers) -> tuple[list[str], str]:
    """The keys of `masked` whose secrets a restore is not known to find in `file`, and a warning."""
    paths, where = [path for path, _ in placeholders_in(masked)], "may be in no file"
    if paths and file:
        with suppress(ConfigError, NoAnswerError):
            # Only the peer knows whether a value is still current, and a restore finds it only at its key.
            comparison = compare(peer, read_files(file, os.environ), BACKUP_TIMEOUT_S)
            current = {pair[0] for pair in comparison.secrets}
            text = with_local_secrets(revision, masked, flatten(file, os.environ))
            unfilled = {path for path, _ in placeholders_in(text)}
            paths = [path for path in paths if path in unfilled or path not in current]
            where = f"are not in {file} either"
    keys = list(map(path_text, paths))
    return keys, (
        f"the backup lacks the secrets of {listed(keys, _NAMES_MAX)}, which {where}. "
        "Run `watchtower config pull` on a peer's host, and back up the files that it writes. "
        "Or include them with --secrets-key."
    )


def _unmasked(revision: Revision, masked: str, file: Path) -> str:
    """The text of the revision from a data folder, else with the secrets of `file`; "" if neither has it."""
    text = stored_text(file, revision.peer, revision.number)
    if not is_text_of(revision, text):
        with suppress(ConfigError):
            text = with_local_secrets(revision, masked, flatten(file, os.environ))
    return text if is_text_of(revision, text) else ""
