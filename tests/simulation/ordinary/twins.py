"""An outage is the same with and without a standing warning, for customers and for the person on call.

The twins probe at slightly different moments. So they may differ for the detection time after each change,
which includes the return within one interval that may be merged with the outage before it.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulation import audience
from simulation.audience import Promise
from simulation.configuration import CHANNEL_KINDS
from simulation.ordinary import file
from simulation.rules import clock
from simulation.rules.facts import Facts, Seconds, periods
from simulation.rules.safety import OF_OUTAGE, Breach
from simulation.targets import PARTLY


def compare(warned: Facts, plain: Facts) -> Iterator[Breach]:
    """Every difference between a day and its twin without the standing warnings."""
    twins = warned, plain
    for name, published in warned.published.items():
        other, unsure = plain.published[name], _unsure(twins, name)
        differing = (warned.during(published.outages) ^ plain.during(other.outages)) - unsure
        for period in list(periods(differing))[:1]:
            text = f"only one twin publishes an outage of {name} from {period[0]} to {period[-1]}"
            yield Breach(service=name, seconds=period, text=text, kind="public")
        if abs(published.down_s - other.down_s) > len(unsure):
            text = f"{name} was down for {published.down_s} s with the warnings, and {other.down_s} s without"
            yield Breach(service=name, seconds=range(warned.end), text=text, kind="uptime")
    for promise in audience.promises(warned.shape):
        if CHANNEL_KINDS[promise.channels[0]] == "merging":
            yield from _paged_in_one(twins, promise)


def _unsure(twins: tuple[Facts, Facts], name: str) -> Seconds:
    """When chance decides the status: after a change, and while only some requests fail."""
    unsure = set[int]()
    for facts in twins:
        names = (file.OLD_NAME, name) if name == file.NEW_NAME else (name,)
        cause = audience.cause_of(facts.shape, name)
        if facts.spans("maintenance", cause):  # the outage is published once that cause no longer explains it
            names += (cause,)
        outages = (period for one in names for period in periods(facts.down[one]))
        spans = [(outage[0], outage[-1]) for outage in outages]
        spans += facts.spans("maintenance", name, cause)
        changes = facts.during((at, at) for span in spans for at in span)
        found_s = clock.found_s(facts, name)
        unsure |= facts.longer(changes | facts.in_condition(name, *PARTLY), found_s)
    return unsure


def _paged_in_one(twins: tuple[Facts, Facts], promise: Promise) -> Iterator[Breach]:
    """An outage that outlasts the deadline has an open page in both twins, unless it is muted."""
    name, channels = promise.service, promise.channels
    warned, plain = (twin.showing(name, channels, *OF_OUTAGE) for twin in twins)
    down = twins[0].down[name] & twins[1].down[name]
    muted = set().union(*(clock.muted(twin, promise, down) | _starting_over(twin, promise) for twin in twins))
    for period in clock.overdue(twins[0], down & (warned ^ plain), muted, name, channels):
        text = f"only one twin has a page for {name} on {channels[0]} from {period[0]} to {period[-1]}"
        yield Breach(
            service=name, seconds=period, text=text, kind="page" if period[0] in plain else "extra page"
        )


def _starting_over(facts: Facts, promise: Promise) -> Seconds:
    """The wait for a step once a relapse has rung. Chance decides in which twin a failure lasts."""
    name = promise.service
    after_s = round(promise.found_s - audience.found_s(facts.shape, name)) * promise.is_step
    since_settled = (sorted(facts.down[name] & facts.since(at)) for at in facts.settled(name))
    return {second for down in since_settled for second in down[:after_s]}
