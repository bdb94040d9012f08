"""The status in one sentence, for the top of the overview and for the title and icon of a tab.

It is about the most urgent problems, and only counts the others. A lost majority comes before everything
else, because it makes the rest stale.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec import Struct

from watchtower.core.formatting import duration, listed, plural
from watchtower.core.model import Level, MuteReason
from watchtower.core.rules.urgency import LEVEL_RANKS, Kind, Problem, Urgency, flattened, tally
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.web.api.status import StatusDoc

_NOUNS: Final = {
    Kind.SERVICE: "service",
    Kind.ALERT: "alert",
    Kind.PEER: "peer",
    Kind.OTHER: "monitoring problem",
}
_ICONS: Final = {
    **dict.fromkeys(("up", "empty"), "up"),
    **dict.fromkeys(("acknowledged", "muted", "maintenance", "closed"), "calm"),
    "blind": "blind",
}


class Headline(Struct, frozen=True, kw_only=True):
    """`tone` is a CSS class: empty, blind (no majority), a status or an urgency. `brief` is for the title."""

    tone: str
    text: str
    detail: str
    brief: str


def headline(status: StatusDoc, knowledge_age_s: float) -> Headline:
    """The headline of a status that is `knowledge_age_s` seconds old."""
    if not status.quorum:
        return _without_majority(status, knowledge_age_s)
    problems = flattened(status.problems)
    if worth_it := list(filter(_makes_headline, problems)):
        return _of_problems(status, worth_it)
    count = status.summary.services
    if not count and status.paused:
        detail = "Nothing is probed, and nobody is notified of an outage."
        return Headline(tone="muted", text="All services are paused", detail=detail, brief="paused")
    if not count:
        detail = "Add your first service to the configuration."
        return Headline(tone="empty", text="No services yet", detail=detail, brief="empty")
    text = "The only service is up" if count == 1 else f"All {count} services are up"
    detail = f"{len(status.peers)} peers agree." if len(status.peers) > 1 else "Seen from one peer."
    if dissent := sum(one.kind is Kind.SERVICE and not one.number for one in problems):
        detail = f"{dissent} of them {'fails' if dissent == 1 else 'fail'} from a minority of the peers."
    if expiring := sum(one.kind is Kind.CERTIFICATE for one in problems):
        detail += f" {plural(expiring, 'certificate expires', 'certificates expire')} soon."
    detail += f" Paused: {listed(status.paused, 3)}." if status.paused else ""
    return Headline(tone="up", text="All systems operational", detail=f"{text}. {detail}", brief="all up")


def tab_icon(tone: str) -> str:
    """The name of the icon for a page whose headline has this tone."""
    return _ICONS.get(tone, "trouble")


def _without_majority(status: StatusDoc, knowledge_age_s: float) -> Headline:
    if status.founding:
        text = status.founding[0].upper() + status.founding[1:]
        detail = "Monitoring begins once all peers have started and reached each other."
        return Headline(tone="blind", text=text, detail=detail, brief="NEW CLUSTER")
    is_linked = 2 * (1 + sum(bool(one.link) for one in status.peers if not one.is_me)) > len(status.peers)
    lack = "is connected to a majority, but there is no leader"
    lack = lack if is_linked else "cannot reach a majority of the peers"
    what = "The last confirmed status" if status.unconfirmed else "The status below"
    detail = (
        f"Peer {status.peer} {lack}. {what} is "
        f"{duration(knowledge_age_s)} old. Incidents cannot be opened, acknowledged or silenced now."
    )
    if status.stall:
        detail = (
            f"Peer {status.peer} is connected to a majority, but {status.stall}. The status may be stale."
        )
    return Headline(tone="blind", text="Status unknown: no majority", detail=detail, brief="NO MAJORITY")


def _makes_headline(problem: Problem) -> bool:
    why = problem.muted.why if problem.muted else None
    if problem.kind is Kind.ALERT and why == MuteReason.UNROUTED:
        return False  # some alerts always fire, to show that Prometheus works
    if problem.kind in (Kind.DRILL, Kind.CERTIFICATE):
        return False
    return problem.level != Level.UP or _is_unstable(problem)


def _is_unstable(problem: Problem) -> bool:
    """True if it is flapping, and nobody has chosen to mute it."""
    return problem.is_flapping and not problem.muted


def _of_problems(status: StatusDoc, problems: list[Problem]) -> Headline:
    """A headline like `2 services are down, 1 partial`, about the first problem and those like it."""
    urgency, kind = problems[0].urgency, problems[0].kind
    equal = [one for one in problems if one.urgency is urgency]
    alike = sorted((one for one in equal if one.kind is kind), key=lambda one: LEVEL_RANKS[one.level])
    (word, count), *milder = Counter(map(_word, alike)).items()
    counted = plural(count, _NOUNS[kind])
    name, detail = _name_and_reason(status, alike[0])
    if kind is Kind.ALERT:
        text = brief = f"{counted} {word}"
        detail = "Reported by Prometheus."
    elif kind is Kind.OTHER:
        text, brief = f"{name} has a problem" if count == 1 else counted, counted
    else:
        text, brief = f"{name} is {word}" if count == 1 else f"{counted} are {word}", f"{count} {word}"
        text += "".join(f", {more} {other}" for other, more in milder)
        detail = detail if count == 1 else ""
    if urgency.style:
        text += "" if text.endswith(urgency.text) else f" ({urgency.text})"
        brief = f"{len(equal)} {urgency.text}"
    others = Counter((one.kind, _word(one)) for one in equal if one.kind is not kind)
    rest = [f"{plural(more, _NOUNS[other])} {state}" for (other, state), more in others.items()]
    if also := ", ".join(filter(None, (*rest, tally(problems[len(equal) :])))):
        detail = ". ".join(filter(None, (detail.removesuffix("."), f"Also: {also}.")))
    detail = detail or f"{status.summary.up} of {status.summary.services} services are up."
    level = Level.DEGRADED if alike[0].level == Level.UP else alike[0].level
    return Headline(tone=urgency.style or str(level), text=text, detail=detail, brief=brief)


def _word(problem: Problem) -> str:
    if problem.urgency is Urgency.MAINTENANCE:
        return problem.urgency.text
    level = "flapping" if problem.level == Level.UP else problem.level
    return {Kind.ALERT: "firing", Kind.OTHER: "open"}.get(problem.kind, level)


def _name_and_reason(status: StatusDoc, problem: Problem) -> tuple[str, str]:
    service = next((one for one in status.services if one.name == problem.subject), None)
    doc = service or next(one for one in status.incidents if one.number == problem.number)
    if problem.kind is Kind.PEER:
        return f"Peer {problem.subject.removeprefix(PEER_PREFIX)}", doc.reason
    return "Monitoring itself" if problem.subject == CLUSTER_SUBJECT else doc.title, doc.reason
