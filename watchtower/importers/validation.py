"""Removes the entries of a Result that `watchtower check` would reject, and lists each with the reason.

The real loader decides, so no importer repeats the limits of the configuration, and one invalid monitor does
not spoil the file for all others.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from watchtower.config.loader import Loader
from watchtower.config.masking import InvalidConfig
from watchtower.core.settings import SERVICES_MAX, Settings
from watchtower.errors import ConfigError, DeliveryError
from watchtower.importers.channel_urls import placeholder
from watchtower.importers.result import Result
from watchtower.importers.statuspage import remove_service
from watchtower.importers.text import Expanded
from watchtower.importers.writer import Place, document, placed_lines
from watchtower.notify import channels

_KINDS: Final = {
    "services": "monitor",
    "inhibitions": "inhibition",
    "routes": "route",
    "maintenance": "maintenance window",
    "status_pages": "status page",
}


def remove_invalid(result: Result) -> None:
    """Remove invalid entries and the references to them. Entries with variables stay, with a note.

    An invalid channel becomes a placeholder.
    """
    for name, channel in list(result.channels.items()):
        if reason := channel_error(name, channel):
            _remove(result, ("notify", name), reason)
    while refused := _refused(result):
        # Remove from the end, so that the indexes of the others stay valid.
        for place, reason in reversed(refused.items()):
            _remove(result, place, reason)
    _cover_placeholders(result)


def _load(result: Result) -> Settings:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "watchtower.yaml")
        path.write_text("".join(f"{text}\n" for _, text in placed_lines(result)), encoding="utf-8")
        return Loader(path, peer=None, environ={}, is_peer=False, invalid_services_max=SERVICES_MAX).load()[0]


def channel_error(name: str, channel: Any) -> str:
    """The reason why `watchtower check` would reject this channel, or "".

    Channels with variables are not checked.
    """
    alone = Result("")
    alone.channels[name] = channel["url"] if isinstance(channel, Mapping) else channel
    try:
        if not _has_variables(alone.channels):
            channels.validate(_load(alone).channels[name])
    except InvalidConfig as error:
        return error.summary.removeprefix(f"notify.{name}: ")
    except DeliveryError as error:
        return error.why
    return ""


def _refused(result: Result) -> dict[Place, str]:
    try:
        _load(result)
    except InvalidConfig as error:
        problems = error.problems
    except ConfigError:
        result.note("To do before `watchtower check` passes: split this file, which is larger than 10 MiB.")
        return {}
    else:
        return {}
    places, sections = [place for place, _ in placed_lines(result)], document(result)
    refused: dict[Place, str] = {}
    kept = []
    for problem in problems:
        section, key = places[min(problem.line, len(places)) - 1]
        reason = problem.summary
        is_final = section == "notify" and result.channels.get(str(key)) == placeholder("channel")
        if key is None or is_final or problem.path == section or _has_variables(sections[section][key]):
            # Variables have a note of their own.
            if result.variables.required.isdisjoint(re.findall(r"\w+", problem.what)):
                kept.append(reason)
        else:
            refused.setdefault((section, key), reason)
    for reason in () if refused else kept:
        result.note(f"To do before `watchtower check` passes: {reason}")
    # Errors in the other sections may be mere consequences of these.
    return {place: why for place, why in refused.items() if place[0] in ("services", "notify")} or refused


def _has_variables(value: Any) -> bool:
    if isinstance(value, Mapping):
        return any(map(_has_variables, value.values()))
    if isinstance(value, (list, tuple)):
        return any(map(_has_variables, value))
    return isinstance(value, Expanded) and "${" in value.replace("$${", "")


def _remove(result: Result, place: Place, reason: str) -> None:
    section, key = place
    if section == "notify":
        result.channels[str(key)] = placeholder("channel")
        result.skip("channel", str(key), reason)
        return
    entry = document(result)[section].pop(key)
    if section in ("routes", "inhibitions"):
        key = str(entry.get("match") or entry.get("target") or "without matchers")
    name = entry.get("title") or entry.get("reason") if isinstance(entry, Mapping) else None
    result.skip(_KINDS.get(section, "setting"), str(name or key), reason)
    if section == "services":
        _forget_service(result, str(key))


def _cover_placeholders(result: Result) -> None:
    """Give each placeholder a fallback, and put it last, because the first channel is the default."""
    people = [name for name in result.channels if "dead_mans_switch" not in result.channel(name)]
    working = next((name for name in people if not result.is_placeholder(name)), "")
    for name in list(filter(result.is_placeholder, result.channels)):
        meanwhile = "its alerts reach nobody"
        if working and name in people:
            channel = result.channel(name) | {"fallback": working}
            del result.channels[name]
            result.channels[name], meanwhile = channel, f"its alerts go to {working}"
        kind = " with the webhook's http(s) URL" if "format" in result.channel(name) else ""
        result.note(f"To do: replace the todo:// URL of `notify.{name}`{kind}. Until then {meanwhile}.")


def _forget_service(result: Result, name: str) -> None:
    result.forget(name)
    for key, page in result.sections.get("status_pages", {}).items():
        if row := remove_service(page, name):
            result.lose("status page", key, f"the row `{row}` has no service")
    for section in ("routes", "maintenance"):
        entries = result.sections.get(section, [])
        for entry in entries:
            _discard(entry.get("match", {}), "service", name)
        entries[:] = [entry for entry in entries if entry.get("match", {}).get("service") != []]


def _discard(entry: dict[str, Any], key: str, name: str) -> None:
    value = entry.get(key, ())
    names = [value] if isinstance(value, str) else value
    if name in names:
        entry[key] = [one for one in names if one != name]
