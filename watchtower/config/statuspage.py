"""Reads the logos of status pages. A bad logo is only a warning: it must not keep a peer from starting."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from watchtower.core.keys import InvalidValue
from watchtower.core.schema.statuspage import Logo

LOGO_BYTES_MAX: Final = 262_144
_SIGNATURES: Final = {
    "logo.png": rb"\x89PNG\r\n",
    "logo.jpg": rb"\xff\xd8\xff",
    "logo.webp": rb"RIFF.{4}WEBP",
    "logo.svg": rb"(?:\xef\xbb\xbf)?\s*(?:<[?!].{0,4096})?<svg\s",
}


def read_logo(path: Path) -> Logo:
    """The image at `path`, recognized by content so that no other file is published. Raises InvalidValue."""
    try:
        if not path.is_file():
            raise InvalidValue("there is no such file")
        with path.open("rb") as handle:
            content = handle.read(LOGO_BYTES_MAX + 1)
    except OSError as error:
        raise InvalidValue(f"the file cannot be read: {error.strerror}") from None
    if len(content) > LOGO_BYTES_MAX:
        raise InvalidValue(f"the file is larger than {LOGO_BYTES_MAX // 1024} KiB")
    for file, signature in _SIGNATURES.items():
        if re.match(signature, content, re.DOTALL):
            return Logo(file, content)
    raise InvalidValue("the file is not a PNG, JPEG or WebP image, or an SVG image in UTF-8")
