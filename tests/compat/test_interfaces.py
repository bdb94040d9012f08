"""What users have written against any release goes on working: scripts, files, dashboards, programs.

These tests start no peer; test_answers.py asks a running one.
"""

from __future__ import annotations

import re

import pytest
from compat.command_line import command_line
from compat.configuration import configuration
from compat.promised import INTENDED, INTENDED_LINES, about, is_recorded, keep, offered, sent_without_majority
from compat.python_names import PREFIX, listed, python_names
from compat.release import ROOT
from compat.routes import declared_metrics, routes

IMPORT = re.compile(r"^ *from (watchtower[\w.]*) import (.+)$", re.MULTILINE)
QUOTE = re.compile(r"^  > (.+)$", re.MULTILINE)


def test_the_command_line() -> None:
    """Every command, option and variable is there, takes what it took, and has the same default."""
    keep(about("commands", offered()), command_line())


@pytest.mark.timeout(300)
def test_the_configuration() -> None:
    """Every key takes the values it took, for the same services, and means the same when it is left out."""
    keys = about("keys", offered())
    keep(keys, configuration(keys))


def test_the_routes() -> None:
    """Every route is there, with its scope and parameters, and the fields of its body and answer."""
    keep(about("routes", offered()), routes())


def test_the_metrics() -> None:
    """Every metric is declared, with its type and labels."""
    keep(about("metrics", offered()), declared_metrics())


def test_the_python_names() -> None:
    """Every function and class that a release made public is still listed, and can be called as before."""
    names, public = about("python", offered()), listed(ROOT)
    keep(names, python_names({name: words for name, words in names.items() if name in public}))


def test_every_listed_python_name_exists() -> None:
    public = listed(ROOT)
    assert python_names(public).keys() == public.keys()


def test_the_examples_of_the_manual_import_only_public_names() -> None:
    manual = "\n".join(path.read_text() for path in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")))
    imports = IMPORT.findall(manual)
    assert imports
    imported = {f"{PREFIX}{module}:{name}" for module, names in imports for name in names.split(", ")}
    assert imported <= listed(ROOT).keys()


def test_intended_changes_are_documented() -> None:
    """Each entry quotes the changelog, and names a line of a record if there is one."""
    changelog = " ".join((ROOT / "CHANGELOG.md").read_text().split())
    for quote in QUOTE.findall(INTENDED.read_text()):
        assert quote in changelog, f"{INTENDED.name}: CHANGELOG.md does not say: {quote}"
    record = offered() | sent_without_majority()
    for line in INTENDED_LINES:
        assert is_recorded(line, record), f"{INTENDED.name}: no record has this line: {line}"
