"""Writing, listing and deleting the posts of status pages."""

from __future__ import annotations

import re
import secrets
from datetime import datetime
from typing import Annotated, Final

from aiohttp import web
from msgspec import Meta, Struct

from watchtower.core.commands import AddPost, DeletePost
from watchtower.core.formatting import listed, suggestion, to_datetime
from watchtower.core.ledger.posts import post_refusal
from watchtower.core.post_text import clean_line
from watchtower.core.posts import TEXT_MAX, TITLE_MAX, Post, PostStatus, by_incident
from watchtower.core.status import Snapshot
from watchtower.web.auth import Scope, author
from watchtower.web.routes import BadBody, HttpError, NotFound, Resource, ShortText, json_body, route

NEW: Final = "new"
REPEAT_S: Final = 60.0
"""The same post within this time is a second click or a retry, and is not sent again."""


class PostBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A post. `incident` is an id or `new`; by default the open incident, or a new one if none is open.

    `status` and `title` default to those of the incident; of a new one to `investigating` and the text.
    """

    text: Annotated[str, Meta(min_length=1, max_length=TEXT_MAX)]
    status: PostStatus | None = None
    title: Annotated[str, Meta(max_length=TITLE_MAX)] = ""
    incident: ShortText = ""
    notify: bool = True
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


class Posted(Struct, frozen=True):
    """A post, and the channels that it is being sent to. `is_repeat`: it was there already."""

    post: PostDoc
    channels: tuple[str, ...]
    is_repeat: bool = False


class StatusPageDoc(Struct, frozen=True, kw_only=True):
    """A configured status page. `open` has the latest post of each open incident."""

    name: str
    title: str
    channels: tuple[str, ...]
    open: list[PostDoc]


class StatusPageList(Struct, frozen=True):
    """The status pages, and the posts of all of them, newest first."""

    pages: list[StatusPageDoc]
    posts: list[PostDoc]


class PostsApi(Resource):
    """Handlers for posts. The forms use them too."""

    @route("GET", "/api/v1/status-pages", Scope.READ)
    async def list_status_pages(self, _request: web.Request) -> StatusPageList:
        """The status pages, and their posts with the authors."""
        snap = self._snapshot()
        pages = [
            StatusPageDoc(
                name=name,
                title=page.title,
                channels=page.notify,
                open=[_doc(post) for post in _latest(snap, name) if post.status.is_open],
            )
            for name, page in snap.settings.status_pages.items()
        ]
        return StatusPageList(pages, [_doc(post) for post in reversed(snap.state.posts or ())])

    @route("POST", "/api/v1/status-pages/{page}/posts", Scope.WRITE, status=201, body=PostBody, errors=(409,))
    async def add_post(self, request: web.Request) -> Posted:
        """Publish `{"text": "..."}` on a status page, and send it to the page's channels."""
        body = await json_body(request, PostBody)
        return await self.post(request.match_info["page"], body, author(request, body.author))

    @route("DELETE", "/api/v1/status-pages/{page}/posts/{id}", Scope.WRITE, errors=(409,))
    async def delete_post(self, request: web.Request) -> PostDoc:
        """Remove a post from the page. Messages that have not been sent yet are withdrawn."""
        posts, wanted = self._snapshot().state.posts or (), request.match_info
        post = next((one for one in posts if (one.page, one.id) == (wanted["page"], wanted["id"])), None)
        if post is None:
            raise NotFound("this status page has no post with that id")
        await self._propose(DeletePost(id=post.id), "not deleted")
        return _doc(post)

    async def post(self, name: str, body: PostBody, by: str) -> Posted:
        """Write a post to the ledger. Raises HttpError."""
        snap = self._snapshot()
        page = snap.settings.status_pages.get(name)
        if page is None:
            raise NotFound(f"unknown status page: {suggestion(name, snap.settings.status_pages)}")
        lines = (clean_line(line, TEXT_MAX) for line in body.text.splitlines())
        text = re.sub(r"\n{3,}", "\n\n", "\n".join(lines)).strip()
        if not text:
            raise BadBody("text: write what customers should read")
        latest, title = _latest(snap, name), clean_line(body.title, TITLE_MAX)
        if latest and _repeats(latest[0], body, text, snap.now.wall) and title in ("", latest[0].title):
            return Posted(_doc(latest[0]), (), is_repeat=True)
        before, new_id = _continued(latest, body), secrets.token_hex(4)
        post = Post(
            id=new_id,
            page=name,
            incident=before.incident if before else new_id,
            status=body.status or (before.status if before else PostStatus.INVESTIGATING),
            title=title or (before.title if before else clean_line(text.partition("\n")[0], TITLE_MAX)),
            text=text,
            author=by,
            at_wall=snap.now.wall,
        )
        channels = tuple(dict.fromkeys(page.notify)) if body.notify else ()
        command = AddPost(post=post, channels=channels)
        # Checked before it is proposed: a peer of an older release could not read the entry.
        if refusal := post_refusal(snap.state, command):
            raise HttpError(409, "not posted", refusal)
        await self._propose(command, "not posted")
        return Posted(_doc(post), channels)


def _latest(snap: Snapshot, page: str) -> list[Post]:
    """The latest post of each incident of the page, newest first."""
    incidents = by_incident(post for post in snap.state.posts or () if post.page == page)
    return [posts[-1] for posts in reversed(incidents.values())]


def _repeats(last: Post, body: PostBody, text: str, now_wall: float) -> bool:
    is_same = text == last.text and body.status in (None, last.status)
    return is_same and body.incident in ("", NEW, last.incident) and abs(now_wall - last.at_wall) < REPEAT_S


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


def _doc(post: Post) -> PostDoc:
    return PostDoc(
        id=post.id,
        page=post.page,
        incident=post.incident,
        status=post.status,
        title=post.title,
        text=post.text,
        author=post.author,
        at=to_datetime(post.at_wall),
    )
