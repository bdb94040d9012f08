"""Secrets that a service echoes are masked in probe results."""

from __future__ import annotations

import base64

import pytest

from watchtower.core.secret import Secret
from watchtower.core.targets import Target
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.kinds.ws import WsTarget
from watchtower.probes.prober import mask_secrets, secrets_of

BASIC = base64.b64encode(b"probe:s3cret-of-basic").decode()


def http(name: str, value: str) -> HttpTarget:
    """A target with that header."""
    return HttpTarget(url="http://192.0.2.1/", headers=((name, Secret(value)),))


@pytest.mark.parametrize(
    ("target", "text", "masked"),
    [
        (http("Authorization", "Bearer s3cret-token"), "no such token: s3cret-token!", "no such token: ***!"),
        (http("Authorization", f"Basic {BASIC}"), f"got {BASIC} or s3cret-of-basic", "got *** or ***"),
        (http("Cookie", "session=s3cret-cookie; a=b"), "a=b; session=s3cret-cookie", "a=b; session=***"),
        (http("X-Key", "s3cret-key"), "cut at s3cret…", "cut at ***…"),
        (http("X-Key", "s3cret-key"), "cut at s3cret-k", "cut at ***"),
        (http("X-Key", "s3cret-key"), "s3cret-keen is another word", "s3cret-keen is another word"),
        (http("X-Key", "s3cret-key"), "s3cret-ke s3cret-key", "s3cret-ke ***"),
        (http("X-Key", "short"), "short words are no secrets", "short words are no secrets"),
        (http("Accept", "application/json"), "not application/json", "not application/json"),
        *(
            (http(name, value), f"to {value}", f"to {value}")
            for name, value in (
                ("Host", "shop.example.com"),
                ("x-forwarded-host", "shop.example.com"),
                ("X-Forwarded-For", "192.0.2.1"),
                ("X-Requested-With", "XMLHttpRequest"),
                ("Referer", "https://shop.example.com/cart"),
            )
        ),
        (http("Referer", "s3cret-word"), "from s3cret-word", "from ***"),
        (http("Referer", "https://shop.example.com/?key=s3cret-word"), "no s3cret-word", "no ***"),
        (http("Forwarded", "host=shop.test;secret=hunter22"), "shop.test hunter22", "shop.test ***"),
        (http("Forwarded", "host=shop.test;by=_hunter22"), "shop.test _hunter22", "shop.test ***"),
        (http("Sec-WebSocket-Protocol", "s3cret-word"), "no s3cret-word", "no ***"),
        (
            TcpTarget(host="h", port=1, send=Secret("AUTH s3cret-word\r\n")),
            "? AUTH s3cret-word",
            "? AUTH ***",
        ),
        (
            HttpTarget(url="http://192.0.2.1/", proxy=Secret("http://u:s3cret%40pw@192.0.2.9:3128")),
            "407 s3cret@pw",
            "407 ***",
        ),
        (WsTarget(url="ws://192.0.2.1/", send=Secret('{"key": "s3cret-key"}')), "s3cret-key?", "***?"),
        (HttpTarget(url="http://192.0.2.1/"), "nothing to hide", "nothing to hide"),
    ],
)
def test_secrets_of_a_probe_are_hidden(target: Target, text: str, masked: str) -> None:
    """Whole secrets, the decoded password, and truncated ones; nothing else is changed."""
    assert mask_secrets(text, secrets_of(target)) == masked
