"""The rules of the table object to what they should, and the table has no gap."""

from __future__ import annotations

from dataclasses import replace
from itertools import product

import pytest
from host_faults.judging import Message, Seen, judge
from host_faults.table import ALL, CELLS, FAILS, HANGS, MEANINGLESS, ONE, ROWS, SLOW

LOG_ONE, LOG_ALL, DISK, NO_WAY_OUT = (
    "log/blocked/one",
    "log/blocked/all",
    "disk/hangs/all",
    "proxy/silent/all",
)
APART = "peer-links/lost/all"
LATE, NAMELESS = "no alert within 60 s", "no message names the cause"


def alert(at_s: float, service: str = "shop", text: str = "", *, may_repeat: bool = False) -> Message:
    """A confirmed alert."""
    body = {"kind": "firing", "incident": {"service": service}, "members": [], "title": "", "message": text}
    return Message(at_s, {**body, "delivery": {"may_repeat": may_repeat, "peer": "a"}})


def notice(at_s: float, text: str, *down: str, by: str = "a") -> Message:
    """A message without a majority."""
    members = [{"service": service, "kind": "firing"} for service in down]
    body = {**alert(at_s, text=text).body, "kind": "notice", "incident": None, "members": members}
    return Message(at_s, {**body, "delivery": {"may_repeat": False, "peer": by}})


def seen(now_s: float, *messages: Message, last_ping_s: float | None = None) -> Seen:
    """The outage of `shop` with a as the leader. Without `last_ping_s` the pings go on."""
    return Seen(now_s, "a", "c", ("shop",), messages, [now_s if last_ping_s is None else last_ping_s])


@pytest.mark.parametrize(
    ("cell", "facts", "violations"),
    [
        (LOG_ONE, seen(44, alert(5)), None),
        (LOG_ONE, seen(45, alert(5)), []),
        (LOG_ONE, seen(60), None),
        (LOG_ONE, seen(61), [LATE]),
        (LOG_ONE, seen(62, alert(61)), [LATE]),
        (LOG_ALL, seen(61, last_ping_s=0), [LATE]),
        (LOG_ONE, seen(45, alert(5), last_ping_s=0), ["the pings stop although two peers are healthy"]),
        (LOG_ONE, replace(seen(61, alert(5)), failing=("shop", "till")), [LATE]),
        (LOG_ONE, seen(45, alert(5), alert(9, "wiki")), ["false alarm about wiki"]),
        (LOG_ONE, replace(seen(45, alert(5)), around_proxy=1), ["sent around the proxy"]),
        (LOG_ONE, seen(45, alert(5, text="[Errno 5]")), ["a raw error number"]),
        (LOG_ONE, seen(45, alert(5), alert(25, may_repeat=True)), ["a second alert"]),
        (LOG_ALL, seen(45, alert(5), alert(25, may_repeat=True)), []),
        (LOG_ALL, seen(45, alert(5), alert(25)), ["a second alert"]),
        (LOG_ONE, seen(90, alert(5), alert(9, "peer/a", "it is down")), [NAMELESS]),
        ("cpu/none/one", seen(90, alert(5), alert(9, "peer/b", "Status (peer a): http://a/")), [NAMELESS]),
        ("cpu/none/one", seen(45, alert(5), alert(9, "peer/a", "peer a is down")), []),
        ("peer-links/lost/one", seen(45, alert(5), notice(35, "peer a cannot reach b", "shop")), []),
        (APART, seen(45, notice(35, "cut off", "shop"), notice(36, "", "shop", by="b")), []),
        (APART, seen(45, notice(35, "cut off", "shop"), notice(36, "", "shop")), ["a second alert"]),
        (DISK, seen(45, notice(35, "its disk", "shop"), notice(36, "", "shop", by="b")), ["a second alert"]),
        (DISK, seen(89, alert(5)), None),
        (DISK, seen(90, alert(5)), [NAMELESS]),
        (DISK, seen(90, notice(35, "check the hosts", "shop")), [NAMELESS]),
        (DISK, seen(45, notice(35, "its disk hangs", "shop"), alert(40)), []),
        ("disk/hangs/one", seen(45, alert(5), notice(35, "its disk hangs", "shop")), ["a second alert"]),
        ("disk/sync-3s/all", seen(90, notice(35, "its disk is slow", "shop")), [NAMELESS]),
        ("disk/sync-3s/all", seen(45, notice(35, "its disk takes 3.0 s to sync", "shop")), []),
        ("peer-links/one-link/one", seen(90, alert(5), notice(35, "peer a is cut off from b")), [NAMELESS]),
        ("peer-links/one-link/one", seen(45, alert(5), notice(35, "peer a is cut off from c")), []),
        (NO_WAY_OUT, seen(59, last_ping_s=0), None),
        (NO_WAY_OUT, seen(61, last_ping_s=0), []),
        (NO_WAY_OUT, seen(100, last_ping_s=80), None),
        (NO_WAY_OUT, seen(121), ["no alert in time, and the pings go on"]),
    ],
)
def test_a_cell_is_judged_by_what_has_arrived(cell: str, facts: Seen, violations: list[str] | None) -> None:
    """Each rule objects by itself, and a cell stays open (None) while its result can change."""
    result = judge(CELLS[cell], facts)
    assert (result and result.violations) == violations


def test_a_quick_cell_asks_only_for_the_cause_that_the_table_demands() -> None:
    """It ends with the alert, also if a busy machine has made a peer unhealthy."""
    facts = seen(9, alert(5), alert(8, "peer/b", "its probes run late"))
    assert judge(CELLS[LOG_ONE], facts, is_quick=True).violations == []
    assert judge(CELLS[DISK], facts, is_quick=True) is None


@pytest.mark.parametrize(("row", "column"), list(product(ROWS, (FAILS, HANGS, SLOW))))
def test_the_table_has_no_gap(row: str, column: str) -> None:
    """Each place has cells on one peer and on all, or else a reason why it has none."""
    places = {cell.where for cell in CELLS.values() if (cell.row, cell.column) == (row, column)}
    is_meaningless = any((one.row, one.column) == (row, column) for one in MEANINGLESS)
    assert not places if is_meaningless else places >= {ONE, ALL}
