"""A service's name in place of an id or a number, and its title in place of its name."""

from __future__ import annotations

from watchtower.core.formatting import shown_key, suggestion
from watchtower.core.history.archive import Selection
from watchtower.core.rules.filters import Filters
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Snapshot
from watchtower.web.routes import BadQuery, NotFound, whole_number


def find_service(settings: Settings, text: str) -> Service | None:
    """The service, paused or not, with this name, former name or title, in upper or lower case."""
    return settings.service_called(text) or settings.service_called(
        settings.cached(Filters).service_name(text)
    )


def service_named(settings: Settings, text: str) -> Service:
    """Like `find_service`, but raises NotFound."""
    if service := find_service(settings, text):
        return service
    services = settings.services | settings.paused_services
    known = sorted({*services, *(one.title for one in services.values() if one.title)})
    raise NotFound(f"no service is called `{shown_key(text)}`; {suggestion(text, known)}")


def incident_number(snap: Snapshot, text: str) -> int:
    """A number, or that of the latest incident of a service. Raises HttpError."""
    if (number := whole_number(text)) is not None:
        return number
    if (service := find_service(snap.settings, text)) is None:
        raise BadQuery("an incident is given by a whole number, or by the name of its service")
    if incident := snap.state.open_incident(service.name):
        return incident.number
    names = (service.name, *service.formerly)
    numbers = [one.number for one in snap.state.incidents.values() if one.service in names]
    numbers += snap.archive.select(Selection(services=names))
    if not numbers:
        raise NotFound(f"{service.name} has no incident")
    return max(numbers)
