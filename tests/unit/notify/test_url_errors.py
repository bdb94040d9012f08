"""What is said and logged about a faulty URL shows no secret, whichever plugin reads it."""

from __future__ import annotations

import base64
import logging
import re
from urllib.parse import quote

import pytest
from support.notify.every_plugin import channel, plugins, urls, usable_url

from watchtower.errors import DeliveryError
from watchtower.notify import channels

SECRETS = ("Qz7xKv9WjR4pZq2X", quote("Qz7x+Kv9W/jR4p Zq2X=é", safe=""), "Qz7x.Kv9W,jR4p:Zq2X", "Qz7x")
SHOWN = re.compile("qz7x|kv9w|jr4p|zq2x", re.IGNORECASE)


def said(url: str) -> str:
    """The refusal of a URL, or else its warnings."""
    try:
        channels.validate(channel(url))
        return "\n".join(channels.cautions(channel(url)))
    except DeliveryError as error:
        return str(error)


def faulty_urls(plugin):
    """Malformed secrets in their own places, and a secret as each option or its name."""
    for secret in SECRETS:
        for url in urls(plugin, secret):
            yield from (url, f"{url}?nonsense=1")
    if url := usable_url(plugin):
        # A warning names the recipient and the sender that are used.
        options = [
            one for one in plugin.template_args if one not in ("to", "channel", "channels", "from", "sender")
        ]
        for secret in SECRETS[:3]:
            yield from (f"{url}?{secret}", f"{url}?{secret}=", f"{url}?{secret}=1")
            yield from (f"{url}?{option}={secret}" for option in options)


@pytest.mark.slow
def test_no_plugin_shows_a_secret(caplog):
    caplog.set_level(logging.WARNING)
    leaks = []
    assert sum(bool(usable_url(plugin)) for plugin in plugins()) > 120
    for plugin in plugins():
        for url in faulty_urls(plugin):
            caplog.clear()
            text = f"{said(url)}\n{caplog.text}"
            if SHOWN.search(text):
                leaks.append(f"{url}: {text}")
    assert leaks == []


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("ntfys://ntfy.example.com/ops?auth=Qz7xKv9WjR4pZq2X", "auth= is neither"),
        ("ntfys://ntfy.example.com/ops?mode=Qz7xKv9WjR4pZq2X", "Mode (***)"),
        ("ntfys://ntfy.example.com/ops?mode=privat", "Mode (privat)"),
        ("ntfys://ntfy.example.com/ops?prority=5", "no option prority=; did you mean priority=?"),
        ("ntfys://ntfy.example.com/ops?Qz7xKv9WjR4pZq2X", "no option <unreadable>="),
    ],
)
def test_an_error_still_says_what_is_wrong(url, words):
    assert words in said(url)
    assert not SHOWN.search(said(url))


@pytest.mark.parametrize("server", ["ntfys://ntfy.example.com", "https://ntfy.sh"])
@pytest.mark.parametrize("padding", ["", "="])
@pytest.mark.parametrize(
    ("header", "login"),
    [
        ("Bearer tk_Qz7xKv9WjR4pZq2X", ("token", "tk_Qz7xKv9WjR4pZq2X", None)),
        (
            f"Basic {base64.b64encode(b'jane:Qz7x:Kv9W%41>>>').decode()}",
            ("basic", None, ("jane", "Qz7x:Kv9W%41>>>")),
        ),
    ],
)
def test_the_auth_option_of_ntfy_is_its_encoded_header(server, padding, header, login):
    encoded = base64.b64encode(header.encode()).decode().rstrip("=") + padding
    ntfy = channel(f"{server}/ops?auth={encoded}")
    channels.validate(ntfy)
    plugin = channels.build(ntfy)
    assert (plugin.auth, plugin.token, plugin.request_auth) == login
    echo = f"{encoded.lower()} {header} {login[1] or login[2][1]}"
    assert not SHOWN.search(channels.Redactor([ntfy]).redact(echo))
