"""The body of Alertmanager's webhook, version 4. docs/reference/messages.md documents it.

A message carries the state of a group: all its firing alerts, and those resolved since the previous message.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from msgspec.structs import replace

from watchtower.core.alerting import groups
from watchtower.core.ledger.incidents import worst_of
from watchtower.core.meanings import PLAIN, CloseCause
from watchtower.core.model import Course, Incident, Level, NoticeKind, Problem
from watchtower.core.records.certificates import is_certificate
from watchtower.core.records.prometheus import Alert, api_fingerprint, fingerprint
from watchtower.core.rules import matching
from watchtower.core.settings import Channel, Settings
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import AlertGroup, GroupedAlert, LinkKind, Message, Tone
from watchtower.notify.messages import wording
from watchtower.notify.messages.facts import AlertGroupFacts

_NO_END: Final = "0001-01-01T00:00:00Z"


def alert_group(facts: AlertGroupFacts, settings: Settings) -> AlertGroup:
    """The group that a notification is about."""
    alerts = [_of_eased(incident, outage, settings) for incident, outage in facts.eased]
    alerts += (warning_of(incident, settings, is_later=True) for incident in facts.warned)
    for incident, posted in facts.incidents:
        alerts += [*_others_that_end(incident, settings), alert_of(incident, posted, settings)]
    latest = {alert.fingerprint: alert for alert in alerts}
    return group_of(facts.key, list(latest.values()), settings)


def group_of(key: str, alerts: list[GroupedAlert], settings: Settings) -> AlertGroup:
    """Build a group. Without a `key`, the group is defined by the labels that the alerts share."""
    alerts = sorted(alerts, key=lambda one: (bool(one.ends_wall), sorted(one.labels.items())))
    route = groups.route_of(key, settings)
    links = wording.overview(settings, page="")
    return AlertGroup(
        key=key or fingerprint({one.first_fingerprint or one.fingerprint: "" for one in alerts}),
        labels=groups.labels_of(route, alerts[0].labels) if route else _common(one.labels for one in alerts),
        alerts=tuple(alerts),
        url=links[0].url.rstrip("/") if links else "",
    )


def alert_of(incident: Incident, alert: Alert | None, settings: Settings) -> GroupedAlert:
    """The incident as an alert. A posted `alert` is unchanged; others get labels and annotations."""
    if alert is None:
        return _of_probe(incident, settings)
    is_reported = alert.is_resolved and not incident.is_open
    return GroupedAlert(
        labels=alert.labels,
        annotations=alert.annotations,
        starts_wall=incident.since_wall,
        ends_wall=alert.ends_wall if is_reported else min(incident.closed_wall, alert.ends_wall),
        url=alert.url,
        fingerprint=api_fingerprint(incident.service),
        is_expired=incident.close_cause is CloseCause.EXPIRED,
    )


def _of_eased(incident: Incident, outage: Problem, settings: Settings) -> GroupedAlert:
    """The alert of an outage as it was sent, and resolved."""
    return _of_probe(replace(incident, course=Course(outage=outage), closed_wall=outage.well_wall), settings)


def _others_that_end(incident: Incident, settings: Settings) -> list[GroupedAlert]:
    """The warning of a closed incident under its other identity, under which it may be firing too."""
    course = incident.course
    if incident.is_open or not (course and course.ended and course.warning):
        return []
    if course.outage:
        return [warning_of(incident, settings, is_later=True)]
    # A receiver that was not told of the outages has the warning from before them.
    is_older = course.warning.since_wall == incident.since_wall
    return [warning_of(incident, settings, is_later=False)] if is_older else []


def warning_of(incident: Incident, settings: Settings, *, is_later: bool) -> GroupedAlert:
    """The incident's warning as an alert, even during an outage. `is_later`: it follows the start of one."""
    course = Course(warning=incident.course.warning if incident.course else None)
    return _of_probe(replace(incident, course=course), settings, follows_outage=is_later)


def _of_probe(incident: Incident, settings: Settings, *, follows_outage: bool = False) -> GroupedAlert:
    subject, problem = incident.service, incident.problem
    worst = problem or worst_of(incident)
    # The status of an incident may be that of its other problem.
    if problem and (problem.well_wall or (not problem.number and incident.level in (Level.UP, Level.DOWN))):
        incident = replace(
            incident, level=problem.level, reason=problem.cause, stored_meaning=PLAIN, evidence=()
        )
    follows_outage |= bool(incident.course and incident.course.ended and not incident.outage_number)
    service = settings.services.get(subject)
    links = wording.links(subject, settings)
    is_of_service = service is not None and settings.is_monitored(subject)
    phrase = wording.phrase(subject, incident.level, is_intermittent=wording.is_intermittent(incident))
    annotations = {
        "summary": f"{wording.name_of(subject, settings)} {phrase}",
        "description": wording.cause_or_reason(subject, incident.evidence, incident.reason, incident.meaning),
        "runbook_url": service.runbook if service else "",
        "dashboard_url": service.dashboard if service else "",
    }
    own_name = "CertificateExpiring" if is_certificate(subject) else "WatchtowerFailing"
    identity = {"cluster": settings.cluster.name, "service": subject}
    return GroupedAlert(
        labels={
            "alertname": "ServiceFailing" if is_of_service else own_name,
            **matching.facts(subject, worst.level, worst.severity, settings),
        },
        annotations={name: text for name, text in annotations.items() if text},
        starts_wall=problem.since_wall if problem else incident.since_wall or incident.closed_wall,
        ends_wall=incident.closed_wall,
        url=next((link.url for link in links if link.kind is LinkKind.STATUS), ""),
        # The labels are not part of the fingerprint, so the alert keeps its identity when it worsens.
        # The warning after an outage is another alert, as the two are in one message.
        fingerprint=fingerprint(identity | ({"after": "outage"} if follows_outage else {})),
        first_fingerprint=fingerprint(identity),
    )


def _of_notice(message: Message) -> AlertGroup:
    """A message without an incident as one alert. It is sent as resolved if nothing would resolve it."""
    labels = {"alertname": "WatchtowerNotice", "kind": message.kind, "severity": message.severity or "info"}
    has_ended = (
        message.tone is Tone.SUCCESS or message.thread in message.ended or message.kind == NoticeKind.MISSED
    )
    alert = GroupedAlert(
        labels=labels,
        annotations={"summary": message.subject, "description": plain(message)},
        starts_wall=message.since_wall or message.at_wall,
        ends_wall=message.at_wall if has_ended else 0.0,
        fingerprint=fingerprint({"cluster": message.cluster, "thread": message.thread}),
    )
    return AlertGroup(key=alert.fingerprint, labels=labels, alerts=(alert,))


def alertmanager_body(message: Message, channel: Channel) -> dict[str, Any]:
    """The JSON object. `max_alerts` keeps the firing alerts first, so that it never hides that one fires."""
    group = message.alert_group or _of_notice(message)
    alerts = group.alerts[: channel.max_alerts or None]
    is_about_us = alerts[0].labels.get("alertname") in ("WatchtowerFailing", "WatchtowerNotice")
    # A warning may fire under the fingerprint of the outage that ends, and the later entry counts.
    firing = {one.fingerprint for one in alerts if not one.ends_wall}
    ordered = sorted(alerts, key=lambda one: not (one.ends_wall and one.fingerprint in firing))
    return {
        **({"title": message.subject} if is_about_us else {}),
        "version": "4",
        "groupKey": group.key,
        "truncatedAlerts": len(group.alerts) - len(alerts),
        "status": _status(alerts[0]),
        "receiver": channel.receiver or channel.name,
        "groupLabels": group.labels,
        "commonLabels": _common(one.labels for one in alerts),
        "commonAnnotations": _common(one.annotations for one in alerts),
        "externalURL": group.url,
        "alerts": [
            {
                "status": _status(one),
                "labels": one.labels,
                "annotations": one.annotations,
                "startsAt": _time(one.starts_wall),
                "endsAt": _time(one.ends_wall) if one.ends_wall else _NO_END,
                "generatorURL": one.url,
                "fingerprint": one.fingerprint,
                **({"expired": True} if one.is_expired else {}),
            }
            for one in ordered
        ],
    }


def _status(alert: GroupedAlert) -> str:
    return "resolved" if alert.ends_wall else "firing"


def _time(wall: float) -> str:
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _common(mappings: Iterable[Mapping[str, str]]) -> dict[str, str]:
    first, *others = mappings
    return {name: text for name, text in first.items() if all(one.get(name) == text for one in others)}
