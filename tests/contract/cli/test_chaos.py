"""`watchtower chaos` while no peer answers: nothing is touched, and the exit code never means "failed"."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from support.cli.commands import refusing_address

from watchtower.cli.main import main

FILE = """
services:
  redis: redis://{address}
  login: {{url: 'http://{address}/', needs: redis}}
chaos:
  redis-down:
    action: touch {folder}/fault
    restore: rm -f {folder}/fault
    expect: [login is up, 1 alert about redis]
"""


def _chaos(folder: Path, *arguments: str, text: str = FILE) -> Result:
    file, address = folder / "watchtower.yaml", refusing_address()
    file.write_text(text.format(folder=folder, address=address))
    result = CliRunner().invoke(main, ["chaos", *arguments, "--config", str(file), "--url", address])
    assert list(folder.iterdir()) == [file]
    return result


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        (["run", "redis-dwn"], 2, "redis-down"),
        (["run", "redis-down", "--force", " "], 2, "--force needs a reason"),
        (["run", "redis-down", "--force", "--yes"], 2, "--force needs a reason"),
        (["run", "redis-down", "--target", "b"], 2, "only for built-in"),
        (["run", "redis-down", "--report", "/nonexistent/report.md"], 2, "cannot write"),
        (["run", "redis-down", "--force", "game day"], 3, "REFUSED: no peer answers"),
        (["run", "kill-alerter", "--yes"], 3, "Nothing was touched."),
        (["plan", "redis-down"], 0, "login DOWN"),
    ],
)
def test_exit_codes(tmp_path: Path, arguments: list[str], code: int, text: str) -> None:
    """Not even force starts a run that no ledger has recorded."""
    result = _chaos(tmp_path, *arguments)
    assert result.exit_code == code, result.output
    assert text in result.output


def test_an_invalid_file_is_a_usage_error(tmp_path: Path) -> None:
    """The usual exit code 1 would mean that the experiment has failed."""
    assert _chaos(tmp_path, "run", "redis-down", text="chaos: [").exit_code == 2


def test_a_refusal_is_json_too(tmp_path: Path) -> None:
    """A script reads one document either way."""
    assert json.loads(_chaos(tmp_path, "run", "redis-down", "--json").stdout)["outcome"] == "refused"
