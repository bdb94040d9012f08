"""The description of an alert is cut only at the limit of the channel."""

from __future__ import annotations

import json

import pytest

from watchtower.core.alerts import Alert
from watchtower.core.model import Incident, Level
from watchtower.notify.message import Message, Tone
from watchtower.notify.slack_blocks import BLOCKS_SIZE_MAX, SECTION_MAX, slack_payload
from watchtower.notify.text_formats import markdown, plain
from watchtower.notify.wording import with_alert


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
    """The labels and the links keep their place."""
    for text in (plain(_message(700), limit), markdown(_message(700), limit)):
        assert min(limit - 10, 4_900) < len(text) <= limit
        assert ("END" in text) is (limit == 9_000)
        assert all(
            one in text for one in ("First \N{FULLWIDTH COMMERCIAL AT}here\n", "pod=a b", "a.test/run")
        )


@pytest.mark.parametrize("words", [700, 2_000])
def test_slack_takes_several_sections(words: int) -> None:
    """None ends within an escape."""
    blocks = slack_payload(_message(words), is_bot=False)["blocks"]
    texts = [one["text"]["text"] for one in blocks if one["type"] == "section"]
    assert all(len(one) <= SECTION_MAX and one.count("&") == one.count("&amp;") for one in texts)
    assert len(json.dumps(blocks, ensure_ascii=False)) <= BLOCKS_SIZE_MAX
    assert ("END" in texts[-1]) is (words == 700)
    assert "pod=a b" in texts[-1]
