"""From `init` through changes that are in no file back to a file that a peer starts from."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.children import started
from support.cluster.processes import wait_for
from support.ports import free_port
from support.sinks.http import HttpSink

COMMAND = (sys.executable, "-m", "watchtower")


def test_what_is_pulled_survives_the_loss_of_the_data_folder(tmp_path: Path) -> None:
    def run(line: str, code: int | None = 0) -> str:
        done = subprocess.run(
            [*COMMAND, *line.split()], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert code in (None, done.returncode), done.stderr
        return done.stdout + done.stderr * (not line.startswith("config show"))

    @contextmanager
    def peer(pull_says: str = "Nothing to change") -> Iterator[None]:
        with started([*COMMAND, "run"], cwd=tmp_path):
            wait_for(lambda: pull_says in run("config pull", None), 60, pull_says)
            yield

    with HttpSink() as sink:
        host, file = f"127.0.0.1:{sink.port}", tmp_path / "watchtower.yaml"
        ports = f"--peers 127.0.0.1:{free_port()} --port-base {free_port()}"
        run(f"init --name prod {ports} --watch tcp://{host} --alert=")
        file.write_text(file.read_text().replace("0.0.0.0:", "127.0.0.1:"))
        lines = {line for line in file.read_text().splitlines() if not line.startswith("notify:")}
        with peer():
            run(f"service add intranet http://bob:hunter2@{host}/")
            text = re.sub(r"(?m)^notify:.*", f"notify:\n  hook: json://{host}/hunter3", run("config show"))
            page = "status_pages:\n  all: {title: All, services: {intranet: Intranet}}\n"
            (tmp_path / "other.yaml").write_text(text + page)
            run("apply other.yaml --yes")
            assert "secrets of notify.hook, services.intranet," in run("cluster backup before", 1)
            file.write_text(old := file.read_text() + "# Only here\n")
            (copy := tmp_path / "copy").mkdir()
            archive = subprocess.check_output([*COMMAND, "config", "pull", "--output", "-"], cwd=tmp_path)
            subprocess.run(["tar", "x"], input=archive, cwd=copy, check=True)
            assert "out/secrets/pulled/notify.hook" in run("config pull --output out")
            assert file.read_text() == old
            assert "Wrote revision 2" in run("config pull")
            for name in (file.name, "secrets/pulled/notify.hook"):
                assert len({(tmp_path / one / name).read_text() for one in ("", "copy", "out")}) == 1
            assert "hunter" not in file.read_text()
            assert lines < set(file.read_text().splitlines())
            assert "Nothing to change" in run("apply watchtower.yaml")
            assert "secrets" not in run("cluster backup after")

            new = file.read_text()
            file.write_text(old)
            assert "edits that are not in force" in run("config pull", 1)
            assert "- services.intranet" in run("apply watchtower.yaml --dry-run")
            file.write_text(new.replace("title: All", "title: Ours"))
            (secret := tmp_path / "secrets/pulled/notify.hook").write_text(f"json://{host}/hunter4")
            assert "notify.hook has changed on disk" in run("doctor", None)
            secret.write_text("")
            assert "running value is kept" in run("apply watchtower.yaml --yes")
            file.write_text(new)
            assert "not in force: status_pages.all.title." in run("config pull", 1)
            run("config pull --discard-edits")
            file.write_text(file.read_text() + "probe: {after_boot: 1s}\n")
            assert "(revision 4," in run("apply watchtower.yaml --yes")
        shutil.rmtree(tmp_path / "data")
        assert "configuration is restored." in run("cluster restore after --yes")
        newer = file.read_text()
        with peer("not in force: status_pages.all.title."):
            assert file.read_text() == newer
        shutil.rmtree(tmp_path / "data")
        with peer():
            run("notify test")
            # The file has this password, but a restore would not look for it under another name.
            run(f"service add twin http://bob:hunter2@{host}/")
            assert "secrets of services.twin, which" in run("cluster backup twin", 1)
