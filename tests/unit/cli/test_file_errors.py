"""A file, a disk or an output that fails ends a command with one line, and leaves nothing behind."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from watchtower.cli.files import NewFile, write_files


@pytest.mark.parametrize(("line", "code"), [("--version", 1), ("status --help", 3)])
@pytest.mark.parametrize("is_pipe", [False, True])
def test_an_output_that_fails(line: str, code: int, *, is_pipe: bool) -> None:
    """The end of a pipe for reading cannot be written, like a full disk."""
    reading, writing = os.pipe()
    used, closed = (writing, reading) if is_pipe else (reading, writing)
    os.close(closed)
    command = [sys.executable, "-m", "watchtower", *line.split()]
    done = subprocess.run(command, stdout=used, stderr=subprocess.PIPE, check=False)
    os.close(used)
    assert (done.returncode, len(done.stderr.splitlines())) == (code, 0 if is_pipe else 1)


@pytest.mark.parametrize("name", ["missing/file", "folder", "old/file", "fifo"])
def test_no_file_is_replaced_unless_all_can_be_written(tmp_path: Path, name: str) -> None:
    (tmp_path / "folder").mkdir()
    os.mkfifo(tmp_path / "fifo")
    (old := tmp_path / "old").write_text("old")
    with pytest.raises(OSError, match=f"{name}'$"):
        write_files([NewFile(old, b"new"), NewFile(tmp_path / name, b"new")])
    assert old.read_text() == "old"
    assert {one.name for one in tmp_path.iterdir()} == {"folder", "fifo", "old"}
