"""What the reason of a failed condition shows of a response, and what it does not."""

from __future__ import annotations

import asyncio
import json
import time

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from support.probes.probing import probe_once

from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result
from watchtower.probes.probe import ConditionTimeoutError, cpu_limit

TOKEN = "QZJKVW/" * 12
HEALTH = {
    "note": "private",
    "parts": {"db": {"status": "UP"}, "a b": {"status": "DOWN", "password": "hunter2"}},
    "q": [{"n": "mail", "depth": 1, "tags": ["a"]}, {"n": "jobs", "depth": 4711}],
    "next": "https://sso.example/login?state=abc",
}


def probe(body: object, *expect: str, status: int = 200, scheme: str = "http") -> Result:
    """Probe a server that sends `body`; over a WebSocket, each of its items."""

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        if scheme == "http":
            text = body if isinstance(body, str) else json.dumps(body, indent=1)
            return web.Response(text=text, status=status, headers={"Location": "/login?state=abc"})
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        for message in body:
            await socket.send_json(message)
        return socket

    async def run() -> Result:
        async with RawTestServer(answer) as server:
            keys = {"expect": list(expect), "headers": {"X-Key": TOKEN}}
            service = service_from_url(f"{scheme}://127.0.0.1:{server.port}/", options=keys)
            return await probe_once(service.target, expect=service.expect)

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("json.q[*].depth < 1000", "json.q[1].depth is 4711"),
        ("json.q[*].tags contains a", "json.q[1].tags is missing"),
        ("json.q[?@.n == 'x'].depth < 5", "json.q[?@.n == 'x'].depth selects nothing"),
        ("any json.q[*].depth == 0", "json.q[*].depth has no match in 2 items"),
        ("length(json.q) > 2", "length(json.q) is 2"),
        ("length(json.q[?@.depth > 5]) == 0", "length(json.q[?@.depth > 5]) is 1"),
        ("not json.parts contains DOWN", 'json.parts["a b"].status is "DOWN"'),
        ("not json.q ~ ^jobs$", 'json.q[1].n is "jobs"'),
        ("not json.q[0].tags contains a", 'json.q[0].tags[0] is "a"'),
        ("not body contains DOWN", 'json.parts["a b"].status is "DOWN"'),
        (r'not body ~ depth":\s*4', "json.q[1].depth is 4711"),
        ("not body contains parts", "json.parts is an object"),
        ("not body contains password", 'json.parts["a b"].password is ***'),
        ("not body contains pass", 'json.parts["a b"].password is ***'),
        ("not json..password exists", 'json.parts["a b"].password is "***"'),
        ("not json ~ ^.*DOWN.*$", 'json.parts["a b"].status is "DOWN"'),
        ("""not json contains '"mail","'""", 'json.q[0].n is "mail"'),
        ("json.q[?@.n == 'jobs'].depth < 5", "json.q[?@.n == 'jobs'].depth is 4711"),
        ("json.q[?@.n != 'mail'].depth < 5", "json.q[1].depth is 4711"),
        ("body contains ready", "body is a JSON document"),
        ("json.next == none", 'json.next is "https://sso.example/login?***"'),
        ("not body contains state=", 'json.next is "https://sso.example/login?***"'),
        ("not header.location exists", 'header.location is "/login?***"'),
    ],
)
def test_of_json_only_the_path_and_value_are_shown(line: str, found: str) -> None:
    result = probe(HEALTH, line)
    assert (result.opinion, result.text.rpartition(" (")[0]) == (Opinion.DOWN, found)


@pytest.mark.parametrize("lines", [10, 150_000])
@pytest.mark.parametrize("line", ["not body contains failed", "not body ~ fail.d"])
def test_the_text_around_a_forbidden_match_is_shown(line: str, lines: int) -> None:
    result = probe("ping is ok\n" * lines + "[-]etcd failed: reason withheld\n", line)
    assert result.text.startswith('body is "…[-]etcd failed: reason withheld" (')


def test_far_into_json_the_neighbours_of_a_match_are_not_shown() -> None:
    result = probe({"a": "x" * 1_500_000, "b": "private", "c": "is DOWN", "d": "private"}, "not body ~ DOWN")
    assert result.text == 'body has "is DOWN" (expected not to match DOWN)'


@pytest.mark.parametrize(
    "hidden", [TOKEN, TOKEN.replace("/", "%2F"), f"https://a.example/?a={'Z' * 3000}"], ids=len
)
@pytest.mark.parametrize("gap", [0, 20, 27, 55])
def test_masking_comes_before_cutting(hidden: str, gap: int) -> None:
    text = f"{'.' * gap} {hidden} {'.' * gap} failed {'.' * gap} {hidden}"
    results = [
        probe(text, "not body contains failed", "body == ok"),
        probe({"a": text, "b": {text: 1}}, "not json contains failed", "json.a == ok", "json.b[*] == 2"),
    ]
    for result in results:
        assert "failed" in result.text.partition(" (")[0]
        assert set("QZJKVW").isdisjoint(result.text + result.facts["unmet"])


@pytest.mark.parametrize(
    ("status", "body", "expect", "text"),
    [
        (502, "<html>", ["json.db == up", "not json.a exists"], "HTTP 502"),
        (502, "<html>", ["health.db != down"], "HTTP 502"),
        (502, "<html>", ["status == 200", "health != down"], "status 502 (expected 200)"),
        (502, "<html>", ["json.db == up or body == ok"], "HTTP 502"),
        pytest.param(502, "<p>" * 400_000, ["json.db == up"], "HTTP 502", id="large"),
        (404, "<html>", ["json.db == up"], "HTTP 404"),
        (502, "<html>", ["json.db == up", "status == 200"], "status 502 (expected 200)"),
        (502, "<html>", ["json.db == up or status == 204"], "status 502 (expected 204)"),
        (503, {"db": {}}, ["json.db == up"], "HTTP 503"),
        (
            503,
            {"status": "DOWN", "components": {"db": {"status": "DOWN"}}},
            ["json > 1"],
            "HTTP 503: db is down",
        ),
        (503, {"db": {}}, ["json.db == up or json.db == null", "status in 200 503"], "HTTP 503"),
        (200, "", ["json.db exists"], "not JSON (Input data was truncated)"),
        (404, "", ["status == 404", "json.db exists"], "not JSON (Input data was truncated)"),
    ],
)
def test_an_error_page_is_down_by_its_status(status: int, body: object, expect: list[str], text: str) -> None:
    result = probe(body, *expect, status=status)
    assert (result.opinion, result.text) == (Opinion.DOWN, text)


@pytest.mark.parametrize(
    "selector", ["[?match(@, '(a+)+b')]", "[?search(@, '.*a.*a.*b')]", "..*..*..*..*..*..*"]
)
def test_a_slow_path_is_stopped_and_hides_no_failure(selector: str) -> None:
    body, line = f'["{"a" * 50_000}", {"[" * 90}{"]" * 90}]', f"any json{selector}.a exists"
    assert probe(body, line).text == f"its condition did not finish within 100 ms: {line}"
    assert probe(body, line, "status == 204").opinion is Opinion.DOWN
    assert probe(body, line, status=503).opinion is Opinion.DOWN


def test_the_limit_holds_if_its_first_error_is_lost() -> None:
    """Python ignores an error in a destructor or in the callback of a weak reference."""

    def spin() -> None:
        until_s = time.process_time() + 5
        while time.process_time() < until_s:
            pass

    with cpu_limit("a condition"):
        for _ in range(2):
            with pytest.raises(ConditionTimeoutError):
                spin()


@pytest.mark.parametrize(
    ("line", "messages", "opinion"),
    [
        ("not json.s == down", [{"s": {}}, {"s": "down"}], Opinion.DOWN),
        ("not json.s == down", [{"s": {}}, {"s": "up"}], Opinion.UNKNOWN),
        ("not json.q[*] == down", ["hello", {"q": ["up"]}], Opinion.UP),
        ("not any json.q[*] == down", ["hello", {"q": ["down"]}], Opinion.DOWN),
    ],
)
def test_the_greeting_of_a_websocket_does_not_decide(line: str, messages: list, opinion: Opinion) -> None:
    assert probe(messages, line, scheme="ws").opinion is opinion


def test_a_quoted_message_is_masked_before_it_is_cut() -> None:
    result = probe(["." * 74 + TOKEN], "message exists", scheme="ws")
    assert "QZ" not in result.text + result.facts["message"]
