"""Heartbeats: in time, late, missing, never seen, and due while nobody watched.

Times are seconds after the last ping; the period is 60 s and the grace 10 s everywhere.
"""

from __future__ import annotations

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from support.core.builders import WALL

from watchtower.core.model import Heartbeat, Level, Verdict, Watch
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import heartbeats

TARGET = HeartbeatTarget(period_s=60, grace_s=10)


def judged(age_s: float, *, since_s: float = -1000.0, last_s: float | None = None) -> Verdict:
    """The status `age_s` after the last ping, in a watch from `since_s` to `last_s`."""
    last = age_s if last_s is None else last_s
    watch = Watch(since_wall=WALL + since_s, last_wall=WALL + last)
    return heartbeats.judge_heartbeat(Heartbeat(at_wall=WALL), TARGET, watch, WALL + age_s)


@pytest.mark.parametrize(
    ("age_s", "level", "reason"),
    [
        (0, Level.UP, "last ping 0 s ago"),
        (60, Level.UP, "last ping 60 s ago"),
        (61, Level.UP, "late by 1 s, missing after 10 s"),
        (70, Level.UP, "late by 10 s, missing after 10 s"),
        (70.5, Level.DOWN, "no ping for 70 s"),
        (7200, Level.DOWN, "no ping for 2 h"),
        (172_800, Level.DOWN, "no ping for 2 d"),
        (-5, Level.UP, "last ping 0 s ago"),
    ],
)
def test_while_watched(age_s: float, level: Level, reason: str) -> None:
    """Without a gap in the watching a ping is in time, late within the grace, and then missing."""
    assert (judged(age_s).level, judged(age_s).reason) == (level, reason)


def test_a_missing_ping_is_missing_since_it_was_due() -> None:
    """The trouble began when the ping was due, not when the grace ended."""
    assert judged(71).since_wall == WALL + 60


def test_a_job_that_never_pinged_is_unknown() -> None:
    verdict = heartbeats.judge_heartbeat(None, TARGET, Watch(), WALL)
    assert (verdict.level, verdict.reason) == (None, "no ping was ever received")


@pytest.mark.parametrize(
    ("age_s", "since_s", "level"),
    [
        (75, 65, None),  # due at 60 with nobody there; the next at 120 counts
        (130, 65, None),  # 120 and its grace
        (130.5, 65, Level.DOWN),
        (75, 59, Level.DOWN),  # somebody was there again at 60
        (75, 60, Level.DOWN),
        (490, 430, None),
        (491, 430, Level.DOWN),
    ],
)
def test_a_ping_due_while_nobody_watched(age_s: float, since_s: float, level: Level | None) -> None:
    """After a gap it is unknown until the first due time since then and its grace have passed."""
    assert judged(age_s, since_s=since_s).level is level


@pytest.mark.parametrize(
    ("age_s", "last_s", "level"), [(71, 41, Level.DOWN), (71, 40, None), (700, 20, None)]
)
def test_an_alerter_that_has_not_reported_yet_is_blind(
    age_s: float, last_s: float, level: Level | None
) -> None:
    """A peer that takes over after a 30 s gap does not report a ping missing that nobody could receive."""
    assert judged(age_s, last_s=last_s).level is level


def test_a_ping_in_time_needs_no_watch() -> None:
    assert judged(50, since_s=45, last_s=0).level is Level.UP


CRON = HeartbeatTarget(cron="15 3 * * *", timezone="Europe/Berlin", grace_s=1800)


def at(text: str) -> float:
    """Unix seconds of a local time in Berlin."""
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo("Europe/Berlin")).timestamp()


@pytest.mark.parametrize(
    ("now", "level", "reason"),
    [
        ("2026-11-28 03:40:05", Level.UP, "last ping 5 s ago"),
        ("2026-11-29 03:15:00", Level.UP, "last ping 24 h ago"),
        ("2026-11-29 03:16:00", Level.UP, "late by 60 s, missing after 30 min"),
        ("2026-11-29 03:45:00", Level.UP, "late by 30 min, missing after 30 min"),
        ("2026-11-29 03:45:01", Level.DOWN, "no ping for 24 h"),
    ],
)
def test_a_schedule(now: str, level: Level, reason: str) -> None:
    """A ping by cron is due at the times of the schedule, however long the job took the time before."""
    ping = Heartbeat(at_wall=at("2026-11-28 03:40:00"))
    verdict = heartbeats.judge_heartbeat(ping, CRON, Watch(last_wall=at(now)), at(now))
    assert (verdict.level, verdict.reason) == (level, reason)
    if level is Level.DOWN:
        assert verdict.since_wall == at("2026-11-29 03:15:00")


def test_a_slightly_early_ping_counts_for_its_due_time() -> None:
    """The clock of the job's machine may be ahead; a minute early is another matter."""
    now = at("2026-11-29 12:00:00")
    for early, level in (("03:14:51", Level.UP), ("03:14:00", Level.DOWN)):
        ping = Heartbeat(at_wall=at(f"2026-11-29 {early}"))
        assert heartbeats.judge_heartbeat(ping, CRON, Watch(last_wall=now), now).level is level


def test_a_schedule_missed_while_nobody_watched() -> None:
    """The next time of the schedule after the gap counts."""
    ping = Heartbeat(at_wall=at("2026-11-28 03:40:00"))
    for now, level in (
        ("2026-11-29 04:00:00", None),
        ("2026-11-30 03:45:00", None),
        ("2026-11-30 03:45:01", Level.DOWN),
    ):
        watch = Watch(since_wall=at("2026-11-29 03:30:00"), last_wall=at(now))
        assert heartbeats.judge_heartbeat(ping, CRON, watch, at(now)).level is level, now


@pytest.mark.parametrize(
    ("ping", "reason"),
    [
        (Heartbeat(at_wall=WALL, failed_wall=WALL + 5, exit=3, text="disk full"), "exit status 3: disk full"),
        (Heartbeat(at_wall=WALL, failed_wall=WALL + 5), "the job reported a failure"),
        (Heartbeat(failed_wall=WALL + 5, exit=1), "the job ended with exit status 1"),
        (Heartbeat(at_wall=WALL, failed_wall=WALL + 5, started_wall=WALL + 8), "the job reported a failure"),
    ],
)
def test_a_failure_is_down_at_once(ping: Heartbeat, reason: str) -> None:
    verdict = heartbeats.judge_heartbeat(ping, TARGET, Watch(last_wall=WALL + 9), WALL + 9)
    assert verdict.level is Level.DOWN
    assert verdict.reason.endswith(reason)
    assert verdict.since_wall == WALL + 5


@pytest.mark.parametrize(
    ("started_s", "now_s", "level", "reason"),
    [
        (55, 60, Level.UP, "started 5 s ago, times out after 10 s"),
        (55, 65, Level.UP, "started 10 s ago, times out after 10 s"),
        (55, 66, Level.DOWN, "started 11 s ago and has not ended within 10 s"),
        (69, 78, Level.UP, "started 9 s ago, times out after 10 s"),  # late, and running
        (71, 78, Level.DOWN, "no ping for 78 s"),  # it was missing before it started
    ],
)
def test_a_run(started_s: float, now_s: float, level: Level, reason: str) -> None:
    """A run must end within the grace period. Until then, no ping is missing."""
    ping = Heartbeat(at_wall=WALL, started_wall=WALL + started_s)
    verdict = heartbeats.judge_heartbeat(ping, TARGET, Watch(last_wall=WALL + now_s), WALL + now_s)
    assert (verdict.level, verdict.reason) == (level, reason)
    if level is Level.DOWN:
        assert verdict.since_wall == WALL + (started_s + 10 if started_s < 70 else 60)


def test_a_first_run_is_judged_too() -> None:
    """A job that only ever started is new until it takes too long."""
    ping = Heartbeat(started_wall=WALL)
    assert heartbeats.judge_heartbeat(ping, TARGET, Watch(last_wall=WALL + 5), WALL + 5).level is Level.UP
    assert heartbeats.judge_heartbeat(ping, TARGET, Watch(last_wall=WALL + 11), WALL + 11).level is Level.DOWN


def test_a_run_that_may_have_ended_in_a_gap_is_not_too_long() -> None:
    """After a gap only the due times count. Without its end, the run is no evidence that the job is up."""
    watch = Watch(since_wall=WALL + 20, last_wall=WALL + 50)
    ping = Heartbeat(at_wall=WALL, started_wall=WALL + 10)
    assert heartbeats.judge_heartbeat(ping, TARGET, watch, WALL + 20).reason == "last ping 20 s ago"
    overdue = heartbeats.judge_heartbeat(ping, TARGET, watch, WALL + 50)
    assert overdue.level is None
    assert overdue.reason.endswith("within 10 s, or it ended while no peer could receive its ping")
    first = heartbeats.judge_heartbeat(Heartbeat(started_wall=WALL + 10), TARGET, watch, WALL + 50)
    assert (first.level, first.reason) == (None, "no run has ended yet")
    blind = heartbeats.judge_heartbeat(ping, TARGET, Watch(last_wall=WALL + 10), WALL + 50)
    assert blind == overdue


def test_a_first_run_that_was_lost_in_a_gap_leaves_the_job_due() -> None:
    watch = Watch(since_wall=WALL + 20, last_wall=WALL + 100)
    verdict = heartbeats.judge_heartbeat(Heartbeat(started_wall=WALL + 10), TARGET, watch, WALL + 100)
    assert (verdict.level, verdict.reason) == (Level.DOWN, "no ping for 90 s")


@pytest.mark.parametrize(
    ("target", "since_s", "deadline_s"),
    [
        (HeartbeatTarget(period_s=10, grace_s=2), 0, 22),
        (HeartbeatTarget(period_s=10, grace_s=2), 20, 22),
        (HeartbeatTarget(period_s=10, grace_s=2), 95, 102),  # all peers were off until then
        (HeartbeatTarget(period_s=7 * 86_400), 0, 14 * 86_400 + 300),
        (HeartbeatTarget(cron="0 12 * * *"), 0, 1.5 * 86_400 + 300),
    ],
)
def test_a_new_job_is_down_after_two_missed_times(
    target: HeartbeatTarget, since_s: float, deadline_s: float
) -> None:
    added = Heartbeat(added_wall=86_400.0)
    for now, level in ((86_400 + deadline_s, None), (86_401 + deadline_s, Level.DOWN)):
        watch = Watch(since_wall=86_400 + since_s, last_wall=now)
        assert heartbeats.judge_first_ping(added, target, watch, now).level is level


def test_signals_from_the_future_are_not_believed() -> None:
    for ping in (
        Heartbeat(at_wall=WALL + 60),
        Heartbeat(started_wall=WALL + 60),
        Heartbeat(failed_wall=WALL + 60),
    ):
        assert heartbeats.judge_heartbeat(ping, TARGET, Watch(last_wall=WALL), WALL).level is None


@pytest.mark.parametrize(
    ("run_s", "ended_s", "level"),
    [
        (500.0, 3000.0, Level.UP),
        (700.0, 3000.0, Level.DOWN),
        (700.0, 650.0, Level.DOWN),
        (700.0, 50.0, Level.UP),
    ],
    ids=["in time", "too long", "others end well meanwhile", "a later one has ended well"],
)
def test_one_of_several_runs_takes_too_long(run_s: float, ended_s: float, level: Level) -> None:
    """Each run with an id must end within its own grace period, unless a later run has succeeded."""
    now = 10_000.0
    target = HeartbeatTarget(period_s=3600, grace_s=600)
    beats = {
        "job/a": Heartbeat(started_wall=now - run_s),
        "job": Heartbeat(at_wall=now - ended_s),
        "other/b": Heartbeat(),
    }
    going_on = heartbeats.unfinished_runs(beats)
    assert set(going_on) == {"job"}
    up = Verdict(level=Level.UP, reason="in time")
    found = heartbeats.judge_runs(up, going_on["job"], beats["job"], target, now)
    assert found.level is level, found
