"""Converts Uptime Kuma's monitors to services, with their timing, groups, tags and notifications."""

from __future__ import annotations

import secrets
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

from watchtower.core.rules.matching import PATTERNS_MAX
from watchtower.importers.kuma.database import Database, Row, converting
from watchtower.importers.kuma.probes import WAIT_SHARE, Probe, probes_of, timeout_of
from watchtower.importers.limits import changed, fit
from watchtower.importers.result import Result
from watchtower.importers.text import duration, first_host, slug
from watchtower.probes.kinds.domain import registered_domain

INTERVAL_S: Final = 60
_KUMA_GRACE_S: Final = 1
_GRACE_S: Final = 5
_JSONATA: Final = (
    "JSONata does not tell a list from its only item, but conditions do. If the service is down at once, "
    "add `[*]` after each list in the path, or remove the index or filter of what is no list. "
    "A query can also pass here on an object, a list or null that Kuma rejected, so try a failing response"
)


class Monitors:
    """Adds the services. Afterwards `keys` maps the ID of each monitor and group to its service keys."""

    def __init__(self, database: Database, result: Result, channels: dict[int, list[str]]) -> None:
        self._database, self._result, self._channels = database, result, channels
        defaults = database.where("notification", "is_default", 1)
        self._default_alert = sorted(name for row in defaults for name in channels.get(row["id"], ()))
        self._repeated: dict[tuple[str, tuple[str, ...]], list[str]] = defaultdict(list)
        self._domains: dict[str, set[str]] = defaultdict(set)
        """The channels that are notified of each domain's expiry."""
        self.keys: dict[int, list[str]] = defaultdict(list)

    def add_all(self) -> None:
        """Add every monitor, with the defaults and the routes that they need."""
        monitors = self._database.tables["monitor"]
        for monitor in monitors:
            if monitor["type"] != "group":
                with converting(self._result, "monitor", monitor.text("name")) as lost:
                    self._add(monitor, lost)
        for group in self._database.where("monitor", "type", "group"):
            if self.keys[group["id"]] and self._alert(group):
                what = "it does not alert as a whole; members without channels of their own use its channels"
                self._result.lose("group", group.text("name"), what)
            if group["upside_down"]:
                self._result.lose("group", group.text("name"), "it is upside down, but its members are not")
        self._add_domains()
        if self._result.services:
            self._result.sections["defaults"] = {
                "interval": duration(INTERVAL_S),
                "alert": self._default_alert,
            }
        self._result.sections["routes"] = [
            {"match": match, "notify": list(alert), "repeat": repeat}
            for (repeat, alert), keys in self._repeated.items()
            for match in matches(keys)
        ]

    def _add(self, monitor: Row, lost: list[str]) -> None:
        probes = probes_of(monitor, self._database, lost)
        groups = self._database.groups_of(monitor)
        alert = next(filter(None, map(self._alert, (monitor, *reversed(groups)))), [])
        links = self._database.where("monitor_notification", "monitor_id", monitor["id"])
        if links and not alert:
            lost.append("nobody is notified, because none of its channels was converted")
        repeat_s = int(monitor["resend_interval"] or 0) * int(monitor["interval"]) if alert else 0
        changes: list[str] = []
        repeat = fit("repeat", repeat_s, changes) if repeat_s else ""
        shared = {
            **(
                _grace(monitor, changes)
                if monitor["type"] == "push"
                else _timing(monitor, probes[0], changes)
            ),
            "group": " / ".join(group.text("name").strip() for group in groups) or None,
            "labels": self._labels(monitor, lost) or None,
            # Only a route can set reminders, and `alert:` would take precedence over it.
            "alert": None if repeat or alert == self._default_alert else alert,
            "enabled": None if all(one["active"] for one in (monitor, *groups)) else False,
        }
        for number, probe in enumerate(probes, 1):
            name = monitor.text("name")
            if len(probes) > 1:
                name += f" ({number})"
            host = probe.get("dns") or first_host(probe.get("url", ""))
            key = self._result.add_service(
                name, probe | shared, comment=monitor.text("description"), changes=changes
            )
            if shared.get("interval") == INTERVAL_S:
                del self._result.services[key]["interval"]  # it is in `defaults`
            for one in (monitor, *groups):
                self.keys[one["id"]].append(key)
            if repeat:
                self._repeated[repeat, tuple(alert)].append(key)
            if (
                monitor["domain_expiry_notification"]
                and shared["enabled"] is None
                and (domain := registered_domain(host, is_public=True))
            ):
                self._domains[domain].update(alert)
            self._result.note_service(key, *_notes(monitor, probe))
            if "heartbeat" in probe:
                self._result.sections.setdefault("http", {"ping_key": secrets.token_urlsafe(24)})

    def _add_domains(self) -> None:
        """Kuma notifies once for a domain, however many monitors are below it."""
        for domain, channels in self._domains.items():
            with converting(self._result, "domain", domain):
                days = max(map(int, self._database.setting("domainExpiryNotifyDays", [])), default=0)
                service = {
                    "domain": domain,
                    "warn": f"domain.expires > {days}d" if days else None,
                    "alert": None if sorted(channels) == self._default_alert else sorted(channels),
                }
                self._result.add_service(f"domain {domain}", service)
                self._result.note("A domain whose registry has no RDAP is degraded after a week.")

    def _alert(self, monitor: Row) -> list[str]:
        links = self._database.where("monitor_notification", "monitor_id", monitor["id"])
        return sorted({name for link in links for name in self._channels.get(link["notification_id"], ())})

    def _labels(self, monitor: Row, lost: list[str]) -> dict[str, str]:
        labels: dict[str, str] = {}
        for link in self._database.where("monitor_tag", "monitor_id", monitor["id"]):
            tag = self._database.row("tag", link["tag_id"]).text("name")
            name, value = slug(tag).replace("-", "_"), link.text("value").strip()
            if not name:
                name, value = f"tag_{link['tag_id']}", value or tag
            elif name[0].isdigit() or name in ("service", "group", "severity", "level"):
                name = f"tag_{name}"
            if name in labels:
                lost.append(f"the tag `{tag}: {value}` is left out: a label has only one value")
            else:
                labels[name] = value or "true"
        return labels


def matches(keys: list[str]) -> list[dict[str, list[str]]]:
    """The `match:` values that together name these services, each within the pattern limit."""
    return [{"service": keys[start : start + PATTERNS_MAX]} for start in range(0, len(keys), PATTERNS_MAX)]


def _notes(monitor: Row, probe: Probe) -> Iterator[str]:
    if monitor["type"] == "json-query":
        yield _JSONATA
    if monitor["type"] == "snmp":
        yield "install snmpget on each peer; Debian's package is `snmp`"
    if "topic" in probe:
        yield "a retained message counts, as in Kuma; `retained == false` requires a live one"
    if "topic" in probe and probe["expect"][1:]:
        yield "any message within the timeout may meet the conditions; Kuma tested only the first"
    if probe.get("url", "").startswith("mongodb") and "@" not in probe["url"]:
        yield "if the server requires a login, add `user` and `password`; Kuma's ping needed none"
    if "heartbeat" in probe:
        yield "the job must call a new address: see `watchtower heartbeat list`"


def _grace(monitor: Row, changes: list[str]) -> dict[str, Any]:
    retries_s = int(monitor["maxretries"] or 0) * int(monitor["retry_interval"] or monitor["interval"])
    if not retries_s:
        changes.append(changed("grace", _GRACE_S, _KUMA_GRACE_S, "a job is never exactly on time"))
    return {"grace": retries_s or _GRACE_S}


def _timing(monitor: Row, probe: Probe, changes: list[str]) -> dict[str, Any]:
    interval_s = int(monitor["interval"])
    # Kuma waits that long for a message, whatever the timeout, and a device may need all of it.
    timeout_s = WAIT_SHARE * interval_s if "topic" in probe else timeout_of(monitor, changes)
    timing: dict[str, Any] = {"interval": interval_s, "timeout": timeout_s}
    if (retries := int(monitor["maxretries"] or 0)) > 0:
        timing["confirm"] = {
            "failures": retries + 1,
            "recheck": float(monitor["retry_interval"] or interval_s),
        }
    return timing
