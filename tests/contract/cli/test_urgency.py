"""One order of urgency on the pages and in the commands, against the real server with a fake cluster."""

from __future__ import annotations

import json
import re

import pytest
from msgspec.structs import replace
from support.cli.commands import asked
from support.web.fleet import fail, fleet
from support.web.world import NOW, World, ask

from watchtower.core.alerting.incidents import GONE, PAUSED
from watchtower.core.model import Acknowledgement, Level, Muted, MuteReason, Severity, Step
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules.urgency import flattened
from watchtower.core.verdicts.prometheus import EXPIRED
from watchtower.web.api.status import status_doc
from watchtower.web.pages.headline import headline, tab_icon
from watchtower.web.pages.overview import overview
from watchtower.web.pages.service_list import Filter


def _change(made: World, number: int, **fields: object) -> None:
    incidents = made.snap.state.incidents
    changed = incidents | {number: replace(incidents[number], **fields)}
    made.turn(state=replace(made.snap.state, incidents=changed))


def _world(text: str, services: int = 9) -> World:
    """Incidents like `shop warning, login suppressed:1, mail ack`. `shop` and `login` need `redis`."""
    made = fleet(services)
    for number, (name, *words) in enumerate(map(str.split, text.split(", ")), 1):
        if name in made.snap.settings.services:
            fail(made, name, "timeout")
        else:
            made.open(name, number)
        if name.startswith("alert/"):
            alert = Alert(labels={"alertname": name}, starts_wall=NOW, ends_wall=NOW + 60, received_wall=NOW)
            _change(made, number, alert=alert)
        for word, _, root in (word.partition(":") for word in words):
            if word == "ack":
                _change(made, number, ack=Acknowledgement(by="Jane", note="", at_wall=NOW))
            elif word in tuple(Severity):
                _change(made, number, severity=Severity(word))
            else:
                _change(made, number, muted=Muted(why=MuteReason(word), text=word, root=int(root or 0)))
    return made


@pytest.mark.parametrize(
    ("incidents", "order"),
    [
        ("mail info, search ack, images silenced, redis maintenance", "mail search images redis"),
        ("alert/Disk/1, peer/c warning, mail info, drill/chat", "alert/Disk/1 peer/c mail drill/chat"),
        ("mail flapping, search ack, alert/Watchdog/1 unrouted", "mail search alert/Watchdog/1"),
        ("shop, redis info, mail warning", "redis+shop mail"),
        ("redis ack, shop suppressed:1, mail info", "mail redis+shop"),
        ("redis ack, shop suppressed:1, login", "login redis+shop"),
        ("redis warning silenced, shop", "shop redis"),
        ("redis maintenance, shop held, login maintenance:1", "redis+login+shop"),
        ("mail suppressed:2, search suppressed:1", "search mail"),
    ],
)
def test_the_order(incidents: str, order: str) -> None:
    problems = status_doc(_world(incidents).snap).problems
    assert " ".join("+".join(one.subject for one in problem.members) for problem in problems) == order


def test_dependents_displace_no_other_outage() -> None:
    problems = status_doc(_world("redis, shop suppressed:1, mail, search ack").snap).problems
    assert [one.subject for one in flattened(problems)] == ["redis", "mail", "shop", "search"]


@pytest.mark.parametrize(
    ("incidents", "text", "title", "icon"),
    [
        (
            "redis maintenance, shop maintenance:1",
            "2 services are in maintenance",
            "2 in maintenance",
            "calm",
        ),
        ("redis maintenance, alert/A/1, alert/B/1 silenced", "1 alert firing", "1 alert firing", "trouble"),
        ("mail ack, search silenced", "mail is down (acknowledged)", "1 acknowledged", "calm"),
        ("alert/A/1 silenced", "1 alert firing (muted)", "1 muted", "calm"),
        ("mail silenced, peer/c", "Peer c is down", "1 down", "trouble"),
        ("channel/chat", "Channel chat has a problem", "1 monitoring problem", "trouble"),
        ("alert/Watchdog/1 unrouted, drill/chat", "All systems operational", "all up", "up"),
    ],
)
def test_the_headline_is_about_the_most_urgent(incidents: str, text: str, title: str, icon: str) -> None:
    said = headline(status_doc(_world(incidents).snap), 1.0)
    assert (said.text, said.brief, tab_icon(said.tone)) == (text, title, icon)


def test_lists_are_cut_after_sorting_and_json_keeps_its_order() -> None:
    made = _world(", ".join(["alert/DiskFull/1", *(f"alert/Noise/{n} silenced" for n in range(500))]))
    status, listed, as_json = asked(
        made,
        lambda url: ("status", "--url", url),
        lambda url: ("incidents", "--url", url),
        lambda url: ("incidents", "--json", "--url", url),
    )
    for text in (status.stdout, listed.stdout, ask(made, "/")[2], ask(made, "/incidents")[2]):
        assert text.index("DiskFull") < text.index("Noise")
    assert "500 alerts" in status.stdout
    assert [one["number"] for one in json.loads(as_json.stdout)["incidents"]] == list(range(501, 481, -1))


@pytest.mark.parametrize("limit", [1, 2, 3, 5])
def test_the_pages_of_a_list_have_every_incident_once(limit: int) -> None:
    made = _world("mail, redis, search maintenance, images, payments ack")
    made.close(2)
    made.close(4)
    cursor, numbers = [""], []
    while cursor:
        words = ("incidents", "--limit", str(limit), "--cursor", cursor[0], "--url")
        (done,) = asked(made, lambda url: (*words, url))  # noqa: B023 - it is called at once
        page = ask(made, f"/incidents?limit={limit}&cursor={cursor[0]}")[2]
        shown, cursor = re.findall(r"(?m)^\d+", done.stdout), re.findall(r"--cursor (\w+)", done.stderr)
        assert (
            re.findall(r'id="incident-(\d+)', page),
            re.findall(r"cursor=(\w+)\">\w+ incidents", page),
        ) == (
            shown,
            cursor,
        )
        numbers += shown
    assert "".join(numbers) == "15342"


def test_failing_services_without_a_card_lead_the_list() -> None:
    names = [one.name for one in fleet(250).snap.settings.watched][-10:]
    view = overview(status_doc(_world(", ".join(names), 250).snap), 1.0, Filter())
    assert set(names) <= set(view.names)
    assert view.services.groups[0].services[0].verdict is Level.DOWN


@pytest.mark.parametrize(
    ("reason", "ending"),
    [("it is up", "resolved"), (PAUSED, "closed"), (GONE, "closed"), (EXPIRED, "expired")],
)
def test_only_a_recovery_is_green(reason: str, ending: str) -> None:
    made = _world("mail")
    made.close(1)
    _change(made, 1, timeline=(Step(at_wall=NOW, level=Level.UP, reason=reason),))
    for path in ("/incidents", "/incidents/1"):
        page = ask(made, path)[2]
        assert f">{ending}</span>" in page
        assert bool(re.search(r'class="[\w-]+ up"', page)) is (ending == "resolved")
