"""A world with the status page `customers`, 90 days of history, and any number of services."""

from __future__ import annotations

import random
import time
from typing import Any

from msgspec.structs import replace
from support.web.world import NOW, World, http_service, settings

from watchtower.core.commands import AddPost
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.ledger.statuspage import add_post
from watchtower.core.model import Level, Matcher
from watchtower.core.records.statuspage import Post, PostStatus
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.settings import Window

TITLES = ("Checkout", "Login", "API", "Search", "Order confirmations by email and text message", "Webhooks")


def published(count: int = 3, http: dict[str, Any] | None = None, **page: Any) -> World:
    """The services `internal-0` and so on, all up. The channel `mail` belongs to the page."""
    titles = {f"internal-{n}": TITLES[n] if n < len(TITLES) else f"Region {n}" for n in range(count)}
    fields = {"title": "Example Shop", "services": tuple(titles.items()), "notify": ("mail",), **page}
    config = settings(*(http_service(name, group="all") for name in titles), **(http or {}))
    made = World(
        replace(config, status_pages={"customers": StatusPage(name="customers", **fields)}), applies=True
    )
    dice = random.Random(1)  # noqa: S311 - repeatable sample data
    kinds = (Status.DOWN, Status.DEGRADED, Status.PARTIAL, Status.MAINTENANCE)
    troubles = {
        name: [
            (dice.choice(kinds), start := NOW - dice.uniform(1, 89) * DAY_S, start + dice.randint(60, 3_000))
            for _ in range(dice.randint(0, 5))
        ]
        for name in titles
    }
    uptime = Uptime(sample_spans(troubles, NOW - 85 * DAY_S, NOW, is_sample=False), NOW)
    made.turn(uptime=uptime)
    return made


def post(id_: str, status: str = "investigating", **fields: Any) -> Post:
    """A post that begins an incident, unless `incident` is given."""
    defaults = {"page": "customers", "incident": id_, "title": "Checkout is slow", "text": "We are on it."}
    return Post(id=id_, status=PostStatus(status), **{**defaults, "author": "jane", "at_wall": NOW, **fields})


def add_trouble(made: World) -> None:
    """Two failing services, an open and a resolved incident, and planned maintenance."""
    made.open("internal-0", 1, Level.DEGRADED)
    made.open("internal-2", 2)
    old = {"title": "Logins failed for some customers", "incident": "1"}
    found = "A cache has failed. Orders are safe, but take longer.\nMore at https://example.com/help."
    for one in (
        post("1", at_wall=NOW - DAY_S, **old),
        post("2", "resolved", text="Logins work again.", at_wall=NOW - DAY_S + 900, **old),
        post("3", at_wall=NOW - 600),
        post("4", "identified", incident="3", text=found),
    ):
        made.turn(state=add_post(made.snap.state, AddPost(post=one))[0])
    match = (Matcher(label="service", patterns=("internal-1",)),)
    # A world may have the real time, and the window must lie ahead of it.
    weekday = time.strftime("%w", time.gmtime(made.snap.now.wall + 2 * DAY_S))
    window = Window(match=match, cron=f"0 2 * * {weekday}", for_s=7_200)
    made.turn(settings=replace(made.snap.settings, maintenance=(window,)))
