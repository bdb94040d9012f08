"""What a peer finds when it reads its secret files again."""

from __future__ import annotations

from pathlib import Path

import pytest

from watchtower.probes.worker import share_of
from watchtower.revisions import secret_files
from watchtower.revisions.host_file import HostFile

TEXT = "notify:\n  hook: ${file:link/hook}\nservices:\n  web: http://bob:${PASSWORD}@${HOST}/\n"
OLD, NEW = "json://hook.test/old", "json://hook.test/new"


def host(folder: Path, word: str = "hunter2", name: str = "web.test") -> HostFile:
    """A host whose secret is behind a link, as in Kubernetes."""
    (folder / "first").mkdir(parents=True)
    (folder / "first/hook").write_text(OLD)
    (folder / "link").symlink_to("first")
    (path := folder / "w.yaml").write_text(TEXT)
    return HostFile(path=path, peer=None, environ={"PASSWORD": word, "HOST": name})


@pytest.mark.parametrize(
    ("content", "trouble"),
    [(NEW.encode(), ""), (b"", "empty"), (b" \n", "empty"), (b"\xff", "UTF-8"), (None, "cannot be read")],
)
def test_only_a_usable_file_replaces_the_running_value(
    tmp_path: Path, content: bytes | None, trouble: str
) -> None:
    file = host(tmp_path)
    running = file.load(TEXT)
    (tmp_path / "link").unlink()
    (tmp_path / "link").symlink_to(".")
    if content is not None:
        (tmp_path / "hook").write_bytes(content)
    new = file.load(TEXT, running=running)
    assert new.channels["hook"].url.reveal() == (OLD if trouble else NEW)
    for found in (secret_files.report(running, new, "nonce"), secret_files.on_disk(running)):
        assert bool(found.changed) is not bool(trouble)
        assert trouble in "".join(found.unusable.values())
    assert share_of(new, {}, new.probe).insertions == ()


def test_variables_are_compared_only_where_they_are_secret(tmp_path: Path) -> None:
    files = {
        "a": host(tmp_path / "a", "other"),
        "b": host(tmp_path / "b"),
        "c": host(tmp_path / "c", name="c.test"),
    }
    reports = {
        peer: secret_files.report(one.load(None), one.load(TEXT), "nonce") for peer, one in files.items()
    }
    assert list(secret_files.warnings(reports)) == [
        "the secrets of services.web differ between hosts: one value on b and c, another on a"
    ]


def test_a_reload_keeps_an_emptied_password(tmp_path: Path) -> None:
    file = host(tmp_path)
    file.path.write_text(TEXT.replace("${PASSWORD}", "${file:word}"))
    (tmp_path / "word").write_text("hunter2")
    running = file.load(None)
    (tmp_path / "word").write_text("")
    assert file.reload(None, running).services == running.services
