"""docs/reference/metrics.md: the tables of metrics."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Histogram
from reference.pages import table

from watchtower.web.metrics import families, services
from watchtower.web.metrics.exposition import Family
from watchtower.web.metrics.scrape import Latencies

HEADER = ("metric", "type", "labels", "meaning")


def blocks() -> dict[str, str]:
    """One table for each section of the page."""
    histograms = [
        (f"`{one._name}`", "histogram", ", ".join(one._labelnames), one._documentation)
        for one in vars(Latencies(CollectorRegistry())).values()
        if isinstance(one, Histogram)
    ]
    return {
        "probes": table(HEADER, rows(services.PROBES + families.SIDES)),
        "services": table(
            HEADER,
            rows(
                [
                    *services.VERDICTS,
                    *services.OBJECTIVES,
                    *families.SERVICES,
                    *families.ALERTS,
                    families.QUORUM,
                ]
            ),
        ),
        "notifications": table(HEADER, rows(families.SENDING) + histograms),
        "raft": table(HEADER, rows(families.RAFT)),
        "process": table(HEADER, rows(families.PROCESS + families.REQUESTS + families.STREAMS)),
    }


def rows(declared: list[Family | services.ServiceGauge]) -> list[tuple[str, ...]]:
    """The cells for each family."""
    return [
        (f"`{one.name}`", one.kind, one.labels, f"{one.help} {one.note}{variants(one)}") for one in declared
    ]


def variants(one: Family | services.ServiceGauge) -> str:
    """The values of the last label, where they are fixed."""
    values = getattr(one, "variants", ())
    return f" Values of `{one.labels.split()[-1]}`: {', '.join(values)}." if values else ""
