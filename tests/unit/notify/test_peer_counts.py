"""A subject line counts the peers that saw the error beside the count."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import VOTES, Day
from support.notify import builders as made

from watchtower.core.model import Evidence, Opinion
from watchtower.notify.messages.render import render

DOWN, DEGRADED = Opinion.DOWN, Opinion.DEGRADED


@pytest.mark.parametrize(
    ("votes", "expected"),
    [
        ([(DOWN, "HTTP 503")] * 3, "(HTTP 503) 3/3"),
        ([(DOWN, "HTTP 502"), (DOWN, "HTTP 503"), (DOWN, "HTTP 503")], "(HTTP 503) 2/3"),
        ([(DOWN, "HTTP 503"), (DOWN, "connection refused"), (DOWN, "no route")], "(HTTP 503) 1/3"),
        ([(DOWN, "HTTP 503"), (DEGRADED, "took 2.1 s"), (DEGRADED, "took 950 ms")], "(took 2.1 s) 2/3"),
        ([(DEGRADED, f"expires in {left}") for left in ("2 days", "1 day", "1 day")], "2 days) 3/3"),
        ([(DOWN, f"no route to {ip}") for ip in ("10.0.0.1", "10.0.0.22", "fd00::a")], "10.0.0.1) 3/3"),
        ([(DOWN, f"node{number} is down") for number in (1, 2, 2)], "(node2 is down) 2/3"),
        ([(DOWN, ""), (DEGRADED, ""), (Opinion.UP, "")], " 2/3"),
    ],
)
def test_measurements_may_differ_but_not_errors(votes: list[tuple[Opinion, str]], expected: str) -> None:
    evidence = tuple(
        Evidence(peer=peer, opinion=opinion, text=text)
        for peer, (opinion, text) in zip("abc", votes, strict=True)
    )
    message = render(made.notification(notice_evidence=evidence), made.state(), made.settings())
    assert f"{expected} peers" in message.subject


def test_one_peer_sees_an_outage_during_a_warning() -> None:
    day = Day()
    day.be("slow", 5)
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL + 5)}}
    assert day.until(200).last().subject.startswith("[CHANGED] shop DEGRADED (HTTP 503) 1/3 peers")
