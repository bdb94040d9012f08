"""A stand-in for the system's resolver, which a test can make slow or failing."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from watchtower.outbound import names, sockets
from watchtower.outbound.names import FAILS, NAMES, ResolverError


class Nameserver:
    """Answers from `zone`, where a missing name is NXDOMAIN. It fails if `is_failing`, and hangs if told."""

    def __init__(self, **zone: tuple[str, ...]) -> None:
        self.zone = {f"{name}.test": addresses for name, addresses in zone.items()}
        self.is_failing = False
        self.asked: list[str] = []
        self._answers = threading.Event()
        self._answers.set()

    def hang(self) -> None:
        """Hold back every answer until `answer`."""
        self._answers.clear()

    def answer(self) -> None:
        """Resume answering, including the queries that are waiting."""
        self._answers.set()

    def __call__(self, name: str) -> tuple[str, ...]:
        """One lookup."""
        if name == "localhost":
            return names.system_lookup(name)
        self.asked.append(name)
        self._answers.wait(60)
        if self.is_failing:
            raise ResolverError(FAILS)
        return self.zone.get(name, ())


@contextmanager
def as_resolver(server: Nameserver) -> Iterator[Nameserver]:
    """Make `server` the resolver of this process, starting with no cached addresses."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in vars(names.Names(NAMES._clock, server)).items():
            patch.setattr(NAMES, name, value)
        patch.setattr(NAMES._jobs, "_work", NAMES._ask)
        patch.setattr(sockets, "_failed_s", {})
        try:
            yield server
        finally:
            server.answer()
            for job in list(NAMES._jobs._running.values()):
                job.future.exception(10)
            NAMES._jobs.threads.keep(0)
