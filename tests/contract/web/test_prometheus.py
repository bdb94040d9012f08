"""Alertmanager's API v2 as amtool, karma and Grafana call it."""

from __future__ import annotations

import asyncio
import base64
from typing import Any

import pytest
from msgspec.structs import replace
from support.web.world import NOW, READ, WRITE, World, bearer, serving, world

from watchtower.core.alerting import muting
from watchtower.core.formatting import rfc3339
from watchtower.core.schema.label_matchers import parse
from watchtower.core.schema.prometheus import PrometheusSettings
from watchtower.core.schema.routes import Inhibition, Route
from watchtower.web.api.silences import silence_from_form


def _world(*labels: dict[str, str], **http: Any) -> World:
    made = world(applies=True, **http)
    name, channel = next(iter(made.snap.settings.channels.items()))
    settings = replace(
        made.snap.settings,
        prometheus=PrometheusSettings(),
        channels={name: replace(channel, receiver="team/db")},
        routes=(Route(match=parse("team=~.+"), notify=(name,), group_by=("team",)), Route()),
        inhibitions=(Inhibition(source=parse("n=source"), target=parse("n=target")),),
    )
    made.turn(settings=settings)
    assert _call(made, "POST", "v2/alerts", json=[{"labels": one} for one in labels])[0] == 200
    return made


def _call(made: World, method: str, path: str, **more: Any) -> tuple[int, Any]:
    async def main() -> tuple[int, Any]:
        async with serving(made) as (_, http):
            answer = await http.request(method, f"/api/{path}", **{"headers": bearer(WRITE), **more})
            return answer.status, await answer.json()

    return asyncio.run(main())


def _get(made: World, path: str, **query: str) -> Any:
    status, body = _call(made, "GET", f"v2/{path}", params=query)
    assert status == 200, body
    return body


def _silence(made: World, *matchers: tuple[str, str, str], **more: Any) -> tuple[int, Any]:
    rows = [{"name": n, "value": v, "isRegex": "~" in op, "isEqual": "!" not in op} for n, op, v in matchers]
    return _call(
        made,
        "POST",
        "v2/silences",
        json={"matchers": rows, "endsAt": rfc3339(NOW + 600), "createdBy": "kim", **more},
    )


def _names(made: World, **query: str) -> list[str]:
    return sorted(one["labels"]["n"] for one in _get(made, "alerts", **query))


@pytest.mark.parametrize(
    ("times", "firing"),
    [
        ({"endsAt": rfc3339(NOW - 1)}, []),
        ({"endsAt": "2001-01-01T00:00:00Z"}, []),
        ({"startsAt": "0001-01-01T00:00:00Z", "endsAt": rfc3339(NOW - 60)}, []),
        ({"startsAt": rfc3339(NOW - 90), "endsAt": rfc3339(NOW - 60)}, ["a"]),
    ],
)
def test_a_past_end_resolves_unless_it_names_an_earlier_outage(
    times: dict[str, str], firing: list[str]
) -> None:
    made = _world({"n": "a"})
    assert _call(made, "POST", "v2/alerts", json=[{"labels": {"n": "a"}, **times}])[0] == 200
    assert _names(made) == firing
    assert _call(made, "POST", "v2/alerts", json=[{"labels": {"n": "a"}}])[0] == 200
    assert _names(made) == ["a"]


def test_listings() -> None:
    """An alert that notifies nobody is in a group too, or karma would not show it."""
    made = _world(
        {"n": "source", "team": "a"}, {"n": "target", "team": "a"}, {"n": "x", "team": "b"}, {"n": "y"}
    )
    _silence(made, ("n", "=", "x"))
    assert _names(made, active="false", silenced="false") == ["target"]
    assert _names(made, active="False", inhibited="false") == ["x"]
    assert _names(made, receiver="team/.+", filter='{team!="a", service=""}') == ["x"]
    assert _names(made, receiver_matchers="name=other") == []
    (source,), (target,) = (_get(made, "alerts", filter=f"n={one}") for one in ("source", "target"))
    assert target["status"] == {
        "state": "suppressed",
        "inhibitedBy": [source["fingerprint"]],
        "silencedBy": [],
        "mutedBy": [],
    }
    groups = [
        (one["receiver"]["name"], one["labels"], len(one["alerts"])) for one in _get(made, "alerts/groups")
    ]
    assert groups == [("null", {}, 1), ("team/db", {"team": "a"}, 2), ("team/db", {"team": "b"}, 1)]
    assert _get(made, "receivers") == [{"name": "team/db", "labels": {"name": "team/db"}}]
    assert _get(made, "status")["config"] == {
        "original": "route: {receiver: not-shown}\nreceivers: [{name: not-shown}]\n"
    }


@pytest.mark.parametrize(
    ("value", "other"),
    [("pg://u:hunter1@db", "pg://u:hunter2@db"), ("a:1@sha256:0", "b:1@sha256:0"), ("a,  *?", "a, b?")],
)
def test_an_exact_value_survives_an_update(value: str, other: str) -> None:
    """Neither the alert nor the silence stores a password, and the author does not grow."""
    made = _world({"n": "meant", "k.s": value}, {"n": "other", "k.s": other})
    name = _silence(made, ("k.s", "=", value), comment="why\n" * 99, annotations={"a": "b"})[1]["silenceID"]
    longer = _get(made, f"silence/{name}") | {"endsAt": rfc3339(NOW + 900)}
    assert _call(made, "POST", "v2/silences", json=longer)[0] == 200
    (listed,) = _get(made, "silences", filter=f'"k.s"="{value}"')
    assert listed.pop("updatedAt") > longer.pop("updatedAt")
    assert listed == longer
    assert (longer["comment"], longer["annotations"]) == ("why\n" * 99, {"a": "b"})
    assert _names(made, active="false") == _names(made, filter=f'"k.s"="{value}"') == ["meant"]
    assert _silence(made, ("k.s", "=~", "pg://u:hunter1@.*"))[0] == 200
    assert (
        _call(made, "POST", "v1/silences", json={"matchers": ["k.s=pg://u:hunter1@db"], "for": "1h"})[0]
        == 201
    )
    assert "hunter" not in repr(made.submitted)


def test_silences_that_are_moved_over() -> None:
    """They have a foreign id, a matcher for each label, and an old start."""
    made = _world({"n": "a-b.c"}, {"n": "a-bxc"})
    matchers = [("n", "=~", r"a\-b\.c"), *((f"l{n}", "=", "") for n in range(13))]
    assert _silence(made, *matchers, id="foreign") == (404, "no silence has that id")
    assert _silence(made, *matchers[1:])[0] == 400
    name = _silence(made, *matchers, startsAt="2001-01-01T00:00:00Z")[1]["silenceID"]
    assert _names(made, active="false") == ["a-b.c"]
    assert _get(made, "silences", active="false") == []
    assert [_call(made, "DELETE", f"v2/silence/{name}")[0] for _ in "12"] == [200, 200]
    assert len(_get(made, "silences", active="false", filter=r'n=~"a\\-b\\.c"')) == 1


def test_a_silence_that_only_excludes_spares_the_services() -> None:
    """None of them has the label."""
    made = _world({"n": "a", "env": "prod"}, {"n": "b"})
    name = _silence(made, ("env", "!=", "prod"))[1]["silenceID"]
    assert _names(made, active="false") == ["b"]
    assert len(_get(made, f"silence/{name}")["matchers"]) == 1
    assert (
        muting.preview(made.snap.state, made.snap.settings, made.snap.state.silences[name].matchers).subjects
        == ()
    )


def test_an_incident_shows_the_latest_annotations() -> None:
    made = _world({"n": "a\x1b"})
    ((subject, alert),) = made.snap.state.alerts.items()
    made.open(subject, 1)
    made.turn(
        state=replace(made.snap.state, incidents={1: replace(made.snap.state.incidents[1], alert=alert)})
    )
    _call(
        made, "POST", "v2/alerts", json=[{"labels": alert.labels, "annotations": {"summary": "99\nfull\x1b"}}]
    )
    doc = _call(made, "GET", "v1/incidents/1")[1]
    assert doc["reason"] == "99 full"
    assert doc["alert"] == {"labels": {"n": "a"}, "annotations": {"summary": "99\nfull"}, "links": {}}


def test_a_form_keeps_spaces_within_quotes() -> None:
    assert silence_from_form({"matchers": 'a=b c=~"d e" {f=g, h=i}'}).matchers == [
        "a=b",
        'c=~"d e"',
        "{f=g, h=i}",
    ]


@pytest.mark.parametrize(
    ("call", "password", "origin", "status"),
    [
        ("POST v2/alerts", WRITE, "", 200),
        ("POST v2/alerts", READ, "", 403),
        ("POST v2/alerts", WRITE, "https://other.example", 403),
        ("POST v1/silences", WRITE, "", 401),
        ("POST v2/alerts", "of a proxy", "", 401),
        ("GET v2/alerts", "of a proxy", "", 200),
    ],
)
def test_a_token_as_the_password(call: str, password: str, origin: str, status: int) -> None:
    headers = {"Authorization": "Basic " + base64.b64encode(f"any:{password}".encode()).decode()}
    headers |= {"Origin": origin} if origin else {}
    assert _call(_world(), *call.split(), headers=headers, json=[])[0] == status


@pytest.mark.parametrize(("site", "status"), [("same-origin", 200), ("same-site", 403), ("cross-site", 403)])
def test_the_proxy_of_karma(site: str, status: int) -> None:
    """It rewrites Host and adds the password. The other headers are the browser's."""
    headers = {"Origin": "https://karma.example", "Sec-Fetch-Site": site}
    headers["Authorization"] = "Basic " + base64.b64encode(f"karma:{WRITE}".encode()).decode()
    assert _call(_world(), "POST", "v2/alerts", headers=headers, json=[])[0] == status
