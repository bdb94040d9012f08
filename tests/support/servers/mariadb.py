"""MariaDB for tests, with and without TLS, and with a user for each kind of login failure."""

from __future__ import annotations

import contextlib
import shutil
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from support.cluster.processes import wait_for
from support.ports import free_port
from support.servers.databases import READY_S, as_user, folder_of, own, running
from support.servers.targets import Authority

USER = "mysql"
PASSWORD = "correct horse"
_SETUP = f"""
create database shop;
create table shop.orders (id int, note text);
insert into shop.orders values (1, 'first'), (2, 'second'), (3, null);
create user probe@'%' identified by '{PASSWORD}';
grant select, update on shop.* to probe@'%';
create user only_tls@'%' identified by '{PASSWORD}' require ssl;
grant select on shop.* to only_tls@'%';
create user crowded@'%' identified by '{PASSWORD}' with max_connections_per_hour 1;
create user locked@'%' identified by '{PASSWORD}' account lock;
create user elsewhere@'192.0.2.1' identified by '{PASSWORD}';
create user open@'%' identified by '';
create user modern@'%' identified via ed25519 using password('{PASSWORD}');
"""  # noqa: S608 - both halves are constants of this file


@dataclass
class MariaDb:
    """A running server."""

    port: int
    pid: int
    folder: Path

    def admin(self, statements: str) -> str:
        """Run statements as root, bypassing all limits, and return their rows."""
        command = ["mariadb", "--no-defaults", "-N", "-u", "root", "-S", str(self.folder / "socket")]
        return subprocess.check_output(command, input=statements, text=True).strip()


@contextlib.contextmanager
def mariadb(authority: Authority, *options: str, is_empty: bool = False) -> Iterator[MariaDb]:
    """A server with the users and the table of this file; its certificate is good for localhost."""
    with folder_of(USER) as folder:
        data, port = folder / "data", free_port()
        # A server that starts deletes every temporary table in its tmpdir, also those of other servers.
        paths = ("--no-defaults", f"--datadir={data}", f"--tmpdir={folder}")
        made = [
            "mariadb-install-db", *paths, f"--user={USER}", "--skip-test-db",
            "--auth-root-authentication-method=normal", "--skip-name-resolve",
        ]  # fmt: skip
        subprocess.run(made, check=True, cwd=folder)
        pem = Path(shutil.copy(authority.pem("localhost"), folder / "server.pem"))
        own(pem, USER, 0o600)
        command = as_user(
            USER, shutil.which("mariadbd") or "/usr/sbin/mariadbd", *paths,
            f"--socket={folder / 'socket'}", f"--port={port}", "--bind-address=127.0.0.1",
            "--skip-name-resolve",
            f"--ssl-cert={pem}", f"--ssl-key={pem}", "--innodb-buffer-pool-size=8M",
            "--innodb-flush-log-at-trx-commit=0", "--plugin-load-add=auth_ed25519", "--max-connections=10",
            *options,
        )  # fmt: skip
        with running(command, folder) as pid:
            wait_for(lambda: _accepts(folder / "socket"), READY_S, "MariaDB is ready")
            server = MariaDb(port, pid, folder)
            if not is_empty:
                server.admin(_SETUP)
            yield server


def _accepts(path: Path) -> bool:
    """The socket file appears shortly before the server listens."""
    with socket.socket(socket.AF_UNIX) as tried:
        return tried.connect_ex(str(path)) == 0
