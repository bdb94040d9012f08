"""The chart with helm, a real control plane, and real peers that run the rendered file unchanged."""

from __future__ import annotations

import contextlib
import json
import secrets
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from manifest import CHART, MANIFEST, TEMPLATE, VALUES, generated
from ruamel.yaml import YAML
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.repo.source import ROOT
from support.servers.kubernetes import ControlPlane, Kubelet, control_plane

from watchtower.config.loader import load

pytestmark = pytest.mark.full

ZONES = ["west", "1", "east"]
NODES = {f"node-{number}": sorted(ZONES)[number // 4] for number in range(12)}
SECRET = {name: secrets.token_hex() for name in ("CLUSTER_SECRET", "ADMIN_TOKEN", "METRICS_TOKEN")}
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


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """With nodes in three zones, and volumes that do not tie a pod to any."""
    room = {"allocatable": {"cpu": "16", "memory": "64Gi", "pods": "110"}}
    disk = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/none"}}
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as made:
        made.create(YAML(typ="safe").load(SERVICE_MONITORS))
        for name, zone in NODES.items():
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
            made.create({"kind": "Node", "metadata": {"name": name, "labels": labels}, "status": room})
        made.create(*[{"kind": "PersistentVolume", "metadata": {"generateName": "disk"}, "spec": disk}] * 60)
        yield made


def prepare(plane: ControlPlane, namespace: str) -> None:
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    plane.create(
        {"kind": "Namespace", "metadata": {"name": namespace, "labels": labels}},
        {"kind": "Secret", "metadata": {"name": "watchtower", "namespace": namespace}, "stringData": SECRET},
    )


def upgrade(plane: ControlPlane, namespace: str, release: str = "watchtower", **values: Any) -> str:
    """Install, or change these values. Returns the error, or ""."""
    words = ("helm", "upgrade", "--install", "--reuse-values", release, CHART, "-n", namespace, IMAGE)
    done = plane.attempt(*words, "--values=-", typed=json.dumps(values))
    return done.stderr if done.returncode else ""


def scheduled(plane: ControlPlane, namespace: str, count: int) -> dict[str, str]:
    """The zone of each peer's node, once `count` have one."""

    def zones() -> dict[str, str]:
        specs = [pod["spec"] for pod in plane.get(namespace, "pods").values()]
        found = {one["hostname"]: NODES.get(one.get("nodeName")) for one in specs if "hostname" in one}
        return found if len(found) == count and all(found.values()) else {}

    return wait_for(zones, 90, "scheduled pods", 0.5)


def test_the_manifest_is_what_the_chart_renders(plane: ControlPlane) -> None:
    plane.run("helm", "lint", "--strict", CHART, IMAGE)
    assert generated(plane.run("helm", *TEMPLATE)) == MANIFEST.read_text()


def test_the_released_manifest_is_updated_and_then_adopted(plane: ControlPlane) -> None:
    prepare(plane, "watchtower")
    plane.run("kubectl", "apply", "-f", ROOT / "tests/unit/deploy/released-manifest.yaml")
    assert sorted(scheduled(plane, "watchtower", 3).values()) == sorted(ZONES)
    assert "created" not in plane.run("kubectl", "apply", "-f", MANIFEST)
    adopt = ("helm", "install", "watchtower", CHART, "-n", "watchtower", "--values", VALUES, IMAGE)
    plane.run(*adopt, "--take-ownership", "--server-side=false")
    assert "watchtower:v1" in str(plane.get("watchtower", "statefulsets")["watchtower"]["spec"])
    assert upgrade(plane, "watchtower", peers=5, onePeerPerZone=False, config=CONFIG) == ""
    assert list(plane.get("watchtower", "services")) == ["peers", "watchtower"]


def test_nine_peers_run_in_the_zones_of_their_file(plane: ControlPlane, tmp_path: Path) -> None:
    """Two releases share a namespace, and their longest possible names differ only at the end."""
    prepare(plane, "123")
    one, other = (f"1.{'x' * 50}{last}" for last in "ab")
    config = (
        "\ufeff---\r\nnotify:\r\n  zulu: json://127.0.0.1/{{z}}\r\n  alpha: json://127.0.0.1/a\r\n" + CONFIG
    )
    assert upgrade(plane, "123", one, peers=9, zones=ZONES, config=config, **EXPOSED) == ""
    (written,) = plane.get("123", "configmaps").values()
    (file := tmp_path / "watchtower.yaml").write_text(written["data"][file.name])
    settings = load(file, peer=None, environ=SECRET, is_peer=False)
    zones = scheduled(plane, "123", 9)
    assert {peer.name: peer.zone for peer in settings.cluster.peers} == zones
    assert list(zones.values()) == ZONES * 3
    assert list(settings.channels) == ["zulu", "alpha"]
    assert settings.http.public_url == "https://watch.test/watch"
    assert "peer 3 and its volume are in west" in upgrade(plane, "123", one, zones=[*ZONES, "north"])
    assert upgrade(plane, "123", other, peers=9) == ""
    assert Counter(scheduled(plane, "123", 18).values()) == dict.fromkeys(ZONES, 6)


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"peers": 2}, "peers"),
        ({"peers": 10}, "peers"),
        ({"replicas": 5}, "replicas"),
        ({"zones": ["a\nb: c"]}, "zones"),
        ({"existingSecret": ""}, "existingSecret"),
        ({"http": {"listen": ":80"}}, "listen"),
        ({"config": "http: {}"}, "move `http:` out of `config`"),
        ({"ingress": {"enabled": True}}, "set ingress.host"),
        ({"zones": ["a", "b"], "onePeerPerZone": True}, "a different zone for each peer"),
    ],
)
def test_wrong_values_are_refused(plane: ControlPlane, values: dict[str, Any], error: str) -> None:
    assert error in upgrade(plane, "default", **values)


def test_an_ingress_is_not_put_in_front_of_peers_that_anyone_can_read(plane: ControlPlane) -> None:
    prepare(plane, "open")
    ingress = EXPOSED["ingress"]
    assert upgrade(plane, "open") == ""
    assert "anyone could read" in upgrade(plane, "open", ingress=ingress)
    assert "anyone could read" in upgrade(plane, "open", ingress=ingress, http={"anonymous_read": False})
    assert not plane.get("open", "ingresses")
    assert upgrade(plane, "open", http={"anonymous_read": False}) == ""
    for is_open in (False, True, False):
        assert upgrade(plane, "open", ingress=ingress, http={"anonymous_read": is_open}) == ""


class Release:
    """The chart in the namespace `live`, whose pods run."""

    def __init__(self, plane: ControlPlane, kubelet: Kubelet) -> None:
        self.plane, self.kubelet = plane, kubelet

    def change(self, **values: Any) -> int:
        """Upgrade and wait. Returns the lowest number of ready peers meanwhile."""
        assert upgrade(self.plane, "live", **values) == ""
        counts = []

        def is_complete() -> bool:
            self.kubelet.sync()
            counts.append(len(self.kubelet.ready))
            one = self.plane.get("live", "statefulsets")["watchtower"]
            numbers = {one["status"].get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            return (
                one["status"].get("observedGeneration") == one["metadata"]["generation"]
                and numbers | {counts[-1]} == {one["spec"]["replicas"]}
                and all(job["status"].get("succeeded") for job in self.plane.get("live", "jobs").values())
            )

        wait_for(is_complete, 120, f"the upgrade to {values}", 0.5)
        return min(counts)

    def read(self, path: str) -> Any:
        return json.loads(self.kubelet.fetch("0", f"/watch/api/v1/{path}", SECRET["ADMIN_TOKEN"]))

    def wait_up(self, name: str) -> None:
        def verdicts() -> dict[str, str]:
            return {one["name"]: one["verdict"] for one in self.read("services")["services"]}

        wait_for(lambda: verdicts().get(name) == "up", 60, f"{name} is up")

    def execute(self, *words: str) -> None:
        environ = self.kubelet.environ(self.plane.get("live", "pods")["watchtower-0"])
        subprocess.run(self.kubelet.command("0", "watchtower", *words), env=environ, check=True)


@pytest.fixture
def release(plane: ControlPlane, tmp_path: Path) -> Iterator[Release]:
    prepare(plane, "live")
    with (
        Networks(tuple("012345")) as networks,
        contextlib.closing(Kubelet(plane, "live", networks, tmp_path)) as kubelet,
    ):
        yield Release(plane, kubelet)


def test_real_peers_start_and_follow_upgrades(plane: ControlPlane, release: Release, tmp_path: Path) -> None:
    kubelet = release.kubelet
    release.change(zones=ZONES, config=CONFIG, **EXPOSED)
    release.wait_up("first")
    (scrape,) = plane.get("live", "servicemonitors")["watchtower"]["spec"]["endpoints"]
    token = SECRET[scrape["authorization"]["credentials"]["key"]]
    assert "watchtower_command_version" in kubelet.fetch("1", scrape["path"], token)
    assert kubelet.fetch("1", scrape["path"]) == ""

    assert release.change(config=CONFIG.replace("first", "second")) == 2
    release.wait_up("second")
    (revision := tmp_path / "revision.yaml").write_text(kubelet.file.read_text().replace("second", "third"))
    release.execute("apply", str(revision), "--yes")

    founders = kubelet.ready
    release.change(peers=6)
    peers = release.read("status")["peers"]
    assert {peer["name"]: peer["zone"] for peer in peers} == scheduled(plane, "live", 6)
    plane.run("helm", "rollback", "watchtower", "-n", "live")  # this bypasses the chart's checks
    wait_for(lambda: kubelet.sync() or not kubelet.ready, 60, "the loss of the majority", 0.5)
    release.change(peers=6)
    assert len(release.read("cluster")["members"]) == 6
    assert "only 3 ready peers of 6 would stay" in upgrade(plane, "live", peers=3)
    assert "an upgrade of its own" in upgrade(plane, "live", peers=5, config=CONFIG)
    assert upgrade(plane, "live", peers=5) == ""
    wait_for(
        lambda: "previous resize is not complete" in upgrade(plane, "live", peers=3), 30, "the refusal", 0.5
    )
    release.change()
    release.change(peers=3)
    assert release.read("cluster")["members"] == [f"watchtower-{number}" for number in range(3)]
    assert kubelet.ready == founders
    release.wait_up("third")

    shutil.rmtree(tmp_path / "3")
    release.change(peers=4, config=CONFIG)
    assert len(release.read("cluster")["members"]) == 4
    release.execute("config", "use-files", "--yes")
    release.wait_up("first")
