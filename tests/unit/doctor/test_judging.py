"""From what the peers have answered to the lines of `watchtower doctor`."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Any

import pytest
from msgspec.structs import replace

from watchtower.core.diagnostics.doctor import HIDDEN_NAME, Kind, PeerReport, SlackSocket, Tried, Visit, Why
from watchtower.core.probing.local_problems import Cause
from watchtower.doctor.evidence import HERE, Evidence, Status
from watchtower.doctor.judging import judge

Changes = dict[str, Any]


TEXTS = {
    "": "",
    Why.REFUSED: "connection refused",
    Why.TIMEOUT: "timeout",
    Why.SILENT: "it accepts the connection and does not answer",
    Why.STRANGER: "another program or peer answers there",
    Why.SECRET: "another cluster secret or cluster name",
    Why.NO_NAME: "the name does not resolve",
    Why.RESOLVER: "the resolver fails or does not answer",
    Why.SLOW: "slow",
    Why.CERTIFICATE: "the certificate is not trusted",
}
"""As a peer of 0.20.0 words them."""


def port(peer: str, why: str, kind: Kind = Kind.RAFT) -> Tried:
    """A test of a port of `peer`."""
    address = f"host-{peer}:{7700 if kind is Kind.RAFT else 8080}"
    return Tried("", not why, "", kind, peer, TEXTS[why], address, "10.0.2.10", code=why)


def ports(peer: str, why: str) -> tuple[Tried, ...]:
    """Of both its ports."""
    return port(peer, why), port(peer, why, Kind.HTTP)


def name(host: str, why: str = "") -> Tried:
    """A lookup."""
    return Tried("", not why, "", Kind.NAME, host, TEXTS[why], took_s=2.0 * (why == Why.SLOW), code=why)


def chat(why: str = "") -> Tried:
    """A connection to the channel."""
    return Tried("", not why or None, "", Kind.CHANNEL, "chat", TEXTS[why], code=why)


def socket(**state: Any) -> Changes:
    """A connection for the channel's buttons."""
    return {"slack_sockets": (SlackSocket(channel="chat", **state),)}


def visit(peer: str, changes: Changes | str) -> Visit:
    """A healthy peer but for `changes` of its report and of the visit, or why it does not answer."""
    if isinstance(changes, str):
        return Visit(peer=peer, url=f"http://host-{peer}:8080", trouble=TEXTS[changes], code=changes)
    links = {other: True for other in "abc" if other != peer}
    fields = {"version": "1.0", "is_examined": True, "running_s": 600.0, "has_quorum": True, "links": links}
    fields |= {"tests": (chat(),), "offset_s": 0.0, "error_s": 0.002, "code": "", **changes}
    own = {key: fields.pop(key) for key in ("offset_s", "error_s", "code")}
    return Visit(peer=peer, url="", report=PeerReport(peer=peer, **fields), trouble=TEXTS[own["code"]], **own)


def lines(changes: dict[str, Changes | str], full: dict[str, str] | None = None) -> list[str]:
    """What is printed. A key of `changes` names one peer or several."""
    by_peer = {peer: one for peers, one in changes.items() for peer in peers}
    found = judge(Evidence({HERE: [visit(peer, by_peer.get(peer, {})) for peer in "abc"]}, full))
    assert all(bool(one.next_step) == (one.status is not Status.OK) for one in found)
    return [f"{one.status} {one.text}. {one.next_step}".strip() for one in found]


ALONE = {"has_quorum": False, "unready": "no majority", "links": {}}
SHOWN = {"is_examined": False, "running_s": None, "tests": ()}
FOUNDED = {"founded_wall": 1.0, "members": ("a", "b", "c")}
RESTORED = {"founded_wall": 2.0, "members": ("c",)}
NO_HTTP = {"tests": (port("c", Why.REFUSED, Kind.HTTP),)}
CASES: list[tuple[dict[str, Changes | str], str]] = [
    (
        {"ab": socket(), "c": socket(trouble="HTTP 403")},
        "warn c has no Socket Mode connection* (HTTP 403); clicks go to a and b. *WebSockets*",
    ),
    (
        {"abc": socket(trouble="Slack says link_disabled", slack_error="link_disabled")},
        "warn *buttons do not work. Turn on Socket Mode*",
    ),
    ({"abc": socket(trouble="no", slack_error="invalid_auth")}, "warn *buttons do not work. *`app_token`*"),
    ({"a": {"unacknowledged": {"duty": "HTTP 403"}}}, "warn a cannot acknowledge a page*duty (HTTP 403)*"),
    ({"ab": socket(surplus=3)}, "warn *more connections than this cluster makes*an app of its own*"),
    ({"abc": Why.REFUSED}, "fail a, b and c do not answer at * (connection refused). Install or start*"),
    ({"abc": Why.TIMEOUT}, "fail a, b and c do not answer at * (timeout). *sudo watchtower doctor*"),
    (
        {
            "a": ALONE
            | {
                "links": {"b": False, "c": False},
                "tests": ports("b", Why.TIMEOUT) + ports("c", Why.TIMEOUT),
                "unhealthy": "it reaches no address of cluster.reference",
                "unhealthy_cause": Cause.NETWORK,
            },
            "bc": Why.TIMEOUT,
        },
        "fail b and c do not answer at host-b:7700 and host-c:7700 *. No peer that answers has a majority.",
    ),
    (
        {"ab": {"links": {"c": False}, "tests": ports("c", Why.REFUSED)}, "c": Why.TIMEOUT},
        "fail c does not answer at host-c:7700 (connection refused). *",
    ),
    (
        {"b": {"tests": (port("c", Why.TIMEOUT),)}},
        "fail b cannot reach c at host-c:7700 (timeout). Allow that port from 10.0.2.10.",
    ),
    (
        {"ab": {"tests": (port("c", Why.REFUSED, Kind.HTTP),)}, "c": {"listens_on_loopback": True}},
        "fail a and b cannot reach c at host-c:8080 *. Set http.listen of c *",
    ),
    (
        {
            "ab": {"tests": ports("c", Why.TIMEOUT)},
            "c": ALONE | {"tests": ports("a", Why.TIMEOUT) + ports("b", Why.TIMEOUT)},
        },
        "fail c cannot reach a and b, and vice versa *",
    ),
    (
        {"a": {"tests": (*ports("c", Why.NO_NAME), name("host-c", Why.NO_NAME))}},
        "fail a cannot reach c *(the name does not resolve). Check that address*",
    ),
    ({"a": {"tests": (port("c", Why.STRANGER),)}}, "fail a cannot reach c *another program or peer*"),
    ({"a": {"tests": (port("c", Why.SILENT),)}}, ""),
    ({"ab": NO_HTTP, "c": {"listens": {"http": "0.0.0.0:8083"}}}, "fail *on 0.0.0.0:8083: *http.listen*"),
    ({"ab": NO_HTTP, "c": {"listens": {"http": "127.0.0.1:8080"}}}, "fail *on 127.0.0.1:8080: *http.listen*"),
    ({"ab": NO_HTTP, "c": {"listens": {"http": "0.0.0.0:8080"}}}, "fail *refused). Allow that port *"),
    ({"ab": NO_HTTP}, "fail *Check that c listens there: see its http.listen. Allow that port *"),
    (
        {"a": NO_HTTP, "b": {"tests": ports("c", "")}, "c": {"listens": {"http": "127.0.0.1:9"}}},
        "fail a *refused). Allow that port *",
    ),
    (
        {"ab": {"tests": (port("c", Why.TIMEOUT),)}, "c": {"listens": {"raft": "host-c:7701"}}},
        "fail *c listens on host-c:7701: correct its own raft address *",
    ),
    ({"ab": FOUNDED, "c": RESTORED}, "fail the peers belong to 2 different clusters: a and b; c. *"),
    ({"ab": FOUNDED, "c": {"members": ("c",)}}, "fail the peers belong to 2 different clusters: *"),
    ({"ab": FOUNDED, "c": RESTORED | ALONE}, "fail the peers belong to 2 different clusters: *"),
    ({"ab": FOUNDED, "c": RESTORED | ALONE | {"running_s": 5.0}}, "warn c has just started*"),
    ({"ab": FOUNDED, "c": ALONE}, "warn c is not ready*"),
    ({"ab": {"members": ("a", "b")}, "c": FOUNDED}, ""),
    (
        {"b": {"changed_secrets": ("notify.chat (chat)",)}},
        "warn on b, *notify.chat*not in force. Run *apply*",
    ),
    ({"b": {"changed_secrets": ("cluster.secret (key)",)}}, "warn on b, *after a restart."),
    ({"a": {"tests": ports("c", Why.REFUSED)}, "c": {"running_s": 0.5}}, ""),
    (
        {
            "ab": SHOWN | {"code": Why.SECRET},
            "c": ALONE | {"tests": (port("a", Why.SECRET), port("b", Why.SECRET))},
        },
        "fail c has a different cluster secret or cluster name from a and b. *",
    ),
    ({"abc": SHOWN | {"code": Why.SECRET}}, "warn the local file has a different cluster secret *"),
    ({"c": Why.TIMEOUT}, "warn nothing was tested from c (timeout). *"),
    ({"c": {"version": "0.9"}}, "warn mixed versions: a and b run 1.0; c runs 0.9. *"),
    ({"c": {"offset_s": 3.0}}, "warn the clock of c is 3 s ahead of a and b. *"),
    ({"c": {"offset_s": 3.0, "error_s": 3.0}}, ""),
    (
        {
            "c": {
                "offset_s": -86_400.0,
                "tests": (chat(Why.CERTIFICATE),),
                "unhealthy": "its wall clock was stepped",
                "unhealthy_cause": Cause.CLOCK,
            }
        },
        "fail the clock of c is 1 d behind a and b. *",
    ),
    ({"ab": {"offset_s": 60.0}}, "fail the clock of c is 1 min behind a and b. *"),
    ({"abc": {"offset_s": 60.0}}, "warn the clock of this machine is 1 min behind a, b and c. *"),
    ({"b": ALONE | {"disk_error": "no space left on device"}}, "fail the disk of b is full. *"),
    (
        {"b": {"disk_error": "read-only\x1b\n file system"}},
        "fail *cannot be written (read-only file system)*",
    ),
    ({"b": {"free_bytes": 50 << 20}}, "warn the disk of b is nearly full: 50 MiB are free. *"),
    ({"b": {"sync_s": 0.7}}, "warn the disk of b is slow: a sync takes 0.7 s. *"),
    ({"abc": ALONE, "b": ALONE | {"sync_s": 3.0}}, "fail the disk of b is slow*There is no majority now."),
    ({"c": {"tests": (name("shop", Why.SLOW),)}}, "warn the resolver of c is slow: a lookup takes 2.0 s. *"),
    (
        {
            "c": ALONE
            | {"tests": (name("host-a", Why.RESOLVER), *ports("a", Why.RESOLVER), chat(Why.RESOLVER))}
        },
        "fail the resolver of c is very slow or fails. *",
    ),
    ({"abc": {"tests": (name("shop", Why.SLOW), name("blog"))}}, "warn *a, b and c is slow for shop. *"),
    ({"c": {"tests": (name("shop", Why.NO_NAME),)}}, "warn the resolver of c has no address for shop. *"),
    (
        {"c": {"tests": (chat(Why.NO_NAME), name(HIDDEN_NAME, Why.NO_NAME))}},
        "warn c cannot connect to the channel chat; a and b can. *",
    ),
    (
        {"abc": {"tests": (chat(Why.CERTIFICATE),)}},
        "fail a, b and c cannot connect *certificate authorities*",
    ),
    ({"abc": {"rejections": {"chat": "HTTP 404"}}}, "fail the channel chat rejects all messages (HTTP 404)*"),
    (
        {"a": {"config_hash": "x", "sections": {"notify": "1"}}},
        "warn a has a different * b and c, in notify. *",
    ),
    ({"abc": ALONE | {"running_s": 2.0}}, "warn a, b and c have just started*"),
    ({"abc": ALONE}, "fail a, b and c are not ready: no majority. *"),
    ({"a": {"is_drained": True, "unready": "drained"}}, "warn a is drained. *"),
    ({"ab": {"namesakes": {"c": "10.0.0.9"}}}, "fail two peers run under the name c, *"),
]


@pytest.mark.parametrize(("changes", "wanted"), CASES, ids=[wanted[:50] for _, wanted in CASES])
def test_one_cause_has_one_line(changes: dict[str, Changes | str], wanted: str) -> None:
    troubles = [line for line in lines(changes) if not line.startswith("ok ")]
    assert len(troubles) == bool(wanted), troubles
    assert fnmatchcase("".join(troubles), wanted), troubles


@pytest.mark.parametrize("change", [{"trouble": "other words"}, {"code": ""}], ids=["reworded", "0.20.0"])
@pytest.mark.parametrize("changes", [one for one, _ in CASES], ids=[wanted[:50] for _, wanted in CASES])
def test_a_finding_needs_either_the_code_or_the_words_of_0_20(changes, change: dict[str, str]) -> None:
    def changed(one: Any) -> Any:
        if report := getattr(one, "report", None):
            one = replace(one, report=replace(report, tests=tuple(map(changed, report.tests))))
        return replace(one, **change) if one.code else one

    def findings(visits: list[Visit]) -> list[object]:
        found = judge(Evidence({HERE: visits}))
        return [(one.status, one.check, one.peers, one.next_step.partition("(")[0]) for one in found]

    by_peer = {peer: one for peers, one in changes.items() for peer in peers}
    visits = [visit(peer, by_peer.get(peer, {})) for peer in "abc"]
    assert findings([*map(changed, visits)]) == findings(visits)


@pytest.mark.parametrize(
    ("changes", "wanted"),
    [
        ({"c": {"offset_s": 0.04}}, "ok 3 of 3 peers, one version, clocks within 40 ms."),
        ({"c": {"offset_s": 9.0, "version": "0.9"}}, "ok 3 of 3 peers."),
        ({"c": Why.TIMEOUT}, "ok 3 of 3 peers."),
        (
            {"ab": {"links": {"c": False}}, "c": Why.REFUSED},
            "ok 2 of 3 peers have a majority, one version, clocks within 2 ms.",
        ),
    ],
)
def test_the_first_line_claims_only_what_is_known(changes: dict[str, Changes | str], wanted: str) -> None:
    assert lines(changes)[0] == wanted


def test_a_disk_is_blamed_for_the_majority_only_if_it_can_be_the_cause() -> None:
    """A closed port explains it better than a slow disk, and one that is nearly full explains nothing."""
    closed = lines({"abc": ALONE, "b": ALONE | {"sync_s": 0.4, "tests": (port("a", Why.TIMEOUT),)}})
    assert closed[2].startswith("warn the disk of b is slow")
    nearly_full = lines({"abc": ALONE, "b": ALONE | {"free_bytes": 50 << 20}})
    assert nearly_full[1].startswith("fail a, b and c are not ready")


def test_a_full_disk_here_is_named_before_a_peer_has_its_folder() -> None:
    full = {HERE: "/var/lib/watchtower"}
    assert lines({"abc": Why.REFUSED}, full)[0].startswith("fail the disk of this machine is full")
    assert lines({}, full) == lines({})


def test_a_rough_reading_from_here_does_not_widen_the_spread_of_the_clocks() -> None:
    """With only a token, this machine has just the Date header."""
    visits = {HERE: [visit("a", {"error_s": 0.5})], "a": [visit("b", {"offset_s": 0.04}), visit("c", {})]}
    assert judge(Evidence(visits))[0].text.endswith("clocks within 40 ms")
