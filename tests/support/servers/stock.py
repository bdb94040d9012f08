"""Servers with their default limits and log levels, on their usual ports. Start them in `own_network`.

Each function takes a folder that everybody can read, and a file with a certificate and its key. The server
logs to `folder`/log.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from support.cluster.processes import wait_for
from support.servers.databases import READY_S, as_user, downloaded, own, running
from support.servers.elsewhere import check_inside

_WEBSOCKETS = """
import asyncio, logging, ssl, sys
from websockets.asyncio.server import serve
async def main():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[1])
    async def read(connection):
        async for _ in connection: pass
    async with serve(read, "127.0.0.1", 80), serve(read, "127.0.0.1", 443, ssl=context):
        await asyncio.Future()
logging.basicConfig()
asyncio.run(main())
"""
_GRPC = """
import pathlib, sys, threading
from support.servers.rpc import grpc_server
with grpc_server({"": "SERVING"}, port=80):
    with grpc_server({"": "SERVING"}, pem=pathlib.Path(sys.argv[1]), port=443):
        threading.Event().wait()
"""


@contextlib.contextmanager
def _listening(
    folder: Path, port: int, *words: str | Path, stop_signal: signal.Signals = signal.SIGTERM
) -> Iterator[None]:
    """Waits without a connection, which the server would log."""
    with running([str(word) for word in words], folder, stop_signal):
        with contextlib.suppress(AssertionError):
            wait_for(lambda: sockets("listening", f"sport = {port}"), READY_S, f"port {port} is open")
        assert sockets("listening", f"sport = {port}"), (folder / "log").read_text()
        yield


def sockets(state: str, where: str) -> list[str]:
    """The TCP sockets of this namespace that `ss` selects."""
    return subprocess.check_output(["ss", "-Htn", "state", state, where], text=True).splitlines()


def _write(file: Path, text: str) -> Path:
    file.write_text(text)
    file.chmod(0o644)
    return file


def _mount(*words: str | Path) -> None:
    check_inside()
    subprocess.run(["mount", *words], check=True)


def nginx(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """HTTP and HTTPS, with the access log."""
    config = f"""
daemon off; pid {folder}/pid; error_log stderr; events {{}}
http {{ access_log /dev/stderr; ssl_protocols TLSv1.2 TLSv1.3; server {{
  listen 127.0.0.1:80; listen 127.0.0.1:443 ssl; ssl_certificate {pem}; ssl_certificate_key {pem};
  return 200 ok;
}} }}"""
    return _listening(folder, 443, "/usr/sbin/nginx", "-e", "stderr", "-c", _write(folder / "conf", config))


def websockets(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """Python's `websockets` on 80 and 443."""
    return _listening(folder, 443, sys.executable, "-c", _WEBSOCKETS, pem)


def grpcio(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """The health service on 80 and 443."""
    tests = Path(__file__).parents[2]
    return _listening(folder, 443, "env", f"PYTHONPATH={tests}", sys.executable, "-c", _GRPC, pem)


def _sshd(folder: Path, program: Path) -> contextlib.AbstractContextManager[None]:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
    options = ("-oListenAddress=127.0.0.1", "-oPidFile=none", "-h", folder / "key")
    return _listening(folder, 22, program, "-De", "-f", "/dev/null", *options)


def debian_sshd(folder: Path, _pem: Path) -> contextlib.AbstractContextManager[None]:
    """OpenSSH before 9.8, which has no penalties."""
    _mount("-t", "tmpfs", "none", "/run")
    Path("/run/sshd").mkdir()
    return _sshd(folder, Path("/usr/sbin/sshd"))


def newest_sshd(folder: Path, _pem: Path) -> contextlib.AbstractContextManager[None]:
    """OpenSSH of conda-forge."""
    _mount("-t", "tmpfs", "none", "/var")
    Path("/var/empty").mkdir()
    return _sshd(folder, downloaded("openssh") / "bin/sshd")


def exim(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """SMTP on 25 and 465."""
    own(folder, "Debian-exim")
    (folder / "log").touch()
    own(folder / "log", "Debian-exim")
    (folder / "mainlog").symlink_to("log")
    config = f"""
primary_hostname = mail.example.test
local_interfaces = 127.0.0.1.25 : 127.0.0.1.465
tls_on_connect_ports = 465
tls_certificate = {pem}
spool_directory = {folder}/spool
log_file_path = {folder}/%slog
pid_file_path = {folder}/pid
keep_environment =
"""
    return _listening(folder, 465, "/usr/sbin/exim4", "-bdf", "-C", _write(folder / "conf", config))


def postfix(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """SMTP on 25 and 465. The package conflicts with Exim's, so it is only unpacked and has no user."""
    programs = folder / "programs"
    subprocess.run(["cp", "-r", downloaded("postfix") / "usr/lib/postfix", programs], check=True)
    for name in ("queue/pid", "queue/private", "queue/public", "data"):
        (folder / name).mkdir(parents=True)
        own(folder / name, "mail")
    _write(
        folder / "main.cf",
        f"compatibility_level = 3.6\nmyhostname = mail.example.test\nmail_owner = mail\nsetgid_group = news\n"
        f"queue_directory = {folder}/queue\ndata_directory = {folder}/data\nmeta_directory = {folder}\n"
        f"daemon_directory = {programs}/sbin\nshlib_directory = {programs}\nmaillog_file = /dev/stdout\n"
        "import_environment = MAIL_CONFIG LD_LIBRARY_PATH POSTLOG_SERVICE POSTLOG_HOSTNAME\n"
        "inet_interfaces = 127.0.0.1\ninet_protocols = ipv4\nalias_maps =\nmynetworks = 127.0.0.0/8\n"
        f"smtpd_tls_security_level = may\nsmtpd_tls_cert_file = {pem}\n",
    )
    _write(
        folder / "master.cf",
        "25 inet n - n - - smtpd\n465 inet n - n - - smtpd -o smtpd_tls_wrappermode=yes\n"
        "tlsmgr unix - - n 1000? 1 tlsmgr\nanvil unix - - n - 1 anvil\nproxymap unix - - n - - proxymap\n"
        "postlog unix-dgram n - n - 1 postlogd\n",
    )
    master = ("setsid", programs / "sbin/master", "-c", folder, "-s", "-d")
    return _listening(folder, 465, "env", f"LD_LIBRARY_PATH={programs}", *master)


def dovecot(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """IMAP and POP3, with and without TLS."""
    config = f"""
base_dir = {folder}/run
state_dir = {folder}/state
log_path = /dev/stderr
protocols = imap pop3
listen = 127.0.0.1
ssl_cert = <{pem}
ssl_key = <{pem}
passdb {{
  driver = static
}}
"""
    return _listening(folder, 993, "/usr/sbin/dovecot", "-F", "-c", _write(folder / "conf", config))


def vsftpd(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """FTP with AUTH TLS."""
    (folder / "empty").mkdir()
    config = (
        f"listen=YES\nlisten_address=127.0.0.1\nlocal_enable=YES\nssl_enable=YES\nrsa_cert_file={pem}\n"
        f"secure_chroot_dir={folder}/empty\nxferlog_enable=YES\nvsftpd_log_file={folder}/log\n"
    )
    return _listening(folder, 21, "/usr/sbin/vsftpd", _write(folder / "conf", config))


def slapd(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """LDAP with StartTLS, at Debian's log level."""
    config = _write(folder / "conf", f"TLSCertificateFile {pem}\nTLSCertificateKeyFile {pem}\n")
    return _listening(folder, 389, "/usr/sbin/slapd", "-d", "none", "-h", "ldap://127.0.0.1", "-f", config)


def prosody(folder: Path, pem: Path) -> contextlib.AbstractContextManager[None]:
    """XMPP for clients."""
    own(folder, "prosody")
    config = f"""
data_path = "{folder}"; certificates = "{folder}"; log = {{ info = "*stdout" }}; stdout_buffer_mode = "line"
interfaces = {{ "127.0.0.1" }}; modules_enabled = {{ "tls", "saslauth" }}; modules_disabled = {{ "s2s" }}
ssl = {{ certificate = "{pem}", key = "{pem}" }}
VirtualHost "localhost"
"""
    words = as_user("prosody", "prosody", "-F", "--config", _write(folder / "conf.cfg.lua", config))
    return _listening(folder, 5222, *words)
