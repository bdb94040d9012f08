"""What a Slack bot's messages show while an incident has a warning, outages and escalation steps."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import CHAT, FILE, Day

from watchtower.core.model import Instant, Opinion, Outcome, RecentFailures, Vote
from watchtower.notify.delivery import amendments
from watchtower.notify.delivery.amendment_queue import AmendmentQueue
from watchtower.notify.delivery.recorder import Ending
from watchtower.notify.message import ACKNOWLEDGED, Message, Tone


class Workspace(Day):
    """`chat` is a bot, and is the step of the escalation too."""

    def __init__(self, text: str = FILE) -> None:
        text = text.replace(CHAT, "slack://xoxb-1-2-abc/#ops")
        super().__init__(text.replace("{after: 5m, notify: standby}", "{after: 20s, notify: chat}"))
        self.queue = AmendmentQueue("a")
        self.edits: dict[str, Message] = {}
        self.replies: list[str] = []
        self.edit_count = 0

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
                self.edit_count += 1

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


ENDED = "shop is no longer down, but is still degraded"
ONLY_OUTAGES = FILE.replace("{notify: chat}]\n", "{notify: phone}]\n")


def after_outage(text: str = FILE) -> Workspace:
    day = Workspace(text)
    for status, for_s in (("cert", 5), ("down", 10), ("cert", 45)):
        day.be(status, for_s)
    return day


def test_the_end_of_an_outage_shows_the_acknowledgement_of_the_warning_until_a_newer_message() -> None:
    day = after_outage()
    assert day.last().delivery_id not in day.edits
    day.acknowledge("shop")
    day.be("cert", 60)
    assert day.shown() == ["Acknowledged: shop is degraded", ENDED, f"Acknowledged: {ENDED}"]
    assert day.replies == ["Acknowledged by ops: shop"]
    day.be("down", 10)
    assert day.shown()[1:] == [ENDED, ENDED, "shop is now down"]


@pytest.mark.parametrize("has_restarted", [False, True])
@pytest.mark.parametrize("alerting", ["", "alerting: {resolved: false}"])
def test_a_channel_for_outages_shows_the_recovery_in_its_newest_message(
    alerting: str, has_restarted: bool
) -> None:
    day = after_outage(ONLY_OUTAGES + alerting)
    assert day.shown()[-1] == ENDED
    if has_restarted:
        day.queue = AmendmentQueue("a")
    day.be("up", 10)
    assert day.shown()[-1] == "shop is up again"


def test_a_digest_of_ended_outages_shows_each_recovery() -> None:
    text = ONLY_OUTAGES.replace(
        "notify: on-call}", "notify: chat, group_by: [team], group_wait: 2s, group_interval: 5s}"
    )
    day = Workspace(text.replace('db: "http://db.test"', 'db: {url: "http://db.test", warn: [time < 1s]}'))
    for status, for_s in (("down", 10), ("slow", 50)):
        day.be(status, 0, "db")
        day.be(status, for_s)
    digest = day.last()
    assert digest.kind == "digest"
    for name, degraded in (("db", 1), ("shop", 0)):
        day.be("up", 10, name)
        (listing,) = day.edits[digest.delivery_id].groups
        assert sum("still degraded" in line for line in listing.lines) == degraded


def test_the_end_of_an_outage_names_a_later_one_that_is_muted() -> None:
    day = after_outage()
    day.silence(3600)
    day.be("cert", 60)
    day.be("down", 10)
    shown = day.edits[day.last().delivery_id]
    assert (shown.outline.headline, shown.tone) == (ENDED, Tone.INFO)
    assert shown.notes[0] == "Another outage has begun since"


def test_the_edits_for_a_warning_do_not_grow_with_its_outages() -> None:
    day = after_outage(ONLY_OUTAGES)
    day.be("cert", 60)
    day.be("down", 10)
    day.be("cert", 45)
    before = day.edit_count
    day.acknowledge("shop")
    day.be("cert", 10)
    day.be("up", 10)
    assert day.edit_count - before == 2


def test_the_alert_of_a_flapping_warning_shows_whether_it_fails_now() -> None:
    day = Workspace()
    for status in ("slow", "up", "slow", "up"):
        day.be(status, 10)
    assert day.shown()[-1] == "Recovering: shop is degraded"
    assert day.edits[day.last().delivery_id].notes[0].startswith("Not failing at the moment")
    day.be("slow", 10)
    assert day.shown()[-2] == "shop is degraded"


def test_a_warning_behind_a_flapping_outage_is_not_shown_as_recovering() -> None:
    day = Workspace()
    for status, for_s in (("down", 10), ("up", 10), ("down", 10), ("up", 20), ("slow", 30)):
        day.be(status, for_s)
    assert day.shown()[-2:] == ["Recovering: shop is down", "shop is degraded"]


def test_an_outage_whose_probes_keep_failing_is_not_shown_as_recovering() -> None:
    day = Workspace()
    day.be("down", 10)
    recent = RecentFailures(last_wall=WALL + 20, is_answered=True)
    vote = Vote(opinion=Opinion.UP, suspect=True, failed_probes=(5, 10), recent=recent)
    day.votes_of = {"c": {"shop": vote}}
    day.be("up", 20)
    shown = day.edits[day.last().delivery_id]
    assert (shown.outline.headline, shown.tone) == ("shop is down", day.last().tone)
    assert shown.notes[0] == "Not down at the moment, but some of its probes have kept failing"
