"""How each kind of Markdown is made to show a text as it is, and to link to a URL as it is."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Final
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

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
_NEEDS_CODE_SPAN: Final = re.compile(rf"{_NEEDS_CODE.pattern}|\\|{_ENTITY}|\]:(?!\d)|@$", re.MULTILINE)
"""Also escapes, entities, definitions of links, and what would begin Zulip's `@**name**`."""
_WORD: Final = re.compile(r"\S+?(?:(?<=\])(?=\(|:(?!\d))|(?!\S))")
"""Some parsers find the end of a link even within code, so a word ends there."""
_SPECIAL_IN_TEAMS: Final = re.compile(
    rf"[\\`*\[\]]|~(?=~)|<(?=\S)|^[#>]|{_UNDERSCORE}|{_ENTITY}", re.MULTILINE
)
"""Its cards have only emphasis, lists and links, so its apps may show the backslash before any other mark."""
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

    def unformatted(self) -> Dialect:
        """The same Markdown without bold, and with each URL beside its label."""
        return replace(
            self, strong="", link=lambda label, url: f"{self.literal(label)}: {self.autolink(url)}"
        )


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


def _marks_as_code(text: str, special: re.Pattern[str] = _NEEDS_CODE) -> str:
    """`text` in which each word that could be formatted is code. Code cannot hold a backtick."""

    def shown(word: re.Match[str]) -> str:
        before = text[max(word.start() - 1, 0) : word.start()]
        return f"`{word[0]}`" if special.search(before + word[0]) else word[0]

    return _WORD.sub(shown, text.replace("`", _BACKTICK_LOOKALIKE))


def _unescaped_link(label: str, url: str) -> str:
    """The label loses what would be markup, and the URL has it percent-encoded."""
    label = re.sub(r"[\[\]<>*`\\]", "", label)
    target = re.sub(r"[()\\`*'\"]", lambda found: quote(found[0]), _without_mentions(url))
    return f"[{label}]({target})"


def _unescaped_autolink(url: str) -> str:
    """Not every reader of such Markdown makes a link of a bare URL."""
    return _unescaped_link(_without_mentions(url), url)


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
TEAMS: Final = Dialect(
    strong="**", literal=partial(backslashed, special=_SPECIAL_IN_TEAMS), link=_link, autolink=_autolink
)
# Zulip has no escapes (zulip/zulip#18202). Others keep them within a bare URL, or also show the source of the
# Markdown, as in a push notification. Code is understood everywhere, and an ordinary alert needs none.
WITHOUT_ESCAPES: Final = Dialect(
    strong="**",
    literal=partial(_marks_as_code, special=_NEEDS_CODE_SPAN),
    link=_unescaped_link,
    autolink=_unescaped_autolink,
)
GOOGLE_CHAT: Final = Dialect(strong="*", literal=_marks_as_code, link=_angled_link, autolink=str)
# It shows most backslashes (RocketChat/fuselage#899), and may take `\[DOWN\]` for a formula. With Markdown's
# links, its parser would take all from `[DOWN]` to the first of them for a label.
ROCKET_CHAT: Final = Dialect(
    strong="**", literal=_marks_as_code, link=_rocket_link, autolink=_rocket_autolink
)
