"""Posts and records of status pages in the ledger. A post and its notifications are written by one entry."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core import phrases
from watchtower.core.ledger import outbox
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.model import AUTHOR_MAX, Level, Notice, NoticeKind, Notification, Severity, State
from watchtower.core.records.statuspage import (
    AFFECTED_MAX,
    PAGE_PREFIX,
    TEXT_MAX,
    TITLE_MAX,
    Post,
    by_incident,
)
from watchtower.core.records.statuspage_rows import PageRecord
from watchtower.core.versions import (
    MAINTENANCE_HISTORY_SINCE,
    POST_EDITS_SINCE,
    POSTS_SINCE,
    STATUSPAGE_ROWS_SINCE,
)

PAGE_POSTS_MAX: Final = 100
POSTS_MAX: Final = 300
WAITING_MAX: Final = 200
"""The limit of undelivered notifications of posts, so that they cannot displace alerts from the outbox."""


def add_post(state: State, command: c.AddPost) -> Applied:
    """Append a post and queue it for its channels. At a limit, the oldest finished incident makes room."""
    if refusal := post_refusal(state, command):
        return state, refuse(refusal)
    post = command.post
    post = replace(
        post,
        title=post.title[:TITLE_MAX],
        text=post.text[:TEXT_MAX],
        author=post.author[:AUTHOR_MAX],
        affected=(post.affected or ())[:AFFECTED_MAX] or UNSET,
    )
    posts = [*(state.posts or ()), post]
    on_page = [one for one in posts if one.page == post.page]
    if len(on_page) > PAGE_POSTS_MAX or len(posts) > POSTS_MAX:
        dropped = _dispensable(on_page if len(on_page) > PAGE_POSTS_MAX else posts)
        if not dropped:
            return state, refuse("too many incidents are open: resolve or delete some")
        posts = [one for one in posts if one not in dropped]
    subject = PAGE_PREFIX + post.page
    notice = Notice(
        level=Level.UP,
        reason=phrases.post_reason(post.id),
        since_wall=post.at_wall,
        at_wall=post.at_wall,
        severity=Severity.INFO,
    )
    drafts = (
        c.Draft(
            id=outbox.notification_id(state, subject, NoticeKind.POST, post.id, channel),
            channel=channel,
            kind=NoticeKind.POST,
            sender=state.lease.holder,
            notice=notice,
        )
        for channel in command.channels
    )
    return outbox.enqueue(replace(state, posts=tuple(posts)), 0, subject, drafts, post.at_wall), DONE


def post_refusal(state: State, command: c.AddPost) -> str:
    """Why the post cannot be added, or ""."""
    if state.gate < POSTS_SINCE:
        return "posts need this release on all peers: finish the upgrade"
    if command.post.affected and state.gate < POST_EDITS_SINCE:
        return "marking rows needs this release on all peers: finish the upgrade"
    if any(one.id == command.post.id for one in state.posts or ()):
        return "this is posted already"
    items = state.notifications.values()
    waiting = sum(item.kind is NoticeKind.POST and not item.stage.finished for item in items)
    if waiting + len(command.channels) > WAITING_MAX:
        return f"{waiting} messages of earlier posts are not delivered yet: post without notifying"
    return ""


def _dispensable(posts: list[Post]) -> list[Post]:
    """The oldest finished incident, or else the oldest post that has a later update. Never the last post."""
    incidents = list(by_incident(posts).values())
    finished = (updates for updates in incidents[:-1] if not updates[-1].status.is_open)
    return next(finished, []) or next((updates[:1] for updates in incidents if len(updates) > 1), [])


def edit_post(state: State, command: c.EditPost) -> Applied:
    """Correct a post in its place. Nothing is queued, but what has not been sent yet gets the new text."""
    if refusal := edit_refusal(state, command):
        return state, refuse(refusal)
    posts = state.posts or ()
    incident = next(one.incident for one in posts if one.id == command.id)
    edited = tuple(_edited(one, command) if one.incident == incident else one for one in posts)
    return (state, refuse("nothing to change")) if edited == posts else (replace(state, posts=edited), DONE)


def edit_refusal(state: State, command: c.EditPost) -> str:
    """Why the post cannot be edited, or ""."""
    if state.gate < POST_EDITS_SINCE:
        return "editing a post needs this release on all peers: finish the upgrade"
    return "" if any(one.id == command.id for one in state.posts or ()) else "no such post"


def _edited(post: Post, command: c.EditPost) -> Post:
    post = replace(post, title=(command.title or post.title)[:TITLE_MAX])
    if (keys := command.affected) is not None:
        post = replace(post, affected=keys[:AFFECTED_MAX] or UNSET, impact=command.impact if keys else UNSET)
    if post.id != command.id:
        return post
    return replace(
        post,
        text=(command.text or post.text)[:TEXT_MAX],
        status=command.status or post.status,
        edited_by=command.by[:AUTHOR_MAX],
        edited_wall=max(command.at_wall, post.at_wall),
    )


def delete_post(state: State, command: c.DeletePost) -> Applied:
    """Remove a post. The alerter then withdraws its unsent notifications."""
    posts = state.posts or ()
    kept = tuple(one for one in posts if one.id != command.id)
    return (state, refuse("no such post")) if len(kept) == len(posts) else (replace(state, posts=kept), DONE)


def post_of(state: State, item: Notification) -> Post | None:
    """The post that a notification carries; None if it was deleted."""
    return next((one for one in state.posts or () if phrases.post_reason(one.id) == item.notice.reason), None)


def record_page(state: State, command: c.RecordPage) -> Applied:
    """Change the record of a page."""
    if state.gate < STATUSPAGE_ROWS_SINCE:
        return state, refuse(f"command version {STATUSPAGE_ROWS_SINCE} is not in force")
    if command.history and state.gate < MAINTENANCE_HISTORY_SINCE:
        return state, refuse(f"command version {MAINTENANCE_HISTORY_SINCE} is not in force")
    if command.gen != state.config.gen:
        return state, refuse("the config in force has changed")
    records = {name: one for name, one in (state.page_records or {}).items() if name not in command.forgotten}
    before = records.get(command.page, PageRecord())
    history = {**(before.history or {}), **(command.history or {})}
    records[command.page] = PageRecord(
        basis=command.basis,
        feed_base=command.feed_base,
        row_ids={key: one for key, one in (before.row_ids | command.row_ids).items() if one},
        announcements={
            key: one for key, one in (before.announcements | command.announcements).items() if one
        },
        history={key: one for key, one in history.items() if one} or UNSET,
    )
    if records == state.page_records:
        return state, refuse("nothing to change")
    return replace(state, page_records=records), DONE
