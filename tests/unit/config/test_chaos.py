"""The keys of `chaos:`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from support.core.experiments import shop_settings

from watchtower.errors import ConfigError


@pytest.mark.parametrize(
    ("action", "restore", "text", "breaks"),
    [
        ("sudo systemctl stop redis", "x", "sudo ***", "redis"),
        ("redis-cli -a swordfish eval 'a; b'", "x", "redis-cli ***", "redis"),
        (["/opt/kill", "${PW}"], "x", "/opt/kill ***", ""),
        ({"shell": "PW=swordfish kill | tee"}, "x", "***", ""),
        ("x admin swordfish", "x", "x ***", ""),
        (["x admin swordfish"], "x", "***", ""),
        ("${PW} now", "x", "***", ""),
        ("redis-cli -p 6379 AUTH me swordfish", "x", "redis-cli ***", "redis"),
        ("mysqladmin -pswordfish shutdown", "x", "mysqladmin ***", ""),
        ("x --password 'a swordfish' stop", "x", "x ***", ""),
        ("curl -u a:swordfish http://f.test/swordfish", "x", "curl ***", ""),
        ("block port 6379", None, "block port 6379", "redis"),
        ("stop process redis-server", None, "stop process redis-server", "redis"),
        ("post http://u:swordfish@f.test/swordfish", "PUT http://f.test", "POST http://f.test/...", ""),
        (
            {"http": "PUT http://f.test", "body": "swordfish"},
            "PUT http://f.test",
            "PUT http://f.test/...",
            "",
        ),
        ("elasticache test failover redis 2", None, "elasticache test failover redis 2", "redis"),
    ],
)
def test_actions(tmp_path: Path, action: object, restore: str | None, text: str, breaks: str) -> None:
    experiment = shop_settings(tmp_path, action=action, restore=restore).chaos["trial"]
    assert (experiment.action.text, " ".join(experiment.breaks)) == (text, breaks)
    assert "swordfish" not in repr(experiment)


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"action": None}, "`action` is missing"),
        ({"restore": None}, "`restore` is missing"),
        ({"expect": None}, "`expect` is missing"),
        ({"action": "a -p swordfish && b"}, "shell syntax"),
        ({"action": "a 'swordfish"}, "quote is not closed"),
        ({"action": {"body": "swordfish"}}, "either `shell:`"),
        ({"action": "block port 0"}, "out of range"),
        ({"action": "block port 1"}, "its own restore"),
        ({"action": "rds reboot"}, "rds reboot with failover <id>"),
        ({"restore": "block port 1"}, "this must be a command"),
        ({"on": "ssh://me:swordfish@h.test"}, "not a valid location"),
        ({"on": "ssh://-v@h.test"}, "not a valid location"),
        ({"on": "ssh://h.test", "every": "month"}, "cannot use ssh"),
        ({"every": "month"}, "run commands on the alerter's host"),
        ({"expect": "shopp is up"}, "did you mean `shop`"),
        ({"expect": "shop works"}, "not a valid expectation"),
        ({"expect": "shop is up within 9s, no alerts"}, "need a list"),
        ({"expect": "1 alert to sms"}, "no such channel"),
        ({"expect": "shop is up within 1m", "for": "30s"}, "ends before this time"),
        ({"for": "1m", "deadline": "1m"}, "longer than `for`"),
        ({"breaks": "rediss"}, "did you mean `redis`"),
        ({"action": "x", "at_most": "0 down"}, "cannot predict"),
        ({"more": "  kill-peer: {for: 1m}"}, "does not accept `for`"),
    ],
)
def test_mistakes(tmp_path: Path, keys: dict[str, Any], error: str) -> None:
    with pytest.raises(ConfigError, match=error) as raised:
        shop_settings(tmp_path, **keys)
    assert "swordfish" not in str(raised.value)


def test_defaults(tmp_path: Path) -> None:
    """The fault lasts until a hanging service is confirmed down. Built-in experiments hit the real peers."""
    chaos = shop_settings(tmp_path, "  kill-alerter: {every: month}").chaos
    assert (chaos["trial"].duration_s, chaos["trial"].deadline_s) == (57, 87)
    assert [(one.environment, one.needs_confirmation) for one in chaos.values()] == [("", True)] * 2
    assert not shop_settings(tmp_path, environment="staging").chaos["trial"].needs_confirmation
