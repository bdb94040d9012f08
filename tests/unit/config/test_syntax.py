"""libyaml reads usual texts, and ruamel the rest. A stored text keeps its meaning, and its secrets masked."""

import re
from pathlib import Path
from unittest.mock import patch

import pytest
import yaml

from watchtower.config.document import as_content, parse
from watchtower.config.placeholders import PLACEHOLDER, mask
from watchtower.config.syntax import ruamel

ROOT = Path(__file__).parents[3]
USUAL = (
    "a: &x\n  b: c\n  d:\ne: *x\n",
    "a: {b: [c, 'd'], e: \"f\\u00e9\", g: http://h:1/?i=j&k:l}\t# k?\n",
    "a:\n- b\n-\n- c: \U0001f600\n  e: |\n    t\n\n    u\n- f",
    '{"a":{"b":[1,2]},\n "c": null}',
    "---\na: b\n  c\n\n  d # e\nf: >\n x\n  y\n",
    "a: [b,\n  c d,\n  {e: , f}]\n",
    "",
)


def content(text):
    tree, problems = parse(text)
    return tree and as_content(tree), [one.summary for one in problems]


def test_usual_texts_and_those_of_the_manual_need_no_ruamel():
    """Otherwise they would be twenty times as slow. They mean the same where PyYAML has no libyaml."""
    pages = (path.read_text() for path in (ROOT / "docs").rglob("*.md"))
    for text in (*USUAL, *(one for page in pages for one in re.findall(r"(?s)```yaml\n(.*?)```", page))):
        with patch.object(yaml, "__with_libyaml__", new=False):
            wanted = content(text)
        with patch.object(ruamel, "events", side_effect=AssertionError(text)):
            assert content(text) == wanted


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("[::1]", ["::1"]),
        ('"\\ud83d\\ude00"', "\U0001f600"),
        ("[&x.y b, *x.y]", ["b", "b"]),
        ("&x:y b", "b"),
        ("\n\t\n  b: c", {"b": "c"}),
        ("|\n  b\n  \t\n  c", "b\n\t\nc\n"),
        ("\n  ? b\n  : c", {"b": "c"}),
        ("[no, 010, 1:30]", ["no", "010", "1:30"]),
        ("!", None),
    ],
)
def test_rare_syntax_has_the_meaning_of_yaml_1_2(written, value):
    assert content(f"a: {written}\n") == ({"a": value}, [])


@pytest.mark.parametrize("odd", ["", "\x85", "\u2028", "\u2029", "\ufeff", "\U0001f600"])
def test_a_secret_is_masked_after_any_character(odd):
    text = f"services:\n  a: {{title: 'b{odd}c', headers: {{X-Key: hunter2}}, url: 'https://shop'}}"
    assert PLACEHOLDER.sub("hunter2", masked := mask(text)) == text
    assert "hunter2" not in masked


@pytest.mark.parametrize(
    ("mistake", "column", "what"),
    [
        ("  c: d: e", 7, "a second `: ` in one value"),
        ("\tc: d", 1, "YAML does not allow tabs in indentation"),
        ("  c: *d", 6, "a value that starts with * is an alias"),
    ],
)
def test_ruamel_explains_what_both_refuse(mistake, column, what):
    [problem] = parse(f"a:\n  b: 'x'\n{mistake}\n")[1]
    assert (problem.line, problem.column, problem.what) == (3, column, what)
