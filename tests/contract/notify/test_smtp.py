"""The replies of a mail server at each step: what they concern, whether they last, and the remedy."""

from __future__ import annotations

import base64

import pytest
from support.notify.builders import MESSAGE
from support.sinks.authority import make_ca
from support.sinks.mail import MailSink, scripted

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.dispatcher import DETAIL_MAX
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.providers.mail import smtp
from watchtower.notify.providers.mail.errors import Step, smtp_refusal

LOGIN = "&user=alerts&pass=CANARY"


def send(port: int, options: str = "", to: str = "ops@x.test", **more: object) -> Ending:
    """One attempt."""
    url = Secret(f"mailto://127.0.0.1:{port}?from=wt@x.test&to={to}{options}")
    channel = Channel(name="mail", url=url, schema="mailto", **more)
    return transport.attempt(channel, MESSAGE, Recorder(lambda: True))


THREE = ("ann@x.test", "bob@x.test", "cy@x.test")


def test_several_recipients_get_one_mail():
    with MailSink() as sink:
        ending = send(sink.port, to="ann@x.test, Bob <bob@x.test> cy@x.test")
    assert (ending.outcome, ending.detail) == (Outcome.ACCEPTED, "accepted")
    assert [one.path for one in sink.received] == [",".join(THREE)]
    assert sink.mails[0]["To"] == "ann@x.test, Bob <bob@x.test>, cy@x.test"


@pytest.mark.parametrize("who", THREE)
@pytest.mark.parametrize("reply", ["550 no such user", "450 later", "550 go away!", "554 Message rejected"])
def test_a_refused_recipient_is_named_and_the_others_get_the_mail_once(who, reply):
    with MailSink() as sink:
        if reply.startswith("554"):
            sink.unverified = who
        else:
            sink.refused[who] = reply
        ending = send(sink.port, to=",".join(THREE))
    assert ending.outcome is Outcome.ACCEPTED
    assert ending.detail.startswith(f"not delivered to {who}: SMTP {reply[:3]}: {reply[4:].rstrip('!')}")
    assert [one.path for one in sink.received] == [",".join(one for one in THREE if one != who)]


@pytest.mark.parametrize(("last", "is_permanent"), [("550 no such user", True), ("450 later", False)])
def test_a_mail_that_nobody_gets_is_rejected(last, is_permanent):
    with MailSink() as sink:
        sink.refused = dict.fromkeys(THREE, "550 no such user") | {THREE[-1]: last}
        ending = send(sink.port, to=",".join(THREE))
    assert (ending.outcome, ending.is_permanent, sink.received) == (Outcome.REJECTED, is_permanent, [])


@pytest.mark.parametrize(("limit", "mails"), [(1, THREE), (2, ("ann@x.test,bob@x.test", "cy@x.test"))])
def test_recipients_over_the_servers_limit_get_a_further_mail(limit, mails):
    with MailSink() as sink:
        sink.recipients_max = limit
        ending = send(sink.port, to=",".join(THREE))
    assert (ending.outcome, ending.detail) == (Outcome.ACCEPTED, "accepted")
    assert tuple(one.path for one in sink.received) == mails


def test_a_further_mail_that_fails_leaves_the_first_accepted():
    with MailSink() as sink:
        sink.recipients_max, sink.unverified = 2, "cy@x.test"
        ending = send(sink.port, to=",".join(THREE))
    assert ending.outcome is Outcome.ACCEPTED
    assert ending.detail.startswith("not delivered to cy@x.test: ")
    assert ending.cause.is_partial
    assert [one.path for one in sink.received] == ["ann@x.test,bob@x.test"]


def test_an_address_that_needs_smtputf8_does_not_stop_the_others():
    with scripted({"EHLO": "250 mail.test"}) as (port, heard):
        ending = send(port, to="jörg@x.test,ann@x.test")
    assert ending.detail == "not delivered to jörg@x.test: the server does not offer SMTPUTF8"
    assert [line.strip() for line in heard if line.startswith("RCPT")] == ["RCPT TO:<ann@x.test>"]


@pytest.mark.parametrize("end", ["", "!"], ids=["stays", "hangs-up"])
@pytest.mark.parametrize("code", [421, 450, 554])
@pytest.mark.parametrize("step", ["", "EHLO", "STARTTLS", "AUTH", "MAIL", "RCPT", "DATA", "."])
def test_a_refusal_is_shown_at_every_step(step, code, end):
    with scripted({step: f"{code}-its own\n{code} words{end}"}) as (port, _):
        ending = send(port, "&mode=starttls" if step == "STARTTLS" else LOGIN)
    assert ending.detail.partition(";")[0] == f"SMTP {code}: its own words"
    assert (ending.outcome, ending.is_permanent) == (Outcome.REJECTED, code == 554)
    assert ending.is_about_content == ((step, code) == (".", 554))


@pytest.mark.parametrize(
    ("step", "reply", "remedy"),
    [
        ("EHLO", "421 4.7.0 Try again later", "ehlo="),
        ("AUTH", "504 5.7.4 Unrecognized authentication type", "PLAIN or LOGIN"),
        ("RCPT", "550 Unrouteable address", "check the recipient"),
        ("RCPT", "550 5.4.1 Recipient address rejected: Access denied", "check the recipient"),
        ("RCPT", "552 5.2.2 Mailbox full", "make room"),
        ("RCPT", "504 5.5.2 <box>: Helo command rejected: need fully-qualified hostname", "ehlo="),
        ("AUTH", "535 5.7.139 Authentication unsuccessful", "o365://"),
        ("MAIL", "550 5.7.30 not supported for Client Submission", "o365://"),
        ("AUTH", "534 5.7.9 no", "app password"),
        ("MAIL", "530 5.7.0 Must issue a STARTTLS command first", "mailtos://"),
        ("MAIL", "530 5.7.57 Client not authenticated", "password"),
        ("RCPT", "553 5.7.1 <wt@x.test>: Sender address rejected", "from="),
        ("RCPT", "554 5.7.1 Relay access denied", "log in"),
        ("RCPT", "550 5.1.1 <helo@x.test>: unknown", "recipient"),
        (".", "554 5.2.252 SendAsDenied", "from="),
        (".", "554 Message rejected: Email address is not verified.", "from="),
        (".", "550 5.1.1 unknown", "recipient"),
    ],
)
def test_trouble_of_the_channel_has_its_remedy(step, reply, remedy):
    with scripted({step: reply + " and more" * 50}) as (port, _):
        ending = send(port, LOGIN)
    assert reply[4:] in ending.detail
    assert remedy in ending.detail.rpartition("; ")[2]
    assert len(ending.detail) <= DETAIL_MAX
    assert not ending.is_about_content


@pytest.mark.parametrize(
    ("reply", "is_about_content"),
    [
        ("552 5.3.4 too big", True),
        ("554 5.6.0 malformed", True),
        ("550 5.7.1 refused by policy", True),
        ("451 4.7.1 looks like spam, try later", True),
        ("451 4.3.0 queue file write error", False),
        ("552 5.2.2 mailbox full", False),
        ("550 5.4.5 daily limit exceeded", False),
    ],
)
def test_what_a_refusal_after_the_message_concerns(reply, is_about_content):
    with scripted({".": reply}) as (port, _):
        ending = send(port)
    assert (ending.is_about_content, ending.is_permanent) == (is_about_content, reply[0] == "5")


@pytest.mark.parametrize(
    ("replies", "options", "outcome", "words"),
    [
        ({"EHLO": "502 what"}, "", Outcome.ACCEPTED, "accepted"),
        ({"EHLO": "502 what", "HELO": "550 not you"}, "", Outcome.REJECTED, "not you"),
        ({"EHLO": "550 not you!"}, "", Outcome.REJECTED, "not you"),
        ({"EHLO": "!"}, "", Outcome.NOT_SENT, "ehlo="),
        ({"AUTH PLAIN": "504 not this"}, LOGIN, Outcome.ACCEPTED, "accepted"),
        ({"AUTH PLAIN": "454 later", "AUTH": "504 not this"}, LOGIN, Outcome.REJECTED, "454: later"),
        ({"AUTH PLAIN": "535 wrong", "AUTH": "503 only once"}, LOGIN, Outcome.REJECTED, "535: wrong"),
        (
            {"AUTH": "535 " + base64.b64encode(b"\0alerts\0CANARY").decode()},
            LOGIN,
            Outcome.REJECTED,
            ": ***;",
        ),
        ({"EHLO": "250-hi\n250 AUTH XOAUTH2"}, LOGIN, Outcome.REJECTED, "o365://"),
        ({"EHLO": "250-hi\n250 AUTH GSSAPI NTLM"}, LOGIN, Outcome.REJECTED, "only by GSSAPI NTLM"),
        ({"EHLO": "250 hi"}, LOGIN, Outcome.REJECTED, "does not offer a login"),
        ({"": "* OK IMAP ready"}, "", Outcome.NOT_SENT, "not SMTP: * OK IMAP"),
        ({"": "220-more\n" * 9_000}, "", Outcome.NOT_SENT, "not SMTP"),
        ({}, "&mode=ssl", Outcome.NOT_SENT, "mode=starttls"),
        ({"RCPT": "251 will forward", "QUIT": "!"}, "", Outcome.ACCEPTED, "accepted"),
        ({"RCPT": "550-broken off!"}, "", Outcome.REJECTED, "broken off"),
        ({"DATA": "250 ok"}, "", Outcome.NOT_SENT, "unexpected reply 250"),
        ({".": "250-broken off!"}, "", Outcome.AMBIGUOUS, "hung up"),
        ({".": "what"}, "", Outcome.AMBIGUOUS, "not SMTP"),
    ],
)
def test_a_retry_in_the_dialogue_does_not_hide_the_refusal(replies, options, outcome, words):
    with scripted(replies) as (port, _):
        ending = send(port, options)
    assert ending.outcome is outcome
    assert words in ending.detail


@pytest.mark.parametrize(
    ("to", "options"),
    [("Pat.O'Neill@x.test", ""), ('"a b"@x.test', ""), ("jörg@x.test", " SMTPUTF8 BODY=8BITMIME")],
)
def test_the_envelope_is_as_written(to, options):
    with scripted({}) as (port, heard):
        assert send(port, "&ehlo=mon.x.test", to).outcome is Outcome.ACCEPTED
    assert heard[:3] == ["ehlo mon.x.test", f"MAIL FROM:<wt@x.test>{options}", f"RCPT TO:<{to}>"]
    assert f"\r\nTo: {to}\r\n" in heard[4]


def test_a_server_without_smtputf8():
    with scripted({"EHLO": "250 hi"}) as (port, _):
        assert send(port, to="Jörg <j@bücher.test>").outcome is Outcome.ACCEPTED
        ending = send(port, to="jörg@x.test")
    assert (ending.is_permanent, ending.detail.partition(";")[0]) == (
        True,
        "the server does not offer SMTPUTF8",
    )


def test_a_port_with_tls_from_the_start(tmp_path, monkeypatch):
    ca = make_ca(tmp_path)
    with MailSink(tls=ca.context, implicit=True) as sink:
        assert "mode=ssl if this port" in send(sink.port, timeout_s=0.3).detail
        monkeypatch.setattr(smtp, "TLS_PORT", sink.port)
        assert send(sink.port, timeout_s=0.3).detail.endswith(smtp.ADD_SSL)
        assert "`ca`" in send(sink.port, "&mode=ssl").detail
        assert send(sink.port, "&mode=ssl", ca_file=str(ca.ca_file)).outcome is Outcome.ACCEPTED


@pytest.mark.parametrize(
    "text", ["User unknown", "5.7.1 Recipient address rejected", "Sending paused for this account"]
)
def test_a_late_refusal_of_recipient_or_account_concerns_the_channel(text):
    """Some servers say so only after the message."""
    ending = smtp_refusal(Step.MESSAGE, 554, text, text)
    assert (ending.is_permanent, ending.is_about_content) == (True, False)


def test_a_busy_server_is_no_reason_to_change_the_ehlo_name():
    with scripted({"EHLO": "421 4.7.0 Too many connections"}) as (port, _):
        assert send(port).detail == "SMTP 421: 4.7.0 Too many connections"
