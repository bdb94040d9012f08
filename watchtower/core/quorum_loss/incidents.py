"""The incidents of the last known ledger, updated from this peer's probes while there is no majority.

They go through the alerter's own rules for transitions, muting, dependencies, routing and escalation, on a
private copy of the state. A dependency that this peer does not see failing is never taken as a cause.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import adoption, announce, escalation, groups, muting
from watchtower.core.alerting.context import Context, per_pass
from watchtower.core.alerting.incidents import transitions
from watchtower.core.alerting.shown import Shown
from watchtower.core.commands import Close, Command, Open, Shift
from watchtower.core.ledger import decisions, incidents, outbox
from watchtower.core.ledger.pagers import Pages
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import (
    Evidence,
    Incident,
    Level,
    NoticeKind,
    Notification,
    Opinion,
    Problem,
    State,
    Verdict,
    Vote,
)
from watchtower.core.quorum_loss.outages import SeenOutages
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.prometheus import alert_level
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import OwnVotes, UnconfirmedAlert
from watchtower.core.view import DEBOUNCE_S, HeldVerdict

_AlertsKey = tuple[int, int, int]
"""An incident, its outage, and how often that has rung again. Each has its own alerts and escalation."""


def is_outage(subject: str, level: Level) -> bool:
    """True if it is reported without a majority: a service that is down, or an alert of any severity."""
    return level is Level.DOWN or (level is Level.DEGRADED and is_posted(subject))


class DueStep(Struct, frozen=True):
    """The latest step of escalation that is due for `incident` on `channel`; 0 is the first alert."""

    incident: Incident
    channel: str
    step: int


class LocalIncidents:
    """This peer's private incidents. Call `advance` about once a second while there is no majority.

    `outages` are those of the previous loss, for its remaining recoveries. They last until the next loss.
    """

    def __init__(self, outages: SeenOutages | None = None) -> None:
        self.outages = outages or SeenOutages()
        self._origin: Mapping[int, Incident] | None = None
        self._state = State()
        self._held: dict[str, HeldVerdict] = {}
        self._votes: dict[str, Vote] = {}
        self._due_boot: dict[_AlertsKey, float] = {}
        self._context: Context | None = None
        self._seen_down: set[str] = set()
        self._changed_wall: dict[str, float] = {}
        self.missed: list[DueStep] = []
        """The alerts of the outages that the latest `advance` has ended while they waited for a cause."""

    def opened(self, subject: str) -> Incident | None:
        """The subject's open incident, if any."""
        return self._state.open_incident(subject)

    def changed_wall(self, subject: str) -> float:
        """When the subject's incident last opened, closed, or was muted or unmuted."""
        origin = (self._origin or {}).get(self._state.service(subject).incident)
        return self._changed_wall.get(subject, origin.closed_wall or origin.opened_wall if origin else 0.0)

    def has_outage(self, subject: str) -> bool:
        """True during the subject's outage, and during the wait for its end."""
        incident = self.opened(subject)
        return incident is not None and bool(incident.outage_number)

    def rung_walls(self) -> dict[str, float]:
        """By subject, the start of a relapse that has lasted. No alert from before stands for it."""
        problems = ((one.service, one.problem) for one in self._state.incidents.values() if one.is_open)
        return {subject: problem.failed_wall for subject, problem in problems if problem and problem.has_rung}

    def mutes_due_alert(self, subjects: Iterable[str]) -> bool:
        """True if one of the subjects mutes an alert that would have been sent by now."""
        return self._context is not None and not _overdue_causes(self._context).isdisjoint(subjects)

    def has_seen_failing(self, incident: Incident, state: State, me: str) -> bool:
        """True if this peer has seen the failure itself.

        Otherwise its successful probes prove no recovery, unless it was not among the voters and all of them
        saw the failure.
        """
        voters = {vote.peer for vote in incident.evidence}
        counted = [vote.peer for vote in incident.evidence if vote.opinion is not Opinion.UNKNOWN]
        is_undisputed = bool(counted) and all(_has_voted(incident, state, peer) for peer in counted)
        is_voted = _has_voted(incident, state, me) or (me not in voters and is_undisputed)
        return is_voted or is_posted(incident.service) or incident.service in self._seen_down

    def advance(self, context: Context, own: OwnVotes) -> None:
        """Open, change, close and mute incidents. Start afresh if the ledger's incidents have changed."""
        if self._origin is None:
            self.outages = SeenOutages()
            self.outages.follow(context.state, context, own)
        if context.state.incidents is not self._origin:
            self._origin, self._due_boot, self._state = context.state.incidents, {}, context.state
        self._seen_down.update(subject for subject in own.down if not is_posted(subject))
        before = self._unmuted()
        self._held = self._verdicts(context, own)
        self._votes = {**own.down} | {
            name: replace(own.down.get(name) or Vote(opinion=Opinion.UNKNOWN), suspect=True)
            for name in own.suspects
        }
        local = self._local_context(context)
        if any(one.is_open and adoption.is_due(one) for one in self._state.incidents.values()):
            self._state = _applied(local.state, transitions(local))
            local = self._local_context(context)
        commands = list(transitions(local))
        self.missed = [
            DueStep(local.state.incidents[command.incident], draft.channel, 0)
            for command in commands
            if isinstance(command, Close)
            for draft in command.unsent or ()
        ]
        self._state = _applied(local.state, commands)
        local = self._local_context(context)
        muted = {
            number: incidents.with_muting(incident, announce.mute_reason(local, incident), context.now.wall)
            for number, incident in self._state.incidents.items()
            if incident.is_open and incident.service in own.down
        }
        self._context = local  # it has cached the route of each outage
        if any(incident != self._state.incidents[number] for number, incident in muted.items()):
            self._state = replace(self._state, incidents={**self._state.incidents, **muted})
            self._context = self._local_context(context)
        self._changed_wall |= dict.fromkeys(sorted(before ^ self._unmuted()), context.now.wall)
        self._forget_alerts(context.state)
        self.outages.follow(self._state, context, own)

    def shown_state(self, ledger: State, own: OwnVotes) -> State:
        """The ledger with this peer's incidents, as messages may show them."""
        return self.outages.as_state(self._state, ledger, own)

    def _unmuted(self) -> set[str]:
        return {
            incident.service
            for incident in self._state.incidents.values()
            if incident.is_open and incident.muted is None
        }

    def _forget_alerts(self, state: State) -> None:
        """Drop the rows of Prometheus alerts that are gone. Unlike services, their number is unbounded."""
        rows, known = self._state.services, state.alerts or {}
        kept = {name: row for name, row in rows.items() if row.open or name in known or not is_posted(name)}
        if len(kept) < len(rows):
            self._state = replace(self._state, services=kept)
            self._changed_wall = {name: wall for name, wall in self._changed_wall.items() if name in kept}

    def due(self, own: OwnVotes, alerted_wall: Mapping[str, float]) -> Iterator[DueStep]:
        """Yield the steps that are due for outages that are not muted.

        The most severe come first, because a long message names only the first few. `alerted_wall` has the
        time of each service's first unconfirmed alert.
        """
        context = self._context
        if context is None:
            return
        items: dict[int, list[Notification]] = {}
        for item in context.state.notifications.values():
            if (origin := (self._origin or {}).get(item.incident)) and not outbox.has_outage_ended(
                origin, item
            ):
                items.setdefault(item.incident, []).append(item)
        opened = filter(None, map(self._state.open_incident, own.down))
        unmuted = [
            incident
            for incident in opened
            if incident.muted is None and is_outage(incident.service, incident.level)
        ]
        keys = {incident.number: _alerts_key(incident) for incident in unmuted}
        self._due_boot = {key: self._due_boot.get(key, context.now.boot) for key in keys.values()}
        for incident in sorted(unmuted, key=lambda incident: incident.severity.rank):
            mine, problem = items.get(incident.number, []), incident.problem
            first = escalation.first_alert(context, incident, mine)
            # The time between failures does not count. `step_times_s` leaves out that since `first`.
            well_s = problem.well_s if problem and not (first or problem.has_rung) else 0.0
            elapsed_s = max(
                context.now.boot - self._due_boot[keys[incident.number]],
                context.now.wall - alerted_wall.get(incident.service, context.now.wall) - well_s,
                escalation.elapsed_since_s(context, first) if first else 0.0,
            )
            due_s = escalation.step_times_s(context, incident, elapsed_s, mine)
            for call, step in escalation.due_steps(incident, due_s, elapsed_s):
                yield DueStep(incident, call.channel, step)

    def _local_context(self, context: Context) -> Context:
        """The context with this peer's incidents and statuses. No rule waits for further votes in it."""
        mine = self._state
        state = replace(
            context.state, incidents=mine.incidents, services=mine.services, last_incident=mine.last_incident
        )
        started_boot = min(context.view.started_boot, context.now.boot - muting.AWAITED_S)
        view = replace(context.view, held_verdicts=self._held, started_boot=started_boot)
        return Context(state, context.settings, view, context.now, own_votes=self._votes)

    def _verdicts(self, context: Context, own: OwnVotes) -> dict[str, HeldVerdict]:
        """This peer's votes as Verdicts. Repeated probes have confirmed them, so they count at once."""
        opened = {incident.service for incident in self._state.incidents.values() if incident.is_open}
        needed = context.settings.graph.dependents
        levels = {name: alert_level(alert) for name, alert in (context.state.alerts or {}).items()}
        verdicts = {
            **dict.fromkeys(opened, Verdict(level=None, reason="")),
            **{
                name: _verdict(Level.UP, own.failed_lately.get(name))
                for name in own.up
                if name in opened or name in needed
            },
            # The warning is the ledger's. Here the incident ends with its outage, so that the next is new.
            **{
                name: _verdict(Level.UP if self.has_outage(name) else Level.DEGRADED, vote)
                for name, vote in own.warned.items()
                if name in opened
            },
            **{
                name: replace(
                    _verdict(levels.get(name, Level.DOWN), vote), reason=vote.text, since_wall=vote.since_wall
                )
                for name, vote in own.down.items()
            },
        }
        held, boot = {}, context.now.boot
        for name, verdict in verdicts.items():
            level, before = verdict.level or Level.UNKNOWN, self._held.get(name)
            since_boot = before.since_boot if before and before.level is level else boot - 2 * DEBOUNCE_S
            held[name] = HeldVerdict(verdict=verdict, level=level, since_boot=since_boot, held_boot=boot)
        return held


def _verdict(level: Level, vote: Vote | None) -> Verdict:
    recent = vote.recent if vote else None
    if not (vote and recent):
        return Verdict(level=level, reason="")
    is_by_turns = recent.is_ongoing and bool(vote.failed_probes)
    return Verdict(level=level, reason="", is_by_turns=is_by_turns, failed_wall=recent.last_wall)


def _alerts_key(incident: Incident) -> _AlertsKey:
    return _key(incident.number, incident.outage_number, incident.level, incident.problem)


def _key(number: int, outage_number: int, level: Level, problem: Problem | None) -> _AlertsKey:
    """An earlier release may have named no outage, which adoption.py then calls the first."""
    return number, outage_number or int(level is Level.DOWN), problem.rings if problem else 0


@per_pass
def _overdue_causes(context: Context) -> frozenset[str]:
    return groups.overdue_causes(context, context.own_votes or ())


def _has_voted(incident: Incident, state: State, peer: str) -> bool:
    """True if the ledger shows that `peer` has seen the failure."""
    votes: list[Vote | Evidence] = [state.row(peer).vote(incident.service)]
    votes += (vote for vote in incident.evidence if vote.peer == peer)
    return any(vote.suspect or vote.opinion in (Opinion.DOWN, Opinion.DEGRADED) for vote in votes)


def _applied(state: State, commands: Iterable[Command]) -> State:
    """The state after these transitions, without notifications or closed incidents."""
    transaction = Transaction(state)
    for command in commands:
        if isinstance(command, Close):
            decisions.transition(transaction, replace(command, notice=None, unsent=()))
        elif isinstance(command, Open | Shift):
            decisions.transition(transaction, replace(command, drafts=()))
    known = transaction.state.incidents
    return replace(
        transaction.state,
        incidents={number: incident for number, incident in known.items() if incident.is_open},
    )


class LedgerAlerts:
    """An index of the notifications that the ledger has sent to each channel.

    It omits the alerts in `replaced`, whose recovery a peer has taken over.
    """

    def __init__(self, state: State, replaced: AbstractSet[str]) -> None:
        self._state = state
        self._left: dict[tuple[outbox.About, str], list[Notification]] = {}
        self._open: dict[tuple[str, str], float] = {}
        """By service and channel, up to when an open alert replaces unconfirmed ones."""
        self._steps: dict[tuple[_AlertsKey, str], int] = {}
        self._ends: dict[tuple[str, str], list[Notification]] = {}
        # An earlier incident of the cluster is not about this loss of the majority.
        items = [
            item
            for item in state.notifications.values()
            if item.kind.is_end
            or (item.kind.is_alert and item.service != CLUSTER_SUBJECT and item.id not in replaced)
        ]
        shown = Shown(state, items)
        for item in shown.ends:
            self._ends.setdefault((item.service, item.channel), []).append(item)
        for item in shown.maybe_delivered:
            self._left.setdefault((item.about, item.channel), []).append(item)
        for item in shown.delivered:
            # A program gets the recoveries of a problem that stays open.
            ends = self._ends.get((item.service, item.channel), ())
            has_ended = any(end.about == item.about and end.order > item.order for end in ends)
            if outbox.is_problem_open(state, item) and not has_ended:
                self._note_open_alert(item)
        self.incidents = {key[0] for key, _ in self._steps}
        """The numbers of the incidents that were announced as down on any channel."""

    def _note_open_alert(self, item: Notification) -> None:
        # A warning from before an unconfirmed alert says nothing about that outage.
        until_wall = math.inf if is_outage(item.service, item.notice.level) else item.created_wall
        lane = item.service, item.channel
        self._open[lane] = max(until_wall, self._open.get(lane, until_wall))
        if is_outage(item.service, item.notice.level):
            step = item.notice.step if item.kind is NoticeKind.ESCALATION else 0
            alerts_key = _key(*item.about, item.notice.level, item.notice.problem or None)
            for key in ((alerts_key, name) for name in (item.channel, item.notice.instead_of) if name):
                self._steps[key] = max(step, self._steps.get(key, 0))

    def covers(self, due: DueStep) -> bool:
        """True if the channel, or its fallback, has received this step."""
        return self._steps.get((_alerts_key(due.incident), due.channel), -1) >= due.step

    def sent_wall(self, subject: str, channel: str) -> float:
        """The creation time of the last alert that the channel received for the latest incident, or 0.0."""
        items = self._of_latest(subject, channel)
        return max(
            (item.created_wall for item in items if outbox.is_delivered(self._state, item)), default=0.0
        )

    def _of_latest(self, subject: str, channel: str) -> list[Notification]:
        return [item for about in self._latest(subject) for item in self._left.get((about, channel), ())]

    def _latest(self, subject: str) -> set[outbox.About]:
        """What the alerts of the subject's latest incident are about, except outages that have ended."""
        number = self._state.service(subject).incident
        incident = self._state.incidents.get(number)
        return {(number, 0), (number, incident.outage_number if incident else 0)}

    def has_taken_over(self, service: str, alert: UnconfirmedAlert) -> bool:
        """True if the ledger has delivered an alert or a recovery of `service` where `alert` went."""
        ends = self._ends.get((service, alert.taken_by), ())
        return self._open.get((service, alert.taken_by), -math.inf) > alert.at_wall or any(
            outbox.is_delivered(self._state, end) and end.notice.at_wall > alert.at_wall for end in ends
        )

    def has_page(self, service: str, alert: UnconfirmedAlert) -> bool:
        """True if the open incident of `service` uses the page that `alert` opened."""
        return any(
            alert.thread in self._pages.all_opened(about, alert.taken_by) for about in self._latest(service)
        )

    def is_page_in_use(self, alert: UnconfirmedAlert) -> bool:
        """True if any open incident uses the page that `alert` is about."""
        return (alert.taken_by, alert.thread) in self._pages_in_use

    @cached_property
    def _pages_in_use(self) -> set[tuple[str, str]]:
        unended = self.unended()
        return {
            (channel, page)
            for channel, page, items in unended
            if outbox.is_problem_open(self._state, items[0])
        }

    @cached_property
    def _pages(self) -> Pages:
        return Pages(self._state)

    def unended(self) -> Iterator[tuple[str, str, list[Notification]]]:
        """The alerts that no recovery has followed yet, with their channel and page, incident by incident."""
        state = self._state
        for (about, channel), items in self._left.items():
            ends = (end for end in self._ends.get((items[0].service, channel), ()) if end.about == about)
            unsent = {outbox.extra_page_of(state, end) for end in ends if outbox.is_unfinished(state, end)}
            by_page: dict[str, list[Notification]] = {}
            for item in items:
                by_page.setdefault(outbox.extra_page_of(state, item), []).append(item)
            for extra, some in by_page.items():
                if outbox.is_problem_open(state, items[0]) or extra in unsent:
                    yield channel, extra or self._pages.opened(about, channel), some
