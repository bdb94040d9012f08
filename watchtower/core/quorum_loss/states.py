"""The states of an alert that is sent without a majority.

A record (`UnconfirmedAlert`) stands for one message to one channel. Each subject that it names has a state,
which is derived from the stored fields, so that all releases can share the records. Usually:

    WAITING -> IN_DOUBT -> OPEN -> ENDING -> DONE

TRANSITIONS has every move. records.py makes them, and checks them against that table. The invariants are:

1. A subject is IN_DOUBT before its alert leaves, and ENDING before its recovery does. A process that dies
   while it sends therefore leaves a record of what the channel may have, if its disk works. The exception is
   an alert that is only listed in another message of its group, which is recorded after that has left.
2. Only OPEN stands for an alert. In any other state, an outage that is still there is alerted again.
3. Nothing returns to OPEN. The next alert has a record of its own.
4. A channel that may have an alert is owed its recovery. It is released from that only if the ledger has
   taken over, or it wants none. An alert that is dropped IN_DOUBT leaves an ABANDONED copy for that channel.
   A removed peer sends its closing message as the recovery.
5. While its message is in flight, what other peers know does not change a record.

A pending retraction (`replaces`) is a flag beside these states. It keeps the record, even if all subjects are
DONE, until the ledger knows that its own alerts were resolved.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import Enum, auto
from typing import Final

from watchtower.core.status import UnconfirmedAlert


class AlertState(Enum):
    """What a channel has received about one subject."""

    NEW = auto()
    """There is no record yet."""
    WAITING = auto()
    """The alert has certainly not arrived. Such a record is neither saved nor shared."""
    IN_DOUBT = auto()
    """The alert may have arrived. It is repeated under the same id."""
    ABANDONED = auto()
    """The alert may have arrived, and is not repeated: a fallback has it, it is no longer due, or it was
    only listed."""
    OPEN = auto()
    """The alert has arrived, and its recovery has not."""
    ENDING = auto()
    """The recovery may have arrived, from any peer."""
    DONE = auto()
    """The channel needs nothing more from this record."""


class Event(Enum):
    """What changes a record."""

    ALERT_DUE = auto()
    ATTEMPT_BEGUN = auto()
    ATTEMPT_FAILED = auto()
    ALERT_ACCEPTED = auto()
    """From NEW, the alert was part of its group's recovery."""
    ALERT_DROPPED = auto()
    """A channel gets no further attempt. From NEW, this is the copy for a channel that may have the alert."""
    LISTED = auto()
    """A message in Alertmanager's JSON has listed the alert with the rest of its group."""
    RECOVERY_DUE = auto()
    RECOVERY_ACCEPTED = auto()
    INHERITED = auto()
    """This peer takes over the recovery of the ledger's alerts."""
    RETRACTED = auto()
    """It changes only the flag."""
    RELEASED = auto()
    """The ledger has taken over, or the channel wants no recovery."""
    LEARNED = auto()
    """Another peer's record is merged. DONE becomes ENDING if an attempt may have followed the recovery."""


NEW, WAITING, IN_DOUBT, ABANDONED, OPEN, ENDING, DONE = AlertState

TRANSITIONS: Final[Mapping[Event, Mapping[AlertState, set[AlertState]]]] = {
    Event.ALERT_DUE: {NEW: {WAITING}},
    Event.ATTEMPT_BEGUN: {WAITING: {IN_DOUBT}},
    Event.ATTEMPT_FAILED: {IN_DOUBT: {WAITING}},
    Event.ALERT_ACCEPTED: {IN_DOUBT: {OPEN}, NEW: {OPEN}},
    Event.ALERT_DROPPED: {WAITING: {DONE}, IN_DOUBT: {DONE}, NEW: {ABANDONED}},
    Event.LISTED: {NEW: {ABANDONED}},
    Event.RECOVERY_DUE: {OPEN: {ENDING}, ABANDONED: {ENDING}},
    Event.RECOVERY_ACCEPTED: {ENDING: {DONE}},
    Event.INHERITED: {NEW: {OPEN, ENDING}},
    Event.RETRACTED: {},
    Event.RELEASED: {OPEN: {DONE}, ABANDONED: {DONE}, ENDING: {DONE}},
    Event.LEARNED: {
        NEW: {IN_DOUBT, ABANDONED, OPEN, ENDING},
        WAITING: {IN_DOUBT, OPEN, ENDING, DONE},
        IN_DOUBT: {OPEN, ENDING, DONE},
        ABANDONED: {ENDING, DONE},
        OPEN: {ENDING, DONE},
        ENDING: {DONE},
        DONE: {ENDING},
    },
}
"""Any event may also leave a subject's state as it is."""

UNACCEPTED: Final = (WAITING, IN_DOUBT)
"""The alert is still to be sent."""


def delivery_of(alert: UnconfirmedAlert) -> AlertState:
    """How far the alert itself has got. It is the state of each subject that is neither ENDING nor DONE."""
    if alert.taken_by:
        return ABANDONED if alert.copy_of else OPEN
    return IN_DOUBT if alert.maybe_delivered else WAITING


def states_of(alert: UnconfirmedAlert) -> dict[str, AlertState]:
    """The state of each subject that is not DONE."""
    delivery, ending = delivery_of(alert), set(alert.ending)
    return {subject: ENDING if subject in ending else delivery for subject in alert.subjects}


def subjects_in(alert: UnconfirmedAlert, *wanted: AlertState) -> list[str]:
    """The subjects that are in one of these states."""
    return [subject for subject, state in states_of(alert).items() if state in wanted]


def is_finished(alert: UnconfirmedAlert) -> bool:
    """True if all subjects are DONE, and no retraction is pending."""
    return not (alert.subjects or alert.replaces)


def illegal_moves(
    event: Event, before: UnconfirmedAlert | None, after: UnconfirmedAlert | None
) -> Iterator[str]:
    """The moves from one version of a record to the next that TRANSITIONS lacks. None means no record."""
    old, new = states_of(before) if before else {}, states_of(after) if after else {}
    for subject in old | new:
        was, now = old.get(subject, DONE if before else NEW), new.get(subject, DONE)
        if now is not was and now not in TRANSITIONS[event].get(was, ()):
            yield f"{event.name} took {subject} from {was.name} to {now.name}"
