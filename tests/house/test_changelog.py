"""The changelog has a section for each release, and its newest describes this code."""

from __future__ import annotations

import re
from itertools import pairwise

import yaml
from packaging.version import Version
from support.repo.source import ROOT, text_of

from watchtower import __version__
from watchtower.core.commands import COMMAND_VERSION

PARTS = ("Upgrading", "Changed", "Added", "Fixed")
SECTIONS = text_of(ROOT / "CHANGELOG.md").split("\n## ")[1:]
"""Newest first."""
RULES_SINCE = Version("0.2.0")


def version_of(section: str) -> Version:
    return Version(section.split(maxsplit=1)[0].removesuffix(","))


def command_version_of(section: str) -> int:
    stated = re.search(r"The command version is (\d+)", section)
    assert stated, f"{version_of(section)} needs the sentence: The command version is N."
    return int(stated[1])


def test_the_top_section_has_the_versions_of_the_package() -> None:
    assert SECTIONS[0].splitlines()[0] == __version__
    assert command_version_of(SECTIONS[0]) == COMMAND_VERSION


def test_the_chart_has_the_version_of_the_package() -> None:
    chart = yaml.safe_load(text_of(ROOT / "deploy" / "helm" / "watchtower" / "Chart.yaml"))
    assert chart["version"] == __version__


def test_a_release_raises_the_number_and_the_command_version_at_most_once() -> None:
    for newer, older in pairwise(SECTIONS):
        if version_of(newer) >= RULES_SINCE:
            assert version_of(newer) > version_of(older)
            assert command_version_of(newer) - command_version_of(older) in (0, 1)


def test_upgrade_steps_and_changes_come_first() -> None:
    for section in SECTIONS[:-1]:
        headings = re.findall(r"^### (.+)$", section, re.MULTILINE)
        assert headings[0] == "Upgrading"
        assert headings == [part for part in PARTS if part in headings]
