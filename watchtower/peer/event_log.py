"""Logs changes of incidents, peers, revisions and the alerting lease by comparing two applied states.

Only the alerter logs incidents, so that each line appears once in the logs of a cluster.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator

from watchtower.core.alerting.incidents import Ending
from watchtower.core.changes import written
from watchtower.core.formatting import span, utc
from watchtower.core.model import DRILL_PREFIX, Incident, MuteReason, Opinion, PeerRow, State, finding_of
from watchtower.core.records.revisions import RevisionStage
from watchtower.notify.messages import wording

log = logging.getLogger(__name__)


def log_changes(before: State, after: State, me: str) -> None:
    """Log one line per change. The state loaded at start is not logged."""
    if not before.members:
        return
    if after.peers is not before.peers:
        for name, row in after.peers.items():
            for line in _peer_lines(before.row(name), row):
                log.info("peer %s %s", name, line)
    was_replaced, is_replaced = set(before.replaced or ()), set(after.replaced or ())
    for name in sorted(was_replaced ^ is_replaced):
        what = (
            "is replaced: other peers probe its services" if name in is_replaced else "is no longer replaced"
        )
        log.info("peer %s %s", name, what)
    _log_revisions(before, after)
    lease = after.lease
    if (lease.epoch, lease.released) != (before.lease.epoch, before.lease.released):
        state = "no longer sends alerts" if lease.released else "sends alerts now"
        log.info("peer %s %s (epoch %d)", lease.holder, state, lease.epoch)
    if lease.holder != me or lease.released:
        return
    for number in written(before.incidents, after.incidents):
        for line in incident_lines(before.incidents.get(number), after.incidents[number], after):
            log.info("incident %d %s", number, line)


def _log_revisions(before: State, after: State) -> None:
    if after.revisions is before.revisions:
        return
    stages = {one.number: one.stage for one in before.revisions or ()}
    for one in after.revisions or ():
        if one.number not in stages:
            for part in one.shares or (one,):
                log.info("revision %d proposed by %s: %s", one.number, part.by, part.summary)
        if one.stage is stages.get(one.number):
            continue
        if one.stage is RevisionStage.REFUSED:
            log.warning("revision %d refused: %s", one.number, one.refusal)
        elif one.stage is RevisionStage.APPLIED:
            log.info(
                "revision %d applied%s", one.number, f", away: {', '.join(one.away)}" if one.away else ""
            )


def incident_lines(before: Incident | None, now: Incident, state: State) -> Iterator[str]:
    """Describe the changes of an incident, e.g. `opened: shop down, HTTP 503 (3/3 peers)`."""
    subject, is_drill = now.service.replace("/", " "), now.service.startswith(DRILL_PREFIX)
    what = f"{subject}{'' if is_drill else f' {now.level}'}{', flapping' if now.is_flapping else ''}"
    if before is None:
        yield f"opened: {what}, {_cause(now)}"
    elif now.is_open and _status(before) != _status(now):
        yield f"changed: {what}, {_cause(now)}"
    if not now.is_open:
        if before is None or before.is_open:
            yield _end(now, subject, is_drill=is_drill)
        return
    if now.muted != (before.muted if before else None):
        yield _muting(before, now, state)
    if now.ack != (before.ack if before else None):
        note = f": {now.ack.note}" if now.ack and now.ack.note else ""
        yield f"acknowledged by {now.ack.by}{note}" if now.ack else "no longer acknowledged"


def _status(incident: Incident) -> tuple[str, bool, str]:
    return incident.level, incident.is_flapping, finding_of(incident.evidence)


def _cause(incident: Incident) -> str:
    """The most common error among the failing votes, and how many peers saw it."""
    evidence = incident.evidence
    if not any(one.opinion in (Opinion.DOWN, Opinion.DEGRADED) for one in evidence):
        return incident.reason
    return f"{wording.cause(evidence) or incident.reason} ({wording.score(evidence)})"


def _end(incident: Incident, subject: str, *, is_drill: bool) -> str:
    lasted = span(round(max(0.0, incident.closed_wall - incident.since_wall)))
    reason = incident.timeline[-1].reason
    if is_drill or Ending.of(incident.close_cause) is Ending.CLOSED:
        return f"closed: {subject} {reason}, after {lasted}"
    return f"resolved: {subject} up after {lasted}"


def _muting(before: Incident | None, now: Incident, state: State) -> str:
    """Why the incident is muted, or that it no longer is."""
    why = now.muted
    if why is None:
        is_held = before is not None and before.muted is not None and before.muted.why is MuteReason.HELD
        return "is notified now: no other incident caused it" if is_held else "no longer muted"
    if why.why is MuteReason.HELD:
        return f"is not notified yet: {why.text}"
    if root := state.incidents.get(why.root):
        return f"grouped under {root.service} (incident {root.number})"
    return f"muted: {why.text}"


def _peer_lines(before: PeerRow, now: PeerRow) -> Iterator[str]:
    if now.session != before.session and now.boot_id:
        yield f"joined (watchtower {now.version})"
    elif before.boot_id and not now.boot_id:
        yield "is not reporting: crashed, unreachable or hung"
    if now.leaving_until_wall and now.leaving_until_wall != before.leaving_until_wall:
        yield f"is drained or stopping; its absence raises no alert until {utc(now.leaving_until_wall)}"
    elif before.leaving_until_wall and not now.leaving_until_wall and now.session == before.session:
        yield "is back from its drain"
