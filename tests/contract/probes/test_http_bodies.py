"""Long and compressed bodies, repeated headers and unusual statuses, against a real server."""

from __future__ import annotations

import asyncio
import gzip
import sys
import time
import zlib

import brotli
import pytest
from support.probes.probing import probe_once, traced
from support.servers.targets import HttpServer, http

from watchtower.config.conditions import parse_condition
from watchtower.core.model import Result
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.net.body import EVALUATED_BYTES_MAX, BodyReader

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

CODINGS = {
    "identity": bytes,
    "UTF-8": bytes,
    "gzip": lambda data: gzip.compress(data[:9]) + gzip.compress(data[9:], 1) + b"\0\0\0",
    "deflate": lambda data: zlib.compress(data, 1),
    "br": lambda data: brotli.compress(data, quality=1),
    "zstd": lambda data: zstd.compress(data[:9]) + zstd.compress(data[9:]),
    "gzip, BR": lambda data: brotli.compress(gzip.compress(data, 1), quality=1),
}


def page(end: str = "Add to cart", charset: str = "utf-8") -> bytes:
    """Ten million characters, then `end`."""
    return ("<p>ab</p>\n" * 1_000_000 + end).encode(charset)


def see(answer: bytes, *lines: str) -> Result:
    """One probe with these conditions."""

    async def run() -> Result:
        async with HttpServer({"/": answer}) as server:
            expect = tuple(parse_condition(line, "http") for line in lines)
            return await probe_once(HttpTarget(url=server.url()), expect=expect)

    return asyncio.run(run())


@pytest.mark.parametrize("coding", CODINGS)
def test_a_keyword_at_the_end_of_ten_megabytes(coding: str) -> None:
    """Found or missed with certainty, in every coding."""
    answer = http(200, CODINGS[coding](page()), Content_Encoding=coding)
    assert see(answer, "body contains Add to cart", "not body contains Sold out").opinion == "up"
    assert see(answer, "body contains Sold out").opinion == "down"


@pytest.mark.parametrize(
    ("line", "opinion"),
    [
        ("not body contains cart", "down"),
        (r"body ~ (?i)ADD\s+to cart$", "up"),
        ("body ~ Sold.*out", "down"),
        ("not body ~ (?s).*Fatal.*", "up"),
        ("body contains Sold out or body contains <p>", "up"),
        ("body ~ (?s)^<p>.*cart", "up"),
        ("body ~ (?s)a.*b.*a.*b.*z", "down"),
        ("body ~ ^<p>[^z]*cart", "unknown"),
        ("json.state == up", "unknown"),
    ],
)
def test_conditions_on_a_long_page(line: str, opinion: str) -> None:
    """What would need the whole page at once is unknown, never down."""
    assert see(http(200, page()), line).opinion == opinion


@pytest.mark.parametrize(
    ("charset", "declared"),
    [("utf-8", ""), ("latin-1", "latin1"), ("utf-16", ""), ("utf-16-le", "utf-16"), ("utf-8", "idna")],
)
def test_the_charset_holds_to_the_end(charset: str, declared: str) -> None:
    answer = http(200, page("Grüße!", charset), Content_Type=f"text/html; charset={declared}")
    assert see(answer, "body contains Grüße").opinion == "up"


@pytest.mark.parametrize("coding", ["identity", "gzip", "br", "zstd"])
def test_a_long_page_is_not_held_in_memory(coding: str) -> None:
    """Only the first megabyte and a sliding window are kept."""
    data, line = CODINGS[coding](page() * 3), parse_condition("body contains Sold out", "http")
    with traced() as taken:
        reader = BodyReader([coding], "", EVALUATED_BYTES_MAX, [line])
        for start in range(0, len(data), 16_384):
            reader.feed(data[start : start + 16_384])
        body = reader.body(is_whole=True)
    assert body.searched == {line.clauses[0]: False}
    assert taken.peak_bytes < 4 * EVALUATED_BYTES_MAX


@pytest.mark.parametrize("coding", CODINGS)
def test_a_body_may_arrive_byte_by_byte(coding: str) -> None:
    """Headers and frames of a coding do not end where packets do."""
    text = b"all systems operational " * 9
    reader = BodyReader([coding], "", EVALUATED_BYTES_MAX, ())
    for byte in CODINGS[coding](text):
        reader.feed(bytes([byte]))
    body = reader.body(is_whole=True)
    assert (body.raw, body.cut) == (text, "")


@pytest.mark.parametrize("coding", ["gzip", "br", "zstd"])
def test_a_damaged_body_proves_no_absence(coding: str) -> None:
    """An empty one is not damaged, and one that is not compressed at all shows what it has."""
    cut = CODINGS[coding](page())[:-20]
    assert see(http(200, cut, Content_Encoding=coding), "not body contains Fatal").opinion == "unknown"
    assert see(http(200, Content_Encoding=coding), "not body contains Fatal").opinion == "up"
    plain = http(200, b"<html>all systems operational</html>", Content_Encoding=coding)
    assert see(plain, "body contains operational").opinion == "up"


@pytest.mark.parametrize(
    ("line", "opinion"),
    [
        ("header.set-cookie contains session=", "up"),
        ("not header.set-cookie contains session=", "down"),
        ("header.set-cookie ~ ^lang=", "up"),
        ("header.set-cookie ~ session=.*Secure", "down"),
        ("header.age == 1", "up"),
        ("header.age == 20", "up"),
        ('header.age == "1, 20"', "up"),
        ("header.age != 1", "down"),
        ("header.age != 3", "up"),
        ("not header.age > 10", "down"),
        ("not header.age exists", "down"),
        ("status == 999", "up"),
        ("status in 2xx 9xx", "up"),
    ],
)
def test_repeated_headers_and_a_status_above_599(line: str, opinion: str) -> None:
    """One value has to fit; with `not` or `!=` none may."""
    answer = http(999, Set_Cookie="session=a", set_cookie="lang=de; Secure", Age="1", age="20")
    assert see(answer, line, "status > 599").opinion == opinion


def test_a_failure_shows_every_value_of_a_header() -> None:
    assert see(http(200, Age="1", age="20"), "header.age == 3").text == 'header.age is "1, 20" (expected 3)'


@pytest.mark.parametrize("paragraphs", [20_000, 200_000])
@pytest.mark.parametrize(
    "line",
    [
        r"body ~ \bStatus\b.*ok",
        "body ~ (?s)^.*Status.*cart.*$",
        "not body ~ Status.{0,20}failed",
        "not body ~ Fatal.*error",
        "not body ~ .*Fatal.*|.*Oops.*",
        "not body ~ colou?+r",
    ],
)
def test_patterns_on_a_page_without_line_breaks(line: str, paragraphs: int) -> None:
    """In a minified page `.` reaches from one end to the other."""
    assert see(http(200, b"Status ok" + b"<p>ab</p>" * paragraphs + b"cart"), line).opinion == "up"


def test_a_quadratic_search_is_interrupted() -> None:
    """The full search would take a minute, during which the worker could probe nothing else."""
    began_s = time.process_time()
    assert see(http(200, b"<p>some text</p>" * 60_000), "body ~ <p>.*Q").opinion == "unknown"
    assert time.process_time() - began_s < 10
