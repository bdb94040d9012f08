"""UDP probes against a real Knot, and against servers that lose, delay or misdirect their answers."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from support.ports import free_port
from support.probes.namespaces import run_in_namespace
from support.probes.probing import probe_url
from support.servers.daemons import SOA_QUERY, SOA_ZONE, knotd, stopped
from support.servers.udp import server

from watchtower.config.loader import service_from_url
from watchtower.core.model import Result
from watchtower.errors import ConfigError
from watchtower.probes.kinds import udp

CLOSED = "reachable == false"
UNKNOWN = "cannot tell whether it is reachable"


def check(result: Result, opinion: str, pattern: str) -> None:
    assert result.opinion == opinion, result.text
    assert re.fullmatch(pattern, result.text), result.text


def test_knot_answers_hangs_and_stops(tmp_path: Path) -> None:
    with knotd(tmp_path, {"shop": SOA_ZONE}) as (address, process):
        url = f"udp://{address}"
        check(
            probe_url(url, send=SOA_QUERY, expect="hex ~ ^abcd8400"), "up", r"\d+ bytes of binary data in .*"
        )
        refused = probe_url(url, send=SOA_QUERY.replace("shop", "chop"), expect="hex ~ ^abcd8400")
        check(refused, "down", 'hex is "abcd8005.*')
        check(probe_url(url, send=SOA_QUERY, expect=CLOSED), "down", "reachable, but must not be: .*")
        with stopped(process.pid):
            silent = probe_url(url, send=SOA_QUERY, timeout="0.5s")
            check(silent, "down", "timeout after 0.5 s while waiting for the answer")
            silent = probe_url(url, send=SOA_QUERY, timeout="0.5s", expect=CLOSED)
            check(silent, "unknown", f"{UNKNOWN}: an open port may be silent too; .*")
    check(probe_url(url, send=SOA_QUERY), "down", f"connection refused by {address}")
    check(probe_url(url, send=SOA_QUERY, expect=CLOSED), "up", "not reachable, as expected: .*")


@pytest.mark.parametrize("is_linux", [True, False])
def test_an_answer_and_a_closed_port(monkeypatch: pytest.MonkeyPatch, *, is_linux: bool) -> None:
    monkeypatch.setattr(udp, "_IS_LINUX", is_linux)
    with server(lambda data: b"pong\n" if data == b"\xff\0\xc3\xa4\r\n" else None) as url:
        check(probe_url(url, send=r"\xFF\0ä\r\n", expect="banner == pong"), "up", '"pong" in .*')
    assert probe_url(f"udp://127.0.0.1:{free_port()}", send="x").kind == "refused"


def test_empty_and_large_answers() -> None:
    with server(lambda _: b"") as url:
        check(probe_url(url, send="x"), "up", "empty answer in .*")
        check(probe_url(url, send="x", expect="banner contains ok"), "down", "banner is .*")
    with server(lambda _: b"a" * 65_000 + b"end") as url:
        check(probe_url(url, send="x", expect="banner ~ end$"), "up", ".*")


def test_a_lost_datagram_is_sent_again() -> None:
    answers = iter([None, b"ok"])
    with server(lambda _: next(answers, None)) as url:
        check(probe_url(url, send="x", timeout="2s"), "up", '"ok" in .*, sent 2 times')


def test_a_silent_server_gets_few_datagrams() -> None:
    received: list[bytes] = []
    with server(received.append) as url:
        assert probe_url(url, send="x", timeout="1s").kind == "timeout"
    assert 1 < len(received) <= 3


@pytest.mark.parametrize("sender", ["127.0.0.1", "127.0.0.2"])
def test_an_answer_from_elsewhere_does_not_count(sender: str) -> None:
    with server(lambda _: b"ok", sender=sender) as url:
        text = rf"no answer from {url.removeprefix('udp://')}; one from {sender}:\d+ does not count"
        check(probe_url(url, send="x", timeout="1s"), "down", text)
        assert probe_url(url, send="x", timeout="0.5s", expect=CLOSED).opinion == "unknown"


def test_an_echoed_secret_is_masked() -> None:
    with server(lambda data: b"reply " + data[2:-1]) as url:
        for expect in ("banner exists", "banner == no", "hex == 00"):
            shown = repr(probe_url(url, send=r"\x04\x09community\xa0", expect=expect))
            assert "community" not in shown
            assert b"commun".hex() not in shown


@pytest.mark.parametrize(
    ("url", "error"), [("udp://ntp:123", "`send`"), ("udp://ntp", "the port is missing")]
)
def test_refused_configurations(url: str, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        service_from_url(url)


def test_in_a_namespace(tmp_path: Path) -> None:
    """With its own /etc/hosts, routes and range of ports."""
    run_in_namespace(__file__, "in_a_namespace", tmp_path)


def in_a_namespace() -> None:
    several_addresses()
    no_route()
    own_port()


def several_addresses() -> None:
    url = "udp://game.test:99"
    Path("hosts").write_text("::1 game.test\n127.0.0.1 game.test\n")
    check(probe_url(url, send="x"), "down", r"connection refused by \[::1\]:99, 127.0.0.1:99")
    for answering, other in (("127.0.0.1", "::1"), ("::1", "127.0.0.1")):
        with server(lambda _: b"ok", answering, 99):
            assert probe_url(url, send="x").facts["ip"] == answering
            with server(lambda _: None, other, 99):
                result = probe_url(url, send="x")
                assert (result.opinion, result.facts["ip"]) == ("up", answering), result
    with server(lambda _: None, "127.0.0.1", 99):
        text = r"timeout after 1.0 s .* \(127.0.0.1:99\); connection refused by \[::1\]:99"
        check(probe_url(url, send="x", timeout="1s"), "down", text)
        assert probe_url(url, send="x", timeout="1s", expect=CLOSED).opinion == "unknown"


def no_route() -> None:
    Path("hosts").write_text("2001:db8::5 game.test\n127.0.0.1 game.test\n")
    text = r"connection refused by 127.0.0.1:99; not tried: 2001:db8::5 \(no route\)"
    check(probe_url("udp://game.test:99", send="x"), "down", text)
    check(probe_url("udp://192.0.2.5:99", send="x"), "down", "network is unreachable")
    assert probe_url("udp://192.0.2.5:99", send="x", expect=CLOSED).opinion == "unknown"


def own_port() -> None:
    """The probe must not take its own datagram for an answer, nor a lack of ports for an outage."""
    Path("/proc/sys/net/ipv4/ip_local_port_range").write_text("40000 40000")
    check(probe_url("udp://127.0.0.1:40000", send="x"), "unknown", "this peer has no free local port")
    with server(lambda _: None, port=40_000):
        check(probe_url("udp://127.0.0.1:99", send="x"), "unknown", "this peer has no free local port")
