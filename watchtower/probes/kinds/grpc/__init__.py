"""The gRPC health service: the target and its keys.

The probe is in probe.py, because it needs the extra `grpc`.
"""

from __future__ import annotations

from functools import partial
from typing import Final
from urllib.parse import unquote

from watchtower.core.addresses import checked_host, split_url
from watchtower.core.formatting import suggestion
from watchtower.core.keys import InvalidValue
from watchtower.core.targets import ServerName, Trusting
from watchtower.probes.kind import CERTIFICATE, IP, REACHABLE, TLS_TIMES, Field, ProbeKind

SERVICE_NAME_MAX: Final = 200
GRPC_STATUSES: Final = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")
"""Serving statuses by number."""
GRPC_CODES: Final = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE",
    "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip
"""Status codes by number."""


class GrpcTarget(Trusting, frozen=True, kw_only=True, tag="grpc"):
    """A call of grpc.health.v1.Health/Check; an empty `service` means the server as a whole."""

    host: str
    port: int
    service: str = ""
    tls: bool = False
    server_name: ServerName = ""

    tls_hint = "write grpcs://"


def parse_grpc_target(text: str) -> GrpcTarget:
    """Parse `grpc://host:port[/service]` or `grpcs://host[:443][/service]`."""
    parts = split_url(text)
    over_tls = parts.scheme == "grpcs"
    if parts.username is not None or parts.query or parts.fragment:
        what = "only a host, a port and a service are allowed here"
        raise InvalidValue(what, f"write it like {parts.scheme}://host:port/my.package.Service")
    if parts.port is None and not over_tls:
        raise InvalidValue("the port is missing", "write it like grpc://host:port")
    service = unquote(parts.path.removeprefix("/"))
    if len(service) > SERVICE_NAME_MAX or not service.isprintable():
        raise InvalidValue(
            "not a valid gRPC service name", "write it like grpc://host:port/my.package.Service"
        )
    return GrpcTarget(host=checked_host(parts), port=parts.port or 443, service=service, tls=over_tls)


def _read_enum(known: tuple[str, ...], text: str) -> str:
    if text.upper() not in known:
        raise InvalidValue("unknown gRPC status or code", suggestion(text.upper(), known))
    return text.upper()


KIND: Final = ProbeKind(
    target=GrpcTarget,
    probe=f"{__name__}.probe",
    schemes=("grpc", "grpcs"),
    parse_url=parse_grpc_target,
    fields=(
        Field("grpc.status", "enum", f"`{'`, `'.join(GRPC_STATUSES)}`", partial(_read_enum, GRPC_STATUSES)),
        Field("grpc.code", "enum", "`OK`, `NOT_FOUND`, `UNIMPLEMENTED` ...", partial(_read_enum, GRPC_CODES)),
        *TLS_TIMES,
        *CERTIFICATE,
        IP,
        REACHABLE,
    ),
    requires=("grpc", "h2"),
    cost_ms=0.61,
    syntax=("grpc://host:port[/service]", "grpcs://host[:443][/service]"),
    succeeds="`SERVING`",
)
