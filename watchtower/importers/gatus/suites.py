"""Turns a Gatus suite into one endpoint, with the requests before its last as the steps of `before`.

A suite that changes data does not fit: all peers would run it at once, and nothing would clean up.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from watchtower.importers.foreign_yaml import items, mapping, string
from watchtower.importers.gatus.conditions import field_of
from watchtower.importers.gatus.endpoints import Endpoint
from watchtower.importers.gatus.source import GatusSection
from watchtower.importers.result import CannotImport
from watchtower.probes.kinds.http.steps import NAME, STEPS_MAX, names_in

_INTERVAL: Final = "10m"
_TIMEOUT_S: Final = 300
_REFERENCE: Final = re.compile(r"\[CONTEXT\]\.([\w.-]+)", re.ASCII)
_LOGIN: Final = re.compile(r"log.?[io]n|sign.?in|auth(?!ors?\b)|token|session", re.IGNORECASE)
_LOGOUT: Final = re.compile(r"(?:log|sign).?(?:out|off)|revoke", re.IGNORECASE)
_OF_A_STEP: Final = ("url", "method", "headers", "body", "follow_redirects", "expect")
_OF_THE_SERVICE: Final = ("proxy", "resolver", "ip", "verify", "cert", "key")
"""A step has these from the service."""


class Suite:
    """The conversion of one suite. `source` is its last endpoint, with the keys of the suite."""

    def __init__(self, suite: GatusSection) -> None:
        """Raises CannotImport."""
        self._lost: list[str] = []
        self._context = mapping(suite.take("context"))
        self._timeout_s = suite.seconds("timeout") or _TIMEOUT_S
        self._stored: set[str] = set()
        written = [dict(mapping(one)) for one in items(suite.take("endpoints"))]
        alerts = {
            repr(mapping(one).get("type")): one for step in written for one in items(step.get("alerts"))
        }
        while len(written) > 1 and _is_like(_LOGOUT, written[-1]):
            self._lost.append(
                f"the logout `{string(written.pop().get('name'))}`: sessions are left to expire"
            )
        if not 0 < len(written) <= STEPS_MAX + 1:
            raise CannotImport(f"a suite needs 1 to {STEPS_MAX + 1} endpoints")
        *self._steps, last = map(self._with_context, written)
        _check_harmless(self._steps, last)
        last.pop("store", None)
        self.source = GatusSection(
            last
            | {key: suite.take(key) for key in ("name", "group", "enabled")}
            | {"interval": suite.take("interval") or _INTERVAL, "alerts": list(alerts.values())}
        )
        self._lost += (f"`{key}` is left out" for key in suite.unread())

    def add_steps(self, last: Endpoint) -> None:
        """Complete the converted last endpoint. Raises CannotImport."""
        last.lost += self._lost
        if not self._steps:
            return
        if not last.is_http:
            raise CannotImport("only HTTP requests can be steps")
        endpoints = [self._converted(step, last) for step in self._steps]
        requests = [one.settings for one in (*endpoints, last)]
        used = {
            name for one in requests for key in ("url", "headers", "body") for name in names_in(str(one[key]))
        }
        steps = []
        for written, endpoint in zip(self._steps, endpoints, strict=True):
            stored = mapping(written.get("store")).items()
            keep = {_name(key): _source(string(value)) for key, value in stored if _name(key) in used}
            keys = {key: endpoint.settings[key] for key in _OF_A_STEP} | {"keep": keep}
            keys["method"] = keys["method"] or ("GET" if keys["body"] else "")
            steps.append({key: value for key, value in keys.items() if value or value is False})
        if not any(isinstance(one["timeout"], str) for one in requests):
            last.settings["timeout"] = min(sum(one["timeout"] for one in requests), self._timeout_s)
        if any(re.search(r"[A-Za-z0-9]\{\{", one["url"]) for one in requests):
            raise CannotImport("a stored value in a URL seems to be a path, but its slashes would be escaped")
        if any(one.get("method") == "POST" for one in steps):
            last.notes.append(
                "its POST steps are taken for logins or queries: check that they create nothing"
            )
        last.settings |= {"before": steps, "login_reuse": "0s"}
        last.notes.append(
            "each probe of each peer runs all its steps; remove `login_reuse` to run them less often"
        )

    def _converted(self, step: Mapping[str, Any], last: Endpoint) -> Endpoint:
        source = GatusSection({key: one for key, one in step.items() if key not in ("store", "alerts")})
        endpoint, name = Endpoint(source), source.text("name")
        endpoint.convert_probed()
        if not endpoint.is_http:
            raise CannotImport("only HTTP requests can be steps")
        differs = any(endpoint.settings.get(key) != last.settings.get(key) for key in _OF_THE_SERVICE)
        if differs or "auth" in endpoint.settings:
            raise CannotImport(f"`{name}` has a `client` of its own, and steps use that of the service")
        lost = [*endpoint.lost, *(f"`{key}` is left out" for key in source.unread())]
        lost += ["`[DOMAIN_EXPIRATION]` is not checked"] if endpoint.domain else []
        last.lost += (f"step `{name}`: {what}" for what in lost)
        last.is_hidden |= endpoint.is_hidden
        return endpoint

    def _with_context(self, step: dict[str, Any]) -> dict[str, Any]:
        """The endpoint with the fixed values of the context, and with placeholders for the stored ones."""
        done = {key: one for key, one in step.items() if key != "conditions"}
        done |= {key: self._filled(string(step[key])) for key in ("url", "body") if key in step}
        done["headers"] = {
            name: self._filled(string(one)) for name, one in mapping(step.get("headers")).items()
        }
        done["conditions"] = [
            one if self._stored.intersection(_REFERENCE.findall(one)) else self._filled(one)
            for one in map(string, items(step.get("conditions")))
        ]
        self._stored.update(mapping(step.get("store")))
        return done

    def _filled(self, text: str) -> str:
        def value(reference: re.Match[str]) -> str:
            if reference[1] in self._stored:
                return f"{{{{{_name(reference[1])}}}}}"
            found: Any = self._context
            for key in reference[1].split("."):
                found = found.get(key) if isinstance(found, dict) else None
            if found is None or isinstance(found, dict | list):
                raise CannotImport(f"`{reference[0]}` is neither stored nor a single value in `context`")
            return string(found)

        return _REFERENCE.sub(value, text)


def _is_like(words: re.Pattern[str], step: Mapping[str, Any]) -> bool:
    path = string(step.get("url")).partition("://")[2].partition("/")[2].partition("?")[0]
    return bool(words.search(f"{string(step.get('name'))} {path}"))


def _check_harmless(steps: list[dict[str, Any]], last: dict[str, Any]) -> None:
    """The last request may be anything that an endpoint may be, unless it is there to clean up."""
    for step in steps:
        method = string(step.get("method")).upper() or "GET"
        is_query = GatusSection(step).flag("graphql") and "mutation" not in string(step.get("body"))
        is_reading = method in ("GET", "HEAD", "OPTIONS") or is_query
        if not (is_reading or (method == "POST" and _is_like(_LOGIN, step))):
            name = string(step.get("name"))
            raise CannotImport(f"`{name}` may change data, and all peers would run it at the same time")
    for step in (*steps, last):
        if GatusSection(step).flag("always-run"):
            raise CannotImport(f"`{string(step.get('name'))}` has `always-run`, but steps end at a failure")


def _name(key: str) -> str:
    name = re.sub(r"[^\w-]", "_", key, flags=re.ASCII)
    return name if re.fullmatch(NAME, name) else f"_{name[:39]}"


def _source(placeholder: str) -> str:
    if not placeholder.upper().startswith("[BODY]"):
        raise CannotImport(f"`{placeholder[:100]}` cannot be kept")
    return field_of("BODY", placeholder[len("[BODY]") :], "http")
