"""Amazon SNS: the whole message for those who subscribe to a topic by mail."""

from __future__ import annotations

import json
from typing import Any, Final

from apprise.plugins.sns import NotifySNS

from watchtower.notify.formats.text_formats import defuser, plain_within, short
from watchtower.notify.message import Message
from watchtower.notify.providers.catalog import provider_of

_SUBJECT_MAX: Final = 99


class Sns(NotifySNS):  # type: ignore[no-untyped-call] # apprise is untyped
    """Publishes to one number or topic. Other subscribers than mailboxes may be phones, and get the SMS."""

    message: Message | None = None

    def _post(self, payload: dict[str, str], to: str) -> Any:
        # The request is signed, so it cannot be rewritten later.
        if self.message and "TopicArn" in payload:
            subject = defuser(self.message)(self.message.subject)
            mail = f"{subject}\n\n{plain_within(self.message, provider_of(self).takes)}"
            texts = {"default": payload["Message"], "email": mail}
            payload = payload | {
                "Subject": short(self.message, _SUBJECT_MAX),
                "MessageStructure": "json",
                "Message": json.dumps(texts),
            }
        return super()._post(payload, to)  # type: ignore[no-untyped-call] # apprise is untyped
