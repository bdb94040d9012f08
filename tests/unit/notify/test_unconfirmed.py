"""What the last peer says of dependents, of incidents from before the loss, and of what it cannot know."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.notify import builders as made
from support.notify.last_peer import CHANNELS, FILE, Cluster, sent_lines
from support.notify.samples import UNCONFIRMED, unconfirmed

from watchtower.core.model import Instant, Opinion
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.status import Content
from watchtower.notify.delivery import amendments
from watchtower.notify.delivery.amendment_queue import AmendmentQueue
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.messages import plain_form
from watchtower.notify.messages.quorum_loss import describe
from watchtower.notify.messages.quorum_loss_body import MEMBERS_MAX

RECEIPT = "C0123ABCDEF/1700000000.000100"
NOW = Instant(wall=WALL + 100, boot=100.0)
OTHER_PEERS = "Other peers may report the same."
STEADY = FILE.replace("window: 6", "window: 60")


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path, STEADY).wait(20)


@pytest.fixture
def alone(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path, STEADY).wait(1).lose_majority().wait(10)


def last_text(cluster: Cluster) -> str:
    return plain(cluster.messages("mail")[-1])


def test_the_dependents_of_every_cause_are_named(alone: Cluster) -> None:
    assert "Affects: login (failing), shop (failing)" in last_text(alone.fail("db", "shop", "login").wait(2))
    text = last_text(alone.fail("cache", "queue", "search", "worker").wait(8))
    assert "Affects: search (failing)" in text
    assert "Affected by queue: worker (failing)" in text


def test_only_the_ledgers_numbers_are_shown(cluster: Cluster) -> None:
    cluster.fail("db").wait(3).fail().wait(30).lose_majority().wait(10)
    assert "the previous incident (#1) lasted" in last_text(cluster.fail("db").wait(8))
    assert "the previous incident lasted 8 s" in last_text(cluster.fail().wait(3).fail("db").wait(3))


def test_a_private_cause_is_named_without_a_number(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, STEADY.replace("alerting: {", "alerting: {suppress: 20s, "))
    cluster.wait(1).lose_majority().wait(10).fail("db", "login").wait(30)
    assert "Cause: Orders DB is down\n" in last_text(cluster)


def test_an_incident_from_before_worsens_and_recovers_with_its_own_times(cluster: Cluster) -> None:
    cluster.fail("db", opinion=Opinion.DEGRADED).wait(10).lose_majority().wait(10).fail()
    text = last_text(cluster.fail("db", opinion=Opinion.DOWN, text="refused").wait(4))
    assert text.startswith("Orders DB is now down, unconfirmed")
    assert "Before: degraded since" in text
    text = last_text(cluster.fail().wait(2))
    assert "Was: refused" in text
    assert "Lasted: 4 s" in text


@pytest.mark.slow
@pytest.mark.parametrize("title", ["Orders DB", "Orders" * 15, "База данных заказов " * 4])
def test_every_channel_shows_the_mark_and_the_caveat_of_an_escalation(tmp_path: Path, title: str) -> None:
    cluster = Cluster(tmp_path, STEADY.replace("Orders DB", title)).wait(20)
    cluster.fail("db", text="very long " * 15).wait(3).lose_majority().wait(42)
    settings = replace(cluster.settings, cluster=replace(cluster.settings.cluster, name="production" * 6))
    escalations = [one for one in cluster.outgoing if one.is_escalation]
    assert {one.channels[0] for one in escalations} == CHANNELS.keys()
    for one in escalations:
        full = describe(one, settings, NOW.wall, may_repeat=True)
        bare = plain_form.of_outgoing(one, settings, NOW.wall, may_repeat=True)
        assert ", unconfirmed - production" in full.subject
        for message in (full, plain_form.of_message(full), bare):
            sent = "\n".join(sent_lines(settings.channels[one.channels[0]], message))
            assert ", unconfirmed" in sent or "annotations.unconfirmed" in sent
            assert "cannot see ack" in sent
            assert "acknowledged" not in sent
            assert "/a/" not in sent


OUTSIDE_THE_LEDGER = UNCONFIRMED | {
    "summary": unconfirmed(Content.MISSED, "shop", periods={"shop": (WALL, WALL + 5)}),
    "feed": unconfirmed(Content.FEED, "shop"),
    "removed": unconfirmed(Content.RESOLVED, "shop", goes_on=("shop",), is_removed=True),
}


@pytest.mark.parametrize("name", OUTSIDE_THE_LEDGER)
def test_every_form_of_every_message_says_that_others_may_report_the_same(name: str, alone: Cluster) -> None:
    """That alone makes it no repeat, because programs drop repeats."""
    outgoing, settings = OUTSIDE_THE_LEDGER[name], made.settings()
    full = describe(outgoing, settings, WALL, may_repeat=False)
    bare = plain_form.of_outgoing(outgoing, settings, WALL, may_repeat=False)
    for message in (full, plain_form.of_message(full), bare):
        assert (message.notes.count(OTHER_PEERS), message.is_repeat) == (1, False)
        for channel in ("mail", "slack", "webhook", "template"):
            assert OTHER_PEERS in "\n".join(sent_lines(alone.settings.channels[channel], message)), channel


def test_alertmanagers_json_says_it_in_an_annotation_except_for_posted_alerts(alone: Cluster) -> None:
    alone.fail("db").wait(2).fire("p1").wait(3)
    service, posted = (body["alerts"][0]["annotations"] for body in alone.bodies("alertmanager")[-2:])
    assert service["unconfirmed"] == f"Sent by peer a alone. {OTHER_PEERS}"
    assert posted == alone.annotations


def test_no_message_of_the_ledger_says_it(cluster: Cluster) -> None:
    messages = cluster.fail("db").wait(3).fail().wait(3).messages("mail")
    forms = [*messages, *map(plain_form.of_message, messages)]
    assert [OTHER_PEERS in plain(message) for message in forms] == [False] * 4


@pytest.mark.parametrize("before_s", [0, 3])
def test_an_escalation_keeps_the_mail_thread_and_opens_a_page(cluster: Cluster, before_s: int) -> None:
    cluster.fail("db").wait(before_s).lose_majority().wait(50).fail().wait(3)
    mails, pages = (
        [one.thread for one in cluster.messages(name) if one.service] for name in ("mail", "jira")
    )
    assert mails == [mails[0]] * 3
    assert pages[0] != pages[1]
    assert sorted(pages[2:]) == sorted(pages[:2])


def test_a_bot_replies_to_its_alert_about_one_service(alone: Cluster) -> None:
    queue, replies = AmendmentQueue("a"), []
    for one in alone.fail("db").wait(43).fail().wait(2).fail("db").wait(2).outgoing:
        if one.channels[0] == "slack" and one.incidents:
            replies.append(queue.first_message("slack", one))
            queue.notified("slack", one, RECEIPT, NOW)
    assert [one and one.receipt for one in replies] == [None, RECEIPT, RECEIPT, None]


@pytest.mark.parametrize("pods", [("p1",), ("p1", "p2")])
def test_an_edit_does_not_guess_how_posted_alerts_have_ended(alone: Cluster, pods: tuple[str, ...]) -> None:
    queue = AmendmentQueue("a")
    for one in alone.fire(*pods, lasts_s=20).wait(38).outgoing:
        if one.channels[0] == "slack":
            queue.notified("slack", one, RECEIPT, NOW)
    edit = amendments.describe(queue._jobs[RECEIPT].amendment, alone.book.state, alone.settings)
    assert edit.subject.startswith("[CLOSED] Disk")
    assert "ended" in plain(edit).partition("\n")[0]


@pytest.mark.parametrize("names", [("db",), ("db", "pay-b")])
def test_after_a_restart_a_recovery_invents_no_times(alone: Cluster, names: tuple[str, ...]) -> None:
    alone.fail(*names).wait(2).fail().wait(0.5)
    alone.sender = QuorumLossSender("a", lambda: "new", alone.sender.alerts, alone.sender.stepped_wall)
    end = alone.wait(15).messages("mail")[-1]
    assert end.state == "RECOVERED"
    assert not [word for word in ("Began", "Lasted", "after") if word in plain(end) + end.summary]


def test_a_recovery_at_the_return_of_the_majority_keeps_its_cause(alone: Cluster) -> None:
    alone.fail("db").wait(2).has_majority = True
    end = alone.fail().wait(15).messages("mail")[-1]
    assert "Was: HTTP 503" in plain(end)
    assert not end.is_unconfirmed


def test_a_fallback_says_whose_alert_it_is() -> None:
    message = describe(
        unconfirmed(Content.DOWN, "shop"), made.settings(), WALL, may_repeat=False, channel="mail"
    )
    assert message.notes == ("Sent here instead of chat.", OTHER_PEERS)


def test_a_storm_is_counted_beyond_the_limit() -> None:
    storm = unconfirmed(Content.DOWN, *(f"s{number}" for number in range(MEMBERS_MAX + 500)))
    message = describe(storm, made.settings(), WALL, may_repeat=False)
    assert plain(message).startswith(
        "s0 is down, unconfirmed, and 999 more alerts, and 500 that are not listed"
    )
    assert (len(message.members), message.groups[0].title) == (MEMBERS_MAX, "Down as seen by peer a (1500)")


@pytest.mark.parametrize(
    ("http", "wanted"),
    [
        ('"https://wiki.test"', ["http://a.test/services/db"]),
        ('"https://lb.test/watch", base_path: /watch', ["http://a.test/watch/services/db"]),
        ('"http://a.test/"', []),
    ],
)
def test_a_link_leads_past_the_load_balancer(tmp_path: Path, http: str, wanted: list[str]) -> None:
    cluster = Cluster(tmp_path, STEADY.replace('"https://watchtower.example.com"', http))
    alert = cluster.wait(1).lose_majority().wait(10).fail("db").wait(2).messages("mail")[-1]
    assert [link.url for link in alert.links if link.peer] == wanted
    assert all(url in plain(alert) for url in wanted)


def test_a_repeat_after_the_recovery_is_not_its_own_previous_incident(alone: Cluster) -> None:
    alert = alone.fail("db").wait(2).outgoing[-1]
    repeat = replace(alert, state=alone.fail().wait(2).outgoing[-1].state)
    assert "previous incident" not in plain(describe(repeat, alone.settings, NOW.wall, may_repeat=True))
