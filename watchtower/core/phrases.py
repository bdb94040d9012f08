"""Reads the meaning of a text that a release has written without one.

Before command version 23, some causes were stored only as words: in the journal, in snapshots and in the
history. Since then a record stores them as values (core/meanings.py), and its properties come here only if
it has none. The ledger writes its own texts with these phrases, because they are a part of the state's hash.

Nothing is added here: a new cause is a field. tests/compat/test_phrases.py pins every phrase and reader.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from watchtower.core.meanings import (
    AttemptCause,
    CloseCause,
    Meaning,
    PeerTrouble,
    StatusCause,
    StepKind,
    SummaryCause,
    UnknownServices,
    VoteMeaning,
)

# The detail of an attempt to send

REFUSED: Final = "this message was refused: "
DEFERRED: Final = "this message was deferred: "
TOO_LATE: Final = "its time to send had run out"
UNANSWERED: Final = "no answer"
UNSEEN: Final = "; no other copy is seen"
OWN_FAULT: Final = "watchtower itself failed"
NOT_DELIVERED_TO: Final = "not delivered to "
_BAD_GATEWAY: Final = "HTTP 502"


@lru_cache(maxsize=1_024)  # every pass over the outbox asks about the same few details
def attempt_cause(detail: str) -> AttemptCause:
    """The cause in the detail of an attempt. A rejection quotes the channel, which may use any words."""
    return AttemptCause(
        is_refused=detail.startswith(REFUSED),
        refusal=detail.removeprefix(REFUSED) if detail.startswith(REFUSED) else "",
        is_deferred=detail.startswith(DEFERRED),
        is_too_late=detail == TOO_LATE,
        is_unanswered=UNANSWERED in detail,
        is_bad_gateway=_BAD_GATEWAY in detail,
        is_only_copy=detail.endswith(UNSEEN),
        is_own_fault=OWN_FAULT in detail,
        is_partial=detail.startswith(NOT_DELIVERED_TO),
    )


# What a peer reports about itself

FOREIGN_DATA: Final = "its volume holds another peer's data: "
SLOW_DISK: Final = "the disk is slow: "
NETWORK_DOWN: Final = "its own network may be down"
HALF_OPEN: Final = "half-open"
ANSWER_PREFIX: Final = "DNS answer: "
"""It begins an up vote whose text is reported so that the peers' DNS answers can be compared."""
LAST_VOTE: Final = " (its last vote; the peer is not responding)"
NOT_RESPONDING: Final = "not responding; its last vote was "
FAILED_BACK: Final = "failed back: "


def peer_trouble(unhealthy_reason: str) -> PeerTrouble | None:
    """The kind of a peer's trouble; None if it is healthy."""
    if not unhealthy_reason:
        return None
    if unhealthy_reason.startswith((FOREIGN_DATA, SLOW_DISK)):
        return PeerTrouble.STORAGE
    if unhealthy_reason.startswith((NETWORK_DOWN, "its resolver ")):
        return PeerTrouble.UPLINK
    return PeerTrouble.PROBING


def allows_trial(breaker_status: str) -> bool:
    """True if a peer reports that its circuit breaker for a channel lets one attempt through."""
    return breaker_status.startswith(HALF_OPEN)


def vote_meaning(text: str) -> VoteMeaning:
    """The meaning in the text of a vote or of evidence."""
    is_last_failure = text.endswith(LAST_VOTE)
    return VoteMeaning(
        dns_answer=text.removeprefix(ANSWER_PREFIX) if text.startswith(ANSWER_PREFIX) else "",
        has_failed_back=text.startswith(FAILED_BACK),
        is_last=is_last_failure or text.startswith(NOT_RESPONDING),
        last_failure=text.removesuffix(LAST_VOTE) if is_last_failure else "",
    )


# The timeline of an incident

ACKNOWLEDGED: Final = "acknowledged by "
WITHDRAWN: Final = "acknowledgement withdrawn by "
MUTED: Final = "not told: "
SILENCED: Final = "silenced"
IN_MAINTENANCE: Final = "in maintenance"
INHIBITED: Final = "inhibited by "
CAUSED_BY: Final = "caused by "
WAITING: Final = "waiting up to "
FLAPPING: Final = "flapping, "
UNMUTED: Final = "told from now on"
SEEN_UP_ALONE: Final = "one peer reported it as recovered while there was no quorum"
RESTORED: Final = "restored from a backup"
OUTAGE_ENDED: Final = "the outage has ended"


_STEP_PREFIXES: Final = {
    StepKind.ACKNOWLEDGED: ACKNOWLEDGED,
    StepKind.WITHDRAWN: WITHDRAWN,
    StepKind.MUTED: MUTED,
}
_WHOLE_STEPS: Final = {
    UNMUTED: StepKind.UNMUTED,
    SEEN_UP_ALONE: StepKind.SEEN_UP_ALONE,
    RESTORED: StepKind.RESTORED,
    OUTAGE_ENDED: StepKind.OUTAGE_ENDED,
}


def step_kind(reason: str) -> StepKind:
    """The kind of a line of a timeline."""
    if not reason.startswith((ACKNOWLEDGED, WITHDRAWN, MUTED)):
        return _WHOLE_STEPS.get(reason, StepKind.STATUS)
    return next(kind for kind, prefix in _STEP_PREFIXES.items() if reason.startswith(prefix))


def step_detail(reason: str) -> str:
    """Who has acknowledged or withdrawn, or why the incident is muted. Other lines are returned whole."""
    return reason.removeprefix(_STEP_PREFIXES.get(step_kind(reason), ""))


_MUTE_PREFIXES: Final = {
    IN_MAINTENANCE: "maintenance",
    SILENCED: "silenced",
    INHIBITED: "inhibited",
    CAUSED_BY: "suppressed",
    WAITING: "held",
    FLAPPING: "flapping",
}


def mute_reason(text: str) -> str:
    """The value of the MuteReason that has this text. Without a route, the text is the routing rule."""
    return next((why for prefix, why in _MUTE_PREFIXES.items() if text.startswith(prefix)), "unrouted")


# The end of an incident

GONE: Final = "no longer configured"
BEHIND_LOGIN: Final = f"{GONE} to answer probes: they end at another host's login"
PAUSED: Final = "paused"
EXPIRED: Final = "neither sent again nor resolved in time: Prometheus may be down, or the rule is gone"


def close_cause(reason: str) -> CloseCause:
    """The cause in the reason with which an incident was closed."""
    if reason == PAUSED:
        return CloseCause.PAUSED
    if reason == BEHIND_LOGIN:
        return CloseCause.BEHIND_LOGIN
    if reason.startswith(GONE):
        return CloseCause.REMOVED if reason == GONE else CloseCause.REPLACED
    if EXPIRED in reason:
        return CloseCause.EXPIRED if reason == EXPIRED else CloseCause.EXPIRED_AFTER_FLAPPING
    return CloseCause.RECOVERED


# The reason and the evidence of an incident

UNCONFIRMED: Final = "; unconfirmed without "
DIVERGED: Final = "the state of peers "
OVERDUE: Final = "experiment overdue"
LAST_REPORTED: Final = "; it last reported: "
_VOTE_COUNT: Final = re.compile(r"\d+ of \d+ peers see it [\w ,]+")


def status_cause(reason: str) -> StatusCause | None:
    """What a status rests on."""
    if LAST_REPORTED in reason:
        return StatusCause.PEER_PROBLEM
    if UNCONFIRMED in reason:
        return StatusCause.UNCONFIRMED
    if reason.startswith(DIVERGED):
        return StatusCause.DIVERGED
    if reason.startswith(OVERDUE):
        return StatusCause.OVERDUE
    if reason.partition(": ")[0].endswith(IS_UNHEALTHY):
        return StatusCause.ONLY_PEER_UNHEALTHY
    return StatusCause.VOTES if _VOTE_COUNT.fullmatch(reason) else None


# The incident of the cluster about unknown services, as releases have stored it:
#
#     cannot judge 4 services: api, shop (HTTP 401); disk (exit code 3); nobody probes lab without c

NO_SECRET: Final = "its secret is missing since a restore"  # noqa: S105 - not a secret
WITHOUT_SECRETS: Final = "disabled for lack of a secret: "
CANNOT_JUDGE: Final = "cannot judge "
NOBODY_PROBES: Final = "nobody probes "
WITHOUT: Final = " without "
PART_SEPARATOR: Final = "; "
NEVER_PINGED: Final = "no ping was ever received"
IS_UNHEALTHY: Final = " is unhealthy"
NOT_MONITORED: Final = ", so the services that it adds are not monitored"


def unknown_services(reason: str) -> UnknownServices | None:
    """The services in a reason of the cluster; None if it is about something else."""
    count = reason.removeprefix(CANNOT_JUDGE).partition(" ")[0]
    if not reason.startswith(CANNOT_JUDGE) or not count.isdecimal() or int(count) == 0:
        return None
    parts = tuple(reason.partition(": ")[2].split(PART_SEPARATOR))
    names: list[str] = []
    lost_peers: list[str] = []
    for part in parts:
        if part.startswith(NOBODY_PROBES):
            names += _leading_names(part.removeprefix(NOBODY_PROBES))
            lost_peers += part.rpartition(WITHOUT)[2].replace(" and ", ", ").split(", ")
        elif part.endswith(")"):
            names += _leading_names(part)
    return UnknownServices(
        count=int(count),
        names=tuple(names),
        lost_peers=tuple(lost_peers),
        have_never_pinged=not lost_peers
        and all(part.endswith(f"({NEVER_PINGED})") for part in parts if part.endswith(")")),
    )


def _leading_names(text: str) -> list[str]:
    """The names, separated by commas, with which the text begins."""
    return text.replace(", ", ",").partition(" ")[0].split(",")


def lists_missing_secrets(reason: str) -> bool:
    """True for the incident of a cluster that was restored without some secrets."""
    return any(part.startswith(WITHOUT_SECRETS) for part in reason.split(PART_SEPARATOR))


def lists_unused_revision(reason: str) -> bool:
    """True for the incident of a cluster most of whose peers do not run the revision in force."""
    return any(part.endswith(NOT_MONITORED) for part in reason.split(PART_SEPARATOR))


# Notifications

SPLIT: Final = "grouped, and sent in parts because the channel refused a message"
DID_NOT_WORK: Final = "the channel did not work at that time"
WAS_BUSY: Final = "they ended before their alerts could be sent"


_SUMMARY_CAUSES: Final = {
    SPLIT: SummaryCause.SPLIT,
    DID_NOT_WORK: SummaryCause.CHANNEL_FAILED,
    WAS_BUSY: SummaryCause.CHANNEL_BUSY,
}


def summary_cause(reason: str) -> SummaryCause | None:
    """The cause in the notice of a digest or a summary."""
    return _SUMMARY_CAUSES.get(reason)


@lru_cache(maxsize=4_096)  # every pass asks about the same few reasons
def meaning_of(reason: str) -> Meaning:
    """The meaning of a reason that was stored without one."""
    step = step_kind(reason)
    if step is StepKind.MUTED:
        return Meaning(step=step, detail=step_detail(reason), mute_reason=mute_reason(step_detail(reason)))
    if step is not StepKind.STATUS:
        return Meaning(step=step, detail=step_detail(reason) if step is StepKind.WITHDRAWN else "")
    return Meaning(
        status=status_cause(reason),
        close_cause=close_cause(reason),
        summary_cause=summary_cause(reason),
        detail=reason.partition(LAST_REPORTED)[2],
        unknown_services=unknown_services(reason),
        lacks_secrets=lists_missing_secrets(reason),
        has_unused_revision=lists_unused_revision(reason),
    )


def post_reason(post_id: str) -> str:
    """The reason in the notice of a status page's post, by which the post is found."""
    return f"post {post_id}"


# Readings from AWS, experiments and audits

NOT_FOUND: Final = "not found in Route53"
NOT_PROVEN: Final = " No mitigation is proven: "
NOT_UP: Final = "not up after the deadline: "
BY_SCHEDULE: Final = "the schedule"
CHECKLIST: Final = "Checklist: "
NOT_CHECKED: Final = ". Not checked:\n"
INFERRED: Final = "(inferred) "
_OMITTED: Final = re.compile(r"and (\d+) more")


def why_missing(error: str) -> str:
    """Why AWS does not have the name, or "" if the error of a reading is another one."""
    return error.removeprefix(f"{NOT_FOUND}: ") if error.startswith(NOT_FOUND) else ""


def why_unproven(summary: str) -> str:
    """Why a run that has passed proves no mitigation, or ""."""
    return summary.partition(NOT_PROVEN)[2]


def is_inferred_failure(restore_detail: str) -> bool:
    """True if a restore counts as failed only because its services were not up in time."""
    return restore_detail.startswith(NOT_UP)


def is_scheduled(by: str) -> bool:
    """True if the schedule, and not a person, has started a run."""
    return by == BY_SCHEDULE


def checklist_and_gaps(checklist: str) -> tuple[str, str]:
    """The result of an audit's checklist, and the lines that say what it could not check."""
    result, _, gaps = checklist.partition(NOT_CHECKED)
    return result.removeprefix(CHECKLIST), gaps


def inference(line: str) -> str | None:
    """The text of an audit's line if it is an inference and not a finding."""
    return line.removeprefix(INFERRED) if line.startswith(INFERRED) else None


def omitted_count(last_line: str) -> int:
    """The number of entries that the last line of a stored list only counts; 0 if it is an entry itself."""
    match = _OMITTED.fullmatch(last_line)
    return int(match[1]) if match else 0
