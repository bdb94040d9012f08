"""When the watchdog is pinged: every part of the delivery path, broken one at a time.

Facts are those of a healthy peer, each test breaks one of them.
"""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, settings
from support.web.world import world

from watchtower.core.model import ChannelRow, Instant, Lease, NoticeKind, Notification, Stage, State
from watchtower.core.status import ProbeStats, Snapshot, Stall
from watchtower.core.verdicts import selfcheck


def well(**fields: Any) -> Snapshot:
    """A healthy alerter, but for `fields`."""
    snap = world().snap
    healthy: dict[str, Any] = {
        "is_alerter": True,
        "ready_reason": "",
        "unhealthy_reason": "",
        "loop_lag_s": 0.0,
        "probes": ProbeStats(),
    }
    healthy["cluster"] = replace(snap.cluster, last_commit_age_s=0.5)
    return replace(snap, **{**healthy, **fields})


def test_a_healthy_alerter_may_ping() -> None:
    assert (selfcheck.watchdog_failure(well()), selfcheck.peer_watchdog_failure(well())) == ("", "")


@pytest.mark.parametrize(
    ("fields", "word"),
    [
        ({"ready_reason": "no majority"}, "not ready"),
        ({"unhealthy_reason": "resolver"}, "unhealthy"),
        ({"loop_lag_s": 11.0}, "late"),
        ({"probes": ProbeStats(lag_s=11.0)}, "late"),
    ],
)
def test_an_unhealthy_peer_does_not_ping(fields: dict[str, Any], word: str) -> None:
    assert word in selfcheck.peer_watchdog_failure(well(**fields))
    assert word in selfcheck.watchdog_failure(well(**fields))


def test_a_resolver_fault_alone_does_not_stop_the_ping() -> None:
    """Alerts are delivered, among them that about the resolver."""
    assert selfcheck.watchdog_failure(well(unhealthy_reason="resolver", is_only_resolver_at_fault=True)) == ""


def test_a_stall_stops_the_ping() -> None:
    """Entries may still be committed."""
    stalled = replace(well().cluster, stall=Stall(reason="no reports arrive", for_s=20.0))
    assert selfcheck.peer_watchdog_failure(well(cluster=stalled)) == "it has no majority: no reports arrive"


def test_a_log_that_does_not_advance_stops_the_ping() -> None:
    """Reading works without a majority, confirmed alerts do not."""
    stuck = replace(well().cluster, last_commit_age_s=11.0)
    assert "committed" in selfcheck.watchdog_failure(well(cluster=stuck))


def test_only_the_alerter_pings_for_the_cluster() -> None:
    other = well(is_alerter=False)
    assert selfcheck.watchdog_failure(replace(other, state=State())) == "no peer is the alerter yet"
    held = replace(other, state=replace(other.state, lease=Lease(holder="b", released=False)))
    assert selfcheck.watchdog_failure(held) == "another peer is the alerter"
    assert selfcheck.peer_watchdog_failure(other) == ""


def test_an_overdue_notification_stops_the_ping() -> None:
    """A notification that is unsent after five minutes means that alerts are not delivered."""
    book = Book()
    book.fails()
    book.must("a", book.opening())
    late = Instant(wall=WALL + 301.0, boot=0.0)
    assert selfcheck.watchdog_failure(well(state=book.state, now=replace(late, wall=WALL + 299.0))) == ""
    assert "waited for 5 min" in selfcheck.watchdog_failure(well(state=book.state, now=late))
    assert selfcheck.peer_watchdog_failure(well(state=book.state, now=late)) == ""


def test_a_misconfigured_channel_without_a_fallback_stops_the_ping() -> None:
    """A fallback would deliver the alerts."""
    state = replace(Book().state, channels={"chat": ChannelRow(trouble="invalid_auth", trouble_wall=WALL)})
    alone, covered = settings(), settings(channels={"chat": "mail", "mail": ""})
    assert "channel chat" in selfcheck.watchdog_failure(well(state=state, settings=alone))
    assert selfcheck.watchdog_failure(well(state=state, settings=covered)) == ""


def test_a_delivery_by_the_fallback_counts_although_the_channel_still_fails() -> None:
    """A channel that answers 503 for an hour is retried, but the fallback delivered in the first minute."""
    book = Book()
    book.fails()
    book.must("a", book.opening())
    (item,) = book.state.notifications.values()
    instead = replace(
        item,
        id="instead",
        channel="mail",
        order=item.order + 1,
        stage=Stage.DELIVERED,
        notice=replace(item.notice, instead_of="chat"),
    )
    late = Instant(wall=WALL + 3000.0, boot=0.0)

    def said(*items: Notification) -> str:
        rows = {one.id: one for one in items}
        return selfcheck.watchdog_failure(well(state=replace(book.state, notifications=rows), now=late))

    assert said(item, instead) == ""
    assert "waited" in said(item, replace(instead, stage=Stage.PENDING))
    assert "waited" in said(item, replace(instead, kind=NoticeKind.WORSENED))
    digest = replace(item, id="digest", incident=0, kind=NoticeKind.DIGEST, members=(item.id,))
    inside = replace(item, stage=Stage.DIGESTED, digest="digest")
    assert said(digest, inside, instead) == ""
    assert "waited" in said(digest, inside)
