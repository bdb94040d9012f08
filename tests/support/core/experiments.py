"""A shop with one experiment, and made-up snapshots and runs of it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from support.cli.config_files import load_text

from watchtower.core.chaos.snapshot import ClusterSnapshot
from watchtower.core.model import COMMAND_VERSION, Level
from watchtower.core.records.chaos import Restored, Run, RunOutcome
from watchtower.core.settings import Settings

MONDAY_NOON_WALL = 1_767_614_400.0
HELD = Run(
    id="1",
    experiment="trial",
    deadline_s=60,
    broken=("redis",),
    proves=("redis",),
    started_wall=MONDAY_NOON_WALL - 70,
    ended_wall=MONDAY_NOON_WALL - 10,
    outcome=RunOutcome.HELD,
    restored=Restored.YES,
)
FAILED = replace(HELD, outcome=RunOutcome.FAILED, fell=("login",), summary="<i>login</i> went down")
_SHOP = """
notify: {chat: "json://chat.test", pager: "json://pager.test"}
services:
  redis: redis://redis.test
  login: {url: "http://login.test", needs: redis}
  shop: {url: "http://shop.test", needs: {service: redis, degraded: slower}}
  mail: tcp://mail.test:25
  blog: {url: "http://blog.test", severity: warning}
"""


def shop_settings(folder: Path, more: str = "", **keys: object) -> Settings:
    """`keys` change the experiment `trial`; None removes one. `more` is added to the file."""
    entry = {
        "action": "systemctl stop redis",
        "restore": "systemctl start redis",
        "expect": "shop is degraded",
    }
    text = json.dumps({key: value for key, value in (entry | keys).items() if value is not None})
    return load_text(folder, f"{_SHOP}chaos:\n  trial: {text}\n{more}", environ={"PW": "swordfish"})


def seen(changes: str = "", **fields: Any) -> ClusterSnapshot:
    """A snapshot in which everything is up, except for `changes` such as `redis=down shop=degraded`."""
    levels = dict.fromkeys(("redis", "login", "shop", "mail", "blog"), Level.UP)
    levels |= {name: Level(level) for name, level in (one.split("=") for one in changes.split())}
    critical = tuple(name for name, level in levels.items() if level is Level.DOWN and name != "blog")
    return ClusterSnapshot(
        at_wall=MONDAY_NOON_WALL, levels=levels, critical_down=critical, gate=COMMAND_VERSION, **fields
    )
