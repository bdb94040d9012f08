"""The field "Page contains", which stands for a condition under `expect`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from watchtower.core.revisions.editing import FormKey
from watchtower.web.pages.entry_form import literal

KEY: Final = FormKey(name="contains", doc="")
_CONTAINS: Final = re.compile(r"""body contains (?:"((?:\\.|[^"\\])+)"|'([^']+)'|((?!.* or )\w[\w .-]*))""")
_NOT_TEXT: Final = re.compile(r"(?<!\$)\$\{|__secret_\w+__")
"""A variable or a hidden part, which the field would turn into plain text."""


def split(expect: Sequence[str]) -> tuple[str, list[str]]:
    """The text for the field, or "", and the other conditions."""
    texts = {at: text for at, line in enumerate(expect) if (text := _text(line))}
    if not texts:
        return "", list(expect)
    last = max(texts)
    return texts[last], [*expect[:last], *expect[last + 1 :]]


def combined(text: str, others: Sequence[str]) -> list[str]:
    """The conditions that `split` reads as this text."""
    return [*others, _condition(text)] if text else list(others)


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
