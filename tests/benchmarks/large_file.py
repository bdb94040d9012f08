"""The rows of the `speed` table for a large file: `check`, `status`, `apply`, the form, and `service`.

Three real peers probe every service over HTTP once a minute. A change counts until all of them run it.
"""

from __future__ import annotations

import contextlib
import statistics
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import product

from benchmarks.probe_targets import Targets
from benchmarks.table import CURRENT, Build, Over, Row, Run
from support.cluster.processes import ADMIN_TOKEN, Cluster, wait_for
from support.sinks.http import HttpSink

from watchtower.revisions.discovered import Discovered
from watchtower.revisions.service_edits import as_yaml
from watchtower.revisions.synced_entry import new_entry

INTERVAL_S = 60
APPLY_LIMIT_S = 180.0
FORM_LIMIT_S = 300.0
NO_WORSE = {"times": 1.1}
"""Two runs of the same build differ by up to a tenth."""
ADDED = 20
SYNCED = 5_000
ADDS_LIMIT_S = 300.0


def rows(run: Run) -> Iterator[Row]:
    """Measure both builds."""
    size = run.options.services
    with Targets(run.new_folder()).serving() as targets, HttpSink() as sink:
        services = "".join(_service(targets, number) for number in range(size))
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        old, new = run.both(
            lambda build, _: _measure(
                build, lambda: Cluster(run.new_folder(), services=services, notify=notify)
            )
        )
    for key, work, unit, target in (
        ("check", f"`check`, {size:,} services", "s", NO_WORSE),
        ("apply", f"`apply`, {size:,} services, all changed, three peers", "s", NO_WORSE),
        ("form", "one service changed in the form", "s", {"times": 0.333}),
        ("troubles", "elections and unhealthy peers during both", "", {"at_most": 0}),
        ("status", "`status` with that file, no peer running", "s", {"at_most": 0.5}),
        ("answered", "`status` with that file, answered by a peer", "s", {"at_most": 0.5}),
    ):
        yield Row(work, unit, old and old.get(key), new[key], **target)


def adds(run: Run) -> Iterator[Row]:
    """Twenty commands at once, spread over the peers. The baseline is given up once the target has held."""
    with Targets(run.new_folder()).serving() as targets, HttpSink() as sink:
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        for size, times in ((10, 0.25), (500, 0.25), (run.options.services * 99 // 100, 0.1)):
            services = "".join(_service(targets, number) for number in range(size))
            cluster = partial(Cluster, services=services, notify=notify)
            new = _adds_s(CURRENT, cluster(run.new_folder()), targets, ADDS_LIMIT_S)
            limit_s = max(60.0, 1.1 * new / times)
            old = _adds_s(run.baseline, cluster(run.new_folder()), targets, limit_s) if run.baseline else None
            yield Row(f"twenty `service add` at once, {size:,} services", "s", old, new, times=times)


def syncs(run: Run) -> Iterator[Row]:
    """`service sync` against an `apply` that adds the same entries, each on new peers of this build."""
    with Targets(run.new_folder()).serving() as targets, HttpSink() as sink:
        found = {f"s{number}": Discovered(targets.url("http", number)) for number in range(SYNCED)}
        times_s: dict[str, list[float]] = {"apply": [], "sync": [], "again": []}
        for verb in ("apply", "sync") * 3:
            notify = f"hook: json://127.0.0.1:{sink.port}/"
            cluster = Cluster(run.new_folder(), services="job: {heartbeat: 1d}", notify=notify)
            file = cluster.folder / "input.yaml"
            if verb == "apply":
                added = as_yaml({name: new_entry(one, "all") for name, one in found.items()}, "  ")
                file.write_text(cluster.file("a").read_text().replace("services:\n", f"services:\n{added}"))
                words = ["apply", str(file), "--yes"]
            else:
                file.write_text(as_yaml({"services": {name: one.entry() for name, one in found.items()}}))
                words = ["service", "sync", "all", str(file), "--override-files"]
            with CURRENT.running(cluster):
                began = time.monotonic()
                _command_s(CURRENT, cluster, 0, *words)
                times_s[verb].append(_until_running_s(cluster, began, APPLY_LIMIT_S))
                assert cluster.get("c", f"/api/v1/services/s{SYNCED - 1}", timeout_s=60.0)["name"]
                if verb == "sync":
                    times_s["again"].append(_command_s(CURRENT, cluster, 0, *words))
    apply_s, sync_s, again_s = map(statistics.median, times_s.values())
    yield Row(f"`apply` of {SYNCED:,} new services", "s", None, apply_s)
    yield Row("`service sync` of the same", "s", None, sync_s, at_most=1.25 * apply_s)
    yield Row("`service sync` again, unchanged", "s", None, again_s)


def _adds_s(build: Build, cluster: Cluster, targets: Targets, limit_s: float) -> float:
    def add(number: int) -> None:
        port = cluster.http[cluster.names[number % len(cluster.names)]]
        arguments = ["add", f"added-{number}", targets.url("http", number), f"--url=127.0.0.1:{port}"]
        done = subprocess.run(
            [sys.executable, "-m", "watchtower", "service", *arguments],
            env=build.environ | {"WATCHTOWER_TOKEN": ADMIN_TOKEN},
            capture_output=True,
            text=True,
            check=False,
            timeout=limit_s,
        )
        assert done.returncode == 0, done.stdout + done.stderr

    with build.running(cluster), ThreadPoolExecutor(ADDED) as pool:
        _wait_until_all_up(cluster)
        began = time.monotonic()
        try:
            list(pool.map(add, range(ADDED)))
        except subprocess.TimeoutExpired:
            return Over(limit_s)
        took_s = time.monotonic() - began
        for peer, number in product(cluster.names, range(ADDED)):
            assert cluster.get(peer, f"/api/v1/services/added-{number}", timeout_s=60.0)["name"]
        return took_s


def _service(targets: Targets, number: int) -> str:
    url = targets.url("http", number)
    return (
        f"s{number}:\n  url: {url}\n  interval: {INTERVAL_S}s\n  group: before-{number % 50}\n"
        f"  labels: {{team: t{number % 20}}}\n  expect: [status == 200]\n"
    )


def _measure(build: Build, new_cluster: Callable[[], Cluster]) -> dict[str, float]:
    cluster = new_cluster()

    def median_s(verb: str, code: int | None) -> float:
        return statistics.median(_command_s(build, cluster, code, verb) for _ in range(3))

    figures = {"check": median_s("check", 0), "status": median_s("status", 3)}
    changed = cluster.folder / "changed.yaml"
    changed.write_text(cluster.file("a").read_text().replace("group: before", "group: after"))
    with build.running(cluster):
        _wait_until_all_up(cluster)
        figures["answered"] = median_s("status", None)
        with _troubles(cluster) as in_apply:
            began = time.monotonic()
            with contextlib.suppress(subprocess.TimeoutExpired):
                _command_s(build, cluster, None, "apply", str(changed), "--yes")
            figures["apply"] = _until_running_s(cluster, began, APPLY_LIMIT_S)
    # Use new peers, since the first may still be busy with an apply that was given up.
    with build.running(new_cluster()) as other:
        _wait_until_all_up(other)
        with _troubles(other) as in_form:
            figures["form"] = _form_s(other)
    return figures | {"troubles": len(in_apply) + len(in_form)}


def _wait_until_all_up(cluster: Cluster) -> None:
    wait_for(lambda: _is_all_up(cluster), 2 * INTERVAL_S, "all services up", every_s=3.0)


def _is_all_up(cluster: Cluster) -> bool:
    summary = (cluster.get("a", "/api/v1/status") or {}).get("summary")
    return bool(summary) and summary["up"] == summary["services"]


def _command_s(build: Build, cluster: Cluster, code: int | None, *arguments: str) -> float:
    environ = build.environ | {"WT_HTTP": f"127.0.0.1:{cluster.http['a']}", "WT_DISK": str(cluster.disk("a"))}
    command = [sys.executable, "-m", "watchtower", *arguments, "--config", str(cluster.file("a"))]
    began = time.monotonic()
    done = subprocess.run(
        command, env=environ, capture_output=True, text=True, check=False, timeout=APPLY_LIMIT_S
    )
    assert code in (None, done.returncode), done.stdout[:500] + done.stderr[-500:]
    return time.monotonic() - began


def _form_s(cluster: Cluster) -> float:
    url = f"http://127.0.0.1:{cluster.http['a']}/config/service?name=s0"
    request = urllib.request.Request(
        url, b"act=save&title=Changed", {"Authorization": f"Bearer {ADMIN_TOKEN}"}
    )
    began = time.monotonic()
    with contextlib.suppress(OSError):
        urllib.request.urlopen(request, timeout=FORM_LIMIT_S).close()  # noqa: S310 - it begins with http
    return _until_running_s(cluster, began, FORM_LIMIT_S)


def _until_running_s(cluster: Cluster, began: float, limit_s: float) -> float:
    while time.monotonic() < began + limit_s:
        docs = (cluster.get(peer, "/api/v1/config/revisions") or {} for peer in cluster.names)
        if all(doc.get("running") for doc in docs):
            return time.monotonic() - began
        time.sleep(0.2)
    return Over(limit_s)


@contextlib.contextmanager
def _troubles(cluster: Cluster) -> Iterator[set[object]]:
    """Collects the new terms of Raft, and the peers that are seen unhealthy."""
    found: set[object] = set()
    stop = threading.Event()

    def term() -> int:
        return cluster.get("a", "/api/v1/cluster", token=ADMIN_TOKEN, timeout_s=60.0)["term"]

    def watch() -> None:
        while not stop.wait(0.5):
            doc = cluster.get("b", "/api/v1/peers") or {}
            found.update(one["name"] for one in doc.get("peers", ()) if one["doubt"])

    before, thread = term(), threading.Thread(target=watch)
    thread.start()
    try:
        yield found
    finally:
        stop.set()
        thread.join()
    found.update(range(before, term()))
