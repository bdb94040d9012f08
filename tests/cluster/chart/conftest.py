"""A control plane for each file, and the chart in a namespace of it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster.networks import Networks
from support.servers.chart import Release, cluster, prepare
from support.servers.kubernetes import ControlPlane, Kubelet


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with cluster(tmp_path_factory.mktemp("kubernetes")) as made:
        yield made


@pytest.fixture
def release(plane: ControlPlane, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Release]:
    prepare(plane, namespace := getattr(request, "param", "live"))
    with (
        Networks(tuple("012345")) as networks,
        contextlib.closing(Kubelet(plane, namespace, networks, tmp_path)) as kubelet,
    ):
        yield Release(plane, kubelet, namespace, networks)
