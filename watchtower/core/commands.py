"""The commands of the replicated log and their wire format, versioned JSON.

Decoding is strict: an entry of a newer command version raises NewerVersion, because a peer that skips an
entry is no longer a replica. Preconditions and effects are in ledger/; see docs/internals/cluster.md.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import UNSET, Struct, UnsetType, field

from watchtower.core.meanings import AttemptCause, Meaning, PeerTrouble
from watchtower.core.model import (
    COMMAND_VERSION,
    Acknowledgement,
    Checkpoint,
    Course,
    Evidence,
    Incident,
    Level,
    Muted,
    Note,
    Notice,
    NoticeKind,
    Opinion,
    Outcome,
    ProblemEnd,
    Reading,
    Severity,
    Signal,
    Silence,
    Step,
    Vote,
)
from watchtower.core.records.audit import SentAudit
from watchtower.core.records.certificates import CertificateChange
from watchtower.core.records.chaos import Run, RunUpdate
from watchtower.core.records.oncall import Swap
from watchtower.core.records.prometheus import Alert
from watchtower.core.records.revisions import Handovers, PeerAnswer, Share
from watchtower.core.records.statuspage import Impact, Post, PostStatus
from watchtower.core.records.statuspage_rows import Announcement, HeldMaintenance

ENTRY_BYTES_MAX: Final = 65_536
_encoder = msgspec.json.Encoder(order="deterministic")


# Peers and configuration


class Found(Struct, frozen=True, kw_only=True, tag="found"):
    """Write the cluster's name and members into an empty ledger."""

    cluster: str
    members: tuple[str, ...]
    at_wall: float


class Join(Struct, frozen=True, kw_only=True, tag="join"):
    """A peer process has started: it gets a new session, and its earlier votes are void."""

    boot_id: str
    version: str
    command_version: int
    at_wall: float


class Gone(Struct, frozen=True, kw_only=True, tag="gone"):
    """The alerter ends the session of a peer that is not reporting; its votes are void."""

    epoch: int
    peer: str
    peer_session: int


class Replace(Struct, frozen=True, kw_only=True, tag="replace"):
    """The alerter sets `State.replaced` to `peers`, if it is still `seen`."""

    epoch: int
    seen: tuple[str, ...]
    peers: tuple[str, ...]


class Report(Struct, frozen=True, kw_only=True, tag="report"):
    """Update the proposer's PeerRow, in full or as a difference.

    In a difference, a vote of None resets a service to the default. `default` is used only if `full`.
    A difference with a new hash names every service that is probed otherwise than under the old one.
    """

    seq: int
    full: bool
    config_hash: str
    at_wall: float
    default: Opinion = Opinion.UP
    votes: dict[str, Vote | None] = {}
    unhealthy_reason: str = field(default="", name="doubt")
    members_gen: int = 0
    checkpoint: Checkpoint | None = None
    paths: dict[str, str] = {}
    revision: int | UnsetType = UNSET
    trouble: PeerTrouble | UnsetType = UNSET
    trials: tuple[str, ...] | UnsetType = UNSET


class Activate(Struct, frozen=True, kw_only=True, tag="activate"):
    """Put the configuration with `config_hash` in force."""

    epoch: int
    gen: int
    config_hash: str
    at_wall: float


class Leaving(Struct, frozen=True, kw_only=True, tag="leaving"):
    """The proposer stops on purpose and is expected back within `for_s` seconds; 0 cancels that."""

    for_s: float
    at_wall: float


class Resize(Struct, frozen=True, kw_only=True, tag="resize"):
    """Add or remove one peer: `members` replace the members of generation `members_gen`."""

    members: tuple[str, ...]
    members_gen: int
    at_wall: float = 0.0


class Gate(Struct, frozen=True, kw_only=True, tag="gate"):
    """How releases up to 0.20.0 raised the gate: to a `version` that every member knew."""

    epoch: int
    version: int


class Upgrade(Struct, frozen=True, kw_only=True, tag="upgrade"):
    """Raise the gate to `version`. The entry has that version too, so every older peer stops at it."""

    version: int


class Forget(Struct, frozen=True, kw_only=True, tag="forget"):
    """Delete the rows of services that are no longer configured."""

    epoch: int
    gen: int
    services: tuple[str, ...]


class Arm(Struct, frozen=True, kw_only=True, tag="arm"):
    """Await the pings of the heartbeats `armed` from `at_wall` on, and no longer those of the `paused`.

    `renamed` has the former name of each heartbeat that takes over the pings of that name.
    """

    epoch: int
    gen: int
    at_wall: float
    armed: tuple[str, ...] = ()
    paused: tuple[str, ...] = ()
    renamed: dict[str, str] = {}


class SetReadings(Struct, frozen=True, kw_only=True, tag="set_readings"):
    """Store what the alerter has read from AWS; None deletes a reading."""

    epoch: int
    readings: dict[str, Reading | None]


class ReportCertificates(Struct, frozen=True, kw_only=True, tag="report_certificates"):
    """Change which services use the certificates that expire soon, as the proposer sees it."""

    changes: tuple[CertificateChange, ...]
    at_wall: float


# The alerting lease


class ClaimLease(Struct, frozen=True, kw_only=True, tag="claim_lease"):
    """Take the alerting lease: compare-and-set on epoch and renewals."""

    epoch: int
    renewals: int
    length_ms: int
    id: str


class Renew(Struct, frozen=True, kw_only=True, tag="renew"):
    """The holder extends its lease."""

    epoch: int
    length_ms: int
    id: str


class Release(Struct, frozen=True, kw_only=True, tag="release"):
    """The holder, which has already stopped for good in this epoch, gives the lease up."""

    epoch: int


# Incidents and notifications


class Draft(Struct, frozen=True, kw_only=True):
    """A notification to be written."""

    id: str
    channel: str
    kind: NoticeKind
    sender: str
    notice: Notice
    members: tuple[str, ...] = ()


class Transition(Struct, frozen=True, kw_only=True):
    """The fields that must match the state for an incident transition to be applied.

    They are the epoch, the generation, the vote and policy revisions, and the incident. `incident` is the
    number of the service's latest incident, 0 when it never had one.
    """

    epoch: int
    gen: int
    service: str
    rev: int
    incident: int
    reason: str
    at_wall: float
    policy_rev: int = 0
    meaning: Meaning | UnsetType = UNSET


class Open(Transition, frozen=True, kw_only=True, tag="open"):
    """Open an incident together with its notifications; there are none if it is `muted`."""

    severity: Severity = Severity.CRITICAL
    muted: Muted | None = field(default=None, name="withheld")
    is_flapping: bool = False
    level: Level
    since_wall: float
    evidence: tuple[Evidence, ...] = ()
    drafts: tuple[Draft, ...] = ()
    course: Course | UnsetType = UNSET


class OutageEnd(Struct, frozen=True, kw_only=True):
    """The messages at the end of an outage that leaves a warning. The fields are those of Close."""

    notice: Notice | None = None
    unsent: tuple[Draft, ...] = ()
    declined: tuple[str, ...] = ()
    counted: tuple[ProblemEnd, ...] | UnsetType = UNSET


class Shift(Transition, frozen=True, kw_only=True, tag="shift"):
    """Change the status, the finding or the course of an open incident.

    A flapping incident may have any status, including UP; `is_flapping` False ends the flapping.
    An incident of an earlier command version gets its first `course` together with its `ack_end`.
    """

    severity: Severity = Severity.CRITICAL
    is_flapping: bool = False
    level: Level
    evidence: tuple[Evidence, ...] = ()
    drafts: tuple[Draft, ...] = ()
    course: Course | UnsetType = UNSET
    ack_end: Step | UnsetType = UNSET
    end: OutageEnd | UnsetType = UNSET


class Close(Transition, frozen=True, kw_only=True, tag="close"):
    """Close an incident. `notice`, if any, goes to every channel that may have been notified of it.

    The channels in `declined` want no recovery or have had it, and are left out. The `unsent` alerts are
    added and cancelled in one step, so that a summary lists the outage and nobody is paged. `counted` are
    its problems that count towards flapping.
    """

    notice: Notice | None = None
    unsent: tuple[Draft, ...] | UnsetType = UNSET
    declined: tuple[str, ...] | UnsetType = UNSET
    counted: tuple[ProblemEnd, ...] | UnsetType = UNSET


class Enqueue(Struct, frozen=True, kw_only=True, tag="enqueue"):
    """Add a notification about an existing incident, or about a channel (incident 0)."""

    epoch: int
    incident: int
    draft: Draft
    at_wall: float
    policy_rev: int = 0


class Mute(Struct, frozen=True, kw_only=True, tag="withhold"):
    """Record why an open incident is muted; None unmutes it."""

    epoch: int
    incident: int
    muted: Muted | None = field(name="withheld")
    at_wall: float
    policy_rev: int = 0


class Drop(Struct, frozen=True, kw_only=True, tag="drop"):
    """Withdraw an unsent notification; `reason` is shown with it."""

    epoch: int
    id: str
    reason: str
    policy_rev: int = 0


class Retract(Struct, frozen=True, kw_only=True, tag="retract"):
    """Record that a peer has sent the recovery of these alerts while there was no majority.

    `ended_wall` has the number of each incident, and the time at which the peer reported its recovery.
    """

    ids: tuple[str, ...]
    at_wall: float
    ended_wall: tuple[tuple[int, float], ...] | UnsetType = UNSET


class Coalesce(Struct, frozen=True, kw_only=True, tag="coalesce"):
    """Move unsent notifications of one channel into a new or still unsent digest."""

    epoch: int
    draft: Draft
    members: tuple[str, ...]
    at_wall: float


class Split(Struct, frozen=True, kw_only=True, tag="split"):
    """Replace a pending digest by smaller ones, which together have its members."""

    epoch: int
    id: str
    parts: tuple[Draft, ...]


class Flush(Struct, frozen=True, kw_only=True, tag="flush"):
    """Queue notifications that were held for one group: in `digest` and under `page`, if these are given."""

    epoch: int
    members: tuple[str, ...]
    at_wall: float
    digest: Draft | None = None
    page: str = ""


class Assign(Struct, frozen=True, kw_only=True, tag="assign"):
    """Assign an unfinished notification to another sender."""

    epoch: int
    id: str
    sender: str


Batched = Open | Shift | Close | Enqueue | Mute | Drop | Flush | Assign


class Batch(Struct, frozen=True, kw_only=True, tag="batch"):
    """Several commands in one entry. Each is checked, and applied or refused, on its own."""

    commands: tuple[Batched, ...]


class Claim(Struct, frozen=True, kw_only=True, tag="claim"):
    """The assigned sender takes the right to send: compare-and-set on `attempt`."""

    id: str
    attempt: int
    hold_ms: int
    claim_id: str
    policy_rev: int = 0


class Settle(Struct, frozen=True, kw_only=True, tag="settle"):
    """How attempt `attempt` ended. `detail` is redacted; `retry_after_s` is what the provider asked for.

    `is_permanent`: the channel will reject every message until its configuration is fixed. `took_s`: the time
    to `at_wall` from the beginning of the attempt, as `Attempt` defines it.
    """

    id: str
    attempt: int
    outcome: Outcome
    at_wall: float
    receipt: str = ""
    detail: str = ""
    retry_after_s: float = 0.0
    is_permanent: bool = False
    took_s: float | UnsetType = UNSET
    cause: AttemptCause | UnsetType = UNSET


# Pings, silences, acknowledgements and tests


class Ping(Struct, frozen=True, kw_only=True, tag="beat"):
    """A job has pinged its heartbeat service. `text` is already cleaned.

    `is_late`: the ping could not be written when it arrived, so its position in the log is meaningless.
    """

    service: str
    at_wall: float
    signal: Signal = Signal.SUCCESS
    exit: int = 0
    text: str = ""
    is_late: bool | UnsetType = UNSET


class SetSilence(Struct, frozen=True, kw_only=True, tag="set_silence"):
    """Add a silence, or replace the one with the same id."""

    silence: Silence


class EndSilence(Struct, frozen=True, kw_only=True, tag="end_silence"):
    """End a silence early."""

    id: str
    by: str
    at_wall: float


class Sweep(Struct, frozen=True, kw_only=True, tag="sweep"):
    """Delete silences that expired long ago."""

    epoch: int
    silences: tuple[str, ...]


class Acknowledge(Struct, frozen=True, kw_only=True, tag="acknowledge"):
    """Acknowledge an open incident; None withdraws that. `by_link`: through the link in a notification."""

    incident: int
    ack: Acknowledgement | None
    by: str
    at_wall: float
    by_link: bool = False


class AcknowledgeDigest(Struct, frozen=True, kw_only=True, tag="acknowledge_digest"):
    """Acknowledge the alerts of the digest `id` through its link, except those that have worsened since."""

    id: str
    ack: Acknowledgement


class AddNote(Struct, frozen=True, kw_only=True, tag="add_note"):
    """Add a note to an incident, open or resolved."""

    incident: int
    note: Note


class TryChannels(Struct, frozen=True, kw_only=True, tag="try_channels"):
    """Queue a test message to each channel from each of `senders`, in turn. `id` must be new."""

    id: str
    channels: tuple[str, ...]
    senders: tuple[str, ...]
    by: str
    at_wall: float


class StartDrill(Struct, frozen=True, kw_only=True, tag="start_drill"):
    """Start a fire drill: compare-and-set on `seen_wall`, the start of the previous one."""

    channel: str
    by: str
    at_wall: float
    seen_wall: float = 0.0
    is_planned: bool = False


class SendAudit(Struct, frozen=True, kw_only=True, tag="send_audit"):
    """Store a scheduled audit and queue it: compare-and-set on `seen_wall`, the time of the previous one."""

    epoch: int
    seen_wall: float
    channel: str
    audit: SentAudit


# Alerts from Prometheus


class PutAlerts(Struct, frozen=True, kw_only=True, tag="put_alerts"):
    """Store the alerts that a peer has received, by subject."""

    alerts: dict[str, Alert]


class SweepAlerts(Struct, frozen=True, kw_only=True, tag="sweep_alerts"):
    """Delete the alerts that ended before `before_wall`."""

    epoch: int
    before_wall: float


# Status pages


class AddPost(Struct, frozen=True, kw_only=True, tag="add_post"):
    """Publish a post on its status page, and send it to `channels`."""

    post: Post
    channels: tuple[str, ...] = ()


class RecordPage(Struct, frozen=True, kw_only=True, tag="record_page"):
    """Update the record of a status page, and delete the records of the `forgotten` pages.

    A value of None removes its key.
    """

    epoch: int
    gen: int
    page: str
    basis: str
    feed_base: str
    row_ids: dict[str, str | None] = {}
    announcements: dict[str, Announcement | None] = {}
    forgotten: tuple[str, ...] = ()
    history: dict[str, HeldMaintenance | None] | UnsetType = UNSET


class EditPost(Struct, frozen=True, kw_only=True, tag="edit_post"):
    """Correct a post; None keeps a field. `title`, `affected` and `impact` change in its whole incident."""

    id: str
    by: str
    at_wall: float
    text: str | None = None
    status: PostStatus | None = None
    title: str | None = None
    affected: tuple[str, ...] | None = None
    impact: Impact = Impact.DEGRADED


class DeletePost(Struct, frozen=True, kw_only=True, tag="delete_post"):
    """Remove a post from its status page."""

    id: str


# Rotations


class AddSwap(Struct, frozen=True, kw_only=True, tag="add_swap"):
    """Put somebody on call out of turn."""

    swap: Swap
    at_wall: float


class EndSwap(Struct, frozen=True, kw_only=True, tag="end_swap"):
    """End a swap early."""

    id: str
    at_wall: float


# Experiments


class StartRun(Struct, frozen=True, kw_only=True, tag="start_run"):
    """Record a run before its fault is injected."""

    run: Run


class UpdateRun(Struct, frozen=True, kw_only=True, tag="update_run"):
    """Record the progress or the result of a run. It also shows that the runner is alive."""

    id: str
    update: RunUpdate
    at_wall: float


class AbortRun(Struct, frozen=True, kw_only=True, tag="abort_run"):
    """Ask the runner to restore and stop."""

    id: str
    by: str


class InterruptRun(Struct, frozen=True, kw_only=True, tag="interrupt_run"):
    """End a run whose runner has written nothing since its update `rev`."""

    epoch: int
    id: str
    rev: int
    at_wall: float


class SetRestored(Struct, frozen=True, kw_only=True, tag="set_restored"):
    """Record that the fault of a run that has ended is gone, or that restoring it failed."""

    id: str
    is_restored: bool
    detail: str
    is_checked: bool | UnsetType = UNSET
    is_inferred_failure: bool | UnsetType = UNSET


# Revisions


class ProposeRevision(Struct, frozen=True, kw_only=True, tag="propose_revision"):
    """Ask all peers to check a text, or without `text_hash` their local files: compare-and-set on `base`."""

    id: str
    base: int
    text_hash: str
    by: str
    summary: str
    at_wall: float
    local_hash: str | UnsetType = UNSET
    handovers: Handovers | UnsetType = UNSET
    shares: tuple[Share, ...] | UnsetType = UNSET


class AnswerRevision(Struct, frozen=True, kw_only=True, tag="answer_revision"):
    """The proposer has the text on disk and can run it, or says why not."""

    number: int
    answer: PeerAnswer


class AcceptRevision(Struct, frozen=True, kw_only=True, tag="accept_revision"):
    """Record that all members except those in `away` can run a revision.

    `channels` are notified before it is applied.
    """

    epoch: int
    number: int
    away: tuple[str, ...]
    channels: tuple[str, ...]
    at_wall: float


class NotifyNewcomers(Struct, frozen=True, kw_only=True, tag="notify_newcomers"):
    """Queue the notice of an applied revision for those of its newcomers that are among `channels`."""

    epoch: int
    number: int
    channels: tuple[str, ...]
    at_wall: float


class EnactRevision(Struct, frozen=True, kw_only=True, tag="enact_revision"):
    """Stop waiting for the notices of an accepted revision, and apply it."""

    epoch: int
    number: int
    at_wall: float


class RefuseRevision(Struct, frozen=True, kw_only=True, tag="refuse_revision"):
    """Refuse a revision; `reason` names the peers."""

    epoch: int
    number: int
    reason: str
    at_wall: float


# Wire format
Command = (
    Found
    | Join
    | Gone
    | Replace
    | Report
    | Activate
    | ClaimLease
    | Renew
    | Release
    | Open
    | Shift
    | Close
    | Enqueue
    | Mute
    | Drop
    | Retract
    | Coalesce
    | Split
    | Flush
    | Assign
    | Batch
    | Claim
    | Settle
    | SetSilence
    | EndSilence
    | Sweep
    | Acknowledge
    | AcknowledgeDigest
    | AddNote
    | TryChannels
    | StartDrill
    | AddPost
    | EditPost
    | DeletePost
    | RecordPage
    | AddSwap
    | EndSwap
    | Ping
    | Leaving
    | Resize
    | Gate
    | Upgrade
    | Forget
    | Arm
    | SetReadings
    | ReportCertificates
    | SendAudit
    | PutAlerts
    | SweepAlerts
    | StartRun
    | UpdateRun
    | AbortRun
    | InterruptRun
    | SetRestored
    | ProposeRevision
    | AnswerRevision
    | AcceptRevision
    | EnactRevision
    | NotifyNewcomers
    | RefuseRevision
)


class Entry(Struct, frozen=True, kw_only=True):
    """A command in the log with its proposer: peer, boot id, sequence number in that boot, and session."""

    v: int
    by: str
    boot: str
    seq: int
    session: int
    command: Command


ForArchive = tuple[Incident | AddNote, ...]
"""Resolved incidents that have left the ledger, and notes on such incidents."""


class Answer(Struct, frozen=True, kw_only=True):
    """The result of applying an entry. If `ok` is False, nothing changed and `reason` says why."""

    ok: bool
    reason: str = ""
    for_archive: ForArchive = ()


class NewerVersion(Exception):  # noqa: N818 - a reason to stop, not a fault
    """An entry was written by a newer watchtower; this peer must stop rather than skip it."""


class _Header(Struct, frozen=True):
    v: int


_decoder = msgspec.json.Decoder(Entry)
_header_decoder = msgspec.json.Decoder(_Header)


def encode(entry: Entry) -> str:
    """The entry as JSON text, the same bytes for equal entries.

    Raises ValueError when it is longer than ENTRY_BYTES_MAX: the proposer must split it.
    """
    raw = _encoder.encode(entry)
    if len(raw) > ENTRY_BYTES_MAX:
        raise ValueError(f"entry of {len(raw)} bytes is over the limit of {ENTRY_BYTES_MAX}")
    return raw.decode()


def decode(text: str) -> Entry:
    """The entry that `encode` wrote.

    Raises NewerVersion for a command version this code does not know, msgspec.DecodeError (a
    ValueError) for anything that is not an entry.
    """
    version = _header_decoder.decode(text).v
    if version > COMMAND_VERSION:
        raise NewerVersion(f"entry of command version {version}, this peer knows {COMMAND_VERSION}")
    return _decoder.decode(text)
