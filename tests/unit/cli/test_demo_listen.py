"""`watchtower demo --listen`, which the image sets by its variable."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.cli.commands import watchtower

from watchtower.cli.demo import demo


@pytest.mark.parametrize("text", ["8080", "localhost:80", "127.0.0.1:", "127.0.0.1:65536", "[::1]:80"])
def test_a_wrong_address_is_refused(text: str) -> None:
    result = CliRunner().invoke(demo, ["--listen", text])
    assert result.exit_code == 2
    assert "as in 0.0.0.0:8080" in result.output


@pytest.mark.slow
def test_the_variable_is_for_the_start_only(tmp_path: Path) -> None:
    """The demo tries that very address, and `demo break` does not take it for a misplaced option."""
    with socket.create_server(("127.0.0.2", 0)) as taken:
        environ = {"WATCHTOWER_DEMO_LISTEN": f"127.0.0.2:{taken.getsockname()[1]}", "TMPDIR": str(tmp_path)}
        assert "choose another --listen" in watchtower("demo", cwd=tmp_path, **environ).stderr
    assert "no demo is running" in watchtower("demo", "break", "redis", cwd=tmp_path, **environ).stderr
