"""When a restarted peer has voted, so that the next one may be stopped."""

from __future__ import annotations

import pytest
from support.probes.vantage import DOWN, UNKNOWN, UP, Watch

from watchtower.core.model import Opinion
from watchtower.core.status import Trouble
from watchtower.probes.votes import FIRST_VOTES_WITHIN_S


def has_voted(watch: Watch) -> bool:
    watch.settle()
    return watch.vantage.has_voted(watch.book.state.row("a").session)


@pytest.mark.parametrize("last", [UP, DOWN, UNKNOWN])
def test_any_result_of_every_service_will_do(last: Opinion) -> None:
    watch = Watch("db", "web", "yearly")
    for name in ("db", "web"):
        assert not has_voted(watch)
        watch.see(name, UP)
    assert not has_voted(watch)
    watch.see("yearly", last, text="what it saw")
    assert has_voted(watch)


def test_a_report_that_is_lost_does_not_count() -> None:
    watch = Watch("db", "web", "mail")
    watch.see("db", UP)
    watch.see("web", UP)
    watch.settle()
    watch.see("mail", UP)
    for _ in range(3):
        assert watch.vantage.report(watch.book.state, watch.now, watch.boot_id, {})
    assert not watch.vantage.has_voted(watch.book.state.row("a").session)
    assert has_voted(watch)


def test_a_new_session_votes_again() -> None:
    watch = Watch("db")
    assert not watch.vantage.has_voted(0)
    watch.all_up()
    watch.rejoin()
    assert not watch.vantage.has_voted(watch.book.state.row("a").session)
    assert has_voted(watch)


@pytest.mark.parametrize("is_stalled", [False, True])
def test_a_slow_probe_is_not_awaited_for_ever_but_a_stalled_worker_is(*, is_stalled: bool) -> None:
    watch = Watch("slow", interval_s=3600.0)
    watch.vantage.note_trouble(Trouble(is_stalled=is_stalled))
    watch.pass_s(FIRST_VOTES_WITHIN_S - 1)
    assert not has_voted(watch)
    watch.pass_s(1)
    assert has_voted(watch) is not is_stalled
