"""Notes on incidents, through the real server and the real ledger."""

from __future__ import annotations

import asyncio

import pytest
from support.web.fleet import break_redis, fleet
from support.web.world import READ, WRITE, World, bearer, serving

from watchtower.core.ledger.incidents import NOTE_CHARS_MAX, NOTES_MAX
from watchtower.web.api.events import state_changes


def _post(made: World, *texts: str, number: int = 2, token: str = WRITE) -> list[int]:
    async def main() -> list[int]:
        statuses, path = [], f"/api/v1/incidents/{number}/notes"
        async with serving(made) as (_, http):
            for text in texts:
                async with http.post(path, json={"text": text, "by": "Joe"}, headers=bearer(token)) as answer:
                    statuses.append(answer.status)
        return statuses

    return asyncio.run(main())


def test_a_resolved_incident_takes_a_note_once_and_is_not_resolved_again() -> None:
    """Credentials that were pasted into it are hidden."""
    made = break_redis(fleet(3))
    made.close(2)
    before = made.snap.state
    assert _post(made, *["see\nredis://u:hunter2@cache"] * 2) == [201, 201]
    notes = made.snap.state.incidents[2].notes or ()
    assert [(one.by, one.text) for one in notes] == [("Joe (ops-lead)", "see redis://***@cache")]
    assert state_changes(before, made.snap.state) == []


@pytest.mark.parametrize(
    ("text", "number", "token", "status"),
    [
        (" ", 2, WRITE, 400),
        ("x" * (NOTE_CHARS_MAX + 1), 2, WRITE, 400),
        ("x", 9, WRITE, 404),
        ("x", 2, READ, 403),
    ],
    ids=["blank", "long", "no incident", "read only"],
)
def test_what_is_refused_is_not_proposed(text: str, number: int, token: str, status: int) -> None:
    made = break_redis(fleet(3))
    assert (_post(made, text, number=number, token=token), made.submitted) == ([status], [])


def test_an_incident_has_room_for_a_limited_number() -> None:
    assert _post(break_redis(fleet(3)), *map(str, range(NOTES_MAX + 1))) == [201] * NOTES_MAX + [409]
