"""Badges, as SVG and in the endpoint format of shields.io."""

from __future__ import annotations

import unicodedata
from typing import Final

from markupsafe import Markup
from msgspec import Struct, field

from watchtower.core.formatting import milliseconds
from watchtower.web.statuspage.document import PublicStatus

COLOURS: Final = {
    PublicStatus.OPERATIONAL: "1a7f45",
    PublicStatus.DEGRADED: "946800",
    PublicStatus.PARTIAL: "bc4c00",
    PublicStatus.OUTAGE: "c9252d",
    PublicStatus.MAINTENANCE: "1d63d1",
    PublicStatus.NO_DATA: "6b7280",
}
"""These colours are dark enough for white text."""
_UPTIMES: Final = (
    (0.999, PublicStatus.OPERATIONAL),
    (0.99, PublicStatus.DEGRADED),
    (0.95, PublicStatus.PARTIAL),
    (0.0, PublicStatus.OUTAGE),
)
_PADDING_PX: Final = 6
_SVG: Final = Markup(
    '<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="20" role="img" aria-label="{title}">'
    '<title>{title}</title><clipPath id="c"><rect width="{width}" height="20" rx="3"/></clipPath>'
    '<g clip-path="url(#c)"><path fill="#3d434d" d="M0 0h{left}v20H0z"/>'
    '<path fill="#{colour}" d="M{left} 0H{width}v20H{left}z"/></g>'
    '<g fill="#fff" font-family="Verdana,DejaVu Sans,sans-serif" font-size="11">{texts}</g></svg>'
)
_TEXT: Final = Markup('<text x="{}" y="14" textLength="{}">{}</text>')


class Badge(Struct, frozen=True):
    """A badge as `https://img.shields.io/endpoint?url=...` reads it."""

    label: str
    message: str
    color: str
    schema_version: int = field(default=1, name="schemaVersion")


def of_status(label: str, status: PublicStatus) -> Badge:
    """A status badge, such as `Checkout | operational`."""
    return Badge(label, status.text, COLOURS[status])


def of_uptime(label: str, ratio: float | None, text: str) -> Badge:
    """An uptime badge, such as `uptime 30d | 99.98 %`."""
    if ratio is None:
        return of_status(label, PublicStatus.NO_DATA)
    return Badge(label, text, next(COLOURS[status] for least, status in _UPTIMES if ratio >= least))


def of_latency(label: str, latency_ms: float | None) -> Badge:
    """A badge like `latency 24h | 81 ms`. It is always blue, since what is slow depends on the service."""
    if latency_ms is None:
        return of_status(label, PublicStatus.NO_DATA)
    return Badge(label, milliseconds(latency_ms / 1000), COLOURS[PublicStatus.MAINTENANCE])


def svg(badge: Badge) -> bytes:
    """The badge as an image."""
    label_px, message_px = (round(sum(map(_width_px, text))) for text in (badge.label, badge.message))
    left_px = label_px + 2 * _PADDING_PX
    return _SVG.format(
        width=left_px + message_px + 2 * _PADDING_PX,
        left=left_px,
        title=f"{badge.label}: {badge.message}",
        colour=badge.color,
        texts=_TEXT.format(_PADDING_PX, label_px, badge.label)
        + _TEXT.format(left_px + _PADDING_PX, message_px, badge.message),
    ).encode()


def _width_px(character: str) -> float:
    """An estimate for Verdana at 11 px; `textLength` absorbs the error."""
    if character in "mwMW%@" or unicodedata.east_asian_width(character) in "WF":
        return 11.0
    if character in " fijlrtI.,:;!|'()-":
        return 3.9
    return 7.7 if character.isupper() else 6.8
