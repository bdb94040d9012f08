"""The MongoDB probe against real servers, compared with pymongo where both can say whether a URL works."""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pymongo
import pytest
from cryptography import x509
from pymongo.errors import PyMongoError
from support.cluster.processes import wait_for
from support.probes.probing import probe_until, probe_url
from support.servers.mongodb import PASSWORD, Mongo, mongo, replica_set, url_of
from support.servers.targets import Authority

from watchtower.core.model import Opinion

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]

ODD = "I\u00adX \u2168 a\u0340"
"""SASLprep changes it in three ways."""
ANY = "replicas >= 0"


def works_with_pymongo(url: str) -> bool:
    with contextlib.suppress(PyMongoError), pymongo.MongoClient(url, serverSelectionTimeoutMS=2000) as client:
        client.list_database_names()
        return True
    return False


def assert_like_pymongo(url: str, text: str) -> None:
    result = probe_url(url)
    assert re.search(text, result.text), result.text
    assert result.opinion is (Opinion.UP if works_with_pymongo(url) else Opinion.DOWN), result.text


def redundancy(url: str) -> tuple[object, ...]:
    facts = probe_url(url, warn=ANY).facts
    return facts.get("replicas"), facts.get("failover"), facts.get("failover.to")


@pytest.fixture(scope="module")
def standalone() -> Iterator[Mongo]:
    with mongo() as server:
        assert probe_url(f"mongodb://{server.address}").text.startswith("requires a login"), (
            "without any user"
        )
        server.add_users()
        server.admin("createUser", "old", "shop", pwd=PASSWORD, roles=[], mechanisms=["SCRAM-SHA-1"])
        server.admin("createUser", "a=b,c", pwd=ODD, roles=[])
        yield server


def test_logins(standalone: Mongo) -> None:
    up, refused = (
        "^writable in .* MongoDB \\d",
        "^login refused: wrong password, or no such user in the database",
    )
    for login, rest, text in (
        (f"probe:{PASSWORD}@", "", up),
        (f"plain:{PASSWORD}@", "shop?authSource=admin&w=majority&retryWrites=true&appName=shop", up),
        (f"plain:{PASSWORD}@", "?authMechanism=SCRAM-SHA-1", up),
        (f"old:{PASSWORD}@", "shop", up),
        (f"a%3Db%2Cc:{quote(ODD)}@", "", up),
        (f"old:{PASSWORD}@", "shop?authMechanism=SCRAM-SHA-256", "^login refused: "),
        (f"plain:{PASSWORD}@", "shop", f"{refused} shop"),
        ("probe:wrong@", "", f"{refused} admin"),
        ("", "", "^requires a login: set `user` and `password`"),
        (f"probe:{PASSWORD}@", "?replicaSet=rs0", "^belongs to no replica set, not to rs0"),
        (f"probe:{PASSWORD}@", "?tls=true", "^TLS failed|in the TLS handshake"),
    ):
        assert_like_pymongo(f"mongodb://{login}{standalone.address}/{rest}", text)
    assert redundancy(url_of(standalone, user="plain")) == (0, "none", None)


def test_probes_leave_nothing_but_lines_about_the_connection(standalone: Mongo) -> None:
    log = standalone.folder / "log"

    def held() -> tuple[int, int]:
        status = standalone.admin("serverStatus")
        return status["logicalSessionRecordCache"]["activeSessionsCount"], status["metrics"]["cursor"][
            "totalOpened"
        ]

    def lines() -> Counter[tuple[str, str]]:
        new = log.read_bytes()[logged:].splitlines()
        return Counter((line["s"], line["msg"]) for line in map(json.loads, new))

    before, logged = held(), log.stat().st_size
    for _ in range(50):
        assert probe_url(url_of(standalone), warn=ANY).opinion is Opinion.UP
    wait_for(lambda: lines()["I", "Connection ended"] >= 50, 10, "every connection is closed")
    assert [level for (level, _), count in lines().items() if count >= 25] == ["I"] * 5
    # The server and pymongo make a few of their own.
    assert all(now - then < 10 for now, then in zip(held(), before, strict=True))


def test_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    ca, client = f"tlsCAFile={authority.ca_file}", authority.pem("client")
    files = "--tlsCAFile", str(authority.ca_file), "--tlsCertificateKeyFile", str(authority.pem("localhost"))
    with mongo("--tlsMode", "requireTLS", "--tlsAllowConnectionsWithoutCertificates", *files) as server:
        server.options = {"tls": True, "tlsInsecure": True}
        server.add_users()
        subject = x509.load_pem_x509_certificate(client.read_bytes()).subject.rfc4514_string()
        server.admin("createUser", subject, "$external", roles=[])
        by_name = url_of(server).replace("127.0.0.1", "localhost")
        x509_url = (
            f"mongodb://localhost:{server.port}/?authMechanism=MONGODB-X509&{ca}&tlsCertificateKeyFile="
        )
        for url, text in (
            (by_name + ca, "TLSv1.3, certificate valid"),
            (by_name, "^requires TLS: add `tls=true`"),
            (by_name + "tls=true", "certificate"),
            (by_name + "tls=true&tlsInsecure=true", "^writable"),
            (url_of(server, options=ca), "127.0.0.1"),
            (url_of(server, options=f"{ca}&tlsAllowInvalidHostnames=true"), "^writable"),
            (x509_url + str(client), "^writable"),
            (x509_url + str(authority.pem("stranger")), "^login refused"),
        ):
            assert_like_pymongo(url, text)


def test_a_set_that_is_not_initiated() -> None:
    with mongo("--replSet", "rs0") as server:
        assert_like_pymongo(url_of(server), "^its replica set is not initiated")


def test_a_replica_set_through_an_election() -> None:
    with replica_set({}, {}) as (first, second, third):
        url = url_of(first, second, third, options="replicaSet=rs0")
        assert_like_pymongo(url_of(third), f"^primary {first.address} of rs0 in ")
        assert_like_pymongo(url.replace("rs0", "rs1"), "belongs to the replica set rs0, not to rs1")
        assert "is a secondary" in probe_url(url_of(third, options="directConnection=true")).text
        assert redundancy(url)[:2] == (2, "automatic")
        unprivileged = probe_url(url_of(first, user="plain"), warn=ANY)
        assert unprivileged.opinion is Opinion.UNKNOWN
        assert "grant the role clusterMonitor" in unprivileged.text

        with first.frozen():
            # It spans the ten seconds in which the others notice nothing.
            elected = probe_url(url, timeout="40s", interval="60s")
            assert elected.opinion is Opinion.UP, elected.text
            assert first.address not in elected.text
            probe_until(f"0 replicas.*{first.address} is unreachable", url, warn="replicas >= 2")
            assert redundancy(url) == (0, "none", None)
        probe_until("^primary", url, warn="replicas == 2")


def test_members_of_every_role() -> None:
    hidden = {"hidden": True, "priority": 0}
    with replica_set({}, hidden, {**hidden, "secondaryDelaySecs": 3600}, {"arbiterOnly": True}) as servers:
        primary, electable, copy, _, arbiter = servers
        url = url_of(primary)
        assert redundancy(url) == (2, "automatic", electable.address)
        for seed in (copy, arbiter):
            assert probe_url(url_of(seed)).text.startswith(f"primary {primary.address}")

        # The idle primary writes twice, while the delayed member stays behind.
        writes = set()

        def has_idled() -> bool:
            assert probe_url(url, warn="lag < 2s").opinion is Opinion.UP
            writes.add(primary.admin("isMaster")["lastWrite"]["lastWriteDate"])
            return len(writes) > 2

        wait_for(has_idled, 60, "two writes of the idle primary")

        # With the delayed voter, the majority now lacks every new write.
        copy.admin("fsync", lock=True)
        probe_until(f"1 replica.*{copy.address} has stalled", url, warn="replicas >= 2")
        assert probe_url(url, warn=ANY).facts["lag"] > 30
        blocked = probe_until("^writes with w=majority hang", url)
        assert blocked.opinion is Opinion.DEGRADED
        copy.admin("fsyncUnlock")
        electable.kill()
        wait_for(lambda: redundancy(url) == (1, "manual", copy.address), 60, "only priority 0 is left")


def test_mongos_without_its_shard() -> None:
    with (
        replica_set(name="config", options=["--configsvr"]) as (config,),
        replica_set(options=["--shardsvr"]) as (shard,),
        mongo("--configdb", f"config/{config.address}", program="mongos") as router,
    ):
        router.options = config.options
        router.admin("addShard", f"rs0/{shard.address}")
        url = url_of(router, user="plain")
        assert_like_pymongo(url, f"^mongos {router.address} in ")
        assert "probe the replica set of each shard" in probe_url(url, warn=ANY).text
        shard.kill()
        result = probe_url(url)
        assert result.opinion is Opinion.DOWN
        assert result.text.startswith("a shard or the config servers do not answer mongos")
