"""Reused documents equal those that are built anew."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace
from support.web.world import World, http_service, world

from watchtower.core.model import Level, Muted, MuteReason, Opinion
from watchtower.web.api.status import status_doc
from watchtower.web.caching import DocumentList


def _edit(made: World, table: str, key: object, **changes: object) -> None:
    rows = getattr(made.snap.state, table)
    made.turn(state=replace(made.snap.state, **{table: {**rows, key: replace(rows[key], **changes)}}))


CHANGES = {
    "vote": lambda made: made.vote("b", "shop", Opinion.DOWN),
    "verdict": lambda made: made.judge("shop", Level.DOWN, "down"),
    "reason": lambda made: made.judge("shop", Level.UP, "2 of 3"),
    "opened": lambda made: made.open("nightly", 3),
    "closed": lambda made: made.close(1),
    "start": lambda made: _edit(made, "incidents", 1, since_wall=5.0),
    "grouped": lambda made: _edit(
        made, "incidents", 1, muted=Muted(why=MuteReason.SUPPRESSED, text="", root=2)
    ),
    "default vote": lambda made: _edit(made, "peers", "b", default=Opinion.UNKNOWN),
    "unhealthy": lambda made: _edit(made, "peers", "c", unhealthy_reason="no network"),
    "quorum": lambda made: made.lose_quorum(),
    "reload": lambda made: made.turn(settings=world(http_service("shop", title="New")).snap.settings),
    "clock": lambda made: made.turn(now=replace(made.snap.now, wall=made.snap.now.wall + 3600)),
}


@pytest.mark.parametrize("change", CHANGES)
def test_every_input_renews_the_documents(change: str) -> None:
    made, services, incidents = world(), DocumentList(), DocumentList()
    del made.held_verdicts["nightly"]
    made.open("shop", 1)
    made.open("orders-db", 2)
    _edit(made, "peers", "c", default=Opinion.UNKNOWN)
    before = status_doc(made.snap, services, incidents)
    CHANGES[change](made)
    fresh = status_doc(made.snap)
    assert (fresh.services, fresh.incidents) != (before.services, before.incidents)
    assert status_doc(made.snap, services, incidents) == fresh
    encoded = msgspec.json.encode([services.encoded(), incidents.encoded()])
    assert encoded == msgspec.json.encode([fresh.services, fresh.incidents])


def test_only_what_changed_is_built_again() -> None:
    made, known = world(), DocumentList()
    before = status_doc(made.snap, known).services
    made.vote("b", "shop", Opinion.DOWN)
    after = status_doc(made.snap, known).services
    assert [new.name for old, new in zip(before, after, strict=True) if new is not old] == ["shop"]
