"""A Prometheus server with one rule: it sends an alert for each pod that fails, to every peer."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from simulation.grouping import GROUP_OF, WATCHDOG
from simulation.plans import PODS
from simulation.process import Process

from watchtower.core.commands import PutAlerts
from watchtower.core.records.prometheus import Alert, alert_subject, fingerprint, merged
from watchtower.core.view import is_clock_off

if TYPE_CHECKING:
    from simulation.world import World

SEND_EVERY_S: Final = 5.0
VALID_S: Final = 4 * SEND_EVERY_S


class Prometheus:
    """It repeats what fires and what has ended, as the real one does, unless it `is_dead`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._spans: dict[str, tuple[float, float]] = {}
        """By pod, in true time: since when it fires, and until when (0 while it does)."""
        self.is_dead = False
        self.always_firing = (WATCHDOG,) * world.plan.shape.has_groups
        self._spans |= dict.fromkeys(self.always_firing, (0.0, 0.0))

    def send(self) -> None:
        """Evaluate the rule and send, now and from now on."""
        world, now = self._world, self._world.time.now
        world.time.after(SEND_EVERY_S, self.send)
        if self.is_dead:
            return
        for pod in PODS:
            since, until = self._spans.get(pod, (0.0, now))
            if world.targets.true(pod) != "well":
                self._spans[pod] = (now if until else since), 0.0
            elif not until:
                self._spans[pod] = since, now
        for process in world.living:
            if self._spans and not process.loop.is_paused and process.raft.is_started:
                process.loop.call_soon(self._receive, process)

    def _receive(self, process: Process) -> None:
        """Like the HTTP handler, which writes only what is new, and keeps what it cannot write."""
        snap = process.peer.snapshot()
        to_wall = self._world.true_wall - self._world.time.now
        sent = {}
        for pod, (since, until) in self._spans.items():
            labels = {"alertname": "PodRestarts", "instance": "exporter", "namespace": "shop", "pod": pod}
            if self._world.plan.shape.has_groups:
                labels["namespace"] = GROUP_OF.get(pod, "monitoring")
            alert = Alert(
                labels=labels,
                annotations={
                    "summary": "A pod keeps restarting",
                    "minute": f"{self._world.time.now // 60:.0f}",
                },
                starts_wall=since + to_wall,
                ends_wall=(until or self._world.time.now + VALID_S) + to_wall,
                received_wall=snap.now.wall,
            )
            subject = alert_subject(alert, fingerprint(labels))
            sent[subject] = alert
            self._world.history.pods[subject] = pod
        if is_clock_off(process.name, snap.view):
            return
        news = {name: one for name, one in sent.items() if merged((snap.state.alerts or {}).get(name), one)}
        if not snap.cluster.can_write:
            process.loop.create_task(process.peer.keep_alerts(sent))
        elif news:
            process.loop.create_task(_write(process, news, sent))


async def _write(process: Process, news: dict[str, Alert], sent: dict[str, Alert]) -> None:
    if await process.cluster.submit(PutAlerts(alerts=news)) is None:
        await process.peer.keep_alerts(sent)
