"""When groups and dead man's switches get their messages while there is no majority.

The keys and times are those of alerting/groups.py. They continue from the last known ledger, and from what
any peer has sent since.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

from watchtower.core.alerting import groups, routing
from watchtower.core.ledger.groups import flushed_wall
from watchtower.core.model import zero_if_future
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.records.prometheus import is_posted
from watchtower.core.status import UnconfirmedAlert

SEPARATE_MAX: Final = 10
SEPARATE_WITHIN_S: Final = 60.0
"""A channel that people read gets at most SEPARATE_MAX messages about single groups in this time.

Further groups share a message.
"""

_Row = tuple[str, str]
"""A channel and the key of a group."""


class LocalGroups:
    """The timers of groups and dead man's switches on this peer. Call `begin` in every step."""

    def __init__(self) -> None:
        self._flushed_wall: dict[_Row, float] = {}
        self._asked: set[_Row] = set()
        self._known_wall: dict[_Row, float] = {}
        """The groups that a channel was alerted of, with the time of their latest unconfirmed alert."""
        self._sent_boot: dict[str, tuple[float, ...]] = {}
        self._fed_boot: dict[tuple[str, str], float] = {}

    def begin(self, step: StepContext, unresolved: Iterable[UnconfirmedAlert]) -> None:
        """Find the groups that are still active, and forget the others."""
        known: dict[_Row, float] = {}
        if step.settings.grouping_routes and step.reported_kinds:
            members = [(channel, items[0].service, 0.0) for channel, _, items in step.ledger.unended()]
            for alert in unresolved:
                at_wall = 0.0 if alert.replaces else zero_if_future(alert.at_wall, step.context.now.wall)
                members += ((alert.channel, subject, at_wall) for subject in alert.subjects)
            for channel, subject, at_wall in members:
                if subject in step.own.down or step.wants_recovery(subject, channel):
                    row = channel, step.group(subject, channel)
                    known[row] = max(at_wall, known.get(row, 0.0))
        flushed = self._flushed_wall.items()
        self._flushed_wall = {row: wall for row, wall in flushed if row in known or row in self._asked}
        self._known_wall, self._asked = known, set()

    def messages(
        self, step: StepContext, channel: str, subjects: Iterable[str], *, may_wait: bool
    ) -> dict[str, list[str]]:
        """Split the changed subjects that are due into messages, by group key.

        The key "" holds the subjects that do not get a message for their own group.
        """
        tracks_groups = step.settings.traits(channel).tracks_groups
        found: dict[str, list[str]] = {}
        for subject in subjects:
            key = step.group(subject, channel) or (subject if tracks_groups else "")
            found.setdefault(key, []).append(subject)
        if may_wait and not step.status.has_quorum:
            found = {
                key: due
                for key, some in found.items()
                if (due := self._flush_if_due(step, (channel, key), some))
            }
        recent = sum(step.boot - boot < SEPARATE_WITHIN_S for boot in self._sent_boot.get(channel, ()))
        if found and recent + len(found) > SEPARATE_MAX and not tracks_groups:
            return {"": [subject for some in found.values() for subject in some]}
        return found

    def note_sent(self, channel: str, boot: float) -> None:
        """Count a message about a single group."""
        self._sent_boot[channel] = (*self._sent_boot.get(channel, ()), boot)[-SEPARATE_MAX:]

    def _flush_if_due(self, step: StepContext, row: _Row, subjects: list[str]) -> list[str]:
        (channel, key), now_wall = row, step.context.now.wall
        route = groups.route_of(key, step.settings)
        if route is None:
            return subjects
        self._asked.add(row)
        own_wall = zero_if_future(self._flushed_wall.get(row, self._known_wall.get(row, 0.0)), now_wall)
        sent_wall = max(own_wall, flushed_wall(step.context.state, key, channel, now_wall))
        changed = {
            subject: zero_if_future(step.incidents.changed_wall(subject), now_wall) for subject in subjects
        }
        if held := [subject for subject in subjects if changed[subject] > sent_wall]:
            first_wall = min(changed[subject] for subject in held)
            is_active = row in self._known_wall or row in self._flushed_wall
            due_wall = groups.scheduled_wall(route, sent_wall, first_wall, is_active=is_active)
            if due_wall <= now_wall or step.incidents.mutes_due_alert(held):
                sent_wall = self._flushed_wall[row] = now_wall
        return [subject for subject in subjects if changed[subject] <= sent_wall]

    def due_switches(self, step: StepContext) -> Iterator[tuple[str, str]]:
        """Yield each dead man's switch whose `repeat` has passed, with the subject that feeds it.

        Every peer feeds it: a second request does no harm, and a chosen sender might not reach it.
        """
        context, settings = step.context, step.settings
        self._fed_boot = {pair: boot for pair, boot in self._fed_boot.items() if pair[1] in step.own.down}
        is_mine = step.may_alert_alone(of_posted=True) and step.turns.has_asked_since_loss
        if not (is_mine and any(channel.traits.must_be_fed for channel in settings.channels.values())):
            return
        for subject in step.unmuted():
            incident = step.incident(subject)
            if is_posted(subject) and not (incident.alert and context.now.wall < incident.alert.expires_wall):
                continue  # an overdue resend does not prove that Prometheus is alive
            for call in routing.of(context, incident).calls:
                if settings.traits(call.channel).must_be_fed and not call.after_s:
                    sent_wall = zero_if_future(step.ledger.sent_wall(subject, call.channel), context.now.wall)
                    route = (
                        None if sent_wall else groups.route_of(step.group(subject, call.channel), settings)
                    )
                    if groups.is_in_group_wait(route, incident.since_wall, context.now.wall):
                        continue  # a majority that returns now would wait, and leave a gap
                    unfed_s = min(
                        context.now.wall - sent_wall if sent_wall else math.inf,
                        step.boot - self._fed_boot.get((call.channel, subject), -math.inf),
                    )
                    # Steps are a second apart, and an early message is harmless.
                    if unfed_s + 0.5 >= (call.repeat_s or math.inf):
                        yield call.channel, subject

    def note_fed(self, channel: str, subjects: Iterable[str], boot: float) -> None:
        """Record that a switch has accepted a message."""
        self._fed_boot |= {(channel, subject): boot for subject in subjects}
