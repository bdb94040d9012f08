"""MySQL of conda-forge for tests, which can be restarted."""

from __future__ import annotations

import contextlib
import getpass
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pymysql
from pymysql.constants import CLIENT
from support.cluster.processes import wait_for
from support.ports import free_port
from support.servers.databases import READY_S, downloaded, folder_of, running, wait_for_port
from support.servers.targets import Authority


class MySql:
    """A server without users and tables."""

    def __init__(
        self, folder: Path, pem: Path, process: contextlib.ExitStack, *options: str, is_stock: bool
    ) -> None:
        self.port = 3306 if is_stock else free_port()
        self.folder, self.pem, self._process = folder, pem, process
        self._command = [
            str(downloaded("mysql-server") / "bin/mysqld"), "--no-defaults", f"--user={getpass.getuser()}",
            f"--datadir={folder / 'data'}", f"--tmpdir={folder}", f"--socket={folder / 'socket'}",
            f"--port={self.port}", "--bind-address=127.0.0.1", "--loose-mysqlx=off",
            f"--ssl-cert={pem}", f"--ssl-key={pem}",
            *(() if is_stock else ("--skip-name-resolve", "--mysql-native-password=on")),
        ]  # fmt: skip
        subprocess.run([*self._command, "--initialize-insecure"], check=True, cwd=folder)
        self._command += options
        self.restart()

    def restart(self) -> None:
        """Stop it if it runs, and start it."""
        self._process.close()
        self.pid = self._process.enter_context(running(self._command, self.folder))
        wait_for_port(self.port, self.pid)
        wait_for((self.folder / "socket").exists, READY_S, "MySQL is ready")

    def admin(self, statements: str) -> None:
        """Run statements as root."""
        path, flags = str(self.folder / "socket"), CLIENT.MULTI_STATEMENTS
        with pymysql.connect(unix_socket=path, user="root", client_flag=flags, autocommit=True) as root:
            cursor = root.cursor()
            cursor.execute(statements)
            cursor.close()


@contextlib.contextmanager
def mysql(authority: Authority, *options: str, is_stock: bool = False) -> Iterator[MySql]:
    """A server whose certificate is good for localhost. `is_stock` keeps the default port and logins."""
    with folder_of(getpass.getuser()) as folder, contextlib.ExitStack() as process:
        yield MySql(folder, authority.pem("localhost"), process, *options, is_stock=is_stock)
