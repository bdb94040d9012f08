"""Dependency maps as people keep them in JavaScript and TypeScript."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from watchtower.audit.map_file import read_map
from watchtower.errors import ConfigError

LITERAL = """{
  queue: { // it's shared }
    dependents: ['mailer', "shop",] as const,
    isSPOF: true, owner: undefined,
    mitigation: `see "https://wiki.test/{a}"`,
  } satisfies Entry<string, number>,
}"""
SAME = {
    "queue": {"dependents": ["mailer", "shop"], "isSPOF": True, "mitigation": 'see "https://wiki.test/{a}"'}
}


@pytest.mark.parametrize(
    "script",
    [
        "MAP",
        "const m = MAP\nfunction f(n) { return {name: n, dependents: [...m[n].dependents]} }",
        "const m = MAP\nif (m.queue.isSPOF === true) found.push({...m.queue, a}); exports.m = m",
        "const options = {}; options.a = 1; export default MAP",
        "const quotes = /[`'/]/, end = a.replace(/\\/*$/, ''), half = (a) / 2; const m = MAP",
        "module.exports = MAP;",
        "export default MAP satisfies DependencyMap",
        "import { a } from './a'\nconst options = { b: a() }\nexport const map = Object.freeze(MAP)",
        "interface E { dependents: string[] }\ntype F = { dependents: 'ALL' | string[] }\nconst m = MAP",
        "const m: Record<string, E> = MAP",
        "const map: { [name: string]: { dependents: string[] } } = MAP as const;",
        "/* const old = {a: {dependents: ['b']}} */ let map = MAP\nfunction f() { return {dependents: []} }",
    ],
)
def test_a_script_gives_the_same_map_as_json(tmp_path: Path, script: str) -> None:
    (tmp_path / "map.ts").write_text(script.replace("MAP", LITERAL), "utf-8-sig", newline="\r\n")
    (tmp_path / "map.json").write_text(json.dumps(SAME))
    assert read_map(tmp_path / "map.ts").parts == read_map(tmp_path / "map.json").parts


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("\nconst m = {a: {dependents: ['b']},\n...others}", "line 3 is not a plain literal"),
        ("const m = {a: {dependents: [`${b}`]}}", "line 1 is not a plain literal"),
        ("const m = {a: {dependents: ['b']\n", "line 1 is not a plain literal"),
        ("const m = {a: {dependents: ['b']},\u200b}", "ZERO WIDTH SPACE"),
        ("const m = {a: {dependents: ['b']}}\nm.c = {dependents: ['d']}", "lines 1 and 2"),
        ("const m = {a: {dependents: ['b']}, a: {dependents: []}}", "`a` is defined twice"),
        *(
            ("const m: Parts = {a: {dependents: ['b']}}\n" + more, "line 2 adds to the map")
            for more in (
                "export default {...m, ...imported}",
                "m.c = {dependents: OTHERS}",
                "m['c d'] = entry('e')",
                "m.a.dependents.push('c')",
                "Object.assign(m, more)",
            )
        ),
        ("export default Object.assign({a: {dependents: ['b']}}, more)", "line 1 adds to the map"),
        ("export * from './other'", "no object literal"),
        ("const m = {a: {dependents: " + "[" * 5_000, "nested too deeply"),
        (" " * 2**21, "larger than 1 MiB"),
    ],
    ids=range(15),
)
def test_a_map_is_never_read_in_part(tmp_path: Path, script: str, reason: str) -> None:
    """Values that only running the file would reveal are rejected, with their line number."""
    (tmp_path / "map.js").write_text(script, "utf-8")
    with pytest.raises(ConfigError, match=reason):
        read_map(tmp_path / "map.js")


def test_a_script_in_another_encoding_is_refused_with_the_cause(tmp_path: Path) -> None:
    (tmp_path / "map.ts").write_text(f"const map = {LITERAL}", "utf-16")
    with pytest.raises(ConfigError, match="save the file as UTF-8"):
        read_map(tmp_path / "map.ts")
