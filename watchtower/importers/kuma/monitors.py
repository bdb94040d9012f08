"""Converts Uptime Kuma's monitors to services, with their timing, groups, tags and notifications."""

from __future__ import annotations

import re
import secrets
from collections import defaultdict
from typing import Any, Final
from urllib.parse import urlsplit

from watchtower.core.rules.matching import PATTERNS_MAX
from watchtower.importers.kuma.database import Database, Row, converting
from watchtower.importers.kuma.probes import probes_of
from watchtower.importers.result import Result
from watchtower.importers.text import duration, line, slug
from watchtower.probes.kinds.domain import registered_domain

INTERVAL_S: Final = 60
_FORM_TIMEOUT_S: Final = 48
_DAY_S: Final = 86_400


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
        repeat = _within("the reminder interval", repeat_s, 60, 7 * _DAY_S, lost) if repeat_s else ""
        shared = {
            **({} if monitor["type"] == "push" else _timing(monitor, lost)),
            "group": line(" / ".join(group.text("name") for group in groups), 60) or None,
            "labels": self._labels(monitor, lost) or None,
            # Only a route can set reminders, and `alert:` would take precedence over it.
            "alert": None if repeat or alert == self._default_alert else alert,
            "enabled": None if all(one["active"] for one in (monitor, *groups)) else False,
        }
        for number, probe in enumerate(probes, 1):
            name = monitor.text("name") + f" ({number})" * (len(probes) > 1)
            host = probe.get("dns") or _first_host(probe.get("url", ""))
            key = self._result.add_service(
                name, probe | shared, hint=host, comment=monitor.text("description")
            )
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
            if "heartbeat" in probe:
                self._result.sections.setdefault("http", {"ping_key": secrets.token_urlsafe(24)})
                self._result.note(
                    f"The job of {key} must call a new address: see `watchtower heartbeat list`."
                )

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
            name, value = slug(tag).replace("-", "_"), line(link.text("value"), 200)
            if not name:
                name, value = f"tag_{link['tag_id']}", value or line(tag, 200)
            elif name[0].isdigit() or name in ("service", "group", "severity", "level"):
                name = f"tag_{name}"
            if name in labels or len(labels) == 20:
                lost.append(
                    f"the tag `{tag}: {value}` is left out: the limit is 20 labels, with one value each"
                )
            else:
                labels[name] = value or "true"
        return labels


def matches(keys: list[str]) -> list[dict[str, list[str]]]:
    """The `match:` values that together name these services, each within the pattern limit."""
    return [{"service": keys[start : start + PATTERNS_MAX]} for start in range(0, len(keys), PATTERNS_MAX)]


def _timing(monitor: Row, lost: list[str]) -> dict[str, Any]:
    interval_s, timeout_s = int(monitor["interval"]), float(monitor["timeout"] or 0)
    timing: dict[str, Any] = {}
    if interval_s != INTERVAL_S:
        timing["interval"] = _within("the interval", interval_s, 1, _DAY_S, lost)
    # Kuma's form fills in 80% of the interval by itself.
    if timeout_s not in (0, _FORM_TIMEOUT_S) and abs(timeout_s - 0.8 * interval_s) >= 1:
        timing["timeout"] = _within("the timeout", timeout_s, 0.1, min(interval_s, 300), lost)
    if (retries := int(monitor["maxretries"] or 0)) > 0:
        if retries > 99:
            lost.append(f"it has 99 retries, not {retries}")
        recheck = _within("the retry interval", monitor["retry_interval"] or interval_s, 0.1, 300, lost)
        timing["confirm"] = {"failures": min(retries, 99) + 1, "recheck": recheck}
    return timing


def _within(what: str, wanted_s: float, low_s: float, high_s: float, lost: list[str]) -> str:
    allowed_s = min(max(wanted_s, low_s), high_s)
    if allowed_s != wanted_s:
        lost.append(f"{what} is {duration(allowed_s)}, not {duration(wanted_s)}")
    return duration(allowed_s)


def _first_host(url: str) -> str:
    """The first host in a URL. A database URL may list several."""
    authority = re.split("[/?#]", url.partition("//")[2], maxsplit=1)[0]
    return urlsplit("//" + authority.rpartition("@")[2].partition(",")[0]).hostname or ""
