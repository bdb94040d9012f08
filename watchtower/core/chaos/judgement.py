"""Whether the expectations of an experiment held, from the snapshots taken during a run."""

from __future__ import annotations

import math
from collections import Counter

from msgspec import Struct

from watchtower.core.chaos.safety import NAMES_MAX, steady_services
from watchtower.core.chaos.snapshot import ClusterSnapshot, is_service
from watchtower.core.formatting import listed, plural
from watchtower.core.model import Level, NoticeKind, Notification, Outcome, Stage
from watchtower.core.records.chaos import RunCheck, RunOutcome
from watchtower.core.rules import oncall
from watchtower.core.schema.chaos import AlertExpectation, AwsAction, Experiment, LevelExpectation
from watchtower.core.settings import Settings


class Judgement(Struct, frozen=True, kw_only=True):
    """The result of a run.

    `fell` names what went down against the hypothesis. `proves` names the parts whose mitigation worked,
    which proof.py decides. If it finds no proof, `why_unproven` has the reasons.
    """

    held: bool
    summary: str
    fell: tuple[str, ...] = ()
    proves: tuple[str, ...] = ()
    why_unproven: str = ""
    checks: tuple[RunCheck, ...] = ()
    is_conclusive: bool = True

    @property
    def outcome(self) -> RunOutcome:
        """The outcome to record for the run."""
        if not self.held:
            return RunOutcome.FAILED
        return RunOutcome.HELD if self.is_conclusive else RunOutcome.INCONCLUSIVE


class Judge:
    """Follows one run. Times are seconds after the fault. An unknown status refutes nothing."""

    def __init__(self, experiment: Experiment, settings: Settings, before: ClusterSnapshot) -> None:
        self._experiment, self._before, self._latest = experiment, before, before
        self._settings = settings
        self._steady = [one for one in steady_services(experiment, settings) if before.level(one) is Level.UP]
        self._statuses = [one for one in experiment.expect if isinstance(one, LevelExpectation)]
        self._at_s, self._until_s = 0.0, math.inf
        self._unknown: list[str] = []
        self._met_since_s: dict[LevelExpectation, float] = {}
        self._refuted: dict[LevelExpectation, tuple[Level, float]] = {}
        self._delivered: dict[str, tuple[Notification, float]] = {}
        self._has_effect = False
        self.was_noticed = False
        """Whether a probe has seen the fault, even if only after the restore."""

    def see(self, at_s: float, snapshot: ClusterSnapshot) -> None:
        """Process a snapshot that was taken while the fault was in place."""
        self._at_s = at_s
        # Count from the first snapshot, so that a slow action does not use up the time for probing.
        self._until_s = min(self._until_s, at_s + self._experiment.duration_s)
        self._record(at_s, snapshot)
        self._unknown = [one for one in self._experiment.named if snapshot.level(one) is Level.UNKNOWN]
        self._has_effect = self.was_noticed
        for one in self._statuses:
            if one in self._refuted:
                continue
            level = snapshot.level(one.service)
            if level in one.levels:
                self._met_since_s.setdefault(one, at_s)
            elif level is not Level.UNKNOWN:
                self._met_since_s.pop(one, None)
                if at_s >= self._due_s(one, level):
                    self._refuted[one] = (level, at_s)

    def see_restored(self, at_s: float, snapshot: ClusterSnapshot) -> None:
        """Process a snapshot that was taken after the restore. A late status or alert still counts."""
        self._record(at_s, snapshot)
        for one in self._statuses:
            has_fallen = snapshot.level(one.service) is Level.DOWN and Level.DOWN not in one.levels
            if has_fallen and self._at_s >= one.within_s:
                self._refuted.setdefault(one, (Level.DOWN, at_s))

    def _record(self, at_s: float, snapshot: ClusterSnapshot) -> None:
        self._latest = snapshot
        self.was_noticed |= any(snapshot.level(one) not in (Level.UP, Level.UNKNOWN) for one in self._steady)
        delivered = {one.id for one in snapshot.notifications if one.stage is Stage.DELIVERED}
        for one in filter(self._is_of_run, snapshot.notifications):
            if one.kind is NoticeKind.FIRING and (one.id in delivered or one.digest in delivered):
                self._delivered[one.id] = (one, self._delivered.get(one.id, (one, at_s))[1])

    @property
    def is_over(self) -> bool:
        """Whether to restore now: once a status refutes the hypothesis, more harm would show nothing."""
        return bool(self._refuted) or self._at_s >= self._until_s

    @property
    def why_undecided(self) -> str:
        """Why a run that is over has neither held nor failed, or ""."""
        unknown = [one.service for one in self._statuses if one.service in self._unknown]
        return f"the status of {unknown[0]} is unknown" if unknown and not self._refuted else ""

    @property
    def is_all_up(self) -> bool:
        """Whether the services are up again."""
        return not self._not_up()

    @property
    def has_recovered(self) -> bool:
        """Whether the services are up again, and that has been notified or waits for its group."""
        now = self._latest
        return (
            self.is_all_up
            and not any(
                one.is_open and not one.is_flapping and one.service in self._steady for one in now.incidents
            )
            and all(one.stage.finished or one.is_held for one in now.notifications if self._is_of_run(one))
        )

    def result(self) -> Judgement:
        """The judgement. Expectations that a shortened fault has left undecided are not listed."""
        found = (
            self._level_check(one) if isinstance(one, LevelExpectation) else self._alert_check(one)
            for one in self._experiment.expect
        )
        not_up = listed(self._not_up(), NAMES_MAX)
        checks = (
            *filter(None, found),
            RunCheck(expected="all is up after the restore", held=not not_up, observed=not_up or "up"),
        )
        wrong = [one for one in checks if not one.held]
        if not wrong:
            summary = listed([one.text for one in self._experiment.expect], NAMES_MAX) + "."
            if why := self._why_inconclusive():
                summary = f"{summary} The run proved nothing: {why}."
                return Judgement(held=True, summary=summary, checks=checks, is_conclusive=False)
            return Judgement(held=True, summary=summary, checks=checks)
        down = (one.service for one, (level, _) in self._refuted.items() if level is Level.DOWN)
        fell = tuple(name for name in dict.fromkeys(down) if self._before.level(name) is not Level.DOWN)
        summary = self._fall_text(fell) if fell else f'Expected "{wrong[0].expected}": {wrong[0].observed}.'
        return Judgement(held=False, summary=summary, fell=fell, checks=checks)

    def _due_s(self, expected: LevelExpectation, level: Level) -> float:
        """The time from which `level` refutes the expectation.

        If it has no time limit, the service may never be worse than expected.
        """
        is_worse = Level.UP in expected.levels or level is Level.DOWN
        return expected.within_s or (0.0 if is_worse else self._until_s)

    def _level_check(self, expected: LevelExpectation) -> RunCheck | None:
        if expected in self._refuted:
            level, at_s = self._refuted[expected]
            return RunCheck(expected=expected.text, held=False, observed=f"{level} after {at_s:.1f} s")
        if expected in self._met_since_s:
            observed = f"from {self._met_since_s[expected]:.1f} s to {self._at_s:.1f} s"
            return RunCheck(expected=expected.text, held=True, observed=observed)
        return None if self._refuted else RunCheck(expected=expected.text, held=False, observed="not seen")

    def _alert_check(self, expected: AlertExpectation) -> RunCheck | None:
        """Count the delivered alerts.

        An alert to two channels counts once; one that a channel accepted twice counts twice.
        """
        copies, first_s = Counter[int](), dict[int, float]()
        for one, at_s in self._delivered.values():
            channel = oncall.channel_of(
                expected.channel, self._settings, self._latest.swaps, one.created_wall
            )
            if expected.service in ("", one.service) and channel in ("", one.channel):
                accepted = sum(attempt.outcome is Outcome.ACCEPTED for attempt in one.attempts)
                copies[one.incident] = max(copies[one.incident], accepted, 1)
                first_s.setdefault(one.incident, at_s)
        count, last_s = copies.total(), max(first_s.values(), default=0.0)
        if count < expected.count and self._at_s < self._until_s and self._refuted:
            return None
        observed = f"{plural(count, 'alert')} delivered after {last_s:.1f} s" if count else "none delivered"
        is_late = 0 < expected.within_s < last_s
        return RunCheck(
            expected=expected.text, held=count == expected.count and not is_late, observed=observed
        )

    def _why_inconclusive(self) -> str:
        """Why the expectations would have been met whatever the fault does, or ""."""
        experiment, services = self._experiment, self._settings.services
        named = (services[name] for name in experiment.named if name in services)
        if seldom := [one.name for one in named if one.interval_s > experiment.duration_s]:
            return f"the fault was shorter than the interval of {listed(seldom, NAMES_MAX)}"
        # A failover in AWS may change no status, and a component has none. Such a run can pass unproven.
        must_show = not isinstance(experiment.action, AwsAction) and any(
            name in self._before.levels for name in experiment.breaks
        )
        return "no probe noticed the fault" if must_show and not self._has_effect else ""

    def _fall_text(self, fell: tuple[str, ...]) -> str:
        broken = self._experiment.breaks
        others = [name for name in fell if name not in broken]
        if len(broken) != 1 or not others:
            return f"{listed(fell, NAMES_MAX)} went down."
        whom = "it" if len(others) == 1 else "them"
        return f"{listed(others, NAMES_MAX)} went down: {broken[0]} is a single point of failure for {whom}."

    def _not_up(self) -> list[str]:
        levels = ((name, self._latest.level(name)) for name in self._steady)
        return [f"{name} is {level}" for name, level in levels if level is not Level.UP]

    def _is_of_run(self, notification: Notification) -> bool:
        return notification.incident > self._before.last_incident and is_service(notification.service)
