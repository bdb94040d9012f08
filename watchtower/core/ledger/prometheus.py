"""Alerts from Prometheus in the ledger. Every peer writes those that it receives; copies change nothing."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.core.commands import Answer, PutAlerts, SweepAlerts
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.model import Level, State
from watchtower.core.records.prometheus import SHORT_MAX, Alert, is_misdated, merged, shortened
from watchtower.core.versions import MISDATED_ALERTS_SINCE, ORIGINAL_LABELS_SINCE, PROMETHEUS_SINCE

ALERTS_MAX: Final = 5_000
ALL_ALERTS_BYTES_MAX: Final = 6 * 2**20
_BATCH_BYTES: Final = 60_000
"""Leaves room for the rest of the log entry."""
NOT_YET: Final = "alerts are accepted once every peer runs this release"
FULL: Final = f"the limit is {ALERTS_MAX} firing alerts of {ALL_ALERTS_BYTES_MAX // 2**20} MiB together"


def put(state: State, command: PutAlerts) -> Applied:
    """Store what is new. The answer's reason is FULL if some alerts did not fit; known ones always fit."""
    if state.gate < PROMETHEUS_SINCE:
        return state, refuse(NOT_YET)
    known, with_texts = state.alerts or {}, state.gate >= ORIGINAL_LABELS_SINCE
    pairs = (
        (name, merged(known.get(name), sent, with_texts=with_texts))
        for name, sent in sorted(command.alerts.items())
    )
    news = {name: alert for name, alert in pairs if alert}
    if state.gate < MISDATED_ALERTS_SINCE:
        news = {
            name: one for name, one in news.items() if not is_misdated(known.get(name), command.alerts[name])
        }
    if not news:
        return state, DONE
    alerts = {**known, **news}
    if len(alerts) <= ALERTS_MAX and _size_bytes(alerts) <= ALL_ALERTS_BYTES_MAX:
        return _with_latest_texts(replace(state, alerts=alerts), news), DONE
    if with_texts:
        state, news = replace(state, alerts=_with_short_texts(known)), _with_short_texts(news)
    state, answer = _put_at_limit(state, news)
    changed = [name for name, one in (state.alerts or {}).items() if one is not known.get(name)]
    return _with_latest_texts(state, changed), answer


def _with_short_texts(alerts: dict[str, Alert]) -> dict[str, Alert]:
    """Shorten long annotations, so that they do not displace other alerts."""
    return alerts | {
        name: replace(one, annotations=shortened(one.annotations, SHORT_MAX))
        for name, one in alerts.items()
        if max(map(len, one.annotations.values()), default=0) > SHORT_MAX
    }


def _with_latest_texts(state: State, subjects: Iterable[str]) -> State:
    """Copy the latest texts of alerts to their open incidents, which keep their original times."""
    changed = {}
    for subject in subjects if state.gate >= ORIGINAL_LABELS_SINCE else ():
        incident, latest = state.open_incident(subject), (state.alerts or {})[subject]
        if incident is None or not incident.alert or (latest.is_resolved and not latest.annotations):
            continue
        alert = replace(
            incident.alert,
            labels=latest.labels,
            annotations=latest.annotations,
            keyed_hashes=latest.keyed_hashes,
        )
        if alert != incident.alert:
            reason = incident.reason if incident.level is Level.UP else latest.reason or incident.reason
            changed[incident.number] = replace(incident, alert=alert, reason=reason)
    return replace(state, incidents=state.incidents | changed) if changed else state


def _put_at_limit(state: State, news: dict[str, Alert]) -> Applied:
    at_wall, reason = max(one.received_wall for one in news.values()), ""
    alerts = {name: one for name, one in (state.alerts or {}).items() if not has_ended(state, name, at_wall)}
    free_bytes = ALL_ALERTS_BYTES_MAX - _size_bytes(alerts)
    for name, alert in news.items():
        old = alerts.get(name)
        if old:  # with its old text, so that it does not grow
            alerts[name] = replace(alert, annotations=old.annotations, url=old.url, reason=old.reason)
        elif len(alerts) < ALERTS_MAX and alert.size_bytes <= free_bytes:
            alerts[name], free_bytes = alert, free_bytes - alert.size_bytes
        else:
            reason = FULL
    return replace(state, alerts=alerts), Answer(ok=True, reason=reason)


def _size_bytes(alerts: dict[str, Alert]) -> int:
    return sum(map(attrgetter("size_bytes"), alerts.values()))


def batches(alerts: dict[str, Alert]) -> Iterator[dict[str, Alert]]:
    """The alerts in parts that each fit into one command."""
    batch, used_bytes = dict[str, Alert](), 0
    for subject, alert in alerts.items():
        size_bytes = len(msgspec.json.encode({subject: alert}))
        if used_bytes + size_bytes > _BATCH_BYTES:
            yield batch
            batch, used_bytes = {}, 0
        batch[subject] = alert
        used_bytes += size_bytes
    if batch:
        yield batch


def has_ended(state: State, subject: str, at_wall: float) -> bool:
    """True for a stored alert that had ended by `at_wall`, and has no open incident."""
    return (state.alerts or {})[subject].expires_wall <= at_wall and not state.service(subject).open


def sweep(state: State, command: SweepAlerts) -> Applied:
    """Delete the alerts that ended long ago."""
    known = state.alerts or {}
    kept = {name: one for name, one in known.items() if not has_ended(state, name, command.before_wall)}
    if len(kept) == len(known):
        return state, refuse("no such alerts")
    return replace(state, alerts=kept), DONE
