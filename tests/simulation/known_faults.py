"""The faults of the product that the rules find, and that are yet to be mended.

A violation that one of these explains is reported, and fails no run. Each has a plan in seeds/ with the line
`known NAME`, which is a strict expected failure: once the product is mended, its entry here must go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from simulation.rules.facts import Facts
from simulation.rules.safety import Breach

KNOWN_FAULTS: Final[dict[str, Callable[[str, Breach, Facts], bool]]] = {}
"""By name, whether the fault explains a breach of a rule, such as `noise reconnecting`."""


def known_fault(checker: str, breach: Breach, facts: Facts) -> str:
    """The name of the known fault that explains the violation, or ""."""
    rule = f"{checker} {breach.kind}".strip()
    return next((name for name, explains in KNOWN_FAULTS.items() if explains(rule, breach, facts)), "")
