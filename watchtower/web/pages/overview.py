"""The content of the overview page, derived from the status document."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from msgspec import Struct

from watchtower.core.formatting import listed
from watchtower.core.model import Level, MuteReason, Opinion, trouble_text
from watchtower.core.rules.urgency import (
    Kind,
    Problem,
    Urgency,
    bundled,
    flattened,
    is_disputed,
    tally,
)
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.core.verdicts.quorum import INELIGIBLE_TEXT, NO_QUORUM
from watchtower.web.api.cluster import PeerDoc
from watchtower.web.api.incidents import IncidentDoc
from watchtower.web.api.services import ServiceDoc
from watchtower.web.api.status import StatusDoc
from watchtower.web.pages.headline import Headline, headline
from watchtower.web.pages.service_list import Filter, ServiceListPage, service_page

PROBLEMS_MAX: Final = 8
AFFECTED_MAX: Final = 5
BUNDLED_MAX: Final = 20
_MUTED: Final = {
    MuteReason.MAINTENANCE: "in maintenance",
    MuteReason.SILENCED: "by a silence",
    MuteReason.SUPPRESSED: "caused by another incident",
    MuteReason.HELD: "waiting for a cause",
    MuteReason.FLAPPING: "flapping",
    MuteReason.INHIBITED: "inhibited",
    MuteReason.UNROUTED: "without a route",
}


class Card(Struct, frozen=True, kw_only=True):
    """A problem with the services that it explains, or a bundle of `count` alerts with the first `alerts`."""

    urgency: Urgency
    service: ServiceDoc | None
    incident: IncidentDoc | None
    affected: list[ServiceDoc]
    alerts: list[IncidentDoc]
    count: int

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
        return self.service is not None and is_disputed(one for one in self.service.votes if one.counted)


class PeerCard(Struct, frozen=True, kw_only=True):
    """A peer, and the service by which the other peers probe it."""

    peer: PeerDoc
    service: ServiceDoc | None
    has_quorum: bool
    is_founding: bool

    @property
    def why(self) -> str:
        """What is wrong with the peer, or "". Without a majority, only the state of the links is known."""
        if not self.has_quorum:
            lack = "waiting for the other peers" if self.is_founding else "no majority"
            return lack if self.peer.is_me or self.peer.link else ""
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
        return "" if is_said else trouble_text(self.peer.doubt, distrusts_probes=self.peer.distrusts_probes)

    @property
    def is_troubled(self) -> bool:
        """True if there is something to say about it."""
        peer, has_incident = self.peer, self.service and self.service.incident
        return any(
            (self.level != Level.UP, self.why, peer.link is False, peer.doubt, peer.paths, has_incident)
        )


class Overview(Struct, frozen=True, kw_only=True):
    """The page's content. Of `count` problems, `more` tallies those without a card.

    `styles` has the style of the urgency of each subject with a problem.
    """

    headline: Headline
    notices: list[str]
    problems: list[Card]
    count: int
    more: str
    drills: list[IncidentDoc]
    peers: list[PeerCard]
    services: ServiceListPage
    muted: str
    styles: dict[str, str]

    @property
    def has_peer_trouble(self) -> bool:
        """True if the peers have trouble that is not shown among the problems."""
        shown = _names(self.problems)
        return any(card.is_troubled and PEER_PREFIX + card.peer.name not in shown for card in self.peers)

    @property
    def names(self) -> list[str]:
        """The names of all services on the page."""
        return [*_names(self.problems), *(doc.name for one in self.services.groups for doc in one.services)]


def overview(status: StatusDoc, knowledge_age_s: float, wanted: Filter) -> Overview:
    """Arrange a status that is `knowledge_age_s` seconds old."""
    services = {doc.name: doc for doc in status.services}
    incidents = {one.number: one for one in status.incidents}
    problems = [one for one in status.problems if _has_card(one, services)]
    places, ordered = bundled(problems), flattened(status.problems)
    cards = [
        Card(
            urgency=place[0].urgency,
            service=services.get(place[0].subject),
            incident=incidents.get(place[0].number),
            affected=[services[one.subject] for one in place[0].dependents if one.subject in services],
            alerts=[incidents[one.number] for one in place[:BUNDLED_MAX] if len(place) > 1],
            count=len(place),
        )
        for place in places[:PROBLEMS_MAX]
    ]
    watched = [doc for doc in status.services if not doc.name.startswith(PEER_PREFIX)]
    return Overview(
        headline=headline(status, knowledge_age_s),
        notices=notices(status, [place[0].subject for place in places[:PROBLEMS_MAX]]),
        problems=cards,
        count=len(problems),
        more=tally(one for place in places[PROBLEMS_MAX:] for one in place),
        drills=[incidents[one.number] for one in status.problems if one.kind is Kind.DRILL],
        peers=peer_cards(status),
        services=service_page(watched, wanted, [one.subject for one in ordered], set(_names(cards))),
        muted=muted_summary(status),
        styles={one.subject: one.urgency.style for one in ordered},
    )


def peer_cards(status: StatusDoc) -> list[PeerCard]:
    """A card for each peer, in the order of the configuration."""
    by_name = {doc.name: doc for doc in status.services if doc.name.startswith(PEER_PREFIX)}
    return [
        PeerCard(
            peer=peer,
            service=by_name.get(PEER_PREFIX + peer.name),
            has_quorum=status.quorum,
            is_founding=bool(status.founding),
        )
        for peer in status.peers
    ]


def notices(status: StatusDoc, with_card: Container[str] = ()) -> list[str]:
    """Problems of this peer and the cluster, one sentence each."""
    texts = []
    # The headline already reports a lost majority and a new cluster.
    if status.ready_reason and not status.founding and (status.quorum or status.ready_reason != NO_QUORUM):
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
    if status.cluster_verdict not in (Level.UP, Level.UNKNOWN) and CLUSTER_SUBJECT not in with_card:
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


def _has_card(problem: Problem, services: dict[str, ServiceDoc]) -> bool:
    """False for a drill, which is a notice, and for a status that is merely unknown."""
    if problem.urgency is not Urgency.UNCERTAIN:
        return problem.kind is not Kind.DRILL
    opinions = {one.opinion for one in services[problem.subject].votes if one.counted}
    return problem.kind is Kind.SERVICE and not opinions.isdisjoint((Opinion.DOWN, Opinion.DEGRADED))


def _names(cards: list[Card]) -> list[str]:
    return [doc.name for card in cards for doc in (card.service, *card.shown) if doc]
