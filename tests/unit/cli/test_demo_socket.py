"""Which commands turn to a running demo."""

import pytest
from click.testing import CliRunner

from watchtower.cli import client
from watchtower.cli.main import main


@pytest.mark.parametrize(("command", "searches"), [("status", 0), ("incidents", 0), ("uptime", 1)])
def test_scripts_keep_asking_the_local_peer(command, searches, monkeypatch, tmp_path) -> None:
    """A demo on the host of a real peer must not answer in its place."""
    searched, asked = [], []

    def peers(urls, token):
        asked.extend(urls)
        raise SystemExit

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(client, "find_demo", lambda: searched.append(True))
    monkeypatch.setattr(client, "Peers", peers)
    CliRunner().invoke(main, [command])
    assert (len(searched), asked) == (searches, [client.LOCAL_PEER])
