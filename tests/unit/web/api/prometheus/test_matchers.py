"""Alertmanager's matchers mean the same as globs for older peers, or are refused."""

from __future__ import annotations

import re

from hypothesis import example, given
from hypothesis import strategies as st

from watchtower.core.rules import matching
from watchtower.web.api.prometheus.matchers import LabelMatcher, _matcher, from_matcher, to_matcher
from watchtower.web.routes import BadBody

PARTS = ["a", "b", ".", ".*", ".+", "|", "\\.", "(", ")", "^", "$", "+", "[ab]", "a?", "\\d"]


@given(st.lists(st.sampled_from(PARTS), max_size=5).map("".join), st.text("ab.", max_size=3))
@example("^(a|b.+)$", "b")
@example("a|.*", "")
def test_globs_agree_with_the_expression(regex: str, value: str) -> None:
    for is_equal in (True, False):
        try:
            matchers = [_matcher(LabelMatcher("x", regex, is_regex=True, is_equal=is_equal))]
        except BadBody:
            continue
        wanted = bool(re.fullmatch(regex, value)) is is_equal
        for some in (matchers, [to_matcher(from_matcher(one)) for one in matchers]):
            assert matching.fits(some, {"x": value} if value else {}) is wanted


def test_groups_and_ranges_within_a_value() -> None:
    matcher = _matcher(LabelMatcher("instance", "(db|web)[1-2]:.*", is_regex=True))
    assert matcher.patterns == ("db1:*", "db2:*", "web1:*", "web2:*")
