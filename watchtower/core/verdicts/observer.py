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
from watchtower.core.model import Instant, Level, Opinion, State, Verdict
from watchtower.core.rules import matching, placement
from watchtower.core.rules.priority import Priority, SubjectQueue, priority
from watchtower.core.settings import Service, Settings
from watchtower.core.tables import Table
from watchtower.core.verdicts import evaluate, other_configs
from watchtower.core.verdicts.deadlines import Deadlines
from watchtower.core.verdicts.placement import is_unprobed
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
        self._outages: dict[str, None] = {}
        """The known outages that are due, oldest first."""
        self._causes, self._others = SubjectQueue(), SubjectQueue()
        """The failing and recovering services that wait for a pass. Those that can mute others go first."""

    def observe(self, state: State, settings: Settings, view: View, now: Instant) -> dict[str, HeldVerdict]:
        """The current status of every subject. `view.held_verdicts` must be the previous result."""
        # If this pass fails, the next one evaluates everything.
        known, self._settings = self._settings, None
        due, voters = self._deadlines.advance(now), evaluate.voters_of(state, settings, view, now)
        rows = [(name, row.default, row.boot_id) for name, row in state.peers.items()]
        configs = (state.config, [row.config_hash for row in state.peers.values()], voters.switching)
        shared = (
            voters.eligible,
            voters.others,
            voters.missing,
            voters.unknown_config,
            configs if voters.unknown_config or voters.others else (),
            voters.drained,
            state.members,
            state.replaced,
            rows,
            view.has_quorum,
            self._deadlines.setbacks,
        )
        self._passed_boot = self._passed_boot or now.boot
        alerts = state.alerts or {}
        held: dict[str, HeldVerdict]
        if known is not None and shared == self._shared:
            if settings is not known or configs != self._configs:
                due += changed(known.services, settings.services)
                # Only these statuses depend on which of the known configurations a peer runs.
                due += other_configs.differing(view) + self._differing
                due += [service.name for service in settings.pinned if voters.missing]
            names, held = dict.fromkeys((*due, *self._changed(state))), Table(view.held_verdicts)
        else:
            names = dict.fromkeys((*settings.services, *alerts))
            held = dict.fromkeys(settings.services, self._undecided(None))  # in the order of the file
        for name in (*names, *self._own):
            if name not in settings.services and name not in alerts:
                held.pop(name, None)
        services = self._in_turn(names, held, state, settings, view)
        for name, one, lasting_s in self._of_services(services, voters, state, view, now):
            held[name] = one
            self._deadlines.set(name, lasting_s)
        for name, one in evaluate.of_alerts([name for name in names if name in alerts], state, view, now):
            held[name] = one
            self._deadlines.set(name, lasts_s(state, name, now.wall))
        own = evaluate.of_monitoring(held, state, settings, view, now)
        held.update(own)
        if settings is not known:
            self._differing = other_configs.differing(view)
        self._state, self._settings, self._shared, self._configs = state, settings, shared, configs
        self._own, self._passed_boot = list(own), now.boot
        return held

    def _in_turn(
        self, names: Iterable[str], held: dict[str, HeldVerdict], state: State, settings: Settings, view: View
    ) -> list[Service]:
        """The services to evaluate now. The others get a status in `held` that calls for no transition.

        So nothing wrong is decided while a status is outdated.
        """
        due: dict[str, Service] = {}
        for service in filter(None, map(settings.services.get, names)):
            name = service.name
            old, incident = view.held_verdicts.get(name), state.open_incident(name)
            if (
                old
                and incident
                and incident.level in _OUTAGES
                and old.level in (incident.level, Level.UNKNOWN)
            ):
                held[name], self._outages[name] = old, None
            else:
                self._outages.pop(name, None)
                due[name] = service
        if len(due) > CHANGING_MAX or self._causes or self._others:
            may_mute = settings.cached(_may_mute_others)
            for name in _changing(due, state):
                (self._causes if name in may_mute else self._others).add(name, _priority(due.pop(name)))
                held[name] = self._undecided(view.held_verdicts.get(name))
            for name in due:  # what is healthy again must not use up a place
                self._causes.discard(name)
                self._others.discard(name)
        waiting = chain(self._causes.drain(), self._others.drain())
        for name in (*islice(waiting, CHANGING_MAX), *islice(self._outages, OUTAGES_MAX)):
            self._outages.pop(name, None)
            if name in settings.services:
                due[name] = settings.services[name]
        return list(due.values())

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
        read = state.peers if voters.unknown_config else (*voters.eligible, *voters.others, *voters.drained)
        rows = [state.row(peer).votes for peer in read]
        earlier = view.earlier_voters.values()
        known: dict[object, tuple[HeldVerdict, float]] = {}
        for service in services:
            name, is_by_votes = service.name, evaluate.is_by_votes(service)
            old = view.held_verdicts.get(name)
            if old is not None and old.verdict.level is not None:  # its rule has applied ever since
                old = replace(old, held_boot=self._passed_boot)
            opinions = [votes[name].opinion if name in votes else None for votes in rows]
            # The reason of a DNS service quotes the votes.
            is_plain = _NOT_FAILING.issuperset(opinions) and not (any(opinions) and service.kind == "dns")
            key: object = name
            if is_by_votes and is_plain and not state.service(name).open:
                peers = (
                    service.voters,
                    service.is_pinned,
                    service.ranking and placement.voters(state, service),
                    *[changes.get(name) for changes in earlier],
                    other_configs.new_values_wait_s(service, state, view, now),
                )
                key = (
                    peers,
                    old and (old.level, old.since_boot, old.held_boot, is_unprobed(old.verdict)),
                    *opinions,
                )
            if key not in known:
                held = evaluate.remember(
                    old, evaluate.service_verdict(service, voters, state, view, now), now
                )
                lasting_s = 0.0
                if is_by_votes:
                    lasting_s = evaluate.lasts_s(service, held, voters, state, view=view, now=now)
                known[key] = held, lasting_s
            yield name, *known[key]

    def _changed(self, state: State) -> list[str]:
        before = self._state
        names = changed(before.services, state.services) + changed(before.alerts or {}, state.alerts or {})
        names += [state.incidents[number].service for number in written(before.incidents, state.incidents)]
        for peer, row in state.peers.items():
            names += changed(before.row(peer).votes, row.votes)
        return names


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
