"""Suppression over random histories: an incident is grouped under a notified one, or is notified in time.

Services that depend on each other fail and recover at random, under the real `decide` and `apply`. Messages
are delivered at once. The guarantees are checked after every pass.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import settings as effort
from hypothesis import strategies as st
from msgspec.structs import replace
from support.core.builders import PEERS, Book, instant, peer_services, service, settings, view

from watchtower.core.decide import decide
from watchtower.core.dependencies.causes import dependencies_of
from watchtower.core.model import Incident, MuteReason, NoticeKind, Opinion, Outcome, Vote
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Alerting
from watchtower.core.verdicts import evaluate

STEP_S = 0.5
HOLD_S = 2.0
HIDE_S = 10.0
SLACK_S = 2 * STEP_S
"""One pass until it is derived, and one until it is recorded."""
CONFIG = settings(
    service("disk"),
    service("db", needs=(Need(names=("disk",)),)),
    service("pay-a"),
    service("pay-b"),
    service("shop", needs=(Need(names=("db",)), Need(names=("pay-a", "pay-b"), degraded="no payments"))),
    service("admin", needs=(Need(names=("shop",)),)),
    *peer_services(),
    alerting=Alerting(hold_s=HOLD_S, suppress_s=HIDE_S),
)
NAMES = ("disk", "db", "pay-a", "pay-b", "shop", "admin")
START = Book().state
turns = st.tuples(
    st.integers(0, 12), st.sampled_from(NAMES), st.sampled_from((*Opinion, Opinion.DOWN, Opinion.UP))
)
stories = st.lists(turns, min_size=1, max_size=12)


class Story:
    """A cluster that probes, decides, records and sends, half a second at a time."""

    def __init__(self) -> None:
        self.book = Book()
        self.book.state = START
        self.boot = 100.0
        self.peer_view = view("a", self.boot)

    def see(self, name: str, opinion: Opinion) -> None:
        """Set what all peers see from now on."""
        vote = Vote(opinion=opinion, since_wall=instant(self.boot).wall)
        for peer in PEERS:
            self.book.report(peer, {name: None if opinion is Opinion.UP else vote}, full=False)

    def step(self) -> None:
        """Run one pass, apply its effects, and check the guarantees."""
        book, now = self.book, instant(self.boot)
        heard = replace(self.peer_view, reported_boot=dict.fromkeys(PEERS, self.boot))
        held_verdicts = evaluate.observe(book.state, CONFIG, heard, now)
        self.peer_view = replace(heard, held_verdicts=held_verdicts)
        for command in decide(book.state, CONFIG, self.peer_view, now):
            book.do("a", command)  # commands about an incident that the same pass closes are refused
        for item in tuple(book.state.notifications.values()):
            if not item.stage.finished:
                assert book.claim(item).ok
                assert book.settle(item, Outcome.ACCEPTED, at_wall=now.wall).ok
        for incident in book.state.incidents.values():
            self.check(incident, now.wall)
        self.boot += STEP_S

    def check(self, incident: Incident, now_wall: float) -> None:
        """What must hold of an incident at any time."""
        notified = self.notified(incident)
        if not incident.is_open:
            assert (NoticeKind.RESOLVED in notified) is bool(notified), (
                "whoever was told hears the end, nobody else"
            )
            return
        why = incident.muted
        if why is None:
            assert (
                notified
                or now_wall - incident.opened_wall <= SLACK_S
                or incident.timeline[-1].at_wall == now_wall
            )
            return
        assert why.why in (MuteReason.HELD, MuteReason.SUPPRESSED)
        assert now_wall <= why.until_wall + SLACK_S, "it is hidden for longer than was said"
        outage = incident.course.outage if incident.course else None
        if outage and incident.grouped is None and incident.timeline[-1].at_wall == now_wall:
            return  # its outage has just begun, and is grouped or alerted by the next pass
        if why.why is MuteReason.SUPPRESSED:
            assert incident.grouped is not None
            assert now_wall <= incident.grouped.since_wall + HIDE_S + SLACK_S
            root = self.book.state.incidents[why.root]
            assert root.service in dependencies_of(CONFIG, incident.service), (
                "folded into what it does not need"
            )
            if root.is_open and root.muted is not None:  # it has just been found to be explained itself
                assert root.muted.why is MuteReason.HELD or root.timeline[-1].at_wall >= now_wall - SLACK_S
        elif incident.grouped is None:
            assert now_wall - incident.opened_wall <= HOLD_S + SLACK_S

    def notified(self, incident: Incident) -> list[NoticeKind]:
        """Its delivered notifications, in order."""
        items = self.book.state.notifications.values()
        mine = sorted((one for one in items if one.incident == incident.number), key=lambda one: one.order)
        return [one.kind for one in mine]


@pytest.mark.slow
@given(stories)
@effort(max_examples=60, deadline=None)
def test_an_incident_is_grouped_or_notified_in_time(story: list[tuple[int, str, Opinion]]) -> None:
    """This holds at every step; after a long time without changes every open incident has been notified."""
    world = Story()
    world.step()
    for wait, name, opinion in story:
        for _ in range(wait):
            world.step()
        world.see(name, opinion)
    for _ in range(int((HIDE_S + 2 * HOLD_S + 3.0) / STEP_S)):
        world.step()
    for incident in world.book.state.incidents.values():
        assert not incident.is_open or world.notified(incident), "nobody has ever heard of it"


@given(stories)
@effort(max_examples=40, deadline=None)
def test_a_pass_that_was_recorded_is_not_proposed_again(story: list[tuple[int, str, Opinion]]) -> None:
    """Two passes at the same instant settle all holding and grouping."""
    world = Story()
    for wait, name, opinion in story:
        for _ in range(wait):
            world.step()
        world.see(name, opinion)
    world.step()
    world.boot -= STEP_S
    world.step()
    now = instant(world.boot - STEP_S)
    third = decide(world.book.state, CONFIG, world.peer_view, now)
    assert all(type(command).__name__ != "Mute" for command in third)
