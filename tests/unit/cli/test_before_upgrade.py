"""What the installer checks before and after a host. With real hosts: tests/readme/test_three_hosts.py."""

from __future__ import annotations

import os
import secrets
import subprocess
from pathlib import Path
from typing import Any

import pytest
from support.repo.source import ROOT

from watchtower import __version__, installed
from watchtower.cli import before_upgrade, install
from watchtower.config.access import load_access
from watchtower.core.upgrade import PREVIOUS_RELEASE
from watchtower.install import systemd

NEW, PREVIOUS, OLD = (
    {"status": "pass", "version": version} for version in (__version__, PREVIOUS_RELEASE, "0.2.0.dev0")
)
DRAINED = PREVIOUS | {"status": "fail", "output": "draining"}
STOPPED: dict[str, str] = {}


def write_file(folder: Path, names: str) -> Path:
    """Peer w is a witness."""
    peers = "".join(
        f"    {name}: {{raft: '127.0.0.1:{7000 + at}', http: 'http://127.0.0.1:{8000 + at}', "
        f"witness: {str(name == 'w').lower()}}}\n"
        for at, name in enumerate(names)
    )
    (file := folder / "watchtower.yaml").write_text(
        f"cluster:\n  name: prod\n  secret: {secrets.token_hex()}\n  peers:\n{peers}"
    )
    return file


@pytest.mark.parametrize(
    ("peers", "code", "text"),
    [
        ({"a": PREVIOUS, "b": PREVIOUS, "c": NEW}, 0, ""),
        ({"a": OLD}, 0, ""),
        ({"a": OLD, "b": OLD}, 1, f"before {PREVIOUS_RELEASE}, and a runs 0.2.0.dev0 and b runs"),
        ({"a": STOPPED, "b": STOPPED, "c": OLD}, 1, "sudo systemctl stop watchtower"),
        ({"a": STOPPED, "b": STOPPED, "c": STOPPED}, 0, ""),
        ({"a": PREVIOUS, "b": NEW, "c": STOPPED}, 1, "would end the majority. Not ready: c (no answer)"),
        ({"a": PREVIOUS, "b": NEW, "c": DRAINED}, 1, "Not ready: c (draining)"),
        ({"a": DRAINED, "b": NEW, "c": STOPPED}, 0, ""),
        ({"a": PREVIOUS, "b": PREVIOUS}, 0, ""),
        ({"a": PREVIOUS, "b": NEW, "c": NEW, "d": STOPPED}, 1, "would end the majority"),
        ({"a": PREVIOUS, "b": NEW, "c": NEW, "d": NEW, "e": STOPPED}, 0, ""),
        ({"a": PREVIOUS, "b": PREVIOUS, "w": PREVIOUS}, 75, "The witness w must be upgraded before a"),
        ({"a": PREVIOUS, "b": PREVIOUS, "w": NEW}, 0, ""),
        ({"a": STOPPED, "b": PREVIOUS, "w": PREVIOUS}, 0, ""),
        ({"w": PREVIOUS, "a": PREVIOUS, "b": PREVIOUS}, 0, ""),
    ],
)
def test_whether_the_first_peer_may_be_upgraded(
    *,
    peers: dict[str, dict[str, str]],
    code: int,
    text: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    me = next(iter(peers))
    (variables := tmp_path / "watchtower.env").write_text(f"WATCHTOWER_PEER={me}\n")
    answers = {name: doc and doc | {"serviceId": name} for name, doc in peers.items()}
    monkeypatch.setattr(installed, "CONFIG", write_file(tmp_path, "".join(peers)))
    monkeypatch.setattr(installed, "VARIABLES", variables)
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    monkeypatch.setattr(before_upgrade, "SETTLE_S", 0.0)
    monkeypatch.setattr(before_upgrade, "readiness", lambda _, other: answers[other or me])
    assert before_upgrade.main() == code
    printed = capsys.readouterr().err
    assert (text in printed, bool(printed)) == (True, bool(code))


@pytest.mark.parametrize(("limit_s", "why"), [(60.0, ""), (-1.0, "not yet")])
def test_install_waits_for_the_votes_but_not_for_ever(
    limit_s: float, why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = [{"status": "fail", "output": "not yet"}, NEW]

    def readiness(_: object, *, voted: bool) -> dict[str, Any]:
        assert voted
        return answers.pop(0)

    monkeypatch.setattr(install, "readiness", readiness)
    monkeypatch.setattr(install, "VOTE_WITHIN_S", limit_s)
    assert install._wait_for_votes(load_access(write_file(tmp_path, "abc"), {}, "")) == why
    assert len(answers) == bool(why)


SSH = f"""#!/bin/sh
[ "$1" = -n ] || exec cat >/dev/null
[ "$2" != broken ] || exit 1
[ "$2" = w ] || grep -q w upgraded || exit {before_upgrade.EXIT_LATER}
printf %s "$2" >>upgraded
"""


@pytest.mark.parametrize(
    ("hosts", "upgraded", "error"),
    [
        ("w a b", "wab", ""),
        ("a b w", "wab", ""),
        ("a b", "", "Add the host of the witness to --hosts. Nothing was done on: a b\n"),
        ("a w broken b", "w", "The installation on broken has not succeeded. Nothing was done on: b a\n"),
    ],
)
def test_the_installer_returns_to_a_host_that_waits_for_a_witness(
    hosts: str, upgraded: str, error: str, tmp_path: Path
) -> None:
    for name in ("upgraded", "new.whl"):
        (tmp_path / name).touch()
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    done = subprocess.run(
        ["sh", ROOT / "deploy/install.sh", "new.whl", "--hosts", *hosts.split()],
        cwd=tmp_path,
        env=os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (bool(error), error)
    assert (tmp_path / "upgraded").read_text() == upgraded
