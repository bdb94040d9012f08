"""Who gets a mail and from whom, by the URL, and the headers that say so."""

from __future__ import annotations

import re
from email import message_from_bytes, policy

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.notify.builders import MESSAGE

from watchtower.config.urls import parse_channel_url
from watchtower.core.formatting import clean
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.providers.mail.channel import compose
from watchtower.notify.providers.mail.headers import message_id

RELAY = "mailto://relay.test/?from=wt@x.test"
GRAPH = "o365://wt@x.test/tenant/client/CANARY"


def channel(url: str) -> Channel:
    """A channel that loads."""
    schema, secret = parse_channel_url(url)
    one = Channel(name="mail", url=secret, schema=schema)
    channels.validate(one)
    return one


@pytest.mark.parametrize(
    "form", [RELAY + "&to={}", "mailto://relay.test/{}?from=wt@x.test", GRAPH + "?to={}", GRAPH + "/{}/"]
)
@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("pat.o'neill@x.test", ""),
        ("Ops+a+b@X.test", ""),
        ("ops=a!b#c@x.test", ""),
        ("ops%dept@x.test", ""),
        ("ops%2541@x.test", "ops%41@x.test"),
        ("r%26d%2Fa%40x.test", "r&d/a@x.test"),
        ('"a, b@c"@x.test', ""),
        ("jörg@x.test", ""),
        ("ops@straße.test", "ops@xn--strae-oqa.test"),
        ("ops@x.xn--p1ai", ""),
        ("ops@[192.0.2.1]", ""),
        ("root@localhost", ""),
        ("Pat O'Neill <pat@x.test>", ""),
        ("Müller, Jörg <j@x.test>", ""),
        ('"Acme, Inc."%20<j@x.test>', "Acme, Inc. <j@x.test>"),
        ("Ann:ann@x.test", "Ann <ann@x.test>"),
    ],
)
def test_a_recipient_is_used_as_written(form, written, meant, caplog):
    one = channel(form.format(written))
    assert channels.addressing(one).startswith(f"to {meant or written}, from wt@x.test")
    assert (list(channels.cautions(one)), caplog.text) == ([], "")
    assert getattr(channels.build(one), "secret", "CANARY") == "CANARY"


@pytest.mark.parametrize("form", [RELAY + "&to={}", GRAPH + "?to={}"])
@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("a@x.test,root@box,", "a@x.test and root@box"),
        ("joann@x.test&TO=ann@x.test", "joann@x.test and ann@x.test"),
        ("a+1@x.test b+2@x.test%3Bpat.o'neill@x.test", "a+1@x.test and b+2@x.test and pat.o'neill@x.test"),
        ("a@x.test Bob <b@x.test> c@x.test (Cy)", "a@x.test and Bob <b@x.test> and Cy <c@x.test>"),
        ('"Doe, J." <j@x.test>, Roe, Ann <a@x.test>', "Doe, J. <j@x.test> and Roe, Ann <a@x.test>"),
        ("a@x.test, A@X.test", "a@x.test"),
    ],
)
def test_several_recipients_are_used_as_written(form, written, meant):
    one = channel(form.format(written))
    assert channels.addressing(one).startswith(f"to {meant}, from wt@x.test")
    assert list(channels.cautions(one)) == []


@pytest.mark.parametrize(
    ("url", "sender", "login"),
    [
        ("a@corp.test:pw@smtp.test/?", "a@corp.test, via smtp.test:587", "a@corp.test"),
        ("smtp.test?user=o'b@corp.test&name=Ö", "Ö <o'b@corp.test>, via smtp.test:587", "o'b@corp.test"),
        ("a:pw@gmail.com?", "a@gmail.com, via smtp.gmail.com:587", "a@gmail.com"),
        ("a@corp.test:pw@yandex.ru?", "a@corp.test, via smtp.yandex.ru:465", "a@corp.test"),
        ("a:pw@corp.test?smtp=mx.test&from=Ops", "Ops <a@corp.test>, via mx.test:587", "a"),
        ("localhost?", "root@localhost, via localhost:587", None),
        ("mail_relay:25?from=A, B <p.o'n@x.test>", "A, B <p.o'n@x.test>, via mail_relay:25", None),
        ("mx.test?from=a@x.test&name=For o@y.test", "For o@y.test <a@x.test>, via mx.test:587", None),
        ("mx.test?from=ö@x.test&name=A", "A <ö@x.test>, via mx.test:587 (needs SMTPUTF8)", None),
        (
            "mx.test?from=a@b&reply=p.o'n@c&reply=D <d@e>",
            "a@b, replies to p.o'n@c and D <d@e>, via mx.test:587",
            None,
        ),
    ],
)
def test_sender_server_and_login(url, sender, login):
    one = channel(f"mailtos://{url}&to=ops@x.test".replace("?&", "?"))
    assert channels.addressing(one) == f"to ops@x.test, from {sender}"
    assert (channels.build(one).user, list(channels.cautions(one))) == (login, [])


@pytest.mark.parametrize(
    ("url", "recipient", "words"),
    [
        (f"{RELAY}&to=ann@x.test,bob.x.test", "ann@x.test", "`bob.x.test` in to="),
        (f"{RELAY}&to=ann lee@x.test", "ann <lee@x.test>", "only to lee@x.test"),
        (f"{RELAY}&to=ann@x.test.", "ann@x.test", "is not a mail address"),
        (f"{RELAY}&to=", "wt@x.test", "add to="),
        (f"{RELAY}&to=a@x.test&from=b@x.test", "a@x.test", "the last from="),
        (f"{RELAY}&to=a@x.test&reply=help", "a@x.test", "`help` in reply="),
        (f"{RELAY}&to=a@x.test&reply=ö@x.test", "a@x.test", "SMTPUTF8"),
        (f"{RELAY}&to=a@x.test&+Cc=b@x.test", "a@x.test", "do not send a copy"),
        (f"{RELAY}&to=a@x.test&+My Team=b", "a@x.test", "an invalid name"),
        (f"{RELAY}&to=a@x.test&port=465", "a@x.test", "add mode=ssl"),
        (f"{RELAY}&to=a@x.test&port=587&mode=ssl", "a@x.test", "mode=starttls"),
        ("mailtos://CANARY:pw@smtp.test?to=a@x.test", "a@x.test", "add from="),
        ("mailtos://b@x.test:pw@smtp.test?to=a@x.test&from=wt.x.test", "a@x.test", "the sender's name"),
        ("mailtos://b@x.test:pw@smtp.office365.com?to=a@x.test", "a@x.test", "o365://"),
        ("mailtos://b:p/CANARY@smtp.test?from=a@x.test", "nobody", "no server"),
        (f"{RELAY}&to=ann@x.test”", "ann@x.test", "is not a mail address"),
        (f"{GRAPH}?to=,", "wt@x.test", "add to="),
        (GRAPH, "wt@x.test", "add to="),
        (f"{GRAPH}?to=ann", "nobody", "`ann` in to="),
        (f"{GRAPH}/ann@x.test/bob.x.test", "ann@x.test", "a part of the path"),
        (f"{GRAPH}/bob.x.test/ann@x.test", "ann@x.test", "a recipient after it"),
    ],
)
def test_what_has_always_loaded_gets_a_warning(url, recipient, words):
    (caution,), addressing = channels.cautions(channel(url)), channels.addressing(channel(url))
    assert words in caution
    assert addressing.partition(",")[0] == f"to {recipient}"
    assert "CANARY" not in caution + addressing


@pytest.mark.parametrize(
    ("url", "words"),
    [
        (f"{RELAY}&to=r&d@x.test", "recipient"),
        (f"{RELAY}&to=a@x.test;b@x.test", "%3B"),
        (f"{RELAY}&to={','.join(f'a{n}@x.test' for n in range(51))}", "more than 50 recipients"),
        (f"{RELAY},b@x.test", "from="),
        (f"{RELAY}&ehlo=a%0D%0ARSET", "ehlo="),
        ("mailto://relay.test?to=a@x.test", "add from="),
    ],
)
def test_an_invalid_mail_url_is_refused_with_a_remedy(url, words):
    with pytest.raises(DeliveryError, match=words):
        channel(url)


@pytest.mark.slow
@given(st.text(max_size=100) | st.text('a.ü "\\<@,=?', max_size=100))
@example("=?utf-8?q?a=0D=0ABcc:_b@x.test?=")
@example('Shop" <evil@x.test>, "')
@example("a" * 64)
def test_headers_are_valid_whatever_the_names_are(text):
    message = replace(MESSAGE, sender_name=text, cluster=text, root=text, delivery_id=text)
    raw = compose(message, channels.build(channel(RELAY)))
    mail = message_from_bytes(raw, policy=policy.default)
    (sender,) = mail["From"].addresses
    assert sender.addr_spec == "wt@x.test"
    # Python's parser keeps the space between two encoded words, against RFC 2047 section 6.2.
    assert sender.display_name.replace(" ", "") == clean(text, 80).replace(" ", "")
    assert not any(value.defects for value in mail.values())
    assert raw.isascii()
    assert all(len(line) <= 76 for line in raw.splitlines() if b"=?utf-8?b?" in line)
    for name in ("Message-ID", "References", "List-Id"):
        assert re.fullmatch(r"<([\w-]+(\.[\w-]+)*@|alerts\.)[\w-]{1,63}\.watchtower\.invalid>", mail[name])


def test_valid_ids_are_kept():
    """Otherwise the threads of open incidents would split at an upgrade."""
    message = replace(MESSAGE, cluster="a" * 63, delivery_id="a.b_c/d")
    assert message_id(message) == f"<a.b_c-d@{'a' * 63}.watchtower.invalid>"
