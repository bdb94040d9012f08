"""Adds a release to the records: `python -m tests.compat COMMIT`.

Takes the commit out of the git history, and has its code write every record.
"""

from __future__ import annotations

import argparse
import io
import lzma
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
TESTS = HERE.parent
sys.path.insert(0, str(TESTS))

from compat.release import RECORDED, ROOT, Release  # noqa: E402 - found only by the path above

CONFIG = HERE / "shop.yaml"
ASK_CODE = "import watchtower.core.commands as c; print(c.COMMAND_VERSION, c.__file__)"


def main() -> None:
    """Write all records in a temporary folder, so that a failure leaves no half of a release."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat", description=__doc__)
    parser.add_argument("commit", help="the commit that counts as released")
    commit, committed = git("log", "-1", "--format=%H %ct", parser.parse_args().commit, "--").decode().split()
    goal = RECORDED / commit[:7]
    if goal.exists():
        parser.error(f"{goal.name} is recorded already, and records do not change")
    with tempfile.TemporaryDirectory() as temporary:
        home, folder = Path(temporary) / "source", Path(temporary) / goal.name
        with tarfile.open(fileobj=io.BytesIO(git("archive", commit))) as archive:
            archive.extractall(home)  # noqa: S202 - our own archive
        shutil.rmtree(home / "tests" / "compat")  # or its modules would hide those of this folder
        folder.mkdir()
        release = Release(folder)
        release.note(commit=commit, committed_wall=int(committed), command_version=command_version(home))
        release.code.write_bytes(lzma.compress(git("archive", commit, "watchtower"), preset=9))
        shutil.copy(CONFIG, release.config)
        sys.stderr.write(f"Recording {goal.name}\n")
        with ThreadPoolExecutor() as pool:
            # The ledger is written by the release's own tests, everything else by what stands here.
            ledger = pool.submit(run, [home, home / "tests"], HERE / "record_ledger.py", folder)
            run([home], HERE / "record_data.py", folder)
            run([home], HERE / "notices.py", folder)
            ledger.result()
        run([home], HERE / "record_interfaces.py", folder)
        shutil.copytree(folder, goal)
    sys.stderr.write(f"Wrote {goal.relative_to(ROOT)}\n")


def git(*arguments: str) -> bytes:
    """What git prints. If it fails, it has said why."""
    done = subprocess.run(["git", "-C", ROOT, *arguments], stdout=subprocess.PIPE, check=False)
    if done.returncode:
        sys.exit(done.returncode)
    return done.stdout


def run(path: list[Path], *arguments: str | Path, stdout: int | None = None) -> str:
    """Run Python in the first folder of `path`, and import from those before anything else."""
    environ = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, (*path, TESTS)))}
    command = [sys.executable, "-P", *arguments]
    return subprocess.run(command, cwd=path[0], env=environ, stdout=stdout, text=True, check=True).stdout


def command_version(home: Path) -> int:
    """The command version of the code in `home`. Fails if the installed watchtower is imported instead."""
    version, file = run([home], "-c", ASK_CODE, stdout=subprocess.PIPE).strip().split(maxsplit=1)
    assert Path(file).is_relative_to(home), f"{file} is imported, and not the release"
    return int(version)


if __name__ == "__main__":
    main()
