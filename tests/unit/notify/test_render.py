"""Rendered messages against golden files, and hostile text rendered inert.

A golden file shows one message in every format. WATCHTOWER_REWRITE=1 rewrites the files; review the diff.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, service, settings
from support.notify import builders as made
from support.notify import digests as storms
from support.notify.formats import markdown
from support.notify.samples import SAMPLES, UNCONFIRMED, unconfirmed

from watchtower.core import commands as c
from watchtower.core.formatting import rounded_duration
from watchtower.core.model import (
    Arrival,
    Attempt,
    ChannelRow,
    Evidence,
    NoticeKind,
    Opinion,
    Outcome,
    Stage,
    State,
)
from watchtower.core.settings import CLUSTER_SUBJECT, Service, WithoutQuorum
from watchtower.core.status import Content, Obstacles
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.message import Message
from watchtower.notify.messages import quorum_loss
from watchtower.notify.messages.render import LOST_NOTE, STOPPED_NOTE, UNDELIVERED_NOTE, render
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.slack.blocks import slack_bare, slack_payload
from watchtower.notify.providers.webhook import webhook_body
from watchtower.probes.kinds.tcp import TcpTarget

GOLDEN = Path(__file__).parent / "golden"
_STYLES = re.compile(r' (?!href)\w+="[^"]*"|<!--.*?-->\n')


def shown(message: Message) -> str:
    """The message in every format, as one text."""
    mail = mail_parts(message)
    parts = {
        "subject": message.subject,
        "160 characters": short(message),
        "plain": plain(message),
        "markdown": markdown(message),
        "slack": json.dumps(slack_payload(message, is_bot=True), indent=1, ensure_ascii=False),
        "slack, bare": json.dumps(slack_bare(message, is_bot=False), indent=1, ensure_ascii=False),
        "webhook": json.dumps(_shortened(webhook_body(message)), indent=1, ensure_ascii=False),
        "mail, html without its styles": _STYLES.sub("", mail.html.partition("</head>")[2]).lstrip(),
    }
    return "".join(f"======== {name}\n{text}\n" for name, text in parts.items())


def _shortened(body: dict[str, Any]) -> dict[str, Any]:
    """The body with two members of a digest at most: the others look the same."""
    return body | {"members": body["members"][:2]}


@pytest.mark.parametrize("name", SAMPLES)
def test_every_kind_of_message_reads_as_its_golden_file(name: str) -> None:
    path, text = GOLDEN / f"{name}.txt", shown(SAMPLES[name]())
    if os.environ.get("WATCHTOWER_REWRITE"):
        path.write_text(text, encoding="utf-8")
    assert text == path.read_text(encoding="utf-8")


SLOW = "its writes are not confirmed within 2 s"


@pytest.mark.parametrize(
    ("obstacles", "elsewhere", "cause"),
    [
        (Obstacles(missing=("c",)), ("b", "c"), " on peer a: it is cut off from c"),
        (
            Obstacles(slow_disks={"a": 3.0, "b": 0.3}),
            ("b",),
            " on peer a: the disk of peer a is slow (3.0 s for a sync)",
        ),
        (Obstacles(slow_disks={"b": 3.0}, missing=("c",)), ("b",), " on peer a: it is cut off from c"),
        (
            Obstacles(slow_disks={"b": 0.7, "c": 3.04}, stall=SLOW),
            (),
            ": the disks of peers b and c are slow (3.0 s for a sync)",
        ),
        (
            Obstacles(slow_disks={"a": 3.0}, missing=("b", "c")),
            (),
            ": no majority, peer a cannot reach b and c",
        ),
        (
            Obstacles(small_packets=("b",), missing=("b",), stall=SLOW),
            (),
            ": peer a reaches b only with small packets",
        ),
        (Obstacles(stall=SLOW), (), f": no progress on peer a, {SLOW}"),
        (Obstacles(stall=SLOW, slow_disks={"b": 0.3}), (), f": no progress on peer a, {SLOW}"),
        (Obstacles(stall=SLOW, missing=("c",)), ("b",), f" on peer a: no progress on peer a, {SLOW}"),
        (Obstacles(foreign_data={"b": "x"}), (), ": the data of another peer is on the volume of b"),
        (Obstacles(slow_answers={"b": 6.04}), (), ": slow link from peer a to b (6.0 s for an answer)"),
        (
            Obstacles(disk_errors={"b": "no room"}, stall=SLOW),
            (),
            ": peer b cannot write to its disk (no room)",
        ),
        (Obstacles(), (), ": no majority on peer a"),
    ],
)
def test_the_notice_names_the_cause(obstacles: Obstacles, elsewhere: tuple[str, ...], cause: str) -> None:
    outgoing = unconfirmed(Content.NO_MAJORITY, "cluster", obstacles=obstacles, elsewhere=elsewhere)
    message = quorum_loss.describe(outgoing, made.settings(), made.BEGAN_WALL, may_repeat=False)
    assert message.subject == f"[prod] MONITORING IS BLIND{cause}"


def test_with_policy_hold_the_notice_says_that_no_alerts_are_sent() -> None:
    settings = made.settings()
    cluster = replace(settings.cluster, without_quorum=WithoutQuorum(policy="hold"))
    settings = replace(settings, cluster=cluster)
    message = quorum_loss.describe(UNCONFIRMED["no_majority"], settings, 1.0, may_repeat=False)
    assert any("No service alert is sent" in note for note in message.notes)


@pytest.mark.parametrize("others", [(), ("shop",), (CLUSTER_SUBJECT,)])
def test_without_a_majority_a_removed_service_has_not_recovered(others: tuple[str, ...]) -> None:
    outgoing = unconfirmed(Content.RESOLVED, "removed", *others)
    message = quorum_loss.describe(outgoing, made.settings(), 1.0, may_repeat=False)
    assert message.members[0].state == "CLOSED"
    if others:
        assert "removed" not in message.subject + message.summary
        assert [one.title for one in message.groups if "removed" in one.lines] == ["No longer monitored (1)"]
    else:
        assert message.subject.startswith("[CLOSED] removed")
        assert message.summary == "removed is no longer monitored after 4 min 12 s."


def test_who_needs_what_fails_is_counted_before_any_of_them_fails() -> None:
    """At the first alert its dependents have not failed yet: `0 failing` would mislead."""
    only = storms.state([storms.incident(7, "orders-db")])
    message = render(made.notification(service="orders-db", incident=7), only, storms.settings(2))
    assert ("Affected", "2 services need it") in message.facts


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "0 s"),
        (0, "0 s"),
        (12.4, "12 s"),
        (252, "4 min 12 s"),
        (3_605, "1 h"),
        (7_800, "2 h 10 min"),
        (273_600, "3 d 4 h"),
    ],
)
def test_durations_are_shown_in_their_two_largest_units(seconds: float, text: str) -> None:
    assert rounded_duration(seconds) == text


def test_a_repeat_says_why_it_may_be_one() -> None:
    stopped = made.notification(arrival=Arrival.MAYBE)
    attempt = Attempt(number=1, peer="a", outcome=Outcome.AMBIGUOUS, detail="", at_wall=0.0)
    assert render(stopped, made.state(), made.settings()).notes == (STOPPED_NOTE,)
    lost = replace(stopped, attempts=(attempt,))
    assert render(lost, made.state(), made.settings()).notes == (LOST_NOTE,)
    assert render(made.notification(), made.state(), made.settings()).notes == ()


@pytest.mark.parametrize(
    ("stage", "arrival", "notes"),
    [
        (Stage.DELIVERED, Arrival.PROOF, ()),
        (Stage.SUPERSEDED, Arrival.MAYBE, (UNDELIVERED_NOTE,)),
        (Stage.DEAD, Arrival.NO, (UNDELIVERED_NOTE,)),
    ],
)
def test_a_recovery_says_when_its_alert_may_not_have_arrived(
    stage: Stage, arrival: Arrival, notes: tuple[str, ...]
) -> None:
    firing = replace(made.notification(stage=stage, arrival=arrival), id="feedfeedfeedfeed", order=6)
    resolved = made.notification(NoticeKind.RESOLVED)
    assert render(resolved, made.state(firing, resolved), made.settings()).notes == notes


@pytest.mark.parametrize(("arrival", "notes"), [(Arrival.MAYBE, (LOST_NOTE,)), (Arrival.NO, ())])
def test_the_alert_after_a_mute_is_marked_if_the_one_before_may_have_arrived(arrival, notes) -> None:
    first = replace(
        made.notification(stage=Stage.SUPERSEDED, arrival=arrival), id="feedfeedfeedfeed", order=6
    )
    second = made.notification()
    assert render(second, made.state(first, second), made.settings()).notes == notes
    digest = replace(second, id="d1ge57d1ge57d1ge", kind=NoticeKind.DIGEST, incident=0, members=(second.id,))
    assert render(digest, made.state(first, second, digest), made.settings()).notes == notes
    assert not render(second, made.state(replace(first, is_retracted=True), second), made.settings()).notes


def test_the_subject_keeps_the_cluster_name_however_long_the_rest() -> None:
    """The cluster's name distinguishes production from staging."""
    settings = made.settings()
    long = Service(name="shop", target=TcpTarget(host="h", port=1), voters=("a",), title="x" * 500)
    settings = replace(settings, services={"shop": long})
    subject = render(made.notification(), made.state(), settings).subject
    assert len(subject) <= 150
    assert subject.startswith("[DOWN] xxx")
    assert subject.endswith(" - prod")


def test_a_long_cause_is_cut_in_the_subject_alone() -> None:
    cause = "certificate of CN=Middle expires in 2.9 days (minimum 21 days), after a redirect to https://a/"
    seen = (Evidence(peer="a", opinion=Opinion.DOWN, text=cause),)
    message = render(made.notification(notice_evidence=seen), made.state(), made.settings())
    assert cause not in message.subject
    assert cause in message.summary


def test_a_link_that_is_no_plain_web_address_is_left_out() -> None:
    """A configured runbook may be any string; only http(s) without markup becomes a link."""
    settings = made.settings(public_url="https://s.example.com")
    for url in ("javascript:alert(1)", "https://x/>|<!channel>", 'https://x/"onclick', "ftp://x", ""):
        bad = replace(settings.services["shop"], runbook=url, dashboard="")
        message = render(made.notification(), made.state(), replace(settings, services={"shop": bad}))
        assert [link.label for link in message.links] == ["Acknowledge", "Silence", "Status"]


def test_an_unknown_incident_and_an_empty_state_still_render() -> None:
    """An alert must not be lost because its context is missing."""
    for kind in NoticeKind:
        item = made.notification(kind, service="gone", notice_evidence=())
        subject = render(item, State(), made.settings()).subject
        assert ("gone" in subject) is kind.is_of_incident
        assert subject.endswith(" - prod") is (kind is not NoticeKind.POST)


def test_the_reference_lists_every_kind_and_every_field_of_a_webhook() -> None:
    """docs/reference/messages.md is what receivers are written by."""
    text = (Path(__file__).parents[3] / "docs" / "reference" / "messages.md").read_text(encoding="utf-8")
    for kind in NoticeKind:
        assert f"| `{kind.value}` | `[" in text
    rows = text.partition("| field | meaning |")[2].partition("\n\n")[0].splitlines()[2:]
    listed = [name for row in rows for name in re.findall(r"`(\w+)`", row.split("|")[1])]
    body = webhook_body(render(made.notification(), made.state(), made.settings()))
    assert sorted(listed) == sorted(body)


def test_a_webhook_gets_every_member_of_a_digest() -> None:
    """The text has ten names and a link; the JSON has all of them with their causes."""
    members = webhook_body(storms.storm())["members"]
    assert len(members) == 503
    by_service = {member["service"]: member for member in members}
    assert by_service["shop-499"]["cause"] == "orders-db"
    assert by_service["orders-db"]["cause"] == ""
    assert (by_service["shop-500"]["kind"], by_service["shop-500"]["level"]) == ("resolved", "up")
    assert by_service["dns"]["severity"] == "warning"


def test_a_repeated_digest_says_what_has_resolved_since() -> None:
    """It is repeated whole, for it may have arrived; but nobody reads that something is down which is not."""
    book = Book()
    items = [book.opened(name)[0] for name in ("web", "api", "db")]
    draft = book.draft("chat", "*", "1", NoticeKind.DIGEST)
    members = tuple(item.id for item in items)
    book.must("a", c.Coalesce(epoch=1, draft=draft, members=members, at_wall=WALL))
    digest = book.state.notifications[draft.id]
    book.claim(digest)
    book.settle(digest, Outcome.AMBIGUOUS)
    book.closed("web")
    message = render(book.item(digest), book.state, settings(*map(service, ("web", "api", "db"))))
    assert message.subject == "[DIGEST] 2 alerts: api DOWN (test) and 1 more, 1 recovered - test"
    assert message.groups[-1].title == "Recovered (1)"
    assert message.groups[-1].lines == ("web after 1 min",)
    assert {member.service: member.level for member in message.members} == {
        "api": "down", "db": "down", "web": "up",
    }  # fmt: skip


def test_a_service_with_the_name_of_a_failing_channel_keeps_its_own_cause() -> None:
    item = made.notification(notice_evidence=(), notice_reason="the job reported a failure")
    state = replace(made.state(item), channels={"shop": ChannelRow(trouble="Slack says invalid_auth")})
    message = render(item, state, made.settings())
    assert "the job reported a failure" in message.subject
    assert "invalid_auth" not in plain(message)
