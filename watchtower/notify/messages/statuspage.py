"""Messages to the channels of a status page. They name no peer, cluster, channel, service or author."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import utc
from watchtower.core.model import Notification
from watchtower.core.records.statuspage import TEXT_MAX, Post, PostStatus
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.settings import Settings
from watchtower.core.statuspage.post_text import split_links
from watchtower.notify.message import (
    LINE_MAX,
    SUBJECT_MAX,
    Link,
    LinkKind,
    Message,
    Tone,
    clean_post,
    delivery_mark,
)
from watchtower.notify.messages.facts import PostFacts

_TONES: Final = {PostStatus.RESOLVED: Tone.SUCCESS, PostStatus.NOTICE: Tone.INFO}


def public_message(facts: PostFacts, settings: Settings) -> Message:
    """The message of a post, or of a test of its channel."""
    item = facts.item
    post = facts.post or _test_post(item, settings)
    page = settings.status_pages.get(post.page) or StatusPage(title=post.page)
    text = "\n".join(clean_post(line, TEXT_MAX) for line in post.text.splitlines())
    links = [Link(kind=LinkKind.STATUS_PAGE, name="Status page", url=page.url)] if page.url else []
    # Unlike the output of a probe, a post is written by somebody with a token, so its links stay usable.
    links += [
        Link(kind=LinkKind.IN_POST, name=url, url=url) for url in dict.fromkeys(split_links(text)[1::2])
    ]
    return Message(
        state=post.status.upper(),
        tone=_TONES.get(post.status, Tone.WARNING),
        subject=clean_post(f"[{page.title}] {post.status.capitalize()}: {post.title}", SUBJECT_MAX),
        summary=clean_post(post.text, TEXT_MAX),
        body=f"{text}\n\n{page.url}".strip(),
        links=tuple(links),
        page=replace(page, title=clean_post(page.title, LINE_MAX)),
        sender_name=page.title,
        notes=("You may have received this message already.",) if facts.is_repeat else (),
        # A search of a Slack channel finds an earlier copy by this id.
        footer=f"{delivery_mark(item.id)} | posted {utc(post.at_wall, '%Y-%m-%d %H:%M')}",
        delivery_id=item.id,
        attempt=item.attempt,
        is_repeat=facts.is_repeat,
        cluster=post.page,
        title=clean_post(post.title, LINE_MAX),
        kind=item.kind.value,
        severity=item.notice.severity.value,
        at_wall=post.at_wall,
        root=f"post-{post.incident}",
    )


def _test_post(item: Notification, settings: Settings) -> Post:
    return Post(
        id=item.id,
        page=next((page.name for page in settings.status_pages.values() if item.channel in page.notify), ""),
        incident=item.id,
        status=PostStatus.NOTICE,
        title="Test message",
        text="This is a test of our status updates. Nothing needs to be done.",
        author="",
        at_wall=item.notice.at_wall,
    )
