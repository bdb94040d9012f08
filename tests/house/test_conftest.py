"""The rules of tests/conftest.py, on a small tree of tests: what runs, what fails, and what is reported."""

from __future__ import annotations

import csv
import os
import re
import signal
import subprocess
import sys
from itertools import takewhile

import pytest
from support.repo.source import ROOT

pytestmark = pytest.mark.slow

MARKED = """
import pytest
def test_plain(): pass
@pytest.mark.slow
def test_slow(): pass
@pytest.mark.full
def test_full(): pass
@pytest.mark.timing
def test_timing(): pass
"""
SYSTEM = """
import pytest
def test_system(): pass
@pytest.mark.quick
def test_quick(): pass
"""


@pytest.fixture
def start(tmp_path):
    """A function that starts pytest with the project's settings on the given files."""

    def started(files, *arguments):
        shared = ("pyproject.toml", "tests/conftest.py", "tests/support/loopback.py")
        for name, text in ({name: (ROOT / name).read_text() for name in shared} | files).items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        command = [sys.executable, "-m", "pytest", "-v", "-prandomly", "-ptimeout", "-pxdist", *arguments]
        # In the usual folder, it would end by deleting the files of earlier runs. That can take minutes.
        command.append(f"--basetemp={tmp_path / 'temporary'}")
        environ = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        return subprocess.Popen(command, cwd=tmp_path, env=environ, stdout=subprocess.PIPE, text=True)

    return started


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), {"plain", "quick"}),
        (("-m", "system or slow"), {"slow", "system"}),
        (("tests/cluster",), {"system", "quick"}),
        (("--full",), {"plain", "slow", "full", "timing", "system", "quick"}),
    ],
)
def test_what_a_run_selects(start, arguments, expected):
    """Only the quick run ends with what it left out."""
    files = {"tests/unit/test_a.py": MARKED, "tests/cluster/test_b.py": SYSTEM}
    output, _ = start(files, *arguments).communicate()
    assert set(re.findall(r"::test_(\w+) PASSED", output)) == expected
    assert output.endswith("tests/run parts\n") == (not arguments)


def test_skips_and_name_lookups_fail_a_test(start):
    """The skip is for an installable program, and the code under test has handled the lookup's error."""
    text = """
import contextlib, socket, pytest
def test_lazy(): pytest.skip("needs chromium")
def test_forbidden(): pytest.skip("the kernel forbids it")
def test_lookup():
    with contextlib.suppress(OSError):
        # The flag keeps the name from the resolver, should the guard be broken.
        socket.getaddrinfo("name.invalid", 80, flags=socket.AI_NUMERICHOST)
def test_loopback(): socket.getaddrinfo("127.0.0.9", 80)
"""
    output, _ = start({"tests/unit/test_a.py": text}).communicate()
    assert dict(re.findall(r"::test_(\w+) (PASSED|FAILED|SKIPPED)", output)) == {
        "lazy": "FAILED",
        "forbidden": "SKIPPED",
        "lookup": "FAILED",
        "loopback": "PASSED",
    }


def test_the_table_has_the_cpu_time_of_a_test_and_its_children(start, tmp_path):
    text = """
import subprocess, sys, time
def test_waits(): time.sleep(0.3)
def test_child():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.4: pass"])
"""
    output, _ = start({"tests/unit/test_a.py": text}, "-n1", "--cpu-table=build/cpu.tsv").communicate()
    table = (tmp_path / "build/cpu.tsv").read_text()
    child, waits = csv.DictReader(table.splitlines(), delimiter="\t")
    assert child["test"] == "tests/unit/test_a.py::test_child"
    assert float(child["cpu_s"]) > 0.3
    assert float(waits["cpu_s"]) < 0.3 <= float(waits["wall_s"])
    assert table in output


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_run_has_named_its_failures(start, number):
    """After SIGTERM it also shows why they failed."""
    text = "import time\ndef test_bad(): assert 'this' == 'that'\ndef test_hangs():\n"
    text += "    print('hanging', flush=True)\n    while True: time.sleep(0.1)\n"
    with start({"tests/unit/test_a.py": text}, "-s", "--randomly-dont-reorganize") as run:
        before = "".join(takewhile(lambda line: "hanging" not in line, run.stdout))
        run.send_signal(number)
        after = run.stdout.read()
    assert "\nFAILED tests/unit/test_a.py::test_bad\n" in before
    assert ("'this' == 'that'" in after) == (number == signal.SIGTERM)
