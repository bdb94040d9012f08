"""PostgreSQL for tests: a primary over TLS and without, and standbys made of a copy of it."""

from __future__ import annotations

import contextlib
import shutil
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from support.cluster.processes import wait_for
from support.ports import free_port
from support.servers.databases import READY_S, as_user, downloaded, folder_of, own, running, wait_for_port
from support.servers.targets import Authority

USER = "postgres"
PASSWORD = "correct horse"
CLEAN_STOP = signal.SIGINT
_HBA = """
local   all,replication  all  trust
hostssl all  only_tls all     scram-sha-256
hostssl all  certified all    cert
hostnossl all no_tls  all     scram-sha-256
host    all  +odd     all     scram-sha-256
host    all  by_md5   all     md5
host    all  in_clear all     password
host    all  trusted  all     trust
host    all  probe,nobody,crowded  all  scram-sha-256
"""
_SETUP = f"""
create role probe login password '{PASSWORD}';
create role only_tls login password '{PASSWORD}';
create role in_clear login password '{PASSWORD}';
create role no_tls login password '{PASSWORD}';
create role odd;
create role trusted login;
create role certified login;
create role crowded login password '{PASSWORD}' connection limit 0;
set password_encryption = 'md5';
create role by_md5 login password '{PASSWORD}';
create table orders (id int, note text);
insert into orders values (1, 'first'), (2, 'second'), (3, null);
grant select, update on orders to probe;
"""  # noqa: S608 - both halves are constants of this file


@dataclass
class Postgres:
    """A running server."""

    port: int
    pid: int
    folder: Path
    programs: Path

    def client(self, program: str, *words: str) -> list[str]:
        """The command of a client program that connects as the superuser."""
        return as_user(
            USER, self.programs / program, "-h", self.folder, "-p", str(self.port), "-U", USER, *words
        )

    def admin(self, statements: str) -> str:
        """Run statements as the superuser, and return their rows."""
        command = self.client("psql", "-qAtX", "-v", "ON_ERROR_STOP=1", "-d", "postgres")
        return subprocess.check_output(command, input=statements, text=True, cwd=self.folder).strip()


def initialize(programs: Path, folder: Path, superuser: str = USER) -> None:
    """Create the folder `data` in `folder`."""
    options = ("-E", "UTF8", "--no-locale", "-N", "-U", superuser, "--no-instructions", "-A", "trust")
    command = as_user(USER, programs / "initdb", "-D", folder / "data", *options)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, cwd=folder)
    (folder / "data/pg_hba.conf").write_text(_HBA)


def debian_programs() -> Path:
    """The programs of the installed package."""
    return max(Path("/usr/lib/postgresql").glob("*/bin"))


@contextlib.contextmanager
def newest_programs() -> Iterator[Path]:
    """The programs of conda-forge. They are copied, because USER may be unable to enter the checkout."""
    with folder_of(USER) as folder:
        yield Path(shutil.copytree(downloaded("postgresql"), folder / "copy", symlinks=True), "bin")


@contextlib.contextmanager
def pgbouncer(server: Postgres) -> Iterator[int]:
    """The port of a PgBouncer in transaction mode, which requires TLS."""
    with folder_of(USER) as folder:
        port, pem = free_port(), server.folder / "data/server.pem"
        (folder / "users").write_text(f'"probe" "{PASSWORD}"\n')
        (folder / "pool.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={server.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
            f"listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\n"
            "pool_mode = transaction\nstats_users = probe\nclient_tls_sslmode = require\n"
            f"client_tls_cert_file = {pem}\nclient_tls_key_file = {pem}\n"
        )
        with running(as_user(USER, "/usr/sbin/pgbouncer", "pool.ini"), folder) as pid:
            wait_for_port(port, pid)
            yield port


@contextlib.contextmanager
def postgres(authority: Authority, programs: Path | None = None, settings: str = "") -> Iterator[Postgres]:
    """A primary with the roles and the table of this file; its certificate is good for localhost."""
    programs = programs or debian_programs()
    with folder_of(USER) as folder:
        data = folder / "data"
        initialize(programs, folder)
        pem = shutil.copy(authority.pem("localhost"), data / "server.pem")
        own(Path(pem), USER, 0o600)
        own(Path(shutil.copy(authority.ca_file, data / "authority.pem")), USER)
        files = {"ssl_cert_file": "server.pem", "ssl_key_file": "server.pem", "ssl_ca_file": "authority.pem"}
        tls = "ssl = on\n" + "".join(f"{key} = '{name}'\n" for key, name in files.items())
        with _running(programs, folder, tls + settings) as server:
            server.admin(_SETUP)
            yield server


@contextlib.contextmanager
def standby(primary: Postgres, *, is_hot: bool, name: str = "") -> Iterator[Postgres]:
    """A standby, which takes queries if `is_hot`. With a `name` it streams through a slot of that name."""
    with folder_of(USER) as folder:
        follow = ("-R", "-C", "-S", name, "-d", f"application_name={name}") if name else ("-X", "fetch")
        base = primary.client("pg_basebackup", "-D", str(folder / "data"), "-c", "fast", "-N", *follow)
        subprocess.run(base, check=True, cwd=folder)
        (folder / "data" / "standby.signal").touch()
        with _running(
            primary.programs, folder, f"hot_standby = {'on' if is_hot else 'off'}\n", awaited="standby"
        ) as server:
            yield server


@contextlib.contextmanager
def _running(programs: Path, folder: Path, more: str, awaited: str = "ready") -> Iterator[Postgres]:
    port, data = free_port(), folder / "data"
    config = data / "postgresql.conf"
    settings = (
        f"listen_addresses = '127.0.0.1'\nport = {port}\nunix_socket_directories = '{folder}'\n"
        "fsync = off\nshared_buffers = 4MB\nmax_connections = 10\nautovacuum = off\nwal_level = logical\n"
    )
    config.write_text(config.read_text() + settings + more)
    command = as_user(USER, programs / "postgres", "-D", data)
    with running(command, folder, CLEAN_STOP) as pid:
        # The last line of this file is the server's state.
        state = data / "postmaster.pid"
        is_there = (awaited, "ready")
        wait_for(
            lambda: state.exists() and state.read_text().rstrip().rpartition("\n")[2].strip() in is_there,
            READY_S,
            f"PostgreSQL is {awaited}",
        )
        yield Postgres(port, pid, folder, programs)
