"""The Kubernetes manifest against the published schemas, and against the program that it starts."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from manifest import MANIFEST, stamped
from ruamel.yaml import YAML

from watchtower.config.loader import load
from watchtower.core.rules.chaos_builtin import FREEZE_S
from watchtower.core.rules.heartbeat import curl_line
from watchtower.core.settings import DEFAULT_INTERVAL_S

TEXT = MANIFEST.read_text(encoding="utf-8")
BUDGET, CONFIG_MAP, PEERS, PAGES, READY, STATEFUL_SET = YAML(typ="safe", pure=True).load_all(TEXT)
SPEC = STATEFUL_SET["spec"]
(CONTAINER,) = SPEC["template"]["spec"]["containers"]


def validate(path: Path, version: str) -> subprocess.CompletedProcess[str]:
    """Check a file against the schemas of one version of Kubernetes; unknown keys are errors."""
    command = [Path(sys.executable).with_name("kubernetes-validate"), "--strict", "-k", version, path]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("version", ["1.30", "1.37"])
def test_the_manifest_fits_the_schema(version: str) -> None:
    """Each of the six objects is checked, and is valid."""
    done = validate(MANIFEST, version)
    assert (done.returncode, done.stdout.count("passed for resource")) == (0, 6), done.stdout + done.stderr


def test_the_schema_refuses_a_misspelt_key(tmp_path: Path) -> None:
    """The check reaches into the container."""
    (path := tmp_path / "wrong.yaml").write_text(TEXT.replace("livenessProbe", "lifenessProbe"))
    done = validate(path, "1.37")
    assert done.returncode != 0
    assert "lifenessProbe" in done.stdout


def test_each_pod_is_a_peer_at_its_dns_name(tmp_path: Path) -> None:
    """The configuration loads with the documented Secret, and keeps its data on the volume."""
    (path := tmp_path / "watchtower.yaml").write_text(CONFIG_MAP["data"]["watchtower.yaml"])
    secret = {"CLUSTER_SECRET": "0f9b7c52d1a84e63b5f0c6e2a7d91834", "ADMIN_TOKEN": "5d1c0b8e4f7a4d2e"}
    peers = YAML(typ="safe", pure=True).load(path)["cluster"]["peers"]
    mounts = {mount["name"]: Path(mount["mountPath"]) for mount in CONTAINER["volumeMounts"]}
    assert list(peers) == [f"{STATEFUL_SET['metadata']['name']}-{n}" for n in range(SPEC["replicas"])]
    assert SPEC["serviceName"] == PEERS["metadata"]["name"]
    for pod, addresses in peers.items():
        host = f"{pod}.{SPEC['serviceName']}.{PEERS['metadata']['namespace']}.svc.cluster.local"
        assert addresses == {"raft": f"{host}:7700", "http": f"http://{host}:8080"}
        assert Path(load(path, peer=pod, environ=secret).storage_path).parent == mounts["data"]


def test_a_majority_can_form_and_is_kept() -> None:
    """Pods find each other before they are ready, leave one at a time, and outlive a loss of quorum."""
    labels = SPEC["template"]["metadata"]["labels"]
    assert PEERS["spec"]["selector"] == PAGES["spec"]["selector"] == READY["spec"]["selector"] == labels
    assert BUDGET["spec"] == {"maxUnavailable": 1, "selector": {"matchLabels": labels}}
    assert SPEC["podManagementPolicy"] == "Parallel"
    assert PEERS["spec"]["publishNotReadyAddresses"]
    paths = [CONTAINER[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "liveness", "readiness")]
    assert paths == ["/livez", "/livez", "/readyz?last_resort=1"]
    assert CONTAINER["readinessProbe"]["initialDelaySeconds"] >= DEFAULT_INTERVAL_S


def test_a_frozen_peer_outlives_its_experiment() -> None:
    """The first probe may fail as the freeze begins; the last must come after its end."""
    probe = CONTAINER["livenessProbe"]
    assert (probe["failureThreshold"] - 1) * probe["periodSeconds"] > FREEZE_S


def test_the_manifest_is_generated_from_this_chart() -> None:
    """Neither has been edited since."""
    assert stamped(TEXT[TEXT.index("---\n") :]) == TEXT, "run `python -m tests.manifest`"


def test_the_manifest_can_replace_the_released_one() -> None:
    """The names, the immutable fields and the configuration are the same."""

    def lasting(text: str) -> dict[tuple[str, ...], object]:
        yaml, found = YAML(typ="safe", pure=True), {}
        for one in list(yaml.load_all(text)):
            content = one.get("spec") or yaml.load(one["data"]["watchtower.yaml"])
            for mutable in ("template", "minReadySeconds"):
                content.pop(mutable, None)
            found[one["kind"], one["metadata"]["namespace"], one["metadata"]["name"]] = content
        return found

    now = lasting(TEXT)
    affinity = now["Service", "watchtower", "watchtower"].pop("sessionAffinityConfig")
    assert affinity["clientIP"]["timeoutSeconds"] < int(re.search(r"-m (\d+)", curl_line(["url"]))[1])
    del now["Service", "watchtower", READY["metadata"]["name"]]
    assert now == lasting(Path(__file__).with_name("released-manifest.yaml").read_text())
