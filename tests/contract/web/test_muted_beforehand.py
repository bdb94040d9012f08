"""Wherever we say who would be notified, a silence or maintenance that would prevent it is named."""

from __future__ import annotations

import asyncio
import json
import re
import secrets
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from rich.console import Console
from support.cli.commands import asked, in_process
from support.web.world import NOW, READ, World, ask, serving, world

from watchtower.cli.status import Reading, screen, summarize
from watchtower.core.formatting import rfc3339, utc
from watchtower.core.model import Silence, SilenceKind
from watchtower.core.rules.matching import read_text
from watchtower.web.api.services import ServiceDoc
from watchtower.web.api.status import status_doc
from watchtower.web.caching import DocumentList

ENDS = NOW + 7 * 86_400
UNTIL = f"by Jane until {utc(ENDS, '%Y-%m-%d %H:%M')}: noisy"


def _silenced(kind: str = "silence", match: str = "service=shop", starts_wall: float = NOW) -> World:
    made = world()
    times = {"starts_wall": starts_wall, "ends_wall": ENDS, "created_wall": NOW}
    one = Silence(
        id="1", kind=SilenceKind(kind), matchers=read_text(match), author="Jane", reason="noisy", **times
    )
    made.turn(state=replace(made.snap.state, silences={"1": one}))
    return made


@pytest.mark.parametrize(
    ("kind", "why", "text"),
    [("silence", "silenced", f"silenced {UNTIL}"), ("maintenance", "maintenance", f"in maintenance {UNTIL}")],
)
def test_a_healthy_service_says_that_it_is_muted(kind: str, why: str, text: str) -> None:
    made = _silenced(kind)
    assert text in ask(made, "/services/shop")[2].partition("Notified when it is down")[2]
    assert re.findall(f'title="{text}">(.*?)<', ask(made, "/")[2]) == [why]
    assert f"shop up, {text}" in asked(made, lambda url: ("status", "shop", "--url", url))[0].stdout

    doc, terminal = json.loads(msgspec.json.encode(status_doc(made.snap))), Console(width=200, height=40)
    with terminal.capture() as printed:
        terminal.print(screen(Reading(*summarize(doc), doc), terminal))
    assert [line.split()[1] for line in printed.get().splitlines() if text in line] == ["shop"]
    assert doc["services"][0]["muted_if_down"] == {
        "why": why,
        "text": text,
        "until": rfc3339(ENDS),
        "root": None,
    }


@pytest.mark.parametrize(
    ("match", "starts_wall", "question", "is_muted"),
    [
        ("service=shop", NOW, {}, True),
        ("service=nightly", NOW, {}, False),
        ("severity=warning", NOW, {}, False),
        ("severity=warning", NOW, {"level": "degraded"}, True),
        ("service=shop", NOW, {"at": rfc3339(ENDS)}, False),
        ("service=shop", NOW + 600, {}, False),
        ("service=shop", NOW + 600, {"at": rfc3339(NOW + 600)}, True),
    ],
)
def test_route_test_knows_the_silences(
    match: str, starts_wall: float, question: dict[str, str], *, is_muted: bool
) -> None:
    made = _silenced(match=match, starts_wall=starts_wall)
    answer = ask(made, "/api/v1/config/route-test", "POST", json={"service": "shop", **question})[2]
    muted = json.loads(answer)["muted"]
    assert (muted and muted["text"]) == (f"silenced {UNTIL}" if is_muted else None)


@pytest.mark.parametrize(
    ("words", "is_muted"),
    [(("shop",), True), (("new",), False), (("shop", "--config", "watchtower.yaml"), False)],
    ids=["silenced", "unknown to the peers", "a draft"],
)
def test_route_test_asks_peers_that_run_their_files_for_silences(
    tmp_path: Path, words: tuple[str, ...], *, is_muted: bool
) -> None:
    async def printed() -> str:
        async with serving(_silenced()) as (server, _):
            (tmp_path / "watchtower.yaml").write_text(
                f"cluster:\n  name: prod\n  secret: {secrets.token_hex(32)}\n"
                f"  peers: {{a: {{raft: '127.0.0.1:1', http: 'http://127.0.0.1:{server.port}'}}}}\n"
                f"http: {{tokens: {{viewer: {{scope: read, token: {READ}}}}}}}\n"
                "notify: {chat: json://127.0.0.1:1/}\n"
                "services: {shop: 'http://127.0.0.1:1/', new: 'http://127.0.0.1:1/'}\n"
            )
            at = ("--at", rfc3339(NOW + 60))
            done = await asyncio.to_thread(in_process, "route", "test", *words, *at, cwd=tmp_path)
            assert done.returncode == 0, done.stderr
            return done.stdout

    text = asyncio.run(printed())
    assert ("chat" in text, f"Muted: silenced {UNTIL}" in text) == (True, is_muted)


def test_the_mark_comes_and_goes_with_time_alone() -> None:
    made, known = _silenced(starts_wall=NOW + 600), DocumentList[str, ServiceDoc]()
    marks = []
    for ahead_s in (0, 600, ENDS - NOW):
        now = replace(made.snap.now, wall=NOW + ahead_s, boot=made.snap.now.boot + ahead_s)
        marks.append(bool(status_doc(replace(made.snap, now=now), known).services[0].muted_if_down))
    assert marks == [False, True, False]


@pytest.mark.parametrize("words", [("check",), ("route", "test", "shop")])
def test_commands_that_read_the_file_name_its_maintenance(tmp_path: Path, words: tuple[str, ...]) -> None:
    (tmp_path / "watchtower.yaml").write_text(
        "notify: {chat: json://127.0.0.1:1/}\n"
        "services: {shop: 'http://127.0.0.1:1/'}\n"
        "maintenance: [{match: {service: shop}, start: '2020-01-01 00:00', end: '2099-01-01 00:00'}]\n"
    )
    assert "uted: in maintenance until 2099-01-01 00:00 UTC" in in_process(*words, cwd=tmp_path).stdout
