"""The order in which every queue between a probe and its alert is served.

The most severe goes first, but leaves one place in SHARE to the rest. Within a severity the channels take
turns, so that one team's storm does not delay another team's page. A cause goes before what it explains.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, TypeVar

from watchtower.core.model import Severity
from watchtower.core.schema.parts import Need

SHARE: Final = 10
Priority = tuple[int, tuple[str, ...]]
"""A rank, of which 0 is the most urgent, and the channels that are waiting."""
_SEVERITIES: Final = len(Severity)
_T = TypeVar("_T")


def priority(severity: Severity, channels: tuple[str, ...], *, can_wait: bool = False) -> Priority:
    """The priority of a message. One that `can_wait`, such as a recovery, ranks below all alerts."""
    return severity.rank + _SEVERITIES * can_wait, channels


class Turns:
    """Iterates over the priorities that have something waiting, beginning with the one to serve next."""

    def __init__(self) -> None:
        self._waiting: dict[int, dict[Priority, None]] = {}
        self._served_in_a_row: dict[int, int] = {}

    def __iter__(self) -> Iterator[Priority]:
        yielding = []
        for rank, waiting in self._waiting.items():
            if self._served_in_a_row[rank] < SHARE - 1:
                yield from waiting
            else:
                yielding.append(waiting)
        for waiting in reversed(yielding):
            yield from waiting

    def add(self, key: Priority) -> None:
        """Mark a priority as waiting. If it is waiting already, it keeps its turn."""
        if key[0] not in self._waiting:
            self._waiting = dict(sorted({**self._waiting, key[0]: {}}.items()))
            self._served_in_a_row[key[0]] = 0
        self._waiting[key[0]][key] = None

    def remove(self, key: Priority) -> None:
        """Mark a priority as no longer waiting."""
        del self._waiting[key[0]][key]

    def note_served(self, key: Priority) -> None:
        """Pass the turn on."""
        self._waiting[key[0]][key] = self._waiting[key[0]].pop(key)
        self._served_in_a_row[key[0]] += 1
        for rank in self._waiting:
            if rank < key[0]:
                self._served_in_a_row[rank] = 0


class SubjectQueue:
    """A set of subjects, served by priority and then oldest first. Each follows those that it `needs`."""

    def __init__(self) -> None:
        self.needs: Mapping[str, tuple[Need, ...]] = {}
        self._key_of: dict[str, Priority] = {}
        # A plain dict takes ever longer to find its first key while keys are deleted from the front.
        self._queues: dict[Priority, OrderedDict[str, None]] = {}
        self._turns = Turns()

    def __len__(self) -> int:
        return len(self._key_of)

    def __contains__(self, name: str) -> bool:
        return name in self._key_of

    def add(self, name: str, key: Priority) -> None:
        """Add a subject. One that waits with the same priority keeps its place."""
        if self._key_of.get(name) != key:
            self.discard(name)
            self._key_of[name] = key
            if key not in self._queues:
                self._queues[key] = OrderedDict()
                self._turns.add(key)
            self._queues[key][name] = None

    def discard(self, name: str) -> None:
        """Remove a subject, if it waits."""
        key = self._key_of.pop(name, None)
        if key is not None:
            del self._queues[key][name]
            if not self._queues[key]:
                del self._queues[key]
                self._turns.remove(key)

    def drain(self) -> Iterator[str]:
        """Remove and yield subjects for as long as the caller takes them. It must add none meanwhile."""
        for name in causes_first(self._heads(), self._key_of.keys(), self.needs):
            self.discard(name)
            yield name

    def _heads(self) -> Iterator[str]:
        while self._key_of:
            key = next(iter(self._turns))
            self._turns.note_served(key)
            yield next(iter(self._queues[key]))


def by_priority(items: Iterable[_T], key: Callable[[_T], Priority]) -> Iterator[_T]:
    """The items in the order in which a new queue would serve them."""
    queue, by_place = SubjectQueue(), {str(place): item for place, item in enumerate(items)}
    for place, item in by_place.items():
        queue.add(place, key(item))
    return map(by_place.__getitem__, queue.drain())


def causes_first(
    order: Iterable[str], waiting: AbstractSet[str], needs: Mapping[str, tuple[Need, ...]]
) -> Iterator[str]:
    """The `waiting` services in `order`, except that each is preceded by those it needs, directly or not."""
    seen: set[str] = set()
    for first in order:
        path = [(first, False)]
        while path:
            name, is_ready = path.pop()
            if is_ready and name in waiting:
                yield name
            elif name not in seen:
                seen.add(name)
                path.append((name, True))
                path += [(one, False) for need in needs.get(name, ()) for one in need.names][::-1]
