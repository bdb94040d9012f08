"""Converts Helm values and the operator's Probe objects to modules and scrape jobs."""

from __future__ import annotations

from typing import Any, Final

from watchtower.importers.foreign_yaml import mapping, parse
from watchtower.importers.kubernetes import Found, at, merge_values
from watchtower.importers.result import Result
from watchtower.importers.section import Section, key_list

_INTERVAL: Final = "30s"
_AS_TARGET: Final = {"source_labels": ["__address__"], "target_label": "__param_target"}
_PROBES: Final = ("Probe", "VMProbe")
_JOBS: Final = ("additionalScrapeConfigs", "extraScrapeConfigs")
_CHART_MODULES: Final = {
    "http_2xx": {"prober": "http", "timeout": "5s", "http": {"preferred_ip_protocol": "ip4"}}
}
_CHART_TARGET: Final = {"module": "http_2xx", "interval": _INTERVAL, "scrapeTimeout": _INTERVAL}


def is_wanted(found: Found) -> bool:
    """Whether the mapping contains modules, jobs or targets."""
    content = found.content
    if content.get("kind") in _PROBES or _is_chart(found) or any(content.get(key) for key in _JOBS):
        return True
    is_only_global = not found.keys and bool(at(content, "global", "scrape_interval"))
    return is_only_global or bool(
        content.keys() & {"modules", "scrape_configs", "scrape_config_files", "job_name"}
    )


def native_config(found: Found, result: Result) -> dict[str, Any]:
    """Rewrite the mapping with the keys of blackbox.yml and prometheus.yml."""
    content = found.content
    if content.get("kind") in _PROBES:
        return {"scrape_configs": [_operator_job(Section(content), result)]}
    if _is_chart(found):
        result.note("The module http_2xx inherits the chart's defaults, such as a timeout of 5s.")
        modules = merge_values(_CHART_MODULES, mapping(at(content, "config", "modules")))
        return {
            "modules": modules,
            "scrape_configs": _chart_jobs(Section(content.get("serviceMonitor")), result),
        }
    for key in _JOBS:
        if jobs := content.get(key):
            jobs = next(iter(parse(jobs, f"`{key}` in {found.path}")), []) if isinstance(jobs, str) else jobs
            times = {
                "scrape_interval": content.get("scrapeInterval") or _INTERVAL,
                "scrape_timeout": content.get("scrapeTimeout"),
            }
            if key == "extraScrapeConfigs":
                times = at(content, "server", "global")
            own = Section(at(content, "serverFiles", "prometheus.yml")).entries("scrape_configs")
            return {"global": times, "scrape_configs": [*own, *(jobs if isinstance(jobs, list) else ())]}
    return {"scrape_configs": [content]} if "job_name" in content else content


def _is_chart(found: Found) -> bool:
    """Whether these are the values of prometheus-blackbox-exporter."""
    release = found.parents[-1] if found.keys[-1:] == ("values",) else {}
    is_named = "blackbox-exporter" in str(at(release, "chart", "spec", "chart"))
    return is_named or bool(
        at(found.content, "config", "modules") or at(found.content, "serviceMonitor", "targets")
    )


def _chart_jobs(monitor: Section, result: Result) -> list[dict[str, Any]]:
    if monitor.entries("targets") and not monitor.flag("enabled"):
        result.note("`serviceMonitor.enabled` is not true in these values; its targets are imported anyway.")
    jobs = []
    for target in monitor.sections("targets"):
        one = Section(_CHART_TARGET | monitor.section("defaults").content | target.content)
        labels = {"target": one.text("name"), **one.pairs("additionalMetricsRelabels")}
        rules = [
            *target.entries("additionalRelabeling"),
            *monitor.section("defaults").entries("additionalRelabeling"),
        ]
        jobs.append(
            {
                "job_name": one.text("name"),
                "metrics_path": "/probe",
                "scrape_interval": one.text("interval"),
                "scrape_timeout": one.text("scrapeTimeout"),
                "params": {"module": one.text("module"), "hostname": one.text("hostname")},
                "static_configs": [{"targets": [one.text("url")], "labels": labels}],
                "relabel_configs": [_AS_TARGET, *rules],
            }
        )
    return jobs


def _operator_job(probe: Section, result: Result) -> dict[str, Any]:
    """The scrape job that the operator generates for a Probe or for a VictoriaMetrics VMProbe."""
    spec = probe.section("spec")
    prober = spec.section("vmProberSpec" if "vmProberSpec" in spec.content else "prober")
    static = spec.section("targets").section("staticConfig")
    params = {param.text("name"): param.texts("values") for param in spec.sections("params")}
    labels = {"namespace": probe.section("metadata").text("namespace")} | static.pairs("labels")
    job = {
        "job_name": spec.text("jobName") or probe.section("metadata").text("name"),
        "metrics_path": prober.text("path", "/probe"),
        "scrape_interval": spec.text("interval", _INTERVAL),
        "scrape_timeout": spec.text("scrapeTimeout"),
        "params": params | ({"module": spec.text("module")} if spec.text("module") else {}),
        "static_configs": [{"targets": static.texts("static", "targets"), "labels": labels}],
        "relabel_configs": [_AS_TARGET, *static.entries("relabelingConfigs")],
    }
    is_discovered = "ingress" in spec.section("targets").content
    prober.ignore("url", "scheme")
    spec.section("targets").ignore("ingress")
    if unread := key_list(spec.unread()):
        result.lose("job", str(job["job_name"]), f"no equivalent of {unread}")
    return job | ({"kubernetes_sd_configs": "ingress"} if is_discovered else {})
