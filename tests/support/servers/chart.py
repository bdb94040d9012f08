"""Installs the chart with helm on a real control plane. Real peers run the rendered file unchanged."""

from __future__ import annotations

import contextlib
import json
import secrets
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from manifest import CHART
from ruamel.yaml import YAML
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.servers.kubernetes import ControlPlane, Kubelet, control_plane

ZONES = ["west", "1", "east"]
NODES = {f"node-{number}": sorted(ZONES)[number // 4] for number in range(12)}
SECRET = {
    name: secrets.token_hex() for name in ("CLUSTER_SECRET", "ADMIN_TOKEN", "METRICS_TOKEN", "PING_KEY")
}
IMAGE = "--set=image.repository=registry.example.com/watchtower,image.tag=v1"
CONFIG = "services:\n  first: {url: 'tcp://127.0.0.1:8080', interval: 2s, confirm: {peers: 3}}\n"
EXPOSED = {
    "ingress": {"enabled": True, "host": "watch.test", "tlsSecret": "tls", "className": "nginx"},
    "serviceMonitor": {"enabled": True},
    "http": {"base_path": "/watch"},
}
SERVICE_MONITORS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""


def node(name: str) -> dict[str, Any]:
    labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": NODES[name]}
    room = {"allocatable": {"cpu": "16", "memory": "64Gi", "pods": "110"}}
    return {"kind": "Node", "metadata": {"name": name, "labels": labels}, "status": room}


@contextlib.contextmanager
def cluster(folder: Path) -> Iterator[ControlPlane]:
    """With nodes in three zones, and volumes that do not tie a pod to any."""
    disk = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/none"}}
    with control_plane(folder) as made:
        made.create(YAML(typ="safe").load(SERVICE_MONITORS))
        made.create(*map(node, NODES))
        made.create(*[{"kind": "PersistentVolume", "metadata": {"generateName": "disk"}, "spec": disk}] * 100)
        yield made


def prepare(plane: ControlPlane, namespace: str) -> None:
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    plane.create(
        {"kind": "Namespace", "metadata": {"name": namespace, "labels": labels}},
        {"kind": "Secret", "metadata": {"name": "watchtower", "namespace": namespace}, "stringData": SECRET},
    )


def upgrade(
    plane: ControlPlane, namespace: str, release: str = "watchtower", *, hooks: bool = False, **values: Any
) -> str:
    """Install, or change these values. Returns the error, or "". Only a kubelet can run the `hooks`."""
    words = ("helm", "upgrade", "--install", "--reuse-values", release, CHART, "-n", namespace, IMAGE)
    done = plane.attempt(*words, f"--no-hooks={not hooks}", "--values=-", typed=json.dumps(values))
    return done.stderr if done.returncode else ""


class Release:
    """The chart in a namespace, whose pods run."""

    def __init__(self, plane: ControlPlane, kubelet: Kubelet, namespace: str, networks: Networks) -> None:
        self.plane, self.kubelet, self.namespace, self.networks = plane, kubelet, namespace, networks

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        """Run the pods until the condition holds."""
        return wait_for(lambda: self.kubelet.sync() or condition(), 180, what, 0.5)

    def with_hooks(self, call: Callable[[], Any]) -> Any:
        """The result of a call of Helm that may wait for a Job."""
        with ThreadPoolExecutor() as pool:
            self.until((helm := pool.submit(call)).done, "Helm")
        return helm.result()

    def upgrade(self, **values: Any) -> str:
        return self.with_hooks(lambda: upgrade(self.plane, self.namespace, hooks=True, **values))

    def change(self, **values: Any) -> int:
        """Upgrade and wait. Returns the lowest number of ready peers meanwhile."""
        assert upgrade(self.plane, self.namespace, **values) == ""
        return self.rolled_out()

    def rolled_out(self) -> int:
        counts = []

        def is_complete() -> bool:
            self.kubelet.sync()
            counts.append(len(self.kubelet.ready))
            one = self.plane.get(self.namespace, "statefulsets")["watchtower"]
            numbers = {one["status"].get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            jobs = self.plane.get(self.namespace, "jobs")
            return (
                one["status"].get("observedGeneration") == one["metadata"]["generation"]
                and numbers | {counts[-1]} == {one["spec"]["replicas"]}
                and all(job["status"].get("succeeded") for name, job in jobs.items() if "-resize-" in name)
            )

        wait_for(is_complete, 120, "the rollout", 0.5)
        return min(counts)

    def read(self, path: str) -> Any:
        return json.loads(self.kubelet.fetch("0", f"/watch/api/v1/{path}", SECRET["ADMIN_TOKEN"]))

    def verdicts(self) -> dict[str, str]:
        return {one["name"]: one["verdict"] for one in self.read("services")["services"]}

    def wait_up(self, name: str) -> None:
        wait_for(lambda: self.verdicts().get(name) == "up", 60, f"{name} is up")

    def execute(self, *words: str) -> None:
        environ = self.kubelet.environ(self.plane.get(self.namespace, "pods")["watchtower-0"])
        subprocess.run(self.kubelet.command("0", "watchtower", *words), env=environ, check=True)
