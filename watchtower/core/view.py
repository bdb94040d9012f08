"""A peer's local knowledge: when the others last reported, their clock offsets, its latest statuses.

Derived from successive applied states and never replicated. After a restart no peer counts as reporting until
a new report arrives, which makes statuses stricter, never looser.
"""

from __future__ import annotations

from statistics import median
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.changes import changed
from watchtower.core.model import Incident, Instant, Level, PeerRow, State, Verdict
from watchtower.core.records.revisions import RevisionStage, is_behind, pending

CLOCK_SAMPLES: Final = 3
CLOCK_OFFSET_MAX_S: Final = 5.0
DEBOUNCE_S: Final = 0.5
"""How long a status must last before it changes an incident."""
LATE_S: Final = 1.0
LATE_MAX_S: Final = 15.0
"""A report whose age is between these two may have been delayed, or may be from a clock that is behind."""
LATE_FOR_S: Final = 4.0
"""This is longer than a backlog takes to be applied, and shorter than the time between two reports."""
STARTS_KEPT: Final = 10
JUST_NOW_S: Final = 30.0
REPORT_EVERY_S: Final = 5.0
STILL_S: Final = 8.0
"""This long without any report means that there was no majority."""
FLOOD_VOTES: Final = 50
"""A peer that reports this many new votes at once may have more that did not fit."""
UNCLAIMED_SHARE: Final = 0.5
"""A live peer claims a free lease within this share of the lease's length, of which a third is the margin."""


class HeldVerdict(Struct, frozen=True, kw_only=True, gc=False):
    """A Verdict with its history on this peer.

    `level` is its status, or the previous status while no rule applies. `since_boot` is when that status was
    first seen, and `held_boot` when a rule last applied.
    `is_internal` is that of the latest verdict with this status.
    """

    verdict: Verdict
    level: Level
    since_boot: float
    held_boot: float
    is_internal: bool = False


class View(Struct, frozen=True, kw_only=True):
    """What this process has observed since `started_boot`. Dictionaries are by peer unless noted.

    - `reported_boot`, `joined_boot`, `left_boot`: when its latest report, join or planned stop was applied.
    - `resumed_boot`: when reports resumed after a loss of the majority or a restart.
    - `lost_boot`, `regained_boot`: the start and end of the latest period without reports in this process.
    - `unsteady_boot`: as `lost_boot`, except that a return shorter than JUST_NOW_S does not end the loss.
    - `report_marks`, `lease_mark`, `incidents`: as last seen; (session, sequence) and (epoch, renewals).
    - `clock_samples_s`: its wall clock minus ours. `late_boot`: since when all its reports seem late.
    - `alerted_boot`: when a peer with the config in force last took or renewed the lease, or the first pass.
    - `free_boot`: when the lease expires or was released; `unclaimed_boot`: see `last_unclaimed_boot`.
    - `differs_boot`: since when it reports a config that is not in force; `section_hashes`: the hashes of its
      file.
    - `opened_boot`: by incident, when this process saw it open.
    - `joins_boot`: its last two joins. Unlike `joined_boot`, it leaves out the ends of sessions.
    - `starts_boot`: its latest starts that followed no planned stop, by boot id.
    - `kinds_before`: by service, its kind of probe before the reload.
    - `earlier_voters`: by the hash of a configuration that this process ran, the services that differ now,
      each with the peers that probed the same under it.
    - `new_values_boot`: by service, when a reload changed only the values of its variables or secrets.
    - `revision_boot`: by number and stage, when this process saw the pending revision reach that stage.
    - `links`, `namesakes`, `has_quorum`: as in ClusterStatus.
    - `unlinked_boot`: since when its link is down.
    - `alone_boot`: when it last had no majority. `unwritable_boot`: when it last had no leader to write to.
    - `steady_boot`: for a replaced peer, since when it has reported without trouble.
    - `vote_counts`: the size of its row. `flooded_boot`: when a row last grew by FLOOD_VOTES at once.
    """

    me: str
    started_boot: float
    reported_boot: dict[str, float] = {}
    joined_boot: dict[str, float] = {}
    resumed_boot: float = float("-inf")
    lost_boot: float = float("-inf")
    regained_boot: float = float("-inf")
    unsteady_boot: float = float("-inf")
    report_marks: dict[str, tuple[int, int]] | None = None
    clock_samples_s: dict[str, tuple[float, ...]] = {}
    late_boot: dict[str, float] = {}
    held_verdicts: dict[str, HeldVerdict] = {}
    lease_mark: tuple[int, int] = (0, 0)
    alerted_boot: float | None = None
    free_boot: float = float("inf")
    unclaimed_boot: float = float("-inf")
    differs_boot: dict[str, float] = {}
    section_hashes: dict[str, dict[str, str]] = {}
    opened_boot: dict[int, float] = {}
    joins_boot: dict[str, tuple[float, ...]] = {}
    left_boot: dict[str, float] = {}
    starts_boot: dict[str, dict[str, float]] = {}
    kinds_before: dict[str, str] = {}
    earlier_voters: dict[str, dict[str, tuple[str, ...]]] = {}
    new_values_boot: dict[str, float] = {}
    incidents: dict[int, Incident] | None = None
    revision_boot: dict[tuple[int, RevisionStage], float] = {}
    links: dict[str, bool] = {}
    unlinked_boot: dict[str, float] = {}
    namesakes: dict[str, str] = {}
    has_quorum: bool = True
    alone_boot: float = float("-inf")
    unwritable_boot: float = float("-inf")
    steady_boot: dict[str, float] = {}
    vote_counts: dict[str, int] = {}
    flooded_boot: float = float("-inf")

    @property
    def clock_offset_s(self) -> dict[str, float]:
        """Each peer's wall clock minus ours. Delay only lowers a sample, so the largest is the best."""
        return {peer: max(samples) for peer, samples in self.clock_samples_s.items() if samples}


def listen(view: View, state: State, now: Instant) -> View:
    """The view after seeing `state` at `now`.

    Only the reports and joins that this process sees arrive get a time. Those that the ledger held at its
    first look may be of any age, so they prove no peer alive.
    """
    were_leaving = view.left_boot
    view = _with_lease(view, state, now)
    view = _with_start_times(view, state, now)
    view = _with_vote_counts(view, state, now)
    view = _with_pending_revision(view, state, now)
    view = replace(
        view, differs_boot=_differing_since(view, state, now), steady_boot=_steady_since(view, state, now)
    )
    marks = {peer: (row.session, row.report_seq) for peer, row in state.peers.items()}
    marks_before = view.report_marks
    if marks_before is None:
        return replace(view, report_marks=marks)
    reporters = []
    for peer, (session, sequence) in marks.items():
        session_before, sequence_before = marks_before.get(peer, (0, 0))
        if session != session_before:
            view = _with_new_session(view, peer, state.row(peer), now, was_planned=peer in were_leaving)
        is_new_report = sequence != 0 and (session, sequence) != (session_before, sequence_before)
        if is_new_report and not _is_left_over(view, state.row(peer), now):
            reporters.append(peer)
    # A join resets the sequence, and all peers may have joined again before the first of them reports.
    has_run = any(sequence or session > 1 for session, sequence in marks_before.values())
    if reporters and has_run:
        view = _with_end_of_silence(view, now)
    for peer in reporters:
        view = _with_report(view, peer, state.row(peer), now)
    # A peer that was removed has no row any more; its clock must not weigh in the median.
    samples = {peer: offsets for peer, offsets in view.clock_samples_s.items() if peer in marks}
    return replace(view, report_marks=marks, clock_samples_s=samples)


def _with_pending_revision(view: View, state: State, now: Instant) -> View:
    revision = pending(state.revisions)
    if revision is None or (revision.number, revision.stage) in view.revision_boot:
        return view
    return replace(view, revision_boot={(revision.number, revision.stage): now.boot})


def _differing_since(view: View, state: State, now: Instant) -> dict[str, float]:
    """By peer, since when it has reported a configuration or a revision that is not the one in force."""
    return {
        peer: view.differs_boot.get(peer, now.boot)
        for peer, row in state.peers.items()
        if row.config_hash
        and (row.config_hash != state.config.hash or is_behind(state.revisions, row.revision))
    }


def _with_new_session(view: View, peer: str, row: PeerRow, now: Instant, *, was_planned: bool) -> View:
    """Record that the peer has joined, or that its session was ended, which leaves it without a boot id."""
    view = replace(view, joined_boot={**view.joined_boot, peer: now.boot})
    if not row.boot_id:
        return view
    joins = (*view.joins_boot.get(peer, ()), now.boot)[-2:]
    view = replace(view, joins_boot={**view.joins_boot, peer: joins})
    starts = view.starts_boot.get(peer, {})
    # A starting process replays old joins, which must not count.
    is_replayed = abs(now.wall - row.joined_wall) >= JUST_NOW_S
    if is_replayed or was_planned or row.boot_id in starts:
        return view
    latest_starts = [*starts.items(), (row.boot_id, now.boot)][-STARTS_KEPT:]
    return replace(view, starts_boot={**view.starts_boot, peer: dict(latest_starts)})


def _is_left_over(view: View, row: PeerRow, now: Instant) -> bool:
    """True for a report from before a stop or a loss of the majority. It is applied after an election."""
    is_catching_up = now.boot - view.reported_boot.get(view.me, float("-inf")) > STILL_S
    return is_catching_up and now.wall - row.reported_wall > STILL_S


def _with_end_of_silence(view: View, now: Instant) -> View:
    """Record that reports resume, if none has arrived for so long that there was no majority."""
    last_boot = max(view.reported_boot.values(), default=float("-inf"))
    if now.boot - last_boot <= STILL_S:
        return view
    if not view.reported_boot:  # this process has not seen the loss begin
        return replace(view, resumed_boot=now.boot)
    is_new_loss = last_boot - view.resumed_boot >= JUST_NOW_S
    return replace(
        view,
        resumed_boot=now.boot,
        lost_boot=last_boot,
        regained_boot=now.boot,
        unsteady_boot=last_boot if is_new_loss else view.unsteady_boot,
    )


def _with_report(view: View, peer: str, row: PeerRow, now: Instant) -> View:
    view = replace(view, reported_boot={**view.reported_boot, peer: now.boot})
    if peer == view.me:
        return view
    return _with_clock_sample(view, peer, now.wall - row.reported_wall, now)


def _with_clock_sample(view: View, peer: str, age_s: float, now: Instant) -> View:
    """Late reports alone show that a clock is behind only after they have been late for some time.

    Those that waited in the log during a restart or a stall arrive together, whereas a wrong clock stays
    wrong. `listen` leaves out the reports of longer interruptions.
    """
    late = {name: since_boot for name, since_boot in view.late_boot.items() if name != peer}
    if age_s > LATE_S:
        late[peer] = view.late_boot.get(peer, now.boot)
    samples = (*view.clock_samples_s.get(peer, ()), -age_s)[-CLOCK_SAMPLES:]
    may_be_delayed = LATE_S < -max(samples) <= LATE_MAX_S
    if may_be_delayed and now.boot - late[peer] < LATE_FOR_S:
        return replace(view, late_boot=late)
    return replace(view, late_boot=late, clock_samples_s={**view.clock_samples_s, peer: samples})


def _with_vote_counts(view: View, state: State, now: Instant) -> View:
    counts = {peer: len(row.votes) for peer, row in state.peers.items()}
    is_flood = any(count - view.vote_counts.get(peer, 0) >= FLOOD_VOTES for peer, count in counts.items())
    return replace(view, vote_counts=counts, flooded_boot=now.boot if is_flood else view.flooded_boot)


def are_votes_arriving(view: View, now: Instant) -> bool:
    """True while a row may lack failures that its peer has seen long ago, so its default proves nothing."""
    return now.boot - view.flooded_boot < STILL_S


def _steady_since(view: View, state: State, now: Instant) -> dict[str, float]:
    """By replaced peer, since when it has reported without trouble."""
    return {
        peer: max(view.steady_boot.get(peer, now.boot), view.joined_boot.get(peer, 0.0))
        for peer in state.replaced or ()
        if _is_steady(view, peer, state.row(peer), now)
    }


def _is_steady(view: View, peer: str, row: PeerRow, now: Instant) -> bool:
    if not row.boot_id or row.leaving_until_wall or row.distrusts_probes:
        return False
    if peer in view.differs_boot or is_clock_off(peer, view):
        return False
    return now.boot - view.reported_boot.get(peer, float("-inf")) <= STILL_S


def _with_start_times(view: View, state: State, now: Instant) -> View:
    """Record new incidents and planned stops by the boot clock, which cannot be set."""
    away = [peer for peer, row in state.peers.items() if row.leaving_until_wall]
    left = {peer: view.left_boot.get(peer, now.boot) for peer in away} if away or view.left_boot else {}
    if state.incidents is view.incidents:
        return replace(view, left_boot=left) if left != view.left_boot else view
    if view.incidents is None:
        return replace(view, left_boot=left, incidents=state.incidents)
    opened = dict(view.opened_boot)
    for number in changed(view.incidents, state.incidents):
        if number not in state.incidents or not state.incidents[number].is_open:
            opened.pop(number, None)
        elif number not in view.incidents:
            opened.setdefault(number, now.boot)
    return replace(view, left_boot=left, opened_boot=opened, incidents=state.incidents)


def _with_lease(view: View, state: State, now: Instant) -> View:
    """Record when the lease is free, and when a peer with the configuration in force last held it."""
    lease = state.lease
    mark = (lease.epoch, lease.renewals)
    is_renewed = mark != view.lease_mark
    if lease.epoch != view.lease_mark[0]:
        view = replace(view, unclaimed_boot=last_unclaimed_boot(view, state, now))
    if is_renewed:
        view = replace(view, lease_mark=mark, free_boot=now.boot + lease.length_ms / 1000)
    if lease.holder and lease.released and view.free_boot > now.boot:
        view = replace(view, free_boot=now.boot)
    is_served = not lease.released and state.row(lease.holder).config_hash == state.config.hash
    if view.alerted_boot is None or (is_renewed and is_served):
        view = replace(view, alerted_boot=now.boot)
    return view


def last_unclaimed_boot(view: View, state: State, now: Instant) -> float:
    """The latest moment from which the lease stayed free for longer than a live peer needs to claim it."""
    since_boot = now.boot - UNCLAIMED_SHARE * state.lease.length_ms / 1000
    return since_boot if since_boot >= view.free_boot else view.unclaimed_boot


def is_clock_off(peer: str, view: View) -> bool:
    """True if the peer's wall clock cannot be trusted."""
    return abs(clock_error_s(peer, view)) > CLOCK_OFFSET_MAX_S


def clock_error_s(peer: str, view: View) -> float:
    """How far the peer's wall clock is from the median of all peers; 0.0 while too few are known."""
    offsets = {**view.clock_offset_s, view.me: 0.0}
    if peer not in offsets or len(offsets) < 3:
        return 0.0
    return offsets[peer] - median(offsets.values())
