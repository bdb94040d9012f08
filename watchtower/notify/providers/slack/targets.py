"""The recipient in a Slack URL. apprise knows only short ASCII names, and cuts some mail addresses."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from msgspec import Struct

NAME_MAX: Final = 80
_THREAD: Final = re.compile(r"(?P<target>.+):(?P<ts>[0-9.]+)")
_TS: Final = re.compile(r"[0-9]{10}\.[0-9]{6}")
_ID: Final = re.compile(r"[CGDUW](?=[A-Z]*[0-9])[A-Z0-9]{8,}")
"""With a digit: DEPLOYMENTS is a name."""
_ADDRESS: Final = re.compile(r"(?:[^@]*[:<]|[@#])?(?P<address>[^@:<]+@[^@>]+)>?")
_NAME: Final = re.compile(r"(?:[a-z0-9_-]|[^\x00-\x7f])+")


class Form(StrEnum):
    """How a recipient is written."""

    NAME = "name"
    ID = "id"
    USER = "user"
    ADDRESS = "address"


class Target(Struct, frozen=True):
    """A recipient. `text` is what Slack is sent: `#ops`, `C0123ABCDEF`, `@jane`, or an address to look up."""

    form: Form
    text: str
    thread_ts: str = ""

    def is_called(self, name: str) -> bool:
        """True if it is the channel that Slack lists under `name`."""
        return unicodedata.normalize("NFC", f"#{name}") == unicodedata.normalize("NFC", self.text.lower())

    def cautions(self) -> Iterator[str]:
        """Why Slack may not find it. The text is not quoted, as it may be a misplaced secret."""
        name = self.text[1:]
        if self.form is Form.NAME and _ID.fullmatch(name):
            yield "the Slack channel looks like an id, but is sent as a name; remove the #"
        elif self.form is Form.NAME and not (_NAME.fullmatch(name) and len(name) <= NAME_MAX):
            yield (
                f"the name of a Slack channel has up to {NAME_MAX} lower-case letters, digits, hyphens and "
                "underscores; correct it, or write the channel's id"
            )
        if self.form is Form.USER and not _ID.fullmatch(name):
            yield "Slack cannot look up a display name; write the member id (U...) or the mail address"
        if self.thread_ts and not _TS.fullmatch(self.thread_ts):
            yield "write the Slack thread with a dot before its last six digits: #ops:1700000000.000100"


def target_of(written: str) -> Target:
    """Parse any text as a recipient. Slack decides whether the recipient exists."""
    threaded = _THREAD.fullmatch(written)
    text, ts = (threaded["target"], threaded["ts"]) if threaded else (written, "")
    if address := _ADDRESS.fullmatch(text):
        return Target(Form.ADDRESS, address["address"], ts)
    if text.startswith("+") or _ID.fullmatch(text):
        return Target(Form.ID, text.removeprefix("+"), ts)
    if text.startswith("@"):
        return Target(Form.USER, text, ts)
    return Target(Form.NAME, f"#{text.removeprefix('#')}", ts)
