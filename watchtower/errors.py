"""Exceptions whose messages are shown to users. Outcomes of probes and deliveries are values instead."""

from __future__ import annotations


class WatchtowerError(Exception):
    """Base class of the errors that watchtower raises on purpose."""


class ConfigError(WatchtowerError):
    """The configuration is invalid. The message gives each location and its fix."""

    @property
    def summary(self) -> str:
        """The message without excerpts of the file."""
        return str(self)


class UnconfirmedError(ConfigError):
    """No majority has confirmed a revision in time, so it is withdrawn."""


class ClusterError(WatchtowerError):
    """The peer cannot run: a foreign data directory, a port in use, an incompatible library."""


class DeliveryError(WatchtowerError):
    """A channel cannot be used as configured. `why` is the message without the channel's name."""

    def __init__(self, why: str, channel: str = "") -> None:
        super().__init__(f"channel {channel}: {why}" if channel else why)
        self.why = why


class HistoryError(WatchtowerError):
    """History is unavailable; the peer continues without it."""
