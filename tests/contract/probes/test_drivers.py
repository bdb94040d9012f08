"""Logins, URLs and statements, given to our probe and to psycopg, PyMySQL and redis-py on real servers.

Where the driver succeeds so do we, with the same rows and value, and where it is refused so are we. Each row
says which it is, so that two failures cannot pass for agreement. --full adds conda-forge's servers.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote, unquote, unquote_to_bytes, urlsplit

import psycopg
import pymysql
import pytest
import redis as redis_py
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.cluster.processes import wait_for
from support.ports import free_port
from support.probes.probing import probe_until, probe_url
from support.probes.watching import watching
from support.servers.daemons import stopped
from support.servers.databases import downloaded
from support.servers.mariadb import mariadb
from support.servers.mysql import mysql
from support.servers.postgres import PASSWORD, newest_programs, pgbouncer, postgres, standby
from support.servers.redis import cluster, redis
from support.servers.targets import Authority

from watchtower.core.model import Opinion

pytestmark = pytest.mark.timeout(300)

Places = dict[str, Any]
"""What the braces in a URL stand for."""
Outcome = tuple[int, str | None]
SOURCES = ["debian", pytest.param("conda-forge", marks=pytest.mark.full)]
PASSWORDS = [
    'p@ss:/?#&=+%41, "x"', "pässwörd", "\u2168\u00ad\u00a0", "🔑\u2168", "\ue000\u2168", "\u05d0\u2168",
    "\u00ad", "a\u200bb", "a\u0340", "\u2c7c", "long" * 9, "long" * 60,
]  # fmt: skip
"""Of the users odd0, odd1 and so on. Many are changed or forbidden by SASLprep."""
ODD_LOGINS = [f"odd{at}:{quote(password, safe='')}" for at, password in enumerate(PASSWORDS)]


class Row(NamedTuple):
    """One line of a table."""

    url: str
    query: str = ""
    works: bool = True


def compare(row: Row, places: Places, driver: Callable[[str, str], Outcome], query: str = "select 1") -> None:
    """The probe goes first: the driver's login would fill MySQL's cache for it."""
    url, query = row.url.format(**places), row.query or query
    ours = probe_url(url, query=query, expect="rows >= 0 or value == 0", timeout="20s")
    try:
        count, value = driver(url, query)
    except (psycopg.Error, pymysql.Error, redis_py.RedisError):
        if row.works:
            raise
        assert ours.opinion is Opinion.DOWN, ours.text
        return
    assert (row.works, ours.opinion) == (True, Opinion.UP), ours.text
    shown = value if value is None or len(value) < 80 else value[:79] + "…"
    assert (ours.facts["rows"], ours.facts.get("value")) == (count, shown)


def check_long_value(url: str, query: str, *more: str) -> None:
    """The server is up and can be asked `more`, but the beginning of a value decides no condition."""
    assert probe_url(url, query=query, expect=["rows == 1", *more]).opinion is Opinion.UP
    result = probe_url(url, query=query, expect="not value contains y")
    assert result.opinion is Opinion.UNKNOWN
    assert result.text.startswith("value cannot be read: the probe compares at most 256 KiB")


def outcome(cursor: Any) -> Outcome:
    """Of the last result that has columns, else of the first."""
    found: Outcome = max(cursor.rowcount, 0), None
    while True:
        if cursor.description is not None:
            rows = cursor.fetchall()
            found = len(rows), str(rows[0][0]).replace("None", "null") if rows and rows[0] else None
        if not cursor.nextset():
            return found


def table(*rows: Row) -> pytest.MarkDecorator:
    """Runs a test for each row."""
    return pytest.mark.parametrize("row", rows, ids=lambda row: f"{row.url} {row.query}".replace("@", " at "))


@pytest.fixture(scope="module")
def common(trusted: Authority, tmp_path_factory: pytest.TempPathFactory) -> Places:
    """The places that do not depend on a server."""
    cert = trusted.pem("certified")
    cert.chmod(0o600)
    other = Authority(tmp_path_factory.mktemp("other"), "Another").ca_file
    return {
        "pw": quote(PASSWORD),
        "ca": trusted.ca_file,
        "other_ca": other,
        "cert": cert,
        "dead": free_port(),
    }


# ---- PostgreSQL


@pytest.fixture(scope="module", params=SOURCES)
def pg(request: pytest.FixtureRequest, trusted: Authority, common: Places) -> Iterator[Places]:
    """A primary, and a standby without TLS."""
    is_new = request.param != "debian"
    with (
        newest_programs() if is_new else contextlib.nullcontext() as programs,
        postgres(trusted, programs) as server,
    ):
        server.admin(
            "set client_encoding = 'UTF8'; grant pg_read_all_stats to probe;"
            + "".join(
                f"create role odd{at} login in role odd password '{one}';" for at, one in enumerate(PASSWORDS)
            )
            + "create procedure answer(inout n int) language sql as 'select 42';"
            + "set scram_iterations = 1;" * is_new
            + f"create role \"me@corp\" login in role odd password '{PASSWORD}'"
        )
        with standby(server, is_hot=True, name="second") as second:
            second.admin("alter system set ssl = off; select pg_reload_conf()")
            wait_for(lambda: second.admin("show ssl") == "off", 30, "the standby has no TLS")
            yield {**common, "port": server.port, "standby": second.port, "server": server, "second": second}


def by_psycopg(url: str, query: str) -> Outcome:
    """The outcome for an application."""
    with psycopg.connect(url, autocommit=True) as connection:
        return outcome(connection.execute(query))


def at_pg(login: str = "probe:{pw}", hosts: str = "localhost:{port}") -> str:
    """A URL without options."""
    return f"postgresql://{login}@{hosts}/postgres"


PG, PG_BY_IP, PG_PLAIN = at_pg(), at_pg(hosts="127.0.0.1:{port}"), at_pg(hosts="localhost:{standby}")
IS_SECURED = "select ssl::text from pg_stat_ssl where pid = pg_backend_pid()"
PG_STATEMENTS = [
    "select null", "select ''", "select 'größe'", "select 1 where false", "select", "select 1; select 2",
    "select id from orders order by id", "update orders set note = note", "call answer(0)", "show port",
    "do $$ begin raise notice 'hello'; end $$", "-- nothing", "listen a; notify a", "set timezone = 'GMT'",
    "begin; select 7; commit", "select repeat('x', 200000)", "select generate_series(1, 50000)",
]  # fmt: skip


@table(
    *(
        Row(at_pg(f"{user}:{{pw}}"))
        for user in ("probe", "by_md5", "in_clear", "only_tls", "no_tls", "me%40corp")
    ),
    *(Row(at_pg(login)) for login in ("trusted", *ODD_LOGINS)),
    Row(at_pg("certified") + "?sslcert={cert}&sslkey={cert}"),
    Row(at_pg("in_clear:{pw}") + "?sslmode=disable"),
    Row(at_pg("in_clear:{pw}", "localhost:{standby}") + "?sslmode=prefer"),
    Row(at_pg("no_tls:{pw}") + "?sslmode=prefer"),
    Row(at_pg("only_tls:{pw}") + "?sslmode=allow"),
    Row(at_pg("only_tls:{pw}") + "?sslmode=disable", works=False),
    Row(at_pg("only_tls:wrong"), works=False),
    *(Row(f"{PG_BY_IP}?sslmode={mode}", IS_SECURED) for mode in ("disable", "allow", "prefer", "require")),
    Row(PG_BY_IP + "?ssl=true", IS_SECURED),
    Row(PG_BY_IP + "?sslmode=verify-ca&sslrootcert={ca}"),
    Row(PG_BY_IP + "?sslmode=verify-full&sslrootcert={ca}", works=False),
    Row(PG + "?sslmode=verify-full&sslrootcert={ca}&hostaddr=127.0.0.1"),
    Row(PG + "?sslrootcert=system", IS_SECURED),
    Row(PG + "?sslmode=verify-ca&sslrootcert={other_ca}", works=False),
    Row(PG + "?sslmode=require&sslrootcert={other_ca}", works=False),
    Row(PG + "?sslmode=prefer&sslrootcert={other_ca}", IS_SECURED),
    Row(PG_PLAIN + "?sslmode=prefer"),
    Row(PG_PLAIN + "?sslmode=require", works=False),
    Row(PG + "?sslmode=require&channel_binding=require"),
    Row(at_pg("trusted") + "?channel_binding=require", works=False),
    Row(PG + "?require_auth=scram-sha-256,md5"),
    Row(at_pg("in_clear:{pw}") + "?require_auth=!password", works=False),
    Row(PG + "?connect_timeout=10&keepalives_idle=5&gssencmode=disable&client_encoding=utf8&sslsni=1"),
    Row(PG + "?application_name=shop", "show application_name"),
    Row(PG + "?options=-c%20search_path%3Dshop", "show search_path"),
    Row("postgres://localhost:{port}/?user=me@corp&password={pw}&dbname=postgres"),
    Row("postgres://probe:{pw}@/postgres?host=localhost,127.0.0.1&port={dead},{port}"),
    Row(at_pg(hosts="127.0.0.1:{dead},localhost:{dead}"), works=False),
    *(
        Row(f"{at_pg(hosts=hosts)}?target_session_attrs={wanted}", "show port")
        for hosts in (
            "localhost:{port},localhost:{standby}",
            "localhost:{dead},localhost:{standby},127.0.0.1:{port}",
        )
        for wanted in ("any", "read-write", "read-only", "primary", "standby", "prefer-standby")
    ),
    Row(at_pg(hosts="localhost:{port},localhost:{dead}") + "?target_session_attrs=prefer-standby"),
    Row(PG_PLAIN + "?target_session_attrs=read-write", works=False),
    *(Row(PG, statement) for statement in PG_STATEMENTS),
    Row(PG, "select 1 / (50000 - n) from generate_series(1, 50000) n", works=False),
    Row(PG, "select 1; select 1/0", works=False),
)
def test_postgres_agrees_with_psycopg(pg: Places, row: Row) -> None:
    compare(row, pg, by_psycopg)


def test_a_long_value_of_postgres(pg: Places) -> None:
    check_long_value(PG.format(**pg), "select repeat('x', 3000000) || 'y'", "role == primary")


def test_a_clear_password_without_tls_needs_consent(pg: Places) -> None:
    """A driver would send it, so the server is not down."""
    result = probe_url(at_pg("in_clear:{pw}", "localhost:{standby}").format(**pg))
    assert (result.opinion, result.text[-18:]) == (Opinion.UNKNOWN, "`?sslmode=disable`")


def test_a_certificate_with_only_a_common_name(trusted: Authority, common: Places) -> None:
    """PostgreSQL's manual creates such certificates, and libpq accepts them."""
    with postgres(trusted) as server:
        pem = trusted.pem("localhost", common_name_only=True)
        (server.folder / "data/server.pem").write_bytes(pem.read_bytes())
        server.admin("select pg_reload_conf()")
        places = {**common, "port": server.port}
        probe_until("only a common name", PG.format(**places), tls="true")
        compare(Row(PG + "?sslmode=verify-full&sslrootcert={ca}"), places, by_psycopg)


def test_a_host_that_hangs_leaves_time_for_the_next(pg: Places) -> None:
    """The result names the host that answered, or else the reason of each."""
    url = at_pg(hosts="127.0.0.1:{standby},127.0.0.1:{port}").format(**pg)
    with stopped(pg["second"].pid):
        assert probe_url(url, timeout="3s").text.startswith(f"1 row from 127.0.0.1:{pg['port']} in ")
    url = at_pg(hosts="127.0.0.1:{dead},127.0.0.1:{standby}").format(**pg)
    assert probe_url(url + "?target_session_attrs=primary").text == (
        f"all 2 hosts fail: 127.0.0.1:{pg['dead']}: connection refused; "
        f"127.0.0.1:{pg['standby']}: standby, but the URL asks for primary"
    )


def test_tls_is_used_only_where_the_server_requires_it(pg: Places, tmp_path: Path) -> None:
    """The server logs one refused login, not one for each probe."""
    assert "tls.version" not in probe_url(PG.format(**pg)).facts
    url, log = at_pg("only_tls:{pw}").format(**pg), pg["server"].folder / "log"
    assert probe_url(url, tls="false").opinion is Opinion.DOWN
    assert "password authentication failed" in probe_url(at_pg("only_tls:wrong").format(**pg)).text
    before = log.read_text().count("no encryption")
    with watching(tmp_path, f"url: '{url}'") as until:
        assert all("tls.version" in until("up").facts for _ in range(3))
    assert log.read_text().count("no encryption") == before + 1


@pytest.mark.full
def test_behind_pgbouncer(pg: Places, measured: Callable[[str], None]) -> None:
    with pgbouncer(pg["server"]) as port:
        for row in (
            *(Row(PG, statement) for statement in PG_STATEMENTS),
            Row(PG + "?sslmode=verify-full&sslrootcert={ca}&target_session_attrs=read-write"),
            Row(PG + "?sslmode=disable", works=False),
            Row(at_pg("probe:wrong"), works=False),
            Row("postgres://probe:{pw}@localhost:{port}/pgbouncer", "show version"),
        ):
            compare(row, pg | {"port": port}, by_psycopg)
        result = probe_until(
            "^1 row", PG.format(**pg | {"port": port}), warn=["replicas == 1", "role == primary"]
        )
    measured(str(result.facts["server"]))


# ---- MySQL and MariaDB


@pytest.fixture(scope="module", params=SOURCES)
def my(request: pytest.FixtureRequest, trusted: Authority, common: Places) -> Iterator[Places]:
    """MariaDB, or MySQL. Only that has the plugins for SHA-2."""
    is_mysql = request.param != "debian"
    users = {
        "probe": f"by '{PASSWORD}'",
        "only_tls": f"by '{PASSWORD}' require ssl",
        "open": "by ''",
        "native": "with mysql_native_password " * is_mysql + f"by '{PASSWORD}'",
        "sha256": "with sha256_password " * is_mysql + f"by '{PASSWORD}'",
        "open256": "with sha256_password " * is_mysql + "by ''",
        **{f"odd{at}": f"by '{one}'" for at, one in enumerate(PASSWORDS)},
    }
    with mysql(trusted) if is_mysql else mariadb(trusted, is_empty=True) as server:
        server.admin(
            "set names utf8mb4; create database shop; create table shop.orders as select 1 id union select 2;"
            + "".join(
                f"create user `{user}` identified {how}; grant all on shop.* to `{user}`;"
                for user, how in users.items()
            )
        )
        places = {**common, "port": server.port, "server": server}
        for name, body in {
            "one": "select 42;",
            "two": "select 1; select 7 union select 8;",
            "silent": "do 1;",
            "late": "select 1; signal sqlstate '45000';",
        }.items():
            by_pymysql(MY.format(**places), f"create procedure {name}() begin {body} end")
        yield places


def by_pymysql(url: str, query: str) -> Outcome:
    """PyMySQL takes no URL. Options become its arguments, as in SQLAlchemy, and `ssl-mode` is translated."""
    parts = urlsplit(url)
    options: dict[str, Any] = dict(parse_qsl(parts.query))
    options |= {name: int(value) for name, value in options.items() if value.isdecimal()}
    options |= {
        "DISABLED": {"ssl_disabled": True},
        "PREFERRED": {},
        "REQUIRED": {"ssl": {"verify_mode": False}},
        "VERIFY_CA": {"ssl_verify_cert": True},
        "VERIFY_IDENTITY": {"ssl_verify_identity": True},
    }[options.pop("ssl-mode", "PREFERRED")]
    login = {"user": unquote(parts.username or ""), "password": unquote_to_bytes(parts.password or "")}
    with pymysql.connect(
        host=parts.hostname, port=parts.port, database=parts.path[1:], **login, **options
    ) as connection:
        cursor = connection.cursor()
        cursor.execute(query)
        return outcome(cursor)


def at_my(login: str = "probe:{pw}", host: str = "127.0.0.1") -> str:
    """A URL without options."""
    return f"mysql://{login}@{host}:{{port}}/shop"


MY = at_my()
MY_STATEMENTS = [
    "select null", "select ''", "select 'größe 🔑'", "select 1 from orders where false", "do 1", "select 1;",
    "select id from orders order by id", "update orders set id = id", "set @a = 1", "show tables",
    "show status like 'uptime'", "call one()", "call two()", "call silent()", "check table orders",
    "select 1/0", "select repeat('x', 200000)", "select " + "1," * 300 + "1",
    "select id, repeat('x', 2000000) from orders order by id",
]  # fmt: skip


@table(
    *(
        Row(at_my(login) + options)
        for login in ("probe:{pw}", "native:{pw}", "sha256:{pw}", "open", "open256")
        for options in ("", "?ssl-mode=DISABLED", "?ssl-mode=PREFERRED", "?ssl-mode=REQUIRED")
    ),
    *(Row(at_my(login)) for login in ("only_tls:{pw}", *ODD_LOGINS)),
    Row(at_my("only_tls:{pw}") + "?ssl_disabled=true", works=False),
    Row(at_my(ODD_LOGINS[-2]) + "?ssl-mode=DISABLED"),
    Row(at_my("probe:wrong"), works=False),
    Row(MY + "?ssl-mode=VERIFY_CA&ssl_ca={ca}"),
    Row(MY + "?ssl-mode=VERIFY_CA&ssl_ca={other_ca}", works=False),
    Row(MY + "?ssl-mode=VERIFY_IDENTITY&ssl_ca={ca}", works=False),
    Row(at_my(host="localhost") + "?ssl_ca={ca}&ssl_verify_identity=true&ssl_verify_cert=true"),
    Row(MY + "?charset=utf8mb4&connect_timeout=10&autocommit=true"),
    *(Row(MY, statement) for statement in MY_STATEMENTS),
    Row(MY, "call late()", works=False),
    Row(MY, "select 1; select 2", works=False),
)
def test_mysql_agrees_with_pymysql(my: Places, row: Row) -> None:
    """The server's login cache is emptied before each attempt."""
    my["server"].admin("flush privileges")
    compare(row, my, by_pymysql)


def test_a_long_value_of_mysql(my: Places) -> None:
    check_long_value(MY.format(**my), "select concat(repeat('x', 3000000), 'y')")


def test_a_server_that_requires_tls(my: Places) -> None:
    my["server"].admin("set global require_secure_transport = on")
    try:
        compare(Row(MY), my, by_pymysql)
    finally:
        my["server"].admin("set global require_secure_transport = off")


@pytest.mark.full
def test_mysql_after_a_restart(trusted: Authority, measured: Callable[[str], None]) -> None:
    """The user of the guide is the first to log in."""
    with mysql(trusted) as server:
        server.admin(
            f"create user probe identified by '{PASSWORD}'; grant replication client on *.* to probe"
        )
        server.restart()
        own = f"127.0.0.1:{server.port}"
        result = probe_url(f"mysql://probe@{own}", password=PASSWORD, replica_hosts=own, warn="replicas == 0")
    assert (result.opinion, "tls.version" in result.facts) == (Opinion.UP, False), result.text
    measured(str(result.facts["server"]))


# ---- Redis and Valkey


@pytest.fixture(scope="module", params=SOURCES)
def program(request: pytest.FixtureRequest) -> str:
    """Redis, or Valkey."""
    return "redis-server" if request.param == "debian" else f"{downloaded('valkey-server')}/bin/valkey-server"


@pytest.fixture(scope="module")
def cache(program: str, trusted: Authority, common: Places) -> Iterator[Places]:
    """A server with a password, and one without."""
    with (
        redis(trusted, f"requirepass '{PASSWORD}'", program=program) as server,
        redis(program=program) as unlocked,
    ):
        with redis_py.Redis("127.0.0.1", server.port, 3, PASSWORD) as admin:
            rules = {f"odd{at}": f">{one}" for at, one in enumerate(PASSWORDS)} | {"open": "nopass"}
            for user, rule in rules.items():
                admin.execute_command("ACL", "SETUSER", user, "on", rule, "+@all")
            admin.mset({"my key": "größe", "large": "x" * 200_000})
            admin.rpush("jobs", *range(50_000))
        yield {**common, "port": server.port, "tls": server.tls_port, "unlocked": unlocked.port}


def by_redis_py(url: str, query: str) -> Outcome:
    """The outcome for an application, before the reply is converted."""
    with redis_py.from_url(url, decode_responses=True, retry=Retry(NoBackoff(), 0)) as client:
        client.response_callbacks.clear()
        reply = client.execute_command(*shlex.split(query))
    values = reply if isinstance(reply, list) else [reply] * (reply is not None)
    return len(values), str(values[0]) if values else None


def by_cluster_client(url: str, query: str) -> Outcome:
    """The same for one value in a cluster."""
    with redis_py.RedisCluster.from_url(url, decode_responses=True) as client:
        reply = client.execute_command(*shlex.split(query))
    return int(reply is not None), reply


REDIS, REDISS = "redis://:{pw}@localhost:{port}", "rediss://:{pw}@127.0.0.1:{tls}"
COMMANDS = [
    "GET 'my key'", "GET nothing", "GET large", "LLEN jobs", "LRANGE jobs 0 -1", "LRANGE nothing 0 -1",
    "SET a 1", "ECHO ''", "EVAL 'return {1,{2}}' 0", "BLPOP nothing 0.01", "QUIT",
]  # fmt: skip


@table(
    *(Row(f"redis://{login}@localhost:{{port}}") for login in (":{pw}", "default:{pw}", "open", *ODD_LOGINS)),
    *(
        Row(f"redis://{login}localhost:{{unlocked}}")
        for login in ("", "default@", ":unused@", "default:unused@")
    ),
    Row("redis://:wrong@localhost:{port}", works=False),
    Row("redis://localhost:{port}?username=default&password={pw}&db=3", "LLEN jobs"),
    Row(REDIS + "/0?db=3&socket_timeout=5&health_check_interval=9&protocol=2&client_name=shop", "LLEN jobs"),
    Row(REDIS + "/99", works=False),
    Row("rediss://:{pw}@localhost:{tls}/3?ssl_cert_reqs=required&ssl_ca_certs={ca}"),
    Row(REDISS + "?ssl_cert_reqs=none&ssl_certfile={cert}&ssl_keyfile={cert}"),
    Row(REDISS + "?ssl_check_hostname=false"),
    Row(REDISS, works=False),
    *(Row(REDIS + "/3", command) for command in COMMANDS),
    Row(REDIS + "/3", "GET jobs", works=False),
)
def test_redis_agrees_with_redis_py(cache: Places, row: Row) -> None:
    compare(row, cache, by_redis_py, "PING")


def test_a_long_value_of_redis(cache: Places) -> None:
    query = "EVAL \"return string.rep('x', 3000000) .. 'y'\" 0"
    check_long_value(REDIS.format(**cache), query, "role == primary")


def test_a_cluster_without_the_grant(program: str, tmp_path: Path) -> None:
    """Earlier manuals omitted the grant. A failed cluster is never up, but a single server is."""
    users = "user old on >PASSWORD +ping +info +role", "user least on >PASSWORD +ping +role"
    url, unchecked = (
        "redis://{}:PASSWORD@127.0.0.1:{}".format,
        "cluster state not checked: grant +cluster|info",
    )
    with redis(None, *users, program=program) as single:
        assert {probe_url(url(user, single.port)).opinion for user in ("old", "least")} == {Opinion.UP}
    with (
        cluster(*users, program=program) as (a, *_),
        watching(tmp_path, f"url: '{url('old', a.port)}'") as until,
    ):
        healthy = "up" if "valkey" in program else f"degraded: {unchecked}"
        until(healthy)
        a.admin("CLUSTER DELSLOTS 0")
        wait_for(lambda: "CLUSTERDOWN" in a.admin("GET bar"), 30, "a client is refused")
        until("down: the cluster is down")
        result = probe_url(url("least", a.port))
        assert (result.opinion, result.text) == (Opinion.DEGRADED, unchecked)
        a.admin("CLUSTER ADDSLOTS 0")
        until(healthy)


def test_a_cluster_with_redirects_a_migrating_slot_and_a_lost_shard(program: str) -> None:
    guide = (Path(__file__).parents[3] / "docs/reference/redundancy.md").read_text()
    users = [f"user {re.findall('ACL SETUSER (.*)', guide)[0]}", "user shop on >PASSWORD ~* +@all"]
    with cluster(*users, "bind 127.0.0.1 127.0.0.2", program=program) as (a, b, c):
        a.admin("SET bar here")
        c.admin("SET foo there")
        unnamed = f"redis://shop:PASSWORD@127.0.0.2:{a.port}"
        result = probe_url(unnamed, query="GET foo", nodes=["*.test", "127.0.1.0/24"])
        assert (result.opinion, result.text[-17:]) == (Opinion.UNKNOWN, "add it to `nodes`")
        assert "cmdstat_auth" not in c.admin("INFO commandstats")
        assert probe_url(unnamed, query="GET foo", nodes="127.0.0.0/24").opinion is Opinion.UP

        a.admin("CONFIG SET cluster-preferred-endpoint-type unknown-endpoint")
        assert probe_url(unnamed, query="GET foo", expect="value == there").opinion is Opinion.UP
        a.admin("CONFIG SET cluster-preferred-endpoint-type ip")

        source, destination = (one.admin("CLUSTER MYID").split()[1] for one in (c, b))
        b.admin(f"CLUSTER SETSLOT 12182 IMPORTING {source}", "ASKING", "SET {foo}moved further")
        c.admin(f"CLUSTER SETSLOT 12182 MIGRATING {destination}")
        for url in (f"redis://127.0.0.2:{a.port}", f"redis://shop:PASSWORD@localhost:{a.port}/0"):
            for key in ("bar", "foo", "{foo}moved", "nothing"):
                compare(Row(url, f"GET {key}"), {}, by_cluster_client)

        url = f"redis://probe:PASSWORD@127.0.0.1:{a.port}"
        assert probe_url(url).text.endswith(", Redis")
        os.kill(c.pid, signal.SIGKILL)
        for node in (a, b):
            node.admin("CONFIG SET cluster-node-timeout 1500")
        lost = "5461 of 16384 slots have no working primary"
        assert probe_until(f"^the cluster is down: {lost}", url).opinion is Opinion.DOWN
        assert a.admin("PING") == "+PONG\r\n"
        b.admin("CONFIG SET cluster-require-full-coverage no")
        assert probe_until(f"^{lost}", f"{url},127.0.0.1:{b.port}").opinion is Opinion.DEGRADED
