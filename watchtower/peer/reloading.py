"""Switches the components of a running peer to other settings, after a reload or a revision."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from msgspec.structs import replace

from watchtower.core.model import State
from watchtower.core.settings import (
    Settings,
    reload_refusal,
    waits_for_start,
)
from watchtower.core.verdicts import route53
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
        self._started = self._probed = local.settings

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
        try:
            self._reconfigure(settings)
        except Exception as error:  # if one component fails, all return to the old settings
            log.exception("internal error while switching to the configuration")
            self._reconfigure(before)
            why = f"switching to it failed ({type(error).__name__}), see the log of this peer"
            raise ConfigError(why) from None
        self.waits_for_start = waiting
        for caution in settings.cautions:
            log.warning("%s", caution)
        log.info("configuration %s loaded", settings.config_hash)
        if waiting:
            log.warning("changes that need a restart: %s", ", ".join(waiting))

    def follow_layouts(self, state: State) -> None:
        """Give the probes the sides that were read from AWS. Votes are kept: the services are the same."""
        probed = route53.with_layouts(self._local.settings, state)
        if probed.services != self._probed.services:
            self._probed = probed
            self._parts.scheduler.reload(probed)

    def _reconfigure(self, settings: Settings) -> None:
        state, known = self._parts.cluster.state, self._local.settings.services
        kinds = {name: known[name].kind for name in settings.services if name in known}
        if state.config.hash != self._local.settings.reported_hash(state.gate):
            kinds |= self._local.view.kinds_before  # the previous configuration was never in force
        self._local.view = replace(self._local.view, kinds_before=kinds)
        self._local.settings, self.error = settings, ""
        self._local.results = {
            name: r for name, r in self._local.results.items() if name in settings.services
        }
        parts = self._parts
        parts.cluster.reload(settings)
        parts.vantage.reload(settings, parts.clock.now())
        self._probed = route53.with_layouts(settings, state)
        parts.scheduler.reload(self._probed)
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
