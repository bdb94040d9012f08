"""Rotations: the keys, whose turn it is, and swaps."""

from __future__ import annotations

from datetime import datetime
from itertools import islice
from pathlib import Path

import pytest
from msgspec.structs import replace

from watchtower.config.loader import load
from watchtower.core.commands import AddSwap, EndSwap
from watchtower.core.ledger.oncall import SWAPS_MAX, add_swap, end_swap
from watchtower.core.model import State
from watchtower.core.records.oncall import Swap
from watchtower.core.revisions.rerouting import channels_to_notify
from watchtower.core.rules import oncall
from watchtower.core.settings import Settings
from watchtower.core.versions import SWAPS_SINCE
from watchtower.errors import ConfigError

WEEKLY = "people: [ann, bob], every: monday 09:00"
SWAP = Swap(id="1", rotation="web", person="bob", starts_wall=100, ends_wall=200)


def _load(folder: Path, keys: str = WEEKLY, extra: str = "") -> Settings:
    file = folder / "watchtower.yaml"
    file.write_text(
        "notify: {ann: 'json://a.test', bob: 'json://b.test', cy: {url: 'json://c.test', fallback: web}}\n"
        "services: {shop: {url: 'https://shop.test', alert: web}}\nalerting: {timezone: Europe/Berlin}\n"
        f"rotations: {{web: {{{keys}}}}}\n{extra}"
    )
    return load(file, peer=None, environ={})


@pytest.mark.parametrize(
    ("every", "start", "handovers"),
    [
        ("monday 09:00", "03-16", ["03-23T08:00", "03-30T07:00", "04-06T07:00"]),
        ("Monday 9:00", "10-15", ["10-19T07:00", "10-26T08:00"]),
        ("day 02:30", "03-27", ["03-28T01:30", "03-29T01:00", "03-30T00:30"]),
        ("day 02:30", "10-23", ["10-24T00:30", "10-25T00:30", "10-26T01:30"]),
        ("day 00:00", "12-29", ["12-29T23:00", "12-30T23:00", "12-31T23:00"]),
    ],
)
def test_handovers_follow_the_local_clock(
    tmp_path: Path, every: str, start: str, handovers: list[str]
) -> None:
    """This also holds at a time that the clock skips or repeats. The table is in UTC."""
    settings = _load(tmp_path, f"people: [ann, bob], every: {every}, start: 2026-{start}")
    walls = [datetime.fromisoformat(f"2026-{one}Z").timestamp() for one in handovers]
    expected = [oncall.Turn(("ann", "bob")[turn % 2], wall) for turn, wall in enumerate(walls)]
    assert list(islice(oncall.shifts("web", settings, (), walls[0] - 1), len(walls))) == expected
    for shift in expected:
        people = [oncall.channel_of("web", settings, (), shift.until_wall + s) for s in (-1, 0, 2_400)]
        assert [one == shift.person for one in people] == [True, False, False]


def test_the_newer_swap_applies(tmp_path: Path) -> None:
    """It does not if its channel was removed. A channel never becomes its own fallback."""
    settings = _load(tmp_path, "people: ann, every: day 09:00")
    swaps = (SWAP, replace(SWAP, person="cy", ends_wall=150), replace(SWAP, person="gone"))
    found = [(one.person, one.until_wall) for one in oncall.shifts("web", settings, swaps, 50)]
    assert found == [("ann", 100), ("cy", 150), ("bob", 200), ("ann", 0)]
    assert [oncall.fallback_of("cy", settings, swaps, at) for at in (120, 170)] == ["ann", "bob"]


def test_swaps_in_the_ledger() -> None:
    """They wait for the command version, keep their past when ended, and are bounded."""
    assert add_swap(State(), AddSwap(swap=SWAP, at_wall=0))[0] == State()
    state = add_swap(State(gate=SWAPS_SINCE), AddSwap(swap=SWAP, at_wall=0))[0]
    assert end_swap(state, EndSwap(id="1", at_wall=50))[0].swaps == ()
    assert end_swap(state, EndSwap(id="1", at_wall=150))[0].swaps == (replace(SWAP, ends_wall=150),)
    assert not end_swap(state, EndSwap(id="1", at_wall=200))[1].ok
    others = tuple(replace(SWAP, id=f"x{n}") for n in range(SWAPS_MAX))
    full = replace(state, swaps=others)
    assert not add_swap(full, AddSwap(swap=SWAP, at_wall=199))[1].ok
    assert add_swap(full, AddSwap(swap=SWAP, at_wall=200))[0].swaps == (*others[1:], SWAP)


def test_experiments_may_name_a_rotation(tmp_path: Path) -> None:
    chaos = """chaos:
  break-channel: {action: break-channel web}
  trial: {action: 'true', restore: 'true', check: 'true', expect: [1 alert to web]}
"""
    assert _load(tmp_path, extra=chaos).chaos["trial"].expect[0].channel == "web"


def test_a_revision_of_a_rotation_notifies_its_people(tmp_path: Path) -> None:
    assert channels_to_notify(_load(tmp_path), _load(tmp_path, f"{WEEKLY}, tz: UTC")) == ("ann", "bob")


@pytest.mark.parametrize(
    ("keys", "extra", "error"),
    [
        ("people: [anne], every: day 09:00", "", "did you mean `ann`"),
        ("people: [web], every: day 09:00", "", "no such channel"),
        ("people: [ann, cy], every: day 09:00", "", "cy -> web -> cy"),
        ("people: ann, every: 7d", "", "not a weekly or daily"),
        ("people: ann, every: monday 25:00", "", "not a weekly or daily"),
        ("every: day 09:00", "", "`people` is missing"),
        (f"{WEEKLY}, start: 2026-02-30", "", "not a valid date"),
        (WEEKLY, "escalation: {web: [{notify: ann}]}", "a rotation already has this name"),
        (WEEKLY, "status_pages: {p: {title: P, notify: ann}}", "customers would get alerts"),
        (WEEKLY, "status_pages: {p: {title: P, notify: web}}", "cannot notify a rotation"),
    ],
)
def test_mistakes_are_refused(tmp_path: Path, keys: str, extra: str, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        _load(tmp_path, keys, extra)


def test_no_turn_is_lost_where_the_clock_skips_to_midnight(tmp_path: Path) -> None:
    """Nuuk has no 23:30 on 28 March."""
    settings = _load(tmp_path, "people: [ann, bob], every: day 23:30, tz: America/Nuuk, start: 2026-03-26")
    noon_wall = datetime.fromisoformat("2026-03-27T14:00Z").timestamp()
    assert [oncall.channel_of("web", settings, (), noon_wall + day * 86_400) for day in range(4)] == [
        "ann",
        "bob",
    ] * 2
