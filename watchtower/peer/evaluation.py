"""The evaluation loop: it determines each status, decides as the alerter, and keeps the lease.

A pass that fails is logged and does not renew the lease, so another peer takes over.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from watchtower.clock import IDLE_TICK_S, until_tick
from watchtower.core import upgrade
from watchtower.core.alerting.context import Context
from watchtower.core.commands import Command, Release, Upgrade
from watchtower.core.decide import is_idle, lease_refusal
from watchtower.core.ledger.batches import rounds
from watchtower.core.model import Instant, State
from watchtower.core.settings import (
    PEER_PREFIX,
)
from watchtower.core.status import Submit
from watchtower.peer.pacing import PAUSE_FACTOR, debounce, pause_after_s
from watchtower.peer.parts import LocalState, Parts
from watchtower.peer.shutdown import Shutdown
from watchtower.supervision import TaskSupervisor

log = logging.getLogger("watchtower.peer")

PASS_EVERY_S: Final = 0.25
LONG_STEP_S: Final = 0.1
"""After this much of a pass, other work gets a turn: the next step may take as long again."""
PROPOSING_PAUSE_FACTOR: Final = 0.5
"""The next pass also waits for the commands of this one, which leaves the loop to other work."""
STANDBY_PAUSE_FACTOR: Final = 10.0
STANDBY_PAUSE_S_MAX: Final = 1.0


class EvaluationLoop:
    """Runs a pass at regular ticks, and whenever `wake` is set."""

    def __init__(self, parts: Parts, local: LocalState, shutdown: Shutdown, tasks: TaskSupervisor) -> None:
        self.wake = asyncio.Event()
        self._parts = parts
        self._clock = parts.clock
        self._local = local
        self._shutdown = shutdown
        self._tasks = tasks
        self._deciding: asyncio.Task[None] | None = None
        self._is_idle = False
        self._mixed_releases = ""

    async def run(self) -> None:
        """Run passes until cancelled."""
        pause_s = 0.0
        while True:
            await debounce(self.wake, self._until_pass_s(), pause_s)
            begun = self._clock.now()
            try:
                await self._pass(begun)
            except Exception:  # task root: let the lease expire
                log.exception(
                    "internal error while evaluating services; if it lasts, another peer sends the alerts"
                )
            pause_s = self._pass_pause_s(begun)
            await asyncio.sleep(0)  # noqa: TID251 - the lease takes its step, which sets its next deadline

    def may_sleep(self) -> bool:
        """Whether the cluster is so quiet that the loops may wait for the next idle tick."""
        return self._is_idle and self._local.view.has_quorum and not self._shutdown.phase

    async def step_lease(self, state: State, now: Instant) -> None:
        """Propose to claim, renew or release the alerting lease, if that is due."""
        parts = self._parts
        refusal = parts.cluster.progress.refusal or lease_refusal(
            state,
            self._local.settings,
            self._local.view,
            now,
            unhealthy_reason=parts.vantage.unhealthy_reason(now),
        )
        proposal = parts.lease.step(
            state,
            self._parts.session(state, self._local.settings.me),
            now,
            refusal=self._shutdown.phase or upgrade.lease_refusal(state) or refusal,
            new_id=parts.new_id,
        )
        # Between two slow syncs a renewal can still get out. It would come too late to let this peer alert,
        # but in time to keep the others from taking over.
        if proposal is not None and (parts.cluster.status().can_write or isinstance(proposal, Release)):
            await parts.cluster.submit(proposal, timeout_s=1.0)

    @property
    def _is_proposing(self) -> bool:
        return self._deciding is not None and not self._deciding.done()

    def _until_pass_s(self) -> float:
        lease_s = self._parts.lease.due_boot - self._clock.now().boot
        if lease_s <= 0:  # this peer must not claim the lease for now
            return PASS_EVERY_S
        every_s = IDLE_TICK_S if self.may_sleep() else PASS_EVERY_S
        return min(lease_s, until_tick(self._clock.now().wall, every_s))

    def _pass_pause_s(self, begun: Instant) -> float:
        """A peer without the lease pauses longer: alerts wait for its votes, but not for its passes."""
        lease, now = self._parts.lease, self._clock.now()
        worked_s = now.boot - begun.boot
        if lease.is_held(now):
            return pause_after_s(worked_s, PROPOSING_PAUSE_FACTOR if self._is_proposing else PAUSE_FACTOR)
        longer_s = min(STANDBY_PAUSE_FACTOR * worked_s, STANDBY_PAUSE_S_MAX, lease.due_boot - now.boot)
        return max(pause_after_s(worked_s), longer_s)

    async def _pass(self, now: Instant) -> None:
        cluster, timing = self._parts.cluster, self._local.settings.cluster.timing
        state = cluster.state
        cluster.progress.observe(
            state, self._local.view, timing, now.boot, can_write=cluster.status().can_write
        )
        self._evaluate(state, now)
        # A decision needs the very inputs of these statuses, whatever is applied or reloaded meanwhile.
        context, is_free = Context(state, self._local.settings, self._local.view, now), not self._is_proposing
        state, now = await self._give_way_if_long(state, now)
        may_decide = is_free and self._may_decide(now)
        if may_decide:
            self._parts.agenda.update(context)
            state, now = await self._give_way_if_long(state, now)
        if is_free:
            self._decide(context, may_decide=may_decide and self._may_decide(now))
        self._tasks.once("proposing the lease", self.step_lease(state, now))
        self._upgrade_if_due(state, now)

    def _upgrade_if_due(self, state: State, now: Instant) -> None:
        cluster, settings = self._parts.cluster, self._local.settings
        mixed = upgrade.mixed_releases(state, self._local.view, now)
        if mixed and mixed != self._mixed_releases:
            log.error("%s", mixed)
        self._mixed_releases = mixed
        has_joined = bool(self._parts.session(state, settings.me))
        command = upgrade.due(state, settings, self._local.view, now, has_joined=has_joined)
        if command and cluster.status().can_write and not (self._is_proposing or self._shutdown.phase):
            self._deciding = self._tasks.once("raising the gate", self._raise_gate(command))

    async def _raise_gate(self, command: Upgrade) -> None:
        await _propose(command, self._parts.cluster.submit)

    async def _give_way_if_long(self, state: State, since: Instant) -> tuple[State, Instant]:
        """The state and the time with which the pass goes on."""
        if self._clock.now().boot - since.boot <= LONG_STEP_S:
            return state, since
        await asyncio.sleep(0)  # noqa: TID251 - what has arrived meanwhile is read first
        return self._parts.cluster.state, self._clock.now()

    def _may_decide(self, now: Instant) -> bool:
        return self._parts.lease.is_held(now) and not self._shutdown.phase

    def _evaluate(self, state: State, now: Instant) -> None:
        parts = self._parts
        self._is_idle = False
        status = parts.cluster.status()
        has_quorum = status.has_quorum
        if has_quorum is not self._local.view.has_quorum:
            why = status.stall_reason or (
                "there is no leader" if status.is_linked else "a majority of the peers is not reachable"
            )
            log.warning("%s", "the majority is back" if has_quorum else f"no majority: {why}")
        alone_boot = self._local.view.alone_boot if has_quorum and self._local.view.has_quorum else now.boot
        unlinked = (peer for peer, is_up in status.links.items() if not is_up)
        self._local.view = replace(
            self._local.view,
            links=status.links,
            unlinked_boot={peer: self._local.view.unlinked_boot.get(peer, now.boot) for peer in unlinked},
            namesakes=self._duplicate_peer_names(),
            has_quorum=has_quorum,
            alone_boot=alone_boot,
            unwritable_boot=self._local.view.unwritable_boot if status.can_write else now.boot,
        )
        held_verdicts = parts.observer.observe(state, self._local.settings, self._local.view, now)
        self._local.view = replace(self._local.view, held_verdicts=held_verdicts)
        with self._tasks.contained("the event stream"):
            parts.web.on_verdicts(held_verdicts)

    def _decide(self, context: Context, *, may_decide: bool) -> None:
        parts, state = self._parts, context.state
        commands = parts.agenda.decide(context) if may_decide else ()
        if commands:  # nothing new is decided until all of them are applied or given up
            work = propose(
                rounds(commands, len(context.settings.services)),
                parts.cluster.submit,
                lambda: bool(self._shutdown.phase),
            )
            self._deciding = self._tasks.once("proposing decisions", work)
        elif not (may_decide and parts.agenda.is_behind):
            self._is_idle = is_idle(state, context.view.held_verdicts)

    def _duplicate_peer_names(self) -> dict[str, str]:
        """Peer names that two processes are using, as seen by any peer."""
        known = self._parts.cluster.status().namesakes
        for peer in self._local.settings.cluster.peer_names:
            result = self._local.results.get(PEER_PREFIX + peer)
            reported = str(result.facts.get("namesakes", "")) if result is not None else ""
            known = {**dict(pair.split("=", 1) for pair in reported.split()), **known}
        return known


async def propose(work: Iterable[Sequence[Command]], submit: Submit, is_draining: Callable[[], bool]) -> None:
    """Submit round after round, until a command is not confirmed or this peer starts to drain.

    The next pass derives refused or lost commands again.
    """
    for commands in work:
        if is_draining() or not all(await asyncio.gather(*(_propose(entry, submit) for entry in commands))):
            return


async def _propose(command: Command, submit: Submit) -> bool:
    """Submit one command; False if its outcome is unknown."""
    try:
        answer = await submit(command)
    except ValueError as error:
        log.warning("%s cannot be written: %s", _describe(command), error)
        return True
    if answer is None:
        log.warning("%s was not confirmed in time; it will be checked again", _describe(command))
        return False
    log.debug("%s: %s", _describe(command), answer.reason or "applied")
    return True


def _describe(command: Command) -> str:
    """The type and subject of a command, for the log."""
    kind = type(command).__name__.lower()
    subject = getattr(command, "service", "") or getattr(command, "peer", "") or getattr(command, "id", "")
    return f"{kind} {subject}".strip()
