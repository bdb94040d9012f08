"""What people are notified of when an experiment fails, is overdue or is not restored."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import WALL, instant, service, settings
from support.core.runs import RunBook

from watchtower.core import commands as c
from watchtower.core.model import Outcome
from watchtower.core.records.chaos import Restored, RunOutcome
from watchtower.core.schema.chaos import Command, Experiment
from watchtower.core.verdicts.chaos import DAY_S, due_wall, experiment_verdicts, may_start
from watchtower.notify.messages.render import render

HOURLY = Experiment(name="redis-down", action=Command(argv=("true",)), cron="0 * * * *")
SETTINGS = settings(service("web"), chaos={HOURLY.name: HOURLY})


def _sent(book: RunBook, boot: float = 100.0) -> list[str]:
    """Severity and summary of what some passes of the alerter deliver."""
    sent = []
    for _ in range(3):
        for command in book.decided(SETTINGS, boot)[0]:
            book.do("a", command)
        for item in [one for one in book.state.notifications.values() if not one.stage.finished]:
            sent.append(f"{item.notice.severity}: {render(item, book.state, SETTINGS).summary}")
            book.claim(item)
            book.settle(item, Outcome.ACCEPTED)
    return sent


def test_a_failed_experiment_warns_until_a_run_holds() -> None:
    """An aborted run says nothing about the hypothesis."""
    book = RunBook()
    book.ran(RunOutcome.FAILED, summary="login went down.", fell=("login",))
    (alert,) = _sent(book)
    assert alert.startswith("warning: Experiment redis-down")
    assert alert.endswith("experiment failed: single point of failure. login went down.")
    book.ran(RunOutcome.ABORTED)
    assert _sent(book) == []
    book.ran(RunOutcome.HELD)
    (end,) = _sent(book)
    assert "has a new result" in end


def test_a_failed_restore_is_critical_until_the_fault_is_gone() -> None:
    book = RunBook()
    book.ran(RunOutcome.HELD, restored=Restored.FAILED, restore_detail="exit 1")
    assert _sent(book) == [
        "critical: Restore of redis-down needs attention: the fault may still be in place: exit 1."
    ]
    book.must("b", c.SetRestored(id=book.last.id, is_restored=True, detail=""))
    (end,) = _sent(book)
    assert "is complete" in end


def test_it_is_overdue_a_day_after_it_was_due_until_it_has_a_result() -> None:
    """Neither an aborted run nor a new configuration ends that; a failure is notified again."""
    book, late = RunBook(), DAY_S + 5 * 3600
    assert _sent(book, DAY_S - 100) == []
    (alert,) = _sent(book, late)
    assert "experiment overdue" in alert
    book.ran(RunOutcome.ABORTED, at_wall=WALL + late)
    assert due_wall(HOURLY, book.state, WALL + late) > WALL + late
    book.state = replace(book.state, config=replace(book.state.config, at_wall=WALL + late))
    assert _sent(book, late) == []
    book.ran(RunOutcome.FAILED, at_wall=WALL + late)
    assert "experiment failed" in _sent(book, late)[-1]


def test_the_failure_of_an_experiment_from_another_file_ends_after_a_day() -> None:
    """Nobody could remove it from the peers' file."""
    book = RunBook()
    book.ran(RunOutcome.FAILED, "other")
    found = [dict(experiment_verdicts(book.state, SETTINGS, instant(at))) for at in (100.0, DAY_S + 100)]
    assert ["experiment/other" in one for one in found] == [True, False]


def test_a_late_run_keeps_its_time_of_day() -> None:
    """An outage that ends at night is not followed by an experiment."""
    monthly = replace(HOURLY, cron="0 9 1 * *")
    due, hours = due_wall(monthly, RunBook().state, WALL), range(-24, 48)
    assert [at for at in hours if may_start(monthly, due, due + at * 3600)] == [0, 1, 2, 24, 25, 26]
    assert may_start(HOURLY, due, due + 18 * 3600)
