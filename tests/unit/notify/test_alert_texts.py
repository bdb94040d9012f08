"""The description of an alert is cut only at the limit of the channel."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.core.alerter import Alerter
from support.notify.formats import markdown
from support.notify.injection import slack_texts

from watchtower.core.model import Incident, Level
from watchtower.core.records.prometheus import Alert
from watchtower.notify.delivery.transport import apply_template
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import Message, Tone
from watchtower.notify.messages.wording import with_alert
from watchtower.notify.providers.slack.blocks import BLOCKS_SIZE_MAX, SECTION_MAX, slack_payload
from watchtower.notify.providers.webhook import webhook_body


def _message(words: int) -> Message:
    texts = {
        "description": "First\x1b @here\n" + "word & " * words + "END",
        "runbook_url": "https://a.test/run",
    }
    alert = Alert(labels={"pod": "a\nb"}, annotations=texts, starts_wall=1, ends_wall=9, received_wall=1)
    incident = Incident(
        number=1,
        service="alert/A/1",
        level=Level.DOWN,
        reason="",
        since_wall=1,
        opened_wall=1,
        evidence=(),
        timeline=(),
        alert=alert,
    )
    return with_alert(
        Message(state="FIRING", tone=Tone.FAILURE, subject="A", summary="A").headed("A"), incident
    )


@pytest.mark.parametrize("limit", [1_000, 4_000, 9_000])
def test_text_fills_its_channel(limit: int) -> None:
    for text in (plain(_message(700), limit), markdown(_message(700), limit)):
        assert min(limit - 10, 4_900) < len(text) <= limit
        assert ("END" in text) is (limit == 9_000)
        assert all(
            one in text for one in ("First \N{FULLWIDTH COMMERCIAL AT}here\n", "pod=a b", "a.test/run")
        )


@pytest.mark.parametrize("words", [700, 2_000])
def test_slack_takes_more_than_a_section(words: int) -> None:
    blocks = slack_payload(_message(words), is_bot=False)["blocks"]
    texts = list(slack_texts(blocks))
    assert all(len(one) <= SECTION_MAX for one in texts)
    assert len(json.dumps(blocks, ensure_ascii=False)) <= BLOCKS_SIZE_MAX
    assert ("word & " * words + "END" in "".join(texts)) is (words == 700)
    assert "pod=a b" in "".join(texts)


FILE = """
notify:
  chat: {url: "json://chat.test", template: {body: "Ours: {{ standard }}"}}
  hook: {url: "json://hook.test", format: alertmanager}
routes: [{notify: [chat, hook], group_by: [team], group_wait: 5s, group_interval: 20s, repeat: 20s}]
inhibitions: [{source: {alertname: Cause}, target: {alertname: Effect}}]
"""


@pytest.mark.parametrize("words", [700, 4_000])
def test_a_template_is_cut_and_not_dropped(words: int, tmp_path: Path) -> None:
    text = markdown(apply_template(_message(words), Alerter(tmp_path, FILE).settings.channels["chat"]), 2_000)
    assert "Ours" in text
    assert 1_700 < len(text) <= 2_000


@pytest.mark.parametrize("names", ["A", "AB"])
def test_our_webhook_hides_what_may_be_a_secret(names: str, tmp_path: Path) -> None:
    it = Alerter(tmp_path, FILE)
    it.annotations = {"description": "as app:hunter2@db"}
    it.post(*names, url="http://a/?key=hunter2", image="registry.example/api:1.4@sha256:" + "0a" * 32)
    (message,) = it.until(10).messages("chat")
    assert "hunter2" not in json.dumps(webhook_body(message))
    assert "image=registry.example/api:1.4" in plain(message)


def test_an_unmuted_alert_returns_with_the_end_of_its_source(tmp_path: Path) -> None:
    it = Alerter(tmp_path, FILE)
    it.post("Effect")
    it.until(10).post("Cause")
    it.until(35).post("Cause", lasts_s=5)
    assert it.until(55).received() == ["5 Effect", "25 Cause", "45 Effect -Cause"]
    ended = it.messages("hook")[-1].alert_group.alerts[-1]
    assert ended.ends_wall - ended.starts_wall == 30


@pytest.mark.parametrize(
    ("name", "words", "whole"), [("description", 1, 12), ("summary", 20, 12), ("description", 2_000, 3)]
)
def test_a_group_has_the_text_of_each_alert(name: str, words: int, whole: int, tmp_path: Path) -> None:
    it = Alerter(tmp_path, FILE)
    for number in range(12):
        it.annotations = {name: f"{number} {'word ' * words}END"}
        it.post(f"A{number}")
    (message,) = it.until(10).messages("chat")
    assert dict(message.facts)["Description"].count("END") == whole


def test_an_end_has_no_text_of_the_next_incident(tmp_path: Path) -> None:
    it = Alerter(tmp_path, FILE)
    it.post("A")
    it.until(10).post("A", lasts_s=0)
    it.annotations = {"summary": "again"}
    it.until(15).post("A")
    assert it.book.state.alert_of(it.incident("A")).annotations == {}
