"""Compares what releases offered with what is offered today.

`intended.md` lists the intended changes, each with the line of the changelog that announces it.
"""

from __future__ import annotations

import re
from pathlib import Path

from compat import facts
from compat.facts import Facts
from compat.release import INTERFACES, RELEASES

INTENDED = Path(__file__).with_name("intended.md")
INTENDED_LINES = re.findall(r"^- `([^`]+)`\n  > ", INTENDED.read_text(), re.MULTILINE)
TOPICS = {
    "commands": re.compile(r"watchtower\b"),
    "routes": re.compile(r"route "),
    "metrics": re.compile(r"declared metric "),
    "python": re.compile(r"python "),
    "answers": re.compile(r"(GET|POST|DELETE|call|event|metric|webhook)\b"),
    "keys": re.compile(""),
}
"""A subject belongs to the first topic that matches its beginning."""


def offered() -> Facts:
    """What any release has offered to programs."""
    return facts.read(INTERFACES.read_text())


def sent_without_majority() -> Facts:
    """What the records of all releases hold of the messages without a majority."""
    return facts.merged(*(facts.read(one.notices.read_text()) for one in RELEASES if one.has_revisions))


def about(topic: str, record: Facts) -> Facts:
    """The facts of one topic."""
    return {
        subject: words
        for subject, words in record.items()
        if next(name for name, start in TOPICS.items() if start.match(subject)) == topic
    }


def is_recorded(line: str, record: Facts) -> bool:
    """True if the record has the subject of the line, and all its words."""
    return not facts.missing(facts.read(line), record)


def unexpected(before: Facts, now: Facts) -> list[str]:
    """Lines of the record that hold no more, and nobody has said so."""
    return [line for line in _gone(before, now) if line not in INTENDED_LINES]


def keep(before: Facts, now: Facts) -> None:
    """Fail with what is gone, and with intended changes that nobody has made."""
    assert before, "nothing is recorded of this"
    lost = "\n".join(f"  {line}" for line in unexpected(before, now))
    assert not lost, (
        f"Users rely on this, and it is gone or means something else:\n{lost}\n"
        "Keep the old name, value or default working; a new name may stand beside it. If a wrong result\n"
        "was corrected, tell users in CHANGELOG.md, and put the line above with that of the changelog in\n"
        f"tests/compat/{INTENDED.name}."
    )
    gone = _gone(before, now)
    needless = [line for line in INTENDED_LINES if is_recorded(line, before) and line not in gone]
    assert not needless, f"this holds as ever, remove it from {INTENDED.name}: {needless}"


def _gone(before: Facts, now: Facts) -> list[str]:
    """Lines of the record that hold no more: with those of their words that are missing."""
    return facts.written(facts.missing(before, now)).splitlines()
