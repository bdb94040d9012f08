"""How long a receiver may be wrong. The numbers are those of docs/guarantees.md and the pages it links.

Invariant: the clock stops only for a reason that the manual states, and that the plan or a receiver shows.
The wait of a service that keeps failing delays its end, and never an alert.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import dropwhile
from typing import Final

from simulation import audience, placement
from simulation.audience import Promise
from simulation.receivers import OWN, Claim, Delivery, Word, claim_of, read
from simulation.rules.facts import Facts, Seconds, periods
from simulation.targets import NAMED, PARTLY

CALM_S: Final = 15
"""From the detection to the receiver, while nothing is broken."""
TROUBLED_S: Final = 60
"""The same during a fault, and for as long after it (guarantees 20 and 37)."""
MILD_S: Final = 300
"""The same for what is not critical. A channel also pauses this long after a permanent error."""
RECONNECT_S: Final = 60
"""After its cause has recovered, a service waits a minute at most."""
DIGEST_S: Final = 15
"""The longest wait of a message for others that fail or recover with it (guarantee 19)."""
PAGE_S: Final = 4
"""The most that a slow request to a pager, or one outside the ledger, keeps the next one waiting."""
CRASH_LOOP_STARTS: Final = 4
CRASH_LOOP_S: Final = 600
"""A peer that has started so often is reported as crashing for this long."""
LEARNED_S: Final = 4
"""A peer may not know of an alert from the last seconds with a majority."""
INTERVAL_MAX_S: Final = 60
UNPROBED_INTERVAL_S: Final = 30
"""The interval of heartbeats, peers, channels and posted alerts."""
MEMORY_INTERVALS: Final = 60
"""A third outage within this time keeps failing, and one so soon after an announced end doubles the wait."""
WAIT_INTERVALS: Final = 10
FIRST_WAIT_MAX_S: Final = 300
WAIT_MAX_S: Final = 1_800
LASTING_INTERVALS: Final = 4
LASTING_MIN_S: Final = 60
LASTING_MAX_S: Final = 900
RARELY: Final = "twentieth"
TURNS: Final = 3
TURNS_INTERVALS: Final = 20
"""So many separate failures within so many intervals may be probes that succeed and fail by turns."""
ASKED_S: Final = 10
"""Peers without a majority learn within this time what the others have sent."""
_SEEN_BY: Final = re.compile(r"(\d+)/\d+ peers")


def overdue(
    facts: Facts,
    wrong: Seconds,
    stopped: Seconds,
    service: str,
    channels: Sequence[str],
    *,
    extra_s: float = 0.0,
    is_critical: bool = True,
    waited_s: Callable[[range], float] = lambda _: 0.0,
) -> Iterator[range]:
    """The periods of `wrong` that last too long. At the end of a run, the healing has ended all faults."""
    troubles = troubled(facts, channels)
    for period in periods(wrong):
        counted = set(period) - stopped
        calm = counted - troubles
        if period[-1] == facts.end:
            calm |= counted & facts.since(facts.healed_at + 1)
        spare_s = extra_s + waited_s(period) + slowed_s(facts, channels, period, is_critical=is_critical)
        if (
            len(calm) > calm_s(facts, service) + spare_s
            or len(counted) > troubled_s(facts, service, period) + spare_s
        ):
            yield period


def found_s(facts: Facts, service: str) -> float:
    """The detection time that `watchtower check` prints, with the slower loops of the ideal log."""
    return audience.found_s(facts.shape, service) + facts.slower_s


def found_alone_s(facts: Facts, service: str) -> float:
    """The same for a peer that probes alone."""
    return max(found_s(facts, service), audience.round_s(facts.shape, service) + facts.slower_s)


def calm_s(facts: Facts, service: str) -> float:
    """The deadline while nothing is broken."""
    return found_s(facts, service) + CALM_S


def troubled(facts: Facts, channels: Iterable[str] = ()) -> Seconds:
    """During and after the faults of peers, links and these channels."""
    return facts.during(facts.spans("fault", "", *channels), TROUBLED_S)


def troubled_s(facts: Facts, service: str, period: Iterable[int]) -> float:
    """The deadline under faults. A peer that may be alone first waits for the majority."""
    alone_s = len(facts.without_majority.intersection(period))
    waited_s = min(alone_s, facts.settings.cluster.without_quorum.after_s + CALM_S)
    return found_s(facts, service) + TROUBLED_S + waited_s


def alert_waits_s(facts: Facts, promise: Promise, period: range) -> float:
    """Guarantee 19: an alert waits after one that was as severe, and a step after a digest."""
    wait_s = _digest_s(facts, promise.service)
    for delivery in facts.deliveries:
        if delivery.channel in promise.channels and period[0] - wait_s <= delivery.at < period[-1]:
            claims = [claim_of(delivery, name) for name, word in read(delivery).items() if word is Word.DOWN]
            is_as_severe = any(promise.is_warning or claim is not Claim.WARNING for claim in claims)
            if (
                is_as_severe
                and not delivery.closes
                and facts.settings.channels[delivery.channel].traits.is_for_people
            ):
                return wait_s
    is_after_digest = promise.is_step and _was_in_digest(facts, promise.service, (), period[-1])
    return wait_s if is_after_digest else 0.0


def recovery_waits_s(facts: Facts, name: str, channel: str, at: float) -> float:
    """Guarantee 19: the recoveries of a digest's members wait for each other, except on a pager."""
    configured = facts.settings.channels[channel]
    does_wait = configured.traits.is_for_people and not facts.settings.is_pager(channel)
    return _digest_s(facts, name) if does_wait and _was_in_digest(facts, name, (channel,), at) else 0.0


def _digest_s(facts: Facts, name: str) -> float:
    return min(interval_s(facts, name), DIGEST_S)


def _was_in_digest(facts: Facts, name: str, channels: Sequence[str], at: float) -> bool:
    """Whether a digest has reported the failure that the last messages before that time were about."""
    last: dict[str, bool] = {}
    for delivery, word in facts.statements(name, *channels):
        if delivery.at < at and word is Word.DOWN:
            last[delivery.channel] = last.get(delivery.channel, False) or delivery.is_summary
        elif delivery.at < at and word is not Word.PAST and not delivery.leaves_warning(name) and name != OWN:
            last[delivery.channel] = False
    return any(last.values())


# The reasons for which the clock stops


def muted(facts: Facts, promise: Promise, wrong: Seconds) -> Seconds:
    """Guarantees 16, 18 and 22: a silence, maintenance, an acknowledgement, an inhibition or a cause."""
    stopped = silenced(facts, promise.service)
    if promise.is_step:
        stopped |= _acknowledged(facts, promise.service)
    if promise.source:
        stopped |= facts.longer(_believed(facts, promise.source), promise.released_s + CALM_S)
    if promise.cause:
        stopped |= _explained(facts, promise, wrong)
    return stopped


def silenced(facts: Facts, service: str) -> Seconds:
    """During its silences and maintenance."""
    return facts.during(facts.spans("silence", service) + facts.spans("maintenance", service))


def _acknowledged(facts: Facts, service: str, *, is_warning: bool = False) -> Seconds:
    """From each acknowledgement until its problem can have ended for people, or a later failure rings."""
    failing = facts.failing[service] if is_warning else facts.broken(service)
    believed = _believed(facts, service, failing | awaited(facts, service, is_warning=is_warning))
    stopped = set[int]()
    for at in (round(at) for at, _ in facts.spans("acknowledged", service)):
        lasted_at = at + max(CALM_S, lasting_s(facts, service) - found_s(facts, service))
        settled = [settled_at for settled_at in facts.settled(service) if settled_at > lasted_at]
        stopped |= facts.during(
            (at, min([outage[-1], *settled])) for outage in periods(believed) if at in outage
        )
    return stopped


def interval_s(facts: Facts, name: str) -> float:
    """The interval by which the waits of a service are measured."""
    service = facts.settings.services.get(name)
    is_probed = service in facts.settings.watched and not audience.is_job(facts.shape, name)
    return min(service.interval_s, INTERVAL_MAX_S) if is_probed else UNPROBED_INTERVAL_S


def lasting_s(facts: Facts, name: str, rings: int = 0) -> float:
    """A relapse rings when it has lasted this long, after so many earlier ones have rung."""
    return min(max(LASTING_MIN_S, LASTING_INTERVALS * interval_s(facts, name)) * 2**rings, LASTING_MAX_S)


def first_wait_s(facts: Facts, name: str) -> float:
    """How long a service that keeps failing must work before its end is announced, until that doubles."""
    return min(WAIT_INTERVALS * interval_s(facts, name), FIRST_WAIT_MAX_S)


def memory_s(facts: Facts, name: str) -> float:
    """For how long an outage, or the announcement of its end, counts towards the wait of the next."""
    return MEMORY_INTERVALS * interval_s(facts, name)


def easing(facts: Facts, name: str) -> Seconds:
    """Guarantee 26: an outage that leaves a warning ends after one interval."""
    warned = facts.longer(facts.warned(name), found_s(facts, name))
    return facts.longer(facts.broken(name), interval_s(facts, name)) & warned


def awaited(facts: Facts, name: str, *, is_warning: bool) -> Seconds:
    """Guarantee 26: when the end of a failure is not yet to be announced to people."""
    waits = longest_waits(facts, name, is_warning=is_warning)
    stopped = facts.during((failure[-1], failure[-1] + wait_s) for failure, wait_s in waits if wait_s)
    return stopped if is_warning else stopped | easing(facts, name)


def longest_waits(facts: Facts, name: str, *, is_warning: bool) -> Iterator[tuple[range, float]]:
    """Each failure, with the longest wait that may follow it. The wait of an isolated one is 0.

    The peers see each change up to the detection time late, so what is doubtful counts as keeping failing.
    """
    if not facts.has_waits:
        return
    late_s, first_s = found_alone_s(facts, name), first_wait_s(facts, name)
    resumed_at, earlier_s = facts.earlier_waits.get((name, is_warning), (0, 0.0))
    failures = _failures(facts, name, is_warning=is_warning)
    resumed = max((failure[0] for failure in failures if failure[0] < resumed_at), default=None)
    planned, partly = silenced(facts, name), facts.in_condition(name, *PARTLY)
    told = _told(facts, name) if failures else set()
    unplanned: list[range] = []
    alerted: list[range] = []
    wait_s, failed_at = 0.0, 0
    for failure in failures:
        seen = range(failure[0], min(failure[-1] + round(late_s), facts.end) + 1)
        gap = range(failed_at, failure[0])
        if planned.issuperset(seen):
            # It counts for nothing, but keeps a page that is still open from closing.
            if len(gap) <= wait_s + late_s:
                failed_at = max(failed_at, failure[-1])
                yield failure, wait_s
            continue
        if len(gap) > wait_s + memory_s(facts, name) + 2 * late_s:
            wait_s = 0.0
        elif wait_s and len(gap) + late_s >= first_s and _may_have_ended(facts, name, gap, seen):
            wait_s = min(2 * wait_s, WAIT_MAX_S)
        if not partly.isdisjoint(failure) or _keeps_failing(facts, name, failure, alerted, unplanned):
            wait_s = wait_s or first_s
        if failure[0] == resumed:
            wait_s = max(wait_s, earlier_s)
        unplanned.append(failure)
        if not told.isdisjoint(seen):
            alerted.append(failure)
        failed_at = max(failed_at, failure[-1])
        yield failure, wait_s


def _failures(facts: Facts, name: str, *, is_warning: bool) -> list[range]:
    """What the peers may take for separate failures. A peer that sees wrongly can begin or end one."""
    failing = facts.failing[name] if is_warning else facts.broken(name)
    misled = facts.misled(name) & failing
    parts = [failing - misled, misled]
    if is_warning:  # an outage interrupts a warning
        parts = [parts[0] - facts.down[name], parts[0] & facts.down[name], misled]
    return sorted((period for part in parts for period in periods(part)), key=lambda period: period[0])


def _told(facts: Facts, name: str) -> Seconds:
    """When a channel shows a failure, or is about to. An alert may be lost or late during a fault."""
    channels = tuple(facts.settings.channels)
    about_to = facts.during(
        (
            max(0, one.at - DIGEST_S - slowed_s(facts, [one.channel], [round(one.at)], is_critical=False)),
            one.at,
        )
        for one, word in facts.statements(name)
        if word is not Word.UP or one.is_summary
    )
    return facts.showing(name, channels, *Claim) | about_to | troubled(facts, channels)


def _keeps_failing(
    facts: Facts, name: str, failure: range, alerted: list[range], unplanned: list[range]
) -> bool:
    """Whether it may be the third outage, follow a repair at once, or be one of failures by turns."""
    interval, late_s = interval_s(facts, name), found_alone_s(facts, name)

    def count(earlier: list[range], within_s: float) -> int:
        return sum(failure[0] - one[-1] <= within_s + late_s for one in earlier)

    return (
        count(alerted, memory_s(facts, name)) >= 2
        or count(alerted, interval) >= 1
        or count(unplanned, TURNS_INTERVALS * interval) >= TURNS - 1
    )


def _may_have_ended(facts: Facts, name: str, gap: range, next_failure: range) -> bool:
    """Whether an end was announced before the next failure, or that message may have been kept back."""
    ends = (one.at for one, word in facts.statements(name, *facts.for_people) if word is not Word.DOWN)
    hindered = troubled(facts, facts.for_people).union(*map(facts.slowed, facts.for_people))
    # An end is also due while failures are rare.
    rare = (period[0] for period in periods(facts.in_condition(name, RARELY)) if gap[0] in period)
    since = min(rare, default=gap[0])
    return any(since < at < next_failure[-1] for at in ends) or not hindered.isdisjoint(gap)


def _believed(facts: Facts, service: str, failing: Seconds | None = None) -> Seconds:
    """When the service fails, or the peers have yet to see its recovery."""
    failing = facts.failing[service] if failing is None else failing
    return facts.longer(failing, found_alone_s(facts, service))


def _explained(facts: Facts, promise: Promise, wrong: Seconds) -> Seconds:
    """A cause mutes while it fails, up to `alerting.suppress` unless people have dealt with it."""
    cause = promise.cause
    failing = facts.failing[cause] if promise.is_warning else facts.broken(cause)
    believed = _believed(facts, cause, failing)
    stopped = believed & (silenced(facts, cause) | _acknowledged(facts, cause, is_warning=promise.is_warning))
    limit_s = round(facts.settings.alerting.suppress_s) if audience.listeners(facts.shape, cause) else 0
    own = silenced(facts, promise.service)
    for period in periods(wrong):
        # The limit begins once the cause is the reason for muting.
        counted = believed.intersection(dropwhile(own.__contains__, period)) - stopped
        stopped.update(sorted(counted)[:limit_s])
        if not failing.isdisjoint(period):
            stopped |= facts.longer(failing, RECONNECT_S).intersection(period) - failing
    return stopped


def unprobed(facts: Facts, service: str) -> Seconds:
    """Guarantees 23, 31 and 39: no peer can probe the service, or it is a job and there is no majority."""
    allowed = (peer for peer in facts.peers if placement.may_probe(peer, service, facts.shape))
    stopped = facts.always.difference(*(facts.watching[peer] for peer in allowed))
    if service in NAMED:
        stopped |= facts.during(facts.spans("slow lookups"))
    if audience.is_job(facts.shape, service):
        stopped |= facts.without_majority
    return stopped


def too_few(facts: Facts, alert: Delivery) -> Seconds:
    """Guarantee 23: an outage is ended by a majority, or by as many peers as its alert says have seen it."""
    needed = _seen_by(alert) or len(facts.peers)
    return {second for second in facts.outnumbered if facts.watchers[second] < needed}


def _seen_by(alert: Delivery) -> int:
    """How many peers a confirmed alert says have seen the failure; 0 if it does not say."""
    counted = _SEEN_BY.search(alert.subject) if alert.is_confirmed else None
    return int(counted[1]) if counted else 0


def undeliverable(facts: Facts, channels: Sequence[str]) -> Seconds:
    """Guarantee 20: each of the channels fails or pauses, or is a pager that takes its pages one by one."""
    return set.intersection(*(_unavailable(facts, channel) for channel in channels))


def _unavailable(facts: Facts, channel: str) -> Seconds:
    stopped = facts.always - facts.accepting[channel]
    if facts.settings.channels[channel].fallback:
        stopped |= facts.during(facts.permanent_errors(channel), MILD_S)
    return stopped | paging(facts, channel, facts.spans("slow disks"))


def paging(facts: Facts, channel: str, slow: list[tuple[float, float]]) -> Seconds:
    """Not guaranteed: the time that each request to a pager takes, if it is `slow` or outside the ledger."""
    seconds = facts.during(slow)
    pages = (page for page in facts.deliveries if page.channel == channel and page.key)
    late = (page.at for page in pages if not page.is_confirmed or round(page.at) in seconds)
    return facts.during((at - PAGE_S, at) for at in late)


def slowed_s(facts: Facts, channels: Sequence[str], period: Iterable[int], *, is_critical: bool) -> float:
    """How much later a message may arrive in that period, because of the hourly limit."""
    if set().union(*map(facts.slowed, channels)).isdisjoint(period):
        return 0.0
    return TROUBLED_S if is_critical else MILD_S


def unknown(facts: Facts, delivery: Delivery) -> Seconds:
    """Guarantee 31: when no peer that knows of the message is there to follow it up."""
    return (_unknown_to_last_peers if delivery.is_confirmed else _unknown_outside_ledger)(facts, delivery)


def _unknown_to_last_peers(facts: Facts, delivery: Delivery) -> Seconds:
    """Without a majority, a peer ends an outage only if it knows the alert and has seen the failure."""
    sent_at = round(delivery.at)
    have_all_seen = _seen_by(delivery) >= sum(sent_at in facts.running(peer) for peer in facts.peers)
    ignorant = set[int]()
    for peer in facts.peers:
        knows = have_all_seen and facts.in_majority[peer].issuperset(range(sent_at, sent_at + LEARNED_S))
        ignorant |= facts.watching[peer] & (_forgotten(facts, peer, delivery) if knows else facts.always)
    return facts.without_majority & ignorant


def _unknown_outside_ledger(facts: Facts, delivery: Delivery) -> Seconds:
    """Only its sender knows of it, and the peers that ask the sender."""
    sender, sent_at = facts.sender(delivery), round(delivery.at)
    asking = set(range(sent_at, sent_at + ASKED_S + round(facts.slower_s)))
    others = (peer for peer in facts.peers if peer != sender and asking <= facts.without_majority)
    knowing = [sender, *(peer for peer in others if asking <= facts.linked(sender, peer))]
    present = set().union(*(facts.watching[peer] - _forgotten(facts, peer, delivery) for peer in knowing))
    # Nobody sends the recovery while the alert's sender runs outside the majority.
    left_out = facts.running(sender) - facts.in_majority[sender] - facts.without_majority
    return (facts.always - present) | left_out


def _forgotten(facts: Facts, peer: str, delivery: Delivery) -> Seconds:
    return facts.during((at, facts.end) for at in facts.lost_disk(peer) if at >= delivery.posted_at)


def own_trouble(facts: Facts) -> Seconds:
    """When an incident about a peer, a channel or an experiment may be open."""
    channels = facts.settings.channels
    errors = [error for channel in channels for error in facts.permanent_errors(channel)]
    crashing = [(at, at) for peer in facts.peers for at in facts.starts(peer)[CRASH_LOOP_STARTS - 1 :]]
    seconds = troubled(facts, channels) | facts.during(errors, MILD_S) | facts.during(crashing, CRASH_LOOP_S)
    flapping = facts.called_flapping(OWN) & facts.longer(seconds, WAIT_MAX_S)
    return seconds | facts.during(facts.spans("experiment"), facts.end) | flapping
