"""Tells a redirect to another host's login page from that of a site that has moved.

A proxy sends visitors to the login before it asks the application, so that page says nothing about it.
No list knows every login. So a temporary redirect to another host counts as one too, unless it keeps the
path and query. If only that speaks for a login, an error there remains an error, and the login is a guess.
"""

from __future__ import annotations

import re
from typing import Final

from yarl import URL

_PERMANENT: Final = (301, 308)
_WORDS: Final = frozenset(
    (
        "adfs", "auth", "authelia", "authenticate", "authentik", "authorize", "idp", "keycloak", "login",
        "logon", "oauth", "oauth2", "oidc", "saml", "saml2", "sign-in", "sign_in", "signin", "sso",
    )
)  # fmt: skip
"""Whole labels of a host, or segments of a path."""
_SUBDOMAINS: Final = ("account", "accounts", "id", "identity")
"""These mean something else in a path or a top-level domain."""
_PARAMETERS: Final = re.compile(
    r"client_id|samlrequest|rd|next|continue|(?:return|redirect|callback)[_-]?(?:to|ur[il])?", re.IGNORECASE
)
"""Those of OAuth and SAML, and the usual names of the address to return to."""
_PASSWORD_FIELD: Final = re.compile(rb"""<input\s[^<>]{0,500}?type\s*=\s*["']?password""", re.IGNORECASE)
_LOGIN: Final = re.compile(r"[/#?&](?:log|sign)[_-]?(?:in|on)(?=[/.?#&;]|=(?:1|true)\b|$)", re.IGNORECASE)
_INPUT: Final = re.compile(rb"<input\s[^<>]{0,2000}", re.IGNORECASE)
_NAME: Final = re.compile(rb"""\sname\s*=\s*["']?([^\s"']+)""", re.IGNORECASE)
_HEADING: Final = re.compile(
    rb"(?:\A|<(?:title|body|h1)[^<>]{0,200}>)[^<]{0,100}?\b(?:sign|log)[ -]?(?:in|on)\b", re.IGNORECASE
)
"""Not a link, which most sites have."""


class LoginWatch:
    """Follows the redirects of one probe."""

    def __init__(self, url: URL) -> None:
        self.host = ""
        """The host of the login that the probe is at, or ""."""
        self.is_guess = False
        self._home = self._url = url
        """Where the application is, as far as the redirects show, and where the probe is."""
        self._has_moved = False
        self._is_sent_away = False

    def redirected(self, status: int, url: URL) -> None:
        """Take the next redirect."""
        if self._has_moved:  # only now, so that a permanent redirect straight to a login page is no move
            self._home = self._url
        before, self._url, self._has_moved = self._url, url, False
        if _is_same_site(self._home, url):
            self._home, self.host, self._is_sent_away = url, "", False
        elif self.host or leads_to_login(self._home, url):
            self.host = url.raw_host or ""
        elif status in _PERMANENT:
            self._has_moved = _is_same_site(self._home, before)
        elif not _is_same_site(before, url) and url.raw_path_qs != before.raw_path_qs:
            self._is_sent_away = True

    def answered(self, status: int, body: bytes) -> None:
        """Take the last response, which can give away a login that its URL does not."""
        if _is_same_site(self._home, self._url):
            return
        is_refused = status == 401 or (status == 403 and not self._has_moved)
        is_unexplained = self._is_sent_away and status < 400
        is_shown = is_refused or _PASSWORD_FIELD.search(body) or _HEADING.search(body)
        if is_shown or is_unexplained:
            self.is_guess = not (is_shown or self.host)
            self.host = self._url.raw_host or ""


def _is_same_site(home: URL, url: URL) -> bool:
    """Another port is another server, except in a move to TLS."""
    names = {(one.raw_host or "").lower().removeprefix("www.") for one in (home, url)}
    return len(names) == 1 and (home.port == url.port or home.scheme != url.scheme)


def password_fields(body: bytes) -> set[str]:
    """The names of the password fields of a page, with `?` for one that has none."""
    tags = filter(_PASSWORD_FIELD.match, _INPUT.findall(body))
    return {name[1].decode(errors="replace") if (name := _NAME.search(tag)) else "?" for tag in tags}


def names_login(home: URL, url: URL) -> bool:
    """Whether `url` has a word like `signin` that `home` lacks."""
    before, after = (_LOGIN.search(f"{one.raw_path_qs}#{one.raw_fragment}") for one in (home, url))
    return after is not None and before is None


def leads_to_login(home: URL, url: URL) -> bool:
    """Whether `url` looks like a login. What `home` has too says nothing: a moved site keeps its path."""
    if url.query.get("prompt") == "none":  # OpenID Connect then returns without a page
        return False
    added = [(name, value) for name, value in url.query.items() if name not in home.query]
    if any(_PARAMETERS.fullmatch(name) or f"://{home.raw_host}" in value for name, value in added):
        return True
    if _subdomain(url) in _SUBDOMAINS and _subdomain(url) != _subdomain(home):
        return True
    return not _WORDS.isdisjoint(_words(url) - _words(home))


def _subdomain(url: URL) -> str:
    return (url.raw_host or "").lower().partition(".")[0]


def _words(url: URL) -> set[str]:
    return set(re.split(r"[./;]", f"{url.raw_host}/{url.raw_path}".lower()))
