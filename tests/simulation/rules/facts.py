"""What the rules may know of a run: its plan, its configuration, and what the receivers got.

Invariant: nothing here comes from the ledger or from a peer's records. Time is a set of whole seconds, so a
rule reads as a difference of sets: `down - shown - stopped`.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import combinations, groupby, pairwise, permutations
from typing import Final

from msgspec import Struct
from simulation import audience, configuration
from simulation.history import History, Second
from simulation.ordinary.file import WEBHOOK
from simulation.receivers import Claim, Delivery, Pager, Reader, Word, claim_of, read
from simulation.targets import WARNINGS

Seconds = set[int]

DIGESTS_APART_S: Final = 15
"""A chat may get an alert this long before the pager does."""


class Shown(Struct, frozen=True, kw_only=True):
    """An open page or a last message: what it claims of each service, and while it did so."""

    by: Delivery
    claims: dict[str, Claim]
    seconds: range


def periods(seconds: Iterable[int]) -> Iterator[range]:
    """The unbroken periods, in order."""
    for _, places in groupby(enumerate(sorted(seconds)), lambda pair: pair[1] - pair[0]):
        period = [second for _, second in places]
        yield range(period[0], period[-1] + 1)


class Facts:
    """The facts of one run. A service that is paused, or not in the file, counts as well."""

    def __init__(self, history: History) -> None:
        self._history = history
        self.shape = history.shape
        self.settings = audience.settings_of(history.shape)
        self.peers = tuple(history.statuses)
        self.deliveries = history.deliveries
        self.published = history.published
        self.certificate = history.certificate
        self.spans = history.spans
        self.slower_s = history.slower_s
        self.healed_at = history.healed_at
        self.end = round(history.seconds[-1].at)
        self.always: Seconds = set(range(1, self.end + 1))
        flap = self.settings.alerting.flap
        self.has_waits = flap is None or flap.high < 1
        """False with `alerting.flap: {high: 100%}`."""
        self.for_people = tuple(name for name in self.settings.channels if name != WEBHOOK)
        """The channels whose recoveries wait: all but a plain webhook."""
        self.services = {service for _, service, _ in history.truth}
        self.down = self._by_name(lambda second: second.down)
        """When every probe of a service fails."""
        self.failing = self._by_name(lambda second: second.failing)
        """When anything is wrong with it, if only for one peer."""
        self.accepting = self._by_name(lambda second: second.accepting)
        """When a channel accepts messages from every peer."""
        self.watching = self._by_name(lambda second: second.senders)
        """When a peer runs, and nothing keeps it from probing."""
        self.watchers = Counter(second for seconds in self.watching.values() for second in seconds)
        self.steady = {round(second.at) for second in history.seconds if second.is_steady}
        self.earlier_waits: dict[tuple[str, bool], tuple[int, float]] = {}
        """Only in an excerpt of a longer run. By service and whether it is about warnings: a second, and the
        wait of the last failure before it, which may have doubled before the excerpt."""

    def _by_name(self, names: Callable[[Second], Iterable[str]]) -> dict[str, Seconds]:
        found = defaultdict[str, Seconds](set)
        for second in self._history.seconds:
            for name in names(second):
                found[name].add(round(second.at))
        return found

    def during(self, spans: Iterable[tuple[float, float]], after_s: float = 0.0) -> Seconds:
        """The seconds that these times touch, and so many more after each."""
        ranges = (range(int(since), math.ceil(min(until + after_s, self.end)) + 1) for since, until in spans)
        return set().union(*ranges)

    def since(self, at: float) -> Seconds:
        """The rest of the run."""
        return self.during([(at, self.end)])

    def longer(self, seconds: Seconds, by_s: float) -> Seconds:
        """The same periods with later ends."""
        return self.during(((period[0], period[-1]) for period in periods(seconds)), by_s)

    # The services

    def in_condition(self, service: str, *conditions: str) -> Seconds:
        """When the plan gave the service one of these conditions, however briefly."""
        return self.during(self.condition_spans(service, *conditions))

    def condition_spans(self, service: str, *conditions: str) -> list[tuple[float, float]]:
        """The same with exact times, which keep apart what is less than a second apart."""
        changes = [(at, condition) for at, name, condition in self._history.truth if name == service]
        lasting = pairwise([*changes, (self.end, "")])
        return [(at, until) for (at, condition), (until, _) in lasting if condition in conditions]

    def misled_peers(self, service: str) -> set[str]:
        """The peers that ever saw the service wrongly."""
        return {peer for peer, name, _, _ in self._history.misled if name == service}

    def misled(self, service: str) -> Seconds:
        """When some peer saw the service wrongly."""
        return self.during(
            (since, until) for _, name, since, until in self._history.misled if name == service
        )

    def warned(self, service: str) -> Seconds:
        """When it had a warning, and nothing worse."""
        if service not in self.settings.services:  # to Prometheus, a pod fails or does not
            return set()
        warned = self.in_condition(service, *WARNINGS) & self.failing[service]
        return warned - self.down[service] - self.misled(service)

    def broken(self, service: str) -> Seconds:
        """When some probes of it failed."""
        return self.failing[service] - self.warned(service)

    # The peers

    def sender(self, delivery: Delivery) -> str:
        """The peer that the message names in its footer."""
        return self._history.processes[delivery.process].peer

    def running(self, peer: str) -> Seconds:
        """When the peer had a process that was not paused."""
        lives = (
            (life.born + 1, life.died - 1) for life in self._history.processes.values() if life.peer == peer
        )
        return self.during(lives) - self.during(self.spans("paused", peer))

    def starts(self, peer: str) -> list[float]:
        """The moments at which a process of the peer has started."""
        return [life.born for life in self._history.processes.values() if life.peer == peer]

    def linked(self, peer: str, other: str) -> Seconds:
        """When both ran, and each reached the other at once."""
        apart = self.during(self._history.cuts(peer, other) + self.spans("far apart"))
        return (self.running(peer) & self.running(other)) - apart

    def lost_disk(self, peer: str) -> list[float]:
        """The moments at which the peer has lost its data."""
        return [at for at, _ in self.spans("wiped", peer) + self.spans("damaged", peer)]

    @cached_property
    def in_majority(self) -> dict[str, Seconds]:
        """When each peer belonged to a majority that no fault of the plan hindered."""
        fit = {}
        for peer in self.peers:
            hindered = (
                self.spans(what, peer) for what in ("slow disk", "full disk", "size limit", "removed")
            )
            refilling = ((at, self.healed_at) for at in self.lost_disk(peer))
            fit[peer] = self.always - self.during(refilling).union(*map(self.during, hindered))
        links = {pair: self.linked(*pair) & fit[pair[0]] for pair in permutations(self.peers, 2)}
        found = {peer: set[int]() for peer in self.peers}
        for majority in combinations(self.peers, len(self.peers) // 2 + 1):
            together = set.intersection(*(links[pair] for pair in permutations(majority, 2)))
            for peer in majority:
                found[peer] |= together
        return found

    @cached_property
    def without_majority(self) -> Seconds:
        """When the faults of the plan may have left no majority."""
        return self.always.difference(*self.in_majority.values())

    @cached_property
    def outnumbered(self) -> Seconds:
        """When most peers run, but most of those that vote cannot probe."""
        voters = len(self.peers) - bool(self.shape.witness)
        running = Counter(second for peer in self.peers for second in self.running(peer))
        enough = {second for second, count in running.items() if 2 * count > len(self.peers)}
        return {second for second in enough if 2 * self.watchers[second] <= voters}

    # The channels

    def permanent_errors(self, channel: str) -> list[tuple[float, float]]:
        """The moments at which the channel answered with an error that a person must mend."""
        return self._history.permanent_errors(channel)

    def slowed(self, channel: str) -> Seconds:
        """The hour after the channel has reached its hourly limit. A plain webhook has none."""
        if channel == WEBHOOK:
            return set()
        requests = (*self._history.receipts, *self._history.swallowed)
        sent = sorted(request.at for request in requests if request.channel == channel)
        limit = self.settings.channels[channel].rate.hour
        full = zip(sent, sent[limit - 1 :], strict=False)
        return self.during(((last, last) for first, last in full if last - first < 3_600), 3_600)

    def statements(self, service: str, *channels: str) -> list[tuple[Delivery, Word]]:
        """What these channels, or all, got about the service."""
        return [pair for pair in self._statements[service] if not channels or pair[0].channel in channels]

    @cached_property
    def _statements(self) -> dict[str, list[tuple[Delivery, Word]]]:
        found = defaultdict(list)
        for delivery in self.deliveries:
            for service, word in read(delivery).items():
                found[service].append((delivery, word))
        return found

    @cached_property
    def shown(self) -> dict[str, list[Shown]]:
        """By channel, all that its receiver has shown."""
        return {channel: list(self._follow(channel)) for channel in self.settings.channels}

    def _follow(self, channel: str) -> Iterator[Shown]:
        receiver = Pager() if configuration.CHANNEL_KINDS[channel] == "merging" else Reader()
        began: dict[tuple[Delivery, tuple], int] = {}
        for delivery in (delivery for delivery in self.deliveries if delivery.channel == channel):
            receiver.take(delivery)
            second = math.ceil(delivery.at)
            current = {(by, tuple(claims.items())): second for claims, by in receiver.claims()}
            for by, claims in [key for key in began if key not in current]:
                yield Shown(by=by, claims=dict(claims), seconds=range(began.pop((by, claims)), second))
            began = current | began
        for (by, claims), second in began.items():
            yield Shown(by=by, claims=dict(claims), seconds=range(second, self.end + 1))

    def showing(self, service: str, channels: Iterable[str], *claims: Claim) -> Seconds:
        """When one of the channels made one of these claims of the service."""
        shown = (one for channel in channels for one in self.shown[channel])
        return set().union(*(one.seconds for one in shown if one.claims.get(service) in claims))

    def called_flapping(self, service: str) -> Seconds:
        """From each message that tells people that it keeps failing, until they are told of the end."""
        flapping = set[int]()
        for delivery, word in self.statements(service, *self.for_people):
            if word is Word.DOWN and delivery.calls_flapping(service):
                flapping |= self.since(delivery.at)
            elif word is Word.UP and delivery.is_confirmed and not delivery.leaves_warning(service):
                flapping -= self.since(delivery.at + 1)
        return flapping

    def settled(self, service: str) -> list[float]:
        """When a message said that a relapse of the service has lasted."""
        return [one.at for one, _ in self.statements(service) if self.is_settled(one, service)]

    def is_settled(self, delivery: Delivery, service: str) -> bool:
        """Whether the message rings for a relapse. In a digest, that is an alert of what is shown already."""
        line = delivery.about(service)
        if not delivery.is_summary or "SETTLED" in line:
            return "SETTLED" in line
        if not line.endswith("keeps failing") or re.search(r"\b(STILL|now) ", line):
            return False
        claims = [Claim.WARNING] if claim_of(delivery, service) is Claim.WARNING else list(Claim)[1:]
        # A shared page also shows services that have recovered, so only a chat can tell.
        chats = [name for name in self.for_people if configuration.CHANNEL_KINDS[name] != "merging"]
        before = round(delivery.posted_at) - 1 - DIGESTS_APART_S * bool(delivery.key)
        return before in self.showing(service, chats if delivery.key else [delivery.channel], *claims)

    @cached_property
    def page_openers(self) -> set[Delivery]:
        """The requests that have rung on a pager: each has opened a key that was not open."""
        pagers, openers = defaultdict[str, Pager](Pager), set()
        for delivery in (delivery for delivery in self.deliveries if delivery.key):
            if not (delivery.closes or pagers[delivery.channel].joined_by(delivery)):
                openers.add(delivery)
            pagers[delivery.channel].take(delivery)
        return openers
