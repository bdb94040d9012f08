"""Mistakes on the command line of `watchtower service` are found before a peer is asked."""

from __future__ import annotations

import shlex
import subprocess
import sys

import pytest
from click.testing import CliRunner
from support.cli.commands import refusing_address

from watchtower.cli.main import main


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("add shop", "--url is the address of a peer"),
        ("change shop", "say what to change"),
        ("remove ../revisions", "names match"),
        ("add https://u:hunter2@shop.example.com", "names match"),
        ("change shop --set hunter2", "KEY=VALUE"),
        ("change shop --set password=", "password is empty"),
        ("change shop --set password=[hunter2", "must be YAML"),
        ("change shop --set labels=a --set labels.team=b", "given twice"),
        ("change shop --interval 5s --unset interval", "given twice"),
        ("remove shop --if-match ''", "give the ETag"),
    ],
)
def test_usage_errors(line: str, reason: str) -> None:
    result = CliRunner().invoke(main, ["service", *shlex.split(line), "--url", refusing_address()])
    assert result.exit_code == 2
    assert reason in result.output
    assert "hunter2" not in result.output


def test_the_command_starts_without_the_loader() -> None:
    program = "import sys, watchtower.cli.revisions_service; print(*sys.modules)"
    assert "watchtower.config" not in subprocess.check_output([sys.executable, "-c", program], text=True)
