"""Problems on a terminal: each once, with its reason on lines of its own and its dependents below it.

`watchtower status` and `watchtower incidents` share this layout. In a pipe they print tables instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct

from watchtower.cli.output import DETAIL_MAX, STYLES, Cell, period_text, service_text, time_text
from watchtower.core.formatting import clean, duration, listed, plural, vote_text
from watchtower.core.records.certificates import is_certificate
from watchtower.core.records.prometheus import is_posted
from watchtower.core.rules.urgency import (
    Kind,
    Problem,
    Urgency,
    by_urgency,
    end_due_text,
    is_disputed,
    symptom,
)
from watchtower.core.settings import PEER_PREFIX

if TYPE_CHECKING:
    from rich.console import Console
    from rich.segment import Segments

_WORDS: Final = {Kind.ALERT: "firing", Kind.CERTIFICATE: "expiring", Kind.DRILL: "drill"}
NAMED_MAX: Final = 3
_MARGIN: Final = 12
"""The width of the column of statuses."""
_NAME_COLUMN_MAX: Final = 30
_ASCII: Final = str.maketrans("├└│…", "+`|~")

Line = Sequence[Cell]


# Words are not checked against this release's, so that a newer peer can be read too.


class _Vote(Struct, frozen=True, gc=False):
    peer: str
    opinion: str
    text: str
    counted: bool = True
    suspect: bool = False


class _Muted(Struct, frozen=True):
    why: str
    text: str
    root: int | None


class _Service(Struct, frozen=True, gc=False):
    name: str
    title: str
    instance: str
    verdict: str
    reason: str
    since: str | None
    votes: list[_Vote]
    status_since: str | None = None
    muted_if_down: _Muted | None = None
    is_plainly_up: bool = False


class _Outage(Struct, frozen=True):
    since: str | None
    until: str | None
    down_s: float | None
    count: int


class _Ack(Struct, frozen=True):
    by: str
    note: str


class _Unnotified(Struct, frozen=True):
    text: str


class ListedIncident(Struct, frozen=True):
    """An incident of the API."""

    number: int
    service: str
    title: str
    open: bool
    level: str
    severity: str
    reason: str
    since: str | None
    closed_at: str | None
    withheld: _Muted | None
    ack: _Ack | None
    flapping: bool
    evidence: list[_Vote]
    ending: str | None = None
    status_since: str | None = None
    outage: _Outage | None = None
    end_due_at: str | None = None
    unnotified: _Unnotified | None = None

    @property
    def period(self) -> str:
        """Since when it has had its status. Once it has ended: its last outage, or else all of it."""
        if self.open:
            return time_text(self.status_since or self.since)
        if self.outage:
            return period_text(self.outage.since, self.outage.until)
        return period_text(self.since, self.status_since or self.closed_at)

    @property
    def unnotified_text(self) -> str:
        """That nobody was notified, or "". The reason is left out if it is muted for that right now."""
        text = self.unnotified.text if self.unnotified else ""
        return text.partition(":")[0] if self.open and self.withheld and self.withheld.text in text else text

    @property
    def down_text(self) -> str:
        """`down 2 times, in all for 50 s`; "" while it is down, and if it never was."""
        if self.outage is None or self.outage.down_s is None:
            return ""
        times = f"{self.outage.count} times, in all " if self.outage.count > 1 else ""
        return f"down {times}for {duration(self.outage.down_s)}"

    @property
    def end_due(self) -> str:
        """Until when it stays open although it has stopped failing, or ""."""
        return end_due_text(self, time_text(self.end_due_at)) if self.end_due_at else ""


class Unconfirmed(Struct, frozen=True):
    """An outage or a recovery that no majority has confirmed."""

    service: str
    title: str
    level: str
    reason: str
    since: str | None
    seen_by: str
    causes: list[str]
    muted: str | None

    @classmethod
    def all_of(cls, doc: Mapping[str, Any]) -> list[Unconfirmed]:
        """Those in a status document, the most urgent first."""
        return msgspec.convert(doc.get("unconfirmed", ()), list[Unconfirmed])

    @property
    def name(self) -> str:
        """What it is called."""
        return _name(self.service, self.title)

    @property
    def word(self) -> str:
        """Its status."""
        if is_posted(self.service):
            return "ended" if self.level == "up" else "firing"
        return self.level

    @property
    def state(self) -> str:
        """What explains or mutes it, or ""."""
        if self.causes:
            return f"caused by {listed(self.causes, NAMED_MAX)}"
        return f"muted: {self.muted}" if self.muted else ""


class Report:
    """The `services` and `incidents` of an answer, by urgency. Raises msgspec.ValidationError."""

    def __init__(self, doc: Mapping[str, Any]) -> None:
        services = msgspec.convert(doc.get("services", ()), list[_Service])
        incidents = msgspec.convert(doc["incidents"], list[ListedIncident])
        self.services = {one.name: one for one in services}
        self.incidents = {one.service: one for one in incidents if one.open}
        self.ended = [one for one in incidents if not one.open]
        self.problems = by_urgency(services, self.incidents.values(), doc.get("causes", {}))
        troubled = {one.subject for problem in self.problems for one in problem.members}
        self.unconfirmed = Unconfirmed.all_of(doc)
        troubled |= {one.service for one in self.unconfirmed}
        # The list may be cut, and that nobody would be notified is the only news in it.
        healthy = (one for one in services if one.name not in troubled)
        self.healthy = sorted(healthy, key=lambda one: one.muted_if_down is None)

    def source(self, problem: Problem) -> _Service | ListedIncident:
        """Its service, which is more recent than its incident, or else that."""
        return self.services.get(problem.subject) or self.incidents[problem.subject]

    def since(self, problem: Problem) -> str:
        """Since when it has had its status."""
        source = self.source(problem)
        return time_text(source.status_since or source.since)

    def name(self, problem: Problem) -> str:
        """What it is called."""
        return _name(problem.subject, self.source(problem).title)

    def names(self, problems: Sequence[Problem]) -> str:
        """The first names, and a count of the others."""
        return listed([self.name(one) for one in problems[:NAMED_MAX]], NAMED_MAX, len(problems))

    def votes(self, problem: Problem) -> list[_Vote]:
        """What each peer sees."""
        source = self.source(problem)
        return source.votes if isinstance(source, _Service) else source.evidence

    def reason(self, problem: Problem) -> str:
        """What is wrong, in the words of the probes if they have any. Without a majority none is counted."""
        votes = [] if problem.kind is Kind.PEER else self.votes(problem)
        votes = [one for one in votes if one.counted] or votes
        unknown = (one.text for one in votes if one.text and one.opinion == problem.level == "unknown")
        return symptom(votes) or next(unknown, self.source(problem).reason)

    def state(self, problem: Problem, *, with_muting: bool = True) -> str:
        """Who has acknowledged it and why it is muted, or ""."""
        if (incident := self.incidents.get(problem.subject)) is None:
            return ""
        ack, muted = incident.ack, incident.withheld
        parts = (
            f"acknowledged by {ack.by}{ack.note and ': '}{ack.note}" if ack else "",
            incident.end_due or ("flapping" if incident.flapping else ""),
            muted.text if muted and muted.why != "flapping" and with_muting else "",
            incident.unnotified_text if with_muting else "",
        )
        return "; ".join(filter(None, parts))


class Layout:
    """Makes the lines of a report. If it `is_brief`, each text is cut to one line."""

    def __init__(
        self, report: Report, terminal: Console, *, dependents_max: int, is_brief: bool = False
    ) -> None:
        self._report, self._terminal, self._width = report, terminal, terminal.width
        self._dependents_max, self._is_brief = dependents_max, is_brief

    def problems(
        self, places: Iterable[Sequence[Problem]], *, lists_alerts: bool = False
    ) -> Iterator[list[Line]]:
        """The lines of each problem or bundle. The first of each urgency has the heading."""
        urgency = None
        for place in places:
            head = [] if place[0].urgency is urgency else heading(place[0].urgency.heading)
            urgency = place[0].urgency
            is_bundle = len(place) > 1
            lines = self._bundle(place, lists_alerts=lists_alerts) if is_bundle else self._problem(place[0])
            yield [*head, *lines]

    def unconfirmed(self, count: int) -> Iterator[Line]:
        """The first `count` unconfirmed outages and recoveries, and a count of the others."""
        every = self._report.unconfirmed
        yield from heading("Unconfirmed (cannot be acknowledged)") if every else ()
        for one in every[:count]:
            facts = f"seen by peer {one.seen_by}"
            if one.since:
                facts += f" since {time_text(one.since)}"
            yield from self._title(Cell(one.word, one.level), Cell(one.name), facts)
            yield from self._text("; ".join(filter(None, (one.reason, one.state))))
        if len(every) > count:
            yield from self._text(f"and {len(every) - count} more", "dim")

    def ended(self) -> Iterator[Line]:
        """The incidents that have ended."""
        yield from heading("Resolved") if self._report.ended else ()
        for one in self._report.ended:
            level = "" if is_posted(one.service) else f"{one.level} "
            facts = f"#{one.number}, {one.severity}, {level}{one.period}"
            if one.outage and one.outage.count > 1:
                facts += f" ({one.down_text})"
            yield from self._title(
                Cell(one.ending or "resolved", "dim"), Cell(_name(one.service, one.title)), facts
            )
            yield from self._text(symptom(one.evidence) or one.reason, "dim")
            yield from self._text(one.unnotified_text)

    def healthy(self, services: Sequence[_Service], peer_count: int) -> Iterator[Line]:
        """One line for each service, with its reason and its peers only if they are unusual."""
        from rich.cells import cell_len  # noqa: PLC0415 - slow, and not needed in a pipe

        names = [clean(service_text(one.name, one.title)) for one in services]
        width = min(max(map(cell_len, names), default=0), _NAME_COLUMN_MAX)
        for name, one in zip(names, services, strict=True):
            is_placed = 0 < len(one.votes) < peer_count and not one.name.startswith(PEER_PREFIX)
            parts = (
                one.muted_if_down.text if one.muted_if_down else "",
                "" if one.is_plainly_up else one.reason,
                f"from {', '.join(vote.peer for vote in one.votes)}" if is_placed else "",
                one.instance,
            )
            gap, rest = " " * max(width - cell_len(name), 0), clean("; ".join(filter(None, parts)))
            yield _margin(Cell("up", "up")), Cell(name), Cell(f"{gap}  {rest}", "dim")

    def _problem(self, problem: Problem) -> Iterator[Line]:
        report = self._report
        since = report.since(problem)
        incident = f"#{problem.number}, {problem.severity}" if problem.number else ""
        facts = (incident, since and f"since {since}")
        name = Cell(report.name(problem), "strong" if problem.urgency is Urgency.OPEN else "")
        service = report.services.get(problem.subject)
        target = service.instance if service else ""
        yield from self._title(status_cell(problem), name, ", ".join(filter(None, facts)), target)
        # An incident keeps the votes from when it opened, and a slower peer may have agreed since.
        counted = [one for one in service.votes if one.counted] if service else []
        if problem.kind is Kind.SERVICE and is_disputed(counted) and not self._is_brief:
            yield from self._text(report.source(problem).reason)
            for text in _by_result(counted):
                yield from self._text(text)
        else:
            yield from self._text(report.reason(problem))
        yield from self._text(report.state(problem), problem.urgency.style)
        yield from self._branches(problem.dependents)

    def _branches(self, problems: Sequence[Problem]) -> Iterator[Line]:
        """The dependents of a cause, or the alerts of a bundle."""
        report, rest = self._report, problems[self._dependents_max :]
        for one in problems[: self._dependents_max]:
            branch, below = ("└ ", "  ") if one is problems[-1] else ("├ ", "│ ")
            number = f" #{one.number}" if one.number else ""
            text = f"{report.name(one)}{number}: {report.reason(one)}"
            first, *others = self._text(text, branch=below)
            yield _margin(status_cell(one)), Cell(branch, "dim"), first[-1]
            yield from others
            is_said = one.kind is Kind.ALERT or bool(one.muted and one.muted.root)
            yield from self._text(report.state(one, with_muting=not is_said), one.urgency.style, below)
        if rest:
            yield from self._text(f"└ {report.names(rest)}", "dim")

    def _bundle(self, alerts: Sequence[Problem], *, lists_alerts: bool) -> Iterator[Line]:
        first = alerts[0]
        yield _margin(status_cell(first)), Cell(plural(len(alerts), "alert"))
        yield from () if lists_alerts else self._text(self._report.names(alerts))
        yield from self._text(first.muted.text if first.muted else "", first.urgency.style)
        yield from self._branches(alerts if lists_alerts else ())

    def _title(self, status: Cell, name: Cell, facts: str, target: str = "") -> Iterator[Line]:
        """The first line of an entry. The target is shown only if it fits."""
        from rich.cells import cell_len  # noqa: PLC0415 - slow, and not needed in a pipe

        text, facts = clean(name.text), clean(facts)
        room = self._width - _MARGIN - cell_len(f"{text}  ")
        whole = ", ".join(filter(None, (facts, clean(target))))
        fitting = next((one for one in (whole, facts) if cell_len(one) <= room), "")
        first, *others = self._text(text or "?", name.style)  # alerts may differ only in their last label
        yield _margin(status), first[-1], Cell(fitting and f"  {fitting}", "dim")
        yield from others
        yield from () if fitting or self._is_brief else self._text(facts, "dim")

    def _text(self, text: str, style: str = "", branch: str = "") -> Iterator[Line]:
        from rich.text import Text  # noqa: PLC0415 - slow, and not needed in a pipe

        whole, room = Text(clean(text, DETAIL_MAX)), max(self._width - _MARGIN - len(branch), 1)
        for line in filter(None, [whole] if self._is_brief else list(whole.wrap(self._terminal, room))):
            yield _margin(), Cell(branch, "dim"), Cell(line.plain.rstrip(), style)


def heading(text: str) -> list[Line]:
    """An empty line and a heading."""
    return [(), (Cell(text, "strong"),)]


def status_cell(problem: Problem) -> Cell:
    """Its status, which has an alarming colour only while it needs a person."""
    word = _WORDS.get(problem.kind, problem.level)
    return Cell(word, problem.urgency.style or ("unknown" if word in ("up", "drill") else problem.level))


def drawn(lines: Iterable[Line], terminal: Console) -> Segments:
    """The lines with their styles, each cut to the width of the terminal."""
    from rich.segment import Segment, Segments  # noqa: PLC0415 - slow, and not needed in a pipe

    styles, width = {name: terminal.get_style(style) for name, style in STYLES.items()}, terminal.width
    segments = []
    for line in lines:
        parts = [Segment(cell.text, styles.get(cell.style)) for cell in line if cell.text]
        if Segment.get_line_length(parts) > width:
            parts = [*Segment.adjust_line_length(parts, width - 1), Segment("…", parts[-1].style)]
        segments += [*parts, Segment.line()]
    if terminal.options.ascii_only:
        segments = [Segment(one.text.translate(_ASCII), one.style) for one in segments]
    return Segments(segments)


def evidence_lines(incident: Mapping[str, Any]) -> list[str]:
    """One line per distinct probe result, with the peers that report it."""
    return _by_result(msgspec.convert(incident["evidence"], list[_Vote]))


def _by_result(votes: Iterable[_Vote]) -> list[str]:
    peers: dict[str, list[str]] = {}
    for one in votes:
        peers.setdefault(vote_text(one.opinion, one.text, is_suspect=one.suspect), []).append(one.peer)
    return [f"{', '.join(names)} {text}" for text, names in peers.items()]


def _name(subject: str, title: str) -> str:
    return title if is_posted(subject) or is_certificate(subject) else service_text(subject, title)


def _margin(status: Cell | None = None) -> Cell:
    return Cell(f"  {clean(status.text)}".ljust(_MARGIN), status.style) if status else Cell(" " * _MARGIN)
