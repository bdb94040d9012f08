"""What fails together is told together, with default timers."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import Day

from watchtower.core.alerting import digest_waits
from watchtower.core.model import DRILL_PREFIX, Alerted
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.notify.formats.text_formats import short

NAMES = [f"s{number}" for number in range(10)]
FILE = """
notify:
  chat: slack://T1/B1/C1
  hook: json://hook.test
  pager: {url: "jira://key/%23first", fallback: spare}
  spare: opsimate://key@spare.test
  standby: pagerduty://key@token
escalation:
  on-call: [{notify: [chat, hook, pager]}, {after: 1m, notify: standby}]
services: {SERVICES, other: "http://other.test"}
routes: [{match: {severity: critical}, notify: on-call}, {notify: [chat, pager]}]
""".replace("SERVICES", ", ".join(f'{name}: "http://{name}.test"' for name in NAMES))


class Storm(Day):
    """Probes find one service a second."""

    def __init__(self, text: str = FILE) -> None:
        super().__init__(text)
        self.until(1)

    def wait(self, until_s: float) -> Storm:
        self.be("up", until_s - self.now_s, "nothing")
        return self

    def spread(self, status: str, names: list[str] = NAMES) -> Storm:
        for name in names:
            self.be(status, 1, name)
        return self

    def told(self, channel: str, since_s: float = 0.0) -> list[tuple[float, str, int]]:
        """The time since its first message, the kind and the number of services of each."""
        got = [(at_s, one) for at_s, name, one in self.got if name == channel and at_s >= since_s]
        got = [(at_s, one) for at_s, one in got if not one.service.startswith("channel/")]
        return [(at_s - got[0][0], one.kind, len(one.members) or 1) for at_s, one in got]

    def delay_s(self, status: str, name: str, channel: str) -> float:
        """Change one service. How much later than at once the channel gets a message about it."""
        began_s, before = self.now_s, len(self.got)
        self.be(status, 20, name)
        about = (
            at_s
            for at_s, to, one in self.got[before:]
            if to == channel and name in (one.service, *(member.service for member in one.members))
        )
        return next(about) - began_s - AT_ONCE_S


AT_ONCE_S = 0.5
"""A status must hold for a moment."""
TWO = [(0, "firing", 1), (15, "digest", 9)]


@pytest.mark.parametrize("channel", ["chat", "pager"])
def test_the_first_alert_leaves_at_once_and_the_others_as_one_digest(channel: str) -> None:
    assert Storm().delay_s("down", "s0", channel) == 0
    assert Storm().spread("down").wait(40).told(channel) == TWO


def test_a_webhook_gets_each_alert_at_once() -> None:
    assert Storm().spread("down").wait(40).told("hook") == [(at_s, "firing", 1) for at_s in range(10)]


def test_a_group_keeps_its_own_waits() -> None:
    grouped = FILE.replace("notify: on-call}", "notify: chat, group_by: [service], group_wait: 0s}")
    assert [at_s for at_s, _, _ in Storm(grouped).spread("down").wait(40).told("chat")] == list(range(10))


def test_each_digest_begins_another_wait_and_a_quiet_wait_ends_them() -> None:
    storm = Storm().spread("down", NAMES[:4]).wait(20).spread("down", NAMES[4:]).wait(50)
    assert storm.told("pager") == [(0, "firing", 1), (15, "digest", 3), (30, "digest", 6)]
    assert storm.delay_s("down", "other", "pager") == 0


def test_a_single_follower_keeps_its_own_message() -> None:
    assert Storm().spread("down", NAMES[:2]).wait(30).told("chat") == [(0, "firing", 1), (15, "firing", 1)]


def test_the_wait_is_one_interval_if_that_is_shorter() -> None:
    storm = Storm(f"{FILE}defaults: {{interval: 5s, timeout: 2s}}\n").spread("down", NAMES[:4]).wait(20)
    assert storm.told("pager") == [(0, "firing", 1), (5, "digest", 3)]


@pytest.mark.parametrize("channel", ["chat", "pager"])
@pytest.mark.parametrize("name", ["other", "s5"], ids=["unrelated", "behind its own warning"])
def test_an_outage_during_a_storm_of_warnings_is_not_delayed(channel: str, name: str) -> None:
    storm = Storm().spread("slow")
    storm.be("down", 1.5, name)
    assert (storm.last(channel).service, storm.last(channel).severity) == (name, "critical")


def test_outages_and_warnings_that_alternate_open_one_page_each() -> None:
    storm = Storm()
    for name, status in zip(NAMES, ["down", "slow"] * 5, strict=True):
        storm.be(status, 1, name)
    assert [count for _, _, count in storm.wait(40).told("pager")] == [1, 4, 5]


def test_a_step_or_an_alert_of_the_same_service_delays_no_outage() -> None:
    storm = Storm(FILE.replace("notify: standby", "notify: pager"))
    storm.be("down", 63, "s0")
    assert storm.last("pager").kind == "escalation"
    assert storm.delay_s("down", "other", "pager") == 0
    storm.spread("down", ["s1"]).be("up", 3, "s1")
    assert storm.delay_s("down", "s1", "pager") == 0


@pytest.mark.slow
def test_the_steps_of_a_digest_stay_together() -> None:
    assert Storm().spread("down").wait(100).told("standby") == [(0, "escalation", 1), (16, "digest", 9)]
    storm = Storm().spread("down")
    storm.acknowledge("s0")
    assert storm.wait(100).told("standby") == [(0, "digest", 9)]


def test_steps_after_a_webhook_come_together_too() -> None:
    storm = Storm(FILE.replace("[chat, hook, pager]", "hook")).spread("down").wait(100)
    assert storm.told("standby") == [(0, "escalation", 1), (15, "digest", 9)]


def test_recoveries_stay_together_and_pages_close_at_once() -> None:
    storm = Storm().spread("down")
    storm.be("down", 30, "s0")
    storm.spread("up")
    assert storm.pages == set()
    assert storm.wait(90).told("chat", since_s=40) == [(0, "resolved", 1), (16, "digest", 9)]


def test_recoveries_stay_together_after_warnings_that_were_alerted_singly() -> None:
    storm = Storm()
    for name in NAMES[:5]:
        storm.be("slow", 16, name)
    storm.spread("down", NAMES[:5]).wait(110).spread("up", NAMES[:5])
    assert storm.wait(140).told("chat", since_s=110) == [(0, "resolved", 1), (16, "digest", 4)]


def test_other_recoveries_do_not_wait() -> None:
    """Neither that of a service that was alerted by itself, nor that of the last member of a digest."""
    storm = Storm().spread("down", NAMES[:3]).wait(35).spread("down", ["other"])
    assert storm.delay_s("up", "s1", "chat") == 15
    assert storm.delay_s("up", "other", "chat") == 0
    assert storm.delay_s("up", "s2", "chat") == 0


def test_a_new_outage_ends_the_wait_of_its_recovery() -> None:
    storm = Storm().spread("down").wait(40)
    storm.be("up", 3, "s5")
    storm.be("down", 2, "s5")
    assert [kind for _, kind, _ in storm.told("chat", since_s=40)] == ["resolved", "firing"]


@pytest.mark.parametrize("lasts_s", [2, 8])
def test_an_outage_that_ends_while_it_waits_is_in_a_summary(lasts_s: float) -> None:
    storm = Storm().spread("down", ["s0"])
    storm.be("down", lasts_s, "s1")
    storm.be("up", 20, "s1")
    assert [kind for _, kind, _ in storm.told("chat")] == ["firing", "missed"]
    assert storm.told("pager") == [(0, "firing", 1)]


def test_a_summary_gives_no_all_clear_for_a_service_that_is_paused_while_it_waits() -> None:
    storm = Storm().spread("down", NAMES[:2])
    storm.load(FILE.replace('"http://s1.test"', '{url: "http://s1.test", enabled: false}'))
    summary = storm.wait(30).last()
    assert summary.kind == "missed"
    assert summary.summary == "Those marked closed were paused, removed or changed, and may still fail."


@pytest.mark.slow
@pytest.mark.parametrize("renamed", [("pager",), ("chat", "pager")])
def test_a_renamed_pager_closes_a_digest_that_recovers_during_its_wait(renamed: tuple[str, ...]) -> None:
    storm, text = Storm().spread("down", NAMES[:4]).wait(30), FILE
    pages = {one.thread for one in storm.messages("pager")}
    for name in renamed:
        text = re.sub(rf"\b{name}\b", f"new-{name}", text)
    storm.load(text)
    storm.broken = set(renamed)
    storm.until(36).votes.clear()
    closed = {one.thread for one in storm.until(60).messages("new-pager") if one.is_resolved}
    assert pages <= closed


def test_a_renamed_pager_closes_the_pages_of_single_alerts() -> None:
    storm = Storm(FILE.replace("after: 1m", "after: 1h"))
    for name in NAMES[:3]:
        storm.be("down", 16, name)
    pages = {one.thread for one in storm.messages("pager")}
    storm.load(re.sub(r"\bpager\b", "new-pager", FILE.replace("after: 1m", "after: 1h")))
    storm.broken = {"pager"}
    storm.until(80).votes.clear()
    assert {one.thread for one in storm.until(90).messages("new-pager") if one.is_resolved} == pages


def test_a_text_message_names_the_outages_that_ended_while_they_waited() -> None:
    storm = Storm().spread("down", NAMES[:3]).spread("up", NAMES[1:3]).wait(30)
    assert "ended before their alerts were sent - test - s1, s2" in short(storm.last())


def test_a_pager_that_is_renamed_with_the_chat_closes_the_pages_of_a_warning_and_its_outage() -> None:
    storm = Storm().spread("slow", ["s0"]).wait(20).spread("down", ["s0"]).wait(30)
    pages = {one.thread for one in storm.messages("pager")}
    storm.load(re.sub(r"\b(chat|pager)\b", r"new-\1", FILE))
    storm.broken = {"chat", "pager"}
    storm.until(50).votes.clear()
    closed = {one.thread for one in storm.until(80).messages("new-pager") if one.is_resolved}
    assert len(pages) == 2
    assert storm.messages("new-pager")[0].thread == storm.last("pager").thread
    assert pages <= closed


def test_brief_outages_share_one_summary() -> None:
    storm = Storm().spread("down").spread("up").wait(60)
    assert [kind for _, kind, _ in storm.told("chat")].count("missed") == 1
    assert all(any(name in str(one) for one in storm.messages("chat")) for name in NAMES)


@pytest.mark.slow
def test_a_fallback_gets_few_pages_within_a_minute() -> None:
    storm = Storm()
    storm.broken = {"pager"}
    told = storm.spread("down").wait(65).told("spare")
    assert sum(count for _, _, count in told) == len(NAMES)
    assert len(told) <= 3


@pytest.mark.parametrize("subject", [f"{DRILL_PREFIX}pager", TEST_OUTAGE])
def test_what_only_tests_the_channel_does_not_wait(subject: str) -> None:
    storm = Storm().spread("down", NAMES[:2])
    state = storm.book.state
    (waiting,) = (item for item in state.queued() if item.channel == "pager")
    state = replace(state, notifications={waiting.id: replace(waiting, service=subject)})
    assert not digest_waits.until_walls(state, storm.settings, "pager", WALL + storm.now_s)


@pytest.mark.parametrize("ahead_s", [5, 3_600])
def test_a_clock_that_was_ahead_delays_nothing(ahead_s: float) -> None:
    storm = Storm().spread("down", NAMES[:3])
    state, now_wall = storm.book.state, WALL + storm.now_s
    assert digest_waits.until_walls(state, storm.settings, "pager", now_wall)
    assert not digest_waits.until_walls(state, storm.settings, "pager", WALL - ahead_s)
    row = state.channels["pager"]
    misdated = dict.fromkeys(row.alerted, Alerted(at_wall=now_wall + ahead_s, subject="s0"))
    state = replace(state, channels={"pager": replace(row, alerted=misdated)})
    assert not digest_waits.until_walls(state, storm.settings, "pager", now_wall)
