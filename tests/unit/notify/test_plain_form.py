"""The plain form takes the place of the full message: the same identity, and none of its text."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.notify import builders as made
from support.notify import digests
from support.notify.samples import outage

from watchtower.core.model import Arrival, Level, NoticeKind, Severity
from watchtower.core.records.statuspage import Post, PostStatus
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import Link, LinkKind, Message, Tone
from watchtower.notify.messages import plain_form, quorum_loss
from watchtower.notify.messages.render import render
from watchtower.notify.providers import pagers

SETTINGS = made.settings({"chat": "json://chat.example"})


def identity(message: Message) -> tuple[object, ...]:
    """What receivers join, drop and close messages by."""
    ids = (message.delivery_id, message.attempt, message.is_repeat, message.cluster, message.thread)
    return (*ids, message.kind, message.tone, pagers.event_of(message))


@pytest.mark.parametrize("service", ["shop", "drill/chat", "channel/chat"])
@pytest.mark.parametrize("kind", [one for one in NoticeKind if one.is_of_incident])
@pytest.mark.parametrize("level", [Level.DOWN, Level.DEGRADED])
def test_an_incident_keeps_its_identity(service: str, kind: NoticeKind, level: Level) -> None:
    item = made.notification(kind, service=service, notice_level=level, arrival=Arrival.MAYBE)
    full = render(item, made.state(item), SETTINGS)
    direct = plain_form.of_notification(item, made.state(item), SETTINGS, may_repeat=True)
    assert identity(direct) == identity(plain_form.of_message(full)) == identity(full)
    assert direct.subject.endswith(f"] {service} - prod")


@pytest.mark.parametrize("kind", [one for one in NoticeKind if not one.is_of_incident])
def test_other_messages_keep_their_identity(kind: NoticeKind) -> None:
    item = made.notification(kind, service="", incident=0, notice_severity=Severity.WARNING)
    direct = plain_form.of_notification(item, made.state(item), SETTINGS, may_repeat=True)
    assert identity(direct) == identity(render(item, made.state(item), SETTINGS))


def test_a_digest_names_what_fails() -> None:
    members = [digests.member(1, "web"), digests.member(2, "db", NoticeKind.RESOLVED)]
    state = digests.state([digests.incident(1, "web"), digests.incident(2, "db", closed_wall=1.0)], members)
    item = made.notification(NoticeKind.DIGEST, incident=0, members=tuple(one.id for one in members))
    message = plain_form.of_notification(item, state, SETTINGS, may_repeat=False)
    assert (message.subject, message.tone) == ("[DIGEST] web - prod", Tone.FAILURE)
    assert [(one.service, one.kind) for one in message.members] == [("web", "firing"), ("db", "resolved")]


def test_a_post_names_no_peer_and_no_cluster() -> None:
    """Customers read it."""
    post = Post(
        id="p1",
        page="help",
        incident="p0",
        status=PostStatus.RESOLVED,
        title="t",
        text="x",
        author="",
        at_wall=1.0,
    )
    settings = replace(SETTINGS, status_pages={"help": StatusPage(title="Help", notify=("chat",))})
    item = made.notification(NoticeKind.POST, incident=0, notice_reason="post p1")
    state = replace(made.state(item), posts=(post,))
    message = plain_form.of_notification(item, state, settings, may_repeat=False)
    assert identity(message) == identity(render(item, state, settings))
    assert (message.subject, message.peer) == ("[RESOLVED] status update - help", "")


@pytest.mark.parametrize("content", Content)
def test_a_message_without_a_majority_keeps_its_identity(content: Content) -> None:
    alert = UnconfirmedAlert(id="a1", by="a", subjects=("shop",), channel="chat", at_wall=1.0)
    outgoing = Outgoing(id="o1", content=content, channels=("chat",), alerts=(alert,), subjects=("shop",))
    outgoing = replace(
        outgoing,
        periods={"shop": (1.0, 2.0)},
        incidents=(outage("shop", has_ended=content is Content.RESOLVED),),
    )
    direct = plain_form.of_outgoing(outgoing, SETTINGS, 2.0, may_repeat=True)
    assert identity(direct) == identity(quorum_loss.describe(outgoing, SETTINGS, 2.0, may_repeat=True))


def test_no_text_from_outside_is_left() -> None:
    links = (
        Link(kind=LinkKind.ACKNOWLEDGE, name="Acknowledge", url="http://a/1"),
        Link(kind=LinkKind.GRAPH, name="Graph", url="http://casino.example"),
    )
    texts = dict.fromkeys(("subject", "summary", "body", "reason", "title", "footer"), "casino")
    full = replace(made.MESSAGE, **texts, links=links, service="alert/Disk\ud800=?Full/db.example/0123")
    message = plain_form.of_message(full)
    assert message.subject == "[DOWN] Disk Full on db example - prod"
    assert "casino" not in repr(message)
    assert "Acknowledge: http://a/1" in plain(message)
