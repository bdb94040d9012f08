"""Delivery rules: when, by which peer and on which channel an attempt is made, and the reason shown."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL, Book

from watchtower.core.alerting.delivery import (
    ChannelState,
    NextAttempt,
    channel_state,
    next_attempt,
    urgent_messages,
)
from watchtower.core.ledger.outbox import lane_of
from watchtower.core.model import Attempt, ChannelRow, NoticeKind, Notification, Outcome, Severity, Stage
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, Rate

NOW = WALL + 100.0


def waiting(**fields: Any) -> Notification:
    """An announcement that waits, with other `fields`."""
    return replace(Book().opened()[0], **{"created_wall": NOW, **fields})


def chat(row: ChannelRow | None = None, rate: Rate | None = None, **fields: Any) -> ChannelState:
    """The channel with that row, and all peers in turn."""
    instead = fields.get("fallback", "mail")
    configured = Channel(name="chat", url=Secret("x"), schema="mmost", rate=rate or Rate(), fallback=instead)
    closed = fields.pop("closed", {})
    row = row or ChannelRow()
    alone = channel_state(configured, "chat", row, turns=PEERS, closed=closed, now_wall=NOW)
    return replace(alone, **fields)


def unsent(*peers: str) -> dict[str, Any]:
    """Attempts by these peers in which nothing was sent."""
    tried = tuple(
        Attempt(number=number, peer=peer, outcome=Outcome.NOT_SENT, detail="refused", at_wall=NOW)
        for number, peer in enumerate(peers, 1)
    )
    return {"attempts": tried, "failures": len(peers), "settled_wall": NOW}


def when(item: Notification, channel: ChannelState | None = None) -> tuple[float, str]:
    """In how many seconds, and why."""
    found = next_attempt(item, channel or chat(), NOW)
    return found.at_wall - NOW, found.reason


# ---- the item's own failures


def test_the_first_attempt_is_due_at_once() -> None:
    """This holds even if it was created by a peer whose clock is ahead."""
    expected = NextAttempt(peer="a", channel="chat", at_wall=NOW, reason="first attempt")
    assert next_attempt(waiting(), chat(), NOW) == expected
    assert next_attempt(waiting(created_wall=NOW + 900.0), chat(), NOW) == expected


@pytest.mark.parametrize(
    ("failures", "wait_s"), [(1, 1), (2, 2), (3, 4), (4, 8), (5, 15), (6, 30), (7, 30), (99, 30)]
)
def test_backoff(failures: int, wait_s: float) -> None:
    """After a refusal the next attempt waits longer and longer, at most half a minute."""
    item = waiting(failures=failures, settled_wall=NOW)
    assert when(item) == (wait_s, f"attempt {failures} failed")


@pytest.mark.parametrize(
    ("asked_s", "wait_s", "reason"),
    [
        (0.5, 1, "attempt 1 failed"),
        (1.0, 1, "attempt 1 failed"),
        (1.5, 1.5, "the channel asked to wait"),
        (86_400, 900, "the channel asked to wait"),
    ],
)
def test_the_channel_may_ask_for_more(asked_s: float, wait_s: float, reason: str) -> None:
    """What the provider asked for holds when it is longer than the backoff, up to 15 minutes."""
    assert when(waiting(failures=1, settled_wall=NOW, retry_after_s=asked_s)) == (wait_s, reason)


@pytest.mark.parametrize(
    ("peers", "sender", "wait_s"),
    [("a", "b", 0), ("ab", "c", 0), ("abc", "a", 1), ("abca", "b", 1), ("abcabc", "a", 2), ("aa", "b", 0)],
)
def test_another_peer_tries_at_once_if_nothing_was_sent(peers: str, sender: str, wait_s: float) -> None:
    found = next_attempt(waiting(**unsent(*peers)), chat(), NOW)
    assert (found.peer, found.at_wall - NOW) == (sender, wait_s)


@pytest.mark.parametrize(
    ("peers", "detail", "sender"),
    [
        ("a", "sent, then no answer in time", "b"),
        ("ab", "no answer within the time budget", "c"),
        ("abc", "sent, then no answer in time", "a"),
        ("a", "sent, then HTTP 504", "a"),
    ],
)
def test_after_silence_another_peer_tries(peers: str, detail: str, sender: str) -> None:
    """Each has its turn before the long pause that follows three copies. An answer shows a working path."""
    attempts = tuple(
        Attempt(number=number, peer=peer, outcome=Outcome.AMBIGUOUS, detail=detail, at_wall=NOW)
        for number, peer in enumerate(peers, 1)
    )
    item = waiting(attempts=attempts, failures=len(peers), settled_wall=NOW)
    assert next_attempt(item, chat(), NOW).peer == sender


def test_the_pause_grows_while_the_channel_is_unreachable() -> None:
    """The ledger keeps the latest attempts only; the pause grows all the same."""
    item = waiting(**{**unsent(*"abcabcabca"), "failures": 60})
    assert when(item) == (30.0, "attempt 60 failed")


def test_a_refusal_after_a_cut_starts_the_turns_of_refusals() -> None:
    """The channel was reached, so the refusal is not a network problem."""
    refused = Attempt(number=2, peer="b", outcome=Outcome.REJECTED, detail="HTTP 500", at_wall=NOW)
    item = waiting(attempts=(*unsent("a")["attempts"], refused), failures=2, settled_wall=NOW)
    assert when(item) == (2.0, "attempt 2 failed")


# ---- the channel's gates


@pytest.mark.parametrize(
    ("ago_s", "wait_s"),
    [
        ((), 0.0),
        ((0.5, 0.4), 0.0),
        ((0.5, 0.4, 0.2), 0.5),
        ((2.0, 1.9, 0.0), 0.0),
        ((9.0, 0.3, 0.2, 0.0), 0.7),
        (tuple(float(20 - i) for i in range(20)), 0.0),
        (tuple(1.0 * i for i in range(19, -1, -1)), 1.0),
    ],
)
def test_the_rate_limit_is_a_token_bucket(ago_s: tuple[float, ...], wait_s: float) -> None:
    """Three go at once, then one per second. Only the latest twenty attempts are remembered."""
    row = ChannelRow(recent=tuple(NOW - age_s for age_s in ago_s))
    found_s, reason = when(waiting(), chat(row))
    assert found_s == pytest.approx(wait_s)
    assert reason == ("at most one message every 1 s" if wait_s else "first attempt")


def test_without_a_rate_there_is_no_limit() -> None:
    row = ChannelRow(recent=(NOW,) * 20)
    assert when(waiting(), chat(row, Rate(every_s=0.0))) == (0.0, "first attempt")


def test_retry_after_applies_to_all_messages_of_the_channel() -> None:
    assert when(waiting(), chat(ChannelRow(retry_at_wall=NOW + 30))) == (30, "the channel asked to wait")


HOUR = int(NOW // 3600)
USED_UP = "the channel has reached its limit of 120 messages an hour"


def test_a_hard_ceiling_ends_with_the_hour() -> None:
    """Messages in the current hour count. An hour recorded by a wrong clock does not."""
    hard, full = Rate(is_hard=True), ChannelRow(hour=HOUR, hour_sent=120)
    assert when(waiting(), chat(full, hard)) == ((HOUR + 1) * 3600 - NOW, USED_UP)
    assert when(waiting(), chat(replace(full, hour_sent=119), hard))[0] == 0.0
    assert when(waiting(), chat(replace(full, hour=HOUR + 1), hard))[0] == 0.0
    assert when(waiting(), chat(replace(full, hour=HOUR - 1), hard))[0] == 0.0
    assert when(waiting(kind=NoticeKind.CEILING), chat(full, hard))[0] == 0.0


def slowed(latest_ago_s: float) -> ChannelState:
    """The channel beyond the default ceiling, with a fallback, this long after its latest message."""
    return chat(ChannelRow(hour=HOUR, hour_sent=500, recent=(NOW - latest_ago_s,)))


@pytest.mark.parametrize(
    ("severity", "latest_ago_s", "age_s", "wait_s"),
    [
        ("critical", 10.0, 0.0, 35.0),
        ("critical", 45.0, 0.0, 0.0),
        ("critical", 1.0, 40.0, 5.0),
        ("critical", 1.0, 50.0, 0.0),
        ("warning", 10.0, 0.0, 280.0),
        ("info", 10.0, 280.0, 10.0),
        ("critical", 10.0, -36_000.0, 35.0),
    ],
)
def test_the_default_ceiling_slows_down(
    severity: str, latest_ago_s: float, age_s: float, wait_s: float
) -> None:
    """The pause runs from the previous message, or from the item's creation if earlier; no fallback is used.

    That holds whatever the clock of the alerter was when it wrote the notification.
    """
    item = waiting(created_wall=NOW - age_s)
    item = replace(item, notice=replace(item.notice, severity=Severity(severity)))
    found = next_attempt(item, slowed(latest_ago_s), NOW)
    assert (max(0.0, found.at_wall - NOW), found.channel) == (wait_s, "chat")
    assert found.reason == USED_UP if wait_s else True


@pytest.mark.parametrize(
    ("service", "order", "wait_s"), [("web", 3, 35.0), ("web", 1, 280.0), ("db", 3, 280.0)]
)
def test_a_warning_that_a_critical_alert_waits_for_has_the_short_pause(
    service: str, order: int, wait_s: float
) -> None:
    critical = waiting(id="critical", lane=lane_of(service, "chat"), order=order)
    critical = replace(critical, notice=replace(critical.notice, severity=Severity.CRITICAL))
    warning = waiting(order=2, notice=replace(critical.notice, severity=Severity.WARNING))
    state = replace(Book().state, notifications={one.id: one for one in (warning, critical)})
    assert when(warning, replace(slowed(10.0), urgent=urgent_messages(state, "chat"))) == (wait_s, USED_UP)


def test_what_does_not_wait_for_a_slow_channel() -> None:
    for fields in ({"kind": NoticeKind.CEILING}, {"kind": NoticeKind.TEST}, {"service": "drill/chat"}):
        assert when(waiting(**fields), slowed(1.0))[0] == 0.0
    assert when(waiting(failures=1, settled_wall=NOW), slowed(0.0))[0] == 1.0


def test_the_claim_of_a_dead_peer_is_taken_over_on_a_slow_channel() -> None:
    """It cannot join a digest, so a critical alert in its lane would wait as long as a warning."""
    assert when(waiting(stage=Stage.CLAIMED, attempt=1), slowed(1.0))[0] == 0.0


def test_a_misconfigured_channel_is_tried_every_five_minutes() -> None:
    """Somebody may have fixed it."""
    row = ChannelRow(recent=(NOW - 60.0,), trouble="HTTP 404")
    assert when(waiting(), chat(row)) == (240.0, "it cannot work as configured: HTTP 404")
    assert when(waiting(), chat(row, fallback="")) == (0.0, "first attempt"), "nobody else would tell it"


def test_a_test_goes_to_a_misconfigured_channel_at_once() -> None:
    """A test shows whether it was fixed; other delays, such as Retry-After, still apply."""
    row = ChannelRow(recent=(NOW - 60.0,), trouble="HTTP 404")
    test = waiting(kind=NoticeKind.TEST)
    assert when(test, chat(row)) == (0.0, "first attempt")
    rests = replace(row, retry_at_wall=NOW + 30.0)
    assert when(test, chat(rests)) == (30.0, "the channel asked to wait")


def test_breakers_name_another_peer() -> None:
    """Peers with an open breaker are skipped, and a half-open breaker is preferred to an open one."""
    cut = "open: timed out"
    for closed, on_trial, peer in (
        ({"a": cut}, "", "b"),
        ({"a": cut, "b": "half-open: timed out", "c": cut}, "b", "b"),
        (dict.fromkeys(PEERS, cut), "", "a"),
    ):
        assert next_attempt(waiting(), chat(closed=closed, on_trial=frozenset(on_trial)), NOW).peer == peer
    reason = "the circuit breakers of all peers are open: timed out"
    assert when(waiting(), chat(closed=dict.fromkeys(PEERS, cut))) == (1.0, reason)


# ---- the fallback


@pytest.mark.parametrize(("severity", "after_s"), [("critical", 55.0), ("warning", 300.0), ("info", 300.0)])
def test_a_fallback_after_the_severitys_limit(severity: str, after_s: float) -> None:
    """The higher the severity, the sooner the fallback is used."""
    channel = chat(fallback="mail")
    for age_s, name in ((after_s, "chat"), (after_s + 0.5, "mail")):
        item = waiting(failures=3, settled_wall=NOW, created_wall=NOW - age_s)
        item = replace(item, notice=replace(item.notice, severity=Severity(severity)))
        assert next_attempt(item, channel, NOW).channel == name


SAID = (Attempt(number=1, peer="a", outcome=Outcome.REJECTED, detail="413\u202e too large", at_wall=NOW),)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"stage": Stage.DEAD}, "chat rejected it"),
        ({"stage": Stage.DEAD, "attempts": SAID}, "chat rejected it: 413 too large"),
        ({"failures": 1, "attempts": SAID}, "chat has not accepted it for 55 s: 413 too large"),
        ({"digest": "d1"}, "chat rejected it"),
        ({"failures": 1}, "chat has not accepted it for 55 s"),
        ({}, ""),
        ({"id": "known", "failures": 1}, ""),
    ],
)
def test_the_reason_for_a_fallback(fields: dict[str, Any], reason: str) -> None:
    channel = chat(fallback="mail", dead=frozenset({"d1"}), elsewhere=frozenset({"known"}))
    found = next_attempt(waiting(created_wall=NOW - 90, **fields), channel, NOW)
    assert (found.channel, found.reason if reason else "") == ("mail" if reason else "chat", reason)


def test_notifications_that_wait_for_a_paused_channel_fall_back() -> None:
    """This includes notifications that were never attempted."""
    channel = chat(ChannelRow(retry_at_wall=NOW + 600), fallback="mail")
    mild = waiting()
    mild = replace(mild, notice=replace(mild.notice, severity=Severity.WARNING))
    assert next_attempt(replace(mild, created_wall=NOW - 299), channel, NOW).channel == "chat"
    found = next_attempt(replace(mild, created_wall=NOW - 301), channel, NOW)
    assert found.channel == "mail"
    assert found.reason == "chat has not accepted it for 300 s: the channel asked to wait"


def test_a_critical_alert_that_would_be_late_falls_back_at_once() -> None:
    """A delay that is known to exceed the limit triggers the fallback. A shorter one is waited out."""
    for rest_s, name in ((54.0, "chat"), (56.0, "mail")):
        channel = chat(ChannelRow(retry_at_wall=NOW + rest_s), fallback="mail")
        found = next_attempt(waiting(created_wall=NOW), channel, NOW)
        assert found.channel == name
    assert found.reason == "chat cannot accept it within 55 s: the channel asked to wait"


def test_a_drill_has_no_fallback() -> None:
    """A drill tests one particular channel. Its first attempt does not wait for the channel's turn."""
    row = ChannelRow(recent=(NOW - 60.0,), trouble="HTTP 404")
    drill = waiting(service="drill/chat", created_wall=NOW)
    channel = chat(row, fallback="mail")
    assert (next_attempt(drill, channel, NOW).channel, when(drill, channel)[0]) == ("chat", 0.0)
    assert when(replace(drill, failures=1, settled_wall=NOW - 60), channel)[0] == 240.0


def test_a_misconfigured_channel_falls_back_at_once() -> None:
    """Waiting fixes nothing; but when its next trial is due, that comes first."""
    row = ChannelRow(recent=(NOW - 60.0,), trouble="HTTP 404")
    found = next_attempt(waiting(), chat(row, fallback="mail"), NOW)
    reason = "chat cannot work as configured: HTTP 404"
    assert found == NextAttempt(peer="a", channel="mail", at_wall=NOW, reason=reason)
    due = chat(replace(row, recent=(NOW - 301.0,)), fallback="mail")
    assert next_attempt(waiting(), due, NOW).channel == "chat"


def test_a_fallback_may_have_a_fallback() -> None:
    item = waiting(failures=1, created_wall=NOW - 900)
    item = replace(item, notice=replace(item.notice, instead_of="pager"))
    assert next_attempt(item, chat(fallback="mail"), NOW).channel == "mail"


@pytest.mark.parametrize(("rate", "is_limited"), [(Rate(), False), (Rate(is_hard=True), True)])
def test_a_webhook_has_an_hourly_limit_only_if_the_file_sets_one(rate: Rate, is_limited: bool) -> None:
    hook = Channel(name="hook", url=Secret("x"), schema="json", rate=rate)
    row = ChannelRow(hour=HOUR, hour_sent=500, recent=(NOW - 10,))
    channel = channel_state(hook, "hook", row, turns=PEERS, closed={}, now_wall=NOW)
    assert (next_attempt(waiting(), channel, NOW).at_wall > NOW) is is_limited
