"""Errors that cause a new text to be refused, but are tolerated in a text that is already in force.

Such a text was accepted by an earlier release, names a peer that has left since, or comes from a backup
without its secrets. Monitoring nothing, or what an old file says, would be worse than running the rest of it.
A new revision may keep the errors of the running text, so that they block no unrelated change.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from typing import Any, Final

from msgspec.structs import replace

from watchtower.config.conditions import parse_condition
from watchtower.config.document import Problem, Table, as_content, as_keys, as_list, find
from watchtower.config.placeholders import PLACEHOLDER, placeholder_for
from watchtower.config.references import check_peers
from watchtower.config.rewriting import scalars
from watchtower.config.schema import FILE, file_content
from watchtower.config.services import ServiceType, forms
from watchtower.config.sources import LOCAL_KEYS, Expansion, Faults, Sources, is_local
from watchtower.core.keys import Fault, InvalidValue, KeyPath, path_text
from watchtower.core.probing.conditions import Condition
from watchtower.core.rules.channels import with_disabled
from watchtower.core.settings import PLACEHOLDER_SCHEMA, HttpSettings, Service, Settings

IS_PLACEHOLDER: Final = "this is a placeholder, not the secret"
_NOWHERE: Final = "missing-secret.invalid:1"
_WITHOUT_URL: Final = ("fallback", "rate", "format", "receiver", "dead_mans_switch", "resolved", "slack_id")
"""The keys that a channel keeps while it is disabled. The others are valid only with certain URLs."""
_DESCRIPTIVE: Final = frozenset(
    (
        "title",
        "runbook",
        "dashboard",
        "labels",
        "owner",
        "people",
        "account",
        "mitigation",
        "template",
        "mention",
        "slack_id",
    )
)
"""Keys of services and channels that work without the query of a link, or the start of an address."""
_LOCAL_SECTIONS: Final = frozenset(key[0] for key in LOCAL_KEYS)


def check_placeholders(
    sources: Sources, tree: Table, content: dict[str, Any], faults: Faults
) -> list[KeyPath]:
    """Report the placeholders. In a revision, disable what needs their secrets, and return those paths."""
    if not any(PLACEHOLDER.search(file.text) for file in sources.files):
        return []
    needed = []
    for path, scalar in scalars(tree):
        if not PLACEHOLDER.search(scalar.written or ""):
            continue
        fix = "write the secret itself, or ${VAR}"
        if sources.has_revision and not _DESCRIPTIVE.intersection(path[2:3]):
            needed.append(path)
            fix += "; until then, whatever needs it is paused" if _leave_out(path, content) else ""
        faults.at(path, InvalidValue(IS_PLACEHOLDER, fix), is_tolerated=True)
        faults.drop(path)
    return needed


def _leave_out(path: KeyPath, content: dict[str, Any]) -> bool:
    section = content.get(str(path[0]))
    if not isinstance(section, dict):
        return False
    if _disables_channel(path):
        kept = {key: one for key, one in as_keys(section[path[1]]).items() if key in _WITHOUT_URL}
        section[path[1]] = kept | {"url": f"{PLACEHOLDER_SCHEMA}://secret"}
    elif path[0] == "notify" or (path[:2] == ("watchdog", "peers") and isinstance(section["peers"], dict)):
        section[path[1]].pop(path[2], None)
    elif path[0] in ("chaos", "watchdog") or path[:2] == ("cluster", "reference"):
        # The other references alone may all fail, and this peer would then count as unhealthy.
        section.pop(path[1], None)
    else:
        return _pause_services(path, content.get("services"))
    return True


def _disables_channel(path: KeyPath) -> bool:
    """Without its `app_token`, a channel only lacks its buttons."""
    return path[0] == "notify" and path[2:3] != ("app_token",)


def _pause_services(path: KeyPath, services: object) -> bool:
    if not isinstance(services, dict):
        return False
    names = [path[1]] if path[0] == "services" else []
    if path == ("http", "ping_key"):
        names = [name for name, one in services.items() if isinstance(one, dict) and "heartbeat" in one]
    for name in names:
        services[name] = _valid_service(as_keys(services[name])) | {"enabled": "false"}
    return bool(names)


def _valid_service(keys: dict[str, Any]) -> dict[str, Any]:
    """The keys of a paused service; with another target if a placeholder makes its own invalid or forbidden.

    The kind is kept where possible, because it selects the form in which the secret is entered.
    """
    common = {key: one for key, one in keys.items() if all(key in form.keys for form in forms())}
    scheme = str(keys.get("url")).partition(":")[0]
    for candidate in (keys, common | {"url": f"{scheme}://{_NOWHERE}"}):
        if (values := ServiceType().read(candidate, (), [])) and not values["target"].invocation()[0]:
            return candidate
    return common | {"url": f"tcp://{_NOWHERE}"}


def with_missing_secrets(settings: Settings, needed: Collection[KeyPath]) -> Settings:
    """The settings that name what `check_placeholders` has disabled, so that it is alerted."""
    if not needed:
        return settings
    channels = {str(path[1]) for path in needed if _disables_channel(path)}
    others = (path for path in needed if not _disables_channel(path))
    entries = (path[:2] if path[0] in ("services", "chaos", "cluster") else path[:3] for path in others)
    missing = tuple(sorted(set(map(path_text, entries))))
    return with_disabled(replace(settings, missing_secrets=missing), channels)


def error_text(problem: Problem) -> str:
    """A problem as `Settings.errors` has it."""
    return f"{problem.path}: {problem.what}"


def refusals(
    problems: list[Problem], tolerated: set[Problem], *, is_in_force: bool, running_errors: Collection[str]
) -> list[Problem]:
    """The problems for which a text is refused. Those that may stay would hide them in a report.

    An error of the running text may have moved within its list. While that text lacks secrets, the next may
    lack any: the forms fill in one at a time.
    """
    lacks_secrets = any(error.endswith(IS_PLACEHOLDER) for error in running_errors)
    left, refused = Counter(map(_without_positions, running_errors)), []
    for problem in problems:
        error = _without_positions(error_text(problem))
        left[error] -= 1
        is_old = is_in_force or left[error] >= 0 or (lacks_secrets and problem.what == IS_PLACEHOLDER)
        if not (is_old and problem in tolerated):
            refused.append(problem)
    return refused


def _without_positions(error: str) -> str:
    return re.sub(r"\[\d+\]", "", error)


def mistaken_conditions(content: Mapping[str, Any], settings: Settings) -> Iterator[Fault]:
    """Conditions whose text value is probably a mistake, such as one in curly quotes."""
    strict_error = cache(_strict_error)
    for service in (*settings.watched, *settings.paused_services.values()):
        for path, conditions in _condition_lists(service):
            for index, condition in enumerate(conditions):
                if not any(isinstance(one.value, (str, tuple)) for one in condition.clauses):
                    continue
                written = content["services"][service.name]
                for key in path:
                    written = written[key]
                if error := strict_error(as_list(written)[index], service.kind):
                    yield Fault(("services", service.name, *path, index), error)


def _condition_lists(service: Service) -> Iterator[tuple[KeyPath, tuple[Condition, ...]]]:
    yield ("expect",), service.expect
    yield ("warn",), service.warn
    for index, step in enumerate(getattr(service.target, "before", ())):
        yield ("before", index, "expect"), step.expect


def _strict_error(text: str, kind: str) -> InvalidValue | None:
    try:
        parse_condition(text, kind, is_strict=True)
    except InvalidValue as error:
        return error
    return None


def without_placeholders(http: HttpSettings) -> HttpSettings:
    """Remove the tokens and the ping key if they are placeholders, because anybody can compute those."""
    tokens = tuple(one for one in http.tokens if not PLACEHOLDER.search(one.token.reveal()))
    has_key = http.ping_key and not PLACEHOLDER.search(http.ping_key.reveal())
    return replace(http, tokens=tokens, ping_key=http.ping_key if has_key else None)


def excuse_ended_tokens(
    names: Collection[str], sources: Sources, expansion: Expansion, content: dict[str, Any]
) -> None:
    """A revision may still refer to the file or variable of a token that has left the local file.

    The host no longer has or allows that, and no longer needs it. A placeholder grants nothing.
    """
    for path in (("http", "tokens", name, "token") for name in names if sources.has_revision):
        if path not in expansion.failed or sources.tree is None or sources.local is None:
            continue
        if as_content(find(sources.tree, path)) != as_content(find(sources.local, path)):
            content["http"]["tokens"][path[2]]["token"] = placeholder_for(path[2])
            expansion.problems = [one for one in expansion.problems if one.path != path_text(path)]


def uses_of_secrets(tree: Table, expansion: Expansion, secrets: Collection[str]) -> Iterator[KeyPath]:
    """The paths at which a revision uses a cluster secret, through any variable, file or alias."""
    texts = ((path, scalar.text or "") for path, scalar in scalars(tree))
    for path, text in (*expansion.values, *texts) if secrets else ():
        for secret in secrets:
            if secret in text and not is_local(path):
                yield path


def depends_on_peers(path: KeyPath) -> bool:
    """Whether a reference at `path` can become wrong by a change of `cluster.peers`."""
    return (
        path[:2] == ("watchdog", "peers")
        or path[-3:-1] == ("confirm", "peers")
        or (
            path[0] in ("routes", "maintenance", "inhibitions")
            and path[2:3] in (("match",), ("source",), ("target",))
        )
    )


def errors_in_local_keys(sources: Sources) -> list[Problem]:
    """The errors in those keys of a revision that have no effect. Their `${}` may be for another machine."""
    written, used = sources.files[0].tree, sources.tree
    if not isinstance(written, Table) or used is None:
        return []
    tree = replace(written, entries={k: v for k, v in written.entries.items() if k in _LOCAL_SECTIONS})
    texts = ((path, scalar.written or "") for path, scalar in scalars(tree))
    faults = Faults(tree, {path for path, text in texts if "${" in text or PLACEHOLDER.search(text)})
    content, invalid = file_content(tree, faults), list[Fault]()
    for section, *key in LOCAL_KEYS:
        if key and isinstance(content.get(section), dict) and key[0] not in content[section]:
            faults.drop((section, *key))  # a revision may leave it out
    FILE.read(content, (), invalid)
    for fault in invalid:
        faults.at(fault.path, fault.error, at_key=fault.at_key)
    check_peers(content, faults)
    return [
        problem
        for path, problem in zip(faults.paths, faults.problems, strict=True)
        if is_local(path) or path[0] not in used.entries
    ]
