"""The secrets of a revision in a backup: encrypted with the operator's key, and put back by a restore.

The commands do this on a peer's host, so no route reveals a secret and no peer learns the key.
"""

from __future__ import annotations

import base64
import codecs
import hashlib
import os
import re
import zlib
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec
from cryptography.fernet import Fernet, InvalidToken
from msgspec import Struct

from watchtower.config.document import Scalar, Table, find
from watchtower.config.loader import expand
from watchtower.config.masking import mask_value, parsed
from watchtower.config.rewriting import Rewriter
from watchtower.config.sources import Expansion, Sources, is_local
from watchtower.core.keys import KeyPath
from watchtower.errors import ConfigError

KEY_BYTES_MIN: Final = 20
KEY_BYTES_MAX: Final = 4_096
_SALT_BYTES: Final = 16
_UNPACKED_BYTES_MAX: Final = 128 * 2**20
_REFERENCE: Final = re.compile(r"(?<!\$)\$\{[^{}]*\}")


class Secrets(Struct, frozen=True):
    """The unmasked `text` of a revision, and the expanded `values` of its secrets that have a `${}`."""

    text: str = ""
    values: dict[str, str] = {}


def read_key(file: Path) -> bytes:
    """The content of a key file or, for `-`, of standard input, without what an editor adds around it.

    Raises ConfigError.
    """
    try:
        with open(0, "rb", closefd=False) if file == Path("-") else file.open("rb") as opened:
            raw = opened.read(KEY_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"the key {file} cannot be read: {error.strerror}") from None
    key = raw.removeprefix(codecs.BOM_UTF8).strip()
    if len(key) < KEY_BYTES_MIN or len(raw) > KEY_BYTES_MAX:
        raise ConfigError(
            f"{file} is not a key: it must have {KEY_BYTES_MIN} to {KEY_BYTES_MAX} bytes, "
            "such as the output of `head -c 32 /dev/urandom | base64`"
        )
    return key


def encrypted(secrets: Secrets, key: bytes) -> bytes:
    """A new salt, followed by a Fernet token."""
    salt = os.urandom(_SALT_BYTES)
    return salt + _fernet(key, salt).encrypt(zlib.compress(msgspec.json.encode(secrets)))


def decrypted(raw: bytes, key: bytes) -> Secrets | None:
    """The inverse of `encrypted`; None if the key is another one, or `raw` was changed."""
    try:
        packed = _fernet(key, raw[:_SALT_BYTES]).decrypt(raw[_SALT_BYTES:])
        return msgspec.json.decode(zlib.decompressobj().decompress(packed, _UNPACKED_BYTES_MAX), type=Secrets)
    except (InvalidToken, zlib.error, ValueError):
        return None


def _fernet(key: bytes, salt: bytes) -> Fernet:
    # A slow hash, because the key may be a passphrase.
    derived = hashlib.scrypt(key, salt=salt, n=2**15, r=8, p=1, maxmem=2**26, dklen=32)
    return Fernet(base64.urlsafe_b64encode(derived))


def collected(text: str, path: Path, environ: Mapping[str, str]) -> tuple[Secrets, list[KeyPath]]:
    """The secrets of `text` on the host of the file at `path`, and the keys whose `${}` cannot be read.

    A restore writes a value into the text, so one that `config show` would not mask is left out.
    """
    tree, expansion = _expanded(text, path, environ)
    inserted = defaultdict[KeyPath, list[str]](list)
    for at, value in expansion.values:
        inserted[at].append(value.strip())
    values, visible = dict[str, str](), set[str]()
    for at, parts in inserted.items():
        node = find(tree, at)
        if is_local(at) or at in expansion.failed or not isinstance(node, Scalar):
            continue
        written, value = node.written or "", (node.text or "").replace("${", "$${")
        values[written] = value
        if not _hides(mask_value(at, value), value, parts):
            visible.add(written)
    kept = {written: value for written, value in values.items() if written not in visible}
    return Secrets(text, kept), sorted((at for at in expansion.failed if not is_local(at)), key=str)


def _hides(masked: str, value: str, parts: list[str]) -> bool:
    """Whether masking hides the inserted `parts`. One may be a whole URL, whose scheme is always shown."""
    return masked != value and not any(part in masked for part in parts if part)


def with_values(
    text: str, values: Mapping[str, str], path: Path, environ: Mapping[str, str]
) -> tuple[str, str]:
    """`text` with `values` where this host cannot read a `${}`; and that with placeholders for the rest.

    A peer could not run the text at all with such a reference. Raises ConfigError.
    """
    failed = [at for at in _expanded(text, path, environ)[1].failed if not is_local(at)]
    if not failed:
        return text, text
    tree, draft, runnable = parsed(text), Rewriter(text), Rewriter(text)
    for node in (find(tree, at) for at in failed):
        if not isinstance(node, Scalar) or not node.written:
            continue
        if node.written in values:
            draft.set(node, values[node.written])
            runnable.set(node, values[node.written])
        else:
            runnable.set(node, _REFERENCE.sub(_placeholder, node.written))
    return draft.text(), runnable.text()


def _placeholder(reference: re.Match[str]) -> str:
    return f"__secret_{hashlib.sha256(reference[0].encode()).hexdigest()[:12]}__"


def _expanded(text: str, path: Path, environ: Mapping[str, str]) -> tuple[Table, Expansion]:
    """Only files that the host allows a revision to read are read."""
    tree, expansion, _ = expand(Sources(path, environ, text), environ)
    return tree, expansion
