"""Whether an incident has reached nobody, and why.

That is said only on evidence. Notifications are pruned, and the archive keeps a limited number of them, so
their absence counts only where the timeline explains it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import pairwise
from typing import Final

from msgspec import UNSET, Struct

from watchtower.core import indexes
from watchtower.core.history.archive import NOTIFICATIONS_AT_EACH_END, Archive
from watchtower.core.ledger import outbox
from watchtower.core.ledger.incidents import TIMELINE_KEPT
from watchtower.core.meanings import StepKind
from watchtower.core.model import Arrival, Incident, Level, MuteReason, Notification, Stage, State

MUTED_WITHIN_S: Final = 1.0
"""A change of status and the muting that goes with it are two entries, at most this far apart."""
UNMUTED_MAX_S: Final = 5.0
"""An incident that is about to end may be unmuted for this long without an alert."""


class Why(StrEnum):
    """Why nobody was notified: a reason for muting, a `failed` delivery, or it `ended` before its alert."""

    MAINTENANCE = "maintenance"
    SILENCED = "silenced"
    INHIBITED = "inhibited"
    SUPPRESSED = "suppressed"
    HELD = "held"
    FLAPPING = "flapping"
    UNROUTED = "unrouted"
    FAILED = "failed"
    ENDED = "ended"


class Unnotified(Struct, frozen=True):
    """The reason, and a `text` like "nobody was notified: silenced by jane until 14:00 UTC"."""

    why: Why
    text: str


class Deliveries:
    """What a peer still knows of the notifications of some incidents."""

    def __init__(self, state: State, archive: Archive, incidents: Sequence[Incident]) -> None:
        self._state, self._archive = state, archive
        self._in_outbox: dict[int, list[Notification]] = {}
        for item in indexes.of_incidents(state, {one.number for one in incidents}):
            self._in_outbox.setdefault(item.incident, []).append(item)
        summaries = (one for one in outbox.summaries_of(state) if _may_have_arrived(one))
        self._summarized = {member for one in summaries for member in one.members}

    def unnotified(self, incident: Incident) -> Unnotified | None:
        """Why nobody was notified of it, or of its outages; None if somebody was, or may have been."""
        record = None if incident.is_open else self._archive.get(incident.number)
        archived = record.notifications if record else ()
        items = list({one.id: one for one in (*archived, *self._in_outbox.get(incident.number, ()))}.values())
        is_cut = len(archived) >= 2 * NOTIFICATIONS_AT_EACH_END and incident.number not in self._in_outbox
        if is_cut or any(
            one.kind in (StepKind.SEEN_UP_ALONE, StepKind.RESTORED) for one in incident.timeline
        ):
            return None
        reached = [one for one in items if self._may_have_reached(one)]
        if not reached:
            return self._explained(incident, items, of_outage=False)
        # A warning may have been reported weeks before an outage that was not.
        course = incident.course
        if course and (course.outage or course.ended) and not any(one.outage_number for one in reached):
            return self._explained(incident, [one for one in items if one.outage_number], of_outage=True)
        return None

    def _may_have_reached(self, item: Notification) -> bool:
        return item.id in self._summarized or _may_have_arrived(outbox.message_of(self._state, item))

    def _explained(
        self, incident: Incident, items: list[Notification], *, of_outage: bool
    ) -> Unnotified | None:
        """The reason, given that none of `items` has reached anybody."""
        if not (_are_all(incident, items) or _was_always_muted(incident, of_outage=of_outage)):
            return None
        messages = [outbox.message_of(self._state, one) for one in items]
        found = _last_muting(incident, of_outage=of_outage)
        has_eased = of_outage and not incident.outage_number
        if any(one.failures or one.stage is Stage.DEAD for one in (*items, *messages)):
            found = Why.FAILED, "delivery failed"
        elif incident.is_open and not (incident.muted or has_eased):
            return None  # its alert is on its way
        why, reason = found or (Why.ENDED, "it ended before its alert was sent")
        lead = "nobody was notified of the outage" if of_outage else "nobody was notified"
        # An incident is grouped under its cause also while that is silenced or in maintenance.
        is_of_cause = incident.muted and incident.muted.is_grouped and reason == incident.muted.text
        if why is Why.SUPPRESSED or is_of_cause:  # the alert of its cause may have named it
            lead = "no alert for the outage" if of_outage else "no alert of its own"
        elif any(map(self._may_be_in_pruned_summary, items)):
            lead = "no alert for the outage" if of_outage else "no alert was sent"
            reason += "; a later summary may have listed it"
        return Unnotified(why, f"{lead}: {reason}")

    def _may_be_in_pruned_summary(self, item: Notification) -> bool:
        is_withdrawn = item.stage in (Stage.CANCELLED, Stage.SUPERSEDED) and not item.dropped
        return is_withdrawn and item.kind.is_alert and item.id not in self._state.notifications


def _was_always_muted(incident: Incident, *, of_outage: bool) -> bool:
    """True if no alert can have been made, by its timeline."""
    may_be_pruned = incident.course is UNSET or bool(incident.course.ended)
    if len(incident.timeline) >= TIMELINE_KEPT:  # as after a night of flapping in a silence
        return incident.muted is not None and not may_be_pruned
    unmuted_s = sum(length_s for muting, length_s in _periods(incident, of_outage=of_outage) if not muting)
    is_brief = unmuted_s <= (MUTED_WITHIN_S if may_be_pruned else UNMUTED_MAX_S)
    return is_brief and _last_muting(incident, of_outage=of_outage) is not None


def _are_all(incident: Incident, items: list[Notification]) -> bool:
    """An incident's notifications are pruned together, except those of an outage that ended before it."""
    ended = range(1, incident.course.ended_count + 1) if incident.course else ()
    return bool(items) and {one.outage_number for one in items}.issuperset(ended)


def _may_have_arrived(message: Notification) -> bool:
    """A member whose digest has been pruned counts, because the outcome of that is not known."""
    return message.stage in (Stage.DELIVERED, Stage.DIGESTED) or message.arrival is not Arrival.NO


def _periods(incident: Incident, *, of_outage: bool) -> Iterator[tuple[Unnotified | None, float]]:
    """The periods in which it failed, or was down: why it was muted, if it was, and for how long."""
    muting = None
    for step, following in pairwise((*incident.timeline, *incident.timeline[-1:])):
        if step.kind is StepKind.MUTED:
            muting = Unnotified(Why(step.meaning.mute_reason), step.meaning.detail)
        elif step.kind is StepKind.UNMUTED:
            muting = None
        if step.level is Level.DOWN if of_outage else step.level is not Level.UP:
            yield muting, max(0.0, following.at_wall - step.at_wall)


def _last_muting(incident: Incident, *, of_outage: bool) -> tuple[Why, str] | None:
    """The latest reason for muting. A short wait for a cause counts only if there was no other."""
    muted = incident.muted
    if muted and muted.why is not MuteReason.HELD and not of_outage:
        why, text = Why(muted.why), muted.text
    else:
        mutings = [muting for muting, _ in _periods(incident, of_outage=of_outage) if muting]
        if not mutings:
            return None
        last = next((muting for muting in reversed(mutings) if muting.why is not Why.HELD), mutings[-1])
        why, text = last.why, last.text
    if why is Why.HELD and not incident.is_open:
        return why, "it ended while its alert waited for a possible cause"
    return why, f"no route to a channel ({text})" if why is Why.UNROUTED else text
