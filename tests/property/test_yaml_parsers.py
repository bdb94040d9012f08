"""With libyaml, a text gives the tree, the positions and the errors that it gives with ruamel alone."""

import json
import re
from pathlib import Path
from unittest.mock import patch

import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from watchtower.config.document import parse
from watchtower.config.syntax import ruamel

ROOT = Path(__file__).parents[2]
USUAL = (
    "a: &x\n  b: c\n  d:\ne: *x\n",
    "a: &x {b: c}\nd: {<<: [*x, {e: f}], g: !h i}\n",
    "a: {b: [c, 'd'], e: \"f\\u00e9\", g: http://h:1/?i=j}\t# k?\n",
    "a:\n- b\n-\n- c: \U0001f600\n  e: |\n    t\n\n    u\n- f",
    '{"a":{"b":[1,2]},\n "c": null}',
    "---\na: b\n  c\n\n  d # e\nf: >\n x\n  y\n",
    "a: [b,\n  c d,\n  {e: , f}]\n",
    "http: {}  # c\n\t\nservices:\n \t\n  a: :1 b\n\t \n  b: [c,\n\t\n   d]\n",
    "",
)
PIECES = (
    *"ab:,-?[]{}#&*!|>'\"%@\\~ \t\n\r\x85\xa0\ufeff\x01",
    *("\n  ", "\n \t", ": ", "- ", "? ", " #c", "&x ", "*x", "!t ", "!!str ", "---\n", "|\n  ", "|+", "k: "),
    *("k: :80", "\n\t\n", "\n  \t \n"),
)
MANY = "services:\n  first: &x a\n" + "".join(
    f"  s{n}:\n    url: *x\n    expect: [a, b]\n" for n in range(100)
)


def by_ruamel(text):
    """As on a system whose PyYAML has no libyaml."""
    with patch.object(yaml, "__with_libyaml__", new=False):
        return parse(text)


@st.composite
def texts(draw):
    """A usual text with a few characters replaced."""
    text = draw(st.sampled_from(USUAL))
    for _ in range(draw(st.integers(1, 3))):
        at, pieces = draw(st.integers(0, len(text))), draw(st.lists(st.sampled_from(PIECES), max_size=3))
        text = text[:at] + "".join(pieces) + text[at + draw(st.integers(0, 2)) :]
    return text


@pytest.mark.slow
@settings(max_examples=500, derandomize=True, deadline=None)
@given(texts())
@example("a: b\n \tc")
@example('a: ["b":c]')
@example("a: {b: :80, c: [::1]}")
@example("a: &x:y b")
@example("a: &x b\n*x: c")
@example("a: !!str &x b")
@example("a:\n? b\n: c")
@example("a: |#\n b")
@example("a: [\\?]")
@example('a: "\\ud83d\\ude00"\t')
@example('a: "\\U00110000"')
@example("%YAML 1.3\n---\na: b")
def test_any_text_reads_the_same(text):
    assert parse(text) == by_ruamel(text)


def test_usual_texts_and_those_of_the_manual_need_no_ruamel():
    """Otherwise they would be twenty times as slow."""
    pages = (path.read_text() for path in (ROOT / "docs").rglob("*.md"))
    for text in (*USUAL, *(one for page in pages for one in re.findall(r"(?s)```yaml\n(.*?)```", page))):
        wanted = by_ruamel(text)
        with patch.object(ruamel, "events", side_effect=AssertionError(text)):
            assert parse(text) == wanted


@pytest.mark.parametrize(
    "text",
    [
        *(
            MANY + mistake
            for mistake in (
                "  a: b: c",
                "\ta: b",
                "  a: 'b",
                " a: b",
                "  a: [${B}]",
                "  a: *y",
                "http:\n  a: *.b",
            )
        ),
        "routes:\n" + "- a: b\n" * 300 + "- @",
        json.dumps({f"s{n}": [n] for n in range(300)})[:-1],
    ],
    ids=lambda text: text[-10:],
)
def test_ruamel_explains_a_mistake_from_an_excerpt(text):
    """The position and the hint are those of the whole text."""
    wanted = by_ruamel(text)
    with patch.object(ruamel, "events", wraps=ruamel.events) as events:
        assert parse(text) == wanted
    assert wanted[1]
    assert sum(len(call.args[0].split()) for call in events.call_args_list) < 50
