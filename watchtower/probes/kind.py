"""The declaration of a kind of probe, and the condition fields that several kinds share.

Each module in probes/kinds fills in one ProbeKind; see docs/internals/extending.md.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final, Literal

from msgspec import Struct

from watchtower.core.keys import Key
from watchtower.core.probing.json_paths import parse_path
from watchtower.core.targets import Target
from watchtower.core.values import parse_flag
from watchtower.probes.probe import Observation, ProbeRun

Probe = Callable[[Any, Any, ProbeRun], Awaitable[Observation]]
"""A probe function, which takes the target, the Tools and the run."""


class Field(Struct, frozen=True):
    """A fact that conditions can test. Its `type` decides which operators and values are allowed."""

    name: str
    type: Literal["status", "duration", "seconds", "number", "text", "ip", "loose", "answers", "enum"]
    doc: str = ""
    """The values that the field is compared with, for the reference. The default is the type."""
    read_value: Callable[[str], str | bool] = str
    """The function that normalizes the value of an `enum`, or raises InvalidValue."""
    read_name: Callable[[str], str] | None = None
    """The function that normalizes a name in a family such as `header.<name>`, or raises InvalidValue."""


class ProbeKind(Struct, frozen=True, kw_only=True, eq=False):
    """A kind of probe. Its keys are those declared on the fields of `target`, and `keys`."""

    target: type[Target]
    probe: Probe | str | None
    """The function, or the name of a module with a function `probe`, imported on first use."""
    schemes: tuple[str, ...] = ()
    driver_schemes: tuple[str, ...] = ()
    """Additional schemes that applications use in their URLs. Help and errors do not list them."""
    parse_url: Callable[[str], Target] | None = None
    selector: Key | None = None
    """A key that is named after the kind, replaces `url`, and has the target as its value.

    If the kind has URLs too, they are a short form that takes none of the kind's keys, unless
    `url_takes_keys`.
    """
    url_takes_keys: bool = False
    keys: tuple[Key, ...] = ()
    """Keys without a field of their own, which `target.with_keys` applies."""
    fields: tuple[Field, ...] = ()
    requires: tuple[str, str] | None = None
    """The extra of this package that the probe needs, and a module that it installs."""

    cost_ms: float = 0.5
    """CPU per probe at 100 a second (docs/performance.md). An unmeasured kind counts as twice HTTP."""
    tls_cost: tuple[str, float] | None = None
    """The name and cost of the variant over TLS, where that is not `cost_ms` plus a handshake."""
    descriptors: int = 1
    processes: int = 0
    stores_answers: bool = False
    """Whether a probe only evaluates a stored answer, which is fetched on a separate schedule.

    A single worker then runs all these services, so it owns the store and the rate limit. A long interval is
    shortened, because it would save no requests and only delay the detection of a change.
    """

    syntax: tuple[str, ...] = ()
    """How a target is written, for the reference. With a selector, the first is an example of it."""
    succeeds: str = ""
    """What counts as success by default, for the reference."""
    article: str = "a"
    mistaken_schemes: tuple[str, ...] = ()
    """Schemes for which the error suggests this kind."""

    @property
    def name(self) -> str:
        """The tag of the target."""
        return str(self.target.__struct_config__.tag)


def _read_json_path(name: str) -> str:
    parse_path(name)
    return name


def times(*phases: str) -> tuple[Field, ...]:
    """The fields `time` and `time.<phase>`."""
    return Field("time", "duration"), *(Field(f"time.{phase}", "duration") for phase in phases)


TLS_TIMES: Final = times("dns", "connect", "tls")
CERTIFICATE: Final = (Field("cert.expires", "duration", "duration left"), Field("cert.issuer", "text"))
IP: Final = Field("ip", "ip", "address; with `in` also networks, as `10.0.0.0/8`")
REACHABLE: Final = Field("reachable", "enum", "`true`, `false`", parse_flag)
STATUS: Final = Field("status", "status", "`200`, `2xx`")
BANNER: Final = Field("banner", "text")
BODY: Final = Field("body", "text")
JSON: Final = Field(
    "json.<path>",
    "loose",
    "text, number, `true`, `false`, `null`, a list or object in JSON",
    read_name=_read_json_path,
)
