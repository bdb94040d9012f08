"""A large configuration is refused if an outage of all its services would not fit into the ledger."""

from __future__ import annotations

from pathlib import Path

import pytest

from watchtower.config import capacity
from watchtower.config.loader import load
from watchtower.errors import ConfigError

BEGIN = (
    "cluster:\n  name: test\n  secret: q7Lw2xZr9TbK4mVd8HsYc1NfP6gJ3uEa5\n  peers:\n"
    + "".join(f"    {one}: {{raft: '{one}:1', http: 'http://{one}'}}\n" for one in "abcdefghi")
    + "http: {ping_key: 0123456789abcdefghij}\n"
    + "notify: {x: 'json://x/', y: 'json://y/', z: {url: 'json://z/', fallback: y}}\n"
)
THREE = "defaults: {confirm: {peers: 3}}\n"


def written(folder: Path, count: int, more: str, entry: str = "tcp://db:1") -> Path:
    """A file with nine peers and this many services."""
    services = "".join(f"  s{number}: {entry}\n" for number in range(count))
    (path := folder / "w.yaml").write_text(f"{BEGIN}{more}\nservices:\n{services}")
    return path


@pytest.fixture
def _thousandth(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("UNCONDITIONAL_MAX", "VOTES_MAX", "NOTIFICATIONS_MAX", "HEARTBEATS_MAX"):
        monkeypatch.setattr(capacity, name, getattr(capacity, name) // 1_000)


@pytest.mark.slow
def test_the_most_services_with_three_peers_and_two_channels(tmp_path: Path) -> None:
    settings = load(written(tmp_path, 25_000, THREE + "routes: [{notify: [x, y]}]"), peer="a", environ={})
    assert len(settings.watched) == 25_000


@pytest.mark.usefixtures("_thousandth")
@pytest.mark.parametrize(
    ("most", "more", "wanted"),
    [
        (10, "routes: [{notify: [x, y, z]}]", "99 votes"),
        (15, "defaults: {confirm: {peers: 5}}", "80 votes"),
        (16, THREE + "routes: [{notify: [x, z]}]", "51 notifications"),
        (16, THREE + "routes: [{match: {level: degraded}, notify: [x, y, z]}]", "51 notifications"),
        (12, "defaults: {confirm: {peers: 4}, alert: [x, z]}", "52 notifications"),
        (
            16,
            THREE + "escalation: {up: [{notify: [x, y]}, {after: 5m, notify: x}]}\nroutes: [{notify: up}]",
            "51 notifications",
        ),
    ],
)
def test_one_service_too_many(tmp_path: Path, most: int, more: str, wanted: str) -> None:
    load(written(tmp_path, most, more), peer="a", environ={})
    with pytest.raises(ConfigError, match=f"services: an outage of all {most + 1} would have {wanted}"):
        load(written(tmp_path, most + 1, more), peer="a", environ={})


@pytest.mark.usefixtures("_thousandth")
def test_too_many_heartbeats(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="11 are heartbeats, and the limit is 10"):
        load(written(tmp_path, 11, "", "{heartbeat: 1h}"), peer="a", environ={})


@pytest.mark.usefixtures("_thousandth")
def test_a_revision_in_force_still_runs_when_new_peers_take_it_over_the_limit(tmp_path: Path) -> None:
    text = written(tmp_path, 11, "").read_text()
    settings = load(written(tmp_path, 1, ""), peer="a", environ={}, revision=text, is_in_force=True)
    assert len(settings.watched) == 11
    assert "99 votes" in settings.errors[0]
