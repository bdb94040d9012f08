"""Records all output of the peers in a few simulated runs, to compare two versions of the code.

A change that only moves or renames code leaves the recording as it was, byte for byte: frames between peers,
writes to their disks, messages in every format, and the answers of API, pages and `/metrics`.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections import defaultdict
from pathlib import Path

import pytest
from msgspec.structs import replace
from simulation import outcome
from simulation.network import Network
from simulation.plans import load, short_plan
from simulation.process import Process
from simulation.world import World
from support.notify.formats import markdown
from support.raft.sim_disk import SimDisk
from support.web import world

from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.slack.blocks import slack_payload
from watchtower.notify.providers.webhook import webhook_body

SEEDS = (1, 3, 8)
ASKED_AT_S = (25, 45, 59, 102)
RESOURCES = (
    *("status", "services", "services/web", "services/nightly", "peers", "cluster", "map", "breakers"),
    *("incidents", "incidents/1", "notifications", "channels", "silences", "maintenance"),
)
PATHS = (
    *(f"/api/v1/{resource}" for resource in RESOURCES),
    *("/", "/services/web", "/incidents", "/incidents/1", "/notifications", "/silences"),
    *("/livez", "/readyz", "/quorum", "/metrics"),
)
OF_THIS_PROCESS = re.compile(r"process_|python_|\w+_created\b")


def write(folder: Path) -> None:
    """Record every seed, into one file for each kind of output."""
    folder.mkdir(parents=True, exist_ok=True)
    for seed in SEEDS:
        for name, lines in record(seed).items():
            (folder / f"{seed}-{name}.txt").write_text("\n".join(lines), encoding="utf-8")


def write_messages(folder: Path, saved: Path) -> None:
    """Record each message of a saved plan, with its time and sender. No fault is planted."""
    lines, let_go = [], Process.let_go

    def tapped(process, channel, message):
        lines.append(f"{process.host.clock.boot():.6f} {process.id} {channel} {message!r}")
        let_go(process, channel, message)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Process, "let_go", tapped)
        result = outcome.run(replace(load(saved), without=()))
    lines += (f"VIOLATION {one.checker}: {one.text}" for one in result.violations)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / saved.name).write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def record(seed: int) -> dict[str, list[str]]:
    """The lines of one run, by kind of output."""
    lines = defaultdict(list)
    snapshots = []

    def tap(owner, method, kind, show):
        real = getattr(owner, method)

        def tapped(self, *arguments):
            lines[kind].append(show(*arguments))
            return real(self, *arguments)

        patch.setattr(owner, method, tapped)

    with pytest.MonkeyPatch.context() as patch:
        tap(Network, "send", "wire", lambda me, to, frame, at: f"{at:.6f} {me}>{to} {frame!r}")
        tap(Process, "let_go", "messages", _in_every_format)
        for method in ("append", "create"):
            tap(SimDisk, method, "disk", lambda name, data: f"{name} {hashlib.sha256(data).hexdigest()}")
        world = World(short_plan(seed, 3, "raft"))
        for at_s in ASKED_AT_S:
            world.time.at(
                at_s, lambda: snapshots.extend(process.peer.snapshot() for process in world.living[:1])
            )
        world.run()
    for snapshot in snapshots:
        lines["http"] += asyncio.run(_answers(snapshot))
    return lines


def _in_every_format(channel, message):
    mail = mail_parts(message)
    formats = (plain(message), markdown(message), short(message), mail.text, mail.html, webhook_body(message))
    return "\n".join(map(str, (channel, *formats, slack_payload(message, is_bot=True))))


async def _answers(snapshot):
    served = world.world()
    served.snap = replace(snapshot, settings=replace(snapshot.settings, http=served.snap.settings.http))
    lines = []
    async with world.serving(served) as (_, session):
        for path in PATHS:
            async with session.get(path, headers=world.bearer(world.ADMIN)) as answer:
                text = await answer.text()
            lines.append(f"GET {path} {answer.status}")
            lines += (line for line in text.splitlines() if not OF_THIS_PROCESS.match(line))
    return lines
