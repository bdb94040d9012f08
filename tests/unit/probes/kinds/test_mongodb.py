"""MongoDB's connection strings, compared with how pymongo reads them."""

from __future__ import annotations

from pathlib import Path

import pytest
from pymongo.common import URI_OPTIONS_VALIDATOR_MAP
from pymongo.uri_parser import parse_uri

from watchtower.config.loader import load, service_from_url
from watchtower.core.keys import InvalidValue
from watchtower.errors import ConfigError
from watchtower.probes.kinds.mongodb import parse_mongodb_target


@pytest.mark.parametrize(
    "url",
    [
        "mongodb://db",
        "mongodb://a%40b:p%2Fw%3A@db-1:1,db-2,[::1]:3/shop?replicaSet=rs0&authSource=admin",
        "mongodb://u:p@db/?retryWrites=true&w=majority&appName=Cluster0&ssl=true",
        "mongodb://u:p@db?directConnection=true&serverSelectionTimeoutMS=2000&readPreference=secondary",
        "mongodb://u:p@db/?tlsAllowInvalidCertificates=true&compressors=zlib&maxPoolSize=5",
    ],
)
def test_a_url_means_what_it_means_to_pymongo(url: str) -> None:
    ours, theirs = parse_mongodb_target(url), parse_uri(url)
    options = {name.lower(): value for name, value in theirs["options"].items()}
    assert list(ours.endpoints()) == theirs["nodelist"]
    assert (ours.user or None, ours.password and ours.password.reveal()) == (
        theirs["username"],
        theirs["password"],
    )
    assert (ours.database or None) == theirs["database"]
    assert (ours.auth_source, ours.replica_set) == (
        options.get("authsource", ""),
        options.get("replicaset", ""),
    )
    assert ours.is_direct == options.get("directconnection", False)
    assert ours.verify != options.get("tlsallowinvalidcertificates", False)
    assert ours.tls == options.get("tls", False)


def test_the_options_of_pymongo_are_known_unless_they_need_more_than_the_probe_has() -> None:
    def is_known(option: str) -> bool:
        try:
            parse_mongodb_target(f"mongodb://db/?{option}=")
        except InvalidValue:
            return False
        return True

    assert {option for option in URI_OPTIONS_VALIDATOR_MAP if not is_known(option)} == {
        "authmechanismproperties", "tlscertificatekeyfilepassword", "tlscrlfile", "srvallowedhostssuffix",
        # Objects of Python, which no URL can hold.
        "driver", "server_api", "unicode_decode_error_handler",
    }  # fmt: skip


def test_srv_turns_tls_on_and_has_no_address() -> None:
    target = parse_mongodb_target("mongodb+srv://shop.example.com")
    assert (target.tls, target.verify, target.hostname(), target.instance()) == (
        True,
        True,
        "",
        "shop.example.com",
    )
    assert not parse_mongodb_target("mongodb+srv://shop.example.com/?tls=false").tls


def test_a_variable_may_hold_any_password(tmp_path: Path) -> None:
    file, password = tmp_path / "watchtower.yaml", "p@ss/w#rd?,:"
    file.write_text("services: {a: 'mongodb+srv://u:${PW}@a.example.com', b: 'mongodb://u:${PW}@a,b/shop'}")
    services = load(file, peer=None, environ={"PW": password}).services
    assert [services[name].target.password.reveal() for name in "ab"] == [password, password]


def test_the_url_of_cosmos_db() -> None:
    url = "mongodb://a:key==@a.example.com:10255/?ssl=true&replicaSet=globaldb&maxIdleTimeMS=1&appName=@a@"
    assert parse_mongodb_target(url).app_name == "@a@"


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("mongodb+srv://u:hunter2@a.example.com:27017", "one DNS name, without a port"),
        ("mongodb+srv://u:hunter2@a.example.com,b.example.com", "one DNS name"),
        ("mongodb://u:hunter2@a,b/?directConnection=true", "only one host"),
        ("mongodb://u:hunter2@a/?tls=false&tlsInsecure=false", "need TLS"),
        ("mongodb://u:hunter2@a/?replicaSett=a", "did you mean `replicaSet=`"),
        ("mongodb://u:hunter2@a/?authMechanism=GSSAPI", "not supported"),
        ("mongodb://u:hunter2@a/?tlsCertificateKeyFilePassword=hunter2", "not supported"),
        ("mongodb://u:hunter2/x@a", "not a valid URL"),
        ("mongodb://a/?authMechanism=MONGODB-X509&tls=true", "needs a client certificate"),
        ("mongodb://u@a", "the login has no password"),
        ("mongodb://:hunter2@a", "the password has no user"),
    ],
)
def test_refused_urls(url: str, text: str) -> None:
    with pytest.raises(ConfigError) as refused:
        service_from_url(url)
    assert text in str(refused.value)
    assert "hunter2" not in str(refused.value)
