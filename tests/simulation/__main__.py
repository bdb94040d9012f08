"""Runs the simulation from the command line: `python -m tests.simulation --help`.

It runs many seeds with a summary, one seed with its trace, or a plan from a file. The exit code is 1 when a
checker fails or coverage is too low.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from simulation.command import main

if __name__ == "__main__":
    sys.exit(main(argparse.ArgumentParser(prog="python -m tests.simulation")))
