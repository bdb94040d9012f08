"""Makes blocking libraries connect by the rules of this package: requests, boto3 and apprise's plugins.

These libraries have no setting for that, so importing this module installs hooks in urllib3 and socket. The
hooks act only within `dialling` and only in its thread, so a probe in the same process is not affected.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any, Final

import urllib3.connection
import urllib3.exceptions

from watchtower.core.addresses import is_address
from watchtower.outbound import sockets
from watchtower.outbound.names import NAMES, Answer

CONNECT_S: Final = 10.0
"""The connect timeout for a library that sets none."""
TRIAL_S: Final = 3.0


class Dialler:
    """The connections of one attempt. It looks each name up once, however many requests there are.

    The wait for a slow resolver ends once `is_wanted` returns False. `trouble` describes the resolver problem
    that the latest connection met, if any. `is_direct` means that the library connects to every name that it
    resolves, without a proxy.
    """

    def __init__(self, is_wanted: Callable[[], bool] = lambda: True) -> None:
        self._is_wanted = is_wanted
        self._answers: dict[tuple[str, bool], Answer] = {}
        self._connected: tuple[str, int] | None = None
        self.is_resolving = self.is_direct = False
        self.trouble = ""

    def addresses(self, host: str, port: int, *, is_verified: bool) -> list[str]:
        """The addresses of `host`, with those that have failed at the end. Raises OSError."""
        key = host.strip("[]"), is_verified
        if key not in self._answers:
            self.is_resolving, self.trouble = True, ""
            try:
                self._answers[key] = NAMES.resolve(key[0], is_verified=is_verified, is_wanted=self._is_wanted)
            finally:
                self.is_resolving = False
        self.trouble = self._answers[key].trouble
        return sockets.failed_last(self._answers[key].addresses, port)

    def connect(self, host: str, port: int, timeout: object, *, is_verified: bool) -> socket.socket:
        """Connect to the first address of `host` that answers. Raises OSError."""
        timeout_s = timeout if isinstance(timeout, int | float) and timeout else CONNECT_S
        sock = sockets.connect(self.addresses(host, port, is_verified=is_verified), port, timeout_s)
        with contextlib.suppress(OSError):  # the caller will notice that the connection was reset
            self._connected = sock.getpeername()[0], port
        return sock

    def reachable(self, host: str, port: int) -> str:
        """The address for a library that must connect by itself.

        If `host` has several addresses, a trial connection selects one.
        """
        return self._answering(self.addresses(host, port, is_verified=False), port)

    def ipv4(self, host: str, tcp_port: int = 0) -> str:
        """The address for a library that supports only IPv4. Raises OSError.

        For TCP it is selected as in `reachable`. For UDP it is the first address.
        """
        found = [one for one in self.addresses(host, tcp_port, is_verified=False) if ":" not in one]
        if not found:
            raise socket.gaierror(socket.EAI_NONAME, "the name does not resolve")
        return self._answering(found, tcp_port) if tcp_port else found[0]

    def _answering(self, addresses: list[str], port: int) -> str:
        if len(addresses) == 1:
            return addresses[0]
        with sockets.connect(addresses, port, TRIAL_S) as sock:
            self._connected = str(sock.getpeername()[0]), port
        return self._connected[0]

    def failed(self) -> None:
        """Record that the latest connection got no response."""
        if self._connected is not None:
            sockets.note_failure(*self._connected)


_dialler: ContextVar[Dialler | None] = ContextVar("watchtower_dialler", default=None)


@contextlib.contextmanager
def dialling(dialler: Dialler) -> Iterator[None]:
    """Within the block, in this thread, `dialler` makes the connections."""
    token = _dialler.set(dialler)
    try:
        yield
    finally:
        _dialler.reset(token)


def _hook_urllib3() -> None:
    original = urllib3.connection.HTTPConnection._new_conn  # noqa: SLF001 - where its subclasses connect, too

    def new_conn(self: urllib3.connection.HTTPConnection) -> socket.socket:
        dialler = _dialler.get()
        if dialler is None:
            return original(self)
        # A tunnel through a plain HTTP proxy verifies the channel, but not the host that receives the proxy
        # credentials.
        is_verified = (
            isinstance(self, urllib3.connection.HTTPSConnection)
            and self.cert_reqs not in ("CERT_NONE", ssl.CERT_NONE)
            and (self.proxy is None or self.proxy.scheme == "https")
        )
        try:
            sock = dialler.connect(self._dns_host, self.port, self.timeout, is_verified=is_verified)
        except TimeoutError as error:
            raise urllib3.exceptions.ConnectTimeoutError(self, "no connection in time") from error
        except OSError as error:
            raise urllib3.exceptions.NewConnectionError(self, "no connection") from error
        for option in self.socket_options or ():
            sock.setsockopt(*option)
        return sock

    urllib3.connection.HTTPConnection._new_conn = new_conn  # type: ignore[method-assign] # noqa: SLF001 - a hook is put in on purpose


def _hook_socket() -> None:
    """Hook the socket functions, for plugins that do not use HTTP.

    Their connections count as unverified, because it is not known here whether they check the host name.
    """
    resolve, create = socket.getaddrinfo, socket.create_connection
    by_name, full_name = socket.gethostbyname, socket.getfqdn

    def getaddrinfo(host: Any, port: Any, *args: Any, **kwargs: Any) -> Any:
        dialler = _dialler.get()
        if dialler is None or not host or not isinstance(host, str) or is_address(host):
            return resolve(host, port, *args, **kwargs)
        addresses, found = dialler.addresses(host, port, is_verified=False), []
        if dialler.is_direct and isinstance(port, int) and args[:2] == (0, socket.SOCK_STREAM):
            addresses = [dialler.reachable(host, port)]
        for address in addresses:
            with contextlib.suppress(socket.gaierror):  # the address is in a family that was not requested
                found += resolve(address, port, *args, **kwargs)
        if not found:
            raise socket.gaierror(socket.EAI_NONAME, "the name does not resolve")
        return found

    def create_connection(address: Any, *args: Any, **kwargs: Any) -> socket.socket:
        dialler = _dialler.get()
        source = args[1] if len(args) > 1 else kwargs.get("source_address")
        if dialler is None or source not in (None, ("", 0)):
            return create(address, *args, **kwargs)
        timeout = args[0] if args else kwargs.get("timeout")
        return dialler.connect(address[0], int(address[1]), timeout, is_verified=False)

    def gethostbyname(host: str, /) -> str:
        dialler = _dialler.get()
        return by_name(host) if dialler is None else dialler.ipv4(host)

    def getfqdn(name: str = "") -> str:
        return full_name(name) if _dialler.get() is None else name or socket.gethostname()

    socket.gethostbyname, socket.getfqdn = gethostbyname, getfqdn
    socket.getaddrinfo, socket.create_connection = getaddrinfo, create_connection


def _hook_connect() -> None:
    """Hook `connect` for the SMPP and Growl libraries, or it would resolve names through the C library."""
    original = socket.socket.connect

    def connect(self: socket.socket, address: Any, /) -> None:
        dialler = _dialler.get()
        if (
            dialler is not None
            and self.family == socket.AF_INET
            and address[0]
            and not is_address(address[0])
        ):
            host, port = address
            address = dialler.ipv4(host, port if self.type == socket.SOCK_STREAM else 0), port
        original(self, address)

    socket.socket.connect = connect  # type: ignore[method-assign,assignment] # a hook is put in on purpose


_hook_urllib3()
_hook_socket()
_hook_connect()
