"""Concurrency limits in total and per host: oldest first, and no host blocks another."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from watchtower.probes.admission import HOST_HELD_S, Admission
from watchtower.probes.schedule import Due


class Queue:
    """An Admission with probes numbered as they come, and those in flight."""

    def __init__(self, bound: int = 100, per_host: int = 2) -> None:
        self.admission = Admission(bound, per_host)
        self.flying: dict[str, tuple[int, str]] = {}
        self._number = 0

    def put(self, name: str, host: str = "", *, at: float = 0.0, is_extra: bool = False) -> bool:
        """A probe of `name`, due at that moment."""
        self._number += 1
        return self.admission.put(Due(at, self._number, name, is_extra), host, (0, ()))

    def take(self, now: float = 0.0) -> list[str]:
        """All that may start now."""
        taken = []
        while (admitted := self.admission.take(now)) is not None:
            due, host = admitted
            if due.name in self.flying:  # it waited in both lines; the scheduler lets the second one go
                self.admission.end(due.number, host)
                continue
            self.flying[due.name] = (due.number, host)
            taken.append(due.name)
        return taken

    def end(self, name: str, *, has_succeeded: bool = False) -> None:
        """The probe of `name` has ended."""
        self.admission.end(*self.flying.pop(name), has_succeeded=has_succeeded)


def test_the_oldest_starts_first_whatever_its_host() -> None:
    """Order is by when a probe was due, over all hosts together."""
    queue = Queue()
    queue.put("c", "x", at=3.0)
    queue.put("a", "y", at=1.0)
    queue.put("b", "", at=2.0)
    assert queue.take() == ["a", "b", "c"]


def test_a_host_at_its_limit_does_not_block_other_hosts() -> None:
    """A farm behind one address waits for its places; younger probes of other hosts go ahead."""
    queue = Queue(per_host=2)
    for number in range(5):
        queue.put(f"farm{number}", "192.0.2.1 443", at=number)
    queue.put("other", "192.0.2.2 443", at=9.0)
    assert queue.take() == ["farm0", "farm1", "other"]
    assert queue.admission.waiting == 3
    queue.end("farm1")
    assert queue.take() == ["farm2"]


def test_probes_without_a_host_know_only_the_common_bound() -> None:
    queue = Queue(bound=7, per_host=1)
    for number in range(9):
        queue.put(f"s{number}")
    assert len(queue.take()) == 7


def farm_of(count: int) -> Queue:
    queue = Queue(bound=count, per_host=4)
    for number in range(count):
        queue.put(f"farm{number}", "host", at=number)
    return queue


def test_a_hanging_probe_frees_its_host_slot_and_adds_another() -> None:
    """A dead host is found dead within seconds, however many names lead to it."""
    queue = farm_of(500)
    assert len(queue.take(0.0)) == 4
    assert queue.take(HOST_HELD_S - 0.01) == []
    assert [len(queue.take(step * HOST_HELD_S)) for step in range(1, 7)] == [8, 16, 32, 64, 128, 248]


def test_a_probe_that_has_timed_out_takes_its_added_slot_with_it() -> None:
    queue = farm_of(50)
    first, second = queue.take(0.0), queue.take(HOST_HELD_S)
    queue.end(first[0])
    queue.end(second[0])
    assert queue.take(HOST_HELD_S) == []
    queue.end(second[1])
    assert len(queue.take(HOST_HELD_S)) == 1


def test_a_host_that_succeeds_late_loses_the_added_slots() -> None:
    """One that answers at once for another name does not: the rest may share a dead backend."""
    queue = farm_of(50)
    first, second = queue.take(0.0), queue.take(HOST_HELD_S)
    queue.end(second[0], has_succeeded=True)
    second[:1] = queue.take(HOST_HELD_S)
    assert len(second) == 8
    queue.end(first[0], has_succeeded=True)
    for name in second:
        queue.end(name, has_succeeded=True)
    assert len(queue.take(HOST_HELD_S)) == 4


def test_extra_probes_jump_the_queue_within_their_budget() -> None:
    """A quarter more than the bound, and never more at one host."""
    queue = Queue(bound=4, per_host=3)
    for number in range(6):
        queue.put(f"s{number}")
    assert len(queue.take()) == 4
    queue.put("t0", is_extra=True)
    queue.put("t1", is_extra=True)
    assert queue.take() == ["t0"]
    queue.end("s0")
    assert queue.take() == ["t1"]
    farm = Queue(per_host=1)
    farm.put("a", "host")
    assert farm.take() == ["a"]
    farm.put("b", "host", is_extra=True)
    assert farm.take() == []


def test_queued_probes_of_one_service_are_merged() -> None:
    queue = Queue(bound=1)
    queue.put("first")
    queue.take()
    assert queue.put("web", at=1.0)
    queue.put("db", at=2.0)
    assert not queue.put("web", at=3.0)
    assert queue.admission.waiting == 2
    queue.end("first")
    assert queue.take() == ["web"]


def test_a_reload_takes_out_what_waits_in_its_order() -> None:
    """The scheduler queues again what is still configured, with its new priority."""
    queue = Queue(bound=1)
    queue.put("first", "host")
    queue.take()
    for name, host in (("a", "host"), ("b", ""), ("c", "host")):
        queue.put(name, host)
    assert [due.name for due in queue.admission.clear()] == ["a", "b", "c"]
    queue.put("c", "host")
    queue.admission.set_bounds(5, 5)
    assert queue.take() == ["c"]
    assert queue.admission.waiting == 0


@given(
    st.lists(st.tuples(st.integers(0, 15), st.integers(0, 3), st.booleans(), st.booleans()), max_size=80),
    st.integers(1, 5),
    st.integers(1, 3),
)
@example([(2, 1, False, False), (6, 1, True, False), (10, 1, False, False), (6, 0, False, True)], 2, 1)
def test_no_probe_is_lost_and_no_bound_is_broken(
    moves: list[tuple[int, int, bool, bool]], bound: int, per_host: int
) -> None:
    queue = Queue(bound, per_host)
    waiting: set[str] = set()
    started: set[str] = set()
    for number, host, is_extra, ends in moves:
        name = f"s{number}"
        if name not in queue.flying and queue.put(name, f"h{number % 4}" if host else "", is_extra=is_extra):
            waiting.add(name)
        if ends and queue.flying:
            queue.end(next(iter(queue.flying)))
        started.update(queue.take())
        at_host = [place for _, place in queue.flying.values() if place]
        assert all(at_host.count(place) <= per_host for place in at_host)
        assert len(queue.flying) <= bound * 1.25 + 1
    for _ in range(200):
        started.update(queue.take())
        if queue.flying:
            queue.end(next(iter(queue.flying)))
    assert started == waiting
    assert queue.admission.waiting == 0
