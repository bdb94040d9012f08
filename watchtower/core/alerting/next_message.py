"""The one table that turns what a channel shows, and what it should show, into its next message.

The first rule that applies wins. If none does, the channel is up to date. Example: a chat shows the warning
of incident 7, whose outage 1 has just begun. That is OTHER_PROBLEM, and the chat gets `worsened`.

A transition asks with the incident that it is about to write (incidents.py), and every later pass with the
one in the ledger (announce.py). The table says *what* is sent. These say *when*, and the table follows them:

    reminders.times_of    whether and when a channel is reminded
    escalation.py         when each step is due
    problems.py           when an outage or a warning has ended for people; `apply` then makes the recoveries
    announce.mute_reason  when nothing is sent

Digests and groups only delay and combine what was decided here.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from watchtower.core.alerting.context import Context
from watchtower.core.alerting.escalation import FollowUp
from watchtower.core.alerting.shown import Shown, shown_on
from watchtower.core.alerting.wanted import FollowUps, Wanted, channels_to_update
from watchtower.core.ledger import incidents
from watchtower.core.ledger.incidents import Move
from watchtower.core.model import Incident, Level, NoticeKind, Notification
from watchtower.core.records.certificates import is_certificate
from watchtower.core.verdicts import unknown


class Reason(Enum):
    """Why a channel gets a message, in the order of the table."""

    RECOVERED = auto()
    OUTAGE_ENDED = auto()
    SOME_REQUESTS_FAIL = auto()
    NOBODY_KNOWS = auto()
    ALERT_WITHDRAWN = auto()
    CHANNEL_REMOVED = auto()
    """The channel that had the alert has left the configuration, so its replacement needs one."""
    ALERT_OWED = auto()
    CERTIFICATE_SHARED = auto()
    """The audience of a certificate grows with its services."""
    ROUTED_BY_WORSENING = auto()
    ALERT_MISSED = auto()
    CAME_ON_DUTY = auto()
    FAILS_AGAIN = auto()
    RELAPSE_LASTS = auto()
    PEER_HEALTHY_AGAIN = auto()
    OTHER_PROBLEM = auto()
    WORSE_STATUS = auto()
    CLUSTER_WORSE = auto()
    FIRST_RELAPSE = auto()
    CONDITION_ADDED = auto()
    OTHER_FINDING = auto()
    STEP_DUE = auto()
    ACKNOWLEDGEMENT_ENDED = auto()
    REMINDER_DUE = auto()


class Message(Struct, frozen=True):
    """The next message of a channel."""

    channel: str
    reason: Reason
    kind: NoticeKind
    follow_up: FollowUp | None = None


def _awaits_recovery(alert: Notification, wanted: Wanted) -> bool:
    """True for a program that shows the outage. It gets the end at once, for which people wait."""
    return bool(alert.outage_number) and wanted.follows_each_failure(alert) and wanted.wants_recovery(alert)


def _has_recovered(alert: Notification, wanted: Wanted) -> bool:
    is_news = wanted.incident.level is Level.UP and wanted.last_end is not NoticeKind.RESOLVED
    return is_news and _awaits_recovery(alert, wanted)


def _has_outage_ended(alert: Notification, wanted: Wanted) -> bool:
    is_news = wanted.incident.level is not Level.UP and wanted.last_end is None
    return is_news and _awaits_recovery(alert, wanted)


def _fails_some_requests(alert: Notification, wanted: Wanted) -> bool:
    return wanted.fails_some_requests and _has_relapsed(alert, wanted)


def _fails_again(alert: Notification, wanted: Wanted) -> bool:
    if not wanted.follows_each_failure(alert):
        return False
    now, then = wanted.incident.problem, alert.notice.problem
    outage_number = wanted.incident.outage_number
    known = then.failures if then and alert.outage_number == outage_number else 1
    has_failed = outage_number > 0 and now is not None and now.failures > known
    return has_failed or wanted.last_end is not None


def _has_lasted(alert: Notification, wanted: Wanted) -> bool:
    problem = wanted.incident.problem
    return problem is not None and incidents.has_rung_since(problem, alert.notice)


def _is_other_problem(alert: Notification, wanted: Wanted) -> bool:
    problem = wanted.incident.problem
    return problem is not None and alert.outage_number != problem.number


def _is_worse(alert: Notification, wanted: Wanted) -> bool:
    return incidents.move(alert.notice.level, wanted.incident.level) is Move.WORSENED


def _is_cluster_worse(alert: Notification, wanted: Wanted) -> bool:
    """True if the cluster's incident is about further unknown services or an unhealthy peer."""
    verdict, then, now_wall = wanted.cluster_verdict, alert.notice.meaning, wanted.now_wall
    if verdict is None or verdict.level is not wanted.incident.level:
        return False
    has_more = unknown.needs_update(verdict.meaning, then, now_wall - alert.created_wall)
    return has_more or unknown.has_become_unhealthy(verdict, then, now_wall)


def _is_behind(alert: Notification, wanted: Wanted) -> bool:
    tests = _has_lasted, _is_other_problem, _is_worse, _is_cluster_worse
    return any(test(alert, wanted) for test in tests)


def _is_healthy_again(alert: Notification, wanted: Wanted) -> bool:
    verdict = wanted.cluster_verdict
    is_healthy = verdict is not None and unknown.is_healthy_again(verdict.meaning, alert.notice.meaning)
    return is_healthy and _is_behind(alert, wanted)


def _has_relapsed(alert: Notification, wanted: Wanted) -> bool:
    now, then = (bool(one and one.has_relapsed) for one in (wanted.incident.problem, alert.notice.problem))
    return now and not then and not (alert.outage_number and wanted.follows_each_failure(alert))


def _has_addition(alert: Notification, wanted: Wanted) -> bool:
    problem = wanted.incident.problem
    return problem is not None and incidents.has_news(problem, alert.notice)


def _is_worse_for_all(_shown: Shown, wanted: Wanted) -> bool:
    return all(_is_behind(alert, wanted) for alert in wanted.alerts_elsewhere)


def _has_lost_channel(_shown: Shown, wanted: Wanted) -> bool:
    return any(shown.is_removed for shown in wanted.everywhere.values())


_AS_THE_OTHERS: Final = None
"""The kind of the alert that the other channels got."""

_AlertRules = tuple[tuple[Callable[[Notification, Wanted], bool], Reason, NoticeKind], ...]

IF_AN_OUTAGE_AWAITS_ITS_END: Final[_AlertRules] = (
    (_has_recovered, Reason.RECOVERED, NoticeKind.RESOLVED),
    (_has_outage_ended, Reason.OUTAGE_ENDED, NoticeKind.EASED),
    (_fails_some_requests, Reason.SOME_REQUESTS_FAIL, NoticeKind.FLAPPING),
)
IF_IT_SHOWS_NOTHING: Final[
    tuple[tuple[Callable[[Shown, Wanted], object], Reason, NoticeKind | None], ...]
] = (
    (lambda _, wanted: not wanted.alerts_elsewhere, Reason.NOBODY_KNOWS, NoticeKind.FIRING),
    (lambda shown, _: shown.is_withdrawn, Reason.ALERT_WITHDRAWN, NoticeKind.FIRING),
    (_has_lost_channel, Reason.CHANNEL_REMOVED, NoticeKind.FIRING),
    (lambda _, wanted: wanted.is_owed, Reason.ALERT_OWED, NoticeKind.FIRING),
    (lambda _, wanted: is_certificate(wanted.incident.service), Reason.CERTIFICATE_SHARED, NoticeKind.FIRING),
    (_is_worse_for_all, Reason.ROUTED_BY_WORSENING, NoticeKind.WORSENED),
    (lambda _, wanted: wanted.missed_alert, Reason.ALERT_MISSED, _AS_THE_OTHERS),
    (lambda _, wanted: wanted.has_come_on_duty, Reason.CAME_ON_DUTY, NoticeKind.FIRING),
)
IF_IT_SHOWS_AN_ALERT: Final[_AlertRules] = (
    (_fails_again, Reason.FAILS_AGAIN, NoticeKind.FIRING),
    (_has_lasted, Reason.RELAPSE_LASTS, NoticeKind.SETTLED),
    (_is_healthy_again, Reason.PEER_HEALTHY_AGAIN, NoticeKind.CHANGED),
    (_is_other_problem, Reason.OTHER_PROBLEM, NoticeKind.WORSENED),
    (_is_worse, Reason.WORSE_STATUS, NoticeKind.WORSENED),
    (_is_cluster_worse, Reason.CLUSTER_WORSE, NoticeKind.WORSENED),
    (_has_relapsed, Reason.FIRST_RELAPSE, NoticeKind.FLAPPING),
    (_has_addition, Reason.CONDITION_ADDED, NoticeKind.CHANGED),
    (lambda alert, wanted: wanted.has_other_finding_than(alert), Reason.OTHER_FINDING, NoticeKind.CHANGED),
)
IF_IT_HAS_NO_NEWS: Final[tuple[tuple[Callable[[Wanted], FollowUp | None], Reason, NoticeKind], ...]] = (
    (lambda wanted: wanted.step, Reason.STEP_DUE, NoticeKind.ESCALATION),
    (lambda wanted: wanted.page_again, Reason.ACKNOWLEDGEMENT_ENDED, NoticeKind.REMINDER),
    (lambda wanted: wanted.reminder, Reason.REMINDER_DUE, NoticeKind.REMINDER),
)


def next_message(shown: Shown, wanted: Wanted) -> Message | None:
    """The message that brings the channel up to date, if it needs one."""
    channel, alert = wanted.channel, shown.latest
    if wanted.incident.awaits_end:
        is_told = wanted.gets_news and wanted.incident.outage_number
        return _by_first_rule(IF_AN_OUTAGE_AWAITS_ITS_END, alert, wanted) if alert and is_told else None
    if wanted.gets_news and alert is None:
        for applies, reason, kind in IF_IT_SHOWS_NOTHING:
            if applies(shown, wanted):
                missed = None if kind else wanted.missed_alert
                return Message(channel, reason, missed.kind if missed else kind or NoticeKind.FIRING)
    elif wanted.gets_news and alert and (news := _by_first_rule(IF_IT_SHOWS_AN_ALERT, alert, wanted)):
        return news
    for due, reason, kind in IF_IT_HAS_NO_NEWS:
        if (follow_up := due(wanted)) and not shown.has_message(follow_up.id):
            return Message(channel, reason, kind, follow_up)
    return None


def _by_first_rule(rules: _AlertRules, alert: Notification, wanted: Wanted) -> Message | None:
    for applies, reason, kind in rules:
        if applies(alert, wanted):
            return Message(wanted.channel, reason, kind)
    return None


def next_messages(
    context: Context,
    incident: Incident,
    items: list[Notification],
    *,
    due: FollowUps | None = None,
    owed: Collection[str] = (),
) -> list[Message]:
    """The next message of each channel that needs one, given all notifications of the incident.

    Escalation steps come before reminders. The channels that are `owed` a first alert get it in any case.
    """
    everywhere, due = shown_on(context, incident, items), due or FollowUps()
    informed = (*channels_to_update(context, incident, items), *owed)
    found = (
        next_message(
            everywhere.get(name) or Shown(context.state, []),
            Wanted(
                context, incident, name, everywhere, due=due, gets_news=name in informed, is_owed=name in owed
            ),
        )
        for name in dict.fromkeys((*informed, *due.steps, *due.pages_again, *due.reminders))
    )
    return sorted(filter(None, found), key=lambda one: one.reason.value if one.follow_up else 0)
