"""The forms of a channel and a status page, and what all forms share, against the real editor."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from support.cli.config_files import load_text
from support.web.world import http_service, settings

from watchtower.config.document import parse
from watchtower.config.placeholders import unmask
from watchtower.core.alerting.routing import by_default
from watchtower.core.model import State
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError
from watchtower.notify import channels
from watchtower.revisions.editor import ConfigEditor
from watchtower.web.api.silences import for_services, silence_from_form
from watchtower.web.pages.channel_form import ChannelForm, reach
from watchtower.web.pages.entry_form import EntryForm
from watchtower.web.pages.service_form import ServiceForm
from watchtower.web.pages.service_picker import picker
from watchtower.web.pages.statuspage_form import StatusPageForm
from watchtower.web.pages.typed_secrets import restored
from watchtower.web.routes import BadBody

FILE = """\
notify:
  chat: {url: 'json://chat.test/hunter1', headers: {X-Key: hunter2}}
routes:
  - match: {service: db}  # ask Jane
    notify: chat
services:
  db: tcp://db.test:1
  shop: {url: 'tcp://shop.test:1', title: Web shop, formerly: store}
  own: {url: 'tcp://own.test:1', alert: chat}
  quiet: {url: 'tcp://quiet.test:1', alert: []}
status_pages:
  public: {title: Public, services: {db: Data, own: Own}, headings: {A: Data, B: [Own]}}
"""
MAIL = {"name": "mail", "kind": "mail", "server": "smtp.test", "user": "ann@gmail.com", "to": "a+b@c.test"}
HOOK = {"name": "new", "url": "https://new.test/"}
TEAMS = (
    "workflows/0a1b/triggers/manual/paths/invoke?api-version=1&sp=%2Ftriggers%2Fmanual%2Frun&sv=1.0&sig=Ab-c"
)


class Browser:
    """Sends forms as a browser would, and keeps the text that results."""

    def __init__(self, folder: Path, text: str = FILE) -> None:
        self._folder, self.text = folder, text
        self.settings = load_text(folder, text, peer=None)

    def _editor(self) -> ConfigEditor:
        rest: Any = SimpleNamespace(
            parse=parse, running_text=AsyncMock(return_value=self.text), settings=self.settings
        )
        return ConfigEditor("a", State, lambda: rest, texts=rest, checks=rest, proposer=rest, send_test=rest)

    def _form(self, sort: type[EntryForm], name: str, sent: dict[str, str]) -> EntryForm:
        editor = self._editor()
        written = asyncio.run(sort.read(editor, name)) or {}
        return sort(asyncio.run(editor.forms(sort.section)), self.settings, name, written, sent)

    def fields(self, sort: type[EntryForm], name: str, sent: dict[str, str]) -> dict[str, str]:
        """What the page has after these fields were sent."""
        form = self._form(sort, name, sent)
        fields = dict(form.shown)
        for one in (one for part in form.sections().values() for one in part):
            fields |= {one.key.name: one.text, f"was-{one.key.name}": one.was}
        assert "hunter" not in repr(fields)
        return fields

    def save(self, sort: type[EntryForm], name: str, typed: dict[str, str] | None) -> Settings:
        """Save these fields, or for None remove the entry."""
        form = self._form(sort, name, self.fields(sort, name, {}) | (typed or {}))
        keys = None if typed is None else form.changes()
        text = unmask(asyncio.run(form.edited(self._editor(), name or form.new_name(), keys)), self.text)
        self.settings, self.text = load_text(self._folder, text, peer=None), text
        return self.settings


@pytest.fixture
def browser(tmp_path: Path) -> Browser:
    """It starts with FILE."""
    return Browser(tmp_path)


@pytest.mark.parametrize(
    ("typed", "name"),
    [("My Blog", "my-blog"), ("Büro", "buro"), ("Straße #1", "strasse-1"), ("日本", "service"),
     ("Shop", "shop-2"), ("Store", "store-2"), ("Cluster", "cluster-2"), ("${HOME}", "home"),
     ("X" * 70, "x" * 56)],
)  # fmt: skip
def test_a_name_is_derived_and_the_title_kept(browser: Browser, typed: str, name: str) -> None:
    assert browser.save(ServiceForm, "", HOOK | {"name": typed}).services[name].title == typed


@pytest.mark.parametrize(
    ("pasted", "schema"),
    [
        (" https://hooks.slack.com/services/T0000/B0000/hunter3 ", "slack"),
        ("https://discord.com/api/webhooks/123456/hunter-3_x?thread_id=5", "discord"),
        ("https://ptb.discord.com/api/v10/webhooks/123456/hunter3", "discord"),
        (f"https://prod-1.westus.logic.azure.com:443/{TEAMS}", "workflows"),
        (
            f"https://a.b.environment.api.powerplatform.com:443/powerautomate/automations/direct/{TEAMS}",
            "workflows",
        ),
        ("https://chat.googleapis.com/v1/spaces/AAAA/messages?key=hunter3&token=ab%3D", "gchat"),
        ("ntfy.sh/hunter3", "ntfys"),
        ("https://ntfy.example.com/hunter3", "ntfys"),
        ("tgram://123456789:hunter3/42", "tgram"),
        ("https://ann:hunter3@hook.test/a?wait=1&token=hunter4", "jsons"),
    ],
)
def test_a_url_is_taken_as_its_provider_shows_it(browser: Browser, pasted: str, schema: str) -> None:
    tested = browser.fields(ChannelForm, "", HOOK | {"url": pasted})
    channel = browser.save(ChannelForm, "", tested).channels["new"]
    channels.validate(channel)
    assert channel.schema == schema


@pytest.mark.parametrize(
    "password", ["hunter@:/#?&;+", " hunter  ü ", "hunter%41%2F%25%", "hunter${HOME}$${", "${HOME}"]
)
def test_a_password_is_literal_and_survives_a_test_and_a_change(browser: Browser, password: str) -> None:
    browser.save(
        ChannelForm, "", browser.fields(ChannelForm, "", MAIL | {"password": password, "port": "465"})
    )
    mail: Any = channels.build(browser.save(ChannelForm, "mail", {"from": "R&D <x@c.test>"}).channels["mail"])
    assert (mail.user, mail.password, mail.secure_mode) == ("ann@gmail.com", password, "ssl")
    assert mail.addressing() == "to a+b@c.test, from R&D <x@c.test>, via smtp.test:465"


@pytest.mark.parametrize("change", [{"server": "other.test"}, {"port": "2525"}, {"encryption": "none"}])
def test_a_kept_password_goes_to_no_other_server(browser: Browser, change: dict[str, str]) -> None:
    tested = browser.fields(
        ChannelForm, "", MAIL | {"user": "hunter3", "password": "hunter3", "from": "x@c.test"}
    )
    with pytest.raises(BadBody, match="again"):
        browser.save(ChannelForm, "", tested | change)
    browser.save(ChannelForm, "", tested)
    for more in ({}, {"password": "new"}):
        with pytest.raises(ConfigError, match="again"):
            browser.save(ChannelForm, "mail", change | more)


@pytest.mark.parametrize(
    "pasted",
    [
        "https://hooks.slack.com/services/hunter3",
        "https://discord.com/channels/1/hunter3",
        "https://a.webhook.office.com/hunter3",
        "http://[hunter3",
        "",
    ],
)
def test_a_url_that_cannot_work_is_refused_without_quoting_it(browser: Browser, pasted: str) -> None:
    with pytest.raises(ConfigError, match=r"^url: (?!.*hunter)"):
        browser.save(ChannelForm, "", HOOK | {"url": pasted})


def test_the_secrets_of_a_webhook_go_to_no_other_url(browser: Browser) -> None:
    was = browser.fields(ChannelForm, "chat", {})
    for name, typed in (
        ("chat", HOOK),
        ("chat", HOOK | {"headers": was["headers"] + "\nA: b"}),
        ("chat", {"url": was["url"].replace("://", "://new.test/"), "headers": ""}),
        ("", HOOK | {"headers": was["headers"]}),
    ):
        with pytest.raises(BadBody):
            browser.save(ChannelForm, name, typed)
    assert (
        browser.save(ChannelForm, "chat", HOOK | {"headers": ""}).channels["chat"].url.reveal()
        == "jsons://new.test/"
    )


def test_the_secrets_of_a_service_are_not_shown_after_a_try(browser: Browser) -> None:
    typed = {"url": "https://ann:hunter3@new.test/?api_key=hunter4", "headers": "X-Key: hunter5\nAccept: a"}
    browser.save(ServiceForm, "", browser.fields(ServiceForm, "", HOOK | typed))
    assert typed["url"] in browser.text
    assert "X-Key: hunter5" in browser.text


@pytest.mark.parametrize(("alerts", "services"), [("none", 0), ("default", 1), ("all", 3)])
def test_a_new_channel_gets_the_chosen_alerts_and_takes_none_away(
    browser: Browser, alerts: str, services: int
) -> None:
    added = browser.save(ChannelForm, "", HOOK | {"alerts": alerts})
    assert [reach(name, added, 0.0).this for name in ("chat", "new")] == [3, services]
    assert reach("chat", browser.save(ChannelForm, "new", None), 0.0).this == 3
    assert "  - match: {service: db}  # ask Jane\n" in browser.text


@pytest.mark.parametrize(
    ("kind", "key", "typed"),
    [
        ("http", "body", '{\n  "pin": "hunter3"\n}\n'),
        ("http", "headers", "X-Session: hunter3\nX-Other: hunter4"),
        ("http", "proxy", "http://ann:hunter3@proxy.test"),
        ("http", "auth.basic.user", "hunter3"),
        ("http", "auth.oauth2.client_secret", "hunter3"),
        ("http", "url", "https://hunter3hunter3hunter3@a.test/?code=hunter4hunter4hunter4"),
        ("tcp", "send", "AUTH hunter3"),
        ("udp", "send", "AUTH hunter3"),
        ("mqtt", "url", "mqtt://ann:hunter3@a.test"),
        ("redis", "password", "hunter3"),
        ("redis", "sentinel_password", "hunter3"),
        ("amqp", "management", "https://ann:hunter3@a.test"),
        ("postgres", "query", "select dblink('password=hunter3')"),
        ("exec", "exec", "/bin/check\n-p\nhunter3\nhunter4"),
        ("exec", "env", "DSN=hunter3"),
        ("http", "name", "https://hook.test/hunter3"),
    ],
)
def test_a_typed_secret_is_hidden_and_comes_back(browser: Browser, kind: str, key: str, typed: str) -> None:
    shown = browser.fields(ServiceForm, "", {"kind": kind, key: typed})
    assert restored(shown, browser.settings)[key] == typed


def test_hidden_arguments_do_not_shift(browser: Browser) -> None:
    shown = browser.fields(ServiceForm, "", {"name": "a", "kind": "exec", "exec": "/bin/check\n-v\nhunter3"})
    with pytest.raises(BadBody, match="again"):
        browser.save(ServiceForm, "", shown | {"exec": shown["exec"].rpartition("\n")[0]})


def test_a_dead_mans_switch_neither_shares_nor_inherits_alerts(tmp_path: Path) -> None:
    text = """\
notify: {chat: 'json://a.test', ping: 'json://b.test', beat: 'ntfy://c.test/a', ann: 'json://d.test'}
prometheus: {}
routes: [{match: {alertname: Watchdog}, notify: [ping, beat]}]
services: {db: 'tcp://db.test:1'}
"""
    removed = Browser(tmp_path, text).save(ChannelForm, "chat", None)
    assert (by_default(removed), removed.is_switch("ping")) == (("ann",), True)
    added = Browser(tmp_path, text).save(ChannelForm, "", HOOK | {"alerts": "all"})
    assert added.routes[0].notify == ("ping", "beat")


def test_a_channel_keeps_the_alerts_that_no_other_gets_and_its_other_keys(tmp_path: Path) -> None:
    text = FILE.replace("routes:", "  ann: {url: 'json://a.test', rate: {hour: 7}}\nroutes:")
    browser = Browser(tmp_path, text + "defaults: {alert: ann}\n")
    saved = browser.save(ChannelForm, "ann", HOOK | {"alerts": "none"})
    assert (by_default(saved), saved.channels["ann"].rate.hour) == (("ann",), 7)
    assert by_default(browser.save(ChannelForm, "ann", None)) == ("chat",)


@pytest.mark.parametrize("typed", [None, {"notify": ""}, {"notify": "news\nchat"}])
def test_a_status_page_does_not_divert_alerts(tmp_path: Path, typed: dict[str, str] | None) -> None:
    text = """\
notify: {news: 'json://a.test', chat: 'json://b.test'}
services: {db: 'tcp://db.test:1'}
status_pages: {public: {title: Public, services: {db: Data}, notify: news}}
"""
    with pytest.raises(BadBody, match="alerts"):
        Browser(tmp_path, text).save(StatusPageForm, "public", typed)


def test_a_channel_mentions_a_rotation(tmp_path: Path) -> None:
    rotation = "rotations: {duty: {people: [chat], every: 'day 09:00', start: 2026-01-01}}\n"
    browser = Browser(tmp_path, FILE + rotation)
    browser.save(ChannelForm, "chat", {"mention.critical": "duty\n@here", "slack_id": "U012ABCDEF"})
    assert browser.fields(ChannelForm, "chat", {})["mention.critical"] == "duty\n@here"
    chat = browser.save(ChannelForm, "chat", {"mention.info": "@duty"}).channels["chat"]
    assert ([one.who for one in chat.mention], chat.slack_id) == (["duty", "here", "duty"], "U012ABCDEF")
    with pytest.raises(ConfigError, match="no such rotation"):
        browser.save(ChannelForm, "chat", {"mention.info": "ann"})


def test_a_pager_passes_acknowledgements_on(browser: Browser) -> None:
    typed = {"url": "pagerduty://key@token", "headers": "", "acknowledge": "true"}
    assert browser.save(ChannelForm, "chat", typed).acknowledges("chat")
    as_mail = MAIL | {"name": "chat", "password": "hunter3"}
    assert not browser.save(ChannelForm, "chat", as_mail).acknowledges("chat")


def test_the_only_channel_of_a_route_stays(browser: Browser) -> None:
    with pytest.raises(ConfigError, match="no such channel"):
        browser.save(ChannelForm, "chat", None)


def test_ticks_keep_the_changes_of_others_and_the_headings(browser: Browser) -> None:
    stale = browser.fields(StatusPageForm, "public", {})
    browser.save(StatusPageForm, "public", {"services": "db\nown\nshop"})
    page = browser.save(
        StatusPageForm, "public", stale | {"services": "db", "row-db": "Orders"}
    ).status_pages["public"]
    assert page.services == (("db", "Orders"), ("shop", "Web shop"))
    assert page.headings == (("A", ("Orders",)),)
    assert browser.save(StatusPageForm, "public", None).status_pages == {}


@pytest.mark.parametrize(
    "origin", ["*", "a.test", "https://a.test/x", "https://a.test; script-src *", "http://[::1]"]
)
def test_only_an_origin_may_embed(browser: Browser, origin: str) -> None:
    with pytest.raises(ConfigError, match="embed_origins"):
        browser.save(StatusPageForm, "public", {"embed_origins": origin})


def test_any_of_many_services_can_be_picked() -> None:
    many = settings(*(http_service(f"s{at}") for at in range(5_000)))
    assert (len(picker(many, ["s4999"], "").titles), picker(many, [], "").more) == (51, 4_950)
    assert list(picker(many, ["s1"], "S4321").titles) == ["s4321", "s1"]
    assert len(picker(many, ["s1"], "", tick_up_to=2_000).ticked) == 2_000


def test_every_twenty_ticks_are_one_silence() -> None:
    body = silence_from_form({"matchers": "team=x"})
    _, second = for_services(body, [f"s{at}" for at in range(22)])
    assert second.matchers == ["service=s20,s21", "team=x"]
    with pytest.raises(BadBody, match="at most 200"):
        for_services(body, ["a"] * 201)
