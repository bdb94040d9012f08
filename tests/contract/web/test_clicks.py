"""From a rendered message to the ledger: the buttons in Slack, and the link that acknowledges a digest."""

from __future__ import annotations

import asyncio
import json
import re

import pytest
from msgspec.structs import replace
from slack_sdk.models.blocks import ActionsBlock, ButtonElement
from support.cli.config_files import load_text
from support.core.alerter import Alerter
from support.core.builders import WALL
from support.sinks.socket_mode import APP_TOKEN, buttons
from support.web.world import World, ask

from watchtower.core.model import Opinion, Vote
from watchtower.core.rules import action_links
from watchtower.errors import ConfigError
from watchtower.notify.channels import Redactor
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.slack.blocks import slack_payload
from watchtower.notify.providers.slack.buttons import click_of
from watchtower.web import actions
from watchtower.web.actions import Actions

NAMES = [f"s{number}" for number in range(8)]
CONFIG = f"""
notify:
  chat: {{url: 'slack://xoxb-1-2-abc/#ops', app_token: {APP_TOKEN}}}
  plain: 'slack://xoxb-1-2-abc/#dev'
routes:
  - {{notify: [chat, plain], repeat: 2m, group_by: [team], group_wait: 5s, group_interval: 5s}}
services:
""" + "".join(f"  {name}: {{url: 'http://{name}.test'}}\n" for name in (*NAMES, "s-late"))
SLOW, DOWN = Vote(opinion=Opinion.DEGRADED, text="slow"), Vote(opinion=Opinion.DOWN, text="refused")


class Desk(World):
    """A peer on the alerter's ledger. The answers to the next `lost` proposals do not arrive."""

    def __init__(self, folder, names):
        self.alerter, self.lost = Alerter(folder, CONFIG), 0
        self.alerter.votes = dict.fromkeys(names, SLOW)
        settings = self.alerter.until(20).settings
        super().__init__(
            replace(settings, http=replace(settings.http, listen_host="127.0.0.1", listen_port=0))
        )
        (self.message,) = self.alerter.messages("chat")
        self.buttons = buttons(slack_payload(self.message, is_bot=True))

    def snapshot(self):
        now = replace(self.snap.now, wall=WALL + self.alerter.now_s)
        return replace(self.snap, now=now, state=self.alerter.book.state)

    async def submit(self, command, *, timeout_s=2.0):
        self.submitted.append(command)
        answer, self.lost = self.alerter.book.do("a", command), self.lost - 1
        return answer if self.lost < 0 else None

    def click(self, label, name="jane", **changes):
        payload = {
            "type": "block_actions",
            "user": {"username": name},
            "actions": [self.buttons[label] | changes],
        }
        return asyncio.run(Actions(self.snapshot, self.control()).answer(click_of(payload)))

    def acknowledged(self):
        return {one.service: one.ack.by for one in self.alerter.book.state.incidents.values() if one.ack}

    def mailed_link(self):
        return re.search(r"/a/digest/[\w/-]+", mail_parts(self.message).html)[0]


@pytest.mark.parametrize(
    ("names", "labels"),
    [
        (["s0"], ["Acknowledge", "Silence 1 h", "Silence 4 h", "Silence 24 h"]),
        (NAMES, ["Acknowledge all 8", "Acknowledge s0"]),
    ],
)
def test_only_a_channel_with_the_token_has_buttons_and_it_keeps_the_links(tmp_path, names, labels):
    desk = Desk(tmp_path, names)
    assert list(desk.buttons) == labels
    assert len({one["action_id"] for one in desk.buttons.values()}) == len(labels)
    block = ActionsBlock(elements=list(desk.buttons.values()))
    assert all(isinstance(one, ButtonElement) and not one.url for one in block.elements)
    assert block.to_dict()["elements"] == list(desk.buttons.values())
    sent = json.dumps(slack_payload(desk.message, is_bot=True))
    assert all(f"http://a.test{one['value']}" in sent for one in desk.buttons.values())
    assert buttons(slack_payload(replace(desk.message, body="A template"), is_bot=True)) == desk.buttons
    (link,) = buttons(slack_payload(desk.alerter.messages("plain")[0], is_bot=True)).values()
    assert link.keys() == {"type", "text", "url", "style"}


@pytest.mark.parametrize(
    ("label", "form"), [("Acknowledge", {}), ("Silence 4 h", {"act": "silence", "for": "4h"})]
)
def test_a_click_proposes_the_command_of_the_link(tmp_path, label, form):
    clicked, linked = Desk(tmp_path, ["s0"]), Desk(tmp_path, ["s0"])
    assert not clicked.click(label).startswith("Not")
    assert ask(linked, linked.buttons[label]["value"], "POST", data={"by": "jane", **form})[0] == 200
    assert repr(clicked.submitted) == repr(linked.submitted).replace("by link", "in Slack") != "[]"


def test_a_click_whose_answer_is_lost_is_confirmed_from_the_ledger(tmp_path):
    desk = Desk(tmp_path, ["s0"])
    desk.lost = 1
    for name in ("jane", "jane", "omar"):
        assert (
            desk.click("Acknowledge", name)
            == "Incident 1 (s0, now degraded) is acknowledged by jane (in Slack)."
        )
    assert len(desk.submitted) == 1


def test_only_a_service_has_a_status_in_the_answer(tmp_path):
    desk = Desk(tmp_path, ["s0"])
    desk.alerter.post("DiskFull", team="db")
    desk.buttons = buttons(slack_payload(desk.alerter.until(30).messages("chat")[-1], is_bot=True))
    assert desk.click("Acknowledge") == "Incident 2 (DiskFull) is acknowledged by jane (in Slack)."


def test_without_a_majority_nothing_is_claimed(tmp_path, monkeypatch):
    monkeypatch.setattr(actions, "ELECTION_S", 0.0)
    desk = Desk(tmp_path, ["s0"])
    desk.lost = 1
    assert desk.click("Acknowledge").startswith("Not confirmed: peer a got no confirmation")
    desk.lose_quorum()
    for changes in ({}, {"value": "/a/99/unknown"}):
        assert desk.click("Acknowledge", **changes).startswith("Not done: peer a has no majority.")


def test_a_code_is_good_for_its_own_incident_or_digest_only(tmp_path):
    desk = Desk(tmp_path, NAMES)
    (digest, own), (incident, other) = (one["value"].rsplit("/", 1) for one in desk.buttons.values())
    for value in (
        f"{digest}/{other}",
        f"{incident}/{own}",
        f"/a/digest/0/{own}",
        "",
        "/a/1/\ud800",
        "9" * 9_000,
    ):
        assert "does not know this alert" in desk.click("Acknowledge s0", value=value)
    assert "does not know" in desk.click("Acknowledge all 8", action_id="silence-1h")
    assert [ask(desk, f"{digest}/{other}", method)[0] for method in ("GET", "POST")] == [404, 404]
    assert ask(desk, f"{digest}/{own}", "POST", headers={"Origin": "https://elsewhere.test"})[0] == 403
    assert desk.submitted == []
    redacted = Redactor(desk.alerter.settings.channels.values()).redact(f"{desk.buttons} {APP_TOKEN}")
    assert not [secret for secret in (own, other, APP_TOKEN) if secret in redacted]


@pytest.mark.slow
def test_the_mailed_link_acknowledges_the_members_as_sent(tmp_path):
    desk = Desk(tmp_path, NAMES)
    alerter, link = desk.alerter, desk.mailed_link()
    alerter.acknowledge("s0")
    del alerter.votes["s1"]
    alerter.votes |= {"s2": DOWN, "s3": DOWN, "s-late": SLOW}
    alerter.until(40).votes["s3"] = SLOW
    alerter.until(60)
    assert "4 alerts to acknowledge" in ask(desk, link)[2]
    assert desk.submitted == []

    for name in ("Jane", "Omar"):
        status, _, page = ask(desk, link, "POST", data={"by": name})
        assert status == 200
        assert "worse since this message: s2, s3." in page
        assert "1 alert has ended." in page
        assert desk.acknowledged() == {"s0": "ops"} | dict.fromkeys(NAMES[4:], "Jane (by link)")
    sent = alerter.until(200).book.state.notifications.values()
    assert {one.service for one in sent if one.kind.is_follow_up} == {"s2", "s3", "s-late"}


@pytest.mark.slow
def test_digests_of_reminders_and_worsenings_are_acknowledged_too(tmp_path):
    desk = Desk(tmp_path, NAMES)
    _, replaced, desk.message = desk.alerter.until(280).messages("chat")
    ask(desk, desk.mailed_link(), "POST", data={"by": "Jane"})
    assert desk.acknowledged().keys() == set(NAMES)
    desk.alerter.votes = dict.fromkeys(NAMES, DOWN)
    worse, desk.message = desk.alerter.until(300).messages("chat")[-1], replaced
    assert (
        "Not acknowledged: alerts that a newer"
        in ask(desk, desk.mailed_link(), "POST", data={"by": "Jane"})[2]
    )
    assert desk.acknowledged() == {}
    desk.message = worse
    ask(desk, desk.mailed_link(), "POST", data={"by": "Jane"})
    assert desk.acknowledged().keys() == set(NAMES)


def test_a_worsening_that_was_not_announced_is_left_out_too(tmp_path):
    desk = Desk(tmp_path, NAMES)
    book, before = desk.alerter.book, desk.alerter.book.state
    desk.alerter.votes["s5"] = DOWN
    book.state = replace(desk.alerter.until(30).book.state, notifications=before.notifications)
    assert desk.click("Acknowledge all 8").endswith("worse since this message: s5.")
    assert book.state.policy_rev == before.policy_rev + 1


@pytest.mark.parametrize(
    ("names", "label", "answer"),
    [
        (["s0"], "Acknowledge", "already resolved. It has failed again, as incident 2."),
        (["s0"], "Silence 24 h", "already resolved. It has failed again, as incident 2."),
        (["s0", "s1"], "Acknowledge all 2", "since this message: s0. 1 alert has ended."),
    ],
)
def test_an_old_button_does_nothing_to_the_next_outage(tmp_path, names, label, answer):
    desk = Desk(tmp_path, names)
    desk.alerter.votes = {}
    desk.alerter.until(30).votes = {"s0": SLOW}
    desk.alerter.until(40)
    assert desk.click(label).endswith(answer)
    assert desk.acknowledged() == desk.alerter.book.state.silences == {}


def test_the_link_of_the_first_member_acknowledges_only_that(tmp_path):
    desk = Desk(tmp_path, NAMES)
    desk.click("Acknowledge s0")
    assert desk.acknowledged() == {"s0": "jane (in Slack)"}


def test_a_single_peer_without_a_secret_signs_with_the_app_token(tmp_path):
    assert action_links.code(load_text(tmp_path, CONFIG), 1, "")


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("xapp-", "xoxb-", "not an app-level token"),
        ("slack://xoxb-1-2-abc/#ops", "json://a.test", "for Slack only"),
    ],
)
def test_a_misplaced_token_is_refused_and_not_shown(tmp_path, old, new, error):
    with pytest.raises(ConfigError, match=error) as refusal:
        load_text(tmp_path, CONFIG.replace(old, new))
    assert APP_TOKEN[-12:] not in str(refusal.value)
