"""What a peer starts with, given its local file and the texts in its data folder."""

from __future__ import annotations

from pathlib import Path

import pytest

from watchtower.cluster.storage.revisions import Current, TextStore
from watchtower.errors import ConfigError
from watchtower.revisions.host_file import HostFile

LOCAL = "services: {old: 'http://127.0.0.1/${OLD}'}\n"
REVISION = "services: {new: 'http://127.0.0.1/${NEW}'}\n"


def host(folder: Path, *variables: str) -> HostFile:
    """A host that has these variables."""
    return HostFile(path=folder / "watchtower.yaml", peer="a", environ=dict.fromkeys(variables, "x"))


@pytest.fixture
def store(tmp_path: Path) -> TextStore:
    """The texts of a peer that ran revision 7."""
    (tmp_path / "watchtower.yaml").write_text(f"{LOCAL}storage: {{path: {tmp_path}}}\n")
    (tmp_path / "a").mkdir()
    made = TextStore(host(tmp_path, "OLD").load(None))
    made.set_current(Current(number=7, text_hash=made.keep(REVISION.encode())))
    return made


@pytest.mark.usefixtures("store")
@pytest.mark.parametrize(("variables", "service"), [("OLD NEW", "new"), ("NEW", "new"), ("OLD", "old")])
def test_it_starts_on_the_revision_if_it_can(tmp_path: Path, variables: str, service: str) -> None:
    """An error in the replaced part of the local file does not matter."""
    start = host(tmp_path, *variables.split()).start()
    assert [one.name for one in start.settings.watched] == [service]
    assert ("cannot run revision 7" in start.trouble and "NEW" in start.trouble) is (service == "old")


@pytest.mark.usefixtures("store")
def test_it_names_both_errors_if_it_can_run_neither(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The local file's error is raised, the revision's is logged."""
    with pytest.raises(ConfigError, match="OLD"):
        host(tmp_path).start()
    assert "NEW" in caplog.text


def test_a_changed_text_is_not_run(tmp_path: Path, store: TextStore) -> None:
    """Its content no longer has its hash."""
    next(store.path.glob("*.yaml")).write_text(REVISION.replace("new", "other"))
    start = host(tmp_path, "OLD", "NEW").start()
    assert start.text is None
    assert "missing or damaged" in start.trouble


def test_pruning_keeps_the_named_texts_and_a_draft(store: TextStore) -> None:
    """Only files that are named by a hash are removed."""
    kept = store.keep(b"kept")
    store.keep_draft(b"draft")
    store.prune({kept})
    assert {file.name for file in store.path.iterdir()} == {f"{kept}.yaml", "restored.yaml", "current.json"}


@pytest.mark.usefixtures("store")
def test_the_text_as_loaded_lacks_later_edits(tmp_path: Path) -> None:
    """The first `apply` is compared with what runs, not with the edited file."""
    file = host(tmp_path, "OLD")
    settings, text = file.load(None), file.text()
    file.path.write_text(REVISION)
    assert (file.text_as_loaded(settings), file.text()) == (text, REVISION)


@pytest.mark.parametrize(("number", "saved"), [(0, [REVISION]), (6, [REVISION]), (8, [])])
def test_a_text_that_the_ledger_has_lost_is_saved(
    store: TextStore, caplog: pytest.LogCaptureFixture, number: int, saved: list[str]
) -> None:
    """After the rescue of a single peer from a damaged journal there is no other copy."""
    store.set_current(Current(number=number))
    store.prune(())
    assert [file.read_text() for file in store.path.glob("*.yaml")] == saved
    assert ("lost-7.yaml" in caplog.text) is bool(saved)
