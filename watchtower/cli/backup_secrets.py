"""The secrets in `watchtower cluster backup`: adding them encrypted, or naming those that no file has."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchtower.cli.client import Client, Peers
from watchtower.cli.output import fail
from watchtower.cli.revisions_pull import secrets_in_no_file
from watchtower.cli.revisions_stored import stored_text
from watchtower.cluster.storage import snapshot
from watchtower.cluster.storage.revisions import hash_of_text
from watchtower.config.document import path_text
from watchtower.config.placeholders import placeholders_in, restored
from watchtower.core.formatting import listed
from watchtower.core.records.revisions import Revision
from watchtower.errors import ConfigError
from watchtower.revisions.backup_secrets import Secrets, collected, encrypted, read_key
from watchtower.revisions.flatten import flatten

_NAMES_MAX: Final = 10


def with_secrets(
    raw: bytes, revision: Revision | None, key_file: Path | None, client: Client, peer: Peers
) -> tuple[bytes, list[str], str]:
    """The backup to write, the keys whose secrets a restore would lack, and a warning about them."""
    masked = snapshot.revision_in_backup(raw)
    if key_file is None:
        own = client.file if client.settings else None  # with --url, the file may be of another cluster
        missing, warning = secrets_in_no_file(peer, own, masked)
        return raw, missing, f"{warning} Or include them with --secrets-key."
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


def _unmasked(revision: Revision, masked: str, file: Path) -> str:
    """The text of the revision from a data folder, else with the secrets of `file`; "" if neither has it."""

    def is_original(text: str) -> bool:
        return hash_of_text(text.encode()) == revision.text_hash

    text = stored_text(file, revision.peer, revision.number)
    if not is_original(text):
        with suppress(ConfigError):
            text = restored(masked, revision.id, flatten(file, os.environ), is_original)
    return text if is_original(text) else ""
