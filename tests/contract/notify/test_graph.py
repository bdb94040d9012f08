"""Mail through a mock of Microsoft's login server and of Graph."""

from __future__ import annotations

import base64
import email
import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from msgspec.structs import replace
from support.notify import samples
from support.notify.builders import MESSAGE
from support.ports import free_port

from watchtower.core.model import Outcome
from watchtower.core.schema.statuspage import Logo
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify import channels
from watchtower.notify.delivery import recorder, transport
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.mail.channel import compose
from watchtower.notify.providers.mail.graph import Graph

URL = "o365://wt@x.test/tenant/client/secret/pat.o'neill@x.test"
OBJECT = "0a1b2c3d-0000-4000-8000-0123456789ab"


class Microsoft(BaseHTTPRequestHandler):
    """Answers with the server's `login`, and with what its `answer` makes of a mail."""

    def do_POST(self):
        """Log in, or take a mail."""
        body, (status, answer) = self.rfile.read(int(self.headers["Content-Length"])), self.server.login
        if self.headers["Authorization"] == "Bearer CANARY":
            mail = json.loads(body)["message"]
            self.server.mails.append((self.path, mail))
            status, answer = self.server.answer(mail)
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", "7")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode() if answer else b"")


@pytest.fixture
def microsoft(monkeypatch):
    """Both servers, which accept everything."""
    with HTTPServer(("127.0.0.1", free_port()), Microsoft) as server:
        server.login = 200, {"access_token": "CANARY", "expires_in": 3599}
        server.mails, server.answer = [], lambda _: (202, None)
        for name in ("graph_url", "auth_url", "personal_auth_url"):
            monkeypatch.setattr(Graph, name, f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def send(url: str = URL, message=MESSAGE) -> recorder.Ending:
    """One attempt."""
    channel = Channel(name="mail", url=Secret(url), schema=url.partition(":")[0])
    return transport.attempt(channel, message, recorder.Recorder(lambda: True))


def test_graph_sends_the_same_mail_as_smtp(microsoft):
    assert send(f"{URL}?reply_to=Jörg <a+b@x.test>").outcome is Outcome.ACCEPTED
    ((_, mail),) = microsoft.mails
    assert mail["subject"] == MESSAGE.subject
    assert mail["body"] == {"contentType": "HTML", "content": mail_parts(MESSAGE).html}
    assert [one["emailAddress"] for one in (mail["from"], *mail["toRecipients"], *mail["replyTo"])] == [
        {"address": "wt@x.test", "name": "watchtower"},
        {"address": "pat.o'neill@x.test"},
        {"address": "a+b@x.test", "name": "Jörg"},
    ]
    assert mail["internetMessageId"] == "<ab12@prod.watchtower.invalid>"
    threads = [one["value"] for one in mail["singleValueExtendedProperties"]]
    assert threads == ["<incident-42@prod.watchtower.invalid>"] * 2
    assert all(one["name"].startswith("X-") for one in mail["internetMessageHeaders"])


@pytest.mark.parametrize(
    ("account", "path"),
    [
        ("azure://a%23b@x.test/tenant", "users/a%23b@x.test"),
        (f"o365://{OBJECT}/tenant", f"users/{OBJECT}"),
        ("o365://wt@outlook.com", "me"),
    ],
)
def test_each_kind_of_account(microsoft, account, path):
    """No account needs a lookup, so none needs the permission to read users."""
    assert send(f"{account}/client/secret/ops@x.test").outcome is Outcome.ACCEPTED
    assert [asked for asked, _ in microsoft.mails] == [f"/v1.0/{path}/sendMail"]


def test_refused_ids_do_not_stop_the_alert(microsoft):
    refusal = 400, {"error": {"code": "InvalidInternetMessageHeader"}}
    microsoft.answer = lambda mail: refusal if "internetMessageHeaders" in mail else (202, None)
    assert send().outcome is Outcome.ACCEPTED
    assert microsoft.mails[-1][1]["body"]["content"] == mail_parts(MESSAGE).html


@pytest.mark.parametrize(
    ("status", "code", "kind", "remedy"),
    [
        (403, "ErrorAccessDenied", "lasting", "Mail.Send"),
        (403, "ErrorQuotaExceeded", "lasting", "savesent=no"),
        (404, "MailboxNotEnabledForRESTAPI", "lasting", "Exchange Online"),
        (400, "ErrorInvalidRecipients", "lasting", "check the recipient"),
        (413, "RequestEntityTooLarge", "message", ""),
        (400, "ErrorMessageSizeExceeded", "message", ""),
        (409, "ErrorIrresolvableConflict", "passing", ""),
        (429, "ApplicationThrottled", "passing", ""),
        (503, "ErrorServerBusy", "passing", ""),
    ],
)
def test_refusals_of_graph(microsoft, status, code, kind, remedy):
    microsoft.answer = lambda _: (status, {"error": {"code": code, "message": "No to CANARY. " * 30}})
    ending = send()
    assert ending.detail.startswith(f"HTTP {status}: {code}: No to ***.")
    assert remedy in ending.detail[:200]
    assert (ending.is_permanent, ending.is_about_content) == (kind != "passing", kind == "message")
    assert (ending.outcome, ending.retry_after_s) == (Outcome.REJECTED, 7 if status == 429 else 0)


@pytest.mark.parametrize(
    ("status", "answer", "is_permanent", "words"),
    [
        (401, {"error": "invalid_client", "error_description": "AADSTS7000222: Old."}, True, "Old; create"),
        (400, {"error": "invalid_request"}, True, "the login failed with HTTP 400: invalid_request"),
        (400, {"error": "temporarily_unavailable"}, False, "temporarily_unavailable"),
        (200, {"access_token": "CANARY"}, False, "no usable token"),
        (504, None, False, "HTTP 504"),
    ],
)
def test_a_failed_login_has_delivered_nothing(microsoft, status, answer, is_permanent, words):
    microsoft.login = status, answer
    ending = send()
    assert ending.outcome is (Outcome.NOT_SENT if status == 504 else Outcome.REJECTED)
    assert (ending.is_permanent, ending.is_about_content, microsoft.mails) == (is_permanent, False, [])
    assert words in ending.detail


def test_a_lost_answer_to_the_mail_is_ambiguous(microsoft):
    microsoft.answer = lambda _: (504, None)
    assert (send().outcome, len(microsoft.mails)) == (Outcome.AMBIGUOUS, 1)


def test_a_post_has_the_name_and_the_logo_of_its_page(microsoft):
    post = samples.post("Slow", "Slow", page=replace(samples.PAGE, logo=Logo("logo.png", b"image")))
    send(message=post)
    ((_, mail),) = microsoft.mails
    (logo,) = mail["attachments"]
    assert f'src="cid:{logo["contentId"]}"' in mail["body"]["content"]
    smtp = Channel(name="mail", url=Secret("mailto://localhost?from=wt@x.test&to=a@x.test"), schema="mailto")
    other = email.message_from_bytes(compose(post, channels.build(smtp)))
    (part,) = (one for one in other.walk() if one["Content-ID"] == f"<{logo['contentId']}>")
    assert part.get_payload(decode=True) == base64.b64decode(logo["contentBytes"]) == b"image"
    assert (mail["from"]["emailAddress"]["name"], other["From"]) == (
        "Example Shop",
        "Example Shop <wt@x.test>",
    )
