"""The field "Page contains", which stands for conditions under `expect`.

`expect` replaces the default check of the status. So the field is written together with that check, and only
a list that checks the status is read back into it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from watchtower.core.revisions.editing import FormKey
from watchtower.web.pages.entry_form import literal

KEY: Final = FormKey(name="contains", doc="")
_DEFAULT_CHECK: Final = "status < 400"
_CONTAINS: Final = re.compile(r"""body contains (?:"((?:\\.|[^"\\])+)"|'([^']+)'|((?!.* or )\w[\w .-]*))""")
_NOT_TEXT: Final = re.compile(r"(?<!\$)\$\{|__secret_\w+__")
"""A variable or a hidden part, which the field would turn into plain text."""
_STATUS: Final = re.compile(r"(?:not\s+)?status\b")


def split(expect: Sequence[str]) -> tuple[str, list[str]]:
    """The text for the field, or "", and the other conditions."""
    texts = {at: text for at, line in enumerate(expect) if (text := _text(line))}
    if not texts or not _checks_status(expect):
        return "", list(expect)
    last = max(texts)
    others = [*expect[:last], *expect[last + 1 :]]
    return texts[last], [] if others == [_DEFAULT_CHECK] else others


def combined(text: str, others: Sequence[str]) -> list[str]:
    """The conditions that `split` reads as this text."""
    if not text:
        return list(others)
    return [*(() if _checks_status(others) else (_DEFAULT_CHECK,)), *others, _condition(text)]


def _condition(text: str) -> str:
    """Escapes keep an @ and the query of a URL from being masked as credentials, and so from getting lost."""
    op, special = ("~", r'["\\.^$*+?{}\[\]|()]') if "@" in text else ("contains", r'["\\]')
    quoted = re.sub(special, r"\\\g<0>", text).replace("@", r"\x40")
    if "?" in text or "#" in text:
        quoted = quoted.replace("://", r":\//")
    return literal(f'body {op} "{quoted}"')


def _text(line: str) -> str:
    if line.startswith('body ~ "'):
        text = re.sub(
            r"\\(x40|.)", lambda one: "@" if one[1] == "x40" else one[1], line.partition('"')[2][:-1]
        )
        return text if _condition(text) == line else ""
    match = _CONTAINS.fullmatch(line)
    if match is None or _NOT_TEXT.search(line):
        return ""
    text = line.replace("$${", "${").removeprefix("body contains ")
    text = re.sub(r"\\(.)", r"\1", text[1:-1]) if match[1] else text[1:-1] if match[2] else text
    return text if text == text.strip() else ""  # a field loses the blanks at its ends


def _checks_status(expect: Sequence[str]) -> bool:
    return any(all(map(_STATUS.match, re.split(r"\s+or\s+", line))) for line in expect)
