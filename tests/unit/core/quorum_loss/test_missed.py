"""Which unsent outages are kept, and when their summary is due."""

from __future__ import annotations

import pytest

from watchtower.core.quorum_loss.missed import MissedOutages, Period
from watchtower.core.status import (
    Unsent,
)


def miss(outages: MissedOutages, name: str, period: Period) -> None:
    """An outage waits for pager, and ends in the summary for chat."""
    outages.wait(name, "pager", period)
    outages.end(name, "pager", "chat")


def test_a_waiting_outage_keeps_its_start_until_it_is_forgotten() -> None:
    outages = MissedOutages()
    outages.wait("web", "chat", (1, 2))
    outages.wait("web", "chat", (3, 4))
    outages.prolong("web", "chat", 5)
    assert outages
    assert outages.saved == (Unsent("web", "chat", 1, 5, has_ended=False),)
    assert (outages.waiting, outages.channels) == ((("web", "chat"),), ())
    outages.forget("web", "chat")
    assert not outages


@pytest.mark.parametrize("periods", [[(1, 9)], [(1, 2), (8, 9)], [(8, 9), (1, 2)], [(1, 9), (4, 5)]])
def test_a_summary_spans_all_outages_of_a_service(periods: list[Period]) -> None:
    outages = MissedOutages()
    for period in periods:
        miss(outages, "web", period)
    assert (outages.waiting, outages.channels) == ((), ("chat",))
    assert list(outages.summaries(0, 60)) == [("chat", {"web": (1, 9)})]


def test_a_restart_keeps_all_outages_and_delays_their_summary() -> None:
    saved = Unsent("db", "mail", 1, 2, has_ended=False), Unsent("web", "chat", 3, 4, has_ended=True)
    outages = MissedOutages(saved)
    assert outages.saved == saved
    assert not list(outages.summaries(100, 60))
    assert list(outages.summaries(160, 60)) == [("chat", {"web": (3, 4)})]


@pytest.mark.parametrize(
    ("target", "saved"), [("mail", (Unsent("web", "mail", 1, 2, has_ended=True),)), ("", ())]
)
def test_a_summary_is_moved_or_dropped(target: str, saved: tuple[Unsent, ...]) -> None:
    outages = MissedOutages()
    miss(outages, "web", (1, 2))
    outages.redirect("chat", target)
    assert outages.saved == saved


def test_what_ends_while_a_summary_is_sent_goes_into_the_next_one() -> None:
    outages = MissedOutages()
    miss(outages, "web", (1, 2))
    miss(outages, "db", (1, 2))
    ((_, listed),) = outages.summaries(100, 60)
    miss(outages, "web", (3, 4))
    outages.forget_summarized("chat", listed, 100)
    assert not list(outages.summaries(159, 60))
    assert list(outages.summaries(160, 60)) == [("chat", {"web": (1, 4)})]


def test_a_summary_that_was_moved_while_it_was_sent_stays_due() -> None:
    outages = MissedOutages()
    miss(outages, "web", (1, 2))
    outages.redirect("chat", "mail")
    outages.forget_summarized("chat", {"web": (1, 2)}, 100)
    assert outages.channels == ("mail",)


def test_a_restored_outage_delays_only_its_own_summary() -> None:
    outages = MissedOutages([Unsent("web", "chat", 1, 2, has_ended=True)])
    outages.wait("db", "mail", (3, 4))
    outages.forget_summarized("chat", {"web": (1, 2)}, 100)
    outages.wait("web", "mail", (3, 4))
    for service in ("db", "web"):
        outages.end(service, "mail", "mail")
    assert list(outages.summaries(100, 60)) == [("mail", {"db": (3, 4), "web": (3, 4)})]
