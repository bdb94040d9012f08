"""The CPU that a peer spends on healthy health endpoints, beside the last release that does not read them."""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from benchmarks.figures import machine
from benchmarks.probe_costs import INTERVAL_S, SERVICES, costs
from benchmarks.probe_targets import Targets
from benchmarks.prometheus import require
from benchmarks.table import Build, Row, Run
from compat.release import ROOT

BASELINE = "2ea61660"
KEYS = {"without conditions": "", "with conditions": "expect: [status == 200, json.status == UP], "}


def main(arguments: list[str]) -> int:
    """Measure and print the table. Exit code 1 on a miss."""
    options = argparse.ArgumentParser(prog="health", description=__doc__).parse_args(arguments)
    require("nginx", "openssl")
    rows = []
    with tempfile.TemporaryDirectory() as folder, Targets(Path(folder)).serving() as targets:
        archive = subprocess.check_output(["git", "archive", BASELINE, "watchtower"], cwd=ROOT)
        subprocess.run(["tar", "x"], input=archive, cwd=folder, check=True)
        run = Run(options, Path(folder), Build(BASELINE, Path(folder), command_version=15))
        for work, keys in KEYS.items():
            urls = (targets.url("http", number).replace("/s", "/health/s") for number in range(SERVICES))
            lines = [f"s{n}: {{{keys}url: '{url}', interval: {INTERVAL_S:g}s}}" for n, url in enumerate(urls)]
            cpu_ms, _ = costs(run, partial(targets.count, "http"), lines, intervals=8)
            rows.append(Row(f"CPU per probe, {work}", "ms", *cpu_ms, times=1.05))
    head = f"| work | {BASELINE} | now | target | |\n|---|---|---|---|---|"
    sys.stdout.write("\n".join([head, *map(str, rows), "", machine(), ""]))
    return int(any(row.result == "missed" for row in rows))
