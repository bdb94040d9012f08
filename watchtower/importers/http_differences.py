"""Reports how imported probes, mostly of HTTP, behave differently than in the monitor that they came from."""

from __future__ import annotations

from typing import Final

from watchtower.core.formatting import listed
from watchtower.importers.logic import UNREACHABLE
from watchtower.importers.result import Result

REDIRECTS: Final = 10
"""The number of redirects that the other monitors follow by default."""
OAUTH2_IN_HEADER: Final = (
    "the OAuth2 secret is sent only in a header; if that is refused, set `auth_method: client_secret_post`"
)
"""Go's library tries the header, and then the body."""


def note_http_differences(result: Result) -> None:
    """Name each difference once, with the services that it can affect."""
    web = {
        name: one for name, one in result.services.items() if str(one.get("url")).startswith(("http", "${"))
    }
    private = [
        name
        for name, one in web.items()
        if one.get("follow_redirects", True)
        and (
            one.keys() & {"auth", "body", "cert"}
            or set(one.get("headers", ())) - {"Accept"}
            or "@" in one["url"]
        )
    ]
    if private:
        result.note(
            f"{listed(private, 10)}: headers, login and body are not forwarded after a redirect to another "
            "host, port or scheme. If there is such a redirect, write its target as the URL."
        )
    if parsed := [name for name, one in web.items() if "json" in str(one.get("expect"))]:
        result.note(f"{listed(parsed, 10)}: JSON larger than 1 MiB cannot be evaluated.")
    if searched := [name for name, one in web.items() if "body" in str(one.get("expect"))]:
        result.note(f"{listed(searched, 10)}: a body is searched up to 32 MiB.")
    if bodiless := [
        name for name in dict.fromkeys((*parsed, *searched)) if web[name].get("method") == "HEAD"
    ]:
        result.note(f"{listed(bodiless, 10)}: a response to HEAD has no body to test. Remove `method`.")
    if closed := [name for name, one in result.services.items() if UNREACHABLE in str(one.get("expect"))]:
        result.note(
            f"{listed(closed, 10)}: only a refused or unanswered connection counts as unreachable. "
            "A failure of TLS or of the login is down. An error of DNS or of a proxy is unknown."
        )
    if web:
        result.note(
            "Requests have watchtower's User-Agent and use HTTP/1.1, unless a service says otherwise."
        )
