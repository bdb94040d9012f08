"""`init`, `bundle` and `install --root`. The part of systemd is in tests/readme/test_three_hosts.py."""

from __future__ import annotations

import gzip
import io
import json
import os
import stat
import subprocess
import tarfile
from pathlib import Path
from unittest.mock import patch

import pytest
from support.cli.commands import in_process
from support.repo.source import ROOT

from watchtower import installed
from watchtower.config.loader import load
from watchtower.errors import ConfigError
from watchtower.install.bundle import BYTES_MAX, pack, unpack

ETC = Path("root/etc/watchtower")
UNIT = Path("root/etc/systemd/system/watchtower.service")
FILE, BUNDLE = Path("watchtower.yaml"), Path("prod.bundle")


def init(peers="198.51.100.1,127.0.0.1,198.51.100.3", name="prod"):
    """By default this machine is b."""
    answers = ("--name", name, "--peers", peers, "--watch=tcp://127.0.0.1:1", "--alert=json://127.0.0.1:1")
    assert in_process("init", *answers, "--no-test", "--force").returncode == 0


@pytest.fixture(autouse=True)
def _after_init(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    ETC.parent.mkdir(parents=True)
    (ETC.parent / "passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (ETC.parent / "group").write_text("root:x:0:\n")
    init()


def install(*arguments):
    """The output of an installation that succeeds."""
    done = in_process("install", "--root=root", *(arguments or ["prod.bundle"]))
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusal(*arguments):
    """The error of one that fails and changes nothing."""
    before = everything()
    done = in_process("install", "--root=root", *(arguments or ["prod.bundle"]))
    assert (done.returncode, everything()) == (1, before)
    return done.stderr


def everything():
    """Content and mode of all files."""
    return {path: (path.is_file() and path.read_bytes(), path.lstat().st_mode) for path in Path().rglob("*")}


def change(more="", **environ):
    """Append to the file, and write the bundle again."""
    FILE.write_text(FILE.read_text() + more)
    done = in_process("bundle", **environ)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("umask", [0o000, 0o077])
def test_first_installation(umask):
    """The peer can read its secrets and cannot change them, whatever the umask."""
    usual = os.umask(umask)
    try:
        assert "Peer b starts" in install()
    finally:
        os.umask(usual)
    user, group = map(int, (ETC.parent / "passwd").read_text().splitlines()[1].split(":")[2:4])
    for path, expected in {
        BUNDLE: (0, 0, 0o600),
        ETC: (0, group, 0o2750),
        ETC / "secrets/chat": (0, group, 0o640),
        ETC / "watchtower.secret": (0, group, 0o640),
        UNIT: (0, 0, 0o644),
        Path("root/var/lib"): (0, 0, 0o755),
        Path("root/var/lib/watchtower"): (user, group, 0o700),
    }.items():
        assert (path.stat().st_uid, path.stat().st_gid, stat.S_IMODE(path.stat().st_mode)) == expected, path
    assert (UNIT.parent / "multi-user.target.wants" / UNIT.name).readlink() == installed.UNIT
    settings = load(ETC / FILE, peer=None, environ=installed.read_variables(ETC / "watchtower.env"))
    assert (settings.me, settings.channels["chat"].url.reveal()) == ("b", "json://127.0.0.1:1")


def test_dry_run_and_repetition_change_nothing():
    before = everything()
    assert "create     the user watchtower" in install("prod.bundle", "--dry-run")
    assert everything() == before
    install()
    Path("root/var/lib/watchtower/journal").write_text("data")
    before = everything()
    for arguments in (["prod.bundle"], []):
        assert json.loads(install(*arguments, "--json"))["changed"] is False
    assert everything() == before


@pytest.mark.parametrize("edited", [ETC / FILE, ETC / "secrets/chat", ETC / "watchtower.env", UNIT])
def test_edited_files_stay_and_the_others_are_renewed(edited):
    """A repeated installation does not mistake the edit for its own work."""
    install()
    edited.write_text(text := edited.read_text() + "\n")
    edited.chmod(mode := 0o600 if edited.suffix == ".env" else 0o440)
    Path("watchtower.admin-token").write_text("another-token-0123456789")
    Path("secrets/chat").write_text("json://127.0.0.1:2")
    change("  more: tcp://127.0.0.1:2\n")
    for _ in range(2):
        assert (f"{edited}, which was edited" in install()) is (edited.suffix != ".env")
        assert (edited.read_text(), stat.S_IMODE(edited.stat().st_mode)) == (text, mode)
    assert (ETC / "watchtower.admin-token").read_text() == "another-token-0123456789"


def test_a_masked_unit_stays_masked():
    """Nothing is written through a link."""
    UNIT.parent.mkdir(parents=True)
    UNIT.symlink_to(os.devnull)
    install()
    assert UNIT.readlink() == Path(os.devnull)


@pytest.mark.parametrize("release", ["d0e6523", "259d969"])
def test_a_unit_that_was_copied_by_hand_is_renewed(release):
    """No checksum was stored for such a unit."""
    UNIT.parent.mkdir(parents=True)
    UNIT.write_bytes(
        subprocess.check_output(["git", "show", f"{release}:deploy/systemd/{UNIT.name}"], cwd=ROOT)
    )
    assert json.loads(install("prod.bundle", "--json"))["files"][str(installed.UNIT)] == "replace"


def test_includes_follow_the_bundle_and_secrets_stay():
    Path("teams").mkdir()
    for name in ("shop", "blog"):
        Path(f"teams/{name}.yaml").write_text(f"services: {{{name}: 'tcp://127.0.0.1:2'}}")
    Path("secrets/for a revision").write_text("x")
    change("include: teams/*.yaml\n")
    install()
    Path("teams/blog.yaml").unlink()
    Path("secrets/for a revision").unlink()
    change()
    install()
    assert {"shop", "blog"} & set(load(ETC / FILE, peer="b", environ={}).services) == {"shop"}
    assert (ETC / "secrets/for a revision").exists()


def test_a_folder_of_secrets_that_is_not_allowed_is_not_packed():
    """The folder may belong to another program."""
    Path("secrets/foreign").write_text("x")
    FILE.write_text(FILE.read_text().replace("[secrets]", "[]"))
    change()
    assert [name for name in unpack(BUNDLE) if name.startswith("secrets/")] == ["secrets/chat"]


def test_a_revision_may_read_new_secrets_but_not_the_bundle():
    """The line that `init` suggests for a second channel works."""
    Path("secrets/mail").write_text("json://127.0.0.1:2")
    text = FILE.read_text().replace("# mail:", "mail:")
    assert "mail" in load(FILE, peer="a", environ={}, revision=text).channels
    with pytest.raises(ConfigError, match="does not allow"):
        load(FILE, peer="a", environ={}, revision=text.replace("secrets/mail", "prod.bundle"))


def test_variables_come_from_the_host_and_not_from_the_shell(monkeypatch):
    """The unit will not have those of the shell."""
    monkeypatch.setenv("DB", "127.0.0.1")
    assert "also needs DB" in change("  db: tcp://${DB}:2\n")
    assert "/etc/watchtower/watchtower.env" in refusal()
    ETC.mkdir(0o700)
    (ETC / "watchtower.env").write_text('DB="127.0.0.2"\r\n')
    assert "add the line WATCHTOWER_PEER=b" in refusal()
    (ETC / "watchtower.env").write_text('DB="127.0.0.2"\r\nWATCHTOWER_PEER=b')
    install()
    assert ETC.stat().st_mode & 0o077 == 0o050


@pytest.mark.parametrize(
    ("peers", "why"),
    [
        ("198.51.100.1,198.51.100.2,198.51.100.3", "none of the peers"),
        ("127.0.0.1,127.0.0.2,localhost", "several"),
    ],
)
def test_the_peer_is_never_guessed_and_never_changes(peers, why):
    """Two hosts with one name would refuse each other."""
    init(peers)
    assert why in refusal()
    assert "none of these peers" in refusal("prod.bundle", "--peer=d")
    install("prod.bundle", "--peer=c")
    assert "Peer c" in install()
    assert "is peer c, not a" in refusal("prod.bundle", "--peer=a")


def test_the_bundle_of_a_second_init_is_refused():
    """That bundle would cut the peer off. A rotation of the secret is accepted."""
    install()
    Path("next").write_text("0f9b7c52d1a84e63b5f0c6e2a7d91834")
    old = "${file:watchtower.secret}"
    FILE.write_text(FILE.read_text().replace(old, f'["{old}", "${{file:next}}"]'))
    change()
    install()
    init(name="staging")
    assert "belongs to the cluster prod" in refusal("staging.bundle", "--new-secret")
    init()
    assert "--new-secret" in refusal()
    assert "watchtower.secret" in install("prod.bundle", "--new-secret")


def test_an_edited_secret_does_not_silently_stay():
    """The edited secret may be the one that has leaked."""
    install()
    (ETC / "watchtower.secret").write_text("0f9b7c52d1a84e63b5f0c6e2a7d91834")
    assert "secret would not be used" in refusal("prod.bundle", "--new-secret")


def test_a_secret_that_only_root_can_read_is_found_before_a_restart():
    """`sudo cp` leaves such a file."""
    install()
    (ETC / "secrets/mail").touch(0o600)
    assert "the peer cannot read" in refusal("--json")


def test_hidden_files_and_folders_are_not_packed():
    Path("secrets/.git").mkdir()
    Path("secrets/.git/config").touch()
    assert ".git" not in change()


def test_a_tree_without_users_is_finished_later():
    """No /etc/passwd is created, since it would replace the real one."""
    away = (ETC.parent / "passwd").rename("passwd")
    assert "in the finished system" in install()
    away.rename(ETC.parent / "passwd")
    install("--json")
    assert (ETC / "secrets").stat().st_gid == (ETC / "secrets/chat").stat().st_gid != 0


def _with_link(_):
    member, packed = tarfile.TarInfo("watchtower.yaml"), io.BytesIO()
    member.type, member.linkname = tarfile.SYMTYPE, "elsewhere"
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        archive.addfile(member)
    return packed.getvalue()


@pytest.mark.parametrize(
    ("damaged", "says"),
    [
        (lambda _: b"", "not a bundle"),
        (lambda files: files[FILE.name], "not a bundle"),
        (lambda files: pack(files)[:-3], "damaged"),
        (lambda files: pack(files | {"../cron.d/x": b""}), "cannot contain"),
        (lambda files: pack(files | {str(Path("x").absolute()): b""}), "cannot contain"),
        (lambda files: pack(files | {"./agent.yaml": b""}), "cannot contain"),
        (lambda files: pack(files | {"secrets/chat": b"nosuch://x"}), "/etc/watchtower/watchtower.yaml:"),
        (_with_link, "cannot contain"),
        (lambda _: gzip.compress(bytes(BYTES_MAX + 1), 1), "at most"),
    ],
)
def test_a_bad_bundle_changes_nothing(damaged, says):
    BUNDLE.write_bytes(damaged(unpack(BUNDLE)))
    assert says in refusal()


def test_a_link_out_of_the_root_is_not_followed():
    """An absolute link in an image refers to the image, but here it would lead to this machine."""
    Path("outside").mkdir()
    ETC.symlink_to(Path("outside").absolute())
    assert "leads out of" in refusal()


def test_variables_are_read_as_systemd_reads_them():
    Path("env").write_text('# A=1\n;B=1\n C = a #b \nD=\'x\\y\nE=1\'\nF="q\\"\\n"\nG=a\\\nb\nH=\n')
    expected = {"C": "a #b", "D": "x\\y\nE=1", "F": 'q"\\n', "G": "ab", "H": ""}
    assert installed.read_variables(Path("env")) == expected


@pytest.mark.parametrize("option", [(), ("--config",)])
def test_check_reads_the_variables_of_the_installed_file(option, monkeypatch):
    install()
    (ETC / FILE).write_text("services:\n  shop: ${SHOP_URL}\n")
    (ETC / "watchtower.env").write_text("SHOP_URL=tcp://127.0.0.1:1\n")
    for name in ("CONFIG", "VARIABLES", "CHECKSUMS"):
        monkeypatch.setattr(installed, name, ETC / getattr(installed, name).name)
    with patch.dict(os.environ):
        done = in_process("check", *option, str(installed.CONFIG))
    assert done.returncode == 0, done.stderr
