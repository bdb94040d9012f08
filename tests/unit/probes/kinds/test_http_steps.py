"""How kept values are escaped, and which parts of a step count as secrets."""

from __future__ import annotations

import json
from urllib.parse import parse_qsl
from xml.etree import ElementTree as ET

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.config.loader import service_from_url
from watchtower.config.sources import Expansion
from watchtower.core.secret import Secret
from watchtower.probes.kinds.http import keeping, steps


@given(st.text(st.characters(exclude_categories=("C",)), min_size=1))
def test_a_parser_reads_back_what_was_kept(value):
    values = {"v": Secret(value)}
    document = steps.filled_body('{"a\\"": "{{v}}", "b": 1}', "", values)
    assert json.loads(document) == {'a"': value, "b": 1}
    form = steps.filled_body("a={{v}}&b=1", f"{steps.FORM}; charset=utf-8", values)
    assert parse_qsl(form) == [("a", value), ("b", "1")]
    element = ET.fromstring(steps.filled_body("<a b='{{v}}'>{{v}}</a>", "", values))  # noqa: S314 - our own text
    assert (element.text, element.attrib) == (value, {"b": value})
    assert steps.filled_body("{{v}}", "", values) == value
    assert steps.filled_header("Cookie", "a={{v}}; b=1", values).count(";") == 1


@pytest.mark.parametrize(("value", "read"), [("17", 17), ("true", True), ("017", "017"), ("1, 2", "1, 2")])
def test_outside_a_json_string_a_value_is_one_item(value, read):
    assert json.loads(steps.filled_body("[{{v}}]", "", {"v": Secret(value)})) == [read]


def test_a_variable_is_escaped_only_in_the_json_strings_of_a_step(tmp_path):
    expand = Expansion({"A": 'a"b', "B": '["c"]'}, [tmp_path]).expand_text
    written = '{"a": "${A}", "b": ${B}}'
    assert json.loads(expand(written, 0, ("services", "x", "before", 0, "body"))) == {"a": 'a"b', "b": ["c"]}
    assert expand(written, 0, ("services", "x", "body")) == '{"a": "a"b", "b": ["c"]}'


@pytest.mark.parametrize(
    "keys",
    [
        {"form": {"username": "somebody", "pw": "se cret&", "csrf": "{{v}}"}},
        {"body": "grant_type=password&pw=se+cret%26"},
        {"body": '{"user": {"email": "somebody", "pw": "se cret\\u0026"}, "csrf": {{v}}}'},
        {"body": '{"query": "mutation { login(pw: \\"se cret&\\") }"}'},
        {"body": "<login><pw>se cret&amp;</pw></login>"},
        {"body": "se cret&"},
        {"url": "https://shop.example.com/login?user=somebody&pw=se+cret%26"},
        {"url": "https://somebody:se%20cret%26@shop.example.com/login"},
        {"headers": {"X-Key": "se cret&", "Accept": "somebody"}},
    ],
)
def test_the_password_of_a_step_is_found(keys):
    url = "https://shop.example.com/"
    before = [{"url": url, "keep": {"v": "body"}}, {"url": url, **keys}]
    first, second = service_from_url(url, options={"before": before}).target.before
    found = keeping.credentials(second)
    assert "se cret&" in found
    assert not {"somebody", "password", "{{v}}"} & set(found)
    assert keeping.credentials(first) == []
