"""Action links: valid for one incident and a limited time, without a login."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace
from support.core import records
from support.web.world import NOW, WRITE, World, bearer, serving, world

from watchtower.core.commands import Acknowledge, Answer, SetSilence
from watchtower.core.history.archive import Archive, changed_records
from watchtower.core.model import Acknowledgement, Course, Matcher, SilenceKind, State
from watchtower.core.secret import Secret
from watchtower.web.actions import LINK_GRACE_S

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def shop_down(**http: Any) -> World:
    """Incident 17 of the shop and 18 of the database."""
    made = world(**http)
    made.open("shop", 17)
    made.open("orders-db", 18)
    return made


def link(made: World, number: int = 17) -> str:
    """The path that a message about the incident carries."""
    return f"/a/{number}/{made.link_code(number)}"


def call(made: World, method: str, path: str, **more: Any) -> tuple[int, str]:
    """Status and text of one call without any token."""

    async def main() -> tuple[int, str]:
        async with (
            serving(made) as (_, http),
            http.request(method, path, allow_redirects=False, **more) as answer,
        ):
            return answer.status, await answer.text()

    return asyncio.run(main())


def test_get_and_head_need_no_login_and_change_nothing() -> None:
    """Mail scanners follow links."""
    made = shop_down(anonymous_read=False)
    status, text = call(made, "GET", link(made))
    assert status == 200
    assert "Acknowledge" in text
    assert "Shop" in text
    assert "<script" not in text
    assert "http-equiv" not in text
    assert call(made, "HEAD", link(made))[0] == 200
    assert made.submitted == []


@pytest.mark.parametrize(("acknowledged_s_ago", "is_offered"), [(90, True), (30, False)])
def test_a_relapse_can_be_acknowledged_by_who_has_acknowledged_an_earlier_failure(
    acknowledged_s_ago: int, is_offered: bool
) -> None:
    made = shop_down()
    state, relapse = made.snap.state, records.problem(1, failures=2, failed_wall=NOW - 60)
    ack = Acknowledgement(by="Jane (by link)", note="", at_wall=NOW - acknowledged_s_ago)
    incident = replace(state.incidents[17], ack=ack, course=Course(outage=relapse))
    made.turn(state=replace(state, incidents={**state.incidents, 17: incident}))
    assert (">Acknowledge</button>" in call(made, "GET", link(made))[1]) is is_offered
    assert ('id="ack-17"' in call(made, "GET", "/", headers=bearer(WRITE))[1]) is is_offered
    assert ('id="ack"' in call(made, "GET", "/incidents/17", headers=bearer(WRITE))[1]) is is_offered
    assert call(made, "POST", link(made), data={"act": "acknowledge", "by": "Jane"})[0] == 303
    assert len(made.submitted) == is_offered


def test_the_form_acknowledges_and_silences_this_service_only() -> None:
    made = shop_down()
    status, _ = call(made, "POST", link(made), data={"act": "acknowledge", "by": "Jane", "note": "on it"})
    assert status == 303
    sneaky = {
        "act": "silence",
        "for": "4h",
        "matchers": "service=*",
        "kind": "maintenance",
        "reason": "known",
    }
    assert call(made, "POST", link(made), data=sneaky)[0] == 303
    taken, silenced = made.submitted
    at_wall = made.snap.now.wall
    assert taken == Acknowledge(
        incident=17,
        ack=Acknowledgement(by="Jane (by link)", note="on it", at_wall=at_wall),
        by="Jane (by link)",
        at_wall=at_wall,
        by_link=True,
    )
    assert isinstance(silenced, SetSilence)
    silence = silenced.silence
    assert silence.matchers == (Matcher(label="service", patterns=("shop",)),)
    assert (silence.id, silence.kind, silence.author) == (
        "link-17",
        SilenceKind.SILENCE,
        "somebody (by link)",
    )
    assert silence.ends_wall - silence.starts_wall == 4 * 3600


def test_a_webhook_receiver_posts_json() -> None:
    made = shop_down()
    assert call(made, "POST", link(made), json={})[0] == 200
    assert call(made, "POST", link(made), json={"act": "silence", "for": "1h", "by": "bot"})[0] == 200
    assert [type(one) for one in made.submitted] == [Acknowledge, SetSilence]
    for wrong, says in (
        ({"act": "delete"}, "act must be acknowledge"),
        ({"act": "silence"}, "give a duration"),
        ({"act": "silence", "for": "8d"}, "at most 7 days"),
        ({"matchers": ["service=*"]}, "unknown field"),
    ):
        status, text = call(made, "POST", link(made), json=wrong)
        assert (status, says in text) == (400, True)
    made.answer = Answer(ok=False, reason="the ledger says no")
    assert call(made, "POST", link(made), json={})[0] == 409
    status, text = call(made, "POST", link(made), data={"act": "acknowledge"})
    assert (status, "the ledger says no" in text) == (409, True)


def test_a_link_fits_one_incident_and_no_other() -> None:
    made = shop_down()
    word = made.link_code(17)
    for path in (
        f"/a/18/{word}",
        f"/a/17/{word[:-1]}",
        f"/a/17/{word}x",
        "/a/17/x",
        f"/a/x/{word}",
        f"/a/99/{word}",
    ):
        for method, more in (("GET", {}), ("POST", {"data": {"act": "acknowledge"}}), ("POST", {"json": {}})):
            assert call(made, method, path, **more)[0] == 404
    assert made.submitted == []


def test_a_link_outlives_its_incident_by_a_day() -> None:
    made = shop_down()
    made.close(17)
    assert "This incident is resolved" in call(made, "GET", link(made))[1]
    assert call(made, "POST", link(made), json={})[0] == 409
    assert call(made, "POST", link(made), json={"act": "silence", "for": "1h"})[0] == 200
    closed_wall = made.snap.state.incidents[17].closed_wall
    now = made.snap.now
    made.turn()
    made.snap = replace(made.snap, now=replace(now, wall=closed_wall + LINK_GRACE_S - 1))
    assert call(made, "GET", link(made))[0] == 200
    made.snap = replace(made.snap, now=replace(now, wall=closed_wall + LINK_GRACE_S))
    assert call(made, "GET", link(made))[0] == 404


def test_a_link_works_after_its_incident_has_left_the_ledger() -> None:
    made, archive = shop_down(), Archive()
    made.notify(17)
    made.close(17)
    path, state = link(made), made.snap.state
    archive.merge(changed_records(State(), state, archive))
    made.turn(archive=archive, state=replace(state, incidents={}, notifications={}, founded_wall=7.0))
    assert "This incident is resolved" in call(made, "GET", path)[1]


def test_another_secret_voids_the_link_and_a_rotation_does_not() -> None:
    made = shop_down()
    path = link(made)
    cluster = made.snap.settings.cluster
    both = replace(cluster, secrets=(Secret("n" * 32), *cluster.secrets))
    made.turn(settings=replace(made.snap.settings, cluster=both))
    assert call(made, "GET", path)[0] == 200
    made.turn(settings=replace(made.snap.settings, cluster=replace(both, secrets=both.secrets[:1])))
    assert call(made, "GET", path)[0] == 404


@pytest.mark.parametrize("origin", ["https://evil.example.com", "null", "http://127.0.0.1:1"])
def test_the_form_of_another_site_is_refused(origin: str) -> None:
    made = shop_down()
    assert call(made, "POST", link(made), data={"act": "acknowledge"}, headers={"Origin": origin})[0] == 403
    assert call(made, "POST", link(made), json={}, headers={"Origin": origin})[0] == 403
    assert made.submitted == []


def test_a_drill_is_confirmed_and_cannot_be_silenced() -> None:
    made = shop_down()
    made.open("drill/chat", 19)
    text = call(made, "GET", link(made, 19))[1]
    assert "I received it" in text
    assert "Silence drill" not in text
    assert call(made, "POST", link(made, 19), json={"act": "silence", "for": "1h"})[0] == 409
    assert call(made, "POST", link(made, 19), json={})[0] == 200
    assert [type(one) for one in made.submitted] == [Acknowledge]
    assert made.snap.now.wall > NOW
