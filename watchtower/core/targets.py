"""What a service points to: the interface of all targets, and the two that the core evaluates itself.

The target of every other kind is defined with its probe, in probes/kinds.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Annotated, Any, ClassVar, Final, NamedTuple, Self, cast
from urllib.parse import unquote, urlsplit

from msgspec import Struct
from msgspec.structs import StructConfig, replace

from watchtower.core.addresses import parse_dns_name
from watchtower.core.formatting import endpoint_text, without_secrets
from watchtower.core.keys import Key, Value
from watchtower.core.secret import Secret
from watchtower.core.values import FLAG, PEM_FILE, TIMEZONE, duration

Keys = Mapping[str, Any]
"""The values of the keys that a service sets, by field name."""
Conflict = tuple[str, str, str]
"""A key that does not go with the others: its name or `name.inner`, what is wrong, and the fix."""
ServerName = Annotated[
    str,
    Key(
        Value(parse_dns_name, "DNS name"),
        "name for SNI, which the certificate must be valid for",
        unset="the host",
    ),
]

_DEFAULT_PORTS: Final = {"http": 80, "ws": 80, "https": 443, "wss": 443}


class Target:
    """Mixed into a frozen Struct whose tag is the name of the kind.

    The defaults suit a struct with the fields `host` and `port`, or `url`. This class is not a Struct itself,
    so that msgspec leaves its decoding to a hook, which can load the kind on demand.
    """

    __slots__ = ()
    __struct_config__: ClassVar[StructConfig]

    proves_network: ClassVar[bool] = True
    """Whether a response shows that this peer reaches the network outside the cluster."""
    may_ignore_probes: ClassVar[bool] = False
    """Whether a service that is reached may send nothing at all, so that a timeout shows no closed port."""
    failure_prefix: ClassVar[str] = ""
    """The prefix of the reason when a probe gets no response."""
    has_findings: ClassVar[bool] = False
    """Whether results carry the fact `finding`, a change of which is notified even at the same status."""
    internal_findings: ClassVar[str] = "(?!)"
    """A pattern for the findings of the probe's own warnings about an expiry or about redundancy."""

    def with_keys(self, keys: Keys) -> Self:
        """This target, as parsed from the URL or the selecting key, with the other keys applied."""
        return cast("Self", replace(cast("Struct", self), **keys))

    def conflicts(self, _keys: Keys, /) -> Iterable[Conflict]:
        """Keys that are valid one by one, but not with each other or with this target."""
        return ()

    def with_variables(self, _values: Iterable[str], /) -> Self:
        """This target, given the values that `${}` inserted into its URL or selecting key.

        A field `hidden` gets them, also unescaped: a program may decode a URL and print its parts.
        """
        hidden = dict.fromkeys(form for value in _values for form in (value, unquote(value)))
        if not hidden or not hasattr(self, "hidden"):
            return self
        return cast("Self", replace(cast("Struct", self), hidden=tuple(map(Secret, hidden))))

    def endpoint(self) -> tuple[str, int] | None:
        """The host and port that probes connect to, as configured; None when there is no single one."""
        if host := getattr(self, "host", ""):
            return host, getattr(self, "port", 0)
        return url_endpoint(getattr(self, "url", ""))

    def hostname(self) -> str:
        """The name that `watchtower check` tries to resolve, if any."""
        return getattr(self, "host", "") or urlsplit(getattr(self, "url", "")).hostname or ""

    def instance(self) -> str:
        """The address shown on pages and in metrics: without credentials, query, and secrets in its path."""
        if url := getattr(self, "url", ""):
            try:
                parts = urlsplit(url)
            except ValueError:
                return ""
            return self._masked(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}")
        host, port = self.endpoint() or ("", 0)
        return endpoint_text(host, port)

    def public_address(self) -> str:
        """The address for messages, which third parties carry. It is masked for every kind."""
        address = self.instance()
        return "" if address == ":0" else self._masked(address)

    def _masked(self, address: str) -> str:
        return without_secrets(address, (value.reveal() for value in getattr(self, "hidden", ())))

    def aws_record(self) -> str:
        """`name` or `name type` of the Route 53 records that the alerter reads for this target, if any."""
        return ""

    def secrets(self) -> Iterable[str]:
        """Secret text that the probe sends and the service may echo; it is masked in results."""
        return ()

    def token_file(self) -> str:
        """The path of a file whose content each probe sends, if any."""
        return ""

    def shared_login(self) -> str:
        """A text that is the same for services that can share a login, so that one worker probes them."""
        return ""

    def uses_tls(self) -> bool:
        """Whether a probe includes a TLS handshake."""
        return getattr(self, "tls", False)

    def is_proxied(self) -> bool:
        """Whether the address that a probe sees is that of a proxy, which serves many hosts."""
        return False

    def is_resolved_elsewhere(self) -> bool:
        """Whether another resolver than this machine's resolves the host."""
        return False

    def unsupported(self) -> tuple[str, str] | None:
        """Why this process can never probe the target, and the fix. The configuration is then refused."""
        return None

    def invocation(self) -> tuple[list[str], dict[str, str]]:
        """The program that a probe runs with its arguments, and the variables set for it. Both are secret."""
        return [], {}

    def missing_program(self) -> str:
        """Why a program that the probe needs cannot be run here at present. This is only a warning."""
        return ""


@lru_cache(16_384)
def url_endpoint(url: str) -> tuple[str, int] | None:
    """Host and port of a URL. Cached: splitting one is a twentieth of the cost of a probe."""
    parts = urlsplit(url)
    return (parts.hostname, parts.port or _DEFAULT_PORTS.get(parts.scheme, 0)) if parts.hostname else None


class PemFiles(NamedTuple):
    """The values of `ca`, `cert` and `key` in the section `at` of a service."""

    at: tuple[str | int, ...]
    ca: str
    cert: str
    key: str


class Trusting(Struct, Target, frozen=True, kw_only=True, tag_field="kind"):
    """The base of targets that can use TLS. The paths are secret because PEM text gets pasted there."""

    verify: Annotated[bool, Key(FLAG, "whether to verify the certificate")] = True
    ca: Annotated[
        str,
        Key(PEM_FILE, "PEM file with the authorities to trust instead", unset="the system's", secret=True),
    ] = ""
    cert: Annotated[
        str, Key(PEM_FILE, "PEM file with the client certificate, for servers that require one", secret=True)
    ] = ""
    key: Annotated[
        str,
        Key(
            PEM_FILE,
            "private key of the client certificate, without a passphrase",
            unset="the one in `cert`",
            secret=True,
        ),
    ] = ""
    legacy_tls: Annotated[
        bool,
        Key(
            FLAG,
            "also accept the TLS of old devices: versions 1.0 and 1.1, weak ciphers and keys, and, for "
            "every kind but http, no secure renegotiation",
        ),
    ] = False

    tls_hint: ClassVar[str] = ""
    """How to turn TLS on; empty when these keys are allowed without it."""

    def pem_files(self) -> Iterator[PemFiles]:
        """The files that probes of this target read for TLS."""
        yield PemFiles((), self.ca, self.cert, self.key)

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """TLS keys that would have no effect."""
        target = self.with_keys(keys)
        if target.key and not target.cert:
            yield "key", "a key without its certificate", "add `cert:` beside it"
        if target.ca and not target.verify:
            yield (
                "ca",
                "`verify: false` accepts every certificate, whoever signed it",
                "remove one of the two",
            )
        unused = [name for name in ("ca", "cert", "server_name", "legacy_tls") if keys.get(name)]
        if unused and self.tls_hint and not target.uses_tls():
            yield unused[0], "this key needs TLS, which this service does not use", self.tls_hint


class HeartbeatTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="heartbeat"):
    """A job that pings every `period_s`, or at the times of `cron` if that is set."""

    grace_s: Annotated[
        float,
        Key(
            duration(0, 366 * 86_400),
            "how late a ping may be, and how long a run may take after its `start` signal",
        ),
    ] = 300.0
    period_s: float = 0.0
    cron: str = ""
    timezone: Annotated[
        str,
        Key(
            TIMEZONE,
            "time zone of the machine that runs the job, as in `Europe/Berlin`; a schedule needs it unless "
            "`alerting.timezone` is UTC",
            name="tz",
        ),
    ] = "UTC"

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """A time zone needs a schedule."""
        if "timezone" in keys and not self.cron:
            yield (
                "tz",
                "a period is the same in every time zone",
                "remove it, or write a schedule like 15 3 * * *",
            )

    def instance(self) -> str:
        """A heartbeat has no address."""
        return "heartbeat"

    def public_address(self) -> str:
        """Always "", because the URL of its pings is a secret."""
        return ""


class PeerTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="peer"):
    """Another peer: its HTTP readiness and the cluster link to it."""

    peer: str
    url: str

    proves_network = False
    failure_prefix = "no answer: "

    def hostname(self) -> str:
        """Always "", because the addresses of peers are checked separately."""
        return ""
