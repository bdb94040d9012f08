"""The queues between a probe and its report serve by the one rule of core/rules/priority.py."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from support.core.builders import service, settings

from watchtower.core.model import Matcher, Severity
from watchtower.core.rules.priority import by_priority
from watchtower.core.schema.parts import Need
from watchtower.core.schema.routes import Route
from watchtower.probes.queues import PacedQueue, Priorities, ServiceQueue


@given(st.lists(st.tuples(st.sampled_from(Severity), st.sampled_from("xyz"), st.integers(1, 40)), max_size=8))
def test_one_at_a_time_is_the_order_of_all_at_once(groups: list[tuple[Severity, str, int]]) -> None:
    services = [
        service(f"s{group}-{number}", severity=severity, alert=(channel,))
        for group, (severity, channel, count) in enumerate(groups)
        for number in range(count)
    ]
    priorities, names = Priorities(settings(*services)), [one.name for one in services]
    queue = ServiceQueue(priorities)
    for name in names * 2:
        queue.put(name)
    assert [next(queue.drain()) for _ in names] == list(by_priority(names, priorities.of))
    assert not queue


def test_a_cause_is_as_urgent_as_what_it_explains_and_goes_first() -> None:
    priorities = Priorities(
        settings(
            service("shop", needs=(Need(names=("db",)),)),
            service("db", severity=Severity.INFO, needs=(Need(names=("disk",)),)),
            service("disk", severity=Severity.INFO),
            service("blog", severity=Severity.WARNING),
        )
    )
    queue = ServiceQueue(priorities)
    for name in ("blog", "shop", "disk"):
        queue.put(name)
    assert list(queue.drain()) == ["disk", "shop", "blog"]
    assert priorities.of("disk")[0] == priorities.of("shop")[0]


def test_routes_tell_the_teams_apart() -> None:
    route = Route(match=(Matcher(label="group", patterns=("db",)),), notify=("dba",))
    services = service("x", group="db"), service("y", group="db", alert=("ops",)), service("z")
    priorities = Priorities(settings(*services, routes=(route,)))
    assert [priorities.of(name)[1] for name in "xyz"] == [("dba",), ("ops",), ()]


def test_a_paced_queue_saves_up_one_burst_at_most() -> None:
    """Asking often gains nothing either."""
    queue = PacedQueue(Priorities(settings()), per_s=10, burst=20)
    for number in range(100):
        queue.put(f"s{number}")
    assert len(list(queue.due(100.0))) == 20
    assert sum(len(list(queue.due(100 + step / 100))) for step in range(101)) == 10
    assert len(list(queue.due(1000.0))) == 20
