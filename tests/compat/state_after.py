"""Prints the state after the log on standard input, by the watchtower that it imports.

The first line is the state at the beginning, each further one an entry.
"""

from __future__ import annotations

import sys

import msgspec

from watchtower.core.commands import decode
from watchtower.core.model import State

try:
    from watchtower.core.ledger.state_machine import apply
except ImportError:  # its place in the first release
    from watchtower.core.ledger import apply


def state_after(first: str, *entries: str) -> State:
    """The state after `entries`, in their wire form."""
    state = msgspec.json.decode(first, type=State)
    for text in entries:
        state, _ = apply(state, decode(text))
    return state


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(state_after(*sys.stdin.read().split("\n"))))
