"""Debian's own servers, each with a private folder, config and port: nginx, knotd, Unbound, dovecot, Exim.

They run in the foreground and end with their `with`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from support.children import started
from support.cluster.processes import wait_for
from support.ports import free_port, free_ports

SOA_ZONE = "@ SOA ns hostmaster 1 60 60 60 60\n@ NS ns\nns A 192.0.2.1"
SOA_QUERY = r"\xab\xcd\0\0\0\x01\0\0\0\0\0\0\x04shop\0\0\x06\0\x01"
"""The `send` of a udp service that asks for the SOA record of the zone `shop`."""


@contextlib.contextmanager
def running(
    words: list[str], port: int, host: str = "127.0.0.1", stop_signal: signal.Signals = signal.SIGTERM
) -> Iterator[subprocess.Popen[bytes]]:
    """A server that listens on `port` while the body runs."""
    with started(words, stop_signal=stop_signal) as process:
        wait_for(lambda: process.poll() is None and listens(port, host), 20, f"{words[0]} listens", 0.02)
        yield process


def listens(port: int, host: str = "127.0.0.1") -> bool:
    """Whether somebody accepts connections on a port of loopback."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as tried:
        return tried.connect_ex((host, port)) == 0


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    """Suspend the process. Its port accepts connections, but nothing responds."""
    os.kill(pid, signal.SIGSTOP)
    try:
        # On a busy machine its other threads go on answering until one of them has taken the signal.
        wait_for(lambda: "\nState:\tT" in Path(f"/proc/{pid}/status").read_text(), 20, f"{pid} stops", 0.01)
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def nginx(folder: Path, servers: str, ports: int) -> Iterator[tuple[list[int], subprocess.Popen[bytes]]]:
    """Free ports that `servers` listens on as {0}, {1} and so on, and the one process that serves them."""
    found = free_ports(ports)
    for number, port in enumerate(found):
        servers = servers.replace(f"{{{number}}}", f"127.0.0.1:{port}")
    temporary = "".join(
        f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    config = folder / "nginx.conf"
    config.write_text(
        f"daemon off; master_process off; pid {folder}/pid; error_log {folder}/error.log; events {{}}\n"
        f"http {{ access_log off; {temporary}\n{servers}\n}}\n"
    )
    words = ["/usr/sbin/nginx", "-p", str(folder), "-c", str(config), "-e", str(folder / "error.log")]
    # nginx misses a SIGTERM that comes just before it waits for events.
    with running(words, found[0], stop_signal=signal.SIGKILL) as process:
        yield found, process


@contextlib.contextmanager
def knotd(
    folder: Path, zones: dict[str, str], host: str = "127.0.0.1", port: int = 0
) -> Iterator[tuple[str, subprocess.Popen[bytes]]]:
    """The `host:port` of a knotd that serves `zones`, and its process; an empty zone is one without a file.

    A zone called `signed` is signed.
    """
    port = port or free_port()
    blocks = []
    for name, records in zones.items():
        file = f"{name.replace('/', '-')}.zone"
        if records:
            (folder / file).write_text(f"$ORIGIN {name}.\n$TTL 60\n{records}\n")
        signing = "    dnssec-signing: on\n    zonefile-sync: -1\n" if name == "signed" else ""
        blocks.append(f"  - domain: {name}.\n    storage: {folder}\n    file: {file}\n{signing}")
    database = "".join(f"    {kind}-db-max-size: 10M\n" for kind in ("journal", "kasp", "timer"))
    config = folder / "knot.conf"
    config.write_text(
        f"server:\n    listen: {host}@{port}\n    rundir: {folder}\n"
        f"database:\n    storage: {folder}\n{database}"
        f"log:\n  - target: {folder}/knot.log\n    any: warning\n"
        f"zone:\n{''.join(blocks)}"
    )
    with running(["/usr/sbin/knotd", "-c", str(config)], port, host) as process:
        yield f"{host}:{port}", process


@contextlib.contextmanager
def unbound(folder: Path, root: str, anchor: str) -> Iterator[int]:
    """The port of a validating resolver that knows only this root server. It asks nameservers on port 53."""
    port, config = free_port(), folder / "unbound.conf"
    (folder / "root.hints").write_text(f". 60 NS root.\nroot. 60 A {root}\n")
    config.write_text(f"""
server:
    interface: 127.0.0.1@{port}
    username: ""
    chroot: ""
    directory: "{folder}"
    pidfile: ""
    logfile: "{folder}/unbound.log"
    root-hints: "{folder}/root.hints"
    trust-anchor: "{anchor.strip()}"
    do-not-query-localhost: no
    local-zone: "test." nodefault
    local-zone: "2.0.192.in-addr.arpa." nodefault
""")
    with running(["/usr/sbin/unbound", "-d", "-c", str(config)], port):
        yield port


@contextlib.contextmanager
def dovecot(folder: Path, pem: Path) -> Iterator[tuple[int, int]]:
    """The ports for IMAP and for IMAP over TLS of a dovecot with the certificate in `pem`."""
    plain, secure = free_ports(2)
    # Socket paths are limited in length and dovecot's socket names are long, so it needs a short folder.
    base = Path(f"/tmp/wt-dovecot-{plain}")  # noqa: S108 - see above; root's, with a port of our own
    config = folder / "dovecot.conf"
    config.write_text(f"""
base_dir = {base}
log_path = {folder}/dovecot.log
protocols = imap
listen = 127.0.0.1
ssl = yes
ssl_cert = <{pem}
ssl_key = <{pem}
default_internal_user = nobody
default_internal_group = nogroup
default_login_user = nobody
passdb {{
  driver = static
  args = nopassword
}}
userdb {{
  driver = static
  args = uid=nobody gid=nogroup home=/nonexistent
}}
service imap-login {{
  chroot =
  service_count = 0
  inet_listener imap {{
    port = {plain}
  }}
  inet_listener imaps {{
    port = {secure}
    ssl = yes
  }}
}}
""")
    try:
        with running(["/usr/sbin/dovecot", "-F", "-c", str(config)], plain):
            yield plain, secure
    finally:
        subprocess.run(["rm", "-rf", str(base)], check=True)


@contextlib.contextmanager
def exim(pem: Path, user: str, password: str) -> Iterator[tuple[int, Callable[[], list[bytes]]]]:
    """The port of an Exim that demands STARTTLS and a login, and a function for its mails.

    The function runs the queue and returns all mails. Exim accepts mail only from the user and for
    example.test, and has no transport but one to a folder.
    """
    port = free_port()
    # Exim gives up root, and could not enter pytest's folders.
    with tempfile.TemporaryDirectory(prefix="wt-exim-") as folder:
        for path in (folder, shutil.copy(pem, f"{folder}/server.pem")):
            shutil.chown(path, "Debian-exim")
        Path(folder, "exim.conf").write_text(f"""
primary_hostname = mail.example.test
local_interfaces = 127.0.0.1.{port}
spool_directory = {folder}/spool
log_file_path = {folder}/%slog
pid_file_path = {folder}/pid
keep_environment =
queue_only
tls_certificate = {folder}/server.pem
acl_smtp_rcpt = recipient
acl_smtp_data = content
begin acl
recipient:
  require encrypted = *
          authenticated = *
          senders = {user}
          message = relay not permitted
          domains = example.test
  accept
content:
  accept verify = header_syntax
begin routers
everybody:
  driver = accept
  transport = folder
begin transports
folder:
  driver = appendfile
  directory = {folder}/mail
  maildir_format
  user = Debian-exim
  envelope_to_add
  return_path_add
begin authenticators
PLAIN:
  driver = plaintext
  server_advertise_condition = ${{if def:tls_in_cipher}}
  server_condition = ${{if eq{{$auth2 $auth3}}{{{user} {password}}}}}
""")
        Path(folder, "exim.conf").chmod(0o644)
        words = ["/usr/sbin/exim4", "-C", f"{folder}/exim.conf"]

        def delivered() -> list[bytes]:
            subprocess.run([*words, "-qf"], check=True, timeout=30)
            return [path.read_bytes() for path in Path(folder).glob("mail/new/*")]

        with running([*words, "-bdf"], port):
            yield port, delivered
