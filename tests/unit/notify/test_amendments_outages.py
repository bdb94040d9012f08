"""What a Slack bot's messages show while an incident has a warning, outages and escalation steps."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import FILE, Day

from watchtower.core.model import Instant, Outcome
from watchtower.notify import amendments
from watchtower.notify.amendment_queue import AmendmentQueue
from watchtower.notify.message import ACKNOWLEDGED, Message
from watchtower.notify.recorder import Ending


class Workspace(Day):
    """`chat` is a bot, and is the step of the escalation too."""

    def __init__(self) -> None:
        text = FILE.replace("json://chat.test", "slack://xoxb-1-2-abc/#ops")
        super().__init__(text.replace("{after: 5m, notify: standby}", "{after: 20s, notify: chat}"))
        self.queue = AmendmentQueue("a")
        self.edits: dict[str, Message] = {}
        self.replies: list[str] = []

    def _send(self, wall: float) -> None:
        super()._send(wall)
        now = Instant(wall=wall, boot=wall - WALL)
        state = replace(self.book.state, lease=replace(self.book.state.lease, renewals=int(now.boot)))
        self.queue.observe(state, state.row("a").session, self.settings, now, {})
        while job := self.queue.take(self.settings, now, ()):
            message = amendments.describe(job.amendment, state, self.settings)
            self.queue.end_attempt(job, Ending(outcome=Outcome.ACCEPTED, detail=""), now)
            if message.kind == ACKNOWLEDGED:
                self.replies.append(message.subject)
            else:
                self.edits[message.delivery_id] = message

    def shown(self) -> list[str]:
        """The headline of each message in the channel, as it is now."""
        return [self.edits.get(one.delivery_id, one).outline.headline for one in self.messages("chat")]


def test_every_alert_shows_the_acknowledgement_and_the_end_of_the_outage() -> None:
    day = Workspace()
    day.be("cert", 5)
    day.be("down", 25)
    day.acknowledge("shop")
    day.be("down", 10)
    assert day.shown() == [
        "Acknowledged: shop is down",
        "Acknowledged: shop is now down",
        "Acknowledged: shop is down",
    ]
    day.be("cert", 45)
    assert day.shown() == ["shop is degraded", *["shop is no longer down, but is still degraded"] * 3]
    day.be("up", 10)
    assert day.shown()[0] == day.shown()[-1] == "shop is up again"


def test_the_alert_of_a_flapping_outage_shows_whether_it_fails_now() -> None:
    day = Workspace()
    for status in ("down", "up", "down"):
        day.be(status, 10)
    day.be("up", 10)
    assert day.shown()[-1] == "Recovering: shop is down"
    day.be("down", 8)
    assert day.shown()[-2] == "shop is down"


def test_the_acknowledgement_of_a_warning_has_one_reply_however_many_outages_follow() -> None:
    day = Workspace()
    day.be("cert", 5)
    day.acknowledge("shop")
    for _ in range(2):
        day.be("cert", 80)
        day.be("down", 10)
    day.be("cert", 45)
    assert day.replies == ["Acknowledged by ops: shop"]
    assert day.shown()[0] == "Acknowledged: shop is degraded"
