"""Chooses the subjects of each pass of `decide`: those that have changed or are due, the most urgent first.

A subject stays on the agenda until a pass has nothing to propose for it. It returns when one of its rows
changes, or those of a cause, or something that all subjects depend on, and at its next deadline. While the
agenda fits into a pass, the pass proposes exactly what a pass over all subjects would.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import filterfalse, islice
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from watchtower.core import decide
from watchtower.core.alerting import due, groups, muting, routing
from watchtower.core.alerting.context import Context, is_full, queued
from watchtower.core.alerting.incidents import orphan_reason
from watchtower.core.alerting.inhibition import Sources
from watchtower.core.changes import changed, with_changed_incidents
from watchtower.core.commands import Command, Drop, Enqueue, Mute, Transition
from watchtower.core.dependencies import causes
from watchtower.core.ledger import outbox
from watchtower.core.model import Level, MuteReason, Notification, State
from watchtower.core.rules import matching, oncall, schedules
from watchtower.core.rules.priority import Priority, SubjectQueue
from watchtower.core.settings import Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import quorum
from watchtower.core.verdicts.deadlines import Deadlines

URGENT_MIN: Final = 20
URGENT_MAX: Final = 200
"""The limits per pass for subjects that need a transition, are held, or have reached a deadline.

A critical alert that arrives just after a pass has to wait until all of these are in the log.
"""
URGENT_PASSES_MAX: Final = 50
"""URGENT_MAX grows so that this many passes cover all services. Each pass also copies whole tables."""
ENDED_MAX: Final = 500
"""The limit for other subjects without an open incident.

Unsent alerts must be summarized before they are pruned.
"""
CHANGED_MAX: Final = 200
"""The limit for other subjects whose own rows have changed."""
REST_MAX: Final = 200
"""The limit for the remaining subjects, most of which need nothing."""
ROUTED_MAX: Final = 1_000
"""The limit per pass and queue for subjects that are routed to find their place, as all after a takeover."""
INDEXED_MAX: Final = 2_000
"""The limit for incidents outside the pass that are indexed as targets of inhibitions."""
ALL_EVERY_S_MIN: Final = 5.0
ALL_EVERY_S_MAX: Final = 300.0
ALL_EVERY_S_PER_SUBJECT: Final = 0.25
"""All subjects are revisited this often, so that a bug here would delay an alert and not lose it.

The period grows with the work, which keeps the share of CPU time the same.
"""
_OF_SERVICES: Final = ("services", "paused", "paused_services", "unpaused_needs", "parts")
_OF_THE_TEXT: Final = ("config_hash", "section_hashes", "cautions", "errors", "insertions")
_RULES: Final = attrgetter(
    *(one for one in Settings.__struct_fields__ if one not in _OF_SERVICES + _OF_THE_TEXT)
)


class Agenda:
    """Runs passes of `decide` and remembers the previous one. It reads no clock and does no I/O."""

    def __init__(self) -> None:
        self._before: Context | None = None
        self._shared: dict[str, object] = {}
        self._revisited_boot: float | None = None
        self._deadlines = Deadlines()
        self._queues = self._urgent, self._ended, self._changed, self._rest = [
            SubjectQueue() for _ in range(4)
        ]
        """Each subject is only in the first queue that applies to it."""
        self._unrouted = {queue: SubjectQueue() for queue in self._queues}
        """The subjects that have yet to get their place in a queue, by their provisional priority."""
        self._sources: Sources | None = None
        self._unindexed: dict[str, None] = {}
        """Targets that may be outdated in `_sources`. Those that are, stay on the agenda until indexed."""
        self._again: list[str] = []
        self._turn = 0
        self._priorities: dict[str, Priority] = {}
        """Cached until the status changes, because routing all open incidents again would delay a pass."""
        self.is_behind = False
        """True if the latest pass had no room for all subjects."""

    def update(self, context: Context) -> None:
        """Begin a pass: put on the agenda what has changed since the previous one, and what is due."""
        # If this pass fails or is not finished, the next one starts from scratch.
        before, self._before = self._before, None
        self._note(before, context)
        self._route(context)

    def decide(self, context: Context) -> tuple[Command, ...]:
        """Finish the pass that `update` began with this context: `decide.decide` for the first subjects."""
        state, settings, view, now = context.state, context.settings, context.view, context.now
        self._turn += 1
        chosen = list(self._take(context))
        self._index_targets(context, filter(self._unindexed.__contains__, chosen))
        self.is_behind = any(self._queues) or any(self._unrouted.values())
        context = Context(state, settings, view, now, frozenset(chosen), self._sources, turn=self._turn)
        commands, is_complete = decide.reconcile(context)
        busy = {subject for command in commands for subject in _subjects_of(command, state)}
        self._again = []
        for subject in chosen:
            if subject in busy or not is_complete:
                self._again.append(subject)
                continue
            self._deadlines.set(subject, due.in_s(context, subject))
            if due.is_polled(context, subject):
                self._add(context, subject, self._rest)
            elif not state.service(subject).open:
                self._priorities.pop(subject, None)
        self._before = Context(state, settings, view, now)
        return commands

    def _take(self, context: Context) -> Iterator[str]:
        """Take the subjects of this pass from the queues.

        Fewer transitions are taken if their alerts would be shed. By the next pass, digests have made room.
        """
        room = outbox.UNFINISHED_MAX - len(queued(context))
        most = max(URGENT_MAX, len(context.settings.services) // URGENT_PASSES_MAX)
        for count, subject in enumerate(self._urgent.drain(), 1):
            yield subject
            if _needs_transition(context, subject):
                room -= 2 * len(self._priority(context, subject)[1])  # half is left for the next passes
                if room <= 0 and count >= URGENT_MIN:
                    break
            elif most > URGENT_MAX:
                most -= 1  # it counts twice, because reminders cost twice as much as a transition
            if count >= most:
                break
        for queue, count in ((self._ended, ENDED_MAX), (self._changed, CHANGED_MAX), (self._rest, REST_MAX)):
            yield from islice(queue.drain(), count)

    def _note(self, before: Context | None, context: Context) -> None:
        """Add what has changed since the pass `before`, and what is due."""
        state, settings = context.state, context.settings
        self._urgent.needs = settings.graph.needs
        if before is None or not _has_same_rules(before.settings, settings):
            self._priorities, self._unindexed = {}, {}
            self._sources = Sources(settings, {}) if settings.inhibitions else None
            before = Context(State(), settings, replace(context.view, held_verdicts={}), context.now)
        judged, written = (
            list(_with_changed_status(before, context)),
            dict.fromkeys(_with_changed_rows(before.state, state)),
        )
        for subject in _reconfigured(before, context):
            self._priorities.pop(subject, None)
            written[subject] = None
        for subject in judged:
            if subject in self._priorities and _levels(before, subject) != _levels(context, subject):
                del self._priorities[subject]
        others = [subject for subject in judged if subject not in written]
        moving = (subject for subject in others if _needs_transition(context, subject))
        for subject in (*moving, *self._deadlines.advance(context.now)):
            self._add(context, subject, self._urgent)
        rest = [
            one
            for one in (*others, *causes.dependents_of(settings, *others, *written))
            if one not in written and state.service(one).open
        ]
        revisited = self._revisit(context)
        inhibited = self._with_other_source(before, context, [*judged, *written, *revisited])
        rest += self._inhibited_by_waiting(context, written)
        shared = _shared_inputs(context, self._deadlines)
        if shared != self._shared:
            self._shared = shared
            rest += [one.service for one in state.incidents.values()]
            # A digest waits until its members that are muted now have been withdrawn.
            written |= {item.service: None for item in outbox.unfinished(state) if item.incident}
        for subject in dict.fromkeys((*written, *inhibited, *self._again)):
            self._add(context, subject, self._queue_after_change(context, subject))
        for subject in filterfalse(written.__contains__, dict.fromkeys((*rest, *revisited))):
            self._add(context, subject, self._rest)

    def _revisit(self, context: Context) -> list[str]:
        """All subjects that any rule could apply to, if it is time. The others are up and have no rows."""
        state, statuses = context.state, context.view.held_verdicts
        count = max(len(statuses), len(state.incidents))  # an ended alert has an incident, and no status
        every_s = min(max(ALL_EVERY_S_PER_SUBJECT * count, ALL_EVERY_S_MIN), ALL_EVERY_S_MAX)
        if self._revisited_boot is None:  # the first pass has all subjects anyway
            self._revisited_boot = context.now.boot
        if context.now.boot - self._revisited_boot < every_s:
            return []
        self._revisited_boot = context.now.boot
        subjects = [incident.service for incident in state.incidents.values()]
        subjects += [item.service for item in outbox.unfinished(state) if item.incident]
        subjects += [subject for subject in statuses if _needs_transition(context, subject)]
        return subjects

    def _with_other_source(self, before: Context, context: Context, subjects: list[str]) -> list[str]:
        """The open incidents whose inhibition changes because these subjects have changed."""
        if self._sources is None:
            return []
        self._sources.settings = context.settings
        if muting.is_starting(before) != muting.is_starting(context):
            subjects = [*subjects, *context.settings.services]
        distinct = dict.fromkeys(subjects)
        self._unindexed |= distinct
        self._index_targets(context, islice(self._unindexed, INDEXED_MAX))
        return self._sources.update({one: muting.source_facts(context, one) for one in distinct}, {})

    def _index_targets(self, context: Context, subjects: Iterable[str]) -> None:
        targets = {}
        for subject in list(subjects):
            del self._unindexed[subject]
            incident = context.state.open_incident(subject)
            targets[subject] = matching.incident_facts(incident, context.settings) if incident else None
        if self._sources is not None:
            self._sources.update({}, targets)

    def _inhibited_by_waiting(self, context: Context, written: Iterable[str]) -> list[str]:
        """What these subjects inhibit, directly or not, if an alert that waits for its group may be why."""
        if self._sources is None or not (waiting := groups.held_subjects(context)):
            return []
        opened = filter(None, map(context.state.open_incident, written))
        ring, found = (
            [one.service for one in opened if one.muted or one.service in waiting],
            dict[str, None](),
        )
        while ring:
            sources = (*ring, *causes.dependents_of(context.settings, *ring))
            ring = [one for one in self._sources.inhibited_by(sources) if one not in found]
            found |= dict.fromkeys(ring)
        return list(found)

    def _queue_after_change(self, context: Context, subject: str) -> SubjectQueue:
        incident = context.state.open_incident(subject)
        if _needs_transition(context, subject) or (
            incident and incident.muted and incident.muted.why is MuteReason.HELD
        ):
            return self._urgent
        return self._changed if incident else self._ended

    def _add(self, context: Context, subject: str, wanted: SubjectQueue) -> None:
        if subject in self._priorities:
            self._place(subject, wanted, self._priorities[subject])
        else:
            self._unrouted[wanted].add(subject, routing.provisional_priority(context, subject))

    def _route(self, context: Context) -> None:
        for queue, unrouted in self._unrouted.items():
            unrouted.needs = queue.needs
            for subject in islice(unrouted.drain(), ROUTED_MAX):
                self._place(subject, queue, self._priority(context, subject))

    def _place(self, subject: str, wanted: SubjectQueue, key: Priority) -> None:
        for queue in self._queues:
            if queue is wanted or subject in queue:
                break
        for later in self._queues[self._queues.index(queue) + 1 :]:
            later.discard(subject)
        queue.add(subject, key)

    def _priority(self, context: Context, subject: str) -> Priority:
        if subject not in self._priorities:
            self._priorities[subject] = routing.priority_of(context, subject)
        return self._priorities[subject]


def _needs_transition(context: Context, subject: str) -> bool:
    """True if the subject's status differs from that in the ledger."""
    incident, held = context.state.open_incident(subject), context.view.held_verdicts.get(subject)
    return held is not None and held.level not in (incident.level if incident else Level.UP, Level.UNKNOWN)


def _has_same_rules(old: Settings, new: Settings) -> bool:
    """True if the settings differ at most in their services. Rules can name a service by a former name."""
    return old is new or (
        _RULES(old) == _RULES(new)
        and list(old.channels) == list(new.channels)
        and old.former_names == new.former_names
    )


def _reconfigured(before: Context, context: Context) -> Iterator[str]:
    """The changed services, and the incidents that another configuration in force ends."""
    yield from changed(before.settings.services, context.settings.services)
    if before.settings is not context.settings:  # certificates are routed by their services
        yield from context.state.certificates or ()
    old, new = ((one.config, decide.is_config_agreed(one)) for one in (before.state, context.state))
    if old != new and before.state.incidents:  # otherwise all are new to the agenda
        opened = (one for one in context.state.incidents.values() if one.is_open)
        yield from (one.service for one in opened if orphan_reason(context, one))


def _with_changed_status(before: Context, context: Context) -> Iterator[str]:
    """The subjects with new votes, pings or statuses. A heartbeat whose age has merely grown is ignored."""
    yield from changed(before.state.heartbeats, context.state.heartbeats)
    yield from changed(before.state.certificates or {}, context.state.certificates or {})
    for subject in changed(before.view.held_verdicts, context.view.held_verdicts):
        service = context.settings.services.get(subject)
        is_heartbeat = service is not None and isinstance(service.target, HeartbeatTarget)
        if not is_heartbeat or _levels(before, subject) != _levels(context, subject):
            yield subject


def _levels(context: Context, subject: str) -> object:
    held = context.view.held_verdicts.get(subject)
    return held and (held.level, held.verdict.level, held.since_boot)


def _with_changed_rows(before: State, state: State) -> Iterator[str]:
    yield from with_changed_incidents(before, state)
    if not before.notifications:  # as after a takeover: every row is new, so those of members are too
        yield from [item.service for item in state.notifications.values() if item.incident]
        return
    for key in changed(before.notifications, state.notifications):
        old, new = before.notifications.get(key), state.notifications.get(key)
        item = new or before.notifications[key]
        if item.incident:
            yield item.service
        # Members share the outcome of their message. A member that joins or leaves has a changed row.
        if item.members and _outcome(old) != _outcome(new):
            yield from _services(item.members, state)


def _outcome(message: Notification | None) -> object:
    return message and (message.stage, message.arrival, message.settled_wall)


def _services(ids: Iterable[str], state: State) -> list[str]:
    return [state.notifications[key].service for key in ids if key in state.notifications]


def _shared_inputs(context: Context, deadlines: Deadlines) -> dict[str, object]:
    """What the rules for a subject read besides the settings, its own rows and those of its causes.

    Each entry has an example in tests/unit/core/test_agenda_inputs.py that fails without it.
    """
    state, settings, view, now = context.state, context.settings, context.view, context.now
    rotations = settings.rotations
    return {
        "silences": state.silences,
        "active silences": muting.active_now(state, settings, now.wall),
        "hours": [schedules.is_active(route.active, now.wall) for route in settings.routes if route.active],
        "swaps": state.swaps,
        "on call": [oncall.channel_of(name, settings, state.swaps, now.wall) for name in rotations],
        "on call without swaps": [oncall.channel_of(name, settings, (), now.wall) for name in rotations],
        "full channels": [is_full(context, name) for name in settings.channels],
        "undeliverable causes": muting.undeliverable_causes(context),
        "fresh reports": [now.boot - boot <= quorum.FRESH_S for boot in view.reported_boot.values()],
        "resuming": quorum.is_resuming(view, now),
        "starting": muting.is_starting(context),
        "clock set back": deadlines.setbacks,
    }


def _subjects_of(command: Command, state: State) -> list[str]:
    """The subjects for which the command must be derived again if it is lost."""
    if isinstance(command, Transition):
        return [command.service]
    if isinstance(command, Mute | Enqueue) and command.incident:
        return [state.incidents[command.incident].service]
    if isinstance(command, Enqueue):
        return _services(command.draft.members, state)
    return _services([command.id], state) if isinstance(command, Drop) else []
