"""Scopes from the groups that a proxy sends, and what other sites may do."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import json
import re
import urllib.request
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace
from support.repo.source import ROOT
from support.web.world import ADMIN, PING_KEY, READ, World, ask, bearer, serving, world

from watchtower.config.access import load_rules
from watchtower.config.loader import load
from watchtower.core.rules.access import Knowledge, grant_hashes, new_grants, recalled, under_rules
from watchtower.core.schema.proxy_groups import ProxyGroups
from watchtower.errors import ConfigError
from watchtower.web.auth import Access

HEADER, DASH, ACK = "X-Remote-Groups", "https://dash.example.com", "/api/v1/incidents/1/ack"
GROUPS = ProxyGroups(header=HEADER, scopes=(("staff", "read"), ("équipe", "write"), ("platform", "admin")))
JANE = {"X-Remote-User": "Jäne", HEADER: "platform"}
ALLOW = "Access-Control-Allow-Origin"


def _world(**http: Any) -> World:
    usual = {"groups": GROUPS, "trusted_proxies": ("127.0.0.1/32",), "user_header": "X-Remote-User"}
    made = world(applies=True, anonymous_read=False, cors_origins=(DASH,), **usual | http)
    made.open("shop", 1)
    return made


def _scopes(made: World, headers: Any) -> int:
    """How many of read, write and admin it has."""
    asked = (("/api/v1/status", "GET"), (ACK, "POST"), ("/api/v1/cluster/backup", "GET"))
    return sum(ask(made, *one, headers=headers)[0] == 200 for one in asked)


@pytest.mark.parametrize(
    ("headers", "scopes"),
    [
        ({HEADER: "staff"}, 1),
        ({HEADER: "staff, équipe"}, 2),
        ({HEADER: f"{'g' * 120}," * 152 + "platform"}, 3),
        ({HEADER: "Platform,platform-x,x platform,x|platform,admin,"}, 0),
        ([(HEADER, "platform"), (HEADER, "staff")], 0),
        ({"X_Remote_Groups": "platform"}, 0),
        (JANE | bearer(READ), 1),
    ],
)
def test_groups_give_scopes(headers: Any, scopes: int) -> None:
    assert _scopes(_world(), headers) == scopes


def test_only_a_trusted_connection_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    made = _world(trusted_proxies=("10.0.1.5/32",))
    assert _scopes(made, JANE | {"X-Forwarded-For": "10.0.1.5", "Forwarded": "for=10.0.1.5"}) == 0
    access = Access(made.snap.settings, float)
    assert list(map(access.is_proxy, ("::ffff:10.0.1.5", "::10.0.1.5", ""))) == [True, False, False]
    assert _scopes(_world(groups=None), JANE) == 0
    made = _world()
    control = dataclasses.replace(made.control(), knowledge=lambda: Knowledge.NO_LEDGER)
    monkeypatch.setattr(made, "control", lambda: control)
    assert _scopes(made, JANE) == 0


def test_the_user_is_the_author_and_learns_what_is_lacking() -> None:
    """A name in the body does not override the proxy's."""
    assert json.loads(ask(_world(), ACK, "POST", headers=JANE, json={"by": "Joe"})[2])["ack"]["by"] == "Jäne"
    status, _, page = ask(_world(), "/", headers=JANE | {HEADER: "guests", "Accept": "text/html"})
    assert (status, "None of your groups" in page) == (403, True)


@pytest.mark.parametrize(
    "sign", [{"Origin": DASH}, {"Origin": "null"}, {"Referer": f"{DASH}/x"}, {"Sec-Fetch-Site": "same-site"}]
)
def test_no_route_takes_a_change_from_another_site(sign: dict[str, str]) -> None:
    async def main() -> None:
        async with serving(_world()) as (server, http):
            for route in (one for one in server.routes() if one.scope and one.method != "GET"):
                path = re.sub(r"\{.*?\}", "1", route.path)
                async with http.request(route.method, path, headers=JANE | sign) as answer:
                    assert (answer.status, ALLOW in answer.headers) == (403, False), path

    asyncio.run(main())


@pytest.mark.parametrize(
    ("headers", "change"),
    [
        (JANE, {"groups": None}),
        (JANE, {"trusted_proxies": ()}),
        (bearer(READ) | {"Origin": DASH}, {"cors_origins": ()}),
    ],
)
def test_revoking_ends_streams(headers: dict[str, str], change: dict[str, Any]) -> None:
    async def main() -> None:
        made = _world()
        async with serving(made) as (server, http), http.get("/api/v1/events", headers=headers) as stream:
            assert stream.status == 200
            server.reload(replace(made.snap.settings, http=replace(made.snap.settings.http, **change)))
            with contextlib.suppress(aiohttp.ClientPayloadError):
                await asyncio.wait_for(stream.read(), 10)

    asyncio.run(main())


def test_new_grants_are_named_and_not_recalled() -> None:
    old = _world().snap.settings.http
    new = replace(old, groups=replace(GROUPS, scopes=(("staff", "admin"),)), cors_origins=("http://x",))
    assert list(new_grants(old, old)) == []
    assert list(new_grants(old, new)) == [
        "group staff (admin) from 127.0.0.1/32",
        "reading by pages of http://x",
    ]
    assert recalled(old, grant_hashes(old)).groups == GROUPS
    assert recalled(replace(old, trusted_proxies=("10.0.0.0/8",)), grant_hashes(old)).groups is None


@pytest.mark.parametrize(
    "key",
    [
        "groups: {header: G, scopes: {staff: root}}",
        "groups: {header: G, scopes: {'': read}}",
        "groups: {header: G, scopes: {'cn=a,dc=b': read}}",
        "groups: {header: G, scopes: {a: read}, separator: ''}",
        "cors_origins: '*'",
        "cors_origins: https://dash.example.com/page",
    ],
)
def test_a_key_with_an_error_grants_nothing(tmp_path: Path, key: str) -> None:
    (file := tmp_path / "w.yaml").write_text(f"http:\n  trusted_proxies: 127.0.0.1\n  {key}\n")
    with pytest.raises(ConfigError):
        load(file, peer=None, environ={})
    http = under_rules(_world().snap.settings, load_rules(file, {}, None)).http
    assert (http.groups, http.cors_origins) == (None, ())


def test_a_listed_origin_reads_the_api_and_nothing_else() -> None:
    made, sent = _world(), bearer(ADMIN) | {"Origin": DASH}
    for path in ("/api/v1/status", "/api/v1/health", "/api/v1/services/none", "/readyz"):
        headers = ask(made, path, headers=sent)[1]
        assert (headers[ALLOW], "Origin" in headers["Vary"]) == (DASH, True)
        assert "Access-Control-Allow-Credentials" not in headers
    made.applies = False
    for path in ("/", "/api/v1/cluster/backup", f"/ping/{PING_KEY}/nightly"):
        assert ALLOW not in ask(made, path, headers=sent)[1]
    assert ALLOW not in ask(made, "/api/v1/status", headers=sent | {"Origin": f"{DASH}.test"})[1]
    assert ask(made, "/api/v1/status", headers=JANE | {"Origin": DASH})[0] == 401
    for origin, method, status in ((DASH, "GET", 204), (DASH, "POST", 403), ("null", "GET", 403)):
        asking = {"Origin": origin, "Access-Control-Request-Method": method}
        assert ask(made, "/api/v1/silences", "OPTIONS", headers=asking)[0] == status


def test_every_recipe_overwrites_both_headers() -> None:
    """Every location must set both, because one `proxy_set_header` there discards those of the server."""
    text = "\n".join(file.read_text() for file in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")))
    text = re.sub(r"```nginx[^`]*docker\.sock[^`]*```", "", text)  # that proxy is not in front of watchtower
    locations = re.findall(r"^ *location [^{\n]*\{.*?\}", text, re.DOTALL | re.MULTILINE)
    passing = [one for one in locations if "proxy_pass " in one]
    assert len(passing) == text.count("proxy_pass ")
    for one in set(locations) - set(passing):
        assert all(part in one for part in ("set $user ", "set $groups ", " @watchtower;")), one
    with_headers = [one for one in passing if "proxy_pass_request_headers off;" not in one]
    for header in JANE:
        assert all(f"proxy_set_header {header} " in one for one in with_headers)
        assert text.count(f"http-request del-header {header}\n") == text.count("```haproxy")


def test_headers_may_be_in_latin_1() -> None:
    async def main() -> None:
        made = _world()
        async with serving(made) as (server, _):
            request = urllib.request.Request(
                f"http://127.0.0.1:{server.port}{ACK}", b"", JANE | {HEADER: "équipe"}
            )
            (await asyncio.to_thread(urllib.request.urlopen, request)).close()
        assert made.snap.state.incidents[1].ack.by == "Jäne"

    asyncio.run(main())
