"""What the peers report about their nameservers and proxies, and what the audit makes of it."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.core.builders import settings

from watchtower.audit import render
from watchtower.audit.findings import Finding, Gap
from watchtower.audit.monitoring import shared_uplinks
from watchtower.audit.report import report_of
from watchtower.core.diagnostics.uplinks import Uplinks
from watchtower.core.model import Severity
from watchtower.outbound.uplinks import read_uplinks

ONE, TWO, THREE, PROXY = "192.0.2.1", "192.0.2.2", "192.0.2.3", "proxy.example:3128"


@pytest.mark.parametrize(
    ("nameservers", "proxies", "expected"),
    [
        ([ONE] * 3, "", [f"info: all three peers use the nameserver {ONE}"]),
        ([ONE, ONE, TWO], "", [f"info: 2 of 3 peers use the nameserver {ONE}"]),
        ([f"{ONE} {TWO}"] * 3, "", [f"info: all three peers use the nameservers {ONE}, {TWO}"]),
        ([ONE, TWO, THREE], "", []),
        (
            ["127.0.0.53", "127.0.0.53", "fe80::1%eth0"],
            "",
            ["peers that use a resolver on their own host: a, b, c"],
        ),
        ([ONE, TWO], "", ["peers that have not reported their nameservers and proxies: c"]),
        ([], "", []),
        ([ONE, TWO, THREE], f"{PROXY} " * 3, [f"info: all three peers send through the proxy {PROXY}"]),
        ([ONE, TWO, THREE], f"{PROXY} " * 2, [f"info: 2 of 3 peers send through the proxy {PROXY}"]),
        ([ONE, TWO, THREE], "localhost:3128 " * 3, []),
        ([ONE, TWO, THREE], "[::1] " * 3, []),
    ],
)
def test_shared_nameservers_and_proxies(nameservers: list[str], proxies: str, expected: list[str]) -> None:
    """Sharing is a note, which does not change the exit code. A local address is never shared."""
    reported = {
        "abc"[at]: Uplinks(nameservers=tuple(own.split()), proxies=tuple(proxies.split()[at : at + 1]))
        for at, own in enumerate(nameservers)
    }
    outcomes = list(shared_uplinks(settings().cluster, reported))
    findings = [f"{one.severity}: {one.summary}" for one in outcomes if isinstance(one, Finding)]
    assert findings + [one.reason for one in outcomes if isinstance(one, Gap)] == expected


def test_what_is_shared_is_shown_among_many_notes_and_fails_nothing() -> None:
    """The text shortens the notes."""
    notes = [Finding(rule="x", subject="a", summary="", fix="", severity=Severity.INFO, degraded=("b",))] * 20
    shared = shared_uplinks(
        settings().cluster, dict.fromkeys("abc", Uplinks(nameservers=(ONE,), proxies=(PROXY,)))
    )
    report = report_of([*notes, *shared], (), 1.0)
    shown = "\n".join(render.text(report, is_aligned=True, is_complete=False))
    assert (report.result, ONE in shown, PROXY in shown) == ("clean", True, True)
    assert report.checklist == report_of(notes, (), 1.0).checklist


def test_a_peer_reports_valid_nameservers_and_no_login(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One bad line does not hide the others."""
    file = tmp_path / "resolv.conf"
    file.write_bytes(
        b"# \xff\n\nnameserver\nnameserver localhost\nnameserver 192.0.2.1 # x\nnameserver fe80::1%eth0"
    )
    for name in ("http_proxy", "https_proxy"):
        monkeypatch.setenv(name, f"http://jane:pass/w@rd@{PROXY}/")
    monkeypatch.setenv("no_proxy", "localhost")
    assert read_uplinks(file) == Uplinks(nameservers=(ONE, "fe80::1%eth0"), proxies=(PROXY,))
