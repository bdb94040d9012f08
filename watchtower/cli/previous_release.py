"""Reads what a peer of 0.20.0 says only in words, where a command would otherwise report a false success.

The words are those of that release. A peer of this one sends a field, so its texts may change.
"""

from __future__ import annotations

from typing import Any


def is_undecided(refusal: dict[str, Any]) -> bool:
    """Whether a peer has refused a token only because it cannot check any yet."""
    if "is_undecided" in refusal:
        return bool(refusal["is_undecided"])
    return str(refusal.get("detail", "")).startswith("this peer accepts no token until")


def attempt_cause(attempt: dict[str, Any]) -> dict[str, Any]:
    """The `cause` of an attempt to send."""
    if "cause" in attempt:
        return dict(attempt["cause"])
    return {"is_partial": attempt["detail"].startswith("not delivered to ")}
