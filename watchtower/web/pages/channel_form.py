"""The form of one channel: a pasted URL or a mail server, and which alerts go to it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import routing
from watchtower.core.model import Level
from watchtower.core.revisions.editing import CHANNELS, Alerts, Editor, FormKey, ServiceKeys
from watchtower.core.rules import matching
from watchtower.core.settings import Settings
from watchtower.web.pages.entry_form import EntryForm, Field
from watchtower.web.routes import BadBody

_PLACEHOLDER: Final = re.compile(r"__secret_[0-9a-z]+__")
_CREDENTIALS: Final = ("login", "headers", "app_token")
_MAIL_ADVICE: Final = {
    "use mailto://": 'choose the encryption "none"',
    "write mode=starttls in place of mode=ssl": "choose that encryption",
    "add mode=ssl( to the URL)?": "choose the encryption TLS",
    r"\b(from|to)=(?!\w)": r'the field "\1"',
}
"""The errors of a mail channel speak of its URL, which this form does not show."""
_WIDGETS: Final = {"password": "password", "to": "document"}
_DEFAULT: Final = "(default)"


class Reach(Struct, frozen=True):
    """How many `services` there are, how many use the `default` channels, and how many notify `this` one."""

    services: int
    default: int
    this: int


def reach(channel: str, settings: Settings, at_wall: float) -> Reach:
    """Where the alerts would go if every service went down at `at_wall`."""
    marked = replace(settings, default_alert=(*routing.by_default(settings), _DEFAULT))
    index, default, this = matching.Index(one.match for one in settings.routes), 0, 0
    for one in settings.watched:
        found = routing.audience(
            one.name, Level.DOWN, one.severity, settings=marked, at_wall=at_wall, index=index
        )
        notified = [call.channel for call in found.calls]
        default, this = default + (_DEFAULT in notified), this + (channel in notified)
    return Reach(len(settings.watched), default, this)


class ChannelForm(EntryForm):
    """The form of a channel. The `own` fields of its kind become the key `url`."""

    section, noun, template = CHANNELS, "channel", "revisions_channel.html"

    @classmethod
    async def read(cls, editor: Editor, name: str) -> ServiceKeys | None:
        """The written keys, and the fields of a mail server."""
        keys = await super().read(editor, name)
        return keys and keys | await editor.mail_fields(name)

    @property
    def dropped(self) -> list[str]:
        """The keys that a channel cannot keep when it becomes a mail channel."""
        keys = (*_CREDENTIALS, "acknowledge")
        return [key for key in keys if key in self._written and key not in self.kind.keys]

    @property
    def unshown(self) -> list[str]:
        """The written keys that have no field, and stay."""
        return [key for key in super().unshown if key != "url" and key in self.kind.allowed]

    def changes(self) -> ServiceKeys:
        """The changed fields. Raises BadBody if a saved secret would go to another place."""
        keys = super().changes()
        for key, value in keys.items():
            own = _PLACEHOLDER.findall(str(self._written.get(key))) if key in _CREDENTIALS else ()
            if not set(own).issuperset(_PLACEHOLDER.findall(str(value))):
                raise BadBody(f"{key}: replace all of it, because a saved secret cannot be used elsewhere")
        for key in _CREDENTIALS if "url" in keys else ():
            if _PLACEHOLDER.search(str(keys[key])) if key in keys else key in self._written:
                raise BadBody(f"{key}: type this again or remove it, because the URL has changed")
        return keys

    async def edited(self, editor: Editor, name: str, keys: ServiceKeys | None) -> str:
        """The whole text with these fields changed, or for None without the channel."""
        if keys is None:
            return await editor.with_channel(name, None, Alerts.NONE)
        address = {} if self.name else {self.kind.selector: ""}
        address |= {key: one for key, one in keys.items() if key in self.kind.own}
        keys = {key: one for key, one in keys.items() if key not in address}
        if address:
            keys = {"url": await editor.channel_url(name, address)} | keys
        chosen = self._sent.get("alerts", "" if self.name else Alerts.DEFAULT)
        return await editor.with_channel(name, keys, next((one for one in Alerts if one == chosen), None))

    async def tried(self, editor: Editor, name: str, text: str) -> object:
        """The outcome of a test message."""
        test = await editor.try_channel(text, name)
        for advice, instead in _MAIL_ADVICE.items() if self.kind.kind == "mail" else ():
            test = replace(test, detail=re.sub(advice, instead, test.detail))
        return test

    def _layout(self) -> Mapping[str, Sequence[str]]:
        return {"address": self.kind.own, "more": tuple(self.kind.keys)}

    def _titles(self) -> Mapping[str, str]:
        settings = self._settings
        return dict.fromkeys((*settings.channels, *settings.escalations, *settings.rotations), "")

    def _typed(self, key: FormKey) -> Any:
        return self._sent[key.name] if key.name in ("password", "to") else super()._typed(key)

    def _field(self, key: FormKey) -> Field:
        if key.name == "fallback":
            key = replace(
                key, choices=tuple(one for one in self._settings.alert_channels if one != self.name)
            )
        field = super()._field(key)
        return replace(field, widget=_WIDGETS.get(key.name, field.widget))
