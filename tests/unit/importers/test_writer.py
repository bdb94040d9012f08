"""Imported text arrives in the configuration as the same text."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from ruamel.yaml import YAML

from watchtower.config.conditions import parse_condition
from watchtower.core.values import NAME
from watchtower.importers.result import Result
from watchtower.importers.text import Expanded, escape, operand
from watchtower.importers.validation import remove_invalid
from watchtower.importers.writer import write

TEXTS = st.text(max_size=40) | st.text("a1 :#'\"\\${}[],\n-", max_size=12)


@pytest.mark.slow
@given(TEXTS)
@example("a\uffff\u2028b: c")
@example("0b1")
def test_any_text_survives(text: str) -> None:
    """No name, comment, remark or value changes the structure of the file."""
    result = Result("test")
    key = result.add_service(text, {"title": "t", "body": text, "expect": [text]}, comment=text)
    result.skip("monitor", text, text)
    assert NAME.fullmatch(key)
    service = {"title": "t", "body": escape(text), "expect": [escape(text)]}
    assert YAML(typ="safe", pure=True).load(write(result)) == {"services": {key: service}}


@pytest.mark.slow
@given(TEXTS)
@example('a" or status == 500')
def test_an_operand_is_one_value(text: str) -> None:
    """Quotes and `or` in a keyword are not syntax."""
    (clause,) = parse_condition(f"body contains {operand(text)}", "http").clauses
    assert clause.value == text


def test_an_entry_with_a_variable_is_kept() -> None:
    """The variable may be set where the peer runs."""
    result = Result("test")
    result.add_service("shop", {"url": Expanded("https://${SHOP_HOST}/")})
    remove_invalid(result)
    assert list(result.services) == ["shop"]
    assert "SHOP_HOST" in result.notes[0]
