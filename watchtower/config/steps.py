"""The keys of `before`. They are not declared with the HTTP kind, which cannot import the conditions."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from watchtower.config.conditions import condition_list, parse_condition
from watchtower.core.addresses import parse_http_url
from watchtower.core.keys import Fault, InvalidValue, Key, KeyPath, ListOf, MapOf, Section, Value
from watchtower.core.secret import Secret
from watchtower.core.values import line
from watchtower.probes.kinds import http
from watchtower.probes.kinds.http.steps import NAME, STEPS_MAX, Source, Step

_SOURCE_FIX: Final = "write json.token, header.x-token, cookie.csrftoken, or a pattern: body ~ id=(\\w+)"
_COOKIE: Final = r"cookie\.[^\s=;]{1,200}"
_FIELDS: Final = r"json.*|header\..+|body|url"


def _read_url(text: str) -> tuple[str, Secret | None]:
    if re.match(r"(?:\w+://)?[^/?#]*\{\{", text):
        raise InvalidValue("a kept value cannot be a host or a login", "use it in the path or the query")
    return parse_http_url(text)


def _check_name(name: str) -> None:
    if not re.fullmatch(NAME, name):
        raise InvalidValue("not a valid name", "use up to 40 letters, digits, _ and -, as in csrf_token")


def _read_source(text: str) -> Source:
    field, tilde, pattern = (part.strip() for part in text.partition(" ~ "))
    if not re.fullmatch(f"{_COOKIE}|{_FIELDS}", field):
        raise InvalidValue("no value can be kept from this", _SOURCE_FIX)
    if not re.fullmatch(_COOKIE, field):
        field = _clause_of(f"{field} exists", "exists")[0]
    if tilde:
        pattern = _clause_of(f"body ~ {pattern}", "~")[1]
        if re.compile(pattern).groups > 1:
            raise InvalidValue("the pattern has several groups", "write (?:...) for all but the one to keep")
    return Source(field, pattern)


def _clause_of(condition: str, op: str) -> tuple[str, str]:
    """The field and value of a condition with one clause. Positions in its errors would not fit the file."""
    try:
        clause, *others = parse_condition(condition, "http").clauses
    except InvalidValue as error:
        raise InvalidValue(error.what, error.fix) from None
    if others or clause.op != op:
        raise InvalidValue("no value can be kept from this", _SOURCE_FIX)
    return clause.field, str(clause.value)


def _secret_body(text: str) -> Secret:
    return Secret(http.read_body(text))


def _built(url: tuple[str, Secret | None], **keys: Any) -> Step:
    address, credentials = url
    if credentials is not None:
        keys["headers"] = (("Authorization", credentials), *keys.get("headers", ()))
    keys.setdefault("method", "POST" if "body" in keys or "form" in keys else "GET")
    return Step(url=address, **keys)


_STEP: Final = Section(
    None,
    Key(Value(_read_url, "http(s) URL"), "what to request", name="url", required=True),
    Key(http.METHOD, "request method", name="method", unset="`POST` with a body, else `GET`"),
    Key(http.HEADERS, "request headers", name="headers", secret=True),
    Key(Value(_secret_body, "text, up to 64 KiB"), "request body", name="body", secret=True),
    Key(
        MapOf(Value(_secret_body, "text"), 50, least=1, check_name=line().convert),
        "fields to send as a form",
        name="form",
        secret=True,
    ),
    Key(http.REDIRECT_COUNT, "redirects to follow", name="follow_redirects", unset="`5`"),
    Key(http.OTHER_CA, "authorities to trust", name="ca", unset="the service's", secret=True),
    Key(condition_list("http"), "when one fails, the probe is *down*", name="expect", unset="2xx or 3xx"),
    Key(MapOf(Value(_read_source, "source"), 20, check_name=_check_name), "values to keep", name="keep"),
    build=_built,
)


class _StepsType(ListOf):
    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> tuple[Any, ...]:
        """The steps. Each can use only what the steps before it keep."""
        steps = super().parse(content, path, faults)
        if None not in steps:
            for index in range(len(steps)):
                for key, what, fix in _conflicts(steps[index], steps[:index]):
                    at = (*path, index, *key.split(".", 1))
                    faults.append(Fault(at, InvalidValue(what, fix), at_key=True))
        return steps


def _conflicts(step: Step, earlier: tuple[Step, ...]) -> Iterator[tuple[str, str, str]]:
    if step.form and step.body is not None:
        yield "form", "`form` and `body` exclude each other", "keep one of the two"
    if step.ca and not step.url.startswith("https:"):
        yield "ca", "this key needs TLS, which this step does not use", "write https://"
    texts = {"url": step.url, "body": step.body.reveal() if step.body else ""}
    texts |= {f"headers.{name}": value.reveal() for name, value in step.headers}
    texts |= {f"form.{name}": value.reveal() for name, value in step.form}
    yield from http.placeholder_conflicts(texts, earlier)


BEFORE: Final = Key(
    _StepsType(_STEP, STEPS_MAX, least=1, single=()),
    "requests to make first ([how](probes.md#log-in-first))",
    name="before",
)
