"""Whom a notification mentions, tested from the configuration text to the result."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.cli.config_files import load_text
from support.notify.builders import BEGAN_WALL, notification, state

from watchtower.config.mentions import read_mention
from watchtower.core.alerting import mentions
from watchtower.core.model import NoticeKind, Severity, Stage
from watchtower.core.records.prometheus import Alert
from watchtower.errors import ConfigError

FILE = """
notify:
  chat: {url: "slack://a/b/c", mention: {critical: "@here"}, fallback: spare}
  spare: {url: "slack://a/b/d", fallback: last}
  last: {url: "slack://a/b/e", mention: {critical: "@channel"}}
  ann: slack://a/b/f
  bob: slack://a/b/g
services:
  shop: {url: "tcp://127.0.0.1:1", labels: {team: pay}}
  own: {url: "tcp://127.0.0.1:1", labels: {team: pay}, alert: chat}
rotations:
  duty: {people: [ann, bob], every: "day 00:00", start: 2026-01-01}
escalation:
  steps: [{notify: chat}, {after: 10m, notify: duty}]
routes:
  - {notify: chat, active: "thu 08:00-18:00", mention: {critical: U0DAYTIME}, continue: true}
  - {match: {team: pay}, notify: steps, mention: {critical: S0PAYMENT, warning: U0WARNING}}
  - {notify: chat, mention: {critical: U0THEREST}}
"""
BOTH = ("here", "S0PAYMENT")


@pytest.fixture(scope="module")
def settings(tmp_path_factory):
    return load_text(tmp_path_factory.mktemp("mentions"), FILE)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        *(({"kind": NoticeKind(kind)}, BOTH) for kind in ("firing", "worsened", "reminder", "escalation")),
        *(({"kind": NoticeKind(kind)}, ()) for kind in ("resolved", "test", "post", "missed", "audit")),
        ({"notice_severity": Severity.WARNING}, ("U0WARNING",)),
        ({"notice_severity": Severity.INFO}, ()),
        ({"notice_at_wall": BEGAN_WALL + 9 * 3600}, ("here", "U0DAYTIME", "S0PAYMENT")),
        ({"attempt": 9, "created_wall": BEGAN_WALL + 9 * 3600}, BOTH),
        ({"service": "own"}, ("here",)),
        ({"service": "cluster"}, ("here", "U0THEREST")),
        ({"channel": "ann"}, ("S0PAYMENT",)),
        ({"channel": "bob"}, ()),
        ({"channel": "removed"}, ()),
        ({"channel": "spare"}, ()),
        ({"channel": "spare", "notice_instead_of": "chat"}, BOTH),
    ],
)
def test_one_notification(settings, fields, expected):
    item = notification(**fields)
    assert mentions.of_notification(item, state(item), settings) == expected


def test_the_fallback_of_a_fallback(settings):
    """It stands in for both channels before it."""
    first = replace(notification(channel="spare", notice_instead_of="chat"), id="1")
    second = notification(channel="last", notice_instead_of="spare")
    assert mentions.of_notification(second, state(first, second), settings) == ("channel", "S0PAYMENT")


def test_a_posted_alert_is_routed_by_its_labels(settings):
    """It has no service in the file."""
    item = notification(service="alert/Disk")
    posted = replace(
        state(item),
        alerts={item.service: Alert(labels={"team": "pay"}, starts_wall=0, ends_wall=1, received_wall=0)},
    )
    assert mentions.of_notification(item, posted, settings) == BOTH


@pytest.mark.parametrize(("closed_wall", "expected"), [(0.0, BOTH), (BEGAN_WALL + 60, ())])
def test_a_digest_mentions_for_what_still_fires(settings, closed_wall, expected):
    """An alert that has ended wakes nobody."""
    member = replace(notification(stage=Stage.DIGESTED), id="1")
    digest = notification(NoticeKind.DIGEST, incident=0, members=("1", "pruned"))
    known = state(member, digest, closed_wall=closed_wall)
    assert mentions.of_notification(digest, known, settings) == expected


@pytest.mark.parametrize(("channel", "expected"), [("chat", BOTH), ("spare", BOTH), ("bob", ())])
def test_without_a_majority(settings, channel, expected):
    assert mentions.of_unconfirmed(channel, ["shop", "own"], settings, BEGAN_WALL) == expected


@pytest.mark.parametrize(
    ("text", "who"),
    [
        ("here", "here"),
        ("<!channel>", "channel"),
        ("@W012ABCDEF", "W012ABCDEF"),
        ("<@U012ABCDEF|ann>", "U012ABCDEF"),
        ("<!subteam^S012ABCDEF|@ops>", "S012ABCDEF"),
    ],
)
def test_pasted_forms(text, who):
    """Only the ID is kept."""
    assert read_mention(text) == who


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ('{critical: "@ann"}', "Copy member ID"),
        ("{critical: SECURITYTEAM}", "Copy group ID"),
        ('{critical: "<@U012ABCDEF><!everyone>"}', "need an ID"),
        ("{critical: C012ABCDEF}", "of a conversation"),
        ('{critical: "U012ABCDEF, U012ABCDEG"}', "write a list"),
        ('{critical: "@everyone"}', "@channel"),
        ("{critical: [@here]}", "quotes"),
        ("{critcal: here}", "did you mean `critical`"),
        ("[here]", "the severity is missing"),
        (f"{{info: {['here'] * 21}}}", "more than 20"),
        ("{info: here}\nstatus_pages: {shop: {notify: chat}}", "status page cannot mention anybody"),
    ],
)
def test_errors(tmp_path, value, words):
    with pytest.raises(ConfigError, match=words):
        load_text(tmp_path, f"notify:\n  chat:\n    url: slack://a/b/c\n    mention: {value}\n")
