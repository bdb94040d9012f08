"""What a request for one service means for its keys. The form, the API and the command share these rules."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from watchtower.core.formatting import joined, listed
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.rules import matching
from watchtower.core.settings import Settings

SWITCHES: Final[dict[str, ServiceKeys]] = {"pause": {"enabled": "false"}, "resume": {"enabled": ""}}
DOCUMENTS: Final = ("body", "query")
"""The keys whose text is taken exactly as it is typed."""
SOURCE_LABEL: Final = "synced_from"
KEYS_LABEL: Final = "synced_keys"
"""Records what the source has written, to tell it from what was set by hand."""
_NAMED_MAX: Final = 8
_NOT_CLONED: Final = ("title", "formerly", "enabled", "needed_by", "proven", "confirmed")
"""These hold for one service only. With `needed_by`, a clone's outage would mute the alerts of others."""


def cloned(written: ServiceKeys) -> ServiceKeys:
    """The keys that a clone begins with. It does not belong to the source of a synced service."""
    labels = written.get("labels") or {}
    own = {name: value for name, value in labels.items() if name not in (SOURCE_LABEL, KEYS_LABEL)}
    keys = written | {"labels": own or ""}
    return {key: one for key, one in keys.items() if key not in _NOT_CLONED and one != ""}


def replacing(written: ServiceKeys, keys: ServiceKeys) -> ServiceKeys:
    """The edit that leaves only `keys`. A pause stays, or the next run of a pipeline would end it."""
    return _differing(written, {key: "" for key in written if key != "enabled"} | keys)


def merging(written: ServiceKeys, keys: ServiceKeys) -> ServiceKeys:
    """The edit that sets `keys` and leaves the others, also within mappings, as in RFC 7396."""
    return _differing(written, {key: _merged(written.get(key), one) for key, one in keys.items()})


def _merged(old: Any, new: Any) -> Any:
    """A mapping that becomes empty is removed like an empty value."""
    if not isinstance(new, dict):
        return new
    if not isinstance(old, dict):  # removing a key within a text or a list changes nothing
        return _merged({}, new) or ("" if old is None else old)
    entries = old | {key: _merged(old.get(key), one) for key, one in new.items()}
    return {key: one for key, one in entries.items() if one != "" or key not in new} or ""


def _differing(written: ServiceKeys, keys: ServiceKeys) -> ServiceKeys:
    return {
        key: one for key, one in keys.items() if _meaning(key, one) != _meaning(key, written.get(key, ""))
    }


def _meaning(key: str, value: Any) -> Any:
    """The command always sends these keys as lists, while a file may have a single name."""
    return [value] if key in ("needs", "alert") and value and isinstance(value, str) else value


def with_renamed_rows(
    headings: Mapping[str, Any], renamed: Mapping[str, str], shown: Collection[str]
) -> dict[str, Any]:
    """The headings of a status page list rows by their public names. They follow those, or lose them."""
    following = {}
    for heading, written in headings.items():
        old = [one.strip() for one in (written if isinstance(written, list) else [written])]
        new = [one if one in shown else renamed[one] for one in old if one in shown or one in renamed]
        if new:
            following[heading] = written if new == old else list(dict.fromkeys(new))
    return following


def removal_refusal(name: str, dependents: Sequence[str], settings: Settings) -> str:
    """Why a service cannot be removed, or ""."""
    if dependents:
        return still_needed(dependents)
    pages = [one.title for one in settings.status_pages.values() if name in dict(one.services)]
    if pages:
        return f"the status page {joined(pages)} shows it. Untick it there first."
    matchers = (one for window in settings.maintenance for one in window.match)
    is_named = any(one.label == "service" and not one.syntax and name in one.patterns for one in matchers)
    # If alerts may have any `service`, the window stays valid.
    if is_named and matching.ANY not in matching.known(settings)["service"]:
        return "maintenance in the configuration names it. Edit or remove that under Silences first."
    return ""


def still_needed(dependents: Sequence[str]) -> str:
    """Why a service cannot be removed."""
    if len(dependents) == 1:
        return f"{dependents[0]} needs it. Change that first, or pause it instead."
    names = joined(dependents) if len(dependents) <= _NAMED_MAX else listed(dependents, _NAMED_MAX)
    return f"{names} need it. Change them first, or pause it instead."
