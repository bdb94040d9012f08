"""One order of urgency on the pages and in the commands, against the real server with a fake cluster."""

from __future__ import annotations

import json
import re
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from rich.cells import cell_len
from rich.console import Console
from support.cli.commands import asked
from support.web.fleet import fail, fleet
from support.web.world import NOW, World, ask, http_service

from watchtower.cli.problems import Layout, Report
from watchtower.cli.status import Reading, screen, summarize
from watchtower.core.model import Acknowledgement, Level, Muted, MuteReason, Severity, Step
from watchtower.core.phrases import EXPIRED, GONE, PAUSED
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules.urgency import flattened
from watchtower.core.schema.parts import Need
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
        ("mail held, search ack, alert/Watchdog/1 unrouted", "mail search alert/Watchdog/1"),
        ("shop, redis info, mail warning", "redis+shop mail"),
        ("redis ack, shop suppressed:1, mail info", "mail redis+shop"),
        ("redis ack, shop suppressed:1, login", "login redis+shop"),
        ("redis warning silenced, shop", "shop redis"),
        ("redis maintenance, shop held, login maintenance:1", "redis+login+shop"),
        ("redis unrouted, shop held", "shop redis"),
        ("mail maintenance, shop held:1", "shop mail"),
        ("mail suppressed:2, search suppressed:1", "search mail"),
    ],
)
def test_the_order(incidents: str, order: str) -> None:
    problems = status_doc(_world(incidents).snap).problems
    assert " ".join("+".join(one.subject for one in problem.members) for problem in problems) == order


def test_a_dependent_comes_before_what_needs_it() -> None:
    made = _world("redis, shop suppressed:1, login suppressed:1")
    services = made.snap.settings.services | {"login": http_service("login", needs=(Need(names=("shop",)),))}
    made.turn(settings=replace(made.snap.settings, services=services))
    assert [one.subject for one in flattened(status_doc(made.snap).problems)] == ["redis", "shop", "login"]


def _screen(doc: dict[str, Any]) -> str:
    terminal = Console(width=80, height=60, force_terminal=True, _environ={"NO_COLOR": "1", "TERM": "xterm"})
    with terminal.capture() as captured:
        terminal.print(screen(Reading(*summarize(doc), doc), terminal))
    return re.sub("\x1b\\[[012]m", "", captured.get())  # bold and dim are no colours


def test_a_terminal_shows_long_names_and_foreign_text_whole_and_harmless() -> None:
    made = _world(f"alert/{'Long' * 20}End/1")
    fail(made, "mail", "支付" * 30 + "\x1b[2J\x07\r [red]:smile:")
    text = _screen(msgspec.to_builtins(status_doc(made.snap)))
    assert all(line.isprintable() and cell_len(line) <= 80 for line in text.split("\n"))
    assert (text.count("支"), "End" in text, "[red]:smile:" in text) == (30, True, True)


def test_without_a_majority_a_terminal_shows_what_was_last_known() -> None:
    doc = msgspec.to_builtins(status_doc(_world("mail").snap)) | {"quorum": False}
    for vote in (vote for one in doc["services"] for vote in one["votes"]):
        vote["counted"] = False
    assert re.search(r"(?s)mail .*timeout.*Last known to be up", _screen(doc))


def test_only_current_votes_are_shown_as_a_disagreement() -> None:
    doc = msgspec.to_builtins(status_doc(_world("mail").snap))
    (votes,) = (one["votes"] for one in doc["services"] if one["name"] == "mail")
    votes[0] |= {"opinion": "up", "suspect": True}
    doc["incidents"][0]["evidence"] = votes
    assert "a up, but the latest probe failed" in _screen(doc)

    report = Report({"incidents": doc["incidents"]})
    ((*_, title, reason),) = Layout(report, Console(width=80), dependents_max=1).problems([report.problems])
    assert (title[1].text, reason[-1].text) == ("mail", "timeout")


def test_one_acknowledgement_does_not_stand_for_a_bundle() -> None:
    made = _world("alert/A/1 silenced, alert/A/2 silenced, alert/A/3 silenced ack")
    (done,) = asked(made, lambda url: ("status", "--url", url))
    assert re.search(r"(?m)^3 alerts .*A  +silenced$", done.stdout)


def test_a_problem_of_the_cluster_is_a_card_or_a_notice() -> None:
    status = replace(status_doc(_world("cluster").snap), cluster_verdict=Level.DEGRADED)
    for doc in (status, replace(status, incidents=[])):
        view = overview(doc, 1.0, Filter())
        assert len(view.problems) + str(view.notices).count("Monitoring itself") == 1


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
