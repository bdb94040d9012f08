"""HTTP as browsers and curl do it: cookies, URLs, bodies, logins, and answers without an end."""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import json
import re
from typing import Any

import pytest
from support.probes.probing import PATIENCE_S, all_at_deadline, at_deadline, condition, probe_once
from support.servers.targets import Handler, HttpServer, endless, hang, http, say

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.probing.conditions import Clause, Condition
from watchtower.core.secret import Secret
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.net.http import Cookies

STREAM = b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\n\r\n"
TICK = condition("body contains tick", "body", "contains", "tick")
IS_200 = condition("status == 200", "status", "==", 200.0)


def see(
    answers: dict[str, bytes | Handler],
    path: str = "/",
    *,
    expect: Any = (),
    timeout_s: float = PATIENCE_S,
    **fields: Any,
) -> tuple[Result, list[str]]:
    """One probe of `path`, and the heads of the requests that it took."""

    async def run() -> tuple[Result, list[str]]:
        async with HttpServer(answers) as server:
            target = HttpTarget(url=server.url(path), **fields)
            return await probe_once(target, expect=expect, timeout_s=timeout_s), server.heads

    return asyncio.run(run())


def cookies(head: str) -> set[str]:
    """What a request sent as cookies."""
    found = re.search(r"^Cookie: (.*)\r$", head, re.MULTILINE)
    return set(found[1].split("; ")) if found else set()


def test_cookies_live_through_the_redirects_of_one_probe() -> None:
    first = http(302, Location="/app/home", Set_Cookie="SID=7; Path=/; HttpOnly")
    second = http(302, Location="/other", Set_Cookie="here=1; Path=/app")
    answers = {"/login": first, "/app/home": second, "/other": http(200)}
    configured = (("Cookie", Secret("lang=de; SID=old")),)
    result, heads = see(answers, "/login", headers=configured)
    assert result.opinion is Opinion.UP, result.text
    assert [cookies(head) for head in heads] == [
        {"lang=de", "SID=old"},
        {"lang=de", "SID=7"},
        {"lang=de", "SID=7"},
    ]
    assert cookies(see(answers, "/login")[1][0]) == set()


@pytest.mark.parametrize(("domain", "sent"), [("", ""), ("; Domain=shop.example", "a=1")])
def test_cookies_of_a_domain(domain: str, sent: str) -> None:
    """Hosts below it get a cookie only when that names the domain."""
    cookies = Cookies()
    cookies.take("http://shop.example/", [f"a=1{domain}"])
    assert cookies.header("http://shop.example/", "") == "a=1"
    assert cookies.header("http://www.shop.example/", "") == sent


def test_cookies_stay_with_their_host() -> None:

    async def run() -> tuple[Result, list[str]]:
        async with HttpServer({"/": http(200)}) as other:
            leads_away = http(302, Location=other.url(host="localhost"), Set_Cookie="SID=7; Path=/")
            async with HttpServer({"/": leads_away}) as server:
                return await probe_once(HttpTarget(url=server.url())), other.heads

    result, heads = asyncio.run(run())
    assert result.opinion is Opinion.UP, result.text
    assert cookies(heads[0]) == set()


@pytest.mark.parametrize(
    ("location", "asked"),
    [
        ("/f?key=a%2Fb%40c&sig=x%2By%3D", "/f?key=a%2Fb%40c&sig=x%2By%3D"),
        ("/a%2fb;v=1?q=[1]&r=it's", "/a%2fb;v=1?q=[1]&r=it's"),
        ("/with blank?a b", "/with%20blank?a%20b"),
        ("/café", "/caf%C3%A9"),
        ("?page=2", "/go?page=2"),
        ("/x?", "/x?"),
    ],
)
def test_urls_are_sent_as_they_are_written(location: str, asked: str) -> None:
    """A signed URL must be sent byte for byte, from `Location` as from the configuration."""
    _, heads = see({"/go": http(302, Location=location), asked: http(200)}, "/go")
    assert heads[1].split(" ")[1] == asked
    if location.startswith("/") and " " not in location:
        result, heads = see({asked: http(200)}, location)
        assert (result.opinion, heads[0].split(" ")[1]) == (Opinion.UP, asked)


@pytest.mark.parametrize(
    ("body", "sent_as"),
    [
        ('{"ping": true}', "application/json"),
        (" [1, 2]", "application/json"),
        ("{not json", "application/octet-stream"),
        ("user=x", "application/octet-stream"),
    ],
)
def test_a_json_body_goes_out_as_json(body: str, sent_as: str) -> None:
    _, heads = see({"/": http(200)}, method="POST", body=body)
    assert f"Content-Type: {sent_as}\r\n" in heads[0]
    named = (("content-type", Secret("text/x-own")),)
    _, heads = see({"/": http(200)}, method="POST", body=body, headers=named)
    assert re.findall(r"Content-Type: (.*)\r", heads[0], re.IGNORECASE) == ["text/x-own"]


def test_digest_authentication() -> None:
    """The answer to the server's question proves the password without saying it."""
    nonce = "dcd98b7102dd2f0e8b11d0f600bfb0c093"
    asks = http(401, WWW_Authenticate=f'Digest realm="cam", qop="auth", algorithm=MD5, nonce="{nonce}"')

    def is_right(head: str) -> bool:
        said = dict(
            re.findall(r'(\w+)="?([^",]+)"?', head.partition("Authorization: Digest ")[2].split("\r")[0])
        )
        ours = hashlib.md5(b"ann:cam:s3cret-word", usedforsecurity=False).hexdigest()
        asked = hashlib.md5(b"GET:/", usedforsecurity=False).hexdigest()
        proof = ":".join([ours, nonce, said["nc"], said["cnonce"], "auth", asked])
        return said["response"] == hashlib.md5(proof.encode(), usedforsecurity=False).hexdigest()

    async def answer(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = server_heads[-1]
        writer.write(http(200, b"picture") if "Digest " in head and is_right(head) else asks)
        await writer.drain()

    server_heads: list[str] = []

    async def run(password: str) -> Result:
        async with HttpServer({"/": answer}) as server:
            server.heads = server_heads
            digest = ("ann", Secret(password))
            says = condition("body == picture", "body", "==", "picture")
            return await probe_once(HttpTarget(url=server.url(), digest=digest), expect=(says, IS_200))

    result = asyncio.run(run("s3cret-word"))
    assert result.opinion is Opinion.UP, result.text
    assert "s3cret" not in "".join(server_heads)
    assert asyncio.run(run("wrong")).opinion is Opinion.DOWN


DIGEST, BASIC = 'Digest realm="a, b c", nonce="x"', 'Basic realm="cam"'


@pytest.mark.parametrize(
    ("offered", "login", "text"),
    [
        (DIGEST, {}, "requires Digest authentication"),
        (f"{DIGEST}, {BASIC}", {}, "requires Basic or Digest authentication"),
        (
            BASIC,
            {"headers": (("Authorization", Secret("Basic YTpi")),)},
            "the configured Basic login is refused",
        ),
        (
            DIGEST,
            {"headers": (("Authorization", Secret("Basic YTpi")),)},
            "requires Digest authentication, not Basic",
        ),
        (f"{BASIC}, {DIGEST}", {"digest": ("ann", Secret("old"))}, "the configured Digest login is refused"),
        (BASIC, {"headers": (("Authorization", Secret("s3cret")),)}, "requires Basic authentication"),
    ],
)
def test_a_required_login_is_reported(offered: str, login: dict[str, Any], text: str) -> None:
    """The message names the required scheme, or says that the credentials were rejected."""

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            writer.write(http(401, WWW_Authenticate=offered))
            await reader.readuntil(b"\r\n\r\n")

    assert see({"/": refuse}, **login)[0].text == f"HTTP 401, {text}"
    assert see({"/": refuse}, expect=(IS_200,), **login)[0].text == f"status 401, {text} (expected 200)"


@pytest.mark.parametrize(
    "location", ["/app/9f8e7d6c5b4a3928/", "/app;jsessionid=9f8e", "ftp://u:9f8e@a/app/9f8e7d6c5b4a3928"]
)
def test_a_redirect_shows_no_token(location: str) -> None:
    """The text goes into alerts, beside an address from which it was removed."""
    result, _ = see({"/": http(302, Location=location), location: http(500)})
    assert ("/app" in result.text, "9f8e" in result.text) == (True, False), result.text


@pytest.mark.parametrize("expect", [(), (condition("status == 302", "status", "==", 302.0),)])
def test_what_was_found_behind_a_redirect_says_so(expect: Any) -> None:
    """Otherwise users would investigate the wrong host."""
    result, _ = see(
        {"/": http(302, Location="/app?key=1"), "/app": hang, "/app?key=1": http(500)}, expect=expect
    )
    found = "status 500 {} (expected 302)" if expect else "HTTP 500, {}"
    where = re.escape(found.format("after a redirect to http://127.0.0.1:PORT/app?***"))
    assert re.fullmatch(where.replace("PORT", r"\d+"), result.text), result.text
    text = r"timeout after N s .*, after a redirect to http://127.0.0.1:\d+/app"
    answers = {"/": http(302, Location="/app"), "/app": hang}
    result = at_deadline(lambda timeout_s: see(answers, timeout_s=timeout_s)[0], text)
    assert re.fullmatch(text, result.text)


@pytest.mark.parametrize(
    ("kind", "expect"),
    [
        (b"text/event-stream", ()),
        (b"text/event-stream", (IS_200,)),
        (b"application/ogg", (IS_200,)),
        (b"text/plain", (TICK,)),
    ],
    ids=["stream", "stream with a status", "radio", "found in it"],
)
def test_an_endless_response_is_evaluated_once_its_conditions_hold(kind: bytes, expect: Any) -> None:
    result, _ = see({"/": say(STREAM % kind + b"data: tick\n\n", hang)}, expect=expect)
    assert result.opinion is Opinion.UP, result.text


def test_documents_without_an_end() -> None:
    """Some APIs stream changes under the content type of a document."""
    watch = say(STREAM % b"application/json", endless(b'{"type": "tick"}\n', 0.05))
    found, _ = see({"/": watch}, expect=(TICK,))
    assert found.opinion is Opinion.UP, found.text
    by_status = at_deadline(lambda timeout_s: see({"/": watch}, expect=(IS_200,), timeout_s=3 * timeout_s)[0])
    assert by_status.opinion is Opinion.UP, by_status.text


def test_a_stream_that_fails_a_condition_is_down() -> None:
    drip = say(STREAM % b"text/event-stream", endless(b"data: tick\n\n", 0.1))
    bad = condition("status == 201", "status", "==", 201.0)
    result = at_deadline(lambda timeout_s: see({"/": drip}, expect=(bad,), timeout_s=timeout_s)[0])
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.CONDITION), result.text


@pytest.mark.parametrize("kind", [b"text/html", b"text/plain"])
def test_a_slow_page_is_not_taken_for_a_stream(kind: bytes) -> None:
    """It comes in many pieces, and how long that takes counts to the last one."""

    async def slowly(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\n\r\n" % kind)
        for _ in range(10):
            writer.write(b"<p>product</p>")
            await writer.drain()
            await asyncio.sleep(0.1)  # noqa: TID251 - this server is slow on purpose
        writer.close()

    result, _ = see({"/": slowly}, expect=(condition("time < 900ms", "time", "<", 0.9),))
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.CONDITION), result.text
    assert see({"/": slowly})[0].facts["body.bytes"] == 140


@pytest.mark.parametrize("length", [b"Content-Length: 900000\r\n", b""], ids=["with a length", "without"])
@pytest.mark.parametrize("kind", [b"text/html", b"application/json"])
def test_a_page_that_hangs_is_down(kind: bytes, length: bytes) -> None:
    """A good status does not help a user who is still waiting for the body."""
    head = b"HTTP/1.1 200 OK\r\nContent-Type: " + kind + b"\r\n" + length + b"\r\n" + b'{"a": ' * 8_000
    wanted = ((), (IS_200,), (condition("json.a == 1", "json.a", "==", 1),))

    async def run(timeout_s: float) -> dict[int, Result]:
        async with HttpServer({"/": say(head, hang)}) as server:
            target = HttpTarget(url=server.url())
            probes = (probe_once(target, expect=expect, timeout_s=2 * timeout_s) for expect in wanted)
            return dict(enumerate(await asyncio.gather(*probes)))

    texts = dict.fromkeys(range(len(wanted)), ".* while reading the answer")
    for result in all_at_deadline(lambda timeout_s: asyncio.run(run(timeout_s)), texts).values():
        assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TIMEOUT), result.text


def test_the_end_of_a_long_page_is_read() -> None:
    """PHP reports its errors there."""
    page = b"<html>" + b"<p>product</p>" * 20_000 + b"Fatal error"
    found = condition("body contains Fatal error", "body", "contains", "Fatal error")
    assert see({"/": http(200, page)}, expect=(found,))[0].opinion is Opinion.UP


DOCUMENT = {"state": "läuft"}


@pytest.mark.parametrize(
    ("body", "kind"),
    [
        (json.dumps(DOCUMENT, ensure_ascii=False).encode("utf-8-sig"), "application/json"),
        (json.dumps(DOCUMENT, ensure_ascii=False).encode("utf-16"), "application/json"),
        (json.dumps(DOCUMENT, ensure_ascii=False).encode("latin-1"), "application/json; charset=iso-8859-1"),
        (json.dumps(DOCUMENT, ensure_ascii=False).encode("utf-16-le"), "application/json; charset=utf-16le"),
        (json.dumps(DOCUMENT | {"load": float("nan")}).encode(), "application/json"),
    ],
    ids=["byte order mark", "UTF-16 with a mark", "Latin-1", "UTF-16 by name", "NaN"],
)
def test_json_is_read_as_it_is_written(body: bytes, kind: str) -> None:
    runs = condition("json.state == läuft", "json.state", "==", "läuft")
    result, _ = see({"/": http(200, body, Content_Type=kind)}, expect=(runs,))
    assert result.opinion is Opinion.UP, result.text


def absent(what: str, op: str = "contains") -> Condition:
    """That something is not in the body."""
    clause = Clause(field="body", op=op, value=what, negated=True)
    return Condition(text=f"not body {op} {what}", clauses=(clause,))


CUT = [
    (
        http(200, gzip.compress(b"x" * 2**20) * 33, Content_Encoding="gzip"),
        "only its first 32 MiB are searched",
    ),
    (
        http(200, b"\x8b\x02\x80fine", Content_Encoding="dcb"),
        "it is declared as dcb, but cannot be decompressed",
    ),
    (
        http(200, gzip.compress(b"fine" * 999)[:-20], Content_Encoding="gzip"),
        "it cannot be fully decompressed",
    ),
    (say(STREAM % b"text/event-stream", endless(b"data: tick\n\n", 0.1)), "the response did not end"),
]


@pytest.mark.parametrize(
    ("answer", "why"), CUT, ids=["too long", "unknown packing", "half a packing", "endless"]
)
@pytest.mark.parametrize("op", ["contains", "~"])
def test_a_truncated_body_proves_no_absence(answer: bytes | Handler, why: str, op: str) -> None:
    """The rest is not known, so the result is unknown, with the reason."""
    expect = (absent("Fatal error", op),)
    result = at_deadline(lambda timeout_s: see({"/": answer}, expect=expect, timeout_s=4 * timeout_s)[0])
    assert (result.opinion, result.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE), result.text
    assert why[:50] in result.text


def test_a_body_compressed_in_parts_is_read_to_its_end() -> None:
    """Many servers compress each part of a page separately. The number of parts is limited."""
    parts = gzip.compress(b"fine") + gzip.compress(b"Fatal error")
    result, _ = see({"/": http(200, parts, Content_Encoding="gzip")}, expect=(absent("Fatal error"),))
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.CONDITION), result.text
    many = gzip.compress(b"x") * 30_000
    result, _ = see({"/": http(200, many, Content_Encoding="gzip")}, expect=(absent("Fatal error"),))
    assert result.opinion is Opinion.UNKNOWN, result.text


def test_json_that_was_cut_off_is_not_down() -> None:
    """The expected text may be at its end."""
    document = json.dumps({"list": ["x" * 100] * 11_000, "state": "up"}).encode()
    is_up = condition("json.state == up", "json.state", "==", "up")
    result, _ = see({"/": http(200, document)}, expect=(is_up,))
    assert result.opinion is Opinion.UNKNOWN, result.text
    assert see({"/": http(200, b"<html>")}, expect=(is_up,))[0].opinion is Opinion.DOWN
