"""A made-up cluster with any number of services, 90 days of history, and an outage to look at."""

from __future__ import annotations

import math
import random

from msgspec.structs import replace
from support.web.world import NOW, PEERS, World, http_service, settings

from watchtower.core.history.uptime import WINDOW_MAX_S, Status, Uptime, sample_spans
from watchtower.core.model import Level, Muted, MuteReason, Note, Opinion
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Slo
from watchtower.core.status import Figures, Latencies, LatencyReader

_NAMES = ("redis", "shop", "login", "search", "payments", "orders-db", "images", "mail", "recommendations")
_GROUPS = ("storefront", "platform", "internal")


def _chance(seed: str) -> random.Random:
    return random.Random(seed)  # noqa: S311 - repeatable sample data


class MadeUpLatency(LatencyReader):
    """Noisy latencies, which compress as badly as real ones."""

    def line(self, service: str) -> tuple[float | None, ...]:
        """The latencies of the latest probes."""
        chance = _chance(service)
        typical_ms = chance.uniform(3, 200)
        return tuple(typical_ms * chance.lognormvariate(0, 0.2) for _ in range(40))

    async def by_peer(self, service: str, window_s: float) -> Latencies:
        """Each peer is a little further away."""
        chance = _chance(service)
        lines: dict[str, tuple[float | None, ...]] = {
            peer: tuple(40 + 18 * far + 9 * math.sin(at / 20) + chance.expovariate(0.3) for at in range(144))
            for far, peer in enumerate(PEERS)
        }
        total = Figures(
            from_wall=NOW - window_s, to_wall=NOW, samples=8_640, p50_ms=61, p95_ms=88, p99_ms=1_400
        )
        return Latencies(
            from_wall=NOW - window_s,
            step_s=int(window_s / 144),
            peers=lines,
            totals=dict.fromkeys(PEERS, total),
            merged=total,
        )


def fleet(count: int) -> World:
    """A cluster in which all services are up. `shop` and `login` need `redis`."""
    names = [*_NAMES, *(f"{_NAMES[at % len(_NAMES)]}-{at}" for at in range(len(_NAMES), count))][:count]
    services = [
        http_service(
            name,
            group=_GROUPS[at // 7 % 3],
            labels=(("team", f"team-{at % 4}"),),
            needs=(Need(names=("redis",), at_least=1),) if name in ("shop", "login") else (),
            slo=Slo(target=0.999, window_s=30 * 86_400),
        )
        for at, name in enumerate(names)
    ]
    chance, kinds = _chance("history"), (Status.DOWN, Status.DEGRADED, Status.MAINTENANCE)
    troubles = {
        name: [
            (chance.choice(kinds), start, start + chance.uniform(60, 1_500))
            for start in (NOW - chance.uniform(0, WINDOW_MAX_S) for _ in range(chance.randrange(5)))
        ]
        for name in names
    }
    troubles["shop"] = [(Status.DOWN, NOW - 30_000, NOW - 28_800)]
    made = World(settings(*services), applies=True)
    made.turn(
        uptime=Uptime(sample_spans(troubles, NOW - WINDOW_MAX_S, NOW, is_sample=False), NOW),
        latency=MadeUpLatency(),
    )
    return made


def fail(made: World, name: str, text: str, level: Level = Level.DOWN, **vote: str) -> None:
    """Every peer sees `text`, and the next incident is opened."""
    for peer in PEERS:
        made.vote(peer, name, Opinion(level), text, **vote)
    made.judge(name, level, f"3 of 3 peers see it {level}")
    made.open(name, made.snap.state.last_incident + 1, level, f"3 of 3 peers see it {level}")


def break_redis(made: World) -> World:
    """Incident 1 with a notification and a note, and the incidents of its two dependents."""
    fail(made, "redis", "connection refused")
    fail(made, "shop", "response time 539 ms (limit 300 ms)", Level.DEGRADED)
    fail(made, "login", "HTTP 503")
    made.notify(1)
    made.result("shop")
    why = Muted(why=MuteReason.SUPPRESSED, text="redis is down (#1)", root=1)
    note = Note(by="Jane (ops-lead)", text="Out of memory after the import. Restarting.", at_wall=NOW - 20)
    incidents = {
        number: replace(one, notes=(note,)) if number == 1 else replace(one, muted=why)
        for number, one in made.snap.state.incidents.items()
    }
    made.turn(state=replace(made.snap.state, incidents=incidents))
    return made
