"""Twilio: senders that apprise's plugin refuses, and calls that read no link aloud."""

from __future__ import annotations

import re
from typing import Any, Final

from apprise.plugins.twilio import NotifyTwilio, TwilioNotificationMethod

from watchtower.errors import DeliveryError

_NAME: Final = re.compile(r"(?=.*[A-Za-z])[A-Za-z0-9 +_&-]{1,11}")
"""An alphanumeric sender ID, as Twilio's API reference defines `AlphaSender`."""
_SHORT_NUMBER: Final = re.compile(r"(?P<mode>\w+:)?\+?(?P<digits>[1-9][0-9]{6,9})")
"""apprise wants 11 digits. With the country code, Norway, Denmark and Singapore have 10, and some fewer."""
_PUNCTUATION: Final = re.compile(r"[ ()-]")
_ANY_NUMBER: Final = "+15555550100"
_LINK: Final = re.compile(r" https?://\S+")


class Twilio(NotifyTwilio):  # type: ignore[no-untyped-call] # apprise is untyped
    """Texts or calls one number. The constructor may raise DeliveryError."""

    def __init__(self, *, source: str, **arguments: Any) -> None:
        # apprise checks the sender in its constructor, so it is given one that passes.
        sender = ""
        is_name = _NAME.fullmatch(source) is not None
        if is_name:
            sender = source
            source = _ANY_NUMBER
        elif number := _SHORT_NUMBER.fullmatch(_PUNCTUATION.sub("", source)):
            sender = f"+{number['digits']}"
            source = f"{number['mode'] or ''}{_ANY_NUMBER}"
        super().__init__(source=source, **arguments)  # type: ignore[no-untyped-call] # apprise is untyped
        if sender:
            self.source = sender
        if is_name and self.method == TwilioNotificationMethod.CALL:
            raise DeliveryError("a call cannot come from a name; write a phone number as its sender")

    def send(self, body: str, *arguments: Any, **options: Any) -> bool:
        """Send `body`. A call leaves out its links, which a voicemail would record with their codes."""
        if self.method == TwilioNotificationMethod.CALL:
            body = _LINK.sub("", body)
        return super().send(body, *arguments, **options)
