"""The registry of probe kinds, each of which is imported on first use.

A kind is one module. It is a package when its probe needs a large or optional library: the declaration is
then in `__init__.py`, which is all that reading the configuration imports, and the rest in `probe.py`.
The kinds of other packages are in packages.py. A built-in kind always comes first.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from importlib import import_module
from typing import Final

from watchtower.probes.kind import ProbeKind
from watchtower.probes.kinds.packages import INSTALLED

REGISTRY: Final = {
    "http": "http.KIND",
    "tcp": "tcp.KIND",
    "udp": "udp.KIND",
    "tls": "tls.KIND",
    "dns": "dns.KIND",
    "dns_zone": "dns_zone.KIND",
    "domain": "domain.KIND",
    "route53": "route53.KIND",
    "smtp": "mail.SMTP",
    "imap": "mail.IMAP",
    "ssh": "ssh.KIND",
    "icmp": "icmp.KIND",
    "exec": "exec.KIND",
    "grpc": "grpc.KIND",
    "ws": "ws.KIND",
    "postgres": "postgres.KIND",
    "mysql": "mysql.KIND",
    "redis": "redis.KIND",
    "mongodb": "mongodb.KIND",
    "amqp": "amqp.KIND",
    "mqtt": "mqtt.KIND",
    "rds": "aws.RDS",
    "elasticache": "aws.ELASTICACHE",
    "nat": "aws.NAT",
    "heartbeat": "heartbeat.KIND",
}
"""The kinds that a file can name, and where in this package each is declared."""

_INTERNAL: Final = {"peer": "peer.KIND"}


def is_built_in(name: str) -> bool:
    """False for a kind from another package."""
    return name in REGISTRY or name in _INTERNAL


def get(name: str) -> ProbeKind:
    """The kind called `name`: built in, or from a package that a file has named. Raises KeyError."""
    return _built_in(name) if is_built_in(name) else INSTALLED.loaded[name][1]


@cache
def _built_in(name: str) -> ProbeKind:
    module, _, attribute = (REGISTRY | _INTERNAL)[name].rpartition(".")
    kind: ProbeKind = getattr(import_module(f"{__name__}.{module}"), attribute)
    return kind


def every() -> Iterator[ProbeKind]:
    """The built-in kinds that a file can name."""
    return map(get, REGISTRY)


def by_scheme(scheme: str) -> ProbeKind | None:
    """The built-in kind with this URL scheme. Those named like it are tried first, to import no others."""
    likely = filter(scheme.startswith, REGISTRY)
    candidates = map(get, (*likely, *REGISTRY))
    return next((kind for kind in candidates if scheme in kind.schemes + kind.driver_schemes), None)
