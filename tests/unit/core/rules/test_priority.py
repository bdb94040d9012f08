"""The order of every queue: severity, a share for the rest, channels in turn, causes first."""

from __future__ import annotations

from watchtower.core.model import Severity
from watchtower.core.rules.priority import SubjectQueue, by_priority, causes_first, priority
from watchtower.core.schema.parts import Need

PRIORITIES = {
    "A": priority(Severity.CRITICAL, ("team-a",)),
    "B": priority(Severity.CRITICAL, ("team-b",)),
    "w": priority(Severity.WARNING, ("team-a",)),
    "i": priority(Severity.INFO, ("team-a",)),
    "r": priority(Severity.CRITICAL, ("team-a",), can_wait=True),
}


def served(queue: str) -> str:
    """The letters in the order in which they are served."""
    return "".join(by_priority(queue, PRIORITIES.__getitem__))


def test_the_most_severe_goes_first_and_recoveries_last() -> None:
    assert served("riwwA") == "Awwir"


def test_channels_take_turns() -> None:
    """The second team does not wait for the storm of the first."""
    assert served("AAAAABB") == "ABABAAA"


def test_every_severity_keeps_a_share_however_few_are_taken_at_once() -> None:
    """Each leaves a tenth to those below it."""
    queue = SubjectQueue()
    for number, letter in enumerate("riwA" * 1_000):
        queue.add(f"{letter}{number}", PRIORITIES[letter])
    first = "".join(next(queue.drain()) for _ in range(1_000))
    assert [first.count(one) for one in "Awir"] == [900, 90, 9, 1]


def test_a_cause_moves_up_to_what_it_explains() -> None:
    needs = {"shop": (Need(names=("api",)),), "api": (Need(names=("db",)),)}
    order = ["mail", "shop", "wiki", "db"]
    assert list(causes_first(order, set(order), needs)) == ["mail", "db", "shop", "wiki"]
