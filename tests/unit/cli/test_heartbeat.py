"""The ping URLs and curl commands of `watchtower heartbeat list`."""

from __future__ import annotations

import shlex

from msgspec.structs import replace
from support.web.world import PING_KEY, settings

from watchtower.core.rules.heartbeat import curl_line, ping_urls


def test_every_peer_is_tried() -> None:
    """Without a public address the line goes on to the next peer when one does not answer."""
    urls = ping_urls(settings(), "nightly-backup")
    assert urls == [f"http://{peer}.example.com:8080/ping/{PING_KEY}/nightly-backup" for peer in "abc"]
    words = shlex.split(curl_line(urls))
    assert words.count("||") == 2
    assert [word for word in words if word.startswith("http")] == urls


def test_a_public_address_stands_for_all_peers() -> None:
    """The public address survives a change of peers."""
    urls = ping_urls(settings(public_url="https://status.example.com"), "job")
    assert urls == [f"https://status.example.com/ping/{PING_KEY}/job"]


def test_without_a_ping_key_there_is_nothing_to_call() -> None:
    assert ping_urls(settings(ping_key=None), "job") == []


def test_a_base_path_is_part_of_the_address() -> None:
    made = settings(base_path="/watch")
    urls = ping_urls(replace(made, cluster=replace(made.cluster, peers=made.cluster.peers[:1])), "job")
    assert urls == [f"http://a.example.com:8080/watch/ping/{PING_KEY}/job"]
