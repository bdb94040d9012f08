"""The form of a service against the real declarations and the real edit of a text."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Any

import pytest
from support.cli.config_files import load_text
from support.web.world import http_service, settings

from watchtower.config.document import as_content
from watchtower.config.masking import parsed
from watchtower.config.placeholders import unmask
from watchtower.core.probing.conditions import judge
from watchtower.core.revisions.service_keys import removal_refusal, still_needed
from watchtower.probes import kinds
from watchtower.revisions.service_edits import dependents, service_entry, with_services
from watchtower.revisions.service_forms import kind_forms
from watchtower.web.pages.entry_form import Field, sent_texts
from watchtower.web.pages.service_form import ServiceForm
from watchtower.web.routes import BadBody

FILE = """\
http: {ping_key: ping-key-0123456789}
notify: {chat: 'json://chat.test', pager: 'json://pager.test'}
defaults: {interval: 20s}
services:
  db: tcp://db.test:1
  job: {heartbeat: 1d, grace: 1h, needed_by: db}
  www: dns:www.test
  api: https://api.test/health?page=hunter4&format=json
  blog: {url: 'https://blog.test', expect: [body contains Welcome]}
  wiki: {url: 'https://wiki.test', expect: [status == 401, body contains Denied]}
  shop:
    url: https://shop.test
    method: post
    body: "hunter1\\n  two\\n"
    headers: {X-Key: hunter2}
    auth: {basic: {user: ann, password: hunter3}}
    needs: [{service: db, degraded: slow}, job]
    labels: {team: 'a=b: c'}
    alert: []
    owner: ann
  login: {url: 'tcp://login.test:1', needs: db, alert: [pager, chat], enabled: false, labels: {a: ' b'}}
"""
BEFORE = as_content(parsed(FILE))["services"]


_kind_forms = functools.cache(kind_forms)


def _form(folder: Path, name: str, sent: dict[str, str]) -> ServiceForm:
    loaded = load_text(folder, FILE, peer=None)
    entry = service_entry(FILE, name, "")
    return ServiceForm(_kind_forms(FILE), loaded, name, entry.keys if entry else {}, sent)


def _fields(form: ServiceForm) -> dict[str, Field]:
    return {field.key.name: field for fields in form.sections().values() for field in fields}


def _saved(folder: Path, name: str, typed: dict[str, str]) -> Any:
    """The entry after the whole form was sent. `{}` in a typed text stands for what the field had."""
    fields = _fields(_form(folder, name, {"kind": typed.get("kind", "")}))
    assert "hunter" not in repr(fields)
    sent = {prefix + key: one.text for key, one in fields.items() for prefix in ("", "was-")}
    sent |= {key: text.replace("{}", sent.get(key, "")) for key, text in typed.items()}
    sent = sent_texts((key, text.replace("\n", "\r\n")) for key, text in sent.items())
    text = unmask(with_services(FILE, {name: _form(folder, name, sent).changes()}), FILE)
    load_text(folder, text, peer=None)
    return as_content(parsed(text))["services"][name]


@pytest.mark.parametrize("name", BEFORE)
def test_an_untouched_form_changes_nothing(tmp_path: Path, name: str) -> None:
    assert _saved(tmp_path, name, {}) == BEFORE[name]


@pytest.mark.parametrize(
    ("typed", "changed"),
    [
        ({"headers": "{}\nAccept: a=b"}, {"headers": {"X-Key": "hunter2", "Accept": "a=b"}}),
        ({"auth.basic.user": "bob"}, {"auth": {"basic": {"user": "bob", "password": "hunter3"}}}),
        ({"auth.basic.user": "", "auth.basic.password": "", "auth.bearer": "t"}, {"auth": {"bearer": "t"}}),
        ({"needs": ""}, {"needs": [{"service": "db", "degraded": "slow"}]}),
        ({"more-needs": "www, job"}, {"needs": [{"service": "db", "degraded": "slow"}, "job", "www"]}),
        ({"labels": "{}\ntier = 1"}, {"labels": {"team": "a=b: c", "tier": "1"}}),
        ({"body": "a\n  b\n"}, {"body": "a\n  b\n"}),
        ({"alert": "chat\npager"}, {"alert": ["chat", "pager"]}),
        ({"alert": "", "labels": ""}, {"alert": None, "labels": None}),
        (
            {"kind": "heartbeat", "heartbeat": "1h"},
            {"heartbeat": "1h"} | dict.fromkeys(("url", "method", "body", "headers", "auth")),
        ),
    ],
)
def test_an_edit_keeps_the_rest(tmp_path: Path, typed: dict[str, str], changed: dict[str, Any]) -> None:
    wanted = {key: one for key, one in (BEFORE["shop"] | changed).items() if one is not None}
    assert _saved(tmp_path, "shop", typed) == wanted


def test_a_token_file_and_the_options_of_oauth2(tmp_path: Path) -> None:
    def saved(keys: dict[str, str]) -> Any:
        return _saved(tmp_path, "shop", {"auth.basic.user": "", "auth.basic.password": "", **keys})["auth"]

    assert saved({"auth.bearer_file": "/run/token"}) == {"bearer_file": "/run/token"}
    client = {"token_url": "https://sso.test/", "client_id": "a", "client_secret": "b", "audience": "c"}
    client |= {"resource": "urn:d", "auth_method": "client_secret_post"}
    assert saved({f"auth.oauth2.{key}": text for key, text in client.items()}) == {"oauth2": client}


def test_nobody_is_a_choice(tmp_path: Path) -> None:
    """It differs from no choice, which leaves it to the routes."""
    assert _saved(tmp_path, "login", {"alert": "[]"})["alert"] == []


@pytest.mark.parametrize("typed", [{"labels": "team"}, {"labels": "a=1\na=2"}, {"alert": "chat\n[]"}])
def test_what_is_ambiguous_is_refused(tmp_path: Path, typed: dict[str, str]) -> None:
    with pytest.raises(BadBody):
        _saved(tmp_path, "shop", typed)


@pytest.mark.parametrize(
    ("kind", "typed", "wanted"),
    [
        ("http", " Shop.Example.com ", "https://shop.example.com"),
        ("http", "shop.example.com:80/Cart?a=1", "http://shop.example.com:80/Cart?a=1"),
        ("http", "HTTPS://shop.example.com/Cart", "HTTPS://shop.example.com/Cart"),
        ("http", "ann:secret@shop.example.com", "https://ann:secret@shop.example.com"),
        ("http", "2001:db8::", "https://[2001:db8::]"),
        ("http", "redis:8443", "https://redis:8443"),
        ("http", "tcp://db.test:1", "tcp://db.test:1"),
        ("http", "dns:www.test", "dns:www.test"),
        ("tcp", "db.example.com:5432", "tcp://db.example.com:5432"),
        ("tcp", "[::1]:22", "tcp://[::1]:22"),
        ("tcp", "HTTPS://shop.example.com/cart?a=1#b", "tcp://shop.example.com:443"),
        ("tcp", "postgres://ann:secret@db/orders", "tcp://db:5432"),
        ("tls", "https://shop.example.com/cart", "tls://shop.example.com"),
        ("tls", "http://shop.example.com", "tls://shop.example.com"),
        ("tls", "imaps://mail.example.com", "tls://mail.example.com:993"),
        ("tls", "münchen.example:8443", "tls://münchen.example:8443"),
        ("udp", "NTP.example.com:123", "udp://ntp.example.com:123"),
        ("udp", "https://shop.example.com:8443/cart", "udp://shop.example.com:8443"),
        ("mqtt", "mq.example.com", "mqtt://mq.example.com"),
        ("mqtt", "mq.example.com:8883", "mqtts://mq.example.com:8883"),
        ("mqtt", "mqtts://probe:pw@mq.example.com", "mqtts://probe:pw@mq.example.com"),
        ("mqtt", "mqtt://probe:pw@a.test,b.test:1884", "mqtt://probe:pw@a.test,b.test:1884"),
        ("mqtt", "probe:pw@mq.example.com", "mqtt://probe:pw@mq.example.com"),
        ("mqtt", "https://ann:pw@mq.example.com/admin", "mqtt://mq.example.com"),
        ("icmp", "192.0.2.1", "icmp://192.0.2.1"),
        ("icmp", "2001:DB8::1", "icmp://[2001:db8::1]"),
        ("icmp", "https://shop.example.com:8443/cart", "icmp://shop.example.com"),
        ("ssh", "root@host.test", "ssh://host.test"),
        ("ssh", "https://host.test:8443/", "ssh://host.test"),
        ("smtp", "mail.test:465", "smtps://mail.test:465"),
        ("ws", "http://shop.test:81/live", "ws://shop.test:81/live"),
        ("grpc", "api.test", "grpcs://api.test"),
        ("grpc", "api.test:50051", "grpc://api.test:50051"),
        ("postgres", "ann:secret@db/orders", "postgres://ann:secret@db/orders"),
        ("redis", "https://ann:secret@cache.test/x", "redis://cache.test"),
        ("dns", "https://Shop.example.com:8443/cart", "shop.example.com"),
        ("dns", "_dmarc.example.com.", "_dmarc.example.com."),
        ("dns", "0/25.2.0.192.in-addr.arpa", "0/25.2.0.192.in-addr.arpa"),
        ("domain", "https://example.com/", "example.com"),
        ("heartbeat", "3600", "3600s"),
    ],
)
def test_the_kind_completes_what_is_typed(tmp_path: Path, kind: str, typed: str, wanted: str) -> None:
    selector = _form(tmp_path, "", {"kind": kind}).kind.selector
    form = _form(tmp_path, "", {"kind": kind, "name": "new", selector: typed})
    assert form.changes() == {selector: wanted}
    assert "secret" not in form.shown[selector]
    required = {"send": "x"} if kind == "udp" else {}
    load_text(tmp_path, with_services(FILE, {"new": form.changes() | required}), peer=None)


@pytest.mark.parametrize("typed", ["my router", "192.0.2.300", "a:b:c", "https://"])
def test_the_advice_is_for_the_chosen_kind(tmp_path: Path, typed: str) -> None:
    with pytest.raises(BadBody, match=r"^url: .* write it like icmp://host$"):
        _form(tmp_path, "", {"kind": "icmp", "url": typed}).changes()


def test_another_kind_takes_the_host_and_leaves_the_rest(tmp_path: Path) -> None:
    assert _saved(tmp_path, "api", {"kind": "tls"}) == "tls://api.test"
    assert _saved(tmp_path, "blog", {"kind": "tcp"}) == {"url": "tcp://blog.test:443"}
    assert _saved(tmp_path, "www", {"url": "other.test"}) == "dns:other.test"


@pytest.mark.parametrize(
    ("name", "sent", "wanted"),
    [
        ("", {"kind": "http", "url": "https://ann:hunter2@Shop.test:81/a?b", "pick": "dns"}, "shop.test"),
        ("", {"kind": "dns", "dns": "shop.test", "pick": "tls"}, "shop.test"),
        ("", {"kind": "dns", "dns": "shop.test", "pick": "domain"}, "shop.test"),
        ("", {"kind": "http", "url": "https://shop.test/a", "pick": "tcp"}, "https://shop.test/a"),
        ("", {"kind": "http", "url": "shop.test", "pick": "heartbeat"}, ""),
        ("", {"kind": "http", "url": "__secret_0123456789ab__", "pick": "dns"}, ""),
        ("blog", {"kind": "dns", "dns": "other.test", "pick": "http"}, "https://blog.test"),
    ],
)
def test_the_host_follows_to_another_kind(
    tmp_path: Path, name: str, sent: dict[str, str], wanted: str
) -> None:
    form = _form(tmp_path, name, sent)
    assert _fields(form)[form.kind.selector].text == wanted


def test_a_number_is_seconds(tmp_path: Path) -> None:
    saved = _saved(
        tmp_path, "db", {"interval": " 90 ", "timeout": "2.5", "confirm.recheck": "1", "title": "7"}
    )
    wanted = {"interval": "90s", "timeout": "2.5s", "confirm": {"recheck": "1s"}, "title": "7"}
    assert saved == {"url": BEFORE["db"], **wanted}


def test_a_hidden_query_survives_an_edit(tmp_path: Path) -> None:
    url = _fields(_form(tmp_path, "api", {}))["url"].text.replace("https://api.test/health", "api.test/ready")
    saved = _saved(tmp_path, "api", {"url": url + "&v=2", "interval": "30"})
    assert saved["url"] == "https://api.test/ready?page=hunter4&format=json&v=2"


@pytest.mark.parametrize(
    "text",
    [
        "Add to cart",
        "say \"hi\" or 'bye' and status == 200",
        "C:\\temp\\",
        "${HOME} $${x} ${",
        "Grüße, 世界: #1",
        'help+shop@example.com ("${x}") \\x40',
        '<a href="https://shop.test/?page=1#top">',
        "https://ann@shop.test/?a",
    ],
)
def test_page_contains_takes_any_text_and_reads_it_back(tmp_path: Path, text: str) -> None:
    file = with_services(FILE, {"api": _form(tmp_path, "api", {"contains": text}).changes()})
    loaded, entry = load_text(tmp_path, file, peer=None), service_entry(file, "api", "")
    assert entry

    def holds(body: str) -> bool:
        return not any(judge(one, {"body": body}) for one in loaded.services["api"].expect)

    assert (holds(f"<p>{text}</p>"), holds(text[1:])) == (True, False)
    fields = _fields(ServiceForm(kind_forms(file), loaded, "api", entry.keys, {}))
    assert (fields["contains"].text, fields["expect"].text) == (text, "")


@pytest.mark.parametrize(
    ("typed", "wanted"),
    [
        ({"contains": ""}, None),
        ({"contains": "Hello"}, ['body contains "Hello"']),
        ({"expect": "time < 2s"}, ["time < 2s", 'body contains "Welcome"']),
        ({"expect": "status == 401"}, ["status == 401", 'body contains "Welcome"']),
    ],
)
def test_page_contains_is_changed_and_cleared(tmp_path: Path, typed: dict[str, str], wanted: Any) -> None:
    assert _saved(tmp_path, "blog", typed).get("expect") == wanted


def test_other_conditions_stay_beside_page_contains(tmp_path: Path) -> None:
    fields = _fields(_form(tmp_path, "wiki", {}))
    assert (fields["contains"].text, fields["expect"].text) == ("Denied", "status == 401")
    posted_by_script = _form(tmp_path, "blog", {"expect": "status == 200"})
    assert posted_by_script.changes() == {"expect": ["status == 200"]}


def test_the_fields_are_those_of_the_kind(tmp_path: Path) -> None:
    job, login = _form(tmp_path, "job", {}), _fields(_form(tmp_path, "login", {}))
    assert [one.key.name for one in job.sections()["probe"]] == ["heartbeat", "grace", "tz"]
    assert list(job.kinds) == list(kinds.REGISTRY)
    assert (login["send"].widget, login["labels"].widget) == ("line", "locked")
    assert login["interval"].key.default == "20s"


def test_the_choice_among_many_services_is_bounded() -> None:
    many = settings(*(http_service(f"s{at}") for at in range(10_000)))
    needs = _fields(ServiceForm(kind_forms(FILE), many, "", {}, {"needs": "s9999"}))["needs"]
    assert (len(needs.choices), needs.choices[-1], len(needs.others)) == (25, "s9999", 1_000)


def test_a_refused_removal_names_who_needs_it() -> None:
    """A paused service counts. One that is named in its own `needed_by` does not."""
    assert still_needed(dependents(FILE, "db")).startswith("shop and login need it.")
    assert still_needed(dependents(FILE, "job")).startswith("shop needs it.")


@pytest.mark.parametrize(
    ("match", "more", "is_refused"),
    [
        ("{service: [a, b]}", "", True),
        ("{service: '!a'}", "", True),
        ("{service: 'a*'}", "", False),
        ("{service: b}", "", False),
        ("{service: a}", "prometheus: {labels: [service]}", False),
    ],
)
def test_a_refused_removal_names_maintenance(
    tmp_path: Path, match: str, more: str, *, is_refused: bool
) -> None:
    services = "services: {a: 'tcp://a.test:1', b: 'tcp://b.test:1'}"
    text = f"{services}\nmaintenance: [{{match: {match}, cron: 0 2 * * *, for: 1h}}]\n{more}\n"
    assert ("maintenance" in removal_refusal("a", (), load_text(tmp_path, text))) == is_refused


def test_the_default_channels_are_named() -> None:
    assert (
        kind_forms(FILE.replace("interval: 20s", "alert: [chat, pager]"))[0].keys["alert"].default
        == "chat and pager"
    )
