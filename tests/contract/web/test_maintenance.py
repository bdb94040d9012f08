"""Changing maintenance through the API and the forms, and what the forms write into the configuration."""

from __future__ import annotations

import asyncio
import json
from datetime import datetime
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace
from support.web.world import ADMIN, NOW, READ, WRITE, World, bearer, serving, world

from watchtower.config.loader import load
from watchtower.core.commands import SetSilence
from watchtower.core.formatting import rfc3339, utc
from watchtower.core.ledger.state_machine import set_silence
from watchtower.core.model import Silence, SilenceKind
from watchtower.core.rules import schedules
from watchtower.core.rules.matching import read_text
from watchtower.core.rules.recurrence import recurrence_of
from watchtower.core.settings import Window
from watchtower.core.statuspage.maintenance import works_of
from watchtower.revisions.service_edits import edited, with_windows
from watchtower.web.api.silences import window_doc, window_key
from watchtower.web.pages.maintenance_form import fields_of, keys_of, windows_from
from watchtower.web.pages.silences import SilencesPage

SHOP = read_text("service=shop")
MINUTE = NOW // 60 * 60
RUNNING = Window(match=SHOP, cron=utc(NOW, "%M %H * * *")[:-4], for_s=3600, public_text="Nightly")
HEAD = "services: {shop: 'https://a.test', wiki: {url: 'https://b.test', group: my docs}}\n"


def _world(start: float | None = -600, *windows: Window) -> World:
    made, silences = world(applies=True), {}
    if start is not None:
        times = {"starts_wall": NOW + start, "ends_wall": NOW + start + 3600, "created_wall": NOW - 600}
        silences["m"] = Silence(
            id="m", kind=SilenceKind.MAINTENANCE, matchers=SHOP, author="", reason="r", **times
        )
    state = replace(made.snap.state, silences=silences)
    made.turn(state=state, settings=replace(made.snap.settings, maintenance=windows))
    return made


def _send(made: World, method: str, path: str, token: str = WRITE, **more: Any) -> tuple[int, str]:
    async def main() -> tuple[int, str]:
        async with (
            serving(made) as (_, http),
            http.request(method, path, headers=bearer(token), allow_redirects=False, **more) as answer,
        ):
            return answer.status, await answer.text()

    return asyncio.run(main())


def _patch(made: World, name: str = "m", **body: Any) -> tuple[int, str]:
    return _send(made, "PATCH", f"/api/v1/maintenance/{name}", json=body)


def _period(made: World) -> tuple[float, float]:
    (one,) = made.snap.state.silences.values()
    return one.starts_wall - NOW, one.ends_wall - NOW


@pytest.mark.parametrize(
    ("start", "body", "period"),
    [
        (-600, {"extend": "30m"}, (-600, 4800)),
        (-600, {"until": rfc3339(NOW + 60)}, (-600, 60)),
        (-600, {"matchers": ["team=shop"], "public_text": "Disks"}, (-600, 3000)),
        (600, {"starts": rfc3339(NOW + 900)}, (900, 4500)),
        (600, {"for": "2h"}, (600, 7800)),
    ],
)
def test_a_change_is_one_command_and_keeps_the_rest(start: int, body: Any, period: tuple[int, int]) -> None:
    made = _world(start)
    assert _patch(made, **body)[0] == 200
    assert (_period(made), len(made.submitted), made.snap.state.silences["m"].reason) == (period, 1, "r")


@pytest.mark.parametrize(
    ("start", "body", "says"),
    [
        (-600, {}, "give what to change"),
        (-600, {"starts": rfc3339(NOW + 60)}, "it has begun"),
        (-600, {"until": rfc3339(NOW - 60)}, "in the past"),
        (-600, {"extend": "400d"}, "366 days"),
        (-600, {"extend": "9999999d"}, "too far"),
        (-600, {"extend": "1h", "for": "1h"}, "only one"),
        (-7200, {"extend": "9h"}, "ended already"),
    ],
)
def test_the_past_cannot_be_changed(start: int, body: Any, says: str) -> None:
    made = _world(start)
    assert (says in _patch(made, **body)[1], made.submitted) == (True, [])


def test_an_edit_does_not_revive_what_was_ended_meanwhile() -> None:
    made = _world()
    state = made.snap.state
    _patch(made, extend="1h")
    ended = replace(state, silences={"m": replace(state.silences["m"], ends_wall=NOW - 1)})
    (command,) = made.submitted
    assert isinstance(command, SetSilence)
    assert set_silence(ended, command)[1].reason == "it has ended already"


def test_a_client_that_knows_no_text_keeps_it_and_the_start() -> None:
    made = _world()
    _patch(made, public_text="Disks")
    _send(made, "POST", "/api/v1/maintenance", json={"id": "m", "matchers": ["shop"], "for": "2h"})
    assert (made.snap.state.silences["m"].public_text, _period(made)[0]) == ("Disks", -600)


@pytest.mark.parametrize("is_window", [True, False])
def test_a_double_click_extends_once(*, is_window: bool) -> None:
    made = _world(None, RUNNING) if is_window else _world(MINUTE - NOW)
    form = {"extend": "1h", "shown": rfc3339(MINUTE + 3600)}
    path = f"/silences/{window_key(RUNNING) if is_window else 'm'}/extend"
    assert [_send(made, "POST", path, token, data=form)[0] for token in (READ, WRITE, WRITE)] == [
        403,
        303,
        303,
    ]
    (work,) = works_of(made.snap.state, made.snap.settings, made.snap.now.wall)
    assert (work.starts_wall, work.ends_wall, len(made.submitted)) == (MINUTE, MINUTE + 7200, 1)
    assert work.text == ("Nightly" if is_window else "")


def _rename_shop(made: World) -> None:
    settings, match = made.snap.settings, read_text("service=store")
    services = {name: one for name, one in settings.services.items() if name != "shop"}
    services["store"] = replace(settings.services["shop"], name="store", formerly=("shop",))
    windows = tuple(replace(one, match=match) for one in settings.maintenance)
    made.turn(settings=replace(settings, services=services, maintenance=windows))


def test_maintenance_of_a_renamed_service_is_edited_under_its_new_name() -> None:
    made = _world()
    _rename_shop(made)
    assert json.loads(_patch(made, extend="1h")[1])["hits"]["services"] == ["store"]
    known = made.snap.state.silences["m"]
    form = fields_of(known, made.snap.settings)
    assert (form["services"], form["matchers"]) == ("store", "")
    assert windows_from(form | DAILY, known, made.snap)[0].match == read_text("service=store")


@pytest.mark.parametrize("change", ["reason", "name"])
def test_an_extension_stays_that_of_its_changed_window(change: str) -> None:
    made = _world(None, RUNNING)
    _patch(made, window_key(RUNNING), extend="1h")
    if change == "name":
        _rename_shop(made)
    else:
        made.turn(settings=replace(made.snap.settings, maintenance=(replace(RUNNING, reason="new"),)))
    key = window_key(made.snap.settings.maintenance[0])
    assert f"{key}/extend" not in _send(made, "GET", "/silences")[1]
    _patch(made, key, extend="1h")
    (work,) = works_of(made.snap.state, made.snap.settings, made.snap.now.wall)
    assert work.ends_wall == MINUTE + 3 * 3600


def test_removing_a_window_does_not_promise_alerts_that_its_extension_mutes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(SilencesPage, "_check", AsyncMock())  # this world has no file
    made = _world(None, RUNNING)
    form = {"edit": window_key(RUNNING), "remove": "yes"}
    assert "in progress ends now" in _send(made, "POST", "/silences", ADMIN, data=form)[1]
    _patch(made, window_key(RUNNING), extend="1h")
    text = _send(made, "POST", "/silences", ADMIN, data=form)[1]
    assert utc(MINUTE + 7200, "%H:%M") in text.partition("in progress goes on until")[2][:200]


def test_a_stale_form_changes_nothing() -> None:
    made = _world(-600, RUNNING)
    forms = [fields_of(one, made.snap.settings) for one in (made.snap.state.silences["m"], RUNNING)]
    _patch(made, extend="1h")
    made.turn(settings=replace(made.snap.settings, maintenance=(replace(RUNNING, for_s=60),)))
    for form in forms:
        assert _send(made, "POST", "/silences", ADMIN, data=form | {"confirmed": "yes"})[0] == 409
    assert len(made.submitted) == 1


def test_a_new_start_in_the_form_keeps_the_end() -> None:
    made = _world(600)
    form = fields_of(made.snap.state.silences["m"], made.snap.settings)
    _send(made, "POST", "/silences", data=form | {"starts": rfc3339(NOW + 1200), "confirmed": "yes"})
    assert _period(made) == (1200, 4200)


def test_recurring_maintenance_needs_an_admin() -> None:
    form = {"kind": "maintenance", "services": "shop", "repeats": "daily", "at": "02:00", "length": "1h"}
    status, text = _send(_world(), "POST", "/silences", data=form | {"confirmed": "yes"})
    assert (status, "scope admin" in text) == (403, True)


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({"length": "24h", "tz": "Europe/Berlin"}, "never end"),
        ({"repeats": "weekly"}, "at least one day"),
        ({"repeats": "monthly", "month_day": "32"}, "day of the month"),
        ({"at": "25:00"}, "like 02:00"),
        ({"tz": "CEST"}, "unknown time zone"),
        ({"services": ""}, "tick a service"),
    ],
)
def test_a_wrong_schedule_is_explained(fields: Any, says: str) -> None:
    form = {"kind": "maintenance", "services": "shop", **DAILY, **fields}
    status, text = _send(_world(), "POST", "/silences", ADMIN, data=form)
    assert (status, says in text) == (400, True)


def _saved(folder: Path, text: str, index: int | None, **fields: str) -> tuple[str, tuple[Window, ...]]:
    """The section after a form was sent, and its windows."""
    file, made = folder / "watchtower.yaml", _world(None)
    file.write_text(HEAD + text)
    made.turn(settings=load(file, peer=None, environ={"WHY": "disks"}))
    old = None if index is None else made.snap.settings.maintenance[index]
    form = (fields_of(old, made.snap.settings) if old else {"services": "shop", "length": "2h"}) | fields
    windows = [] if "remove" in fields else windows_from(form, old, made.snap)
    entries = [keys_of(one, old) for one in windows]
    file.write_text(edited(HEAD + text, lambda content: with_windows(content, index, entries)))
    found = load(file, peer=None, environ={"WHY": "disks"}).maintenance
    assert set(windows) <= set(found)
    return file.read_text().removeprefix(HEAD), found


FIRST = "  # first\n  - {match: {group: my docs}, cron: '*/30 2 * * *', for: 5m, reason: '${WHY}'}  # Jane\n"
SECOND = "  - start: 2026-12-01 22:00  # late\n    end: 2026-12-02 04:00\n    match: shop\n"
BOTH = f"maintenance:\n{FIRST}  # second\n{SECOND}"
DAILY = {"repeats": "daily", "at": "02:00", "length": "2h"}
NEW = "  - {match: {service: shop}, cron: '0 2 * * *', for: 2h, tz: UTC}\n"


@pytest.mark.parametrize(
    ("before", "index", "fields", "after"),
    [
        ("", None, DAILY, f"maintenance:\n{NEW}"),
        ("maintenance: []  # none\n", None, DAILY, f"maintenance:  # none\n{NEW}"),
        (BOTH, None, DAILY, BOTH + NEW),
        (BOTH, 0, {"length": "10m"}, BOTH.replace("5m", "10m")),
        (BOTH, 1, {"public_text": "${WHY}"}, BOTH + "    public_text: '$${WHY}'\n"),
        (BOTH, 1, {"remove": "yes"}, BOTH.removesuffix(SECOND)),
        (BOTH, 0, {"remove": "yes"}, f"maintenance:\n  # first\n  # second\n{SECOND}"),
        (BOTH, 1, DAILY, BOTH.replace(SECOND, "  # late\n  - {match: shop, cron: '0 2 * * *', for: 2h}\n")),
        (f"maintenance:\n  # only\n{NEW}", 0, {"remove": "yes"}, "# only\nmaintenance: []\n"),
        (f"maintenance:\n{NEW[2:]}", 0, {"at": "03:00"}, f"maintenance:\n{NEW[2:].replace('0 2', '0 3')}"),
    ],
    ids=["first", "empty", "added", "steps", "text", "last", "removed", "recurs", "only", "no indent"],
)
def test_only_the_edit_is_written(tmp_path: Path, before: str, index: Any, fields: Any, after: str) -> None:
    assert _saved(tmp_path, before, index, **fields)[0] == after


@pytest.mark.parametrize(
    ("fields", "after", "starts"),
    [
        ({"repeats": "weekly", "days": "sun"}, "2027-03-20", ["03-21 01:30", "03-28 01:00", "04-04 00:30"]),
        ({"repeats": "daily"}, "2027-10-30", ["10-30 00:30", "10-31 00:30", "11-01 01:30"]),
        (
            {"repeats": "monthly", "month_day": "L"},
            "2028-01-01",
            ["01-31 01:30", "02-29 01:30", "03-31 00:30"],
        ),
    ],
    ids=["spring", "autumn", "last day"],
)
def test_occurrences_follow_the_local_clock(
    tmp_path: Path, fields: Any, after: str, starts: list[str]
) -> None:
    (window,) = _saved(tmp_path, "", None, at="02:30", tz="europe/berlin", **fields)[1]
    doc = window_doc(window, datetime.fromisoformat(f"{after}T00:00Z").timestamp())
    assert [f"{one:%m-%d %H:%M}" for one in doc.upcoming] == starts


@pytest.mark.parametrize(
    "cron",
    [
        "0 2 * * 0",
        "5 2 * * 7",
        "0 2 * * SUN-tue",
        "0 2 * * 5-7",
        "0 2 * * 1-5,sun",
        "0 2 L * *",
        "0 2 01 * *",
    ],
)
def test_a_schedule_means_what_its_cron_expression_does(cron: str) -> None:
    rule = recurrence_of(cron)
    assert rule is not None
    first, second = (list(schedules.due_between(one, "UTC", NOW, NOW + 9e6)) for one in (cron, rule.cron))
    assert first == second


@pytest.mark.parametrize("cron", ["0 2 1 * mon", "0 2 * * 5L", "0 2 * * mon#2", "0 2 * 6 *", "0 2 * * 1-5/2"])
def test_other_schedules_are_not_simplified(cron: str) -> None:
    assert recurrence_of(cron) is None
