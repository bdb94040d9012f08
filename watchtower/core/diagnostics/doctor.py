"""What `watchtower doctor` gathers: the outcomes of tests, and what each peer reports about itself.

Peers of different releases exchange these, so a new field needs a default, and kinds are plain strings.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final, Protocol

from msgspec import Meta, Struct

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
    """The problems that the rules distinguish. Any other text is only displayed."""

    REFUSED = "connection refused"
    TIMEOUT = "timeout"
    SILENT = "it accepts the connection and does not answer"
    STRANGER = "another program or peer answers there"
    SECRET = "another cluster secret or cluster name"  # noqa: S105 - a phrase that holds no secret
    NO_NAME = "the name does not resolve"
    RESOLVER = "the resolver fails or does not answer"
    SLOW = "slow"
    OLD = "an older release"
    NO_ACCESS = "neither the cluster secret nor a token was given"


class Tried(Struct, frozen=True):
    """The result of one test. `ok` is None if it is too inconclusive to fail `watchtower check`.

    `subject`: the peer, name or channel. `trouble`: what went wrong, or "". `source`: the local address that
    a connection to `address` comes from. `listens`: where the peer says that it listens.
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


class SlackSocket(Struct, frozen=True, kw_only=True):
    """A peer's connection for the buttons of `channel`.

    `surplus`: how many more connections Slack has counted for the app than this cluster makes.
    """

    channel: str
    trouble: str = ""
    surplus: int = 0


class PeerReport(Struct, frozen=True, kw_only=True):
    """A peer's report about itself. Unless `is_examined`, it has only what any reader may see.

    `warnings`: about its configuration and folders. `rejections`: by channel, why it rejects all messages.
    `listens`: its addresses, by Kind. `founded_wall` identifies its cluster; a restore or rescue renews it.
    `unacknowledged`: by channel, why it has failed to acknowledge a page.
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

    `offset_s`: its wall clock minus that of the caller, give or take `error_s`.
    """

    peer: str
    url: str
    report: PeerReport | None = None
    trouble: str = ""
    offset_s: Seconds | None = None
    error_s: Seconds = 0.0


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
