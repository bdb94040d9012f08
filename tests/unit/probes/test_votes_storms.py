"""Reports follow what has changed: they equal a pass over all services, and a storm costs in proportion."""

from __future__ import annotations

import random
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.core.builders import down
from support.probes.vantage import DEGRADED, DOWN, UNKNOWN, UP, Watch, watching

from watchtower.core.model import Opinion, ResultKind, Severity, Vote
from watchtower.core.schema.parts import Need
from watchtower.core.status import Trouble
from watchtower.probes.health import Reach
from watchtower.probes.track import Track
from watchtower.probes.unreported import HINTS_BURST, HINTS_PER_S, VOTES_MAX

NAMES = ("s0", "s1", "s2", "s3")
SUSPECT = Vote(opinion=UP, suspect=True)


def full_pass(watch: Watch) -> tuple[Opinion, dict[str, Vote], bool]:
    """The reference: the default, the listed votes and the dissent, from all services and rows."""
    vantage, state = watch.vantage, watch.book.state
    rows, tracks = [state.row(peer) for peer in "bc"], vantage._tracks

    def is_plain(vote: Vote) -> bool:
        return vote.opinion is UP and not vote.suspect

    alike = [row for row in rows if row.config_hash == watch.settings.config_hash]
    alone = sum(
        track.opinion is DOWN and 2 * sum(is_plain(row.vote(name)) for row in alike) > len(alike)
        for name, track in tracks.items()
    )
    if vantage._health.trouble.is_stalled:
        return UNKNOWN, {}, alone >= 3
    votes = {name: vantage._vote(track, watch.now) for name, track in tracks.items()}
    known = {name: vote for name, vote in votes.items() if vote.kind is not ResultKind.PENDING}
    if 2 * len(known) < len(votes) or state.config.hash != watch.settings.config_hash:
        return UNKNOWN, known, alone >= 3
    troubled = {one.service for one in state.incidents.values() if one.is_open} | {
        name
        for row in rows
        for name, vote in row.votes.items()
        if vote.suspect or vote.opinion in (DOWN, DEGRADED)
    }
    listed = {name: tracks[name].latest_good() for name in troubled & tracks.keys()}
    return UP, listed | {name: vote for name, vote in votes.items() if not is_plain(vote)}, alone >= 3


def change(watch: Watch, name: str, config_hash: str = "", **fields: Any) -> None:
    """Reload with other fields of one service."""
    services = watch.settings.services
    services = services | {name: replace(services[name], **fields)}
    watch.settings = watching(*services.values(), config_hash=config_hash or watch.book.state.config.hash)
    watch.vantage.reload(watch.settings, watch.now)


def move(watch: Watch, dice: random.Random) -> None:
    """One of the things that a vote can depend on happens."""
    vantage, book, pick = watch.vantage, watch.book, dice.choice
    name, some = pick(NAMES), dice.sample(NAMES, dice.randint(0, len(NAMES)))
    opinions = [pick((UP, UP, DOWN, DOWN, DEGRADED, UNKNOWN))] * pick((1, 2))
    kind = {"kind": pick((ResultKind.TIMEOUT, ResultKind.STATUS))} if DOWN in opinions else {}
    votes = {one: pick((SUSPECT, down(), Vote(opinion=UNKNOWN))) for one in some}
    troubles = (*[Trouble()] * 4, Trouble(reason="x"), Trouble(reason="x", is_stalled=True))
    moves = (
        *[lambda: [watch.see(one, *opinions, **kind) for one in some]] * 5,
        *[lambda: watch.pass_s(pick((0.5, 2.0, 11.0, 60.0)))] * 2,
        lambda: book.report(pick("bc"), votes),
        lambda: book.report(pick("bc"), {}, config_hash=pick(("other", book.state.config.hash))),
        lambda: (book.closed if book.state.open_incident(name) else book.opened)(name),
        lambda: vantage.note_reference(pick((*[Reach.REACHED] * 8, *Reach)), watch.boot, "x"),
        lambda: vantage.note_trouble(pick(troubles)),
        lambda: vantage.note_loop_lag(pick((2.0, 6.0)), watch.now),
        lambda: vantage.note_unanswered(name, 1.0),
        lambda: vantage.others_suspect(book.state, watch.now),
        lambda: vantage.report(book.state, watch.now, watch.boot_id, {}),  # which is lost
        lambda: change(watch, name, pick(("", "", "", "new")), timeout_s=pick((1.0, 2.0))),
        lambda: (watch.rejoin(), book.lease("a")),
    )
    pick(moves)()


@pytest.mark.slow
@given(st.integers(0, 2**32))
def test_the_row_is_that_of_a_pass_over_all_services(seed: int) -> None:

    def essence(votes: dict[str, Vote]) -> dict[str, object]:
        return {name: (vote.opinion, vote.kind, vote.suspect) for name, vote in votes.items()}

    watch, dice = Watch(*NAMES), random.Random(seed)  # noqa: S311 - a repeatable walk
    for _ in range(100):
        for _ in range(dice.randint(1, 3)):
            move(watch, dice)
        watch.settle()
        (default, votes, is_alone), row = full_pass(watch), watch.book.state.row("a")
        assert (row.default, essence(row.votes)) == (default, essence(votes))
        assert bool(watch.vantage._health.dissent) is is_alone


def storm(count: int) -> tuple[int, int]:
    """All services fail within 30 s. Returns how many votes were made, and how many written."""
    names = [f"s{number}" for number in range(count)]
    watch = Watch(*names, alone=True)
    watch.all_up()
    watch.reports.clear()
    with patch.object(Track, "vote", autospec=True, side_effect=Track.vote) as made:
        for step in range(60):
            for name in names[step // 2 :: 30]:
                watch.see(name, DOWN)
            watch.pass_s(0.5)
            watch.settle()
    assert set(watch.votes().values()) == {(DOWN, False)}
    return made.call_count, sum(len(report.votes) for report in watch.reports)


@pytest.mark.slow
def test_a_storm_costs_a_few_steps_for_each_service() -> None:
    """Only a fixed number of suspicions is written beside the confirmed votes."""
    made, written = storm(3_000)
    assert made <= 6 * 3_000
    assert written <= 3_000 + HINTS_BURST + 30 * HINTS_PER_S


def test_a_peer_that_is_behind_with_its_reports_does_not_contradict() -> None:
    """Otherwise three busy peers would each conclude that it alone sees the storm."""
    names = [f"s{number}" for number in range(200)]
    watch = Watch(*names)
    watch.all_up()
    for name in names:
        watch.see(name, DOWN, DOWN)
    votes = dict.fromkeys(names[:50], down())
    for reason in ("", "it alone sees 150 of 200 services down"):
        watch.others_see(votes, "b")
        watch.settle()
        assert watch.vantage.unhealthy_reason(watch.now) == reason


@pytest.mark.parametrize(
    ("many", "one"),
    [
        ({"severity": Severity.WARNING}, {"severity": Severity.CRITICAL}),
        ({}, {"alert": ("other",)}),
        ({}, {"severity": Severity.INFO}),
        ({"needs": (Need(names=("last",)),)}, {"needs": ()}),
    ],
    ids=["critical", "another channel", "the share of the lowest", "the cause"],
)
def test_the_last_to_fail_need_not_wait_for_a_storm(many: dict[str, Any], one: dict[str, Any]) -> None:
    names = [*(f"a{number}" for number in range(2 * VOTES_MAX)), "last"]
    watch = Watch(*names, **many)
    change(watch, "last", **one)
    watch.all_up()
    watch.others_see(dict.fromkeys(names, SUSPECT), "b")
    assert "last" in watch.vantage.others_suspect(watch.book.state, watch.now)
    for name in names:
        watch.see(name, DOWN, DOWN)
    watch.checked()
    assert watch.report().votes["last"].opinion is DOWN
