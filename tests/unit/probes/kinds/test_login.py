"""URLs and keys of the kinds that log in, and the masking of their secrets."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.web.world import world

from watchtower.config.loader import load, service_from_url
from watchtower.config.masking import mask_url
from watchtower.config.placeholders import mask, unmask
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings
from watchtower.core.targets import Target
from watchtower.errors import ConfigError
from watchtower.probes.kinds.amqp import AmqpTarget
from watchtower.probes.kinds.login import LoginTarget
from watchtower.probes.kinds.mysql import MysqlTarget
from watchtower.probes.kinds.postgres import PostgresTarget
from watchtower.probes.kinds.redis import RedisTarget
from watchtower.probes.permissions import unreadable_files
from watchtower.web.api.services import service_detail

PASSWORD = "hunter2-№"


@pytest.mark.parametrize(
    ("url", "target"),
    [
        (
            "postgres://db.internal",
            PostgresTarget(host="db.internal", port=5432, user="postgres", database="postgres"),
        ),
        (
            "postgresql://probe:pa%2Fss%40@[::1]:5433/my%20orders",
            PostgresTarget(
                host="::1", port=5433, user="probe", password=Secret("pa/ss@"), database="my orders"
            ),
        ),
        ("postgres://probe@db", PostgresTarget(host="db", port=5432, user="probe", database="probe")),
        ("mysql://db", MysqlTarget(host="db", port=3306, user="root")),
        (
            "mariadb://probe:p:q@db:3307/shop",
            MysqlTarget(host="db", port=3307, user="probe", password=Secret("p:q"), database="shop"),
        ),
        ("redis://cache", RedisTarget(host="cache", port=6379)),
        (
            "rediss://:pw@cache/3",
            RedisTarget(host="cache", port=6379, password=Secret("pw"), database=3, tls=True),
        ),
        ("amqp://mq", AmqpTarget(host="mq", port=5672, user="guest", password=Secret("guest"))),
        (
            "AMQPS://probe:pw@mq/%2Fshop",
            AmqpTarget(host="mq", port=5671, user="probe", password=Secret("pw"), vhost="/shop", tls=True),
        ),
        ("amqp://probe@mq", AmqpTarget(host="mq", port=5672, user="probe")),
    ],
)
def test_a_url_becomes_a_target(url: str, target: Target) -> None:
    """Each scheme has its default port, user and database."""
    service = service_from_url(url)
    assert service.target == target
    assert service.kind == type(target).__name__.removesuffix("Target").lower()


def of_file(tmp_path: Path, text: str, password: str = PASSWORD) -> Settings:
    """The settings of a file whose `${PW}` is the password."""
    config = tmp_path / "w.yaml"
    config.write_text(text)
    return load(config, peer=None, environ={"PW": password})


FILE = """
services:
  orders: {url: "postgres://db/orders", user: probe, password: "${PW}", tls: true, query: "select '${PW}'"}
  ledger: postgres://probe:${PW}@db/ledger
  shop: {url: "mysql://probe:${PW}@db/shop", query: "select '${PW}'", tls: true, verify: false}
  cache:
    url: rediss://db
    password: ${PW}
    query: GET '${PW}'
    server_name: cache.example.com
    ca: /etc/ca.pem
    cert: /c.pem
    key: /k.pem
  mails: {url: "amqp://probe:${PW}@db", queue: mails, publish: true}
"""


def test_keys_of_a_file_arrive_in_the_targets(tmp_path: Path) -> None:
    services = of_file(tmp_path, FILE).services
    orders, ledger = services["orders"].target, services["ledger"].target
    login = PostgresTarget(
        host="db", port=5432, user="probe", password=Secret(PASSWORD), database="orders", tls=True
    )
    assert orders == replace(login, query=Secret(f"select '{PASSWORD}'"))
    assert ledger == replace(login, database="ledger", tls=False)
    assert services["shop"].target == MysqlTarget(
        host="db",
        port=3306,
        user="probe",
        password=Secret(PASSWORD),
        database="shop",
        tls=True,
        verify=False,
        query=Secret(f"select '{PASSWORD}'"),
    )
    assert services["cache"].target == RedisTarget(
        host="db",
        port=6379,
        password=Secret(PASSWORD),
        tls=True,
        server_name="cache.example.com",
        ca="/etc/ca.pem",
        cert="/c.pem",
        key="/k.pem",
        query=Secret(f"GET '{PASSWORD}'"),
    )
    assert services["mails"].target == AmqpTarget(
        host="db", port=5672, user="probe", password=Secret(PASSWORD), queue="mails", publish=True
    )


def test_nobody_sees_a_password(tmp_path: Path) -> None:
    settings = of_file(tmp_path, FILE)
    assert PASSWORD not in repr(settings)
    for service in settings.services.values():
        assert isinstance(service.target, LoginTarget)
        assert service.target.instance() == f"db:{service.target.port}"
        made = world()
        snap = msgspec.structs.replace(
            made.snap,
            settings=replace(made.snap.settings, services={**made.snap.settings.services, "shop": service}),
        )
        assert PASSWORD.encode() not in msgspec.json.encode(service_detail(snap, "shop"))


@pytest.mark.parametrize(
    "service",
    [
        "postgres://u:hunter2@db/a/b",
        "postgres://u:hunter2@db?pasword=hunter2",
        "postgres://db?user=me@corp&password=hunter2&sslmode=no",
        "postgres://db?password=a@hunter2&sslmode=no",
        "postgres://db?password=a&hunter2",
        "postgres://db?sslmode=hunter2",
        "postgres://u:hunter2?a=b@db",
        "postgres://u:a@hunter2?a=b@db",
        "postgres://u:1,hunter2/a@db",
        "postgres://u:hunter2@db:99999/x",
        "postgres://u:%ffhunter2@db/x",
        "{url: postgres://u@db, password: hunter2, passwort: hunter2}",
        "{url: postgres://u:hunter2@db, password: hunter2}",
        "{url: postgres://u@db, query: select 'hunter2', rows: 1}",
        "{url: tcp://db:5432, password: hunter2}",
        "redis://:hunter2@db/main",
        "{url: redis://db, query: AUTH 'hunter2}",
        "{url: amqp://u:hunter2@mq/a/b, password: hunter2}",
    ],
)
def test_no_mistake_shows_a_password(tmp_path: Path, service: str) -> None:
    """The report of a broken file shows the line, without what is secret in it."""
    with pytest.raises(ConfigError) as caught:
        of_file(tmp_path, f"services:\n  db: {service}\n")
    assert "services.db" in str(caught.value)
    assert "hunter2" not in str(caught.value)
    assert "hunter2" not in mask_url("postgres://u:hunter2@db/x")


def test_an_invalid_url_says_why() -> None:
    with pytest.raises(ConfigError, match="did you mean `sslmode=`") as caught:
        service_from_url("postgres://u:hunter2@db/x?sslmod=require")
    assert "hunter2" not in str(caught.value)


def test_amqp_without_its_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    """The file is refused with the command that helps; the other kinds need nothing."""
    monkeypatch.setattr("watchtower.config.services.find_spec", lambda _name: None)
    with pytest.raises(ConfigError, match=r"pip install 'watchtower-ha\[amqp\]'"):
        service_from_url("amqp://mq")
    for url in ("postgres://db", "mysql://db", "redis://db"):
        assert service_from_url(url)


def test_files_that_cannot_be_read_are_reported_beforehand(tmp_path: Path) -> None:
    """`check` warns of them, as it does for http."""
    told = unreadable_files(of_file(tmp_path, FILE))
    assert [line.partition(":")[0] for line in told] == ["services.cache.ca", "services.cache.cert"]


@pytest.mark.parametrize(
    ("url", "keys", "tls", "verify", "names"),
    [
        ("postgres://db?sslmode=require", {}, True, False, "alternative"),
        ("postgres://db?sslmode=require", {"ca": "/ca.pem"}, True, True, "any"),
        ("postgres://db?sslmode=require", {"verify": "true"}, True, True, "common"),
        ("postgres://db?sslrootcert=system&sslmode=require", {}, True, True, "common"),
        ("postgresql+asyncpg://db?ssl=verify-full&pool_timeout=3", {}, True, True, "common"),
        ("postgres://db", {"tls": "true", "verify": "true", "ca": "/ca.pem"}, True, True, "alternative"),
        ("mysql://db?tls=true&parseTime=true", {}, True, True, "common"),
        ("mysql://db?verifyServerCertificate=true&useSSL=true", {}, True, True, "any"),
        ('mysql2://db?ssl={"rejectUnauthorized":false}', {}, True, False, "alternative"),
        ("mysql://db?useSSL=false&serverTimezone=UTC", {}, False, True, "alternative"),
        ("valkeys://db?ssl_cert_reqs=CERT_NONE", {}, True, False, "alternative"),
        ("postgres://db?sslmode=require&uselibpqcompat=true", {}, True, False, "alternative"),
        ("amqps://mq//", {}, True, True, "alternative"),
        ("amqps://a,b?heartbeat=30&verify=verify_peer", {}, True, True, "alternative"),
    ],
)
def test_what_a_url_says_about_tls(
    url: str, keys: dict[str, str], tls: bool, verify: bool, names: str
) -> None:
    target = service_from_url(url, options=keys).target
    assert isinstance(target, LoginTarget)
    assert (target.tls, target.verify, target.pems().names) == (tls, verify, names)


@pytest.mark.parametrize(
    ("service", "error"),
    [
        ("postgres://db?passfile=/etc/passwd", "names a file that is not read"),
        ("mysql://db?read_default_file=/etc/my.cnf", "names a file that is not read"),
        ("postgres://db?sslrootcert=ca.pem", "`sslrootcert`: not an absolute path"),
        ("postgres://db?gssencmode=require", "not supported"),
        ("postgres://db?options=a%00user", "control characters"),
        ("postgres://db?host=other", "another one in its options"),
        ("postgres:///shop?host=/run/postgresql", "Unix socket"),
        ("postgres://a,,b", "host is missing"),
        ("postgres://a,b:0", "port is out of range"),
        ("postgres://" + "a," * 32 + "a", "more than 32 hosts"),
        ("redis://db?ssl_ca_certs=/ca.pem", "write rediss://"),
        ("{url: 'postgres://db?sslmode=require', tls: false}", "conflicts with the options"),
        ("{url: redis://db, nodes: ['a:1']}", "without a port"),
    ],
)
def test_unsupported_url_options_are_refused(tmp_path: Path, service: str, error: str) -> None:
    """Nothing that would change the server or the trust in it is dropped silently."""
    with pytest.raises(ConfigError, match=error):
        of_file(tmp_path, f"services:\n  db: {service}\n")


def test_a_password_in_an_option(tmp_path: Path) -> None:
    """A variable cannot add options, and a literal one is hidden in the editor and put back."""
    password = "a&sslmode=disable #+%41@"
    settings = of_file(tmp_path, "services:\n  db: postgres://u@db?password=${PW}\n", password)
    assert settings.services["db"].target == PostgresTarget(
        host="db", port=5432, user="u", database="u", password=Secret(password)
    )
    text = "services:\n  db: postgres://a:1,[::1]:2/shop?user=me@corp&password=hunter2\n"
    assert "hunter2" not in mask(text)
    assert unmask(mask(text), text) == text
