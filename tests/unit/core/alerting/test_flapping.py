"""A service that keeps failing is one problem, and a relapse that lasts rings. An interval is 30 s."""

from __future__ import annotations

import math
import re

import pytest
from msgspec.structs import replace
from support.core import records
from support.core.builders import WALL, service, settings
from support.core.day import BETWEEN, FILE, Day, alert, end, flapping

from watchtower.core import commands as c
from watchtower.core.alerting.flapping import rings_wall, wait_s
from watchtower.core.ledger import pruning
from watchtower.core.model import Acknowledgement, Level, Opinion, ProblemEnd, Signal, Vote
from watchtower.core.records.chaos import Run
from watchtower.notify.providers.webhook import webhook_body

RINGS = ["pager rings", "settled"]


@pytest.mark.parametrize(
    ("interval_s", "earlier", "expected_s"),
    [
        (30, [], 0),
        (30, [(-40, -31, 0)], 0),
        (30, [(-40, -30, 0)], 300),
        (30, [(-1_800, -1_700, 0), (-900, -800, 0)], 300),
        (30, [(-1_801, -1_700, 0), (-900, -800, 0)], 0),
        (30, [(-9_000, -1_800, 300)], 600),
        (30, [(-9_000, -1_801, 300)], 0),
        (30, [(-9_000, -100, 1_200)], 1_800),
        (2, [(-9, -2, 0)], 20),
        (2, [(-121, -100, 0), (-50, -40, 0)], 0),
        (3_600, [(-3_600, -3_000, 0), (-900, -800, 0)], 300),
    ],
)
def test_the_wait_after_earlier_outages(interval_s: float, earlier: list, expected_s: float) -> None:
    ends = [ProblemEnd(since_wall=since, at_wall=at, wait_s=waited_s) for since, at, waited_s in earlier]
    assert wait_s("web", 0.0, ends, settings(service("web", interval_s=interval_s))) == expected_s


@pytest.mark.parametrize(
    ("interval_s", "fields", "ack_wall", "expected_s"),
    [
        (30, {}, None, 120),
        (5, {}, None, 60),
        (600, {}, None, 240),
        (30, {"rings": 2}, None, 480),
        (5, {"rings": 5_000}, None, 900),
        (30, {}, -1, 120),
        (30, {}, 1, math.inf),
        (30, {"failures": 1}, None, math.inf),
        (30, {"has_rung": True}, None, math.inf),
        (30, {"well_wall": 9.0}, None, math.inf),
    ],
)
def test_when_a_relapse_rings(interval_s: float, fields: dict, ack_wall, expected_s: float) -> None:
    problem = replace(records.problem(1), **{"failed_wall": 0.0, "failures": 2, **fields})
    ack = ack_wall and Acknowledgement(by="ops", note="", at_wall=ack_wall)
    config = settings(service("web", interval_s=interval_s))
    assert rings_wall(records.incident(ack=ack), problem, config, 0.0) == expected_s


@pytest.mark.slow
@BETWEEN
def test_it_keeps_its_page_and_acknowledgement(well: str) -> None:
    day = flapping(well)
    assert "its end will be reported after 5 min without a failure" in day.last().summary
    day.acknowledge("shop")
    news = [kind for _ in range(10) for kind in day.be("down", 60) + day.be(well, 70)]
    assert news == ["flapping"]
    assert day.incident("shop").level is (Level.UP if well == "up" else Level.DEGRADED)
    assert day.be(well, 225) == []
    assert day.be(well, 10) == end(well)


@pytest.mark.slow
@BETWEEN
def test_the_third_outage_waits_and_the_next_twice_as_long(well: str) -> None:
    day = Day(FILE + "alerting: {repeat: never}")
    day.be(well, 5)
    for gap_s in (600, 100):
        assert day.be("down", 10) + day.be(well, gap_s) == alert(well) + end(well)
    for its_wait_s in (300, 600):
        assert day.be("down", 10) + day.be(well, its_wait_s - 5) == alert(well)
        assert day.be(well, 100) == end(well)


@pytest.mark.slow
@BETWEEN
def test_the_escalation_runs_only_while_the_service_fails(well: str) -> None:
    day = flapping(well)
    assert [kind for _ in range(3) for kind in day.be("down", 90) + day.be(well, 35)] == ["flapping"]
    assert day.be("down", 30) == ["standby rings"]


@pytest.mark.slow
@BETWEEN
@pytest.mark.parametrize("is_acknowledged", [True, False], ids=["acknowledged", "only at the pager"])
def test_each_relapse_that_lasts_rings(well: str, is_acknowledged: bool) -> None:
    day = flapping(well, FILE.replace(", {after: 5m, notify: standby}", "") + "alerting: {repeat: never}")
    for lasting_s, note in ((120, ["flapping"]), (240, []), (480, [])):
        if is_acknowledged:
            day.acknowledge("shop")
        assert day.be(well, 60) + day.be("down", lasting_s - 5) == note
        assert day.be("down", 10) == RINGS
        assert day.incident("shop").ack is None
    assert day.last().subject.startswith("[SETTLED] shop DOWN again for 8 min (HTTP 503)")
    day.be(well, 305)
    assert day.pages == set()


@pytest.mark.slow
def test_a_ring_starts_the_escalation_again() -> None:
    day = flapping("up")
    assert day.be("down", 125) == ["flapping", *RINGS]
    assert day.be("down", 285) == []
    assert day.be("down", 15) == ["standby rings"]


@pytest.mark.slow
@pytest.mark.parametrize("is_again", [False, True])
def test_a_relapse_does_not_ring_for_who_has_acknowledged_it(is_again: bool) -> None:
    day = flapping("up")
    if is_again:
        day.acknowledge("shop")
    day.be("down", 20)
    assert ("Acknowledge it again" in day.last().summary) is is_again
    assert not day.last().outline.is_acknowledged
    day.acknowledge("shop")
    assert day.be("down", 600) == []
    assert day.be("up", 20) + day.be("down", 125) == RINGS


@pytest.mark.slow
def test_a_death_rings_although_the_ledger_has_missed_the_repair_before_it() -> None:
    day = flapping("up")
    day.be("down", 20)
    day.acknowledge("shop")
    day.now_s += 200
    day.view = replace(day.view, resumed_boot=day.now_s)
    assert day.be("down", 125) == RINGS


def test_the_wait_counts_from_a_recovery_that_the_ledger_has_missed() -> None:
    day = flapping("up")
    day.be("down", 20)
    day.votes_of = {"a": {"shop": Vote(opinion=Opinion.UP, since_wall=WALL + day.now_s)}}
    day.now_s += 280
    day.view = replace(day.view, resumed_boot=day.now_s)
    assert day.be("up", 15) == []
    assert day.be("up", 10) == end("up")


@pytest.mark.slow
def test_a_death_rings_after_an_acknowledgement_by_a_clock_that_is_ahead() -> None:
    day = flapping("up")
    ack = Acknowledgement(by="ops", note="", at_wall=WALL + 3_600)
    day.book.must("a", c.Acknowledge(incident=2, ack=ack, by="ops", at_wall=ack.at_wall))
    assert day.be("down", 125) == ["flapping", *RINGS]


@pytest.mark.slow
def test_a_death_rings_although_only_one_peer_can_still_judge_it() -> None:
    day = flapping("up")
    day.acknowledge("shop")
    day.be("down", 30)
    day.votes_of = {peer: {"shop": Vote(opinion=Opinion.UNKNOWN)} for peer in "bc"}
    assert "settled" in [message.kind for message in day.until(day.now_s + 100).messages("pager")]


@pytest.mark.slow
def test_a_relapse_under_a_silence_rings_once_it_has_lasted_after_that() -> None:
    day = flapping("up")
    day.silence(150)
    assert day.be("down", 145) == []
    assert day.be("down", 120) == ["flapping"]
    assert day.be("down", 10) == RINGS
    assert day.be("down", 290) == []
    assert day.be("down", 10) == ["standby rings"]


@pytest.mark.slow
def test_failures_under_a_silence_keep_an_open_page_open() -> None:
    day = flapping("up")
    day.silence(3_600)
    assert [kind for _ in range(3) for kind in day.be("down", 10) + day.be("up", 200)] == []
    assert day.be("up", 105) == end("up")


@BETWEEN
def test_outages_under_a_silence_count_for_nothing_and_date_no_later_one(well: str) -> None:
    day = Day()
    day.be(well, 5)
    day.silence(80)
    assert [kind for _ in range(4) for kind in day.be("down", 10) + day.be(well, 10)] == []
    assert day.be(well, 5) == []
    began_wall = WALL + day.now_s
    assert day.be("down", 10) == alert(well)
    assert day.last().outage_since_wall == began_wall
    assert day.be(well, 35) == end(well)


def test_outages_that_end_within_the_wait_of_their_group_count_for_nothing() -> None:
    day = Day(FILE.replace("notify: on-call}", "notify: on-call, group_by: [team], group_wait: 30s}"))
    assert [kind for _ in range(4) for kind in day.be("down", 10) + day.be("up", 20)] + day.be("up", 60) == []


def test_the_outages_of_an_experiment_do_not_count() -> None:
    day = Day()
    day.book.state = replace(day.book.state, runs=(Run(id="r", experiment="own", deadline_s=900),))
    for _ in range(3):
        assert day.be("down", 5) + day.be("up", 5) == alert("up") + end("up")
    day.book.state = replace(day.book.state, runs=())
    assert day.be("down", 5) + day.be("up", 5) == alert("up") + end("up")


@pytest.mark.parametrize(("flap", "ends"), [("{high: 100%}", 3), ("{window: 10, high: 50%, low: 20%}", 1)])
def test_the_file_can_turn_it_off(flap: str, ends: int) -> None:
    day = Day(f"{FILE}alerting: {{flap: {flap}}}")
    assert [kind for _ in range(3) for kind in day.be("down", 5) + day.be("up", 5)].count("resolved") == ends


def test_turning_it_off_ends_a_wait() -> None:
    day = flapping("up")
    day.load(FILE + "alerting: {flap: {high: 100%}}")
    assert day.be("up", 5) == end("up")


def test_a_pause_forgets_no_outage() -> None:
    day = Day()
    for _ in range(2):
        assert day.be("down", 5) + day.be("up", 40) == alert("up") + end("up")
    day.load(FILE.replace("shop: {url", "shop: {enabled: false, url"))
    day.be("up", 20)
    day.load(FILE)
    assert day.be("down", 5) + day.be("up", 40) == alert("up")


def test_a_flapping_cause_that_is_up_mutes_nothing() -> None:
    day = Day()
    for _ in range(3):
        day.be("down", 10, "db")
        day.be("up", 10, "db")
    assert day.incident("db").is_open
    assert day.be("down", 10, "app") == ["firing", "pager rings"]


@pytest.mark.slow
@pytest.mark.parametrize("is_for_warning", [False, True])
def test_the_acknowledgement_of_a_warning_during_the_wait_covers_no_failure(is_for_warning: bool) -> None:
    day = flapping("up")
    if not is_for_warning:
        day.acknowledge("shop")
    assert day.be("cert", 20) == ["firing"]
    if is_for_warning:
        day.acknowledge("shop")
    news = [kind for _ in range(4) for kind in day.be("down", 100) + day.be("cert", 20)]
    assert ("standby rings" in news) is is_for_warning
    assert (day.incident("shop").ack is None) is is_for_warning


def test_an_acknowledged_outage_changes_nothing_about_the_flapping_warning_around_it() -> None:
    day = Day()
    for status in ("slow", "up") * 3:
        day.be(status, 10)
    day.acknowledge("shop")
    of_warning = day.incident("shop").ack
    day.be("down", 200)
    day.acknowledge("shop")
    assert day.be("slow", 40) == ["eased", "pager closes"]
    assert day.incident("shop").ack == of_warning


@pytest.mark.slow
@BETWEEN
def test_an_acknowledgement_ends_with_a_wait_that_passed_while_no_peer_ran(well: str) -> None:
    day = flapping(well)
    day.be("down", 130)
    day.acknowledge("shop")
    day.be(well, 20)
    day.now_s += 86_400
    assert "changed" in day.be("down", 10)
    assert day.incident("shop").ack is None
    assert "pager rings" in day.be("down", 240)


@pytest.mark.slow
@BETWEEN
def test_a_silence_or_a_pause_during_the_wait_leaves_no_page_open(well: str) -> None:
    day = flapping(well)
    day.silence(3_600)
    assert day.be(well, 285) == end(well)
    day = flapping(well)
    day.load(FILE.replace("shop: {url", "shop: {enabled: false, url"))
    assert day.be(well, 5) == ["pager closes", "resolved"]


@BETWEEN
def test_its_end_gives_the_time_that_the_service_was_down(well: str) -> None:
    day = flapping(well)
    day.be("down", 30)
    day.be(well, 305)
    assert re.search("after 4[01] s", day.last().subject)
    assert dict(day.last().facts)["Lasted"].endswith("s in total, in 2 failures")


# All subjects follow the one rule


def test_a_job_that_keeps_failing_is_one_problem() -> None:
    text = FILE.replace("services:\n", "services:\n  job: {heartbeat: 1h}\n")
    day, news = Day(text + "http: {ping_key: 7f3c91e05ab2d846c1f09e}"), []
    for signal in (Signal.FAIL, Signal.SUCCESS) * 5:
        day.book.must("a", c.Ping(service="job", at_wall=WALL + day.now_s, signal=signal, exit=1))
        news += day.be("up", 60)
    assert news == [*alert("up"), *end("up")] * 2 + [*alert("up"), "flapping"]
    assert day.be("up", 245) == end("up")


def test_a_peer_that_keeps_failing_is_one_problem() -> None:
    day, news = Day(), []
    day.be("up", 20)
    for _ in range(5):
        news += day.be("down", 20, "peer/c") + day.be("up", 20, "peer/c")
    assert news == ["firing", "resolved", "firing", "flapping"]
    assert day.be("up", 285) == ["resolved"]


@pytest.mark.slow
def test_an_alert_from_prometheus_that_keeps_firing_is_one_problem_and_rings_when_it_stays() -> None:
    day = Day()

    def be(*, is_firing: bool, for_s: float) -> list[str]:
        day.post("Disk", severity="critical", lasts_s=9_999 * is_firing)
        return day.be("up", for_s)

    news = [kind for _ in range(5) for on in (True, False) for kind in be(is_firing=on, for_s=60)]
    assert news == [*alert("up"), *end("up")] * 2 + [*alert("up"), "flapping"]
    day.acknowledge("Disk")
    assert day.be("up", 5) + be(is_firing=True, for_s=125) == RINGS
    assert be(is_firing=False, for_s=295) == []
    assert day.be("up", 10) == ["pager closes", *end("up")]


# A program gets each outage


def with_hook(hook: str = "json://hook.test") -> str:
    return FILE.replace("notify:\n", f"notify:\n  hook: {hook}\n", 1).replace("[chat, phone,", "[chat, hook,")


def kinds(day: Day, channel: str = "hook") -> list[str]:
    return [message.kind for message in day.messages(channel)]


@pytest.mark.slow
@BETWEEN
@pytest.mark.parametrize("hook", ["json://hook.test", "mqtt://hook.test/alerts"])
def test_a_program_gets_each_outage_and_each_recovery_at_once(hook: str, well: str) -> None:
    day = Day(with_hook(hook))
    day.be(well, 5)
    for _ in range(5):
        began_wall = WALL + day.now_s
        day.be("down", 10)
        assert (day.last("hook").tone, day.last("hook").outage_since_wall) == ("failure", began_wall)
        day.be(well, 15)
        assert day.last("hook").kind == ("resolved" if well == "up" else "eased")
        assert re.search("after 1[01] s", day.last("hook").subject)
    assert "firing" in kinds(day)
    day.be(well, 300)
    assert len(kinds(day)) == 10
    assert day.last().kind == day.last("hook").kind


def test_a_program_gets_its_recovery_under_a_silence_and_no_alert() -> None:
    day = flapping("up", with_hook())
    day.be("down", 10)
    day.silence(600)
    for status in ("up", "down", "up"):
        day.be(status, 10)
    assert kinds(day) == ["firing", "resolved"] * 3


def test_a_recovery_too_brief_to_count_is_no_relapse_just_after_a_restart() -> None:
    day = flapping("up", with_hook())
    day.view = replace(day.view, resumed_boot=day.now_s)
    day.be("up", 5)
    day.be("down", 40)
    day.be("down", 10)  # the votes have a new start
    assert kinds(day) == ["firing", "resolved"] * 2 + ["firing"]


def test_a_program_that_wants_no_recoveries_still_gets_each_outage() -> None:
    day = flapping("up", with_hook('{url: "json://hook.test", resolved: false}'))
    day.be("down", 10)
    assert kinds(day) == ["firing"] * 3


@pytest.mark.slow
def test_a_program_that_was_not_reachable_gets_them_in_order_and_its_fallback_no_all_clear() -> None:
    day = flapping("up", with_hook('{url: "json://hook.test", fallback: phone}'))
    day.broken = {"hook"}
    for status in ("down", "up"):
        day.be(status, 70)
    assert "resolved" not in [one.kind for one in day.messages("phone") if one.service == "shop"]
    day.broken = set()
    day.be("up", 30)
    of_shop = [one.kind for one in day.messages("hook") if one.service == "shop"]
    assert of_shop == ["firing", "resolved"] * 3


def test_a_program_hears_again_of_a_warning_that_returns_during_the_wait() -> None:
    day = flapping("cert", with_hook().replace("{notify: chat}]", "{notify: [chat, hook]}]"))
    for status, for_s in (("down", 10), ("up", 10)):
        day.be(status, for_s)
    assert day.last("hook").kind == "resolved"
    before = len(kinds(day))
    day.be("cert", 305)
    body = webhook_body(day.last("hook"))
    assert (kinds(day)[before:], body["incident"]["level"]) == (["firing"], "degraded")


def test_a_program_gets_no_second_end_of_an_outage_whose_warning_returns() -> None:
    day = flapping("cert", with_hook())
    day.be("down", 10)
    before = len(kinds(day))
    for status, for_s in (("up", 10), ("cert", 305), ("up", 10)):
        day.be(status, for_s)
    assert kinds(day)[before:] == ["resolved"]


def test_a_program_gets_the_start_of_a_relapse_that_follows_a_warning() -> None:
    day = flapping("up", with_hook().replace("{notify: chat}]", "{notify: [chat, hook]}]"))
    day.be("slow", 40)
    assert day.last("hook").tone == "warning"
    began_wall = WALL + day.now_s
    day.be("down", 10)
    assert (day.last("hook").kind, day.last("hook").outage_since_wall) == ("firing", began_wall)


@pytest.mark.parametrize(("first", "ends"), [("up", ["resolved"]), ("slow", ["eased", "resolved"])])
def test_a_warning_that_hovers_during_the_wait_repeats_no_end_to_a_program(first: str, ends: list) -> None:
    day = flapping("up", with_hook())
    day.be("down", 10)
    before = len(kinds(day))
    for status in (first, *("up", "slow") * 3):
        day.be(status, 40)
    day.be("up", 600)
    assert kinds(day)[before:] == ends


@pytest.mark.slow
def test_the_messages_of_a_crash_loop_to_a_program_are_pruned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pruning, "FINISHED_KEPT", 4)
    day = flapping("up", with_hook())
    for _ in range(20):
        day.be("down", 5)
        day.be("up", 5)
    assert sum(item.channel == "hook" for item in day.book.state.notifications.values()) <= 4 + 3
    assert kinds(day) == ["firing", "resolved"] * 22
    assert day.be("up", 300) == end("up")
