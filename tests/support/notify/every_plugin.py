"""URLs for every plugin of apprise, made from the templates with which it describes itself."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels

_HEX = "0123456789abcdef" * 4
_TOKENS = (
    *(_HEX[:length] for length in (32, 64, 40, 24, 20, 16, 8)),
    "01234567-0123-0123-0123-0123456789ab",
    "abcdefgh",
    "123456789",
)
_BY_NAME = {"host": "chat.example.com", "port": "8443", "mail": "ops@example.com", "phone": "15551230001"}


def channel(url: str) -> Channel:
    """A channel with that URL."""
    return Channel(name="chat", url=Secret(url), schema=url.partition(":")[0])


def plugins() -> list[Any]:
    """The classes that can be used here."""
    return sorted(
        (one for one in channels._all_plugins().plugins() if one.enabled), key=lambda one: one.__name__
    )


def urls(plugin: Any, secret: str = "") -> Iterator[str]:
    """A URL for each template, with `secret` for its private parts. The plugin may refuse it."""
    scheme = max(plugin.schemas(plugin))

    def value(found: re.Match[str]) -> str:
        name = found[1]
        token = plugin.template_tokens.get(name, {})
        if secret and token.get("private"):
            return secret
        if name == "targets":
            name = next((one for one in plugin.template_tokens if one.startswith("target_")), name)
        pattern = token.get("regex", ("",))[0]
        fitting = (one for one in _TOKENS if re.match(pattern, one, re.IGNORECASE))
        usual = (text for word, text in _BY_NAME.items() if word in name)
        return next(usual, None) or next(fitting, _TOKENS[0])

    for template in plugin.templates:
        yield re.sub(r"\{(\w+)\}", value, template.replace("{schema}", scheme))


def usable_url(plugin: Any) -> str:
    """The most detailed of those URLs that is valid, or ""."""
    return max(filter(is_usable, urls(plugin)), key=lambda url: url.count("/"), default="")


def is_usable(url: str) -> bool:
    """True if `check` accepts the URL."""
    try:
        channels.validate(channel(url))
    except DeliveryError:
        return False
    return True
