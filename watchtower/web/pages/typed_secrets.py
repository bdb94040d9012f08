"""Lets a form come back after a test or an error without showing the secrets that were typed into it.

A secret is shown as dots, and travels encrypted in the field `sealed`, which every peer can read. It is put
back only while its line, and the server that it is for, are unchanged.
"""

from __future__ import annotations

import base64
import hmac
import json
import re
from collections.abc import Collection, Mapping
from typing import Final

from cryptography.fernet import Fernet, InvalidToken

from watchtower.core.revisions.editing import MAIL_SERVER, editor_secret
from watchtower.core.settings import Settings

HIDDEN: Final = "\N{BULLET}" * 8
_REFERENCE: Final = re.compile(r"\$\{(?:file:[\w./~-]+|\w+)\}")
_WHOLE: Final = re.compile(r"()(.+)")
_SENSITIVE_KEY: Final = r"(?i:auth|cookie|key|pass|secret|sig|token)[\w-]{0,40} ?[:=] ?"
_IN_PAIR: Final = re.compile(rf"({_SENSITIVE_KEY})(.+)")
_IN_URL: Final = (
    re.compile(r"^( *[\w+]+://[^:/]*:)(.+)(?=@)"),
    re.compile(rf"([?&][\w-]{{0,40}}{_SENSITIVE_KEY})([^&]+)"),
)
_PATTERNS: Final = {"url": _IN_URL, "server": _IN_URL, "headers": (_IN_PAIR,), "env": (_IN_PAIR,)}


def hidden(sent: Mapping[str, str], secret_keys: Collection[str], settings: Settings) -> dict[str, str]:
    """The fields to show, with `sealed`. All the text of one of `secret_keys` is a secret."""
    shown, secrets = dict(sent), dict[str, dict[str, str]]()
    for key, text in sent.items():
        is_token = key == "user" and text == sent.get("password")
        is_secret = is_token or key.rpartition(".")[2] in secret_keys
        patterns = (_WHOLE,) if is_secret else _PATTERNS.get(key, ())
        written, lines = set(sent.get(f"was-{key}", "").split("\n")), text.split("\n")
        masked = [line if line in written else _masked(line, patterns) for line in lines]
        if masked != lines:
            shown[key], secrets[key] = "\n".join(masked), dict(zip(masked, lines, strict=True))
    content = json.dumps([_destination(sent), secrets]).encode()
    return shown | {"sealed": _cipher(settings).encrypt(content).decode() if secrets else ""}


def restored(sent: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """The fields as they were typed. A secret that cannot be put back stays HIDDEN."""
    try:
        destination, secrets = json.loads(_cipher(settings).decrypt(sent.get("sealed", "").encode()))
    except InvalidToken:
        return dict(sent)
    typed = {
        key: "\n".join(secrets.get(key, {}).get(line, line) for line in text.split("\n"))
        for key, text in sent.items()
    }
    return typed if destination in ([], _destination(typed)) else dict(sent)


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
