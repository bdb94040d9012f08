"""Writing, listing, editing and deleting the posts of status pages."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any, Final

from aiohttp import web
from msgspec import UNSET, Meta, Struct
from msgspec.structs import replace

from watchtower.core.commands import AddPost, DeletePost, EditPost
from watchtower.core.formatting import listed, shown_key, suggestion, to_datetime
from watchtower.core.ledger.statuspage import edit_refusal, post_refusal
from watchtower.core.records.statuspage import (
    AFFECTED_MAX,
    TEXT_MAX,
    TITLE_MAX,
    Impact,
    Post,
    PostStatus,
    by_incident,
)
from watchtower.core.status import Snapshot
from watchtower.core.statuspage.post_text import clean_line
from watchtower.core.statuspage.recording import record_of
from watchtower.core.statuspage.rows import Row, affected_rows, by_key, rows_of
from watchtower.web.auth import Scope, author
from watchtower.web.filtering import Field, Listing, Query, one_of
from watchtower.web.routes import BadBody, HttpError, NotFound, Resource, ShortText, json_body, route

NEW: Final = "new"
REPEAT_S: Final = 60.0
"""The same post within this time is a second click or a retry, and is not sent again."""
_Text = Annotated[str, Meta(min_length=1, max_length=TEXT_MAX)]
_Title = Annotated[str, Meta(max_length=TITLE_MAX)]
_Rows = Annotated[tuple[ShortText, ...], Meta(max_length=AFFECTED_MAX)]


class PostBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A post. `incident` is an id or `new`; by default the open incident, or a new one if none is open.

    `status`, `title`, `affected` (ids or names of rows) and `impact` default to those of the incident. For a
    new incident, they default to `investigating`, the text, no rows and `degraded`.
    """

    text: _Text
    status: PostStatus | None = None
    title: _Title = ""
    incident: ShortText = ""
    notify: bool = True
    author: ShortText = ""
    affected: _Rows | None = None
    impact: Impact | None = None


class EditBody(Struct, frozen=True, forbid_unknown_fields=True):
    """What to correct in a post. `title`, `affected` and `impact` are those of its whole incident."""

    text: _Text | None = None
    status: PostStatus | None = None
    title: _Title = ""
    affected: _Rows | None = None
    impact: Impact | None = None
    author: ShortText = ""


class PostDoc(Struct, frozen=True, kw_only=True):
    """A post on a status page. `incident` is the id of the first post of its incident."""

    id: str
    page: str
    incident: str
    status: PostStatus
    title: str
    text: str
    author: str
    at: datetime | None
    affected: list[str]
    impact: Impact | None
    edited_at: datetime | None
    edited_by: str | None


class Posted(Struct, frozen=True):
    """A post, and the channels that it is being sent to. `is_repeat` means that it already existed."""

    post: PostDoc
    channels: tuple[str, ...]
    is_repeat: bool = False


class RowDoc(Struct, frozen=True):
    """A row of a status page. A post's `affected` field lists these ids."""

    id: str
    name: str


class StatusPageDoc(Struct, frozen=True, kw_only=True):
    """A configured status page. `open` has the latest post of each open incident."""

    name: str
    title: str
    channels: tuple[str, ...]
    open: list[PostDoc]
    rows: list[RowDoc]


class StatusPageList(Struct, frozen=True, omit_defaults=True):
    """The status pages, and the posts of all of them, newest first."""

    pages: list[StatusPageDoc]
    posts: list[PostDoc]
    hint: str = ""


def _incident_statuses(query: Query[Any]) -> dict[str, PostStatus]:
    """A post is filtered by the latest status of its incident."""
    return {post.incident: post.status for post in query.snap.state.posts or ()}


_POSTS: Final = Listing[Post](
    statuses={
        **one_of(PostStatus, lambda query, one: query.once(_incident_statuses)[one.incident]),
        "open": lambda query, one: query.once(_incident_statuses)[one.incident].is_open,
    },
    period=lambda one: (one.at_wall, one.at_wall),
    fields={"page": Field(lambda one: one.page, lambda snap: snap.settings.status_pages)},
)


class PostsApi(Resource):
    """Handlers for posts. The forms use them too."""

    @route("GET", "/api/v1/status-pages", Scope.READ, query=_POSTS.params)
    async def list_status_pages(self, request: web.Request) -> StatusPageList:
        """The status pages, and their posts with the authors. Filters narrow the posts."""
        snap = self._snapshot()
        rows = {name: page_rows(snap, name) for name in snap.settings.status_pages}
        known = {name: by_key(some) for name, some in rows.items()}
        pages = [
            StatusPageDoc(
                name=name,
                title=page.title,
                channels=page.notify,
                open=[_doc(post, known[name]) for post in latest_posts(snap, name) if post.status.is_open],
                rows=[RowDoc(row.id, row.title) for row in rows[name]],
            )
            for name, page in snap.settings.status_pages.items()
        ]
        query = Query(_POSTS, snap, request.query)
        posts = query.select(reversed(snap.state.posts or ()))
        return StatusPageList(pages, [_doc(post, known.get(post.page, {})) for post in posts], query.hint)

    @route("POST", "/api/v1/status-pages/{page}/posts", Scope.WRITE, status=201, body=PostBody, errors=(409,))
    async def add_post(self, request: web.Request) -> Posted:
        """Publish `{"text": "..."}` on a status page, and send it to the page's channels."""
        body = await json_body(request, PostBody)
        return await self.post(request.match_info["page"], body, author(request, body.author))

    @route("PATCH", "/api/v1/status-pages/{page}/posts/{id}", Scope.WRITE, body=EditBody, errors=(409,))
    async def edit_post(self, request: web.Request) -> PostDoc:
        """Correct a post with `{"text": "..."}`. It keeps its time, and is not sent again."""
        body, wanted = await json_body(request, EditBody), request.match_info
        return await self.edit(wanted["page"], wanted["id"], body, author(request, body.author))

    @route("DELETE", "/api/v1/status-pages/{page}/posts/{id}", Scope.WRITE, errors=(409,))
    async def delete_post(self, request: web.Request) -> PostDoc:
        """Remove a post from the page. Messages that have not been sent yet are withdrawn."""
        snap, wanted = self._snapshot(), request.match_info
        post = _post_called(snap, wanted["page"], wanted["id"])
        await self._propose(DeletePost(id=post.id), "not deleted")
        return _doc(post, by_key(page_rows(snap, post.page)))

    async def edit(self, page: str, id_: str, body: EditBody, by: str) -> PostDoc:
        """Write only what differs, so that two edits of different fields both count. Raises HttpError."""
        snap = self._snapshot()
        post, rows = _post_called(snap, page, id_), page_rows(snap, page)
        thread = by_incident(snap.state.posts or ())[post.incident]
        last, status = thread[-1], body.status or post.status
        if status is PostStatus.NOTICE and post.status is not status and len(thread) > 1:
            raise BadBody("a notice is not an update of an incident: post it as a new one")
        text = post.text if body.text is None else _text(body.text)
        title = clean_line(body.title, TITLE_MAX) or last.title
        if title == last.title == _first_line(post.text):
            title = _first_line(text)
        affected, impact = _marks(body, last, rows)
        nothing = EditPost(id=post.id, by=by, at_wall=snap.now.wall, impact=impact)
        command = replace(
            nothing,
            text=None if text == post.text else text,
            status=None if status is post.status else status,
            title=None if title == last.title else title,
            affected=None if _has_marks(last, affected, impact) else affected,
        )
        if refusal := edit_refusal(snap.state, command):
            raise HttpError(409, "not edited", refusal)
        if command != nothing:
            await self._propose(command, "not edited")
        return _doc(_post_called(self._snapshot(), page, id_), by_key(rows))

    async def post(self, name: str, body: PostBody, by: str) -> Posted:
        """Write a post to the ledger. Raises HttpError."""
        snap = self._snapshot()
        page = snap.settings.status_pages.get(name)
        if page is None:
            raise NotFound(f"unknown status page: {suggestion(name, snap.settings.status_pages)}")
        text, title = _text(body.text), clean_line(body.title, TITLE_MAX)
        latest, rows = latest_posts(snap, name), page_rows(snap, name)
        if latest and _repeats(latest[0], body, rows, snap.now.wall) and title in ("", latest[0].title):
            return Posted(_doc(latest[0], by_key(rows)), (), is_repeat=True)
        before, new_id = _continued(latest, body), secrets.token_hex(4)
        affected, impact = _marks(body, before, rows)
        post = Post(
            id=new_id,
            page=name,
            incident=before.incident if before else new_id,
            status=body.status or (before.status if before else PostStatus.INVESTIGATING),
            title=title or (before.title if before else _first_line(text)),
            text=text,
            author=by,
            at_wall=snap.now.wall,
            affected=affected or UNSET,
            impact=impact if affected else UNSET,
        )
        channels = tuple(dict.fromkeys(page.notify)) if body.notify else ()
        command = AddPost(post=post, channels=channels)
        if refusal := post_refusal(snap.state, command):
            raise HttpError(409, "not posted", refusal)
        await self._propose(command, "not posted")
        return Posted(_doc(post, by_key(rows)), channels)


def page_rows(snap: Snapshot, name: str) -> list[Row]:
    """The rows of a status page; none if it is no longer configured."""
    page = snap.settings.status_pages.get(name)
    return rows_of(page, snap.settings, record_of(snap.state, page).row_ids) if page else []


def latest_posts(snap: Snapshot, page: str) -> list[Post]:
    """The latest post of each incident of the page, newest first."""
    incidents = by_incident(post for post in snap.state.posts or () if post.page == page)
    return [posts[-1] for posts in reversed(incidents.values())]


def _post_called(snap: Snapshot, page: str, id_: str) -> Post:
    post = next((one for one in snap.state.posts or () if (one.page, one.id) == (page, id_)), None)
    if post is None:
        raise NotFound("this status page has no post with that id")
    return post


def _text(written: str) -> str:
    lines = (clean_line(line, TEXT_MAX) for line in written.splitlines())
    text = re.sub(r"\n{3,}", "\n\n", "\n".join(lines)).strip()
    if not text:
        raise BadBody("text: write what customers should read")
    return text


def _first_line(text: str) -> str:
    return clean_line(text.partition("\n")[0], TITLE_MAX)


def _marks(
    body: PostBody | EditBody, before: Post | None, rows: Sequence[Row]
) -> tuple[tuple[str, ...], Impact]:
    """The keys of the affected rows, and the impact; what `body` leaves out stays. Raises BadBody."""
    keys, impact = (before.affected, before.impact) if before else (UNSET, UNSET)
    if body.affected is not None:
        keys = _row_keys(body.affected, rows)
    elif body.impact and not keys:
        raise BadBody("an impact needs affected rows: specify them too")
    return keys or (), body.impact or impact or Impact.DEGRADED


def _has_marks(post: Post, keys: tuple[str, ...], impact: Impact) -> bool:
    return sorted(keys) == sorted(post.affected or ()) and post.impact in (UNSET, impact)


def _row_keys(names: Iterable[str], rows: Sequence[Row]) -> tuple[str, ...]:
    """Find rows by id, else by public name, else by one of their services. Raises BadBody."""
    called = {name: row for row in reversed(rows) for name in row.services}
    called |= {row.title.casefold(): row for row in rows} | {row.title: row for row in rows}
    called |= {id_: row for row in rows for id_ in (row.id, *row.former_ids)}
    ids = set()
    for name in names:
        row = called.get(name) or called.get(name.casefold())
        if row is None:
            hint = suggestion(name, [one.title for one in rows])
            raise BadBody(f"this status page has no row `{shown_key(name)}`; {hint}")
        ids.add(row.id)
    return tuple(row.key for row in rows if row.id in ids)


def _repeats(last: Post, body: PostBody, rows: Sequence[Row], now_wall: float) -> bool:
    is_same = _text(body.text) == last.text and body.status in (None, last.status)
    is_next = body.incident in ("", NEW, last.incident) and abs(now_wall - last.at_wall) < REPEAT_S
    return is_same and is_next and _has_marks(last, *_marks(body, last, rows))


def _continued(latest: list[Post], body: PostBody) -> Post | None:
    """The latest post of the incident that `body` updates; None for a new incident. Raises HttpError."""
    if body.incident not in ("", NEW):
        named = next((post for post in latest if post.incident == body.incident), None)
        if named is None:
            raise NotFound("this status page has no incident with that id")
        if named.status.is_open and body.status is PostStatus.NOTICE:
            raise BadBody("a notice is not an update of an open incident: post it as a new one")
        return named
    if body.incident == NEW or body.status is PostStatus.NOTICE:
        return None
    open_ones = [post for post in latest if post.status.is_open]
    if len(open_ones) > 1:
        ids = listed([post.incident for post in open_ones], 5)
        raise HttpError(409, "not posted", f"several incidents are open: name the incident ({ids}), or `new`")
    if not open_ones and body.status is PostStatus.RESOLVED:
        raise HttpError(
            409, "not posted", "no incident is open; to report a past one, name the incident `new`"
        )
    return open_ones[0] if open_ones else None


def _doc(post: Post, rows: Mapping[str, Row]) -> PostDoc:
    return PostDoc(
        id=post.id,
        page=post.page,
        incident=post.incident,
        status=post.status,
        title=post.title,
        text=post.text,
        author=post.author,
        at=to_datetime(post.at_wall),
        affected=[row.id for row in affected_rows(post, rows)],
        impact=post.impact or None,
        edited_at=to_datetime(post.edited_wall or 0.0),
        edited_by=post.edited_by or None,
    )
