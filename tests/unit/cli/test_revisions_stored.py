"""The settings that commands read from the data folder of the peer on their host."""

from __future__ import annotations

from pathlib import Path

import pytest

from watchtower.cli.revisions_stored import running_access, running_settings
from watchtower.cluster.storage.revisions import Current, TextStore, hash_of_text


def config_text(name: str) -> bytes:
    """A configuration whose token, ping key and service are named after `name`."""
    return f"""
http:
  tokens: {{admin: {{scope: admin, token: {name}-token-0123456789}}}}
  ping_key: {name}-ping-key-0123456789
services:
  {name}: tcp://127.0.0.1:1
""".encode()


BROKEN = config_text("newer") + b"  other: ${NOT_SET_ON_THIS_HOST}\n"


@pytest.mark.parametrize(
    ("newer", "expected"),
    [(None, "running"), ((2, hash_of_text(BROKEN)), "newer"), ((2, ""), "local"), ((2, "0" * 64), "running")],
    ids=["none", "cannot run", "released", "text is missing"],
)
def test_secrets_come_from_the_revision_in_force(
    newer: tuple[int, str] | None, expected: str, tmp_path: Path
) -> None:
    path = tmp_path / "watchtower.yaml"
    path.write_bytes(config_text("local") + f"storage: {{path: '{tmp_path}/data'}}".encode())
    store = TextStore(running_access(path))
    store.path.mkdir(parents=True)
    store.keep(BROKEN)
    store.set_current(Current(number=1, text_hash=store.keep(config_text("running")), newer=newer))
    for settings in (running_access(path), running_settings(path)):
        assert [token.token.reveal() for token in settings.http.tokens] == [f"{expected}-token-0123456789"]
        assert settings.http.ping_key
        assert settings.http.ping_key.reveal() == f"{expected}-ping-key-0123456789"
    assert "running" in running_settings(path).services


def test_a_revision_that_cannot_be_loaded_is_reported_with_its_error(tmp_path: Path, capsys) -> None:
    path = tmp_path / "watchtower.yaml"
    path.write_bytes(config_text("local") + f"storage: {{path: '{tmp_path}/data'}}".encode())
    store = TextStore(running_access(path))
    store.path.mkdir(parents=True)
    store.set_current(Current(number=1, text_hash=store.keep(BROKEN)))
    assert "local" in running_settings(path).services
    printed = capsys.readouterr().err
    assert "NOT_SET_ON_THIS_HOST" in printed
    assert "0123456789" not in printed
