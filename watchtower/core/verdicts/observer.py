"""Keeps the statuses up to date by evaluating only the services and alerts that have changed or are due.

The result is that of `evaluate.observe`, except for `held_boot` where a rule currently applies, and for the
services that do not fit into a pass.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from msgspec.structs import replace

from watchtower.core.changes import changed, written
from watchtower.core.model import Incident, Instant, Level, Opinion, State, Verdict, Vote
from watchtower.core.rules import matching, placement
from watchtower.core.rules.priority import Priority, SubjectQueue, priority
from watchtower.core.settings import Service, Settings
from watchtower.core.tables import Table
from watchtower.core.verdicts import certificates, evaluate, other_configs, quorum
from watchtower.core.verdicts.deadlines import Deadlines
from watchtower.core.verdicts.prometheus import lasts_s
from watchtower.core.view import HeldVerdict, View

OUTAGES_MAX: Final = 1_000
"""The limit per pass for services whose outage is in the ledger. The others keep their status for now.

All are due when a peer comes or goes, and 25,000 would block the event loop for a second.
"""
CHANGING_MAX: Final = 1_000
"""The limit per pass for the other services that fail or recover. Healthy ones share their evaluation."""
_WAITING: Final = Verdict(level=None, reason="not evaluated yet")
_OUTAGES: Final = frozenset((Level.DOWN, Level.DEGRADED))
_NOT_FAILING: Final = frozenset((None, Opinion.UP, Opinion.UNKNOWN))


class Observer:
    """Evaluates statuses and remembers the previous pass. It reads no clock and does no I/O."""

    def __init__(self) -> None:
        self._state = State()
        self._settings: Settings | None = None
        self._shared: tuple[object, ...] = ()
        self._configs: tuple[object, ...] = ()
        self._differing: list[str] = []
        self._passed_boot = 0.0
        self._deadlines = Deadlines()
        self._own: list[str] = []
        """The subjects about the monitoring itself, such as channels, that had a status in the last pass."""
        self._outages: dict[str, None] = {}
        """The known outages that are due, oldest first."""
        self._causes = SubjectQueue()
        """The failing and recovering services that wait for a pass, and can mute others. They go first."""
        self._others = SubjectQueue()

    def observe(self, state: State, settings: Settings, view: View, now: Instant) -> dict[str, HeldVerdict]:
        """The current status of every subject. `view.held_verdicts` must be the previous result.

        The invariant: a status is kept only while nothing that it was computed from has changed. That is its
        own votes, settings and incident, its deadline, and the inputs that all services share.
        """
        settings_before = self._settings
        self._settings = None  # if this pass fails, the next one evaluates everything
        self._passed_boot = self._passed_boot or now.boot
        expired = self._deadlines.advance(now)
        voters = evaluate.voters_of(state, settings, view, now)
        configs = (state.config, [row.config_hash for row in state.peers.values()], voters.switching)
        shared = self._shared_inputs(state, view, voters, configs)

        held: dict[str, HeldVerdict]
        if settings_before is None or shared != self._shared:
            due = dict.fromkeys((*settings.services, *(state.alerts or ()), *(state.certificates or ())))
            held = dict.fromkeys(settings.services, self._undecided(None))  # in the order of the file
        else:
            if settings is not settings_before or configs != self._configs:
                expired += self._reconfigured(settings_before, settings, view, voters)
            due = dict.fromkeys((*expired, *self._changed(state)))
            held = Table(view.held_verdicts)

        self._forget_removed(held, due, state, settings)
        services = self._take_turn(due, held, state, settings, view)
        for name, verdict, lasting_s in self._of_services(services, voters, state, view, now):
            held[name] = verdict
            self._deadlines.set(name, lasting_s)
        due_alerts = [name for name in due if name in (state.alerts or ())]
        for name, verdict in evaluate.of_alerts(due_alerts, state, view, now):
            held[name] = verdict
            self._deadlines.set(name, lasts_s(state, name, now.wall))
        due_certificates = [name for name in due if name in (state.certificates or ())]
        held.update(dict(evaluate.of_certificates(due_certificates, state, view, now)))
        for name in due_certificates:
            self._deadlines.set(name, certificates.lasts_s(state, name, now.wall))
        of_monitoring = evaluate.of_monitoring(held, state, settings, view, now)
        held.update(of_monitoring)

        if settings is not settings_before:
            self._differing = other_configs.differing(view)
        self._state = state
        self._settings = settings
        self._shared = shared
        self._configs = configs
        self._own = list(of_monitoring)
        self._passed_boot = now.boot
        return held

    def _shared_inputs(
        self, state: State, view: View, voters: evaluate.Voters, configs: tuple[object, ...]
    ) -> tuple[object, ...]:
        """All that the status of every service depends on."""
        return (
            voters.eligible,
            voters.others,
            voters.missing,
            voters.unknown_config,
            configs if voters.unknown_config or voters.others else (),
            voters.drained,
            state.members,
            state.replaced,
            [(name, row.default, row.boot_id) for name, row in state.peers.items()],
            view.has_quorum,
            self._deadlines.setbacks,
        )

    def _reconfigured(
        self, before: Settings, settings: Settings, view: View, voters: evaluate.Voters
    ) -> list[str]:
        """The services whose status may change because this peer or another runs a new configuration."""
        names = changed(before.services, settings.services)
        # Only these statuses depend on which of the known configurations a peer runs.
        names += other_configs.differing(view) + self._differing
        if voters.missing:
            names += [service.name for service in settings.pinned]
        return names

    def _forget_removed(
        self, held: dict[str, HeldVerdict], due: Iterable[str], state: State, settings: Settings
    ) -> None:
        """Drop the statuses of removed subjects, and those of certificates and the monitoring: made anew."""
        alerts = state.alerts or {}
        for name in (*due, *self._own):
            if name not in settings.services and name not in alerts:
                held.pop(name, None)

    def _take_turn(
        self, names: Iterable[str], held: dict[str, HeldVerdict], state: State, settings: Settings, view: View
    ) -> list[Service]:
        """The services to evaluate now. The others are queued for a later pass.

        A queued service gets a status in `held` that calls for no transition. So nothing wrong is decided
        while a status is outdated.
        """
        due: dict[str, Service] = {}
        for service in filter(None, map(settings.services.get, names)):
            name = service.name
            old = view.held_verdicts.get(name)
            if old is not None and _is_known_outage(old, state.open_incident(name)):
                held[name] = old
                self._outages[name] = None
            else:
                self._outages.pop(name, None)
                due[name] = service
        if len(due) > CHANGING_MAX or self._causes or self._others:
            self._queue_changing(due, held, state, settings, view)
        changing = chain(self._causes.drain(), self._others.drain())
        for name in (*islice(changing, CHANGING_MAX), *islice(self._outages, OUTAGES_MAX)):
            self._outages.pop(name, None)
            if name in settings.services:
                due[name] = settings.services[name]
        return list(due.values())

    def _queue_changing(
        self,
        due: dict[str, Service],
        held: dict[str, HeldVerdict],
        state: State,
        settings: Settings,
        view: View,
    ) -> None:
        """Move the services that may be failing or recovering from `due` to the queues."""
        may_mute = settings.cached(_may_mute_others)
        for name in _changing(due, state):
            queue = self._causes if name in may_mute else self._others
            queue.add(name, _priority(due.pop(name)))
            held[name] = self._undecided(view.held_verdicts.get(name))
        for name in due:  # what is healthy again must not use up a place
            self._causes.discard(name)
            self._others.discard(name)

    def _undecided(self, old: HeldVerdict | None) -> HeldVerdict:
        """The status as it is held while no rule applies."""
        if old is None:
            boot = self._passed_boot
            return HeldVerdict(verdict=_WAITING, level=Level.UNKNOWN, since_boot=boot, held_boot=boot)
        if old.verdict.level is None:
            return old
        return replace(old, verdict=replace(old.verdict, level=None), held_boot=self._passed_boot)

    def _of_services(
        self, services: Iterable[Service], voters: evaluate.Voters, state: State, view: View, now: Instant
    ) -> Iterator[tuple[str, HeldVerdict, float]]:
        """Yield each service's status and how long it holds. Similar healthy services share one result."""
        peers = state.peers if voters.unknown_config else (*voters.eligible, *voters.others, *voters.drained)
        rows = [state.row(peer).votes for peer in peers]
        results: dict[object, tuple[HeldVerdict, float]] = {}
        for service in services:
            name = service.name
            old = view.held_verdicts.get(name)
            if old is not None and old.verdict.level is not None:  # its rule has applied ever since
                old = replace(old, held_boot=self._passed_boot)
            opinions = [_worst_opinion(votes[name]) if name in votes else None for votes in rows]
            key = _sharing_key(service, old, opinions, state=state, view=view, now=now)
            if key not in results:
                results[key] = _evaluated(service, old, voters, state=state, view=view, now=now)
            yield name, *results[key]

    def _changed(self, state: State) -> list[str]:
        before = self._state
        names = changed(before.services, state.services) + changed(before.alerts or {}, state.alerts or {})
        names += changed(before.certificates or {}, state.certificates or {})
        names += [state.incidents[number].service for number in written(before.incidents, state.incidents)]
        for peer, row in state.peers.items():
            names += changed(before.row(peer).votes, row.votes)
        return names


def _is_known_outage(old: HeldVerdict, incident: Incident | None) -> bool:
    """True if the ledger has the outage, and the previous status did not contradict it."""
    if incident is None or incident.level not in _OUTAGES:
        return False
    return old.level in (incident.level, Level.UNKNOWN)


def _worst_opinion(vote: Vote) -> Opinion:
    """A service whose probes have failed or end at a login is not like the healthy ones."""
    is_at_login = quorum.is_at_login(vote) or quorum.saw_only_login(vote)
    return Opinion.DOWN if vote.recent or vote.failed_probes or is_at_login else vote.opinion


def _sharing_key(
    service: Service,
    old: HeldVerdict | None,
    opinions: list[Opinion | None],
    *,
    state: State,
    view: View,
    now: Instant,
) -> object:
    """All that the status of a healthy service depends on. For any other service, its name."""
    name = service.name
    if not _NOT_FAILING.issuperset(opinions) or state.service(name).open or not evaluate.is_by_votes(service):
        return name
    if service.kind == "dns" and any(opinions):  # its reason quotes the votes
        return name
    voters = (
        service.voters,
        service.is_pinned,
        service.ranking and placement.voters(state, service),
        *[changes.get(name) for changes in view.earlier_voters.values()],
        other_configs.new_values_wait_s(service, state, view, now),
    )
    history = old and (old.level, old.since_boot, old.held_boot, old.verdict.awaits)
    return voters, history, *opinions


def _evaluated(
    service: Service,
    old: HeldVerdict | None,
    voters: evaluate.Voters,
    *,
    state: State,
    view: View,
    now: Instant,
) -> tuple[HeldVerdict, float]:
    """The status of a service, and how long it holds. One that depends on more than votes is always due."""
    held = evaluate.remember(old, evaluate.service_verdict(service, voters, state, view, now), now)
    if not evaluate.is_by_votes(service):
        return held, 0.0
    return held, evaluate.lasts_s(service, held, voters, state, view=view, now=now)


def _changing(due: dict[str, Service], state: State) -> list[str]:
    """Those of the services that may be failing or recovering."""
    rows = (row.votes for row in state.peers.values())
    failing = {
        name for votes in rows for name in due if name in votes and votes[name].opinion not in _NOT_FAILING
    }
    return [
        name
        for name, service in due.items()
        if (name in failing or state.service(name).open) and evaluate.is_by_votes(service)
    ]


def _priority(service: Service) -> Priority:
    """Routing would cost as much as evaluating, so services that are declared alike count as one team."""
    return priority(service.severity, service.alert or (service.group, *chain.from_iterable(service.labels)))


def _may_mute_others(settings: Settings) -> set[str]:
    """The services that others need, and those that an inhibition names as sources at some status."""
    sources = matching.Index(
        tuple(one for one in rule.source if one.label != "level")
        for rule in settings.inhibitions
        if rule.probes
    )
    inhibiting = (
        name
        for name, service in (settings.services.items() if settings.inhibitions else ())
        if sources.fitting(matching.facts(name, Level.DOWN, service.severity, settings))
    )
    return {*settings.graph.dependents, *inhibiting}
