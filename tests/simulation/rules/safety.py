"""The rules at the receiver for every failure. One violation fails a run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from msgspec import Struct
from simulation import audience, configuration
from simulation.audience import Promise
from simulation.grouping import NO_ENDS, SWITCH
from simulation.plans import PODS
from simulation.receivers import DOUBT, OWN, Claim, Delivery, Word, claim_of, read
from simulation.rules import clock
from simulation.rules.facts import Facts, Seconds, Shown, periods
from simulation.targets import OUTAGES, PARTLY, TROUBLES, WARNINGS

OF_OUTAGE: Final = (Claim.OUTAGE, Claim.FAILURE, Claim.UNSTATED)
"""The claims that tell a reader of an outage. A warning does not."""
LAST_STATUS_S: Final = 120
"""The manual's two minutes, for which a service without enough votes keeps its status."""
SAMPLED_S: Final = 2
"""Whole seconds can make an outage look this much longer."""
RECENT_WARNING_S: Final = 600
"""A need whose warning has begun within this time may be why its dependents fail."""


class Breach(Struct, frozen=True, kw_only=True):
    """What a receiver has wrong about `service` during `seconds`. `kind` tells the parts of a rule apart."""

    service: str
    seconds: range
    text: str
    kind: str = ""


def alerted(facts: Facts) -> Iterator[Breach]:
    """An outage or a warning shows on each of its channels, or on the fallback."""
    for promise in audience.promises(facts.shape) + audience.warning_promises(facts.shape):
        name, channels = promise.service, promise.channels
        wrong = _unshown(facts, promise)
        if not wrong:
            continue
        stopped = _not_due(facts, promise, wrong) | clock.undeliverable(facts, channels)
        stopped |= _after_unknown_end(facts, promise)
        extra_s = _waits_s(facts, promise) + promise.held_s
        is_critical = not promise.is_warning
        waited_s = partial(clock.alert_waits_s, facts, promise)
        for period in clock.overdue(
            facts, wrong, stopped, name, channels, extra_s=extra_s, is_critical=is_critical, waited_s=waited_s
        ):
            what = "has a warning" if promise.is_warning else "is down"
            text = f"{name} {what}, and {' or '.join(channels)} does not show it {when(period)}"
            yield Breach(service=name, seconds=period, text=text)


def _waits_s(facts: Facts, promise: Promise) -> float:
    """How long the alert waits for its step of the escalation, and for a cause."""
    return promise.found_s - audience.found_s(facts.shape, promise.service)


def _unshown(facts: Facts, promise: Promise) -> Seconds:
    name = promise.service
    if promise.is_warning:
        return facts.warned(name) - facts.showing(name, promise.channels, *Claim)
    failing = facts.down[name]
    if promise.is_step:  # an escalation goes on while the first recipients have had no recovery
        failing = failing | facts.showing(name, audience.first_listeners(facts.shape, name), Claim.OUTAGE)
        failing -= {round(at) for at in facts.settled(name)}  # then it starts over
    return failing - facts.showing(name, promise.channels, *OF_OUTAGE)


def _not_due(facts: Facts, promise: Promise, wrong: Seconds) -> Seconds:
    """When no message need be made."""
    name = promise.service
    stopped = clock.muted(facts, promise, wrong) | clock.unprobed(facts, name)
    if promise.is_warning:
        return stopped | facts.outnumbered | facts.without_majority
    if service := facts.settings.services.get(name):
        # Guarantee 23: what only a few peers see waits for `partial_after`.
        waited_s = round(service.confirm.partial_after_s)
        for period in periods(wrong):
            stopped.update(sorted(facts.outnumbered.intersection(period))[:waited_s])
    return stopped | (wrong - facts.down[name])


def _after_unknown_end(facts: Facts, promise: Promise) -> Seconds:
    """When a recovery from outside the ledger follows its last alert, and no peer that knows is there."""
    stopped = set[int]()
    for delivery, word in facts.statements(promise.service, *promise.channels):
        later = facts.since(delivery.at)
        # The ledger relies on its own alert, also when it closes an unconfirmed page that came later.
        if word is Word.DOWN and (delivery.is_confirmed or not delivery.key):
            stopped -= later
        elif word not in (Word.DOWN, Word.PAST) and not delivery.is_confirmed:
            stopped |= clock.unknown(facts, delivery) & later
    return stopped


def closed(facts: Facts) -> Iterator[Breach]:
    """No page stays open, and no last message says that something is wrong, once that is over."""
    for channel, all_shown in facts.shown.items():
        for shown in all_shown:
            names = sorted(shown.claims)
            takes_no_recovery = channel == SWITCH or (channel == NO_ENDS and set(names) <= set(PODS))
            # checkers/episodes.py judges the notice of a lost majority.
            if names and not (takes_no_recovery or shown.by.is_notice):
                yield from _outlasts(facts, shown, names)


def _outlasts(facts: Facts, shown: Shown, names: list[str]) -> Iterator[Breach]:
    by, channels = shown.by, (shown.by.channel,)
    wrong = set(shown.seconds)
    for name, claim in shown.claims.items():
        wrong -= _true(facts, name, claim)
    if len(wrong) <= clock.CALM_S:
        return
    stopped = clock.undeliverable(facts, channels) | clock.unknown(facts, by) | clock.too_few(facts, by)
    stopped |= clock.paging(facts, by.channel, facts.spans("slow channel", by.channel))
    for name, claim in shown.claims.items():
        stopped |= clock.unprobed(facts, name) | _awaited(facts, name, claim, by.channel)
        # A login shows no recovery, so the outage is closed when its status expires.
        stopped |= facts.in_condition(name, "login") & facts.longer(facts.down[name], LAST_STATUS_S)
    is_critical = set(shown.claims.values()) == {Claim.OUTAGE}
    if not is_critical:
        stopped |= facts.without_majority
    held_s = max(audience.held_s(facts.shape, name) for name in names)
    held_s += max(clock.recovery_waits_s(facts, name, by.channel, by.at + 1) for name in names)
    slowest = max(names, key=lambda name: clock.found_s(facts, name))
    warned = {name: facts.warned(name) & wrong for name in names}
    for seconds in (wrong.difference(*warned.values()), wrong):
        late = clock.overdue(
            facts, seconds, stopped, slowest, channels, extra_s=held_s, is_critical=is_critical
        )
        if period := next(late, None):
            text = f"{by.channel} still shows {by.subject!r} of {by.at:.0f}, which is over, {when(period)}"
            yield Breach(service=max(names, key=lambda name: len(warned[name])), seconds=period, text=text)
            return


def _awaited(facts: Facts, name: str, claim: Claim, channel: str) -> Seconds:
    """The waits for the end of that claim. A plain webhook has them only without a majority."""
    waits = clock.awaited(facts, name, is_warning=False)
    if claim is not Claim.OUTAGE:
        waits |= clock.awaited(facts, name, is_warning=True)
    if channel in facts.for_people:
        return waits
    return clock.easing(facts, name) | (waits & facts.without_majority)


def _true(facts: Facts, name: str, claim: Claim) -> Seconds:
    """When the claim is true, or may be."""
    if name == OWN:
        logins = (facts.in_condition(one, "login") for one in facts.services if claim is Claim.WARNING)
        return clock.own_trouble(facts).union(*(facts.longer(one, facts.end) for one in logins))
    return facts.broken(name) if claim >= Claim.FAILURE else facts.failing[name]


def truthful(facts: Facts) -> Iterator[Breach]:
    """No recovery is sent during an outage that the peers have long seen, and no alert without a failure."""
    for name in sorted(facts.services):
        if audience.is_job(facts.shape, name):
            continue
        for delivery, word in facts.statements(name):
            if (
                word in (Word.UP, Word.DOWN)
                and not delivery.closes
                and not _may_be_true(facts, name, delivery)
            ):
                text = f"{delivery.at:.0f} {delivery.channel} gets {delivery.subject!r}, untrue of {name}"
                yield Breach(service=name, seconds=moment(delivery), text=text)


def _may_be_true(facts: Facts, name: str, delivery: Delivery) -> bool:
    """Whether some peer can have seen what the message says, recently enough."""
    if read(delivery)[name] is Word.UP:
        seen = facts.in_condition(name, "well", *PARTLY, *WARNINGS)
    else:
        seen = facts.failing[name] | facts.in_condition(name, *TROUBLES)
        if claim_of(delivery, name) is Claim.OUTAGE:
            seen = (seen - facts.warned(name)) | facts.in_condition(name, *OUTAGES)
    return not (seen | facts.misled(name)).isdisjoint(_recent(facts, name, delivery))


def _recent(facts: Facts, name: str, delivery: Delivery) -> range:
    """The time about which a message may be: its deadline, counted backwards."""
    channels, at = (delivery.channel,), round(delivery.at)
    before = range(at + 1)
    stopped = clock.undeliverable(facts, channels) | clock.unprobed(facts, name) | facts.outnumbered
    if name in PODS:  # not guaranteed: the end times of alerts under a wrong clock
        stopped |= facts.during(facts.spans("clock"), clock.TROUBLED_S)
    allowed_s = clock.calm_s(facts, name)
    if not clock.troubled(facts, channels).isdisjoint(before[-clock.TROUBLED_S :]):
        stopped |= facts.without_majority
        allowed_s = clock.troubled_s(facts, name, before)
    allowed_s += audience.held_s(facts.shape, name) + clock.slowed_s(facts, channels, [at], is_critical=False)
    if read(delivery)[name] is Word.UP:
        allowed_s += clock.recovery_waits_s(facts, name, delivery.channel, delivery.at)
    counted = [0, *(second for second in before if second not in stopped)]
    return range(counted[-round(allowed_s) :][0], at + 1)


def mentioned(facts: Facts) -> Iterator[Breach]:
    """An outage that the peers had time to find is in an alert or a summary, with a need that is slow."""
    for promise in (promise for promise in audience.promises(facts.shape) if not promise.is_step):
        name = promise.service
        for outage in periods(facts.down[name]):
            if was_watched(facts, promise, outage) and _is_unmentioned(facts, promise, outage):
                text = f"{name} was down {when(outage)}, unknown to {' or '.join(promise.channels)}"
                yield Breach(service=name, seconds=outage, text=text)
        yield from _without_slow_need(facts, promise) if promise.cause else ()


def was_watched(facts: Facts, promise: Promise, outage: range) -> bool:
    """Whether steady peers have watched it for their detection time, after it was last muted."""
    name, seconds = promise.service, set(outage)
    muted = clock.muted(facts, promise, seconds) & facts.longer(seconds, clock.found_s(facts, name))
    watched = seconds & facts.steady & facts.since(max(muted, default=0) + 1)
    watched -= clock.unprobed(facts, name) | facts.outnumbered
    if not clock.troubled(facts).isdisjoint(outage):
        found_s = clock.found_alone_s(facts, name)
    elif not facts.in_condition(name, "hangs").isdisjoint(outage):
        found_s = clock.found_s(facts, name)
    else:
        found_s = audience.refused_s(facts.shape, name) + facts.slower_s
    needed_s = found_s + _waits_s(facts, promise) + promise.wait_s + SAMPLED_S
    unsettled = _unsettled(facts)
    endings = (
        period[-round(facts.slower_s) - SAMPLED_S :] for period in periods(watched) if len(period) > needed_s
    )
    return any(map(unsettled.isdisjoint, endings))


def _unsettled(facts: Facts) -> Seconds:
    """After a fault has begun or ended, no peer need send until one has reported a lost majority."""
    waits_s = facts.settings.cluster.without_quorum.after_s + clock.CALM_S
    notices = [delivery.at for delivery in facts.deliveries if delivery.is_notice]
    changes = (at for span in facts.spans("fault", "") for at in span)
    return facts.during(
        (at, min([at + waits_s, *(sent for sent in notices if sent > at + clock.ASKED_S)])) for at in changes
    )


def _is_mentioned(facts: Facts, name: str, channels: Iterable[str], outage: range) -> bool:
    if not facts.showing(name, channels, *OF_OUTAGE).isdisjoint(outage):
        return True
    next_at = min((second for second in facts.down[name] if second > outage[-1]), default=facts.end)
    for delivery, word in facts.statements(name, *channels):
        is_alert = word is Word.DOWN and claim_of(delivery, name) in OF_OUTAGE and delivery.at < next_at
        if delivery.at > outage[0] and (is_alert or delivery.is_summary or DOUBT in delivery.text):
            return True
    return False


def _is_unmentioned(facts: Facts, promise: Promise, outage: range) -> bool:
    """Whether no message has it, although its summary is overdue."""
    name, channels = promise.service, promise.channels
    is_known = _is_mentioned(facts, name, facts.settings.channels, outage)
    takes_no_summary = configuration.CHANNEL_KINDS[channels[0]] == "merging" or channels[0] == NO_ENDS
    if is_known and (takes_no_summary or _is_mentioned(facts, name, channels, outage)):
        return False
    is_alone = not facts.without_majority.isdisjoint(outage)
    if is_alone and any(at > outage[0] for peer in facts.peers for at in facts.lost_disk(peer)):
        return False  # only that peer may have known of it
    stopped = clock.undeliverable(facts, promise.channels[:1]) | facts.without_majority
    waiting = facts.since(outage[-1])
    return any(
        clock.overdue(
            facts, waiting, stopped, name, channels, extra_s=promise.held_s, is_critical=not is_known
        )
    )


def _without_slow_need(facts: Facts, promise: Promise) -> Iterator[Breach]:
    """The first alert of an outage names a need whose warning is recent, and has been reported."""
    name, need = promise.service, promise.cause
    began = (
        period for period in periods(facts.warned(need)) if period[0] - SAMPLED_S not in facts.failing[need]
    )
    recent = set().union(*(period[:RECENT_WARNING_S] for period in began))
    reported = periods(facts.showing(need, facts.settings.channels, Claim.WARNING))
    known = recent & set().union(*(period[SAMPLED_S:] for period in reported)) - clock.troubled(facts)
    for outage in periods(facts.down[name]):
        alerts = (one for one, word in facts.statements(name, *promise.channels) if word is Word.DOWN)
        first = next((alert for alert in alerts if round(alert.at) in outage), None)
        if first and round(first.posted_at) in known and not first.names(need):
            text = f"{first.at:.0f} {first.channel} gets {first.subject!r}, and nothing of {need}'s warning"
            yield Breach(service=name, seconds=moment(first), text=text)


def moment(delivery: Delivery) -> range:
    """The second of its arrival."""
    return range(round(delivery.at), round(delivery.at) + 1)


def when(period: range) -> str:
    """The period in words, which histories/judging.py can date."""
    return f"from {period[0]} to {period[-1]}"
