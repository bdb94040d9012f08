"""What a plugin that does not build its own payload is given: a Message in its markup, within its limits."""

from __future__ import annotations

import json
from typing import Final

from apprise.common import NotifyFormat
from apprise.plugins.base import NotifyBase
from msgspec import Struct

from watchtower.notify.mail.body import mail_parts
from watchtower.notify.message import Message, marked
from watchtower.notify.providers import Markup, provider_of
from watchtower.notify.recorder import (
    Exchange,
)
from watchtower.notify.shortening import cut
from watchtower.notify.text_formats import SHORT_MAX, defuser, markdown, plain, short

_SHORT_BELOW: Final = 320
"""A channel that takes less than this is a text message, a pager or a display."""
_NTFY_BYTES_MAX: Final = 3_900
"""ntfy turns a body over 4096 bytes into an attachment."""
_TITLE_GAP: Final = 2
_FORM_REFUSED: Final = (400, 413, 422)


class Fit(Struct, frozen=True, kw_only=True):
    """The arguments for a plugin's `notify`."""

    title: str
    body: str
    format: NotifyFormat


def fit(plugin: NotifyBase, message: Message) -> Fit:
    """`message` as SMS, Markdown, HTML or plain text, within the limits of `plugin`."""
    limit = int(plugin.body_maxlen)
    if 0 < limit < _SHORT_BELOW or provider_of(plugin).markup is Markup.SMS:
        # The subject is the message: there is no title beside it.
        return Fit(title="", body=short(message, min(limit, SHORT_MAX)), format=NotifyFormat.TEXT)
    if provider_of(plugin).markup is Markup.MARKDOWN:
        return Fit(title="", body=markdown(message, limit), format=NotifyFormat.MARKDOWN)
    title = _title(plugin, message)
    if provider_of(plugin).markup is Markup.MAIL and plugin.notify_format == NotifyFormat.HTML:
        html = mail_parts(message, with_logo=False).html
        if len(html) <= limit:
            return Fit(title=title, body=html, format=NotifyFormat.HTML)
    # A plugin without titles puts ours above the body, where it counts towards the limit.
    shares_room = int(plugin.title_maxlen) <= 0 or plugin.overflow_amalgamate_title
    room = max(limit - len(title) - _TITLE_GAP if shares_room else limit, 0)
    body = plain(message, room)
    while provider_of(plugin).name == "ntfy" and len(json.dumps(body)) > _NTFY_BYTES_MAX:
        room = room * 4 // 5
        body = plain(message, room)
    return Fit(title=title, body=body, format=NotifyFormat.TEXT)


def simpler_fit(plugin: NotifyBase, message: Message, refused: Exchange, first: Fit) -> Fit | None:
    """The fallback for a rejected format, if any: text instead of markup, the subject instead of text."""
    if refused.status not in _FORM_REFUSED:
        return None
    if first.format is not NotifyFormat.TEXT:
        half = int(plugin.body_maxlen) // 2
        return Fit(title=_title(plugin, message), body=plain(message, half), format=NotifyFormat.TEXT)
    limit = int(plugin.body_maxlen)
    subject = (
        short(message, limit) if message.is_unconfirmed else cut(defuser(message)(message.subject), limit)
    )
    barest = Fit(title="", body=subject, format=NotifyFormat.TEXT)
    return None if barest.body == first.body else barest


def _title(plugin: NotifyBase, message: Message) -> str:
    title_max = int(plugin.title_maxlen)
    subject = defuser(message)(message.subject)
    return marked(cut(subject, title_max), message, title_max) if title_max > 0 else subject
