"""What `config pull` writes and refuses, with the peer's comparison but without HTTP."""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
from collections.abc import AsyncGenerator
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import msgspec
import pytest

from watchtower import installed
from watchtower.cli import revisions_pull
from watchtower.cli.files import NewFile
from watchtower.config.document import parse
from watchtower.config.loader import load
from watchtower.errors import ConfigError
from watchtower.revisions.changes import is_same
from watchtower.revisions.comparison import compare
from watchtower.revisions.flatten import flatten, read_files, with_running_secrets

FIRST = """\
# Ours
http:
  listen: 127.0.0.1:9001  # local
notify:
  hook: json://hook.test/hunter2
  # The spare one
  spare: ${SPARE}
services:
  db: tcp://db.test:1  # primary
"""
WEB, BLOG = "  web: tcp://web.test:1\n", "  blog: tcp://blog.test:1\n"
LOGIN = "  intranet: http://bob:hunter3@intranet.test/\n"


class Host:
    """A folder with the file. `stored` is the text in its data folder."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.file, self.stored = folder, folder / "watchtower.yaml", ""
        self.file.write_text(FIRST)

    def pull(self, *history: str, discard_edits: bool = False) -> list[Path]:
        """Pull the last text of `history`."""
        return revisions_pull.update(*self._compared(history), discard_edits=discard_edits, dry_run=False)

    def copies(self, *history: str):
        """What `--output` writes."""
        return revisions_pull.copies(*self._compared(history), discard_edits=False)

    def _compared(self, history):
        async def earlier() -> AsyncGenerator[str]:
            for text in reversed(history):
                yield text

        found = asyncio.run(compare(flatten(self.file, {}), history[-1], earlier(), local=FIRST, parse=parse))
        assert b"hunter" not in msgspec.json.encode(found)
        return read_files(self.file, {}), found

    def contents(self) -> dict[Path, bytes | bool]:
        """Everything in the folder."""
        return {one: one.is_file() and one.read_bytes() for one in self.folder.rglob("*")}


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    """A host with the first text."""
    made = Host(tmp_path)
    monkeypatch.setattr(revisions_pull, "stored_text", lambda *_: made.stored)
    return made


@pytest.mark.parametrize(
    "new",
    [
        FIRST + WEB,
        FIRST + "  # From the browser\n" + WEB,
        FIRST.replace("services:\n", "services:\n" + WEB),
        FIRST.replace("notify:\n", "notify:\n  first: '${FIRST}'\n"),
        FIRST.replace("hook: ", "renamed: "),
        FIRST.replace("json://hook.test/hunter2", "{url: json://hook.test/hunter2, fallback: spare}"),
        FIRST + "prometheus: null\n",
        FIRST + "status_pages:\n  public:\n    services:\n      db: Database\n",
    ],
)
def test_a_file_that_is_behind_gets_the_changes_and_keeps_its_local_keys(host: Host, new: str) -> None:
    applied = new.replace("9001", "9002") + "storage: {path: /elsewhere}\n"
    assert host.pull(FIRST, applied) == [host.file]
    assert host.file.read_text() == new
    assert is_same(new, applied)
    assert host.pull(FIRST, applied) == []


def test_link_mode_owner_line_ends_and_own_comments_stay(host: Host) -> None:
    def encoded(text: str) -> bytes:
        return f"\ufeff# Mine\n{text}".replace("\n", "\r\n").encode()

    target = host.file.rename(host.folder / "real.yaml")
    host.file.symlink_to(target.name)
    target.write_bytes(encoded(FIRST))
    target.chmod(0o440)
    os.chown(target, os.getuid() or 1234, -1)
    host.pull(FIRST, FIRST + WEB)
    assert (host.file.is_symlink(), target.read_bytes()) == (True, encoded(FIRST + WEB))
    assert (target.stat().st_mode & 0o777, target.stat().st_uid) == (0o440, os.getuid() or 1234)


@pytest.mark.parametrize(
    ("local", "named"),
    [
        (FIRST + "  mine: tcp://mine.test:1\n", "services.mine"),
        (FIRST.replace("hunter2", "hunter4"), "notify.hook.url"),
        (FIRST + BLOG, "services.web"),
        (FIRST + WEB.replace(":1", ":2"), "services.web.url"),
        (FIRST.replace("  spare: ${SPARE}\n", "").replace("notify:", "notify:\n  spare: ${SPARE}"), "notify"),
    ],
)
def test_an_edit_is_lost_only_on_request(host: Host, local: str, named: str) -> None:
    host.file.write_text(local)
    history, before = (FIRST, FIRST + WEB, FIRST + WEB + BLOG), host.contents()
    with pytest.raises(ConfigError, match=f"not in force: {named}.\n"):
        host.pull(*history)
    assert host.contents() == before
    host.stored = history[-1]
    host.pull(*history, discard_edits=True)
    assert is_same(flatten(host.file, {}), history[-1])


def test_away_from_the_peers_a_new_secret_must_be_written_into_the_file(host: Host) -> None:
    history, before = (FIRST, FIRST + WEB, FIRST + WEB + LOGIN), host.contents()
    with pytest.raises(ConfigError, match=r"secrets of services\.intranet"):
        host.pull(*history)
    assert host.contents() == before
    host.file.write_text(FIRST + LOGIN)
    host.pull(*history)
    assert host.file.read_text() == history[-1]


def test_an_old_password_is_not_taken_for_the_new_one(host: Host) -> None:
    with pytest.raises(ConfigError, match=r"secrets of notify\.hook"):
        host.pull(FIRST, FIRST.replace("hunter2", "hunter3"))


@pytest.mark.parametrize(
    "entry",
    [
        LOGIN,
        "  pg: postgres://hunter:${PASSWORD}@db.test/shop\n",
        '  api: {url: "http://api.test/", method: POST, body: "hunter\\n", headers: {X-Key: hunter}}\n',
    ],
)
def test_on_a_host_a_new_secret_goes_into_a_private_file(host: Host, entry: str) -> None:
    host.stored = FIRST + entry
    *secrets, _ = host.pull(FIRST, host.stored)
    assert host.file.read_text().count("hunter") == 1
    assert {one.stat().st_mode & 0o777 for one in secrets} == {0o600}
    assert is_same(flatten(host.file, {}), host.stored)
    environ = {"SPARE": "json://spare.test/", "PASSWORD": "a:b@c"}
    own, revised = (load(host.file, peer=None, environ=environ, revision=one) for one in (None, host.stored))
    targets = [
        msgspec.structs.asdict(one.services[entry.split(":", maxsplit=1)[0].strip()].target)
        for one in (own, revised)
    ]
    assert targets[0] | {"hidden": ()} == targets[1] | {"hidden": ()}
    assert host.pull(FIRST, host.stored) == []


def test_included_files_keep_their_entries(host: Host) -> None:
    host.file.write_text(main := FIRST + "include: teams/*.yaml\n")
    (teams := host.folder / "teams").mkdir()
    (teams / "a.yaml").write_text("services:\n" + BLOG)
    (teams / "b.yaml").write_text(own := "services:\n  # Ours\n  api: ${file:api}\n" + WEB)
    old = flatten(host.file, {})
    host.stored = old.replace(BLOG, "").replace("web.test", "www.test") + LOGIN
    host.pull(old, host.stored)
    assert (host.file.read_text(), (teams / "a.yaml").read_text()) == (main, "")
    added = "  intranet: '${file:../secrets/pulled/services.intranet}'\n"
    assert (teams / "b.yaml").read_text() == own.replace("web.test", "www.test") + added
    assert is_same(flatten(host.file, {}), host.stored)


@pytest.mark.parametrize("as_tar", [False, True])
def test_the_copies_are_complete_and_the_files_stay(host, tmp_path_factory, monkeypatch, as_tar):
    host.file.write_text(FIRST + "include: [teams/a.yaml, teams/b.yaml]\n")
    (teams := host.folder / "teams").mkdir()
    (teams / "a.yaml").write_text("services:\n" + BLOG)
    (teams / "b.yaml").write_text("services:\n" + WEB)
    first = flatten(host.file, {})
    host.stored = second = first + LOGIN
    host.pull(first, second)
    (host.folder / "secrets/pulled/unused").write_text("hunter9")
    host.stored = second + LOGIN.replace("intranet", "wiki")

    before, output = host.contents(), tmp_path_factory.mktemp("output")
    copies = host.copies(first, second, host.stored)
    if as_tar:
        subprocess.run(["tar", "x"], input=revisions_pull.as_tar(copies), cwd=output, check=True)
    else:
        os.chown(output, os.getuid() or 1234, -1)
        monkeypatch.chdir(output)  # that user cannot reach it from above
        revisions_pull.write_copies(copies, Path())
        assert {one.stat().st_uid for one in output.rglob("*")} == {output.stat().st_uid}
    assert host.contents() == before
    assert is_same(flatten(output / host.file.name, {}), host.stored)
    modes = {one.name: one.stat().st_mode & 0o777 for one in (output / "secrets/pulled").iterdir()}
    assert modes == {"services.intranet": 0o600, "services.wiki": 0o600}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_gives_no_secret_to_a_planted_folder_and_follows_no_link(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SUDO_UID", raising=False)
    tmp_path.chmod(0o1777)
    (closed := tmp_path / "etc").mkdir(0o755)
    (output := Path("pulled")).mkdir()
    os.chown(output, 1234, 1234)
    files = [NewFile(Path("secrets/hook"), b"hunter2", 0o600)]
    with pytest.raises(ConfigError, match="belongs to another user"):
        revisions_pull.write_copies(files, output / "below")
    monkeypatch.setenv("SUDO_UID", "1234")
    (output / "secrets").symlink_to("../etc")
    with pytest.raises(PermissionError):
        revisions_pull.write_copies(files, output)
    assert (os.geteuid(), list(closed.iterdir())) == (0, [])


def test_a_changed_include_outside_the_folder_is_not_left_out_in_silence(host, tmp_path_factory):
    (other := tmp_path_factory.mktemp("other") / "more.yaml").write_text("services:\n" + BLOG)
    host.file.write_text(FIRST + f"include: {other}\n")
    old = flatten(host.file, {})
    assert [str(one.path) for one in host.copies(old, old.replace("db.test", "pg.test"))] == [host.file.name]
    with pytest.raises(ConfigError, match=r"more\.yaml would change"):
        host.copies(old, old.replace("blog.test", "news.test"))


@pytest.mark.parametrize(
    ("has_data", "user", "is_installed", "advice"),
    [
        (True, 0, True, "The data folder on this host lacks"),
        (False, 1000, True, "add sudo"),
        (False, 0, True, "ssh HOST"),
        (False, 1000, False, "ssh HOST"),
    ],
)
def test_the_advice_for_a_lacking_secret_is_not_what_has_just_failed(
    host, monkeypatch, *, has_data, user, is_installed, advice
):
    monkeypatch.setattr(revisions_pull, "has_readable_data", lambda _: has_data)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(installed, "DATA", host.folder if is_installed else host.folder / "none")
    with pytest.raises(ConfigError, match=advice):
        host.pull(FIRST, FIRST + LOGIN)


def test_an_emptied_file_gets_the_local_keys_of_the_peer(host: Host) -> None:
    host.file.write_text("")
    host.stored = FIRST.replace("9001", "9002")
    host.pull(FIRST, host.stored)
    assert "9001" in host.file.read_text()
    assert is_same(flatten(host.file, {}), FIRST)


@pytest.mark.parametrize(("call", "code"), [("fsync", errno.ENOSPC), ("replace", errno.EBUSY)])
def test_a_full_disk_or_a_mounted_file_leaves_everything_as_it_was(
    host: Host, monkeypatch: pytest.MonkeyPatch, call: str, code: int
) -> None:
    failure = OSError(code, os.strerror(code))
    monkeypatch.setattr(os, call, Mock(wraps=getattr(os, call), side_effect=[DEFAULT, failure]))
    host.stored, before = FIRST + LOGIN, host.contents()
    with pytest.raises(OSError, match=r"watchtower\.yaml") as raised:
        host.pull(FIRST, host.stored)
    assert ("--output" in str(raised.value)) == (code == errno.EBUSY)
    assert host.contents() == before


def test_an_include_that_cannot_be_replaced_undoes_the_pull(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.file.write_text(FIRST + "include: more.yaml\n")
    (host.folder / "more.yaml").write_text("services:\n" + BLOG)
    old, before = flatten(host.file, {}), host.contents()
    host.stored = old.replace("db.test", "pg.test") + LOGIN
    outcomes = [DEFAULT, DEFAULT, OSError(errno.EBUSY, "busy"), DEFAULT]
    monkeypatch.setattr(os, "replace", Mock(wraps=os.replace, side_effect=outcomes))
    with pytest.raises(OSError, match=r"more\.yaml"):
        host.pull(old, host.stored)
    assert host.contents() == before


@pytest.mark.parametrize(
    ("name", "is_sent"),
    [("secrets/pulled/word", True), ("other/secrets/pulled/word", False), ("secrets/pulled/link", False)],
)
def test_apply_sends_only_the_files_in_its_own_pulled_folder(host: Host, name: str, *, is_sent: bool) -> None:
    for folder in (host.folder / "secrets/pulled", host.folder / "other/secrets/pulled"):
        folder.mkdir(parents=True)
        (folder / "word").write_text("a/b")
        (folder / "link").symlink_to(host.folder / "other/secrets/pulled/word")
    host.file.write_text(text := FIRST + LOGIN.replace("hunter3", f"${{file:{name}}}"))
    assert is_same(flatten(host.file, {}), FIRST + LOGIN.replace("hunter3", "a%2Fb") if is_sent else text)


def test_a_lost_pulled_secret_is_kept_only_in_an_unchanged_value() -> None:
    text = FIRST + LOGIN.replace("hunter3", "${file:secrets/pulled/word}")
    assert is_same(with_running_secrets(text, FIRST + LOGIN)[0], FIRST + LOGIN)
    moved = text.replace("intranet.test", "other.test")
    assert with_running_secrets(moved, FIRST + LOGIN) == (moved, [])
