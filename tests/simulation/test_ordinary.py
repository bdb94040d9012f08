"""Ordinary days and their twins."""

from __future__ import annotations

import copy
from collections import Counter
from operator import attrgetter

import pytest
from msgspec.structs import replace
from simulation import audience, outcome, plans
from simulation.history import History, Published
from simulation.ordinary import drawing, file, twins
from simulation.receivers import OWN, Claim, Word, read
from simulation.rules.facts import Facts

from watchtower.core.settings import Alerting, Service

HEAD = "seed 1\npeers 3\nlevel ideal\nfeatures ordinary\ntimers default\n"


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.timeout(1_800)
def test_a_drawn_day_and_its_twin_keep_the_rules() -> None:
    assert outcome.run(drawing.draw_plan(0)).violations == []


def test_the_file_sets_no_timer() -> None:
    settings = audience.settings_of(drawing.draw_plan(0).shape)
    assert settings.alerting == Alerting()
    timers = attrgetter("interval_s", "timeout_s", "jitter", "confirm", "recover")
    for service in settings.watched:
        assert timers(service) == timers(Service(name="bare", target=service.target, voters=service.voters))


def test_days_have_every_behaviour_and_some_have_one_fault_of_a_peer() -> None:
    days = [drawing.draw_plan(seed) for seed in range(30)]
    lines = [fault for day in days for fault in day.faults]
    troubles = {(fault.who[0], bool(fault.much)) for fault in lines if fault.kind == "trouble"}
    lasting = {"expires", "slow", "errs", "refuses", "hangs", "alternates", "half", "third", "login"}
    lasting |= {"every-third", "twentieth"}
    assert troubles >= {(name, False) for name in lasting} | {
        ("slow", True),
        ("errs", True),
        ("refuses", True),
    }
    assert {fault.kind for fault in lines} >= {
        "acknowledge",
        "acknowledge-page",
        "silence",
        "maintenance",
        "certificate",
    }
    edits = {fault.who[0].partition(":")[0] for fault in lines if fault.kind == "edit"}
    assert edits == {"pause", "rename", "label", "limit"}
    faults = Counter(sum(fault.kind in drawing.PEER_FAULTS for fault in day.faults) for day in days)
    assert set(faults) == {0, 1}
    assert all(plans.parse(day.text()) == day for day in days)


@pytest.fixture(scope="module")
def edited() -> History:
    """Three services are down for long. One is paused meanwhile, and one renamed. Maintenance precedes it."""
    lines = "30 trouble errs shop blog wiki for 200\n80 edit pause:blog\n90 edit rename\n"
    lines = "10 maintenance shop for 10\n" + lines
    with outcome.simulated(plans.parse(f"{HEAD}lasts 240\n{lines}")) as (history, replay):
        assert outcome.violations(history, replay) == []
    return history


@pytest.mark.slow
def test_people_pause_and_rename_through_revisions(edited: History) -> None:
    assert edited.seconds[60].down == {"shop", "blog", file.OLD_NAME}
    assert edited.seconds[150].down == {"shop", file.NEW_NAME}
    ((since, until),) = edited.published["shop"].outages
    assert 30 < since < 50
    assert 230 < until < 250


@pytest.mark.slow
def test_twins_may_differ_only_while_a_change_is_detected(edited: History) -> None:
    def kinds(**changes: object) -> list[str]:
        twin = copy.copy(edited)
        vars(twin).update(changes)
        return [breach.kind for breach in twins.compare(Facts(twin), Facts(edited))]

    def publishing(**changes: object) -> dict[str, Published]:
        return edited.published | {"shop": replace(edited.published["shop"], **changes)}

    assert kinds() == []
    assert kinds(published=publishing(outages=((60.0, 260.0),), down_s=180)) == []
    assert kinds(published=publishing(outages=((5.0, 240.0),))) == ["public"]
    assert kinds(published=publishing(outages=())) == ["public"]
    assert kinds(published=publishing(down_s=0)) == ["uptime"]
    unpaged = [one for one in edited.deliveries if not (one.key and "shop" in read(one))]
    assert kinds(deliveries=unpaged) == ["page"]


@pytest.mark.slow
def test_a_service_behind_a_login_alerts_and_never_recovers() -> None:
    lines = "10 trouble login site1 for 2000\n500 trouble errs site1 for 100\n"
    with outcome.simulated(plans.parse(f"{HEAD}lasts 800\n{lines}")) as (history, replay):
        assert outcome.violations(history, replay) == []
    facts = Facts(history)
    assert [word for _, word in facts.statements("site1", "chat")] == [Word.DOWN, Word.DROPPED]
    assert 480 in facts.showing(OWN, ["chat"], Claim.WARNING)
