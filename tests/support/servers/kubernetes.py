"""A Kubernetes control plane on loopback, and a stand-in for the kubelet that runs pods as processes."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import secrets
import shutil
import signal
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.children import kill_group, started, stop
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.ports import free_ports
from support.servers.containers import HOME, IMAGE_ENVIRON, PACKAGE, confined
from support.servers.databases import downloaded
from support.servers.kubelet_api import kubelet_api

_PACKAGES = ("etcd", "kubernetes-server", "kubernetes-client", "kubernetes-helm")
_CONTROLLERS = (
    "statefulset,deployment,replicaset,job,cronjob,disruption,serviceaccount,garbagecollector,"
    "persistentvolume-binder,pvc-protection,podgc"
)
ASSIGNED_ID = 1_000_680_000
"""For a pod that names no user, as OpenShift assigns it: with group 0, and as the group of the volume."""


class ControlPlane:
    """The programs see no kubeconfig and no home folder but those in `folder`."""

    def __init__(self, folder: Path) -> None:
        self.environ = {
            "PATH": os.pathsep.join(str(downloaded(package) / "bin") for package in _PACKAGES),
            "HOME": str(folder),
            "KUBECONFIG": str(folder / "kubeconfig"),
        }
        self.token = secrets.token_hex()
        self.url = ""
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def attempt(self, *words: object, typed: str = "") -> subprocess.CompletedProcess[str]:
        """Run `helm` or `kubectl`."""
        return subprocess.run(
            list(map(str, words)), env=self.environ, input=typed, capture_output=True, text=True, check=False
        )

    def run(self, *words: object, typed: str = "") -> str:
        """The output of a command that must succeed."""
        done = self.attempt(*words, typed=typed)
        assert done.returncode == 0, done.stderr
        assert "PodSecurity" not in done.stderr
        return done.stdout

    def create(self, *objects: dict[str, Any]) -> None:
        """Create objects, by default of the core API."""
        text = "".join(json.dumps({"apiVersion": "v1"} | one) for one in objects)
        self.run("kubectl", "create", "--filename=-", typed=text)

    def get(self, namespace: str, kind: str) -> dict[str, Any]:
        """The objects of a kind, by name."""
        items = json.loads(self.run("kubectl", "get", kind, "-n", namespace, "--output=json"))["items"]
        return {one["metadata"]["name"]: one for one in items}


@contextlib.contextmanager
def control_plane(folder: Path) -> Iterator[ControlPlane]:
    """etcd, the API server, the scheduler and the controllers, without nodes."""
    plane, (client, peer, api) = ControlPlane(folder), free_ports(3)
    plane.url = f"https://127.0.0.1:{api}"
    subprocess.run(["openssl", "genrsa", "-out", folder / "accounts.key"], check=True, capture_output=True)
    (folder / "tokens").write_text(f"{plane.token},test,1,system:masters\n")
    server = {"server": plane.url, "certificate-authority": "apiserver.crt"}
    config = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": plane.token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").write_text(json.dumps(config))
    with contextlib.ExitStack() as stack:

        def start(line: str) -> None:
            program = line.split(maxsplit=1)[0]
            log = stack.enter_context((folder / f"{program}.log").open("w"))
            options = {"cwd": folder, "env": plane.environ, "stdout": log, "stderr": log}
            server = started(line.split(), stop_signal=signal.SIGKILL, **options)
            plane.processes[program] = stack.enter_context(server)

        etcd, raft = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
        start(
            f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={raft} "
            f"--initial-advertise-peer-urls={raft} --initial-cluster=default={raft}"
        )
        start(
            f"kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={api} --cert-dir=. "
            "--advertise-address=127.0.0.1 --endpoint-reconciler-type=none --token-auth-file=tokens "
            "--authorization-mode=RBAC --service-account-issuer=test --service-account-key-file=accounts.key "
            "--service-account-signing-key-file=accounts.key --service-cluster-ip-range=192.0.2.0/24 "
            "--disable-admission-plugins=TaintNodesByCondition "
            # The stand-in for the kubelet speaks WebSocket, and not SPDY.
            "--feature-gates=TranslateStreamCloseWebsocketRequests=false"
        )
        wait_for(lambda: plane.attempt("kubectl", "get", "--raw=/readyz").stdout == "ok", 90, "the API", 0.5)
        common = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false"
        start(f"kube-scheduler {common}")
        start(f"kube-controller-manager {common} --controllers={_CONTROLLERS}")
        yield plane


class Kubelet:
    """Runs the peers and Jobs of a namespace. Peer N gets the network N, and its volume is the folder N.

    A pod with a volume runs as its user. A new claim empties the folder.
    """

    def __init__(self, plane: ControlPlane, namespace: str, networks: Networks, folder: Path) -> None:
        self._plane, self._namespace, self._networks, self._folder = plane, namespace, networks, folder
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.file = folder / "watchtower.yaml"
        self.ready: set[str] = set()
        """The ids of the pods whose peers are ready."""
        self.outside = ["kubernetes.default.svc"]
        """The names that lead to the test process."""
        self.dead: set[str] = set()
        """The nodes that have lost power."""
        self.packages: dict[str, Path] = {}
        """By image tag, the release that peers run instead of this one."""
        self._claims: dict[str, str] = {}
        folder.chmod(0o755)
        self._api_port = networks.forward(int(plane.url.rpartition(":")[2]))

    def sync(self) -> None:
        """Start and stop processes, report their status, and update the file."""
        pods = self._plane.get(self._namespace, "pods")
        self.ready = set()
        for pod in pods.values():
            if pod["spec"].get("nodeName") in self.dead:
                if process := self._processes.pop(pod["metadata"]["uid"], None):
                    kill_group(process)
            elif "deletionTimestamp" in pod["metadata"]:
                self._stop(pod)
            elif "nodeName" in pod["spec"]:
                self._report(pod, *self._status(pod))
        self._write_file()

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """Let kubectl and Helm read the output of pods, and run commands in them."""

        def in_pod(name: str, words: list[str]) -> tuple[list[str], dict[str, str]]:
            pod = self._plane.get(self._namespace, "pods")[name]
            return self._confined(pod, *words)

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self._plane.folder / "apiserver.crt", self._plane.folder / "apiserver.key")
        (port,) = free_ports(1)
        address = {"type": "InternalIP", "address": self._networks.gateway}
        status = {"addresses": [address], "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}
        nodes = self._plane.get(self._namespace, "nodes")
        self._plane.run(
            "kubectl", "patch", "node", *nodes, "--subresource=status", "-p", json.dumps({"status": status})
        )
        with kubelet_api(self._networks.gateway, port, tls, self._folder, in_pod):
            yield

    def close(self) -> None:
        """End every process."""
        for process in self._processes.values():
            kill_group(process)

    def command(self, network: str, *words: str) -> list[str]:
        """A command in a pod. `ip netns exec` gives it mounts of its own."""
        (self._folder / network / "watchtower").mkdir(parents=True, exist_ok=True)
        mounts = f'mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/{network}" /var/lib && exec "$@"'
        return [*self._networks.prefix()[network], "sh", "-c", mounts, str(self._folder), *words]

    def environ(self, pod: dict[str, Any]) -> dict[str, str]:
        """The variables of a pod."""
        (container,) = pod["spec"]["containers"]
        found = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PYTHONUNBUFFERED": "1"}
        found |= {"KUBERNETES_SERVICE_HOST": self.outside[0], "KUBERNETES_SERVICE_PORT": str(self._api_port)}
        for source in container.get("envFrom", ()):
            found |= self._secret(source["secretRef"]["name"])
        for variable in container["env"]:
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = pod["metadata"]["name"]
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    value = self._secret(name)[key]
                case _:
                    value = variable["value"].replace("/etc/watchtower", str(self._folder))
            found[variable["name"]] = value
        return found

    def fetch(self, network: str, path: str, token: str = "") -> str:
        """A peer's response, or "" for an error."""
        opener = urllib.request.build_opener()
        opener.addheaders = [("Authorization", f"Bearer {token}")] * bool(token)
        url = f"http://{self._networks.address[network]}:8080{path}"
        try:
            with opener.open(url, timeout=5) as response:
                return response.read().decode()
        except OSError:
            return ""

    def _confined(self, pod: dict[str, Any], *words: str) -> tuple[list[str], dict[str, str]]:
        """A command in a pod that has a volume, and its variables."""
        security, network = pod["spec"]["securityContext"], _claim(pod)[-1]
        ids = [security.get("runAsUser", ASSIGNED_ID), security.get("runAsGroup", 0)]
        ids.append(security.get("fsGroup", ASSIGNED_ID))
        uid = self._plane.get(self._namespace, "persistentvolumeclaims")[_claim(pod)]["metadata"]["uid"]
        if self._claims.setdefault(network, uid) != uid:
            shutil.rmtree(self._folder / network, ignore_errors=True)
            self._claims[network] = uid
        (volume := self._folder / network / "watchtower").mkdir(parents=True, exist_ok=True)
        os.chown(volume, 0, ids[-1])
        volume.chmod(0o2775)
        mounts = {HOME: volume, "/etc/watchtower": self._folder, "/etc/hosts": self._folder / "hosts"}
        if package := self.packages.get(pod["spec"]["containers"][0]["image"].rpartition(":")[2]):
            mounts[PACKAGE] = package
        environ = {
            name: value.replace(str(self._folder), "/etc/watchtower")
            for name, value in self.environ(pod).items()
        }
        command = [*self._networks.prefix()[network], *confined(self._folder, mounts, ids, words)]
        return command, environ | IMAGE_ENVIRON

    def _secret(self, name: str) -> dict[str, str]:
        data = self._plane.get(self._namespace, "secrets")[name]["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def _write_file(self) -> None:
        for one in self._plane.get(self._namespace, "configmaps").values():
            for name, text in one["data"].items():
                (new := self._folder / "new").write_text(text)
                new.replace(self._folder / name)

    def _with_account(self, pod: dict[str, Any], *words: str) -> tuple[str, ...]:
        """The command with the token of its service account, if the pod mounts one."""
        if pod["spec"].get("automountServiceAccountToken") is False:
            return words
        run = self._folder / pod["metadata"]["uid"]
        (account := run / "secrets/kubernetes.io/serviceaccount").mkdir(parents=True)
        create = ("kubectl", "create", "token", pod["spec"]["serviceAccountName"], "-n", self._namespace)
        (account / "token").write_text(self._plane.run(*create))
        (account / "ca.crt").symlink_to(self._plane.folder / "apiserver.crt")
        return "sh", "-c", 'mount --no-mtab --bind "$0" /var/run && exec "$@"', str(run), *words

    def _write_hosts(self) -> None:
        ((name, one),) = self._plane.get(self._namespace, "statefulsets").items()
        domain = f"{one['spec']['serviceName']}.{self._namespace}.svc.cluster.local"
        lines = (f"{address} {name}-{key}.{domain}\n" for key, address in self._networks.address.items())
        (self._folder / "hosts").write_text(
            "".join(lines) + f"{self._networks.gateway} {' '.join(self.outside)}\n"
        )

    def _status(self, pod: dict[str, Any]) -> tuple[str, bool]:
        (container,) = pod["spec"]["containers"]
        owner = pod["metadata"].get("ownerReferences", [{}])[0].get("kind")
        if owner == "Job":
            code = self._process(pod, *container["command"], *container.get("args", ())).poll()
            return {None: "Running", 0: "Succeeded"}.get(code, "Failed"), False
        if owner == "StatefulSet":
            network = pod["metadata"]["name"][-1]
            assert self._process(pod, "watchtower", "run").poll() is None, f"peer {network} has ended"
            if not self.fetch(network, container["readinessProbe"]["httpGet"]["path"]):
                return "Running", False
            self.ready.add(pod["metadata"]["uid"])
        elif owner is None:
            assert not [key for key in container if key.endswith("Probe")], "a probe would restart this pod"
            assert self._process(pod, *container["command"]).poll() is None
        return "Running", True

    def _process(self, pod: dict[str, Any], *words: str) -> subprocess.Popen[bytes]:
        if not (self._folder / "hosts").exists():
            self._write_hosts()
        if (uid := pod["metadata"]["uid"]) not in self._processes:
            self._write_file()
            if _claim(pod):
                command, environ = self._confined(pod, *words)
            else:
                command, environ = self.command("0", *self._with_account(pod, *words)), self.environ(pod)
            with (self._folder / f"{pod['metadata']['name']}.log").open("a") as log:
                self._processes[uid] = subprocess.Popen(
                    command, env=environ, cwd="/", start_new_session=True, stdout=log, stderr=log
                )
        return self._processes[uid]

    def _stop(self, pod: dict[str, Any]) -> None:
        if process := self._processes.pop(pod["metadata"]["uid"], None):
            stop(process, timeout_s=30)
            kill_group(process)  # the children end with their container
        self._kubectl("delete", pod, "--force", "--wait=false")

    def _report(self, pod: dict[str, Any], phase: str, is_ready: bool) -> None:
        conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", ())}
        if (pod["status"]["phase"], conditions.get("Ready")) != (phase, str(is_ready)):
            status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
            self._kubectl("patch", pod, "--subresource=status", "--patch", json.dumps({"status": status}))

    def _kubectl(self, verb: str, pod: dict[str, Any], *words: str) -> None:
        self._plane.attempt("kubectl", verb, "pod", pod["metadata"]["name"], "-n", self._namespace, *words)


def _claim(pod: dict[str, Any]) -> str:
    """The name of a pod's volume claim, or ""."""
    claims = (one.get("persistentVolumeClaim") for one in pod["spec"].get("volumes", ()))
    return next((claim["claimName"] for claim in claims if claim), "")
