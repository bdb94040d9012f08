"""Whether deploy/install.sh may upgrade this host now. It runs the new release's copy of this module."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, NamedTuple

from watchtower import __version__, installed
from watchtower.cli.readiness import is_ready, readiness
from watchtower.config.access import load_access
from watchtower.config.loader import PEER_VARIABLE
from watchtower.core.formatting import clean, joined
from watchtower.core.settings import Settings
from watchtower.core.upgrade import PREVIOUS_RELEASE
from watchtower.errors import ConfigError
from watchtower.install import systemd

EXIT_LATER: Final = 75
"""EX_TEMPFAIL. The installer returns to this host after the others."""
SETTLE_S: Final = 10.0
"""Peers are not ready during an election, which the previous host's restart may have caused."""

_Answers = Mapping[str, dict[str, Any]]


class Refusal(NamedTuple):
    """Why the host must be left as it is."""

    text: str
    exit_code: int = 1


def refusal(settings: Settings, me: str) -> Refusal | None:
    """Ask all peers whether peer `me` may be stopped and upgraded."""
    if not settings.cluster.peers[1:]:
        return None
    answers = _ask(settings, me)
    if too_old := _older_than(PREVIOUS_RELEASE, answers):
        runs = joined(f"{name} runs {clean(str(answers[name]['version']))}" for name in too_old)
        return Refusal(
            f"{__version__} cannot work beside releases before {PREVIOUS_RELEASE}, and {runs}. "
            "Stop the peers on all hosts:\n  sudo systemctl stop watchtower\n"
            "Then repeat this command for all hosts. Nothing is monitored until a majority runs again."
        )
    deadline_boot = time.monotonic() + SETTLE_S
    while (text := _majority_text(answers, me)) and time.monotonic() < deadline_boot:
        time.sleep(1)
        answers = _ask(settings, me)
    if text:
        return Refusal(text)
    # An older witness does not alert, so as the last older peer it would be stopped by the others.
    witnesses = settings.cluster.witness_names
    first = [name for name in _older_than(__version__, answers) if name in witnesses]
    if first and me not in witnesses and is_ready(answers[me]):
        return Refusal(f"The witness {first[0]} must be upgraded before {me}.", EXIT_LATER)
    return None


def _ask(settings: Settings, me: str) -> _Answers:
    def answer(name: str) -> dict[str, Any]:
        doc = readiness(settings, "" if name == me else name)
        return doc if doc.get("serviceId") == name else {}

    names = settings.cluster.peer_names
    with ThreadPoolExecutor(len(names)) as pool:
        return dict(zip(names, pool.map(answer, names), strict=True))


def _older_than(version: str, answers: _Answers) -> list[str]:
    def numbers(text: str) -> list[int]:
        return [int(one) for one in re.findall(r"\d{1,9}", text)[:3]]

    return [
        name for name, doc in answers.items() if numbers(str(doc.get("version", version))) < numbers(version)
    ]


def _majority_text(answers: _Answers, me: str) -> str:
    """Why the majority needs this peer, or "". Of two peers it always needs both, so waiting cannot help."""
    unready = {name: doc for name, doc in answers.items() if not is_ready(doc)}
    left = len(answers) - len(unready) - 1
    if me in unready or not unready or 2 * left > len(answers):
        return ""
    reasons = joined(
        f"{name} ({clean(str(doc.get('output', 'no answer')))})" for name, doc in unready.items()
    )
    return (
        f"Stopping {me} would end the majority. Not ready: {reasons}. Repair or upgrade that first. "
        "To upgrade without a majority, run `sudo systemctl stop watchtower` here, and repeat this command."
    )


def main() -> int:
    """Print the refusal, if any, and return the exit code."""
    try:
        variables = installed.read_variables(installed.VARIABLES) if installed.VARIABLES.exists() else {}
        variables |= systemd.unit_variables() if systemd.is_running() else {}
        settings = load_access(installed.CONFIG, variables, "")
    except (ConfigError, OSError) as error:
        # The bundle may be what repairs the file. If not, `watchtower install` refuses it.
        sys.stderr.write(f"The other peers were not checked: {error}\n")
        return 0
    me = variables.get(PEER_VARIABLE, "")
    if me not in settings.cluster.peer_names or not (found := refusal(settings, me)):
        return 0
    sys.stderr.write(f"{found.text}\nNothing was changed on this host.\n")
    return found.exit_code


if __name__ == "__main__":
    sys.exit(main())
