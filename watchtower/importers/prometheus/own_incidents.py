"""Routes incidents of peers, channels and probed services, which Alertmanager's routes do not anticipate."""

from __future__ import annotations

from typing import Any, Final

from watchtower.core.records.chaos import RESTORE_PREFIX
from watchtower.core.records.prometheus import ALERT_PREFIX
from watchtower.core.rules.channels import ALWAYS_FIRING
from watchtower.core.rules.matching import fits
from watchtower.core.schema.channel_kinds import PAGERS
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.importers.prometheus.routes import FlatRoute
from watchtower.importers.result import Result

_NOT_POSTED: Final = {"service": ["*", f"!{ALERT_PREFIX}*"]}
_ITSELF: Final = {"service": [CLUSTER_SUBJECT, f"{PEER_PREFIX}*", f"{RESTORE_PREFIX}*", f"!{ALERT_PREFIX}*"]}
_LEVELS: Final = {"critical": "down", "warning": "degraded"}


def arrange_channels(rows: list[FlatRoute], result: Result) -> None:
    """Mark dead man's switches, and move the best channel for unrouted messages to the front."""
    ranks = {}
    for name in result.channels:
        channel, routes = result.channel(name), [row for row in rows if name in row.notify]
        is_switch = bool(routes) and all(map(_is_always_firing, routes))
        if is_switch and "format" in channel:
            result.channels[name] = channel | {"dead_mans_switch": True}
            result.note(
                f"{name} is treated as a dead man's switch: it gets the firing alert and nothing else, "
                f"every {routes[0].repeat}, even if `group_interval` is longer."
            )
        is_pager = channel["url"].partition(":")[0] in PAGERS
        is_unfit = (is_switch, not routes, result.is_placeholder(name), name not in rows[-1].notify)
        ranks[name] = (*is_unfit, is_pager, "format" in channel)
    result.channels = {name: result.channels[name] for name in sorted(ranks, key=ranks.__getitem__)}


def with_own_routes(
    rows: list[FlatRoute], routes: list[dict[str, Any]], result: Result
) -> list[dict[str, Any]]:
    """The `routes` of `rows`, with one for watchtower's own incidents before each that would drop them."""
    people = [name for name in result.channels if "dead_mans_switch" not in result.channel(name)][:1]
    if not people:
        result.note(
            "To do: no receiver notifies a person. Add a channel under `notify:`, and name it in `routes`."
        )
        return routes
    dropped: dict[int, list[str]] = {}
    unheard = []
    for severity, level in _LEVELS.items():
        facts = {"service": CLUSTER_SUBJECT, "severity": severity, "level": level}
        last = next(at for at, row in enumerate(rows) if not row.is_continued and fits(row.match, facts))
        taken = [row for row in rows[: last + 1] if row.notify and fits(row.match, facts)]
        always = [name for row in taken if not row.active for name in row.notify]
        if not taken:
            dropped.setdefault(last, []).append(severity)
        elif people[0] not in always and all("format" in result.channel(name) for name in always):
            unheard.append(severity)
    made = list(routes)
    for place, severities in sorted(dropped.items(), reverse=True):
        route: dict[str, Any] = {"match": _NOT_POSTED, "notify": people}
        if rows[place].match:
            # A service with labels may pass the silent route, and must still reach its own.
            route |= {"match": _NOT_POSTED | {"severity": severities}, "continue": True}
        made.insert(place, route)
        result.note(
            "Alertmanager's routes would send some failures of peers and probed services to nobody. "
            f"An added route, which matches no posted alert, sends them to {people[0]}."
        )
    if unheard:
        made.insert(0, {"match": _ITSELF | {"severity": unheard}, "notify": people, "continue": True})
        result.note(
            "Alertmanager's routes would send some failures of peers only at certain hours, or only to "
            f"webhooks. The first route is added, and sends them to {people[0]} too, at any time."
        )
    return made


def _is_always_firing(row: FlatRoute) -> bool:
    for term in row.match:
        names = set(term.patterns[0].strip("^$()").split("|")) - {"InfoInhibitor"}
        if (
            term.label == "alertname"
            and not term.is_not
            and names
            and all(map(ALWAYS_FIRING.fullmatch, names))
        ):
            return True
    return False
