"""Replaces the literal secrets of a configuration text by placeholders, and puts them back after an edit.

A placeholder is derived from the key at which the secret stood, so it says nothing about the secret, and it
still works after its entry was moved or renamed.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from watchtower.config.document import Parse, Problem, Scalar, Table, Tree, find, parse, problem_at
from watchtower.config.masking import mask_value, parsed, refusal, secret_ranges
from watchtower.config.rewriting import Rewriter, scalars
from watchtower.config.sources import normalized
from watchtower.core.keys import KeyPath

PLACEHOLDER: Final = re.compile(r"__secret_[0-9a-f]{12}__")


class _Masked(Struct, frozen=True):
    """A scalar, its value with placeholders, and the secret of each."""

    scalar: Scalar
    value: str
    secrets: dict[str, str]


def mask(text: str, parse: Parse = parse) -> str:
    """`text` without its literal secrets. Comments stay as they are. Raises ConfigError."""
    text = normalized(text)
    rewriter = Rewriter(text)
    for one in _masked(parsed(text, parse)):
        rewriter.set(one.scalar, one.value)
    return rewriter.text()


def masked_values(tree: Table, part: Tree) -> dict[Scalar, str]:
    """What `mask` makes of those scalars of `part` that have a secret."""
    return {one.scalar: one.value for one in _masked(tree, {scalar for _, scalar in scalars(part)})}


def unmask(edited: str, original: str, parse: Parse = parse) -> str:
    """`edited` with the secrets that `mask` took out of `original`. Raises ConfigError."""
    if not PLACEHOLDER.search(edited):
        return edited
    edited, original = normalized(edited), normalized(original)
    masked = list(_masked(parsed(original, parse)))
    secrets = {name: secret for one in masked for name, secret in one.secrets.items()}
    before, rewriter = Rewriter(original), Rewriter(edited)
    spellings = {one.value: before.spelling(one.scalar) for one in masked}
    tree = parsed(edited, parse)
    problems: list[Problem] = []
    for scalar, paths in _by_scalar(tree).items():
        value = scalar.written or ""
        if not (names := PLACEHOLDER.findall(value)):
            continue
        if what := _error(value, names, paths, secrets):
            fix = "start again from `watchtower config show`, or write the value itself or ${VAR}"
            problems.append(problem_at(scalar.span, paths[0], what, fix))
            continue
        restored = PLACEHOLDER.sub(lambda match: secrets[match[0]], value)
        in_flow = getattr(find(tree, paths[0][:-1]), "flow", False)
        rewriter.set(scalar, restored, spelling=spellings.get(value, ""), in_flow=in_flow)
    if problems:
        raise refusal(edited, tree, problems)
    return rewriter.text()


def _error(value: str, names: list[str], paths: list[KeyPath], secrets: dict[str, str]) -> str:
    if any(name not in secrets for name in names):
        return "the running configuration has no secret for this placeholder"
    if all(PLACEHOLDER.search(mask_value(path, value)) for path in paths):
        return "the secret would be visible at this key"
    return ""


def _by_scalar(tree: Table, only: set[Scalar] | None = None) -> dict[Scalar, list[KeyPath]]:
    """Aliases give one scalar several paths."""
    found: dict[Scalar, list[KeyPath]] = {}
    for path, scalar in scalars(tree):
        if only is None or scalar in only:
            found.setdefault(scalar, []).append(path)
    return found


def _masked(tree: Table, only: set[Scalar] | None = None) -> Iterator[_Masked]:
    for scalar, paths in _by_scalar(tree, only).items():
        value, secrets = scalar.written or "", {}
        ranges = max(
            (secret_ranges(path, value) for path in paths),
            key=lambda ranges: sum(high - low for low, high in ranges),
        )
        if not ranges:
            continue
        # An added argument shifts the others. An older placeholder must then fail, not get its neighbour.
        siblings = len(getattr(find(tree, paths[0][:-1]), "items", ()))
        for index, (low, high) in enumerate(reversed(ranges)):
            place = ascii((paths[0], siblings, index, len(ranges)))
            name = f"__secret_{hashlib.sha256(place.encode()).hexdigest()[:12]}__"
            secrets[name] = value[low:high]
            value = value[:low] + name + value[high:]
        yield _Masked(scalar, value, secrets)
