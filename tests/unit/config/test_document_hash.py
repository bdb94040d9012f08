"""The config hash: equal for files that mean the same, different for those that do not.

Peers compare nothing else to know whether they run the same config.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from support.cli.config_files import SECRET, THREE_PEERS, load_text

CHAT = "  chat: slack://${T}/#ops\n"
MAIL = '  mail: {url: "json://h", fallback: chat}\n'
SERVICES = """\
services:
  shop: {url: https://shop.example.com, interval: 10s, labels: {a: x, b: y},
         expect: [status == 200, ip exists]}
  db: tcp://db.internal:5432
"""
BASE = THREE_PEERS + "notify:\n" + CHAT + MAIL + SERVICES
REWRITTEN = """\
# The same content, formatted differently.
services:
  db: "tcp://db.internal:5432"
  shop:
    labels:
      b: 'y'
      a: x
    expect:
      - status == 200   # fine
      - ip exists
    interval: "10s"
    url: https://shop.example.com
notify:
  chat: "slack://${T}/#ops"
  mail:
    fallback: chat
    url: json://h
cluster:
  peers:
    c: {http: http://c.example.com, raft: "[2001:db8::1]:7700", provider: hetzner, zone: hel1}
    a: {http: http://10.0.1.10:8080, raft: 10.0.1.10:7700, zone: eu-west-1a}
    b: {http: http://10.0.2.10:8080/, raft: 10.0.2.10:7700, zone: eu-west-1b}
  secret: ${SECRET}
  name: prod
"""


def _hash(tmp_path: Path, text: str, *, peer: str = "a", tokens: str = "t") -> str:
    environ = {"SECRET": SECRET, "T": tokens}
    return load_text(tmp_path, text, peer=peer, environ=environ).config_hash


def test_comments_order_and_formatting_do_not_count(tmp_path: Path) -> None:
    environ = {"SECRET": SECRET, "T": "t"}
    first = load_text(tmp_path, BASE, environ=environ)
    second = load_text(tmp_path, REWRITTEN, environ=environ)
    assert first.config_hash == second.config_hash
    assert first == second


def test_neither_peer_nor_environment_counts(tmp_path: Path) -> None:
    assert _hash(tmp_path, BASE, peer="a", tokens="one") == _hash(tmp_path, BASE, peer="b", tokens="two")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("interval: 10s", "interval: 11s"),
        ("db: tcp", "db2: tcp"),
        ("[status == 200, ip exists]", "[ip exists, status == 200]"),
        ("slack://${T}/#ops", "slack://${T}/#dev"),
        ("zone: eu-west-1b", "zone: eu-west-1c"),
        (CHAT + MAIL, MAIL + CHAT),
    ],
    ids=["value", "name", "list order", "channel", "peer", "first channel"],
)
def test_every_change_of_meaning_counts(tmp_path: Path, old: str, new: str) -> None:
    assert old in BASE
    assert _hash(tmp_path, BASE.replace(old, new)) != _hash(tmp_path, BASE)


def test_the_hash_has_16_hex_digits_and_is_stable(tmp_path: Path) -> None:
    """The hash of a known file is known: releases must not change it without saying so."""
    assert load_text(tmp_path, "services: {x: 'tcp://h:1'}").config_hash == "eacbe8c1927e4308"


def test_what_may_differ_between_hosts_does_not_count(tmp_path: Path) -> None:
    environ = {"SECRET": SECRET, "T": "t"}
    plain = load_text(tmp_path, BASE, environ=environ)
    host = "http: {listen: 127.0.0.1:9090}\nstorage: {path: /srv/watchtower}\nprobe: {concurrency: 50}\n"
    hosts_own = load_text(tmp_path, BASE + host, environ=environ)
    assert hosts_own.config_hash == plain.config_hash
    assert hosts_own.section_hashes == plain.section_hashes


def test_sections_that_differ_are_known_by_their_hashes(tmp_path: Path) -> None:
    first = load_text(tmp_path, BASE, environ={"SECRET": SECRET, "T": "t"}).section_hashes
    changed = BASE.replace("interval: 10s", "interval: 11s")
    second = load_text(tmp_path, changed, environ={"SECRET": SECRET, "T": "t"}).section_hashes
    assert [name for name in first if first[name] != second[name]] == ["services"]
    third = load_text(tmp_path, BASE, environ={"SECRET": SECRET[::-1], "T": "t"}).section_hashes
    assert not set(first.values()) & set(third.values())
