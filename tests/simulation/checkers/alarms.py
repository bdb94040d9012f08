"""No false alarms: an incident opens only if enough peers really saw the service fail and voted so.

No incident may open if, for the maximum age of a vote, the service was healthy and fewer than a majority of
the peers saw it fail. After the healing, only the deliberate final outage may open one.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace
from simulation.checkers.convergence import outlasts_the_faults
from simulation.configuration import WITHOUT_QUORUM_AFTER_S
from simulation.grouping import WATCHDOG
from simulation.history import History
from simulation.plans import PODS
from simulation.replay import Closed, Opened, Replay, members

from watchtower.core.commands import decode
from watchtower.core.model import Level, NoticeKind, Opinion
from watchtower.core.records.chaos import EXPERIMENT_PREFIX, RESTORE_PREFIX
from watchtower.core.settings import PEER_PREFIX
from watchtower.probes.health import STEP_REMEMBERED_S

OLD_VOTE_S: Final = 22.0
CALM_AFTER_S: Final = 20.0
OF_RUNS: Final = (EXPERIMENT_PREFIX, RESTORE_PREFIX)
"""An experiment that was not restored is alerted after its deadline."""
HOST_TROUBLES: Final = ("slow lookups", "slow disk", "size limit")
UNHEALTHY_S: Final = 10.0
"""A lasting outage may be detected this long after a peer trusts its clock again."""
FIRES_AGAIN_S: Final = 70.0
"""docs/guarantees.md: after a wrong clock has ended an alert, its resends can be ignored for a minute."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every opening or closing of an incident that the votes or the actual events do not justify."""
    services = {service for _, service, _ in history.truth if service != "nightly"}
    for opened in replay.opened.values():
        if opened.service in services:
            yield from _unjustified(opened)
            if not (_was_in_trouble(history, opened) or _is_only_committed_late(history, replay, opened)):
                yield f"#{opened.number} {opened.service} opens at {opened.at:.2f}, though it was well"
        is_own = opened.service == PEER_PREFIX + opened.by
        if is_own and not _was_away(history, opened) and not _distrusts_itself(history, opened):
            yield f"#{opened.number} {opened.service} opens at {opened.at:.2f}, by {opened.by} itself"
        calm_at = max(
            history.healed_at + CALM_AFTER_S, history.clock_set_at + STEP_REMEMBERED_S + UNHEALTHY_S
        )
        is_expected = opened.service == history.calm_service or opened.service.startswith(OF_RUNS)
        is_expected |= opened.name in PODS and any(
            since < opened.at < until for since, until in history.failures(opened.name)
        )
        if opened.name == WATCHDOG and any(map(history.started_with_wrong_clock, history.processes.values())):
            is_expected |= opened.at < history.clock_set_at + FIRES_AGAIN_S
        if opened.at > calm_at and not (
            is_expected or outlasts_the_faults(history, opened.service, opened.reason)
        ):
            yield f"#{opened.number} {opened.service} opens at {opened.at:.2f}, in perfect calm"
    for closed in replay.closed.values():
        # Peers do not vote on a service that has become a heartbeat.
        if closed.service in services and closed.service != history.shape.heartbeat:
            yield from _too_soon(closed)
        yield from _dead_peer_recovers(history, replay.opened[closed.number], closed)
    yield from _late_reminders(history)


def _dead_peer_recovers(history: History, opened: Opened, closed: Closed) -> Iterator[str]:
    lives = (one for one in history.processes.values() if PEER_PREFIX + one.peer == closed.service)
    has_lived = any(one.born < closed.at and one.died > opened.at for one in lives)
    if closed.service.startswith(PEER_PREFIX) and not has_lived:
        yield f"#{closed.number} {closed.service} ends at {closed.at:.2f}, though it has been dead all along"


def _late_reminders(history: History) -> Iterator[str]:
    """Reminders for a service that has long been up."""
    for receipt in history.receipts:
        if receipt.kind not in (NoticeKind.REMINDER, NoticeKind.ESCALATION):
            continue
        changes = [one for one in history.truth if one[1] == receipt.service and one[0] <= receipt.at]
        at, _, condition = changes[-1] if changes else (receipt.at, "", "")
        misled = (one for one in history.misled if one[1] == receipt.service and one[2] <= receipt.at)
        at = max(at, 0.0, *(ended for _, _, _, ended in misled))
        if condition == "well" and receipt.at - at > OLD_VOTE_S:
            yield f"{receipt.channel} is reminded at {receipt.at:.2f}: {receipt.service} is well"


def _was_away(history: History, opened: Opened) -> bool:
    """Whether the peer really was unreachable, because it hung or because it or all others were cut off."""
    if any(0 <= opened.at - one.until < UNHEALTHY_S for one in history.of("paused", opened.by)):
        return True
    peers = {one.peer for one in history.processes.values()}
    spells = {peer: history.of("no quorum", peer) for peer in peers}
    back = {peer for peer in peers if any(0 <= opened.at - one.until < UNHEALTHY_S for one in spells[peer])}
    if back == peers - {opened.by}:
        return True
    away = [spell for spell in history.of("no quorum", opened.by) if spell.until <= opened.at]
    return bool(away) and away[-1].until - away[-1].since < WITHOUT_QUORUM_AFTER_S


def _distrusts_itself(history: History, opened: Opened) -> bool:
    """Whether the peer has reason to be unhealthy: a clock jump, or a failure of its probes or its host."""
    misled = (ended for peer, _, began, ended in history.misled if peer == opened.by and began < opened.at)
    if any(opened.at < ended + UNHEALTHY_S for ended in misled):
        return True
    troubles = (one for what in HOST_TROUBLES for one in history.of(what, opened.by))
    if any(one.since < opened.at < one.until + UNHEALTHY_S for one in troubles):
        return True
    jumps = (at for spell in history.of("clock", opened.by) for at in (spell.since, spell.until))
    return any(0 <= opened.at - at <= STEP_REMEMBERED_S + UNHEALTHY_S for at in jumps)


def _unjustified(opened: Opened) -> Iterator[str]:
    majority = opened.majority
    down, degraded = opened.votes[Opinion.DOWN], opened.votes[Opinion.DEGRADED]
    enough = {
        Level.DOWN: down >= majority,
        Level.DEGRADED: down + degraded >= majority,
        Level.PARTIAL: down + degraded >= 1,
    }
    if not enough.get(opened.level, False):
        level, votes = opened.level.value, _shown(opened.votes)
        yield f"#{opened.number} {opened.service} opens as {level} on the votes {votes}"


def _too_soon(closed: Closed) -> Iterator[str]:
    # If a minority opened the incident, as many peers may close it once none sees the failure.
    is_failing = closed.votes[Opinion.DOWN] + closed.votes[Opinion.DEGRADED] > 0
    needed = closed.majority if is_failing else min(closed.majority, closed.opened_by)
    if closed.votes[Opinion.UP] < needed and closed.reason != "no longer configured":
        yield f"#{closed.number} {closed.service} ends on the votes {_shown(closed.votes)}"


def _shown(votes: dict[Opinion, int]) -> str:
    return ", ".join(f"{count} {opinion.value}" for opinion, count in votes.items() if count)


def _is_only_committed_late(history: History, replay: Replay, opened: Opened) -> bool:
    """Whether it was true when it was proposed, before a loss of the majority, and alerts nobody now."""
    later = (one.at for one in replay.opened.values() if one.service == opened.service and one.at > opened.at)
    until, alert = min(later, default=math.inf), (opened.service, NoticeKind.FIRING)
    # The receipt of a digest has no incident.
    if any(
        one.incident == opened.number or (alert in one.about and opened.at <= one.at < until)
        for one in history.receipts
    ):
        return False
    entries = [one.entry for one in history.log.values() if one.at == opened.at]
    mine = [
        one
        for one in entries
        if any(getattr(part, "service", "") == opened.service for part in members(one.command))
    ]
    proposed = (one.at for one in history.proposals if decode(one.text) in mine)
    return _was_in_trouble(history, replace(opened, at=min(proposed, default=opened.at)))


def _was_in_trouble(history: History, opened: Opened) -> bool:
    since = opened.at - OLD_VOTE_S
    condition = "well"
    for at, service, became in history.truth:
        if service == opened.service and at <= opened.at:
            if at > since and "well" not in (condition, became):
                return True
            if at > since and became != condition:
                return True
            condition = became
    if condition != "well":
        return True
    misled = {
        peer
        for peer, service, began, ended in history.misled
        if service == opened.service and began <= opened.at and ended >= since
    }
    needed = 1 if opened.level is Level.PARTIAL else opened.majority
    return len(misled) >= needed
