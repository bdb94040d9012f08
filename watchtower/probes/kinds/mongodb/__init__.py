"""MongoDB: the target and its connection string.

The probe is in probe.py, because it needs the extra `mongodb`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from watchtower.core.addresses import is_address
from watchtower.core.keys import InvalidValue
from watchtower.core.targets import Conflict, Keys
from watchtower.probes.kind import CERTIFICATE, IP, REACHABLE, ProbeKind
from watchtower.probes.kinds.login import LOGIN_TIMES, LoginTarget, read_identifier
from watchtower.probes.kinds.login_urls import (
    CA,
    CERT,
    KEY,
    Fields,
    Option,
    choice,
    field,
    flag,
    parse_login_url,
)
from watchtower.probes.redundancy import REDUNDANCY

PORT: Final = 27017
SHA_1, SHA_256, X509 = "SCRAM-SHA-1", "SCRAM-SHA-256", "MONGODB-X509"
_SRV_URL: Final = re.compile(r"mongodb\+srv://(?:[^/?#]*@)?(?P<hosts>[^/?#]*)", re.IGNORECASE)
_AZURE_APP_NAME: Final = re.compile(r"(?<=[?&]appName=)@([\w-]+)@(?=&|$)")
"""Cosmos DB hands out URLs with these two @ unescaped."""


class MongoTarget(LoginTarget, frozen=True, kw_only=True, tag="mongodb"):
    """A standalone server, a replica set, or the routers of a sharded cluster."""

    database: str = ""
    auth_source: str = ""
    mechanism: str = ""
    replica_set: str = ""
    app_name: str = ""
    is_direct: bool = False
    """Other members than the host of the URL are not tried."""
    is_load_balanced: bool | None = None
    srv_service: str = ""
    """If set, `host` is no server: it has the SRV records of this service."""

    tls_hint = "add `tls=true` to the options of the URL"

    @property
    def has_login(self) -> bool:
        """Whether there is a password or a certificate to log in with."""
        return self.password is not None or self.mechanism == X509

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report a login that is incomplete."""
        target = self.with_keys(keys)
        if target.mechanism == X509:
            if not target.cert:
                yield "url", f"{X509} needs a client certificate", "add `cert:`"
        elif target.password and not target.user:
            yield "url", "the password has no user", "add `user:`"
        elif (target.user or target.mechanism) and not target.password:
            yield "url", "the login has no password", "add `password:`"
        yield from super().conflicts(keys)

    def secrets(self) -> tuple[str, ...]:
        """The password. It is masked because the names of members are shown."""
        return (self.password.reveal(),) if self.password else ()

    def hostname(self) -> str:
        """The first host; "" for a name with SRV records, which has no address."""
        return "" if self.srv_service else self.host

    def is_resolved_elsewhere(self) -> bool:
        """Whether the probe asks the nameservers itself, for SRV records."""
        return bool(self.srv_service)

    def instance(self) -> str:
        """The first host, with its port unless SRV records have that."""
        return self.host if self.srv_service else super().instance()


def _read_service(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9-]{1,62}", text):
        raise InvalidValue("not a valid service name", "use letters, digits and -")
    return text


_TUNING: Final = (
    "w", "j", "journal", "fsync", "safe", "readConcernLevel", "readPreference", "readPreferenceTags",
    "maxStalenessSeconds", "localThresholdMS", "heartbeatFrequencyMS", "serverMonitoringMode",
    "serverSelectionTryOnce", "socketCheckIntervalMS", "waitQueueMultiple", "enableOverloadRetargeting",
    "srvMaxHosts", "uuidRepresentation", "tz_aware", "connect", "useNewUrlParser", "useUnifiedTopology",
    "tlsDisableOCSPEndpointCheck", "tlsDisableCertificateRevocationCheck", "gssapiServiceName",
)  # fmt: skip
"""Options of MongoDB's drivers that change neither the primary nor who is trusted."""
_OPTIONS: Final[dict[str, Option]] = {
    **dict.fromkeys(_TUNING, lambda _text: {}),
    "authSource": field("auth_source", read_identifier),
    "authMechanism": choice("mechanism", {SHA_256: SHA_256, SHA_1: SHA_1, X509: X509, "DEFAULT": ""}),
    "replicaSet": field("replica_set", read_identifier),
    "appName": field("app_name", read_identifier),
    "directConnection": flag("is_direct", yes=True, no=False),
    "loadBalanced": flag("is_load_balanced", yes=True, no=False),
    "srvServiceName": field("srv_service", _read_service),
    **dict.fromkeys(("tls", "ssl"), flag("tls", yes=True, no=False)),
    **dict.fromkeys(("tlsInsecure", "tlsAllowInvalidCertificates"), flag("verify", yes=False, no=True)),
    "tlsAllowInvalidHostnames": flag("ssl_mode", "verify-ca", ""),
    **dict.fromkeys(("tlsCAFile", "ssl_ca_certs"), CA),
    **dict.fromkeys(("tlsCertificateKeyFile", "ssl_certfile"), CERT),
    "ssl_keyfile": KEY,
}


def parse_mongodb_target(text: str) -> MongoTarget:
    """Parse `mongodb://[user:password@]host[:27017][,...][/database][?options]`, or mongodb+srv://."""
    text = _AZURE_APP_NAME.sub(r"%40\1%40", text)
    fields, path = parse_login_url(text, PORT, "mongodb://user@host/database", _OPTIONS)
    if srv := _SRV_URL.match(text):
        if re.search("[,:]", srv["hosts"]) or is_address(fields["host"]):
            raise InvalidValue("mongodb+srv takes one DNS name, without a port", "or write mongodb://")
        fields = {"srv_service": "mongodb", "tls": True, **fields}
    elif "srv_service" in fields:
        raise InvalidValue("`srvServiceName` needs mongodb+srv://", "remove it")
    if fields.get("is_direct") and (srv or fields["more_hosts"]):
        raise InvalidValue("`directConnection` works with only one host", "remove it, or name one member")
    return MongoTarget(**_with_tls(fields), database=read_identifier(path) if path else "")


def _with_tls(fields: Fields) -> Fields:
    """As in pymongo, an option that names a certificate or asks for verification turns TLS on."""
    is_implied = any(map(fields.get, ("ca", "cert", "verify"))) or fields.get("ssl_mode") == ""
    if not fields.get("tls", is_implied):
        if is_implied:
            raise InvalidValue("the options of this URL need TLS", "write `tls=true`")
        return {**fields, "ssl_mode": ""}
    if not fields.get("verify", True):
        return {**fields, "tls": True, "ca": "", "ssl_mode": ""}
    return {**fields, "tls": True}


KIND: Final = ProbeKind(
    target=MongoTarget,
    probe=f"{__name__}.probe",
    schemes=("mongodb", "mongodb+srv"),
    parse_url=parse_mongodb_target,
    fields=(*LOGIN_TIMES, *REDUNDANCY, *CERTIFICATE, IP, REACHABLE),
    requires=("mongodb", "pymongo"),
    cost_ms=1.0,
    syntax=("mongodb://[user:password@]host[:27017][/database]", "mongodb+srv://..."),
    succeeds="a login at a writable primary",
    mistaken_schemes=("mongo",),
)
