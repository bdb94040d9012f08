"""What each channel should show of an open incident. next_message.py compares that with what it shows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property
from operator import attrgetter
from typing import Final

from msgspec import Struct

from watchtower.core.alerting import active_hours, escalation, flapping, pagers, reminders, restored, routing
from watchtower.core.alerting.context import Context, agreed_finding
from watchtower.core.alerting.escalation import FollowUp
from watchtower.core.alerting.shown import Shown
from watchtower.core.alerting.still_failing import no_longer_fails
from watchtower.core.ledger import incidents, outbox
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    Incident,
    Level,
    NoticeKind,
    Notification,
    Verdict,
    finding_of,
)
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT

ALTERNATING_PROBES: Final = 20
ALTERNATING_MIN_S: Final = 300.0
"""A finding to which an incident keeps returning is news once it has lasted for both of these."""


class FollowUps(Struct, frozen=True):
    """What is due by the clock, by channel."""

    steps: Mapping[str, FollowUp] = {}
    pages_again: Mapping[str, FollowUp] = {}
    reminders: Mapping[str, FollowUp] = {}


class Wanted:
    """What `channel` should show: the `incident`, and the follow-ups that are due.

    `everywhere` is what each channel shows. `gets_news` is false if only a follow-up reaches this one.
    `is_owed`: it gets a first alert in any case. The properties are computed only if a rule asks for them.
    """

    def __init__(
        self,
        context: Context,
        incident: Incident,
        channel: str,
        everywhere: Mapping[str, Shown],
        *,
        due: FollowUps,
        gets_news: bool,
        is_owed: bool,
    ) -> None:
        self._context, self.incident, self.channel = context, incident, channel
        self.everywhere, self.gets_news, self.is_owed = everywhere, gets_news, is_owed
        self.now_wall = context.now.wall
        self.step = due.steps.get(channel)
        self.page_again = due.pages_again.get(channel)
        self.reminder = due.reminders.get(channel)

    @cached_property
    def alerts_elsewhere(self) -> list[Notification]:
        """The latest alert of each channel that shows one."""
        return [shown.latest for shown in self.everywhere.values() if shown.latest]

    @cached_property
    def missed_alert(self) -> Notification | None:
        """An alert that others got and this channel did not: its command was lost, or the route changed."""
        context, incident = self._context, self.incident
        alerts = (item for item in self.alerts_elsewhere if item.kind.is_news and not item.notice.instead_of)
        other = max(alerts, key=attrgetter("order"), default=None)
        # The audience of an incident about a channel changes without a trace.
        if other is None or incident.ack is not None or incident.service.startswith(CHANNEL_PREFIX):
            return None
        then = routing.at_time_of(context, incident, other.notice, other.created_wall)
        return other if self.channel in then.at_once else None

    @property
    def has_come_on_duty(self) -> bool:
        """True if active hours have made the channel a first recipient of an unacknowledged incident."""
        context, incident = self._context, self.incident
        items = [item for shown in self.everywhere.values() for item in shown.messages]
        first = escalation.first_alert(context, incident, items)
        if first is None or incident.ack is not None:
            return False
        late = active_hours.since_walls(context, incident, escalation.elapsed_since_s(context, first))
        return any(call.channel == self.channel and not call.after_s for call in late)

    @property
    def cluster_verdict(self) -> Verdict | None:
        """The current status of the cluster, if the incident is about that."""
        is_of_cluster = self.incident.service == CLUSTER_SUBJECT
        return self._context.view.held_verdicts[CLUSTER_SUBJECT].verdict if is_of_cluster else None

    @property
    def fails_some_requests(self) -> bool:
        """True while a majority of the peers keep seeing separate failures."""
        held = self._context.view.held_verdicts.get(self.incident.service)
        return held is not None and held.verdict.fails_some_requests and self.incident.level is not Level.UP

    @property
    def last_end(self) -> NoticeKind | None:
        """The kind of the channel's last message, if that is a recovery."""
        end = self.everywhere[self.channel].last_end
        return end.kind if end else None

    def follows_each_failure(self, alert: Notification) -> bool:
        """True if the channel, which shows `alert`, is a program that gets each outage and each recovery."""
        is_own = alert.channel == self.channel
        return is_own and flapping.gets_each_failure(self.channel, alert.notice, self._context.settings)

    def wants_recovery(self, alert: Notification) -> bool:
        """False if the file turns off the recovery of that alert."""
        is_wanted = routing.wants_recovery(self._context, self.incident, self.channel, alert.notice)
        return is_wanted and self._context.settings.alerting.resolved

    def has_other_finding_than(self, alert: Notification) -> bool:
        """True if the incident's finding has changed since `alert`, and the votes still agree on it."""
        context, incident = self._context, self.incident
        finding = finding_of(incident.evidence)
        if not finding or finding == finding_of(alert.notice.evidence):
            return False
        since_wall, service = (
            incidents.alternated_wall(incident),
            context.settings.services.get(incident.service),
        )
        lasting_s = max(ALTERNATING_MIN_S, ALTERNATING_PROBES * service.interval_s if service else 0.0)
        if since_wall is not None and -CLOCKS_DIFFER_S < context.now.wall - since_wall < lasting_s:
            return False
        return finding == agreed_finding(context, incident.service)


def channels_to_update(context: Context, incident: Incident, items: list[Notification]) -> tuple[str, ...]:
    """The incident's current audience, and the channels notified earlier that are still on duty."""
    # Escalation will not reach the later steps again, and their last message was a false recovery.
    is_misinformed = incidents.is_acknowledged_through_retraction(incident)
    outdated = restored.outdated(context.state, incident, items)  # no copy is made for a fallback twice
    notified: list[str] = []
    for item in sorted(items, key=attrgetter("order")):
        is_informed = outbox.is_standing_alert(context.state, item) or (is_misinformed and item.is_retracted)
        gets_copies = item.notice.instead_of and item.id not in outdated
        if is_informed and not gets_copies:
            notified += routing.in_charge(context, incident, item)
    on_duty = (
        channel
        for channel in notified
        if channel in context.settings.alert_channels and not routing.is_off_duty(context, channel)
    )
    return tuple(dict.fromkeys((*routing.channels(context, incident), *on_duty)))


def follow_ups(context: Context, incident: Incident, items: list[Notification]) -> FollowUps:
    """The escalation steps and reminders that are due, given all notifications of the incident."""
    first = escalation.first_alert(context, incident, items)
    if first is None or no_longer_fails(context, incident):
        return FollowUps()
    elapsed_s = escalation.elapsed_since_s(context, first)
    due_s = escalation.step_times_s(context, incident, elapsed_s, items)
    reached = [call for call in reminders.recipients(context, incident) if due_s[call] <= elapsed_s]

    def by_channel(due: Iterable[tuple[str, FollowUp]]) -> dict[str, FollowUp]:
        # A follow-up would open a milder page right after that of a worsening.
        return {name: one for name, one in due if not pagers.is_getting_worse(context, incident, name)}

    return FollowUps(
        by_channel(escalation.steps(context, incident, due_s, first=first, items=items)),
        by_channel(reminders.pages_again(context, incident, items)),
        by_channel(reminders.due(context, incident, reached, first=first, items=items)),
    )
