"""Pages, API and `watchtower status` show what messages without a majority have said."""

from __future__ import annotations

import json
import re

import pytest
from msgspec.structs import replace
from rich.console import Console
from support.cli.commands import asked
from support.web.world import NOW, World, ask, http_service, world

from watchtower.cli.status import Reading, screen, summarize
from watchtower.core.model import Level, MuteReason, Severity
from watchtower.core.records.prometheus import Alert
from watchtower.core.schema.parts import Need
from watchtower.core.status import UnconfirmedStatus

DOWN = UnconfirmedStatus(
    level=Level.DOWN, severity=Severity.CRITICAL, reason="<i>refused", since_wall=NOW - 60, seen_by="c"
)
ALERT = Alert(
    labels={"alertname": "DiskFull", "team": "<i>ops"},
    annotations={"description": "<i>Free some space"},
    starts_wall=NOW,
    ends_wall=NOW + 300,
    received_wall=NOW,
)
OF_DB = ("down, unconfirmed", "&lt;i&gt;refused", "UTC · seen by peer c", "Affects shop (failing), login")
OF_ALL = (*OF_DB, "up again, unconfirmed", "firing, unconfirmed", "Free some space", "cannot be acknowledged")


def alone() -> World:
    """Since the majority was lost, db has taken the shop down, an alert fires, and the wiki has recovered."""
    dependents = (http_service(name, needs=(Need(names=("db",)),)) for name in ("shop", "login"))
    made = world(http_service("db"), http_service("wiki"), *dependents)
    made.open("wiki", 7)
    made.lose_quorum()
    made.turn(
        unconfirmed={
            "wiki": replace(DOWN, level=Level.UP, reason="", since_wall=0.0),
            "shop": replace(DOWN, causes=("db",), muted=MuteReason.SUPPRESSED),
            "alert/DiskFull/0f": replace(DOWN, severity=Severity.WARNING, alert=ALERT),
            "db": DOWN,
        }
    )
    return made


@pytest.mark.parametrize(
    ("path", "phrases"),
    [
        ("/", OF_ALL),
        ("/incidents", OF_ALL),
        ("/services/db", (*OF_DB, "db: down, unconfirmed", "nothing can be acknowledged")),
        ("/services/shop", (*OF_DB, "shop down, unconfirmed", "caused by db")),
        ("/services/wiki", ("wiki up again, unconfirmed",)),
        ("/incidents/7", ("up again, unconfirmed",)),
    ],
)
def test_the_pages(path: str, phrases: tuple[str, ...]) -> None:
    html = ask(alone(), path)[2]
    text = re.sub(r"<[^>]*>", "", html)
    assert [phrase for phrase in phrases if phrase not in text] == []
    assert not re.search(r"<i>(refused|ops|Free)", html)


@pytest.mark.parametrize("path", ["/incidents", "/services/shop"])
def test_a_peer_with_a_majority_links_to_the_peer_that_it_cannot_reach(path: str) -> None:
    made = world()
    assert "unconfirmed" not in ask(made, path)[2]
    made.turn(cluster=replace(made.snap.cluster, links={"b": True, "c": False}))
    assert re.search(rf'unconfirmed alert\?.* on <a href="http[^"]+{path}">peer c</a>\.', ask(made, path)[2])


def test_a_peer_with_a_majority_shows_an_alert_that_it_has_learned_of() -> None:
    made = world()
    made.turn(unconfirmed={"shop": DOWN})
    html = ask(made, "/services/shop")[2]
    assert "Shop: down, unconfirmed" in html
    assert "cannot be acknowledged. Its status for the service is up." in html


@pytest.mark.parametrize(
    ("query", "titles"),
    [
        ("", ["db", "DiskFull", "shop", "wiki"]),
        ("?match=level!=up", ["db", "DiskFull", "shop", "wiki"]),
        ("?service=shop", ["shop"]),
        ("?service=login", []),
    ],
)
def test_the_status_lists_the_most_urgent_first(query: str, titles: list[str]) -> None:
    doc = json.loads(ask(alone(), f"/api/v1/status{query}")[2])
    assert [one["title"] for one in doc.get("unconfirmed", ())] == titles


def test_the_verdict_stays_the_last_known_one() -> None:
    doc = json.loads(ask(alone(), "/api/v1/services/db")[2])
    assert (doc["verdict"], doc["undecided"], doc["unconfirmed"]["level"]) == ("up", True, "down")


def test_the_status_command_says_it_and_keeps_its_exit_code() -> None:
    every, one = asked(
        alone(), lambda url: ("status", "--url", url), lambda url: ("status", "db", "--url", url)
    )
    assert (every.returncode, one.returncode) == (3, 3)
    assert "; unconfirmed: db down, DiskFull firing, shop down, wiki up | " in every.stdout
    assert re.search(r"shop +down +c:down .*refused +unconfirmed; caused by db", every.stdout)
    assert "no majority; last known: db up; unconfirmed: db down | " in one.stdout


def test_a_storm_fits_on_the_overview_and_on_a_terminal() -> None:
    names = [f"s{number}" for number in range(100)]
    made = world(*map(http_service, names))
    made.lose_quorum()
    made.turn(unconfirmed=dict.fromkeys(names, DOWN))
    assert "Not shown: 92 more" in ask(made, "/")[2]
    doc, terminal = json.loads(ask(made, "/api/v1/status")[2]), Console(width=80, height=24)
    with terminal.capture() as shown:
        terminal.print(screen(Reading(*summarize(doc), doc), terminal))
    assert len(shown.get().splitlines()) <= 24
    assert "s0  seen by peer c" in shown.get()
    assert "Last known to be up" not in shown.get()
