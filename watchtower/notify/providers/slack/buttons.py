"""The buttons that act inside Slack: their blocks, and the clicks that come back.

A button's value is the path of the action link that it stands for, so it allows exactly what that link does.
Formats: https://docs.slack.dev/reference/interaction-payloads/block_actions-payload
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from msgspec.structs import replace

from watchtower.core.formatting import clean
from watchtower.core.model import AUTHOR_MAX
from watchtower.core.rules.action_links import Click, link_in
from watchtower.notify.formats.layout import layout_of
from watchtower.notify.message import LinkKind, Message

_ACKNOWLEDGE: Final = "acknowledge"
_SILENCES: Final = {f"silence-{hours}h": hours for hours in (1, 4, 24)}
"""The hours by action id. These are the times that the link's page offers."""
_IN_SLACK: Final = " (in Slack)"


def buttons_of(message: Message) -> Iterator[tuple[str, dict[str, str]]]:
    """The label and the other fields of each button. A template replaces the text, but not the buttons."""
    layout = layout_of(replace(message, body=""))
    for place, link in enumerate((layout.button, *layout.links)):
        if link is None or not (value := link_in(link.url)):
            continue
        if link.kind.acknowledges:
            # Slack refuses a block in which two elements have the same action id.
            fields = {"action_id": f"{_ACKNOWLEDGE}-{place}", "value": value}
            yield link.label, fields | ({"style": "primary"} if link is layout.button else {})
        elif link.kind is LinkKind.SILENCE:
            for action, hours in _SILENCES.items():
                yield f"Silence {hours} h", {"action_id": action, "value": value}


def click_of(payload: Any) -> Click | None:
    """The click in the payload of an envelope; None for anything else, such as a button that opens a URL."""
    match payload:
        case {
            "type": "block_actions",
            "user": dict(user),
            "actions": [{"action_id": str(action), "value": str(value)}, *_],
        } if action in _SILENCES or action.startswith(f"{_ACKNOWLEDGE}-"):
            names = (user.get(key) for key in ("username", "name", "id"))
            cleaned = (clean(name, AUTHOR_MAX - len(_IN_SLACK)) for name in names if isinstance(name, str))
            by = next(filter(None, cleaned), "somebody") + _IN_SLACK
            return Click(
                link=value, by=by, silence_for=f"{_SILENCES[action]}h" if action in _SILENCES else ""
            )
    return None
