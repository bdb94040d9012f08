"""The messages that give a reader nothing new. They are counted, and fail a run only beyond their budget.

The budget is nothing while peers and channels are well. Around a fault it is BUDGET_PER_PEER in a row, for
each service and channel: a repeat is the price of never losing an alert.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from typing import Final

from msgspec import Struct
from simulation import audience, configuration, grouping
from simulation.receivers import Claim, Delivery, Pager, Word, claim_of, read
from simulation.rules import clock
from simulation.rules.facts import Facts, periods
from simulation.rules.safety import Breach

BUDGET_PER_PEER: Final = 2
ALERTS_MAX: Final = 3
"""A service that keeps failing gets no more alerts than this, unless the file turns the waits off."""
PAGES_MAX: Final = 3
"""Services that fail at the same moment open no more pages than this."""
RELAPSE_S: Final = 120
"""Failures belong to one problem if the service was not well for this long in between."""
EASED_S: Final = 15
"""An outage that returns within this time is the same one, however late the peers see it return."""
_WORSE: Final = re.compile(r"\bnow DOWN")
_FOLLOW_UP: Final = re.compile(r"\bSTILL\b|not acknowledged|\[(CHANGED|SETTLED)\]")

_Status = tuple[Word, Claim | None]


class Superfluous(Struct, frozen=True, kw_only=True):
    """One such message. `kind` says why nobody needed it, and `since` when that began."""

    delivery: Delivery
    service: str
    kind: str
    since: float


class Noise:
    """Reads all messages of a run. `count` is the number of those about services that reached people."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts
        self._pagers = {
            name: Pager() for name, way in configuration.CHANNEL_KINDS.items() if way == "merging"
        }
        self._last: dict[tuple[str, str], tuple[_Status, Delivery]] = {}
        self._on_page = defaultdict[tuple[str, str], set[str]](set)
        self._alerts = Counter[tuple[str, str, bool, int]]()
        self._pages = Counter[tuple[str, int]]()
        self._in_a_row = Counter[tuple[str, str]]()
        self.count = 0
        self.superfluous: list[Superfluous] = []
        self.beyond_budget: list[Breach] = []
        for delivery in facts.deliveries:
            names = sorted(facts.services.intersection(read(delivery)))
            if self._notifies(delivery) and names:
                self._judge(delivery, names)
            for name in (name for name in names if read(delivery)[name] is not Word.PAST):
                self._last[delivery.channel, name] = _status(delivery, name), delivery
            if delivery.key:
                self._on_page[delivery.channel, delivery.key].update(names)

    def _known(self, delivery: Delivery, name: str) -> tuple[_Status, Delivery]:
        """What the reader knows of the service, and from which message.

        A service leaves a shared page without a message, so there its recovery counts as known.
        """
        status, earlier = self._last.get((delivery.channel, name), ((Word.UP, None), delivery))
        if len(self._on_page[earlier.channel, earlier.key]) < 2:
            return status, earlier
        failing = self._facts.failing[name] if status[1] is Claim.WARNING else self._facts.broken(name)
        has_lasted = failing.issuperset(range(round(earlier.at), round(delivery.posted_at)))
        return status if has_lasted else (Word.UP, None), earlier

    def _notifies(self, delivery: Delivery) -> bool:
        """Programs and channels without recoveries expect repeats. On a pager, only a new page rings."""
        if pager := self._pagers.get(delivery.channel):
            rings = not (delivery.closes or pager.joined_by(delivery))
            pager.take(delivery)
            return rings
        return delivery.channel in self._facts.for_people and delivery.channel not in grouping.CHANNELS

    def _judge(self, delivery: Delivery, names: list[str]) -> None:
        self.count += 1
        reasons = [self._reason(delivery, name) for name in names]
        found = self._crowded(delivery, names) or (reasons[0] if all(reasons) else None)
        for name in names:
            lane = delivery.channel, name
            self._in_a_row[lane] = self._in_a_row[lane] + 1 if found else 0
        if found is None:
            return
        self.superfluous.append(found)
        seconds = range(int(found.since), round(delivery.at) + 1)
        is_troubled = not clock.troubled(self._facts, self._facts.settings.channels).isdisjoint(seconds)
        budget = BUDGET_PER_PEER * len(self._facts.peers) if is_troubled else 0
        if min(self._in_a_row[delivery.channel, name] for name in names) > budget:
            text = f"{delivery.at:.0f} {delivery.channel} gets {delivery.subject!r}: {found.kind}"
            self.beyond_budget.append(
                Breach(service=found.service, seconds=seconds, text=text, kind=found.kind)
            )

    def _reason(self, delivery: Delivery, name: str) -> Superfluous | None:
        """Why the message says nothing new of the service, if it does not."""
        reasons = {
            "worse" if _WORSE.search(delivery.about(name)) else "once more": self._repeated,
            "acknowledged": self._acknowledged,
            "acknowledged relapse": self._rung_although_acknowledged,
            "brief relapse": self._rung_early,
            "reconnecting": self._reconnecting,
            "keeps failing": self._relapsed,
        }
        for kind, since_when in reasons.items():
            if since := since_when(delivery, name):
                return Superfluous(delivery=delivery, service=name, kind=kind, since=since)
        return None

    def _repeated(self, delivery: Delivery, name: str) -> float:
        """The reader's last message has the same status, and this one is no reminder or escalation."""
        status, earlier = self._known(delivery, name)
        is_first_note = "FLAPPING" in delivery.about(name) and "FLAPPING" not in earlier.about(name)
        is_follow_up = (
            _FOLLOW_UP.search(delivery.about(name)) or self._facts.is_settled(delivery, name) or is_first_note
        )
        is_same = earlier is not delivery and status == _status(delivery, name)
        return earlier.at if is_same and not is_follow_up else 0.0

    def _acknowledged(self, delivery: Delivery, name: str) -> float:
        """It is an escalation step, although somebody has acknowledged this outage."""
        facts, at = self._facts, round(delivery.posted_at)
        if "not acknowledged" not in delivery.about(name) or facts.spans("withdrawn", name):
            return 0.0
        outage = _period_at(facts.longer(facts.down[name], EASED_S), at)
        given = (since for since, _ in facts.spans("acknowledged", name))
        found_at = outage.start + clock.found_s(facts, name)
        return next((since for since in given if outage and found_at < since < at - clock.CALM_S), 0.0)

    def _rung_although_acknowledged(self, delivery: Delivery, name: str) -> float:
        """It rings for a relapse that somebody has acknowledged in watchtower after it began."""
        facts, at = self._facts, round(delivery.posted_at)
        if not facts.is_settled(delivery, name) or facts.spans("withdrawn", name):
            return 0.0
        relapse = _period_at(facts.down[name], at)
        given = (since for since, _ in facts.spans("acknowledged", name))
        found_at = relapse.start + clock.found_s(facts, name)
        return next((since for since in given if relapse and found_at < since < at - clock.CALM_S), 0.0)

    def _rung_early(self, delivery: Delivery, name: str) -> float:
        """It rings for a relapse that cannot have lasted, or it is a quiet note that opens a page."""
        facts, at = self._facts, round(delivery.posted_at)
        if delivery.key and "FLAPPING" in delivery.about(name):
            return delivery.posted_at
        if not facts.is_settled(delivery, name):
            return 0.0
        failing = facts.failing[name] if claim_of(delivery, name) is Claim.WARNING else facts.broken(name)
        # The peers may miss a recovery that is shorter than their detection time.
        relapse = _period_at(facts.longer(failing, clock.found_s(facts, name)), at)
        is_early = at - relapse.start < clock.lasting_s(facts, name) - clock.CALM_S
        return relapse.start if relapse and is_early else 0.0

    def _reconnecting(self, delivery: Delivery, name: str) -> float:
        """The service failed with its cause, which has been back for less than a minute."""
        facts, at = self._facts, round(delivery.posted_at)
        cause = audience.cause_of(facts.shape, name)
        if not cause or _status(delivery, name) != (Word.DOWN, Claim.OUTAGE):
            return 0.0
        outage = _period_at(facts.longer(facts.down[name], clock.CALM_S), at)
        reported = facts.showing(cause, facts.settings.channels, Claim.OUTAGE)
        for failure in periods(facts.down[cause]):
            is_explained = outage.start in failure and not reported.isdisjoint(failure)
            is_limited = at - outage.start >= facts.settings.alerting.suppress_s
            if is_explained and failure[-1] < at < failure[-1] + clock.RECONNECT_S and not is_limited:
                return outage.start
        return 0.0

    def _relapsed(self, delivery: Delivery, name: str) -> float:
        """It is yet another alert about one problem, after a recovery that did not last."""
        facts = self._facts
        (word, _), _ = self._known(delivery, name)
        is_alert = read(delivery)[name] is Word.DOWN and word is not Word.DOWN
        if not is_alert or not facts.has_waits or "STILL" in delivery.about(name):
            return 0.0
        is_warning = claim_of(delivery, name) is Claim.WARNING
        failing = facts.failing[name] if is_warning else facts.broken(name)
        problem = _period_at(
            facts.longer(failing, min(RELAPSE_S, clock.first_wait_s(facts, name))), round(delivery.at)
        )
        # An outage that ends as up is reported as recovered at once, so a warning after that is news.
        outages = (
            period[0] for period in periods(facts.broken(name)) if is_warning and period[0] < delivery.at
        )
        key = delivery.channel, name, is_warning, max([problem.start, *outages])
        self._alerts[key] += 1
        return problem.start if self._alerts[key] > ALERTS_MAX else 0.0

    def _crowded(self, delivery: Delivery, names: list[str]) -> Superfluous | None:
        """It is yet another page for services that have failed at the same moment."""
        facts, at = self._facts, round(delivery.at)
        began = {_period_at(facts.down[name], at).start for name in names}
        if not delivery.key or len(began) > 1 or _FOLLOW_UP.search(delivery.subject):
            return None
        (since,) = began
        if (
            not since
            or at > since + clock.TROUBLED_S
            or any(name not in facts.settings.services for name in names)
        ):
            return None
        self._pages[delivery.channel, since] += 1
        if self._pages[delivery.channel, since] <= PAGES_MAX:
            return None
        return Superfluous(delivery=delivery, service=names[0], kind="failed together", since=since)


def _status(delivery: Delivery, name: str) -> _Status:
    word = read(delivery)[name]
    if word is Word.UP and delivery.leaves_warning(name):
        return word, Claim.WARNING
    return word, claim_of(delivery, name) if word is Word.DOWN else None


def _period_at(seconds: set[int], at: int) -> range:
    return next((period for period in periods(seconds) if at in period), range(0))
