"""The chart's job that turns Ingresses and routes into services."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from manifest import CHART
from ruamel.yaml import YAML
from support.cli.commands import refusing_address
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.repo.source import ROOT
from support.servers.chart import CONFIG, EXPOSED, SERVICE_MONITORS, Release, prepare, upgrade
from support.servers.kubernetes import ControlPlane
from support.sinks.http import HttpSink

pytestmark = pytest.mark.full

RELEASED_KINDS = ("ingresses", "httproutes", "gateways", "listenersets")
MOVE_PATH = '[{"op": "replace", "path": "/spec/rules/0/http/paths/0/path", "value": "/new"}]'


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
