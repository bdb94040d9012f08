"""What most members of a digest share: a need, a host or address, labels, or their error.

It is stated as a fact, and never as the cause. "Most" means more than half, and at least two.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from ipaddress import ip_address
from typing import Final, NamedTuple

from watchtower.core.formatting import joined
from watchtower.core.probing.reasons import REFUSED, REFUSED_BY
from watchtower.core.rules.matching import labels_of
from watchtower.core.settings import Service, Settings
from watchtower.notify.message import LINE_MAX, clean
from watchtower.notify.messages import wording

LABELS_MAX: Final = 2
ERROR_MAX: Final = 80
MARGIN: Final = 0.25
"""The share of the members with a host or label must exceed that of the working services by this much.

Otherwise any group of services would have it in common, like `env=prod`, and it is no help in the search.
"""
_HOST: Final = ""
"""Takes the place of a label's name in a trait."""
_REFUSED_BY: Final = re.compile(rf"^{re.escape(REFUSED_BY)}(\[[0-9a-f:.]+\]|[\d.]+):\d+")
"""The only error that has the address to which the probe connected. Any other may quote the service."""
_VARIABLE: Final = re.compile(
    r"(\[[0-9a-f:.]+\](?::\d+)?"  # an IPv6 address
    r"|\b\d{1,3}(?:\.\d{1,3}){3}(?::\d+)?"  # an IPv4 address
    r"|\b(?=[\w.-]*:\d)[a-z][\w.-]*:\d+"  # a name with a port
    r"|\b\d[\d.]* (?:ms|s|min|h|days?)\b(?: \d+ (?:s|min|h)\b)?)"  # a duration
)
"""The parts of an error that differ by service. Other numbers, such as a status, make another error."""
_DIFFERS: Final = "…"

_Trait = tuple[str, str]
"""The name and value of a label, or _HOST and a host."""


class Failure(NamedTuple):
    """A member of a digest. `error` is empty if it is unknown, or has ended."""

    subject: str
    error: str = ""


class InCommon(NamedTuple):
    """The `text` for the body, and its first statement for a text message, whose subject has an error."""

    text: str = ""
    first: str = ""


def in_common(
    members: Sequence[Failure],
    need_counts: Mapping[str, int],
    failing: AbstractSet[str],
    settings: Settings,
    *,
    with_labels: bool,
) -> InCommon:
    """Statements such as `11 of 12 are on db1.example.com`, the most specific first.

    `need_counts` has the needs that may be named. `failing` are all subjects with an open incident.
    """
    total = len(members)
    traits = _telling_traits(members, failing, settings)
    hosts = [(host, count) for (name, host), count in traits if name == _HOST]
    labels = [(trait, count) for trait, count in traits if trait[0] != _HOST and with_labels]
    needs = [(name, count) for name, count in Counter(need_counts).most_common(1) if _is_most(count, total)]

    found = [(count, f"need {wording.name_of(name, settings)}") for name, count in needs]
    for host, count in hosts or _addresses(members, settings):
        found.append((count, f"are on {clean(host, wording.ADDRESS_MAX)}"))
    found += [(count, f"have {wording.label(*trait)}") for trait, count in labels[:LABELS_MAX]]
    first = next((f"{wording.share(count, total)} {what}" for count, what in found), "")
    found += [(count, f"report {error}") for error, count in _errors(members, settings)]

    # Equal counts below the total may be different members, so only what all share is one statement.
    of_all = joined(what for count, what in found if count == total)
    statements = [f"{wording.share(total, total)} {of_all}"] if of_all else []
    statements += [f"{wording.share(count, total)} {what}" for count, what in found if count < total]
    return InCommon(clean("; ".join(statements), LINE_MAX), first)


def _is_most(count: int, total: int) -> bool:
    return count >= 2 and 2 * count > total


# Hosts and labels


def _host_of(service: Service) -> str:
    """The host that its probes connect to, if that is in the address which messages show anyway."""
    host = (service.target.endpoint() or ("", 0))[0].lower()
    return host if host in service.target.public_address().lower() else ""


def _traits(service: Service) -> Iterator[_Trait]:
    if host := _host_of(service):
        yield _HOST, host
    yield from labels_of(service).items()


def _services_by_trait(settings: Settings) -> tuple[frozenset[str], dict[_Trait, set[str]]]:
    """The names of all services of the file, and of those that have each trait."""
    names = frozenset(filter(settings.is_monitored, settings.services))
    by_trait: dict[_Trait, set[str]] = defaultdict(set)
    for name in names:
        for trait in _traits(settings.services[name]):
            by_trait[trait].add(name)
    return names, dict(by_trait)


def _telling_traits(
    members: Sequence[Failure], failing: AbstractSet[str], settings: Settings
) -> list[tuple[_Trait, int]]:
    """The traits of most members that set them apart from the services that work, with their counts."""
    names, by_trait = settings.cached(_services_by_trait)
    subjects = names.intersection(member.subject for member in members)
    # Those that fail with them may have been in the previous message.
    unwell = subjects | names.intersection(failing)
    working_count = len(names) - len(unwell)

    def is_telling(trait: _Trait, count: int) -> bool:
        having = by_trait[trait]
        if not working_count:
            return len(having) < len(names)
        usual_share = (len(having) - len(having & unwell)) / working_count
        return count / len(members) - usual_share >= MARGIN

    counts = Counter(trait for name in subjects for trait in _traits(settings.services[name]))
    found = [(trait, count) for trait, count in counts.items() if _is_most(count, len(members))]
    found.sort(key=lambda entry: (-entry[1], entry[0]))
    return [(trait, count) for trait, count in found if is_telling(trait, count)]


def _addresses(members: Sequence[Failure], settings: Settings) -> list[tuple[str, int]]:
    """The IP address behind most members, unless the file names it, in which case it is a host."""
    addresses = []
    for member in members:
        refused = _REFUSED_BY.match(member.error)
        if refused and member.subject in settings.services:
            with suppress(ValueError):
                addresses.append(
                    (str(ip_address(refused[1].strip("[]"))), _host_of(settings.services[member.subject]))
                )
    counts = Counter(address for address, _ in addresses).most_common(1)
    return [
        (address, count)
        for address, count in counts
        if _is_most(count, len(members)) and len({host for at, host in addresses if at == address}) > 1
    ]


# Errors


def _errors(members: Sequence[Failure], settings: Settings) -> list[tuple[str, int]]:
    """The error of most members, with an ellipsis for each part in which they differ."""
    by_wording: dict[tuple[str, ...], list[list[str]]] = defaultdict(list)
    for member in members:
        if member.error:
            pieces = _VARIABLE.split(_without_own_address(member, settings))
            by_wording[tuple(pieces[::2])].append(pieces)
    alike = max(by_wording.values(), key=len, default=[])
    if not _is_most(len(alike), len(members)):
        return []
    text = "".join(same[0] if len(set(same)) == 1 else _DIFFERS for same in zip(*alike, strict=True))
    return [(f'"{clean(text, ERROR_MAX)}"', len(alike))]


def _without_own_address(member: Failure, settings: Settings) -> str:
    error = _REFUSED_BY.sub(REFUSED, member.error)
    service = settings.services.get(member.subject)
    host = _host_of(service) if service else ""
    # A name without a dot may be an ordinary word of the error.
    return error.replace(host, _DIFFERS) if "." in host and f"{host}:" not in error else error
