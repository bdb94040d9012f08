"""The rules for a service that keeps failing, or fails some of its requests.

Invariant: each demands only what the peers cannot have missed. clock.longest_waits has the opposite bound:
the longest time for which an end may wait.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from msgspec import Struct
from simulation import audience
from simulation.audience import Promise
from simulation.clocks import WALL_S
from simulation.configuration import CHANNEL_KINDS
from simulation.ordinary.file import WEBHOOK
from simulation.receivers import Claim, Delivery, Word, claim_of, read
from simulation.rules import clock
from simulation.rules.facts import Facts, Seconds, periods
from simulation.rules.safety import SAMPLED_S, Breach, moment, was_watched, when
from simulation.targets import OUTAGES

CARRIED_OVER_S: Final = 1.0
"""An excerpt of a history dates all earlier messages at this second."""
REPORTED_INTERVALS: Final = {"every-third": 10, "alternates": 20, "half": 20, "third": 30}
"""By then such failing requests are reported. The manual has "about eight" and "usually under twenty"."""
_FOLLOW_UP: Final = re.compile(r"\bSTILL\b|not acknowledged|\[CHANGED\]|FLAPPING")


class Told(Struct, kw_only=True):
    """One problem as a channel knows it: the messages that say that it fails, and the one that ends it."""

    alerts: list[Delivery]
    end: Delivery | None = None
    is_recovered: bool = False


def _problems(facts: Facts, name: str, channel: str) -> list[Told]:
    """The outages of a service on one channel, and the times in which some of its requests fail."""
    problems: list[Told] = []
    for delivery, word in facts.statements(name, channel):
        is_open = bool(problems) and problems[-1].end is None
        is_recovery = word is Word.UP or delivery.lists_end(name)
        if is_open and (is_recovery or word is Word.DROPPED):
            problems[-1].end, problems[-1].is_recovered, is_open = delivery, is_recovery, False
        is_warning = claim_of(delivery, name) is Claim.WARNING and not delivery.says_some_fail(name)
        if word is Word.DOWN and not is_warning:
            if not is_open:
                problems.append(Told(alerts=[]))
            problems[-1].alerts.append(delivery)
    return problems


def _firsts(facts: Facts) -> Iterator[Promise]:
    """The promises to the first recipients of each probed service, unless a group holds its messages."""
    for promise in audience.promises(facts.shape):
        is_probed = promise.is_probed and promise.service in facts.settings.services
        if is_probed and promise.service in facts.services and not (promise.is_step or promise.held_s):
            yield promise


def _recoveries(facts: Facts, name: str) -> Iterator[tuple[range, range]]:
    """Each time between two outages in which the peers must have seen the service work, with the second."""
    outages = list(periods(facts.down[name]))
    if len(outages) < 2:
        return
    unseen = clock.unprobed(facts, name) | facts.outnumbered | facts.in_condition(name, "login")
    watched = facts.steady - unseen - facts.misled(name)
    broken, troubled = facts.broken(name), clock.troubled(facts)
    for before, after in pairwise(outages):
        gap = range(before.stop, after.start)
        found_s = clock.found_s(facts, name) if troubled.isdisjoint(gap) else clock.found_alone_s(facts, name)
        seen = watched.intersection(gap)
        # While only some requests fail, enough successes in a row take longer.
        if (
            _longest(seen - broken) > found_s + SAMPLED_S
            or _longest(seen) > clock.first_wait_s(facts, name) + found_s
        ):
            yield gap, after


def _longest(seconds: Seconds) -> int:
    return max(map(len, periods(seconds)), default=0)


def rung(facts: Facts) -> Iterator[Breach]:
    """A failure that follows a recovery and lasts rings every time, unless it is acknowledged in watchtower.

    On a pager only a new page rings: somebody may have acknowledged the open ones in the pager's own app.
    """
    for promise in _firsts(facts) if facts.has_waits else ():
        name, channels = promise.service, promise.channels
        for _, relapse in _recoveries(facts, name) if WEBHOOK not in channels else ():
            rings = [one.at for one in _rings(facts, name, channels)]
            if not any(at < relapse[0] for at in rings):
                continue  # `alerted` judges the first alert
            acks = [at for at, _ in facts.spans("acknowledged", name)]
            answered_at = min((at for at in rings + acks if at >= relapse[0] - 1), default=facts.end)
            silent = {second for second in relapse if second < answered_at}
            stopped = clock.muted(facts, promise, silent) | clock.unprobed(facts, name) | facts.outnumbered
            stopped |= clock.undeliverable(facts, channels)
            lasts_s = clock.lasting_s(facts, name, _earlier_rings(facts, name, relapse[0]))
            waited_s = functools.partial(clock.alert_waits_s, facts, promise)
            for period in clock.overdue(
                facts, silent, stopped, name, channels, extra_s=lasts_s, waited_s=waited_s
            ):
                text = f"{name} is down again {when(period)}, and {' or '.join(channels)} does not ring"
                if any(at < period[-1] for at, _ in facts.spans("page acknowledged", name)):
                    text += ", although a page was acknowledged at the pager"
                yield Breach(service=name, seconds=period, text=text)


def _rings(facts: Facts, name: str, channels: tuple[str, ...]) -> Iterator[Delivery]:
    """The new pages for an outage, and the alerts in a chat that are no reminder, step or quiet note."""
    for delivery, word in facts.statements(name, *channels):
        is_new = (
            delivery in facts.page_openers if delivery.key else not _FOLLOW_UP.search(delivery.about(name))
        )
        if is_new and word is Word.DOWN and claim_of(delivery, name) is not Claim.WARNING:
            yield delivery


def _earlier_rings(facts: Facts, name: str, second: int) -> int:
    """How often the problem that is open at this second has rung since its first alert."""
    counts = [0]
    for channel in audience.first_listeners(facts.shape, name).intersection(facts.for_people):
        rings = set(_rings(facts, name, (channel,)))
        counts += (
            sum(one in rings and one.at < second for one in problem.alerts[1:])
            for problem in _problems(facts, name, channel)
            if problem.end is None or problem.end.at > second
        )
    return max(counts)


def held(facts: Facts) -> Iterator[Breach]:
    """No recovery is announced, and no page is closed, during the wait or while requests keep failing."""
    for promise in _firsts(facts) if facts.has_waits else ():
        name, channel = promise.service, promise.channels[0]
        # A service leaves a shared page without a message, so only a chat can tell its problems apart.
        if channel == WEBHOOK or CHANNEL_KINDS.get(channel) == "merging":
            continue
        for problem, wait_s in _shortest_waits(facts, name, channel):
            for end in _ends(facts, name, problem):
                why = _why_too_early(facts, name, problem, end, wait_s)
                if why and _is_undisturbed(facts, problem.alerts[0], end):
                    text = f"{end.at:.0f} {end.channel} gets {end.subject!r}, although {name} {why}"
                    yield Breach(service=name, seconds=moment(end), text=text)


def _ends(facts: Facts, name: str, problem: Told) -> Iterator[Delivery]:
    """The recovery of a problem, and each request that closes one of its pages as recovered."""
    if problem.end and problem.is_recovered:
        yield problem.end
    since, until = problem.alerts[0].at - SAMPLED_S, problem.end.at if problem.end else facts.end
    pages = {
        (one.channel, one.key)
        for one, word in facts.statements(name)
        if one.key and word is Word.DOWN and since < one.at < until
    }
    for one in facts.deliveries if pages else ():
        is_recovery = one.closes and Word.UP in read(one).values()
        if is_recovery and (one.channel, one.key) in pages and since < one.at <= until:
            yield one


def _is_undisturbed(facts: Facts, first: Delivery, last: Delivery) -> bool:
    """Whether the ledger and the clocks held between two messages, and their channel took each at once."""
    disturbed = facts.during(facts.spans("clock") + facts.spans("fault", last.channel), clock.TROUBLED_S)
    disturbed |= facts.longer(facts.without_majority - set(range(clock.ASKED_S)), clock.TROUBLED_S)
    return disturbed.isdisjoint(range(round(first.at), round(last.at) + 1))


def _shortest_waits(facts: Facts, name: str, channel: str) -> Iterator[tuple[Told, float]]:
    """Each problem, with the wait that it has at least. That is 0 if it may be an isolated outage."""
    memory_s = clock.memory_s(facts, name) - clock.TROUBLED_S - clock.found_s(facts, name)
    earlier: list[Told] = []
    wait_s = 0.0
    for problem in _problems(facts, name, channel):
        first, end = problem.alerts[0], earlier[-1].end if earlier else None
        if first.at <= CARRIED_OVER_S:  # its true time is unknown, and with that its wait
            yield problem, 0.0
            continue
        is_outage = claim_of(first, name) is Claim.OUTAGE
        if not (is_outage and end and earlier[-1].is_recovered and _is_undisturbed(facts, end, first)):
            earlier, wait_s = [], 0.0
        elif wait_s and first.at - end.at < memory_s:
            wait_s = min(2 * wait_s, clock.WAIT_MAX_S)
        else:
            is_third = len(earlier) > 1 and first.at - earlier[-2].alerts[0].at < memory_s
            repaired_at = max((second for second in facts.down[name] if second < end.posted_at), default=0)
            is_at_once = first.at - repaired_at < clock.interval_s(facts, name)
            wait_s = clock.first_wait_s(facts, name) if is_third or is_at_once else 0.0
        if any(one.calls_flapping(name) for one in problem.alerts):
            wait_s = wait_s or clock.first_wait_s(facts, name)
        yield problem, wait_s
        earlier = [*earlier, problem] if is_outage else []


def _why_too_early(facts: Facts, name: str, problem: Told, end: Delivery, wait_s: float) -> str:
    found_s, planned = clock.found_s(facts, name), clock.silenced(facts, name)
    # The end was decided before it had waited for a digest or for the hourly limit.
    sent_at = round(end.posted_at)
    delay_s = (
        clock.CALM_S + clock.DIGEST_S + clock.slowed_s(facts, [end.channel], [sent_at], is_critical=False)
    )
    decided_at = round(sent_at - delay_s)
    is_known = wait_s or any(one.says_some_fail(name) for one in problem.alerts)
    for condition, intervals in REPORTED_INTERVALS.items():
        needed_s = (clock.WAIT_INTERVALS if is_known else intervals) * clock.interval_s(facts, name)
        failing = facts.in_condition(name, condition) - planned
        if failing.issuperset(range(round(decided_at - needed_s), sent_at)):
            return "keeps failing requests"
    alerted_at = round(problem.alerts[0].posted_at)
    for outage in periods((facts.down[name] & facts.steady) - planned) if wait_s else ():
        is_relapse = len(outage) > found_s + SAMPLED_S and alerted_at < outage[0] < decided_at - found_s
        # The last failed probe may be an interval before the repair.
        is_too_early = end.at < outage[-1] + wait_s - clock.interval_s(facts, name)
        if is_too_early and (is_relapse or alerted_at in outage):
            return f"was down {when(outage)} and must work for {wait_s:.0f} s"
    return ""


def partial(facts: Facts) -> Iterator[Breach]:
    """A service that fails a third of its requests is reported. Rare failures and two restarts are not."""
    for promise in audience.warning_promises(facts.shape):
        if promise.service in facts.services:
            yield from _unreported(facts, promise)
    for name in sorted(facts.services):
        for delivery, word in facts.statements(name):
            if (
                word is Word.DOWN
                and delivery.says_some_fail(name)
                and not _may_be_partial(facts, name, delivery)
            ):
                text = (
                    f"{delivery.at:.0f} {delivery.channel} gets {delivery.subject!r}, but {name} seldom fails"
                )
                yield Breach(service=name, seconds=moment(delivery), text=text, kind="seldom")


def _unreported(facts: Facts, promise: Promise) -> Iterator[Breach]:
    name, channels = promise.service, promise.channels
    for condition, intervals in REPORTED_INTERVALS.items():
        wrong = facts.in_condition(name, condition) & facts.failing[name]
        if not wrong:
            continue
        # A warning about something else does not report it.
        for shown in (
            shown for channel in channels for shown in facts.shown[channel] if name in shown.claims
        ):
            has_count = "probes failed" in shown.by.about(name)  # a service with a warning stays degraded
            if shown.claims[name] is not Claim.WARNING or shown.by.says_some_fail(name) or has_count:
                wrong -= set(shown.seconds)
        wrong -= facts.showing(name, facts.for_people, Claim.OUTAGE)
        stopped = clock.muted(facts, promise, wrong) | clock.undeliverable(facts, channels)
        stopped |= clock.unprobed(facts, name) | facts.outnumbered | facts.without_majority
        found_s = intervals * clock.interval_s(facts, name)
        for period in clock.overdue(
            facts, wrong, stopped, name, channels, extra_s=found_s, is_critical=False
        ):
            text = f"requests to {name} fail {when(period)}, and {' or '.join(channels)} does not show it"
            yield Breach(service=name, seconds=period, text=text, kind="unreported")


def _may_be_partial(facts: Facts, name: str, delivery: Delivery) -> bool:
    """Whether a majority can have seen more than two separate failures that were not planned."""
    recent = set(range(round(delivery.at - clock.memory_s(facts, name)), round(delivery.at) + 1))
    recent -= clock.silenced(facts, name)
    if not recent.isdisjoint(facts.in_condition(name, *REPORTED_INTERVALS)):
        return True
    if len(facts.misled_peers(name)) > 1:
        return True
    failures = sum(
        not recent.isdisjoint(facts.during([one])) for one in facts.condition_spans(name, *OUTAGES)
    )
    # A rare failure or two can make up the count beside real outages.
    return failures >= (clock.TURNS if recent.isdisjoint(facts.in_condition(name, clock.RARELY)) else 1)


def dated(facts: Facts) -> Iterator[Breach]:
    """No alert dates an outage from an earlier failure under a silence or in maintenance."""
    for name in sorted(facts.services) if not facts.spans("clock") else ():
        planned = clock.silenced(facts, name)
        for gap, outage in _recoveries(facts, name) if planned else ():
            failure = next(period for period in periods(facts.broken(name)) if gap[0] - 1 in period)
            found = range(failure[0], min(failure[-1] + round(clock.found_s(facts, name)), gap[-1]))
            if failure[-1] < gap[-1] and planned.issuperset(found):
                yield from _dated_from(facts, name, found, outage[0])


def _dated_from(facts: Facts, name: str, failure: range, after: int) -> Iterator[Breach]:
    for delivery, word in facts.statements(name):
        is_alert = word is Word.DOWN and claim_of(delivery, name) is Claim.OUTAGE and not delivery.is_summary
        since = round(delivery.since_wall - WALL_S) if delivery.since_wall else None
        if is_alert and delivery.at > after and since in range(failure[0] - SAMPLED_S, failure.stop):
            text = f"{delivery.at:.0f} {delivery.channel} gets {delivery.subject!r}, dated {since}"
            yield Breach(service=name, seconds=moment(delivery), text=text)


def exact(facts: Facts) -> Iterator[Breach]:
    """A plain webhook gets each confirmed outage and each recovery when it happens, and no quiet note."""
    for promise in (promise for promise in _firsts(facts) if promise.channels == (WEBHOOK,)):
        name = promise.service
        said = [(one, word) for one, word in facts.statements(name, WEBHOOK) if word is not Word.PAST]
        for note in (one for one, _ in said if "FLAPPING" in one.about(name)):
            text = f"{note.at:.0f} {WEBHOOK} gets {note.subject!r}, which is for people"
            yield Breach(service=name, seconds=moment(note), text=text, kind="note")
        firing = (one for one, word in said if word is Word.DOWN and not facts.is_settled(one, name))
        alerts = [one.at for one in firing if not _FOLLOW_UP.search(one.about(name))]
        ends = [one.at for one, word in said if word is not Word.DOWN or one.lists_end(name)]
        shown, broken = facts.showing(name, [WEBHOOK], *Claim), facts.broken(name)
        # Under faults an outage may be in a summary, which `mentioned` and `closed` judge.
        unsure = clock.troubled(facts, [WEBHOOK]) | facts.since(facts.end - clock.calm_s(facts, name))
        for gap, outage in _recoveries(facts, name):
            if not unsure.isdisjoint(range(gap[0], outage.stop)) or not broken.isdisjoint(gap[1:-1]):
                continue
            eased_s = len(clock.easing(facts, name).intersection(gap))
            if len(gap) - eased_s <= clock.found_s(facts, name) + SAMPLED_S:
                continue
            if gap[0] in shown and not any(gap[0] - 1 <= at < outage[0] + clock.CALM_S for at in ends):
                text = f"{name} worked {when(gap)}, unknown to {WEBHOOK}"
                yield Breach(service=name, seconds=gap, text=text, kind="recovery")
            is_alerted = any(outage[0] - 1 <= at < outage[-1] + clock.calm_s(facts, name) for at in alerts)
            if not is_alerted and was_watched(facts, promise, outage):
                text = f"{name} was down {when(outage)}, and {WEBHOOK} got no alert of it"
                yield Breach(service=name, seconds=outage, text=text, kind="outage")
