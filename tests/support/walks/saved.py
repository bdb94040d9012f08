"""The walks that once broke an invariant. The search adds to them, and the quick tests replay them."""

from __future__ import annotations

from pathlib import Path
from typing import Final

FILE: Final = Path(__file__).parents[2] / "property" / "saved_walks.txt"


def read() -> list[tuple[str, int]]:
    """The name and the seed of each."""
    rows = (line.partition("#")[0].split() for line in FILE.read_text().splitlines())
    return [(name, int(seed)) for name, seed in filter(None, rows)]


def add(name: str, seed: int, why: str) -> None:
    """Save one more."""
    with FILE.open("a") as file:
        file.write(f"{name} {seed}  # {' '.join(why.split())[:80]}\n")
