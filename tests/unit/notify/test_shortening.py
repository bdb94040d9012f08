"""What a message keeps as its room shrinks."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace
from support.notify import samples
from support.notify.formats import markdown
from support.notify.injection import assert_valid_block

from watchtower.notify.formats.text_formats import plain
from watchtower.notify.providers.slack.blocks import slack_payload

RUNBOOK = "https://runbooks.example.com/checkout"


@pytest.mark.parametrize("write", [plain, markdown])
def test_links_go_singly_and_whole_and_the_runbook_after_the_evidence(write):
    message = samples.SAMPLES["down"]()
    urls = re.compile(r"https?://[^\s)`]+")
    whole, counts = urls.findall(write(message)), set()
    for limit in range(len(write(message)), 150, -7):
        text = write(message, limit)
        assert len(text) <= limit
        assert RUNBOOK in text
        assert set(urls.findall(text)) <= set(whole)
        counts.add(len(urls.findall(text)))
    assert counts == set(range(1, len(whole) + 1))


@pytest.mark.parametrize("write", [plain, markdown])
@pytest.mark.parametrize("place", [0, 150, 165, 400])
def test_a_template_that_is_cut_keeps_its_link_once(write, place):
    message = samples.SAMPLES["down"]()
    url = next(link.url for link in message.links if link.label == "Runbook")
    text = write(replace(message, body="word " * place + url + " word" * 400), 1_000)
    assert (text.count(url), text.count("https")) == (1, 1)


@pytest.mark.parametrize("name", samples.SAMPLES)
def test_the_library_of_slack_accepts_every_kind_of_message(name):
    for block in slack_payload(samples.SAMPLES[name](), is_bot=True)["blocks"]:
        assert_valid_block(block)
