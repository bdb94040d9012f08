"""Mail through Microsoft Graph (o365://): the same mail as by SMTP, as far as Graph's JSON form allows.

That form has one body, and takes only headers that begin with `X-`. apprise's plugin reads the credentials
from the URL and logs in. https://learn.microsoft.com/graph/api/user-sendmail
"""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import quote

import requests
from apprise import NotifyFormat
from apprise.plugins.office365 import NotifyOffice365, Office365Mode
from msgspec.structs import replace

from watchtower.core.model import Outcome
from watchtower.notify.delivery.hooks import current
from watchtower.notify.delivery.recorder import Ending, Proof, Recorder
from watchtower.notify.delivery.responses import read
from watchtower.notify.message import Message
from watchtower.notify.providers.mail import headers as mail_headers
from watchtower.notify.providers.mail.addresses import (
    Addresses,
    Mailbox,
    MailUrl,
    decoded,
    entries,
    guesses,
    mailbox,
)
from watchtower.notify.providers.mail.body import LOGO_ID, mail_parts
from watchtower.notify.providers.mail.errors import graph_refusal
from watchtower.notify.providers.plugin import Plugin

_THREAD_PROPERTIES: Final = ("String 0x1042", "String 0x1039")
"""PidTagInReplyToId and PidTagInternetReferences, which Exchange turns into In-Reply-To and References."""
_JSON: Final = "application/json"
_BAD_REQUEST: Final = 400
_TRACE_ID: Final = "Trace ID:"
"""Microsoft ends the description of an error with ids and a time, which help nobody here."""


class Graph(Plugin, NotifyOffice365):  # type: ignore[no-untyped-call] # apprise is untyped
    """Sends one Message as one mail to all recipients."""

    own_options = ("from", "name")

    @staticmethod
    def parse_url(url: str, *_args: Any, **_kwargs: Any) -> Any:
        """Apprise's arguments and `written`, the URL with only the recipients in its path."""
        parse: Any = NotifyOffice365.parse_url
        whole = MailUrl.split(url)
        if not (arguments := parse(whole.without("from"))):
            return None
        # apprise mistakes a recipient that it cannot parse for a part of the secret.
        for at, part in enumerate(whole.path):
            if _has_address(decoded(part)):
                before = parse(replace(whole, path=whole.path[:at]).without("from"))
                if before["secret"]:
                    written = replace(whole, path=whole.path[at:])
                    return arguments | {"secret": before["secret"], "written": written}
        return arguments | {"written": replace(whole, path=())}

    def __init__(self, *, written: MailUrl, targets: list[str], **arguments: Any) -> None:
        # apprise gets a recipient that it can read, or it would log that it has none.
        super().__init__(**arguments | {"targets": "unused@example.invalid", "reply_to": None})  # type: ignore[no-untyped-call] # apprise is untyped
        self._answer: dict[str, Any] = {}
        self.addresses = addresses = Addresses(written, targets, "reply_to")
        # An account may be named by its object ID. Graph then fills in the sender.
        own = mailbox(self.source) or Mailbox()
        self._account = own.address or self.source
        addresses.sender = Mailbox(addresses.sender.address or own.address, addresses.sender.name or own.name)
        addresses.default_to_sender()

    def __len__(self) -> int:
        return 1  # one mail, whatever the number of recipients

    def cautions(self) -> Iterator[str]:
        """Warn about settings that are not used as written."""
        yield from self.addresses.cautions
        if self.mode == Office365Mode.ORG and "/" in self.secret:
            yield (
                "the client secret has a slash, or a recipient after it is not a mail address; write the "
                "recipient as ?to=ops@example.com"
            )
        if not mailbox(self._account) and not self.source_is_object_id:
            yield "the sender is not a mail address or an object ID; start with o365://alerts@example.com/"

    def addressing(self) -> str:
        """Recipient and sender."""
        return self.addresses.described("" if self.addresses.sender.address else "the account in the URL")

    def send(self, *_args: Any, **_kwargs: Any) -> bool:
        """Log in and send. Failures of the server or the network never raise."""
        recorder = current()
        message = self.message
        if message is None or recorder is None or not self.addresses.recipients:
            return False
        mail = self._mail(message)
        with recorder.preparing():
            if not self.authenticate():  # type: ignore[no-untyped-call] # apprise is untyped
                return False
        if self._post(mail | _ids(message)):
            return True
        if recorder.last.status != _BAD_REQUEST or not self._refusal(recorder).is_about_content:
            return False
        # The alert matters more than its thread.
        return self._post(mail)

    def ending(self, recorder: Recorder, *, is_accepted: bool, proof: Proof) -> Ending:
        """The result, with Microsoft's own words for a refusal."""
        if not self.addresses.recipients:
            detail = "the URL names no recipient; add to=ops@example.com"
            return Ending(outcome=Outcome.REJECTED, detail=detail, is_permanent=True)
        ending = recorder.ending(is_accepted=is_accepted, proof=proof)
        return self._refusal(recorder) if ending.outcome is Outcome.REJECTED else ending

    def _refusal(self, recorder: Recorder) -> Ending:
        last = recorder.last
        error = self._answer.get("error")
        if isinstance(error, dict):
            code = str(error.get("code"))
            words = f"{code}: {error.get('message', '')}"
        else:
            code = str(error)
            words = str(self._answer.get("error_description") or error or "")
        if isinstance(self.token, str) and self.token:
            words = words.replace(self.token, "***")
        # The response to a partly successful login may contain a token.
        body = "the response has no usable token" if last.is_preparation and last.status < 300 else last.body
        shown = recorder.shown(words.partition(_TRACE_ID)[0].encode(errors="replace")) or body
        ending = recorder.ending(is_accepted=False)
        return graph_refusal(ending, last.status, code, shown, is_login=last.is_preparation)

    def _mail(self, message: Message) -> dict[str, Any]:
        parts = mail_parts(message)
        addresses = self.addresses
        kind, content = (
            ("HTML", parts.html) if self.notify_format == NotifyFormat.HTML else ("Text", parts.text)
        )
        mail: dict[str, Any] = {
            "subject": mail_headers.clean_subject(parts.subject, message),
            "body": {"contentType": kind, "content": content.encode(errors="replace").decode()},
            "toRecipients": [_recipient(one) for one in addresses.recipients],
        }
        if addresses.sender.address:
            mail["from"] = _recipient(mail_headers.sender_of(message, addresses))
        if addresses.reply_to:
            mail["replyTo"] = [_recipient(one) for one in addresses.reply_to]
        if parts.logo and kind == "HTML":
            logo = {
                "@odata.type": "#microsoft.graph.fileAttachment",
                "name": f"logo.{parts.logo_subtype}",
                "contentType": f"image/{parts.logo_subtype}",
                "contentBytes": base64.b64encode(parts.logo).decode(),
                "contentId": LOGO_ID,
                "isInline": True,
            }
            mail["attachments"] = [logo]
        return mail

    def _post(self, mail: dict[str, Any]) -> bool:
        account = "me" if self.mode == Office365Mode.PERSONAL else f"users/{quote(self._account, safe='@')}"
        payload = {"message": mail, "saveToSentItems": self.save_sent}
        return self._fetch(f"{self.graph_url}/v1.0/{account}/sendMail", payload)[0]

    def _fetch(self, url: str, payload: Any, content_type: str = _JSON) -> tuple[bool, dict[str, Any]]:  # type: ignore[override] # what its login needs
        """Replace apprise's request, which discards the response to a rejection."""
        login = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        self._answer = {}
        try:
            response = requests.post(
                url,
                headers={"User-Agent": self.app_id, **login},
                verify=self.verify_certificate,
                timeout=self.request_timeout,
                allow_redirects=False,
                **{"json" if content_type == _JSON else "data": payload},
            )
        except requests.RequestException:
            return False, {}  # the recorder has the reason
        self._answer = read(response.content)
        return 200 <= response.status_code < 300, self._answer


def _has_address(text: str) -> bool:
    """True if `text` has an address. A secret may contain @, so a domain unknown to apprise needs a dot."""
    found = filter(None, map(mailbox, entries(text)))
    return bool(guesses(text)) or any("." in one.address.rpartition("@")[2] for one in found)


def _recipient(recipient: Mailbox) -> dict[str, Any]:
    return {
        "emailAddress": {"address": recipient.address} | ({"name": recipient.name} if recipient.name else {})
    }


def _ids(message: Message) -> dict[str, Any]:
    """The fields by which a mailbox threads the mail, drops a repeat and sends no out-of-office answer."""
    headers = {
        mail_headers.DELIVERY_HEADER: mail_headers.delivery_id(message),
        "X-Auto-Response-Suppress": "OOF, AutoReply",
    }
    thread = mail_headers.thread_id(message)
    return {
        "internetMessageId": mail_headers.message_id(message),
        "internetMessageHeaders": [{"name": name, "value": value} for name, value in headers.items()],
        "singleValueExtendedProperties": [{"id": one, "value": thread} for one in _THREAD_PROPERTIES],
    }
