"""What people read: each thing once and in one order in every format, and an address without secrets."""

from __future__ import annotations

import html
import json
import re

import pytest
from msgspec.structs import replace
from support.notify import builders as made
from support.notify import digests as storms
from support.notify import samples
from support.notify.formats import markdown
from support.notify.injection import assert_inert_slack, slack_texts

from watchtower.config.loader import load
from watchtower.core.model import Evidence, NoticeKind, Opinion
from watchtower.core.schema.parts import Need
from watchtower.core.schema.statuspage import Logo
from watchtower.core.settings import ChannelTemplate
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.formats import fitting
from watchtower.notify.formats.layout import layout_of
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.messages.render import STOPPED_NOTE, render
from watchtower.notify.messages.wording import address_of
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.slack.blocks import slack_bare, slack_payload
from watchtower.probes.kinds.http import HttpTarget

VISIBLE = {
    "mail, html": lambda one: html.unescape(re.sub(r"(?s)^.*</head>|<[^>]*>", " ", mail_parts(one).html)),
    "mail, text": lambda one: mail_parts(one).text,
    "slack": lambda one: "\n".join(slack_texts(slack_payload(one, is_bot=True)["blocks"])),
}


def assert_once_and_in_order(text, *parts):
    """`text` has each of `parts` once."""
    assert {part: text.count(part) for part in parts} == dict.fromkeys(parts, 1)
    assert sorted(parts, key=text.index) == list(parts)


@pytest.mark.parametrize("visible", VISIBLE)
@pytest.mark.parametrize("kind", ["firing", "reminder", "escalation", "flapping", "worsened"])
def test_an_alert_says_each_thing_once_and_in_order(visible, kind):
    settings = made.settings()
    login = replace(settings.services["shop"], name="login", title="", needs=(Need(names=("shop",)),))
    settings = replace(settings, services={**settings.services, "login": login})
    item = made.notification(NoticeKind(kind), notice_evidence=storms.REFUSED)
    first, spare = VISIBLE[visible](render(item, made.state(), settings)).split("Via peer b")
    what = ("Checkout", "https://shop.example.com/health", "connection refused", "00:00:00 UTC", "login")
    assert_once_and_in_order(first, *what, "Acknowledge", "see it down", "Runbook", "Silence")
    assert_once_and_in_order(spare, "Acknowledge", "Silence", "delivery 0123456789abcdef")


@pytest.mark.parametrize("visible", VISIBLE)
def test_a_digest_opens_with_its_first_alert_and_lists_the_others(visible):
    incidents = [storms.incident(1, "dns"), storms.incident(2, "mail")]
    members = [storms.member(1, "dns"), storms.member(2, "mail")]
    digest = storms.digest(incidents, members, 0)
    text = VISIBLE[visible](digest)
    assert_once_and_in_order(
        text, "dns is down", "Why", "Since", "Acknowledge all 2", "mail DOWN", "Acknowledge dns"
    )
    assert "dns DOWN" not in text
    assert text.count("192.0.2.9:5432") == 2
    own = render(members[0], storms.state(incidents), storms.settings(0))
    assert layout_of(own).button.url in {link.url for link in layout_of(digest).links}


@pytest.mark.parametrize(
    ("first", "second", "lines"),
    [
        ("down:HTTP 503", "down:HTTP 503", 1),
        ("down:HTTP 503", "down:HTTP 502", 2),
        ("down:HTTP 503", "up:HTTP 200", 2),
        ("degraded:answered in 2.31 s", "degraded:answered in 900 ms", 1),
        ("unknown:no reference answers", "unknown:no reference answers", 2),
    ],
)
def test_peers_that_agree_share_a_line(first, second, lines):
    results = {"a": first.split(":"), "b": second.split(":")}
    seen = tuple(
        Evidence(peer=peer, opinion=Opinion(vote), text=text) for peer, (vote, text) in results.items()
    )
    message = render(made.notification(notice_evidence=seen), made.state(), made.settings())
    assert len(layout_of(message).peers) == lines


@pytest.mark.parametrize(
    ("entry", "address"),
    [
        ("'https://ann:sesame@shop.example:8443/health?x=sesame#y'", "https://shop.example:8443/health"),
        ("'https://shop.example/bot${WORD}/getMe'", "https://shop.example/***/getMe"),
        ("{url: 'wss://shop.example/${WORD}'}", "wss://shop.example/***"),
        ("'https://shop.example/k/${SLASHED}/ping'", "https://shop.example/k/***/***/ping"),
        ("'${BASE}/health'", "https://shop.example/health"),
        ("'${WHOLE}'", "https://shop.example/***"),
        ("https://shop.example/v3/9aa3d95b3bc440fa88ea12eaa4456161", "https://shop.example/v3/***"),
        ("https://shop.example/0f6c1a2e-77aa-4bbb-8ccc-abcdefabcdef/x", "https://shop.example/***/x"),
        ("https://shop.example/hook/qX-v_Tz-Lm_pW-aK_r", "https://shop.example/hook/***"),
        ("https://shop.example/push/aB3dE9xQ1z", "https://shop.example/push/***"),
        ("https://shop.example/cart;jsessionid=sesame", "https://shop.example/cart"),
        (
            "https://shop.example/api/v2/payments-eu-west-1/healthz",
            "https://shop.example/api/v2/payments-eu-west-1/healthz",
        ),
        ("https://shop.example/@here", "https://shop.example/%40here"),
        ("'postgres://ann:${WORD}@db.example/orders'", "db.example:5432"),
        ("'tcp://[2001:db8::1]:25'", "[2001:db8::1]:25"),
    ],
)
def test_the_address_has_no_secret(entry, address, tmp_path):
    path = tmp_path / "watchtower.yaml"
    path.write_text(f"services:\n  shop: {entry}\n")
    base = "https://shop.example"
    environment = {"WORD": "sesame", "SLASHED": "ses%2Bame/open", "BASE": base, "WHOLE": f"{base}/sesame?x=1"}
    assert address_of("shop", load(path, peer=None, environ=environment)) == address


def _largest_digest(letter):
    """Twelve causes with twelve dependents each, and every text at its limit."""
    settings = made.settings()
    target = HttpTarget(url="https://shop.example.com" + "/readiness" * 30)
    shop = replace(settings.services["shop"], title=letter * 120, target=target)
    services = {
        f"s{n}": replace(shop, name=f"s{n}", needs=(Need(names=(f"s{n % 12}",)),) * (n >= 12))
        for n in range(156)
    }
    seen = (Evidence(peer="a", opinion=Opinion.DOWN, text=letter * 300),)
    members = [storms.member(n, name, evidence=seen) for n, name in enumerate(services, 1)]
    state = storms.state([storms.incident(one.incident, one.service) for one in members], members)
    item = made.notification(NoticeKind.DIGEST, incident=0, members=tuple(one.id for one in members))
    return render(item, state, replace(settings, services=services))


@pytest.mark.parametrize("letter", ["x", "&", "\N{FIRE}"])
def test_the_largest_digest_fits_slack_and_keeps_its_id(letter):
    message = _largest_digest(letter)
    payload = slack_payload(message, is_bot=True)
    assert_inert_slack(payload)
    assert len(payload["blocks"][0]["text"]["text"].encode("utf-16-le")) <= 2 * 150
    assert len(json.dumps(payload["blocks"], ensure_ascii=False)) <= 12_000
    assert [block["type"] for block in payload["blocks"]].count("actions") == 1
    assert f"delivery {message.delivery_id} " in slack_bare(message, is_bot=False)["text"]


def test_gmail_does_not_clip_the_largest_digest():
    """It hides what comes after 102 kB."""
    assert len(mail_parts(_largest_digest("x")).html.encode()) < 90_000


@pytest.mark.parametrize("write", [plain, markdown])
def test_with_little_room_the_note_on_a_repeat_stays(write):
    assert STOPPED_NOTE in write(samples.SAMPLES["longest"](), 400)


@pytest.mark.parametrize("visible", ["mail, html", "slack"])
def test_a_post_has_the_name_of_its_page_and_its_text_once(visible):
    message = samples.post("Checkout is slow.", "Checkout is slow.\nWe are on it.")
    text = VISIBLE[visible](message)
    assert_once_and_in_order(
        text, "Example Shop", "Checkout is slow.", "We are on it.", "View the status page"
    )
    assert "watchtower" not in text + message.sender_name


@pytest.mark.parametrize("visible", ["mail, html", "slack"])
def test_the_subject_of_a_template_heads_the_standard_text(visible):
    channel = replace(
        made.settings({"chat": "json://h"}).channels["chat"], template=ChannelTemplate(subject="Wake up")
    )
    message = transport.apply_template(samples.SAMPLES["down"](), channel)
    assert_once_and_in_order(VISIBLE[visible](message), "Wake up", "Checkout is down", "Acknowledge")


@pytest.mark.slow
@pytest.mark.parametrize(("option", "is_html"), [("", True), ("?format=text", False)])
def test_a_mail_api_gets_the_same_html_without_the_logo(option, is_html):
    """Only our own plugins can attach it."""
    url = f"mailgun://alerts@example.com/made-up-key/ops@example.com{option}"
    plugin = channels.build(made.settings({"mail": url}).channels["mail"])
    message = samples.post("Slow", "Slow", page=replace(samples.PAGE, logo=Logo("logo.png", b"image")))
    parts = mail_parts(samples.post("Slow", "Slow"))
    assert fitting.fit(plugin, message).body == (parts.html if is_html else parts.text.strip())


@pytest.mark.parametrize(
    ("kind", "marks"), [("firing", ["<!here>", "<@U012ABCDEF>", "<!subteam^S012ABCDEF>"]), ("resolved", [])]
)
def test_slack_mentions_only_whom_the_file_names(kind, marks, tmp_path):
    path = tmp_path / "watchtower.yaml"
    chat = "{url: 'slack://xoxb-1-2-abc/#ops', mention: {critical: ['@here', U012ABCDEF, S012ABCDEF]}}"
    path.write_text(f"notify:\n  chat: {chat}\nservices:\n  shop: https://shop.example\n")
    seen = (Evidence(peer="a", opinion=Opinion.DOWN, text="<!channel> <@U099999999>"),)
    message = render(
        made.notification(NoticeKind(kind), notice_evidence=seen),
        made.state(),
        load(path, peer=None, environ={}),
    )
    for text in (VISIBLE["slack"](message), slack_bare(message, is_bot=True)["text"]):
        assert re.findall(r"<[!@].*?>", text) == marks


def test_with_little_room_the_first_facts_and_the_ids_stay():
    assert_once_and_in_order(
        plain(samples.SAMPLES["cause_with_dependents"](), 210), "Why", "Since", "delivery"
    )


def test_links_are_arranged_by_their_kind_whatever_their_names() -> None:
    message = render(made.notification(), made.state(), made.settings())
    renamed = replace(message, links=tuple(replace(link, name=link.name[::-1]) for link in message.links))
    layout = layout_of(renamed)
    expected = layout_of(message)
    assert layout.button.url == expected.button.url
    assert [link.url for link in layout.links] == [link.url for link in expected.links]
    assert [link.url for link in layout.spare_links] == [link.url for link in expected.spare_links]
