"""Makes the services that a source owns match what it has discovered.

Invariant: a sync changes only services whose SOURCE_LABEL names its source. synced_entry.py says how.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import TypeVar
from urllib.parse import urlsplit

from watchtower.config.document import Parse, as_content, as_list
from watchtower.config.masking import parsed
from watchtower.config.placeholders import unmask
from watchtower.config.references import dependents_by_name
from watchtower.core.formatting import shown_key
from watchtower.core.keys import InvalidValue, path_text
from watchtower.core.revisions.editing import SERVICES, ServiceKeys, SyncReport, SyncRequest
from watchtower.core.revisions.service_keys import SOURCE_LABEL, still_needed
from watchtower.core.values import read_name
from watchtower.errors import ConfigError
from watchtower.revisions.changes import long_form, value_at
from watchtower.revisions.discovered import (
    Discovered,
    check_literal,
    check_url,
    paths_above,
    read_entry,
)
from watchtower.revisions.service_edits import NULL, Content, with_services
from watchtower.revisions.synced_entry import (
    conflict,
    is_taken_over,
    is_unedited,
    new_entry,
    source_of,
    update,
)

_T = TypeVar("_T")
_Alternatives = Mapping[str, Mapping[str, str]]


def synced(text: str, request: SyncRequest, parse: Parse, refusal: str = "") -> tuple[str, SyncReport]:
    """A valid `text` in which the source has the services of `request`. Raises ConfigError.

    It updates the services that the source owns, prunes those that it no longer has, and adds the new ones.
    With the `refusal` of an earlier result, services are only added, and the other edits are skipped.
    """
    content = _content(text, parse)
    services = _services(content)
    owned = {name: entry for name, entry in services.items() if source_of(entry) == request.source}
    found, alternatives = _under_synced_names(_read(request), request.alternatives, owned)
    wanted, skipped = _under_current_names(found, services)
    others = {name: entry for name, entry in services.items() if name not in owned}
    gone = {name: entry for name, entry in owned.items() if name not in wanted}

    edits, conflicts = _updates(wanted, owned)
    skipped |= conflicts
    unchanged = len((wanted.keys() & owned.keys()) - edits.keys() - skipped.keys())

    if request.prune:
        replaced = {name for names in alternatives.values() for name in names}
        unconverted = _not_converted(_without(gone, replaced), set(request.unconverted))
        gone = _without(gone, unconverted)
        skipped |= unconverted
        skipped |= _in_place_of_paused(gone, alternatives, owned)
        gone = _without(gone, skipped)
        skipped |= _still_needed(gone, dependents_by_name(content))
        edits |= dict.fromkeys(_without(gone, skipped))  # None removes a service
    if refusal:
        skipped |= dict.fromkeys(edits, f"the result would be invalid: {refusal}")
        edits = {}
    gone = _without(gone, edits)

    monitored_by = _without(_covered(wanted, alternatives, others, gone), owned)
    taken = {*others, *(content.get("components") or ()), "cluster"}
    for name, discovered in _without(wanted, {*owned, *monitored_by}).items():
        if name in taken:
            skipped[name] = "something else has this name; rename that"
        else:
            edits[name] = new_entry(discovered, request.source)

    new = with_services(text, edits, parse) if edits else text
    return new, SyncReport(unchanged, tuple(gone), monitored_by, skipped)


def with_synced(new: str, old: str, parse: Parse) -> str:
    """`new` with the synced services of `old` that it lacks or has outdated. Raises ConfigError."""
    if outdated := _outdated_copies(old, new, parse):
        new = unmask(with_services(new, dict.fromkeys(outdated), parse), new, parse)
    lacking = _lacking(old, new, parse)
    return unmask(with_services(new, lacking, parse), new, parse) if lacking else new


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


def _outdated_copies(old: str, new: str, parse: Parse) -> list[str]:
    """The services that `config pull` has copied into `new`, and that have changed or gone since.

    If their source has no service in force, as after the loss of all data, the copies are all that is left.
    """
    if SOURCE_LABEL not in old or SOURCE_LABEL not in new:
        return []
    content, before = _content(new, parse), _services(_content(old, parse))
    sources = set(map(source_of, before.values()))
    return [
        name
        for name, entry in (_services(content) if isinstance(content.get(SERVICES), dict) else {}).items()
        if entry != before.get(name)
        and source_of(entry) in sources
        and source_of(before.get(name, entry))
        and is_unedited(entry)
    ]


def _read(request: SyncRequest) -> dict[str, Discovered]:
    found = {}
    for name, entry in request.services.items():
        try:
            check_literal(read_name(name))
            found[name] = read_entry(entry)
            for url in request.alternatives.get(name, {}).values():
                check_url(url)
        except InvalidValue as error:
            raise ConfigError(f"{SERVICES}.{shown_key(name)}: {error.what}; {error.fix}") from None
    return found


def _content(text: str, parse: Parse) -> Content:
    content: Content = as_content(parsed(text, parse), empty=NULL)
    return content


def _services(content: Content) -> dict[str, ServiceKeys]:
    return {name: long_form(SERVICES, entry) for name, entry in (content.get(SERVICES) or {}).items()}


def _former_names(services: Mapping[str, ServiceKeys]) -> dict[str, str]:
    return {
        str(former): name
        for name, entry in services.items()
        for former in as_list(value_at(entry, ("formerly",)))
    }


def _under_synced_names(
    found: Mapping[str, Discovered], alternatives: _Alternatives, owned: Mapping[str, ServiceKeys]
) -> tuple[dict[str, Discovered], _Alternatives]:
    """A service keeps its name and history when another rule of its backend becomes the one to probe."""
    former = _former_names(owned)
    known = owned.keys() | former.keys()
    free = known - found.keys()
    services = {}
    by_current_name = {}
    for name in sorted(found):
        others = alternatives.get(name, {})
        kept = name if name in known else next((other for other in others if other in free), name)
        free.discard(kept)
        services[kept] = found[name]
        by_current_name[former.get(kept, kept)] = {
            former.get(other, other): url for other, url in others.items()
        }
    return services, by_current_name


def _under_current_names(
    found: dict[str, Discovered], services: Mapping[str, ServiceKeys]
) -> tuple[dict[str, Discovered], dict[str, str]]:
    """A service that was renamed by hand, with `formerly`, is still the same one.

    It can stand for only one entry, so this also returns the others, each with the reason to skip it.
    """
    renamed = _former_names(services)
    wanted = {name: one for name, one in found.items() if name not in renamed}
    skipped = {}
    for name in sorted(found.keys() & renamed.keys()):
        if renamed[name] in wanted:
            skipped[name] = f"{renamed[name]} has this name in its `formerly`; remove it there"
        else:
            wanted[renamed[name]] = found[name]
    return wanted, skipped


def _updates(
    wanted: Mapping[str, Discovered], owned: Mapping[str, ServiceKeys]
) -> tuple[dict[str, ServiceKeys | None], dict[str, str]]:
    """The keys to set in the services that the source has already, and the conflicts that prevent that."""
    edits: dict[str, ServiceKeys | None] = {}
    conflicts = {}
    for name, discovered in wanted.items():
        if name not in owned:
            continue
        if reason := conflict(owned[name], discovered):
            conflicts[name] = reason
        elif keys := update(owned[name], discovered):
            edits[name] = keys
    return edits, conflicts


def _without(entries: Mapping[str, _T], names: Collection[str]) -> dict[str, _T]:
    return {name: entry for name, entry in entries.items() if name not in names}


def _not_converted(absent: Mapping[str, ServiceKeys], unconverted: set[str]) -> dict[str, str]:
    """Those of `absent` at or below a place that the importer has skipped, each with the reason."""
    return {
        name: "the source may still have it, but that entry was not converted"
        for name in sorted(absent)
        if not unconverted.isdisjoint(_prefixes(absent[name].get("url", "")))
    }


def _in_place_of_paused(
    gone: Mapping[str, ServiceKeys], alternatives: _Alternatives, owned: Mapping[str, ServiceKeys]
) -> dict[str, str]:
    """Those of `gone` without which nothing would probe their backend, each with the reason."""
    return {
        other: f"{name} replaces it, but is paused; resume that, or annotate the path to probe"
        for name, others in alternatives.items()
        if _is_paused(owned.get(name, {}))
        for other in others
        if other in gone and not _is_paused(gone[other])
    }


def _is_paused(entry: ServiceKeys) -> bool:
    return str(entry.get("enabled", "")).lower() == "false"


def _prefixes(url: str) -> Iterator[str]:
    """The host of `url` with its path, and then with each path above that."""
    with suppress(ValueError):
        parts = urlsplit(url)
        yield from (f"{parts.hostname}{path}" for path in paths_above(parts.path))


def _covered(
    wanted: Mapping[str, Discovered],
    alternatives: _Alternatives,
    others: Mapping[str, ServiceKeys],
    gone: Mapping[str, ServiceKeys],
) -> dict[str, str]:
    """For each wanted service, another that probes it already. Both would alert for one outage.

    One that is `gone` may lead nowhere, so it counts only if it has the same URL.
    """
    by_url = {entry.get("url"): name for name, entry in (*gone.items(), *others.items())}
    covered = {name: by_url[one.url] for name, one in wanted.items() if one.url in by_url}
    by_place = {_place(url): name for name in wanted for url in alternatives.get(name, {}).values()}
    by_place |= {_place(one.url): name for name, one in wanted.items() if "?" not in one.url}
    for other, entry in others.items():
        places = _places_reached(entry)
        if name := next((by_place[one] for one in places if one in by_place), None):
            covered.setdefault(name, other)
        if other in wanted:
            servers = {place[:2] for place in places}
            if is_taken_over(entry) or _place(wanted[other].url)[:2] in servers:
                covered[other] = other
    return covered


def _places_reached(entry: ServiceKeys) -> list[tuple[str, str, str]]:
    """The places that a service can stand for, the most specific first.

    As for `import --missing`, a request reaches the longest matching path. But the path of another source
    is a rule of its own there, and says nothing about those above it.
    """
    try:
        scheme, server, path = _place(entry.get("url", ""))
    except ValueError:  # a URL with a variable
        return []
    # TLS may end before an Ingress. The reverse would leave a certificate unchecked.
    schemes = ("https", "http") if scheme == "https" else (scheme,)
    paths = [path] if source_of(entry) else paths_above(path)
    return [(one, server, above) for above in paths for one in schemes]


def _place(url: str) -> tuple[str, str, str]:
    """The scheme, the server, and the path."""
    parts = urlsplit(url)
    return parts.scheme, parts.netloc.rpartition("@")[2].lower(), parts.path.removesuffix("/")


def _still_needed(gone: Collection[str], dependents: Mapping[str, list[str]]) -> dict[str, str]:
    """Those of `gone` that something needs which stays, each with the reason."""
    leaving, reasons = set(gone), dict[str, str]()
    while needed := sorted(name for name in leaving if not leaving.issuperset(dependents.get(name, ()))):
        for name in needed:
            reasons[name] = still_needed([one for one in dependents[name] if one not in leaving])
        leaving.difference_update(needed)
    return reasons
