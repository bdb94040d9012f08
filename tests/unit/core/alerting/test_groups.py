"""Groups as their receivers see them: times, members, pages, fallbacks, and dead man's switches."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner
from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.cli.lint import warnings
from watchtower.cli.main import main
from watchtower.core.alerting import delivery, escalation
from watchtower.core.alerting.context import Context
from watchtower.core.commands import AddSwap, SetSilence, StartDrill
from watchtower.core.ledger import outbox
from watchtower.core.model import Instant, Matcher, Silence, SilenceKind
from watchtower.core.records.oncall import Swap
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.messages.render import render

pytestmark = pytest.mark.slow

FILE = """
notify:
  chat: json://chat.test
  hook: {url: "json://hook.test", format: alertmanager}
  weak: {url: "json://weak.test", fallback: chat}
  pager: pagerduty://key@token
  ping: {url: "json://ping.test", format: alertmanager}
services: {web: "http://web.test"}
escalation: {ladder: [{notify: chat}, {after: 40s, notify: hook}]}
routes:
  - {match: {alertname: Watchdog}, notify: ping, repeat: 20s}
  - {group_by: [team], group_wait: 10s, group_interval: 60s, %s}
"""


def test_wait_interval_and_reminder(tmp_path: Path) -> None:
    """Each message has the whole group. One that has been empty begins with the wait again."""
    it = Alerter(tmp_path, FILE % "notify: hook, repeat: 100s")
    it.post("A", team="db")
    it.until(5).post("B", team="db")
    it.post("X", lasts_s=30, team="web")
    it.until(20).post("C", team="db")
    it.post("A", lasts_s=0, team="db")
    it.until(100).post("Y", team="web")
    assert it.until(200).received() == ["10 A B", "15 X", "70 B C -A", "75 -X", "110 Y", "190 B C"]
    db, web, later, expired, *_ = it.bodies()
    assert db["groupKey"] == later["groupKey"] != web["groupKey"] == expired["groupKey"]
    assert (later["status"], later["groupLabels"], later["commonLabels"]) == ("firing", *[{"team": "db"}] * 2)
    assert (expired["status"], expired["alerts"][0]["expired"]) == ("resolved", True)


@pytest.mark.parametrize(
    ("route", "expected"),
    [("", ["10 A", "70 A -Long", "130 -A"]), (", resolved: false", ["10 A"])],
)
def test_an_alert_that_ends_during_the_group_wait(tmp_path: Path, route: str, expected: list[str]) -> None:
    """Only what has outlasted the wait is mentioned, and only where recoveries are enabled."""
    it = Alerter(tmp_path, FILE % f"notify: hook{route}")
    it.post("A", lasts_s=100)
    it.post("Brief", lasts_s=5)
    it.until(20).post("Long", lasts_s=30)
    assert it.until(140).received() == expected
    assert not it.messages("chat")


@pytest.mark.parametrize(("keys", "expected"), [("", "30 web"), (", group_probes: false", "20 web")])
def test_alerts_wait_for_their_group_but_peers_do_not(tmp_path: Path, keys: str, expected: str) -> None:
    """An alert waits even if it is old, as all are on the day of a migration."""
    it = Alerter(tmp_path, FILE % f"notify: hook{keys}")
    it.until(20).down = {"web", "peer/c"}
    it.post("Old", age_s=11, team="db")
    assert set(it.until(35).received()) == {"20 peer/c", "30 Old", expected}


def test_escalation_counts_from_the_message(tmp_path: Path) -> None:
    """A step is one message for the group, and does not wait again. People see what else fires."""
    it = Alerter(tmp_path, FILE % "notify: ladder")
    it.post("A", "B", team="db")
    it.until(20).post("C", team="db")
    assert it.until(80).received() == ["50 A B"]
    first, second = it.messages("chat")
    assert (len(first.members), second.title, dict(second.facts)["Group"]) == (2, "C", "team=db")
    assert "Still firing in this group (2)" in plain(second)


@pytest.mark.parametrize("channel", ["chat", "hook"])
def test_a_silence_applies_before_the_alerter_has_seen_it(tmp_path: Path, channel: str) -> None:
    """During a failover, any peer may send a message while no alerter marks incidents as muted."""
    it = Alerter(tmp_path, FILE % f"notify: {channel}")
    it.post("Noisy", team="db")
    it.until(20).post("Later", team="db")
    last = it.until(80).book.state.notifications[it.messages(channel)[-1].delivery_id]
    silence = Silence(
        id="quiet",
        kind=SilenceKind.SILENCE,
        matchers=(Matcher(label="alertname", patterns=("Noisy",)),),
        author="ops",
        reason="",
        starts_wall=WALL + 80,
        ends_wall=WALL + 90,
        created_wall=WALL + 80,
    )
    it.book.must("a", SetSilence(silence=silence))

    def text_at(at_s: float) -> str:
        message = render(last, it.book.state, it.settings, now_wall=WALL + at_s)
        return plain(message) if channel == "chat" else str(message.alert_group)

    assert ["Noisy" in text_at(at_s) for at_s in (85, 95)] == [False, True]


def test_the_group_wait_does_not_count_as_a_delay(tmp_path: Path) -> None:
    """Nothing is overdue during it, and the time until the fallback begins after it."""
    it = Alerter(tmp_path, FILE.replace("10s", "100s") % "notify: weak")
    it.broken = {"weak"}
    it.post("A")
    assert (it.until(100).got, delivery.waiting(it.book.state)) == ([], [])
    assert [at_s // 5 * 5 for at_s, _, one in it.until(170).got if one.title == "A"] == [155]


def test_a_removed_route_holds_nothing_back(tmp_path: Path) -> None:
    it = Alerter(tmp_path, FILE % "notify: hook")
    it.post("A")
    it.until(2).load(FILE.partition("routes:")[0] + "routes: [{notify: hook}]")
    assert it.until(15).received() == ["0 A"]


@pytest.mark.parametrize(
    ("channel", "count", "is_merged"), [("chat", 20, False), ("chat", 60, True), ("hook", 60, False)]
)
def test_many_groups(tmp_path: Path, channel: str, count: int, *, is_merged: bool) -> None:
    """They share a digest only in a storm, and never in Alertmanager's JSON."""
    it = Alerter(tmp_path, FILE % f"notify: {channel}")
    for team in range(count):
        it.post("A", team=str(team))
    got = it.until(45).messages(channel)
    assert (sum(len(one.members) or 1 for one in got), len(got) < count) == (count, is_merged)


def _events(it: Alerter) -> list[str]:
    got = it.messages("pager")
    pages = list(dict.fromkeys(one.thread for one in got))
    return [f"{'close' if one.kind == 'resolved' else 'open'} {pages.index(one.thread)}" for one in got]


@pytest.mark.parametrize(
    ("severity", "is_acknowledged", "expected"),
    [
        ("warning", False, ["open 0", "open 0", "close 0"]),
        ("critical", False, ["open 0", "open 1", "close 0", "close 1"]),
        ("warning", True, ["open 0", "open 1", "close 0", "close 1"]),
    ],
)
def test_pages(tmp_path: Path, severity: str, expected: list[str], *, is_acknowledged: bool) -> None:
    """A later alert joins the page unless that would hide it, and the last to end closes it."""
    it = Alerter(tmp_path, FILE % "notify: pager")
    it.post("A", "B", lasts_s=100, severity="warning")
    it.until(20).post("C", lasts_s=130, severity=severity)
    if is_acknowledged:
        it.acknowledge("A")
    assert _events(it.until(180)) == expected[:-1]
    assert _events(it.until(200)) == expected


@pytest.mark.parametrize(("lasts_s", "last"), [(999, "open 0"), (120, "close 0")])
def test_a_recovery_waits_for_the_alert_that_joins_its_page(
    tmp_path: Path, lasts_s: float, last: str
) -> None:
    """The page is closed only if that alert never arrives."""
    it = Alerter(tmp_path, FILE % "notify: pager")
    it.post("A", lasts_s=100)
    it.until(20).post("B", lasts_s=lasts_s)
    it.broken = {"pager"}
    it.until(150).broken = set()
    assert _events(it.until(200)) == ["open 0", last]


@pytest.mark.parametrize("keys", ["", ", group_by: [], group_interval: 5m"])
def test_dead_mans_switch(tmp_path: Path, keys: str) -> None:
    """It is fed at `repeat` even if acknowledged, and learns neither of the end nor of a broken channel."""
    it = Alerter(tmp_path, FILE.replace("20s", f"20s{keys}") % "notify: chat")
    it.broken, it.down = {"chat", "hook", "weak", "pager"}, {"web"}
    it.post("Watchdog", lasts_s=70)
    it.until(5).acknowledge("Watchdog")
    assert it.until(320).received("ping") == [f"{at_s} Watchdog" for at_s in (0, 20, 40, 60)]


def test_an_alert_ends_in_the_group_that_its_receiver_knows(tmp_path: Path) -> None:
    text = FILE % "notify: hook, repeat: 60s"
    it = Alerter(tmp_path, text)
    it.post("A", lasts_s=90)
    it.until(20).load(text.replace("[team]", "[job]"))
    assert it.until(100).received() == ["10 A", "70 A", "90 -A"]
    assert len({one["groupKey"] for one in it.bodies()}) == 1


def test_people_get_descriptions_and_the_runbook(tmp_path: Path) -> None:
    """The members of a group have no message of their own that would say it."""
    it = Alerter(tmp_path, FILE % "notify: chat")
    for name in "AB":
        it.annotations = {"description": f"Disk {name} is full.", "runbook_url": "https://wiki.test/disks"}
        it.post(name)
    (text,) = map(plain, it.until(15).messages("chat"))
    assert all(
        part in text for part in ("A: Disk A is full.", "B: Disk B is full.", "https://wiki.test/disks")
    )


def test_route_test_shows_the_times(tmp_path: Path) -> None:
    """They are those of `test_wait_interval_and_reminder`."""
    path = Alerter(tmp_path, FILE % "notify: hook, repeat: 100s").path
    said = (
        CliRunner()
        .invoke(main, ["route", "test", "--config", str(path), "alertname=A", "service=shop"])
        .output
    )
    assert "10s hook every 2m" in " ".join(said.split()), said
    assert "hook: grouped by [team]; changes to the group are sent every 1m." in said


def test_a_handover_during_the_wait(tmp_path: Path) -> None:
    """The person who has gone off duty is not paged."""
    rotation = "rotations: {duty: {people: [pager, hook], every: monday 09:00}}"
    it = Alerter(tmp_path, FILE % "notify: duty" + rotation)
    swap = Swap(id="1", rotation="duty", person="hook", starts_wall=WALL + 30, ends_wall=WALL + 999)
    it.book.must("a", AddSwap(swap=swap, at_wall=WALL))
    it.post("A")
    it.until(20).post("B")
    assert it.until(100).received() == ["40 B"]
    assert len(it.messages("pager")) == 1


def test_a_switch_is_not_the_default_channel(tmp_path: Path) -> None:
    it = Alerter(
        tmp_path, 'notify: {ping: {url: "json://p.test", dead_mans_switch: true}, chat: "json://c.test"}'
    )
    it.post("A")
    assert [channel for _, channel, _ in it.until(5).got] == ["chat"]


@pytest.mark.parametrize(
    ("more", "expected"),
    [
        ("defaults: {alert: ping}", "also gets other alerts"),
        ("routes: [{notify: [chat, ping]}]", "also gets other alerts"),
        ("routes: [{match: {alertname: Watchdog}, notify: ping}]", ""),
    ],
)
def test_check_warns(tmp_path: Path, more: str, expected: str) -> None:
    """It warns of a switch that swallows alerts."""
    text = """
notify: {chat: "json://c.test", ping: {url: "json://p.test", dead_mans_switch: true}}
services: {web: "http://web.test", db: "tcp://db.test:1"}
"""
    found = warnings(Alerter(tmp_path, text + more).settings)
    mine = [one for one in found if one.startswith("notify.ping")]
    assert [expected in one for one in mine] == [True] * bool(expected)


def test_the_next_step_is_known_during_the_wait(tmp_path: Path) -> None:
    """The incident's page shows it."""
    it = Alerter(tmp_path, FILE % "notify: ladder")
    it.post("A")
    context = Context(it.until(5).book.state, it.settings, it.view, Instant(wall=WALL + 5, boot=5))
    at_wall, (call,) = escalation.next_step(context, it.incident("A"))
    assert (at_wall - WALL, call.channel) == (pytest.approx(50, abs=1), "hook")


def test_the_wait_counts_towards_a_missed_outage(tmp_path: Path) -> None:
    """It ends just after its message has failed, and has lasted long enough to be mentioned."""
    it = Alerter(tmp_path, FILE % "notify: [hook, chat]")
    it.broken = {"chat"}
    it.post("A", lasts_s=13)
    it.until(20).broken = set()
    assert [one.state for one in it.until(90).messages("chat")] == ["MISSED"]


def test_a_switch_is_fed_after_prometheus_has_come_and_gone(tmp_path: Path) -> None:
    """Any other alert would be muted as flapping."""
    it = Alerter(tmp_path, FILE % "notify: chat")
    for at_s in range(0, 120, 20):
        it.until(at_s).post("Watchdog", lasts_s=12, severity="none")
    it.until(120).post("Watchdog", severity="none")
    assert it.until(200).received("ping") == [f"{at_s} Watchdog" for at_s in range(0, 200, 20)]


@pytest.mark.parametrize(
    ("hours", "expected"), [("13:48-18:00", ["90 A B", "150 B -A"]), ("08:00-13:47", ["10 A", "130 -A"])]
)
def test_a_group_keeps_to_the_hours_of_its_route(tmp_path: Path, hours: str, expected: list[str]) -> None:
    """It is 13:46:40. The recovery of a sent alert is sent at any hour."""
    it = Alerter(tmp_path, FILE % f"notify: hook, active: [mon-sun {hours}]" + "  - {notify: []}")
    it.post("A", lasts_s=100)
    it.until(15).post("B")
    assert it.until(200).received() == expected


def test_a_drill_waits_for_no_group(tmp_path: Path) -> None:
    it = Alerter(tmp_path, FILE % "notify: chat")
    it.until(5).book.must("a", StartDrill(channel="chat", by="ops", at_wall=WALL + 5))
    assert it.until(9).messages("chat")[0].subject.startswith("[DRILL]")


def test_a_full_outbox_loses_no_member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The channel is broken while more groups fire than the outbox has places."""
    monkeypatch.setattr(outbox, "UNFINISHED_MAX", 3)
    monkeypatch.setattr(outbox, "RESERVED", 0)
    it = Alerter(tmp_path, FILE % "notify: hook")
    it.broken = {"hook"}
    for number in range(12):
        it.until(number * 3).post(f"A{number}", team=str(number % 6))
    it.until(60).broken = set()
    received = {name for line in it.until(200).received() for name in line.split()}
    assert received >= {f"A{number}" for number in range(12)}


@pytest.mark.parametrize(
    "link", ["needs: db}", "}\ninhibitions: [{source: {service: db}, target: {service: shop}}]"]
)
@pytest.mark.parametrize(
    ("route", "sent_s"),
    [
        ("{match: {service: shop}, notify: pager}", 20),
        ("{match: {service: shop}, notify: pager, group_by: [], group_wait: 10s}", 30),
        ("{match: {service: shop}, notify: []}", 60),
        ("{match: {service: [shop, db]}, notify: pager, continue: true}", 60),
        ("{match: {service: other}, notify: pager, continue: true}", 60),
    ],
)
def test_a_cause_waits_no_longer_than_what_it_mutes(
    tmp_path: Path, link: str, route: str, sent_s: int
) -> None:
    text = f"""
notify: {{hook: {{url: "json://hook.test", format: alertmanager}}, pager: "pagerduty://key@token"}}
routes: [{route}, {{notify: hook, group_by: [], group_interval: 1m}}]
services:
  other: http://other.test
  db: http://db.test
  shop: {{url: "http://shop.test", {link}
"""
    it = Alerter(tmp_path, text)
    it.down = {"other"}
    it.until(20).down |= {"db", "shop"}
    assert [line.split()[0] for line in it.until(70).received() if "db" in line] == [str(sent_s)]
    assert it.incident("shop").muted
