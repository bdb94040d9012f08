"""Checks, before probing starts, that this process has the permissions and files that its services need.

A missing permission is a configuration error and never affects the status of a service. A missing program or
file may exist on the other peers, so it is only a warning.
"""

from __future__ import annotations

import ssl
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from typing import Final

from watchtower.core.formatting import listed
from watchtower.core.keys import path_text
from watchtower.core.settings import Settings
from watchtower.core.targets import Trusting
from watchtower.errors import ConfigError
from watchtower.outbound import private_ca
from watchtower.outbound.failures import CaFileError
from watchtower.probes.net.tokens import read_token_file

_NAMED_MAX: Final = 3
_WARNINGS_MAX: Final = 20


def check_permissions(settings: Settings) -> None:
    """Raise ConfigError when this process cannot probe some of its services at all."""
    refused: dict[tuple[str, str], list[str]] = defaultdict(list)
    for service in settings.allowed_for(settings.me):
        if reason := service.target.unsupported():
            refused[reason].append(f"services.{service.name}")
    for (what, fix), names in refused.items():
        raise ConfigError(f"{listed(names, _NAMED_MAX)}: {what}\n     = {fix}")


def unreadable_files(settings: Settings) -> list[str]:
    """A warning for each PEM file and token file that this process cannot use."""
    found = [*_unreadable_authorities(settings), *_unreadable_tokens(settings)]
    unusable = cache(_unusable)  # a TLS context is costly, and services share their files
    found += [
        f"services.{service.name}.{path_text((*files.at, key))}: {reason}; its results will be unknown."
        for service in settings.allowed_for(settings.me)
        if isinstance(service.target, Trusting)
        for files in service.target.pem_files()
        for key, reason in unusable(files.ca, files.cert, files.key)
    ]
    more = len(found) - _WARNINGS_MAX
    return [*found[:_WARNINGS_MAX], f"... and {more} more files."] if more > 0 else found


def _unreadable_authorities(settings: Settings) -> Iterator[str]:
    paths = {f"notify.{name}": channel.ca_file for name, channel in settings.channels.items()}
    for where, path in (paths | {"watchdog": settings.watchdog.ca_file}).items():
        try:
            if path:
                private_ca.read(path)
        except CaFileError as error:
            yield f"{where}.ca: the CA file cannot be read ({error}); this host will send nothing there."


def _unreadable_tokens(settings: Settings) -> Iterator[str]:
    users = {service.target.token_file(): service.name for service in settings.allowed_for(settings.me)}
    for path in filter(None, users):
        try:
            read_token_file(path)
        except ValueError as error:
            yield f"services.{users[path]}.auth.bearer_file: {error}; its results will be unknown."


def _unusable(ca: str, cert: str, key: str) -> list[tuple[str, str]]:
    """The keys that name an unusable file, each with the reason."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    found = []
    if ca:
        try:
            context.load_verify_locations(ca)
        except OSError as error:
            found.append(("ca", f"the CA file cannot be read ({_why(error)})"))
    if cert:
        try:
            # Without a password OpenSSL would prompt for one on the terminal.
            context.load_cert_chain(cert, key or None, password="")
        except OSError as error:
            found.append(("cert", f"this process cannot read a certificate and its key ({_why(error)})"))
    return found


def _why(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return error.reason or "not a PEM file"
    return error.strerror or type(error).__name__


def missing_programs(settings: Settings) -> list[str]:
    """A warning for each program that this process cannot run."""
    found = [
        f"services.{service.name}: {reason}; its results will be unknown."
        for service in settings.allowed_for(settings.me)
        if (reason := service.target.missing_program())
    ]
    more = len(found) - _WARNINGS_MAX
    return [*found[:_WARNINGS_MAX], f"... and {more} more programs."] if more > 0 else found
