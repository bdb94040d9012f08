"""todo://, the placeholder for a channel that `watchtower import` could not convert.

It rejects every message, so its fallback is used and its failure is an incident, as with any broken channel.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from watchtower.core.model import Outcome
from watchtower.core.settings import PLACEHOLDER_SCHEMA
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.providers.plugin import Plugin


class Placeholder(Plugin):  # type: ignore[no-untyped-call] # apprise is untyped
    """Sends nothing."""

    service_name: Any = "Placeholder"
    protocol: Any = PLACEHOLDER_SCHEMA

    def send(self, *_args: Any, **_kwargs: Any) -> bool:
        """Always False."""
        return False

    def cautions(self) -> Iterator[str]:
        """Warn about the placeholder until it is replaced."""
        yield "it is a placeholder and delivers nothing; replace its todo:// URL with that of a channel"

    def addressing(self) -> str:
        """Nobody gets the message."""
        return "nothing"

    def ending(self, recorder: Recorder, **_kwargs: Any) -> Ending:  # noqa: ARG002 - nothing was recorded
        """A rejection that no retry changes."""
        return Ending(outcome=Outcome.REJECTED, detail="its URL is still a placeholder", is_permanent=True)
