"""A peer that reaches no other host doubts only what its own network can explain."""

from __future__ import annotations

from support.core.lone_peer import ALONE, LOSS, Peer, config

from watchtower.core.status import Content


def test_a_proven_outage_is_sent_at_once_and_the_others_follow_with_the_caveat() -> None:
    peer = Peer(config())
    first, later = (peer.live(18, ALONE, "db", "web", is_cut_off=True, proven=("web",)) for _ in range(2))
    assert (first, later) == ([LOSS, ("chat", Content.DOWN, "web")], [("chat", Content.DOWN, "db")])
    assert [message.is_cut_off for _, message in peer.sent[1:]] == [False, True]
