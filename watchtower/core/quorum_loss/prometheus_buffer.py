"""Prometheus alerts that could not be written to the log.

A peer buffers them, shares them with the peers that it can reach, and writes them when the majority is back.
Meanwhile sender.py treats them like this peer's own probe results.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from watchtower.core.ledger.prometheus import ALERTS_MAX, ALL_ALERTS_BYTES_MAX
from watchtower.core.model import Instant, Level, State, Verdict
from watchtower.core.quorum_loss.progress import PAUSED_S
from watchtower.core.records.prometheus import AHEAD_S, LATE_S, Alert, merged
from watchtower.core.verdicts.prometheus import lifetime_s, verdict_at

ENDED_KEPT_S: Final = 900.0
"""A resolved alert is kept for this long, so that a returning peer's older copy does not fire again."""
KEPT_MAX: Final = 2 * ALERTS_MAX
"""The size of the buffer, including resolved alerts."""
_MOMENT_S: Final = 0.001


class AlertBuffer:
    """The buffered alerts, under the same limits as the ledger's.

    `kept` holds them by subject, and is replaced on every change. `is_settled` means that there is a majority
    and nothing is left to write.
    """

    def __init__(self) -> None:
        self.kept: dict[str, Alert] = {}
        self.is_settled = True
        self._sizes_bytes: dict[str, int] = {}
        self._offered: dict[str, Alert] = {}
        self._needed: frozenset[str] = frozenset()
        self._listening_boot = self._stepped_boot = -math.inf

    def receive(self, sent: Mapping[str, Alert], state: State, now_wall: float) -> bool:
        """Buffer the new and changed alerts of one request. Return False if some did not fit."""
        known, news = overlaid(self.kept, state, now_wall), {}
        for name, alert in sent.items():
            if name not in known and alert.ends_wall <= alert.received_wall:
                # The firing alert may have been posted to another peer.
                news[name] = replace(alert, resolved_wall=alert.ends_wall)
            elif update := merged(known.get(name), alert):
                news[name] = update
        return self._keep(news, state, now_wall)

    def learn(self, alerts: Mapping[str, Alert], state: State, now_wall: float) -> None:
        """Buffer the newer copies among the alerts of another peer, or those saved before a restart."""
        news = {
            name: alert for name, alert in alerts.items() if _is_newer(alert, self.kept.get(name), now_wall)
        }
        self._keep(news, state, now_wall)

    def _keep(self, news: Mapping[str, Alert], state: State, now_wall: float) -> bool:
        """Store the alerts, evicting ended ones if necessary. Return False if a firing alert did not fit.

        An update of a known alert is always stored; at the size limit it keeps its old text.
        """
        if not news:
            return True
        kept, sizes, stored, is_whole = dict(self.kept), self._sizes_bytes, state.alerts or {}, True
        free_bytes = ALL_ALERTS_BYTES_MAX - sum(sizes.values())
        firing = {name for name, alert in kept.items() if alert.expires_wall > now_wall}
        ended = (name for name in self.kept if name not in firing)
        spare = (name for name in ended if not (name in news or name in stored or name in self._needed))
        for name, alert in news.items():
            old, size_bytes = kept.get(name) or stored.get(name), alert.size_bytes
            fires = alert.expires_wall > now_wall
            if fires and not old and len(firing) >= ALERTS_MAX:
                is_whole = False
                continue
            free_bytes += sizes.pop(name, 0)
            while (len(sizes) >= KEPT_MAX or size_bytes > free_bytes) and (gone := next(spare, "")):
                free_bytes += sizes.pop(gone)
                del kept[gone]
            if size_bytes <= free_bytes and (old or len(sizes) < KEPT_MAX):
                kept[name] = alert
            elif old:
                kept[name] = replace(alert, annotations=old.annotations, url=old.url)
            else:
                is_whole &= not fires
                continue
            (firing.add if fires else firing.discard)(name)
            sizes[name] = kept[name].size_bytes
            free_bytes -= sizes[name]
        self.kept, self.is_settled = kept, False
        return is_whole

    def listen(self, boot: float) -> None:
        """Track since when this peer could receive resends. Call this in every step."""
        if boot - self._stepped_boot > PAUSED_S:
            self._listening_boot = boot
        self._stepped_boot = boot

    def note_busy(self, for_s: float) -> None:
        """Record that this peer could receive resends for so long since the latest step."""
        self._stepped_boot += for_s

    def verdicts(self, state: State, now: Instant) -> dict[str, Verdict]:
        """The status of every alert. Like the cluster, this peer waits for a resend after an absence."""
        since_wall = max(now.wall - (now.boot - self._listening_boot), min(state.watch.since_wall, now.wall))
        found = {}
        for name, alert in overlaid(self.kept, state, now.wall).items():
            is_open = name in self.kept or state.service(name).open
            is_awaited = is_open and now.wall < since_wall + lifetime_s(alert)
            found[name] = verdict_at(alert, now.wall, is_awaited=is_awaited)
        return found

    def note_expired(self, verdicts: Mapping[str, Verdict], state: State, now_wall: float) -> None:
        """Set the lifetime of expired alerts to zero, so that a restart or the majority cannot renew it."""
        news = {}
        for name, alert in overlaid(self.kept, state, now_wall).items():
            is_open = name in self.kept or state.service(name).open
            if is_open and verdicts[name].level is Level.UP and not alert.is_resolved and lifetime_s(alert):
                at_wall = alert.expires_wall
                news[name] = replace(alert, received_wall=at_wall, ends_wall=at_wall + _MOMENT_S, slack_s=0.0)
        self._keep(news, state, now_wall)

    def unwritten(self, state: State, now_wall: float) -> dict[str, Alert]:
        """The buffered alerts that the ledger neither has nor has refused."""
        stored = state.alerts or {}
        news = {
            name: alert
            for name, alert in self.kept.items()
            if self._offered.get(name) is not alert and _is_newer(alert, stored.get(name), now_wall)
            if (name in stored or now_wall < alert.ends_wall) and merged(stored.get(name), alert)
        }
        for incident in state.incidents.values() if news else ():
            name = incident.service  # it may have ended so long ago that only its incident is left
            if name in news and name not in stored and news[name].received_wall < incident.closed_wall:
                del news[name]
        return news

    def note_offered(self, alerts: Mapping[str, Alert]) -> None:
        """Record that the ledger has accepted or refused these alerts."""
        self._offered |= alerts

    def tidy(self, needed: Iterable[str], state: State, now_wall: float, *, is_back: bool) -> None:
        """Drop outdated alerts. Keep the `needed` ones for their messages, even if the ledger drops them."""
        self._needed, stored = frozenset(needed), state.alerts or {}
        self.learn({name: stored[name] for name in sorted(self._needed) if name in stored}, state, now_wall)
        unwritten = self.unwritten(state, now_wall) if is_back else stored
        kept = {
            name: alert
            for name, alert in self.kept.items()
            if name in self._needed
            or name in unwritten
            or (
                (not is_back or (alert.is_resolved and name not in stored))
                and now_wall < alert.expires_wall + ENDED_KEPT_S
            )
        }
        self.is_settled = not kept or (is_back and not unwritten)
        if len(kept) < len(self.kept):
            self.kept, self._sizes_bytes = kept, {name: self._sizes_bytes[name] for name in kept}
            self._offered = {name: alert for name, alert in self._offered.items() if name in kept}


def overlaid(kept: Mapping[str, Alert], state: State, now_wall: float) -> dict[str, Alert]:
    """All alerts, each from the ledger or from the buffer, whichever copy is newer."""
    stored = state.alerts or {}
    return stored | {
        name: alert
        for name, alert in kept.items()
        if name not in stored or _is_newer(alert, stored[name], now_wall)
    }


def _is_newer(alert: Alert, known: Alert | None, now_wall: float) -> bool:
    """True if `alert` should replace `known`.

    Of two firing copies, the one that ends later wins. A copy dated by a clock that was ahead always loses.
    """
    if alert.received_wall > now_wall + (LATE_S if known is None else AHEAD_S):
        return False
    if known is None or known.received_wall > now_wall + AHEAD_S:
        return True
    if alert.is_resolved is known.is_resolved:
        return (alert.ends_wall, alert.received_wall) > (known.ends_wall, known.received_wall)
    return alert.received_wall > known.received_wall
