"""`confirm.peers` as people write it."""

from __future__ import annotations

import json
import re

import pytest
from support.cli.commands import in_process, refusing_address
from support.cli.config_files import SECRET, load_text

from watchtower.errors import ConfigError

CLUSTER = """\
cluster:
  name: prod
  secret: ${SECRET}
  peers:
    a: {raft: 10.0.0.1:7700, http: http://10.0.0.1:8080, zone: east}
    b: {raft: 10.0.0.2:7700, http: http://10.0.0.2:8080, zone: east}
    c: {raft: 10.0.0.3:7700, http: http://10.0.0.3:8080, zone: "${ZONE}"}
    d: {raft: 10.0.0.4:7700, http: http://10.0.0.4:8080, zone: 7}
    w: {raft: 10.0.0.5:7700, http: http://10.0.0.5:8080, zone: far, witness: true}
"""


def loaded(tmp_path, peers, *, default="all", zone="west", cluster=CLUSTER):
    confirm = f"peers: {peers}" if peers else "failures: 3"
    text = f"defaults: {{confirm: {{peers: {default}}}}}\n"
    text += f"services:\n  wiki: {{url: http://wiki.internal, confirm: {{{confirm}}}}}\n"
    return load_text(tmp_path, cluster + text, environ={"SECRET": SECRET, "ZONE": zone})


@pytest.mark.parametrize(
    ("peers", "default", "voters"),
    [
        ("[b, a]", "all", "ab"),
        ("east", "1", "ab"),
        ("[east, a, west]", "all", "abc"),
        ("[7]", "all", "d"),
        ("", "[c]", "c"),
        ("all", "[c]", "abcd"),
        ("4", "all", "abcd"),
        ("9", "all", "abcd"),
    ],
)
def test_voters(tmp_path, peers, default, voters) -> None:
    settings = loaded(tmp_path, peers, default=default)
    assert settings.services["wiki"].voters == tuple(voters)
    assert [peer for peer in "abcdw" if settings.services["wiki"].allows(peer)] == list(voters)
    assert settings.services["peer/a"].voters == tuple("bcd")


def test_a_number_takes_one_peer_of_each_zone_and_no_witness(tmp_path) -> None:
    wiki = loaded(tmp_path, "", default="3").services["wiki"]
    assert wiki.voters in (tuple("acd"), tuple("bcd"))
    assert [peer for peer in "abcdw" if wiki.allows(peer)] == list("abcd")


@pytest.mark.parametrize(
    ("peers", "zone", "error"),
    [
        ("[a, eats]", "west", "did you mean `east`"),
        ("eats", "west", "no peer or zone has this name"),
        ("'a, b'", "west", "as a list"),
        ("[w]", "west", "a witness probes no services"),
        ("[far]", "west", "a witness probes no services"),
        ("[a]", "a", "name of a peer and of another peer's zone"),
        ("0", "west", "out of range"),
        ("10", "west", "out of range"),
        ("2.5", "west", "whole number"),
        ("[]", "west", "empty|at least"),
        ("{a: b}", "west", "expected a list"),
    ],
)
def test_errors(tmp_path, peers, zone, error) -> None:
    with pytest.raises(ConfigError, match=error) as raised:
        loaded(tmp_path, peers, zone=zone)
    assert "services.wiki.confirm.peers" in str(raised.value)


def test_a_single_peer_takes_a_number_but_no_names(tmp_path) -> None:
    assert loaded(tmp_path, "3", cluster="").services["wiki"].voters == ("a",)
    with pytest.raises(ConfigError, match="no peers to choose from"):
        loaded(tmp_path, "[b]", cluster="")


@pytest.mark.parametrize(("peers", "hashes"), [("all", 1), ("2", 2), ("east", 2)])
def test_hosts_that_would_place_differently_run_different_configurations(tmp_path, peers, hashes) -> None:
    assert len({loaded(tmp_path, peers, zone=zone).config_hash for zone in ("east", "west")}) == hashes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("peers", "voters", "summaries"),
    [
        ("east", "ab", ["wiki is probed from one zone only (east)"]),
        ("c", "c", ["wiki is probed from one peer only (c)"]),
        ("[a, c]", "ac", []),
    ],
)
def test_check_and_audit_know_who_probes(tmp_path, peers, voters, summaries) -> None:
    # The audit asks the peers.
    loaded(tmp_path, peers, cluster=re.sub(r"10.0.0.(\d):8080", rf"{refusing_address()}/\1", CLUSTER))
    check, audit = (
        json.loads(in_process(command, "--json", cwd=tmp_path, SECRET=SECRET, ZONE="west").stdout)
        for command in ("check", "audit")
    )
    assert check["services"][0]["peers"] == list(voters)
    assert [one["summary"] for one in audit["findings"] if one["rule"].startswith("probed-")] == summaries
