"""Single records, for tables of the rules that apply without a majority. Times are small numbers.

Unlike a Book, `ledger` takes any combination of fields, so that a row names only those that its rule reads.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from support.core.builders import notice

from watchtower.core.model import (
    COMMAND_VERSION,
    Arrival,
    Attempt,
    Incident,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Outcome,
    Problem,
    ServiceRow,
    Severity,
    Stage,
    State,
)
from watchtower.core.status import UnconfirmedAlert


def record(**fields: Any) -> UnconfirmedAlert:
    """The unconfirmed alert m about web, which chat has accepted from peer a at 100."""
    usual = UnconfirmedAlert(id="m", by="a", channel="chat", taken_by="chat", subjects=("web",), at_wall=100)
    return replace(usual, **fields)


def facts(level: Level = Level.DOWN, **fields: Any) -> Notice:
    """The content of a notification."""
    return replace(notice(level), **fields)


def item(id_: str = "n", **fields: Any) -> Notification:
    """The ledger's alert of incident 1, about web, which was delivered to chat."""
    usual = Notification(
        id=id_,
        order=1,
        incident=1,
        service="web",
        kind=NoticeKind.FIRING,
        channel="chat",
        lane="",
        sender="a",
        notice=facts(),
        stage=Stage.DELIVERED,
    )
    has_arrived = fields.get("stage", usual.stage) is Stage.DELIVERED
    return replace(usual, **{"arrival": Arrival.PROOF if has_arrived else Arrival.NO, **fields})


def attempted(at_wall: float, outcome: Outcome = Outcome.ACCEPTED, **fields: Any) -> Notification:
    """That alert, with an attempt that ended at `at_wall`."""
    return item(
        attempts=(Attempt(number=1, peer="a", outcome=outcome, detail="", at_wall=at_wall, **fields),)
    )


def in_digest(message: Notification) -> tuple[Notification, Notification]:
    """The notification as a member of a digest, and the digest, which takes over its delivery."""
    return (
        replace(
            message, stage=Stage.DIGESTED, digest="digest", arrival=Arrival.NO, attempts=(), settled_wall=0
        ),
        replace(message, id="digest", kind=NoticeKind.DIGEST, incident=0, service="", members=(message.id,)),
    )


def incident(**fields: Any) -> Incident:
    """The open incident 1 of web."""
    return replace(
        Incident(number=1, service="web", level=Level.DOWN, reason="", since_wall=5, opened_wall=10), **fields
    )


def problem(number: int = 0, **fields: Any) -> Problem:
    """The outage with this number, or else the warning. It has failed since 7."""
    level, severity = (Level.DOWN, Severity.CRITICAL) if number else (Level.DEGRADED, Severity.WARNING)
    usual = Problem(number=number, level=level, severity=severity, since_wall=7, failed_wall=7)
    return replace(usual, **fields)


def ledger(*items: Notification, closed_wall: float = 0.0) -> State:
    """A ledger with these notifications and their incidents."""
    subjects = {one.incident: one.service for one in items if one.incident}
    return State(
        gate=COMMAND_VERSION,
        notifications={one.id: one for one in items},
        incidents={
            number: incident(number=number, service=name, closed_wall=closed_wall)
            for number, name in subjects.items()
        },
        services={
            name: ServiceRow(incident=number, open=not closed_wall) for number, name in subjects.items()
        },
        last_incident=max(subjects, default=0),
    )
