"""How a peer names itself to a mail server, without asking the resolver."""

from __future__ import annotations

import socket

import pytest
from support.notify.builders import MESSAGE
from support.sinks import mail

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.recorder import Recorder
from watchtower.notify.providers.mail import smtp

HOSTS = "127.0.0.1 localhost # box\n\n127.0.1.1\tbox.example.test box\n10.0.0.7 short\n"


@pytest.mark.parametrize(
    ("hostname", "greeting"),
    [
        ("peer.example.test", "peer.example.test"),
        ("box", "box.example.test"),
        ("short", "[127.0.0.1]"),
        ("unlisted", "[127.0.0.1]"),
    ],
)
def test_the_greeting(tmp_path, monkeypatch, hostname, greeting):
    """EHLO sends the machine's full name if it has one, or else its address."""
    (tmp_path / "hosts").write_text(HOSTS)
    monkeypatch.setattr(smtp, "HOSTS", tmp_path / "hosts")
    monkeypatch.setattr(socket, "gethostname", lambda: hostname)
    heard = []

    async def note(server, session, envelope, name, replies):
        session.host_name = name
        heard.append(name)
        return replies

    monkeypatch.setattr(mail._Hooks, "handle_EHLO", staticmethod(note), raising=False)
    with mail.MailSink() as sink:
        url = f"mailto://127.0.0.1:{sink.port}?from=watchtower@example.test&to=ops@example.test"
        channel = Channel(name="mail", url=Secret(url), schema="mailto")
        assert transport.attempt(channel, MESSAGE, Recorder(lambda: True)).outcome is Outcome.ACCEPTED
    assert heard == [greeting]
