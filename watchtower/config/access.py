"""Loads parts of a configuration: how a command reaches the peers, and a peer's access rules.

The other sections are not validated, and the long ones are not even parsed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from secrets import token_hex
from typing import Any, Final

from msgspec.structs import replace

from watchtower.config.document import Problem, Table, Tree, as_content, parse
from watchtower.config.loader import expand, load, own_name
from watchtower.config.masking import InvalidConfig
from watchtower.config.schema import FILE, HTTP, build_settings, file_content
from watchtower.config.sources import Expansion, Faults, Sources, normalized
from watchtower.config.tolerated import without_placeholders
from watchtower.core.rules.access import AccessRules
from watchtower.core.settings import HttpSettings, Settings, Token

_NEEDED: Final = ("cluster", "http", "storage", "alerting", "allow")
"""No included file may have these."""
_CREDENTIALS: Final = (("cluster", "secret"), ("http", "tokens"), ("http", "ping_key"))
_TOP_LEVEL: Final = re.compile(r"\n(?=[^ \t#\n])")
_LONG_SECTION: Final = re.compile(r"(services|components):(?:[ \t]+#.*|[ \t]*)\n")
_HTTP_SECTION: Final = re.compile(r"""["']?http["']?[ \t]*:""")
_TOKEN_ENTRY: Final = re.compile(r"""(?<![\w.-])([\w.-]+)["']?[ \t]*:(?=[\s{"']*(?:scope|token)\b)""")
_COMMENT: Final = re.compile(r"(?m)(?:^|[ \t])#.*")
_ALIAS: Final = re.compile(r"\*([^\s,\[\]{}]+)")
_ANCHOR: Final = re.compile(r"&(?<![^\s,:\[{]&)([^\s,\[\]{}]+)")


def load_access(
    path: Path,
    environ: Mapping[str, str],
    revision: str | None = None,
    stand_ins: Mapping[str, str] | None = None,
) -> Settings:
    """Settings in which only `cluster`, `http`, `alerting` and the storage can be relied on.

    Raises ConfigError, with all errors of the file, if one of these is invalid.
    """
    sources = Sources(path, environ, revision, _needed_sections)
    if sources.tree is not None:
        tree, expansion, _ = expand(sources, environ, stand_ins)
        faults = Faults(tree, expansion.failed)
        content = file_content(tree, faults)
        values, me = FILE.read(content, (), []), own_name(content, None, faults, is_peer=False)
        if values is not None and not (sources.problems or expansion.problems or faults.problems):
            settings = build_settings(values, me, "")
            return replace(settings, http=without_placeholders(settings.http))
    return load(path, peer=None, environ=environ, is_peer=False, revision=revision, is_in_force=True)


def credential_stand_ins(path: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """A random value for each file with a credential. `load_access` takes it if the file is unusable."""
    _, expansion, _ = expand(Sources(path, environ, None, _needed_sections), environ)
    files = (one for at, one in expansion.inserted if at[:2] in _CREDENTIALS and isinstance(one, Path))
    return {str(file): token_hex(32) for file in files}


def load_rules(path: Path, environ: Mapping[str, str], revision: str | None) -> AccessRules:
    """The access rules of a text that has errors. A key or token that cannot be read grants nothing.

    Raises ConfigError if a file is not YAML.
    """
    sources = Sources(path, environ, revision, parse_short_sections)
    if any(one.file == 0 for one in sources.problems):
        raise InvalidConfig(sources.files, sources.problems)
    tree, _, _ = expand(sources, environ)
    content = file_content(tree, Faults(tree, set()))
    http = _mapping(content.get("http"))

    def read(key: str, value: object) -> HttpSettings:
        values = FILE.read({"http": {key: value}}, (), [])
        return without_placeholders(values["http"]) if values else HttpSettings(anonymous_read=False)

    # A misspelled key may have been meant to restrict access.
    is_clear = (
        content.get("http", {}) == http
        and http.keys() <= HTTP.keys.keys()
        and content.keys() <= FILE.keys.keys()
    )
    tokens = sorted(_mapping(http.get("tokens")).items())
    anonymous_read = None
    if "anonymous_read" in http:
        anonymous_read = read("anonymous_read", http["anonymous_read"]).anonymous_read
    return AccessRules(
        tokens=tuple(token for name, one in tokens for token in read("tokens", {name: one}).tokens),
        anonymous_read=is_clear and anonymous_read,
        ping_key=read("ping_key", http.get("ping_key", "")).ping_key,
        trusted_proxies=read("trusted_proxies", http.get("trusted_proxies", [])).trusted_proxies,
        user_header=read("user_header", http.get("user_header", "")).user_header,
        groups=read("groups", http.get("groups", {})).groups,
        cors_origins=read("cors_origins", http.get("cors_origins", [])).cors_origins,
        route53=read("route53", http.get("route53", [])).route53,
        pages={
            name: (frozenset(_mapping(page.get("services"))), frozenset(_mapping(page.get("groups"))))
            for name, page in _mapping(content.get("status_pages")).items()
            if isinstance(page, dict)
        },
    )


def read_tokens(text: str, folder: Path, environ: Mapping[str, str]) -> tuple[Token, ...] | None:
    """The valid tokens of a main file, whatever its other errors.

    None if the text has no `http` section, and is too broken or short to show that this was meant.
    """
    text = normalized(text)
    section = "\n".join(filter(_HTTP_SECTION.match, _TOP_LEVEL.split(text)))
    tree, problems = parse(section, 0)
    if problems or not section:  # it may use an alias, or be indented
        tree, problems = parse_short_sections(text, 0)
    keys = tree.entries if isinstance(tree, Table) and not problems else {}
    if "http" not in keys:
        return () if section or keys.keys() & {"cluster", "services", "include"} else None
    expansion, tokens = Expansion(environ, [folder]), list[Token]()
    http = _mapping(as_content(expansion.expand(keys["http"].value, ("http",)), expanded=True))
    for name, entry in _mapping(http.get("tokens")).items():
        values = FILE.read({"http": {"tokens": {name: entry}}}, (), [])
        if values and not any(at[1:3] == ("tokens", name) for at in expansion.failed):
            tokens += values["http"].tokens
    return tuple(tokens)


def token_names(text: str) -> set[str]:
    """The names of all that looks like a token, even behind a syntax error or below a misspelled key."""
    return set(_TOKEN_ENTRY.findall(_COMMENT.sub("", text)))


def load_location(path: Path, environ: Mapping[str, str], peer: str | None) -> Settings:
    """Settings that only locate a peer's data folder. Needs none of its secrets. Raises ConfigError."""
    sources = Sources(path, environ, None, _needed_sections)
    tree, expansion, _ = expand(sources, environ)
    content, faults = file_content(tree, Faults(tree, set())), Faults(tree, set())
    me = own_name(content, peer, faults, is_peer=True)
    values = FILE.read({"storage": content.get("storage", {})}, (), [])
    if values is None or faults.problems or any(at[0] == "storage" for at in expansion.failed):
        return load(path, peer=peer, environ=environ)  # raises, with all errors of the file
    settings = build_settings(values, me, "")
    name = _mapping(content.get("cluster")).get("name", settings.cluster.name)
    return replace(settings, cluster=replace(settings.cluster, name=name))


def _mapping(content: object) -> dict[str, Any]:
    return content if isinstance(content, dict) else {}


def parse_short_sections(text: str, file: int) -> tuple[Tree | None, list[Problem]]:
    """Like `parse`, but `services` and `components` may be empty."""
    short = _without_long_sections(text, file)
    return (short, []) if short else parse(text, file)


def _needed_sections(text: str, file: int) -> tuple[Tree | None, list[Problem]]:
    """Parse only the needed sections. Unknown keys are kept, since one may be a misspelled `cluster`."""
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
