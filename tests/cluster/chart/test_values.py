"""What the values of the chart render, and that running peers follow them."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from manifest import CHART, MANIFEST, TEMPLATE, VALUES, generated
from ruamel.yaml import YAML
from support.cluster.processes import wait_for
from support.repo.source import ROOT
from support.servers.chart import CONFIG, EXPOSED, IMAGE, NODES, SECRET, ZONES, Release, prepare, upgrade
from support.servers.kubernetes import ControlPlane

from watchtower.config.loader import load

pytestmark = pytest.mark.full

RELEASED = "e834f713"
"""The commit of 0.15.0."""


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
