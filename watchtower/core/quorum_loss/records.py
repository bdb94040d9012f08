"""The records of the alerts sent without a majority. Only this file changes them, as states.py allows."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from watchtower.core.quorum_loss import states, unconfirmed
from watchtower.core.quorum_loss.states import ABANDONED, UNACCEPTED, WAITING, Event, delivery_of
from watchtower.core.records.prometheus import is_posted
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert

FINISHED_KEPT: Final = 200
"""Finished records are kept so that a peer that returns late does not send their recoveries again."""


class AlertRecords:
    """The records that peer `me` knows, from any sender, oldest first. They may be changed while iterating.

    `illegal_move` describes the latest change that the transition table lacks, or is "". Such a change is
    still made, because an exception would silence the last peer.
    """

    def __init__(self, me: str, new_id: Callable[[], str], saved: Iterable[UnconfirmedAlert]) -> None:
        self._me = me
        self._new_id = new_id
        self._alerts = {alert.id: alert for alert in saved}
        self._sending: dict[str, tuple[str, ...]] = {}
        """The ids of the records in flight, by their message's first channel."""
        self.illegal_move = ""

    def __iter__(self) -> Iterator[UnconfirmedAlert]:
        return iter(tuple(self._alerts.values()))

    @property
    def shared(self) -> tuple[UnconfirmedAlert, ...]:
        """The records to save, and to share with the other peers."""
        return tuple(alert for alert in self if delivery_of(alert) is not WAITING)

    @property
    def unaccepted(self) -> list[UnconfirmedAlert]:
        """The records whose alert is still to be sent."""
        return [alert for alert in self if delivery_of(alert) in UNACCEPTED]

    @property
    def unresolved(self) -> list[UnconfirmedAlert]:
        """The records whose channel is owed a recovery."""
        return [alert for alert in self if alert.subjects and delivery_of(alert) not in UNACCEPTED]

    @property
    def in_flight(self) -> frozenset[str]:
        """The ids of the records whose alert or recovery is being sent."""
        return frozenset(id_ for ids in self._sending.values() for id_ in ids)

    def is_sending(self, channel: str) -> bool:
        """True while a message for the channel is in flight, perhaps to a fallback."""
        return channel in self._sending

    def draft(self, channel: str, subjects: tuple[str, ...], at_wall: float) -> UnconfirmedAlert:
        """A record of this peer with a new id. It is not stored."""
        return UnconfirmedAlert(
            id=self._new_id(),
            by=self._me,
            channel=channel,
            subjects=subjects,
            at_wall=at_wall,
            may_cross=False,
            has_posted=any(map(is_posted, subjects)),
        )

    def _store(self, event: Event, alert: UnconfirmedAlert) -> None:
        self._check(event, self._alerts.get(alert.id), alert)
        self._alerts[alert.id] = alert

    def _check(self, event: Event, before: UnconfirmedAlert | None, after: UnconfirmedAlert | None) -> None:
        if before != after:
            self.illegal_move = next(states.illegal_moves(event, before, after), self.illegal_move)

    # Sending

    def begin(self, message: Outgoing) -> None:
        """The message is in flight until `record_acceptance` or `record_failure`."""
        self._sending[message.channels[0]] = tuple(alert.id for alert in message.alerts)
        for alert in message.recorded:
            if message.content is Content.RESOLVED:
                self.mark_ending(alert, message.subjects)
            else:
                attempts = alert.attempts | {self._me: alert.attempts.get(self._me, 0) + 1}
                self._store(Event.ALERT_DUE, replace(alert, attempts=attempts))

    def record_attempt(self, message: Outgoing, channel: str) -> None:
        """`channel` may get the message."""
        for original in message.recorded:
            alert = self._alerts.get(original.id, original)
            self._store(Event.ATTEMPT_BEGUN, replace(alert, maybe_delivered=_perhaps(alert, (channel,))))

    def record_failure(self, message: Outgoing, maybe_delivered: tuple[str, ...]) -> None:
        """No channel has accepted the message, but these may have received it."""
        self._sending.pop(message.channels[0], None)
        for original in message.recorded:
            alert, perhaps = self._alerts.get(original.id, original), _perhaps(original, maybe_delivered)
            self._store(Event.ATTEMPT_FAILED, replace(alert, maybe_delivered=perhaps))

    def record_acceptance(
        self, message: Outgoing, taken_by: str, maybe_delivered: tuple[str, ...], at_wall: float
    ) -> None:
        """A channel has accepted the message, and others may have received it before."""
        self._sending.pop(message.channels[0], None)
        for news in _by_kind(message.news if message.is_apart else ()):
            self._store(Event.ALERT_ACCEPTED, replace(self.draft(taken_by, news, at_wall), taken_by=taken_by))
        for original in message.recorded:
            alert = replace(self._alerts.get(original.id, original), maybe_delivered=())
            if message.content is Content.RESOLVED:
                alert = unconfirmed.without(alert, message.subjects)
                self._store(
                    Event.RECOVERY_ACCEPTED, alert if alert.subjects else replace(alert, at_wall=at_wall)
                )
            else:
                # It may have arrived after the ledger's recovery, so it is dated now.
                alert = replace(alert, taken_by=taken_by, at_wall=at_wall)
                self._store(Event.ALERT_ACCEPTED, alert)
                self._leave_copies(alert, _perhaps(original, maybe_delivered))

    def record_listing(self, message: Outgoing, channel: str, at_wall: float) -> None:
        """The channel may show the subjects that the message only lists as firing from now on.

        Peers that this one does not reach may have resolved them before. So they get a copy with a new id and
        time, which no earlier recovery ends. It replaces the channel's earlier copies, or they would pile up.
        """
        listed = dict.fromkeys(message.listed)
        for alert in self.unresolved:
            if alert.taken_by == channel and delivery_of(alert) is ABANDONED:
                self.release(alert, (subject for subject in alert.subjects if subject in listed))
        for subjects in _by_kind(listed):
            alert = self.draft(message.alerts[0].channel, subjects, at_wall)
            self._store(Event.LISTED, replace(alert, taken_by=channel, copy_of=message.id))

    def drop(self, alert: UnconfirmedAlert) -> None:
        """An alert that no channel has accepted is no longer due."""
        self._leave_copies(alert, alert.maybe_delivered)
        self._check(Event.ALERT_DROPPED, self._alerts.pop(alert.id), None)

    def _leave_copies(self, alert: UnconfirmedAlert, channels: tuple[str, ...]) -> None:
        for channel in channels:
            copy = unconfirmed.copy_for(alert, channel)
            if channel != alert.taken_by and copy.id not in self._alerts:
                self._store(Event.ALERT_DROPPED, copy)

    def mark_ending(self, alert: UnconfirmedAlert, subjects: Iterable[str]) -> None:
        """From now on, some peer may have sent the recovery of these subjects."""
        self._store(Event.RECOVERY_DUE, unconfirmed.with_ending(alert, subjects))

    # The ledger

    def inherit(self, alert: UnconfirmedAlert) -> None:
        """Add a record that stands for alerts of the ledger, unless it is known."""
        if alert.id not in self._alerts:
            self._store(Event.INHERITED, alert)

    def note_retracted(self, settled: UnconfirmedAlert) -> None:
        """Replace a record with the one that lacks the alerts which need no retraction any more."""
        self._store(Event.RETRACTED, settled)

    def release(self, alert: UnconfirmedAlert, subjects: Iterable[str]) -> None:
        """These subjects need no recovery from this record."""
        self._store(Event.RELEASED, unconfirmed.without(alert, subjects))

    def prune(self) -> None:
        """Forget the oldest finished records. Other peers may not have learned of the newer recoveries."""
        finished = sorted(filter(states.is_finished, self), key=lambda alert: alert.at_wall)
        for alert in finished[:-FINISHED_KEPT]:
            del self._alerts[alert.id]

    # The other peers

    def learn(self, alerts: Iterable[UnconfirmedAlert]) -> None:
        """Merge the records of another peer."""
        in_flight = self.in_flight
        for alert in alerts:
            if alert.id not in self._alerts:
                self._store(Event.LEARNED, alert)
            elif alert.id not in in_flight:
                self._merge(self._alerts[alert.id], alert)

    def learn_dropped(self, ids: frozenset[str]) -> None:
        """Forget the alerts that their senders have dropped. Those peers have left the copies."""
        for id_ in ids - self.in_flight:
            self._check(Event.LEARNED, self._alerts.pop(id_), None)

    def _merge(self, known: UnconfirmedAlert, other: UnconfirmedAlert) -> None:
        if known.taken_by and other.taken_by not in ("", known.taken_by):
            # Two channels have accepted it. On every peer, the first keeps the id and the other gets a copy.
            first, second = sorted((known, other), key=lambda alert: alert.taken_by)
            self._alerts[known.id] = first  # no move: each channel keeps its own states
            other = unconfirmed.copy_for(second, second.taken_by)
            known = self._alerts.get(other.id, other)
        elif other.taken_by and not known.taken_by and unconfirmed.has_unknown_attempt(known, other):
            self._leave_copies(replace(known, taken_by=other.taken_by), known.maybe_delivered)
        self._store(Event.LEARNED, unconfirmed.merged(known, other))


def _by_kind(subjects: Iterable[str]) -> Iterator[tuple[str, ...]]:
    """The services, and then the Prometheus alerts. A record names only one kind."""
    for _, some in groupby(sorted(subjects, key=is_posted), key=is_posted):
        yield tuple(some)


def _perhaps(alert: UnconfirmedAlert, channels: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*alert.maybe_delivered, *channels)))
