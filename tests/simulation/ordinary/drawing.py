"""Draws an ordinary day: two hours in which services and people behave as real ones do.

The behaviours are drawn one by one, and meet by chance. Quiet time is left out, so the hours are busy ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Final

from msgspec.structs import replace
from simulation.ordinary.certificates import REPEATS_S
from simulation.ordinary.file import DEPENDENTS, OLD_NAME, SERVICES, SINGLES, SITES
from simulation.plans import Fault, Plan, Shape

DAY_S: Final = 7_200.0
FIRST_S: Final = 120.0
"""The peers have started by then."""
LAST_S: Final = DAY_S - 1_800
"""Nothing begins later, so that there is time to judge it."""
WARNED: Final = 0.3
"""The share of the services with a standing warning."""
WITH_A_FAULT: Final = 0.3
"""The share of the days with one fault of a peer."""
WITH_A_LOGIN: Final = 0.4
"""The share of the days with a site whose probes end at a login."""
STANDING_WARNING: Final = "expires"
FAILURES: Final = ("errs", "errs", "refuses", "hangs")
SPARE: Final = (*SINGLES[-2:], *DEPENDENTS["database"][2:], *DEPENDENTS["broker"])
"""Most of these have few other troubles, so that a long story about one is seldom interrupted."""
PEER_FAULTS: Final = ("crash", "restart", "isolate", "pause", "full-disk")


def draw_plan(seed: int) -> Plan:
    """The day of a seed."""
    day = _Day(Random(f"ordinary {seed}"))  # noqa: S311 - a plan is repeated by its seed
    troubles = [*day.outages(), *day.hovering(), *day.overload(), *day.dead_backends(), *day.shared_host()]
    troubles += [*day.lost_need(), *day.slow_need(), *day.flapping_need()]
    faults = [*day.warnings(), *troubles, *day.people(troubles), *day.peer_fault(troubles), day.wildcard()]
    faults += day.login(faults)
    faults += [*day.crash_loop(), *day.failing_requests(), *day.deployments()]
    ordered = tuple(sorted(faults, key=lambda fault: fault.at))
    shape = Shape(features="ordinary", timers="default")
    return Plan(seed=seed, peers=3, faults=ordered, shape=shape, level="ideal", lasts=DAY_S)


def without_warnings(plan: Plan) -> Plan:
    """The twin of a plan: the same day without its standing warnings."""
    return replace(plan, faults=tuple(fault for fault in plan.faults if STANDING_WARNING not in fault.who))


def _line(at: float, kind: str, *who: str, for_s: float = 0.0, much: float = 0.0) -> Fault:
    return Fault(at=round(at, 2), kind=kind, who=who, for_s=round(for_s, 2), much=round(much))


class _Day:
    """Each method draws one behaviour."""

    def __init__(self, random: Random) -> None:
        self._random = random

    def _time(self) -> float:
        return self._random.uniform(FIRST_S, LAST_S)

    def _length(self, short_s: float, long_s: float) -> float:
        """More often short than long."""
        return short_s * (long_s / short_s) ** self._random.random()

    def _failure(self, at: float, *services: str, for_s: float, much: float = 0.0) -> Fault:
        return _line(at, "trouble", self._random.choice(FAILURES), *services, for_s=for_s, much=much)

    def warnings(self) -> Iterator[Fault]:
        """Certificates are about to expire all day. Some are renewed at its end."""
        for name in (name for name in SERVICES if self._random.random() < WARNED):
            until = self._random.choice((DAY_S - 300, 2 * DAY_S))
            yield _line(10, "trouble", STANDING_WARNING, name, for_s=until - 10)

    def wildcard(self) -> Fault:
        """The certificate of the sites reaches the next stage of its warning, and is often renewed."""
        left_s = self._random.choice(REPEATS_S) + self._time()
        until = self._random.choice((self._time(), self._time(), 2 * DAY_S))
        return _line(10, "certificate", for_s=until - 10, much=left_s)

    def login(self, faults: list[Fault]) -> list[Fault]:
        """A site is behind a login from some time on, and still fails with its host."""
        warned = {fault.who[1] for fault in faults if STANDING_WARNING in fault.who}
        if self._random.random() >= WITH_A_LOGIN:
            return []
        (outage,) = (fault for fault in faults if fault.who[2:] and fault.who[1] in SITES)
        name = self._random.choice([name for name in outage.who[1:] if name not in warned])
        at = self._random.choice((10, outage.at + self._random.uniform(-100, 100)))
        return [_line(at, "trouble", "login", name, for_s=2 * DAY_S)]

    def outages(self) -> Iterator[Fault]:
        """A service fails alone, and often again some minutes later."""
        for name in self._random.choices((*SINGLES, OLD_NAME, *DEPENDENTS["database"][:2]), k=8):
            at, for_s = self._time(), self._length(20, 900)
            yield self._failure(at, name, for_s=for_s)
            if self._random.random() < 0.4:
                yield self._failure(at + for_s + self._length(20, 400), name, for_s=self._length(20, 300))

    def hovering(self) -> Iterator[Fault]:
        """A response time hovers at its limit. Such a service often goes on to fail, for good or in fits."""
        for name in self._random.sample(SINGLES, 2):
            at, for_s = self._time(), self._length(400, 1_000)
            yield _line(at, "trouble", "slow", name, for_s=for_s, much=self._random.uniform(20, 45))
            if self._random.random() < 0.7:
                fails_at, fits_s = at + for_s * self._random.uniform(0.6, 1), self._random.choice((0, 70))
                yield self._failure(fails_at, name, for_s=self._length(90, 600), much=fits_s)

    def overload(self) -> Iterator[Fault]:
        """A service alternates between slow answers and errors."""
        name, at, for_s = self._random.choice(SINGLES), self._time(), self._length(300, 900)
        yield _line(at, "trouble", "slow", name, for_s=for_s)
        yield _line(at, "trouble", "errs", name, for_s=for_s, much=self._random.uniform(20, 40))

    def dead_backends(self) -> Iterator[Fault]:
        """One of two or three servers behind a balancer is dead."""
        for name in self._random.sample(SINGLES, 2):
            share = self._random.choice(("alternates", "half", "third"))
            yield _line(self._time(), "trouble", share, name, for_s=self._length(200, 1_200))

    def crash_loop(self) -> Iterator[Fault]:
        """A service crashes several times, and then dies. It is repaired, and may die twice more."""
        random = self._random
        name, at = random.choice(SPARE), random.uniform(FIRST_S, LAST_S - 1_800)
        crashes_s = [self._length(25, 70) for _ in range(random.randint(2, 4))]
        # Each death outlasts the time after which it must ring, which doubles.
        deaths_s = [120 * 2**number + self._length(70, 200) for number in range(random.randint(1, 3))]
        for for_s in (*crashes_s, *deaths_s):
            yield self._failure(at, name, for_s=for_s)
            if kind := random.choice(("", "acknowledge", "acknowledge-page")):
                yield _line(at + random.uniform(20, for_s + 30), kind, name)
            at += for_s + self._length(40, 150)

    def failing_requests(self) -> Iterator[Fault]:
        """One service fails a third of its requests, and may then die. Another fails one in twenty."""
        random = self._random
        name, other = random.sample(SPARE, 2)
        at, for_s = self._time(), self._length(500, 1_300)
        yield _line(at, "trouble", random.choice(("every-third", "third")), name, for_s=for_s)
        if random.random() < 0.5:
            yield self._failure(at + for_s, name, for_s=self._length(90, 400))
        yield _line(self._time(), "trouble", "twentieth", other, for_s=self._length(600, 1_200))

    def deployments(self) -> Iterator[Fault]:
        """A service is restarted under a silence or in maintenance, and has a real outage soon after."""
        random = self._random
        name, began = random.choice(SPARE), self._time()
        at = began + 20
        for _ in range(random.randint(2, 3)):
            for_s = self._length(15, 60)
            yield _line(at, "trouble", "refuses", name, for_s=for_s)
            at += for_s + self._length(40, 90)
        yield _line(began, random.choice(("silence", "maintenance")), name, for_s=at - began)
        yield self._failure(at + self._length(10, 400), name, for_s=self._length(40, 200))

    def shared_host(self) -> Iterator[Fault]:
        """Dozens fail at once."""
        sites = self._random.sample(SITES, self._random.randint(12, len(SITES)))
        yield self._failure(self._time(), *sites, for_s=self._length(60, 600))

    def lost_need(self) -> Iterator[Fault]:
        """A need fails with its dependents, which reconnect late."""
        for need, dependents in DEPENDENTS.items():
            at, for_s = self._time(), self._length(40, 400)
            yield self._failure(at, need, for_s=for_s)
            for name in dependents:
                yield _line(at, "trouble", "errs", name, for_s=for_s + self._random.uniform(0, 40))

    def slow_need(self) -> Iterator[Fault]:
        """A need is slow, and its dependents give up: at once, or when their pools are used up."""
        need, at, for_s = self._random.choice(sorted(DEPENDENTS)), self._time(), self._length(400, 900)
        after_s = self._random.choice((0, self._length(70, 240), self._length(70, 240)))
        yield _line(at, "trouble", "slow", need, for_s=for_s)
        yield _line(at + after_s, "trouble", "errs", *DEPENDENTS[need], for_s=for_s - after_s)

    def flapping_need(self) -> Iterator[Fault]:
        """A need comes and goes. Some time after that, a dependent has an outage of its own."""
        need, at, for_s = self._random.choice(sorted(DEPENDENTS)), self._time(), self._length(300, 600)
        affected = self._random.choice(((), DEPENDENTS[need][:2]))
        yield _line(at, "trouble", "refuses", need, *affected, for_s=for_s, much=self._random.uniform(20, 35))
        name = self._random.choice(DEPENDENTS[need])
        yield self._failure(at + for_s + self._length(30, 400), name, for_s=self._length(150, 600))

    def people(self, troubles: list[Fault]) -> Iterator[Fault]:
        """They acknowledge, silence, pause, rename and apply, mostly while something fails."""
        random = self._random
        of_one = [fault for fault in troubles if len(fault.who) == 2 and fault.who[0] != "slow"]
        for fault in (fault for fault in of_one if fault.who[1] != OLD_NAME):
            name, at = fault.who[1], fault.at + self._length(30, 240)
            if random.random() < 0.5:
                yield _line(at, "acknowledge", name)
            elif random.random() < 0.3:
                kind = random.choice(("silence", "maintenance"))
                yield _line(at - random.choice((0, 200)), kind, name, for_s=self._length(120, 1_200))
        fault = random.choice([fault for fault in of_one if fault.who[1] in SINGLES])
        yield _line(
            fault.at + self._length(10, 200), "edit", f"pause:{fault.who[1]}", for_s=self._length(60, 600)
        )
        of_renamed = [fault.at + 60 for fault in of_one if fault.who[1] == OLD_NAME]
        yield _line(random.choice([*of_renamed, self._time()]), "edit", "rename")
        for kind, fault in zip(("label", "limit"), random.sample(of_one, 2), strict=True):
            if fault.who[1] != OLD_NAME:
                yield _line(fault.at + self._length(5, 200), "edit", f"{kind}:{fault.who[1]}")

    def peer_fault(self, troubles: list[Fault]) -> Iterator[Fault]:
        """One peer has a fault, at about the time at which a service does."""
        random = self._random
        if random.random() < WITH_A_FAULT:
            at, who = random.choice(troubles).at + random.uniform(-20, 60), random.choice(("alerter", "c"))
            yield _line(at, random.choice(PEER_FAULTS), who, for_s=self._length(10, 600))
