"""Deep nesting is refused at once, whichever YAML parser has to read the text."""

from __future__ import annotations

import pytest
from support.cpu import cpu_at_most

from watchtower.config.document import parse
from watchtower.importers import foreign_yaml
from watchtower.importers.result import CannotImport

DEPTH = 20_000
SHAPES = {
    "lists": "[" * DEPTH + "]" * DEPTH,
    "unclosed": "[" * DEPTH,
    "mappings": "{a: " * DEPTH + "1" + "}" * DEPTH,
    "keys": "{" * DEPTH + "}" * DEPTH,
    "lines": "[\n   " * DEPTH + "]" * DEPTH,
    "dashes": "\n    " + "- " * DEPTH + "a",
    "question marks": "\n    " + "? " * DEPTH + "a",
}
STARTS = {"libyaml": "", "ruamel": "# \x85\n", "ruamel after an error": "x:\t[a:b, ?c]\n"}


@pytest.mark.parametrize("start", STARTS)
@pytest.mark.parametrize("shape", SHAPES)
def test_the_configuration_and_imported_files(shape, start):
    text = f"{STARTS[start]}services:\n  deep: {SHAPES[shape]}\n"
    with cpu_at_most(1):
        _, problems = parse(text)
    assert any("nested too deeply" in one.what for one in problems)
    cause = "the key in line . is not text" if shape == "question marks" else "nested too deeply"
    with cpu_at_most(1), pytest.raises(CannotImport, match=cause):
        foreign_yaml.parse(text, "file")


def test_ruamel_reads_the_depth_of_real_manifests():
    [document] = foreign_yaml.parse("# \x85\n" + "{a: " * 90 + "1" + "}" * 90, "file")
    assert str(document).count("a") == 90
