"""The configuration and its revisions. Texts need the admin scope, although their secrets are masked."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Final

from aiohttp import web
from msgspec import Struct

from watchtower.core.formatting import to_datetime
from watchtower.core.ledger.revisions import running_on
from watchtower.core.records.revisions import (
    Revision,
    RevisionStage,
    Share,
    base_of,
    by_id,
    by_number,
    in_force,
)
from watchtower.core.revisions.editing import ChangeBody, Difference, Editor, FileComparison, FileOrigin, Plan
from watchtower.core.status import Snapshot
from watchtower.errors import ConfigError
from watchtower.web.auth import Scope, author
from watchtower.web.filtering import Listing, Query, one_of
from watchtower.web.routes import (
    BadBody,
    BadQuery,
    HttpError,
    NotFound,
    Param,
    Positive,
    Resource,
    json_body,
    parse_number,
    route,
)

CONFIG: Final = "/api/v1/config"
REVISIONS: Final = CONFIG + "/revisions"
TEXT_BYTES_MAX: Final = 10 * 2**20
ESCAPED_BYTES_MAX: Final = 4 * TEXT_BYTES_MAX
"""This is enough for the longest text after form or JSON escaping."""
POLL_S: Final = 0.05
_REVISION: Final = Param("revision", "The revision to return. The default is the one in force.", Positive)
_SINCE: Final = Param("since", "Compare with this revision; by default with what it replaced.", Positive)
_FILE: Final = Param(
    "file", "The name of the file that `text` is from, to find the changes that it lacks.", str
)
_PULLED: Final = Param("pulled", "The revision that was last pulled into that file.", Positive)
_APPLIED: Final = Param(
    "applied", "The revision that this file was last applied as, or found equal to.", Positive
)
_OVERWRITE: Final = Param("overwrite", "Accept a text that undoes changes which were made meanwhile.", bool)


class ConfigText(Struct, frozen=True):
    """A configuration with its secrets masked. Revision 0 is the local file. Send `base` with a change."""

    revision: int
    base: int
    text: str


class FileBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A configuration file, joined with its includes. It is known to have had revision `since`."""

    text: str
    since: int = 0


class RevisionDoc(Struct, frozen=True, kw_only=True):
    """A revision. `waiting_for` lists the peers that have accepted it but do not run it yet.

    `shares` has the author of each change, if several requests share the revision.
    """

    number: int
    stage: RevisionStage
    by: str
    at: datetime | None
    summary: str
    is_release: bool
    refusal: str
    away: tuple[str, ...]
    running_on: tuple[str, ...]
    waiting_for: tuple[str, ...]
    unnotified: tuple[str, ...]
    shares: tuple[Share, ...]


class RevisionList(Struct, frozen=True, omit_defaults=True):
    """The history, newest first. `running` is the revision of this peer; 0 stands for local files."""

    in_force: int
    running: int
    revisions: tuple[RevisionDoc, ...]
    hint: str = ""


_HISTORY: Final = Listing[Revision](
    statuses=one_of(RevisionStage, lambda _, one: one.stage), period=lambda one: (one.at_wall, one.at_wall)
)


class ConfigApi(Resource):
    """Handlers for revisions. The pages create revisions through the same methods."""

    @route("GET", CONFIG, Scope.ADMIN, query=(_REVISION,), errors=(404, 409))
    async def get_config(self, request: web.Request) -> ConfigText:
        """The text of the configuration, with placeholders for its secrets."""
        revisions, wanted = self._snapshot().state.revisions, request.query.get("revision")
        revision = self._with_text(parse_number(wanted, "revision")) if wanted else in_force(revisions)
        with self.editor() as editor:
            text = await editor.text(revision)
        return ConfigText(revision.number if revision else 0, base_of(revisions), text)

    @route(
        "POST",
        CONFIG + "/check",
        Scope.ADMIN,
        query=(_FILE, _PULLED, _APPLIED, _OVERWRITE),
        body=ChangeBody,
        errors=(404, 409),
        bytes_max=ESCAPED_BYTES_MAX,
    )
    async def check_config(self, request: web.Request) -> Plan:
        """What a change would do, and whether every peer can run it. Changes nothing."""
        change = await json_body(request, ChangeBody)
        return await self.plan(change, author(request, change.author), _file(request, change))

    @route(
        "POST",
        CONFIG + "/compare",
        Scope.ADMIN,
        body=FileBody,
        errors=(404, 409),
        bytes_max=ESCAPED_BYTES_MAX,
    )
    async def compare_config(self, request: web.Request) -> FileComparison:
        """How a file differs from the configuration in force, for `config pull`. Changes nothing."""
        body = await json_body(request, FileBody)
        await self.validate(ChangeBody(text=body.text))
        with self.editor() as editor:
            return await editor.compare(body.text, body.since)

    @route("GET", REVISIONS, Scope.READ, query=_HISTORY.params)
    async def list_revisions(self, request: web.Request) -> RevisionList:
        """Who changed what, and when."""
        snap = self._snapshot()
        current = in_force(snap.state.revisions)
        query = Query(_HISTORY, snap, request.query)
        docs = tuple(revision_doc(snap, one) for one in query.select(reversed(snap.state.revisions or ())))
        return RevisionList(current.number if current else 0, snap.revision.number, docs, query.hint)

    @route(
        "POST",
        REVISIONS,
        Scope.ADMIN,
        status=202,
        query=(_FILE, _PULLED, _APPLIED, _OVERWRITE),
        body=ChangeBody,
        errors=(404, 409),
        bytes_max=ESCAPED_BYTES_MAX,
    )
    async def propose_revision(self, request: web.Request) -> RevisionDoc:
        """Begin a revision. Poll it until its `stage` is `applied` or `refused`."""
        change = await json_body(request, ChangeBody)
        revision = await self.propose(request, change, file=_file(request, change))
        return revision_doc(self._snapshot(), revision)

    @route("GET", REVISIONS + "/{number}", Scope.READ)
    async def get_revision(self, request: web.Request) -> RevisionDoc:
        """One revision, and which peers run it."""
        revision = self._revision(parse_number(request.match_info["number"], "number"))
        return revision_doc(self._snapshot(), revision)

    @route("GET", REVISIONS + "/{number}/diff", Scope.ADMIN, query=(_SINCE,), errors=(409,))
    async def get_difference(self, request: web.Request) -> Difference:
        """All that a revision changes, with its secrets masked."""
        revision = self._not_refused(parse_number(request.match_info["number"], "number"))
        since = request.query.get("since")
        earlier = self._not_refused(parse_number(since, "since")) if since else None
        with self.editor() as editor:
            return await editor.difference(revision, earlier)

    async def plan(self, change: ChangeBody, by: str = "", file: FileOrigin | None = None) -> Plan:
        """Check a change on every peer. Raises HttpError."""
        await self.validate(change)
        with self.editor() as editor:
            return await editor.plan(change, by, file)

    async def propose(
        self, request: web.Request, change: ChangeBody, *, file: FileOrigin | None = None
    ) -> Revision:
        """Begin a revision in the name of the caller. Raises HttpError."""
        await self.validate(change)
        with self.editor() as editor:
            return await editor.propose(change, author(request, change.author), file=file)

    async def outcome(self, revision: Revision, within_s: float) -> Revision:
        """The revision once this peer runs it, it is refused, the majority is lost, or the time is up."""
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while True:
                    snap = self._snapshot()
                    revision = by_id(snap.state.revisions, revision.id) or revision
                    is_decided = revision.stage is RevisionStage.REFUSED or self.runs(revision)
                    if is_decided or not snap.cluster.can_write:
                        break
                    await asyncio.sleep(POLL_S)  # noqa: TID251 - a snapshot has no event
        return revision

    def runs(self, revision: Revision) -> bool:
        """Whether this peer runs the revision, or a later one."""
        return self._snapshot().revision.number >= revision.number

    @contextmanager
    def editor(self) -> Iterator[Editor]:
        """The editor; its refusals become HttpErrors."""
        if self._control.editor is None:
            raise NotFound("this peer has no configuration file")
        try:
            yield self._control.editor
        except ConfigError as error:
            raise HttpError(409, "refused", str(error)) from None

    async def validate(self, change: ChangeBody) -> None:
        """Raises HttpError if the change is malformed or too large, or this peer cannot write."""
        if (change.text is not None) + (change.rollback is not None) + change.release != 1:
            raise BadBody("send exactly one of text, rollback and release")
        if change.text and len(change.text.encode()) > TEXT_BYTES_MAX:
            raise HttpError(413, "too large", "a revision may be at most 10 MiB")
        if change.rollback is not None:
            self._with_text(change.rollback)
        await self._require_writable()

    def _revision(self, number: int) -> Revision:
        revision = by_number(self._snapshot().state.revisions, number)
        if revision is None:
            raise NotFound(f"revision {number} is not in the history")
        return revision

    def _not_refused(self, number: int) -> Revision:
        revision = self._revision(number)
        if revision.stage is RevisionStage.REFUSED:
            raise NotFound(f"revision {number} was refused: it changed nothing, and its text is not kept")
        return revision

    def _with_text(self, number: int) -> Revision:
        revision = self._revision(number)
        if revision.is_release:
            raise NotFound(f"revision {number} has no text: it went back to the local files")
        if revision.stage is not RevisionStage.APPLIED:
            raise NotFound(f"revision {number} was not applied, so its text is not kept")
        return revision


def revision_doc(snap: Snapshot, revision: Revision) -> RevisionDoc:
    """A revision, with the peers that run it."""
    is_current = revision.number == base_of(snap.state.revisions)
    running = tuple(running_on(snap.state, revision)) if is_current else ()
    return RevisionDoc(
        number=revision.number,
        stage=revision.stage,
        by=revision.by,
        at=to_datetime(revision.at_wall),
        summary=revision.summary,
        is_release=revision.is_release,
        refusal=revision.refusal,
        away=revision.away,
        running_on=running,
        waiting_for=tuple(sorted(set(revision.answers) - set(running))) if is_current else (),
        unnotified=revision.unnotified,
        shares=revision.shares or (),
    )


def _file(request: web.Request, change: ChangeBody) -> FileOrigin | None:
    if change.text is None:
        return None
    query = request.query
    if query.get("overwrite", "false") not in ("true", "false"):
        raise BadQuery("overwrite must be true or false")
    pulled, applied = (
        parse_number(query[name], name) if name in query else 0 for name in ("pulled", "applied")
    )
    # Whoever names a base has seen its text, or a plan that was made against it.
    pulled = max(pulled, change.base or 0)
    return FileOrigin(
        name=query.get("file", ""),
        pulled=pulled,
        applied=applied,
        may_overwrite=query.get("overwrite") == "true",
    )
