"""What a command needs of the configuration to reach the peers: addresses, tokens, data folder, time zone.

The other sections are not validated, and the long ones are not even parsed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from watchtower.config.document import Problem, Table, Tree, parse
from watchtower.config.loader import expand, file_content, load, own_name
from watchtower.config.schema import FILE, build_settings
from watchtower.config.sources import Faults, Sources
from watchtower.core.settings import Settings

_NEEDED: Final = ("cluster", "http", "storage", "alerting", "allow")
"""No included file may have these."""
_TOP_LEVEL: Final = re.compile(r"\n(?=[^ \t#\n])")
_LONG_SECTION: Final = re.compile(r"(services|components):(?:[ \t]+#.*|[ \t]*)\n")
_ALIAS: Final = re.compile(r"\*([^\s,\[\]{}]+)")
_ANCHOR: Final = re.compile(r"&(?<![^\s,:\[{]&)([^\s,\[\]{}]+)")


def load_access(path: Path, environ: Mapping[str, str], revision: str | None = None) -> Settings:
    """Settings in which only `cluster`, `http`, `alerting` and the storage can be relied on.

    Raises ConfigError, with all errors of the file, if one of these is invalid.
    """
    sources = Sources(path, environ, revision, _needed_sections)
    if sources.tree is not None:
        tree, expansion, _ = expand(sources, environ)
        faults = Faults(tree, expansion.failed)
        content = file_content(tree, faults)
        values, me = FILE.read(content, (), []), own_name(content, None, faults, is_peer=False)
        if values is not None and not (sources.problems or expansion.problems or faults.problems):
            return build_settings(values, me, "")
    return load(path, peer=None, environ=environ, is_peer=False, revision=revision)


def parse_short_sections(text: str, file: int) -> tuple[Tree | None, list[Problem]]:
    """As `parse`, but `services` and `components` may be empty."""
    short = _without_long_sections(text, file)
    return (short, []) if short else parse(text, file)


def _needed_sections(text: str, file: int) -> tuple[Tree | None, list[Problem]]:
    """Unknown keys stay, since one may be a misspelled `cluster`."""
    tree, problems = parse_short_sections(text, file)
    if isinstance(tree, Table):
        entries = {key: one for key, one in tree.entries.items() if key in _NEEDED or key not in FILE.keys}
        tree = replace(tree, entries=entries)
    return tree, problems


def _without_long_sections(text: str, file: int) -> Table | None:
    """The tree without the indented lines of these sections; None if that could change the others."""
    kept, left_out, lines, line = [], [], [], 1
    for part in _TOP_LEVEL.split(text):
        breaks = part.count("\n")
        if header := _LONG_SECTION.match(part):
            left_out.append(part)
            lines.append((header[1], line))
        kept.append(f"{header[1]}:" + "\n" * breaks if header else part)
        line += breaks + 1
    rest = "\n".join(kept)
    aliases = set(_ALIAS.findall(rest))
    if not left_out or (aliases and any(aliases.intersection(_ANCHOR.findall(part)) for part in left_out)):
        return None
    tree, problems = parse(rest, file)
    if problems or not isinstance(tree, Table) or tree.flow:
        return None
    # What looks like the key of a section may be a line of a quoted value.
    return tree if {(key, entry.key.line) for key, entry in tree.entries.items()}.issuperset(lines) else None
