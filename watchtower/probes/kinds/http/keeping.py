"""Takes the values that a step keeps from its response, and finds the secrets in what it sends."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from typing import Final
from urllib.parse import parse_qsl, quote, quote_plus, unquote, urlsplit

from watchtower.core.probing.json_paths import Nothing, parse_path
from watchtower.core.probing.scalars import plain
from watchtower.core.secret import Secret
from watchtower.probes.failures import LocalError, RefusalError
from watchtower.probes.kinds.http import header_secrets
from watchtower.probes.kinds.http.steps import PLACEHOLDER, Source, Step, json_escaped, looks_like_json
from watchtower.probes.net.charsets import text_of
from watchtower.probes.net.http import Cookies, HttpResponse
from watchtower.probes.net.tokens import TOKEN_BYTES_MAX
from watchtower.probes.probe import cpu_limit, json_facts

_PUBLIC_FIELDS: Final = re.compile(
    r"user(?:_?name)?|login|e?mail|client_id|grant_type|response_type|scope|audience|resource|realm|tenant"
    r"|next|(?:return|redirect)\w*|remember\w*|submit|commit|action|lang\w*|locale|limit|page|format",
    re.IGNORECASE,
)
"""Their values are not masked, because the same words occur in reasons. Any other can be a password."""
_JSON_MEMBER: Final = re.compile(r'"((?:\\.|[^"\\])*)"(?:\s*:\s*("(?:\\.|[^"\\])*"|[0-9]+))?')
_TOKEN: Final = re.compile(
    rb'(?:token|secret|jwt|session|session_?id|key)"\s*:\s*"([^"]{12,})"', re.IGNORECASE
)
_TOKENS_MAX: Final = 20
_IN_XML: Final = re.compile(r">([^<>]+)<|=\s*\"([^\"]*)\"")
_QUOTED: Final = re.compile(r'"((?:\\.|[^"\\])*)"')
_FORM: Final = re.compile(r"[\w.%\[\]-]+=.*", re.DOTALL)


def kept_value(name: str, source: Source, answer: HttpResponse, cookies: Cookies) -> Secret:
    """The value for `name`. Raises ConditionTimeoutError, RefusalError if there is none, or LocalError."""
    with cpu_limit(f"keep.{name}"):
        texts = _texts(source.field, answer, cookies)
        found = (_match(source.pattern, text) for text in texts) if source.pattern else iter(texts)
        value = next(filter(None, found), "")
    if source.pattern and source.field == "body" and "html" in answer.headers.get("content-type").lower():
        value = html.unescape(value)
    if source.pattern and source.field in ("url", "header.location"):
        value = unquote(value)
    if len(value) > TOKEN_BYTES_MAX:
        raise LocalError(f"the value for `{name}` is longer than {TOKEN_BYTES_MAX // 1024} KiB")
    if value:
        return Secret(value.encode(errors="replace").decode())
    if answer.body.cut and source.field.startswith(("body", "json")):
        raise LocalError(f"no value for `{name}` in the part that was read: {answer.body.cut}")
    missing = "does not match the pattern" if source.pattern and any(texts) else "is missing or empty"
    raise RefusalError(f"HTTP {answer.status}, but no value for `{name}`: {source.field} {missing}")


def _match(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    return (match[match.re.groups] or "") if match else ""


def _texts(field: str, answer: HttpResponse, cookies: Cookies) -> list[str]:
    family, _, name = field.partition(".")
    request = answer.request
    if family == "header":
        return answer.headers.all(name)
    if family == "cookie":
        # Frameworks that expect a cookie back in a header expect it decoded, as their scripts send it.
        return [unquote(value.strip('"')) for key, value in cookies.items() if key == name]
    if family == "url":
        return [f"{request.url}{request.fragment}"]
    text = text_of(answer.body.raw, answer.headers.get("content-type"))
    if family == "body":
        return [text.strip()]
    facts = json_facts(text)
    try:
        nodes = list(parse_path(field).nodes(facts["json"])) if "json" in facts else []
    except (ValueError, RecursionError):
        return []
    return [plain(one) for _, one in nodes if one is not None and not isinstance(one, Nothing | dict | list)]


def tokens_in(answer: HttpResponse) -> list[str]:
    """The tokens in a response in JSON. One that is not kept must not be shown either."""
    return [one.decode(errors="replace") for one in _TOKEN.findall(answer.body.raw)[:_TOKENS_MAX]]


def sent_fields(step: Step) -> list[tuple[str, str]]:
    """The names and values in the form or the body. A value that has no name has ""."""
    body = step.body.reveal().strip() if step.body else ""
    if looks_like_json(body):
        members = (
            (name, value) if value else ("", f'"{name}"') for name, value in _JSON_MEMBER.findall(body)
        )
        # A query of GraphQL has its password in quotes.
        values = [(name, str(json_facts(value).get("json", value))) for name, value in members]
        return [*values, *(("", inner) for _, value in values for inner in _QUOTED.findall(value))]
    if body.startswith("<"):
        return [("", html.unescape(text or quoted).strip()) for text, quoted in _IN_XML.findall(body)]
    if _FORM.fullmatch(body):
        return parse_qsl(body)
    return [("", body)] if body else [(name, value.reveal()) for name, value in step.form]


def credentials(step: Step) -> list[str]:
    """What the step sends that can be a password, apart from kept values."""
    fields = (*parse_qsl(urlsplit(step.url).query), *sent_fields(step))
    values = (value for name, value in fields if not _PUBLIC_FIELDS.fullmatch(name))
    return [one for one in (*values, *header_secrets(step.headers)) if re.sub(PLACEHOLDER, "", one).strip()]


def spellings(secret: str) -> Iterator[str]:
    """A secret as it is, and as requests carry it and responses repeat it."""
    yield from (secret, json_escaped(secret), html.escape(secret))
    yield from (encode(secret, safe="", errors="replace") for encode in (quote, quote_plus))
