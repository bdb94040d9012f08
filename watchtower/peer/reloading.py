"""Switches the components of a running peer to other settings, after a reload or a revision.

The probes also follow the ledger: the peers that are replaced, and the records that were read from AWS.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from msgspec.structs import replace

from watchtower.core.formatting import plural
from watchtower.core.model import State
from watchtower.core.rules import placement
from watchtower.core.settings import (
    Settings,
    reload_refusal,
    waits_for_start,
)
from watchtower.core.verdicts import other_configs, route53
from watchtower.errors import ConfigError
from watchtower.peer.parts import LocalState, Parts
from watchtower.supervision import TaskSupervisor

log = logging.getLogger("watchtower.peer")


class Reloader:
    """Gives new settings to all components or to none. `on_change` is called after each switch."""

    def __init__(
        self, parts: Parts, local: LocalState, tasks: TaskSupervisor, on_change: Callable[[], None]
    ) -> None:
        self.error = ""
        """The reason why the last reload was refused, or ""."""
        self.waits_for_start: tuple[str, ...] = ()
        """The changed keys that take effect only after a restart."""
        self._parts = parts
        self._local = local
        self._tasks = tasks
        self._on_change = on_change
        self._started = self._placed = self._probed = local.settings
        self._covers_all = False

    async def reload(self) -> str:
        """Read the configuration again. Returns "", or the reason why the old one stays in use."""
        try:
            settings = await asyncio.to_thread(self._parts.load)
            if reason := reload_refusal(self._local.settings, settings):
                return self._refuse(reason)
            self.use(settings)
        except ConfigError as error:
            return self._refuse(str(error))
        except Exception as error:  # a file that trips a bug must not stop the peer
            log.exception("internal error while reading the configuration")
            return self._refuse(f"reading it failed ({type(error).__name__}), see the log of this peer")
        return ""

    def use(self, settings: Settings) -> None:
        """Run these settings from now on. Raises ConfigError if that fails; the previous ones then stay."""
        before, waiting = self._local.settings, waits_for_start(self._started, settings)
        if "http.base_path" in waiting:  # links and cookies must name the path that is served
            settings = replace(settings, http=replace(settings.http, base_path=self._started.http.base_path))
        view = self._local.view
        try:
            self._reconfigure(settings)
        except Exception as error:  # if one component fails, all return to the old settings
            log.exception("internal error while switching to the configuration")
            self._reconfigure(before)
            self._local.view = view
            why = f"switching to it failed ({type(error).__name__}), see the log of this peer"
            raise ConfigError(why) from None
        self.waits_for_start = waiting
        for caution in settings.cautions:
            log.warning("%s", caution)
        for one in settings.insertions:
            if one.trouble:
                log.warning("%s: %s. The running value is kept until a restart", one.key, one.trouble)
        log.info("configuration %s loaded", settings.config_hash)
        if waiting:
            log.warning("changes that need a restart: %s", ", ".join(waiting))

    def follow_layouts(self, state: State) -> None:
        """Give the probes the sides that were read from AWS. Votes are kept: the services are the same."""
        probed = route53.with_layouts(self._placed, state)
        if probed.services != self._probed.services:
            self._probed = probed
            self._parts.scheduler.reload(probed)

    def follow_placement(self, state: State) -> None:
        """Start or stop probing the services of other peers."""
        substitutions = self._substitutions(state)
        if substitutions != self._placed.substitutions:
            what = (
                f"probing {plural(len(substitutions), 'service')}" if substitutions else "no longer probing"
            )
            log.info("%s in place of other peers", what)
            self._place(substitutions, state)

    def cover(self, covers_all: bool) -> None:  # noqa: FBT001 - a value, not a mode
        """Set whether this peer probes every service that it may, as it must without a majority."""
        if covers_all is not self._covers_all:
            self._covers_all = covers_all
            self.follow_placement(self._parts.cluster.state)

    def _substitutions(self, state: State) -> dict[str, str]:
        settings = self._local.settings
        allowed = settings.allowed_for(settings.me) if self._covers_all else ()
        covered = {service.name: "" for service in allowed if settings.me not in service.voters}
        return covered | placement.substitutions(state, settings)

    def _place(self, substitutions: dict[str, str], state: State) -> None:
        parts, local = self._parts, self._local
        self._placed = (
            replace(local.settings, substitutions=substitutions) if substitutions else local.settings
        )
        parts.vantage.reload(self._placed, parts.clock.now())
        self._probed = route53.with_layouts(self._placed, state)
        parts.scheduler.reload(self._probed)
        local.results = {name: one for name, one in local.results.items() if parts.vantage.probes(name)}

    def _reconfigure(self, settings: Settings) -> None:
        state, known = self._parts.cluster.state, self._local.settings.services
        kinds = {name: known[name].kind for name in settings.services if name in known}
        if state.config.hash != self._local.settings.config_hash:
            kinds |= self._local.view.kinds_before  # the previous configuration was never in force
        view, now = replace(self._local.view, kinds_before=kinds), self._parts.clock.now()
        self._local.view = other_configs.after_reload(view, state, self._local.settings, settings, now)
        self._local.settings, self.error = settings, ""
        parts = self._parts
        parts.cluster.reload(settings)
        self._place(self._substitutions(state), state)
        parts.reference.reload(settings)
        with self._tasks.contained("the history"):
            parts.history.reload(settings)
        parts.dispatcher.reload(settings)
        parts.web.reload(settings)
        self._on_change()

    def _refuse(self, reason: str) -> str:
        self.error = reason
        log.error("reload refused, the previous configuration stays in use: %s", reason)
        return reason
