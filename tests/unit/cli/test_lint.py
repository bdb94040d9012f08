"""The warnings and notes of `watchtower check`."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import peer_services, service, settings

from watchtower.cli.lint import cluster_notes, warnings
from watchtower.config.loader import service_from_url
from watchtower.core.secret import Secret
from watchtower.core.settings import (
    WAN,
    ClusterSettings,
    HttpSettings,
    PeerSettings,
    Service,
    Settings,
    Token,
)
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.route53 import Route53Target


def tidy(*services: Service, **http: Any) -> Settings:
    """Two channels, and pages that only this machine reads."""
    served = HttpSettings(**{"listen_host": "127.0.0.1", **http})
    return replace(settings(*services, channels={"chat": "mail", "mail": ""}), http=served)


def test_a_file_without_services() -> None:
    """A new installation has none yet; in any other the file was most likely cut off."""
    assert warnings(tidy(*peer_services())) == ["the file names no services: nothing is monitored."]


@pytest.mark.parametrize(
    ("url", "keys", "is_warned"),
    [
        ("tls://db:3306", {}, True),
        ("http://db:3306", {}, True),
        ("tcp://db:3306", {"send": "PING"}, True),
        ("tcp://db:3306", {}, False),
        ("tls://db:3306", {"starttls": "mysql"}, False),
        ("mysql://db", {}, False),
    ],
)
def test_another_protocol_on_the_port_of_mysql(url: str, keys: dict[str, str], is_warned: bool) -> None:
    found = warnings(tidy(service("db", service_from_url(url, options=keys).target)))
    assert ["use mysql://" in warning for warning in found] == [True] * is_warned


def test_ssh_probes_of_one_server_add_up() -> None:
    urls = {"a": "ssh://one", "b": "ssh://two", "c": "tcp://one:22"}
    services = [service(name, service_from_url(url).target, interval_s=1.0) for name, url in urls.items()]
    assert warnings(tidy(*services[:2])) == []
    (warning,) = warnings(tidy(*services))
    assert "probe SSH on one more than once a second" in warning


def test_a_service_that_follows_its_own_failover() -> None:
    """The service would recover on the secondary, unless `address` keeps it on the primary."""
    pair = service("www", Route53Target(name="www.example.com"))
    follows = HttpTarget(url="https://WWW.example.com./")
    (warning,) = warnings(tidy(pair, service("side", follows), route53=("side", "disabled")))
    assert "move back and forth" in warning
    stays = replace(follows, address=("192.0.2.10", 0))
    assert warnings(tidy(pair, service("side", stays), route53=("side",))) == []


def token(name: str, value: str) -> Token:
    """A token that allows changes."""
    return Token(name=name, scope="admin", token=Secret(value))


GOOD = "5d1c0b8e4f7a4d2e9b3a6c1f8e7d2a90"


@pytest.mark.parametrize(
    ("http", "expected"),
    [
        ({"anonymous_read": False}, "the pages cannot be read"),
        ({"anonymous_read": False, "tokens": (token("ops", GOOD),)}, ""),
        ({"user_header": "X-Remote-User"}, "does nothing without `http.trusted_proxies`"),
        ({"trusted_proxies": ("10.0.0.1/32",)}, "does nothing without `http.user_header`"),
        ({"trusted_proxies": ("10.0.0.1/32",), "user_header": "X-Remote-User"}, ""),
        ({"tokens": (token("ops", "a" * 16),)}, "http.tokens.ops is easy to guess"),
        ({"tokens": (token("ops", "watchtower-admin"),)}, "http.tokens.ops is easy to guess"),
        ({"tokens": (token("ops", "0123456789012345"),)}, "http.tokens.ops is easy to guess"),
        ({"tokens": (token("ops", "5d1c0b8e4f7a4d2e"),)}, ""),
        ({"listen_host": "0.0.0.0"}, ""),
        ({"listen_host": "0.0.0.0", "anonymous_read": True}, "on port 8080 can be read without a token"),
        ({"listen_host": "::", "anonymous_read": False, "tokens": (token("ops", GOOD),)}, ""),
        ({"tokens": (token("ops", GOOD), token("dev", GOOD))}, "dev is the same as http.tokens.ops"),
        ({"tokens": (token("ops", GOOD),), "ping_key": Secret(GOOD)}, "ops is the same as http.ping_key"),
    ],
)
def test_access_warnings(http: dict[str, Any], expected: str) -> None:
    found = warnings(tidy(service("shop"), **http))
    assert len(found) == bool(expected)
    assert expected in "".join(found)
    assert GOOD not in "".join(found)


def test_a_single_channel_gets_a_warning() -> None:
    alone = replace(tidy(service("shop")), channels=settings(channels={"chat": ""}).channels)
    (warning,) = warnings(alone)
    assert warning.startswith("notify.chat is the only channel")


@pytest.mark.parametrize(
    ("zones", "providers", "expected"),
    [
        (("x", "x", "y"), ("", "", ""), "peers a, b share the zone x"),
        (("x", "y", "z"), ("aws", "aws", "aws"), "peers a, b, c share the provider aws"),
        (("x", "y", "z"), ("aws", "hetzner", ""), ""),
        (("", "", ""), ("", "", ""), ""),
    ],
)
def test_peers_that_fail_together(zones: tuple[str, ...], providers: tuple[str, ...], expected: str) -> None:
    watched = tidy(service("shop"))
    peers = tuple(
        PeerSettings(name=name, raft_host="127.0.0.1", raft_port=1, http_url="", zone=zone, provider=provider)
        for name, zone, provider in zip("abc", zones, providers, strict=True)
    )
    found = warnings(replace(watched, cluster=replace(watched.cluster, peers=peers)))
    assert len(found) == bool(expected)
    assert expected in "".join(found)


def cluster(count: int, *witnesses: str) -> ClusterSettings:
    """A cluster of `count` peers with these witnesses."""
    made = settings(peers=tuple("abcdefg"[:count])).cluster
    return replace(made, peers=tuple(replace(peer, witness=peer.name in witnesses) for peer in made.peers))


@pytest.mark.parametrize(
    ("made", "words"),
    [
        (cluster(2), "2 peers tolerate the loss of 0, the same as 1; 3 would tolerate 1."),
        (cluster(4), "4 peers tolerate the loss of 1, the same as 3; 5 would tolerate 2."),
        (cluster(3, "c"), "2 peers probe services (c only votes in Raft): 2 must agree, so none of them may"),
        (
            cluster(5, "d", "e"),
            "3 peers probe services (d, e only votes in Raft): 2 must agree, so 1 of them may",
        ),
        (cluster(3), "another takes over within about 5 s."),
        (replace(cluster(3), timing=WAN), "within about 15 s (5 s with profile lan)."),
    ],
)
def test_cluster_notes(made: ClusterSettings, words: str) -> None:
    assert any(words in sentence for sentence in cluster_notes(made)), cluster_notes(made)


def test_no_needless_notes() -> None:
    assert cluster_notes(cluster(1)) == []
    for made in (cluster(3), cluster(5)):
        assert len(cluster_notes(made)) == 1
    assert not any("probe" in sentence for sentence in cluster_notes(cluster(4, "d")))


def test_a_sentinel_that_may_send_the_password_anywhere() -> None:

    def of(**keys: str) -> list[str]:
        return warnings(tidy(service("cache", service_from_url("redis://a", options=keys).target)))

    (warning,) = of(master="main", password="hunter2")
    assert warning.endswith("list the hosts that can become primary in `nodes:`.")
    assert of(master="main", password="hunter2", nodes="b") == of(master="main") == of(password="x") == []
