"""Invalid files, each with the complete text of its error report.

`WATCHTOWER_REWRITE=1 pytest tests/unit/config/test_loader_errors.py` rewrites the texts; review the diff.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from watchtower.config.loader import load
from watchtower.errors import ConfigError

BROKEN = Path(__file__).parent / "broken"
ENVIRON = {
    "SECRET": "7c1d0a93be5f48e2a6b1c0d94e7f2a385b6c9d01e2f3a4b5",
    "TOKEN": "hunter2-token",
    "SLACK_TOKENS": "hunter2/hunter2",
    "SMTP_USER": "hunter2",
}


def _report(path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(BROKEN)
    first_line = path.read_text().partition("\n")[0]
    peer = first_line.removeprefix("# peer:").strip() if first_line.startswith("# peer:") else "a"
    with pytest.raises(ConfigError) as caught:
        load(path.name, peer=peer or None, environ=ENVIRON)
    return f"{caught.value}\n"


@pytest.mark.parametrize("path", sorted(BROKEN.glob("*.yaml")), ids=lambda path: path.stem)
def test_a_broken_file_is_answered_with_the_golden_text(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    report = _report(path, monkeypatch)
    golden = path.with_suffix(".txt")
    if os.environ.get("WATCHTOWER_REWRITE"):
        golden.write_text(report)
    assert report == golden.read_text()


@pytest.mark.parametrize("path", sorted(BROKEN.glob("*.yaml")), ids=lambda path: path.stem)
def test_a_report_shows_no_secret(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every secret in these files is `hunter2`, literally or by a variable; no report contains it."""
    report = _report(path, monkeypatch)
    assert "hunter2" not in report.lower()
    assert ENVIRON["SECRET"] not in report


def test_every_golden_text_has_its_file() -> None:
    names = {path.stem for path in BROKEN.glob("*.yaml")}
    assert {path.stem for path in BROKEN.glob("*.txt")} == names
    assert len(names) >= 20
