"""The text that a restore puts in force: that of the backup, with every secret that is at hand."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import chain, count

from msgspec.structs import replace

from watchtower.cluster.storage.revisions import hash_of_text
from watchtower.config.document import as_content, as_keys, find
from watchtower.config.masking import parsed
from watchtower.config.placeholders import restored
from watchtower.core.records.revisions import Revision
from watchtower.core.revisions.editing import CHANNELS, ServiceKeys
from watchtower.core.rules.channels import first_working
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError
from watchtower.revisions.backup_secrets import RestoredText, Secrets, with_values
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.service_edits import edited, with_entries


def is_text_of(revision: Revision, text: str) -> bool:
    """Whether this is the revision's text, with all its secrets."""
    return hash_of_text(text.encode()) == revision.text_hash


def with_local_secrets(revision: Revision, masked: str, local: str) -> str:
    """The `masked` text of a backup with the secrets that the `local` text has. Raises ConfigError."""
    return restored(masked, revision.id, local, partial(is_text_of, revision))


def restored_text(
    revision: Revision, masked: str, decrypted: Secrets, host: HostFile, environ: Mapping[str, str]
) -> RestoredText:
    """The best text that this host can run. If it can run none, the start of the peer reports why."""
    text = decrypted.text or masked
    found = RestoredText(text, text)
    with suppress(ConfigError):
        text = decrypted.text or with_local_secrets(revision, masked, host.text())
        found = with_values(text, decrypted, host.path, environ)
    try:
        local = host.validate(None, is_in_force=True)
    except ConfigError:
        # Perhaps only this shell lacks the peer's variables or permissions, so nothing is disabled for that.
        return found if found.text == found.draft else RestoredText(text, text)
    with suppress(ConfigError):
        if added := _local_channel(host.validate(found.text, is_in_force=True), local, host.text()):
            edit = partial(with_entries, section=CHANNELS, edits=added)
            return RestoredText(edited(found.text, edit), edited(found.draft, edit), found.exposed, *added)
        return found
    # Without placeholders, a later start can run it once the host has what it lacks.
    return replace(found, text=text)


def _local_channel(settings: Settings, local: Settings, local_text: str) -> dict[str, ServiceKeys]:
    """The first channel of the local file under a free name, if `settings` have lost all of theirs."""
    spare = first_working(local)
    has_lost_one = any(channel.lacks_secret for channel in settings.alert_channels.values())
    if first_working(settings) or not (spare and has_lost_one):
        return {}
    keys = as_keys(as_content(find(parsed(local_text), (CHANNELS, spare))))
    taken = {*settings.channels, *settings.escalations, *settings.rotations}
    names = chain([spare], (f"local-{number}" for number in count(1)))
    name = next(name for name in names if name not in taken)
    return {name: {key: value for key, value in keys.items() if key not in ("fallback", "mention")}}
