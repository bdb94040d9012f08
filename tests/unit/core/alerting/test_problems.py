"""Outages and warnings as people are told of them, with default timers: an interval is 30 s."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import BETWEEN, FILE, PAGED_WARNINGS, VOTES, Day, alert, end, flapping

from watchtower.core.formatting import utc
from watchtower.core.ledger import pruning
from watchtower.core.model import (
    Matcher,
    Opinion,
    RecentFailures,
    ResultKind,
    Vote,
)
from watchtower.notify.message import Tone
from watchtower.notify.providers.webhook import webhook_body

# Nothing hides something worse


def test_a_flapping_warning_hides_no_outage() -> None:
    day = Day()
    news = [kind for _ in range(8) for kind in day.be("slow", 15) + day.be("up", 15)]
    assert news == ["firing", "resolved", "firing", "flapping"]
    day.acknowledge("shop")
    assert day.be("down", 3) == ["pager rings", "worsened"]
    assert day.be("down", 300) == ["standby rings"]
    assert day.be("up", 3) == ["pager closes", "resolved", "standby closes"]


def test_another_condition_is_reported_and_ends_the_acknowledgement() -> None:
    day = Day()
    day.be("cert", 5)
    day.acknowledge("shop")
    assert day.be("both", 5) == ["changed"]
    assert "took 2 s" in day.last().summary
    assert day.incident("shop").ack is None


@pytest.mark.slow
def test_a_condition_that_comes_and_goes_is_reported_once_in_half_an_hour() -> None:
    day = Day(FILE + "alerting: {repeat: never}")
    day.be("cert", 5)
    assert [kind for _ in range(5) for kind in day.be("both", 20) + day.be("cert", 20)] == ["changed"]
    assert day.be("cert", 1_800) + day.be("both", 5) == ["changed"]


def test_a_warning_hides_no_outage_that_one_peer_sees() -> None:
    day = Day()
    day.be("cert", 5)
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL + 5)}}
    partial_after_s = day.settings.services["shop"].confirm.partial_after_s
    assert day.until(4 + partial_after_s).messages("chat")[1:] == []
    assert day.until(7 + partial_after_s).last().kind == "changed"
    assert "Peer c sees it down: HTTP 503" in day.last().summary
    assert day.last().subject.startswith("[CHANGED] shop DEGRADED (HTTP 503)")


@pytest.mark.parametrize(("status", "expected"), [("up", []), ("cert", ["firing"])])
def test_one_vote_under_another_file_is_no_news_with_or_without_a_warning(
    status: str, expected: list[str]
) -> None:
    day = Day()
    day.be(status, 5)
    day.book.report("c", config_hash="another")
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL + 5)}}
    day.until(15 + day.settings.services["shop"].confirm.partial_after_s)
    assert [message.kind for message in day.messages("chat") if message.service == "shop"] == expected


def test_an_outage_during_a_partial_one_leaves_that() -> None:
    day = Day()
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL)}}
    assert day.be("up", 200) == ["firing"]
    assert day.be("down", 60) == ["pager rings", "worsened"]
    assert day.be("up", 35) == ["eased", "pager closes"]
    assert "still partial" in day.last().subject
    assert day.be("up", 300) == []
    day.votes_of = {}
    assert day.be("up", 5) == ["resolved"]


@pytest.mark.parametrize("severity", ["critical", "warning"])
def test_a_warning_hides_no_outage_that_the_only_voter_left_sees(severity: str) -> None:
    day = Day(FILE.replace("critical", severity).replace("shop: {url", f"shop: {{severity: {severity}, url"))
    day.be("cert", 5)
    unknown = {"shop": Vote(opinion=Opinion.UNKNOWN)}
    day.votes_of = {"a": unknown, "b": unknown}
    assert day.be("cert", 200) == []
    assert day.be("down", 5 + day.settings.services["shop"].confirm.partial_after_s) == [
        "pager rings",
        "worsened",
    ]
    day.votes_of = {}
    assert day.be("cert", 35) == ["eased", "pager closes"]


@pytest.mark.slow
@pytest.mark.parametrize(("well", "warning", "kind"), [("up", "cert", "firing"), ("cert", "both", "changed")])
def test_a_flapping_outage_hides_no_new_warning(well: str, warning: str, kind: str) -> None:
    day = flapping(well)
    day.acknowledge("shop")
    news = [one for _ in range(4) for one in day.be("down", 10) + day.be(warning, 50)]
    assert news == ["flapping", kind, "worsened"]
    assert day.incident("shop").ack is not None
    assert day.be(warning, 255) == ["eased", "pager closes"]


def test_the_acknowledgement_of_a_warning_covers_no_other_condition_after_an_outage() -> None:
    day = Day()
    day.be("cert", 5)
    day.acknowledge("shop")
    day.be("down", 20)
    assert day.be("slow", 35) == ["changed", "eased", "pager closes"]
    assert day.incident("shop").ack is None


def test_a_silence_on_warnings_withdraws_no_alert_of_an_outage() -> None:
    day = flapping("cert")
    day.silence(3_600, Matcher(label="severity", patterns=("warning",)))
    day.broken = {"chat"}
    day.be("down", 5)
    day.be("cert", 5)
    day.broken = set()
    assert day.be("cert", 5) == ["flapping"]


# An outage is the same with and without a warning


@pytest.mark.slow
@BETWEEN
def test_each_outage_pages_escalates_and_ends(well: str) -> None:
    day = Day()
    for _ in range(2):
        day.be(well, 100)
        assert day.be("down", 295) == alert(well)
        assert day.be("down", 10) == ["standby rings"]
        assert "for 5 min" in day.last("standby").subject
        day.acknowledge("shop")
        assert day.be(well, 35) == [*end(well), "standby closes"]
        assert re.search("after 5 min [56] s", day.last().subject)
    assert day.pages == set()


def test_a_return_within_one_interval_is_the_same_outage() -> None:
    day = Day()
    day.be("slow", 5)
    day.be("down", 5)
    day.acknowledge("shop")
    assert [kind for _ in range(12) for kind in day.be("slow", 25) + day.be("down", 30)] == ["flapping"]
    assert day.be("slow", 299) == []
    assert day.be("slow", 3) == ["eased", "pager closes"]


def test_what_remains_goes_to_those_who_have_not_had_it() -> None:
    day = Day(PAGED_WARNINGS)
    day.be("down", 5)
    day.acknowledge("shop")
    assert day.be("cert", 35) == ["eased", "firing", "pager closes", "pager rings"]
    assert day.incident("shop").ack is None
    assert day.be("up", 3) == ["pager closes", "resolved"]
    assert [message.kind for message in day.messages("phone")] == ["firing", "eased"]


def test_a_warning_keeps_its_page_and_its_acknowledgement() -> None:
    day = Day(PAGED_WARNINGS)
    day.be("cert", 5)
    day.acknowledge("shop")
    ack, pages = day.incident("shop").ack, set(day.pages)
    assert day.be("down", 5) == ["pager rings", "worsened"]
    assert day.incident("shop").ack is None
    assert day.be("cert", 35) == ["eased", "pager closes"]
    assert (day.incident("shop").ack, day.pages) == (ack, pages)


def test_a_recovery_closes_both_pages_with_one_message_to_chat() -> None:
    day = Day(PAGED_WARNINGS)
    day.be("cert", 600)
    day.be("down", 20)
    assert day.be("up", 3) == ["pager closes", "pager closes", "resolved"]
    assert day.last().subject.startswith("[RECOVERED] shop after 2")


def test_the_recovery_of_the_warning_is_not_about_an_outage_that_has_ended() -> None:
    day = Day()
    for status, for_s in (("cert", 100), ("down", 20), ("cert", 480), ("up", 3)):
        day.be(status, for_s)
    facts = dict(day.last().facts)
    assert (facts["Was"], facts["Lasted"][:6], day.last().severity) == (
        "expires in 12 days",
        "10 min",
        "warning",
    )


def test_a_program_takes_the_end_of_an_outage_for_neither_an_alert_nor_all_is_well() -> None:
    day = Day()
    for status, for_s in (("cert", 100), ("down", 20), ("cert", 35)):
        day.be(status, for_s)
    warning, worse, eased = map(webhook_body, day.messages("chat"))
    assert (eased["kind"], eased["severity"], eased["tone"]) == ("eased", "info", Tone.INFO)
    assert eased["incident"]["level"] == "degraded"
    assert warning["incident"]["since"] == worse["incident"]["since"] == eased["incident"]["since"]
    assert worse["incident"]["since"] < worse["incident"]["outage_since"] == eased["incident"]["outage_since"]
    assert eased["incident"]["outage_since"] < eased["incident"]["outage_until"] < eased["incident"]["at"]
    assert "outage_since" not in warning["incident"]


@pytest.mark.parametrize("last", ["cert", "down"])
@pytest.mark.parametrize("grouped", ["", ", group_by: [team], group_wait: 1s, group_interval: 1s"])
def test_in_the_json_of_alertmanager_the_outage_resolves_as_the_warning_fires(
    grouped: str, last: str
) -> None:
    text = FILE.replace("notify:\n", 'notify:\n  hook: {url: "json://hook.test", format: alertmanager}\n', 1)
    day = Day(text.replace("notify: on-call}", f"notify: hook{grouped}}}"))
    for status, for_s in (("cert", 5), ("down", 20), ("cert", 100), (last, 10), ("up", 10)):
        day.be(status, for_s)
    alerts = [[(one["status"], one["labels"]["severity"]) for one in body["alerts"]] for body in day.bodies()]
    assert alerts[:2] == [[("firing", "critical")], [("firing", "warning"), ("resolved", "critical")]]
    latest = {one["fingerprint"]: one["status"] for body in day.bodies() for one in body["alerts"]}
    assert list(latest.values()) == ["resolved", "resolved"]


@pytest.mark.slow
@pytest.mark.parametrize("is_silenced", [False, True])
@pytest.mark.parametrize("grouped", ["", ", group_by: [team], group_wait: 1s, group_interval: 100s"])
def test_every_fingerprint_is_resolved_in_the_end(grouped: str, is_silenced: bool) -> None:
    text = FILE.replace("notify:\n", 'notify:\n  hook: {url: "json://hook.test", format: alertmanager}\n', 1)
    day = Day(text[: text.index("routes:")] + f"routes: [{{notify: hook{grouped}}}]")
    day.be("cert", 5)
    day.silence(60 if is_silenced else 0.5)
    for status, for_s in (("down", 20), ("cert", 100), ("up", 40), ("down", 110), ("up", 110)):
        day.be(status, for_s)
    latest = {one["fingerprint"]: one["status"] for body in day.bodies() for one in body["alerts"]}
    assert set(latest.values()) == {"resolved"}


def test_an_outage_that_ends_before_its_alert_is_sent_is_summarized() -> None:
    day = Day()
    day.be("cert", 5)
    day.broken = {"chat", "phone", "pager"}
    day.be("down", 20)
    day.be("cert", 2)
    day.broken = set()
    assert day.be("cert", 60) == ["missed"]
    (summary,) = (message for message in day.messages("chat") if message.kind == "missed")
    assert re.fullmatch(
        r"shop DOWN from .*, 2[01] s, outage ended \(was: HTTP 503\)", summary.groups[0].lines[0]
    )


@pytest.mark.slow
def test_the_fallback_gets_each_outage() -> None:
    day = Day(
        FILE.replace("pager: jira://key/%23first", 'pager: {url: "jira://key/%23a", fallback: standby}')
    )
    day.broken = {"pager"}
    for _ in range(2):
        day.be("cert", 100)
        assert "standby rings" in day.be("down", 120)
        assert "standby closes" in day.be("cert", 35)


def test_the_alerts_of_outages_that_have_ended_are_pruned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pruning, "FINISHED_KEPT", 6)
    day = Day(FILE + "alerting: {flap: {high: 100%}}")
    day.be("cert", 5)
    for _ in range(8):
        assert day.be("down", 5) + day.be("cert", 35) == alert("cert") + end("cert")
    assert len(day.book.state.notifications) <= 1 + 2 * 6
    assert len({message.thread for message in day.messages("pager")}) == 8
    assert day.be("up", 3) == ["resolved"]


# One peer gets the dead backend


def test_a_service_that_fails_some_requests_is_described_so() -> None:
    day = Day()
    vote = replace(VOTES["down"], since_wall=WALL, failed_probes=(4, 10))
    day.votes_of = {"c": {"shop": vote}}
    message = day.until(200).last()
    assert message.subject == "[PARTIAL] shop (HTTP 503) 4 of the last 10 probes failed - test"
    assert message.outline.headline == "shop fails some of its requests"

    day = Day()
    day.votes_of = {"c": {"shop": replace(vote, kind=ResultKind.TIMEOUT, text="timeout")}}
    assert day.until(200).last().outline.headline == "shop fails from some locations"


@BETWEEN
def test_a_peer_that_always_gets_the_dead_backend_is_not_blamed(well: str) -> None:
    """Behind a balancer that takes turns, the probes of another peer fail too, and its rechecks succeed."""
    day = Day()
    day.be(well, 5)
    recent = RecentFailures(last_wall=WALL + 5, is_answered=True)
    in_turn = replace(VOTES.get(well, Vote(opinion=Opinion.UP)), failed_probes=(5, 10), recent=recent)
    day.votes_of = {"a": {"shop": replace(VOTES["down"], since_wall=WALL + 5)}, "c": {"shop": in_turn}}
    day.be(well, 130)
    assert "(HTTP 503) 5 of the last 10 probes failed" in day.last().subject
    assert "of its requests" in day.last().summary


@pytest.mark.slow
@BETWEEN
def test_requests_that_keep_failing_are_no_new_warning_behind_their_outage(well: str) -> None:
    day = flapping(well)
    vote = replace(VOTES["down"], since_wall=WALL + day.now_s, failed_probes=(5, 10))
    day.votes_of = {"c": {"shop": vote}}
    assert day.be(well, 200) == []
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=vote.since_wall)}}
    assert day.be(well, 5) == ["firing" if well == "up" else "changed"]


@pytest.mark.slow
@pytest.mark.parametrize(("well", "warning", "kind"), [("up", "cert", "firing"), ("cert", "both", "changed")])
def test_requests_that_keep_failing_hide_no_new_warning(well: str, warning: str, kind: str) -> None:
    day = flapping(well)
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL + day.now_s, failed_probes=(5, 10))}}
    assert day.be(well, 150) == []
    assert day.be(warning, 5) == [kind]


def test_a_reminder_of_the_warning_says_when_the_outage_before_it_ended() -> None:
    day = Day(FILE + "alerting: {repeat: 3m}")
    day.be("cert", 10)
    day.be("down", 20)
    assert "reminder" in day.be("cert", 200)
    assert dict(day.last().facts)["Before"].startswith(f"down until {utc(WALL + 30, '%Y-%m-%d %H:%M:%S')}")


def test_a_digest_calls_no_service_degraded_that_is_down_again() -> None:
    grouped = "notify: chat, group_by: [team], group_wait: 1s, group_interval: 160s}"
    day = Day(FILE.replace("notify: on-call}", grouped))
    for status, for_s in (("cert", 10), ("down", 60), ("cert", 90), ("down", 30)):
        day.be(status, for_s)
    (ended,) = (group for group in day.last().groups if group.title.startswith("Outage ended"))
    assert ended.lines[0].endswith("and is failing again")


# What will be muted says so


def test_a_recovery_names_the_silence_that_goes_on() -> None:
    for well in ("up", "cert"):
        day = Day()
        day.be(well, 5)
        day.be("down", 5)
        day.silence(3_600)
        assert day.be(well, 35) == end(well)
        assert "silenced by ops until" in day.last().outline.text


def test_an_alert_keeps_its_evidence_while_the_votes_are_missing() -> None:
    day = Day()
    day.silence(20)
    day.be("down", 19)
    day.votes["shop"] = Vote(opinion=Opinion.UNKNOWN)
    assert day.until(25).last().subject == "[DOWN] shop (HTTP 503) 3/3 peers - test"


# Together with other features


def test_an_outage_ends_although_its_warning_has_no_route() -> None:
    day = Day(FILE.replace("{notify: chat}]\n", "{notify: []}]\n"))
    for _ in range(2):
        assert day.be("cert", 100) == []
        assert day.be("down", 5) == ["firing", "pager rings"]
        assert day.be("cert", 35) == ["eased", "pager closes"]
    assert day.be("up", 5) == []


def test_another_error_ends_no_acknowledgement_and_the_next_outage_has_none() -> None:
    day = Day()
    day.be("cert", 5)
    day.be("down", 5)
    day.acknowledge("shop")
    day.votes["shop"] = replace(VOTES["down"], kind=ResultKind.REFUSED, text="refused")
    assert day.until(30).incident("shop").ack is not None
    assert day.be("cert", 100) + day.be("down", 305) == [
        "eased",
        "pager closes",
        "pager rings",
        "standby rings",
        "worsened",
    ]


@pytest.mark.parametrize("severity", ["warning", "info"])
def test_the_outage_of_a_less_severe_service_has_its_own_page_too(severity: str) -> None:
    day = Day(PAGED_WARNINGS.replace("shop: {url", f"shop: {{severity: {severity}, url"))
    assert day.be("cert", 5) == ["firing", "pager rings"]
    for _ in range(2):
        assert day.be("down", 5) + day.be("cert", 100) == alert("cert") + end("cert")
    assert day.be("up", 5) == end("up")


def test_each_outage_of_a_dependent_with_a_warning_is_grouped_under_its_cause() -> None:
    day = Day(FILE + "alerting: {suppress: 1m}")
    day.be("cert", 10, "app")
    for _ in range(2):
        assert day.be("down", 2, "db") + day.be("down", 20, "app") == alert("up")
        assert day.be("up", 1, "db") + day.be("cert", 100, "app") == ["pager closes", "resolved"]
