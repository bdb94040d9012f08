"""Three peers on hosts of their own, and all that they talk to: nameservers, services, channel, watchdog.

It runs in the namespaces that cell.py makes, so addresses, ports and paths are fixed, and nothing is cleaned
up: processes, mounts and devices end with the namespaces.
"""

from __future__ import annotations

import contextlib
import fcntl
import http.server
import itertools
import os
import select
import shutil
import socket
import socketserver
import ssl
import struct
import subprocess
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from support.cluster.networks import Networks
from support.cluster.processes import ADMIN_TOKEN, PEERS, TESTS, Cluster, wait_for
from support.servers.nameserver import Nameserver, View
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca

FOLDER = Path("/mnt")
"""Where the cell's folder is mounted: every user can reach it, and no cause is named by its path."""
CHANNEL, WATCHDOG, PROXY, SERVICES = (f"{name}.site.test" for name in ("chat", "switch", "relay", "www"))
CHANNEL_IPV6, REFUSING_IPV6, SILENT_IPV6 = (f"2001:db8::{number}" for number in (4, 8, 9))
RAFT_PORT = 7700
HEALTHY = ("blog", "wiki", *(f"wiki{number}" for number in range(2, 401)))
PING_EVERY_S = 10
RESTART_S = 2.0
"""RestartSec of the systemd unit."""
NOBODY = 65_534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
_PAGE_BYTES = 4096
_CLOCK_SOURCE = Path(__file__).with_name("wall_clock.c")

_CONFIGURATION = """\
cluster:
  name: site
  secret: ${{file:{secrets}/cluster}}
  peers: {{{peers}}}
notify:
  chat: ${{file:{secrets}/chat}}
watchdog: {{ping: 'https://{watchdog}/ping', every: {ping_every_s}s}}
http: {{listen: '${{WT_HTTP}}', anonymous_read: true, tokens: {{ops: {{scope: admin, token: {token}}}}}}}
storage: {{path: '${{WT_DISK}}'}}
services:
  blog: http://{address}/blog
{wikis}
{failing}
"""
_WIKI = "  {name}: {{url: '{url}/wiki', expect: ['status == 200', 'time < 800ms']}}"
_SECRETS = FOLDER / "secrets"
"""Each peer has its own folder here: with different paths their configurations would differ."""
_OWN_FILES = (
    'mount --bind "$0/resolv.conf" /etc/resolv.conf && mount --bind "$0/hosts" /etc/hosts'
    f' && mount --bind "$0/secrets" {_SECRETS} && exec "$@"'
)


@dataclass(frozen=True)
class Setup:
    """What a fault needs to be in place before the peers start."""

    failing: int = 1
    """How many services will answer 503."""
    is_failing_named: bool = False
    """Their probes need a lookup."""
    wikis: int = 1
    """How many healthy services need a lookup, each of its own name, and have a condition on time."""
    resolv_conf: str = ""
    """What follows the two nameservers in that file."""
    mount: str = ""
    """The folder of each peer that is a faulty mount: `data`, `ca` or `secrets`."""
    has_proxy: bool = False
    has_own_clock: bool = False
    is_unprivileged: bool = False


@dataclass(frozen=True)
class Request:
    """A message or a ping. It came through a proxy if its source is loopback."""

    at_boot: float
    source: str
    body: bytes


class Web(socketserver.ThreadingTCPServer):
    """The services, the channel and the watchdog, on every address of the test process."""

    address_family = socket.AF_INET6
    daemon_threads = True
    request_queue_size = 256

    def __init__(self, port: int, hosts: Hosts, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("::", port), _WebHandler)
        self.hosts, self._tls = hosts, tls
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: socket.socket, client_address: tuple) -> None:
        """Shake hands in the connection's thread, so that a client that hangs holds up no other."""
        with (
            contextlib.suppress(OSError),
            self._tls.wrap_socket(request, server_side=True) if self._tls else request as connection,
        ):
            super().finish_request(connection, client_address)


class _WebHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        hosts = self.server.hosts
        if self.path == "/ping":
            hosts.pings.append(self._request(b""))
        elif self.path == "/wiki":
            hosts.probers.add(self.client_address[0])
        self._answer(503 if hosts.is_outage and self.path[1:] in hosts.failing else 200)

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        if len(body := self.rfile.read(length)) == length:
            self.server.hosts.messages.append(self._request(body))
            self._answer(200)

    def _request(self, body: bytes) -> Request:
        return Request(time.monotonic(), self.client_address[0].removeprefix("::ffff:"), body)

    def _answer(self, status: int) -> None:
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Say nothing."""


class LogPipe:
    """Copies a peer's output to its log file, as a log driver does."""

    def __init__(self, file: Path) -> None:
        self._read_end, self.write_end = os.pipe()
        fcntl.fcntl(self.write_end, fcntl.F_SETPIPE_SZ, _PAGE_BYTES)
        self._file = file
        self._is_stopping = False
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def _follow(self) -> None:
        while not self._is_stopping:
            self.copy()

    def copy(self) -> None:
        """Empty the pipe once."""
        if select.select([self._read_end], [], [], 0.2)[0]:
            with self._file.open("ab") as log:
                log.write(os.read(self._read_end, _PAGE_BYTES).replace(b"\0", b""))

    def block(self) -> None:
        """Read no more, and fill the pipe."""
        self._is_stopping = True
        self._thread.join()
        # Opened anew, as O_NONBLOCK would otherwise reach the peer's descriptor too.
        filler = os.open(f"/proc/self/fd/{self.write_end}", os.O_WRONLY | os.O_NONBLOCK)
        with contextlib.suppress(BlockingIOError):
            while os.write(filler, b"\0"):
                pass
        os.close(filler)

    def close(self) -> None:
        """End as a reader that crashes."""
        self.block()
        os.close(self._read_end)


class FaultyMount:
    """Puts support/cluster/faulty_mount.py in the place of a folder, with the same content."""

    def __init__(self, folder: Path) -> None:
        behind = folder.rename(folder.with_suffix(".behind"))
        folder.mkdir()
        command = ["/usr/bin/python3", "-I", TESTS / "support/cluster/faulty_mount.py", behind, folder]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.set("none")

    def set(self, fault: str) -> None:
        """Return when the fault holds."""
        self._process.stdin.write(f"{fault}\n".encode())
        assert self._process.stdout.readline(), "the faulty mount has ended"

    def close(self) -> None:
        """Unmount."""
        self._process.terminate()
        self._process.communicate(timeout=30)


class WallClock:
    """The wall clock of the processes that have `environ`: wall_clock.c."""

    def __init__(self, folder: Path) -> None:
        library, self._file = folder / "wall_clock.so", folder / "wall_clock"
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, _CLOCK_SOURCE], check=True)
        self._file.write_bytes(struct.pack("3d", 0, 0, 0))
        self.environ = {"LD_PRELOAD": str(library), "WALL_CLOCK_FILE": str(self._file)}

    def set(self, *, step_s: float, speed: float) -> None:
        """Step from the true time, and go on at this speed."""
        with self._file.open("r+b") as file:
            file.write(struct.pack("3d", time.time(), step_s, 1 - speed))


class Hosts(Cluster):
    """Peers that know each other, the channel and the watchdog by name."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.failing = tuple(f"shop{number:02}" for number in range(setup.failing))
        self.wikis = HEALTHY[1 : setup.wikis + 1]
        self.is_outage = False
        self.messages: list[Request] = []
        self.pings: list[Request] = []
        self.probers: set[str] = set()
        self.exits: list[str] = []
        self.stack = contextlib.ExitStack()
        """Holds what would end if nothing referred to it."""
        self._restart_boot: dict[str, float] = {}
        self.networks = self.stack.enter_context(Networks(PEERS))
        net = self.networks.gateway.removesuffix(".1")
        self.channel_address, self.silent_address = f"{net}.4", f"{net}.9"
        self._nameservers = (f"{net}.2", f"{net}.3")
        self._servers = [f"{net}.{100 + number}" for number in range(min(setup.wikis - 1, 20))]
        self._connect()
        prefix = {peer: self._enter(peer) for peer in PEERS}
        super().__init__(FOLDER, services="", notify="", hosts=self.networks.address, prefix=prefix)
        self.views = {peer: (self._view(), self._view()) for peer in PEERS}
        """What each peer gets from the first nameserver and from the second."""
        for place, address in enumerate(self._nameservers):
            Nameserver(address, {self.host[peer]: self.views[peer][place] for peer in PEERS})
        authority = make_ca(FOLDER, CHANNEL, WATCHDOG, SERVICES, valid_days=90)
        Web(80, self)
        Web(443, self, authority.context)
        self.logs = {peer: LogPipe(FOLDER / f"{peer}.log") for peer in PEERS}
        self.output = {peer: pipe.write_end for peer, pipe in self.logs.items()}
        self.proxies: dict[str, Proxy] = {}
        self.mounts: dict[str, FaultyMount] = {}
        self.clocks: dict[str, WallClock] = {}
        _SECRETS.mkdir()
        for peer in PEERS:
            self._install(peer, authority.ca_file)

    def _connect(self) -> None:
        networks = self.networks
        others = (self.channel_address, self.silent_address, CHANNEL_IPV6, REFUSING_IPV6, SILENT_IPV6)
        for address in (*self._nameservers, *self._servers, *others):
            networks.add_outside(address)
        for number, peer in enumerate(PEERS, 11):
            networks.add_inside(peer, f"2001:db8::{number}")
        networks.send_single_packets()
        networks.filter(None, f"ip daddr {self.silent_address} meta l4proto tcp drop")
        networks.filter(None, f"ip6 daddr {SILENT_IPV6} meta l4proto tcp drop")
        networks.filter(None, f"ip6 daddr {REFUSING_IPV6} meta l4proto tcp reject with tcp reset")

    def _view(self) -> View:
        addresses = {name_of(peer): [self.host[peer]] for peer in PEERS}
        addresses |= {name: [self.networks.gateway] for name in (WATCHDOG, PROXY, SERVICES)}
        servers = itertools.cycle(self._servers)
        addresses |= {f"{name}.site.test": [next(servers)] for name in self.wikis[1:]}
        return View({**addresses, CHANNEL: [self.channel_address]})

    def _enter(self, peer: str) -> list[str]:
        """What stands before the peer's command. `ip netns exec` also makes a mount namespace."""
        # A session of its own, as under systemd: the kernel shares the CPU among sessions.
        command = ["setsid", *self.networks.prefix()[peer], "sh", "-c", _OWN_FILES, str(FOLDER / peer)]
        if self.setup.is_unprivileged:
            # It may still read Python and the source, wherever they are.
            reading = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
            command += [*AS_NOBODY, *reading]
        return command

    def _install(self, peer: str, ca_file: Path) -> None:
        home = FOLDER / peer
        for name in ("data", "ca", "secrets"):
            (home / name).mkdir(parents=True)
        nameservers = "".join(f"nameserver {one}\n" for one in self._nameservers)
        (home / "resolv.conf").write_text(f"{nameservers}{self.setup.resolv_conf}\n")
        (home / "hosts").write_text("127.0.0.1 localhost\n")
        (home / "secrets/chat").write_text(f"jsons://{CHANNEL}/hook")
        shutil.copy(FOLDER / "secret", home / "secrets/cluster")
        trusted = str(shutil.copy(ca_file, home / "ca"))
        self.environ[peer] = {"REQUESTS_CA_BUNDLE": trusted, "SSL_CERT_FILE": trusted, "HOME": str(home)}
        if self.setup.has_own_clock:
            self.clocks[peer] = WallClock(home)
            self.environ[peer] |= self.clocks[peer].environ
        if self.setup.is_unprivileged:
            os.chown(self.disk(peer), NOBODY, NOBODY)
        if self.setup.mount:
            self.mounts[peer] = FaultyMount(home / self.setup.mount)
        if self.setup.has_proxy:
            proxy = self.proxies[peer] = self.stack.enter_context(in_thread(Proxy()))
            self.environ[peer]["HTTPS_PROXY"] = f"http://{PROXY}:{self.networks.forward(proxy.port)}"

    def configure(self, peer: str, **_: str) -> None:
        """Write the peer's file. Only the time between pings is not the default."""
        peers = (
            f"{one}: {{raft: '{name_of(one)}:{RAFT_PORT}', http: 'http://{name_of(one)}:{self.http[one]}'}}"
            for one in PEERS
        )
        address = self.networks.gateway
        shop = SERVICES if self.setup.is_failing_named else address
        # Only the first has TLS: hundreds of handshakes would be a fault of the CPU.
        wikis = {name: f"http://{name}.site.test" for name in self.wikis} | {"wiki": f"https://{SERVICES}"}
        text = _CONFIGURATION.format(
            secrets=_SECRETS,
            peers=", ".join(peers),
            token=ADMIN_TOKEN,
            watchdog=WATCHDOG,
            ping_every_s=PING_EVERY_S,
            address=address,
            wikis="\n".join(_WIKI.format(name=name, url=url) for name, url in wikis.items()),
            failing="\n".join(f"  {name}: http://{shop}/{name}" for name in self.failing),
        )
        self.file(peer).write_text(text)

    def disk(self, peer: str) -> Path:
        """Where the peer stores."""
        return FOLDER / peer / "data"

    def start_well(self) -> str:
        """Start all, and wait until everything is up and a ping has come. Returns the leader and alerter."""
        self.start()
        self.wait_ready(timeout_s=60)
        for service in ("blog", "wiki", *self.failing, *(f"peer/{peer}" for peer in PEERS)):
            self.wait_verdict(service, "up")
        wait_for(lambda: len(self.probers) == len(PEERS), 40, "a probe by each peer")
        wait_for(lambda: self.pings, 2 * PING_EVERY_S, "a ping")
        return wait_for(self._leading_alerter, 20, "healthy peers whose leader is the alerter")

    def _leading_alerter(self) -> str:
        """The alerter if it leads. If not, the leader is asked to hand over to it."""
        alerter = self.alerter()
        leader = next((peer for peer in PEERS if self.is_true(peer, "/leader")), "")
        if leader and leader != alerter:
            with contextlib.suppress(OSError):
                self.act(leader, "/api/v1/cluster/transfer", {"to": alerter})
        return alerter if leader == alerter and self._is_well(alerter) else ""

    def _is_well(self, asked: str) -> bool:
        """Whether the fault will be the only trouble."""
        peers = self.get(asked, "/api/v1/peers", token=ADMIN_TOKEN)["peers"]
        incidents = self.get(asked, "/api/v1/incidents?state=open", token=ADMIN_TOKEN)["incidents"]
        return not incidents and all(one["config_in_force"] and not one["doubt"] for one in peers)

    def pids(self, peer: str) -> list[int]:
        """The peer's process, then its workers."""
        pid = self.processes[peer].pid
        found = [pid]
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                if int(stat.read_text().rpartition(")")[2].split()[1]) == pid:
                    found.append(int(stat.parent.name))
        return found

    def restart_ended(self) -> None:
        """Start again what has ended, as the systemd unit does. To be called again and again."""
        for peer, process in tuple(self.processes.items()):
            if process.poll() is None:
                continue
            if peer not in self._restart_boot:
                self._restart_boot[peer] = time.monotonic() + RESTART_S
                self.exits.append(f"{peer} ended with {process.returncode}")
            elif time.monotonic() >= self._restart_boot[peer]:
                del self._restart_boot[peer]
                self.start(peer)


def name_of(peer: str) -> str:
    """The host name of a peer."""
    return f"host-{peer}.site.test"
