"""The data model: probe results, votes, statuses, incidents, notifications and the replicated State.

All types are frozen. Times ending in `_wall` are Unix seconds on the proposing peer's clock, for display and
for rules that tolerate seconds of skew. Times ending in `_boot` are this machine's CLOCK_BOOTTIME and never
leave the process. `field(name=...)` keeps the name that a field has on the wire and on disk. A field that is
UNSET is not encoded, so the state keeps its hash until the command version that sets it is in force.
The types of which a large outage has many form no cycles, and `gc=False` keeps the collector's pauses short.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Mapping
from enum import StrEnum
from operator import attrgetter
from typing import Final

from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import replace

from watchtower.core import phrases
from watchtower.core.meanings import (
    ORDINARY_VOTE,
    PLAIN,
    AttemptCause,
    CloseCause,
    Meaning,
    PeerTrouble,
    StatusCause,
    StepKind,
    VoteMeaning,
)
from watchtower.core.records.audit import SentAudit
from watchtower.core.records.certificates import ExpiringCertificate, Validity
from watchtower.core.records.chaos import Run
from watchtower.core.records.oncall import Swaps
from watchtower.core.records.prometheus import Alert
from watchtower.core.records.revisions import Revision
from watchtower.core.records.statuspage import Post
from watchtower.core.records.statuspage_rows import PageRecord
from watchtower.core.tables import select

_RUN: Final = "/"
"""Separates a service from the id of a run. It cannot occur in a service name."""
SILENCES_MAX: Final = 500
SILENCE_KEPT_S: Final = 86_400.0
"""How long an expired silence is still shown."""
MATCHERS_MAX: Final = 10
POSTED_MATCHERS_MAX: Final = 110
"""The silence forms of karma and Grafana start out with a matcher for each label of an alert."""
AUTHOR_MAX: Final = 60
REASON_MAX: Final = 200
PUBLIC_TEXT_MAX: Final = 500
NOTES_MAX: Final = 100
RECENT_KEPT: Final = 20
HOUR_S: Final = 3_600.0
RETRY_AFTER_MAX_S: Final = 900.0
CLOCKS_DIFFER_S: Final = 60.0
"""The tolerated clock skew. A timestamp further in the future came from a wrong clock."""
UNPROVEN_KEPT: Final = 50
DRILL_PREFIX: Final = "drill/"
"""A fire drill on the channel `chat` is an incident of the subject `drill/chat`."""
EVIDENCE_TEXT_MAX: Final = 160
FAILURE_TEXT_MAX: Final = 60
OF_THE_PROBE: Final = "probe"
"""The condition that stands for the warnings that a kind of probe gives by itself."""
DOWN_FOR_SOME: Final = "down"
"""The condition of a warning that stands for a minority of peers which see the service down."""
SOME_REQUESTS_FAIL: Final = "some"
"""The condition of a warning that stands for a majority of peers which keep seeing separate failures."""
COMMAND_VERSION: Final = 24


class Instant(Struct, frozen=True, kw_only=True):
    """The current time: `wall` in Unix seconds, `boot` in CLOCK_BOOTTIME seconds of this machine."""

    wall: float
    boot: float


# Probe results, votes and statuses


class Opinion(StrEnum):
    """The status of a service according to one peer."""

    UP = "up"
    DEGRADED = "degraded"
    DOWN = "down"
    UNKNOWN = "unknown"


class Level(StrEnum):
    """The status of a service according to the majority."""

    UP = "up"
    DEGRADED = "degraded"
    PARTIAL = "partial"
    DOWN = "down"
    UNKNOWN = "unknown"


class ResultKind(StrEnum):
    """Why a probe ended as it did, coarse enough to group by and fine enough to act on."""

    OK = "ok"
    CONDITION = "condition"
    STATUS = "status"
    REFUSED = "refused"
    TIMEOUT = "timeout"
    RESET = "reset"
    UNREACHABLE = "unreachable"
    DNS = "dns"
    TLS = "tls"
    PROTOCOL = "protocol"
    INCONCLUSIVE = "inconclusive"
    PENDING = "pending"


UNANSWERED: Final = (ResultKind.TIMEOUT, ResultKind.UNREACHABLE, ResultKind.DNS)
"""The failures that the prober's own network may cause."""


class Basis(StrEnum):
    """What the failed conditions test: the content of the response, a date in it, or its transport."""

    CONTENT = "content"
    DATE = "date"
    TRANSPORT = "transport"
    ABSENCE = "absence"
    """The probe succeeded because it reached nothing, as it also would on a peer without a network."""


class Result(Struct, frozen=True, kw_only=True, gc=False):
    """Outcome of one probe from this peer; not replicated.

    `text`: one line of at most EVIDENCE_TEXT_MAX characters, without control characters or credentials.
    `phases_ms`: whichever of resolve, connect, tls, first_byte, transfer, login and query the probe has.
    `facts`: the values that conditions test, kept for metrics and the API. `basis` applies only to the kinds
    CONDITION and OK. `without_lookup`: the result if a slow or unanswered lookup is not held against the
    service; None if that changes nothing. `conditions` identifies the `warn` conditions that have failed.
    `certificates`: by server, those of its chain that matter; `is_verified` if all were accepted,
    or are only offered by STARTTLS: those get a warning before they expire.
    `has_failed_back`: as in VoteMeaning.
    """

    service: str
    opinion: Opinion
    kind: ResultKind
    text: str
    at_wall: float
    duration_ms: float
    phases_ms: dict[str, float] = {}
    facts: dict[str, float | str] = {}
    basis: Basis = Basis.CONTENT
    without_lookup: Result | None = None
    conditions: tuple[str, ...] = ()
    certificates: dict[str, tuple[Validity, ...]] = {}
    is_verified: bool = False
    has_failed_back: bool | UnsetType = UNSET

    @property
    def latency_ms(self) -> float:
        """The duration, unless it was spent on waiting for a service that is not meant to answer."""
        return 0.0 if self.basis is Basis.ABSENCE else self.duration_ms

    @property
    def finding(self) -> str:
        """Identifies the problem, for kinds of probe whose problems each call for a different action."""
        return str(self.facts.get("finding", ""))


class RecentFailures(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A peer's failed probes that no confirmed outage accounts for (probes/failed_probes.py).

    `count`: the separate failures in the last ten intervals that were not muted, the first at `since_wall`.
    The rest is about the last failed probe. `is_ongoing`: the first wait has not passed since.
    """

    count: int = 0
    since_wall: float = 0.0
    last_wall: float
    text: str = ""
    is_answered: bool = False
    is_ongoing: bool = False


class Vote(Struct, frozen=True, kw_only=True, gc=False):
    """One peer's confirmed opinion with its evidence; `suspect` while a probe may be about to change it.

    `conditions`: as in Result. `failed_probes`: if its latest probes have failed and succeeded in turn, how
    many of how many have failed. `stored_keeps_failing` is only in the votes of earlier releases.
    """

    opinion: Opinion
    kind: ResultKind = ResultKind.OK
    text: str = ""
    latency_ms: float = 0.0
    since_wall: float = 0.0
    suspect: bool = False
    finding: str | UnsetType = UNSET
    conditions: tuple[str, ...] | UnsetType = UNSET
    failed_probes: tuple[int, int] | UnsetType = UNSET
    stored_keeps_failing: bool | UnsetType = field(default=UNSET, name="keeps_failing")
    recent: RecentFailures | UnsetType = UNSET
    stored_meaning: VoteMeaning | UnsetType | None = field(default=UNSET, name="meaning")

    @property
    def may_have_meaning(self) -> bool:
        """True for an up vote or a warning's finding. Other votes need not store that they are ordinary."""
        if self.opinion is Opinion.UP:
            return bool(self.text)
        return bool(self.finding) and self.opinion is Opinion.DEGRADED

    @property
    def meaning(self) -> VoteMeaning:
        """What its text says beyond a probe's result."""
        if self.stored_meaning is UNSET and self.may_have_meaning:
            return phrases.vote_meaning(self.text)
        return self.stored_meaning or ORDINARY_VOTE


class Awaited(StrEnum):
    """What a service without a status waits for, where that changes how long it may wait."""

    NAMED_PEER = "named peer"
    """None of the peers that it names is left to probe it."""
    PING = "ping"
    """The job is new or was resumed, and is down only if it misses its next ping."""
    OPEN_PATH = "open path"
    """Most of its probes end at another host's login, and will until somebody changes that."""


class Verdict(Struct, frozen=True, kw_only=True, gc=False):
    """The status of a service with its reason and vote counts. `level` is None if no rule applies.

    `since_wall` is the first failure of any kind. `down_wall` is since when the votes see it down, if any do.
    `is_by_turns`, `failed_wall`, `fails_some_requests`: see verdicts/some_requests.py.
    `is_internal`: only warnings fail that customers cannot notice (rules/internal_warnings.py).
    `saw_only_login`: it is up, but most probes have ended at a login. `is_reporting`: it is a healthy peer.
    """

    level: Level | None
    reason: str
    since_wall: float = 0.0
    counts: dict[Opinion, int] = {}
    awaits: Awaited | None = None
    down_wall: float = 0.0
    is_by_turns: bool = False
    failed_wall: float = 0.0
    fails_some_requests: bool = False
    is_internal: bool = False
    saw_only_login: bool = False
    is_reporting: bool = False
    meaning: Meaning = PLAIN

    @property
    def is_plainly_up(self) -> bool:
        """True if the reason says no more than that the service or the peer is up."""
        return self.level is Level.UP and (self.is_reporting or self.meaning.status is StatusCause.VOTES)

    def because(self, level: Level | None, reason: str) -> Verdict:
        """The same votes with another status, for a reason on which nothing depends."""
        return replace(
            self, level=level, reason=reason, meaning=PLAIN, saw_only_login=False, is_reporting=False
        )

    def adding(self, text: str) -> Verdict:
        """The same status with `text` at the end of its reason."""
        return replace(self, reason=self.reason + text, meaning=self.meaning.extended(), is_reporting=False)


# Heartbeats


class Signal(StrEnum):
    """The kind of a ping: success, start of a run, failure, or a log message."""

    SUCCESS = "beat"
    START = "start"
    FAIL = "fail"
    LOG = "log"


class Heartbeat(Struct, frozen=True, kw_only=True):
    """The latest pings of a job; 0.0 means none.

    `at_wall`, `previous_wall`: the last two successes. `started_wall`: the first start since the last end.
    `failed_wall`: the first failure since the last success. `exit` and `text` describe the latest failure; if
    there is none, `text` is the last message.

    A success unsets the rest. `added_wall`: since when the first ping is awaited. `resumed_wall`: when the
    service was last resumed.
    """

    at_wall: float = 0.0
    previous_wall: float = 0.0
    started_wall: float = 0.0
    failed_wall: float = 0.0
    exit: int = 0
    text: str = ""
    added_wall: float | UnsetType = UNSET
    resumed_wall: float | UnsetType = UNSET
    is_paused: bool | UnsetType = UNSET

    @property
    def latest_wall(self) -> float:
        """The time of the latest success, start, failure or resumption."""
        return max(self.at_wall, self.started_wall, self.failed_wall, self.resumed_wall or 0.0)

    @property
    def has_pinged(self) -> bool:
        """True if the job has ever reported a run. Only such a job is recorded as paused or resumed."""
        return bool(self.latest_wall or self.is_paused)

    @property
    def period_start_wall(self) -> float:
        """The time from which the next ping is due; 0.0 if none is."""
        return 0.0 if self.is_paused else self.resumed_wall or self.at_wall or self.started_wall


class Watch(Struct, frozen=True, kw_only=True):
    """The period in which the cluster could receive pings without a gap of 30 s.

    It is derived from the reports in the log.
    """

    last_wall: float = 0.0
    since_wall: float = 0.0


def run_name(service: str, run: str) -> str:
    """The key in `State.heartbeats` of a run that has its own id."""
    return f"{service}{_RUN}{run}"


def service_of(name: str) -> str:
    """The service of a `run_name`; "" for any other name."""
    service, mark, _ = name.rpartition(_RUN)
    return service if mark else ""


# Silences and incidents


class Severity(StrEnum):
    """How much an incident matters, highest first."""

    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"

    @property
    def rank(self) -> int:
        """The position in the order of severities, from 0 for the highest."""
        return _RANKS[self]

    @property
    def milder(self) -> Severity:
        """The next lower severity; INFO stays INFO."""
        return {Severity.CRITICAL: Severity.WARNING}.get(self, Severity.INFO)


_RANKS: Final = {severity: rank for rank, severity in enumerate(Severity)}


class Syntax(StrEnum):
    """How the pattern of an Alertmanager matcher is interpreted."""

    TEXT = "text"
    REGEX = "regex"


class Matcher(Struct, frozen=True, kw_only=True):
    """`label` matches one of the glob `patterns`, or with `is_not` none of them.

    If `syntax` is set, this is an Alertmanager matcher with a single pattern. If a password in the pattern
    was masked, `keyed_hash` is the hash of the original text.
    """

    label: str
    patterns: tuple[str, ...]
    is_not: bool = False
    syntax: Syntax | UnsetType = UNSET
    keyed_hash: str | UnsetType = UNSET


class SilenceKind(StrEnum):
    """Whether a silence is for a known problem or for planned work."""

    SILENCE = "silence"
    MAINTENANCE = "maintenance"


class SilenceDetails(Struct, frozen=True, kw_only=True):
    """The fields of a silence that only the Alertmanager API shows. `comment` is the full reason."""

    comment: str
    annotations: dict[str, str]
    updated_wall: float


class Silence(Struct, frozen=True, kw_only=True):
    """Mutes the incidents that match all `matchers`, from `starts_wall` until `ends_wall`.

    Only maintenance has a `public_text`, which status pages show, and the time of its last edit.
    """

    id: str
    kind: SilenceKind
    matchers: tuple[Matcher, ...]
    author: str
    reason: str
    starts_wall: float
    ends_wall: float
    created_wall: float
    details: SilenceDetails | UnsetType = UNSET
    public_text: str | UnsetType = UNSET
    edited_wall: float | UnsetType = UNSET

    def with_public_text(self, text: str) -> Silence:
        """A copy with this text. An empty one is not stored."""
        return replace(self, public_text=text[:PUBLIC_TEXT_MAX] or UNSET)


class Acknowledgement(Struct, frozen=True, kw_only=True):
    """Stops reminders and escalation until the incident ends or worsens."""

    by: str
    note: str
    at_wall: float

    def repeats(self, other: Acknowledgement | None) -> bool:
        """True for the same user and note at any time, as when a button is pressed twice."""
        return other is not None and (self.by, self.note) == (other.by, other.note)


class MuteReason(StrEnum):
    """Why an incident is muted, in order of precedence."""

    MAINTENANCE = "maintenance"
    SILENCED = "silenced"
    INHIBITED = "inhibited"
    SUPPRESSED = "suppressed"
    HELD = "held"
    FLAPPING = "flapping"
    UNROUTED = "unrouted"


class Grouped(Struct, frozen=True, kw_only=True):
    """When an incident was first grouped under a cause, and the number of its latest cause.

    `paused_s` of that time do not count towards the limit, nor does the time since `paused_wall`.
    """

    since_wall: float
    root: int
    paused_s: float | UnsetType = UNSET
    paused_wall: float | UnsetType = UNSET


class Muted(Struct, frozen=True, kw_only=True, gc=False):
    """Why an incident is muted, with a `text` like "silenced by jane until 14:00 UTC: deploying".

    `until_wall` is 0 if unknown. `root` is the number of the incident that it is grouped under, or 0.
    `is_paused`: the time limit for grouping is paused, because that cause is in maintenance or silenced.
    `is_reconnecting`: that cause has recovered, and the service has a minute to follow.
    """

    why: MuteReason
    text: str
    until_wall: float = 0.0
    root: int = 0
    is_paused: bool | UnsetType = UNSET
    is_reconnecting: bool | UnsetType = UNSET

    @property
    def is_grouped(self) -> bool:
        """True if a cause explains the incident, even if that cause is in maintenance."""
        return bool(self.root) and self.why is not MuteReason.HELD


class ProblemEnd(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A problem that somebody was alerted of, and that ended at `at_wall` after a wait of `wait_s`."""

    is_outage: bool = False
    since_wall: float
    at_wall: float
    wait_s: float = 0.0


class ServiceRow(Struct, frozen=True, kw_only=True, gc=False):
    """A service in the ledger: the revision of its votes, its latest incident and whether that is open.

    `turns`: the times of its latest changes between up and failing. `outages`, `warnings`: the start and end
    of its latest failures of each kind. `ends`: the last two of each kind, for alerting/flapping.py.
    """

    rev: int = 0
    incident: int = 0
    open: bool = False
    turns: tuple[float, ...] = ()
    outages: tuple[tuple[float, float], ...] | UnsetType = UNSET
    warnings: tuple[tuple[float, float], ...] | UnsetType = UNSET
    ends: tuple[ProblemEnd, ...] | UnsetType = UNSET


_NO_ROW: Final = ServiceRow()


class Evidence(Struct, frozen=True, kw_only=True, gc=False):
    """A peer's Vote, copied into an incident or a notification at the time of the transition."""

    peer: str
    opinion: Opinion
    text: str = ""
    latency_ms: float = 0.0
    suspect: bool = False
    finding: str | UnsetType = UNSET
    failed_probes: tuple[int, int] | UnsetType = UNSET
    stored_meaning: VoteMeaning | UnsetType | None = field(default=UNSET, name="meaning")

    @property
    def meaning(self) -> VoteMeaning:
        """What its text says beyond a probe's result."""
        if self.stored_meaning is UNSET and self.text:
            return phrases.vote_meaning(self.text)
        return self.stored_meaning or ORDINARY_VOTE


_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)


def finding_of(evidence: tuple[Evidence | Vote, ...]) -> str:
    """The most common finding of the failing peers (the first, on a tie); "" if most have none."""
    findings = [one.finding or "" for one in evidence if one.opinion in _FAILING]
    return Counter(findings).most_common(1)[0][0] if any(findings) else ""


class Step(Struct, frozen=True, kw_only=True, gc=False):
    """One line of an incident's timeline. `finding` is set where the incident changed to it."""

    at_wall: float
    level: Level
    reason: str
    finding: str | UnsetType = UNSET
    stored_meaning: Meaning | UnsetType = field(default=UNSET, name="meaning")

    @property
    def meaning(self) -> Meaning:
        """What its reason means."""
        return self.stored_meaning or phrases.meaning_of(self.reason)

    @property
    def kind(self) -> StepKind:
        """What the line records."""
        return self.meaning.step


class Note(Struct, frozen=True, kw_only=True):
    """What a person wrote about an incident."""

    by: str
    text: str
    at_wall: float


class Worst(Struct, frozen=True, kw_only=True):
    """The worst status of an incident with its latest reason and evidence, and the highest severity."""

    level: Level
    reason: str
    evidence: tuple[Evidence, ...]
    severity: Severity
    stored_meaning: Meaning | UnsetType = field(default=UNSET, name="meaning")


class StoredFlapping(StrEnum):
    """The states of flapping in the problems of earlier releases (alerting/adoption.py)."""

    BEGUN = "begun"
    RELAPSED = "relapsed"
    SETTLED = "settled"
    RESUMED = "resumed"


class Problem(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """An outage or a warning as people are told of it: one or more failures (alerting/problems.py).

    `number` counts the outages of an incident from 1; a warning has 0. `level`, `severity`: the worst so far.
    `since_wall`, `failed_wall`: the start of its first and of its latest failure. `well_wall`: the end of
    that failure, or 0. `ends_wall`: when the end is to be announced. `cause`: what the peers saw before it.
    `well_s`: the time between its failures. `probe_failed_wall`: about when a probe last failed in its wait.
    `wait_s`: if it keeps failing, how long its end waits. `has_relapsed`: it has failed within that wait.
    `rings`: how many of its failures have lasted after a recovery. `has_rung`: the latest is one of them.
    `additions`: how often another condition has begun to fail, or a failure that its acknowledgement missed.
    """

    number: int = 0
    level: Level
    severity: Severity
    since_wall: float
    failed_wall: float
    well_wall: float = 0.0
    ends_wall: float = 0.0
    cause: str = ""
    failures: int = 1
    well_s: float = 0.0
    probe_failed_wall: float = 0.0
    stored_flapping: StoredFlapping | None = field(default=None, name="flapping")
    stored_gap_s: float = field(default=0.0, name="gap_s")
    additions: int = 0
    is_experiment: bool = False
    wait_s: float = 0.0
    has_relapsed: bool = False
    rings: int = 0
    has_rung: bool = False

    @property
    def is_flapping(self) -> bool:
        """True if its end waits because it keeps failing."""
        return self.wait_s > 0

    @property
    def is_relapse(self) -> bool:
        """True while it fails again after a recovery."""
        return self.failures > 1 and not self.well_wall

    def failing_s(self, now_wall: float) -> float:
        """For how long it has failed, without the time between its failures."""
        return max(0.0, (self.well_wall or now_wall) - self.since_wall - self.well_s)


class Course(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """The problems of an incident: the open outage, the warning, and the latest outages that have `ended`.

    `earlier_s`: the length of the ended outages that are no longer listed.
    `conditions`: the reported conditions of the warning, each with the end of its failure, or 0.
    """

    outage: Problem | None = None
    warning: Problem | None = None
    ended: tuple[Problem, ...] = ()
    earlier_s: float = 0.0
    conditions: dict[str, float] = {}

    @property
    def ended_count(self) -> int:
        """How many outages have ended while the incident stayed open."""
        return self.ended[-1].number if self.ended else 0

    @property
    def failing_conditions(self) -> set[str]:
        """Those of the `conditions` that fail."""
        return {name for name, ended_wall in self.conditions.items() if not ended_wall}


class WarningAck(Struct, frozen=True, kw_only=True):
    """`Incident.ack` and `Incident.ack_end` of a warning, set aside during an outage."""

    ack: Acknowledgement | None
    end: Step | None


class Incident(Struct, frozen=True, kw_only=True, gc=False):
    """A numbered period in which a subject (a service, `peer/x`, `cluster`) is degraded, partial or down.

    `since_wall`: the first failure; `opened_wall`: the majority agreed; `closed_wall`: 0 while open. While
    `is_flapping` it stays open whatever its status. Status, reason, evidence and severity are the current
    ones while it is open, and its `worst` once it is closed. That field is set only while the two differ.

    Only an incident of an earlier release can lack a `course`, and an open one is given that at once.
    `ack` is that of its `problem`, and `ack_end` the line that has ended the last one.
    `added_conditions`: the start of each failing condition that has joined its warning later.
    """

    number: int
    service: str
    level: Level
    reason: str
    since_wall: float
    opened_wall: float
    closed_wall: float = 0.0
    evidence: tuple[Evidence, ...] = ()
    timeline: tuple[Step, ...] = ()
    severity: Severity = Severity.CRITICAL
    ack: Acknowledgement | None = None
    muted: Muted | None = field(default=None, name="withheld")
    grouped: Grouped | None = field(default=None, name="hidden")
    is_flapping: bool = False
    notes: tuple[Note, ...] | UnsetType = UNSET
    alert: Alert | UnsetType = UNSET
    worst: Worst | UnsetType = UNSET
    course: Course | UnsetType = UNSET
    ack_end: Step | UnsetType = UNSET
    warning_ack: WarningAck | UnsetType = UNSET
    added_conditions: dict[str, float] | UnsetType = UNSET
    stored_meaning: Meaning | UnsetType = field(default=UNSET, name="meaning")

    @property
    def meaning(self) -> Meaning:
        """What its reason means."""
        return self.stored_meaning or phrases.meaning_of(self.reason)

    @property
    def problem(self) -> Problem | None:
        """What its messages are about: the open outage, or else the warning."""
        return (self.course.outage or self.course.warning) if self.course else None

    @property
    def current_ack(self) -> Acknowledgement | None:
        """Its acknowledgement, unless that is older than the relapse that goes on, which would still ring."""
        ack, problem = self.ack, self.problem
        return None if ack and problem and problem.is_relapse and ack.at_wall <= problem.failed_wall else ack

    @property
    def outage_number(self) -> int:
        """The number of its open outage, or 0."""
        return self.course.outage.number if self.course and self.course.outage else 0

    @property
    def awaits_end(self) -> bool:
        """True if its problem fails no longer, and the announcement of that is yet to come."""
        problem = self.problem
        return self.is_open and problem is not None and bool(problem.well_wall)

    @property
    def is_open(self) -> bool:
        """True until the incident is closed."""
        return self.closed_wall == 0.0

    @property
    def close_cause(self) -> CloseCause:
        """Why it was closed. It has a meaning only after that."""
        return self.timeline[-1].meaning.close_cause if self.timeline else CloseCause.RECOVERED


# Notifications


class NoticeKind(StrEnum):
    """What a notification is about.

    CHANGED means that the finding has changed, or that another condition fails. EASED means that an outage
    has ended, and a warning remains. CEILING means that a channel is at its hourly limit.
    """

    FIRING = "firing"
    WORSENED = "worsened"
    RESOLVED = "resolved"
    EASED = "eased"
    CHANGED = "changed"
    REMINDER = "reminder"
    ESCALATION = "escalation"
    FLAPPING = "flapping"
    SETTLED = "settled"
    DIGEST = "digest"
    CEILING = "ceiling"
    MISSED = "missed"
    TEST = "test"
    POST = "post"
    AUDIT = "audit"
    REVISION = "revision"

    @property
    def is_of_incident(self) -> bool:
        """True if it is about a single incident."""
        return self not in _NO_INCIDENT

    @property
    def is_alert(self) -> bool:
        """True if it says that an incident is open."""
        return self not in _NO_INCIDENT and self not in _ENDS

    @property
    def is_news(self) -> bool:
        """True for an alert that says how the incident has begun or changed."""
        return self.is_alert and not self.is_follow_up

    @property
    def is_end(self) -> bool:
        """True if it follows alerts, and closes their page."""
        return self in _ENDS

    @property
    def is_follow_up(self) -> bool:
        """True if it is sent only while nobody has acknowledged the incident."""
        return self in (NoticeKind.REMINDER, NoticeKind.ESCALATION)

    @property
    def may_wait(self) -> bool:
        """True if its delay does not mean that alerts are late."""
        return self in _NO_INCIDENT and self not in (NoticeKind.DIGEST, NoticeKind.CEILING)


_ENDS: Final = (NoticeKind.RESOLVED, NoticeKind.EASED)
_NO_INCIDENT: Final = (
    NoticeKind.DIGEST,
    NoticeKind.CEILING,
    NoticeKind.MISSED,
    NoticeKind.TEST,
    NoticeKind.POST,
    NoticeKind.AUDIT,
    NoticeKind.REVISION,
)


class Stage(StrEnum):
    """The delivery state of a notification.

    The last five are final, except that a late `accepted` turns superseded into delivered. A digested
    notification shares the outcome of its digest.
    """

    PENDING = "pending"
    CLAIMED = "claimed"
    UNCERTAIN = "uncertain"
    DELIVERED = "delivered"
    DEAD = "dead"
    CANCELLED = "cancelled"
    SUPERSEDED = "superseded"
    DIGESTED = "digested"

    @property
    def finished(self) -> bool:
        """True if no further attempt will be made."""
        return self not in UNFINISHED


UNFINISHED: Final = frozenset((Stage.PENDING, Stage.CLAIMED, Stage.UNCERTAIN))
_DIGESTED: Final = Stage.DIGESTED
"""Python 3.11 is slow to look up the member of an enumeration."""


class Arrival(StrEnum):
    """Whether an unfinished notification may have been delivered already. It never goes back."""

    NO = "no"
    MAYBE = "maybe"
    PROOF = "proof"


class Outcome(StrEnum):
    """How one attempt to send ended."""

    ACCEPTED = "accepted"
    NOT_SENT = "not_sent"
    REJECTED = "rejected"
    AMBIGUOUS = "ambiguous"
    DEAD = "dead"
    SUPERSEDED = "superseded"


class Attempt(Struct, frozen=True, kw_only=True):
    """One attempt to send, as its sender settled it.

    It began `took_s` before `at_wall`: with its claim. If it only confirmed an earlier delivery, it counts
    from the creation of the notification. Before 0.12.0, an unconfirmed alert could be such a delivery.
    """

    number: int
    peer: str
    outcome: Outcome
    detail: str
    at_wall: float
    took_s: float | UnsetType = UNSET
    stored_cause: AttemptCause | UnsetType = field(default=UNSET, name="cause")

    @property
    def cause(self) -> AttemptCause:
        """Why it ended as it did."""
        return self.stored_cause or phrases.attempt_cause(self.detail)


class Notice(Struct, frozen=True, kw_only=True, gc=False):
    """The content of a notification, fixed at the transition.

    `step` counts reminders and escalations. On a fallback, `instead_of` names the original channel.
    `page`: its key at an on-call service, if that is not the incident's (ledger/pagers.py).
    `group`: the key of its group, if its route has `group_by`.
    `outage`: the number of the outage whose alert it is, or whose alerts it ends.
    `problem`: the incident's at that time. It is left out where it says no more than the other fields.
    """

    level: Level
    reason: str
    since_wall: float
    at_wall: float
    evidence: tuple[Evidence, ...] = ()
    instead_of: str = ""
    instead_because: str = ""
    severity: Severity = Severity.CRITICAL
    step: int = 0
    page: str | UnsetType = UNSET
    group: str | UnsetType = UNSET
    outage: int | UnsetType = UNSET
    problem: Problem | UnsetType = UNSET
    stored_meaning: Meaning | UnsetType = field(default=UNSET, name="meaning")

    @property
    def meaning(self) -> Meaning:
        """What its reason means."""
        return self.stored_meaning or phrases.meaning_of(self.reason)

    @property
    def began_wall(self) -> float:
        """The start of the outage or warning. `since_wall` is that of the whole incident."""
        return self.problem.since_wall if self.problem else self.since_wall


class Notification(Struct, frozen=True, kw_only=True, gc=False):
    """One incident transition addressed to one channel.

    `lane`: it can be claimed only when all with the same lane and a lower `order` are finished. `owner`,
    `session`, `claim_id`, `hold_ms`: the current claim and its length. `digest`: the id of the digest that
    contains it; `members`: the ids that a digest contains. `dropped`: why it was withdrawn unsent.
    `is_retracted`: a peer without a majority has reported the recovery of this alert, so it no longer counts.
    `is_held`: its group has not been flushed since it was made. `flush`: the `order` at which that happened.
    """

    id: str
    order: int
    incident: int
    service: str
    kind: NoticeKind
    channel: str
    lane: str
    sender: str
    notice: Notice
    stage: Stage = Stage.PENDING
    attempt: int = 0
    owner: str = ""
    session: int = 0
    claim_id: str = ""
    hold_ms: int = 0
    arrival: Arrival = field(default=Arrival.NO, name="doubt")
    failures: int = 0
    retry_after_s: float = 0.0
    created_wall: float = 0.0
    settled_wall: float = 0.0
    receipt: str = ""
    attempts: tuple[Attempt, ...] = ()
    digest: str = ""
    members: tuple[str, ...] = ()
    dropped: str = ""
    is_retracted: bool | UnsetType = UNSET
    is_held: bool | UnsetType = UNSET
    flush: int | UnsetType = UNSET

    @property
    def about(self) -> tuple[int, int]:
        """Its incident and outage. Those with the same share their pages and their end."""
        return self.incident, self.notice.outage or 0

    @property
    def outage_number(self) -> int:
        """The number of the outage that it is about, or 0."""
        return self.notice.outage or 0

    @property
    def is_singled_out(self) -> bool:
        """True if the latest attempt failed for a reason that concerns only this message."""
        if not self.attempts:
            return False
        cause = self.attempts[-1].cause
        return cause.is_refused or cause.is_deferred


def by_stage(item: Notification) -> tuple[Stage, bool] | None:
    """The index of messages by their stage, and by whether they are held. Members of digests are left out."""
    return None if item.stage is _DIGESTED else (item.stage, bool(item.is_held))


# Channels and fire drills


class Alerted(Struct, frozen=True, kw_only=True, gc=False):
    """When a channel accepted an alert, and its subject, or that of all digests."""

    at_wall: float
    subject: str


class ChannelRow(Struct, frozen=True, kw_only=True):
    """Delivery state of a channel, updated whenever any peer settles an attempt, by that peer's clock.

    `retry_at_wall`, `retry_after_s`: the channel's latest Retry-After.
    `recent`: when the latest attempts reached it.
    `hour`, `hour_sent`: hours since 1970, and the messages delivered or possibly delivered in that hour.
    `trouble`, `trouble_wall`: a permanent error, or "", and since when.
    `accepted_wall`: the last delivery. `alerted`: the last one of each `outbox.wait_class_of` alerts.
    """

    retry_at_wall: float = field(default=0.0, name="rest_until_wall")
    retry_after_s: float = field(default=0.0, name="rest_s")
    settled_wall: float = 0.0
    recent: tuple[float, ...] = ()
    hour: int = 0
    hour_sent: int = 0
    trouble: str = ""
    trouble_wall: float = 0.0
    accepted_wall: float = 0.0
    alerted: dict[str, Alerted] | UnsetType = UNSET


def last_accepted_wall(rows: Mapping[str, ChannelRow], name: str, now_wall: float) -> float:
    """The channel's last delivery; 0.0 if there was none or its time is in the future."""
    row = rows.get(name)
    return zero_if_future(row.accepted_wall, now_wall) if row else 0.0


def zero_if_future(wall: float, now_wall: float) -> float:
    """`wall`, or 0.0 if it is further in the future than clock skew explains."""
    return wall if wall <= now_wall + CLOCKS_DIFFER_S else 0.0


def settled(
    row: ChannelRow, at_wall: float, *, has_reached: bool, is_taken: bool, is_accepted: bool
) -> ChannelRow:
    """The row after an attempt that ended at `at_wall`.

    `has_reached`: the request reached the channel. `is_taken`: it may have been delivered. Only the latter
    counts towards the hourly limit.
    """
    row = replace(row, settled_wall=max(at_wall, row.settled_wall))
    if has_reached:
        row = replace(row, recent=(*row.recent, at_wall)[-RECENT_KEPT:])
    if is_taken:
        # Count in the row's hour if that is one ahead (clock skew), but not if it is further ahead.
        hour = int(at_wall // HOUR_S)
        hour = row.hour if hour <= row.hour <= hour + 1 else hour
        row = replace(row, hour=hour, hour_sent=row.hour_sent + 1 if hour == row.hour else 1)
    if is_accepted:
        row = replace(
            row, trouble="", trouble_wall=0.0, retry_at_wall=0.0, retry_after_s=0.0, accepted_wall=at_wall
        )
    return row


def is_paused(row: ChannelRow, at_wall: float) -> bool:
    """True while the channel's latest Retry-After lasts, unless it was dated by a clock far ahead."""
    return 0 < row.retry_at_wall - at_wall <= row.retry_after_s + CLOCKS_DIFFER_S


def refused(row: ChannelRow, at_wall: float, *, retry_after_s: float, trouble: str) -> ChannelRow:
    """The row after a rejection with a Retry-After or a permanent error (`trouble`).

    The latest Retry-After wins even if it is shorter, so that one recorded by a wrong clock does not last.
    """
    if retry_after_s > 0:
        rest_s = min(retry_after_s, RETRY_AFTER_MAX_S)
        row = replace(row, retry_at_wall=at_wall + rest_s, retry_after_s=rest_s)
    if trouble:
        row = replace(row, trouble=trouble[:200], trouble_wall=row.trouble_wall or at_wall)
    return row


class Drill(Struct, frozen=True, kw_only=True):
    """The latest fire drill; 0.0 means never or not yet. `arrived_wall`: when it was confirmed.

    Kept across drills: `last_arrived_wall`, the last confirmation; `planned_wall`, the last scheduled start;
    `unproven`, by channel the start of its oldest unconfirmed drill.
    """

    channel: str = ""
    by: str = ""
    started_wall: float = 0.0
    arrived_wall: float = 0.0
    last_arrived_wall: float = 0.0
    planned_wall: float = 0.0
    unproven: dict[str, float] = {}


def drilled(drill: Drill, channel: str, by: str, at_wall: float, *, is_planned: bool) -> Drill:
    """The row after a drill on `channel` has started. Earlier unconfirmed drills stay unconfirmed."""
    # Keep the oldest. A start in the future came from a wrong clock and would hide a missed drill.
    first_wall = min(at_wall, drill.unproven.get(channel, at_wall))
    unproven = {**drill.unproven, channel: first_wall}
    if len(unproven) > UNPROVEN_KEPT:
        oldest = min((name for name in unproven if name != channel), key=lambda name: unproven[name])
        del unproven[oldest]
    return replace(
        drill,
        channel=channel,
        by=by,
        started_wall=at_wall,
        arrived_wall=0.0,
        planned_wall=at_wall if is_planned else drill.planned_wall,
        unproven=unproven,
    )


def proven(drill: Drill, channel: str, at_wall: float) -> Drill:
    """The row after a drill on `channel` was confirmed."""
    unproven = {name: since_wall for name, since_wall in drill.unproven.items() if name != channel}
    arrived_wall = at_wall if channel == drill.channel else drill.arrived_wall
    return replace(drill, arrived_wall=arrived_wall, last_arrived_wall=at_wall, unproven=unproven)


# Readings from AWS


class CheckRequest(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What Route 53's health checkers send to `endpoint`, an address or a host name. `host` is the header."""

    scheme: str
    endpoint: str
    host: str
    port: int
    path: str = "/"
    search: str = ""
    has_sni: bool = False
    is_inverted: bool = False


class Side(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One of the records that share a name. `values` are addresses or host names.

    `scheme`, `port`, `path`: what its health check requests. `is_healthy`: Route 53's view, if known.
    `fallbacks`: the positions of the sides that its users get when it fails, which may be only its own; None
    for any side. It is empty if the routing policy needs another record and has none.
    """

    name: str
    values: tuple[str, ...]
    scheme: str = ""
    port: int = 0
    path: str = ""
    is_healthy: bool | None = None
    fallbacks: tuple[int, ...] | None = None
    is_standby: bool = False
    checks: tuple[CheckRequest, ...] = ()
    tolerated: int = 0
    """How many of `checks` may fail while the side stays healthy."""
    forced_health: bool | None = None
    """The constant status of a health check that is disabled."""
    target_fault: str = ""
    """Why the load balancer whose health it evaluates is unhealthy."""
    inner: Layout | None = None
    """The routed records that it leads to."""


class Layout(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The sides of a name; none if they are not known. A pair is the primary, then the secondary.

    `type` is the record type. `within_s` is how long a failover should take; 0 if that is not known.
    """

    sides: tuple[Side, ...] = ()
    is_pair: bool = False
    type: str = ""
    is_private: bool = False
    within_s: float = 0.0
    name: str = ""
    """The DNS name of an inner layout. A rule of a traffic policy has none."""
    ipv6: Layout | None = None
    """The sides for IPv6 clients, if the name serves both families."""


class Reading(Struct, frozen=True, kw_only=True):
    """What `peer` last read from AWS about a name. After an `error` the sides are those known before.

    `layout_wall`: when the records were read. `health_wall`: the time of CloudWatch's values.
    """

    layout: Layout = Layout()
    peer: str = ""
    layout_wall: float = 0.0
    health_wall: float = 0.0
    error: str = ""
    stored_why_missing: str | UnsetType = field(default=UNSET, name="why_missing")

    @property
    def why_missing(self) -> str:
        """Why AWS does not have the name, or "" if that is not the error."""
        if self.stored_why_missing is UNSET:
            return phrases.why_missing(self.error)
        return self.stored_why_missing


# The cluster


class Checkpoint(Struct, frozen=True, kw_only=True):
    """The hash of a peer's state, as deterministic JSON, after `entries` entries."""

    entries: int
    hash: str


def trouble_text(reason: str, *, distrusts_probes: bool) -> str:
    """A peer's `unhealthy_reason`, formatted for display."""
    return f"unhealthy: {reason}" if distrusts_probes else reason


class PeerRow(Struct, frozen=True, kw_only=True):
    """A peer in the ledger. `session` is 0 if it never joined, `boot_id` is "" if it is gone.

    `votes` holds only exceptions; all other services have the opinion `default`. `members_gen` is the
    membership that the peer has confirmed. `paths` are the channels it cannot send to, with the reason.
    """

    session: int = 0
    boot_id: str = ""
    report_seq: int = 0
    config_hash: str = ""
    default: Opinion = Opinion.UNKNOWN
    votes: dict[str, Vote] = {}
    unhealthy_reason: str = field(default="", name="doubt")
    version: str = ""
    command_version: int = 0
    joined_wall: float = 0.0
    reported_wall: float = 0.0
    leaving_until_wall: float = 0.0
    members_gen: int = 0
    checkpoint: Checkpoint | None = None
    paths: dict[str, str] = {}
    revision: int | UnsetType = UNSET
    """The revision that it runs, if any."""
    stored_trouble: PeerTrouble | UnsetType = field(default=UNSET, name="trouble")
    trials: tuple[str, ...] | UnsetType = UNSET
    """Those of the `paths` whose circuit breaker is half-open. It is set only if there are `paths`."""

    @property
    def trouble(self) -> PeerTrouble | None:
        """The kind of its `unhealthy_reason`; None if it is healthy."""
        if not self.unhealthy_reason:
            return None
        return self.stored_trouble or phrases.peer_trouble(self.unhealthy_reason)

    @property
    def distrusts_probes(self) -> bool:
        """True if it leaves failed probes uncounted."""
        return bool(self.unhealthy_reason) and self.trouble is not PeerTrouble.STORAGE

    def allows_trial(self, channel: str) -> bool:
        """True if its circuit breaker for the channel is not closed, but lets one attempt through."""
        if self.trials is UNSET:
            return channel in self.paths and phrases.allows_trial(self.paths[channel])
        return channel in self.trials

    def vote(self, service: str) -> Vote:
        """This peer's vote on `service`. The unknown vote of an unhealthy peer carries the reason."""
        if vote := self.votes.get(service):
            return vote
        text = (
            f"unhealthy: {self.unhealthy_reason}"
            if self.distrusts_probes and self.default is Opinion.UNKNOWN
            else ""
        )
        return Vote(opinion=self.default, text=text[:EVIDENCE_TEXT_MAX])


class Lease(Struct, frozen=True, kw_only=True):
    """The alerting lease. `entry_id` identifies the claim or renewal that set it."""

    epoch: int = 0
    holder: str = ""
    session: int = 0
    renewals: int = 0
    released: bool = True
    length_ms: int = 0
    entry_id: str = ""


class ConfigInForce(Struct, frozen=True, kw_only=True):
    """The config hash whose votes count; `gen` counts its changes."""

    gen: int = 0
    hash: str = ""
    at_wall: float = 0.0


class State(Struct, frozen=True, kw_only=True):
    """The replicated ledger: equal on every peer at the same log index, changed by `apply` only.

    Its size grows with failures, not with the number of services.

    `entries`: entries applied, including refused ones.
    `gate`: the command version in force.
    `members_gen`: counts memberships, from 1 at founding.
    `session_base`: below every new session, so that a peer that is removed and added again reuses none.
    `policy_rev`: counts changes of silences, acknowledgements and swaps.
    `readings`: by `Target.aws_record`. `alerts`: from Prometheus, by subject.
    `groups`: when each group of a route was last flushed on a channel.
    `posts`, `runs`, `revisions`: of all status pages, all experiments and the configuration, oldest first.
    `replaced`: the peers that have substitutes. If there are too few of those, the last keep their places.
    `certificates`: those that expire soon, by subject.
    """

    entries: int = 0
    gate: int = 1
    cluster: str = ""
    members: tuple[str, ...] = ()
    members_gen: int = 0
    session_base: int = 0
    founded_wall: float = 0.0
    resized_wall: float = 0.0
    lease: Lease = Lease()
    config: ConfigInForce = ConfigInForce()
    peers: dict[str, PeerRow] = {}
    rev_base: int = 0
    services: dict[str, ServiceRow] = {}
    last_incident: int = 0
    incidents: dict[int, Incident] = {}
    last_order: int = 0
    notifications: dict[str, Notification] = {}
    shed: int = 0
    heartbeats: dict[str, Heartbeat] = field(default_factory=dict, name="beats")
    watch: Watch = Watch()
    policy_rev: int = 0
    silences: dict[str, Silence] = {}
    channels: dict[str, ChannelRow] = {}
    drill: Drill = Drill()
    readings: dict[str, Reading] | UnsetType = UNSET
    alerts: dict[str, Alert] | UnsetType = UNSET
    posts: tuple[Post, ...] | UnsetType = UNSET
    page_records: dict[str, PageRecord] | UnsetType = UNSET
    swaps: Swaps = UNSET
    audit: SentAudit | UnsetType = UNSET
    runs: tuple[Run, ...] | UnsetType = UNSET
    revisions: tuple[Revision, ...] | UnsetType = UNSET
    groups: dict[str, float] | UnsetType = UNSET
    replaced: tuple[str, ...] | UnsetType = UNSET
    certificates: dict[str, ExpiringCertificate] | UnsetType = UNSET

    def row(self, peer: str) -> PeerRow:
        """The row of `peer`; an empty one when it never joined."""
        return self.peers.get(peer) or PeerRow()

    def service(self, name: str) -> ServiceRow:
        """The row of service `name`; an empty one when nothing ever happened to it."""
        return self.services.get(name, _NO_ROW)

    def rev(self, service: str) -> int:
        """Revision of the service's votes: any change of an opinion makes it larger."""
        return self.rev_base + self.service(service).rev

    def notifications_with(
        self, by: Callable[[Notification], Hashable], values: Collection[Hashable]
    ) -> list[Notification]:
        """The notifications with one of these values in an index (indexes.py), oldest first."""
        return sorted(select(self.notifications, by, values), key=attrgetter("order"))

    def messages_in(self, *stages: Stage) -> list[Notification]:
        """The messages in these stages, held or not."""
        return self.notifications_with(
            by_stage, {(stage, is_held) for stage in stages for is_held in (False, True)}
        )

    def queued(self) -> list[Notification]:
        """The unfinished messages that are not `held`. A digest is listed instead of its members."""
        return self.notifications_with(by_stage, {(stage, False) for stage in UNFINISHED})

    def held(self) -> list[Notification]:
        """The notifications that wait for their group."""
        return self.notifications_with(by_stage, {(stage, True) for stage in UNFINISHED})

    def open_incident(self, service: str) -> Incident | None:
        """The open incident of `service`, if any."""
        row = self.service(service)
        return self.incidents.get(row.incident) if row.open else None

    def alert_of(self, incident: Incident) -> Alert | None:
        """The latest copy of the incident's alert, unless that copy belongs to a later incident."""
        is_latest = incident.alert and self.service(incident.service).incident == incident.number
        copy = (self.alerts or {}).get(incident.service) if is_latest else None
        fires_again = copy and not copy.is_resolved and 0 < incident.closed_wall < copy.received_wall
        return (None if fires_again else copy) or incident.alert or None
