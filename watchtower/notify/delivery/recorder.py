"""Records what happens during one attempt, holds its fence, and decides its outcome.

apprise returns only True or False, so "rejected" and "accepted, but the response was lost" look alike. The
recorder is therefore shown each request (hooks.py), and calls it an exchange. The outcomes:

    ACCEPTED   The plugin reports success, and the channel's response confirms it, where it can (`Proof`).
    AMBIGUOUS  The message may have left, and its response is missing, cut off, or a gateway's error.
    REJECTED   The channel has answered the message or the login before it, and not with a success.
    NOT_SENT   The message has not left: there was no connection, the fence refused, or a login got no answer.

The invariant: an exchange counts as having left from the moment at which it passes the fence, and none passes
it after `abandon`. So a message that may have arrived unconfirmed is AMBIGUOUS, and the other failures can be
retried without a search for an earlier copy. claims.py says what follows each outcome.
"""

from __future__ import annotations

import contextlib
import smtplib
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from enum import StrEnum
from typing import Any, Final

import requests
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.diagnostics.doctor import Why
from watchtower.core.formatting import clean
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import Outcome
from watchtower.notify.delivery.failures import (
    Fenced,
    cause_of,
    is_raised_in,
    is_unanswered,
    own_fault,
    phrase,
)
from watchtower.notify.formats.shortening import cut
from watchtower.notify.providers import catalog
from watchtower.outbound.blocking import Dialler
from watchtower.outbound.failures import at_last_known, why_failed
from watchtower.outbound.names import SLOW as SLOW_RESOLVER

BODY_MAX: Final = 65_536
BODY_SHOWN: Final = 120
_TEMPORARY_STATUS: Final = (408, 425, 429)
_BAD_GATEWAY: Final = 502
_AMBIGUOUS_STATUS: Final = (_BAD_GATEWAY, 504, 520, 524)
"""Gateway errors: the upstream server may have accepted the message."""
_WAIT: Final = 429
_PROXY_LOGIN: Final = 407
DETAIL_MAX: Final = 200
"""The ledger keeps this much of an attempt's detail."""
_LATE_S: Final = 1.0
"""A connection that took this long is named as the reason why the time to send ran out."""
SLOW: Final = "the mail server was too slow to accept the message; raise the channel's `timeout`"
_UNPREPARED: Final = "the login or lookup failed"
_EARLY: Final = frozenset(("connect", "starttls", "login", "register", "join"))
"""Functions of non-HTTP libraries that run before the message is sent."""


class Ending(Struct, frozen=True, kw_only=True):
    """The result of one attempt. `detail` and `receipt` must be redacted before they are shown.

    `is_permanent` means that a retry would be rejected too, as with a wrong token or an unknown mailbox.
    `is_about_content` means that the rejection concerns only this message, whose plain form may be accepted.
    `is_fenced` means that the fence stopped the attempt. `cause` is the meaning of `detail`.
    """

    outcome: Outcome
    detail: str
    cause: AttemptCause = AttemptCause()
    is_permanent: bool = False
    is_fenced: bool = False
    is_about_content: bool = False
    retry_after_s: float = 0.0
    receipt: str = ""


TOO_LATE: Final = Ending(
    outcome=Outcome.NOT_SENT,
    detail="its time to send had run out",
    cause=AttemptCause(is_too_late=True),
    is_fenced=True,
)


def with_remedy(why: str, remedy: str, beside: str = "") -> str:
    """Join the reason and the remedy so that they fit into a detail `beside` a text. `why` is shortened."""
    room = DETAIL_MAX - len(beside) - len(remedy) - 2
    return f"{cut(why.rstrip('. '), room)}; {remedy}" if remedy else why


class Proof(StrEnum):
    """What the recorder must observe before a plugin's success counts."""

    ANSWER = "answer"
    """A 2xx status and a body that reports no error."""
    STATUS = "status"
    """A 2xx status with any body."""
    NONE = "none"
    """Nothing: the plugin does not use HTTP."""


Rewrite = Callable[[dict[str, Any]], dict[str, Any]]
"""Changes the JSON of a plugin's request before it is sent."""


class Exchange(Struct):
    """One request, or one dialogue with a server that does not speak HTTP."""

    is_preparation: bool = False
    """It is a login or lookup, which cannot carry the message."""
    is_unseen: bool = False
    """It stands for all the traffic of a plugin that does not use HTTP."""
    proxy: str = ""
    """The name of the proxy, if there is one."""
    connect_s: float = 0.0
    """The time until TLS was set up."""
    is_fenced: bool = False
    has_left: bool = False
    """It has passed the fence, so its bytes may have reached the channel."""
    status: int = 0
    """The HTTP status, or 0 if there was no response."""
    body: str = ""
    retry_after_s: float = 0.0
    is_refusal: bool = False
    """The status or the body reports a rejection."""
    is_temporary: bool = False
    """The body says that the rejection will pass."""
    refused: Ending | None = None
    """The rejection that an unseen exchange has received."""
    error: str = ""
    """Why it broke off, before or after the status."""
    cause: AttemptCause = AttemptCause()
    """The meaning of that `error`."""
    why: Why = Why.OTHER
    """Its kind, for `watchtower doctor`."""

    @property
    def is_good(self) -> bool:
        """True if this exchange succeeded."""
        return 200 <= self.status < 300 and not self.is_refusal and not self.error

    @property
    def is_lost(self) -> bool:
        """True if bytes may have been sent, and no complete response says what became of them."""
        if not self.has_left:
            return False
        if self.status >= 300:
            return self.status in _AMBIGUOUS_STATUS
        return not self.status or bool(self.error)

    @property
    def has_connected_late(self) -> bool:
        """True if connecting has used up much of the time before the fence."""
        return self.connect_s > _LATE_S

    def note_error(self, error: BaseException, text: str = "") -> None:
        """Record the network error with which it broke off. `text` replaces the usual phrase."""
        self.error, self.why = text or phrase(error), why_failed(error)
        self.cause = AttemptCause(is_unanswered=is_unanswered(error))


class Recorder:
    """Records the exchanges of one attempt and holds its fence.

    `fence` is called from any thread before the first byte of each exchange and returns whether sending is
    still allowed. `abandon` is thread-safe. At most `body_max` bytes of a response are read. The authority
    in `ca_file` is trusted besides the public ones. Responses are read as those of `provider`. A plugin that
    knows its message to be accepted sets `settled`, which then holds even if the attempt is abandoned.
    """

    def __init__(
        self, fence: Callable[[], bool], body_max: int = BODY_MAX, redact: Callable[[str], str] = str
    ) -> None:
        self._fence = fence
        self._redact = redact
        self.body_max = body_max
        self._lock = threading.Lock()
        self._is_abandoned = False
        self._is_preparing = False
        self.ca_file = ""
        self.provider = catalog.UNKNOWN
        self._socket: socket.socket | None = None
        self.exchanges: list[Exchange] = []
        self.rewrite: Rewrite | None = None
        self.settled: Ending | None = None
        self.dialler = Dialler(lambda: not self._is_abandoned and fence())
        self.authorities: ssl.SSLContext | None = None

    @property
    def last(self) -> Exchange:
        """The latest exchange; an empty one before any began."""
        return self.exchanges[-1] if self.exchanges else Exchange()

    @property
    def _carriers(self) -> list[Exchange]:
        """The exchanges that may carry the message."""
        return [exchange for exchange in self.exchanges if not exchange.is_preparation]

    def shown(self, answer: bytes, limit: int = BODY_SHOWN) -> str:
        """The start of a response as one clean line. Redacted first: a truncated secret would not match."""
        return clean(self._redact(answer.decode("utf-8", "replace"))[: limit * 4], limit)

    # What happens during the attempt

    def admit_request(self, url: str) -> None:
        """Called for each HTTP request before it connects. Raises to stop it."""
        del url
        if self.last.status == _WAIT or self.last.is_temporary:
            # Some plugins retry by themselves before the delay has passed. Nor would a simpler format help.
            raise requests.ConnectionError("the channel asked to wait")

    @contextlib.contextmanager
    def preparing(self) -> Iterator[None]:
        """Mark the requests in the block as not carrying the message, so a failure has delivered nothing."""
        was_preparing = self._is_preparing
        self._is_preparing = True
        try:
            yield
        finally:
            self._is_preparing = was_preparing

    def begin(self) -> Exchange:
        """Add an exchange that is still connecting."""
        self.exchanges.append(Exchange(is_preparation=self._is_preparing))
        return self.last

    def begin_unseen(self) -> None:
        """Start the attempt of a non-HTTP plugin, which may send at any time after. Raises Fenced."""
        self.begin().is_unseen = True
        self.pass_fence(None)

    def watch(self, sock: socket.socket | None) -> None:
        """Remember the socket in use, so that `abandon` can end a hanging thread."""
        self._socket = sock

    def pass_fence(self, sock: socket.socket | None) -> None:
        """Call right before the first byte. Raises Fenced, after which no byte may be written."""
        with self._lock:
            if not self.exchanges:
                self.begin()
            if self._is_abandoned or not self._fence():
                self.last.is_fenced = True
                raise Fenced("the claim expired before the first byte")
            self._socket = sock
            self.last.has_left = True

    def note_raised_error(self, error: BaseException) -> None:
        """Record the exception that ended the attempt, unless a network error preceded it."""
        if not self.exchanges:
            self.begin()
        if not self.last.error:
            self.last.error, self.last.why = own_fault(error), why_failed(error)
            self.last.cause = cause_of(error)

    def note_logged_error(self, error: BaseException) -> None:
        """Record an exception that a plugin only logs: the only evidence from a non-HTTP plugin."""
        unseen = next((exchange for exchange in self.exchanges if exchange.is_unseen), None)
        if unseen is None:
            return
        if isinstance(error, smtplib.SMTPRecipientsRefused):
            first_reply = next(iter(error.recipients.values()))
            error = smtplib.SMTPResponseException(*first_reply)
        if isinstance(error, smtplib.SMTPResponseException):
            unseen.refused = self._mail_rejection(error)
            return
        # If an earlier try may have sent the message, a failed retry does not change that.
        has_left_earlier = unseen.has_left and bool(unseen.error)
        unseen.has_left = has_left_earlier or not is_raised_in(error, _EARLY)
        unseen.note_error(error)

    def _mail_rejection(self, error: smtplib.SMTPResponseException) -> Ending:
        """4yz is temporary, 5yz permanent (RFC 5321 section 4.2.1), including a failed login (535)."""
        code = error.smtp_code
        text = error.smtp_error
        reply = self.shown(text if isinstance(text, bytes) else text.encode())
        return Ending(
            outcome=Outcome.REJECTED, detail=f"SMTP {code}: {reply}", is_permanent=500 <= code < 600
        )

    def start_over(self) -> None:
        """Forget the exchanges so far. The caller must know that none of them delivered anything."""
        with self._lock:
            self.exchanges = []
            self._socket = None

    # The outcome of an attempt whose plugin has returned

    def ending(self, *, is_accepted: bool, receipt: str = "", proof: Proof = Proof.ANSWER) -> Ending:
        """The result of the attempt. `is_accepted` is the plugin's return value, which needs `proof`."""
        if is_accepted:
            acceptance = self.settled or self._proven_acceptance(proof, receipt)
            if acceptance is not None:
                return acceptance

        failed = self._deciding_failure()
        if failed.refused is not None:
            return failed.refused

        lost = self._lost_exchange()
        if lost is not None:
            ending = _ambiguous(lost)
        elif failed.status and not failed.is_lost and not failed.is_fenced:
            ending = _error_response(failed)
        else:
            ending = _not_sent(failed)
        if failed.status:
            return ending

        # Nothing answered, so the address may be dead or outdated.
        self.dialler.note_no_response()
        if not self.dialler.trouble:
            return ending
        cause = replace(ending.cause, is_too_late=False)  # the resolver may have used up the time
        return replace(ending, detail=at_last_known(ending.detail, self.dialler.trouble), cause=cause)

    def _proven_acceptance(self, proof: Proof, receipt: str) -> Ending | None:
        """The result of a plugin's success, or None if the responses do not give the proof that it needs."""
        successes = [exchange for exchange in self._carriers if 200 <= exchange.status < 300]
        if proof is not Proof.NONE and not successes:
            return None
        if proof is Proof.ANSWER and any(exchange.is_refusal for exchange in successes):
            return None
        detail = f"HTTP {successes[-1].status}" if successes else "accepted"
        return Ending(outcome=Outcome.ACCEPTED, detail=detail, receipt=receipt)

    def _deciding_failure(self) -> Exchange:
        """The exchange that explains why the attempt has failed.

        It need not be the last one: some plugins end with a logout, or go on after a failed lookup. So the
        message's own exchanges come first, then a login or lookup that has failed temporarily, then any
        other. Within each of these, the latest counts.
        """
        failures = [exchange for exchange in reversed(self.exchanges) if not exchange.is_good]
        of_message = [exchange for exchange in failures if not exchange.is_preparation]
        temporary = [exchange for exchange in failures if not exchange.status or exchange.status >= 500]
        candidates = of_message or temporary or failures
        return candidates[0] if candidates else self.last

    def _lost_exchange(self) -> Exchange | None:
        """The exchange that leaves it open whether the message has arrived, if there is one."""
        carriers = self._carriers
        lost = [exchange for exchange in carriers if exchange.is_lost]
        if not lost and any(exchange.is_good for exchange in carriers):
            # The channel has taken the message or a part of it, and then a login or logout got no answer.
            lost = [exchange for exchange in self.exchanges if exchange.is_lost]
        return lost[0] if lost else None

    # The outcome of an attempt whose plugin is still running

    def abandon(self) -> Ending:
        """Give up. The outcome is ambiguous if the message may have left; otherwise it never will."""
        with self._lock:
            self._is_abandoned = True
            has_message_left = any(exchange.has_left for exchange in self._carriers)
            has_preparation = any(exchange.is_preparation for exchange in self.exchanges)
            sock = self._socket
            settled = self.settled
            last = self.last
        if sock is not None:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
        if settled is not None:
            return settled

        self.dialler.note_no_response()
        if has_message_left:
            detail = "no answer within the time budget"
            return Ending(outcome=Outcome.AMBIGUOUS, detail=detail, cause=AttemptCause(is_unanswered=True))
        if last.has_left:
            detail = f"{_UNPREPARED}: no answer within the time budget"
        elif sock is not None and not has_preparation:  # only SMTP talks to its server before the fence
            detail = SLOW
        elif not self.exchanges:
            detail = "watchtower did not begin to send in time"
        else:
            detail = self._why_unconnected()
        return Ending(outcome=Outcome.NOT_SENT, detail=detail)

    def _why_unconnected(self) -> str:
        if self.dialler.is_resolving:
            why = SLOW_RESOLVER
        else:
            why = f"no connection{_through(self.last)} within the time budget"
        return at_last_known(why, self.dialler.trouble)


class Rehearsal(Recorder):
    """Notes the URLs that a plugin asks for, and lets no request connect. The plugin's log is muted."""

    def __init__(self) -> None:
        super().__init__(lambda: False)
        self.urls: list[str] = []

    def admit_request(self, url: str) -> None:
        """Note `url`, and stop the request."""
        self.urls.append(url)
        raise requests.ConnectionError("only a rehearsal")


def _ambiguous(lost: Exchange) -> Ending:
    cause = lost.cause
    if lost.is_unseen:
        detail = f"may have been delivered: {lost.error or 'the plugin gives no reason'}"
    else:
        detail = f"sent, then {_loss(lost)}"
        if not lost.error:
            cause = AttemptCause(is_unanswered=not lost.status, is_bad_gateway=lost.status == _BAD_GATEWAY)
    return Ending(outcome=Outcome.AMBIGUOUS, detail=detail, cause=cause)


def _error_response(failed: Exchange) -> Ending:
    """A rejection, unless a proxy has answered in place of the channel. Most 4xx statuses are permanent."""
    if failed.status == _PROXY_LOGIN and failed.proxy:
        return Ending(outcome=Outcome.NOT_SENT, detail=f"{failed.proxy} answers HTTP {failed.status}")
    is_temporary = failed.is_temporary or failed.status in _TEMPORARY_STATUS
    return Ending(
        outcome=Outcome.REJECTED,
        detail=f"HTTP {failed.status}: {failed.body}".rstrip(": "),
        is_permanent=400 <= failed.status < 500 and not is_temporary,
        retry_after_s=failed.retry_after_s,
    )


def _not_sent(failed: Exchange) -> Ending:
    if failed.is_fenced:
        if not failed.has_connected_late:
            return TOO_LATE
        detail = f"{TOO_LATE.detail}: connecting{_through(failed)} took {failed.connect_s:.0f} s"
        return Ending(outcome=Outcome.NOT_SENT, detail=detail, is_fenced=True)
    if failed.is_lost:  # a login or lookup, since a lost message is ambiguous
        detail = f"{_UNPREPARED}: {_loss(failed)}"
    else:
        detail = failed.error or "the plugin sent nothing"
    return Ending(outcome=Outcome.NOT_SENT, detail=detail, cause=failed.cause)


def _loss(lost: Exchange) -> str:
    if lost.error:
        return lost.error
    return f"HTTP {lost.status}" if lost.status else "no answer"


def _through(exchange: Exchange) -> str:
    return f" through {exchange.proxy}" if exchange.proxy else ""
