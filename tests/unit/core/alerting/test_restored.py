"""After a restore, what still fails is announced again, once, and all of its pages close at the end."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.checked_passes import CheckedAgenda, CheckedObserver
from unit.core.alerting.test_extra_pages import GROUPED, NAMES, ONE, OnCall

from watchtower.core.alerting import restored
from watchtower.core.model import NoticeKind, State
from watchtower.core.view import View


def restore(it: OnCall, backup: State, after_s: float = 60) -> None:
    """Start anew from the backup, with no messages so far."""
    it.now_s += after_s
    wall = WALL + it.now_s
    it.book.state = replace(restored.marked(backup, wall), founded_wall=wall)
    it.view, it.observer, it.agenda = View(me="a", started_boot=it.now_s), CheckedObserver(), CheckedAgenda()
    it.got.clear()


@pytest.mark.parametrize("grouped", ["", GROUPED], ids=["digest", "group"])
@pytest.mark.parametrize("has_worsened", [False, True])
def test_a_shared_page_is_opened_again_once(grouped: str, has_worsened: bool) -> None:
    it, down = OnCall(f"notify: web{grouped}"), NAMES if has_worsened else ()
    it.storm()
    paged = it.woken(6, down=down, degraded=NAMES)
    backup = it.book.state
    it.recover()
    restore(it, backup)
    expected = ["web critical"] * len(paged) if down else ["web warning"]
    assert it.woken(10, down=down, degraded=NAMES) == expected
    it.recover()


@pytest.mark.parametrize("down", [ONE, NAMES], ids=["one", "many"])
def test_each_team_is_woken_again(down: tuple[str, ...]) -> None:
    it = OnCall("notify: teams")
    it.woken(12, down=down)
    backup = it.book.state
    it.recover()
    restore(it, backup)
    assert set(it.woken(10, down=down)) == {"web critical", "platform critical"}
    it.recover()


def restored_alert(lasts_s: float, after_s: float) -> OnCall:
    it = OnCall("notify: web")
    it.load("notify: {chat: json://chat.test}")
    it.post("DiskFull", lasts_s=lasts_s)
    restore(it, it.until(3).book.state, after_s)
    return it


def kinds(it: OnCall, for_s: float) -> list[str]:
    return [one.kind for one in it.until(it.now_s + for_s).messages("chat")]


def test_an_alert_is_announced_when_it_is_sent_again() -> None:
    it = restored_alert(240, 600)
    assert kinds(it, 5) == []
    it.post("DiskFull", lasts_s=240, age_s=it.now_s)
    assert kinds(it, 5) == [NoticeKind.FIRING]


def test_an_alert_that_has_expired_is_only_resolved() -> None:
    assert kinds(restored_alert(130, 600), 135) == [NoticeKind.RESOLVED]


def test_an_alert_with_a_distant_end_is_announced_although_no_resend_is_written() -> None:
    it = restored_alert(86_400, 60)
    it.post("DiskFull", lasts_s=86_400 - it.now_s, age_s=it.now_s)
    assert kinds(it, 125) == [NoticeKind.FIRING]
