"""ntfy: the option `auth=` as ntfy documents it, beside apprise's `auth=token` and `auth=basic`."""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import Any

from apprise.plugins.ntfy import NTFY_AUTH, NotifyNtfy, NtfyAuth

from watchtower.errors import DeliveryError


class Ntfy(NotifyNtfy):  # type: ignore[no-untyped-call] # apprise is untyped
    """Publishes to one topic. The constructor may raise DeliveryError."""

    def __init__(self, **arguments: Any) -> None:
        written = arguments["qsd"].get("auth", "").strip()
        if not written or written.lower() in NTFY_AUTH:
            super().__init__(**arguments)  # type: ignore[no-untyped-call] # apprise is untyped
            return
        user, secret = login_in(written)
        if not secret:
            raise DeliveryError(
                "auth= is neither `token`, `basic` nor an Authorization header in base64; for an access "
                "token, write token= instead"
            )
        login = {"auth": NtfyAuth.BASIC} if user else {"auth": NtfyAuth.TOKEN, "token": secret}
        super().__init__(**arguments | login)  # type: ignore[no-untyped-call] # apprise is untyped
        if user:
            self.user, self.password = user, secret  # the constructor would take % for an escape


def login_in(auth: str) -> tuple[str, str]:
    """The user, if any, and the password or token in a value of `auth=`. Both are "" if it has neither."""
    with suppress(ValueError):
        kind, _, credentials = _decoded(auth).partition(" ")
        if kind.lower() == "bearer":
            return "", credentials.strip()
        if kind.lower() == "basic":
            user, _, password = _decoded(credentials).partition(":")
            return user, password
    return "", ""


def _decoded(text: str) -> str:
    """Base64 in either alphabet, with or without padding. A query may have turned its + into a space."""
    return base64.urlsafe_b64decode(text.strip().replace(" ", "+") + "==").decode().strip()
