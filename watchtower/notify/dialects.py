"""How each kind of Markdown is made to show a text as it is, and to link to a URL as it is."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from watchtower.notify.message import GROUP_NAME

_UNDERSCORE: Final = r"(?<![A-Za-z0-9])_|_(?![A-Za-z0-9])"
"""Within a word it is never markup."""
_EMOJI: Final = r":(?!\d\d:)(?=[a-z0-9_+-]{1,60}:)"
"""The start of what a chat may draw as an emoji, as in `2001:db8::a:1`. A time of day is none."""
CHAT_MARKUP: Final = re.compile(rf"[*~`]|{_UNDERSCORE}|^>|{_EMOJI}", re.MULTILINE)
"""What every chat formats. Slack, Google Chat and Rocket.Chat have no reliable escape for it."""

_SPECIAL: Final = re.compile(rf"[\\`*\[\]#|~<>]|{_UNDERSCORE}")
"""Characters that can start CommonMark. Others are special only after one of these."""
_STARTS_LIST: Final = re.compile(r"(?m)^(\s*|\s*\d+(?=[.)]))([-+=.)])")
_ENTITY: Final = r"&(?=#?\w{1,32};)"
_SPECIAL_IN_CHAT: Final = re.compile(f"{_SPECIAL.pattern}|{_ENTITY}|{_EMOJI}")
_EVERYBODY: Final = re.compile(rf"@(?={GROUP_NAME})", re.IGNORECASE)
_PARENTHESES: Final = re.compile(r"(\([^()]*\))|[()]")
"""Every parser takes a plain pair within the URL of a link. Any other parenthesis may end the link."""
_NEEDS_CODE: Final = re.compile(rf"{CHAT_MARKUP.pattern}|\]\(|\\[(\[.#]|\|\||\$\$|^#", re.MULTILINE)
"""Also links, formulas, spoilers and headings."""
_BACKTICK_LOOKALIKE: Final = "\N{MODIFIER LETTER GRAVE ACCENT}"


class Dialect(Struct, frozen=True, kw_only=True):
    """`literal` writes a text, `link` a label with its URL, and `autolink` a URL within a text."""

    strong: str
    literal: Callable[[str], str]
    link: Callable[[str, str], str]
    autolink: Callable[[str], str]

    def bold(self, written: str) -> str:
        """Markdown, if there is any, in bold."""
        return written and f"{self.strong}{written}{self.strong}"


def backslashed(text: str, special: re.Pattern[str] = _SPECIAL) -> str:
    """`text` with all CommonMark escaped."""
    return _STARTS_LIST.sub(r"\1\\\2", special.sub(r"\\\g<0>", text))


def _literal(text: str) -> str:
    return backslashed(text, _SPECIAL_IN_CHAT)


def _link(label: str, url: str) -> str:
    target = re.sub(rf"[\\`]|{_ENTITY}", r"\\\g<0>", _without_mentions(url))
    target = _PARENTHESES.sub(lambda found: found[1] or f"\\{found[0]}", target)
    return f"[{_literal(label)}]({target})"


def _autolink(url: str) -> str:
    url = _without_mentions(url)
    return f"<{url}>" if _SPECIAL_IN_CHAT.search(url.replace("#", "")) or "(" in url else url


def _without_mentions(url: str) -> str:
    return _EVERYBODY.sub("%40", url)


def _marks_as_code(text: str) -> str:
    """`text` in which each word that could be formatted is code. Code cannot hold a backtick."""

    def shown(word: re.Match[str]) -> str:
        before = text[max(word.start() - 1, 0) : word.start()]
        return f"`{word[0]}`" if _NEEDS_CODE.search(before + word[0]) else word[0]

    # Rocket.Chat finds the end of a link even within code, so the code is interrupted there.
    return re.sub(r"\S+?(?:(?<=\])(?=\()|(?!\S))", shown, text.replace("`", _BACKTICK_LOOKALIKE))


def _angled_link(label: str, url: str) -> str:
    """Neither escapes nor code work in the label, so it loses what would end the link."""
    label = re.sub(r"[\[\]<>|*`]", "", label)
    return f"<{_without_mentions(url)}|{label}>"


def _rocket_link(label: str, url: str) -> str:
    """Its parser ends a URL at a parenthesis or a backslash."""
    return _angled_link(label, re.sub(r"[()\\]", lambda found: quote(found[0]), url))


def _rocket_autolink(url: str) -> str:
    url = _without_mentions(url)
    return _rocket_link(url, url) if _NEEDS_CODE.search(url) or "(" in url else url


COMMONMARK: Final = Dialect(strong="**", literal=_literal, link=_link, autolink=_autolink)
GOOGLE_CHAT: Final = Dialect(strong="*", literal=_marks_as_code, link=_angled_link, autolink=str)
# It shows most backslashes (RocketChat/fuselage#899), and may take `\[DOWN\]` for a formula. With Markdown's
# links, its parser would take all from `[DOWN]` to the first of them for a label.
ROCKET_CHAT: Final = Dialect(
    strong="**", literal=_marks_as_code, link=_rocket_link, autolink=_rocket_autolink
)
