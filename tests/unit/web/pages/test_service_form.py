"""The form of a service against the real declarations and the real edit of a text."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from support.cli.config_files import load_text
from support.web.world import http_service, settings

from watchtower.config.document import as_content
from watchtower.config.masking import parsed
from watchtower.config.placeholders import unmask
from watchtower.core.revisions.service_keys import still_needed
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


def _form(folder: Path, name: str, sent: dict[str, str]) -> ServiceForm:
    loaded = load_text(folder, FILE, peer=None)
    entry = service_entry(FILE, name, "")
    return ServiceForm(kind_forms(FILE), loaded, name, entry.keys if entry else {}, sent)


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


@pytest.mark.parametrize(
    "typed", [{"labels": "team"}, {"labels": "a=1\na=2"}, {"alert": "chat\n[]"}, {"kind": "tcp"}]
)
def test_what_is_ambiguous_is_refused(tmp_path: Path, typed: dict[str, str]) -> None:
    with pytest.raises(BadBody):
        _saved(tmp_path, "shop", typed)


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


def test_the_default_channels_are_named() -> None:
    assert (
        kind_forms(FILE.replace("interval: 20s", "alert: [chat, pager]"))[0].keys["alert"].default
        == "chat and pager"
    )
