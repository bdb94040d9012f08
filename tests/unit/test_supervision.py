"""What the failure of a background task means under each rule."""

from __future__ import annotations

import asyncio

import pytest

from watchtower.supervision import TaskSupervisor


async def fails() -> None:
    """Raise with a text that must not be passed on."""
    raise KeyError("S3cret")


async def returns() -> None:
    """End without an error."""


async def awaits_what_is_cancelled() -> None:
    """End as cancelled, although nobody has cancelled this task."""
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


@pytest.mark.parametrize(
    ("work", "reason"),
    [
        (fails, "probing failed (KeyError)"),
        (returns, "probing has ended"),
        (awaits_what_is_cancelled, "probing failed (CancelledError)"),
    ],
)
def test_any_end_of_an_essential_task_is_fatal(work, reason: str) -> None:
    """The reason names the task and the type of the error."""
    reasons: list[str] = []

    async def scenario() -> None:
        tasks = TaskSupervisor(reasons.append)
        tasks.essential("probing", work())
        await tasks.wait()

    asyncio.run(scenario())
    assert reasons == [reason]


@pytest.mark.parametrize("failure", [fails, awaits_what_is_cancelled])
def test_a_side_task_starts_again_and_is_logged_once(failure, caplog: pytest.LogCaptureFixture) -> None:
    """Three failures in a row stop nothing, and do not flood the log."""
    reasons: list[str] = []
    starts: list[None] = []

    async def work() -> None:
        starts.append(None)
        if len(starts) <= 3:
            await failure()

    async def scenario() -> None:
        await TaskSupervisor(reasons.append).restarted("the watchdog", work, 0.0)

    asyncio.run(scenario())
    assert (len(starts), reasons) == (4, [])
    assert caplog.messages == ["internal error in the watchdog"]


def test_work_that_fails_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    """It is not fatal, nor is work that returns."""
    reasons: list[str] = []

    async def scenario() -> None:
        tasks = TaskSupervisor(reasons.append)
        tasks.once("a reload", returns())
        tasks.once("a reload", fails())
        await tasks.wait()
        assert len(tasks) == 0

    asyncio.run(scenario())
    assert caplog.messages == ["internal error in a reload"]
    assert reasons == []


def test_stopping_is_no_failure(caplog: pytest.LogCaptureFixture) -> None:
    """Tasks of every rule end, and nothing is logged."""
    reasons: list[str] = []

    async def scenario() -> None:
        tasks, all_run = TaskSupervisor(reasons.append), asyncio.Barrier(4)

        async def work() -> None:
            await all_run.wait()
            await asyncio.Event().wait()

        tasks.essential("probing", work())
        tasks.restarted("the watchdog", work)
        tasks.once("a delivery", work())
        await all_run.wait()
        await tasks.stop()
        assert len(tasks) == 0

    asyncio.run(scenario())
    assert (reasons, caplog.messages) == ([], [])


def test_a_contained_call_lets_its_caller_go_on(caplog: pytest.LogCaptureFixture) -> None:
    """The failure is in the log, with its traceback."""

    async def scenario() -> None:
        with TaskSupervisor().contained("the history"):
            await fails()

    asyncio.run(scenario())
    (record,) = caplog.records
    assert (record.message, record.exc_info[0]) == ("internal error in the history", KeyError)
