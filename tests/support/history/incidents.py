"""Resolved incidents for the archive."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from watchtower.core.model import Incident, Level, Step

NOON = 1_700_049_600.0


def ended(
    number: int, service: str = "shop", at_wall: float = NOON, for_s: float = 60, **more: Any
) -> Incident:
    """An outage that lasted `for_s` until `at_wall`."""
    began = Step(at_wall=at_wall - for_s, level=Level.DOWN, reason="3 of 3 peers agree")
    incident = Incident(
        number=number,
        service=service,
        level=began.level,
        reason=began.reason,
        since_wall=began.at_wall,
        opened_wall=began.at_wall,
        closed_wall=at_wall,
        timeline=(began, replace(began, at_wall=at_wall, level=Level.UP)),
    )
    return replace(incident, **more)
