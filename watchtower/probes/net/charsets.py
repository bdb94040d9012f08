"""The text of a body. w3lib finds its charset as browsers do (WHATWG Encoding)."""

from __future__ import annotations

import codecs
import re
from typing import Final

from w3lib.encoding import html_encoding, to_unicode

_BOM: Final = "\ufeff"
_NOT_LITERAL: Final = re.compile(r"[\ufffd\ufeff\ud800-\udfff]")
"""The characters that decoding UTF-8 adds, removes or never yields."""
_MARKUP: Final = re.compile("html|xml", re.IGNORECASE)
_NO_TEXT: Final = "replacement"
"""This encoding of the standard discards the text, so that `not body contains` would always hold."""
_HEAD_BYTES_MAX: Final = 262_144
"""Other probes wait while w3lib examines this much: up to 0.1 s if it has to guess."""


def text_of(raw: bytes, content_type: str) -> str:
    """The text of a whole body."""
    return Decoder(raw, content_type).decode(raw)


class Decoder:
    """Decodes one body, whole or in pieces."""

    def __init__(self, beginning: bytes, content_type: str) -> None:
        head = beginning[:_HEAD_BYTES_MAX]
        if content_type and not _MARKUP.search(content_type):
            head = head.replace(b"<", b" ")  # a `<meta>` that JSON quotes declares nothing
        codec = html_encoding(content_type, head)
        self._codec = "utf-8" if codec == _NO_TEXT else codec
        self._pieces = codecs.getincrementaldecoder(self._codec)("replace")
        self._has_begun = False

    def decode(self, raw: bytes) -> str:
        """The text of the whole body."""
        return to_unicode(raw, self._codec).removeprefix(_BOM)

    def feed(self, piece: bytes) -> str:
        """The text that `piece` completes. w3lib cannot decode in pieces, so Python's codec does."""
        try:
            text = self._pieces.decode(piece)
        except UnicodeError:  # ISO-2022-JP raises for a long escape sequence, despite `replace`
            self._pieces.reset()
            return "\ufffd"
        is_first, self._has_begun = not self._has_begun, self._has_begun or bool(text)
        return text.removeprefix(_BOM) if is_first else text

    def contains(self, raw: bytes, keyword: str) -> bool | None:
        """Whether the text of the whole body contains `keyword`; None if only decoding can tell.

        In UTF-8 no character is part of another, and an invalid byte never takes a valid character with it.
        """
        if self._codec == "utf-8":
            is_literal = not _NOT_LITERAL.search(keyword)
        else:
            is_literal = self._codec == "cp1252" and keyword.isascii()
        return keyword.encode() in raw if is_literal else None
