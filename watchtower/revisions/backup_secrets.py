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
from watchtower.config.placeholders import placeholder_for
from watchtower.config.rewriting import Rewriter
from watchtower.config.sources import Expansion, Sources, is_local
from watchtower.core.keys import KeyPath, path_text
from watchtower.errors import ConfigError

KEY_BYTES_MIN: Final = 20
KEY_BYTES_MAX: Final = 4_096
_SALT_BYTES: Final = 16
_UNPACKED_BYTES_MAX: Final = 128 * 2**20
_REFERENCE: Final = re.compile(r"(?<!\$)\$\{[^{}]*\}")
_ROUTING: Final = ("defaults", "routes", "escalation", "rotations")
"""With a placeholder here, alerts would reach nobody. Without one, the peer runs its local file instead."""


class Secrets(Struct, frozen=True):
    """The unmasked `text` of a revision, and the expanded `values` of its scalars that have a `${}`.

    Those in `exposed` may hold a secret that masking would not hide, such as a token in the path of a URL.
    """

    text: str = ""
    values: dict[str, str] = {}
    exposed: frozenset[str] = frozenset()


class RestoredText(Struct, frozen=True):
    """The `text` that the peers run, and the `draft` for the operator, which keeps an unreadable `${}`.

    `exposed`: the keys whose values only the draft has. `added`: a channel from the local file, or "".
    """

    text: str
    draft: str
    exposed: tuple[str, ...] = ()
    added: str = ""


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
    """The secrets of `text` on the host of the file at `path`, and the keys whose `${}` cannot be read."""
    tree, expansion = _expanded(text, path, environ)
    inserted = defaultdict[KeyPath, list[str]](list)
    for at, value in expansion.values:
        inserted[at].append(value.strip())
    values, exposed = dict[str, str](), set[str]()
    for at, parts in inserted.items():
        node = find(tree, at)
        if is_local(at) or at in expansion.failed or not isinstance(node, Scalar):
            continue
        written, value = node.written or "", (node.text or "").replace("${", "$${")
        values[written] = value
        if _is_of_request(at) and not _hides(mask_value(at, value), value, parts):
            exposed.add(written)
    unreadable = sorted((at for at in expansion.failed if not is_local(at)), key=str)
    return Secrets(text, values, frozenset(exposed)), unreadable


def _is_of_request(at: KeyPath) -> bool:
    """Elsewhere, what masking does not hide is a plain setting, such as an interval or a channel's name."""
    return at[0] in ("services", "chaos") or at[:2] == ("cluster", "reference")


def _hides(masked: str, value: str, parts: list[str]) -> bool:
    """Whether masking hides the inserted `parts`. One may be a whole URL, whose scheme is always shown."""
    return masked != value and not any(part in masked for part in parts if part)


def with_values(text: str, secrets: Secrets, path: Path, environ: Mapping[str, str]) -> RestoredText:
    """`text` with values from `secrets`, or else placeholders, where this host cannot read a `${}`.

    A peer could not run the text at all with such a reference. Raises ConfigError.
    """
    failed = [at for at in _expanded(text, path, environ)[1].failed if not is_local(at)]
    if not failed:
        return RestoredText(text, text)
    tree, draft, runnable = parsed(text), Rewriter(text), Rewriter(text)
    exposed = []
    for at in failed:
        node = find(tree, at)
        if not isinstance(node, Scalar) or not node.written:
            continue
        value = secrets.values.get(node.written)
        if value is not None:
            draft.set(node, value)
        if node.written in secrets.exposed:
            exposed.append(path_text(at))
            value = None
        if value is not None:
            runnable.set(node, value)
        elif at[0] not in _ROUTING:
            runnable.set(node, _REFERENCE.sub(lambda reference: placeholder_for(reference[0]), node.written))
    return RestoredText(runnable.text(), draft.text(), tuple(sorted(exposed)))


def _expanded(text: str, path: Path, environ: Mapping[str, str]) -> tuple[Table, Expansion]:
    """Only files that the host allows a revision to read are read."""
    tree, expansion, _ = expand(Sources(path, environ, text), environ)
    return tree, expansion
