"""The entry of one synced service, which both its source and people may edit.

Invariant: a source changes only what KEYS_LABEL records as written by it, and does not write again what
somebody has removed. The record is a part of the text, so it survives a pull, a rollback and a restore.
"""

from __future__ import annotations

import hashlib
from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.document import as_list
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.revisions.service_keys import KEYS_LABEL, SOURCE_LABEL, merging
from watchtower.revisions.changes import value_at
from watchtower.revisions.discovered import Discovered

_CREDENTIALS: Final = frozenset(("auth", "headers", "body", "cert", "send"))
"""The keys with which a probe may send a secret."""
_REDIRECTS: Final = "follow_redirects"


class _Record(Struct, frozen=True):
    """What a source has written, as in `07b3d2e4 url=5e0c9a1f status=200,302 follow_redirects=0`."""

    label_hashes: tuple[str, ...]
    url_hash: str
    statuses: tuple[str, ...]
    stops_redirects: bool

    @classmethod
    def of(cls, entry: ServiceKeys) -> _Record:
        words = entry["labels"].get(KEYS_LABEL, "").split()
        values = dict(word.split("=", 1) for word in words if "=" in word)
        return cls(
            label_hashes=tuple(word for word in words if "=" not in word),
            url_hash=values.get("url", ""),
            statuses=tuple(filter(None, values.get("status", "").split(","))),
            stops_redirects=_REDIRECTS in values,
        )

    def __str__(self) -> str:
        words = [*sorted(self.label_hashes), f"url={self.url_hash}"]
        if self.statuses:
            words.append(f"status={','.join(self.statuses)}")
        if self.stops_redirects:
            words.append(f"{_REDIRECTS}=0")
        return " ".join(words)


def source_of(entry: object) -> str:
    """The source that owns a service, or ""."""
    return str(value_at(entry, ("labels", SOURCE_LABEL)) or "")


def is_taken_over(entry: ServiceKeys) -> bool:
    """Whether a source has added this service, and somebody has since removed its SOURCE_LABEL."""
    return bool(value_at(entry, ("labels", KEYS_LABEL))) and not source_of(entry)


def new_entry(found: Discovered, source: str) -> ServiceKeys:
    """The keys of a service that `source` adds."""
    label_hashes = tuple(map(_label_hash, found.labels.items()))
    record = _Record(label_hashes, _hash(found.url), found.statuses, found.expects_redirect)
    return found.entry() | {"labels": found.labels | {SOURCE_LABEL: source, KEYS_LABEL: str(record)}}


def is_unedited(entry: ServiceKeys) -> bool:
    """Whether a service is exactly as its source has written it at some time."""
    if not source_of(entry):
        return False
    labels = {name: one for name, one in entry["labels"].items() if name not in (SOURCE_LABEL, KEYS_LABEL)}
    found = Discovered(str(entry.get("url")), _Record.of(entry).statuses, labels)
    return new_entry(found, source_of(entry)) == entry


def conflict(entry: ServiceKeys, found: Discovered) -> str:
    """Why somebody has to decide on the new URL of a service, or ""."""
    url, last = _url(entry, found), _Record.of(entry)
    if found.url == url or _hash(found.url) == last.url_hash:
        return ""
    if _hash(url) != last.url_hash:
        return (
            "its URL was changed both by hand and in the source; "
            f"set that of the source with `service change`, or unset labels.{SOURCE_LABEL}"
        )
    if str(entry.get("method", "GET")).upper() not in ("GET", "HEAD"):
        return "its method may change data; set the new URL with `service change`"
    old, new = urlsplit(url), urlsplit(found.url)
    is_same_server = old.netloc == new.netloc and new.scheme in (old.scheme, "https")
    if not is_same_server and not _CREDENTIALS.isdisjoint(entry):
        return "its credentials would go to another server; set the new URL with `service change`"
    if new.scheme == "tcp" and old.scheme != "tcp":
        return "it would only be connected to, without a request; set the new URL with `service change`"
    return ""


def update(entry: ServiceKeys, found: Discovered) -> ServiceKeys:
    """The keys to set in an entry without a `conflict`; none if it is up to date."""
    record, labels = _label_update(entry["labels"], found.labels, _Record.of(entry))
    keys = ServiceKeys()
    # The statuses of the source say nothing about a URL that was set by hand.
    if _hash(_url(entry, found)) in (record.url_hash, _hash(found.url)):
        if found.statuses != record.statuses:
            record, keys = _status_update(entry, found, record)
        keys["url"] = found.url
        record = replace(record, url_hash=_hash(found.url))
    keys["labels"] = labels | {KEYS_LABEL: str(record)}
    return merging(entry, keys)


def _label_update(
    written: dict[str, str], found: dict[str, str], last: _Record
) -> tuple[_Record, dict[str, str]]:
    """The labels to set; "" removes one."""
    own = {name for name, value in written.items() if _label_hash((name, value)) in last.label_hashes}
    edits, label_hashes = dict.fromkeys(own - found.keys(), ""), []
    for name, value in found.items():
        label_hash = _label_hash((name, value))
        is_recorded = label_hash in last.label_hashes
        is_added = name not in written and not is_recorded
        is_masked = PLACEHOLDER.search(str(written.get(name, "")))  # by a restore, which is no edit by hand
        if name in own or is_added or is_masked:
            edits[name] = value
        if name in edits or is_recorded:
            label_hashes.append(label_hash)
    return replace(last, label_hashes=tuple(label_hashes)), edits


def _status_update(entry: ServiceKeys, found: Discovered, last: _Record) -> tuple[_Record, ServiceKeys]:
    conditions = as_list(entry.get("expect"))
    last_condition = replace(found, statuses=last.statuses).condition
    by_hand = [one for one in conditions if one != last_condition]
    if any(str(one).removeprefix("not ").startswith("status") for one in by_hand):
        # All conditions must hold, so a second one on the status could make the service fail for ever.
        found = replace(found, statuses=())

    keys = ServiceKeys()
    wanted = as_list(found.condition) + by_hand
    if sorted(wanted) != sorted(conditions):
        keys["expect"] = wanted or ""
    is_own = _REDIRECTS not in entry or (last.stops_redirects and entry[_REDIRECTS] == "0")
    if is_own and (found.statuses or not wanted):  # a status that was set by hand may be a redirect too
        keys[_REDIRECTS] = found.entry().get(_REDIRECTS, "")
    return replace(last, statuses=found.statuses, stops_redirects=bool(keys.get(_REDIRECTS))), keys


def _url(entry: ServiceKeys, found: Discovered) -> str:
    """The URL of an entry. A restore leaves a placeholder for its query, which is not an edit by hand."""
    url: str = entry.get("url", "")
    address, _, query = url.partition("?")
    return found.url if PLACEHOLDER.search(query) and found.url.startswith(f"{address}?") else url


def _label_hash(label: tuple[str, object]) -> str:
    name, value = label
    return _hash(f"{name}={value}")


def _hash(text: str) -> str:
    """The record must fit into one label, and a URL may have a secret."""
    return hashlib.sha256(text.encode()).hexdigest()[:8]
