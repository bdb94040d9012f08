"""The text of a body, by its declared charset."""

from __future__ import annotations

import pytest

from watchtower.probes.net.charsets import Decoder, text_of


@pytest.mark.parametrize(
    ("label", "raw", "text"),
    [
        *((label, b"5\x80", "5€") for label in ("ISO-8859-1", "us-ascii", '" latin1"', "gb2312", "klingon")),
        *((label, "①髙".encode("cp932"), "①髙") for label in ("Windows-31J", "Shift_JIS", "x-sjis")),
        ("gb2312", "系統😀".encode("gb18030"), "系統😀"),
        ("gbk", b"\x8010 \x801", "€10 €1"),
        ("euc-kr", "똠".encode("cp949"), "똠"),
        ("big5", "嘅".encode("big5hkscs") + "€碁".encode("cp950"), "嘅€碁"),
        ("euc-jp", b"\xad\xa1\xa4\xa2", "①あ"),
        ("iso-2022-jp", b"\x1b$B-!\x1b(I1\x1b(B", "①ｱ"),
        ("tis-620", b"\x85", "…"),
        ("utf_8", "한".encode(), "한"),
    ],
)
def test_labels(label: str, raw: bytes, text: str) -> None:
    content_type = f"text/plain; charset={label}"
    assert text_of(raw, content_type) == text


@pytest.mark.parametrize(
    ("codec", "label", "text"),
    [
        ("utf-8-sig", "", "Grüße"),
        ("utf-16", "", "Grüße"),
        ("cp1252", "latin1", "5 €"),
        ("cp932", "Shift_JIS", "正常"),
        ("gbk", "gb2312", "系统"),
        ("iso2022_jp", "iso-2022-jp", "正常"),
    ],
)
def test_pieces_give_the_text_of_the_whole(codec: str, label: str, text: str) -> None:
    raw = text.encode(codec)
    decoder = Decoder(raw, f"text/plain; charset={label}")
    assert "".join(decoder.feed(bytes([byte])) for byte in raw) == decoder.decode(raw) == text


def test_a_broken_escape_sequence_does_not_end_the_search() -> None:
    decoder = Decoder(b"", "text/plain; charset=iso-2022-jp")
    assert [decoder.feed(piece) for piece in (b"\x1b" + b"$" * 10, b"ok")] == ["\ufffd", "ok"]


@pytest.mark.parametrize(
    ("codec", "page"),
    [
        ("utf-8", "<p>Größe wählen"),
        ("cp1252", "<p>Größe wählen"),
        ("cp1251", "<p>Система работает"),
    ],
)
def test_a_page_without_a_declaration(codec: str, page: str) -> None:
    assert text_of(page.encode(codec), "text/html") == page


@pytest.mark.parametrize("label", ["utf-16", "UTF-16BE", "unicode"])
def test_a_page_that_calls_itself_utf16_in_ascii_is_utf8(label: str) -> None:
    page = f'<meta charset="{label}">Grüße'
    assert text_of(page.encode(), "text/html") == page


META, OTHER = '<meta charset="koi8-r">', '<meta charset="gbk">'
XML = '<?xml version="1.0" encoding="koi8-r"?>'


@pytest.mark.parametrize(
    ("content_type", "beginning"),
    [
        *(
            ("text/html", before + META)
            for before in (
                '<script src="a.js" charset="gbk"></script>',
                f"<!-- {OTHER} -->",
                "<!-->",
                f"<!--[if IE]>{OTHER}<![endif]-->",
                f"<script>write('{OTHER}')</script>",
                f"<link title='{OTHER}'>",
                '<meta name="description" content="charset=gbk">',
                '<meta data-charset="gbk">',
                '<meta charset="klingon">',
                '<style>@charset "gbk";</style>',
                "<head>" + "<link rel=a href=b>" * 2_000,
            )
        ),
        ("text/html", "<META CHARSET=KOI8-R>"),
        ("text/html", META + OTHER),
        ("text/html", '<meta content="text/html; charset=koi8-r" http-equiv="Content-Type">'),
        (
            "text/html",
            f"""<!-- {OTHER} --><meta http-equiv=content-type content="text/html; charset='koi8-r'">""",
        ),
        ("text/html", XML),
        ("text/html; charset=klingon", META),
        ('text/html; name="charset=gbk"', META),
        ("text/html; charset=koi8-r", OTHER),
        ("", "<html>" + META),
        ("", XML),
        ("application/xml", XML),
        ("application/rss+xml", XML + OTHER),
        ("application/xhtml+xml", XML + OTHER),
        ("text/xml", "<?xml version='1.0'\n encoding = 'koi8-r' ?>"),
        ("text/xml; charset=koi8-r", XML.replace("koi8-r", "gbk")),
    ],
    ids=lambda text: text[:50],
)
def test_the_declaration_that_counts(content_type: str, beginning: str) -> None:
    page = f"{beginning}Доллар"
    assert text_of(page.encode("koi8-r"), content_type) == page


@pytest.mark.parametrize(
    ("content_type", "beginning"),
    [
        ("text/html", '<script charset="gbk"></script>'),
        ("text/html", f"<!-- {META}"),
        ("text/html", '<meta content="text/html; charset=koi8-r">'),
        ("text/html", "<body>" + "<p>text" * 200 + META),
        ("text/xml", '<?xml version="1.0"?><!-- encoding="koi8-r" -->'),
        ("text/xml", XML.replace("koi8-r", "utf-16")),
        ("text/xml", XML.replace("koi8-r", "punycode")),
    ],
    ids=lambda text: text[:50],
)
def test_what_declares_nothing(content_type: str, beginning: str) -> None:
    page = f"{beginning}Доллар"
    assert text_of(page.encode(), content_type) == page


@pytest.mark.parametrize("codec", ["utf-16-le", "utf-16-be"])
def test_xml_in_utf16_without_a_mark(codec: str) -> None:
    page = '<?xml version="1.0" encoding="UTF-16"?><a>Доллар</a>'
    assert text_of(page.encode(codec), "text/xml") == page


@pytest.mark.parametrize("label", ["iso-2022-kr", "hz-gb-2312", "x-user-defined"])
def test_no_label_hides_the_text(label: str) -> None:
    assert text_of(b"error here", f"text/html; charset={label}") == "error here"


@pytest.mark.parametrize("content_type", ["application/json", "text/plain"])
def test_a_quoted_tag_declares_nothing(content_type: str) -> None:
    body = """{"page": "<meta charset='iso-8859-1'>", "light": "grün"}"""
    assert text_of(body.encode(), content_type) == body
