"""A history of the service `shop` on healthy peers, written out by a test. No peer runs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from simulation.history import History, LifeSpan, Second, Spell
from simulation.ordinary import file
from simulation.plans import Shape
from simulation.receivers import Delivery
from simulation.targets import OUTAGES

PEERS: Final = ("a", "b", "c")
DOWN: Final = "[DOWN] shop (HTTP 503) 3/3 peers"
NOTE: Final = "[FLAPPING] shop (HTTP 503) 3/3 peers"
RING: Final = "[SETTLED] shop DOWN again (HTTP 503) 3/3 peers"
UP: Final = "[RECOVERED] shop"
SOME_FAIL: Final = "[PARTIAL] shop (HTTP 503) 4 of the last 10 probes failed"


def message(at: float, channel: str, subject: str, *, key: str = "", text: str = "") -> Delivery:
    """A confirmed message that has arrived at once."""
    return Delivery(
        at=at,
        posted_at=at,
        channel=channel,
        process="a",
        id=f"{channel} {at}",
        entries=0,
        is_first=True,
        is_confirmed=True,
        subject=subject,
        text=text,
        key=key,
        closes=bool(key) and subject == UP,
    )


def to_people(at: float, subject: str, *keys: str, text: str = "") -> list[Delivery]:
    """The message in the chat, and on each of these pages."""
    pages = (message(at, "pager", subject, key=key, text=text) for key in keys)
    return [message(at, "chat", subject, text=text), *pages]


def history(
    troubles: Iterable[tuple[int, int, str]],
    deliveries: Iterable[Delivery],
    spells: Iterable[tuple[str, int, int]] = (),
    *,
    until: int = 2_400,
) -> History:
    """Each trouble is its start, its end and a condition. Each spell is its kind, its start and its end."""
    made = History()
    made.shape = Shape(features="ordinary", timers="default")
    made.statuses = dict.fromkeys(PEERS, "")
    made.processes = {peer: LifeSpan(id=peer, peer=peer, born=-1.0) for peer in PEERS}
    made.deliveries = sorted(deliveries, key=lambda delivery: delivery.at)
    made.spells = [Spell(what=what, who="shop", since=since, until=end) for what, since, end in spells]
    made.healed_at = until
    made.truth = [(0.0, "shop", "well")]
    conditions = {}
    for since, end, condition in troubles:
        made.truth += [(since, "shop", condition), (end, "shop", "well")]
        conditions |= dict.fromkeys(range(since, end), condition)
    made.seconds = [_second(at, conditions.get(at, "")) for at in range(1, until + 1)]
    return made


def _second(at: int, trouble: str) -> Second:
    return Second(
        at=at,
        down=frozenset(["shop"] if trouble in OUTAGES else []),
        failing=frozenset(["shop"] if trouble else []),
        accepting=frozenset(file.CHANNELS),
        has_majority=True,
        senders=PEERS,
        needed=2,
        is_steady=True,
        entries={},
    )
