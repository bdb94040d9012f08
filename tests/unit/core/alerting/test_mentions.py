"""Whom a notification mentions, tested from the configuration text to the result."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace
from support.cli.config_files import load_text
from support.notify.builders import BEGAN_WALL, notification, state

from watchtower.config.mentions import read_mention
from watchtower.core.alerting import mentions
from watchtower.core.alerting.route_trial import routed
from watchtower.core.model import NoticeKind, Severity, Stage, State
from watchtower.core.records.oncall import Swap
from watchtower.core.records.prometheus import Alert
from watchtower.errors import ConfigError
from watchtower.notify import cautions
from watchtower.notify.messages.render import render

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
        ("{info: here}\nroutes: [{notify: chat, mention: {info: [here, dutty]}}]", "no such rotation"),
        ("{info: here}\n    slack_id: here", "not the ID of a Slack member"),
        ("{info: here}\n    slack_id: D012ABCDEF", "not the ID of a Slack member"),
        ("[here]", "the severity is missing"),
        (f"{{info: {['here'] * 21}}}", "more than 20"),
        ("{info: here}\nstatus_pages: {shop: {notify: chat}}", "status page cannot mention anybody"),
    ],
)
def test_errors(tmp_path, value, words):
    with pytest.raises(ConfigError, match=words):
        load_text(tmp_path, f"notify:\n  chat:\n    url: slack://a/b/c\n    mention: {value}\n")


# Rotations

ON_CALL = """
notify:
  chat: {url: "slack://a/b/c", mention: {critical: duty}, fallback: spare}
  spare: slack://a/b/d
  team: slack://a/b/e
  ann: {url: "json://ann.test", slack_id: "<@U00000ANN>"}
  bob: slack://xoxb-1-2-a/U00000BOB
  cat: json://cat.test
services: {shop: "tcp://127.0.0.1:1"}
rotations:
  duty: {people: [ann, bob, cat], every: "day 00:00", start: 2026-01-01}
  here: {people: [cat], every: "day 00:00", start: 2026-01-01}
routes:
  - {notify: chat, continue: true}
  - {notify: team, mention: {critical: [here, "@duty", U00000ANN]}}
"""
ANN, BOB, DAY_S = "U00000ANN", "U00000BOB", 86_400


@pytest.fixture(scope="module")
def on_call(tmp_path_factory):
    return load_text(tmp_path_factory.mktemp("on-call"), ON_CALL)


def swapped(person):
    return (Swap(id="1", rotation="duty", person=person, starts_wall=0.0, ends_wall=BEGAN_WALL + DAY_S),)


@pytest.mark.parametrize(
    ("fields", "day", "swap", "expected"),
    [
        ({}, 0, "", (ANN,)),
        ({}, 0, "bob", (BOB,)),
        ({}, 0, "removed", (ANN,)),
        ({"attempt": 9}, 1, "", (BOB,)),
        ({"kind": NoticeKind.REMINDER, "notice_at_wall": BEGAN_WALL + DAY_S}, 1, "cat", (BOB,)),
        ({}, 2, "", ()),
        ({"kind": NoticeKind.RESOLVED}, 0, "", ()),
        ({"channel": "spare", "notice_instead_of": "chat"}, 0, "", (ANN,)),
        ({"channel": "team"}, 0, "", ("here", ANN)),
        ({"channel": "team"}, 1, "", ("here", BOB, ANN)),
    ],
)
def test_a_rotation_mentions_who_is_on_call_when_it_is_sent(on_call, fields, day, swap, expected):
    item = notification(**fields)
    known = replace(state(item), swaps=swapped(swap) if swap else ())
    assert render(item, known, on_call, now_wall=BEGAN_WALL + day * DAY_S + 60).mentions == expected


def test_a_digest_after_a_handover_mentions_only_the_new_person(on_call):
    member = replace(notification(stage=Stage.DIGESTED), id="1")
    digest = notification(NoticeKind.DIGEST, incident=0, members=("1",))
    assert mentions.of_notification(digest, state(member, digest), on_call, BEGAN_WALL + DAY_S) == (BOB,)


@pytest.mark.parametrize("channel", ["chat", "spare"])
def test_a_rotation_without_a_majority(on_call, channel):
    assert mentions.of_unconfirmed(channel, ["shop"], on_call, BEGAN_WALL, swapped("bob")) == (BOB,)


@pytest.mark.parametrize(("person", "expected", "noted"), [("bob", [BOB], []), ("spare", None, ["spare"])])
def test_route_test_knows_the_swaps(on_call, person, expected, noted):
    at = datetime.fromtimestamp(BEGAN_WALL, UTC)
    alert = routed(
        on_call,
        (),
        service="shop",
        level="",
        at=at,
        state=State(swaps=swapped(person)),
        can_mention=cautions.is_slack,
    )
    assert alert.mentions.get("chat") == expected
    assert [note.partition(" is on call")[0] for note in alert.notes] == noted


def test_check_names_who_cannot_be_mentioned(on_call):
    (warning,) = cautions.warnings(on_call)
    assert warning.startswith("notify.cat: cat cannot be mentioned while on call in duty; add `slack_id`")


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        *((f"slack://xoxb-1-a/{to}", BOB) for to in (f"@{BOB}/", f"%2B{BOB}?footer=no", f"?to={BOB}")),
        *((f"slack://xoxb-1-a/{to}", "") for to in (f"#{BOB}", "C012ABCDEF", "WAREHOUSE", "bob@example.com")),
        (f"slack://T0/B0/{BOB}", ""),  # the secret of a webhook
    ],
)
def test_the_id_of_a_direct_message_is_known(tmp_path, url, expected):
    assert load_text(tmp_path, f"notify: {{bob: '{url}'}}").channels["bob"].slack_id == expected
