"""The Service of the manifest before real peers. The test plays the kubelet's probe, DNS and kube-proxy."""

from __future__ import annotations

import select
import signal
import socket
import socketserver
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest
from manifest import MANIFEST
from ruamel.yaml import YAML
from support.cluster.networks import Networks
from support.cluster.processes import PEERS, Cluster, running, wait_for
from support.servers.daemons import stopped

from watchtower.core.rules.heartbeat import curl_line
from watchtower.peer.last_resort import READY_PEERS_VARIABLE

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

*_, READY_SERVICE, STATEFUL_SET = YAML(typ="safe", pure=True).load_all(MANIFEST.read_text())
(CONTAINER,) = STATEFUL_SET["spec"]["template"]["spec"]["containers"]
PROBE = CONTAINER["readinessProbe"]
(READY_NAME,) = (one["value"] for one in CONTAINER["env"] if one["name"] == READY_PEERS_VARIABLE)
WITHIN_S = 60


class Service:
    """It sends every connection to the first ready peer, and lists the ready peers in the file `hosts`."""

    def __init__(self, cluster: Cluster, hosts: Path) -> None:
        self._cluster, self._hosts = cluster, hosts
        self._failures = dict.fromkeys(PEERS, PROBE["failureThreshold"])
        self._has_ended = threading.Event()
        self._lock = threading.Lock()
        self.url = ""

    @property
    def ready(self) -> str:
        return "".join(peer for peer in PEERS if self._failures[peer] < PROBE["failureThreshold"])

    @contextmanager
    def serving(self) -> Iterator[None]:
        probes = [threading.Thread(target=self._probe, args=(peer,)) for peer in PEERS]
        with socketserver.ThreadingTCPServer(("127.0.0.1", 0), self._relay) as server:
            server.daemon_threads = True
            self.url = f"http://127.0.0.1:{server.server_address[1]}"
            for thread in (*probes, threading.Thread(target=server.serve_forever)):
                thread.start()
            try:
                yield
            finally:
                self._has_ended.set()
                server.shutdown()
                for thread in probes:
                    thread.join()

    def _probe(self, peer: str) -> None:
        url = f"http://{self._cluster.host[peer]}:{self._cluster.http[peer]}{PROBE['httpGet']['path']}"
        began = 0.0
        while not self._has_ended.wait(began + PROBE["periodSeconds"] - time.monotonic()):
            began = time.monotonic()
            self._failures[peer] = 0 if _answers(url, PROBE["timeoutSeconds"]) else self._failures[peer] + 1
            # One write of a fixed length, so that no peer reads an empty file.
            with self._lock, self._hosts.open("r+") as file:
                file.write(
                    "".join(f"{self._cluster.host[one]} {READY_NAME}\n" for one in self.ready).ljust(512)
                )

    def _relay(self, client: socket.socket, *_: object) -> None:
        with suppress(OSError, IndexError):
            peer = self.ready[0]
            with socket.create_connection((self._cluster.host[peer], self._cluster.http[peer])) as server:
                while (source := select.select([client, server], [], [])[0][0]) and (
                    data := source.recv(65_536)
                ):
                    (server if source is client else client).sendall(data)

    def ping(self) -> None:
        subprocess.run(
            ["/bin/sh", "-c", curl_line([f"{self.url}/ping/ping-me-0123456789abcdef/job"])], check=True
        )

    def settles(self, ready: str) -> None:
        """Wait until these peers are the ready ones, and have been for several probes."""
        since = time.monotonic()

        def has_lasted() -> bool:
            nonlocal since
            since = since if self.ready == ready else time.monotonic()
            return time.monotonic() - since > 5 * PROBE["periodSeconds"]

        wait_for(has_lasted, WITHIN_S, f"only {ready} ready")
        assert _answers(f"{self.url}/", 10)


def _answers(url: str, timeout_s: float) -> bool:
    try:
        urllib.request.urlopen(url, timeout=timeout_s).close()  # noqa: S310 - it begins with http
    except urllib.error.HTTPError as refusal:
        refusal.close()
        return False
    except OSError:
        return False
    return True


def _cluster(folder: Path, networks: Networks, reference: str) -> Cluster:
    """Peers whose resolver knows only the file `hosts`."""
    (folder / "hosts").write_text("")
    (folder / "nsswitch.conf").write_text("hosts: files\n")
    (folder / "host.conf").write_text("multi on\n")
    mounts = (
        'for name in hosts nsswitch.conf host.conf; do mount --bind "$0/$name" "/etc/$name"; done; exec "$@"'
    )
    cluster = Cluster(
        folder,
        services="job: {heartbeat: 1h}",
        notify="",
        cluster_extra=f"reference: ['{reference}']",
        hosts=networks.address,
        prefix={
            peer: [*words, "sh", "-ec", mounts, str(folder)] for peer, words in networks.prefix().items()
        },
    )
    cluster.environ = {peer: {READY_PEERS_VARIABLE: READY_NAME} for peer in PEERS}
    return cluster


def test_the_service_drops_a_failed_peer_and_keeps_one_without_a_majority(
    tmp_path: Path, measured: Callable[[str], None]
) -> None:
    assert READY_NAME.startswith(
        f"{READY_SERVICE['metadata']['name']}.{READY_SERVICE['metadata']['namespace']}.svc."
    )
    assert READY_SERVICE["spec"]["clusterIP"] == "None"
    with ExitStack() as stack:
        networks = stack.enter_context(Networks(PEERS))
        outside = stack.enter_context(closing(networks.outside(tmp_path)))
        cluster = stack.enter_context(running(_cluster(tmp_path, networks, outside.url), timeout_s=WITHIN_S))
        service = Service(cluster, tmp_path / "hosts")
        stack.enter_context(service.serving())

        def goes_on(fault: str) -> None:
            began = time.monotonic()
            service.ping()
            measured(f"{fault}: the ping took {time.monotonic() - began:.0f} s")
            service.settles("bc")

        service.settles("abc")
        networks.isolate("a")
        goes_on("cut off")
        # A rollout must wait for a restarted peer that cannot join.
        cluster.kill("a")
        cluster.start("a")
        wait_for(lambda: cluster.is_true("a", "/livez"), WITHIN_S, "a runs")
        service.settles("bc")
        networks.repair()
        service.settles("abc")
        with stopped(cluster.processes["a"].pid):
            goes_on("frozen")
        service.settles("abc")

        cluster.kill("a")
        cluster.signal("b", signal.SIGSTOP)
        service.settles("c")
        cluster.kill("c")
        cluster.start("c")
        wait_for(lambda: not service.ready, WITHIN_S, "c has ended")
        service.settles("c")
        networks.isolate("c")
        cluster.signal("b", signal.SIGCONT)
        cluster.start("a")
        service.settles("ab")

        networks.repair()
        service.settles("abc")
        for peer in PEERS:
            networks.filter(peer, f"tcp dport {cluster.raft[peer]} drop")
        service.settles("a")
