"""The section `prometheus:`, and what the labels and annotations of an alert mean here."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Annotated, Final

from msgspec import Struct

from watchtower.core.formatting import clean
from watchtower.core.keys import Key, ListOf
from watchtower.core.model import REASON_MAX, Level, Severity
from watchtower.core.records.prometheus import SHORT_MAX, Alert
from watchtower.core.schema.label_matchers import NAME_MAX
from watchtower.core.values import duration, line

USUAL_LABELS: Final = ("alertname", "instance", "job", "source")
LINE_MAX: Final = 16_000
SEVERITIES: Final = {
    **dict.fromkeys(("warning", "warn", "minor", "medium", "ticket"), Severity.WARNING),
    **dict.fromkeys(("info", "informational", "none", "low", "debug"), Severity.INFO),
}


class PrometheusSettings(Struct, frozen=True, kw_only=True):
    """With this section the cluster accepts alerts."""

    labels: Annotated[
        tuple[str, ...],
        Key(
            ListOf(line(NAME_MAX, "label name"), 200),
            "labels of [alerts](prometheus.md) that a mapping under `match:` may use with any "
            "value, besides `alertname`, `instance`, `job` and `source`",
        ),
    ] = ()
    resolve_timeout_s: Annotated[
        float, Key(duration(10, 86_400), "how long an alert without `endsAt` lasts")
    ] = 300.0


def shown_labels(alert: Alert) -> dict[str, str]:
    """The alert's labels for display: each on one line, without anything that looks like a secret."""
    return {_shown(name): _shown(value) for name, value in alert.labels.items()}


def shown_annotations(alert: Alert) -> dict[str, str]:
    """The alert's annotations for display, cleaned by `shown_text`."""
    return {_shown(name): shown_text(text) for name, text in alert.annotations.items()}


def shown_text(text: str) -> str:
    """An annotation for display: with its line breaks, without anything that looks like a secret."""
    lines = (clean(line, LINE_MAX) for line in text.splitlines())
    return re.sub(r"\n{3,}", "\n\n", "\n".join(lines)).strip()


@lru_cache(maxsize=4_096)
def _shown(text: str) -> str:
    return clean(text, SHORT_MAX)


def alert_severity(alert: Alert) -> Severity:
    """The alert's severity. An unknown severity is critical, so that no page is lost."""
    return SEVERITIES.get(_shown(alert.labels.get("severity", "")).lower(), Severity.CRITICAL)


def alert_level(alert: Alert) -> Level:
    """The status of the alert's incident."""
    return Level.DOWN if alert_severity(alert) is Severity.CRITICAL else Level.DEGRADED


def alert_summary(alert: Alert) -> str:
    """The reason of the alert's incident."""
    texts = (
        _shown(alert.annotations.get(name, "")[: 2 * SHORT_MAX])
        for name in ("summary", "message", "description")
    )
    return next(filter(None, texts), "reported by Prometheus")[:REASON_MAX].rstrip(".")


def alert_links(alert: Alert) -> dict[str, str]:
    """The alert's web links by label."""
    given = alert.annotations
    links = {
        "Runbook": given.get("runbook_url") or given.get("runbook", ""),
        "Dashboard": given.get("dashboard_url") or given.get("dashboard", ""),
        "Graph": alert.url,
    }
    cleaned = ((label, clean(url, SHORT_MAX)) for label, url in links.items())
    return {label: url for label, url in cleaned if url.startswith(("http://", "https://"))}
