"""Consecutive results of one service: settled opinions, suspect votes and rechecks."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.core.builders import service
from support.probes.vantage import DEGRADED, DOWN, UNKNOWN, UP, result

from watchtower.core.model import Opinion, ResultKind
from watchtower.core.settings import Confirm, Recover
from watchtower.probes.track import Track

LETTERS = {"u": UP, "g": DEGRADED, "d": DOWN, "?": UNKNOWN}
CONFIRM = Confirm(failures=2, recheck_s=1.0)
RECOVER = Recover(successes=2, recheck_s=3.0)


def track(history: str, confirm: Confirm = CONFIRM, recover: Recover = RECOVER) -> tuple[Track, float | None]:
    """A track fed these results ten seconds apart, and its last recheck delay."""
    made = Track(service("web", confirm=confirm, recover=recover, interval_s=10.0, timeout_s=5.0), 0.0)
    delay_s = None
    for number, letter in enumerate(history, 1):
        at_boot = 10.0 * number
        delay_s = made.take(result("web", LETTERS[letter], at_boot=at_boot), at_boot)
    return made, delay_s


@pytest.mark.parametrize(
    ("history", "opinion", "suspect", "recheck_s"),
    [
        ("", UNKNOWN, False, None),
        ("u", UP, False, None),
        ("d", UNKNOWN, True, 1.0),
        ("dd", DOWN, False, None),
        ("du", UP, False, None),
        ("g", UNKNOWN, True, 1.0),
        ("gg", DEGRADED, False, None),
        ("ud", UP, True, 1.0),
        ("udd", DOWN, False, None),
        ("udu", UP, False, None),
        ("udud", UP, True, 1.0),
        ("ug", UP, True, 1.0),
        ("ugg", DEGRADED, False, None),
        ("ugd", DEGRADED, True, 1.0),
        ("ugdd", DOWN, False, None),
        ("uggd", DEGRADED, True, 1.0),
        ("uggdd", DOWN, False, None),
        ("uggu", DEGRADED, True, 3.0),
        ("ugguu", UP, False, None),
        ("uddu", DOWN, True, 3.0),
        ("udduu", UP, False, None),
        ("uddud", DOWN, False, None),
        ("uddudu", DOWN, True, 3.0),
        ("uddg", DOWN, True, 3.0),
        ("uddgg", DEGRADED, False, None),
        ("uddgu", DEGRADED, True, 3.0),
        ("uddguu", UP, False, None),
        ("?", UNKNOWN, False, None),
        ("u?", UP, False, None),
        ("ud?d", DOWN, False, None),
        ("u??", UP, False, None),
    ],
)
def test_runs_of_probes_settle_opinions(
    history: str, opinion: Opinion, suspect: bool, recheck_s: float | None
) -> None:
    """Each step up or down needs its own streak; an inconclusive result changes nothing."""
    made, delay_s = track(history)
    vote = made.vote(10.0 * len(history))
    assert (vote.opinion, vote.suspect, delay_s) == (opinion, suspect, recheck_s)


@pytest.mark.parametrize(
    ("history", "failures", "successes", "opinion"),
    [("ud", 1, 1, DOWN), ("udu", 1, 1, UP), ("udd", 3, 1, UP), ("uddd", 3, 1, DOWN), ("udduu", 2, 3, DOWN)],
)
def test_the_lengths_are_configured(history: str, failures: int, successes: int, opinion: Opinion) -> None:
    """`confirm.failures` and `recover.successes` are what a run is measured by."""
    made, _ = track(history, Confirm(failures=failures), Recover(successes=successes))
    assert made.opinion is opinion


def test_a_vote_reports_since_when_and_why() -> None:
    """A down vote dates from the first failed probe of its run and carries the probe that settled it."""
    made, _ = track("uudd")
    vote = made.vote(40.0)
    assert vote.since_wall == result("web", DOWN, at_boot=30.0).at_wall
    assert (vote.kind, vote.text, vote.latency_ms) == (ResultKind.REFUSED, "seen down", 12.3)


def test_a_single_good_probe_does_not_renew_an_outage() -> None:
    """Down, one good probe, down again: the outage began where it began."""
    before, after = track("udd")[0].vote(30.0), track("uddud")[0].vote(50.0)
    assert before.since_wall == after.since_wall


def test_evidence_follows_the_kind_and_not_the_wording() -> None:
    """Another reason for the same opinion is new evidence; another latency is not."""
    made, _ = track("udd")
    made.take(result("web", DOWN, text="refused again"), 40.0)
    assert made.vote(40.0).text == "seen down"
    made.take(result("web", DOWN, kind=ResultKind.TIMEOUT, text="timeout"), 50.0)
    assert (made.vote(50.0).kind, made.vote(50.0).text) == (ResultKind.TIMEOUT, "timeout")


def test_an_opinion_without_probes_fades() -> None:
    """After three intervals without a conclusive result the vote is unknown, with the reason."""
    made, _ = track("u")
    made.take(result("web", UNKNOWN, text="no free file descriptor"), 20.0)
    assert made.vote(10.0 + 35.0).opinion is UP
    faded = made.vote(10.0 + 36.0)
    assert (faded.opinion, faded.kind) == (UNKNOWN, ResultKind.INCONCLUSIVE)
    assert faded.text == "no probe for 36 s: no free file descriptor"


@given(st.text(alphabet="ugd?", max_size=30), st.integers(1, 4), st.integers(1, 4))
def test_no_opinion_without_a_run_behind_it(history: str, failures: int, successes: int) -> None:
    confirm, recover = Confirm(failures=failures), Recover(successes=successes)
    seen = history.replace("?", "")
    before, after = (
        track(history[:-1], confirm, recover)[0].opinion,
        track(history, confirm, recover)[0].opinion,
    )
    if not seen or before is after:
        return
    if after is DOWN:
        assert seen.endswith("d" * failures)
    elif after is UP:
        assert seen.endswith("u" * (successes if before is not UNKNOWN else 1))
    elif before is DOWN:
        assert not set("d") & set(seen[-successes:])
    else:
        assert not set("u") & set(seen[-failures:])


@pytest.mark.parametrize(
    ("history", "usual_ms", "suspect"),
    [("u", 12.0, True), ("u", 700.0, False), ("", 12.0, False), ("udd", 12.0, False)],
    ids=["up", "always slow", "never seen", "known to be down"],
)
def test_a_probe_without_an_answer_is_suspect_before_it_has_failed(
    history: str, usual_ms: float, suspect: bool
) -> None:
    made, _ = track("")
    for letter in history:
        made.take(replace(result("web", LETTERS[letter]), duration_ms=usual_ms), 0.5)
    before = made.vote(1.0).opinion
    made.note_unanswered(1.0)
    vote = made.vote(1.0)
    assert (vote.opinion, vote.suspect, made.is_plain) == (before, suspect, history == "u" and not suspect)
    assert ("no answer yet after 1.0 s" in vote.text) is suspect
    made.take(result("web", UP), 1.5)
    assert "no answer" not in made.vote(1.5).text


@pytest.mark.parametrize(
    ("history", "counted"),
    [
        ("uudd", None),
        ("udududd", (4, 7)),
        ("duuuuuuuuudd", None),
        ("uuuduuuduudd", (4, 10)),
        ("du" + "d" * 9, None),
    ],
)
def test_a_vote_counts_failures_that_have_successes_between_them(history: str, counted: object) -> None:
    made, _ = track(history)
    assert (made.vote(10.0 * len(history)).failed_probes or None) == counted


def test_a_probe_that_hangs_makes_a_warning_suspect_too() -> None:
    """That has the other peers probe at once, so the outage is found as early as without the warning."""
    made, _ = track("")
    for at_boot in (1, 2):
        made.take(result("web", DEGRADED, at_boot=at_boot), at_boot)
    before = made.vote(4.0)
    made.note_unanswered(2.0)
    assert (before.suspect, made.vote(4.0)) == (False, replace(before, suspect=True))


def test_another_failing_condition_is_confirmed_like_a_failure() -> None:
    made, _ = track("")
    seen = []
    for at_boot, conditions in enumerate(["c", "c", "ct", "c", "ct", "ct"], 1):
        recheck_s = made.take(
            replace(result("web", DEGRADED, at_boot=at_boot), conditions=tuple(conditions)), at_boot
        )
        seen.append(("".join(made.vote(at_boot).conditions or ()), recheck_s))
    assert seen[1:] == [("c", None), ("c", 1.0), ("c", None), ("c", 1.0), ("ct", None)]


@pytest.mark.parametrize(
    ("probes", "awaited"),
    [(["ct", "ct"], [True, False]), (["ct", "c"], [True, False]), (["c"], [False])],
)
def test_a_held_alert_waits_until_another_condition_is_confirmed(
    probes: list[str], awaited: list[bool]
) -> None:
    made, _ = track("")

    def take(conditions: str, at_boot: float) -> bool:
        made.take(replace(result("web", DEGRADED, at_boot=at_boot), conditions=tuple(conditions)), at_boot)
        return made.is_awaited

    take("c", 1)
    take("c", 2)
    made.await_probe(3)
    made.show_awaited()
    assert [take(conditions, at_boot) for at_boot, conditions in enumerate(probes, 10)] == awaited
