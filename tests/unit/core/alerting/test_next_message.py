"""The table of messages, asked about ledgers that the real alerter has written."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, service, settings, view

from watchtower.core import commands as c
from watchtower.core.alerting import next_message, wanted
from watchtower.core.alerting.context import Context
from watchtower.core.alerting.next_message import Reason
from watchtower.core.model import Level, Matcher, NoticeKind, Opinion, Outcome, Vote
from watchtower.core.schema.routes import Route

CHANNELS = {"chat": "", "mail": ""}


def routed_to(*names, channels=CHANNELS):
    return settings(service("web", alert=names), channels=channels)


def warned(config):
    """A ledger with the warning of `web`, whose alerts are queued."""
    book = Book()
    for peer in ("a", "b"):
        book.report(peer, {"web": Vote(opinion=Opinion.DEGRADED, since_wall=WALL)})
    run_pass(book, config, 100.0)
    return book


def run_pass(book, config, boot):
    for command in book.decided(config, boot)[0]:
        book.must("a", command)


def deliver(book):
    for item in book.state.queued():
        book.claim(item)
        book.settle(item, Outcome.ACCEPTED)


def asked(book, config, boot=101.0, **changes):
    context = Context(book.state, config, view(), instant(boot))
    incident, items = replace(book.state.incidents[1], **changes), book.items(1)
    due = wanted.follow_ups(context, incident, items)
    messages = next_message.next_messages(context, incident, items, due=due)
    return {one.channel: (one.reason, one.kind) for one in messages}


def test_each_reason_has_one_rule():
    rules = (
        *next_message.IF_AN_OUTAGE_AWAITS_ITS_END,
        *next_message.IF_IT_SHOWS_NOTHING,
        *next_message.IF_IT_SHOWS_AN_ALERT,
        *next_message.IF_IT_HAS_NO_NEWS,
    )
    assert [reason for _, reason, _ in rules] == list(Reason)


@pytest.mark.parametrize(
    ("now_routed_to", "channels", "boot", "expected"),
    [
        (("chat",), CHANNELS, 101.0, {}),
        (("chat", "mail"), CHANNELS, 101.0, {"mail": (Reason.ALERT_MISSED, NoticeKind.FIRING)}),
        (("mail",), {"mail": ""}, 101.0, {"mail": (Reason.NOBODY_KNOWS, NoticeKind.FIRING)}),
        (("chat",), CHANNELS, 1_901.0, {"chat": (Reason.REMINDER_DUE, NoticeKind.REMINDER)}),
    ],
)
def test_after_a_delivered_alert(now_routed_to, channels, boot, expected):
    book = warned(routed_to("chat"))
    deliver(book)
    assert asked(book, routed_to(*now_routed_to, channels=channels), boot) == expected


def test_a_withdrawn_alert_is_made_again_only_where_it_is_missing():
    config = routed_to("chat", "mail")
    book = warned(config)
    unsent = next(item for item in book.items(1) if item.channel == "mail")
    book.must("a", c.Drop(epoch=1, id=unsent.id, reason="silenced", policy_rev=book.state.policy_rev))
    assert asked(book, config) == {"mail": (Reason.ALERT_WITHDRAWN, NoticeKind.FIRING)}


def test_a_worse_status_goes_to_old_and_new_recipients():
    book = warned(routed_to("chat"))
    assert asked(book, routed_to("mail"), level=Level.DOWN) == {
        "chat": (Reason.WORSE_STATUS, NoticeKind.WORSENED),
        "mail": (Reason.ROUTED_BY_WORSENING, NoticeKind.WORSENED),
    }


def test_a_transition_carries_its_alert_and_leaves_nothing_to_repeat():
    config = routed_to("chat")
    book = warned(config)
    book.fails()
    (shift,) = (one for one in book.decided(config, 110.0)[0] if isinstance(one, c.Shift | c.Enqueue))
    assert [draft.kind for draft in shift.drafts] == [NoticeKind.WORSENED]
    book.must("a", shift)
    assert asked(book, config, 111.0) == {}


def test_a_recipient_whose_last_alert_was_a_copy_gets_news_of_its_own():
    channels = {"chat": "mail", "mail": ""}
    config = routed_to("chat", channels=channels)
    book = warned(config)
    (first,) = book.items(1)
    book.claim(first)
    book.settle(first, Outcome.DEAD)
    run_pass(book, config, 101.0)
    assert [item.notice.instead_of for item in book.items(1)] == ["", "chat"]
    assert set(asked(book, config, level=Level.DOWN)) == {"chat"}
    assert set(asked(book, routed_to("chat", "mail", channels=channels), level=Level.DOWN)) == {
        "chat",
        "mail",
    }


def test_a_late_copy_of_a_warning_is_not_the_last_word_on_an_outage():
    routes = (
        Route(match=(Matcher(label="severity", patterns=("critical",)),), notify=("mail",)),
        Route(notify=("chat",)),
    )
    config = replace(
        settings(service("web", alert=None), channels={"chat": "mail", "mail": ""}), routes=routes
    )
    book = warned(config)
    (first,) = book.items(1)
    book.claim(first)
    book.settle(first, Outcome.REJECTED)
    book.fails()
    for boot in (120.0, 410.0, 411.0):
        run_pass(book, config, boot)
    on_mail = [item.notice.level for item in book.items(1) if item.channel == "mail"]
    assert Level.DEGRADED in on_mail
    assert on_mail[-1] is Level.DOWN


def test_no_reminder_of_a_warning_follows_the_alert_of_its_outage():
    config = routed_to("chat")
    config = replace(config, channels={"chat": replace(config.channels["chat"], schema="pagerduty")})
    book = warned(config)
    deliver(book)
    book.fails()
    run_pass(book, config, 1_901.0)
    assert [item.kind for item in book.items(1)] == [NoticeKind.FIRING, NoticeKind.WORSENED]
