"""The links, paths and tests that the documents name exist, and every page can be found.

tests/readme/ runs the commands that they show.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from simulation.outcome import CHECKERS, RULES
from support.repo.source import ROOT, refuse, text_files, text_of, where

LINK = re.compile(r"(?<!!)\[[^\]\n]*\]\((?P<goal>[^)\s]+)\)|!\[[^\]\n]*\]\((?P<image>[^)\s]+)\)")
FENCE = re.compile(r"^(?P<mark>```+|~~~+).*?^(?P=mark)\s*$", re.MULTILINE | re.DOTALL)
HEADING = re.compile(r"^#{1,6}\s+(?P<title>.+?)\s*#*$", re.MULTILINE)
NAMED_PATH = re.compile(r"`(?P<path>(?:watchtower|tests|docs|deploy|\.ci)/[\w./@-]*)`")
DEFINITION = re.compile(r"`(?P<file>(?:watchtower|tests)/[\w./-]+\.py)::(?P<name>\w+)`")
CHECKER = re.compile(r"`sim: (?P<name>\w+)`")
GUARANTEE = re.compile(r"^(?P<number>\d+)\. (?P<text>.*\n(?: +.*\n)*)", re.MULTILINE)


def documents() -> list[Path]:
    """Every Markdown file of the project."""
    return [path for path in text_files() if path.suffix == ".md"]


def prose_of(path: Path) -> str:
    """A document without its fenced code, line numbers kept."""
    return FENCE.sub(lambda fence: "\n" * fence.group().count("\n"), text_of(path))


def anchors(path: Path) -> set[str]:
    """The anchors that headings of a document make, as code hosts build them."""
    titles = (match["title"] for match in HEADING.finditer(prose_of(path)))
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def test_links_lead_somewhere() -> None:
    """Every relative link of a document names a file that exists, and an anchor that is in it."""
    refuse((offender for path in documents() for offender in dead_links(path)), "dead links")


def dead_links(path: Path) -> Iterator[str]:
    """Relative links of one document that lead nowhere."""
    for match in LINK.finditer(prose_of(path)):
        goal = match["goal"] or match["image"]
        if re.match(r"[a-z]+:", goal):
            continue
        file_part, _, anchor = goal.partition("#")
        target = (path.parent / file_part).resolve() if file_part else path
        missing_anchor = (
            anchor and target.suffix == ".md" and target.exists() and anchor not in anchors(target)
        )
        if not target.exists() or missing_anchor:
            yield f"{where(path)}: {goal}"


def test_paths_in_documents_exist() -> None:
    """Every path of this repository that a document names in code type exists."""
    refuse(
        (
            f"{where(path)}: {match['path']}"
            for path in documents()
            for match in NAMED_PATH.finditer(prose_of(path))
            if not (ROOT / match["path"]).exists()
        ),
        "paths that do not exist",
    )


def test_names_in_documents_exist() -> None:
    """Every function, class, test and simulation checker that a document names exists."""
    refuse((missing for path in documents() for missing in missing_names(path)), "names that do not exist")


def missing_names(path: Path) -> Iterator[str]:
    """The `file.py::name` and `sim: name` references of one document that lead nowhere."""
    prose = prose_of(path)
    for match in DEFINITION.finditer(prose):
        file = ROOT / match["file"]
        if not file.exists() or not re.search(rf"(def|class) {match['name']}\b", text_of(file)):
            yield f"{where(path)}: {match['file']}::{match['name']}"
    for match in CHECKER.finditer(prose):
        if match["name"] not in CHECKERS | RULES:
            yield f"{where(path)}: sim: {match['name']}"


def test_every_page_is_listed() -> None:
    index = ROOT / "docs" / "README.md"
    listed = {index} | {(index.parent / match["goal"]).resolve() for match in LINK.finditer(prose_of(index))}
    refuse(map(where, set((ROOT / "docs").rglob("*.md")) - listed), "pages that the index does not list")


def test_guarantees_are_numbered_in_order_and_name_tests() -> None:
    """Renderers renumber lists, so a gap would make references to a guarantee wrong."""
    stated = list(GUARANTEE.finditer(text_of(ROOT / "docs" / "guarantees.md")))
    tested = list(GUARANTEE.finditer(text_of(ROOT / "tests" / "guarantees.md")))
    assert stated
    numbers = list(range(1, len(stated) + 1))
    assert [int(match["number"]) for match in stated] == numbers
    assert [int(match["number"]) for match in tested] == numbers
    refuse(
        (match["number"] for match in tested if not _names_a_test_of_every_run(match["text"])),
        "guarantees without a test that .ci/run runs",
    )


def _names_a_test_of_every_run(text: str) -> bool:
    for match in DEFINITION.finditer(text):
        only_long = rf"@pytest\.mark\.(full|timing)\n(@.*\n)*def {match['name']}\b"
        if re.search(only_long, text_of(ROOT / match["file"])):
            text = text.replace(match[0], "")
    return re.search(r"`(tests/|sim: )", text) is not None


def test_ci_runs_the_command_of_the_readme() -> None:
    """The README's test command is the one that .ci/run calls, so what users run is what is checked."""
    script = (ROOT / ".ci" / "run").read_text(encoding="utf-8").splitlines()
    assert "tests/run || status=1" in script
    assert "tests/run" in (ROOT / "README.md").read_text(encoding="utf-8").splitlines()
