"""The base class of plugins that do their own addressing, formatting and classification of results."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import ClassVar

from apprise.plugins.base import NotifyBase

from watchtower.notify.delivery.recorder import Ending, Proof, Recorder
from watchtower.notify.message import Message


class Plugin(NotifyBase, ABC):  # type: ignore[no-untyped-call] # apprise is untyped
    """Sends one Message. A subclass lists apprise's plugin as its last base class, and replaces it.

    The constructor gets what the subclass's `parse_url` returns, with the URL's options in `qsd`, and may
    raise DeliveryError. No text of these methods names the channel or holds a secret.
    """

    own_options: ClassVar[tuple[str, ...]] = ()
    """The options of the URL that apprise's plugin does not list."""
    message: Message | None = None

    def check(self) -> None:
        """Raise DeliveryError, with what to change, if the URL must be refused."""

    def cautions(self) -> Iterator[str]:
        """Warnings about a usable URL, each with its remedy."""
        return iter(())

    @abstractmethod
    def addressing(self) -> str:
        """Who gets the message, and from whom: `to ops@example.com, from alerts@example.com`."""

    def ending(self, recorder: Recorder, *, is_accepted: bool, proof: Proof) -> Ending:
        """The result of the attempt. `is_accepted` is what `send` returned, and False if it raised."""
        return recorder.ending(is_accepted=is_accepted, proof=proof)
