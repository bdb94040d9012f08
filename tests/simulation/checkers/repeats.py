"""A channel gets each message once, and each alert or recovery in one message, with or without a majority.

A message is repeated only if its delivery could not be recorded, with a mark, and never where a search finds
it. A pager merges repeats by their key, and a dead man's switch expects them.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from simulation import audience, delays
from simulation.channels import Receipt
from simulation.checkers.convergence import APPLIED_S
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemption, longer
from simulation.grouping import NO_ENDS, SWITCH
from simulation.history import History
from simulation.plans import FAILURES
from simulation.receivers import Delivery
from simulation.replay import Replay

from watchtower.core.model import Level, NoticeKind, Outcome
from watchtower.core.quorum_loss.flapping import STABLE_S
from watchtower.core.quorum_loss.turns import ASK_EVERY_S
from watchtower.core.settings import CLUSTER_SUBJECT

LOST_ANSWERS: Final = ("hangs", "loses answers", "is away")
MEETING_S: Final = 1.5
CROSSING_S: Final = 1.0
ATTEMPT_S: Final = 16.0
"""An attempt at a channel that does not answer is given up sooner."""
TROUBLES: Final = ("no quorum", "paused", "full disk", "slow disk", "size limit")


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every repeat that has no reason or no mark."""
    by_id: dict[tuple[str, str], Receipt] = {}
    by_subject: dict[tuple[str, str], tuple[str, Receipt]] = {}
    confirmed: dict[tuple[str, str], tuple[str, Receipt]] = {}
    for receipt in history.receipts:
        if CHANNEL_KINDS[receipt.channel] == "merging":
            continue
        copy = by_id.get((receipt.channel, receipt.delivery_id))
        by_id[receipt.channel, receipt.delivery_id] = receipt
        if copy is not None:
            yield from _same_message(history, replay, copy, receipt)
        for subject, kind in receipt.about:
            key = receipt.channel, subject
            kind_before, earlier = by_subject.get(key, ("", receipt))
            if kind_before == NoticeKind.FIRING and _is_withdrawn(history, subject, earlier, receipt):
                kind_before, earlier = confirmed.get(key, ("", receipt))
            by_subject[key] = kind, receipt
            if receipt.is_confirmed:
                confirmed[key] = kind, receipt
            is_same = kind == kind_before and kind in (NoticeKind.FIRING, NoticeKind.RESOLVED)
            if (
                is_same
                and copy is None
                and earlier is not receipt
                and not _may_say_again(history, replay, subject, earlier, receipt)
            ):
                yield (
                    f"{receipt.at:.2f} {receipt.process} tells {receipt.channel} that {subject} is {kind}, "
                    f"as {earlier.process} did at {earlier.at:.2f}"
                )


def _is_withdrawn(history: History, subject: str, alert: Receipt, later: Receipt) -> bool:
    """Whether its sender was removed, and has closed it. The majority's last message then stands."""
    own = (one for one in history.deliveries if history.processes[one.process].peer == alert.peer)
    between = (one for one in own if one.channel == alert.channel and alert.at < one.at < later.at)
    return not alert.is_confirmed and any(subject in one.withdrawn for one in between)


def _same_message(history: History, replay: Replay, earlier: Receipt, again: Receipt) -> Iterator[str]:
    what = f"{again.at:.2f} {again.process} repeats {again.delivery_id} on {again.channel}"
    if again.is_confirmed:
        accepted = (
            one for one in replay.settles if one.id == again.delivery_id and one.outcome is Outcome.ACCEPTED
        )
        known_at = min((one.at for one in accepted if one.at >= earlier.at), default=math.inf)
        if known_at < replay.claimed_at(again.delivery_id, again.attempt):
            yield f"{what}, which the log knew to be accepted since {known_at:.2f}"
    elif _were_apart(history, earlier, again) or (
        earlier.peer != again.peer and _admits_doubt(history, again)
    ):
        return  # the id of a recovery follows from its alert, so both chose the same
    elif _is_forgotten(history, earlier, again) or _corrects_a_late_copy(history, earlier, again):
        return
    if not _is_unrecorded(history, earlier, again):
        yield f"{what}, and {earlier.process} could have recorded it since {earlier.at:.2f}"
    searches = [
        (at, at) for at, *search in history.unsearched if search == [again.process, again.delivery_id]
    ]
    is_searchable = CHANNEL_KINDS[again.channel] == "searchable"
    if is_searchable and not history.exemptions.grant(Exemption.FAILED_SEARCH, again.at, searches):
        yield f"{what}, which can be searched"
    elif not again.is_marked:
        yield f"{what} and does not say so"


def _corrects_a_late_copy(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether it is a marked recovery, and another peer has repeated the alert since the first."""
    alerts = {(subject, NoticeKind.FIRING) for subject, kind in again.about if kind == NoticeKind.RESOLVED}
    between = (
        one for one in history.receipts if one.channel == again.channel and earlier.at < one.at < again.at
    )
    copies = [(one.at, one.at) for one in between if one.peer != again.peer and alerts & set(one.about)]
    return again.is_marked and history.exemptions.grant(Exemption.CROSSED_MESSAGES, again.at, copies)


def _is_unrecorded(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether the earlier sender lost the answer, or had a fault before it could record it."""
    grant = history.exemptions.grant
    if earlier.mode in LOST_ANSWERS:
        # The ledger repeats nothing while there is no majority.
        losses = delays.without_majority(history) if again.is_confirmed else []
        waited_s = sum(until - since for since, until in delays.overlaps(losses, [(earlier.at, again.at)]))
        return grant(Exemption.LOST_ANSWER, again.at, [(earlier.at, earlier.at + waited_s)])
    died = max(history.processes[earlier.process].died, earlier.at)  # a message can outlive its sender
    kinds = TROUBLES if earlier.is_confirmed else ("paused",)
    troubles = [(died, died), *(span for what in kinds for span in history.spans(what, earlier.peer))]
    return grant(Exemption.UNRECORDED_DELIVERY, again.at, delays.overlaps(troubles, [(earlier.at, again.at)]))


def _may_say_again(history: History, replay: Replay, subject: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether another message may give the same alert or recovery."""
    if again.channel == SWITCH:
        return True
    if earlier.is_confirmed and again.is_confirmed:
        is_other = _events(replay, subject, earlier).isdisjoint(_events(replay, subject, again))
        return (
            is_other
            or _fails_again(history, replay, subject, earlier, again)
            or _is_crossed(history, subject, earlier, again)
            or (
                again.is_marked
                and _is_superseded(replay, earlier)
                and _is_unrecorded(history, earlier, again)
            )
        )
    if subject == CLUSTER_SUBJECT and (earlier.is_confirmed or again.is_confirmed):
        return True  # the ledger's incidents of the cluster have other causes than a lost majority
    return (
        _were_apart(history, earlier, again)
        or _is_news(history, replay, subject, earlier, again)
        or _is_crossed(history, subject, earlier, again)
        or _was_not_asked(history, earlier, again)
        or _has_missed_the_claim(history, replay, earlier, again)
        or _admits_doubt(history, again)
        or (subject == CLUSTER_SUBJECT and _ends_a_later_notice(history, again))
        or (_has_overtaken(history, earlier, again) and _admits_doubt(history, earlier))
        or _ends_another_alert(history, replay, subject, again)
        or (not earlier.is_confirmed and _is_unrecorded(history, earlier, again))
        or _is_forgotten(history, earlier, again)
    )


def _is_superseded(replay: Replay, receipt: Receipt) -> bool:
    """Whether a mute has ended its repeats, so that the next one has another id."""
    return any(one.id == receipt.delivery_id and one.outcome is Outcome.SUPERSEDED for one in replay.settles)


def _is_forgotten(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether the only record of an unconfirmed message was on a disk that was lost before any majority."""
    wipes = [] if earlier.is_confirmed else delays.forgotten(history, earlier.peer, earlier.at)
    alone = [span for span in history.spans("no quorum", earlier.peer) if span[0] <= earlier.at <= span[1]]
    return history.exemptions.grant(Exemption.LOST_DISK, again.at, delays.overlaps(wipes, alone))


def _deliveries_of(history: History, receipt: Receipt) -> Iterator[Delivery]:
    return (one for one in history.deliveries if (one.channel, one.at) == (receipt.channel, receipt.at))


def _posted_at(history: History, receipt: Receipt) -> float:
    """When its sender decided on the message, and began to connect."""
    return min((one.posted_at for one in _deliveries_of(history, receipt)), default=receipt.at)


def _has_overtaken(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether the message that arrived first is the repeat, because its sender posted it later."""
    return earlier.process == again.process and _posted_at(history, again) < _posted_at(history, earlier)


def _was_not_asked(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether the ledger's sender had a majority when the unconfirmed message was sent, or a short loss."""
    asks_after_s = audience.settings_of(history.shape).cluster.without_quorum.after_s / 2
    losses = (span for span in history.spans("no quorum", again.peer) if span[1] - span[0] >= asks_after_s)
    if not again.is_confirmed or any(since <= earlier.at <= until for since, until in losses):
        return False
    alone = [span for span in history.spans("no quorum", earlier.peer) if span[0] <= earlier.at <= span[1]]
    return history.exemptions.grant(Exemption.UNASKED_SENDER, again.at, alone)


def _has_missed_the_claim(history: History, replay: Replay, earlier: Receipt, again: Receipt) -> bool:
    """Whether the majority was lost before the second sender had applied the claim for the first message."""
    claims = [claim.entry for claim in replay.claims if claim.id == earlier.delivery_id]
    applied = max((one.entries for one in _deliveries_of(history, again)), default=math.inf)
    if again.is_confirmed or applied >= min(claims, default=0):
        return False
    losses = history.spans("no quorum", again.peer)
    sudden = [(since, until) for since, until in losses if earlier.at <= since <= earlier.at + APPLIED_S]
    return history.exemptions.grant(Exemption.UNRECORDED_DELIVERY, again.at, sudden)


def _fails_again(history: History, replay: Replay, subject: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether the ledger alerts once more, because a peer without a majority has seen a recovery."""
    # The alert is retracted once its recovery is tried, because another peer may deliver that.
    tried = (*history.receipts, *history.rejected, *history.swallowed)
    unconfirmed = (one for one in tried if one.channel == again.channel and not one.is_confirmed)
    recovered = [(one.at, one.at) for one in unconfirmed if (subject, NoticeKind.RESOLVED) in one.about]
    if any(
        part.id in replay.retracted for part in replay.parts(earlier.delivery_id) if part.service == subject
    ):
        # The majority may return before the first attempt at a true recovery.
        name = history.pods.get(subject, subject)
        returns = [until for _, until in history.spans("no quorum")]
        before_s = audience.found_s(history.shape, name) + ATTEMPT_S
        ends = (until for _, until in history.failures(name) if earlier.at < until < again.at)
        recovered += [(at, at) for at in ends if any(0 <= back - at < before_s for back in returns)]
    losses = [loss for loss in history.spans("no quorum") if any(delays.overlaps([loss], recovered))]
    # A further fault may delay the message once it is claimed. Other checkers judge that.
    decided_at = replay.claimed_at(again.delivery_id, 1)
    return history.exemptions.grant(Exemption.FAILS_AGAIN, decided_at, losses)


def _admits_doubt(history: History, again: Receipt) -> bool:
    faults = history.hindrances(again.channel)
    return again.is_marked and history.exemptions.grant(Exemption.MARKED_REPEAT, again.at, faults)


def _ends_a_later_notice(history: History, again: Receipt) -> bool:
    """Whether a marked all-clear has waited for a stable majority, after a notice that may have arrived."""
    unanswered = {one.delivery_id for one in history.swallowed if one.channel == again.channel}
    is_all_clear = any(one.ends_notice for one in _deliveries_of(history, again))
    is_owed = is_all_clear and any(
        one.id in unanswered and one.at < again.at for one in history.later_notices()
    )
    waits = longer(history.spans("no quorum"), STABLE_S)
    return is_owed and again.is_marked and history.exemptions.grant(Exemption.MARKED_REPEAT, again.at, waits)


def _ends_another_alert(history: History, replay: Replay, subject: str, again: Receipt) -> bool:
    """Whether the second of two recoveries can stem from another sender's record of the outage.

    The ledger and each peer keep their own record. Each may end it once without a mark. A late copy of the
    ledger's alert is not that end, although it says that the outage is over.
    """
    if dict(again.about)[subject] != NoticeKind.RESOLVED:
        return False
    own = (one for one in history.receipts if one.channel == again.channel and one.at < again.at)
    about = [one for one in own if subject in dict(one.about)]
    recoveries = takewhile(lambda one: dict(one.about)[subject] == NoticeKind.RESOLVED, reversed(about))
    ends = (one for one in recoveries if not _is_late_alert(replay, subject, one))
    if any((one.process, one.is_confirmed) == (again.process, again.is_confirmed) for one in ends):
        return False
    losses = history.spans("no quorum")
    if subject == CLUSTER_SUBJECT:
        # If a loss outlasts an all-clear, the next one waits until the majority is stable.
        first_at = min((one.at for one in history.deliveries if one.ends_notice), default=math.inf)
        losses = [(since, until + STABLE_S * (until > first_at)) for since, until in losses]
    return history.exemptions.grant(Exemption.SECOND_RECOVERY, again.at, losses)


def _is_late_alert(replay: Replay, subject: str, receipt: Receipt) -> bool:
    return receipt.is_confirmed and all(kind.is_alert for _, kind in _events(replay, subject, receipt))


def _events(replay: Replay, subject: str, receipt: Receipt) -> set[tuple[int, NoticeKind]]:
    """What a message of the ledger announces about the subject, each with its incident."""
    return {
        (part.incident, part.kind) for part in replay.parts(receipt.delivery_id) if part.service == subject
    }


def _is_news(history: History, replay: Replay, subject: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether the service has changed in between, or the two messages give it different levels."""
    is_alone = earlier.process == again.process and not (earlier.is_confirmed or again.is_confirmed)
    if is_alone and again.channel != NO_ENDS:
        return False  # one peer alone knows only down and up, and would have reported the change
    name = history.pods.get(subject, subject)
    same = ("well",) if dict(again.about)[subject] == NoticeKind.RESOLVED else FAILURES
    truth = [
        (at, condition) for at, service, condition in history.truth if service == name and at <= again.at
    ]
    # It may have changed just before the earlier message arrived.
    between = truth[-1 - sum(at > earlier.at for at, _ in truth) :]
    changes = [
        (max(at, earlier.at), max(at, earlier.at)) for at, condition in between if condition not in same
    ]
    if subject in history.pods and again.channel == NO_ENDS:
        # An alert expires while Prometheus is silent, and this channel is not notified of that.
        since_then = (second for second in history.seconds if earlier.at < second.at < again.at)
        changes += [(second.at, second.at) for second in since_then if name not in second.down]
    confirmed = (receipt for receipt in (earlier, again) if receipt.is_confirmed)
    incidents = [number for receipt in confirmed for number, _ in _events(replay, subject, receipt)]
    changes += [replay.span(number) for number in incidents if replay.opened[number].level is not Level.DOWN]
    return history.exemptions.grant(Exemption.CHANGED_STATUS, again.at, changes)


def _were_apart(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether the second sender had no way to ask the first what it had sent."""
    if earlier.process == again.process:
        return False
    peers = earlier.peer, again.peer
    apart = [*history.cuts(*peers), *history.spans("paused", *peers)]
    apart += delays.overlaps(history.spans("far apart"), [(earlier.at, earlier.at)])
    if earlier.peer != again.peer:
        apart += history.absences(earlier.peer)
    # Peers find each other again only in their next round of asking.
    last_round_at = earlier.at - ASK_EVERY_S - history.slower_s
    apart = list(delays.overlaps(apart, [(last_round_at, again.at)]))
    # A peer asks once as the majority returns, and does not learn of a message that is still under way.
    returns = (until for _, until in history.spans("no quorum", again.peer))
    apart += [(at, at) for at in returns if earlier.at > at - MEETING_S]
    # The log can advance while a peer has no majority, and neither side hears of the other within a round.
    if earlier.is_confirmed != again.is_confirmed and again.at - earlier.at < ASK_EVERY_S:
        apart += delays.overlaps(history.spans("no quorum", *peers), [(earlier.at, earlier.at)])
    # A peer that has lost its data learns what was sent only from a majority.
    losses = history.spans("wiped", again.peer) + history.spans("damaged", again.peer)
    apart += [
        alone for alone in history.spans("no quorum", again.peer) if any(delays.overlaps([alone], losses))
    ]
    return history.exemptions.grant_during(
        Exemption.PEERS_APART, (_first_tried_at(history, again), again.at), apart
    )


def _first_tried_at(history: History, receipt: Receipt) -> float:
    """Without a majority, one message goes on to the next channel when the first has not answered in time."""
    message, posted_at = (receipt.process, receipt.delivery_id), _posted_at(history, receipt)
    swallowed = () if receipt.is_confirmed else history.swallowed
    elsewhere = (one for one in swallowed if one.channel != receipt.channel)
    tried = (one.at for one in elsewhere if (one.process, one.delivery_id) == message)
    return min((at for at in tried if 0 <= posted_at - at < ATTEMPT_S), default=posted_at)


def _is_crossed(history: History, subject: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether the peers must assume that the opposite message has arrived after the earlier one.

    Either it got no answer, or another peer sent it so shortly before that the order is unknown.
    """
    kind = dict(again.about)[subject]
    unanswered = (one for one in history.swallowed if earlier.at < one.at)
    crossed = (
        one for one in history.receipts if one.peer != earlier.peer and 0 <= earlier.at - one.at < CROSSING_S
    )
    opposite = [
        (one.at, one.at)
        for one in (*unanswered, *crossed)
        if one.channel == again.channel and dict(one.about).get(subject, kind) != kind
    ]
    return history.exemptions.grant(Exemption.CROSSED_MESSAGES, again.at, opposite)
