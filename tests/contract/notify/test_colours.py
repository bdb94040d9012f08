"""Only a recovery is drawn green, although every end of an incident closes its page."""

from __future__ import annotations

import json

import pytest
import requests
from support.notify import builders, digests

from watchtower.core.model import NoticeKind
from watchtower.core.phrases import EXPIRED, GONE, PAUSED
from watchtower.notify.delivery import transport
from watchtower.notify.message import Message, Tone
from watchtower.notify.messages import plain_form
from watchtower.notify.messages.render import render


def _messages(subject: str, reason: str) -> list[Message]:
    """The end of an incident alone, in the plain form, and in a digest with a recovery."""
    item = builders.notification(NoticeKind.RESOLVED, service=subject, notice_reason=reason)
    state, settings = digests.state([]), digests.settings(0)
    members = [
        digests.member(1, "dns", NoticeKind.RESOLVED),
        digests.member(2, subject, NoticeKind.RESOLVED, reason=reason),
    ]
    return [
        render(item, state, settings),
        plain_form.of_notification(item, state, settings, may_repeat=False),
        digests.digest([], members, 0),
    ]


@pytest.mark.parametrize(
    ("subject", "reason", "colour"),
    [
        ("mail", "3 of 3 peers see it up", Tone.SUCCESS),
        ("alert/Disk/1", "resolved", Tone.SUCCESS),
        ("old", PAUSED, Tone.INFO),
        ("old", GONE, Tone.INFO),
        ("mail", f"{GONE} as http, now tcp", Tone.INFO),
        ("alert/Disk/1", EXPIRED, Tone.INFO),
        ("alert/Disk/1", GONE, Tone.INFO),
    ],
)
def test_the_tone_stays_whatever_the_colour(subject: str, reason: str, colour: Tone) -> None:
    assert {(one.tone, one.colour) for one in _messages(subject, reason)} == {(Tone.SUCCESS, colour)}


@pytest.mark.parametrize(
    ("url", "mark", "is_kept"),
    [
        (
            "slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ",
            json.dumps("\N{LARGE GREEN CIRCLE}")[1:-1],
            False,
        ),
        (f"discord://{'1' * 24}/{'t' * 64}?format=markdown", str(0x3AA337), False),
        ("pagerduty://key@token", '"resolve"', True),
        ("form://127.0.0.1/", "type=success", True),
        ("json://127.0.0.1/", '"tone": "success"', True),
    ],
)
def test_what_a_channel_receives(url: str, mark: str, is_kept: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    bodies = []

    def record(_: object, request: requests.PreparedRequest, **__: object) -> None:
        bodies.append(request.body.decode() if isinstance(request.body, bytes) else str(request.body))
        raise requests.ConnectionError

    monkeypatch.setattr(requests.Session, "send", record)
    for subject, reason in (("mail", "up"), ("old", PAUSED)):
        transport.rehearse(builders.settings({"one": url}).channels["one"], _messages(subject, reason)[0])
    assert [mark in body for body in bodies] == [True, is_kept]
