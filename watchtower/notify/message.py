"""The channel-independent Message.

All text in a Message is clean: single lines of limited length without control or bidi characters. Each format
escapes its own markup, so output of a probed service never becomes a link or a mention. Links come only from
the configuration. Only the facts that quote an alert have several lines, and `alert` is as it was stored.
"""

from __future__ import annotations

import re
from enum import Enum, StrEnum, auto
from itertools import zip_longest
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core import formatting
from watchtower.core.model import NoticeKind
from watchtower.core.records.prometheus import Alert
from watchtower.core.schema.prometheus import shown_text
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.settings import Settings
from watchtower.core.statuspage.post_text import clean_line, split_links

SUBJECT_MAX: Final = 150
LINE_MAX: Final = 300
NOTICE: Final = "notice"
"""The kind of the messages that bypass the ledger, as all do without a majority."""
ACKNOWLEDGED: Final = "acknowledged"
"""The kind of an amendment that replies in Slack or acknowledges a page. Any other is an edit."""
UNCONFIRMED: Final = "unconfirmed"
MARK: Final = f", {UNCONFIRMED}"
OTHER_PEERS_NOTE: Final = "Other peers may report the same."
"""Every message outside the ledger has it: no peer knows what the others have sent."""
UNSEEN_ACKS: Final = "This peer cannot see acknowledgements."
GROUP_NAME: Final = r"(?:everyone|here|channel|all|room)\b"
_MENTION: Final = re.compile(rf"@(?={GROUP_NAME})|(?<![\w.+-])@(?=[\w!&])", re.IGNORECASE)
"""Group mentions anywhere, user mentions at the start of a word. `ops@example.com` is neither."""
_MAILBOX: Final = re.compile(
    rf"(?<![\w.+-])((?:@(?!{GROUP_NAME}))?[\w.+-]+@[\w-]+(?:\.[\w-]+)+)", re.IGNORECASE
)
"""`help@all-shops.example`, or `@shop@social.example`."""
_LOOKALIKE: Final = "\N{FULLWIDTH COMMERCIAL AT}"
_HARMLESS: Final = re.compile(rf"(?<!<){_LOOKALIKE}(?!{GROUP_NAME})", re.IGNORECASE)

_ENDS: Final = (NoticeKind.RESOLVED, NoticeKind.EASED)
OUTAGE_ENDED: Final = "OUTAGE ENDED"
"""The state of a message or a member of the kind EASED."""
DURATION: Final = re.compile(r"\b[\d.]{1,12} m?s\b")
_NO_RECOVERY: Final = frozenset(("CLOSED", "EXPIRED", "NOTICE"))
"""The states of alerts that end although nothing was seen to work again."""
Fact = tuple[str, str]
"""A label and its text."""

# The labels by which a format finds a fact. They are keys in the JSON of webhooks, and so never change.
AFFECTED: Final = "Affected"
BEGAN: Final = "Began"
CAUSE: Final = "Cause"
GROUPED: Final = "Grouped"
IMPACT: Final = "Impact"
IN_COMMON: Final = "In common"
MUTED: Final = "Muted"
NEEDS: Final = "Needs"
NOT_DELIVERED: Final = "Not delivered"
WHY: Final = "Why"


class Tone(StrEnum):
    """The notify types of apprise, drawn red, orange, green and blue. SUCCESS also closes a page."""

    FAILURE = "failure"
    WARNING = "warning"
    SUCCESS = "success"
    INFO = "info"


class PeerEvidence(Struct, frozen=True, kw_only=True):
    """What one peer saw. `zone` and `text` may be empty."""

    peer: str
    opinion: str
    zone: str = ""
    text: str = ""
    latency_ms: float = 0.0
    suspect: bool = False

    @property
    def label(self) -> str:
        """The vote as text: `down: timeout after 10 s`."""
        text = formatting.vote_text(self.opinion, self.text, is_suspect=self.suspect)
        is_timed = self.latency_ms >= 1 and not DURATION.search(text)
        return f"{text} ({self.latency_ms:.0f} ms)" if is_timed else text


class LinkKind(Enum):
    """What a link leads to. Formats choose and order links by this, and not by their names."""

    ACKNOWLEDGE = auto()
    ACKNOWLEDGE_FIRST = auto()
    """It acknowledges only the first alert of a digest."""
    ACKNOWLEDGE_ALL = auto()
    SILENCE = auto()
    RUNBOOK = auto()
    DASHBOARD = auto()
    GRAPH = auto()
    STATUS = auto()
    """The page of the subject in watchtower."""
    INCIDENTS = auto()
    MAP = auto()
    STATUS_PAGE = auto()
    """The public page of a post."""
    IN_POST = auto()
    """An address in the text of a post."""

    @property
    def acknowledges(self) -> bool:
        """True for a link that acknowledges one alert or several."""
        return self in (LinkKind.ACKNOWLEDGE, LinkKind.ACKNOWLEDGE_FIRST, LinkKind.ACKNOWLEDGE_ALL)


class Link(Struct, frozen=True, kw_only=True):
    """A link. `url` comes from the configuration or an alerting rule, never from a probed service.

    `peer` is the peer at whose own address it is, if the label is to say so. `alert_count` is the number of
    alerts that a link of the kind ACKNOWLEDGE_ALL acknowledges.
    """

    kind: LinkKind
    name: str
    url: str
    peer: str = ""
    alert_count: int = 0

    @property
    def label(self) -> str:
        """The text that is shown: `Status`, or `Status (peer b)`."""
        return f"{self.name} (peer {self.peer})" if self.peer else self.name

    def to_silence(self) -> Link:
        """The link to the silence form, which is on the acknowledgement page."""
        return Link(kind=LinkKind.SILENCE, name="Silence", url=f"{self.url}#silence")


class Group(Struct, frozen=True, kw_only=True):
    """A heading with lines below it, such as a part of a digest or a list of affected services.

    If `omitted` entries have no line of their own, the last line only counts them. `names` has the short name
    of every entry, also of those. `addresses` belong to the first lines. Both are in the order of the lines.
    `is_rest_of_group`: it lists the other alerts that fire in the group of the message's route.
    """

    title: str
    lines: tuple[str, ...]
    names: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    omitted: int = 0
    is_rest_of_group: bool = False

    @property
    def rows(self) -> list[tuple[str, str]]:
        """Each line with its address, which may be empty."""
        return list(zip_longest(self.lines, self.addresses, fillvalue=""))

    def shown(self, line_count: int, name_count: int) -> Group:
        """The first lines, and one that counts the other entries and names them up to entry `name_count`."""
        entries = self.lines[:-1] if self.omitted else self.lines
        total = len(entries) + self.omitted
        kept = entries[:line_count]
        lines = formatting.with_more(kept, total)
        if names := self.names[len(kept) : name_count]:
            ellipsis = ", …" if len(kept) + len(names) < total else ""
            lines = (*kept, f"{lines[-1]}: {', '.join(names)}{ellipsis}")
        return replace(
            self, lines=lines, names=(), addresses=self.addresses[: len(kept)], omitted=total - len(kept)
        )


class Member(Struct, frozen=True, kw_only=True):
    """One incident of a digest, machine-readable. `cause` is the service that explains it, if any.

    `state` is DOWN, FIRING, RECOVERED, EXPIRED and so on. `labels` are those of the alert or service.
    """

    incident: int
    service: str
    kind: str
    level: str
    severity: str
    cause: str = ""
    state: str = ""
    labels: dict[str, str] = {}

    @property
    def has_ended(self) -> bool:
        """True if the incident or its outage has ended."""
        return self.kind in _ENDS


class GroupedAlert(Struct, frozen=True, kw_only=True):
    """An alert in Alertmanager's JSON. Its texts are as they were posted; `ends_wall` is 0 while it fires."""

    labels: dict[str, str]
    annotations: dict[str, str]
    fingerprint: str
    starts_wall: float
    ends_wall: float = 0.0
    url: str = ""
    is_expired: bool = False
    first_fingerprint: str = ""
    """That of the subject's first alert, if it has several. They are one group."""


class AlertGroup(Struct, frozen=True, kw_only=True):
    """A message in Alertmanager's JSON, with the firing alerts first. `url` leads to watchtower."""

    key: str
    labels: dict[str, str]
    alerts: tuple[GroupedAlert, ...]
    url: str = ""


class Opened(Struct, frozen=True, kw_only=True):
    """The first message of an incident in the same channel, which the later ones belong to."""

    delivery_id: str
    receipt: str = ""


class Outline(Struct, frozen=True, kw_only=True):
    """The human-readable content of a message, without repetition. Facts without a text are omitted.

    `facts` belong on the first screen of a phone, and `details` further down. `address` comes from the
    configuration. `links` replace those of the message, unless they are None.
    """

    headline: str
    address: str = ""
    text: str = ""
    facts: tuple[Fact, ...] = ()
    details: tuple[Fact, ...] = ()
    groups: tuple[Group, ...] = ()
    links: tuple[Link, ...] | None = None
    is_acknowledged: bool = False


class Message(Struct, frozen=True, kw_only=True):
    """Everything a channel may show. Times are Unix seconds; empty strings and zeros mean "not set".

    `subject` must be enough on a lock screen; `notes` are about the delivery itself. Webhooks and templates
    rely on `summary`, `facts` and `groups`, which overlap, so people get the `outline` where there is one.
    `body` is a post or the output of the channel's template, and replaces all but subject, notes and footer.
    `page` is the status page of a post. The fields from `delivery_id` on are machine-readable; `ended` lists
    the alerts of an on-call service that are closed after it.

    `briefs`: what a text message adds to the subject before anything else; `aside`: what follows its link.
    `is_unconfirmed`: one peer says this alone. No template or size limit removes that mark, or the `caveat`.
    `is_interactive`: clicks on its buttons reach a peer.
    """

    state: str
    tone: Tone
    subject: str
    summary: str
    outline: Outline | None = None
    facts: tuple[Fact, ...] = ()
    groups: tuple[Group, ...] = ()
    members: tuple[Member, ...] = ()
    evidence: tuple[PeerEvidence, ...] = ()
    notes: tuple[str, ...] = ()
    briefs: tuple[str, ...] = ()
    aside: str = ""
    links: tuple[Link, ...] = ()
    alert: Alert | None = None
    alert_group: AlertGroup | None = None
    footer: str = ""
    body: str = ""
    has_custom_subject: bool = False
    is_interactive: bool = False
    is_unconfirmed: bool = False
    caveat: str = ""
    page: StatusPage | None = None
    mentions: tuple[str, ...] = ()
    delivery_id: str = ""
    attempt: int = 0
    is_repeat: bool = False
    cluster: str = ""
    peer: str = ""
    incident: int = 0
    service: str = ""
    title: str = ""
    kind: str = ""
    level: str = ""
    severity: str = ""
    reason: str = ""
    since_wall: float = 0.0
    outage_since_wall: float = 0.0
    outage_until_wall: float = 0.0
    at_wall: float = 0.0
    opened: Opened | None = None
    is_broadcast: bool = False
    root: str = ""
    ended: tuple[str, ...] = ()
    timezone: str = "UTC"
    sender_name: str = "watchtower"

    @property
    def thread(self) -> str:
        """Messages with the same thread belong together: one per incident, or as `root` says."""
        return self.root or (f"incident-{self.incident}" if self.incident else self.kind or "notice")

    @property
    def is_list(self) -> bool:
        """True for a digest or a summary. A single unconfirmed alert has itself as its only member."""
        return len(self.members) > 1 or (bool(self.members) and not self.service)

    @property
    def is_resolved(self) -> bool:
        """True if it says that its incidents or outages have ended, whether or not they have recovered."""
        is_of_ends = bool(self.members) and all(member.has_ended for member in self.members)
        return self.kind in _ENDS or self.tone is Tone.SUCCESS or is_of_ends

    @property
    def colour(self) -> Tone:
        """The tone that it is drawn in. It is green only if everything in it has recovered."""
        states = (self.state, *(one.state for one in self.members))
        return Tone.INFO if self.tone is Tone.SUCCESS and not _NO_RECOVERY.isdisjoint(states) else self.tone

    def headed(self, headline: str) -> Message:
        """A copy with an outline that shows the summary, facts and groups unchanged."""
        outline = Outline(
            headline=clean(headline, LINE_MAX), text=self.summary, facts=self.facts, groups=self.groups
        )
        return replace(self, outline=outline)


def direct(
    *,
    settings: Settings,
    kind: str,
    title: str,
    lines: tuple[str, ...],
    delivery_id: str,
    at_wall: float,
    tone: Tone = Tone.WARNING,
) -> Message:
    """A message that is not in the ledger, of `kind` `notice` or `test`.

    `title` is the subject, the first of `lines` the summary, and the others are notes.
    """
    return Message(
        state=kind.upper(),
        tone=tone,
        subject=clean(title, SUBJECT_MAX),
        summary=clean(lines[0] if lines else title, LINE_MAX),
        notes=tuple(clean(line, LINE_MAX) for line in lines[1:]),
        footer=direct_footer(delivery_id, settings),
        delivery_id=delivery_id,
        cluster=settings.cluster.name,
        peer=settings.me,
        kind=kind,
        title=clean(title, SUBJECT_MAX),
        at_wall=at_wall,
    )


def direct_footer(delivery_id: str, settings: Settings) -> str:
    """The footer of a message that is not in the ledger."""
    return clean(
        f"sent by peer {settings.me} | cluster {settings.cluster.name} | {delivery_mark(delivery_id)}",
        LINE_MAX,
    )


def filled(*facts: Fact) -> tuple[Fact, ...]:
    """The facts that have a text."""
    return tuple((label, text) for label, text in facts if text)


def marked(subject: str, message: Message, limit: int) -> str:
    """`subject`, shortened to make room for the mark of an unconfirmed message if it has lost that."""
    if not message.is_unconfirmed or MARK in subject:
        return subject
    return formatting.clean(subject, max(limit - len(MARK), 1)) + MARK


def clean(text: str, limit: int) -> str:
    """`text` as one clean line of at most `limit` characters.

    The at sign of mentions (`@everyone`, `@ops-lead`, `<@123>`) is replaced by a lookalike.
    """
    return _MENTION.sub(_LOOKALIKE, formatting.clean(text, limit))


def clean_lines(text: str) -> str:
    """Like `clean`, for the text of an alert. Line breaks are kept, and only the channel truncates it."""
    return _MENTION.sub(_LOOKALIKE, shown_text(text))


def clean_post(text: str, limit: int) -> str:
    """Like `clean`, for a line of a post. An at sign in an address is kept."""
    parts = split_links(clean_line(text, limit))
    for place in range(0, len(parts), 2):
        pieces = _MAILBOX.split(parts[place])
        pieces[::2] = (_MENTION.sub(_LOOKALIKE, piece) for piece in pieces[::2])
        parts[place] = "".join(pieces)
    return "".join(parts)


def with_at_signs(text: str) -> str:
    """Restore the at signs that `clean` has replaced, for formats in which they cannot mention anyone."""
    return text.replace(_LOOKALIKE, "@")


def with_harmless_at_signs(text: str) -> str:
    """Restore `@daily` for formats that mention nobody. `@here` and `<@U1>` could be relayed to a chat."""
    return _HARMLESS.sub("@", text)


def delivery_mark(delivery_id: str) -> str:
    """What a footer names a delivery by. Any peer of any release searches Slack for it, so it is fixed."""
    return f"delivery {delivery_id}"


def has_delivery_id(text: str, delivery_id: str) -> bool:
    """True if a message that a channel has stored names this delivery in its footer."""
    return f"{delivery_mark(delivery_id)} " in f"{text} "
