"""Behind a proxy: origins, the proxy's own login, and user names. tests/e2e uses a real nginx."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest
from support.web.world import WRITE, World, ask, bearer, serving, world

from watchtower.config.loader import load
from watchtower.core.commands import Acknowledge, SetSilence
from watchtower.web.auth import COOKIE

PUBLIC = "https://watch.example.com"
HEADER = "X-Remote-User"
BASIC = {"Authorization": "Basic amFuZTpzM2NyZXQ="}
LOCAL = {"user_header": HEADER, "trusted_proxies": ("10.0.0.1/32", "127.0.0.0/8")}


def shop_down(**http: Any) -> World:
    """Incident 17, below a public address."""
    made = world(public_url=PUBLIC, **http)
    made.open("shop", 17)
    return made


def post(made: World, path: str, *, login: bool = False, **more: Any) -> tuple[int, str]:
    """Status and text of one POST, optionally after a login."""

    async def main() -> tuple[int, str]:
        async with serving(made) as (_, http):
            if login:
                form = {"token": WRITE}
                async with http.post("/login", data=form, headers=BASIC, allow_redirects=False) as answer:
                    # It is for HTTPS alone, which ends at the proxy.
                    cookie = answer.cookies[COOKIE]
                    assert (answer.status, cookie["secure"]) == (303, True)
                    more["headers"]["Cookie"] = f"{COOKIE}={cookie.value}"
            async with http.post(path, allow_redirects=False, **more) as answer:
                return answer.status, await answer.text()

    return asyncio.run(main())


def link(made: World) -> str:
    """The path that a message about the incident carries."""
    return f"/a/17/{made.link_code(17)}"


@pytest.mark.parametrize(
    ("origin", "is_ours"),
    [
        (PUBLIC, True),
        (f"{PUBLIC}:443", True),
        ("HTTPS://Watch.Example.com", True),
        ("http://b.example.com:8080", True),
        ("http://watch.example.com", False),
        (f"{PUBLIC}:8443", False),
        (f"{PUBLIC}.evil.example", False),
        ("https://evil.example/?https://watch.example.com", False),
        ("http://b.example.com", False),
        ("https://watch.example.com:x", False),
        ("https://", False),
        ("null", False),
    ],
)
def test_configured_urls_are_accepted_as_origins(origin: str, is_ours: bool) -> None:
    for login in (True, False):
        made = shop_down()
        path, headers = "/incidents/17/ack" if login else link(made), {**BASIC, "Origin": origin}
        status, said = post(made, path, login=login, data={"by": "Jane"}, headers=headers)
        assert status == (303 if is_ours else 403), said
        assert len(made.submitted) == is_ours


def test_a_trusted_proxy_names_the_author() -> None:
    """It overrides the name in the request; the token or link is recorded too."""
    made = shop_down(**LOCAL)
    named = {HEADER: "jane"}
    assert post(made, link(made), data={"by": "Bob"}, headers=named)[0] == 303
    assert post(made, link(made), json={"by": "Bob"}, headers=named)[0] == 200
    assert post(made, "/incidents/17/ack", login=True, data={"by": "Bob"}, headers={**named})[0] == 303
    body = {"matchers": ["team=shop"], "for": "1h", "author": "Bob"}
    assert post(made, "/api/v1/silences", json=body, headers={**named, **bearer(WRITE)})[0] == 201
    names = [
        said.by if isinstance(said, Acknowledge) else said.silence.author
        for said in made.submitted
        if isinstance(said, Acknowledge | SetSilence)
    ]
    assert names == ["jane (by link)", "jane (by link)", "jane (ops-lead)", "jane (ops-lead)"]


@pytest.mark.parametrize(
    "http", [{}, {"user_header": HEADER}, {"user_header": HEADER, "trusted_proxies": ("10.0.0.0/8",)}]
)
def test_an_untrusted_address_cannot_name_the_author(http: dict[str, Any]) -> None:
    made = shop_down(**http)
    assert post(made, link(made), data={"by": "Bob"}, headers={HEADER: "jane"})[0] == 303
    (said,) = made.submitted
    assert isinstance(said, Acknowledge)
    assert said.by == "Bob (by link)"


def test_a_name_grants_nothing() -> None:
    made = shop_down(**LOCAL)
    assert post(made, "/incidents/17/ack", headers={HEADER: "ops-lead", "Origin": PUBLIC})[0] == 401
    assert made.submitted == []


@pytest.mark.parametrize("name", ["<b>x</b>", "a\u202eb", "\udcff\udcfe", "x" * 300, "\x1b[2J*_~@here|"])
def test_a_name_is_text(name: str) -> None:
    made = shop_down(**LOCAL)

    async def main() -> str:
        async with serving(made) as (server, _):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            head = f"GET {link(made)} HTTP/1.0\r\n{HEADER}: {name}\r\n\r\n"
            writer.write(head.encode(errors="surrogateescape"))
            async with asyncio.timeout(30):
                page = (await reader.read()).decode()
            writer.close()
            return page

    if "\x1b" in name:
        assert " 400 " in asyncio.run(main()).splitlines()[0]
        return
    page = asyncio.run(main())
    assert " 200 " in page.splitlines()[0]
    assert "<b>x</b>" not in page
    assert "\u202e" not in page
    assert "x" * 61 not in page


@pytest.mark.parametrize(
    ("method", "path", "is_named"),
    [
        ("GET", "/?redirected", True),
        ("GET", "//?redirected", True),
        ("GET", "/incidents", True),
        ("GET", "/watchtower", True),
        ("POST", "/", True),
        ("POST", "/ping/key/job", True),
        ("GET", "/status/customers/", False),
    ],
)
def test_a_removed_prefix_is_explained(method: str, path: str, is_named: bool) -> None:
    """Visitors of a status page do not learn the prefix."""
    status, _, text = ask(world(base_path="/watch"), path, method, allow_redirects=False)
    assert (status, "A proxy must keep that prefix" in text, "/watch" in text) == (404, True, is_named)


@pytest.mark.parametrize(
    "path", ["/services/..%2fping%2fx", "/incidents/%2E%2E%2Fstatus%2F", "/a/1%2f..%2f..%2fping/x"]
)
def test_no_page_answers_a_path_that_a_proxy_takes_for_a_public_one(path: str) -> None:
    """The frame of a page names the cluster and its peers, and shows its alarms."""
    status, headers, _ = ask(world(), path)
    assert (status, headers["Content-Type"].partition(";")[0]) == (404, "application/json")


def test_the_redirect_to_the_base_path_ends_at_the_overview() -> None:
    made = world(base_path="/watch")
    status, _, page = ask(made, "/")
    assert (status, "redirected" in re.sub(r"<[^>]*>", "", page)) == (200, False)
    assert "prefix" not in ask(made, "/watch/nothing")[2]


@pytest.mark.parametrize(
    ("public", "base", "is_warned"),
    [("/watch", "/", True), ("", "/watch", True), ("/watch/", "/watch", False), ("/", "/", False)],
)
def test_the_public_url_must_end_in_the_base_path(
    tmp_path: Path, public: str, base: str, is_warned: bool
) -> None:
    (file := tmp_path / "watchtower.yaml").write_text(
        f"http: {{public_url: '{PUBLIC}{public}', base_path: {base}}}"
    )
    cautions = load(file, peer=None, environ={}).cautions
    assert any("http.public_url: its path differs" in one for one in cautions) is is_warned
