"""The outline of a command: its words without variables, the paths of URLs and the usual passwords.

It may still contain a password, so only its program is shown. The default of `breaks:` is derived from it,
and agents of every release compare its hash with the runner's, so it must not change.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from typing import Final

from watchtower.core.formatting import HIDDEN

SHELL: Final = ("/bin/sh", "-c")
_WORD: Final = r"""(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|\S)+"""
_NAME: Final = r"(?i:pass|passwd|password|passphrase|pwd?|secret|token|key|credentials?)"
_BEFORE_SECRET: Final = (
    rf"(?:{_NAME}|(?i:auth))[\"']?[=:] *",
    rf"(?:\b|_|require){_NAME} +",
    r"(?i:\b(?:bearer|basic|identified by|(?:master)?auth(?: +\w+(?= +\w))?)) +",
    r"(?<!\S)(?:-H|--header|--cookie|--data[a-z-]*|--json)[ =]*",
    r"(?<!\S)(?:-u|--user)[ =]*(?=\S*:)",
    r"(?<!\S)-[aw] +(?!-)",
    # `-p` may also introduce a port, a protocol, or the folder of `mkdir -p`.
    r"(?<!\S)-[pP](?! +(?:[-/]|(?:\d{1,5}|tcp|udp)(?!\S))) *",
)
_SECRET: Final = re.compile(f"({'|'.join(_BEFORE_SECRET)}){_WORD}")
_URL: Final = re.compile(r"""://(?:\S*@)?([^\s/?'"]*)([/?][^\s'"]*)?""")


def command_outline(argv: tuple[str, ...], secrets: Iterable[str] = ()) -> str:
    """The command with `secrets`, likely passwords, and all of a URL except its host masked."""
    text = argv[2] if argv[:-1] == SHELL else shlex.join(argv)
    # Splitting the command into words may have taken a secret apart.
    parts = {part for secret in secrets for part in re.findall(r"""[^\s'"\\]+""", secret)}
    for part in sorted(parts, key=lambda part: (-len(part), part)):
        text = text.replace(part, HIDDEN)
    lines = (" ".join(line.split()) for line in text.replace("\\\n", "").splitlines())
    text = _URL.sub(lambda url: f"://{url[1]}{'/...' if url[2] else ''}", " ; ".join(filter(None, lines)))
    text = _SECRET.sub(rf"\1{HIDDEN}", text)
    return "".join(one if one.isprintable() else "?" for one in text)
