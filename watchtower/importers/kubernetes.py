"""Finds a configuration inside Kubernetes manifests and Helm values.

It may be in Helm values, a HelmRelease, an Argo CD Application, a ConfigMap, a Secret, or a List of
these. They differ only in the keys that lead to it, and in whether it is a mapping, text or base64.
"""

from __future__ import annotations

import zlib
from base64 import b64decode
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from watchtower.core.formatting import listed
from watchtower.importers.foreign_yaml import BYTES_MAX, SUFFIXES, VALUES_MAX, documents, files, parse
from watchtower.importers.result import CannotImport, Result

_DEPTH_MAX: Final = 16
_TEXTS: Final = (*SUFFIXES, ".yaml.gz", "values", "valuesContent", "stringConfig", "config", "configRawYaml")
"""The suffixes of the keys whose text is YAML."""


@dataclass(frozen=True)
class Found:
    """A mapping in a file, with the keys that lead to it and the mappings that have these keys."""

    path: Path
    content: dict[str, Any]
    keys: tuple[str, ...] = ()
    parents: tuple[dict[str, Any], ...] = ()

    @property
    def place(self) -> str:
        """The location for the report, such as "`spec.values.config` in release.yaml"."""
        return f"`{'.'.join(self.keys)}` in {self.path}" if self.keys else str(self.path)


class Search:
    """Looks for the outermost mappings that are wanted. `prepare` edits each text before it is parsed."""

    def __init__(
        self, is_wanted: Callable[[Found], bool], prepare: Callable[[str], str], result: Result
    ) -> None:
        self._is_wanted = is_wanted
        self._prepare = prepare
        self._result = result
        self._values = 0

    def run(self, paths: Sequence[Path]) -> Iterator[Found]:
        """Search these files and folders. The report lists the files with nothing to import."""
        empty = []
        for file in files(paths):
            self._values = 0
            for top in documents(file, self._prepare):
                found = list(self._within(Found(file, top)))
                if not found:
                    kind = top.get("kind")
                    empty.append(f"{file.name} ({kind})" if isinstance(kind, str) else file.name)
                yield from found
        if empty:
            self._result.note(f"Nothing to import was found in {listed(list(dict.fromkeys(empty)), 20)}.")

    def _within(self, here: Found) -> Iterator[Found]:
        if at(here.content, "spec", "valuesFrom") or at(here.content, "helm", "valueFiles"):
            self._result.note(
                f"{here.path} refers to further values, which are imported only if you also pass their files."
            )
        if self._is_wanted(here):
            yield here
        elif len(here.keys) < _DEPTH_MAX and here.content.get("kind") != "CustomResourceDefinition":
            for key, value in here.content.items():
                inner = self._opened(here, key, value) if isinstance(value, str) else value
                for one in inner if isinstance(inner, list) else [inner]:
                    if isinstance(one, dict):
                        yield from self._within(
                            Found(here.path, one, (*here.keys, key), (*here.parents, here.content))
                        )

    def _opened(self, here: Found, key: str, text: str) -> list[Any]:
        if not key.endswith(_TEXTS):
            return []
        where = f"`{key}` in {here.path}"
        if text.startswith("ENC[") or here.keys[-1:] == ("encryptedData",):
            raise CannotImport(
                f"{where} is encrypted; decrypt it first, or use `kubectl get secret NAME -o yaml`"
            )
        if here.keys[-1:] == ("data",) and here.parents[-1].get("kind") == "Secret":
            if key in (here.parents[-1].get("stringData") or ()):
                return []
            text = self._prepare(_decoded(text, where))
        try:
            opened = parse(text, where)
        except CannotImport:
            # The values of a chart also hold files of other programs.
            if any(word in text for word in ("receiver", "prober", "endpoints", "job_name")):
                raise
            opened, self._values = [], self._values + VALUES_MAX // 20
        self._values += _size(opened) + len(text) // 20
        if self._values > 2 * VALUES_MAX:
            raise CannotImport(f"the files within {here.path} are too large; extract the one to import")
        return opened


def at(value: Any, *keys: str) -> Any:
    """The value below these keys, or None."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def merge_values(defaults: dict[str, Any], values: dict[str, Any]) -> dict[str, Any]:
    """Merge as Helm does: mappings key by key, a list replaces a list, and null removes the default."""
    merged = dict(defaults)
    for key, value in values.items():
        is_both = isinstance(value, dict) and isinstance(merged.get(key), dict)
        merged[key] = merge_values(merged[key], value) if is_both else value
    return merged


def _size(value: Any) -> int:
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return 1 + sum(map(_size, inner))


def _decoded(text: str, where: str) -> str:
    try:
        data = b64decode("".join(text.split()), validate=True)
        if data.startswith(b"\x1f\x8b"):
            unpacker = zlib.decompressobj(wbits=31)
            data = unpacker.decompress(data, BYTES_MAX)
            if not unpacker.eof:
                raise CannotImport(f"{where} is truncated, or larger than {BYTES_MAX >> 20} MiB")
        return data.decode()
    except (ValueError, zlib.error):
        raise CannotImport(f"{where} is not base64-encoded text") from None
