"""Alertmanager's matchers: their text, what they match, and their place in a file."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.core.builders import settings

from watchtower.config.loader import load
from watchtower.core.revisions import rerouting, sample_alerts
from watchtower.core.rules import matching
from watchtower.core.rules.filters import Filters
from watchtower.core.schema.label_matchers import NoMatcher, make, operator_of, parse, text_of
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError

PARTS = ["a", "b", "ä", ".", ".*", "|", "(", ")", "^", "$", "+", "?", "[ab]", "(?i)", "(?m)", "\\*", "\\b"]


def _load(folder: Path, more: str) -> Settings:
    file = folder / "watchtower.yaml"
    file.write_text(
        "notify: {chat: 'json://a.test', pager: 'json://b.test'}\n"
        "services: {shop: {url: 'https://a.test', labels: {team: web}, formerly: store},"
        " db1: 'https://b.test'}\n" + more
    )
    return load(file, peer=None, environ={})


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("a = b c ", [("a", "=", "b c")]),
        (r'{a=~"x\d,y", b!=,}', [("a", "=~", r"x\d,y"), ("b", "!=", "")]),
        (r'a="\"\n\\\t"', [("a", "=", '"\n\\\\t')]),
        (r'"a b"!~"\xc3\xa4\t", k8s.ns=é', [("a b", "!~", "ä\t"), ("k8s.ns", "=", "é")]),
    ],
)
def test_both_grammars(text: str, meant: list[tuple[str, str, str]]) -> None:
    """The classic one keeps an unknown escape."""
    assert [(one.label, operator_of(one), *one.patterns) for one in parse(text)] == meant


@pytest.mark.parametrize(
    "text", ["a", "=b", 'a="b', "a=b,,c=d", "a=~(", "a=~(?=b)", r'"a"="\d"', r"a=~\pL{999}b"]
)
def test_invalid_matchers(text: str, capfd: pytest.CaptureFixture[str]) -> None:
    """RE2 prints nothing of its own."""
    with pytest.raises(NoMatcher):
        parse(text)
    assert capfd.readouterr().err == ""


@given(st.text(min_size=1), st.text())
def test_printed_and_read_again(label: str, value: str) -> None:
    assert parse(text_of(one := make(label, "!=", value))) == (one,)


@given(st.lists(st.sampled_from(PARTS), max_size=6).map("".join), st.text("abAä*\n", max_size=3))
def test_the_index_misses_nothing(regex: str, value: str) -> None:
    try:
        row = (make("x", "=~", regex),)
    except NoMatcher:
        return
    facts = {"x": value} if value else {}
    assert bool(matching.Index([row]).fitting(facts)) is matching.fits(row, facts)


@pytest.mark.parametrize(
    ("text", "is_fit"),
    [
        ('service=""', True),
        ("source=~.+", False),
        ('severity="critical"', False),
        ("severity=critical", True),
        ("severity=~pag", False),
        ("severity=~(?i)PAGE", True),
        ("long=~(a+)+b", False),
        ('port="up  link"', True),
        ('port="up link"', False),
        ("port=up link", True),
        ("port=up  link", True),
    ],
)
def test_only_globs_see_what_is_added_or_cleaned(text: str, *, is_fit: bool) -> None:
    """So stored silences keep their meaning, and Alertmanager's have theirs."""
    facts = sample_alerts.facts({"severity": "page", "port": "up  link", "long": "a" * 9_999}, settings())
    assert bool(matching.Index([matching.read_text(text)]).fitting(facts)) is is_fit


@pytest.mark.parametrize(
    ("glob", "is_fit"), [("*db*", False), ("*Err*", True), ("*/00db4567*", True), ("*", True)]
)
def test_a_glob_does_not_hit_a_fingerprint_by_chance(glob: str, *, is_fit: bool) -> None:
    """It may still name one."""
    assert (
        matching.fits(matching.read("service", [glob]), {"service": "alert/Errors/00db456789abcdef"})
        is is_fit
    )


@pytest.mark.parametrize(
    ("text", "names"),
    [(r"service=~db\d", ("db1",)), ('team=""', ("db1",)), ('team!=""', ("shop",)), ("team!~w.*", ("db1",))],
)
def test_filters_of_the_status(tmp_path: Path, text: str, names: tuple[str, ...]) -> None:
    """A missing label is an empty one."""
    found = Filters(_load(tmp_path, "")).read((text,))
    assert (found.names, found.hint) == (names, "")


def test_a_silence_follows_a_rename(tmp_path: Path) -> None:
    assert matching.fits(
        matching.after_renames(parse('service="store"'), _load(tmp_path, "")), {"service": "shop"}
    )


def test_a_plan_sees_what_an_expression_reroutes(tmp_path: Path) -> None:
    """It gives an alert as an example."""
    head = "prometheus: {labels: [k8s.ns]}\nroutes:\n- {match: {k8s.ns: x}, notify: chat}\n"
    old, new = (
        _load(tmp_path, head + more) for more in ("", "- {match: ['pod=~api-[0-9]+'], notify: pager}")
    )
    assert rerouting.lines(rerouting.rerouted(old, new)) == (
        "Prometheus alerts with pod=api-1: chat -> pager",
    )


@pytest.mark.parametrize("source", ["[taem=web]", "{taem: web}"])
def test_a_misspelled_label(tmp_path: Path, source: str) -> None:
    """Without `prometheus:`, all labels are known."""
    with pytest.raises(ConfigError, match="did you mean `team`"):
        _load(tmp_path, f"inhibitions: [{{source: {source}, target: [team=web]}}]")
