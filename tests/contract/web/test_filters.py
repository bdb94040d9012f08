"""What people guess: the filters of lists, names in place of ids, and addresses."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace
from support.cli.commands import asked
from support.history.incidents import ended
from support.web.world import ADMIN, NOW, ask, bearer, http_service, world

from watchtower.core.history.archive import Archive
from watchtower.core.model import Acknowledgement, Level, Muted, MuteReason, Silence, SilenceKind, Stage
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules.matching import read_text
from watchtower.web.api import incidents

SILENCES = {"db": "service=db", "web": "group=front", "disk": "alertname=~Disk.*", "old": "service=shop"}


def busy():
    made = world(
        http_service("shop", title="Web shop", labels=(("team", "web"), ("stage", "prod"))),
        http_service("db", labels=(("team", "data"),)),
        http_service("blog", group="front"),
        http_service("wiki", group="front"),
        applies=True,
    )
    for number, name, level in ((5, "shop", Level.DOWN), (6, "db", Level.DEGRADED)):
        made.judge(name, level, "they agree")
        made.open(name, number, level)
    made.notify(5)
    made.notify(6, Stage.DEAD, "mail")
    state, archive = made.snap.state, Archive()
    alert = Alert(labels={"team": "web", "service": "shop"}, starts_wall=0, ends_wall=0, received_wall=0)
    archive.take(
        (ended(1, "shop"), ended(2, "gone"), *(ended(at, f"alert/Full/{at}", alert=alert) for at in (3, 4)))
    )
    opened = {
        5: replace(state.incidents[5], ack=Acknowledgement(by="Jane", note="", at_wall=NOW)),
        6: replace(state.incidents[6], muted=Muted(why=MuteReason.SILENCED, text="silenced")),
    }
    silences = {
        f"s-{name}": Silence(
            id=f"s-{name}",
            kind=SilenceKind.SILENCE,
            matchers=read_text(text),
            author="Jane",
            reason="",
            starts_wall=NOW - 60,
            ends_wall=NOW - 1 if name == "old" else NOW + 3_600,
            created_wall=NOW - 60,
        )
        for name, text in SILENCES.items()
    }
    made.turn(state=replace(state, incidents=opened, silences=silences), archive=archive)
    return made


def listed(path):
    status, _, body = ask(busy(), f"/api/v1/{path}")
    assert status == 200, body
    doc = json.loads(body)
    items = doc[{"status": "services", "uptime": "services"}.get(name := path.partition("?")[0], name)]
    names = (
        str(next(one[key] for key in ("number", "name", "service", "id") if key in one)) for one in items
    )
    return " ".join(name for name in names if not name.startswith("peer/")), doc.get("hint", "")


@pytest.mark.parametrize("route", ["services", "status", "uptime"])
@pytest.mark.parametrize(
    ("query", "found"),
    [
        *(
            (f"{key}=down", "shop")
            for key in ("status", "state", "level", "verdict", "match=status", "match=level")
        ),
        ("status=DOWN,degraded", "shop db"),
        ("status=down&status=degraded", "shop db"),
        ("status!=up", "shop db"),
        ("status=failing&muted=false", "shop"),
        ("muted", "db blog wiki"),
        ("acknowledged=true", "shop"),
        ("service=web shop&service=db", "shop db"),
        ("match=shop&match=db", "shop db"),
        ("group=front&service!=blog", "wiki"),
        ("stage=prod", "shop"),
    ],
)
def test_lists_of_services_agree(route, query, found):
    assert listed(f"{route}?{query}") == (found, "")


@pytest.mark.parametrize(
    ("path", "found"),
    [
        ("incidents?status=open", "6 5"),
        ("incidents?resolved=false", "6 5"),
        ("incidents?state=resolved", "4 3 2 1"),
        ("incidents?state=all", "6 5 4 3 2 1"),
        ("incidents?resolved&service=shop", "1"),
        ("incidents?state=muted", "6"),
        ("incidents?open&status=unmuted", "5"),
        ("incidents?open&unacknowledged", "6"),
        ("incidents?open&status=down&limit=1", "5"),
        ("incidents?team=web", "5 4 3 1"),
        ("incidents?service=gone", "2"),
        ("incidents?service=gone,db", "6 2"),
        ("notifications?status=failed", "db"),
        ("notifications?stage=dead", "db"),
        ("notifications?service=shop", "shop"),
        ("notifications?channel=MAIL", "db"),
        ("silences?status=ended", "s-old"),
        ("silences?state=over", "s-old"),
        ("silences?service=blog", "s-web"),
        ("silences?active&service=shop", ""),
        ("notifications?resolved", ""),
        ("incidents?open&match=level!=up", "6 5"),
        ("channels?status=down", ""),
        ("peers?status=up&name=b", "b"),
    ],
)
def test_a_guessed_filter_works(path, found):
    assert listed(path) == (found, "")


@pytest.mark.parametrize("matcher", ["alertname=DiskFull", "alertname=~Disk.*"])
def test_a_silence_for_alerts_is_found_by_its_label(matcher):
    assert listed(f"silences?match={matcher}")[0] == "s-disk"


@pytest.mark.parametrize(
    ("path", "found", "hint"),
    [
        ("services?status=dwon", "shop db blog wiki", "did you mean `down`?"),
        ("services?service=", "shop db blog wiki", "`service` has no value"),
        ("incidents?open&status=notmuted", "6 5", "was ignored; allowed: open, resolved"),
        ("incidents?state=open&state=nonsense", "6 5", "`nonsense`"),
        ("incidents?open&match=", "6 5", "a matcher was ignored"),
        ("incidents?service=gone,shpo", "2", "did you mean `shop`?"),
        ("silences?match=shpo", "", "did you mean `shop`?"),
        ("services?status=paused", "shop db blog wiki", "under `paused`"),
        ("notifications?status=ok", "db shop", "allowed: waiting"),
        ("incidents?limit=1&limit=2", "6", "only the first `limit`"),
        ("notifications?since=soon", "db shop", "since is not a time"),
        ("channels?service=shop", "chat mail", "`service` is not a valid parameter"),
    ],
)
def test_what_does_not_work_is_said_and_not_refused(path, found, hint):
    names, said = listed(path)
    assert (names, hint in said) == (found, True), said


READS = [
    one.path
    for one in world().web_server().routes()
    if one.method == "GET" and one.path.startswith("/api/") and "{" not in one.path
    if not one.path.endswith(("/events", "/health"))
]


@pytest.mark.parametrize("path", [*READS, "/metrics", "/api/v1/services/shop", "/api/v1/incidents/5"])
def test_no_route_ignores_a_parameter_in_silence(path):
    usual, _, _ = ask(busy(), path, headers=bearer(ADMIN))
    status, headers, body = ask(busy(), f"{path}?colour=red&%0D%0Aü=1", headers=bearer(ADMIN))
    assert status == usual
    assert "`colour`" in (json.loads(body)["hint"] if '"hint":"' in body else headers["X-Watchtower-Hint"])


@pytest.mark.parametrize("query", ["name=shop", "match=status=down"])
def test_the_labels_of_an_alert_change_no_filter(query):
    made = busy()
    alert = Alert(
        labels={"name": "x", "status": "500"}, starts_wall=NOW, ends_wall=NOW + 600, received_wall=NOW
    )
    made.turn(state=replace(made.snap.state, alerts={"alert/X/1": alert}))
    doc = json.loads(ask(made, f"/api/v1/services?{query}")[2])
    assert [one["name"] for one in doc["services"]] == ["shop"]


def test_a_name_does_not_end_what_has_not_begun():
    made = busy()
    later = replace(made.snap.state.silences["s-db"], starts_wall=NOW + 600)
    made.turn(state=replace(made.snap.state, silences={"s-db": later}))
    status, _, text = ask(made, "/api/v1/silences/db", "DELETE", headers=bearer(ADMIN))
    assert (status, "s-db (service=db, pending)" in text) == (404, True)


@pytest.mark.parametrize("page", ["incidents", "notifications"])
def test_the_next_page_keeps_repeated_filters(page):
    assert (
        f"/{page}?service=db&amp;service=shop&amp;limit=1&amp;cursor="
        in ask(busy(), f"/{page}?service=db&service=shop&limit=1&since=")[2]
    )


def test_a_parameter_against_caches_keeps_the_etag():
    made = busy()
    etag = ask(made, "/api/v1/status?_=1")[1]["ETag"]
    assert ask(made, "/api/v1/status?_=2", headers={"If-None-Match": etag})[0] == 304


def test_a_long_search_continues_on_the_next_page(monkeypatch):
    monkeypatch.setattr(incidents, "ARCHIVED_ALERTS_MAX", 1)
    snap, pages, cursor = busy().snap, [], ""
    while cursor is not None:
        page = incidents.incident_list(snap, {"team": "web", "cursor": cursor})
        pages.append(([one.number for one in page.incidents], "not searched" in page.hint))
        cursor = page.next
    assert pages == [([5, 4], True), ([3], True), ([1], False)]


@pytest.mark.parametrize(
    ("command", "code", "says"),
    [
        ("silence end db", 0, "Ended: service=db"),
        ("unmute DB", 0, "Ended: service=db"),
        ("silence end blog", 1, "s-web (group=front, active)"),
        ("silence end shop", 1, "shop has no silence"),
        ("maintenance end db", 1, "db has a silence, not a maintenance"),
        ("silence preview Shop db", 0, "service=shop,db matches 2 services"),
        ("ack *", 1, "several services"),
        ("notifications db", 0, "#6"),
        ("notifications --incident shop", 0, "#5"),
        ("notifications nothing", 2, "not found"),
        ("route test shop", 0, "shop"),
        ("service list", 0, "wiki"),
        ("backup --help", 0, "Back up the state"),
    ],
)
def test_a_guessed_command_works_or_says_what_does(command, code, says):
    (done,) = asked(busy(), lambda url: (*command.split(), "--url", url, "--token", ADMIN))
    assert (done.returncode, says in done.stdout + done.stderr) == (code, True), done


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "says"),
    [
        ("GET", "incidents/Web shop", "", 200, '{"number":5,'),
        ("GET", "incidents/blog", "", 404, "blog has no incident"),
        ("POST", "incidents/db/ack", "", 200, '{"number":6,'),
        ("POST", "silences/preview", '{"matchers": ["Web shop", "db"]}', 200, '"service=shop,db"'),
        ("GET", "health?service=" + ",".join(f"s{at}*" for at in range(51)), "", 400, "50 wildcards"),
        pytest.param("PUT", "config/services/shop", "x" * (2**20 + 1), 413, f"{2**20} bytes", id="large"),
    ],
)
def test_names_and_refusals(method, path, body, status, says):
    async def content():
        yield body.encode()

    found, _, text = ask(busy(), f"/api/v1/{path}", method, data=content(), headers=bearer(ADMIN))
    assert (found, says in text) == (status, True), text


@pytest.mark.parametrize(
    ("base", "path", "target"),
    [
        ("/", "/incidents/?state=open", "/incidents?state=open"),
        ("/", "/status", "/status-pages"),
        ("/", "/status/", None),
        ("/", "/api/v1/services/", None),
        ("/", "/.//example.com/", None),
        ("/watch", "/", "/watch/?redirected"),
        ("/watch", "/?q=shop", "/watch/?q=shop&redirected"),
        ("/watch", "/?q=shop&redirected", None),
        ("/watch", "/watch", "/watch/"),
        ("/watch", "/watch/silences/", "/watch/silences"),
    ],
)
def test_a_guessed_address_leads_to_its_page(base, path, target):
    status, headers, _ = ask(world(base_path=base), path, allow_redirects=False)
    assert (status, headers.get("Location")) == (307 if target else 404, target)
