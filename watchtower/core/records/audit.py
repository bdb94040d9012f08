"""The scheduled audit as the ledger keeps it. scheduled_audit.py makes it."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

NOT_CHECKED: Final = ". Not checked:\n"


class SentAudit(Struct, frozen=True, kw_only=True):
    """The text of the latest one. `keys` identify its open findings for the next."""

    at_wall: float
    summary: str
    lines: tuple[str, ...] = ()
    checklist: str = ""
    """May go on with NOT_CHECKED and a line for each gap. Peers of every version can store and send that."""
    changes: str = ""
    keys: tuple[str, ...] = ()
