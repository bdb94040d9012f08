"""Decodes a body as browsers do (WHATWG Encoding).

The order is: BOM, Content-Type, `<meta>`, XML declaration, UTF-8, then windows-1252.
"""

from __future__ import annotations

import codecs
import re
from contextlib import suppress
from typing import Final

import webencodings

_LABEL: Final = r"(?P<label>[\w.:+-]{1,40})"
_CHARSET: Final = re.compile(
    rf"""(?<![\w-])(?<!=")charset\s*=\s*(?:(?P<quote>["'])\s*)?{_LABEL}(?:\s*(?P=quote))?""",
    re.IGNORECASE | re.ASCII,
)
_XML_ENCODING: Final = re.compile(rf"""<\?xml\s[^>]*?\bencoding\s*=\s*["']{_LABEL}["']""", re.ASCII)
_NO_CHARSETS: Final = ("idna", "punycode", "undefined", "unicode-escape", "raw-unicode-escape", "utf-7")
"""Text codecs of Python that no browser has. Some raise, and some take quadratic time."""
_NO_TEXT: Final = ("replacement", "x-user-defined")
"""These encodings of the standard discard the text, so that `not body contains` would always hold.

Python knows them once w3lib is imported.
"""
_SUPERSETS: Final = {"gbk": "gb18030", "iso2022_jp": "iso2022_jp_ext"}
"""The codecs that are closer to the standard than those that webencodings chooses."""
_EXTENDED: Final = ("gb18030", "big5hkscs", "euc_jp", "iso2022_jp_ext")
"""These codecs lack characters that the standard has taken from Windows."""
_AS_WINDOWS: Final = "watchtower.as_windows"
_EXTENSIONS_MAX: Final = 20_000
"""How many such characters are decoded in one body. Each takes microseconds."""
_BOMS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_NOT_LITERAL: Final = re.compile(r"[\ufffd\ufeff\ud800-\udfff]")
"""The characters that decoding UTF-8 adds, removes or never yields."""
_XML_IN_UTF16: Final = {"<?x".encode(name): name for name in ("utf-16-le", "utf-16-be")}
_PRESCAN_BYTES: Final = 1_024
"""The standard requires a declaration to be this near the beginning."""
_HEAD_BYTES_MAX: Final = 262_144
"""Browsers look further while the `<head>` lasts. This much takes a few milliseconds at worst."""


def text_of(raw: bytes, content_type: str) -> str:
    """The text of a body. A last character that was cut in two is left out."""
    return Decoder(raw, content_type).decode(raw)


class Decoder:
    """Decodes one body in pieces."""

    def __init__(self, beginning: bytes, content_type: str) -> None:
        marked = next((name for mark, name in _BOMS if beginning.startswith(mark)), "")
        named = marked or _codec_in(_CHARSET.search(content_type)) or _declared(beginning, content_type)
        self._decoder = codecs.getincrementaldecoder(named or "utf-8")("replace" if named else "strict")
        self._codec = named
        self._extensions_left = _EXTENSIONS_MAX if named in _EXTENDED else 0

    def decode(self, piece: bytes) -> str:
        """The text that `piece` completes."""
        try:
            text = self._with_extensions(piece) if self._extensions_left > 0 else self._decoder.decode(piece)
        except UnicodeError:
            pending = self._decoder.getstate()[0]
            self._decoder.reset()
            return (pending + piece).decode("cp1252", "replace")
        pending = self._decoder.getstate()[0]
        if self._codec == "gb18030" and pending.startswith(b"\x80"):  # Python takes it for half a character
            self._decoder.reset()
            return f"{text}€{self.decode(pending[1:])}"
        return text

    def contains(self, raw: bytes, keyword: str) -> bool | None:
        """Whether the text of the whole body contains `keyword`; None if only decoding can tell.

        In UTF-8 no character is part of another, and an invalid byte never takes a valid character with it.
        Without a declared charset the text is UTF-8 or windows-1252, which agree only on ASCII.
        """
        if self._codec in ("utf-8", "utf-8-sig"):
            is_literal = not _NOT_LITERAL.search(keyword)
        else:
            is_literal = self._codec in ("", "cp1252") and keyword.isascii()
        return keyword.encode() in raw if is_literal else None

    def _with_extensions(self, piece: bytes) -> str:
        before = self._decoder.getstate()
        text = self._decoder.decode(piece)
        missing = text.count("\ufffd")
        self._extensions_left -= missing
        if not missing or self._extensions_left < 0:
            return text
        self._decoder.setstate(before)
        codecs.register_error(_AS_WINDOWS, _as_windows)
        self._decoder.errors = _AS_WINDOWS
        try:
            return self._decoder.decode(piece)
        finally:
            self._decoder.errors = "replace"


def _declared(beginning: bytes, content_type: str) -> str:
    """The codec that an HTML or XML document declares for itself, or ""."""
    media_type = content_type.partition(";")[0].strip().lower()
    is_xml = "xml" in media_type
    is_html = "html" in media_type if media_type else beginning[:_PRESCAN_BYTES].lstrip().startswith(b"<")
    if not (is_xml or is_html):
        return ""
    if beginning[:6] in _XML_IN_UTF16:
        return _XML_IN_UTF16[beginning[:6]]
    named = "" if is_xml else _of_meta(beginning)
    named = named or _codec_in(_XML_ENCODING.match(beginning[:_PRESCAN_BYTES].decode("latin-1")))
    # The declaration could not have been read in these.
    return "utf-8" if named.startswith(("utf-16", "utf-32")) else named


def _of_meta(beginning: bytes) -> str:
    """The codec that a `<meta>` names, by the prescan of the WHATWG HTML standard; or ""."""
    from w3lib.encoding import html_body_declared_encoding as prescan  # noqa: PLC0415 - few pages need it

    # w3lib would prefer an XML declaration, but it finds none after a space.
    head = b" " + beginning[:_HEAD_BYTES_MAX]
    if named := _codec(prescan(head) or ""):
        return named
    # It skips labels beyond the standard, and quoted ones in `content`. So ask whether UTF-8 counts there.
    head = head[:_PRESCAN_BYTES]
    for found in _CHARSET.finditer(head.decode("latin-1")):
        relabelled = head[: found.start()] + b"charset=utf-8 " + head[found.end() :]
        if prescan(relabelled) == "utf-8" and (named := _codec_in(found)):
            return named
    return ""


def _codec_in(found: re.Match[str] | None) -> str:
    return _codec(found["label"]) if found else ""


def _codec(label: str) -> str:
    """The codec for a label, or "". Beyond the standard, Python's labels apply."""
    standard = webencodings.lookup(label)
    if standard is not None and standard.name not in _NO_TEXT:
        name: str = standard.codec_info.name
        return _SUPERSETS.get(name, name)
    try:
        known = codecs.lookup(label)
    except LookupError:
        return ""
    if not known._is_text_encoding or known.name in _NO_CHARSETS + _NO_TEXT:  # noqa: SLF001 - as `rot13`
        return ""
    return f"{known.name}-le" if known.name in ("utf-16", "utf-32") else known.name


def _as_windows(error: UnicodeError) -> tuple[str, int]:
    """An error handler for the _EXTENDED codecs, which decodes the character by its Windows code page."""
    if not isinstance(error, UnicodeDecodeError):
        raise error
    pair = error.object[error.start : error.start + 2]
    if error.encoding == "gb18030":
        return ("€", error.start + 1) if pair[0] == 0x80 else ("\ufffd", error.end)
    with suppress(ValueError):
        if error.encoding == "big5hkscs":
            return pair.decode("cp950"), error.start + len(pair)
        row, cell = (byte - (0xA1 if error.encoding == "euc_jp" else 0x21) for byte in pair)
        if 0 <= row < 94 and 0 <= cell < 94:  # the same position of JIS X 0208, in Shift_JIS
            lead, trail = divmod(row * 94 + cell, 188)
            shifted = (lead + (0x81 if lead < 0x1F else 0xC1), trail + (0x40 if trail < 0x3F else 0x41))
            return bytes(shifted).decode("cp932"), error.start + 2
    return "\ufffd", error.end
