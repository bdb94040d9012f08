"""Converts a Gatus configuration. A key that no step of the conversion reads is reported."""

from __future__ import annotations

import re
import secrets
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import Any, Final

from watchtower.core.keys import InvalidValue
from watchtower.core.values import read_timezone
from watchtower.importers.foreign_yaml import items, mapping
from watchtower.importers.gatus.alerts import Alerts
from watchtower.importers.gatus.endpoints import Endpoint
from watchtower.importers.gatus.source import GatusSection, read
from watchtower.importers.gatus.suites import Suite
from watchtower.importers.result import CannotImport, Result
from watchtower.importers.statuspage import PageRow, status_page
from watchtower.importers.text import duration
from watchtower.importers.variables import MARKER, shown

_MATCHED_MAX: Final = 20
_DAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_SETTINGS: Final = {
    "storage": "each peer has its own storage; the history is not imported",
    "web": "set `http.listen`",
    "announcements": "post them on a status page",
    "security": "its logins are not imported; add a token for each person to `http.tokens`",
    "connectivity": "set `cluster.reference`",
    "concurrency": "set `probe.concurrency`",
    "remote": "import the configuration of each instance",
    "tunneling": "SSH tunnels are not supported",
}


def convert(paths: Sequence[Path]) -> Result:
    """Convert the configuration in these files and folders. Raises CannotImport."""
    result = Result(source="Gatus")
    return _Conversion(GatusSection(read(paths, result)), result).run()


class _Conversion:
    def __init__(self, root: GatusSection, result: Result) -> None:
        self._root = root
        self._result = result
        self._variables = result.variables
        self._alerts = Alerts(root.take("alerting"), result)
        self._rows: dict[str, PageRow] = {}
        self._is_private = bool(root.content.get("security"))
        self._domains: set[str] = set()
        # Each of these maps an entry to the services that it applies to.
        self._windows: dict[tuple[str, str, str], list[str]] = defaultdict(list)
        self._reminders: dict[tuple[tuple[str, ...], str], list[str]] = defaultdict(list)

    def run(self) -> Result:
        root = self._root
        keys = ["endpoints", "external-endpoints"]
        # Before version 3.3 endpoints were called services.
        if isinstance(root.content.get("services"), list):
            keys.append("services")
        found = [(key, GatusSection(entry)) for key in keys for entry in items(root.take(key))]
        suites = [GatusSection(entry) for entry in items(root.take("suites"))]
        if not found and not suites:
            raise CannotImport("nothing to import: no Gatus `endpoints` were found")
        uses = Counter(source.text("name") for _, source in found)
        for number, (key, source) in enumerate(found, start=1):
            name = source.text("name") or f"endpoint {number}"
            if uses[name] > 1 and source.text("group"):
                name = f"{source.text('group')} / {name}"
            try:
                self._endpoint(name, source, is_external=key == "external-endpoints")
            except CannotImport as error:
                self._result.skip("monitor", shown(name), shown(str(error)))
        for number, source in enumerate(suites, start=1):
            name = source.text("name") or f"suite {number}"
            try:
                suite = Suite(source)
                self._endpoint(name, suite.source, suite=suite)
            except CannotImport as error:
                self._result.skip("monitor", shown(name), shown(str(error)))
        self._window(root.take("maintenance"), "*")
        self._alerts.apply_send_on_resolved()
        self._sections()
        self._status_page()
        self._require_token_if_private()
        self._report()
        return self._result

    def _endpoint(
        self, name: str, source: GatusSection, *, is_external: bool = False, suite: Suite | None = None
    ) -> None:
        endpoint = Endpoint(source)
        if is_external:
            endpoint.convert_external()
        else:
            endpoint.convert_probed()
        if suite:
            suite.add_steps(endpoint)
        self._is_private |= endpoint.is_hidden
        repeat = self._alerts.apply(source, endpoint)
        windows = items(source.take("maintenance-windows"))
        settings = endpoint.settings | {
            "group": source.text("group"),
            "labels": mapping(source.take("extra-labels")),
        }
        recipients = settings.pop("alert", [])
        if not source.flag("enabled", default=True):
            settings["enabled"] = False
        if MARKER.search(name):
            settings["title"] = name
        settings = {key: value for key, value in settings.items() if value or value is False}
        # Only a route can have reminders of its own.
        is_routed = bool(repeat and recipients) and "enabled" not in settings
        if self._result.channels and not is_routed:
            settings["alert"] = recipients
        keys = self._services(name, settings, endpoint, (recipients, repeat))
        self._rows[keys[0]] = PageRow(keys[0], source.text("group"), source.text("name") or name)
        if is_routed:
            self._reminders[tuple(recipients), repeat] += keys
        for window, key in product(windows, keys):
            self._window(window, key)
        for what in dict.fromkeys([*endpoint.lost, *(f"`{one}` is left out" for one in source.unread())]):
            self._result.lose("monitor", shown(name), shown(what))
        if is_external:
            self._result.sections.setdefault("http", {}).setdefault("ping_key", secrets.token_hex(16))
            endpoint.notes.append(
                "the job must now call /ping/<http.ping_key>/<service>, and can keep its query"
            )
        self._result.note_service(keys[0], *endpoint.notes)

    def _services(
        self, name: str, settings: dict[str, Any], endpoint: Endpoint, audience: object
    ) -> list[str]:
        """Add the service, and one for its domain unless the same people get the same alert already."""
        services = {name: settings}
        if endpoint.domain:
            shared = {
                key: settings[key] for key in ("group", "labels", "enabled", "alert") if key in settings
            }
            domain = {key: value for key, value in endpoint.domain.items() if value} | shared
            identity = repr((endpoint.domain, audience, settings.get("enabled")))
            if endpoint.is_only_domain:
                services = {name: domain}
            elif identity not in self._domains:
                services[f"domain {domain['domain']}"] = domain
            self._domains.add(identity)
        return [
            self._result.add_service(shown(title), self._variables.restore(one), changes=endpoint.changes)
            for title, one in services.items()
        ]

    def _window(self, value: object, service: str) -> None:
        name = "maintenance" if service == "*" else f"maintenance of {service}"
        try:
            if value:
                self._windows[_schedule(source := GatusSection(value))].append(service)
                for key in source.unread():
                    self._result.lose("setting", name, f"`{shown(key)}` is left out")
        except CannotImport as error:
            self._result.skip("setting", name, str(error))

    def _sections(self) -> None:
        sections = {
            "maintenance": [
                {"match": match, "cron": cron, "for": length, "tz": zone}
                for (cron, length, zone), services in self._windows.items()
                for match in _matches(services)
            ],
            "routes": [
                {"match": match, "notify": list(recipients), "repeat": repeat}
                for (recipients, repeat), services in self._reminders.items()
                for match in _matches(services)
            ],
            "alerting": self._result.channels and {"repeat": "never"},
        }
        self._result.sections.update(
            {key: self._variables.restore(one) for key, one in sections.items() if one}
        )

    def _status_page(self) -> None:
        if not (ui := GatusSection(self._root.take("ui"), "ui")).content:
            return
        self._rows = {
            key: row for key, row in self._rows.items() if "enabled" not in self._result.services[key]
        }
        if self._root.content.get("security") or not self._rows:
            why = (
                "`security` protects the dashboard, and a status page is public"
                if self._rows
                else "it has no rows"
            )
            self._result.skip("status page", "ui", f"{why}; see `status_pages`")
            return
        title = ui.text("header") or ui.text("title") or ui.text("dashboard-heading") or "Health Dashboard"
        # A heading is a key, in which no variable is expanded.
        varying = {
            key: row._replace(heading="") for key, row in self._rows.items() if MARKER.search(row.heading)
        }
        changes: list[str] = []
        page = status_page(title, self._rows | varying, changes)
        if re.match(r"https?://", str(ui.content.get("link"))):
            page["website"] = ui.text("link")
        self._result.sections["status_pages"] = {"main": self._variables.restore(page)}
        self._result.change("status page main", changes)
        missing = ["response times", *(f"`{key}`" for key in ui.unread())]
        if varying:
            missing.append("headings with a variable")
        self._result.lose(
            "status page", "main", f"it is public at /status/main; left out: {', '.join(missing)}"
        )

    def _require_token_if_private(self) -> None:
        if self._is_private:
            tokens = {"viewer": {"scope": "read", "token": secrets.token_hex(16)}}
            self._result.sections.setdefault("http", {}).update(anonymous_read=False, tokens=tokens)
            self._result.note(
                "Gatus hid or protected these details, so the web pages and the API require the new token "
                "in `http.tokens`; status pages need none"
            )

    def _report(self) -> None:
        result, variables = self._result, self._variables
        if self._root.flag("metrics"):
            result.note("/metrics is always on, and its metric names differ from those of Gatus")
        for key in self._root.unread():
            if key in _SETTINGS or isinstance(self._root.content[key], str):
                result.skip("setting", shown(key), _SETTINGS.get(key, "there is no such setting"))
            else:
                result.note(
                    f"`{shown(key)}` is not a known section: it applies only where an alias refers to it"
                )
        result.note_variables()
        if variables.has_invalid:
            result.note(
                "text like $1 or ${a.b} was removed from values: Gatus treats it as an unset variable"
            )


def _matches(services: list[str]) -> list[dict[str, Any]]:
    return [{"service": services[at : at + _MATCHED_MAX]} for at in range(0, len(services), _MATCHED_MAX)]


def _schedule(window: GatusSection) -> tuple[str, str, str]:
    """The cron line, length and time zone of a maintenance window."""
    if not window.flag("enabled", default=True):
        raise CannotImport("it is disabled")
    start = re.fullmatch(r"([01]?[0-9]|2[0-3]):([0-5][0-9])", window.required("start"))
    length_s, days = window.seconds("duration"), [day.lower() for day in window.texts("every")]
    if start is None or not 60 <= length_s <= 86_400 or not set(days) <= set(_DAYS):
        raise CannotImport("it needs `start` as hh:mm, a `duration` of 1m to 24h, and weekdays in `every`")
    zone = window.text("timezone") or "UTC"
    try:
        zone = zone if MARKER.search(zone) else read_timezone(zone)
    except InvalidValue:
        raise CannotImport("its time zone is not known") from None
    weekdays = ",".join(day[:3] for day in days) or "*"
    return f"{int(start[2])} {int(start[1])} * * {weekdays}", duration(length_s), zone
