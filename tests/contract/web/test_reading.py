"""Who can read without a token, by the file that a peer has loaded."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace
from support.ports import free_port
from support.web.world import READ, World, ask, bearer, http_service, serving, world

from watchtower.config.loader import load
from watchtower.core.model import Level
from watchtower.web.auth import Scope

HEALTH = "/api/v1/health"
TOKEN = f"tokens: {{viewer: {{scope: read, token: {READ}}}}}"


def _world(tmp_path: Path, http: str) -> World:
    """`payroll` is down."""
    text = f"http: {{listen: '127.0.0.1:PORT', {http}}}".replace("PORT", str(free_port()))
    (file := tmp_path / "watchtower.yaml").write_text(text)
    made = world(http_service("shop", group="web"), http_service("payroll", group="finance"))
    made.turn(settings=replace(made.snap.settings, http=load(file, peer=None, environ={}).http))
    made.judge("payroll", Level.DOWN, "2 of 3 peers see it down", down=2)
    made.open("payroll", 1)
    return made


def test_by_default_only_the_open_routes_answer_without_a_token(tmp_path: Path) -> None:
    async def main() -> None:
        async with serving(_world(tmp_path, TOKEN)) as (server, http):
            plain = [one for one in server.routes() if one.method == "GET" and "{" not in one.path]
            assert {one.scope for one in plain} >= {None, Scope.READ}
            for route in plain:
                async with http.get(route.path, headers={"Accept": "text/html"}) as answer:
                    assert (answer.status == 401) == (bool(route.scope) and route.path != HEALTH), route.path
                    assert "payroll" not in await answer.text(), route.path

    asyncio.run(main())


def test_the_refusal_says_what_to_write(tmp_path: Path) -> None:
    status, _, body = ask(_world(tmp_path, TOKEN), "/metrics")
    assert status == 401
    assert "scope read under http.tokens" in body


@pytest.mark.parametrize(
    ("query", "code", "word"),
    [("", 503, "down"), ("service=shop", 200, "up"), ("group=finance&unknown=200", 503, "down")],
)
def test_the_status_url_gives_its_code_and_one_word(tmp_path: Path, query: str, code: int, word: str) -> None:
    made = _world(tmp_path, TOKEN)
    status, _, body = ask(made, f"{HEALTH}?{query}")
    assert (status, json.loads(body)) == (code, {"status": word})
    status, _, body = ask(made, f"{HEALTH}?{query}", headers=bearer(READ))
    assert (status, set(json.loads(body))) == (code, {"status", "reason", "counts", "problems"})


@pytest.mark.parametrize(("query", "name"), [("service=payrol", "payroll"), ("group=financ", "finance")])
def test_the_status_url_suggests_names_only_to_a_reader(tmp_path: Path, query: str, name: str) -> None:
    made = _world(tmp_path, TOKEN)
    answers = (ask(made, f"{HEALTH}?{query}", headers=headers) for headers in ({}, bearer(READ)))
    assert [(status, name in body) for status, _, body in answers] == [(404, False), (404, True)]


def test_the_status_url_refuses_a_wrong_token_and_can_be_closed(tmp_path: Path) -> None:
    assert ask(_world(tmp_path, TOKEN), HEALTH, headers=bearer("a-revoked-token"))[0] == 401
    assert ask(_world(tmp_path, f"{TOKEN}, anonymous_read: false"), HEALTH)[0] == 401


@pytest.mark.parametrize(
    ("http", "headers", "code"),
    [
        ("", {}, 200),
        ("", {"Host": "localhost:9000"}, 200),
        ("", {"Host": "[::1]:9000"}, 200),
        ("", {"Host": "rebound.example.com"}, 401),
        ("", {"Host": "192.0.2.10"}, 401),
        ("", {"Host": "["}, 401),
        ("", {"X-Forwarded-For": "192.0.2.77"}, 401),
        ("", {"Forwarded": "for=192.0.2.77"}, 401),
        ("", {"X-Real-IP": "192.0.2.77"}, 401),
        ("", {"Via": "1.1 Caddy"}, 401),
        ("public_url: 'http://monitor.example.com:PORT'", {}, 200),
        ("public_url: 'https://watch.example.com'", {}, 401),
        ("trusted_proxies: 127.0.0.1, user_header: X-User", {}, 401),
        ("anonymous_read: false", {}, 401),
        (TOKEN, {}, 401),
    ],
)
def test_a_file_without_tokens_lets_its_own_machine_read(
    tmp_path: Path, http: str, headers: dict[str, str], code: int
) -> None:
    made = _world(tmp_path, http)
    assert ask(made, "/api/v1/status", headers=headers)[0] == code
    assert ask(made, "/api/v1/silences", "POST", headers=headers)[0] == 401


def test_nginx_is_not_the_owner_although_it_adds_no_header(tmp_path: Path) -> None:
    async def main() -> int:
        async with (
            serving(_world(tmp_path, "")) as (server, _),
            aiohttp.ClientSession(version=aiohttp.HttpVersion10) as old,
            old.get(f"http://127.0.0.1:{server.port}/api/v1/status") as answer,
        ):
            return answer.status

    assert asyncio.run(main()) == 401


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can connect as another user")
@pytest.mark.parametrize(
    ("user", "code"), [(0, b"200"), (1000, b"200"), (200_000, b"200"), (33, b"401"), (65_534, b"401")]
)
def test_a_system_account_is_not_the_owner(tmp_path: Path, user: int, code: bytes) -> None:
    async def main() -> bytes:
        async with serving(_world(tmp_path, "")) as (server, _):
            url = f"http://127.0.0.1:{server.port}/api/v1/status"
            command = ["curl", "-qs", "--noproxy", "*", "-o", os.devnull, "-w", "%{http_code}", url]
            return await asyncio.to_thread(subprocess.check_output, command, user=user)

    assert asyncio.run(main()) == code


def test_losing_the_last_token_opens_nothing(tmp_path: Path) -> None:
    made = _world(tmp_path, TOKEN)
    made.turn(settings=replace(made.snap.settings, http=replace(made.snap.settings.http, tokens=())))
    assert ask(made, "/api/v1/status")[0] == 401
