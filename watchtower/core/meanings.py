"""What a stored text means, as a value beside it: a reason, an attempt's detail, a peer's trouble, a vote.

The code that words a text also gives its meaning, and decisions read only that. Whoever replaces a text must
replace its meaning too. Records from before MEANINGS_SINCE have none, so core/phrases.py reads their text.
Nor have the notices whose reason is only shown, such as tests and posts. A new member or field here needs a
command version.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from watchtower.core.versions import MEANINGS_SINCE

# Reasons: of a status, an incident, a notice or a line of a timeline


class StepKind(StrEnum):
    """What a line of a timeline records."""

    STATUS = "status"
    ACKNOWLEDGED = "acknowledged"
    WITHDRAWN = "withdrawn"
    MUTED = "muted"
    UNMUTED = "unmuted"
    OUTAGE_ENDED = "outage_ended"
    """A warning remains."""
    SEEN_UP_ALONE = "seen_up_alone"
    """A peer without a majority has sent a recovery."""
    RESTORED = "restored"


class StatusCause(StrEnum):
    """What a status rests on, where that changes how it is treated."""

    VOTES = "votes"
    """The reason only counts the votes."""
    UNCONFIRMED = "unconfirmed"
    """Fewer peers agree than a majority of the named ones."""
    PEER_PROBLEM = "peer_problem"
    """A peer does not answer, and has reported a problem of its own."""
    ONLY_PEER_UNHEALTHY = "only_peer_unhealthy"
    """The cluster has one peer, none of whose probes works."""
    DIVERGED = "diverged"
    """The ledgers of the peers differ."""
    SOME_REQUESTS = "some_requests"
    """A majority of the peers keep seeing separate failures. The detail is the last error."""
    OVERDUE = "overdue"
    """An experiment has not run, as opposed to one that has failed."""


class CloseCause(StrEnum):
    """Why an incident was closed."""

    RECOVERED = "recovered"
    PAUSED = "paused"
    REMOVED = "removed"
    """Its service has left the configuration."""
    REPLACED = "replaced"
    """Its service has become one of another kind."""
    BEHIND_LOGIN = "behind_login"
    """Its service answers again, but only with a redirect to a login."""
    EXPIRED = "expired"
    """Prometheus has stopped sending the alert."""
    EXPIRED_AFTER_FLAPPING = "expired_after_flapping"
    UNKNOWN = "unknown"
    """An alert from Prometheus has left the ledger unseen. This is never stored."""


CLOSE_REASONS: Final = {
    CloseCause.PAUSED: "paused",
    CloseCause.REMOVED: "no longer configured",
    CloseCause.BEHIND_LOGIN: "no longer configured to answer probes: they end at another host's login",
    CloseCause.EXPIRED: (
        "neither sent again nor resolved in time: Prometheus may be down, or the rule is gone"
    ),
}
"""The texts of the causes that need no details."""


class SummaryCause(StrEnum):
    """Why a digest or a summary of missed alerts was made, where that changes how it is treated."""

    SPLIT = "split"
    """It is a part of a digest that the channel has refused."""
    CHANNEL_FAILED = "channel_failed"
    CHANNEL_BUSY = "channel_busy"


class UnknownServices(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The services that the cluster cannot judge."""

    count: int
    names: tuple[str, ...]
    """The latest to join come first. A long list has fewer than `count`."""
    lost_peers: tuple[str, ...] = ()
    """The named peers without which nobody probes some of the services."""
    have_never_pinged: bool = False
    """True if all that are named are jobs that have never pinged."""


class Meaning(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """The meaning of one reason. Most set one field, or none."""

    step: StepKind = StepKind.STATUS
    status: StatusCause | None = None
    close_cause: CloseCause = CloseCause.RECOVERED
    summary_cause: SummaryCause | None = None
    detail: str = ""
    """The problem of a peer, the person who has withdrawn an acknowledgement, or the text of a muting."""
    mute_reason: str = ""
    """The value of the MuteReason that the text of a muting names."""
    unknown_services: UnknownServices | None = None
    lacks_secrets: bool = False
    """The cluster was restored without some secrets."""
    has_unused_revision: bool = False
    """Most peers do not run the revision in force."""

    @property
    def is_unconfirmed(self) -> bool:
        """True for a status that rests on fewer peers than a majority of the named ones."""
        return self.status is StatusCause.UNCONFIRMED

    @property
    def is_only_peer_unhealthy(self) -> bool:
        """True for the status of a cluster of one peer, none of whose probes works."""
        return self.status is StatusCause.ONLY_PEER_UNHEALTHY

    def extended(self) -> Meaning:
        """The meaning once more words are added to the reason, which then does more than count votes."""
        return replace(self, status=None) if self.status is StatusCause.VOTES else self

    def stored(self, gate: int) -> Meaning | UnsetType:
        """The value that `apply` gives a record at this command version."""
        return self if gate >= MEANINGS_SINCE else UNSET


PLAIN: Final = Meaning()
"""The meaning of a reason on which nothing depends."""
VOTE_COUNT: Final = Meaning(status=StatusCause.VOTES)


# Attempts, peers and votes


class AttemptCause(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """Why an attempt ended as it did. Each field holds only for the outcome that it names."""

    is_refused: bool = False
    """Rejected for good, and only this message: the channel may accept others."""
    refusal: str = ""
    """What the channel said when it refused the message."""
    is_deferred: bool = False
    """Rejected for now, and only this message."""
    is_too_late: bool = False
    """Not sent, because the cluster was too slow. It does not count against the channel."""
    is_unanswered: bool = False
    """Ambiguous, because no answer came in time. Only the path from that peer may be at fault."""
    is_bad_gateway: bool = False
    """Ambiguous, because a gateway could not reach the channel. The message has probably not arrived."""
    is_only_copy: bool = False
    """Ambiguous, but nobody sees a repeat: the channel was searched first, merges repeats, or is a switch."""
    is_own_fault: bool = False
    """Not sent or ambiguous, because of an internal error."""
    is_partial: bool = False
    """Accepted, but a mail has not reached all of its recipients. Nothing but displays depends on it."""


class PeerTrouble(StrEnum):
    """Why a peer reports that it is unhealthy."""

    STORAGE = "storage"
    """Its disk is slow or holds another peer's data. Its probes are reliable."""
    UPLINK = "uplink"
    """Its network or its resolver fails. A lost uplink breaks both."""
    PROBING = "probing"
    """Anything else through which its probes may fail, such as a late event loop."""


class VoteMeaning(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """What the text of a vote or of evidence says beyond a probe's result. Most store None instead."""

    dns_answer: str = ""
    """The answer that an up vote reports, so that the peers can compare theirs."""
    has_failed_back: bool = False
    """The primary of a DNS name has just begun to serve it again."""
    is_last: bool = False
    """The peer has stopped responding since it voted."""
    last_failure: str = ""
    """The text of that last vote, if it was a failure."""


ORDINARY_VOTE: Final = VoteMeaning()


def meaning_to_store(meaning: VoteMeaning) -> VoteMeaning | None:
    """The meaning as evidence stores it."""
    return None if meaning == ORDINARY_VOTE else meaning
