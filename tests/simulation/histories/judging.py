"""Applies the rules to each excerpt of a played history, and dates what they find in the table's seconds."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from simulation.histories.excerpts import Excerpt, excerpts
from simulation.history import History
from simulation.outcome import RULES, Violation
from simulation.rules import clock
from simulation.rules.facts import Facts
from simulation.rules.safety import Breach

_PERIOD: Final = re.compile(r"\bfrom (\d+) to (\d+)\b")
_SENT_AT: Final = re.compile(r"^\d+ | of \d+(?=, which is over)")
"""An excerpt does not know when the messages from before its start were sent."""

_Waits = dict[tuple[str, bool], float]


def violations(played: History) -> Iterator[tuple[int, Violation]]:
    """Each violation, with its second."""
    for problem in played.problems:
        yield round(played.ended_at), Violation("crashes", problem)
    waits_s: _Waits = {}
    for excerpt in excerpts(played):
        facts = Facts(excerpt.history)
        facts.earlier_waits = {key: (excerpt.judged.start, wait_s) for key, wait_s in waits_s.items()}
        for rule, find in RULES.items():
            for breach in find(facts):
                # The seconds of noise end with the superfluous message.
                second = breach.seconds[-1 if rule == "noise" else 0]
                if second in excerpt.judged:
                    yield excerpt.start + second, Violation(rule, _text(breach, excerpt))
        waits_s = _last_waits_s(facts, excerpt.judged[-1])


def _text(breach: Breach, excerpt: Excerpt) -> str:
    def dated(period: re.Match[str]) -> str:
        since, until = (excerpt.start + int(second) for second in period.groups())
        is_cut = int(period[2]) >= excerpt.history.seconds[-1].at
        return f"from {since} to {until}{' or later' * is_cut}"

    return _PERIOD.sub(dated, _SENT_AT.sub("", breach.text))


def _last_waits_s(facts: Facts, second: int) -> _Waits:
    """The wait of each service's last failure up to this second. A service may keep failing for weeks."""
    waits_s = {}
    for service in facts.services:
        for is_warning in (False, True):
            for failure, wait_s in clock.longest_waits(facts, service, is_warning=is_warning):
                if failure[0] <= second:
                    waits_s[service, is_warning] = wait_s
    return waits_s
