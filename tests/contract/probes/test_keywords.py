"""A keyword is found without decoding the page, with the same result as in its text."""

from __future__ import annotations

import asyncio
import itertools
from unittest.mock import patch

import pytest
from support.probes.probing import probe_once
from support.servers.targets import HttpServer, http

from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result
from watchtower.probes.net.charsets import Decoder, text_of

PIECES = (
    b"",
    b"a",
    b"\\",
    b"\0",
    b"\xc3",
    b"\xa9",
    b"\xe2\x82",
    b"\xac",
    b"\x81",
    b"\xef\xbb\xbf",
    b"\xff\xfe",
)
KEYWORDS = ("", "a", "aa", "\\", "é", "aé", "€", "©", "\ufffd", "\ufeff", "\ufeffa", "\udcc3")


@pytest.mark.parametrize(
    "charset", ["", "utf-8", "latin1", "utf-16", "shift_jis", "gbk", "cp037", "nonsense"]
)
def test_bytes_and_text_agree(charset: str) -> None:
    content_type = f"text/html; charset={charset}"
    for raw in map(b"".join, itertools.product(PIECES, repeat=3)):
        decoder, text = Decoder(raw, content_type), text_of(raw, content_type)
        for keyword in KEYWORDS:
            assert decoder.contains(raw, keyword) in (None, keyword in text), (raw, keyword)


@pytest.mark.parametrize(
    ("expect", "charset", "opinion", "decodings"),
    [
        (['body contains "Größe"', 'not body contains "error"'], "utf-8", Opinion.UP, 0),
        (['body contains "Größe"', "status == 201"], "utf-8", Opinion.DOWN, 0),
        (['body contains "Größe"'], "latin1", Opinion.UP, 1),
        (['body contains "Größe"', 'body ~ "w.hlen"'], "utf-8", Opinion.UP, 1),
        (['body contains "Farbe"'], "utf-8", Opinion.DOWN, 1),
        (['not body contains "Gr"'], "utf-8", Opinion.DOWN, 1),
        (['not body contains "Gr"'], "utf-16", Opinion.DOWN, 1),
    ],
)
def test_a_page_is_decoded_only_if_needed(
    expect: list[str], charset: str, opinion: Opinion, decodings: int
) -> None:
    async def probe() -> Result:
        page = http(200, "<p>Größe wählen".encode(charset), Content_Type=f"text/html; charset={charset}")
        async with HttpServer({"/": page}) as server:
            service = service_from_url(server.url(), options={"expect": expect})
            return await probe_once(service.target, expect=service.expect)

    with patch.object(Decoder, "decode", autospec=True, side_effect=Decoder.decode) as decode:
        assert (asyncio.run(probe()).opinion, decode.call_count) == (opinion, decodings)
