"""The pages on which operators write posts. They are among the internal pages, and need their login."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, TypeVar

import msgspec
from aiohttp import web

from watchtower.core.records.statuspage import TEXT_MAX, TITLE_MAX, Impact, PostStatus
from watchtower.core.status import Snapshot
from watchtower.web.api.statuspage import NEW, EditBody, PostBody, PostDoc, PostsApi
from watchtower.web.auth import Scope, author
from watchtower.web.pages.views import HTML, REDIRECT, Templates, form_fields
from watchtower.web.routes import BadBody, HttpError, route, whole_number
from watchtower.web.statuspage.suggestions import suggested_posts

_POST: Final = "/status-pages/{page}/posts/{id}"
_Body = TypeVar("_Body", PostBody, EditBody)


class PostForms:
    """Handlers of the forms for posts."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, posts: PostsApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._posts = posts
        # The second request of a double click must see the post of the first.
        self._posting = asyncio.Lock()

    @route("GET", "/status-pages", Scope.READ, HTML)
    async def show(self, request: web.Request) -> web.Response:
        """The status pages with their posts and forms. `?incident=17` suggests a post about that incident."""
        if "incident" not in request.query:
            return await self._list(request, {})
        snap, number = self._snapshot(), whole_number(request.query["incident"])
        incident = snap.archive.incident(snap.state, number) if number else None
        if incident is None:
            return await self._list(request, {}, status=404, error="There is no incident with that number.")
        return await self._list(request, msgspec.to_builtins(suggested_posts(snap, incident)), about=number)

    @route("POST", "/status-pages/{page}/posts", Scope.WRITE, REDIRECT)
    async def publish(self, request: web.Request) -> web.Response:
        """Publish a post."""
        page, fields = request.match_info["page"], await _fields(request)
        fields["notify"] = "notify" in fields
        try:
            async with self._posting:
                await self._posts.post(page, _body(fields, PostBody), author(request))
        except HttpError as error:
            return await self._list(
                request, {page: fields}, status=error.status, error=f"Not posted: {error}."
            )
        return self._templates.redirect("/status-pages")

    @route("GET", _POST + "/edit", Scope.WRITE, HTML)
    @route("GET", _POST + "/delete", Scope.WRITE, HTML)
    async def ask(self, request: web.Request) -> web.Response:
        """The form that corrects a post, or the confirmation before it is deleted."""
        return await self._single(request, {})

    @route("POST", _POST + "/edit", Scope.WRITE, REDIRECT)
    async def edit(self, request: web.Request) -> web.Response:
        """Correct a post."""
        fields, wanted = await _fields(request), request.match_info
        try:
            await self._posts.edit(wanted["page"], wanted["id"], _body(fields, EditBody), author(request))
        except HttpError as error:
            return await self._single(request, fields, status=error.status, error=f"Not saved: {error}.")
        return self._templates.redirect("/status-pages")

    @route("POST", _POST + "/delete", Scope.WRITE, REDIRECT)
    async def delete(self, request: web.Request) -> web.Response:
        """Delete a post."""
        try:
            await self._posts.delete_post(request)
        except HttpError as error:
            return await self._list(request, {}, status=error.status, error=f"Not deleted: {error}.")
        return self._templates.redirect("/status-pages")

    async def _list(
        self, request: web.Request, drafts: dict[str, dict[str, Any]], about: int | None = None, **values: Any
    ) -> web.Response:
        """Render the list. `drafts` prefills one form of each page that it names; those pages come first."""
        listing = await self._posts.list_status_pages(request)
        threads: dict[str, list[PostDoc]] = {}
        for post in listing.posts:
            threads.setdefault(post.incident, []).append(post)
        for page in listing.pages:
            draft = drafts.get(page.name)
            if draft and all(one.incident != draft.get("incident") for one in page.open):
                draft["incident"] = NEW  # the text must not get lost if its incident has ended meanwhile
        return await self._page(
            "statuspage.html",
            request,
            path=f"{self._templates.base}/status-pages" + (f"?incident={about}" if about else ""),
            pages=sorted(listing.pages, key=lambda page: page.name not in drafts),
            threads=threads,
            drafts=drafts,
            about=about,
            **values,
        )

    async def _single(self, request: web.Request, typed: dict[str, Any], **values: Any) -> web.Response:
        listing, wanted = await self._posts.list_status_pages(request), request.match_info
        post = next(
            (one for one in listing.posts if (one.page, one.id) == (wanted["page"], wanted["id"])), None
        )
        if post is None:
            return await self._templates.not_found(request, "This status page has no post with that id.")
        thread = [one for one in listing.posts if one.incident == post.incident]
        return await self._page(
            "statuspage_post.html",
            request,
            page=next((one for one in listing.pages if one.name == post.page), None),
            post=post,
            thread=thread,
            draft=msgspec.to_builtins(thread[0]) | {"text": post.text, "status": post.status} | typed,
            is_deleting=request.path.endswith("/delete"),
            **values,
        )

    async def _page(self, template: str, request: web.Request, **values: Any) -> web.Response:
        return await self._templates.page(
            template,
            request,
            statuses=list(PostStatus),
            impacts=list(Impact),
            text_max=TEXT_MAX,
            title_max=TITLE_MAX,
            **values,
        )


async def _fields(request: web.Request) -> dict[str, Any]:
    # Browsers count a line break as one character, and send two.
    fields: dict[str, Any] = {
        key: text.replace("\r\n", "\n") for key, text in (await form_fields(request)).items()
    }
    # Boxes without a tick are not sent, so `impact` shows that the form had them.
    if "impact" in fields or "affected" in fields:
        fields["affected"] = (await request.post()).getall("affected", [])
    return fields


def _body(fields: dict[str, Any], kind: type[_Body]) -> _Body:
    try:
        return msgspec.convert(fields, kind)
    except msgspec.ValidationError as error:
        raise BadBody(str(error)) from None
