"""Lets a form come back after a test or an error without showing the secrets that were typed into it.

A secret is shown as dots, and travels encrypted in the field `sealed`, which every peer can read. It is put
back only while its line, and the server that it is for, are unchanged.
"""

from __future__ import annotations

import base64
import hmac
import json
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from cryptography.fernet import Fernet, InvalidToken

from watchtower.core.revisions.editing import MAIL_SERVER, FormKey, editor_secret
from watchtower.core.revisions.service_keys import DOCUMENTS
from watchtower.core.settings import Settings

HIDDEN: Final = "\N{BULLET}" * 8
_REFERENCE: Final = re.compile(r"\$\{(?:file:[\w./~-]+|\w+)\}")
_WHOLE: Final = re.compile(r"()(.+)", re.DOTALL)
_UNLESS_PATH: Final = re.compile(r"^(?!/[\w./-]+$|system$)()(.+)")
_IN_PAIR: Final = re.compile(r"^(?!(?i:accept|content-type|host|user-agent):)([\w-]+ ?[:=] ?|)(.+)")
_SENSITIVE_KEY: Final = r"(?i:auth|cookie|key|pass|secret|sig|token)[\w-]{0,40} ?[:=] ?"
_IN_URL: Final = (
    re.compile(r"^( *[\w+]+://(?:[^:/]*:|(?=[^/]{16,}@)))(.+)(?=@)"),
    re.compile(r"^( *[^\s:/@]*:)(?!//)(\S+)(?=@)"),
    re.compile(rf"([?&][\w-]{{0,40}}(?:{_SENSITIVE_KEY}|=(?=[^&]{{16}})))([^&]+)"),
    re.compile(r"^( *exec:\S+ )(.+)"),
)
_PATTERNS: Final = {
    **dict.fromkeys(("ca", "cert", "key", "auth.bearer_file", "exec"), (_UNLESS_PATH,)),
    **dict.fromkeys(("auth.oauth2.ca", "auth.oauth2.cert", "auth.oauth2.key"), (_UNLESS_PATH,)),
    "name": (re.compile(r"(://)(.+)"),),
    # A query is corrected from one try to the next, so only what looks like a secret is hidden.
    "query": (re.compile(rf"({_SENSITIVE_KEY}|://)(.+)"),),
}


def hidden(sent: Mapping[str, str], keys: Iterable[FormKey], settings: Settings) -> dict[str, str]:
    """The fields to show, with `sealed`."""
    patterns: dict[str, Collection[re.Pattern[str]]] = {
        key.name: (_IN_PAIR if key.shape == "map" else _WHOLE,) if key.is_secret else _IN_URL
        for key in sorted(keys, key=lambda key: key.is_secret)
    }
    patterns |= _PATTERNS
    if sent.get("user") == sent.get("password"):
        patterns["user"] = (_WHOLE,)
    shown, secrets = dict(sent), dict[str, dict[str, list[str]]]()
    for key in sent.keys() & patterns.keys():
        written, lines = set(_parts(key, sent.get(f"was-{key}", ""))), _parts(key, sent[key])
        masked = [line if line in written else _masked(line, patterns[key]) for line in lines]
        shown[key] = "\n".join(masked)
        for dots, line in zip(masked, lines, strict=True):
            if dots != line:
                secrets.setdefault(key, {}).setdefault(dots, []).append(line)
    content = json.dumps([_destination(sent), secrets]).encode()
    return shown | {"sealed": _cipher(settings).encrypt(content).decode() if secrets else ""}


def restored(sent: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """The fields as they were typed. A secret that cannot be put back stays HIDDEN."""
    try:
        destination, secrets = json.loads(_cipher(settings).decrypt(sent.get("sealed", "").encode()))
    except InvalidToken:
        return dict(sent)
    typed = {key: _put_back(_parts(key, text), secrets.get(key, {})) for key, text in sent.items()}
    return typed if destination in ([], _destination(typed)) else dict(sent)


def _parts(key: str, text: str) -> list[str]:
    return [text] if key in DOCUMENTS else text.split("\n")


def _put_back(lines: list[str], secrets: Mapping[str, list[str]]) -> str:
    """Lines that look alike are told apart by their order, so none is put back if one is missing."""
    counts = Counter(lines)
    left = {dots: iter(typed) for dots, typed in secrets.items() if counts[dots] == len(typed)}
    return "\n".join(next(left[line]) if line in left else line for line in lines)


def _masked(line: str, patterns: Collection[re.Pattern[str]]) -> str:
    for pattern in patterns:
        line = pattern.sub(lambda one: one[0] if _REFERENCE.fullmatch(one[2]) else one[1] + HIDDEN, line)
    return line


def _destination(fields: Mapping[str, str]) -> list[str]:
    origin = "/".join(fields.get("url", "").split("/")[:3])
    return list(filter(None, (origin, *map(fields.get, (*MAIL_SERVER, "auth.oauth2.token_url")))))


def _cipher(settings: Settings) -> Fernet:
    key = hmac.digest(editor_secret(settings).encode(), b"typed secrets", "sha256")
    return Fernet(base64.urlsafe_b64encode(key))
