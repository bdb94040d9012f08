"""Private incidents are shown with this peer's evidence, and without private numbers."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.builders import WALL, Book, down, instant, view
from support.core.lone_peer import config
from support.core.records import incident

from watchtower.core.alerting.context import Context
from watchtower.core.meanings import VOTE_COUNT
from watchtower.core.model import Evidence, Incident, Level, Opinion, ServiceRow, State
from watchtower.core.quorum_loss.outages import SeenOutages, with_own_vote
from watchtower.core.status import OwnVotes

FAILING, NOTHING = OwnVotes(down={"web": down()}), OwnVotes()
LEDGER = State(last_incident=1)
CONTEXT = Context(LEDGER, config(), view(), instant(100))


def state(*incidents: Incident) -> State:
    return State(
        incidents={one.number: one for one in incidents},
        services={one.service: ServiceRow(incident=one.number, open=one.is_open) for one in incidents},
        last_incident=max((one.number for one in incidents), default=0),
    )


def following(*steps: tuple[State, OwnVotes]) -> SeenOutages:
    outages = SeenOutages()
    for private, own in steps:
        outages.follow(private, CONTEXT, own)
    return outages


@pytest.mark.parametrize(("number", "shown"), [(1, 1), (2, 0)])
def test_only_the_ledgers_numbers_are_kept(number: int, shown: int) -> None:
    closed = incident(number=3, service="db", closed_wall=20)
    outages = following((state(closed, incident(number=number)), NOTHING))
    assert (outages.latest("web"), outages.latest("db")) == (incident(number=shown), None)


def test_the_last_failure_outlasts_its_vote_and_its_outage() -> None:
    private, seen = state(incident()), with_own_vote(incident(), FAILING, config())
    outages = following((private, FAILING), (private, NOTHING))
    assert outages.latest("web") == seen
    outages.follow(state(), CONTEXT, NOTHING)
    assert outages.latest("web") == replace(seen, closed_wall=WALL + 100)
    outages.follow(private, CONTEXT, NOTHING)
    assert outages.latest("web") == incident()


def test_only_the_ends_of_services_are_kept() -> None:
    outages = following((state(incident(service="alert/x")), NOTHING), (state(), NOTHING))
    assert outages.latest("alert/x") is None


@pytest.mark.parametrize(
    ("one", "own", "keys"),
    [
        (incident(), FAILING, [1]),
        (incident(), NOTHING, []),
        (incident(is_flapping=True), NOTHING, []),
        (incident(level=Level.DEGRADED), NOTHING, [1]),
    ],
)
def test_what_this_peer_does_not_see_down_is_no_cause(one: Incident, own: OwnVotes, keys: list[int]) -> None:
    private = state(one)
    assert list(following((private, own), (private, own)).as_state(private, private, own).incidents) == keys


def test_the_state_has_history_ongoing_and_ended_outages_and_no_stale_votes() -> None:
    ledger = replace(Book().state, incidents={1: incident(closed_wall=20)}, last_incident=1)
    private = state(incident(number=3))
    outages = following((state(incident(number=2, service="db")), NOTHING), (private, FAILING))
    shown = outages.as_state(private, ledger, FAILING)
    assert shown.incidents == {**ledger.incidents, 3: outages.latest("web"), 4: outages.latest("db")}
    assert (shown.services, shown.last_incident, shown.peers) == (private.services, 3, {})


@pytest.mark.parametrize(
    ("seen_by", "peer", "finding", "shown"),
    [({}, "a", UNSET, UNSET), ({"web": "c"}, "c", "all_down", "all_down"), ({}, "a", "components:x", UNSET)],
)
def test_the_evidence_is_one_vote(seen_by: dict[str, str], peer: str, finding: Any, shown: Any) -> None:
    own = OwnVotes(down={"web": replace(down(), latency_ms=7, finding=finding)}, seen_by=seen_by)
    vote = Evidence(
        peer=peer, opinion=Opinion.DOWN, text="refused", latency_ms=7, finding=shown, stored_meaning=None
    )
    wanted = incident(reason="1 of 3 peers see it down", stored_meaning=VOTE_COUNT, evidence=(vote,))
    assert with_own_vote(incident(), own, config()) == wanted
