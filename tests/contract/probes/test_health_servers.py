"""The health endpoints of real servers, each with a component that is really broken."""

from __future__ import annotations

import contextlib
import json
import signal
import socket

import pytest
from support.children import started
from support.ports import free_ports
from support.probes.probing import probe_until, probe_url
from support.servers.databases import downloaded
from support.servers.kubernetes import control_plane

from watchtower.core.probing.health import components_of

pytestmark = pytest.mark.full

# Decorators are applied by hand, so that no compiler is needed.
TERMINUS = """
const {Controller, Get, Inject, Module} = require("@nestjs/common");
const {NestFactory} = require("@nestjs/core");
const terminus = require("@nestjs/terminus");
const [port, redis] = process.argv.slice(1).map(Number);
class Health {
  constructor(health, memory, remote) { Object.assign(this, {health, memory, remote}); }
  check() {
    return this.health.check([
      () => this.memory.checkHeap("heap", 2 ** 32),
      () => this.remote.pingCheck("redis", {transport: 0, options: {host: "127.0.0.1", port: redis}}),
    ]);
  }
}
[terminus.HealthCheckService, terminus.MemoryHealthIndicator, terminus.MicroserviceHealthIndicator]
  .forEach((type, index) => Inject(type)(Health, undefined, index));
Get()(Health.prototype, "check", Object.getOwnPropertyDescriptor(Health.prototype, "check"));
Controller("health")(Health);
class App {}
Module({imports: [terminus.TerminusModule], controllers: [Health]})(App);
NestFactory.create(App).then(app => app.listen(port, "127.0.0.1"));
"""


@contextlib.contextmanager
def _running(folder, *words):
    with started(list(map(str, words)), cwd=folder, stop_signal=signal.SIGKILL) as process:
        yield process


def _states(result):
    return {one.name: one.state for one in components_of(result.facts)}


def test_kube_apiserver_without_etcd(tmp_path):
    with control_plane(tmp_path) as plane:
        keys = {"ca": str(tmp_path / "apiserver.crt"), "auth": {"bearer": plane.token}}
        assert _states(probe_url(f"{plane.url}/readyz?verbose", **keys))["etcd"] == "up"
        assert probe_url(f"{plane.url}/readyz", expect="health == up", **keys).opinion == "up"
        plane.processes["etcd"].kill()
        reason = r"^HTTP 500: etcd and etcd-readiness are down \(\d+ other components are up\)$"
        assert probe_until(reason, f"{plane.url}/readyz", **keys).opinion == "down"


def test_etcd_without_quorum(tmp_path):
    client_a, client_b, raft_a, raft_b = (f"http://127.0.0.1:{port}" for port in free_ports(4))

    def member(name, client, raft):
        options = (
            f"--name={name} --listen-client-urls={client} --advertise-client-urls={client} "
            f"--listen-peer-urls={raft} --initial-advertise-peer-urls={raft} "
            f"--initial-cluster=a={raft_a},b={raft_b}"
        )
        return _running(tmp_path, downloaded("etcd") / "bin/etcd", *options.split())

    url = f"{client_a}/health"  # the etcd of conda-forge is older than /readyz
    with member("a", client_a, raft_a):
        with member("b", client_b, raft_b):
            probe_until("^HTTP 200 in", url, expect="health == up")
        assert probe_until("^health is down", url, expect="health == up").opinion == "down"


def test_terminus_without_its_dependency():
    port, redis = free_ports(2)
    url = f"http://127.0.0.1:{port}/health"
    with _running(downloaded("terminus"), "node", "--eval", TERMINUS, port, redis):
        with socket.create_server(("127.0.0.1", redis)):
            assert _states(probe_until("HTTP 200", url)) == {"heap": "up", "redis": "up"}
        assert probe_url(url).text == "HTTP 503: redis is down (1 other component is up)"


def test_consul_with_a_failing_check(tmp_path):
    port, server, serf, redis = free_ports(4)
    config = {
        "disable_update_check": True,
        "ports": {"http": port, "server": server, "serf_lan": serf, "serf_wan": -1, "dns": -1, "grpc": -1},
        "service": {
            "name": "shop",
            "check": {"name": "redis", "tcp": f"127.0.0.1:{redis}", "interval": "1s"},
        },
    }
    (tmp_path / "consul.json").write_text(json.dumps(config))
    api, keys = f"http://127.0.0.1:{port}/v1", {"expect": "health != down"}
    with _running(tmp_path, downloaded("consul") / "bin/consul", "agent", "-dev", "-config-file=consul.json"):
        with socket.create_server(("127.0.0.1", redis)):
            probe_until("^HTTP 200 in", f"{api}/health/checks/shop", **keys)
            assert probe_url(f"{api}/health/state/critical", **keys).opinion == "up"
        for path in (
            "health/checks/shop",
            "health/service/shop",
            "health/state/critical",
            "agent/checks",
            "agent/health/service/id/shop",
        ):
            assert probe_until("^redis is down", f"{api}/{path}", **keys).opinion == "down"
        assert probe_url(f"{api}/health/service/shop?passing", **keys).text.startswith(
            "Consul lists no instance"
        )
        assert "says down: redis is down" in probe_url(f"{api}/health/state/any").text
