"""Replaces the literal secrets of a configuration text by placeholders, and puts them back after an edit.

A placeholder is derived from the key that held the secret, so it reveals nothing about the secret, and it
still works after its entry has been moved or renamed. The cluster's secret is never put back, because no
revision contains it.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import product
from typing import Final

from msgspec import Struct

from watchtower.config.document import (
    Parse,
    Problem,
    Scalar,
    Table,
    Tree,
    as_content,
    find,
    parse,
    problem_at,
)
from watchtower.config.masking import mask_value, parsed, refusal, secret_ranges
from watchtower.config.rewriting import Rewriter, scalars
from watchtower.config.sources import is_local, normalized
from watchtower.config.values import read_secret
from watchtower.core.keys import InvalidValue, KeyPath

PLACEHOLDER: Final = re.compile("__secret_[0-9a-f]{12}__")
_CLUSTER_SECRET: Final = ("cluster", "secret")


class _Masked(Struct, frozen=True):
    """A scalar, its value with placeholders, and the secret of each."""

    scalar: Scalar
    paths: list[KeyPath]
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
    """The masked values of the scalars in `part` that contain a secret."""
    return {one.scalar: one.value for one in _masked(tree, {scalar for _, scalar in scalars(part)})}


def placeholders_in(masked: str, parse: Parse = parse) -> list[tuple[KeyPath, Scalar]]:
    """Where a text has placeholders, apart from local keys. Raises ConfigError."""
    found = scalars(parsed(masked, parse)) if PLACEHOLDER.search(masked) else ()
    return [
        (path, one) for path, one in found if PLACEHOLDER.search(one.written or "") and not is_local(path)
    ]


def without_cluster_secret(text: str, tree: Table) -> str:
    """`text` with placeholders under `cluster.secret`. A secret that is not valid stays, to be reported."""
    rewriter = Rewriter(text)
    for one in _masked(tree, {scalar for path, scalar in scalars(tree) if path[:2] == _CLUSTER_SECRET}):
        with suppress(InvalidValue):
            read_secret(one.scalar.written or "")
            rewriter.set(one.scalar, one.value)
    return rewriter.text()


def unmask(edited: str, original: str, parse: Parse = parse) -> str:
    """`edited` with the secrets that `mask` took out of `original`. Raises ConfigError."""
    if not PLACEHOLDER.search(edited):
        return edited
    edited, original = normalized(edited), normalized(original)
    masked = [one for one in _known_secrets(parsed(original, parse)) if not _is_cluster_secret(one.paths)]
    tree = parsed(edited, parse)
    text, problems = _put_back(edited, tree, original, masked)
    if problems:
        raise refusal(edited, tree, problems)
    return text


def _is_cluster_secret(paths: list[KeyPath]) -> bool:
    return any(path[:2] == _CLUSTER_SECRET for path in paths)


def _put_back(edited: str, tree: Table, original: str, masked: list[_Masked]) -> tuple[str, list[Problem]]:
    """`edited` with the secrets in `masked`, and the problems of the placeholders that remain.

    Values are quoted as in `original`, unless that is "".
    """
    secrets = {name: secret for one in masked for name, secret in one.secrets.items()}
    before, rewriter = Rewriter(original), Rewriter(edited)
    spellings = {one.value: before.spelling(one.scalar) for one in masked if original}
    problems: list[Problem] = []
    for scalar, paths in _by_scalar(tree).items():
        value = scalar.written or ""
        if not (names := PLACEHOLDER.findall(value)):
            continue
        if what := _error(value, names, paths, secrets):
            fix = "start again from `watchtower config show`, or write the value itself or ${VAR}"
            problems += [problem_at(scalar.span, at, what, fix) for at in paths if not is_local(at)][:1]
            continue
        restored = PLACEHOLDER.sub(lambda match: secrets[match[0]], value)
        in_flow = getattr(find(tree, paths[0][:-1]), "flow", False)
        rewriter.set(scalar, restored, spelling=spellings.get(value, ""), in_flow=in_flow)
    return rewriter.text(), problems


def _error(value: str, names: list[str], paths: list[KeyPath], secrets: dict[str, str]) -> str:
    if any(name not in secrets for name in names):
        return "the running configuration has no secret for this placeholder"
    if all(PLACEHOLDER.search(mask_value(path, value)) for path in paths):
        return "the secret would be visible at this key"
    return ""


# Backups


def mask_for_backup(text: str, salt: str, parse: Parse = parse) -> str:
    """Like `mask`, but the placeholder of a token or the ping key is a slow hash of its value.

    The file from which a restore takes the secrets may have a revoked token under the same name.
    """
    text = normalized(text)
    rewriter = Rewriter(text)
    for one in _masked(parsed(text, parse)):
        rewriter.set(one.scalar, _named_by_value(one, salt).value)
    return rewriter.text()


def placeholder_for(place: str) -> str:
    """The placeholder that is named after where a secret stands, which reveals nothing of it."""
    return f"__secret_{hashlib.sha256(place.encode()).hexdigest()[:12]}__"


def restored(masked: str, salt: str, local: str, is_original: Callable[[str], bool]) -> str:
    """The text in a backup with the secrets that the `local` text has. The other placeholders stay."""
    tree, local_tree = parsed(masked), parsed(local)
    known = [*_known_secrets(local_tree), *_masked(local_tree, in_other_form=True)]
    by_value = [_named_by_value(one, salt) for one in known if not _is_cluster_secret(one.paths)]
    # Earlier releases kept the cluster's secret in a revision, and named tokens by their keys in a backup.
    for secrets, spelled in product((by_value, known + by_value), (local, "")):
        if is_original(whole := _put_back(masked, tree, spelled, secrets)[0]):
            return whole
    # The secrets cannot be verified. At least ensure that a password goes only to the address in the local
    # file, and that an old command does not run with the other keys of a changed experiment.
    written, own = {scalar.written for _, scalar in scalars(tree)}, parsed(mask(local))

    def fits(one: _Masked) -> bool:
        experiments = (path[:2] for path in one.paths if path[0] == "chaos")
        return one.value in written and all(
            as_content(find(own, at)) == as_content(find(tree, at)) for at in experiments
        )

    return _put_back(masked, tree, local, list(filter(fits, by_value)))[0]


def _named_by_value(masked: _Masked, salt: str) -> _Masked:
    if not any(path[:2] in (("http", "tokens"), ("http", "ping_key")) for path in masked.paths):
        return masked
    value, secrets = masked.value, {}
    for name, secret in masked.secrets.items():
        digest = hashlib.scrypt(secret.encode(), salt=salt.encode(), n=2**13, r=8, p=1, dklen=6)
        # A placeholder that an earlier restore could not replace keeps its name.
        new = secret if PLACEHOLDER.fullmatch(secret) else f"__secret_{digest.hex()}__"
        value, secrets[new] = value.replace(name, new), secret
    return _Masked(masked.scalar, masked.paths, value, secrets)


def _by_scalar(tree: Table, only: set[Scalar] | None = None) -> dict[Scalar, list[KeyPath]]:
    """The paths of each scalar. Aliases give one scalar several paths."""
    found: dict[Scalar, list[KeyPath]] = {}
    for path, scalar in scalars(tree):
        if only is None or scalar in only:
            found.setdefault(scalar, []).append(path)
    return found


def _known_secrets(tree: Table) -> list[_Masked]:
    """The secrets of `tree`, also under the placeholders that earlier releases wrote."""
    with_at = {scalar for _, scalar in scalars(tree) if "@" in (scalar.written or "")}
    return [*_masked(tree), *_masked(tree, with_at, as_before=True)]


def _ranges(paths: list[KeyPath], value: str, *, as_before: bool) -> list[tuple[int, int]]:
    return max(
        (secret_ranges(path, value, as_before=as_before) for path in paths),
        key=lambda ranges: sum(high - low for low, high in ranges),
    )


def _other_form(path: KeyPath) -> KeyPath:
    """A channel or service is a bare URL until it gets a second key. () for the path of anything else."""
    if path[0] not in ("notify", "services") or path[2:] not in ((), ("url",)):
        return ()
    return path[:2] if path[2:] else (*path, "url")


def _masked(
    tree: Table, only: set[Scalar] | None = None, *, as_before: bool = False, in_other_form: bool = False
) -> Iterator[_Masked]:
    for scalar, paths in _by_scalar(tree, only).items():
        first = _other_form(paths[0]) if in_other_form else paths[0]
        value, secrets = scalar.written or "", {}
        ranges = _ranges(paths, value, as_before=as_before)
        if not (first and ranges):
            continue
        # An added argument shifts the others. An older placeholder must then fail, not get its neighbour.
        siblings = len(getattr(find(tree, paths[0][:-1]), "items", ()))
        # Nor may a placeholder of an earlier release get another part of the value.
        version = "2" if "@" in value and ranges != _ranges(paths, value, as_before=True) else ""
        for index, (low, high) in enumerate(reversed(ranges)):
            place = ascii((first, siblings, index, len(ranges))) + version
            name = placeholder_for(place)
            secrets[name] = value[low:high]
            value = value[:low] + name + value[high:]
        yield _Masked(scalar, paths, value, secrets)
