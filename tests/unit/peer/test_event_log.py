"""The lines that users grep for after an outage: each change of an incident, a peer or the alerter, once."""

from __future__ import annotations

import logging

import pytest
from msgspec.structs import replace

from watchtower.core.model import (
    Acknowledgement,
    Evidence,
    Incident,
    Lease,
    Level,
    Muted,
    MuteReason,
    Opinion,
    PeerRow,
    State,
    Step,
)
from watchtower.peer.event_log import log_changes

PEERS = {name: PeerRow(session=1, boot_id=name, version="0.2.0") for name in ("a", "b", "c")}
BEFORE = State(
    cluster="prod",
    members=("a", "b", "c"),
    peers=PEERS,
    lease=Lease(epoch=3, holder="a", session=1, released=False, length_ms=9000, entry_id="x"),
)
SEEN = tuple(Evidence(peer=name, opinion=Opinion.DOWN, text="HTTP 503") for name in ("a", "b", "c"))
SHOP = Incident(
    number=17, service="shop", level=Level.DOWN, reason="3 of 3 peers see it down", since_wall=1_000.0,
    opened_wall=1_001.0, evidence=SEEN,
)  # fmt: skip
CAUSE = replace(SHOP, number=16, service="orders-db")
SILENCED = Muted(why=MuteReason.SILENCED, text="silenced by jane until 17:06 UTC", until_wall=9_000.0)
GROUPED = Muted(why=MuteReason.SUPPRESSED, text="caused by orders-db (#16)", root=16)
HELD = Muted(why=MuteReason.HELD, text="waiting up to 8 s for its cause", until_wall=1_009.0)
JANE = Acknowledgement(by="jane", note="", at_wall=1_100.0)


def ended(incident: Incident, reason: str) -> Incident:
    """The incident 4 minutes later."""
    return replace(
        incident, closed_wall=1_240.0, timeline=(Step(at_wall=1_240.0, level=Level.UP, reason=reason),)
    )


def lines(caplog: pytest.LogCaptureFixture, before: State, after: State, me: str = "a") -> list[str]:
    """What one peer logs."""
    caplog.clear()
    with caplog.at_level(logging.INFO):
        log_changes(before, after, me)
    return caplog.messages


@pytest.mark.parametrize(
    ("known", "now", "expected"),
    [
        (None, SHOP, ["opened: shop down, HTTP 503 (3/3 peers)"]),
        (None, replace(SHOP, evidence=(), service="sync", reason="no ping for 41 s"),
         ["opened: sync down, no ping for 41 s"]),
        (None, replace(SHOP, evidence=(replace(SEEN[0], text="connection refused"), *SEEN[1:])),
         ["opened: shop down, HTTP 503 (2/3 peers)"]),
        (None, replace(SHOP, muted=SILENCED),
         ["opened: shop down, HTTP 503 (3/3 peers)", "muted: silenced by jane until 17:06 UTC"]),
        (None, replace(SHOP, evidence=(), service="drill/chat", reason="fire drill started by jane"),
         ["opened: drill chat, fire drill started by jane"]),
        (SHOP, replace(SHOP, level=Level.DEGRADED), ["changed: shop degraded, HTTP 503 (3/3 peers)"]),
        (SHOP, replace(SHOP, is_flapping=True), ["changed: shop down, flapping, HTTP 503 (3/3 peers)"]),
        (SHOP, replace(SHOP, muted=SILENCED), ["muted: silenced by jane until 17:06 UTC"]),
        (SHOP, replace(SHOP, muted=GROUPED), ["grouped under orders-db (incident 16)"]),
        (SHOP, replace(SHOP, muted=HELD), ["is not notified yet: waiting up to 8 s for its cause"]),
        (replace(SHOP, muted=SILENCED), SHOP, ["no longer muted"]),
        (SHOP, replace(SHOP, ack=JANE), ["acknowledged by jane"]),
        (replace(SHOP, ack=JANE), SHOP, ["no longer acknowledged"]),
        (SHOP, ended(SHOP, "3 of 3 peers see it up"), ["resolved: shop up after 4 min"]),
        (SHOP, ended(SHOP, "no longer configured"), ["closed: shop no longer configured, after 4 min"]),
        (SHOP, replace(SHOP, severity=SHOP.severity.milder), []),
    ],
)  # fmt: skip
def test_each_change_of_an_incident_is_a_line(
    caplog: pytest.LogCaptureFixture, known: Incident | None, now: Incident, expected: list[str]
) -> None:
    before = replace(BEFORE, incidents={16: CAUSE} | ({17: known} if known else {}))
    after = replace(BEFORE, incidents={16: CAUSE, 17: now})
    assert lines(caplog, before, after) == [f"incident 17 {line}" for line in expected]
    assert lines(caplog, before, after, me="b") == []


@pytest.mark.parametrize(
    ("row", "expected"),
    [
        (replace(PEERS["b"], session=2, boot_id=""),
         ["peer b is not reporting: crashed, unreachable or hung"]),
        (replace(PEERS["b"], session=2, boot_id="b2"), ["peer b joined (watchtower 0.2.0)"]),
        (replace(PEERS["b"], leaving_until_wall=1_798_000_140.0),
         ["peer b is drained or stopping; its absence raises no alert until 2026-12-23 04:29:00 UTC"]),
        (replace(PEERS["b"], report_seq=9), []),
    ],
)  # fmt: skip
def test_peers_come_and_go(caplog: pytest.LogCaptureFixture, row: PeerRow, expected: list[str]) -> None:
    """Every peer logs it; a report alone is no news."""
    after = replace(BEFORE, peers={**PEERS, "b": row})
    assert lines(caplog, BEFORE, after, me="c") == expected


def test_a_new_alerter_is_named(caplog: pytest.LogCaptureFixture) -> None:
    """Its renewals are not; nor is anything at a start, when all of it was long ago."""
    taken = replace(BEFORE, lease=replace(BEFORE.lease, epoch=4, holder="b"))
    assert lines(caplog, BEFORE, taken, me="c") == ["peer b sends alerts now (epoch 4)"]
    assert lines(caplog, BEFORE, replace(BEFORE, lease=replace(BEFORE.lease, renewals=9))) == []
    assert lines(caplog, State(), taken) == []
