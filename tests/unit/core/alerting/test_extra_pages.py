"""Whom an on-call service wakes: only an event that opens a page notifies, and every page must be closed."""

from __future__ import annotations

import re
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.core.alerting import digest_waits, queue
from watchtower.core.alerting.delivery import TOGETHER_MAX_S
from watchtower.core.commands import Retract
from watchtower.core.ledger import outbox
from watchtower.core.model import NoticeKind, Opinion, Vote
from watchtower.core.quorum_loss.incidents import LedgerAlerts
from watchtower.notify.delivery.acknowledged_pages import LedgerPages
from watchtower.notify.messages.render import SHARED_NOTE

NAMES = tuple(f"s{number}" for number in range(1, 8))
FILE = """
notify:
  chat: json://chat.test
  web: {url: "jira://key/%23web", fallback: spare}
  platform: jira://key/%23platform
  spare: jira://key/%23spare
  duty: pagerduty://key@token
escalation:
  again: [{notify: web}, {after: 5s, notify: web}, {after: 10s, notify: web}]
  teams: [{notify: web}, {after: 5s, notify: platform}]
services: {SERVICES}
routes: [{match: {service: "s*"}, ROUTE}]
""".replace("SERVICES", ", ".join(f'{name}: "http://{name}.test"' for name in NAMES))
GROUPED = ", group_by: [team], group_wait: 2s, group_interval: 2s"


class OnCall(Alerter):
    """An alerter, and the accounts of its on-call services."""

    def __init__(self, route: str) -> None:
        self.text = FILE.replace("ROUTE", route)
        super().__init__(Path(), self.text)
        self.pages: dict[tuple[str, str], str] = {}
        """The channel of each open page, by service and key."""

    def load(self, text: str) -> None:
        """The tests take no `tmp_path`, so that planted faults can call them."""
        with TemporaryDirectory() as folder:
            self.path = Path(folder, self.path.name)
            super().load(text)

    def reload(self, old: str, new: str) -> None:
        """Put the file in force with this change."""
        self.load(self.text.replace(old, new))
        config = replace(self.book.state.config, at_wall=WALL + self.now_s)
        self.book.state = replace(self.book.state, config=config)

    def woken(
        self, for_s: float = 3, *, down: tuple[str, ...] = (), degraded: tuple[str, ...] = ()
    ) -> list[str]:
        """Let time pass with these statuses. The channel and severity of each page that is opened."""
        before, found = len(self.got), []
        self.down = set(down)
        self.votes = {
            name: Vote(opinion=Opinion.DEGRADED, text="slow") for name in degraded if name not in down
        }
        for _, channel, message in self.until(self.now_s + for_s).got[before:]:
            if not self.settings.is_pager(channel):
                continue
            page = self.settings.channels[channel].schema, message.thread
            if message.is_resolved:
                self.pages.pop(page, None)
            elif page not in self.pages:
                self.pages[page] = channel
                found.append(f"{channel} {message.severity}")
        return found

    def storm(self) -> None:
        """All services are degraded, and a digest or their group has opened one page."""
        self.broken = {"web"}
        self.woken(2, degraded=NAMES)
        self.broken = set()
        assert self.woken(2, degraded=NAMES) == ["web warning"]

    def recover(self, within_s: float = 8) -> None:
        """All services recover, which wakes nobody and closes every page."""
        assert (self.woken(within_s), self.pages, outbox.unfinished(self.book.state)) == ([], {}, [])


ONE = NAMES[:1]


def test_each_severity_wakes_once() -> None:
    """The first page has the incident's key. Reminders open none, and their pruning loses none."""
    it = OnCall("notify: web, repeat: 10s")
    assert it.woken(degraded=ONE) == ["web warning"]
    assert list(it.pages) == [("jira", outbox.incident_key(it.book.state, 1))]
    assert it.woken(down=ONE) == ["web critical"]
    assert it.woken(degraded=ONE) + it.woken(35, down=ONE) == []
    assert len({one.thread for one in it.messages("web")[1:]}) == 1
    it.recover(within_s=308)


@pytest.mark.parametrize("grouped", ["", GROUPED], ids=["alone", "grouped"])
@pytest.mark.parametrize(
    ("notify", "expected"),
    [("again", ["web"] * 3), ("teams", ["web", "platform"]), ("[web, platform]", ["web", "platform"])],
)
def test_steps_and_teams_are_woken(notify: str, expected: list[str], grouped: str) -> None:
    it = OnCall(f"notify: {notify}{grouped}")
    assert sorted(it.woken(18, down=NAMES if grouped else ONE)) == sorted(
        f"{one} critical" for one in expected
    )
    it.recover()


def test_different_services_all_get_the_key_of_the_incident() -> None:
    it = OnCall("notify: [chat, web, duty]")
    assert len(it.woken(down=ONE)) == 2
    assert {key for _, key in it.pages} == {outbox.incident_key(it.book.state, 1)}


def test_a_step_does_not_wake_again_when_the_incident_eases() -> None:
    it = OnCall("notify: teams")
    it.woken(degraded=ONE)
    assert it.woken(8, down=ONE) == ["web critical", "platform critical"]
    assert it.woken(8, degraded=ONE) == []
    it.recover()


@pytest.mark.parametrize(("notify", "expected"), [("again", ["web"] * 2), ("teams", ["platform"])])
def test_the_step_of_a_digest_is_one_page(notify: str, expected: list[str]) -> None:
    it = OnCall(f"notify: {notify}")
    it.storm()
    assert it.woken(15 + TOGETHER_MAX_S, degraded=NAMES) == [f"{one} warning" for one in expected]
    it.recover()


@pytest.mark.slow
@pytest.mark.parametrize("grouped", ["", GROUPED], ids=["digest", "group"])
def test_outages_during_a_shared_warning_page_as_they_would_without_it(grouped: str) -> None:
    def outages(it: OnCall, warned: tuple[str, ...]) -> list[object]:
        before = len(it.pages)
        return [
            it.woken(5, down=NAMES[:1], degraded=warned),
            it.woken(TOGETHER_MAX_S, down=NAMES[:2], degraded=warned),
            (it.woken(40, down=NAMES[1:2], degraded=warned), len(it.pages) - before),
            (it.woken(40, degraded=warned), len(it.pages) - before),
        ]

    it = OnCall(f"notify: web{grouped}")
    it.storm()
    second = [] if grouped else ["web critical"]
    assert outages(it, NAMES) == [["web critical"], second, ([], 1), ([], 0)]
    assert outages(OnCall(f"notify: web{grouped}"), ()) == [["web critical"], second, ([], 1), ([], 0)]
    it.recover()


def test_a_shared_page_names_its_other_incidents(monkeypatch: pytest.MonkeyPatch) -> None:
    """If steps do not wait for each other, the first one opens the page."""
    monkeypatch.setattr(digest_waits, "until_walls", lambda *_: {})
    it = OnCall("notify: teams")
    it.storm()
    it.woken(5, degraded=NAMES)
    assert it.messages("platform")[0].notes == (
        "Also on this page: s2, s3, s4, s5, s6 and 1 more.",
        SHARED_NOTE,
    )


def test_a_step_opens_no_milder_page_as_the_incident_gets_worse() -> None:
    it = OnCall("notify: again")
    assert it.woken(5.5, degraded=ONE) == ["web warning"]
    assert it.woken(down=ONE) == ["web critical"]
    assert it.woken(5, down=ONE) == ["web critical"]
    it.recover()


def test_the_overdue_steps_of_an_added_route_count_from_its_alert() -> None:
    it = OnCall("notify: chat")
    it.woken(degraded=ONE)
    it.woken(12, down=ONE)
    it.reload("notify: chat", "notify: [chat, again]")
    assert [it.woken(5, down=ONE) for _ in range(4)] == [["web critical"]] * 3 + [[]]
    it.recover()


@pytest.mark.parametrize("at_s", [3, 8])
def test_a_new_first_recipient_postpones_and_repeats_no_step(at_s: float) -> None:
    it = OnCall("notify: again")
    it.woken(at_s, down=ONE)
    it.reload("again: [{notify: web}", "again: [{notify: duty}")
    it.woken(15, down=ONE)
    assert [at - it.got[0][0] for at, _, one in it.got if one.kind == NoticeKind.ESCALATION] == [5, 10]


def sharing_worsenings() -> OnCall:
    """After a storm of warnings in a group, whose outages share a page."""
    it = OnCall(f"notify: web{GROUPED}")
    it.storm()
    return it


def test_no_member_joins_an_acknowledged_page() -> None:
    it = sharing_worsenings()
    it.woken(down=ONE, degraded=NAMES)
    it.acknowledge("s1")
    assert it.woken(5, down=NAMES) == ["web critical"]
    it.recover()


def test_a_page_stays_open_for_a_member_that_joins_as_the_last_one_leaves() -> None:
    it = sharing_worsenings()
    it.woken(down=ONE, degraded=NAMES)
    it.woken(5, down=NAMES[1:2], degraded=NAMES[1:])
    assert (len(it.pages), outbox.unfinished(it.book.state)) == (2, [])
    it.recover()


def test_a_fallback_of_the_same_account_is_woken() -> None:
    it = OnCall("notify: web")
    it.woken(degraded=ONE)
    it.broken = {"web"}
    assert it.woken(65, down=ONE) == ["spare critical"]
    it.broken = set()
    assert it.woken(down=ONE) == ["web critical"]
    it.recover()


def test_a_warning_and_an_outage_that_fall_back_at_once_have_a_page_each() -> None:
    it = OnCall("notify: chat")
    it.reload("chat: json://chat.test", "chat: {url: 'json://chat.test', fallback: spare}")
    it.broken = {"chat"}
    it.woken(degraded=ONE)
    it.woken(65, down=ONE)
    assert len({one.thread for one in it.messages("spare") if one.service == "s1"}) == 2


def test_closing_continues_after_a_failure() -> None:
    it = OnCall("notify: again")
    it.woken(13, down=ONE)
    while len(it.pages) == 3:
        it.woken(0.5)
    it.broken = {"web"}
    assert (it.woken(), len(it.pages)) == ([], 2)
    it.broken = set()
    it.recover()
    assert [one.kind for one in it.messages("web")].count(NoticeKind.RESOLVED) == 3


def test_another_peer_can_take_over_the_recovery_of_an_extra_page() -> None:
    it = OnCall("notify: again")
    it.woken(8, down=ONE)
    it.broken = {"web"}
    it.woken()
    (recovery,) = queue.sendable(it.book.state, it.settings)
    assert it.book.claim(recovery, recovery.sender, policy_rev=it.book.state.policy_rev).ok
    it.broken = set()
    it.recover()


@pytest.mark.parametrize("old", ["web", "platform"])
def test_a_renamed_channel_keeps_its_pages(old: str) -> None:
    it = OnCall("notify: [web, platform]")
    assert len(it.woken(degraded=ONE) + it.woken(down=ONE)) == 4
    it.load(it.text.replace(old, "renamed"))
    it.broken = {old}
    assert it.woken(down=ONE) + it.woken(8) == []
    closed = {one.thread for one in it.messages("renamed") if one.kind == NoticeKind.RESOLVED}
    assert (it.pages, closed) == ({}, {one.thread for one in it.messages(old)})


def test_a_peer_without_a_majority_knows_every_page() -> None:
    """If the outage goes on after it has closed them, none of their keys is used again."""
    it = OnCall("notify: [again, platform]")
    it.woken(8, down=ONE)
    unended = list(LedgerAlerts(it.book.state, set()).unended())
    assert {("jira", key): channel for channel, key, _ in unended} == it.pages
    closed, it.pages = it.pages, {}
    it.book.must("b", Retract(ids=tuple(one.id for *_, some in unended for one in some), at_wall=WALL + 8))
    assert len(it.woken(8, down=ONE)) == len(closed) == 3
    assert closed.keys().isdisjoint(it.pages)
    it.recover()


class Acknowledging(OnCall):
    """The channels `web`, `platform` and `spare` pass acknowledgements on."""

    def __init__(self, route: str) -> None:
        super().__init__(route)
        text = self.text.replace("fallback: spare", "fallback: spare, acknowledge: true")
        self.load(re.sub(r": (jira://\S+)", r': {url: "\1", acknowledge: true}', text))
        self.acknowledged: set[str] = set()
        self._followed = LedgerPages(self.settings.channels)

    def escalating(self) -> int:
        """Send the acknowledgements that are due, and count the pages that have had none."""
        fresh = LedgerPages(self.settings.channels)
        early = set()
        for pages in (fresh, self._followed):
            pages.follow(self.book.state, limit=1)
            while pages.is_behind:
                early |= {one.page for one in pages.amendments() if not pages.may_be_outdated(one)}
                pages.follow(self.book.state, limit=1)
        due = {one.page for one in fresh.amendments()}
        assert {one.id: one for one in self._followed.amendments()} == {
            one.id: one for one in fresh.amendments()
        }
        opened = {key for _, key in self.pages}
        assert early <= due <= opened
        self.acknowledged |= due
        return len(opened - self.acknowledged)


@pytest.mark.parametrize("grouped", ["", GROUPED], ids=["alone", "grouped"])
@pytest.mark.parametrize(("notify", "teams"), [("web", 1), ("again", 1), ("teams", 2)])
def test_all_pages_are_acknowledged_and_each_withdrawal_pages_again(
    notify: str, teams: int, grouped: str
) -> None:
    it = Acknowledging(f"notify: {notify}{grouped}")
    assert len(it.woken(20, down=ONE)) == it.escalating()
    for _ in range(3):
        it.acknowledge("s1")
        assert (it.woken(down=ONE), it.escalating()) == ([], 0)
        it.withdraw("s1")
        assert (len(it.woken(8, down=ONE)), it.escalating()) == (teams, teams)
    it.recover()
    assert it.escalating() == 0


@pytest.mark.parametrize("skew_s", [-600, 600])
def test_a_withdrawal_under_a_wrong_clock_pages_once(skew_s: float) -> None:
    it = Acknowledging("notify: web")
    it.woken(down=ONE)
    it.acknowledge("s1")
    it.withdraw("s1", skew_s)
    assert it.woken(10, down=ONE) == ["web critical"]


def test_a_withdrawal_pages_nobody_unless_the_channel_acknowledges() -> None:
    it = OnCall("notify: web")
    it.woken(down=ONE)
    it.acknowledge("s1")
    it.withdraw("s1")
    assert it.woken(down=ONE) == []


def test_each_outage_after_an_acknowledged_warning_pages_once() -> None:
    it = Acknowledging("notify: web")
    it.woken(degraded=ONE)
    it.acknowledge("s1")
    for _ in range(2):
        assert it.woken(70, degraded=ONE) == []
        assert it.escalating() == 0
        assert (it.woken(6, down=ONE), it.escalating()) == (["web critical"], 1)
    it.recover()


def test_the_page_of_a_fallback_is_acknowledged_and_opened_again() -> None:
    it = Acknowledging("notify: web")
    it.broken = {"web"}
    assert it.woken(70, down=ONE) == ["spare critical"]
    it.acknowledge("s1")
    assert it.escalating() == 0
    it.withdraw("s1")
    assert it.woken(20, down=ONE) == ["spare critical"]


@pytest.mark.slow
@pytest.mark.parametrize("grouped", ["", GROUPED], ids=["digest", "group"])
def test_a_shared_page_is_acknowledged_with_its_last_open_member(grouped: str) -> None:
    it = Acknowledging(f"notify: web{grouped}")
    it.storm()
    for name in NAMES[1:]:
        it.acknowledge(name)
    assert it.escalating() == 1
    it.woken(6, degraded=NAMES[1:])
    assert it.escalating() == 0
    for name in NAMES[1:]:
        it.withdraw(name)
    assert it.woken(8 + TOGETHER_MAX_S, degraded=NAMES[1:]) == ["web warning"]
    it.woken(8 + TOGETHER_MAX_S, degraded=NAMES)
    assert it.messages("web")[-1].thread not in it.acknowledged
    it.recover(310)  # s1 has returned at once, and is flapping
