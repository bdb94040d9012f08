"""What the API and the pages exchange with the editor of the configuration. What they show is masked."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Any, Final, Literal, Protocol

from msgspec import Meta, Struct

from watchtower.core.model import Outcome, Result
from watchtower.core.records.revisions import Revision, Share
from watchtower.core.settings import Settings

SERVICES: Final = "services"
CHANNELS: Final = "notify"
STATUS_PAGES: Final = "status_pages"
MAINTENANCE: Final = "maintenance"
MAIL_SERVER: Final = ("server", "port", "encryption")
"""The fields of a mail channel that decide who can read its password."""
KEPT: Final = "__secret_kept__"
"""What a field has in place of the saved password."""


class ChangeBody(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A change: a whole file, the number of an earlier revision, or the return to the local files.

    With `base`, the change is refused if another one was applied since. The synced services that `text`
    lacks are added to it, unless `keep_synced` is false.
    """

    text: str | None = None
    rollback: Annotated[int, Meta(ge=1)] | None = None
    release: bool = False
    base: Annotated[int, Meta(ge=0)] | None = None
    author: Annotated[str, Meta(max_length=200)] = ""
    keep_synced: bool = True


class FileOrigin(Struct, frozen=True, kw_only=True):
    """The file that a text is from, and the revisions that it was last `pulled` from and `applied` as."""

    name: str = ""
    pulled: int = 0
    applied: int = 0
    may_overwrite: bool = False


class TextProblem(Struct, frozen=True):
    """An error in the text. Lines and columns count from 1."""

    line: int
    column: int
    width: int
    path: str
    what: str
    fix: str


class OnCallChange(Struct, frozen=True):
    """Who is on call now, without and with a change; "" for nobody. `lines` also describe later turns."""

    rotation: str
    before: str
    after: str
    dropped_swaps: tuple[str, ...]
    lines: tuple[str, ...]


class Difference(Struct, frozen=True):
    """All settings that a revision changes, removals first. `title` says what is compared."""

    revision: int
    title: str
    changes: tuple[str, ...]
    warnings: tuple[str, ...]


class Overwrite(Struct, frozen=True):
    """The change of a plan at `path` loses what one of `revisions` did, which the file has never had.

    With a `source`, it drops a service that is synced from there.
    """

    path: str
    revisions: tuple[int, ...]
    text: str
    source: str = ""


class Plan(Struct, frozen=True, kw_only=True):
    """What a change would do. It can be applied if `refusal` is empty; `error` reports an invalid text.

    `rerouted`: whose alerts go elsewhere. `notified`: the channels that get a notice.
    `may_overwrite`: there are `overwrites`, or the history is too short to rule them out.
    `kept_synced`: the number of synced services that stay although the file lacks them.
    `has_new_edits`: no revision is needed, but one would record that the file has taken over edits.
    """

    base: int
    changes: tuple[str, ...] = ()
    overwrites: tuple[Overwrite, ...] = ()
    may_overwrite: bool = False
    kept_synced: int = 0
    on_call: tuple[OnCallChange, ...] = ()
    rerouted: tuple[str, ...] = ()
    notified: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    error: str = ""
    problems: tuple[TextProblem, ...] = ()
    refusal: str = ""
    summary: str = ""
    is_needed: bool = True
    has_new_edits: bool = False


class FileComparison(Struct, frozen=True, kw_only=True):
    """How a file differs from the masked `text` in force. Revision 0 is the local file of `peer`.

    `edits`: the keys at which the file is not merely out of date. `secrets`: pairs of a path in `text` and
    the path at which the file has that value. `local_keys`: those of `peer`, masked. `overridden`: the
    entries for which a reload of `peer` would fail, if this were its local file.
    """

    peer: str = ""
    revision: int = 0
    text: str
    changes: tuple[str, ...]
    edits: tuple[str, ...]
    secrets: tuple[tuple[tuple[str | int, ...], ...], ...]
    local_keys: dict[str, Any]
    overridden: tuple[str, ...] = ()


ServiceKeys = dict[str, Any]
"""Keys of a service, as written: texts, lists and mappings. In an edit, an empty text removes its key."""


class ServiceEntry(Struct, frozen=True):
    """A service as it is written, masked. `etag` changes with its keys, including secret ones."""

    name: str
    keys: ServiceKeys
    etag: str


class ServiceDraft(Struct, frozen=True):
    """The whole `text` after an edit, which is not masked. `entry`: the service, if only one is edited."""

    text: str
    entry: ServiceEntry | None
    changes: tuple[str, ...]


class SyncRequest(Struct, frozen=True):
    """All `services` of a source. Those at or below an `unconverted` host and path are not taken for gone.

    `alternatives` has, by service, the names and URLs of the other rules that lead to its backend.
    """

    source: str
    services: dict[str, Any]
    unconverted: tuple[str, ...] = ()
    prune: bool = False
    alternatives: dict[str, dict[str, str]] = {}


class SyncReport(Struct, frozen=True):
    """What a sync leaves alone. `gone`: the services that the source no longer has.

    `monitored_by` has the other service that probes it, and `skipped` the reason, by name.
    """

    unchanged: int
    gone: tuple[str, ...]
    monitored_by: dict[str, str]
    skipped: dict[str, str]


class Alerts(StrEnum):
    """Which alerts an edit sends to a channel. DEFAULT: those that no route or service sends elsewhere."""

    ALL = "all"
    DEFAULT = "default"
    NONE = "none"


class ChannelTest(Struct, frozen=True):
    """What became of a test message, and of the `page` that it opened. `schema` is that of its plugin."""

    outcome: Outcome
    detail: str
    schema: str
    page: Literal["", "open", "closed"] = ""
    is_partial: bool = False


class FormKey(Struct, frozen=True, kw_only=True):
    """A key of an entry. A nested key is named like `auth.basic.user`."""

    name: str
    shape: Literal["value", "list", "map"] = "value"
    doc: str
    default: str = ""
    choices: tuple[str, ...] = ()
    is_secret: bool = False
    is_duration: bool = False


class KindForm(Struct, frozen=True, kw_only=True):
    """A way to write a kind of entry. `selector` is the key of its target, of which there are `examples`.

    Of the `allowed` keys, `keys` have a field, and `own` are the kind's. Conditions can test the `facts`.
    """

    kind: str
    selector: str
    schemes: tuple[str, ...] = ()
    examples: tuple[str, ...] = ()
    succeeds: str = ""
    facts: tuple[str, ...] = ()
    keys: dict[str, FormKey]
    allowed: tuple[str, ...]
    own: tuple[str, ...]


def editor_secret(settings: Settings) -> str:
    """A secret that all peers share. A single peer needs no cluster secret, so its tokens are used."""
    secrets = settings.cluster.secrets[:1] or [one.token for one in settings.http.tokens]
    return "".join(one.reveal() for one in secrets)


class Editor(Protocol):
    """Reads, checks and proposes configurations. Every method raises ConfigError."""

    async def text(self, revision: Revision | None = None) -> str:
        """The text of a revision; by default the current one."""

    async def difference(self, revision: Revision, since: Revision | None) -> Difference:
        """What a revision changes against another; by default against what it replaced."""

    async def compare(self, given: str, since: int) -> FileComparison:
        """How the text of a file differs from the one in force."""

    async def plan(self, change: ChangeBody, by: str = "", file: FileOrigin | None = None) -> Plan:
        """Ask every peer whether it could run the change. Without a `file`, a text edits the one in force."""

    async def propose(
        self, change: ChangeBody, by: str, *, file: FileOrigin | None = None, shares: tuple[Share, ...] = ()
    ) -> Revision:
        """Begin a revision, which the peers then accept or refuse."""

    async def entry(self, name: str, section: str = SERVICES) -> ServiceEntry | None:
        """The keys of an entry in the current text; None if there is none."""

    async def forms(self, section: str, picked: str = "") -> tuple[KindForm, ...]:
        """The keys of every kind of entry in a section. That of another package is imported if `picked`."""

    async def dependents(self, name: str, after: ServiceDraft | None = None) -> list[str]:
        """The services and components, paused or not, whose entries say that they need this one."""

    async def with_service(
        self, name: str, keys: ServiceKeys | None, after: ServiceDraft | None = None
    ) -> ServiceDraft:
        """The current text, or that `after` a draft, with these keys set or for None without the service."""

    async def with_services(self, edits: Mapping[str, ServiceKeys | None]) -> ServiceDraft:
        """Like `with_service`, for several at once."""

    async def with_source(self, request: SyncRequest) -> tuple[ServiceDraft, SyncReport]:
        """The current text, in which a source has these services."""

    async def with_channel(self, name: str, keys: ServiceKeys | None, alerts: Alerts | None) -> str:
        """The current text with these keys set and these alerts sent there, or without the channel."""

    async def with_page(self, name: str, keys: ServiceKeys | None) -> str:
        """The current text with these keys set, or for None without the status page."""

    async def with_timezone(self, name: str) -> str:
        """The current text with this `alerting.timezone`."""

    async def with_windows(self, index: int | None, entries: list[ServiceKeys]) -> ServiceDraft:
        """The current text with new maintenance windows, or with these changes of the one at `index`."""

    async def mail_fields(self, name: str) -> dict[str, str]:
        """The mail server and addresses of a channel, if it was made of such fields."""

    async def channel_url(self, name: str, changed: Mapping[str, str]) -> str:
        """The URL, not masked, for a pasted `url` or for changed fields of a mail channel."""

    async def try_channel(self, text: str, name: str) -> ChannelTest:
        """Send a test message from this peer, if it could run `text`."""

    async def warnings_about(self, name: str) -> tuple[str, ...]:
        """Why a service that is in force cannot be checked, where that shows without a probe."""

    async def try_service(self, text: str, name: str) -> dict[str, Result | str]:
        """One probe from each peer, or why there is none."""
