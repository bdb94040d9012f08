"""Real MongoDB servers from conda-forge: alone, as a replica set, and behind a mongos."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import pymongo
from pymongo.errors import PyMongoError
from support.cluster.processes import wait_for
from support.ports import free_port
from support.servers.databases import READY_S, downloaded, folder_of, running, wait_for_port

PASSWORD: Final = "mongo-hunter2"
SET: Final = "rs0"


class Mongo:
    """One process. Its administrator `root` is created through the localhost exception."""

    def __init__(self, folder: Path, port: int, pid: int) -> None:
        self.folder, self.port, self.pid = folder, port, pid
        self.address = f"127.0.0.1:{port}"
        self.options: dict[str, Any] = {}

    def admin(self, command: str, value: Any = 1, database: str = "admin", **fields: Any) -> dict[str, Any]:
        """Run a command with pymongo."""
        with pymongo.MongoClient(self.address, directConnection=True, **self.options) as client:
            return client[database].command(command, value, **fields)

    def add_users(self) -> None:
        """Add `root`, `probe` with the role of the manual, and `plain` without any."""
        self.admin("createUser", "root", pwd=PASSWORD, roles=["root"])
        self.options |= {"username": "root", "password": PASSWORD}
        self.admin("createUser", "probe", pwd=PASSWORD, roles=["clusterMonitor"])
        self.admin("createUser", "plain", pwd=PASSWORD, roles=[])

    def is_in_state(self, state: str) -> bool:
        """Whether it is `ismaster`, `secondary` or `arbiterOnly`."""
        with contextlib.suppress(PyMongoError):
            return bool(self.admin("isMaster").get(state))
        return False

    def kill(self) -> None:
        os.kill(self.pid, signal.SIGKILL)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        os.kill(self.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.pid, signal.SIGCONT)


def url_of(*servers: Mongo, user: str = "probe", options: str = "") -> str:
    return f"mongodb://{user}:{PASSWORD}@{','.join(server.address for server in servers)}/?{options}"


@contextlib.contextmanager
def mongo(*options: str, program: str = "mongod") -> Iterator[Mongo]:
    """A server that requires a login."""
    with folder_of("root") as folder:
        port, key = free_port(), folder / "key"
        key.write_text("keyofthemembers")
        key.chmod(0o600)
        command = [str(downloaded("mongodb") / "bin" / program), "--port", str(port), "--nounixsocket"]
        command += ["--keyFile", str(key), *options]
        if program == "mongod":
            command += ["--dbpath", str(folder), "--wiredTigerCacheSizeGB", "0.25"]
        with running(command, folder, signal.SIGKILL) as pid:
            wait_for_port(port, pid)
            yield Mongo(folder, port, pid)


@contextlib.contextmanager
def replica_set(
    *others: dict[str, Any], name: str = SET, options: Sequence[str] = ()
) -> Iterator[list[Mongo]]:
    """A primary, and a member for each of these settings."""
    with contextlib.ExitStack() as stack:
        settings = [{}, *others]
        servers = [
            stack.enter_context(mongo("--replSet", name, "--oplogSize", "50", *options)) for _ in settings
        ]
        members = [{"_id": at, "host": servers[at].address, **own} for at, own in enumerate(settings)]
        primary = servers[0]
        # The others cannot be elected until the first has been.
        first = [members[0], *({**member, "priority": 0} for member in members[1:])]
        primary.admin("replSetInitiate", {"_id": name, "members": first})
        wait_for(lambda: primary.is_in_state("ismaster"), READY_S, "a primary")
        primary.add_users()
        for server, own in zip(servers[1:], others, strict=True):
            state = "arbiterOnly" if own.get("arbiterOnly") else "secondary"
            wait_for(lambda server=server, state=state: server.is_in_state(state), READY_S, state)
            server.options = {} if own.get("arbiterOnly") else primary.options
        config = primary.admin("replSetGetConfig")["config"]
        primary.admin("replSetReconfig", {**config, "version": config["version"] + 1, "members": members})
        yield servers
