"""`watchtower doctor` names each fault of real hosts in one line, with the right peer, and nothing else."""

from __future__ import annotations

import json
from collections.abc import Callable
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from host_faults.cell import TIMEOUT_S, refusal, run_in_namespaces
from host_faults.table import CELLS

LINES = {
    "none": "",
    "only-a-in-reach": "",
    "port-dropped": "FAIL  b cannot reach c at host-c.site.test:7700 (timeout). Allow that port from {b}.",
    "port-rejected": "FAIL  c cannot reach a at *:7700 (connection refused). Allow that port from {c}.",
    "one-way": "FAIL  a cannot reach b, and vice versa (timeout). * between {a} and {b}.",
    "large-packets": "FAIL  the link between a and b drops large packets. Lower the MTU",
    "large-packets-to-host": "FAIL  the links from b to a and c drop large packets. Lower the MTU",
    "secret": "FAIL  c has a different cluster secret or cluster name from a and b. ",
    "clock": "FAIL  the clock of b is 1 min 30 s behind a and c. ",
    "clock-a-year": "FAIL  the clock of b is 365 d ahead of a and c. ",
    "full-disk": "FAIL  the disk of b is full*. Free up space for /mnt/b/data",
    "slow-disk": "WARN  the disk of a is slow: a sync takes * s. ",
    "hanging-disk": "FAIL  the disk of a hangs: ",
    "slow-links": "",
    "slow-resolver": "WARN  the resolver of c is slow: a lookup takes * s. ",
    "dead-nameserver": "????  the resolver of c is very slow or fails. ",
    "latest-release": "WARN  mixed versions: a runs *; b and c run ",
    "channel": "WARN  c cannot connect to the channel chat; a and b can. ",
    "proxy": "WARN  c cannot connect to the channel chat; *b can. *the proxy relay.site.test",
    "frozen": "FAIL  b does not answer at *:7700 (it accepts the connection and does not answer). ",
}
"""How the line about each fault begins."""
TOGETHER = (
    ("later", "port-dropped+clock+channel+full-disk+only-a-in-reach"),
    pytest.param("first", "port-rejected+slow-disk+slow-resolver", marks=pytest.mark.full),
    pytest.param("first", "secret+large-packets", marks=pytest.mark.full),
    pytest.param("first", "latest-release+proxy", marks=pytest.mark.full),
)
ALONE = [
    pytest.param(when, name, marks=pytest.mark.full)
    for name in LINES
    for when in ("first", "later")
    if when == "first" or not name.endswith("release")  # an older release cannot read a newer log
]


@pytest.mark.timeout(TIMEOUT_S + 60)
@pytest.mark.parametrize(("when", "faults"), [*TOGETHER, *ALONE])
def test_each_fault_has_one_line(
    when: str, faults: str, tmp_path: Path, measured: Callable[[str], None]
) -> None:
    """The faults are there from the first start, or come later. No test message reaches the channel."""
    if why := refusal(CELLS["disk/errors/one"]):
        pytest.skip(why)  # the faults need namespaces and FUSE, which a kernel may forbid
    folder, names = tmp_path / "cell", faults.split("+")
    assert run_in_namespaces(folder, "host_faults.doctor", when, *names), (folder / "seen.txt").read_text()
    result = json.loads((folder / "result.json").read_text())
    measured(output := "\n    ".join((f"after {result['took_s']:.0f} s", *result["lines"])))
    wanted = [LINES[name].format_map(result["addresses"]) + "*" for name in names if LINES[name]]
    lines = [line for line in result["lines"] if not line.startswith("ok  ")]
    assert len(lines) == len(wanted), output
    assert all(any(fnmatchcase(line, pattern) for line in lines) for pattern in wanted), output
    assert result["exit_code"] == int("FAIL" in output)
    assert not [title for title in result["messages"] if "Test" in title]
