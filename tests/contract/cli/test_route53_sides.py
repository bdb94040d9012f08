"""Each side as users and as Route 53 see it, in the probe and in the audits.

boto3, Knot and the sides are real; the answers of AWS are fixed.
"""

from __future__ import annotations

import asyncio
import json
import socketserver
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import msgspec
import pytest
from support.aws.canned import Canned, canned
from support.cli.commands import in_process
from support.ports import free_ports
from support.servers.daemons import knotd
from support.servers.targets import Authority

from watchtower.aws.readings import read_once
from watchtower.clock import SystemClock
from watchtower.config.loader import service_from_url
from watchtower.core.history.run_probes import ProbeLog, RunProbe
from watchtower.core.model import OF_THE_PROBE, Layout, Result
from watchtower.core.probing import sides
from watchtower.core.probing.conditions import condition_name
from watchtower.core.probing.sides import STEP_MAX_S
from watchtower.core.settings import Service
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.kinds.route53.delegation import find_delegations
from watchtower.probes.prober import Prober

NAME, INNER, FAR = "www.shop.test", "eu.shop.test", "far.shop.test"
ONE, TWO, THREE, CLOSED = (f"127.0.0.{last}" for last in range(21, 25))
BALANCER = "app.eu-west-1.elb.amazonaws.com"


class Site(BaseHTTPRequestHandler):
    """Behaves as the words in `server.words` say: `/=404` sets a status, and the others are traits."""

    def do_GET(self) -> None:
        words, is_tls = self.server.words, isinstance(self.connection, ssl.SSLSocket)
        host, headers = self.headers["Host"].partition(":")[0], {}
        status = int(dict(one.split("=") for one in words if "=" in one).get(self.path, 200))
        if "plain" in words and is_tls:
            return
        if "upgrade" in words and not is_tls:
            status, headers = 301, {"Location": f"https://{host}:{self.server.secure}{self.path}"}
        elif "away" in words and self.path == "/":
            status, headers = 302, {"Location": f"http://{CLOSED}:{self.server.secure}/"}
        elif self.path == "/" and ("loop" in words or ("cookie" in words and "Cookie" not in self.headers)):
            status, headers = 302, {"Location": "/", "Set-Cookie": "a=b"}
        elif "sick" in words and is_tls:
            status = 503
        elif "named" in words and host != NAME:
            status = 404
        elif "key" in words and "X-Key" not in self.headers:
            status = 500
        elif "slow" in words and host != NAME:
            self.rfile.read(1)  # until the client gives up
            return
        body = b" " * 5_115 * ("long" in words) + (b"db: broken" if "broken" in words else b"db: ok")
        self.send_response(status)
        for name, value in {**headers, "Content-Length": len(body)}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True
    request_queue_size = 64

    def handle_error(self, *_: object) -> None:
        """Failed handshakes are intended."""


def record(name: str, target: str, **fields) -> dict:
    """An address record, or an alias that evaluates its target."""
    head = {"Name": name, "Type": "AAAA" if ":" in target else "A", "SetIdentifier": target} | fields
    if not target[0].isalpha():
        return head | {"TTL": 60, "ResourceRecords": {"ResourceRecord": {"Value": target}}}
    zone = "Z1" if target.endswith(".test") else "ZX"
    return head | {"AliasTarget": {"HostedZoneId": zone, "DNSName": target, "EvaluateTargetHealth": True}}


def pair(first: str = ONE, second: str = TWO, name: str = NAME, check: str = TWO) -> list[dict]:
    """A PRIMARY with the health check ONE, and a SECONDARY."""
    return [
        record(name, first, Failover="PRIMARY", HealthCheckId=ONE),
        record(name, second, Failover="SECONDARY", HealthCheckId=check),
    ]


class Shop:
    """Three sites, an account, and a nameserver that always answers with the primary."""

    def __init__(self, aws: Canned, nameserver: str) -> None:
        self.aws, self.nameserver = aws, nameserver
        self.plain, self.secure = free_ports(2)
        self.words: dict[str, list[str]] = {ONE: [], TWO: [], THREE: []}

    def set(self, records: list[dict], *sites: str, **check) -> None:
        """Set the records, what each site does, and the fields of all health checks."""
        for words, text in zip(self.words.values(), (*sites, "", "", ""), strict=False):
            words[:] = text.split()
        port = self.secure if check.get("Type") == "HTTPS" else self.plain
        usual = {"Type": "HTTP", "Port": port, "ResourcePath": "/health"}
        self.aws.checks = {host: usual | {"IPAddress": host} | check for host in self.words}
        self.aws.balancers = {}
        self.aws.zones["Z1"] = "shop.test", records

    def probed(self, *options: str, name: str = NAME) -> str:
        options = (f"route53:{name}", f"--set=servers={self.nameserver}", "--timeout=30s", *options)
        return in_process("probe", *options, **self.aws.environ).stdout

    def audited(self, *options: str) -> str:
        """The status of each failover, and the rules."""
        found = json.loads(in_process("route53", "audit", "--json", *options, **self.aws.environ).stdout)
        rules = sorted({one["rule"] for one in found["findings"]})
        return " ".join((*(one["status"] for one in found["failovers"]), *rules))


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory, trusted: Authority) -> Iterator[Shop]:
    head = "@ SOA ns host 1 60 60 60 60\n@ NS z1.test.\n"
    zones = {
        "shop.test": head + f"www A {ONE}\nwww AAAA ::ffff:{THREE}\neu A {ONE}\nfar A {THREE}",
        BALANCER: head + f"@ A {TWO}",
    }
    context = trusted.context(NAME)
    context.sni_callback = lambda _socket, name, _context: (
        None if name else ssl.ALERT_DESCRIPTION_HANDSHAKE_FAILURE
    )
    with ExitStack() as stack:
        nameserver, _ = stack.enter_context(knotd(tmp_path_factory.mktemp("dns"), zones))
        made = Shop(stack.enter_context(canned()), nameserver)
        for host, words in made.words.items():
            for port in (made.plain, made.secure):
                server = stack.enter_context(Server((host, port), Site))
                server.words, server.secure = words, made.secure
                if port == made.secure:
                    server.socket = context.wrap_socket(
                        server.socket, server_side=True, do_handshake_on_connect=False
                    )
                threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
                stack.callback(server.shutdown)
        yield made


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine must not make a side too slow."""
    monkeypatch.setattr(sides, "STEP_MAX_S", 60.0)
    monkeypatch.setattr("watchtower.probes.kinds.route53.sides.GUESS_MAX_S", 60.0)


DEAD = "/=503 /health=503"
SEARCH = {"Type": "HTTP_STR_MATCH", "SearchString": "db: ok"}
SECURE = {"Type": "HTTPS", "FullyQualifiedDomainName": NAME}


@pytest.mark.parametrize(
    ("sites", "check", "probe", "audit"),
    [
        ((f"upgrade {DEAD}",) * 2, {}, "CRITICAL - both sides are down", "critical R26 R31"),
        (("upgrade",) * 2, {}, "OK", "warning R31"),
        (("upgrade /=404",) * 2, {"ResourcePath": "/"}, "OK", "warning R31"),
        (("upgrade /=404 /health=404",) * 2, {}, "CRITICAL - both sides are down", "warning R31"),
        (("upgrade /=401 /health=401",) * 2, {}, "OK", "warning R31"),
        (
            ("broken",) * 2,
            SEARCH | {"ResourcePath": "/health?full=1&amp;json"},
            "CRITICAL",
            "critical R09 R30",
        ),
        (("cookie", "away"), SECURE, "OK", "ok"),
        (("", "loop"), {}, "does not (more than 10 redirects", "critical R26"),
        (("", "/=403"), {}, "does not (HTTP 403 on /, where the primary serves a page", "critical R26"),
        (("", ""), SEARCH, "OK", "ok"),
        (("broken",) * 2, SEARCH, "CRITICAL - both sides are down", "critical R09 R30"),
        (("", "long"), SEARCH, "does not (the health check's search string is missing", "critical R09 R30"),
        (("/health=403",) * 2, SEARCH, "OK", "ok"),
        (("named", ""), {}, "WARNING - will fail over without need", "warning R30"),
        (("", "named"), {}, "WARNING - will not fail over; secondary works, but", "critical R09 R30"),
        (("", ""), SECURE | {"EnableSNI": False}, "its health check sends no SNI", "critical R09 R30"),
        (("", ""), {"Disabled": True}, "WARNING - will not fail over", "critical R04"),
    ],
)
def test_both_views(shop: Shop, sites: tuple, check: dict, probe: str, audit: str) -> None:
    shop.set(pair(), *sites, **check)
    assert probe in shop.probed()
    assert shop.audited() == audit


@pytest.mark.parametrize(
    ("sites", "standby", "probe", "audit"),
    [
        (("", "/health=404"), TWO, "OK", "warning R09"),
        (("/=404", "/health=503"), TWO, "OK", "warning R09"),
        (("/=404", "/=404"), TWO, "OK", "warning R09"),
        (("/=404", "/=404 /health=404"), TWO, "does not (HTTP 404", "critical R09"),
        (("", "/=404"), TWO, "does not (HTTP 404 on /", "critical R09"),
        (("upgrade", "plain"), TWO, "WARNING - primary answers; the standby", "critical R09 R31"),
        ((), CLOSED, "does not (connection refused", "critical R09"),
    ],
)
def test_a_standby_without_a_health_check(
    shop: Shop, sites: tuple, standby: str, probe: str, audit: str
) -> None:
    shop.set(pair(second=standby, check=""), *sites)
    assert probe in shop.probed()
    assert shop.audited() == audit


def test_users_on_another_port_than_the_health_check(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sides, "HTTPS_PORT", shop.secure)
    shop.set(pair(), "sick", "sick")
    assert f"both sides are down; primary: HTTP 503 on port {shop.secure}" in shop.probed()
    assert shop.audited() == "critical R26"
    assert "OK" in shop.probed(f"--set=check=http://{NAME}:{shop.plain}/")
    shop.set(pair(), "plain", "plain")
    assert "OK" in shop.probed()
    shop.set(pair(), "", "plain")
    assert "WARNING - primary answers; the standby" in shop.probed()
    shop.set(pair(check=""), Port=free_ports(1)[0])
    assert "still answers with primary" in shop.probed(), "the standby needs no borrowed port"


def test_a_slow_check_is_named(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sides, "STEP_MAX_S", STEP_MAX_S)
    shop.set(pair(), "slow")
    assert "its health check is too slow" in shop.probed()
    assert "and Route 53 allows 2 s" in in_process("route53", "audit", **shop.aws.environ).stdout


def test_an_inverted_check(shop: Shop) -> None:
    """One whose path is missing is a switch that is off."""
    shop.set(pair(), "/off=404")
    shop.aws.checks[ONE]["Inverted"] = True
    assert "without need; primary works, but its health check is inverted" in shop.probed()
    shop.aws.checks[ONE]["ResourcePath"] = "/off"
    assert "OK" in shop.probed()
    shop.aws.checks[ONE]["Disabled"] = True
    assert "its health check is disabled and inverted" in shop.probed()


@pytest.mark.parametrize(("threshold", "expected"), [(1, "OK"), (2, "search string is missing")])
def test_a_calculated_check(shop: Shop, threshold: int, expected: str) -> None:
    shop.set(pair(check="all"), "", "", "broken", **SEARCH)
    children = {"ChildHealthCheck": [TWO, THREE]}
    shop.aws.checks["all"] = {
        "Type": "CALCULATED",
        "HealthThreshold": threshold,
        "ChildHealthChecks": children,
    }
    assert expected in shop.probed()


def test_conditions_and_check_with_redirects(shop: Shop) -> None:
    """Conditions see the redirect itself, and `check` replaces the user's requests."""
    check = f"--set=check=http://{NAME}:{shop.plain}/ready"
    shop.set(pair(), "upgrade /=503", "upgrade /ready=401")
    assert "OK" in shop.probed(check, "--expect=status == 301")
    shop.set(pair(), "upgrade", "upgrade /ready=404")
    assert "does not (HTTP 404" in shop.probed(check)
    shop.set(pair(), "upgrade", "upgrade /ready=503")
    assert "does not (HTTP 503" in shop.probed(check, "--expect=status == 301")
    shop.set(pair(check=""), "", "/health=404")
    assert "OK" in shop.probed("--expect=status == 200")
    shop.set(pair(), "upgrade key", "upgrade key")
    assert "OK" in shop.probed("--set=headers.X-Key=hunter2")


def test_sides_that_never_answered_are_not_said_to_work(shop: Shop) -> None:
    shop.set(pair(), Port=free_ports(1)[0])
    assert shop.audited() == "unknown"


def test_a_standby_with_a_tcp_check_must_accept_connections(shop: Shop) -> None:
    """Route 53 allows names that no URL can have."""
    shop.set(pair(second=CLOSED, name="-db.shop.test", check=""), Type="TCP")
    assert shop.audited() == "critical R09"


def nested(name: str) -> list[dict]:
    """Latency records, of which one leads to a pair."""
    return [
        record(name, INNER, Region="eu-west-1", SetIdentifier="eu"),
        record(name, THREE, Region="us-east-1", HealthCheckId=THREE),
        *pair(name=INNER),
    ]


@pytest.mark.parametrize(
    ("name", "sites", "probe", "audit"),
    [
        (NAME, (), "OK - all 2 sides work", "ok ok"),
        (NAME, ("/=503",), "CRITICAL - eu: Route 53 has not noticed", "critical critical R26"),
        (FAR, ("/=503",), "CRITICAL - eu: Route 53 has not noticed", "critical critical R26"),
        (NAME, ("", DEAD), "WARNING - eu is degraded; primary answers; the standby", "critical ok R09"),
        (FAR, (DEAD, DEAD), "WARNING - 1 of 2 sides down", "critical ok R09"),
    ],
)
def test_a_nested_pair(shop: Shop, name: str, sites: tuple, probe: str, audit: str) -> None:
    """For FAR, DNS sends this host to the other region."""
    shop.set(nested(name), *sites)
    assert probe in shop.probed(name=name)
    assert shop.audited() == audit


def read_layout(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> Layout:
    for name, value in shop.aws.environ.items():
        monkeypatch.setenv(name, value)
    service = Service(name="www", target=Route53Target(name=NAME), voters=())
    return asyncio.run(read_once([service], SystemClock(), find_delegations))[NAME].layout


@pytest.mark.parametrize(
    ("records", "serving"),
    [
        (nested(NAME), ("eu", "eu/primary")),
        (nested(NAME)[:2] + pair(TWO, ONE, INNER), ("eu", "eu/secondary")),
        (pair(second=FAR) + pair(THREE, TWO, FAR), ("primary",)),
    ],
)
def test_an_experiment_sees_which_nested_side_serves(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, records: list[dict], serving: tuple
) -> None:
    shop.set(records)
    assert probed_in_a_run(shop, monkeypatch).serving == serving


@pytest.mark.parametrize(("sites", "opinion"), [(("", "/=503"), "down"), (("", "", "/=503"), "degraded")])
def test_for_an_experiment_a_dead_address_fails_only_if_it_is_served(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, sites: tuple[str, ...], opinion: str
) -> None:
    primary, standby = pair(ONE, THREE)
    shop.set([primary | {"ResourceRecords": [{"Value": ONE}, {"Value": TWO}]}, standby], *sites)
    assert "WARNING" in shop.probed()
    assert probed_in_a_run(shop, monkeypatch).opinion == opinion


@pytest.mark.parametrize("has_dead_address", [False, True])
def test_a_result_names_the_conditions_that_fail_at_any_side(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, *, has_dead_address: bool
) -> None:
    """Public pages tell an expiry from other trouble by these names."""
    primary, standby = pair(ONE, THREE)
    addresses = {"ResourceRecords": [{"Value": ONE}, {"Value": TWO}]}
    shop.set([primary | addresses, standby], "", "/=503" * has_dead_address, "broken")
    warn = service_from_url("http://shop.test", "www", {"warn": ["time < 1m", "body contains db: ok"]}).warn
    expected = {condition_name(1, warn), *[OF_THE_PROBE] * has_dead_address}
    assert set(result_of(shop, monkeypatch, warn=warn).conditions) == expected


def result_of(shop: Shop, monkeypatch: pytest.MonkeyPatch, **keys) -> Result:
    target = Route53Target(name=NAME, servers=(shop.nameserver,), layout=read_layout(shop, monkeypatch))
    service, clock = Service(name="www", target=target, voters=(), **keys), SystemClock()

    async def probe() -> Result:
        prober = Prober(clock, "a", bool)
        result = await prober.probe(service, clock.now().boot + 30)
        await prober.close()
        return result

    return asyncio.run(probe())


def probed_in_a_run(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> RunProbe:
    log = ProbeLog("run", ["www"], {})
    log.take(result_of(shop, monkeypatch))
    (found,) = log.read(0)
    return found


def test_the_pair_for_ipv6(shop: Shop) -> None:
    """Loopback has only one IPv6 address, so the records hold mapped ones."""
    records = pair() + pair(f"::ffff:{THREE}", f"::ffff:{TWO}")
    shop.set(records)
    assert "OK" in shop.probed()
    shop.set(records, "", "", "/=503")
    assert "CRITICAL - IPv6: Route 53 has not noticed" in shop.probed()
    assert "OK" in shop.probed("--set=type=A")


_WITHOUT_IPV6 = """
import asyncio, socket
from watchtower.core.model import Layout, Side
from watchtower.core.settings import DnsSettings, Service
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.prober import Prober
from watchtower.clock import SystemClock

def layout(net, **more):
    sides = (Side(name=n, values=(net + n,), scheme="tcp", port=5432) for n in "12")
    return Layout(sides=tuple(sides), **more)

async def main():
    both = layout("127.0.0.", ipv6=layout("2001:db8::"))
    target = Route53Target(name="www.shop.test", layout=both, dns=DnsSettings(roots=("127.0.0.11",)))
    clock = SystemClock()
    service = Service(name="www", target=target, voters=())
    result = await Prober(clock, "a", bool).probe(service, clock.now().boot + 5)
    print(result.opinion, result.facts["ipv6"])

with socket.create_server(("", 5432)):
    asyncio.run(main())
"""


@pytest.mark.parametrize("route", ["true", "ip -6 route add default dev lo"])
def test_a_peer_without_ipv6_raises_no_alert(route: str) -> None:
    """It has no route, or one that leads nowhere."""
    script = f'PATH=$PATH:/usr/sbin; ip link set lo up && {route} && exec "$0" -c "$1"'
    words = ["unshare", "-rn", "sh", "-c", script, sys.executable, _WITHOUT_IPV6]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.stderr.startswith("unshare:"):
        pytest.skip(f"the kernel forbids network namespaces: {done.stderr}")
    assert done.stdout == "up unknown: no address answers this peer\n", done.stderr


@pytest.mark.parametrize(
    ("groups", "probe", "audit"),
    [
        ({"a": ["healthy", "unhealthy"]}, "OK", "ok"),
        (
            {"a": []},
            "sees secondary unhealthy; it works for users, but target group a is empty",
            "critical R09",
        ),
        ({"a": ["healthy"], "b": ["unhealthy"]}, "target group b has no healthy target", "critical R09"),
        ({"blue": ["healthy"], "green": []}, "OK", "unknown"),
        (None, "OK", "unknown"),
    ],
)
def test_target_health(shop: Shop, groups: dict | None, probe: str, audit: str) -> None:
    """None is a load balancer of another account."""
    shop.set(pair(second=BALANCER, check=""))
    shop.aws.balancers = {BALANCER: groups} if groups else {}
    assert probe in shop.probed()
    assert shop.audited("--no-probes") == audit


def test_the_audit_of_an_account_can_probe(shop: Shop, tmp_path: Path) -> None:
    shop.set(pair(), "/=503")
    (file := tmp_path / "watchtower.yaml").write_text(f"services: {{a: 'tcp://{ONE}:{shop.plain}'}}")
    words = ("audit", "--aws", "--region=eu-west-1", "--probe", f"--config={file}", "--json")
    assert "users get 503" in in_process(*words, **shop.aws.environ).stdout


def test_a_layout_is_stored_whole(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """No peer gets a query that may hold a token."""
    shop.set(nested(NAME) + pair("::1", "::2"), Disabled=True)
    shop.aws.checks[ONE]["ResourcePath"] = "/?full=1&amp;token=hunter2"
    shop.aws.checks[TWO]["ResourcePath"] = "/?hunter2"
    layout = read_layout(shop, monkeypatch)
    stored = msgspec.json.encode(layout)
    assert msgspec.json.decode(stored, type=Layout) == layout
    assert b"hunter2" not in stored
