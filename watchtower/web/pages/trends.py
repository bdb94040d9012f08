"""The history of a service as the pages show it: its bar, its uptime and its latency."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from itertools import islice, zip_longest
from typing import Final

from markupsafe import Markup
from msgspec import Struct

from watchtower.core.formatting import duration, span, utc
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import WINDOW_MAX_S, Outage, Period, Status, Uptime
from watchtower.core.model import Incident
from watchtower.core.rules import placement
from watchtower.core.rules.schedules import zone
from watchtower.core.status import Latencies, Snapshot
from watchtower.web import charts

_MINUTE: Final = "%Y-%m-%d %H:%M"
_TICKS: Final = 4
_ASKED_FOR_AGE: Final = 50


class Window(Struct, frozen=True):
    """A period that a page can show, and the length of one cell of its bar."""

    name: str
    text: str
    length_s: int
    step_s: int


WINDOWS: Final = {
    window.name: window
    for window in (
        Window("1h", "1 hour", 3_600, 60),
        Window("24h", "24 hours", DAY_S, 1_800),
        Window("7d", "7 days", 7 * DAY_S, 10_800),
        Window("30d", "30 days", 30 * DAY_S, DAY_S),
        Window("90d", "90 days", 90 * DAY_S, DAY_S),
    )
}


class Trend(Struct, frozen=True, kw_only=True):
    """The history that is shown next to a service in a list.

    `elsewhere` names its peers if this one is not among them, and so has no latency to show.
    `is_so_far`: `uptime` is from too little data to stand for the whole window.
    """

    elsewhere: tuple[str, ...]
    bar: Markup
    uptime: str
    is_so_far: bool
    line: Markup
    latency: str


class LatencyChart(Struct, frozen=True, kw_only=True):
    """The drawing with the labels of its axes: `scale` from the top, `ticks` from the left, without now."""

    drawing: Markup
    scale: tuple[str, ...]
    ticks: list[datetime]


def fitting_window(uptime: Uptime, names: Iterable[str]) -> Window:
    """The shortest window that holds the whole history, so that a new cluster has no empty bars."""
    periods = (uptime.window(name, WINDOW_MAX_S) for name in islice(names, _ASKED_FOR_AGE))
    age_s = max((WINDOW_MAX_S - period.no_data_s for period in periods), default=0)
    return next(window for window in WINDOWS.values() if window.length_s >= age_s)


def trend(snap: Snapshot, name: str, window: Window) -> Trend:
    """The bar and uptime by the cluster's statuses, and the latency of this peer's latest probes."""
    line, service = snap.latency.line(name), snap.settings.services.get(name)
    voters = placement.voters(snap.state, service) if service and service.is_placed else ()
    period = snap.uptime.window(name, window.length_s)
    return Trend(
        elsewhere=() if snap.settings.me in voters else voters,
        bar=uptime_bar(snap.uptime, name, window),
        uptime=period.percent_so_far or "-",
        is_so_far=period.ratio is None and period.counted_s > 0,
        line=charts.sparkline(line, "Latency of the latest probes") if line else Markup(),
        latency=latency_text(line[-1]) if line else "",
    )


def uptime_bar(uptime: Uptime, name: str, window: Window) -> Markup:
    """The bar of a service. Each cell that was not simply up says on hover what happened."""
    count = window.length_s // window.step_s
    periods = (
        uptime.days(name, count) if window.step_s == DAY_S else uptime.recent(name, count, window.step_s)
    )
    return _bar(periods, uptime.window(name, window.length_s), window, uptime.timezone)


def latency_chart(
    latencies: Latencies, outages: Iterable[Outage], incidents: Sequence[Incident]
) -> LatencyChart | None:
    """A line for each peer, with the outages behind them; None if no peer has measured anything."""
    lines, from_wall, step_s = list(latencies.peers.values()), latencies.from_wall, latencies.step_s
    titles = []
    for at, values in enumerate(zip_longest(*lines)):
        pairs = zip(latencies.peers, values, strict=True)
        measured = [f"{peer}: {latency_text(value)}" for peer, value in pairs if value is not None]
        titles.append("\n".join((utc(from_wall + at * step_s, _MINUTE), *measured)) if measured else "")
    if not any(titles):
        return None
    length_s, top = len(titles) * step_s, charts.axis_top(lines)
    bands = [
        charts.Band(
            (one.from_wall - from_wall) / length_s,
            (one.to_wall - from_wall) / length_s,
            one.status,
            _outage_text(one, incidents),
        )
        for one in outages
        if one.to_wall > from_wall
    ]
    return LatencyChart(
        drawing=charts.chart(
            lines, bands, titles, "Median latency by peer. The table below has the figures."
        ),
        scale=(latency_text(top), latency_text(top / 2), "0"),
        ticks=[datetime.fromtimestamp(from_wall + length_s * at / _TICKS, UTC) for at in range(_TICKS)],
    )


def latency_text(latency_ms: float | None) -> str:
    """`81 ms`, `0.4 ms`, `2.31 s`; a dash when there is none."""
    return "-" if latency_ms is None else span(latency_ms / 1_000)


def period_text(period: Period) -> str:
    """`down 4 min, maintenance 1 h`; "" if it was up whenever there is data."""
    parts = (
        (Status.DOWN, period.down_s),
        (Status.DEGRADED, period.degraded_s),
        (Status.PARTIAL, period.partial_s),
        (Status.MAINTENANCE, period.maintenance_s),
        (Status.UNKNOWN, period.unknown_s),
    )
    return ", ".join(f"{status} {duration(lasted_s)}" for status, lasted_s in parts if lasted_s)


@lru_cache(maxsize=256)
def _bar(periods: tuple[Period, ...], whole: Period, window: Window, timezone: str) -> Markup:
    cells = []
    for period in periods:
        if period.status in (Status.UP, Status.NO_DATA):
            title = period.status.replace("_", " ")
        elif window.step_s == DAY_S:
            day = datetime.fromtimestamp(period.from_wall, zone(timezone))
            title = f"{day:%Y-%m-%d} ({timezone})\n{period_text(period)}"
        else:
            title = f"{utc(period.from_wall, _MINUTE)}\n{period_text(period)}"
        cells.append(charts.Cell(period.status, title))
    return charts.bar(cells, f"Last {window.text}: {period_text(whole) or whole.status.replace('_', ' ')}")


def _outage_text(outage: Outage, incidents: Sequence[Incident]) -> str:
    numbers = "".join(
        f", incident #{one.number}"
        for one in incidents
        if one.since_wall < outage.to_wall and (one.is_open or one.closed_wall > outage.from_wall)
    )
    lasted = duration(outage.to_wall - outage.from_wall)
    return f"{utc(outage.from_wall, _MINUTE)}\n{outage.status} for {lasted}{numbers}"
