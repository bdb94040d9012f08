"""`python -m tests.manifest`: generate the plain Kubernetes manifest from the chart. Needs `helm`."""

from __future__ import annotations

import hashlib
import re
import subprocess
from pathlib import Path

DEPLOY = Path(__file__).resolve().parent.parent / "deploy"
CHART = DEPLOY / "helm" / "watchtower"
VALUES = DEPLOY / "kubernetes" / "values.yaml"
MANIFEST = DEPLOY / "kubernetes" / "watchtower.yaml"
TEMPLATE = ("template", "watchtower", str(CHART), "--namespace=watchtower", f"--values={VALUES}")
_HEAD = """\
# Three peers in three zones. Create the Secret and enter your image: docs/operations/kubernetes.md.
# Generated from deploy/helm/watchtower by `python -m tests.manifest`.
"""


def stamped(objects: str) -> str:
    """The manifest with a checksum of it and its sources, by which a test without helm sees it is stale."""
    sources = [VALUES, *sorted(CHART.glob("*.yaml")), *sorted(CHART.glob("templates/[!.]*"))]
    checksum = hashlib.sha256(b"".join(map(Path.read_bytes, sources)) + objects.encode()).hexdigest()
    return f"{_HEAD}# Checksum: {checksum[:16]}\n{objects}"


def generated(rendered: str) -> str:
    """The manifest for the output of `helm template`, whose blank lines depend on the version."""
    return stamped(re.sub(r"(?m)^(# Source: .*)?\n", "", rendered))


if __name__ == "__main__":
    MANIFEST.write_text(generated(subprocess.check_output(["helm", *TEMPLATE], text=True)), encoding="utf-8")
