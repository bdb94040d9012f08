"""A Message as the text and the HTML of a mail. body.html says what mail clients demand of the markup."""

from __future__ import annotations

from importlib.resources import files
from typing import Final, NamedTuple

from jinja2 import Environment, StrictUndefined
from markupsafe import Markup, escape
from msgspec import Struct

from watchtower.core.formatting import utc
from watchtower.core.schema.statuspage import colour_on
from watchtower.notify.formats.layout import Layout, layout_of, post_layout
from watchtower.notify.formats.shortening import shortened
from watchtower.notify.formats.text_formats import around_links, as_data, plain
from watchtower.notify.message import Message, Tone, with_at_signs


class _Colour(NamedTuple):
    """The text colours for a light and a dark card, as on the status page."""

    light: str
    dark: str


_COLOURS: Final = {
    Tone.FAILURE: _Colour("#bb2030", "#ff8791"),
    Tone.WARNING: _Colour("#ab4700", "#ffa262"),
    Tone.SUCCESS: _Colour("#11733f", "#56d397"),
    Tone.INFO: _Colour("#1d5cc6", "#8ab4ff"),
}
_POST_COLOURS: Final = {"IDENTIFIED": _Colour("#855c00", "#f2c744"), "MONITORING": _COLOURS[Tone.INFO]}
HTML_MAX_BYTES: Final = 88_000
"""Gmail hides what comes after 102 kB, and the links are at the end."""
LOGO_ID: Final = "logo@status.invalid"
_LOGO_SUBTYPES: Final = {"logo.png": "png", "logo.jpg": "jpeg"}
"""Not every mail client shows SVG or WebP."""

_ENVIRONMENT: Final = Environment(
    autoescape=True, trim_blocks=True, lstrip_blocks=True, undefined=StrictUndefined
)
_ENVIRONMENT.filters |= {"as_data": as_data, "colour_on": colour_on, "utc": utc}
# The template is read at import, because the disk may have failed by the time an alert is due.
_MAIL: Final = _ENVIRONMENT.from_string(files(__package__).joinpath("body.html").read_text("utf-8"))


class MailParts(Struct, frozen=True, kw_only=True):
    """Subject, plain text and HTML of one mail. The HTML shows `logo` by LOGO_ID, so it must be attached."""

    subject: str
    text: str
    html: str
    logo: bytes = b""
    logo_subtype: str = ""


def mail_parts(message: Message, *, with_logo: bool = True) -> MailParts:
    """Both parts of a mail. The HTML loads nothing from the network."""
    layout = post_layout(message, message.page) if message.page else layout_of(message)
    colour = _POST_COLOURS.get(message.state, _COLOURS[message.colour])
    logo = message.page.logo if message.page and with_logo else None
    subtype = _LOGO_SUBTYPES.get(logo.file, "") if logo else ""

    def write(shown: Layout) -> str:
        return _MAIL.render(
            logo_id=subtype and LOGO_ID,
            message=message,
            page=message.page,
            layout=shown,
            colour=colour,
            linked=lambda text: _linked(text, message),
        )

    html = shortened(layout, write, lambda html: len(html.encode(errors="replace")) <= HTML_MAX_BYTES)
    subject = message.subject
    text = plain(message)
    if message.page:  # a post is trusted text, so customers read it as it was written
        paragraphs = (message.body or message.summary, *message.notes, message.footer)
        subject = with_at_signs(subject)
        text = with_at_signs("\n\n".join(paragraphs))
    return MailParts(
        subject=subject,
        text=text + "\n",
        html=html,
        logo=logo.content if logo and subtype else b"",
        logo_subtype=subtype,
    )


def _linked(text: str, message: Message) -> Markup:
    """`text` with its line breaks, in which only the links of `message` are links."""
    anchor = Markup('<a href="{0}" style="color:inherit">{0}</a>')
    shown = with_at_signs if message.page else as_data
    html = around_links(text, message, lambda piece: escape(shown(piece)), anchor.format)
    return Markup(html.replace("\n", "<br>\n"))  # noqa: S704 - escaped piece by piece
