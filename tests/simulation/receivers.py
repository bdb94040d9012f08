"""The receiving ends: a pager that opens and closes pages by key, and a chat or mailbox that people read.

They know only the rendered subject and text, as a person does, and none of the product's rules.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from enum import IntEnum, StrEnum
from functools import lru_cache
from itertools import pairwise
from typing import Final

from msgspec import Struct

OWN: Final = "watchtower"
"""Stands for peers, channels, experiments and the cluster: all that the monitoring says about itself."""
_OWN: Final = re.compile(r"peer |channel |the cluster|experiment |restore of |Monitoring has", re.IGNORECASE)
CERTIFICATE: Final = "certificate"
"""The name that a line about a certificate begins with. ordinary/certificates.py judges those."""
DOUBT: Final = "The alert itself may not have reached you"
_BLIND: Final = "MONITORING IS BLIND"
_CLOSED: Final = re.compile(r"^ *Closed:? +(.*)", re.MULTILINE)
_TAGGED: Final = re.compile(r"\[([A-Z ]+)\] (.*)")
_POD: Final = re.compile(r"pod=(\w+)")
_REST: Final = re.compile(r"^Still firing in this group.*(?:\n[- ] .*)*", re.MULTILINE)
"""A side note, which must not count as an alert for the services that it lists."""
_SOME_FAIL: Final = re.compile(
    r"some requests fail|some of its requests|last \d+ probes failed", re.IGNORECASE
)
_SINCE: Final = re.compile(r"^Since: (\S+ \S+) UTC", re.MULTILINE)
_MORE: Final = re.compile(r"and \d+ more(?:: (.*))?$")


class Word(StrEnum):
    """What a message says about a service. PAST: it was down for a time that has ended."""

    DOWN = "down"
    UP = "up"
    DROPPED = "no longer followed"
    PAST = "was down"


class Claim(IntEnum):
    """How bad a message says that it is. FAILURE: some peers see it, or it is a quiet note.

    UNSTATED: it is only named. That some requests fail is a WARNING.
    """

    WARNING = 1
    UNSTATED = 2
    FAILURE = 3
    OUTAGE = 4


_CLAIMS: Final = {
    Claim.WARNING: re.compile(
        rf"DEGRADED|(PARTIAL|FLAPPING).*(answers slowly|certificate)|PARTIAL.*(?i:{_SOME_FAIL.pattern})"
    ),
    Claim.OUTAGE: re.compile(r"DOWN|FIRING"),
    Claim.FAILURE: re.compile(r"(PARTIAL|FLAPPING).*\("),
}
_ENDS: Final = {
    "OUTAGE ENDED": Word.UP,
    "RECOVERED": Word.UP,
    "RESOLVED": Word.UP,
    "EXPIRED": Word.DROPPED,
    "CLOSED": Word.DROPPED,
}
_NOTICES: Final = ("RATE LIMIT", "CONFIG", "TEST", "AUDIT")
_HEADINGS: Final = {
    "Recovered": Word.UP,
    "Outage ended": Word.UP,
    "Expired": Word.DROPPED,
    "No longer monitored": Word.DROPPED,
}


class Delivery(Struct, frozen=True, kw_only=True, eq=False):
    """One request that a channel has accepted. `key` and `closes` are for pagers.

    `posted_at`: when the sender began; `entries`: how much of the log it knew then. `is_first`: nothing was
    tried before under this `id`. `is_confirmed`: it was sent with a majority. `everything`: the services
    covered by a message that says that nothing answers. `body`: Alertmanager's JSON, which its receiver reads
    in place of subject and text.
    """

    at: float
    posted_at: float
    channel: str
    process: str
    id: str
    entries: int
    is_first: bool
    is_confirmed: bool
    subject: str
    text: str
    key: str = ""
    closes: bool = False
    everything: tuple[str, ...] = ()
    body: dict = {}

    @property
    def is_summary(self) -> bool:
        """True if it can list an outage that has ended without an alert, with its cause."""
        return self.subject.startswith(("[DIGEST]", "[MISSED]"))

    def names(self, service: str) -> bool:
        """Whether the name is anywhere in it."""
        return bool(_word(service).search(f"{self.subject}\n{self.text}"))

    def about(self, service: str) -> str:
        """The subject if that begins with the service, or else its line in a list."""
        lines = (self.subject, *(line for line in self.text.splitlines() if line.startswith("- ")))
        name = f"(?i:{_OWN.pattern})" if service == OWN else rf"{re.escape(service)}(?![\w-])"
        begins = re.compile(rf"(\] |^- |alerts?: |pod=){name}")
        return next(filter(begins.search, lines), self.subject if not self.is_summary else "")

    def calls_flapping(self, service: str) -> bool:
        """Whether it says that the service is flapping, or keeps failing."""
        line = self.about(service)
        is_noted = "keeps failing" in line or (line == self.subject and "It keeps failing" in self.text)
        return is_noted or "FLAPPING" in line

    def says_some_fail(self, service: str) -> bool:
        """Whether it calls the service partial because some of its requests fail."""
        line = self.about(service)
        words = f"{line}\n{self.text}" if line == self.subject and not self.is_summary else line
        return "PARTIAL" in line and bool(_SOME_FAIL.search(words))

    @property
    def since_wall(self) -> float | None:
        """The time from which it dates the failure."""
        since = _SINCE.search(self.text)
        return datetime.fromisoformat(since[1]).replace(tzinfo=UTC).timestamp() if since else None

    def is_partial_warning(self, service: str) -> bool:
        """Whether it calls the service partial. That is an outage if it is critical."""
        return "PARTIAL" in self.about(service) and (self.is_summary or "Severity: critical" not in self.text)

    def leaves_warning(self, service: str) -> bool:
        """Whether it says that only the outage of the service has ended."""
        return self._lists(service, "Outage ended") or self.subject.startswith("[OUTAGE ENDED]")

    def lists_end(self, service: str) -> bool:
        """Whether a digest has an end of the service. It may have a reminder or a new alert of it too."""
        return self._lists(service, "Outage ended") or self._lists(service, "Recovered")

    def _lists(self, service: str, heading: str) -> bool:
        lists = (part for part in self.text.split("\n\n") if part.startswith(f"{heading} ("))
        return any(name == service for part in lists for name, _ in _listed(part, Word.UP))

    @property
    def is_notice(self) -> bool:
        """True if it reports the loss of the majority."""
        return _BLIND in self.subject

    @property
    def ends_notice(self) -> bool:
        """True for the all-clear, and if a removed peer closes its notice."""
        return "Monitoring has a majority again" in self.subject or _BLIND in self.withdrawn

    @property
    def withdrawn(self) -> list[str]:
        """What a removed peer closes with it. That says nothing about the alerts of other peers."""
        closed = _CLOSED.search(self.text) if "was removed from the cluster" in self.subject else None
        return re.split(", | and ", closed[1]) if closed else []


def _word(name: str) -> re.Pattern[str]:
    return re.compile(rf"(?<![\w-]){re.escape(name)}(?![\w-])")


@lru_cache(maxsize=10_000)
def claim_of(delivery: Delivery, service: str) -> Claim:
    """What the message claims of a service that it reports as failing."""
    for labels in (alert["labels"] for alert in delivery.body.get("alerts", ())):
        if labels.get("service") == service:
            return {"degraded": Claim.WARNING, "down": Claim.OUTAGE}.get(labels["level"], Claim.UNSTATED)
    line = delivery.about(service)
    if not line and _claim_in(_line_above(delivery, service)) is Claim.WARNING:
        return Claim.WARNING  # a list has the most severe first
    return _claim_in(line)


def _claim_in(line: str) -> Claim:
    return next((claim for claim, words in _CLAIMS.items() if words.search(line)), Claim.UNSTATED)


def _line_above(delivery: Delivery, service: str) -> str:
    """The last full line of the list that has the service among `and 2 more: web, db`, or ""."""
    lines = [line.removeprefix("- ") for line in delivery.text.splitlines() if line.startswith("- ")]
    return next((above for above, line in pairwise(lines) if service in _parts(line)), "")


@lru_cache(maxsize=10_000)
def read(delivery: Delivery) -> dict[str, Word]:
    """What the message says, by service. If it mentions a service twice, DOWN wins."""
    if delivery.body:
        return _of_alerts(delivery.body["alerts"])
    tagged = _TAGGED.match(delivery.subject)
    if tagged is None:
        return {OWN: Word.DOWN}  # monitoring is blind
    tag, headline = tagged.groups()
    if tag in _NOTICES:
        return {}
    if re.match(r"Peer \S+ cannot reach \d+ services", headline):
        return dict.fromkeys(delivery.everything, Word.DOWN)
    words, text = dict[str, Word](), _REST.sub("", delivery.text)
    if tag not in ("DIGEST", "MISSED"):
        words[_name(headline, text)] = _ENDS.get(tag, Word.DOWN)
    first = text.partition("\n")[0]  # a list opens with its first alert
    if re.match(r"\d+ alerts?\b", headline) or re.search(r", and \d+ more alerts?$", first):
        words[_name(first, first)] = Word.DOWN
    for paragraph in text.split("\n\n"):
        for name, word in _listed(paragraph, Word.PAST if tag == "MISSED" else Word.DOWN):
            words[name] = Word.DOWN if words.get(name) is Word.DOWN else word
    return {name: word for name, word in words.items() if name.lower() != CERTIFICATE}


def _of_alerts(alerts: list[dict]) -> dict[str, Word]:
    words = {}
    for alert in sorted(alerts, key=lambda one: one["status"] == "firing"):
        labels, end = alert["labels"], Word.DROPPED if alert.get("expired") else Word.UP
        name = labels["service"] if labels["alertname"] == "ServiceFailing" else labels.get("pod", OWN)
        if labels["alertname"] != "WatchtowerNotice":
            words[name] = Word.DOWN if alert["status"] == "firing" else end
    return words


def _listed(paragraph: str, usual: Word) -> list[tuple[str, Word]]:
    """The services in a heading with lines below it."""
    heading, *rest = paragraph.split("\n")
    lines = [line.removeprefix("- ") for line in rest if line.startswith("- ")]
    if heading.endswith("because of it"):
        lines.append(heading)
    word = _HEADINGS.get(heading.partition(" (")[0], usual)
    return [(_name(part, part), word) for line in lines for part in _parts(line) if part]


def _parts(line: str) -> list[str]:
    """The line, or the names in `and 2 more: web, db`."""
    more = _MORE.match(line)
    return (more[1] or "").removesuffix(", …").split(", ") if more else [line]


def _name(line: str, text: str) -> str:
    """The service that a line begins with. An alert from Prometheus is known by its pod."""
    if _OWN.match(line):
        return OWN
    name = re.split(r"[ :,;]", line)[0]
    pod = _POD.search(text) if name == "PodRestarts" else None
    return pod[1] if pod else name


class Reader:
    """A chat or a mailbox. `last` has the latest statement about the present state of each service."""

    def __init__(self) -> None:
        self.last: dict[str, tuple[Word, Delivery]] = {}
        self._confirmed: dict[str, tuple[Word, Delivery]] = {}
        self._warned: dict[str, tuple[Word, Delivery]] = {}

    def take(self, delivery: Delivery) -> None:
        """Read one message. Where a removed peer withdraws its alert, the majority's last word stands."""
        said = {name: (word, delivery) for name, word in read(delivery).items() if word is not Word.PAST}
        for name, (word, _) in said.items():
            if word is Word.UP and delivery.leaves_warning(name):  # a warning from before stands again
                said[name] = self._warned.get(name, said[name])
            elif word is not Word.DOWN:
                self._warned.pop(name, None)
            elif claim_of(delivery, name) is Claim.WARNING or delivery.is_partial_warning(name):
                self._warned[name] = word, delivery
        self.last |= said
        if delivery.is_confirmed:
            self._confirmed |= said
        for name in filter(self.shows_down, delivery.withdrawn):
            self.last[name] = self._confirmed.get(name, (Word.DROPPED, delivery))

    def shows_down(self, service: str) -> bool:
        """Whether its reader takes the service to be down."""
        return service in self.last and self.last[service][0] is Word.DOWN

    def claims(self) -> list[tuple[dict[str, Claim], Delivery]]:
        """Each statement that something fails, with the message that made it."""
        failing = ((name, by) for name, (word, by) in self.last.items() if word is Word.DOWN)
        return [({name: claim_of(by, name)}, by) for name, by in failing]


class Pager:
    """An on-call service. An event with the key of an open page joins that page, and notifies nobody."""

    def __init__(self) -> None:
        self.pages: dict[str, tuple[dict[str, Claim], Delivery]] = {}

    def joined_by(self, delivery: Delivery) -> Delivery | None:
        """The event that has opened the page which this one would join; None if it would notify somebody."""
        return self.pages[delivery.key][1] if delivery.key in self.pages else None

    def take(self, delivery: Delivery) -> None:
        """Open, extend or close a page."""
        if delivery.closes:
            self.pages.pop(delivery.key, None)
            return
        before, opener = self.pages.get(delivery.key, ({}, delivery))
        failing = (name for name, word in read(delivery).items() if word is Word.DOWN)
        claims = {name: max(claim_of(delivery, name), before.get(name, Claim.WARNING)) for name in failing}
        self.pages[delivery.key] = before | claims, opener

    def claims(self) -> list[tuple[dict[str, Claim], Delivery]]:
        """Each open page, with the worst that it has said of each service."""
        return list(self.pages.values())

    def shows_down(self, service: str) -> bool:
        """Whether an open page names the service."""
        return any(service in named for named, _ in self.pages.values())
