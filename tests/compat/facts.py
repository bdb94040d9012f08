"""Facts about what users rely on, one line each: a subject, and words that are true of it.

`watchtower ack --url | $WATCHTOWER_URL optional repeatable value`. Reads, writes and compares them; what
they mean stands in the modules that collect them.
"""

from __future__ import annotations

Facts = dict[str, set[str]]
"""Subject -> what holds of it; a subject without any word is there, and that is all."""


def read(text: str) -> Facts:
    """The facts of a record."""
    lines = (line.partition(" | ") for line in text.splitlines())
    return {subject: set(words.split()) for subject, _, words in lines}


def written(facts: Facts) -> str:
    """The record of `facts`: a line for each subject, in order."""
    lines = (
        " | ".join(filter(None, (subject, " ".join(sorted(facts[subject]))))) for subject in sorted(facts)
    )
    return "".join(f"{line}\n" for line in lines)


def merged(*several: Facts) -> Facts:
    """Everything that any of them says."""
    return {
        subject: set().union(*(one.get(subject, set()) for one in several))
        for one in several
        for subject in one
    }


def common(one: Facts, other: Facts) -> Facts:
    """What both say."""
    return {subject: one[subject] & other[subject] for subject in one.keys() & other.keys()}


def missing(before: Facts, now: Facts) -> Facts:
    """What was true and is no longer."""
    return {
        subject: words - now.get(subject, set())
        for subject, words in before.items()
        if subject not in now or words - now[subject]
    }
