"""The MongoDB probe against stand-ins. Real servers are in test_mongodb_servers.py."""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

import dns.rcode
import pymongo
import pytest
from pymongo.errors import OperationFailure
from pymongo.server_api import ServerApi
from support.ports import free_port
from support.probes.probing import probe_url
from support.servers.mongodb_stand_in import NOW, PASSWORD, Document, StandIn, error, message
from support.servers.targets import Authority, DnsServer

from watchtower.clock import SystemClock
from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.mongodb import discovery, srv
from watchtower.probes.prober import Prober

Server = TypeVar("Server")
Start = Callable[[Any], Any]
LOGIN = f"probe:{PASSWORD}@"
ANY = "replicas >= 0"
DOWN, UP, UNKNOWN = Opinion.DOWN, Opinion.UP, Opinion.UNKNOWN


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts servers in an event loop of their own."""
    loop, servers = asyncio.new_event_loop(), []
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    def started(server: Server) -> Server:
        asyncio.run_coroutine_threadsafe(server.__aenter__(), loop).result()
        servers.append(server)
        return server

    yield started
    for server in servers:
        asyncio.run_coroutine_threadsafe(server.__aexit__(), loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture
def server(start: Start) -> StandIn:
    return start(StandIn())


@pytest.fixture
def members(start: Start) -> list[StandIn]:
    """A set of three, whose first member is the primary."""
    servers = [start(StandIn()) for _ in range(3)]
    elect(servers, 0)
    return servers


@pytest.fixture(autouse=True)
def _only_test_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Names under example.test are loopback, and no other reaches a nameserver."""
    real = socket.getaddrinfo

    def resolve(host: str, *arguments: Any, **options: Any) -> Any:
        if host.endswith(".example.test") or host in ("127.0.0.1", "localhost"):
            return real("127.0.0.1", *arguments, **options)
        raise socket.gaierror(socket.EAI_NONAME, "")

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr("watchtower.probes.net.connection.is_gone", lambda *_: True)
    monkeypatch.setattr("watchtower.probes.net.connection.hides_ipv4", lambda *_: False)


def elect(servers: list[StandIn], primary: int | None, names: list[str] | None = None) -> None:
    for at, member in enumerate(servers):
        member.join(names or [one.address for one in servers], at, primary)


def url(*servers: StandIn, rest: str = "") -> str:
    return f"mongodb://{LOGIN}{','.join(one.address for one in servers)}/{rest}"


def assert_result(result: Result, opinion: Opinion, beginning: str) -> None:
    assert (result.opinion, result.text[: len(beginning)]) == (opinion, beginning), result.text


# ---- The login


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-1", "SCRAM-SHA-256"])
@pytest.mark.parametrize("password", [PASSWORD, "I\u00adX\u00a0\u2168 a\u0340"])
def test_the_login_is_that_of_pymongo(server: StandIn, mechanism: str, password: str) -> None:
    server.user, server.password, server.source, server.mechanisms = "a=b,c", password, "shop", [mechanism]
    right = f"mongodb://a%3Db%2Cc:{quote(password)}@{server.address}/shop"
    wrong = right.replace("@", "x@")
    assert_result(probe_url(right), UP, "writable in ")
    assert not any("lsid" in command for command in server.commands)
    assert_result(
        probe_url(wrong), DOWN, "login refused: wrong password, or no such user in the database shop"
    )
    with pymongo.MongoClient(right, server_api=ServerApi("1")) as client:
        client.list_database_names()
    with pymongo.MongoClient(wrong, server_api=ServerApi("1")) as client, pytest.raises(OperationFailure):
        client.list_database_names()


def test_a_server_that_requires_a_login_is_down_without_one(server: StandIn) -> None:
    assert_result(probe_url(f"mongodb://{server.address}"), DOWN, "requires a login")
    server.replies = {"listDatabases": {"databases": []}, "buildInfo": {"version": "8"}}
    assert_result(probe_url(f"mongodb://{server.address}"), UP, "writable")


def test_an_impostor_cannot_complete_the_login(server: StandIn) -> None:
    server.replies["saslContinue"] = {"conversationId": 1, "done": True, "payload": b""}
    assert_result(probe_url(url(server)), DOWN, "invalid SCRAM server signature")
    server.rounds = 1
    assert_result(probe_url(url(server)), DOWN, "invalid SCRAM iteration count")
    server.rounds = 10**9
    assert_result(probe_url(url(server)), UNKNOWN, "requires 1000000000 SCRAM iterations")


def test_tls_is_verified(start: Start, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server, ca = start(StandIn(authority.context("db.example.test"))), f"?tlsCAFile={authority.ca_file}"
    by_name = url(server).replace("127.0.0.1", "db.example.test")
    assert_result(probe_url(by_name + ca), UP, "writable")
    assert probe_url(by_name + "?tls=true").kind is ResultKind.TLS
    assert probe_url(url(server, rest=ca)).kind is ResultKind.TLS
    assert_result(probe_url(url(server, rest=f"{ca}&tlsAllowInvalidHostnames=true")), UP, "writable")
    assert probe_url(url(server, rest="?tls=true&tlsAllowInvalidHostnames=true")).kind is ResultKind.TLS
    assert_result(probe_url(by_name), DOWN, "requires TLS: add `tls=true`")


@pytest.mark.parametrize(
    ("reply", "text"),
    [
        (b"-ERR\r\n", 'not a MongoDB server: "-ERR"'),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", 'not a MongoDB server: "HTTP/1.1 400'),
        (struct.pack("<iiii", 2**23, 1, 1, 2013), "a reply of 8388608 bytes"),
        (struct.pack("<iiii", 3, 1, 1, 2013), "not a MongoDB server"),
        (message({"ok": 1})[:-1] + b"\1", "invalid reply to isMaster"),
        ({"ismaster": True, "lastWrite": {"lastWriteDate": "2026-01-01T00:00:00"}}, "invalid reply"),
        ({"ismaster": []}, "invalid reply to isMaster"),
        ({"ismaster": False, "setName": "a", "hosts": ["a"] * 51}, "invalid reply to isMaster"),
        ({"ismaster": False, "setName": "a", "hosts": ["a b"]}, "names a member without a valid address"),
        (error(91, f"shutting down\n{PASSWORD}"), "shutting down ***"),
        ({"ismaster": True, "readOnly": True}, "is read-only"),
        ({"ismaster": False, "isreplicaset": True}, "its replica set is not initiated"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_bad_answers(server: StandIn, reply: Document | bytes, text: str) -> None:
    server.replies["isMaster"] = reply
    assert_result(probe_url(url(server)), DOWN, text)


# ---- Finding the primary


def test_a_secondary_leads_to_the_primary(members: list[StandIn]) -> None:
    assert_result(probe_url(url(members[2])), UP, f"primary {members[0].address} of rs0")
    assert [next(iter(command)) for command in members[2].commands] == ["isMaster"]
    assert not members[1].commands
    assert_result(probe_url(url(members[2], rest="?directConnection=true")), DOWN, "is a secondary")


def test_servers_of_another_set_are_not_used(members: list[StandIn], server: StandIn) -> None:
    assert_result(
        probe_url(url(members[0], rest="?replicaSet=x")), DOWN, "belongs to the replica set rs0, not to x"
    )
    assert_result(probe_url(url(server, members[0])), UP, f"primary {members[0].address}")
    members[0].hello["setName"] = "other"
    assert "belongs to the replica set other, not to rs0" in probe_url(url(members[1]), timeout="1.5s").text


def test_names_that_only_the_applications_resolve(members: list[StandIn]) -> None:
    elect(members, 2, ["mongo-0:27017", "mongo-1:27017", "mongo-2:27017"])
    assert_result(probe_url(url(*members)), UP, f"primary {members[2].address}")
    assert_result(probe_url(url(members[0])), UNKNOWN, "this peer cannot resolve the primary, mongo-2:27017")


def test_the_localhost_of_another_machine_is_not_followed(
    members: list[StandIn], monkeypatch: pytest.MonkeyPatch
) -> None:
    elect(members, 0, [f"localhost:{member.port}" for member in members])
    monkeypatch.setattr(discovery, "is_loopback", lambda host: host == "localhost")
    assert_result(probe_url(url(members[1])), UNKNOWN, "this peer cannot resolve the primary, localhost:")
    assert not members[0].commands


def test_a_hanging_host_delays_only_the_first_probe(members: list[StandIn]) -> None:
    members[1].is_hanging = True
    service, clock = service_from_url(url(members[1], members[2], members[0])), SystemClock()

    async def probe_twice() -> list[Opinion]:
        prober = Prober(clock, "a", lambda _peer: True)
        results = [await prober.probe(service, clock.now().boot + 6) for _ in range(2)]
        await prober.close()
        return [result.opinion for result in results]

    assert asyncio.run(probe_twice()) == [UP, UP]
    assert [len(member.commands) for member in members[1:]] == [1, 1]


def test_an_election_is_waited_for(members: list[StandIn]) -> None:
    elected = members[0].hello
    elect(members, None)
    text = f"no primary: 3 of 3 members answer; {members[0].address} is a secondary"
    assert_result(probe_url(url(*members), timeout="2s"), DOWN, text)
    members[0].replies["isMaster"] = [members[0].hello, elected]
    assert_result(probe_url(url(*members)), UP, "primary")


def test_a_lost_majority_is_not_waited_for(server: StandIn) -> None:
    names = [server.address, *(f"127.0.0.1:{free_port()}" for _ in range(2))]
    server.join(names, 0, None)
    text = f"no primary: 1 of 3 members answers, which is no majority; {names[1]}: connection refused"
    assert_result(probe_url(url(server)), DOWN, text)
    assert len(server.commands) == 1
    server.join(names, 0, 1)
    assert_result(probe_url(url(server)), DOWN, f"the primary {names[1]}: connection refused")


# ---- mongodb+srv


@pytest.fixture
def records(start: Start, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    known: dict[str, Any] = {}
    nameserver = start(DnsServer(known))
    monkeypatch.setattr(srv, "system_servers", lambda: [("127.0.0.1", nameserver.port)])
    return known


SRV, NAME = "_mongodb._tcp.shop.example.test", "shop.example.test"


def test_srv_and_txt_records(start: Start, records: dict[str, Any], tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server = start(StandIn(authority.context("db.example.test")))
    server.join([f"db.example.test:{server.port}"], 0, 0)
    records[SRV] = [f"SRV 0 0 {free_port()} a.example.test.", f"SRV 0 0 {server.port} DB.example.test."]
    address, ca = f"mongodb+srv://{LOGIN}{NAME}/shop", str(authority.ca_file)
    assert_result(probe_url(address, ca=ca), DOWN, "login refused")
    records[NAME] = ['TXT "authSource=admin&" "replicaSet=rs0"']
    assert_result(probe_url(address, ca=ca), UP, f"primary db.example.test:{server.port}")
    assert "certificate is not accepted" in probe_url(address).text
    assert_result(probe_url(f"{address}?authSource=shop", ca=ca), DOWN, "login refused")
    records[NAME] = ['TXT "replicaSet=x"']
    assert "not to x" in probe_url(address, ca=ca).text


GOOD = ["SRV 0 0 1 db.example.test."]


@pytest.mark.parametrize(
    ("given", "text"),
    [
        ({}, f"there is no SRV record {SRV}"),
        ({SRV: dns.rcode.SERVFAIL}, "SRV record: SERVFAIL from 127.0.0.1"),
        ({SRV: GOOD, NAME: dns.rcode.SERVFAIL}, "TXT record: SERVFAIL"),
        (
            {SRV: ["SRV 0 0 1 db.badexample.test."]},
            "the SRV record names db.badexample.test, which is outside",
        ),
        ({SRV: GOOD, NAME: ['TXT "tls=false"']}, "the TXT record may set only"),
        ({SRV: GOOD, NAME: ['TXT "authSource=a"', 'TXT "replicaSet=b"']}, "the name has 2 TXT records"),
    ],
)
def test_records_that_drivers_refuse(records: dict[str, Any], given: dict[str, Any], text: str) -> None:
    records.update(given)
    assert_result(probe_url(f"mongodb+srv://{NAME}"), DOWN, text)


# ---- Redundancy

GONE, ARBITER = {"health": 0.0, "state": 8, "behind_s": 10**9}, {"state": 7, "arbiterOnly": True}
PASSIVE, DELAYED = {"priority": 0}, {"priority": 0, "secondaryDelaySecs": 3600, "behind_s": 3600}


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([], (0, 0, "none", None)),
        ([{}], (1, 0, "none", None)),
        ([{}, {"priority": 2}], (2, 0, "automatic", "m2")),
        ([{}, GONE], (0, 0, "none", None)),
        ([{}, {"votes": 0, **PASSIVE}], (2, 0, "none", None)),
        ([{}, ARBITER], (1, 0, "automatic", "m1")),
        ([GONE, ARBITER], (0, 0, "none", None)),
        ([PASSIVE, PASSIVE], (2, 0, "manual", "m1")),
        ([{"behind_s": -3}, DELAYED], (1, 0, "automatic", "m1")),
        ([{}, {"state": 5, "behind_s": 10**9}], (1, 0, "automatic", "m1")),
        ([{"behind_s": 90}, {}], (1, 90, "automatic", "m2")),
    ],
)
def test_redundancy(server: StandIn, others: list[Document], expected: tuple[object, ...]) -> None:
    server.lead(*others)
    facts = probe_url(url(server), warn=ANY).facts
    assert tuple(map(facts.get, ("replicas", "lag", "failover", "failover.to"))) == expected


def test_the_first_write_after_an_idle_period_is_no_lag(server: StandIn) -> None:
    statuses = []
    for behind_s in (600, 0):
        server.lead({"behind_s": behind_s}, {})
        statuses.append(server.replies["replSetGetStatus"])
    server.replies["replSetGetStatus"] = statuses
    assert_result(probe_url(url(server), warn=["lag < 1s", "replicas == 2"]), UP, "primary")


def test_losses_name_their_cause(server: StandIn) -> None:
    server.lead({}, GONE)
    result = probe_url(url(server), warn="replicas >= 2")
    assert_result(result, Opinion.DEGRADED, "0 replicas, minimum 2; m2 is unreachable; too few voters")
    assert result.facts["finding"] == "no-replica"
    server.lead(GONE, GONE)
    assert_result(
        probe_url(url(server), warn=ANY), DOWN, "the primary has lost its majority: m1 is unreachable"
    )


def test_redundancy_that_cannot_be_read_is_unknown(server: StandIn) -> None:
    server.lead({}, {})
    server.replies["replSetGetConfig"] = error(13)
    assert_result(probe_url(url(server)), UP, "primary")
    result = probe_url(url(server), warn=ANY)
    assert (result.opinion, "grant the role clusterMonitor" in result.text) == (UNKNOWN, True)
    server.hello = {"ismaster": True, "msg": "isdbgrid"}
    assert probe_url(url(server), warn=ANY).opinion is UNKNOWN


def test_a_mongos_needs_its_shards(server: StandIn) -> None:
    server.hello = {"ismaster": True, "msg": "isdbgrid"}
    assert_result(probe_url(url(server)), UP, "mongos ")
    server.replies["listDatabases"] = error(50)
    assert_result(probe_url(url(server)), DOWN, "a shard or the config servers do not answer")


def test_a_majority_that_stays_behind_blocks_writes(server: StandIn) -> None:
    server.lead(GONE, ARBITER)
    for behind_s, opinion in ((20, UP), (40, Opinion.DEGRADED)):
        dates = {"lastWriteDate": NOW, "majorityWriteDate": NOW - timedelta(seconds=behind_s)}
        server.hello["lastWrite"] = dates
        assert probe_url(url(server)).opinion is opinion
