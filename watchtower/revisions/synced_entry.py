"""The entry of one synced service, which both its source and people may edit.

Invariant: a source changes only what KEYS_LABEL records as written by it. The record is a part of the text,
so it survives a pull, a rollback and a restore.
"""

from __future__ import annotations

import hashlib
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.placeholders import PLACEHOLDER
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.revisions.service_keys import KEYS_LABEL, SOURCE_LABEL, merging
from watchtower.revisions.changes import value_at
from watchtower.revisions.discovered import Discovered

_CREDENTIALS: Final = frozenset(("auth", "headers", "body", "cert", "send"))
"""The keys with which a probe may send a secret."""
_REDIRECTS: Final = "follow_redirects"


class _Record(Struct, frozen=True):
    """What a source has written, as in `team url=5e0c9a1f status=200,302 follow_redirects=0`."""

    labels: tuple[str, ...]
    url_hash: str
    statuses: tuple[str, ...]
    stops_redirects: bool

    @classmethod
    def of(cls, entry: ServiceKeys) -> _Record:
        words = entry["labels"].get(KEYS_LABEL, "").split()
        values = dict(word.split("=", 1) for word in words if "=" in word)
        return cls(
            labels=tuple(word for word in words if "=" not in word),
            url_hash=values.get("url", ""),
            statuses=tuple(filter(None, values.get("status", "").split(","))),
            stops_redirects=_REDIRECTS in values,
        )

    def __str__(self) -> str:
        words = [*sorted(self.labels), f"url={self.url_hash}"]
        if self.statuses:
            words.append(f"status={','.join(self.statuses)}")
        if self.stops_redirects:
            words.append(f"{_REDIRECTS}=0")
        return " ".join(words)


def source_of(entry: object) -> str:
    """The source that owns a service, or ""."""
    return str(value_at(entry, ("labels", SOURCE_LABEL)) or "")


def new_entry(found: Discovered, source: str) -> ServiceKeys:
    """The keys of a service that `source` adds."""
    record = _Record(tuple(found.labels), _hash(found.url), found.statuses, found.expects_redirect)
    return found.entry() | {"labels": found.labels | {SOURCE_LABEL: source, KEYS_LABEL: str(record)}}


def conflict(entry: ServiceKeys, found: Discovered) -> str:
    """Why somebody has to decide on the new URL of a service, or ""."""
    url, last = _url(entry, found), _Record.of(entry)
    if found.url == url or _hash(found.url) == last.url_hash:
        return ""
    if _hash(url) != last.url_hash:
        return "its URL was changed both by hand and in the source; set the new one with `service change`"
    old, new = urlsplit(url), urlsplit(found.url)
    is_same_server = old.netloc == new.netloc and new.scheme in (old.scheme, "https")
    if not is_same_server and not _CREDENTIALS.isdisjoint(entry):
        return "its credentials would go to another server; set the new URL with `service change`"
    if new.scheme == "tcp" and old.scheme != "tcp":
        return "it would only be connected to, without a request; set the new URL with `service change`"
    return ""


def update(entry: ServiceKeys, found: Discovered) -> ServiceKeys:
    """The keys to set in an entry without a `conflict`; none if it is up to date."""
    last = _Record.of(entry)
    by_hand = entry["labels"].keys() - set(last.labels)
    labels = {name: value for name, value in found.labels.items() if name not in by_hand}
    record, keys = replace(last, labels=tuple(labels)), ServiceKeys()
    # The statuses of the source say nothing about a URL that was set by hand.
    if _hash(_url(entry, found)) in (last.url_hash, _hash(found.url)):
        record, keys = _probe_update(entry, found, record)
    keys["labels"] = dict.fromkeys(last.labels, "") | labels | {KEYS_LABEL: str(record)}
    return merging(entry, keys)


def as_list(value: Any) -> list[Any]:
    """The items of a key that takes one value or a list."""
    return value if isinstance(value, list) else [value] if value else []


def _probe_update(entry: ServiceKeys, found: Discovered, last: _Record) -> tuple[_Record, ServiceKeys]:
    conditions = as_list(entry.get("expect"))
    last_condition = replace(found, statuses=last.statuses).condition
    by_hand = [one for one in conditions if one != last_condition]
    if any(str(one).removeprefix("not ").startswith("status") for one in by_hand):
        # All conditions must hold, so a second one on the status could make the service fail for ever.
        found = replace(found, statuses=())
    elif by_hand and last.statuses and not found.statuses:
        # Any `expect` replaces the default check, so an error page could pass the remaining conditions.
        found = replace(found, statuses=("2xx",))

    keys: ServiceKeys = {"url": found.url}
    wanted = as_list(found.condition) + by_hand
    if sorted(wanted) != sorted(conditions):
        keys["expect"] = wanted or ""
    is_own = _REDIRECTS not in entry or (last.stops_redirects and entry[_REDIRECTS] == "0")
    if is_own and (found.statuses or not wanted):  # a status that was set by hand may be a redirect too
        keys[_REDIRECTS] = found.entry().get(_REDIRECTS, "")
    return _Record(last.labels, _hash(found.url), found.statuses, bool(keys.get(_REDIRECTS))), keys


def _url(entry: ServiceKeys, found: Discovered) -> str:
    """The URL of an entry. A restore leaves a placeholder for its query, which is not an edit by hand."""
    url: str = entry.get("url", "")
    address, _, query = url.partition("?")
    return found.url if PLACEHOLDER.search(query) and found.url.startswith(f"{address}?") else url


def _hash(url: str) -> str:
    """Labels are short and public, and a URL may be neither."""
    return hashlib.sha256(url.encode()).hexdigest()[:8]
