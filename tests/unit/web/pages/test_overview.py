"""The texts of the overview and their order. The layout is tested in a browser."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.web.fleet import break_redis, fail, fleet
from support.web.world import World, http_service, settings, world

from watchtower.core.formatting import duration
from watchtower.core.meanings import PeerTrouble
from watchtower.core.model import Level, Opinion
from watchtower.core.schema.parts import Need
from watchtower.core.status import Stall
from watchtower.web.api.status import status_doc
from watchtower.web.pages.headline import headline
from watchtower.web.pages.overview import Overview, notices, overview
from watchtower.web.pages.service_list import Filter


def _view(made: World, **query: str) -> Overview:
    return overview(status_doc(made.snap), 1.0, Filter.of(query))


def _say(made: World) -> tuple[str, str, str]:
    said = headline(status_doc(made.snap), made.snap.cluster.last_commit_age_s)
    return said.tone, said.text, said.detail


def test_all_up_and_nothing_watched() -> None:
    assert _say(world()) == ("up", "All systems operational", "All 3 services are up. 3 peers agree.")
    assert _say(world(http_service("shop", title="Shop")))[2] == "The only service is up. 3 peers agree."
    assert _say(World(settings()))[:2] == ("empty", "No services yet")
    assert _say(World(replace(settings(), paused=("shop",))))[:2] == ("muted", "All services are paused")


def test_the_worst_comes_first_and_a_single_one_is_named() -> None:
    made = world()
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2)
    made.judge("orders-db", Level.DEGRADED, "slow", degraded=2)
    assert _say(made) == ("down", "Shop is down, 1 degraded", "2 of 3 peers see it down")
    made.judge("nightly", Level.DOWN, "missing")
    assert _say(made)[:2] == ("down", "2 services are down, 1 degraded")


def test_a_failing_peer_is_called_a_peer() -> None:
    made = world()
    made.judge("peer/c", Level.DOWN, "no report for 20 s")
    assert _say(made)[1] == "Peer c is down"


def test_without_quorum_nothing_else_comes_first() -> None:
    """Even with a service down, the headline is the lost majority and its duration."""
    made = world()
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2)
    made.lose_quorum(age_s=134)
    tone, text, detail = _say(made)
    assert (tone, text) == ("blind", "Status unknown: no majority")
    assert "2 min 14 s old" in detail


@pytest.mark.parametrize(
    ("is_linked", "stall", "why"),
    [
        (False, None, "cannot reach a majority"),
        (True, None, "is connected to a majority, but there is no leader"),
        (True, Stall(reason="no reports arrive", for_s=20.0), "is connected to a majority, but no reports"),
    ],
)
def test_the_headline_blames_the_links_only_if_they_fail(
    is_linked: bool, stall: Stall | None, why: str
) -> None:
    """Slow disks leave them up."""
    snap = world().snap
    links = dict.fromkeys(snap.cluster.links, is_linked)
    cluster = replace(snap.cluster, links=links, leader="b" if stall else "", stall=stall)
    assert why in headline(status_doc(replace(snap, cluster=cluster)), 20.0).detail


def test_dissent_is_shown_although_the_verdict_is_up() -> None:
    made = world()
    made.vote("c", "shop", Opinion.DOWN, "connection refused")
    view = _view(made)
    assert [(one.service and one.service.name, one.is_disputed) for one in view.problems] == [("shop", True)]
    assert view.headline.tone == "up"
    assert "from a minority of the peers" in view.headline.detail


def test_a_cause_has_one_card_with_what_it_affects() -> None:
    view = _view(break_redis(fleet(20)))
    assert [(one.service and one.service.name, one.affects) for one in view.problems] == [
        ("redis", "login, shop")
    ]
    group = view.services.groups[0]
    assert (group.total, group.up, group.above, len(group.services)) == (7, 4, 3, 4)
    assert not view.has_peer_trouble


@given(st.lists(st.tuples(st.sampled_from(Level), st.booleans(), st.sets(st.integers(0, 5))), max_size=25))
def test_every_service_is_shown_exactly_once(rows: list[tuple[Level, bool, set[int]]]) -> None:
    services = [
        http_service(f"s{at}", needs=tuple(Need(names=(f"s{one}",), at_least=1) for one in needs if one < at))
        for at, (_, _, needs) in enumerate(rows)
    ]
    made = World(settings(*services))
    for at, (level, has_incident, _) in enumerate(rows):
        made.judge(f"s{at}", level, "why")
        if has_incident:
            made.open(f"s{at}", at + 1)
    assert sorted(_view(made).names) == sorted(service.name for service in services)


def test_the_pages_together_have_every_service_once() -> None:
    made = fleet(250)
    for name in list(made.snap.settings.services)[100:120]:
        fail(made, name, "timeout")
    views = [_view(made, page=page) for page in "123"]
    assert (len(views[0].problems), views[0].more) == (8, "12 open")
    assert [len(view.names) for view in views] == [108, 108, 50]
    assert len({name for view in views for name in view.names}) == 250
    assert [_view(made, page=page).services.page for page in ("0", "x", "-1", "99")] == [1, 1, 1, 3]


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ({"q": " SHOP "}, ["shop", "shop-10", "shop-19"]),
        ({"q": "shop platform"}, ["shop-10"]),
        ({"q": "hunter2"}, []),
        ({"state": "failing"}, ["redis", "login", "shop"]),
        ({"state": "degraded"}, ["shop"]),
        ({"group": "storefront", "label": "team=team-0"}, ["redis", "payments"]),
        ({"label": "team=team"}, []),
    ],
)
def test_search_and_filters(query: dict[str, str], names: list[str]) -> None:
    groups = _view(break_redis(fleet(20)), **query).services.groups
    assert [doc.name for group in groups for doc in group.services] == names


def test_every_incident_has_one_place() -> None:
    made = world()
    for number, subject in enumerate(("shop", "peer/c", "cluster", "drill/chat"), 1):
        made.open(subject, number)
    view = _view(made)
    assert sorted(one.incident.number for one in view.problems if one.incident) == [1, 2, 3]
    assert not view.has_peer_trouble
    assert [card.peer.name for card in view.peers if card.is_troubled] == ["c"]
    assert [one.number for one in view.drills] == [4]


@pytest.mark.parametrize(
    ("trouble", "shown"), [(PeerTrouble.STORAGE, "any words"), (PeerTrouble.UPLINK, "unhealthy: any words")]
)
def test_a_peer_is_called_unhealthy_by_its_stored_trouble(trouble: PeerTrouble, shown: str) -> None:
    made = world()
    row = replace(made.snap.state.row("c"), unhealthy_reason="any words", stored_trouble=trouble)
    made.turn(state=replace(made.snap.state, peers={**made.snap.state.peers, "c": row}))
    healthy, _, troubled = _view(made).peers
    assert (healthy.trouble, troubled.trouble) == ("", shown)
    assert msgspec.to_builtins(troubled.peer).keys() == msgspec.to_builtins(healthy.peer).keys()


def test_drift_an_unhealthy_peer_and_a_refused_reload_are_noticed() -> None:
    made = world()
    assert notices(status_doc(made.snap)) == []
    row = replace(made.snap.state.row("c"), config_hash="other")
    state = replace(made.snap.state, peers={**made.snap.state.peers, "c": row})
    made.turn(
        state=state,
        unhealthy_reason="cannot reach 1.1.1.1",
        reload_error="line 3: unknown key",
        ready_reason="",
    )
    said = " ".join(notices(status_doc(made.snap)))
    for piece in ("Peer c runs a configuration that differs", "cannot reach 1.1.1.1", "line 3: unknown key"):
        assert piece in said


def test_a_peer_without_a_vote_is_never_shown_as_fine() -> None:
    made = world()
    made.lose_quorum()
    moods = [card.level for card in _view(made).peers]
    assert moods == ["up", "degraded", "degraded"]


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(-3, "0 s"), (0.4, "0 s"), (59.9, "59 s"), (60, "1 min"), (192, "3 min 12 s"), (3605, "1 h"),
     (7260, "2 h 1 min"), (187_200, "2 d 4 h")],
)  # fmt: skip
def test_a_duration_has_two_neighbouring_units(seconds: float, text: str) -> None:
    assert duration(seconds) == text
