"""The ping key and the tokens, where no request is needed to ask.

Whole requests, cookies and scopes are tested against the running server.
"""

from __future__ import annotations

from support.web.world import NOW, PING_KEY, READ, settings

from watchtower.web.auth import Access


def test_an_unset_ping_key_matches_nothing() -> None:
    access = Access(settings(ping_key=None), lambda: NOW)
    assert not access.is_ping_key("")
    assert Access(settings(), lambda: NOW).is_ping_key(PING_KEY)


def test_an_empty_token_logs_nobody_in() -> None:
    access = Access(settings(), lambda: NOW)
    assert access.log_in("") is None
    assert access.log_in(READ[:-1]) is None
    assert access.log_in(READ + " ") is None
    assert access.log_in(READ) is not None
