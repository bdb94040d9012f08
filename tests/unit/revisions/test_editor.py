"""What a plan says about the answers of the peers."""

from __future__ import annotations

from watchtower.revisions.editor import summarize_answers


def test_only_a_silent_minority_is_promised_the_revision() -> None:
    """A majority can be silent although there is a quorum: busy hosts take long to check a large text."""
    assert "gets it when it is back" in summarize_answers({"a": "", "b": "", "c": None})[0]
    assert summarize_answers({"a": "", "b": None, "c": None}) == (
        "a can run it. No answer from b and c in time: it is refused unless a majority answers.",
        "",
    )
