"""Keeps a peer ready to send when its host is in trouble: looks names up ahead, and saves their addresses.

No alert waits for this: the file is read once, before the peer starts, and written by a thread of its own.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

from yarl import URL

from watchtower.clock import next_tick
from watchtower.cluster.storage.disk import WAIT_S, FolderDisk, reason
from watchtower.core.settings import Settings
from watchtower.notify import destinations
from watchtower.notify.delivery import late
from watchtower.outbound.names import NAMES
from watchtower.outbound.sockets import keep_spare_descriptors
from watchtower.outbound.threads import Threads
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

FILE: Final = "addresses.json"
_NEW: Final = "addresses.new"
LOOK_EVERY_S: Final = 60.0
LOOK_AGAIN_S: Final = 5.0
"""A name that has not resolved yet is looked up again after this long."""
SAVE_EVERY_S: Final = 5.0
"""The file is saved at most this often, because some names have different addresses in each answer."""

_threads: Final = Threads("addresses")


async def restore_addresses(settings: Settings) -> None:
    """Read the addresses that an earlier process saved. A disk that hangs costs WAIT_S."""
    await asyncio.wait({asyncio.wrap_future(_threads.submit(partial(_restore, settings)))}, timeout=WAIT_S)


def _restore(settings: Settings) -> None:
    try:
        if (content := _disk(settings).read(FILE)) is not None:
            NAMES.restore(content)
    except (OSError, ValueError) as error:
        why = reason(error) if isinstance(error, OSError) else "it is damaged"
        log.warning("the file %s in the data folder is ignored: %s", FILE, why)


def _disk(settings: Settings) -> FolderDisk:
    return FolderDisk(Path(settings.storage_path) / settings.me)


@asynccontextmanager
async def looking_ahead(settings: Callable[[], Settings]) -> AsyncIterator[None]:
    """Look names up and save their addresses until the block ends."""
    tasks = TaskSupervisor()
    tasks.restarted("looking up names", _Lookahead(settings).run)
    try:
        yield
    finally:
        await tasks.stop()


class _Lookahead:
    """Looks up the names of channels, proxies, the watchdog, the peers and this host, also after a reload."""

    def __init__(self, settings: Callable[[], Settings]) -> None:
        self._settings = settings
        self._trouble = ""

    async def run(self) -> None:
        """Run until cancelled."""
        _threads.keep(2)  # one may hang on the disk
        prepared, hosts, saving = None, set[str](), None
        prepared_s = looked_s = saved_s = -math.inf
        while True:
            keep_spare_descriptors()
            late.close_expired()
            settings, now_s = self._settings(), asyncio.get_running_loop().time()
            if settings is not prepared or now_s - prepared_s >= LOOK_EVERY_S:
                hosts = await asyncio.wrap_future(_threads.submit(partial(_hosts, settings)))
                prepared, prepared_s = settings, now_s
            if looked_s < prepared_s or (now_s - looked_s >= LOOK_AGAIN_S and not NAMES.knows(hosts)):
                NAMES.look_ahead(hosts)
                looked_s = now_s
            if now_s - saved_s >= SAVE_EVERY_S and not NAMES.is_saved and (saving is None or saving.done()):
                saving, saved_s = _threads.submit(partial(self._save, settings)), now_s
            await next_tick(1.0)

    def _save(self, settings: Settings) -> None:
        trouble = ""
        try:
            NAMES.save(partial(_disk(settings).replace, FILE, through=_NEW))
        except OSError as error:
            trouble = reason(error)
        if trouble and trouble != self._trouble:
            log.warning("the addresses of channels and peers cannot be saved (%s)", trouble)
        self._trouble = trouble


def _hosts(settings: Settings) -> set[str]:
    others = [peer for peer in settings.cluster.peers if peer.name != settings.me]
    hosts = {host for peer in others for host in (peer.raft_host, URL(peer.http_url).raw_host or "")}
    return hosts | {settings.http.listen_host} | destinations.prepare(settings)
