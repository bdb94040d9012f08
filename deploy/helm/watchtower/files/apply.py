"""Applies the ConfigMap as a revision that keeps the synced services, or fails with the reason.

The peers may be restarting, and know a new variable or file only afterwards. So a refusal is final only when
the time for a rollout is over, unless it protects somebody's change.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

FILE = Path(os.environ["WATCHTOWER_CONFIG"])
PAUSE_S = 5
OVERWRITES = (
    "The values are not in force, because they would undo changes that were made outside Helm. "
    "Copy those into the values, or if the plan is right, upgrade with --set discovery.overwrite="
)


def apply(*options: str) -> subprocess.CompletedProcess[str]:
    """Run `watchtower apply`. Its plan is on standard output as JSON, and on standard error as text."""
    command = ["watchtower", "apply", str(FILE), "--author=helm", "--yes", "--json", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - no word is foreign


def attempt(checksum: str, *, overwrite: bool) -> str:
    """Returns "" if the values are in force, or else why not. Exits if waiting would not help."""
    if checksum not in FILE.with_name("discovery.yaml").read_text():
        return "The ConfigMap in this pod is not that of this upgrade.\n"
    # A peer with an empty volume starts from the file, so that must be valid without the synced services.
    alone = apply("--dry-run", "--drop-synced", "--overwrite")
    if alone.returncode:
        return json.loads(alone.stdout)["plan"]["refusal"] + "\n" if alone.stdout else cause(alone)
    done = apply(*(["--overwrite"] if overwrite else []))
    if not done.returncode:
        print(done.stderr, end="")
        return ""
    if not overwrite and done.stdout and json.loads(done.stdout)["plan"]["overwrites"]:
        sys.exit(done.stderr + OVERWRITES + checksum)
    return cause(done)


def cause(done: subprocess.CompletedProcess[str]) -> str:
    """Why a command has failed. One that was killed has printed nothing."""
    return done.stderr or f"`watchtower apply` ended with {done.returncode}.\n"


if __name__ == "__main__":
    given = json.loads(sys.argv[1])
    deadline, last = time.monotonic() + given["rollout_s"], ""
    while reason := attempt(given["checksum"], overwrite=given["overwrite"] in (True, given["checksum"])):
        if reason != last:
            print(last := reason, end="")
        if time.monotonic() > deadline:
            sys.exit("The values are not in force; the peers keep their configuration.")
        time.sleep(PAUSE_S)
