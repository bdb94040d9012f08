"""Classifies rejections by SMTP servers and Microsoft Graph: their scope, permanence and remedy.

A refusal of all recipients is a problem of the channel. Only the rejection of a single message is
distinguished, by `Ending.is_about_content`.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final

from msgspec.structs import replace

from watchtower.core.model import Outcome
from watchtower.notify.delivery.recorder import Ending, with_remedy

USE_GRAPH: Final = "for Microsoft 365 use o365://, which needs no password"
SET_EHLO: Final = "set the EHLO name with ehlo=host.example.com in the URL"
_CHECK_LOGIN: Final = "check the user and the password in the URL"
_SET_SENDER: Final = "set from= to an address that this server allows"
_CHECK_RECIPIENT: Final = "check the recipient"


# SMTP


class Step(Enum):
    """The step of the dialogue to which the server replies."""

    CONNECT = auto()
    TLS = auto()
    GREETING = auto()
    EHLO = auto()
    STARTTLS = auto()
    AUTH = auto()
    MAIL = auto()
    RCPT = auto()
    DATA = auto()
    MESSAGE = auto()


def _reply(statuses: str, words: str) -> re.Pattern[str]:
    """A pattern for a reply's enhanced status code without the class (RFC 3463), or for its text."""
    return re.compile(rf"^\d+ #?[45]\.(?:{statuses.replace('.', '[.]')})\b|{words}", re.IGNORECASE)


_OF_MESSAGE: Final = _reply(r"2.3|3.4|6.[0-6]|6.1\d", "message (?:is )?too (?:big|large)")
_OF_FILTER: Final = re.compile(r"\b(?:spam|virus|content)\b", re.IGNORECASE)
_OF_LOAD: Final = _reply("3.[12]|4.5", "too many|too busy|shutting down")
_OF_CHANNEL: Final = (
    (_reply("7.30|7.139", "basic authentication|SmtpClientAuthentication"), USE_GRAPH),
    (re.compile(r"\b(?:helo|ehlo)\b", re.IGNORECASE), SET_EHLO),
    (_reply("7.1[01]", "^538|starttls"), "use mailtos://"),
    (_reply("7.4", "authentication (?:type|mechanism)"), "allow a login by PLAIN or LOGIN, or use o365://"),
    (_reply("7.9", "application-specific"), "use an app password"),
    (_reply("7.8|7.57", "^53[05]|authentication (?:is )?required"), _CHECK_LOGIN),
    (
        _reply(
            r"1.[78]|2.252|7.2[0-7]|7.60|7.515", "SendAsDenied|sender (?:address|identity|verif)|not verified"
        ),
        _SET_SENDER,
    ),
    (
        _reply("7.54|7.64", "relay(?:ing)? (?:access )?(?:denied|not permitted)|unable to relay"),
        "log in, or have the server relay for this host",
    ),
    (
        _reply(
            "1.[1-36]|1.10|2.1", r"^551|user unknown|no such user|unroute?able address|5\.4\.1 +recipient"
        ),
        _CHECK_RECIPIENT,
    ),
    (re.compile("mailbox (?:is )?full", re.IGNORECASE), "make room in the mailbox"),
    # These cover quotas, sending limits, systems that accept no mail, and blocked accounts or hosts.
    (_reply(r"1.\d+|2.2|3.[125]|4.[1-5]|6.7|7.13|7.70\d", "^[45]21|quota|client host"), ""),
    (
        re.compile(
            "recipient address rejected|sending (?:paused|suspended)|not authorized to", re.IGNORECASE
        ),
        "",
    ),
)
"""The first pattern that matches gives the remedy.

The step is a poor guide: Postfix refuses the EHLO name and the sender in its reply to RCPT, and Microsoft and
Amazon refuse the sender only after the message.
"""
_BY_STEP: Final = {Step.AUTH: _CHECK_LOGIN, Step.MAIL: _SET_SENDER}
_NAMES: Final = re.compile(r"<[^<>]*>|\S+@\S+|https?://\S+")
"""What a reply quotes, such as `<quota@example.com>`, says nothing about its reason."""


def smtp_refusal(step: Step, code: int, text: str, shown: str) -> Ending:
    """Classify a reply: 4yz is temporary and 5yz is permanent (RFC 5321 section 4.2.1).

    `shown` is `text` without secrets.
    """
    reply = _NAMES.sub("", f"{code} {text[:1000]}")
    is_permanent = code >= 500
    known = next((remedy for pattern, remedy in _OF_CHANNEL if pattern.search(reply)), None)
    # The sender and recipient were already accepted, so without another reason this is a content filter.
    is_filter = step is Step.MESSAGE and known is None and (is_permanent or bool(_OF_FILTER.search(reply)))
    is_about_content = is_filter or (step.value >= Step.MAIL.value and bool(_OF_MESSAGE.search(reply)))
    remedy = "" if is_about_content else _smtp_remedy(step, reply, known, is_permanent=is_permanent)
    return Ending(
        outcome=Outcome.REJECTED,
        detail=with_remedy(f"SMTP {code}: {shown}", remedy),
        is_permanent=is_permanent,
        is_about_content=is_about_content,
    )


def _smtp_remedy(step: Step, reply: str, known: str | None, *, is_permanent: bool) -> str:
    """What to change in the channel, or "". `known` is the remedy for the words of the reply, if any."""
    if step in (Step.GREETING, Step.STARTTLS):
        return ""
    if step is Step.EHLO:
        # This includes temporary errors: Google's relay rejects an EHLO name with "Try again later".
        return "" if _OF_LOAD.search(reply) else SET_EHLO
    if known is None:
        return _BY_STEP.get(step, "") if is_permanent else ""
    return known if is_permanent or known != _CHECK_RECIPIENT else ""


# Microsoft Graph: https://learn.microsoft.com/graph/errors. sendMail also returns the codes of Exchange.

_GRANT: Final = "grant the app Mail.Send for this mailbox"
_NO_MAILBOX: Final = "the sender must be a mailbox in Exchange Online"
_GRAPH_REMEDIES: Final = {
    "AADSTS7000215": "use the value of the client secret, not its ID",
    "AADSTS7000222": "create a new client secret",
    "AADSTS700016": "check the client ID and the tenant ID",
    "AADSTS90002": "check the tenant ID",
    "AADSTS900023": "check the tenant ID",
    "accessDenied": _GRANT,
    "ErrorAccessDenied": _GRANT,
    "ErrorSendAsDenied": _GRANT,
    "ErrorInvalidUser": _NO_MAILBOX,
    "ErrorNonExistentMailbox": _NO_MAILBOX,
    "MailboxNotEnabledForRESTAPI": _NO_MAILBOX,
    "ResourceNotFound": _NO_MAILBOX,
    "ErrorInvalidRecipients": _CHECK_RECIPIENT,
    "ErrorQuotaExceeded": "make room in the sender's mailbox, and add savesent=no",
}
"""The remedies for permanent errors of the channel."""
_GRAPH_TEMPORARY: Final = frozenset(
    ("temporarily_unavailable", "server_error", "activityLimitReached", "serviceNotAvailable",
     "ErrorServerBusy", "ErrorMailboxMoveInProgress", "ErrorMailboxStoreUnavailable")
)  # fmt: skip
_GRAPH_CONTENT: Final = frozenset(("ErrorMessageSizeExceeded", "malwareDetected"))
_BUSY_STATUS: Final = (409, 423)
_CONTENT_STATUS: Final = (400, 413, 422)


def graph_refusal(ending: Ending, status: int, code: str, shown: str, *, is_login: bool) -> Ending:
    """Refine `ending`, which is based on the HTTP status, with Microsoft's error code and message."""
    remedy = _GRAPH_REMEDIES.get(shown.partition(":")[0] if is_login else code, "")
    is_permanent = ending.is_permanent and code not in _GRAPH_TEMPORARY and status not in _BUSY_STATUS
    is_content = code in _GRAPH_CONTENT or (status in _CONTENT_STATUS and not remedy)
    who = "the login failed with HTTP" if is_login else "HTTP"
    return replace(
        ending,
        detail=with_remedy(f"{who} {status}: {shown}".rstrip(": "), remedy),
        is_permanent=is_permanent,
        is_about_content=is_permanent and is_content and not is_login,
    )
