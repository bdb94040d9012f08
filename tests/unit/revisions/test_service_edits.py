"""Edits of one service leave the rest of the text alone."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.config.document import as_content
from watchtower.config.masking import parsed
from watchtower.config.placeholders import mask, unmask
from watchtower.core.revisions.editing import ServiceEntry, ServiceKeys
from watchtower.core.settings import SERVICES_MAX
from watchtower.errors import ConfigError
from watchtower.revisions.service_edits import service_entry, with_services

PAUSE: ServiceKeys = {"enabled": "false"}
NEW: ServiceKeys = {"url": "tcp://h:1"}
CASES: list[tuple[str, ServiceKeys | None, str]] = [
    ("", NEW, "\n  a: tcp://h:1"),
    (" {}  # none", NEW, "  # none\n  a: tcp://h:1"),
    ("  # none", NEW, "  # none\n  a: tcp://h:1"),
    (
        "\n    b: u  # é",
        NEW | {"title": "A"},
        "\n    b: u  # é\n    a:\n      url: tcp://h:1\n      title: A",
    ),
    ("\n  b:\n    body: |\n      x\n", NEW, "\n  b:\n    body: |\n      x\n  a: tcp://h:1\n"),
    (" Null", NEW, "\n  a: tcp://h:1"),
    ("\n  a:\n    warn: >- # why\n      x # y", {"warn": ["z"]}, "\n  a:\n    # why\n    warn: [z]"),
    (" {b: u}", NEW, " {b: u, a: tcp://h:1}"),
    (" {b: u,}", NEW, " {b: u, a: tcp://h:1,}"),
    ("\n  a: u  # why", NEW, "\n  a: tcp://h:1  # why"),
    ("\n  a: ${U}  # why", PAUSE, "\n  a: {url: '${U}', enabled: false}  # why"),
    (
        "\n  a:\n    url: u  # why\n  # b\n  b: u",
        PAUSE,
        "\n  a:\n    url: u  # why\n    enabled: false\n  # b\n  b: u",
    ),
    ("\n  a: {url: u, enabled: false}  # why", {"enabled": ""}, "\n  a: {url: u}  # why"),
    ("\n  a: {url: u, title: t}", {"title": "", "group": "g"}, "\n  a: {url: u, group: g}"),
    ("\n  a:\n    warn:\n    - x  # why\n    - y", {"warn": ["z"]}, "\n  a:\n    # why\n    warn: [z]"),
    ("\n  # all\n  a:\n    url: u\n  # b\n  b: u", None, "\n  # all\n  # b\n  b: u"),
    (" {a: u, b: v}", None, " {b: v}"),
    ("\n  a: u", None, ""),
    ("\n  b: &x {url: u}\n  a: *x", PAUSE, "\n  b: &x {url: u}\n  a: {url: u, enabled: false}"),
    ("\n  a: &x {url: u}\n  b: *x", PAUSE, "\n  a: &x {url: u, enabled: false}\n  b: {url: u}"),
    ("\n  a: {url: &x u}\n  b: *x", PAUSE, "\n  a: {url: &x u, enabled: false}\n  b: *x"),
    ("\n  a: {url: &x u}\n  b: *x", None, "\n  b: u"),
]


def _entry(text: str, secret: str = "") -> ServiceEntry:
    entry = service_entry(text, "a", secret)
    assert entry
    return entry


def _file(services: str) -> str:
    return f"# ours\nservices:{services}\n\n# web\nhttp:   {{ listen: ':1' }}\n"


@pytest.mark.parametrize(("before", "keys", "after"), CASES)
def test_only_the_service_changes(before: str, keys: ServiceKeys | None, after: str) -> None:
    assert with_services(_file(before), {"a": keys}) == _file(after)


@pytest.mark.parametrize("text", ["# empty", "http: {}"])
def test_the_section_is_added_if_there_is_none(text: str) -> None:
    assert with_services(text, {"a": NEW}) == f"{text}\nservices:\n  a: tcp://h:1\n"


@given(st.sampled_from(CASES), st.text(min_size=1) | st.text("a:#-,[{'\" \n😀", min_size=1))
def test_what_is_typed_stays_one_value(case: tuple[str, object, str], typed: str) -> None:
    """No input becomes YAML syntax."""
    text = with_services(_file(case[0]), {"a": {"title": typed, "warn": [typed]}})
    assert as_content(parsed(text))["services"]["a"]["title"] == typed
    masked = as_content(parsed(mask(text)))["services"]["a"]["warn"]
    assert as_content(parsed(text))["services"]["a"]["warn"] == [typed]
    assert _entry(text).keys["warn"] == masked


@pytest.mark.parametrize(
    "entry",
    ["'https://u:hunter2@h/?k=hunter2'", "{exec: [/bin/true, hunter2]}", "{url: 'tcp://h:1', title: *s}"],
)
def test_the_keys_are_masked_as_in_the_whole_text(entry: str) -> None:
    """So their placeholders can be put back. A value is secret if any of its aliases is."""
    text = f"cluster: {{secret: &s hunter2}}\nservices:\n  a: {entry}\n"
    keys = _entry(text).keys
    assert "hunter2" not in str(keys)
    masked = as_content(parsed(mask(text)))["services"]["a"]
    assert keys in (masked, {"url": masked})


def test_a_secret_is_not_written_out_at_a_public_key() -> None:
    """The alias is masked only as long as its anchor stands at a secret key."""
    text = "services:\n  a: {url: 'http://h', headers: {X: &k hunter2}}\n  b: {url: 'http://h', title: *k}\n"
    with pytest.raises(ConfigError, match="would be visible"):
        unmask(with_services(text, {"a": None}), text)
    text = text.replace("title: *k", "headers: {X: *k}")
    assert "{X: hunter2}" in unmask(with_services(text, {"a": None}), text)


def test_the_etag_follows_the_keys_of_the_service_alone() -> None:
    text = "services:\n  a: {url: 'redis://h', password: one}\n"
    same = "services:\n  b: u\n  a:\n    password: 'one'  # why\n    url: redis://h\n"
    assert _entry(text).etag == _entry(same).etag
    assert _entry(text).etag != _entry(text.replace("one", "two")).etag
    assert _entry(text).etag != _entry(text, "of another cluster").etag


@pytest.mark.slow
def test_one_service_too_many_is_refused_with_the_limit() -> None:
    text = "services:\n" + "".join(f"  s{number}: u\n" for number in range(SERVICES_MAX - 1))
    full = with_services(text, {"last": NEW})
    with pytest.raises(ConfigError, match="limit of 25,000 services"):
        with_services(full, {"extra": NEW})
