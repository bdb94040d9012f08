"""The timeline of a run: first peer, majority, delivered, resolved.

Its times are by the peers' clocks, so the clock of the runner's host does not matter.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from watchtower.core.chaos.builtin import may_repeat, sender_of
from watchtower.core.chaos.snapshot import ClusterSnapshot
from watchtower.core.model import Level, NoticeKind, Notification, Stage
from watchtower.core.records.chaos import EXPERIMENT_PREFIX, RESTORE_PREFIX, RunEvent

FIRST_PEER: Final = "first_peer"
"""This event is known only once the incident has opened, so it may be reported after later events."""
_OWN: Final = (EXPERIMENT_PREFIX, RESTORE_PREFIX)


class Timeline:
    """The events after `start`, the snapshot taken just before the fault."""

    def __init__(self, start: ClusterSnapshot) -> None:
        self._start = self._last = start
        self._seen: set[RunEvent] = set()

    def see(self, snapshot: ClusterSnapshot) -> list[RunEvent]:
        """The events that no earlier snapshot has shown, oldest first."""
        new = [event for event in dict.fromkeys(self._events(snapshot)) if event not in self._seen]
        self._seen.update(new)
        self._last = snapshot
        return sorted(new, key=lambda event: event.at_s)

    def _events(self, snapshot: ClusterSnapshot) -> Iterator[RunEvent]:
        numbers = set()
        for incident in snapshot.incidents:
            if incident.number > self._start.last_incident and not incident.service.startswith(_OWN):
                numbers.add(incident.number)
                text = f"{_title(incident.service)}: first failure seen"
                yield self._event(incident.since_wall, FIRST_PEER, text)
        yield from self._changes(snapshot)
        by_id = {item.id: item for item in snapshot.notifications}
        for item in snapshot.notifications:
            sent = by_id.get(item.digest, item)
            if item.incident in numbers and sent.stage is Stage.DELIVERED:
                yield self._delivery(item, sent)

    def _changes(self, snapshot: ClusterSnapshot) -> Iterator[RunEvent]:
        """Yield the changes of status. Incidents would miss a fault that is restored before one opens."""
        latest = {one.service: one for one in sorted(snapshot.incidents, key=lambda one: one.number)}
        for name, level in snapshot.levels.items():
            if level is self._last.levels.get(name, Level.UP) or name.startswith(_OWN):
                continue
            steps = latest[name].timeline if name in latest else ()
            walls = (one.at_wall for one in steps if one.level is level and one.at_wall > self._last.at_wall)
            kind, note = ("resolved", "") if level is Level.UP else ("majority", "confirmed by the peers")
            yield self._event(min(walls, default=snapshot.at_wall), kind, f"{_title(name)} is {level}", note)

    def _delivery(self, item: Notification, sent: Notification) -> RunEvent:
        word = item.notice.level if item.kind is NoticeKind.FIRING else item.kind
        text = f'"{word.upper()} {_title(item.service)}" delivered to {sent.channel} by {sender_of(sent)}'
        note = ("maybe twice" if may_repeat(sent) else "once") + (", in a digest" if item.digest else "")
        return self._event(sent.settled_wall, "delivered", text, note)

    def _event(self, at_wall: float, kind: str, text: str, note: str = "") -> RunEvent:
        # A probe that the fault made fail may have begun before it.
        return RunEvent(
            at_s=max(0.0, round(at_wall - self._start.at_wall, 1)), kind=kind, text=text, note=note
        )


def _title(subject: str) -> str:
    return subject.replace("/", " ")
