"""Makes the services that a source owns match what it has discovered.

Invariant: a sync changes only services whose SOURCE_LABEL names its source, and in those only the URL and
what KEYS_LABEL lists. Both labels are a part of the text, so they survive a pull, a rollback and a restore.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from watchtower.config.document import Parse, as_content, path_text
from watchtower.config.folding import FoldingParser
from watchtower.config.masking import parsed
from watchtower.config.references import dependents_by_name
from watchtower.core.formatting import shown_key
from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.editing import SERVICES, ServiceKeys, SyncReport
from watchtower.core.revisions.service_keys import merging, still_needed
from watchtower.core.values import read_name
from watchtower.errors import ConfigError
from watchtower.revisions.changes import long_form, value_at
from watchtower.revisions.discovered import (
    KEYS_LABEL,
    SOURCE_LABEL,
    Discovered,
    check_literal,
    check_url,
    read_entry,
)
from watchtower.revisions.service_edits import NULL, Content, unmasked, with_services

_STATUSES: Final = "status="
_CREDENTIALS: Final = frozenset(("auth", "headers", "body", "cert", "send"))
"""The keys with which a probe may send a secret."""


def synced(
    text: str, source: str, given: Mapping[str, object], parser: FoldingParser, *, prune: bool
) -> tuple[str, SyncReport]:
    """A valid `text` in which `source` has the `given` services. Raises ConfigError."""
    content = _content(text, parser.folded)
    services = _services(content)
    wanted = _under_current_names(_read(given), services)
    owned = {name: entry for name, entry in services.items() if source_of(entry) == source}
    others = {name: entry for name, entry in services.items() if name not in owned}
    taken = {*others, *(content.get("components") or ()), "cluster"}
    monitored = {_comparable(entry.get("url", "")): name for name, entry in others.items()}

    edits: dict[str, ServiceKeys | None] = {}
    unchanged, elsewhere, skipped = 0, dict[str, str](), dict[str, str]()
    for name, found in wanted.items():
        if name in owned:
            if reason := _why_url_stays(owned[name], found.url):
                skipped[name] = reason
            elif keys := _edit(owned[name], found):
                edits[name] = keys
            else:
                unchanged += 1
        elif other := monitored.get(_comparable(found.url)):  # a second service would alert twice
            elsewhere[name] = other
        elif name in taken:
            skipped[name] = f"the name is in use, and does not belong to {source}"
        else:
            edits[name] = _new_entry(found, source)

    gone = [name for name in owned if name not in wanted]
    if prune:
        needed = _still_needed(gone, dependents_by_name(content))
        edits |= {name: None for name in gone if name not in needed}
        skipped |= needed
        gone = [name for name in gone if name in needed]
    new = with_services(text, edits, parser) if edits else text
    return new, SyncReport(unchanged, tuple(gone), elsewhere, skipped)


def with_synced(new: str, old: str, parser: FoldingParser) -> str:
    """`new` with the synced services of `old` that it lacks. Raises ConfigError."""
    lacking = _lacking(old, new, parser.folded)
    return unmasked(with_services(new, lacking, parser), new, parser) if lacking else new


def dropped(old: str, new: str, parse: Parse) -> dict[str, str]:
    """The path and the source of each synced service of `old` that `new` lacks."""
    return {path_text((SERVICES, name)): source_of(one) for name, one in _lacking(old, new, parse).items()}


def _lacking(old: str, new: str, parse: Parse) -> dict[str, ServiceKeys]:
    if SOURCE_LABEL not in old:
        return {}
    content = _content(new, parse)
    if not isinstance(content.get(SERVICES) or {}, dict):
        return {}  # loading it reports that
    services = _services(content)
    present = services.keys() | _former_names(services).keys()
    before = _services(_content(old, parse))
    return {name: entry for name, entry in before.items() if source_of(entry) and name not in present}


def _read(given: Mapping[str, object]) -> dict[str, Discovered]:
    found = {}
    for name, entry in given.items():
        try:
            check_literal(read_name(name))
            found[name] = read_entry(entry)
        except InvalidValue as error:
            raise ConfigError(f"{SERVICES}.{shown_key(name)}: {error.what}; {error.fix}") from None
    return found


def _content(text: str, parse: Parse) -> Content:
    content: Content = as_content(parsed(text, parse), empty=NULL)
    return content


def _services(content: Content) -> dict[str, ServiceKeys]:
    return {name: long_form(SERVICES, entry) for name, entry in (content.get(SERVICES) or {}).items()}


def source_of(entry: object) -> str:
    """The source that owns a service, or ""."""
    return str(value_at(entry, ("labels", SOURCE_LABEL)) or "")


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value] if value else []


def _former_names(services: Mapping[str, ServiceKeys]) -> dict[str, str]:
    return {
        str(former): name
        for name, entry in services.items()
        for former in _as_list(value_at(entry, ("formerly",)))
    }


def _under_current_names(
    found: dict[str, Discovered], services: Mapping[str, ServiceKeys]
) -> dict[str, Discovered]:
    """A service that was renamed by hand, with `formerly`, is still the same one."""
    renamed = _former_names(services)
    return {renamed.get(name, name): one for name, one in found.items()}


def _comparable(url: str) -> str:
    return url.removesuffix("/")


def _why_url_stays(entry: ServiceKeys, url: str) -> str:
    """Why the source may not change the URL of its service to `url`, or ""."""
    try:
        check_url(entry.get("url", ""))
    except InvalidValue:
        return f"its target was set by hand; to take it over, remove its label {SOURCE_LABEL}"
    old, new = urlsplit(entry["url"]), urlsplit(url)
    is_same_server = old.netloc == new.netloc and new.scheme in (old.scheme, "https")
    if not is_same_server and not _CREDENTIALS.isdisjoint(entry):
        return "its credentials would go to another address; set that with `watchtower service change`"
    return ""


def _new_entry(found: Discovered, source: str) -> ServiceKeys:
    labels = {SOURCE_LABEL: source, KEYS_LABEL: _keys_label(found.labels, found.statuses)}
    return found.entry() | {"labels": found.labels | {name: one for name, one in labels.items() if one}}


def _keys_label(labels: Collection[str], statuses: tuple[str, ...]) -> str:
    return " ".join(sorted(labels) + ([_STATUSES + ",".join(statuses)] if statuses else []))


def _last_synced(entry: ServiceKeys) -> Discovered:
    """The part of an entry that its source has written."""
    words = entry["labels"].get(KEYS_LABEL, "").split()
    statuses = [one.removeprefix(_STATUSES).split(",") for one in words if one.startswith(_STATUSES)]
    labels = {name: value for name, value in entry["labels"].items() if name in words}
    return Discovered(entry["url"], tuple(statuses[0]) if statuses else (), labels)


def _edit(entry: ServiceKeys, found: Discovered) -> ServiceKeys:
    """The keys to set in a service of the source; none if it is up to date."""
    last = _last_synced(entry)
    conditions = [one for one in _as_list(entry.get("expect")) if one != last.condition]
    has_status_by_hand = any(str(one).removeprefix("not ").startswith("status") for one in conditions)
    if has_status_by_hand:  # all conditions must hold, so a second one could make the service fail for ever
        found = replace(found, statuses=())
    by_hand = entry["labels"].keys() - last.labels.keys()
    labels = {name: value for name, value in found.labels.items() if name not in by_hand}
    removed = dict.fromkeys(last.labels, "")
    keys: ServiceKeys = {
        "url": found.url,
        "labels": removed | labels | {KEYS_LABEL: _keys_label(labels, found.statuses)},
    }
    if found.statuses != last.statuses:
        keys["expect"] = _as_list(found.condition) + conditions or ""
    if found.expects_redirect != last.expects_redirect and not has_status_by_hand:
        keys["follow_redirects"] = found.entry().get("follow_redirects", "")
    return merging(entry, keys)


def _still_needed(gone: Collection[str], dependents: Mapping[str, list[str]]) -> dict[str, str]:
    """Those of `gone` that something needs which stays, each with the reason."""
    leaving, reasons = set(gone), dict[str, str]()
    while needed := sorted(name for name in leaving if not leaving.issuperset(dependents.get(name, ()))):
        for name in needed:
            reasons[name] = still_needed([one for one in dependents[name] if one not in leaving])
        leaving.difference_update(needed)
    return reasons
