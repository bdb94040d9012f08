"""Unreplicated data that the parts of a peer exchange, so that they need not import each other.

Counters, Raft status, history records, alerts sent without a majority, and the Snapshot that requests are
answered from.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from enum import StrEnum
from typing import Annotated, Final, Protocol

from msgspec import Meta, Struct, field

from watchtower.core.commands import Answer, Command
from watchtower.core.formatting import listed
from watchtower.core.history.archive import Archive
from watchtower.core.history.run_probes import ProbeLog, RunProbes, no_probes
from watchtower.core.history.uptime import Uptime
from watchtower.core.model import Incident, Instant, Level, MuteReason, Result, Severity, State, Vote
from watchtower.core.records.prometheus import Alert as PostedAlert
from watchtower.core.rules.expiries import Expiries, Sighting
from watchtower.core.settings import Service, Settings
from watchtower.core.view import View


class Clock(Protocol):
    """The source of time; tests and the simulation have their own."""

    def now(self) -> Instant:
        """Wall and boot time, read together."""
        ...


WRITE_S: Final = 2.0
"""A write that takes longer counts as failed (quorum_loss/progress.py), and is normally given up."""


class Submit(Protocol):
    """Propose a command to the replicated log."""

    async def __call__(self, command: Command, *, timeout_s: float = WRITE_S) -> Answer | None:
        """The answer once this peer has applied the entry; None when its fate is not known.

        None is not a failure: act on applied state only, and let the next pass derive the command again.
        Problems of the cluster never raise an exception.
        """
        ...


# Probing and delivery


class ProbeFunction(Protocol):
    """Runs one probe of a service."""

    async def __call__(self, service: Service, deadline_boot: float) -> Result:
        """Return before `deadline_boot`. A failure of the target is a result, not an exception."""
        ...


class Recheck(Struct, frozen=True, kw_only=True):
    """Probe `service` again in `in_s` seconds, outside its schedule."""

    service: str
    in_s: float


class WorkerStats(Struct, frozen=True, kw_only=True):
    """One probe worker process. `pid` is 0 while it is not running.

    `trouble`: why its results cannot be trusted, or "". `lag_s`: the lag of its event loop.
    """

    number: int
    pid: int = 0
    trouble: str = ""
    restarts_total: int = 0
    dropped_total: int = 0
    lag_s: float = 0.0
    rss_bytes: int = 0
    open_files: int = 0


class ProbeStats(Struct, kw_only=True):
    """The scheduler's counters. `lag_s`: how late the latest probe started."""

    started_total: int = 0
    skipped_total: int = 0
    stale_total: int = 0
    in_flight: int = 0
    waiting: int = 0
    lag_s: float = 0.0
    workers: tuple[WorkerStats, ...] = ()


class Trouble(Struct, frozen=True, kw_only=True):
    """Why probe results cannot be trusted, or "".

    `is_stalled`: none arrive, so even successes are stale. `is_late`: probes only run late.
    `is_hung_file`: reading a file hangs, which affects only the probes that need it.
    `ended_boot`: when a short lag was last seen; None for any other trouble.
    `is_paused`: none has run for seconds, or their results were lost.
    `read_boot`: the time up to which the workers' results have arrived; None if the peer itself probes.
    """

    reason: str = ""
    is_stalled: bool = False
    is_late: bool = False
    is_hung_file: bool = False
    ended_boot: float | None = None
    is_paused: bool = False
    read_boot: float | None = None


class BreakerView(Struct, frozen=True, kw_only=True):
    """A circuit breaker for display. `trial_wall`: when an open one allows a trial, else 0.

    `window` counts the calls in its rolling window, `totals` all events since the process started.
    """

    purpose: str
    name: str
    state: str
    since_wall: float
    trial_wall: float
    why: str
    window: Mapping[str, int]
    totals: Mapping[str, int]


class DeliveryStats(Struct, kw_only=True):
    """The dispatcher's counters. `unacknowledged`: by channel, why a page could not be acknowledged."""

    outcomes_total: dict[tuple[str, str], int] = {}
    amendments_total: dict[tuple[str, str], int] = {}
    fenced_total: int = 0
    ambiguous_total: int = 0
    takeovers_total: int = 0
    reconciled_total: int = 0
    unacknowledged: dict[str, str] = {}
    breakers: tuple[BreakerView, ...] = ()


class WatchdogStats(Struct, kw_only=True):
    """For the watchdog pings `cluster` and `peer`: the last success, and why it is not sent (or "")."""

    last_wall: dict[str, float] = {}
    held: dict[str, str] = {}


# History

EXCHANGE_PATH: Final = "/peer/history"


class Sample(Struct, frozen=True):
    """One stored probe result: time to 0.1 s, latency to 0.2 %, no text.

    `opinion` and `kind` are values of Opinion and ResultKind; a kind that cannot be stored is `other`.
    """

    at_wall: float
    opinion: str
    kind: str
    latency_ms: float


class ResultChange(Struct, frozen=True):
    """A probe result that differs from the previous one. `before` is "" for the first."""

    at_wall: float
    before: str
    after: str
    kind: str
    text: str


class SamplePage(Struct, frozen=True):
    """Samples of one service, newest first; `following` is the cursor of the next page, if any."""

    samples: tuple[Sample, ...]
    following: int | None = None


class Figures(Struct, frozen=True, kw_only=True):
    """Uptime and latency of one service in a period, as seen by this peer.

    `up_s` and `down_s` are the time covered by probes; the rest counts as neither. `samples` counts
    conclusive results, `failed` those that were down, `unknown` the inconclusive ones. Latencies are of
    successful probes.
    """

    from_wall: float
    to_wall: float
    up_s: float = 0.0
    down_s: float = 0.0
    samples: int = 0
    failed: int = 0
    unknown: int = 0
    mean_ms: float | None = None
    p50_ms: float | None = None
    p95_ms: float | None = None
    p99_ms: float | None = None
    max_ms: float | None = None

    @property
    def uptime(self) -> float | None:
        """Share of the known time that it was up; None when no time is known."""
        known_s = self.up_s + self.down_s
        return self.up_s / known_s if known_s > 0 else None

    @property
    def unwatched_s(self) -> float:
        """The time not covered by probes."""
        return max(0.0, self.to_wall - self.from_wall - self.up_s - self.down_s)


class HistoryStats(Struct, kw_only=True):
    """The history thread's counters. `off`: why nothing is stored; `trouble`: why writing fails now."""

    off: str = ""
    trouble: str = ""
    samples_total: int = 0
    dropped_total: int = 0
    transitions_total: int = 0
    damaged_total: int = 0
    file_bytes: int = 0


class HistoryReader(Protocol):
    """Queries of this peer's history. Methods raise HistoryError on failure."""

    async def results(self, service: str, *, before: int | None, limit: int) -> SamplePage:
        """The newest samples of a service, or those before a time that an earlier page gave."""
        ...

    async def transitions(self, service: str, *, limit: int) -> tuple[ResultChange, ...]:
        """The latest transitions of a service, newest first."""
        ...

    async def uptime(self, service: str, windows_s: tuple[float, ...]) -> tuple[Figures, ...]:
        """Figures of a service for windows that end now."""
        ...


class Latencies(Struct, frozen=True, kw_only=True):
    """The latency of one service from every peer that probes it.

    `peers`: the median of each step from `from_wall` on, None without a successful probe. `totals`: the whole
    time by peer; `merged`: all their probes together. `missing`: the peers that did not answer. `latest`: the
    last result of each voter, for a service that not all peers probe.
    """

    from_wall: float = 0.0
    step_s: int = 300
    peers: Mapping[str, tuple[float | None, ...]] = {}
    totals: Mapping[str, Figures] = {}
    merged: Figures = Figures(from_wall=0.0, to_wall=0.0)
    missing: tuple[str, ...] = ()
    latest: Mapping[str, Result] = {}


class LatencyReader:
    """Latencies for display. This base has none, like a peer without history. Methods never raise."""

    def line(self, _service: str, /) -> tuple[float | None, ...]:
        """Milliseconds of this peer's latest probes, oldest first; None for one that failed."""
        return ()

    async def by_peer(self, _service: str, _window_s: float, /) -> Latencies:
        """What all peers measured in a window that ends now."""
        return Latencies()


# Alerts without a majority


class OwnVotes(Struct, frozen=True, kw_only=True):
    """This peer's unconfirmed votes.

    `down`: failures shown not to be due to its own network; with `is_cut_off`, no other host answers.
    `proven`: with `is_cut_off`, the failures on this machine and their causes, which are beyond that doubt.
    `up`: those of the requested services that are up.
    `warned`: the services that have been degraded, and not down, for long enough to end an outage.
    `failed_lately`: the votes on those of `up` whose probes have failed a short while ago.
    `suspects`: the services with a probe pending that may change the vote. They can be in `down` too.
    `unhealthy_reason`: why some of its probes are inconclusive. `down` has none of those.
    `probe_again`: what to probe early, to rule out its own network or a success that is outdated.
    `seen_by`: for the services that this peer may not probe, the peer whose vote it has adopted.
    """

    down: Mapping[str, Vote] = {}
    up: frozenset[str] = frozenset()
    warned: Mapping[str, Vote] = {}
    failed_lately: Mapping[str, Vote] = {}
    suspects: frozenset[str] = frozenset()
    unhealthy_reason: str = ""
    is_cut_off: bool = False
    proven: frozenset[str] = frozenset()
    probe_again: tuple[str, ...] = ()
    seen_by: Mapping[str, str] = {}


class PinnedVotes(Struct, frozen=True, kw_only=True):
    """A peer's OwnVotes on the services that name it. It shares them while there is no majority."""

    down: dict[str, Vote] = {}
    up: tuple[str, ...] = ()


class RecordKind(StrEnum):
    """Why an UnconfirmedAlert was made. The value is the mark in its id."""

    ORDINARY = ""
    """An alert of a peer, or alerts of the ledger whose recovery a peer sends."""
    SECOND_RECOVERY = "-again-"
    """A recovery that is sent once more, because the ledger's alert may have arrived after the first."""
    CLOSED_PAGE = "-joined"
    """Alerts of the ledger that have not recovered, but had joined a page that a peer has closed."""


class UnconfirmedAlert(Struct, frozen=True, kw_only=True):
    """A message that may have been delivered without a majority; saved in a file and shared over HTTP.

    - `id`: its delivery id for all attempts, and the key and mail thread of its recovery.
    - `subjects`: the services without a recovery yet, or CLUSTER_SUBJECT for the loss of the majority.
    - `channel`: where it is routed. `taken_by`: the channel that accepted it, or "".
    - `at_wall`: when it was delivered or, once all is resolved, when its recovery was.
    - `maybe_delivered`: the channels that may have received the latest message about it.
    - `copy_of`: the id of an alert that another channel accepted after this channel may have received it, or
      of a message that only listed these subjects.
    - `step`: the escalation step.
    - `ending`: the subjects whose recovery any peer may have delivered.
    - `replaces`: the ids of the ledger's alerts that this record resolves, until the ledger has retracted
      them. `key` is their page or mail thread.
    - `attempts`: how often each peer has begun to send it.
    - `may_cross`: the ledger may have sent the replaced alerts without this peer's knowledge. Older saved
      records lack this field.
    - `has_posted`: it is about Prometheus alerts.
    - `is_notice`: it is about the loss of the majority, which `subjects` no longer shows once that has ended.
      `is_partial`: that notice has said that other peers continue.
    """

    id: str
    by: str
    channel: str
    subjects: tuple[str, ...]
    at_wall: float
    taken_by: str = ""
    maybe_delivered: tuple[str, ...] = field(default=(), name="in_doubt")
    copy_of: str = ""
    step: int = 0
    ending: tuple[str, ...] = ()
    replaces: tuple[str, ...] = ()
    key: str = ""
    attempts: dict[str, int] = field(default_factory=dict)
    may_cross: bool = True
    has_posted: bool = False
    is_notice: bool = False
    is_partial: bool = False

    @property
    def kind(self) -> RecordKind:
        """Why it was made. A second recovery has the id of its first, with a further mark and a hash."""
        if RecordKind.SECOND_RECOVERY in self.id:
            return RecordKind.SECOND_RECOVERY
        if self.id.endswith(RecordKind.CLOSED_PAGE):
            return RecordKind.CLOSED_PAGE
        return RecordKind.ORDINARY

    @property
    def thread(self) -> str:
        """The page and mail thread of all messages about it."""
        return self.key or f"unconfirmed-{self.copy_of or self.id}"


Notified = Mapping[tuple[str, str], float]
"""When each unconfirmed alert was sent that has had no recovery, by service and channel."""


class Recovery(Struct, frozen=True, array_like=True):
    """A recovery that a channel has received from one peer, and not through the ledger."""

    service: str
    channel: str
    at_wall: float


class Unsent(Struct, frozen=True, array_like=True):
    """An outage without a majority that `channel` was not notified of. It was last seen at `until_wall`."""

    service: str
    channel: str
    since_wall: float
    until_wall: float
    has_ended: bool


class UnconfirmedStatus(Struct, frozen=True, kw_only=True):
    """An outage or, at Level.UP, a recovery that no majority has confirmed. It is only for display.

    `causes`: the failing services that explain it. `muted`: why it raises no alert of its own.
    """

    level: Level
    severity: Severity
    reason: str
    since_wall: float
    seen_by: str
    causes: tuple[str, ...] = ()
    muted: MuteReason | None = None
    alert: PostedAlert | None = None


class Content(StrEnum):
    """What a message without a majority is about."""

    NO_MAJORITY = "no majority"
    DOWN = "down"
    RESOLVED = "over"
    MISSED = "missed"
    FEED = "feed"
    """The sign of life for a dead man's switch."""


class Obstacles(Struct, frozen=True, kw_only=True):
    """What one peer knows of why it has no majority.

    `missing`: the peers without a link. `small_packets`: the peers that only small packets reach.
    `disk_errors`, `slow_disks`: by peer, why it cannot write, and how long its slow disk takes for a sync.
    `stall`: the reason of the Stall, unless missing links explain it. `foreign_data`: by peer, its finding
    that it runs on the volume of another. `slow_answers`: by peer, how long an answer took that was too late
    for its round. `unhealthy_reason`: this peer's reason, as in OwnVotes.
    """

    missing: tuple[str, ...] = ()
    small_packets: tuple[str, ...] = ()
    disk_errors: Mapping[str, str] = {}
    slow_disks: Mapping[str, float] = {}
    foreign_data: Mapping[str, str] = {}
    slow_answers: Mapping[str, float] = {}
    unhealthy_reason: str = ""
    stall: str = ""


class Outgoing(Struct, frozen=True, kw_only=True):
    """A message to send; `channels` are tried in order until one accepts it.

    - `alerts`: the new alert, or all alerts that it resolves. `subjects`: what it names.
    - `seen`, `seen_by`, `is_cut_off`: the evidence, as in OwnVotes.
    - `unprobed`: the services of whose named peers none can be reached.
    - `elsewhere`: the peers that have a majority. `stranded`: the services that none of them may probe.
    - `is_removed`: the sender was removed from the cluster, and closes its alerts for that reason.
    - `is_unstable`: the majority is flapping, so this notice stands for further losses too.
    - `is_confirmed`: a majority agrees with the recovery.
    - `goes_on`: the subjects that still fail and pass to the ledger.
    - `may_have_news`: an earlier attempt at this recovery may have named other subjects.
    - `is_forwarded`: a last resort has this first alert already, and it now goes only to its own channel.
    - `periods`: the times of the missed outages.
    - `incidents`: its subjects as this peer sees them. `state`: the other incidents, such as dependents.
      In both, an incident that the ledger does not have is numbered 0. `since_wall` is 0.0 if unknown.
    - `thread`: the mail thread of an earlier alert that it continues, or "".
    - `group`: the key of their group, if they share one. `rest`: the other alerts that fire in that group.
    - `news`: the subjects in `rest` for which this recovery is also the first alert.
    - `is_apart`: other groups may be waiting for messages of their own.
    - `warnings`: for a recovery in Alertmanager's JSON, the ledger's latest incidents that have had one.
      `warned`: the numbers of those whose recovery the ledger still owes the first channel.
    """

    id: str
    content: Content
    channels: tuple[str, ...]
    alerts: tuple[UnconfirmedAlert, ...]
    subjects: tuple[str, ...]
    seen: Mapping[str, Vote] = {}
    seen_by: Mapping[str, str] = {}
    unprobed: tuple[str, ...] = ()
    is_cut_off: bool = False
    obstacles: Obstacles = Obstacles()
    elsewhere: tuple[str, ...] = ()
    stranded: tuple[str, ...] = ()
    is_removed: bool = False
    is_unstable: bool = False
    is_confirmed: bool = False
    goes_on: tuple[str, ...] = ()
    may_have_news: bool = False
    is_forwarded: bool = False
    periods: Mapping[str, tuple[float, float]] = {}
    incidents: tuple[Incident, ...] = ()
    state: State = State()
    thread: str = ""
    group: str = ""
    rest: tuple[Incident, ...] = ()
    news: tuple[str, ...] = ()
    is_apart: bool = False
    warnings: tuple[Incident, ...] = ()
    warned: frozenset[int] = frozenset()

    def may_have_arrived(self, channel: str) -> bool:
        """True if the channel may have an earlier attempt at this message, and is to be searched for it."""
        return all(channel in alert.maybe_delivered for alert in self.alerts)

    def is_retry(self, channel: str) -> bool:
        """True if that attempt said all that this one does. Programs may drop such a message."""
        return self.may_have_arrived(channel) and not self.may_have_news

    @property
    def is_escalation(self) -> bool:
        """True for a later step of an escalation."""
        return self.content is Content.DOWN and self.alerts[0].step > 0

    @property
    def recorded(self) -> tuple[UnconfirmedAlert, ...]:
        """Its `alerts`, unless it is of a kind that no recovery follows."""
        return () if self.content in (Content.MISSED, Content.FEED) else self.alerts

    @property
    def listed(self) -> tuple[str, ...]:
        """The subjects that it shows as firing in Alertmanager's JSON, although it is not their alert."""
        if self.content is Content.FEED:
            return ()
        shown = self.incidents + self.rest if self.content is Content.MISSED else self.rest
        news = set(self.news)
        return tuple(one.service for one in shown if one.is_open and one.service not in news)

    @property
    def posted(self) -> dict[str, PostedAlert]:
        """The posted alerts among its subjects."""
        return {one.service: one.alert for one in self.incidents if one.alert}


PADDING_BYTES: Final = 10_000
"""Fills a packet of the largest common size, 9,001 bytes."""


class QuorumDoc(Struct, frozen=True, kw_only=True):
    """What other peers read in the answer of `/quorum`; `alerts` are sealed by peer/seal.py.

    So are `votes`, `members` and `posted`. Releases that send no posted alerts without a majority omit those.
    """

    status: str
    can_notify: bool = field(default=False, name="can_speak")
    is_reserve: bool = field(default=False, name="reserve")
    alerts: str = ""
    posted: str | None = None
    votes: str = ""
    members: str = ""
    sync_s: Annotated[float, Meta(ge=0, le=1e9)] = 0.0
    disk_error: str = ""
    foreign_data: str = ""


class PeerState(Struct, frozen=True, kw_only=True):
    """Whether a peer has a majority and can notify, and all alerts it knows from any sender.

    `is_reserve`: it is unhealthy, but has probe results that count; it notifies if no peer can. `sync_s`,
    `disk_error`: as in ClusterStatus. `loses_large_packets`: it has answered only in small ones. `kept`: the
    posted alerts that it could not write; None from a release that neither keeps nor sends any.
    """

    has_quorum: bool
    can_notify: bool = False
    is_reserve: bool = False
    alerts: tuple[UnconfirmedAlert, ...] = ()
    sync_s: float = 0.0
    disk_error: str = ""
    loses_large_packets: bool = False
    kept: Mapping[str, PostedAlert] | None = None
    votes: PinnedVotes = PinnedVotes()
    members: tuple[str, ...] = ()
    foreign_data: str = ""


# The whole peer

SLOW_SYNC_S: Final = 0.25
"""A write waits for several syncs, so alerts stop at about twice this time."""


class Stall(Struct, frozen=True, kw_only=True):
    """Why a peer sees no progress, and for how long it has seen none."""

    reason: str
    for_s: float


class ClusterStatus(Struct, frozen=True, kw_only=True):
    """This peer's Raft status, for the API, metrics and the notice of a lost majority.

    `trouble`: the current disk error. `quarantine`: why this peer must not vote yet, or "". `findings`: what
    recovery found on disk at the start. `members`: the peers that Raft counts, including this one.
    `snapshot_s`: how long the latest snapshot blocked. `namesakes`: for each peer name that two processes
    use, the address of the other. `sync_s`: the usual time of the latest syncs, or the wait for the disk that
    is going on if that is longer. `stall`, `alerter`: as in MajorityProgress. `is_new`: neither this peer nor
    any that it has reached has data. `is_removed`: its own log shows that it is no longer a member.
    """

    role: str = "follower"
    leader: str = ""
    term: int = 0
    commit_index: int = 0
    applied_index: int = 0
    links: dict[str, bool] = {}
    tick_gap_s: float = 0.0
    tick_errors: int = 0
    rejected_connections: int = 0
    namesakes: dict[str, str] = {}
    last_commit_age_s: float = 0.0
    had_quorum: bool = False
    trouble: str = ""
    quarantine: str = ""
    findings: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    log_bytes: int = 0
    state_bytes: int = 0
    snapshot_s: float = 0.0
    stale_acks: int = 0
    sync_s: float = 0.0
    stall: Stall | None = None
    alerter: str = ""
    is_new: bool = False
    is_removed: bool = False

    @property
    def founding(self) -> str:
        """`new cluster, waiting for c`, or "". A cluster is founded by all its peers, not by a majority."""
        missing = self.is_new and sorted(peer for peer, is_up in self.links.items() if not is_up)
        return f"new cluster, waiting for {', '.join(missing)}" if missing else ""

    @property
    def is_linked(self) -> bool:
        """True when this peer is linked to enough peers for a majority."""
        return (1 + sum(self.links.values())) * 2 > len(self.links) + 1

    @property
    def can_write(self) -> bool:
        """True when this peer is linked to a majority and knows a leader."""
        return bool(self.leader) and self.is_linked

    @property
    def has_quorum(self) -> bool:
        """True when this peer can write and the majority makes progress, so that alerts can be left to it."""
        return self.can_write and self.stall is None

    @property
    def is_quorum_lost(self) -> bool:
        """True when there is no majority, and that is more than the moment of an election."""
        return not self.is_linked or self.stall is not None

    @property
    def stall_reason(self) -> str:
        """Why there is no majority although there are a leader and links, or ""."""
        return self.stall.reason if self.stall and self.can_write else ""

    @property
    def disk_warning(self) -> str:
        """The warning of a slow disk, or ""."""
        return f"the disk is slow: a sync takes {self.sync_s:.1f} s" if self.sync_s >= SLOW_SYNC_S else ""


class RunningRevision(Struct, frozen=True, kw_only=True):
    """The revision that a peer runs; `number` is 0 for its local file.

    `trouble`: why that is not what is in force. `overridden`: edited keys of its file that have no effect.
    `reload_error`: why the latest reload has failed for those, as long as there are any.
    """

    number: int = 0
    trouble: str = ""
    overridden: tuple[str, ...] = ()
    reload_error: str = ""

    @property
    def warning(self) -> str:
        """What an operator should know, or ""."""
        if self.trouble:
            instead = f"revision {self.number}" if self.number else "its local file"
            return f"{self.trouble.rstrip('.')}. It runs {instead} instead"
        return self.overridden_text

    @property
    def overridden_text(self) -> str:
        """The overridden edits and how to put them in force, or ""."""
        if not self.overridden:
            return ""
        return (
            f"revision {self.number} overrides edits of the local file: {listed(self.overridden, 5)}. "
            "Run `watchtower apply FILE` to put them in force. If the file lacks changes of the revision, "
            "first run `watchtower config pull --discard-edits` and repeat the edits. "
            "Or drop the revision with `watchtower config use-files`"
        )


async def no_expiries() -> Expiries:
    """The list of a peer that asks nobody."""
    return Expiries()


class Snapshot(Struct, frozen=True, kw_only=True):
    """Everything that a peer answers requests from, at one moment; available without a leader.

    `results`: its own latest probe results. `reload_error`: why the latest reload was refused.
    `waits_for_start`: changed keys that need a restart. `mismatch`: how the file's peers differ from the
    members.
    """

    settings: Settings
    version: str
    now: Instant
    state: State
    view: View
    cluster: ClusterStatus
    is_alerter: bool
    ready_reason: str
    """Why this peer is not ready, or ""."""
    results: Mapping[str, Result]
    unhealthy_reason: str
    loop_lag_s: float
    probes: ProbeStats
    delivery: DeliveryStats
    has_voted: bool = False
    """The ledger has its first vote on every service."""
    reload_error: str = ""
    foreign_data: str = ""
    revision: RunningRevision = RunningRevision()
    waits_for_start: tuple[str, ...] = ()
    mismatch: str = ""
    drained_until_wall: float = 0.0
    """The end of the drain, or 0.0 unless this peer is drained."""
    history: HistoryStats = field(default_factory=HistoryStats)
    uptime: Uptime = Uptime()
    archive: Archive = Archive()
    latency: LatencyReader = LatencyReader()
    probe_log: ProbeLog | None = None
    run_probes: Callable[[str], Awaitable[RunProbes]] = no_probes
    """Collects the `probe_log` of every peer for the run with this id."""
    sightings: Callable[[Settings], Iterable[Sighting]] = lambda _: ()
    """The certificates that its own probes see."""
    expiries: Callable[[], Awaitable[Expiries]] = no_expiries
    """Collects the certificates and domains from every peer."""
    watchdog: WatchdogStats = field(default_factory=WatchdogStats)
    unhealthy_cause: str = ""
    """The kind of `unhealthy_reason`: a Cause of probing/local_problems.py."""
    is_only_resolver_at_fault: bool = False
    can_notify: bool = False
    """This field and the following come from quorum_loss/. The strings are sealed."""
    is_reserve: bool = False
    is_notice_undelivered: bool = False
    alerts: str = ""
    posted: str = ""
    votes: str = ""
    members: str = ""
    kept_alerts: Mapping[str, PostedAlert] = {}
    unconfirmed: Mapping[str, UnconfirmedStatus] = {}
