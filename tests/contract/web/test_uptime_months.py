"""The page, the API, the file and the command agree on a month. The world's day is 21 September 2026."""

from __future__ import annotations

import csv
import json
import re

import pytest
from msgspec.structs import replace
from support.cli.commands import asked
from support.web.world import NOW, World, ask, http_service, world

from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, Uptime, sample_spans

IN_AUGUST = NOW - 30 * DAY_S


def _world() -> World:
    """`blog` is paused, `shop` was called `store`, and `wiki` is five minutes old."""
    made = world(http_service("shop", title="=Shop <b>", formerly=("store",)), http_service("wiki"))
    paused = {"blog": http_service("blog")}
    settings = replace(made.snap.settings, paused=tuple(paused), paused_services=paused)
    troubles = {
        "store": [(Status.DOWN, IN_AUGUST, IN_AUGUST + 3_600), (Status.DOWN, NOW - 900, NOW - 840)],
        "blog": [(Status.DOWN, IN_AUGUST, IN_AUGUST + 60), (Status.NO_DATA, NOW - DAY_S, NOW)],
        "wiki": [(Status.NO_DATA, NOW - 100 * DAY_S, NOW - 300)],
    }
    spans = sample_spans(troubles, NOW - 100 * DAY_S, NOW, is_sample=False)
    spans.trim()
    made.turn(settings=settings, uptime=Uptime(spans, NOW, "Europe/Berlin", settings.former_names))
    return made


def _text(html: str) -> str:
    return " ".join(re.sub("<[^>]*>", " ", html).split())


def _command(*words: str) -> str:
    (done,) = asked(_world(), lambda url: ("uptime", "--url", url, *words))
    return f"{done.returncode} {done.stdout}{done.stderr}"


def test_all_ways_give_the_same_figures() -> None:
    wanted = {"shop": ("99.86 %", 3_600), "wiki": ("-", 0), "blog": ("99.99 %", 60)}
    doc = json.loads(ask(_world(), "/api/v1/uptime?month=august")[2])
    months = {one["service"]: one["windows"]["2026-08"] for one in doc["services"]}
    assert {name: (one["percent"], one["down_s"]) for name, one in months.items()} == wanted
    assert (months["shop"]["from_at"], months["shop"]["to_at"]) == (
        "2026-07-31T22:00:00Z",
        "2026-08-31T22:00:00Z",
    )

    page = ask(_world(), "/uptime")[2]
    assert "=Shop &lt;b&gt; 99.86 % 1 h blog paused 99.99 % 1 min wiki - 31 d" in _text(page)
    assert "September 2026 August 2026 July 2026 service" in _text(page)

    _, headers, file = ask(_world(), re.findall(r'href="([^"]*)">Download CSV', page)[0])
    assert headers["Content-Disposition"] == 'attachment; filename="uptime-2026-08.csv"'
    rows = [(one["title"], one["uptime_percent"]) for one in csv.DictReader(file.splitlines())]
    assert rows == [("'=Shop <b>", "99.8655"), ("wiki", ""), ("blog", "99.9977")]
    assert _command("--month", "last", "--csv").splitlines() == f"0 {file}".splitlines()
    assert re.search(r"Europe/Berlin\n.*2026-08\nshop.* 99.86 %\n", _command("--month", "2026-08"))


def test_a_service_has_the_outages_of_the_month() -> None:
    doc = json.loads(ask(_world(), "/api/v1/uptime/shop?month=last")[2])
    assert [one["duration_s"] for one in doc["outages"]] == [3_600]
    doc = json.loads(ask(_world(), "/api/v1/uptime/shop?month=last,this&window=1h")[2])
    assert (list(doc["windows"]), len(doc["outages"])) == (["1h", "2026-08", "2026-09"], 2)


@pytest.mark.parametrize(
    ("query", "names"),
    [("month=last&service=blog", ["blog"]), ("month=last&status=unknown", []), ("", ["shop", "wiki"])],
)
def test_a_paused_service_is_in_months_only(query: str, names: list[str]) -> None:
    doc = json.loads(ask(_world(), f"/api/v1/uptime?{query}")[2])
    assert ([one["service"] for one in doc["services"]], doc.get("hint")) == (names, None)


@pytest.mark.parametrize(
    ("month", "why"),
    [
        ("june", "June 2026 is no longer kept in full; the oldest month is 2026-07"),
        ("2026-10", "has not begun"),
    ],
)
def test_a_month_without_its_whole_history_is_refused(month: str, why: str) -> None:
    for path, status in (("/api/v1/uptime", 400), ("/api/v1/uptime.csv", 400), ("/uptime", 404)):
        found, _, text = ask(_world(), f"{path}?month={month}")
        assert (found, why in text) == (status, True)
    assert why in _command("--month", month)


def test_a_new_service_has_its_figure_so_far() -> None:
    assert re.search(r"wiki .{0,60} uptime 100 % so far", _text(ask(_world(), "/?window=30d&q=wiki")[2]))
    assert "90 days 100 % so far no outage" in _text(ask(_world(), "/services/wiki")[2])
    assert "so far" not in ask(_world(), "/services/shop")[2]
    assert re.search(r"shop.* 99.\d\d %\nwiki +100 % so far\n", _command("--window", "30d"))
    assert _command("--month", "last,this").count("so far") == 3


@pytest.mark.parametrize("at", ["2026-09-01 00:00", "2026-09-01 02:00 Europe/Berlin", "2026-09-01T00:00Z"])
def test_the_command_takes_a_time_as_the_others_do(at: str) -> None:
    assert "0 \nUptime until 2026-09-01 00:00 UTC" in _command("--at", at)


def test_a_paused_service_keeps_its_page() -> None:
    status, _, page = ask(_world(), "/services/blog")
    assert status == 200
    assert re.search("blog paused .* 90 days 99.99 % down 1 min", _text(page))
    assert 'href="/services/blog"' in ask(_world(), "/?q=blog")[2]
    assert 'href="/services/blog"' not in ask(_world(), "/?q=wiki")[2]
