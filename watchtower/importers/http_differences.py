"""How imported probes, mostly of HTTP, would behave differently than in the monitor that they came from."""

from __future__ import annotations

import re
from typing import Final

from watchtower.config.document import as_list
from watchtower.core.formatting import listed
from watchtower.core.probing.health import is_health_url
from watchtower.importers.logic import UNREACHABLE
from watchtower.importers.result import Result

REDIRECTS: Final = 10
"""The number of redirects that the other monitors follow by default."""
OAUTH2_IN_HEADER: Final = (
    "the OAuth2 secret is sent only in a header; if that is refused, set `auth_method: client_secret_post`"
)
"""Go's library tries the header, and then the body."""
_ANY_HEALTH: Final = "health == down or time >= 0s"
"""It names `health` and always holds, even if the response is no health document."""
_READS_BODY: Final = re.compile(r"\b(?:body|json)\b")


def ignore_health_documents(result: Result) -> None:
    """Keep a health document from degrading a service, because the other monitors read none."""
    names = []
    for name, one in result.services.items():
        url = str(one.get("url"))
        is_read = url.startswith(("http", "${")) and one.get("method") != "HEAD"
        if is_read and is_health_url(url) and not _READS_BODY.search(str(one.get("expect"))):
            one["warn"] = [*as_list(one.get("warn")), _ANY_HEALTH]
            names.append(name)
    if names:
        result.note(
            f"{listed(names, 10)}: `{_ANY_HEALTH}` ignores the health document, as before. "
            "Remove it to be warned when that says down."
        )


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
            "Requests have watchtower's User-Agent and use HTTP/1.1, unless a service says otherwise. "
            "A health document that says down, at a path that does not look like one, is degraded."
        )
