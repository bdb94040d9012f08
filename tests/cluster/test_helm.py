"""The chart with helm, a real control plane, and real peers that run the rendered file unchanged."""

from __future__ import annotations

import contextlib
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from manifest import CHART, MANIFEST, TEMPLATE, VALUES, generated
from ruamel.yaml import YAML
from support.cli.commands import refusing_address
from support.cluster.networks import Networks
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.repo.releases import TOO_OLD, package_of, previous_commit
from support.repo.source import ROOT
from support.servers.containers import commands
from support.servers.kubernetes import ASSIGNED_ID, ControlPlane, Kubelet, control_plane
from support.sinks.http import HttpSink

from watchtower import __version__
from watchtower.config.loader import load
from watchtower.core.model import COMMAND_VERSION

pytestmark = pytest.mark.full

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
RELEASED = "e834f713"
"""The commit of 0.15.0."""
RELEASED_KINDS = ("ingresses", "httproutes", "gateways", "listenersets")
MOVE_PATH = '[{"op": "replace", "path": "/spec/rules/0/http/paths/0/path", "value": "/new"}]'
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


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with cluster(tmp_path_factory.mktemp("kubernetes")) as made:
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
    applied = plane.run("kubectl", "apply", "-f", MANIFEST)
    assert re.findall(r"(\S+) created", applied) == ["service/watchtower-ready"]
    adopt = ("helm", "install", "watchtower", CHART, "-n", "watchtower", "--values", VALUES, IMAGE)
    plane.run(*adopt, "--take-ownership", "--server-side=false")
    assert "watchtower:v1" in str(plane.get("watchtower", "statefulsets")["watchtower"]["spec"])
    assert upgrade(plane, "watchtower", peers=5, onePeerPerZone=False, config=CONFIG) == ""
    assert list(plane.get("watchtower", "services")) == ["peers", "watchtower", "watchtower-ready"]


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
        ({"image": {"pullPolicy": "always"}}, "pullPolicy"),
        ({"service": {"type": "ExternalName"}}, "type"),
        ({"podLabels": {"version": 1}}, "podLabels"),
        ({"zones": ["a\nb: c"]}, "zones"),
        ({"existingSecret": ""}, "existingSecret"),
        ({"http": {"listen": ":80"}}, "listen"),
        ({"config": "http: {}"}, "move `http:` out of `config`"),
        ({"ingress": {"enabled": True}}, "set ingress.host"),
        ({"zones": ["a", "b"], "onePeerPerZone": True}, "a different zone for each peer"),
        ({"discovery": {"enabled": True}, "config": "include: more.yaml"}, "add discovery.yaml"),
        ({"discovery": {"enabled": True}, "http": {"ping_key": "x" * 16}}, "like ${PING_KEY}"),
        ({"discovery": {"schedule": "@every 5m"}}, "schedule"),
    ],
)
def test_wrong_values_are_refused(plane: ControlPlane, values: dict[str, Any], error: str) -> None:
    assert error in upgrade(plane, "default", **values)


def test_an_ingress_is_not_put_in_front_of_peers_that_anyone_can_read(plane: ControlPlane) -> None:
    prepare(plane, "open")
    ingress = EXPOSED["ingress"]
    assert upgrade(plane, "open", http={"anonymous_read": True}) == ""
    assert "anyone could read" in upgrade(plane, "open", ingress=ingress, http={"anonymous_read": False})
    assert not plane.get("open", "ingresses")
    assert upgrade(plane, "open", http={"anonymous_read": False}) == ""
    for is_open in (False, True, False):
        assert upgrade(plane, "open", ingress=ingress, http={"anonymous_read": is_open}) == ""


def test_a_load_balancer_is_not_put_in_front_of_peers_that_anyone_can_read(plane: ControlPlane) -> None:
    prepare(plane, "balanced")
    service = {
        "type": "LoadBalancer",
        "port": 80,
        "nodePort": 30080,
        "externalTrafficPolicy": "Local",
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
        "annotations": {"example.com/internal": "true"},
    }
    assert upgrade(plane, "balanced", http={"anonymous_read": True}) == ""
    for one in (service, {"type": "NodePort"}):
        assert "anyone could read" in upgrade(plane, "balanced", service=one, http={"anonymous_read": False})
    assert upgrade(plane, "balanced", http={"anonymous_read": False}) == ""
    assert upgrade(plane, "balanced", service=service) == ""
    live = plane.get("balanced", "services")["watchtower"]
    assert live["metadata"]["annotations"]["example.com/internal"] == "true"
    assert live["spec"]["loadBalancerSourceRanges"] == ["192.0.2.0/24"]
    assert live["spec"]["externalTrafficPolicy"] == "Local"
    assert {"port": 80, "targetPort": "http", "nodePort": 30080}.items() <= live["spec"]["ports"][0].items()
    for kind in ("NodePort", "ClusterIP"):
        assert upgrade(plane, "balanced", service={"type": kind}) == ""
        assert plane.get("balanced", "services")["watchtower"]["spec"]["type"] == kind


def rendered(plane: ControlPlane, **values: Any) -> tuple[list[Any], list[Any]]:
    """All objects that the chart can make, and the templates of their pods."""
    values = {**EXPOSED, "zones": ZONES, "discovery": {"enabled": True}, **values}
    text = plane.run("helm", "template", "watchtower", CHART, IMAGE, "--values=-", typed=json.dumps(values))
    objects = list(filter(None, YAML(typ="safe").load_all(text)))
    specs = [one.get("spec", {}) for one in objects]
    specs = [spec["jobTemplate"]["spec"] if "jobTemplate" in spec else spec for spec in specs]
    pods = [spec["template"] for spec in specs if "template" in spec]
    assert len(pods) == 7
    return objects, pods


def test_the_usual_settings_reach_every_pod(plane: ControlPlane) -> None:
    objects, pods = rendered(
        plane,
        image={"pullPolicy": "Always"},
        imagePullSecrets=[{"name": "registry"}],
        commonLabels={"team": "sre", "app.kubernetes.io/name": "mine"},
        podSecurityContext={"runAsUser": 1_000_680_000, "runAsGroup": 1_000_680_000},
        securityContext={"readOnlyRootFilesystem": False},
    )
    assert [one["kind"] for one in objects if one["metadata"]["labels"].get("team") != "sre"] == []
    for pod in pods:
        labels, (container,) = pod["metadata"]["labels"], pod["spec"]["containers"]
        assert labels["team"] == "sre"
        assert labels["app.kubernetes.io/name"].startswith("watchtower")
        assert pod["spec"]["imagePullSecrets"] == [{"name": "registry"}]
        assert pod["spec"]["securityContext"]["runAsUser"] == 1_000_680_000
        assert pod["spec"]["securityContext"]["runAsNonRoot"] is True
        assert container["imagePullPolicy"] == "Always"
        assert container["securityContext"]["readOnlyRootFilesystem"] is False
        assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    assert "'1000680000 1000680000'" in str(pods)


def test_pod_labels_and_annotations_reach_only_the_peers(plane: ControlPlane) -> None:
    """A sidecar would keep a Job from ending, and Prometheus would scrape the anchors."""
    _, pods = rendered(
        plane,
        commonLabels={"tier": "1"},
        podLabels={"tier": "2", "app.kubernetes.io/name": "mine"},
        podAnnotations={"example.com/inject": "true"},
    )
    others = {pod["metadata"]["labels"]["app.kubernetes.io/name"]: pod["metadata"] for pod in pods}
    peer = others.pop("watchtower")
    assert (peer["labels"]["tier"], peer["annotations"]["example.com/inject"]) == ("2", "true")
    assert {(one["labels"]["tier"], "annotations" in one) for one in others.values()} == {("1", False)}


@pytest.mark.parametrize(
    "values",
    [
        {"assignedUserIds": True},
        {"podSecurityContext": dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"))},
    ],
)
def test_no_id_is_fixed_for_a_platform_that_assigns_them(plane: ControlPlane, values: dict[str, Any]) -> None:
    objects, _ = rendered(plane, **values)
    assert re.findall(r"'(?:runAsUser|runAsGroup|fsGroup)'|\b10001\b", str(objects)) == []


def test_the_released_chart_is_upgraded_and_takes_the_new_settings(
    plane: ControlPlane, tmp_path: Path
) -> None:
    """With --reuse-values, Helm does not read the new values.yaml."""
    prepare(plane, "old")
    archive = subprocess.check_output(["git", "archive", f"{RELEASED}:deploy/helm/watchtower"], cwd=ROOT)
    subprocess.run(["tar", "x"], input=archive, cwd=tmp_path, check=True)
    plane.run("helm", "install", "watchtower", tmp_path, "-n", "old", IMAGE, "--set=zones={west,east}")

    def spec() -> Any:
        return plane.get("old", "statefulsets")["watchtower"]["spec"]

    before = spec()
    assert upgrade(plane, "old") == ""
    assert spec()["template"]["spec"]["securityContext"] == before["template"]["spec"]["securityContext"]
    new = {"commonLabels": {"team": "sre"}, "podLabels": {"tier": "1"}, "service": {"port": 80}}
    assert upgrade(plane, "old", **new, podSecurityContext={"fsGroup": 2000}) == ""
    assert spec() | {"template": None} == before | {"template": None}
    security = before["template"]["spec"]["securityContext"] | {"fsGroup": 2000}
    assert spec()["template"]["spec"]["securityContext"] == security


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


@pytest.fixture
def release(plane: ControlPlane, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Release]:
    prepare(plane, namespace := getattr(request, "param", "live"))
    with (
        Networks(tuple("012345")) as networks,
        contextlib.closing(Kubelet(plane, namespace, networks, tmp_path)) as kubelet,
    ):
        yield Release(plane, kubelet, namespace, networks)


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
    plane.run(
        "helm", "rollback", "watchtower", "-n", "live", "--no-hooks"
    )  # this bypasses the chart's checks
    release.until(lambda: not kubelet.fetch("0", "/quorum") and len(kubelet.ready) == 1, "the last resort")
    (budget,) = plane.get("live", "poddisruptionbudgets").values()
    assert budget["status"]["disruptionsAllowed"] == 0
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


def test_the_discovery_may_only_list_and_needs_its_ping_key(plane: ControlPlane) -> None:
    prepare(plane, "rights")
    release, discovery = "watchtower" + "x" * 35, {"enabled": True, "namespaces": ["default"]}
    error = upgrade(plane, "rights", release, discovery=discovery, http={"ping_key": "${OTHER}"})
    assert "needs OTHER in the Secret" in error
    assert upgrade(plane, "rights", release, discovery=discovery) == ""

    def rights(account: str, namespace: str) -> set[tuple[str, ...]]:
        who = f"--as=system:serviceaccount:rights:{account}"
        table = plane.run("kubectl", "auth", "can-i", "--list", who, "-n", namespace)
        return {tuple(row.split()) for row in table.splitlines()}

    granted = rights(f"{release}-sync", "default") - rights("default", "default")
    assert {row[0].partition(".")[0]: row[3:] for row in granted} == dict.fromkeys(
        (*RELEASED_KINDS, "ingressroutes", "ingressroutetcps", "ingressrouteudps", "middlewares", "routes"),
        ("[list]",),
    )
    assert rights(f"{release}-sync", "rights") == rights("default", "rights")
    (job,) = plane.get("rights", "cronjobs").values()
    labels = job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"]
    for service in plane.get("rights", "services").values():
        assert not service["spec"]["selector"].items() <= labels.items()


def ingress(namespace: str, name: str, host: str) -> dict[str, Any]:
    """Its label hides it from the discovery of other tests."""
    backend = {"service": {"name": "web", "port": {"name": "http"}}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "namespace": namespace, "labels": {"test": namespace}},
        "spec": {
            "rules": [
                {"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
            ]
        },
    }


def define(plane: ControlPlane, group: str, kind: str) -> None:
    """Add a kind that has no schema."""
    plural = f"{kind.lower()}s"
    text = SERVICE_MONITORS.replace("monitoring.coreos.com", group)
    text = text.replace("servicemonitors", plural).replace("ServiceMonitor", kind)
    definition = YAML(typ="safe").load(text)
    definition["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved"}
    plane.create(definition)
    wait_for(lambda: not plane.attempt("kubectl", "get", f"{plural}.{group}").returncode, 60, "the kind", 0.5)


def create_http_route(plane: ControlPlane, namespace: str, host: str) -> None:
    define(plane, "gateway.networking.k8s.io", "HTTPRoute")
    spec = {"hostnames": [host], "parentRefs": [{"name": "edge", "port": 80}]}
    route = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "spec": spec}
    plane.create(ingress(namespace, "route", host) | route)


def test_routes_that_may_not_be_listed_are_not_pruned(
    plane: ControlPlane, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The job's script with the chart's role and a real peer, and then the command of the guide."""
    prepare(plane, "kinds")
    options = {"enabled": True, "namespaces": ["kinds"], "prune": True}
    assert upgrade(plane, "kinds", discovery=options | {"schedule": "0 0 29 2 *"}) == ""
    (tmp_path / "token").write_text(plane.run("kubectl", "create", "token", "watchtower-sync", "-n", "kinds"))
    (tmp_path / "ca.crt").symlink_to(plane.folder / "apiserver.crt")
    job: dict[str, Any] = {"__name__": "job"}
    exec((CHART / "files/sync.py").read_text(), job)  # noqa: S102 - the chart has it as a text too
    job["ACCOUNT"] = tmp_path
    peer = Cluster(
        tmp_path, services="db: {heartbeat: 1d}", notify=f"hook: json://{refusing_address()}/", names=("a",)
    )
    for name, value in {
        "KUBERNETES_SERVICE_HOST": "127.0.0.1",
        "KUBERNETES_SERVICE_PORT": plane.url.rpartition(":")[2],
        "WATCHTOWER_URL": f"127.0.0.1:{peer.http['a']}",
        "WATCHTOWER_TOKEN": ADMIN_TOKEN,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }.items():
        monkeypatch.setenv(name, value)

    def synced() -> set[str]:
        return {one["name"] for one in peer.status("a")["services"] if one["name"].startswith("localhost")}

    def create(api: str, kind: str, **content: Any) -> None:
        define(plane, api, kind)
        plane.create(ingress("kinds", "web", "") | {"apiVersion": f"{api}/v1", "kind": kind, **content})

    with contextlib.closing(Target(port=80)), running(peer):
        plane.create(ingress("kinds", "web", "localhost"))
        assert job["sync"](options) == "1 service"
        create("traefik.io", "Middleware", spec={"forwardAuth": {}})
        rule = {"match": "Host(`localhost`) && Path(`/t`)", "middlewares": [{"name": "web"}]}
        create("traefik.io", "IngressRoute", spec={"routes": [rule]})
        status = {"ingress": [{"host": "localhost"}]}
        create("route.openshift.io", "Route", spec={"subdomain": "x", "path": "/o"}, status=status)
        assert job["sync"](options) == "3 services; converted in part: 1 IngressRoute"

        kinds = re.search(r"(?m)^kinds=[^`]*?-o json", (ROOT / "docs/guide/discovery.md").read_text())[0]
        environ = plane.environ | {"PATH": f"{plane.environ['PATH']}:{os.environ['PATH']}"}
        fetched = subprocess.run(["sh", "-c", kinds], env=environ, capture_output=True, check=True).stdout
        assert {"Ingress", "IngressRoute", "Middleware", "Route"} <= {
            one["kind"] for one in json.loads(fetched)["items"]
        }

        skipping = {"skipApiGroups": ["traefik.io", "traefik.containo.us", "route.openshift.io"]}
        words = ("helm", "upgrade", "watchtower", CHART, "-n", "kinds", "--reuse-values", "--no-hooks")
        plane.run(*words, "--values=-", typed=json.dumps({"discovery": skipping}))
        wait_for(lambda: len(job["manifests"](options)[1]) == 2, 30, "the role of earlier charts")
        plane.run("kubectl", "patch", "ingress", "web", "-n", "kinds", "--type=json", "-p", MOVE_PATH)
        with pytest.raises(job["SyncError"], match="nothing is pruned: may not list ingressroutes"):
            job["sync"](options)
        assert synced() == {"localhost", "localhost_new", "localhost_t", "localhost_o"}
        assert job["sync"](options | {"prune": False}).startswith("may not list ingressroutes.traefik.io")
        job["sync"](options | skipping)
        assert synced() == {"localhost_new"}


class Discovering:
    """A release with default timers, whose CronJob runs every minute. One server is behind all hosts."""

    def __init__(self, release: Release, sink: HttpSink, server: Target) -> None:
        self.release, self.sink, self.server = release, sink, server
        hook = f"{release.networks.gateway}:{release.networks.forward(sink.port)}"
        self.config = f"notify:\n  hook: json://{hook}/\n{CONFIG}"
        self.values = {"enabled": True, "schedule": "* * * * *", "selector": f"test={release.namespace}"}

    def subjects(self, service: str) -> list[str]:
        """The status in each message about a service."""
        titles = (one.json["title"] for one in self.sink.received)
        return [title.split()[0] for title in titles if service in title]

    def wait_logged(self, text: str) -> None:
        folder = self.release.kubelet.file.parent
        self.release.until(lambda: any(text in log.read_text() for log in folder.glob("*-sync-*.log")), text)

    def wait_status(self, service: str, status: str | None) -> None:
        self.release.until(lambda: self.release.verdicts().get(service) == status, f"{service} is {status}")

    def wait_messages(self, service: str, count: int) -> None:
        self.release.until(lambda: len(self.subjects(service)) >= count, f"message {count} about {service}")


@pytest.fixture
def discovering(release: Release) -> Iterator[Discovering]:
    release.kubelet.outside += ["shop.test", "blog.test"]
    with (
        HttpSink() as sink,
        contextlib.closing(Target(release.networks.gateway, 80)) as server,
        release.kubelet.serving(),
    ):
        yield Discovering(release, sink, server)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("release", ["found"], indirect=True)
def test_a_deleted_ingress_alerts_until_it_is_pruned(
    plane: ControlPlane, release: Release, discovering: Discovering
) -> None:
    # The peers answer at localhost, whatever the server does. These fill the first page of the list.
    own = {"alb.ingress.kubernetes.io/listen-ports": '[{"HTTP": 8080}]', "watchtower/path": "/livez"}
    others = [ingress("found", f"a-{number}", "localhost") for number in range(500)]
    plane.create(*(one | {"metadata": one["metadata"] | {"annotations": own}} for one in others))
    release.change(config=discovering.config, http=EXPOSED["http"], discovery=discovering.values)
    plane.create(ingress("found", "shop", "shop.test"))
    discovering.wait_status("shop.test", "up")
    discovering.wait_status("kubernetes-discovery", "up")
    revision = release.read("config/revisions")["in_force"]
    discovering.server.hang()
    discovering.wait_messages("shop.test", 1)
    discovering.server.close()
    discovering.server.open()
    discovering.wait_messages("shop.test", 2)

    plane.run("kubectl", "delete", "ingress", "shop", "-n", "found")
    discovering.wait_logged("1 is gone from kubernetes and stays monitored")
    discovering.server.status = 404
    discovering.wait_messages("shop.test", 3)
    assert discovering.subjects("shop.test") == ["[DOWN]", "[RECOVERED]", "[DOWN]"]
    assert release.read("config/revisions")["in_force"] == revision

    assert release.upgrade(discovery={"prune": True}) == ""
    discovering.wait_status("shop.test", None)
    assert discovering.subjects("kubernetes-discovery") == []
    plane.run("kubectl", "delete", "clusterrolebinding", "found:watchtower-sync")
    discovering.wait_messages("kubernetes-discovery", 1)
    assert "cannot list ingresses: HTTP Error 403" in discovering.sink.received[-1].body
    assert "localhost" in release.verdicts()
    assert discovering.subjects("shop.test")[3:] == ["[CLOSED]"]


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("release", ["values"], indirect=True)
def test_an_upgrade_keeps_what_was_discovered_or_says_why_it_refuses(
    plane: ControlPlane, release: Release, discovering: Discovering
) -> None:
    create_http_route(plane, "values", "blog.test")
    release.change(config=discovering.config, http=EXPOSED["http"], readyAfterSeconds=5)
    assert release.upgrade(discovery=discovering.values | {"namespaces": ["values"]}) == ""
    release.rolled_out()
    discovering.wait_status("blog.test", "up")
    release.execute("service", "pause", "blog.test")

    second = (
        discovering.config.replace("first", "second") + "routes: [{match: {namespace: val*}, notify: hook}]"
    )
    assert release.upgrade(config=second) == ""
    release.rolled_out()
    release.wait_up("second")
    release.with_hooks(lambda: plane.run("helm", "rollback", "watchtower", "-n", "values"))
    release.rolled_out()
    release.wait_up("first")

    release.execute("service", "add", "by-hand", "--set", "heartbeat=1d")
    error = release.upgrade(config=second)
    assert "- services.by-hand" in error
    (consent,) = re.findall(r"--set discovery.overwrite=([\w-]+)", error)
    release.rolled_out()
    assert {"first", "by-hand"} <= release.verdicts().keys()
    assert release.upgrade(config=second, discovery={"overwrite": consent}) == ""
    release.rolled_out()
    assert {"first", "second", "by-hand"} & release.verdicts().keys() == {"second"}

    values = json.loads(plane.run("helm", "get", "values", "watchtower", "-n", "values", "-o", "json"))
    plane.run("helm", "uninstall", "watchtower", "-n", "values")
    assert release.upgrade(**values | {"config": second.replace("second", "third")}) == ""
    release.rolled_out()
    release.wait_up("third")

    error = release.upgrade(config=second.replace("interval: 2s", "needs: blog.test"))
    assert "services.second.needs" in error
    assert "The values are not in force" in error
    release.rolled_out()
    assert release.read("status")["paused"] == ["blog.test"]
    assert "config use-files" in release.upgrade(discovery={"enabled": False})


class Operator:
    """Types the commands of the manual into a shell, in a checkout."""

    def __init__(self, release: Release, folder: Path) -> None:
        self.release, self.folder = release, folder
        folder.mkdir()
        (folder / "deploy").symlink_to(ROOT / "deploy")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        environ = self.release.plane.environ
        environ = environ | {"PATH": f"{environ['PATH']}:{os.environ['PATH']}"}
        options = {"cwd": self.folder, "env": environ, "capture_output": True, "text": True, "timeout": 400}
        return self.release.with_hooks(lambda: subprocess.run(["sh", "-c", script], check=False, **options))

    def run(self, *blocks: str) -> str:
        done = self.attempt("".join(f"{{ {block.strip()}\n}} || exit\n" for block in blocks))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def watchtower(self, peer: int, words: str) -> str:
        return self.run(f"kubectl -n watchtower exec watchtower-{peer} -- watchtower {words}")

    def wait_whole(self) -> None:
        self.release.rolled_out()
        assert len(self.release.read("cluster")["members"]) == 3


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("is_too_old", [False, True])
def test_the_upgrades_of_the_manual(tmp_path: Path, *, is_too_old: bool) -> None:
    (tmp_path / "plane").mkdir()
    (pods := tmp_path / "pods").mkdir()
    with (
        cluster(tmp_path / "plane") as plane,
        Networks(tuple("012")) as networks,
        contextlib.closing(Kubelet(plane, "watchtower", networks, pods)) as kubelet,
    ):
        prepare(plane, "watchtower")
        release = Release(plane, kubelet, "watchtower", networks)
        operator = Operator(release, tmp_path / "checkout")
        kubelet.packages["old"] = package_of(TOO_OLD if is_too_old else previous_commit(), tmp_path / "old")
        image = {"repository": "registry.example.com/watchtower", "tag": "old"}
        values = json.dumps({"image": image, "config": CONFIG, "http": EXPOSED["http"]})
        (file := operator.folder / "values.yaml").write_text(values)
        operator.run(commands("kubernetes.md", "Install")[1].splitlines()[0])
        release.rolled_out()
        release.wait_up("first")
        old = kubelet.ready

        file.write_text(values.replace('"old"', '"new"'))
        one_by_one, all_at_once = commands("kubernetes.md", "Upgrade")
        operator.run(one_by_one.partition("&&")[0])
        if is_too_old:
            release.until(lambda: "stop all peers" in (pods / "watchtower-2.log").read_text(), "the reason")
            until = time.monotonic() + 20
            release.until(lambda: time.monotonic() > until, "time for the rollout to go on")
            assert len(kubelet.ready) == len(kubelet.ready & old) == 2
            assert release.read("cluster")["gate"] < COMMAND_VERSION
            assert release.read("status")["alerter"] in ("watchtower-0", "watchtower-1")
            operator.run(all_at_once)
        else:
            assert release.rolled_out() == 2
        operator.wait_whole()
        release.wait_up("first")
        upgraded = release.read("cluster")
        assert upgraded["gate"] == COMMAND_VERSION
        assert [peer["version"] for peer in upgraded["peers"]] == [__version__] * 3


@pytest.mark.timeout(1200)
def test_the_recovery_commands_of_the_manual(tmp_path: Path) -> None:
    """Word for word, so with a control plane of its own. The platform assigns the user ids."""
    (tmp_path / "plane").mkdir()
    (pods := tmp_path / "pods").mkdir()
    with (
        cluster(tmp_path / "plane") as plane,
        Networks(tuple("0123")) as networks,
        contextlib.closing(Kubelet(plane, "watchtower", networks, pods)) as kubelet,
        kubelet.serving(),
        HttpSink() as sink,
    ):
        prepare(plane, "watchtower")
        release = Release(plane, kubelet, "watchtower", networks)
        operator = Operator(release, tmp_path / "checkout")
        values = {"zones": ZONES, "config": CONFIG, "http": EXPOSED["http"], "assignedUserIds": True}
        release.change(**values)
        assert (pods / "0/watchtower/data").stat().st_uid == ASSIGNED_ID
        hook = f"{networks.gateway}:{networks.forward(sink.port)}"
        added = f"  added: {{url: 'tcp://127.0.0.1:8080', interval: 2s}}\nnotify: {{hook: 'json://me:typed-in@{hook}/'}}\n"
        (revision := tmp_path / "revision.yaml").write_text(kubelet.file.read_text() + added)
        release.execute("apply", str(revision), "--yes")
        release.wait_up("added")

        operator.run(commands("kubernetes.md", "Change the configuration")[0])
        assert "added:" in (operator.folder / "pulled/watchtower.yaml").read_text()
        (secret,) = (operator.folder / "pulled/secrets/pulled").iterdir()
        assert "typed-in" in secret.read_text()
        key, backup = commands("kubernetes.md", "Take a backup")
        operator.run(key, backup)
        saved = (operator.folder / "watchtower.backup").read_bytes()

        truncating = 'kubectl() { command kubectl "$@" | head -c 1000; }\n'
        assert "did NOT match" in operator.attempt(truncating + backup).stderr

        _replace_a_peer(operator)
        operator.watchtower(1, "service add later --set url=tcp://127.0.0.1:8080 --set interval=2s")
        release.wait_up("later")
        lost = (f"pvc/data-watchtower-{number} pod/watchtower-{number}" for number in (0, 2))
        operator.run(f"kubectl -n watchtower delete {' '.join(lost)}")
        release.until(lambda: not kubelet.fetch("1", "/quorum"), "the loss of the majority")
        assert operator.attempt(backup).returncode
        assert (operator.folder / "watchtower.backup").read_bytes() == saved
        choose, stop, rescue, restore, start = commands("kubernetes.md", "Restore or rescue")
        assert operator.attempt(start).returncode, "without a chosen peer, no volume may be deleted"
        operator.run("peer=watchtower-1", stop, rescue, start)
        operator.wait_whole()
        release.wait_up("later")

        operator.run("helm uninstall watchtower -n watchtower", "kubectl -n watchtower delete pvc --all")
        release.change(**values)
        assert "added" not in release.verdicts()
        operator.run(choose, stop, restore, start)
        operator.wait_whole()
        release.wait_up("added")
        assert "later" not in release.verdicts()
        operator.watchtower(2, "service add broken --set url=tcp://127.0.0.1:1 --set interval=2s")
        release.until(lambda: any("[DOWN] broken" in one.json["title"] for one in sink.received), "the alert")
        release.change(peers=4)


def _replace_a_peer(operator: Operator) -> None:
    """Its node dies, and then its volume."""
    release = operator.release
    delete_node, empty_volume = commands("kubernetes.md", "Replace a peer")
    name = release.plane.get("watchtower", "pods")["watchtower-2"]["spec"]["nodeName"]
    release.kubelet.dead.add(name)
    operator.run(delete_node.replace("NODE", name))
    operator.wait_whole()
    (mark := release.kubelet.file.with_name("2") / "watchtower" / "old").touch()
    operator.run(empty_volume)
    operator.wait_whole()
    assert not mark.exists()
    assert "added" in operator.watchtower(2, "config show")
