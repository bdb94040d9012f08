"""The incidents that a peer keeps without a majority, and what it reads from the ledger's messages."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL, down, instant, view
from support.core.records import facts, in_digest, incident, item, ledger, problem, record

from watchtower.core.alerting.context import Context
from watchtower.core.model import (
    Arrival,
    Course,
    Evidence,
    Grouped,
    Level,
    NoticeKind,
    Notification,
    Opinion,
    PeerRow,
    Severity,
    Stage,
    State,
    Step,
    Vote,
)
from watchtower.core.quorum_loss.incidents import DueStep, LedgerAlerts, LocalIncidents, is_outage
from watchtower.core.records.prometheus import Alert
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import (
    OwnVotes,
)

FILE = """
notify: {chat: "json://chat.test", boss: "json://boss.test", dba: "json://dba.test"}
escalation:
  steps: [{notify: chat}, {after: 60s, notify: boss}]
  hasty: [{notify: chat}, {after: 1s, notify: boss}]
  office: [{notify: dba}, {after: 60s, notify: boss}]
routes:
  - {match: {service: wiki}, notify: office, active: [13:47-18:00 UTC], continue: true}  # from time 20
  - {notify: chat}
services:
  web: {url: "http://web.test", alert: steps}
  pay: {url: "http://pay.test", alert: hasty}
  wiki: {url: "http://wiki.test"}
  db: {url: "http://db.test", alert: dba}
  shop: {url: "http://shop.test", needs: [db]}
"""
POSTED = "alert/Disk/1"
WARNING = Alert(
    labels={"alertname": "Disk", "severity": "warning"},
    starts_wall=WALL,
    received_wall=WALL,
    ends_wall=WALL + 999,
)


@cache
def founded() -> Alerter:
    with TemporaryDirectory() as folder:
        return Alerter(Path(folder), FILE)


class Peer:
    """Peer a, which has started at time 0 with a ledger that has these fields."""

    def __init__(self, **fields: Any) -> None:
        self.local, self.state, self.own = (
            LocalIncidents(),
            replace(founded().book.state, **fields),
            OwnVotes(),
        )

    def sees(
        self, boot: float, failing: str = "", *, up: str = "", suspects: str = "", warned: str = ""
    ) -> list[str]:
        """Advance with these votes, each a list of words. Return what is due."""
        votes = dict.fromkeys(failing.split(), down())
        self.own = OwnVotes(
            down=votes,
            up=frozenset(up.split()),
            suspects=frozenset(suspects.split()),
            warned=dict.fromkeys(warned.split(), Vote(opinion=Opinion.DEGRADED)),
        )
        self.local.advance(
            Context(self.state, founded().settings, view(started_boot=0), instant(boot)), self.own
        )
        return self.due()

    def due(self, **alerted_wall: float) -> list[str]:
        return [named(step) for step in self.local.due(self.own, alerted_wall)]


def named(due: DueStep) -> str:
    return f"{due.incident.service} {due.channel} {due.step}"


def knowing(state: State) -> Peer:
    return Peer(
        incidents=state.incidents,
        services=state.services,
        notifications=state.notifications,
        last_incident=state.last_incident,
    )


@pytest.mark.parametrize(
    ("subject", "levels"), [("web", {Level.DOWN}), (POSTED, {Level.DOWN, Level.DEGRADED})]
)
def test_what_counts_as_an_outage(subject: str, levels: set[Level]) -> None:
    assert {level for level in Level if is_outage(subject, level)} == levels


def test_nothing_is_known_before_the_first_step() -> None:
    local = LocalIncidents()
    assert (local.opened("web"), local.changed_wall("web"), local.missed) == (None, 0, [])
    assert not list(local.due(OwnVotes(down={"web": down()}), {}))
    assert not local.mutes_due_alert(["web"])
    assert not local.has_outage("web")


def test_an_incident_opens_at_once_and_lasts_until_the_service_is_seen_up() -> None:
    peer = Peer()
    assert peer.sees(5, "web") == ["web chat 0"]
    opened = peer.local.opened("web")
    assert (opened.level, opened.reason, opened.since_wall) == (Level.DOWN, "refused", WALL)
    assert peer.sees(6) == []
    assert (peer.local.has_outage("web"), peer.local.changed_wall("web")) == (True, WALL + 5)
    peer.sees(7, up="web")
    assert (peer.local.has_outage("web"), peer.local.changed_wall("web")) == (False, WALL + 7)
    peer.sees(8, "web")
    assert peer.local.opened("web").number == 2


@pytest.mark.parametrize(("closed_wall", "changed_wall"), [(0, 10), (20, 20)])
def test_an_unchanged_incident_has_the_ledgers_time(closed_wall: float, changed_wall: float) -> None:
    peer = knowing(ledger(item(), closed_wall=closed_wall))
    peer.sees(0)
    assert peer.local.changed_wall("web") == changed_wall


def test_news_from_the_ledger_replace_the_private_incidents() -> None:
    peer = Peer()
    peer.sees(0, "web")
    peer.state = replace(peer.state, incidents={})
    peer.sees(1)
    assert (peer.local.has_outage("web"), peer.local.changed_wall("web")) == (False, WALL)


def test_messages_can_show_an_outage_until_the_next_loss() -> None:
    peer = Peer()
    peer.sees(0, "web")
    assert peer.local.shown_state(peer.state, peer.own).open_incident("web")
    peer.sees(1, up="web")
    peer.local = LocalIncidents(peer.local.outages)
    assert peer.local.outages.latest("web").closed_wall == WALL + 1
    peer.sees(2)
    assert peer.local.outages.latest("web") is None


@pytest.mark.parametrize("between", ["up", "warned"])
def test_a_flapping_service_stays_open_until_it_has_settled(between: str) -> None:
    peer = Peer()
    for boot in range(0, 20, 2):
        peer.sees(boot, "web")
        peer.sees(boot + 1, **{between: "web"})
    assert peer.local.opened("web").is_flapping
    peer.sees(999, up="web")
    assert not peer.local.has_outage("web")


def in_outage(alerted_wall: float) -> Peer:
    return continuing(
        item(notice=facts(outage=1), created_wall=alerted_wall), course=Course(outage=problem(1))
    )


ESCALATED = ["web chat 0", "web boss 1"]


def test_an_escalation_counts_from_when_the_alert_was_due() -> None:
    peer = Peer()
    assert peer.sees(10, "web") == peer.sees(69, "web") == ["web chat 0"]
    assert peer.sees(70, "web") == ESCALATED


@pytest.mark.parametrize(("age_s", "due"), [(59, ["web chat 0"]), (60, ESCALATED)])
def test_an_escalation_counts_from_an_alert_of_the_ledger_or_another_peer(age_s: int, due: list[str]) -> None:
    assert in_outage(WALL).sees(age_s, "web") == due
    peer = Peer()
    peer.sees(age_s, "web")
    assert peer.due(web=WALL) == due


def test_even_the_shortest_step_waits() -> None:
    assert Peer().sees(0, "pay") == ["pay chat 0"]


def test_an_alert_dated_in_the_future_counts_from_the_status() -> None:
    """A status is dated a second back, so that it counts at once."""
    peer = in_outage(WALL + 9_999)
    assert peer.sees(1, "web") == peer.sees(59.5, "web") == ["web chat 0"]
    assert peer.sees(60, "web") == ESCALATED


FIRST = item(service="wiki", created_wall=WALL)
DELAYED = item("o", order=2, service="wiki", channel="dba", created_wall=WALL + 30)


@pytest.mark.parametrize(("items", "due_boot"), [([], 80), ([FIRST, DELAYED], 90)])
def test_the_steps_of_a_later_route_count_from_its_start_or_its_alert(
    items: list[Notification], due_boot: int
) -> None:
    peer = knowing(ledger(*items))
    peer.sees(0, "wiki")
    assert "wiki boss 1" not in peer.sees(due_boot - 1, "wiki")
    assert "wiki boss 1" in peer.sees(due_boot, "wiki")


def test_a_posted_warning_is_due_after_what_is_critical() -> None:
    peer = Peer(alerts={POSTED: WARNING})
    assert peer.sees(0, f"{POSTED} web") == ["web chat 0", f"{POSTED} chat 0"]
    assert peer.local.opened(POSTED).level is Level.DEGRADED


@pytest.mark.parametrize(
    ("up", "alerts", "changed_wall"), [("", {}, WALL), (POSTED, {POSTED: WARNING}, WALL + 1), (POSTED, {}, 0)]
)
def test_a_posted_alert_is_forgotten_once_it_is_closed_and_gone(
    up: str, alerts: dict[str, Alert], changed_wall: float
) -> None:
    peer = Peer(alerts={POSTED: WARNING})
    peer.sees(0, f"{POSTED} web")
    peer.state = replace(peer.state, alerts=alerts)
    peer.sees(1, up=f"{up} web")
    assert (peer.local.changed_wall(POSTED), peer.local.changed_wall("web")) == (changed_wall, WALL + 1)


def test_ended_outages_take_no_memory() -> None:
    peer = Peer(alerts={POSTED: WARNING})
    peer.sees(0, f"{POSTED} shop", suspects="db")
    assert not peer.local._state.notifications
    peer.state = replace(peer.state, alerts={})
    peer.sees(12, up=f"{POSTED} shop", suspects="db")
    kept = peer.local._state
    assert (kept.incidents, kept.notifications, list(kept.services)) == ({}, {}, ["shop"])


def test_closing_an_incident_of_the_ledger_queues_no_recovery() -> None:
    peer = knowing(ledger(item()))
    peer.sees(0, "web")
    peer.sees(12, up="web")
    assert not peer.local.has_outage("web")
    assert peer.local._state.notifications == peer.state.notifications


def test_an_incident_stays_muted_while_this_peer_has_no_vote_on_it() -> None:
    peer = Peer()
    peer.sees(0, "shop")
    peer.sees(99, up="db")
    assert peer.local.opened("shop").muted


def test_a_cause_mutes_its_dependent_only_while_this_peer_sees_it_failing() -> None:
    peer = Peer()
    assert peer.sees(0, "db shop") == peer.sees(1, "db shop") == ["db dba 0"]
    assert (peer.local.mutes_due_alert(["db"]), peer.local.mutes_due_alert(["web"])) == (True, False)
    peer.sees(2, "shop")
    assert peer.sees(15, "shop") == ["shop chat 0"]
    assert peer.local.changed_wall("shop") == WALL + 15


@pytest.mark.parametrize(
    ("up", "suspects", "due"),
    [("db", "", ["shop chat 0"]), ("", "", []), ("db", "db", []), ("db", "shop", [])],
)
def test_an_alert_waits_while_a_probe_may_still_show_a_cause(up: str, suspects: str, due: list[str]) -> None:
    peer = Peer()
    assert peer.sees(0, "shop", up=up, suspects=suspects) == []
    assert peer.sees(1, "shop", up=up, suspects=suspects) == due


def test_an_outage_that_ends_while_it_waits_for_a_cause_is_missed() -> None:
    peer = Peer()
    peer.sees(0, "shop", suspects="db")
    peer.sees(12, up="shop", suspects="db")
    assert [named(step) for step in peer.local.missed] == ["shop chat 0"]


@pytest.mark.parametrize(
    ("evidence", "vote", "has_seen"),
    [
        ({"a": "down", "b": "up"}, None, True),
        ({"a": "degraded", "b": "up"}, None, True),
        ({"a": "up", "b": "down"}, None, False),
        ({"a": "up", "b": "down"}, down(), True),
        ({"a": "up", "b": "down"}, Vote(opinion=Opinion.UP, suspect=True), True),
        ({"a": "unknown", "b": "down"}, None, False),
        ({"b": "down", "c": "unknown"}, None, True),
        ({"b": "down", "c": "up"}, None, False),
        ({}, None, False),
    ],
)
def test_the_ledger_shows_whether_this_peer_has_seen_the_failure(
    evidence: dict[str, str], vote: Vote | None, *, has_seen: bool
) -> None:
    known = incident(
        evidence=tuple(Evidence(peer=peer, opinion=Opinion(evidence[peer])) for peer in evidence)
    )
    state = State(peers={"a": PeerRow(votes={"web": vote} if vote else {})})
    assert LocalIncidents().has_seen_failing(known, state, "a") is has_seen


@pytest.mark.parametrize(("subject", "has_seen"), [("web", True), (POSTED, True), ("db", False)])
def test_its_own_probes_and_posted_alerts_need_no_evidence(subject: str, *, has_seen: bool) -> None:
    peer = Peer()
    peer.sees(0, "web")
    assert peer.local.has_seen_failing(incident(service=subject), peer.state, "a") is has_seen


# ---- the ledger's messages


def index(*items: Notification, closed_wall: float = 0.0) -> LedgerAlerts:
    """A peer has resolved the alert with the id "replaced"."""
    return LedgerAlerts(ledger(*items, closed_wall=closed_wall), {"replaced"})


def end(**fields: Any) -> Notification:
    return item("end", kind=NoticeKind.RESOLVED, **fields)


COVERED = {
    "an alert": ([item()], [0]),
    "in a digest": (in_digest(item()), [0]),
    "on the fallback": ([item(channel="mail", notice=facts(instead_of="chat"))], [0]),
    "an escalation": ([item("o", kind=NoticeKind.ESCALATION, notice=facts(step=1)), item()], [0, 1]),
    "a reminder": ([item(kind=NoticeKind.REMINDER, notice=facts(step=1))], [0]),
    "degraded": ([item(notice=facts(Level.DEGRADED))], []),
    "before a recovery for a program": ([item(), end(order=2)], []),
    "in flight": ([item(stage=Stage.CLAIMED)], []),
    "perhaps delivered": ([item(stage=Stage.PENDING, arrival=Arrival.MAYBE)], []),
    "replaced": ([item("replaced")], []),
    "about the cluster": ([item(service=CLUSTER_SUBJECT)], []),
}


@pytest.mark.parametrize(("items", "steps"), COVERED.values(), ids=COVERED)
def test_which_steps_the_ledger_has_delivered(items: list[Notification], steps: list[int]) -> None:
    sent = index(*items)
    assert [step for step in range(3) if sent.covers(DueStep(incident(), "chat", step))] == steps
    assert sent.incidents == ({1} if steps else set())
    assert not index(*items, closed_wall=50).incidents


@pytest.mark.parametrize(
    ("sent", "level", "course", "is_covered"),
    [
        (item(service=POSTED, notice=facts(Level.DEGRADED)), Level.DEGRADED, Course(warning=problem()), True),
        (item(notice=facts(outage=1)), Level.DOWN, Course(outage=problem(1)), True),
        (item(notice=facts(outage=1)), Level.DOWN, Course(outage=problem(1, rings=1)), False),
        (item(notice=facts(outage=1)), Level.DOWN, Course(outage=problem(2)), False),
    ],
    ids=["a posted warning", "the outage", "a ring", "the next outage"],
)
def test_an_alert_of_the_ledger_covers_only_its_own_problem(sent, level, course, is_covered) -> None:
    assert index(sent).covers(DueStep(incident(level=level, course=course), "chat", 0)) is is_covered


def test_the_time_of_the_last_alert_that_has_arrived() -> None:
    sent = index(
        item("o", created_wall=10),
        *in_digest(item(created_wall=20)),
        item("p", created_wall=30, stage=Stage.CLAIMED),
    )
    assert (sent.sent_wall("web", "chat"), sent.sent_wall("web", "mail")) == (20, 0)


@pytest.mark.parametrize(
    ("message", "has_taken_over"),
    [
        (item(), True),
        (item(channel="mail"), False),
        (item(stage=Stage.CLAIMED), False),
        (end(notice=facts(at_wall=101)), True),
        (end(notice=facts(at_wall=100)), False),
        (end(notice=facts(at_wall=101), stage=Stage.CLAIMED), False),
    ],
)
def test_the_ledger_takes_over_with_an_alert_or_a_later_recovery(
    message: Notification, *, has_taken_over: bool
) -> None:
    assert index(*in_digest(message)).has_taken_over("web", record()) is has_taken_over


PAGE, EXTRA = item(notice=facts(page="page")), item("extra", notice=facts(page="page--2"))


@pytest.mark.parametrize(("key", "has_page"), [("page", True), ("page--2", True), ("other", False)])
def test_the_pages_of_the_open_incident(key: str, *, has_page: bool) -> None:
    assert index(PAGE, EXTRA).has_page("web", record(key=key)) is has_page


def test_an_open_incident_has_unended_alerts_on_each_page() -> None:
    assert list(index(PAGE).unended()) == [("chat", "page", [PAGE])]
    member, digest = in_digest(EXTRA)
    assert list(index(PAGE, member, digest).unended()) == [
        ("chat", "page", [PAGE]),
        ("chat", "page--2", [member]),
    ]


@pytest.mark.parametrize(
    ("recovery", "pages"),
    [
        (end(), []),
        (end(stage=Stage.PENDING), ["page"]),
        (end(stage=Stage.PENDING, notice=EXTRA.notice), ["page--2"]),
        (end(stage=Stage.PENDING, incident=2), []),
    ],
)
def test_a_closed_incident_has_unended_alerts_while_their_recovery_waits(
    recovery: Notification, pages: list[str]
) -> None:
    assert [
        page for _, page, _ in index(PAGE, EXTRA, *in_digest(recovery), closed_wall=50).unended()
    ] == pages


def continuing(*items: Notification, **fields: Any) -> Peer:
    """A peer whose ledger has these notifications, and an incident of web with these fields."""
    return knowing(replace(ledger(*items or [item()]), incidents={1: incident(**fields)}))


WARNED = {
    "level": Level.DEGRADED,
    "severity": Severity.WARNING,
    "timeline": (Step(at_wall=10, level=Level.DEGRADED, reason=""),),
}


def test_an_outage_that_awaits_its_end_goes_on_waiting() -> None:
    peer = continuing(course=Course(outage=problem(1, well_wall=WALL, ends_wall=WALL + 30)))
    peer.sees(0)
    assert (peer.local.has_outage("web"), peer.local.opened("web").awaits_end) == (True, True)


def test_the_alert_of_an_ended_outage_does_not_advance_the_escalation_of_the_next() -> None:
    earlier = item(notice=facts(outage=1), created_wall=WALL - 500)
    peer = continuing(earlier, course=Course(warning=problem(), ended=(problem(1),)), **WARNED)
    assert peer.sees(0, "web") == ["web chat 0"]


def test_an_outage_does_not_inherit_the_grouping_of_its_warning() -> None:
    peer = continuing(grouped=Grouped(since_wall=20, root=9), course=Course(warning=problem()), **WARNED)
    peer.sees(0, "web")
    assert (peer.local.opened("web").level, peer.local.opened("web").grouped) == (Level.DOWN, None)


@pytest.mark.parametrize(
    ("levels", "created_wall", "has_taken_over"),
    [([Level.DEGRADED], 100, False), ([Level.DEGRADED], 101, True), ([Level.DOWN, Level.DEGRADED], 50, True)],
)
def test_only_a_later_warning_takes_over_an_unconfirmed_alert(levels, created_wall, has_taken_over) -> None:
    items = (item(level, notice=facts(level), created_wall=created_wall) for level in levels)
    assert LedgerAlerts(ledger(*items), set()).has_taken_over("web", record()) is has_taken_over


@pytest.mark.parametrize(
    ("outage", "is_pruned", "sent_wall"), [(UNSET, False, 50), (1, False, 0), (2, False, 50), (1, True, 0)]
)
def test_the_latest_alerts_are_those_of_the_warning_and_the_open_outage(outage, is_pruned, sent_wall) -> None:
    known = {} if is_pruned else {1: incident(course=Course(outage=problem(2), ended=(problem(1),)))}
    state = replace(ledger(item(notice=facts(outage=outage), created_wall=50)), incidents=known)
    assert LedgerAlerts(state, set()).sent_wall("web", "chat") == sent_wall
