"""Posts that mark rows, their correction, and the draft for an incident."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest
from msgspec.structs import replace
from support.web.status_pages import published
from support.web.world import WRITE, World, ask, bearer

from watchtower.core.model import Level
from watchtower.core.schema.parts import Need

PAGE, POSTS = "/status/customers", "/api/v1/status-pages/customers/posts"


def _send(made: World, id_: str = "", **body: object) -> tuple[int, Any]:
    path, method = (f"{POSTS}/{id_}", "PATCH") if id_ else (POSTS, "POST")
    status, _, text = ask(made, path, method, json=body, headers=bearer(WRITE))
    return status, json.loads(text)


def _post(made: World, text: str, **body: object) -> str:
    return str(_send(made, text=text, **body)[1]["post"]["id"])


def _public(made: World) -> Any:
    return json.loads(ask(made, f"{PAGE}/status.json")[2])


def _rows(made: World) -> list[str]:
    return [one["status"] for one in _public(made)["components"]]


def test_rows_are_marked_until_the_incident_is_resolved() -> None:
    """Updates keep the marks. A mark hides nothing worse, and changes no uptime."""
    made = published()
    uptime = _public(made)["components"][0]["uptime"]
    made.open("internal-2", 1)
    _post(made, "Slow", affected=["checkout", "API"])
    _post(made, "Found", status="identified")
    assert _rows(made) == ["degraded", "operational", "outage"]
    assert _public(made)["components"][0]["uptime"] == uptime
    assert "Checkout: degraded" in ask(made, f"{PAGE}/badge/checkout/status.svg")[2]
    for path in (PAGE, f"{PAGE}/feed.atom"):
        assert "Affected: Checkout, API" in ask(made, path)[2]
    _post(made, "Found", affected=["internal-1"], impact="outage")
    assert _rows(made) == ["operational", "outage", "outage"]
    _post(made, "Fixed", status="resolved")
    _post(made, "New form on Monday", status="notice", affected=["Login"])
    assert _rows(made) == ["operational", "operational", "outage"]


def test_a_peer_without_data_marks_nothing() -> None:
    """The incident may have been resolved, and an export would prefer this peer."""
    made = published()
    _post(made, "Slow", affected=["Login"])
    made.turn(view=replace(made.snap.view, reported_boot={}))
    assert _public(made)["status"] == "no_data"


def test_an_edit_keeps_id_time_and_order_and_sends_nothing() -> None:
    """A title that was made from the text follows it, so the mistake is nowhere left."""
    made = published()
    first, _ = _post(made, "Chekout is slow"), _post(made, "Found")
    before, feed = made.snap.state, ask(made, f"{PAGE}/feed.atom")[2]
    status, doc = _send(made, first, text="Checkout is slow", affected=["Checkout"])
    assert (status, doc["edited_by"], _rows(made)[0]) == (200, "ops-lead", "degraded")
    assert made.snap.state.notifications == before.notifications
    assert [(one.id, one.at_wall) for one in made.snap.state.posts] == [
        (one.id, one.at_wall) for one in before.posts
    ]
    page, after = (ask(made, path)[2] for path in (PAGE, f"{PAGE}/feed.atom"))
    assert re.findall("<id>.*|<published>.*", after) == re.findall("<id>.*|<published>.*", feed)
    assert re.findall("<updated>.*", after)[0] > re.findall("<updated>.*", feed)[0]
    assert [word in page + after for word in ("Chekout", "ops-lead", "edited")] == [False, False, True]
    assert _send(made, first, text="Checkout is slow") == (200, doc)
    assert _send(made, first, affected=[])[1]["affected"] == []
    assert _rows(made)[0] == "operational"


@pytest.mark.parametrize(
    "body", [{"text": " "}, {"affected": ["Logn"]}, {"impact": "outage"}, {"status": "notice"}]
)
def test_a_wrong_edit_is_refused(body: dict[str, Any]) -> None:
    made = published()
    first, _ = _post(made, "Slow"), _post(made, "Found")
    assert (_send(made, first, **body)[0], _send(made, "none", text="x")[0]) == (400, 404)


def test_an_incident_suggests_a_post_in_public_words() -> None:
    """Its service has no row. Of the two that need it, one fails."""
    made = published(services=(("internal-0", "Checkout"), ("internal-1", "Login")))
    services = dict(made.snap.settings.services)
    for name in ("internal-0", "internal-1"):
        services[name] = replace(services[name], needs=(Need(names=("internal-2",), at_least=1),))
    made.turn(settings=replace(made.snap.settings, services=services))
    made.open("internal-2", 1)

    def draft() -> list[str]:
        page = ask(made, "/status-pages?incident=1", headers=bearer(WRITE))[2]
        (form,) = re.findall("<details open>.*?</details>", page, re.DOTALL)
        assert "internal" not in form
        return re.findall(r'"incident" value="(\w+)"', form) + re.findall(r'value="(\w+)" checked', form)

    assert draft() == ["new", "investigating", "degraded"]
    made.open("internal-1", 2, Level.DOWN)
    assert draft() == ["new", "investigating", "login", "outage"]
    state = made.snap.state
    made.open("internal-0", 3, Level.DEGRADED)
    assert draft() == ["new", "investigating", "checkout", "login", "degraded"]
    made.turn(state=state)
    posted = _post(made, "Down", affected=["login"], impact="outage")
    made.close(1)
    made.close(2)
    assert draft() == [posted, "resolved", "login", "outage"]
    assert [ask(made, f"/status-pages?incident={text}")[0] for text in ("9", "x", "")] == [404] * 3


def test_the_page_links_to_a_subscription_and_keeps_partial_for_rows() -> None:
    made = published(subscribe_url="https://lists.example.com/join")
    made.open("internal-0", 1)
    assert 'href="https://lists.example.com/join"' in ask(made, PAGE)[2]
    assert "some systems down" in ask(made, f"{PAGE}/badge.svg")[2]
    assert _public(made)["status"] == "partial_outage"
