"""Fallbacks, retries, rate limits and summaries without a majority."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import instant, service
from support.core.lone_peer import ALONE, LOSS, WEB, WELL, Peer, config, restart

from watchtower.core.model import Severity
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import ClusterStatus, Content


@pytest.mark.parametrize(
    ("broken_s", "taken"), [(3, ["chat"]), (30, ["mail", "chat"])], ids=["a moment", "for long"]
)
def test_the_recovery_goes_to_every_channel_that_knows_of_the_outage(broken_s: int, taken: list[str]) -> None:
    """Another channel gets it too, once, when that one fails twice."""
    peer = Peer(config(channels={"chat": "mail", "mail": ""}))
    peer.live(70, ALONE, "web")
    peer.broken = {"chat"}
    ends = peer.live(broken_s, ALONE, up=("web",))
    peer.broken = set()
    assert [*ends, *peer.live(60, ALONE, up=("web",))] == [(name, Content.RESOLVED, "web") for name in taken]


def test_when_nothing_answers_it_probes_again_once_a_channel_does() -> None:
    """Its network may have come back with the channel: what failed before that is old."""
    peer = Peer(config())
    peer.broken = {"chat"}
    assert peer.live(90, ALONE, "web", "db", is_cut_off=True) == []
    peer.broken = set()
    notified = []
    while not notified:
        notified = peer.live(1, ALONE, "web", "db", is_cut_off=True)
    assert notified == [LOSS]
    assert peer.live(9, ALONE, "web", "db", is_cut_off=True) == []
    assert peer.live(1, ALONE, "web", "db", is_cut_off=True) == [("chat", Content.DOWN, "web", "db")]


@pytest.mark.parametrize(
    ("broken", "taken"),
    [
        ((), "chat"),
        (("chat",), "mail"),
        (("chat", "mail"), "sms"),
        (("chat", "mail", "sms"), "other"),
    ],
    ids=len,
)
def test_a_notice_tries_every_channel(broken: tuple[str, ...], taken: str) -> None:
    """The order is the channel, its fallback, the fallback's fallback, and then all others."""
    peer = Peer(config(channels={"chat": "mail", "other": "", "mail": "sms", "sms": ""}))
    peer.broken = set(broken)
    assert peer.live(20) == [(taken, Content.NO_MAJORITY, CLUSTER_SUBJECT)]
    assert peer.live(20, ALONE, "web") == [(taken, Content.DOWN, "web")]


def test_a_rejected_message_is_retried_unchanged() -> None:
    """The pauses grow and the delivery id stays. An alert that is resolved meanwhile is not sent."""
    peer = Peer(config())
    peer.broken = {"chat"}
    assert peer.live(60) == []
    assert peer.live(10, ALONE, "web") == []
    peer.broken = set()
    assert peer.live(60) == [LOSS]
    assert peer.sent[0][1].id == "m1"


def test_many_outages_are_few_messages() -> None:
    """The first ones are notified at once, what follows by one message a minute."""
    names = [f"s{number:02}" for number in range(60)]
    peer = Peer(config(*map(service, names)))
    peer.live(20)
    notified = [one for number in range(60) for one in peer.live(2, ALONE, *names[: number + 1])]
    assert 3 <= len(notified) <= 5
    peer.live(61, ALONE, *names)
    assert sorted(name for _, one in peer.sent[1:] for name in one.subjects) == names


def test_an_id_stands_for_one_text() -> None:
    """Another peer may have learned of a refused alert while it was under way, and repeat it."""
    peer = Peer(config())
    peer.live(30)
    peer.broken = {"chat"}
    peer.live(3, ALONE, "web")
    refused = f"m{peer.ids}"
    peer.broken = set()
    assert peer.live(30, ALONE, "web", "db") == [("chat", Content.DOWN, "web", "db")]
    assert peer.sent[-1][1].id != refused


def test_outages_that_end_behind_the_rate_limit_are_summarized() -> None:
    """Each of twenty is in an alert or a summary."""
    names = tuple(f"s{number:02}" for number in range(20))
    peer = Peer(config(*map(service, names)))
    peer.live(20)
    for name in names:
        peer.live(8, ALONE, name, up=tuple(one for one in names if one != name))
    peer.live(61, ALONE, up=names)
    said = [one for _, one in peer.sent if one.content in (Content.DOWN, Content.MISSED)]
    assert sorted(name for one in said for name in one.subjects) == list(names)
    assert len(said) <= 9


def behind_the_rate_limit() -> tuple[Peer, tuple[str, ...]]:
    """Of six outages, three were alerted and one summarized; one has ended unsent, and the last one waits."""
    names = tuple(f"s{number}" for number in range(6))
    peer = Peer(config(*map(service, names)))
    peer.live(20)
    for name in names:
        peer.live(8, ALONE, name, up=tuple(one for one in names if one != name))
    assert [(one.service, one.has_ended) for one in peer.loss.unsent] == [("s5", False), ("s4", True)]
    return peer, names


@pytest.mark.parametrize("status", [ALONE, WELL], ids=["alone", "with a majority"])
def test_outages_that_wait_for_a_message_outlast_a_restart(status: ClusterStatus) -> None:
    """One that ended while the peer did not run is listed until the time when it was last seen."""
    peer, names = behind_the_rate_limit()
    stopped_wall = instant(peer.now).wall
    restart(peer, 3_600)
    peer.live(90, status, up=names)
    said = [one for _, one in peer.sent if one.content in (Content.DOWN, Content.MISSED)]
    assert sorted(name for one in said for name in one.subjects) == list(names)
    assert said[-1].periods["s5"][1] == stopped_wall
    assert peer.loss.unsent == ()


def test_an_outage_that_ends_while_its_alert_is_sent_is_not_called_missed() -> None:
    """The channel is slow."""
    peer = Peer(config())
    peer.live(20)
    sent, held = peer.loss.sending.record_outcome, []
    peer.loss.sending.record_outcome = lambda *arguments: held.append(arguments)
    assert peer.live(3, ALONE, "web") == [("chat", Content.DOWN, "web")]
    peer.live(3, ALONE, up=("web",))
    peer.loss.sending.record_outcome = sent
    sent(*held[0])
    assert peer.live(90, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]


def test_a_summary_from_before_a_restart_knows_what_fails_again() -> None:
    """It waits for the first probes, or "has ended" would be the last message on what is down."""
    peer, _ = behind_the_rate_limit()
    restart(peer)
    peer.live(20, WELL)
    peer.live(60, WELL, "s4")
    assert [set(one.seen) for _, one in peer.sent if "s4" in one.subjects] == [{"s4"}]


@pytest.mark.parametrize("others", [(), ("mail",)])
def test_a_summary_does_not_go_to_a_channel_that_has_become_a_pager(others: tuple[str, ...]) -> None:
    """Another channel gets it, once, if there is one."""
    peer, names = behind_the_rate_limit()
    wanted = config(*map(service, names), channels=dict.fromkeys(("chat", *others), ""))
    pager = replace(wanted.channels["chat"], schema="pagerduty")
    peer.settings = replace(wanted, channels=wanted.channels | {"chat": pager})
    restart(peer)
    said = [one for one in peer.live(200, WELL, up=names) if one[1] is Content.MISSED]
    assert said == [(name, Content.MISSED, "s4", "s5") for name in others]
    assert peer.loss.unsent == ()


def with_phone(**fallbacks: str) -> Peer:
    wanted = config(channels=fallbacks)
    phone = replace(wanted.channels["phone"], schema="twilio", resolved=False)
    return Peer(replace(wanted, channels={**wanted.channels, "phone": phone}))


def test_no_recovery_calls_a_phone() -> None:
    for peer in (with_phone(phone=""), with_phone(chat="phone", phone="")):
        peer.broken = {"chat"}
        assert ("phone", Content.DOWN, "web") in peer.live(40, ALONE, "web")
        assert peer.live(40, ALONE, up=("web",)) + peer.live(90, WELL) == []
        assert peer.loss.is_idle


def test_the_fallback_of_a_phone_gets_its_recoveries() -> None:
    peer = with_phone(phone="chat", chat="")
    peer.broken = {"phone"}
    assert ("chat", Content.DOWN, "web") in peer.live(40, ALONE, "web")
    assert peer.live(40, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]


def test_a_recovery_does_not_fall_back_to_a_phone() -> None:
    peer = with_phone(chat="phone", phone="")
    peer.live(40, ALONE, "web")
    peer.broken = {"chat"}
    assert peer.live(90, WELL) == []


def test_a_channel_of_a_status_page_is_never_tried() -> None:
    usual = config(WEB)
    channels = {"list": replace(usual.channels["chat"], name="list"), **usual.channels}
    pages = {"customers": StatusPage(title="Shop", notify=("list",))}
    peer = Peer(replace(usual, channels=channels, status_pages=pages))
    peer.live(20)
    peer.live(60, ALONE, "web")
    assert {one.content for _, one in peer.sent} == {Content.NO_MAJORITY, Content.DOWN}
    assert not any("list" in one.channels for _, one in peer.sent)


def test_a_storm_of_warnings_does_not_use_up_the_pace_of_critical_alerts() -> None:
    """Each has three messages at once."""
    warnings, critical = [f"w{n}" for n in range(5)], [f"c{n}" for n in range(5)]
    peer = Peer(
        config(*(service(one, severity=Severity.WARNING) for one in warnings), *map(service, critical))
    )
    peer.live(20)
    sent = [peer.live(1, ALONE, *(warnings + critical)[:count]) for count in range(1, 11)]
    assert [len(messages) for messages in sent] == [1, 1, 1, 0, 0] * 2
    assert sent[5] == [("chat", Content.DOWN, "c0", "w3", "w4")]


def test_on_a_failing_primary_channel_neither_alerts_nor_recoveries_take_every_retry() -> None:
    peer = Peer(config(channels={"chat": "", "mail": ""}))
    peer.live(30, ALONE, "web")
    peer.broken = {"chat"}
    assert peer.live(2, ALONE, up=("web",)) == []
    sent = peer.live(60, ALONE, "db", up=("web",))
    assert sent == [("mail", Content.DOWN, "db"), ("mail", Content.RESOLVED, "web")]
