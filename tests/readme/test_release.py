"""The files of a release. The image needs a registry, so only `python -m tests.release` itself tries it."""

from __future__ import annotations

import shutil
import sys
import tarfile
from pathlib import Path

import pytest
from support.downloads import offline_pip

from tests.release import ROOT, build_packages, run

PYTHON = Path(sys.executable)

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """A copy of the working tree."""
    left_out = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "tests")
    return shutil.copytree(ROOT, tmp_path / "source", ignore=left_out)


def test_two_builds_are_the_same_and_hold_no_secret(source: Path, tmp_path: Path) -> None:
    """The secret that the manual has users create in deploy/ stays out of the sdist."""
    (source / "deploy" / "watchtower.secret").write_text("secret")
    wheel, sdist = build_packages(PYTHON, source, tmp_path / "dist")
    assert wheel.name.endswith("-py3-none-any.whl")
    with tarfile.open(sdist) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert {"LICENSE", "README.md", "requirements.txt", "deploy/Dockerfile"} <= names
    assert "deploy/watchtower.secret" not in names


def test_builds_that_differ_end_the_release(source: Path, tmp_path: Path) -> None:
    """An sdist that lacks a file of the package gives another wheel."""
    project = source / "pyproject.toml"
    project.write_text(project.read_text().replace('"watchtower.secret"', '"py.typed"'))
    with pytest.raises(SystemExit, match="two builds differ"):
        build_packages(PYTHON, source, tmp_path / "dist")


@pytest.mark.full
def test_wheel_and_sdist_run_the_tour(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in offline_pip().items():
        monkeypatch.setenv(name, value)
    said = run(PYTHON, "-m", "tests.release", "--no-image", "--output", tmp_path / "dist")
    assert said.count("tour: 7 of 7 steps as expected") == 2
    run("sha256sum", "--check", "SHA256SUMS", cwd=tmp_path / "dist")
