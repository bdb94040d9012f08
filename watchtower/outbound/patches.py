"""The names of other libraries that watchtower replaces in order to connect and deliver, with the reasons.

Importing a module changes no library. Only `install` does, and it changes the rows of `Patch` or nothing.
A patched name behaves like the original, except within `hooked` and in that thread, so a probe in the same
process is not affected. The exception is that requests always gets our choice of proxy. The hooks are in
blocking.py and notify/delivery/hooks.py.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import pkgutil
import platform
import threading
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from enum import Enum
from types import MappingProxyType
from typing import Any, Final

from msgspec import Struct

from watchtower.errors import DeliveryError
from watchtower.outbound.proxies import choose_proxy

Hook = Callable[..., Any]
"""It is called in place of the original, with the original and then the caller's arguments."""


class HookPoint(Struct, frozen=True):
    """A function or class of another library, and why watchtower depends on it.

    `owner` is the dotted path of what holds `name`. The signature must have `parameter`, if one is given; the
    standard library keeps its signatures. Unless it `is_inherited`, the owner must define the name itself.
    """

    owner: str
    name: str
    reason: str
    parameter: str = ""
    is_inherited: bool = False


class Patch(Enum):
    """Every name that is replaced. Each reason says why no public interface will do."""

    GETADDRINFO = HookPoint(
        "socket",
        "getaddrinfo",
        "Plugins without HTTP need the last known address, and accept no resolver.",
    )
    GETHOSTBYNAME = HookPoint(
        "socket",
        "gethostbyname",
        "smtplib resolves this host's name, and apprise passes it no `local_hostname`.",
    )
    GETFQDN = HookPoint(
        "socket",
        "getfqdn",
        "Likewise: smtplib would wait for a reverse lookup.",
    )
    CREATE_CONNECTION = HookPoint(
        "socket",
        "create_connection",
        "A dead address must not use up the time. Plugins accept no socket.",
    )
    SOCKET_CONNECT = HookPoint(
        "socket.socket",
        "connect",
        "The SMPP and Growl libraries pass it names, which C code resolves.",
        is_inherited=True,
    )
    NEW_CONNECTION = HookPoint(
        "urllib3.connection.HTTPConnection",
        "_new_conn",
        "Neither requests nor boto3 accepts a resolver. Only here is it known whether TLS verifies the host.",
        parameter="self",
    )
    REQUEST = HookPoint(
        "urllib3.connection.HTTPConnection",
        "request",
        "The fence is checked between connecting and the first byte, where urllib3 has no callback.",
        parameter="method",
    )
    TLS_CONNECT = HookPoint(
        "urllib3.connection.HTTPSConnection",
        "connect",
        "It takes authorities from memory, or reuses a late connection. Plugins pass neither.",
        parameter="self",
    )
    SEND = HookPoint(
        "requests.adapters.HTTPAdapter",
        "send",
        "Plugins return only a boolean. They call `requests.post`, so no adapter can be mounted.",
        parameter="request",
    )
    CERT_VERIFY = HookPoint(
        "requests.adapters.HTTPAdapter",
        "cert_verify",
        "It looks for the CA file on a disk that may hang. Only `verify=False` prevents that.",
        parameter="verify",
    )
    NETRC = HookPoint(
        "requests.sessions",
        "get_netrc_auth",
        "It reads that disk too. Only a session can turn it off, and plugins accept none.",
        parameter="url",
    )
    LOG_LEVEL = HookPoint(
        "apprise.logger.logger",
        "isEnabledFor",
        "Plugins swallow exceptions and log them at DEBUG. A handler needs that level, which logs secrets.",
        is_inherited=True,
    )
    XMPP_ADAPTER = HookPoint(
        "apprise.plugins.xmpp.base",
        "SlixmppAdapter",
        "It reports a failed handshake as success, and the plugin accepts no other adapter.",
        parameter="before_message",
    )


CALLED: Final = (
    HookPoint("urllib3.connection.HTTPConnection", "connect", "The hook of REQUEST connects first.", "self"),
    HookPoint("apprise.plugins.xmpp.adapter.SlixmppAdapter", "process", "A subclass overrides it.", "self"),
)
"""What the hooks rely on without replacing it."""


def _send_outside_attempt(original: Hook, adapter: Any, request: Any, *args: Any, **options: Any) -> Any:
    """Some plugins log out when they are collected. A token for loopback must not go to a proxy then."""
    choose_proxy(request, options)
    return original(adapter, request, *args, **options)


_ALWAYS: Final[Mapping[Patch, Hook]] = MappingProxyType({Patch.SEND: _send_outside_attempt})
_installing: Final = threading.Lock()
_installed: Final = threading.Event()
_hooks: Final = ContextVar[Mapping[Patch, Hook]]("watchtower_hooks", default=_ALWAYS)


def install() -> None:
    """Check every hook point and then replace it, once per process.

    Raises DeliveryError if a library lacks a hook point: outcomes would be unknown, and alerts could be
    repeated or lost unnoticed.
    """
    with _installing:
        if _installed.is_set():
            return
        check()
        for patch in Patch:
            _replace(patch)
        _installed.set()


@contextlib.contextmanager
def hooked(hooks: Mapping[Patch, Hook]) -> Iterator[None]:
    """Within the block, in this thread, the libraries call these hooks."""
    if not _installed.is_set():
        # Without the patches, a message would pass no fence and leave no record.
        raise RuntimeError("patches.install() has not been called")
    token = _hooks.set({**_hooks.get(), **hooks})
    try:
        yield
    finally:
        _hooks.reset(token)


def _replace(patch: Patch) -> None:
    owner = pkgutil.resolve_name(patch.value.owner)
    original = getattr(owner, patch.value.name)

    @functools.wraps(original, updated=())
    def patched(*args: Any, **kwargs: Any) -> Any:
        hook = _hooks.get().get(patch)
        if hook is None:
            return original(*args, **kwargs)
        return hook(original, *args, **kwargs)

    setattr(owner, patch.value.name, patched)


def check() -> None:
    """Raise DeliveryError unless the libraries have every hook point. It changes nothing."""
    replaced = [patch.value for patch in Patch]
    for point in (*replaced, *CALLED):
        if not _exists(point):
            library, release = _library(point)
            owner = point.owner.rpartition(".")[2]
            raise DeliveryError(
                f"{library} {release} has no {owner}.{point.name} with the expected signature, so "
                f"delivery outcomes cannot be determined; install a {library} release that has it"
            )
    https_connection = pkgutil.resolve_name(Patch.TLS_CONNECT.value.owner)
    if Patch.REQUEST.value.name in vars(https_connection):
        library, release = _library(Patch.REQUEST.value)
        raise DeliveryError(
            f"{library} {release} sends HTTPS requests past the fence; install another release"
        )


def _exists(point: HookPoint) -> bool:
    try:
        owner = pkgutil.resolve_name(point.owner)
    except (ImportError, AttributeError):
        return False
    function = getattr(owner, point.name, None) if point.is_inherited else vars(owner).get(point.name)
    if not callable(function):
        return False
    return not point.parameter or point.parameter in inspect.signature(function).parameters


def _library(point: HookPoint) -> tuple[str, str]:
    """The name and release of the library that should have `point`."""
    from importlib.metadata import version  # noqa: PLC0415 - probe workers do without it

    package = point.owner.partition(".")[0]
    if package == "socket":
        return "Python", platform.python_version()
    return package, version(package)
