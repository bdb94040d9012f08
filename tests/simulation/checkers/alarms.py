"""No false alarms: an incident opens only if enough peers really saw the service fail and voted so.

No incident may open if, for the maximum age of a vote, the service was healthy and fewer than a majority of
the peers saw it fail. After the healing, only the deliberate final outage may open one.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace
from simulation import audience
from simulation.checkers.convergence import keeps_crashing
from simulation.exemptions import Exemption, longer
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
JOB: Final = "nightly"
LOSS_S: Final = 10
HOST_TROUBLES: Final = ("slow lookups", "slow disk", "size limit")


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every opening or closing of an incident that the votes or the actual events do not justify."""
    services = {service for _, service, _ in history.truth if service != "nightly"}
    for opened in replay.opened.values():
        if opened.service in services:
            yield from _unjustified(opened)
            if not (_was_in_trouble(history, opened) or _is_only_committed_late(history, replay, opened)):
                yield f"#{opened.number} {opened.service} opens at {opened.at:.2f}, though it was well"
        is_own = opened.service == PEER_PREFIX + opened.by
        if is_own and not _distrusts_itself(history, opened):
            yield f"#{opened.number} {opened.service} opens at {opened.at:.2f}, by {opened.by} itself"
        calm_at = history.healed_at + CALM_AFTER_S + audience.round_s(history.shape, opened.service)
        if opened.at > calm_at and not _is_expected(history, opened):
            yield f"#{opened.number} {opened.service} opens at {opened.at:.2f}, in perfect calm"
    for closed in replay.closed.values():
        # Peers do not vote on a service that has become a heartbeat.
        if closed.service in services and closed.service != history.shape.heartbeat:
            yield from _too_soon(closed)
        yield from _dead_peer_recovers(history, replay.opened[closed.number], closed)
    yield from _late_reminders(history)
    yield from _blamed(history, replay)


def _is_expected(history: History, opened: Opened) -> bool:
    """Whether an incident may open long after the healing."""
    if opened.service == history.calm_service or opened.service.startswith(OF_RUNS):
        return True
    if opened.name in PODS and any(
        since < opened.at < until for since, until in history.failures(opened.name)
    ):
        return True
    grant, at = history.exemptions.grant, opened.at
    return (
        keeps_crashing(history, opened.service, opened.reason, at)
        or grant(Exemption.WRONG_CLOCK, at, history.wrong_clocks())
        or (
            opened.name == WATCHDOG
            and grant(Exemption.STARTED_WITH_WRONG_CLOCK, at, history.starts_with_wrong_clock())
        )
    )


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
        if condition == "well" and receipt.at - at > OLD_VOTE_S + audience.round_s(
            history.shape, receipt.service
        ):
            yield f"{receipt.channel} is reminded at {receipt.at:.2f}: {receipt.service} is well"


def _blamed(history: History, replay: Replay) -> Iterator[str]:
    """Incidents of a punctual job, whose pings were refused for lack of a majority."""
    for opened in replay.opened.values():
        if opened.service != JOB or any(since < opened.at for since, _ in history.failures(JOB)):
            continue
        recent = [one for one in history.seconds if opened.at - LOSS_S - 4 < one.at < opened.at]
        is_lost = sum(not one.has_majority for one in recent) >= LOSS_S
        born = max(one.born for one in history.processes.values() if one.born < opened.at)
        if is_lost and born < recent[0].at - LOSS_S:
            yield f"#{opened.number} blames {JOB} at {opened.at:.2f} for pings that no peer could record"


def _distrusts_itself(history: History, opened: Opened) -> bool:
    """Whether the peer has reason to be unhealthy: a clock jump, or a failure of its probes or its host."""
    misled = [(since, until) for peer, _, since, until in history.misled if peer == opened.by]
    troubles = longer(misled, audience.slowest_s(history.shape))
    troubles += [span for what in HOST_TROUBLES for span in history.spans(what, opened.by)]
    troubles += [(at, at + STEP_REMEMBERED_S) for span in history.spans("clock", opened.by) for at in span]
    return history.exemptions.grant(Exemption.ALERTER_IS_UNHEALTHY, opened.at, troubles)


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
    proposed_at = min(proposed, default=opened.at)
    was_true = _was_in_trouble(history, replace(opened, at=proposed_at))
    return was_true and history.exemptions.grant(Exemption.LATE_COMMIT, opened.at, history.hindrances())


def _was_in_trouble(history: History, opened: Opened) -> bool:
    since = opened.at - OLD_VOTE_S - audience.round_s(history.shape, opened.service)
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
