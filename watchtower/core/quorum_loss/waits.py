"""The waits of the ledger's problems (alerting/problems.py), which go on without a majority.

The end of such a problem is reported only after its wait, which this peer's probes prolong. A failure during
the wait is a new outage here: the ledger would report it once it has lasted, and cannot be written now.
That outage ends the wait, so that its page cannot hide a later one.
"""

from __future__ import annotations

import math

from watchtower.core.alerting import problems
from watchtower.core.alerting.context import Context
from watchtower.core.model import Incident, Problem
from watchtower.core.settings import Settings
from watchtower.core.status import OwnVotes


def is_failure_news(incident: Incident, settings: Settings) -> bool:
    """True if the incident's alerts do not stand for a failure that this peer sees from now on."""
    problem = incident.problem
    if problem is None:
        return False
    return incident.awaits_end or problems.settles_wall(incident.service, problem, settings) < math.inf


class Wait:
    """The wait of an incident's `problem`. It runs on the boot clock, which no correction moves.

    `is_acknowledged` holds for an outage that was acknowledged and down as the majority was lost, until one
    of its failures has lasted.
    """

    def __init__(self, incident: Incident, problem: Problem, context: Context) -> None:
        subject, settings, now = incident.service, context.settings, context.now
        self.incident = incident.number
        self.is_of_outage = bool(problem.number)
        self.is_running = True
        self.is_acknowledged = incident.ack is not None and problems.is_down(incident)
        self._subject = subject
        self._not_down_boot = now.boot
        self._lasting_s = problems.lasting_s(subject, settings)
        self._failure_s = self._probe_s = 0.0
        if problem.flapping:
            self._failure_s = problems.flapping_wait_s(subject, problem, settings)
            self._probe_s = problems.shortest_wait_s(subject, settings)
        left_s = problem.ends_wall - now.wall if problem.well_wall else self._failure_s
        self._ends_boot = now.boot + min(left_s, problems.WAIT_MAX_S)  # a clock may have been ahead

    def follow(self, own: OwnVotes, boot: float) -> None:
        """Prolong the wait while the problem fails, or a probe does. Once it has ended, nothing does."""
        self.is_running = boot < self._ends_boot
        if self._subject not in own.down:
            self._not_down_boot = boot
        self.is_acknowledged &= self.is_running and boot - self._not_down_boot < self._lasting_s
        if self.is_of_outage and self._subject in own.down and not self.is_acknowledged:
            self.is_running, self._ends_boot = False, boot
        is_warned = self._subject in own.warned
        if not self.is_running or self._subject in own.up or (is_warned and self.is_of_outage):
            return
        is_failing = is_warned or self._subject in own.down
        self._ends_boot = max(self._ends_boot, boot + (self._failure_s if is_failing else self._probe_s))


def waits_in(context: Context) -> dict[str, Wait]:
    """The waits by subject, for the problems that await their end, or will once they fail no longer."""
    return {
        incident.service: Wait(incident, problem, context)
        for incident in context.state.incidents.values()
        if incident.is_open and (problem := incident.problem) and (problem.well_wall or problem.flapping)
    }
