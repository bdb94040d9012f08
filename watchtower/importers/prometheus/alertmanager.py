"""`import alertmanager`: receivers become channels, and the tree of routes a list."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from watchtower.core.model import Severity
from watchtower.importers.foreign_yaml import documents
from watchtower.importers.prometheus.receivers import add_receiver
from watchtower.importers.prometheus.routes import Tree, matchers, shown
from watchtower.importers.prometheus.section import Section
from watchtower.importers.result import CannotImport, Result

RECEIVERS_MAX: Final = 2_000


def convert(paths: Sequence[Path]) -> Result:
    """Convert one alertmanager.yml."""
    found = [one for path in paths for one in documents(path) if "route" in one]
    if len(found) != 1 or len(paths) != 1:
        raise CannotImport(
            "expected one file with one `route:` at its top level; from Kubernetes, take the "
            "alertmanager.yaml out of the Secret"
        )
    file, result = Section(found[0]), Result("Alertmanager")
    if len(given := file.sections("receivers")) > RECEIVERS_MAX:
        raise CannotImport(f"more than {RECEIVERS_MAX:,} receivers; remove those that no route names")
    shared = file.section("global")
    receivers = {one.text("name"): add_receiver(one, shared, result) for one in given}
    intervals = [*file.sections("time_intervals"), *file.sections("mute_time_intervals")]
    Tree(result, receivers, {one.text("name"): one for one in intervals}).convert(Section(found[0]["route"]))
    file.ignore("route")
    _declare_labels(result)
    for rule in file.sections("inhibit_rules"):
        name = f"{shown(matchers(rule, 'source_'))} mutes {shown(matchers(rule, 'target_'))}"
        equal = ", ".join(rule.texts("equal"))
        reason = (
            f"both alerts are sent; add `unless on ({equal})` to the muted rule in Prometheus. "
            "For watchtower's own services use `needs:`; degraded and down are one incident already"
        )
        result.skip("inhibition", name, reason)
    grouping = "each alert is an incident of its own, and many at once are sent as a digest"
    result.skip("setting", "group_by, group_wait, group_interval", grouping)
    if file.entries("templates"):
        result.skip("setting", "templates", "Go templates are not read; see a channel's `template`")
    for key in file.unread():
        result.skip("setting", key.strip("`"), "there is no equivalent, or no channel uses it")
    result.note("The first two reminders come after 30m and 2h, unless `repeat` is shorter.")
    result.note("To do: list every peer under `alerting.alertmanagers` in prometheus.yml.")
    return result


def _declare_labels(result: Result) -> None:
    """Switch alerts from Prometheus on, with the labels that the routes match."""
    matches = [route.get("match", {}) for route in result.sections.get("routes", ())]
    severities = {value.removeprefix("!") for match in matches for value in Section(match).texts("severity")}
    renamed = ["level"]
    if any("*" in value for match in matches for value in Section(match).texts("service")):
        # A wildcard could match the name of the incident, which every alert has as a second `service`.
        renamed.append("service")
    if not severities <= {severity.value for severity in Severity}:
        # Mapped to our three severities, the routes for `error` and `page` would become one.
        renamed.append("severity")
    elif severities:
        result.note(
            "An alert with no severity or an unknown one takes the routes for `critical`. "
            "To match the label as Prometheus sent it, use `prometheus_severity` and list it in `labels`."
        )
    for match in matches:
        for label in (one for one in renamed if one in match):
            match[f"prometheus_{label}"] = match.pop(label)
            result.note(
                f"Routes match `prometheus_{label}`, the alert's own `{label}`; services do not have it."
            )
    labels = {label for match in matches for label in match} - {"severity"}
    if "source" in labels:
        result.note("An alert without the label `source` has `source=prometheus` here.")
    result.sections["prometheus"] = {"labels": sorted(labels) or ["alertname"]}
