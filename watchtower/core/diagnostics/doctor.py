"""What `watchtower doctor` gathers: the outcomes of tests, and what each peer reports about itself.

Peers of different releases exchange these, so a new field needs a default, and kinds are plain strings.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final, NamedTuple, Protocol

from msgspec import Meta, Struct
from msgspec.structs import replace

SEALED_PATH: Final = "/peer/doctor"
API_PATH: Final = "/api/v1/cluster/doctor"
SEALED: Final = "application/octet-stream"
HIDDEN_NAME: Final = "the host of a channel, proxy or watchdog"
"""Shown in place of a host name that can be a secret."""

Seconds = Annotated[float, Meta(ge=-1e12, le=1e12)]


class Kind(StrEnum):
    """What a test tries."""

    RAFT = "raft"
    HTTP = "http"
    PACKETS = "packets"
    NAME = "name"
    CHANNEL = "channel"
    AWS = "aws"


class Why(StrEnum):
    """The problems that the rules distinguish."""

    REFUSED = "refused"
    TIMEOUT = "timeout"
    SILENT = "silent"
    STRANGER = "stranger"
    SECRET = "secret"  # noqa: S105 - not a secret
    NO_NAME = "no_name"
    RESOLVER = "resolver"
    SLOW = "slow"
    CERTIFICATE = "certificate"
    TLS = "tls"
    TOKEN = "token"  # noqa: S105 - not a secret
    OTHER = "other"


class Trouble(NamedTuple):
    """What went wrong: `why` for the rules, and `text` for people. Both are "" after a success."""

    why: str = ""
    text: str = ""


STRANGER: Final = Trouble(Why.STRANGER, "another program or peer answers there")

_WHY_IN_0_20: Final = {
    "connection refused": Why.REFUSED,
    "timeout": Why.TIMEOUT,
    "it accepts the connection and does not answer": Why.SILENT,
    "another program or peer answers there": Why.STRANGER,
    "another cluster secret or cluster name": Why.SECRET,
    "the name does not resolve": Why.NO_NAME,
    "the resolver fails or does not answer": Why.RESOLVER,
    "the resolver does not answer in time": Why.RESOLVER,
    "slow": Why.SLOW,
    "the certificate is not trusted": Why.CERTIFICATE,
    "the TLS handshake failed": Why.TLS,
}
"""A peer of 0.20.0 sends no `code`. Without this, a busy peer would be reported as a closed port."""


def _why(code: str, trouble: str) -> str:
    return code or (trouble and _WHY_IN_0_20.get(trouble.partition(",")[0], Why.OTHER))


class Tried(Struct, frozen=True):
    """The result of one test. `ok` is None if it is too inconclusive to fail `watchtower check`.

    `subject`: the peer, name or channel. `trouble`: what went wrong, or "". `code`: its kind. `source`: the
    local address that a connection to `address` comes from. `listens`: where the peer says that it listens.
    """

    what: str
    ok: bool | None
    text: str
    kind: str = ""
    subject: str = ""
    trouble: str = ""
    address: str = ""
    source: str = ""
    took_s: Seconds = 0.0
    listens: str = ""
    code: str = ""

    @property
    def why(self) -> str:
        """The Why of its trouble, or ""."""
        return _why(self.code, self.trouble)

    def with_trouble(self, trouble: Trouble) -> Tried:
        """The same test with another trouble, or none."""
        return replace(self, code=trouble.why, trouble=trouble.text)


class SlackSocket(Struct, frozen=True, kw_only=True):
    """A peer's connection for the buttons of `channel`.

    `surplus`: how many more connections Slack has counted for the app than this cluster makes.
    `slack_error`: the code with which Slack has refused or ended it.
    """

    channel: str
    trouble: str = ""
    surplus: int = 0
    slack_error: str = ""


class PeerReport(Struct, frozen=True, kw_only=True):
    """A peer's report about itself. Unless `is_examined`, it has only what any reader may see.

    `warnings`: about its configuration and folders. `rejections`: by channel, why it rejects all messages.
    `listens`: its addresses, by Kind. `founded_wall` identifies its cluster; a restore or rescue renews it.
    `unacknowledged`: by channel, why it has failed to acknowledge a page. `unhealthy_cause`: the kind of
    problem that `unhealthy` describes.
    """

    peer: str
    version: str
    is_examined: bool = False
    command_version: int = 0
    running_s: Seconds | None = None
    links: dict[str, bool] = {}
    has_quorum: bool = False
    unready: str = ""
    unhealthy: str = ""
    unhealthy_cause: str = ""
    is_drained: bool = False
    listens_on_loopback: bool = False
    namesakes: dict[str, str] = {}
    config_hash: str = ""
    sections: dict[str, str] = {}
    warnings: tuple[str, ...] = ()
    folder: str = ""
    disk_error: str = ""
    sync_s: Seconds = 0.0
    free_bytes: int | None = None
    rejections: dict[str, str] = {}
    tests: tuple[Tried, ...] = ()
    listens: dict[str, str] = {}
    founded_wall: Seconds = 0.0
    members: tuple[str, ...] = ()
    changed_secrets: tuple[str, ...] = ()
    unusable_secrets: dict[str, str] = {}
    slack_sockets: tuple[SlackSocket, ...] = ()
    unacknowledged: dict[str, str] = {}


class Visit(Struct, frozen=True, kw_only=True):
    """The result of querying a peer over HTTP. `trouble` is why the report is missing or incomplete.

    `code`: the kind of `trouble`. `offset_s`: its wall clock minus the caller's, give or take `error_s`.
    """

    peer: str
    url: str
    report: PeerReport | None = None
    trouble: str = ""
    offset_s: Seconds | None = None
    error_s: Seconds = 0.0
    code: str = ""

    @property
    def why(self) -> str:
        """The Why of its trouble, or ""."""
        return _why(self.code, self.trouble)


class Examination(Struct, frozen=True, kw_only=True):
    """The report of a peer, and what the other peers have answered to it."""

    report: PeerReport
    visits: tuple[Visit, ...] = ()


class Examiner(Protocol):
    """A peer's side of `watchtower doctor`."""

    async def examine(self) -> Examination:
        """Test from this peer, and have the others do the same."""
        ...

    async def answer(self, token: bytes) -> bytes:
        """The sealed reply to a request; empty unless the request was sealed with the cluster secret."""
        ...
