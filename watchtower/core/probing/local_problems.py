"""Why a peer may distrust its own probes."""

from __future__ import annotations

from enum import StrEnum, auto


class Cause(StrEnum):
    """The kinds of local problems that a peer can have."""

    PROCESS = auto()
    """A worker has exited, or a process is out of descriptors, ports, threads or memory."""
    FILE = auto()
    """Reading a PEM file hangs. The probes that need the file already return inconclusive results."""
    LAG = auto()
    PAUSE = auto()
    """No result has come for seconds, so whatever the peer knows may be outdated."""
    NETWORK = auto()
    REFERENCE_NAMES = auto()
    """The reference has no address, so the network may be gone."""
    UPLINK = auto()
    """The channels' hosts and the services at public addresses are silent."""
    RESOLVER = auto()
    CLOCK = auto()
    DISSENT = auto()
