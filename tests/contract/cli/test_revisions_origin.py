"""The record that lets `config pull` tell an edit from a file that is out of date."""

from __future__ import annotations

import pytest
from support.cli.commands import refusing_address

from watchtower.cli.client import NoAnswerError, Peers
from watchtower.cli.revisions_origin import recall, remember


def test_a_failed_request_is_not_taken_for_a_file_without_a_record(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    file, peers = tmp_path / "watchtower.yaml", Peers([f"http://{refusing_address()}"])
    file.touch()
    assert recall(peers, file, "pulled") == 0
    remember(file, "pulled", {"number": 3, "at": "2026-01-01T00:00:00Z"})
    with pytest.raises(NoAnswerError, match="refused"):
        recall(peers, file, "pulled")
