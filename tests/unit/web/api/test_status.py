"""What a Snapshot becomes: votes that count, since when, and addresses without secrets.

Pure functions over a made-up snapshot; the JSON itself is tested against the running server.
"""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace
from support.web.world import NOW, http_service, world

from watchtower.core.model import Level, Opinion
from watchtower.core.targets import HeartbeatTarget, PeerTarget, Target
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.kinds.tls import TlsTarget
from watchtower.web.api.cluster import peer_details
from watchtower.web.api.incidents import incident_detail
from watchtower.web.api.services import service_detail
from watchtower.web.api.status import status_doc


@pytest.mark.parametrize(
    ("target", "shown"),
    [
        (HttpTarget(url="https://u:p@h.example:8443/a/b?token=x#f"), "https://h.example:8443/a/b"),
        (HttpTarget(url="http://u:p@w@h.example/"), "http://h.example/"),
        (HttpTarget(url="http://[::1"), ""),
        (TcpTarget(host="db", port=5432), "db:5432"),
        (TlsTarget(host="2001:db8::1", port=443), "[2001:db8::1]:443"),
        (DnsTarget(name="www.example.com"), "www.example.com"),
        (HeartbeatTarget(period_s=60, grace_s=5), "heartbeat"),
        (PeerTarget(peer="b", url="http://x:y@b:8080"), "http://b:8080"),
    ],
)
def test_an_instance_has_no_credentials_query_or_fragment(target: Target, shown: str) -> None:
    assert target.instance() == shown


def test_nothing_secret_is_anywhere_in_the_status() -> None:
    made = world()
    made.open("shop", 1)
    made.notify(1)
    text = msgspec.json.encode([status_doc(made.snap), service_detail(made.snap, "shop")]).decode()
    for secret in ("hunter2", "s3cret", "slack://", "-token-", "ping-key", "kkkk"):
        assert secret not in text


def test_votes_of_a_peer_that_is_not_reporting_are_shown_but_do_not_count() -> None:
    """Its last opinion stays visible, marked."""
    made = world()
    made.vote("c", "shop", Opinion.DOWN, "refused")
    made.lose_quorum()
    votes = {vote.peer: vote for vote in status_doc(made.snap).services[0].votes}
    assert (votes["c"].opinion, votes["c"].counted) == (Opinion.DOWN, False)
    assert votes["a"].counted is True


def test_since_is_the_incidents_or_the_end_of_the_last_one() -> None:
    made = world()
    shop = status_doc(made.snap).services[0]
    assert shop.since is None
    made.judge("shop", Level.DOWN, "down", down=3)
    made.open("shop", 4)
    shop = status_doc(made.snap).services[0]
    assert shop.since is not None
    assert (shop.since.timestamp(), shop.incident) == (NOW - 61, 4)
    made.judge("shop", Level.UP, "up", up=3)
    made.close(4)
    shop = status_doc(made.snap).services[0]
    assert shop.since is not None
    assert shop.since.timestamp() > NOW
    assert shop.incident is None


def test_a_verdict_that_no_rule_supports_says_so() -> None:
    made = world()
    old = made.held_verdicts["shop"]
    held = replace(old, verdict=replace(old.verdict, level=None, reason="no 2 of 3 peers agree"))
    made.turn(view=replace(made.snap.view, held_verdicts={**made.held_verdicts, "shop": held}))
    shop = status_doc(made.snap).services[0]
    assert (shop.verdict, shop.undecided) == (Level.UP, True)


def test_a_service_without_a_verdict_is_unknown() -> None:
    made = world(http_service("shop"))
    made.turn(view=replace(made.snap.view, held_verdicts={}))
    doc = status_doc(made.snap)
    assert (doc.services[0].verdict, doc.summary.unknown) == (Level.UNKNOWN, 1)


def test_peers_show_role_link_lease_and_config() -> None:
    made = world()
    peers = {peer.name: peer for peer in peer_details(made.snap)}
    assert (peers["b"].role, peers["b"].is_alerter, peers["b"].link) == ("leader", True, True)
    assert peers["b"].lease is not None
    assert peers["a"].lease is None
    assert (peers["a"].link, peers["a"].clock_offset_s, peers["b"].clock_offset_s) == (None, 0.0, 0.012)
    released = replace(made.snap.state, lease=replace(made.snap.state.lease, released=True))
    made.turn(state=released)
    assert status_doc(made.snap).alerter is None
    made.lose_quorum()
    assert {peer.role for peer in peer_details(made.snap) if peer.name != "a"} == {"unknown"}


def test_the_selected_channels_are_shown_with_their_rule() -> None:
    made = world()
    made.open("shop", 1)
    detail, incident = service_detail(made.snap, "shop"), incident_detail(made.snap, 1)
    assert detail is not None
    assert incident is not None
    assert (detail.alert, detail.told_by, detail.severity) == (["chat"], "the first channel", "critical")
    assert incident.told_by == "the first channel"
    made.close(1)
    over = incident_detail(made.snap, 1)
    assert over is not None
    assert over.told_by == ""
