"""The planted faults: small wrong changes of the product, each with the runs that must find it.

The docstring of a fault says what the product does with the fault in place. README.md says how to add one.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from itertools import islice
from typing import Final

from msgspec.structs import replace
from planted.planting import Fault, Finder, PlanFile, Seed, Walk

from watchtower.cluster.lease import Lease
from watchtower.cluster.raft.guard import GuardTransport, Quarantine, term_at
from watchtower.core import commands as c
from watchtower.core import decide as deciding
from watchtower.core.alerting import (
    announce,
    digest_waits,
    holds,
    incidents,
    muting,
    problems,
    queue,
    routing,
)
from watchtower.core.alerting import flapping as flap_detection
from watchtower.core.alerting.context import notifications_of
from watchtower.core.commands import Answer, ClaimLease, Release
from watchtower.core.ledger import acknowledgements, decisions, outbox, pagers, peers, pruning, state_machine
from watchtower.core.model import (
    Arrival,
    Level,
    Muted,
    MuteReason,
    NoticeKind,
    Outcome,
    PeerRow,
    Stage,
    State,
)
from watchtower.core.model import Lease as LeaseRow
from watchtower.core.quorum_loss import retraction, scope, turns
from watchtower.core.quorum_loss.handover import Handover
from watchtower.core.quorum_loss.records import AlertRecords
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.quorum_loss.sending import Sending
from watchtower.core.records import prometheus
from watchtower.core.verdicts import quorum
from watchtower.notify.delivery.claims import Claims, Timers
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.notify.delivery.recorder import Ending
from watchtower.notify.messages import digests, recent_warnings
from watchtower.peer import quorum_loss as notices

FAULTS: Final[dict[str, Fault]] = {}


def fault(name: str, *found_by: Finder) -> Callable:
    """Add the decorated function to FAULTS."""

    def add(apply: Callable) -> None:
        assert name not in FAULTS, name
        FAULTS[name] = Fault(name, found_by, apply)

    return add


# ---- the protocol: the lease, claims, the outbox and reports


@fault("rivals ignore the drift of clocks", Walk("lease", 44))
def _(patch):
    """A rival does not allow for clocks of another rate."""

    def is_free(self, now):
        row = self._row
        is_over = now.boot >= self._seen_boot + row.length_ms / 1000
        return not row.holder or row.released or row.holder == self._me or is_over

    patch(Lease, "_is_free", is_free)


@fault("lease compared by epoch only", Walk("lease", 2))
def _(patch):
    """A lease claim is compared with the epoch, not with the renewals."""

    def claim(state, entry, command):
        return state_machine._claim_lease(state, entry, replace(command, renewals=state.lease.renewals))

    patch(state_machine._EFFECTS, ClaimLease, claim)


@fault("lease-by-epoch", Seed("ideal", 27))
def _(patch):
    """A lease claim of the right epoch is granted without any other check."""

    def claim(state, entry, command):
        lease = state.lease
        if command.epoch != lease.epoch:
            return state, Answer(ok=False, reason="the lease has moved on")
        claimed = LeaseRow(
            epoch=lease.epoch + 1, holder=entry.by, session=entry.session, released=False,
            length_ms=command.length_ms, entry_id=command.id,
        )  # fmt: skip
        return replace(state, lease=claimed), Answer(ok=True)

    patch(state_machine._EFFECTS, c.ClaimLease, claim)


@fault("office counts from the applying", Walk("lease", 1))
def _(patch):
    """The lease counts from when its entry was applied, not from before it was proposed."""
    real = Lease.observe

    def observe(self, state, now):
        is_new = self._row.entry_id != state.lease.entry_id
        real(self, state, now)
        mine = self._proposed.get(state.lease.entry_id)
        if is_new and mine is not None:
            self._proposed[state.lease.entry_id] = replace(mine, t0=now.boot)

    patch(Lease, "observe", observe)


@fault("own lease entry matched by epoch", Walk("lease", 4))
def _(patch):
    """The latest own proposal of the epoch is taken for the one that was applied."""
    real = Lease.observe

    def observe(self, state, now):
        real(self, state, now)
        lease = state.lease
        mine = [
            one for one in self._proposed.values() if (one.epoch, one.session) == (lease.epoch, lease.session)
        ]
        if mine and lease.holder == self._me:
            self._proposed[lease.entry_id] = max(mine, key=lambda one: one.t0)

    patch(Lease, "observe", observe)


@fault("claim-by-epoch", Seed("ideal", 3))
def _(patch):
    """The lease counts from the latest own proposal, applied or not."""

    def valid_until(self):
        row = self._row
        own = [one for one in self._proposed.values() if (one.epoch, one.session) == (row.epoch, row.session)]
        is_mine = row.holder == self._me and row.session == self._my_session
        if not own or not is_mine or self._barred or row.released or row.epoch <= self._ended_epoch:
            return 0.0
        return float(max(one.t0 for one in own) + row.length_ms / 1000)

    patch(Lease, "valid_until", property(valid_until))


@fault("a retry refreshes the start", Walk("lease", 77))
def _(patch):
    """A retry has the id of the first proposal and a new start."""
    real = Lease.step

    def step(self, state, session, now, **given):
        lease = state.lease
        same = f"{self._me} {session} {lease.epoch} {lease.renewals} {lease.holder == self._me}"
        return real(self, state, session, now, **{**given, "new_id": lambda: same})

    patch(Lease, "step", step)


@fault("rivals wait by their own length", Walk("lease", 235))
def _(patch):
    """A rival waits for the lease length of its own configuration."""
    real = Lease._is_free

    def is_free(self, now):
        row = self._row
        self._row = replace(row, length_ms=self._length_ms)
        try:
            return real(self, now)
        finally:
            self._row = row

    patch(Lease, "_is_free", is_free)


@fault("timers not reset on restart", Walk("lease", 1))
def _(patch):
    """After a restart, the lease of another peer counts as expired."""
    real = Lease.observe

    def observe(self, state, now):
        is_first = self._seen is None
        real(self, state, now)
        if is_first:
            self._seen_boot = -1e9

    patch(Lease, "observe", observe)


@fault("old-timers", Seed("ideal", 2))
def _(patch):
    """After a restart, the lease and all claims of other peers count as expired."""
    observe, look = Lease.observe, Timers.observe

    def observed(self, state, now):
        is_first = self._seen is None
        observe(self, state, now)
        if is_first:
            self._seen_boot = -math.inf

    def looked(self, state, now, *, is_current):
        is_first = not self._seen
        look(self, state, now, is_current=is_current)
        for seen in self._seen.values() if is_first else ():
            seen.claim_boot = -math.inf

    patch(Lease, "observe", observed)
    patch(Timers, "observe", looked)


@fault("release, then carry on", Walk("lease", 58))
def _(patch):
    """A peer keeps the lease until its release is applied."""
    real = Lease.step

    def step(self, state, session, now, **given):
        proposal = real(self, state, session, now, **given)
        if isinstance(proposal, Release):
            self._ended_epoch, self._barred = 0, False
        return proposal

    patch(Lease, "step", step)


@fault("release-and-go-on", Seed("ideal", 4))
def _(patch):
    """A peer forgets in every step that it has given up the lease."""
    step = Lease.step

    def faulty_step(self, *arguments, **named):
        proposal = step(self, *arguments, **named)
        self._ended_epoch, self._barred = 0, False
        return proposal

    patch(Lease, "step", faulty_step)


@fault("trusts-leader", Seed("ideal", 30))
def _(patch):
    """The lease never expires on the Raft leader."""
    honest = Lease.valid_until.fget

    def valid_until(self):
        holds = (self._row.holder, self._row.session) == (self._me, self._my_session)
        if holds and not self._row.released and not self._barred and self.leads():
            return float(self._seen_boot + 1e6)
        return float(honest(self))

    patch(Lease, "valid_until", property(valid_until))


@fault("fence-skipped", Seed("ideal", 0))
def _(patch):
    """The dispatcher checks nothing before the first byte."""
    patch(Dispatcher, "_may_send", lambda *_: True)


@fault("claim-is-no-fence", Seed("ideal", 64))
def _(patch):
    """The claim is not checked before the first byte."""
    patch(Claims, "may_send", lambda *_: True)


@fault("fence skipped", Walk("claims", 14))
def _(patch):
    """The owner of the claim is checked before the first byte, but not its expiry."""

    def may_send(self, state, session, order, _boot):
        return self._is_mine(state.notifications.get(order.item.id), order.claim_id, session)

    patch(Claims, "may_send", may_send)


@fault("lease-is-no-fence", Seed("ideal", 0))
def _(patch):
    """A peer goes on sending after its lease has expired."""
    patch(Lease, "has_run_out", lambda *_: False)


@fault("rivals do not wait for a claim", Walk("claims", 0))
def _(patch):
    """A rival does not wait until a claim has expired."""
    real = Timers.due_boot

    def due_boot(self, item, *about, **more):
        return real(self, replace(item, stage=Stage.PENDING), *about, **more)

    patch(Timers, "due_boot", due_boot)


@fault("own claim matched without its id", Walk("claims", 25))
def _(patch):
    """A claim is recognized by owner and session, not by its id."""

    def is_mine(self, item, _claim_id, session):
        is_claimed = item is not None and item.stage is Stage.CLAIMED
        return item is not None and is_claimed and (item.owner, item.session) == (self._me, session)

    patch(Claims, "_is_mine", is_mine)


@fault("settles-first", Seed("ideal", 0))
def _(patch):
    """A notification is settled as accepted before it is sent."""
    send = Dispatcher._send

    async def faulty_send(self, order):
        early = Ending(outcome=Outcome.ACCEPTED, detail="it will be")
        self._claims.end_attempt(order, early, self._clock.now())
        self._changed.set()
        await asyncio.sleep(0.05)  # noqa: TID251 - the settlement is under way
        self._claims._held.setdefault(order.item.id, None)
        held = self._claims._held.pop(order.item.id)
        await send(self, order)
        if held is not None and order.item.id not in self._claims._held:
            self._claims._held[order.item.id] = held

    patch(Dispatcher, "_send", faulty_send)
    patch(Claims, "may_send", lambda *_: True)


@fault("senders do not hear of silences", Walk("digests", 63))
def _(patch):
    """A sender does not check silences again."""
    real = muting.unwanted

    def faulty_unwanted(state, settings, item, now_wall, _active=None):
        if item.kind is NoticeKind.DIGEST:
            return "" if outbox.listed_members(state, item) else "nothing left"
        return real(State(incidents=state.incidents), settings, item, now_wall)

    patch(muting, "unwanted", faulty_unwanted)


@fault("lane order ignored", Walk("protocol", 23))
def _(patch):
    """The ledger grants a claim before older notifications of the lane are finished."""
    patch(outbox, "lane_heads", lambda _state: {})


@fault("no-lanes", Seed("ideal", 13))
def _(patch):
    """Both the ledger and the sender ignore the order of a lane."""

    def none(_state):
        return {}

    patch(outbox, "lane_heads", none)


@fault("a refusal clears doubt", Walk("protocol-stormy", 156))
def _(patch):
    """A refusal erases that an earlier attempt may have been delivered."""
    real = outbox._after_failure

    def faulty_not_accepted(item, outcome):
        settled = real(item, outcome)
        return replace(settled, arrival=Arrival.NO) if settled.stage is Stage.PENDING else settled

    patch(outbox, "_after_failure", faulty_not_accepted)


@fault("negatives count from anybody", Walk("claims", 112))
def _(patch):
    """A negative outcome counts even from an expired claim."""

    def settle(state, entry, command):
        item = state.notifications.get(command.id)
        if item is not None and item.stage is Stage.CLAIMED and command.outcome is not Outcome.ACCEPTED:
            entry = replace(entry, by=item.owner, session=item.session)
            command = replace(command, attempt=item.attempt)
        return state_machine._settle(state, entry, command)

    patch(state_machine._EFFECTS, c.Settle, settle)


@fault("closing does not look at the outbox", Walk("protocol", 1))
def _(patch):
    """Only a notification that is known to be delivered counts as sent."""

    def has_left(_state, item):
        return item.kind is not NoticeKind.RESOLVED and item.stage is Stage.DELIVERED

    patch(outbox, "may_be_delivered", has_left)


@fault("resolved-forgotten", Seed("ideal", 8))
def _(patch):
    """A resolution goes only to channels where the alert is known to be delivered."""

    def faulty_notified_channels(_state, mine):
        items = (
            item for item in mine
            if item.kind is not NoticeKind.RESOLVED
            and item.stage is Stage.DELIVERED
        )  # fmt: skip
        return tuple(dict.fromkeys(item.channel for item in sorted(items, key=lambda item: item.order)))

    patch(outbox, "notified_channels", faulty_notified_channels)


@fault("settling does not look again", Walk("protocol", 9))
def _(patch):
    """Notifications of a closed incident are not reconsidered when an attempt is settled."""
    patch(pruning, "tidy", lambda state: state)


@fault("superseded counts as told", Walk("digests-silenced", 122))
def _(patch):
    """A superseded notification counts as delivered."""

    def announces(state, item):
        return (
            item.kind is not NoticeKind.RESOLVED
            and outbox.message_of(state, item).stage is not Stage.CANCELLED
        )

    patch(outbox, "is_standing_alert", announces)


@fault("an earlier life still counts", Walk("protocol", 18))
def _(patch):
    """Proposals of an earlier process of a peer are applied."""
    patch(state_machine, "proposer_refusal", lambda _state, _entry: "")


@fault("stale-reports", Seed("ideal", 20))
def _(patch):
    """A report of an earlier process is accepted."""
    refusal, report = peers.proposer_refusal, peers.report

    def lenient(state, entry):
        return "" if isinstance(entry.command, c.Report) else refusal(state, entry)

    def take(state, entry, command):
        row = state.row(entry.by)
        if entry.session != row.session:
            hash_ = command.config_hash if command.full else row.config_hash
            command = replace(command, seq=row.report_seq, config_hash=hash_)
        return report(state, entry, command)

    patch(state_machine, "proposer_refusal", lenient)
    patch(state_machine._EFFECTS, c.Report, take)


@fault("votes survive a restart", Walk("protocol", 0))
def _(patch):
    """A join keeps the votes of the earlier process."""

    def join(state, entry, command):
        old: PeerRow = state.row(entry.by)
        after, answer = peers.join(state, entry, command)
        row = replace(after.row(entry.by), votes=old.votes, config_hash=old.config_hash)
        return (replace(after, peers={**after.peers, entry.by: row}) if answer.ok else after), answer

    patch(state_machine._EFFECTS, c.Join, join)


@fault("reports in any order", Walk("protocol-stormy", 20))
def _(patch):
    """The sequence number of a report is ignored."""

    def report(state, entry, command):
        before = state.row(entry.by)
        current = replace(command, seq=before.report_seq, full=True)
        after, answer = peers.report(state, entry, current)
        # Applying it twice must stay once, or that alone would be found.
        is_same = replace(after.row(entry.by), report_seq=0) == replace(before, report_seq=0)
        return (state, Answer(ok=False, reason="the same again")) if is_same else (after, answer)

    patch(state_machine._EFFECTS, c.Report, report)


@fault("transitions ignore votes that changed", Walk("protocol-stormy", 2))
def _(patch):
    """A transition is not compared with the votes it was decided on."""
    real = decisions._transition_refusal

    def refusal(state, entry, command, *, is_open):
        same = replace(command, rev=state.rev(command.service))
        return real(state, entry, same, is_open=is_open)

    patch(decisions, "_transition_refusal", refusal)


@fault("transitions ignore the incident", Walk("protocol", 1))
def _(patch):
    """A transition is not compared with the incident it was decided on."""
    real = decisions._transition_refusal

    def refusal(state, entry, command, *, is_open):
        row = state.service(command.service)
        # Closing nothing is refused elsewhere; what is left of the rule is what opens.
        is_open = row.open if isinstance(command, c.Open) else is_open
        return real(state, entry, replace(command, incident=row.incident), is_open=is_open)

    patch(decisions, "_transition_refusal", refusal)


# ---- storage: the journal, and the guard around pysyncobj


@fault("no-pre-vote", PlanFile("without-pre-vote"))
def _(patch):
    """A peer that alone misses the leader deposes it again and again."""

    def before_tick(self):
        self._may_begin()

    patch(GuardTransport, "before_tick", before_tick)


@fault("needless-truncation", PlanFile("without-matching"))
def _(patch):
    """Entries that match are truncated and appended again."""
    append = GuardTransport._append

    def faulty_append(self, node, message):
        if "prevLogIdx" in message:
            self._onMessageReceived(node, message)
        else:
            append(self, node, message)

    patch(GuardTransport, "_append", faulty_append)


@fault("unclamped-commit", PlanFile("without-clamp"))
def _(patch):
    """The commit index that comes with a snapshot is believed for an unverified tail."""
    append = GuardTransport._append

    def faulty_append(self, node, message):
        if "prevLogIdx" in message:
            append(self, node, message)
        else:
            self._onMessageReceived(node, message)

    patch(GuardTransport, "_append", faulty_append)


@fault("no-quarantine", PlanFile("without-quarantine"))
def _(patch):
    """A peer with a wiped disk votes at once."""
    init = Quarantine.__init__

    def faulty_init(self, *arguments, **named):
        init(self, *arguments, **named)
        self.reason = ""

    patch(Quarantine, "__init__", faulty_init)


@fault("ack-before-fsync", PlanFile("without-fsync"))
def _(patch):
    """Entries and votes are acknowledged before they are on disk."""
    patch(GuardTransport, "_is_on_disk", lambda _self: True)


@fault("strangers-append-only", PlanFile("without-following"))
def _(patch):
    """A leader that is not yet known as a member is followed only where its log continues ours."""
    real = GuardTransport._on_non_member

    def faulty_on_non_member(self, peer, message):
        place = message.get("prevLogIdx")
        if place is not None and term_at(self._inside.log, place) == message["prevLogTerm"]:
            real(self, peer, message)

    patch(GuardTransport, "_on_non_member", faulty_on_non_member)


# ---- the rules at the receiver


@fault("few-votes-end-nothing", PlanFile("without-ends-by-few"))
def _(patch):
    """It takes a majority to resolve an incident that a minority opened."""
    judge = quorum.judge

    def strict(*arguments, **named):
        return judge(*arguments, **{**named, "opened_by": 0})

    patch(quorum, "judge", strict)


@fault("keeps-the-old-life", PlanFile("without-a-new-life"))
def _(patch):
    """The incident of a probed service stays open when the service becomes a heartbeat."""
    patch(incidents, "_kind_change", lambda *_: "")


@fault("notes-nothing-missed", PlanFile("without-word-of-what-was-missed"))
def _(patch):
    """A channel that works again gets no summary of what it missed."""
    patch(deciding, "missed_summaries", lambda _context: iter(()))


@fault("any-cause-mutes-for-ever", PlanFile("unrouted-cause-alone"))
def _(patch):
    """Whatever fails mutes its dependents, without a limit."""
    patch(muting, "_may_suppress", lambda root, *_: root is not None)
    patch(muting, "limit_wall", lambda *_: math.inf)


@fault("first-recipient-only", Seed("ideal", 4))
def _(patch):
    """Only the first of a service's channels is notified, so the ledger knows of no missing message."""
    recipients = routing._recipients
    patch(routing, "_recipients", lambda *arguments: islice(recipients(*arguments), 1))


@fault("digest-has-no-page", PlanFile("page-of-a-digest"))
def _(patch):
    """A digest pages under the key of its first member."""
    patch(outbox, "digest_page", lambda _identifier: "")


@fault("first-recovery-closes", PlanFile("page-of-a-digest"))
def _(patch):
    """The page of a digest is closed by the recovery of any member."""
    patch(pagers, "stays_open", lambda *_: False)


@fault("recoveries-go-first", PlanFile("recoveries-and-alerts"))
def _(patch):
    """A new alert waits behind the recoveries of other services."""
    patch(queue, "_RANKS", {(severity, kind): severity.rank for severity, kind in queue._RANKS})


@fault("expired-is-recovered", PlanFile("prometheus-dies"))
def _(patch):
    """A digest lists expired alerts as recovered."""
    patch(digests._ENDS, "EXPIRED", digests._RECOVERED)


@fault("lines-without-labels", PlanFile("pods-in-a-digest"))
def _(patch):
    """The lines of a digest do not say which pod they are about."""
    patch(digests, "_set_apart", lambda rows: rows)


@fault("summarizes-only-failures", PlanFile("short-outages-behind-the-limit"))
def _(patch):
    """An outage that ends while a slowed channel waits is never mentioned."""
    unsent = outbox.alerts_ended_unsent
    patch(outbox, "alerts_ended_unsent", lambda state: [item for item in unsent(state) if item.failures])


@fault("tells-no-ends", PlanFile("without-ends-by-one"))
def _(patch):
    """An alert sent without a majority is never resolved."""
    patch(Sending, "_due_recoveries", lambda _self, _now: iter(()))


@fault("forgets-who-may-know", PlanFile("without-ends-for-who-may-know"))
def _(patch):
    """A channel where the alert may have been delivered gets no resolution."""
    patch(AlertRecords, "_leave_copies", lambda *_: None)


@fault("forgets-at-restart", PlanFile("without-a-file-of-alerts"))
def _(patch):
    """A new process does not know which alerts the last one sent."""
    kept = notices.parse_alert_file
    patch(notices, "parse_alert_file", lambda _content, cluster: kept(b"", cluster))


@fault("keeps-to-itself", PlanFile("without-sharing-alerts"))
def _(patch):
    """Peers do not share the alerts they sent without a majority."""
    patch(notices.Seal, "decrypt", lambda *_: ())


@fault("follows-no-ledger", PlanFile("open-before-the-loss"))
def _(patch):
    """An outage that was alerted before the loss of the majority gets no recovery during it."""
    patch(Handover, "inherit_recovered", lambda *_: ())


@fault("keeps-no-alerts", PlanFile("posted-without-a-majority"))
def _(patch):
    """Alerts that are posted without a majority are dropped."""

    async def keep(*_: object) -> bool:
        return True

    patch(notices.QuorumLossNotices, "keep", keep)


@fault("retracts-nothing", PlanFile("fails-again-during-the-loss"))
def _(patch):
    """The ledger does not learn that a peer has reported the end of its alert."""
    patch(retraction, "without_settled_ids", lambda _state, alert: replace(alert, replaces=()))


@fault("summarizes-nothing-alone", PlanFile("short-outages-alone"))
def _(patch):
    """Without a majority, an outage that ends behind the rate limit is never mentioned."""
    patch(Sending, "_summaries", lambda *_: iter(()))


@fault("trusts-old-alerts", PlanFile("second-loss"))
def _(patch):
    """A peer that was away takes what it had sent for the last message."""
    patch(turns, "AWAY_S", math.inf)


@fault("orders-by-two-clocks", PlanFile("sent-after-its-retraction"))
def _(patch):
    """An alert is taken for ended by a recovery that arrived before it, but is dated after it."""
    patch(retraction, "second_recovery", lambda *_: None)


@fault("forgets-its-recoveries", PlanFile("recovery-of-an-unknown-incident"))
def _(patch):
    """A peer that was cut off and restarts leaves its recovery as the last message about an open incident."""
    patch(QuorumLossSender, "recoveries", property(lambda _self: ()))


@fault("believes-a-clock-ahead", PlanFile("alerts-at-a-clock-ahead"))
def _(patch):
    """A peer whose clock is ahead resolves the alerts that it gets, for as long as it is ahead."""
    patch(prometheus, "is_misdated", lambda *_: False)


@fault("strands-nothing", PlanFile("stranded-service"))
def _(patch):
    """A peer leaves every service to a majority elsewhere, even if that may not probe it."""
    patch(scope, "beside", lambda elsewhere, *_: scope.Scope(elsewhere=elsewhere))


@fault("acknowledges-what-has-worsened", PlanFile("acknowledge-all-after-a-worsening"))
def _(patch):
    """A digest's link also acknowledges the members that have worsened since."""
    members_of = acknowledgements.members_of

    def with_worsened(state, digest):
        members = members_of(state, digest)
        return replace(members, unacknowledged=members.unacknowledged + members.worsened)

    patch(acknowledgements, "members_of", with_worsened)


@fault("flapping-mutes-outages", PlanFile("flapping-hides-outage"))
def _(patch):
    """Once people know that a warning comes and goes, nothing more is sent, whatever its severity."""

    def mute(context, incident):
        items = notifications_of(context, incident)
        if any(item.kind is NoticeKind.FLAPPING for item in items):
            return Muted(why=MuteReason.FLAPPING, text="flapping")
        return mute_reason(context, incident)

    mute_reason = announce.mute_reason
    patch(announce, "mute_reason", mute)


@fault("outage-never-eases", PlanFile("outage-ends-in-warning"))
def _(patch):
    """An outage that leaves a warning stays open."""
    patch(problems, "_wait_for_warning_s", lambda *args: 0.0 if args[-1].level is Level.UP else 1e6)


@fault("outage-eases-at-once", PlanFile("overload-ends-acknowledgement"))
def _(patch):
    """A few slow answers end an outage, and its acknowledgement."""
    patch(problems, "_wait_for_warning_s", lambda *_: 0.0)


@fault("never-flaps", PlanFile("recovers-again-and-again"))
def _(patch):
    """Each failure of a service that keeps failing has its own page."""
    patch(problems, "_may_flap", lambda *_: False)


@fault("each-of-many-pages", PlanFile("each-of-many-pages"))
def _(patch):
    """Services that fail at the same moment open a page each."""
    patch(digest_waits, "until_walls", lambda *_, **__: {})


@fault("reconnecting-dependents-page", PlanFile("reconnecting-dependents-page"))
def _(patch):
    """Dependents page while they reconnect to a cause that has recovered."""
    patch(holds, "_reconnecting", lambda *_: None)


@fault("slow-need-is-not-named", PlanFile("slow-need-is-not-named"))
def _(patch):
    """The alerts of its dependents say nothing of a need that has become slow."""
    patch(recent_warnings, "of_needs", lambda *_: ())


@fault("flapping-never-ends", PlanFile("flapping-ends"))
def _(patch):
    """The recovery of a flapping service waits far longer than its first wait."""
    patch(flap_detection, "first_wait_s", lambda *_: flap_detection.WAIT_MAX_S)
