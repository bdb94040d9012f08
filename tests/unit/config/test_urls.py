"""config/urls.py: passwords that were put into URLs arrive as they are, and the host stays the host.

What arrives is what apprise and our own readers of URLs make of the escaped text.
"""

from __future__ import annotations

import base64

import pytest
from apprise.manager_plugins import NotificationManager

from watchtower.config import urls
from watchtower.config.sources import expanded
from watchtower.config.urls import parse_channel_url
from watchtower.core.addresses import parse_http_url
from watchtower.core.keys import InvalidValue
from watchtower.core.settings import Channel
from watchtower.notify import channels
from watchtower.notify.channels import Redactor

AS_THEY_ARE = (
    "plain1", "Xk7:v2pQ", "50%41off", "p@word", "Xk7[v2]pQ", "é€ü", "pa/ss?wo#rd", "100%", "%", "a%zz",
    "%%41", "%E9x", "a b", "q\"'<>\\|^`{}", "a+b&c=d;e,f!$*()~",
)  # fmt: skip
ESCAPED = {"p%40ss": "p@ss", "a%2Fb": "a/b", "50%25off": "50%off", "a%2Bb": "a+b", "gr%C3%BCn": "grün"}


def arrived(url: str, **environ: str) -> tuple[str, str, str]:
    """User, password and host that the plugin of a channel has."""
    schema, secret = parse_channel_url(expanded(url, environ))
    plugin = channels.build(Channel(name="chat", url=secret, schema=schema))
    return plugin.user, plugin.password, plugin.host


@pytest.mark.parametrize(("written", "meant"), [*((one, one) for one in AS_THEY_ARE), *ESCAPED.items()])
def test_a_password_from_a_variable_arrives_as_it_is(written: str, meant: str) -> None:
    wanted = ("me", meant, "127.0.0.1")
    assert arrived("json://me:${PW}@127.0.0.1:9/x", PW=written) == wanted
    assert arrived("json://${LOGIN}@127.0.0.1:9/x", LOGIN=f"me:{written}") == wanted
    _, header = parse_http_url(expanded("http://me:${PW}@127.0.0.1/", {"PW": written}))
    assert header is not None
    assert base64.b64decode(header.reveal().removeprefix("Basic ")).decode() == f"me:{meant}"


@pytest.mark.parametrize(
    "url", ["mailtos://${U}:${PW}@smtp.example.com?to=a@example.com", "json://${U}:${PW}@smtp.example.com/x"]
)
def test_a_user_may_be_a_mail_address(url: str) -> None:
    """Its `@` does not end the user info, so the password is not sent to the mail domain."""
    assert arrived(url, U="ops@example.com", PW="a:b@c")[:2] == ("ops@example.com", "a:b@c")


def test_a_url_that_was_written_by_hand_is_read_alike() -> None:
    """The last `@` before the path ends the user info, and every escape in it counts."""
    assert arrived("json://me:p@w[1]:%41%@127.0.0.1:9/x") == ("me", "p@w[1]:A%", "127.0.0.1")
    assert arrived("${URL}", URL="json://me:p@ss@127.0.0.1:9/x") == ("me", "p@ss", "127.0.0.1")


@pytest.mark.parametrize(
    "url",
    [
        "waha://{}@127.0.0.1:9/15551230001",
        "evolution://{}@127.0.0.1:9/shop/15551230001",
        "onebot://{}@127.0.0.1:9/@12345",
        "smseagle://{}@127.0.0.1:9/15551230001",
        "opsimate://{}@127.0.0.1:9",
        "ntfy://{}@127.0.0.1:9/x?auth=token",
        "ntfys://{}@127.0.0.1:9/x?priority=high&auth=token",
    ],
)
def test_a_token_may_hold_a_colon(url: str) -> None:
    token = "k7secret:v2pQxyz"
    for written, environ in ((url.format("${TOKEN}"), {"TOKEN": token}), (url.format(token), {})):
        schema, secret = parse_channel_url(expanded(written, environ))
        plugin = channels.build(Channel(name="chat", url=secret, schema=schema))
        assert token in vars(plugin).values()


def test_these_are_the_channels_whose_user_info_is_one_value() -> None:
    """The list is derived from the URL templates of apprise."""
    one: set[str] = set()
    for plugin in NotificationManager().plugins():
        forms = [
            form.partition("://")[2].partition("@") for form in map(str, plugin.templates) if "@" in form
        ]
        if forms and not any(":" in info for info, _, _ in forms):
            schemes = (plugin.protocol, plugin.secure_protocol)
            one.update(*((name,) if isinstance(name, str) else name or () for name in schemes))
    assert one == urls._ONE_VALUE


def test_a_variable_outside_the_user_info_keeps_its_slashes() -> None:
    tokens = "T000/B000/secret"
    assert expanded("slack://${TOKENS}/#ops", {"TOKENS": tokens}) == f"slack://{tokens}/#ops"
    assert expanded("slack://bot@${TOKENS}/@jane", {"TOKENS": tokens}) == f"slack://bot@{tokens}/@jane"


def test_an_invalid_host_is_a_config_error() -> None:
    with pytest.raises(InvalidValue):
        parse_channel_url("json://Xk7[v2]pQ/x")
    schema, secret = parse_channel_url("json://me:Xk7[v2]pQ@127.0.0.1/x")
    redactor = Redactor([Channel(name="chat", url=secret, schema=schema)])
    assert "v2" not in redactor.redact("the password Xk7[v2]pQ is wrong")
