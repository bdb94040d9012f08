"""The admin token that an operator on a peer's host can make when no other works.

It is a file in the data folder, so it gives nothing to anybody who could not change that folder anyway. One
that is derived from the cluster's secret would let in whoever has kept an old copy of the configuration.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import tempfile
from pathlib import Path
from typing import Final

import msgspec

from watchtower.cluster.storage.disk import reason
from watchtower.core.rules.access import HOST_TOKEN_PREFIX, HostToken
from watchtower.core.settings import Settings
from watchtower.errors import ClusterError

VALID_S: Final = 3600.0
_SOON_S: Final = 600.0
_READ_S: Final = 1.0
_BYTES_MAX: Final = 1024


class HostTokenFile:
    """`host-token.json` in the folder of one peer."""

    def __init__(self, settings: Settings) -> None:
        self._path = Path(settings.storage_path) / settings.me / "host-token.json"
        self._reading: asyncio.Future[HostToken | None] | None = None

    def make(self, now_wall: float) -> HostToken:
        """Replace the token. Raises ClusterError."""
        made, folder = (
            HostToken(HOST_TOKEN_PREFIX + secrets.token_hex(24), now_wall + VALID_S),
            self._path.parent,
        )
        try:
            with tempfile.NamedTemporaryFile(dir=folder, prefix=self._path.name, delete=False) as file:
                os.fchown(file.fileno(), folder.stat().st_uid, -1)  # root makes it for the peer's user
                file.write(msgspec.json.encode(made))
            Path(file.name).replace(self._path)
        except OSError as error:
            raise ClusterError(
                f"{folder} cannot be written: {reason(error)}. Run this on the host of a peer that has been "
                "started, as its user or as root"
            ) from error
        return made

    def valid(self, now_wall: float) -> HostToken:
        """The present token, which somebody may be using, unless it ends soon. Raises ClusterError."""
        found = self._read()
        return found if found and found.until_wall > now_wall + _SOON_S else self.make(now_wall)

    async def read(self) -> HostToken | None:
        """Return the token, if any. Anybody can trigger this read, so all requests share one thread."""
        if self._reading is None or self._reading.done():
            self._reading = asyncio.get_running_loop().run_in_executor(None, self._read)
        done, _ = await asyncio.wait([self._reading], timeout=_READ_S)
        return done.pop().result() if done else None

    def _read(self) -> HostToken | None:
        try:
            with self._path.open("rb") as file:
                return msgspec.json.decode(file.read(_BYTES_MAX), type=HostToken)
        except (OSError, msgspec.DecodeError, UnicodeDecodeError):
            return None
