"""Turns the statuses that this peer derives from the ledger into spans. Pure.

Every peer records, so the history needs no leader and has no gap when one dies. A peer records only while it
can know the cluster's statuses. Time in which no peer could is time without data.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from collections.abc import Set as AbstractSet
from itertools import pairwise
from typing import Final

from watchtower.core.alerting import holds, muting
from watchtower.core.changes import changed
from watchtower.core.history.spans import CLUSTER, DAY_S, Layer, Span, Spans, split, union
from watchtower.core.model import Incident, Level, Matcher, MuteReason
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Snapshot
from watchtower.core.verdicts import quorum
from watchtower.core.view import STILL_S, HeldVerdict

STEP_S: Final = 10
"""Lasting spans grow at multiples of this, the same at all peers, so there is rarely anything to merge."""
GAP_MAX_S: Final = 10
"""A status holds through a shorter gap, such as an election, because its votes are still valid."""
EARLY_S: Final = 2
"""A service is down for a moment before its incident opens."""
_LAYERS: Final = {
    Level.DOWN: Layer.DOWN,
    Level.DEGRADED: Layer.DEGRADED,
    Level.PARTIAL: Layer.PARTIAL,
    Level.UNKNOWN: Layer.UNKNOWN,
}


def knows_verdicts(snap: Snapshot) -> bool:
    """Whether this peer has a majority, the right time, the current settings and all live peers' reports."""
    me, state, view, now = snap.settings.me, snap.state, snap.view, snap.now
    return (
        snap.cluster.has_quorum
        and quorum.ineligible(state, me, view, now) is None
        and state.config.hash == snap.settings.config_hash
        and quorum.joined_s(me, view, now) >= STILL_S
        and not quorum.is_resuming(view, now)
    )


def _changed_wall(incident: Incident) -> float:
    """When the incident last changed its status; 0.0 if it has not."""
    changes = (step.at_wall for before, step in pairwise(incident.timeline) if step.level is not before.level)
    return max(changes, default=0.0)


class Recorder:
    """Call `observe` about once a second. What it sees holds until the next call."""

    def __init__(self, spans: Spans) -> None:
        self._spans = spans
        self._last = 0
        self._written = 0
        self._open: dict[str, tuple[Layer, int]] = {}
        """The services that are not up: their layer, and since when."""
        self._services: Collection[str] = ()
        self._configured_until = 0
        self._removed: set[str] = set()
        self._left: dict[str, int] = {}
        self._watched: list[Span] = []
        """The time that this process has observed in the last day."""
        self._seen_version = 0
        self._rules: tuple[tuple[Matcher, ...], ...] = ()
        self._configured: Mapping[str, Service] = {}
        self._in_maintenance: dict[str, Layer] = {}
        self._by_cause: dict[str, Layer] = {}
        self._verdicts: Mapping[str, HeldVerdict] = {}
        self._troubled: dict[str, Layer] = {}
        self._incidents: Mapping[int, Incident] = {}
        self._layers: dict[str, Layer] = {}
        """The layers of `_open`."""
        self._internal: set[str] = set()
        self._internal_since: dict[str, int] = {}

    def observe(self, snap: Snapshot) -> None:
        """Record the current statuses, if this peer knows them."""
        if not knows_verdicts(snap):
            self.flush()
            return
        settings = snap.settings
        rules = muting.maintenance_rules(snap.state, settings, snap.now.wall)
        self._follow_settings(settings, rules)
        verdicts = snap.view.held_verdicts
        names, self._verdicts = changed(self._verdicts, verdicts), verdicts
        self._follow_verdicts(names)
        if snap.state.incidents is not self._incidents:
            self._incidents = snap.state.incidents
            self._follow_causes(snap)
        troubled = self._troubled | self._in_maintenance | self._by_cause
        self.record(int(snap.now.wall), settings.services, troubled, self._internal)

    def _follow_settings(self, settings: Settings, rules: tuple[tuple[Matcher, ...], ...]) -> None:
        names, self._configured = changed(self._configured, settings.services), settings.services
        self._follow_verdicts(names)
        if rules != self._rules:
            self._rules, self._in_maintenance, names = rules, {}, list(settings.services)
        for name in names:
            self._in_maintenance.pop(name, None)
        if present := [name for name in names if name in settings.services]:
            self._in_maintenance |= dict.fromkeys(
                muting.muted_if_down(rules, settings, present), Layer.MAINTENANCE
            )

    def _follow_verdicts(self, names: list[str]) -> None:
        for name in names:
            held = self._verdicts.get(name)
            if held is not None and held.level is not Level.UP and name in self._configured:
                self._troubled[name] = _LAYERS[held.level]
            else:
                self._troubled.pop(name, None)
            if held is not None and held.is_internal:
                self._internal.add(name)
            else:
                self._internal.discard(name)

    def _follow_causes(self, snap: Snapshot) -> None:
        """Count outages caused by maintenance as maintenance, including the waits before and after."""
        before, now_wall = self._by_cause, snap.now.wall
        opened = filter(None, map(snap.state.open_incident, before))
        waiting = (one.service for one in opened if one.muted and one.muted.why is MuteReason.HELD)
        self._by_cause = dict.fromkeys(waiting, Layer.MAINTENANCE)
        for incident in muting.in_maintenance_by_cause(snap.state):
            name = incident.service
            self._by_cause[name] = Layer.MAINTENANCE
            service = None if name in before else snap.settings.services.get(name)
            # The incident may have been open for a warning.
            failed_wall = max(incident.opened_wall, _changed_wall(incident))
            if service and 0 <= now_wall - failed_wall <= holds.for_cause_s(service, snap.settings) + EARLY_S:
                self._spans.add(Layer.MAINTENANCE, name, [(int(failed_wall) - EARLY_S, int(now_wall))])

    def record(
        self,
        second: int,
        services: Collection[str],
        troubled: Mapping[str, Layer],
        internal: AbstractSet[str] = frozenset(),
    ) -> None:
        """From `second` on, all `services` but the `troubled` are up. Some have only `internal` warnings."""
        if not 0 <= second - self._last <= GAP_MAX_S:  # this peer was blind, or the clock was set
            self.flush()
            self._open, self._layers, self._written, self._configured_until = {}, {}, second, 0
            self._internal_since = {}
        self._last = second
        self._configure(second, services)
        layers = {**troubled, **dict.fromkeys(self._removed, Layer.REMOVED)}
        for name in changed(self._layers, layers):
            if name in self._open:
                layer, since = self._open.pop(name)
                self._spans.add(layer, name, [(since, second)])
            if name in layers:
                self._open[name] = (layers[name], second)
        self._layers = layers
        for name in self._internal_since.keys() ^ internal:
            if name in internal:
                self._internal_since[name] = second
            else:
                self._spans.add(Layer.INTERNAL, name, [(self._internal_since.pop(name), second)])
        self._write(second // STEP_S * STEP_S)

    def flush(self) -> None:
        """Write everything up to the last observation."""
        self._write(self._last)
        if self._last:
            self._find_removed()

    def _write(self, until: int) -> None:
        if until > self._written:
            for name, (layer, since) in self._open.items():
                self._spans.add(layer, name, [(since, until)])
            for name, since in self._internal_since.items():
                self._spans.add(Layer.INTERNAL, name, [(since, until)])
            self._spans.add(Layer.WATCHED, CLUSTER, [(self._written, until)])
            recent = (span for span in self._watched if span[1] > until - DAY_S)
            self._watched, self._written = union((*recent, (self._written, until))), until

    def _configure(self, second: int, services: Collection[str]) -> None:
        """Mark the services as configured to the end of the day: one that stays up costs nothing more.

        One that leaves the configuration before then is marked as removed for the rest of the time.
        """
        is_reloaded = services is not self._services and set(services) != set(self._services)
        if is_reloaded:
            self._write(second)
            for name in services:
                if name not in self._services:
                    self._spans.add(Layer.REMOVED, name, self._watched_without(name))
            self._left = {name: at for name, at in self._left.items() if at > second - DAY_S}
            self._left.update((name, second) for name in self._services if name not in services)
        self._services = services
        if is_reloaded or second + GAP_MAX_S > self._configured_until:
            self._configured_until = ((second + GAP_MAX_S) // DAY_S + 1) * DAY_S
            self._removed, self._seen_version = set(), 0
            for name in services:
                self._spans.add(Layer.CONFIGURED, name, [(second, self._configured_until)])
        self._find_removed()

    def _find_removed(self) -> None:
        """Mark removed services, also in the past: a peer that was away or wiped learns of them late."""
        spans = self._spans
        for name in spans.changed(Layer.CONFIGURED, self._seen_version):
            if name not in self._services:
                configured = spans.within(Layer.CONFIGURED, name)
                spans.add(Layer.REMOVED, name, split(self._watched_without(name), configured)[0])
                if configured[-1][1] > self._written:
                    self._removed.add(name)
                    self._open.setdefault(name, (Layer.REMOVED, self._written))
                    self._layers.setdefault(name, Layer.REMOVED)
        self._seen_version = spans.version

    def _watched_without(self, name: str) -> list[Span]:
        """What this process recorded in the last day, since the service left its configuration."""
        since = max(self._left.get(name, 0), self._last - DAY_S)
        return split(self._watched, union([(since, self._last)]))[0]
