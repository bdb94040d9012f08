"""The fields of a PagerDuty event that apprise's plugin leaves empty: source, details and links."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

from watchtower.core.schema.prometheus import shown_labels
from watchtower.notify.formats.layout import PEERS, Layout, layout_of
from watchtower.notify.formats.shortening import shortened
from watchtower.notify.formats.text_formats import around_links, as_data
from watchtower.notify.message import Message, clean

_NAME_MAX: Final = 255
_HOST: Final = re.compile(r"://([^/]+)")

Json = dict[str, Any]


def completed(message: Message, fits: Callable[[str], bool], event: Json) -> Json:
    """The plugin's `event` with as much of `message` as `fits` in JSON. What the URL has set is kept."""
    if event["event_action"] != "trigger":
        return event
    whole = layout_of(message)
    payload = dict(event["payload"])
    if payload["source"] == "Apprise":
        payload["source"] = clean(_source(message), _NAME_MAX) or "watchtower"
    if payload["component"] == "Notification":
        payload["component"] = clean(message.service or message.kind, _NAME_MAX)

    def write(layout: Layout) -> Json:
        details = _details(message, layout) | payload.get("custom_details", {})
        links = [*event.get("links", ()), *_links(layout)]
        return event | {"payload": payload | {"custom_details": details}, "links": links}

    return shortened(whole, write, lambda body: fits(json.dumps(body)))


def _source(message: Message) -> str:
    """The affected system, for which PagerDuty prefers a host name."""
    if message.alert:
        return shown_labels(message.alert).get("instance") or message.cluster
    address = message.outline.address if message.outline else ""
    host = _HOST.search(address)
    return host[1] if host else address or message.service or message.cluster


def _details(message: Message, layout: Layout) -> dict[str, str]:
    quoted = (
        *layout.facts,
        *(("Notes", note) for note in layout.notes),
        *((group.title, line) for group in layout.groups for line in group.lines),
        *((PEERS, line) for line in layout.peers),
        *layout.details,
        ("Delivery", layout.footer),
    )
    rows = (
        ("Alert", as_data(layout.headline) if layout.headline != message.subject else ""),
        ("Address", layout.address),
        ("Message", around_links(layout.text, message, str if message.page else as_data, str)),
        *((as_data(label), as_data(text)) for label, text in quoted),
    )
    details: dict[str, str] = {}
    for label, text in rows:
        if text:
            details[label] = f"{details[label]}\n{text}" if label in details else text
    return details


def _links(layout: Layout) -> list[Json]:
    first = filter(None, dict.fromkeys((layout.button, *layout.links, *layout.links_in_text)))
    return [
        *({"href": link.url, "text": link.label} for link in first),
        *({"href": one.url, "text": f"{one.label} (peer {layout.spare_peer})"} for one in layout.spare_links),
    ]
