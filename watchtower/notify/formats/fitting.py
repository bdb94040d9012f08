"""What a plugin that does not build its own payload is given: a Message in its markup, within its limits."""

from __future__ import annotations

import html
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from apprise.common import NotifyFormat
from apprise.conversion import convert_between
from apprise.plugins.base import NotifyBase
from msgspec import Struct
from msgspec.structs import replace

from watchtower.notify.delivery.recorder import Exchange, Rewrite
from watchtower.notify.formats import dialects
from watchtower.notify.formats.shortening import cut, cut_until
from watchtower.notify.formats.text_formats import (
    SHORT_MAX,
    defuser,
    markdown_below_title,
    markdown_within,
    plain_within,
    short,
)
from watchtower.notify.message import Message, marked
from watchtower.notify.providers import pagerduty
from watchtower.notify.providers.catalog import Markup, provider_of, utf16_units
from watchtower.notify.providers.mail.body import mail_parts

_SHORT_BELOW: Final = 320
"""A channel that takes less than this is a text message, a pager or a display."""
_TITLE_GAP: Final = 16
"""The most that apprise puts around a title which shares the room of the body."""
_FORM_REFUSED: Final = (400, 413, 422)
_DIALECTS: Final = {
    Markup.MARKDOWN: dialects.COMMONMARK,
    Markup.MARKDOWN_WITHOUT_ESCAPES: dialects.WITHOUT_ESCAPES,
    Markup.TEAMS: dialects.TEAMS,
    Markup.GOOGLE_CHAT: dialects.GOOGLE_CHAT,
    Markup.ROCKET_CHAT: dialects.ROCKET_CHAT,
}


class Fit(Struct, frozen=True, kw_only=True):
    """The arguments for a plugin.

    `is_final`: the body is in the provider's markup and within its limits, so apprise must neither convert
    nor cut it. `rewrite` adds to the plugin's JSON what it has no arguments for.
    """

    title: str = ""
    body: str
    format: NotifyFormat = NotifyFormat.TEXT
    is_final: bool = False
    rewrite: Rewrite | None = None


def fit(plugin: NotifyBase, message: Message) -> Fit:
    """As much of `message` as the provider takes, in its markup."""
    provider = provider_of(plugin)
    limit = int(plugin.body_maxlen)
    if _is_short(plugin):
        # The subject is the message: there is no title beside it.
        return _unescaped(plugin, short(message, min(limit, SHORT_MAX)))
    if dialect := _dialect(plugin):
        return _markdown(plugin, message, dialect)
    title = _title(plugin, message)
    if provider.markup is Markup.MAIL and plugin.resolve_format(NotifyFormat.HTML) == NotifyFormat.HTML:
        page = mail_parts(message, with_logo=False).html
        return Fit(title=title, body=page, format=NotifyFormat.HTML, is_final=True)
    return _within_known_limits(plugin, message, title) if provider.limits else _text(plugin, message, limit)


def simpler_fit(plugin: NotifyBase, message: Message, refused: Exchange, first: Fit) -> Fit | None:
    """The fallback for a rejected format, if any: less of it, text instead of markup, or the subject."""
    if refused.status not in _FORM_REFUSED:
        return None
    limit = int(plugin.body_maxlen)
    markup = provider_of(plugin).markup
    if dialect := _dialect(plugin):
        # A server may take less than is documented. Text is no way out: it would be read as Markdown too.
        is_too_long = markup in (Markup.GOOGLE_CHAT, Markup.ROCKET_CHAT) and utf16_units(first.body) > limit
        room, dialect = (limit, dialect) if is_too_long else (limit // 2, dialect.unformatted())
        body = markdown_within(message, lambda text: utf16_units(text) <= room, dialect)
        return None if body == first.body else replace(first, body=body)
    is_telegram = markup is Markup.TELEGRAM
    if first.format is NotifyFormat.HTML and not is_telegram:
        return _text(plugin, message, limit // 2)
    subject = (
        short(message, limit) if message.is_unconfirmed else cut(defuser(message)(message.subject), limit)
    )
    barest = _telegram(subject, "") if is_telegram else _unescaped(plugin, subject)
    return None if barest.body == first.body and not first.rewrite else barest


def _is_short(plugin: NotifyBase) -> bool:
    return 0 < int(plugin.body_maxlen) < _SHORT_BELOW or provider_of(plugin).markup is Markup.SMS


def _wants_markdown(plugin: NotifyBase) -> bool:
    """True if apprise would put a backslash before each punctuation mark of a text, also within links."""
    return bool(plugin.resolve_format(NotifyFormat.TEXT) == NotifyFormat.MARKDOWN)


def _unescaped(plugin: NotifyBase, line: str) -> Fit:
    """A line for a channel that shows no Markdown, whatever its URL says."""
    return Fit(body=line, format=NotifyFormat.MARKDOWN if _wants_markdown(plugin) else NotifyFormat.TEXT)


def _dialect(plugin: NotifyBase) -> dialects.Dialect | None:
    """The kind of Markdown that the channel gets, by its provider or by `format=` in its URL."""
    provider = provider_of(plugin)
    if _is_short(plugin) or ("webex" in provider.schemes and not _wants_markdown(plugin)):
        return None
    if provider.markup in _DIALECTS:
        return _DIALECTS[provider.markup]
    if provider.markup not in (Markup.TEXT, Markup.MAIL):
        return None
    if provider.limits:  # the body is final, so only the plugin's own setting makes it Markdown
        return dialects.WITHOUT_ESCAPES if plugin.notify_format == NotifyFormat.MARKDOWN else None
    # Some plugins, such as those for WhatsApp, take the escapes out again.
    is_escaped = _wants_markdown(plugin) and "\\" in plugin.dialect_convert(r"\.\|", NotifyFormat.MARKDOWN)
    return dialects.WITHOUT_ESCAPES if is_escaped else None


def _within_known_limits(plugin: NotifyBase, message: Message, title: str) -> Fit:
    provider = provider_of(plugin)
    fits = partial(provider.takes, title=title)
    if provider.markup is Markup.PAGERDUTY:
        # A call or SMS from PagerDuty has nothing but the summary.
        summary = f"{title} ({message.caveat})" if message.caveat else title
        return Fit(body=summary, is_final=True, rewrite=partial(pagerduty.completed, message, fits))
    if provider.markup is Markup.TELEGRAM:
        return _telegram(title, plain_within(message, fits, keeps_tags=True))
    return Fit(title=title, body=plain_within(message, fits), is_final=True)


def _telegram(title: str, text: str) -> Fit:
    """Telegram's HTML. Its limit applies to the text as shown, so escapes take no room."""
    body = f"<b>{html.escape(title, quote=False)}</b>\n{html.escape(text, quote=False)}"
    return Fit(body=body.rstrip(), format=NotifyFormat.HTML, is_final=True)


def _markdown(plugin: NotifyBase, message: Message, dialect: dialects.Dialect) -> Fit:
    """A chat has the subject in the first line, since its title would be Markdown that nobody has escaped."""
    provider = provider_of(plugin)
    has_title = provider.markup not in _DIALECTS and int(plugin.title_maxlen) > 0
    title = _title(plugin, message) if has_title else ""
    pings = _pin_pings(plugin)
    limit = int(plugin.body_maxlen) - (
        len(title) + _TITLE_GAP if title and plugin.overflow_amalgamate_title else 0
    )
    takes = (
        partial(provider.takes, title=title)
        if provider.limits
        else _uncut(plugin, NotifyFormat.MARKDOWN, limit)
    )

    def fits(text: str) -> bool:
        return takes(text + pings)

    # The body has the subject if the title is cut, or if apprise would send nothing for lack of a body.
    body = markdown_below_title(message, fits, dialect) if len(title) >= len(message.subject) else ""
    body = body or markdown_within(message, fits, dialect)
    return Fit(title=title, body=body, format=NotifyFormat.MARKDOWN, is_final=bool(provider.limits))


def _pin_pings(plugin: Any) -> str:
    """Make the plugins of Discord and its kin mention only whom the URL names. Returns what they append.

    They also search the text, and would make the mention `<@10>` of `app@10.0.3.7`.
    """
    if not hasattr(plugin, "ping_payload"):
        return ""
    pings = plugin.ping_payload(" ".join(plugin.ping))
    plugin.ping_payload = lambda *_texts: pings
    return str(pings.get("content", ""))


def _text(plugin: NotifyBase, message: Message, limit: int) -> Fit:
    """Plain text that apprise converts for the provider."""
    title = _title(plugin, message)
    # A plugin without titles puts ours above the body, where it counts towards the limit.
    above = title if int(plugin.title_maxlen) <= 0 or plugin.overflow_amalgamate_title else ""
    takes = _uncut(plugin, NotifyFormat.TEXT, limit - _TITLE_GAP if above else limit)
    body = plain_within(message, lambda text: takes(above + text))
    # apprise sends nothing without a body.
    return Fit(title=title, body=body) if body else Fit(body=title)


def _uncut(plugin: NotifyBase, given: NotifyFormat, limit: int) -> Callable[[str], bool]:
    """Whether a text stays within `limit` through both of apprise's conversions, after which it cuts."""
    wanted = plugin.resolve_format(given)

    def takes(text: str) -> bool:
        converted = convert_between(given, wanted, text)  # type: ignore[no-untyped-call] # apprise is untyped
        return len(converted) <= limit and len(plugin.dialect_convert(converted, wanted)) <= limit

    return takes


def _title(plugin: NotifyBase, message: Message) -> str:
    provider = provider_of(plugin)
    subject = defuser(message, keeps_tags=provider.markup is Markup.TELEGRAM)(message.subject)
    limit = provider.title_max or int(plugin.title_maxlen)
    if limit <= 0:
        return subject
    start = cut_until(subject, lambda text: utf16_units(marked(text, message, limit)) <= limit)
    return marked(start, message, limit)
