"""`watchtower service` and its API, against three real peers. Only a and c have the variable TEAM."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.cli.commands import refusing_address, watchtower
from support.cluster.processes import ADMIN_TOKEN, Cluster, running

pytestmark = pytest.mark.timeout(300)

TARGET = f"http://{refusing_address()}/"


@pytest.fixture(scope="module")
def peers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The tests share the peers, so each uses service names of its own."""
    made = Cluster(
        tmp_path_factory.mktemp("service"),
        services="database: {heartbeat: 1d}  # ask Ann first",
        notify=f"hook: json://{refusing_address()}/",
    )
    made.environ = {name: {"TEAM": "web"} for name in "ac"}
    with running(made, timeout_s=60):
        yield made
        for peer in made.names:
            assert "Traceback" not in made.log(peer)
            assert "hunter2" not in made.log(peer)


def typed(peers: Cluster, line: str, code: int = 0, at: str = "a") -> str:
    """Standard output and then error of a command that has only a token and the addresses of `at`."""
    urls = (f"--url=127.0.0.1:{peers.http[peer]}" for peer in at)
    done = watchtower(*line.split(), *urls, cwd=peers.folder, timeout_s=200, WATCHTOWER_TOKEN=ADMIN_TOKEN)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_a_service_is_added_once(peers: Cluster) -> None:
    add = f"service add checkout {TARGET} --needs database"
    said = typed(peers, add)
    assert f"+ services.checkout   {TARGET}\nin force on a, b, c" in said
    assert ("overrides the local files" in said) == ("(revision 1," in said)
    assert peers.get("c", "/api/v1/services/checkout")["name"] == "checkout"
    assert "needs: [database]" in typed(peers, "service show checkout", at="c")
    assert "# ask Ann first" in typed(peers, "config show")
    assert "Nothing to change" in typed(peers, add, at="b")
    assert "already exists with different keys" in typed(peers, f"{add} --interval 1m", code=1)
