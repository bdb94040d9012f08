"""`watchtower doctor` with real peers on loopback: during a first start, and by each way of access."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster.processes import ADMIN_TOKEN, Cluster, wait_for
from support.sinks.http import HttpSink

from watchtower.core.diagnostics.doctor import API_PATH, SEALED, SEALED_PATH


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Peers that have not started, below a base path and closed to anonymous readers."""
    with HttpSink() as sink:
        made = Cluster(
            tmp_path, services="job: {heartbeat: 1h}", notify=f"chat: json://127.0.0.1:{sink.port}/"
        )
        for file in map(made.file, made.names):
            file.write_text(file.read_text().replace("  anonymous_read: true\n", "  base_path: /watch\n"))
        yield made
        made.kill()
        assert not [one for one in sink.received if "Test" in one.json["title"]]


def doctor(cluster: Cluster, *options: str) -> list[tuple[str, str, str]]:
    """Status, check and peers of each line, but for the warnings that a busy machine causes."""
    command = [sys.executable, "-m", "watchtower", "doctor", "--json", *(options or ("--config", "a.yaml"))]
    environ = os.environ | {"WT_HTTP": f"127.0.0.1:{cluster.http['a']}", "WT_DISK": "data"}
    done = subprocess.run(
        command, cwd=cluster.folder, env=environ, capture_output=True, text=True, check=False
    )
    assert not done.stderr
    doc = json.loads(done.stdout)
    assert done.returncode == (0 if doc["ok"] else 1)
    found = [(one["status"], one["check"], "".join(one["peers"])) for one in doc["findings"]]
    return [one for one in found if one[0] != "warn" or one[1] not in ("majority", "health", "disk")]


def start(cluster: Cluster, *peers: str) -> None:
    """Wait only until they listen."""
    cluster.start(*peers)
    wait_for(lambda: all(cluster.get(peer, "/livez") for peer in peers), 20, "the start")


def test_from_the_first_peer_to_all(cluster: Cluster) -> None:
    """The secret serves before any token does. Without either, no peer tests anything."""
    url = f"http://127.0.0.1:{cluster.http['b']}"
    start(cluster, "b")
    assert doctor(cluster) == [("fail", "peers", "ac")]
    start(cluster, "a", "c")
    well = [("ok", "summary", "abc")]
    assert doctor(cluster) == well
    wait_for(lambda: cluster.is_true("b", "/readyz"), 20, "a majority")
    assert doctor(cluster, "--url", url, "--token", ADMIN_TOKEN) == well
    assert doctor(cluster, "--url", f"{url}/watch/", "--config", "a.yaml") == well
    assert doctor(cluster, "--url", url) == [("ok", "summary", "b"), ("warn", "access", "b")]
    for path, status in ((SEALED_PATH, 403), (f"/watch{API_PATH}", 401)):
        body, headers = b'{"nonce": "1", "wanted": "all"}', {"Content-Type": SEALED}
        with pytest.raises(urllib.error.HTTPError) as refused:
            urllib.request.urlopen(urllib.request.Request(url + path, body, headers), timeout=30)  # noqa: S310 - it is http
        with refused.value:
            assert refused.value.code == status
    assert not [peer for peer in cluster.names if "Traceback" in cluster.log(peer)]


def test_a_single_peer(cluster: Cluster) -> None:
    """It has no secret, so the token of the file is used."""
    text = cluster.file("a").read_text()
    cluster.file("a").write_text(text[text.index("notify:") :])
    start(cluster, "a")
    assert doctor(cluster) == [("ok", "summary", "a")]
