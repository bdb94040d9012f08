"""The content of the overview page, derived from the status document.

Problems come first. A lost majority comes before everything else, because it makes the rest stale.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from watchtower.core.dependencies.causes import Causes
from watchtower.core.formatting import duration, listed, plural
from watchtower.core.model import DRILL_PREFIX, Level, MuteReason, Opinion, trouble_text
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.graph import Graph
from watchtower.core.settings import PEER_PREFIX
from watchtower.core.verdicts.quorum import INELIGIBLE_TEXT, NO_QUORUM
from watchtower.web.api.cluster import PeerDoc
from watchtower.web.api.incidents import IncidentDoc
from watchtower.web.api.notifications import EvidenceDoc
from watchtower.web.api.services import ResultDoc, ServiceDoc, VoteDoc
from watchtower.web.api.status import StatusDoc
from watchtower.web.pages.service_list import FAILING, Filter, ServiceListPage, service_page

PROBLEMS_MAX: Final = 8
AFFECTED_MAX: Final = 5
_TIME: Final = re.compile(r"[\d.]+ m?s\b")
_WORST_FIRST: Final = (*FAILING, Level.UNKNOWN)
_MUTED: Final = {
    MuteReason.MAINTENANCE: "in maintenance",
    MuteReason.SILENCED: "by a silence",
    MuteReason.SUPPRESSED: "caused by another incident",
    MuteReason.HELD: "waiting for a cause",
    MuteReason.FLAPPING: "flapping",
    MuteReason.INHIBITED: "inhibited",
    MuteReason.UNROUTED: "without a route",
}


class Headline(Struct, frozen=True, kw_only=True):
    """The headline of the overview.

    `tone` is a CSS class: up, empty, blind (no majority) or the worst status. `brief` is for the title.
    """

    tone: str
    text: str
    detail: str
    brief: str


class Problem(Struct, frozen=True, kw_only=True):
    """A troubled service that no other explains, and the troubled services that it explains."""

    service: ServiceDoc
    affected: list[ServiceDoc]

    @property
    def shown(self) -> list[ServiceDoc]:
        """The affected services that have a row in the card. The rest stays in the list."""
        return self.affected[:AFFECTED_MAX]

    @property
    def affects(self) -> str:
        """The affected services as text, such as `shop, login and 3 more`."""
        return listed([doc.title for doc in self.affected], AFFECTED_MAX)

    @property
    def is_disputed(self) -> bool:
        """True if the peers whose votes count see different things."""
        return is_disputed(one for one in self.service.votes if one.counted)


class PeerCard(Struct, frozen=True, kw_only=True):
    """A peer, and the service by which the other peers probe it."""

    peer: PeerDoc
    service: ServiceDoc | None
    has_quorum: bool

    @property
    def why(self) -> str:
        """What is wrong with the peer, or "". Without a majority, only the state of the links is known."""
        if not self.has_quorum:
            return "no majority" if self.peer.is_me or self.peer.link else ""
        if self.service and self.service.reason and self.service.verdict is not Level.UP:
            return self.service.reason
        if self.peer.eligible:
            return ""
        return (
            self.service.reason
            if self.service and self.service.undecided
            else INELIGIBLE_TEXT[self.peer.reason]
        )

    @property
    def level(self) -> str:
        """The status that colours the card. A peer without a vote or a link is never shown as up."""
        level = self.service.verdict if self.service else Level.UP
        if level is Level.UP and (not self.peer.eligible or self.peer.link is False):
            return Level.UNKNOWN if self.peer.reason == "not joined" else Level.DEGRADED
        return level

    @property
    def trouble(self) -> str:
        """The problem that the peer reports, unless the reason for its status already includes it."""
        is_said = self.service and self.peer.doubt in self.service.reason
        return "" if is_said else trouble_text(self.peer.doubt)

    @property
    def is_troubled(self) -> bool:
        """True if there is something to say about it."""
        peer, has_incident = self.peer, self.service and self.service.incident
        return any(
            (self.level != Level.UP, self.why, peer.link is False, peer.doubt, peer.paths, has_incident)
        )


class Overview(Struct, frozen=True, kw_only=True):
    """The page's content. `incidents` belong to no service or peer; `more` problems have no card."""

    headline: Headline
    notices: list[str]
    problems: list[Problem]
    incidents: list[IncidentDoc]
    more: int
    drills: list[IncidentDoc]
    peers: list[PeerCard]
    services: ServiceListPage
    muted: str
    by_number: dict[int, IncidentDoc]

    @property
    def has_peer_trouble(self) -> bool:
        """True if the peers need more than a line."""
        return any(card.is_troubled for card in self.peers)

    @property
    def names(self) -> list[str]:
        """The names of all services on the page."""
        return [*_names(self.problems), *(doc.name for one in self.services.groups for doc in one.services)]


def overview(status: StatusDoc, knowledge_age_s: float, graph: Graph, wanted: Filter) -> Overview:
    """Arrange a status that is `knowledge_age_s` seconds old."""
    names = {doc.name for doc in status.services}
    by_number = {incident.number: incident for incident in status.incidents}
    watched = [doc for doc in status.services if not doc.name.startswith(PEER_PREFIX)]
    problems = _problems(watched, by_number, graph)
    others = [one for one in status.incidents if one.service not in names]
    incidents = [one for one in others if not one.service.startswith(DRILL_PREFIX)]
    return Overview(
        headline=headline(status, knowledge_age_s),
        notices=notices(status),
        problems=problems[:PROBLEMS_MAX],
        incidents=incidents[:PROBLEMS_MAX],
        more=len(problems[PROBLEMS_MAX:]) + len(incidents[PROBLEMS_MAX:]),
        drills=[one for one in others if one.service.startswith(DRILL_PREFIX)],
        peers=peer_cards(status),
        services=service_page(watched, wanted, set(_names(problems[:PROBLEMS_MAX]))),
        muted=muted_summary(status),
        by_number=by_number,
    )


def peer_cards(status: StatusDoc) -> list[PeerCard]:
    """A card for each peer, in the order of the configuration."""
    by_name = {doc.name: doc for doc in status.services if doc.name.startswith(PEER_PREFIX)}
    return [
        PeerCard(peer=peer, service=by_name.get(PEER_PREFIX + peer.name), has_quorum=status.quorum)
        for peer in status.peers
    ]


def is_disputed(seen: Iterable[VoteDoc | EvidenceDoc | ResultDoc]) -> bool:
    """True if the peers see different things. Measured times always differ, and do not count."""
    return len({(one.opinion, _TIME.sub("", one.text)) for one in seen}) > 1


def cause(seen: Iterable[VoteDoc | EvidenceDoc]) -> str:
    """What most of the failing peers saw; "" if none fails."""
    texts = [one.text for one in seen if one.text and one.opinion in (Opinion.DOWN, Opinion.DEGRADED)]
    return max(texts, key=texts.count, default="")


def headline(status: StatusDoc, knowledge_age_s: float) -> Headline:
    """The status in one sentence."""
    if not status.quorum:
        is_linked = 2 * (1 + sum(bool(one.link) for one in status.peers if not one.is_me)) > len(status.peers)
        lack = "is connected to a majority, but there is no leader"
        lack = lack if is_linked else "cannot reach a majority of the peers"
        detail = (
            f"Peer {status.peer} {lack}. The status below is "
            f"{duration(knowledge_age_s)} old. Incidents cannot be opened, acknowledged or silenced now."
        )
        if status.stall:
            detail = (
                f"Peer {status.peer} is connected to a majority, but {status.stall}. The status may be stale."
            )
        return Headline(tone="blind", text="Status unknown: no majority", detail=detail, brief="NO MAJORITY")
    services = [doc for doc in status.services if not doc.name.startswith(PEER_PREFIX)]
    # Problems of peers make the headline only if every service is up.
    for docs, noun in ((services, "services"), (status.services, "peers")):
        counts = [(level, sum(doc.verdict is level for doc in docs)) for level in _WORST_FIRST]
        troubled = [(level, count) for level, count in counts if count]
        if troubled:
            return _trouble_headline(status, docs, noun, troubled)
    # Alerts without a route are ignored, because some alerts always fire to show that Prometheus works.
    routed = (
        one for one in status.incidents if not one.withheld or one.withheld.why is not MuteReason.UNROUTED
    )
    if alerts := [one for one in routed if is_posted(one.service)]:
        text = f"{plural(len(alerts), 'alert')} firing"
        tone = "down" if any(one.level is Level.DOWN for one in alerts) else "degraded"
        return Headline(tone=tone, text=text, detail="Reported by Prometheus.", brief=text)
    if not status.summary.services:
        return Headline(
            tone="empty",
            text="No services yet",
            detail="Add your first service to the configuration.",
            brief="empty",
        )
    count = status.summary.services
    text = "The only service is up" if count == 1 else f"All {count} services are up"
    dissent = sum(map(_is_troubled, services))
    detail = f"{len(status.peers)} peers agree." if len(status.peers) > 1 else "Seen from one peer."
    if dissent:
        detail = f"{dissent} of them {'fails' if dissent == 1 else 'fail'} from a minority of the peers."
    return Headline(tone="up", text="All systems operational", detail=f"{text}. {detail}", brief="all up")


def notices(status: StatusDoc) -> list[str]:
    """Problems of this peer and the cluster, one sentence each."""
    texts = []
    # The headline already reports a lost majority.
    if status.ready_reason and (status.quorum or status.ready_reason != NO_QUORUM):
        texts.append(f"This peer is not ready: {status.ready_reason}.")
    if status.doubt:
        texts.append(f"This peer is unhealthy, so some failed probes are not counted: {status.doubt}.")
    if status.disk_warning:
        texts.append(f"On this peer {status.disk_warning}.")
    if status.config.reload_error:
        texts.append(f"Reload refused; the previous configuration stays in use: {status.config.reload_error}")
    texts += status.config.revision_warnings
    if status.quorum and status.alerter is None:
        texts.append("No peer is the alerter now; one will take over within seconds.")
    if status.cluster_verdict not in (Level.UP, Level.UNKNOWN):
        texts.append(f"Monitoring itself is {status.cluster_verdict}: {status.cluster_reason}.")
    in_force = status.config.in_force
    drifted = [
        peer.name for peer in status.peers if peer.config_hash and peer.config_hash != in_force and in_force
    ]
    if drifted:
        who = f"Peers {', '.join(drifted)} run" if len(drifted) > 1 else f"Peer {drifted[0]} runs"
        texts.append(f"{who} a configuration that differs from that of the cluster.")
    return texts


def muted_summary(status: StatusDoc) -> str:
    """`3 of 5 open incidents are muted: 2 by a silence, 1 caused by another incident.`; "" when none is."""
    counts = status.summary.withheld
    if not counts:
        return ""
    why = ", ".join(f"{count} {_MUTED[reason]}" for reason, count in sorted(counts.items()))
    many, muted = status.summary.incidents_open, sum(counts.values())
    of = f"{muted} of {many} open incidents" if many > 1 else "The open incident"
    return f"{of} {'are' if muted > 1 else 'is'} muted: {why}."


def root_causes(
    services: list[ServiceDoc], incidents: dict[int, IncidentDoc], graph: Graph
) -> dict[str, tuple[str, ...]]:
    """The root causes of each troubled service.

    They are based on statuses, which change before incidents do and do not depend on muting.
    """
    troubled = [doc for doc in services if doc.incident or _is_troubled(doc)]
    failing = {one.service: Level.DOWN if one.flapping else one.level for one in incidents.values()}
    failing = {
        doc.name: doc.verdict if doc.verdict in FAILING else failing.get(doc.name, Level.UP)
        for doc in troubled
    }
    causes = Causes(graph, failing)
    return {name: causes.roots(name, level) for name, level in failing.items()}


def _problems(services: list[ServiceDoc], incidents: dict[int, IncidentDoc], graph: Graph) -> list[Problem]:
    """The root problems with the services that they affect, worst first."""
    roots = root_causes(services, incidents, graph)
    troubled = [doc for doc in services if doc.name in roots]
    problems = {doc.name: Problem(service=doc, affected=[]) for doc in troubled if not roots[doc.name]}
    for doc in troubled:
        if roots[doc.name]:
            problems[roots[doc.name][0]].affected.append(doc)

    def order(problem: Problem) -> tuple[bool, int, int]:
        incident = incidents.get(problem.service.incident or 0)
        is_quiet = problem.service.verdict is Level.UP or bool(incident and incident.withheld)
        return is_quiet, _rank(problem.service), -len(problem.affected)

    return sorted(problems.values(), key=order)


def _names(problems: list[Problem]) -> list[str]:
    return [doc.name for problem in problems for doc in (problem.service, *problem.shown)]


def _trouble_headline(
    status: StatusDoc, docs: list[ServiceDoc], noun: str, troubled: list[tuple[Level, int]]
) -> Headline:
    """A headline like `2 services are down, 1 partial`. A single service is named."""
    (worst, count), *rest = troubled
    only = [doc for doc in docs if doc.verdict is worst]
    what = _subject(only[0]) if count == 1 else f"{count} {noun}"
    text = f"{what} {'is' if count == 1 else 'are'} {worst}"
    text += "".join(f", {more} {level}" for level, more in rest)
    detail = (
        only[0].reason if count == 1 else f"{status.summary.up} of {status.summary.services} services are up."
    )
    return Headline(tone=str(worst), text=text, detail=detail, brief=f"{count} {worst}")


def _subject(doc: ServiceDoc) -> str:
    return f"Peer {doc.name.removeprefix(PEER_PREFIX)}" if doc.name.startswith(PEER_PREFIX) else doc.title


def _is_troubled(doc: ServiceDoc) -> bool:
    """True if the service fails, or a counted vote says so."""
    dissent = any(vote.counted and vote.opinion in ("down", "degraded") for vote in doc.votes)
    return doc.verdict in FAILING or dissent


def _rank(doc: ServiceDoc) -> int:
    return _WORST_FIRST.index(doc.verdict) if doc.verdict in _WORST_FIRST else len(_WORST_FIRST)
