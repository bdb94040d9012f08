"""The order of urgency, which the overview, `watchtower status` and all lists share.

It reads the documents of the API, so that a command can apply it to the answer of a peer of any release.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import DRILL_PREFIX, Level, MuteReason, Opinion, Severity
from watchtower.core.records.certificates import is_certificate
from watchtower.core.records.prometheus import is_posted
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX

FLAPPING_TEXT: Final = "keeps failing, so its recovery is announced only when it is stable"
FAILING: Final = (Level.DOWN, Level.PARTIAL, Level.DEGRADED)
"""The failing statuses, worst first."""
BUNDLED_MIN: Final = 3
LEVEL_RANKS: Final[Mapping[str, int]] = {
    one: at for at, one in enumerate((*FAILING, Level.UNKNOWN, Level.UP))
}
_SEVERITY_RANKS: Final[Mapping[str, int]] = {one: one.rank for one in Severity}
_FAILED: Final = (Opinion.DOWN, Opinion.DEGRADED)
_TIME: Final = re.compile(r"[\d.]+ m?s\b")


class Urgency(IntEnum):
    """How much a problem needs a person, most first.

    UNCERTAIN has no incident: the status is unknown, or only a minority of the peers sees a failure.
    """

    OPEN = 0
    ACKNOWLEDGED = 1
    UNCERTAIN = 2
    MUTED = 3
    MAINTENANCE = 4

    @property
    def text(self) -> str:
        """What follows a count, as in `2 in maintenance`."""
        return "in maintenance" if self is Urgency.MAINTENANCE else self.name.lower()

    @property
    def heading(self) -> str:
        """The heading above such problems."""
        return "Needs attention" if self is Urgency.OPEN else self.text.capitalize()

    @property
    def style(self) -> str:
        """The style that replaces the colour of the status once a problem is taken care of, else ""."""
        return "" if self in (Urgency.OPEN, Urgency.UNCERTAIN) else self.name.lower()


class Kind(IntEnum):
    """What has a problem. OTHER is a channel, an experiment or the cluster."""

    SERVICE = 0
    ALERT = 1
    PEER = 2
    OTHER = 3
    CERTIFICATE = 4
    DRILL = 5


class _Seen(Protocol):
    @property
    def opinion(self) -> str: ...
    @property
    def text(self) -> str: ...


class _Vote(_Seen, Protocol):
    @property
    def counted(self) -> bool: ...


class _Service(Protocol):
    @property
    def name(self) -> str: ...
    @property
    def verdict(self) -> str: ...
    @property
    def votes(self) -> Sequence[_Vote]: ...


class _Muted(Protocol):
    @property
    def why(self) -> str: ...
    @property
    def text(self) -> str: ...
    @property
    def root(self) -> int | None: ...


class _Incident(Protocol):
    @property
    def number(self) -> int: ...
    @property
    def service(self) -> str: ...
    @property
    def level(self) -> str: ...
    @property
    def severity(self) -> str: ...
    @property
    def withheld(self) -> _Muted | None: ...
    @property
    def ack(self) -> object: ...
    @property
    def flapping(self) -> bool: ...


class Problem(Struct, frozen=True, kw_only=True, gc=False):
    """A subject in trouble, and the `dependents` that it explains. `number` is 0 without an incident."""

    subject: str
    kind: Kind
    level: str
    severity: str
    urgency: Urgency
    number: int = 0
    muted: _Muted | None = None
    is_flapping: bool = False
    dependents: tuple[Problem, ...] = ()

    @property
    def members(self) -> tuple[Problem, ...]:
        """Itself and its dependents."""
        return (self, *self.dependents)


def by_urgency(
    services: Iterable[_Service], incidents: Iterable[_Incident], causes: Mapping[str, Sequence[str]]
) -> list[Problem]:
    """The problems among `services` and open `incidents`, the most urgent first, and each subject once.

    `causes` has the root causes of failing services, each service after what it needs. A dependent stands
    below its cause, unless it is more urgent: a silenced cause must not hide an outage that pages somebody.
    """
    opened = {one.service: one for one in incidents}
    levels = {one.name: one.verdict for one in services if one.name in opened or is_troubled(one)}
    levels |= {name: one.level for name, one in opened.items() if name not in levels}
    problems = {name: _problem(name, level, opened.get(name)) for name, level in levels.items()}
    subjects = {one.number: name for name, one in opened.items()}
    parents = {}
    for name, one in problems.items():
        # The root of a delayed incident is a former cause.
        number = one.muted.root if one.muted and one.muted.why != MuteReason.HELD else None
        names = [subjects[number]] if number in subjects else causes.get(name, ())
        parent = min(filter(None, map(problems.get, names)), key=_rank, default=None)
        if parent and (parent.urgency <= one.urgency or _follows(one, parent)):
            parents[name] = parent.subject
    roots = {name: _root(name, parents) for name in problems}
    below: dict[str, list[Problem]] = {name: [] for name, root in roots.items() if name == root}
    for name, one in problems.items():
        if name not in below:
            root = problems[roots[name]]
            below[root.subject].append(replace(one, urgency=root.urgency) if _follows(one, root) else one)
    places = {name: at for at, name in enumerate(causes)}
    for some in below.values():
        some.sort(key=lambda one: (_rank(one), places.get(one.subject, 0), one.subject))
    found = (replace(problems[name], dependents=tuple(some)) for name, some in below.items())
    return sorted(found, key=lambda one: (min(map(_rank, one.members)), -len(one.dependents), -one.number))


def flattened(problems: Sequence[Problem]) -> list[Problem]:
    """Problems and dependents as a list to be cut, in which dependents displace no equally urgent cause."""
    dependents = (one for problem in problems for one in problem.dependents)
    return sorted((*problems, *dependents), key=lambda one: one.urgency)


def cursor_after(count: int) -> str:
    """The cursor of the page that follows the `count` most urgent incidents."""
    return f"u{count}"


def shown_before(cursor: str) -> int:
    """The count in a `cursor_after`; 0 for any other cursor."""
    return int(cursor[1:]) if re.fullmatch("u[0-9]{1,9}", cursor) else 0


def bundled(problems: Iterable[Problem]) -> list[list[Problem]]:
    """Each problem alone, except that Prometheus alerts which are muted for one reason share a place."""
    keyed = [
        (one.muted.text if one.kind is Kind.ALERT and one.muted and one.urgency >= Urgency.MUTED else "", one)
        for one in problems
    ]
    counts = Counter(reason for reason, _ in keyed if reason)
    places: dict[str | int, list[Problem]] = {}
    for at, (reason, one) in enumerate(keyed):
        places.setdefault(reason if counts[reason] >= BUNDLED_MIN else at, []).append(one)
    return list(places.values())


def tally(problems: Iterable[Problem]) -> str:
    """Counts like `1 acknowledged, 20 muted`."""
    counts = Counter(one.urgency for one in problems)
    return ", ".join(f"{count} {urgency.text}" for urgency, count in sorted(counts.items()))


def is_troubled(service: _Service) -> bool:
    """True if the service is not up, or a counted vote says that it fails."""
    return service.verdict != Level.UP or any(one.counted and one.opinion in _FAILED for one in service.votes)


def is_disputed(seen: Iterable[_Seen]) -> bool:
    """True if the peers see different things. Measured times always differ, and do not count."""
    return len({(one.opinion, _TIME.sub("", one.text)) for one in seen}) > 1


def symptom(seen: Iterable[_Seen]) -> str:
    """What most of the failing peers saw; "" if none fails."""
    texts = [one.text for one in seen if one.text and one.opinion in _FAILED]
    return max(texts, key=texts.count, default="")


def urgency_of(incident: _Incident) -> Urgency:
    """The urgency of an open incident by itself. Nobody has chosen to mute one that is delayed."""
    why = incident.withheld.why if incident.withheld else None
    if why in (None, MuteReason.HELD):
        return Urgency.ACKNOWLEDGED if incident.ack else Urgency.OPEN
    return Urgency.MAINTENANCE if why == MuteReason.MAINTENANCE else Urgency.MUTED


def end_due_text(incident: _Incident, at: str) -> str:
    """Why an incident that has stopped failing is still open, and until when."""
    is_up = incident.level == Level.UP
    state = "up again" if is_up else "no longer down"
    why = "keeps failing, so " if incident.flapping else ""
    if incident.withheld:  # perhaps nobody was notified, and then nothing is announced
        end = "the incident ends" if is_up else "the outage counts as ended"
    else:
        end = f"{'its recovery' if is_up else 'the end of the outage'} will be announced"
    return f"{state}; {why}{end} at {at} unless it fails again"


def _problem(subject: str, level: str, incident: _Incident | None) -> Problem:
    kind = _kind(subject)
    if incident is None:
        severity = Severity.CRITICAL if level == Level.DOWN else Severity.WARNING
        urgency = Urgency.OPEN if level in FAILING else Urgency.UNCERTAIN
        return Problem(subject=subject, kind=kind, level=level, severity=severity, urgency=urgency)
    return Problem(
        subject=subject,
        kind=kind,
        level=level,
        severity=incident.severity,
        urgency=urgency_of(incident),
        number=incident.number,
        muted=incident.withheld,
        is_flapping=incident.flapping,
    )


def _kind(subject: str) -> Kind:
    if "/" not in subject:
        return Kind.OTHER if subject == CLUSTER_SUBJECT else Kind.SERVICE
    if subject.startswith(DRILL_PREFIX):
        return Kind.DRILL
    if is_certificate(subject):
        return Kind.CERTIFICATE
    return Kind.ALERT if is_posted(subject) else Kind.PEER if subject.startswith(PEER_PREFIX) else Kind.OTHER


def _follows(problem: Problem, cause: Problem) -> bool:
    """True if it is as urgent as its cause, because it is grouped under it or may be in a moment."""
    why = problem.muted.why if problem.muted else None
    can_mute = not cause.muted or cause.muted.why not in (MuteReason.UNROUTED, MuteReason.INHIBITED)
    return why == MuteReason.SUPPRESSED or (can_mute and (why == MuteReason.HELD or not problem.number))


def _root(name: str, parents: Mapping[str, str]) -> str:
    """The end of the chain of causes. Just after `needs:` has changed, the chain may be a circle."""
    seen = set()
    while name in parents and name not in seen:
        seen.add(name)
        name = parents[name]
    return name


def _rank(one: Problem) -> tuple[int, ...]:
    """A severity or status of a later release counts as the worst."""
    severity, level = _SEVERITY_RANKS.get(one.severity, 0), LEVEL_RANKS.get(one.level, 0)
    return one.urgency, one.kind is Kind.DRILL, severity, level, one.kind
