"""What every plugin is given: no backslash that its provider would show, whole links, and inert text."""

from __future__ import annotations

import pytest
from markdown_it import MarkdownIt
from support.notify.every_plugin import channel, is_usable, plugins, usable_url
from support.notify.injection import HOSTILE, OURS, hostile_message
from support.notify.samples import SAMPLES

from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.recorder import Exchange, Rehearsal
from watchtower.notify.formats.fitting import fit, simpler_fit
from watchtower.notify.providers.catalog import Markup, provider_of
from watchtower.notify.providers.plugin import Plugin
from watchtower.notify.providers.webhook import Webhook

GOALERT = "goalerts://goalert.example.com/01234567-0123-0123-0123-0123456789ab"
ZULIP = f"zulip://alerts-bot@example/{'a1' * 16}/ops"
TRICKS = {
    "zulip": "@**all** @_**Jane Doe** @*ops* #**general** <time:2020-01-01> $$x$$ /poll :smile: @",
    "without scheme": "[a](//evil.example) ![b c](evil.example) [d]\\(x) &#64;all \\",
    "definition": "[b c]: //evil.example",
}


def given(url, message, *, is_refused=False):
    """The title and the body that reach the plugin's `send`, after apprise's conversions."""
    plugin, calls = channels.build(channel(url)), []
    plugin.send = lambda **arguments: calls.append(arguments)
    what = fit(plugin, message)
    if is_refused:
        what = simpler_fit(plugin, message, Exchange(status=400), what) or what
    transport._notify(plugin, transport.NotifyType.FAILURE, what, Rehearsal())
    (call,) = calls
    return call["title"], call["body"]


def tokens(markdown):
    """What a CommonMark parser finds within the blocks."""
    return [
        one for block in MarkdownIt().enable("strikethrough").parse(markdown) for one in block.children or ()
    ]


@pytest.mark.slow
def test_only_chats_that_document_escapes_get_backslashes():
    message, escaped = SAMPLES["down"](), []
    for url in filter(None, (*map(usable_url, plugins()), ZULIP)):
        plugin = channels.build(channel(url))
        if isinstance(plugin, Plugin | Webhook) or provider_of(plugin).markup in (
            Markup.MARKDOWN,
            Markup.TEAMS,
        ):
            continue
        for written in filter(is_usable, (url, f"{url}?format=markdown")):
            texts = (*given(written, message), *given(written, message, is_refused=True))
            escaped += [written] if "\\" in "".join(texts) else []
    assert escaped == []


@pytest.mark.parametrize("url", [GOALERT, ZULIP, "gotify://chat.example.com/abcdefghijklmno?format=markdown"])
def test_links_stay_whole_and_the_subject_is_said_once(url):
    message = SAMPLES["down"]()
    title, body = given(url, message)
    assert {one.attrs["href"] for one in tokens(body) if one.type == "link_open"} == {
        one.url for one in message.links
    }
    assert f"{title}{body}".count(message.subject) == 1
    assert "\\" not in body


@pytest.mark.parametrize("is_refused", [False, True])
@pytest.mark.parametrize("name", [*HOSTILE, *TRICKS])
def test_hostile_text_is_no_markup(name, is_refused):
    found = tokens(given(ZULIP, hostile_message((HOSTILE | TRICKS)[name][:2000]), is_refused=is_refused)[1])
    kinds = {one.type.removesuffix("_open").removesuffix("_close") for one in found}
    assert kinds <= {"text", "code_inline", "softbreak", "strong", "link"}
    assert all(OURS.match(one.attrs["href"]) for one in found if one.type == "link_open")
    for text in (one.content for one in found if one.type == "text"):
        assert not {"*", "\\"} & set(text)
        assert not text.endswith("@")


def test_teams_gets_no_escapes_for_marks_that_its_cards_do_not_have():
    body = given("workflows://host:443/workflow1a/signature123/", hostile_message("#7: time < 3 | a:b:c *"))[
        1
    ]
    assert r"time < 3 | a:b:c \*" in body


def test_webex_gets_text_if_its_url_asks_for_that():
    assert "\\" not in given(f"webex://{'a' * 80}?format=text", SAMPLES["down"]())[1]
