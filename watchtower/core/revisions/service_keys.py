"""What a request for one service means for its keys. The form, the API and the command share these rules."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from watchtower.core.formatting import joined, listed
from watchtower.core.revisions.editing import ServiceKeys

SWITCHES: Final[dict[str, ServiceKeys]] = {"pause": {"enabled": "false"}, "resume": {"enabled": ""}}
DOCUMENTS: Final = ("body", "query")
"""The keys whose text is taken exactly as it is typed."""
SOURCE_LABEL: Final = "synced_from"
KEYS_LABEL: Final = "synced_keys"
"""Records what the source has written, to tell it from what was set by hand."""
_NAMED_MAX: Final = 8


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


def still_needed(dependents: Sequence[str]) -> str:
    """Why a service cannot be removed."""
    if len(dependents) == 1:
        return f"{dependents[0]} needs it. Change that first, or pause it instead."
    names = joined(dependents) if len(dependents) <= _NAMED_MAX else listed(dependents, _NAMED_MAX)
    return f"{names} need it. Change them first, or pause it instead."
