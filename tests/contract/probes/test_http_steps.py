"""Requests in `before`: against a real Django, and against a shop that misbehaves on request."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import re
import secrets
import subprocess
import sys
from urllib.parse import quote

import pytest
from aiohttp import web
from msgspec.structs import replace
from support.ports import free_port
from support.probes.probing import DEADLINES_S, PATIENCE_S
from support.servers.django_site import PASSWORD, django_site
from support.servers.targets import Authority, HttpServer, http

from watchtower.clock import SystemClock
from watchtower.config.loader import load
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.prober import Prober
from watchtower.probes.supervisor import _worker_of

UP, DOWN = Opinion.UP, Opinion.DOWN
RETRIED = "; the login is retried after 10m"
RETRIED_SOON = "; the login is retried after 1m"


class Peer:
    """The prober of one peer, with a clock that a test can move on."""

    def __init__(self, folder, services):
        self.file = folder / "watchtower.yaml"
        self.file.write_text(json.dumps({"services": services}))
        self.services = load(self.file, peer=None, environ={"PASSWORD": PASSWORD}).services
        self.ahead_s = 0.0
        self.prober = Prober(self, "a", lambda _: True)

    def now(self):
        now = SystemClock().now()
        return replace(now, boot=now.boot + self.ahead_s)

    async def probe(self, name="orders", *, after_s=0.0, timeout_s=PATIENCE_S):
        self.ahead_s += after_s
        return await self.prober.probe(self.services[name], self.now().boot + timeout_s)

    async def says(self, name="orders", **timing):
        result = await self.probe(name, **timing)
        return result.text if result.opinion is not UP else "up"

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.prober.close()


class Shop:
    """A login that gives out tokens, and orders for those who have one. `answers` replace a path's own."""

    def __init__(self):
        self.port, self.tokens, self.answers, self.requests = free_port(), [], {}, []
        self.url = f"http://127.0.0.1:{self.port}"

    async def __aenter__(self):
        self._runner = web.ServerRunner(web.Server(self._answer, handler_cancellation=True))
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", self.port).start()
        return self

    async def __aexit__(self, *_):
        await self._runner.cleanup()

    async def _answer(self, request):
        body = await request.text()
        self.requests.append((request, body))
        if answer := self.answers.get(request.path):
            given = answer(request)
            return await given if asyncio.iscoroutine(given) else given
        if request.path == "/login" and request.method == "GET":
            return web.Response(status=405, text="Method not allowed; the login needs a POST")
        if request.path == "/login":
            assert json.loads(body) == {"user": "probe", "password": PASSWORD}
            self.tokens.append(secrets.token_hex(8))
            return web.json_response({"access_token": self.tokens[-1]})
        is_known = request.headers.get("Authorization", "").removeprefix("Bearer ") in self.tokens
        return web.json_response({"orders": [1]}) if is_known else web.Response(status=401)

    @property
    def logins(self):
        return sum((request.method, request.path) == ("POST", "/login") for request, _ in self.requests)

    def service(self, step=None, **keys):
        login = {
            "url": f"{self.url}/login",
            "method": "POST",
            "body": '{"user": "probe", "password": "${PASSWORD}"}',
            "keep": {"token": "json.access_token"},
        }
        return {
            "url": f"{self.url}/orders",
            "headers": {"Authorization": "Bearer {{token}}"},
            "before": [login | (step or {})],
            "expect": ["status == 200", "length(json.orders) > 0"],
            **keys,
        }


def status(code, **keys):
    return lambda _: web.Response(status=code, **keys)


@pytest.fixture
def scene(tmp_path):
    """Runs `story(shop, peer)`. `services(shop)` are the peer's; by default the shop's orders."""

    def play(story, services=lambda shop: {"orders": shop.service()}):
        async def run():
            async with Shop() as shop, Peer(tmp_path, services(shop)) as peer:
                await story(shop, peer)

        asyncio.run(run())

    return play


# ---- The life of a login


def test_a_login_is_reused_for_five_minutes(scene):
    async def story(shop, peer):
        assert [await peer.says(after_s=wait_s) for wait_s in (0, 140, 140)] == ["up"] * 3
        assert shop.logins == 1
        assert (await peer.says(after_s=30), shop.logins) == ("up", 2)

    scene(story)


def test_without_reuse_each_probe_logs_in(scene):
    async def story(shop, peer):
        assert ([await peer.says() for _ in range(3)], shop.logins) == (["up"] * 3, 3)

    scene(story, lambda shop: {"orders": shop.service(login_reuse="0s")})


def test_an_expired_session_is_never_a_failure(scene):
    async def story(shop, peer):
        for _ in range(5):
            assert await peer.says() == "up"
            shop.tokens.clear()
        assert shop.logins == 5

    scene(story)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (status(401), "HTTP 401"),
        (status(403), "HTTP 403"),
        (
            lambda _: web.json_response({"access_token": None}),
            "HTTP 200, but no value for `token`: json.access_token is missing or empty",
        ),
    ],
)
def test_a_login_that_has_never_worked_is_down_and_waits_ten_minutes(scene, answer, reason):
    async def story(shop, peer):
        shop.answers["/login"] = answer
        said = {await peer.says(after_s=wait_s) for wait_s in (0, 1, *[30] * 19)}
        assert (said, shop.logins) == ({f"step 1, POST /login: {reason}{RETRIED}"}, 1)
        del shop.answers["/login"]
        assert await peer.says(after_s=30) == "up"

    scene(story)


async def minutes_with_logins(shop, peer, minutes):
    """Probe once a minute. Returns the minutes from now in which a password was sent."""
    found = []
    for minute in range(minutes):
        before = shop.logins
        await peer.probe(after_s=60 if minute else 0)
        found += [minute] * (shop.logins - before)
    return found


@pytest.mark.parametrize(
    ("retry", "minutes"), [("10m", [0, 1, 3, 7, 15, 25]), ("3m", [0, 1, 3, *range(6, 27, 3)])]
)
def test_a_login_that_has_worked_is_retried_after_doubling_pauses(scene, retry, minutes):
    async def story(shop, peer):
        for _ in range(2):  # a success starts the pauses afresh
            assert await peer.says(after_s=600) == "up"
            shop.answers |= {"/login": status(401), "/orders": status(401)}
            assert await minutes_with_logins(shop, peer, 27) == minutes
            shop.answers.clear()

    scene(story, lambda shop: {"orders": shop.service(login_retry=retry)})


def test_a_short_refusal_is_over_after_a_minute(scene):
    async def story(shop, peer):
        assert await peer.says() == "up"
        shop.answers["/login"] = status(401)
        assert await peer.says(after_s=301) == f"step 1, POST /login: HTTP 401{RETRIED_SOON}"
        assert ((await peer.probe(after_s=30)).opinion, shop.logins) == (DOWN, 2)
        shop.answers.clear()
        assert await peer.says(after_s=30) == "up"

    scene(story)


def test_a_refusal_that_looks_like_success_has_doubling_pauses_if_the_service_has_worked(scene):
    async def story(shop, peer):
        shop.answers |= {"/login": status(200), "/orders": status(200)}
        assert await peer.says() == "up"
        shop.answers["/orders"] = status(401)
        # The second login follows at once, because another peer may have ended the first session.
        assert await minutes_with_logins(shop, peer, 28) == [0, 1, 2, 4, 8, 16, 26]

    scene(story, lambda shop: {"orders": shop.service({"keep": {}}, headers={}, expect=[])})


def test_while_a_refusal_is_repeated_an_outage_has_its_own_reason(scene):
    async def story(shop, peer):
        shop.answers["/login"] = status(401)
        await peer.probe()
        await shop.__aexit__()
        assert (await peer.says(after_s=30)).startswith("step 1, POST /login: connection refused")
        await shop.__aenter__()
        assert (await peer.says(after_s=30), shop.logins) == (f"step 1, POST /login: HTTP 401{RETRIED}", 1)

    scene(story)


@pytest.mark.parametrize(
    "page", [status(200, text="Back soon"), status(403), status(302, headers={"Location": "/sorry"})]
)
def test_the_end_of_maintenance_ends_the_wait(scene, page):
    async def story(shop, peer):
        assert await peer.says() == "up"
        shop.answers |= {"/login": page, "/orders": page, "/sorry": status(200)}
        assert all([(await peer.says(after_s=10)).endswith(RETRIED_SOON) for _ in range(4)])
        shop.answers.clear()
        assert (await peer.says(after_s=10), shop.logins) == ("up", 3)

    scene(story)


def test_a_page_that_keeps_changing_ends_only_one_wait(scene):
    async def story(shop, peer):
        shop.answers["/login"] = lambda _: web.Response(status=401, text="x" * 2 ** len(shop.requests))
        for _ in range(10):
            await peer.probe(after_s=30)
        assert shop.logins == 2

    scene(story)


def test_a_rate_limit_is_obeyed(scene):
    async def story(shop, peer):
        shop.answers["/login"] = status(429, headers={"Retry-After": "45"})
        assert await peer.says() == "step 1, POST /login: HTTP 429; the login is retried after 45s"
        for logins in (1, 2):
            assert ((await peer.probe(after_s=30)).opinion, shop.logins) == (DOWN, logins)

    scene(story)


@pytest.mark.parametrize(
    "answer", [status(200, text="{}"), status(404), status(302, headers={"Location": "/me"})]
)
def test_a_refusal_that_shows_in_a_later_step_waits_too(scene, answer):
    async def story(shop, peer):
        shop.answers |= {"/login": status(200), "/me": answer}
        assert {(await peer.says(after_s=30))[:16] for _ in range(10)} == {"step 2, GET /me:"}
        assert shop.logins == 1

    def services(shop):
        service = shop.service({"keep": {}})
        service["before"].append({"url": f"{shop.url}/me", "keep": {"token": "json.token"}})
        return {"orders": service}

    scene(story, services)


def test_a_session_that_another_peer_ends_at_once_is_replaced(scene):
    names = ("one", "two", "three")

    async def story(shop, peer):
        shop.answers["/login"] = lambda _: web.json_response({"access_token": "ended"})
        await asyncio.gather(*map(peer.probe, names))
        shop.answers.clear()
        assert await asyncio.gather(*map(peer.says, names)) == ["up"] * 3

    scene(story, lambda shop: dict.fromkeys(names, shop.service()))


def test_logins_that_work_but_do_not_help_are_repeated_each_minute(scene):
    async def story(shop, peer):
        shop.answers["/orders"] = status(401)
        assert ({(await peer.probe(after_s=10)).opinion for _ in range(5)}, shop.logins) == ({DOWN}, 2)
        shop.answers.clear()
        shop.tokens.clear()
        assert await peer.says(after_s=30) == "up"

    scene(story)


def test_an_expired_session_that_ends_in_a_loop_is_replaced(scene):
    async def story(shop, peer):
        def orders(request):
            is_known = request.headers["Authorization"].removeprefix("Bearer ") in shop.tokens
            return web.json_response({"orders": [1]}) if is_known else web.Response(status=302, headers=loop)

        loop = {"Location": "/orders"}
        shop.answers["/orders"] = orders
        assert await peer.says() == "up"
        shop.tokens.clear()
        assert await peer.says() == "up"

    scene(story)


def test_a_slow_login_is_named_when_the_service_runs_out_of_time(scene):
    async def story(shop, peer):
        def slow(_):
            peer.ahead_s += PATIENCE_S - 1
            return web.json_response({"access_token": "slow"})

        shop.answers |= {"/login": slow, "/orders": lambda _: asyncio.Event().wait()}
        assert re.fullmatch(r"timeout after 30.0 s.*; the login took [\d.]+ s", await peer.says())

    scene(story)


def test_a_service_that_redirects_its_users_is_up(scene):
    async def story(shop, peer):
        shop.answers |= {
            "/orders": status(302, headers={"Location": "/auth/profile?last_login=today"}),
            "/auth/profile": status(200, text="Hello <input type=password name=new_password>"),
        }
        assert await peer.says() == "up"

    scene(story, lambda shop: {"orders": shop.service(expect="body contains Hello")})


@pytest.mark.parametrize("code", [404, 500, 503])
def test_a_broken_login_recovers_with_the_next_probe(scene, code):
    async def story(shop, peer):
        shop.answers["/login"] = status(code)
        assert await peer.says() == f"step 1, POST /login: HTTP {code}"
        del shop.answers["/login"]
        assert await peer.says(after_s=1) == "up"

    scene(story)


@pytest.mark.parametrize(("reuse", "logins"), [("5m", 2), ("0s", 3)])
def test_a_refusal_that_looks_like_success_is_not_retried_fast(scene, reuse, logins):
    """Twelve services and a public page share the login, which answers 200 and keeps nothing."""
    names = [f"page{number}" for number in range(12)]

    async def story(shop, peer):
        shop.answers |= {"/login": lambda _: web.json_response({"ok": False}), "/public": status(200)}
        said = {await peer.says(name, after_s=2) for _ in range(20) for name in ("public", *names)}
        assert (said, shop.logins) == ({"up", "HTTP 401, despite the login in step 1, POST /login"}, logins)

    def services(shop):
        service = shop.service({"keep": {}}, headers={}, expect=[], login_reuse=reuse)
        return dict.fromkeys(names, service) | {"public": service | {"url": f"{shop.url}/public"}}

    scene(story, services)


def test_an_outage_keeps_its_own_reason_and_ends_at_once_after_a_restart(scene):
    async def story(shop, peer):
        assert await peer.says() == "up"
        shop.answers["/orders"] = status(500)
        assert {await peer.says(after_s=30) for _ in range(4)} == {"status 500 (expected 200)"}
        assert shop.logins == 3
        shop.answers.clear()
        shop.tokens.clear()
        assert await peer.says(after_s=1) == "up"

    scene(story)


def test_a_new_login_does_not_hide_that_every_second_request_fails(scene):
    async def story(shop, peer):
        statuses = itertools.cycle([200, 500])
        shop.answers["/orders"] = lambda _: web.json_response({"orders": [1]}, status=next(statuses))
        assert [(await peer.probe(after_s=30)).opinion for _ in range(6)] == [UP, DOWN] * 3

    scene(story)


@pytest.mark.parametrize(("failures", "seen"), [(2, [DOWN, UP]), (1, [UP, UP])])
def test_an_expired_session_that_is_a_server_error_is_never_confirmed(scene, failures, seen):
    async def story(shop, peer):
        def orders(request):
            is_known = request.headers["Authorization"].removeprefix("Bearer ") in shop.tokens
            return web.json_response({"orders": [1]}, status=200 if is_known else 500)

        shop.answers["/orders"] = orders
        assert await peer.says() == "up"
        shop.tokens.clear()
        assert [(await peer.probe(after_s=1)).opinion for _ in seen] == seen

    scene(story, lambda shop: {"orders": shop.service(confirm={"failures": failures})})


def test_a_dozen_services_share_one_login_and_one_refusal(scene):
    names = [f"page{number}" for number in range(12)]

    async def story(shop, peer):
        async def all_say(**timing):
            peer.ahead_s += timing.get("after_s", 0)
            return set(await asyncio.gather(*map(peer.says, names)))

        assert len({_worker_of(peer.services[name], 8) for name in names}) == 1
        assert (await all_say(), shop.logins) == ({"up"}, 1)
        shop.tokens.clear()
        assert (await all_say(), shop.logins) == ({"up"}, 2)
        shop.answers["/login"] = status(401)
        said = await all_say(after_s=301)
        assert (said, shop.logins) == ({f"step 1, POST /login: HTTP 401{RETRIED_SOON}"}, 3)

    scene(story, lambda shop: {name: shop.service(url=f"{shop.url}/{name}") for name in names})


def test_a_service_that_is_always_refused_does_not_harm_its_neighbour(scene):
    async def story(shop, peer):
        shop.answers["/admin"] = status(401)
        for _ in range(6):
            assert (await peer.says("orders"), (await peer.probe("admin")).opinion) == ("up", DOWN)
        assert shop.logins == 2
        shop.tokens.clear()
        assert await peer.says("orders") == "up"

    scene(story, lambda shop: {"orders": shop.service(), "admin": shop.service(url=f"{shop.url}/admin")})


def test_a_standing_warning_neither_repeats_nor_hides_the_login(scene):
    async def story(shop, peer):
        assert {(await peer.probe(after_s=30)).opinion for _ in range(5)} == {Opinion.DEGRADED}
        assert shop.logins == 1
        shop.answers["/login"] = status(403)
        assert await peer.says(after_s=200) == f"step 1, POST /login: HTTP 403{RETRIED_SOON}"

    scene(story, lambda shop: {"orders": shop.service(warn="length(json.orders) > 5")})


def test_a_hanging_step_is_named_by_all_who_wait_for_it(scene):
    async def story(shop, peer):
        shop.answers["/login"] = lambda _: asyncio.Event().wait()
        for timeout_s in DEADLINES_S:  # a busy machine can miss the moment before the deadline
            probes = (peer.probe("orders", timeout_s=2 * timeout_s), peer.probe("other", timeout_s=timeout_s))
            results = await asyncio.gather(*probes)
            if all(one.text.startswith("step 1, POST /login: timeout after") for one in results):
                break
        assert [(one.kind, one.text[:20]) for one in results] == [
            (ResultKind.TIMEOUT, "step 1, POST /login:")
        ] * 2

    scene(story, lambda shop: dict.fromkeys(("orders", "other"), shop.service()))


@pytest.mark.parametrize(
    ("step", "reason"), [({}, "up"), ({"expect": "time < 5s"}, "step 1, POST /login: answered in 8")]
)
def test_a_slow_login_counts_only_against_its_own_conditions(scene, step, reason):
    async def story(shop, peer):
        def slow(_):
            peer.ahead_s += 8
            shop.tokens.append("slow-token")
            return web.json_response({"access_token": "slow-token"})

        shop.answers["/login"] = slow
        said = await peer.says()
        assert said.startswith(reason)
        assert "retried" not in said

    scene(story, lambda shop: {"orders": shop.service(step, warn="time < 5s")})


@pytest.mark.parametrize(
    ("answer", "keys"),
    [
        (status(302, headers={"Location": "/signin"}), {}),
        (status(302, headers={"Location": "/signin"}), {"follow_redirects": "false"}),
        (status(302, headers={"Location": "/signin"}), {"expect": ["status == 200", "body contains Shop"]}),
        (status(302, headers={"Location": "/signin"}), {"login_page": "unknown"}),
        (status(302, headers={"Location": "/anmelden"}), {}),
        (status(302, headers={"Location": "/#/login"}), {}),
        (status(302, headers={"Location": "/users/log_in"}), {}),
        (status(200, text='Shop <input name="password" class="wide" type="password">'), {}),
    ],
)
def test_a_login_page_is_not_up(scene, answer, keys):
    async def story(shop, peer):
        shop.answers |= {
            "/orders": answer,
            **dict.fromkeys(("/signin", "/users/log_in", "/"), status(200, text="Shop")),
            "/anmelden": status(200, text="<input type=password>"),
        }
        result = await peer.probe()
        assert result.opinion is DOWN
        assert result.text.endswith(", despite the login in step 1, POST /login")

    scene(story, lambda shop: {"orders": shop.service(**{"expect": [], **keys})})


# ---- Kept values


@pytest.mark.parametrize(
    ("source", "kept"),
    [
        ("json.a[1].id", "17"),
        ("json.a[*].id", "first"),
        ("json.long", "123456789012345678901"),
        ("header.X-Token", "Bearer abc"),
        ("header.x-token ~ ^Bearer (.+)", "abc"),
        ("cookie.XSRF-TOKEN", "a+b="),
        ("body ~ v='([^']+)'", "x+y&z"),
        ("url ~ code=(.+)", "a/b"),
    ],
)
def test_the_sources_of_a_value(scene, source, kept):
    async def story(shop, peer):
        body = json.dumps(
            {"a": [{"id": "first"}, {"id": 17}], "long": 123456789012345678901, "html": "v='x&#x2B;y&amp;z'"}
        )
        headers = {"X-Token": "Bearer abc", "Set-Cookie": "XSRF-TOKEN=a%2Bb%3D", "Content-Type": "text/html"}
        shop.answers["/login"] = status(200, body=body.encode(), headers=headers)
        shop.tokens.append(kept)
        assert await peer.says() == "up"
        assert shop.requests[-1][0].cookies == {"XSRF-TOKEN": "a%2Bb%3D"}

    scene(
        story,
        lambda shop: {
            "orders": shop.service({"url": f"{shop.url}/login?code=a%2Fb", "keep": {"token": source}})
        },
    )


@pytest.mark.parametrize(
    ("host", "lines", "sent"),
    [
        ("127.0.0.1", ["a=1", "b=2; Path=/; HttpOnly; SameSite=Lax; Partitioned"], "a=1; b=2"),
        ("127.0.0.1", ["a=1; domain=; path=/"], "a=1"),
        ("127.0.0.1", ["a=1; Domain=127.0.0.1"], "a=1"),
        ("localhost", ["a=1; Domain=localhost"], "a=1"),
        ("localhost", ["a=1; Domain=example.com", "b=2; Secure", "c=3; Path=/other"], None),
        ("localhost", ['a="x=y"; Version=1; Max-Age=600'], 'a="x=y"'),
        ("localhost", ["a=1; Expires=never; Max-Age=session"], "a=1"),
        ("localhost", ["a=1; Expires=Fri, 31 Dec 9999 23:59:59 GMT"], "a=1"),
        ("localhost", ["a=; Max-Age=0", "a=2"], "a=2"),
        ("localhost", ["a=1", "a=; Max-Age=0"], None),
        ("localhost", ["a=1; Path=/", "a=2; Path=/orders"], "a=2; a=1"),
    ],
)
def test_the_cookies_of_a_login_that_redirects(scene, host, lines, sent):
    async def story(shop, peer):
        headers = [("Location", "/home"), *(("Set-Cookie", line) for line in lines)]
        shop.answers |= {"/login": status(303, headers=headers), "/home": status(200), "/orders": status(200)}
        assert await peer.says() == "up"
        assert shop.requests[-1][0].headers.get("Cookie") == sent

    def services(shop):
        url = f"http://{host}:{shop.port}"
        return {"orders": {"url": f"{url}/orders", "before": [{"url": f"{url}/login"}]}}

    scene(story, services)


def test_a_value_arrives_whole_in_each_place(scene):
    value = '../x@evil.test/?a=1&b="2" #\\ {{token}} ü;'

    async def story(shop, peer):
        shop.answers |= {"/login": lambda _: web.json_response({"access_token": value}), "/form": status(200)}
        shop.tokens.append(value)
        assert await peer.says() == "up"
        (form, _), (request, body) = shop.requests[1:]
        assert shop.requests[1][1] == f"a+b={quote(value, safe=' ').replace(' ', '+')}"
        assert (form.method, form.content_type) == ("POST", "application/x-www-form-urlencoded")
        assert request.rel_url.parts == ("/", "orders", value)
        assert (dict(request.query), request.content_type) == ({"q": value}, "application/json")
        assert json.loads(body) == {"in": f"<{value}>", "bare": value}

    def services(shop):
        body = '{"in": "<{{token}}>", "bare": {{ token }}}'
        service = shop.service(
            url=f"{shop.url}/orders/{{{{token}}}}?q={{{{token}}}}", method="POST", body=body
        )
        service["before"].append({"url": f"{shop.url}/form", "form": {"a b": "{{token}}"}})
        return {"orders": service}

    scene(story, services)


def test_a_value_cannot_add_a_header(scene):
    async def story(shop, peer):
        shop.answers["/login"] = lambda _: web.json_response({"access_token": "a\r\nX-Admin: 1"})
        assert (
            await peer.says() == "the kept value `token` has a control character, and cannot go into a header"
        )
        assert len(shop.requests) == 1

    scene(story)


def test_without_before_braces_are_text(scene):
    async def story(shop, peer):
        shop.tokens.append("{{token}}")
        assert await peer.says() == "up"
        assert shop.requests[0][1] == "{{token}}"

    headers = {"Authorization": "Bearer {{token}}"}
    scene(
        story,
        lambda shop: {"orders": {"url": shop.url, "headers": headers, "method": "PUT", "body": "{{token}}"}},
    )


def test_nothing_follows_a_redirect_to_another_host(scene):
    async def story(shop, peer):
        token, elsewhere = "to/ken+0123456789", f"http://localhost:{shop.port}/elsewhere"
        shop.answers |= {
            "/login": lambda _: web.json_response({"access_token": token}, headers={"Set-Cookie": "s=1"}),
            "/orders": status(307, headers={"Location": elsewhere}),
            "/elsewhere": lambda _: web.json_response({"orders": [1]}),
        }
        assert await peer.says() == "up"
        request, body = shop.requests[-1]
        assert (request.path, body, {"Authorization", "Cookie"} & set(request.headers)) == (
            "/elsewhere",
            "",
            set(),
        )

        shop.requests.clear()
        back = quote(f"/orders?t={quote(token, safe='')}", safe="")
        shop.answers["/orders"] = status(302, headers={"Location": f"{elsewhere}?back={back}"})
        assert (
            await peer.says() == "redirects to localhost with a kept value in the URL, which is not followed"
        )
        assert "/elsewhere" not in [request.path for request, _ in shop.requests]

    scene(story, lambda shop: {"orders": shop.service(method="POST", body="{{token}}")})


@pytest.mark.parametrize("path", ["/login", "/orders"])
@pytest.mark.parametrize(
    "echoed",
    [PASSWORD, quote(PASSWORD), json.dumps(PASSWORD), "token-0123456789", "cookie:01234", "refresh-0123456"],
)
def test_no_secret_that_a_server_repeats_is_shown(scene, path, echoed):
    async def story(shop, peer):
        def answer(request):
            document = {
                "access_token": "token-0123456789",
                "refreshToken": "refresh-0123456",
                "said": echoed if request.path == path else "ok",
            }
            return web.json_response(document, headers={"Set-Cookie": "s=cookie%3A01234"})

        shop.answers |= {"/login": answer, "/orders": answer}
        for name in ("orders", "other"):
            result = await peer.probe(name)
            assert "***" in result.text
            assert not any(part in repr(result) for part in ("c0rrect", "ttery", "token-0", "01234"))

    keys = {"expect": "json.said == ok"}
    scene(story, lambda shop: dict.fromkeys(("orders", "other"), shop.service(keys, **keys)))


def test_only_the_services_origin_goes_unverified(tmp_path):
    async def run():
        authority = Authority(tmp_path)
        async with contextlib.AsyncExitStack() as stack:
            own, other = [
                await stack.enter_async_context(HttpServer({"/": http(200)}, authority.context("127.0.0.1")))
                for _ in range(2)
            ]
            steps = {
                "own": {"url": own.url()},
                "other": {"url": other.url()},
                "trusted": {"url": other.url(), "ca": str(authority.ca_file)},
            }
            services = {
                name: {"url": own.url(), "verify": False, "before": [one]} for name, one in steps.items()
            }
            peer = await stack.enter_async_context(Peer(tmp_path, services))
            assert (await peer.says("own"), await peer.says("trusted")) == ("up", "up")
            assert len((await peer.probe("trusted")).certificates) == 2
            result = await peer.probe("other")
            assert (result.kind, result.text[:14]) == (ResultKind.TLS, "step 1, GET /:")

    asyncio.run(run())


# ---- Django


def test_django_with_its_form_and_with_a_token(tmp_path):
    async def run(site):
        async with Peer(tmp_path, {"shop": site.form_service(), "api": site.api_service()}) as peer:

            async def both(after_s=0):
                return [await peer.says("shop", after_s=after_s), await peer.says("api")]

            assert await both() == ["up", "up"]
            site.control(log_out="1")
            assert await both() == ["up", "up"]

            command = [sys.executable, "-m", "watchtower", "probe", "shop", "--config", peer.file]
            done = await asyncio.to_thread(
                subprocess.run,
                command,
                env={"PASSWORD": PASSWORD},
                capture_output=True,
                text=True,
                check=True,
            )
            steps = [line.split(" in ")[0].split() for line in done.stdout.splitlines() if "step." in line]
            assert steps == [
                ["step.1", "GET", "/accounts/login/:", "HTTP", "200"],
                ["step.2", "POST", "/accounts/login/:", "HTTP", "200"],
            ]

            site.control(password="another")
            for after_s in (301, 1, 30):
                assert await both(after_s) == [
                    f"step 2, POST /accounts/login/: shows the login form again{RETRIED_SOON}",
                    f"step 1, POST /api/token/: HTTP 400{RETRIED_SOON}",
                ]
            assert site.control(password=PASSWORD)["refused"] == ["/accounts/login/", "/api/token/"]
            assert await both(600) == ["up", "up"]

    with django_site(tmp_path) as site:
        asyncio.run(run(site))
