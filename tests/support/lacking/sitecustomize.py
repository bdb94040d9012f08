"""Removes the features that LACKING names from every process that has this folder in PYTHONPATH.

It also logs name lookups and non-loopback addresses to the file OUTSIDE_LOG.
"""

import errno
import ipaddress
import os
import resource
import select
import selectors  # noqa: F401 - takes epoll before it is removed, and so stands in for kqueue
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path

LACKING = os.environ.get("LACKING", "").split(",")


def remove(module, *names):
    """Delete those of `names` that the module has."""
    for name in names:
        with suppress(AttributeError):
            delattr(module, name)


def not_implemented(*_):
    """A system call that the interpreter knows and the kernel does not."""
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def hide_proc(path):
    """Raise for a path in /proc, or in /dev/fd, which is a link into it."""
    if isinstance(path, str | bytes | os.PathLike) and os.fsdecode(path).startswith(("/proc", "/dev/fd")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def stat_without_proc(path, *, stat=os.stat, **options):
    """`os.stat` has no audit event."""
    hide_proc(path)
    return stat(path, **options)


def spawn_without_setsid(*arguments, spawn=os.posix_spawn, setsid=False, **options):
    """As in a Python that was built for an old C library."""
    if setsid:
        raise RuntimeError("posix_spawn: setsid unavailable on this platform")
    return spawn(*arguments, **options)


def setrlimit_of_macos(what, limits, setrlimit=resource.setrlimit):
    """Refuses more open files than OPEN_MAX, whatever the hard limit is."""
    if what == resource.RLIMIT_NOFILE and limits[0] > 10_240:
        raise ValueError("current limit exceeds maximum limit")
    setrlimit(what, limits)


def note_outside(event, host):
    """Log every non-loopback address. A reverse lookup of a loopback address also queries the resolver."""
    with suppress(ValueError):
        if event != "socket.gethostbyaddr" and ipaddress.ip_address(host).is_loopback:
            return
    if log := os.environ.get("OUTSIDE_LOG"):
        with Path(log).open("a") as lines:
            lines.write(f"{event} {host}\n")


def audit(event, arguments):
    """Raising here fails the call that is audited."""
    if event in ("open", "os.listdir", "os.scandir") and "proc" in LACKING:
        hide_proc(arguments[0])
    elif event == "ctypes.dlsym" and arguments[1] in ("prctl", "malloc_trim") and "prctl" in LACKING:
        raise AttributeError(arguments[1])
    elif event in ("socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr"):
        note_outside(event, arguments[0])
    elif event in ("socket.bind", "socket.connect", "socket.sendto") and isinstance(arguments[1], tuple):
        if arguments[1][0] != "127.0.0.1" and "addresses" in LACKING:
            raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
        note_outside(event, arguments[1][0])


if "pidfd" in LACKING:
    remove(os, "pidfd_open", "P_PIDFD")
if "spawn" in LACKING:
    os.posix_spawn = spawn_without_setsid
if "proc" in LACKING:
    os.stat = stat_without_proc
if "syscalls" in LACKING:
    os.pidfd_open = os.memfd_create = resource.prlimit = not_implemented
if "linux" in LACKING:
    remove(os, "waitid", "sched_getaffinity", "fdatasync", "memfd_create", "O_PATH", "pipe2", "eventfd")
    os.process_cpu_count = os.cpu_count  # as without sched_getaffinity, from Python 3.13 on
    remove(resource, "prlimit")
    remove(select, "epoll")
    remove(errno, "EUCLEAN")
    remove(socket, "TCP_USER_TIMEOUT", "TCP_KEEPIDLE", "SOCK_NONBLOCK", "SOCK_CLOEXEC", "MSG_ERRQUEUE")
    remove(time, "CLOCK_BOOTTIME")
    resource.setrlimit = setrlimit_of_macos
sys.addaudithook(audit)
