"""Finding a peer's data folder from any working directory, with real folders and real storage."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.core.builders import settings as some_settings

from watchtower.cluster.storage.folder import Storage, located, open_folder
from watchtower.core.settings import Settings


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working directory, with nothing in it."""
    folder = tmp_path / "here"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


@pytest.fixture
def config(tmp_path: Path) -> Path:
    """A configuration file in a folder of its own."""
    file = tmp_path / "conf" / "watchtower.yaml"
    file.parent.mkdir()
    file.touch()
    return file


def has_run(folder: Path, settings: Settings) -> None:
    """The peer of `settings` has a journal in `folder`, below its name."""
    opened = open_folder(str(folder), settings.me)
    Storage(
        opened.disk,
        cluster=settings.cluster.name,
        peer=settings.me,
        alone=True,
        new_id=lambda: "disk",
    )
    opened.close()


def found(config: Path, settings: Settings | None = None) -> Path:
    """The folder that a peer would use."""
    return Path(located(settings or some_settings(), config).storage_path)


def test_a_new_journal_begins_beside_the_file(here: Path, config: Path) -> None:
    """Wherever the peer is started, the next start finds it again."""
    assert found(config) == config.parent / "data"
    has_run(config.parent / "data", some_settings())
    assert found(config) == config.parent / "data"
    assert list(here.iterdir()) == [], "looking makes nothing"


def test_a_new_journal_begins_in_the_working_directory_where_the_file_cannot_have_one(
    here: Path, config: Path
) -> None:
    """A configuration from a pipe has no folder, and the folder of a file may not allow a new one."""
    pipe = config.with_name("pipe")
    os.mkfifo(pipe)
    assert found(pipe) == here / "data"
    config.with_name("data").write_text("a file, no folder")
    assert found(config) == here / "data"


def test_the_journal_of_an_earlier_release_is_found_where_it_was_started(here: Path, config: Path) -> None:
    """It is in the working directory."""
    has_run(here / "data", some_settings())
    assert found(config) == here / "data"


def test_two_journals_are_both_named(here: Path, config: Path) -> None:
    """The one in the working directory is used, with a warning about the other."""
    for folder in (here, config.parent):
        has_run(folder / "data", some_settings())
    settings = located(some_settings(), config)
    assert settings.storage_path == str(here / "data")
    assert str(here / "data" / "a") in settings.storage_warning
    assert str(config.parent / "data" / "a") in settings.storage_warning


@pytest.mark.parametrize("whose", ["other peer", "other cluster", "nobody"])
def test_a_journal_of_somebody_else_is_not_taken(here: Path, config: Path, whose: str) -> None:
    """The folder belongs to another peer or another cluster, or is empty."""
    mine = some_settings()
    if whose == "other peer":
        has_run(here / "data", replace(mine, me="b"))
    elif whose == "other cluster":
        has_run(here / "data", replace(mine, cluster=replace(mine.cluster, name="another")))
    else:
        (here / "data" / "a").mkdir(parents=True)
    settings = located(mine, config)
    assert (settings.storage_path, settings.storage_warning) == (str(config.parent / "data"), "")


def test_two_paths_to_one_folder_count_as_one(here: Path, config: Path) -> None:
    """A symlink leads from the working directory to the data beside the file."""
    has_run(config.parent / "data", some_settings())
    (here / "data").symlink_to(config.parent / "data")
    assert located(some_settings(), config).storage_warning == ""


def test_a_damaged_journal_is_still_this_peers(here: Path, config: Path) -> None:
    """The damage is reported when it is opened, and the peer does not start afresh elsewhere."""
    has_run(here / "data", some_settings())
    (here / "data" / "a" / "identity.json").write_text("?")
    assert found(config) == here / "data"


def test_an_absolute_path_is_used_as_given(here: Path, config: Path, tmp_path: Path) -> None:
    has_run(here / "data", some_settings())
    settings = located(replace(some_settings(), storage_path=str(tmp_path / "x")), config)
    assert (settings.storage_path, settings.storage_warning) == (str(tmp_path / "x"), "")


def test_a_deleted_working_directory_holds_nothing(here: Path, config: Path) -> None:
    """The peer that runs there may still reload its file."""
    here.rmdir()
    assert found(config) == config.parent / "data"


def test_the_home_folder(here: Path, config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`~` is expanded. The first release created a folder named `~`, whose data is still used."""
    home = here.parent / "home"
    home.mkdir()
    monkeypatch.setenv("HOME", str(home))
    mine = replace(some_settings(), storage_path="~/data")
    assert found(config, mine) == home / "data"
    has_run(here / "~" / "data", mine)
    assert found(config, mine) == here / "~" / "data"
