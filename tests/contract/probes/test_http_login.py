"""Logins of another host, with an application at 127.0.0.1 that redirects to a server at localhost."""

from __future__ import annotations

import asyncio

import pytest
from support.cli.commands import refusing_address
from support.probes.probing import probe_once
from support.servers.targets import HttpServer, http
from yarl import URL

from watchtower.config.loader import service_from_url
from watchtower.core.model import EVIDENCE_TEXT_MAX, Opinion, Result
from watchtower.probes.evaluation import LOGIN_FACT
from watchtower.probes.kinds.http.login import LoginWatch

FORM = http(200, b"<form><INPUT name=p type='password'>")


def see(status: int, path: str, answers: dict[str, bytes], **keys: object) -> Result:
    """In an answer of the other server, `HOME` is the address of the application."""
    options = {key: one for key, one in ({"login_page": "unknown"} | keys).items() if one is not None}

    async def run() -> Result:
        async with HttpServer({}) as other, HttpServer({"/login": FORM, "/back": http(200)}) as home:
            other.answers = {at: one.replace(b"HOME", home.url("").encode()) for at, one in answers.items()}
            home.answers["/"] = http(status, Location=path if "//" in path else other.url(path, "localhost"))
            service = service_from_url(home.url(), options=options)
            return await probe_once(service.target, expect=service.expect, warn=service.warn)

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("status", "path", "answer"),
    [
        (302, "/start?rd=hunter2", http(200)),
        (302, "/o/v2?client_id=hunter2", http(200)),
        (307, "/x?SAMLRequest=hunter2", http(400)),
        (301, "/users/sign_in", http(200)),
        (302, "/sso", http(503)),
        (302, "/sso", http(302, Location="/sso")),
        (302, "/", http(401)),
        (302, "/", http(403)),
        (303, "/", FORM),
        (301, "/", FORM),
        (302, "/", http(200, b"<title>Sign in to Acme</title><div id=app>")),
        (307, "/", http(200, b"Please log in")),
        (302, "/start", http(200, b"<div id=app>")),
        (302, "/?state=hunter2", http(200)),
        (302, "/", http(302, Location="/login.php")),
        pytest.param(302, f"http://{refusing_address()}/login", b"", id="refused"),
    ],
)
def test_a_login_on_another_host_is_unknown_whether_or_not_it_works(status, path, answer):
    result = see(status, path, {path: answer, "/login.php": http(200)}, expect="status in 2xx")
    assert result.opinion is Opinion.UNKNOWN
    assert result.text.startswith("redirects to ")
    assert "probably a login" in result.text
    assert len(result.text) <= EVIDENCE_TEXT_MAX
    assert "hunter2" not in repr(result)


@pytest.mark.parametrize(
    ("status", "path", "answer", "opinion"),
    [
        (302, "/", http(200), Opinion.UP),
        (302, "/", http(200, b"<title>Blog index</title><body><a href=/login>Sign in</a>"), Opinion.UP),
        (302, "/", http(302, Location="/en/"), Opinion.UP),
        (301, "/blog/author?utm_source=old", http(200), Opinion.UP),
        (302, "/", http(503), Opinion.DOWN),
        (302, "/shop", http(404), Opinion.DOWN),
        (302, "/shop", http(302, Location="/shop"), Opinion.DOWN),
        (301, "/", http(403), Opinion.DOWN),
        (301, "/", http(302, Location="/login"), Opinion.UP),
        (302, "/sso", http(302, Location="HOME/back"), Opinion.UP),
        (302, "/", http(302, Location="HOME/login"), Opinion.UP),
        (302, "/authorize?prompt=none", http(503), Opinion.DOWN),
    ],
)
def test_a_site_that_has_moved_or_has_its_own_login_is_judged(status, path, answer, opinion):
    assert see(status, path, {path: answer, "/login": FORM, "/en/": http(200)}).opinion is opinion


def test_what_was_written_by_hand_keeps_its_result():
    answers = {"/login": FORM}
    assert see(302, "/login", answers, login_page="up").opinion is Opinion.UP
    assert see(302, "/login", answers, expect="body contains Wiki").opinion is Opinion.DOWN
    assert see(302, "/login", answers, expect="status == 302", follow_redirects="0").opinion is Opinion.UP


@pytest.mark.parametrize(
    ("path", "answer", "keys", "is_said"),
    [
        ("/o/v2?client_id=hunter2", http(200), {}, True),
        ("/start", FORM, {}, True),
        ("/start", FORM, {"expect": "body contains form"}, True),
        ("/sso", http(200), {"follow_redirects": "0"}, True),
        ("/sso", http(200), {"login_page": "up"}, False),
        ("/sso", http(302, Location="HOME/back"), {}, False),
        ("/en/", http(200, b"<title>Shop</title>"), {}, False),
    ],
)
def test_by_default_a_success_says_if_only_a_login_was_seen(path, answer, keys, is_said):
    result = see(302, path, {path: answer}, **{"login_page": None} | keys)
    assert result.opinion is Opinion.UP
    advice = "only the login at localhost was seen: probe a path without a login, or set `login_page: up`"
    assert (result.text.endswith(advice), LOGIN_FACT in result.facts) == (is_said, is_said)
    assert "hunter2" not in repr(result)


def test_by_default_a_login_that_fails_is_down():
    result = see(302, "/sso", {"/sso": http(503)}, login_page=None)
    assert (result.opinion, LOGIN_FACT in result.facts) == (Opinion.DOWN, False)


def test_only_a_failing_condition_on_more_than_the_status_counts() -> None:
    answers = {"/login": http(401)}
    assert see(302, "/login", answers, expect=["status == 200", "time < 60s"]).opinion is Opinion.UNKNOWN
    assert see(302, "/login", answers, warn="body contains Wiki").opinion is Opinion.DEGRADED


@pytest.mark.parametrize(
    ("home", "target", "host"),
    [
        ("https://wiki.shop.test/", "https://accounts.shop.test/", "accounts.shop.test"),
        ("https://wiki.shop.test/", "https://id.shop.test/", "id.shop.test"),
        ("https://id.shop.test/", "https://id.store.test/", ""),
        ("http://shop.test/", "https://www.shop.test/en/", ""),
        ("https://shop.test/a?b=c", "https://store.id/a?b=c", ""),
    ],
)
def test_the_name_of_a_host_tells_a_login_from_a_temporary_move(home, target, host):
    login = LoginWatch(URL(home))
    login.redirected(302, URL(target))
    login.answered(200, b"")
    assert login.host == host
