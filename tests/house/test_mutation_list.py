"""Checks that the list of explained survivors refers to existing code, and that a wrong list is detected.

`python -m tests.mutation` finds the actual survivors, but is too slow for every run.
"""

from __future__ import annotations

import pytest
from mutation import survivors
from mutation.targets import TESTS, functions_of
from support.repo.source import refuse, text_of

CHANGE = ("ledger._join", "renewals=0,", "renewals=1,")


def test_listed_survivors_refer_to_existing_code() -> None:
    """If a function was rewritten, run mutmut again and update the list."""
    known = {
        function.place: " ".join(line.strip() for line in function.source.splitlines())
        for file in TESTS
        for function in functions_of(file)
    }
    listed = survivors.read(text_of(survivors.LIST))
    refuse(
        (f"{place}: {was}" for place, was, _ in listed if was not in known.get(place, "")),
        "listed survivors whose code is gone",
    )


def test_the_list_is_compared_both_ways() -> None:
    reasons = survivors.read("# told here\n\n" + survivors.line_of(CHANGE, "why") + "\n")
    assert reasons == {CHANGE: "why"}
    assert not list(survivors.violations([CHANGE], reasons))
    (missing,) = survivors.violations([CHANGE], {})
    assert missing.startswith("survives without a reason")
    (stale,) = survivors.violations([], reasons)
    assert stale.startswith("listed, but dead or gone")


@pytest.mark.parametrize(
    "line", ["ledger._join", "ledger._join: a => b", "ledger._join: a => b ## ", "a => b ## why"]
)
def test_a_line_without_a_reason_is_refused(line: str) -> None:
    """Each line names function, change and reason."""
    with pytest.raises(ValueError, match="line 1 is not"):
        survivors.read(line)
