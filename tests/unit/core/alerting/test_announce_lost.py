"""An alert that follows a mute is one command for each channel, and the alerter may die between two."""

from __future__ import annotations

from support.core.builders import WALL, Book, service, settings

from watchtower.core import commands as c
from watchtower.core.model import NoticeKind


def test_a_channel_whose_command_was_lost_is_notified_in_the_next_pass() -> None:
    """It is notified once, although another channel has the alert already."""
    config, book = settings(service("web", alert=("chat", "mail")), channels={"chat": "", "mail": ""}), Book()
    book.fails(since_wall=WALL)
    book.opened(channels=())

    def alerts() -> list[c.Enqueue]:
        return [one for one in book.decided(config, 100.0)[0] if isinstance(one, c.Enqueue)]

    book.must("a", alerts()[0])
    (late,) = alerts()
    assert (late.draft.channel, late.draft.kind) == ("mail", NoticeKind.FIRING)
    book.must("a", late)
    assert alerts() == []
