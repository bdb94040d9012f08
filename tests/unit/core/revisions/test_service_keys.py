"""Replacing and merging the keys of a service, through the edit of the text."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from watchtower.config.document import as_content
from watchtower.config.masking import parsed
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.revisions.service_keys import merging, replacing
from watchtower.revisions.service_edits import with_services

WRITTEN: ServiceKeys = {"url": "u", "labels": {"a": "1", "b": "2"}, "needs": ["x"], "enabled": "false"}
_WORDS = st.sampled_from(["a", "b", "1", "x.y"])
_VALUES = st.recursive(_WORDS, lambda inner: st.lists(_WORDS) | st.dictionaries(_WORDS, inner), max_leaves=4)
_KEYS = st.dictionaries(st.sampled_from(["labels", "confirm", "title"]), _VALUES, min_size=1)


@pytest.mark.parametrize(
    ("keys", "edit"),
    [
        ({"labels": {"a": "3"}}, {"labels": {"a": "3", "b": "2"}}),
        ({"labels": {"a": ""}}, {"labels": {"b": "2"}}),
        ({"labels": {"a": "", "b": ""}}, {"labels": ""}),
        ({"needs": ["y"], "alert": []}, {"needs": ["y"], "alert": []}),
        ({"url": "u", "title": "", "confirm": {"peers": ""}, "needs": {"x": ""}}, {}),
    ],
)
def test_merging_touches_only_what_is_named(keys: ServiceKeys, edit: ServiceKeys) -> None:
    assert merging(WRITTEN, keys) == edit


def test_a_single_name_equals_a_list_of_it() -> None:
    assert replacing({"needs": "x", "alert": ["y"]}, {"needs": ["x"], "alert": "y"}) == {}


def test_replacing_ends_a_pause_only_if_it_says_so() -> None:
    assert replacing(WRITTEN, {"url": "u"}) == {"labels": "", "needs": ""}
    assert replacing(WRITTEN, WRITTEN | {"enabled": ""}) == {"enabled": ""}


@example("services:\n  z: u\n", {"labels": {"a": "b"}}, {"labels": {}})
@given(st.sampled_from(["services:\n  z: u\n", "services: {z: u}\n"]), _KEYS, _KEYS)
def test_any_keys_can_replace_any_others(text: str, first: ServiceKeys, second: ServiceKeys) -> None:
    text = with_services(with_services(text, {"a": first}), {"a": replacing(first, second)})
    assert as_content(parsed(text))["services"] == {"z": "u", "a": second}
