"""What the readings from AWS add to `route53:` services: sides for the probes, and a note on the status.

Trouble with AWS turns *up* into *unknown*. It never changes a failure that DNS and our probes have found.
"""

from __future__ import annotations

from msgspec.structs import replace

from watchtower.core.formatting import coarse_duration, listed
from watchtower.core.model import Level, Reading, State, Verdict
from watchtower.core.settings import Service, Settings


def reading_of(state: State, service: Service) -> Reading | None:
    """What the alerter has read about the record that `service` watches."""
    return (state.readings or {}).get(service.target.aws_record())


def with_layouts(settings: Settings, state: State) -> Settings:
    """The settings for probing, with the sides from AWS filled into the targets that need them."""
    if not state.readings:
        return settings
    filled = {
        name: replace(service, target=service.target.with_keys({"layout": reading.layout}))
        for name, service in settings.services.items()
        if (reading := reading_of(state, service))
    }
    return replace(settings, services={**settings.services, **filled})


def with_reading(verdict: Verdict, service: Service, state: State, now_wall: float) -> Verdict:
    """The majority's `verdict`, with what Route 53 believes or why that is not known."""
    reading = reading_of(state, service)
    if reading is None:
        return verdict if verdict.level else replace(verdict.because(None, "reading from AWS"), awaits=None)
    # An open incident is resolved first: that the service works again is known without AWS.
    is_fine = verdict.level is Level.UP and state.open_incident(service.name) is None
    if reading.error and (is_fine or verdict.level is None):
        level = Level.UNKNOWN if is_fine else None
        return replace(verdict.because(level, belief(reading, now_wall)), awaits=None)
    note = belief(reading, now_wall)
    return verdict.adding(f"; {note}") if note else verdict


def error_text(reading: Reading) -> str:
    """The error of a reading as it is shown to people, or ""."""
    return f"not found in Route 53: {reading.why_missing}" if reading.why_missing else reading.error


def belief(reading: Reading, now_wall: float) -> str:
    """A text like `Route 53 saw primary unhealthy 40 s ago`, the error, or "" without health checks."""
    if reading.why_missing:
        return error_text(reading)
    if reading.error:
        return f"AWS cannot be read{f' on peer {reading.peer}' if reading.peer else ''}: {reading.error}"
    known = [side for side in reading.layout.sides if side.is_healthy is not None]
    known.sort(key=lambda side: bool(side.is_healthy))
    states = [f"{side.name} {'healthy' if side.is_healthy else 'unhealthy'}" for side in known]
    age = coarse_duration(max(0.0, now_wall - reading.health_wall))
    return f"Route 53 saw {listed(states, 4)} {age} ago" if states else ""
