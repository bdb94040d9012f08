"""Parses the webhooks and mails that reached the sinks into one format, while a test is running.

A digest yields one arrival per member. For a mail, the members come from a peer's ledger, and the delivery id
is the Message-ID. judging.py checks the arrivals.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from dataclasses import dataclass, replace
from email import message_from_bytes, policy

from support.sinks.records import Received

_FOOTER = re.compile(r"incident (\d+) \| delivery \w+ \| attempt (\d+) \| sent by peer (\S+)")
_DIGEST_FOOTER = re.compile(r"delivery (\w+) \| attempt (\d+) \| sent by peer (\S+)")
_KIND_OF_BRACKET = {
    "RECOVERED": "resolved",
    "CLOSED": "resolved",
    "WORSE": "worsened",
    "OUTAGE ENDED": "eased",
}
_REPEAT = "may be a repeat"
_UNHEARD = "alert itself may not have reached you"


@dataclass(frozen=True)
class Arrival:
    """One message as users got it. `kind` is firing, worsened, eased, resolved, notice or missed."""

    channel: str
    at_wall: float
    id: str
    service: str
    kind: str
    incident: int = 0
    attempt: int = 0
    peer: str = ""
    may_repeat: bool = False
    is_notice_undelivered: bool = False
    is_warning: bool = False


Member = tuple[int, str, str, str]
"""A member of a digest: incident, service, kind, level."""


class Arrivals:
    """Everything that several sinks recorded; each message is parsed only once.

    `members_of` gives the members of a digest by its id; None when no peer can answer at the moment.
    """

    def __init__(
        self,
        *sources: tuple[list[Received], Callable[[Received], Arrival]],
        members_of: Callable[[str], list[Member] | None],
    ) -> None:
        self._sources = sources
        self._members_of = members_of
        self._known = [0] * len(sources)
        self._seen: list[Arrival] = []
        self._lock = threading.Lock()

    def read_all(self) -> list[Arrival]:
        """All arrivals so far. The list is append-only, and any thread may call this."""
        with self._lock:
            for number, (items, read) in enumerate(self._sources):
                for item in items[self._known[number] :]:
                    # What a sink refused did not arrive.
                    arrived = [read(item)] if item.mode in ("ok", "late") else []
                    if arrived and arrived[0].kind == "digest":
                        notified = self._members_of(arrived[0].id)
                        if notified is None:
                            break  # retried at the next poll, before any later message
                        arrived = [_member(arrived[0], *one) for one in notified]
                    self._known[number] += 1
                    self._seen.extend(arrived)
            return list(self._seen)


def _member(digest: Arrival, incident: int, service: str, kind: str, level: str) -> Arrival:
    identifier = f"{digest.id}/{incident}/{kind}"
    return replace(
        digest, id=identifier, incident=incident, service=service, kind=kind, is_warning=level == "degraded"
    )


def from_hook(item: Received) -> Arrival:
    """A JSON webhook's body."""
    body = item.json
    incident, delivery = body["incident"] or {}, body["delivery"]
    return Arrival(
        channel="hook",
        at_wall=item.at_wall,
        id=delivery["id"],
        service=incident.get("service", ""),
        kind=body["kind"],
        incident=incident.get("number", 0),
        attempt=delivery["attempt"],
        peer=delivery["peer"],
        may_repeat=delivery["may_repeat"],
        is_notice_undelivered=any(_UNHEARD in note for note in body["notes"]),
        is_warning=incident.get("level") == "degraded",
    )


def from_mail(item: Received) -> Arrival:
    """A mail: its subject, its Message-ID and the last line of its text."""
    mail = message_from_bytes(item.body.encode("latin-1"), policy=policy.default)
    part = mail.get_body(("plain",))
    assert part is not None, "a mail without a text"
    text = " ".join(str(part.get_content()).split())
    bracket, _, rest = str(mail["Subject"]).removeprefix("[").partition("] ")
    footer = _FOOTER.search(text)
    if bracket == "DIGEST" and (sent := _DIGEST_FOOTER.search(text)):
        return Arrival(
            channel="post",
            at_wall=item.at_wall,
            id=sent[1],
            service="",
            kind="digest",
            attempt=int(sent[2]),
            peer=sent[3],
            may_repeat=_REPEAT in text,
            is_notice_undelivered=_UNHEARD in text,
        )
    words = rest.split()
    service = f"peer/{words[1]}" if words[:1] == ["peer"] else "cluster" if words[:1] == ["the"] else words[0]
    return Arrival(
        channel="post",
        at_wall=item.at_wall,
        id=str(mail["Message-ID"]),
        service=service if footer else "",
        kind=_KIND_OF_BRACKET.get(bracket, "firing") if footer else "notice",
        incident=int(footer[1]) if footer else 0,
        attempt=int(footer[2]) if footer else 0,
        peer=footer[3] if footer else "",
        is_warning=bracket == "DEGRADED",
        may_repeat=_REPEAT in text,
        is_notice_undelivered=_UNHEARD in text,
    )
