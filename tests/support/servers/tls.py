"""Loopback servers for several protocols that use a TLS context supplied by the test.

Each implements only enough of its protocol for a real handshake.
"""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
import threading
from collections.abc import Callable, Iterator

from watchtower.core.secret import Secret
from watchtower.core.targets import Target
from watchtower.probes.kinds.amqp import AmqpTarget
from watchtower.probes.kinds.grpc import GrpcTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.mail import ImapTarget, SmtpTarget
from watchtower.probes.kinds.mongodb import MongoTarget
from watchtower.probes.kinds.mqtt import MqttTarget
from watchtower.probes.kinds.mysql import NO_ACCOUNT, MysqlTarget
from watchtower.probes.kinds.postgres import PostgresTarget
from watchtower.probes.kinds.redis import RedisTarget
from watchtower.probes.kinds.tls import TlsTarget
from watchtower.probes.kinds.ws import WsTarget

LDAP_GRANTED = b"\x30\x0c\x02\x01\x01\x78\x07\x0a\x01\x00\x04\x00\x04\x00"
# Protocol 10 with a version, a scramble in two parts, and TLS among the capabilities.
MYSQL_GREETING = (
    b"\x0a" + b"8.0.1\0" + b"\1\0\0\0" + b"12345678" + b"\0" + b"\xff\xff" + b"\x2d" + b"\2\0" + b"\xff\xff"
    + b"\x15" + bytes(10) + b"123456789012\0" + b"mysql_native_password\0"
)  # fmt: skip


def _says(greeting: bytes, *answers: bytes) -> Callable[[socket.socket], None]:
    """A server that sends a greeting and responds to any input."""

    def say(client: socket.socket) -> None:
        client.sendall(greeting)
        for answer in answers:
            client.recv(999)
            client.sendall(answer)

    return say


_smtp = _says(b"220 mail.example ESMTP\r\n", b"250-mail.example\r\n250 STARTTLS\r\n", b"220 go ahead\r\n")
_imap = _says(b"* OK ready\r\n", b"a OK begin\r\n")
_pop3 = _says(b"+OK ready\r\n", b"+OK begin\r\n")
_ftp = _says(b"220 ready\r\n", b"234 begin\r\n")


def _postgres(client: socket.socket) -> None:
    client.recv(8)
    client.sendall(b"S")


def _mysql(client: socket.socket) -> None:
    client.sendall(len(MYSQL_GREETING).to_bytes(3, "little") + b"\0" + MYSQL_GREETING)
    client.recv(36, socket.MSG_WAITALL)  # the handshake follows at once


def _xmpp(client: socket.socket) -> None:
    asked = client.recv(999).decode()
    assert re.search(r"to='(localhost|127\.0\.0\.1)'", asked), asked
    client.sendall(b"<?xml version='1.0'?><stream:stream from='localhost' id='1' version='1.0'>")
    client.sendall(
        b"<stream:features><starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'><required/></starttls>"
        b"</stream:features>"
    )
    client.recv(999)
    client.sendall(b"<proceed xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>")


def _ldap(client: socket.socket) -> None:
    client.recv(31, socket.MSG_WAITALL)
    client.sendall(LDAP_GRANTED)


def _at_once(_client: socket.socket) -> None:
    """TLS begins with the first byte."""


HOST = "localhost"
SECRET = Secret("s3cret")
PROTOCOLS: dict[str, tuple[Callable[[socket.socket], None], Callable[[int, str], Target]]] = {
    "https": (_at_once, lambda port, ca: HttpTarget(url=f"https://{HOST}:{port}/", ca=ca)),
    "tls": (_at_once, lambda port, ca: TlsTarget(host=HOST, port=port, ca=ca)),
    "wss": (_at_once, lambda port, ca: WsTarget(url=f"wss://{HOST}:{port}/", ca=ca)),
    "grpcs": (_at_once, lambda port, ca: GrpcTarget(host=HOST, port=port, tls=True, ca=ca)),
    "smtps": (_at_once, lambda port, ca: SmtpTarget(host=HOST, port=port, tls=True, ca=ca)),
    "smtp": (_smtp, lambda port, ca: SmtpTarget(host=HOST, port=port, starttls=True, ca=ca)),
    "imaps": (_at_once, lambda port, ca: ImapTarget(host=HOST, port=port, tls=True, ca=ca)),
    "imap": (_imap, lambda port, ca: ImapTarget(host=HOST, port=port, starttls=True, ca=ca)),
    "postgres": (
        _postgres,
        lambda port, ca: PostgresTarget(host=HOST, port=port, user="u", database="d", tls=True, ca=ca),
    ),
    "mysql": (_mysql, lambda port, ca: MysqlTarget(host=HOST, port=port, user="u", tls=True, ca=ca)),
    "mongodb": (_at_once, lambda port, ca: MongoTarget(host=HOST, port=port, tls=True, ca=ca)),
    "rediss": (_at_once, lambda port, ca: RedisTarget(host=HOST, port=port, tls=True, ca=ca)),
    "amqps": (_at_once, lambda port, ca: AmqpTarget(host=HOST, port=port, user="u", tls=True, ca=ca)),
    "mqtts": (_at_once, lambda port, ca: MqttTarget(host=HOST, port=port, tls=True, ca=ca)),
    **{
        f"tls after {name}": (
            before,
            lambda port, ca, name=name: TlsTarget(host=HOST, port=port, starttls=name, ca=ca),
        )
        for name, before in (
            ("smtp", _smtp), ("imap", _imap), ("pop3", _pop3), ("ftp", _ftp), ("postgres", _postgres),
            ("mysql", _mysql), ("xmpp", _xmpp), ("ldap", _ldap),
        )
    },
}  # fmt: skip
"""For each protocol, the exchange before TLS begins and the target of a service."""


@contextlib.contextmanager
def tls_server(protocol: str, context: ssl.SSLContext) -> Iterator[int]:
    """The port of a server of this protocol."""
    before = PROTOCOLS[protocol][0]

    def serve(client: socket.socket) -> None:
        client.settimeout(60)
        with client, contextlib.suppress(OSError):
            before(client)
            with context.wrap_socket(client, server_side=True) as secured:
                while received := secured.recv(999):
                    if NO_ACCOUNT.encode() in received:
                        return

    def accept() -> None:
        while True:
            try:
                client, _ = listening.accept()
            except OSError:
                return
            threading.Thread(target=serve, args=(client,), daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listening:
        threading.Thread(target=accept, daemon=True).start()
        try:
            yield listening.getsockname()[1]
        finally:
            listening.shutdown(socket.SHUT_RDWR)
