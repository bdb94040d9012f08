"""`import targets | service sync`, and a later `apply`, against three real peers."""

from __future__ import annotations

import json
import re
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.cli.commands import in_process, refusing_address, watchtower
from support.cluster.processes import ADMIN_TOKEN, Cluster, running
from support.repo.source import ROOT

pytestmark = pytest.mark.timeout(300)

SERVER = f"http://{refusing_address()}"


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    notify = f"hook: json://{refusing_address()}/"
    made = Cluster(tmp_path_factory.mktemp("sync"), services="database: {heartbeat: 1d}", notify=notify)
    with running(made, timeout_s=60):
        yield made
        assert not any("Traceback" in made.log(peer) for peer in made.names)


@pytest.fixture
def peers(shared: Cluster) -> Cluster:
    """They run their local files, of which mine.yaml is a copy."""
    if in_force(shared):
        run(shared, "config use-files --yes")
    (shared.folder / "mine.yaml").write_text(shared.file("a").read_text())
    return shared


def in_force(peers: Cluster) -> int:
    return peers.get("a", "/api/v1/config/revisions")["in_force"]


def access(peers: Cluster, at: str = "a") -> dict[str, str]:
    return {"WATCHTOWER_URL": f"127.0.0.1:{peers.http[at]}", "WATCHTOWER_TOKEN": ADMIN_TOKEN}


def run(peers: Cluster, line: str, typed: str = "", code: int = 0) -> str:
    done = in_process(*line.split(), typed=typed, cwd=peers.folder, **access(peers))
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout if line.startswith("import") else done.stdout + done.stderr


def targets(names: str) -> str:
    return json.dumps(
        [{"targets": [f"{SERVER}/{one}"], "labels": {"__meta_watchtower_name": one}} for one in names.split()]
    )


def sync(peers: Cluster, names: str, options: str = "", code: int = 0) -> str:
    return run(
        peers, f"service sync inventory - {options}", run(peers, "import targets -", targets(names)), code
    )


def test_services_come_and_go(peers: Cluster) -> None:
    assert "Add --override-files" in sync(peers, "a b c d", code=1)
    assert "was not applied" in sync(peers, "a b c d", "--override-files --dry-run")
    assert not in_force(peers)
    assert "overrides the local files" in sync(peers, "a b c d", "--override-files")
    first = in_force(peers)
    run(peers, "service change a --needs database --set enabled=false")
    assert sync(peers, "d c b a") == "4 unchanged\n"
    said = sync(peers, "a b c checkout")
    assert said.startswith(f"+ services.checkout   {SERVER}/checkout\nin force on a, b, c")
    assert "3 unchanged; 1 is gone from inventory and stays monitored (remove it with --prune)" in said
    assert "- services.d " in sync(peers, "a b c checkout", "--prune")
    assert in_force(peers) == first + 3
    assert peers.get("c", "/api/v1/status")["paused"] == ["a"]
    for path in ("", "services/b"):
        with urllib.request.urlopen(f"http://127.0.0.1:{peers.http['a']}/{path}", timeout=60) as response:
            page = response.read().decode()
        assert "synced_keys" not in page
    assert "synced_from=inventory" in page

    url = f"--url=127.0.0.1:{peers.http['b']}"
    run(peers, f"import targets - --fail-on-missing {url}", targets("a b"))
    partial = run(peers, f"import targets - --fail-on-missing {url}", targets("a b d"), code=3)
    assert "without --missing" in run(peers, "service sync inventory --prune", partial, code=1)
    assert "a variable" in run(peers, "service sync inventory", f"services:\n  x: {SERVER}/${{HOME}}", code=1)
    assert in_force(peers) == first + 3


def test_apply_keeps_the_synced_services(peers: Cluster) -> None:
    sync(peers, "a", "--override-files")
    file, mark = peers.folder / "mine.yaml", f"{SERVER}/a\n  ! synced from inventory\n"
    file.write_text(file.read_text().replace("heartbeat: 1d", "heartbeat: 2d"))
    said = run(peers, "apply mine.yaml --yes")
    assert ("services.a" in said, "that the file lacks." in said) == (False, True)
    assert "Nothing to change" in run(peers, "apply mine.yaml --yes --keep-synced")
    assert sync(peers, "a") == "1 unchanged\n"
    assert mark in run(peers, "apply mine.yaml --dry-run --drop-synced")
    assert mark in run(peers, "config use-files --dry-run")
    run(peers, "config pull --config mine.yaml")
    assert "synced_from: inventory" in file.read_text()


def test_the_route_of_the_guide_pages_for_synced_services(peers: Cluster) -> None:
    """The file is valid without them, and its own warnings page nobody."""
    route = re.search(r"(?m)^routes:\n.*\n", (ROOT / "docs/guide/discovery.md").read_text())[0]
    file = peers.folder / "mine.yaml"
    channel = f"notify:\n  pager: json://{refusing_address()}/\n"
    file.write_text(file.read_text().replace("notify:\n", channel) + f"\n{route}  - {{notify: hook}}\n")
    run(peers, "apply mine.yaml --yes")
    run(peers, "service add wiki --set heartbeat=1d --set severity=warning")
    sync(peers, "found")
    pages = ["immediately  pager" in run(peers, f"route test --service {name}") for name in ("found", "wiki")]
    assert pages == [True, False]


def test_what_cannot_be_pruned_stays_and_holds_back_no_new_service(peers: Cluster) -> None:
    sync(peers, "a b", "--override-files")
    assert "stays monitored" in sync(peers, "a B c")
    assert "Skipped b: the source may still have it" in sync(peers, "a B c", "--prune", code=3)
    file = peers.folder / "mine.yaml"
    file.write_text(file.read_text() + "\nroutes: [{match: b, notify: hook}]\n")
    run(peers, "apply mine.yaml --yes")
    assert "Skipped b: the result would be invalid: routes[0].match" in sync(
        peers, "a c d", "--prune", code=3
    )
    assert sync(peers, "a b c d") == "4 unchanged\n"


def sync_ingress(peers: Cluster, paths: str, options: str = "") -> str:
    """All paths lead to one backend."""
    rules = [{"path": path, "backend": {"service": {"name": "web"}}} for path in paths.split()]
    spec = {"rules": [{"host": "localhost", "http": {"paths": rules}}]}
    ports = {"alb.ingress.kubernetes.io/listen-ports": f'[{{"HTTP": {SERVER.rpartition(":")[2]}}}]'}
    ingress = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"annotations": ports}}
    imported = run(peers, "import kubernetes -", json.dumps(ingress | {"spec": spec}))
    return run(peers, f"service sync inventory - {options}", imported)


def test_a_backend_keeps_one_of_its_services(peers: Cluster) -> None:
    sync(peers, "localhost_api localhost_hook", "--override-files")
    said = sync_ingress(peers, "/hook /api /")
    assert "+ services" not in said
    assert said.endswith("probes the same host and backend:\n- localhost_hook\n")
    assert "- services.localhost_hook " in sync_ingress(peers, "/hook /api /", "--prune")
    assert sync_ingress(peers, "/ /api /hook") == "1 unchanged\n"


def test_sources_and_single_changes_at_once_all_succeed(peers: Cluster) -> None:
    def change(number: int) -> int:
        name = f"s{number}"
        (peers.folder / name).write_text(f"services:\n  {name}: {SERVER}/{name}")
        line = f"sync {name} {name} --prune --override-files" if number % 2 else f"add {name} {SERVER}"
        return watchtower(
            "service", *line.split(), cwd=peers.folder, **access(peers, "abc"[number % 3])
        ).returncode

    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(change, range(6))) == [0] * 6
    text = run(peers, "config show")
    assert all(f"  s{number}:" in text for number in range(6))
