"""Compares the secrets that a peer runs with those on its disk, and with those of the other peers.

Digests pass only over the links between peers, and are keyed anew for each plan. Answers have only names.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from msgspec import Struct

from watchtower.config.masking import parsed
from watchtower.config.rewriting import scalars
from watchtower.config.sources import file_text, file_text_or
from watchtower.core.formatting import clean, joined, listed
from watchtower.core.keys import InvalidValue
from watchtower.core.settings import Settings
from watchtower.revisions.flatten import PULLED

NAMED_MAX: Final = 100
"""With this many, a report fits into one reply to a peer."""
CLUSTER_SECRET: Final = "cluster.secret"  # noqa: S105 - the name of a key
_NAME_MAX: Final = 120
_LISTED_MAX: Final = 5


class SecretsReport(Struct, frozen=True):
    """The secrets of one peer, each under the first key that uses it. `unusable` says what its file lacks."""

    changed: tuple[str, ...] = ()
    unusable: dict[str, str] = {}
    digests: dict[str, str] = {}


def report(running: Settings, new: Settings, nonce: str) -> SecretsReport:
    """What `new` means for the secrets of this peer."""
    before, digests = running.secret_files(), dict[str, str]()
    for one in new.insertions:
        name = clean(one.key, _NAME_MAX) if len(digests) < NAMED_MAX else "further keys"
        chained = (digests.get(name, "") + one.value.reveal()).encode(errors="replace")
        digests[name] = hmac.new(nonce.encode(), chained, "sha256").hexdigest()[:16]
    changed = (
        clean(one.key, _NAME_MAX)
        for one in new.insertions
        if before.get(one.file) not in (None, one.value.reveal()) and not one.key.startswith(CLUSTER_SECRET)
    )
    unusable = ((clean(one.key, _NAME_MAX), one.trouble) for one in new.insertions if one.trouble)
    return SecretsReport(tuple(islice(changed, NAMED_MAX)), dict(islice(unusable, NAMED_MAX)), digests)


def on_disk(running: Settings) -> SecretsReport:
    """How the files differ from what runs, without digests. Blocks."""
    changed, unusable = [], {}
    for one in running.insertions:
        if one.file:
            value, trouble = file_text_or(Path(one.file), one.value.reveal())
            name = f"{one.key} ({Path(one.file).name})"
            if trouble:
                unusable[name] = trouble
            elif value != one.value.reveal():
                changed.append(name)
    return SecretsReport(tuple(changed[:NAMED_MAX]), dict(islice(unusable.items(), NAMED_MAX)))


def changed_pulled(folder: Path, text: str | None, since_wall: float) -> tuple[str, ...]:
    """The files of `config pull` that were given a secret which the revision `text` lacks. Blocks.

    The revision has their content and not their names. A file from before `since_wall` is only out of date.
    """
    changed = {}
    for file in (folder / PULLED).glob("[!.]*") if text else ():
        with suppress(OSError, InvalidValue):
            if file.stat().st_mtime > since_wall and (secret := file_text(file)) not in (text or ""):
                changed[f"{PULLED}/{file.name}"] = secret
    # Quoting may hide a secret in the text, but parsing is slow.
    values = "\n".join(one.written or "" for _, one in scalars(parsed(text))) if text and changed else ""
    return tuple(sorted(name for name, secret in changed.items() if secret not in values))[:NAMED_MAX]


def change_lines(reports: Mapping[str, SecretsReport]) -> Iterator[str]:
    """The lines of a plan for the secret files that have changed."""
    for key in dict.fromkeys(key for one in reports.values() for key in one.changed):
        peers = sorted(peer for peer, one in reports.items() if key in one.changed)
        yield f"~ {clean(key)}  secret file changed on {joined(peers)}"


def warnings(reports: Mapping[str, SecretsReport]) -> Iterator[str]:
    """Name the files that cannot be used, and the hosts whose secrets differ."""
    for peer, one in sorted(reports.items()):
        for trouble in dict.fromkeys(one.unusable.values()):
            keys = listed([key for key, why in one.unusable.items() if why == trouble], _LISTED_MAX)
            yield f"{keys} on {peer}: {trouble}. The running value is kept, but a restart would lose it"
    splits: dict[str, list[str]] = {}
    for key in dict.fromkeys(key for one in reports.values() for key in one.digests):
        groups: dict[str, list[str]] = {}
        for peer, one in sorted(reports.items()):
            if key in one.digests:
                groups.setdefault(one.digests[key], []).append(peer)
        usual, *others = map(joined, sorted(groups.values(), key=len, reverse=True))
        if others:
            splits.setdefault(", another on ".join((f"one value on {usual}", *others)), []).append(key)
    for split, names in splits.items():
        yield f"the secrets of {listed(names, _LISTED_MAX)} differ between hosts: {split}"
