"""The changelog has a section for each release, and its newest describes this code."""

from __future__ import annotations

import re
from datetime import date
from itertools import pairwise

import yaml
from compat.release import RELEASES
from packaging.version import Version
from support.repo.source import ROOT, text_of

from watchtower import __version__
from watchtower.core import upgrade
from watchtower.core.commands import COMMAND_VERSION

PARTS = ("Upgrading", "Changed", "Added", "Fixed")
SECTIONS = text_of(ROOT / "CHANGELOG.md").split("\n## ")[1:]
"""Newest first."""
RULES_SINCE = Version("0.2.0")
HEADING = re.compile(
    r"(?P<version>\S+) \((?:not yet released|"
    r"(?P<date>\d{4}-\d\d-\d\d)(?:, commit (?P<commit>[0-9a-f]{8}))?)\)"
)
EARLY_RECORDING = "7b61475"
"""A commit of 0.11.0 before its last."""


def heading_of(section: str) -> re.Match[str]:
    line = section.partition("\n")[0]
    heading = HEADING.fullmatch(line)
    assert heading, f"write the heading `{line}` like: 0.18.0 (2027-01-07, commit e4038b83)"
    return heading


def version_of(section: str) -> Version:
    return Version(heading_of(section)["version"])


def command_version_of(section: str) -> int:
    stated = re.search(r"The command version is (\d+)", section)
    assert stated, f"{version_of(section)} needs the sentence: The command version is N."
    return int(stated[1])


def test_the_top_section_has_the_versions_of_the_package() -> None:
    assert heading_of(SECTIONS[0])["version"] == __version__
    assert command_version_of(SECTIONS[0]) == COMMAND_VERSION


def test_a_peer_works_beside_the_release_before_it() -> None:
    previous = str(version_of(SECTIONS[1])), command_version_of(SECTIONS[1])
    assert previous == (upgrade.PREVIOUS_RELEASE, upgrade.PREVIOUS_COMMAND_VERSION)


def test_the_chart_has_the_version_of_the_package() -> None:
    chart = yaml.safe_load(text_of(ROOT / "deploy" / "helm" / "watchtower" / "Chart.yaml"))
    assert chart["version"] == __version__


def test_a_release_raises_the_number_and_the_command_version_at_most_once() -> None:
    for newer, older in pairwise(SECTIONS):
        if version_of(newer) >= RULES_SINCE:
            assert version_of(newer) > version_of(older)
            assert command_version_of(newer) - command_version_of(older) in (0, 1)


def test_releases_are_dated_newest_first() -> None:
    """Only the newest section may lack its date."""
    released = SECTIONS if heading_of(SECTIONS[0])["date"] else SECTIONS[1:]
    dates = [date.fromisoformat(heading_of(section)["date"]) for section in released]
    assert dates == sorted(dates, reverse=True)


def test_all_releases_but_the_newest_name_their_commit() -> None:
    """A commit cannot contain its own hash, so the newest section gets it later."""
    for section in SECTIONS[1:]:
        assert heading_of(section)["commit"], f"add the commit to the heading of {version_of(section)}"


def test_each_recorded_release_has_a_section() -> None:
    commits = {heading_of(section)["commit"] for section in SECTIONS}
    assert RELEASES
    for release in RELEASES:
        if release.name != EARLY_RECORDING:
            commit = release.about["commit"][:8]
            assert commit in commits, f"add the commit {commit} to the heading of its release"


def test_upgrade_steps_and_changes_come_first() -> None:
    for section in SECTIONS[:-1]:
        headings = re.findall(r"^### (.+)$", section, re.MULTILINE)
        assert headings[0] == "Upgrading"
        assert headings == [part for part in PARTS if part in headings]


def test_the_manual_names_the_release_that_can_be_upgraded_peer_by_peer() -> None:
    for page in ("restarts.md", "containers.md", "kubernetes.md"):
        text = text_of(ROOT / "docs" / "operations" / page)
        named = re.findall(r"(?:From|previous release,|releases before|votes of)\s(\d+\.\d+\.\d+)", text)
        assert set(named) == {upgrade.PREVIOUS_RELEASE}, page
