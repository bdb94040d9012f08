"""Distinguishes a slow name from a slow resolver.

One slow name is the fault of its service. So when a lookup is slow or gets no answer, the peer looks up a few
other names, several times. The resolver is at fault only if none of them is consistently fast.
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from watchtower.clock import wait_event
from watchtower.core.addresses import is_address
from watchtower.core.changes import changed
from watchtower.core.model import Result
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Clock
from watchtower.outbound.proxies import is_loopback
from watchtower.probes.net.connection import NO_ANSWER, Resolver
from watchtower.probes.probe import SLOW_LOOKUP_S
from watchtower.supervision import TaskSupervisor

SAMPLE_MAX: Final = 4
CONTROL: Final = "example.com"
"""Every check includes this name, because all configured names may be in one broken zone. Stub resolvers
forward it."""
_ANSWERED_BY_STUBS: Final = (".invalid", ".localhost")
PAUSE_S: Final = 0.5
AGAIN_AFTER_S: Final = 2.0
ROUNDS: Final = 3
"""One fast lookup can be luck: with `options rotate`, every other lookup avoids a dead nameserver."""
ROUNDS_TO_RECOVER: Final = 20
"""Recovery takes far more rounds, so that a resolver that drops some queries does not flap."""
RELAPSES_MAX: Final = 5
"""Each check that finds the resolver unreliable must be offset by a good check, up to this many."""
_WAITS: Final = 5

SILENT: Final = "its resolver is failing for every name"
SLOW: Final = f"its resolver is slow or not responding: no lookup completes within {SLOW_LOOKUP_S:g} s"
UNRELIABLE: Final = f"its resolver is unreliable: lookups often fail or take more than {SLOW_LOOKUP_S:g} s"

Ask = Callable[[str], Awaitable[bool]]
"""Looks up a name; True if the resolver responded. NXDOMAIN is a response."""


class Lookups:
    """What this peer knows about its resolver. Pure."""

    def __init__(self) -> None:
        self.fault = ""
        """What is wrong with the resolver, or ""."""
        self.is_check_due = False
        self._has_hindered = False
        self._relapses = 0
        self._faulty_boot = self._working_boot = -math.inf
        self._services: dict[str, Service] = {}
        self._name_of: dict[str, str] = {}
        self._own: set[str] = set()
        # The name that most recently had a quick answer comes last.
        self._names: dict[str, None] = {}

    def reload(self, settings: Settings) -> None:
        """Collect the host names of the services that this peer probes."""
        old, self._services = self._services, {one.name: one for one in settings.probed_by(settings.me)}
        for service in changed(old, self._services):
            self._name_of.pop(service, None)
            if service in self._services and (name := _name(self._services[service])):
                self._name_of[service] = name
        names = dict.fromkeys(self._name_of.values())
        if names.keys() != self._names.keys():
            self._names = names
        own = {name for service, name in self._name_of.items() if service not in settings.substitutions}
        if not own >= self._own:  # the remaining names may need no nameserver
            self.fault, self._relapses = "", 0
        self._own = own

    def take(self, result: Result) -> None:
        """Note how the lookup of a probe went."""
        name = self._name_of.get(result.service)
        is_slow = name and result.phases_ms.get("resolve", 0.0) >= SLOW_LOOKUP_S * 1000
        if result.without_lookup is not None or is_slow:
            self._has_hindered = True
            self.is_check_due |= not self.fault
        elif name:
            self._names[name] = self._names.pop(name)

    def note_overdue(self, service: str) -> None:
        """Request a check for an overdue probe, so that it finishes before a slow lookup does."""
        self.is_check_due |= service in self._name_of and not self.fault

    def begin_check(self) -> tuple[str, ...]:
        """The names to look up: those most likely to be quick, from as many domains as possible."""
        self.is_check_due = False
        # A name without a dot proves little: Docker resolves container names without a nameserver.
        names = [name for name in reversed(self._names) if not name.endswith(_ANSWERED_BY_STUBS)]
        dotted = [name for name in names if "." in name]
        by_domain: dict[tuple[str, ...], str] = {}
        for name in dotted:
            by_domain.setdefault(tuple(name.split(".")[-2:]), name)
        sample = [*dict.fromkeys((*by_domain.values(), *dotted))] or names
        return (*sample[:SAMPLE_MAX], CONTROL)

    def note_check(self, fault: str, began_boot: float) -> None:
        """Record the outcome of a check that began at `began_boot`."""
        if fault and not (self.fault or self._has_hindered):
            return  # no probe was affected: all names may be in /etc/hosts
        if fault == UNRELIABLE:
            self._relapses = min(self._relapses + 1, RELAPSES_MAX)
        elif not fault and self._relapses:
            self._relapses -= 1
            fault = UNRELIABLE if self._relapses else ""
        if fault or self.fault:  # the fault may have lasted until this check
            self._faulty_boot = began_boot
        if not fault:
            self._working_boot, self._has_hindered = began_boot, self.is_check_due
        self.fault = fault

    def was_faulty_since(self, boot: float) -> bool:
        """Whether the resolver was at fault at some time after `boot`."""
        return bool(self.fault) or self._faulty_boot > boot

    def has_worked_since(self, boot: float) -> bool:
        """Whether a check that began after `boot` has found a quick name."""
        return self._working_boot >= boot


def _name(service: Service) -> str:
    """The name that this machine's resolver looks up for a probe, or ""."""
    host, _ = service.target.endpoint() or ("", 0)
    is_needless = service.target.is_resolved_elsewhere() or is_address(host) or is_loopback(host)
    return "" if is_needless else host.lower().rstrip(".")


class ResolverCheck:
    """Looks up the sample of `lookups` on request, and regularly while the resolver is at fault."""

    def __init__(self, lookups: Lookups, clock: Clock, ask: Ask) -> None:
        self._lookups = lookups
        self._clock = clock
        self._ask = ask
        self._wake = asyncio.Event()
        self._tasks = TaskSupervisor()
        self._running: dict[str, asyncio.Task[None]] = {}
        self._answered: set[str] = set()

    def check_if_due(self) -> None:
        """Check the resolver now if a probe has made that necessary."""
        if self._lookups.is_check_due:
            self._wake.set()

    async def run(self) -> None:
        """Check until cancelled."""
        try:
            while True:
                await (wait_event(self._wake, AGAIN_AFTER_S) if self._lookups.fault else self._wake.wait())
                self._wake.clear()
                began_boot = self._clock.now().boot
                self._lookups.note_check(await self._fault(self._lookups.begin_check()), began_boot)
                await asyncio.sleep(PAUSE_S)  # noqa: TID251 - rate limit when many services fail
        finally:
            await self._tasks.stop()

    async def _fault(self, names: tuple[str, ...]) -> str:
        quick, have_all_ended = await self._quick_names(names)
        if not quick:
            return SILENT if have_all_ended else SLOW
        # Look up one name at a time, so that a rate-limited resolver gets few queries.
        for name in quick:
            if await self._stays_quick(name):
                return ""
        return UNRELIABLE

    async def _stays_quick(self, name: str) -> bool:
        for _ in range(1, ROUNDS_TO_RECOVER if self._lookups.fault else ROUNDS):
            quick, _have_all_ended = await self._quick_names((name,))
            if not quick:
                return False
        return True

    async def _quick_names(self, names: tuple[str, ...]) -> tuple[tuple[str, ...], bool]:
        """Look each name up once. Returns those with a response in time, and whether no lookup hangs."""
        # A lookup cannot be interrupted. One that still hangs is not repeated, so it takes one thread only.
        hanging = {form: task for form, task in self._running.items() if not task.done()}
        forms = dict.fromkeys(form for name in names for form in _forms(name))
        started = {
            form: self._tasks.once("a lookup", self._look_up(form)) for form in forms if form not in hanging
        }
        self._running, self._answered = hanging | started, set()
        await wait_in_parts(started.values(), SLOW_LOOKUP_S)
        quick = self._answered & started.keys()
        if {form for form in quick if form.endswith(".")} == {f"{CONTROL}."}:
            quick.add(CONTROL)  # the search domain may be the one broken zone that all other names are in
        have_all_ended = all(form in started and started[form].done() for form in forms)
        return tuple(name for name in names if quick.issuperset(_forms(name))), have_all_ended

    async def _look_up(self, name: str) -> None:
        if await self._ask(name):
            self._answered.add(name)


async def wait_in_parts(lookups: Collection[asyncio.Task[None]], timeout_s: float) -> None:
    """Wait for lookups in several steps, so that a stall of this process uses up only one step."""
    for _ in range(_WAITS):
        if not all(lookup.done() for lookup in lookups):
            await asyncio.wait(lookups, timeout=timeout_s / _WAITS)


def _forms(name: str) -> tuple[str, ...]:
    """The forms of `name` to look up.

    The plain form uses the search domains, as probes do. The form with a final dot bypasses /etc/hosts.
    """
    return (name, f"{name}.") if "." in name and not name.endswith(".") else (name,)


async def responds(resolver: Resolver, name: str) -> bool:
    """Whether the system's resolver responds. A lookup that this process cannot start counts as True."""
    try:
        await resolver.lookup(name, 0)
    except socket.gaierror as error:
        return error.errno not in NO_ANSWER
    except UnicodeError:  # no nameserver was queried
        return False
    except OSError:
        return True
    return True
