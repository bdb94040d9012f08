"""Extra probes of dependencies and dependents when a service fails or recovers."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import instant, service, settings

from watchtower.core.dependencies.causes import PROBES_MAX, PROBES_PER_S
from watchtower.core.model import Incident, Level, Muted, MuteReason, Opinion, Result, ResultKind, State, Step
from watchtower.core.schema.parts import Need
from watchtower.probes.related import DEPENDENCY_BATCH, DependencyProbes


class Planned:
    """A scheduler that records the requested probes."""

    def __init__(self) -> None:
        self.asked: list[tuple[tuple[str, ...], float]] = []
        self.awaited: dict[str, tuple[float, float]] = {}

    def probes(self) -> DependencyProbes:
        return DependencyProbes(self.probe_now, self.await_probes)

    def await_probes(self, names, since_boot: float, suspect_boot: float) -> None:
        self.awaited |= dict.fromkeys(names, (since_boot, suspect_boot))

    def probe_now(self, names: tuple[str, ...], in_s: float = 0.0) -> None:
        """Written down."""
        self.asked.append((names, in_s))


def result(name: str, opinion: Opinion) -> Result:
    """The end of a probe."""
    return Result(service=name, opinion=opinion, kind=ResultKind.OK, text="", at_wall=0.0, duration_ms=1.0)


def needs(*names: str) -> tuple[Need, ...]:
    """All of these."""
    return tuple(Need(names=(name,)) for name in names)


FILE = settings(
    service("disk"),
    service("db", needs=needs("disk")),
    service("shop", needs=needs("db")),
    service("search", needs=needs("db")),
    service("blog"),
)
WELL = {name: result(name, Opinion.UP) for name in FILE.services}


def probed(name: str, opinion: Opinion, **bad: Opinion) -> list[tuple[tuple[str, ...], float]]:
    """What is asked for when a probe ends like this, while others are like that."""
    planned = Planned()
    others = WELL | {other: result(other, how) for other, how in bad.items()}
    planned.probes().seen(FILE, result(name, opinion), others, instant(10.0))
    return planned.asked


def test_the_first_failure_probes_all_dependencies() -> None:
    assert probed("shop", Opinion.DOWN) == [(("db", "disk"), 0.0)]
    assert probed("shop", Opinion.DOWN, shop=Opinion.DOWN) == []
    assert probed("shop", Opinion.UNKNOWN, shop=Opinion.DOWN) == []
    assert probed("blog", Opinion.DOWN) == []


def test_the_first_success_probes_failing_dependents_and_dependencies() -> None:
    assert probed("db", Opinion.UP, db=Opinion.DOWN, shop=Opinion.DOWN, blog=Opinion.DOWN) == [
        (("shop",), 0.0)
    ]
    assert probed("shop", Opinion.UP, shop=Opinion.DOWN, disk=Opinion.DEGRADED) == [(("disk",), 0.0)]
    assert probed("shop", Opinion.UP, shop=Opinion.DOWN, db=Opinion.UNKNOWN) == [(("db",), 0.0)]
    assert probed("db", Opinion.UP) == []


def test_votes_of_other_peers_trigger_related_probes() -> None:
    planned = Planned()
    here = WELL | {"db": result("db", Opinion.DOWN), "search": result("search", Opinion.DOWN)}
    planned.probes().suspected(FILE, ("db",), here, instant(10.0))
    planned.probes().suspected(FILE, ("shop",), WELL, instant(10.0))
    assert planned.asked == [(("search",), 0.0), (("db", "disk"), 0.0)]


def test_one_cause_is_probed_once_a_second() -> None:
    planned = Planned()
    beside = planned.probes()
    beside.changed(FILE, {"shop": True}, WELL, instant(10.0))
    beside.changed(FILE, {"search": True}, WELL, instant(10.9))
    beside.changed(FILE, {"search": True}, WELL, instant(11.1))
    assert planned.asked == [(("db", "disk"), 0.0), (("db", "disk"), 0.0)]


def test_a_recovery_just_after_a_failure_probes_the_cause_once_more() -> None:
    planned, here = Planned(), {"db": result("db", Opinion.DOWN)}
    related = planned.probes()
    related.changed(FILE, {"shop": True}, here, instant(10.0))
    related.changed(FILE, {"shop": False}, here, instant(10.3))
    related.changed(FILE, {"search": False}, here, instant(10.4))
    assert planned.asked == [(("db", "disk"), 0.0), (("db",), 0.0)]


def test_probes_of_many_dependents_are_rate_limited() -> None:
    names = [f"s{number}" for number in range(PROBES_MAX + 10)]
    big = settings(service("db"), *(service(name, needs=needs("db")) for name in names))
    bad = {name: result(name, Opinion.DOWN) for name in big.services}
    planned = Planned()
    related = planned.probes()
    related.seen(big, result("db", Opinion.UP), bad, instant(10.0))
    assert sum(len(some) for some, _ in planned.asked) == PROBES_MAX
    assert [round(in_s, 6) for _, in_s in planned.asked[:3]] == [
        0.0,
        DEPENDENCY_BATCH / PROBES_PER_S,
        2 * DEPENDENCY_BATCH / PROBES_PER_S,
    ]
    assert all(len(some) <= DEPENDENCY_BATCH for some, _ in planned.asked)
    related.changed(big, {"s0": True}, bad, instant(11.0))
    assert planned.asked[-1] == (("db",), 0.0), "a cause does not wait for them"


def test_needs_are_awaited_when_a_service_gets_worse() -> None:
    planned = Planned()
    here = WELL | {"shop": result("shop", Opinion.DEGRADED), "disk": result("disk", Opinion.DOWN)}
    planned.probes().seen(FILE, result("shop", Opinion.DOWN), here, instant(10.0))
    assert planned.awaited == {"db": (10.0, 10.5)}


def test_failing_and_hanging_dependents_are_awaited_after_a_late_answer() -> None:
    planned, here = Planned(), WELL | {"shop": result("shop", Opinion.DOWN)}
    related = planned.probes()
    related.unanswered(FILE, "search", here, instant(3.0))
    planned.awaited.clear()
    related.seen(FILE, replace(result("db", Opinion.UP), duration_ms=7_000), here, instant(10.0))
    assert planned.awaited == dict.fromkeys(("shop", "search"), (13.0, 10.0))


def test_incidents_of_what_this_peer_does_not_probe_trigger_probes() -> None:
    planned, here = Planned(), {"shop": result("shop", Opinion.DOWN)}
    incident = Incident(number=1, service="db", level=Level.DOWN, reason="", since_wall=1, opened_wall=1)
    opened, closed = (State(incidents={1: one}) for one in (incident, replace(incident, closed_wall=2)))
    planned.probes().applied(FILE, State(), opened, here, instant(10.0))
    planned.probes().applied(FILE, opened, closed, here, instant(20.0))
    assert planned.awaited == {"disk": (10.0, 10.5), "shop": (23.0, 20.0)}


def test_the_end_of_such_an_incident_probes_its_failing_needs() -> None:
    """A job has no votes, so nothing else shows that it has recovered."""
    planned, here = Planned(), {"db": result("db", Opinion.DOWN), "disk": result("disk", Opinion.UP)}
    incident = Incident(number=1, service="shop", level=Level.DOWN, reason="", since_wall=1, opened_wall=1)
    opened, closed = (State(incidents={1: one}) for one in (incident, replace(incident, closed_wall=2)))
    planned.probes().applied(FILE, opened, closed, here, instant(20.0))
    assert planned.asked == [(("db",), 0.0)]


def test_a_need_that_was_probed_just_before_the_first_failure_is_probed_at_the_second() -> None:
    planned, failure = Planned(), result("shop", Opinion.DOWN)
    related = planned.probes()
    related.changed(FILE, {"search": True}, WELL, instant(10.0))
    related.seen(FILE, failure, WELL, instant(10.5))
    for boot in (11.5, 13.0):
        related.seen(FILE, failure, WELL | {"shop": failure}, instant(boot))
    assert planned.awaited["db"] == (11.5, 12.0)


def test_a_service_that_may_reconnect_is_probed_just_before_its_time_is_up() -> None:
    """Its next regular probe may come too late to prevent the alert. The alerter's clock differs."""
    hold = Muted(why=MuteReason.HELD, text="", until_wall=160.0, root=1, is_reconnecting=True)
    times = {"since_wall": 0.0, "opened_wall": 0.0}
    timeline = (Step(at_wall=100.0, level=Level.DOWN, reason=""),)
    held = Incident(
        number=2, service="shop", level=Level.DOWN, reason="", timeline=timeline, muted=hold, **times
    )
    state, results = State(incidents={2: held}), WELL | {"shop": result("shop", Opinion.DOWN)}
    planned = Planned()
    probes = planned.probes()
    probes.applied(FILE, State(), state, results, instant(10.0))
    probes.applied(FILE, state, state, results, instant(67.0))
    assert planned.asked == []
    for boot in (68.0, 69.0):
        probes.applied(FILE, state, state, results, instant(boot))
    assert planned.asked == [(("shop",), 0.0)]


def test_the_first_success_after_an_outage_probes_the_dependents_that_seem_up() -> None:
    """Once, and not after a single failed probe, of which some services have many."""
    planned, here = Planned(), WELL | {"db": result("db", Opinion.DOWN)}
    related, success = planned.probes(), result("db", Opinion.UP)
    related.seen(FILE, success, here, instant(5.0))
    incident = Incident(number=1, service="db", level=Level.DOWN, reason="", since_wall=1, opened_wall=1)
    related.applied(FILE, State(), State(incidents={1: incident}), here, instant(10.0))
    related.seen(FILE, here["db"], here, instant(12.0))
    assert planned.asked == []
    related.seen(FILE, success, here, instant(15.0))
    related.seen(FILE, success, WELL, instant(17.0))
    assert [sorted(names) for names, _ in planned.asked] == [["search", "shop"]]
