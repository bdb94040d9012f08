"""A service that fails some of its requests, from the probes of three peers to the messages."""

from __future__ import annotations

from itertools import cycle, islice
from random import Random

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL
from support.core.probed_day import ProbedDay
from support.probes.vantage import DOWN, UP, Watch, result

from watchtower.core.model import COMMAND_VERSION, Level, ResultKind, Vote
from watchtower.core.verdicts import some_requests
from watchtower.probes.failed_probes import FailedProbes

ALERT, END = ["firing", "pager rings"], ["pager closes", "resolved"]


def every(nth: int):
    """Each peer has its own turn at the balancer."""
    turns = {peer: islice(cycle([True] + [False] * (nth - 1)), at, None) for at, peer in enumerate(PEERS)}
    return lambda peer: next(turns[peer])


def always(_peer: str) -> bool:
    return True


def test_every_third_request_is_reported_with_its_count_and_ends_after_the_wait() -> None:
    day = ProbedDay()
    assert day.run(240, every(3)) == ["firing"]
    assert day.last().subject.startswith("[PARTIAL] shop (HTTP 503) ")
    assert day.last().subject.endswith(" of the last 10 probes failed - test")
    assert day.last().outline.headline == "shop fails some of its requests"
    assert day.run(200, every(3)) + day.run(240) == []
    assert day.run(95) == ["resolved"]


@pytest.mark.slow
def test_a_service_that_fails_some_requests_and_then_all_rings() -> None:
    day = ProbedDay()
    day.run(240, every(3))
    day.acknowledge("shop")
    assert day.run(35, always) == ["pager rings", "worsened"]
    assert day.incident("shop").ack is None
    assert day.run(90, always) + day.run(35) == []
    assert day.incident("shop").level is Level.UP
    assert day.run(300) == END


def test_a_failed_probe_during_the_wait_adds_no_line_to_the_timeline() -> None:
    day = ProbedDay()
    for _ in range(3):
        day.run(40, always)
        day.run(45)
    day.run(40, lambda peer: peer == "a")
    assert day.incident("shop").problem.probe_failed_wall
    assert [step.level for step in day.incident("shop").timeline] == [Level.DOWN, Level.UP]


@pytest.mark.slow
def test_a_struggling_service_is_spared_extra_probes() -> None:
    day, fails = ProbedDay(), every(3)
    day.run(240, fails)
    before = day.probes
    day.run(300, fails)
    assert day.probes - before <= 30 * 1.5 + 1  # a recheck for each failure


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 3])
@pytest.mark.parametrize("share", [0.33, 0.5])
def test_a_random_share_is_reported_and_never_called_recovered(share: float, seed: int) -> None:
    day, random = ProbedDay(), Random(seed)  # noqa: S311 - a test repeats itself
    assert "firing" in day.run(600, lambda _: random.random() < share)
    day.run(600, lambda _: random.random() < share)
    assert not any(message.is_resolved for message in day.messages("chat"))
    day.run(340)
    assert (day.last().kind, day.pages) == ("resolved", set())


@pytest.mark.slow
def test_an_outage_that_leaves_failing_requests_keeps_its_page_and_gets_one_note() -> None:
    day, fails = ProbedDay(), every(3)
    day.run(60, fails)
    assert day.run(35, always) == ALERT
    assert day.run(900, fails) == ["flapping"]
    assert "fails some of its requests" in day.last().summary
    assert day.incident("shop").level is Level.PARTIAL
    assert day.run(340) == END


@pytest.mark.slow
def test_a_standing_warning_hides_no_failing_requests() -> None:
    day = ProbedDay()
    day.is_slow = True
    assert day.run(60) == ["firing"]
    assert day.run(300, every(3)) == ["changed"]
    assert "Some of its requests fail" in day.last().summary
    assert day.last().subject.endswith(" of the last 10 probes failed - test")


@pytest.mark.slow
@pytest.mark.parametrize("kind", [ResultKind.STATUS, ResultKind.TIMEOUT])
def test_the_bad_link_of_one_peer_causes_nothing(kind: ResultKind) -> None:
    day, fails = ProbedDay(), every(3)
    day.failure = kind
    assert day.run(600, lambda peer: peer == "c" and fails(peer)) == []


@pytest.mark.slow
def test_probes_that_one_peer_loses_keep_no_page_open() -> None:
    day, fails = ProbedDay(), every(3)
    day.failure = ResultKind.TIMEOUT
    day.run(120, lambda peer: peer == "c" and fails(peer))
    assert day.run(35, always) == ALERT
    assert day.run(40, lambda peer: peer == "c" and fails(peer)) == END


@pytest.mark.slow
def test_what_fails_under_a_silence_counts_for_nothing() -> None:
    day = ProbedDay()
    day.silence(300)
    assert day.run(298, every(3)) + day.run(30) == []
    assert day.run(35, always) + day.run(35) == ALERT + END


@pytest.mark.slow
def test_failing_requests_under_a_silence_keep_an_open_page_open() -> None:
    day = ProbedDay()
    day.run(60, every(3))
    assert day.run(35, always) == ALERT
    day.silence(3_600)
    assert day.run(600, every(3)) == []
    assert day.run(340) == END


@pytest.mark.slow
def test_a_stray_failure_minutes_before_an_outage_delays_no_recovery() -> None:
    day, once = ProbedDay(), iter([True])
    day.run(150, lambda _: next(once, False))
    assert day.run(60, always) + day.run(35) == ALERT + END


@pytest.mark.slow
def test_a_crash_loop_is_no_partial_outage() -> None:
    day = ProbedDay()
    for _ in range(6):
        day.run(20, always)
        day.run(30)
    assert Level.PARTIAL not in {step.level for step in day.incident("shop").timeline}
    assert day.incident("shop").problem.failures > 3


def failures_of(history: str, step_s: float) -> FailedProbes:
    failed = FailedProbes()
    for place, letter in enumerate(history):
        boot = place * step_s
        failed.take(result("web", DOWN if letter == "x" else UP, at_boot=boot), 30.0, boot)
    return failed


@pytest.mark.parametrize(
    ("history", "step_s", "count", "is_ongoing"),
    [
        (".x..xx..x..x", 30, 4, True),
        ("..xxxxxxx...", 30, 1, True),
        ("x.x.x.x.", 2, 1, True),
        ("x.x" + "." * 9, 30, 1, True),
        ("x.x" + "." * 11, 30, 0, False),
    ],
)
def test_failures_are_counted_once_and_for_ten_intervals(history, step_s, count, is_ongoing) -> None:
    recent = failures_of(history, step_s).recent
    assert (recent.count, recent.is_ongoing) == (count, is_ongoing)


def onsets(share: float, intervals: int, random: Random) -> list[int]:
    """When some requests begin to fail. A failure is rechecked, and makes the other peers probe."""
    peers, found, is_reported = [FailedProbes() for _ in PEERS], [], False
    results = {True: result("web", DOWN), False: result("web", UP)}

    def probe(failed: FailedProbes, boot: float) -> None:
        fails = random.random() < share
        failed.take(results[fails], 30.0, boot)
        if fails:
            failed.take(results[random.random() < share], 30.0, boot + 1)
            for other in peers:
                if other is not failed and not (other.recent and other.recent.count >= 3):
                    probe(other, boot + 1)

    for number in range(intervals * len(peers)):
        probe(peers[number % len(peers)], 10.0 * number)
        votes = [Vote(opinion=UP, recent=failed.recent) for failed in peers]
        was_reported, is_reported = (
            is_reported,
            bool(some_requests.failing(votes, 3, was_reported=is_reported)),
        )
        found += [number // len(peers)] * (is_reported and not was_reported)
    return found


@pytest.mark.slow
def test_one_failure_in_twenty_is_reported_less_than_once_a_week() -> None:
    weeks, random = 8, Random(1)  # noqa: S311 - a test repeats itself
    assert len(onsets(0.05, weeks * 7 * 2_880, random)) < weeks


def test_a_random_third_is_usually_reported_within_twenty_probes() -> None:
    random = Random(1)  # noqa: S311 - a test repeats itself
    assert sum(bool(onsets(1 / 3, 20, random)) for _ in range(100)) >= 90


def test_a_peer_writes_no_field_that_the_previous_release_would_drop() -> None:
    watch = Watch("web")
    watch.book.state = replace(watch.book.state, gate=COMMAND_VERSION - 1)
    watch.all_up()
    watch.see("web", DOWN, kind=ResultKind.STATUS)
    watch.settle()
    assert watch.vote("web").suspect
    assert not watch.vote("web").recent

    watch.book.state = replace(watch.book.state, gate=COMMAND_VERSION)
    watch.see("web", UP)
    watch.see("web", DOWN, kind=ResultKind.STATUS)
    watch.settle()
    assert watch.vote("web").recent.last_wall == WALL + watch.boot
