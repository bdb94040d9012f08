"""What the response of a provider says: whether it rejects the message, why, and how long to wait.

Many providers return HTTP 200 for a rejected message, and most plugins check only the status. These functions
accept any input.
"""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from watchtower.notify.providers.catalog import PROVIDERS, Errors, Provider

RETRY_AFTER_MAX_S: Final = 900.0
_NO: Final = re.compile(r"(error|fail|invalid|insufficient|reject|undeliver|denied|unauthori)", re.IGNORECASE)
"""Status prefixes of a rejected message at MSG91, Splunk On-Call, ClickSend and others."""
_NO_ERROR: Final = ("", "0", "none", "ok", "success")
_PARTS: Final = ("data", "messages", "results")
"""Fields in which SMS services report the outcome of each message."""
_SEVEN_OK: Final = "100"
_WEB_PAGE: Final = re.compile(r"\s*<(!doctype html|html)", re.IGNORECASE)
_LIKELY_WAIT_MAX_S: Final = 60
_DEPTH_MAX: Final = 6


class Refusal(Struct, frozen=True, kw_only=True):
    """Why a request was refused. `reason` may hold secrets, and is empty if the body has no known form.

    `is_temporary` means that the body says so. `wait_s` is 0 if it names no time.
    """

    reason: str
    is_temporary: bool = False
    wait_s: float = 0.0


def refusal_of(provider: Provider, status: int, body: bytes) -> Refusal | None:
    """What a response says against the request; None if it accepts it."""
    errors, text = provider.errors, body.decode("utf-8", "replace")
    is_success = 200 <= status < 300
    if _WEB_PAGE.match(text):
        title = _element("title", text)
        if not is_success:
            return Refusal(reason=title)
        # No common provider answers so. It is the login page of a gateway, or the web app at a wrong path.
        reason = f"a web page answered in place of the API of {provider.name}: {title}"
        return Refusal(reason=reason) if provider in PROVIDERS else None
    document = read(body) or _xml_error(text)
    has_prefix = bool(errors.prefix) and text.startswith(errors.prefix)
    if is_success and not has_prefix and not is_refusal(document):
        return None
    reason = _joined(document, errors.reason) or _joined(document, Errors().reason)
    code = _joined(document, (errors.code,))
    wait_s = _wait_s(errors, document, reason)
    return Refusal(
        # The code comes last, because a long reason loses its end.
        reason=f"{reason} ({code})" if reason and code else reason,
        is_temporary=code in errors.temporary or wait_s > 0,
        wait_s=wait_s,
    )


def read(body: bytes) -> dict[str, Any]:
    """The body as a JSON object; empty if it is not one."""
    try:
        document = json.loads(body) if body.lstrip()[:1] == b"{" else None
    except (ValueError, RecursionError):
        return {}
    return document if isinstance(document, dict) else {}


def _xml_error(text: str) -> dict[str, Any]:
    """An error in the XML of AWS, in the form that JSON APIs give it; empty for any other text."""
    if not text.lstrip().startswith("<") or "<ErrorResponse" not in text:
        return {}
    return {"error": {"code": _element("Code", text), "message": _element("Message", text)}}


def _element(name: str, text: str) -> str:
    """The text of the first such element, unless it is far too long for a sentence."""
    found = re.search(rf"<{name}>([^<]{{0,4000}})<", text, re.IGNORECASE)
    return html.unescape(found[1]) if found else ""


def is_refusal(document: dict[str, Any]) -> bool:
    """True if the response says that the message was rejected."""
    success = document.get("success", document.get("succeeded", document.get("ok")))
    if success is True:
        return False
    code = document.get("code", document.get("status_code"))
    return (
        success in (False, "0", "false")
        or (isinstance(success, str) and re.fullmatch(r"\d{3}", success) is not None and success != _SEVEN_OK)
        or document.get("errcode", 0) not in (0, "0")
        or (isinstance(code, int) and 400 <= code < 600)
        or any(_NO.match(str(document.get(name, ""))) for name in ("status", "result", "type"))
        or any(_is_error(document.get(name)) for name in ("error", "error-text"))
        or (bool(document.get("errors")) and not document.get("id"))
        or document.get("accepted") is False
        or any(is_refusal(part) for part in _parts(document))
    )


def _is_error(error: object) -> bool:
    """Some providers send an error field in every response, with a value that means success."""
    if isinstance(error, dict):
        error = error.get("code", "unnamed")
    return bool(error) and str(error).lower() not in _NO_ERROR


def _parts(document: dict[str, Any]) -> Iterator[dict[str, Any]]:
    for name in _PARTS:
        part = document.get(name)
        yield from (one for one in (part if isinstance(part, list) else [part]) if isinstance(one, dict))


def _joined(document: dict[str, Any], paths: tuple[str, ...]) -> str:
    """The texts at these paths, each once."""
    texts = (text for path in paths for text in _texts(_at(document, path), _DEPTH_MAX))
    return "; ".join(dict.fromkeys(texts))


def _at(value: object, path: str) -> object:
    """The value at a dotted path, which leads through the first item of a list."""
    for name in path.split("."):
        value = value[0] if isinstance(value, list) and value else value
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _texts(value: object, depth: int) -> Iterator[str]:
    """The texts and numbers in a value. Of an object, that is its message, or each field with its name."""
    if not value or value is True or not depth:
        return
    if isinstance(value, list):
        yield from (text for one in value for text in _texts(one, depth - 1))
    elif not isinstance(value, dict):
        yield str(value)
    elif message := value.get("message"):
        yield from _texts(message, depth - 1)
    else:
        for name, one in value.items():
            if texts := ", ".join(_texts(one, depth - 1)):
                yield f"{name}: {texts}"


def _wait_s(errors: Errors, document: dict[str, Any], reason: str) -> float:
    in_reason = re.findall(errors.wait_pattern, reason) if errors.wait_pattern else []
    # Discord's field has seconds, but whole milliseconds in old versions of its API.
    for path in set(errors.wait_s) & set(errors.wait_ms):
        if isinstance(asked := _at(document, path), int) and asked > _LIKELY_WAIT_MAX_S:
            return delay_s(asked, unit_s=0.001)
    delays_s = (
        *(delay_s(_at(document, path)) for path in errors.wait_s),
        *(delay_s(_at(document, path), unit_s=0.001) for path in errors.wait_ms),
        *map(delay_s, in_reason),
    )
    return next(filter(None, delays_s), 0.0)


def delay_s(asked: Any, unit_s: float = 1.0) -> float:
    """A delay that a provider asks for, within limits; 0 if it is no positive number."""
    try:
        seconds = float(asked) * unit_s
    except (TypeError, ValueError, OverflowError):
        return 0.0
    return min(max(seconds, 1.0), RETRY_AFTER_MAX_S) if seconds > 0 else 0.0
