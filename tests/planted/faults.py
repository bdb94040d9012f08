"""The planted faults: small wrong changes of the product, each with the runs that must find it.

The docstring of a fault says what the product does with the fault in place. README.md says how to add one.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from functools import partial
from itertools import chain, islice
from typing import Final

from msgspec.structs import replace
from planted.planting import Fault, Finder, PlanFile, Scenario, Seed, UnitTest, Walk

from watchtower import clock
from watchtower.cluster.lease import Lease
from watchtower.cluster.raft import adapter
from watchtower.cluster.raft.guard import GuardTransport, Quarantine, term_at
from watchtower.config import providers
from watchtower.core import arming, rollout
from watchtower.core import commands as c
from watchtower.core import decide as deciding
from watchtower.core import view as views
from watchtower.core.alerting import (
    active_hours,
    announce,
    assignment,
    context,
    delivery,
    digest_waits,
    groups,
    holds,
    incidents,
    inhibition,
    muting,
    problems,
    queue,
    restored,
    routing,
)
from watchtower.core.alerting import digests as digest_rules
from watchtower.core.alerting import flapping as flap_detection
from watchtower.core.alerting import pagers as pager_rules
from watchtower.core.commands import Answer, ClaimLease, Release
from watchtower.core.ledger import acknowledgements, decisions, outbox, pagers, peers, pruning, state_machine
from watchtower.core.ledger import digests as ledger_digests
from watchtower.core.ledger import incidents as ledger_incidents
from watchtower.core.model import (
    Arrival,
    Level,
    Muted,
    MuteReason,
    NoticeKind,
    Opinion,
    Outcome,
    PeerRow,
    Stage,
    State,
)
from watchtower.core.model import Lease as LeaseRow
from watchtower.core.quorum_loss import flapping, handover, pending, retraction, scope, turns, unconfirmed
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.handover import Handover
from watchtower.core.quorum_loss.incidents import LedgerAlerts
from watchtower.core.quorum_loss.peer_answers import PeerAnswers
from watchtower.core.quorum_loss.placement import AdoptedVotes
from watchtower.core.quorum_loss.records import AlertRecords
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.quorum_loss.sending import Sending
from watchtower.core.records import prometheus
from watchtower.core.rules import placement
from watchtower.core.settings import Channel, Settings
from watchtower.core.status import Content
from watchtower.core.verdicts import evaluate, heartbeats, other_configs, quorum, selfcheck, unknown
from watchtower.core.versions import (
    PAGE_OPENERS_SINCE,
)
from watchtower.notify import claims, digests, facts, recent_warnings, render, urgency, watchdog, wording
from watchtower.notify.claims import Claims, Found, Timers, Trace
from watchtower.notify.dispatcher import Dispatcher
from watchtower.notify.recorder import Ending
from watchtower.peer import quorum_loss as notices
from watchtower.peer import reporting
from watchtower.peer.reloading import Reloader
from watchtower.probes import proof, votes
from watchtower.probes.others import Others
from watchtower.probes.related import DependencyProbes
from watchtower.probes.track import Track
from watchtower.web.api import health
from watchtower.web.api import heartbeat as ping_api
from watchtower.web.api import status as status_api
from watchtower.web.api.heartbeat_refused import RefusedPings

FAULTS: Final[dict[str, Fault]] = {}


def fault(name: str, *found_by: Finder) -> Callable:
    """Add the decorated function to FAULTS."""

    def add(apply: Callable) -> None:
        assert name not in FAULTS, name
        FAULTS[name] = Fault(name, found_by, apply)

    return add


# ---- the lease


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


# ---- claims and sending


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


@fault("no-reconcile", Seed("ideal", 61))
def _(patch):
    """What may have been delivered is sent again without searching the channel."""

    async def faulty_search(self, order):
        self._claims.end_search(order, Found(trace=Trace.UNKNOWN))
        self._changed.set()

    patch(Dispatcher, "_search", faulty_search)


@fault("retry-after-kept", Seed("ideal", 68))
def _(patch):
    """The Retry-After of a channel is not replicated."""
    recorded, learned = outbox._recorded, outbox._with_channel

    def faulty_recorded(state, item, entry, command):
        return recorded(state, item, entry, replace(command, retry_after_s=0.0))

    def faulty_with_channel(state, item, command):
        return learned(state, item, replace(command, retry_after_s=0.0))

    patch(outbox, "_recorded", faulty_recorded)
    patch(outbox, "_with_channel", faulty_with_channel)


@fault("senders do not hear of silences", Walk("digests", 63))
def _(patch):
    """A sender does not check silences again."""
    real = muting.unwanted

    def faulty_unwanted(state, settings, item, now_wall, _active=None):
        if item.kind is NoticeKind.DIGEST:
            return "" if outbox.worth_sending(state, item) else "nothing left"
        return real(State(incidents=state.incidents), settings, item, now_wall)

    patch(muting, "unwanted", faulty_unwanted)


# ---- the outbox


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
    real = outbox._not_accepted

    def faulty_not_accepted(item, outcome):
        settled = real(item, outcome)
        return replace(settled, arrival=Arrival.NO) if settled.stage is Stage.PENDING else settled

    patch(outbox, "_not_accepted", faulty_not_accepted)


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

    patch(outbox, "has_left", has_left)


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

    patch(outbox, "announces", announces)


# ---- digests


@fault("digests tell what is silenced", Walk("digests", 122))
def _(patch):
    """A digest is sent with members that are silenced."""
    real = muting._unwanted_digest

    def faulty_unwanted_digest(*arguments):
        found = real(*arguments)
        return "" if found.startswith("part of it") else found

    patch(muting, "_unwanted_digest", faulty_unwanted_digest)


@fault("digests overtake", Walk("digests-bad-channel", 282))
def _(patch):
    """A digest takes a notification that waits behind one that is being sent."""
    patch(ledger_digests, "_in_order", lambda _state, _members: True)

    def joining(_context: object, _channel: object, items):
        return [item for item in items if outbox.is_waiting(item) and item.kind.is_of_incident]

    patch(digest_rules, "_joinable", joining)


@fault("digests are overtaken", Walk("digests-bad-channel", 9))
def _(patch):
    """The members of a digest do not hold back later notifications."""
    patch(outbox, "unfinished", State.queued)


@fault("closing does not look into digests", Walk("digests-stormy", 7))
def _(patch):
    """An incident that was notified in a digest counts as not notified."""
    real = outbox.has_left

    def has_left(state, item):
        return item.stage is not Stage.DIGESTED and real(state, item)

    patch(outbox, "has_left", has_left)


@fault("joining a digest that has left", Walk("digests", 48))
def _(patch):
    """A notification joins a digest that is being sent."""

    def refusal(state, command, known, members):
        return digest_refusal(state, command, known and replace(known, stage=Stage.PENDING), members)

    digest_refusal = ledger_digests._refusal
    patch(ledger_digests, "_refusal", refusal)


@fault("told by itself and in a digest", Walk("digests", 15))
def _(patch):
    """A notification that is being sent joins a digest too."""
    patch(
        ledger_digests,
        "_may_join",
        lambda item, channel: item.kind.is_of_incident and item.channel == channel,
    )

    def joining(_context: object, _channel: object, items):
        return [item for item in items if item.kind.is_of_incident]

    patch(digest_rules, "_joinable", joining)


# ---- reports, votes and verdicts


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


@fault("ineligible-counted", Seed("ideal", 9))
def _(patch):
    """Votes of peers count that are not reporting, are leaving or run another configuration."""

    def ineligible(state, peer, _view, _now):
        return None if state.row(peer).session else quorum.Ineligible.NOT_JOINED

    patch(quorum, "ineligible", ineligible)


@fault("needs-a-vote-for-up", PlanFile("without-an-up-vote"))
def _(patch):
    """What a minority sees down is notified only if another peer sees it up."""
    level_of = quorum._level

    def strict(counts, q, *, is_old):
        return level_of(counts, q, is_old=is_old and counts[Opinion.UP] > 0)

    patch(quorum, "_level", strict)


@fault("mild-on-few-votes", PlanFile("without-full-severity"))
def _(patch):
    """What no peer sees up has the severity of a partial outage."""

    def mild(context_, subject, level):
        return context.severity(subject, level, context_.settings)

    patch(context, "severity_now", mild)


@fault("few-votes-end-nothing", PlanFile("without-ends-by-few"))
def _(patch):
    """It takes a majority to resolve an incident that a minority opened."""
    judge = quorum.judge

    def strict(*arguments, **named):
        return judge(*arguments, **{**named, "opened_by": 0})

    patch(quorum, "judge", strict)


@fault("heeds-the-witness", PlanFile("without-overruling-the-witness"))
def _(patch):
    """A witness, which probes nothing, counts as contradicting a peer that sees an outage."""
    compare = Others.compare

    def by_all(self, track):
        service = track.service
        track.service = replace(service, voters=self._settings.cluster.peer_names)
        compare(self, track)
        track.service = service

    patch(Others, "compare", by_all)


@fault("late-peer-is-partial", Scenario("verdicts/one_peer_sees_the_recovery_late"))
def _(patch):
    """A vote that is left over from an outage makes the service partial at once."""
    patch(evaluate, "_minority_wall", lambda *_: 0.0)


@fault("stale-vote-is-a-failure", Scenario("verdicts/one_peer_probes_again_much_later"))
def _(patch):
    """A vote from before the recovery counts although its peer has not probed since."""
    patch(evaluate, "probed_within_s", lambda _service: 0.0)


@fault("old-report-is-a-recovery", Scenario("peers/dead_peer_loses_a_down_vote"))
def _(patch):
    """The last report of a dead peer resolves its incident when a down vote is lost."""
    patch(evaluate, "_has_reported_since_failing", lambda *_: True)


@fault("counts-no-crashes", Scenario("peers/peer_crashes_again_and_again"))
def _(patch):
    """A peer in a crash loop counts as healthy."""
    patch(evaluate, "_crash_loop_reason", lambda *_: "")


# ---- configurations that differ or change


@fault("one-file-counts", PlanFile("without-counting-other-files"))
def _(patch):
    """The votes of a peer with another file are ignored."""
    patch(quorum, "runs_another_file", lambda *_: False)


@fault("waits-for-agreement", Scenario("delivery/three_files_and_a_dead_alerter"))
def _(patch):
    """With three different files nothing is decided."""
    patch(deciding, "_is_in_force_somewhere", lambda _context: True)


@fault("waits-for-the-old-file", Scenario("delivery/alerter_dies_during_a_reload"))
def _(patch):
    """Peers with a new configuration leave the lease to a dead peer with the old one."""

    def can_decide(context_):
        own = context_.settings.reported_hash(context_.state.gate)
        return context_.state.config.hash in ("", own) or not deciding._is_in_force_somewhere(context_)

    patch(deciding, "_can_decide", can_decide)
    patch(deciding, "_has_missed_lease", lambda *_: False)


@fault(
    "waits-for-the-dead",
    Scenario("delivery/three_files_and_a_dead_alerter"),
    Scenario("peers/witness_takes_over_during_a_reload"),
)
def _(patch):
    """A peer that has let the lease stay free is waited for until its report is old."""
    patch(deciding, "_has_missed_lease", lambda *_: False)


@fault("ends-by-own-file", PlanFile("without-waiting-for-agreement"))
def _(patch):
    """Incidents of services that are not in the alerter's file end, whatever the others run."""
    transitions = deciding.transitions
    patch(deciding, "transitions", lambda context_: chain(transitions(context_), deciding.orphans(context_)))


@fault("new-hash-at-once", PlanFile("without-the-old-hash"))
def _(patch):
    """An upgraded peer reports a configuration hash that older peers do not know."""
    patch(Settings, "reported_hash", lambda self, _gate: self.config_hash)


@fault("hides-other-files", PlanFile("without-word-of-other-files"))
def _(patch):
    """No notification says that a peer runs another file."""
    patch(evaluate, "_other_config_reason", lambda *_: "")


@fault("keeps-the-old-life", PlanFile("without-a-new-life"), Scenario("verdicts/heartbeat_instead_of_probe"))
def _(patch):
    """The incident of a probed service stays open when the service becomes a heartbeat."""
    patch(incidents, "_kind_change", lambda *_: "")


@fault("keeps-old-beats", Scenario("verdicts/probe_instead_of_heartbeat"))
def _(patch):
    """A service that becomes a heartbeat again is judged by its ping of long ago."""
    patch(arming, "is_needed", lambda context_, name: name in context_.state.heartbeats)


@fault("resumes-disarmed", Scenario("verdicts/heartbeat_is_resumed"))
def _(patch):
    """Pausing deletes a job's pings, so that nothing is due after it is resumed."""
    real = arming.is_needed
    patch(arming, "is_needed", lambda one, name: name not in one.settings.paused and real(one, name))


@fault("renames-disarmed", Scenario("verdicts/heartbeat_is_renamed"))
def _(patch):
    """A renamed heartbeat begins without pings."""
    patch(arming, "_renamed", lambda _context: {})


@fault("forgets-early-pings", Scenario("verdicts/heartbeat_pings_during_a_rollout"))
def _(patch):
    """The alerter deletes the pings of jobs that only a newer file names."""
    patch(arming, "is_needed", lambda one, name: name in one.settings.heartbeats)


@fault("no-first-deadline", Scenario("verdicts/heartbeat_never_pings"))
def _(patch):
    """A job that never pings is never reported."""
    patch(evaluate, "judge_first_ping", lambda *_: heartbeats.NEVER_PINGED)


@fault("restart-excuses-a-job", Scenario("verdicts/heartbeat_stays_missing_through_restarts"))
def _(patch):
    """A deadline that a job has missed is forgotten after the next gap."""
    patch(evaluate, "is_known_missing", lambda *_: False)


@fault("failure-is-success", UnitTest("contract.web.test_heartbeat", "test_a_query_can_report_a_failure"))
def _(patch):
    """Only `status=down` reports a failure."""
    patch(ping_api, "_FAILURES", {"status": ("down",)})


@fault(
    "unknown-without-cause",
    UnitTest(
        "unit.core.verdicts.test_unknown", "test_services_are_named_together_with_what_their_probes_say"
    ),
)
def _(patch):
    """The alert about unknown services only counts votes."""
    patch(unknown, "_cause", lambda _service, verdict, *_: verdict.reason)


@fault("unknown-joins-silently", Scenario("verdicts/unknown_services_take_turns"))
def _(patch):
    """Only a higher number of unknown services is notified."""
    patch(unknown, "_has_grown", lambda current, notified: current.count > notified.count)


@fault(
    "new-job-holds-page",
    UnitTest(
        "unit.core.verdicts.test_unknown", "test_a_job_that_never_pinged_keeps_no_critical_incident_open"
    ),
)
def _(patch):
    """A job that never pinged keeps the page about an outage of the monitoring open."""
    patch(unknown, "_needs_incident", lambda overdue, *_: any(overdue))


@fault("restart-resolves-unknown", Scenario("verdicts/unknown_services_take_turns"))
def _(patch):
    """A restart resolves the incident about services that are still unknown."""
    patch(unknown, "_has_forgotten", lambda *_: False)


@fault("new-job-hides-peer", Scenario("verdicts/new_job_hides_no_unhealthy_peer"))
def _(patch):
    """An unhealthy single peer is not notified while a warning of the cluster is open."""
    patch(unknown, "has_become_unhealthy", lambda *_: False)


@fault("restore-waits-for-ever", Scenario("delivery/restored_missing_heartbeat"))
def _(patch):
    """After a restore, the wait for a ping or a resend has no limit."""
    patch(restored, "WAIT_S", 1e9)


@fault("restore-trusts-alerts", Scenario("delivery/restored_outages"))
def _(patch):
    """After a restore, the alerts in the backup count as the last messages."""
    patch(restored, "outdated", lambda *_: set())


@fault("forgets-old-channels", Scenario("channels/channel_is_renamed"))
def _(patch):
    """A channel that replaces another is not notified of open incidents."""
    patch(announce, "_is_on_removed_channel", lambda *_: False)
    patch(announce, "_sent_without", lambda *_: None)


@fault("one-channel-is-enough", Scenario("channels/broken_channel_is_replaced"))
def _(patch):
    """A channel whose command was lost gets no alert if another one has it."""
    patch(announce, "_sent_without", lambda *_: None)


@fault("has-no-successors", Scenario("channels/channel_is_renamed_as_it_ends"))
def _(patch):
    """A resolution goes only to a channel that was removed from the file."""
    patch(deciding, "successors", lambda _context: iter(()))


# ---- failing channels


@fault("stops-at-ceiling", PlanFile("without-slowing-down"))
def _(patch):
    """A channel that has reached its hourly limit gets nothing more."""
    state_of = delivery.channel_state

    def stopped(channel, *arguments, **named):
        hard = replace(channel, rate=replace(channel.rate, is_hard=True)) if channel else None
        return state_of(hard, *arguments, **named)

    patch(delivery, "channel_state", stopped)
    patch(claims, "channel_state", stopped)


@fault("looks-well", PlanFile("without-being-loud"))
def _(patch):
    """Nothing shows that no channel can be reached."""
    for module in (selfcheck, watchdog, status_api, health):
        patch(module, "nobody_reached", lambda _snap: "")


@fault(
    "sees-no-cut", PlanFile("without-word-of-a-cut"), Scenario("channels/short_outages_and_a_dead_channel")
)
def _(patch):
    """An unreachable channel opens no incident while outages are short."""
    patch(selfcheck, "_unreachable_since", lambda *_: None)


@fault(
    "notes-nothing-missed",
    PlanFile("without-word-of-what-was-missed"),
    Scenario("channels/short_outage_while_its_channel_is_away"),
)
def _(patch):
    """A channel that works again gets no summary of what it missed."""
    patch(deciding, "missed_summaries", lambda _context: iter(()))


@fault("notifies-the-switch", Scenario("channels/broken_channel_and_a_dead_mans_switch"))
def _(patch):
    """A broken channel is reported to a dead man's switch."""
    patch(selfcheck, "read_by_people", lambda settings: tuple(settings.alert_channels))


@fault("notifies-the-broken", Scenario("channels/next_channel_turns_out_to_be_broken"))
def _(patch):
    """A broken channel is reported to another broken one."""
    patch(selfcheck, "broken_channels", lambda *_: ())


@fault("has-one-fallback", Scenario("channels/fallback_of_a_fallback"))
def _(patch):
    """The fallback of a fallback is not used."""
    may_fall_back = assignment._may_fall_back

    def once(state, item):
        return not item.notice.instead_of and bool(may_fall_back(state, item))

    patch(assignment, "_may_fall_back", once)


@fault("gathers-no-more", Scenario("channels/dead_channel_leaves_room"))
def _(patch):
    """Notifications for a dead channel are not grouped and fill the outbox."""
    patch(digest_rules, "_without_first", lambda _joining, _count: [])


# ---- muting and escalation


@fault("believes-unheard-causes", Scenario("dependencies/a_cause_nobody_could_be_told_of"))
def _(patch):
    """A cause that could not be notified mutes its dependents."""
    patch(delivery, "unknown", lambda *_: frozenset())


@fault("any-cause-mutes-for-ever", PlanFile("unrouted-cause-alone"))
def _(patch):
    """Whatever fails mutes its dependents, without a limit."""
    patch(muting, "_may_suppress", lambda root, *_: root is not None)
    patch(muting, "limit_wall", lambda *_: math.inf)


@fault("believes-causes-of-no-route", Scenario("dependencies/a_cause_nobody_hears_hides_nothing"))
def _(patch):
    """A cause without a route mutes its dependents."""
    is_heard = muting._may_suppress

    def is_any(root, *arguments):
        return bool(is_heard(replace(root, muted=None) if root else None, *arguments))

    patch(muting, "_may_suppress", is_any)


@fault("pages-before-the-cause", PlanFile("dependent-before-cause"))
def _(patch):
    """A dependent does not wait for a need that is being confirmed."""
    patch(holds, "_is_being_confirmed", lambda *_: False)


@fault("pages-after-the-cause", PlanFile("dependent-after-cause"))
def _(patch):
    """A dependent has 5 s to recover after its cause, however long its probes take."""
    patch(holds, "_after_cause_s", lambda *_: 5.0)
    patch(holds, "_reconnecting", lambda *_: None)


@fault(
    "trusts-outdated-votes",
    UnitTest(
        "unit.probes.test_related", "test_failing_and_hanging_dependents_are_awaited_after_a_late_answer"
    ),
)
def _(patch):
    """The recovery of a need does not make the votes on its dependents suspect."""
    patch(DependencyProbes, "_probe_dependents", lambda *_: None)


@fault(
    "hides-outstanding-probes",
    UnitTest("unit.probes.test_votes", "test_a_need_is_suspect_while_its_probe_is_outstanding"),
)
def _(patch):
    """A need that is always slow looks healthy until its probe times out."""
    patch(Track, "show_awaited", lambda *_: None)


@fault(
    "pages-before-the-cause-alone",
    UnitTest("simulation.test_causes", "test_the_last_peer_waits_for_the_cause"),
)
def _(patch):
    """Without a majority, a dependent does not wait for a need that is being confirmed."""
    patch(votes.Vantage, "_is_suspect", lambda *_: False)


@fault(
    "closed-without-a-network",
    UnitTest("simulation.test_closed_service", "test_peers_without_a_network_do_not_resolve_its_incident"),
)
def _(patch):
    """A peer without a network votes that an exposed service is closed again."""
    patch(votes.Vantage, "_discount_absence", lambda _self, result, *_: (result, False))


@fault("worsens-before-the-cause", Scenario("dependencies/worse_before_its_cause"))
def _(patch):
    """A dependent that gets worse does not wait for its cause."""
    patch(holds, "_may_hold_worsening", lambda *_: False)


@fault("forgets-held-outages", Scenario("dependencies/ends_while_waiting_for_its_cause"))
def _(patch):
    """An outage that ends while it waits for a cause is never mentioned."""
    patch(holds, "is_prolonged", lambda *_: False)


@fault("lets-causes-wait", Scenario("dependencies/cause_waits_in_a_group"))
def _(patch):
    """A cause waits for its group although it mutes a page."""
    patch(groups, "waiting_cause", lambda *_: None)


@fault("inhibits-by-one-vote", Scenario("muting/one_vote_inhibits_no_outage"))
def _(patch):
    """A partial outage inhibits a confirmed one."""
    patch(inhibition, "_names_partial", lambda *_: True)


@fault("flaps-for-ever", Scenario("flapping/flapping_settles_down"))
def _(patch):
    """A service that flapped and then stays down still counts as flapping."""
    patch(flap_detection, "_is_lasting_outage", lambda *_: False)


@fault(
    "calls-before-it-looks",
    PlanFile("without-looking-first"),
    Scenario("escalation/escalation_waits_for_the_first_look"),
)
def _(patch):
    """After a restart of all peers, incidents escalate before the first probe."""
    patch(announce, "is_supported", lambda *_: True)


@fault("limit-runs-in-maintenance", PlanFile("cause-in-maintenance"), PlanFile("cause-silenced"))
def _(patch):
    """Dependents page after the limit although their cause is in maintenance or silenced."""
    patch(muting, "_by_planned_work", lambda *_: None)


@fault("pause-counts", Scenario("dependencies/limit_pauses_during_a_silence"))
def _(patch):
    """The time for which a cause was silenced counts towards the limit."""
    patch(ledger_incidents, "paused_s", lambda *_: 0.0)


@fault("acknowledges-no-dependents", PlanFile("cause-acknowledged"))
def _(patch):
    """Dependents page after the limit although their cause is acknowledged."""
    patch(muting, "_by_acknowledgement", lambda *_: None)


@fault("first-recipient-only", Seed("ideal", 4))
def _(patch):
    """Only the first of a service's channels is notified, so the ledger knows of no missing message."""
    recipients = routing._recipients
    patch(routing, "_recipients", lambda *arguments: islice(recipients(*arguments), 1))


# ---- groups and inhibition


@fault("groups-do-not-wait", PlanFile("groups-and-inhibitions"))
def _(patch):
    """What is held for a group is due at once."""
    patch(groups, "due_wall", lambda *_: 0.0)


@fault("inhibits-nothing", PlanFile("groups-and-inhibitions"))
def _(patch):
    """A target is sent while its source fires."""
    patch(muting, "inhibited", lambda *_: None)


@fault("first-end-resolves-the-group", PlanFile("groups-and-inhibitions"))
def _(patch):
    """Alertmanager's JSON has only the alerts that have changed."""
    patch(groups, "still_firing", lambda *_: [])


# ---- pages, and what digests say


@fault("digest-has-no-page", PlanFile("page-of-a-digest"))
def _(patch):
    """A digest pages under the key of its first member."""
    patch(digest_rules, "DIGEST_PAGES_SINCE", math.inf)


_extra_pages = partial(UnitTest, "unit.core.alerting.test_extra_pages")


@fault("worse-joins-the-page", PlanFile("worse-and-escalated"))
def _(patch):
    """An incident that gets more severe only updates its page."""
    occasion = pager_rules._occasion
    patch(pager_rules, "_occasion", lambda new, earlier: occasion(new, earlier) * new.kind.is_follow_up)
    patch(pager_rules, "_page_beside_others", lambda *_: "")


@fault("step-joins-the-page", PlanFile("worse-and-escalated"))
def _(patch):
    """An escalation step only updates the page."""
    occasion = pager_rules._occasion
    patch(pager_rules, "_occasion", lambda new, earlier: occasion(new, earlier) * (not new.kind.is_follow_up))


@fault("teams-share-a-key", _extra_pages("test_a_fallback_of_the_same_account_is_woken"))
def _(patch):
    """A second team of the same account gets the key of the first."""
    patch(pager_rules, "_may_share_account", lambda *_: False)


@fault("extra-pages-stay-open", _extra_pages("test_each_severity_wakes_once"))
def _(patch):
    """A recovery closes only the first page."""
    patch(pagers, "extra_to_close", lambda *_: [])


@fault("closes-one-page-alone", _extra_pages("test_a_peer_without_a_majority_knows_every_page"))
def _(patch):
    """A peer without a majority closes only the first page."""
    unended = LedgerAlerts.unended
    patch(
        LedgerAlerts,
        "unended",
        lambda self: (one for one in unended(self) if not outbox.is_extra_page(one[1])),
    )


@fault(
    "recovery-waits-for-itself", _extra_pages("test_another_peer_can_take_over_the_recovery_of_an_extra_page")
)
def _(patch):
    """The claimed recovery of an extra page counts as an alert that may open it, and is never taken over."""
    patch(
        queue,
        "_blocked_recoveries",
        lambda _, queued: {one.id for one in queued if one.stage is Stage.CLAIMED and one.notice.page},
    )


@fault("joins-an-acknowledged-page", _extra_pages("test_no_member_joins_an_acknowledged_page"))
def _(patch):
    """A member of a digest that gets worse joins an extra page which somebody has acknowledged."""
    patch(pager_rules, "_is_spent", lambda *_: False)


@fault(
    "closes-a-joined-page",
    _extra_pages("test_a_page_stays_open_for_a_member_that_joins_as_the_last_one_leaves"),
)
def _(patch):
    """A queued recovery closes an extra page that another incident has joined since."""
    patch(pagers, "is_overtaken", lambda *_: False)


@fault("shared-page-names-one", _extra_pages("test_a_shared_page_names_its_other_incidents"))
def _(patch):
    """The page for the step of a digest names only one of its incidents."""
    patch(render, "_page_notes", lambda *_: ())


@fault("milder-step-pages", _extra_pages("test_a_step_opens_no_milder_page_as_the_incident_gets_worse"))
def _(patch):
    """A step that falls due as the incident gets worse opens a page of the old severity."""
    patch(pager_rules, "is_getting_worse", lambda *_: False)


@fault(
    "added-route-escalates-at-once",
    _extra_pages("test_the_overdue_steps_of_an_added_route_count_from_its_alert"),
)
def _(patch):
    """The steps of a route that a reload adds are sent together with its first alert."""
    patch(active_hours, "_added_steps_s", lambda *_: {})


@fault("new-route-gets-no-alert", Scenario("routing/hours_begin_during_an_outage"))
def _(patch):
    """A route that becomes active gets no alert of an open incident."""
    patch(announce, "_has_come_on_duty", lambda *_: False)


@fault("new-route-escalates-at-once", Scenario("routing/hours_begin_during_an_outage"))
def _(patch):
    """The steps of a route that becomes active count from the first alert of another."""
    due_s = active_hours.due_s
    patch(active_hours, "due_s", lambda *given: {call: call.after_s for call in due_s(*given)})


@fault("returning-route-is-not-reminded", Scenario("routing/hours_end_and_begin_again"))
def _(patch):
    """A route that becomes active again escalates without a reminder to its first step."""
    patch(announce, "_is_back_on_duty", lambda *_: False)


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
    unsent = outbox.ended_unsent
    patch(outbox, "ended_unsent", lambda state: [item for item in unsent(state) if item.failures])


# ---- wall clocks that jump


@fault("follows-every-jump", PlanFile("without-holding-jumps-back"))
def _(patch):
    """A wall clock that is wrong for seconds is believed at once, and ends silences."""
    patch(clock, "JUMP_S", float("inf"))


@fault("escalates-by-the-wall", Scenario("escalation/clock_jumps_during_an_outage"))
def _(patch):
    """A wall clock that is ahead for seconds triggers an escalation."""
    patch(announce, "SEEN_LATE_S", float("inf"))


@fault("escalates-at-a-wrong-time", Scenario("escalation/escalation_after_a_clock_ahead"))
def _(patch):
    """An escalation waits for a time written by a clock that was ahead."""
    patch(announce, "CLOCKS_DIFFER_S", float("inf"))


@fault("retries-at-a-wrong-time", Scenario("channels/clock_ahead_as_it_fails"))
def _(patch):
    """A retry waits for a time written by a clock that was ahead."""
    patch(delivery, "zero_if_future", lambda wall, _now_wall: wall)


@fault(
    "waits-for-a-wrong-time",
    PlanFile("without-time-that-passed"),
    Scenario("channels/clock_ahead_as_it_fails"),
)
def _(patch):
    """A fallback waits for a time written by a clock that was ahead."""
    patch(outbox, "waits_since_wall", lambda item, _now_wall: item.created_wall)


@fault("watches-from-a-wrong-time", Scenario("verdicts/clock_ahead_and_a_job_that_stops"))
def _(patch):
    """Heartbeats are not checked until a time written by a clock that was ahead."""
    patch(evaluate, "_watch", lambda state, _view, _now: state.watch)


@fault("excuses-by-the-wall", Scenario("peers/planned_stop_by_a_clock_ahead"))
def _(patch):
    """A peer that was stopped with its clock ahead is excused for that much longer."""
    patch(evaluate, "_is_in_planned_stop", lambda _peer, row, _view, now: row.leaving_until_wall > now.wall)


# ---- loss of quorum


@fault("holds-alerts", PlanFile("without-alerts-by-one"))
def _(patch):
    """Without a majority, only its loss is notified, and no outage."""
    wanted = pending.pending_messages

    def blind_only(*arguments):
        return (one for one in wanted(*arguments) if one.content is Content.NO_MAJORITY)

    patch(pending, "pending_messages", blind_only)


@fault("speaks-without-ledger", PlanFile("without-word-of-the-ledger"))
def _(patch):
    """A peer with an empty disk offers to notify, and cannot."""
    look = turns.SenderTurns.observe

    def faulty_observe(self, context_, status, *rest):
        look(self, context_, replace(status, had_quorum=True, quarantine=""), *rest)

    patch(turns.SenderTurns, "observe", faulty_observe)


@fault("trusts-no-service", PlanFile("without-proof-by-services"))
def _(patch):
    """Services that answer do not prove that the network works."""
    patch(proof, "_ANSWERED", ())


@fault("has-one-way-out", PlanFile("without-a-second-way"))
def _(patch):
    """Without a majority, only one channel is tried."""
    way = unconfirmed.fallback_chain
    patch(unconfirmed, "fallback_chain", lambda context, channel: way(context, channel)[:1])


@fault("holds-the-word", PlanFile("without-handing-on"))
def _(patch):
    """A peer that reaches no channel does not hand over to another."""
    sent = Sending.record_outcome

    def faulty_sent(self, *arguments, **named):
        sent(self, *arguments, **named)
        self._turns.note_refusal(is_refused=False)

    patch(Sending, "record_outcome", faulty_sent)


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


@fault("retraction-ends-any-ack", PlanFile("acknowledged-after-a-false-recovery"))
def _(patch):
    """An outage that was acknowledged after one peer's false recovery is escalated."""
    patch(ledger_incidents, "LATER_ACKS_SINCE", math.inf)


@fault("escalates-alone", PlanFile("acknowledged-before-the-loss"))
def _(patch):
    """Without a majority, what was acknowledged is escalated."""
    due_steps = announce.due_steps
    patch(announce, "due_steps", lambda incident, *rest: due_steps(replace(incident, ack=None), *rest))


@fault("summarizes-nothing-alone", PlanFile("short-outages-alone"))
def _(patch):
    """Without a majority, an outage that ends behind the rate limit is never mentioned."""
    patch(Sending, "_summaries", lambda *_: iter(()))


@fault("trusts-old-alerts", PlanFile("second-loss"))
def _(patch):
    """A peer that was away takes what it had sent for the last message."""
    patch(turns, "AWAY_S", math.inf)


@fault(
    "misses-the-end-of-another",
    UnitTest(
        "unit.core.quorum_loss.test_handover",
        "test_an_alert_that_another_peer_may_have_ended_stands_for_no_new_outage",
    ),
)
def _(patch):
    """In the next loss an old alert stands for a new outage, though another peer may have ended it."""
    patch(Handover, "mark_possible_recoveries", lambda *_: None)


@fault(
    "trusts-an-alert-that-it-could-not-end",
    UnitTest(
        "unit.core.quorum_loss.test_handover",
        "test_an_alert_whose_end_could_not_be_sent_does_not_stand_for_the_next_outage",
    ),
)
def _(patch):
    """An alert whose recovery a cut-off peer could not send stands for the next outage."""
    mark, failed = Handover.mark_possible_recoveries, AlertRecords.record_failure

    def faulty_failed(self, message, *rest):
        failed(self, message, *rest)
        for alert in message.alerts:
            if alert.id in self._alerts:
                self._alerts[alert.id] = replace(self._alerts[alert.id], ending=alert.ending)

    patch(
        Handover, "mark_possible_recoveries", lambda self, step: step.status.has_quorum and mark(self, step)
    )
    patch(AlertRecords, "record_failure", faulty_failed)


@fault(
    "doubts-by-an-old-verdict",
    UnitTest(
        "unit.core.quorum_loss.test_handover_edges", "test_a_status_from_before_the_loss_ends_no_newer_alert"
    ),
)
def _(patch):
    """The status from before a loss of the majority ends a newer alert, which no note then confirms."""
    patch(handover, "_is_up_since", lambda step, subject, _alert: step.is_agreed_up(subject))


@fault(
    "retracts-what-came-later",
    UnitTest(
        "unit.core.quorum_loss.test_handover",
        "test_an_alert_that_the_majority_sends_after_its_end_is_not_retracted",
    ),
)
def _(patch):
    """An alert is retracted although it is sent after its recovery."""
    patch(outbox, "can_retract", lambda _state, item: not item.is_retracted)
    patch(retraction, "_deliveries", lambda *_: [])


@fault(
    "recoveries-cross-alerts",
    UnitTest(
        "unit.core.quorum_loss.test_handover", "test_an_alert_that_a_recovery_may_have_overtaken_is_retracted"
    ),
)
def _(patch):
    """A late recovery stays the last message about a new outage."""
    patch(Handover, "_inherit_crossed", lambda *_: None)


@fault(
    "orders-by-two-clocks",
    UnitTest("unit.core.quorum_loss.test_handover", "test_a_second_end_waits_for_a_slow_alert"),
    PlanFile("sent-after-its-retraction"),
)
def _(patch):
    """An alert is taken for ended by a recovery that arrived before it, but is dated after it."""
    patch(retraction, "second_recovery", lambda *_: None)


@fault(
    "trusts-an-end-in-flight",
    UnitTest(
        "unit.core.quorum_loss.test_handover",
        "test_an_alert_that_is_delivered_while_its_retraction_is_under_way_is_ended_again",
    ),
)
def _(patch):
    """A peer takes a recovery in flight for the last message after the alerts that it retracts."""
    again = retraction.second_recovery

    def faulty_again(state, alert):
        return None if alert.subjects else again(state, retraction.without_settled_ids(state, alert))

    patch(retraction, "second_recovery", faulty_again)


@fault(
    "new-key-for-each-follow-up",
    UnitTest(
        "unit.core.ledger.test_pagers",
        "test_a_page_keeps_its_key_if_only_a_follow_up_outlasts_a_second_retraction",
    ),
)
def _(patch):
    """After a retraction every follow-up names a new page, and the recovery may close the wrong one."""
    patch(pagers, "opening_key", lambda *_: None)


@fault(
    "prunes-what-opened-a-page",
    UnitTest("unit.core.ledger.test_pagers", "test_a_page_keeps_its_key_through_a_reminder_that_names_none"),
)
def _(patch):
    """The key of a page is lost with the reminder that has opened it."""
    outdated = pruning._outdated
    patch(pruning, "_outdated", lambda state: outdated(replace(state, gate=PAGE_OPENERS_SINCE - 1)))


@fault("reminds-of-what-is-seen-up", Scenario("escalation/reminders_need_a_failure"))
def _(patch):
    """Reminders go on while the only peer that is left sees the service up."""
    patch(announce, "_is_only_seen_up", lambda *_: False)


@fault("overlooks-an-early-recovery", Scenario("escalation/reminders_pause_after_an_early_recovery"))
def _(patch):
    """Reminders go on if the only peer that is left saw the recovery before the incident opened."""
    patch(announce, "has_changed_during", lambda *_: False)


@fault(
    "votes-outlast-a-drain",
    UnitTest(
        "unit.probes.test_votes", "test_a_down_vote_on_a_peer_ends_when_it_answers_that_it_is_not_ready"
    ),
)
def _(patch):
    """Down votes from a peer's absence stand while it is drained, and count when the drain ends."""
    patch(votes, "_is_unready_peer", lambda *_: False)


@fault("away-by-missed-reports", PlanFile("revision-after-catching-up"))
def _(patch):
    """An alerter that was cut off counts a peer as away from the last report that it saw in time."""
    patch(rollout, "_has_recent_report", lambda *_: False)


@fault("forgets-its-recoveries", PlanFile("recovery-of-an-unknown-incident"))
def _(patch):
    """A peer that was cut off and restarts leaves its recovery as the last message about an open incident."""
    patch(QuorumLossSender, "recoveries", property(lambda _self: ()))


@fault(
    "repeats-need-no-end",
    UnitTest(
        "unit.core.quorum_loss.test_records",
        "test_a_later_attempt_elsewhere_does_not_hide_where_an_alert_may_have_arrived",
    ),
)
def _(patch):
    """A page that a cut-off peer opens again after another has closed it stays open."""
    patch(unconfirmed, "has_unknown_attempt", lambda *_: False)


@fault(
    "ignores-a-begun-recovery",
    UnitTest(
        "unit.core.quorum_loss.test_records", "test_a_recovery_that_another_peer_has_begun_may_have_arrived"
    ),
)
def _(patch):
    """A recovery that another peer was sending is repeated without a search or a mark."""
    merged = unconfirmed.merged
    patch(unconfirmed, "merged", lambda mine, other: merged(mine, replace(other, maybe_delivered=())))


@fault(
    "leaves-the-end-to-the-idle",
    UnitTest(
        "unit.core.quorum_loss.test_turns",
        "test_an_end_is_not_left_to_a_peer_that_has_ended_the_alert_before",
    ),
)
def _(patch):
    """The end of a repeated alert is left to a peer that has ended it before, and asks no more."""
    complete_round = PeerAnswers.complete_round

    def faulty_complete_round(self, answers, boot):
        complete_round(self, answers, boot)
        for peer, answer in answers.items():
            ids = frozenset(alert.id for alert in answer.alerts)
            self._replies[peer] = replace(self._replies[peer], knows=ids)

    patch(PeerAnswers, "complete_round", faulty_complete_round)


@fault(
    "keeps-a-future-ping",
    UnitTest("unit.core.ledger.test_state_machine", "test_a_ping_from_the_future_is_replaced"),
)
def _(patch):
    """A ping that a wrong clock has dated hides the job's pings for an hour."""
    patch(peers, "MISDATED_PINGS_SINCE", math.inf)


@fault(
    "yields-before-asking",
    UnitTest(
        "unit.core.quorum_loss.test_handover",
        "test_the_ledger_takes_nothing_over_before_the_other_peers_are_asked",
    ),
)
def _(patch):
    """An alert of the ledger takes over although another peer has sent its recovery."""

    def faulty_is_taken_over(self, subject, alert):
        return self.status.has_quorum and self.ledger.has_taken_over(subject, alert)

    patch(StepContext, "is_taken_over", faulty_is_taken_over)


@fault("goes-on-in-the-next-loss", PlanFile("alert-from-an-earlier-loss"))
def _(patch):
    """An alert that is still on its way through the fallbacks is sent in the next loss of the majority."""
    is_wanted = notices.QuorumLossNotices._is_wanted
    patch(notices.QuorumLossNotices, "_is_wanted", lambda self, one, _: is_wanted(self, one, math.inf))


@fault("reuses-an-id", UnitTest("unit.core.quorum_loss.test_sending", "test_an_id_stands_for_one_text"))
def _(patch):
    """An undelivered alert keeps its id when its subjects change."""
    draft = Sending._draft

    def faulty_draft(self, now, wanted):
        before = {one.id for one in self._records}
        alert = draft(self, now, wanted)
        return replace(alert, id=min(before - {one.id for one in self._records}, default=alert.id))

    patch(Sending, "_draft", faulty_draft)


@fault(
    "one-channel-for-an-id",
    UnitTest(
        "unit.core.quorum_loss.test_records",
        "test_one_alert_that_two_peers_have_delivered_is_ended_on_both_channels",
    ),
)
def _(patch):
    """Of two channels that have got one alert from different peers, one is forgotten."""

    def faulty_merge(self, known, other):
        self._alerts[known.id] = unconfirmed.merged(known, other)

    patch(AlertRecords, "_merge", faulty_merge)


@fault("believes-a-clock-ahead", PlanFile("alerts-at-a-clock-ahead"))
def _(patch):
    """A peer whose clock is ahead resolves the alerts that it gets, for as long as it is ahead."""
    patch(prometheus, "is_misdated", lambda *_: False)


@fault(
    "slows-a-takeover",
    UnitTest(
        "unit.core.alerting.test_delivery", "test_the_claim_of_a_dead_peer_is_taken_over_on_a_slow_channel"
    ),
)
def _(patch):
    """The claim of a dead peer waits for the hourly slow-down, and all of its lane with it."""
    pause = delivery._pause
    patch(delivery, "_pause", lambda item, channel: pause(replace(item, attempt=0), channel))


@fault("blames-the-job", PlanFile("refused-pings"))
def _(patch):
    """A ping that was refused during a short loss of the majority counts as missing."""
    patch(evaluate, "_awaits_refused_pings", lambda *_: False)
    patch(RefusedPings, "keep", lambda *_: None)


@fault(
    "blames-the-silent",
    UnitTest("unit.core.test_view", "test_reports_that_begin_again_are_noticed"),
)
def _(patch):
    """A peer that could not report without a majority counts as dead when it is back."""
    patch(views, "STILL_S", float("inf"))


# ---- the guard around pysyncobj


@fault("no-term-tag")
def _(patch):
    """An answer of an earlier term counts. It would have to outlive two elections and a 2 s link timeout."""
    received = GuardTransport.received

    def faulty_received(self, peer, message):
        if message["type"] == "next_node_idx":
            message = {**message, "term": self._inside.term}
        received(self, peer, message)

    patch(GuardTransport, "received", faulty_received)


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


@fault("no-nudge")
def _(patch):
    """A leader is not informed of a newer term. With PreVote no peer gets ahead of a running leader."""
    patch(GuardTransport, "_send_newer_term", lambda _self, _peer: None)


@fault("strangers-append-only", PlanFile("without-following"))
def _(patch):
    """A leader that is not yet known as a member is followed only where its log continues ours."""
    real = GuardTransport._on_non_member

    def faulty_on_non_member(self, peer, message):
        place = message.get("prevLogIdx")
        if place is not None and term_at(self._inside.log, place) == message["prevLogTerm"]:
            real(self, peer, message)

    patch(GuardTransport, "_on_non_member", faulty_on_non_member)


@fault("no-guard", Seed("raft", 0))
def _(patch):
    """Plain pysyncobj, with its backlog sent in small parts."""

    def append(self, node, message):
        self._onMessageReceived(node, message)

    for name in ("no-term-tag", "no-pre-vote", "no-quarantine", "ack-before-fsync", "no-nudge"):
        FAULTS[name].apply(patch)
    patch(GuardTransport, "_append", append)
    patch(adapter, "BATCH_BYTES_MAX", 6_000)


# ---- up votes


def _other_configs(test: str) -> UnitTest:
    return UnitTest("unit.core.verdicts.test_other_configs", f"test_{test}")


_THE_LAST_PEER: Final = _other_configs("the_last_peer_with_the_old_file_knows_which_named_peer_still_probes")


@fault(
    "defaults-cover-everything",
    PlanFile("added-while-it-hangs"),
    _other_configs("a_resumed_service_waits_for_a_probe"),
)
def _(patch):
    """The default of a row counts for services that its configuration does not have."""
    patch(other_configs, "checked", lambda cast, *_: dict(cast))


@fault("holds-the-old-target", _other_configs("differences_add_up_over_several_reloads"))
def _(patch):
    """A service keeps its status when its target or all its peers change."""
    patch(other_configs, "_was_up", lambda *_: False)


@fault("variables-change-nothing", _other_configs("a_target_from_a_variable_is_unknown_until_it_is_probed"))
def _(patch):
    """Votes on the earlier value of a variable make its service up."""
    patch(other_configs, "new_values_wait_s", lambda *_: 0.0)


@fault("rollout-blinks", _THE_LAST_PEER)
def _(patch):
    """A peer that does not know the configuration in force calls every service unknown."""
    patch(other_configs, "under_unknown_config", lambda verdict, *_: verdict)


@fault("named-peers-list-nothing", _THE_LAST_PEER)
def _(patch):
    """While configurations differ, a named peer does not say which services it probes."""
    patch(votes.Vantage, "_may_be_placed_otherwise", lambda *_: False)


@fault(
    "dead-peers-see-it-up",
    UnitTest("unit.notify.test_absent_peers", "test_the_last_vote_of_a_dead_peer_is_marked"),
)
def _(patch):
    """The last vote of a dead peer is shown as current."""
    patch(quorum, "is_unresponsive", lambda *_: False)


@fault(
    "links-to-dead-peers", UnitTest("unit.notify.test_absent_peers", "test_links_lead_to_peers_that_answer")
)
def _(patch):
    """Links follow the order of the peers in the file."""
    patch(facts, "absent_peers", lambda *_: frozenset())


# ---- kinds of channels


def _providers(test: str) -> UnitTest:
    return UnitTest("unit.config.test_providers", f"test_{test}")


def _urgency(test: str) -> UnitTest:
    return UnitTest("unit.notify.test_urgency", f"test_{test}")


@fault("pasted-urls-have-no-kind", _providers("a_pasted_url_has_the_scheme_of_its_plugin"))
def _(patch):
    """A pasted https:// URL is neither a pager nor a chat."""
    patch(providers, "DOMAINS", {})


@fault(
    "pasted-pagers-share-at-once", _providers("a_pasted_pager_shares_pages_once_every_peer_can_close_them")
)
def _(patch):
    """During an upgrade, a digest opens a page that an older peer cannot close."""
    patch(Channel, "agreed_traits", lambda self, _gate: self.traits)


@fault("recoveries-call", _providers("a_channel_that_always_rings_gets_recoveries_only_on_request"))
def _(patch):
    """A recovery is a phone call or a new page."""
    patch(providers, "_RINGING", {})


def _sending(test: str) -> UnitTest:
    return UnitTest("unit.core.quorum_loss.test_sending", f"test_{test}")


@fault("majority-calls", _sending("no_recovery_calls_a_phone"))
def _(patch):
    """The return of the majority is a phone call."""
    real = StepContext.is_owed_recovery
    patch(StepContext, "is_owed_recovery", lambda self, name, one: name == "cluster" or real(self, name, one))


@fault("failed-channel-decides", _sending("the_fallback_of_a_phone_gets_its_recoveries"))
def _(patch):
    """Without a majority, a fallback follows the `resolved` of the channel that it replaces."""
    real = StepContext.wants_recovery
    patch(StepContext, "wants_recovery", lambda self, name, *to: real(self, name, to[-1]))


@fault("recoveries-fall-back-to-calls", _sending("a_recovery_does_not_fall_back_to_a_phone"))
def _(patch):
    """Without a majority, a recovery falls back to a channel that wants none."""
    patch(StepContext, "takes_recoveries", lambda *_: True)


@fault("summaries-ring", _urgency("a_recovery_rings_and_mentions_nobody"))
def _(patch):
    """A summary of outages that have ended has the priority and the mentions of an alert."""
    real = urgency.adjust
    patch(urgency, "adjust", lambda plugin, message: real(plugin, replace(message, state="")))


@fault("urgency-left-to-apprise", _urgency("a_word_for_high_urgency_sends_it"))
def _(patch):
    """Jira gets the lowest priority for `emergency`."""
    patch(urgency, "translated", lambda _plugin, arguments: arguments)


@fault("priorities-unchecked", _urgency("a_misleading_priority_is_kept_with_a_warning"))
def _(patch):
    """Nothing warns of a priority that is not sent as it reads."""
    patch(urgency, "cautions", lambda *_: ())


@fault("recoveries-ring", _urgency("a_recovery_rings_and_mentions_nobody"))
def _(patch):
    """A recovery has the priority and the mentions of its alert."""
    patch(urgency, "adjust", lambda *_: None)


# ---- placement


def _placed(test: str) -> UnitTest:
    return UnitTest("simulation.test_placement", f"test_{test}")


@fault(
    "substitutes-vote-unprobed",
    UnitTest("unit.core.rules.test_placement", "test_a_substitute_has_no_default_vote"),
)
def _(patch):
    """The default of a substitute's row counts as its vote."""
    patch(placement, "vote", lambda state, peer, service: state.row(peer).vote(service.name))


@fault("substitutes-outvote", _placed("a_substitute_that_is_not_affected_ends_no_outage"))
def _(patch):
    """A substitute that never saw the failure helps to end its incident."""
    patch(
        evaluate,
        "counted_votes",
        lambda state, one, peers: {peer: placement.vote(state, peer, one) for peer in peers},
    )


@fault("waits-for-named-peers", _placed("the_last_named_peer_alerts_in_the_usual_time_and_once"))
def _(patch):
    """A service with named peers has no status without a majority of them."""
    patch(evaluate, "missing_peers", lambda *_: ())


@fault("drained-never-counts", Scenario("peers/drained_peer_is_the_last_voter"))
def _(patch):
    """A drained peer has no vote even on the services that only it may probe."""
    patch(evaluate, "needs_drained", lambda *_: False)


@fault("drained-stays-out", _placed("a_drained_peer_alerts_when_no_other_named_peer_is_left"))
def _(patch):
    """A drained peer that has lost its session does not report until the drain ends."""
    patch(reporting, "_may_be_last_voter", lambda _settings: False)


@fault("covers-nothing", _placed("without_a_majority_the_last_peer_probes_the_services_of_others"))
def _(patch):
    """Without a majority, a peer probes only its own share."""
    patch(Reloader, "cover", lambda *_: None)


@fault("adopts-any-vote", _placed("without_a_majority_a_named_peer_that_is_not_affected_ends_no_outage"))
def _(patch):
    """The sender forgets which named peers have seen the failure."""
    real = AdoptedVotes.added_to
    patch(AdoptedVotes, "added_to", lambda _self, *arguments: real(AdoptedVotes(), *arguments))


# ---- a majority that flaps, or goes on without a peer


@fault("every-loss-is-news", PlanFile("flapping-majority"))
def _(patch):
    """Each loss of a flapping majority has its own notice and all-clear."""
    patch(flapping, "STABLE_S", 0.0)


@fault("never-stable", PlanFile("flapping-majority"))
def _(patch):
    """The second notice gets no all-clear."""
    patch(flapping, "STABLE_S", math.inf)


@fault("strands-nothing", PlanFile("stranded-service"))
def _(patch):
    """A peer leaves every service to a majority elsewhere, even if that may not probe it."""
    patch(scope, "beside", lambda elsewhere, *_: scope.Scope(elsewhere=elsewhere))


@fault(
    "takes-over-the-stranded",
    UnitTest("simulation.test_unconfirmed", "test_a_stranded_alert_is_repeated_once"),
)
def _(patch):
    """The majority takes over the alert of a stranded service, whose peer then sends it again and again."""
    real = StepContext.is_taken_over
    patch(StepContext, "is_taken_over", lambda step, *rest: real(replace(step, scope=scope.Scope()), *rest))


@fault("ignores-its-removal", PlanFile("removed-while-cut-off"))
def _(patch):
    """A peer that was removed while it was cut off keeps its pages open."""
    patch(turns, "is_excluded", lambda *_, **__: False)


@fault("never-gives-way", PlanFile("sender-loses-its-channels"))
def _(patch):
    """A peer stays the sender although no channel accepts its messages."""
    patch(turns.SenderTurns, "note_refusal", lambda *_, **__: None)


@fault("summary-opens-an-alert", PlanFile("missed-and-inhibited"))
def _(patch):
    """A summary in Alertmanager's JSON lists as firing what has no alert, and so gets no recovery."""
    patch(pending, "for_summary", lambda _step, _channel, missed, _alerts: list(missed))


@fault("recovery-takes-every-retry", PlanFile("recovery-before-a-refused-alert"))
def _(patch):
    """On a failing primary channel, alerts wait for a recovery that is retried forever."""
    patch(Sending, "_goes_first", lambda self, _step, missing: self._traits(missing.channel).has_pages)


@fault("acknowledges-what-has-worsened", PlanFile("acknowledge-all-after-a-worsening"))
def _(patch):
    """A digest's link also acknowledges the members that have worsened since."""
    members_of = acknowledgements.members_of

    def with_worsened(state, digest):
        members = members_of(state, digest)
        return replace(members, unacknowledged=members.unacknowledged + members.worsened)

    patch(acknowledgements, "members_of", with_worsened)


# ---- outages, warnings and flapping

_problems = partial(UnitTest, "unit.core.alerting.test_problems")


@fault("flapping-mutes-outages", PlanFile("flapping-hides-outage"))
def _(patch):
    """Once people know that a warning comes and goes, nothing more is sent, whatever its severity."""

    def mute(context, incident):
        is_known = incident.course and flap_detection.is_flapping_announced(context, incident)
        return Muted(why=MuteReason.FLAPPING, text="flapping") if is_known else None

    patch(flap_detection, "flapping_mute", mute)


@fault(
    "one-warning-hides-another", _problems("test_another_condition_is_reported_and_ends_the_acknowledgement")
)
def _(patch):
    """A second `warn` condition fails in silence."""
    patch(problems, "_with_conditions", lambda _context, _subject, course, _status: course)


@fault("outage-never-eases", PlanFile("outage-ends-in-warning"))
def _(patch):
    """An outage that leaves a warning stays open."""
    wait_s = problems._wait_s
    patch(problems, "_wait_s", lambda *args: wait_s(*args) if args[-1].level is Level.UP else 1e6)


@fault("outage-eases-at-once", PlanFile("overload-ends-acknowledgement"))
def _(patch):
    """A few slow answers end an outage, and its acknowledgement."""
    patch(problems, "_wait_s", lambda *_: 0.0)


@fault("never-flaps", PlanFile("recovers-again-and-again"))
def _(patch):
    """Each failure of a service that keeps failing has its own page."""
    patch(problems, "_keeps_failing", lambda *_: False)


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


@fault(
    "ends-while-probes-fail",
    _problems("test_an_outage_does_not_end_while_every_second_probe_fails"),
)
def _(patch):
    """An outage ends although every second probe still fails."""
    patch(problems, "_with_failed_probes", lambda _context, _incident, problem, _status: problem)


@fault("flapping-never-ends", PlanFile("flapping-ends"))
def _(patch):
    """The recovery of a flapping service waits far longer than its gaps call for."""
    patch(problems, "flapping_wait_s", lambda *_: problems.WAIT_MAX_S)


@fault(
    "flapping-never-settles", _problems("test_settling_ends_only_an_acknowledgement_from_before_that_failure")
)
def _(patch):
    """The acknowledgement of a flapping service covers an outage that lasts."""
    patch(problems, "settles_wall", lambda *_: math.inf)


@fault("recovery-hides-a-silence", _problems("test_a_recovery_names_the_silence_that_goes_on"))
def _(patch):
    """A recovery does not say that the next failure would be muted."""
    patch(wording, "still_muted", lambda _: "")
