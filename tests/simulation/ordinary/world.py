"""The world of an ordinary day: healthy peers on the ideal log, and a public status page."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Final

from msgspec.structs import replace
from simulation.clocks import WALL_S
from simulation.history import Published, Second
from simulation.ideal import IdealWorld
from simulation.injector import Injector
from simulation.ordinary import certificates, file
from simulation.plans import Fault, Plan

from watchtower.core.commands import ProposeRevision, SetSilence
from watchtower.core.history.spans import Spans
from watchtower.core.history.uptime import Uptime
from watchtower.core.records.revisions import base_of, pending
from watchtower.history.recording import Recorder
from watchtower.web.statuspage.document import PublicPage, PublicStatus
from watchtower.web.statuspage.publish import Publisher

RETRY_S: Final = 5.0
SKEW_S: Final = 10.0


class Life(Injector):
    """Adds what services and people do on an ordinary day."""

    def __init__(self, world: OrdinaryWorld, random: Random) -> None:
        super().__init__(world, random)
        self.edits: set[str] = set()

    def trouble(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Services have a condition, on top of their others. With `much`, it comes and goes at that pace."""
        condition, *services = who
        services += [file.NEW_NAME] * (file.OLD_NAME in services)
        time, targets = self._world.time, self._world.targets
        for since, until in _fits(fault, Random(f"{self._world.seed} {fault.line()}")):  # noqa: S311 - twins agree
            for service in services:
                time.at(since, targets.add, service, condition, 1)
                time.at(until, targets.add, service, condition, -1)
        return ""

    def acknowledge_page(self, _fault: Fault, who: tuple[str, ...]) -> str:
        """Somebody acknowledges the open pages of a service in the pager's own app. No peer learns of it."""
        self._spell("page acknowledged", who[0], 0.0)
        return ""

    def certificate(self, fault: Fault, _who: tuple[str, ...]) -> str:
        """The sites share a certificate that expires `much` seconds later. It is renewed after `for`."""
        shown, renewed = self._world.targets.certificates, fault.at + fault.for_s
        self._world.history.certificate = fault.at, renewed, fault.at + fault.much
        shown.update(dict.fromkeys(file.SITES, certificates.issued(fault.at + fault.much)))
        successor = certificates.issued(renewed + 89 * certificates.DAY_S)
        self._world.time.at(renewed, shown.update, dict.fromkeys(file.SITES, successor))
        return ""

    def maintenance(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Halfway through, somebody adds a text for customers. That must not interrupt it."""
        self._world.time.after(fault.for_s / 2, self._explain, f"{fault.kind}-{who[0]}-{fault.at}")
        return self.silence(fault, who)

    def _explain(self, id_: str) -> None:
        process = self._desk()
        if process is not None and (known := process.state.silences.get(id_)):
            edited = replace(
                known, public_text="We are upgrading.", edited_wall=process.host.clock.now().wall
            )
            process.propose(SetSilence(silence=edited))

    def edit(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Somebody applies an edit of file.py as a revision. With `for`, they take it back later."""
        self.edits.update(who)
        self._apply()
        if fault.for_s:
            self._later(fault, self.edits.difference_update, who)
            self._later(fault, self._apply)
        return ""

    def _apply(self) -> None:
        """Try until the edits are in force, as a person would."""
        world, process, version = self._world, self._world.newest(), file.version_of(self.edits)
        if process is not None and process.host.running == version:
            return
        world.time.after(RETRY_S, self._apply)
        if process is None or process.is_paused or pending(process.state.revisions):
            return
        process.host.stored.texts.add(version)
        proposal = ProposeRevision(
            id=f"edit@{world.time.now}",
            base=base_of(process.state.revisions),
            text_hash=version,
            by="ops",
            summary="",
            at_wall=world.true_wall,
        )
        process.propose(proposal)


def _fits(fault: Fault, random: Random) -> Iterator[tuple[float, float]]:
    """The times in which a trouble is there."""
    at, end = fault.at, fault.at + fault.for_s
    while at < end:
        until = min(end, at + fault.much * random.uniform(0.5, 1.5)) if fault.much else end
        yield at, until
        at = until + fault.much * random.uniform(0.3, 1.2)


class OrdinaryWorld(IdealWorld):
    """No proposal is lost, and no service fails unless the plan says so."""

    is_troubled = False

    def __init__(self, plan: Plan, *, keeps_trace: bool = False) -> None:
        super().__init__(plan, keeps_trace=keeps_trace)
        self.injector = Life(self, self._random("acts"))
        for host in self.hosts.values():
            host.clock.drift(1.0)  # as under NTP; hours of drift would move the end of a silence
        self._watched = frozenset[str]()
        self._spans = Spans()
        self._recorder = Recorder(self._spans)

    def _schedule_final_outage(self) -> None:
        """A day has outages enough."""

    def _repair_services(self) -> None:
        """Each trouble has its own end."""

    def _second(self, *, has_majority: bool) -> Second:
        """What is paused or renamed no longer fails. The uptime is recorded too, as every peer does."""
        second, process = super()._second(has_majority=has_majority), self.newest()
        if process is not None and not process.loop.is_paused:
            self._recorder.observe(process.peer.snapshot())
            self._watched = frozenset(process.peer.settings().services)
        return replace(second, down=second.down & self._watched, failing=second.failing & self._watched)

    def _finish(self) -> None:
        super()._finish()
        if self.newest().host.running != file.version_of(self.injector.edits):
            self.history.problem(f"the edits {sorted(self.injector.edits)} are not in force")
        self._recorder.flush()
        snap = self.newest().peer.snapshot()
        uptime = Uptime(self._spans, snap.now.wall, former_names=snap.settings.former_names)
        page = snap.settings.status_pages["public"]
        self._check_past_maintenance(Publisher(page).document(replace(snap, uptime=uptime)))
        for name, title in page.services:
            # A page of its own, because a page lists only its latest outages.
            document = Publisher(replace(page, services=((name, title),))).document(
                replace(snap, uptime=uptime)
            )
            outages = tuple(
                (
                    outage.started_at.timestamp() - WALL_S,
                    outage.ended_at.timestamp() - WALL_S if outage.ended_at else self.time.now,
                )
                for outage in document.outages
                if outage.status is PublicStatus.OUTAGE
            )
            down_s = uptime.window(name, self.time.now).down_s
            self.history.published[name] = Published(outages=outages, down_s=down_s)

    def _check_past_maintenance(self, document: PublicPage) -> None:
        """The page lists the maintenance that has ended, and no other."""
        listed = [
            (one.starts_at.timestamp() - WALL_S, one.ends_at.timestamp() - WALL_S)
            for one in document.past_maintenance
        ]
        known = self.newest().state.silences
        names = {name for name, _ in self.newest().peer.settings().status_pages["public"].services}
        spells = [one for one in self.history.spells if one.what == "maintenance" and one.id in known]
        for since, until in listed:
            if not any(one.since - SKEW_S < since and until < one.until + SKEW_S for one in spells):
                self.history.problem(f"the page invents maintenance from {since:.0f} to {until:.0f}")
        for one in (one for one in spells if one.who in names and one.until < self.time.now - SKEW_S):
            if not any(abs(until - one.until) < SKEW_S for _, until in listed):
                self.history.problem(f"the page lacks the maintenance {one.id}")
