"""What a message says cannot keep it from a real server, and cannot add a header."""

from __future__ import annotations

import re
from collections.abc import Iterator
from email import message_from_bytes, policy
from email.header import decode_header, make_header

import pytest
import requests
from apprise.plugins.gotify import NotifyGotify
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.notify.builders import MESSAGE
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink

from watchtower.core.formatting import clean
from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.message import Link, LinkKind, Message
from watchtower.notify.messages.plain_form import SUMMARY
from watchtower.notify.providers.mail.channel import compose
from watchtower.notify.providers.mail.headers import OWN_HEADERS

SHOP = replace(MESSAGE, service="shop", root="incident-42-abcd")
PIECES = (
    "=?utf-7?q?+2AA-?=", "=?utf-8?q?=0D=0AX-Probe:1?=", "=?utf-8?b?DQpYOjE=?=", "=?x?q?", "?=", "=?",
    "=", "?",
    " ", "\r\n", "\r\n.\r\n", "\x85", "\u2028", "\ud800", "\udc80", "\0", "x" * 70, "y" * 1200, "é", "Zürich",
    "支付" * 20, "\N{FIRE}" * 12, "word", "Bcc: x@example.com",
)  # fmt: skip
TEXTS = st.lists(st.sampled_from(PIECES) | st.text(max_size=8), max_size=12).map("".join)


@pytest.fixture
def smtp() -> Iterator[MailSink]:
    """An SMTP sink."""
    with MailSink() as sink:
        yield sink


@pytest.fixture
def http() -> Iterator[HttpSink]:
    """An HTTP sink."""
    with HttpSink() as sink:
        yield sink


def channel(url: str) -> Channel:
    """A channel with that URL."""
    return Channel(name="chat", url=Secret(url), schema=url.partition(":")[0])


def mailbox(port: int) -> str:
    """The URL of a mailbox on this machine."""
    return f"mailto://127.0.0.1:{port}?from=watchtower@example.com&to=ops@example.com"


def send(url: str, message: Message) -> Ending:
    """One attempt."""
    return transport.attempt(channel(url), message, Recorder(lambda: True))


@given(TEXTS)
@example(PIECES[0])
@example(PIECES[1])
@example("backup @daily")
@example("Lager Süd meldet: Kühlung 3 läuft seit 14 Minuten über Soll, bitte prüfen, ob in Köln zu ist")
def test_text_stays_text_in_a_mail(text: str) -> None:
    texts = dict.fromkeys(("subject", "summary", "footer", "root", "delivery_id"), text)
    message = replace(
        MESSAGE, **texts, cluster=text[:64], links=(Link(kind=LinkKind.RUNBOOK, name="Runbook", url=text),)
    )
    raw = compose(message, channels.build(channel(mailbox(25))))
    assert raw.isascii()
    assert not re.search(rb"\r(?!\n)|(?<!\r)\n|[^\r\n]{999}", raw)
    mail = message_from_bytes(raw, policy=policy.default)
    assert sorted(name.lower() for name in mail) == sorted(OWN_HEADERS - {"content-transfer-encoding"})
    assert [part.get_content_type() for part in mail.iter_parts()] == ["text/plain", "text/html"]
    headers = dict(mail.raw_items())
    assert mail["Subject"] == str(make_header(decode_header(headers["Subject"].replace("\r\n", ""))))
    assert mail["Subject"] == clean(text, 200)
    assert all(len(line) <= 76 for line in f"Subject: {headers['Subject']}".splitlines())
    assert not re.search(r"\S=\?utf-8\?b\?|=\?utf-8\?b\?[^?]*\?=\S", headers["Subject"])
    for name in ("Message-ID", "References", "In-Reply-To"):
        assert re.fullmatch(r"<[\w.-]*@[\w.-]+>", headers[name])


def test_a_mail_that_a_filter_refuses_arrives_in_its_plain_form(smtp: MailSink) -> None:
    smtp.spam = b"casino"
    ending = send(mailbox(smtp.port), replace(SHOP, subject="[DOWN] shop (casino)", summary="casino"))
    assert (ending.outcome, ending.is_permanent) == (Outcome.ACCEPTED, False)
    (mail,) = smtp.mails
    assert mail["Subject"] == "[DOWN] shop - prod"
    assert mail["Message-ID"] == "<ab12@prod.watchtower.invalid>"
    assert mail["References"] == "<incident-42-abcd@prod.watchtower.invalid>"


def test_a_filter_that_refuses_everything_is_reported(smtp: MailSink) -> None:
    smtp.spam = b"Subject"
    ending = send(mailbox(smtp.port), SHOP)
    assert (ending.outcome, ending.is_permanent) == (Outcome.REJECTED, True)
    assert ending.detail == "SMTP 554: looks like spam"


@pytest.mark.parametrize("kind", ["mail", "webhook"])
def test_a_time_that_cannot_be_formatted_does_not_stop_the_message(
    smtp: MailSink, http: HttpSink, kind: str
) -> None:
    url, sink = (mailbox(smtp.port), smtp) if kind == "mail" else (f"json://127.0.0.1:{http.port}/", http)
    assert send(url, replace(SHOP, at_wall=1e18)).outcome is Outcome.ACCEPTED
    (received,) = sink.received
    assert SUMMARY in received.body


@pytest.mark.parametrize("title", ["支付", "two\nlines"])
def test_text_that_a_plugin_puts_into_a_header(
    http: HttpSink, monkeypatch: pytest.MonkeyPatch, title: str
) -> None:
    """The first fails in http.client after the fence, the second in requests, where the plugin catches it."""

    def post(plugin: NotifyGotify, body: str, title: str = "", **_options: object) -> bool:
        try:
            return requests.post(http.url, data=body, headers={"Title": title}, timeout=30).ok
        except requests.RequestException:
            return False

    monkeypatch.setattr(NotifyGotify, "send", post)
    ending = send(f"gotify://127.0.0.1:{http.port}/token", replace(SHOP, subject=title))
    assert ending.outcome is Outcome.ACCEPTED
    (received,) = http.received
    assert SUMMARY in received.body
