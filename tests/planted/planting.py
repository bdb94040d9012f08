"""How a fault is planted in the product for the length of a run."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final

from msgspec import Struct

CRASHES: Final = (AttributeError, NameError, TypeError)
"""What a patch raises when the code it was written for has changed."""


class StalePatchError(Exception):
    """A fault no longer fits the code that it patches."""


class Walk(Struct, frozen=True):
    """A walk of support/walks/kinds.py, and the seed to try first."""

    name: str
    seed: int


class Seed(Struct, frozen=True):
    """Random plans of the simulation, on "raft" or the "ideal" log, and the seed to try first."""

    level: str
    seed: int


class PlanFile(Struct, frozen=True):
    """A plan in simulation/seeds. The checker that it names must fail."""

    name: str


Finder = Walk | Seed | PlanFile


class Fault(Struct, frozen=True):
    """`apply` is given `patch(owner, name, value)`, which replaces an attribute or an item of a dict."""

    name: str
    found_by: tuple[Finder, ...]
    apply: Callable[[Callable[[Any, Any, Any], None]], None]

    @contextmanager
    def planted(self) -> Iterator[None]:
        """The product has the fault within the block.

        Raises StalePatchError if a patched name is gone, or if a patch crashes, whoever catches that.
        """
        crashes: list[Exception] = []

        def patch(owner: Any, name: Any, value: Any) -> None:
            is_dict = isinstance(owner, dict)
            names = owner if is_dict else vars(owner)
            if name not in names:
                raise StalePatchError(f"{self.name} patches {name}, which is gone")
            put = owner.__setitem__ if is_dict else partial(setattr, owner)
            undo.callback(put, name, names[name])
            put(name, _recording(value, crashes))

        with ExitStack() as undo:
            self.apply(patch)
            yield
        if crashes:
            raise StalePatchError(f"{self.name} crashes: {crashes[0]!r}") from crashes[0]


def _recording(value: Any, crashes: list[Exception]) -> Any:
    """The same function or property, which also appends its crashes to the list."""
    if isinstance(value, property):
        return property(_recording(value.fget, crashes))
    if not inspect.isfunction(value):
        return value

    def call(*arguments: Any, **named: Any) -> Any:
        try:
            return value(*arguments, **named)
        except CRASHES as error:
            crashes.append(error)
            raise

    async def wait(*arguments: Any, **named: Any) -> Any:
        try:
            return await value(*arguments, **named)
        except CRASHES as error:
            crashes.append(error)
            raise

    return wait if inspect.iscoroutinefunction(value) else call
