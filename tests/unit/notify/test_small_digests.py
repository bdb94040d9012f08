"""A digest of two or three alerts keeps what matters of their own messages."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace
from support.notify import builders
from support.notify import digests as made

from watchtower.core.model import COMMAND_VERSION, Level, NoticeKind
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, ChannelTemplate
from watchtower.notify.delivery.transport import apply_template
from watchtower.notify.formats.layout import layout_of
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.message import LinkKind, Message
from watchtower.notify.messages.render import render


def digest(runbooks: dict[str, str], kind: NoticeKind = NoticeKind.FIRING, **notice: object) -> Message:
    """The digest of these services, each with the name of its runbook."""
    settings = builders.settings(public_url="https://wt.test")
    services = {
        name: replace(settings.services["shop"], name=name, title="", runbook=f"https://rb.test/{runbook}")
        for name, runbook in runbooks.items()
    }
    incidents = [made.incident(number, name) for number, name in enumerate(runbooks, 1)]
    members = [made.member(one.number, one.service, kind, **notice) for one in incidents]
    item = builders.notification(
        NoticeKind.DIGEST, service="*", incident=0, members=tuple(member.id for member in members)
    )
    state = replace(made.state(incidents, members), gate=COMMAND_VERSION)
    return render(item, state, replace(settings, services=services))


def test_it_links_to_a_dashboard_and_to_three_different_runbooks() -> None:
    links = layout_of(digest({"a": "1", "b": "1", "c": "2", "d": "3", "e": "4"})).links
    assert [(link.label, link.url[-1]) for link in links if link.kind is LinkKind.RUNBOOK] == [
        ("Runbook", "1"),
        ("Runbook for c", "2"),
        ("Runbook for d", "3"),
    ]
    assert LinkKind.DASHBOARD in {link.kind for link in links}


def test_a_text_message_names_the_others_and_can_acknowledge_them() -> None:
    text = short(digest({"a": "", "b": "", "c": ""}))
    assert re.search(r"and 2 more - prod - also b, c https://wt\.test/a/digest/", text)


def test_a_text_message_without_room_for_that_link_has_the_list_of_incidents() -> None:
    text = short(digest({"a": "", "b" * 40: ""}))
    assert f"also {'b' * 40} https://wt.test/incidents" in text


def templated(message: Message, **template: str) -> Message:
    own = ChannelTemplate(**template)
    return apply_template(message, Channel(name="to", url=Secret("slack://"), schema="slack", template=own))


@pytest.mark.parametrize("subject", ["", "{{ state }}: {{ title }}", "at home {{ subject }}"])
@pytest.mark.parametrize("body", ["", "{{ summary }}"])
def test_a_text_message_names_each_alert_whatever_the_template(subject: str, body: str) -> None:
    text = short(templated(digest({"one": "", "two": "", "zero": ""}), subject=subject, body=body))
    assert [text.count(name) for name in ("one", "two", "zero")] == [1, 1, 1]


@pytest.mark.parametrize("body", ["{{ summary }}", "{{ standard }}"])
def test_its_links_work_in_the_text_of_a_template(body: str) -> None:
    message = digest({"a": "1", "b": "2"})
    layout, text = layout_of(message), plain(templated(message, body=body))
    assert all(link.url in text for link in (layout.button, *layout.links))


def test_ended_outages_are_counted_in_the_plural() -> None:
    message = digest({"a": "", "b": ""}, NoticeKind.EASED, level=Level.DEGRADED)
    assert message.subject == "[DIGEST] 2 outages ended: a, b - prod"
