"""Addresses in posts reach customers as they were written."""

from __future__ import annotations

import html
import json

import pytest
from support.notify.formats import markdown
from support.notify.samples import post

from watchtower.core.statuspage.post_text import clean_line, split_links
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.mail.headers import clean_subject
from watchtower.notify.providers.slack.blocks import slack_payload

LINKS = (
    "https://social.example/@shop",
    "https://help.example/de/störung",
    "https://wiki.example/a_b(c)",
    "https://maps.example/@39.9,116.4;z!x",
    "https://a.example/?code=EUR&ticket=7&to=a:b@c.example",
)
OTHERS = (
    "E-Mail:hilfe@shop.example",
    "help@all-shops.example",
    "@shop@social.example",
    "www.shop.example",
    "ssh://git@shop.example",
)


@pytest.mark.parametrize("address", LINKS + OTHERS)
def test_an_address_stays_in_every_format(address: str) -> None:
    message = post(f"See {address}", f"Or use {address}.")
    mail = mail_parts(message)
    slack = html.unescape(json.dumps(slack_payload(message, is_bot=False), ensure_ascii=False))
    for text in (plain(message), short(message), mail.text, clean_subject(mail.subject, message)):
        assert address in text
    assert (markdown(message).count(address), slack.count(address)) == (2, 3)
    assert (f'href="{address}"' in html.unescape(mail.html)) is (address in LINKS)


@pytest.mark.parametrize("link", [*LINKS, "http://[2001:db8::1]:80/", "HTTPS://例え.example/障害"])
def test_punctuation_is_not_part_of_a_link(link: str) -> None:
    for before, after in (("", "."), ("(", ")0"), ("見て", "。次の文"), ("„", "“"), ("<", ">"), ("'", "',")):
        assert split_links(before + link + after) == [before, link, after]


def test_passwords_and_mentions_stay_harmless() -> None:
    text = markdown(
        post("Slow", "@everyone redis://:hunter2@a.test https://a.test/@everyone?api_key=hunter2")
    )
    assert ("hunter2" in text, "@everyone" in text) == (False, False)
    assert clean_line("See https://help.example/long", 20) == "See …"
